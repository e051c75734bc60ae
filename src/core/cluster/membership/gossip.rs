//! Gossip rounds: peer selection and the push-pull exchange.
//!
//! Every 200 ms, a node sends a checksum of its gossip state to a few random members. A peer with
//! the same checksum stays silent, so an idle cluster sends little. Otherwise the peer replies with
//! its versions, receives the facts that it lacks, and sends back those that the first node lacks.
//!
//! A layout holds the addresses that a member joined with, and gossip carries the current ones.
//! Gossip is lost at a restart, so the differences are also journalled.
//!
//! ```text
//! A -> B  GossipSyn      epoch and hash of A's layout, and a checksum of A's gossip state
//! B -> A  GossipSynAck   only if B's checksum differs: generation and version for each node
//! A -> B  GossipAck      what B lacks, oldest first, at most 60 KiB; and where A is behind
//! B -> A  GossipAck      what A lacks
//! ```

use std::collections::BTreeMap;

use rand::seq::IndexedRandom;

use super::facts::{Facts, GOSSIP_PEERS, Learned};
use super::failure::detector::FailureDetector;
use crate::causality::NodeId;
use crate::cluster::message::{Fact, GossipDelta, GossipVersion};
use crate::cluster::ring::{Report, Room};
use crate::cluster::{Context, Digests, Hello, LayoutHash, Message, Role};
use crate::hash::PartitionId;
use crate::time::Mono;

/// The cluster address and the client address of each member that has moved.
pub(crate) type Moved = BTreeMap<NodeId, (String, String)>;

/// What this node has heard by gossip, and its schedule of rounds.
#[derive(Debug)]
pub(crate) struct Gossip {
    pub(crate) facts: Facts,
    /// This node's progress in ring changes, which the next round publishes.
    pub(crate) own_report: Option<Report>,
    /// What the shell has last measured, which is published with the report.
    pub(crate) own_room: Option<Room>,
    /// The partitions that this node served after a rollback, which are published with it too.
    pub(crate) own_at_risk: Vec<PartitionId>,
    pub(crate) is_restored: bool,
    moved: Moved,
    next_round: Mono,
}

impl Gossip {
    pub(crate) fn new(moved: Moved, now: Mono) -> Self {
        Self {
            facts: Facts::default(),
            own_report: None,
            own_room: None,
            own_at_risk: Vec::new(),
            is_restored: false,
            moved,
            next_round: now,
        }
    }

    pub(crate) fn deadline(&self, cx: &Context) -> Option<Mono> {
        let is_linked = cx.links.iter().next().is_some();
        (is_linked && cx.chain.newest().is_some()).then_some(self.next_round)
    }

    pub(crate) fn on_tick(&mut self, cx: &mut Context) {
        if cx.now.mono < self.next_round {
            return;
        }
        self.next_round = cx.now.mono.plus_ms(cx.settings.gossip_ms);
        let Some(link) = cx.chain.durable(&cx.journal) else { return };
        let (epoch, hash) = (link.layout.epoch, link.hash);
        let peers: Vec<NodeId> = cx
            .links
            .iter()
            .filter(|(node, peer)| peer.is_reachable() && link.layout.roles.contains_key(node))
            .map(|(node, _)| node)
            .collect();
        self.publish_own(cx, epoch, hash);
        let sum = self.facts.sum();
        for &node in peers.sample(&mut cx.rng, GOSSIP_PEERS) {
            cx.out.send_now(node, Message::GossipSyn { epoch, hash, sum });
        }
    }

    /// Tells a few members immediately that this node is leaving, since there will be no next
    /// round.
    pub(crate) fn on_stop(&mut self, cx: &mut Context) {
        if cx.chain.durable(&cx.journal).is_none() {
            return;
        }
        self.facts.publish(cx.me, cx.generation, Fact::Left);
        let news = self.facts.deltas([GossipVersion { node: cx.me, generation: 0, version: 0 }]);
        let peers: Vec<NodeId> = cx.links.iter().map(|(node, _)| node).collect();
        for &node in peers.sample(&mut cx.rng, GOSSIP_PEERS) {
            let message = Message::GossipAck { news: news.clone(), behind: Vec::new() };
            cx.out.send_now(node, message);
        }
    }

    /// Publishes this node's addresses and layout, if they changed.
    fn publish_own(&mut self, cx: &Context, epoch: u64, hash: LayoutHash) {
        let addresses = Fact::Addresses {
            cluster_addr: cx.settings.cluster_addr.clone(),
            client_addr: cx.settings.client_addr.clone(),
        };
        for fact in [addresses, Fact::Layout { epoch, hash }] {
            self.facts.publish(cx.me, cx.generation, fact);
        }
        if let Some(report) = &mut self.own_report {
            report.room = self.own_room;
            report.is_restored = self.is_restored;
            report.at_risk.clone_from(&self.own_at_risk);
            self.facts.publish(cx.me, cx.generation, Fact::Ring(report.for_gossip()));
        }
    }

    /// Publishes this node's partition clock digests.
    pub(crate) fn publish_digests(&mut self, cx: &Context, digests: Vec<(PartitionId, u64)>) {
        for (partition, clock) in digests {
            self.facts.publish(cx.me, cx.generation, Fact::Digest { partition, clock });
        }
    }

