//! The chunks of large convergent collections on the disks of a healed cluster.
//!
//! - X4: soon a replica has members in chunks for exactly those keys whose heads say so. Deleted
//!   members take no space, and a collection that has lost its last member is gone.

use std::collections::BTreeSet;

use peerage_core::api::{chunk_owner, is_split};
use peerage_core::hash::Key;

use super::Mergers;
use crate::scenario::Place;
use crate::trace::reasons::LOST_WRITE;
use crate::world::World;

const SWEPT: &str = "X4 chunks and their heads agree";

/// Time limit for the sweeps, and the interval of the checks.
const SWEEPING_US: u64 = 60_000_000;
const POLL_US: u64 = 2_000_000;

pub(super) fn await_sweeps(world: &mut World) {
    if world.clients.family::<Mergers>().connections.is_empty() {
        return;
    }
    world.env.books.check("X4");
    let end_us = world.env.now_us + SWEEPING_US;
    while let defects @ [_, ..] = &defects(world)[..] {
        if world.env.now_us < end_us {
            world.run_until(world.env.now_us + POLL_US);
            continue;
        }
        for (key, text) in defects {
            let loss = super::losses(world, key).pop();
            if !world.env.books.excuse(LOST_WRITE, key, loss) {
                world.truth.history.violate(SWEPT, key, text.clone());
            }
        }
        return;
    }
}

fn defects(world: &World) -> Vec<(Key, String)> {
    (0..world.hosts.len()).filter_map(|place| defects_at(world, place)).flatten().collect()
}

fn defects_at(world: &World, place: Place) -> Option<Vec<(Key, String)>> {
    let host = &world.hosts[place];
    let (layout, mut heads, mut owners) = (host.layout()?, BTreeSet::new(), BTreeSet::new());
    for record in world.truth.ledger.current(place) {
        if layout.replica_set(record.partition).contains(&host.node) {
            // In a chunk, only the resets of counters have a time.
            let has_members = record.object.entries.iter().any(|entry| entry.expiry_ms == 0);
            owners.extend(chunk_owner(&record.key).filter(|_| has_members));
            heads.extend(is_split(&record.object).then(|| record.key.clone()));
        }
    }
    let defect = |key: &Key| {
        let what =
            if heads.contains(key) { "a head without chunks" } else { "chunks without a head" };
        (key.clone(), format!("n{} has {what}", place + 1))
    };
    Some(heads.symmetric_difference(&owners).map(defect).collect())
}
