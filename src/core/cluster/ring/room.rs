//! Whether the members have room for the partitions that a ring change gives them.
//!
//! Each member's report says what it stores and what it has left. The size of a partition is
//! estimated from the averages of its holders. That is wrong for a single large partition, so an
//! estimate for one member only causes a warning. A command is refused if a receiver is full
//! already, or if the data exceeds the disks of all receivers together.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{CODE_NO_ROOM, Command, Plan, RingView, Stage};
use crate::causality::NodeId;
use crate::cluster::{Layout, Owners, Refusal};
use crate::hash::PartitionId;

/// A figure is gossiped again once it has changed by one part in this many.
const CHANGE_SHARE: u64 = 64;

/// What a member stores, and how much more it can take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    pub used: Footprint,
    pub free: Footprint,
}

/// An amount of data, on the disk and in memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Footprint {
    pub disk_bytes: u64,
    pub memory_bytes: u64,
}

/// What each member has yet to receive.
type Needs = BTreeMap<NodeId, Footprint>;

impl Room {
    /// Whether the difference is worth telling the other members.
    pub fn differs_from(&self, other: &Self) -> bool {
        let differs = |old: u64, new: u64| old.abs_diff(new) > old.min(new) / CHANGE_SHARE;
        [(self.used, other.used), (self.free, other.free)].iter().any(|(old, new)| {
            differs(old.disk_bytes, new.disk_bytes) || differs(old.memory_bytes, new.memory_bytes)
        })
    }

    fn is_full(&self) -> bool {
        self.free.disk_bytes == 0 || self.free.memory_bytes == 0
    }
}

impl Footprint {
    fn plus(self, other: Self) -> Self {
        Self {
            disk_bytes: self.disk_bytes.saturating_add(other.disk_bytes),
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes),
        }
    }

    fn divided_by(self, parts: usize) -> Self {
        let parts = parts.max(1) as u64;
        Self { disk_bytes: self.disk_bytes / parts, memory_bytes: self.memory_bytes / parts }
    }
}

