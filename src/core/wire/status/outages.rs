//! What has stopped in a cluster with sites, and what a single failure would stop.

use super::health::{partitions_without_majority, short_partitions};
use crate::cluster::{Layout, SiteId, View};
use crate::wire::{Condition, Conditions, Gauges};

pub(super) const LOG_HAS_STOPPED: &str =
    "commands that need the log, such as INCR and HSET, are refused outside convergent buckets";

/// What has stopped, as far as this node can tell. Each is a clause.
pub(in crate::wire) fn outages(view: &View, gauges: &Gauges) -> Vec<String> {
    let Some(layout) = view.layout.as_deref().filter(|it| it.has_sites()) else {
        return Vec::new();
    };
    let conditions = gauges.member_conditions(view.me);
    let is_fit = |node| {
        let is_unfit = |it: &Conditions| it.is_sick() || it.has(Condition::OutOfMemory);
        view.reaches(node) && !conditions.get(&node).is_some_and(is_unfit)
    };
    let sites = layout.sites().filter(|&site| {
        copies(layout, site) > 0 && partitions_without_majority(layout, Some(site), &is_fit) > 0
    });
    let of_sites = sites.map(|site| {
        let name = layout.site_name(site);
        if short_partitions(view, layout, Some(site)) == 0 {
            format!("site {name} has no majority of its own that can store new values")
        } else if layout.members_of(site).iter().any(|&node| view.reaches(node)) {
            format!("site {name} has no majority of its own, and refuses requests at level local")
        } else {
            format!("site {name} is down or cut off")
        }
    });
    let of_log = (short_partitions(view, layout, None) > 0).then(|| String::from(LOG_HAS_STOPPED));
    of_sites.chain(of_log).collect()
}

/// Warnings about sites that stop when one of several nodes does.
pub(in crate::wire) fn fragile_sites(layout: &Layout) -> impl Iterator<Item = String> {
    let sites = layout.sites().filter(|&site| {
        layout.has_sites()
            && layout.members_of(site).len() > 1
            && matches!(copies(layout, site), 1 | 2)
    });
    sites.map(|site| {
        format!(
            "one failed node stops level local in site {}; that needs three nodes and a \
             replication factor of 3 to go on",
            layout.site_name(site)
        )
    })
}

fn copies(layout: &Layout, site: SiteId) -> usize {
    layout.table.first().map_or(0, |replicas| layout.in_site(replicas, site).len())
}
