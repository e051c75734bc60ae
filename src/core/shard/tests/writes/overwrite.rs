//! Overwritten values stay gone: timestamps, TTLs and the pre-read of plain writes.

use bytes::Bytes;

use crate::api::{BatchKind, Consistency, Expiry, Item, Op, Reply, Request, WriteContext, Written};
use crate::causality::Entry;
use crate::hash::Key;
use crate::shard::tests::LEVELS;
use crate::shard::tests::harness::world::{Faults, World, get, plain_batch, put};
use crate::time::Mono;

const CALM: Faults = Faults { lost: 0, doubled: 0, delay_us: 200, sync_us: 200, cold: 0 };
const HOUR: Expiry = Expiry::After(3_600_000);

fn expiring(key: &Key, value: &'static str, context: WriteContext, expiry: Expiry) -> Request {
    Request::new(Op::Put { key: key.clone(), value: value.into(), context, expiry })
}

#[track_caller]
fn written(reply: Reply) -> Written {
    let Reply::Written(written) = reply else { panic!("not written: {reply:?}") };
    written
}

/// The siblings that all replicas together hold, the winner first.
#[track_caller]
fn siblings(world: &mut World, key: &Key) -> Vec<Entry> {
    let reply = world.call(0, Request { level: Consistency::All, ..get(key) });
    let Reply::Read(read) = reply else { panic!("not read: {reply:?}") };
    read.siblings
}

#[track_caller]
fn values(world: &mut World, key: &Key) -> Vec<Bytes> {
    siblings(world, key).into_iter().map(|entry| entry.payload).collect()
}

/// Three replicas, of which node 0 has just come back and has missed the write of `missed`.
fn with_a_stale_replica(key: &Key) -> World {
    let mut world = World::new(1, 3, 1, 3, 1, CALM);
    written(world.call(0, put(key, "old", WriteContext::Known)));
    world.run_until(world.now.mono.plus_ms(100));
    world.cut.extend([(0, 1), (0, 2)]);
    world.publish();
    written(world.call(1, expiring(key, "missed", WriteContext::Known, HOUR)));
    world.cut.clear();
    world.publish();
    world
}

#[test]
fn a_write_that_waits_for_its_record_after_a_pre_read_keeps_its_timeout() {
    let (mut world, key) = (World::new(1, 3, 1, 3, 1, CALM), Key::plain("k"));
    world.call(0, put(&key, "old", WriteContext::Known));
    world.run();
    world.table(0, &key).cold_percent = 100;
    world.nodes[2].message_cost_us = 1_500_000;
    let write = expiring(&key, "new", WriteContext::Known, HOUR);
    written(world.call(0, Request { level: Consistency::All, left_ms: 10_000, ..write }));
}

#[test]
fn a_write_with_a_ttl_supersedes_everything_unless_it_has_a_context() {
    let mut world = World::new(1, 1, 1, 1, 4, CALM);
    let key = Key::plain("k");
    for value in ["old", "other"] {
        world.call(0, put(&key, value, WriteContext::Token(Bytes::new())));
    }
    world.call(0, expiring(&key, "new", WriteContext::Known, HOUR));
    assert_eq!(values(&mut world, &key), ["new"]);
    world.call(0, expiring(&key, "blind", WriteContext::Token(Bytes::new()), HOUR));
    assert_eq!(values(&mut world, &key), ["blind", "new"], "a context discards nothing unseen");
}

#[test]
fn a_write_with_a_ttl_supersedes_what_its_coordinator_had_missed() {
    let key = Key::plain("k");
    for level in LEVELS {
        let mut world = with_a_stale_replica(&key);
        written(
            world.call(0, Request { level, ..expiring(&key, "new", WriteContext::Known, HOUR) }),
        );
        assert_eq!(values(&mut world, &key), ["new"], "{level:?}");
    }
}

#[test]
fn a_batch_with_a_ttl_supersedes_what_its_coordinator_had_missed() {
    let key = Key::plain("k");
    for level in LEVELS {
        let mut world = with_a_stale_replica(&key);
        // More keys than are read at a time.
        let others =
            (0..300).map(|number| Item::new(Key::plain(number.to_string()), format!("v{number}")));
        let items = [Item::new(key.clone(), "new")].into_iter().chain(others);
        let items = items.map(|item| Item { expiry: HOUR, ..item }).collect();
        let batch = Request { level, ..Request::new(Op::Batch { items, kind: BatchKind::Any }) };
        assert!(matches!(world.call(0, batch), Reply::BatchWritten { count: 301, .. }));
        assert_eq!(values(&mut world, &key), ["new"], "{level:?}");
    }
}

#[test]
fn keepttl_and_the_previous_value_follow_the_majority() {
    let key = Key::plain("k");
    let mut world = with_a_stale_replica(&key);
    written(world.call(0, expiring(&key, "new", WriteContext::Known, Expiry::Kept)));
    let left = siblings(&mut world, &key);
    assert!(matches!(&left[..], [entry] if entry.payload == "new" && entry.expiry_ms != 0));
    let mut world = with_a_stale_replica(&key);
    let request = Request { previous: true, ..put(&key, "new", WriteContext::Known) };
    assert_eq!(written(world.call(0, request)).previous, Some(Bytes::from("missed")));
}

#[test]
fn a_write_with_a_ttl_goes_ahead_without_a_majority_where_its_level_allows() {
    for is_detected in [true, false] {
        let mut world = World::new(1, 3, 1, 3, 1, CALM);
        let key = Key::plain("k");
        world.cut.extend([(0, 1), (0, 2)]);
        if is_detected {
            world.publish();
        }
        let request = expiring(&key, "new", WriteContext::Known, HOUR);
        written(world.call(0, Request { level: Consistency::One, ..request.clone() }));
        let Reply::Fault(fault) = world.call(0, request) else { panic!("there is no majority") };
        assert_eq!(fault.code(), "unavailable");
    }
}

#[test]
fn a_batch_whose_pre_read_loses_its_majority_is_refused() {
    let key = Key::plain("k");
    let mut world = with_a_stale_replica(&key);
    world.cut.extend([(0, 1), (0, 2)]);
    let items = vec![Item { expiry: HOUR, ..Item::new(key.clone(), "new") }];
    let ticket = world.ask(0, 0, plain_batch(items));
    world.run_until(world.now.mono.plus_ms(10));
    world.publish();
    // The majority is back before a write could be durable, and would acknowledge it.
    world.run_until(Mono(world.now.mono.0 + CALM.sync_us / 2));
    world.cut.clear();
    world.publish();
    world.run_until(world.now.mono.plus_ms(100));
    let reply = &world.replies[&ticket];
    assert!(matches!(reply, Reply::Fault(fault) if fault.code() == "unavailable"), "{reply:?}");
    assert_eq!(values(&mut world, &key), ["missed"]);
}
