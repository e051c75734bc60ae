//! The compaction buffer: holds the surviving records until they are written.
//!
//! Their bytes are copied into one allocation, so that a few live records do not pin all the
//! buffers read from a mostly dead segment. Sorting moves only a small entry per record.

use std::cmp::Reverse;

use bytes::Bytes;

use crate::hash::{BucketId, PartitionId, Token};
use crate::store::format::codec::to_usize;
use crate::store::format::commit::name_bytes;
use crate::store::format::location::Location;
use crate::store::format::record::{Header, Kind, key_range};

/// The surviving records and their bytes.
#[derive(Debug, Default)]
pub(in crate::store) struct CopyBuffer {
    pub(in crate::store) records: Vec<CopyEntry>,
    bytes: Vec<u8>,
}

/// A record to be copied.
#[derive(Clone, Copy, Debug)]
pub(in crate::store) struct CopyEntry {
    pub(in crate::store) partition: PartitionId,
    pub(in crate::store) token: Token,
    pub(in crate::store) lsn: u64,
    pub(in crate::store) kind: Kind,
    /// The location it was read from; in no file if the compaction created the record.
    pub(in crate::store) from: Location,
    /// The record's offset in the buffer's `bytes`.
    at: u32,
    pub(in crate::store) length: u32,
    /// The size of its Commit entry, computed while the record is in the CPU cache.
    pub(in crate::store) name_bytes: u32,
}

impl CopyBuffer {
    /// Preallocates for `bytes` of records, plus slack for clocks and idempotency records.
    pub(in crate::store) fn with_room(bytes: u64) -> Self {
        Self { records: Vec::new(), bytes: Vec::with_capacity(to_usize(bytes + bytes / 8)) }
    }

    pub(in crate::store) fn memory_bytes(&self) -> usize {
        self.bytes.capacity() + self.records.capacity() * size_of::<CopyEntry>()
    }

    /// Adds a verified record that was read at `from`.
    pub(in crate::store) fn copy(&mut self, header: &Header, from: Location, record: &[u8]) {
        let Header { partition, token, lsn, kind, length, .. } = *header;
        let short = |bytes| u32::try_from(bytes).expect("what is kept fits a segment");
        let (at, name_bytes) = (short(self.bytes.len()), short(name_bytes(header, record)));
        self.records.push(CopyEntry { partition, token, lsn, kind, from, at, length, name_bytes });
        self.bytes.extend_from_slice(record);
    }

    /// Adds a newly encoded record under this LSN.
    pub(in crate::store) fn add(&mut self, lsn: u64, record: &[u8]) {
        let header = Header::decode(record).expect("the store wrote this header");
        self.copy(&Header { lsn, ..header }, Location::lost(), record);
    }

    pub(in crate::store) fn bytes(&self, kept: &CopyEntry) -> &[u8] {
        &self.bytes[to_usize(kept.at.into())..][..to_usize(kept.length.into())]
    }

    /// Removes and returns each tombstone that has a newer tombstone for the same key in the
    /// buffer. The newer one hides everything that the older one does.
    pub(in crate::store) fn take_older_deletes(&mut self) -> Vec<(Header, Bytes)> {
        let is_delete = |kept: &mut CopyEntry| kept.kind == Kind::Forget;
        let mut deletes: Vec<CopyEntry> = self.records.extract_if(.., is_delete).collect();
        deletes.sort_unstable_by_key(|delete| (delete.token, Reverse(delete.lsn)));
        let mut older = Vec::new();
        for of_token in deletes.chunk_by(|one, next| one.token == next.token) {
            let first = self.records.len();
            for delete in of_token {
                if self.records[first..].iter().any(|newer| self.key(newer) == self.key(delete)) {
                    older.push((self.header(delete), Bytes::copy_from_slice(self.bytes(delete))));
                } else {
                    self.records.push(*delete);
                }
            }
        }
        older
    }

    /// Sorts keyless records first, then keys in ring order.
    pub(in crate::store) fn sort(&mut self) {
        // A single integer key compares without branches, and records from a cold segment are
        // already sorted.
        self.records.sort_by_key(|kept| {
            let is_of_key = kept.kind.is_of_key() || kept.kind == Kind::Value;
            let head = u32::from(is_of_key) << u16::BITS | u32::from(kept.partition.0);
            u128::from(head) << u64::BITS | u128::from(kept.token.0)
        });
    }

    fn header(&self, kept: &CopyEntry) -> Header {
        Header::decode(self.bytes(kept)).expect("it was read from a segment")
    }

    /// The bucket and key bytes of a record.
    fn key(&self, kept: &CopyEntry) -> (BucketId, &[u8]) {
        let header = self.header(kept);
        (header.bucket, &self.bytes(kept)[key_range(&header)])
    }
}
