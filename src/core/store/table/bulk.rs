//! Reads many records at once for a walk, without putting them into the cache.
//!
//! The shard hears of a batch once, when its last read has ended, and finds its records in memory
//! for that turn. A record that fails verification is left out, so the ordinary read that follows
//! retries it and reports the corruption.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::read_cache::ByPlace;
use super::{Reading, Store};
use crate::hash::{Token, fold};
use crate::marks::sometimes;
use crate::shard::IndexEntry;
use crate::store::format::codec::to_usize;
use crate::store::format::location::Location;
use crate::store::format::record::{Kind, key_range, verify};
use crate::store::messages::ReadId;

/// A batch ends with the token that reaches this many bytes.
const BATCH_BYTES: u64 = 64 * 1024;

#[derive(Debug, Default)]
pub(super) struct BulkReads {
    /// The batches under way, by the id of their first read. A batch's ids are consecutive.
    batches: BTreeMap<ReadId, Batch>,
    /// The records of the batches that have ended in this turn.
    pub(super) arrived: ByPlace<Bytes>,
}

#[derive(Debug, Default)]
struct Batch {
    reads: Vec<Reading>,
    ended: usize,
    records: Vec<(Location, Bytes)>,
}

impl BulkReads {
    pub(super) fn is_reading(&self, segment: u32) -> bool {
        let mut reads = self.batches.values().flat_map(|batch| &batch.reads);
        reads.any(|read| read.place.segment() == Some(segment))
    }
}

impl Store {
    /// See [`Table::load`](crate::shard::Table::load).
    pub(super) fn load_batch(
        &mut self,
        entries: &[IndexEntry],
        values: bool,
    ) -> (usize, Option<Token>) {
        let (mut batch, mut count, mut bytes) = (Batch::default(), 0, 0);
        batch.reads.reserve(entries.len());
        for &IndexEntry { token, place } in entries {
            if bytes >= BATCH_BYTES && token != entries[count - 1].token {
                break;
            }
            count += 1;
            let mut intact = self.index.find(token).iter().filter(|entry| !entry.is_corrupt());
            let Some(&entry) = intact.find(|entry| entry.place.0 == place) else { continue };
            let own = Reading { token, place: entry.place, value: None, failed: 0 };
            bytes += self.add_to_batch(&mut batch, own);
            if values && !self.values.is_empty() {
                for (id, value) in self.values.held_by(entry) {
                    let reading = Reading { place: value.place, value: Some(id), ..own };
                    bytes += self.add_to_batch(&mut batch, reading);
                }
            }
        }
        if batch.reads.is_empty() {
            return (count, None);
        }
        sometimes!("a walk read several records from disk at once", batch.reads.len() > 1);
        let first = ReadId(self.next_read);
        batch.records.reserve(batch.reads.len());
        self.requested.reserve(batch.reads.len());
        for reading in &batch.reads {
            self.start_read(reading.place);
        }
        self.bulk.batches.insert(first, batch);
        (count, Some(token_of(first)))
    }

    pub(crate) fn is_bulk_read(&self, id: ReadId) -> bool {
        !self.reading.contains_key(&id)
    }

    /// Returns the record's size on disk.
    fn add_to_batch(&self, batch: &mut Batch, reading: Reading) -> u64 {
        let place = reading.place;
        if place.segment().is_none() {
            return 0;
        }
        if self.tail.find(place).is_none() && !self.cache.contains(place) {
            match self.bulk.arrived.get(&place) {
                Some(record) => batch.records.push((place, record.clone())),
                None => batch.reads.push(reading),
            }
        }
        place.read_bytes()
    }

    /// Takes the result of one read of a batch. Returns the batch's token if it was the last.
    pub(super) fn on_bulk_read(&mut self, id: ReadId, bytes: Bytes) -> Option<Token> {
        let (&first, batch) = self.bulk.batches.range(..=id).next_back()?;
        let reading = *batch.reads.get(to_usize(id.0 - first.0))?;
        let is_intact =
            self.is_intact_write(reading, &bytes) || self.verified(reading, &bytes).is_some();
        let batch = self.bulk.batches.get_mut(&first)?;
        if is_intact {
            batch.records.push((reading.place, bytes));
        }
        batch.ended += 1;
        if batch.ended < batch.reads.len() {
            return None;
        }
        let batch = self.bulk.batches.remove(&first)?;
        self.bulk.arrived.extend(batch.records);
        self.answer_releases();
        Some(token_of(first))
    }

    /// Verifies a key's record without decoding its object, which a search rarely needs.
    fn is_intact_write(&self, Reading { place, value, .. }: Reading, bytes: &[u8]) -> bool {
        let seed = place.segment().and_then(|segment| self.seeds.get(&segment));
        seed.and_then(|&seed| verify(bytes, seed, place.offset())).is_some_and(|header| {
            header.kind == Kind::Write
                && value.is_none()
                && key_range(&header).end <= header.bytes()
        })
    }
}

/// The token that announces a batch. If a key has it too, the readers of that key look again.
fn token_of(first: ReadId) -> Token {
    Token(fold(first.0, BATCH_BYTES))
}
