//! Partition ownership: derives from the cluster view which partitions this shard owns and whether
//! it may serve them.

use std::collections::BTreeMap;

use super::ring::{Rebuilds, Ring};
use super::{AntiEntropy, BatchLocks, holds, undo};
use crate::causality::{Actor, NodeId, PartitionClock};
use crate::cluster::ring::Stage;
use crate::cluster::{Layout, RollbackStatus, View};
use crate::hash::PartitionId;
use crate::limits::DOT_LOG_ENTRIES_MIN;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::Context;
use crate::shard::replica::partition::State;
use crate::shard::replica::partition::dot_log::DotLog;
use crate::shard::replica::partition::stability::Stability;
use crate::shard::replica::{Duty, Partition};

/// What a shard needs to know when it takes a partition over.
#[derive(Debug)]
pub(crate) struct Ownership {
    /// The clocks that the WAL holds of partitions that are not Ready here.
    recovered: BTreeMap<PartitionId, PartitionClock>,
    /// Records of unknown keys were lost, so every partition starts by rebuilding.
    rebuilding: bool,
    /// The partitions that have already been rebuilt since that loss.
    pub(crate) rebuilds: Rebuilds,
    loss: Option<DataLoss>,
    /// The data directory is marked as restored, so its rebuild asks every other holder.
    pub(crate) is_restored: bool,
    /// The last dot minted in each partition that was given up, in case it comes back.
    minted: BTreeMap<PartitionId, (Option<Actor>, u64)>,
    /// The clocks of the partitions that were Ready when they were given up. These clocks complete
    /// the contexts of the remaining records.
    pub(crate) last_clocks: BTreeMap<PartitionId, PartitionClock>,
}

/// A rollback of this node's disk, after which its partitions are rebuilt.
#[derive(Clone, Copy, Debug)]
struct DataLoss {
    /// The actor epoch in which the node learned of the rollback.
    since: u32,
    is_rebuilt: bool,
}

impl Ownership {
    pub(crate) fn new(
        recovered: BTreeMap<PartitionId, PartitionClock>,
        rebuilding: bool,
        rebuilds: Rebuilds,
    ) -> Self {
        let (minted, last_clocks) = Default::default();
        Self {
            recovered,
            rebuilding,
            rebuilds,
            loss: None,
            is_restored: false,
            minted,
            last_clocks,
        }
    }

    /// All events that the WAL claims of a partition that is not owned.
    pub(crate) fn stored_clock(&self, id: PartitionId) -> PartitionClock {
        self.recovered.get(&id).cloned().unwrap_or_default()
    }

    /// Whether the WAL claims events of any partition that is not owned.
    pub(crate) fn has_stored_events(&self) -> bool {
        self.recovered.values().any(|clock| !clock.is_empty())
    }

    /// Makes the owned partitions those of the layout. If the node has just detected data loss, the
    /// partitions that it already owns start rebuilding.
    pub(crate) fn own_partitions(
        &mut self,
        cx: &mut Context<'_>,
        locks: &BatchLocks,
        anti_entropy: &mut AntiEntropy,
        ring: &mut Ring,
        is_lost: bool,
        is_first_layout: bool,
    ) {
        let Some(view) = cx.view.get() else { return };
        let Some(layout) = view.layout.as_deref() else { return };
        ring.transfers.recover(layout.partitions);
        cx.partitions.is_settling = false;
        for id in layout.partition_ids() {
            if !cx.partitions.belongs_here(id) {
                continue;
            }
            let holds = layout.holds(view.me, id);
            // The only replica of a partition has no peer to rebuild from, so its surviving data
            // counts.
            let is_alone = cx.view.replicas(id) == [view.me];
            let is_gained = layout.stage() == Some(Stage::Joint) && !cx.view.serves(id);
            let is_outdated =
                |owned: &Partition| !holds || is_gained && owned.since != layout.ring_epoch();
            if cx.partitions.owned(id).is_some_and(is_outdated) {
                self.release(cx, locks, anti_entropy, id);
            }
            let Some(owned) = cx.partitions.owned(id) else {
                if holds {
                    let was_here = if is_gained {
                        ring.transfers.is_done(id, layout.ring_epoch())
                    } else {
                        is_first_layout
                    };
                    let is_complete = is_alone || was_here && self.has_complete_wal(id, layout);
                    self.take_over(cx, anti_entropy, view, layout, id, is_complete);
                }
                continue;
            };
            if is_alone && owned.is_rebuilding() {
                cx.partitions.adopt(cx.table, id, &self.stored_clock(id));
            } else if is_lost && !is_alone {
                let dot_log = new_dot_log(anti_entropy, view, layout, id);
                let owned = cx.partitions.owned_mut(id).expect("it is owned, see above");
                self.recovered.entry(id).or_default().join(owned.clock());
                owned.forget(dot_log);
            }
        }
        let asks_all = self.is_restored && self.loss.is_some_and(|loss| !loss.is_rebuilt);
        for owned in cx.partitions.iter_mut() {
            if asks_all {
                owned.rebuild_from_all_holders();
            }
            owned.set_checking_rollback(view.recall == RollbackStatus::Asking);
        }
        cx.partitions.open(view.actor);
    }

    /// Gives up the partitions that batches kept locked.
    pub(crate) fn retry(
        &mut self,
        cx: &mut Context<'_>,
        locks: &BatchLocks,
        anti_entropy: &mut AntiEntropy,
        ring: &mut Ring,
    ) {
        if cx.partitions.is_settling {
            self.own_partitions(cx, locks, anti_entropy, ring, false, false);
            cx.repairs.wake(cx.now.mono);
            self.report_rebuilt(cx);
        }
    }

