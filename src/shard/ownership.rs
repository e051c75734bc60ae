//! Partition ownership: derives from the cluster view which partitions this shard owns and whether
//! it may serve them.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::partition::dot_log::DotLog;
use super::partition::{Partition, State};
use super::{Shard, StepContext, Table};
use crate::causality::PartitionClock;
use crate::cluster::{Recall, View};
use crate::hash::PartitionId;
use crate::limits::DOTS_NAMED_MIN;
use crate::planted::{Bug, planted};

/// What a shard needs to know when it takes a partition over.
#[derive(Debug)]
pub(super) struct Ownership {
    /// Clocks read from the log, until their partitions are taken over.
    recovered: BTreeMap<PartitionId, PartitionClock>,
    /// Records of unknown keys were lost, so every partition starts by rebuilding.
    rebuilding: bool,
    loss: Option<DataLoss>,
    /// Partitions whose batch logs have not been read since the start.
    unrecalled: Vec<PartitionId>,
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
        Self { recovered, rebuilding, loss: None, unrecalled: Vec::new() }
    }
}

impl Shard {
    pub(super) fn on_view<T: Table>(&mut self, step: &mut StepContext<'_, T>, view: Arc<View>) {
        let is_lost = self.notice_data_loss(&view);
        let taken = self.own_partitions(&view, is_lost);
        self.ownership.unrecalled.extend(taken);
        let is_on_trial = view.recall == Recall::Asking;
        let was_on_trial = self.view.as_ref().is_some_and(|view| view.recall == Recall::Asking);
        if was_on_trial && !is_on_trial {
            self.anti_entropy.forget_who_is_equal();
        }
        for owned in self.partitions.iter_mut() {
            owned.set_trial(is_on_trial);
        }
        self.partitions.open(view.actor);
        let newest = self.dedup.requests.recover(step.now);
        self.clock.observe(newest, step.now);
        if is_lost {
            let latest = self.clock.tick(step.now);
            self.dedup.requests.has_gaps(step.now, latest);
        }
        self.view = Some(view);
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
    }

    /// Takes ownership of the partitions that the layout newly assigns to this shard, and returns
    /// them. If the node has just detected data loss, the partitions that it already owns start
    /// rebuilding.
    fn own_partitions(&mut self, view: &View, is_lost: bool) -> Vec<PartitionId> {
        let Some(layout) = &view.layout else { return Vec::new() };
        let is_healing = self.ownership.loss.is_some_and(|loss| !loss.is_rebuilt);
        let knows_all =
            !self.ownership.rebuilding && !is_healing || planted(Bug::RebuildingAnswers);
        let state = if knows_all { State::Ready } else { State::Rebuilding };
        let events_max = self.anti_entropy.config.dots_named / usize::from(layout.partitions);
        let events_max = events_max.max(DOTS_NAMED_MIN.min(self.anti_entropy.config.dots_named));
        let mut taken = Vec::new();
        for (number, replica_set) in (0_u16..).zip(&layout.table) {
            let id = PartitionId(number);
            if !self.partitions.is_of_this_shard(id) || !replica_set.contains(&view.me) {
                continue;
            }
            let log = || DotLog::new(replica_set, view.me, events_max);
            if let Some(owned) = self.partitions.owned_mut(id) {
                if is_lost && replica_set.len() > 1 {
                    owned.forget(log());
                }
                continue;
            }
            // The only replica of a partition has no peer to rebuild from, so its surviving data
            // counts.
            let state = if replica_set.len() == 1 { State::Ready } else { state };
            let clock = match state {
                State::Ready => self.ownership.recovered.remove(&id).unwrap_or_default(),
                State::Rebuilding => PartitionClock::new(),
            };
            let is_cut = planted(Bug::SealedActorDropped);
            let clock = if is_cut { clock.without_sealed() } else { clock };
            let mut log = log();
            if !clock.is_empty() {
                log.note_unnamed();
            }
            self.partitions.own(Partition::new(id, clock, state, log));
            taken.push(id);
        }
        taken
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
