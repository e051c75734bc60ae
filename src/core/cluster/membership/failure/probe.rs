//! Indirect probes: asks other members about a node that this node cannot reach.
//!
//! Link heartbeats reveal an unreachable member within a second and a half. Before suspecting it,
//! this node asks three others whether they hear it; if so, only the path between the two is
//! broken. At most one member is probed per second, and members that are down every ten seconds, so
//! the cost does not grow with the number of failures. A fully connected cluster sends no probes.
//!
//! A node whose probes get no response at all is probably slow itself. Its *local health* score
//! then stretches the timeouts that it gives others.
//!
//! Source: SWIM (indirect probes) and Lifeguard (local health), cited in `suspicion`.

use std::collections::{BTreeMap, BTreeSet};

use crate::causality::NodeId;
use crate::time::Mono;

/// The probe interval, which is also the base timeout of one probe, in milliseconds.
pub(crate) const PERIOD_MS: u64 = 1_000;
/// Number of members asked in each probe.
pub(crate) const INDIRECT_PROBES: usize = 3;
/// Interval between probes of the same member, in milliseconds.
const REPROBE_MS: u64 = 10_000;
/// The worst local health score, at which timeouts are nine times as long.
const HEALTH_SCORE_MAX: u64 = 8;

/// This node's probe schedule and local health.
#[derive(Debug)]
pub(crate) struct Prober {
    /// When the next probe may start.
    next: Mono,
    probe: Option<Probe>,
    /// Unreachable members, each with the time of its next probe.
    missing: BTreeMap<NodeId, Mono>,
    /// The local health score; 0 is healthy.
    health_score: u64,
}

/// A probe in progress.
#[derive(Debug)]
struct Probe {
    about: NodeId,
    seq: u64,
    /// Helpers that have not answered yet.
    silent: BTreeSet<NodeId>,
    is_heard: bool,
    ends: Mono,
}

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    /// A helper hears the member.
    Heard(NodeId),
    /// No helper hears the member.
    Unheard(NodeId),
}

impl Prober {
    pub(crate) fn new(now: Mono) -> Self {
        Self { next: now, probe: None, missing: BTreeMap::new(), health_score: 0 }
    }

    /// Sets the unreachable members. Returns the new ones, which are probed after `delay_ms`.
    pub(crate) fn on_missing(
        &mut self,
        missing: &BTreeSet<NodeId>,
        now: Mono,
        delay_ms: u64,
    ) -> Vec<NodeId> {
        self.missing.retain(|node, _| missing.contains(node));
        let known = &mut self.missing;
        let lost = missing.iter().filter(|&&node| !known.contains_key(&node)).copied();
        let lost: Vec<NodeId> = lost.collect();
        known.extend(lost.iter().map(|&node| (node, now.plus_ms(delay_ms))));
        lost
    }

    /// The member that is due for a probe.
    pub(crate) fn due(&self, now: Mono) -> Option<NodeId> {
        if self.probe.is_some() || now < self.next {
            return None;
        }
        let first = self.missing.iter().min_by_key(|(_, at)| **at);
        first.filter(|(_, at)| **at <= now).map(|(&node, _)| node)
    }

    /// Postpones a probe because no helper is available.
    pub(crate) fn postpone(&mut self, node: NodeId, now: Mono) {
        self.missing.insert(node, now.plus_ms(PERIOD_MS));
    }

    /// Starts a probe of a member through these helpers.
    pub(crate) fn begin(&mut self, about: NodeId, seq: u64, helpers: &[NodeId], now: Mono) {
        let ends = now.plus_ms(PERIOD_MS * (1 + self.health_score));
        let silent = helpers.iter().copied().collect();
        self.probe = Some(Probe { about, seq, silent, is_heard: false, ends });
        self.next = ends;
        self.missing.insert(about, now.plus_ms(REPROBE_MS));
    }

    /// Records whether a helper hears the member.
    pub(crate) fn on_ack(&mut self, from: NodeId, seq: u64, is_heard: bool) {
        if let Some(probe) = self.probe.as_mut().filter(|probe| probe.seq == seq) {
            probe.is_heard |= probe.silent.remove(&from) && is_heard;
        }
    }

