//! The format of a restore point: the frames of `file.rs`, each with a sequence of records.
//!
//! A record is its [`Op`] in one byte, a key and a body, each with a varint length. If the byte has
//! its highest bit set, the key is left out and is that of the record before it in the frame.
//!
//! At the end of a chain, a key has its last `Correction` after the last `Cut`, or else its last
//! `Change`. Records before a `Reset` of the key's slot do not count.

use std::io::{self, BufReader, BufWriter, Read};
use std::path::Path;

use bytes::Bytes;
use peerage_core::api::PlacedBucket;
use peerage_core::encoding::put_varint;
use peerage_core::hash::BucketId;

use super::listing::{Point, advice};
use crate::tools::backup::file::{Compression, Damage, FrameReader, FrameWriter, Kind};
use crate::tools::backup::keys::{self, put_bytes, take_bytes};
use crate::tools::backup::storage::{self, Plain};
use crate::tools::failure::Failure;
use crate::tools::host::{Access, File, Host};
use crate::tools::pages::{Stored, Version};

/// The size from which a frame ends.
const FRAME_BYTES: usize = 256 * 1024;
const SAME_KEY: u8 = 0x80;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Record<'a> {
    pub(crate) op: Op,
    pub(crate) key: &'a [u8],
    pub(crate) body: &'a [u8],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    /// The header of an ordinary backup. It begins a chain.
    Header = 1,
    /// The listed buckets with their settings, as JSON, whenever they have changed.
    Buckets = 2,
    /// Its key is the bucket of the next records. The body is 1 for a single partition, or else 0.
    Bucket = 3,
    /// Inclusive ranges of slots whose keys are sent again, as JSON.
    Reset = 4,
    /// The [`Value`] that the change feed has reported.
    Change = 5,
    /// Voids all earlier corrections.
    Cut = 6,
    /// The [`Value`] of a key in this point only: a damaged collection, or, from releases up to
    /// 0.1.5, a key that a consensus log has written since the cut.
    Correction = 7,
    /// Drops the pages of the key. The body names the anchor of those that follow.
    NewPages = 8,
    /// A page of the key (`pages.rs`).
    Page = 9,
    /// The last record, whose body is the point's [`link`].
    End = 10,
}

/// What a key holds. It is encoded as a tag and a record of `keys.rs` with an empty key.
#[derive(Debug)]
pub(crate) enum Value {
    Gone,
    Whole(Stored),
    /// A large collection, whose value is its head.
    Paged(Version),
    /// A large convergent collection. Its pages are its parts, and its value is their number (u64).
    Parts(Version),
    /// A collection that the cluster could not read.
    Damaged,
}

/// The bucket that the last `Bucket` record has named.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selected {
    pub(crate) name: String,
    pub(crate) is_single_partition: bool,
}

pub(crate) struct RecordWriter<'a> {
    frames: FrameWriter<BufWriter<&'a File>>,
    payload: Vec<u8>,
    key: Vec<u8>,
}

impl Op {
    pub(super) fn of(byte: u8) -> Option<Self> {
        let all = [
            Self::Header,
            Self::Buckets,
            Self::Bucket,
            Self::Reset,
            Self::Change,
            Self::Cut,
            Self::Correction,
            Self::NewPages,
            Self::Page,
            Self::End,
        ];
        all.into_iter().find(|op| *op as u8 == byte)
    }
}

impl Value {
    const PAGED: u8 = 2;
    const PARTS: u8 = 3;
    /// Set in the tag of a value that lacks some of its siblings.
    const LACKS_SIBLINGS: u8 = 0x80;

    pub(crate) fn encode(self) -> Vec<u8> {
        let (tag, stored) = match self {
            Self::Gone => return Vec::new(),
            Self::Whole(stored) => (1, stored),
            Self::Paged(version) => (Self::PAGED, Stored::of(&[], version)),
            Self::Parts(version) => (Self::PARTS, Stored::of(&[], version)),
            Self::Damaged => return vec![4],
        };
        let mut body = keys::encode(&[stored]);
        body.insert(0, tag);
        body
    }

    /// Like [`Self::encode`], for a key that has further siblings.
    pub(crate) fn encode_without_siblings(self) -> Vec<u8> {
        let mut body = self.encode();
        if let Some(tag) = body.first_mut() {
            *tag |= Self::LACKS_SIBLINGS;
        }
        body
    }

    pub(super) fn lacks_siblings(body: &[u8]) -> bool {
        body.first().is_some_and(|tag| tag & Self::LACKS_SIBLINGS != 0)
    }

