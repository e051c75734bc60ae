//! What this node knows of the members, as far as ring changes depend on it.

use super::room::Room;
use super::{Lag, Report};
use crate::causality::NodeId;
use crate::cluster::membership::failure::detector::FailureDetector;
use crate::cluster::membership::gossip::Gossip;
use crate::cluster::membership::rollback::RollbackDetector;
use crate::cluster::{Context, Health, Layout};
use crate::hash::PartitionId;

/// Time that a member leaves to each member before it, in milliseconds.
const TURN_MS: u64 = 500;
/// The most members whose turns a member waits for.
const TURNS_MAX: usize = 4;

/// A read-only view of the members, which judges commands and describes the ring.
pub(crate) struct RingView<'a> {
    pub(crate) cx: &'a Context,
    gossip: &'a Gossip,
    detector: &'a FailureDetector,
    rollback: &'a RollbackDetector,
    /// A member that has just started has no links yet, and would consider all others dead.
    pub(in crate::cluster) is_starting: bool,
}

impl<'a> RingView<'a> {
    pub(crate) fn new(
        cx: &'a Context,
        gossip: &'a Gossip,
        detector: &'a FailureDetector,
        rollback: &'a RollbackDetector,
    ) -> Self {
        let is_starting = cx.chain.newest().is_some() && rollback.is_checking();
        Self { cx, gossip, detector, rollback, is_starting }
    }

    pub(in crate::cluster) fn may_vote(&self) -> bool {
        self.rollback.may_vote()
    }

    /// Whether this node serves as a member, and reaches enough voters to decide a layout.
    pub(in crate::cluster) fn may_settle(&self) -> bool {
        let cx = self.cx;
        let is_serving = !self.is_starting && !cx.stopping && cx.refused.is_none();
        is_serving && cx.chain.layout().is_some_and(|it| it.has_majority(|node| cx.is_up(node)))
    }

    /// Whether a member proposes the links that are due. A node cannot adopt its removal from its
    /// own ballot, so it leaves that proposal to other nodes.
    pub(super) fn is_proposer(&self, layout: &Layout, node: NodeId) -> bool {
        self.cx.is_up(node) && !layout.expels_next(node)
    }

    /// How long this node leaves a proposal to the members with lower ids.
    pub(in crate::cluster) fn turn_ms(&self) -> u64 {
        let Some(layout) = self.cx.chain.layout() else { return 0 };
        let before = layout.roles.keys().take_while(|&&node| node < self.cx.me);
        let turns = before.filter(|&&node| self.is_proposer(layout, node)).take(TURNS_MAX).count();
        // Paxos takes two round trips, and the news of its result part of a third.
        turns as u64 * (TURN_MS + 3 * self.cx.links.round_trips().longest_ms())
    }

    pub(super) fn report_of(&self, node: NodeId) -> Option<&Report> {
        self.gossip.report_of(self.cx, node)
    }

    pub(super) fn room_of(&self, node: NodeId) -> Option<Room> {
        if node == self.cx.me { self.gossip.own_room } else { self.report_of(node)?.room }
    }

    pub(super) fn at_risk(&self, node: NodeId) -> &[PartitionId] {
        if node == self.cx.me {
            return self.rollback.at_risk();
        }
        self.report_of(node).map(|report| &report.at_risk[..]).unwrap_or_default()
    }

    /// The unreachable replicas without which a restored member cannot finish its rebuild.
    pub(super) fn awaited_by(&self, layout: &Layout, node: NodeId) -> Vec<NodeId> {
        let is_own = node == self.cx.me && self.rollback.restored().is_some();
        let waits = |report: &&Report| {
            (is_own || report.is_restored) && self.cx.is_up(node) && !self.is_starting
        };
        let Some(report) = self.report_of(node).filter(waits) else { return Vec::new() };
        let is_awaited = |&other: &NodeId| {
            !self.cx.is_up(other)
                && !layout.is_given_up(other)
                && layout
                    .partition_ids()
                    .any(|id| report.is_rebuilding(id) && layout.holds(other, id))
        };
        layout.roles.keys().copied().filter(is_awaited).collect()
    }

