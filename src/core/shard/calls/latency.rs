//! Per-node latency tracking, which sets adaptive timeouts, hedges reads and orders replicas.
//!
//! A node that sends heartbeats may still fail to answer requests, because data takes a different
//! path or its disk is stuck. After three unanswered requests in a row, a circuit breaker opens:
//! the other replicas are asked first, and every half second one request probes the node
//! (half-open). The node is still asked if the others are not enough.
//!
//! Each node has a running integer estimate of its 99th percentile. The estimate rises quickly on a
//! slower response and falls slowly on a faster one, in a ratio of 99 to 1, so about one response
//! in a hundred exceeds it. Source: adapted from the stochastic approximation of quantiles of
//! Robbins and Monro, 1951.
//!
//! For a node in another site, the estimate is of the time beyond the round trip, which is added to
//! every timeout afterwards.

use std::collections::BTreeMap;

use super::pace::{Pace, Work};
use crate::api::deadline::distant_timeout_ms;
use crate::causality::NodeId;
use crate::cluster::RoundTrips;
use crate::limits::{HEDGE_MS_MAX, REPLICA_TIMEOUT_MS};
use crate::time::Mono;

/// The initial read estimate in microseconds: slow for a single data center.
const READ_START_US: u64 = 10_000;
/// The initial write estimate in microseconds. A write may wait for two disks in turn, and a
/// duplicated write costs more than a late one.
const WRITE_START_US: u64 = 50_000;
/// The minimum estimate in microseconds. Anything lower measures the scheduler, not the node.
const FLOOR_US: u64 = 200;
/// Minimum timeout before another replica is asked instead, in milliseconds.
pub(crate) const TIMEOUT_MS_MIN: u64 = 20;
/// Consecutive unanswered requests that open the circuit breaker.
const TIMEOUTS_MAX: u32 = 3;
/// Interval between probes of a node with an open circuit, in milliseconds.
const RETRY_MS: u64 = 500;
/// For how long a sick node is asked last for pages and counts, in milliseconds.
const AVOIDED_MS: u64 = 5_000;
/// Reads that earn one hedge: hedges may make up 5 % of all reads.
const READS_PER_HEDGE: u32 = 20;
/// Hedges that may be saved up.
const HEDGES_SAVED_MAX: u32 = 10;

/// Latency measurements for every node that was queried.
#[derive(Debug, Default)]
pub(crate) struct Latency {
    reads: BTreeMap<NodeId, u64>,
    writes: BTreeMap<NodeId, u64>,
    /// For each unresponsive node, its consecutive timeouts and the time of the next probe.
    silent: BTreeMap<NodeId, (u32, Mono)>,
    /// The nodes that left a page unanswered or had no room for a repair, each with the time until
    /// which it is avoided.
    avoided: BTreeMap<NodeId, Mono>,
    /// The node that last refused a repair because its disk is full.
    pub(crate) last_full: Option<NodeId>,
    /// The hedge budget; [`READS_PER_HEDGE`] reads pay for one hedge.
    credit: u32,
    /// The round-trip times to other sites, as the control plane measures them.
    pub(crate) round_trips: RoundTrips,
    pub(crate) pace: Pace,
    /// Whether both followers have answered the last offer of a log at about the same time.
    pub(crate) votes_come_together: bool,
}

impl Latency {
    /// Records the latency of a read.
    pub(crate) fn record_read(&mut self, node: NodeId, sent: Mono, now: Mono) {
        self.silent.remove(&node);
        let earliest = self.earliest_answer(node, sent);
        self.pace.on_answer(Work::Read, node, earliest, now);
        self.update_reads(node, earliest, now);
    }

    fn update_reads(&mut self, node: NodeId, earliest: Mono, now: Mono) {
        update(self.reads.entry(node).or_insert(READ_START_US), now.0.saturating_sub(earliest.0));
    }

    /// Records the latency of a forwarded write.
    pub(crate) fn record_write(&mut self, node: NodeId, sent: Mono, now: Mono) {
        self.silent.remove(&node);
        let sample = now.0.saturating_sub(self.earliest_answer(node, sent).0);
        update(self.writes.entry(node).or_insert(WRITE_START_US), sample);
    }

    /// When the distance alone allows an answer to a request that leaves at `sent`.
    pub(crate) fn earliest_answer(&self, node: NodeId, sent: Mono) -> Mono {
        sent.plus_ms(self.round_trips.allowance_ms(node))
    }

