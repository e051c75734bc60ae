//! A shard's part in ring changes: it fences its messages, copies the partitions that it gains,
//! hands over and deletes those that it loses, and reports its progress to the control plane.
//!
//! Everything here follows from the newest layout and from the WAL, so a restart resumes it.
//! `cluster/ring/mod.rs` describes the protocol.

mod catch_up;
mod coverage;
mod departures;
pub(crate) mod fence;
mod handover;
mod lagging;
mod missed_writes;
mod purge;
mod rebuilds;
mod sessions;
pub(crate) mod transfer;

use super::{AntiEntropy, BatchLocks, Hints, Ownership};
use crate::causality::NodeId;
use crate::cluster::ring::{Obstacle, ShardReport};
use crate::hash::PartitionId;
use crate::shard::calls::{Context, Reader};
use crate::shard::protocol::{Recovered, RingMessage, Seq};
use crate::shard::replica::{Condition, Duty, Partition};
use crate::time::Mono;
use catch_up::CatchUps;
use coverage::OwnerClock;
use departures::Departures;
use fence::Fence;
use handover::Handovers;
use purge::Purges;
pub(crate) use rebuilds::Rebuilds;
use sessions::HeldRead;
use transfer::Transfers;

/// The shortest time between two rounds of the work below, in milliseconds.
const ROUND_MS: u64 = 100;
/// The time after which an unanswered request is sent again, in milliseconds.
const RETRY_MS: u64 = 1_000;

/// A shard's state of ring changes.
#[derive(Debug, Default)]
pub(crate) struct Ring {
    fence: Fence,
    held_reads: Vec<HeldRead>,
    pub(crate) transfers: Transfers,
    handovers: Handovers,
    purges: Purges,
    catch_ups: CatchUps,
    departures: Departures,
    last_round: Mono,
    next_round: Option<Mono>,
    /// The last report, and the put that it depends on.
    reported: Option<(Seq, ShardReport)>,
    has_new_report: bool,
}

/// What a ring change needs to know about the consensus logs, which are in a higher layer.
pub(crate) trait ConsensusLogs {
    /// Whether this replica waits to be readmitted as a voter.
    fn lacks_vote(&self, partition: PartitionId) -> bool;

    /// Whether a ring change must wait, because the new replica set does not hold the log yet.
    fn awaits_handover(&self, cx: &Context<'_>, partition: PartitionId) -> bool;
}

impl Ring {
    /// Takes the marks of finished transfers out of what the WAL held.
    pub(crate) fn new(recovered: &mut Recovered) -> Self {
        Self { transfers: Transfers::new(recovered), ..Self::default() }
    }

    /// Asks for a round soon, because the shard's progress may have changed.
    pub(crate) fn touch(&mut self) {
        self.next_round = Some(self.last_round.plus_ms(ROUND_MS));
    }

    /// The shard's progress if it has changed, and the put that must be durable before the control
    /// plane hears of it.
    pub(crate) fn take_report(&mut self) -> Option<(Seq, ShardReport)> {
        let is_new = std::mem::take(&mut self.has_new_report);
        is_new.then(|| self.reported.clone()).flatten()
    }

    /// Whether a round is due. If so, it counts as begun.
    pub(crate) fn begin_round(&mut self, now: Mono) -> bool {
        let is_due = self.next_round.take_if(|round| *round <= now).is_some();
        if is_due {
            self.last_round = now;
        }
        is_due
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.held_reads.iter().map(HeldRead::refused_at).chain(self.next_round).min()
    }

    /// Drops the progress of the last ring epoch.
    pub(crate) fn on_new_epoch(&mut self, cx: &mut Context<'_>) {
        self.handovers = Handovers::default();
        self.departures = Departures::default();
        cx.partitions.iter_mut().for_each(|owned| owned.departed.clear());
        // The owners may have changed, and this node may be one again.
        self.purges = Purges::default();
        cx.loader.cancel(Reader::RingPurge);
        self.restart_transfers(cx);
    }

