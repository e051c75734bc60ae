//! Every short history of quorum writes, deletes and lost disks on one key, against a register.

use std::sync::Arc;

use bytes::Bytes;

use super::harness::world::{Faults, World, delete, node_id, put};
use crate::api::{Command, Consistency, Op, Request, WriteContext};
use crate::causality::Object;
use crate::hash::{Key, PartitionId};

#[derive(Clone, Copy, Debug)]
enum Step {
    /// A write that this node misses. The next node leads it.
    Put(usize),
    Delete(usize),
    /// Node 0 loses its disk, or gets back an early one, and rebuilds.
    Wipe,
    Restore,
}

const STEPS: [Step; 8] = [
    Step::Put(0),
    Step::Put(1),
    Step::Put(2),
    Step::Delete(0),
    Step::Delete(1),
    Step::Delete(2),
    Step::Wipe,
    Step::Restore,
];

fn write_without(world: &mut World, absent: usize, request: Request) {
    world.cut.clear();
    let others = (0..3).filter(|&node| node != absent);
    world.cut.extend(others.map(|node| (node.min(absent), node.max(absent))));
    world.publish();
    world.run();
    let reply = world.call((absent + 1) % 3, Request { level: Consistency::Quorum, ..request });
    assert!(reply.has_written(), "{reply:?}");
    world.run();
}

fn check(history: &[Step]) {
    let key = Key::plain("k");
    let faults = Faults { delay_us: 200, sync_us: 200, ..Faults::default() };
    let mut world = World::new(7, 3, 1, 3, 1, faults);
    let mut register = Some(Bytes::from("first"));
    write_without(&mut world, 2, put(&key, "first", WriteContext::Known));
    let mut backup = world.table(0, &key).log_len();
    for (index, &step) in history.iter().enumerate() {
        match step {
            Step::Put(absent) => {
                let value = register.insert(index.to_string().into()).clone();
                write_without(&mut world, absent, put(&key, value, WriteContext::Known));
            }
            Step::Delete(absent) => {
                if register.take().is_some() {
                    write_without(&mut world, absent, delete(&key));
                }
            }
            Step::Wipe | Step::Restore => {
                let kept = if matches!(step, Step::Restore) { backup } else { 0 };
                world.table(0, &key).keep_oldest(kept);
                backup = kept;
                world.restart_rebuilding(0);
                world.heal();
                for node in 0..3 {
                    let Object { entries, .. } = world.table(node, &key).holds(&key);
                    let held: Vec<_> = entries.into_iter().map(|entry| entry.payload).collect();
                    assert_eq!(held, register.as_slice(), "{node}: {:?}", &history[..=index]);
                }
            }
        }
    }
}

#[test]
fn a_rebuild_leaves_every_replica_with_the_last_quorum_write() {
    let length = if crate::fuzz::is_full() { 3 } else { 2 };
    for number in 0..STEPS.len().pow(length) {
        let steps = (0..length).map(|at| STEPS[number / STEPS.len().pow(at) % STEPS.len()]);
        for last in [Step::Wipe, Step::Restore] {
            check(&steps.clone().chain([last]).collect::<Vec<_>>());
        }
    }
}

/// Every node that a cluster has replaced adds to its clocks, and must not add to every copied key.
#[test]
fn a_rebuilt_replica_stores_no_clock_with_its_keys() {
    let (changed, copied) = (Key::plain("changed"), Key::plain("copied"));
    let faults = Faults { delay_us: 200, sync_us: 200, ..Faults::default() };
    let mut world = World::new(7, 22, 1, 3, 1, faults);
    let mut backup = None;
    for (number, newcomer) in (2..22).enumerate() {
        Arc::make_mut(&mut world.layout).table[0][2] = node_id(newcomer);
        (0..22).for_each(|node| world.crash(node));
        world.heal();
        let request = put(&changed, format!("{number}"), WriteContext::Known);
        assert!(world.call(newcomer, request).has_written());
        world.run();
        backup.get_or_insert(world.table(0, &changed).log_len());
    }
    assert!(world.call(1, put(&copied, vec![b'v'; 2_000], WriteContext::Known)).has_written());
    world.heal();
    world.table(0, &changed).keep_oldest(backup.unwrap());
    world.restart_rebuilding(0);
    world.heal();
    world.run_until(world.now.mono.plus_ms(10_000));
    let [changed, copied] = [changed, copied].map(|key| world.table(0, &key).holds(&key));
    // A key that had to be merged is stored with the whole clock first, and rewritten later.
    assert_eq!((&changed.entries[0].payload[..], changed.ctx.len()), (&b"19"[..], 0));
    assert_eq!(copied.ctx, copied.cover());
}

/// The rebuild waits for the repair, and the lost vote for the rebuild (seed 3182690898).
#[test]
fn a_replica_without_its_vote_helps_to_repair_a_corrupt_record() {
    let (key, counter) = (Key::plain("k"), Key::plain("counter"));
    let increment =
        Request::new(Op::Conditional(Box::new(Command::Increment { key: counter, by: 1 })));
    let faults = Faults { delay_us: 200, sync_us: 200, ..Faults::default() };
    let mut world = World::new(7, 3, 1, 3, 1, faults);
    assert!(world.call(0, increment.clone()).has_written());
    assert!(world.call(0, put(&key, "v", WriteContext::Known)).has_written());
    world.run();
    world.restart_rebuilding(1);
    while world.nodes[1].units[0].shard.ready_clock(PartitionId(0)).is_none() {
        assert!(world.step_once());
    }
    world.table(0, &key).damage(&key);
    world.restart_rebuilding(2);
    world.run_until(world.now.mono.plus_ms(30_000));
    let reply = world.call(0, increment);
    assert!(reply.has_written(), "{reply:?}");
}
