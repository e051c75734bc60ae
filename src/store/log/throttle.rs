//! When compactions and surveys work, and how fast.
//!
//! As late as room allows, for what is left alone goes on dying; in short steps with rests, for
//! clients wait for the same disk; but never slower than the log grows. So steps grow with what is
//! appended between them, rests end when space gets scarce, and where that is not enough the next
//! segment waits until compactions have done their part. Source: ours, after the write stalls of
//! LSM trees (Luo and Carey, "On Performance Stability in LSM-based Storage Systems", 2019).

use super::{Log, SegmentInfo};
use crate::store::format::codec::{to_u64, to_usize};
use crate::time::{Mono, Now};

/// Bytes that one step reads or writes: writes of clients wait for no more than what is done with
/// these, which takes well under a millisecond.
pub(in crate::store) const SLICE_BYTES: usize = 64 * 1024;
/// Most bytes of a step, where clients write so much that they wait longer for one another.
const SLICE_BYTES_MAX: usize = 1024 * 1024;
/// Bytes that are read and written for each that is appended. To free one in a log that is half
/// dead takes three: two are read, and one is moved.
const WORK_TIMES: u64 = 4;
/// After each step there is none for so many times the time that it took, ...
const REST_TIMES: u64 = 3;
/// ... but not for longer than this, in milliseconds.
const REST_MS_MAX: u64 = 50;
/// Bytes that the scrub reads in a second at most.
const SCRUB_BYTES_A_SECOND: u64 = 5 * 1024 * 1024;
/// A sidecar waits for calm at most so many times as long as calm takes, ...
const SIDECAR_CALMS: u64 = 6;
/// ... and not at all where a start would have to read more than so many bytes of full segments.
const UNSURVEYED_BYTES_MAX: u64 = 384 * 1024 * 1024;

/// How fast compactions and surveys go.
#[derive(Debug, Default)]
pub(in crate::store) struct Throttle {
    /// When the last step was begun, ...
    begun: Mono,
    /// ... and the bytes that were appended by then.
    appended: u64,
    /// Bytes that it takes to keep up. They follow the load by degrees, for that comes in groups.
    wanted: usize,
    /// Until when there is no step.
    pub(in crate::store) rests_until: Option<Mono>,
    /// Space was scarce after the last step.
    pub(in crate::store) pressed: bool,
    /// Bytes that compactions have yet to read and write for the last segment that was prepared.
    owed: u64,
}

impl Throttle {
    /// A step begins, when so many bytes were appended since the start.
    pub(in crate::store) fn begin_step(&mut self, now: Now, appended: u64) {
        self.begun = now.mono;
        let growth = appended - std::mem::replace(&mut self.appended, appended);
        let last = to_u64(self.slice_bytes());
        self.wanted = to_usize((WORK_TIMES * growth).clamp(last - last / 8, 2 * last));
    }

    /// Bytes that a step should read or write.
    pub(in crate::store) fn slice_bytes(&self) -> usize {
        self.wanted.clamp(SLICE_BYTES, SLICE_BYTES_MAX)
    }

    /// The log has grown by a segment of so many bytes.
    pub(in crate::store) fn owe(&mut self, bytes: u64) {
        self.owed = WORK_TIMES * bytes;
    }

    /// A compaction reads or writes so many bytes.
    pub(in crate::store) fn pay(&mut self, bytes: u64) {
        self.owed = self.owed.saturating_sub(bytes);
    }
}

impl Log {
    /// After a step the disk is left to those who wait for it; unless space gets scarce. The scrub
    /// of `scrubbed` bytes takes its time in any case.
    pub(in crate::store) fn rest(&mut self, now: Now, scrubbed: usize) {
        let took_us = now.mono.0.saturating_sub(self.pace.begun.0);
        self.pace.pressed = self.is_pressed();
        let rest_us = if self.pace.pressed { 0 } else { took_us * REST_TIMES };
        let scrub_us = to_u64(scrubbed) * 1_000_000 / SCRUB_BYTES_A_SECOND;
        let rest_us = rest_us.min(REST_MS_MAX * 1_000).max(scrub_us);
        self.pace.rests_until = (rest_us > 0).then_some(Mono(now.mono.0 + rest_us));
    }

    /// Whether compactions come before everything else.
    pub(in crate::store) fn is_pressed(&self) -> bool {
        self.full || self.space().is_scarce()
    }

    /// Whether the log grows faster than it is compacted, so that the next segment has to wait.
    /// Never for a compaction that waits for writes itself, and never for more than is owed for one
    /// segment: after many deletes there may be work for an hour.
    pub(in crate::store) fn is_outrun(&self) -> bool {
        let goes_on = || match &self.maintenance.compaction {
            Some(compaction) => !compaction.waits_for_writes(),
            None => !self.victims(u64::MAX).is_empty(),
        };
        self.pace.owed > 0 && !self.full && self.is_pressed() && goes_on()
    }

    /// Until when a compaction waits, whatever there is for it; `None` = it does not.
    ///
    /// While keys are written again, more of the old segments dies every moment, and less is left
    /// to be moved. So there is none before most of the room is used that dead records may take.
    pub(in crate::store) fn calm_due(&self, now: Now) -> Option<Mono> {
        let due = self.calm_at();
        (due > now.mono && self.space().crowding_bytes() == 0 && !self.full).then_some(due)
    }

    /// Bytes that a compaction should make free. Where keys are written again, that is no more than
    /// it must: what it leaves alone goes on dying.
    pub(in crate::store) fn wanted_bytes(&self, now: Now) -> u64 {
        if self.calm_at() <= now.mono || self.full {
            u64::MAX
        } else {
            self.space().crowding_bytes()
        }
    }

    /// When a full segment gets its sidecar. Where keys are written again fast, most of it is dead
    /// by then, and it needs none.
    pub(in crate::store) fn sidecar_at(&self, held: &SegmentInfo) -> Mono {
        let lacks = |held: &&SegmentInfo| self.is_sealed(held) && held.sidecar.is_none();
        let unsurveyed: u64 = self.segments.files.values().filter(lacks).map(|held| held.end).sum();
        if unsurveyed > UNSURVEYED_BYTES_MAX {
            return held.filled;
        }
        self.calm_at().min(held.filled.plus_ms(SIDECAR_CALMS * self.config.calm_ms))
    }

    /// When it is calm, if nothing is written until then.
    fn calm_at(&self) -> Mono {
        self.append.last_put.plus_ms(self.config.calm_ms)
    }
}
