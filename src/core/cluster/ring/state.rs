//! The ring's part of a layout: the running change, and the changes that are queued.
//!
//! Invariant: [`Layout::table`] is the table that reads use in every stage. The other table of a
//! change is the target while the change is joint, and the old table once it has moved.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::causality::NodeId;
use crate::cluster::{Layout, Owners, SITE_DEFAULT, SiteId};
use crate::hash::PartitionId;
use crate::limits::{REPLICA_SET_MAX, REPLICAS_MAX};
use crate::planted::{Bug, planted};

/// The state of ring changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RingState {
    /// The number of links so far that changed a table. Shards fence their messages with it.
    pub(super) epoch: u32,
    /// When the last of those links was proposed, in milliseconds since the Unix epoch.
    pub(super) changed_unix_ms: u64,
    pub(super) change: Option<Change>,
    /// Members that are to take a share of the data. They stay here until their change settles.
    pub(super) joining: BTreeSet<NodeId>,
    /// Members that are to be removed. They stay here until their change settles.
    pub(super) leaving: BTreeMap<NodeId, Departure>,
    /// The replication factor that is to be set, for the site that `sites` names.
    pub(super) replicas: Option<u8>,
    /// Whether a forced removal left replica sets short.
    pub(super) is_short: bool,
    /// `layout/encoding.rs` stores it apart from the other fields.
    #[serde(skip)]
    pub(in crate::cluster) sites: SiteChanges,
}

/// The state of ring changes that concerns sites and forced removals.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::cluster) struct SiteChanges {
    /// The site whose replication factor is to be set, unless that is `default`.
    pub(super) resized: Option<String>,
    /// The size of the replica sets before a forced removal in a cluster with sites, until the
    /// survivors have copied from one another. An acknowledged write may be on only one of them.
    pub(super) former_replicas: Option<u8>,
    /// By partition, the ring epoch of the last forced removal that took a majority of its
    /// replicas.
    pub(super) majority_losses: BTreeMap<u16, u32>,
}

/// How a member leaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Departure {
    /// A dead member has no vote, and no change waits for it.
    pub(super) is_dead: bool,
    /// The member that takes over its partitions.
    pub(super) successor: Option<NodeId>,
}

/// The running change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Change {
    pub(super) stage: Stage,
    pub(super) other: OtherTable,
    /// The joining and leaving members that this change covers; the rest are queued.
    pub(super) joins: BTreeSet<NodeId>,
    pub(super) leaves: BTreeSet<NodeId>,
    /// The replication factor of the target table. With sites, the factor of the resized site.
    pub(super) replicas: u8,
}

/// How far the running change is. Writes need a quorum of both tables in either stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// Reads use the old owners, and the new owners copy their data.
    Joint,
    /// Reads use the new owners, and the old owners hand over what only they have.
    Moved,
}

/// The table of a change that reads do not use. It is encoded with node numbers, not node ids.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "TableForm", try_from = "TableForm")]
pub(super) struct OtherTable(pub(super) Vec<Owners>);

#[derive(Serialize, Deserialize)]
struct TableForm {
    nodes: Vec<NodeId>,
    sets: Vec<Vec<u16>>,
}

/// How many of `replicas` replicas include a member of every majority.
pub(crate) fn meets_every_majority(replicas: usize) -> usize {
    replicas - replicas / 2
}

impl Layout {
    /// Every partition of the ring.
    pub(crate) fn partition_ids(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (0..self.partitions).map(PartitionId)
    }

    /// Rises with every link that changes a table; 0 if the ring has never changed.
    #[inline]
    pub fn ring_epoch(&self) -> u32 {
        self.extension.ring.epoch
    }

    /// The second replica set of a partition whose owners are changing. A write needs a quorum of
    /// this set as well as of [`Layout::replica_set`]; reads do not use it.
    #[inline]
    pub fn joint_replica_set(&self, partition: PartitionId) -> Option<&[NodeId]> {
        let other = self.extension.ring.change.as_ref()?.other.0.get(usize::from(partition.0))?;
        let replica_set = self.replica_set(partition);
        let is_same =
            other.len() == replica_set.len() && other.iter().all(|node| replica_set.contains(node));
        (!is_same).then_some(other)
    }

    /// When a table last changed, in milliseconds since the Unix epoch; 0 if never.
    pub(crate) fn ring_changed_unix_ms(&self) -> u64 {
        self.extension.ring.changed_unix_ms
    }

