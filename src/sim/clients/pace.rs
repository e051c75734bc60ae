//! When clients send their requests, so that a run spends its CPU time on those that test the most.
//!
//! Faults stall or refuse clients for much of a run, and one more refusal from a cluster that is
//! down shows nothing new. With `catch_up_per_s`, a random client backs off while its operations
//! fail, and makes up for them in a burst once they succeed. So the load is highest while nodes
//! recover, and the next fault finds writes in flight.
//!
//! With `frugal`, clients leave out most of two costly kinds of request. Those choices depend only
//! on the seed, the time and the planned faults, so that a recorded run replays identically.

use rand::RngExt as _;

use crate::machines::{Env, Family};
use crate::scenario::options::Options;

/// A client that is catching up divides its pauses by this.
const BURST_FACTOR: u64 = 16;
/// A client that backs off doubles its pauses at most so many times.
const DOUBLINGS_MAX: u32 = 2;
/// Frugal clients repeat one in so many of the writes that were acknowledged at once.
const REPEATS_ONE_IN: u32 = 4;
/// They run at full speed for so long before and after each planned fault.
const BEFORE_FAULT_US: u64 = 300_000;
const AFTER_FAULT_US: u64 = 1_500_000;
/// At other times they run only at the start of each second, together, so that they still compete.
const ACTIVE_US: u64 = 250_000;
/// The random-stream key for the choice to repeat a write.
const REPEAT: u64 = 0x7265_7065_6174;

/// How the operations of one client have fared. Only the first attempt of each counts.
#[derive(Debug, Default)]
pub(super) struct Pace {
    successes: u64,
    /// The operations that have begun since the last success.
    failures: u32,
    is_first_attempt: bool,
}

impl Pace {
    pub(super) fn begin_operation(&mut self) {
        self.failures += 1;
        self.is_first_attempt = true;
    }

    pub(super) fn end_attempt(&mut self, has_succeeded: bool) {
        if std::mem::take(&mut self.is_first_attempt) && has_succeeded {
            (self.successes, self.failures) = (self.successes + 1, 0);
        }
    }

    /// The longest pause before the next operation.
    pub(super) fn pause_us(&self, options: &Options, elapsed_us: u64) -> u64 {
        let (usual_us, per_s) = (options.pause_us(), options.catch_up_per_s);
        let is_behind = self.successes * (options.clients as u64) < elapsed_us / 1_000_000 * per_s;
        match self.failures {
            // One failure may concern only its key or its level.
            0 | 1 if is_behind => usual_us.div_ceil(BURST_FACTOR),
            2.. if per_s > 0 => usual_us << (self.failures - 2).min(DOUBLINGS_MAX),
            _ => usual_us,
        }
    }
}

/// Whether a client is done with a write whose first attempt has just been acknowledged.
pub(crate) fn skips_repeats(env: &Env, client: usize) -> bool {
    env.options.frugal && !env.rng_now(Family::Wire, client, REPEAT).random_ratio(1, REPEATS_ONE_IN)
}

/// Whether the clients of pipelines and transactions begin nothing now.
pub(crate) fn is_resting(env: &Env) -> bool {
    let now_us = env.elapsed_us();
    let near = now_us.saturating_sub(AFTER_FAULT_US)..now_us + BEFORE_FAULT_US;
    env.options.frugal
        && now_us % 1_000_000 >= ACTIVE_US
        && env.fault_times_us.range(near).next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pause after each of these operations, one second into a run of one client.
    fn pauses_ms(catch_up_per_s: u64, successes: [bool; 8]) -> [u64; 8] {
        let mut options = Options { clients: 1, ops_per_s: 25, ..Options::calm(1) };
        options.catch_up_per_s = catch_up_per_s;
        let mut pace = Pace::default();
        successes.map(|has_succeeded| {
            pace.begin_operation();
            pace.end_attempt(has_succeeded);
            // A later attempt changes nothing.
            pace.end_attempt(true);
            pace.pause_us(&options, 1_000_000) / 1_000
        })
    }

    #[test]
    fn a_client_backs_off_and_catches_up_only_if_it_has_a_rate_to_reach() {
        let successes = [false, false, false, false, false, true, true, true];
        assert_eq!(pauses_ms(3, successes), [5, 80, 160, 320, 320, 5, 5, 80]);
        assert_eq!(pauses_ms(0, successes), [80; 8]);
    }
}
