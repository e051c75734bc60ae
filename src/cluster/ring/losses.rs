//! What a forced removal may lose.
//!
//! A replica counts as a surviving copy only if it is known to be one: it answers, it is not being
//! removed as dead, and it is not rebuilding the partition.

use std::collections::BTreeSet;

use super::state::meets_every_majority;
use super::{Plan, RingView};
use crate::causality::NodeId;
use crate::cluster::Layout;

impl RingView<'_> {
    /// Fills in the partitions that are lost or at risk without the `named` members.
    pub(super) fn count_losses(&self, layout: &Layout, named: &BTreeSet<NodeId>, plan: &mut Plan) {
        let mut also_missing = BTreeSet::new();
        for id in layout.partition_ids() {
            let set = layout.replica_set(id);
            if !set.iter().any(|node| named.contains(node)) {
                continue;
            }
            let is_copy = |node: &NodeId| {
                let is_rebuilding = self.report_of(*node).is_some_and(|it| it.is_rebuilding(id));
                self.cx.is_up(*node) && !layout.is_given_up(*node) && !is_rebuilding
            };
            let others = || set.iter().copied().filter(|node| !named.contains(node));
            let (copies, missing): (Vec<NodeId>, Vec<NodeId>) = others().partition(is_copy);
            // After an earlier forced removal, writes may date from a larger replica set.
            let was_larger =
                layout.extension.ring.is_short && set.len() < usize::from(layout.replicas);
            if others().all(|node| layout.is_given_up(node)) {
                plan.partitions_lost += 1;
            } else if copies.len() < meets_every_majority(set.len() + usize::from(was_larger)) {
                plan.partitions_at_risk += 1;
            } else {
                continue;
            }
            also_missing.extend(missing);
        }
        let (all, gone, weak) = (layout.partitions, plan.partitions_lost, plan.partitions_at_risk);
        if gone > 0 {
            plan.warnings.push(format!("{gone} of {all} partitions lose every copy, and all keys"));
        }
        if weak > 0 {
            plan.warnings.push(format!(
                "{weak} of {all} partitions lose a majority: acknowledged writes and deletes that \
                 had not reached a surviving replica are lost"
            ));
        }
        if !also_missing.is_empty() {
            plan.warnings.push(format!(
                "these figures do not count on {}: unreachable, removed as dead, or rebuilding",
                layout.names(&also_missing)
            ));
        }
    }
}
