//! Routes inputs to features (`inputs.rs`) and responses and timers to the operations in flight,
//! and queues inputs that must wait.
//!
//! An operation is a state machine that waits in [`operations::Operations`] for a response or for
//! its timer. Given one, it returns itself to wait again, or nothing once it has replied. So each
//! request is answered exactly once.

mod inputs;
pub(super) mod latency;
pub(super) mod loopback;
pub(super) mod observers;
pub(super) mod operations;
pub(super) mod parked;

use super::admin::buckets::DefineOp;
use super::admin::explain::ExplainOp;
use super::admin::partitioning::PartitioningOp;
use super::admin::propagation::PropagationOp;
use super::admin::verify_clocks;
use super::admin::verify_clocks::VerifyClocksOp;
use super::admin::verify_keys::VerifyKeysOp;
use super::anti_entropy::{KeyCompareOp, PushOp};
use super::batch::BatchOp;
use super::batch::log_recovery::LogRecoveryOp;
use super::batch::logged::LoggedBatchOp;
use super::changes::ChangesOperation;
use super::convergent::chunks::gather::GatherOp;
use super::conversion::ConversionOp;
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
use super::{Context, Responder, Seq, Table};
use crate::causality::NodeId;
use crate::marks::sometimes;
use crate::time::Mono;
pub(super) use inputs::Features;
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
    /// A read of the chunks of a large convergent collection.
    Gather(Box<GatherOp>),
    /// One page of a scan.
    Scan(Box<ScanOp>),
    /// A count of all keys.
    Count(Box<CountOp>),
    /// A bucket change that is not in the layout yet.
    Define(Box<DefineOp>),
    /// The same, if it says whether the bucket is a single partition, or convergent.
    Partitioning(Box<PartitioningOp>),
    /// A bucket change that other nodes may not have yet.
    Propagation(Box<PropagationOp>),
    /// One stage of a bucket's conversion.
    Conversion(Box<ConversionOp>),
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
    /// A request of the change feed, or a shard's part of one.
    Changes(ChangesOperation),
}

impl Operation {
    /// The time of the next timer event.
    pub(super) fn wake(&self) -> Mono {
        match self {
            Self::Batch(op) => op.wake(),
            Self::LoggedBatch(op) => op.wake(),
            Self::LogRecovery(op) => op.wake(),
            Self::Forward(op) => op.wake(),
            Self::Write(op) => op.wake(),
            Self::Read(op) => op.wake(),
            Self::Gather(op) => op.wake(),
            Self::Scan(op) => op.wake(),
            Self::Count(op) => op.wake(),
            Self::Define(op) => op.wake(),
            Self::Partitioning(op) => op.wake(),
            Self::Propagation(op) => op.wake(),
            Self::Conversion(op) => op.wake(),
            Self::Explain(op) => op.wake(),
            Self::VerifyClocks(op) => op.wake(),
            Self::VerifyKeys(op) => op.wake(),
            Self::Outcome(op) => op.wake(),
            Self::Search(op) => op.wake(),
            Self::Redis(op) => op.wake(),
            Self::Changes(op) => op.wake(),
            Self::Push(op) => op.wake(),
            Self::KeyCompare(op) => op.wake(),
            Self::Handoff(op) => op.wake(),
        }
    }
}

