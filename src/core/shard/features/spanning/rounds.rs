//! Sends the steps of a transaction to the leaders, and decides how long they may take.
//!
//! A *round* has at most one step for each partition, and the next begins when all are answered.
//! The log's client answers every step by its deadline. Unless the client chose a timeout, each
//! round gets the default one again. So waiting for a hot key is not an error, but a partition that
//! does not answer is one.
//!
//! A large round is sent a few steps at a time. All at once, they would overflow the links, and
//! keep the leaders silent for so long that others take over and the attempt fails.
//!
//! Only older transactions can be ahead in a line, and the reservation of a silent one lapses. So
//! a line moves unless an intent stays, for example because its home has no majority.

use std::collections::{BTreeMap, VecDeque};

use crate::api::deadline::Deadline;
use crate::api::transaction::Arrival;
use crate::api::{Fault, Request};
use crate::hash::PartitionId;
use crate::limits::{
    INTENT_PATIENCE_MS, SPANNING_QUEUE_MS_MAX, SPANNING_TIMEOUT_MS, TIMEOUT_MS_MAX,
    WRITE_TIMEOUT_MS,
};
use crate::shard::calls::log_requests::{copies_for, submit_step};
use crate::shard::calls::{Context, OperationId};
use crate::shard::protocol::owners::Owner;
use crate::shard::protocol::steps::{Action, AttemptId, Permit, Resolution, Step};
use crate::shard::protocol::{Copies, Origin, byte};
use crate::shard::view::{Demand, Quorum};
use crate::time::{Hlc, Mono};

/// The request index of the steps whose answers nobody waits for. Others use their partition's.
const UNAWAITED: usize = u16::MAX as usize;
/// The round trips that may pass between two steps in one partition.
const PATIENCE_ROUND_TRIPS: u64 = 6;
/// The keys and the bytes that a slow cluster handles in a millisecond.
const KEYS_PER_MS: usize = 10;
const BYTES_PER_MS: usize = 2_000;
/// The time that a slow cluster needs for each partition, whose log may need an election first, in
/// milliseconds.
const PARTITION_MS: usize = 5;
/// The most that the size of a transaction adds to its time, in milliseconds.
const ALLOWANCE_MS_MAX: u64 = 100_000;
/// The weight of the steps in flight from which further ones wait. A step weighs its bytes, and
/// some more for each key.
const WINDOW_BYTES: usize = 4 * 1024 * 1024;
const KEY_BYTES: usize = 512;

#[derive(Debug)]
pub(super) struct Rounds {
    pub(super) operation: OperationId,
    pub(super) attempt: AttemptId,
    /// The options of the client's request.
    pub(super) request: Request,
    began: Mono,
    /// When the transaction last waited in line, or else when it began.
    queued_at: Mono,
    /// The time that the transaction may need because of its size, in milliseconds.
    work_ms: u64,
    /// The longest round so far, in milliseconds.
    slowest_ms: u64,
    round_began: Mono,
    unanswered: usize,
    /// The unanswered steps that are yet to be sent, and the weight of the others.
    backlog: VecDeque<(PartitionId, Step)>,
    sent_bytes: usize,
    /// The partitions in which the transaction may have a reservation or an intent.
    participants: BTreeMap<PartitionId, Participant>,
}

#[derive(Debug, Default)]
struct Participant {
    permit: Permit,
    may_have_intent: bool,
    /// The size of the step in flight to this participant.
    sent_bytes: usize,
    /// When the current attempt last sent a step there.
    contacted: Option<Mono>,
    /// The last intent that the transaction has waited for in this partition, and since when.
    obstacle: Option<(AttemptId, Mono)>,
}

impl Rounds {
    pub(super) fn new(cx: &mut Context<'_>, time: Hlc, request: Request) -> Self {
        let operation = cx.operations.open();
        let age = Arrival { time, serial: Owner::serial_for(cx.operations.call(operation, 0)) };
        Self {
            operation,
            attempt: AttemptId { age, number: 0 },
            request,
            began: cx.now.mono,
            queued_at: cx.now.mono,
            work_ms: 0,
            slowest_ms: 0,
            round_began: cx.now.mono,
            unanswered: 0,
            backlog: VecDeque::new(),
            sent_bytes: 0,
            participants: BTreeMap::new(),
        }
    }

    /// Allows time for a transaction of this size.
    pub(super) fn allow_for(&mut self, partitions: usize, keys: usize, bytes: usize) {
        let partitions = partitions.max(self.participants.len());
        let ms = PARTITION_MS * partitions + keys / KEYS_PER_MS + bytes / BYTES_PER_MS;
        self.work_ms = self.work_ms.max(ms as u64).min(ALLOWANCE_MS_MAX);
    }

    pub(super) fn work_ms(&self) -> u64 {
        self.work_ms
    }

