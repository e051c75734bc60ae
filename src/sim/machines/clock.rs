//! A host's simulated wall clock, which may be skewed, drift or freeze. The monotonic clock is
//! separate and always correct.

use peerage_core::time::ClusterTime;

/// Unix time at which every simulation begins, in milliseconds: 2026-01-01T00:00:00Z.
pub(crate) const UNIX_MS_START: u64 = 1_767_225_600_000;

/// A wall clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WallClock {
    /// Offset from true time, in milliseconds.
    pub(crate) skew_ms: i64,
    /// Start time and rate of the drift, in parts per million.
    drift: (u64, i64),
    /// Start and end time of a freeze.
    frozen: Option<(u64, u64)>,
}

impl WallClock {
    /// A clock that shows the bound of `time` that is further from the true time.
    pub(crate) fn furthest_off(time: ClusterTime, now_us: u64) -> Self {
        let skew_ms = |ms: u64| ms.cast_signed() - Self::default().unix_ms(now_us).cast_signed();
        let (early_ms, late_ms) = (skew_ms(time.earliest_ms), skew_ms(time.latest_ms));
        Self { skew_ms: if -early_ms > late_ms { early_ms } else { late_ms }, ..Self::default() }
    }

    /// Sets the drift from now on, in parts per million.
    pub(crate) fn drift(&mut self, now_us: u64, ppm: i64) {
        self.skew_ms += self.gained_ms(now_us);
        self.drift = (now_us, ppm);
    }

    /// Freezes the clock for `span_us`.
    pub(crate) fn freeze(&mut self, now_us: u64, span_us: u64) {
        self.frozen = Some((now_us, now_us + span_us));
    }

    /// The clock's reading, in milliseconds since the Unix epoch.
    pub(crate) fn unix_ms(&self, now_us: u64) -> u64 {
        let seen_us = match self.frozen {
            Some((from_us, until_us)) if now_us < until_us => from_us.min(now_us),
            Some(_) | None => now_us,
        };
        let right = UNIX_MS_START + seen_us / 1_000;
        right.saturating_add_signed(self.skew_ms + self.gained_ms(seen_us))
    }

    /// By how much the clock is ahead of the true time.
    pub(crate) fn ahead_us(&self, now_us: u64) -> u64 {
        self.unix_ms(now_us).saturating_sub(Self::default().unix_ms(now_us)).saturating_mul(1_000)
    }

    /// The largest error between two times. It lies at one of them, or at the end of a freeze.
    pub(crate) fn largest_error_us(&self, from_us: u64, to_us: u64) -> u64 {
        let thaw_us = self.frozen.map_or(from_us, |(_, until_us)| until_us);
        let times_us = [from_us, thaw_us.saturating_sub(1), thaw_us, to_us];
        let errors_ms = times_us
            .map(|at_us| at_us.clamp(from_us, to_us))
            .map(|at_us| self.unix_ms(at_us).abs_diff(Self::default().unix_ms(at_us)));
        errors_ms.into_iter().max().unwrap_or(0).saturating_mul(1_000)
    }

    fn gained_ms(&self, now_us: u64) -> i64 {
        let (since_us, ppm) = self.drift;
        let span_ms = i64::try_from(now_us.saturating_sub(since_us) / 1_000).unwrap_or(i64::MAX);
        span_ms.saturating_mul(ppm) / 1_000_000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_drifts_freezes_and_catches_up() {
        let mut clock = WallClock::default();
        let second = 1_000_000;
        let shown = |clock: &WallClock, now_us| clock.unix_ms(now_us) - UNIX_MS_START;
        clock.drift(0, 50_000);
        assert_eq!(shown(&clock, 100 * second), 105_000);
        clock.drift(100 * second, 0);
        assert_eq!(shown(&clock, 200 * second), 205_000);
        clock.freeze(200 * second, 10 * second);
        assert_eq!(shown(&clock, 209 * second), 205_000);
        assert_eq!(shown(&clock, 211 * second), 216_000);
    }
}
