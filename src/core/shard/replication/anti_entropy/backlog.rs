//! How far behind a replica is with the writes that are still on their way to it.
//!
//! A write is done when a quorum has it, so the slowest replica can fall seconds behind without
//! losing anything. Pushing those writes again would only slow it further. Its late
//! acknowledgements show where it is: operations are numbered in order, so each names its round.

use std::collections::{BTreeMap, VecDeque};

use crate::causality::NodeId;
use crate::shard::calls::OperationId;
use crate::time::Mono;

/// The longest backlog that can be measured, in rounds.
const ROUNDS_MAX: usize = 64;
/// A replica that acknowledges nothing for so many milliseconds is receiving nothing more.
const SILENCE_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub(crate) struct Backlogs {
    /// The last operation before each recent round, the newest first.
    rounds: VecDeque<OperationId>,
    /// The last acknowledgement of each replica that is behind, and when it came.
    acks: BTreeMap<NodeId, (OperationId, Mono)>,
}

impl Backlogs {
    pub(super) fn begin_round(&mut self, last: OperationId, now: Mono) {
        self.rounds.truncate(ROUNDS_MAX - 1);
        self.rounds.push_front(last);
        self.acks.retain(|_, (_, at)| now.ms_since(*at) < SILENCE_MS);
    }

    /// Notes the acknowledgement of a write that is already done.
    #[inline]
    pub(crate) fn on_late_ack(&mut self, from: NodeId, id: OperationId, now: Mono) {
        if self.rounds.get(1).is_some_and(|&last| id <= last) {
            self.acks.insert(from, (id, now));
        }
    }

    /// The rounds that have begun since the writes that a replica is now receiving.
    pub(super) fn rounds_behind(&self, node: NodeId) -> u32 {
        let Some(&(id, _)) = self.acks.get(&node) else { return 0 };
        self.rounds.iter().map(|&last| u32::from(id <= last)).sum()
    }
}
