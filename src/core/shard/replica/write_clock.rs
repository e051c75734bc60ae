//! The clock that timestamps writes, so that a later write wins even if wall clocks differ.
//!
//! A replica that leads a plain write may lack an earlier one, and then only their timestamps order
//! the two. So all nodes timestamp by the fastest wall clock that they know of. They learn it from
//! the control plane's comparisons and from replicated writes, and run it on monotonic time. What
//! they learn is late by one message at most, which is less than an acknowledged write takes.
//!
//! A shard that may not know that clock is *unsure*, and its writes first read a majority and are
//! timestamped above what they find. It is unsure for a moment after it has noticed a faster clock
//! or a member has come or gone, and while it is cut off from a member that others can reach.
//!
//! A reading of a peer's clock is a lease, counted from the question, and a shard is also unsure
//! once a lease has ended. A wall clock that jumps ahead is followed only after the time of a
//! lease. By then every other node has either noticed it or is unsure, however long it was paused.

use crate::bounds::Bound;
use crate::cluster::{Health, View};
use crate::limits::CLOCK_SKEW_MS_MAX;
use crate::marks::sometimes;
use crate::time::{ClockRange, Hlc, Mono, Now};

/// The time in which every node notices a clock that is far behind, in milliseconds. It exceeds the
/// interval of the control plane's comparisons.
const FALLBACK_MS: u64 = 3_000;
/// A lead of up to this many microseconds is within the resolution of wall clocks.
const RESOLUTION_US: i64 = 1_000;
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
    /// Since when a wall clock has been ahead, and its origin then.
    ahead: Option<(Mono, i64)>,
    /// Since when this node's wall clock has been too far behind.
    behind_since: Option<Mono>,
    /// The latest reading of a peer's wall clock, until the next step.
    reported_us: Option<i64>,
    /// The origin of the slowest peer's wall clock, in milliseconds.
    slowest_ms: Option<i64>,
    unsure_until: Mono,
    /// When the first lease on the clock of a reachable member ends.
    lease_end: Option<Mono>,
    is_cut_off: bool,
}

impl WriteClock {
    /// Takes the wall clocks that other members have reported lately.
    pub(crate) fn report(&mut self, range: ClockRange) {
        (self.reported_us, self.slowest_ms) = (Some(range.fastest_us), range.slowest_ms);
        self.lease_end = range.read_since.map(|since| since.plus_ms(Bound::ClockLeaseMs.get()));
    }

    /// The time from which the log backdates its writes. It is `own`, unless a member is too far
    /// behind to follow it: that member's plain writes must still win over log writes.
    pub(crate) fn common_time(&self, own: Hlc, now: Mono) -> Hlc {
        let slowest_ms =
            self.slowest_ms.map(|offset_ms| (now.0 / 1_000).saturating_add_signed(offset_ms));
        let is_left_behind = |ms: &u64| ms.saturating_add(CLOCK_SKEW_MS_MAX) < own.unix_ms();
        slowest_ms.filter(is_left_behind).map_or(own, Hlc::from_unix_ms)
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
        let seen_us = origin_us(hlc.unix_ms() * 1_000 + fraction_us, now.mono);
        let lead_us = self.lead_us(seen_us, now);
        if lead_us > RESOLUTION_US {
            self.doubt(now.mono);
        }
        if lead_us > 0 && is_plausible(seen_us, now) {
            self.set(seen_us, now);
        }
    }

    /// Takes a new view. A member that has come or gone may have a clock that is not known here.
    pub(crate) fn on_view(&mut self, before: Option<&View>, view: &View, now: Mono) {
        let was_reached = |node| before.is_some_and(|before| before.reaches(node));
        if view.members.iter().any(|(&node, member)| member.reachable != was_reached(node)) {
            self.doubt(now);
        }
        let mut unreachable = view.members.values().filter(|member| !member.reachable);
        self.is_cut_off =
            unreachable.any(|member| matches!(member.health, Health::Alive | Health::Suspect));
    }

    /// Whether an acknowledged write may have a later timestamp than [`WriteClock::read`] gives.
    pub(crate) fn is_unsure(&self, now: Mono) -> bool {
        let has_lapsed = self.lease_end.is_some_and(|end| end <= now);
        sometimes!("the reading of a peer's clock was too old to date a write", has_lapsed);
        has_lapsed || self.is_cut_off || now < self.unsure_until
    }

