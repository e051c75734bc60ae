//! Commits: the end of a sync group, which names every record of it.
//!
//! So what is lost of a group has a name: its key, and what the clock of its partition gained by
//! it. Contexts are stored without what the clock covers; a clock that forgot an event would make
//! those of other keys say too little.

use std::ops::AddAssign;

use bytes::{BufMut, Bytes, BytesMut};

use super::codec::{Reader, dots_bytes};
use super::record::{HEADER_BYTES, Header, Kind, body_end, encode, key_range, read_dots};
use crate::causality::Dots;
use crate::hash::{PartitionId, Token};

/// Bytes of one name in a Commit, without the dots that follow where it is that of a key.
const NAME_BYTES: usize = 20;

/// The name of a record in the Commit of its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::store) struct Name {
    /// Its number in the log.
    pub(in crate::store) lsn: u64,
    /// Token of the key.
    pub(in crate::store) token: Token,
    /// Its partition.
    pub(in crate::store) partition: PartitionId,
    /// What it is.
    pub(in crate::store) kind: Kind,
    /// Slot of a control record.
    pub(in crate::store) slot: u8,
    /// What the clock of the partition gained by it.
    pub(in crate::store) dots: Dots,
}

/// The body of a Commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::store) struct Commit {
    /// Checksum of the checksums of the records of the group, in order.
    pub(in crate::store) crc_of_crcs: u32,
    /// The records of the group, in order.
    pub(in crate::store) names: Vec<Name>,
}

/// The Commit of a group that is being laid out.
#[derive(Debug, Default)]
pub(in crate::store) struct CommitDraft {
    /// The checksums of the records: they are summed at once.
    crcs: BytesMut,
    names: BytesMut,
}

/// What is counted of records before they are laid out.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::store) struct Tally {
    /// Their bytes.
    pub(in crate::store) bytes: usize,
    /// How many they are.
    pub(in crate::store) records: usize,
    /// Bytes that their names take in the Commit.
    pub(in crate::store) name_bytes: usize,
    /// Whether one of them carries out a request that has an id.
    pub(in crate::store) is_stamped: bool,
}

impl Tally {
    /// A record of so many bytes, `gained` of which say what a clock gains.
    pub(in crate::store) fn one(bytes: usize, gained: usize) -> Self {
        Self { bytes, records: 1, name_bytes: NAME_BYTES + gained, is_stamped: false }
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.records += other.records;
        self.name_bytes += other.name_bytes;
        self.is_stamped |= other.is_stamped;
    }
}

impl Name {
    /// How a Commit calls it, if nothing is known of what it says.
    pub(in crate::store) fn of(header: &Header) -> Self {
        Self {
            lsn: header.lsn,
            token: header.token,
            partition: header.partition,
            kind: header.kind,
            slot: header.slot,
            dots: Dots::new(),
        }
    }
}

impl CommitDraft {
    /// The Commit of a group of which this was counted.
    pub(in crate::store) fn with_room(tally: &Tally) -> Self {
        let crcs = BytesMut::with_capacity(tally.records * size_of::<u32>());
        Self { crcs, names: BytesMut::with_capacity(tally.name_bytes) }
    }

    /// Names the next record of the group, which is sealed.
    pub(in crate::store) fn add(&mut self, header: &Header, record: &[u8]) {
        self.crcs.put_u32_le(header.crc);
        let gained = gained(header, record);
        self.names.put_u64_le(header.lsn);
        self.names.put_u64_le(header.token.0);
        self.names.put_u16_le(header.partition.0);
        self.names.put_slice(&[header.kind.code(), header.slot]);
        self.names.extend_from_slice(gained);
    }

    /// Appends the Commit, not sealed yet. Returns its length.
    pub(in crate::store) fn encode(&self, out: &mut BytesMut) -> usize {
        out.reserve(commit_bytes(self.names.len()));
        encode(out, Header::new(Kind::Commit, PartitionId(0)), |out| {
            out.put_u32_le(crc32c::crc32c(&self.crcs));
            out.extend_from_slice(&self.names);
        })
    }
}

/// Bytes that the name of a record takes in its Commit.
pub(in crate::store) fn name_bytes(header: &Header, record: &[u8]) -> usize {
    NAME_BYTES + gained(header, record).len()
}

/// Bytes of a Commit whose names take so many.
pub(in crate::store) fn commit_bytes(name_bytes: usize) -> usize {
    (HEADER_BYTES + 4 + name_bytes).next_multiple_of(8)
}

/// The part of a record of a key that says what the clock of its partition gains.
fn gained<'a>(header: &Header, record: &'a [u8]) -> &'a [u8] {
    if !header.kind.is_of_key() {
        return &[];
    }
    let rest = &record[key_range(header).end..];
    &rest[..dots_bytes(rest).expect("the store wrote this record")]
}

/// What a verified Commit says.
pub(in crate::store) fn decode_commit(header: &Header, bytes: &Bytes) -> Option<Commit> {
    let mut reader = Reader::new(bytes, HEADER_BYTES);
    let crc_of_crcs = reader.u32()?;
    let mut names = Vec::new();
    while !reader.ends_at(body_end(header)) {
        names.push(read_name(&mut reader)?);
    }
    Some(Commit { crc_of_crcs, names })
}

fn read_name(reader: &mut Reader<'_>) -> Option<Name> {
    let (lsn, token) = (reader.u64()?, Token(reader.u64()?));
    let partition = PartitionId(reader.u16()?);
    let (kind, slot) = (Kind::from_code(reader.u8()?)?, reader.u8()?);
    let dots = if kind.is_of_key() { read_dots(reader)? } else { Dots::new() };
    Some(Name { lsn, token, partition, kind, slot, dots })
}
