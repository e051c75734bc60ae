//! Which replicas count for the log of a partition, also while the ring changes.
//!
//! Promises come from the current replica set alone. While data is copied to a new replica set, the
//! log first goes on in the current one, so that it does not wait for the copy. Once a majority of
//! the new set is ready, the leader takes a *joint* ballot, whose entries need a majority of both
//! sets. When the new majority has accepted and applied such an entry, the log is *handed over*,
//! and only then may the ring change go on and make the new set the current one.
//!
//! The epoch of a ballot is twice the ring epoch, plus one if the ballot is joint. So each of these
//! stages outbids all leaders of the stages before it.

use super::message::Ballot;
use crate::api::Mode;
use crate::causality::NodeId;
use crate::cluster::Layout;
use crate::cluster::ring::Stage;
use crate::hash::PartitionId;
use crate::shard::ReplicaSet;

#[derive(Clone, Copy, Debug)]
pub(super) struct Quorums {
    pub(super) partitions: u16,
    pub(super) has_primary: bool,
    ring_epoch: u64,
    /// The replica set that serves reads, and that may lead.
    pub(super) current: ReplicaSet,
    /// The replica set that data is being copied to.
    pub(super) target: Option<ReplicaSet>,
}

impl Quorums {
    /// `None` if the layout has no such partition.
    pub(super) fn of(layout: &Layout, partition: PartitionId) -> Option<Self> {
        (partition.0 < layout.partitions).then(|| Self {
            partitions: layout.partitions,
            has_primary: layout.mode() == Mode::PrimarySecondary,
            ring_epoch: layout.ring_epoch().into(),
            current: ReplicaSet::new(layout.row(partition)),
            target: layout
                .joint_row(partition)
                .filter(|_| layout.stage() == Some(Stage::Joint))
                .map(ReplicaSet::new),
        })
    }

    /// The epoch of a ballot of the current ring that is not joint.
    pub(super) fn lowest_epoch(&self) -> u64 {
        2 * self.ring_epoch
    }

    pub(super) fn joint_epoch(&self) -> u64 {
        self.lowest_epoch() + 1
    }

    /// Every replica, each once.
    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        let target = self.target.iter().flat_map(|target| target.iter());
        self.current.iter().chain(target.filter(|node| !self.current.contains(node))).copied()
    }

    /// Whether there is no other copy to learn from.
    pub(super) fn is_single(&self) -> bool {
        self.current.len() == 1
    }

    pub(super) fn majority(&self) -> usize {
        self.current.len() / 2 + 1
    }

    /// The number of promises that meets every majority. For an even number of replicas it is less
    /// than a majority, so one of two replicas can give the other its vote back.
    pub(super) fn promises(&self) -> usize {
        self.current.len() - self.current.len() / 2
    }

    /// The number of current replicas for which `holds` is true.
    pub(super) fn count(&self, holds: impl Fn(NodeId) -> bool) -> usize {
        self.current.iter().filter(|&&node| holds(node)).count()
    }

    /// Whether the replicas for which `holds` is true can decide an entry in this ballot.
    pub(super) fn is_quorum(&self, ballot: Ballot, holds: impl Fn(NodeId) -> bool) -> bool {
        self.count(&holds) >= self.majority()
            && (ballot.epoch != self.joint_epoch() || self.is_target_majority(holds))
    }

    /// Whether the ring changes, and `holds` is true for a majority of the new replica set.
    pub(super) fn is_target_majority(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        self.target.is_some_and(|target| {
            target.iter().filter(|&&node| holds(node)).count() > target.len() / 2
        })
    }
}
