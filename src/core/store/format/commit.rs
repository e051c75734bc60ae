//! Commit records: each one ends a commit group and lists every record in it.
//!
//! The list identifies a lost record: its key, and the dots it added to its partition's clock. The
//! dots matter because contexts are stored without the events that the clock covers. If the clock
//! forgot an event, the contexts of other keys would be incomplete.
//!
//! The body begins with a checksum of the records' checksums, in order (4 bytes). For each record
//! it then has the LSN (u64), token (u64), partition (u16), kind (u8) and slot (u8). For a Write or
//! Forget, the dots that it gained follow, encoded as in the record. For Votes, the voters follow.
//!
//! Hot records are counted by LSN, which increases by one per record, Commits included, across all
//! hot segments. Cold records are counted by position. A Commit with count c and n entries covers
//! records c - n to c - 1. A gap in the count is therefore a lost record, even if its bytes are
//! zeros.
//!
//! The group is the unit of atomicity: records that were put together, even by several shards, are
//! in one group. With durability `always`, a group is written only after the previous one is
//! fsynced. With `interval` and `os` it may follow unsynced groups, and flag 1 is then clear. A new
//! segment is started only when everything before it is fsynced. After 10 ms without a write, a
//! group of one Noop follows, so that the last synced group is not the last in the log.

use std::ops::AddAssign;

use bytes::{BufMut, Bytes, BytesMut};

use super::codec::{Reader, dots_bytes};
use super::record::{HEADER_BYTES, Header, Kind, body_end, encode, key_range, read_dots};
use super::votes::{read_voters, voter_list};
use crate::causality::Dots;
use crate::hash::{PartitionId, Token};

/// The size of one entry in a Commit, excluding the dots that follow for a key's record.
const NAME_BYTES: usize = 20;

/// A Commit's entry for one record of its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::store) struct Name {
    pub(in crate::store) lsn: u64,
    pub(in crate::store) token: Token,
    pub(in crate::store) partition: PartitionId,
    pub(in crate::store) kind: Kind,
    /// Slot of a control record.
    pub(in crate::store) slot: u8,
    /// The dots that the record added to its partition's clock.
    pub(in crate::store) dots: Dots,
    /// The acceptor keys of a Votes record.
    pub(in crate::store) voters: Vec<(Token, PartitionId)>,
}

/// The body of a Commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::store) struct Commit {
    /// Checksum of the checksums of the records of the group, in order.
    pub(in crate::store) crc_of_crcs: u32,
    /// The records of the group, in order.
    pub(in crate::store) names: Vec<Name>,
}

/// A Commit being built while its group is laid out.
#[derive(Debug, Default)]
pub(in crate::store) struct CommitDraft {
    /// The records' checksums, buffered so that they are checksummed in one call.
    crcs: BytesMut,
    names: BytesMut,
}

/// Sizes and counts of records, gathered before they are laid out.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::store) struct Tally {
    pub(in crate::store) bytes: usize,
    pub(in crate::store) records: usize,
    /// Bytes that their entries take in the Commit.
    pub(in crate::store) name_bytes: usize,
    /// Whether any of them carries a request id.
    pub(in crate::store) is_stamped: bool,
    /// Whether any of them stands for a vote, although it is no acceptor record.
    pub(in crate::store) is_vote: bool,
}

impl Tally {
    /// The tally of one record of `bytes` bytes, `gained` of which encode its new dots.
    pub(in crate::store) fn one(bytes: usize, gained: usize) -> Self {
        Self { bytes, records: 1, name_bytes: NAME_BYTES + gained, ..Self::default() }
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.records += other.records;
        self.name_bytes += other.name_bytes;
        self.is_stamped |= other.is_stamped;
        self.is_vote |= other.is_vote;
    }
}

impl Name {
    /// The entry for a record of which only the header is known.
    pub(in crate::store) fn of(header: &Header) -> Self {
        Self {
            lsn: header.lsn,
            token: header.token,
            partition: header.partition,
            kind: header.kind,
            slot: header.slot,
            dots: Dots::new(),
            voters: Vec::new(),
        }
    }
}

impl CommitDraft {
    /// Preallocates a Commit for a group with this tally.
    pub(in crate::store) fn with_room(tally: &Tally) -> Self {
        let crcs = BytesMut::with_capacity(tally.records * size_of::<u32>());
        Self { crcs, names: BytesMut::with_capacity(tally.name_bytes) }
    }

    /// Lists the group's next record, which must already be sealed.
    #[inline(always)]
    pub(in crate::store) fn add(&mut self, header: &Header, record: &[u8]) {
        self.crcs.extend_from_slice(&header.crc.to_le_bytes());
        let mut name = [0; NAME_BYTES];
        let mut rest = name.as_mut_slice();
        rest.put_u64_le(header.lsn);
        rest.put_u64_le(header.token.0);
        rest.put_u16_le(header.partition.0);
        rest.put_slice(&[header.kind.code(), header.slot]);
        self.names.extend_from_slice(&name);
        self.names.extend_from_slice(gained(header, record));
    }

    /// Appends the unsealed Commit to `out` and returns its length.
    pub(in crate::store) fn encode(&self, out: &mut BytesMut) -> usize {
        out.reserve(commit_bytes(self.names.len()));
        encode(out, Header::new(Kind::Commit, PartitionId(0)), |out| {
            out.put_u32_le(crc32c::crc32c(&self.crcs));
            out.extend_from_slice(&self.names);
        })
    }
}

/// The size of a record's entry in its Commit.
pub(in crate::store) fn name_bytes(header: &Header, record: &[u8]) -> usize {
    NAME_BYTES + gained(header, record).len()
}

/// The size of a Commit whose entries take `name_bytes`.
pub(in crate::store) fn commit_bytes(name_bytes: usize) -> usize {
    (HEADER_BYTES + 4 + name_bytes).next_multiple_of(8)
}

/// The bytes of a key's record that encode the dots added to its partition's clock, or the
/// voters of a Votes record.
#[inline(always)]
fn gained<'a>(header: &Header, record: &'a [u8]) -> &'a [u8] {
    if !header.kind.is_of_key() {
        let voters = (header.kind == Kind::Votes).then(|| voter_list(record));
        return voters.flatten().unwrap_or_default();
    }
    let rest = &record[key_range(header).end..];
    &rest[..dots_bytes(rest).expect("the store wrote this record")]
}

/// Decodes a Commit whose checksum was verified.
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
    let voters = if kind == Kind::Votes { read_voters(reader)? } else { Vec::new() };
    Some(Name { lsn, token, partition, kind, slot, dots, voters })
}
