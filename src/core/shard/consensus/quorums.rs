//! Which replicas count for the log of a partition, also while the ring changes.
//!
//! Promises come from the current replica set alone. While data is copied to a *target* set, the
//! log goes on in the current one. Once every new owner has its copy and can vote, the leader takes
//! a *joint* ballot, whose entries need a majority of both sets. When a majority of the target has
//! accepted and applied such an entry, the log is *handed over*, and only then may the ring change
//! move, which makes the target the current set.
//!
//! The epoch of a ballot is twice the ring epoch, plus one if the ballot is joint. So each of these
//! stages outbids all leaders of the stages before it.
//!
//! # Safety
//!
//! The promises of every ballot must reveal whatever a lower ballot has decided or can decide.
//!
//! * Before the move, every entry needs a majority of the current set, and all promises meet that
//!   majority. A cancelled change keeps the current set, so it may end at any point before the
//!   move. A later change has a higher ring epoch, in which no earlier copy or handover counts.
//! * The promises of a joint ballot end all ballots that ignore the target, and its first entry
//!   continues their log. Later entries of this ring epoch are all joint. So from the handover on,
//!   a majority of the target holds every decided entry, and promises after the move meet it.
//! * A leader that has missed the move either has no joint ballot, and is outbid in the old set, or
//!   needs a majority of the target, where any newer leader has outbid it. A leader that has missed
//!   the start or the cancellation needs the current set, as every newer leader does. A replica
//!   whose layout is too old for the highest ballot that it knows does not lead.
//! * The copy may miss a plain write that was never acknowledged. So a round that has seen one
//!   writes it back, unless a majority of both sets has it, and the handover carries it along.
//!
//! None of this depends on when the joint ballot begins, so replicas need not agree on that rule.
//!
//! # Availability
//!
//! There is no way back from a joint ballot, because the change may already have moved. So the
//! leader first waits for every new owner, even if the owners that stay are a majority of the
//! target: the failure of one of those would stop the log until the copy ends. It does not wait for
//! every old owner, or a dead one could never be removed. If both sets have at least three
//! replicas, one failure thus leaves a quorum in every stage.

use crate::causality::NodeId;
use crate::cluster::Layout;
use crate::cluster::ring::Stage;
use crate::hash::PartitionId;
use crate::shard::protocol::Copies;
use crate::shard::protocol::consensus::Ballot;
use crate::shard::replica::partition::doubt::REPLICAS_MIN;
use crate::shard::view::{Quorum, ShardView};

#[derive(Clone, Copy, Debug)]
pub(super) struct Quorums<'a> {
    layout: &'a Layout,
    partition: PartitionId,
    pub(super) partitions: u16,
    pub(super) has_primary: bool,
    ring_epoch: u64,
    /// Whether the partition has two replica sets, in any stage of a ring change.
    is_changing: bool,
    /// The replica set that serves reads, and that may lead.
    pub(super) current: &'a [NodeId],
    /// The replica set that data is being copied to.
    pub(super) target: Option<&'a [NodeId]>,
}

impl<'a> Quorums<'a> {
    /// `None` if the layout has no such partition.
    #[inline(always)]
    pub(super) fn of(view: &'a ShardView, partition: PartitionId) -> Option<Self> {
        let layout = view.layout()?;
        let other = layout.stage().and_then(|_| other_set(layout, partition));
        Some(Self {
            layout,
            partition,
            partitions: layout.partitions,
            has_primary: view.has_primary(),
            ring_epoch: layout.ring_epoch().into(),
            current: layout.table.get(usize::from(partition.0))?,
            is_changing: other.is_some(),
            target: other.filter(|_| layout.stage() == Some(Stage::Joint)),
        })
    }

    /// The epoch of a ballot of the current ring that is not joint.
    pub(super) fn lowest_epoch(&self) -> u64 {
        2 * self.ring_epoch
    }

    pub(super) fn joint_epoch(&self) -> u64 {
        self.lowest_epoch() + 1
    }

    /// Whether replicas that were removed by force may have decided later entries than those of
    /// this ballot, unknown to all survivors.
    pub(super) fn precedes_loss(&self, ballot: Ballot) -> bool {
        ballot.epoch < 2 * u64::from(self.layout.majority_lost_in(self.partition))
    }

    pub(super) fn has_lost_majority(&self) -> bool {
        self.layout.majority_lost_in(self.partition) > 0
    }

