//! Batches that are transactions: at `strict`, and where no healthy node replicates all their keys.

use bytes::Bytes;

use crate::api::{
    Attempt, BatchKind, Command, Consistency, Item, Known, Op, Reply, Request, RequestId,
    WriteContext,
};
use crate::hash::Key;
use crate::shard::tests::harness::world::{Faults, World, get, put};

const NODES: usize = 5;
pub(super) const KEYS: usize = 12;

/// No node replicates all [`keys`].
pub(super) fn world(seed: u64, shards: u16) -> World {
    cluster(seed, NODES, shards)
}

fn cluster(seed: u64, nodes: usize, shards: u16) -> World {
    let faults = Faults { delay_us: 300, sync_us: 2_000, cold: 30, ..Faults::default() };
    World::new(seed, nodes, shards, 3, 8, faults)
}

pub(super) fn keys() -> Vec<Key> {
    (0..KEYS).map(|index| Key::plain(format!("key{index}"))).collect()
}

fn batch(keys: &[Key], version: &str, level: Consistency) -> Request {
    let value = |key: &Key| Bytes::from(format!("{version}:{}", key.bytes.escape_ascii()));
    let items = keys.iter().map(|key| Item::new(key.clone(), value(key))).collect();
    Request { level, ..Request::new(Op::Batch { items, kind: BatchKind::Any }) }
}

fn is_written(reply: &Reply) -> bool {
    matches!(reply, Reply::BatchWritten { isolated: true, .. })
}

/// What each key shows through this node, up to a colon; empty if it is absent.
pub(super) fn values(world: &mut World, node: usize, keys: &[Key]) -> Vec<String> {
    let value = |key| {
        let Reply::Read(read) = world.call(node, get(key)) else { panic!("it is read") };
        let shown = read.siblings.first().map(|entry| entry.payload.escape_ascii().to_string());
        shown.unwrap_or_default().split(':').next().unwrap().to_owned()
    };
    keys.iter().map(value).collect()
}

pub(super) fn wait_s(world: &mut World, seconds: u64) {
    world.run_until(world.now.mono.plus_ms(seconds * 1_000));
}

/// Two keys that have exactly one replica in common, and that node.
fn with_one_leader(world: &World) -> ([Key; 2], usize) {
    let keys = keys();
    let pair = |other: &Key| {
        let mut common = world.place(&keys[0]).1;
        common.retain(|node| world.place(other).1.contains(node));
        (common.len() == 1).then(|| ([keys[0].clone(), other.clone()], common[0]))
    };
    keys.iter().find_map(pair).unwrap()
}

#[test]
fn concurrent_batches_and_deletes_at_strict_leave_all_keys_alike() {
    let tagged: Vec<Key> = (0..4).map(|index| Key::plain(format!("{{t}}{index}"))).collect();
    for (seed, nodes) in (0..4).flat_map(|seed| [(seed, 3), (seed, 5)]) {
        for keys in [keys(), tagged.clone()] {
            let mut world = cluster(seed, nodes, 2);
            let delete = Op::Conditional(Box::new(Command::DeleteMany { keys: keys.clone() }));
            let tickets = [
                world.ask(0, 0, batch(&keys, "a", Consistency::Strict)),
                world.ask(1, 1, batch(&keys, "b", Consistency::Strict)),
                world.ask(2, 0, Request::new(delete)),
            ];
            wait_s(&mut world, 5);
            assert!(tickets.iter().all(|ticket| is_written(&world.replies[ticket])));
            let mut found = values(&mut world, 0, &keys);
            found.dedup();
            assert_eq!(found.len(), 1, "seed {seed} on {nodes} nodes: {found:?}");
        }
    }
}

#[test]
fn a_batch_across_replica_sets_is_whole_after_a_crash_of_its_coordinator_at_any_step() {
    let (keys, mut outcomes) = (keys(), Vec::new());
    for steps in (0..).step_by(15) {
        let mut world = world(7, 1);
        assert!(is_written(&world.call(1, batch(&keys, "old", Consistency::Quorum))));
        wait_s(&mut world, 1);
        let ticket = world.ask(0, 0, batch(&keys, "new", Consistency::Quorum));
        (0..steps).for_each(|_| _ = world.step_once());
        let is_answered = world.replies.contains_key(&ticket);
        world.crash(0);
        world.publish();
        wait_s(&mut world, 10);
        let mut found = values(&mut world, 1, &keys);
        found.dedup();
        assert_eq!(found.len(), 1, "after {steps} steps: {found:?}");
        outcomes.append(&mut found);
        if is_answered {
            break;
        }
    }
    assert_eq!([&outcomes[0], outcomes.last().unwrap()], ["old", "new"]);
}

#[test]
fn a_batch_whose_only_leader_is_down_or_refuses_it_becomes_a_transaction() {
    for is_down in [true, false] {
        let mut world = world(1, 1);
        let (keys, leader) = with_one_leader(&world);
        if is_down {
            world.crash(leader);
        } else {
            world.loses_syncs = true;
            world.restart_rebuilding(leader);
        }
        world.publish();
        let other = (leader + 1) % NODES;
        let reply = world.call(other, batch(&keys, "new", Consistency::Quorum));
        assert!(is_written(&reply), "{reply:?}");
        assert_eq!(values(&mut world, other, &keys), ["new"; 2]);
    }
}

/// The only possible leader is down during one of the attempts, or their levels differ.
#[test]
fn a_retried_batch_is_applied_once_and_its_outcome_is_known() {
    use Consistency::{One, Quorum, Strict};
    for (nodes, levels, outage) in [
        (3, [Strict, Strict], None),
        (3, [Quorum, Strict], None),
        (NODES, [Strict, Strict], Some(1)),
        (NODES, [Quorum, Quorum], Some(0)),
        (NODES, [Quorum, Quorum], Some(1)),
        (NODES, [One, One], Some(1)),
    ] {
        let (keys, leader) = with_one_leader(&world(1, 1));
        let mut world = cluster(1, nodes, 1);
        let (id, via) = (RequestId::of_time(world.now.unix_ms, 1), (leader + 1) % nodes);
        for (index, attempt) in [Attempt::First, Attempt::Again].into_iter().enumerate() {
            if outage == Some(index) {
                world.crash(leader);
                world.publish();
            }
            let request = batch(&keys, "first", levels[index]);
            let reply = world.call(via, Request { request_id: Some(id), attempt, ..request });
            assert!(matches!(reply, Reply::BatchWritten { count: 2, .. }), "{levels:?}: {reply:?}");
            world.heal();
            if index == 0 {
                assert!(world.call(via, put(&keys[1], "later", WriteContext::Known)).has_written());
            }
        }
        assert_eq!(values(&mut world, via, &keys), ["first", "later"], "{levels:?} {outage:?}");
        for key in keys {
            let reply = world.call(via, Request::new(Op::Outcome { id, key }));
            assert!(
                matches!(&reply, Reply::Outcome(it) if it.known == Known::Applied),
                "{reply:?}"
            );
        }
    }
}
