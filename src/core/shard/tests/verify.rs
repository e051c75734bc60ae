//! VERIFY finds replicas whose contents have diverged, and tells them from those that only lag.

use super::harness::world::{Faults, World, delete, put};
use crate::api::{Op, Reply, Request, Variation, WriteContext};
use crate::hash::{Key, PartitionId};

const CALM: Faults = Faults { lost: 0, doubled: 0, delay_us: 200, sync_us: 200, cold: 0 };

/// Three nodes with two partitions.
fn world(keys: &[Key], value: &str) -> World {
    let mut world = World::new(7, 3, 2, 3, 2, CALM);
    for key in keys {
        world.call(0, put(key, value.to_owned(), WriteContext::Known));
    }
    world.run();
    world
}

/// The number of keys in which each node differs, and the number of requests that it took.
fn differing(world: &mut World, contents: bool) -> ([u64; 3], usize) {
    let (mut next, mut keys, mut requests) = (Some(PartitionId(0)), [0; 3], 0);
    while let Some(from) = next {
        let request = Request::new(Op::Verify { from, limit: 1, keys: true });
        let variation = contents.then_some(Variation::Contents);
        let reply = world.call(0, Request { variation, left_ms: 10_000, ..request });
        let Reply::Verified(found) = reply else { panic!("{reply:?}") };
        for (name, standing) in &found.partitions[0].replicas {
            assert!(["equal", "behind"].contains(&standing.name()), "{found:?}");
            keys[name[1..].parse::<usize>().unwrap() - 1] += standing.lacks();
        }
        (next, requests) = (found.next, requests + 1);
    }
    (keys, requests)
}

fn keys(count: usize) -> Vec<Key> {
    (0..count).map(|number| Key::plain(format!("k{number}"))).collect()
}

#[test]
fn another_value_under_the_same_dot_is_found() {
    let keys = keys(20);
    let mut world = world(&keys, "old");
    assert_eq!(differing(&mut world, true).0, [0, 0, 0]);
    world.table(1, &keys[3]).alter(&keys[3], "odd");
    assert_eq!(differing(&mut world, true).0, [0, 1, 0]);
    assert_eq!(differing(&mut world, false).0, [0, 1, 0]);
    world.table(2, &keys[4]).lose(&keys[4]);
    assert_eq!(differing(&mut world, true).0, [0, 1, 1]);
}

#[test]
fn a_long_comparison_continues_at_a_hash_slot_and_counts_each_key_once() {
    // A listing has no values, so only long keys fill its pages.
    let keys: Vec<_> = (0..400).map(|number| Key::plain(format!("{number:04000}"))).collect();
    let mut world = world(&keys, "old");
    for key in &keys {
        world.table(2, key).alter(key, "odd");
    }
    let (differing, requests) = differing(&mut world, true);
    assert!(differing == [0, 0, 400] && requests > 4, "{differing:?} in {requests} requests");
}

#[test]
fn a_replica_that_only_lags_has_not_diverged() {
    let keys = keys(20);
    let mut world = world(&keys, "old");
    (world.gossips, world.loses_syncs) = (false, true);
    world.cut.extend([(0, 2), (1, 2)]);
    world.publish();
    world.call(0, put(&keys[0], "new", WriteContext::Known));
    world.call(0, delete(&keys[1]));
    world.cut.clear();
    world.publish();
    assert_eq!(differing(&mut world, true).0, [0, 0, 0]);
    assert_eq!(differing(&mut world, false).0, [0, 0, 2]);
}
