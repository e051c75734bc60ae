//! Finishes the transactions whose coordinators have gone silent, or are gone (`owners.rs`).
//!
//! Every replica watches its unsettled ledgers. For an intent or a decision that stays too long, it
//! asks the home and resolves accordingly (`finishing.rs`). The replicas of a partition take turns,
//! but any number of them may do this at once, beside a coordinator that is only slow.
//!
//! The same watch times the locks of each partition, for health checks.

use std::collections::BTreeMap;

use super::finishing::{Added, Tries, distance_ms};
use super::owners::Owners;
use crate::cluster::Health;
use crate::hash::PartitionId;
use crate::limits::LOCK_OVERDUE_MS;
use crate::shard::calls::{Context, Reader};
use crate::shard::consensus::log_quorums;
use crate::shard::protocol::ledger::{Intent, Ledger};
use crate::shard::protocol::owners::Owner;
use crate::shard::protocol::steps::AttemptId;
use crate::shard::replica::{Duty, Lookup};
use crate::shard::view::ShardView;
use crate::time::Mono;

/// Time between two checks of the ledgers, in milliseconds.
const SURVEY_MS: u64 = 125;
/// How much longer each replica waits than the one before it, in milliseconds.
const TURN_MS: u64 = 400;
/// How long an unreachable coordinator is awaited for each attempt that it has made, in
/// milliseconds. It may be slow, and cut off only from this replica.
const UNREACHABLE_MS: u64 = 250;
/// A placeholder must last for this many rounds: its own, and the next attempt's read and prepare.
const PLACEHOLDER_ROUNDS: u64 = 3;
/// How long a decision stays, in milliseconds. It locks nothing, and a busy log drops it for free.
const DECISION_MS: u64 = 3_000;
/// Decisions are dropped together at this interval, in milliseconds, so that they share an fsync.
/// Otherwise they would keep the disks of a quiet cluster busy, and requests would wait behind
/// them.
const DECISION_SWEEP_MS: u64 = 2_000;
/// The decision of a large transaction stays this many milliseconds for each partition, because its
/// coordinator resolves a few partitions at a time.
const PARTICIPANT_MS: u64 = 40;
/// How long the coordinator of a flush that still runs has to delete the old keys, in milliseconds.
const FLUSH_MS: u64 = 30_000;
/// The time between two tries, in milliseconds within one site.
const RETRY_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub(crate) struct Finisher {
    pub(crate) owners: Owners,
    tries: Tries,
    watched: BTreeMap<PartitionId, Watch>,
    next_survey: Option<Mono>,
    /// When a ledger was asked for from the disk.
    cold_since: Option<Mono>,
}

/// A partition that has locks or an unsettled ledger.
#[derive(Debug, Default)]
struct Watch {
    /// When to act on each transaction of the ledger.
    schedules: BTreeMap<AttemptId, FinishSchedule>,
    /// The attempt whose locks are the oldest here, and since when they are.
    oldest_lock: Option<(AttemptId, Mono)>,
    /// Whether that attempt is a committed flush, which takes as long as its keys need.
    is_flushing: bool,
    next_barrier: Mono,
}

#[derive(Clone, Copy, Debug)]
struct FinishSchedule {
    first_seen: Mono,
    /// When its owner was found to be gone.
    orphaned: Option<Mono>,
    next_try: Option<Mono>,
}

impl Finisher {
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.next_survey
    }

    /// A partition may have locks or an unsettled ledger.
    pub(crate) fn watch(&mut self, partition: PartitionId, now: Mono) {
        self.watched.entry(partition).or_default();
        self.next_survey.get_or_insert(now.plus_ms(SURVEY_MS));
    }

    pub(crate) fn on_fetched(&mut self) {
        self.next_survey = self.cold_since.take().or(self.next_survey);
    }

    pub(crate) fn on_timer(&mut self, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        if self.next_survey.is_none_or(|due| now < due) {
            return;
        }
        self.tries.forget_ended(cx);
        self.watched.retain(|&partition, watch| {
            let Some(quorums) = log_quorums(cx, partition) else { return false };
            watch.time_locks(cx, partition);
            let key = Ledger::key(partition.tokens(quorums.partitions));
            match cx.loader.get(cx.table, &key, Reader::Consensus).0 {
                Lookup::Found(object) => {
                    let ledger = Ledger::of(&object).unwrap_or_default();
                    let oldest = watch.oldest_lock.map(|(id, _)| id);
                    let oldest = ledger.intents.iter().find(|intent| Some(intent.id) == oldest);
                    watch.is_flushing = oldest.and_then(Intent::committed_flush).is_some();
                    watch.start_overdue(cx, partition, &ledger, &mut self.owners, &mut self.tries);
                    !ledger.is_settled() || watch.oldest_lock.is_some()
                }
                Lookup::Cold => {
                    self.cold_since = Some(now);
                    true
                }
                Lookup::Absent | Lookup::Unknown => watch.oldest_lock.is_some(),
            }
        });
        self.next_survey = (!self.watched.is_empty()).then(|| now.plus_ms(SURVEY_MS));
    }

    /// Whether a replica that serves reads has had one lock for too long.
    pub(crate) fn has_overdue_lock(&self, cx: &Context<'_>) -> bool {
        let is_overdue = |(_, since)| cx.now.mono.ms_since(since) >= LOCK_OVERDUE_MS;
        self.watched.iter().any(|(&partition, watch)| {
            watch.oldest_lock.is_some_and(is_overdue)
                && !watch.is_flushing
                && cx.partitions.able_to(Duty::ServeReads, partition).is_some()
        })
    }
}

