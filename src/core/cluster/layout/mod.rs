//! The layout: one version of the cluster's membership and partition table.
//!
//! An explicit table assigns partitions to nodes. Unlike random tokens, a table lets `placement.rs`
//! balance the partitions, spread them over zones and move as few as possible. Nodes compare tables
//! by hash and never recompute them.

mod adoption;
mod allow_mult;
pub(super) mod buckets;
pub(super) mod chain;
pub(super) mod consensus;
mod conversion;
pub(super) mod encoding;
mod eviction;
pub(super) mod extension;
mod partitioning;
pub(super) mod paxos;
pub(super) mod placement;
mod redis;
pub(super) mod settling;
pub(super) mod sites;
mod upgrade;
mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use smallvec::SmallVec;

use crate::api::Buckets;
use crate::api::search::Definition;
use crate::causality::{NodeId, Ring};
use crate::hash::{BucketId, CURSOR_MARKS, PartitionId};
use crate::limits;
use crate::ordering::OrderBy;
use encoding::LEVEL_MAX;
use extension::Extension;

/// The default capacity of a member.
pub const CAPACITY_DEFAULT: u32 = 100;

/// A cluster's permanent id, chosen at random at bootstrap.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ClusterId(pub [u8; 16]);

impl ClusterId {
    /// The cluster tag in scan cursors, which detects most cursors from other clusters. Never 0.
    pub fn cursor_tag(self) -> u64 {
        let [first, ..] = crate::hash::digest(&self.0);
        (u64::from(first) % CURSOR_MARKS).max(1)
    }
}

/// The replica set of a partition in preference order. It is stored inline in the table, because
/// every request looks one up and usually misses the CPU cache.
pub type Owners = SmallVec<[NodeId; 3]>;

/// The SHA-256 of a layout, which the next layout names as its predecessor.
pub type LayoutHash = [u8; 32];

/// A member's entry in the layout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// The display name; unique in the layout.
    pub name: String,
    /// Ed25519 public key; its digest is the [`NodeId`].
    pub public_key: [u8; 32],
    /// Failure domain; members of one zone are expected to fail together. In a site other than
    /// `default`, it begins with the site's name and the character U+001F.
    pub zone: String,
    /// The member's relative share of the data. With 0, it only coordinates requests.
    pub capacity: u32,
    /// The address for other nodes, HOST:PORT.
    pub cluster_addr: String,
    /// The address for clients, HOST:PORT.
    pub client_addr: String,
}

/// One version of the cluster's membership and partition table. Two different layouts with the same
/// epoch cannot both be decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The layout version: 1 at bootstrap, and one more for each change.
    pub epoch: u64,
    /// The SHA-256 of the previous layout; zeros at bootstrap.
    pub previous: LayoutHash,
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The version of the encoding. The shards get only layouts of the newest one.
    pub feature_level: u32,
    /// Number of partitions: a power of two, fixed at bootstrap.
    pub partitions: u16,
    /// The replication factor. A replica set has min(replicas, owners) nodes. With sites, that
    /// holds for each of them, and this is the sum of their factors.
    pub replicas: u8,
    /// Every member.
    pub roles: BTreeMap<NodeId, Role>,
    /// The Paxos acceptors for the next layout, at most 7.
    pub voters: Vec<NodeId>,
    /// The replica set of each partition, in preference order.
    pub table: Vec<Owners>,
    /// The buckets, with their policies.
    pub buckets: Buckets,
    /// The state of ring changes, the mode, the sites and further settings of the buckets.
    pub extension: Extension,
}

impl Layout {
    /// The first layout of a cluster: every node of `roles` owns its part.
    pub fn bootstrap(
        cluster: ClusterId,
        partitions: u16,
        replicas: u8,
        roles: BTreeMap<NodeId, Role>,
    ) -> Self {
        let sites = sites::founding(&roles, replicas);
        let mut layout = Self {
            epoch: 1,
            previous: LayoutHash::default(),
            cluster,
            feature_level: LEVEL_MAX,
            partitions,
            replicas: if sites.is_empty() { replicas } else { sites::total(&sites) },
            voters: voters::choose(cluster, &roles),
            table: Vec::new(),
            roles,
            buckets: Buckets::default(),
            extension: Extension { sites, ..Extension::default() },
        };
        layout.table = layout.place_sites(&[], &layout.roles, |_| replicas, |_| true);
        layout
    }

    /// The next link of the chain, with nothing changed yet. An old layout is upgraded.
    #[must_use]
    pub fn successor(&self) -> Self {
        let mut next = Self { epoch: self.epoch + 1, previous: self.hash(), ..self.clone() };
        next.upgrade();
        next
    }

