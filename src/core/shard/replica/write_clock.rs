//! The clock that timestamps writes, so that a later write usually wins even if wall clocks differ.
//!
//! A replica that leads a plain write may lack an earlier one, and then only their timestamps order
//! the two. So all nodes timestamp by the fastest wall clock that they know of. They learn it from
//! the control plane's comparisons and from replicated writes, and run it on monotonic time.
//!
//! The weaker levels rely on this clock. At `strict` it only keeps writes from being refused
//! (`replication/write/tentative.rs`).

use crate::limits::CLOCK_SKEW_MS_MAX;
use crate::time::{ClockRange, Hlc, Mono, Now};

/// The time in which every node notices a clock that is far behind, in milliseconds. It exceeds the
/// interval of the control plane's comparisons.
const FALLBACK_MS: u64 = 3_000;
/// The clock loses one part in this many while no wall clock confirms it. Otherwise the noise of
/// the nodes' monotonic clocks would push it ever further ahead.
const DECAY: u64 = 10_000;
/// Steps of an [`Hlc`] per microsecond.
const STEPS_PER_US: u64 = 64;

/// Clocks are kept as their *origin*: their reading at monotonic time 0, in microseconds since the
/// Unix epoch.
#[derive(Debug, Default)]
pub(crate) struct WriteClock {
    /// `None` before the first step.
    origin_us: Option<i64>,
    /// Since when this node's wall clock has been too far behind.
    behind_since: Option<Mono>,
    /// The latest reading of a peer's wall clock, until the next step.
    reported_us: Option<i64>,
    /// The origin of the slowest peer's wall clock, in milliseconds.
    slowest_ms: Option<i64>,
}

impl WriteClock {
    /// Takes the wall clocks that other members have reported lately.
    pub(crate) fn report(&mut self, range: ClockRange) {
        (self.reported_us, self.slowest_ms) = (Some(range.fastest_us), range.slowest_ms);
    }

    /// The time from which the log backdates its writes: `own`, or that of a slower member, whose
    /// plain writes must still win over the log's.
    pub(crate) fn common_time(&self, own: Hlc, now: Mono) -> Hlc {
        let slowest_ms =
            self.slowest_ms.map(|offset_ms| (now.0 / 1_000).saturating_add_signed(offset_ms));
        slowest_ms.map_or(own, |ms| own.min(Hlc::from_unix_ms(ms)))
    }

    /// The reading of the slowest wall clock, in milliseconds since the Unix epoch.
    pub(super) fn slowest_unix_ms(&self, now: Now) -> u64 {
        let read = |origin_ms| (now.mono.0 / 1_000).saturating_add_signed(origin_ms);
        self.slowest_ms.map_or(u64::MAX, read).min(now.unix_ms)
    }

    /// Follows the wall clocks. Call it at every step.
    #[inline]
    pub(crate) fn advance(&mut self, now: Now) {
        let own_us = origin_us(now.unix_ms.saturating_mul(1_000), now.mono);
        if self.origin_us.is_none_or(|origin_us| !is_plausible(origin_us - decay_us(now), now)) {
            self.fall_back(own_us, now);
        } else {
            self.behind_since = None;
        }
        self.follow(own_us, now);
        if let Some(reported_us) = self.reported_us.take() {
            self.follow(reported_us, now);
        }
    }

    /// Takes the timestamp of another node's write.
    pub(crate) fn observe(&mut self, hlc: Hlc, now: Now) {
        let fraction_us = ((hlc.0 & 0xffff) / STEPS_PER_US).min(999);
        self.follow(origin_us(hlc.unix_ms() * 1_000 + fraction_us, now.mono), now);
    }

    pub(crate) fn read(&self, now: Now) -> Hlc {
        let origin_us = self.origin_us.unwrap_or(0) - decay_us(now);
        let unix_us = now.mono.0.saturating_add_signed(origin_us);
        Hlc(Hlc::from_unix_ms(unix_us / 1_000).0 + unix_us % 1_000 * STEPS_PER_US)
    }

    /// Returns to this node's wall clock. If that clock is far behind all the others, leaders of
    /// logs must first learn to backdate their writes from it.
    #[cold]
    fn fall_back(&mut self, own_us: i64, now: Now) {
        let is_slowest =
            self.slowest_ms.is_some_and(|ms| !is_plausible(ms.saturating_mul(1_000), now));
        let since = *self.behind_since.get_or_insert(now.mono);
        if self.origin_us.is_none() || !is_slowest || now.mono.ms_since(since) >= FALLBACK_MS {
            self.set(own_us, now);
        }
    }

