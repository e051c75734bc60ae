//! Finishes the transactions whose coordinators have gone silent.
//!
//! Every replica watches its unsettled ledgers. For an intent or a decision that stays too long, it
//! asks the home and resolves accordingly. The replicas of a partition take turns, but any number
//! of them may do this at once, beside a coordinator that is only slow.

use std::collections::BTreeMap;

use crate::causality::Actor;
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::planted::{ExtraBug, planted};
use crate::shard::calls::log_requests::submit_step;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId, Reader};
use crate::shard::consensus::log::REQUEST_ROUND_TRIPS;
use crate::shard::consensus::log_quorums;
use crate::shard::protocol::ledger::Ledger;
use crate::shard::protocol::steps::{Action, AttemptId, Home, Resolution, Step, StepReply};
use crate::shard::protocol::{Copies, Message};
use crate::shard::replica::Lookup;
use crate::time::Mono;

/// Time between two checks of the ledgers, in milliseconds.
const SURVEY_MS: u64 = 125;
/// How much longer each replica waits than the one before it, in milliseconds.
const TURN_MS: u64 = 400;
/// How long an unreachable coordinator is awaited for each attempt that it has made, in
/// milliseconds. It may be slow, and cut off only from this replica.
const UNREACHABLE_MS: u64 = 250;
/// How long a decision stays, in milliseconds. It locks nothing, and a busy log drops it for free.
const DECISION_MS: u64 = 3_000;
/// The decision of a large transaction stays this many milliseconds for each partition, because its
/// coordinator resolves a few partitions at a time.
const PARTICIPANT_MS: u64 = 40;
/// The timeout of a step, and the time between two tries, in milliseconds within one site.
const STEP_MS: u64 = 3_000;
const RETRY_MS: u64 = 1_000;
/// The most transactions that a shard begins to finish in one check of its ledgers.
const STARTS_MAX: usize = 128;

#[derive(Debug, Default)]
pub(crate) struct Finisher {
    /// When to act on each transaction of each ledger.
    watched: BTreeMap<PartitionId, BTreeMap<AttemptId, FinishSchedule>>,
    next_survey: Option<Mono>,
    /// When a ledger was asked for from the disk.
    cold_since: Option<Mono>,
}

#[derive(Clone, Copy, Debug)]
struct FinishSchedule {
    first_seen: Mono,
    next_try: Mono,
}

/// One try at finishing a transaction. If a step fails, a later try starts again.
#[derive(Debug)]
struct Finishing {
    operation: OperationId,
    id: AttemptId,
    home: PartitionId,
    /// The partition whose intent is overdue; `None` if a decision is.
    locked: Option<PartitionId>,
    /// The partitions that have yet to apply a commit.
    unresolved: usize,
    deadline: Mono,
}

impl Finisher {
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.next_survey
    }

    /// The ledger of a partition may be unsettled.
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
        let mut starts = 0;
        self.watched.retain(|&partition, schedules| {
            let Some(quorums) = log_quorums(cx, partition) else { return false };
            let key = Ledger::key(partition.tokens(quorums.partitions));
            match cx.loader.get(cx.table, &key, Reader::Consensus).0 {
                Lookup::Found(object) => {
                    let ledger = Ledger::of(&object).unwrap_or_default();
                    start_overdue(cx, partition, &ledger, schedules, &mut starts);
                    !ledger.is_settled()
                }
                Lookup::Cold => {
                    self.cold_since = Some(now);
                    true
                }
                Lookup::Absent | Lookup::Unknown => false,
            }
        });
        self.next_survey = (!self.watched.is_empty()).then(|| now.plus_ms(SURVEY_MS));
    }
}

