//! Routes responses, timers and view changes to the operations in flight.

use std::any::TypeId;

use super::inputs::Features;
use crate::causality::NodeId;
use crate::marks::sometimes;
use crate::shard::calls::operations::AnyOperation;
use crate::shard::calls::{Context, Event, OperationId, Responder};
use crate::shard::features::flush::UnfinishedFlushes;
use crate::shard::features::freshness::Reporter;
use crate::shard::features::{IndexFeed, Journal, Redis};
use crate::shard::protocol::{CallId, Message, Seq, Verdict};
use crate::shard::replication::dedup::old_ids;
use crate::shard::replication::{AntiEntropy, ContentCheck, Hints};

impl Features {
    /// Routes a response to its operation. Responses to finished operations are dropped.
    pub(super) fn on_answer(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        call: CallId,
        message: Message,
    ) {
        let (id, index) = OperationId::of_call(call);
        let Some(operation) = cx.operations.take(id) else {
            sometimes!("a response arrived for a finished operation");
            if matches!(message, Message::ReplicateAck { refusal: None, .. }) {
                self.anti_entropy.backlogs.on_late_ack(from, id, cx.now.mono);
            }
            return on_stray_answer(cx, from, id, &message);
        };
        let is_anti_entropy = operation.owner() == TypeId::of::<AntiEntropy>();
        let responder = Responder { request_index: index.into(), from };
        self.resume(cx, id, operation, Event::Answer(responder, message));
        if is_anti_entropy {
            self.on_comparison_finished(cx);
        }
    }

    /// Gives an event to an operation, if that is still waiting.
    pub(super) fn notify(&mut self, cx: &mut Context<'_>, id: OperationId, event: Event) {
        if let Some(operation) = cx.operations.take(id) {
            self.resume(cx, id, operation, event);
        }
    }

    /// Gives an event to an operation, and lends it the feature that owns it.
    pub(super) fn resume(
        &mut self,
        cx: &mut Context<'_>,
        id: OperationId,
        operation: Box<dyn AnyOperation>,
        event: Event,
    ) {
        let owner = operation.owner();
        if owner == TypeId::of::<AntiEntropy>() {
            operation.resume(cx, id, &mut self.anti_entropy, event);
        } else if owner == TypeId::of::<Hints>() {
            operation.resume(cx, id, &mut self.hints, event);
        } else if owner == TypeId::of::<Redis>() {
            operation.resume(cx, id, &mut self.redis, event);
        } else if owner == TypeId::of::<Journal>() {
            self.observers
                .with(cx, |cx, observers| operation.resume(cx, id, &mut observers.journal, event));
        } else if owner == TypeId::of::<IndexFeed>() {
            self.observers
                .with(cx, |cx, observers| operation.resume(cx, id, &mut observers.feed, event));
        } else if owner == TypeId::of::<Reporter>() {
            operation.resume(cx, id, &mut self.reporter, event);
        } else if owner == TypeId::of::<ContentCheck>() {
            operation.resume(cx, id, &mut self.content_check, event);
        } else if owner == TypeId::of::<UnfinishedFlushes>() {
            operation.resume(cx, id, &mut self.flushes, event);
        } else {
            operation.resume(cx, id, &mut (), event);
        }
    }

    /// Passes on the result of a key comparison that has just ended, and starts the next ones.
    fn on_comparison_finished(&mut self, cx: &mut Context<'_>) {
        let Some(finished) = self.anti_entropy.take_finished() else { return };
        if finished.sources.is_some() {
            old_ids::store_gap(cx, finished.partition);
        }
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
fn on_stray_answer(cx: &mut Context<'_>, from: NodeId, id: OperationId, message: &Message) {
    if let Message::Held { partition, refusal: None, .. } = *message
        && cx.view.is_me(from)
    {
        let batch = cx.operations.call(id, 0).0;
        cx.send_local(Seq(0), Message::Release { partition, batch, verdict: Verdict::Refused });
    }
}
