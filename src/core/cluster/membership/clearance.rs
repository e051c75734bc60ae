//! Decides whose answers clear a starting node of the suspicion that its disk was rolled back.
//!
//! Whatever the node has acknowledged or voted for, the rest of some majority has seen it do so.
//! So the node is cleared once it forms no such majority with the members that are still silent.

use std::collections::BTreeSet;

use crate::causality::NodeId;
use crate::cluster::Layout;
use crate::cluster::ring::meets_every_majority;
use crate::planted::{Bug, planted};

/// Whether every majority that `me` can be part of has another member that has `answered`.
pub(crate) fn is_cleared(layout: &Layout, me: NodeId, answered: &BTreeSet<NodeId>) -> bool {
    let is_met = |group: &[NodeId]| {
        let heard = group.iter().filter(|node| answered.contains(node)).count();
        !group.contains(&me) || heard >= meets_every_majority(group.len()).min(group.len() - 1)
    };
    // A write at `local` needs only a majority in this site.
    let site = layout.site_of(me);
    let is_met_nearby = |group: &[NodeId]| is_met(group) && is_met(&layout.in_site(group, site));
    // The disk may also have forgotten a layout that gave it other partitions.
    let members: Vec<NodeId> = layout.roles.keys().copied().collect();
    if planted(Bug::RollbackCheckedByOtherSite) {
        return is_met(&members);
    }
    if planted(Bug::RollbackClearedByWrongMajority) {
        return is_met_nearby(&members);
    }
    is_met_nearby(&members)
        && is_met(&layout.voters)
        && layout.partition_ids().all(|id| {
            is_met_nearby(layout.replica_set(id))
                && layout.joint_replica_set(id).is_none_or(is_met_nearby)
        })
}
