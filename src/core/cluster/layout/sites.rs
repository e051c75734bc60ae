//! Sites: groups of members that are far from each other, each with its own replication factor.
//!
//! Invariants: the list of sites is empty if every member is in the site `default`; otherwise it
//! names exactly the sites of the members, in order, and their factors add up to
//! [`Layout::replicas`].
//!
//! All sites share one ring, so there is no second replication protocol. A node's site is stored
//! as a prefix of its zone, and a zone without one belongs to the site `default`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Layout, Owners, Role, placement};
use crate::causality::NodeId;
use crate::cluster::{Hello, Settings};
use crate::hash::PartitionId;
use crate::limits::{REPLICA_SET_MAX, REPLICAS_MAX, SITE_NAME_BYTES_MAX, SITES_MAX};

/// The site of a node that was started without one.
pub const SITE_DEFAULT: &str = "default";
/// Separates the site from the zone: the ASCII unit separator.
const SEPARATOR: char = '\u{1f}';

/// A site's index. It is valid only within one layout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SiteId(u8);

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

/// Checks the name of a site, and says what is wrong with it.
pub fn check_site_name(name: &str) -> Result<(), String> {
    let is_fine = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let starts_well = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    if starts_well && name.len() <= SITE_NAME_BYTES_MAX && name.bytes().all(is_fine) {
        return Ok(());
    }
    Err(format!(
        "invalid site name {name:?}; use 1 to {SITE_NAME_BYTES_MAX} letters, digits, dots, \
         underscores and hyphens that begin with a letter or digit, such as eu-west"
    ))
}

/// The zone string of a node in `zone` of `site`.
pub fn qualified_zone(site: &str, zone: &str) -> String {
    if site == SITE_DEFAULT { zone.to_owned() } else { format!("{site}{SEPARATOR}{zone}") }
}

/// The site and the zone that a zone string names.
pub fn split_zone(qualified: &str) -> (&str, &str) {
    qualified.split_once(SEPARATOR).unwrap_or((SITE_DEFAULT, qualified))
}

impl Role {
    /// The name of the member's site.
    pub fn site(&self) -> &str {
        split_zone(&self.zone).0
    }

    /// The member's zone within its site.
    pub fn zone_in_site(&self) -> &str {
        split_zone(&self.zone).1
    }
}

impl Hello {
    pub(crate) fn site(&self) -> &str {
        split_zone(&self.zone).0
    }
}

impl Settings {
    pub(crate) fn site(&self) -> &str {
        split_zone(&self.zone).0
    }
}

impl Layout {
    /// Every site that has members, in the order of their names. There is at least one.
    pub(crate) fn sites(&self) -> impl Iterator<Item = SiteId> + Clone + use<> {
        (0..=u8::MAX).map(SiteId).take(self.extension.sites.len().max(1))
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

    /// Whether any member is outside the site `default`.
    pub(crate) fn names_sites(&self) -> bool {
        !self.extension.sites.is_empty()
    }

    /// Whether a change of expiry names its origin at any level (`causality/renewal.rs`).
    pub(crate) fn has_renewals(&self) -> bool {
        self.names_sites()
    }

    /// The names of all sites, joined by commas.
    pub(crate) fn site_names(&self) -> String {
        self.sites().map(|site| self.site_name(site)).collect::<Vec<_>>().join(", ")
    }

    /// The members of a site. O(members).
    pub(crate) fn members_of(&self, site: SiteId) -> BTreeSet<NodeId> {
        self.roles.keys().copied().filter(|&node| self.site_of(node) == site).collect()
    }

    /// The parts of a replica set in each site that has any of it.
    pub(in crate::cluster) fn by_site(&self, nodes: &[NodeId]) -> impl Iterator<Item = Owners> {
        self.sites().map(|site| self.in_site(nodes, site)).filter(|part| !part.is_empty())
    }

    /// Those of the [fallback nodes](Layout::fallbacks) of a partition that are in `site`.
    pub(crate) fn fallbacks_in(&self, partition: PartitionId, site: SiteId) -> Vec<NodeId> {
        let mut fallbacks = self.fallbacks(partition);
        fallbacks.retain(|&node| self.site_of(node) == site);
        fallbacks
    }

    /// Sets the replication factor of a site. The table must already fit it.
    pub(in crate::cluster) fn set_site_replicas(&mut self, site: SiteId, replicas: u8) {
        if let Some(site) = self.extension.sites.get_mut(site.index()) {
            site.replicas = replicas;
            self.replicas = total(&self.extension.sites);
        } else {
            self.replicas = replicas;
        }
    }

    /// Brings the list of sites up to date after members came or went. A new site has the factor 0,
    /// unless a forced removal has left it with replicas.
    pub(in crate::cluster) fn update_sites(&mut self) {
        let mut sites = founding(&self.roles, 0);
        if sites.is_empty() && !self.names_sites() {
            return;
        }
        let factor = |name: &str| {
            let is_here = |node: &&NodeId| self.roles[node].site() == name;
            let held = self.table.iter().map(|set| set.iter().filter(is_here).count()).max();
            let held = u8::try_from(held.unwrap_or(0)).expect("a replica set is small");
            self.site_named(name).map_or(0, |site| self.site_replicas(site)).max(held)
        };
        for site in &mut sites {
            site.replicas = factor(&site.name);
        }
        self.replicas = if sites.is_empty() { factor(SITE_DEFAULT) } else { total(&sites) };
        self.extension.sites = sites;
    }

    /// Checks the decoded sites against the rest of the layout.
    pub(super) fn check_sites(&self) -> Result<(), &'static str> {
        let (sites, expected) = (&self.extension.sites, founding(&self.roles, 0));
        if sites.len() > SITES_MAX
            || !sites.iter().map(|site| &site.name).eq(expected.iter().map(|site| &site.name))
        {
            return Err("the sites of the layout are not those of its members, or too many");
        }
        let fits = |site: SiteId| {
            let (replicas, members) = (self.site_replicas(site), self.members_of(site));
            let held = |set: &Owners| set.iter().filter(|node| members.contains(node)).count();
            replicas <= REPLICAS_MAX && self.table.iter().all(|set| held(set) <= replicas.into())
        };
        if self.sites().all(fits) && (sites.is_empty() || total(sites) == self.replicas) {
            return Ok(());
        }
        Err("the replication factor of a site does not fit the layout")
    }