    /// Whether a node must copy a partition from its old owners before the change can move.
    ///
    /// New owners must. So must the remaining owners of a set that shrinks until it tolerates
    /// fewer failures, as a whole or in their site, or that loses a site, and all owners after a
    /// forced removal, if the cluster has sites or the set stays short.
    pub(crate) fn must_receive(&self, node: NodeId, partition: PartitionId) -> bool {
        if self.stage() != Some(Stage::Joint) {
            return false;
        }
        let Some(old) = self.table.get(usize::from(partition.0)) else { return false };
        let target = self.joint_replica_set(partition).unwrap_or(old);
        if !target.contains(&node) {
            return false;
        }
        if !old.contains(&node) {
            return true;
        }
        // Only the site of a leaver can shrink. Sites are costly to look up.
        let leavers = old.iter().filter(|owner| self.has_sites() && !target.contains(owner));
        let mut left_sites = leavers.map(|&owner| self.site_of(owner));
        // A quorum write may be missing on a minority of the old set. The next change and every
        // rebuild count on it being missing on no more than a minority of the new one.
        let minority = |set: &[NodeId]| set.len().saturating_sub(1) / 2;
        let local_minority = |set| minority(&self.in_site(set, self.site_of(node)));
        let mut may_miss = minority(target) < minority(old)
            || left_sites.clone().any(|site| site == self.site_of(node))
                && local_minority(target) < local_minority(old);
        if planted(Bug::ShrunkSiteNotCopied) {
            may_miss = minority(target) < minority(old);
        }
        // Writes at `local` may be in no other site than one that leaves.
        let loses_site =
            left_sites.any(|site| target.iter().all(|&owner| self.site_of(owner) != site));
        let has_source = || old.iter().any(|&other| other != node && !self.is_given_up(other));
        let stays_short = self.extension.ring.is_short && target.len() < usize::from(self.replicas);
        let reconciles = self.is_reconciling() || stays_short && !self.has_sites();
        may_miss || loses_site || reconciles && has_source()
    }

    /// How many replicas must promise a ballot of a partition's log, or be the sources of its copy:
    /// enough to meet every majority, also of the replica set before a recent forced removal.
    pub(crate) fn witnesses_needed(&self, partition: PartitionId) -> usize {
        let set = self.replica_set(partition);
        let ring = &self.extension.ring;
        let former = ring.sites.former_replicas.or(ring.is_short.then_some(self.replicas));
        let former = former.map_or(0, |replicas| {
            let living = set.iter().filter(|&&node| !self.is_given_up(node)).count();
            meets_every_majority(replicas.into()).min(living)
        });
        meets_every_majority(set.len()).max(former)
    }

    /// The ring epoch in which a partition last lost a majority by force, or 0. The survivors may
    /// not know how far its log had come before.
    pub(crate) fn majority_lost_in(&self, partition: PartitionId) -> u32 {
        self.extension.ring.sites.majority_losses.get(&partition.0).copied().unwrap_or(0)
    }

    /// Whether a change waits until this node knows that the Paxos log of a partition was handed
    /// over. New owners report that with their copy; this covers a set that only shrinks.
    pub(crate) fn must_confirm_log(&self, node: NodeId, partition: PartitionId) -> bool {
        let target =
            self.joint_replica_set(partition).filter(|_| self.stage() == Some(Stage::Joint));
        target.is_some_and(|target| {
            target.contains(&node)
                && target.iter().all(|owner| self.replica_set(partition).contains(owner))
        })
    }

    /// Whether a node must hand a partition over to its new owners before the change can settle.
    pub(crate) fn must_hand_over(&self, node: NodeId, partition: PartitionId) -> bool {
        self.stage() == Some(Stage::Moved)
            && self.holds(node, partition)
            && !self.replica_set(partition).contains(&node)
    }

    /// Whether every member of a site is being removed.
    pub(crate) fn is_site_leaving(&self, site: SiteId) -> bool {
        self.members_of(site).into_iter().all(|node| self.is_leaving(node))
    }

    /// The site whose replication factor is to be set, and that factor.
    pub(super) fn resize(&self) -> Option<(SiteId, u8)> {
        let ring = &self.extension.ring;
        self.site_named(ring.sites.resized.as_deref().unwrap_or(SITE_DEFAULT)).zip(ring.replicas)
    }

    /// The replication factor of a site once everything that is queued is done.
    pub(super) fn wanted_replicas(&self, site: SiteId) -> u8 {
        let resize = self.resize().filter(|&(resized, _)| resized == site);
        resize.map_or_else(|| self.site_replicas(site), |(_, replicas)| replicas)
    }

