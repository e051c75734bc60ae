//! Describes the ring for operators, from the layout and from what the members report.

use std::collections::BTreeSet;

use super::state::Stage;
use super::{ChangeStatus, MemberStatus, Obstacle, Report, RingView, Status};
use crate::causality::NodeId;
use crate::cluster::Layout;
use crate::ordering::OrderBy;

/// How long a member may take to report on a new phase before it is named, in milliseconds.
const CONFIRM_MS: u64 = 10_000;

impl RingView<'_> {
    /// The ring as this node sees it; `None` before it is a member, and during an upgrade.
    pub(crate) fn status(&self) -> Option<Status> {
        let layout = self.cx.chain.layout().filter(|layout| !layout.needs_upgrade())?;
        let complete = layout
            .partition_ids()
            .map(|id| self.copies(layout, id, layout.replica_set(id).iter().copied()));
        let (copies, zones) = layout.fewest_copies(complete);
        let mut members: Vec<MemberStatus> =
            layout.roles.keys().map(|&node| self.member_status(layout, node)).collect();
        members.order_by(|one, other| one.name.cmp(&other.name));
        let is_whole = |report: &Report| report.is_complete(layout);
        let mut reporting = layout.roles.keys().copied().filter(|&node| self.cx.is_up(node));
        let is_whole = reporting.all(|node| self.report_of(node).is_some_and(is_whole))
            && !members.iter().any(|member| member.is_catching_up || member.is_being_repaired);
        let owners = members.iter().filter(|member| member.partitions > 0).count();
        let mut not_serving = BTreeSet::new();
        for id in layout.partition_ids() {
            let replicas = layout.replica_set(id).iter().map(|&node| (id, node));
            not_serving.extend(replicas.filter(|&(id, node)| !self.is_serving(node, id)));
        }
        Some(Status {
            replicas: layout.replicas,
            copies,
            zones,
            owners: u16::try_from(owners).unwrap_or(u16::MAX),
            change: self.change_status(layout),
            queued: layout.intents(|is_running| !is_running),
            waits_for: [self.restore_waits(), self.waits_for(layout)].concat(),
            undecided: None,
            shortages: self.running_shortages(layout),
            members,
            is_settled: is_whole && !layout.is_changing(),
            sites: self.site_statuses(layout),
            not_serving,
        })
    }

    /// Describes an open ballot, in which this node may have voted for a layout.
    pub(in crate::cluster) fn describe_undecided(&self, vote: Option<&Layout>) -> Option<String> {
        let layout = self.cx.chain.layout()?;
        let mut intents = vote.map(|next| next.intents(|_| true)).unwrap_or_default();
        let known = layout.intents(|_| true);
        intents.retain(|intent| !known.contains(intent));
        let what = if !intents.is_empty() {
            intents.join(", ")
        } else if vote.is_some_and(|next| next.buckets != layout.buckets) {
            String::from("a change of a bucket")
        } else {
            String::from("a change of the cluster")
        };
        let outlook = match self.check_majority(layout) {
            Ok(()) => String::from("the members are finishing or abandoning it"),
            Err(refusal) => refusal.text,
        };
        Some(format!("{what}; {outlook}"))
    }

    fn member_status(&self, layout: &Layout, node: NodeId) -> MemberStatus {
        let (ring, role) = (&layout.extension.ring, &layout.roles[&node]);
        let state = if layout.is_leaving(node) {
            "leaving"
        } else if ring.change.as_ref().is_some_and(|change| change.joins.contains(&node)) {
            "joining"
        } else if ring.joining.contains(&node) {
            "queued"
        } else if role.capacity > 0 {
            "owner"
        } else {
            "standby"
        };
        let report = self.report_of(node);
        let awaited = self.awaited_by(layout, node);
        MemberStatus {
            name: role.name.clone(),
            zone: role.zone_in_site().to_owned(),
            site: role.site().to_owned(),
            state: state.to_owned(),
            is_voter: layout.voters.contains(&node),
            partitions: u16::try_from(layout.owned_by(node)).unwrap_or(u16::MAX),
            rebuilding: report.map_or(0, Report::rebuilding),
            is_catching_up: self.is_catching_up(layout, node),
            is_being_repaired: self.is_being_repaired(layout, node),
            at_risk: self.at_risk(node).to_vec(),
            restore_waits_for: awaited.iter().map(|id| layout.roles[id].name.clone()).collect(),
            leftover: report.map_or(0, |report| report.leftover),
        }
    }

    fn change_status(&self, layout: &Layout) -> Option<ChangeStatus> {
        let phase = match layout.stage()? {
            Stage::Joint => "copying",
            Stage::Moved => "handing over",
        };
        let (mut done, mut total) = (0, 0);
        for &node in layout.roles.keys().filter(|&&node| !layout.is_given_up(node)) {
            let has_work = |id| layout.must_receive(node, id) || layout.must_hand_over(node, id);
            let work: u32 = layout.partition_ids().map(|id| u32::from(has_work(id))).sum();
            let report = self.report_of(node).filter(|report| report.epoch == layout.ring_epoch());
            done += report.map_or(0, |report| work.saturating_sub(report.pending.into()));
            total += work;
        }
        let what = layout.intents(|is_running| is_running).join(", ");
        Some(ChangeStatus { what, phase: phase.to_owned(), done, total })
    }

    /// What keeps the running or queued changes, or else a catch-up, from making progress.
    fn waits_for(&self, layout: &Layout) -> Vec<String> {
        if !layout.is_changing() {
            let is_behind = |&node: &NodeId| {
                self.cx.is_up(node)
                    && self.report_of(node).is_some_and(|report| report.is_behind(layout))
            };
            let behind = layout.roles.keys().copied().filter(is_behind);
            return behind.filter_map(|node| self.obstacle_of(layout, node)).collect();
        }
        if let Err(refusal) = self.check_majority(layout) {
            return vec![refusal.text];
        }
        let awaited = layout.awaited(|node| self.report_of(node));
        let mut needed = awaited.clone();
        if layout.stage().is_none() {
            needed.extend(self.absent_owners(layout));
            needed.extend(&layout.extension.ring.joining);
        }
        // A handover waits for full members only if no owner of a partition has room.
        let is_excused = |node: &NodeId| {
            layout.stage() == Some(Stage::Moved)
                && self.report_of(*node).is_some_and(Report::is_full)
        };
        let mut involved = awaited.clone();
        involved.retain(|node| !is_excused(node));
        // An awaited node may itself wait for replicas to copy from or to hand over to.
        for id in layout.partition_ids().filter(|&id| layout.joint_replica_set(id).is_some()) {
            let replica_set = layout.replica_set(id);
            let is_open = layout.holders(id).iter().any(|node| awaited.contains(node));
            if is_open && layout.stage() == Some(Stage::Moved) {
                let are_all_full = replica_set.iter().all(is_excused);
                involved
                    .extend(replica_set.iter().filter(|node| are_all_full || !is_excused(node)));
            }
            for group in layout.majority_groups(replica_set, true).iter().filter(|_| is_open) {
                if group.iter().filter(|&&node| self.cx.is_up(node)).count() <= group.len() / 2 {
                    needed.extend(group);
                }
            }
        }
        needed.retain(|&node| !self.cx.is_up(node) && !layout.is_given_up(node));
        let absent = needed.iter().map(|&node| {
            format!("{} cannot be reached; {}", layout.roles[&node].name, self.remedy(layout, node))
        });
        involved.retain(|&node| self.cx.is_up(node));
        absent.chain(involved.iter().filter_map(|&node| self.obstacle_of(layout, node))).collect()
    }

    /// One line for each replica that a restored member waits for.
    pub(in crate::cluster) fn restore_waits(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let Some(layout) = self.cx.chain.layout() else { return lines };
        for (&node, role) in &layout.roles {
            for other in self.awaited_by(layout, node) {
                let (awaited, remedy) = (&layout.roles[&other].name, self.remedy(layout, other));
                lines.push(format!(
                    "{} was restored and waits for {awaited}, which cannot be reached; {remedy}; \
                     if it may have the last copy of a write, its removal must be forced",
                    role.name
                ));
            }
        }
        lines
    }

    /// What an operator can do about a member that cannot be reached.
    fn remedy(&self, layout: &Layout, node: NodeId) -> String {
        let command = match self.dead_site_of(layout, node) {
            Some(site) => format!("remove-site {site} --force` if its site"),
            None => format!("remove {}` if it", layout.roles[&node].name),
        };
        format!("start it, or run `peerage cluster {command} is gone for good")
    }

    /// The name of a member's site, if no member of that site can be reached.
    pub(super) fn dead_site_of<'a>(&self, layout: &'a Layout, node: NodeId) -> Option<&'a str> {
        let site = layout.site_of(node);
        let is_dead = layout.members_of(site).into_iter().all(|member| !self.cx.is_up(member));
        is_dead.then(|| layout.site_name(site))
    }

    /// Why a member that answers cannot do its part in the running change.
    fn obstacle_of(&self, layout: &Layout, node: NodeId) -> Option<String> {
        let name = &layout.roles[&node].name;
        let Some(report) =
            self.report_of(node).filter(|report| report.epoch == layout.ring_epoch())
        else {
            let is_late = self.cx.now.unix_ms > layout.ring_changed_unix_ms() + CONFIRM_MS;
            return is_late.then(|| {
                format!(
                    "{name} has not confirmed this phase of the change; unless it is starting, its \
                     disk may be full or stalled: see its log"
                )
            });
        };
        let way_out = if layout.stage() == Some(Stage::Joint) {
            ", or run `peerage cluster cancel`"
        } else {
            ""
        };
        match report.obstacle {
            Obstacle::None | Obstacle::Behind => None,
            Obstacle::HoldsHints => Some(format!(
                "{name} holds hints; it delivers them once all of their replicas are up"
            )),
            Obstacle::DiskFull => {
                Some(format!("{name} has a full disk; free space on it{way_out}"))
            }
            Obstacle::MemoryFull => Some(format!(
                "{name} has used up its memory budget; restart it with a larger \
                 --memory-bytes{way_out}"
            )),
        }
    }
}

