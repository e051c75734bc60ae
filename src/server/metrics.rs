//! Metrics counters of one node. They are independent relaxed atomics, not a consistent snapshot.

mod exposition;
mod scrape;
mod shard;

use std::sync::atomic::{AtomicU64, Ordering};

pub(super) use scrape::scrape;
pub(super) use shard::ShardMetrics;

/// A monotonically increasing counter.
#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn increment(&self) {
        self.add(1);
    }

    pub(crate) fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    /// The current value.
    pub(crate) fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A node's counters since startup.
#[derive(Debug, Default)]
pub(crate) struct Metrics {
    /// Event-loop turns of all shards.
    pub(crate) turns: Counter,
    /// Inputs processed by those turns; inputs / turns is the average batch size.
    pub(crate) inputs: Counter,
    /// Records read from disk.
    pub(crate) cold_reads: Counter,
    /// Client connections served.
    pub(crate) connections: Counter,
    /// Client connections rejected by a connection limit.
    pub(crate) connections_refused: Counter,
    /// Client connections closed by a request, authentication or unread-reply timeout.
    pub(crate) connections_overdue: Counter,
    /// Client connections closed under memory pressure because they held the most memory.
    pub(crate) connections_pressed_out: Counter,
    /// Client reads and writes of keys for which this node is not a replica; each costs an extra
    /// hop.
    pub(crate) detours: Counter,
    /// Peer links established.
    pub(crate) links: Counter,
    /// Peer links closed because of a malformed frame or a checksum mismatch.
    pub(crate) links_damaged: Counter,
    /// Connections to the cluster port that failed authentication with the cluster secret.
    pub(crate) strangers: Counter,
    /// Unauthenticated connections to the cluster port that were evicted by newer ones.
    pub(crate) strangers_pushed_out: Counter,
    /// Messages to other nodes that were dropped: no link, or its queue was full.
    pub(crate) messages_dropped: Counter,
}
