//! Seed discovery: an unjoined ("unborn") node contacts its seeds, then either bootstraps a cluster
//! with other such nodes or joins an existing one.
//!
//! A node that has accepted a bootstrap is bound to it, and one that has asked to join is bound to
//! that cluster. Both survive restarts, so no node ever belongs to two clusters.

pub(super) mod founders;
pub(super) mod intent;
pub(super) mod seeds;

use std::collections::{BTreeMap, BTreeSet};

use crate::causality::NodeId;
use crate::cluster::message::{
    BootstrapInfo, CODE_OTHER_CLUSTER, CODE_SEED_IS_SELF, Neighbor, Seed,
};
use crate::cluster::{Cluster, ClusterId, Message, Output, Refusal};
use crate::limits;
use crate::time::Mono;
use founders::{Candidate, Verdict};

/// The polling interval in milliseconds.
const LOOK_INTERVAL_MS: u64 = 250;
/// How long a set must stay closed before it bootstraps, in milliseconds, so that nodes started
/// together become founders together.
const SETTLE_MS: u64 = 1_000;
/// How long to wait for nodes that cannot all reach one another, in milliseconds.
const APART_MS: u64 = 10_000;
/// How long to wait for the other seeds once one has a cluster, in milliseconds. They might belong
/// to a different one.
const OTHER_SEEDS_MS: u64 = 2_000;
/// Interval between join requests, in milliseconds.
const ASK_INTERVAL_MS: u64 = 1_000;

/// The discovery state of an unjoined node; irrelevant once it is a member.
#[derive(Debug, Default)]
pub(crate) struct Unborn {
    /// The node that last answered at each seed address.
    answered: BTreeMap<String, NodeId>,
    /// The latest bootstrap information from each linked unjoined node.
    heard: BTreeMap<NodeId, BootstrapInfo>,
    /// The closed set at the last poll, whether it was fully linked, and since when.
    closed: Option<(BTreeSet<NodeId>, bool, Mono)>,
    /// The cluster that this node has asked to join. Remembered across restarts.
    pub(crate) asked: Option<ClusterId>,
    /// When this node first found a cluster.
    met_cluster: Option<Mono>,
    next_ask: Mono,
    next_look: Mono,
    /// The status message that says what the node is waiting for.
    pub(crate) text: String,
}

impl Unborn {
    pub(crate) fn remembering(asked: Option<ClusterId>) -> Self {
        Self { asked, ..Self::default() }
    }

    pub(crate) fn on_answer(&mut self, addr: String, node: NodeId) {
        self.answered.insert(addr, node);
        self.next_look = Mono(0);
    }

    /// Records a node's bootstrap information, and returns whether it has changed.
    pub(crate) fn on_told(&mut self, from: NodeId, told: BootstrapInfo) -> bool {
        let is_sound = told.seeds.len().max(told.neighbors.len()) <= limits::NODES_MAX;
        let is_news = is_sound && self.heard.get(&from) != Some(&told);
        if is_news {
            self.heard.insert(from, told);
        }
        is_news
    }

    pub(crate) fn on_down(&mut self, node: NodeId) {
        self.heard.remove(&node);
        self.next_look = Mono(0);
    }

    pub(crate) fn deadline(&self) -> Mono {
        self.next_look
    }

    /// Addresses of the unjoined nodes that peers have links to.
    pub(crate) fn neighbor_addrs(&self) -> impl Iterator<Item = (NodeId, &str)> {
        let neighbors = self.heard.values().flat_map(|told| &told.neighbors);
        neighbors.map(|neighbor| (neighbor.node, neighbor.cluster_addr.as_str()))
    }
}

impl Cluster {
    /// The node that answers at a seed address.
    pub(crate) fn seed_node(&self, addr: &str) -> Option<NodeId> {
        if addr == self.settings.cluster_addr {
            return Some(self.me);
        }
        let by_name = || self.links.iter().find(|(_, peer)| peer.hello.cluster_addr == addr);
        let answered = self.unborn.answered.get(addr).copied();
        // The node that once answered may have been replaced by another at the same address.
        let linked = answered.filter(|&node| node == self.me || self.links.peer(node).is_some());
        linked.or_else(|| by_name().map(|(node, _)| node)).or(answered)
    }

    /// Makes a node with a peer list act on news at once. Others wait for their next poll, which
    /// bounds the messages of a large bootstrap.
    pub(crate) fn hurry_bootstrap(&mut self) {
        if self.has_peer_list() {
            self.unborn.next_look = Mono(0);
        }
    }

