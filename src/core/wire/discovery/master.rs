//! Chooses the node that Sentinel clients are sent to.
//!
//! That is the primary, the leader of a single-partition database 0, or else a reachable replica.
//! Each node chooses for itself, but the nodes of a healthy site have the same inputs, and so
//! agree. Any node serves any request, so a stale choice loses nothing.

use super::Discovery;
use crate::api::{Consistency, Mode, Session};
use crate::causality::NodeId;
use crate::cluster::{Layout, View};
use crate::hash::{BucketId, Token};
use crate::redis::sentinel::host_and_port;
use crate::wire::Facts;
use crate::wire::status::replication::Roles;

/// `None` while this node is cut off, or a primary is being elected.
pub(in crate::wire) fn choose(facts: &Facts<'_>) -> Option<NodeId> {
    let view = facts.view;
    let layout = view.layout.as_deref().filter(|_| !is_cut_off(view))?;
    if let Some(roles) = Roles::of(facts) {
        // Clients check that the master has that role.
        return roles.state.primary.filter(|&node| view.reaches(node));
    }
    let is_near = |node: NodeId| layout.site_of(node) == layout.site_of(view.me);
    let replicas = replicas(layout);
    let reached: Vec<NodeId> = replicas.iter().copied().filter(|&it| view.reaches(it)).collect();
    let members = layout.roles.keys().filter(|&&node| view.reaches(node));
    let candidates = reached.iter().chain(members).copied();
    let mut near = candidates.filter(|&node| is_near(node));
    let first = reached.iter().copied().min_by_key(|&node| !is_near(node));
    let chosen = leader(facts, &reached).or(first).or_else(|| near.clone().next())?;
    let conditions = facts.gauges.member_conditions(view.me);
    let is_healthy = |node: &NodeId| conditions.get(node).is_none_or(|it| !it.is_sick());
    Some(if is_healthy(&chosen) { chosen } else { near.find(is_healthy).unwrap_or(chosen) })
}

/// Whether this node reaches too few others to serve its clients, or to say who can.
pub(in crate::wire) fn is_cut_off(view: &View) -> bool {
    let Some(layout) = view.layout.as_deref() else { return true };
    if reaches_majority(view, replicas(layout).iter()) {
        return false;
    }
    // Other partitions may work. A site can go on alone, unless every write needs a log.
    let counts = |node: &&NodeId| {
        layout.is_standalone() || layout.site_of(**node) == layout.site_of(view.me)
    };
    layout.mode() == Mode::PrimarySecondary
        || !reaches_majority(view, layout.roles.keys().filter(counts))
}

/// Whether a client loses nothing if a node that is cut off closes its connection. It would lose a
/// level or a session that it has chosen, or a bucket that works without a majority.
pub(in crate::wire) fn should_move(session: &Session, layout: &Layout) -> bool {
    let policy = layout.buckets.policy_in_effect(session.bucket);
    session.level.is_none()
        && session.witnessed.is_none()
        && !layout.is_convergent(session.bucket)
        && !matches!(policy.level, Consistency::One | Consistency::Local | Consistency::Available)
        && [policy.r, policy.w] == [None, None]
}

/// The name by which clients ask for the master.
pub(in crate::wire) fn name(facts: &Facts<'_>) -> String {
    let settings = facts.view.layout.as_ref().map(|layout| layout.extension.redis.clone());
    settings.unwrap_or_default().sentinel_name().to_owned()
}

/// The host and the client port of a member.
pub(in crate::wire) fn address(facts: &Facts<'_>, node: NodeId) -> [String; 2] {
    match facts.view.members.get(&node) {
        Some(member) => host_and_port(&member.client_addr).map(String::from),
        None => [facts.host.to_owned(), facts.port.to_string()],
    }
}

/// The one of these replicas that most of them take for their leader. No single opinion would do:
/// a node that was away, or is no replica, may not have heard of the last election.
fn leader(facts: &Facts<'_>, replicas: &[NodeId]) -> Option<NodeId> {
    let discovery = Discovery::of(facts.gauges);
    let opinions =
        replicas.iter().filter_map(|&it| discovery.advertisement(facts.view, it)?.leader);
    let votes = |node: &NodeId| opinions.clone().filter(|other| other == node).count();
    opinions.clone().filter(|node| replicas.contains(node)).max_by_key(votes)
}

/// The replicas of the first partition of database 0.
fn replicas(layout: &Layout) -> &[NodeId] {
    let token = layout.placed(BucketId::default()).confine(Token(0));
    layout.replica_set(token.partition(layout.partitions))
}

fn reaches_majority<'a>(view: &View, nodes: impl Iterator<Item = &'a NodeId> + Clone) -> bool {
    2 * nodes.clone().filter(|&&node| view.reaches(node)).count() > nodes.count()
}