impl RingView<'_> {
    /// Refuses a command whose table `after` cannot fit, or adds warnings to its plan.
    pub(super) fn check_room(
        &self,
        command: &Command,
        next: &Layout,
        after: &[Owners],
        plan: &mut Plan,
    ) -> Result<(), Refusal> {
        // A shell that measures nothing, such as the simulator, gets no verdict.
        if plan.is_noop || self.room_of(self.cx.me).is_none() {
            return Ok(());
        }
        // Giving up a dead member must always be possible, and eviction makes its own room.
        let may_refuse = match command {
            Command::Cancel => return Ok(()),
            Command::ForceRemove(_) | Command::RemoveSite { .. } => false,
            Command::Remove(_) => !next.roles.keys().any(|&node| next.is_given_up(node)),
            Command::Add(_) | Command::SetReplicas(_) | Command::SetSiteReplicas { .. } => true,
        } && next.extension.partitioning.evicting.is_empty();
        let needs = self.needs(next, after);
        let shortages = self.shortages(next, &needs);
        let is_full = |&node: &NodeId| self.room_of(node).is_some_and(|room| room.is_full());
        // A newcomer takes a part of each member's partitions, so even the total is a guess.
        let is_too_much = !matches!(command, Command::Add(_)) && self.exceeds_all_disks(&needs);
        if may_refuse && (is_too_much || needs.keys().any(is_full)) {
            let text = format!(
                "the data does not fit: {}; first add a node, delete keys or give them more room",
                shortages.join("; ")
            );
            return Err(Refusal::new(CODE_NO_ROOM, text));
        }
        plan.warnings.extend(shortages);
        let unknown = next.names(needs.keys().filter(|&&node| self.room_of(node).is_none()));
        if !unknown.is_empty() {
            plan.warnings.push(format!("the free disk space and memory of {unknown} are unknown"));
        }
        // The owners that stay in a shrinking replica set copy what they lack.
        let shrunk = || next.table.iter().zip(after).filter(|(old, new)| new.len() < old.len());
        let stays = |node: &NodeId| shrunk().any(|(_, set)| set.contains(node));
        let full = next.names(next.roles.keys().filter(|node| is_full(node) && stays(node)));
        if !full.is_empty() {
            plan.warnings.push(format!("the change may wait until there is room on {full}"));
        }
        Ok(())
    }

    /// The members that lack room for the rest of the running change. A join or a replacement
    /// begins without a plan, so this is its only warning.
    pub(super) fn running_shortages(&self, layout: &Layout) -> Vec<String> {
        let change =
            layout.extension.ring.change.as_ref().filter(|change| change.stage == Stage::Joint);
        change.map_or_else(Vec::new, |change| {
            self.shortages(layout, &self.needs(layout, &change.other.0))
        })
    }

    fn needs(&self, layout: &Layout, after: &[Owners]) -> Needs {
        let mut averages = BTreeMap::new();
        for &node in layout.roles.keys() {
            let Some(room) = self.room_of(node) else { continue };
            let held = layout.partition_ids().filter(|&id| self.has_copy(layout, node, id)).count();
            let leftover = self.report_of(node).map_or(0, |report| report.leftover);
            averages.insert(node, room.used.divided_by(held + usize::from(leftover)));
        }
        let mut needs = Needs::new();
        for (id, new) in layout.partition_ids().zip(after) {
            let sizes =
                || layout.replica_set(id).iter().filter_map(|node| averages.get_key_value(node));
            let sum = sizes().fold(Footprint::default(), |sum, (_, &size)| sum.plus(size));
            // By the averages of a member that leaves, its partitions add up to what it stores.
            let given_up = sizes().find(|(node, _)| !new.contains(node));
            let size = given_up.map_or(sum.divided_by(sizes().count()), |(_, &size)| size);
            for &node in new.iter().filter(|&&node| !self.has_copy(layout, node, id)) {
                let need = needs.entry(node).or_default();
                *need = need.plus(size);
            }
        }
        needs
    }

    /// Whether a member owns a partition, or has its copy of the running change.
    fn has_copy(&self, layout: &Layout, node: NodeId, id: PartitionId) -> bool {
        let report = || self.report_of(node).filter(|report| report.epoch == layout.ring_epoch());
        layout.replica_set(id).contains(&node)
            || layout.holds(node, id) && report().is_some_and(|report| !report.is_rebuilding(id))
    }

    fn exceeds_all_disks(&self, needs: &Needs) -> bool {
        let free =
            |&node: &NodeId| self.room_of(node).map_or(u64::MAX, |room| room.free.disk_bytes);
        let needed = needs.values().map(|need| need.disk_bytes).fold(0, u64::saturating_add);
        needed > needs.keys().map(free).fold(0, u64::saturating_add)
    }

    /// A clause for each disk and each memory budget that is too small.
    fn shortages(&self, layout: &Layout, needs: &Needs) -> Vec<String> {
        let mut clauses = Vec::new();
        for (&node, need) in needs {
            let Some(Room { free, .. }) = self.room_of(node) else { continue };
            for (what, needed, free) in [
                ("disk space", need.disk_bytes, free.disk_bytes),
                ("memory", need.memory_bytes, free.memory_bytes),
            ] {
                if needed >= free {
                    let (name, needed, free) =
                        (&layout.roles[&node].name, size(needed), size(free));
                    clauses.push(format!("{name} needs about {needed} of {what} and has {free}"));
                }
            }
        }
        clauses.sort_unstable();
        clauses
    }
}

/// A number of bytes, with at least two digits of precision.
fn size(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    let (shift, unit) =
        units.into_iter().find(|(shift, _)| bytes >> *shift >= 10).unwrap_or((0, "bytes"));
    format!("{} {unit}", bytes >> shift)
}
