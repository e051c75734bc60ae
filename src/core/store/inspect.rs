//! Segment file inspection, independent of the running WAL.
//!
//! The simulator uses it to compare the bytes on disk with what was acknowledged. It is pure, and
//! production code never calls it.

use std::ops::Range;

use bytes::{Bytes, BytesMut};

use super::format::codec::to_u64;
use super::format::record::{
    HEADER_BYTES, Header, Kind, Seed, decode_clock, decode_write, encode_write, verify,
};
use super::format::segment::{SEGMENT_HEADER_BYTES, Segment};
use super::format::value::{Reference, Value, ValueId};
use super::format::votes::decode_votes;
use super::wal::compaction::request_ids::decode_stamp;
use crate::causality::{Dot, Entry, NodeId, Object, PartitionClock};
use crate::hash::{BucketId, Key, PartitionId};
use crate::shard::{Record, Stamp};

/// A Value record is shown as a key of this bucket, with its payload as the only entry.
pub const VALUE_BUCKET: BucketId = BucketId(u32::MAX - 4);

/// Most of a segment is zeros, which are skipped a block at a time.
const ZEROS: [u8; 1_024] = [0; 1_024];

/// A record whose checksum is valid at its offset.
#[derive(Clone, Debug)]
pub struct Inspected {
    /// The byte offset in the segment file.
    pub offset: u64,
    /// The record length in bytes.
    pub length: u64,
    /// The log sequence number (LSN).
    pub lsn: u64,
    /// The LSN of the first record of its commit group; meaningful only in a hot segment.
    pub group: u64,
    /// Whether it proves that every earlier group was fsynced.
    pub after_sync: bool,
    /// The decoded contents.
    pub contents: InspectedKind,
}

impl Inspected {
    /// The length of a record header in bytes.
    pub fn header_bytes() -> u64 {
        to_u64(HEADER_BYTES)
    }

    /// Whether the record overlaps this byte range of its file.
    pub fn touches(&self, bytes: &Range<u64>) -> bool {
        self.offset < bytes.end && self.offset + self.length > bytes.start
    }
}

/// The decoded contents of an inspected record.
#[derive(Clone, Debug)]
pub enum InspectedKind {
    /// A write or tombstone of a key.
    Key(Box<Record>),
    /// A snapshot of a partition's clock.
    Clock(PartitionId, PartitionClock),
    /// Durable state of the control plane.
    Control,
    /// The idempotency record of a request whose write a compaction dropped.
    Request(Stamp),
    /// The end of a commit group, which makes the group's records valid.
    Commit,
    /// A filler record.
    Noop,
}

/// The checksum seed and kind of a segment file, read from its header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InspectedSegment {
    seed: Seed,
    is_cold: bool,
}

impl InspectedSegment {
    /// The length of a segment header in bytes.
    pub fn header_bytes() -> u64 {
        to_u64(SEGMENT_HEADER_BYTES)
    }

    /// Parses `head` as the header of segment `number`; `None` if it is corrupt or belongs to
    /// another node.
    pub fn of(head: &[u8], number: u32, node: NodeId) -> Option<Self> {
        let segment = Segment::decode_header(head, number, to_u64(head.len()), node).ok()??;
        Some(Self { seed: segment.seed(), is_cold: segment.cold })
    }

    /// Whether the segment is cold: written by a compaction and never appended to.
    pub fn is_cold(self) -> bool {
        self.is_cold
    }

    /// Returns every valid record in `bytes`, the contents of the file from `offset` on. Invalid
    /// bytes are skipped. A record with several votes is listed once for each.
    pub fn records(self, bytes: &[u8], offset: u64) -> Vec<Inspected> {
        let mut records = Vec::new();
        let mut at = 0;
        while at + HEADER_BYTES <= bytes.len() {
            let place = offset + to_u64(at);
            if let Some(header) = verify(&bytes[at..], self.seed, place) {
                let length = header.bytes();
                for contents in contents(&header, &bytes[at..at + length]).unwrap_or_default() {
                    records.push(Inspected {
                        offset: place,
                        length: to_u64(length),
                        lsn: header.lsn,
                        group: header.group(),
                        after_sync: header.after_sync,
                        contents,
                    });
                }
                at += length;
            } else if bytes[at..].starts_with(&ZEROS) {
                at += ZEROS.len();
            } else {
                at += 8;
            }
        }
        records
    }
}

fn contents(header: &Header, bytes: &[u8]) -> Option<Vec<InspectedKind>> {
    let only = match header.kind {
        Kind::Votes => {
            let votes = decode_votes(header, bytes)?.into_iter();
            return Some(votes.map(|vote| InspectedKind::Key(Box::new(vote.record()))).collect());
        }
        Kind::Value => {
            let Value { id, hlc, payload } =
                Value::decode(header, &Bytes::copy_from_slice(bytes), 0)?;
            let key = value_key(id, crc32c::crc32c(&payload));
            let entries = vec![Entry::register(Dot::default(), hlc, payload)];
            let object = Object { entries, ..Object::default() };
            InspectedKind::Key(Box::new(Record::without_event(key, header.partition, object)))
        }
        Kind::Write | Kind::Forget => {
            let record = decode_write(header, &Bytes::copy_from_slice(bytes))?;
            InspectedKind::Key(Box::new(record))
        }
        Kind::ClockAdopt => {
            let clock = decode_clock(header, &Bytes::copy_from_slice(bytes))?;
            InspectedKind::Clock(header.partition, clock)
        }
        Kind::Control => InspectedKind::Control,
        Kind::Stamp => {
            InspectedKind::Request(decode_stamp(header, &Bytes::copy_from_slice(bytes))?)
        }
        Kind::Commit => InspectedKind::Commit,
        Kind::Noop => InspectedKind::Noop,
    };
    Some(vec![only])
}

/// If a stored entry refers to a Value: the key under which that is shown, and the real tag.
pub fn referenced_value(entry: &Entry) -> Option<(Key, u8)> {
    Reference::of(entry).map(|it| (value_key(it.id, it.crc), it.tag))
}

/// A serial number may be used again once its record is gone, so the name has the checksum too.
fn value_key(id: ValueId, crc: u32) -> Key {
    let name = [&id.serial.to_le_bytes()[..], &crc.to_le_bytes()].concat();
    Key::at(id.token, VALUE_BUCKET, name.into())
}

/// Decodes one record without verifying its checksum, so that codec tests can feed it arbitrary
/// bytes. The WAL itself never decodes an unverified record.
pub fn decode_unverified(bytes: &[u8]) -> Option<InspectedKind> {
    let header = Header::decode(bytes)?;
    contents(&header, bytes.get(..header.bytes())?)?.into_iter().next()
}

/// Encodes a record, leaving its WAL position and checksum unset.
pub fn encode_record(record: &Record) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    encode_write(&mut bytes, record);
    bytes.to_vec()
}
