//! The layout: one version of the cluster's membership and partition table.
//!
//! Layouts are sent and hashed in a compact form, in which a replica set is a list of indexes into
//! the sorted roles. With 1,024 partitions and three replicas that takes 4 KiB instead of 50.
//! Decoding validates the input, so every [`Layout`] satisfies the invariants of its fields.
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
mod eviction;
pub(super) mod extension;
mod partitioning;
pub(super) mod paxos;
pub(super) mod placement;
mod redis;
pub(super) mod settling;
pub(super) mod sites;
mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::de::{Error as _, SeqAccess, Visitor};
use serde::ser::SerializeTuple;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::{Digest, Sha256};
use smallvec::SmallVec;

use crate::api::search::Definition;
use crate::api::{Buckets, Capability};
use crate::causality::{NodeId, NodeTag, Ring};
use crate::cluster::LayoutRingExt;
use crate::cluster::membership::identity::node_id;
use crate::encoding::Hex;
use crate::hash::{BucketId, CURSOR_MARKS, PartitionId};
pub use crate::legacy::zone::RoleExt;
use crate::limits;
use crate::ordering::OrderBy;
pub use extension::ExtensionExt;
use extension::{Extension, LEVEL_1, LEVEL_MAX};
pub use sites::LayoutSitesExt;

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

    #[doc(hidden)]
    pub fn cursor_mark(self) -> u64 {
        self.cursor_tag()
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
    /// Formats and features that every member can read.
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
    /// What feature level 2 adds; the default at level 1, where it is not encoded.
    pub extension: Extension,
}

impl Layout {
    /// The first layout of a cluster: every node of `roles` owns its part. It is at feature
    /// level 1; see [`Layout::at_level`].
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
            feature_level: LEVEL_1,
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

    #[doc(hidden)]
    pub fn born(
        cluster: ClusterId,
        partitions: u16,
        replicas: u8,
        roles: BTreeMap<NodeId, Role>,
    ) -> Self {
        Self::bootstrap(cluster, partitions, replicas, roles)
    }

    /// The same layout at another feature level.
    #[must_use]
    pub fn at_level(self, feature_level: u32) -> Self {
        Self { feature_level, ..self }
    }

    /// The next link of the chain, with nothing changed yet.
    #[must_use]
    pub fn successor(&self) -> Self {
        Self { epoch: self.epoch + 1, previous: self.hash(), ..self.clone() }
    }

    /// The layout that follows this one when `newcomers` join. They own no partitions: the table
    /// stays as it is until a planned change.
    #[must_use]
    pub fn with_new_members(&self, newcomers: BTreeMap<NodeId, Role>) -> Self {
        let mut next = self.successor();
        next.roles.extend(newcomers);
        next.update_sites();
        next.elect_voters();
        next
    }

    #[must_use]
    #[doc(hidden)]
    pub fn with_newcomers(&self, newcomers: BTreeMap<NodeId, Role>) -> Self {
        self.with_new_members(newcomers)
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

    #[doc(hidden)]
    pub fn row(&self, partition: PartitionId) -> &[NodeId] {
        self.replica_set(partition)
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
}

#[easy_ext::ext(LayoutExt)]
pub impl Layout {
    /// Whether the cluster's feature level has `capability`.
    #[inline]
    fn supports(&self, capability: Capability) -> bool {
        capability.exists_at(self.feature_level)
    }

    fn is_converting(&self, bucket: BucketId) -> bool {
        self.conversion(bucket).is_some()
    }

    /// Whether the cluster's Redis mode is `standalone`.
    fn is_standalone(&self) -> bool {
        self.extension.redis.is_standalone == Some(true)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&Hex(&self.0), f)
    }
}

impl Serialize for Layout {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let count = 1
            + usize::from(self.supports(Capability::LayoutExtension))
            + 4 * usize::from(self.supports(Capability::Sites));
        let count = count
            + usize::from(self.supports(Capability::RedisSettings))
            + usize::from(self.supports(Capability::AllowMult));
        let mut parts = serializer.serialize_tuple(count)?;
        parts.serialize_element(&LayoutForm::from(self))?;
        if self.supports(Capability::LayoutExtension) {
            parts.serialize_element(&self.extension)?;
        }
        if self.supports(Capability::Sites) {
            parts.serialize_element(&self.extension.partitioning)?;
            parts.serialize_element(&self.extension.sites)?;
            parts.serialize_element(&self.extension.ring.sites)?;
            parts.serialize_element(&self.extension.fields)?;
        }
        if self.supports(Capability::RedisSettings) {
            parts.serialize_element(&(&self.extension.redis, &self.extension.conversions))?;
        }
        if self.supports(Capability::AllowMult) {
            parts.serialize_element(&self.extension.allow_mult)?;
        }
        parts.end()
    }
}

impl<'de> Deserialize<'de> for Layout {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(8, LayoutVisitor)
    }
}

/// Reads the level-1 fields, and then the extension if their feature level has one.
struct LayoutVisitor;

