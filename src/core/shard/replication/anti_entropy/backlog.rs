//! How far behind a replica is with the writes that are still on their way to it.
//!
//! A write is done when a quorum has it, so the slowest replica can fall seconds behind without
//! losing anything. Pushing those writes again would only slow it further. Its late
//! acknowledgements show where it is: operations are numbered in order, so each names its round.
//! A node that did not send those writes goes by how long the replica takes to return its clock.

use std::collections::{BTreeMap, VecDeque};

use crate::causality::NodeId;
use crate::shard::calls::OperationId;
use crate::time::Mono;

/// The longest backlog that can be measured, in rounds.
const ROUNDS_MAX: u8 = 64;
/// A question that has had no answer for so many rounds is probably lost.
const OVERDUE_ROUNDS: u32 = 20;
/// A replica that acknowledges nothing for so many milliseconds is receiving nothing more.
const SILENCE_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub(crate) struct Backlogs {
    /// The last operation before each recent round, the newest first.
    rounds: VecDeque<OperationId>,
    /// The last acknowledgement of each replica that is behind, and when it came.
    acks: BTreeMap<NodeId, (OperationId, Mono)>,
}

/// How long one replica of a partition takes to answer a clock with its own.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ClockDelay {
    /// The round of the oldest unanswered question.
    asked: Option<u32>,
    /// The rounds that the last answer took.
    last: u32,
}

impl ClockDelay {
    pub(super) fn on_question(&mut self, round: u32) {
        self.asked.get_or_insert(round);
    }

    /// Whether a question must be repeated. Until it is answered, no later event is pushed.
    pub(super) fn is_overdue(self, round: u32) -> bool {
        self.asked.is_some_and(|asked| round - asked >= OVERDUE_ROUNDS)
    }

    /// Returns by how many rounds a clock that has just arrived may be out of date.
    pub(super) fn on_clock(&mut self, round: u32, is_answer: bool) -> u32 {
        let waited = self.asked.map_or(0, |asked| round - asked).min(ROUNDS_MAX.into());
        if is_answer && self.asked.take().is_some() {
            self.last = waited;
            return waited;
        }
        self.last + waited
    }
}

impl Backlogs {
    pub(super) fn begin_round(&mut self, last: OperationId, now: Mono) {
        self.rounds.truncate(usize::from(ROUNDS_MAX) - 1);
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
