//! Retries of a key that has no room for another retry marker (`causality/retry.rs`).
//!
//! A marker stands in for the replicas that a retry has not reached. So a retry without one is
//! acknowledged only by all replicas. One that holds another attempt then adds the marker itself.
//! Weaker levels than `quorum`, and ids without a date, keep their availability instead.

use crate::api::{Attempt, BatchKind, Consistency, Op, Request, RequestId};
use crate::causality::Object;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::view::Demand;

/// Whether the acknowledgement of a write promises that no other attempt outlives a later delete.
pub(crate) fn needs_marker(request: &Request) -> bool {
    if planted(Bug::RetryWithoutMarker) {
        return false;
    }
    request.attempt == Attempt::Again
        && request.request_id.and_then(RequestId::created_ms).is_some()
        && !matches!(request.op, Op::Delete { .. } | Op::Batch { kind: BatchKind::Replay(_), .. })
        && request.w.is_none()
        && matches!(request.level, Consistency::Quorum | Consistency::Strict | Consistency::Each)
}

/// The replicas that such a write of `object` needs, if they are more than its level asks for.
pub(crate) fn demand(object: &Object) -> Option<Demand> {
    let is_full = !object.ctx.has_room_for_marker();
    sometimes!("a retry needed every replica because its key was full of markers", is_full);
    is_full.then_some(Demand::at(Consistency::All))
}
