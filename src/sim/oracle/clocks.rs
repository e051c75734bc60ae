//! When each wall clock was wrong and by how much, so that a clock fault excuses only what
//! happened while it lasted. Values expire by cluster time, which follows a clock's correction only
//! with the next reading, so its errors are recorded too.

use std::ops::RangeInclusive;

use super::order::Span;
use crate::machines::Hosts;
use crate::machines::clock::WallClock;
use crate::scenario::Place;
use crate::trace::excuses::Cause;

/// After a fast clock is set back, a node's timestamps stay ahead until the time has caught up. If
/// that would take longer than this, the node resets them.
const AHEAD_US_MAX: u64 = 60_000_000;

/// Clocks count whole milliseconds.
const STEP_US: u64 = 2_000;

/// A reading of another clock is as uncertain as the slowest round trip that counts, and rounded.
const READING_US: u64 = 2_000_000 + 2 * STEP_US;

/// Each state that a clock has had, with the fault that began it.
type States = Vec<(Cause, WallClock)>;

#[derive(Debug, Default)]
pub(crate) struct Clocks {
    walls: States,
    /// Cluster time, as each node has seen it.
    medians: States,
    /// The last of those states, by place.
    current: Vec<WallClock>,
}

impl Clocks {
    /// Clocks that have never been wrong.
    pub(crate) const RIGHT: Self =
        Self { walls: Vec::new(), medians: Vec::new(), current: Vec::new() };

    /// Must be called after a fault that may have changed a clock.
    pub(crate) fn observe(&mut self, fault: &'static str, hosts: &Hosts, now_us: u64) {
        for (place, host) in hosts.iter().enumerate() {
            self.set(fault, place, host.clock, now_us);
        }
    }

    fn set(&mut self, fault: &'static str, place: Place, clock: WallClock, now_us: u64) {
        change(&mut self.walls, fault, place, clock, now_us);
    }

    /// Records a node's cluster time. Fails if no wall clock has ever been that wrong.
    pub(crate) fn set_median(
        &mut self,
        place: Place,
        clock: WallClock,
        now_us: u64,
    ) -> Result<(), String> {
        self.current.resize(self.current.len().max(place + 1), WallClock::default());
        if std::mem::replace(&mut self.current[place], clock) == clock {
            return Ok(());
        }
        change(&mut self.medians, "wrong clocks", place, clock, now_us);
        let error_us = clock.largest_error_us(now_us, now_us);
        let walls_us = self.wall_error_us(0..=now_us);
        if error_us > walls_us + if walls_us > 0 { READING_US } else { 0 } {
            let node = place + 1;
            return Err(format!(
                "it is {error_us} us off on n{node}, and they at most {walls_us} us"
            ));
        }
        Ok(())
    }

    /// Like `wrong_during`, for timestamps, which cluster time does not affect.
    pub(crate) fn wall_wrong_during(&self, period_us: RangeInclusive<u64>) -> Option<Cause> {
        worst(errors(&self.walls, period_us)).map(|(cause, _)| cause)
    }

    /// The largest error of any wall clock in a period.
    pub(crate) fn wall_error_us(&self, period_us: RangeInclusive<u64>) -> u64 {
        worst(errors(&self.walls, period_us)).map_or(0, |(_, error_us)| error_us)
    }

    /// The lowest cluster time that any node can have had in a period, in milliseconds.
    pub(crate) fn lowest_median_ms(&self, period_us: RangeInclusive<u64>) -> u64 {
        let true_ms = WallClock::default().unix_ms(*period_us.start());
        let error_us = worst(errors(&self.medians, period_us)).map_or(0, |(_, error_us)| error_us);
        true_ms.saturating_sub(error_us / 1_000)
    }

    /// The fault behind the largest error in a period, if any clock was wrong.
    pub(crate) fn wrong_during(&self, period_us: RangeInclusive<u64>) -> Option<Cause> {
        worst(self.errors(period_us)).map(|(cause, _)| cause)
    }

    /// The largest error of any clock in a period.
    pub(crate) fn error_us(&self, period_us: RangeInclusive<u64>) -> u64 {
        worst(self.errors(period_us)).map_or(0, |(_, error_us)| error_us)
    }

    /// From when some node may take a value for expired, and until when some node may show it, if
    /// a call gave it this TTL. A wrong clock counts only if it may have dated the call, or has
    /// shown a time on the other side of the expiry.
    pub(crate) fn expiry(&self, (began_us, ended_us): Span, ttl_us: u64) -> Span {
        let error_us = self.error_us(began_us..=ended_us).saturating_add(STEP_US);
        let first_us = (began_us + ttl_us).saturating_sub(error_us);
        let last_us = ended_us.saturating_add(ttl_us).saturating_add(error_us);
        let early = self.reached_early(began_us.min(first_us), first_us);
        (early.map_or(first_us, |cause| cause.from_us), self.passed_by_all_us(last_us))
    }

