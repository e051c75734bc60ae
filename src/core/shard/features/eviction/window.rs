//! How many evictions may be under way.
//!
//! Their deletes bypass admission control, and the writes of clients queue behind them. So the
//! window starts small, and grows only as far as deletes stay well within a write's timeout.

use crate::limits::{EVICTIONS_MAX, WRITE_TIMEOUT_MS};
use crate::time::Mono;

const SIZE_FIRST: u64 = 16;
const SIZE_MIN: u64 = 8;
/// The time that a delete should take within one site, in milliseconds.
const TARGET_MS: u64 = WRITE_TIMEOUT_MS as u64 / 4;
/// The round trips to the farthest site that are added to `TARGET_MS`.
const ROUND_TRIPS: u64 = 3;

#[derive(Debug)]
pub(super) struct Window {
    size: u64,
}

/// The conditions under which a delete began.
#[derive(Clone, Copy, Debug)]
pub(super) struct Start {
    at: Mono,
    size: u64,
    /// The deletes under way, including this one.
    load: u64,
    target_ms: u64,
}

impl Default for Window {
    fn default() -> Self {
        Self { size: SIZE_FIRST }
    }
}

impl Window {
    pub(super) fn is_full(&self, evictions: usize) -> bool {
        evictions as u64 >= self.size
    }

    pub(super) fn start(&self, now: Mono, others: usize, round_trip_ms: u64) -> Start {
        let target_ms = TARGET_MS + ROUND_TRIPS * round_trip_ms;
        Start { at: now, size: self.size, load: others as u64 + 1, target_ms }
    }

    pub(super) fn finish(&mut self, start: Start, now: Mono, is_success: bool) {
        let took_ms = now.ms_since(start.at).max(1);
        if took_ms > start.target_ms {
            self.size = (start.size * start.target_ms / took_ms).clamp(SIZE_MIN, self.size);
        } else if is_success && start.load * start.target_ms / took_ms > self.size {
            self.size = (self.size + 1).min(EVICTIONS_MAX as u64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a full window of deletes that end together. Returns how long they took.
    fn round(window: &mut Window, cost_us: u64, round_trip_ms: u64) -> u64 {
        let loads = (0..EVICTIONS_MAX).filter(|&others| !window.is_full(others));
        let starts: Vec<_> = loads.map(|it| window.start(Mono(0), it, round_trip_ms)).collect();
        let took_ms = window.size * cost_us / 1_000 + 2 * round_trip_ms;
        for start in starts {
            window.finish(start, Mono(0).plus_ms(took_ms), true);
        }
        took_ms
    }

    #[test]
    fn the_window_follows_the_cost_of_deletes_and_not_their_distance() {
        let mut window = Window::default();
        assert!((0..20).all(|_| round(&mut window, 10_000, 0) <= TARGET_MS));
        for _ in 0..20 {
            round(&mut window, 100, 300);
        }
        assert!(!window.is_full(EVICTIONS_MAX - 1));
        round(&mut window, 10_000, 0);
        assert_eq!(round(&mut window, 10_000, 0), TARGET_MS);
    }
}
