//! The layout: one link of the chain that says who is a member and who owns which partition.
//!
//! A layout travels and is hashed in a compact form, where a row is a list of indices into the
//! sorted roles: with 1,024 partitions and three replicas 4 KiB instead of 50. What arrives is
//! checked while it is decoded, so every [`Layout`] that exists keeps the invariants of its fields.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::de::{Error as _, SeqAccess, Visitor};
use serde::ser::SerializeTuple;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::{Digest, Sha256};
use smallvec::SmallVec;

use super::extension::{Extension, LEVEL_1, LEVEL_2, LEVEL_MAX};
use super::identity::node_id;
use super::placement;
use crate::api::{BucketChange, Buckets};
use crate::causality::{NodeId, NodeTag, Ring};
use crate::encoding::Hex;
use crate::hash::{CURSOR_MARKS, PartitionId};
use crate::limits;

/// The capacity of a member unless it asks for another one.
pub const CAPACITY_DEFAULT: u32 = 100;

/// A cluster for ever, drawn at random at its birth.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ClusterId(pub [u8; 16]);

impl ClusterId {
    /// What its cursors carry, so that most of those of another cluster are told apart; never 0.
    pub fn cursor_mark(self) -> u64 {
        let [first, ..] = crate::hash::digest(&self.0);
        (u64::from(first) % CURSOR_MARKS).max(1)
    }
}

/// The nodes that own a partition, in order of preference. They lie in the table itself: it is
/// looked up for every request, mostly where it was not of late.
pub type Owners = SmallVec<[NodeId; 3]>;

/// SHA-256 of a layout: what the next link of the chain names as its previous one.
pub type LayoutHash = [u8; 32];

/// What a member is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// Shown to people; unique in the layout.
    pub name: String,
    /// Ed25519 public key; its digest is the [`NodeId`].
    pub public_key: [u8; 32],
    /// Failure domain; members of one zone are expected to fail together.
    pub zone: String,
    /// Share of the data relative to the others; 0 = coordinates, owns nothing.
    pub capacity: u32,
    /// Where other nodes reach it, HOST:PORT.
    pub cluster_addr: String,
    /// Where clients reach it, HOST:PORT.
    pub client_addr: String,
}

/// One link of the chain. Two different layouts with one epoch cannot both be decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// 1 at birth, then +1 per change.
    pub epoch: u64,
    /// SHA-256 of the previous link; zeros at birth.
    pub previous: LayoutHash,
    /// Which cluster.
    pub cluster: ClusterId,
    /// Formats and features that every member can read.
    pub feature_level: u32,
    /// Number of partitions, a power of two, fixed at birth.
    pub partitions: u16,
    /// Copies of each key; a row is min(replicas, owners) long.
    pub replicas: u8,
    /// Every member.
    pub roles: BTreeMap<NodeId, Role>,
    /// Acceptors of the next link, at most 7.
    pub voters: Vec<NodeId>,
    /// For each partition its row, in order of preference.
    pub table: Vec<Owners>,
    /// The buckets, with their policies.
    pub buckets: Buckets,
    /// What feature level 2 adds; the default at level 1, where it is not encoded.
    pub extension: Extension,
}

impl Layout {
    /// The first layout of a cluster: every node of `roles` owns its part. It is at feature
    /// level 1; see [`Layout::at_level`].
    pub fn born(
        cluster: ClusterId,
        partitions: u16,
        replicas: u8,
        roles: BTreeMap<NodeId, Role>,
    ) -> Self {
        Self {
            epoch: 1,
            previous: LayoutHash::default(),
            cluster,
            feature_level: LEVEL_1,
            partitions,
            replicas,
            voters: voters(cluster, &roles),
            table: placement::next(&[], &roles, partitions, replicas),
            roles,
            buckets: Buckets::default(),
            extension: Extension::default(),
        }
    }

    /// The same layout at another feature level.
    #[must_use]
    pub fn at_level(self, feature_level: u32) -> Self {
        Self { feature_level, ..self }
    }

    /// Whether the features of level 2 are on. Until then nothing may be written or sent that the
    /// first release cannot read.
    #[inline]
    pub fn has_level_2(&self) -> bool {
        self.feature_level >= LEVEL_2
    }

    /// The next link of the chain, with nothing changed yet.
    #[must_use]
    pub fn successor(&self) -> Self {
        Self { epoch: self.epoch + 1, previous: self.hash(), ..self.clone() }
    }

    /// The layout that follows this one when `newcomers` join. They own no partitions: the table
    /// stays as it is until a planned change.
    #[must_use]
    pub fn with_newcomers(&self, newcomers: BTreeMap<NodeId, Role>) -> Self {
        let mut roles = self.roles.clone();
        roles.extend(newcomers);
        Self { voters: voters(self.cluster, &roles), roles, ..self.successor() }
    }

