//! Describes each site for operators: its copies, and what stops if it is lost.

use super::{RingView, SiteStatus};
use crate::causality::NodeId;
use crate::cluster::{Layout, SiteId};

impl RingView<'_> {
    /// Every site; none in a cluster without sites. O(partitions * replicas * sites).
    pub(super) fn site_statuses(&self, layout: &Layout) -> Vec<SiteStatus> {
        let sites = layout.sites().filter(|_| layout.names_sites());
        sites.map(|site| self.site_status(layout, site)).collect()
    }

    fn site_status(&self, layout: &Layout, site: SiteId) -> SiteStatus {
        let members = layout.members_of(site);
        let count = |holds: &dyn Fn(NodeId) -> bool| {
            u16::try_from(members.iter().filter(|&&node| holds(node)).count()).unwrap_or(u16::MAX)
        };
        let copies = layout.partition_ids().map(|id| {
            let replicas = layout.replica_set(id).iter().filter(|node| members.contains(node));
            self.copies(layout, id, replicas.copied()).len()
        });
        SiteStatus {
            name: layout.site_name(site).to_owned(),
            replicas: layout.site_replicas(site),
            members: count(&|_| true),
            reachable: count(&|node| self.cx.is_up(node)),
            voters: count(&|node| layout.voters.contains(&node)),
            copies: u8::try_from(copies.min().unwrap_or(0)).unwrap_or(u8::MAX),
            if_lost: layout.if_lost(site),
            advice: layout.site_advice(site),
        }
    }
}

impl Layout {
    /// What stops if a site is lost; `None` if it stores nothing, or is the only one.
    fn if_lost(&self, site: SiteId) -> Option<String> {
        if !self.has_sites() || self.site_replicas(site) == 0 {
            return None;
        }
        let members = self.members_of(site);
        let survivors = |set: &[NodeId]| set.iter().filter(|node| !members.contains(node)).count();
        let keeps_majority = |set: &[NodeId]| survivors(set) > set.len() / 2;
        if self.table.iter().any(|set| survivors(set) == 0) {
            return Some(String::from("everything stops, because no other site has the data"));
        }
        let mut stops = String::from(if self.table.iter().all(|set| keeps_majority(set)) {
            "ring changes and the levels each and all"
        } else {
            "ring changes, the levels sloppy, quorum, strict, each and all, and commands that need \
             the log (INCR, SET NX, HSET and the like, outside convergent buckets)"
        });
        if !keeps_majority(&self.voters) {
            stops.insert_str(0, "bucket changes, ");
        }
        Some(format!(
            "level local goes on elsewhere; {stops} stop until it is back or `peerage cluster \
             remove-site {} --force` is run",
            self.site_name(site)
        ))
    }
}
