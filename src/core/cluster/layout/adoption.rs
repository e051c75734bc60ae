//! Adopts decided layouts, and tells every part of the control plane about them.
//!
//! Invariant: a node learns of its removal only after a remaining member has stored that layout
//! durably. The node then stops for good, and without its vote the others might be unable to decide
//! the layout again.

use std::sync::Arc;

use super::upgrade;
use crate::causality::NodeId;
use crate::cluster::message::CODE_MEMORY_LOST;
use crate::cluster::ring::RingView;
use crate::cluster::{Cluster, Layout, Message, Refusal};
use crate::marks::sometimes;

impl Cluster {
    /// Announces and adopts a layout that this node's ballot has just decided. Gossip spreads it to
    /// any node that misses the announcement.
    pub(in crate::cluster) fn on_chosen(&mut self, layout: &Arc<Layout>) {
        let is_member = |node: &NodeId| layout.roles.contains_key(node);
        let linked = self.cx.links.iter().map(|(node, _)| node);
        let (members, mut removed): (Vec<NodeId>, Vec<NodeId>) = linked.partition(is_member);
        removed.retain(|&node| self.cx.chain.lists(node));
        self.announce(layout, members);
        // This node may have completed a bootstrap of other nodes, or its own removal. It learns
        // of the latter by gossip, once a member has stored it.
        if is_member(&self.cx.me) && layout.epoch == self.cx.chain.epoch() + 1 {
            self.adopt(layout);
            // Sent after the adoption, these messages wait until it is durable.
            self.announce(layout, removed);
        }
        if layout.epoch == 1 {
            self.rollback.skip_check();
        }
    }

    fn announce(&mut self, layout: &Arc<Layout>, nodes: Vec<NodeId>) {
        for node in nodes {
            let chain = vec![Arc::clone(layout)];
            self.cx.send(node, Message::LayoutPush { asked_from: None, chain });
        }
    }

    /// Adopts decided layouts that another node sent.
    pub(in crate::cluster) fn on_chain(
        &mut self,
        from: NodeId,
        asked_from: Option<u64>,
        chain: &[Arc<Layout>],
    ) {
        let Some(newest) = chain.last() else { return };
        if !is_chain(chain) {
            let text = format!("ignored layouts from node {from:?} that do not form a chain");
            self.cx.out.warn(text);
            return;
        }
        if let Some(peer) = self.cx.links.peer_mut(from) {
            peer.cluster = Some(newest.cluster);
        }
        let Some(mine) = self.cx.chain.newest() else { return self.on_first_chain(chain) };
        if mine.layout.cluster != newest.cluster {
            return;
        }
        let next = mine.layout.epoch + 1;
        let first_epoch = chain.first().map_or(next, |layout| layout.epoch);
        if first_epoch > next && asked_from != Some(next) {
            return self.cx.send(from, Message::LayoutPull { from_epoch: next });
        }
        // An unknown sender is trusted only while no known member is connected.
        let known = &self.cx.chain;
        let is_trusted =
            known.lists(from) || !self.cx.links.iter().any(|(node, _)| known.lists(node));
        if first_epoch > next {
            if !is_trusted {
                return;
            }
            if !known.may_skip_to(newest, from, self.rollback.is_better_informed(from)) {
                let text = "ignored newer layouts from a node that may have been removed by force; \
                            if every member that this node knows is gone, empty its data directory \
                            and let it join again";
                return self.cx.warn_once(&Refusal::new(CODE_MEMORY_LOST, text));
            }
            sometimes!("a node skipped layouts that no member had kept");
            let text =
                format!("layouts {next} to {} are no longer stored on any node", first_epoch - 1);
            self.cx.out.info(text);
            self.cx.chain.forget(&self.cx.journal);
        }
        for layout in chain {
            self.adopt_next(layout);
        }
    }

