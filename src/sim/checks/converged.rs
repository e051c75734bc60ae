//! Convergence oracle, invariant C1: replicas converge without reads, and are equal after reads.
//!
//! Replica contents are read from the disks. Nodes with corrupt disks are restarted before the
//! comparison, so that in-memory state cannot hide the corruption.

use std::collections::BTreeMap;

use bytes::Bytes;
use peerage_core::causality::{Dot, Entry, Object};
use peerage_core::hash::{BucketId, Key};
use peerage_core::shard::Record;

use crate::clients::SCENARIO;
use crate::machines::Host;
use crate::scenario::{Expectation, Place};
use crate::text::{at_line, span};
use crate::trace::reasons::UNREADABLE;
use crate::world::World;

const EQUAL: &str = "C1 replicas that were read are equal";
/// Time limit for convergence after the last fault.
const HEALING_US: u64 = 30_000_000;
/// Time limit for values to expire and be purged.
const STEADY_US: u64 = 600_000_000;
/// The longest wait for a value that one replica has purged early, in milliseconds.
const EARLY_MS: u64 = 3_600_000;
/// Time limit for a replica to purge or correct metadata after another has.
const METADATA_US: u64 = 30_000_000;
/// The tags of that metadata: an expiry, a reset, a cut and a tally.
const METADATA_TAGS: [u8; 4] = [68, 69, 74, TALLY_TAG];
const TALLY_TAG: u8 = 75;
/// Polling interval for comparing the disks.
const POLL_US: u64 = 1_000_000;

/// Waits until every replica counts towards reads again (R2).
pub(crate) fn await_rebuilds(world: &mut World) {
    let rebuilding = |world: &World| world.hosts.iter().position(Host::is_rebuilding);
    world.wait_long(HEALING_US, |world| rebuilding(world).is_none());
    world.env.books.check("R2");
    if let Some(place) = rebuilding(world) {
        world.truth.violate("R2 a rebuild ends", format!("n{} is still rebuilding", place + 1));
    }
}

/// Waits until no value of the default bucket is about to expire, and if `awaits_purges` until none
/// has expired either. Returns the live values that the disks hold of each key.
pub(crate) fn await_steady_values(
    world: &mut World,
    awaits_purges: bool,
) -> BTreeMap<Key, Vec<Bytes>> {
    await_early_purges(world, |record| record.key.bucket == BucketId::default());
    let end_us = world.env.now_us + STEADY_US;
    loop {
        let now_ms = world.hosts[0].clock.unix_ms(world.env.now_us);
        let unsteady = if awaits_purges { 1 } else { now_ms }..now_ms + HEALING_US / 1_000;
        let (mut values, mut is_steady) = (BTreeMap::new(), true);
        for (place, host) in world.hosts.iter().enumerate() {
            for record in world.truth.ledger.current(place) {
                let is_owned = host
                    .layout()
                    .is_some_and(|it| it.replica_set(record.partition).contains(&host.node));
                if is_owned
                    && record.key.bucket == BucketId::default()
                    && !record.object.entries.is_empty()
                {
                    let mut object = record.object.clone();
                    is_steady &= !object.entries.iter().any(|it| unsteady.contains(&it.expiry_ms));
                    object.hide_expired(now_ms);
                    let live = object.visible().into_iter().map(|it| it.payload.clone());
                    values.insert(record.key.clone(), live.collect());
                }
            }
        }
        if is_steady || world.env.now_us >= end_us {
            return values;
        }
        world.run_until(world.env.now_us + POLL_US);
    }
}

/// Waits until the values that a replica has purged by a fast clock have expired on the others.
pub(super) fn await_early_purges(world: &mut World, is_wanted: impl Fn(&Record) -> bool) {
    let World { env, hosts, truth, .. } = &*world;
    let Some(layout) = hosts[0].layout() else { return };
    let now_ms = hosts[0].clock.unix_ms(env.now_us);
    let disks: Vec<_> = (0..hosts.len()).map(|place| truth.ledger.newest(place)).collect();
    let purged = disks.iter().flat_map(BTreeMap::values).filter(|record| {
        let replicas = layout.replica_set(record.partition).iter();
        let mut places = replicas.filter_map(|node| hosts.places.get(node));
        is_wanted(record)
            && places
                .any(|&at| disks[at].get(&record.key).is_none_or(|it| it.object.entries.is_empty()))
    });
    let expiries = purged.flat_map(|record| &record.object.entries).map(|entry| entry.expiry_ms);
    let early = now_ms..=truth.history.highest_unix_ms.min(now_ms + EARLY_MS);
    if let Some(last_ms) = expiries.filter(|it| early.contains(it)).max() {
        world.run_until(world.env.now_us + (last_ms - now_ms) * 1_000);
    }
}