    /// Chooses the voters among the members that are not given up for dead, in the sites that
    /// store data. So a site that is still being set up cannot keep the others from deciding.
    pub(crate) fn elect_voters(&mut self) {
        let mut eligible = self.roles.clone();
        let stores = |node| self.site_replicas(self.site_of(node)) > 0;
        eligible.retain(|&node, _| !self.is_given_up(node) && stores(node));
        let eligible = if eligible.is_empty() { &self.roles } else { &eligible };
        self.voters = voters::choose(self.cluster, eligible);
    }

    /// Whether the voters that are up can decide the next layout.
    pub(crate) fn has_majority(&self, is_up: impl Fn(NodeId) -> bool) -> bool {
        self.voters.iter().filter(|&&node| is_up(node)).count() > self.voters.len() / 2
    }

    /// The next layout, with these bucket changes; `None` if nothing changes. Invalid changes are
    /// skipped.
    pub(crate) fn with_bucket_changes<'a>(
        &self,
        changes: impl Iterator<Item = &'a Definition>,
    ) -> Option<Self> {
        let mut next = self.clone();
        let changed = changes.filter(|change| next.define(change) == Ok(true)).count();
        (changed > 0).then(|| Self { epoch: self.epoch + 1, previous: self.hash(), ..next })
    }

    /// SHA-256 of the encoded layout. O(size).
    ///
    /// # Panics
    /// Never: encoding into memory cannot fail.
    pub fn hash(&self) -> LayoutHash {
        let bytes = postcard::to_stdvec(self).expect("a layout can be encoded into memory");
        Sha256::digest(bytes).into()
    }

    /// The replica set (preference list) of a partition.
    ///
    /// # Panics
    /// When the partition lies outside the ring of this layout.
    pub fn replica_set(&self, partition: PartitionId) -> &[NodeId] {
        self.table.get(usize::from(partition.0)).expect("a partition lies within its ring")
    }

    /// The identifier that binds session tokens to this cluster's ring.
    pub fn ring(&self) -> Ring {
        let [a, b, c, d, ..] = self.cluster.0;
        Ring { cluster: [a, b, c, d], partitions: self.partitions }
    }

    /// The fallback nodes that store hints for a partition, in preference order: first those in
    /// zones without a replica, then the others. Nodes with capacity 0 are excluded. O(nodes).
    ///
    /// # Panics
    /// As [`Layout::replica_set`].
    pub fn fallbacks(&self, partition: PartitionId) -> Vec<NodeId> {
        let replica_set = self.replica_set(partition);
        let zones: BTreeSet<&str> = replica_set
            .iter()
            .filter_map(|node| Some(self.roles.get(node)?.zone.as_str()))
            .collect();
        let others = self.roles.iter().filter(|(node, role)| {
            role.capacity > 0 && !self.holds(**node, partition) && !self.is_leaving(**node)
        });
        // Rendezvous hashing spreads the hints for one replica set over all other nodes.
        let rank = |node: &NodeId| -> [u8; 32] {
            Sha256::new()
                .chain_update(partition.0.to_le_bytes())
                .chain_update(node.0)
                .finalize()
                .into()
        };
        let mut ranked: Vec<_> = others
            .map(|(&node, role)| (zones.contains(role.zone.as_str()), rank(&node), node))
            .collect();
        ranked.order_by(Ord::cmp);
        ranked.into_iter().map(|(_, _, node)| node).collect()
    }

    /// How many partitions a node owns.
    pub fn owned_by(&self, node: NodeId) -> usize {
        self.table.iter().filter(|replica_set| replica_set.contains(&node)).count()
    }

    /// Whether a conversion of the bucket is under way.
    pub fn is_converting(&self, bucket: BucketId) -> bool {
        self.conversion(bucket).is_some()
    }

    /// Whether the cluster's Redis mode is `standalone`.
    pub fn is_standalone(&self) -> bool {
        self.extension.redis.is_standalone == Some(true)
    }

    /// Whether the cluster has more than one member.
    pub(crate) fn has_peers(&self) -> bool {
        self.roles.len() > 1
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// Whether a ring with these numbers of partitions and replicas can exist.
pub(crate) fn ring_is_valid(partitions: u16, replicas: u8) -> bool {
    partitions.is_power_of_two()
        && partitions <= limits::PARTITIONS_MAX
        && (1..=limits::REPLICAS_MAX).contains(&replicas)
}
