//! Membership over time: nodes that fail, join, or return at another address.

use std::sync::Arc;

use super::world::{World, addr, settings};
use crate::causality::NodeId;
use crate::cluster::{Message, Phase, RollbackStatus};

/// A bootstrapped cluster in which every node has every node as a seed.
pub(super) fn bootstrapped(count: usize) -> World {
    let all: Vec<usize> = (0..count).collect();
    let named: &[usize] = if count == 1 { &[] } else { &all };
    let seeds: Vec<&[usize]> = vec![named; count];
    let mut world = World::new(count as u64, &seeds);
    for node in 0..count {
        world.start(node);
    }
    world.run_ms(3_000);
    world.assert_converged();
    assert_eq!(world.layout(0).unwrap().roles.len(), count);
    world
}

fn refusal(world: &World, node: usize) -> String {
    match &world.view(node).phase {
        Phase::Refused(text) => text.clone(),
        Phase::Unborn(_) | Phase::Upgrading(_) | Phase::Member => panic!("{}", world.describe()),
    }
}

#[test]
fn a_killed_process_is_unreachable_at_once_and_a_dead_machine_within_a_second_and_a_half() {
    let mut world = bootstrapped(3);
    world.kill(1);
    world.run_ms(5);
    assert!(!world.reaches(0, 1));
    world.vanish(2);
    world.run_ms(900);
    assert!(world.reaches(0, 2), "a second of silence has not passed");
    world.run_ms(400);
    assert!(!world.reaches(0, 2));
    let since = world.view(0).members[&world.id(2)].since_unix_ms;
    world.run_ms(5_000);
    assert_eq!(world.view(0).members[&world.id(2)].since_unix_ms, since);
    world.start(1);
    world.start(2);
    world.run_ms(1_000);
    assert!(world.reaches(0, 1));
    assert!(world.reaches(0, 2));
}

#[test]
fn a_partitioned_link_affects_only_its_two_nodes_and_heals() {
    let mut world = bootstrapped(3);
    world.cut(0, 1);
    world.run_ms(1_400);
    assert!(!world.reaches(0, 1));
    assert!(!world.reaches(1, 0));
    assert!(world.reaches(0, 2));
    assert!(world.reaches(1, 2));
    world.heal();
    world.run_ms(4_000);
    assert!(world.reaches(0, 1));
    assert!(world.reaches(1, 0));
}

#[test]
fn a_node_that_announces_its_stop_is_unreachable() {
    let mut world = bootstrapped(2);
    world.tell_to_stop(1);
    world.run_ms(5);
    assert!(!world.reaches(0, 1));
}

#[test]
fn new_nodes_join_together_while_a_voter_is_down() {
    let mut world = bootstrapped(3);
    world.vanish(2);
    let four = world.add(settings(3, &[0]));
    let five = world.add(settings(4, &[1]));
    world.start(four);
    world.start_after(five, 500);
    world.run_ms(12_000);
    let layout = world.layout(0).unwrap().clone();
    assert_eq!(layout.roles.len(), 5, "{}", world.describe());
    for node in [1, four, five] {
        assert_eq!(world.layout(node), Some(&layout));
    }
    assert_eq!(world.owned(four), 0);
    // The node that was down learns the layout from the others.
    world.start(2);
    world.run_ms(3_000);
    world.assert_converged();
    for node in 0..3 {
        assert!(world.reaches(node, four), "{}", world.describe());
        assert!(world.reaches(four, node), "{}", world.describe());
    }
}

#[test]
fn a_join_waits_for_a_majority_of_voters_and_says_so() {
    let mut world = bootstrapped(3);
    world.kill(1);
    world.kill(2);
    let late = world.add(settings(3, &[0]));
    world.start(late);
    world.run_ms(20_000);
    let Phase::Unborn(text) = &world.view(late).phase else { panic!("{}", world.describe()) };
    assert!(text.contains("voters (2 of 3)"), "{text}");
    assert!(text.contains("waiting for"), "{text}");
    world.start(1);
    world.run_ms(10_000);
    assert_eq!(world.layout(late).map(|layout| layout.epoch), Some(2), "{}", world.describe());
}

#[test]
fn many_changes_later_a_node_that_was_away_catches_up() {
    let mut world = bootstrapped(3);
    world.kill(2);
    for number in 3..10 {
        let late = world.add(settings(number, &[0]));
        world.start(late);
        world.run_ms(5_000);
        assert!(world.layout(late).is_some(), "{}", world.describe());
    }
    assert_eq!(world.layout(0).unwrap().epoch, 8);
    world.start(2);
    world.run_ms(3_000);
    world.assert_converged();
    // The node skipped the gap, and that survives another restart.
    world.kill(2);
    world.start(2);
    world.run_ms(3_000);
    world.assert_converged();
}

#[test]
fn a_taken_name_is_refused_with_a_reason() {
    let mut world = bootstrapped(2);
    let mut twin = settings(2, &[0]);
    twin.name = String::from("n1");
    let late = world.add(twin);
    world.start(late);
    world.run_ms(5_000);
    let text = refusal(&world, late);
    assert!(text.starts_with("name_taken"), "{text}");
    assert!(text.contains("--node-id"), "{text}");
    world.nodes[late].settings.name = String::from("n2");
    world.start(late);
    world.run_ms(6_000);
    world.assert_converged();
}

