//! The health of the cluster as one node sees it: whether the node is ready, and a sentence for
//! the operator. STATUS, `/health/ready` and the metrics all report this one judgement.
//!
//! `failures.rs` finds the requests that fail, and says which of them make a node unready.

use super::failures::{Failure, skewed_clock};
use super::outages::{LOG_HAS_STOPPED, outages};
use super::protocols;
use crate::causality::NodeId;
use crate::cluster::ring::Status;
use crate::cluster::{Layout, Phase, SiteId, View};
use crate::ordering::OrderBy;
use crate::wire::{Condition, Gauges};

/// The most nodes that the summary names.
const NAMES_MAX: usize = 3;
/// Why a node in [`Phase::Upgrading`] is not ready.
const UPGRADE_WAITS: &str =
    "the upgrade of the stored layout waits for a majority of nodes that run this release";

/// One node's judgement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    /// Why the node is not ready, without names or addresses; `None` if it is ready.
    pub obstacle: Option<String>,
    /// Why some requests fail, in the same form. A node can be ready nevertheless.
    pub failure: Option<String>,
    /// Whether the node's site goes on alone, without the consensus logs.
    is_cut_off: bool,
    /// Whether nothing needs attention.
    is_healthy: bool,
    /// One sentence.
    pub summary: String,
}

impl Readiness {
    /// `ring` tells which replicas are being rebuilt. O(partitions * buckets).
    pub fn of(view: &View, gauges: &Gauges, ring: Option<&Status>) -> Self {
        if let Some(remedy) = view.stray_remedy() {
            let failure = Failure::of_node("this node belongs to another cluster");
            return Self { summary: format!("{remedy}."), ..Self::failing(failure, None, None) };
        }
        let mismatch = protocols::clauses(view, gauges).pop().map(|(_, clause)| clause);
        if matches!(view.phase, Phase::Upgrading(_)) {
            let failure = Failure::of_node(UPGRADE_WAITS);
            return Self::failing(failure, absent_members(view), mismatch);
        }
        let Some(layout) = view.layout.as_deref().filter(|_| view.phase == Phase::Member) else {
            let failure = Failure::of_node("this node is not a member of a cluster");
            return Self::failing(failure, None, mismatch);
        };
        let absent = absent_members(view);
        let worst = mismatch.or_else(|| waiting_restore(ring?));
        let worst = worst.or_else(|| ailments(view, gauges).next().map(|(_, sentence)| sentence));
        let worst = worst.or_else(|| slow_links(view, gauges));
        let worst = worst.or_else(|| skewed_clock(view, gauges)).or_else(|| late_rollback(ring?));
        let worst = worst.or_else(|| undecided_change(ring?));
        if let Some(failure) = Failure::worst(view, layout, gauges, ring) {
            return Self::failing(failure, absent, worst);
        }
        let is_cut_off = absent.is_some() && short_partitions(view, layout, None) > 0;
        let wanted = smallest_replica_set(layout);
        let copies = ring.map_or(wanted, |ring| usize::from(ring.copies));
        let everyone = match layout.roles.len() {
            1 => String::from("The only node is up"),
            2 => String::from("Both nodes are up"),
            count => format!("All {count} nodes are up"),
        };
        let is_healthy = absent.is_none() && worst.is_none() && copies >= wanted;
        let summary = match (absent, worst, ring.and_then(|ring| ring.change.as_ref())) {
            (Some(absent), Some(worst), _) => format!("{absent}, and {worst}."),
            (None, Some(worst), _) => format!("{everyone}, but {worst}."),
            (Some(absent), ..) if is_cut_off => {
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
        Self { obstacle: None, failure: None, is_cut_off, is_healthy, summary }
    }

    pub fn is_ready(&self) -> bool {
        self.obstacle.is_none()
    }

    /// Whether the summary or the outages of the sites say that some requests fail.
    pub fn expects_failures(&self) -> bool {
        self.failure.is_some() || self.is_cut_off
    }

    /// Why no node should be stopped now, without names or addresses; `None` if one may be.
    pub fn rollout_obstacle(
        self,
        view: &View,
        gauges: &Gauges,
        ring: Option<&Status>,
    ) -> Option<String> {
        let has_deferred = ailments(view, gauges).any(|(it, _)| it == Condition::WritesDeferred);
        let is_everyone_up = view.members.values().all(|member| member.reachable);
        let why = match ring.zip(view.layout.as_deref()) {
            Some(_) if !is_everyone_up => Some("a member is unreachable"),
            Some(_) if has_deferred => Some("some writes have not reached a replica yet"),
            Some((ring, _)) if !ring.is_settled => {
                Some("the ring is changing, or a member is catching up")
            }
            Some((ring, layout)) if usize::from(ring.copies) >= smallest_replica_set(layout) => {
                None
            }
            Some(_) | None => Some("some keys lack a copy"),
        };
        self.failure.or_else(|| why.map(String::from))
    }

    /// `healthy`, `degraded` or `unavailable`.
    pub(in crate::wire) fn state(&self) -> &'static str {
        match (self.is_ready(), self.is_healthy) {
            (true, true) => "healthy",
            (true, false) => "degraded",
            (false, _) => "unavailable",
        }
    }

    fn failing(failure: Failure, absent: Option<String>, ailment: Option<String>) -> Self {
        let Failure { mut requests, reason, is_unready } = failure;
        let ailment = ailment.map(|it| format!("; {it}")).unwrap_or_default();
        let summary = if let Some(absent) = absent {
            format!("{absent}, and {reason}, so {requests} fail{ailment}.")
        } else {
            if let Some(initial) = requests.get_mut(..1) {
                initial.make_ascii_uppercase();
            }
            format!("{requests} fail: {reason}{ailment}.")
        };
        let obstacle = is_unready.then(|| reason.clone());
        Self { obstacle, failure: Some(reason), is_cut_off: false, is_healthy: false, summary }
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
        let place = name_nodes(affected.filter_map(|(node, _)| name(node)).collect())?;
        Some((condition, condition.describe(&place)))
    })
}