    /// Polls the discovery state and takes the next step towards joining or bootstrapping.
    pub(crate) fn unborn_on_time(&mut self, out: &mut Output) {
        if self.chain.newest().is_some() || self.refused.is_some() {
            return;
        }
        if self.now.mono < self.unborn.next_look {
            return;
        }
        self.unborn.next_look = self.now.mono.plus_ms(LOOK_INTERVAL_MS);
        let bound = self.acceptor.accepted.is_some();
        let seeds = self.seeds();
        self.note_living_cluster();
        let is_own_seed = !seeds.is_empty() && seeds.iter().all(|seed| seed.node == Some(self.me));
        if !bound && is_own_seed && !self.expects_other_nodes() {
            let text = format!(
                "every seed of {} ({}) is this node itself; use another node as a seed, or start \
                 without seeds to bootstrap a single-node cluster",
                self.settings.name,
                self.settings.seeds.join(", ")
            );
            self.refuse(Refusal::new(CODE_SEED_IS_SELF, text));
            return;
        }
        let text = if bound {
            self.look_for_birth(out)
        } else {
            match self.look_for_cluster(&seeds) {
                Err(refusal) => {
                    self.refuse(refusal);
                    return;
                }
                Ok(Some((cluster, members))) => self.ask_to_join(cluster, &members, &seeds, out),
                Ok(None) => match self.unborn.asked {
                    Some(cluster) => format!(
                        "asked to join cluster {cluster}; no member has answered yet at {}",
                        self.settings.seeds.join(", ")
                    ),
                    None => self.look_for_birth(out),
                },
            }
        };
        if !text.is_empty() && text != self.unborn.text {
            self.unborn.text = text;
            self.changed = true;
        }
    }

    /// The seeds' cluster and the seeds that belong to it. Fails if they belong to different
    /// clusters.
    fn look_for_cluster(
        &self,
        seeds: &[Seed],
    ) -> Result<Option<(ClusterId, Vec<NodeId>)>, Refusal> {
        let mut clusters: BTreeMap<ClusterId, Vec<NodeId>> = BTreeMap::new();
        for node in seeds.iter().filter_map(|seed| seed.node) {
            if let Some(cluster) = self.links.peer(node).and_then(|peer| peer.cluster) {
                clusters.entry(cluster).or_default().push(node);
            }
        }
        if clusters.is_empty() {
            // The seeds of a replacement may have lost their data too, and the seed that a newcomer
            // asked may have left. Members that dial this node can admit it instead.
            let is_wanted =
                |&cluster: &ClusterId| self.options.replace || self.unborn.asked == Some(cluster);
            for (node, peer) in self.links.iter() {
                if let Some(cluster) = peer.cluster.filter(is_wanted) {
                    clusters.entry(cluster).or_default().push(node);
                }
            }
        }
        let mut known: Vec<String> = clusters.keys().map(ClusterId::to_string).collect();
        let asked = self.unborn.asked.filter(|asked| !clusters.contains_key(asked));
        if let Some(asked) = asked.filter(|_| !clusters.is_empty()) {
            known.push(format!("{asked} (which this node previously asked to join)"));
        }
        if known.len() > 1 {
            let text = format!(
                "the seeds of {} belong to different clusters: {}; use seeds from one cluster \
                 only{}",
                self.settings.name,
                known.join(" and "),
                if asked.is_some() { ", and start with an empty data directory" } else { "" }
            );
            return Err(Refusal::new(CODE_OTHER_CLUSTER, text));
        }
        Ok(clusters.into_iter().next())
    }

    fn ask_to_join(
        &mut self,
        cluster: ClusterId,
        members: &[NodeId],
        seeds: &[Seed],
        out: &mut Output,
    ) -> String {
        let now = self.now.mono;
        let met = *self.unborn.met_cluster.get_or_insert(now);
        let linked = |seed: &Seed| {
            seed.node.is_some_and(|node| node == self.me || self.links.peer(node).is_some())
        };
        let patient = now < met.plus_ms(OTHER_SEEDS_MS);
        if self.unborn.asked.is_none() && patient && !seeds.iter().all(linked) {
            return format!("found cluster {cluster}; briefly waiting for the other seeds");
        }
        if now < self.unborn.next_ask {
            return String::new();
        }
        let reachable: Vec<NodeId> =
            members.iter().copied().filter(|&node| self.links.reaches(node)).collect();
        let knows_me_not = |node: &NodeId| {
            self.unborn.asked.is_some()
                || self.links.peer(*node).is_some_and(|peer| peer.knows_me_not)
        };
        let Some(member) = reachable.iter().copied().find(knows_me_not) else {
            // A node with no state first asks whether it is already a member. Otherwise a node that
            // lost its disk could regain its vote just by joining.
            let told = self.birth_seeds();
            for node in reachable {
                self.tell(node, Message::BirthSeeds(told.clone()), out);
            }
            return format!("found cluster {cluster}");
        };
        if self.unborn.asked.is_none() {
            self.unborn.asked = Some(cluster);
            self.journal.remember_asked(cluster, out);
        }
        self.unborn.next_ask = now.plus_ms(ASK_INTERVAL_MS);
        self.tell_intent(member, out);
        match self.join_request(member) {
            Ok(request) => self.tell(member, request, out),
            Err(refusal) => self.refuse(refusal),
        }
        if self.unborn.text.is_empty() || self.unborn.text.starts_with("found cluster") {
            return format!("asked to join cluster {cluster}");
        }
        String::new()
    }

