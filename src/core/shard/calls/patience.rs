//! How long a request waits for a silent replica before it hedges, fails over or asks again.
//!
//! These are the waits of an idle cluster. `pace.rs` extends them for a node that is only busy.

use super::context::Context;
use crate::api::Request;
use crate::api::deadline::Deadline;
use crate::causality::NodeId;
use crate::limits::{BROADCAST_TIMEOUT_MS, LOG_DISK_STALL_MS, REPLICA_TIMEOUT_MS};
use crate::shard::protocol::consensus::Job;
use crate::shard::view::Demand;
use crate::time::Mono;

/// The time that a leader gets for a small batch, in milliseconds. By then one with a stalled disk
/// declines further writes.
pub(crate) const BATCH_LEADER_MS: u64 = LOG_DISK_STALL_MS + 50;
/// A batch's leader gets one more millisecond per key, and one more per this many bytes.
const BATCH_BYTES_PER_MS: usize = 4 * 1024;
/// Time after which the silent leader of a log is asked again, in milliseconds.
const LOG_LEADER_MS: u64 = 250;
/// Like `LOG_LEADER_MS`, for a write that has no id from its client and is not yet a retry.
const LOG_LEADER_WITHOUT_ID_MS: u64 = 500;
/// Like `LOG_LEADER_MS`, for a script, and for bulk work, which must not unseat a leader whose disk
/// is slow. This wait outlasts any script, so a script that is still running is never started on a
/// second node.
const LOG_LEADER_OF_SCRIPT_MS: u64 = 1_500;

/// What a request waits for. The first four adapt to the node's latency.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Patience<'a> {
    /// The read of a key, until a second request is worth its cost.
    Hedge(NodeId),
    /// The read of a key, until the replica has timed out.
    Read(NodeId),
    Write(NodeId),
    /// A forwarded write of this many bytes.
    Forward(NodeId, usize),
    /// The leader of a log, without the distance to the replicas.
    LogLeader(&'a Job),
    /// A page of keys, chunks or changes, whose cost varies too much for an estimate.
    Page(NodeId),
    /// Any node of this site.
    Near,
    /// Any replica that a request at this level may ask.
    AnyReplica(Demand),
    AllOf(&'a [NodeId]),
    /// Holders behind relays. The wait ends early enough before the deadline to send the write
    /// again.
    Relays {
        holders: &'a [NodeId],
        deadline: Deadline,
    },
    Batch {
        leader: NodeId,
        batch: &'a Request,
        keys: usize,
    },
    Broadcast(&'a [NodeId]),
    /// One step of a search.
    Search {
        timeout_ms: u64,
    },
    /// This many milliseconds, such as a pause before replicas that were not ready are asked again.
    Fixed(u64),
    /// A node that no other can replace.
    UntilDeadline,
}

impl Patience<'_> {
    /// When a wait that begins now ends.
    pub(crate) fn ends(self, cx: &Context<'_>) -> Mono {
        let (now, round_trips) = (cx.now.mono, &cx.latency.round_trips);
        let farthest_ms = |nodes: &[NodeId]| round_trips.farthest_ms(nodes.iter().copied());
        let longest_ms =
            |demand: Demand| if demand.is_local() { 0 } else { round_trips.longest_ms() };
        now.plus_ms(match self {
            Self::Hedge(node) => return cx.latency.hedge_at(node, now),
            Self::Read(node) => return cx.latency.read_timeout(node, now),
            Self::Write(node) => return cx.latency.write_timeout(node, now),
            Self::Forward(node, bytes) => {
                return Self::Write(node).ends(cx).plus_ms((bytes / BATCH_BYTES_PER_MS) as u64);
            }
            Self::LogLeader(job) if job.task.has_script() || job.task.is_bulk() => {
                LOG_LEADER_OF_SCRIPT_MS
            }
            Self::LogLeader(job)
                if job.has_node_id() && !job.is_retry || job.task.step().is_some() =>
            {
                LOG_LEADER_WITHOUT_ID_MS
            }
            Self::LogLeader(_) => LOG_LEADER_MS,
            Self::Page(node) => REPLICA_TIMEOUT_MS + round_trips.allowance_ms(node),
            Self::Near => REPLICA_TIMEOUT_MS,
            Self::AnyReplica(demand) => REPLICA_TIMEOUT_MS + longest_ms(demand),
            Self::AllOf(nodes) => REPLICA_TIMEOUT_MS + farthest_ms(nodes),
            Self::Relays { holders, deadline } => {
                Self::AllOf(holders).ms(cx).min(u64::from(deadline.left_ms(now) / 2))
            }
            Self::Batch { leader, batch, keys } => {
                let size_ms = (keys + batch.op.bytes() / BATCH_BYTES_PER_MS) as u64;
                // The leader may read from the farthest replica, and then writes to it.
                let onward_ms = 2 * longest_ms(Demand::of_write(batch));
                BATCH_LEADER_MS + size_ms + round_trips.allowance_ms(leader) + onward_ms
            }
            Self::Broadcast(nodes) => u64::from(BROADCAST_TIMEOUT_MS) + farthest_ms(nodes),
            Self::Search { timeout_ms } => (timeout_ms / 4).max(REPLICA_TIMEOUT_MS),
            Self::Fixed(ms) => ms,
            Self::UntilDeadline => u64::MAX,
        })
    }

    pub(crate) fn ms(self, cx: &Context<'_>) -> u64 {
        self.ends(cx).ms_since(cx.now.mono)
    }

    /// A request's remaining timeout, limited to this wait.
    pub(crate) fn limit(self, cx: &Context<'_>, left_ms: u32) -> u32 {
        left_ms.min(u32::try_from(self.ms(cx)).unwrap_or(u32::MAX))
    }
}
