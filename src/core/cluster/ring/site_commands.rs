//! Judges the commands that name a site: its replication factor, and its removal.
//!
//! The members of a new site join as standbys, and its first replication factor makes them owners
//! in one change. A living site leaves like a living member. A dead one is always forced out: even
//! if the other sites are a majority, it may have acknowledged writes at `local` that they lack.

use std::collections::BTreeSet;

use super::commands::{check_factor, check_idle, check_policies, noop, summary};
use super::state::Departure;
use super::{
    CODE_BAD_REPLICAS, CODE_LAST_COPY, CODE_MEMBER_ALIVE, CODE_MEMBER_DOWN, CODE_UNKNOWN_SITE,
    Plan, RingView,
};
use crate::api::Consistency;
use crate::causality::NodeId;
use crate::cluster::{Layout, Refusal, SiteId};
use crate::hash::BucketId;
use crate::limits::{REPLICA_SET_MAX, REPLICAS_DEFAULT};

impl RingView<'_> {
    pub(super) fn set_site_replicas(
        &self,
        next: &mut Layout,
        name: &str,
        replicas: u8,
    ) -> Result<Plan, Refusal> {
        let site = site(next, name)?;
        check_factor(next, replicas)?;
        if next.wanted_replicas(site) == replicas {
            return Ok(noop(format!(
                "the replication factor of site {name} is {replicas} already"
            )));
        }
        check_idle(next)?;
        let (before, members) = (next.site_replicas(site), next.members_of(site));
        let will_own =
            |node: &NodeId| next.roles[node].capacity > 0 || before == 0 && self.cx.is_up(*node);
        let (owners, others): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
            members.into_iter().partition(will_own);
        if owners.len() < usize::from(replicas) {
            return Err(too_few_nodes(next, site, replicas, owners.len(), &others));
        }
        let total = next.replicas.saturating_sub(before) + replicas;
        if total > REPLICA_SET_MAX {
            let text = format!(
                "the replication factors of all sites would add up to {total}, and the limit is \
                 {REPLICA_SET_MAX}; choose a lower one, or lower that of another site first"
            );
            return Err(Refusal::new(CODE_BAD_REPLICAS, text));
        }
        check_policies(next, total)?;
        next.queue_replicas(site, replicas);
        if before > 0 {
            let text = format!("the replication factor of site {name} from {before} to {replicas}");
            return Ok(summary(format!("change {text}")));
        }
        let mut plan = summary(format!("add site {name} with a replication factor of {replicas}"));
        for node in &others {
            let name = &next.roles[node].name;
            plan.warnings.push(format!(
                "{name} cannot be reached, and owns nothing until `peerage cluster add {name}`"
            ));
        }
        plan.warnings.extend(default_level_advice(next));
        next.extension.ring.joining.extend(owners);
        Ok(plan)
    }

    pub(super) fn remove_site(&self, next: &mut Layout, name: &str) -> Result<Plan, Refusal> {
        let site = site(next, name)?;
        let members = next.members_of(site);
        if members.iter().all(|&node| next.is_leaving(node) && self.cx.is_up(node)) {
            return Ok(noop(format!("site {name} is being removed already")));
        }
        if !next.stores_outside(site) {
            let text = format!(
                "site {name} holds the last copy of the data; first add another site with \
                 `peerage serve --site NAME` and `peerage cluster set-replicas N --site NAME`"
            );
            return Err(Refusal::new(CODE_LAST_COPY, text));
        }
        let down: Vec<&NodeId> = members.iter().filter(|&&node| !self.cx.is_up(node)).collect();
        if !down.is_empty() {
            let way_out = if down.len() == members.len() {
                format!("run `peerage cluster remove-site {name} --force` if it is gone for good")
            } else {
                String::from("first remove those that are gone with `peerage cluster remove`")
            };
            let down = next.names(down);
            let text = format!(
                "site {name} cannot hand over its data, because {down} cannot be reached; bring \
                 them back, or {way_out}"
            );
            return Err(Refusal::new(CODE_MEMBER_DOWN, text));
        }
        check_idle(next)?;
        check_policies(next, next.replicas - next.site_replicas(site))?;
        let names = next.names(&members);
        for node in members {
            next.queue_departure(node, Departure::default(), self.cx.now.unix_ms);
        }
        Ok(summary(format!("hand the data of site {name} to the other sites, then remove {names}")))
    }

    pub(super) fn force_remove_site(&self, next: &mut Layout, name: &str) -> Result<Plan, Refusal> {
        let site = site(next, name)?;
        let lost = next.members_of(site);
        let alive = next.names(lost.iter().filter(|&&node| self.cx.is_up(node)));
        if !alive.is_empty() {
            let text = format!(
                "site {name} is not dead: {alive} can be reached; stop them, or remove the site \
                 without --force"
            );
            return Err(Refusal::new(CODE_MEMBER_ALIVE, text));
        }
        let names = next.names(&lost);
        let mut plan = summary(format!(
            "remove site {name} ({names}) at once, then reconcile the remaining replicas"
        ));
        self.count_losses(next, &lost, &mut plan);
        plan.warnings.push(format!(
            "make sure that site {name} is destroyed or stopped: if it is only cut off, it goes on \
             accepting writes that will never arrive here; never start its nodes again with their \
             old data directories"
        ));
        next.force_out(&lost, self.cx.now.unix_ms);
        plan.warnings.extend(check_policies(next, next.replicas).err().map(|refusal| refusal.text));
        Ok(plan)
    }
}

