//! Preserves idempotency records (stamps) when a compaction drops the writes that carried them.
//!
//! A compaction drops a record whose key was overwritten. A retry of its request can still arrive,
//! even after a restart, and must find the outcome of the first attempt. So a compaction keeps the
//! stamps of dead records as separate records for as long as shards remember request ids. The age
//! is measured on the monotonic clock only, from when the WAL accepted the record or found it at
//! startup.

use std::collections::{BTreeMap, VecDeque};

use bytes::{BufMut as _, Bytes, BytesMut};

use super::buffer::CopyEntry;
use crate::api::RequestId;
use crate::bounds::Bound;
use crate::hash::{PartitionId, Token};
use crate::limits::REQUESTS_REMEMBERED;
use crate::marks::sometimes;
use crate::shard::Stamp;
use crate::store::format::codec::{Reader, put_dot};
use crate::store::format::record::{HEADER_BYTES, Header, Kind, body_end, encode, skip_object};
use crate::store::wal::Wal;
use crate::time::{Mono, Now};

/// The interval between samples of the WAL's LSN, in milliseconds.
const SAMPLE_MS: u64 = 10_000;

/// Tracks which records are older than the deduplication window.
#[derive(Debug, Default)]
pub(in crate::store) struct Ages {
    /// Samples of time and next LSN, oldest first.
    samples: VecDeque<(Mono, u64)>,
    /// The request ids of records below this LSN are forgotten.
    forgotten_lsn: u64,
    /// Per cold segment: the bytes of its stamps, and their highest LSN.
    stamps: BTreeMap<u32, (u64, u64)>,
}

/// The idempotency record of a dropped write.
#[derive(Clone, Copy, Debug)]
pub(in crate::store) struct DedupRecord {
    /// The LSN of the dropped write.
    pub(in crate::store) lsn: u64,
    pub(in crate::store) partition: PartitionId,
    pub(in crate::store) token: Token,
    pub(in crate::store) stamp: Stamp,
}

impl Ages {
    /// Whether the record with this LSN is still within the deduplication window.
    pub(in crate::store) fn is_recent(&self, lsn: u64) -> bool {
        lsn >= self.forgotten_lsn
    }

    /// Samples the WAL's LSN. Returns the segments whose stamps have all expired, each with the
    /// bytes of those stamps.
    fn sample(&mut self, now: Mono, next_lsn: u64) -> Vec<(u32, u64)> {
        let is_due =
            self.samples.back().is_none_or(|(samples, _)| samples.plus_ms(SAMPLE_MS) <= now);
        if !is_due {
            return Vec::new();
        }
        self.samples.push_back((now, next_lsn));
        let is_expired = |samples: Mono| samples.plus_ms(Bound::RequestIdMs.get()) <= now;
        while let Some((_, lsn)) = self.samples.pop_front_if(|(samples, _)| is_expired(*samples)) {
            self.forgotten_lsn = lsn;
        }
        let forgotten = self.forgotten_lsn;
        let over = self.stamps.extract_if(.., |_, (_, highest)| *highest < forgotten);
        over.map(|(segment, (bytes, _))| (segment, bytes)).collect()
    }
}

impl Wal {
    /// Samples the WAL's LSN, and counts expired stamps as dead bytes.
    pub(in crate::store) fn sample_age(&mut self, now: Now) {
        for (segment, bytes) in self.ages.sample(now.mono, self.lsns.next) {
            if let Some(held) = self.segments.files.get_mut(&segment) {
                held.live = held.live.saturating_sub(bytes);
            }
        }
    }

    /// Pairs a stamp with its record's LSN, partition and token, unless the stamp has expired.
    pub(in crate::store) fn stamped(&self, header: &Header, stamp: Stamp) -> Option<DedupRecord> {
        let Header { lsn, partition, token, .. } = *header;
        self.ages.is_recent(lsn).then_some(DedupRecord { lsn, partition, token, stamp })
    }

