//! Sloppy quorums and hinted handoff with five nodes and three replicas: where hints are stored,
//! what the writer is told, and their delivery.

use bytes::Bytes;

use super::harness::world::{self, Faults, World, get, node_id};
use crate::api::{
    Consistency, Fault, Op, Outcome, Reply, Request, RequestId, WriteContext, Written,
};
use crate::hash::{Key, PartitionId};
use crate::shard::protocol::HINT_BUCKET;
use crate::shard::replica::Table;
use crate::shard::replication::hints::HintsHeld;

const FAULTS: Faults = Faults { lost: 0, doubled: 0, delay_us: 300, sync_us: 300, cold: 0 };

fn world(shards: u16, faults: Faults) -> World {
    World::new(7, 5, shards, 3, 1, faults)
}

fn put(key: &Key, value: impl Into<Bytes>, context: WriteContext) -> Request {
    Request { level: Consistency::Sloppy, ..world::put(key, value, context) }
}

fn written(reply: Reply) -> Written {
    let Reply::Written(written) = reply else { panic!("{reply:?}") };
    written
}

fn held(world: &World, node: usize) -> HintsHeld {
    let all = world.nodes[node].units.iter().flat_map(|unit| unit.shard.hints());
    all.fold(HintsHeld::default(), |sum, (_, held)| sum.and(held))
}

fn hints(world: &World) -> u64 {
    (0..5).map(|node| held(world, node).hints).sum()
}

fn value(world: &mut World, node: usize, key: &Key) -> Option<String> {
    let object = world.table(node, key).holds(key);
    object.winner().map(|entry| String::from_utf8_lossy(&entry.payload).into_owned())
}

/// Two of the three replicas are down, and every node knows it.
fn with_one_replica(faults: Faults) -> World {
    let mut world = world(1, faults);
    for member in [1, 2] {
        world.crash(member);
    }
    world.publish();
    world
}

/// The rebuild brings the old value back, and the restart claims the event that had replaced it
/// (seed 787421762).
#[test]
fn a_rebuilt_replica_learns_what_a_hint_of_its_own_write_has_replaced() {
    let (mut world, key) = (world(1, FAULTS), Key::plain("k"));
    let set = |value| put(&key, value, WriteContext::Known);
    written(world.call(1, set("old")));
    world.run();
    for node in [1, 2] {
        world.crash(node);
    }
    world.publish();
    written(world.call(0, set("between")));
    world.crash(0);
    world.restart(0);
    written(world.call(0, set("new")));
    world.run_until(world.now.mono.plus_ms(100));
    for node in [3, 4] {
        world.crash(node);
    }
    world.crash(0);
    for node in [1, 2] {
        world.restart(node);
    }
    world.restart_damaged(0);
    world.run_until(world.now.mono.plus_ms(5_000));
    assert_eq!(world.table(0, &key).holds(&key).entries.len(), 2);

    world.crash(0);
    for node in [3, 4] {
        world.restart(node);
    }
    world.run_until(world.now.mono.plus_ms(5_000));
    (1..5).for_each(|node| world.crash(node));
    for node in [1, 2] {
        world.restart(node);
    }
    world.restart_damaged(0);
    world.run_until(world.now.mono.plus_ms(5_000));
    for node in 0..3 {
        assert_eq!(world.table(node, &key).holds(&key).entries.len(), 1, "node {node}");
    }
}

#[test]
fn a_write_on_one_replica_is_hinted_for_another_and_delivered() {
    let key = Key::plain("k");
    for coordinator in [0, 4] {
        let mut world = with_one_replica(FAULTS);
        let reply = written(world.call(coordinator, put(&key, "v", WriteContext::Known)));
        assert_eq!((reply.acks_home, reply.acks_fallback), (1, 1));
        assert_eq!(hints(&world), 1);
        world.heal();
        let later = world.now.mono.plus_ms(5_000);
        world.run_until(later);
        assert_eq!(hints(&world), 0, "it was handed over");
        for member in 0..3 {
            assert_eq!(value(&mut world, member, &key).as_deref(), Some("v"), "member {member}");
        }
        let count =
            |node: usize| world.nodes[node].units[0].table.count(PartitionId(0), HINT_BUCKET);
        assert_eq!((count(3), count(4)), (0, 0), "nothing is left of it");
    }
}

