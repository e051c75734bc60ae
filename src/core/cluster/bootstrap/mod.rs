//! Seed discovery: an unjoined node contacts its seeds, then either bootstraps a cluster with other
//! such nodes or joins an existing one.
//!
//! A node that has accepted a bootstrap is bound to it for as long as it can succeed, and one that
//! has asked to join is bound to that cluster. Both survive restarts, so no node ever belongs to
//! two clusters.

pub(super) mod founders;
pub(super) mod intent;
pub(super) mod seeds;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand::RngExt;

use crate::causality::NodeId;
use crate::cluster::layout::consensus::Consensus;
use crate::cluster::membership::links::Peer;
use crate::cluster::membership::site_checks::bootstrap_conflict;
use crate::cluster::message::{BootstrapInfo, CODE_NAME_TAKEN, CODE_OTHER_CLUSTER, Neighbor, Seed};
use crate::cluster::ring::JoinOptions;
use crate::cluster::{ClusterId, Context, Layout, Message, Refusal, Settings};
use crate::limits;
use crate::ordering::CollectMap;
use crate::time::Mono;
use founders::{Candidate, Verdict};
use intent::Intents;
use seeds::Seeds;

/// The polling interval in milliseconds.
const POLL_INTERVAL_MS: u64 = 250;
/// How long a set must stay closed before it bootstraps, in milliseconds, so that nodes started
/// together become founders together.
const SETTLE_MS: u64 = 1_000;
/// How long to wait for nodes that cannot all reach one another, in milliseconds.
const UNLINKED_MS: u64 = 10_000;
/// How long to wait for the other seeds once one has a cluster, in milliseconds. They might belong
/// to a different one.
const OTHER_SEEDS_MS: u64 = 2_000;
/// Interval between join requests, in milliseconds.
const JOIN_INTERVAL_MS: u64 = 1_000;

/// Nodes that could bootstrap, and when they were first seen so.
type SetSince = (BTreeSet<NodeId>, Mono);

/// The discovery state of an unjoined node; irrelevant once it is a member.
#[derive(Debug)]
pub(crate) struct Bootstrap {
    pub(crate) seeds: Seeds,
    pub(crate) intents: Intents,
    /// The latest bootstrap information from each linked unjoined node.
    peers: BTreeMap<NodeId, BootstrapInfo>,
    /// The last set that was closed and fully linked. It outlasts a broken link, because on a lossy
    /// network many nodes are rarely all linked for `SETTLE_MS`.
    closed: Option<SetSince>,
    /// The set that was closed at the last poll, if it was not fully linked.
    unlinked: Option<SetSince>,
    /// The cluster that this node has asked to join. Remembered across restarts.
    join_target: Option<ClusterId>,
    /// When this node first found a cluster.
    found_cluster_at: Option<Mono>,
    next_join_request: Mono,
    next_poll: Mono,
    /// The status message that says what the node is waiting for.
    text: String,
    /// Whether `text` says at most that a cluster was found, so that a join request replaces it.
    is_text_preliminary: bool,
}

impl Bootstrap {
    pub(crate) fn new(join_target: Option<ClusterId>, now: Mono) -> Self {
        Self {
            seeds: Seeds::new(now),
            intents: Intents::default(),
            peers: BTreeMap::new(),
            closed: None,
            unlinked: None,
            join_target,
            found_cluster_at: None,
            next_join_request: Mono(0),
            next_poll: Mono(0),
            text: String::new(),
            is_text_preliminary: true,
        }
    }

    pub(crate) fn join_target(&self) -> Option<ClusterId> {
        self.join_target
    }

    /// The first layout of an empty node that bootstraps a single-node cluster as it starts.
    pub(crate) fn single_node_layout(&self, cx: &mut Context) -> Option<Layout> {
        let expects_others = cx.options.bootstrap_expect.is_some_and(|count| count > 1);
        let is_alone = cx.settings.seeds.is_empty() && !expects_others && !cx.options.replace;
        let is_free = cx.chain.newest().is_none() && self.join_target.is_none();
        let is_possible = bootstrap_conflict(cx, &BTreeSet::from([cx.me])).is_none();
        (cx.options.allow_bootstrap && is_alone && is_free && is_possible).then(|| {
            let cluster = ClusterId(cx.rng.random());
            let roles = std::iter::once((cx.me, cx.settings.role())).collect_map();
            self.intents.first_layout(cx, cluster, roles)
        })
    }

