//! How many live bytes the disk can hold, for eviction.
//!
//! A delete frees no space until a compaction, and the WAL may take twice its live bytes and some
//! segments. So eviction does not watch the free space. It keeps the live bytes low enough for
//! compaction to stay within the space that the WAL has or could take. If compaction falls behind
//! all the same, writes wait for it before the disk is full, with or without eviction.

use super::Wal;
use crate::limits::{EVICTION_DISK_PERCENT, EXPIRED_DISK_PERCENT, SEGMENT_BYTES_FIRST};
use crate::store::messages::DiskExcess;

/// The segments that are in progress, or that a flood of writes adds before it is throttled.
const SPARE_SEGMENTS: u64 = 6;
/// A full store has segments of less than 1/`SEGMENT_SHARE` of its space.
const SEGMENT_SHARE: u64 = 48;
/// Eviction is urgent once the excess is 1/`URGENT_SHARE` of the limit.
const URGENT_SHARE: u64 = 16;
/// Expired values go once the live bytes are within 1/`SHORT_SHARE` of the limit.
const SHORT_SHARE: u64 = 4;

#[derive(Debug, Default)]
pub(in crate::store) struct Capacity {
    /// Whether some bucket evicts.
    pub(in crate::store) is_watched: bool,
    /// The limit on live bytes, once the disk has been measured.
    live_max: Option<u64>,
    /// The excess at that time.
    measured: DiskExcess,
    /// Whether space was then too short to keep expired values.
    is_short: bool,
    /// Whether the disk was then nearly full of records that compaction could still free.
    pub(in crate::store) is_tight: bool,
}

impl Wal {
    /// A shard's part of the live bytes beyond the limit.
    pub(in crate::store) fn disk_excess(&self) -> DiskExcess {
        let is_short = self.maintenance.capacity.is_short;
        let Capacity { is_watched: true, live_max: Some(max), .. } = self.maintenance.capacity
        else {
            return DiskExcess { is_short, ..DiskExcess::default() };
        };
        let live = self.space().records();
        let bytes = live.saturating_sub(max);
        let is_urgent = bytes > max / URGENT_SHARE || self.maintenance.capacity.is_tight;
        let is_short = is_short || live > max - max / SHORT_SHARE;
        DiskExcess { bytes: bytes.div_ceil(self.config.shards.into()), is_urgent, is_short }
    }

    /// Derives the limit from the free bytes and those that must stay free. Returns whether the
    /// excess has changed.
    pub(in crate::store) fn measure_capacity(&mut self, free: u64, reserve: u64) -> bool {
        let room = free.saturating_add(self.space().file_bytes()).saturating_sub(reserve);
        let segment =
            (room / SEGMENT_SHARE).max(SEGMENT_BYTES_FIRST).min(self.config.segment_bytes);
        let usable = room.saturating_sub(SPARE_SEGMENTS * segment).max(room / 4);
        self.maintenance.capacity.live_max = Some(usable / 100 * EVICTION_DISK_PERCENT);
        let margin = (SPARE_SEGMENTS * segment).min(room / 4);
        let is_low = free < reserve.saturating_add(margin);
        self.maintenance.capacity.is_short =
            is_low || self.space().records() > usable / 100 * EXPIRED_DISK_PERCENT;
        // Set first, because `can_free_space` counts sparse segments only on a tight disk.
        self.maintenance.capacity.is_tight = is_low;
        self.maintenance.capacity.is_tight = is_low && self.can_free_space();
        let excess = self.disk_excess();
        std::mem::replace(&mut self.maintenance.capacity.measured, excess) != excess
    }
}
