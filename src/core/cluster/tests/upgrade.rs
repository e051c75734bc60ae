//! Clusters whose layouts an earlier release stored upgrade them by themselves.

use std::sync::Arc;

use rand::RngExt;

use super::membership::bootstrapped;
use super::ring::{join, plan, report, run, settle};
use super::world::{World, addr, settings};
use crate::api::BucketChange;
use crate::cluster::journal::AcceptorRecord;
use crate::cluster::ring::{self, Command, Stage};
use crate::cluster::{
    Ballot, ClusterId, Extension, LEVEL_MAX, Layout, Phase, Restored, RollbackStatus,
};
use crate::fuzz::scaled;
use crate::hash::{BucketId, PartitionId};

const OLD_LEVELS: std::ops::Range<u32> = 1..LEVEL_MAX;

/// The first layout of `count` members, at a level.
fn founded(count: usize, feature_level: u32) -> Layout {
    let roles = (0..count).map(|index| settings(index, &[])).map(|it| (it.node(), it.role()));
    Layout { feature_level, ..Layout::bootstrap(ClusterId([9; 16]), 16, 3, roles.collect()) }
}

/// Three owners, and n3, which joined later and so owns nothing.
fn level_1_with_a_later_member() -> Layout {
    let (mut layout, member) = (founded(3, 1), settings(3, &[]));
    layout.roles.insert(member.node(), member.role());
    layout.elect_voters();
    Layout { epoch: 2, ..layout }
}

/// The layouts in which n3 joins three owners, at both stages.
fn joining() -> [Layout; 2] {
    let mut world = bootstrapped(3);
    join(&mut world, 3, true);
    [Stage::Joint, Stage::Moved].map(|stage| {
        let layout = Layout::clone(world.layout(0).unwrap());
        assert_eq!(layout.stage(), Some(stage));
        report(&mut world, [3]);
        layout
    })
}

/// The next link at the same level, which creates a bucket.
fn with_bucket(layout: &Layout, name: &str) -> Layout {
    let mut next = Layout { epoch: layout.epoch + 1, previous: layout.hash(), ..layout.clone() };
    let linearizable = Some(layout.feature_level > 1);
    let name = name.to_owned();
    let change = BucketChange { name, creates: true, linearizable, ..BucketChange::default() };
    next.change_bucket(&change).unwrap();
    next
}

/// The members of a layout, which is on their disks. None of them is started.
fn stored(seed: u64, layout: &Layout) -> World {
    let mut world = World::new(seed, &vec![&[][..]; layout.roles.len()]);
    (0..layout.roles.len()).for_each(|node| world.store_layout(node, layout));
    world
}

fn store_vote(world: &mut World, node: usize, layout: &Layout) {
    let promised = Ballot { round: 7, node: world.id(0), generation: 1 };
    let accepted = Some((promised, Arc::new(layout.clone())));
    world.store_acceptor(node, &AcceptorRecord { instance: layout.epoch, promised, accepted });
}

fn start(world: &mut World, nodes: impl IntoIterator<Item = usize>, run_ms: u64) {
    nodes.into_iter().for_each(|node| world.start(node));
    world.run_ms(run_ms);
}

fn waits_for(world: &World, node: usize) -> &str {
    let Phase::Upgrading(text) = &world.view(node).phase else { panic!("{}", world.describe()) };
    text
}

/// Starts these nodes, and crashes them and breaks their links while messages are slow or lost.
fn start_with_faults(world: &mut World, nodes: &[usize]) {
    world.loss_percent = world.rng.random_range(0..30);
    world.delay_us_max = world.rng.random_range(1_000..200_000);
    world.sync_us_max = world.rng.random_range(1_000..400_000);
    for _ in 0..12 {
        let stopped: Vec<usize> = nodes.iter().copied().filter(|&it| !world.is_up(it)).collect();
        let run_ms = world.rng.random_range(1..2_500);
        start(world, stopped, run_ms);
        let victim = world.rng.random_range(0..nodes.len());
        world.kill(nodes[victim]);
        world.break_some_link();
    }
    world.loss_percent = 0;
    let stopped: Vec<usize> = nodes.iter().copied().filter(|&it| !world.is_up(it)).collect();
    start(world, stopped, 30_000);
}