    /// What the transaction's size adds to timeouts, which must hold on a busy machine too.
    fn allowance_ms(&self) -> u64 {
        (4 * self.work_ms).min(ALLOWANCE_MS_MAX)
    }

    /// The time for a round that begins now, in milliseconds.
    pub(super) fn left_ms(&self, now: Mono) -> u32 {
        let first = Deadline::after(self.began, self.request.left_ms);
        let deadline = first.for_next_round(&self.request, now, self.allowance_ms());
        deadline.left_ms(now).min(TIMEOUT_MS_MAX)
    }

    /// Fails if it is too late to go on reading. A round is never cut short, because that could
    /// leave the outcome unknown.
    pub(super) fn check_time(&self, now: Mono) -> Result<(), Fault> {
        if self.left_ms(now) == 0 {
            return Err(Fault::TimedOut);
        }
        let waited_ms = now.ms_since(self.began);
        if now.ms_since(self.queued_at) >= self.limit_ms(SPANNING_TIMEOUT_MS)
            || waited_ms >= self.limit_ms(SPANNING_QUEUE_MS_MAX)
        {
            let detail = format!(
                "the transaction did not get all its keys within {waited_ms} ms; nothing was \
                 applied; retry, or give hot keys one {{tag}}"
            );
            return Err(Fault::Unavailable { needed: 1, answered: 0, detail });
        }
        Ok(())
    }

    /// Records that the transaction still waits in line in a partition. Fails if one intent has
    /// blocked that line for too long.
    pub(super) fn on_queued(
        &mut self,
        partition: PartitionId,
        intent: Option<AttemptId>,
        now: Mono,
    ) -> Result<(), Fault> {
        self.queued_at = now;
        let Some(intent) = intent else { return Ok(()) };
        let obstacle = &mut self.participants.entry(partition).or_default().obstacle;
        obstacle.take_if(|obstacle| obstacle.0 != intent);
        let stopped_ms = now.ms_since(obstacle.get_or_insert((intent, now)).1);
        if stopped_ms < self.limit_ms(SPANNING_TIMEOUT_MS) { Ok(()) } else { Err(Fault::KeyInUse) }
    }

    fn limit_ms(&self, usual_ms: u64) -> u64 {
        usual_ms.max(self.request.left_ms.into()) + self.allowance_ms()
    }

    /// How long others must wait for this transaction's next step. An attempt that was too slow
    /// extends the wait.
    fn patience_ms(&self, cx: &Context<'_>) -> u64 {
        let distance_ms = PATIENCE_ROUND_TRIPS * cx.latency.round_trips.longest_ms();
        let measured_ms = if self.attempt.number == 0 { 0 } else { 2 * self.slowest_ms };
        measured_ms.max(u64::from(INTENT_PATIENCE_MS) + distance_ms + self.allowance_ms())
    }

    /// The replicas of a partition that the client's level asks for, if they can be reached.
    fn copies(
        &self,
        cx: &Context<'_>,
        partition: PartitionId,
        is_write: bool,
    ) -> Result<Copies, Fault> {
        let replicas = cx.view.replicas(partition);
        let writers = Quorum::of_write(cx.view, &self.request, replicas)?;
        Quorum::of_read(cx.view, &self.request, replicas)?;
        let demand = if is_write { Demand::of_write } else { Demand::of_read }(&self.request);
        let wants_more = is_write && writers.size() > Quorum::majority(replicas).size();
        if wants_more || demand.is_by_site() {
            Quorum::new(cx.view, demand, replicas).check_reachable(cx.view)?;
        }
        Ok(copies_for(demand, if wants_more { byte(writers.size()) } else { 1 }))
    }

    /// Adds a step to the current round.
    pub(super) fn ask(&mut self, cx: &mut Context<'_>, partition: PartitionId, mut step: Step) {
        let now = cx.now.mono;
        (self.unanswered, self.round_began) = (self.unanswered + 1, now);
        step.patience_ms = u32::try_from(self.patience_ms(cx)).unwrap_or(u32::MAX);
        let participant = self.participants.entry(partition).or_default();
        participant.contacted = Some(now);
        participant.may_have_intent |= matches!(step.action, Action::Prepare { .. });
        if self.sent_bytes < WINDOW_BYTES {
            self.send(cx, partition, step);
        } else {
            self.backlog.push_back((partition, step));
        }
    }

    /// Makes the current round wait for another operation, which answers in a partition's place.
    pub(super) fn await_other(&mut self, cx: &Context<'_>, partition: PartitionId) -> Origin {
        self.unanswered += 1;
        self.round_began = cx.now.mono;
        cx.origin_of(self.operation, partition.0.into())
    }

