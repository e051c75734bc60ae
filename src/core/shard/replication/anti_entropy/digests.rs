//! Clock digests, which let equal replicas detect that without exchanging messages.
//!
//! When a partition has been idle for one round, its clock is hashed, and gossip carries the 64-bit
//! digest to all members. Equal digests mean equal sets of events, so a burst of writes or a
//! restart causes no replica-to-replica traffic. If the digests of idle partitions differ, their
//! clocks are compared at once. A busy partition has no digest, because no other replica would ever
//! match it.

use super::{AntiEntropy, Pair};
use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::shard::calls::Context;
use crate::shard::replica::Duty;

/// Rounds between publications, so that a partition written every second is rarely published.
const PUBLISH_ROUNDS: u32 = 2;

/// The digest state of one local partition clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OwnDigest {
    /// The clock's event count in the previous round; `None` before the first round.
    events: Option<u64>,
    /// The clock's digest, once the clock is idle.
    digest: Option<u64>,
}

impl AntiEntropy {
    /// Publishes the digest of each clock that has become idle. Returns whether any remain
    /// unpublished.
    pub(super) fn publish_digests(&mut self, cx: &mut Context<'_>) -> bool {
        let publishes = cx.partitions.round.is_multiple_of(PUBLISH_ROUNDS);
        let (mut published, mut has_unpublished) = (Vec::new(), false);
        for owned in cx.partitions.iter().filter(|owned| owned.may(Duty::BeSource)) {
            let own = self.own.entry(owned.id()).or_default();
            let events = Some(owned.clock().events());
            let has_moved = own.events != events;
            if has_moved {
                *own = OwnDigest { events, digest: None };
            }
            if own.digest.is_none() && (has_moved || !publishes) {
                has_unpublished = true;
            } else if own.digest.is_none() {
                let digest = owned.clock().digest();
                own.digest = Some(digest);
                published.push(owned.id());
                cx.out.digests.push((owned.newest(), (owned.id(), digest)));
            }
        }
        for partition in published {
            let (others, _) = super::reachable_peers(cx.view, partition);
            for node in others {
                self.compare_digests(cx, (partition, node), false);
            }
        }
        has_unpublished
    }

    /// Records the digests that another node gossiped.
    // `benches/counts.py` finds periodic work by its name.
    #[inline(never)]
    pub(crate) fn on_digests(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeId,
        digests: &[(PartitionId, u64)],
    ) {
        for &(partition, digest) in digests {
            let is_member = cx.view.holders(partition).contains(&node);
            if is_member && cx.partitions.owned(partition).is_some() {
                self.pairs.entry((partition, node)).or_default().gossiped = Some(digest);
                self.compare_digests(cx, (partition, node), true);
            }
        }
    }

    /// Compares a peer's digest with the local one, if both are current.
    fn compare_digests(&mut self, cx: &mut Context<'_>, pair: Pair, is_news: bool) {
        let (partition, _) = pair;
        let Some(owned) = cx.partitions.able_to(Duty::BeSource, partition) else {
            return;
        };
        let events = owned.clock().events();
        let own = self.own.get(&partition).filter(|own| own.events == Some(events));
        let peer_state = self.pairs.entry(pair).or_default();
        let Some((mine, theirs)) = own.and_then(|own| own.digest).zip(peer_state.gossiped) else {
            return;
        };
        if mine == theirs {
            sometimes!("gossiped digests showed that replicas are equal");
            self.on_equal(cx, pair);
        } else if is_news || peer_state.is_rebuilding {
            // A peer that was not ready at the last exchange may have missed a retirement, which
            // changes no number of events, and have found itself equal by an older digest.
            peer_state.equal.take_if(|_| peer_state.is_rebuilding);
            peer_state.due = Some(cx.now.mono);
            cx.repairs.wake(cx.now.mono);
        }
    }
}
