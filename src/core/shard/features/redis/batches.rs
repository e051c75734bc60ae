//! Takes a batch from the plain path to a transaction, or a retry back to the plain path.
//! `view/plan/batches.rs` decides where that may be needed.
//!
//! Only a refusal leads to a transaction. A silent leader may still apply the plain batch, which
//! would then take effect twice, so that outcome stays unknown.

use super::Redis;
use crate::api::deadline::Deadline;
use crate::api::{Fault, InternalReply, Outcome, Reply, Request};
use crate::marks::sometimes;
use crate::shard::calls::{Context, Event, Next, Operation, log_requests};
use crate::shard::features::spanning::batches::EarlierBatchOp;
use crate::shard::protocol::{Message, Origin};
use crate::shard::replication::batch;
use crate::shard::replication::write::may_succeed_elsewhere;
use crate::shard::view::Path;
use crate::shard::view::plan::{plan_as_transaction, plan_in_logs};
use crate::time::Mono;

/// A batch that waits for its plain attempt, or for the answer whether it had one.
#[derive(Debug)]
struct BatchPathOp {
    origin: Origin,
    request: Request,
    deadline: Deadline,
    path: Path,
}

impl Redis {
    /// Starts a batch on one of its paths.
    pub(crate) fn begin_batch(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        request: Request,
        path: Path,
    ) -> Result<(), Fault> {
        if path == Path::Plain {
            return batch::begin(cx, origin, request);
        } else if path == Path::Log {
            return log_requests::submit_keyed(cx, origin, request);
        } else if path == Path::Spanning {
            self.span(cx, origin, request, Vec::new());
            return Ok(());
        }
        let id = cx.operations.open();
        let own = cx.origin_of(id, 0);
        if let (Path::TransactionUnlessPlain, Some(request_id)) = (path, request.request_id) {
            let first = &batch::items(&request.op)[0].key;
            EarlierBatchOp::begin(cx, own, request_id, first, request.left_ms)?;
        } else if let Err(fault) = batch::begin(cx, own, request.clone()) {
            cx.fail(own, fault);
        }
        let deadline = Deadline::after(cx.now.mono, request.left_ms);
        cx.wait(id, Some(Box::new(BatchPathOp { origin, request, deadline, path })));
        Ok(())
    }
}

impl Operation for BatchPathOp {
    type Owner = Redis;

    /// What it waits for always answers in time.
    fn wake(&self) -> Mono {
        Mono(u64::MAX)
    }

    fn step(self: Box<Self>, cx: &mut Context<'_>, redis: &mut Redis, event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, Message::ForwardReply { reply, .. }) if cx.view.is_me(by.from) => {
                self.on_reply(cx, redis, *reply)
            }
            Event::Answer(..) | Event::Timer | Event::ViewChange | Event::RingChange => Some(self),
        }
    }
}

impl BatchPathOp {
    fn on_reply(self, cx: &mut Context<'_>, redis: &mut Redis, reply: Reply) -> Next<Self> {
        let Self { origin, mut request, deadline, path } = self;
        let items = batch::items(&request.op);
        let next = if let Reply::Internal(InternalReply::EarlierBatch { is_applied }) = reply {
            if is_applied { Path::Plain } else { plan_in_logs(items, cx.view) }
        } else if path == Path::PlainOrTransaction && is_about_leader(&reply) {
            sometimes!("a batch became a transaction because its leader had refused it");
            plan_as_transaction(&request, items, cx.view)
        } else {
            return cx.finish(origin, reply);
        };
        request.left_ms = deadline.left_ms(cx.now.mono);
        if request.left_ms == 0 {
            return cx.abort(origin, Fault::TimedOut);
        }
        let fault = redis.begin_batch(cx, origin, request, next).err()?;
        cx.abort(origin, fault)
    }
}

/// Whether a reply is a refusal that is about the refusing node, and not about the batch.
fn is_about_leader(reply: &Reply) -> bool {
    let Reply::Fault(fault) = reply else { return false };
    fault.outcome() == Outcome::Refused
        && may_succeed_elsewhere(fault)
        && !matches!(fault, Fault::RequestIdRefused { .. })
}
