//! The collections that have chunks on a shard, and which of them need a sweep.
//!
//! A collection needs a sweep after a delete, after a chunk has arrived that its head does not
//! account for, and after as many changes as it has members. So sweeps add a constant to the cost
//! of a write.

use std::collections::BTreeMap;

use super::member_counts::MemberCounts;
use crate::api::convergent::spans::{Spans, is_cut, is_span};
use crate::api::{CHUNK_BUCKET, chunk_owner};
use crate::causality::Object;
use crate::hash::{Key, PartitionId};
use crate::limits::COLLECTION_PAGE_BYTES;
use crate::shard::replica::table::{Record, Records};
use crate::time::Mono;

#[derive(Debug, Default)]
pub(crate) struct Owners {
    /// The size of the pages of collections, if it is not the usual one.
    pub(crate) page_bytes: Option<usize>,
    pub(crate) known: BTreeMap<Key, Owner>,
    /// The keys that the sweeper has yet to schedule, and whether each was deleted.
    pub(crate) changed: Vec<(Key, bool)>,
    /// The partitions whose chunks the sweeper has yet to look for.
    pub(crate) new_partitions: Vec<PartitionId>,
    pub(crate) counts: MemberCounts,
}

#[derive(Debug, Default)]
pub(crate) struct Owner {
    /// The spans of the last head that was put or read.
    pub(crate) spans: Spans,
    /// The members that the last sweep has found in the chunks, and the changes since it began.
    pub(crate) members: usize,
    pub(crate) changes: usize,
    pub(crate) due: Option<Mono>,
}

impl Owners {
    /// The size beyond which a collection is split. It is the same as in an ordinary bucket.
    pub(crate) fn head_bytes_max(&self) -> usize {
        2 * self.page_bytes.unwrap_or(COLLECTION_PAGE_BYTES)
    }

    /// The spans that apply to a chunk.
    pub(crate) fn spans_of(&self, chunk: &Key) -> Option<&Spans> {
        self.known.get(&chunk_owner(chunk)?).map(|owner| &owner.spans)
    }

    /// Notes the records of a put.
    #[inline(always)]
    pub(crate) fn track(&mut self, records: &Records) {
        if !self.counts.is_empty() {
            records.iter().for_each(|record| self.counts.on_put(record.key.token));
        }
        let matters =
            |record: &Record| record.key.bucket == CHUNK_BUCKET || record.object.has_parts();
        if !self.known.is_empty() || records.iter().any(|record| matters(record)) {
            records.iter().for_each(|record| self.track_head(record));
            records.iter().for_each(|record| self.track_chunk(record));
        }
    }

    /// Notes a stored record. After a restart, this finds the heads that have no chunk left.
    pub(crate) fn on_examined(&mut self, key: &Key, object: &Object) {
        if object.entries.iter().any(is_span) && !self.known.contains_key(key) {
            self.changed.push((key.detached(), false));
        }
    }

    fn track_head(&mut self, Record { key, object, .. }: &Record) {
        if !self.known.contains_key(key)
            && !object.entries.iter().any(|entry| is_span(entry) || is_cut(entry))
        {
            return;
        }
        let key = key.detached();
        let owner = self.known.entry(key.clone()).or_default();
        let earlier = std::mem::replace(&mut owner.spans, Spans::of(object));
        let is_deleted = owner.spans.has_lost_since(&earlier);
        if is_deleted || owner.members == 0 {
            self.changed.push((key, is_deleted));
        }
    }

    fn track_chunk(&mut self, Record { key, object, dots, removed, .. }: &Record) {
        let Some(key) = chunk_owner(key) else { return };
        let owner = self.known.entry(key.clone()).or_default();
        owner.changes += dots.len().max(removed.len());
        let is_stray = object.values().any(|entry| !owner.spans.holds(entry.dot));
        if owner.due.is_none() && (is_stray || owner.changes >= owner.members) {
            self.changed.push((key, false));
        }
    }
}
