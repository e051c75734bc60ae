//! Metrics counters of one node. They are independent relaxed atomics, not a consistent snapshot.

mod exposition;
mod scrape;
mod shard;

use std::sync::atomic::{AtomicU64, Ordering};

pub(super) use scrape::scrape;
pub(super) use shard::ShardMetrics;

/// A monotonically increasing counter.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn increment(&self) {
        self.add(1);
    }

    pub(crate) fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    /// The current value.
    pub fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A node's counters since startup.
#[derive(Debug, Default)]
pub struct Metrics {
    /// Event-loop turns of all shards.
    pub turns: Counter,
    /// Inputs processed by those turns; inputs / turns is the average batch size.
    pub inputs: Counter,
    /// Records read from disk.
    pub cold_reads: Counter,
    /// Client connections served.
    pub connections: Counter,
    /// Client connections rejected by a connection limit.
    pub connections_refused: Counter,
    /// Client connections closed by a request, authentication or unread-reply timeout.
    pub connections_overdue: Counter,
    /// Client connections closed under memory pressure because they held the most memory.
    pub connections_pressed_out: Counter,
    /// Client reads and writes of keys for which this node is not a replica; each costs an extra
    /// hop.
    pub detours: Counter,
    /// Peer links established.
    pub links: Counter,
    /// Peer links closed because of a malformed frame or a checksum mismatch.
    pub links_damaged: Counter,
    /// Connections to the cluster port that failed authentication with the cluster secret.
    pub strangers: Counter,
    /// Unauthenticated connections to the cluster port that were evicted by newer ones.
    pub strangers_pushed_out: Counter,
    /// Messages to other nodes that were dropped: no link, or its queue was full.
    pub messages_dropped: Counter,
}