    /// Every node that stores a partition: [`Layout::replica_set`], then the rest of the joint set.
    pub fn holders(&self, partition: PartitionId) -> SmallVec<[NodeId; 4]> {
        let Some(replica_set) = self.table.get(usize::from(partition.0)) else {
            return SmallVec::new();
        };
        let joint = self.joint_replica_set(partition).unwrap_or_default();
        let mut holders = SmallVec::from_slice(replica_set);
        for node in joint.iter().filter(|node| !replica_set.contains(node)) {
            holders.push(*node);
        }
        holders
    }

    /// Whether a node is among the [holders](Layout::holders) of a partition.
    pub fn holds(&self, node: NodeId, partition: PartitionId) -> bool {
        self.table.get(usize::from(partition.0)).is_some_and(|replica_set| {
            replica_set.contains(&node)
                || self.joint_replica_set(partition).is_some_and(|set| set.contains(&node))
        })
    }

    /// The stage of the running change.
    pub fn stage(&self) -> Option<Stage> {
        self.extension.ring.change.as_ref().map(|change| change.stage)
    }

    /// Whether the survivors of a forced removal have yet to copy from one another.
    pub fn is_reconciling(&self) -> bool {
        self.extension.ring.sites.former_replicas.is_some()
    }

    /// Whether a member is being removed, or is queued for that.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.extension.ring.leaving.contains_key(&node)
    }

    /// Whether a member is being removed because it is dead.
    pub fn is_given_up(&self, node: NodeId) -> bool {
        self.extension.ring.leaving.get(&node).is_some_and(|departure| departure.is_dead)
    }

    /// Whether a change is running or queued.
    pub fn is_changing(&self) -> bool {
        let RingState { change, joining, leaving, replicas, is_short, .. } = &self.extension.ring;
        change.is_some()
            || !joining.is_empty()
            || !leaving.is_empty()
            || replicas.is_some()
            || *is_short
    }
}

impl RingState {
    /// Checks a decoded state against the rest of its layout.
    pub(in crate::cluster) fn check(&self, layout: &Layout) -> Result<(), &'static str> {
        let is_member = |node: &NodeId| layout.roles.contains_key(node);
        let is_factor = |replicas: u8| (1..=REPLICAS_MAX).contains(&replicas);
        let successors = self.leaving.values().filter_map(|departure| departure.successor.as_ref());
        if !self.joining.iter().chain(self.leaving.keys()).chain(successors).all(is_member) {
            return Err("a ring change names a node that is no member");
        }
        if self.replicas.is_some() && layout.resize().is_none() {
            return Err("a ring change names a site that has no members");
        }
        let Some(change) = &self.change else {
            return if self.replicas.is_none_or(is_factor) { Ok(()) } else { Err(BAD_FACTOR) };
        };
        if !is_factor(change.replicas) || !self.replicas.is_none_or(is_factor) {
            return Err(BAD_FACTOR);
        }
        let most = if layout.has_sites() { REPLICA_SET_MAX } else { REPLICAS_MAX };
        let is_set = |set: &Owners| {
            (1..=usize::from(most)).contains(&set.len())
                && set
                    .iter()
                    .enumerate()
                    .all(|(at, node)| is_member(node) && !set[..at].contains(node))
        };
        let is_valid = change.other.0.len() == layout.table.len()
            && change.other.0.iter().all(is_set)
            && change.joins.iter().chain(&change.leaves).all(is_member);
        if is_valid { Ok(()) } else { Err("the second table of a ring change is unsound") }
    }
}

const BAD_FACTOR: &str = "a ring change has a replication factor that cannot be";

impl From<OtherTable> for TableForm {
    fn from(table: OtherTable) -> Self {
        let nodes: BTreeSet<NodeId> = table.0.iter().flatten().copied().collect();
        let nodes: Vec<NodeId> = nodes.into_iter().collect();
        let number = |node: &NodeId| {
            let number = nodes.binary_search(node).expect("every node of the table is listed");
            u16::try_from(number).expect("a layout has at most 1,000 members")
        };
        let sets = table.0.iter().map(|set| set.iter().map(number).collect()).collect();
        Self { nodes, sets }
    }
}

impl TryFrom<TableForm> for OtherTable {
    type Error = &'static str;

    fn try_from(form: TableForm) -> Result<Self, Self::Error> {
        let node = |&number: &u16| form.nodes.get(usize::from(number)).copied();
        let sets = form.sets.iter().map(|set| set.iter().map(node).collect::<Option<Owners>>());
        sets.collect::<Option<_>>().map(Self).ok_or("a replica set names nobody")
    }
}
