//! A shard's part in ring changes: it fences its messages, copies the partitions that it gains,
//! hands over and deletes those that it loses, and reports its progress to the control plane.
//!
//! Everything here follows from the newest layout and from the log, so a restart resumes it.
//! `docs/ring-changes.md` describes the protocol.

mod fence;
mod handover;
mod message;
mod purge;
mod quorum;
mod transfer;

use std::collections::BTreeSet;

pub use message::RingMessage;
pub(super) use quorum::Quorum;

use super::admin::verify_keys::listing;
use super::dispatch::Operation;
use super::partition::Partition;
use super::{Recovered, Seq, Shard, StepContext, Table};
use crate::causality::{NodeId, PartitionClock};
use crate::cluster::ring::{Obstacle, ShardReport};
use crate::cluster::{Layout, Recall};
use crate::hash::PartitionId;
use crate::time::Mono;
use fence::Fence;
use handover::Handovers;
use purge::Purges;
use transfer::Transfers;

/// The shortest time between two rounds of the work below, in milliseconds.
const ROUND_MS: u64 = 100;
/// The time after which an unanswered request is sent again, in milliseconds.
const RETRY_MS: u64 = 1_000;

/// A shard's state of ring changes.
#[derive(Debug)]
pub(super) struct Ring {
    fence: Fence,
    pub(super) transfers: Transfers,
    handovers: Handovers,
    purges: Purges,
    last_round: Mono,
    next_round: Option<Mono>,
    /// The last report, and the put that it depends on.
    reported: Option<(Seq, ShardReport)>,
    has_new_report: bool,
}

impl Ring {
    /// Takes the marks of finished transfers out of what the log held.
    pub(super) fn new(recovered: &mut Recovered) -> Self {
        Self {
            fence: Fence::default(),
            transfers: Transfers::new(recovered),
            handovers: Handovers::default(),
            purges: Purges::default(),
            last_round: Mono(0),
            next_round: None,
            reported: None,
            has_new_report: false,
        }
    }

    /// Asks for a round soon, because the shard's progress may have changed.
    pub(super) fn touch(&mut self) {
        self.next_round = Some(self.last_round.plus_ms(ROUND_MS));
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.next_round
    }
}

impl Shard {
    /// The shard's progress if it has changed, and the put that must be durable before the control
    /// plane hears of it.
    pub(crate) fn take_report(&mut self) -> Option<(Seq, ShardReport)> {
        let is_new = std::mem::take(&mut self.ring.has_new_report);
        is_new.then(|| self.ring.reported.clone()).flatten()
    }

    /// The ring epoch of the current view.
    pub(crate) fn ring_epoch(&self) -> u32 {
        self.layout().map_or(0, Layout::ring_epoch)
    }

    /// The clock of a replica that answers reads, for the simulator's oracles.
    pub(crate) fn ready_clock(&self, id: PartitionId) -> Option<&PartitionClock> {
        self.partitions.owned(id).filter(|owned| owned.is_ready()).map(Partition::clock)
    }