/// Waits for convergence within the scenario's time limit, if it sets one.
pub(crate) fn await_expected_convergence(world: &mut World, healed_us: u64) {
    for (index, expectation) in world.scenario.expects.clone().into_iter().enumerate() {
        let Expectation::Converged(within_us) = expectation else { continue };
        let line = world.env.trace.journal.lines.expects.get(index).copied();
        for (key, found) in differences_until(world, healed_us + within_us) {
            let (name, limit) = (key.bytes.escape_ascii(), span(within_us));
            let text =
                format!("expected the replicas of {name} to agree within {limit}, but {found}");
            world.truth.history.violate(SCENARIO, &key, at_line(line, &text));
        }
    }
}

/// Waits for the replicas to converge without any reads.
pub(crate) fn await_convergence(world: &mut World) {
    let differences = differences_until(world, world.env.now_us + HEALING_US);
    report_all(world, "C1 replicas converge without reads", differences);
}

/// Runs until the replicas converge, or until `end_us`. Returns the remaining differences.
fn differences_until(world: &mut World, end_us: u64) -> Vec<(Key, String)> {
    loop {
        let differences = differences(world, false);
        if differences.is_empty() || world.env.now_us >= end_us {
            return differences;
        }
        world.run_until(end_us.min(world.env.now_us + POLL_US));
    }
}

/// Compares the disks of each key's replica set.
pub(crate) fn check_converged(world: &mut World) {
    let (purging, others): (Vec<_>, Vec<_>) =
        differences(world, true).into_iter().partition(|(key, _)| has_only_metadata(world, key));
    let (swept, others): (Vec<_>, Vec<_>) =
        others.into_iter().partition(|(key, _)| agree_but_for_tallies(copies(world, key)));
    let now_ms = world.hosts[0].clock.unix_ms(world.env.now_us);
    let (expired, others): (Vec<_>, Vec<_>) =
        others.into_iter().partition(|(key, _)| agree_but_for_expired(copies(world, key), now_ms));
    report_all(world, EQUAL, others);
    await_equality(world, "C1 replicas were purging the loser of an expired value", expired);
    // Each replica purges metadata at its own time, so the comparison may fall between two purges.
    await_equality(world, "C1 replicas were purging an absent key", purging);
    // A sweep may correct a tally after the last read, and only anti-entropy spreads that write.
    await_equality(world, "C1 a corrected tally was still spreading", swept);
}

/// Gives background work the time to remove these differences, and reports those that stay.
fn await_equality(world: &mut World, verdict: &'static str, mut awaited: Vec<(Key, String)>) {
    let end_us = world.env.now_us + METADATA_US;
    if !awaited.is_empty() {
        world.env.books.judge(verdict);
    }
    while !awaited.is_empty() && world.env.now_us < end_us {
        world.run_until(world.env.now_us + POLL_US);
        let mut left = differences(world, true);
        left.retain(|(key, _)| awaited.iter().any(|(other, _)| other == key));
        awaited = left;
    }
    report_all(world, EQUAL, awaited);
}

/// The entries of a key on the disk of each of its replicas.
fn copies(world: &World, key: &Key) -> Vec<Vec<Entry>> {
    let World { hosts, truth, .. } = world;
    let Some(layout) = hosts[0].layout() else { return Vec::new() };
    let replicas = layout.replica_set(truth.partition(key)).iter();
    replicas
        .filter_map(|node| hosts.places.get(node))
        .map(|&place| truth.ledger.newest(place).remove(key))
        .map(|record| record.map_or_else(Vec::new, |it| it.object.entries.clone()))
        .collect()
}

/// A loser expires with its winner, even if it has no expiry of its own.
fn agree_but_for_expired(mut copies: Vec<Vec<Entry>>, unix_ms: u64) -> bool {
    for entries in &mut copies {
        let mut object = Object { entries: std::mem::take(entries), ..Object::default() };
        object.hide_expired(unix_ms);
        *entries = object.entries;
    }
    copies.windows(2).all(|pair| pair[0] == pair[1])
}

fn agree_but_for_tallies(mut copies: Vec<Vec<Entry>>) -> bool {
    for entries in &mut copies {
        entries.retain(|entry| entry.tag != TALLY_TAG);
    }
    copies.windows(2).all(|pair| pair[0] == pair[1])
}

