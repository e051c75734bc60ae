//! Between healthy sites, a write that runs out of time is refused, and never left unknown.

use std::collections::BTreeSet;

use super::intents::{read, run, step, with_owner};
use super::*;
use crate::api::Outcome;
use crate::shard::protocol::steps::Step;

const ROUND_TRIP_MS: u64 = 240;
const TIMEOUT_MS: u32 = 3_000;

/// Three nodes, two of them replicas of a counter of 1. Returns the leader and the third node.
fn two_replicas() -> (World, [usize; 2]) {
    let faults = Faults { delay_us: 200, sync_us: 200, ..Faults::default() };
    let mut world = World::new(1, 3, 1, 2, 2, faults);
    assert_eq!(count(&world.call(0, increment())), 1);
    pass(&mut world, 4_000);
    let replicas = world.place(&counter()).1;
    let nodes = [leaders(&world)[0], (0..3).find(|node| !replicas.contains(node)).unwrap()];
    (world, nodes)
}

/// Reserves the counter for a transaction, and then moves the nodes apart.
fn reserve(world: &mut World, patience_ms: u32) {
    let id = with_owner(world);
    run(world, &counter(), Step { patience_ms, ..step(id, &counter(), read()) });
    world.set_round_trip(ROUND_TRIP_MS);
}

/// Whether an increment succeeds. If not, it must be refused and have no effect.
fn is_applied(world: &mut World, node: usize, left_ms: u32) -> bool {
    let reply = world.call(node, Request { left_ms, is_timeout_chosen: true, ..increment() });
    if let Reply::Fault(fault) = &reply {
        assert_eq!(fault.outcome(), Outcome::Refused, "{fault}");
    }
    pass(world, 2_000);
    let replica = world.place(&counter()).1[0];
    assert_eq!(value(world, replica).unwrap(), if reply.has_written() { "2" } else { "1" });
    reply.has_written()
}

#[test]
fn a_write_has_a_known_outcome_whenever_its_key_becomes_free() {
    for coordinator in 0..2 {
        let mut outcomes = BTreeSet::new();
        for free_ms in (1_000..TIMEOUT_MS).step_by(50) {
            let (mut world, nodes) = two_replicas();
            reserve(&mut world, free_ms);
            outcomes.insert(is_applied(&mut world, nodes[coordinator], TIMEOUT_MS));
        }
        assert_eq!(outcomes.len(), 2);
    }
}

#[test]
fn the_refusal_of_a_write_that_was_sent_back_arrives_in_time() {
    for left_ms in (2_500..TIMEOUT_MS).step_by(25) {
        let (mut world, [_, far]) = two_replicas();
        reserve(&mut world, 2 * TIMEOUT_MS);
        assert!(!is_applied(&mut world, far, left_ms));
    }
}

/// The leader's read takes too long, and the coordinator loses patience near the deadline.
#[test]
fn a_write_is_not_repeated_too_late_for_an_answer() {
    for left_ms in (2_300..2_800).step_by(25) {
        let (mut world, [leader, far]) = two_replicas();
        world.set_round_trip(ROUND_TRIP_MS);
        world.nodes[3 - leader - far].message_cost_us = 2_000_000;
        assert!(!is_applied(&mut world, far, left_ms));
    }
}

#[test]
fn a_write_that_was_sent_back_early_can_use_a_short_timeout() {
    let (mut world, [leader, _]) = two_replicas();
    reserve(&mut world, 200);
    // The estimates remain, as if a replica that is not needed were far away.
    world.distance_us = 0;
    assert!(is_applied(&mut world, leader, 1_000));
}
