//! Open ballots: the members settle them by themselves, and so does every later command.

use super::membership::bootstrapped;
use super::ring::{run, status};
use super::world::World;
use crate::api::search::Definition;
use crate::cluster::ring::{self, Command};
use crate::time::Mono;

fn has_voted(world: &mut World, node: usize) -> bool {
    let mut has_voted = false;
    world.update(node, |cluster| has_voted = cluster.consensus.acceptor().accepted.is_some());
    has_voted
}

/// Three members, of which n0 proposes one copy. Time stops as soon as `voter` has voted for that.
fn until_the_vote_of(voter: usize) -> World {
    let mut world = bootstrapped(3);
    let delay_us_max = std::mem::replace(&mut world.delay_us_max, 100_000);
    // The command times out during its first ballot, so it is not proposed again.
    world.update(0, |cluster| cluster.submit(1, Command::SetReplicas(1), 1));
    let end_ms = world.now_ms() + 5_000;
    while !has_voted(&mut world, voter) {
        assert!(world.now_ms() < end_ms, "{}", world.describe());
        world.run_ms(1);
    }
    world.delay_us_max = delay_us_max;
    world
}

/// The same with the vote on n0 alone, which is cut off.
fn with_a_vote_on_an_unreachable_minority() -> World {
    let mut world = until_the_vote_of(0);
    world.cut(0, 1);
    world.cut(0, 2);
    assert!(!has_voted(&mut world, 1) && !has_voted(&mut world, 2));
    world
}

fn assert_nothing_is_pending(world: &mut World) {
    world.assert_converged();
    for node in 0..3 {
        let layout = world.layout(node).unwrap();
        assert_eq!((layout.replicas, layout.is_changing()), (3, false));
        world.update(node, |cluster| assert!(!cluster.has_open_ballot()));
    }
}

#[test]
fn the_majority_abandons_a_vote_that_it_cannot_reach_and_the_minority_shows_it_meanwhile() {
    let mut world = with_a_vote_on_an_unreachable_minority();
    let epoch = world.layout(1).unwrap().epoch;
    world.run_ms(20_000);
    assert_eq!(world.layout(1).unwrap().epoch, epoch + 1, "one ballot settles it");
    assert_eq!(status(&mut world, 1).undecided, None);
    let cut_off = status(&mut world, 0);
    let text = cut_off.undecided.unwrap();
    assert!(text.starts_with("the replication factor becomes 1; 2 of the 3 voters"), "{text}");
    assert!(!cut_off.is_settled);
    world.heal();
    world.run_ms(20_000);
    assert_nothing_is_pending(&mut world);
}

#[test]
fn the_members_finish_a_change_that_a_dead_proposer_may_have_decided() {
    let mut world = until_the_vote_of(1);
    world.kill(0);
    world.run_ms(10_000);
    assert_eq!(status(&mut world, 2).queued, ["the replication factor becomes 1"]);
}

#[test]
fn a_command_that_changes_nothing_voids_a_vote_on_an_unreachable_minority() {
    let mut world = with_a_vote_on_an_unreachable_minority();
    let epoch = world.layout(1).unwrap().epoch;
    world.update(1, |cluster| cluster.submit(2, Command::SetReplicas(3), 5_000));
    let mut outcomes = Vec::new();
    while outcomes.is_empty() {
        world.run_ms(1);
        world.update(1, |cluster| outcomes = cluster.take_outcomes());
    }
    assert!(outcomes[0].1.as_ref().unwrap().is_noop);
    assert_eq!(world.layout(1).unwrap().epoch, epoch + 1, "the vote's epoch is decided");
    world.heal();
    world.run_ms(20_000);
    assert_nothing_is_pending(&mut world);
}

#[test]
fn cancel_and_its_dry_run_find_a_change_that_was_undecided() {
    for is_dry_run in [false, true] {
        let mut world = until_the_vote_of(1);
        world.kill(0);
        world.update(1, |cluster| {
            if is_dry_run {
                cluster.submit_dry_run(2, Command::Cancel, 5_000);
            } else {
                cluster.submit(2, Command::Cancel, 5_000);
            }
        });
        world.run_ms(1_500);
        world.update(1, |cluster| {
            let plan = cluster.take_outcomes().remove(0).1.unwrap();
            assert_eq!(plan.summary, "cancel: the replication factor becomes 1");
        });
        assert_eq!(world.layout(1).unwrap().is_changing(), is_dry_run);
    }
}

#[test]
fn a_minority_does_not_claim_that_nothing_is_pending() {
    let mut world = bootstrapped(3);
    world.kill(1);
    world.kill(2);
    world.run_ms(1_000);
    for command in [Command::SetReplicas(3), Command::Cancel] {
        assert_eq!(run(&mut world, 0, command).unwrap_err().code, ring::CODE_NO_MAJORITY);
    }
}

#[test]
fn a_view_is_settled_only_after_the_earlier_change_is_in_its_layout() {
    let mut world = until_the_vote_of(1);
    world.kill(0);
    let since = Mono(world.now_ms() * 1_000);
    world.update(1, |cluster| cluster.define(Definition::settling(), since.plus_ms(5_000)));
    while world.view(1).settled_at < Some(since) {
        assert!(Mono(world.now_ms() * 1_000) < since.plus_ms(1_500), "{}", world.describe());
        world.run_ms(1);
    }
    assert!(world.layout(1).unwrap().is_changing());
}
