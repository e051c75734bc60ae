//! Batch log recovery at startup: each partition that contains batch logs is scanned once, through
//! the ordinary range read, so that this shard can schedule their replay.

use crate::hash::{PartitionId, Token};
use crate::limits::READ_TIMEOUT_MS;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId};
use crate::shard::protocol::{BATCH_LOG_BUCKET, Message, PageOf, Seq};
use crate::shard::replication::{BatchLogs, full_page};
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

    fn step(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        logs: &mut BatchLogs,
        event: Event,
    ) -> Next<Self> {
        match event {
            // After a refusal the partition is not readable yet, and the timer retries.
            Event::Answer(by, Message::PageReply { items, next, refusal: None, .. })
                if cx.view.is_me(by.from) =>
            {
                for (log, object) in items {
                    if let Some(entry) = object.winner() {
                        let is_own = entry.dot.actor.tag() == by.from.tag();
                        logs.recover(cx.view, cx.now.mono, log, is_own);
                    }
                }
                self.from = next?;
                self.ask(cx)
            }
            Event::Timer => self.ask(cx),
            Event::Answer(..) | Event::ViewChange | Event::RingChange => Some(self),
        }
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
            cx.start(id, Box::new(operation), Self::ask);
        }
    }

    /// Asks for the next page. Ends if the partition has moved, because its new owners scan it.
    fn ask(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        cx.partitions.owned(self.partition)?;
        let scan = full_page(BATCH_LOG_BUCKET, self.from, false);
        let (partition, left_ms) = (self.partition, READ_TIMEOUT_MS);
        let call = cx.operations.call(self.id, 0);
        let message = Message::Page { call, partition, scan, of: PageOf::Bucket, left_ms };
        cx.send_local(Seq(0), message);
        self.retry_at = cx.now.mono.plus_ms(RETRY_MS);
        Some(self)
    }
}