impl Features {
    /// Routes a response to its operation. Responses to finished operations are dropped.
    #[expect(clippy::too_many_lines, reason = "it is one table")]
    fn on_answer<T: Table>(
        &mut self,
        cx: &mut Context<'_, T>,
        from: NodeId,
        call: CallId,
        message: Message,
    ) {
        let (id, index) = OperationId::of_call(call);
        let Some(operation) = cx.operations.take(id) else {
            sometimes!("a response arrived for a finished operation");
            return on_stray_answer(cx, from, id, &message);
        };
        let (index, is_local) = (usize::from(index), cx.view.is_me(from));
        let responder = Responder { request_index: index, from };
        let operation = match (operation, message) {
            (Operation::Forward(op), Message::ForwardReply { reply, .. }) => {
                op.on_reply(cx, responder, *reply).map(Operation::Forward)
            }
            (Operation::LoggedBatch(op), Message::ForwardReply { reply, .. }) if is_local => {
                op.on_reply(cx, &mut self.batch_logs, index, *reply).map(Operation::LoggedBatch)
            }
            (Operation::Partitioning(op), Message::ForwardReply { reply, .. }) if is_local => {
                op.on_census(cx, index, &reply).map(Operation::Partitioning)
            }
            (Operation::Propagation(op), message) if is_local => op.on_census(cx, &message),
            (Operation::Conversion(op), Message::ForwardReply { reply, .. }) if is_local => {
                return op.on_reply(cx, index, *reply);
            }
            (Operation::LogRecovery(op), Message::PageReply { items, next, refusal, .. })
                if is_local =>
            {
                return op.on_page(cx, &mut self.batch_logs, items, next, refusal.is_some());
            }
            (Operation::Batch(op), Message::Held { refusal, .. }) if is_local => {
                op.on_held(cx, index, refusal).map(Operation::Batch)
            }
            (Operation::Batch(op), Message::Applied { items, .. }) if is_local => {
                op.on_applied(cx, items).map(Operation::Batch)
            }
            (Operation::Batch(op), Message::ReplicateAck { refusal, .. }) => {
                op.on_ack(cx, responder, refusal).map(Operation::Batch)
            }
            (Operation::Write(op), Message::ReplicateAck { refusal, .. }) => {
                op.on_ack(cx, responder, refusal).map(Operation::Write)
            }
            (Operation::Read(op), Message::ReadReply { answer, witness, .. }) => {
                op.on_answer(cx, responder, answer, witness).map(Operation::Read)
            }
            (Operation::Read(op), Message::ReplicateAck { refusal, .. }) => {
                op.on_ack(cx, responder, refusal).map(Operation::Read)
            }
            (Operation::Gather(op), message) => return op.on_answer(cx, responder, message),
            (Operation::Scan(op), message @ Message::PageReply { .. }) => {
                op.on_page(cx, responder, message).map(Operation::Scan)
            }
            (Operation::Count(op), Message::CountReply { count, events, .. }) => {
                op.on_count(cx, responder, count, events).map(Operation::Count)
            }
            (Operation::Explain(op), Message::ExplainReply { holding, .. }) => {
                op.on_versions(cx, responder, holding).map(explaining)
            }
            (Operation::Outcome(op), Message::OutcomeReply { answer, .. }) => {
                op.on_response(cx, responder, answer).map(inquiring)
            }
            (operation @ (Operation::VerifyClocks(_) | Operation::VerifyKeys(_)), message) => {
                verify_clocks::on_answer(cx, operation, responder, message)
            }
            (Operation::Redis(op), it) => op.on_answer(cx, &mut self.redis, (index, from), it),
            (Operation::Changes(op), message) => self
                .observers
                .with(cx, |cx, it| op.on_answer(cx, &mut it.journal, responder, message)),
            (Operation::Search(op), message) => {
                self.observers.with(cx, |cx, it| op.on_answer(cx, &mut it.feed, responder, message))
            }
            (Operation::Handoff(op), Message::ReplicateAck { refusal, .. }) => {
                op.on_ack(cx, &mut self.hints, responder, refusal).map(Operation::Handoff)
            }
            (operation @ (Operation::Push(_) | Operation::KeyCompare(_)), message) => {
                let operation = self.anti_entropy.on_answer(cx, operation, responder, message);
                self.on_comparison_finished(cx);
                operation
            }
            // Ignore a response of the wrong type: it is forged, or the peer has a bug.
            (operation, _) => Some(operation),
        };
        cx.wait(id, operation);
    }

    /// Fires an operation's timer.
    fn on_timer<T: Table>(
        &mut self,
        cx: &mut Context<'_, T>,
        id: OperationId,
        operation: Operation,
    ) {
        let operation = match operation {
            Operation::Batch(op) => op.on_timer(cx).map(Operation::Batch),
            Operation::LoggedBatch(op) => op.on_timer(cx).map(Operation::LoggedBatch),
            Operation::LogRecovery(op) => return op.ask(cx),
            Operation::Forward(op) => op.on_timer(cx).map(Operation::Forward),
            Operation::Write(op) => op.on_timer(cx).map(Operation::Write),
            Operation::Read(op) => op.on_timer(cx).map(Operation::Read),
            Operation::Gather(op) => return op.on_timer(cx),
            Operation::Scan(op) => op.on_timer(cx).map(Operation::Scan),
            Operation::Count(op) => op.on_timer(cx).map(Operation::Count),
            Operation::Define(op) => return op.on_timer(cx),
            Operation::Partitioning(op) => op.on_timer(cx).map(Operation::Partitioning),
            Operation::Propagation(op) => op.on_timer(cx).map(Operation::Propagation),
            Operation::Conversion(op) => return op.on_timer(cx),
            Operation::Explain(op) => op.on_timer(cx).map(explaining),
            Operation::VerifyClocks(op) => op.on_timer(cx).map(Operation::VerifyClocks),
            Operation::VerifyKeys(op) => op.on_timer(cx).map(Operation::VerifyKeys),
            Operation::Outcome(op) => op.on_timer(cx).map(inquiring),
            Operation::Search(op) => self.observers.with(cx, |cx, it| op.resume(cx, &mut it.feed)),
            Operation::Changes(op) => {
                self.observers.with(cx, |cx, it| op.resume(cx, &mut it.journal))
            }
            Operation::Redis(op) => op.on_timer(cx, &mut self.redis),
            Operation::Push(op) => op.on_timer(cx, &mut self.anti_entropy).map(Operation::Push),
            Operation::KeyCompare(op) => {
                op.on_timer(cx, &mut self.anti_entropy).map(Operation::KeyCompare)
            }
            Operation::Handoff(op) => op.on_timer(cx, &mut self.hints).map(Operation::Handoff),
        };
        cx.wait(id, operation);
    }

