//! Coordinates a request of the feed.
//!
//! A *round* first learns which writes it must reflect (`freshness/`), and with that which
//! partitions have not changed (`frontier`). Each other partition is a *lane*. It asks one replica,
//! preferably the one that answered last, and then the others for as long as they decline or stay
//! silent. If the round finds no event, the request sleeps until a replica wakes it, and starts
//! another. It keeps nothing after its reply.
//!
//! Of the requests that come from the same frontier in a round, only one polls (`sharing`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use rand::RngExt;

use super::cursor::{Cursor, Header, feed_tag};
use super::frontier::Frontier;
use super::journal::Journal;
use super::lane::Lane;
use super::listeners::Listeners;
use super::share;
use super::sharing::PollKey;
use super::summary::Summary;
use crate::api::changes::ChangeBatch;
use crate::api::deadline::Deadline;
use crate::api::{Changes, Fault, Reply, Request};
use crate::causality::{Entry, NodeId};
use crate::cluster::ClusterId;
use crate::hash::{PartitionId, Token};
use crate::limits::{CHANGES_BYTES_MAX, FEED_STALL_MS, PAGE_BYTES_MAX, REPLICA_TIMEOUT_MS};
use crate::marks::sometimes;
use crate::ordering::CollectMap;
use crate::shard::calls::{
    Context, Event, Next, Operation, OperationId, Operations, Patience, Responder,
};
use crate::shard::features::freshness;
use crate::shard::protocol::changes::{
    Envelope, FeedProgress, Poll, Position, Prefix, Refusal, SharedAnswer, Start,
};
use crate::shard::protocol::freshness::{Envelope as Freshness, Question};
use crate::shard::protocol::votes::Required;
use crate::shard::protocol::{CallId, Message, Origin, Seq, Ticket, overloaded, unavailable};
use crate::shard::replica::{Category, Charge};
use crate::shard::view::Quorum;
use crate::time::Mono;

/// A consumer that has caught up and is willing to wait has at most one round in each period of
/// this many milliseconds. A round costs about as much for one event as for hundreds.
const PACE_MS: u64 = 50;
/// How long a round waits for a replica that lacks recent writes before it asks another, in
/// milliseconds. They are usually on their way, and a change of replica costs more.
const STALE_MS: u64 = 100;
/// The first pause before such a replica is asked again, in milliseconds. It doubles.
const PAUSE_MS_MIN: u64 = 2;
/// The pause from which on that replica is told to fetch those writes.
const HASTE_MS: u64 = 16;
/// Set in the request index of a poll that resets its partitions; the other bits are the round.
const RESETS: usize = 1;
/// About what a lane takes with its clocks, its part of a poll and the answer, in bytes.
const LANE_BYTES: usize = 1_024;
/// The keys and values at which a reply is full, in bytes.
const REPLY_BYTES: usize = 4 * CHANGES_BYTES_MAX;

/// A request that waits for replicas or for a change.
#[derive(Debug)]
pub(crate) struct ChangesOp {
    id: OperationId,
    ticket: Ticket,
    request: Changes,
    question: Question,
    cluster: ClusterId,
    /// The time for one round, in milliseconds.
    timeout_ms: u32,
    waits_until: Mono,
    partitions: Range<u16>,
    /// By partition number.
    lanes: BTreeMap<u16, Lane>,
    /// The memory of the lanes.
    charge: Charge,
    /// The memory that is set aside for the answers of this round.
    answers: Charge,
    /// Since when the next round has waited for that memory.
    held_since: Option<Mono>,
    /// The positions of the partitions that have no lane, and the time up to which those are
    /// settled at least.
    shared: Option<(Arc<Frontier>, u64)>,
    /// What the request has in place of a cursor. Its round only finds the positions.
    summary: Option<Summary>,
    /// Whether the feed has other partitions or keys than the cursor, so that all slots are reset.
    has_moved: bool,
    stalled_ms: u64,
    round: u8,
    began: Mono,
    stage: Stage,
    /// Whether a replica has reported a change since the round began.
    is_woken: bool,
}

