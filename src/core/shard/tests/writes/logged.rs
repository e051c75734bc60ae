//! Logged batches across replica groups: atomic through a crash of any node at any step, replayed
//! by other nodes, and leaving no batch log behind.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::api::{Attempt, BatchKind, Fault, Item, Op, Reply, Request, RequestId, WriteContext};
use crate::hash::{Key, PartitionId};
use crate::shard::protocol::BATCH_LOG_BUCKET;
use crate::shard::replica::Table;
use crate::shard::replication::BatchLog;
use crate::shard::tests::harness::table::MemoryTable;
use crate::shard::tests::harness::world::{Faults, World, delete, get, put};
use crate::time::Mono;

const NODES: usize = 5;
const PARTITIONS: u16 = 8;
const KEYS: usize = 12;

fn world(seed: u64, shards: u16) -> World {
    let faults = Faults { delay_us: 300, sync_us: 2_000, cold: 30, ..Faults::default() };
    World::new(seed, NODES, shards, 3, PARTITIONS, faults)
}

fn keys() -> Vec<Key> {
    (0..KEYS).map(|index| Key::plain(format!("key{index}"))).collect()
}

fn batch(version: usize) -> Request {
    let value = |key: &Key| Bytes::from(format!("{version}:{}", key.bytes.escape_ascii()));
    let items = keys().into_iter().map(|key| Item::new(key.clone(), value(&key))).collect();
    Request::new(Op::Batch { items, kind: BatchKind::Any })
}

fn written() -> Reply {
    Reply::BatchWritten { count: u32::try_from(KEYS).unwrap(), isolated: false, events: Vec::new() }
}

/// The version that each key shows through this node.
fn versions(world: &mut World, node: usize) -> BTreeSet<String> {
    let version = |key: &Key| match world.call(node, get(key)) {
        Reply::Read(read) => {
            let shown = read.siblings.first().map(|entry| entry.payload.escape_ascii().to_string());
            shown.map_or_else(String::new, |value| value.split(':').next().unwrap().to_owned())
        }
        other => panic!("{other:?}"),
    };
    keys().iter().map(version).collect()
}

/// Number of batch logs on all nodes.
fn logs(world: &World) -> u64 {
    let units = world.nodes.iter().flat_map(|node| &node.units);
    let of = |table: &MemoryTable| -> u64 {
        (0..PARTITIONS).map(|id| table.count(PartitionId(id), BATCH_LOG_BUCKET)).sum()
    };
    units.map(|unit| of(&unit.table)).sum()
}

fn wait_s(world: &mut World, seconds: u64) {
    let until = Mono(world.now.mono.0).plus_ms(seconds * 1_000);
    world.run_until(until);
}

#[test]
fn a_batch_over_several_groups_is_written_and_its_log_goes_away() {
    for shards in [1, 3] {
        let mut world = world(1, shards);
        for version in 1..4 {
            assert_eq!(world.call(version, batch(version)), written());
        }
        world.run();
        assert_eq!(logs(&world), 0);
        assert_eq!(versions(&mut world, 0), BTreeSet::from([String::from("3")]));
        world.heal();
        world.check_converged(&keys());
    }
}

#[test]
fn the_log_of_a_first_attempt_is_not_replayed_after_a_retry_has_completed_the_batch() {
    let mut world = world(1, 1);
    let id = RequestId::of_time(world.now.unix_ms, 1);
    let first = Request { request_id: Some(id), ..batch(1) };
    let holder = world.place(&BatchLog::key(id)).1[0];
    let (other, others) = ((holder + 1) % NODES, (0..NODES).filter(|&node| node != holder));
    world.cut.extend(others.map(|node| (node.min(holder), node.max(holder))));
    world.call(holder, first.clone());
    assert_eq!(logs(&world), 1);
    world.publish();
    assert_eq!(world.call(other, Request { attempt: Attempt::Again, ..first }), written());
    wait_s(&mut world, 1);
    assert!(world.sent.contains_key("forward"));
    world.sent.clear();
    world.heal();
    wait_s(&mut world, 30);
    assert_eq!((logs(&world), world.sent.get("forward")), (0, None));
}

