//! Sidecar index (hint) files: a summary of a segment that lets recovery skip reading it.
//!
//! Each sealed segment gets a *sidecar*. It is derived data that reading the segment reproduces, so
//! it may be missing at any time. It is trusted only if its checksum is valid and it matches the
//! sealed segment in MANIFEST exactly: node, number, salt, length, first and last record. The
//! segment is sealed and fsynced before its sidecar is started, so a sidecar is never ahead of the
//! WAL. Designed in the manner of the hint files of Bitcask (Sheehy and Smith, 2010).
//!
//! A sidecar is written in place and fsynced; its checksum shows whether it is complete. Corruption
//! in a segment that has a sidecar is found by the scrub or by a read, not at startup.
//!
//! # Format
//!
//! | offset | length | meaning |
//! | --- | --- | --- |
//! | 0 | 8 | magic `PEERIDX1` |
//! | 8 | 2 | format, 2 |
//! | 10 | 2 | 1 = the segment is cold |
//! | 12 | 4 | segment number |
//! | 16 | 16 | node id |
//! | 32 | 4 | salt of the segment |
//! | 36 | 4 | zero |
//! | 40 | 32 | the last four fields of the segment's MANIFEST entry |
//! | 72 | 8 | zero |
//! | 80 | 40 each | entries, one per Write, Forget, vote, Value and reference, in segment order |
//! | | | trailer, in postcard encoding |
//! | | 4 | length of the trailer |
//! | at the end | 4 | checksum of everything before |
//!
//! An entry:
//!
//! | offset | length | meaning |
//! | --- | --- | --- |
//! | 0 | 8 | token of the key |
//! | 8 | 8 | LSN |
//! | 16 | 8 | fingerprint: bytes 8 to 15 of the SHA-256 of bucket and key; lowest 2 bits zero |
//! | 24 | 8 | location: segment (24 bits), offset / 8 (28), size class (12) |
//! | 32 | 4 | bucket |
//! | 36 | 2 | partition |
//! | 38 | 2 | 1 = with siblings, 2 = without, 3 = Forget, 4 = Value, 5 = reference |
//!
//! The last two have the token of a Value, and its serial number in place of a fingerprint. The
//! location of a reference is that of the Write that holds it.
//!
//! The trailer holds, in order:
//!
//! 1. the offset at which the records end, and the number of entries;
//! 2. the bytes of Commits and Forgets if the segment is cold, else 0;
//! 3. the highest timestamp, and the number of records;
//! 4. for each partition, what its records add to its clock;
//! 5. the newest `ClockAdopt` of each partition (LSN, location);
//! 6. the newest control record of each slot (LSN, location, body);
//! 7. for each record with a TTL: partition, token and earliest expiry time; the time 0 marks a
//!    record to examine at startup, such as the head of a large convergent collection; a time
//!    plus 2^63 is that of the next field of a hash;
//! 8. for each record with a request id: partition, LSN, token and stamp;
//! 9. for each refusal record of a request id: partition, token, key, LSN, and whether it is in
//!    force;
//! 10. the lowest LSN.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::codec::{array_at, to_u64, to_usize};
use super::location::{Location, SEGMENT_BYTES_MAX};
use super::record::{
    Clocks, HEADER_BYTES, Header, Kind, LSN_MAX, decode_clock, decode_control, decode_write,
};
use super::segment::{FORMAT, SEGMENT_HEADER_BYTES, Segment};
use super::value::{Reference, Value};
use super::votes::decode_votes;
use crate::api::collection::hash::next_field_expiry_ms;
use crate::api::convergent::spans::is_span;
use crate::causality::{FIELD_TTLS_TAG, NodeId, PartitionClock};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::ordering::CollectMap;
use crate::planted::{Bug, planted};
use crate::shard::{REFUSED_BUCKET, Stamp, StoredVote};
use crate::store::recovery::replay::Control;
use crate::store::table::clock_buffer::ClockBuffer;
use crate::store::wal::compaction::request_ids::decode_stamp;
use crate::time::Hlc;

