//! The steps of a ring change, as edits of the next layout, and the conditions for taking them.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use super::Report;
use super::state::{Change, Departure, OtherTable, Stage, meets_every_majority};
use crate::causality::NodeId;
use crate::cluster::{CAPACITY_DEFAULT, Layout, Owners, SITE_DEFAULT, SiteId};
use crate::limits::REPLICAS_MAX;
use crate::ordering::CollectMap;
use crate::planted::{Bug, planted};

impl Layout {
    /// Queues a change of the replication factor of a site.
    pub(super) fn queue_replicas(&mut self, site: SiteId, replicas: u8) {
        let name = Some(self.site_name(site).to_owned()).filter(|name| name != SITE_DEFAULT);
        let ring = &mut self.extension.ring;
        (ring.sites.resized, ring.replicas) = (name, Some(replicas));
    }

    fn unqueue_replicas(&mut self) {
        let ring = &mut self.extension.ring;
        (ring.sites.resized, ring.replicas) = (None, None);
    }

    /// Queues the removal of a member. A joint change that needs data on a dead member could never
    /// move, so it is abandoned, and begins again without that member.
    pub(super) fn queue_departure(&mut self, node: NodeId, departure: Departure, unix_ms: u64) {
        let is_needed = self.partition_ids().any(|id| self.must_receive(node, id));
        if departure.is_dead && is_needed {
            self.extension.ring.change = None;
            self.next_ring_epoch(unix_ms);
        }
        let ring = &mut self.extension.ring;
        ring.joining.remove(&node);
        let successor = ring.leaving.get(&node).and_then(|before| before.successor);
        let successor = departure.successor.or(successor);
        ring.leaving.insert(node, Departure { successor, ..departure });
        self.elect_voters();
    }

    /// The change that covers everything that is queued, except joins of members that are not
    /// `is_up`. `None` if there is nothing to do, or nobody would be left to own the data.
    pub(super) fn next_change(&self, is_up: impl Fn(NodeId) -> bool) -> Option<Change> {
        let ring = &self.extension.ring;
        let joins: BTreeSet<NodeId> = ring.joining.iter().copied().filter(|&n| is_up(n)).collect();
        let is_late = |node: NodeId| ring.joining.contains(&node) && !joins.contains(&node);
        let leaving =
            ring.leaving.iter().filter(|(_, departure)| !departure.successor.is_some_and(is_late));
        let leaves: BTreeSet<NodeId> = leaving.map(|(&node, _)| node).collect();
        if joins.is_empty() && leaves.is_empty() && ring.replicas.is_none() && !ring.is_short {
            return None;
        }
        let replicas = ring.replicas.unwrap_or(self.replicas.min(REPLICAS_MAX));
        let target = self.target(&joins, &leaves);
        let change =
            Change { stage: Stage::Joint, other: OtherTable(target), joins, leaves, replicas };
        change.other.0.iter().all(|set| !set.is_empty()).then_some(change)
    }

    /// The table after these joins and removals. A successor takes exactly the partitions of the
    /// member that it replaces, so a replacement alone moves nothing else. Neither does a
    /// change in one site move anything in another.
    fn target(&self, joins: &BTreeSet<NodeId>, leaves: &BTreeSet<NodeId>) -> Vec<Owners> {
        let ring = &self.extension.ring;
        let heir_of = |node: &NodeId| {
            let heir = ring.leaving.get(node)?.successor.filter(|heir| joins.contains(heir))?;
            let (old, new) = (&self.roles[node], &self.roles[&heir]);
            (old.capacity > 0 && old.zone == new.zone).then_some((*node, heir))
        };
        let heirs: BTreeMap<NodeId, NodeId> = leaves.iter().filter_map(heir_of).collect_map();
        let inherit =
            |set: &Owners| set.iter().map(|node| *heirs.get(node).unwrap_or(node)).collect();
        let table: Vec<Owners> = self.table.iter().map(inherit).collect();
        let is_covered = |node: &NodeId| heirs.contains_key(node) || self.roles[node].capacity == 0;
        let moved = leaves.iter().filter(|node| !is_covered(node));
        let added = joins.iter().filter(|node| !heirs.values().any(|heir| heir == *node));
        let mut changed: BTreeSet<SiteId> =
            moved.chain(added).map(|&node| self.site_of(node)).collect();
        changed.extend(self.sites().filter(|&site| {
            self.wanted_replicas(site) != self.site_replicas(site)
                || ring.is_short && !self.has_sites() && !self.is_reconciling()
        }));
        if changed.is_empty() && !ring.is_short {
            return table;
        }
        let mut roles = self.roles.clone();
        for (node, role) in &mut roles {
            if joins.contains(node) {
                role.capacity = CAPACITY_DEFAULT;
            } else if self.is_leaving(*node) {
                role.capacity = 0;
            }
        }
        let factor = |site| self.wanted_replicas(site);
        self.place_sites(&table, &roles, factor, |site| changed.contains(&site))
    }

