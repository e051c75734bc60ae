//! Sites: groups of members that are far from each other, each with its own replication factor.
//!
//! A member's site is stored in its zone string, because [`Role`] and the handshake are frozen.
//! A zone without a site belongs to the site `default`.
//!
//! Invariants: the list of sites is empty if every member is in the site `default`; otherwise it
//! names exactly the sites of the members, in order, and their factors add up to
//! [`Layout::replicas`].

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Layout, Owners, Role, placement};
use crate::causality::NodeId;

/// The site of a node that was started without one.
pub(crate) const SITE_DEFAULT: &str = "default";

/// Separates the site from the zone: the ASCII unit separator.
const SEPARATOR: char = '\u{1f}';

/// A site's index. It is valid only within one layout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SiteId(u8);

impl SiteId {
    /// The site of a node that is not a member of a cluster with sites.
    const UNKNOWN: Self = Self(u8::MAX);

    /// The position in [`Layout::sites`]. It is beyond the end for a node that is not a member.
    pub(crate) fn index(self) -> usize {
        usize::from(self.0)
    }
}

/// A site and its replication factor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Site {
    pub(crate) name: String,
    /// With 0, the site's members store nothing.
    pub(crate) replicas: u8,
}

/// The zone string of a node in `zone` of `site`.
pub(crate) fn qualified_zone(site: &str, zone: &str) -> String {
    if site == SITE_DEFAULT { zone.to_owned() } else { format!("{site}{SEPARATOR}{zone}") }
}

/// The site and the zone that a zone string names.
pub(crate) fn split_zone(qualified: &str) -> (&str, &str) {
    qualified.split_once(SEPARATOR).unwrap_or((SITE_DEFAULT, qualified))
}

impl Role {
    /// The name of the member's site.
    pub(crate) fn site(&self) -> &str {
        split_zone(&self.zone).0
    }
}

impl Layout {
    /// Whether the members are in two or more sites.
    #[inline]
    pub(crate) fn has_sites(&self) -> bool {
        self.extension.sites.len() > 1
    }

    /// The site of a node. With several sites, a node that is not a member is in none of them.
    #[inline]
    pub(crate) fn site_of(&self, node: NodeId) -> SiteId {
        if !self.has_sites() {
            return SiteId(0);
        }
        let site = self.roles.get(&node).and_then(|role| self.site_named(role.site()));
        site.unwrap_or(SiteId::UNKNOWN)
    }

    /// Every site that has members, in the order of their names. There is at least one.
    pub(crate) fn sites(&self) -> impl Iterator<Item = SiteId> + Clone + use<> {
        (0..=u8::MAX).map(SiteId).take(self.extension.sites.len().max(1))
    }

    /// The name of a site.
    pub(crate) fn site_name(&self, site: SiteId) -> &str {
        match self.extension.sites.get(site.index()) {
            Some(site) => &site.name,
            None if site == SiteId::UNKNOWN => "unknown",
            None => SITE_DEFAULT,
        }
    }

    /// The site with this name, if it has members.
    pub(crate) fn site_named(&self, name: &str) -> Option<SiteId> {
        self.sites().find(|&site| self.site_name(site) == name)
    }

    /// Whether two nodes are in the same site.
    #[inline]
    pub(crate) fn same_site(&self, one: NodeId, other: NodeId) -> bool {
        self.site_of(one) == self.site_of(other)
    }

    /// Those of `nodes` that are in `site`, in the same order.
    pub(crate) fn in_site(&self, nodes: &[NodeId], site: SiteId) -> Owners {
        nodes.iter().copied().filter(|&node| self.site_of(node) == site).collect()
    }
}

/// The sites of a new cluster, each with `replicas` as its factor. Empty without sites.
pub(super) fn founding(roles: &BTreeMap<NodeId, Role>, replicas: u8) -> Vec<Site> {
    let names: BTreeSet<&str> = roles.values().map(Role::site).collect();
    if names.iter().all(|&name| name == SITE_DEFAULT) {
        return Vec::new();
    }
    names.into_iter().map(|name| Site { name: name.to_owned(), replicas }).collect()
}

/// The table that follows `previous`, in which each site is placed on its own.
///
/// A replica set lists one site after another. Sites keep their order, so that a new site takes no
/// first position; at bootstrap they take turns.
pub(crate) fn place(
    previous: &[Owners],
    roles: &BTreeMap<NodeId, Role>,
    partitions: u16,
    sites: &[Site],
) -> Vec<Owners> {
    let mut tables = Vec::new();
    for site in sites.iter().filter(|site| site.replicas > 0) {
        let mut members = roles.clone();
        members.retain(|_, role| role.site() == site.name);
        let own =
            |set: &Owners| set.iter().copied().filter(|id| members.contains_key(id)).collect();
        let before: Vec<Owners> = previous.iter().map(own).collect();
        let table = placement::next(&before, &members, partitions, site.replicas);
        tables.push((members, table));
    }
    let union = |partition: usize| {
        let before = previous.get(partition).map_or(&[][..], |set| set);
        let mut order: Vec<_> = tables.iter().collect();
        order.rotate_left(partition % tables.len().max(1));
        order.sort_by_key(|(members, _)| {
            before.iter().position(|node| members.contains_key(node)).unwrap_or(usize::MAX)
        });
        order.into_iter().flat_map(|(_, table)| table[partition].iter().copied()).collect()
    };
    (0..usize::from(partitions)).map(union).collect()
}
