//! The WAL record format: encoding, decoding and checksums.
//!
//! A record is valid only at the location it was written to. Its checksum is seeded with its
//! segment's salt and number and with its offset, so neither stale bytes nor a misdirected write
//! can pass for a record. Each record also stores its position in its *commit group*: the records
//! that one fsync made durable together. The group ends with a Commit that lists all of them, so
//! recovery can tell a torn tail from corruption and can identify corrupt records.
//!
//! The torn-tail rule is that of Alagappan et al., "Protocol-Aware Recovery", FAST 2018.
//!
//! # The header
//!
//! | offset | length | meaning |
//! | --- | --- | --- |
//! | 0 | 4 | checksum of the rest of the record, including padding |
//! | 4 | 4 | length of header, body and padding |
//! | 8 | 8 | LSN; compaction preserves it |
//! | 16 | 8 | token of the key, or 0 |
//! | 24 | 4 | bucket of the key, or 0 |
//! | 28 | 4 | position from 0: in its group (hot), or in the file (cold) |
//! | 32 | 2 | partition, or 0 |
//! | 34 | 2 | length of the key |
//! | 36 | 1 | kind |
//! | 37 | 1 | flags: 1 = all earlier groups were durable, 2 = first of its group |
//! | 38 | 1 | the slot of a Control record, or the origin of a Write or Forget |
//! | 39 | 1 | length of the padding, 0 to 7 |
//! | 40 | | the body, then zeros as padding |
//!
//! The seed of the checksum is `salt ^ segment number ^ (offset / 8).rotate_left(4)`. The origins
//! are 0 unknown, 1 led here, 2 sent by its leader, 3 read repair, 4 anti-entropy, 5 key
//! comparison, 6 expiry, 7 hint, and 8 a change of the context only.
//!
//! | kind | name | body |
//! | --- | --- | --- |
//! | 1 | Write | a key with all its siblings and its context |
//! | 2 | Forget | a tombstone: the same with no state, so the key need not be stored |
//! | 3 | `ClockAdopt` | a partition's clock, after a compaction, a key comparison or a retirement |
//! | 4 | Control | control-plane state; the newest record of each slot is current |
//! | 5 | Stamp | the stamp of a request whose record compaction dropped; only in cold segments |
//! | 6 | Votes | the acceptor records of several partitions (`votes.rs`); from log format 5 |
//! | 7 | Value | a large payload that Writes refer to (`value.rs`); from log format 5 |
//! | 13 | Commit | the end of a group |
//! | 14 | Noop | nothing, or zeros |
//!
//! The highest bucket numbers are internal:
//!
//! | `u32::MAX` minus | holds |
//! | --- | --- |
//! | 0 | batch logs |
//! | 1 | refusal records of request ids |
//! | 2 | hints |
//! | 3 | tombstones of whole tokens; each deletes every older record there except hints |
//! | 16 | each partition's Paxos promise and last accepted entry |
//! | 17 | the results of writes through the consensus log, for retries |
//! | 18 | the pages of collections |
//! | 19 | unfinished uploads, each with an expiry, in the hash slot of its target key |
//! | 20 | the undo log of a catch-up |
//! | 21 | the chunks of large convergent collections |
//!
//! # Write and Forget
//!
//! | part | meaning |
//! | --- | --- |
//! | key | its bytes; the length is in the header |
//! | varint n, n dots | dots that the partition's clock gains |
//! | varint n, n dots | the stored causal context: the highest counter of each actor |
//! | varint n, n entries | the siblings, sorted by dot |
//! | stamp | only if the client gave the request an id |
//!
//! In the context, the counter `0xffffffff00000001` denotes a retry marker, whose actor is the
//! request's fingerprint. The next counter denotes a marker whose value is deleted.
//!
//! An entry is one sibling:
//!
//! | part | meaning |
//! | --- | --- |
//! | u8 | tag: 0 string, 1 or 6 hash, 2 set, 3 list, 4 zset, 5 stream, 7 JSON; 64-75 convergent |
//! | u8 | flags: 1 = added by this change, 2 = expiry, 4 = request id, 8 = path |
//! | dot | the write; with flag 1, instead a varint index into the dots gained |
//! | u64 | hybrid timestamp |
//! | u64 | with flag 2: expiry time, in milliseconds since the Unix epoch |
//! | u64 | with flag 4: the XOR of the two halves of the request id |
//! | varint n, n bytes | with flag 8: path |
//! | varint n, n bytes | payload, as `api/collection/` and `api/convergent/` describe it |
//!
//! With the tag 63, the payload is a reference to a Value record.
//!
//! The first byte of a value's path says which losing siblings expire with it: 0 those from the
//! consensus log, 1 none, and 2 all (`causality/overwrite.rs`). It may be followed by two u64: the
//! dot of the value whose expiry this entry has changed.
//!
//! A *stamp* is the idempotency record of a request:
//!
//! | part | meaning |
//! | --- | --- |
//! | u128 | the request id |
//! | u64 | when its leader wrote it, in milliseconds since the Unix epoch |
//! | dot | the resulting write |
//! | u64 | a fingerprint that detects reuse of the id for another request |
//! | u8 | flags: 1 = a live value existed before, 2 = part of a logged batch |
//!
//! Stamps are kept for `REQUEST_MEMORY_MS` from when this process received or recovered the record.
//! If compaction drops the record sooner, it writes a Stamp record with the same LSN, token and
//! partition.
//!
//! A *hint* is a Write in a partition that this node does not own. Its token is the original key's.
//! Its key is the target replica's id (16 bytes), the bucket (u32) and the original key. Its value
//! is, in postcard encoding: 1, the object with its full context, the dots that the replica lacks,
//! and their stamps. Its own dot has an actor that no node uses, and enters no clock. A Forget
//! removes it once every replica has the write.
//!
//! # `ClockAdopt`
//!
//! The body is a sequence of (actor, base, sequence of (word, bits)) in postcard encoding. All of
//! the actor's dots up to *base* are known. If bit b of word w is set, dot 64 w + b is known too.
//! The clock includes every record of the partition up to the `ClockAdopt`'s own LSN.
//!
//! A partition's clock is the union of its Writes, Forgets and `ClockAdopt` records, plus what
//! Commits say about lost records. Clock and data therefore cannot diverge.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};