    /// The buckets after these changes; `None` = nothing is left to be done. What cannot be is
    /// passed over.
    pub(super) fn changed_buckets<'a>(
        &self,
        changes: impl Iterator<Item = &'a BucketChange>,
    ) -> Option<Buckets> {
        let mut buckets = self.buckets.clone();
        let changed = changes
            .filter(|change| matches!(buckets.change(change, self.replicas), Ok(true)))
            .count();
        (changed > 0).then_some(buckets)
    }

    /// The layout that follows this one when its buckets are these.
    pub(super) fn with_buckets(&self, buckets: Buckets) -> Self {
        Self { buckets, ..self.successor() }
    }

    /// SHA-256 of the encoded layout. O(size).
    ///
    /// # Panics
    /// Never: encoding into memory cannot fail.
    pub fn hash(&self) -> LayoutHash {
        let bytes = postcard::to_stdvec(self).expect("a layout can be encoded into memory");
        Sha256::digest(bytes).into()
    }

    /// The nodes that own a partition, in order of preference.
    ///
    /// # Panics
    /// When the partition lies outside the ring of this layout.
    pub fn row(&self, partition: PartitionId) -> &[NodeId] {
        self.table.get(usize::from(partition.0)).expect("a partition lies within its ring")
    }

    /// What tells the ring of this layout from those of other clusters.
    pub fn ring(&self) -> Ring {
        let [a, b, c, d, ..] = self.cluster.0;
        Ring { cluster: [a, b, c, d], partitions: self.partitions }
    }

    /// The nodes that keep writes for members of the row of a partition, the first to be asked
    /// first: those of zones where no member lies, then the others. Nodes of capacity 0 keep
    /// nothing. O(nodes).
    ///
    /// # Panics
    /// As [`Layout::row`].
    pub fn fallbacks(&self, partition: PartitionId) -> Vec<NodeId> {
        let row = self.row(partition);
        let zones: BTreeSet<&str> =
            row.iter().filter_map(|node| Some(self.roles.get(node)?.zone.as_str())).collect();
        let others = self.roles.iter().filter(|(node, role)| {
            let is_member = row.contains(node);
            role.capacity > 0 && !is_member
        });
        // Rendezvous hashing: what is kept for one row is spread over all other nodes.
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
        ranked.sort_unstable();
        ranked.into_iter().map(|(_, _, node)| node).collect()
    }

    /// How many partitions a node owns.
    pub fn owned_by(&self, node: NodeId) -> usize {
        self.table.iter().filter(|row| row.contains(&node)).count()
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&Hex(&self.0), f)
    }
}

/// At most seven nodes in the order of SHA-256(cluster, node), taken from the zones in turn.
fn voters(cluster: ClusterId, roles: &BTreeMap<NodeId, Role>) -> Vec<NodeId> {
    let mut by_hash: Vec<(LayoutHash, NodeId)> = roles
        .keys()
        .map(|&id| (Sha256::new().chain_update(cluster.0).chain_update(id.0).finalize().into(), id))
        .collect();
    by_hash.sort_unstable();
    let mut taken: BTreeMap<&str, usize> = BTreeMap::new();
    let mut order: Vec<(usize, LayoutHash, NodeId)> = by_hash
        .into_iter()
        .map(|(hash, id)| {
            let turn = taken.entry(roles[&id].zone.as_str()).or_default();
            *turn += 1;
            (*turn, hash, id)
        })
        .collect();
    order.sort_unstable();
    order.into_iter().take(limits::VOTERS_MAX).map(|(_, _, id)| id).collect()
}

impl Serialize for Layout {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut parts = serializer.serialize_tuple(1 + usize::from(self.has_level_2()))?;
        parts.serialize_element(&LayoutForm::from(self))?;
        if self.has_level_2() {
            parts.serialize_element(&self.extension)?;
        }
        parts.end()
    }
}

impl<'de> Deserialize<'de> for Layout {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(2, LayoutVisitor)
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
        let cut_short = || A::Error::custom("a layout is cut short");
        let form: LayoutForm = parts.next_element()?.ok_or_else(cut_short)?;
        if !(LEVEL_1..=LEVEL_MAX).contains(&form.feature_level) {
            return Err(A::Error::custom("a layout has an unknown feature level"));
        }
        let mut layout = Layout::try_from(form).map_err(A::Error::custom)?;
        if layout.has_level_2() {
            layout.extension = parts.next_element()?.ok_or_else(cut_short)?;
        }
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
            let place = order.binary_search(id).expect("rows and voters name members only");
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
            table: layout.table.iter().map(|row| row.iter().map(place).collect()).collect(),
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
                .ok_or("a row or the voters of a layout name nobody")?;
            // Rows and voters are few: each is compared with those before it.
            if (1..ids.len()).any(|index| ids[..index].contains(&ids[index])) {
                return Err("a row or the voters of a layout name one node twice");
            }
            Ok(ids)
        };
        if form.table.len() != usize::from(form.partitions) {
            return Err("a layout has another number of rows than of partitions");
        }
        if form.table.iter().any(|row| row.is_empty() || row.len() > usize::from(form.replicas)) {
            return Err("a row of a layout is empty or longer than the number of replicas");
        }
        if form.voters.is_empty() || form.voters.len() > limits::VOTERS_MAX {
            return Err("a layout has no voters or too many");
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
                .map(|row| resolve(row).map(Owners::from_iter))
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
            return Err("a layout has epoch 0");
        }
        if !ring_is_valid(self.partitions, self.replicas) {
            return Err("a layout has a ring that cannot be");
        }
        if self.roles.is_empty() || self.roles.len() > limits::NODES_MAX {
            return Err("a layout has no members or too many");
        }
        if self.roles.iter().any(|(&id, role)| node_id(&role.public_key) != id) {
            return Err("a layout lists a member under an id that is not of its key");
        }
        let names: BTreeSet<&str> = self.roles.values().map(|role| role.name.as_str()).collect();
        let tags: BTreeSet<NodeTag> = self.roles.keys().map(|id| id.tag()).collect();
        if names.len() < self.roles.len() || tags.len() < self.roles.len() {
            return Err("two members of a layout share a name or a tag");
        }
        Ok(())
    }
}

/// Whether a ring of so many partitions and replicas can exist.
pub(super) fn ring_is_valid(partitions: u16, replicas: u8) -> bool {
    partitions.is_power_of_two()
        && partitions <= limits::PARTITIONS_MAX
        && (1..=limits::REPLICAS_MAX).contains(&replicas)
}
