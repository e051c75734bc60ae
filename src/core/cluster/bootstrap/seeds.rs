//! Seeds: which addresses they stand for, who answers there, and what holds up a bootstrap.
//!
//! A seed is an address or a host name. The shell resolves names again and again, and every address
//! of a name is a seed. A bootstrap needs the consent of all its nodes, so one node that sees an
//! obstacle prevents it.
//!
//! A bootstrap waits for all addresses of a name, except those of an address family in which no
//! node answers. An empty node with seeds first listens for two seconds, and does not bootstrap if
//! a member of an existing cluster connects to it. It cannot know of members that are down or cut
//! off all that time; `allow_bootstrap = false` covers that case. A node that speaks another
//! peer protocol may be such a member, so it holds up a bootstrap too.
//!
//! With a peer list, a primary-secondary cluster needs only a majority of the list, and the others
//! join later. Any two majorities share a node, and no node bootstraps twice (`layout/paxos.rs`).

use std::collections::{BTreeMap, BTreeSet};

use super::intent::Intents;
use crate::causality::NodeId;
use crate::cluster::message::Seed;
use crate::cluster::{Context, Severity};
use crate::limits::NODES_MAX;
use crate::time::Mono;

/// What a node has learned about its seeds.
#[derive(Debug)]
pub(crate) struct Seeds {
    /// The node that last answered at each seed address.
    answered: BTreeMap<String, NodeId>,
    /// The addresses of each seed that is a host name; empty until it resolves.
    resolved: BTreeMap<String, Vec<String>>,
    /// Advice for each seed address that turned out to be a client port.
    client_ports: BTreeMap<String, String>,
    /// Whether that advice has changed since it was logged.
    must_log: bool,
    /// The name and address of a cluster member that has linked to this empty node.
    existing_member: Option<(String, String)>,
    /// The addresses at which the last handshake failed because the peer protocols differ.
    other_protocols: BTreeSet<String>,
    started: Mono,
}

impl Seeds {
    pub(crate) fn new(started: Mono) -> Self {
        Self {
            answered: BTreeMap::new(),
            resolved: BTreeMap::new(),
            client_ports: BTreeMap::new(),
            must_log: false,
            existing_member: None,
            other_protocols: BTreeSet::new(),
            started,
        }
    }

    /// Says that a seed is a host name, and what it resolves to now.
    pub(crate) fn set_addresses(&mut self, cx: &mut Context, name: &str, addrs: Vec<String>) {
        if self.resolved.get(name) != Some(&addrs) {
            self.resolved.insert(name.to_owned(), addrs);
            cx.changed = true;
        }
    }

    /// Says that a seed address is the client port of a node, whose cluster port may be known.
    pub(crate) fn on_client_port(
        &mut self,
        cx: &mut Context,
        addr: &str,
        cluster_port: Option<u64>,
    ) {
        let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
        let advice = match cluster_port {
            Some(port) => format!("use its cluster port: --seed {host}:{port}"),
            None => String::from("use its cluster port, by default the client port + 1000"),
        };
        let text = format!("the seed {addr} is the client port of a node; {advice}");
        self.client_ports.insert(addr.to_owned(), text);
        self.must_log = true;
        cx.changed = true;
    }

    /// The seed addresses at which no node has answered.
    pub(crate) fn silent(&self, cx: &Context) -> Vec<String> {
        let silent = self.addrs(cx).filter(|addr| self.node_at(cx, addr).is_none());
        silent.map(str::to_owned).collect()
    }

    /// Every address that the seeds stand for.
    pub(crate) fn addrs<'a>(&'a self, cx: &'a Context) -> impl Iterator<Item = &'a str> {
        let others = cx.settings.seeds.iter().filter(|seed| **seed != cx.settings.cluster_addr);
        let addrs = others.flat_map(|seed| {
            self.resolved.get(seed).map_or(std::slice::from_ref(seed), Vec::as_slice)
        });
        addrs.map(String::as_str)
    }

    /// The seeds that a bootstrap must include.
    pub(crate) fn required(&self, cx: &Context, intents: &Intents) -> Vec<Seed> {
        let mut seeds = self.all(cx);
        let running = |seed: &Seed| seed.node.filter(|&node| cx.is_up(node));
        let has_only_peers = cx.settings.seeds.len() == cx.options.peer_names.len();
        if has_only_peers
            && !self.is_listening(cx)
            && intents.is_majority(cx, seeds.iter().filter_map(running))
        {
            seeds.retain(|seed| running(seed).is_some());
        }
        seeds
    }

    /// Whether this node still gives others time to dial it after its start.
    fn is_listening(&self, cx: &Context) -> bool {
        cx.now.mono < self.started.plus_ms(cx.options.bootstrap_delay_ms)
    }