#[test]
fn the_last_copy_arrives_though_its_leader_never_comes_back() {
    let key = Key::plain("k");
    let mut world = with_one_replica(FAULTS);
    written(world.call(0, put(&key, "v", WriteContext::Known)));
    let later = world.now.mono.plus_ms(3_000);
    world.run_until(later);
    world.crash(0);
    world.restart(1);
    world.restart(2);
    let later = world.now.mono.plus_ms(10_000);
    world.run_until(later);
    for member in [1, 2] {
        assert_eq!(value(&mut world, member, &key).as_deref(), Some("v"), "member {member}");
    }
}

#[test]
fn a_delete_is_hinted_too_and_hints_of_one_key_merge() {
    let key = Key::plain("k");
    let mut world = world(1, FAULTS);
    written(world.call(0, put(&key, "v", WriteContext::Known)));
    world.run();
    for member in [1, 2] {
        world.crash(member);
    }
    world.publish();
    let mut token = Bytes::new();
    for _ in 0..3 {
        token = written(world.call(0, put(&key, "w", WriteContext::Known))).context;
    }
    // Without a token, the delete would need to read from a majority.
    let op = Op::Delete { key: key.clone(), context: WriteContext::Token(token) };
    written(world.call(0, Request { level: Consistency::Sloppy, ..Request::new(op) }));
    assert_eq!(hints(&world), 1);
    world.crash(0);
    world.restart(1);
    world.restart(2);
    let later = world.now.mono.plus_ms(10_000);
    world.run_until(later);
    let Reply::Read(read) = world.call(1, get(&key)) else { panic!("two of three answer") };
    assert!(read.siblings.is_empty(), "{read:?}");
    assert_eq!(hints(&world), 1, "one member lacks it still");
    world.heal();
    assert_eq!(hints(&world), 0);
}

#[test]
fn hints_are_found_again_after_a_restart() {
    let mut world = with_one_replica(Faults { cold: 100, ..FAULTS });
    for number in 0..200 {
        let key = Key::plain(format!("k{number}"));
        let reply = written(world.call(0, put(&key, "v", WriteContext::Known)));
        assert_eq!(reply.acks_fallback, 1);
    }
    let before = hints(&world);
    assert_eq!(before, 200);
    for keeper in [3, 4] {
        world.crash(keeper);
        world.restart(keeper);
    }
    let later = world.now.mono.plus_ms(1_000);
    world.run_until(later);
    assert_eq!(hints(&world), before);
    world.crash(0);
    world.restart(1);
    let later = world.now.mono.plus_ms(20_000);
    world.run_until(later);
    for number in 0..200 {
        let key = Key::plain(format!("k{number}"));
        assert_eq!(value(&mut world, 1, &key).as_deref(), Some("v"));
    }
    world.heal();
    assert_eq!(hints(&world), 0);
}

/// Random seed 9046: a handoff that timed out on its own disk was never retried.
#[test]
fn hints_delayed_by_a_slow_disk_are_delivered_later() {
    let mut world = with_one_replica(FAULTS);
    for number in 0..20 {
        let key = Key::plain(format!("k{number}"));
        written(world.call(0, put(&key, "v", WriteContext::Known)));
    }
    world.run();
    for keeper in [3, 4] {
        world.nodes[keeper].units[0].table.cold_percent = 100;
    }
    world.faults.sync_us = 60_000_000;
    world.restart(1);
    world.restart(2);
    let later = world.now.mono.plus_ms(30_000);
    world.run_until(later);
    assert_ne!(hints(&world), 0, "some were too late");
    world.faults.sync_us = FAULTS.sync_us;
    let later = world.now.mono.plus_ms(60_000);
    world.run_until(later);
    assert_eq!(hints(&world), 0);
}

