//! The rate limit for anti-entropy: a fixed number of bytes per second, shared by all peers.
//!
//! Pushes, which send a peer the writes that it lacks, have priority: they count towards the limit,
//! but wait only for other pushes. A consensus log may stall until a push arrives, and a single
//! page of a partition transfer can use up many seconds of the allowance.

use crate::time::Mono;

/// The burst allowance, in microseconds of sending time. It also bounds how often a sender is
/// woken, and how late it can be woken without losing throughput.
const SLACK_US: u64 = 20_000;

/// The rate limiter of one shard.
#[derive(Debug)]
pub(crate) struct RateLimit {
    bytes_per_s: u64,
    /// The time at which everything sent so far would have finished at the configured rate.
    paid: Mono,
    /// Like `paid`, but counts only pushes.
    pushes_paid: Mono,
}

impl RateLimit {
    pub(crate) fn new(bytes_per_s: u64) -> Self {
        Self { bytes_per_s: bytes_per_s.max(1), paid: Mono(0), pushes_paid: Mono(0) }
    }

    /// Changes the rate. What has been sent is still paid for at the old one.
    pub(crate) fn set_rate(&mut self, bytes_per_s: u64) {
        self.bytes_per_s = bytes_per_s.max(1);
    }

    /// When the next send is allowed; `None` means now.
    pub(crate) fn wait(&self, now: Mono) -> Option<Mono> {
        (self.paid.0 > now.0 + SLACK_US).then_some(self.paid)
    }

    /// When the next push is allowed; `None` means now.
    pub(crate) fn wait_to_push(&self, now: Mono) -> Option<Mono> {
        (self.pushes_paid.0 > now.0 + SLACK_US).then_some(self.pushes_paid)
    }

    /// Accounts for sent bytes.
    pub(crate) fn spend(&mut self, now: Mono, bytes: usize) {
        self.paid = self.finish_time(self.paid, now, bytes);
    }

    /// Accounts for the bytes of a push.
    pub(crate) fn spend_on_push(&mut self, now: Mono, bytes: usize) {
        self.spend(now, bytes);
        self.pushes_paid = self.finish_time(self.pushes_paid, now, bytes);
    }

    /// When `bytes` would have been sent, after earlier ones that take until `paid`.
    fn finish_time(&self, paid: Mono, now: Mono, bytes: usize) -> Mono {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        let us = bytes.saturating_mul(1_000_000) / self.bytes_per_s;
        let begin = paid.0.max(now.0.saturating_sub(SLACK_US));
        Mono(begin.saturating_add(us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_rate_applies_to_what_is_sent_afterwards() {
        let mut limit = RateLimit::new(1_000);
        limit.spend(Mono(0), 1_000);
        limit.set_rate(4_000);
        limit.spend(Mono(0), 1_000);
        assert_eq!(limit.wait(Mono(0)), Some(Mono(1_250_000)));
    }

    #[test]
    fn sending_stays_within_the_rate_limit() {
        let mut rate_limit = RateLimit::new(1_000_000);
        let (mut now, mut sent) = (Mono(77), 0);
        while now.0 < 10_000_077 {
            if let Some(at) = rate_limit.wait(now) {
                // Timers fire late.
                now = Mono(at.0 + 3_000);
            } else {
                rate_limit.spend(now, 5_000);
                sent += 5_000;
            }
        }
        assert!((9_900_000..=10_100_000).contains(&sent), "{sent} bytes in ten seconds");
        let later = Mono(now.0 + 60_000_000);
        rate_limit.spend(later, 100_000);
        assert!(rate_limit.wait(later).is_some(), "what was not sent in time is not saved up");
    }

    #[test]
    fn a_push_overtakes_a_transfer_and_delays_it() {
        let (mut rate_limit, now) = (RateLimit::new(1_000), Mono(0));
        rate_limit.spend(now, 60_000);
        assert_eq!(rate_limit.wait_to_push(now), None);
        rate_limit.spend_on_push(now, 1_000);
        assert_eq!(rate_limit.wait_to_push(now), Some(now.plus_ms(1_000)));
        assert_eq!(rate_limit.wait(now), Some(now.plus_ms(61_000)));
    }
}
