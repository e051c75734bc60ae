//! Replica lag: the writes of this shard that other replicas lack, for STATUS and the metrics.
//!
//! Writes to a replica that answers are presumed to arrive until its clock shows otherwise. Those
//! that are made while it does not answer count as missing.

use super::AntiEntropy;
use crate::shard::calls::Context;
use crate::shard::replica::Duty;

/// Replica lag: how far the other replicas are behind this shard or node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Divergence {
    /// Number of partitions in which another replica is behind.
    pub partitions: u64,
    /// Number of events that other replicas lack.
    pub events: u64,
    /// The rate at which that number shrinks, in events per second.
    pub healed_per_s: u64,
}

/// The lag of one other replica of a partition.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PeerLag {
    /// The events that the peer lacks, apart from those that are on their way.
    missing: u64,
    /// This replica's number of events at the last count, if the peer did not answer then.
    silent_at: Option<u64>,
}

impl PeerLag {
    /// Records that the peer was found to lack `missing` of `events`. Returns the former lag.
    pub(super) fn reset(&mut self, missing: u64, events: u64) -> u64 {
        self.silent_at = self.silent_at.map(|_| events);
        std::mem::replace(&mut self.missing, missing)
    }
}

impl AntiEntropy {
    /// Adds the new events to the lag of each replica that did not answer, and returns the totals.
    /// It also runs for each new view, so that an absence is counted from its start to its end.
    pub(crate) fn count_lag(&mut self, cx: &Context<'_>) -> Divergence {
        let mut found = Divergence::default();
        for owned in cx.partitions.iter().filter(|owned| owned.may(Duty::BeSource)) {
            let mut missing = 0;
            for node in cx.view.holders(owned.id()) {
                let Some(peer) = self.pairs.get_mut(&(owned.id(), node)) else { continue };
                if let Some(before) = peer.lag.silent_at.take() {
                    peer.lag.missing += owned.clock().events().saturating_sub(before);
                }
                if !cx.view.reaches(node) || peer.clock_delay.is_overdue(cx.partitions.round) {
                    peer.lag.silent_at = Some(owned.clock().events());
                }
                missing += peer.lag.missing;
            }
            found.partitions += u64::from(missing > 0);
            found.events += missing;
        }
        found
    }

    /// Updates the lag that is reported, and the rate of its repair.
    pub(super) fn measure(&mut self, cx: &Context<'_>) {
        let (before, mut found) = (self.divergence, self.count_lag(cx));
        if found.events > 0 {
            let passed_ms = cx.now.mono.ms_since(self.measured).max(1);
            let healed = before.events.saturating_sub(found.events);
            // Smoothed over several rounds, for display.
            found.healed_per_s = (3 * before.healed_per_s + healed * 1_000 / passed_ms) / 4;
        }
        self.divergence = found;
        self.measured = cx.now.mono;
    }
}
