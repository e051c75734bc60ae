//! Gives published messages one order at all subscribers, or else disconnects the subscriber.
//!
//! A publishing shard sends its messages in batches, one at a time, to the *sequencer*: the first
//! shard of the reachable node with the lowest id. The sequencer gives each batch a timestamp,
//! broadcasts it, and answers once the nodes have it. One sequencer serves all channels, so that
//! the messages of a connection stay in order across channels too. A message for which no node has
//! a subscriber (`leases.rs`) is sent nowhere.
//!
//! There is no election. If the sequencer is silent, or cannot reach every node that the publisher
//! can, the publisher tries the next node and finally its own. So two sequencers may be at work,
//! and a batch may be broadcast twice. Invariant: a subscriber gets batches only in the order of
//! their timestamps, and none twice. Any other batch makes a shard disconnect its subscribers.
//!
//! A silent sequencer may still stamp its copy, after messages that were published later. A node
//! that the other copy did not reach cannot notice that. So the outcome of such a batch is unknown.
//!
//! A shard also disconnects them when it loses contact with a node that has published, which may
//! have committed a transaction whose messages never left it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rand::RngExt;

use super::{BroadcastOp, Redis};
use crate::api::deadline::Deadline;
use crate::api::size::Size;
use crate::api::transaction::{Answer, BatchHeader, Broadcast, Notice, Scope};
use crate::api::{Command, Fault, Op, Reply, Request, RequestId};
use crate::causality::NodeId;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId, Patience};
use crate::shard::protocol::{Message, Nack, Origin, Seq, ShardId};
use crate::shard::view::Demand;
use crate::time::Mono;

/// The largest batch of several requests, in bytes.
const BATCH_BYTES: usize = 4 * 1024 * 1024;
/// What each notice adds to that size.
const NOTICE_BYTES: usize = 32;
/// How often the deadlines of the requests are checked, in milliseconds.
const POLL_MS: u64 = 10;
/// How long a silent sequencer is passed over, in milliseconds.
const SHUNNED_MS: u64 = 5_000;

/// What a shard knows as a publisher, a sequencer and a receiver.
#[derive(Debug, Default)]
pub(super) struct Sequencing {
    /// The requests that wait for the next batch. The throttle of the clients bounds their number.
    queue: VecDeque<(Publisher, Vec<Notice>)>,
    /// Whether a batch is under way.
    is_sending: bool,
    /// A random name for this process, and the number of its last batch.
    sent: Option<(u64, u64)>,
    /// The sequencers that were silent, each with the time when it is tried again.
    shunned: BTreeMap<NodeId, Mono>,
    /// The highest timestamp that this shard has given or seen, in microseconds.
    highest_us: u64,
    /// The timestamp and the sequencer of the last batch that has arrived.
    delivered: Option<(u64, NodeId)>,
    /// The process and the number of the last batch from each publishing shard.
    received: LastBatches,
    /// The same of the batches that this shard has stamped.
    stamped: LastBatches,
    /// The nodes that have published, and have been reachable since.
    publishers: BTreeSet<NodeId>,
}

#[derive(Debug, Default)]
struct LastBatches(BTreeMap<(NodeId, u16), (u64, u64)>);

/// A request with messages.
#[derive(Debug)]
struct Publisher {
    /// `None` once the request is answered.
    origin: Option<Origin>,
    deadline: Deadline,
    notices: usize,
}

/// Takes one batch to a sequencer.
#[derive(Debug)]
struct BatchOp {
    id: OperationId,
    header: BatchHeader,
    notices: Vec<Notice>,
    publishers: Vec<Publisher>,
    /// The sequencers that were asked, the current one last.
    asked: Vec<NodeId>,
    /// Whether one of the earlier ones has not answered.
    is_in_doubt: bool,
    overdue_at: Mono,
    next_poll: Mono,
}

impl Redis {
    /// Starts a broadcast for a client's `request`. The messages in it are put in order, unless the
    /// client has chosen a weaker level.
    pub(crate) fn broadcast(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        broadcast: Broadcast,
        request: &Request,
    ) -> Result<(), Fault> {
        let is_alone = self.shards == 1 && cx.view.get().is_some_and(|it| it.members.is_empty());
        if is_alone || !broadcast.has_messages() || !Demand::of_write(request).keeps_redis_order() {
            return BroadcastOp::begin(cx, self, origin, &broadcast, request.left_ms);
        }
        cx.view.require_layout()?;
        let (now, notices) = (cx.now.mono, broadcast.notices);
        self.leases.renew(cx);
        let skipped = self.leases.uninterested(now, &notices);
        if reachable(cx).all(|node| skipped.contains(&node)) {
            // An unreachable node may have missed it.
            self.subscriptions.publishing.add(&skipped);
            cx.answer(origin, Seq(0), Reply::Answers(vec![Answer::Sum(0); notices.len()]));
            return Ok(());
        }
        let deadline = Deadline::after(now, request.left_ms);
        let publisher = Publisher { origin: Some(origin), deadline, notices: notices.len() };
        self.sequencing.queue.push_back((publisher, notices));
        if !self.sequencing.is_sending {
            BatchOp::begin(cx, &mut self.sequencing);
        }
        Ok(())
    }