const MAGIC: [u8; 8] = *b"PEERIDX1";
/// The size of the header, which precedes the first entry.
const HEAD_BYTES: usize = 80;
/// Bytes of an entry.
const ENTRY_BYTES: usize = 40;
/// The typical encoded size of `Metadata`, for preallocation.
const METADATA_BYTES_TYPICAL: usize = 64 * 1024;
/// The size of the trailer: the length of `Metadata`, and the checksum.
const TAIL_BYTES: usize = 8;

/// Is set in the time at which a field of a hash expires, and not its key.
pub(in crate::store) const FIELD_TIME: u64 = 1 << 63;

/// The index entry for one write or tombstone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) struct Draft {
    pub(in crate::store) token: Token,
    pub(in crate::store) lsn: u64,
    /// The key's fingerprint.
    pub(in crate::store) mark: u64,
    pub(in crate::store) place: Location,
    pub(in crate::store) partition: PartitionId,
    pub(in crate::store) bucket: BucketId,
    pub(in crate::store) state: State,
    /// Set by replay: whether a record of its token in its segment has a TTL. It is not stored.
    pub(in crate::store) may_expire: bool,
}

/// The state in which a record leaves its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) enum State {
    /// The key has siblings.
    Live,
    /// The key has no siblings, but its context must be kept.
    ContextOnly,
    /// A tombstone: the key need not be kept.
    Tombstone,
    /// The record is lost.
    Lost,
    /// No key, but a Value record.
    Value,
    /// No key, but a reference to a Value from the record at this location.
    Reference,
}

/// The summary of a segment's records.
#[derive(Debug, Default)]
pub(in crate::store) struct Summary {
    /// Writes and tombstones, in file order.
    pub(in crate::store) drafts: Vec<Draft>,
    /// The partition clocks folded from the records.
    pub(in crate::store) clocks: Clocks,
    /// Dots buffered until the clocks are [settled](Self::settle).
    gained: ClockBuffer,
    /// The newest control record of each slot.
    pub(in crate::store) control: BTreeMap<u8, Control>,
    /// The LSN and location of each partition's newest clock snapshot.
    pub(in crate::store) clock_records: BTreeMap<PartitionId, (u64, Location)>,
    /// Keys with a TTL and their earliest expiry time; 0 for keys to examine at startup.
    pub(in crate::store) expiring: Vec<(PartitionId, Token, u64)>,
    /// Idempotency records, each with the LSN and token of its WAL record.
    pub(in crate::store) stamps: Vec<(PartitionId, u64, Token, Stamp)>,
    /// Refusal records (requests that this node must no longer coordinate), each with its LSN and
    /// whether it is still in force.
    pub(in crate::store) refused: Vec<(PartitionId, Key, u64, bool)>,
    /// The lowest LSN.
    pub(in crate::store) first_lsn: Option<u64>,
    /// Bytes of Commits and tombstones of a cold segment: another compaction would write them
    /// again.
    pub(in crate::store) overhead: u64,
    /// The highest timestamp of any value.
    pub(in crate::store) hlc: Hlc,
    /// Number of records, Commits and Noops not counted.
    pub(in crate::store) records: u64,
}

/// Builds a sidecar incrementally. Entries are encoded as they arrive, so no single step is slow.
#[derive(Debug)]
pub(in crate::store) struct SidecarBuilder {
    segment: Segment,
    bytes: BytesMut,
    crc: u32,
    /// The number of bytes already covered by `crc`.
    summed: usize,
    summary: Summary,
}

