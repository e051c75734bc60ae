//! Monotonic time, wall-clock time, and the hybrid logical clock (HLC).
//!
//! Monotonic time never goes back and is used for every deadline and timer. Wall-clock time may
//! jump, and is used only for display, expiry and the HLC. Both are inputs to the core: only the
//! shell reads a clock.
//!
//! TTLs are set and judged by *cluster time*, the median of the members' wall clocks
//! ([`MedianClock`]), so that they mean the same on every node.

use serde::{Deserialize, Serialize};

use crate::limits::CLOCK_SKEW_MS_MAX;

/// Monotonic time of one process, in microseconds since an arbitrary start.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Mono(pub u64);

impl Mono {
    /// This instant plus `ms` milliseconds.
    #[must_use]
    pub fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms.saturating_mul(1_000)))
    }

    /// Milliseconds from `earlier` to this instant, rounded down; 0 if `earlier` is later.
    pub fn ms_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0) / 1_000
    }
}

/// The earliest of some deadlines. It runs in every turn, so it compares plain numbers.
#[inline]
pub(crate) fn earliest<const N: usize>(deadlines: [Option<Mono>; N]) -> Option<Mono> {
    let first = deadlines.iter().fold(u64::MAX, |first, it| it.map_or(first, |at| first.min(at.0)));
    (first < u64::MAX).then_some(Mono(first))
}

/// The current time, which the shell passes to the core at each step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Monotonic time, which never goes back.
    pub mono: Mono,
    /// Milliseconds since the Unix epoch; may jump in both directions.
    pub unix_ms: u64,
}

impl Now {
    /// The wall-clock time at monotonic time 0, in milliseconds. It changes only when the wall
    /// clock jumps or drifts.
    pub(crate) fn origin_ms(self) -> i64 {
        i64::try_from(self.unix_ms).unwrap_or(i64::MAX).saturating_sub_unsigned(self.mono.0 / 1_000)
    }
}

/// The other members' wall clocks, each as its reading at monotonic time 0.
#[derive(Clone, Copy, Debug)]
pub struct ClockRange {
    /// A lower bound of the fastest one, in microseconds; `i64::MIN` without new answers.
    pub(crate) fastest_us: i64,
    /// The slowest one in milliseconds, if any has been read accurately.
    pub(crate) slowest_ms: Option<i64>,
    pub(crate) median: MedianClock,
}

/// Cluster time: the latest time that a majority of the known wall clocks has reached, the local
/// one included.
///
/// It holds the [origins](Now::origin_ms) of the two clocks between which the local one would be
/// that median, so it stays right when the local clock jumps. Another clock is known only to within
/// a round trip, so there is one pair for the lower bounds of the readings and one for the upper.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MedianClock(pub(crate) [[i64; 2]; 2]);

/// What cluster time may be at an instant, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterTime {
    /// Shards set and judge expiry times by this bound, so they remove no value early.
    pub earliest_ms: u64,
    /// Connections count the rest of a TTL from this bound, so they report no more than was set.
    pub latest_ms: u64,
}

impl Default for MedianClock {
    fn default() -> Self {
        Self::of(&[])
    }
}

impl MedianClock {
    /// `bounds` has the least and the greatest origin that each other member's clock can have.
    pub(crate) fn of(bounds: &[[i64; 2]]) -> Self {
        Self([0, 1].map(|side| {
            let mut origins: Vec<i64> = bounds.iter().map(|bounds| bounds[side]).collect();
            origins.sort_unstable();
            let middle = origins.len() / 2;
            let low_ms = middle.checked_sub(1).map_or(i64::MIN, |below| origins[below]);
            [low_ms, origins.get(middle).copied().unwrap_or(i64::MAX)]
        }))
    }

    /// Its reading. If the local clock may be the median, that is the reading: synchronized clocks
    /// are more exact than any comparison of them.
    #[inline]
    pub(crate) fn read(self, now: Now) -> ClusterTime {
        let read = |origin_ms| (now.mono.0 / 1_000).saturating_add_signed(origin_ms);
        let clamp = |[low_ms, high_ms]: [i64; 2]| now.unix_ms.max(read(low_ms)).min(read(high_ms));
        let (earliest_ms, latest_ms) = (clamp(self.0[0]), clamp(self.0[1]));
        if (earliest_ms..=latest_ms).contains(&now.unix_ms) {
            ClusterTime { earliest_ms: now.unix_ms, latest_ms: now.unix_ms }
        } else {
            ClusterTime { earliest_ms, latest_ms }
        }
    }
}

