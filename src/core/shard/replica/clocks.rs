//! How a shard copes with wall clocks that are wrong, its own or another node's.
//!
//! Writes are timestamped by the fastest clock (`replica/write_clock.rs`). Expiry follows cluster
//! time, the median of the clocks, which a step finds in `Context::now`.
//!
//! A node whose clock a majority contradicts is *suspect*. As a precaution it purges nothing, leads
//! no write that sets or judges an expiry, and leads no partition's log. Other replicas take over.

use super::write_clock::WriteClock;
use crate::api::RequestId;
use crate::bounds::Bound;
use crate::limits::CLOCK_WARNING_MS;
use crate::planted::{Bug, planted};
use crate::time::{ClockCheck, HlcClock, MedianClock, Now};

/// The clocks of one shard.
#[derive(Debug, Default)]
pub(crate) struct Clocks {
    /// Later than every timestamp that the shard has seen.
    pub(crate) hybrid: HlcClock,
    /// Follows the fastest wall clock of the cluster.
    pub(crate) write: WriteClock,
    /// What the control plane knows about this node's wall clock.
    pub(crate) check: ClockCheck,
    pub(crate) median: MedianClock,
    /// The highest wall-clock time of a purge since startup, in milliseconds.
    pub(crate) highest_purge_ms: u64,
    /// The first microsecond that no script has seen.
    unused_us: u64,
}

/// The times by which the ages of request ids are judged, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lateness {
    own_ms: u64,
    /// For the ids of nodes, so that a member with a slow clock can still forward its writes.
    slowest_ms: u64,
}

impl Lateness {
    /// Whether a write is so old that it may have been retried, even if it is a first attempt.
    pub(crate) fn is_late(self, id: RequestId) -> bool {
        let unix_ms = if id.is_given() { self.own_ms } else { self.slowest_ms };
        id.created_ms().is_some_and(|created_ms| created_ms + Bound::LateWriteMs.get() < unix_ms)
    }
}

impl Clocks {
    pub(crate) fn lateness(&self, now: Now) -> Lateness {
        Lateness { own_ms: now.unix_ms, slowest_ms: self.write.slowest_unix_ms(now) }
    }

    /// Lets timestamps follow a clock that was set back, unless the clock is now the wrong one.
    pub(crate) fn advance(&mut self, now: Now) {
        if self.hybrid.is_far_ahead(now) && !self.check.is_suspect(now) {
            self.hybrid.reset();
        }
        self.write.advance(now);
    }

    /// Reserves one microsecond of Unix time for each of `commands` commands, and returns the
    /// first. The wall clock has only milliseconds, so the monotonic one supplies the last digits.
    pub(crate) fn script_time_us(&mut self, now: Now, commands: usize) -> u64 {
        let read_us = now.unix_ms.saturating_mul(1_000).saturating_add(now.mono.0 % 1_000);
        let was_set_back = self.unused_us.saturating_sub(read_us) > CLOCK_WARNING_MS * 1_000;
        let first_us = if was_set_back { read_us } else { read_us.max(self.unused_us) };
        self.unused_us = first_us.saturating_add(commands as u64);
        first_us
    }

    /// A reading of this node's clocks, with cluster time in place of its wall clock.
    #[inline]
    pub(crate) fn cluster_time(&self, now: Now) -> Now {
        if planted(Bug::TtlByOwnClock) {
            return now;
        }
        Now { unix_ms: self.median.read(now).earliest_ms, ..now }
    }

    /// The time by which this or another replica may have purged.
    pub(crate) fn any_purge_ms(&self, now: Now) -> u64 {
        now.unix_ms.max(self.median.read(now).latest_ms)
    }
}