/// The postcard-encoded section after the entries.
#[derive(Debug, Serialize, Deserialize)]
struct Metadata {
    end: u64,
    entries: u64,
    overhead: u64,
    hlc: u64,
    records: u64,
    clocks: Vec<(u16, PartitionClock)>,
    clock_records: Vec<(u16, u64, u64)>,
    control: Vec<(u8, u64, u64, Vec<u8>)>,
    expiring: Vec<(u16, u64, u64)>,
    stamps: Vec<(u16, u64, u64, Stamp)>,
    refused: Vec<(u16, u64, Vec<u8>, u64, bool)>,
    first_lsn: Option<u64>,
}

impl Draft {
    fn new(header: &Header, mark: u64, place: Location, state: State) -> Self {
        let Header { token, lsn, partition, bucket, .. } = *header;
        Self { token, lsn, mark, place, partition, bucket, state, may_expire: false }
    }
}

impl Summary {
    /// The highest LSN of a data record; 0 if there is none.
    pub(in crate::store) fn last_lsn(&self) -> u64 {
        let keys = self.drafts.iter().map(|draft| draft.lsn);
        let clocks = self.clock_records.values().map(|(lsn, _)| *lsn);
        let control = self.control.values().map(|found| found.lsn);
        let stamps = self.stamps.iter().map(|(_, lsn, ..)| *lsn);
        let refused = self.refused.iter().map(|(_, _, lsn, _)| *lsn);
        keys.chain(clocks).chain(control).chain(stamps).chain(refused).max().unwrap_or(0)
    }

    /// Adds a verified record; `None` if its body is malformed.
    pub(in crate::store) fn add(
        &mut self,
        segment: &Segment,
        header: &Header,
        bytes: &Bytes,
        offset: u64,
    ) -> Option<()> {
        let place = Location::new(segment.number, offset, u64::from(header.length));
        match header.kind {
            Kind::Write | Kind::Forget => self.add_key(segment, header, bytes, place)?,
            Kind::Votes => {
                let shared =
                    Draft::new(header, StoredVote::key_mark(), place.shared(), State::Live);
                for StoredVote { partition, token, .. } in decode_votes(header, bytes)? {
                    self.drafts.push(Draft { token, partition, ..shared });
                }
            }
            Kind::Value => {
                let serial = Value::decode(header, bytes, 0)?.id.serial;
                self.drafts.push(Draft::new(header, serial, place, State::Value));
            }
            Kind::ClockAdopt => {
                let clock = decode_clock(header, bytes)?;
                self.clocks.entry(header.partition).or_default().join(&clock);
                let newest = self.clock_records.entry(header.partition).or_insert((0, place));
                *newest = (*newest).max((header.lsn, place));
            }
            Kind::Control => {
                let body = Bytes::copy_from_slice(&decode_control(header, bytes)?);
                let newer = self.control.get(&header.slot).is_none_or(|old| old.lsn <= header.lsn);
                if newer {
                    self.control.insert(header.slot, Control { lsn: header.lsn, place, body });
                }
            }
            Kind::Stamp => {
                let stamp = decode_stamp(header, bytes)?;
                self.stamps.push((header.partition, header.lsn, header.token, stamp));
            }
            Kind::Commit | Kind::Noop => {
                if segment.cold {
                    self.overhead += u64::from(header.length);
                }
                return Some(());
            }
        }
        self.records += 1;
        self.first_lsn = self.first_lsn.into_iter().chain([header.lsn]).min();
        Some(())
    }

    /// Brings the clocks up to date, after the last record.
    pub(in crate::store) fn settle(&mut self) {
        self.gained.settle(&mut self.clocks);
    }

