//! Writes whose request ids are older than a replica's memory (`replica/forgotten.rs`).
//!
//! Such a write may have been applied and overwritten. Another replica may still remember it, so
//! the write is forwarded, and its outcome is unknown if none does. A first attempt is no
//! exception, because it may have waited in a paused node while its retry was acknowledged.
//!
//! The replay of a logged batch is applied at any age, or the batch would stay half written.

use crate::api::{Fault, RequestId, Subcode};
use crate::causality::Object;
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::Context;
use crate::shard::replica::{FencedRequest, Record};
use crate::time::Now;

/// Tells the table of request ids what it may lack after a start, a loss of data or a ring change.
pub(crate) fn note_gaps(cx: &mut Context<'_>, is_lost: bool, is_new_ring: bool) {
    if is_lost || is_new_ring {
        for owned in cx.partitions.iter().filter(|owned| owned.is_rebuilding()) {
            cx.requests.forgotten.on_copy(owned.id(), cx.now.mono);
        }
    }
    let newest = cx.requests.recover(cx.own_now);
    cx.clocks.hybrid.observe(newest, cx.own_now);
    if is_lost {
        let latest = cx.clocks.hybrid.tick(cx.own_now);
        cx.requests.mark_gaps(cx.own_now, latest);
    }
}

/// Stores the date of a partition's copy, so that a restart knows which ids it may lack.
pub(crate) fn store_gap(cx: &mut Context<'_>, id: PartitionId) {
    let Some(layout) = cx.view.layout() else { return };
    let (token, _) = id.tokens(layout.partitions);
    let Some((key, former)) = cx.requests.forgotten.key_of_copy(id, token, cx.own_now) else {
        return;
    };
    cx.partitions.store_local(cx.table, Record::without_event(key, id, FencedRequest::presence()));
    if let Some(former) = former {
        cx.partitions.store_local(cx.table, Record::without_event(former, id, Object::default()));
    }
}

/// Whether this replica may have applied a write under an id that it does not know.
pub(crate) fn is_too_old(cx: &Context<'_>, partition: PartitionId, id: RequestId) -> bool {
    if planted(Bug::ForgottenIdIsNew) {
        return false;
    }
    // Within a coordinator's failover, retry markers tell the attempts apart.
    if !id.is_given() && !cx.clocks.lateness(cx.own_now).is_late(id) {
        return false;
    }
    let now = Now { unix_ms: cx.own_now.unix_ms.min(cx.now.unix_ms), ..cx.now };
    let forgotten = &cx.requests.forgotten;
    forgotten.covers(id, now)
        || forgotten.predates_copy(id, partition, now) && cx.clocks.lateness(now).is_late(id)
}

/// Fails if this replica must not lead a write whose id it does not know.
pub(crate) fn check(cx: &Context<'_>, partition: PartitionId, id: RequestId) -> Result<(), Fault> {
    if !is_too_old(cx, partition, id) {
        return Ok(());
    }
    sometimes!("a request id was too old to lead its write");
    Err(unknown(id))
}

/// Whether a key still holds this value from this request, so that a retry writes nothing.
pub(crate) fn holds_attempt(held: &Object, id: RequestId, value: Option<&bytes::Bytes>) -> bool {
    held.entries.iter().any(|entry| entry.rid == id.mark() && Some(&entry.payload) == value)
}

/// The reply of a replica that has applied nothing, and cannot rule out an earlier attempt.
pub(crate) fn unknown(request_id: RequestId) -> Fault {
    Fault::OutcomeUnknown { request_id, detail: Subcode::IdTooOld.to_string() }
}

/// Whether a fault is that reply.
pub(crate) fn is_unknown(fault: &Fault) -> bool {
    matches!(fault, Fault::OutcomeUnknown { detail, .. } if Subcode::IdTooOld.is_in(detail))
}