/// Names the members that are slow for this node, but not for most of the others.
pub(in crate::wire) fn slow_links(view: &View, gauges: &Gauges) -> Option<String> {
    let (clocks, conditions) = (gauges.clocks(), gauges.member_conditions(view.me));
    let is_slow_for_all = |node| conditions.get(node).is_some_and(|it| it.has(Condition::Slow));
    let slow =
        view.members.iter().filter(|&(node, _)| clocks.is_slow(*node) && !is_slow_for_all(node));
    let place = name_nodes(slow.map(|(_, member)| member.name.as_str()).collect())?;
    Some(format!("the link from this node to {place} is slow"))
}

/// "node n1", "nodes n1 and n2" or "5 nodes"; `None` without any name.
pub(super) fn name_nodes(mut names: Vec<&str>) -> Option<String> {
    names.order_by(Ord::cmp);
    Some(match names.split_last()? {
        (only, []) => format!("node {only}"),
        (last, others) if names.len() <= NAMES_MAX => {
            format!("nodes {} and {last}", others.join(", "))
        }
        _ => format!("{} nodes", names.len()),
    })
}

fn waiting_restore(ring: &Status) -> Option<String> {
    let member = ring.members.iter().find(|member| !member.restore_waits_for.is_empty())?;
    let awaited = member.restore_waits_for.join(" and ");
    Some(format!("node {} was restored and waits for {awaited}", member.name))
}

fn late_rollback(ring: &Status) -> Option<String> {
    let member = ring.members.iter().find(|member| !member.at_risk.is_empty())?;
    Some(format!("a rollback of node {} was found too late", member.name))
}

