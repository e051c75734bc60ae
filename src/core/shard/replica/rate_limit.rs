//! The rate limit for anti-entropy: a fixed number of bytes per second, shared by all peers.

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
}

impl RateLimit {
    pub(crate) fn new(bytes_per_s: u64) -> Self {
        Self { bytes_per_s: bytes_per_s.max(1), paid: Mono(0) }
    }

    /// When the next send is allowed; `None` means now.
    pub(crate) fn wait(&self, now: Mono) -> Option<Mono> {
        (self.paid.0 > now.0 + SLACK_US).then_some(self.paid)
    }

    /// Accounts for sent bytes.
    pub(crate) fn spend(&mut self, now: Mono, bytes: usize) {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        let us = bytes.saturating_mul(1_000_000) / self.bytes_per_s;
        let begin = self.paid.0.max(now.0.saturating_sub(SLACK_US));
        self.paid = Mono(begin.saturating_add(us));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
