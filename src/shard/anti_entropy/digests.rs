//! Digests of clocks: how replicas that are equal find it out without a question.
//!
//! Once nothing has come to a partition for a round, its clock is hashed, and gossip carries these
//! 64 bits to all members. Whoever has the same digest knows the same events. So after a burst of
//! writes, or a restart, no message goes from replica to replica; and where two digests differ of
//! partitions that are at rest, their clocks are compared at once. What changes all the time has no
//! digest, because nobody else would ever have the same.

use super::{Pair, Shard, StepContext, Table};
use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::time::Now;

/// Rounds between two looks for digests to say: what is written every second is said rarely.
const SAY_ROUNDS: u32 = 2;

/// What this replica makes of its own clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Own {
    /// Events that it knew in the last round; `None` = there was none.
    events: Option<u64>,
    /// The digest of its clock, once that has been at rest.
    digest: Option<u64>,
}

impl Shard {
    /// Says the digest of each clock that has come to rest. `true` = some are still to be said.
    pub(super) fn say_digests<T: Table>(&mut self, step: &mut StepContext<'_, T>) -> bool {
        let says = self.partitions.round.is_multiple_of(SAY_ROUNDS);
        let (mut said, mut is_left) = (Vec::new(), false);
        for owned in self.partitions.iter().filter(|owned| owned.is_ready()) {
            let own = self.anti_entropy.own.entry(owned.id()).or_default();
            let events = Some(owned.clock().events());
            let has_moved = own.events != events;
            if has_moved {
                *own = Own { events, digest: None };
            }
            if own.digest.is_none() && (has_moved || !says) {
                is_left = true;
            } else if own.digest.is_none() {
                let digest = owned.clock().digest();
                own.digest = Some(digest);
                said.push(owned.id());
                step.out.digests.push((owned.newest(), (owned.id(), digest)));
            }
        }
        for partition in said {
            let (others, _) = self.others_of(partition);
            for node in others {
                self.weigh(step.now, (partition, node), false);
            }
        }
        is_left
    }

    /// Another node says the digests of some of its partitions.
    pub(in crate::shard) fn on_digests(
        &mut self,
        now: Now,
        node: NodeId,
        digests: &[(PartitionId, u64)],
    ) {
        for &(partition, digest) in digests {
            let is_member =
                self.replica_set(partition).is_some_and(|replica_set| replica_set.contains(&node));
            if is_member && self.partitions.owned(partition).is_some() {
                self.anti_entropy.pairs.entry((partition, node)).or_default().said = Some(digest);
                self.weigh(now, (partition, node), true);
            }
        }
    }

    /// Compares what another member said with the own digest, if there is one now.
    fn weigh(&mut self, now: Now, pair: Pair, is_news: bool) {
        let (partition, _) = pair;
        let Some(owned) = self.partitions.owned(partition).filter(|owned| owned.is_ready()) else {
            return;
        };
        let events = owned.clock().events();
        let own = self.anti_entropy.own.get(&partition).filter(|own| own.events == Some(events));
        let standing = self.anti_entropy.pairs.entry(pair).or_default();
        let Some((mine, theirs)) = own.and_then(|own| own.digest).zip(standing.said) else {
            return;
        };
        if mine == theirs {
            sometimes!("replicas found out by gossip that they are equal");
            self.on_equal(now, pair);
        } else if is_news {
            standing.due = Some(now.mono);
            self.anti_entropy.wake(now.mono);
        }
    }
}