#[derive(Debug)]
enum Stage {
    /// Until the next round.
    Sleeping(Mono),
    /// Waits to learn which writes the round must reflect.
    Asking,
    /// Waits for the polls of another request that leads to this frontier, until the time.
    Sharing(Arc<Required>, Arc<Frontier>, Mono),
    Polling(Polls),
}

#[derive(Debug)]
struct Polls {
    required: Arc<Required>,
    /// Under which other requests may wait for these polls.
    key: Option<PollKey>,
    /// When to ask others in place of silent replicas.
    next_ask: Mono,
    patient_until: Mono,
    /// When to ask stale replicas again, and the pause before that.
    retry_at: Option<Mono>,
    pause_ms: u64,
}

impl Operation for ChangesOp {
    type Owner = Journal;

    fn wake(&self) -> Mono {
        match &self.stage {
            Stage::Sleeping(until) if self.held_since.is_some() => *until,
            Stage::Sleeping(until) => self.waits_until.min(*until),
            Stage::Asking => self.deadline().at(),
            Stage::Sharing(.., until) => *until,
            Stage::Polling(polls) => self.deadline().wake(polls.retry_at).min(polls.next_ask),
        }
    }

    fn patient_client(&self) -> Option<Ticket> {
        Some(self.ticket)
    }

    fn step(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        journal: &mut Journal,
        event: Event,
    ) -> Next<Self> {
        let round = usize::from(self.round);
        let is_current = |by: Responder| by.request_index >> 1 == round;
        match event {
            Event::Answer(by, Message::Changes(message)) => match message.0 {
                Envelope::Answer { outcomes, .. } if is_current(by) => self.on_answer(by, outcomes),
                Envelope::Shared { answer, .. } if is_current(by) => {
                    return self.on_shared(cx, journal, answer.as_deref());
                }
                Envelope::Woken { .. } => {
                    sometimes!("a waiting change feed was woken");
                    self.look_again();
                }
                Envelope::Answer { .. }
                | Envelope::Shared { .. }
                | Envelope::Poll(_)
                | Envelope::Part(..)
                | Envelope::Watch(..)
                | Envelope::Watched(..)
                | Envelope::Wake(..)
                | Envelope::Repair(..) => {}
            },
            Event::Answer(by, Message::Freshness(message)) if is_current(by) => {
                if let (Freshness::Known(_, required), Stage::Asking) = (message.0, &self.stage) {
                    self.on_required(cx, journal, required);
                }
            }
            // A replica that is cut off pushes nothing.
            Event::ViewChange => self.look_again(),
            Event::Timer | Event::Answer(..) | Event::RingChange => {}
        }
        self.advance(cx, journal)
    }
}