#[test]
fn every_old_level_is_upgraded_despite_undecided_layouts_ring_changes_and_faults() {
    let changes = joining();
    for (seed, feature_level) in (0..scaled(30, 600)).zip(OLD_LEVELS.cycle()) {
        let first = match seed % 3 {
            _ if feature_level == 1 => level_1_with_a_later_member(),
            0 => founded(4, feature_level),
            1 => Layout { feature_level, ..changes[0].clone() },
            _ => Layout { feature_level, ..changes[1].clone() },
        };
        let newest = with_bucket(&first, "missed");
        let undecided = with_bucket(&newest, "undecided");
        let mut world = stored(seed, &first);
        let (lagging, votes) = (world.rng.random_range(0..4), world.rng.random_range(0..=3));
        let others: Vec<usize> = (0..4).filter(|&node| node != lagging).collect();
        for &node in &others {
            world.store_layout(node, &newest);
        }
        others[..votes].iter().for_each(|&node| store_vote(&mut world, node, &undecided));

        start_with_faults(&mut world, &others);
        assert!(world.has_converged(), "seed {seed}: {}", world.describe());
        start(&mut world, [lagging], 10_000);
        assert!(world.has_converged(), "seed {seed}: {}", world.describe());

        // Three of the four voters are a majority only together, so they find every vote.
        let (expected, upgraded) =
            (if votes > 0 { &undecided } else { &newest }, world.layout(0).unwrap());
        let kept = |it: &Layout| (it.table.clone(), it.buckets.clone(), it.extension.clone());
        assert_eq!(kept(upgraded), kept(expected), "seed {seed}");
        assert!(upgraded.buckets.has(BucketId::named("missed")));
        settle(&mut world);
        assert_eq!(world.owned(3) > 0, feature_level > 1, "seed {seed}");
    }
}

#[test]
fn voters_that_start_together_need_one_link_and_less_than_a_second() {
    for (seed, count) in (0..scaled(12, 120)).zip([1, 2, 3, 5, 7, 9].into_iter().cycle()) {
        let mut world = stored(seed, &founded(count, 4));
        start(&mut world, 0..count, 1_000);
        assert!(world.has_converged(), "seed {seed}: {}", world.describe());
        world.run_ms(10_000);
        assert_eq!(world.layout(0).unwrap().epoch, 2, "seed {seed}");
    }
}

#[test]
fn voters_with_slow_disks_do_not_interrupt_each_other_forever() {
    for seed in 0..scaled(3, 40) {
        let mut world = stored(seed, &founded(5, 3));
        world.sync_us_max = 1_500_000;
        start(&mut world, 0..5, 60_000);
        assert!(world.has_converged(), "seed {seed}: {}", world.describe());
    }
}

#[test]
fn a_minority_serves_nothing_and_says_what_it_waits_for() {
    let mut world = stored(1, &founded(3, 5));
    start(&mut world, [0], 5_000);
    let newcomer = join(&mut world, 3, true);
    let text = waits_for(&world, 0);
    assert!(text.contains("2 of the 3 voters") && text.contains("with this version"), "{text}");
    assert_eq!(world.view(0).members.len(), 2);
    assert!(world.view(newcomer).status_line().contains("upgraded"), "{}", world.describe());
    let refusal = run(&mut world, 0, Command::SetReplicas(1)).unwrap_err();
    assert_eq!(refusal.code, ring::CODE_NO_MAJORITY);
    world.update(0, |cluster| assert_eq!(cluster.ring_status(), None));

    start(&mut world, [1], 10_000);
    world.assert_converged();
    assert_eq!(world.layout(0).unwrap().roles.len(), 4);
}