    /// The first link of a change.
    pub(super) fn begin(&mut self, change: Change, unix_ms: u64) {
        self.extension.ring.change = Some(change);
        self.next_ring_epoch(unix_ms);
    }

    /// The second or third link of the running change.
    pub(super) fn advance(&mut self, unix_ms: u64) {
        let Some(mut change) = self.extension.ring.change.take() else { return };
        match change.stage {
            Stage::Joint => {
                mem::swap(&mut self.table, &mut change.other.0);
                if let Some((site, replicas)) =
                    self.resize().filter(|(_, replicas)| *replicas == change.replicas)
                {
                    self.set_site_replicas(site, replicas);
                    self.unqueue_replicas();
                }
                let ring = &mut self.extension.ring;
                (ring.is_short, ring.sites.former_replicas) = (false, None);
                ring.change = Some(Change { stage: Stage::Moved, ..change });
            }
            Stage::Moved => {
                self.make_owners(&change.joins);
                self.expel(&change.leaves);
            }
        }
        self.next_ring_epoch(unix_ms);
    }

    /// Whether the next link of the running change takes this member out of the layout.
    pub(super) fn expels_next(&self, node: NodeId) -> bool {
        let change = self.extension.ring.change.as_ref();
        change.is_some_and(|change| change.stage == Stage::Moved && change.leaves.contains(&node))
    }

    /// Abandons everything that is queued, and the running change unless it has moved.
    pub(super) fn cancel(&mut self, unix_ms: u64) {
        let ring = &mut self.extension.ring;
        let moved = ring.change.as_ref().filter(|change| change.stage == Stage::Moved);
        ring.joining.retain(|node| moved.is_some_and(|change| change.joins.contains(node)));
        ring.leaving.retain(|node, _| moved.is_some_and(|change| change.leaves.contains(node)));
        if ring.change.take_if(|change| change.stage == Stage::Joint).is_some() {
            self.next_ring_epoch(unix_ms);
        }
        self.unqueue_replicas();
        self.elect_voters();
    }

    /// Takes `lost` out of the layout at once, and queues a change that fills the replica sets up
    /// again. A partition without any surviving holder goes to a survivor, empty.
    pub(super) fn force_out(&mut self, lost: &BTreeSet<NodeId>, unix_ms: u64) {
        let change = self.extension.ring.change.take();
        let mut must_reconcile = self.has_sites();
        if planted(Bug::SurvivorsNotReconciled) {
            must_reconcile = false;
        }
        if must_reconcile {
            // Not the replication factor, which a site with few nodes does not reach.
            let largest = self.table.iter().map(Owners::len).max().unwrap_or(0);
            let former = &mut self.extension.ring.sites.former_replicas;
            *former = (*former).max(Some(u8::try_from(largest).expect("a replica set is small")));
        }
        if let Some(moved) = change.as_ref().filter(|change| change.stage == Stage::Moved) {
            self.make_owners(&moved.joins);
        }
        let mut survivors: Vec<NodeId> =
            self.roles.keys().copied().filter(|node| !lost.contains(node)).collect();
        let given_up = survivors.iter().copied().filter(|&node| self.is_given_up(node));
        let dead: BTreeSet<NodeId> = given_up.chain(lost.iter().copied()).collect();
        let is_owner = |node: &NodeId| self.roles[node].capacity > 0 && !self.is_leaving(*node);
        if survivors.iter().any(is_owner) {
            survivors.retain(is_owner);
        }
        self.note_majority_losses(&dead);
        for (index, set) in self.table.iter_mut().enumerate() {
            set.retain(|node| !lost.contains(node));
            if set.iter().all(|node| dead.contains(node)) {
                let other = change.iter().flat_map(|change| &change.other.0[index]);
                let holder = other.copied().find(|node| !dead.contains(node));
                set.clear();
                set.push(holder.unwrap_or(survivors[index % survivors.len()]));
            }
        }
        let owners = self.table.iter().flatten().copied().collect();
        self.make_owners(&owners);
        self.expel(lost);
        if self.roles.iter().all(|(&node, role)| role.capacity == 0 || self.is_leaving(node)) {
            self.extension.ring.leaving.clear();
            self.elect_voters();
        }
        self.extension.ring.is_short = true;
        self.next_ring_epoch(unix_ms);
    }

    /// Records the partitions whose surviving replicas do not meet every majority without `dead`.
    fn note_majority_losses(&mut self, dead: &BTreeSet<NodeId>) {
        let ring = &mut self.extension.ring;
        // An earlier forced removal may have shortened the sets already.
        let earlier = ring.sites.former_replicas.unwrap_or(self.replicas);
        let earlier = if ring.is_short { usize::from(earlier) } else { 0 };
        for (partition, set) in (0..).zip(&self.table) {
            let living = set.iter().filter(|node| !dead.contains(node)).count();
            if (1..meets_every_majority(set.len().max(earlier))).contains(&living) {
                ring.sites.majority_losses.insert(partition, ring.epoch + 1);
            }
        }
    }