    fn add_key(
        &mut self,
        segment: &Segment,
        header: &Header,
        bytes: &Bytes,
        place: Location,
    ) -> Option<()> {
        let record = decode_write(header, bytes)?;
        let entries = &record.object.entries;
        self.hlc = entries.iter().map(|entry| entry.hlc).fold(self.hlc, Hlc::max);
        let state = match (header.kind == Kind::Forget, entries.is_empty()) {
            (true, _) => State::Tombstone,
            (false, true) => State::ContextOnly,
            (false, false) => State::Live,
        };
        if segment.cold && state == State::Tombstone {
            self.overhead += place.read_bytes();
        }
        let ends = entries.iter().map(|entry| entry.expiry_ms).filter(|&ms| ms != 0);
        let has_garbage =
            record.object.ctx.has_retry_markers() || record.object.has_only_metadata();
        if let Some(expiry_ms) = has_garbage.then_some(0).or(ends.min()) {
            self.expiring.push((record.partition, header.token, expiry_ms));
        }
        // Nothing else leads the sweeper to a split collection whose chunks are all gone.
        if !has_garbage && entries.iter().any(is_span) {
            self.expiring.push((record.partition, header.token, 0));
        }
        for entry in entries {
            let is_unread = Reference::of(entry).is_some_and(|it| it.tag == FIELD_TTLS_TAG);
            if let Some(at_ms) = is_unread.then_some(0).or_else(|| next_field_expiry_ms(entry)) {
                self.expiring.push((record.partition, header.token, at_ms | FIELD_TIME));
            }
        }
        if let Some(stamp) = record.stamp {
            self.stamps.push((record.partition, header.lsn, header.token, stamp));
        }
        if header.bucket == REFUSED_BUCKET {
            let holds = state == State::ContextOnly;
            self.refused.push((record.partition, record.key.detached(), header.lsn, holds));
        }
        self.gained.fold(&mut self.clocks, record.partition, &record.dots);
        self.drafts.push(Draft::new(header, record.key.mark, place, state));
        for Reference { id, .. } in entries.iter().filter_map(Reference::of) {
            let draft = Draft::new(header, id.serial, place, State::Reference);
            self.drafts.push(Draft { token: id.token, ..draft });
        }
        Some(())
    }

    /// Decodes a sidecar into its summary and the end offset of the segment's records; `None` if it
    /// is corrupt or belongs to another segment.
    pub(in crate::store) fn decode(
        bytes: &Bytes,
        node: NodeId,
        segment: &Segment,
    ) -> Option<(Self, u64)> {
        let (body, crc) = bytes.split_last_chunk::<4>()?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
            return None;
        }
        let head = body.get(..HEAD_BYTES)?;
        let newer = planted(Bug::CheckpointNewerThanLog) && segment.next == 0;
        if head != encode_head(node, segment).as_slice() && !newer {
            return None;
        }
        let (body, length) = body.split_last_chunk::<4>()?;
        let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
        let (entries, rest) = body
            .get(HEAD_BYTES..)?
            .split_at_checked(body.len().checked_sub(HEAD_BYTES + length)?)?;
        let rest: Metadata = postcard::from_bytes(rest).ok()?;
        let (entries, []) = entries.as_chunks::<ENTRY_BYTES>() else { return None };
        if to_u64(entries.len()) != rest.entries {
            return None;
        }
        let drafts = entries.iter().map(|entry| decode_entry(entry, segment));
        let mut summary = Self { drafts: drafts.collect::<Option<_>>()?, ..Self::default() };
        summary.overhead = rest.overhead;
        summary.hlc = Hlc(rest.hlc);
        summary.records = rest.records;
        summary.clocks =
            rest.clocks.into_iter().map(|(p, clock)| (PartitionId(p), clock)).collect_map();
        let clock_records = rest.clock_records.into_iter();
        summary.clock_records = clock_records
            .map(|(p, lsn, place)| (PartitionId(p), (lsn, Location(place))))
            .collect_map();
        let control = rest.control.into_iter().map(|(slot, lsn, place, body)| {
            (slot, Control { lsn, place: Location(place), body: body.into() })
        });
        summary.control = control.collect_map();
        let expiring = rest.expiring.into_iter();
        summary.expiring =
            expiring.map(|(p, token, ms)| (PartitionId(p), Token(token), ms)).collect();
        let stamps = rest.stamps.into_iter();
        summary.stamps = stamps
            .map(|(p, lsn, token, stamp)| (PartitionId(p), lsn, Token(token), stamp))
            .collect();
        let refused = rest.refused.into_iter().map(|(p, token, bytes, lsn, holds)| {
            let key = Key::at(Token(token), REFUSED_BUCKET, bytes.into());
            (PartitionId(p), key, lsn, holds)
        });
        summary.refused = refused.collect();
        summary.first_lsn = rest.first_lsn;
        // Recovery adds these up. The overhead is rounded up, so it may exceed the file.
        let figures = [rest.end, summary.records, summary.overhead / 2];
        let fits = figures.iter().all(|&figure| figure <= segment.bytes);
        (fits && summary.last_lsn() <= LSN_MAX).then_some((summary, rest.end))
    }
}

