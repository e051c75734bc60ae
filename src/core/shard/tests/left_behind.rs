//! Retry markers: a replica is partitioned away with one attempt of a write, and the next attempt
//! is acknowledged and then deleted. The first attempt used to reappear when the partition healed
//! (random seed 430).

use super::harness::world::{World, delete, expire, get, plain_batch, put};
use super::writes::requests::{CALM, code, three_nodes, values, with_id, written};
use crate::api::{
    Attempt, Consistency, Expiry, Item, OnlyIf, Op, Reply, Request, RequestId, WriteContext,
};
use crate::causality::Object;
use crate::hash::Key;
use crate::shard::replica::{Lookup, Table};
use crate::shard::replication::dedup::old_ids;

fn key() -> Key {
    Key::plain("k")
}

fn set(value: &'static str) -> Request {
    put(&key(), value, WriteContext::Known)
}

fn batch(value: &'static str) -> Request {
    let items = vec![Item { key: key(), value: value.into(), expiry: Expiry::Never }];
    plain_batch(items)
}

fn again(request: Request) -> Request {
    Request { attempt: Attempt::Again, ..request }
}

/// A retry with a coordinator-generated id, which is never persisted.
fn forwarded(request: Request) -> Request {
    Request { request_id: Some(RequestId::of_node(1_700_000_000_000, 7)), ..again(request) }
}

fn restart(world: &mut World, nodes: &[usize]) {
    for &node in nodes {
        world.crash(node);
        world.restart(node);
    }
}

/// Partitions the first of three nodes away with the first attempt. Returns the reply to the
/// second.
fn left_behind(request: Request) -> (World, Reply) {
    let (mut world, request) = (three_nodes(), with_id(7, request));
    world.cut = [(0, 1), (0, 2)].into();
    // At `strict`, the first attempt would be refused for lack of a majority to read.
    let first = Request { level: Consistency::Quorum, ..request.clone() };
    assert_eq!(code(world.call(0, first)), "outcome_unknown");
    world.publish();
    let reply = world.call(1, again(request));
    (world, reply)
}

fn held(world: &mut World, node: usize) -> Object {
    match world.table(node, &key()).get(&key()).0 {
        Lookup::Found(object) => object,
        Lookup::Absent => Object::default(),
        other @ (Lookup::Cold | Lookup::Unknown) => panic!("{other:?}"),
    }
}

/// Asserts that after healing every replica holds exactly these values, without any read repair.
fn ends_with(world: &mut World, expected: &[&str]) {
    world.heal();
    for node in world.place(&key()).1 {
        let held: Vec<_> = held(world, node).entries.into_iter().map(|it| it.payload).collect();
        assert_eq!(held, expected, "node {node}");
    }
}

#[test]
fn a_leftover_attempt_is_deleted_with_its_retry_and_leaves_no_record() {
    for request in [set("v"), batch("v")] {
        let (mut world, _) = left_behind(request);
        written(world.call(2, delete(&key())));
        ends_with(&mut world, &[]);
        assert!((0..3).all(|node| held(&mut world, node).is_void()));
    }
}

#[test]
fn a_leftover_attempt_stays_deleted_after_other_writes_restarts_and_a_year() {
    let (mut world, _) = left_behind(set("v"));
    for request in [set("w"), delete(&key())] {
        written(world.call(2, request));
        world.run_until(world.now.mono.plus_ms(183 * 24 * 3_600_000));
        restart(&mut world, &[0, 1, 2]);
    }
    world.cut.clear();
    world.publish();
    assert!(values(world.call(0, get(&key()))).is_empty());
    ends_with(&mut world, &[]);
}

#[test]
fn the_context_of_a_retry_deletes_a_leftover_attempt_but_no_concurrent_write() {
    let (mut world, reply) = left_behind(set("v"));
    let beside = put(&key(), "beside", WriteContext::Token("".into()));
    written(world.call(0, Request { level: Consistency::One, ..beside }));
    let context = WriteContext::Token(written(reply).context);
    let deletion = Request::new(Op::Delete { key: key(), context });
    written(world.call(0, Request { level: Consistency::One, ..deletion }));
    ends_with(&mut world, &["beside"]);
}

#[test]
fn a_leftover_attempt_may_come_from_a_failover_past_a_slow_leader() {
    // Where the log orders writes, a second leader writes only after it has read a majority.
    let mut world = World::new(1, 4, 1, 3, 1, CALM).keeping_siblings();
    let (_, replica_set) = world.place(&key());
    let outside = (0..4).find(|node| !replica_set.contains(node)).unwrap();
    world.cut = [replica_set[0], replica_set[2]]
        .map(|other| (other.min(replica_set[1]), other.max(replica_set[1])))
        .into();
    world.faults.sync_us = 900_000;
    let ticket = world.ask(outside, 0, Request { level: Consistency::Quorum, ..set("v") });
    while held(&mut world, replica_set[1]).is_void() {
        assert!(world.step_once());
    }
    // Keep the third replica from becoming the leader.
    world.cut.insert((outside.min(replica_set[2]), outside.max(replica_set[2])));
    world.faults.sync_us = CALM.sync_us;
    world.run_until(world.now.mono.plus_ms(2_000));
    written(world.replies[&ticket].clone());
    world.publish();
    written(world.call(replica_set[0], delete(&key())));
    ends_with(&mut world, &[]);
}