    /// Every replica, each once.
    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> + use<'a> {
        let current = self.current;
        let (mut old, mut new) = (current.iter(), self.target.unwrap_or_default().iter());
        std::iter::from_fn(move || {
            old.next().or_else(|| new.find(|node| !current.contains(node))).copied()
        })
    }

    /// The members of the target set that are not in the current one.
    pub(super) fn new_owners(&self) -> impl Iterator<Item = NodeId> + use<'a> {
        self.members().skip(self.current.len())
    }

    /// Whether the ring change waits until `node` has heard of the handover.
    pub(super) fn reports_handover(&self, node: NodeId) -> bool {
        self.layout.must_receive(node, self.partition)
            || self.layout.must_confirm_log(node, self.partition)
    }

    /// Whether there is no other copy to learn from.
    pub(super) fn is_single(&self) -> bool {
        self.current.len() == 1
    }

    /// Whether votes can stand in for values (`replica/partition/doubt.rs`).
    pub(super) fn has_doubts(&self) -> bool {
        !self.has_primary && self.current.len() >= REPLICAS_MIN
    }

    /// Whether a round can outlive a restart that makes a replica forget its guard.
    pub(super) fn recovers_guards(&self) -> bool {
        !self.has_primary && !self.is_single()
    }

    /// Whether the replica set is not changing, so that a leader may take the short ways to a
    /// decision, and may reply while only the votes show a write.
    pub(super) fn allows_shortcuts(&self) -> bool {
        !self.is_changing
    }

    #[inline(always)]
    pub(super) fn majority(&self) -> usize {
        Quorum::majority(self.current).size()
    }

    /// The number of promises that meets every majority. For an even number of replicas it is less
    /// than a majority, so one of two replicas can give the other its vote back.
    pub(super) fn promises(&self) -> usize {
        self.layout.witnesses_needed(self.partition)
    }

    /// The number of current replicas for which `holds` is true.
    pub(super) fn count(&self, holds: impl Fn(NodeId) -> bool) -> usize {
        Quorum::majority(self.current).count(holds)
    }

    /// Whether the replicas for which `holds` is true can decide an entry in this ballot.
    pub(super) fn is_quorum(&self, ballot: Ballot, holds: impl Fn(NodeId) -> bool) -> bool {
        let is_joint = ballot.epoch == self.joint_epoch();
        let majority = Quorum::majority(self.current);
        if is_joint {
            self.target.is_some() && majority.joint_with(self.target).is_met(holds)
        } else {
            majority.is_met(holds)
        }
    }

    /// Whether the replicas for which `holds` is true suffice for the level of a request from
    /// `caller`, if that counts them by site.
    pub(super) fn covers_sites(
        &self,
        view: &ShardView,
        ballot: Ballot,
        (caller, copies): (NodeId, Copies),
        holds: impl Fn(NodeId) -> bool,
    ) -> bool {
        let target = self.target.filter(|_| ballot.epoch == self.joint_epoch());
        let quorum = quorum_by_site(copies, view, caller, self.current);
        quorum.is_none_or(|quorum| quorum.joint_with(target).is_met(holds))
    }

    /// Whether the ring changes, and `holds` is true for a majority of the new replica set.
    pub(super) fn is_target_majority(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        self.target.is_some_and(|target| Quorum::majority(target).is_met(holds))
    }

    /// Like `is_target_majority`, but also needs a majority in each site of the new replica set.
    pub(super) fn covers_target_sites(
        &self,
        view: &ShardView,
        holds: impl Fn(NodeId) -> bool,
    ) -> bool {
        self.target.is_some_and(|target| {
            Quorum::majority(target).is_met(&holds) && Quorum::each(view, target).is_met(&holds)
        })
    }
}

#[cold]
#[inline(never)]
fn other_set(layout: &Layout, partition: PartitionId) -> Option<&[NodeId]> {
    layout.joint_replica_set(partition)
}

/// The quorum by site that a request from `caller` needs, if any.
pub(crate) fn quorum_by_site<'a>(
    copies: Copies,
    view: &'a ShardView,
    caller: NodeId,
    replicas: &'a [NodeId],
) -> Option<Quorum<'a>> {
    match copies {
        Copies::Any(_) => None,
        Copies::Local => Some(Quorum::near(view, caller, replicas)),
        Copies::Each => Some(Quorum::each(view, replicas)),
    }
}
