//! Decides when the old actors of a node are retired (`causality/retirement.rs`).
//!
//! Each node retires its own, once every other holder of the partition has shown exactly the same
//! events of them. The others take the entry over from its clock.

use super::{AntiEntropy, Pair};
use crate::causality::{Dot, PartitionClock};
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::planted::{ExtraBug, planted};
use crate::shard::calls::Context;
use crate::shard::replica::{Condition, Duty, Partition};

impl AntiEntropy {
    /// Retires this node's old actors wherever all holders agree on their events.
    pub(crate) fn retire_actors(&mut self, cx: &mut Context<'_>) {
        if !may_retire(cx) {
            return;
        }
        let due = cx.partitions.iter().filter_map(|it| Some((it.id(), next_retirement(it)?)));
        for (partition, retirement) in due.collect::<Vec<_>>() {
            let mut others = cx.view.holders(partition);
            others.retain(|node| !cx.view.is_me(*node));
            let agrees = |node: &_| {
                let peer = self.pairs.get(&(partition, *node));
                peer.is_some_and(|peer| peer.agreed_retirement == Some(retirement))
            };
            if others.iter().all(agrees) || planted(ExtraBug::ActorsRetiredAlone) {
                sometimes!("old actors were retired");
                self.retire(cx, partition, retirement);
                for node in others {
                    self.pairs.entry((partition, node)).or_default().equal = None;
                    self.send_clock(cx, (partition, node), true);
                }
            }
        }
    }

    /// Takes over the retirements in a peer's clock, and notes whether it agrees on the next one.
    pub(super) fn compare_retirements(
        &mut self,
        cx: &mut Context<'_>,
        pair: Pair,
        theirs: &PartitionClock,
    ) {
        for retirement in theirs.retirements() {
            let is_due = cx
                .partitions
                .able_to(Duty::Purge, pair.0)
                .map(Partition::clock)
                .is_some_and(|ours| {
                    !ours.is_retired(retirement.actor)
                        && (ours.has_events_of(retirement) || planted(ExtraBug::ActorsRetiredAlone))
                });
            if is_due && may_retire(cx) {
                self.retire(cx, pair.0, retirement);
            }
        }
        let Some(owned) = cx.partitions.owned(pair.0) else { return };
        let is_agreed = |retirement: &Dot| {
            let [ours, theirs] = [owned.clock(), theirs].map(|it| it.until(retirement.actor));
            ours.includes(&theirs) && theirs.includes(&ours)
        };
        self.pairs.entry(pair).or_default().agreed_retirement =
            next_retirement(owned).filter(is_agreed);
    }

    fn retire(&mut self, cx: &mut Context<'_>, id: PartitionId, retirement: Dot) {
        cx.partitions.retire(cx.table, id, retirement);
        // The digest changes although the number of events does not.
        self.own.remove(&id);
        cx.repairs.wake(cx.now.mono);
    }
}

/// The entry that this node would put in place of its old actors.
pub(super) fn next_retirement(owned: &Partition) -> Option<Dot> {
    let current = owned.last_minted().0.filter(|_| owned.may(Duty::Purge))?;
    owned.clock().retirement_before(current)
}

fn may_retire(cx: &Context<'_>) -> bool {
    cx.view.has_level_4() && !cx.is(Condition::DiskFull)
}
