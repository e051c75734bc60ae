//! Drops the document indexes of the databases that a flush has emptied, as Redis does.
//!
//! The indexes go last, so a flush that is refused has changed nothing.

use crate::api::flush::Flush;
use crate::api::search::documents::{DocumentChange, Edit};
use crate::api::{InternalReply, Reply};
use crate::hash::BucketId;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId};
use crate::shard::protocol::{Message, Origin};
use crate::time::Mono;

/// Waits for a flush, and then for the change of the layout.
#[derive(Debug)]
pub(super) struct DropIndexesOp {
    id: OperationId,
    origin: Origin,
    buckets: Vec<BucketId>,
    /// The keys that the flush has deleted, once it has succeeded.
    deleted: Option<u64>,
}

impl DropIndexesOp {
    /// Where a flush must send its reply: to `origin`, unless there are indexes to drop.
    pub(super) fn after(cx: &mut Context<'_>, origin: Origin, flush: &Flush) -> Origin {
        let indexes = cx.view.layout().into_iter().flat_map(|it| it.extension.documents.iter());
        let mut sources = indexes.map(|(bucket, ..)| bucket);
        if !flush.drops_indexes || !sources.any(|bucket| flush.buckets.contains(&bucket)) {
            return origin;
        }
        let (id, buckets) = (cx.operations.open(), flush.buckets.clone());
        cx.wait(id, Some(Box::new(Self { id, origin, buckets, deleted: None })));
        cx.origin_of(id, 0)
    }
}

impl Operation for DropIndexesOp {
    type Owner = ();

    /// Both steps are answered by their own deadlines.
    fn wake(&self) -> Mono {
        Mono(u64::MAX)
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        let Event::Answer(_, Message::ForwardReply { mut reply, .. }) = event else {
            return Some(self);
        };
        if let Reply::Degraded(inner) = *reply {
            reply = inner;
        }
        match (*reply, self.deleted) {
            (Reply::Count(deleted), None) => {
                self.deleted = Some(deleted);
                let (bucket, edit) = (self.buckets[0], Edit::DropAllOf(self.buckets.clone()));
                let change = DocumentChange { bucket, name: String::new(), edit };
                cx.request_as_client(cx.operations.call(self.id, 1), change.into_request());
                Some(self)
            }
            (failure, None) => cx.finish(self.origin, failure),
            (Reply::Fault(fault), Some(deleted)) => {
                let failed = InternalReply::FlushFailed { deleted, fault: fault.into() };
                cx.finish(self.origin, Reply::Internal(failed))
            }
            (_, Some(deleted)) => cx.finish(self.origin, Reply::Count(deleted)),
        }
    }
}
