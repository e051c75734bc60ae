//! Reads the chunks of a collection from a quorum, a page at a time.
//!
//! Each round asks enough replicas for one page and merges their answers, as a scan does. As in the
//! read of one key, members are shown only once a majority has them, and a session's events must be
//! among the answers. A write that may take the last member asks further replicas until their
//! clocks show that no add is missing. A round has an operation id of its own, so late answers
//! match nothing.

use std::collections::BTreeMap;

use super::progress::{Page, Progress};
use super::reading::Reading;
use super::writing::Writing;
use crate::api::convergent::chunks::{chunk_key, number_at};
use crate::api::convergent::spans::Spans;
use crate::api::{Cause, Fault, Request};
use crate::causality::{NodeId, Object, PartitionClock, merge};
use crate::hash::Key;
use crate::limits::{PAGE_READ_TIMEOUT_MS, REPLICA_TIMEOUT_MS};
use crate::marks::sometimes;
use crate::planted::{ExtraBug, planted};
use crate::seq::Seq;
use crate::shard::calls::{Ack, Acks, Context, Event, Next, Operation, OperationId, Responder};
use crate::shard::protocol::chunks::ChunkRequest;
use crate::shard::protocol::{Message, Nack, ReplicaItem, remaining_ms_ceil, unavailable};
use crate::shard::view::{Demand, Quorum, Routing, ShardView};
use crate::time::Mono;

/// The pause before replicas that are behind a session are asked again, in milliseconds.
const CATCH_UP_MS: u64 = 50;

/// What the chunks are read for.
#[derive(Debug)]
pub(super) enum Purpose {
    Read(Reading),
    Write(Writing),
}

#[derive(Debug)]
pub(crate) struct GatherOp {
    routing: Routing,
    key: Key,
    demand: Demand,
    /// The events that the reader has seen.
    session: PartitionClock,
    deadline: Mono,
    purpose: Purpose,
    progress: Progress,
    round: Round,
}

#[derive(Debug)]
struct Round {
    id: OperationId,
    /// The replicas not asked yet, the next one last.
    left: Vec<NodeId>,
    asked: Acks,
    pages: BTreeMap<NodeId, Page>,
    next_ask: Mono,
    /// Set while `asked` awaits the acknowledgements of this page's repair.
    repairing: Option<Page>,
    /// Set once it has a quorum, and only waits a little for a further replica.
    is_probing: bool,
}

impl Round {
    fn new(id: OperationId, left: Vec<NodeId>) -> Self {
        let (asked, pages, next_ask) = (Acks::default(), BTreeMap::new(), Mono(u64::MAX));
        Self { id, left, asked, pages, next_ask, repairing: None, is_probing: false }
    }
}

impl Operation for GatherOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.deadline.min(self.round.next_ask)
    }

    fn on_event(self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, message) => self.on_answer(cx, by, message),
            Event::Timer => self.on_timer(cx),
            Event::ViewChange => self.advance(cx),
            Event::RingChange => self.begin_round(cx),
        }
        None
    }
}

impl GatherOp {
    /// Reads with the key, level, timeout and session of `get`.
    pub(super) fn begin(
        cx: &mut Context<'_>,
        (routing, get): (Routing, &Request),
        progress: Progress,
        purpose: Purpose,
    ) {
        let operation = Self {
            routing,
            key: get.op.key().expect("the request has a key").clone(),
            demand: Demand::of_read(get),
            session: get.session.as_ref().map(|it| it.seen.clone()).unwrap_or_default(),
            deadline: cx.now.mono.plus_ms(get.left_ms.into()),
            purpose,
            progress,
            round: Round::new(cx.operations.open(), Vec::new()),
        };
        Box::new(operation).begin_round(cx);
    }

    /// Asks for the next page, or for the same one again, by the current ring.
    fn begin_round(mut self: Box<Self>, cx: &mut Context<'_>) {
        if self.progress.selection().is_none() {
            return self.finish(cx, None);
        }
        let (quorum, now) = (self.quorum(cx.view), cx.now.mono);
        if let Err(fault) = quorum.check_reachable(cx.view) {
            return self.finish(cx, Some(fault));
        }
        let mut left = quorum.candidate_stack(cx.view, &cx.latency.avoided(now));
        left.sort_by_key(|&node| !cx.latency.is_unresponsive(node, now));
        self.round = Round::new(cx.operations.open(), left);
        self.advance(cx);
    }

