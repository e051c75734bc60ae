//! Routes responses and timers to the operations in flight, and queues inputs that must wait.
//!
//! An operation is a state machine that waits in [`operations::Operations`] for a response or for
//! its timer. Given one, it returns itself to wait again, or nothing once it has replied. So each
//! request is answered exactly once.

pub(super) mod latency;
pub(super) mod loopback;
pub(super) mod operations;
pub(super) mod parked;

use super::admin::buckets::DefineOp;
use super::admin::explain::ExplainOp;
use super::admin::verify_clocks::VerifyClocksOp;
use super::admin::verify_keys::VerifyKeysOp;
use super::anti_entropy::{KeyCompareOp, PushOp};
use super::batch::BatchOp;
use super::batch::log_recovery::LogRecoveryOp;
use super::batch::logged::LoggedBatchOp;
use super::dedup::outcome::OutcomeOp;
use super::hints::Handoff;
use super::message::{CallId, Message};
use super::read::ReadOp;
use super::read::count::CountOp;
use super::read::scan::ScanOp;
use super::redis::RedisOperation;
use super::search::SearchOperation;
use super::write::WriteOp;
use super::write::forward::ForwardOp;
use super::{Seq, Shard, StepContext, Table};
use crate::causality::NodeId;
use crate::marks::sometimes;
use operations::OperationId;

/// An operation that waits for answers.
#[derive(Debug)]
pub(super) enum Operation {
    /// A batch that this node coordinates or merges.
    Batch(Box<BatchOp>),
    /// A batch that uses a batch log.
    LoggedBatch(Box<LoggedBatchOp>),
    /// The startup scan for batch logs.
    LogRecovery(LogRecoveryOp),
    /// A write forwarded to another replica.
    Forward(Box<ForwardOp>),
    /// A write that this replica coordinates.
    Write(WriteOp),
    /// A read of one key.
    Read(Box<ReadOp>),
    /// One page of a scan.
    Scan(Box<ScanOp>),
    /// A count of all keys.
    Count(Box<CountOp>),
    /// A bucket change that is not in the layout yet.
    Define(Box<DefineOp>),
    /// An EXPLAIN request.
    Explain(Box<ExplainOp>),
    /// A VERIFY request that compares clocks.
    VerifyClocks(Box<VerifyClocksOp>),
    /// A VERIFY request that compares keys.
    VerifyKeys(Box<VerifyKeysOp>),
    /// A query for the outcome of a write.
    Outcome(Box<OutcomeOp>),
    /// An anti-entropy push.
    Push(PushOp),
    /// An anti-entropy key comparison.
    KeyCompare(Box<KeyCompareOp>),
    /// A hinted handoff.
    Handoff(Handoff),
    /// A search, or a page of keys for the search index.
    Search(SearchOperation),
    /// A transaction or a broadcast.
    Redis(RedisOperation),
}

