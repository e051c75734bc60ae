//! Limits the nudges, the requests that make an idle log run a ballot.
//!
//! A ring change or a rebuild needs a ballot in every partition. If all ran at once on a busy node,
//! their retransmissions would crowd out the answers and the transfer of the data.

use std::collections::{BTreeSet, VecDeque};

use super::log::ConsensusLog;
use super::{Consensus, routing};
use crate::hash::PartitionId;
use crate::shard::calls::Context;
use crate::shard::view::Quorum;

/// The nudges of one shard that may be in flight.
const RUNNING_MAX: usize = 32;

/// The partitions that wait for their nudge, each once, in the order in which they asked.
#[derive(Debug, Default)]
pub(crate) struct Nudges {
    queue: VecDeque<PartitionId>,
    queued: BTreeSet<PartitionId>,
    /// The queued partitions that a coordinator asked for, whatever the local replica needs.
    unconditional: BTreeSet<PartitionId>,
    running: usize,
}

impl Nudges {
    pub(super) fn request(&mut self, partition: PartitionId) {
        if self.queued.insert(partition) {
            self.queue.push_back(partition);
        }
    }

    /// A request to this log has ended without an answer. A new ballot replaces a silent leader,
    /// and decides whether its last entry counts.
    pub(super) fn request_after_silence(&mut self, partition: PartitionId) {
        self.unconditional.insert(partition);
        self.request(partition);
    }

    /// Asks the logs for which round markers wait (`replica/partition/retry_markers.rs`).
    pub(super) fn request_barriers(&mut self, cx: &mut Context<'_>) {
        while let Some(partition) = cx.partitions.awaiting_barrier.pop() {
            if Quorum::majority(cx.view.replicas(partition)).is_reachable(cx.view) {
                self.request_after_silence(partition);
                // After a restart many logs need a barrier, and a request waits for this one.
                if cx
                    .partitions
                    .owned(partition)
                    .is_some_and(|owned| owned.locks.guards.is_forgotten())
                {
                    self.queue.retain(|&queued| queued != partition);
                    self.queue.push_front(partition);
                }
            }
        }
    }

    pub(crate) fn can_start(&self) -> bool {
        self.running < RUNNING_MAX && !self.queue.is_empty()
    }

    /// A nudge was answered, refused or timed out.
    pub(super) fn on_end(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        barrier: u32,
        is_answered: bool,
    ) {
        self.running -= 1;
        if is_answered && let Some(owned) = cx.partitions.owned_mut(partition) {
            let had_guards = !owned.locks.guards.is_empty();
            owned.locks.guards.on_barrier(barrier);
            cx.partitions.has_unlocked |= had_guards;
        }
        let owned = cx.partitions.owned_mut(partition);
        if owned.is_some_and(|owned| owned.retries.end_barrier(barrier, is_answered)) {
            cx.repairs.wake(cx.now.mono);
        }
    }
}

impl Consensus {
    /// Sends the next nudge that its log still needs, if there is room. Returns whether it did.
    pub(crate) fn start_nudge(&mut self, cx: &mut Context<'_>) -> bool {
        while self.client.nudges.can_start()
            && let Some(partition) = self.client.nudges.queue.pop_front()
        {
            self.client.nudges.queued.remove(&partition);
            let log = self.logs.get(partition).map(Box::as_ref);
            let needs_ballot =
                |quorums| log.is_some_and(|log: &ConsensusLog| log.needs_ballot(&quorums));
            let is_needed = super::log_quorums(cx, partition).is_some_and(needs_ballot);
            if self.client.nudges.unconditional.remove(&partition) || is_needed {
                self.client.nudges.running += 1;
                routing::nudge(cx, partition);
                return true;
            }
        }
        false
    }
}
