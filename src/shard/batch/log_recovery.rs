//! The logs of batches that the disk holds when a process starts: each partition that counts some
//! is read once, as a page is read for anybody else, and this shard then knows whom to finish.

use bytes::Bytes;

use super::log::BATCH_LOG_BUCKET;
use crate::api::Scan;
use crate::causality::Object;
use crate::hash::{Key, PartitionId, Token};
use crate::limits::{PAGE_KEYS_MAX, READ_TIMEOUT_MS};
use crate::shard::dispatch::Operation;
use crate::shard::dispatch::operations::OperationId;
use crate::shard::message::{Message, PageOf};
use crate::shard::{Seq, Shard, StepContext, Table};
use crate::time::Mono;

/// The pause before a partition that could not be read is read again, in milliseconds.
const AGAIN_MS: u64 = 10_000;

/// The reading of the logs of one partition.
#[derive(Debug)]
pub(in crate::shard) struct LogRecoveryOp {
    id: OperationId,
    partition: PartitionId,
    from: Token,
    again: Mono,
}

impl Shard {
    /// A partition is owned from now on: reads the logs that it holds, if any.
    pub(in crate::shard) fn recall_batch_logs<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        partition: PartitionId,
    ) {
        let Some(layout) = self.layout() else { return };
        let (from, _) = partition.tokens(layout.partitions);
        if step.table.count(partition, BATCH_LOG_BUCKET) > 0 {
            let id = self.operations.open();
            let operation = LogRecoveryOp { id, partition, from, again: step.now.mono };
            operation.ask(self, step);
        }
    }
}

impl LogRecoveryOp {
    /// When it wants to be woken.
    pub(in crate::shard) fn wake(&self) -> Mono {
        self.again
    }

    /// Some of the logs, or why there are none.
    pub(in crate::shard) fn on_page<T: Table>(
        mut self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        (items, next): (Vec<(Key, Object)>, Option<Token>),
        is_refused: bool,
    ) {
        if is_refused {
            // It cannot answer for the partition yet; the timer asks again.
            return shard.wait(self.id, Some(Operation::LogRecovery(self)));
        }
        let me = shard.me();
        for (log, object) in items {
            if let Some(entry) = object.winner() {
                let is_own = me.is_some_and(|me| entry.dot.actor.tag() == me.tag());
                shard.recall_batch_log(step.now.mono, log, is_own);
            }
        }
        if let Some(next) = next {
            self.from = next;
            self.ask(shard, step);
        }
    }

    /// Asks for the next page.
    pub(in crate::shard) fn ask<T: Table>(
        mut self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
    ) {
        let scan = Scan {
            bucket: BATCH_LOG_BUCKET,
            cursor: self.from,
            limit: u32::try_from(PAGE_KEYS_MAX).expect("a page holds a thousand keys"),
            prefix: Bytes::new(),
            pattern: Bytes::new(),
            values: false,
        };
        let (partition, left_ms) = (self.partition, READ_TIMEOUT_MS);
        let call = shard.operations.call(self.id, 0);
        let message = Message::Page { call, partition, scan, of: PageOf::Bucket, left_ms };
        shard.send_home(step, Seq(0), message);
        self.again = step.now.mono.plus_ms(AGAIN_MS);
        shard.wait(self.id, Some(Operation::LogRecovery(self)));
    }
}
