//! Limits the nudges, the requests that make an idle log run a ballot.
//!
//! A ring change or a rebuild needs a ballot in every partition. If all ran at once on a busy node,
//! their retransmissions would crowd out the answers and the transfer of the data.

use std::collections::{BTreeSet, VecDeque};

use super::log::Log;
use crate::hash::PartitionId;
use crate::shard::{Shard, StepContext, Table};

/// The nudges of one shard that may be in flight.
const RUNNING_MAX: usize = 32;

/// The partitions that wait for their nudge, each once, in the order in which they asked.
#[derive(Debug, Default)]
pub(super) struct Nudges {
    queue: VecDeque<PartitionId>,
    queued: BTreeSet<PartitionId>,
    /// Those of them that a coordinator asked for, whatever the local replica needs.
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
    /// and decides whether its last slot counts.
    pub(super) fn request_after_silence(&mut self, partition: PartitionId) {
        self.unconditional.insert(partition);
        self.request(partition);
    }

    pub(super) fn can_start(&self) -> bool {
        self.running < RUNNING_MAX && !self.queue.is_empty()
    }

    /// A nudge was answered, refused or timed out.
    pub(super) fn on_end(&mut self) {
        self.running -= 1;
    }
}

impl Shard {
    /// Sends the next nudges, as far as there is room and their logs still need them.
    pub(super) fn start_nudges<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        while self.consensus.nudges.can_start()
            && let Some(partition) = self.consensus.nudges.queue.pop_front()
        {
            self.consensus.nudges.queued.remove(&partition);
            let log = self.consensus.logs.get(&partition).map(Box::as_ref);
            let needs_ballot = |quorums| log.is_some_and(|log: &Log| log.needs_ballot(&quorums));
            let is_needed = self.log_quorums(partition).is_some_and(needs_ballot);
            if self.consensus.nudges.unconditional.remove(&partition) || is_needed {
                self.consensus.nudges.running += 1;
                self.nudge_log(step, partition);
                self.run_loopback(step);
            }
        }
    }
}