    /// Follows another clock, if it is ahead.
    fn follow(&mut self, other_us: i64, now: Now) {
        if other_us > self.origin_us.unwrap_or(0) - decay_us(now) && is_plausible(other_us, now) {
            self.set(other_us, now);
        }
    }

    fn set(&mut self, origin_us: i64, now: Now) {
        self.origin_us = Some(origin_us.saturating_add(decay_us(now)));
    }
}

/// The origin of a clock that reads `unix_us` at `now`.
fn origin_us(unix_us: u64, now: Mono) -> i64 {
    i64::try_from(unix_us).unwrap_or(i64::MAX).saturating_sub_unsigned(now.0)
}

/// What the clock has lost since monotonic time 0.
fn decay_us(now: Now) -> i64 {
    (now.mono.0 / DECAY).cast_signed()
}

/// Whether a clock is near enough to this node's wall clock to be followed.
fn is_plausible(other_us: i64, now: Now) -> bool {
    let latest_ms = now.unix_ms.saturating_add(CLOCK_SKEW_MS_MAX);
    other_us <= origin_us(latest_ms.saturating_mul(1_000), now.mono)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::MedianClock;

    const START_MS: u64 = 1_767_225_600_000;

    fn range(fastest_us: i64, slowest_ms: Option<i64>) -> ClockRange {
        ClockRange { fastest_us, slowest_ms, median: MedianClock::default() }
    }

    /// The moment `ms` after the start, on a node whose wall clock is `ahead_ms` ahead.
    fn at(ms: u64, ahead_ms: u64) -> Now {
        Now { mono: Mono(ms * 1_000), unix_ms: START_MS + ms + ahead_ms }
    }

    /// The lead of the clock over true time after a step, to the nearest millisecond.
    fn lead_ms(clock: &mut WriteClock, now: Now) -> u64 {
        clock.advance(now);
        Hlc(clock.read(now).0 + 500 * STEPS_PER_US).unix_ms()
            - at(0, 0).unix_ms
            - now.mono.0 / 1_000
    }

    #[test]
    fn the_log_backdates_from_the_slowest_clock() {
        let (mut clock, now) = (WriteClock::default(), at(5_000, 0));
        let own = Hlc::from_unix_ms(now.unix_ms);
        for (lag_ms, expected_lag_ms) in [(-9_000, 0), (40_000, 40_000), (3_600_000, 3_600_000)] {
            clock.report(range(0, Some(now.origin_ms() - lag_ms)));
            assert_eq!(clock.common_time(own, now.mono).unix_ms(), now.unix_ms - expected_lag_ms);
        }
    }

    #[test]
    fn a_jump_ahead_is_followed_and_not_taken_back() {
        let mut clock = WriteClock::default();
        assert_eq!(lead_ms(&mut clock, at(0, 0)), 0);
        assert_eq!(lead_ms(&mut clock, at(4_000, 5_000)), 5_000);
        assert_eq!(lead_ms(&mut clock, at(7_000, 0)), 5_000);
    }

    #[test]
    fn a_jump_far_behind_all_others_is_followed_only_when_they_have_noticed_it() {
        for (others_ms, kept_ms) in [(3_600_000, 3_600_000), (0, 0)] {
            let (mut clock, slowest_ms) =
                (WriteClock::default(), Some(at(0, others_ms).origin_ms()));
            clock.report(range(0, slowest_ms));
            clock.advance(at(0, 3_600_000));
            assert_eq!(lead_ms(&mut clock, at(1_000, 0)), kept_ms);
            assert_eq!(lead_ms(&mut clock, at(4_000, 0)), 0);
        }
    }

    #[test]
    fn a_timestamp_is_followed_at_once_unless_it_is_far_ahead() {
        for (ahead_ms, followed_ms) in [(5_000, 5_000), (3_600_000, 0)] {
            let mut clock = WriteClock::default();
            clock.advance(at(0, 0));
            clock.observe(Hlc::from_unix_ms(at(0, ahead_ms).unix_ms), at(0, 0));
            assert_eq!(lead_ms(&mut clock, at(10, 0)), followed_ms);
        }
    }
}
