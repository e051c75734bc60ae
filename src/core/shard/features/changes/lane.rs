//! One partition in a round of a feed: which replica is asked next, and what it has answered.

use crate::causality::{NodeId, NodeTag};
use crate::hash::PartitionId;
use crate::shard::calls::{Context, order};
use crate::shard::protocol::changes::{FeedProgress, Position, Refusal};

#[derive(Debug, Default)]
pub(super) struct Lane {
    /// `None` until a new feed has heard from the partition.
    pub(super) position: Option<Position>,
    /// The replicas that have been asked in this round, each with its refusal once that has come.
    pub(super) asked: Vec<(NodeId, Option<Refusal>)>,
    /// Whether the lane has asked for a reset in this round.
    pub(super) is_resetting: bool,
    /// The answer that the lane has accepted, and whether that answer follows a reset.
    pub(super) progress: Option<(FeedProgress, bool)>,
}

impl Lane {
    pub(super) fn at(position: Option<Position>) -> Self {
        Self { position, ..Self::default() }
    }

    pub(super) fn on_outcome(
        &mut self,
        from: NodeId,
        outcome: Result<FeedProgress, Refusal>,
        is_reset: bool,
    ) {
        if let Ok(progress) = outcome {
            self.progress.get_or_insert((progress, is_reset));
        } else if is_reset == self.is_resetting
            && let Some((_, refusal)) = self.asked.iter_mut().find(|(node, _)| *node == from)
        {
            *refusal = outcome.err();
        }
    }

    /// Whether the answer of a reachable replica is outstanding.
    pub(super) fn awaits(&self, cx: &Context<'_>) -> bool {
        self.asked.iter().any(|(node, refusal)| refusal.is_none() && cx.view.reaches(*node))
    }

    /// Whether a replica has refused that will serve the lane once it has caught up.
    pub(super) fn is_behind(&self) -> bool {
        self.refused_as(Refusal::Behind).chain(self.refused_as(Refusal::Stale)).next().is_some()
    }

    pub(super) fn refused_as(&self, how: Refusal) -> impl Iterator<Item = NodeId> {
        self.asked.iter().filter(move |(_, refusal)| *refusal == Some(how)).map(|(node, _)| *node)
    }

    /// The next replica to ask, `last` first. When none can continue, it begins a reset; but
    /// replicas that are only behind get some time to catch up.
    pub(super) fn choose(
        &mut self,
        cx: &Context<'_>,
        id: PartitionId,
        last: Option<NodeTag>,
        has_stalled: bool,
    ) -> Option<NodeId> {
        let is_new = |node: &NodeId| self.asked.iter().all(|(asked, _)| asked != node);
        if let Some(node) = order::for_feed(cx.view, id, last).into_iter().find(is_new) {
            return Some(node);
        }
        if self.is_resetting || self.awaits(cx) || self.is_behind() && !has_stalled {
            return None;
        }
        let refusers = self.refused_as(Refusal::Forgotten).chain(self.refused_as(Refusal::Behind));
        let node = { refusers }.find(|&node| cx.view.reaches(node))?;
        self.asked.clear();
        self.is_resetting = true;
        Some(node)
    }
}