/// Whether no disk holds anything of a key but the metadata of a convergent value.
fn has_only_metadata(world: &World, key: &Key) -> bool {
    (0..world.hosts.len())
        .filter_map(|place| world.truth.ledger.newest(place).remove(key))
        .flat_map(|record| &record.object.entries)
        .all(|entry| METADATA_TAGS.contains(&entry.tag))
}

fn report_all(world: &mut World, invariant: &'static str, differences: Vec<(Key, String)>) {
    for (key, text) in differences {
        world.truth.history.violate(invariant, &key, text);
    }
}

/// The keys for which two replicas hold different siblings, each with a description.
fn differences(world: &mut World, were_read: bool) -> Vec<(Key, String)> {
    let World { env, hosts, truth, .. } = world;
    let Some(layout) = hosts[0].layout() else { return Vec::new() };
    let disks: Vec<BTreeMap<Key, BTreeMap<Dot, Bytes>>> =
        (0..hosts.len()).map(|place| truth.ledger.siblings(place)).collect();
    truth.note_time(hosts, env.now_us);
    let mut found = Vec::new();
    for key in truth.history.keys().chain(&truth.ordered.stored_keys) {
        // The last read of an ordered key asks no more than a majority, or only the primary.
        let were_read = were_read && !truth.ordered.is_ordered(key);
        let replica_set = layout.replica_set(truth.partition(key)).iter();
        let places: Vec<Place> =
            replica_set.filter_map(|node| hosts.places.get(node).copied()).collect();
        // Each replica removes expired values at its own time.
        let held = |place: &Place| {
            let mut held = disks[*place].get(key).cloned().unwrap_or_default();
            held.retain(|dot, _| {
                truth.ordered.is_live_upload(key, &truth.history)
                    || !truth.history.is_expired(key, *dot) && !truth.ordered.expires(key, *dot)
            });
            held
        };
        let Some(first) = places.first().map(held) else { continue };
        if let Some(other) = places.iter().find(|place| held(place) != first) {
            // If a record is too corrupt to name its key and no other replica holds that key, it
            // stays reported as damaged until a client asks for the key.
            let holders = places.iter().filter(|place| !held(place).is_empty());
            let faults: Option<Vec<_>> = holders.map(|&place| truth.corruption(place)).collect();
            let cause = faults.and_then(|mut faults| faults.pop()).filter(|_| !were_read);
            if env.books.excuse(UNREADABLE, key, cause) {
                continue;
            }
            let text =
                format!("{} and {}", holding(places[0], &first), holding(*other, &held(other)));
            found.push((key.clone(), text));
        }
    }
    found
}

/// Says which versions of a key a node holds.
fn holding(place: Place, versions: &BTreeMap<Dot, Bytes>) -> String {
    let shown: Vec<_> = versions
        .iter()
        .map(|(dot, value)| format!("\"{}\" ({dot})", value.escape_ascii()))
        .collect();
    let shown = if shown.is_empty() { String::from("nothing") } else { shown.join(", ") };
    format!("n{} holds {shown}", place + 1)
}

#[cfg(test)]
mod tests {
    use peerage_core::time::Hlc;

    use super::*;

    #[test]
    fn a_loser_may_be_missing_only_once_its_winner_has_expired() {
        let value = |seq| Entry::register(Dot { seq, ..Dot::default() }, Hlc(seq), "v".into());
        let mut winner = Entry { expiry_ms: 100, path: Bytes::from_static(&[2]), ..value(2) };
        winner.dot.actor.0 = u64::MAX;
        let copies = vec![vec![value(1), winner], Vec::new()];
        assert!(!agree_but_for_expired(copies.clone(), 99));
        assert!(agree_but_for_expired(copies, 100));
    }

    #[test]
    fn of_a_live_collection_only_the_tallies_may_differ_for_a_while() {
        let entry = |tag, seq| {
            let dot = Dot { seq, ..Dot::default() };
            Entry { tag, ..Entry::register(dot, Hlc(1), Bytes::new()) }
        };
        let copy = |expiry, tally| vec![entry(METADATA_TAGS[0], expiry), entry(TALLY_TAG, tally)];
        assert!(agree_but_for_tallies(vec![copy(1, 3), copy(1, 4)]));
        assert!(!agree_but_for_tallies(vec![copy(1, 3), copy(2, 4)]));
        assert!(!agree_but_for_tallies(vec![copy(1, 3), Vec::new()]));
    }
}