    fn adopt_next(&mut self, layout: &Arc<Layout>) {
        let follows = match self.cx.chain.newest() {
            None => true,
            Some(mine) if mine.layout.epoch + 1 == layout.epoch => mine.hash == layout.previous,
            Some(_) => false,
        };
        if follows {
            return self.adopt(layout);
        }
        let kept = self.cx.chain.hash_of(layout.epoch);
        if layout.epoch > self.cx.chain.epoch() || kept.is_some_and(|hash| hash != layout.hash()) {
            let text = format!(
                "another node has a different layout for epoch {}; this should be impossible: \
                 compare `status` on all nodes",
                layout.epoch
            );
            self.cx.out.warn(text);
        }
    }

    /// Handles an unjoined node's first layouts that list it as a member. The node must have
    /// consented, by accepting the bootstrap or by asking to join. If it remembers neither, it has
    /// lost its disk, including its votes and data, and must rebuild. If it is bound to another
    /// cluster, it stops.
    fn on_first_chain(&mut self, chain: &[Arc<Layout>]) {
        let newest = chain.last().expect("a chain has links");
        let lists_me = newest.roles.get(&self.cx.me);
        if lists_me.is_none_or(|role| role.public_key != self.cx.settings.public_key) {
            return;
        }
        let accepted =
            self.consensus.acceptor().accepted.as_ref().map(|(_, layout)| layout.cluster);
        let bound = self.bootstrap.join_target().or(accepted);
        if let Some(other) = bound.filter(|&bound| bound != newest.cluster) {
            let text = format!(
                "cluster {} lists this node as a member, but its data directory belongs to \
                 cluster {other}; restore the directory from a backup, or empty it and start with \
                 --replace",
                newest.cluster
            );
            self.cx.refuse(Refusal::new(CODE_MEMORY_LOST, text));
            return;
        }
        for layout in chain {
            self.adopt(layout);
        }
        self.with_rollback(|rollback, cx| rollback.on_first_layout(cx, bound.is_some()));
    }

    /// Appends a decided layout to the chain.
    pub(in crate::cluster) fn adopt(&mut self, layout: &Arc<Layout>) {
        let text = format!(
            "adopted layout {} of cluster {} (members: {})",
            layout.epoch,
            layout.cluster,
            layout.roles.len()
        );
        self.cx.out.info(text);
        upgrade::log(&mut self.cx, layout);
        let seq = self.cx.journal.store_layout(layout, &mut self.cx.out);
        let settled_at = self.consensus.on_adopted(layout.epoch);
        self.cx.chain.append(Arc::clone(layout), seq, &self.cx.journal);
        self.cx.chain.set_settled_at(settled_at);
        let is_member = |node| layout.roles.contains_key(&node);
        self.gossip.facts.retain(is_member);
        self.detector.retain(is_member);
        self.rollback.retain(is_member);
        let hellos = self.cx.links.iter().map(|(_, peer)| &peer.hello);
        let members = hellos.filter(|hello| is_member(hello.node));
        for hello in members.cloned().collect::<Vec<_>>() {
            self.gossip.on_hello(&mut self.cx, &mut self.detector, &hello);
        }
        self.cx.stop_if_removed();
        let view = RingView::new(&self.cx, &self.gossip, &self.detector, &self.rollback);
        for (node, answer) in self.joins.on_adopted(&view, &self.bootstrap.intents, layout) {
            self.cx.out.send_now(node, answer);
        }
        // A newcomer that has asked to join asks nobody else, so it is told when its seed joins.
        let unjoined = self.cx.links.iter().filter(|(_, peer)| peer.cluster.is_none());
        for node in unjoined.map(|(node, _)| node).collect::<Vec<_>>() {
            self.cx.send_membership(node);
        }
        self.cx.changed = true;
    }
}

fn is_chain(chain: &[Arc<Layout>]) -> bool {
    chain.windows(2).all(|pair| {
        pair[0].epoch + 1 == pair[1].epoch
            && pair[0].cluster == pair[1].cluster
            && pair[0].hash() == pair[1].previous
    })
}