    /// The table that follows `previous` for these roles and factors, in which each site is placed
    /// on its own. A site that is not `is_changed`, and has all its replicas, keeps them.
    ///
    /// A replica set lists one site after another. Sites keep their order, so that a new site takes
    /// no first position; at bootstrap they take turns.
    pub(in crate::cluster) fn place_sites(
        &self,
        previous: &[Owners],
        roles: &BTreeMap<NodeId, Role>,
        factor: impl Fn(SiteId) -> u8,
        is_changed: impl Fn(SiteId) -> bool,
    ) -> Vec<Owners> {
        let mut tables = Vec::new();
        for site in self.sites().filter(|&site| factor(site) > 0) {
            let mut members = roles.clone();
            members.retain(|&node, _| self.site_of(node) == site);
            let owners = members.values().filter(|role| role.capacity > 0).count();
            let mut table: Vec<Owners> =
                previous.iter().map(|set| self.in_site(set, site)).collect();
            let is_full = table.iter().all(|set| set.len() == owners.min(factor(site).into()));
            if is_changed(site) || !is_full {
                table = placement::next(&table, &members, self.partitions, factor(site));
            }
            tables.push((site, table));
        }
        let union = |partition: usize| {
            let before = previous.get(partition).map_or(&[][..], |set| set);
            let mut order: Vec<_> = tables.iter().collect();
            order.rotate_left(partition % tables.len().max(1));
            order.sort_by_cached_key(|(site, _)| {
                before.iter().position(|&node| self.site_of(node) == *site).unwrap_or(usize::MAX)
            });
            order.into_iter().flat_map(|(_, table)| table[partition].iter().copied()).collect()
        };
        (0..usize::from(self.partitions)).map(union).collect()
    }

    /// Whether the members are in two or more sites.
    #[inline]
    pub fn has_sites(&self) -> bool {
        self.extension.sites.len() > 1
    }

    /// The site of a node. With several sites, a node that is not a member is in none of them.
    #[inline]
    pub fn site_of(&self, node: NodeId) -> SiteId {
        if !self.has_sites() {
            return SiteId(0);
        }
        #[cfg(test)]
        LOOKUPS.set(LOOKUPS.get() + 1);
        let site = self.roles.get(&node).and_then(|role| self.site_named(role.site()));
        site.unwrap_or(SiteId::UNKNOWN)
    }

    /// The name of a site.
    pub fn site_name(&self, site: SiteId) -> &str {
        match self.extension.sites.get(site.index()) {
            Some(site) => &site.name,
            None if site == SiteId::UNKNOWN => "unknown",
            None => SITE_DEFAULT,
        }
    }

    /// The site with this name, if it has members.
    pub fn site_named(&self, name: &str) -> Option<SiteId> {
        self.sites().find(|&site| self.site_name(site) == name)
    }

    /// The replication factor of a site.
    pub fn site_replicas(&self, site: SiteId) -> u8 {
        match self.extension.sites.get(site.index()) {
            Some(site) => site.replicas,
            None if self.names_sites() => 0,
            None => self.replicas,
        }
    }
}

/// The sites of these members, each with `replicas` as its factor. Empty without sites.
pub(super) fn founding(roles: &BTreeMap<NodeId, Role>, replicas: u8) -> Vec<Site> {
    let names: BTreeSet<&str> = roles.values().map(Role::site).collect();
    if names.iter().all(|&name| name == SITE_DEFAULT) {
        return Vec::new();
    }
    names.into_iter().map(|name| Site { name: name.to_owned(), replicas }).collect()
}

/// The replication factor of all sites together.
pub(super) fn total(sites: &[Site]) -> u8 {
    sites.iter().fold(0, |sum: u8, site| sum.saturating_add(site.replicas)).min(REPLICA_SET_MAX)
}

#[cfg(test)]
thread_local! {
    /// How often the site of a node was looked up, which is costly.
    pub(in crate::cluster) static LOOKUPS: std::cell::Cell<usize> =
        const { std::cell::Cell::new(0) };
}
