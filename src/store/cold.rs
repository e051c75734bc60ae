//! The new segment of a compaction: groups of records that were copied, and clocks.
//!
//! It is written in slices and synced in between, so that no sync of the log waits for a whole
//! segment. Nothing points into it before it is whole, synced and named.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Bytes, BytesMut};

use super::border::Move;
use super::codec::to_u64;
use super::commit::{CommitDraft, commit_bytes, name_bytes};
use super::filter::Filter;
use super::log::Held;
use super::pace::SLICE_BYTES;
use super::place::Place;
use super::record::{Header, Kind, Placing, seal};
use super::segment::{SEGMENT_HEADER_BYTES, Segment};
use super::stamps::decode_stamped;
use crate::ahead;
use crate::hash::{BucketId, PartitionId, Token};
use crate::time::Mono;

/// Records of one group of a cold segment, and of what a shard is told at once.
pub(super) const GROUP_RECORDS: usize = 1_024;
/// Bytes of a cold segment that are written between two syncs of it, ...
const UNSYNCED_BYTES_MAX: u64 = 1024 * 1024;
/// ... but not more than one part in this many of a full one.
const UNSYNCED_SHARE: u64 = 16;

/// A record to be copied.
#[derive(Debug)]
pub(super) struct Kept {
    pub(super) partition: PartitionId,
    pub(super) token: Token,
    pub(super) lsn: u64,
    pub(super) kind: Kind,
    /// `None` = it is new.
    pub(super) from: Option<Place>,
    pub(super) bytes: Bytes,
    /// Bytes of its name in a Commit: counted while the record is in the cache of the processor.
    name_bytes: usize,
}

/// Gives records one piece of memory of their own: a few live ones must not hold all that was read
/// of a dead segment.
pub(super) fn detach(kept: &mut [Kept]) {
    let mut copy = BytesMut::with_capacity(kept.iter().map(|kept| kept.bytes.len()).sum());
    for kept in kept {
        copy.extend_from_slice(&kept.bytes);
        kept.bytes = copy.split().freeze();
    }
}

/// Takes out each delete of a key that has a newer one here: that hides whatever this one does.
pub(super) fn take_older_deletes(kept: &mut Vec<Kept>) -> Vec<Kept> {
    let mut deletes: Vec<Kept> = kept.extract_if(.., |kept| kept.kind == Kind::Forget).collect();
    deletes.sort_unstable_by_key(|delete| (delete.token, Reverse(delete.lsn)));
    let (mut older, mut first) = (Vec::new(), kept.len());
    for delete in deletes {
        // Keys are decoded only where tokens are the same: there may be a million deletes.
        if kept.get(first).is_none_or(|newest| newest.token != delete.token) {
            first = kept.len();
            kept.push(delete);
        } else if kept[first..].iter().any(|newer| newer.key() == delete.key()) {
            older.push(delete);
        } else {
            kept.push(delete);
        }
    }
    older
}

impl Kept {
    /// A record that was read at a place, and is known to be whole.
    pub(super) fn read(header: &Header, from: Place, bytes: Bytes) -> Self {
        let Header { partition, token, lsn, kind, .. } = *header;
        let name_bytes = name_bytes(header, &bytes);
        Self { partition, token, lsn, kind, from: Some(from), bytes, name_bytes }
    }

    /// A record that was just encoded, and is to have this number.
    pub(super) fn made(lsn: u64, bytes: BytesMut) -> Self {
        let header = Header::decode(&bytes).expect("the store wrote this header");
        let Header { partition, token, kind, .. } = header;
        let name_bytes = name_bytes(&header, &bytes);
        Self { partition, token, lsn, kind, from: None, bytes: bytes.freeze(), name_bytes }
    }

    /// Bucket and bytes of its key.
    fn key(&self) -> (BucketId, Bytes) {
        let header = Header::decode(&self.bytes).expect("it was read from a segment");
        let (key, _) = decode_stamped(&header, &self.bytes).expect("it was decoded before");
        (header.bucket, key)
    }
}

/// The new segment.
#[derive(Debug)]
pub(super) struct Output {
    pub(super) segment: Segment,
    pub(super) groups: Vec<Range<usize>>,
    /// Tokens of the keys that were written.
    pub(super) filter: Filter,
    /// Groups written.
    pub(super) written: usize,
    /// Records written, Commits included.
    pub(super) count: u32,
    pub(super) at: u64,
    /// The end of what was synced last.
    pub(super) synced: u64,
    /// What was copied, by shard.
    pub(super) moves: BTreeMap<u16, Vec<Move>>,
    /// Control records that were copied.
    pub(super) control_moves: Vec<Move>,
    /// Clock records: partition, what they hold, and where they are.
    pub(super) clocks: Vec<(PartitionId, u64, Place)>,
}

