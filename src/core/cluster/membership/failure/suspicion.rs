//! SWIM suspicion: the cluster-wide opinion on which members are alive.
//!
//! A node that cannot reach a member directly or indirectly suspects it, and gossip
//! carries that to all members, including the suspect. A live suspect refutes all older suspicions
//! by starting a new *incarnation*; no other node may do that for it. A suspect that does not
//! refute is declared down after a timeout, which shrinks with each independent confirmation. The
//! verdict is only for display and for work that can wait, and it ends as soon as the node is heard
//! from again.
//!
//! Source: Das, Gupta, Motivala, "SWIM: Scalable Weakly-consistent Infection-style Process Group
//! Membership Protocol", DSN 2002; Dadgar, Phillips, Currey, "Lifeguard: Local Health Awareness for
//! More Accurate Failure Detection", 2017, with the timeouts below.

use std::collections::{BTreeMap, BTreeSet};

use crate::causality::NodeId;
use crate::marks::sometimes;
use crate::time::Mono;

/// The minimum suspicion timeout in milliseconds. A process that pauses for ten seconds, for
/// whatever reason, is not dead.
const SUSPICION_MS_MIN: u64 = 10_000;
/// The suspicion timeout without confirmations, in milliseconds. The fault may then lie with the
/// only reporter.
const SUSPICION_MS_MAX: u64 = 60_000;
/// Number of independent confirmations beyond which the timeout shrinks no further.
const CONFIRMATIONS_MAX: usize = 3;
/// The fraction of the timeout range that confirmations remove, in thousandths: log(confirmations +
/// 1) / log(possible + 1). Indexed by the possible and then the actual number of confirmations.
const SHORTENED: [[u64; CONFIRMATIONS_MAX + 1]; CONFIRMATIONS_MAX + 1] = [
    [1_000, 1_000, 1_000, 1_000],
    [0, 1_000, 1_000, 1_000],
    [0, 631, 1_000, 1_000],
    [0, 500, 792, 1_000],
];

/// The version of a node that a suspicion refers to: its start, and its refutations since then.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MemberVersion {
    pub(crate) generation: u32,
    pub(crate) incarnation: u32,
}

/// The open suspicions of all members.
#[derive(Debug, Default)]
pub(crate) struct Suspicions {
    open: BTreeMap<NodeId, Suspicion>,
}

#[derive(Debug)]
struct Suspicion {
    member_version: MemberVersion,
    reporters: BTreeSet<NodeId>,
    /// When the suspicion started, or when the node was last heard since then.
    since: Mono,
    is_down: bool,
}

impl Suspicions {
    /// Records that one member suspects another.
    pub(crate) fn on_suspicion(
        &mut self,
        suspected: NodeId,
        member_version: MemberVersion,
        by: NodeId,
        now: Mono,
    ) {
        let new =
            || Suspicion { member_version, reporters: BTreeSet::new(), since: now, is_down: false };
        let suspicion = self.open.entry(suspected).or_insert_with(new);
        if suspicion.member_version < member_version {
            *suspicion = new();
        }
        if suspicion.member_version == member_version {
            suspicion.reporters.insert(by);
        }
    }

    /// Records a member's current incarnation, which clears suspicions of older ones.
    pub(crate) fn on_version(&mut self, node: NodeId, member_version: MemberVersion) {
        if self.open.get(&node).is_some_and(|suspicion| suspicion.member_version < member_version) {
            sometimes!("a suspected node began a new incarnation");
            self.open.remove(&node);
        }
    }

    /// Restarts the timeout because the node was heard after it was suspected. The suspicion stands
    /// until the node itself refutes it.
    pub(crate) fn on_heard(&mut self, node: NodeId, now: Mono) {
        if let Some(suspicion) = self.open.get_mut(&node) {
            suspicion.since = now;
            suspicion.is_down = false;
        }
    }

    /// Declares down every suspect whose timeout has passed. Returns whether there was one.
    pub(crate) fn judge(&mut self, members: usize, now: Mono) -> bool {
        let mut judged = false;
        for suspicion in self.open.values_mut() {
            let is_due = !suspicion.is_down && now >= suspicion.due(members);
            sometimes!("a node was declared down", is_due);
            suspicion.is_down |= is_due;
            judged |= is_due;
        }
        judged
    }

    /// When the next verdict is due.
    pub(crate) fn deadline(&self, members: usize) -> Option<Mono> {
        let open = self.open.values().filter(|suspicion| !suspicion.is_down);
        open.map(|suspicion| suspicion.due(members)).min()
    }

