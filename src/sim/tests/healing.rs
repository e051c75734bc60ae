//! Measures the time and traffic that anti-entropy needs after a network partition heals.
//! `PEERAGE_FULL=1` makes 10,000 writes on each side.

use std::collections::BTreeMap;

use bytes::Bytes;
use peerage_core::api::Consistency;
use peerage_core::causality::Dot;
use peerage_core::hash::Key;
use peerage_core::ordering::CollectMap;

use super::is_full;
use crate::scenario::options::Options;
use crate::scenario::{Context, Operation, Request, Scenario};
use crate::world::World;

/// Clients on each side; each has one request in flight.
const CLIENTS: usize = 40;

/// Five nodes, partitioned into three and two, with `writes` writes on each side.
fn partitioned_world(writes: usize, value_bytes: usize) -> World {
    let options = Options {
        nodes: 5,
        partitions: 64,
        segment_bytes: 1024 * 1024,
        disk_us: 100,
        ..Options::calm(11).without_draws()
    };
    let mut scenario = Scenario::of("a cut and its healing", options);
    scenario.clients = (0..2 * CLIENTS).map(|client| format!("c{client}")).collect();
    let mut world = World::new(scenario, false);
    assert!(world.wait(|world| world.hosts.is_one_cluster(&[0, 1, 2, 3, 4])));
    world.env.network.partition(&[vec![0, 1, 2], vec![3, 4]], 5);
    world.run_until(world.env.now_us + 3_000_000);
    for number in 0..2 * writes {
        let client = number % (2 * CLIENTS);
        let via = if client < CLIENTS { client % 3 } else { 3 + client % 2 };
        let value = format!("{number:0value_bytes$}");
        let (key, context) = (Key::plain(format!("key{number}")), Context::Absent);
        let request = Request::Set { key, value: value.into(), context, ttl_us: 0 };
        let operation =
            Operation { client, via: Some(via), request, level: Consistency::One, expect: None };
        world.with_clients(|clients, io| clients.submit(io, operation));
    }
    while !world.clients.are_idle() {
        world.run_until(world.env.now_us + 100_000);
    }
    world.run_until(world.env.now_us + 3_000_000);
    world
}

/// Total bytes of the keys and values that replicas are missing.
fn difference(world: &mut World) -> usize {
    type Held = BTreeMap<Key, BTreeMap<Dot, Bytes>>;
    let disks: Vec<Held> = (0..5).map(|place| world.truth.ledger.siblings(place)).collect();
    let view = world.hosts[0].process.as_ref().and_then(|process| process.view().cloned());
    let layout = view.and_then(|view| view.layout.clone()).expect("it is a member");
    let mut missing = 0;
    for key in world.truth.history.keys() {
        let replica_set = layout.replica_set(world.truth.partition(key));
        let held: Vec<_> =
            replica_set.iter().map(|node| disks[world.hosts.places[node]].get(key)).collect();
        let known: BTreeMap<&Dot, &Bytes> = held.iter().flatten().copied().flatten().collect_map();
        for (dot, value) in known {
            let holders = held.iter().flatten().filter(|held| held.contains_key(dot)).count();
            missing += (replica_set.len() - holders) * (key.bytes.len() + value.len());
        }
    }
    missing
}

#[test]
fn a_healed_partition_converges_quickly_with_little_extra_traffic() {
    // The short test uses longer values, so that fixed overhead weighs less.
    let (writes, value_bytes) = if is_full() { (10_000, 100) } else { (1_000, 400) };
    let mut world = partitioned_world(writes, value_bytes);
    let missing = difference(&mut world);
    assert!(missing > writes * value_bytes, "each write is missing somewhere: {missing}");
    let (healed_us, before) = (world.env.now_us, world.env.tally.bytes);
    world.env.network.heal();
    while difference(&mut world) > 0 {
        assert!(world.env.now_us < healed_us + 30_000_000, "still different after 30 s");
        world.run_until(world.env.now_us + 500_000);
    }
    let took_ms = (world.env.now_us - healed_us) / 1_000;
    let moved = world.env.tally.bytes - before;
    println!("{writes} writes of {value_bytes} bytes a side: equal after {took_ms} ms");
    println!("{moved} bytes were sent for {missing} that were missing");
    assert!(moved < 2 * missing as u64, "{moved} bytes were sent for {missing}");
}
