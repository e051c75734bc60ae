//! Oracle for the content check, invariants C2 and C3.
//!
//! The check would hide every bug that lets replicas diverge, so a repair is a violation unless the
//! simulator has tampered with that copy. It does so only at rest, after the other checks: a read
//! that came first would take a lost value for a deleted one.

use peerage_core::causality::{Dots, Entry};
use peerage_core::hash::{Key, PartitionId};
use peerage_core::shard::Record;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use crate::machines::Family;
use crate::scenario::Place;
use crate::world::World;

/// The pause between ranges on the node with the wrong copy, which keeps the run short.
const PAUSE_MS: u64 = 1;
/// Time limit for the repair.
const REPAIR_US: u64 = 120_000_000;
/// Time for the repair's event to reach the other replicas.
const SPREADING_US: u64 = 500_000;

/// Silently drops or alters one copy of a value, and waits for its repair (C2).
pub(crate) fn check_repair(world: &mut World) {
    let is_enabled = world.env.options.content_check_us > 0;
    if !is_enabled || !world.truth.history.violations().is_empty() {
        return;
    }
    let Some((mut record, places)) = draw_record(world) else { return };
    // The event of a recent purge would carry the wrong copy to the other replicas.
    world.wait(|world| have_equal_clocks(world, &places, record.partition));
    let mut rng = world.env.rng_now(Family::Damage, 0, 8);
    let place = *places.choose(&mut rng).expect("a key has replicas");
    let (key, right) = (record.key.clone(), record.object.entries.clone());
    if places.len() > 2 && rng.random() {
        // Another payload would violate W3 when a peer reads this copy for its own verdict.
        record.object.entries[0].hlc.0 ^= 1;
    } else {
        record.object.entries.remove(0);
    }
    world.env.books.check("C2 C3");
    world.truth.tampered = Some((place, key.clone()));
    world.with(place, |process, _, out| process.tamper(record, PAUSE_MS, out));
    let has_failed = |world: &World| !world.truth.history.violations().is_empty();
    world.wait_long(REPAIR_US, |world| world.truth.tampered.is_none() || has_failed(world));
    for place in 0..world.hosts.len() {
        world.with(place, |process, _, out| process.stop_content_checks(out));
    }
    world.run_until(world.env.now_us + SPREADING_US);
    if !world.wait(|world| all_hold(world, &places, &key, &right)) {
        let text = format!("the copy on n{} was changed, and is not restored", place + 1);
        world.truth.history.violate("C2 replicas repair a silent difference", &key, text);
    }
}

/// A string without a TTL that several replicas hold, as a record without events, and their places.
fn draw_record(world: &World) -> Option<(Record, Vec<Place>)> {
    let layout = world.hosts[0].layout()?;
    let is_suitable = |Record { key, object, .. }: &&Record| {
        world.truth.final_values.contains_key(key)
            && !object.entries.is_empty()
            && object.ctx.is_empty()
            && object.entries.iter().all(|entry| entry.tag == 0 && entry.expiry_ms == 0)
    };
    let records: Vec<&Record> = world.truth.ledger.current(0).filter(is_suitable).collect();
    let drawn = *records.choose(&mut world.env.rng_now(Family::Damage, 0, 7))?;
    let replicas = layout.replica_set(drawn.partition).iter();
    let places: Vec<Place> =
        replicas.filter_map(|it| world.hosts.places.get(it).copied()).collect();
    let record = Record { dots: Dots::new(), removed: Dots::new(), stamp: None, ..drawn.clone() };
    (places.len() > 1 && all_hold(world, &places, &drawn.key, &drawn.object.entries))
        .then_some((record, places))
}

fn have_equal_clocks(world: &World, places: &[Place], partition: PartitionId) -> bool {
    let clock =
        |place: Place| Some(world.hosts[place].process.as_ref()?.ready_replica(partition)?.1);
    places.iter().all(|&place| clock(place) == clock(places[0]))
}

fn all_hold(world: &World, places: &[Place], key: &Key, entries: &[Entry]) -> bool {
    places.iter().all(|&place| {
        world.truth.ledger.current(place).any(|it| it.key == *key && it.object.entries == entries)
    })
}
