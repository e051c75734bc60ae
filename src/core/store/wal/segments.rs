//! The WAL's table of segment files, with the space accounting that compaction decides by.

use std::collections::BTreeMap;

use super::bloom::Filter;
use super::live_bitmap::LiveBitmaps;
use crate::hash::Token;
use crate::store::format::codec::to_u64;
use crate::store::format::segment::{SEGMENT_HEADER_BYTES, Segment};
use crate::time::Mono;

/// Live-record bitmaps are kept for segments totalling this many times the memory budget; they then
/// take a sixteenth of it.
const LIVE_BITMAP_BUDGET_FACTOR: usize = 4;

/// The segment files of a WAL.
#[derive(Debug)]
pub(in crate::store) struct Segments {
    /// Every segment file that holds records or is about to, by number.
    pub(in crate::store) files: BTreeMap<u32, SegmentInfo>,
    /// The segment that is appended to.
    pub(in crate::store) active: Option<u32>,
    /// Tokens of the writes in the active segment.
    pub(in crate::store) active_tokens: Vec<Token>,
    /// A Bloom filter of the tokens in each other segment.
    pub(in crate::store) filters: BTreeMap<u32, Filter>,
    /// Records that may still be live.
    pub(in crate::store) live: LiveBitmaps,
    /// The highest number that a segment file ever had.
    pub(in crate::store) last_number: u32,
}

impl Segments {
    pub(super) fn new(memory_bytes: usize) -> Self {
        Self {
            files: BTreeMap::new(),
            active: None,
            active_tokens: Vec::new(),
            filters: BTreeMap::new(),
            live: LiveBitmaps::new(memory_bytes.saturating_mul(LIVE_BITMAP_BUDGET_FACTOR)),
            last_number: 0,
        }
    }
}

/// In-memory metadata of a segment file.
#[derive(Clone, Copy, Debug)]
pub(in crate::store) struct SegmentInfo {
    /// The MANIFEST entry.
    pub(in crate::store) segment: Segment,
    /// The end offset of the last record.
    pub(in crate::store) end: u64,
    /// Bytes of records that are the newest for their key, rounded up to size classes.
    pub(in crate::store) live: u64,
    /// Bytes of tombstones that a compaction has yet to examine.
    pub(in crate::store) tombstones: u64,
    /// Bytes of tombstones that a compaction had to retain. They count as live.
    pub(in crate::store) kept_tombstones: u64,
    /// Bytes of the Commits of a cold segment. They count as live: a copy would have them too.
    pub(in crate::store) commits: u64,
    /// When the last record was written, or the startup time if that is later.
    pub(in crate::store) filled: Mono,
    /// The segment has corruption, and is left untouched.
    pub(in crate::store) damaged: bool,
    /// MANIFEST lists it durably.
    pub(in crate::store) listed: bool,
    /// It holds no record yet.
    pub(in crate::store) spare: bool,
    /// The size of the segment's sidecar, if it has a valid one.
    pub(in crate::store) sidecar: Option<u64>,
}

impl SegmentInfo {
    /// The metadata of an empty, unlisted segment.
    pub(in crate::store) fn new(segment: Segment) -> Self {
        Self {
            segment,
            end: to_u64(SEGMENT_HEADER_BYTES),
            live: 0,
            tombstones: 0,
            kept_tombstones: 0,
            commits: 0,
            filled: Mono::default(),
            damaged: false,
            listed: false,
            spare: false,
            sidecar: None,
        }
    }

    pub(in crate::store) fn number(&self) -> u32 {
        self.segment.number
    }

    /// Whether it can become the active segment.
    pub(in crate::store) fn is_ready(&self) -> bool {
        self.spare && self.listed && !self.damaged
    }

    /// The bytes used by records, and how many of them are dead.
    pub(in crate::store) fn used_and_dead(&self) -> (u64, u64) {
        let used = self.end.saturating_sub(to_u64(SEGMENT_HEADER_BYTES));
        (used, used.saturating_sub(self.live))
    }
}
