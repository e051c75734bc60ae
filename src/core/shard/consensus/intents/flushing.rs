//! Deletes the old keys of a committed flush in one partition, and then ends its intent.
//!
//! The intent hides those keys meanwhile (`protocol/ledger.rs`), so nobody can see the progress.
//! The coordinator runs this, or else a replica (`finisher.rs`). Several may do so at once.
//!
//! The leader is given every key that a majority lists, also a new one. Its value may be on too few
//! replicas to have replaced the old one for good.

use super::finishing::step_timeout_ms;
use crate::api::{Consistency, Fault, Op, Page, Reply, Request, Scan, Variation};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::shard::calls::log_requests::submit_step;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId};
use crate::shard::protocol::steps::{Action, AttemptId, Step, StepReply};
use crate::shard::protocol::{Copies, Message, Origin};
use crate::shard::replication::{ScanOp, full_page};
use crate::time::Mono;

/// The keys of one log entry. Other requests for the partition wait for about a millisecond.
const ENTRY_KEYS_MAX: u32 = 256;

/// Answers with the number of keys that it has deleted.
#[derive(Debug)]
pub(crate) struct FlushingOp {
    operation: OperationId,
    origin: Origin,
    id: AttemptId,
    partition: PartitionId,
    /// The buckets that have another page, the current one last.
    buckets: Vec<BucketId>,
    cursor: Token,
    /// The keys of the current page.
    keys: Vec<Key>,
    deleted: u64,
}

impl FlushingOp {
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        origin: Origin,
        id: AttemptId,
        (partition, buckets): (PartitionId, Vec<BucketId>),
    ) {
        let (operation, cursor, keys) = (cx.operations.open(), Token(0), Vec::new());
        let this = Self { operation, origin, id, partition, buckets, cursor, keys, deleted: 0 };
        cx.start(operation, Box::new(this), Self::scan);
    }

    fn scan(self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let Some(&bucket) = self.buckets.last() else {
            return cx.finish(self.origin, Reply::Count(self.deleted));
        };
        let scan = Scan { limit: ENTRY_KEYS_MAX, ..full_page(bucket, self.cursor, false) };
        let request = Request {
            level: Consistency::Quorum,
            left_ms: step_timeout_ms(cx),
            variation: Some(Variation::Versions),
            ..Request::new(Op::Scan(scan))
        };
        let origin = cx.origin_of(self.operation, 0);
        match ScanOp::begin_for_flush(cx, origin, request, self.partition) {
            Ok(()) => Some(self),
            Err(fault) => cx.abort(self.origin, fault),
        }
    }

    fn on_page(mut self: Box<Self>, cx: &mut Context<'_>, page: Page) -> Next<Self> {
        self.keys = page.items.into_iter().map(|(key, _)| key).collect();
        self.cursor = page.next;
        self.buckets.pop_if(|_| page.next == Token(0));
        if self.keys.is_empty() && !self.buckets.is_empty() {
            return self.scan(cx);
        }
        self.delete(cx, false);
        Some(self)
    }

    fn delete(&self, cx: &mut Context<'_>, reads_values: bool) {
        let action = Action::DeleteFlushed { reads_values, is_last: self.buckets.is_empty() };
        let step = Step { keys: self.keys.clone(), ..Step::new(self.id, action) };
        let (origin, left_ms) = (cx.origin_of(self.operation, 0), step_timeout_ms(cx));
        submit_step(cx, origin, self.partition, left_ms, step, Copies::Any(1));
    }
}

impl Operation for FlushingOp {
    type Owner = ();

    /// Each scan and each step is answered by its deadline.
    fn wake(&self) -> Mono {
        Mono(u64::MAX)
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        let Event::Answer(_, Message::ForwardReply { reply, .. }) = event else {
            return Some(self);
        };
        if let Reply::Page(page) = *reply {
            return self.on_page(cx, page);
        }
        match StepReply::from_reply(*reply) {
            Ok(StepReply::Done(deletes)) => {
                self.deleted += deletes.len() as u64;
                self.scan(cx)
            }
            Ok(StepReply::Conflict) => {
                self.delete(cx, true);
                Some(self)
            }
            Ok(_) => cx.abort(self.origin, Fault::TimedOut),
            Err(fault) => cx.abort(self.origin, fault),
        }
    }
}