use super::codec::{Reader, array_at, put_dot, put_varint, to_u64, to_usize};
use super::location::SEGMENT_BYTES_MAX;
use crate::api::Cause;
use crate::causality::{Dot, Dots, Entry, Object, PartitionClock, VersionVector};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::planted::{Bug, planted};
use crate::shard::Record;
use crate::store::wal::compaction::request_ids::{put_stamp, read_stamp};
use crate::time::Hlc;

/// Bytes of a record header.
pub(in crate::store) const HEADER_BYTES: usize = 40;
/// No log gets this far, so a higher LSN counts as corruption. Counting on from it cannot overflow.
pub(in crate::store) const LSN_MAX: u64 = u64::MAX / 2;
/// The size of the checksum, which is the first field.
const CRC_BYTES: usize = 4;
/// Flags of a record.
const AFTER_SYNC: u8 = 1;
const STARTS_GROUP: u8 = 2;

/// The record type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) enum Kind {
    /// A key and its whole object.
    Write,
    /// A tombstone: the key no longer needs to be stored.
    Forget,
    /// A snapshot of a partition's clock.
    ClockAdopt,
    /// A control record of one slot.
    Control,
    /// The idempotency record of a request whose write a compaction dropped.
    Stamp,
    /// The acceptor records of several partitions.
    Votes,
    /// A large payload that Writes refer to.
    Value,
    /// The end of a commit group.
    Commit,
    /// Filler, so that the last acknowledged group is not the last group in the WAL.
    Noop,
}

/// The fixed part of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) struct Header {
    /// The checksum of the rest of the record.
    pub(in crate::store) crc: u32,
    /// Bytes of header, body and padding.
    pub(in crate::store) length: u32,
    /// The log sequence number (LSN); a compaction's copy keeps it.
    pub(in crate::store) lsn: u64,
    /// Token of the key; 0 if it has none.
    pub(in crate::store) token: Token,
    /// Bucket of the key; 0 if it has none.
    pub(in crate::store) bucket: BucketId,
    /// The position in the commit group, from 0; the Commit comes last. In a cold segment it is the
    /// position in the file, counted across all groups.
    pub(in crate::store) index: u32,
    /// The partition in which its dots were minted.
    pub(in crate::store) partition: PartitionId,
    pub(in crate::store) key_bytes: u16,
    pub(in crate::store) kind: Kind,
    /// All earlier groups were fsynced when this record was written.
    pub(in crate::store) after_sync: bool,
    /// It is the first record of its group.
    pub(in crate::store) starts_group: bool,
    /// The slot of a control record, or the `Cause` code of a key's record.
    pub(in crate::store) slot: u8,
    /// The number of trailing zero bytes.
    pub(in crate::store) padding: u8,
}

