//! Partition ownership: derives from the cluster view which partitions this shard owns and whether
//! it may serve them.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::partition::dot_log::DotLog;
use super::partition::{Partition, State};
use super::{Shard, StepContext, Table};
use crate::causality::{Actor, PartitionClock};
use crate::cluster::ring::Stage;
use crate::cluster::{Layout, Recall, View};
use crate::hash::PartitionId;
use crate::limits::DOTS_NAMED_MIN;
use crate::planted::{Bug, planted};

/// What a shard needs to know when it takes a partition over.
#[derive(Debug)]
pub(super) struct Ownership {
    /// The clocks that the log holds of partitions that are not Ready here.
    recovered: BTreeMap<PartitionId, PartitionClock>,
    /// Records of unknown keys were lost, so every partition starts by rebuilding.
    rebuilding: bool,
    loss: Option<DataLoss>,
    /// Partitions whose batch logs have not been read since the start.
    unrecalled: Vec<PartitionId>,
    /// The last dot minted in each partition that was given up, in case it comes back.
    minted: BTreeMap<PartitionId, (Option<Actor>, u64)>,
    /// A partition is to be given up, and a batch still has keys of it locked.
    pub(super) is_settling: bool,
}

/// A rollback of this node's disk, after which its partitions are rebuilt.
#[derive(Clone, Copy, Debug)]
struct DataLoss {
    /// The actor epoch in which the node learned of it.
    since: u32,
    is_rebuilt: bool,
}

impl Ownership {
    pub(super) fn new(recovered: BTreeMap<PartitionId, PartitionClock>, rebuilding: bool) -> Self {
        let (unrecalled, minted) = (Vec::new(), BTreeMap::new());
        Self { recovered, rebuilding, loss: None, unrecalled, minted, is_settling: false }
    }

    /// All events that the log claims of a partition that is not owned.
    pub(super) fn stored_clock(&self, id: PartitionId) -> PartitionClock {
        self.recovered.get(&id).cloned().unwrap_or_default()
    }
}

impl Shard {
    pub(super) fn on_view<T: Table>(&mut self, step: &mut StepContext<'_, T>, view: &Arc<View>) {
        let is_lost = self.notice_data_loss(view);
        let before = self.view.replace(Arc::clone(view));
        self.write_clock.on_view(before.as_deref(), view, step.now.mono);
        let was_on_trial = before.as_ref().is_some_and(|view| view.recall == Recall::Asking);
        let is_on_trial = view.recall == Recall::Asking;
        let before = before.and_then(|view| view.layout.clone());
        let is_new_ring = before.as_deref().map_or(0, Layout::ring_epoch) != self.ring_epoch();
        if let Some(before) = before.as_deref().filter(|_| is_new_ring) {
            self.note_new_holders(before);
        }
        self.own_partitions(step, is_lost, before.is_none());
        if was_on_trial && !is_on_trial {
            self.anti_entropy.forget_who_is_equal();
        }
        let newest = self.dedup.requests.recover(step.now);
        self.clock.observe(newest, step.now);
        if is_lost {
            let latest = self.clock.tick(step.now);
            self.dedup.requests.has_gaps(step.now, latest);
        }
        if let Some(layout) = view.layout.as_deref().filter(|_| is_new_ring) {
            self.dedup.requests.may_lack_until(layout.ring_changed_unix_ms());
            self.on_ring_change(step);
        }
        self.ring.touch();
        self.report_rebuilt(step);
        self.anti_entropy.wake(step.now.mono);
        if !is_on_trial {
            for id in std::mem::take(&mut self.ownership.unrecalled) {
                self.recall_batch_logs(step, id);
            }
            self.recall_hints(step);
        }
        self.hints.on_reach(step.now.mono);
        self.consensus_on_view(step);
        for id in self.operations.ids() {
            self.on_reach(step, id);
        }
        self.release_fenced(step);
    }