    /// The first fault that lasted beyond `since_us`, and may have made a clock show `due_us` too
    /// early. As a cause, it begins when the clock did so.
    pub(crate) fn reached_early(&self, since_us: u64, due_us: u64) -> Option<Cause> {
        let causes = self.errors(since_us..=due_us).map(|(cause, error_us)| Cause {
            from_us: cause.from_us.max(due_us.saturating_sub(error_us)),
            ..cause
        });
        causes.filter(|cause| cause.from_us <= cause.until_us).min_by_key(|cause| cause.from_us)
    }

    /// The last moment at which a clock may show a time up to `due_us`.
    pub(crate) fn passed_by_all_us(&self, due_us: u64) -> u64 {
        let ends_us = self.errors(due_us..=u64::MAX).filter_map(|(cause, error_us)| {
            let end_us = due_us.saturating_add(error_us).min(cause.until_us);
            (cause.from_us <= end_us).then_some(end_us)
        });
        ends_us.fold(due_us, u64::max)
    }

    /// Clocks of which one is off by so much during a period.
    #[cfg(test)]
    pub(crate) fn skewed(skew_ms: i64, (from_us, until_us): Span) -> Self {
        let (mut clocks, mut wrong) = (Self::default(), WallClock::default());
        wrong.skew_ms = skew_ms;
        clocks.set("clock", 0, wrong, from_us);
        clocks.set("heal", 0, WallClock::default(), until_us);
        clocks
    }

    fn errors(&self, period_us: RangeInclusive<u64>) -> impl Iterator<Item = (Cause, u64)> {
        errors(&self.medians, period_us.clone()).chain(errors(&self.walls, period_us))
    }
}

fn change(states: &mut States, fault: &'static str, place: Place, clock: WallClock, now_us: u64) {
    if let Some((cause, last)) = states.iter_mut().rfind(|state| state.0.place == Some(place)) {
        if *last == clock {
            return;
        }
        cause.until_us = now_us;
    }
    states.push((Cause::new(fault, now_us..=u64::MAX).at(place), clock));
}

fn worst(errors: impl Iterator<Item = (Cause, u64)>) -> Option<(Cause, u64)> {
    errors.max_by_key(|&(_, error_us)| error_us)
}

/// The faults that count in a period, each with its largest error there.
fn errors(states: &States, period_us: RangeInclusive<u64>) -> impl Iterator<Item = (Cause, u64)> {
    let (from_us, to_us) = period_us.into_inner();
    let begun = states.iter().filter(move |(cause, _)| cause.from_us <= to_us);
    let errors = begun.map(move |&(cause, clock)| {
        let until_us = cause.until_us.min(to_us);
        let error_us = if from_us <= until_us {
            clock.largest_error_us(from_us.max(cause.from_us), until_us)
        } else {
            let ahead_us = clock.ahead_us(until_us);
            if from_us - until_us < ahead_us.min(AHEAD_US_MAX) { ahead_us } else { 0 }
        };
        (cause.until(until_us), error_us)
    });
    errors.filter(|&(_, error_us)| error_us > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_US: u64 = 1_000_000;

    #[test]
    fn a_clock_moves_an_expiry_only_if_it_dates_the_write_or_crosses_the_expiry() {
        let expiry_s = |skew_ms, from_s: u64, until_s: u64| {
            let clocks = Clocks::skewed(skew_ms, (from_s * SECOND_US, until_s * SECOND_US));
            let (first_us, last_us) =
                clocks.expiry((10 * SECOND_US, 10 * SECOND_US), 20 * SECOND_US);
            (first_us.div_ceil(SECOND_US), last_us / SECOND_US)
        };
        for (skew_ms, from_s, until_s) in [(-60_000, 0, 9), (5_000, 12, 20), (-5_000, 40, 50)] {
            assert_eq!(expiry_s(skew_ms, from_s, until_s), (30, 30));
        }
        assert_eq!(expiry_s(-5_000, 9, 11), (25, 35));
        assert_eq!(expiry_s(60_000, 15, 16), (15, 30));
        assert_eq!(expiry_s(-60_000, 40, 50), (30, 50));
    }

    #[test]
    fn a_clock_fault_counts_only_while_it_lasts() {
        let mut clocks = Clocks::default();
        for (at_s, skew_ms) in [(10, -2_000), (20, 0), (30, 3_000), (40, 0)] {
            let mut clock = WallClock::default();
            clock.skew_ms = skew_ms;
            clocks.set("clock", 0, clock, at_s * SECOND_US);
        }
        let mut frozen = WallClock::default();
        frozen.freeze(50 * SECOND_US, 5 * SECOND_US);
        clocks.set("freeze_clock", 1, frozen, 50 * SECOND_US);

        let periods_s =
            [(0, 9), (9, 11), (21, 29), (0, 35), (42, 43), (44, 49), (49, 59), (56, 99)];
        let errors_ms = periods_s
            .map(|(from_s, to_s)| clocks.error_us(from_s * SECOND_US..=to_s * SECOND_US) / 1_000);
        assert_eq!(errors_ms, [0, 2_000, 0, 3_000, 3_000, 0, 4_999, 0]);
        assert_eq!(
            clocks.wrong_during(0..=25 * SECOND_US),
            Some(Cause::new("clock", 10 * SECOND_US..=20 * SECOND_US).at(0))
        );
    }
}