impl ChangesOp {
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        journal: &mut Journal,
        ticket: Ticket,
        request: &Request,
    ) -> Result<(), Fault> {
        let mut changes = Changes::of(&request.op).expect("the plan matched it").clone();
        let (cluster, bucket) = (cx.view.require_layout()?.cluster, changes.filter.bucket);
        let used = cx.view.partitions_of(bucket);
        let [first, end] = [used.start, used.end]
            .map(|number| u16::try_from(number).expect("the ring has at most 16,384 partitions"));
        Quorum::of_read(cx.view, request, cx.view.replicas(PartitionId(first)))?;
        let (cursor, now) = (changes.cursor.take(), cx.now.mono);
        let mut operation = Box::new(Self {
            id: cx.operations.open(),
            ticket,
            question: freshness::question(request, bucket, true),
            cluster,
            timeout_ms: request.left_ms,
            waits_until: now.plus_ms(changes.wait_ms.into()),
            request: changes,
            partitions: first..end,
            lanes: BTreeMap::new(),
            charge: Charge::default(),
            answers: Charge::default(),
            held_since: None,
            shared: None,
            summary: None,
            has_moved: false,
            stalled_ms: 0,
            round: 0,
            began: now,
            stage: Stage::Sleeping(now),
            is_woken: false,
        });
        if let Some(cursor) = cursor {
            operation.start_from(cx, journal, &cursor)?;
        }
        if operation.shared.is_none() && operation.lanes.is_empty() {
            operation.lanes = (first..end).map(|number| (number, Lane::default())).collect_map();
        }
        if now < operation.waits_until {
            journal.listeners.add(&operation.prefix(), cx.operations.call(operation.id, 0), now);
        }
        cx.start(operation.id, operation, |operation, cx| operation.advance(cx, journal));
        Ok(())
    }

    /// Takes the positions of a cursor or a summary, unless it is of other partitions or keys.
    fn start_from(
        &mut self,
        cx: &Context<'_>,
        journal: &Journal,
        bytes: &[u8],
    ) -> Result<(), Fault> {
        let (filter, first) = (&self.request.filter, self.partitions.start);
        let feed = feed_tag(self.cluster, filter);
        let own = (feed, first, self.partitions.len());
        if let Some(summary) = Summary::decode(bytes) {
            self.has_moved = (summary.feed, summary.first, summary.partitions) != own;
            self.summary = Some(summary).filter(|_| !self.has_moved);
            return Ok(());
        }
        let (header, positions) = Header::decode(bytes, self.cluster, filter)?;
        self.has_moved = (header.feed.unwrap_or(feed), header.first, header.count) != own;
        if self.has_moved {
            return Ok(());
        }
        if let Some(frontier) = journal.listeners.frontiers.encoded_as(&self.partitions, positions)
        {
            self.shared = Some((frontier, header.settled_ms));
        } else {
            let positions = Cursor::decode(bytes, self.cluster, filter)?.positions.into_iter();
            self.lanes = (first..).zip(positions.map(Some).map(Lane::at)).collect_map();
        }
        if header.idle_ms(cx.now.unix_ms).is_some_and(|idle_ms| idle_ms < PACE_MS) {
            self.stage = Stage::Sleeping(next_period(cx.now.mono));
        }
        self.stalled_ms = header.stalled_ms;
        Ok(())
    }

    fn prefix(&self) -> Prefix {
        (self.request.filter.bucket, self.request.filter.prefix.clone())
    }

    /// The end of the current round.
    fn deadline(&self) -> Deadline {
        Deadline::after(self.began, self.timeout_ms)
    }

    fn look_again(&mut self) {
        self.is_woken = true;
        if let Stage::Sleeping(until) = &mut self.stage {
            *until = next_period(self.began).min(*until);
        }
    }

    fn on_answer(
        &mut self,
        by: Responder,
        outcomes: Vec<(PartitionId, Result<FeedProgress, Refusal>)>,
    ) {
        for (id, outcome) in outcomes {
            if let (Some(lane), Stage::Polling(_)) = (self.lanes.get_mut(&id.0), &self.stage) {
                lane.on_outcome(by.from, outcome, by.request_index & RESETS != 0);
            }
        }
    }

    /// Begins, continues or ends a round.
    fn advance(mut self: Box<Self>, cx: &mut Context<'_>, journal: &mut Journal) -> Next<Self> {
        let now = cx.now.mono;
        if !self.charge_lanes(cx) {
            return self.refuse(cx, journal);
        }
        match self.stage {
            Stage::Sleeping(_) | Stage::Asking | Stage::Sharing(..) if now < self.wake() => {
                Some(self)
            }
            Stage::Sleeping(_) => {
                // The wait for memory is part of the round's time.
                self.began = self.held_since.take().unwrap_or(now);
                if !self.reserve_answers(cx) {
                    return self.hold(cx, journal);
                }
                (self.stage, self.is_woken) = (Stage::Asking, false);
                self.round = self.round.wrapping_add(1);
                let is_new = self.lanes.values().any(|lane| lane.position.is_none());
                journal.listeners.on_round(cx, is_new);
                let call = self.call(cx);
                freshness::want(cx, call, self.question, u64::from(self.timeout_ms / 2));
                Some(self)
            }
            Stage::Asking => self.reply(cx, journal, Reply::Fault(Fault::TimedOut)),
            Stage::Sharing(..) => self.on_shared(cx, journal, None),
            Stage::Polling(_) => {
                let is_open = !self.deadline().has_passed(now) && self.ask(cx);
                if is_open { Some(self) } else { self.end_round(cx, journal) }
            }
        }
    }

    /// Returns whether there is room for the lanes. There always is for those of one request.
    fn charge_lanes(&mut self, cx: &Context<'_>) -> bool {
        let (meter, bytes) = (cx.meter(Category::Consumers), self.lanes.len() * LANE_BYTES);
        let others = meter.bytes() - self.charge.bytes();
        let has_grown = bytes > self.charge.bytes();
        self.charge.set(meter, bytes);
        !has_grown || others == 0 || others + bytes <= cx.memory.consumer_bytes()
    }

    /// Sets memory aside for the keys that a consumer which is catching up may get in a round, and
    /// returns whether there is enough. There always is for one request.
    fn reserve_answers(&mut self, cx: &Context<'_>) -> bool {
        let wants_keys = self.wants_keys();
        let lanes = self.lanes.values().filter(|lane| wants_keys || lane.position.is_some());
        let bytes = (lanes.count() * PAGE_BYTES_MAX).min(REPLY_BYTES);
        let meter = cx.meter(Category::FeedAnswers);
        self.answers.try_add(meter, bytes, cx.memory.feed_answer_bytes().max(bytes))
    }

    /// Lets a round that has no memory try again, ever more rarely, for half of its time.
    fn hold(mut self: Box<Self>, cx: &mut Context<'_>, journal: &mut Journal) -> Next<Self> {
        let waited_ms = cx.now.mono.ms_since(self.began);
        if waited_ms >= u64::from(self.timeout_ms / 2) {
            return self.refuse(cx, journal);
        }
        let pause_ms = cx.random.random_range(1..=PAUSE_MS_MIN + waited_ms / 4);
        (self.held_since, self.stage) =
            (Some(self.began), Stage::Sleeping(cx.now.mono.plus_ms(pause_ms)));
        Some(self)
    }

    fn refuse(&self, cx: &mut Context<'_>, journal: &mut Journal) -> Next<Self> {
        let fault = overloaded("too many consumers of the change feed are catching up");
        self.reply(cx, journal, Reply::Fault(fault))
    }

    /// Whether a lane without a position begins with the keys that exist.
    fn wants_keys(&self) -> bool {
        self.request.snapshot && self.summary.is_none() || self.has_moved
    }

    fn call(&self, cx: &Context<'_>) -> CallId {
        cx.operations.call(self.id, usize::from(self.round) << 1)
    }

    /// Begins the polls of the round, unless another request has begun the same.
    fn on_required(&mut self, cx: &Context<'_>, journal: &mut Journal, required: Arc<Required>) {
        let Listeners { frontiers, polls, .. } = &mut journal.listeners;
        let (new, round) = frontiers.of(cx.view, &required, self.partitions.clone());
        let old = self.shared.as_ref().filter(|_| self.lanes.is_empty() && self.stalled_ms == 0);
        let key =
            old.filter(|(old, _)| !Arc::ptr_eq(old, &new)).map(|(old, at_least_ms)| PollKey {
                round,
                frontier: old.number,
                settled_ms: old.settled_ms().max(*at_least_ms),
                limit: self.request.limit,
                filter: self.request.filter.clone(),
            });
        if key.as_ref().is_some_and(|key| polls.join(key.clone(), self.call(cx))) {
            let wait_ms = self.deadline().left_ms(cx.now.mono) / 2;
            self.stage = Stage::Sharing(required, new, cx.now.mono.plus_ms(wait_ms.into()));
        } else {
            self.begin_polls(cx, required, new, key);
        }
    }

    /// Ends the round with the answer to another request's polls, or polls if there is none.
    fn on_shared(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        journal: &mut Journal,
        answer: Option<&SharedAnswer>,
    ) -> Next<Self> {
        let Stage::Sharing(required, new, _) = &self.stage else { return Some(self) };
        let (required, new) = (Arc::clone(required), Arc::clone(new));
        let Some(SharedAnswer { items, settled_ms }) = answer else {
            self.begin_polls(cx, required, new, None);
            return self.advance(cx, journal);
        };
        self.shared = Some((new, *settled_ms));
        if items.is_empty() && cx.now.mono < self.waits_until {
            self.await_round(cx, true);
            return Some(self);
        }
        let (items, cursor) = (items.clone(), self.cursor(cx.now.unix_ms));
        let batch = ChangeBatch { resets: Vec::new(), items, cursor, is_caught_up: true };
        self.reply(cx, journal, Reply::Changes(Box::new(batch)))
    }

    /// Moves to the frontier of the round, and gives a lane to each partition that cannot.
    fn begin_polls(
        &mut self,
        cx: &Context<'_>,
        required: Arc<Required>,
        new: Arc<Frontier>,
        key: Option<PollKey>,
    ) {
        let mut settled_ms = u64::MAX;
        if let Some((old, at_least_ms)) = self.shared.take() {
            settled_ms = at_least_ms;
            let changed = (!Arc::ptr_eq(&old, &new)).then(|| new.changed_since(&old));
            for PartitionId(number) in changed.unwrap_or_default().iter() {
                let lane = || Lane::at(settled(&old, number, at_least_ms));
                self.lanes.entry(number).or_insert_with(lane);
            }
        }
        self.shared = Some((new, settled_ms));
        self.join_frontier();
        sometimes!("a change feed went on without a poll", self.lanes.is_empty());
        let (next_ask, patient_until) = (cx.now.mono, cx.now.mono.plus_ms(STALE_MS));
        let (retry_at, pause_ms) = (None, PAUSE_MS_MIN);
        self.stage =
            Stage::Polling(Polls { required, key, next_ask, patient_until, retry_at, pause_ms });
    }

    /// Drops the lanes that have reached the frontier.
    fn join_frontier(&mut self) {
        let Some((frontier, settled_ms)) = &mut self.shared else { return };
        self.lanes.retain(|&number, lane| {
            let reached = lane.position.as_ref().filter(|it| frontier.follows(number, it));
            if let Some(Position { bookmark, .. }) = reached {
                *settled_ms = bookmark.settled_ms.min(*settled_ms);
            }
            reached.is_none()
        });
    }

    /// Sends the polls that are due. Returns whether some partition may still be answered.
    fn ask(&mut self, cx: &mut Context<'_>) -> bool {
        let (now, deadline, wants_keys) = (cx.now.mono, self.deadline(), self.wants_keys());
        let Stage::Polling(state) = &mut self.stage else { unreachable!("the caller matched it") };
        let is_late = now >= state.next_ask;
        if state.retry_at.take_if(|at| *at <= now).is_some() {
            retry_stale(cx, &mut self.lanes, state.pause_ms >= HASTE_MS);
            state.pause_ms = (2 * state.pause_ms).min(STALE_MS);
        }
        let has_stalled =
            self.stalled_ms != 0 && cx.now.unix_ms.abs_diff(self.stalled_ms) >= FEED_STALL_MS;
        let mut polls: BTreeMap<(NodeId, bool), Vec<_>> = BTreeMap::new();
        let mut is_open = false;
        for (&number, lane) in self.lanes.iter_mut().filter(|(_, lane)| lane.progress.is_none()) {
            let id = PartitionId(number);
            let Some(wanted) = state.required.votes(id).wanted() else { continue };
            let index = usize::from(number - self.partitions.start);
            let last = lane.position.as_ref().map(|position| position.bookmark.node);
            let last = last.or_else(|| self.summary.as_ref()?.node(index));
            let is_stale = lane.refused_as(Refusal::Stale).next().is_some();
            let is_patient = is_stale && now < state.patient_until;
            let may_ask = !is_patient && (is_late || !lane.awaits(cx));
            if let Some(node) = may_ask.then(|| lane.choose(cx, id, last, has_stalled)).flatten() {
                let start = match &lane.position {
                    Some(position) if !lane.is_resetting => Start::After(position.clone()),
                    None if !wants_keys => Start::Now,
                    Some(_) | None => Start::Snapshot,
                };
                lane.asked.push((node, None));
                let poll = polls.entry((node, lane.is_resetting)).or_default();
                poll.push((id, start, wanted.into_owned()));
            } else if is_patient || is_stale && lane.position.is_none() {
                state.retry_at.get_or_insert(now.plus_ms(state.pause_ms));
                is_open = true;
            }
            is_open |= lane.awaits(cx);
        }
        if is_late {
            state.next_ask = Patience::Near.ends(cx);
        }
        for ((node, resets), partitions) in polls {
            let index = usize::from(self.round) << 1 | if resets { RESETS } else { 0 };
            let poll = Poll {
                call: cx.operations.call(self.id, index),
                filter: self.request.filter.clone(),
                limit: share(self.request.limit, partitions.len(), self.lanes.len()),
                left_ms: deadline.left_ms_ceil(now),
                partitions,
            };
            state.next_ask = state.next_ask.max(Patience::Page(node).ends(cx));
            cx.send(Seq(0), node, Envelope::Poll(poll).into());
        }
        is_open
    }

    /// Replies, or sleeps if there is nothing to say and time to wait.
    fn end_round(mut self: Box<Self>, cx: &mut Context<'_>, journal: &mut Journal) -> Next<Self> {
        let unanswered = || self.lanes.values().filter(|lane| lane.progress.is_none());
        let is_stalled = unanswered().any(Lane::is_behind);
        let is_complete = unanswered().next().is_none();
        let is_placed = unanswered().all(|lane| lane.position.is_some());
        let is_down = unanswered().any(|lane| !lane.is_behind());
        if !is_stalled {
            self.stalled_ms = 0;
        } else if self.stalled_ms == 0 {
            self.stalled_ms = cx.now.unix_ms;
        }
        let fault = self.fault(cx).filter(|_| is_down || !is_placed);
        if let Some(summary) = self.summary.take_if(|_| is_complete) {
            self.resume(&summary);
        }
        let (mut batch, has_more) = if is_placed { self.collect(cx) } else { Default::default() };
        let has_news = has_more || !batch.items.is_empty() || !batch.resets.is_empty();
        self.join_frontier();
        if let Stage::Polling(Polls { key: Some(key), .. }) = &self.stage {
            let is_whole = is_complete && !has_more && batch.resets.is_empty();
            let reached = self.shared.as_ref().filter(|_| is_whole && self.lanes.is_empty());
            let answer = |&(_, settled_ms)| SharedAnswer { items: batch.items.clone(), settled_ms };
            journal.listeners.polls.finish(cx, key, || reached.map(answer));
        }
        if !has_news && cx.now.mono < self.waits_until {
            self.await_round(cx, is_complete);
            return Some(self);
        }
        if let Some(fault) = fault.filter(|_| !has_news) {
            return self.reply(cx, journal, Reply::Fault(fault));
        }
        batch.is_caught_up = is_complete && !has_more;
        batch.cursor = self.cursor(if batch.is_caught_up { cx.now.unix_ms } else { 0 });
        // No durability dependency: every shard, this one too, answers only with what is durable.
        self.reply(cx, journal, Reply::Changes(Box::new(batch)))
    }

    fn await_round(&mut self, cx: &Context<'_>, is_complete: bool) {
        self.charge_lanes(cx);
        self.answers.release(self.answers.bytes());
        let until = match (self.is_woken, is_complete) {
            (true, _) => next_period(self.began),
            (false, false) => self.began.plus_ms(REPLICA_TIMEOUT_MS),
            (false, true) => self.waits_until,
        };
        self.stage = Stage::Sleeping(until.max(cx.now.mono.plus_ms(1)));
        self.lanes.values_mut().for_each(|lane| *lane = Lane::at(lane.position.take()));
    }

    fn reply(&self, cx: &mut Context<'_>, journal: &mut Journal, reply: Reply) -> Next<Self> {
        if let Stage::Polling(Polls { key: Some(key), .. }) = &self.stage {
            // Does nothing if the round has ended, and so has answered those who waited.
            journal.listeners.polls.finish(cx, key, || None);
        }
        journal.listeners.remove(&self.prefix(), cx.operations.call(self.id, 0), cx.now.mono);
        cx.finish(Origin::Client(self.ticket), reply)
    }

    /// Why the round has no answer for some partition.
    fn fault(&self, cx: &Context<'_>) -> Option<Fault> {
        let Stage::Polling(Polls { required, .. }) = &self.stage else { return None };
        let (&number, lane) = self.lanes.iter().find(|(_, lane)| lane.progress.is_none())?;
        let id = PartitionId(number);
        if lane.awaits(cx) {
            return Some(Fault::TimedOut);
        }
        if required.met.contains(id) {
            return Some(unavailable(
                1,
                0,
                &[format!("no replica of partition {number} is available")],
            ));
        }
        let (reasons, answered, needed) =
            freshness::shortfall(cx.view, self.question, (required, id));
        Some(unavailable(needed, answered, &reasons))
    }

    /// The cursor once every partition has a position.
    fn cursor(&mut self, caught_up_ms: u64) -> Vec<u8> {
        let (frontier, settled_ms) = self.shared.as_ref().expect("a round has ended");
        let (first, count) = (self.partitions.start, self.partitions.len());
        let (filter, stalled_ms) = (&self.request.filter, self.stalled_ms);
        let feed = Some(feed_tag(self.cluster, filter));
        if self.lanes.is_empty() {
            let settled_ms = *settled_ms;
            let header = Header { first, count, feed, caught_up_ms, stalled_ms, settled_ms };
            return header.encode(frontier.encoded(), self.cluster, filter);
        }
        let position = |number| match self.lanes.get_mut(&number) {
            Some(lane) => lane.position.take(),
            None => settled(frontier, number, *settled_ms),
        };
        let positions = self.partitions.clone().filter_map(position).collect();
        Cursor { first, positions, feed, caught_up_ms, stalled_ms }.encode(self.cluster, filter)
    }

    /// Replaces the current position of every partition by the one that a summary stands for.
    fn resume(&mut self, summary: &Summary) {
        let answers = self.lanes.values_mut().filter_map(|lane| lane.progress.take());
        let current: Vec<Position> = answers.map(|(progress, _)| progress.position).collect();
        for (lane, (position, is_reset)) in self.lanes.values_mut().zip(summary.resume(&current)) {
            lane.progress =
                Some((FeedProgress { items: Vec::new(), position, has_more: true }, is_reset));
        }
    }

    /// Takes the answers that fit into one reply, and says whether more is pending. It begins at a
    /// random partition, so that a busy one cannot starve the others.
    fn collect(&mut self, cx: &mut Context<'_>) -> (ChangeBatch, bool) {
        let partitions = cx.view.layout().map_or(1, |layout| layout.partitions);
        let (mut batch, mut has_more, mut bytes) = (ChangeBatch::default(), false, 0);
        let is_reset = |lane: &Lane| matches!(lane.progress, Some((_, true)));
        let has_reset = self.has_moved || self.lanes.values().any(is_reset);
        let limit = (self.request.limit as usize).saturating_sub(usize::from(has_reset));
        let mut resets = BTreeSet::new();
        if self.has_moved {
            resets.extend(0..partitions);
        }
        let mut lanes: Vec<_> = self.lanes.iter_mut().collect();
        let start = cx.random.random_range(0..lanes.len().max(1) as u64);
        lanes.rotate_left(usize::try_from(start).expect("it is below a length"));
        for (&number, lane) in lanes {
            let Some((mut progress, is_reset)) = lane.progress.take() else { continue };
            let is_first = batch.items.is_empty() && !has_reset;
            let fits = batch.items.len() + progress.items.len() <= limit && bytes < REPLY_BYTES;
            if !fits && !is_first && !progress.items.is_empty() {
                has_more = true;
                if lane.position.is_some() && !is_reset {
                    continue;
                }
                // The snapshot has only just begun, so it can begin again.
                progress.items.clear();
                progress.position.scan = Some(Token(0));
            }
            let reads = progress.items.iter().filter_map(|(_, read)| read.as_ref());
            bytes += reads.flat_map(|read| &read.siblings).map(Entry::bytes).sum::<usize>();
            // A conversion deletes a key from its old token, and the key lives on.
            progress.items.retain(|(key, _)| !cx.view.is_misplaced(key));
            batch.items.append(&mut progress.items);
            has_more |= progress.has_more;
            lane.position = Some(progress.position);
            resets.extend(is_reset.then_some(number));
        }
        sometimes!("a change feed was reset", !resets.is_empty());
        batch.resets = slot_ranges(&resets, partitions);
        (batch, has_more)
    }
}

