//! The compaction writer: writes copied records and clock snapshots to a new cold segment.
//!
//! The segment is written in slices with fsyncs in between, so that a WAL fsync never waits behind
//! a whole segment. Nothing points into it until it is complete, fsynced and renamed.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Bytes, BytesMut};

use super::buffer::{CopyBuffer, CopyEntry};
use crate::hash::{PartitionId, Token};
use crate::prefetch;
use crate::store::format::codec::{to_u64, to_usize};
use crate::store::format::commit::{CommitDraft, commit_bytes};
use crate::store::format::location::Location;
use crate::store::format::record::{Header, Kind, SealFields, seal};
use crate::store::format::segment::{SEGMENT_HEADER_BYTES, Segment};
use crate::store::messages::Move;
use crate::store::table::tail_cache::Piece;
use crate::store::wal::SegmentInfo;
use crate::store::wal::bloom::Filter;
use crate::store::wal::live_bitmap::LiveBitmap;
use crate::store::wal::throttle::SLICE_BYTES;
use crate::time::Mono;

/// The maximum number of records per group of a cold segment, and per notification to a shard.
pub(in crate::store) const GROUP_RECORDS: usize = 1_024;
/// The maximum number of bytes written to a cold segment between two fsyncs.
const UNSYNCED_BYTES_MAX: u64 = 1024 * 1024;
/// Also caps the unsynced bytes at 1/`UNSYNCED_SHARE` of a full segment.
const UNSYNCED_SHARE: u64 = 16;

/// The new segment.
#[derive(Debug)]
pub(in crate::store) struct Output {
    pub(in crate::store) segment: Segment,
    pub(in crate::store) groups: Vec<Range<usize>>,
    /// Tokens of the keys that were written.
    pub(in crate::store) filter: Filter,
    /// The start offsets of the records written.
    pub(in crate::store) rest: LiveBitmap,
    /// Groups written.
    pub(in crate::store) written: usize,
    /// Records written, Commits included.
    pub(in crate::store) count: u32,
    pub(in crate::store) at: u64,
    /// The end offset at the last fsync.
    pub(in crate::store) synced: u64,
    /// The copied writes, by shard.
    pub(in crate::store) moves: BTreeMap<u16, Vec<Move>>,
    /// Control records that were copied.
    pub(in crate::store) control_moves: Vec<Move>,
    /// Clock snapshots: partition, LSN covered, and location.
    pub(in crate::store) clocks: Vec<(PartitionId, u64, Location)>,
    /// The groups written, for the tail caches; `None` if the segment is not to be cached.
    pub(in crate::store) pieces: Option<Vec<Piece>>,
}

impl Output {
    /// A new segment for these records, in groups.
    pub(in crate::store) fn new(number: u32, salt: u32, kept: &[CopyEntry], next_lsn: u64) -> Self {
        let mut groups = Vec::new();
        let mut total = SEGMENT_HEADER_BYTES;
        let mut start = 0;
        let (mut bytes, mut names) = (0, 0);
        for (index, record) in kept.iter().enumerate() {
            names += to_usize(record.name_bytes.into());
            bytes += to_usize(record.length.into());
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
        Self {
            segment,
            groups,
            filter,
            rest: LiveBitmap::new(segment.bytes),
            written: 0,
            count: 0,
            at,
            synced: at,
            moves: BTreeMap::new(),
            control_moves: Vec::new(),
            clocks: Vec::new(),
            pieces: None,
        }
    }

    /// Whether every group was handed to the disk.
    pub(in crate::store) fn is_written(&self) -> bool {
        self.written == self.groups.len()
    }

    /// Whether to fsync before writing more. A WAL fsync waits for the writes queued before it in
    /// the device.
    pub(in crate::store) fn is_sync_due(&mut self, segment_bytes: u64) -> bool {
        let unsynced_max = UNSYNCED_BYTES_MAX.min(segment_bytes / UNSYNCED_SHARE);
        let due = self.is_written() || self.at - self.synced >= unsynced_max;
        if due {
            self.synced = self.at;
        }
        due
    }

    /// Encodes the next groups, until they total at least `bytes`.
    pub(in crate::store) fn write(
        &mut self,
        keep: &CopyBuffer,
        shards: u16,
        bytes: usize,
    ) -> Vec<Bytes> {
        let (end, mut groups) = (self.at + to_u64(bytes), Vec::new());
        while !self.is_written() && self.at < end {
            let (segment, offset) = (self.segment.number, self.at);
            let bytes = self.write_group(keep, shards);
            if let Some(pieces) = &mut self.pieces {
                pieces.push(Piece {
                    segment,
                    holders: shards,
                    offset,
                    bytes: bytes.clone(),
                    spare_bytes: 0,
                });
            }
            groups.push(bytes);
        }
        groups
    }

    /// The metadata of the finished segment. All records start as live; shards report dead ones
    /// later.
    pub(in crate::store) fn held(&self, kept: &[CopyEntry], filled: Mono) -> SegmentInfo {
        let bytes = |kept: &CopyEntry| u64::from(kept.length);
        let live = self.at - to_u64(SEGMENT_HEADER_BYTES);
        let commits = live - kept.iter().map(bytes).sum::<u64>();
        let kept_tombstones = kept.iter().filter(|kept| kept.kind == Kind::Forget).map(bytes).sum();
        SegmentInfo {
            end: self.at,
            live,
            kept_tombstones,
            commits,
            filled,
            ..SegmentInfo::new(self.segment)
        }
    }

    fn write_group(&mut self, keep: &CopyBuffer, shards: u16) -> Bytes {
        let group = &keep.records[self.groups[self.written].clone()];
        // Prefetch, because the records are in memory in read order, not sort order.
        group.iter().map(|kept| keep.bytes(kept)).for_each(prefetch::fetch);
        let sum = |of: fn(&CopyEntry) -> u32| group.iter().map(|it| to_usize(of(it).into())).sum();
        let (records, names): (usize, usize) = (sum(|it| it.length), sum(|it| it.name_bytes));
        let mut out = BytesMut::with_capacity(records + commit_bytes(names));
        let mut commit = CommitDraft::default();
        let mut starts_group = true;
        for kept in group {
            let to = Location::new(self.segment.number, self.at, kept.length.into());
            let moved = Move { token: kept.token, from: kept.from, to };
            match kept.kind {
                Kind::ClockAdopt => self.clocks.push((kept.partition, kept.lsn, to)),
                Kind::Control => self.control_moves.push(moved),
                Kind::Write | Kind::Value => {
                    self.moves.entry(kept.partition.0 % shards).or_default().push(moved);
                }
                Kind::Votes => unreachable!("live votes are copied as Writes"),
                // No index points to a tombstone, so a shard would report its copy as dead.
                Kind::Forget | Kind::Stamp | Kind::Commit | Kind::Noop => {}
            }
            let start = out.len();
            out.extend_from_slice(keep.bytes(kept));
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
        let placing = SealFields { lsn, index: self.count, after_sync: false, starts_group };
        let header = seal(record, placing, self.segment.seed(), self.at);
        self.rest.add(&header, self.at);
        self.count += 1;
        self.at += u64::from(header.length);
        header
    }
}
