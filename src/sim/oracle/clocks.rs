//! When each wall clock was wrong and by how much, so that a clock fault excuses only what
//! happened while it lasted.

use std::ops::RangeInclusive;

use crate::machines::Hosts;
use crate::machines::clock::WallClock;
use crate::scenario::Place;
use crate::trace::excuses::{Cause, Reason};

pub(crate) const MISJUDGED_EXPIRY: Reason =
    Reason::anomaly("a wrong clock expired a value early or late");
pub(crate) const INVERTED_TIMESTAMPS: Reason =
    Reason::loss("a wrong clock gave a later write an earlier timestamp");

/// After a fast clock is set back, a node's timestamps stay ahead until the time has caught up. If
/// that would take longer than this, the node resets them.
const AHEAD_US_MAX: u64 = 60_000_000;

/// Each state that a clock has had, with the fault that began it.
#[derive(Debug, Default)]
pub(crate) struct Clocks(Vec<(Cause, WallClock)>);

impl Clocks {
    /// Must be called after a fault that may have changed a clock.
    pub(crate) fn observe(&mut self, fault: &'static str, hosts: &Hosts, now_us: u64) {
        for (place, host) in hosts.iter().enumerate() {
            self.set(fault, place, host.clock, now_us);
        }
    }

    fn set(&mut self, fault: &'static str, place: Place, clock: WallClock, now_us: u64) {
        if let Some((cause, last)) = self.0.iter_mut().rfind(|state| state.0.place == Some(place)) {
            if *last == clock {
                return;
            }
            cause.until_us = now_us;
        }
        self.0.push((Cause::new(fault, now_us..=u64::MAX).at(place), clock));
    }

    /// The fault behind the largest error in a period, if any clock was wrong.
    pub(crate) fn wrong_during(&self, period_us: RangeInclusive<u64>) -> Option<Cause> {
        self.worst(period_us).map(|(cause, _)| cause)
    }

    /// The largest error of any clock in a period.
    pub(crate) fn error_us(&self, period_us: RangeInclusive<u64>) -> u64 {
        self.worst(period_us).map_or(0, |(_, error_us)| error_us)
    }

    fn worst(&self, period_us: RangeInclusive<u64>) -> Option<(Cause, u64)> {
        let (from_us, to_us) = period_us.into_inner();
        let begun = self.0.iter().filter(|(cause, _)| cause.from_us <= to_us);
        let errors = begun.map(|&(cause, clock)| {
            let until_us = cause.until_us.min(to_us);
            let error_us = if from_us <= until_us {
                clock.largest_error_us(from_us.max(cause.from_us), until_us)
            } else {
                let ahead_us = clock.ahead_us(until_us);
                if from_us - until_us < ahead_us.min(AHEAD_US_MAX) { ahead_us } else { 0 }
            };
            (cause.until(until_us), error_us)
        });
        errors.filter(|&(_, error_us)| error_us > 0).max_by_key(|&(_, error_us)| error_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_US: u64 = 1_000_000;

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
