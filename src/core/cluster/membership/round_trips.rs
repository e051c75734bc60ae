//! Round-trip times to the members of other sites, by which timeouts are extended.
//!
//! The comparison of clocks supplies a sample every two seconds. An estimate is the lower of the
//! last two, so one pause of either node changes nothing. Members of this node's own site have no
//! estimate, and so a cluster without sites keeps its fixed timeouts.
//!
//! An estimate is at most 500 ms, and timeouts allow a quarter more.
//!
//! | timeout | grows by |
//! | --- | --- |
//! | hedging a read, asking another replica, resending a log entry | one round trip |
//! | finding a node unreachable, electing a primary, a layout proposal | two round trips |
//! | asking another replica to lead a log | six round trips |
//!
//! A command that needs the log can take six round trips, and a transaction that deletes across
//! partitions nine. So the default timeout of a request, 1 s for reads and 2 s for writes, is
//! raised to ten round trips to the farthest site, up to 3.5 s. A timeout that the client sets does
//! not grow.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::causality::NodeId;

/// The estimate for a link that has not been measured yet, in milliseconds.
const ASSUMED_MS: u64 = 150;
/// The highest estimate, in milliseconds. A slower answer shows congestion, not distance.
const ESTIMATE_MS_MAX: u64 = 500;

/// How long other members take to answer. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoundTrips {
    /// The estimates for the reachable members of other sites, in milliseconds.
    far: Arc<BTreeMap<NodeId, u64>>,
    /// The slow members of this site (`slowness.rs`).
    pub(crate) slow: Vec<NodeId>,
}

/// The last two samples of one link, in milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Samples([Option<u64>; 2]);

impl RoundTrips {
    pub(crate) fn get(&self, node: NodeId) -> Option<u64> {
        self.far.get(&node).copied()
    }

    /// How much longer than a near node this one may take to answer: its round-trip time, and a
    /// quarter more for jitter. 0 within a site.
    #[inline]
    pub(crate) fn allowance_ms(&self, node: NodeId) -> u64 {
        self.get(node).map_or(0, with_jitter)
    }

    /// Whether no node needs an allowance.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.far.is_empty()
    }

    /// The allowance of the farthest of these nodes.
    pub(crate) fn farthest_ms(&self, nodes: impl IntoIterator<Item = NodeId>) -> u64 {
        if self.far.is_empty() {
            return 0;
        }
        nodes.into_iter().map(|node| self.allowance_ms(node)).max().unwrap_or(0)
    }

    /// The allowance of the farthest member.
    #[inline(always)]
    pub(crate) fn longest_ms(&self) -> u64 {
        if self.far.is_empty() {
            return 0;
        }
        self.far.values().max().map_or(0, |&ms| with_jitter(ms))
    }
}

impl FromIterator<(NodeId, u64)> for RoundTrips {
    fn from_iter<I: IntoIterator<Item = (NodeId, u64)>>(estimates: I) -> Self {
        Self { far: Arc::new(estimates.into_iter().collect()), slow: Vec::new() }
    }
}

impl Samples {
    pub(super) fn add(&mut self, ms: u64) {
        self.0 = [Some(ms), self.0[0]];
    }

    pub(super) fn estimate_ms(self) -> u64 {
        self.0.into_iter().flatten().min().map_or(ASSUMED_MS, |ms| ms.min(ESTIMATE_MS_MAX))
    }
}

fn with_jitter(ms: u64) -> u64 {
    ms + ms / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_estimate_ignores_one_slow_answer_and_follows_two() {
        let mut samples = Samples::default();
        assert_eq!(samples.estimate_ms(), ASSUMED_MS);
        let estimates = [80, 1_900, 82, 200, 210, 1_900, 1_900, 40].map(|ms| {
            samples.add(ms);
            samples.estimate_ms()
        });
        assert_eq!(estimates, [80, 80, 82, 82, 200, 210, ESTIMATE_MS_MAX, 40]);
    }
}
