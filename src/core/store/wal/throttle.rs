//! Throttling of compactions and segment scans, and write stalls.
//!
//! Compaction runs as late as space allows, because more records die the longer it waits. It runs
//! in short steps with pauses, because clients share the disk, but never slower than the WAL grows.
//! So the step size follows the append rate, and pauses stop when space is scarce. If that is not
//! enough, the next segment is withheld until compaction catches up, which applies backpressure to
//! writes. Source: adapted from the write stalls of LSM trees (Luo and Carey, "On Performance
//! Stability in LSM-based Storage Systems", 2019).
//!
//! When compaction runs:
//!
//! * Under writes, it starts when segments and sidecars come within four segments (or a sixth of
//!   the live bytes) of the target, and exceed 1.5 times the live bytes plus three segments. It
//!   takes as many segments as it needs, most dead bytes first, down to 30 % dead.
//! * After `COMPACTION_IDLE_MS` without a write, it takes every segment that is 40 % dead. After 30
//!   s it also takes the active segment, if that is mostly dead.
//!
//! A step moves 64 KiB to 1 MiB, and the pause after it is three times as long as the step. Pauses
//! stop once segments exceed twice the live bytes plus four segments. During a write stall,
//! compaction must read and move four segments' worth for each new segment.
//!
//! A sidecar is written after a minute, after `COMPACTION_IDLE_MS` without a write, or at once if
//! over 384 MiB of segments lack one. A segment that is 40 % dead by then gets none.

use super::{SegmentInfo, Wal};
use crate::store::format::codec::{to_u64, to_usize};
use crate::time::{Mono, Now};

/// The bytes that one step reads or writes. Client writes wait for at most one step, which takes
/// well under a millisecond.
pub(in crate::store) const SLICE_BYTES: usize = 64 * 1024;
/// The largest step, used under write loads so heavy that clients wait longer for each other
/// anyway.
const SLICE_BYTES_MAX: usize = 1024 * 1024;
/// Bytes of compaction I/O per byte appended. Freeing one byte in a half-dead WAL takes three: two
/// read and one written.
const WORK_TIMES: u64 = 4;
/// The pause after each step, as a multiple of the step's duration.
const PAUSE_TIMES: u64 = 3;
/// The maximum pause, in milliseconds.
const PAUSE_MS_MAX: u64 = 50;
/// The scrub's maximum read rate.
const SCRUB_BYTES_PER_S: u64 = 5 * 1024 * 1024;
/// A sidecar waits for an idle WAL for at most this multiple of `calm_ms`.
const SIDECAR_IDLE_TIMES: u64 = 6;
/// Sidecars do not wait at all if recovery would have to read more than this many bytes of sealed
/// segments.
const UNINDEXED_BYTES_MAX: u64 = 384 * 1024 * 1024;

/// The rate control for compactions and segment scans.
#[derive(Debug, Default)]
pub(in crate::store) struct Throttle {
    /// When the last step started.
    begun: Mono,
    /// The total bytes appended when the last step started.
    appended: u64,
    /// The step size needed to keep up. It adapts gradually, because appends come in bursts.
    wanted: usize,
    /// The end of the current pause.
    pub(in crate::store) paused_until: Option<Mono>,
    /// Space was scarce after the last step.
    pub(in crate::store) under_pressure: bool,
    /// The compaction I/O still owed for the last prepared segment, in bytes.
    debt_bytes: u64,
}

impl Throttle {
    /// Starts a step; `appended` is the total bytes appended since startup.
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

    /// Sets the compaction debt for a new segment of `bytes` bytes.
    pub(in crate::store) fn set_debt(&mut self, bytes: u64) {
        self.debt_bytes = WORK_TIMES * bytes;
    }

    /// Credits `bytes` of compaction I/O against the debt.
    pub(in crate::store) fn reduce_debt(&mut self, bytes: u64) {
        self.debt_bytes = self.debt_bytes.saturating_sub(bytes);
    }
}

impl Wal {
    /// Pauses after a step to leave the disk to clients, unless space is scarce. A scrub of
    /// `scrubbed` bytes always keeps to its rate limit.
    pub(in crate::store) fn rest(&mut self, now: Now, scrubbed: usize) {
        let took_us = now.mono.0.saturating_sub(self.throttle.begun.0);
        self.throttle.under_pressure = self.is_under_pressure();
        let pause_us = if self.throttle.under_pressure { 0 } else { took_us * PAUSE_TIMES };
        let scrub_us = to_u64(scrubbed) * 1_000_000 / SCRUB_BYTES_PER_S;
        let pause_us = pause_us.min(PAUSE_MS_MAX * 1_000).max(scrub_us);
        self.throttle.paused_until = (pause_us > 0).then_some(Mono(now.mono.0 + pause_us));
    }

    /// Whether space is so scarce that compaction has top priority.
    pub(in crate::store) fn is_under_pressure(&self) -> bool {
        self.needs_space() || self.space().is_scarce()
    }

    /// Whether writes outpace compaction, so the next segment must wait (a write stall). Never true
    /// while the compaction itself waits for writes. The stall lasts for at most one segment's
    /// debt, because mass deletes can leave an hour of compaction work.
    pub(in crate::store) fn must_stall_writes(&self) -> bool {
        let continues = || match &self.maintenance.compaction {
            Some(compaction) => !compaction.waits_for_writes(),
            None => !self.victims(u64::MAX).is_empty(),
        };
        self.throttle.debt_bytes > 0 && !self.full && self.is_under_pressure() && continues()
    }

    /// The time until which compaction is deferred; `None` if it is not.
    ///
    /// Under overwrites, old segments keep losing live records, so waiting leaves less to copy.
    /// Compaction is therefore deferred until most of the space allowed for dead records is used.
    pub(in crate::store) fn idle_due(&self, now: Now) -> Option<Mono> {
        let due = self.idle_at();
        (due > now.mono && self.space().excess_bytes() == 0 && !self.needs_space()).then_some(due)
    }

    /// The bytes that a compaction should free. Under write load this is the minimum necessary,
    /// because the segments left alone keep losing live records.
    pub(in crate::store) fn wanted_bytes(&self, now: Now) -> u64 {
        if self.idle_at() <= now.mono || self.needs_space() {
            u64::MAX
        } else {
            self.space().excess_bytes()
        }
    }

    /// When to build a sealed segment's sidecar. Under fast overwrites the segment is mostly dead
    /// by then, and needs none.
    pub(in crate::store) fn sidecar_at(&self, held: &SegmentInfo) -> Mono {
        let lacks = |held: &&SegmentInfo| self.is_sealed(held) && held.sidecar.is_none();
        let unindexed: u64 = self.segments.files.values().filter(lacks).map(|held| held.end).sum();
        if unindexed > UNINDEXED_BYTES_MAX {
            return held.filled;
        }
        self.idle_at().min(held.filled.plus_ms(SIDECAR_IDLE_TIMES * self.config.calm_ms))
    }

    /// When the WAL counts as idle, if nothing is written before then.
    fn idle_at(&self) -> Mono {
        self.append.last_put.plus_ms(self.config.calm_ms)
    }
}
