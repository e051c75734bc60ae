//! Publishes the messages of transactions in the order of their commits.
//!
//! The leader that decides a transaction hands its messages to its shard's queue for the sequencer
//! (`features/redis/sequencer.rs`), as soon as the reply is safe. That orders the transactions of
//! one log. The reply then waits for the numbers of receivers.
//!
//! A later transaction across partitions may be decided by another log. So the replies to steps
//! wait too, until the messages before them have their place in the order. So do retries, whose
//! clients could otherwise go on and overtake their own messages.
//!
//! Only the run that takes effect publishes. If its leader fails first, subscribers are
//! disconnected, by that leader or by the coordinator that finds the result at the next one.

use bytes::Bytes;

use crate::api::deadline::Deadline;
use crate::api::transaction::{Broadcast, Notice, Scope};
use crate::api::{Command, Consistency, Op, Reply, Request};
use crate::causality::NodeId;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId};
use crate::shard::protocol::consensus::{Body, Done, Envelope, Job};
use crate::shard::protocol::{Message, Seq};
use crate::time::Mono;

/// The time that messages get even if their transaction has none left, in milliseconds.
const GRACE_MS: u32 = 20;

/// What a reply has to do with published messages.
#[derive(Debug, Default)]
pub(super) enum Publication {
    #[default]
    Unrelated,
    /// The channels and messages of its transaction.
    Unsent(Vec<(Bytes, Bytes)>),
    /// It must follow the messages of earlier transactions.
    Follows,
    /// It waits for this operation.
    Awaits { id: OperationId, is_own: bool },
}

/// The messages of one transaction, on their way to the subscribers.
#[derive(Debug)]
struct PublishingOp {
    deadline: Deadline,
    /// `None` until the sequencer has answered.
    receivers: Option<Vec<i64>>,
    /// The reply of the transaction itself may be held back elsewhere for a while (`pushes.rs`).
    has_own_reply: bool,
    replies: Vec<HeldReply>,
}

#[derive(Debug)]
pub(super) struct HeldReply {
    pub(super) depends_on: Seq,
    pub(super) to: NodeId,
    pub(super) envelope: Box<Envelope>,
    pub(super) deadline: Deadline,
    pub(super) is_own: bool,
}

impl Publication {
    /// Takes the messages out of a reply, if the leader is to publish them.
    #[inline]
    pub(super) fn of(job: &Job, reply: &mut Reply, is_replayed: bool) -> Self {
        if !is_replayed && let Some(messages) = job.take_messages(reply) {
            return Self::Unsent(messages);
        }
        if is_replayed || job.task.step().is_some() { Self::Follows } else { Self::Unrelated }
    }

    /// Sends the messages of a reply that is safe. `last` is the newest publication of its log.
    pub(super) fn begin(
        &mut self,
        cx: &mut Context<'_>,
        last: &mut Option<OperationId>,
        (depends_on, deadline): (Seq, Deadline),
    ) {
        let Self::Unsent(messages) = std::mem::take(self) else {
            *self = last.map_or(Self::Unrelated, |id| Self::Awaits { id, is_own: false });
            return;
        };
        let publish = |(channel, message)| Notice::Publish { channel, message };
        let notices = messages.into_iter().map(publish).collect();
        let command = Command::Broadcast(Broadcast { scope: Scope::Cluster, notices });
        let left_ms = deadline.left_ms(cx.now.mono).max(GRACE_MS);
        let request = Request::new(Op::Conditional(Box::new(command)));
        let request = Box::new(Request { level: Consistency::Strict, left_ms, ..request });
        let id = cx.operations.open();
        let call = cx.operations.call(id, 0);
        cx.send_local(depends_on, Message::Broadcast { call, shard: cx.id, request });
        let (deadline, replies) = (Deadline::after(cx.now.mono, left_ms), Vec::new());
        let operation = PublishingOp { deadline, receivers: None, has_own_reply: false, replies };
        cx.wait(id, Some(Box::new(operation)));
        (*last, *self) = (Some(id), Self::Awaits { id, is_own: true });
    }
}

impl HeldReply {
    /// Sends the reply once a publication has ended.
    pub(super) fn send_after(self, cx: &mut Context<'_>, id: OperationId) {
        let Some(mut operation) = cx.operations.take_as::<PublishingOp>(id) else {
            return self.send(cx, &[]);
        };
        operation.has_own_reply |= self.is_own;
        operation.replies.push(self);
        cx.start(id, operation, PublishingOp::advance);
    }

    fn send(mut self, cx: &mut Context<'_>, receivers: &[i64]) {
        if let Body::Done { result: Done::Reply(reply), .. } = &mut self.envelope.body
            && let Reply::Evaluated { result, .. } = &mut **reply
            && self.is_own
        {
            result.count_receivers(receivers);
        }
        cx.send_consensus(self.depends_on, self.to, self.envelope);
    }
}

impl PublishingOp {
    fn advance(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let now = cx.now.mono;
        let is_late = self.deadline.has_passed(now);
        let has_ended = is_late || self.receivers.is_some();
        let is_due = |reply: &mut HeldReply| has_ended || reply.deadline.has_passed(now);
        for reply in self.replies.extract_if(.., is_due) {
            reply.send(cx, self.receivers.as_deref().unwrap_or_default());
        }
        (!(is_late || has_ended && self.has_own_reply)).then_some(self)
    }
}

impl Operation for PublishingOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.deadline.wake(self.replies.iter().map(|reply| reply.deadline.at()).min())
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        if let Event::Answer(_, Message::ForwardReply { reply, .. }) = event {
            self.receivers = Some(reply.sums());
        }
        self.advance(cx)
    }
}