    pub(crate) fn on_syn(
        &self,
        cx: &mut Context,
        from: NodeId,
        epoch: u64,
        hash: LayoutHash,
        sum: u64,
    ) {
        let mine = cx.chain.epoch();
        if mine == 0 {
            return;
        }
        if epoch > mine {
            cx.send(from, Message::LayoutPull { from_epoch: mine + 1 });
        } else if epoch < mine {
            cx.send_layouts(from, epoch + 1);
        } else if cx.chain.hash_of(epoch).is_some_and(|known| known != hash) {
            let text = format!("node {from:?} has a different layout for epoch {epoch}");
            cx.out.warn(text);
        }
        if sum != self.facts.sum() {
            cx.out.send_now(from, Message::GossipSynAck { known: self.facts.versions() });
        }
    }

    pub(crate) fn on_syn_ack(&self, cx: &mut Context, from: NodeId, known: &[GossipVersion]) {
        let (news, mut behind) = self.facts.compare(known);
        behind.retain(|known| known.node != cx.me);
        if !news.is_empty() || !behind.is_empty() {
            cx.out.send_now(from, Message::GossipAck { news, behind });
        }
    }

    pub(crate) fn on_ack(
        &mut self,
        cx: &mut Context,
        detector: &mut FailureDetector,
        from: NodeId,
        news: Vec<GossipDelta>,
        behind: Vec<GossipVersion>,
    ) {
        for delta in news {
            let node = delta.node;
            if node != cx.me && cx.chain.lists(node) {
                let learned = self.facts.learn(delta);
                self.on_learned(cx, detector, node, learned);
            }
        }
        let news = self.facts.deltas(behind);
        if !news.is_empty() {
            cx.out.send_now(from, Message::GossipAck { news, behind: Vec::new() });
        }
    }

    /// Records a member's hello in the gossip state.
    pub(crate) fn on_hello(
        &mut self,
        cx: &mut Context,
        detector: &mut FailureDetector,
        hello: &Hello,
    ) {
        let learned = self.facts.on_hello(hello);
        self.on_learned(cx, detector, hello.node, learned);
    }

    /// Acts on new facts from a member.
    fn on_learned(
        &mut self,
        cx: &mut Context,
        detector: &mut FailureDetector,
        node: NodeId,
        learned: Learned,
    ) {
        pass_on_digests(cx, node, learned.digests);
        if learned.others {
            cx.changed = true;
            detector.on_version(node, self.facts.member_version(node));
        }
        for (suspected, member_version) in learned.suspected {
            detector.on_suspicion(cx, &mut self.facts, node, suspected, member_version);
        }
    }

    /// Gives the shards the digests that arrived before their first layout. Gossip does not repeat
    /// a digest until it changes.
    pub(crate) fn pass_on_known_digests(&self, cx: &mut Context) {
        let me = cx.me;
        for (node, digests) in self.facts.digests().filter(|(node, _)| *node != me) {
            pass_on_digests(cx, node, digests);
        }
    }

    /// The latest known cluster address and client address of a member.
    pub(crate) fn addresses_of<'a>(&'a self, node: NodeId, role: &'a Role) -> (&'a str, &'a str) {
        let stored = || self.moved.get(&node).map(|(peer, client)| (&**peer, &**client));
        let joined_with = (role.cluster_addr.as_str(), role.client_addr.as_str());
        self.facts.addresses(node).or_else(stored).unwrap_or(joined_with)
    }

    /// The member whose latest known cluster address is `addr`.
    pub(crate) fn member_at(&self, cx: &Context, addr: &str) -> Option<NodeId> {
        let mut roles = cx.chain.layout()?.roles.iter();
        roles.find(|&(&node, role)| self.addresses_of(node, role).0 == addr).map(|(&node, _)| node)
    }

    /// Journals the addresses if they have changed.
    pub(crate) fn store_addresses(&mut self, cx: &mut Context) {
        let Some(link) = cx.chain.newest() else { return };
        let mut moved = Moved::new();
        for (&node, role) in &link.layout.roles {
            let (peer, client) = self.addresses_of(node, role);
            if node != cx.me && (peer != role.cluster_addr || client != role.client_addr) {
                moved.insert(node, (peer.to_owned(), client.to_owned()));
            }
        }
        if moved != self.moved {
            cx.journal.store_moved(&moved, &mut cx.out);
            self.moved = moved;
        }
    }

    /// The newest ring report of a member.
    pub(crate) fn report_of(&self, cx: &Context, node: NodeId) -> Option<&Report> {
        if node == cx.me { self.own_report.as_ref() } else { self.facts.report(node) }
    }
}

/// Gives the shards a member's digests of the partitions that they hold.
fn pass_on_digests(cx: &mut Context, node: NodeId, digests: Vec<(PartitionId, u64)>) {
    let Some(link) = cx.chain.durable(&cx.journal).filter(|link| !link.layout.needs_upgrade())
    else {
        return;
    };
    let held = digests.into_iter().filter(|&(partition, _)| link.layout.holds(cx.me, partition));
    let digests: Digests = held.collect();
    if !digests.is_empty() {
        cx.out.digests.push((node, digests));
    }
}
