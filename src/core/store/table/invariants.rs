//! The invariants of a table; see [`crate::invariants`].
//!
//! Each put is checked in its turn. A recount reads everything, so it runs after recovery, when the
//! segments change, and otherwise once the puts since the last one are in proportion to its cost.

use std::collections::BTreeMap;

use super::Store;
use super::index::Entry;
use crate::invariants::Findings;
use crate::shard::{Batch, Seq, Stored};
use crate::store::format::codec::to_u64;
use crate::store::format::location::Location;

/// The fewest puts between two recounts of the index, which visits its empty regions too.
const RECOUNT_PUTS_MIN: u64 = 32;

#[derive(Debug, Default)]
pub(crate) struct StoreCheck {
    /// The number of segments at the last recount of the index.
    segments: Option<usize>,
    /// The puts with which the next recounts are due.
    index_due: Seq,
    values_due: Seq,
}

impl StoreCheck {
    pub(crate) fn run(&mut self, store: &Store, findings: &mut Findings) {
        for record in store.observed_puts().iter().flat_map(|(_, batch)| &batch.records) {
            let is_pending = |entry: &Entry| {
                entry.fingerprint() == record.key.mark
                    && entry.place.pending_index(store.pending_first).is_some()
            };
            let is_indexed = store.index.find(record.key.token).iter().any(is_pending);
            findings.require(is_indexed, "IN4 a put is readable at once", &record.key);
        }
        let segments = Some(store.seeds.len());
        let has_other_segments = std::mem::replace(&mut self.segments, segments) != segments;
        let after = |items: usize| store.last_seq.0 + 1 + to_u64(items);
        if has_other_segments || store.last_seq >= self.index_due {
            self.index_due = Seq(after(store.index.len() + store.pending.len()) + RECOUNT_PUTS_MIN);
            store.recount_index(findings);
            store.recount_pending(findings);
        }
        if has_other_segments || store.last_seq >= self.values_due {
            self.values_due = Seq(after(store.values.holders.len()));
            store.recount_values(findings);
        }
    }
}

impl Store {
    /// What the checks of the shard need to know.
    pub(crate) fn stored(&self, durable: Seq) -> Stored<'_> {
        Stored { puts: self.observed_puts(), durable, clocks: &self.clocks }
    }

    fn observed_puts(&self) -> &[(Seq, Batch)] {
        self.observed.as_deref().unwrap_or_default()
    }

    /// Whether a location is that of a pending record, or in a segment that was not released.
    fn has_location(&self, place: Location) -> bool {
        match place.pending_index(self.pending_first) {
            Some(index) => index < to_u64(self.pending.len()),
            None => place.segment().is_some_and(|segment| self.seeds.contains_key(&segment)),
        }
    }

    fn recount_index(&self, findings: &mut Findings) {
        let (mut entries, mut live, mut with_ttl) = (0, 0, 0);
        for entry in self.index.iter() {
            let is_same_key = |other: &&Entry| other.fingerprint() == entry.fingerprint();
            let found = self.index.find(entry.token).iter().filter(is_same_key).count();
            findings.require(
                entry.is_lost() || found == 1,
                "IN4 a lookup finds the one entry of a key",
                entry,
            );
            findings.require(
                entry.is_corrupt() || self.has_location(entry.place),
                "IN4 the record of every key is kept",
                entry,
            );
            entries += 1;
            live += u64::from(entry.is_live());
            with_ttl += u64::from(entry.has_ttl());
        }
        let counted = (self.counts.total(), self.ttl_counts.total());
        // The bucket of a corrupt record may be unknown, and then its count cannot be corrected.
        let had_corruption = self.damaged_reads > 0 || !self.damaged_at_start.is_empty();
        findings.require(
            entries == self.index.len() && (had_corruption || counted == (live, with_ttl)),
            "IN4 the numbers of keys equal a recount",
            &[(self.index.len(), counted), (entries, (live, with_ttl))],
        );
    }

    fn recount_pending(&self, findings: &mut Findings) {
        let bytes: usize = self.pending.iter().map(|pending| pending.bytes).sum();
        findings.require(
            self.pending_bytes == bytes,
            "IN4 the pending bytes equal a recount",
            &(self.pending_bytes, bytes),
        );
    }

    fn recount_values(&self, findings: &mut Findings) {
        let mut references = BTreeMap::new();
        for id in self.values.holders.values().flatten() {
            *references.entry(id).or_insert(0) += 1;
            let is_kept = self
                .values
                .stored
                .get(id)
                .is_some_and(|value| value.is_corrupt || self.has_location(value.place));
            findings.require(is_kept, "IN4 a value is kept while a record refers to it", id);
        }
        for (id, value) in &self.values.stored {
            findings.require(
                references.get(id) == Some(&value.references),
                "IN4 the references to a value equal a recount",
                &(id, value),
            );
        }
    }
}
