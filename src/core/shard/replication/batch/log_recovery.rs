//! Batch log recovery at startup: each partition that contains batch logs is scanned once, through
//! the ordinary range read, so that this shard can schedule their replay.

use super::log::BatchLogs;
use crate::causality::Object;
use crate::hash::{Key, PartitionId, Token};
use crate::limits::READ_TIMEOUT_MS;
use crate::seq::Seq;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId};
use crate::shard::protocol::{BATCH_LOG_BUCKET, Message, PageOf};
use crate::shard::replication::serve::range_read::full_page;
use crate::time::Mono;

/// Retry delay for a partition that could not be read, in milliseconds.
const RETRY_MS: u64 = 10_000;

/// A scan for the batch logs of one partition.
#[derive(Debug)]
pub(crate) struct LogRecoveryOp {
    id: OperationId,
    partition: PartitionId,
    from: Token,
    retry_at: Mono,
}

impl Operation for LogRecoveryOp {
    type Owner = BatchLogs;

    fn wake(&self) -> Mono {
        self.retry_at
    }

    fn on_event(
        self: Box<Self>,
        cx: &mut Context<'_>,
        logs: &mut BatchLogs,
        event: Event,
    ) -> Next<Self> {
        match event {
            Event::Answer(by, Message::PageReply { items, next, refusal, .. })
                if cx.view.is_me(by.from) =>
            {
                self.on_page(cx, logs, items, next, refusal.is_some());
            }
            Event::Timer => self.ask(cx),
            Event::Answer(..) | Event::ViewChange | Event::RingChange => return Some(self),
        }
        None
    }
}

impl LogRecoveryOp {
    /// Scans a newly owned partition for batch logs, if it has any.
    pub(crate) fn begin(cx: &mut Context<'_>, partition: PartitionId) {
        let Some(layout) = cx.view.layout() else { return };
        let (from, _) = partition.tokens(layout.partitions);
        if cx.table.count(partition, BATCH_LOG_BUCKET) > 0 {
            let id = cx.operations.open();
            let operation = Self { id, partition, from, retry_at: cx.now.mono };
            operation.ask(cx);
        }
    }

    /// Handles a page of batch logs, or a refusal.
    fn on_page(
        mut self,
        cx: &mut Context<'_>,
        batch_logs: &mut BatchLogs,
        items: Vec<(Key, Object)>,
        next: Option<Token>,
        is_refused: bool,
    ) {
        if is_refused {
            // The partition is not readable yet; the timer retries.
            return cx.wait(self.id, Some(Box::new(self)));
        }
        let me = cx.view.me();
        for (log, object) in items {
            if let Some(entry) = object.winner() {
                let is_own = me.is_some_and(|me| entry.dot.actor.tag() == me.tag());
                batch_logs.recover(cx.view, cx.now.mono, log, is_own);
            }
        }
        if let Some(next) = next {
            self.from = next;
            self.ask(cx);
        }
    }

    /// Asks for the next page. Ends if the partition has moved, because its new owners scan it.
    pub(crate) fn ask(mut self, cx: &mut Context<'_>) {
        if cx.partitions.owned(self.partition).is_none() {
            return;
        }
        let scan = full_page(BATCH_LOG_BUCKET, self.from, false);
        let (partition, left_ms) = (self.partition, READ_TIMEOUT_MS);
        let call = cx.operations.call(self.id, 0);
        let message = Message::Page { call, partition, scan, of: PageOf::Bucket, left_ms };
        cx.send_local(Seq(0), message);
        self.retry_at = cx.now.mono.plus_ms(RETRY_MS);
        cx.wait(self.id, Some(Box::new(self)));
    }
}