    /// Makes the owned partitions those of the layout. If the node has just detected data loss, the
    /// partitions that it already owns start rebuilding.
    fn own_partitions<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        is_lost: bool,
        is_first_layout: bool,
    ) {
        let Some(view) = self.view.clone() else { return };
        let Some(layout) = view.layout.as_deref() else { return };
        self.ring.transfers.recover(layout.partitions);
        self.ownership.is_settling = false;
        for id in layout.partition_ids() {
            if !self.partitions.is_of_this_shard(id) {
                continue;
            }
            let holds = layout.holds(view.me, id);
            // The only replica of a partition has no peer to rebuild from, so its surviving data
            // counts.
            let is_alone = layout.row(id) == [view.me];
            let is_gained = layout.stage() == Some(Stage::Joint) && !self.serves(id);
            let is_outdated =
                |it: &Partition| !holds || is_gained && it.since != layout.ring_epoch();
            if self.partitions.owned(id).is_some_and(is_outdated) {
                self.release(id);
            }
            let Some(owned) = self.partitions.owned(id) else {
                if holds {
                    let was_here = if is_gained {
                        self.ring.transfers.is_done(id, layout.ring_epoch())
                    } else {
                        is_first_layout
                    };
                    self.take_over(&view, layout, id, is_alone || was_here && self.knows_all());
                }
                continue;
            };
            if is_alone && owned.is_rebuilding() {
                self.partitions.adopt(step.table, id, &self.ownership.stored_clock(id));
            } else if is_lost && !is_alone {
                let log = self.new_dot_log(&view, layout, id);
                let owned = self.partitions.owned_mut(id).expect("it is owned, see above");
                self.ownership.recovered.entry(id).or_default().join(owned.clock());
                owned.forget(log);
            }
        }
        for owned in self.partitions.iter_mut() {
            owned.set_trial(view.recall == Recall::Asking);
        }
        self.partitions.open(view.actor);
    }

    /// Gives up the partitions that batches kept locked. Returns whether some still are.
    pub(super) fn retry_ownership<T: Table>(&mut self, step: &mut StepContext<'_, T>) -> bool {
        if self.ownership.is_settling {
            self.own_partitions(step, false, false);
            self.anti_entropy.wake(step.now.mono);
            self.report_rebuilt(step);
        }
        self.ownership.is_settling
    }

    /// Whether the log holds everything that this node has ever stored.
    fn knows_all(&self) -> bool {
        let is_healing = self.ownership.loss.is_some_and(|loss| !loss.is_rebuilt);
        !self.ownership.rebuilding && !is_healing || planted(Bug::RebuildingAnswers)
    }

    fn new_dot_log(&self, view: &View, layout: &Layout, id: PartitionId) -> DotLog {
        let dots_named = self.anti_entropy.config.dots_named;
        let share = dots_named / usize::from(layout.partitions);
        DotLog::new(&layout.holders(id), view.me, share.max(DOTS_NAMED_MIN.min(dots_named)))
    }

    fn take_over(&mut self, view: &View, layout: &Layout, id: PartitionId, is_complete: bool) {
        let (state, clock) = if is_complete {
            (State::Ready, self.ownership.recovered.remove(&id).unwrap_or_default())
        } else {
            (State::Rebuilding, PartitionClock::new())
        };
        let is_cut = planted(Bug::SealedActorDropped);
        let clock = if is_cut { clock.without_sealed() } else { clock };
        let mut log = self.new_dot_log(view, layout, id);
        if !clock.is_empty() {
            log.note_unnamed();
        }
        let mut partition = Partition::new(id, clock, state, log);
        partition.since = layout.ring_epoch();
        if let Some(last) = self.ownership.minted.remove(&id) {
            partition.resume_minting(last);
        }
        self.partitions.own(partition);
        self.ownership.unrecalled.push(id);
    }

    /// Stops serving a partition. Its records stay until they are purged.
    fn release(&mut self, id: PartitionId) {
        if self.batches.locks.has_keys_of(id) {
            self.ownership.is_settling = true;
            return;
        }
        let Some(partition) = self.partitions.disown(id) else { return };
        self.ownership.recovered.entry(id).or_default().join(partition.clock());
        self.ownership.minted.insert(id, partition.last_minted());
        self.ownership.unrecalled.retain(|&other| other != id);
        self.anti_entropy.forget(id);
    }

    /// Replicas are numbered by their position among the holders of a partition, so what was known
    /// about each is forgotten when the holders change.
    fn note_new_holders(&mut self, before: &Layout) {
        let Some(view) = self.view.clone() else { return };
        let Some(layout) = view.layout.as_deref() else { return };
        for owned in self.partitions.iter_mut() {
            let holders = layout.holders(owned.id());
            if holders != before.holders(owned.id()) {
                owned.log.renumber(&holders, view.me);
                owned.retries.restart_roll_call();
                self.anti_entropy.forget(owned.id());
            }
        }
    }

    /// Whether the node has just learned that its disk was rolled back, so that its partitions must
    /// be rebuilt.
    fn notice_data_loss(&mut self, view: &View) -> bool {
        let Recall::Lost { since } = view.recall else { return false };
        if view.layout.is_none() || self.ownership.loss.is_some_and(|loss| loss.since == since) {
            return false;
        }
        self.ownership.loss = Some(DataLoss { since, is_rebuilt: false });
        true
    }

    /// Reports once that all partitions have been rebuilt after a rollback.
    pub(super) fn report_rebuilt<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        let Some(DataLoss { since, is_rebuilt: false }) = self.ownership.loss else { return };
        if self.partitions.iter().all(|owned| !owned.is_rebuilding()) {
            let depends_on = self.partitions.iter().map(Partition::newest).max();
            step.out.rebuilt.push((depends_on.unwrap_or_default(), since));
            self.ownership.loss = Some(DataLoss { since, is_rebuilt: true });
        }
    }
}