impl SidecarBuilder {
    /// Starts the sidecar of a sealed segment.
    pub(in crate::store) fn new(node: NodeId, segment: Segment) -> Self {
        // Preallocate for every record: growing a buffer this large takes up to three times the
        // memory.
        let records = segment.next.saturating_sub(segment.first);
        let records = to_usize(records.min(segment.bytes / to_u64(HEADER_BYTES)));
        let mut bytes =
            BytesMut::with_capacity(HEAD_BYTES + records * ENTRY_BYTES + METADATA_BYTES_TYPICAL);
        bytes.put_slice(&encode_head(node, &segment));
        Self { segment, bytes, crc: 0, summed: 0, summary: Summary::default() }
    }

    /// Adds the next record; `None` if its body is malformed.
    pub(in crate::store) fn add(
        &mut self,
        header: &Header,
        bytes: &Bytes,
        offset: u64,
    ) -> Option<()> {
        self.summary.add(&self.segment, header, bytes, offset)?;
        for draft in self.summary.drafts.drain(..) {
            encode_entry(&mut self.bytes, &draft);
        }
        Some(())
    }

    /// Updates the checksum. Called periodically so that `finish` stays fast.
    pub(in crate::store) fn sum(&mut self) {
        self.crc = crc32c::crc32c_append(self.crc, &self.bytes[self.summed..]);
        self.summed = self.bytes.len();
    }

    /// Returns the file contents, given the end offset of the segment's records.
    pub(in crate::store) fn finish(mut self, end: u64) -> Bytes {
        let entries = (self.bytes.len() - HEAD_BYTES) / ENTRY_BYTES;
        self.summary.settle();
        let summary = self.summary;
        let rest = Metadata {
            end,
            entries: to_u64(entries),
            overhead: summary.overhead,
            hlc: summary.hlc.0,
            records: summary.records,
            clocks: summary.clocks.into_iter().map(|(p, clock)| (p.0, clock)).collect(),
            clock_records: summary
                .clock_records
                .into_iter()
                .map(|(p, (lsn, place))| (p.0, lsn, place.0))
                .collect(),
            control: summary
                .control
                .into_iter()
                .map(|(slot, found)| (slot, found.lsn, found.place.0, found.body.to_vec()))
                .collect(),
            expiring: summary
                .expiring
                .into_iter()
                .map(|(p, token, ms)| (p.0, token.0, ms))
                .collect(),
            stamps: summary
                .stamps
                .into_iter()
                .map(|(p, lsn, token, stamp)| (p.0, lsn, token.0, stamp))
                .collect(),
            refused: summary
                .refused
                .into_iter()
                .map(|(p, key, lsn, holds)| (p.0, key.token.0, key.bytes.to_vec(), lsn, holds))
                .collect(),
            first_lsn: summary.first_lsn,
        };
        let rest = postcard::to_stdvec(&rest).expect("a summary in memory can be encoded");
        self.bytes.reserve(rest.len() + TAIL_BYTES);
        self.bytes.put_slice(&rest);
        let length = u32::try_from(rest.len()).expect("a summary is shorter than its segment");
        self.bytes.put_u32_le(length);
        let crc = crc32c::crc32c_append(self.crc, &self.bytes[self.summed..]);
        self.bytes.put_u32_le(crc);
        self.bytes.freeze()
    }
}

