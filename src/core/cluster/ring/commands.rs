//! Judges an operator's command: either the next layout with its plan, or a refusal that says why
//! and what to do instead. Nothing here changes any state.

use std::collections::BTreeSet;

use super::state::{Departure, Stage, meets_every_majority};
use super::{
    CODE_BAD_REPLICAS, CODE_CANNOT_CANCEL, CODE_CHANGE_RUNNING, CODE_LAST_COPY, CODE_MEMBER_ALIVE,
    CODE_MEMBER_DOWN, CODE_NO_CLUSTER, CODE_NO_MAJORITY, CODE_UNKNOWN_MEMBER, Command, MemberPlan,
    Plan, RingView, SitePlan,
};
use crate::api::Mode;
use crate::causality::NodeId;
use crate::cluster::{Layout, Owners, Refusal, SiteId};
use crate::limits::REPLICAS_MAX;
use crate::ordering::OrderBy;

/// A command that may be proposed.
#[derive(Debug)]
pub(crate) struct Prepared {
    pub(super) layout: Layout,
    pub(crate) plan: Plan,
    /// For a forced removal without a majority: the surviving members, all of whom must agree.
    pub(super) forced_voters: Option<BTreeSet<NodeId>>,
}

impl RingView<'_> {
    /// What a command would do now, or why it would be refused.
    pub(crate) fn prepare(&self, command: &Command) -> Result<Prepared, Refusal> {
        let Some(link) = self.cx.chain.newest().filter(|_| !self.is_starting) else {
            let text = format!(
                "{} is starting, or belongs to no cluster yet; wait a moment, or ask another node",
                self.cx.name()
            );
            return Err(Refusal::new(CODE_NO_CLUSTER, text));
        };
        let now = &*link.layout;
        let is_forced =
            matches!(command, Command::ForceRemove(_) | Command::RemoveSite { force: true, .. });
        if now.needs_upgrade() && !is_forced {
            self.check_majority(now)?;
            return Err(Refusal::new(CODE_NO_CLUSTER, self.describe_upgrade()));
        }
        let mut next = now.successor();
        let mut plan = match command {
            Command::Add(name) => self.add(&mut next, name),
            Command::Remove(name) => self.remove(&mut next, name),
            Command::SetReplicas(replicas) => set_replicas(&mut next, *replicas),
            Command::Cancel => self.cancel(&mut next),
            Command::ForceRemove(names) => self.force_remove(&mut next, names),
            Command::SetSiteReplicas { site, replicas } => {
                self.set_site_replicas(&mut next, site, *replicas)
            }
            Command::RemoveSite { site, force: false } => self.remove_site(&mut next, site),
            Command::RemoveSite { site, force: true } => self.force_remove_site(&mut next, site),
        }?;
        let mut forced_voters = None;
        match self.check_majority(now) {
            Err(_) if is_forced => {
                forced_voters = Some(self.survivors(now, &next)?);
            }
            Ok(()) if is_forced && self.may_lack_votes(now) => {
                forced_voters = self.survivors(now, &next).ok();
            }
            // Even a command that finds nothing to change needs them, to rule out an earlier one.
            Err(refusal) => return Err(refusal),
            Ok(()) => {}
        }
        let after = next.final_table();
        self.describe(now, &next, &after, &mut plan);
        self.check_room(command, &next, &after, &mut plan)?;
        Ok(Prepared { layout: next, plan, forced_voters })
    }

    fn add(&self, next: &mut Layout, name: &str) -> Result<Plan, Refusal> {
        let node = member(next, name)?;
        if next.extension.ring.joining.contains(&node) {
            return Ok(noop(format!("{name} is joining already")));
        }
        if next.roles[&node].capacity > 0 && !next.is_leaving(node) {
            return Ok(noop(format!("{name} has its share already")));
        }
        if let Some(advice) = next.site_advice(next.site_of(node)) {
            return Err(Refusal::new(CODE_BAD_REPLICAS, advice));
        }
        check_idle(next)?;
        if !self.cx.is_up(node) {
            let text = format!("{name} cannot be reached; start it, then run the command again");
            return Err(Refusal::new(CODE_MEMBER_DOWN, text));
        }
        next.extension.ring.joining.insert(node);
        Ok(summary(format!("give {name} its share of the data")))
    }

    /// A dead member may be removed during another change if that change is held up by it.
    fn remove(&self, next: &mut Layout, name: &str) -> Result<Plan, Refusal> {
        let node = member(next, name)?;
        let is_dead = !self.cx.is_up(node);
        if next.is_given_up(node) || next.is_leaving(node) && !is_dead {
            return Ok(noop(format!("{name} is being removed already")));
        }
        let is_involved = |id| {
            next.joint_replica_set(id).is_some() && next.holds(node, id)
                || next.must_receive(node, id)
        };
        let holds_up = next.stage() != Some(Stage::Joint)
            || next.is_leaving(node)
            || next.partition_ids().any(is_involved);
        if !(is_dead && holds_up) {
            check_idle(next)?;
        }
        let stays = |other: NodeId| other != node && !next.is_leaving(other);
        let owns = |other: NodeId| {
            next.roles[&other].capacity > 0 || next.extension.ring.joining.contains(&other)
        };
        if !next.roles.keys().any(|&other| stays(other) && owns(other)) && !is_dead {
            let text = format!(
                "{name} holds the last copy of the data; let another node join first, with \
                 `peerage serve --seed` or `peerage cluster add`"
            );
            return Err(Refusal::new(CODE_LAST_COPY, text));
        }
        if !is_dead {
            next.check_site_keeps_an_owner(node)?;
        }
        let mut plan = summary(format!("move the data of {name} to the others, then remove it"));
        if is_dead {
            check_copies(next, node, |node| self.cx.is_up(node))?;
            self.check_rebuilds(next, node)?;
            plan.summary = format!("rebuild the data of {name} from the others, then remove it");
            plan.warnings.push(format!(
                "{name} cannot be reached and counts as dead: writes that only it acknowledged, \
                 at level one, are lost"
            ));
        }
        next.queue_departure(node, Departure { is_dead, successor: None }, self.cx.now.unix_ms);
        Ok(plan)
    }

    /// Refuses to give up a dead member that may have the last copy of a quorum write, because
    /// another replica has lost its own.
    pub(super) fn check_rebuilds(&self, layout: &Layout, dead: NodeId) -> Result<(), Refusal> {
        let mut waiting: BTreeSet<NodeId> = BTreeSet::new();
        for id in layout.partition_ids() {
            for group in layout.majority_groups(layout.replica_set(id), true) {
                let (rebuilding, whole): (Vec<NodeId>, Vec<NodeId>) = group
                    .iter()
                    .copied()
                    .filter(|&node| node != dead && !layout.is_given_up(node))
                    .partition(|&node| {
                        self.has_just_started(node)
                            || self.report_of(node).is_some_and(|report| report.is_rebuilding(id))
                    });
                if group.contains(&dead) && whole.len() < meets_every_majority(group.len()) {
                    waiting.extend(rebuilding);
                }
            }
        }
        if waiting.is_empty() {
            return Ok(());
        }
        if let Some(node) = waiting.iter().find(|&&node| self.has_just_started(node)) {
            let name = &layout.roles[node].name;
            let text = format!("{name} is starting, and may have lost data; wait a moment");
            return Err(Refusal::new(CODE_NO_CLUSTER, text));
        }
        let name = &layout.roles[&dead].name;
        let text = format!(
            "{name} may have the last copy of acknowledged writes that {} lost; bring it back \
             until they are rebuilt, or accept the loss with `peerage cluster force-remove {name}`",
            layout.names(&waiting)
        );
        Err(Refusal::new(CODE_LAST_COPY, text))
    }

    fn cancel(&self, next: &mut Layout) -> Result<Plan, Refusal> {
        let (intents, joining) = (next.intents(|_| true), next.extension.ring.joining.clone());
        next.cancel(self.cx.now.unix_ms);
        let kept = next.intents(|_| true);
        let dropped: Vec<String> =
            intents.into_iter().filter(|intent| !kept.contains(intent)).collect();
        if !dropped.is_empty() {
            let mut plan = summary(format!("cancel: {}", dropped.join(", ")));
            for node in joining.difference(&next.extension.ring.joining) {
                let name = &next.roles[node].name;
                let text = format!("{name} owns nothing until `peerage cluster add {name}`");
                let text = next.site_advice(next.site_of(*node)).unwrap_or(text);
                if !plan.warnings.contains(&text) {
                    plan.warnings.push(text);
                }
            }
            if next.stage().is_some() {
                plan.warnings.push("the running change is too far along, and goes on".into());
            }
            return Ok(plan);
        }
        // The voters that cannot be reached may know of a change.
        self.check_majority(next)?;
        let text = if next.stage() == Some(Stage::Moved) {
            "the new owners already serve reads; let the change finish (`peerage cluster wait`), \
             then undo it with another command"
        } else {
            "no change that can be cancelled is running or queued"
        };
        Err(Refusal::new(CODE_CANNOT_CANCEL, text))
    }

    fn force_remove(&self, next: &mut Layout, names: &[String]) -> Result<Plan, Refusal> {
        let lost = names.iter().map(|name| member(next, name));
        let lost = lost.collect::<Result<BTreeSet<_>, _>>()?;
        if lost.is_empty() {
            return Err(Refusal::new(CODE_UNKNOWN_MEMBER, "name the members that are gone"));
        }
        if let Some(node) = lost.iter().find(|&&node| self.cx.is_up(node)) {
            let name = &next.roles[node].name;
            let text = format!("{name} is alive; remove it with `peerage cluster remove {name}`");
            return Err(Refusal::new(CODE_MEMBER_ALIVE, text));
        }
        let names = next.names(&lost);
        let mut plan = summary(format!("remove {names} at once, then restore the replica sets"));
        self.count_losses(next, &lost, &mut plan);
        plan.warnings.push(format!(
            "writes that only {names} acknowledged are lost; never start {names} again with the \
             old data directory"
        ));
        next.force_out(&lost, self.cx.now.unix_ms);
        Ok(plan)
    }

    /// Refuses what too few voters could decide.
    pub(in crate::cluster) fn check_majority(&self, layout: &Layout) -> Result<(), Refusal> {
        if layout.has_majority(|node| self.cx.is_up(node)) {
            return Ok(());
        }
        let down: Vec<NodeId> =
            layout.voters.iter().copied().filter(|&n| !self.cx.is_up(n)).collect();
        let (voters, needed) = (layout.voters.len(), layout.voters.len() / 2 + 1);
        let names: Vec<&str> = down.iter().map(|node| layout.roles[node].name.as_str()).collect();
        let remedy =
            if layout.needs_upgrade() { "start them with this version" } else { "bring them back" };
        let is_one_site = down.iter().all(|&node| layout.same_site(node, down[0]));
        let command = match self.dead_site_of(layout, down[0]).filter(|_| is_one_site) {
            Some(site) => format!("peerage cluster remove-site {site} --force"),
            None => format!("peerage cluster force-remove {}", names.join(" ")),
        };
        let text = format!(
            "{needed} of the {voters} voters must agree, and {} cannot be reached; {remedy}, or \
             run `{command}` if they are gone for good",
            names.join(", ")
        );
        Err(Refusal::new(CODE_NO_MAJORITY, text))
    }

    /// The members that must accept a forced removal: all that it keeps, because the lost majority
    /// may have told any one of them of a later layout.
    fn survivors(&self, now: &Layout, next: &Layout) -> Result<BTreeSet<NodeId>, Refusal> {
        let is_alive = |&node: &NodeId| self.cx.is_up(node) || !now.is_given_up(node);
        let survivors: BTreeSet<NodeId> = next.roles.keys().copied().filter(is_alive).collect();
        let silent = now.names(survivors.iter().filter(|&&node| !self.cx.is_up(node)));
        if silent.is_empty() {
            return Ok(survivors);
        }
        let text = format!(
            "without a majority every remaining member must agree, and {silent} cannot be \
             reached; bring them back, or name them too in `peerage cluster force-remove`"
        );
        Err(Refusal::new(CODE_MEMBER_DOWN, text))
    }

    /// Fills in what moves where, given the table `after` everything that `next` has queued.
    fn describe(&self, now: &Layout, next: &Layout, after: &[Owners], plan: &mut Plan) {
        let count = |count: usize| u16::try_from(count).unwrap_or(u16::MAX);
        for (node, role) in &now.roles {
            let sets = || next.table.iter().zip(after).filter(|(_, set)| set.contains(node));
            plan.members.push(MemberPlan {
                name: role.name.clone(),
                zone: role.zone_in_site().to_owned(),
                site: role.site().to_owned(),
                before: count(now.owned_by(*node)),
                after: count(sets().count()),
                receives: count(sets().filter(|(before, _)| !before.contains(node)).count()),
            });
        }
        plan.members.order_by(|one, other| one.name.cmp(&other.name));
        plan.partitions = now.partitions;
        plan.moves = plan.members.iter().map(|member| u32::from(member.receives)).sum();
        (plan.copies, plan.zones) = now.fewest_copies(after.iter().map(|set| set.to_vec()));
        for site in now.sites() {
            describe_site(now, next, after, site, plan);
        }
        let absent = next.names(&self.absent_owners(next));
        if next.is_changing() && next.stage().is_none() && !absent.is_empty() {
            plan.warnings.push(format!("no data moves until {absent} is back or removed"));
        }
    }
}