    /// Called when a view brings a new ring epoch, before any message of that epoch is handled.
    /// Operations in flight go on with the new replica sets.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others count no quorum")]
    pub(super) fn on_ring_change<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        self.ring.handovers = Handovers::default();
        self.ring.purges.restart();
        self.restart_transfers(step);
        self.hints.restart_handoffs();
        for id in self.operations.ids() {
            let Some(operation) = self.operations.take(id) else { continue };
            match operation {
                Operation::Write(operation) => operation.on_ring_change(self, step),
                Operation::Batch(operation) => operation.on_ring_change(self, step),
                Operation::Read(operation) => operation.on_ring_change(self, step),
                Operation::Scan(operation) => operation.on_ring_change(self, step),
                Operation::Count(operation) => operation.on_ring_change(self, step),
                Operation::Forward(mut operation) => {
                    operation.on_ring_change(self);
                    self.wait(id, Some(Operation::Forward(operation)));
                }
                Operation::Outcome(mut operation) => {
                    operation.on_ring_change(self);
                    self.wait(id, Some(Operation::Outcome(operation)));
                }
                Operation::KeyCompare(operation) => operation.abandon(self),
                other => self.wait(id, Some(other)),
            }
        }
    }

    /// Whether something on this shard keeps it from reporting that it has received or handed over
    /// a partition. Whoever makes this false again calls [`Ring::touch`].
    fn blocks_ring_change(&self, partition: PartitionId) -> bool {
        self.batches.locks.is_writing(partition) || self.awaits_log_handover(partition)
    }

    pub(super) fn on_ring_message<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        from: NodeId,
        message: RingMessage,
    ) {
        match message {
            // The fence unwraps a message once, and no shard wraps one twice.
            RingMessage::Fenced { .. } => {}
            RingMessage::AskClock { partition } => self.on_ask_clock(step, from, partition),
            RingMessage::Clock { partition, clock } => self.on_clock(step, from, partition, &clock),
            RingMessage::AskRequests(page) => self.on_ask_requests(step, from, page),
            RingMessage::Requests(reply) => self.on_requests(step, from, *reply),
            RingMessage::AskDigests { call, partition, cursor } => {
                self.begin_digests(step, from, listing(call, partition, cursor));
            }
        }
    }

    pub(super) fn ring_on_time<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        let now = step.now.mono;
        if self.ring.next_round.is_none_or(|round| round > now) {
            return;
        }
        (self.ring.last_round, self.ring.next_round) = (now, None);
        self.expire_fenced(step);
        let is_settling = self.retry_ownership(step);
        let is_on_trial = self.view.as_ref().is_none_or(|view| view.recall == Recall::Asking);
        if !is_settling && !is_on_trial {
            self.transfers_on_time(step);
            self.handovers_on_time(step);
            self.purges_on_time(step);
            self.report(step.table);
        }
        let is_changing = self.layout().is_some_and(|layout| layout.stage().is_some());
        let ring = &mut self.ring;
        if is_changing || is_settling || ring.fence.is_holding() || ring.transfers.is_busy() {
            ring.touch();
        } else if ring.purges.len() > 0 && ring.next_round.is_none() {
            ring.next_round = Some(now.plus_ms(RETRY_MS));
        }
    }

    fn report(&mut self, table: &impl Table) {
        let (Some(layout), Some(me)) = (self.layout(), self.me()) else { return };
        let is_pending = |owned: &&Partition| {
            let id = owned.id();
            let is_done = if layout.must_receive(me, id) {
                owned.is_ready() && self.ring.transfers.is_done(id, layout.ring_epoch())
            } else if layout.must_hand_over(me, id) {
                self.ring.handovers.is_done(id)
            } else {
                return layout.must_confirm_log(me, id) && self.awaits_log_handover(id);
            };
            !is_done || self.blocks_ring_change(id)
        };
        let count = |count: usize| u16::try_from(count).expect("a ring has few partitions");
        let rebuilding = self.partitions.iter().filter(|owned| owned.is_rebuilding());
        let obstacle = match layout.stage() {
            _ if layout.is_leaving(me) && !self.hints.is_empty() => Obstacle::HoldsHints,
            Some(_) if table.is_full() => Obstacle::DiskFull,
            Some(_) if table.is_out_of_memory() => Obstacle::MemoryFull,
            Some(_) | None => Obstacle::None,
        };
        let report = ShardReport {
            shard: self.id.0,
            epoch: layout.ring_epoch(),
            pending: count(self.partitions.iter().filter(is_pending).count()),
            obstacle,
            leftover: count(self.ring.purges.len()),
            rebuilding: rebuilding.map(Partition::id).collect(),
        };
        let (before, last) = self.ring.reported.as_ref().map(|(seq, it)| (*seq, it)).unzip();
        if last != Some(&report) {
            // Never an earlier put than before, so that reports cannot overtake one another.
            let depends_on = self.partitions.iter().map(Partition::newest).chain(before).max();
            self.ring.reported = Some((depends_on.unwrap_or_default(), report));
            self.ring.has_new_report = true;
        }
    }
}

/// The owners of a partition that were found to know all that this replica knew.
#[derive(Debug)]
struct Coverage {
    goal: PartitionClock,
    covered_by: BTreeSet<NodeId>,
    /// When the other owners are asked for their clocks.
    ask_at: Mono,
}