/// Encodes the header, which identifies the segment.
fn encode_head(node: NodeId, segment: &Segment) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEAD_BYTES);
    bytes.put_slice(&MAGIC);
    bytes.put_u16_le(FORMAT);
    bytes.put_u16_le(u16::from(segment.cold));
    bytes.put_u32_le(segment.number);
    bytes.put_slice(&node.0);
    bytes.put_u32_le(segment.salt);
    bytes.put_u32_le(0);
    bytes.put_u64_le(segment.bytes);
    bytes.put_u64_le(segment.first);
    bytes.put_u64_le(segment.next);
    bytes.put_u64_le(segment.least_lsn);
    bytes.put_u64_le(0);
    bytes
}

fn encode_entry(bytes: &mut BytesMut, draft: &Draft) {
    bytes.put_u64_le(draft.token.0);
    bytes.put_u64_le(draft.lsn);
    bytes.put_u64_le(draft.mark);
    bytes.put_u64_le(draft.place.0);
    bytes.put_u32_le(draft.bucket.0);
    bytes.put_u16_le(draft.partition.0);
    bytes.put_u16_le(match draft.state {
        State::Live => 1,
        State::ContextOnly => 2,
        State::Tombstone => 3,
        State::Value => 4,
        State::Reference => 5,
        State::Lost => unreachable!("a record that was read is not lost"),
    });
}

