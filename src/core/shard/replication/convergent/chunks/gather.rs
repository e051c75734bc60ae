//! Reads the chunks of a collection from a quorum, a page at a time.
//!
//! Each round asks enough replicas for one page and merges their answers, as a scan does. As in the
//! read of one key, members are shown only once a majority has them, and a session's events must be
//! among the answers. A write that may take the last member asks further replicas until their
//! clocks show that no add is missing. A round has an operation id of its own, so late answers
//! match nothing.

use super::counting::{Counting, Verdict};
use super::progress::{GatherProgress, Page};
use super::reading::Reading;
use super::writing::Writing;
use crate::api::convergent::chunks::{chunk_key, number_at};
use crate::api::convergent::spans::Spans;
use crate::api::deadline::Deadline;
use crate::api::{Cause, Fault, Request};
use crate::causality::{NodeId, Object, PartitionClock, merge};
use crate::hash::Key;
use crate::marks::sometimes;
use crate::ordering::CollectMap;
use crate::planted::{Bug, planted};
use crate::shard::calls::{
    Call, CallState, Collector, Context, Event, Next, Operation, OperationId, Patience, Responder,
    order,
};
use crate::shard::protocol::{ChunkRequest, Message, Nack, ReplicaItem, Seq};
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
    deadline: Deadline,
    purpose: Purpose,
    progress: GatherProgress,
    round: Round,
}

#[derive(Debug)]
struct Round {
    id: OperationId,
    replicas: Replicas,
    /// Set while the round awaits the acknowledgements of this page's repair.
    repairing: Option<Page>,
    /// Set once the round has a quorum, and only waits a little for a further replica.
    is_probing: bool,
}

/// The replicas with their pages. The acknowledgement of a repair has none.
type Replicas = Collector<Option<Page>>;

impl Round {
    fn new(cx: &mut Context<'_>, replicas: Replicas) -> Self {
        Self { id: cx.operations.open(), replicas, repairing: None, is_probing: false }
    }

    fn pages(&self) -> impl Iterator<Item = &Page> + Clone {
        self.replicas.answers().flatten()
    }
}