    /// Stamps and broadcasts a batch, as its sequencer. A duplicate gets no answer of its own.
    pub(crate) fn sequence(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        batch: &Broadcast,
        left_ms: u32,
    ) -> Result<(), Fault> {
        let me = cx.view.me().ok_or_else(|| cx.view.no_cluster())?;
        let mut notices = batch.notices.clone();
        let Some(Notice::Batch(header)) = notices.first_mut() else {
            return Err(Fault::BadRequest { text: String::from("the batch has no header") });
        };
        let audience = std::mem::take(&mut header.audience);
        if header.node != me && !audience.iter().all(|&node| node == me || cx.view.reaches(node)) {
            return Err(cx.view.fault_of(Nack::NotOwner));
        }
        if !self.sequencing.stamped.insert(header) {
            return Ok(());
        }
        let highest_us = &mut self.sequencing.highest_us;
        *highest_us = highest_us.saturating_add(1).max(cx.now.unix_ms.saturating_mul(1_000));
        header.stamp = Some((*highest_us, me));
        BroadcastOp::begin(cx, self, origin, &Broadcast { scope: Scope::Cluster, notices }, left_ms)
    }

    /// Checks a batch before its messages are delivered.
    pub(super) fn on_batch(&mut self, header: &BatchHeader) {
        let Some(stamp @ (stamp_us, sequencer)) = header.stamp else { return };
        let own = &mut self.sequencing;
        let is_repeated = !own.received.insert(header);
        own.highest_us = own.highest_us.max(stamp_us);
        own.publishers.extend([header.node, sequencer]);
        if own.delivered.replace(stamp) >= Some(stamp) || is_repeated {
            self.subscriptions.disconnect_all();
        }
    }

    /// Notes a node that publishes, although its messages may not be for this one.
    pub(super) fn on_publisher(&mut self, node: NodeId) {
        self.sequencing.publishers.insert(node);
    }

    /// Disconnects the subscribers if a node that has published is no longer reachable.
    pub(crate) fn on_view(&mut self, cx: &Context<'_>) {
        let own = &mut self.sequencing;
        let is_lost = |&node: &NodeId| !cx.view.is_me(node) && !cx.view.reaches(node);
        if own.publishers.extract_if(.., is_lost).count() > 0 {
            self.subscriptions.disconnect_all();
        }
        let Some(view) = cx.view.get() else { return };
        for LastBatches(batches) in [&mut own.received, &mut own.stamped] {
            batches.retain(|(node, _), _| *node == view.me || view.members.contains_key(node));
        }
    }
}

impl LastBatches {
    /// Returns `false` if this batch or a later one of its publisher is known.
    fn insert(&mut self, header: &BatchHeader) -> bool {
        let last = self.0.entry((header.node, header.shard)).or_default();
        let is_new = last.0 != header.process || last.1 < header.number;
        if is_new {
            *last = (header.process, header.number);
        }
        is_new
    }
}

/// This node, and the others that it can reach.
pub(super) fn reachable<'a>(cx: &Context<'a>) -> impl Iterator<Item = NodeId> + use<'a> {
    cx.view.get().into_iter().flat_map(|view| {
        view.members.keys().copied().filter(|&node| view.reaches(node)).chain([view.me])
    })
}

impl BatchOp {
    /// Sends the next batch, if any request waits.
    fn begin(cx: &mut Context<'_>, own: &mut Sequencing) {
        own.is_sending = !own.queue.is_empty();
        let Some(node) = cx.view.me().filter(|_| own.is_sending) else { return };
        let (mut publishers, mut notices, mut bytes) = (Vec::new(), Vec::new(), 0);
        while let Some((publisher, more)) = own.queue.pop_front_if(|(_, more)| {
            bytes += more.iter().map(|notice| NOTICE_BYTES + notice.bytes()).sum::<usize>();
            publishers.is_empty() || bytes <= BATCH_BYTES
        }) {
            notices.extend(more);
            publishers.push(publisher);
        }
        let (process, number) = own.sent.get_or_insert_with(|| (cx.random.random(), 0));
        *number += 1;
        let header = BatchHeader {
            node,
            shard: cx.id.0,
            process: *process,
            number: *number,
            audience: Vec::new(),
            stamp: None,
        };
        let (id, now) = (cx.operations.open(), cx.now.mono);
        let mut batch = Self {
            id,
            header,
            notices,
            publishers,
            asked: Vec::new(),
            is_in_doubt: false,
            overdue_at: now,
            next_poll: now.plus_ms(POLL_MS),
        };
        batch.ask_next(cx, own);
        cx.wait(id, Some(Box::new(batch)));
    }