/// The seed of the checksums of one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) struct Seed(u32);

impl Seed {
    pub(in crate::store) fn new(salt: u32, segment: u32) -> Self {
        Self(salt ^ segment)
    }

    fn at(self, offset: u64) -> u32 {
        let units = u32::try_from(offset / 8).expect("a segment is at most 2 GiB long");
        self.0 ^ units.rotate_left(4)
    }
}

impl Kind {
    /// Whether this is a key's record: a write or a tombstone.
    pub(in crate::store) fn is_of_key(self) -> bool {
        matches!(self, Self::Write | Self::Forget)
    }

    /// Whether the record counts towards the live bytes of the segment it is appended to.
    pub(in crate::store) fn counts_as_live(self) -> bool {
        matches!(self, Self::Write | Self::Value | Self::Control)
    }

    pub(in crate::store) fn code(self) -> u8 {
        match self {
            Self::Write => 1,
            Self::Forget => 2,
            Self::ClockAdopt => 3,
            Self::Control => 4,
            Self::Stamp => 5,
            Self::Votes => 6,
            Self::Value => 7,
            Self::Commit => 13,
            Self::Noop => 14,
        }
    }

    pub(in crate::store) fn from_code(code: u8) -> Option<Self> {
        const ALL: [Kind; 9] = [
            Kind::Write,
            Kind::Forget,
            Kind::ClockAdopt,
            Kind::Control,
            Kind::Stamp,
            Kind::Votes,
            Kind::Value,
            Kind::Commit,
            Kind::Noop,
        ];
        ALL.into_iter().find(|kind| kind.code() == code)
    }
}

impl Header {
    /// The header of a record that is not in the WAL yet: checksum, LSN and index are 0.
    pub(in crate::store) fn new(kind: Kind, partition: PartitionId) -> Self {
        Self {
            crc: 0,
            length: 0,
            lsn: 0,
            token: Token(0),
            bucket: BucketId(0),
            index: 0,
            partition,
            key_bytes: 0,
            kind,
            after_sync: false,
            starts_group: false,
            slot: 0,
            padding: 0,
        }
    }

    /// Parses a header without verifying the checksum; `None` if it is malformed.
    #[inline(always)]
    pub(in crate::store) fn decode(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; HEADER_BYTES] = bytes.first_chunk()?;
        let length = u32::from_le_bytes(array_at(bytes, 4)?);
        let plausible = to_usize(u64::from(length)) >= HEADER_BYTES && length.is_multiple_of(8);
        if !plausible {
            return None;
        }
        let [kind, flags, slot, padding] = array_at(bytes, 36)?;
        if flags > (AFTER_SYNC | STARTS_GROUP) || padding > 7 {
            return None;
        }
        Some(Self {
            crc: u32::from_le_bytes(array_at(bytes, 0)?),
            length,
            lsn: u64::from_le_bytes(array_at(bytes, 8)?),
            token: Token(u64::from_le_bytes(array_at(bytes, 16)?)),
            bucket: BucketId(u32::from_le_bytes(array_at(bytes, 24)?)),
            index: u32::from_le_bytes(array_at(bytes, 28)?),
            partition: PartitionId(u16::from_le_bytes(array_at(bytes, 32)?)),
            key_bytes: u16::from_le_bytes(array_at(bytes, 34)?),
            kind: Kind::from_code(kind)?,
            after_sync: flags & AFTER_SYNC != 0,
            starts_group: flags & STARTS_GROUP != 0,
            slot,
            padding,
        })
    }

    /// The on-disk header, checksum included.
    fn encode(&self) -> [u8; HEADER_BYTES] {
        let flags = if self.after_sync { AFTER_SYNC } else { 0 }
            | if self.starts_group { STARTS_GROUP } else { 0 };
        let mut bytes = [0; HEADER_BYTES];
        let mut rest = bytes.as_mut_slice();
        rest.put_u32_le(self.crc);
        rest.put_u32_le(self.length);
        rest.put_u64_le(self.lsn);
        rest.put_u64_le(self.token.0);
        rest.put_u32_le(self.bucket.0);
        rest.put_u32_le(self.index);
        rest.put_u16_le(self.partition.0);
        rest.put_u16_le(self.key_bytes);
        rest.put_slice(&[self.kind.code(), flags, self.slot, self.padding]);
        assert!(rest.is_empty(), "the fields of a header are 40 bytes long");
        bytes
    }

    /// The length of the whole record.
    pub(in crate::store) fn bytes(&self) -> usize {
        to_usize(u64::from(self.length))
    }

    /// The LSN of the first record of the commit group; meaningful only in a hot segment. No
    /// group begins before the log does, whatever its index claims.
    pub(in crate::store) fn group(&self) -> u64 {
        self.lsn.saturating_sub(u64::from(self.index)).max(1)
    }
}