    /// Sends the steps for which an answer has made room. A round that `has_failed` drops them,
    /// unless they apply a commit.
    pub(super) fn send_backlog(&mut self, cx: &mut Context<'_>, has_failed: bool) {
        while self.sent_bytes < WINDOW_BYTES
            && let Some((partition, step)) = self.backlog.pop_front()
        {
            if has_failed && !matches!(step.action, Action::Resolve(_)) {
                self.unanswered -= 1;
            } else {
                self.send(cx, partition, step);
            }
        }
    }

    fn send(&mut self, cx: &mut Context<'_>, partition: PartitionId, step: Step) {
        let (now, origin) = (cx.now.mono, cx.origin_of(self.operation, partition.0.into()));
        let bytes = step.bytes() + KEY_BYTES * step.keys.len();
        self.sent_bytes += bytes;
        self.participants.entry(partition).or_default().sent_bytes += bytes;
        match self.copies(cx, partition, step.is_write()) {
            Ok(copies) => submit_step(cx, origin, partition, self.left_ms(now), step, copies),
            Err(fault) => cx.fail(origin, fault),
        }
    }

    /// Sends a step whose loss others make up for.
    pub(super) fn tell(&self, cx: &mut Context<'_>, partition: PartitionId, action: Action) {
        self.send_unawaited(cx, partition, Step::new(self.attempt, action));
    }

    pub(super) fn send_unawaited(&self, cx: &mut Context<'_>, partition: PartitionId, step: Step) {
        let patience_ms = u32::try_from(self.patience_ms(cx)).unwrap_or(u32::MAX);
        let step = Step { patience_ms, ..step };
        let left_ms = cx.latency.request_timeout_ms(WRITE_TIMEOUT_MS).max(patience_ms);
        let origin = cx.origin_of(self.operation, UNAWAITED);
        submit_step(cx, origin, partition, left_ms, step, Copies::Any(1));
    }

    /// The partition that has answered, unless nobody waits for that step.
    pub(super) fn on_answer(&mut self, request_index: usize, now: Mono) -> Option<PartitionId> {
        let number = u16::try_from(request_index).ok().filter(|_| request_index != UNAWAITED)?;
        self.unanswered -= 1;
        if let Some(participant) = self.participants.get_mut(&PartitionId(number)) {
            self.sent_bytes -= std::mem::take(&mut participant.sent_bytes);
        }
        self.slowest_ms = self.slowest_ms.max(now.ms_since(self.round_began));
        Some(PartitionId(number))
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.unanswered > 0
    }

    pub(super) fn permit(&self, partition: PartitionId) -> Permit {
        self.participants.get(&partition).map(|participant| participant.permit).unwrap_or_default()
    }

    pub(super) fn set_permit(&mut self, partition: PartitionId, permit: Permit) {
        self.participants.entry(partition).or_default().permit = permit;
    }

    /// The partitions whose reservations should be renewed.
    pub(super) fn neglected(&self, cx: &Context<'_>) -> Vec<PartitionId> {
        let ms_max = self.patience_ms(cx) / 3;
        let is_due = |at| cx.now.mono.ms_since(at) > ms_max;
        let due = self
            .participants
            .iter()
            .filter(|(_, participant)| participant.contacted.is_some_and(is_due));
        due.map(|(&partition, _)| partition).collect()
    }

    /// A partition has nothing of this transaction any more.
    pub(super) fn on_released(&mut self, partition: PartitionId) {
        self.participants.remove(&partition);
    }

    /// Gives up the reservations and intents in some partitions.
    pub(super) fn release(
        &mut self,
        cx: &mut Context<'_>,
        is_chosen: impl Fn(PartitionId) -> bool,
    ) {
        let chosen: Vec<_> = self.participants.extract_if(.., |&id, _| is_chosen(id)).collect();
        for (partition, _) in chosen {
            self.tell(cx, partition, Action::Resolve(Resolution::Abort));
        }
    }

    pub(super) fn may_have_intents(&self) -> bool {
        self.attempt.number > 0
            && self.participants.values().any(|participant| participant.may_have_intent)
    }

    /// Drops the intents, and keeps the reservations.
    pub(super) fn drop_intents(&mut self, cx: &mut Context<'_>) {
        for (&partition, _) in
            self.participants.iter().filter(|(_, participant)| participant.may_have_intent)
        {
            self.tell(cx, partition, Action::Resolve(Resolution::Retry));
        }
        self.participants.values_mut().for_each(|participant| participant.may_have_intent = false);
    }

    pub(super) fn next_attempt(&mut self) {
        self.attempt.number += 1;
        self.participants.values_mut().for_each(|participant| participant.contacted = None);
    }

    /// Restarts the timeout for the steps that follow the reply to the client.
    pub(super) fn restart_clock(&mut self, cx: &Context<'_>) {
        let left_ms = cx.latency.request_timeout_ms(WRITE_TIMEOUT_MS);
        (self.began, self.request.left_ms) = (cx.now.mono, left_ms);
        self.request.is_timeout_chosen = false;
    }
}
