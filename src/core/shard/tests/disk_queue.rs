//! Writes that meet a full queue to the disk.

use super::harness::world::{Faults, World, get, put};
use crate::api::{Consistency, Fault, Reply, Request, WriteContext};
use crate::hash::Key;
use crate::limits::{BACKPRESSURE_MS_MAX, DISK_QUEUE_BYTES_MAX};
use crate::shard::MemoryBudget;

const CALM: Faults = Faults { lost: 0, doubled: 0, delay_us: 200, sync_us: 200, cold: 0 };

fn key() -> Key {
    Key::plain("k")
}

fn set() -> Request {
    put(&key(), "v", WriteContext::Known)
}

/// A cluster whose first node has more undurable bytes than any handler accepts.
fn backed_up(mut world: World) -> World {
    world.table(0, &key()).undurable_extra = 1 << 30;
    world
}

fn one_node() -> World {
    backed_up(World::new(1, 1, 1, 1, 1, CALM))
}

#[test]
fn a_write_waits_for_the_disk_and_a_read_passes_it() {
    let mut world = one_node();
    let [write, read] = [set(), get(&key())].map(|request| world.ask(0, 0, request));
    world.run_until(world.now.mono.plus_ms(100));
    assert!(matches!(world.replies[&read], Reply::Read(_)));
    assert!(!world.replies.contains_key(&write));
    world.table(0, &key()).undurable_extra = 0;
    world.run();
    assert!(matches!(world.replies[&write], Reply::Written(_)));
}

#[test]
fn a_write_that_waits_too_long_is_refused() {
    let mut world = one_node();
    assert_eq!(world.call(0, set()), Reply::Fault(Fault::TimedOut));
    assert!(world.table(0, &key()).holds(&key()).is_void());
}

#[test]
fn a_replica_stores_a_write_later_and_delays_no_quorum() {
    let mut world = backed_up(World::new(1, 3, 1, 3, 1, CALM));
    let quorum = world.ask(1, 0, put(&Key::plain("other"), "v", WriteContext::Known));
    let all = world.ask(1, 0, Request { level: Consistency::All, ..set() });
    world.run_until(world.now.mono.plus_ms(100));
    assert!(matches!(world.replies[&quorum], Reply::Written(_)));
    assert!(!world.replies.contains_key(&all));
    world.table(0, &key()).undurable_extra = 0;
    world.run();
    assert!(matches!(world.replies[&all], Reply::Written(_)));
}

#[test]
fn a_long_queue_pauses_the_links_briefly_and_a_full_one_refuses() {
    let mut world = one_node();
    let large = put(&key(), vec![0; 1 << 20], WriteContext::Known);
    let until = world.now.mono.plus_ms(BACKPRESSURE_MS_MAX);
    assert_eq!(world.nodes[0].units[0].shard.pauses_links_until(), None);
    let oldest = world.ask(0, 0, large.clone());
    for _ in 1..DISK_QUEUE_BYTES_MAX >> 20 {
        world.ask(0, 0, large.clone());
    }
    assert!(world.replies.is_empty());
    assert_eq!(world.nodes[0].units[0].shard.pauses_links_until(), Some(until));
    let newest = world.ask(0, 0, large);
    world.run_until(world.now.mono.plus_ms(10));
    assert!(matches!(world.replies[&oldest], Reply::Fault(Fault::Overloaded { .. })));
    assert!(!world.replies.contains_key(&newest), "it has overtaken the others");
}

#[test]
fn a_replica_with_a_full_queue_keeps_its_memory_budget_before_it_notices_a_stall() {
    let mut world = World::new(1, 3, 1, 3, 1, CALM);
    world.nodes[0].units[0].shard.fit_memory(MemoryBudget(32 << 20));
    world.table(0, &key()).undurable_extra = 8 << 20;
    let keys: Vec<Key> = (0..12).map(|number| Key::plain(number.to_string())).collect();
    let stored = |world: &mut World| {
        keys.iter().filter(|key| !world.table(0, key).holds(key).is_void()).count()
    };
    for key in &keys {
        let write = world.ask(1, 0, put(key, vec![0; 1 << 20], WriteContext::Known));
        world.run_until(world.now.mono.plus_ms(10));
        assert!(matches!(world.replies[&write], Reply::Written(_)));
    }
    assert_eq!(stored(&mut world), 0);
    world.table(0, &key()).undurable_extra = 0;
    world.run_until(world.now.mono.plus_ms(10_000));
    assert_eq!(stored(&mut world), keys.len());
}