    /// Whether this node consents to a new bootstrap of `members`.
    pub(crate) fn consents(&mut self, cx: &Context, members: &BTreeSet<NodeId>) -> bool {
        founders::admits(&self.seeds.required(cx, &self.intents), members)
            && self.seeds.obstacle(cx, &self.intents, members).is_none()
    }

    /// What the node is waiting for, for the operator.
    pub(crate) fn status(&self, cx: &Context) -> String {
        let Settings { seeds, name, .. } = &cx.settings;
        let text = if !self.text.is_empty() {
            self.text.clone()
        } else if seeds.is_empty() && !cx.options.allow_bootstrap {
            String::from("has no seed, and may not bootstrap a cluster (--allow-bootstrap=false)")
        } else if seeds.is_empty() {
            String::from("bootstrapping a new single-node cluster")
        } else {
            format!("no contact yet with {} (a seed of {name})", seeds.join(", "))
        };
        text + &self.seeds.problems()
    }

    pub(crate) fn on_answer(&mut self, addr: String, node: NodeId) {
        self.seeds.on_answer(addr, node);
        self.next_poll = Mono(0);
    }

    /// Records that a dialled address is this node's own.
    pub(crate) fn on_own_addr(&mut self, cx: &mut Context, dialed: Option<String>) {
        if let Some(addr) = dialed {
            self.on_answer(addr, cx.me);
            cx.changed = true;
        }
    }

    /// Records another unjoined node's bootstrap information. A member answers it instead.
    pub(crate) fn on_info(&mut self, cx: &mut Context, from: NodeId, info: BootstrapInfo) {
        if cx.chain.newest().is_some() {
            return cx.send_membership(from);
        }
        let is_valid = info.seeds.len().max(info.neighbors.len()) <= limits::NODES_MAX;
        if is_valid && self.peers.get(&from) != Some(&info) {
            self.peers.insert(from, info);
            self.hurry(cx);
        }
        cx.changed = true;
    }

    pub(crate) fn on_link_down(&mut self, node: NodeId) {
        self.intents.on_link_down(node);
        self.peers.remove(&node);
        self.next_poll = Mono(0);
    }

    pub(crate) fn deadline(&self, cx: &Context) -> Option<Mono> {
        (cx.chain.newest().is_none() && cx.refused.is_none()).then_some(self.next_poll)
    }

    /// Addresses of the unjoined nodes that peers have links to.
    pub(crate) fn neighbor_addrs(&self) -> impl Iterator<Item = (NodeId, &str)> {
        let neighbors = self.peers.values().flat_map(|info| &info.neighbors);
        neighbors.map(|neighbor| (neighbor.node, neighbor.cluster_addr.as_str()))
    }

    /// Makes a node with a peer list act on news at once. Others wait for their next poll, which
    /// bounds the messages of a large bootstrap.
    pub(crate) fn hurry(&mut self, cx: &Context) {
        if cx.options.has_peer_list() {
            self.next_poll = Mono(0);
        }
    }

    /// Polls the discovery state and takes the next step towards joining or bootstrapping.
    pub(crate) fn on_tick(&mut self, cx: &mut Context, consensus: &mut Consensus) {
        if self.deadline(cx).is_none_or(|due| cx.now.mono < due) {
            return;
        }
        self.next_poll = cx.now.mono.plus_ms(POLL_INTERVAL_MS);
        let bound = self.join_target.is_none() && has_open_bootstrap(cx, consensus);
        let seeds = self.seeds.all(cx);
        self.seeds.record_existing_cluster(cx);
        let text = if bound {
            self.try_bootstrap(cx, consensus)
        } else {
            match self.find_cluster(cx, &seeds) {
                Err(refusal) => {
                    cx.refuse(refusal);
                    return;
                }
                Ok(Some((cluster, members))) => {
                    return self.ask_to_join(cx, consensus, cluster, &members, &seeds);
                }
                Ok(None) => match self.join_target {
                    Some(cluster) => format!(
                        "asked to join cluster {cluster}; no member has answered yet at {}. To \
                         join another cluster, start with a new --data-dir",
                        cx.settings.seeds.join(", ")
                    ),
                    None => self.try_bootstrap(cx, consensus),
                },
            }
        };
        self.set_text(cx, text, false);
    }

