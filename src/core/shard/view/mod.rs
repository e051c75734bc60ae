//! Layer 2: what a shard derives from the cluster view. That is where keys live, which nodes can be
//! reached, and which policies apply.

pub(crate) mod conversion;
mod level;
pub(crate) mod placement;
pub(crate) mod plan;
mod quorum;
mod replica_set;
mod sites;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::api::{Fault, Merge, Mode};
use crate::causality::NodeId;
use crate::cluster::{Layout, Phase, RefusedRequests, View};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::shard::protocol::consensus::Resource;
use crate::shard::protocol::{Nack, describe_refusal, overloaded};
pub(crate) use level::{Demand, announces_expiry_by_log, resolve_level};
pub(crate) use plan::{Facts, Path, is_ordered_change, plan_at_leader};
pub(crate) use quorum::Quorum;
pub(crate) use replica_set::{KeyPlacement, REPLICA_SET_MAX, ReplicaSet, Routing};
use sites::SiteIndex;

/// Up to so many nodes, a scan is faster than a binary search.
const SCANNED_NODES_MAX: usize = 8;

/// The newest view that a shard has been given. It is empty until the first one arrives.
#[derive(Debug, Default)]
pub(crate) struct ShardView {
    view: Option<Arc<View>>,
    sites: SiteIndex,
    /// The ids of the nodes that [`View::reaches`], sorted as numbers for a fast search.
    reachable: Vec<u128>,
    /// See [`Input::Sick`](super::Input::Sick).
    pub(crate) sick: BTreeSet<NodeId>,
    /// The members of this site that are much slower than another, possibly with this node.
    pub(crate) slow: Vec<NodeId>,
    /// The members that report a full disk or full memory.
    pub(crate) full: BTreeMap<NodeId, Resource>,
    /// The requests to refuse, because this node has formed its cluster by mistake.
    pub(crate) refused: Option<RefusedRequests>,
}

impl ShardView {
    /// Takes a new view, and returns the one before.
    pub(crate) fn replace(&mut self, view: &Arc<View>) -> Option<Arc<View>> {
        self.sites = SiteIndex::of(view);
        let nodes = view.members.keys().chain([&view.me]).filter(|&&node| view.reaches(node));
        self.reachable = nodes.map(|node| u128::from_le_bytes(node.0)).collect();
        self.reachable.sort_unstable();
        self.reachable.dedup();
        self.view.replace(Arc::clone(view))
    }

    pub(crate) fn sites(&self) -> &SiteIndex {
        &self.sites
    }

    pub(crate) fn get(&self) -> Option<&View> {
        self.view.as_deref()
    }

    pub(crate) fn me(&self) -> Option<NodeId> {
        self.get().map(|view| view.me)
    }

    pub(crate) fn layout(&self) -> Option<&Layout> {
        self.get()?.layout.as_deref()
    }

    pub(crate) fn has_layout(&self) -> bool {
        self.layout().is_some()
    }

    /// The layout, or the fault that explains why there is none.
    pub(crate) fn require_layout(&self) -> Result<&Layout, Fault> {
        self.layout().ok_or_else(|| self.no_cluster())
    }

    pub(crate) fn is_me(&self, node: NodeId) -> bool {
        self.me() == Some(node)
    }

    #[inline]
    pub(crate) fn is_slow(&self, node: NodeId) -> bool {
        !self.slow.is_empty() && self.slow.contains(&node)
    }

    /// Whether requests may be sent to `node` now.
    pub(crate) fn reaches(&self, node: NodeId) -> bool {
        let id = u128::from_le_bytes(node.0);
        if self.reachable.len() <= SCANNED_NODES_MAX {
            self.reachable.contains(&id)
        } else {
            self.reachable.binary_search(&id).is_ok()
        }
    }

    /// The replica set of a partition; `None` if there is no layout or no such partition.
    pub(crate) fn replica_set(&self, id: PartitionId) -> Option<ReplicaSet> {
        Some(ReplicaSet::new(self.layout()?.table.get(usize::from(id.0))?))
    }

    /// The replica set of a partition, borrowed. Empty without a layout, or if the partition is not
    /// in the ring.
    pub(crate) fn replicas(&self, id: PartitionId) -> &[NodeId] {
        self.layout().and_then(|layout| layout.table.get(usize::from(id.0))).map_or(&[], |set| set)
    }

    /// The other replica set of a partition whose owners are changing.
    pub(crate) fn joint_replicas(&self, id: PartitionId) -> Option<&[NodeId]> {
        self.layout()?.joint_replica_set(id)
    }

    /// Every node that stores a partition: its replica set, and during a change the other one too.
    pub(crate) fn holders(&self, id: PartitionId) -> smallvec::SmallVec<[NodeId; 4]> {
        self.layout().map(|layout| layout.holders(id)).unwrap_or_default()
    }

    /// Whether this node is in the replica set that serves reads and coordinates writes.
    pub(crate) fn serves(&self, id: PartitionId) -> bool {
        self.me().is_some_and(|me| self.replicas(id).contains(&me))
    }

    /// A node's display name.
    pub(crate) fn name(&self, node: NodeId) -> String {
        let role = self.layout().and_then(|layout| layout.roles.get(&node));
        role.map_or_else(|| node.to_string(), |role| role.name.clone())
    }

