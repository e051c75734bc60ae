//! Decides when the old actors of a node are retired (`causality/retirement.rs`).
//!
//! Each node retires its own, once every other holder of the partition has shown exactly the same
//! events of them. The others take the entry over from its clock. Each holder must also know a
//! later actor, because until then it would accept a delayed write that its leader has lost
//! (`write/early.rs`). The first replica of a partition does the same for all actors of a departed
//! member, once none of their writes can arrive any more (`ring/departures.rs`).
//!
//! The ordinary exchange of clocks usually shows that. But it takes many seconds to reach every
//! partition and starts again after each restart. So a node asks at once about the partitions in
//! which it has several old actors.

use super::{AntiEntropy, Pair, RETRY_MS};
use crate::causality::{Dot, NodeId, PartitionClock};
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::Context;
use crate::shard::replica::{Condition, Duty, Partition};

/// A retirement is overdue if it replaces so many entries, because an earlier start has missed one.
const OVERDUE_ENTRIES: usize = 3;
/// The most partitions with an overdue retirement whose holders are asked in one round.
const OVERDUE_PARTITIONS_MAX: usize = 1_024;

impl AntiEntropy {
    /// Retires old actors wherever all holders agree on their events.
    pub(crate) fn retire_actors(&mut self, cx: &mut Context<'_>) {
        if cx.is(Condition::DiskFull) {
            return;
        }
        let due =
            cx.partitions.iter().filter_map(|owned| Some((owned.id(), next_retirement(owned)?)));
        let mut asked = 0;
        for (partition, retirement) in due.collect::<Vec<_>>() {
            let mut others = cx.view.holders(partition);
            others.retain(|node| !cx.view.is_me(*node));
            let agrees = |node: &NodeId| {
                let peer = self.pairs.get(&(partition, *node));
                peer.is_some_and(|peer| peer.agreed_retirement == Some(retirement))
            };
            let mut all_agree = others.iter().all(agrees);
            if planted(Bug::ActorsRetiredAlone) {
                all_agree = true;
            }
            if all_agree {
                sometimes!("old actors were retired");
                let is_own = cx.view.me().is_some_and(|me| me.tag() == retirement.actor.tag());
                sometimes!("the actors of a departed member were retired", !is_own);
                self.retire(cx, partition, retirement);
                for node in others {
                    self.pairs.entry((partition, node)).or_default().equal = None;
                    self.send_clock(cx, (partition, node), true);
                }
            } else if asked < OVERDUE_PARTITIONS_MAX && is_overdue(cx, partition, retirement) {
                others.retain(|node| !agrees(node));
                asked += usize::from(self.ask_for_clocks(cx, partition, &others));
            }
        }
    }

    /// Exchanges clocks with those of `holders` that were not just asked, if all can be reached.
    /// Returns whether it has asked any.
    pub(super) fn ask_for_clocks(
        &mut self,
        cx: &mut Context<'_>,
        id: PartitionId,
        holders: &[NodeId],
    ) -> bool {
        if !holders.iter().all(|&node| cx.view.reaches(node)) {
            return false;
        }
        let mut has_asked = false;
        for &node in holders {
            let compared = self.pairs.get(&(id, node)).and_then(|peer| peer.compared);
            if compared.is_none_or(|at| at.plus_ms(RETRY_MS) <= cx.now.mono) {
                self.send_clock(cx, (id, node), true);
                has_asked = true;
            }
        }
        has_asked
    }

    /// Takes over the retirements in a peer's clock, and notes whether it agrees on the next one.
    pub(super) fn compare_retirements(
        &mut self,
        cx: &mut Context<'_>,
        pair: Pair,
        theirs: &PartitionClock,
    ) {
        for retirement in theirs.retirements() {
            let is_due =
                cx.partitions.able_to(Duty::Purge, pair.0).map(Partition::clock).is_some_and(
                    |ours| {
                        if planted(Bug::ActorsRetiredAlone) {
                            return !ours.is_retired(retirement.actor);
                        }
                        !ours.is_retired(retirement.actor) && ours.has_events_of(retirement)
                    },
                );
            if is_due && !cx.is(Condition::DiskFull) {
                self.retire(cx, pair.0, retirement);
            }
        }
        let Some(owned) = cx.partitions.owned(pair.0) else { return };
        let is_agreed = |retirement: &Dot| {
            let is_over = theirs.has_successor_of(retirement.actor)
                || owned.departed.contains(&retirement.actor.tag());
            let [ours, theirs] = [owned.clock(), theirs].map(|clock| clock.until(retirement.actor));
            is_over && ours.includes(&theirs) && theirs.includes(&ours)
        };
        let agreed = next_retirement(owned).filter(is_agreed);
        let peer = self.pairs.entry(pair).or_default();
        if agreed.is_some() && agreed != peer.agreed_retirement {
            cx.repairs.wake(cx.now.mono);
        }
        peer.agreed_retirement = agreed;
    }

    fn retire(&mut self, cx: &mut Context<'_>, id: PartitionId, retirement: Dot) {
        cx.partitions.retire(cx.table, id, retirement);
        // The digest changes although the number of events does not.
        self.own.remove(&id);
        cx.repairs.wake(cx.now.mono);
    }
}

/// The entry that this node would put in place of its old actors, or of a departed member's.
pub(super) fn next_retirement(owned: &Partition) -> Option<Dot> {
    let current = owned.last_minted().0.filter(|_| owned.may(Duty::Purge))?;
    let departure = || owned.departed.iter().find_map(|&node| owned.clock().retirement_of(node));
    owned.clock().retirement_before(current).or_else(departure)
}

fn is_overdue(cx: &Context<'_>, id: PartitionId, retirement: Dot) -> bool {
    let owned = cx.partitions.owned(id);
    owned.is_some_and(|owned| owned.clock().until(retirement.actor).actors() >= OVERDUE_ENTRIES)
}