    /// Whether the voters that answer are a majority only with some that may have lost their votes.
    /// Before the upgrade no shard reports, so that may be any of them.
    pub(super) fn may_lack_votes(&self, layout: &Layout) -> bool {
        let has_vote = |&&node: &&NodeId| {
            if node == self.cx.me {
                return self.rollback.may_vote();
            }
            self.cx.is_up(node)
                && self.report_of(node).is_none_or(|report| report.rebuilding() == 0)
        };
        layout.needs_upgrade()
            || layout.voters.iter().filter(has_vote).count() <= layout.voters.len() / 2
    }

    /// Whether a peer has started, and has yet to say whether it found all of its data.
    pub(super) fn has_just_started(&self, node: NodeId) -> bool {
        let Some(peer) = self.cx.links.peer(node).filter(|_| self.cx.is_up(node)) else {
            return false;
        };
        let has_reported = self.report_of(node).is_some()
            && self.gossip.facts.member_version(node).generation >= peer.hello.generation;
        !has_reported || self.rollback.is_checking_at(node)
    }

    /// Whether a replica answers, and is not rebuilding the partition.
    pub(super) fn is_complete(&self, node: NodeId, id: PartitionId) -> bool {
        self.cx.is_up(node) && !self.report_of(node).is_some_and(|report| report.is_rebuilding(id))
    }

    /// Whether a replica is complete, and has started far enough to serve reads.
    pub(super) fn is_serving(&self, node: NodeId, id: PartitionId) -> bool {
        self.is_complete(node, id) && !self.rollback.is_checking_at(node)
    }

    /// Whether a member that answers has yet to report that it has the writes that it missed.
    pub(super) fn is_catching_up(&self, layout: &Layout, node: NodeId) -> bool {
        if node == self.cx.me {
            return self.report_of(node).is_none_or(|report| report.is_behind(layout));
        }
        let is_behind = self.report_of(node).is_some_and(|report| report.is_behind(layout));
        self.has_just_started(node) || is_behind && self.cx.is_up(node)
    }

    /// What a reachable `witness` reports of the writes that `node` lacks.
    fn lag(&self, witness: NodeId, node: NodeId) -> Option<Lag> {
        self.report_of(witness).filter(|_| self.cx.is_up(witness))?.lagging.get(&node).copied()
    }

    /// Whether a reachable member lacks writes that it has room for.
    pub(super) fn is_being_repaired(&self, layout: &Layout, node: NodeId) -> bool {
        let mut lags = layout.roles.keys().filter_map(|&witness| self.lag(witness, node));
        self.cx.is_up(node) && lags.any(|lag| lag != Lag::Full)
    }

    /// Those of a partition's `replicas` that count as copies. If all that serve are catching up,
    /// they count as one, because a report does not say which partitions are behind.
    pub(super) fn copies(
        &self,
        layout: &Layout,
        id: PartitionId,
        replicas: impl Iterator<Item = NodeId>,
    ) -> Vec<NodeId> {
        let mut copies: Vec<NodeId> = replicas.filter(|&node| self.is_serving(node, id)).collect();
        let first = copies.first().copied();
        let witnesses = layout.replica_set(id);
        let lags = |node| witnesses.iter().any(|&witness| self.lag(witness, node).is_some());
        copies.retain(|&node| !self.is_catching_up(layout, node) && !lags(node));
        if copies.is_empty() {
            copies.extend(first);
        }
        copies
    }

    pub(super) fn health(&self, node: NodeId) -> Health {
        self.detector.health(self.cx, &self.gossip.facts, node)
    }

    /// The owners that do not answer and are not given up. No change begins while there are any:
    /// it could not finish, and until then every write would need two quorums.
    pub(super) fn absent_owners(&self, layout: &Layout) -> Vec<NodeId> {
        let owners =
            layout.roles.iter().filter(|(_, role)| role.capacity > 0).map(|(&node, _)| node);
        owners.filter(|&node| !self.cx.is_up(node) && !layout.is_given_up(node)).collect()
    }
}