/// Random seed 78: a leader did not know the request id, and undid a later write.
#[test]
fn an_attempt_that_arrives_after_its_value_was_replaced_changes_nothing() {
    for (request, next) in [(set("v"), delete(&key())), (batch("v"), set("w"))] {
        let mut world = three_nodes();
        world.crash(0);
        world.publish();
        world.call(1, forwarded(request.clone()));
        written(world.call(2, next));
        restart(&mut world, &[1, 2]);
        written(world.call(2, set("later")));
        // The restart has erased the id, so the leader may be unable to tell the outcome.
        if let Reply::Fault(fault) = world.call(2, forwarded(request)) {
            assert!(old_ids::is_unknown(&fault), "{fault:?}");
        }
        ends_with(&mut world, &["later"]);
    }
}

/// Such a retry mints a dot. It used not to store it if it was to return the replaced value, which
/// left a permanent gap in the clocks of all replicas.
#[test]
fn a_retry_that_cannot_return_the_replaced_value_leaves_no_gap_in_the_clocks() {
    let mut world = three_nodes();
    world.crash(0);
    world.publish();
    world.call(1, forwarded(set("v")));
    written(world.call(2, delete(&key())));
    restart(&mut world, &[1, 2]);
    // At any other level, a write that returns the old value goes through the log.
    let retry = Request { previous: true, level: Consistency::One, ..forwarded(set("v")) };
    assert_eq!(code(world.call(2, retry)), "outcome_unknown");
    written(world.call(2, set("later")));
    written(world.call(2, delete(&key())));
    restart(&mut world, &[2]);
    ends_with(&mut world, &[]);
    assert!((0..3).all(|node| held(&mut world, node).is_void()), "the clocks cover the delete");
}

/// Random seed 137: one replica dropped the attempt and the others kept it, with equal clocks.
#[test]
fn replicas_converge_when_one_has_dropped_the_retry_marker() {
    let mut world = three_nodes();
    world.call(1, forwarded(batch("v")));
    written(world.call(2, Request { level: Consistency::All, ..delete(&key()) }));
    // Only the middle node reaches both others.
    world.cut = [(0, 2)].into();
    world.publish();
    world.run_until(world.now.mono.plus_ms(3_600_000));
    assert!(held(&mut world, 2).ctx.has_retry_markers() && held(&mut world, 1).is_void());
    restart(&mut world, &[1]);
    world.call(1, forwarded(batch("v")));
    ends_with(&mut world, &[]);
}

#[test]
fn a_retry_marker_is_dropped_while_all_replicas_keep_writing_its_key() {
    let mut world = three_nodes();
    written(world.call(0, again(with_id(7, set("v")))));
    assert!(held(&mut world, 0).ctx.has_retry_markers());
    for turn in 0..600 {
        written(world.call(turn % 3, put(&key(), turn.to_string(), WriteContext::Known)));
        world.run_until(world.now.mono.plus_ms(50));
    }
    assert!((0..3).all(|node| !held(&mut world, node).ctx.has_retry_markers()));
}

#[test]
fn a_retry_marker_is_dropped_after_all_replicas_restart() {
    let mut world = three_nodes();
    written(world.call(0, again(with_id(7, set("v")))));
    (0..3).for_each(|node| world.crash(node));
    ends_with(&mut world, &["v"]);
    assert!((0..3).all(|node| !held(&mut world, node).ctx.has_retry_markers()));
}

#[test]
fn a_settled_retry_marker_is_renewed_when_the_expiry_changes() {
    check_retried_expire(three_nodes(), Consistency::One);
    // In an ordinary bucket this retry would go through the log, which knows no plain attempt.
    check_retried_expire(three_nodes().keeping_siblings(), Consistency::Sloppy);
}

/// The first attempt is at `one` and is left behind, and the retry is at `level`.
fn check_retried_expire(mut world: World, level: Consistency) {
    let retry = Request { level: Consistency::Quorum, ..again(with_id(7, set("v"))) };
    written(world.call(0, retry));
    world.run_until(world.now.mono.plus_ms(20_000));
    assert!(!held(&mut world, 2).ctx.has_retry_markers());
    let renewal = with_id(8, expire(&key(), Expiry::After(3_600_000), OnlyIf::default()));
    world.cut = [(0, 1), (0, 2)].into();
    world.publish();
    written(world.call(0, Request { level: Consistency::One, ..renewal.clone() }));
    written(world.call(1, Request { level, ..again(renewal) }));
    written(world.call(2, delete(&key())));
    world.cut.clear();
    world.publish();
    assert!(values(world.call(0, get(&key()))).is_empty());
}
