//! Attempts that arrive late, or after replicas have forgotten their request ids.

use super::requests::{CALM, code, three_nodes, values, written};
use crate::api::{
    Attempt, BatchKind, Command, Consistency, Item, Op, Reply, Request, RequestId, WriteContext,
};
use crate::bounds::{self, Bound};
use crate::hash::Key;
use crate::shard::tests::harness::world::{World, get, put};

const SHORT_MEMORY: &[(Bound, u64)] =
    &[(Bound::RequestIdMs, 2_000), (Bound::ForwardedIdMs, 2_000), (Bound::LogResultMs, 2_000)];

fn key() -> Key {
    Key::plain("k")
}

fn set(value: &'static str) -> Request {
    Request { level: Consistency::Quorum, ..put(&key(), value, WriteContext::Known) }
}

fn batch(value: &'static str) -> Request {
    let op = Op::Batch { items: vec![Item::new(key(), value)], kind: BatchKind::Any };
    Request { level: Consistency::Quorum, ..Request::new(op) }
}

fn dated(world: &World, number: u128, request: Request) -> Request {
    Request { request_id: Some(RequestId::of_time(world.now.unix_ms, number)), ..request }
}

fn again(request: &Request) -> Request {
    Request { attempt: Attempt::Again, ..request.clone() }
}

fn pass(world: &mut World, ms: u64) {
    world.run_until(world.now.mono.plus_ms(ms));
}

#[test]
fn no_attempt_under_a_forgotten_id_overwrites_a_later_value() {
    let makers: [fn(u64, u128) -> RequestId; 2] = [RequestId::of_time, RequestId::of_node];
    for (nodes, write) in [(1, set("old")), (3, set("old")), (3, batch("old"))] {
        for make in makers {
            bounds::with(SHORT_MEMORY, || {
                let mut world =
                    if nodes == 1 { World::new(1, 1, 1, 1, 1, CALM) } else { three_nodes() };
                let old = Request { request_id: Some(make(world.now.unix_ms, 1)), ..write.clone() };
                world.call(0, old.clone());
                pass(&mut world, 3_000);
                let request_id = Some(make(world.now.unix_ms, 2));
                written(world.call(0, Request { request_id, ..set("new") }));
                pass(&mut world, 100);
                for attempt in [again(&old), old] {
                    assert_eq!(code(world.call(nodes - 1, attempt)), "outcome_unknown");
                }
                assert_eq!(values(world.call(0, get(&key()))), [b"new"]);
            });
        }
    }
}

#[test]
fn a_retry_under_a_forgotten_id_succeeds_while_its_value_is_there() {
    bounds::with(&[(Bound::RequestIds, 1)], || {
        let mut world = three_nodes();
        let old = dated(&world, 1, set("old"));
        let first = written(world.call(0, old.clone()));
        world.call(0, dated(&world, 2, put(&Key::plain("other"), "v", WriteContext::Known)));
        pass(&mut world, 3_000);
        assert_eq!(written(world.call(1, again(&old))).dot, first.dot);
    });
}

#[test]
fn a_replica_that_has_missed_a_retry_and_its_successor_does_not_apply_the_first_attempt() {
    for memory in [&[][..], SHORT_MEMORY] {
        for write in [set("old"), batch("old")] {
            bounds::with(memory, || {
                let mut world = three_nodes();
                let old = dated(&world, 1, write);
                world.cut.extend([(0, 1), (0, 2)]);
                world.call(1, again(&old));
                pass(&mut world, 5_000);
                written(world.call(1, again(&dated(&world, 2, set("new")))));
                pass(&mut world, 10);
                world.cut.clear();
                world.call(0, old);
                world.heal();
                assert_eq!(values(world.call(2, get(&key()))), [b"new"]);
            });
        }
    }
}

#[test]
fn a_late_write_is_dated_before_the_replicas_confirmed_that_it_is_new() {
    let mut world = three_nodes();
    let late = dated(&world, 1, set("late"));
    pass(&mut world, 5_000);
    world.faults.delay_us = 20_000;
    let asked_ms = world.now.unix_ms;
    written(world.call(0, late));
    let held = world.table(0, &key()).holds(&key());
    assert!(held.entries[0].hlc.unix_ms() <= asked_ms + 1);
}