/// What the other members' clocks say about the local wall clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClockCheck {
    /// No majority can judge it, so it is trusted.
    #[default]
    Unjudged,
    /// The node has just started, and waits for the others' clocks.
    Pending,
    /// It is trusted while its [origin](Now::origin_ms) lies in this range.
    Between(i64, i64),
}

impl ClockCheck {
    /// Whether a majority contradicts this reading of the clock.
    pub(crate) fn is_suspect(self, now: Now) -> bool {
        matches!(self, Self::Between(low, high) if !(low..=high).contains(&now.origin_ms()))
    }

    /// Whether a majority agrees with this reading of the clock.
    pub(crate) fn confirms(self, now: Now) -> bool {
        matches!(self, Self::Between(..)) && !self.is_suspect(now)
    }

    /// Whether values may be purged by this reading of the clock.
    pub(crate) fn allows_purge(self, now: Now) -> bool {
        self != Self::Pending && !self.is_suspect(now)
    }
}

/// A hybrid logical timestamp: 48 bits of milliseconds since the Unix epoch, 16 bits of counter.
///
/// It orders versions for display and dates expiry. It never decides causality.
/// Source: Kulkarni et al., "Logical Physical Clocks", OPODIS 2014.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Hlc(pub u64);

impl Hlc {
    /// The wall-clock half, in milliseconds since the Unix epoch.
    pub fn unix_ms(self) -> u64 {
        self.0 >> 16
    }

    /// The first timestamp of a millisecond.
    pub fn from_unix_ms(unix_ms: u64) -> Self {
        Self(unix_ms << 16)
    }
}

/// Maximum clock skew: how far a received timestamp may be ahead of the local wall clock and still
/// be adopted, in milliseconds.
pub const SKEW_MS_MAX: u64 = 500;

/// The hybrid clock of one shard or control plane.
#[derive(Clone, Debug, Default)]
pub struct HlcClock {
    latest: Hlc,
}

impl HlcClock {
    /// A new timestamp, larger than every one issued or adopted before.
    pub fn tick(&mut self, now: Now) -> Hlc {
        let next = Hlc(self.latest.0 + 1);
        self.latest = next.max(Hlc::from_unix_ms(now.unix_ms));
        self.latest
    }

    /// Advances the clock past a remote timestamp. Returns `false` and ignores it if it is more
    /// than [`SKEW_MS_MAX`] ahead of the wall clock, which means that one of the clocks is wrong.
    pub fn observe(&mut self, seen: Hlc, now: Now) -> bool {
        if seen.unix_ms() > now.unix_ms.saturating_add(SKEW_MS_MAX) {
            return false;
        }
        self.latest = self.latest.max(seen);
        true
    }

    /// Whether the wall clock was set back by so much that it would not catch up soon.
    pub(crate) fn is_far_ahead(&self, now: Now) -> bool {
        self.latest.unix_ms() > now.unix_ms.saturating_add(CLOCK_SKEW_MS_MAX)
    }

    /// Forgets all earlier timestamps, as a restart does.
    pub(crate) fn reset(&mut self) {
        self.latest = Hlc::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_advances_while_the_wall_clock_stops_or_jumps_back() {
        let mut clock = HlcClock::default();
        let mut last = Hlc::default();
        for unix_ms in [1_000, 1_000, 1_001, 500, 500, 2_000] {
            let next = clock.tick(Now { mono: Mono(0), unix_ms });
            assert!(next > last);
            last = next;
        }
        assert_eq!(last.unix_ms(), 2_000);
    }

    #[test]
    fn a_timestamp_far_ahead_is_not_adopted() {
        let mut clock = HlcClock::default();
        let now = Now { mono: Mono(0), unix_ms: 1_000 };
        assert!(!clock.observe(Hlc::from_unix_ms(1_000 + SKEW_MS_MAX + 1), now));
        assert!(clock.observe(Hlc::from_unix_ms(1_000 + SKEW_MS_MAX), now));
        assert!(clock.tick(now) > Hlc::from_unix_ms(1_000 + SKEW_MS_MAX));
    }
}
