//! The first conversion of a run. A conversion needs every node, which random faults seldom allow.
//! So this one comes before them, and nodes crash while its keys are being copied or deleted.

use rand::RngExt as _;

use super::model::Subject;
use super::{Action, BUCKET, Converters, FIRST_KEYS, is_over};
use crate::clients::family::ClientFamily;
use crate::machines::SimEvent;
use crate::scenario::Place;
use crate::scenario::faults::Fault;
use crate::workloads::buckets::create_bucket_with;
use crate::world::World;

/// How long it waits for each thing, and how often it looks for the moment of a crash.
const PATIENCE_US: u64 = 8_000_000;
const STEP_US: u64 = 500;
const CRASHES: usize = 2;
/// Longer than the timeout of a batch. Retries hide a shorter outage from the conversion.
const LONG_OUTAGE_US: u64 = 5_500_000;

/// Creates, fills and converts the bucket, if the scenario has such clients.
pub(crate) fn open(world: &mut World) {
    let Some(client) = world.clients.family::<Converters>().connections.clone().next() else {
        return;
    };
    create_bucket_with(world, client, (BUCKET, r#""level":"strict""#));
    let founders: Vec<Place> = (0..world.env.options.founders()).collect();
    for round in 0..FIRST_KEYS {
        world.with_family(|converters: &mut Converters, io| {
            for index in 0..converters.sent.len() {
                io.hang_up(client + index);
                let write = (Subject(converters.histories.len()), Action::Write);
                converters.send(io, index, (round + index) % founders.len(), write);
            }
        });
        world.wait_long(PATIENCE_US, |it| {
            it.clients.family::<Converters>().sent.iter().all(Option::is_none)
        });
    }
    world.with_family(|converters: &mut Converters, io| {
        converters.end(io);
        converters.connections().for_each(|client| io.hang_up(client));
        converters.operate(io, 0, BUCKET);
    });
    world.wait_long(PATIENCE_US, |world| !is_over(world));
    for _ in 0..CRASHES {
        crash_amid_keys(world, &founders);
    }
    world.wait_long(PATIENCE_US, is_over);
}

/// Waits for some further copies or deletes, and then crashes one node or all.
fn crash_amid_keys(world: &mut World, founders: &[Place]) {
    let events = |world: &World| {
        let Converters { histories, .. } = world.clients.family();
        histories.iter().map(|it| it.events.len()).sum::<usize>()
    };
    let (before, converters) = (events(world), world.clients.family_mut::<Converters>());
    let target = before + converters.random.random_range(0..=converters.histories.len());
    let victim = converters.random.random_range(0..=founders.len());
    let least_us = if converters.random.random_ratio(2, 3) { LONG_OUTAGE_US } else { 10_000 };
    let down_us = least_us + converters.random.random_range(0..1_500_000);
    let end_us = world.env.now_us + PATIENCE_US;
    while events(world) < target && !is_over(world) && world.env.now_us < end_us {
        world.run_until(world.env.now_us + STEP_US);
    }
    for &place in founders.get(victim..=victim).unwrap_or(founders) {
        world.env.schedule(0, SimEvent::Fault(Fault::Crash(place)));
        world.env.schedule(down_us, SimEvent::Fault(Fault::Start(place)));
    }
    world.run_until(world.env.now_us + down_us + STEP_US);
    world.wait(|world| world.hosts.is_one_cluster(founders));
}
