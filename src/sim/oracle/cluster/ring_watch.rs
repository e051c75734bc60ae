//! The history of the ring, for the oracles and the fault budget.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use peerage_core::causality::NodeId;
use peerage_core::cluster::Layout;
use peerage_core::hash::PartitionId;

use crate::machines::Hosts;
use crate::oracle::{GroundTruth, quorums};
use crate::scenario::Place;
use crate::scenario::sites::{SITES_MAX, in_site};

#[derive(Debug, Default)]
pub(crate) struct RingWatch {
    /// The number of copies of a key in each site of the first layout.
    pub(crate) founding_copies: [usize; SITES_MAX],
    /// Whether each site has replicas in the newest layout, or is getting some.
    pub(crate) stocked_sites: [bool; SITES_MAX],
    /// The shards that have rebuilt their data, by node, process incarnation and shard.
    pub(crate) rebuilt: BTreeSet<(Place, u64, u16)>,
    /// The newest layout that any node has.
    pub(crate) newest: Option<Arc<Layout>>,
    /// A layout of every ring epoch.
    pub(crate) by_epoch: BTreeMap<u32, Arc<Layout>>,
    /// The sum of the ring epochs of each node's shards, when it was last looked at.
    pub(super) epochs: BTreeMap<Place, u64>,
    /// The lowest ring epoch in which each member may still count a quorum.
    pub(crate) oldest_epochs: BTreeMap<Place, u32>,
    /// Hosts that a command may still remove.
    pub(crate) departing: BTreeSet<Place>,
    /// Members that were removed as dead, or forced out, so that they could hand nothing over.
    pub(crate) given_up: BTreeSet<NodeId>,
    /// Whether anything was ever lost that way.
    pub(crate) has_losses: bool,
    /// The replication factors that were asked for, each after its site.
    pub(crate) factors: BTreeSet<(usize, u8)>,
}

impl RingWatch {
    /// Whether any table has changed in this run.
    pub(crate) fn has_changed(&self) -> bool {
        self.by_epoch.last_key_value().is_some_and(|(&epoch, _)| epoch > 0)
    }
}

impl GroundTruth {
    /// The fewest copies that a key has in the site of the node at `beside`, or may have by any
    /// command so far, if `without` is removed too. Disks are only damaged, and nodes only lost,
    /// in a minority of that.
    pub(crate) fn fewest_copies(
        &self,
        hosts: &Hosts,
        beside: Place,
        without: Option<Place>,
    ) -> usize {
        let Self { ring, sites, .. } = self;
        let site = sites.of(beside);
        let Some(layout) = &ring.newest else {
            return ring.founding_copies[site];
        };
        let stays = |place: &Place| !ring.departing.contains(place) && without != Some(*place);
        let staying = (0..hosts.len()).filter(|&place| sites.of(place) == site).filter(stays);
        let owners = staying.filter(|&place| layout.owned_by(hosts[place].node) > 0);
        let sets = (0..layout.partitions)
            .map(PartitionId)
            .flat_map(|id| [Some(layout.replica_set(id)), layout.joint_replica_set(id)]);
        let factors = ring.factors.iter().filter(|it| it.0 == site).map(|it| usize::from(it.1));
        let lost: Vec<NodeId> = hosts.lost_members(layout).collect();
        let replaced = usize::from(!in_site(sites, layout, &lost, site).is_empty());
        sets.flatten()
            .map(|set| in_site(sites, layout, set, site).len())
            .chain(factors)
            .fold(owners.count() + replaced, usize::min)
    }

    /// Tells the history of the sites that begin or cease to have replicas in a new layout.
    fn note_sites(&mut self, layout: &Layout) {
        let any = PartitionId(0);
        let sets = [layout.replica_set(any), layout.joint_replica_set(any).unwrap_or_default()];
        self.budget.lost_site.take_if(|site| layout.site_named(self.sites.name(*site)).is_none());
        for site in 0..self.sites.len() {
            let is_stocked = !in_site(&self.sites, layout, &sets.concat(), site).is_empty();
            match (std::mem::replace(&mut self.ring.stocked_sites[site], is_stocked), is_stocked) {
                (false, true) => self.history.on_site_added(site),
                (true, false) => self.history.on_site_gone(site),
                (false, false) | (true, true) => {}
            }
        }
    }
}

/// Notes a node's layout, and audits all reads when one of its shards has a new ring epoch.
pub(crate) fn observe(truth: &mut GroundTruth, hosts: &Hosts, place: Place) {
    let Some(process) = &hosts[place].process else { return };
    let Some(layout) = hosts[place].layout() else { return };
    if truth.ring.newest.as_ref().is_none_or(|newest| newest.epoch < layout.epoch) {
        let given_up = layout.roles.keys().filter(|&&node| layout.is_given_up(node));
        truth.ring.given_up.extend(given_up);
        // A forced removal takes one layout, so none shows its members as given up.
        if let Some(before) = truth.ring.newest.as_ref().filter(|it| it.epoch + 1 == layout.epoch) {
            let forced = before
                .roles
                .keys()
                .filter(|&&node| !layout.roles.contains_key(&node) && !before.is_leaving(node));
            truth.ring.given_up.extend(forced);
        }
        truth.ring.by_epoch.entry(layout.ring_epoch()).or_insert_with(|| Arc::clone(layout));
        truth.ring.newest = Some(Arc::clone(layout));
        truth.note_sites(layout);
        // Until the next link, a batch that a sole replica shows may not be on its successor.
        truth.history.has_single_replicas &= layout.ring_epoch() == 0;
        // A newcomer that a fault starts before the bootstrap becomes a founder too.
        truth.history.has_single_replicas &= layout.replica_set(PartitionId(0)).len() == 1;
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

#[cfg(test)]
mod tests {
    use crate::scenario::Scenario;
    use crate::scenario::options::Options;
    use crate::world::World;

    #[test]
    fn the_first_layout_decides_whether_keys_have_single_replicas() {
        let mut world = World::new(Scenario::of("founders", Options::calm(5)), false);
        world.truth.history.has_single_replicas = true;
        world.run_until(8_000_000);
        assert!(!world.truth.history.has_single_replicas);
    }
}