fn start_overdue(
    cx: &mut Context<'_>,
    partition: PartitionId,
    ledger: &Ledger,
    schedules: &mut BTreeMap<AttemptId, FinishSchedule>,
    starts: &mut usize,
) {
    let (now, view, distance_ms) = (cx.now.mono, cx.view, distance_ms(cx));
    let before = view.replicas(partition).iter().take_while(|&&node| !view.is_me(node));
    let turn_ms = TURN_MS * before.filter(|&&node| view.reaches(node)).count() as u64;
    let intents = ledger.intents.iter().map(|intent| {
        let mut patience_ms = u64::from(intent.patience_ms);
        if !view.reaches(intent.coordinator) {
            let attempts = u64::from(intent.id.number) + 1;
            patience_ms = patience_ms.min(UNREACHABLE_MS * attempts + distance_ms);
        }
        (intent.id, intent.home, Some(partition), patience_ms)
    });
    let here = Home { partition, log: Actor::default() };
    let decisions = ledger.decisions.iter().map(|decision| {
        let resolving_ms = PARTICIPANT_MS * decision.others.len() as u64;
        (decision.id, here, None, DECISION_MS.max(resolving_ms) + distance_ms)
    });
    let known = std::mem::take(schedules);
    for (id, home, locked, patience_ms) in intents.chain(decisions) {
        let new = FinishSchedule { first_seen: now, next_try: now };
        let mut schedule = known.get(&id).copied().unwrap_or(new);
        let due = schedule.first_seen.plus_ms(patience_ms + turn_ms).max(schedule.next_try);
        if due <= now && *starts < STARTS_MAX {
            *starts += 1;
            schedule.next_try = now.plus_ms(RETRY_MS + distance_ms);
            Finishing::begin(cx, id, home, locked);
        }
        schedules.insert(id, schedule);
    }
}

fn distance_ms(cx: &Context<'_>) -> u64 {
    REQUEST_ROUND_TRIPS * cx.latency.round_trips.longest_ms()
}

impl Finishing {
    fn begin(cx: &mut Context<'_>, id: AttemptId, home: Home, locked: Option<PartitionId>) {
        let (operation, deadline) = (cx.operations.open(), cx.now.mono);
        let mut this =
            Self { operation, id, home: home.partition, locked, unresolved: 0, deadline };
        let mut step = (home.partition, Action::Decide { log: home.log });
        if planted(ExtraBug::IntentTimesOut)
            && let Some(partition) = locked
        {
            step = (partition, Action::Resolve(Resolution::Abort));
        }
        let (partition, action) = step;
        this.send(cx, partition, action);
        cx.wait(operation, Some(Box::new(this)));
    }

    fn send(&mut self, cx: &mut Context<'_>, partition: PartitionId, action: Action) {
        let left_ms = u32::try_from(STEP_MS + distance_ms(cx)).expect("round trips are bounded");
        self.deadline = cx.now.mono.plus_ms(left_ms.into());
        let (origin, step) = (cx.origin_of(self.operation, 0), Step::new(self.id, action));
        submit_step(cx, origin, partition, left_ms, step, Copies::Any(1));
    }

    /// Returns whether more replies are needed.
    fn on_reply(&mut self, cx: &mut Context<'_>, reply: StepReply) -> bool {
        match (reply, self.locked) {
            (StepReply::Decided(resolution, _), Some(partition)) => {
                let is_commit = resolution == Resolution::Commit;
                sometimes!("a replica applied an intent for its coordinator", is_commit);
                sometimes!("a replica aborted a transaction across partitions", !is_commit);
                self.send(cx, partition, Action::Resolve(resolution));
                return false;
            }
            (StepReply::Decided(Resolution::Commit, others), None) => {
                self.unresolved = others.len();
                for partition in others {
                    self.send(cx, partition, Action::Resolve(Resolution::Commit));
                }
            }
            (StepReply::Done(_), None) if self.unresolved > 0 => self.unresolved -= 1,
            _ => return false,
        }
        if self.unresolved == 0 {
            self.send(cx, self.home, Action::Forget);
        }
        self.unresolved > 0
    }
}

impl Operation for Finishing {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.deadline
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(_, Message::ForwardReply { reply, .. }) => {
                self.on_reply(cx, StepReply::from_reply(*reply).ok()?).then_some(self)
            }
            Event::Timer => None,
            Event::Answer(..) | Event::ViewChange | Event::RingChange => Some(self),
        }
    }
}