    /// The result of the current probe, once its period is over.
    pub(crate) fn on_tick(&mut self, now: Mono) -> Option<ProbeResult> {
        let probe = self.probe.take_if(|probe| probe.ends <= now)?;
        if probe.silent.is_empty() {
            self.health_score = self.health_score.saturating_sub(1);
        } else {
            self.worsen_health();
        }
        if !self.missing.contains_key(&probe.about) {
            // The member is reachable again.
            return None;
        }
        let finding = if probe.is_heard { ProbeResult::Heard } else { ProbeResult::Unheard };
        Some(finding(probe.about))
    }

    /// Worsens the local health score after a sign that this node is slow.
    pub(crate) fn worsen_health(&mut self) {
        self.health_score = (self.health_score + 1).min(HEALTH_SCORE_MAX);
    }

    /// Discards the current probe after this process was paused, since missing answers prove
    /// nothing.
    pub(crate) fn on_pause(&mut self) {
        self.worsen_health();
        if let Some(probe) = self.probe.take() {
            self.missing.entry(probe.about).and_modify(|at| *at = probe.ends);
        }
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        let ends = self.probe.as_ref().map(|probe| probe.ends);
        ends.or_else(|| self.missing.values().min().map(|at| (*at).max(self.next)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u8) -> NodeId {
        NodeId([number; 16])
    }

    fn at(ms: u64) -> Mono {
        Mono(0).plus_ms(ms)
    }

    /// A prober that has just lost node 9.
    fn prober() -> Prober {
        let mut prober = Prober::new(at(0));
        assert_eq!(prober.on_missing(&BTreeSet::from([node(9)]), at(0), 50), [node(9)]);
        assert_eq!(prober.on_missing(&BTreeSet::from([node(9)]), at(10), 50), []);
        assert_eq!(prober.due(at(49)), None);
        assert_eq!(prober.due(at(50)), Some(node(9)));
        prober
    }

    #[test]
    fn one_positive_indirect_probe_clears_a_member() {
        let mut prober = prober();
        prober.begin(node(9), 5, &[node(1), node(2)], at(50));
        prober.on_ack(node(1), 5, false);
        prober.on_ack(node(2), 4, true);
        prober.on_ack(node(3), 5, true);
        assert_eq!(prober.on_tick(at(1_049)), None);
        prober.on_ack(node(2), 5, true);
        assert_eq!(prober.on_tick(at(1_050)), Some(ProbeResult::Heard(node(9))));
        assert_eq!(prober.deadline(), Some(at(10_050)), "it is asked about again");
    }

    #[test]
    fn unanswered_probes_lengthen_timeouts_until_answers_return() {
        let mut prober = prober();
        let mut now = 50;
        for round in 1..=12 {
            prober.begin(node(9), round, &[node(1)], at(now));
            let ends = now + PERIOD_MS * round.min(HEALTH_SCORE_MAX + 1);
            assert_eq!(prober.on_tick(at(ends - 1)), None);
            assert_eq!(prober.on_tick(at(ends)), Some(ProbeResult::Unheard(node(9))));
            now = ends;
        }
        prober.begin(node(9), 13, &[node(1)], at(now));
        prober.on_ack(node(1), 13, false);
        now += PERIOD_MS * (HEALTH_SCORE_MAX + 1);
        assert_eq!(prober.on_tick(at(now)), Some(ProbeResult::Unheard(node(9))));
        prober.begin(node(9), 14, &[node(1)], at(now));
        assert_eq!(prober.deadline(), Some(at(now + PERIOD_MS * HEALTH_SCORE_MAX)));
    }

    #[test]
    fn a_member_that_is_reachable_again_is_not_suspected() {
        let mut prober = prober();
        prober.begin(node(9), 5, &[node(1)], at(50));
        prober.on_missing(&BTreeSet::new(), at(60), 0);
        assert_eq!(prober.on_tick(at(1_050)), None);
        assert_eq!(prober.deadline(), None);
    }
}
