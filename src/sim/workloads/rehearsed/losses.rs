//! Counts the acknowledged writes that some disks lack.
//!
//! A RESP reply does not name its dot. So a write is paired with an event of one of its keys that
//! was first stored while the request was under way. Where requests overlap, events that the disks
//! have are paired first: a write that was never acknowledged cannot make another count as lost.
//!
//! A transaction across partitions is acknowledged before all its keys are stored. For such a key,
//! the event is that of the intent.

use std::collections::{BTreeMap, BTreeSet};

use peerage_core::hash::{Key, PartitionId};
use peerage_core::shard::{Ledger, Record};

use super::RedisClients;
use crate::oracle::ledger::Event;
use crate::scenario::Place;
use crate::scenario::redis::reply::Verdict;
use crate::world::World;

/// The events of users' keys.
#[derive(Debug, Default)]
pub(super) struct Writes {
    known: BTreeSet<Event>,
    /// Each after the time at which a node first stored it, in that order.
    by_key: BTreeMap<Key, Vec<(u64, Event)>>,
    /// The same for the record that lists the intents of each partition.
    of_intents: BTreeMap<PartitionId, Vec<(u64, Event)>>,
}

impl Writes {
    pub(super) fn observe(&mut self, record: &Record, now_us: u64) {
        for event in record.dots.iter().map(|&dot| (record.partition, dot)) {
            if !record.key.bucket.is_internal() && self.known.insert(event) {
                self.by_key.entry(record.key.clone()).or_default().push((now_us, event));
            } else if Ledger::is_key(&record.key) && self.known.insert(event) {
                self.of_intents.entry(record.partition).or_default().push((now_us, event));
            }
        }
    }
}

/// The writes acknowledged so far that no disk has, apart from those of the nodes that are `gone`.
pub(crate) fn count(world: &World, gone: &[Place]) -> usize {
    let (ledger, born_us) = (&world.truth.ledger, world.env.bootstrapped_us);
    let survivors: Vec<Place> = (0..world.hosts.len()).filter(|it| !gone.contains(it)).collect();
    let (mut paired, mut lost) = (BTreeSet::new(), 0);
    let exchanges = world.env.trace.journal.exchanges.iter();
    for write in exchanges.filter(|it| it.writes && it.verdict == Verdict::Ok) {
        let mut is_lost = false;
        for key in write.keys.iter().collect::<BTreeSet<_>>() {
            let (writes, partition) =
                (&world.clients.family::<RedisClients>().writes, world.truth.partition(key));
            let time_us = (born_us + write.sent_us, born_us + write.ended_us());
            let mut events = during(writes.by_key.get(key), time_us);
            if events.is_empty()
                && write.keys.iter().any(|it| world.truth.partition(it) != partition)
            {
                events = during(writes.of_intents.get(&partition), time_us);
            }
            let mut unpaired = events.iter().map(|it| it.1).filter(|event| !paired.contains(event));
            let survives = |&event: &Event| {
                survivors
                    .iter()
                    .any(|&it| ledger.has_held(it, event) || ledger.has_kept(it, key, event.1))
            };
            if let Some(event) = unpaired.clone().find(survives).or_else(|| unpaired.next()) {
                is_lost |= !survives(&event);
                paired.insert(event);
            }
        }
        lost += usize::from(is_lost);
    }
    lost
}

/// The events that were first stored between two times.
fn during(events: Option<&Vec<(u64, Event)>>, (from_us, to_us): (u64, u64)) -> &[(u64, Event)] {
    let events = events.map(Vec::as_slice).unwrap_or_default();
    &events[events.partition_point(|it| it.0 < from_us)..events.partition_point(|it| it.0 <= to_us)]
}
