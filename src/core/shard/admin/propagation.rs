//! Holds back the reply to a committed bucket change until every shard of every reachable member
//! has it, so that the client can rely on the change through any of them.
//!
//! Invariant: the reply is always a success. A member that is unreachable or too slow learns of the
//! change by gossip. Below feature level 3 there is no census, so the reply does not wait.

use super::census::{self, Census, MEMBER_PATIENCE_MS, RETRY_MS};
use crate::api::Reply;
use crate::cluster::LayoutExt;
use crate::hash::BucketId;
use crate::shard::coordinator::left_ms;
use crate::shard::dispatch::Operation;
use crate::shard::dispatch::operations::OperationId;
use crate::shard::{Context, Message, Origin, Seq, Table};
use crate::time::Mono;

/// A bucket change that is in this shard's layout, and is waiting to reach the other shards.
#[derive(Debug)]
pub(in crate::shard) struct PropagationOp {
    id: OperationId,
    origin: Origin,
    bucket: BucketId,
    /// The epoch of a layout that has the change.
    epoch: u64,
    /// The members that were reachable when the last census began.
    asked: usize,
    /// When the next census begins; `None` while one is running.
    retry_at: Option<Mono>,
    deadline: Mono,
}

impl PropagationOp {
    /// Takes over the reply to a change that the current layout contains.
    pub(super) fn begin<T: Table>(
        cx: &mut Context<'_, T>,
        origin: Origin,
        bucket: BucketId,
        deadline: Mono,
    ) {
        let epoch = cx.view.layout().expect("the layout contains the change").epoch;
        let deadline = deadline.min(cx.now.mono.plus_ms(MEMBER_PATIENCE_MS));
        let id = cx.operations.open();
        let operation = Self { id, origin, bucket, epoch, asked: 0, retry_at: None, deadline };
        let operation = Box::new(operation).on_timer(cx);
        cx.wait(id, operation.map(Operation::Propagation));
    }

    pub(in crate::shard) fn wake(&self) -> Mono {
        self.retry_at.map_or(self.deadline, |at| at.min(self.deadline))
    }

    /// Starts a census, or replies if the time is up. A shard confirms only the epoch that it has,
    /// so the census asks for the newest one.
    pub(in crate::shard) fn on_timer<T: Table>(
        mut self: Box<Self>,
        cx: &mut Context<'_, T>,
    ) -> Option<Box<Self>> {
        let left_ms = left_ms(cx.now.mono, self.deadline);
        let Some(layout) = cx.view.layout().filter(|it| it.has_level_3() && left_ms > 0) else {
            self.reply(cx);
            return None;
        };
        self.asked = layout.roles.keys().filter(|&&node| cx.view.reaches(node)).count();
        self.retry_at = None;
        let call = cx.operations.call(self.id, 0);
        census::ask(cx, call, (self.bucket, layout.epoch), left_ms);
        Some(self)
    }

    pub(in crate::shard) fn on_census<T: Table>(
        mut self: Box<Self>,
        cx: &mut Context<'_, T>,
        message: &Message,
    ) -> Option<Operation> {
        if let Message::ForwardReply { reply, .. } = message
            && Census::in_reply(reply).confirmed >= self.asked
        {
            self.reply(cx);
            return None;
        }
        self.retry_at = Some(cx.now.mono.plus_ms(RETRY_MS));
        Some(Operation::Propagation(self))
    }

    fn reply<T: Table>(&self, cx: &mut Context<'_, T>) {
        cx.answer(self.origin, Seq(0), Reply::Defined { epoch: self.epoch });
    }
}