    fn set_text(&mut self, cx: &mut Context, text: String, is_preliminary: bool) {
        if !text.is_empty() && text != self.text {
            (self.text, self.is_text_preliminary) = (text, is_preliminary);
            cx.changed = true;
        }
    }

    /// The seeds' cluster and the seeds that belong to it. Fails if they belong to different
    /// clusters.
    fn find_cluster(
        &self,
        cx: &Context,
        seeds: &[Seed],
    ) -> Result<Option<(ClusterId, Vec<NodeId>)>, Refusal> {
        let mut clusters: BTreeMap<ClusterId, Vec<NodeId>> = BTreeMap::new();
        for node in seeds.iter().filter_map(|seed| seed.node) {
            if let Some(cluster) = cx.links.peer(node).and_then(|peer| peer.cluster) {
                clusters.entry(cluster).or_default().push(node);
            }
        }
        if clusters.is_empty() {
            // The seeds of a replacement may have lost their data too, and the seed that a newcomer
            // asked may have left. Members that dial this node can admit it instead.
            let is_wanted =
                |&cluster: &ClusterId| cx.options.replace || self.join_target == Some(cluster);
            for (node, peer) in cx.links.iter() {
                if let Some(cluster) = peer.cluster.filter(is_wanted) {
                    clusters.entry(cluster).or_default().push(node);
                }
            }
        }
        let mut known: Vec<String> = clusters.keys().map(ClusterId::to_string).collect();
        let asked = self.join_target.filter(|asked| !clusters.contains_key(asked));
        if let Some(asked) = asked.filter(|_| !clusters.is_empty()) {
            known.push(format!("{asked} (which this node previously asked to join)"));
        }
        if known.len() > 1 {
            let text = format!(
                "the seeds of {} belong to different clusters: {}; use seeds from one cluster \
                 only{}",
                cx.settings.name,
                known.join(" and "),
                if asked.is_some() { ", and start with an empty data directory" } else { "" }
            );
            return Err(Refusal::new(CODE_OTHER_CLUSTER, text));
        }
        Ok(clusters.into_iter().next())
    }

    fn ask_to_join(
        &mut self,
        cx: &mut Context,
        consensus: &Consensus,
        cluster: ClusterId,
        members: &[NodeId],
        seeds: &[Seed],
    ) {
        let now = cx.now.mono;
        let found_at = *self.found_cluster_at.get_or_insert(now);
        let linked = |seed: &Seed| {
            seed.node.is_some_and(|node| node == cx.me || cx.links.peer(node).is_some())
        };
        let may_wait = now < found_at.plus_ms(OTHER_SEEDS_MS);
        if self.join_target.is_none() && may_wait && !seeds.iter().all(linked) {
            let text = format!("found cluster {cluster}; briefly waiting for the other seeds");
            return self.set_text(cx, text, true);
        }
        if now < self.next_join_request {
            return;
        }
        let reachable: Vec<NodeId> =
            members.iter().copied().filter(|&node| cx.links.reaches(node)).collect();
        let omits_this_node = |node: &NodeId| {
            self.join_target.is_some()
                || cx.links.peer(*node).is_some_and(|peer| peer.omits_this_node)
        };
        let Some(member) = reachable.iter().copied().find(omits_this_node) else {
            // A node with no state first asks whether it is already a member. Otherwise a node that
            // lost its disk could regain its vote just by joining.
            let info = self.own_info(cx, consensus);
            for node in reachable {
                cx.send(node, Message::BirthSeeds(info.clone()));
            }
            let text = format!("found cluster {cluster}");
            return self.set_text(cx, text, true);
        };
        if self.join_target.is_none() {
            self.join_target = Some(cluster);
            cx.journal.store_join_target(cluster, &mut cx.out);
        }
        self.next_join_request = now.plus_ms(JOIN_INTERVAL_MS);
        self.intents.send_own(cx, member);
        cx.send(member, Message::JoinRequest(JoinOptions::of(&cx.options)));
        if self.is_text_preliminary {
            self.set_text(cx, format!("asked to join cluster {cluster}"), false);
        }
    }