fn decode_entry(bytes: &[u8; ENTRY_BYTES], segment: &Segment) -> Option<Draft> {
    let u64_at = |at| array_at(bytes, at).map(u64::from_le_bytes);
    let u16_at = |at| array_at(bytes, at).map(u16::from_le_bytes);
    let place = Location(u64_at(24)?);
    let lies_inside = place.segment() == Some(segment.number)
        && place.offset() >= to_u64(SEGMENT_HEADER_BYTES)
        && place.read_bytes() >= to_u64(HEADER_BYTES)
        && place.offset() < segment.bytes.min(SEGMENT_BYTES_MAX);
    Some(Draft {
        token: Token(u64_at(0)?),
        lsn: u64_at(8)?,
        mark: u64_at(16)?,
        place: lies_inside.then_some(place)?,
        bucket: BucketId(u32::from_le_bytes(array_at(bytes, 32)?)),
        partition: PartitionId(u16_at(36)?),
        may_expire: false,
        state: match u16_at(38)? {
            1 => State::Live,
            2 => State::ContextOnly,
            3 => State::Tombstone,
            4 => State::Value,
            5 => State::Reference,
            _ => return None,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Cause;
    use crate::causality::{Actor, Dot, Dots, Entry, Object};
    use crate::shard::Record;
    use crate::store::format::record::{SealFields, encode_write, seal, verify};

    const NODE: NodeId = NodeId([7; 16]);

    fn segment() -> Segment {
        let (number, salt, bytes) = (0x0101, 0x2222_2222, 4096);
        Segment { number, salt, cold: false, bytes, first: 5, next: 6, least_lsn: 5 }
    }

    /// One Write, sealed as the segment's first record.
    fn written() -> (Header, Bytes) {
        written_under(Key::plain("key"))
    }

    fn written_under(key: Key) -> (Header, Bytes) {
        let dot = Dot { actor: Actor(9), seq: 3 };
        let entries = vec![Entry::register(dot, Hlc(77), Bytes::from_static(b"value"))];
        let object = Object { entries, ..Object::default() };
        let partition = PartitionId(2);
        let (dots, removed) = ([dot].into(), Dots::new());
        let cause = Cause::Led;
        let record = Record { key, partition, object, dots, removed, stamp: None, cause };
        let mut bytes = BytesMut::new();
        encode_write(&mut bytes, &record);
        let placing = SealFields { lsn: 5, index: 0, after_sync: true, starts_group: true };
        seal(&mut bytes, placing, segment().seed(), 64);
        let bytes = bytes.freeze();
        (verify(&bytes, segment().seed(), 64).unwrap(), bytes)
    }

    fn sidecar() -> Bytes {
        let (header, bytes) = written();
        let mut builder = SidecarBuilder::new(NODE, segment());
        builder.add(&header, &bytes, 64).unwrap();
        builder.sum();
        builder.finish(64 + u64::from(header.length))
    }

    #[test]
    fn a_summary_does_not_keep_its_segment_in_memory() {
        let key = Key::plain("key");
        let fence = Key::at(key.token, REFUSED_BUCKET, key.bytes.clone());
        for (key, fences) in [(key, 0), (fence, 1)] {
            let ((header, bytes), mut summary) = (written_under(key), Summary::default());
            summary.add(&segment(), &header, &bytes, 64).unwrap();
            assert_eq!(summary.refused.len(), fences);
            assert!(bytes.is_unique());
        }
    }

    #[test]
    fn a_sidecar_has_the_documented_bytes() {
        let (header, _) = written();
        let bytes = sidecar();
        let u64_at = |at| u64::from_le_bytes(array_at(&bytes, at).unwrap());
        assert_eq!(&bytes[..16], b"PEERIDX1\x02\0\0\0\x01\x01\0\0");
        assert_eq!(bytes[16..32], NODE.0);
        assert_eq!(bytes[32..40], [0x22, 0x22, 0x22, 0x22, 0, 0, 0, 0]);
        assert_eq!([40, 48, 56, 64, 72].map(u64_at), [4096, 5, 6, 5, 0]);
        let place = Location::new(0x0101, 64, u64::from(header.length));
        assert_eq!([80, 88, 104].map(u64_at), [header.token.0, 5, place.0]);
        assert_eq!(u64_at(96), Key::plain("key").mark);
        assert_eq!(bytes[112..120], [0, 0, 0, 0, 2, 0, 1, 0]);
        let end = bytes.len();
        let rest = usize::try_from(u32::from_le_bytes(array_at(&bytes, end - 8).unwrap())).unwrap();
        assert_eq!(120 + rest + 8, end);
        let crc = crc32c::crc32c(&bytes[..end - 4]);
        assert_eq!(array_at(&bytes, end - 4), Some(crc.to_le_bytes()));
    }

    #[test]
    fn a_sidecar_decodes_only_for_its_own_segment() {
        let bytes = sidecar();
        let (header, _) = written();
        let (summary, end) = Summary::decode(&bytes, NODE, &segment()).unwrap();
        assert_eq!(end, 64 + u64::from(header.length));
        assert_eq!((summary.records, summary.hlc, summary.overhead), (1, Hlc(77), 0));
        assert_eq!(summary.drafts[0].state, State::Live);
        assert!(summary.clocks[&PartitionId(2)].contains(Dot { actor: Actor(9), seq: 3 }));
        let changes: [fn(&mut Segment); 6] = [
            |segment| segment.number += 1,
            |segment| segment.salt += 1,
            |segment| segment.cold = true,
            |segment| segment.bytes += 4096,
            |segment| segment.next += 1,
            |segment| segment.first += 1,
        ];
        for (index, change) in changes.iter().enumerate() {
            let mut other = segment();
            change(&mut other);
            assert!(Summary::decode(&bytes, NODE, &other).is_none(), "change {index}");
        }
        assert!(Summary::decode(&bytes, NodeId([8; 16]), &segment()).is_none());
        for length in 0..bytes.len() {
            assert!(Summary::decode(&bytes.slice(..length), NODE, &segment()).is_none());
        }
    }
}