/// Adds what becomes of a site of `now`, given the table `after` everything that `next` has queued.
fn describe_site(now: &Layout, next: &Layout, after: &[Owners], site: SiteId, plan: &mut Plan) {
    let name = now.site_name(site);
    let staying =
        next.site_named(name).filter(|&site| !next.has_sites() || !next.is_site_leaving(site));
    let wanted = staying.map_or(0, |site| next.wanted_replicas(site));
    let copies = after.iter().map(|set| now.in_site(set, site).len()).min().unwrap_or(0);
    if copies < usize::from(wanted) {
        let whose = if now.has_sites() { format!(" of site {name}") } else { String::new() };
        plan.warnings.push(format!(
            "the replication factor{whose} is {wanted}, but there are only owners for {copies} of \
             those copies"
        ));
    }
    if now.names_sites() {
        let (name, before) = (name.to_owned(), now.site_replicas(site));
        plan.sites.push(SitePlan { name, before, after: wanted });
    }
}

fn set_replicas(next: &mut Layout, replicas: u8) -> Result<Plan, Refusal> {
    check_factor(next, replicas)?;
    if next.has_sites() {
        let text = format!(
            "each site has its own replication factor; name one of {} with --site",
            next.site_names()
        );
        return Err(Refusal::new(CODE_BAD_REPLICAS, text));
    }
    let site = SiteId::default();
    if next.wanted_replicas(site) == replicas {
        return Ok(noop(format!("the replication factor is {replicas} already")));
    }
    check_idle(next)?;
    check_policies(next, replicas)?;
    next.queue_replicas(site, replicas);
    Ok(summary(format!("change the replication factor from {} to {replicas}", next.replicas)))
}