    /// This node's display name; empty before the first view.
    pub(crate) fn own_name(&self) -> String {
        self.me().map_or_else(String::new, |me| self.name(me))
    }

    /// Says that a node is unreachable, for error messages.
    pub(crate) fn unreachable(&self, node: NodeId) -> String {
        format!("{} cannot be reached", self.name(node))
    }

    /// Converts a peer refusal to a client fault.
    pub(crate) fn fault_of(&self, why: Nack) -> Fault {
        match why {
            Nack::Overloaded => overloaded("too many requests are waiting for the disk"),
            Nack::DiskFull | Nack::HintsFull => Fault::DiskFull,
            Nack::MemoryFull => Fault::OutOfMemory,
            Nack::Expired => Fault::TimedOut,
            Nack::Stopping => Fault::ShuttingDown,
            Nack::Rebuilding
            | Nack::CorruptRecord
            | Nack::Outranked(_)
            | Nack::NotOwner
            | Nack::AlreadyApplied
            | Nack::Locked => self.unavailable_here(describe_refusal(why)),
        }
    }

    /// The fault for a request that this node cannot serve now. Nothing was changed.
    pub(crate) fn unavailable_here(&self, why: &str) -> Fault {
        let name = self.own_name();
        Fault::Unavailable {
            needed: 1,
            answered: 0,
            detail: format!("{name} {why}; nothing was applied; retry shortly"),
        }
    }

    /// Looks up a key's partition and replica set.
    #[inline(always)]
    pub(crate) fn place(&self, key: &Key) -> Result<KeyPlacement, Fault> {
        let layout = self.require_layout()?;
        let partition = key.token.partition(layout.partitions);
        let replica_set = ReplicaSet::new(layout.replica_set(partition));
        Ok(KeyPlacement { partition, replica_set })
    }

    /// The fault that explains why there is no layout.
    pub(crate) fn no_cluster(&self) -> Fault {
        let detail = match self.get().map(|view| &view.phase) {
            None => String::from("the node is starting"),
            Some(Phase::Unborn(detail) | Phase::Upgrading(detail) | Phase::Refused(detail)) => {
                detail.clone()
            }
            Some(Phase::Member) => String::from("the node is about to adopt the layout"),
        };
        Fault::NoCluster { detail }
    }

    /// The ring epoch of the current view.
    pub(crate) fn ring_epoch(&self) -> u32 {
        self.layout().map_or(0, Layout::ring_epoch)
    }

    /// Whether this site has nodes outside this replica set.
    pub(crate) fn has_fallbacks(&self, replica_set: &[NodeId]) -> bool {
        let Some(layout) = self.layout() else { return false };
        if !self.has_sites() {
            return layout.roles.len() > replica_set.len();
        }
        layout.roles.keys().any(|node| self.is_near(*node) && !replica_set.contains(node))
    }

    /// The nodes of this site that may store hints for a partition, in preference order.
    pub(crate) fn fallbacks(&self, partition: PartitionId) -> Vec<NodeId> {
        let (Some(layout), Some(me)) = (self.layout(), self.me()) else { return Vec::new() };
        layout.fallbacks_in(partition, layout.site_of(me))
    }

    /// Whether this node is the first replica of a token that it can reach.
    pub(crate) fn is_first_replica(&self, token: Token) -> bool {
        let Some(layout) = self.layout() else { return false };
        let mut replicas = layout.replica_set(token.partition(layout.partitions)).iter().copied();
        replicas.find(|&node| self.is_me(node) || self.reaches(node)) == self.me()
    }

    /// Whether a key's siblings are kept until a write supersedes them.
    pub(crate) fn keeps_losers(&self, key: &Key) -> bool {
        self.layout().is_some_and(|layout| layout.keeps_losers(key))
    }

    /// The merge rule that plain reads apply to a key's siblings.
    pub(crate) fn merge_rule(&self, key: &Key) -> Option<Merge> {
        self.layout()?.buckets.rule(key)
    }

    /// See [`Layout::orders_writes`].
    pub(crate) fn orders_writes(&self, key: &Key) -> bool {
        self.layout().is_some_and(|layout| layout.orders_writes(key))
    }

    pub(crate) fn has_renewals(&self) -> bool {
        self.layout().is_some_and(Layout::has_renewals)
    }

    pub(crate) fn is_convergent(&self, bucket: BucketId) -> bool {
        self.layout().is_some_and(|layout| layout.is_convergent(bucket))
    }

    pub(crate) fn is_linearizable(&self, bucket: BucketId) -> bool {
        self.layout().is_some_and(|layout| layout.is_linearizable(bucket))
    }

    #[inline]
    pub(crate) fn has_evicting_buckets(&self) -> bool {
        self.layout().is_some_and(|layout| !layout.extension.partitioning.evicting.is_empty())
    }

    pub(crate) fn evicting_buckets(&self) -> Vec<BucketId> {
        let evicting = self.layout().map(|layout| &layout.extension.partitioning.evicting);
        evicting.into_iter().flatten().copied().collect()
    }

    pub(crate) fn evicts(&self, bucket: BucketId) -> bool {
        self.layout().is_some_and(|layout| layout.evicts(bucket))
    }

    pub(crate) fn has_primary(&self) -> bool {
        self.layout().is_some_and(|layout| layout.mode() == Mode::PrimarySecondary)
    }
}