    /// Ends the doubt, as if every node had had time to notice the fastest clock.
    #[cfg(test)]
    pub(crate) fn settle(&mut self) {
        self.unsure_until = Mono(0);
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

    /// Follows one wall clock, if it is ahead.
    fn follow(&mut self, wall_us: i64, now: Now) {
        let lead_us = self.lead_us(wall_us, now);
        if lead_us <= RESOLUTION_US {
            if lead_us > 0 {
                self.set(wall_us, now);
            }
            return;
        }
        let is_lasting = now.mono < self.unsure_until;
        self.doubt(now.mono);
        if !is_plausible(wall_us, now) {
            return;
        }
        match self.ahead.filter(|_| is_lasting) {
            Some((since, first_us)) if now.mono.ms_since(since) >= Bound::ClockLeaseMs.get() => {
                self.ahead = None;
                if self.lead_us(first_us, now) > 0 {
                    self.set(wall_us.min(first_us), now);
                }
            }
            Some(_) => {}
            None => self.ahead = Some((now.mono, wall_us)),
        }
    }

    fn lead_us(&self, other_us: i64, now: Now) -> i64 {
        other_us.saturating_sub(self.origin_us.unwrap_or(0) - decay_us(now))
    }

    fn set(&mut self, origin_us: i64, now: Now) {
        self.origin_us = Some(origin_us.saturating_add(decay_us(now)));
    }

    fn doubt(&mut self, now: Mono) {
        self.unsure_until = now.plus_ms(Bound::ClockLeaseMs.get());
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
        ClockRange { fastest_us, slowest_ms, median: MedianClock::default(), read_since: None }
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
    fn the_log_backdates_from_a_clock_that_is_too_slow_to_follow() {
        let (mut clock, now) = (WriteClock::default(), at(5_000, 0));
        let own = Hlc::from_unix_ms(now.unix_ms);
        for (lag_ms, expected_lag_ms) in [(0, 0), (40_000, 0), (3_600_000, 3_600_000)] {
            clock.report(range(0, Some(now.origin_ms() - lag_ms)));
            assert_eq!(clock.common_time(own, now.mono).unix_ms(), now.unix_ms - expected_lag_ms);
        }
    }

    #[test]
    fn a_clock_that_is_never_contradicted_is_sure() {
        let mut clock = WriteClock::default();
        for ms in (0..100_000).step_by(1_900) {
            let fastest_us = origin_us(at(ms, 0).unix_ms * 1_000, at(ms, 0).mono);
            clock.report(range(fastest_us, None));
            assert_eq!(lead_ms(&mut clock, at(ms, 0)), 0);
            assert!(!clock.is_unsure(at(ms, 0).mono));
        }
    }

    #[test]
    fn a_node_that_hears_nothing_is_unsure_before_a_peer_follows_its_jump() {
        for lease_ms in [Bound::ClockLeaseMs.least(), Bound::ClockLeaseMs.real()] {
            crate::bounds::with(&[(Bound::ClockLeaseMs, lease_ms)], || {
                let (mut paused, mut jumping) = (WriteClock::default(), WriteClock::default());
                paused.report(ClockRange { read_since: Some(Mono(0)), ..range(0, None) });
                jumping.advance(at(0, 0));
                for ms in (0..4_000).step_by(100) {
                    let has_followed = lead_ms(&mut jumping, at(ms, 5_000)) > 0;
                    assert_eq!(paused.is_unsure(at(ms, 0).mono), has_followed, "{ms}");
                }
            });
        }
    }

    #[test]
    fn a_jump_ahead_is_followed_only_when_the_others_have_noticed_it() {
        let mut clock = WriteClock::default();
        clock.advance(at(0, 0));
        for ms in [1_000, 2_000, 3_999] {
            assert_eq!(lead_ms(&mut clock, at(ms, 5_000)), 0);
            assert!(clock.is_unsure(at(ms, 0).mono));
        }
        assert_eq!(lead_ms(&mut clock, at(4_000, 5_000)), 5_000);
        assert_eq!(lead_ms(&mut clock, at(7_000, 0)), 5_000, "it is not set back with the wall");
        assert!(!clock.is_unsure(at(7_000, 0).mono));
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
            assert!(clock.is_unsure(at(10, 0).mono));
        }
    }
}