/// Returns the header of the record at the start of `bytes`, if the record is complete and its
/// checksum is valid for this offset.
pub(in crate::store) fn verify(bytes: &[u8], seed: Seed, offset: u64) -> Option<Header> {
    let header = Header::decode(bytes)?;
    let record = bytes.get(..header.bytes())?;
    let crc = checksum(record, seed, offset);
    (crc == header.crc).then_some(header)
}

/// Whether `bytes` begin with a record whose checksum holds but whose kind or flags are unknown.
/// Neither a crash nor corruption makes one: a newer version wrote it.
pub(in crate::store) fn is_of_newer_format(bytes: &[u8], seed: Seed, offset: u64) -> bool {
    let field = |at| array_at(bytes, at).map(u32::from_le_bytes);
    let (Some(crc), Some(length)) = (field(0), field(4)) else { return false };
    let record = bytes.get(..to_usize(u64::from(length))).unwrap_or_default();
    record.len() >= HEADER_BYTES
        && Header::decode(record).is_none()
        && checksum(record, seed, offset) == crc
}

/// The checksum of a record at `offset`, covering everything but the checksum field.
pub(in crate::store) fn checksum(record: &[u8], seed: Seed, offset: u64) -> u32 {
    let from = if planted(Bug::CrcNotOverLength) { HEADER_BYTES } else { CRC_BYTES };
    crc32c::crc32c_append(seed.at(offset), record.get(from..).unwrap_or_default())
}

/// Seals an encoded record for `offset`: fills in its LSN, group position and checksum.
#[inline(always)]
pub(in crate::store) fn seal(
    record: &mut [u8],
    placing: SealFields,
    seed: Seed,
    offset: u64,
) -> Header {
    let mut header = Header::decode(record).expect("the store sealed what it encoded");
    assert_eq!(header.bytes(), record.len(), "one record is sealed at a time");
    header.lsn = placing.lsn;
    header.index = placing.index;
    header.after_sync = placing.after_sync;
    header.starts_group = placing.starts_group;
    record[..HEADER_BYTES].copy_from_slice(&header.encode());
    header.crc = checksum(record, seed, offset);
    record[..4].copy_from_slice(&header.crc.to_le_bytes());
    header
}

/// The header fields that the WAL fills in when it seals a record.
#[derive(Clone, Copy, Debug)]
pub(in crate::store) struct SealFields {
    pub(in crate::store) lsn: u64,
    /// The position in the commit group.
    pub(in crate::store) index: u32,
    /// Whether all earlier groups are fsynced.
    pub(in crate::store) after_sync: bool,
    pub(in crate::store) starts_group: bool,
}

