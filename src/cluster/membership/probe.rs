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
pub(crate) const WITNESSES: usize = 3;
/// Interval between probes of the same member, in milliseconds.
const AGAIN_MS: u64 = 10_000;
/// The worst local health score, at which timeouts are nine times as long.
const STRAIN_MAX: u64 = 8;

/// This node's probe schedule and local health.
#[derive(Debug)]
pub(crate) struct Prober {
    /// When the next probe may start.
    next: Mono,
    probe: Option<Probe>,
    /// Unreachable members, each with the time of its next probe.
    missing: BTreeMap<NodeId, Mono>,
    /// The local health score; 0 is healthy.
    strain: u64,
}

/// A probe in progress.
#[derive(Debug)]
struct Probe {
    about: NodeId,
    seq: u64,
    /// Witnesses that have not answered yet.
    silent: BTreeSet<NodeId>,
    is_heard: bool,
    ends: Mono,
}

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    /// A witness hears the member.
    Heard(NodeId),
    /// No witness hears the member.
    Unheard(NodeId),
}

impl Prober {
    pub(crate) fn new(now: Mono) -> Self {
        Self { next: now, probe: None, missing: BTreeMap::new(), strain: 0 }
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

    /// Postpones a probe because no witness is available.
    pub(crate) fn put_off(&mut self, node: NodeId, now: Mono) {
        self.missing.insert(node, now.plus_ms(PERIOD_MS));
    }

    /// Starts a probe of a member through these witnesses.
    pub(crate) fn begin(&mut self, about: NodeId, seq: u64, witnesses: &[NodeId], now: Mono) {
        let ends = now.plus_ms(PERIOD_MS * (1 + self.strain));
        let silent = witnesses.iter().copied().collect();
        self.probe = Some(Probe { about, seq, silent, is_heard: false, ends });
        self.next = ends;
        self.missing.insert(about, now.plus_ms(AGAIN_MS));
    }

    /// Records whether a witness hears the member.
    pub(crate) fn on_word(&mut self, from: NodeId, seq: u64, is_heard: bool) {
        if let Some(probe) = self.probe.as_mut().filter(|probe| probe.seq == seq) {
            probe.is_heard |= probe.silent.remove(&from) && is_heard;
        }
    }

    /// The result of the current probe, once its period is over.
    pub(crate) fn on_time(&mut self, now: Mono) -> Option<Finding> {
        let probe = self.probe.take_if(|probe| probe.ends <= now)?;
        if probe.silent.is_empty() {
            self.strain = self.strain.saturating_sub(1);
        } else {
            self.on_strain();
        }
        if !self.missing.contains_key(&probe.about) {
            // The member is reachable again.
            return None;
        }
        let finding = if probe.is_heard { Finding::Heard } else { Finding::Unheard };
        Some(finding(probe.about))
    }

    /// Worsens the local health score after a sign that this node is slow.
    pub(crate) fn on_strain(&mut self) {
        self.strain = (self.strain + 1).min(STRAIN_MAX);
    }

    /// Discards the current probe after this process was paused, since missing answers prove
    /// nothing.
    pub(crate) fn on_standstill(&mut self) {
        self.on_strain();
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
    fn one_witness_that_hears_a_member_clears_it() {
        let mut prober = prober();
        prober.begin(node(9), 5, &[node(1), node(2)], at(50));
        prober.on_word(node(1), 5, false);
        prober.on_word(node(2), 4, true);
        prober.on_word(node(3), 5, true);
        assert_eq!(prober.on_time(at(1_049)), None);
        prober.on_word(node(2), 5, true);
        assert_eq!(prober.on_time(at(1_050)), Some(Finding::Heard(node(9))));
        assert_eq!(prober.deadline(), Some(at(10_050)), "it is asked about again");
    }

    #[test]
    fn silence_of_witnesses_makes_this_node_patient_and_their_answers_end_that() {
        let mut prober = prober();
        let mut now = 50;
        for round in 1..=12 {
            prober.begin(node(9), round, &[node(1)], at(now));
            let ends = now + PERIOD_MS * round.min(STRAIN_MAX + 1);
            assert_eq!(prober.on_time(at(ends - 1)), None);
            assert_eq!(prober.on_time(at(ends)), Some(Finding::Unheard(node(9))));
            now = ends;
        }
        prober.begin(node(9), 13, &[node(1)], at(now));
        prober.on_word(node(1), 13, false);
        now += PERIOD_MS * (STRAIN_MAX + 1);
        assert_eq!(prober.on_time(at(now)), Some(Finding::Unheard(node(9))));
        prober.begin(node(9), 14, &[node(1)], at(now));
        assert_eq!(prober.deadline(), Some(at(now + PERIOD_MS * STRAIN_MAX)));
    }

    #[test]
    fn who_can_be_reached_again_is_not_accused() {
        let mut prober = prober();
        prober.begin(node(9), 5, &[node(1)], at(50));
        prober.on_missing(&BTreeSet::new(), at(60), 0);
        assert_eq!(prober.on_time(at(1_050)), None);
        assert_eq!(prober.deadline(), None);
    }
}