    pub(crate) fn on_join_pending(&mut self, cx: &mut Context, text: &str) {
        if cx.chain.newest().is_none() {
            self.text = format!("joining a cluster: {text}");
            self.is_text_preliminary = false;
            cx.changed = true;
        }
    }

    /// Stops the node, unless it may ask for the place of the member that has its name. It then has
    /// a new identity like any replacement, so it inherits no vote, and the members still refuse
    /// while the old one is alive or holds the last copy of anything.
    pub(crate) fn on_join_refused(&mut self, cx: &mut Context, refusal: Refusal) {
        if !cx.options.auto_replace || refusal.code != CODE_NAME_TAKEN {
            return cx.refuse(refusal);
        }
        if std::mem::replace(&mut cx.options.replace, true) {
            // Usually the late answer to an earlier request.
            return self.on_join_pending(cx, &refusal.text);
        }
        let text = format!(
            "{} is a member, but this data directory is new; asking to replace it (--auto-replace)",
            cx.settings.name
        );
        cx.out.warn(text);
    }

    /// Sends this node's bootstrap information to the other unjoined nodes, and proposes the
    /// bootstrap if this node is the designated proposer.
    fn try_bootstrap(&mut self, cx: &mut Context, consensus: &mut Consensus) -> String {
        let nodes = self.candidates(cx, consensus);
        let info = nodes[&cx.me].info.clone();
        let others: Vec<NodeId> = cx
            .links
            .iter()
            .filter(|(_, peer)| peer.cluster.is_none())
            .map(|(node, _)| node)
            .collect();
        for node in others {
            self.intents.send_own(cx, node);
            cx.send(node, Message::BirthSeeds(info.clone()));
        }
        if let Some((_, layout)) = &consensus.acceptor().accepted {
            // The members of that bootstrap answer with its layout, whose push may have been lost.
            let members = cx.links.iter().filter(|(_, peer)| peer.cluster == Some(layout.cluster));
            for node in members.map(|(node, _)| node).collect::<Vec<_>>() {
                cx.send(node, Message::BirthSeeds(info.clone()));
            }
        }
        if consensus.acceptor().accepted.is_none()
            && let Some(text) = self.intents.conflict(cx, &nodes.keys().copied().collect())
        {
            (self.closed, self.unlinked) = (None, None);
            return text;
        }
        match founders::judge(cx.me, &nodes) {
            Verdict::Wait(text) => {
                self.unlinked = None;
                text
            }
            Verdict::Begun(members) => self.propose(cx, consensus, members, false, &nodes),
            Verdict::Closed(members) => {
                self.unlinked = None;
                let has_settled = age_of(&mut self.closed, &members, cx.now.mono) >= SETTLE_MS;
                if let Some(text) = self.seeds.obstacle(cx, &self.intents, &members) {
                    return text;
                }
                if has_settled || self.intents.is_peer_list(cx, &members) {
                    return self.propose(cx, consensus, members, true, &nodes);
                }
                format!("about to bootstrap a cluster with {}", names(&members, &nodes))
            }
            Verdict::Unlinked(members, text) => {
                if age_of(&mut self.unlinked, &members, cx.now.mono) < UNLINKED_MS {
                    return text;
                }
                match founders::closed_from(cx.me, &nodes) {
                    Some(fewer) if self.seeds.obstacle(cx, &self.intents, &fewer).is_none() => {
                        self.propose(cx, consensus, fewer, true, &nodes)
                    }
                    Some(_) | None => text,
                }
            }
        }
    }

