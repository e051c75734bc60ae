//! The WAL's space amplification target and segment sizing.
//!
//! The target is twice the live bytes. Some segments are always in progress (active, spare, or
//! compaction output), and their space is not available for letting dead records accumulate before
//! a compaction. So segments are a small fraction of the store, and grow with it up to the
//! configured size. Only a store under half that size may exceed the target: a few large segments
//! take little disk space, and its records then rarely need to be copied.
//!
//! A new segment is 1/24 of the live bytes, between a minimum and `segment_bytes`, and at most an
//! eighth of `memory_bytes`. An overwritten store smaller than half of that limit gets full-size
//! segments, which leave almost nothing to copy, if the disk has room for four.
//!
//! During a mass delete, the target stays where it was before. A target that fell with the live
//! bytes would make compaction copy the records that are deleted next.

use super::Wal;
use crate::limits::{RESERVE_SEGMENTS, SEGMENT_BYTES_FIRST};
use crate::time::{Mono, Now};

/// A new segment is 1/`SEGMENT_SHARE` of the live bytes.
const SEGMENT_SHARE: u64 = 24;
/// The segments in progress at once: active, spare, compaction input and compaction output.
const WORKING_SEGMENTS: u64 = 4;
/// The segments in progress when no compaction is needed, plus one.
const THRESHOLD_SEGMENTS: u64 = 3;
/// A mass delete removes at least 1/`MASS_DELETE_SHARE` of a segment in every `calm_ms`.
const MASS_DELETE_SHARE: u64 = 8;

/// The bytes of live records, sampled every `calm_ms`.
#[derive(Debug, Default)]
pub(in crate::store) struct LiveSamples {
    due: Mono,
    last: u64,
    /// The last sample that a mass delete had not lowered.
    peak: u64,
}

/// The WAL's disk usage, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::store) struct Space {
    segments: u64,
    sidecars: u64,
    live: u64,
    /// Commits of cold segments, which count as live.
    commits: u64,
    /// The bytes of live records before the current mass delete, or else a moment ago.
    peak: u64,
    /// The maximum segment size, exceeded only for an oversized group.
    longest: u64,
    /// Whether the disk is too small for two such segments besides its reserve.
    is_cramped: bool,
}

impl Wal {
    /// The current disk usage.
    pub(in crate::store) fn space(&self) -> Space {
        let longest = self.config.segment_bytes;
        let is_cramped = self.maintenance.has_less_free_than((RESERVE_SEGMENTS + 2) * longest);
        let peak = self.maintenance.live_samples.peak;
        let mut space = Space { peak, longest, is_cramped, ..Space::default() };
        for held in self.segments.files.values() {
            space.segments += held.segment.bytes;
            space.sidecars += held.sidecar.unwrap_or(0);
            space.live += held.live;
            space.commits += held.commits.min(held.live);
        }
        space
    }

    /// Takes a sample if one is due. It needs no timer, because an idle WAL is compacted anyway.
    pub(in crate::store) fn sample_live_bytes(&mut self, now: Now) {
        if now.mono < self.maintenance.live_samples.due {
            return;
        }
        let (space, samples) = (self.space(), &mut self.maintenance.live_samples);
        let live = space.records();
        if samples.last < live + space.segment_bytes() / MASS_DELETE_SHARE {
            samples.peak = live;
        }
        (samples.last, samples.due) = (live, now.mono.plus_ms(self.config.calm_ms));
    }
}

impl Space {
    /// The size for a segment created now.
    pub(in crate::store) fn segment_bytes(self) -> u64 {
        let share = (self.records() / SEGMENT_SHARE).max(SEGMENT_BYTES_FIRST).min(self.longest);
        // Only once it is over its target: it may be a large store that is still being loaded.
        let stays_small = self.records() < self.longest / 2 && self.segments > self.room(share);
        if stays_small && !self.is_cramped { self.longest } else { share }
    }

    /// The bytes by which segments and sidecars exceed the compaction threshold.
    pub(in crate::store) fn excess_bytes(self) -> u64 {
        (self.segments + self.sidecars).saturating_sub(self.room(self.segment_bytes()))
    }

    /// Whether space is scarce: dead bytes exceed live bytes, not counting the segments in
    /// progress.
    pub(in crate::store) fn is_scarce(self) -> bool {
        let live = self.live.max(self.peak);
        self.segments > 2 * live + WORKING_SEGMENTS * self.segment_bytes()
    }

    /// The disk usage at which compaction starts, chosen so that the WAL stays within twice its
    /// live bytes until it finishes. A store with few segments cannot meet that, and is allowed
    /// dead bytes of half its live bytes in addition to the segments in progress.
    fn room(self, segment_bytes: u64) -> u64 {
        let live = self.records().max(self.peak);
        let under_way = WORKING_SEGMENTS * segment_bytes.max(live / SEGMENT_SHARE);
        let least = live + live / 2 + THRESHOLD_SEGMENTS * segment_bytes;
        (2 * live).saturating_sub(under_way).max(least)
    }

    /// The bytes of segments and sidecars.
    pub(super) fn file_bytes(self) -> u64 {
        self.segments + self.sidecars
    }

    pub(super) fn records(self) -> u64 {
        self.live - self.commits
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::SEGMENT_BYTES;

    const MIB: u64 = 1024 * 1024;

    fn space(live_mib: u64, segments_mib: u64) -> Space {
        let (live, segments) = (live_mib * MIB, segments_mib * MIB);
        Space { live, segments, longest: SEGMENT_BYTES, ..Space::default() }
    }

    #[test]
    fn segments_grow_with_the_store_up_to_the_setting() {
        let mib = |live| space(live, live + 16).segment_bytes() / MIB;
        assert_eq!([0, 20, 192, 480, 1_536, 100_000].map(mib), [8, 8, 8, 20, 64, 64]);
        assert_eq!(Space { longest: MIB, ..space(480, 500) }.segment_bytes(), MIB);
    }

    /// Regression: with 64 MiB segments from the start, a million keys took more than twice their
    /// live bytes.
    #[test]
    fn compaction_starts_early_enough_to_stay_within_twice_the_live_bytes() {
        for live in [128, 175, 400, 1_536, 100_000] {
            let under_way = THRESHOLD_SEGMENTS * space(live, 2 * live).segment_bytes() / MIB;
            assert!(space(live, 2 * live - under_way).excess_bytes() > 0, "{live} MiB");
            assert_eq!(space(live, live + live / 2).excess_bytes(), 0, "{live} MiB");
        }
    }

    #[test]
    fn a_small_store_that_is_overwritten_gets_long_segments_instead_of_compactions() {
        let excess = space(20, 56);
        assert_eq!((excess.segment_bytes(), excess.excess_bytes()), (SEGMENT_BYTES, 0));
        assert!(space(20, 256).excess_bytes() > 0);
        assert_eq!(space(40, 256).segment_bytes(), SEGMENT_BYTES_FIRST);
        assert_eq!(Space { is_cramped: true, ..excess }.segment_bytes(), SEGMENT_BYTES_FIRST);
    }
}
