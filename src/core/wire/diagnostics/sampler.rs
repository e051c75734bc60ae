//! A bounded random sample of recent events, which estimates how often each has happened.
//!
//! Every event draws a rank, which is at least `n` with probability 2^-n, and is kept if that
//! reaches the level of the current window. A full window raises its level and drops the samples
//! below it. So the counts are exact at low rates, and at high rates nearly every event ends at a
//! comparison, without a lock.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};

use crate::limits::{TOP_SAMPLE_BYTES_MAX, TOP_SAMPLES_MAX};
use crate::time::Mono;
use crate::wire::stats::Tally;

/// The length of a window. Estimates cover the current window and the one before it.
const WINDOW_US: u64 = 10_000_000;

#[derive(Debug)]
pub(in crate::wire) struct Sampler<T> {
    /// The number and the level of the current window. They change only under the lock.
    number: AtomicU64,
    level: AtomicU32,
    /// The previous window and the current one.
    windows: Mutex<[Window<T>; 2]>,
}

#[derive(Debug)]
struct Window<T> {
    level: u32,
    samples: Vec<Sample<T>>,
    bytes: usize,
}

#[derive(Debug)]
struct Sample<T> {
    rank: u32,
    bytes: usize,
    event: T,
}

impl<T> Default for Sampler<T> {
    fn default() -> Self {
        let windows = Mutex::new([Window::new(), Window::new()]);
        Self { number: AtomicU64::new(0), level: AtomicU32::new(0), windows }
    }
}

impl<T: Clone + Ord> Sampler<T> {
    /// Counts an event. Only if it is sampled does `describe` give it, with its bytes on the heap.
    /// `draws` belongs to the calling thread.
    #[inline]
    pub(super) fn offer(&self, now: Mono, draws: &Tally, describe: impl FnOnce() -> (T, usize)) {
        draws.add(1);
        let rank = mix(draws.get()).leading_zeros();
        if rank >= self.level.load(Relaxed) || now.0 / WINDOW_US > self.number.load(Relaxed) {
            let (event, bytes) = describe();
            self.at(now, |[_, current]| current.add(Sample { rank, bytes, event }));
        }
    }

    /// About how often each event has happened in the last [`span_ms`].
    pub(in crate::wire) fn estimates(&self, now: Mono) -> BTreeMap<T, u64> {
        let mut counts = BTreeMap::new();
        self.at(now, |windows| {
            for window in windows {
                for sample in &window.samples {
                    *counts.entry(sample.event.clone()).or_default() +=
                        2_u64.saturating_pow(window.level);
                }
            }
        });
        counts
    }

    /// Works on the windows, after moving them on to `now`.
    fn at(&self, now: Mono, work: impl FnOnce(&mut [Window<T>; 2])) {
        let mut windows = self.windows.lock().unwrap_or_else(PoisonError::into_inner);
        let number = now.0 / WINDOW_US;
        for _ in 0..number.saturating_sub(self.number.fetch_max(number, Relaxed)).min(2) {
            let [previous, current] = &mut *windows;
            *previous = std::mem::replace(current, Window::new());
        }
        work(&mut windows);
        let [_, current] = &*windows;
        self.level.store(current.level, Relaxed);
    }
}

impl<T> Window<T> {
    fn new() -> Self {
        Self { level: 0, samples: Vec::new(), bytes: 0 }
    }

    fn add(&mut self, sample: Sample<T>) {
        if sample.rank < self.level {
            return;
        }
        self.bytes += sample.bytes;
        self.samples.push(sample);
        while self.samples.len() >= TOP_SAMPLES_MAX || self.bytes > TOP_SAMPLE_BYTES_MAX {
            self.level += 1;
            self.samples.retain(|sample| sample.rank >= self.level);
            self.bytes = self.samples.iter().map(|sample| sample.bytes).sum();
        }
    }
}

/// The time that the estimates cover, in milliseconds.
pub(in crate::wire) fn span_ms(now: Mono) -> u64 {
    now.0.min(WINDOW_US + now.0 % WINDOW_US) / 1_000
}

/// Turns a counter into random bits, so that no periodic workload is sampled unevenly. Source: the
/// generator `SplitMix64`.
fn mix(counter: u64) -> u64 {
    let bits = counter.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_events_are_estimated_from_few_samples() {
        let (sampler, draws) = (Sampler::default(), Tally::default());
        let (mut model, mut described) = (BTreeMap::<u64, u64>::new(), 0);
        for step in 0..400_000_u64 {
            // A periodic workload, in which the events 0, 1 and 2 have 1/2, 1/4 and 1/8.
            let event = if step % 8 == 0 { step + 8 } else { step.trailing_zeros().into() };
            *model.entry(event).or_default() += 1;
            sampler.offer(Mono(step), &draws, || {
                described += 1;
                (event, 0)
            });
        }
        let estimates = sampler.estimates(Mono(400_000));
        assert!(estimates.len() <= TOP_SAMPLES_MAX && described < 20_000, "{described}");
        for event in 0..3 {
            assert!(estimates[&event].abs_diff(model[&event]) < model[&event] / 5, "{event}");
        }
    }

    #[test]
    fn large_events_are_bounded_by_their_bytes() {
        let (sampler, draws) = (Sampler::default(), Tally::default());
        for event in 0..1_000 {
            sampler.offer(Mono(0), &draws, || (event, TOP_SAMPLE_BYTES_MAX / 100));
        }
        assert!((25..=100).contains(&sampler.estimates(Mono(0)).len()));
    }

    #[test]
    fn a_quiet_window_after_a_busy_one_is_exact_and_old_events_are_forgotten() {
        let (sampler, draws) = (Sampler::default(), Tally::default());
        for (event, count, window) in [("busy", 100_000, 0), ("quiet", 7, 1)] {
            for _ in 0..count {
                sampler.offer(Mono(window * WINDOW_US), &draws, || (event, 0));
            }
        }
        let at = |window: u64| sampler.estimates(Mono(window * WINDOW_US));
        assert!(at(1).contains_key("busy"));
        assert_eq!(at(2), [("quiet", 7)].into());
        assert!(at(9).is_empty());
        assert_eq!([3_000_000, 25_000_000].map(|us| span_ms(Mono(us))), [3_000, 15_000]);
    }
}
