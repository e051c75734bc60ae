//! Compaction picker: chooses the segments with the highest share of dead bytes.
//!
//! Source: the greedy cleaner of Rosenblum and Ousterhout, "The Design and Implementation of a
//! Log-Structured File System", 1991.

use crate::ordering::OrderBy;
use crate::store::format::codec::to_u64;
use crate::store::wal::{SegmentInfo, Wal};

/// The percentage of dead bytes at which a segment is worth compacting.
const DEAD_PERCENT: u64 = 40;
/// The threshold when space must be freed. With sidecars, 40 would let the WAL exceed twice its
/// live bytes.
const DEAD_PERCENT_OVER_THRESHOLD: u64 = 30;
/// The threshold while the disk is full or nearly so.
const DEAD_PERCENT_FULL: u64 = 10;
/// The same for a segment with at least [`GAIN_BYTES_MIN`] dead bytes. A node that joins a large
/// cluster takes only a few percent of every segment.
const DEAD_PERCENT_LEAST: u64 = 2;
/// Fewer dead bytes may be used up by the clocks and the padding of a compaction's output.
const GAIN_BYTES_MIN: u64 = 16 * 1024;
/// With a headroom under 1/`CRAMPED_SHARE` of a segment, deletes need whatever can be freed.
const CRAMPED_SHARE: u64 = 4;
/// A cold segment is small if it is under 1/`SMALL_SHARE` of a full segment.
const SMALL_SHARE: u64 = 4;
/// The number of small segments that triggers a merge.
const SMALL_SEGMENTS: usize = 4;
/// The maximum number of input segments (victims) per compaction.
const VICTIMS_MAX: usize = 32;

impl Wal {
    /// Picks the segments to compact: small ones if there are many, then those with the highest
    /// dead share until `wanted` bytes are freed. Their surviving records must fit in one segment
    /// and on the disk.
    pub(in crate::store) fn victims(&self, wanted: u64) -> Vec<u32> {
        if !self.maintenance.has_no_removals() {
            return Vec::new();
        }
        let whole = self.space().segment_bytes();
        let small = whole / SMALL_SHARE;
        let is_small = |held: &SegmentInfo| held.segment.cold && held.segment.bytes < small;
        let mut sealed: Vec<&SegmentInfo> = self
            .segments
            .files
            .values()
            .filter(|held| self.is_sealed(held) && !held.damaged)
            .collect();
        // On a full disk, compact only to free space: an output that fits may be small again.
        let many = sealed.iter().filter(|held| is_small(held)).count() >= SMALL_SEGMENTS;
        let merge = many && !self.full;
        let is_merged = |held: &SegmentInfo| merge && is_small(held);
        let makes_room = |held: &SegmentInfo| {
            wanted < u64::MAX && dead_percent(held) >= DEAD_PERCENT_OVER_THRESHOLD
        };
        sealed.retain(|held| self.is_mostly_dead(held) || makes_room(held) || is_merged(held));
        sealed.order_by_key(|held| std::cmp::Reverse((is_merged(held), dead_percent(held))));
        let stays = |held: &SegmentInfo| held.live + held.tombstones;
        let (stays_max, mut victims) = (self.compaction_bytes_max(), Vec::new());
        let (mut staying, mut free) = (0, 0);
        for held in &sealed {
            if victims.len() == VICTIMS_MAX || (free >= wanted && !is_merged(held)) {
                break;
            }
            if staying + stays(held) <= stays_max.min(whole) {
                staying += stays(held);
                free += held.segment.bytes.saturating_sub(held.live);
                victims.push(held.number());
            } else if !self.full {
                break;
            }
        }
        // A victim whose surviving records exceed one segment is compacted alone.
        if victims.is_empty() {
            let alone = sealed.iter().find(|held| stays(held) <= stays_max);
            victims.extend(alone.map(|held| held.number()));
        }
        victims
    }

    /// Whether a sealed segment has enough dead bytes to be worth compacting by itself.
    pub(in crate::store) fn is_mostly_dead(&self, held: &SegmentInfo) -> bool {
        let capacity = &self.maintenance.capacity;
        // Eviction makes more records dead, so it pays to wait for that.
        let is_short = self.full || capacity.is_tight && !capacity.is_watched;
        if is_short && held.used_and_dead().1 >= GAIN_BYTES_MIN {
            let is_cramped = |bytes| to_u64(bytes) < self.config.segment_bytes / CRAMPED_SHARE;
            if dead_percent(held) >= DEAD_PERCENT_LEAST || self.headroom().is_some_and(is_cramped) {
                return true;
            }
        }
        let worth = if is_short { DEAD_PERCENT_FULL } else { DEAD_PERCENT };
        // Large groups leave the ends of segments unused.
        let is_sparse = !held.segment.cold && held.live < held.segment.bytes / 100 * (100 - worth);
        dead_percent(held) >= worth || capacity.is_tight && is_sparse
    }
}

/// The percentage of dead bytes in a segment.
fn dead_percent(held: &SegmentInfo) -> u64 {
    let (used, dead) = held.used_and_dead();
    (dead * 100).checked_div(used).unwrap_or(100)
}
