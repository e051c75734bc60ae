//! The size of a window: the work that can be in flight without raising latency above a target.
//!
//! By Little's law, throughput is the work in flight divided by its latency. After each round of
//! replies the window becomes that throughput times the target. The target is twice the *base*
//! latency, which requests have without load, plus some slack. So distance or a slow fsync makes
//! the window larger, and there is always a queue from which group commit can take a batch.
//!
//! Under lasting load the base cannot be seen. As in TCP BBR, the window then closes briefly every
//! few seconds, to measure it. These *probes* follow the wall clock, so that all shards and nodes
//! drain a shared queue together; otherwise each would take the others' load for distance. If
//! their clocks disagree, latency rises until the largest target stops it.

use super::REVIEW_MS;
use super::demand::{Class, LaneId};
use crate::time::{Mono, Now};

/// The largest window, in units: 160,000 commands a second at a latency of 200 ms.
const UNITS_MAX: u64 = 32_768;
/// A window is at most this many times the load that has been seen to work.
const GROWTH_MAX: u64 = 4;
/// The most queueing delay that a target allows, in microseconds.
const DELAY_US_MAX: u64 = 250_000;
/// The interval between probes, in milliseconds.
const PROBE_INTERVAL_MS: u64 = 4_000;

#[derive(Debug)]
pub(super) struct Window {
    tuning: Tuning,
    units: u64,
    /// `None` until the first reply.
    base_us: Option<u64>,
    /// The mean latency of the last round.
    latency_us: u64,
    round: Round,
    probe: Probe,
}

/// The constants of a class.
#[derive(Clone, Copy, Debug)]
struct Tuning {
    first_units: u64,
    units_min: u64,
    slack_us: u64,
    /// Well below the timeout of its requests.
    target_us_max: u64,
}

/// What one answered request has shown.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) started: Mono,
    pub(super) latency_us: u64,
    pub(super) units: u64,
    /// The units in flight once it had started.
    pub(super) load: u64,
    pub(super) is_success: bool,
}

/// The replies to about one window of work.
#[derive(Debug, Default)]
struct Round {
    latency: Mean,
    /// The units that were in flight at its first reply.
    length: u64,
    peak_load: u64,
    /// The latency of the request that met that load.
    peak_latency_us: u64,
    has_failure: bool,
}

#[derive(Debug, Default)]
struct Probe {
    /// The number of its interval on the wall clock.
    interval: u64,
    /// The requests that start in this time find the queues drained.
    measured: std::ops::Range<Mono>,
    ends: Mono,
    /// The base before it.
    former_base_us: u64,
    /// The most that it may raise the base to.
    base_us_max: u64,
    latency: Mean,
}

/// A mean latency, weighted by units.
#[derive(Debug, Default)]
struct Mean {
    units: u64,
    sum_us: u64,
}

impl Window {
    pub(super) fn new(LaneId { class, is_in_line }: LaneId) -> Self {
        let (first_units, units_min, slack_us, target_us_max) = match class {
            Class::Read => (128, 64, 40_000, 500_000),
            // A bulk load queues at every replica, and a light client may pass several such queues.
            Class::Write => (128, 64, 20_000, 700_000),
            // These share their commits, but only those that have started.
            Class::Spanning if is_in_line => (256, 256, 50_000, 700_000),
            Class::Log | Class::Spanning | Class::Publish => (32, 32, 50_000, 700_000),
            Class::Rewrite => (4, 16, 50_000, 700_000),
            Class::Script => (2, 2, 50_000, 700_000),
            Class::Scan => (32, 8, 100_000, 500_000),
        };
        Self {
            tuning: Tuning { first_units, units_min, slack_us, target_us_max },
            units: first_units,
            base_us: None,
            latency_us: 0,
            round: Round::default(),
            probe: Probe::default(),
        }
    }

    /// The units that may be in flight now.
    pub(super) fn limit(&self, now: Mono) -> u64 {
        if now < self.probe.ends { self.quiet_units() } else { self.units }
    }

    pub(super) fn first_units(&self) -> u64 {
        self.tuning.first_units
    }

    /// A load that causes no queueing to speak of.
    pub(super) fn quiet_units(&self) -> u64 {
        self.tuning.units_min.div_ceil(4)
    }

    /// Whether it has seen a whole round of replies.
    pub(super) fn is_measured(&self) -> bool {
        self.latency_us > 0
    }