    fn on_answer(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        Responder { request_index, from }: Responder,
        message: Message,
    ) {
        let Round { asked, pages, .. } = &mut self.round;
        if let Message::PageReply { refusal, .. } | Message::ReplicateAck { refusal, .. } = message
            && asked.get_mut(request_index, from).is_some_and(|ack| ack.record(refusal))
            && let Message::PageReply { mut items, known, next, refusal: None, .. } = message
        {
            let head = items.pop().map(|(_, head)| head).unwrap_or_default();
            let chunks = items.into_iter().map(|(key, it)| (number_at(key.token), it)).collect();
            pages.insert(from, Page { head, chunks, known, next: next.map(number_at) });
        }
        self.advance(cx);
    }

    /// Asks another replica in place of a silent one, or fails at the deadline.
    fn on_timer(mut self: Box<Self>, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        if now >= self.deadline {
            return self.fail(cx);
        } else if self.round.left.is_empty() && !self.round.is_probing {
            return self.begin_round(cx);
        }
        for &(node, ack) in &self.round.asked.0 {
            if ack == Ack::Waiting && !cx.view.is_me(node) {
                cx.latency.avoid(node, now);
            }
        }
        if self.round.is_probing {
            let page = Page::merged(self.round.pages.values());
            return self.take(cx, page);
        }
        self.ask_one(cx);
        self.advance(cx);
    }

    /// Asks as many replicas as needed, and goes on once enough have answered.
    fn advance(mut self: Box<Self>, cx: &mut Context<'_>) {
        self.round.asked.on_view_change(cx.view);
        while !self.has_quorum(cx.view, &[Ack::Durable, Ack::Waiting]) {
            if !self.ask_one(cx) {
                return self.fail(cx);
            }
        }
        if self.has_quorum(cx.view, &[Ack::Durable]) {
            if let Some(page) = self.round.repairing.take() {
                return self.take(cx, page);
            } else if !self.is_behind_session() {
                let page = Page::merged(self.round.pages.values());
                if !self.may_miss_adds(&page) || !self.probe(cx) {
                    return self.repair(cx, page);
                }
            } else if self.round.asked.count(Ack::Waiting) == 0 && !self.ask_one(cx) {
                self.round.next_ask = cx.now.mono.plus_ms(CATCH_UP_MS);
            }
        }
        cx.wait(self.round.id, Some(self));
    }

    /// Returns `false` if no replica is left.
    fn ask_one(&mut self, cx: &mut Context<'_>) -> bool {
        let (round, now) = (&mut self.round, cx.now.mono);
        let Some(node) = round.left.pop() else { return false };
        let request = ChunkRequest {
            call: cx.operations.call(round.id, round.asked.0.len()),
            partition: self.routing.place.partition,
            left_ms: remaining_ms_ceil(now, self.deadline),
            key: self.key.clone(),
            selection: self.progress.selection().expect("a round has something to read"),
        };
        round.asked.0.push((node, Ack::Waiting));
        let overdue = cx.latency.earliest_answer(node, now).plus_ms(REPLICA_TIMEOUT_MS);
        round.next_ask = if round.left.is_empty() { self.deadline } else { overdue };
        cx.send(Seq(0), node, Message::Chunks(Box::new(request)));
        true
    }

    /// Whether a write needs to know all members, and the clocks of a page have a gap that may be
    /// an add. Usually it is an event that only anti-entropy spreads, such as one of the sweeper.
    fn may_miss_adds(&self, page: &Page) -> bool {
        matches!(self.purpose, Purpose::Write(_))
            && self.progress.range.is_some()
            && !Spans::of(&merge(&self.progress.head, &page.head)).are_within(&page.known)
    }

    /// Asks one more healthy replica, or goes on waiting for it. Returns `false` if there is none.
    fn probe(&mut self, cx: &mut Context<'_>) -> bool {
        if self.round.is_probing && self.round.asked.0.last().is_some_and(|it| it.1 == Ack::Waiting)
        {
            return true;
        }
        let (now, latency) = (cx.now.mono, &cx.latency);
        let patience = now.plus_ms(REPLICA_TIMEOUT_MS);
        self.round.left.retain(|&node| {
            cx.view.is_near(node)
                && !latency.is_avoided(node, now)
                && !latency.is_unresponsive(node, now)
        });
        if patience >= self.deadline || !self.ask_one(cx) {
            return false;
        }
        (self.round.is_probing, self.round.next_ask) = (true, patience);
        true
    }