#[test]
fn only_sloppy_writes_are_hinted_and_a_replica_must_lead() {
    let key = Key::plain("k");
    for level in [Consistency::default(), Consistency::Quorum, Consistency::All] {
        let mut world = with_one_replica(FAULTS);
        let reply = world.call(0, Request { level, ..put(&key, "v", WriteContext::Known) });
        assert!(matches!(reply, Reply::Fault(Fault::Unavailable { .. })), "{level:?}: {reply:?}");
        assert_eq!(hints(&world), 0);
    }
    let mut world = with_one_replica(FAULTS);
    world.crash(0);
    world.publish();
    let reply = world.call(4, put(&key, "v", WriteContext::Known));
    let Reply::Fault(fault @ Fault::Unavailable { .. }) = reply else { panic!("{reply:?}") };
    assert_eq!(fault.outcome(), Outcome::Refused);
}

#[test]
fn a_silent_replica_gets_a_fallback_before_it_is_detected_as_down() {
    let key = Key::plain("k");
    let mut world = world(1, FAULTS);
    for member in [1, 2] {
        world.nodes[member].is_up = false;
    }
    let began = world.now.mono;
    let reply = written(world.call(0, put(&key, "v", WriteContext::Known)));
    assert_eq!((reply.acks_home, reply.acks_fallback), (1, 1));
    assert!(world.now.mono.ms_since(began) < 300, "it took {:?}", world.now.mono);
    assert_eq!(reply.dot.actor.tag(), node_id(0).tag());
}

#[test]
fn the_hint_of_a_hot_key_stops_growing_and_replaces_every_earlier_value() {
    let key = Key::plain("k");
    for has_ids in [false, true] {
        let mut world = world(1, FAULTS);
        written(world.call(0, put(&key, "first", WriteContext::Known)));
        world.run();
        for member in [1, 2] {
            world.crash(member);
        }
        world.publish();
        let sizes = [1_000..1_040, 1_040..1_080].map(|numbers| {
            for number in numbers {
                let request = put(&key, format!("{number}"), WriteContext::Known);
                let request_id = has_ids.then_some(RequestId(number));
                written(world.call(0, Request { request_id, ..request }));
            }
            held(&world, 3).bytes + held(&world, 4).bytes
        });
        assert!(sizes[1] <= sizes[0] + sizes[0] / 20, "{sizes:?}");

        world.crash(0);
        world.restart(1);
        world.run_until(world.now.mono.plus_ms(10_000));
        assert_eq!(world.table(1, &key).holds(&key).entries.len(), 1);
        assert_eq!(value(&mut world, 1, &key).as_deref(), Some("1079"));
        world.heal();
        for node in &world.nodes[..3] {
            let clock = node.units[0].shard.ready_clock(PartitionId(0)).unwrap();
            assert_eq!(clock.scattered(), 0, "anti-entropy brings the dots that were left out");
        }
    }
}

/// A node that opens the data of an earlier release gets its layout only once a majority is back.
#[test]
fn hints_values_and_request_ids_outlast_a_long_wait_for_the_first_layout() {
    let (mut world, key) = (with_one_replica(FAULTS), Key::plain("k"));
    let id = RequestId::of_time(world.now.unix_ms, 7);
    let request = Request { request_id: Some(id), ..put(&key, "v", WriteContext::Known) };
    let first = written(world.call(0, request.clone()));
    world.run();
    let stored = hints(&world);
    assert!(stored > 0);
    for node in 0..5 {
        world.crash(node);
        world.nodes[node].has_layout = false;
        world.restart(node);
    }
    world.run_until(world.now.mono.plus_ms(30_000));
    assert!(matches!(world.call(0, get(&key)), Reply::Fault(Fault::NoCluster { .. })));
    let unit = &mut world.nodes[0].units[0];
    assert!(unit.shard.review(world.now, &mut unit.table).has_data);

    // Only the hints can now bring the value to the other replicas.
    world.crash(0);
    world.nodes.iter_mut().for_each(|node| node.has_layout = true);
    world.publish();
    assert_eq!(hints(&world), stored);
    world.run_until(world.now.mono.plus_ms(10_000));
    assert!([1, 2].iter().all(|&node| value(&mut world, node, &key).as_deref() == Some("v")));
    world.heal();
    assert_eq!(hints(&world), 0);
    assert_eq!(written(world.call(0, request)).dot, first.dot);
}
