//! Finds the members of this site that answer, but much more slowly than another one does.
//!
//! Requests ask such a member last, like the dynamic snitch of Cassandra. A node that most of its
//! peers find slow hands its logs to them (`shard/consensus/fitness.rs`).
//!
//! The samples are the round trips of the questions about clocks. The control thread answers those,
//! so neither a long script nor a lock makes a node look slow, and no client has to wait for a
//! sample. If all peers are slow, the cause is probably this node or the network, and none counts.

use std::collections::BTreeMap;

use crate::causality::NodeId;
use crate::ordering::OrderBy;
use crate::time::Mono;

/// The answers of a member that count. It is slow once half of them are late.
const SAMPLES: usize = 8;
/// A late answer takes at least so many milliseconds, and so many times as long as another member.
const LATE_MS_MIN: u64 = 30;
const LATE_FACTOR: u64 = 4;
/// How long a peer's verdict on this node counts, in milliseconds.
const VERDICT_MS: u64 = 3_000;

#[derive(Debug, Default)]
pub(super) struct Slowness(BTreeMap<NodeId, Peer>);

#[derive(Debug, Default)]
struct Peer {
    /// Its last round trips in milliseconds, the newest first.
    samples: [u64; SAMPLES],
    is_slow: bool,
    /// Until when it finds this node slow.
    complains_until: Mono,
}

impl Slowness {
    /// Keeps the reachable members of this site, and judges them.
    pub(super) fn update(&mut self, peers: impl Iterator<Item = NodeId>) {
        let mut known = std::mem::take(&mut self.0);
        self.0.extend(peers.map(|node| (node, known.remove(&node).unwrap_or_default())));
        // Two answers more than another member are no difference yet.
        let usual_ms = self.0.values().map(|peer| peer.slowest_ms(2)).min().unwrap_or(0);
        for peer in self.0.values_mut() {
            let late_answers = if peer.is_slow { 2 } else { SAMPLES / 2 };
            peer.is_slow = is_late(peer.slowest_ms(late_answers), usual_ms);
        }
    }

    pub(super) fn on_answer(&mut self, from: NodeId, ms: u64) {
        if let Some(Peer { samples, .. }) = self.0.get_mut(&from) {
            samples.rotate_right(1);
            samples[0] = ms;
        }
    }

    /// Takes a peer's verdict on this node.
    pub(super) fn on_verdict(&mut self, from: NodeId, is_slow: bool, now: Mono) {
        if let Some(peer) = self.0.get_mut(&from) {
            peer.complains_until = if is_slow { now.plus_ms(VERDICT_MS) } else { now };
        }
    }

    /// Whether samples are wanted sooner than usual, because some member has just been late.
    pub(super) fn is_in_doubt(&self) -> bool {
        let usual_ms = self.0.values().map(|peer| peer.samples[0]).min().unwrap_or(0);
        let mut recent = self.0.values().flat_map(|peer| &peer.samples[..SAMPLES / 2]);
        self.0.len() > 1 && recent.any(|&ms| is_late(ms, usual_ms))
    }

    pub(super) fn is_slow(&self, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(|peer| peer.is_slow)
    }

    /// The median round trip to each member of this site, in milliseconds.
    pub(super) fn latencies(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.0.iter().map(|(&node, peer)| (node, peer.slowest_ms(SAMPLES / 2)))
    }

    /// The slow members, which include this node if most of its peers say so.
    pub(super) fn members(&self, me: NodeId, now: Mono) -> Vec<NodeId> {
        let complaints = self.0.values().filter(|peer| now < peer.complains_until).count();
        let others = self.0.keys().copied().filter(|&node| self.is_slow(node));
        others.chain((2 * complaints > self.0.len()).then_some(me)).collect()
    }
}

impl Peer {
    /// The time that so many of its answers have taken at least.
    fn slowest_ms(&self, count: usize) -> u64 {
        let mut sorted = self.samples;
        sorted.order_by(Ord::cmp);
        sorted[SAMPLES - count]
    }
}

fn is_late(ms: u64, usual_ms: u64) -> bool {
    ms >= LATE_MS_MIN.max(LATE_FACTOR * usual_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [NodeId; 3] = [NodeId([0; 16]), NodeId([1; 16]), NodeId([2; 16])];

    /// The slow members after each pair of answers from the two peers.
    fn verdicts(answers: &[[u64; 2]]) -> Vec<Vec<NodeId>> {
        let mut slowness = Slowness::default();
        slowness.update(NODES[1..].iter().copied());
        let judge = |&[first_ms, second_ms]: &[u64; 2]| {
            slowness.on_answer(NODES[1], first_ms);
            slowness.on_answer(NODES[2], second_ms);
            slowness.update(NODES[1..].iter().copied());
            slowness.members(NODES[0], Mono(0))
        };
        answers.iter().map(judge).collect()
    }

    #[test]
    fn a_member_is_slow_from_its_fourth_late_answer_until_it_has_recovered() {
        let found = verdicts(&[[[200, 1]; 4], [[1, 1]; 4], [[1, 1]; 4]].concat());
        let slow: Vec<_> = (0..12).filter(|&index| found[index] == [NODES[1]]).collect();
        assert_eq!(slow, [3, 4, 5, 6, 7, 8, 9]);
    }

    #[test]
    fn no_member_is_slow_after_a_pause_or_on_a_slow_network() {
        for answers in
            [[[1, 1], [1_900, 1], [1, 1], [1, 1]], [[80, 1], [80, 90], [90, 80], [80, 80]]]
        {
            assert!(verdicts(&answers).iter().all(Vec::is_empty), "{answers:?}");
        }
    }

    #[test]
    fn a_node_takes_itself_as_slow_while_most_peers_say_so() {
        let mut slowness = Slowness::default();
        slowness.update(NODES[1..].iter().copied());
        slowness.on_verdict(NODES[1], true, Mono(0));
        assert_eq!(slowness.members(NODES[0], Mono(0)), []);
        slowness.on_verdict(NODES[2], true, Mono(0));
        assert_eq!(slowness.members(NODES[0], Mono(0)), [NODES[0]]);
        assert_eq!(slowness.members(NODES[0], Mono(0).plus_ms(VERDICT_MS)), []);
    }
}
