//! What a forced removal may lose.
//!
//! A replica counts as a surviving copy only if it is known to be one: it answers, it is not being
//! removed as dead, and it is not rebuilding the partition. A write at `local` is on a majority of
//! one site only, so the copies are also counted in each site.

use std::collections::{BTreeMap, BTreeSet};

use super::state::meets_every_majority;
use super::{Plan, RingView};
use crate::causality::NodeId;
use crate::cluster::{Layout, LayoutRingExt, LayoutSitesExt, SiteId};
use crate::planted::{ExtraBug, planted};

impl RingView<'_> {
    /// Fills in the partitions that are lost or at risk without the `named` members.
    pub(super) fn count_losses(&self, layout: &Layout, named: &BTreeSet<NodeId>, plan: &mut Plan) {
        let mut also_missing = BTreeSet::new();
        let mut weak = 0;
        let mut weak_sites: BTreeMap<SiteId, u16> = BTreeMap::new();
        for id in layout.partition_ids() {
            let set = layout.replica_set(id);
            let is_named = |node: &NodeId| named.contains(node);
            let is_copy = |node: &NodeId| self.is_complete(*node, id) && !layout.is_given_up(*node);
            let loses_majority = |group: &[NodeId], factor: u8| {
                // After an earlier forced removal, writes may date from a larger replica set.
                let was_larger = layout.extension.ring.is_short && group.len() < factor.into();
                let copies = group.iter().filter(|node| !is_named(node) && is_copy(node)).count();
                group.iter().any(is_named)
                    && copies < meets_every_majority(group.len() + usize::from(was_larger))
            };
            let is_weak_site = |&site: &SiteId| {
                loses_majority(&layout.in_site(set, site), layout.site_replicas(site))
            };
            let mut by_site = layout.has_sites();
            if planted(ExtraBug::SiteLossNotCounted) {
                by_site = false;
            }
            let sites: Vec<SiteId> =
                layout.sites().filter(|site| by_site && is_weak_site(site)).collect();
            let others = || set.iter().copied().filter(|node| !is_named(node));
            if set.iter().any(is_named) && others().all(|node| layout.is_given_up(node)) {
                plan.partitions_lost += 1;
            } else if loses_majority(set, layout.replicas) {
                plan.partitions_at_risk += 1;
                weak += 1;
            } else if sites.is_empty() {
                continue;
            } else {
                plan.partitions_at_risk += 1;
                for site in sites {
                    *weak_sites.entry(site).or_default() += 1;
                }
            }
            also_missing.extend(others().filter(|node| !is_copy(node)));
        }
        let (all, gone) = (layout.partitions, plan.partitions_lost);
        if gone > 0 {
            plan.warnings.push(format!("{gone} of {all} partitions lose every copy, and all keys"));
        }
        if weak > 0 {
            plan.warnings.push(format!(
                "{weak} of {all} partitions lose a majority: acknowledged writes and deletes that \
                 had not reached a surviving replica are lost"
            ));
        }
        for (site, count) in weak_sites {
            plan.warnings.push(format!(
                "{count} of {all} partitions lose a majority in site {}: writes and deletes that \
                 it acknowledged at level local are lost if they had reached no surviving replica",
                layout.site_name(site)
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