    /// Tracks the stamps in a new cold segment.
    pub(in crate::store) fn track_stamps(&mut self, segment: u32, kept: &[CopyEntry]) {
        let stamps = kept.iter().filter(|kept| kept.kind == Kind::Stamp);
        for kept in stamps {
            let (bytes, highest) = self.ages.stamps.entry(segment).or_default();
            *bytes += u64::from(kept.length);
            *highest = (*highest).max(kept.lsn);
        }
    }
}

/// Keeps a stamp for the new segment. If there are more than the shards can remember, only the
/// newest are kept.
pub(in crate::store) fn keep(stamps: &mut Vec<DedupRecord>, stamped: DedupRecord) {
    sometimes!("a compaction kept the id of a request");
    stamps.push(stamped);
    if stamps.len() >= 2 * REQUESTS_REMEMBERED {
        stamps.sort_unstable_by_key(|stamped| (stamped.lsn, stamped.token));
        stamps.drain(..stamps.len() - REQUESTS_REMEMBERED);
    }
}

impl DedupRecord {
    /// Encodes the stamp as an unsealed record.
    pub(in crate::store) fn encode(&self) -> BytesMut {
        let mut bytes = BytesMut::new();
        let header = Header { token: self.token, ..Header::new(Kind::Stamp, self.partition) };
        encode(&mut bytes, header, |out| put_stamp(out, &self.stamp));
        bytes
    }
}

/// Decodes a verified Stamp record.
pub(in crate::store) fn decode_stamp(header: &Header, bytes: &Bytes) -> Option<Stamp> {
    let mut reader = Reader::new(bytes, HEADER_BYTES);
    let stamp = read_stamp(&mut reader)?;
    reader.ends_at(body_end(header)).then_some(stamp)
}

/// Appends a stamp in its on-disk encoding.
pub(in crate::store) fn put_stamp(out: &mut BytesMut, stamp: &Stamp) {
    out.put_u128_le(stamp.id.0);
    out.put_u64_le(stamp.at_ms);
    put_dot(out, stamp.dot);
    out.put_u64_le(stamp.fingerprint);
    out.put_u8(stamp.flags());
}

pub(in crate::store) fn read_stamp(reader: &mut Reader<'_>) -> Option<Stamp> {
    let id = RequestId(reader.u128()?);
    let (at_ms, dot, fingerprint) = (reader.u64()?, reader.dot()?, reader.u64()?);
    let (existed, in_logged_batch) = Stamp::of_flags(reader.u8()?)?;
    Some(Stamp { id, at_ms, dot, fingerprint, existed, in_logged_batch })
}

/// Decodes only the key bytes and stamp of a verified Write or Forget, because a compaction
/// examines many records and keeps few.
pub(in crate::store) fn decode_stamped(
    header: &Header,
    bytes: &Bytes,
) -> Option<(Bytes, Option<Stamp>)> {
    let mut reader = Reader::new(bytes, HEADER_BYTES);
    let key = reader.slice(usize::from(header.key_bytes))?;
    skip_object(&mut reader)?;
    let end = body_end(header);
    let stamp = if reader.ends_at(end) { None } else { Some(read_stamp(&mut reader)?) };
    reader.ends_at(end).then_some((key, stamp))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::REQUEST_MEMORY_MS;

    #[test]
    fn a_record_is_old_once_it_is_outside_the_deduplication_window() {
        let mut ages = Ages::default();
        let at = |ms: u64| Mono(0).plus_ms(ms);
        ages.sample(at(0), 100);
        ages.sample(at(SAMPLE_MS), 200);
        ages.stamps.insert(7, (64, 150));
        assert!(ages.sample(at(REQUEST_MEMORY_MS - 1), 300).is_empty());
        assert!(ages.is_recent(0), "a start takes everything for new");
        assert!(ages.sample(at(REQUEST_MEMORY_MS + SAMPLE_MS - 1), 400).is_empty());
        assert_eq!([99, 100].map(|lsn| ages.is_recent(lsn)), [false, true]);
        assert_eq!(ages.sample(at(REQUEST_MEMORY_MS + 2 * SAMPLE_MS), 500), [(7, 64)]);
        assert_eq!([199, 200].map(|lsn| ages.is_recent(lsn)), [false, true]);
    }
}
