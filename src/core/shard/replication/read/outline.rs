//! Reads that show no value, such as those of EXISTS, TTL and TYPE.
//!
//! The replicas answer with outlines: objects without their payloads. If they agree, that is the
//! result. An outline must never be stored, so a read that has anything to repair or to copy starts
//! again as an ordinary one.

use super::{Answer, ReadOp, is_unknown};
use crate::api::{Request, Variation};
use crate::marks::sometimes;
use crate::ordering::OrderBy;
use crate::planted::{Bug, planted};
use crate::shard::calls::{CallState, Context, Next, order};
use crate::shard::replication::serve::OUTLINE_ONLY;
use crate::shard::view::ShardView;

/// The `full_up_to` for the replica whose answer a request is shown.
#[inline]
pub(super) fn wanted_bytes(view: &ShardView, request: &Request) -> u32 {
    let suffices =
        matches!(request.variation, Some(Variation::WithoutValues | Variation::BeforeWrite))
            && !request.op.bucket().is_some_and(|bucket| view.is_convergent(bucket));
    if suffices { OUTLINE_ONLY } else { u32::MAX }
}

impl ReadOp {
    /// Resolves a quorum of outlines.
    pub(super) fn resolve_outlines(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let must_copy =
            self.consistency.is_strict && cx.view.joint_replicas(self.place.partition).is_some();
        let mut agreed = self.first_object().filter(|&first| self.agrees(first));
        if planted(Bug::OutlinesNotCompared) {
            agreed = self.first_object();
        }
        if let Some(first) = agreed
            && self.knows_enough()
            && self.count(is_unknown) == 0
            && !must_copy
            && let CallState::Answered(Answer::Object(object)) = &mut self.replicas[first].state
        {
            sometimes!("a quorum read needed no value");
            let object = std::mem::take(object);
            return self.show(cx, object);
        }
        self.restart_with_values(cx)
    }

    pub(super) fn restart_with_values(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        self.wants_outlines = false;
        // The replicas that have just answered come first, so that a silent one is not awaited
        // twice.
        let mut nodes = order::nearest(cx.view, self.quorum(cx.view));
        nodes.order_by_key(|&node| !self.replicas.has_answered(node));
        self.restart(cx, nodes)
    }
}
