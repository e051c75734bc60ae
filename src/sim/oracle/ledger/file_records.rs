//! The records of one segment file, parsed independently of the node that wrote them.

use std::collections::{BTreeMap, BTreeSet};

use peerage_core::causality::{Dot, PartitionClock};
use peerage_core::hash::{Key, PartitionId};
use peerage_core::shard::message::ReplicaItem;
use peerage_core::shard::{Record, hinted};
use peerage_core::store::inspect::{Inspected, InspectedKind, InspectedSegment};

use super::Event;
use super::values::{FileValues, Payloads};

/// A record may end in this many zeros, so parse this far past the last non-zero byte.
const ZEROS_MAX: usize = 1_024;

/// The clocks found on one node's disk, by partition.
pub(super) type Clocks = BTreeMap<PartitionId, PartitionClock>;

/// The hinted events on one node's disk, by key and then by hint key.
pub(super) type Kept = BTreeMap<Key, BTreeMap<Key, BTreeSet<Dot>>>;

/// The records of one file.
#[derive(Debug)]
pub(super) struct SegmentFile {
    pub(super) segment: InspectedSegment,
    /// In file order.
    pub(super) records: Vec<Inspected>,
    pub(super) values: FileValues,
    /// End offset of the last complete commit group.
    pub(super) end: u64,
    /// High-water mark of all writes to the file.
    pub(super) written: u64,
    /// Whether part of a torn commit group follows `end`, without its first record.
    pub(super) ends_in_a_hole: bool,
}

impl SegmentFile {
    /// A file from which no records have been read yet.
    pub(super) fn new(segment: InspectedSegment, stable: &[u8]) -> Self {
        let (records, end) = (Vec::new(), InspectedSegment::header_bytes());
        let written = (stable.len() - zeros_behind(stable).saturating_sub(ZEROS_MAX)) as u64;
        Self {
            segment,
            records,
            end,
            written,
            ends_in_a_hole: false,
            values: FileValues::default(),
        }
    }

    /// Reads the next complete commit groups and returns their events. A group is complete if it
    /// has its commit record, or if a later record proves that it was synced: one in this file, or
    /// the record with LSN `next` in another file.
    pub(super) fn read_on(
        &mut self,
        stable: &[u8],
        (kept, payloads): (&mut Kept, &mut Payloads),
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
                // After a power loss, a group may have its commit record but holes before it.
                let (mut next, mut last_offset) = (None, None);
                let torn = found.iter().position(|record| {
                    // The votes of one record are listed one by one.
                    if last_offset.replace(record.offset) == Some(record.offset) {
                        return false;
                    }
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
        self.values.resolve(&mut found, payloads);
        let mut events = Vec::new();
        for record in found {
            if let InspectedKind::Key(put) = &record.contents {
                let has_value = |dot| put.object.dots().any(|own| own == dot);
                events.extend(put.dots.iter().map(|&dot| ((put.partition, dot), has_value(dot))));
                note_hint(kept, put);
            }
            self.end = record.offset + record.length;
            self.records.push(record);
        }
        events
    }

    /// Adds every hint among the file's records to `kept`.
    pub(super) fn note_hints(&self, kept: &mut Kept) {
        for record in &self.records {
            if let InspectedKind::Key(put) = &record.contents {
                note_hint(kept, put);
            }
        }
    }

    pub(super) fn cut(&mut self, offset: u64) {
        if offset < self.end {
            self.values.cut(offset);
            self.records.retain(|record| record.offset + record.length <= offset);
            let last = self.records.last();
            self.end = last.map_or_else(InspectedSegment::header_bytes, |record| {
                record.offset + record.length
            });
        }
    }
}

/// The number of trailing zeros. A new segment is mostly zeros, so compare whole blocks first.
fn zeros_behind(bytes: &[u8]) -> usize {
    const BLOCK: [u8; 256] = [0; 256];
    let blocks = bytes.rchunks_exact(BLOCK.len()).take_while(|block| **block == BLOCK).count();
    let rest = &bytes[..bytes.len() - blocks * BLOCK.len()];
    bytes.len() - rest.len() + rest.iter().rev().take_while(|byte| **byte == 0).count()
}

/// Adds a durable record to `kept` if it is a hint.
fn note_hint(kept: &mut Kept, record: &Record) {
    if let Some(item) = hinted(record) {
        note_kept(kept, &record.key, &item);
    }
}

/// Adds a durable hint to `kept` under the hint key `name`.
pub(super) fn note_kept(kept: &mut Kept, name: &Key, item: &ReplicaItem) {
    let events = kept.entry(item.key.clone()).or_default().entry(name.clone()).or_default();
    events.extend(item.object.dots().chain(item.dots.iter().copied()));
}
