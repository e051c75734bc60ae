//! Which majorities could work, whatever is wrong with the other nodes and their links (V2).

use peerage_core::causality::NodeId;
use peerage_core::cluster::Layout;
use peerage_core::hash::PartitionId;

use super::health::Condition;
use crate::machines::Hosts;
use crate::scenario::Place;

/// The state of all nodes and links at one time.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Topology {
    /// The process incarnation of each node, and its condition apart from links and ring changes.
    pub(super) nodes: Vec<(u64, Condition)>,
    /// The directed links that are cut or clogged.
    pub(super) broken: Vec<(Place, Place)>,
    pub(super) ring_epoch: u32,
}

impl Topology {
    pub(crate) fn is_healthy(&self, place: Place) -> bool {
        self.nodes[place].1 == Condition::Healthy
    }

    pub(crate) fn are_linked(&self, one: Place, other: Place) -> bool {
        !self.broken.contains(&(one, other)) && !self.broken.contains(&(other, one))
    }

    /// Healthy replicas of a partition that reach `via` and each other, if they are a majority of
    /// its replica set, and during a ring change of both sets.
    pub(crate) fn majority(
        &self,
        hosts: &Hosts,
        layout: &Layout,
        id: PartitionId,
        via: Place,
    ) -> Option<Vec<NodeId>> {
        let sets = [Some(layout.replica_set(id)), layout.joint_replica_set(id)];
        let replicas = sets.into_iter().flatten().flatten();
        let mut group: Vec<Place> = Vec::new();
        for &place in replicas.filter_map(|node| hosts.places.get(node)) {
            if self.nodes[place].1 == Condition::Degraded {
                return None;
            }
            let has_data = hosts[place].process.as_ref().and_then(|it| it.ready_replica(id));
            let is_linked = group.iter().chain([&via]).all(|&other| self.are_linked(place, other));
            if self.is_healthy(place) && has_data.is_some() && is_linked {
                group.push(place);
            }
        }
        let group: Vec<NodeId> = group.iter().map(|&place| hosts[place].node).collect();
        (self.is_healthy(via)
            && layout.roles.contains_key(&hosts[via].node)
            && sets.into_iter().flatten().all(|set| is_majority_of(&group, set)))
        .then_some(group)
    }
}

pub(crate) fn is_majority_of(group: &[NodeId], replicas: &[NodeId]) -> bool {
    replicas.iter().filter(|node| group.contains(node)).count() > replicas.len() / 2
}