    /// Sends the batch to the first sequencer that it has not tried. Its own node is the last.
    fn ask_next(&mut self, cx: &mut Context<'_>, own: &mut Sequencing) {
        let (now, audience) = (cx.now.mono, reachable(cx).collect::<Vec<_>>());
        own.shunned.retain(|_, until| now < *until);
        let is_new = |node: &NodeId| !self.asked.contains(node) && !own.shunned.contains_key(node);
        let sequencer = audience.iter().copied().filter(is_new).min().unwrap_or(self.header.node);
        let extra_ms = Size::of_bytes(self.notices.iter().map(Notice::bytes).sum()).extra_ms();
        let left_ms = Patience::Broadcast(&audience).limit(cx, u32::MAX / 2) + extra_ms;
        // The sequencer may spend all of `left_ms` on a silent node.
        self.overdue_at = now.plus_ms(u64::from(left_ms) * 3 / 2);
        let header = Notice::Batch(Box::new(BatchHeader { audience, ..self.header.clone() }));
        let notices = std::iter::once(header).chain(self.notices.iter().cloned()).collect();
        let command = Command::Broadcast(Broadcast { scope: Scope::Sequencer, notices });
        let request = Request { left_ms, ..Request::new(Op::Conditional(Box::new(command))) };
        let (call, request) = (cx.operations.call(self.id, self.asked.len()), Box::new(request));
        cx.send(Seq(0), sequencer, Message::Broadcast { call, shard: ShardId(0), request });
        self.asked.push(sequencer);
    }

    /// Answers each request with its part of `answers`, or as unknown if there are none.
    fn finish(self, cx: &mut Context<'_>, own: &mut Sequencing, answers: &[Answer]) -> Next<Self> {
        // The first answer is that to the header.
        let mut start = 1;
        for mut publisher in self.publishers {
            let end = start + publisher.notices;
            publisher.answer(cx, answers.get(start..end));
            start = end;
        }
        Self::begin(cx, own);
        None
    }
}

impl Operation for BatchOp {
    type Owner = Redis;

    fn wake(&self) -> Mono {
        self.overdue_at.min(self.next_poll)
    }

    fn step(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        redis: &mut Redis,
        event: Event,
    ) -> Next<Self> {
        let (own, now) = (&mut redis.sequencing, cx.now.mono);
        let sequencer = *self.asked.last().expect("a batch is sent when it begins");
        let is_own = sequencer == self.header.node;
        let mut is_refused = false;
        let has_failed = match event {
            Event::Answer(by, Message::ForwardReply { reply, .. })
                if by.request_index + 1 == self.asked.len() =>
            {
                if let Reply::Answers(answers) = *reply {
                    let answers = if self.is_in_doubt { &[] } else { &answers[..] };
                    return self.finish(cx, own, answers);
                }
                is_refused = true;
                true
            }
            Event::Timer if self.overdue_at <= now => {
                own.shunned.extend((!is_own).then_some((sequencer, now.plus_ms(SHUNNED_MS))));
                true
            }
            Event::Answer(..) | Event::Timer | Event::ViewChange | Event::RingChange => {
                !is_own && !cx.view.reaches(sequencer)
            }
        };
        if has_failed && is_own {
            return self.finish(cx, own, &[]);
        }
        if has_failed {
            self.is_in_doubt |= !is_refused;
            self.ask_next(cx, own);
        }
        let is_late = |publisher: &Publisher| publisher.deadline.is_within(now, POLL_MS);
        for publisher in self.publishers.iter_mut().filter(|it| is_late(it)) {
            publisher.answer(cx, None);
        }
        own.queue.retain(|(publisher, _)| {
            let Some(origin) = publisher.origin.filter(|_| is_late(publisher)) else { return true };
            // A transaction has committed, so subscribers must learn that its messages are lost.
            redis.subscriptions.publishing.has_dropped |= !matches!(origin, Origin::Client(_));
            cx.fail(origin, Fault::TimedOut);
            false
        });
        self.next_poll = now.plus_ms(POLL_MS);
        Some(self)
    }
}

impl Publisher {
    fn answer(&mut self, cx: &mut Context<'_>, answers: Option<&[Answer]>) {
        let Some(origin) = self.origin.take() else { return };
        let Some(answers) = answers else {
            let detail = String::from("the delivery of the message was not confirmed in time");
            return cx.fail(origin, Fault::OutcomeUnknown { request_id: RequestId(0), detail });
        };
        cx.answer(origin, Seq(0), Reply::Answers(answers.to_vec()));
    }
}