impl Output {
    /// A new segment for these records, in groups.
    pub(super) fn new(number: u32, salt: u32, kept: &[Kept], next_lsn: u64) -> Self {
        let mut groups = Vec::new();
        let mut total = SEGMENT_HEADER_BYTES;
        let mut start = 0;
        let (mut bytes, mut names) = (0, 0);
        for (index, record) in kept.iter().enumerate() {
            names += record.name_bytes;
            bytes += record.bytes.len();
            let full = bytes >= SLICE_BYTES || index + 1 - start >= GROUP_RECORDS;
            if full || index + 1 == kept.len() {
                groups.push(start..index + 1);
                total += bytes + commit_bytes(names);
                (start, bytes, names) = (index + 1, 0, 0);
            }
        }
        let keys = kept.iter().filter(|kept| kept.kind.is_of_key());
        let writes = kept.iter().filter(|kept| kept.kind == Kind::Write);
        let tokens: Vec<Token> = writes.map(|kept| kept.token).collect();
        let filter = Filter::of(&tokens);
        let segment = Segment {
            number,
            salt,
            cold: true,
            bytes: to_u64(total),
            first: 0,
            next: to_u64(kept.len() + groups.len()),
            least_lsn: keys.map(|kept| kept.lsn).min().unwrap_or(next_lsn),
        };
        let at = to_u64(SEGMENT_HEADER_BYTES);
        let (moves, control_moves, clocks) = (BTreeMap::new(), Vec::new(), Vec::new());
        let (written, count, synced) = (0, 0, at);
        Self { segment, groups, filter, written, count, at, synced, moves, control_moves, clocks }
    }

    /// Whether every group was handed to the disk.
    pub(super) fn is_written(&self) -> bool {
        self.written == self.groups.len()
    }

    /// Whether what was written is to be synced before more is: a sync of the log waits for what
    /// lies before it in the device.
    pub(super) fn is_sync_due(&mut self, segment_bytes: u64) -> bool {
        let unsynced_max = UNSYNCED_BYTES_MAX.min(segment_bytes / UNSYNCED_SHARE);
        let due = self.is_written() || self.at - self.synced >= unsynced_max;
        if due {
            self.synced = self.at;
        }
        due
    }

    /// The next groups, until they have so many bytes.
    pub(super) fn write(&mut self, kept: &[Kept], shards: u16, bytes: usize) -> Vec<Bytes> {
        let (end, mut groups) = (self.at + to_u64(bytes), Vec::new());
        while !self.is_written() && self.at < end {
            groups.push(self.write_group(kept, shards));
        }
        groups
    }

    /// What the log knows of it once it is whole. What nobody points to any more, shards will say.
    pub(super) fn held(&self, kept: &[Kept], filled: Mono) -> Held {
        let bytes = |kept: &Kept| to_u64(kept.bytes.len());
        let live = self.at - to_u64(SEGMENT_HEADER_BYTES);
        let commits = live - kept.iter().map(bytes).sum::<u64>();
        let kept_forgets = kept.iter().filter(|kept| kept.kind == Kind::Forget).map(bytes).sum();
        Held { end: self.at, live, kept_forgets, commits, filled, ..Held::new(self.segment) }
    }

    fn write_group(&mut self, kept: &[Kept], shards: u16) -> Bytes {
        let group = self.groups[self.written].clone();
        // They lie in memory in the order in which they were read.
        kept[group.clone()].iter().for_each(|kept| ahead::fetch(&*kept.bytes));
        let mut out = BytesMut::with_capacity(SLICE_BYTES + SLICE_BYTES / 2);
        let mut commit = CommitDraft::default();
        let mut starts_group = true;
        for kept in &kept[group] {
            let to = Place::new(self.segment.number, self.at, to_u64(kept.bytes.len()));
            match (kept.kind, kept.from) {
                (Kind::ClockAdopt, _) => self.clocks.push((kept.partition, kept.lsn, to)),
                (Kind::Control, Some(from)) => {
                    self.control_moves.push(Move { token: kept.token, from, to });
                }
                (Kind::Write, Some(from)) => {
                    let moved = Move { token: kept.token, from, to };
                    self.moves.entry(kept.partition.0 % shards).or_default().push(moved);
                }
                // No index points to a Forget: a shard would call its copy dead.
                (Kind::Write | Kind::Control, None)
                | (Kind::Forget | Kind::Stamp | Kind::Commit | Kind::Noop, _) => {}
            }
            let start = out.len();
            out.extend_from_slice(&kept.bytes);
            let header = self.seal(&mut out[start..], kept.lsn, starts_group);
            commit.add(&header, &out[start..]);
            starts_group = false;
        }
        let start = out.len();
        commit.encode(&mut out);
        self.seal(&mut out[start..], 0, false);
        self.written += 1;
        out.freeze()
    }

    fn seal(&mut self, record: &mut [u8], lsn: u64, starts_group: bool) -> Header {
        let placing = Placing { lsn, index: self.count, after_sync: false, starts_group };
        let header = seal(record, placing, self.segment.seed(), self.at);
        self.count += 1;
        self.at += u64::from(header.length);
        header
    }
}
