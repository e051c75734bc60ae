//! The health of the cluster as one node sees it: whether the node is ready, and a sentence for
//! the operator. STATUS, `/health/ready` and the metrics all report this one judgement.
//!
//! A node is ready if it can serve a quorum read and a quorum write of every key. A full node
//! stays ready, and only degrades the cluster: it serves reads, and the deletes that make room.
//! Where requests are served at `local` by default, only the replicas in the node's site count.

use super::outages::{LOG_HAS_STOPPED, outages};
use crate::api::{Consistency, Mode};
use crate::causality::NodeId;
use crate::cluster::ring::Status;
use crate::cluster::{Layout, LayoutSitesExt, Phase, Recall, SiteId, View};
use crate::hash::BucketId;
use crate::ordering::OrderBy;
use crate::wire::{Condition, Gauges, GaugesExt};

/// How an obstacle ends that stops only the level `local`.
const IN_THIS_SITE: &str = " in this site";

/// The most nodes that the summary names.
const NAMES_MAX: usize = 3;

/// One node's judgement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    /// Why the node is not ready, without names or addresses; `None` if it is ready.
    pub obstacle: Option<String>,
    /// Whether nothing needs attention.
    is_healthy: bool,
    /// One sentence.
    pub(crate) summary: String,
}

impl Readiness {
    /// `ring` tells which replicas are being rebuilt. O(partitions).
    pub fn of(view: &View, gauges: &Gauges, ring: Option<&Status>) -> Self {
        let Some(layout) = view.layout.as_deref().filter(|_| view.phase == Phase::Member) else {
            return Self::not_ready(String::from("this node is not a member of a cluster"), None);
        };
        let absent = absent_members(view);
        if let Some(obstacle) = obstacle(view, layout, gauges, ring) {
            return Self::not_ready(obstacle, absent);
        }
        let wanted = smallest_replica_set(layout);
        let copies = ring.map_or(wanted, |ring| usize::from(ring.copies));
        let worst = ailments(view, gauges).next().map(|(_, sentence)| sentence);
        let everyone = match layout.roles.len() {
            1 => String::from("The only node is up"),
            2 => String::from("Both nodes are up"),
            count => format!("All {count} nodes are up"),
        };
        let is_healthy = absent.is_none() && worst.is_none() && copies >= wanted;
        let summary = match (absent, worst, ring.and_then(|ring| ring.change.as_ref())) {
            (Some(absent), Some(worst), _) => format!("{absent}, and {worst}."),
            (None, Some(worst), _) => format!("{everyone}, but {worst}."),
            (Some(absent), ..) if short_partitions(view, layout, None) > 0 => {
                format!(
                    "{absent}; GET, SET and DEL go on here at level local, but {LOG_HAS_STOPPED}."
                )
            }
            (Some(absent), ..)
                if absent_site(view).is_none()
                    && let Some(outage) = outages(view, gauges).first() =>
            {
                format!("{absent}, so {outage}.")
            }
            (Some(absent), ..) => format!("{absent}, but every key can still be read and written."),
            (None, ..) if copies < wanted => {
                format!("{everyone}, but some keys have only {copies} of {wanted} copies so far.")
            }
            (None, _, Some(change)) => {
                format!("{everyone}, and the ring is changing: {}.", change.what)
            }
            (None, ..) if copies == 1 => format!("{everyone}, and every key has one copy."),
            (None, ..) => format!("{everyone}, and every key has {copies} copies."),
        };
        Self { obstacle: None, is_healthy, summary }
    }

    pub fn is_ready(&self) -> bool {
        self.obstacle.is_none()
    }

    /// `healthy`, `degraded` or `unavailable`.
    pub(in crate::wire) fn state(&self) -> &'static str {
        match (self.is_ready(), self.is_healthy) {
            (true, true) => "healthy",
            (true, false) => "degraded",
            (false, _) => "unavailable",
        }
    }

    fn not_ready(obstacle: String, absent: Option<String>) -> Self {
        let summary = match absent {
            Some(absent) => format!("{absent}, and {obstacle}."),
            None if obstacle.ends_with(IN_THIS_SITE) => {
                format!("Requests at level local fail: {obstacle}.")
            }
            None => format!("Quorum requests fail: {obstacle}."),
        };
        Self { obstacle: Some(obstacle), is_healthy: false, summary }
    }
}

fn obstacle(
    view: &View,
    layout: &Layout,
    gauges: &Gauges,
    ring: Option<&Status>,
) -> Option<String> {
    // A node cannot write until its new epoch is durable. In a larger cluster it does not connect
    // to its peers until then, which the quorum check below reports.
    let awaits_epoch = view.actor.is_none() && layout.roles.len() == 1;
    if view.recall == Recall::Asking || awaits_epoch {
        return Some(String::from("this node is still starting"));
    }
    if gauges.conditions().has(Condition::ShardStuck) {
        return Some(String::from("a shard of this node is stuck"));
    }
    let level = layout.buckets.policy_in_effect(BucketId::default()).consistency();
    let is_local =
        layout.has_sites() && level == Consistency::Local && layout.mode() == Mode::Masterless;
    let site = is_local.then(|| layout.site_of(view.me));
    let short = short_partitions(view, layout, site);
    let is_rebuilding = ring.is_some_and(|ring| match site {
        Some(site) => {
            let replicas = layout.table.iter().map(|set| layout.in_site(set, site).len()).min();
            let copies = ring.sites.get(site.index()).map(|site| usize::from(site.copies));
            copies.zip(replicas).is_some_and(|(copies, replicas)| copies <= replicas / 2)
        }
        None => usize::from(ring.copies) <= smallest_replica_set(layout) / 2,
    });
    let has_primary = gauges.replication().is_some_and(|state| state.primary.is_some());
    if short > 0 {
        let place = if is_local { IN_THIS_SITE } else { "" };
        Some(format!("{short} of {} partitions have no quorum{place}", layout.partitions))
    } else if is_rebuilding {
        Some(String::from("some partitions have no quorum while replicas start or are rebuilt"))
    } else if layout.mode() == Mode::PrimarySecondary && !has_primary {
        Some(String::from("there is no primary"))
    } else {
        None
    }
}