/// The periods are the same for all consumers of a shard, so they share their rounds.
fn next_period(after: Mono) -> Mono {
    Mono((after.0 + 1).next_multiple_of(PACE_MS * 1_000))
}

/// A position of a frontier that is settled at least up to a time.
fn settled(frontier: &Frontier, number: u16, at_least_ms: u64) -> Option<Position> {
    let mut position = frontier.position(number)?;
    position.bookmark.settled_ms = position.bookmark.settled_ms.max(at_least_ms);
    Some(position)
}

/// Forgets the refusals of stale replicas, so that they are asked again.
fn retry_stale(cx: &mut Context<'_>, lanes: &mut BTreeMap<u16, Lane>, hastens: bool) {
    let mut lagging = Vec::new();
    for (&number, lane) in lanes.iter_mut().filter(|(_, lane)| lane.progress.is_none()) {
        let stale = lane.asked.extract_if(.., |(_, refusal)| *refusal == Some(Refusal::Stale));
        lagging.extend(stale.map(|(node, _)| (PartitionId(number), node)));
    }
    if hastens {
        freshness::hasten(cx, lagging);
    }
}

/// The slots of some partitions of a ring, as inclusive ranges.
fn slot_ranges(numbers: &BTreeSet<u16>, partitions: u16) -> Vec<(u16, u16)> {
    let mut ranges: Vec<(u16, u16)> = Vec::new();
    for &number in numbers {
        let (first, last) = PartitionId(number).tokens(partitions);
        match ranges.last_mut() {
            Some((_, end)) if *end + 1 == first.slot() => *end = last.slot(),
            Some(_) | None => ranges.push((first.slot(), last.slot())),
        }
    }
    ranges
}

/// Makes the requests with these tickets reply after their next round.
pub(crate) fn end_waits(operations: &mut Operations, tickets: &BTreeSet<Ticket>) {
    operations.update(tickets, |operation: &mut ChangesOp| operation.waits_until = operation.began);
}