/// Appends an unsealed write or tombstone record. Returns its length and the length of its encoded
/// new dots.
pub(in crate::store) fn encode_write(out: &mut BytesMut, record: &Record) -> (usize, usize) {
    let kind = if record.object.is_void() { Kind::Forget } else { Kind::Write };
    let mut header = Header::new(kind, record.partition);
    header.token = record.key.token;
    header.bucket = record.key.bucket;
    header.slot = record.cause.code();
    header.key_bytes =
        u16::try_from(record.key.bytes.len()).expect("keys are shorter than KEY_BYTES_MAX");
    let mut gained = 0;
    let length = encode(out, header, |out| {
        out.extend_from_slice(&record.key.bytes);
        let start = out.len();
        put_dots(out, record.dots.iter().copied());
        gained = out.len() - start;
        put_dots(out, record.object.ctx.iter().map(|(actor, seq)| Dot { actor, seq }));
        put_varint(out, to_u64(record.object.entries.len()));
        for entry in &record.object.entries {
            // The dots of parts are sorted, and may be many.
            let added = if entry.is_part() {
                record.dots.binary_search(&entry.dot).ok()
            } else {
                record.dots.iter().position(|&dot| dot == entry.dot)
            };
            put_entry(out, entry, added);
        }
        if let Some(stamp) = &record.stamp {
            put_stamp(out, stamp);
        }
    });
    (length, gained)
}

/// Appends an unsealed clock snapshot and returns its length.
pub(in crate::store) fn encode_clock(
    out: &mut BytesMut,
    partition: PartitionId,
    clock: &PartitionClock,
) -> usize {
    let body = postcard::to_stdvec(clock).expect("a clock in memory can be encoded");
    encode(out, Header::new(Kind::ClockAdopt, partition), |out| out.extend_from_slice(&body))
}

/// Appends an unsealed control record and returns its length.
pub(in crate::store) fn encode_control(out: &mut BytesMut, slot: u8, body: &[u8]) -> usize {
    let mut header = Header::new(Kind::Control, PartitionId(0));
    header.slot = slot;
    encode(out, header, |out| out.extend_from_slice(body))
}

/// An unsealed Noop whose body is `zeros` zero bytes.
pub(in crate::store) fn encode_noop(zeros: usize) -> BytesMut {
    let mut out = BytesMut::new();
    encode(&mut out, Header::new(Kind::Noop, PartitionId(0)), |out| out.put_bytes(0, zeros));
    out
}

/// Decodes a verified Write or Forget (tombstone).
pub(in crate::store) fn decode_write(header: &Header, bytes: &Bytes) -> Option<Record> {
    let mut reader = Reader::new(bytes, HEADER_BYTES);
    let key = reader.slice(usize::from(header.key_bytes))?;
    let dots = read_dots(&mut reader)?;
    let object = read_object(&mut reader, &dots)?;
    let end = body_end(header);
    let stamp = if reader.ends_at(end) { None } else { Some(read_stamp(&mut reader)?) };
    if !reader.ends_at(end) {
        return None;
    }
    let key = Key::at(header.token, header.bucket, key);
    let cause = Cause::of(header.slot);
    // Removed dots are not stored; the clock implies them.
    let removed = Dots::new();
    Some(Record { key, partition: header.partition, object, dots, removed, stamp, cause })
}

/// Decodes only the object of a verified Write that starts at byte `at`.
pub(in crate::store) fn decode_object(header: &Header, bytes: &Bytes, at: usize) -> Option<Object> {
    let mut reader = Reader::new(bytes, at + key_range(header).end);
    let dots = read_dots(&mut reader)?;
    read_object(&mut reader, &dots)
}

/// Reads the context and siblings; `gained` holds the record's new dots.
#[inline(always)]
pub(in crate::store) fn read_object(reader: &mut Reader<'_>, gained: &[Dot]) -> Option<Object> {
    let mut ctx = VersionVector::new();
    for _ in 0..reader.count()? {
        ctx.raise_to(reader.dot()?);
    }
    let count = reader.count()?;
    if count == 1 {
        let entry = read_entry(reader, gained)?;
        return Some(Object { entries: vec![entry], ctx });
    }
    let mut entries = Vec::new();
    for _ in 0..count {
        entries.push(read_entry(reader, gained)?);
    }
    Some(Object { entries, ctx })
}

/// Skips a record's dots, context and siblings to reach the fields after them.
pub(in crate::store) fn skip_object(reader: &mut Reader<'_>) -> Option<()> {
    skip_dots(reader)?;
    skip_dots(reader)?;
    for _ in 0..reader.count()? {
        let [_tag, flags] = [reader.u8()?, reader.u8()?];
        if flags & ADDED == 0 {
            reader.dot()?;
        } else {
            reader.varint()?;
        }
        let numbers = 1 + usize::from(flags & EXPIRES != 0) + usize::from(flags & HAS_RID != 0);
        reader.skip(numbers * size_of::<u64>())?;
        if flags & HAS_PATH != 0 {
            let length = reader.count()?;
            reader.skip(length)?;
        }
        let length = reader.count()?;
        reader.skip(length)?;
    }
    Some(())
}

