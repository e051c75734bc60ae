//! Counts the acknowledged writes that some disks lack.
//!
//! A RESP reply does not name its dot. So a write is paired with an event of one of its keys that
//! was first stored while the request was under way. Where requests overlap, events that the disks
//! have are paired first: a write that was never acknowledged cannot make another count as lost.

use std::collections::{BTreeMap, BTreeSet};

use peerage_core::hash::Key;
use peerage_core::shard::Record;

use super::Verdict;
use crate::oracle::ledger::Event;
use crate::{Place, World};

/// The events of users' keys.
#[derive(Debug, Default)]
pub(super) struct Writes {
    known: BTreeSet<Event>,
    /// Each after the time at which a node first stored it, in that order.
    by_key: BTreeMap<Key, Vec<(u64, Event)>>,
}

/// A question to a run: what would be lost if some nodes were destroyed at some moment?
#[derive(Clone, Debug)]
pub(super) struct Audit {
    pub(super) at_us: u64,
    /// The name and the nodes of each group that might be destroyed, and the answer for it.
    pub(super) groups: Vec<(String, Vec<Place>, usize)>,
}

impl Writes {
    pub(super) fn observe(&mut self, record: &Record, now_us: u64) {
        for event in record.dots.iter().map(|&dot| (record.partition, dot)) {
            if !record.key.bucket.is_internal() && self.known.insert(event) {
                self.by_key.entry(record.key.clone()).or_default().push((now_us, event));
            }
        }
    }
}

/// The writes acknowledged so far that no disk has, apart from those of the nodes that are `gone`.
pub(super) fn count(world: &World, gone: &[Place]) -> usize {
    let (ledger, born_us) = (&world.truth.ledger, world.env.bootstrapped_us);
    let survivors: Vec<Place> = (0..world.hosts.len()).filter(|it| !gone.contains(it)).collect();
    let (mut paired, mut lost) = (BTreeSet::new(), 0);
    let exchanges = world.env.trace.journal.exchanges.iter();
    for write in exchanges.filter(|it| it.writes && it.verdict == Verdict::Ok) {
        let mut is_lost = false;
        for key in write.keys.iter().collect::<BTreeSet<_>>() {
            let Some(events) = world.clients.redis.writes.by_key.get(key) else { continue };
            let first = events.partition_point(|(at_us, _)| *at_us < born_us + write.sent_us);
            let during = events[first..].iter().take_while(|it| it.0 <= born_us + write.ended_us());
            let mut unpaired = during.map(|it| it.1).filter(|event| !paired.contains(event));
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
