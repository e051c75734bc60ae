//! The history of the ring, for the oracles and the fault budget.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{GroundTruth, quorums};
use crate::causality::NodeId;
use crate::cluster::Layout;
use crate::sim::world::{Hosts, Place};

#[derive(Debug, Default)]
pub(in crate::sim) struct RingWatch {
    /// The number of copies of a key in the first layout.
    pub(super) founding_copies: usize,
    /// The newest layout that any node has.
    pub(in crate::sim) newest: Option<Arc<Layout>>,
    /// A layout of every ring epoch.
    pub(super) by_epoch: BTreeMap<u32, Arc<Layout>>,
    /// The sum of the ring epochs of each node's shards, when it was last looked at.
    pub(super) epochs: BTreeMap<Place, u64>,
    /// The lowest ring epoch in which each member may still count a quorum.
    pub(in crate::sim) oldest_epochs: BTreeMap<Place, u32>,
    /// Hosts that a command may still remove.
    pub(in crate::sim) departing: BTreeSet<Place>,
    /// Members that were removed as dead, or forced out, so that they could hand nothing over.
    pub(in crate::sim) given_up: BTreeSet<NodeId>,
    /// Whether anything was ever lost that way.
    pub(in crate::sim) has_losses: bool,
    /// The replication factors that were asked for.
    pub(in crate::sim) factors: BTreeSet<u8>,
}

impl RingWatch {
    /// Whether any table has changed in this run.
    pub(in crate::sim) fn has_changed(&self) -> bool {
        self.by_epoch.last_key_value().is_some_and(|(&epoch, _)| epoch > 0)
    }

    /// The fewest copies that a key has now or may have by any command so far, if `without` is
    /// removed too. Disks are only damaged, and nodes only lost, in a minority of that.
    pub(in crate::sim) fn fewest_copies(&self, hosts: &Hosts, without: Option<Place>) -> usize {
        let Some(layout) = &self.newest else {
            return self.founding_copies;
        };
        let stays = |place: &Place| !self.departing.contains(place) && without != Some(*place);
        let staying = (0..hosts.len()).filter(stays);
        let owners = staying.filter(|&place| layout.owned_by(hosts[place].node) > 0);
        let sets = layout
            .partition_ids()
            .flat_map(|id| [Some(layout.replica_set(id)), layout.joint_replica_set(id)]);
        let factors = self.factors.iter().map(|&factor| usize::from(factor));
        let replaced = usize::from(hosts.lost_members(layout).next().is_some());
        sets.flatten()
            .map(<[NodeId]>::len)
            .chain(factors)
            .fold(owners.count() + replaced, usize::min)
    }
}

/// Notes a node's layout, and audits all reads when one of its shards has a new ring epoch.
pub(in crate::sim) fn observe(truth: &mut GroundTruth, hosts: &Hosts, place: Place) {
    let Some(process) = &hosts[place].process else { return };
    let Some(layout) = hosts[place].layout() else { return };
    if truth.ring.newest.as_ref().is_none_or(|newest| newest.epoch < layout.epoch) {
        let given_up = layout.roles.keys().filter(|&&node| layout.is_given_up(node));
        truth.ring.given_up.extend(given_up);
        truth.ring.by_epoch.entry(layout.ring_epoch()).or_insert_with(|| Arc::clone(layout));
        truth.ring.newest = Some(Arc::clone(layout));
        // Until the next link, a batch that a sole replica shows may not be on its successor.
        truth.history.has_single_replicas &= layout.ring_epoch() == 0;
    }
    let oldest = truth.ring.oldest_epochs.entry(place).or_default();
    if layout.ring_epoch() > 0 {
        *oldest = process.oldest_ring_epoch().max(*oldest);
        let epochs = process.ring_epochs();
        if truth.ring.epochs.insert(place, epochs) != Some(epochs) {
            quorums::audit_all_reads(truth, hosts);
        }
    }
}
