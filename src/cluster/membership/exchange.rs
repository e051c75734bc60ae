//! Gossip rounds: peer selection and the push-pull exchange.
//!
//! Every 200 ms, a node sends a checksum of its gossip state to a few random members. A peer with
//! the same checksum stays silent, so an idle cluster sends little. Otherwise the peer replies with
//! its versions, receives the facts that it lacks, and sends back those that the first node lacks.

use rand::seq::IndexedRandom;

use crate::causality::NodeId;
use crate::cluster::membership::facts::{GOSSIP_PEERS, Learned};
use crate::cluster::message::{Fact, GossipDelta, GossipVersion};
use crate::cluster::{Cluster, Digests, Hello, LayoutHash, Message, Output, Severity};
use crate::hash::PartitionId;

impl Cluster {
    pub(crate) fn gossip_on_time(&mut self, out: &mut Output) {
        if self.now.mono < self.next_gossip {
            return;
        }
        self.next_gossip = self.now.mono.plus_ms(self.settings.gossip_ms);
        let Some(link) = self.chain.durable(&self.journal) else { return };
        let (epoch, hash) = (link.layout.epoch, link.hash);
        let peers: Vec<NodeId> = self
            .links
            .iter()
            .filter(|(node, peer)| peer.is_reachable() && link.layout.roles.contains_key(node))
            .map(|(node, _)| node)
            .collect();
        self.say_all(epoch, hash);
        let sum = self.facts.sum();
        for &node in peers.sample(&mut self.rng, GOSSIP_PEERS) {
            Self::tell_at_once(node, Message::GossipSyn { epoch, hash, sum }, out);
        }
    }

    /// Tells a few members immediately that this node is leaving, since there will be no next
    /// round.
    pub(crate) fn spread_leave(&mut self, out: &mut Output) {
        if self.chain.durable(&self.journal).is_none() {
            return;
        }
        self.facts.say(self.me, self.generation, Fact::Left);
        let news = self.facts.news([GossipVersion { node: self.me, generation: 0, version: 0 }]);
        let peers: Vec<NodeId> = self.links.iter().map(|(node, _)| node).collect();
        for &node in peers.sample(&mut self.rng, GOSSIP_PEERS) {
            let message = Message::GossipAck { news: news.clone(), behind: Vec::new() };
            Self::tell_at_once(node, message, out);
        }
    }

    /// Publishes this node's addresses and layout, if they changed.
    fn say_all(&mut self, epoch: u64, hash: LayoutHash) {
        let addresses = Fact::Addresses {
            cluster_addr: self.settings.cluster_addr.clone(),
            client_addr: self.settings.client_addr.clone(),
        };
        for fact in [addresses, Fact::Layout { epoch, hash }] {
            self.facts.say(self.me, self.generation, fact);
        }
        let layout = self.chain.newest().map(|link| &link.layout).filter(|it| it.has_level_2());
        if let (Some(report), Some(layout)) = (&self.ring.report, layout) {
            self.facts.say(self.me, self.generation, Fact::Ring(report.readable_in(layout)));
        }
    }

    /// Publishes this node's partition clock digests.
    pub(crate) fn say_digests(&mut self, digests: Vec<(PartitionId, u64)>) {
        for (partition, clock) in digests {
            self.facts.say(self.me, self.generation, Fact::Digest { partition, clock });
        }
    }

    pub(crate) fn on_gossip_syn(
        &mut self,
        from: NodeId,
        (epoch, hash): (u64, LayoutHash),
        sum: u64,
        out: &mut Output,
    ) {
        let mine = self.chain.epoch();
        if mine == 0 {
            return;
        }
        if epoch > mine {
            self.tell(from, Message::LayoutPull { from_epoch: mine + 1 }, out);
        } else if epoch < mine {
            self.on_pull(from, epoch + 1, out);
        } else if self.chain.hash_of(epoch).is_some_and(|known| known != hash) {
            let text = format!("node {from:?} has a different layout for epoch {epoch}");
            out.notices.push((Severity::Warning, text));
        }
        if sum != self.facts.sum() {
            Self::tell_at_once(from, Message::GossipSynAck { known: self.facts.known() }, out);
        }
    }

    pub(crate) fn on_gossip_syn_ack(
        &self,
        from: NodeId,
        known: &[GossipVersion],
        out: &mut Output,
    ) {
        let (news, mut behind) = self.facts.compare(known);
        behind.retain(|known| known.node != self.me);
        if !news.is_empty() || !behind.is_empty() {
            Self::tell_at_once(from, Message::GossipAck { news, behind }, out);
        }
    }

    pub(crate) fn on_gossip_ack(
        &mut self,
        from: NodeId,
        news: Vec<GossipDelta>,
        behind: Vec<GossipVersion>,
        out: &mut Output,
    ) {
        self.learn(news);
        let news = self.facts.news(behind);
        if !news.is_empty() {
            Self::tell_at_once(from, Message::GossipAck { news, behind: Vec::new() }, out);
        }
    }

    /// Records a member's hello in the gossip state.
    pub(crate) fn meet(&mut self, hello: &Hello) {
        let learned = self.facts.meet(hello);
        self.on_learned(hello.node, learned);
    }

    fn learn(&mut self, all: Vec<GossipDelta>) {
        for news in all {
            let node = news.node;
            if node == self.me || !self.is_member(node) {
                continue;
            }
            let learned = self.facts.learn(news);
            self.on_learned(node, learned);
        }
    }

    /// Acts on new facts from a member.
    fn on_learned(&mut self, node: NodeId, learned: Learned) {
        if let Some(link) = self.chain.durable(&self.journal) {
            let is_held = |partition: PartitionId| link.layout.holds(self.me, partition);
            let digests = learned.digests.into_iter().filter(|&(partition, _)| is_held(partition));
            let digests: Digests = digests.collect();
            if !digests.is_empty() {
                self.digests.push((node, digests));
            }
        }
        if learned.others {
            self.changed = true;
            self.suspicions.on_life(node, self.facts.life(node));
        }
        for (accused, life) in learned.accused {
            self.on_accusation(node, accused, life);
        }
    }
}