#[test]
fn a_majority_does_not_wait_for_members_that_speak_another_protocol() {
    let mut world = stored(1, &founded(3, 5));
    start(&mut world, [0], 0);
    (1..3).for_each(|other| world.refuse_protocol(0, addr(other)));
    world.run_ms(5_000);
    start(&mut world, [1], 0);
    world.refuse_protocol(1, addr(2));
    world.run_ms(500);
    world.assert_converged();
    assert!(world.view(1).actor.is_some());
}

#[test]
fn a_forced_removal_upgrades_a_minority_after_its_undecided_layout() {
    let [change, _] = joining();
    for feature_level in OLD_LEVELS {
        let layout = match feature_level {
            1 => level_1_with_a_later_member(),
            _ => Layout { feature_level, ..change.clone() },
        };
        let mut world = stored(1, &layout);
        store_vote(&mut world, 3, &with_bucket(&layout, "undecided"));
        start(&mut world, [0, 3], 5_000);
        assert!(waits_for(&world, 0).contains("`peerage cluster force-remove n"));
        let command = Command::ForceRemove(vec![String::from("n1"), String::from("n2")]);
        assert_eq!(plan(&mut world, 0, &command).unwrap().partitions_at_risk, 16);
        run(&mut world, 0, command).unwrap();
        world.assert_converged();
        settle(&mut world);
        let layout = world.layout(3).unwrap();
        assert!(layout.roles.len() == 2 && layout.buckets.has(BucketId::named("undecided")));
    }
}

#[test]
fn restored_members_recover_their_votes_and_upgrade_before_they_rebuild() {
    for restored in 1..=3 {
        let mut world = stored(1, &founded(3, 2));
        (0..restored).for_each(|node| world.nodes[node].restored = Some(Restored::InTime));
        start(&mut world, 0..3, 20_000);
        world.assert_converged();
        assert!(matches!(world.view(0).recall, RollbackStatus::Lost { .. }));
    }
}

#[test]
fn a_forced_removal_works_if_the_majority_needs_a_member_that_has_lost_its_vote() {
    let mut world = stored(1, &founded(3, 4));
    world.nodes[1].restored = Some(Restored::InTime);
    start(&mut world, 0..2, 20_000);
    waits_for(&world, 0);
    run(&mut world, 0, Command::ForceRemove(vec![String::from("n2")])).unwrap();
    world.assert_converged();
}

#[test]
fn a_member_that_owned_nothing_at_level_1_waits_until_it_is_added() {
    let mut world = stored(1, &level_1_with_a_later_member());
    start(&mut world, 0..4, 2_000);
    assert_eq!(world.layout(0).unwrap().extension, Extension::default());
    let advice = "n3 owns nothing until `peerage cluster add n3`";
    assert!(world.nodes[3].notices.iter().any(|it| it == advice));
    settle(&mut world);
    run(&mut world, 0, Command::Add(String::from("n3"))).unwrap();
    settle(&mut world);
    assert!(world.owned(3) > 0);
}

#[test]
fn a_bootstrap_that_an_earlier_release_left_undecided_is_completed_and_upgraded() {
    let (mut world, layout) = (World::new(1, &[&[1], &[0], &[0]]), founded(3, 3));
    (0..2).for_each(|node| store_vote(&mut world, node, &layout));
    start(&mut world, 0..3, 10_000);
    world.assert_converged();
    assert_eq!(world.layout(2).unwrap().previous, layout.hash());
}

#[test]
fn the_shards_get_the_digests_that_arrived_before_the_upgrade() {
    let mut world = stored(1, &founded(5, 5));
    start(&mut world, 0..2, 5_000);
    let layout = founded(5, 5);
    let partition = (0..16).map(PartitionId).find(|&id| layout.holds(world.id(0), id)).unwrap();
    world.publish_digest(1, (partition, 77));
    world.run_ms(2_000);
    assert!(world.nodes[0].digests.is_empty());
    start(&mut world, [2], 10_000);
    assert_eq!(world.nodes[0].digests[&(world.id(1), partition)], 77);
}
