//! Node, cluster and connection state that the shell provides for encoding answers.

use std::sync::atomic::{AtomicU64, Ordering};

use super::Gauges;
use crate::api::Consistency;
use crate::cluster::View;
use crate::config::Config;
use crate::hash::BucketId;
use crate::time::Now;

/// The state that answers may show beyond the shards' replies. It is all borrowed, so it is cheap
/// to build for each answer.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// The current time.
    pub now: Now,
    /// The cluster as this node sees it.
    pub view: &'a View,
    /// The settings of this node.
    pub config: &'a Config,
    /// The advertised host.
    pub host: &'a str,
    /// Port for clients, as advertised.
    pub port: u16,
    /// Port for other nodes, as advertised.
    pub cluster_port: u16,
    /// When the process started, in milliseconds since the Unix epoch.
    pub started_unix_ms: u64,
    /// The id of this connection, from 1; never reused.
    pub connection: u64,
    /// The number of open client connections.
    pub connections: u64,
    /// Shard threads.
    pub shards: u16,
    /// Client requests since startup for keys of which this node is not a replica.
    pub detours: u64,
    /// Counts the writes that requested fault injection, if the node allows it.
    pub debug_writes: &'a AtomicU64,
    /// The `seq` of the last write that this node answered; one for all of its threads.
    pub write_seq: &'a AtomicU64,
    /// The storage, memory and anti-entropy gauges.
    pub gauges: &'a Gauges,
}

impl Facts<'_> {
    /// Whether keyspace notifications are on.
    #[inline]
    pub(super) fn has_keyspace_events(&self) -> bool {
        super::resp::keyspace_events(self).is_on()
    }

    /// The current time, with cluster time in place of this node's wall clock.
    #[inline]
    pub(super) fn cluster_now(&self) -> Now {
        Now { unix_ms: self.gauges.cluster_time(self.now).latest_ms, ..self.now }
    }

    pub(super) fn is_standalone(&self) -> bool {
        self.view.layout.as_ref().is_some_and(|layout| layout.is_standalone())
    }

    /// The level of a connection that has chosen none.
    pub(super) fn default_level(&self, bucket: BucketId) -> Consistency {
        let layout = self.view.layout.as_ref();
        layout.map(|it| it.buckets.policy_in_effect(bucket).level).unwrap_or_default()
    }

    /// The initial value of the `seq` counter: the start time in milliseconds x 4096. It therefore
    /// increases across restarts, and stays below 2^53 until the year 2039.
    pub fn first_write_seq(started_unix_ms: u64) -> AtomicU64 {
        AtomicU64::new(started_unix_ms.saturating_mul(4_096))
    }

    /// Allocates the `seq` of the next write.
    pub(super) fn next_write_seq(&self) -> u64 {
        self.write_seq.fetch_add(1, Ordering::Relaxed).saturating_add(1)
    }
}