#[test]
fn a_batch_that_must_be_isolated_is_refused() {
    let mut world = world(2, 1);
    let Op::Batch { items, .. } = batch(1).op else { unreachable!() };
    let request = Request::new(Op::Batch { items, kind: BatchKind::Isolated });
    assert_eq!(world.call(0, request), Reply::Fault(Fault::NotOneGroup));
    assert_eq!(versions(&mut world, 0), BTreeSet::from([String::new()]));
}

#[test]
fn a_batch_is_refused_before_its_log_where_one_group_cannot_take_its_part() {
    let mut world = world(3, 1);
    world.crash(2);
    world.crash(3);
    world.publish();
    let reply = world.call(0, batch(1));
    assert!(matches!(reply, Reply::Fault(Fault::Unavailable { .. })), "{reply:?}");
    wait_s(&mut world, 30);
    assert_eq!(logs(&world), 0);
    world.heal();
    assert_eq!(versions(&mut world, 0), BTreeSet::from([String::new()]));
}

/// Crashes `victim` once at every possible step of a batch that node 0 coordinates.
fn crash_at_every_step(victim: usize, shards: u16, comes_back: bool) {
    let mut outcomes = BTreeSet::new();
    let mut finished = 0;
    for step in 0.. {
        let mut world = world(7, shards);
        assert_eq!(world.call(1, batch(1)), written());
        world.run();
        let ticket = world.ask(0, 0, batch(2));
        let mut steps = 0;
        while steps < step && world.step_once() {
            steps += 1;
        }
        if steps < step {
            break;
        }
        let reply = world.replies.get(&ticket).cloned();
        finished += usize::from(reply.is_none() && logs(&world) > 0);
        world.crash(victim);
        world.publish();
        if comes_back {
            wait_s(&mut world, 1);
            world.restart(victim);
        }
        wait_s(&mut world, 15);
        let found = versions(&mut world, (victim + 1) % NODES);
        assert_eq!(found.len(), 1, "step {step}: half a batch 15 s later: {found:?}");
        if reply == Some(written()) {
            assert_eq!(found, BTreeSet::from([String::from("2")]), "step {step}: it is lost");
        }
        outcomes.extend(found);
        world.heal();
        assert_eq!(logs(&world), 0, "step {step}: a log is left");
        world.check_converged(&keys());
    }
    assert!(finished > 5, "only {finished} crashes left a log behind");
    assert!(outcomes.contains("2"), "{outcomes:?}");
}

#[test]
fn replicas_replay_a_batch_whose_coordinator_stays_down() {
    crash_at_every_step(0, 1, false);
}

#[test]
fn a_batch_completes_when_its_coordinator_restarts() {
    crash_at_every_step(0, 2, true);
}

#[test]
fn a_batch_outlives_the_loss_of_a_replica() {
    crash_at_every_step(2, 1, true);
    crash_at_every_step(3, 1, false);
}

/// The coordinator died after writing the parts but before deleting the log. The replay must not
/// resurrect keys that were deleted since.
#[test]
fn a_replay_does_not_resurrect_keys_deleted_meanwhile() {
    let mut world = world(5, 1);
    world.ask(0, 0, batch(1));
    let is_written = |world: &mut World| {
        keys().iter().all(|key| {
            let replica_set = world.place(key).1;
            let mut others = replica_set.iter().filter(|&&node| node != 0);
            others.any(|&node| !world.table(node, key).holds_durably(key).entries.is_empty())
        })
    };
    while !is_written(&mut world) {
        assert!(world.step_once());
    }
    world.crash(0);
    world.publish();
    wait_s(&mut world, 1);
    assert!(logs(&world) > 0, "the log outlives its coordinator");
    assert_eq!(versions(&mut world, 1), BTreeSet::from([String::from("1")]));
    for key in keys() {
        assert!(matches!(world.call(1, delete(&key)), Reply::Written(_)));
    }
    wait_s(&mut world, 15);
    assert_eq!(versions(&mut world, 1), BTreeSet::from([String::new()]));
    world.heal();
    assert_eq!(logs(&world), 0);
    assert_eq!(versions(&mut world, 0), BTreeSet::from([String::new()]));
}