    /// `None` if the node is not suspected; otherwise whether it is down.
    pub(crate) fn of(&self, node: NodeId) -> Option<bool> {
        self.open.get(&node).map(|suspicion| suspicion.is_down)
    }

    /// Whether one more confirmation for this incarnation would shorten the timeout.
    pub(crate) fn needs_confirmation(&self, node: NodeId, member_version: MemberVersion) -> bool {
        let suspicion =
            self.open.get(&node).filter(|suspicion| suspicion.member_version == member_version);
        suspicion.is_none_or(|suspicion| suspicion.reporters.len() <= CONFIRMATIONS_MAX)
    }

    /// Extends all timeouts by the time for which this process was paused.
    pub(crate) fn extend_timeouts(&mut self, ms: u64) {
        for suspicion in self.open.values_mut() {
            suspicion.since = suspicion.since.plus_ms(ms);
        }
    }

    /// Forgets every node for which `keeps` is false.
    pub(crate) fn retain(&mut self, keeps: impl Fn(NodeId) -> bool) {
        self.open.retain(|&node, _| keeps(node));
    }
}

impl Suspicion {
    fn due(&self, members: usize) -> Mono {
        // Neither the first reporter nor the suspect can confirm.
        let possible = members.saturating_sub(2).min(CONFIRMATIONS_MAX);
        let confirmations = self.reporters.len().saturating_sub(1).min(CONFIRMATIONS_MAX);
        let span = SUSPICION_MS_MAX - SUSPICION_MS_MIN;
        let shortened = span * SHORTENED[possible][confirmations] / 1_000;
        self.since.plus_ms(SUSPICION_MS_MAX - shortened)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u8) -> NodeId {
        NodeId([number; 16])
    }

    const VERSION: MemberVersion = MemberVersion { generation: 3, incarnation: 0 };

    /// When node 0 is declared down if `reporters` members suspect it at 0 ms.
    fn verdict_ms(reporters: u8, members: usize) -> u64 {
        let mut suspicions = Suspicions::default();
        for by in 1..=reporters {
            suspicions.on_suspicion(node(0), VERSION, node(by), Mono(0));
        }
        let due = suspicions.deadline(members).unwrap();
        assert!(!suspicions.judge(members, Mono(due.0 - 1)));
        assert!(suspicions.judge(members, due));
        assert_eq!(suspicions.of(node(0)), Some(true));
        due.0 / 1_000
    }

    #[test]
    fn confirmations_shorten_the_timeout_to_its_minimum() {
        assert_eq!(
            [1, 2, 3, 4, 5].map(|reporters| verdict_ms(reporters, 100)),
            [60_000, 35_000, 20_400, 10_000, 10_000]
        );
        // Where fewer can confirm, fewer are needed.
        assert_eq!([1, 2, 3].map(|reporters| verdict_ms(reporters, 4)), [60_000, 28_450, 10_000]);
        assert_eq!([1, 2].map(|reporters| verdict_ms(reporters, 3)), [60_000, 10_000]);
        assert_eq!(verdict_ms(1, 2), 10_000);
    }

    #[test]
    fn only_a_newer_incarnation_refutes_and_stale_suspicions_are_ignored() {
        let mut suspicions = Suspicions::default();
        suspicions.on_suspicion(node(0), VERSION, node(1), Mono(0));
        suspicions.on_version(node(0), VERSION);
        assert_eq!(suspicions.of(node(0)), Some(false));
        let next = MemberVersion { incarnation: 1, ..VERSION };
        suspicions.on_suspicion(node(0), next, node(2), Mono(5));
        suspicions.on_suspicion(node(0), VERSION, node(3), Mono(6));
        assert!(suspicions.needs_confirmation(node(0), next));
        assert_eq!(suspicions.deadline(100), Some(Mono(5).plus_ms(SUSPICION_MS_MAX)));
        suspicions.on_version(node(0), MemberVersion { incarnation: 2, ..VERSION });
        assert_eq!(suspicions.of(node(0)), None);
    }

    #[test]
    fn hearing_from_a_suspect_restarts_its_timeout() {
        let mut suspicions = Suspicions::default();
        suspicions.on_suspicion(node(0), VERSION, node(1), Mono(0));
        assert!(suspicions.judge(2, Mono(0).plus_ms(SUSPICION_MS_MIN)));
        suspicions.on_heard(node(0), Mono(0).plus_ms(20_000));
        assert_eq!(suspicions.of(node(0)), Some(false));
        assert!(!suspicions.judge(2, Mono(0).plus_ms(29_999)));
        assert!(suspicions.judge(2, Mono(0).plus_ms(30_000)));
    }
}