    /// Tells an operation that the set of reachable nodes may have changed.
    fn on_view_change<T: Table>(&mut self, cx: &mut Context<'_, T>, id: OperationId) {
        let Some(operation) = cx.operations.take(id) else { return };
        let operation = match operation {
            Operation::Batch(op) => op.on_view_change(cx).map(Operation::Batch),
            // Their sub-operations are notified directly.
            Operation::LoggedBatch(_) | Operation::LogRecovery(_) | Operation::Propagation(_) => {
                Some(operation)
            }
            Operation::Forward(op) => op.on_view_change(cx).map(Operation::Forward),
            Operation::Write(op) => op.on_view_change(cx).map(Operation::Write),
            Operation::Read(op) => op.on_view_change(cx).map(Operation::Read),
            Operation::Gather(op) => return op.advance(cx),
            Operation::Scan(op) => op.on_view_change(cx).map(Operation::Scan),
            Operation::Count(op) => op.on_view_change(cx).map(Operation::Count),
            Operation::Define(op) => op.on_view_change(cx).map(Operation::Define),
            Operation::Partitioning(op) => op.advance(cx).map(Operation::Partitioning),
            Operation::Conversion(op) => {
                op.is_current(cx.view).then_some(Operation::Conversion(op))
            }
            Operation::Explain(op) => op.on_view_change(cx).map(explaining),
            Operation::VerifyClocks(op) => op.on_view_change(cx).map(Operation::VerifyClocks),
            Operation::VerifyKeys(op) => op.on_view_change(cx).map(Operation::VerifyKeys),
            Operation::Outcome(op) => op.on_view_change(cx).map(inquiring),
            Operation::Search(op) => self.observers.with(cx, |cx, it| op.resume(cx, &mut it.feed)),
            Operation::Changes(op) => {
                self.observers.with(cx, |cx, it| op.resume(cx, &mut it.journal))
            }
            Operation::Redis(op) => op.on_view_change(cx),
            Operation::Push(op) => {
                op.on_view_change(cx, &mut self.anti_entropy).map(Operation::Push)
            }
            Operation::KeyCompare(op) => {
                op.on_view_change(cx, &mut self.anti_entropy).map(Operation::KeyCompare)
            }
            Operation::Handoff(op) => {
                op.on_view_change(cx, &mut self.hints).map(Operation::Handoff)
            }
        };
        cx.wait(id, operation);
    }

    /// Called when a view brings a new ring epoch, before any message of that epoch is handled.
    /// Operations in flight go on with the new replica sets.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others count no quorum")]
    fn on_ring_change<T: Table>(&mut self, cx: &mut Context<'_, T>) {
        for id in cx.operations.ids() {
            let Some(operation) = cx.operations.take(id) else { continue };
            match operation {
                Operation::Write(op) => op.on_ring_change(cx),
                Operation::Batch(op) => op.on_ring_change(cx),
                Operation::Read(op) => op.on_ring_change(cx),
                Operation::Gather(op) => op.begin_round(cx),
                Operation::Scan(op) => op.on_ring_change(cx),
                Operation::Count(op) => op.on_ring_change(cx),
                Operation::Forward(mut op) => {
                    op.on_ring_change(cx.view);
                    cx.wait(id, Some(Operation::Forward(op)));
                }
                Operation::Outcome(mut op) => {
                    op.on_ring_change(cx.view);
                    cx.wait(id, Some(Operation::Outcome(op)));
                }
                Operation::KeyCompare(op) => op.abandon(cx, &mut self.anti_entropy),
                other => cx.wait(id, Some(other)),
            }
        }
    }

    /// Passes on the result of a key comparison that has just ended, and starts the next ones.
    fn on_comparison_finished<T: Table>(&mut self, cx: &mut Context<'_, T>) {
        let Some(finished) = self.anti_entropy.take_finished() else { return };
        self.ownership.report_rebuilt(cx);
        if let Some(sources) = finished.sources {
            self.ownership.on_keys_copied(cx, finished.partition, &sources);
            self.ring.on_keys_copied(cx, finished.partition, &sources);
        }
        self.anti_entropy.start_comparisons(cx, &self.ring);
    }
}

/// Handles a response to a finished operation. Only a granted lock needs action: the batch's
/// `Release` overtook its `Hold`, so the lock must be released again.
fn on_stray_answer<T: Table>(
    cx: &mut Context<'_, T>,
    from: NodeId,
    id: OperationId,
    message: &Message,
) {
    if let Message::Held { partition, refusal: None, .. } = *message
        && cx.view.is_me(from)
    {
        let batch = cx.operations.call(id, 0).0;
        cx.send_local(Seq(0), Message::Release { partition, batch });
    }
}

fn explaining(operation: ExplainOp) -> Operation {
    Operation::Explain(Box::new(operation))
}

fn inquiring(operation: OutcomeOp) -> Operation {
    Operation::Outcome(Box::new(operation))
}
