//! Drives SWIM failure detection: probes unreachable members, raises and refutes suspicions, and
//! reports each member's health.
//!
//! Routing does not wait for any of this; it uses only this node's own reachability.

use std::collections::BTreeSet;

use rand::RngExt;
use rand::seq::IndexedRandom;

use crate::causality::NodeId;
use crate::cluster::membership::probe::{Finding, WITNESSES};
use crate::cluster::membership::suspicion::Life;
use crate::cluster::message::Fact;
use crate::cluster::{Cluster, Health, Message, Output};
use crate::marks::sometimes;

/// Jitter before the first probe of a lost node, in milliseconds per member. Members that probe
/// later have already heard the suspicions of the earlier ones.
const SPREAD_MS_EACH: u64 = 40;
/// The maximum jitter, in milliseconds.
const SPREAD_MS_MAX: u64 = 4_000;

impl Cluster {
    /// Probes unreachable members and acts on the results.
    pub(crate) fn watch_on_time(&mut self, out: &mut Output) {
        let now = self.now.mono;
        match self.prober.on_time(now) {
            None => {}
            Some(Finding::Heard(node)) => {
                sometimes!("a member was heard by others only");
                self.suspicions.on_sign_of_life(node, now);
                self.changed = true;
            }
            Some(Finding::Unheard(node)) => self.accuse(node),
        }
        if let Some(node) = self.prober.due(now) {
            self.ask_about(node, out);
        }
        let members = self.member_count();
        self.changed |= self.suspicions.judge(members, now);
    }

    /// Updates the set of unreachable members after a change.
    pub(crate) fn watch_members(&mut self) {
        let Some(link) = self.chain.newest() else { return };
        let others = link.layout.roles.keys().copied().filter(|&node| node != self.me);
        let missing: BTreeSet<NodeId> = others
            .filter(|&node| !self.links.reaches(node) && !self.facts.has_left(node))
            .collect();
        let spread = (link.layout.roles.len() as u64 * SPREAD_MS_EACH).min(SPREAD_MS_MAX);
        let delay_ms = self.rng.random_range(0..=spread);
        for lost in self.prober.on_missing(&missing, self.now.mono, delay_ms) {
            self.suspicions.on_sign_of_life(lost, self.now.mono);
        }
    }

    fn ask_about(&mut self, node: NodeId, out: &mut Output) {
        let members = self.member_count();
        let reached = self.links.iter().filter(|(_, peer)| peer.is_reachable());
        let reached: Vec<NodeId> = reached.map(|(node, _)| node).collect();
        let witnesses: Vec<NodeId> = reached.sample(&mut self.rng, WITNESSES).copied().collect();
        if witnesses.is_empty() && members > 2 {
            // A node that reaches no peer is more likely isolated than the last one alive.
            self.prober.put_off(node, self.now.mono);
            return;
        }
        let seq = self.links.next_seq();
        for &witness in &witnesses {
            Self::tell_at_once(witness, Message::PingReq { seq, node }, out);
        }
        self.prober.begin(node, seq, &witnesses, self.now.mono);
    }

    fn accuse(&mut self, node: NodeId) {
        let life = self.facts.life(node);
        if !self.suspicions.wants_accuser(node, life) {
            return;
        }
        let Life { generation, incarnation } = life;
        let fact = Fact::Suspects { node, generation, incarnation };
        self.facts.say(self.me, self.generation, fact);
        self.suspicions.on_accusation(node, life, self.me, self.now.mono);
        self.changed = true;
    }

    /// Handles a suspicion of another member, or refutes one of this node.
    pub(crate) fn on_accusation(&mut self, by: NodeId, accused: NodeId, life: Life) {
        if accused == self.me {
            let mine = self.facts.life(self.me);
            if life.generation == mine.generation && life >= mine {
                sometimes!("a node answered an accusation");
                self.prober.on_strain();
                let incarnation = life.incarnation + 1;
                self.facts.say(self.me, self.generation, Fact::Incarnation(incarnation));
            }
            return;
        }
        if self.is_member(accused) && life >= self.facts.life(accused) {
            self.suspicions.on_accusation(accused, life, by, self.now.mono);
            self.changed = true;
        }
    }

    /// A member's cluster-wide health, as far as this node knows.
    pub(crate) fn health(&self, node: NodeId) -> Health {
        if self.facts.has_left(node) {
            return Health::Left;
        }
        // A member that answers this node is alive, whatever others report.
        match self.suspicions.of(node).filter(|_| !self.links.reaches(node)) {
            None => Health::Alive,
            Some(false) => Health::Suspect,
            Some(true) => Health::Down,
        }
    }

    pub(crate) fn is_member(&self, node: NodeId) -> bool {
        self.chain.newest().is_some_and(|link| link.layout.roles.contains_key(&node))
    }

    pub(crate) fn member_count(&self) -> usize {
        self.chain.newest().map_or(0, |link| link.layout.roles.len())
    }
}
