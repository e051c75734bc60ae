//! A histogram of durations with fixed buckets, for one writer at a time.

use super::Tally;

/// The inclusive upper bounds of the buckets, in microseconds. One more bucket takes the rest.
const BOUNDS_US: [u64; 15] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 10_000_000,
];

/// The live counters.
#[derive(Debug, Default)]
pub struct Histogram {
    sum_us: Tally,
    counts: [Tally; BOUNDS_US.len() + 1],
}

/// A reading of one histogram, or the sum of several.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Distribution {
    pub sum_us: u64,
    counts: [u64; BOUNDS_US.len() + 1],
}

impl Histogram {
    pub fn observe(&self, duration_us: u64) {
        let bucket = BOUNDS_US.iter().take_while(|&&bound| bound < duration_us).count();
        self.counts.get(bucket).expect("the last bucket has no bound").add(1);
        self.sum_us.add(duration_us);
    }
}

impl Distribution {
    /// Adds the current counts of `histogram`.
    pub fn add(&mut self, histogram: &Histogram) {
        self.sum_us += histogram.sum_us.get();
        for (total, count) in self.counts.iter_mut().zip(&histogram.counts) {
            *total += count.get();
        }
    }

    /// Each bucket's upper bound in microseconds, and its own count. The last has no bound.
    pub fn buckets(&self) -> impl Iterator<Item = (Option<u64>, u64)> {
        BOUNDS_US.into_iter().map(Some).chain([None]).zip(self.counts)
    }
}
