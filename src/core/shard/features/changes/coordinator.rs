//! Coordinates a request of the feed.
//!
//! A *round* asks one replica of each partition, preferably the one that answered last, and then
//! the others for as long as they decline or stay silent. If the round finds no event, the request
//! sleeps until a replica wakes it, and starts another. It keeps nothing after its reply.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;

use super::cursor::{Cursor, feed_tag};
use super::journal::Journal;
use super::share;
use super::summary::Summary;
use super::watchers::RENEWAL_MS;
use crate::api::changes::ChangeBatch;
use crate::api::deadline::Deadline;
use crate::api::{Changes, Fault, Reply};
use crate::causality::{Entry, NodeId, NodeTag};
use crate::cluster::ClusterId;
use crate::hash::{PartitionId, Token};
use crate::limits::{CHANGES_BYTES_MAX, FEED_STALL_MS, REPLICA_TIMEOUT_MS};
use crate::marks::sometimes;
use crate::shard::calls::{
    Context, Event, Next, Operation, OperationId, Operations, Patience, Responder, order,
};
use crate::shard::protocol::changes::{Envelope, FeedProgress, Poll, Position, Refusal, Start};
use crate::shard::protocol::{Message, Origin, Seq, Ticket, unavailable};
use crate::time::Mono;

/// The least time between two rounds of a consumer that has caught up and is willing to wait, in
/// milliseconds. A round costs about as much for one event as for hundreds.
const PACE_MS: u64 = 50;
/// Set in the request index of a poll that resets its partitions; the other bits are the round.
const RESETS: usize = 1;

/// A request that waits for replicas or for a change.
#[derive(Debug)]
pub(crate) struct ChangesOp {
    id: OperationId,
    ticket: Ticket,
    request: Changes,
    cluster: ClusterId,
    /// The time for one round, in milliseconds.
    timeout_ms: u32,
    waits_until: Mono,
    /// The partition of the first lane.
    first: u16,
    lanes: Vec<Lane>,
    /// What the request has in place of a cursor. Its round only finds the positions.
    summary: Option<Summary>,
    /// Whether the feed has other partitions or keys than the cursor, so that all slots are reset.
    has_moved: bool,
    stalled_ms: u64,
    round: u8,
    began: Mono,
    /// When the next round begins; `None` during a round.
    sleeps_until: Option<Mono>,
    /// During a round, when to ask others in place of silent replicas.
    next_ask: Mono,
    /// Whether a replica has reported a change since the round began.
    is_woken: bool,
}

/// The state of one partition.
#[derive(Debug, Default)]
struct Lane {
    /// `None` until a new feed has heard from the partition.
    position: Option<Position>,
    /// The replicas that have been asked in this round, each with its refusal once that has come.
    asked: Vec<(NodeId, Option<Refusal>)>,
    /// Whether the lane has asked for a reset in this round.
    is_resetting: bool,
    /// The answer that the lane has accepted, and whether that answer follows a reset.
    progress: Option<(FeedProgress, bool)>,
}

impl Operation for ChangesOp {
    type Owner = Journal;

    fn wake(&self) -> Mono {
        match self.sleeps_until {
            Some(until) => until.min(self.waits_until),
            None => self.next_ask.min(self.deadline().at()),
        }
    }

    fn step(
        self: Box<Self>,
        cx: &mut Context<'_>,
        journal: &mut Journal,
        event: Event,
    ) -> Next<Self> {
        match event {
            Event::Answer(by, Message::Changes(message)) => {
                self.on_message(cx, journal, by, message.0)
            }
            Event::Timer | Event::ViewChange => self.advance(cx, journal),
            Event::Answer(..) | Event::RingChange => Some(self),
        }
    }
}

