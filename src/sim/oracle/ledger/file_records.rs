//! The records of one file, as an observer of the disk reads them.

use std::collections::{BTreeMap, BTreeSet};

use super::Event;
use crate::causality::{Dot, PartitionClock};
use crate::hash::{Key, PartitionId};
use crate::shard::message::ReplicaItem;
use crate::shard::{Record, hinted};
use crate::store::inspect::{Inspected, InspectedKind, InspectedSegment};

/// Zeros with which a record may end: as much behind the last byte that is none is searched too.
const ZEROS_MAX: usize = 1_024;

/// What replicas of one node are said to know, by partition.
pub(super) type Clocks = BTreeMap<PartitionId, PartitionClock>;

/// What one node keeps for others: by key, and by the name of the hint.
pub(super) type Kept = BTreeMap<Key, BTreeMap<Key, BTreeSet<Dot>>>;

/// The records of one file.
#[derive(Debug)]
pub(super) struct Shelf {
    pub(super) segment: InspectedSegment,
    /// In the order in which they stand there.
    pub(super) records: Vec<Inspected>,
    /// Where the last whole group ends.
    pub(super) end: u64,
    /// Nothing was ever written from here on.
    pub(super) written: u64,
    /// Whether a part of an unfinished group lies behind its end, without the first record.
    pub(super) ends_in_a_hole: bool,
}

impl Shelf {
    /// A file of which nothing is taken in yet.
    pub(super) fn new(segment: InspectedSegment, stable: &[u8]) -> Self {
        let (records, end) = (Vec::new(), InspectedSegment::header_bytes());
        let written = (stable.len() - zeros_behind(stable).saturating_sub(ZEROS_MAX)) as u64;
        Self { segment, records, end, written, ends_in_a_hole: false }
    }

    /// Takes in the whole groups that follow, and returns their events. A group is whole if it has
    /// its end, or if something proves that it was synced: a later record, or that of number `next`
    /// in another file.
    pub(super) fn read_on(
        &mut self,
        stable: &[u8],
        (clocks, kept): (&mut Clocks, &mut Kept),
        next: Option<u64>,
    ) -> Vec<(Event, bool)> {
        let place = |offset| usize::try_from(offset).expect("a simulated file fits memory");
        let new = place(self.end)..place(self.written).min(stable.len());
        let mut found = self.segment.records(stable.get(new).unwrap_or_default(), self.end);
        let begins_group: Vec<bool> = found.iter().map(|it| it.lsn == it.group).collect();
        if let Some(next) = next {
            found.retain(|record| record.lsn < next);
        } else {
            let after_sync = found.iter().filter(|record| record.after_sync);
            let proved = after_sync.map(|record| record.group).max().unwrap_or(0);
            let is_end = |record: &Inspected| matches!(record.contents, InspectedKind::Commit);
            if !self.segment.is_cold() {
                // What a loss of power left of a group may have its end, and holes before it.
                let mut next = None;
                let torn = found.iter().position(|record| {
                    let (lsn, group) = next.unwrap_or((record.lsn, record.lsn));
                    let follows = (record.lsn, record.group) == (lsn, group);
                    let after = record.lsn + 1;
                    next = Some((after, if is_end(record) { after } else { record.group }));
                    !follows && group >= proved
                });
                found.truncate(torn.unwrap_or(found.len()));
            }
            let is_whole = |record: &Inspected| is_end(record) || record.group < proved;
            found.truncate(found.iter().rposition(is_whole).map_or(0, |last| last + 1));
        }
        self.ends_in_a_hole = begins_group.get(found.len()) == Some(&false);
        let mut events = Vec::new();
        for record in found {
            if let InspectedKind::Key(put) = &record.contents {
                let has_value = |dot| put.object.dots().any(|own| own == dot);
                events.extend(put.dots.iter().map(|&dot| ((put.partition, dot), has_value(dot))));
                note_hint(kept, put);
            }
            if let InspectedKind::Clock(partition, clock) = &record.contents {
                clocks.entry(*partition).or_default().join(clock);
            }
            self.end = record.offset + record.length;
            self.records.push(record);
        }
        events
    }

    /// Notes every hint among its records.
    pub(super) fn note_hints(&self, kept: &mut Kept) {
        for record in &self.records {
            if let InspectedKind::Key(put) = &record.contents {
                note_hint(kept, put);
            }
        }
    }

    pub(super) fn cut(&mut self, offset: u64) {
        if offset < self.end {
            self.records.retain(|record| record.offset + record.length <= offset);
            let last = self.records.last();
            self.end = last.map_or_else(InspectedSegment::header_bytes, |record| {
                record.offset + record.length
            });
        }
    }
}

/// With how many zeros some bytes end. Most of a new segment is nothing else, so whole blocks are
/// looked at first.
fn zeros_behind(bytes: &[u8]) -> usize {
    const BLOCK: [u8; 256] = [0; 256];
    let blocks = bytes.rchunks_exact(BLOCK.len()).take_while(|block| **block == BLOCK).count();
    let rest = &bytes[..bytes.len() - blocks * BLOCK.len()];
    bytes.len() - rest.len() + rest.iter().rev().take_while(|byte| **byte == 0).count()
}

/// A record is on a disk; it may be a hint.
fn note_hint(kept: &mut Kept, record: &Record) {
    if let Some(item) = hinted(record) {
        note_kept(kept, &record.key, &item);
    }
}

/// A hint is on a disk, under this name.
pub(super) fn note_kept(kept: &mut Kept, name: &Key, item: &ReplicaItem) {
    let events = kept.entry(item.key.clone()).or_default().entry(name.clone()).or_default();
    events.extend(item.object.dots().chain(item.dots.iter().copied()));
}