    pub(crate) fn on_message(
        &mut self,
        cx: &mut Context<'_>,
        (anti_entropy, hints): (&mut AntiEntropy, &Hints),
        from: NodeId,
        message: RingMessage,
    ) {
        match message {
            RingMessage::AskClock { partition } => handover::on_ask_clock(cx, from, partition),
            RingMessage::Clock { partition, clock, is_full } => {
                self.on_replica_clock(cx, from, partition, &clock);
                let owner = OwnerClock { node: from, clock: &clock, is_full };
                self.on_clock(cx, anti_entropy, partition, owner);
            }
            RingMessage::AskRequests(page) => self.on_ask_requests(cx, from, page),
            RingMessage::Requests(reply) => self.on_requests(cx, from, *reply),
            RingMessage::AskIfDrained(partition) => {
                self.on_ask_if_drained(cx, hints, (from, partition));
            }
            RingMessage::Drained { partition, epoch } => {
                self.departures.on_drained(cx, from, (partition, epoch));
            }
        }
    }

    /// Advances transfers, handovers and purges, and reports the progress.
    pub(crate) fn run_round(
        &mut self,
        cx: &mut Context<'_>,
        ownership: &Ownership,
        locks: &BatchLocks,
        hints: &Hints,
        consensus: &dyn ConsensusLogs,
    ) {
        let (now, is_settling) = (cx.now.mono, cx.partitions.is_settling);
        if !is_settling && !cx.is(Condition::Starting) {
            self.advance_transfers(cx);
            self.advance_handovers(cx, locks);
            self.advance_purges(cx, ownership);
            self.advance_catch_ups(cx, consensus);
            self.report(cx, locks, hints, consensus);
            self.departures.advance(cx);
        }
        let is_changing = cx.view.layout().is_some_and(|layout| layout.stage().is_some());
        if is_changing
            || is_settling
            || self.fence.is_holding()
            || self.transfers.is_busy()
            || self.catch_ups.is_watching
        {
            self.touch();
        } else if (self.purges.len() > 0 || self.departures.is_waiting())
            && self.next_round.is_none()
        {
            self.next_round = Some(now.plus_ms(RETRY_MS));
        }
    }

    fn report(
        &mut self,
        cx: &Context<'_>,
        locks: &BatchLocks,
        hints: &Hints,
        consensus: &dyn ConsensusLogs,
    ) {
        let (Some(layout), Some(me)) = (cx.view.layout(), cx.view.me()) else { return };
        let is_pending = |owned: &&Partition| {
            let id = owned.id();
            let is_done = if layout.must_receive(me, id) {
                owned.may(Duty::BeSource) && self.transfers.is_done(id, layout.ring_epoch())
            } else if layout.must_hand_over(me, id) {
                self.handovers.is_done(id)
            } else {
                return layout.must_confirm_log(me, id) && consensus.awaits_handover(cx, id);
            };
            !is_done || blocks_ring_change(cx, locks, consensus, id)
        };
        let count = |count: usize| u16::try_from(count).expect("a ring has few partitions");
        let rebuilding = cx.partitions.iter().filter(|owned| owned.is_rebuilding());
        let has_work = layout.stage().is_some() || self.catch_ups.is_behind;
        let obstacle = if layout.is_leaving(me) && !hints.is_empty(cx) {
            Obstacle::HoldsHints
        } else if has_work && cx.is(Condition::DiskFull) {
            Obstacle::DiskFull
        } else if has_work && cx.is(Condition::MemoryFull) {
            Obstacle::MemoryFull
        } else if self.catch_ups.is_behind {
            Obstacle::Behind
        } else {
            Obstacle::None
        };
        let report = ShardReport {
            shard: cx.id.0,
            epoch: layout.ring_epoch(),
            pending: count(cx.partitions.iter().filter(is_pending).count()),
            obstacle,
            leftover: count(self.purges.len()),
            rebuilding: rebuilding.map(Partition::id).collect(),
            lagging: self.catch_ups.lagging.clone(),
        };
        let (before, last) = self.reported.as_ref().map(|(seq, report)| (*seq, report)).unzip();
        if last != Some(&report) {
            // Never an earlier put than before, so that reports cannot overtake one another.
            let depends_on = cx.partitions.iter().map(Partition::newest).chain(before).max();
            self.reported = Some((depends_on.unwrap_or_default(), report));
            self.has_new_report = true;
        }
    }
}

/// Whether something on this shard keeps it from reporting that it has received or handed over
/// a partition. Whoever makes this false again calls [`Ring::touch`].
fn blocks_ring_change(
    cx: &Context<'_>,
    locks: &BatchLocks,
    consensus: &dyn ConsensusLogs,
    partition: PartitionId,
) -> bool {
    locks.is_writing(partition) || consensus.awaits_handover(cx, partition)
}
