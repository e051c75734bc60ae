//! Which replicas of a partition still lack writes from an outage, and so do not count as copies.
//!
//! Both sides of a split can take writes, so this replica compares clocks with each peer that it
//! meets again. The first two clocks become each other's goals. Later writes reach both replicas
//! directly and raise no goal, so the comparison ends under steady writes too. Only a full replica
//! goes on missing writes, and its goal rises with each clock.

use std::collections::BTreeMap;

use crate::causality::{NodeId, PartitionClock};
use crate::cluster::ring::Lag;
use crate::shard::calls::Context;
use crate::shard::replica::Duty;
use crate::time::Mono;

/// How long a peer is asked in vain, in milliseconds. A rebuilding or stalled replica sends no
/// clock, and reports its condition itself.
const SILENCE_MS_MAX: u64 = 5_000;

/// The comparison with each peer that has sent a clock.
#[derive(Debug, Default)]
pub(super) struct Comparisons(BTreeMap<NodeId, Comparison>);

#[derive(Debug)]
enum Comparison {
    Unreachable,
    /// The peer is reachable again, and has sent no clock yet.
    Returned {
        at: Mono,
    },
    /// A goal is `None` once it is reached.
    Open {
        own_goal: Option<PartitionClock>,
        peer_goal: Option<PartitionClock>,
        heard_at: Mono,
    },
    Finished,
}

impl Comparisons {
    /// Takes a peer's clock. Returns whether the lagging replicas may have changed.
    pub(super) fn on_clock(
        &mut self,
        cx: &Context<'_>,
        peer: NodeId,
        own: &PartitionClock,
        theirs: &PartitionClock,
    ) -> bool {
        let before = self.0.remove(&peer);
        let was_finished = matches!(before, Some(Comparison::Finished));
        let (mut own_goal, mut peer_goal) = match before {
            Some(Comparison::Finished) => (None, None),
            Some(Comparison::Open { own_goal, peer_goal, .. }) => (own_goal, peer_goal),
            Some(Comparison::Unreachable | Comparison::Returned { .. }) | None => {
                (Some(theirs.clone()), Some(own.clone()))
            }
        };
        if !cx.may(Duty::StoreValues) {
            own_goal = Some(theirs.clone());
        }
        if cx.is_full(peer) {
            peer_goal = Some(own.clone());
        }
        own_goal.take_if(|goal| own.includes(goal));
        peer_goal.take_if(|goal| theirs.includes(goal));
        let is_open = own_goal.is_some() || peer_goal.is_some();
        let open = Comparison::Open { own_goal, peer_goal, heard_at: cx.now.mono };
        self.0.insert(peer, if is_open { open } else { Comparison::Finished });
        is_open || !was_finished
    }

    /// Notes which peers are reachable, and forgets the silent ones and former replicas. Returns
    /// whether a peer has just returned.
    pub(super) fn advance(&mut self, cx: &Context<'_>, replicas: &[NodeId]) -> bool {
        let (now, mut has_returned) = (cx.now.mono, false);
        self.0.retain(|peer, comparison| {
            match *comparison {
                _ if !cx.view.reaches(*peer) => *comparison = Comparison::Unreachable,
                Comparison::Unreachable => {
                    (*comparison, has_returned) = (Comparison::Returned { at: now }, true);
                }
                Comparison::Returned { at } | Comparison::Open { heard_at: at, .. }
                    if now.ms_since(at) >= SILENCE_MS_MAX =>
                {
                    return false;
                }
                Comparison::Returned { .. } | Comparison::Open { .. } | Comparison::Finished => {}
            }
            replicas.contains(peer)
        });
        has_returned
    }

    /// The peers to ask for their clocks.
    pub(super) fn awaited(&self) -> impl Iterator<Item = NodeId> {
        self.0.iter().filter_map(|(&peer, comparison)| {
            matches!(comparison, Comparison::Returned { .. } | Comparison::Open { .. })
                .then_some(peer)
        })
    }

    /// Adds the replicas that lack writes, or may, to `lagging`.
    pub(super) fn report(&self, cx: &Context<'_>, lagging: &mut BTreeMap<NodeId, Lag>) {
        let entry = |node| (node, if cx.is_full(node) { Lag::Full } else { Lag::Repairing });
        for (&peer, comparison) in &self.0 {
            match comparison {
                Comparison::Unreachable => lagging.extend([(peer, Lag::Unreachable)]),
                Comparison::Returned { .. } => lagging.extend([entry(peer)]),
                Comparison::Open { own_goal, peer_goal, .. } => {
                    lagging.extend(cx.view.me().filter(|_| own_goal.is_some()).map(entry));
                    lagging.extend(peer_goal.is_some().then(|| entry(peer)));
                }
                Comparison::Finished => {}
            }
        }
    }
}