impl ChangesOp {
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        journal: &mut Journal,
        ticket: Ticket,
        mut request: Changes,
        timeout_ms: u32,
    ) -> Result<(), Fault> {
        let layout = cx.view.require_layout()?;
        let (cluster, used) = (layout.cluster, cx.view.partitions_of(request.filter.bucket));
        let bytes = request.cursor.take();
        let mut summary = bytes.as_deref().and_then(Summary::decode);
        let cursor = bytes.filter(|_| summary.is_none());
        let mut cursor =
            cursor.map(|bytes| Cursor::decode(&bytes, cluster, &request.filter)).transpose()?;
        let first = u16::try_from(used.start).expect("the ring has at most 16,384 partitions");
        let feed = feed_tag(cluster, &request.filter);
        let own = (feed, first, used.len());
        let is_other = |cursor: &mut Cursor| {
            (cursor.feed.unwrap_or(feed), cursor.first, cursor.positions.len()) != own
        };
        let has_moved = cursor.take_if(is_other).is_some()
            || summary
                .take_if(|summary| (summary.feed, summary.first, summary.partitions) != own)
                .is_some();
        let idle_ms = cursor.as_ref().and_then(|cursor| cursor.idle_ms(cx.now.unix_ms));
        let Cursor { positions, stalled_ms, .. } = cursor.unwrap_or_default();
        let mut positions = positions.into_iter();
        let lanes = used.map(|_| Lane { position: positions.next(), ..Lane::default() }).collect();
        let pause_ms = idle_ms.map_or(0, |idle_ms| PACE_MS.saturating_sub(idle_ms));
        let (id, now) = (cx.operations.open(), cx.now.mono);
        let operation = Box::new(Self {
            id,
            ticket,
            cluster,
            timeout_ms,
            waits_until: now.plus_ms(request.wait_ms.into()),
            request,
            first,
            lanes,
            summary,
            has_moved,
            stalled_ms,
            round: 0,
            began: now,
            sleeps_until: Some(now.plus_ms(pause_ms)),
            next_ask: now,
            is_woken: false,
        });
        cx.start(id, operation, |operation, cx| operation.advance(cx, journal));
        Ok(())
    }

    /// The end of the current round.
    fn deadline(&self) -> Deadline {
        Deadline::after(self.began, self.timeout_ms)
    }

    fn on_message(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        journal: &mut Journal,
        Responder { request_index, from }: Responder,
        message: Envelope,
    ) -> Next<Self> {
        if request_index >> 1 != usize::from(self.round) {
            return Some(self);
        }
        if let Envelope::Answer { outcomes, .. } = message {
            for (id, outcome) in outcomes.into_iter().filter(|_| self.sleeps_until.is_none()) {
                let index = id.0.checked_sub(self.first).map(usize::from);
                if let Some(lane) = index.and_then(|index| self.lanes.get_mut(index)) {
                    lane.on_outcome(from, outcome, request_index & RESETS != 0);
                }
            }
        } else {
            sometimes!("a waiting change feed was woken");
            self.is_woken = true;
            self.sleeps_until = self.sleeps_until.map(|_| self.began.plus_ms(PACE_MS));
        }
        self.advance(cx, journal)
    }

    /// Begins, continues or ends a round.
    fn advance(mut self: Box<Self>, cx: &mut Context<'_>, journal: &mut Journal) -> Next<Self> {
        let now = cx.now.mono;
        if self.sleeps_until.is_some() {
            if now < self.wake() {
                return Some(self);
            }
            (self.sleeps_until, self.is_woken, self.began) = (None, false, now);
            self.round = self.round.wrapping_add(1);
            announce(cx, journal, self.lanes.iter().any(|lane| lane.position.is_none()));
        }
        if !self.deadline().has_passed(now) && self.ask(cx) {
            return Some(self);
        }
        self.end_round(cx)
    }

    /// Sends the polls that are due. Returns whether some partition may still be answered.
    fn ask(&mut self, cx: &mut Context<'_>) -> bool {
        let now = cx.now.mono;
        let is_late = now >= self.next_ask;
        let has_stalled =
            self.stalled_ms != 0 && cx.now.unix_ms.abs_diff(self.stalled_ms) >= FEED_STALL_MS;
        let wants_keys = self.request.snapshot && self.summary.is_none() || self.has_moved;
        let mut polls: BTreeMap<(NodeId, bool), Vec<(PartitionId, Start)>> = BTreeMap::new();
        let mut is_open = false;
        for (number, lane) in (self.first..).zip(&mut self.lanes) {
            let id = PartitionId(number);
            if lane.progress.is_none() && (is_late || !lane.awaits(cx)) {
                let last = lane.position.as_ref().map(|position| position.bookmark.node);
                let last =
                    last.or_else(|| self.summary.as_ref()?.node((number - self.first).into()));
                let Some(node) = lane.choose(cx, id, last, has_stalled) else {
                    is_open |= lane.awaits(cx);
                    continue;
                };
                let start = match &lane.position {
                    Some(position) if !lane.is_resetting => Start::After(position.clone()),
                    None if !wants_keys => Start::Now,
                    Some(_) | None => Start::Snapshot,
                };
                lane.asked.push((node, None));
                polls.entry((node, lane.is_resetting)).or_default().push((id, start));
            }
            is_open |= lane.progress.is_none();
        }
        if is_late {
            self.next_ask = Patience::Near.ends(cx);
        }
        for ((node, resets), partitions) in polls {
            let index = usize::from(self.round) << 1 | if resets { RESETS } else { 0 };
            let poll = Poll {
                call: cx.operations.call(self.id, index),
                filter: self.request.filter.clone(),
                limit: share(self.request.limit, partitions.len(), self.lanes.len()),
                waits: now < self.waits_until,
                left_ms: self.deadline().left_ms_ceil(now),
                partitions,
            };
            self.next_ask = self.next_ask.max(Patience::Page(node).ends(cx));
            cx.send(Seq(0), node, Envelope::Poll(poll).into());
        }
        is_open
    }

    /// Replies, or sleeps if there is nothing to say and time to wait.
    fn end_round(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let unanswered = || self.lanes.iter().filter(|lane| lane.progress.is_none());
        let is_stalled = unanswered().any(Lane::is_behind);
        let is_complete = unanswered().next().is_none();
        let is_placed = unanswered().all(|lane| lane.position.is_some());
        let is_down = unanswered().any(|lane| !lane.is_behind());
        if !is_stalled {
            self.stalled_ms = 0;
        } else if self.stalled_ms == 0 {
            self.stalled_ms = cx.now.unix_ms;
        }
        let missing = (self.first..).zip(&self.lanes).find(|(_, lane)| lane.progress.is_none());
        let problem = missing.map(|(id, _)| format!("no replica of partition {id} is available"));
        if let Some(summary) = self.summary.take_if(|_| is_complete) {
            self.resume(&summary);
        }
        let (mut batch, has_more) = if is_placed { self.collect(cx) } else { Default::default() };
        let has_news = has_more || !batch.items.is_empty() || !batch.resets.is_empty();
        if !has_news && cx.now.mono < self.waits_until {
            let pause_ms = if is_complete { RENEWAL_MS } else { REPLICA_TIMEOUT_MS };
            let pause_ms = if self.is_woken { PACE_MS } else { pause_ms };
            self.sleeps_until = Some(self.began.plus_ms(pause_ms).max(cx.now.mono.plus_ms(1)));
            for lane in &mut self.lanes {
                *lane = Lane { position: lane.position.take(), ..Lane::default() };
            }
            return Some(self);
        }
        let origin = Origin::Client(self.ticket);
        if !has_news && (is_down || !is_placed) {
            return cx.abort(origin, unavailable(1, 0, problem.as_slice()));
        }
        batch.is_caught_up = is_complete && !has_more;
        let cursor = Cursor {
            first: self.first,
            positions: self.lanes.into_iter().filter_map(|lane| lane.position).collect(),
            feed: Some(feed_tag(self.cluster, &self.request.filter)),
            caught_up_ms: if batch.is_caught_up { cx.now.unix_ms } else { 0 },
            stalled_ms: self.stalled_ms,
        };
        batch.cursor = cursor.encode(self.cluster, &self.request.filter);
        // No durability dependency: every shard, this one too, answers only with what is durable.
        cx.finish(origin, Reply::Changes(Box::new(batch)))
    }

    /// Replaces the current position of every partition by the one that a summary stands for.
    fn resume(&mut self, summary: &Summary) {
        let answers = self.lanes.iter_mut().filter_map(|lane| lane.progress.take());
        let current: Vec<Position> = answers.map(|(progress, _)| progress.position).collect();
        for (lane, (position, is_reset)) in self.lanes.iter_mut().zip(summary.resume(&current)) {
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
        let has_reset = self.has_moved || self.lanes.iter().any(is_reset);
        let limit = (self.request.limit as usize).saturating_sub(usize::from(has_reset));
        let mut resets = BTreeSet::new();
        if self.has_moved {
            resets.extend(0..partitions);
        }
        let (count, first) = (self.lanes.len(), self.first);
        let start = cx.random.random_range(0..count.max(1) as u64);
        let start = usize::try_from(start).expect("it is below a length");
        let (before, after) = self.lanes.split_at_mut(start);
        let numbers = (first..).take(count).cycle().skip(start);
        for (number, lane) in numbers.zip(after.iter_mut().chain(before)) {
            let Some((mut progress, is_reset)) = lane.progress.take() else { continue };
            let is_first = batch.items.is_empty() && !has_reset;
            let fits =
                batch.items.len() + progress.items.len() <= limit && bytes < 4 * CHANGES_BYTES_MAX;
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

impl Lane {
    fn on_outcome(&mut self, from: NodeId, outcome: Result<FeedProgress, Refusal>, is_reset: bool) {
        if let Ok(progress) = outcome {
            self.progress.get_or_insert((progress, is_reset));
        } else if is_reset == self.is_resetting
            && let Some((_, refusal)) = self.asked.iter_mut().find(|(node, _)| *node == from)
        {
            *refusal = outcome.err();
        }
    }

    /// Whether the answer of a reachable replica is outstanding.
    fn awaits(&self, cx: &Context<'_>) -> bool {
        self.asked.iter().any(|(node, refusal)| refusal.is_none() && cx.view.reaches(*node))
    }

    fn is_behind(&self) -> bool {
        self.asked.iter().any(|(_, refusal)| *refusal == Some(Refusal::Behind))
    }

    /// The next replica to ask, `last` first. When none can continue, it begins a reset; but
    /// replicas that are only behind get some time to catch up.
    fn choose(
        &mut self,
        cx: &Context<'_>,
        id: PartitionId,
        last: Option<NodeTag>,
        has_stalled: bool,
    ) -> Option<NodeId> {
        let is_new = |node: &NodeId| self.asked.iter().all(|(asked, _)| asked != node);
        if let Some(node) = order::for_feed(cx.view, id, last).into_iter().find(is_new) {
            return Some(node);
        }
        if self.is_resetting || self.awaits(cx) || self.is_behind() && !has_stalled {
            return None;
        }
        let refused = |how: Refusal| {
            let refusals = self.asked.iter().filter(|(node, _)| cx.view.reaches(*node));
            refusals
                .filter(move |(_, refusal)| refusal.as_ref() == Some(&how))
                .map(|(node, _)| *node)
        };
        let node = refused(Refusal::Forgotten).chain(refused(Refusal::Behind)).next()?;
        self.asked.clear();
        self.is_resetting = true;
        Some(node)
    }
}

/// Makes every node keep a journal, so that any replica can take over a feed.
fn announce(cx: &mut Context<'_>, journal: &mut Journal, is_new_feed: bool) {
    let (now, announced) = (cx.now.mono, &mut journal.announced);
    if !is_new_feed && announced.is_some_and(|at| now < at.plus_ms(RENEWAL_MS)) {
        return;
    }
    *announced = Some(now);
    let view = cx.view;
    let members = view.layout().into_iter().flat_map(|layout| layout.roles.keys());
    for &node in members.filter(|&&node| view.reaches(node)) {
        cx.send(Seq(0), node, Envelope::Keep(None).into());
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
    let is_listed = |operation: &ChangesOp| tickets.contains(&operation.ticket);
    operations.update(is_listed, |operation| operation.waits_until = operation.began);
}