#[test]
fn a_log_does_not_run_a_first_attempt_after_it_has_dropped_the_result_of_the_retry() {
    bounds::with(SHORT_MEMORY, || {
        let mut world = three_nodes();
        let command = Box::new(Command::Increment { key: key(), by: 1 });
        let first = dated(&world, 1, Request::new(Op::Conditional(command)));
        world.call(0, again(&first));
        for number in [2, 3] {
            pass(&mut world, 2_500);
            world.call(0, dated(&world, number, first.clone()));
        }
        assert_eq!(code(world.call(1, first)), "outcome_unknown");
        assert_eq!(values(world.call(0, get(&key()))), [b"3"]);
    });
}

#[test]
fn a_retry_needs_every_replica_once_its_key_is_full_of_markers() {
    for write in [set("last"), batch("last")] {
        bounds::with(&[(Bound::RetryMarkers, 1)], || {
            let mut world = three_nodes();
            world.cut.extend([(0, 1), (0, 2)]);
            written(world.call(1, again(&dated(&world, 1, set("marked")))));
            written(world.call(1, dated(&world, 2, set("first attempt"))));
            let retry = again(&dated(&world, 3, write));
            assert_eq!(code(world.call(1, retry.clone())), "outcome_unknown");
            world.cut.clear();
            assert!(!matches!(world.call(1, retry), Reply::Fault(_)));
        });
    }
}

#[test]
fn a_rebuilt_replica_still_knows_after_a_restart_that_it_lacks_old_ids() {
    bounds::with(&[(Bound::RequestIds, 1)], || {
        let mut world = three_nodes();
        let old = dated(&world, 1, set("old"));
        written(world.call(1, old.clone()));
        pass(&mut world, 5_000);
        written(world.call(1, dated(&world, 2, set("new"))));
        for node in [0, 2, 0] {
            pass(&mut world, 5_000);
            world.table(node, &key()).keep_oldest(0);
            world.restart_rebuilding(node);
            world.heal();
            world.crash(node);
            world.heal();
        }
        assert_eq!(code(world.call(0, again(&old))), "outcome_unknown");
        assert_eq!(values(world.call(0, get(&key()))), [b"new"]);
        written(world.call(0, dated(&world, 3, set("newest"))));
    });
}

#[test]
fn an_old_retry_is_acknowledged_unless_the_log_may_have_missed_it() {
    for write in [set("100"), batch("100")] {
        for is_incremented in [false, true] {
            let mut world = three_nodes();
            let old = dated(&world, 1, write.clone());
            world.cut.extend([(0, 1), (0, 2)]);
            assert_eq!(code(world.call(0, old.clone())), "outcome_unknown");
            world.publish();
            pass(&mut world, 70_000);
            if is_incremented {
                let command = Box::new(Command::Increment { key: key(), by: 1 });
                written(world.call(1, Request::new(Op::Conditional(command))));
            }
            world.cut.clear();
            world.publish();
            // At first only the other replicas know of the increment, and then the leader too.
            // Until the first attempt has spread, they cannot tell it from a slow clock's write.
            for has_spread in [false, true] {
                let reply = world.call(0, again(&old));
                assert_eq!(reply.has_written(), has_spread && !is_incremented, "{reply:?}");
                let shown = if is_incremented { "1" } else { "100" };
                assert_eq!(values(world.call(0, get(&key())))[0], shown.as_bytes());
                pass(&mut world, 5_000);
            }
        }
    }
}

#[test]
fn the_context_of_a_retry_covers_every_attempt_although_its_key_is_full_of_markers() {
    bounds::with(&[(Bound::RetryMarkers, 0)], || {
        let mut world = three_nodes();
        let first = dated(&world, 1, Request { level: Consistency::One, ..set("old") });
        world.cut.extend([(0, 1), (0, 2)]);
        written(world.call(0, first.clone()));
        let retry = written(world.call(1, Request { context: true, ..again(&first) }));
        world.heal();
        written(world.call(0, put(&key(), "new", WriteContext::Token(retry.context))));
        let held = world.table(0, &key()).holds(&key());
        assert_eq!(held.entries.len(), 1, "{held:?}");
    });
}