/// A replica of the log was partitioned while the batch completed. On its return it rereads the log
/// before replaying, so later writes survive.
#[test]
fn a_replica_that_missed_the_delete_of_a_batch_log_does_not_replay_it() {
    let mut world = world(4, 1);
    let request_id = RequestId(77 << 64);
    let holders = world.place(&BatchLog::key(request_id)).1;
    let (cut_off, outside) = (holders[0], (0..NODES).find(|node| !holders.contains(node)).unwrap());
    let request = Request { request_id: Some(request_id), ..batch(1) };
    let ticket = world.ask(outside, 0, request);
    while logs(&world) < 3 && world.step_once() {}
    assert_eq!(logs(&world), 3);
    for other in (0..NODES).filter(|&other| other != cut_off) {
        world.cut.insert((cut_off.min(other), cut_off.max(other)));
    }
    world.publish();
    wait_s(&mut world, 30);
    assert!(world.replies.contains_key(&ticket));
    assert_eq!(logs(&world), 1, "only who was cut off still has the log");
    let newer = put(&keys()[0], "newer:", WriteContext::Known);
    assert!(matches!(world.call(outside, newer), Reply::Written(_)));
    world.heal();
    assert_eq!(logs(&world), 0);
    let shown = versions(&mut world, outside);
    assert_eq!(shown, BTreeSet::from([String::from("1"), String::from("newer")]));
    world.check_converged(&keys());
}

/// Only the coordinator has the log when it replays its own batch, and it is partitioned from the
/// log's other replicas at every possible step. No part may be written before a majority has the
/// log, or they would consider the batch complete and never write the rest.
#[test]
fn no_part_is_written_before_a_majority_has_the_batch_log() {
    let request_id = RequestId(78 << 64);
    let (mut with_parts, mut without) = (0, 0);
    for step in 0..80 {
        let mut world = world(6, 1);
        let replica_set = world.place(&BatchLog::key(request_id)).1;
        let coordinator = replica_set[0];
        let cut_off = || {
            replica_set[1..].iter().map(|&other| (other.min(coordinator), other.max(coordinator)))
        };
        world.cut.extend(cut_off());
        world.ask(coordinator, 0, Request { request_id: Some(request_id), ..batch(1) });
        wait_s(&mut world, 5);
        assert_eq!(logs(&world), 1);
        world.crash(coordinator);
        world.cut.clear();
        world.restart(coordinator);
        world.publish();
        wait_s(&mut world, 1);
        let due = world.now.mono.plus_ms(990);
        world.run_until(due);
        for _ in 0..step {
            world.step_once();
        }
        world.cut.extend(cut_off());
        wait_s(&mut world, 3);
        let is_held = |world: &mut World, key: &Key| {
            let replica_set = world.place(key).1;
            replica_set
                .iter()
                .any(|&node| !world.table(node, key).holds_durably(key).entries.is_empty())
        };
        let held = keys().iter().filter(|key| is_held(&mut world, key)).count();
        if held > 0 {
            let is_safe = held == KEYS || logs(&world) > 1;
            assert!(is_safe, "step {step}: {held} keys are written, and one node has the log");
            with_parts += 1;
        } else {
            without += 1;
        }
    }
    assert!(with_parts > 0 && without > 0, "{with_parts} and {without}");
}

/// The log's leader refuses a batch if it remembers the id. Once the log is written, the parts must
/// be applied, even by nodes that remember the id. They used to refuse forever, leaving half a
/// batch.
#[test]
fn a_batch_under_a_used_id_is_refused_whole_or_written_whole() {
    let mut outcomes = BTreeSet::new();
    for number in 1..9 {
        let id = RequestId(number << 64);
        let mut world = world(9, 1);
        let used = Request { request_id: Some(id), ..put(&keys()[0], "used", WriteContext::Known) };
        assert!(matches!(world.call(1, used), Reply::Written(_)));
        world.run();
        let reply = world.call(0, Request { request_id: Some(id), ..batch(1) });
        wait_s(&mut world, 20);
        let found = versions(&mut world, 2);
        if reply == written() {
            assert_eq!(found, BTreeSet::from([String::from("1")]));
        } else {
            assert_eq!(reply, Reply::Fault(Fault::RequestIdReused { request_id: id }));
            assert_eq!(found, BTreeSet::from([String::new(), String::from("used")]));
        }
        assert_eq!(logs(&world), 0);
        outcomes.insert(reply == written());
    }
    assert_eq!(outcomes.len(), 2, "{outcomes:?}");
}

