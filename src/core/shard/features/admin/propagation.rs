//! Holds back the reply to a committed bucket change until every shard of every reachable member
//! has it, so that the client can rely on the change through any of them.
//!
//! Invariant: the reply is always a success. A member that is unreachable or too slow learns of the
//! change by gossip.

use super::census::{self, Census, MEMBER_PATIENCE_MS, RETRY_MS};
use crate::api::Reply;
use crate::api::deadline::Deadline;
use crate::hash::BucketId;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId};
use crate::shard::protocol::{Message, Origin};
use crate::time::Mono;

/// A bucket change that is in this shard's layout, and is waiting to reach the other shards.
#[derive(Debug)]
pub(crate) struct PropagationOp {
    id: OperationId,
    origin: Origin,
    bucket: BucketId,
    /// The epoch of a layout that has the change.
    epoch: u64,
    /// The members that were reachable when the last census began.
    asked: usize,
    /// When the next census begins; `None` while one is running.
    retry_at: Option<Mono>,
    deadline: Deadline,
}

impl Operation for PropagationOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.deadline.wake(self.retry_at)
    }

    fn step(self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, message) if cx.view.is_me(by.from) => self.on_census(cx, &message),
            Event::Timer => self.on_timer(cx),

            Event::Answer(..) | Event::ViewChange | Event::RingChange => Some(self),
        }
    }
}

impl PropagationOp {
    /// Takes over the reply to a change that the current layout contains.
    pub(super) fn begin(
        cx: &mut Context<'_>,
        origin: Origin,
        bucket: BucketId,
        deadline: Deadline,
    ) {
        let epoch = cx.view.layout().expect("the layout contains the change").epoch;
        let deadline = deadline.min(Deadline::after(cx.now.mono, MEMBER_PATIENCE_MS));
        let id = cx.operations.open();
        let operation = Self { id, origin, bucket, epoch, asked: 0, retry_at: None, deadline };
        cx.start(id, Box::new(operation), Self::on_timer);
    }

    /// Starts a census, or replies if the time is up. A shard confirms only the epoch that it has,
    /// so the census asks for the newest one.
    fn on_timer(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let left_ms = self.deadline.left_ms_ceil(cx.now.mono);
        let Some(layout) = cx.view.layout().filter(|_| left_ms > 0) else {
            return cx.finish(self.origin, Reply::Defined { epoch: self.epoch });
        };
        self.asked = layout.roles.keys().filter(|&&node| cx.view.reaches(node)).count();
        self.retry_at = None;
        let call = cx.operations.call(self.id, 0);
        census::ask(cx, call, self.bucket, layout.epoch, left_ms);
        Some(self)
    }

    fn on_census(mut self: Box<Self>, cx: &mut Context<'_>, message: &Message) -> Next<Self> {
        if let Message::ForwardReply { reply, .. } = message
            && Census::in_reply(reply).confirmed >= self.asked
        {
            return cx.finish(self.origin, Reply::Defined { epoch: self.epoch });
        }
        self.retry_at = Some(cx.now.mono.plus_ms(RETRY_MS));
        Some(self)
    }
}
