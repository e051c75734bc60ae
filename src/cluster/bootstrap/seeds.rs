//! Seeds: which addresses they stand for, who answers there, and what holds up a bootstrap.
//!
//! A seed is an address or a host name. The shell resolves names again and again, and every address
//! of a name is a seed. A bootstrap needs the consent of all its nodes, so one node that sees an
//! obstacle prevents it.

use std::collections::{BTreeMap, BTreeSet};

use crate::causality::NodeId;
use crate::cluster::message::Seed;
use crate::cluster::{Cluster, Output, Severity};
use crate::time::Mono;

/// What a node has learned about its seeds.
#[derive(Debug)]
pub(crate) struct Seeds {
    /// The addresses of each seed that is a host name; empty until it resolves.
    resolved: BTreeMap<String, Vec<String>>,
    /// Advice for each seed address that turned out to be a client port.
    client_ports: BTreeMap<String, String>,
    /// Whether that advice has changed since it was logged.
    has_news: bool,
    /// The name and address of a cluster member that has linked to this empty node.
    living_member: Option<(String, String)>,
    started: Mono,
}

impl Seeds {
    pub(crate) fn new(started: Mono) -> Self {
        Self {
            resolved: BTreeMap::new(),
            client_ports: BTreeMap::new(),
            has_news: false,
            living_member: None,
            started,
        }
    }
}

impl Cluster {
    /// Says that a seed is a host name, and what it resolves to now. Takes effect at the next step.
    pub(crate) fn set_seed_addresses(&mut self, name: &str, addrs: Vec<String>) {
        if self.seeds.resolved.get(name) != Some(&addrs) {
            self.seeds.resolved.insert(name.to_owned(), addrs);
            self.changed = true;
        }
    }

    /// Says that a seed address is the client port of a node, whose cluster port may be known.
    pub(crate) fn note_client_port(&mut self, addr: &str, cluster_port: Option<u64>) {
        let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
        let advice = match cluster_port {
            Some(port) => format!("use its cluster port: --seed {host}:{port}"),
            None => String::from("use its cluster port, by default the client port + 1000"),
        };
        let text = format!("the seed {addr} is the client port of a node; {advice}");
        self.seeds.client_ports.insert(addr.to_owned(), text);
        self.seeds.has_news = true;
        self.changed = true;
    }

    /// The seed addresses at which no node has answered.
    pub(crate) fn silent_seeds(&self) -> Vec<String> {
        let silent = self.seed_addrs().filter(|addr| self.seed_node(addr).is_none());
        silent.map(str::to_owned).collect()
    }

    /// Every address that the seeds stand for.
    pub(crate) fn seed_addrs(&self) -> impl Iterator<Item = &str> {
        let others = self.settings.seeds.iter().filter(|seed| **seed != self.settings.cluster_addr);
        let addrs = others.flat_map(|seed| {
            self.seeds.resolved.get(seed).map_or(std::slice::from_ref(seed), Vec::as_slice)
        });
        addrs.map(String::as_str)
    }

    /// The seeds that a bootstrap must include, and who answers at each.
    pub(crate) fn seeds(&self) -> Vec<Seed> {
        let seed = |addr: &String| Seed { addr: addr.clone(), node: self.seed_node(addr) };
        let mut seeds = Vec::new();
        for given in self.settings.seeds.iter().map(seed) {
            let addrs = self.seeds.resolved.get(&given.addr).map_or(&[][..], Vec::as_slice);
            // A name that a node advertises stands for that node alone.
            if addrs.is_empty() || given.node.is_some() {
                seeds.push(given);
                continue;
            }
            // Nodes often listen on IPv4 or IPv6 only while their name, such as `localhost`, has
            // addresses of both. A family in which nobody answers is not waited for.
            let all: Vec<Seed> = addrs.iter().map(seed).collect();
            let is_ipv6 = |seed: &Seed| seed.addr.starts_with('[');
            let used: BTreeSet<bool> =
                all.iter().filter(|seed| seed.node.is_some()).map(is_ipv6).collect();
            seeds.extend(all.into_iter().filter(|s| used.is_empty() || used.contains(&is_ipv6(s))));
        }
        seeds
    }

    /// Whether an empty node bootstraps a single-node cluster as soon as it starts.
    pub(crate) fn bootstraps_alone(&self) -> bool {
        let expects_others = self.options.bootstrap_expect.is_some_and(|count| count > 1);
        self.settings.seeds.is_empty() && !expects_others && !self.options.replace
    }

    /// Whether a node whose seeds are all itself has a reason to wait instead of giving up.
    pub(crate) fn expects_other_nodes(&self) -> bool {
        !self.seeds.resolved.is_empty()
            || self.options.bootstrap_expect.is_some()
            || self.options.replace
    }

    /// Notes a link to a member of any cluster. The member may go down, but its cluster exists.
    pub(crate) fn note_living_cluster(&mut self) {
        if let Some((_, peer)) = self.links.iter().find(|(_, peer)| peer.cluster.is_some()) {
            let hello = &peer.hello;
            self.seeds.living_member = Some((hello.name.clone(), hello.cluster_addr.clone()));
        }
    }

    /// Why this node does not bootstrap a new cluster with `members` now.
    pub(crate) fn bootstrap_obstacle(&mut self, members: &BTreeSet<NodeId>) -> Option<String> {
        self.note_living_cluster();
        let name = &self.settings.name;
        let needed = usize::from(self.options.bootstrap_expect.unwrap_or(2));
        if self.options.replace {
            Some(format!("replacing {name} needs a member of its cluster; specify one with --seed"))
        } else if let Some((member, addr)) = &self.seeds.living_member {
            Some(format!(
                "does not bootstrap a second cluster, because {member} at {addr} belongs to one. \
                 If {name} is a member that has lost its data, restart it with --replace; to join \
                 as a new member, restart it with --seed {addr}"
            ))
        } else if members.len() < needed && self.options.bootstrap_expect.is_some() {
            Some(format!(
                "bootstrap needs {needed} nodes (--bootstrap-expect); found {}",
                members.len()
            ))
        } else if members.len() < needed {
            Some(format!(
                "bootstrap needs another node: so far {} resolves only to this one; use \
                 --bootstrap-expect 1 to bootstrap alone",
                self.settings.seeds.join(", ")
            ))
        } else if self.now.mono < self.seeds.started.plus_ms(self.options.bootstrap_delay_ms)
            && !self.is_peer_list(members)
        {
            Some(String::from("listening for members of an existing cluster before bootstrapping"))
        } else {
            self.conflict_of_intents(members)
        }
    }

    /// What is known to be wrong with the seeds, to be appended to what the node waits for.
    pub(crate) fn seed_problems(&self) -> String {
        let unresolved = self.seeds.resolved.iter().filter(|(_, addrs)| addrs.is_empty());
        let unresolved = unresolved.map(|(name, _)| format!("{name} has not resolved yet"));
        let problems = self.seeds.client_ports.values().cloned().chain(unresolved);
        problems.fold(String::new(), |all, problem| all + "; " + &problem)
    }

    /// Logs the seeds that are client ports.
    pub(crate) fn warn_of_seeds(&mut self, out: &mut Output) {
        if std::mem::take(&mut self.seeds.has_news) {
            let texts = self.seeds.client_ports.values().cloned();
            out.notices.extend(texts.map(|text| (Severity::Warning, text)));
        }
    }
}
