//! What a forced removal may lose.
//!
//! A replica counts as a surviving copy only if it is known to be one: it answers, it is not being
//! removed as dead, and it is not rebuilding the partition. A write at `local` is on a majority of
//! one site only, so the copies are also counted in each site.
//!
//! A transaction across partitions is torn if a survivor has missed it in only some of them. A
//! finished transaction leaves no record, so it can be described only by those partitions.

use std::collections::{BTreeMap, BTreeSet};

use super::state::meets_every_majority;
use super::{Plan, RingView};
use crate::causality::NodeId;
use crate::cluster::{Layout, SiteId};
use crate::hash::PartitionId;
use crate::planted::{Bug, planted};

impl RingView<'_> {
    /// Fills in the partitions that are lost or at risk without the `named` members.
    pub(super) fn count_losses(&self, layout: &Layout, named: &BTreeSet<NodeId>, plan: &mut Plan) {
        let mut also_missing = BTreeSet::new();
        let (mut weak, mut cut_short) = (0, Vec::new());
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
            if planted(Bug::SiteLossNotCounted) {
                by_site = false;
            }
            let sites: Vec<SiteId> =
                layout.sites().filter(|site| by_site && is_weak_site(site)).collect();
            let others = || set.iter().copied().filter(|node| !is_named(node));
            if set.iter().any(is_named) && others().all(|node| layout.is_given_up(node)) {
                plan.partitions_lost += 1;
                cut_short.push(id);
            } else if loses_majority(set, layout.replicas) {
                plan.partitions_at_risk += 1;
                weak += 1;
                cut_short.push(id);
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
        if let Some(partitions) = layout.tearing(&cut_short) {
            plan.warnings.push(format!(
                "any transaction across partitions may be left half applied, even an acknowledged \
                 one, if a survivor has missed its writes to one of the partitions {partitions}"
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

impl Layout {
    /// The partitions in which past forced removals may have torn transactions, as "0-3, 7".
    pub(crate) fn torn_partitions(&self) -> Option<String> {
        let losses = self.extension.ring.sites.majority_losses.keys();
        self.tearing(&losses.copied().map(PartitionId).collect::<Vec<_>>())
    }

    /// Lists sorted partitions, if a loss of their writes can tear a transaction.
    fn tearing(&self, partitions: &[PartitionId]) -> Option<String> {
        let runs =
            partitions.chunk_by(|before, next| before.0 + 1 == next.0).map(|run| match run {
                [first, .., last] => format!("{}-{}", first.0, last.0),
                _ => run[0].0.to_string(),
            });
        let may_span = self.partitions > 1;
        (may_span && !partitions.is_empty()).then(|| runs.collect::<Vec<_>>().join(", "))
    }
}