    fn make_owners(&mut self, nodes: &BTreeSet<NodeId>) {
        self.extension.ring.joining.retain(|node| !nodes.contains(node));
        for (_, role) in self.roles.iter_mut().filter(|(node, _)| nodes.contains(node)) {
            if role.capacity == 0 {
                role.capacity = CAPACITY_DEFAULT;
            }
        }
    }

    fn expel(&mut self, nodes: &BTreeSet<NodeId>) {
        self.roles.retain(|node, _| !nodes.contains(node));
        let ring = &mut self.extension.ring;
        ring.joining.retain(|node| !nodes.contains(node));
        ring.leaving.retain(|node, _| !nodes.contains(node));
        for departure in ring.leaving.values_mut() {
            departure.successor = departure.successor.filter(|node| !nodes.contains(node));
        }
        self.update_sites();
        if self.resize().is_none() {
            self.unqueue_replicas();
        }
        self.elect_voters();
    }

    fn next_ring_epoch(&mut self, unix_ms: u64) {
        let ring = &mut self.extension.ring;
        ring.epoch += 1;
        ring.changed_unix_ms = ring.changed_unix_ms.max(unix_ms);
    }

    /// The members that the running change waits for before its next link.
    ///
    /// A joint change waits until every member has received its partitions. A moved change waits
    /// until the living old owners have handed over, and until enough of each old replica set know
    /// of the move that no coordinator can still get a read quorum from it unnoticed. That
    /// holds for the whole set, and for its part in each site.
    pub(super) fn awaited<'a>(
        &self,
        report_of: impl Fn(NodeId) -> Option<&'a Report>,
    ) -> BTreeSet<NodeId> {
        let Some(change) = &self.extension.ring.change else { return BTreeSet::new() };
        let current = |node| report_of(node).filter(|report| report.epoch == self.ring_epoch());
        let is_pending = |node| current(node).is_none_or(|report| !report.is_ready());
        let mut working = BTreeSet::new();
        let mut unaware = BTreeSet::new();
        for id in self.partition_ids() {
            let other = &change.other.0[usize::from(id.0)];
            let has_work = |node| {
                self.must_receive(node, id)
                    || self.must_hand_over(node, id)
                    || self.must_confirm_log(node, id)
            };
            for &node in other {
                if !working.contains(&node) && is_pending(node) && has_work(node) {
                    working.insert(node);
                }
            }
            if change.stage == Stage::Joint || self.joint_replica_set(id).is_none() {
                continue;
            }
            let is_aware = |node: &NodeId| current(*node).is_some();
            let mut groups = self.majority_groups(other, true);
            if planted(Bug::MoveConfirmedByOtherSite) {
                groups = self.majority_groups(other, false);
            }
            for group in groups {
                if group.iter().filter(|node| is_aware(node)).count()
                    < meets_every_majority(group.len())
                {
                    unaware.extend(group.into_iter().filter(|node| !is_aware(node)));
                }
            }
        }
        if change.stage == Stage::Moved {
            working.extend(&change.leaves);
        }
        working.retain(|&node| !self.is_given_up(node) && is_pending(node));
        &working | &unaware
    }

    /// The groups of which a majority can acknowledge a write or answer a read: the replica set,
    /// and with `by_site` its part in each site.
    pub(super) fn majority_groups(&self, set: &[NodeId], by_site: bool) -> Vec<Owners> {
        let parts = self.by_site(set).filter(|_| by_site && self.has_sites());
        parts.chain([Owners::from_slice(set)]).collect()
    }

    /// The partitions that would have too few replicas left to copy from, in all or in one site, if
    /// these members and those that are given up already never answered again.
    ///
    /// Once a change has moved, the old set only has to learn of that. A member that was given up
    /// and `is_up` again can do so.
    pub(super) fn endangered(
        &self,
        dead: &BTreeSet<NodeId>,
        is_up: impl Fn(NodeId) -> bool,
    ) -> usize {
        let is_weak = |set: &[NodeId], is_old: bool| {
            let counts = |&&node: &&NodeId| {
                !dead.contains(&node) && (!self.is_given_up(node) || is_old && is_up(node))
            };
            let mut groups = self.majority_groups(set, true);
            if planted(Bug::SiteMajorityGivenUp) {
                groups = self.majority_groups(set, false);
            }
            groups.iter().any(|group| {
                group.iter().filter(counts).count() < meets_every_majority(group.len())
            })
        };
        let old_set =
            |id| self.joint_replica_set(id).filter(|_| self.stage() == Some(Stage::Moved));
        let ids = self.partition_ids();
        ids.filter(|&id| {
            is_weak(self.replica_set(id), false)
                || old_set(id).is_some_and(|set| is_weak(set, true))
        })
        .count()
    }

    /// The table once the running change, and then everything that is queued, is done.
    pub(super) fn final_table(&self) -> Vec<Owners> {
        let mut layout = self.clone();
        layout.advance(0);
        layout.advance(0);
        layout.next_change(|_| true).map_or(layout.table, |change| change.other.0)
    }
}