    pub(super) fn target_us(&self) -> u64 {
        let base_us = self.base_us.unwrap_or(0);
        let delay_us = (base_us + self.tuning.slack_us).min(DELAY_US_MAX);
        (base_us + delay_us).min(self.tuning.target_us_max)
    }

    /// Begins a probe if one is due. Call it only while the window is full.
    pub(super) fn probe_if_due(&mut self, now: Now) {
        let interval = now.unix_ms / PROBE_INTERVAL_MS;
        let drain_ms = (self.latency_us.min(self.tuning.target_us_max) / 1_000).max(REVIEW_MS);
        let is_due = now.unix_ms % PROBE_INTERVAL_MS <= drain_ms + 4 * REVIEW_MS;
        let base_us = self.base_us.unwrap_or(0);
        let is_choked =
            self.units <= self.tuning.units_min || 4 * self.latency_us > 5 * self.target_us();
        // A long probe costs throughput, so a long base that has been confirmed gets half as many.
        let is_confirmed = base_us > self.tuning.slack_us
            && base_us.abs_diff(self.probe.former_base_us) < base_us / 8;
        let is_needed = is_choked || !is_confirmed || interval.is_multiple_of(2);
        if is_due
            && is_needed
            && interval != self.probe.interval
            && self.latency_us > self.tuning.slack_us / 2
        {
            self.probe = Probe {
                interval,
                measured: now.mono.plus_ms(drain_ms)..now.mono.plus_ms(2 * drain_ms),
                ends: now.mono.plus_ms(5 * drain_ms / 2),
                former_base_us: base_us,
                // One slow moment must not lengthen the queue of a window that works.
                base_us_max: if is_choked { u64::MAX } else { base_us + self.target_us() / 8 },
                latency: Mean::default(),
            };
        }
    }

    /// Takes a reply that came with `load` units in flight. Returns whether it ended a round.
    #[inline(always)]
    pub(super) fn record(&mut self, sample: Sample, load: u64) -> bool {
        if (self.probe.measured.start..self.probe.ends).contains(&sample.started) {
            if sample.is_success && self.probe.measured.contains(&sample.started) {
                self.probe.latency.add(sample);
                self.base_us = Some(self.probe.latency.us().min(self.probe.base_us_max));
            }
            return false;
        }
        if sample.is_success {
            self.base_us.get_or_insert(sample.latency_us);
        }
        let round = &mut self.round;
        if round.latency.units == 0 {
            round.length = load;
        }
        round.latency.add(sample);
        if sample.load >= round.peak_load {
            (round.peak_load, round.peak_latency_us) = (sample.load, sample.latency_us);
        }
        round.has_failure |= !sample.is_success;
        let is_complete = round.latency.units >= round.length;
        if is_complete {
            self.end_round();
        }
        is_complete
    }

    fn end_round(&mut self) {
        let Round { latency, peak_load, peak_latency_us, has_failure, .. } =
            std::mem::take(&mut self.round);
        let (latency_us, is_quiet) = (latency.us(), peak_load <= self.quiet_units());
        if let Some(base_us) = &mut self.base_us
            && !has_failure
            && (is_quiet || latency_us < *base_us)
        {
            *base_us = (3 * *base_us + latency_us) / 4;
        }
        let target_us = self.target_us();
        let units = if latency_us <= target_us {
            // While a queue fills, the mean is below what the peak load causes.
            let fitting = peak_load * target_us / latency_us.max(peak_latency_us);
            // A size that is not used is not known to be safe any more.
            let unproven = self.units.saturating_sub(self.tuning.first_units).div_ceil(8);
            fitting.min(GROWTH_MAX * peak_load).max(self.units - unproven)
        } else if 2 * peak_load >= self.units {
            (peak_load * target_us / latency_us).min(self.units)
        } else {
            // So small a load says little about the throughput.
            self.units / 2
        };
        // Even the usual minimum is too much if it brings requests near their timeouts.
        let safe_units = self.units.max(peak_load) * self.tuning.target_us_max / latency_us;
        let units_min = safe_units.clamp(self.quiet_units(), self.tuning.units_min);
        self.units = units.clamp(units_min, UNITS_MAX);
        self.latency_us = latency_us;
    }
}

impl Mean {
    fn add(&mut self, sample: Sample) {
        self.units += sample.units;
        self.sum_us = self.sum_us.saturating_add(sample.latency_us.saturating_mul(sample.units));
    }

    /// At least 1. There must be a sample.
    fn us(&self) -> u64 {
        (self.sum_us / self.units).max(1)
    }
}
