//! Drives SWIM failure detection: probes unreachable members, raises and refutes suspicions, and
//! reports each member's health.
//!
//! Routing does not wait for any of this; it uses only this node's own reachability.

use std::collections::BTreeSet;

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::probe::{INDIRECT_PROBES, ProbeResult, Prober};
use super::suspicion::{MemberVersion, Suspicions};
use crate::causality::NodeId;
use crate::cluster::membership::facts::Facts;
use crate::cluster::message::Fact;
use crate::cluster::{Context, Health, Message};
use crate::marks::sometimes;
use crate::time::Mono;

/// Jitter before the first probe of a lost node, in milliseconds per member. Members that probe
/// later have already heard the suspicions of the earlier ones.
const SPREAD_MS_EACH: u64 = 40;
/// The maximum jitter, in milliseconds.
const SPREAD_MS_MAX: u64 = 4_000;

/// This node's part in SWIM.
#[derive(Debug)]
pub(crate) struct FailureDetector {
    prober: Prober,
    suspicions: Suspicions,
}

impl FailureDetector {
    pub(crate) fn new(now: Mono) -> Self {
        Self { prober: Prober::new(now), suspicions: Suspicions::default() }
    }

    pub(crate) fn deadline(&self, cx: &Context) -> Option<Mono> {
        self.prober.deadline().into_iter().chain(self.suspicions.deadline(cx.member_count())).min()
    }

    /// Probes unreachable members and acts on the results.
    pub(crate) fn on_tick(&mut self, cx: &mut Context, facts: &mut Facts) {
        let now = cx.now.mono;
        match self.prober.on_tick(now) {
            None => {}
            Some(ProbeResult::Heard(node)) => {
                sometimes!("an indirect probe reached a member");
                self.suspicions.on_heard(node, now);
                cx.changed = true;
            }
            Some(ProbeResult::Unheard(node)) => self.suspect(cx, facts, node),
        }
        if let Some(node) = self.prober.due(now) {
            self.probe(cx, node);
        }
        let members = cx.member_count();
        cx.changed |= self.suspicions.judge(members, now);
    }

    /// Updates the set of unreachable members after a change.
    pub(crate) fn update_unreachable(&mut self, cx: &mut Context, facts: &Facts) {
        let Some(layout) = cx.chain.layout() else { return };
        let others = layout.roles.keys().copied().filter(|&node| node != cx.me);
        let missing: BTreeSet<NodeId> =
            others.filter(|&node| !cx.links.reaches(node) && !facts.has_left(node)).collect();
        let spread = (layout.roles.len() as u64 * SPREAD_MS_EACH).min(SPREAD_MS_MAX);
        let delay_ms = cx.rng.random_range(0..=spread);
        for lost in self.prober.on_missing(&missing, cx.now.mono, delay_ms) {
            self.suspicions.on_heard(lost, cx.now.mono);
        }
    }

    fn probe(&mut self, cx: &mut Context, node: NodeId) {
        let members = cx.member_count();
        let reached = cx.links.iter().filter(|(_, peer)| peer.is_reachable());
        let reached: Vec<NodeId> = reached.map(|(node, _)| node).collect();
        let helpers: Vec<NodeId> = reached.sample(&mut cx.rng, INDIRECT_PROBES).copied().collect();
        if helpers.is_empty() && members > 2 {
            // A node that reaches no peer is more likely isolated than the last one alive.
            self.prober.postpone(node, cx.now.mono);
            return;
        }
        let seq = cx.links.next_seq();
        for &helper in &helpers {
            cx.out.send_now(helper, Message::PingReq { seq, node });
        }
        self.prober.begin(node, seq, &helpers, cx.now.mono);
    }

    fn suspect(&mut self, cx: &mut Context, facts: &mut Facts, node: NodeId) {
        let member_version = facts.member_version(node);
        if !self.suspicions.needs_confirmation(node, member_version) {
            return;
        }
        let MemberVersion { generation, incarnation } = member_version;
        let fact = Fact::Suspects { node, generation, incarnation };
        facts.publish(cx.me, cx.generation, fact);
        self.suspicions.on_suspicion(node, member_version, cx.me, cx.now.mono);
        cx.changed = true;
    }

    /// Handles a suspicion of another member, or refutes one of this node.
    pub(crate) fn on_suspicion(
        &mut self,
        cx: &mut Context,
        facts: &mut Facts,
        by: NodeId,
        suspected: NodeId,
        member_version: MemberVersion,
    ) {
        if suspected == cx.me {
            let mine = facts.member_version(cx.me);
            if member_version.generation == mine.generation && member_version >= mine {
                sometimes!("a node refuted a suspicion");
                self.prober.worsen_health();
                let incarnation = member_version.incarnation + 1;
                facts.publish(cx.me, cx.generation, Fact::Incarnation(incarnation));
            }
            return;
        }
        if cx.chain.lists(suspected) && member_version >= facts.member_version(suspected) {
            self.suspicions.on_suspicion(suspected, member_version, by, cx.now.mono);
            cx.changed = true;
        }
    }

    /// A member's cluster-wide health, as far as this node knows.
    pub(crate) fn health(&self, cx: &Context, facts: &Facts, node: NodeId) -> Health {
        if facts.has_left(node) {
            return Health::Left;
        }
        // A member that answers this node is alive, whatever others report.
        match self.suspicions.of(node).filter(|_| !cx.links.reaches(node)) {
            None => Health::Alive,
            Some(false) => Health::Suspect,
            Some(true) => Health::Down,
        }
    }

    /// Records a member's current version, which clears suspicions of older ones.
    pub(crate) fn on_version(&mut self, node: NodeId, member_version: MemberVersion) {
        self.suspicions.on_version(node, member_version);
    }

    pub(crate) fn on_probe_ack(&mut self, from: NodeId, seq: u64, is_heard: bool) {
        self.prober.on_ack(from, seq, is_heard);
    }

    /// Blames no member for the time during which this process was paused.
    pub(crate) fn on_pause(&mut self, ms: u64) {
        self.prober.on_pause();
        self.suspicions.extend_timeouts(ms);
    }

    pub(crate) fn retain(&mut self, keeps: impl Fn(NodeId) -> bool) {
        self.suspicions.retain(keeps);
    }
}