#[test]
fn a_member_that_is_started_under_another_name_keeps_the_one_that_others_know() {
    let mut world = bootstrapped(2);
    world.kill(1);
    world.nodes[1].settings.name = String::from("renamed");
    world.start(1);
    world.run_ms(1_000);
    assert_eq!(world.view(1).name, "n1");
    assert!(world.nodes[1].notices.iter().any(|text| text.contains("renamed")));
    assert_eq!(world.hello(1).name, "n1");
}

#[test]
fn a_restart_at_another_address_heals_without_seeds() {
    let mut world = bootstrapped(3);
    world.kill(1);
    world.nodes[1].settings.cluster_addr = addr(77);
    world.nodes[1].settings.seeds.clear();
    world.start(1);
    world.run_ms(2_000);
    for node in [0, 2] {
        assert!(world.reaches(node, 1), "{}", world.describe());
        assert_eq!(world.view(node).members[&world.id(1)].cluster_addr, addr(77));
    }
    // A node that was down meanwhile learns of it from the third.
    world.kill(0);
    world.run_ms(1_000);
    world.start(0);
    world.run_ms(2_000);
    assert!(world.reaches(0, 1), "{}", world.describe());
}

#[test]
fn a_member_whose_directory_was_cleared_is_a_new_node_and_needs_a_new_name() {
    let mut world = bootstrapped(3);
    world.kill(2);
    world.wipe(2);
    world.start(2);
    world.run_ms(6_000);
    let text = refusal(&world, 2);
    assert!(text.starts_with("name_taken"), "{text}");
    world.nodes[2].settings.name = String::from("n2b");
    world.start(2);
    world.run_ms(6_000);
    assert_eq!(world.layout(2).map(|layout| layout.roles.len()), Some(4), "{}", world.describe());
}

#[test]
fn a_cloned_directory_stops_the_process_that_came_second() {
    let mut world = bootstrapped(3);
    let mut clone = world.nodes[1].settings.clone();
    clone.cluster_addr = addr(50);
    clone.seeds = vec![addr(0)];
    let clone = world.add(clone);
    world.back_up(1);
    world.nodes[clone].copy = world.nodes[1].copy.clone();
    world.restore(clone);
    world.start(clone);
    for _ in 0..80 {
        world.run_ms(100);
        // The clone has all the original's records, but coordinates no write and counts for no
        // read.
        assert!(!world.is_up(clone) || world.view(clone).recall == RollbackStatus::Asking);
    }
    let text = refusal(&world, clone);
    assert!(text.starts_with("identity_cloned"), "{text}");
    assert!(world.is_up(1));
    assert!(world.reaches(0, 1));
}

#[test]
fn an_actor_is_published_when_its_epoch_is_durable_and_grows_with_every_start() {
    let mut world = bootstrapped(1);
    let mut last = world.view(0).actor.unwrap();
    for _ in 0..5 {
        world.kill(0);
        world.sync_us_max = 1_000_000;
        world.start(0);
        world.run_ms(0);
        assert_eq!(world.view(0).actor, None);
        world.run_ms(1_100);
        let next = world.view(0).actor.unwrap();
        assert!(next > last);
        last = next;
    }
}

/// A clone started while the original was partitioned from a member, which mistook the clone for
/// it.
#[test]
fn the_original_keeps_running_even_if_a_member_met_its_clone_first() {
    let mut world = bootstrapped(3);
    world.cut(1, 2);
    world.run_ms(5_000);
    let mut copy = world.nodes[1].settings.clone();
    copy.cluster_addr = addr(50);
    copy.seeds = vec![addr(2)];
    let copy = world.add(copy);
    world.back_up(1);
    world.nodes[copy].copy = world.nodes[1].copy.clone();
    world.restore(copy);
    world.cut(0, copy);
    world.start(copy);
    world.run_ms(4_000);
    assert!(world.is_up(copy), "{}", world.describe());
    world.heal();
    world.run_ms(15_000);
    let text = refusal(&world, copy);
    assert!(text.starts_with("identity_cloned"), "{text}");
    assert!(world.is_up(1), "{}", world.describe());
    assert!(world.reaches(2, 1) && world.reaches(0, 1), "{}", world.describe());
}

/// The two used to exchange the same request and answer without pause, and each gossip round
/// started another such exchange.
#[test]
fn a_newer_member_that_lacks_the_missing_layouts_is_asked_once() {
    let mut world = bootstrapped(3);
    let mine = Arc::clone(world.layout(0).unwrap());
    let (newcomer, chain) = (NodeId([9; 16]), [Arc::new(mine.successor().successor())]);
    world.update(0, |cluster| {
        cluster.on_chain(newcomer, None, &chain);
        let [(_, _, Message::LayoutPull { from_epoch })] = cluster.cx.out.messages[..] else {
            panic!("{:?}", cluster.cx.out.messages)
        };
        cluster.on_chain(newcomer, Some(from_epoch), &chain);
        assert_eq!(std::mem::take(&mut cluster.cx.out).messages.len(), 1);
    });
    assert_eq!(world.layout(0), Some(&mine));
}
