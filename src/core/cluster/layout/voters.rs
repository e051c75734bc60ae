//! Chooses the voters, who decide the next layout: from the sites in turn, and within a site from
//! the zones in turn.
//!
//! Invariant: with three or more sites, the voters outside any one site are a majority.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};

use super::{ClusterId, LayoutHash, Role};
use crate::causality::NodeId;
use crate::limits::VOTERS_MAX;
use crate::ordering::OrderBy;

/// At most seven of these members. SHA-256(cluster, node) breaks ties.
pub(super) fn choose(cluster: ClusterId, roles: &BTreeMap<NodeId, Role>) -> Vec<NodeId> {
    let hash = |id: &NodeId| -> LayoutHash {
        Sha256::new().chain_update(cluster.0).chain_update(id.0).finalize().into()
    };
    let mut members: Vec<(&NodeId, &Role)> = roles.iter().collect();
    members.sort_by_cached_key(|(id, _)| hash(id));
    let members = in_turns(members, |role| &role.zone);
    let mut voters = in_turns(members, Role::site);
    voters.truncate(VOTERS_MAX);
    // The last voter always belongs to a site with the most voters.
    while has_indispensable_site(&voters) {
        voters.pop();
    }
    voters.into_iter().map(|(&id, _)| id).collect()
}

/// Reorders members so that the first of each group come first, then the second, and so on.
fn in_turns<'a>(
    members: Vec<(&'a NodeId, &'a Role)>,
    group: impl Fn(&'a Role) -> &'a str,
) -> Vec<(&'a NodeId, &'a Role)> {
    let mut taken: BTreeMap<&str, usize> = BTreeMap::new();
    let mut turns = Vec::new();
    for (id, role) in members {
        let turn = taken.entry(group(role)).or_default();
        *turn += 1;
        turns.push((*turn, (id, role)));
    }
    turns.order_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, member)| member).collect()
}

/// Whether one of three or more sites has half of the voters or more.
fn has_indispensable_site(voters: &[(&NodeId, &Role)]) -> bool {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for (_, role) in voters {
        *counts.entry(role.site()).or_default() += 1;
    }
    counts.len() >= 3 && counts.values().any(|&count| 2 * count >= voters.len())
}