impl<'de> Visitor<'de> for LayoutVisitor {
    type Value = Layout;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a layout")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Layout, A::Error> {
        let truncated = || A::Error::custom("the layout is truncated");
        let form: LayoutForm = parts.next_element()?.ok_or_else(truncated)?;
        if !(LEVEL_1..=LEVEL_MAX).contains(&form.feature_level) {
            return Err(A::Error::custom("the layout has an unknown feature level"));
        }
        let mut layout = Layout::try_from(form).map_err(A::Error::custom)?;
        if layout.supports(Capability::LayoutExtension) {
            layout.extension = parts.next_element()?.ok_or_else(truncated)?;
        }
        if layout.supports(Capability::Sites) {
            layout.extension.partitioning = parts.next_element()?.ok_or_else(truncated)?;
            layout.extension.sites = parts.next_element()?.ok_or_else(truncated)?;
            layout.extension.ring.sites = parts.next_element()?.ok_or_else(truncated)?;
            layout.extension.fields = parts.next_element()?.ok_or_else(truncated)?;
            layout.check_sites().map_err(A::Error::custom)?;
        }
        if layout.supports(Capability::RedisSettings) {
            (layout.extension.redis, layout.extension.conversions) =
                parts.next_element()?.ok_or_else(truncated)?;
        }
        if layout.supports(Capability::AllowMult) {
            layout.extension.allow_mult = parts.next_element()?.ok_or_else(truncated)?;
        }
        layout.extension.ring.check(&layout).map_err(A::Error::custom)?;
        Ok(layout)
    }
}

/// The level-1 fields of a layout as they are encoded. Frozen.
#[derive(Serialize, Deserialize)]
struct LayoutForm {
    epoch: u64,
    previous: LayoutHash,
    cluster: ClusterId,
    feature_level: u32,
    partitions: u16,
    replicas: u8,
    roles: BTreeMap<NodeId, Role>,
    voters: Vec<u16>,
    table: Vec<Vec<u16>>,
    buckets: Buckets,
}

impl From<&Layout> for LayoutForm {
    fn from(layout: &Layout) -> Self {
        let order: Vec<NodeId> = layout.roles.keys().copied().collect();
        let place = |id: &NodeId| {
            let place = order.binary_search(id).expect("replica sets and voters name members only");
            u16::try_from(place).expect("a layout has at most 1,000 members")
        };
        Self {
            epoch: layout.epoch,
            previous: layout.previous,
            cluster: layout.cluster,
            feature_level: layout.feature_level,
            partitions: layout.partitions,
            replicas: layout.replicas,
            voters: layout.voters.iter().map(place).collect(),
            table: layout
                .table
                .iter()
                .map(|replica_set| replica_set.iter().map(place).collect())
                .collect(),
            roles: layout.roles.clone(),
            buckets: layout.buckets.clone(),
        }
    }
}

impl TryFrom<LayoutForm> for Layout {
    type Error = &'static str;

    fn try_from(form: LayoutForm) -> Result<Self, &'static str> {
        form.check_members()?;
        let order: Vec<NodeId> = form.roles.keys().copied().collect();
        let resolve = |places: &[u16]| -> Result<Vec<NodeId>, &'static str> {
            let ids: Vec<NodeId> = places
                .iter()
                .map(|&place| order.get(usize::from(place)).copied())
                .collect::<Option<_>>()
                .ok_or("a replica set or the voter list of the layout names an unknown node")?;
            // Replica sets and voter lists are short, so a quadratic check is fine.
            if (1..ids.len()).any(|index| ids[..index].contains(&ids[index])) {
                return Err("a replica set or the voter list of the layout names a node twice");
            }
            Ok(ids)
        };
        if form.table.len() != usize::from(form.partitions) {
            return Err("the layout does not have one replica set per partition");
        }
        if form.table.iter().any(|replica_set| {
            replica_set.is_empty() || replica_set.len() > usize::from(form.replicas)
        }) {
            return Err(
                "a replica set of the layout is empty or larger than the replication factor",
            );
        }
        if form.voters.is_empty() || form.voters.len() > limits::VOTERS_MAX {
            return Err("the layout has no voters or too many");
        }
        Ok(Self {
            epoch: form.epoch,
            previous: form.previous,
            cluster: form.cluster,
            feature_level: form.feature_level,
            partitions: form.partitions,
            replicas: form.replicas,
            voters: resolve(&form.voters)?,
            table: form
                .table
                .iter()
                .map(|replica_set| resolve(replica_set).map(Owners::from_iter))
                .collect::<Result<_, _>>()?,
            roles: form.roles,
            buckets: form.buckets,
            extension: Extension::default(),
        })
    }
}

impl LayoutForm {
    fn check_members(&self) -> Result<(), &'static str> {
        if self.epoch == 0 {
            return Err("the layout has epoch 0");
        }
        let has_sites = Capability::Sites.exists_at(self.feature_level)
            && self.replicas <= limits::REPLICA_SET_MAX;
        let factor =
            if has_sites { self.replicas.min(limits::REPLICAS_MAX) } else { self.replicas };
        if !ring_is_valid(self.partitions, factor) {
            return Err("the layout has invalid ring settings");
        }
        if self.roles.is_empty() || self.roles.len() > limits::NODES_MAX {
            return Err("the layout has no members or too many");
        }
        if self.roles.iter().any(|(&id, role)| node_id(&role.public_key) != id) {
            return Err("a member's id in the layout does not match its public key");
        }
        let names: BTreeSet<&str> = self.roles.values().map(|role| role.name.as_str()).collect();
        let tags: BTreeSet<NodeTag> = self.roles.keys().map(|id| id.tag()).collect();
        if names.len() < self.roles.len() || tags.len() < self.roles.len() {
            return Err("two members of the layout share a name or a tag");
        }
        Ok(())
    }
}

/// Whether a ring with these numbers of partitions and replicas can exist.
pub(crate) fn ring_is_valid(partitions: u16, replicas: u8) -> bool {
    partitions.is_power_of_two()
        && partitions <= limits::PARTITIONS_MAX
        && (1..=limits::REPLICAS_MAX).contains(&replicas)
}