/// Refuses a replication factor that no site of this cluster can have.
pub(super) fn check_factor(layout: &Layout, replicas: u8) -> Result<(), Refusal> {
    if layout.mode() == Mode::PrimarySecondary {
        let text = "in primary-secondary mode every member holds all data; add or remove a member";
        return Err(Refusal::new(CODE_BAD_REPLICAS, text));
    }
    if !(1..=REPLICAS_MAX).contains(&replicas) {
        let text = format!("the replication factor must be from 1 to {REPLICAS_MAX}");
        return Err(Refusal::new(CODE_BAD_REPLICAS, text));
    }
    Ok(())
}

/// Refuses replica sets of this size if the policy of a bucket needs larger ones.
pub(super) fn check_policies(layout: &Layout, replicas: u8) -> Result<(), Refusal> {
    for (name, bucket) in layout.buckets.by_name() {
        let most = bucket.policy.r.max(bucket.policy.w);
        if let Some(needed) = most.filter(|&needed| needed > replicas) {
            let text = format!(
                "bucket {name} asks for {needed} replicas; lower its r and w with `peerage \
                 bucket set` first"
            );
            return Err(Refusal::new(CODE_BAD_REPLICAS, text));
        }
    }
    Ok(())
}

/// Refuses to give up a dead member that some partition cannot be rebuilt without.
pub(super) fn check_copies(
    layout: &Layout,
    node: NodeId,
    is_up: impl Fn(NodeId) -> bool,
) -> Result<(), Refusal> {
    let endangered = layout.endangered(&BTreeSet::from([node]), is_up);
    if endangered == 0 {
        return Ok(());
    }
    let name = &layout.roles[&node].name;
    let text = format!(
        "without {name}, {endangered} partitions have no copy left, or too few to be sure of every \
         acknowledged write; bring it back, or accept the loss with `peerage cluster force-remove \
         {name}`"
    );
    Err(Refusal::new(CODE_LAST_COPY, text))
}

pub(super) fn check_idle(layout: &Layout) -> Result<(), Refusal> {
    if !layout.is_changing() {
        return Ok(());
    }
    let text = format!(
        "another change is under way ({}); wait for it with `peerage cluster wait`, or abandon it \
         with `peerage cluster cancel`",
        layout.intents(|_| true).join(", ")
    );
    Err(Refusal::new(CODE_CHANGE_RUNNING, text))
}

pub(super) fn member(layout: &Layout, name: &str) -> Result<NodeId, Refusal> {
    let found = layout.roles.iter().find(|(_, role)| role.name == name);
    found.map(|(&node, _)| node).ok_or_else(|| {
        let members = layout.names(layout.roles.keys());
        let text = format!("no member is named {name}; the members are {members}");
        Refusal::new(CODE_UNKNOWN_MEMBER, text)
    })
}

pub(super) fn summary(summary: String) -> Plan {
    Plan { summary, ..Plan::default() }
}

pub(super) fn noop(summary: String) -> Plan {
    Plan { summary, is_noop: true, ..Plan::default() }
}
