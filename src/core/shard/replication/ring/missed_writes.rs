//! Whether a replica that has returned has the writes that it missed.
//!
//! The first clock of each other replica is a goal. Later writes reach the replica directly and
//! raise no goal, so a catch-up ends under steady writes too.

use std::collections::BTreeMap;

use crate::causality::{NodeId, PartitionClock};
use crate::shard::view::ShardView;
use crate::time::Mono;

/// How long the clocks are awaited, in milliseconds. A rebuilding or stalled replica sends none.
const WAIT_MS: u64 = 2_000;

/// What one replica has learned since its node started or was last in a minority.
#[derive(Debug, Default)]
pub(super) struct MissedWrites {
    /// When this shard began to ask for clocks.
    since: Option<Mono>,
    /// The goal from each replica that has answered; `None` once it is reached.
    goals: BTreeMap<NodeId, Option<PartitionClock>>,
    /// Whether no clock is awaited and no goal is open.
    pub(super) are_received: bool,
}

impl MissedWrites {
    pub(super) fn on_clock(&mut self, from: NodeId, own: &PartitionClock, theirs: &PartitionClock) {
        if self.goals.get(&from).is_some_and(Option::is_none) {
            return;
        }
        if own.includes(theirs) {
            self.goals.insert(from, None);
        } else {
            self.goals.entry(from).or_insert_with(|| Some(theirs.clone()));
            self.are_received = false;
        }
    }

    /// Closes the goals that are reached, and forgets those that no reachable peer can supply.
    pub(super) fn advance(&mut self, own: &PartitionClock, peers: &[NodeId], now: Mono) {
        self.since.get_or_insert(now);
        self.goals.retain(|node, goal| {
            goal.take_if(|goal| own.includes(goal));
            goal.is_none() || peers.contains(node)
        });
        self.are_received = self.goals.values().all(Option::is_none)
            && !peers.iter().any(|&peer| self.awaits(peer, now));
    }

    /// Whether a peer should be asked for its clock.
    pub(super) fn awaits(&self, peer: NodeId, now: Mono) -> bool {
        !self.goals.contains_key(&peer)
            && self.since.is_some_and(|since| now.ms_since(since) < WAIT_MS)
    }
}

/// Whether this node reaches less than half of its site, and so has to catch up afterwards. The
/// larger side of a split does not, nor does a whole site, or no node would pass a rollout's check.
pub(super) fn is_in_minority(view: &ShardView) -> bool {
    let Some(layout) = view.layout() else { return false };
    let site = layout.roles.keys().copied().filter(|&node| view.is_near(node));
    2 * site.clone().filter(|&node| view.is_me(node) || view.reaches(node)).count() < site.count()
}