    /// What a default timeout grows to at the distance of the farthest node.
    pub(crate) fn request_timeout_ms(&self, default_ms: u32) -> u32 {
        distant_timeout_ms(default_ms, self.round_trips.longest_ms())
    }

    /// Records an overdue read. A response that never arrives yields no sample, so the time waited
    /// so far counts as one.
    pub(super) fn record_late_read(&mut self, node: NodeId, sent: Mono, now: Mono) {
        let silent = self.silent.remove(&node);
        self.update_reads(node, self.earliest_answer(node, sent), now);
        self.record_timeout(node, silent, now);
    }

    /// Records an overdue forwarded write.
    pub(super) fn record_late_write(&mut self, node: NodeId, sent: Mono, now: Mono) {
        let silent = self.silent.remove(&node);
        self.record_write(node, sent, now);
        self.record_timeout(node, silent, now);
    }

    fn record_timeout(&mut self, node: NodeId, before: Option<(u32, Mono)>, now: Mono) {
        let (timeouts, _) = before.unwrap_or_default();
        self.silent.insert(node, (timeouts.saturating_add(1), now.plus_ms(RETRY_MS)));
    }

    /// Whether a node's circuit is open, and no probe is due.
    pub(super) fn is_unresponsive(&self, node: NodeId, now: Mono) -> bool {
        self.silent
            .get(&node)
            .is_some_and(|&(timeouts, probe)| timeouts >= TIMEOUTS_MAX && now < probe)
    }

    /// Moves nodes with an open circuit to the end, except those that are due for a probe.
    pub(super) fn demote_unresponsive(&mut self, nodes: &mut [NodeId], now: Mono) {
        if self.silent.is_empty() {
            return;
        }
        let is_open = |silent: &mut (u32, Mono)| {
            let is_probed = now >= silent.1;
            if is_probed {
                silent.1 = now.plus_ms(RETRY_MS);
            }
            silent.0 >= TIMEOUTS_MAX && !is_probed
        };
        nodes.sort_by_cached_key(|node| self.silent.get_mut(node).is_some_and(is_open));
    }

    /// Makes scans and counts ask a node last for a while.
    pub(crate) fn avoid(&mut self, node: NodeId, now: Mono) {
        self.avoided.retain(|_, until| *until > now);
        self.avoided.insert(node, now.plus_ms(AVOIDED_MS));
    }

    pub(crate) fn is_avoided(&self, node: NodeId, now: Mono) -> bool {
        self.avoided.get(&node).is_some_and(|until| *until > now)
    }

    /// Whether a node has lately said that its disk is full.
    pub(crate) fn is_full(&self, node: NodeId, now: Mono) -> bool {
        self.last_full == Some(node) && self.is_avoided(node, now)
    }

    pub(crate) fn avoided(&self, now: Mono) -> Vec<NodeId> {
        self.avoided.keys().copied().filter(|&node| self.is_avoided(node, now)).collect()
    }

    /// When to hedge a read that was just sent to `node`: after min(p99, 50 ms).
    pub(super) fn hedge_at(&self, node: NodeId, now: Mono) -> Mono {
        let p99 = self.reads.get(&node).copied().unwrap_or(READ_START_US);
        Mono(self.earliest_answer(node, now).0 + p99.clamp(FLOOR_US, HEDGE_MS_MAX * 1_000))
    }

    /// When to stop waiting for a read at `node` and ask another replica.
    pub(super) fn read_timeout(&self, node: NodeId, now: Mono) -> Mono {
        let p99 = self.reads.get(&node).copied().unwrap_or(READ_START_US);
        timeout(p99, self.earliest_answer(node, now))
    }

    /// When to stop waiting for a write forwarded to `node` and ask another replica.
    pub(super) fn write_timeout(&self, node: NodeId, now: Mono) -> Mono {
        let p99 = self.writes.get(&node).copied().unwrap_or(WRITE_START_US);
        timeout(p99, self.earliest_answer(node, now))
    }

    /// Adds one read to the hedge budget.
    pub(crate) fn earn_hedge(&mut self) {
        self.credit = (self.credit + 1).min(READS_PER_HEDGE * HEDGES_SAVED_MAX);
    }

    /// Takes one hedge from the budget, if it has one.
    pub(super) fn spend_hedge(&mut self) -> bool {
        let rest = self.credit.checked_sub(READS_PER_HEDGE);
        self.credit = rest.unwrap_or(self.credit);
        rest.is_some()
    }
}

/// max(2 x p99, 20 ms), at most 200 ms.
fn timeout(p99: u64, now: Mono) -> Mono {
    Mono(now.0 + (p99 * 2).clamp(TIMEOUT_MS_MIN * 1_000, REPLICA_TIMEOUT_MS * 1_000))
}

