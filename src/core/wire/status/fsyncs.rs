//! The recent fsyncs of the WAL. They show a slow disk, and what a slow command has waited for.

use std::collections::VecDeque;

use crate::ordering::OrderBy;
use crate::time::Mono;

const KEPT_MAX: usize = 256;
/// So many fsyncs tell how long one usually takes.
const USUAL_COUNT: usize = 15;
/// The end of an fsync that has not returned.
const OPEN: Mono = Mono(u64::MAX);
/// A disk is judged by at least so many fsyncs, because a pause of the process prolongs one.
const STREAK_MIN: usize = 3;
/// The time that those must take together, in milliseconds.
const STREAK_MS_MIN: u64 = 2_000;
/// Time without an fsync after which the earlier ones say nothing, in milliseconds.
const IDLE_MS: u64 = 10_000;

/// When each began and ended, the oldest first.
#[derive(Debug, Default)]
pub struct Fsyncs(VecDeque<(Mono, Mono)>);

impl Fsyncs {
    pub fn begin(&mut self, now: Mono) {
        let all = &mut self.0;
        if all.len() == KEPT_MAX {
            all.pop_front();
        }
        all.push_back((now, OPEN));
    }

    pub fn end(&mut self, now: Mono) {
        if let Some((_, ended)) = self.0.back_mut() {
            *ended = now;
        }
    }

    /// Whether every fsync has lately taken at least so many milliseconds.
    pub fn are_slower_than(&self, ms: u64, now: Mono) -> bool {
        let all = &self.0;
        let is_recent = all.back().is_some_and(|it| now.ms_since(it.1.min(now)) < IDLE_MS);
        let ended = all.iter().rev().filter(|it| it.1 != OPEN);
        let streak = ended.map(|(began, ended)| ended.ms_since(*began)).take_while(|&it| it >= ms);
        is_recent && streak.clone().count() >= STREAK_MIN && streak.sum::<u64>() >= STREAK_MS_MIN
    }

    /// The median duration of the last few, in microseconds.
    pub fn usual_us(&self) -> Option<u64> {
        let ended = self.0.iter().rev().filter(|it| it.1 != OPEN).take(USUAL_COUNT);
        let mut durations: Vec<u64> = ended.map(|it| it.1.0.saturating_sub(it.0.0)).collect();
        durations.order_by(Ord::cmp);
        durations.get(durations.len() / 2).copied()
    }

    /// The microseconds that a write between these times has waited for the disk: for the fsync
    /// that was running at its start, and for the next one.
    pub(in crate::wire) fn wait_us(&self, from: Mono, to: Mono) -> u64 {
        let all = &self.0;
        let first = all.partition_point(|it| it.1 <= from);
        let count = 1 + usize::from(all.get(first).is_some_and(|it| it.0 < from));
        let overlap = |it: &(Mono, Mono)| it.1.min(to).0.saturating_sub(it.0.max(from).0);
        all.range(first..).take(count).map(overlap).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fsyncs without a gap, and the time at which the last one ended.
    fn taking(durations_ms: &[u64]) -> (Fsyncs, Mono) {
        let (mut fsyncs, mut now) = (Fsyncs::default(), Mono(0));
        for &ms in durations_ms {
            fsyncs.begin(now);
            now = now.plus_ms(ms);
            fsyncs.end(now);
        }
        (fsyncs, now)
    }

    #[test]
    fn only_a_long_and_recent_streak_makes_a_disk_slow() {
        let is_slow = |durations_ms: &[u64], idle_ms| {
            let (fsyncs, now) = taking(durations_ms);
            fsyncs.are_slower_than(200, now.plus_ms(idle_ms))
        };
        assert!(is_slow(&[1, 700, 700, 700], 0));
        assert!(!is_slow(&[700, 700, 700], IDLE_MS));
        assert!(!is_slow(&[700, 700, 700, 1], 0));
        assert!(!is_slow(&[300, 300, 300], 0));
        assert!(!is_slow(&[1, 1, 60_000], 0));
    }

    #[test]
    fn a_write_waits_for_the_running_fsync_and_its_own() {
        let (mut fsyncs, now) = taking(&[10, 20, 30, 40]);
        assert_eq!(fsyncs.wait_us(Mono(15_000), now), 45_000);
        fsyncs.begin(now);
        assert_eq!(fsyncs.wait_us(now, now.plus_ms(5)), 5_000);
    }
}