    /// Whether the WAL holds everything that its clock of a partition covers.
    fn has_complete_wal(&self, id: PartitionId, layout: &Layout) -> bool {
        let is_healing = self.loss.is_some_and(|loss| !loss.is_rebuilt);
        let is_rebuilt = self.rebuilding && self.rebuilds.is_done(id, layout.partitions);
        sometimes!("a restart skipped a rebuild that was done", is_rebuilt);
        if planted(Bug::RebuildingAnswers) {
            return true;
        }
        (!self.rebuilding || is_rebuilt) && !is_healing
    }

    /// Spares the next start a rebuild of a partition that was just copied from `sources`. That
    /// start trusts the clock in the WAL, so no other holder may have an event that only that clock
    /// covers.
    pub(crate) fn on_keys_copied(
        &mut self,
        cx: &mut Context<'_>,
        id: PartitionId,
        sources: &[NodeId],
    ) {
        let is_covered = cx
            .partitions
            .able_to(Duty::BeSource, id)
            .is_some_and(|owned| owned.clock().includes(&self.stored_clock(id)));
        let is_heard = |node: &NodeId| cx.view.is_me(*node) || sources.contains(node);
        let was_unverified = cx.partitions.owned_mut(id).is_some_and(Partition::end_verification);
        if self.rebuilding
            && (is_covered && !was_unverified || cx.view.holders(id).iter().all(is_heard))
        {
            self.rebuilds.finish(cx, id, is_covered);
        }
    }

    fn take_over(
        &mut self,
        cx: &mut Context<'_>,
        anti_entropy: &AntiEntropy,
        view: &View,
        layout: &Layout,
        id: PartitionId,
        is_complete: bool,
    ) {
        let former_clock = self.last_clocks.remove(&id);
        let (state, mut clock) = if is_complete {
            let is_unverified = self.rebuilding
                && cx.view.holders(id).len() > 1
                && self.rebuilds.lacks_events(id, layout.partitions);
            let state = if is_unverified { State::Unverified } else { State::Ready };
            (state, self.recovered.remove(&id).unwrap_or_default())
        } else {
            let claimed = self.recovered.get(&id).filter(|_| layout.must_receive(view.me, id));
            (State::rebuilding(former_clock, claimed.cloned()), PartitionClock::new())
        };
        if planted(Bug::SealedActorDropped) {
            clock = clock.without_sealed();
        }
        let mut dot_log = new_dot_log(anti_entropy, view, layout, id);
        if !clock.is_empty() {
            dot_log.mark_incomplete();
        }
        let mut partition = Partition::new(id, clock, state, dot_log);
        partition.since = layout.ring_epoch();
        if let Some(last) = self.minted.remove(&id) {
            partition.resume_minting(last);
        }
        cx.partitions.own(partition);
        undo::open(cx, id);
        holds::recovery::begin(cx, id);
    }

    /// Stops serving a partition. Its records stay until they are purged.
    fn release(
        &mut self,
        cx: &mut Context<'_>,
        locks: &BatchLocks,
        anti_entropy: &mut AntiEntropy,
        id: PartitionId,
    ) {
        if locks.has_keys_of(id) {
            cx.partitions.is_settling = true;
            return;
        }
        let Some(partition) = cx.partitions.disown(id) else { return };
        self.recovered.entry(id).or_default().join(partition.clock());
        self.minted.insert(id, partition.last_minted());
        self.last_clocks
            .extend(partition.may(Duty::BeSource).then(|| (id, partition.clock().clone())));
        anti_entropy.forget(id);
    }

    /// Whether the node has just learned that its disk was rolled back, so that its partitions must
    /// be rebuilt.
    pub(crate) fn notice_data_loss(&mut self, view: &View) -> bool {
        let RollbackStatus::Lost { since } = view.recall else { return false };
        if view.layout.is_none() || self.loss.is_some_and(|loss| loss.since == since) {
            return false;
        }
        self.loss = Some(DataLoss { since, is_rebuilt: false });
        true
    }

    /// Reports once that all partitions have been rebuilt after a rollback.
    pub(crate) fn report_rebuilt(&mut self, cx: &mut Context<'_>) {
        let Some(DataLoss { since, is_rebuilt: false }) = self.loss else { return };
        if cx.partitions.iter().all(|owned| !owned.is_rebuilding()) {
            let depends_on = cx.partitions.iter().map(Partition::newest).max();
            cx.out.rebuilt.push((depends_on.unwrap_or_default(), since));
            self.loss = Some(DataLoss { since, is_rebuilt: true });
        }
    }
}

fn new_dot_log(
    anti_entropy: &AntiEntropy,
    view: &View,
    layout: &Layout,
    id: PartitionId,
) -> DotLog {
    let dots_named = anti_entropy.config.dots_named;
    let share = dots_named / usize::from(layout.partitions);
    DotLog::new(&layout.holders(id), view.me, share.max(DOT_LOG_ENTRIES_MIN.min(dots_named)))
}

/// Replicas are numbered by their position among the holders of a partition, so what was known
/// about each is forgotten when the holders change.
pub(crate) fn renumber_replicas(
    cx: &mut Context<'_>,
    anti_entropy: &mut AntiEntropy,
    before: &Layout,
) {
    let Some(view) = cx.view.get() else { return };
    let Some(layout) = view.layout.as_deref() else { return };
    for owned in cx.partitions.iter_mut() {
        let holders = layout.holders(owned.id());
        if holders != before.holders(owned.id()) {
            owned.dot_log.renumber(&holders, view.me);
            owned.retries.restart_check();
            owned.stability = Stability::default();
            anti_entropy.forget(owned.id());
        }
    }
}
