//! Whether a node may found, join or stay in a cluster with the site that it was started with.

use std::collections::BTreeSet;

use crate::api::Mode;
use crate::causality::NodeId;
use crate::cluster::message::{CODE_BAD_SITE, CODE_SITE_DIFFERS};
use crate::cluster::ring::CODE_CHANGE_RUNNING;
use crate::cluster::{Context, Layout, Refusal, Role, SITE_DEFAULT};
use crate::limits::{REPLICA_SET_MAX, SITES_MAX};

const NEEDS_MASTERLESS: &str = "sites exist only in masterless mode; start without --site";

/// Stops a member that was started in another site than the one that it joined in.
pub(crate) fn check_own_site(cx: &mut Context) {
    let Some(role) = cx.chain.layout().and_then(|layout| layout.roles.get(&cx.me)) else { return };
    let (name, joined, given) = (&role.name, role.site(), cx.settings.site());
    if joined != given && cx.refused.is_none() {
        let text = format!(
            "{name} joined in site {joined}, but was started in site {given}, and a node cannot \
             change its site. Start it with --site {joined}; to move it, run `peerage cluster \
             remove {name}` and let it join again with an empty data directory"
        );
        cx.refuse(Refusal::new(CODE_SITE_DIFFERS, text));
    }
}

/// Why these nodes, all linked to this one, cannot form a cluster in their sites.
pub(crate) fn bootstrap_conflict(cx: &Context, nodes: &BTreeSet<NodeId>) -> Option<String> {
    let site = |node| cx.links.peer(node).map_or(cx.settings.site(), |peer| peer.hello.site());
    let sites: BTreeSet<&str> = nodes.iter().map(|&node| site(node)).collect();
    let (count, replicas) = (sites.len(), cx.settings.replicas);
    if sites.iter().all(|&site| site == SITE_DEFAULT) {
        None
    } else if cx.options.mode == Some(Mode::PrimarySecondary) {
        Some(format!("cannot bootstrap: {NEEDS_MASTERLESS}"))
    } else {
        (count * usize::from(replicas) > usize::from(REPLICA_SET_MAX)).then(|| {
            format!(
                "cannot bootstrap: {count} sites with {replicas} replicas each exceed the limit of \
                 {REPLICA_SET_MAX} replicas; restart the nodes with a lower --replicas"
            )
        })
    }
}

/// Why a node may not join in its site. With `replaces`, the node replaces the member with the same
/// name.
pub(crate) fn join_objection(layout: &Layout, role: &Role, replaces: bool) -> Option<Refusal> {
    let (name, site) = (&role.name, role.site());
    if site != SITE_DEFAULT && layout.mode() == Mode::PrimarySecondary {
        return Some(Refusal::new(CODE_BAD_SITE, NEEDS_MASTERLESS));
    }
    if let Some(old) = layout.roles.values().find(|old| replaces && old.name == *name) {
        return (old.site() != site).then(|| {
            let text = format!(
                "{name} is in site {0}, so a node of site {site} cannot replace it; start this \
                 node with --site {0}",
                old.site()
            );
            Refusal::new(CODE_SITE_DIFFERS, text)
        });
    }
    let sites = layout.site_names();
    match layout.site_named(site) {
        Some(id) if layout.has_sites() && layout.is_site_leaving(id) => {
            let text = format!(
                "site {site} is being removed; start this node again after `peerage cluster wait`"
            );
            Some(Refusal::new(CODE_CHANGE_RUNNING, text))
        }
        None if layout.sites().count() >= SITES_MAX => {
            let text = format!(
                "the cluster has the maximum of {SITES_MAX} sites; start this node in one of them \
                 with --site: {sites}"
            );
            Some(Refusal::new(CODE_BAD_SITE, text))
        }
        Some(_) | None => None,
    }
}
