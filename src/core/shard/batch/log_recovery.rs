//! Batch log recovery at startup: each partition that contains batch logs is scanned once, through
//! the ordinary range read, so that this shard can schedule their replay.

use super::log::{BATCH_LOG_BUCKET, BatchLogs};
use crate::causality::Object;
use crate::hash::{Key, PartitionId, Token};
use crate::limits::READ_TIMEOUT_MS;
use crate::shard::dispatch::Operation;
use crate::shard::dispatch::operations::OperationId;
use crate::shard::message::{Message, PageOf};
use crate::shard::replica::range_read::full_page;
use crate::shard::{Context, Seq, Table};
use crate::time::Mono;

/// Retry delay for a partition that could not be read, in milliseconds.
const RETRY_MS: u64 = 10_000;

/// A scan for the batch logs of one partition.
#[derive(Debug)]
pub(in crate::shard) struct LogRecoveryOp {
    id: OperationId,
    partition: PartitionId,
    from: Token,
    retry_at: Mono,
}

impl LogRecoveryOp {
    /// Scans a newly owned partition for batch logs, if it has any.
    pub(in crate::shard) fn begin<T: Table>(cx: &mut Context<'_, T>, partition: PartitionId) {
        let Some(layout) = cx.view.layout() else { return };
        let (from, _) = partition.tokens(layout.partitions);
        if cx.table.count(partition, BATCH_LOG_BUCKET) > 0 {
            let id = cx.operations.open();
            let operation = Self { id, partition, from, retry_at: cx.now.mono };
            operation.ask(cx);
        }
    }

    /// The time of the next timer event.
    pub(in crate::shard) fn wake(&self) -> Mono {
        self.retry_at
    }

    /// Handles a page of batch logs, or a refusal.
    pub(in crate::shard) fn on_page<T: Table>(
        mut self,
        cx: &mut Context<'_, T>,
        batch_logs: &mut BatchLogs,
        items: Vec<(Key, Object)>,
        next: Option<Token>,
        is_refused: bool,
    ) {
        if is_refused {
            // The partition is not readable yet; the timer retries.
            return cx.wait(self.id, Some(Operation::LogRecovery(self)));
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
    pub(in crate::shard) fn ask<T: Table>(mut self, cx: &mut Context<'_, T>) {
        if cx.partitions.owned(self.partition).is_none() {
            return;
        }
        let scan = full_page(BATCH_LOG_BUCKET, self.from, false);
        let (partition, left_ms) = (self.partition, READ_TIMEOUT_MS);
        let call = cx.operations.call(self.id, 0);
        let message = Message::Page { call, partition, scan, of: PageOf::Bucket, left_ms };
        cx.send_local(Seq(0), message);
        self.retry_at = cx.now.mono.plus_ms(RETRY_MS);
        cx.wait(self.id, Some(Operation::LogRecovery(self)));
    }
}
