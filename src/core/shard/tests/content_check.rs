//! Replicas with equal clocks and different data repair themselves, and no other replica does.

use super::harness::world::{Faults, World, delete, put};
use crate::api::{Expiry, Op, Request, WriteContext};
use crate::hash::Key;
use crate::limits::CONTENT_CHECK_PAUSE_MS;

const CALM: Faults = Faults { lost: 0, doubled: 0, delay_us: 200, sync_us: 200, cold: 30 };

/// Three nodes whose only partition has so many keys, and whose checks have been enabled.
fn world(keys: usize, pause_ms: u64) -> (World, Vec<Key>) {
    let mut world = World::new(7, 3, 1, 3, 1, CALM);
    let keys: Vec<Key> = (0..keys).map(|number| Key::plain(format!("k{number}"))).collect();
    for (number, key) in keys.iter().enumerate() {
        world.call(0, put(key, format!("v{number}"), WriteContext::Known));
    }
    world.run();
    for node in &mut world.nodes {
        node.units[0].shard.set_content_check_pause_ms(Some(pause_ms));
    }
    world.publish();
    (world, keys)
}

fn run_for(world: &mut World, ms: u64) {
    world.run_until(world.now.mono.plus_ms(ms));
}

fn repairs(world: &World) -> [u64; 3] {
    [0, 1, 2].map(|node| world.nodes[node].units[0].shard.content_repairs())
}

#[test]
fn lost_and_altered_values_are_restored_in_every_range() {
    let (mut world, keys) = world(300, 500);
    let before: Vec<_> = keys.iter().map(|key| world.table(0, key).holds(key).entries).collect();
    for group in keys.chunks(10) {
        world.table(1, &group[0]).lose(&group[0]);
        world.table(2, &group[1]).alter(&group[1], "odd");
    }
    run_for(&mut world, 12_000);
    assert_eq!(repairs(&world), [0, 30, 30]);
    for node in 0..3 {
        for (key, entries) in keys.iter().zip(&before) {
            assert_eq!(world.table(node, key).holds(key).entries, *entries);
        }
        assert_eq!(world.table(node, &keys[0]).events_of(&keys[0]), 2, "a repair is an event");
    }
}

#[test]
fn a_partition_that_is_never_quiet_is_repaired_and_its_writes_are_left_alone() {
    let (mut world, keys) = world(60, 50);
    world.table(1, &keys[0]).lose(&keys[0]);
    world.faults.delay_us = 100_000;
    for (number, key) in keys[1..].iter().cycle().take(400).enumerate() {
        world.ask(number % 3, 0, put(key, format!("w{number}"), WriteContext::Known));
        run_for(&mut world, 25);
    }
    assert_eq!(repairs(&world), [0, 1, 0]);
    assert_eq!(world.table(1, &keys[0]).holds(&keys[0]).entries[0].payload, "v0");
}

#[test]
fn a_delete_during_a_repair_is_not_undone() {
    for delay_ms in (0..1_500).step_by(30) {
        let (mut world, keys) = world(1, 1);
        let key = &keys[0];
        world.table(1, key).lose(key);
        world.faults.delay_us = 100_000;
        run_for(&mut world, delay_ms);
        world.call(0, delete(key));
        run_for(&mut world, 300);
        for _ in 0..20 {
            assert_eq!(world.table(1, key).holds(key).entries, [], "after {delay_ms} ms");
            run_for(&mut world, 50);
        }
    }
}

#[test]
fn an_idle_shard_exchanges_two_messages_for_each_pause() {
    for keys in [1, 300] {
        let (mut world, _) = world(keys, CONTENT_CHECK_PAUSE_MS);
        run_for(&mut world, 12 * CONTENT_CHECK_PAUSE_MS - 1_000);
        world.sent.clear();
        run_for(&mut world, 10 * CONTENT_CHECK_PAUSE_MS);
        assert_eq!(world.sent.values().sum::<u64>(), 3 * 10 * 2, "{:?}", world.sent);
    }
}

#[test]
fn a_lost_value_with_a_ttl_is_restored_unless_a_fast_clock_may_have_purged_it() {
    for (lead_ms, restored) in [(100_000, 1), (7_200_000, 0)] {
        let (mut world, _) = world(0, 500);
        let set = |name: &'static str, ms| {
            let (context, expiry) = (WriteContext::Known, Expiry::After(ms));
            Request::new(Op::Put { key: Key::plain(name), value: name.into(), context, expiry })
        };
        world.call(0, set("purged", 1_000));
        world.clock_lead_ms = lead_ms;
        run_for(&mut world, 12_000);
        world.clock_lead_ms = 0;
        run_for(&mut world, 1_000);
        world.call(0, set("lost", 3_600_000));
        run_for(&mut world, 100);
        let key = Key::plain("lost");
        world.table(1, &key).lose(&key);
        run_for(&mut world, 5_000);
        assert_eq!(repairs(&world), [0, restored, 0]);
        assert_eq!(world.table(1, &key).holds(&key).has_value(), restored == 1);
    }
}

#[test]
fn the_passes_after_a_rollback_wait_for_the_first_layout() {
    let (mut world, keys) = world(1, CONTENT_CHECK_PAUSE_MS);
    world.crash(1);
    world.nodes[1].has_layout = false;
    world.restart(1);
    world.table(1, &keys[0]).lose(&keys[0]);
    world.nodes[1].units[0].shard.recheck_contents(world.now.mono);
    run_for(&mut world, 30_000);
    assert_eq!(repairs(&world), [0, 0, 0]);
    world.nodes[1].has_layout = true;
    world.publish();
    run_for(&mut world, 5_000);
    assert_eq!(repairs(&world), [0, 1, 0]);
}