    /// Takes a merged page, once what it shows is durable on a majority if it was read from one.
    fn repair(mut self: Box<Self>, cx: &mut Context<'_>, page: Page) {
        let (partition, quorum) = (self.routing.place.partition, self.quorum(cx.view));
        let (is_joint, answers) = (cx.view.joint_replicas(partition).is_some(), &self.round.pages);
        let is_shown = matches!(self.purpose, Purpose::Read(_)) && quorum.is_majority();
        if !is_shown
            || !is_joint && answers.values().all(|it| it.has_all_of(&page))
            || planted(ExtraBug::MemberShownBeforeRepair)
        {
            return self.take(cx, page);
        }
        sometimes!("a read of chunks waited for its read repair");
        let differs = |it: &(&u16, &Object)| is_joint || answers.values().any(|own| !own.has(*it));
        let chunks = page.chunks.iter().filter(differs);
        let chunks = chunks.map(|(&number, chunk)| (chunk_key(&self.key, number), chunk));
        let items = [(self.key.clone(), &page.head)].into_iter().chain(chunks);
        let items: Vec<_> = items.map(|(key, it)| ReplicaItem::of_state(key, it.clone())).collect();
        let mut round = Round::new(cx.operations.open(), Vec::new());
        for node in cx.view.holders(partition).into_iter().filter(|&node| quorum.includes(node)) {
            let is_current = answers.get(&node).is_some_and(|it| it.has_all_of(&page));
            if !is_current {
                let call = cx.operations.call(round.id, round.asked.0.len());
                let (left_ms, items) =
                    (remaining_ms_ceil(cx.now.mono, self.deadline), items.clone());
                let message = Message::merge(call, partition, left_ms, items, Cause::ReadRepair);
                cx.send(Seq(0), node, message);
            }
            round.asked.0.push((node, if is_current { Ack::Durable } else { Ack::Waiting }));
        }
        cx.counters.read_repairs += 1;
        self.round = Round { repairing: Some(page), ..round };
        self.advance(cx);
    }

    fn take(mut self: Box<Self>, cx: &mut Context<'_>, page: Page) {
        // A client's read of all members may take as long as it makes progress.
        if page.next.is_some() && matches!(self.purpose, Purpose::Read(Reading::Members(_))) {
            self.deadline = self.deadline.max(cx.now.mono.plus_ms(PAGE_READ_TIMEOUT_MS.into()));
        }
        match self.progress.take(page) {
            Ok(()) => self.begin_round(cx),
            Err(fault) => self.finish(cx, Some(fault)),
        }
    }

    fn quorum<'a>(&self, view: &'a ShardView) -> Quorum<'a> {
        Quorum::new(view, self.demand, view.replicas(self.routing.place.partition))
    }

    fn has_quorum(&self, view: &ShardView, states: &[Ack]) -> bool {
        let partition = self.routing.place.partition;
        let quorum = if self.round.repairing.is_some() {
            Quorum::new(view, self.demand.majority(), view.replicas(partition))
                .joint_with(view.joint_replicas(partition))
        } else {
            self.quorum(view)
        };
        quorum.is_met(|node| self.round.asked.is_in(node, states))
    }

    fn is_behind_session(&self) -> bool {
        let mut known = PartitionClock::new();
        self.round.pages.values().for_each(|page| known.join(&page.known));
        known.lacks(&self.session) > 0
    }

    fn fail(self, cx: &mut Context<'_>) {
        let (asked, needed) = (&self.round.asked, self.quorum(cx.view).size());
        let fault = if self.has_quorum(cx.view, &[Ack::Durable]) {
            Fault::Stale { detail: String::from("the replicas that answered are behind") }
        } else if cx.view.replicas(self.routing.place.partition).len() == 1
            && asked.count(Ack::Refused(Nack::Rebuilding)) > 0
        {
            Fault::Damaged { damaged: 1 }
        } else {
            unavailable(needed, asked.count(Ack::Durable), &asked.problems(cx.view))
        };
        self.finish(cx, Some(fault));
    }

    fn finish(self, cx: &mut Context<'_>, fault: Option<Fault>) {
        let result = fault.map_or(Ok(self.progress), Err);
        match self.purpose {
            Purpose::Read(reading) => reading.reply(cx, self.routing, result),
            Purpose::Write(writing) => writing.resume(cx, self.routing, result),
        }
    }
}