fn undecided_change(ring: &Status) -> Option<String> {
    ring.undecided.as_ref().map(|_| String::from("a change of the cluster is undecided"))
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
    use crate::cluster::ring::MemberStatus;
    use crate::cluster::{ClusterId, Health, Member, Role, RollbackStatus};
    use crate::hash::PartitionId;
    use crate::time::Mono;
    use crate::wire::{Conditions, ProtocolMismatch};

    /// The view of n1 in a healthy cluster, in which every node has all four partitions.
    fn view_of(count: u8) -> View {
        let role = |number: u8| Role {
            name: format!("n{number}"),
            public_key: [number; 32],
            zone: String::from("z1"),
            capacity: 100,
            cluster_addr: String::from("127.0.0.1:7379"),
            client_addr: String::from("127.0.0.1:6379"),
        };
        let member = |number: u8| {
            let Role { name, cluster_addr, client_addr, .. } = role(number);
            let (reachable, health) = (true, Health::Alive);
            Member { name, cluster_addr, client_addr, reachable, health, since_unix_ms: 0 }
        };
        let roles: BTreeMap<_, _> = (1..=count).map(|it| (node(it), role(it))).collect();
        View {
            me: node(1),
            name: String::from("n1"),
            actor: Some(Actor::new(node(1).tag(), 2)),
            phase: Phase::Member,
            recall: RollbackStatus::Whole,
            settled_at: None,
            layout: Some(Arc::new(Layout::bootstrap(ClusterId([7; 16]), 4, count, roles))),
            members: (2..=count).map(|it| (node(it), member(it))).collect(),
        }
    }

    fn node(number: u8) -> NodeId {
        NodeId([number; _])
    }

    /// The judgement of n1 of three nodes, if some have a condition.
    fn judge(conditions: &[(u8, Condition)], ring: Option<&Status>) -> Readiness {
        let entry = |&(number, it): &(u8, Condition)| (node(number), Conditions(0).with(it, true));
        let (gauges, all) =
            (Gauges::default(), conditions.iter().map(entry).collect::<BTreeMap<_, _>>());
        gauges.set_conditions(all.get(&node(1)).copied().unwrap_or_default());
        gauges.set_member_conditions(all);
        Readiness::of(&view_of(3), &gauges, ring)
    }

    #[test]
    fn a_lone_node_is_not_ready_before_it_can_write() {
        let obstacle = |view: &View| Readiness::of(view, &Gauges::default(), None).obstacle;
        let starting = View { actor: None, ..view_of(1) };
        assert_eq!(obstacle(&starting).as_deref(), Some("this node is still starting"));
        assert_eq!(obstacle(&view_of(1)), None);
    }

    #[test]
    fn a_condition_fails_requests_only_if_no_quorum_can_do_without_its_nodes() {
        use Condition::{DiskFull, DiskSlow, DiskStalled, LogStalled, OutOfMemory, ShardStuck};
        let verdict = |conditions: &[(u8, Condition)]| {
            let readiness = judge(conditions, None);
            (readiness.state(), readiness.failure.is_some())
        };
        assert_eq!(verdict(&[]), ("healthy", false));
        assert_eq!(verdict(&[(1, DiskStalled), (2, DiskSlow)]), ("degraded", false));
        assert_eq!(verdict(&[(2, DiskFull)]), ("degraded", false));
        assert_eq!(verdict(&[(2, DiskFull), (3, OutOfMemory)]), ("degraded", true));
        assert_eq!(verdict(&[(2, DiskStalled), (3, ShardStuck)]), ("unavailable", true));
        assert_eq!(verdict(&[(1, Condition::LockOverdue)]), ("degraded", true));
        assert_eq!(verdict(&[(2, LogStalled)]), ("degraded", true));
        assert_eq!(verdict(&[(1, LogStalled)]), ("unavailable", true));
        assert_eq!(verdict(&[1, 2, 3].map(|it| (it, LogStalled))), ("degraded", true));
        let summary = judge(&[(1, DiskFull), (2, DiskFull)], None).summary;
        assert!(summary.contains("with room; the disk is full on nodes n1 and n2"), "{summary}");
    }

    #[test]
    fn a_slow_link_is_told_from_a_slow_node() {
        let (gauges, mut clocks) = (Gauges::default(), crate::cluster::ClockReport::default());
        clocks.round_trips.slow.push(node(2));
        gauges.set_clocks(clocks);
        let summary = || Readiness::of(&view_of(3), &gauges, None).summary;
        assert_eq!(
            summary(),
            "All 3 nodes are up, but the link from this node to node n2 is slow."
        );
        gauges.set_member_conditions([(node(2), Conditions(0).with(Condition::Slow, true))].into());
        assert!(summary().contains("but answers are slow on node n2"), "{}", summary());
    }

    #[test]
    fn a_member_with_another_protocol_is_named_while_it_keeps_refusing() {
        let (mut view, gauges) = (view_of(3), Gauges::default());
        let addr = String::from("its new address");
        let mismatch = ProtocolMismatch { addr, node: Some(node(3)), protocol: 6, at: Mono(0) };
        gauges.add_protocol_mismatch(mismatch);
        assert_eq!(Readiness::of(&view, &gauges, None).state(), "healthy", "n3 is linked again");
        view.members.get_mut(&node(3)).unwrap().reachable = false;
        let summary = Readiness::of(&view, &gauges, None).summary;
        assert!(summary.contains("node n3 speaks peer protocol 6, and this node"), "{summary}");
        let notes = protocols::notes(&view, &gauges).concat();
        assert!(notes.contains("restart every node that speaks protocol 6"), "{notes}");
        gauges.expire_protocol_mismatches(Mono(0).plus_ms(ProtocolMismatch::SHOWN_MS));
        assert_eq!(protocols::of_member(&view, &gauges, node(3)), None);
    }

    #[test]
    fn a_node_that_upgrades_its_layout_says_what_it_waits_for() {
        let view = View { phase: Phase::Upgrading(String::new()), layout: None, ..view_of(3) };
        let obstacle = Readiness::of(&view, &Gauges::default(), None).obstacle;
        assert_eq!(obstacle.as_deref(), Some(UPGRADE_WAITS));
    }

    #[test]
    fn one_stalled_disk_is_not_said_to_fail_every_write() {
        let summary = judge(&[(1, Condition::DiskStalled)], None).summary;
        assert!(summary.contains("on node n1, so writes may time out there"), "{summary}");
    }

    #[test]
    fn a_waiting_restore_is_named_instead_of_the_log_that_it_stalls() {
        let (name, restore_waits_for) = (String::from("n2"), vec![String::from("n3")]);
        let members = vec![MemberStatus { name, restore_waits_for, ..MemberStatus::default() }];
        let ring = Status { members, ..Status::default() };
        let summary = judge(&[(1, Condition::LogStalled)], Some(&ring)).summary;
        assert!(summary.ends_with("node n2 was restored and waits for n3."), "{summary}");
        let mut view = view_of(3);
        assert!(Condition::LogStalled.advice(&view).contains("disks"));
        view.members.get_mut(&node(3)).unwrap().reachable = false;
        assert!(Condition::LogStalled.advice(&view).starts_with("start or remove"));
    }

    #[test]
    fn a_rebuild_and_a_hung_disk_together_stop_the_partition_that_they_share() {
        let ring = Status { not_serving: [(PartitionId(1), node(2))].into(), ..Status::default() };
        assert_eq!(judge(&[(2, Condition::DiskStalled)], Some(&ring)).failure, None);
        let Readiness { obstacle, failure, .. } =
            judge(&[(3, Condition::DiskStalled)], Some(&ring));
        assert_eq!(failure.as_deref(), Some("1 of 4 partitions have no quorum that responds"));
        assert_eq!(obstacle, None, "the other three are served");
    }
}