/// A batch log's key is its request id. A second batch with that id overwrote the log, leaving the
/// first half applied if its coordinator had failed.
#[test]
fn a_batch_log_does_not_overwrite_that_of_another_batch() {
    let mut world = world(6, 1);
    let request_id = Some(RequestId(77 << 64));
    world.ask(0, 0, Request { request_id, ..batch(1) });
    while logs(&world) < 3 && world.step_once() {}
    world.crash(0);
    world.publish();
    let reply = world.call(1, Request { request_id, ..batch(2) });
    let fault = Fault::RequestIdReused { request_id: RequestId(77 << 64) };
    assert_eq!(reply, Reply::Fault(fault));
    wait_s(&mut world, 20);
    assert_eq!(versions(&mut world, 1), BTreeSet::from([String::from("1")]));
    world.heal();
    assert_eq!(logs(&world), 0);
}

/// Replaying a log whose timestamp came from a fast clock would have removed later acknowledged
/// writes.
#[test]
fn a_replay_keeps_later_writes_even_if_its_timestamp_is_ahead() {
    let mut world = world(6, 1);
    let request_id = RequestId(77 << 64);
    let leader = world.place(&BatchLog::key(request_id)).1[0];
    let other = (leader + 1) % NODES;
    world.now.unix_ms += 60_000;
    world.ask(leader, 0, Request { request_id: Some(request_id), ..batch(1) });
    while logs(&world) < 3 && world.step_once() {}
    world.crash(leader);
    world.publish();
    wait_s(&mut world, 3);
    for key in keys() {
        let newer = put(&key, "newer", WriteContext::Known);
        assert!(matches!(world.call(other, newer), Reply::Written(_)));
    }
    wait_s(&mut world, 20);
    assert_eq!(logs(&world), 1, "only who is down still has it");
    for key in keys() {
        let Reply::Read(read) = world.call(other, get(&key)) else { panic!("it was refused") };
        assert!(read.siblings.iter().any(|entry| entry.payload == "newer"), "{read:?}");
    }
}

/// A replay must not resurrect deleted keys even if it is delayed beyond the normal retention of
/// request ids.
#[test]
fn a_replay_after_ten_minutes_does_not_resurrect_deleted_keys() {
    let mut world = world(5, 1);
    let request_id = RequestId(77 << 64);
    let holders = world.place(&BatchLog::key(request_id)).1;
    world.ask(0, 0, Request { request_id: Some(request_id), ..batch(1) });
    let is_written = |world: &mut World| {
        keys().iter().all(|key| {
            let replica_set = world.place(key).1;
            let mut others = replica_set.iter().filter(|&&node| node != 0);
            others.any(|&node| !world.table(node, key).holds_durably(key).entries.is_empty())
        })
    };
    while !is_written(&mut world) {
        assert!(world.step_once());
    }
    world.crash(0);
    world.publish();
    wait_s(&mut world, 1);
    assert!(logs(&world) > 0, "the log outlives its coordinator");
    for key in keys() {
        assert!(matches!(world.call(1, delete(&key)), Reply::Written(_)));
    }
    for pair in [(0, 1), (0, 2), (1, 2)] {
        let (one, other) = (holders[pair.0], holders[pair.1]);
        world.cut.insert((one.min(other), one.max(other)));
    }
    world.publish();
    wait_s(&mut world, 601);
    assert!(logs(&world) > 0, "nobody could finish it");
    world.cut.clear();
    world.publish();
    for number in 0..50 {
        let other = put(&Key::plain(format!("other{number}")), "v", WriteContext::Known);
        let other = Request { request_id: Some(RequestId((100 + number) << 64)), ..other };
        assert!(matches!(world.call(1, other), Reply::Written(_)));
    }
    world.heal();
    assert_eq!(logs(&world), 0);
    assert_eq!(versions(&mut world, 1), BTreeSet::from([String::new()]));
}
