//! The dates and the ages of restore points, when any clock may be wrong.
//!
//! The two mistakes to avoid are a date that is too early, because `--at` would restore later
//! writes than it names, and an age that is too great, because the retention would end early.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::tools::backup::directory::listing::Point;

/// Clocks that differ by no more than this agree.
pub(super) const SKEW_MS_MAX: u64 = 5_000;

/// The wall clocks at one moment, in milliseconds since the Unix epoch.
#[derive(Clone, Copy)]
pub(super) struct Readings {
    pub(super) cluster_ms: u64,
    pub(super) host_ms: u64,
}

/// The ages of the full backups. Wall clocks count only at the start; then monotonic time does.
#[derive(Default)]
pub(super) struct Ages {
    /// For each, the monotonic time when it was first seen, and its age then.
    seen: BTreeMap<Point, (Duration, Duration)>,
    has_started: bool,
}

impl Readings {
    /// The cluster's time, but it goes back only as far as the host's clock confirms.
    pub(super) fn date_after(self, previous: Option<&Point>) -> u64 {
        let next_ms = previous.map_or(0, |point| point.time_ms + 1);
        let mut clocks = [self.cluster_ms, self.host_ms].into_iter();
        let steady = clocks.find(|now_ms| now_ms.saturating_add(SKEW_MS_MAX) >= next_ms);
        steady.map_or(self.cluster_ms.max(self.host_ms), |now_ms| now_ms.max(next_ms))
    }
}

impl Ages {
    /// The full backups that are at least `age` old, in their order.
    pub(super) fn older_than(
        &mut self,
        age: Duration,
        points: &[Point],
        readings: Readings,
        now: Duration,
    ) -> Vec<Point> {
        let (now_ms, known) = (readings.cluster_ms.min(readings.host_ms), &self.seen);
        let (mut seen, mut old, mut latest_ms) = (BTreeMap::new(), Vec::new(), 0);
        for &point in points {
            let is_dated = !self.has_started && point.time_ms <= now_ms;
            if is_dated {
                // No point is older than one before it.
                latest_ms = point.time_ms.max(latest_ms);
            }
            if point.is_full {
                let by_date = Duration::from_millis(if is_dated { now_ms - latest_ms } else { 0 });
                let (since, first_age) = known.get(&point).copied().unwrap_or((now, by_date));
                seen.insert(point, (since, first_age));
                old.extend((first_age + now.saturating_sub(since) >= age).then_some(point));
            }
        }
        *self = Self { seen, has_started: true };
        old
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn readings(cluster_s: u64, host_s: u64) -> Readings {
        Readings { cluster_ms: cluster_s * 1_000, host_ms: host_s * 1_000 }
    }

    fn full(number: u64, time_s: u64) -> Point {
        Point { number, time_ms: time_s * 1_000, is_full: true }
    }

    #[test]
    fn a_date_goes_back_only_if_both_clocks_do() {
        for (cluster_s, host_s, date_ms) in
            [(110, 1, 110_000), (99, 900, 100_001), (1, 110, 110_000), (20, 21, 21_000)]
        {
            assert_eq!(readings(cluster_s, host_s).date_after(Some(&full(1, 100))), date_ms);
        }
    }

    #[test]
    fn no_wrong_date_and_no_jump_makes_a_backup_older() {
        let points = [full(1, 100), full(2, 9_000), full(3, 190), full(4, 1)];
        let mut ages = Ages::default();
        let mut count = |readings, now_s| {
            let [age, now] = [50, now_s].map(Duration::from_secs);
            ages.older_than(age, &points, readings, now).len()
        };
        assert_eq!(count(readings(99_000, 200), 0), 1);
        assert_eq!(count(readings(99_000, 99_000), 1), 1);
        assert_eq!(count(readings(0, 0), 40), 3);
        assert_eq!(count(readings(0, 0), 50), 4);
    }
}