fn update(estimate: &mut u64, sample: u64) {
    let step = (*estimate / 512).max(1);
    if sample > *estimate {
        *estimate = estimate.saturating_add(step * 99).min(sample);
    } else {
        *estimate = estimate.saturating_sub(step).max(FLOOR_US.min(sample));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn about_one_answer_in_a_hundred_is_slower_than_the_estimate() {
        let mut estimate = READ_START_US;
        let mut slower = 0;
        for round in 0_u64..200_000 {
            // 1,000 us mostly, spread evenly, with a tail of 3 %.
            let draw = round.wrapping_mul(2_654_435_761) % 10_000;
            let sample = if draw < 300 { 4_000 + draw * 10 } else { 500 + draw / 10 };
            slower += u64::from(sample > estimate);
            update(&mut estimate, sample);
        }
        assert!((1_000..=4_000).contains(&slower), "{slower} of 200,000 were slower");
    }

    #[test]
    fn timeouts_and_hedges_stay_within_their_bounds() {
        let (node, start) = (NodeId([1; 16]), Mono(5));
        let mut latency = Latency::default();
        for _ in 0..10_000 {
            latency.record_read(node, start, Mono(6));
        }
        assert_eq!(latency.read_timeout(node, start), start.plus_ms(TIMEOUT_MS_MIN));
        for _ in 0..10_000 {
            latency.record_read(node, start, start.plus_ms(5_000));
        }
        assert_eq!(latency.read_timeout(node, start), start.plus_ms(REPLICA_TIMEOUT_MS));
        assert_eq!(latency.hedge_at(node, start), start.plus_ms(HEDGE_MS_MAX));
    }

    #[test]
    fn an_unresponsive_node_is_asked_last_except_for_a_probe_every_half_second() {
        let (one, other) = (NodeId([1; 16]), NodeId([2; 16]));
        let mut latency = Latency::default();
        let order = |latency: &mut Latency, ms| {
            let mut nodes = [one, other];
            latency.demote_unresponsive(&mut nodes, Mono(0).plus_ms(ms));
            nodes
        };
        latency.record_late_read(one, Mono(0), Mono(0));
        latency.record_late_write(one, Mono(0), Mono(0));
        assert_eq!(order(&mut latency, 10), [one, other], "two may be chance");
        latency.record_late_read(one, Mono(0), Mono(0).plus_ms(20));
        assert_eq!(order(&mut latency, 30), [other, one]);
        assert_eq!(order(&mut latency, 519), [other, one]);
        assert_eq!(order(&mut latency, 520), [one, other], "it is tried");
        assert_eq!(order(&mut latency, 530), [other, one], "by one request");
        latency.record_read(one, Mono(0), Mono(0).plus_ms(540));
        assert_eq!(order(&mut latency, 550), [one, other]);
    }

    #[test]
    fn a_node_in_another_site_is_not_late_before_its_round_trip() {
        let (node, start) = (NodeId([1; 16]), Mono(5));
        let round_trips = [(node, 300)].into_iter().collect();
        let mut latency = Latency { round_trips, ..Latency::default() };
        let answered = start.plus_ms(310);
        for _ in 0..10_000 {
            assert!(latency.hedge_at(node, start) > answered);
            assert!(latency.write_timeout(node, start) > answered);
            latency.record_read(node, start, answered);
            latency.record_write(node, start, answered);
        }
        assert_eq!(latency.read_timeout(node, start), start.plus_ms(375 + TIMEOUT_MS_MIN));
    }

    #[test]
    fn a_default_timeout_allows_for_the_jitter_of_round_trips() {
        let timeouts = |round_trip_ms| {
            let round_trips = [(NodeId([1; 16]), round_trip_ms)].into_iter().collect();
            let latency = Latency { round_trips, ..Latency::default() };
            [1_000, 2_000].map(|ms| latency.request_timeout_ms(ms))
        };
        assert_eq!(timeouts(80), [1_000, 2_000]);
        assert_eq!(timeouts(120), [1_500, 2_000]);
        assert_eq!(timeouts(500), [3_500, 3_500]);
    }

    #[test]
    fn hedges_are_at_most_one_read_in_twenty() {
        let mut latency = Latency::default();
        let mut hedges = 0;
        for _ in 0..1_000 {
            latency.earn_hedge();
            hedges += u32::from(latency.spend_hedge());
        }
        assert_eq!(hedges, 1_000 / READS_PER_HEDGE);
    }
}