    pub(super) fn decode(body: &[u8]) -> Option<Self> {
        let Some((&tag, rest)) = body.split_first() else { return Some(Self::Gone) };
        match (tag & !Self::LACKS_SIBLINGS, keys::decode(rest)?.pop()) {
            (1, Some(stored)) => Some(Self::Whole(stored)),
            (Self::PAGED, Some(stored)) => Some(Self::Paged(stored.shown)),
            (Self::PARTS, Some(stored)) => Some(Self::Parts(stored.shown)),
            (4, None) => Some(Self::Damaged),
            _ => None,
        }
    }

    /// The number of parts, if a value is `Parts`.
    pub(crate) fn parts_in(body: &[u8]) -> Option<u64> {
        let version = keys::decode(body.strip_prefix(&[Self::PARTS])?)?.pop()?.shown;
        version.value.first_chunk().copied().map(u64::from_le_bytes)
    }

    /// Decodes a value only if it is `Paged`.
    pub(crate) fn head_in(body: &[u8]) -> Option<Version> {
        let (_, rest) =
            body.split_first().filter(|it| it.0 & !Self::LACKS_SIBLINGS == Self::PAGED)?;
        Some(keys::decode(rest)?.pop()?.shown)
    }
}

impl Selected {
    pub(crate) fn of(record: Record<'_>) -> Self {
        let name = String::from_utf8_lossy(record.key).into_owned();
        Self { name, is_single_partition: record.body == [1] }
    }

    pub(crate) fn placed(&self) -> PlacedBucket {
        PlacedBucket::new(BucketId::named(&self.name), self.is_single_partition)
    }
}

pub(crate) fn slot_of(bucket: PlacedBucket, key: &[u8]) -> u16 {
    bucket.key(Bytes::copy_from_slice(key)).token.slot()
}

impl<'a> RecordWriter<'a> {
    pub(crate) fn new(file: &'a File, compression: Compression) -> io::Result<Self> {
        let frames = FrameWriter::with(BufWriter::new(file), compression)?;
        Ok(Self { frames, payload: Vec::new(), key: Vec::new() })
    }

    pub(crate) fn write(&mut self, Record { op, key, body }: Record<'_>) -> io::Result<()> {
        if self.payload.len() >= FRAME_BYTES {
            self.frames.write(Kind::Continuous, &self.payload)?;
            self.payload.clear();
            self.key.clear();
        }
        if self.key == key {
            self.payload.push(op as u8 | SAME_KEY);
        } else {
            self.payload.push(op as u8);
            put_bytes(&mut self.payload, key);
            key.clone_into(&mut self.key);
        }
        put_bytes(&mut self.payload, body);
        Ok(())
    }

    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.frames.write(Kind::Continuous, &self.payload)?;
        self.frames.finish()
    }
}

/// Ties a file to its name and to the point before it in its chain.
pub(crate) fn link(point: Point, before: Option<Point>) -> Vec<u8> {
    let mut body = Vec::new();
    for number in [point.number, point.time_ms, before.map_or(0, |it| it.time_ms)] {
        put_varint(&mut body, number);
    }
    body
}

/// Passes on the records of a chain. An error names the file.
pub(crate) fn read_chain(
    host: &Host,
    folder: &Path,
    chain: &[Point],
    take: &mut dyn FnMut(Record<'_>) -> io::Result<()>,
) -> Result<(), Failure> {
    let mut before = None;
    for &point in chain {
        let path = folder.join(point.name());
        let read = open_point(host, &path).and_then(|plain| {
            if point.is_full {
                plain.warn_if_unencrypted(host, &path);
            }
            read_point(plain.bytes, &link(point, before), take)
        });
        read.map_err(|why| {
            Failure::Failed(format!("{}: {why}{}", path.display(), advice(before)))
        })?;
        before = Some(point);
    }
    Ok(())
}

pub(crate) fn open_point(host: &Host, path: &Path) -> Result<Plain, Damage> {
    storage::plain(host, Box::new(host.files.open(path, Access::Read)?))
}

/// Passes on the records of one restore point, which must end with `link`.
pub(crate) fn read_point(
    file: impl Read,
    link: &[u8],
    take: &mut dyn FnMut(Record<'_>) -> io::Result<()>,
) -> Result<(), Damage> {
    let (mut frames, mut is_linked) = (FrameReader::new(BufReader::new(file))?, false);
    while let (Kind::Continuous, payload) = frames.read()? {
        let (mut rest, mut key): (&[u8], &[u8]) = (&payload, &[]);
        while let Some(&byte) = rest.split_off_first() {
            let op = Op::of(byte & !SAME_KEY).ok_or(Damage::Newer)?;
            if byte & SAME_KEY == 0 {
                key = take_bytes(&mut rest).ok_or_else(|| frames.malformed())?;
            }
            let body = take_bytes(&mut rest).ok_or_else(|| frames.malformed())?;
            is_linked = op == Op::End && body == link;
            take(Record { op, key, body })?;
        }
    }
    if is_linked { Ok(()) } else { Err(Damage::Misplaced) }
}