fn skip_dots(reader: &mut Reader<'_>) -> Option<()> {
    (0..reader.count()?).try_for_each(|_| reader.dot().map(drop))
}

/// Decodes a verified clock snapshot.
pub(in crate::store) fn decode_clock(header: &Header, bytes: &Bytes) -> Option<PartitionClock> {
    postcard::from_bytes(bytes.get(HEADER_BYTES..body_end(header))?).ok()
}

/// The body of a verified control record.
pub(in crate::store) fn decode_control(header: &Header, bytes: &Bytes) -> Option<Bytes> {
    Reader::new(bytes, HEADER_BYTES).slice(body_end(header).checked_sub(HEADER_BYTES)?)
}

/// Clocks of all partitions, as a fold over records.
pub(in crate::store) type Clocks = BTreeMap<PartitionId, PartitionClock>;

/// Adds a record's new dots to its partition's clock.
pub(in crate::store) fn fold(clocks: &mut Clocks, partition: PartitionId, dots: &[Dot]) {
    let clock = clocks.entry(partition).or_default();
    for &dot in dots {
        clock.add(dot);
    }
}

/// The byte range of the key in a Write or Forget.
pub(in crate::store) fn key_range(header: &Header) -> Range<usize> {
    HEADER_BYTES..HEADER_BYTES + usize::from(header.key_bytes)
}

/// The end offset of the body, before the padding.
pub(in crate::store) fn body_end(header: &Header) -> usize {
    header.bytes() - usize::from(header.padding)
}

/// Appends header, body and padding; length and padding are filled in.
pub(in crate::store) fn encode(
    out: &mut BytesMut,
    mut header: Header,
    body: impl FnOnce(&mut BytesMut),
) -> usize {
    let start = out.len();
    out.extend_from_slice(&[0; HEADER_BYTES]);
    body(out);
    let length = (out.len() - start).next_multiple_of(8);
    let padding = length - (out.len() - start);
    out.put_bytes(0, padding);
    assert!(to_u64(length) < SEGMENT_BYTES_MAX, "an object fits a segment");
    header.padding = u8::try_from(padding).expect("padding is shorter than eight bytes");
    header.length = u32::try_from(length).expect("a record is shorter than 2 GiB");
    out[start..start + HEADER_BYTES].copy_from_slice(&header.encode());
    length
}

#[inline(always)]
fn put_dots(out: &mut BytesMut, dots: impl ExactSizeIterator<Item = Dot>) {
    put_varint(out, to_u64(dots.len()));
    for dot in dots {
        put_dot(out, dot);
    }
}

/// Reads a list of dots. Nearly every record has exactly one.
#[inline(always)]
pub(in crate::store) fn read_dots(reader: &mut Reader<'_>) -> Option<Dots> {
    let count = reader.count()?;
    if count == 1 {
        return Some(Dots::from_buf([reader.dot()?]));
    }
    let mut dots = Dots::new();
    for _ in 0..count {
        dots.push(reader.dot()?);
    }
    Some(dots)
}

/// Sibling flags: which optional fields follow, and whether this record added the sibling. If it
/// did, the sibling's dot is stored as an index into the record's new dots.
const ADDED: u8 = 1;
const EXPIRES: u8 = 2;
const HAS_RID: u8 = 4;
const HAS_PATH: u8 = 8;

#[inline(always)]
fn put_entry(out: &mut BytesMut, entry: &Entry, gained: Option<usize>) {
    let flag = |on: bool, flag: u8| if on { flag } else { 0 };
    let flags = flag(gained.is_some(), ADDED)
        | flag(entry.expiry_ms != 0, EXPIRES)
        | flag(entry.rid != 0, HAS_RID)
        | flag(!entry.path.is_empty(), HAS_PATH);
    out.put_slice(&[entry.tag, flags]);
    match gained {
        Some(index) => put_varint(out, to_u64(index)),
        None => put_dot(out, entry.dot),
    }
    out.put_u64_le(entry.hlc.0);
    if entry.expiry_ms != 0 {
        out.put_u64_le(entry.expiry_ms);
    }
    if entry.rid != 0 {
        out.put_u64_le(entry.rid);
    }
    if !entry.path.is_empty() {
        put_varint(out, to_u64(entry.path.len()));
        out.extend_from_slice(&entry.path);
    }
    put_varint(out, to_u64(entry.payload.len()));
    out.extend_from_slice(&entry.payload);
}