/// The number of partitions without a reachable majority, of all their replicas or of one site's.
pub(super) fn short_partitions(view: &View, layout: &Layout, site: Option<SiteId>) -> usize {
    partitions_without_majority(layout, site, &|node| view.reaches(node))
}

pub(super) fn partitions_without_majority(
    layout: &Layout,
    site: Option<SiteId>,
    is_up: &dyn Fn(NodeId) -> bool,
) -> usize {
    let counts = |node: &&NodeId| site.is_none_or(|site| layout.site_of(**node) == site);
    let lacks_quorum = |replicas: &[NodeId]| {
        let counted = replicas.iter().filter(counts);
        counted.clone().filter(|&&node| is_up(node)).count() <= counted.count() / 2
    };
    let is_short = |&id: &_| {
        // A site that is being removed has no part in the new replica set.
        let joint = layout.joint_replica_set(id).filter(|set| set.iter().any(|it| counts(&it)));
        lacks_quorum(layout.replica_set(id)) || joint.is_some_and(lacks_quorum)
    };
    layout.partition_ids().filter(is_short).count()
}

/// Each condition that a member has, the worst first, with a clause that names those members.
pub(in crate::wire) fn ailments(
    view: &View,
    gauges: &Gauges,
) -> impl Iterator<Item = (Condition, String)> {
    let members = gauges.member_conditions(view.me);
    let name = |node: &NodeId| match view.members.get(node) {
        Some(member) => member.reachable.then_some(member.name.as_str()),
        None => (*node == view.me).then_some(view.name.as_str()),
    };
    Condition::ALL.into_iter().filter_map(move |condition| {
        let affected = members.iter().filter(|(_, conditions)| conditions.has(condition));
        let mut names: Vec<&str> = affected.filter_map(|(node, _)| name(node)).collect();
        names.order_by(Ord::cmp);
        let place = match names.split_last()? {
            (only, []) => format!("node {only}"),
            (last, others) if names.len() <= NAMES_MAX => {
                format!("nodes {} and {last}", others.join(", "))
            }
            _ => format!("{} nodes", names.len()),
        };
        Some((condition, condition.describe(&place)))
    })
}

fn smallest_replica_set(layout: &Layout) -> usize {
    layout.partition_ids().map(|id| layout.replica_set(id).len()).min().unwrap_or(0)
}

/// The members that this node cannot reach, as the start of a sentence.
fn absent_members(view: &View) -> Option<String> {
    if let Some(site) = absent_site(view) {
        return Some(format!("Site {site} is unreachable"));
    }
    let absent = view.members.values().filter(|member| !member.reachable);
    let mut names: Vec<&str> = absent.map(|member| member.name.as_str()).collect();
    names.order_by(Ord::cmp);
    Some(match names.split_last()? {
        (only, []) => format!("Node {only} is unreachable"),
        (last, others) if names.len() <= NAMES_MAX => {
            format!("Nodes {} and {last} are unreachable", others.join(", "))
        }
        _ => format!("{} nodes are unreachable", names.len()),
    })
}

/// The name of a site, if the members that this node cannot reach are exactly that site's.
fn absent_site(view: &View) -> Option<&str> {
    let layout = view.layout.as_deref().filter(|layout| layout.has_sites())?;
    let is_absent = |&site: &SiteId| {
        layout.roles.keys().all(|&node| view.reaches(node) != (layout.site_of(node) == site))
    };
    layout.sites().find(is_absent).map(|site| layout.site_name(site))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use super::*;
    use crate::causality::Actor;
    use crate::cluster::{ClusterId, Role};
    use crate::wire::testing::ME;

    #[test]
    fn a_lone_node_is_not_ready_before_it_can_write() {
        let role = Role {
            name: String::from("n1"),
            public_key: [1; 32],
            zone: String::from("z1"),
            capacity: 100,
            cluster_addr: String::from("127.0.0.1:7379"),
            client_addr: String::from("127.0.0.1:6379"),
        };
        let layout = Layout::bootstrap(ClusterId([7; 16]), 4, 1, BTreeMap::from([(ME, role)]));
        let mut view = View {
            me: ME,
            name: String::from("n1"),
            actor: None,
            phase: Phase::Member,
            recall: Recall::Whole,
            layout: Some(Arc::new(layout)),
            members: BTreeMap::new(),
        };
        let obstacle = |view: &View| Readiness::of(view, &Gauges::default(), None).obstacle;
        assert_eq!(obstacle(&view).as_deref(), Some("this node is still starting"));
        view.actor = Some(Actor::new(ME.tag(), 2));
        assert_eq!(obstacle(&view), None);
    }
}