    /// Proposes a new bootstrap, or unless `fresh` the completion of one, if this node is the first
    /// of its members.
    fn propose(
        &self,
        cx: &mut Context,
        consensus: &mut Consensus,
        members: BTreeSet<NodeId>,
        fresh: bool,
        nodes: &BTreeMap<NodeId, Candidate>,
    ) -> String {
        let text = format!("bootstrapping a cluster with {}", names(&members, nodes));
        if members.first() == Some(&cx.me) && consensus.is_idle(cx.now.mono) {
            let own = fresh.then(|| Arc::new(self.new_layout(cx, &members)));
            consensus.propose_bootstrap(cx, members, own);
        }
        text
    }

    /// The first layout of a cluster of these linked nodes.
    fn new_layout(&self, cx: &mut Context, members: &BTreeSet<NodeId>) -> Layout {
        let role = |node| {
            if node == cx.me {
                return cx.settings.role();
            }
            cx.links.peer(node).expect("the founders are linked").hello.role()
        };
        let roles = members.iter().map(|&node| (node, role(node))).collect_map();
        let cluster = ClusterId(cx.rng.random());
        self.intents.first_layout(cx, cluster, roles)
    }

    fn candidates(&self, cx: &Context, consensus: &Consensus) -> BTreeMap<NodeId, Candidate> {
        let mine = Candidate {
            name: cx.settings.name.clone(),
            cluster_addr: cx.settings.cluster_addr.clone(),
            partitions: cx.settings.partitions,
            replicas: cx.settings.replicas,
            info: self.own_info(cx, consensus),
        };
        let mut nodes = std::iter::once((cx.me, mine)).collect_map();
        for (node, peer) in cx.links.iter() {
            let Some(info) = self.peers.get(&node) else { continue };
            if peer.cluster.is_none() && peer.is_reachable() {
                let candidate = Candidate {
                    name: peer.hello.name.clone(),
                    cluster_addr: peer.hello.cluster_addr.clone(),
                    partitions: peer.hello.partitions,
                    replicas: peer.hello.replicas,
                    info: info.clone(),
                };
                nodes.insert(node, candidate);
            }
        }
        nodes
    }

    fn own_info(&self, cx: &Context, consensus: &Consensus) -> BootstrapInfo {
        let neighbor = |(node, peer): (NodeId, &Peer)| Neighbor {
            node,
            cluster_addr: peer.hello.cluster_addr.clone(),
        };
        let linked =
            cx.links.iter().filter(|(_, peer)| peer.cluster.is_none() && peer.is_reachable());
        let claim = consensus.acceptor().accepted.as_ref();
        BootstrapInfo {
            seeds: self.seeds.required(cx, &self.intents),
            neighbors: linked.map(neighbor).collect(),
            claim: claim.map(|(ballot, layout)| (*ballot, layout.roles.keys().copied().collect())),
        }
    }
}

/// Whether this node has accepted a bootstrap that may still be decided. That takes every founder,
/// so it cannot happen once one of them belongs to another cluster.
fn has_open_bootstrap(cx: &Context, consensus: &Consensus) -> bool {
    consensus.acceptor().accepted.as_ref().is_some_and(|(_, layout)| {
        let mut clusters = layout.roles.keys().filter_map(|&node| cx.links.peer(node)?.cluster);
        clusters.all(|cluster| cluster == layout.cluster)
    })
}

/// For how many milliseconds `members` has been the remembered set. It replaces any other.
fn age_of(known: &mut Option<SetSince>, members: &BTreeSet<NodeId>, now: Mono) -> u64 {
    known.take_if(|(set, _)| set != members);
    now.ms_since(known.get_or_insert_with(|| (members.clone(), now)).1)
}

fn names(members: &BTreeSet<NodeId>, nodes: &BTreeMap<NodeId, Candidate>) -> String {
    let names: Vec<&str> = members.iter().map(|id| nodes[id].name.as_str()).collect();
    names.join(", ")
}