impl Operation for GatherOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.round.replicas.wake()
    }

    fn step(self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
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
        routing: Routing,
        get: &Request,
        progress: GatherProgress,
        purpose: Purpose,
    ) {
        let deadline = Deadline::after(cx.now.mono, get.left_ms);
        let operation = Self {
            routing,
            key: get.op.key().expect("the request has a key").clone(),
            demand: Demand::of_read(get),
            session: get.session.as_ref().map(|session| session.seen.clone()).unwrap_or_default(),
            deadline,
            purpose,
            progress,
            round: Round::new(cx, Collector::new(Vec::new(), deadline)),
        };
        Box::new(operation).begin_round(cx);
    }

    /// Asks for the next page, or for the same one again, by the current ring.
    fn begin_round(mut self: Box<Self>, cx: &mut Context<'_>) {
        if self.progress.selection().is_none() {
            return self.finish(cx, None);
        }
        let quorum = self.quorum(cx.view);
        if let Err(fault) = quorum.check_reachable(cx.view) {
            return self.finish(cx, Some(fault));
        }
        self.round = Round::new(cx, Collector::new(order::for_chunks(cx, quorum), self.deadline));
        self.advance(cx);
    }

    fn on_answer(mut self: Box<Self>, cx: &mut Context<'_>, by: Responder, message: Message) {
        if let Message::PageReply { mut items, known, next, refusal, .. } = message {
            let head = items.pop().map(|(_, head)| head).unwrap_or_default();
            let chunks =
                items.into_iter().map(|(key, chunk)| (number_at(key.token), chunk)).collect_map();
            let page = Page { head, chunks, known, next: next.map(number_at) };
            self.round.replicas.record(by, CallState::of(refusal, Some(page)));
        } else if let Message::ReplicateAck { refusal, .. } = message {
            self.round.replicas.record(by, CallState::of(refusal, None));
        }
        self.advance(cx);
    }

    /// Asks another replica in place of a silent one, or fails at the deadline.
    fn on_timer(mut self: Box<Self>, cx: &mut Context<'_>) {
        if self.deadline.has_passed(cx.now.mono) {
            return self.fail(cx);
        } else if !self.round.replicas.has_candidates() && !self.round.is_probing {
            return self.begin_round(cx);
        }
        self.round.replicas.waiting().for_each(|(_, node)| order::avoid(cx, node));
        if self.round.is_probing {
            let page = Page::merged(self.round.pages());
            return self.take(cx, page);
        }
        self.ask_one(cx);
        self.advance(cx);
    }

    /// Asks as many replicas as needed, and goes on once enough have answered.
    fn advance(mut self: Box<Self>, cx: &mut Context<'_>) {
        self.round.replicas.lose_unreachable(cx.view);
        while !self.has_quorum(cx.view, Collector::counts_on) {
            if !self.ask_one(cx) {
                return self.fail(cx);
            }
        }
        if self.has_quorum(cx.view, Collector::has_answered) {
            if let Some(page) = self.round.repairing.take() {
                return self.take(cx, page);
            } else if !self.is_behind_session() {
                if let Some(counting) = self.progress.counting.take() {
                    return self.take_counts(cx, counting);
                }
                let page = Page::merged(self.round.pages());
                if !self.may_miss_adds(&page) || !self.probe(cx) {
                    return self.repair(cx, page);
                }
            } else if !self.round.replicas.is_waiting() && !self.ask_one(cx) {
                self.round.replicas.wait(cx, Patience::Fixed(CATCH_UP_MS));
            }
        }
        cx.wait(self.round.id, Some(self));
    }

    /// Returns `false` if no replica is left.
    fn ask_one(&mut self, cx: &mut Context<'_>) -> bool {
        let (replicas, now) = (&mut self.round.replicas, cx.now.mono);
        let Some(index) = replicas.call_next(now) else { return false };
        let request = ChunkRequest {
            call: cx.operations.call(self.round.id, index),
            partition: self.routing.place.partition,
            left_ms: replicas.left_ms(now),
            key: self.key.clone(),
            selection: self.progress.selection().expect("a round has something to read"),
        };
        let (node, is_last) = (replicas[index].node, !replicas.has_candidates());
        replicas.wait(cx, if is_last { Patience::UntilDeadline } else { Patience::Page(node) });
        cx.send(Seq(0), node, Message::Chunks(Box::new(request)));
        true
    }

    /// Whether a write needs to know all members, and the clocks of a page have a gap that may be
    /// an add. Usually the gap is an event that only anti-entropy spreads, such as one of the
    /// sweeper.
    fn may_miss_adds(&self, page: &Page) -> bool {
        matches!(self.purpose, Purpose::Write(_))
            && self.progress.range.is_some()
            && !Spans::of(&merge(&self.progress.head, &page.head)).are_within(&page.known)
    }

    /// Asks one more healthy replica, or goes on waiting for it. Returns `false` if there is none.
    fn probe(&mut self, cx: &mut Context<'_>) -> bool {
        if self.round.is_probing && self.round.replicas.last().is_some_and(Call::is_waiting) {
            return true;
        }
        self.round.replicas.retain_candidates(|node| order::is_prompt(cx, node));
        if self.deadline.has_passed(Patience::Near.ends(cx)) || !self.ask_one(cx) {
            return false;
        }
        self.round.is_probing = true;
        self.round.replicas.wait(cx, Patience::Near);
        true
    }

    /// Accepts a merged page. If the page was read from a majority, first makes what it shows
    /// durable on a majority.
    fn repair(mut self: Box<Self>, cx: &mut Context<'_>, page: Page) {
        let (partition, quorum) = (self.routing.place.partition, self.quorum(cx.view));
        let (is_joint, round) = (cx.view.joint_replicas(partition).is_some(), &self.round);
        let is_shown = matches!(self.purpose, Purpose::Read(_)) && quorum.is_majority();
        if planted(Bug::MemberShownBeforeRepair) {
            return self.take(cx, page);
        }
        if !is_shown || !is_joint && round.pages().all(|answer| answer.has_all_of(&page)) {
            return self.take(cx, page);
        }
        sometimes!("a read of chunks waited for its read repair");
        let differs =
            |chunk: &(&u16, &Object)| is_joint || round.pages().any(|own| !own.has(*chunk));
        let chunks = page.chunks.iter().filter(differs);
        let chunks = chunks.map(|(&number, chunk)| (chunk_key(&self.key, number), chunk));
        let items = [(self.key.clone(), &page.head)].into_iter().chain(chunks);
        let items: Vec<_> =
            items.map(|(key, chunk)| ReplicaItem::of_state(key, chunk.clone())).collect();
        let page_of = |node| round.replicas[round.replicas.index_of(node)?].answer()?.as_ref();
        let holders = cx.view.holders(partition).into_iter().filter(|&node| quorum.includes(node));
        let mut acks = Collector::of_all(holders, cx.now.mono, self.deadline);
        acks.skip(|node| page_of(node).is_some_and(|own| own.has_all_of(&page)));
        let left_ms = acks.left_ms(cx.now.mono);
        self.round = Round { repairing: Some(page), ..Round::new(cx, acks) };
        let repair =
            |call| Message::merge(call, partition, left_ms, items.clone(), Cause::ReadRepair);
        self.round.replicas.send(cx, (self.round.id, 0), Seq(0), repair);
        cx.counters.read_repairs += 1;
        self.advance(cx);
    }

    fn take_counts(mut self: Box<Self>, cx: &mut Context<'_>, mut counting: Counting) {
        let pages: Vec<&Page> = self.round.pages().collect();
        // During a ring change, what a read shows must first reach the new replicas.
        if cx.view.joint_replicas(self.routing.place.partition).is_none() {
            match counting.judge(&pages) {
                Verdict::Agreed { members } => self.progress.take_count(&pages, members),
                Verdict::AskAgain => self.progress.counting = Some(counting),
                Verdict::ReadMembers => {}
            }
        }
        self.deadline = self.deadline.for_next_page(cx.now.mono);
        self.begin_round(cx);
    }

    fn take(mut self: Box<Self>, cx: &mut Context<'_>, page: Page) {
        // A client's read of all members may take as long as it makes progress.
        if page.next.is_some() && matches!(self.purpose, Purpose::Read(Reading::Members(_))) {
            self.deadline = self.deadline.for_next_page(cx.now.mono);
        }
        match self.progress.take(page) {
            Ok(()) => self.begin_round(cx),
            Err(fault) => self.finish(cx, Some(fault)),
        }
    }

    fn quorum<'a>(&self, view: &'a ShardView) -> Quorum<'a> {
        Quorum::new(view, self.demand, view.replicas(self.routing.place.partition))
    }

    fn has_quorum(&self, view: &ShardView, has: fn(&Replicas, NodeId) -> bool) -> bool {
        let partition = self.routing.place.partition;
        let quorum = if self.round.repairing.is_some() {
            Quorum::new(view, self.demand.majority(), view.replicas(partition))
                .joint_with(view.joint_replicas(partition))
        } else {
            self.quorum(view)
        };
        quorum.is_met(|node| has(&self.round.replicas, node))
    }

    fn is_behind_session(&self) -> bool {
        let mut known = PartitionClock::new();
        self.round.pages().for_each(|page| known.join(&page.known));
        known.lacks(&self.session) > 0
    }

    fn fail(self, cx: &mut Context<'_>) {
        let replicas = &self.round.replicas;
        let fault = if self.has_quorum(cx.view, Collector::has_answered) {
            Fault::Stale { detail: String::from("the replicas that answered are behind") }
        } else if cx.view.replicas(self.routing.place.partition).len() == 1
            && replicas.iter().any(|call| {
                matches!(call.state, CallState::Refused(Nack::Rebuilding | Nack::CorruptRecord))
            })
        {
            Fault::Damaged { damaged: 1 }
        } else {
            replicas.unavailable(cx.view, self.quorum(cx.view))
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
