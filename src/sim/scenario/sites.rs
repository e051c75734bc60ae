//! The sites of a simulated cluster, and the random clients that use weaker levels.

use peerage_core::causality::NodeId;
use peerage_core::cluster::Layout;

use super::Place;
use super::options::Options;

/// Most sites of a run.
pub(crate) const SITES_MAX: usize = 4;
/// Longest name of a site, in bytes.
pub(crate) const NAME_BYTES_MAX: usize = 16;

/// The sites of a run, indexed in the order of their definition. Without any, every node counts as
/// being in site 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sites {
    all: [Site; SITES_MAX],
    count: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Site {
    name: [u8; NAME_BYTES_MAX],
    name_bytes: usize,
    nodes: IndexSet,
    /// The one-way delay to other sites. Between two sites, the larger one applies.
    latency_us: u64,
}

/// A set of nodes or clients. It ignores indexes from 128 on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexSet(u128);

impl Sites {
    /// Adds a site.
    pub(crate) fn push(&mut self, name: &str, places: &[Place], latency_us: u64) {
        let site = &mut self.all[self.count];
        site.name[..name.len()].copy_from_slice(name.as_bytes());
        (site.name_bytes, site.latency_us) = (name.len(), latency_us);
        site.nodes = places.iter().copied().collect();
        self.count += 1;
    }

    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The site of a node.
    pub(crate) fn of(&self, place: Place) -> usize {
        self.all[..self.count].iter().position(|site| site.nodes.contains(place)).unwrap_or(0)
    }

    pub(crate) fn name(&self, site: usize) -> &str {
        let Site { name, name_bytes, .. } = &self.all[site];
        std::str::from_utf8(&name[..*name_bytes]).expect("it was copied from a string")
    }

    pub(crate) fn named(&self, name: &str) -> Option<usize> {
        (0..self.count).find(|&site| self.name(site) == name)
    }

    /// The nodes of a site, in order.
    pub(crate) fn places(&self, site: usize) -> Vec<Place> {
        self.all[site].nodes.iter().collect()
    }

    pub(crate) fn latency_us(&self, site: usize) -> u64 {
        self.all[site].latency_us
    }

    /// The one-way delay between the two sites that are furthest apart.
    pub(crate) fn latency_max_us(&self) -> u64 {
        self.all.iter().map(|site| site.latency_us).max().unwrap_or(0)
    }

    /// The delay that the distance between two nodes adds to a message.
    pub(crate) fn delay_us(&self, from: Place, to: Place) -> u64 {
        let (from, to) = (self.of(from), self.of(to));
        if from == to { 0 } else { self.latency_us(from).max(self.latency_us(to)) }
    }

    /// The sites of a cluster that has only the first `nodes` nodes.
    pub(crate) fn within(&self, nodes: usize) -> Self {
        let mut sites = Self::default();
        for site in 0..self.count {
            let mut places = self.places(site);
            places.retain(|&place| place < nodes);
            if !places.is_empty() {
                sites.push(self.name(site), &places, self.latency_us(site));
            }
        }
        sites
    }
}

impl IndexSet {
    pub(crate) fn contains(self, index: usize) -> bool {
        index < 128 && self.0 >> index & 1 == 1
    }

    pub(crate) fn insert(&mut self, index: usize) {
        if index < 128 {
            self.0 |= 1 << index;
        }
    }

    fn iter(self) -> impl Iterator<Item = usize> {
        (0..128).filter(move |&index| self.contains(index))
    }
}

impl FromIterator<usize> for IndexSet {
    fn from_iter<I: IntoIterator<Item = usize>>(indexes: I) -> Self {
        let mut set = Self::default();
        indexes.into_iter().for_each(|index| set.insert(index));
        set
    }
}

impl Options {
    pub(crate) fn sites(&self) -> &Sites {
        &self.sites
    }

    /// Adds the random local and available clients, which follow the `scripted` ones, to the sets.
    pub(crate) fn list_local_clients(&mut self, scripted: usize) {
        for client in 0..self.clients.min(self.random_local_clients.into()) {
            self.local_clients.insert(scripted + client);
        }
        for client in (0..self.clients).rev().take(self.random_available_clients.into()) {
            self.available_clients.insert(scripted + client);
        }
    }

    /// What Redis clients send for `sloppy`: `available`, in a run that checks that level.
    pub(crate) fn sloppy_level(&self) -> &'static str {
        if self.final_split { "available" } else { "sloppy" }
    }
}

/// Those of `nodes` that are in a site of the run. Without sites, all of them.
pub(crate) fn in_site(
    sites: &Sites,
    layout: &Layout,
    nodes: &[NodeId],
    site: usize,
) -> Vec<NodeId> {
    let is_in_site = |node: &NodeId| {
        sites.is_empty() || layout.roles.get(node).is_some_and(|it| it.site() == sites.name(site))
    };
    nodes.iter().copied().filter(is_in_site).collect()
}
