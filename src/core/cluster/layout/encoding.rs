//! The stored and hashed form of a layout, at every feature level.
//!
//! A layout's hash covers its level, and the next layout names that hash. So a layout that an
//! earlier release stored must be encoded to the same bytes again, when it is checked, voted on or
//! sent to a member that lags. Each level appends to the one before:
//!
//! | level | appends |
//! | --- | --- |
//! | 1 | [`LayoutForm`] |
//! | 2 | the fields of the [`Extension`] that serde does not skip |
//! | 3 | `partitioning`, `sites`, the sites' part of the ring state, and `fields` |
//! | 4 | `redis` and `conversions` |
//! | 5 | `allow_mult` |
//! | 6 | nothing |
//! | 7 | `search_prefixes` |
//! | 8 | `documents` |
//!
//! What a level lacks has its default. Every part is encoded by position, and never changes.
//!
//! A replica set is a list of indexes into the sorted roles. With 1,024 partitions and three
//! replicas that takes 4 KiB instead of 50. Decoding validates the input, so every [`Layout`]
//! satisfies the invariants of its fields.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::de::{Error as _, SeqAccess, Visitor};
use serde::ser::SerializeTuple;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::extension::Extension;
use super::{ClusterId, Layout, LayoutHash, Owners, Role, ring_is_valid};
use crate::api::Buckets;
use crate::causality::{NodeId, NodeTag};
use crate::cluster::membership::identity::node_id;
use crate::limits;

/// The feature level of every layout that this version creates, and the newest that it reads.
pub const LEVEL_MAX: u32 = 8;

/// The number of parts at the newest level. Postcard does not encode it.
const PARTS_MAX: usize = 7;

/// The first fields of an encoded layout, which say its level even if that is unknown.
#[derive(Deserialize)]
pub(in crate::cluster) struct Prefix {
    _epoch: u64,
    _previous: LayoutHash,
    _cluster: ClusterId,
    pub(in crate::cluster) feature_level: u32,
}

impl Serialize for Layout {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (level, extension) = (self.feature_level, &self.extension);
        let mut parts = serializer.serialize_tuple(PARTS_MAX)?;
        parts.serialize_element(&LayoutForm::from(self))?;
        if level >= 2 {
            parts.serialize_element(extension)?;
        }
        if level >= 3 {
            let Extension { partitioning, sites, ring, fields, .. } = extension;
            parts.serialize_element(&(partitioning, sites, &ring.sites, fields))?;
        }
        if level >= 4 {
            parts.serialize_element(&(&extension.redis, &extension.conversions))?;
        }
        if level >= 5 {
            parts.serialize_element(&extension.allow_mult)?;
        }
        if level >= 7 {
            parts.serialize_element(&extension.search_prefixes)?;
        }
        if level >= 8 {
            parts.serialize_element(&extension.documents)?;
        }
        parts.end()
    }
}

impl<'de> Deserialize<'de> for Layout {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(PARTS_MAX, LayoutVisitor)
    }
}

/// Reads the first part, and then the others that its level has.
struct LayoutVisitor;

impl<'de> Visitor<'de> for LayoutVisitor {
    type Value = Layout;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a layout")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Layout, A::Error> {
        let truncated = || A::Error::custom("the layout is truncated");
        let form: LayoutForm = parts.next_element()?.ok_or_else(truncated)?;
        let level = form.feature_level;
        if !(1..=LEVEL_MAX).contains(&level) {
            return Err(A::Error::custom("the layout has an unknown feature level"));
        }
        let mut layout = Layout::try_from(form).map_err(A::Error::custom)?;
        if level >= 2 {
            layout.extension = parts.next_element()?.ok_or_else(truncated)?;
        }
        if level >= 3 {
            let Extension { partitioning, sites, ring, fields, .. } = &mut layout.extension;
            (*partitioning, *sites, ring.sites, *fields) =
                parts.next_element()?.ok_or_else(truncated)?;
            layout.check_sites().map_err(A::Error::custom)?;
        }
        if level >= 4 {
            (layout.extension.redis, layout.extension.conversions) =
                parts.next_element()?.ok_or_else(truncated)?;
        }
        if level >= 5 {
            layout.extension.allow_mult = parts.next_element()?.ok_or_else(truncated)?;
        }
        if level >= 7 {
            layout.extension.search_prefixes = parts.next_element()?.ok_or_else(truncated)?;
        }
        if level >= 8 {
            layout.extension.documents = parts.next_element()?.ok_or_else(truncated)?;
        }
        layout.extension.ring.check(&layout).map_err(A::Error::custom)?;
        Ok(layout)
    }
}

/// The part of a layout that every level has.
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
        let has_sites = self.feature_level >= 3 && self.replicas <= limits::REPLICA_SET_MAX;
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