impl Layout {
    /// Whether a member of another site stores data, and is not being removed.
    fn stores_outside(&self, site: SiteId) -> bool {
        let stays = |&node: &NodeId| self.site_of(node) != site && !self.is_leaving(node);
        self.table.iter().flatten().any(stays)
    }

    /// Refuses to remove the last owner of a site that is not the only one.
    pub(super) fn check_site_keeps_an_owner(&self, node: NodeId) -> Result<(), Refusal> {
        let site = self.site_of(node);
        let owns = |other: NodeId| {
            self.roles[&other].capacity > 0 || self.extension.ring.joining.contains(&other)
        };
        let stays = |&other: &NodeId| other != node && owns(other) && !self.is_leaving(other);
        if !self.has_sites() || !owns(node) || self.members_of(site).iter().any(stays) {
            return Ok(());
        }
        let (name, site) = (&self.roles[&node].name, self.site_name(site));
        let text = format!(
            "{name} holds the last copy of the data in site {site}; let another node of that site \
             join first, or remove the site with `peerage cluster remove-site {site}`"
        );
        Err(Refusal::new(CODE_LAST_COPY, text))
    }
}

impl Layout {
    /// What the operator must do before the members of a site store data; `None` if they can.
    pub fn site_advice(&self, site: SiteId) -> Option<String> {
        let members = self.members_of(site);
        let staying = members.iter().filter(|&&node| !self.is_leaving(node)).count();
        let name = self.site_name(site);
        (self.wanted_replicas(site) == 0 && staying > 0).then(|| {
            format!(
                "site {name} stores no data yet; once all of its nodes have joined, run `peerage \
                 cluster set-replicas {} --site {name}`",
                staying.min(REPLICAS_DEFAULT.into())
            )
        })
    }
}

fn site(layout: &Layout, name: &str) -> Result<SiteId, Refusal> {
    layout.site_named(name).ok_or_else(|| {
        let text = format!(
            "no member is in a site named {name}; the sites are {}. A site exists once a node \
             that was started with --site has joined",
            layout.site_names()
        );
        Refusal::new(CODE_UNKNOWN_SITE, text)
    })
}

/// The refusal of a factor above the `owners` of a site, which has `others` besides.
fn too_few_nodes(
    layout: &Layout,
    site: SiteId,
    replicas: u8,
    owners: usize,
    others: &BTreeSet<NodeId>,
) -> Refusal {
    let (name, names) = (layout.site_name(site), layout.names(others));
    let more = if others.is_empty() {
        format!("start more nodes with `peerage serve --site {name} --seed HOST:CLUSTER_PORT`")
    } else if layout.site_replicas(site) == 0 {
        format!("start {names}, which cannot be reached")
    } else {
        format!("give {names} a share with `peerage cluster add`")
    };
    let text = format!(
        "a replication factor of {replicas} needs as many nodes in site {name}, and it has \
         {owners} that can store data; choose a lower factor, or {more}"
    );
    Refusal::new(CODE_BAD_REPLICAS, text)
}

/// A cluster that gains a site keeps its default level, which then counts replicas of every site.
fn default_level_advice(layout: &Layout) -> Option<String> {
    let policy = layout.buckets.policy_in_effect(BucketId::default());
    let level = policy.level;
    (!matches!(level, Consistency::Local | Consistency::One)).then(|| {
        format!(
            "the default level stays {}, so requests wait for other sites; to keep them within \
             their site, run `peerage bucket set default --level local` after this change, and \
             the same for other buckets",
            level.name()
        )
    })
}
