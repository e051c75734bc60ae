//! The replica set (preference list) of a partition, stored inline because it is short and every
//! request uses it.

use std::ops::Deref;

use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::limits;
use crate::shard::protocol::Origin;

/// The replicas of a partition in preference order.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicaSet {
    nodes: [NodeId; REPLICA_SET_MAX],
    len: usize,
}

/// The maximum size of a replica set.
pub(crate) const REPLICA_SET_MAX: usize = limits::REPLICA_SET_MAX as usize;

impl ReplicaSet {
    #[inline]
    pub(crate) fn new(nodes: &[NodeId]) -> Self {
        assert!(
            nodes.len() <= REPLICA_SET_MAX,
            "a replica set has at most {REPLICA_SET_MAX} nodes"
        );
        let mut set = Self { nodes: [NodeId::default(); REPLICA_SET_MAX], len: nodes.len() };
        set.nodes[..nodes.len()].copy_from_slice(nodes);
        set
    }

    /// Whether both have the same nodes, in whatever order.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().all(|node| other.contains(node))
    }
}

impl Deref for ReplicaSet {
    type Target = [NodeId];

    fn deref(&self) -> &[NodeId] {
        &self.nodes[..self.len]
    }
}

/// A key's partition and replica set.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyPlacement {
    pub(crate) partition: PartitionId,
    pub(crate) replica_set: ReplicaSet,
}

/// Where a request came from, and where its key lives.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Routing {
    pub(crate) origin: Origin,
    pub(crate) place: KeyPlacement,
}