    /// The seeds, and who answers at each.
    pub(crate) fn all(&self, cx: &Context) -> Vec<Seed> {
        let seed = |addr: &String| Seed { addr: addr.clone(), node: self.node_at(cx, addr) };
        let mut seeds = Vec::new();
        for given in cx.settings.seeds.iter().map(seed) {
            let addrs = self.resolved.get(&given.addr).map_or(&[][..], Vec::as_slice);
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

    /// Records a link to a member of any cluster. The member may go down, but its cluster exists.
    pub(crate) fn record_existing_cluster(&mut self, cx: &Context) {
        if let Some((_, peer)) = cx.links.iter().find(|(_, peer)| peer.cluster.is_some()) {
            let hello = &peer.hello;
            self.existing_member = Some((hello.name.clone(), hello.cluster_addr.clone()));
        }
    }

    /// Records that the node at an address speaks another peer protocol.
    pub(crate) fn on_other_protocol(&mut self, addr: String) {
        if self.other_protocols.len() < NODES_MAX {
            self.other_protocols.insert(addr);
        }
    }

    /// Records a successful handshake with the node at an address.
    pub(crate) fn on_same_protocol(&mut self, addr: &str) {
        self.other_protocols.remove(addr);
    }

    /// Why this node does not bootstrap a new cluster with `members` now.
    pub(crate) fn obstacle(
        &mut self,
        cx: &Context,
        intents: &Intents,
        members: &BTreeSet<NodeId>,
    ) -> Option<String> {
        self.record_existing_cluster(cx);
        let name = &cx.settings.name;
        let needed = usize::from(cx.options.bootstrap_expect.unwrap_or(2));
        if cx.options.replace {
            Some(format!("replacing {name} needs a member of its cluster; specify one with --seed"))
        } else if let Some((member, addr)) = &self.existing_member {
            Some(format!(
                "does not bootstrap a second cluster, because {member} at {addr} belongs to one. \
                 If {name} is a member that has lost its data, restart it with --replace; to join \
                 as a new member, restart it with --seed {addr}"
            ))
        } else if let Some(addr) = self.other_protocols.first() {
            Some(format!(
                "does not bootstrap, because the node at {addr} speaks another peer protocol and \
                 may belong to a cluster; run the same version on both, or stop that node and \
                 restart {name}"
            ))
        } else if !cx.options.allow_bootstrap {
            Some(format!(
                "{name} has no data and may not bootstrap a cluster (--allow-bootstrap=false); \
                 start a member of the existing one"
            ))
        } else if members.len() < needed && cx.options.bootstrap_expect.is_some() {
            Some(format!(
                "bootstrap needs {needed} nodes (--bootstrap-expect); found {}",
                members.len()
            ))
        } else if members.len() < needed {
            Some(format!(
                "bootstrap needs another node: so far {} resolves only to this one; start another \
                 with the same --seed, or use --bootstrap-expect 1 to bootstrap alone",
                cx.settings.seeds.join(", ")
            ))
        } else if self.is_listening(cx) && !intents.is_peer_list(cx, members) {
            Some(String::from("listening for members of an existing cluster before bootstrapping"))
        } else {
            intents.conflict(cx, members)
        }
    }

    /// What is known to be wrong with the seeds, to be appended to what the node waits for.
    pub(crate) fn problems(&self) -> String {
        let unresolved = self.resolved.iter().filter(|(_, addrs)| addrs.is_empty());
        let unresolved = unresolved.map(|(name, _)| format!("{name} has not resolved yet"));
        let problems = self.client_ports.values().cloned().chain(unresolved);
        problems.fold(String::new(), |all, problem| all + "; " + &problem)
    }

    /// Logs the seeds that are client ports.
    pub(crate) fn log_problems(&mut self, cx: &mut Context) {
        if std::mem::take(&mut self.must_log) {
            let texts = self.client_ports.values().cloned();
            cx.out.notices.extend(texts.map(|text| (Severity::Warning, text)));
        }
    }

    /// The node that answers at a seed address.
    pub(crate) fn node_at(&self, cx: &Context, addr: &str) -> Option<NodeId> {
        if addr == cx.settings.cluster_addr {
            return Some(cx.me);
        }
        let by_name = || cx.links.iter().find(|(_, peer)| peer.hello.cluster_addr == addr);
        let answered = self.answered.get(addr).copied();
        // The node that once answered may have been replaced by another at the same address.
        let linked = answered.filter(|&node| node == cx.me || cx.links.peer(node).is_some());
        linked.or_else(|| by_name().map(|(node, _)| node)).or(answered)
    }

    pub(super) fn on_answer(&mut self, addr: String, node: NodeId) {
        self.on_same_protocol(&addr);
        self.answered.insert(addr, node);
    }
}