impl Layout {
    /// What a member that owns nothing is waiting for.
    pub(in crate::cluster) fn why_without_partitions(&self, node: NodeId) -> String {
        if self.is_leaving(node) {
            String::from("it is being removed")
        } else if self.extension.ring.joining.contains(&node) {
            String::from("it is joining")
        } else {
            let advice = self.site_advice(self.site_of(node));
            advice.unwrap_or_else(|| String::from("owns data after `peerage cluster add`"))
        }
    }

    /// What is running or queued, in words. `wanted` is told whether each item is running.
    pub(super) fn intents(&self, wanted: fn(bool) -> bool) -> Vec<String> {
        let ring = &self.extension.ring;
        let change = ring.change.as_ref();
        let name = |node: &NodeId| &self.roles[node].name;
        let mut items = Vec::new();
        for node in &ring.joining {
            let is_running = change.is_some_and(|change| change.joins.contains(node));
            items.push((is_running, format!("{} joins", name(node))));
        }
        for node in ring.leaving.keys() {
            let is_running = change.is_some_and(|change| change.leaves.contains(node));
            items.push((is_running, format!("{} leaves", name(node))));
        }
        if let Some(replicas) = ring.replicas {
            let is_running = change.is_some_and(|change| change.replicas == replicas);
            let site =
                self.resize().filter(|_| self.has_sites()).map(|(site, _)| self.site_name(site));
            let whose = site.map_or_else(String::new, |site| format!(" of site {site}"));
            items.push((is_running, format!("the replication factor{whose} becomes {replicas}")));
        }
        let is_unnamed = change.is_some() && items.iter().all(|(is_running, _)| !is_running);
        if ring.is_short || is_unnamed {
            let what = if self.is_reconciling() { "reconciled" } else { "resized" };
            items.push((change.is_some(), format!("the replica sets are {what}")));
        }
        items.order_by(Ord::cmp);
        items
            .into_iter()
            .filter(|(is_running, _)| wanted(*is_running))
            .map(|(_, text)| text)
            .collect()
    }

    /// The names of some members, sorted and joined by commas.
    pub(super) fn names<'a>(&self, nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
        let mut names: Vec<&str> = nodes.into_iter().map(|node| &*self.roles[node].name).collect();
        names.order_by(Ord::cmp);
        names.join(", ")
    }

    /// The fewest members, and the fewest zones, that any of these sets has.
    pub(super) fn fewest_copies(&self, sets: impl Iterator<Item = Vec<NodeId>>) -> (u8, u8) {
        let byte = |count: usize| u8::try_from(count).unwrap_or(u8::MAX);
        sets.fold((u8::MAX, u8::MAX), |(copies, zones), set| {
            let spanned: BTreeSet<&str> = set.iter().map(|node| &*self.roles[node].zone).collect();
            (copies.min(byte(set.len())), zones.min(byte(spanned.len())))
        })
    }
}