impl Watch {
    /// Asks the log for its state if a lock stays that is not in the ledger. An idle log would
    /// never say that the entry with that lock has failed, or that the log has restarted.
    fn time_locks(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        let Some(owned) = cx.partitions.owned(partition) else { return };
        let (now, oldest) = (cx.now.mono, owned.locks.intents().next().map(|lock| lock.id));
        let next_barrier = now.plus_ms(RETRY_MS + distance_ms(cx));
        if self.oldest_lock.map(|(id, _)| id) != oldest {
            (self.oldest_lock, self.next_barrier) = (oldest.map(|id| (id, now)), next_barrier);
        } else if now >= self.next_barrier && owned.locks.stored() < owned.locks.intents().count() {
            self.next_barrier = next_barrier;
            cx.partitions.awaiting_barrier.push(partition);
        }
    }

    fn start_overdue(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        ledger: &Ledger,
        owners: &mut Owners,
        tries: &mut Tries,
    ) {
        let (now, view, distance_ms) = (cx.now.mono, cx.view, distance_ms(cx));
        let before = view.replicas(partition).iter().take_while(|&&node| !view.is_me(node));
        let turn = before.filter(|&&node| view.reaches(node)).count() as u64;
        let intents = ledger
            .intents
            .iter()
            .map(|intent| (intent.id, Some(intent), patience_ms(view, intent, distance_ms)));
        let decisions = ledger.decisions.iter().map(|decision| {
            let resolving_ms = PARTICIPANT_MS * decision.others.len() as u64;
            (decision.id, None, DECISION_MS.max(resolving_ms) + distance_ms)
        });
        let known = std::mem::take(&mut self.schedules);
        for (id, intent, patience_ms) in intents.chain(decisions) {
            let new = FinishSchedule { first_seen: now, orphaned: None, next_try: None };
            let mut schedule = known.get(&id).copied().unwrap_or(new);
            let until = schedule.first_seen.plus_ms(patience_ms);
            if let Some(intent) = intent
                && owners.is_gone(cx, Owner::new(intent.coordinator, id.age), until)
            {
                schedule.orphaned.get_or_insert(now);
            }
            let due = if intent.is_some() {
                schedule.orphaned.unwrap_or(until).min(until).plus_ms(turn * TURN_MS)
            } else {
                let sweep = until.ms_since(Mono(0)).div_ceil(DECISION_SWEEP_MS);
                Mono(0).plus_ms((sweep + 2 * turn) * DECISION_SWEEP_MS)
            };
            if due <= now && schedule.next_try <= Some(now) {
                match tries.add(cx, id, partition, intent) {
                    Added::NoRoom => {}
                    added @ (Added::Now | Added::Before) => {
                        // An earlier try may have succeeded without this replica hearing of it.
                        if added == Added::Now && schedule.next_try.is_some() && intent.is_some() {
                            cx.partitions.awaiting_barrier.push(partition);
                        }
                        schedule.next_try = Some(now.plus_ms(RETRY_MS + distance_ms));
                    }
                }
            }
            self.schedules.insert(id, schedule);
        }
    }
}

/// How long the owner of an intent is awaited unless it is known to be gone, in milliseconds.
fn patience_ms(view: &ShardView, intent: &Intent, distance_ms: u64) -> u64 {
    let mut patience_ms = u64::from(intent.patience_ms);
    if intent.is_placeholder {
        patience_ms *= PLACEHOLDER_ROUNDS;
    } else if intent.committed_flush().is_some() {
        patience_ms += FLUSH_MS;
    }
    if view.reaches(intent.coordinator) {
        return patience_ms;
    }
    let member = view.get().and_then(|view| view.members.get(&intent.coordinator));
    let may_run = member.is_some_and(|member| member.health == Health::Alive);
    let attempts = if may_run { u64::from(intent.id.number) + 1 } else { 1 };
    patience_ms.min(UNREACHABLE_MS * attempts + distance_ms)
}