impl Shard {
    /// Routes a response to its operation. Responses to finished operations are dropped.
    pub(super) fn on_answer<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        from: NodeId,
        call: CallId,
        message: Message,
    ) {
        let (id, index) = OperationId::of_call(call);
        let Some(operation) = self.operations.take(id) else {
            sometimes!("an answer came for a question that was over");
            return self.answer_stray(step, from, id, &message);
        };
        let index = usize::from(index);
        let asked = (index, from);
        let operation = match (operation, message) {
            (Operation::Forward(operation), Message::ForwardReply { reply, .. }) => {
                operation.on_reply(self, step, index, from, *reply).map(Operation::Forward)
            }
            (Operation::LoggedBatch(operation), Message::ForwardReply { reply, .. })
                if Some(from) == self.me() =>
            {
                operation.on_reply(self, step, index, *reply).map(Operation::LoggedBatch)
            }
            (
                Operation::LogRecovery(operation),
                Message::PageReply { items, next, refusal, .. },
            ) if Some(from) == self.me() => {
                return operation.on_page(self, step, (items, next), refusal.is_some());
            }
            (Operation::Batch(operation), Message::Held { refusal, .. })
                if Some(from) == self.me() =>
            {
                operation.on_held(self, step, index, refusal).map(Operation::Batch)
            }
            (Operation::Batch(operation), Message::Applied { items, .. })
                if Some(from) == self.me() =>
            {
                operation.on_applied(self, step, items).map(Operation::Batch)
            }
            (Operation::Batch(operation), Message::ReplicateAck { refusal, .. }) => {
                operation.on_ack(self, step, index, from, refusal).map(Operation::Batch)
            }
            (Operation::Write(operation), Message::ReplicateAck { refusal, .. }) => {
                operation.on_ack(self, step, index, from, refusal).map(Operation::Write)
            }
            (Operation::Read(operation), Message::ReadReply { answer, witness, .. }) => {
                operation.on_answer(self, step, index, from, (answer, witness)).map(Operation::Read)
            }
            (Operation::Read(operation), Message::ReplicateAck { refusal, .. }) => {
                operation.on_ack(self, step, index, from, refusal).map(Operation::Read)
            }
            (Operation::Scan(operation), message @ Message::PageReply { .. }) => {
                operation.on_page(self, step, index, from, message).map(Operation::Scan)
            }
            (Operation::Count(operation), Message::CountReply { count, events, .. }) => {
                operation.on_count(self, step, index, from, (count, events)).map(Operation::Count)
            }
            (Operation::Explain(operation), Message::ExplainReply { holding, .. }) => {
                operation.on_holding(self, step, index, from, holding).map(explaining)
            }
            (Operation::Outcome(operation), Message::OutcomeReply { answer, .. }) => {
                operation.on_recollection(self, step, index, from, answer).map(inquiring)
            }
            (operation @ (Operation::VerifyClocks(_) | Operation::VerifyKeys(_)), message) => {
                self.on_compared(step, operation, asked, message)
            }
            (Operation::Redis(redis), message) => redis.on_answer(self, step, asked, message),
            (Operation::Search(search), message) => search.on_answer(self, step, asked, message),
            (Operation::Handoff(operation), Message::ReplicateAck { refusal, .. }) => {
                operation.on_ack(self, step, asked, refusal).map(Operation::Handoff)
            }
            (operation @ (Operation::Push(_) | Operation::KeyCompare(_)), message) => {
                self.on_sync_answer(step, operation, asked, message)
            }
            // Ignore a response of the wrong type: it is forged, or the peer has a bug.
            (operation, _) => Some(operation),
        };
        self.wait(id, operation);
    }

    /// Handles a response to a finished operation. Only a granted lock needs action: the batch's
    /// `Release` overtook its `Hold`, so the lock must be released again.
    fn answer_stray<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        from: NodeId,
        id: OperationId,
        message: &Message,
    ) {
        if let Message::Held { partition, refusal: None, .. } = *message
            && Some(from) == self.me()
        {
            let batch = self.operations.call(id, 0).0;
            self.send_home(step, Seq(0), Message::Release { partition, batch });
        }
    }

    /// Fires an operation's timer.
    pub(super) fn on_timer<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        id: OperationId,
        operation: Operation,
    ) {
        let operation = match operation {
            Operation::Batch(operation) => operation.on_timer(self, step).map(Operation::Batch),
            Operation::LoggedBatch(operation) => {
                operation.on_timer(self, step).map(Operation::LoggedBatch)
            }
            Operation::LogRecovery(operation) => return operation.ask(self, step),
            Operation::Forward(operation) => operation.on_timer(self, step).map(Operation::Forward),
            Operation::Write(operation) => operation.on_timer(self, step).map(Operation::Write),
            Operation::Read(operation) => operation.on_timer(self, step).map(Operation::Read),
            Operation::Scan(operation) => operation.on_timer(self, step).map(Operation::Scan),
            Operation::Count(operation) => operation.on_timer(self, step).map(Operation::Count),
            Operation::Define(operation) => return operation.on_timer(self, step),
            Operation::Explain(operation) => operation.on_timer(self, step).map(explaining),
            Operation::VerifyClocks(operation) => {
                operation.on_timer(self, step).map(Operation::VerifyClocks)
            }
            Operation::VerifyKeys(operation) => {
                operation.on_timer(self, step).map(Operation::VerifyKeys)
            }
            Operation::Outcome(operation) => operation.on_timer(self, step).map(inquiring),
            Operation::Search(operation) => operation.resume(self, step),
            Operation::Redis(operation) => operation.on_timer(self, step),
            Operation::Push(operation) => operation.on_timer(self, step).map(Operation::Push),
            Operation::KeyCompare(operation) => {
                operation.on_timer(self, step).map(Operation::KeyCompare)
            }
            Operation::Handoff(operation) => operation.on_timer(self, step).map(Operation::Handoff),
        };
        self.wait(id, operation);
    }

    /// Tells an operation that the set of reachable nodes may have changed.
    pub(super) fn on_reach<T: Table>(&mut self, step: &mut StepContext<'_, T>, id: OperationId) {
        let Some(operation) = self.operations.take(id) else { return };
        let operation = match operation {
            Operation::Batch(operation) => operation.on_reach(self, step).map(Operation::Batch),
            // Their sub-operations are notified directly.
            operation @ (Operation::LoggedBatch(_) | Operation::LogRecovery(_)) => Some(operation),
            Operation::Forward(operation) => operation.on_reach(self, step).map(Operation::Forward),
            Operation::Write(operation) => operation.on_reach(self, step).map(Operation::Write),
            Operation::Read(operation) => operation.on_reach(self, step).map(Operation::Read),
            Operation::Scan(operation) => operation.on_reach(self, step).map(Operation::Scan),
            Operation::Count(operation) => operation.on_reach(self, step).map(Operation::Count),
            Operation::Define(operation) => operation.on_reach(self, step).map(Operation::Define),
            Operation::Explain(operation) => operation.on_reach(self, step).map(explaining),
            Operation::VerifyClocks(operation) => {
                operation.on_reach(self, step).map(Operation::VerifyClocks)
            }
            Operation::VerifyKeys(operation) => {
                operation.on_reach(self, step).map(Operation::VerifyKeys)
            }
            Operation::Outcome(operation) => operation.on_reach(self, step).map(inquiring),
            Operation::Search(operation) => operation.resume(self, step),
            Operation::Redis(operation) => operation.on_reach(self, step),
            Operation::Push(operation) => operation.on_reach(self, step).map(Operation::Push),
            Operation::KeyCompare(operation) => operation.on_reach(self).map(Operation::KeyCompare),
            Operation::Handoff(operation) => operation.on_reach(self, step).map(Operation::Handoff),
        };
        self.wait(id, operation);
    }

    pub(super) fn wait(&mut self, id: OperationId, operation: Option<Operation>) {
        if let Some(operation) = operation {
            let wake = match &operation {
                Operation::Batch(operation) => operation.wake(),
                Operation::LoggedBatch(operation) => operation.wake(),
                Operation::LogRecovery(operation) => operation.wake(),
                Operation::Forward(operation) => operation.wake(),
                Operation::Write(operation) => operation.wake(),
                Operation::Read(operation) => operation.wake(),
                Operation::Scan(operation) => operation.wake(),
                Operation::Count(operation) => operation.wake(),
                Operation::Define(operation) => operation.wake(),
                Operation::Explain(operation) => operation.wake(),
                Operation::VerifyClocks(operation) => operation.wake(),
                Operation::VerifyKeys(operation) => operation.wake(),
                Operation::Outcome(operation) => operation.wake(),
                Operation::Search(operation) => operation.wake(),
                Operation::Redis(operation) => operation.wake(),
                Operation::Push(operation) => operation.wake(),
                Operation::KeyCompare(operation) => operation.wake(),
                Operation::Handoff(operation) => operation.wake(),
            };
            self.operations.wait(id, wake, operation);
        }
    }
}

fn explaining(operation: ExplainOp) -> Operation {
    Operation::Explain(Box::new(operation))
}

fn inquiring(operation: OutcomeOp) -> Operation {
    Operation::Outcome(Box::new(operation))
}
