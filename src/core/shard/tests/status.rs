//! A shard reports the lag that exists, and that it is behind until it has what it missed.

use std::collections::BTreeMap;

use super::harness::world::{Faults, World, node_id, put};
use crate::api::{Consistency, Request, WriteContext};
use crate::causality::NodeId;
use crate::cluster::ring::{Lag, Obstacle};
use crate::hash::Key;

const CALM: Faults = Faults { lost: 0, doubled: 0, delay_us: 200, sync_us: 200, cold: 0 };

fn write(world: &mut World, key: &Key, level: Consistency) {
    world.call(0, Request { level, ..put(key, vec![7; 1_000], WriteContext::Known) });
}

fn run_ms(world: &mut World, ms: u64) {
    world.run_until(world.now.mono.plus_ms(ms));
}

fn lag(world: &World) -> u64 {
    world.nodes[0].units[0].shard.divergence().events
}

#[test]
fn only_the_writes_that_a_replica_has_missed_count_as_lag() {
    let (mut world, key) = (World::new(7, 3, 1, 3, 1, CALM), Key::plain("k"));
    for _ in 0..100 {
        run_ms(&mut world, 100);
        write(&mut world, &key, Consistency::All);
        assert_eq!(lag(&world), 0);
    }
    world.cut.extend([(0, 2), (1, 2)]);
    world.publish();
    (0..7).for_each(|_| write(&mut world, &key, Consistency::Quorum));
    world.run();
    assert_eq!(lag(&world), 7);
    world.heal();
    assert_eq!(lag(&world), 0);
}

#[test]
fn a_returned_replica_is_behind_until_it_has_what_it_missed_while_writes_go_on() {
    for (count, restarts) in [(3, true), (3, false), (2, true)] {
        let mut world = World::new(7, count, 1, count, 1, CALM);
        let away = count - 1;
        world.sync.bytes_per_s = 64 * 1024;
        for node in 0..away {
            world.crash(node);
            world.restart(node);
        }
        world.run();
        world.cut.extend((0..away).map(|node| (node, away)));
        world.publish();
        let keys: Vec<Key> = (0..300).map(|number| Key::plain(format!("k{number}"))).collect();
        for key in &keys {
            write(&mut world, key, Consistency::One);
        }
        world.run();
        world.cut.clear();
        if restarts {
            world.crash(away);
            world.restart(away);
        }
        world.publish();
        let has_caught_up = (0..300).any(|_| {
            run_ms(&mut world, 100);
            write(&mut world, &Key::plain("busy"), Consistency::One);
            let report = world.nodes[away].units[0].shard.take_report();
            report.is_some_and(|(_, report)| report.obstacle == Obstacle::None)
        });
        assert!(has_caught_up, "{count} nodes, restart: {restarts}");
        let lacking = keys.iter().filter(|key| world.table(away, key).holds(key).is_void()).count();
        assert_eq!(lacking, 0, "{count} nodes, restart: {restarts}");
    }
}

/// Updates `lagging` from the newest report of a node.
fn read_report(world: &mut World, node: usize, lagging: &mut BTreeMap<NodeId, Lag>) {
    if let Some((_, report)) = world.nodes[node].units[0].shard.take_report() {
        *lagging = report.lagging;
    }
}

#[test]
fn the_larger_side_of_a_split_lags_until_it_has_the_writes_of_the_smaller() {
    for witness in [0, 1] {
        let mut world = World::new(7, 3, 1, 3, 1, CALM);
        world.run();
        world.cut.extend([(0, 1), (0, 2)]);
        world.publish();
        let keys: Vec<Key> = (0..100).map(|number| Key::plain(format!("k{number}"))).collect();
        for key in &keys {
            write(&mut world, key, Consistency::One);
        }
        run_ms(&mut world, 200);
        world.cut.clear();
        world.publish();
        let mut lagging = BTreeMap::new();
        let has_ended = (0..300).any(|_| {
            run_ms(&mut world, 100);
            write(&mut world, &Key::plain("busy"), Consistency::One);
            read_report(&mut world, witness, &mut lagging);
            lagging.is_empty()
        });
        assert!(has_ended, "{lagging:?}");
        assert!(keys.iter().all(|key| !world.table(1, key).holds(key).is_void()));
    }
}

#[test]
fn a_full_replica_lags_from_the_first_write_that_it_misses_until_it_has_room() {
    let (mut world, key) = (World::new(7, 3, 1, 3, 1, CALM), Key::plain("k"));
    let mut lagging = BTreeMap::new();
    world.run();
    world.table(1, &key).full = true;
    write(&mut world, &key, Consistency::One);
    run_ms(&mut world, 10_000);
    read_report(&mut world, 1, &mut lagging);
    assert_eq!(lagging, [(node_id(1), Lag::Full)].into());
    world.table(1, &key).full = false;
    run_ms(&mut world, 10_000);
    read_report(&mut world, 1, &mut lagging);
    assert!(lagging.is_empty(), "{lagging:?}");
}