    pub(crate) fn on_join_pending(&mut self, text: &str) {
        if self.chain.newest().is_none() {
            self.unborn.text = format!("joining a cluster: {text}");
            self.changed = true;
        }
    }

    /// Sends this node's bootstrap information to the other unjoined nodes, and proposes the
    /// bootstrap if this node is the designated proposer.
    fn look_for_birth(&mut self, out: &mut Output) -> String {
        let nodes = self.candidates();
        let told = nodes[&self.me].told.clone();
        let others: Vec<NodeId> = self
            .links
            .iter()
            .filter(|(_, peer)| peer.cluster.is_none())
            .map(|(node, _)| node)
            .collect();
        for node in others {
            self.tell_intent(node, out);
            self.tell(node, Message::BirthSeeds(told.clone()), out);
        }
        if self.acceptor.accepted.is_none()
            && let Some(text) = self.conflict_of_intents(&nodes.keys().copied().collect())
        {
            self.unborn.closed = None;
            return text;
        }
        match founders::judge(self.me, &nodes) {
            Verdict::Wait(text) => {
                self.unborn.closed = None;
                text
            }
            Verdict::Begun(members) => self.give_birth(members, false, &nodes, out),
            Verdict::Closed(members) => {
                let has_settled = self.closed_for(&members, true) >= SETTLE_MS;
                if let Some(text) = self.bootstrap_obstacle(&members) {
                    return text;
                }
                if has_settled || self.is_peer_list(&members) {
                    return self.give_birth(members, true, &nodes, out);
                }
                format!("about to bootstrap a cluster with {}", names(&members, &nodes))
            }
            Verdict::Apart(members, text) => {
                if self.closed_for(&members, false) < APART_MS {
                    return text;
                }
                match founders::closed_from(self.me, &nodes) {
                    Some(fewer) if self.bootstrap_obstacle(&fewer).is_none() => {
                        self.give_birth(fewer, true, &nodes, out)
                    }
                    Some(_) | None => text,
                }
            }
        }
    }

    /// For how many milliseconds this has been the set that can bootstrap.
    fn closed_for(&mut self, members: &BTreeSet<NodeId>, linked: bool) -> u64 {
        let now = self.now.mono;
        match &self.unborn.closed {
            Some((known, was_linked, since)) if known == members && *was_linked == linked => {
                now.ms_since(*since)
            }
            Some(_) | None => {
                self.unborn.closed = Some((members.clone(), linked, now));
                0
            }
        }
    }

    fn give_birth(
        &mut self,
        members: BTreeSet<NodeId>,
        fresh: bool,
        nodes: &BTreeMap<NodeId, Candidate>,
        out: &mut Output,
    ) -> String {
        let text = format!("bootstrapping a cluster with {}", names(&members, nodes));
        if members.first() == Some(&self.me) && self.attempts.is_idle(self.now.mono) {
            self.propose_birth(members, fresh, out);
        }
        text
    }

    fn candidates(&self) -> BTreeMap<NodeId, Candidate> {
        let mine = Candidate {
            name: self.settings.name.clone(),
            cluster_addr: self.settings.cluster_addr.clone(),
            partitions: self.settings.partitions,
            replicas: self.settings.replicas,
            told: self.birth_seeds(),
        };
        let mut nodes = BTreeMap::from([(self.me, mine)]);
        for (node, peer) in self.links.iter() {
            let Some(told) = self.unborn.heard.get(&node) else { continue };
            if peer.cluster.is_none() && peer.is_reachable() {
                let candidate = Candidate {
                    name: peer.hello.name.clone(),
                    cluster_addr: peer.hello.cluster_addr.clone(),
                    partitions: peer.hello.partitions,
                    replicas: peer.hello.replicas,
                    told: told.clone(),
                };
                nodes.insert(node, candidate);
            }
        }
        nodes
    }

    fn birth_seeds(&self) -> BootstrapInfo {
        let neighbor = |(node, peer): (NodeId, &crate::cluster::membership::links::Peer)| {
            Neighbor { node, cluster_addr: peer.hello.cluster_addr.clone() }
        };
        let linked =
            self.links.iter().filter(|(_, peer)| peer.cluster.is_none() && peer.is_reachable());
        let claim = self.acceptor.accepted.as_ref();
        BootstrapInfo {
            seeds: self.seeds(),
            neighbors: linked.map(neighbor).collect(),
            claim: claim.map(|(ballot, layout)| (*ballot, layout.roles.keys().copied().collect())),
        }
    }
}

fn names(members: &BTreeSet<NodeId>, nodes: &BTreeMap<NodeId, Candidate>) -> String {
    let names: Vec<&str> = members.iter().map(|id| nodes[id].name.as_str()).collect();
    names.join(", ")
}
