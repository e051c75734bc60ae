//! The collections that have chunks on a shard, and which of them have changed.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::api::convergent::spans::{Spans, is_cut, is_span, is_split, tallied};
use crate::api::{CHUNK_BUCKET, chunk_owner};
use crate::hash::{Key, PartitionId};
use crate::limits::COLLECTION_PAGE_BYTES;
use crate::shard::Record;
use crate::time::Mono;

#[derive(Debug, Default)]
pub(in crate::shard) struct Owners {
    /// The size of the pages of collections, if it is not the usual one.
    pub(in crate::shard) page_bytes: Option<usize>,
    pub(super) known: BTreeMap<Key, Owner>,
    /// The keys that the sweeper has yet to schedule, and whether each may have lost many members.
    pub(super) changed: Vec<(Key, bool)>,
    /// The partitions whose chunks the sweeper has yet to look for.
    pub(in crate::shard) new_partitions: Vec<PartitionId>,
}

#[derive(Debug, Default)]
pub(super) struct Owner {
    /// Those of the last head that was put.
    spans: Spans,
    /// The members that the last sweep has found in the chunks.
    pub(super) members: u64,
    pub(super) due: Option<Mono>,
}

impl Owners {
    /// The size beyond which a collection is split. It is the same as in an ordinary bucket.
    pub(in crate::shard) fn head_bytes_max(&self) -> usize {
        2 * self.page_bytes.unwrap_or(COLLECTION_PAGE_BYTES)
    }

    /// The spans that apply to a chunk.
    pub(in crate::shard) fn spans_of(&self, chunk: &Key) -> Option<&Spans> {
        self.known.get(&chunk_owner(chunk)?).map(|owner| &owner.spans)
    }

    /// Notes a record that is being put.
    #[inline]
    pub(in crate::shard) fn track(&mut self, record: &Record) {
        if !self.known.is_empty() || record.key.bucket == CHUNK_BUCKET || record.object.has_parts()
        {
            self.track_part(record);
        }
    }

    fn track_part(&mut self, Record { key, object, dots, .. }: &Record) {
        if let Some(key) = chunk_owner(key) {
            if self.known.get(&key).is_none_or(|owner| owner.due.is_none()) {
                self.changed.push((key, false));
            }
        } else if self.known.contains_key(key)
            || object.entries.iter().any(|entry| is_span(entry) || is_cut(entry))
        {
            // The key may be a slice of a large request.
            let key = Key { bytes: Bytes::copy_from_slice(&key.bytes), ..*key };
            let owner = self.known.entry(key.clone()).or_default();
            owner.spans = Spans::of(object);
            let has_shrunk = !is_split(object)
                || tallied(&object.entries).unsigned()[0] as u64 <= owner.members / 2
                || object.entries.iter().any(|entry| is_cut(entry) && dots.contains(&entry.dot));
            self.changed.push((key, has_shrunk));
        }
    }
}