#[inline(always)]
fn read_entry(reader: &mut Reader<'_>, gained: &[Dot]) -> Option<Entry> {
    let (tag, flags) = (reader.u8()?, reader.u8()?);
    let dot = if flags & ADDED == 0 {
        reader.dot()?
    } else {
        *gained.get(usize::try_from(reader.varint()?).ok()?)?
    };
    let hlc = Hlc(reader.u64()?);
    let expiry_ms = if flags & EXPIRES == 0 { 0 } else { reader.u64()? };
    let rid = if flags & HAS_RID == 0 { 0 } else { reader.u64()? };
    let path = if flags & HAS_PATH == 0 {
        Bytes::new()
    } else {
        let length = reader.count()?;
        reader.slice(length)?
    };
    let length = reader.count()?;
    let payload = reader.slice(length)?;
    Some(Entry { dot, hlc, expiry_ms, rid, tag, path, payload })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::RequestId;
    use crate::causality::Actor;
    use crate::shard::Stamp;
    use crate::store::format::commit::{
        CommitDraft, Name, Tally, commit_bytes, decode_commit, name_bytes,
    };
    use crate::store::wal::compaction::request_ids::decode_stamped;

    fn dot(actor: u64, seq: u64) -> Dot {
        Dot { actor: Actor(actor), seq }
    }

    fn record() -> Record {
        let mut entry = Entry::register(dot(3, 300), Hlc(77), Bytes::from_static(b"value"));
        let mut other = Entry::register(dot(2, 1), Hlc(78), Bytes::new());
        entry.expiry_ms = 5;
        entry.rid = u64::MAX;
        other.tag = 4;
        other.path = Bytes::from_static(b"path");
        Record {
            key: Key::new(BucketId(6), Bytes::from_static(b"key")),
            partition: PartitionId(9),
            object: Object {
                entries: vec![other, entry],
                ctx: [dot(1, u64::MAX), dot(2, 127)].into_iter().collect(),
            },
            dots: vec![dot(3, 298), dot(3, 300)].into(),
            removed: Dots::new(),
            stamp: None,
            cause: Cause::ReadRepair,
        }
    }

    fn stamp() -> Stamp {
        let (id, dot) = (RequestId(0x0102_0304 << 96 | 5), dot(3, 300));
        Stamp { id, at_ms: 9, dot, fingerprint: 0x0a0b, existed: true, in_logged_batch: false }
    }

    fn sealed(bytes: &mut BytesMut, seed: Seed, offset: u64) -> (Header, Bytes) {
        let placing = SealFields { lsn: 11, index: 1, after_sync: true, starts_group: false };
        let header = seal(bytes, placing, seed, offset);
        (header, bytes.clone().freeze())
    }

    #[test]
    fn a_record_verifies_only_at_its_own_location() {
        let seed = Seed::new(0xdead_beef, 3);
        let stamped = Record { stamp: Some(stamp()), ..record() };
        for record in [record(), stamped, Record { object: Object::default(), ..record() }] {
            let mut bytes = BytesMut::new();
            let (length, gained) = encode_write(&mut bytes, &record);
            assert_eq!(length, bytes.len());
            let (header, bytes) = sealed(&mut bytes, seed, 64);
            assert_eq!(Tally::one(length, gained).name_bytes, name_bytes(&header, &bytes));
            assert_eq!(verify(&bytes, seed, 64), Some(header));
            assert_eq!(header.group(), 10);
            let skipped = decode_stamped(&header, &bytes);
            assert_eq!(skipped, Some((record.key.bytes.clone(), record.stamp)));
            assert_eq!(decode_write(&header, &bytes), Some(record));
            assert_eq!(verify(&bytes, seed, 72), None);
            assert_eq!(verify(&bytes, Seed::new(0xdead_beef, 4), 64), None);
            assert_eq!(verify(&bytes[..bytes.len() - 1], seed, 64), None);
        }
    }

    #[test]
    fn a_commit_names_every_record_of_its_group() {
        let seed = Seed::new(1, 1);
        let mut bytes = BytesMut::new();
        encode_write(&mut bytes, &record());
        let (one, write) = sealed(&mut bytes, seed, 64);
        let mut bytes = BytesMut::new();
        encode_control(&mut bytes, 5, b"state");
        let (two, control) = sealed(&mut bytes, seed, 264);
        assert_eq!(decode_control(&two, &control).unwrap(), b"state"[..]);
        let mut draft = CommitDraft::default();
        draft.add(&one, &write);
        draft.add(&two, &control);
        let mut bytes = BytesMut::new();
        let names = name_bytes(&one, &write) + name_bytes(&two, &control);
        assert_eq!(draft.encode(&mut bytes), commit_bytes(names));
        let (header, bytes) = sealed(&mut bytes, seed, 400);
        let commit = decode_commit(&header, &bytes).unwrap();
        assert_eq!(commit.names, [Name { dots: record().dots, ..Name::of(&one) }, Name::of(&two)]);
        assert_eq!(commit.names[1].slot, 5);
        let crcs = [one.crc.to_le_bytes(), two.crc.to_le_bytes()].concat();
        assert_eq!(commit.crc_of_crcs, crc32c::crc32c(&crcs));
    }

    /// The layout in this file's header, byte by byte. A change of these bytes is a new format.
    #[test]
    fn a_record_has_the_documented_bytes() {
        let mut bytes = BytesMut::new();
        let key = Key { token: Token(0x0102_0304_0506_0708), ..record().key };
        encode_write(&mut bytes, &Record { key, ..record() });
        let (_, bytes) = sealed(&mut bytes, Seed::new(0, 1), 64);
        let hex = hex::encode(&bytes);
        let expected = concat!(
            "c6e946ab",
            "98000000",
            "0b00000000000000",
            "0807060504030201",
            "06000000",
            "01000000",
            "0900",
            "0300",
            "01",
            "01",
            "03",
            "01",     // header
            "6b6579", // key
            "02",
            "0300000000000000aa02",
            "0300000000000000ac02", // dots
            "02",
            "0100000000000000ffffffffffffffffff01",
            "02000000000000007f", // context
            "02",                 // entries
            "04",
            "08",
            "020000000000000001",
            "4e00000000000000",
            "0470617468",
            "00",
            "00",
            "07",
            "01",
            "4d00000000000000",
            "0500000000000000",
            "ffffffffffffffff",
            "0576616c7565", // the last of them
            "00",           // padding
        );
        assert_eq!(hex, expected);
    }

    #[test]
    fn the_idempotency_record_follows_the_entries() {
        let mut plain = BytesMut::new();
        encode_write(&mut plain, &record());
        let padding = usize::from(Header::decode(&plain).unwrap().padding);
        let mut stamped = BytesMut::new();
        encode_write(&mut stamped, &Record { stamp: Some(stamp()), ..record() });
        let end = stamped.len() - usize::from(Header::decode(&stamped).unwrap().padding);
        let bytes = &stamped[plain.len() - padding..end];
        let hex = hex::encode(bytes);
        let expected = concat!(
            "05000000000000000000000004030201", // id
            "0900000000000000",                 // milliseconds
            "0300000000000000ac02",             // dot
            "0b0a000000000000",                 // fingerprint
            "01",
        );
        assert_eq!(hex, expected);
    }

    #[test]
    fn forged_bodies_are_refused_and_never_read_past_their_end() {
        let mut bytes = BytesMut::new();
        encode_write(&mut bytes, &record());
        let (header, bytes) = sealed(&mut bytes, Seed::new(0, 1), 64);
        for at in HEADER_BYTES..bytes.len() {
            for value in [0, 1, 0x7f, 0x80, 0xff] {
                let mut forged = BytesMut::from(&bytes[..]);
                forged[at] = value;
                // Whatever is decoded stays within the record's bounds.
                let record = decode_write(&header, &forged.freeze());
                assert!(record.is_none_or(|record| record.key.bytes.len() == 3));
            }
        }
    }
}
