//! A delete at `local` of a value that the log has written.
//!
//! On the plain path the delete could miss a write of the log that is under way, and that write
//! contains the old value. So the delete goes through the log, and stays in its site only if the
//! log does not answer. The log then refuses it after a deadline, so that a late attempt cannot
//! remove later writes.

use super::pre_read::{self, Asked};
use crate::api::deadline::Deadline;
use crate::api::{Attempt, Fault, Reply, Request};
use crate::causality::{Object, fill_from_siblings};
use crate::marks::sometimes;
use crate::shard::calls::log_requests::LocalDelete;
use crate::shard::calls::{Context, log_requests};
use crate::shard::protocol::Seq;
use crate::shard::replica::Seen;
use crate::shard::replication::dedup::late_writes::{
    LATE_MS, created_ms, delayed_since, may_be_done,
};
use crate::shard::view::{Path, Routing, plan_at_leader};
use crate::time::Now;

/// The most time that is kept for the plain path, in milliseconds.
const FALLBACK_MS: u32 = 700;

/// Sends a delete without a context to the log, if the log must and can order it. `found` is what
/// its pre-read has returned, or what this replica stores.
pub(super) fn goes_to_log(
    cx: &mut Context<'_>,
    routing: Routing,
    request: &Request,
    found: &Object,
) -> bool {
    let owned = cx.partitions.owned(routing.place.partition).expect("a leader owns the partition");
    // Only the log knows whether it has applied another attempt.
    let may_be_in_log = || {
        owned.clock().newest_log_actor().is_some()
            && (request.attempt == Attempt::Again
                || may_be_done(cx, request, &routing.place)
                || delayed_since(cx.own_now.unix_ms, request).is_some())
    };
    if plan_at_leader(request, cx.view, found, cx.now.unix_ms, may_be_in_log) == Path::Plain {
        return false;
    }
    let (mut found, left_ms) = (fill_from_siblings(found.clone()), request.left_ms);
    // A round that begins later may follow this very delete in the log.
    owned.mark_open_rounds(super::parts(&request.op).0.token, &mut found);
    let (request, deadline) = (Box::new(request.clone()), Deadline::after(cx.now.mono, left_ms));
    let delete = Box::new(LocalDelete { routing, request, found, deadline });
    log_requests::submit_local_delete(cx, delete, left_ms - FALLBACK_MS.min(left_ms / 2)).is_ok()
}

/// The versions that the delete removes if it falls back to the plain path. Naming a live value
/// makes the reply say that the key existed, even if the log has deleted it meanwhile without
/// confirming that.
pub(super) fn seen(found: &Object, unix_ms: u64) -> Seen {
    if found.live_winner(unix_ms).is_some() {
        Seen::These(found.dots().collect())
    } else {
        Seen::Upto(found.dots().collect())
    }
}

/// Passes on the reply of the log. A log that may have dropped the result of an earlier attempt
/// does not run the delete, so the site does, unless that could remove a later write.
pub(crate) fn on_reply(delete: LocalDelete, cx: &mut Context<'_>, reply: Reply) {
    let is_unknown = matches!(reply, Reply::Fault(Fault::OutcomeUnknown { .. }));
    if is_unknown && !may_have_found_later_write(&delete, cx.own_now) {
        fall_back(delete, cx);
    } else {
        cx.answer(delete.routing.origin, Seq(0), reply);
    }
}

/// Whether the delete arrived late enough to be a retry, and found a value that is newer than its
/// id.
fn may_have_found_later_write(delete: &LocalDelete, now: Now) -> bool {
    let left_ms = delete.deadline.left_ms(now.mono);
    let waited_ms = delete.request.left_ms.saturating_sub(left_ms);
    created_ms(&delete.request).is_none_or(|begun_ms| {
        now.unix_ms.saturating_sub(begun_ms) > u64::from(waited_ms + LATE_MS)
            && delete.found.entries.iter().any(|entry| begun_ms <= entry.hlc.unix_ms())
    })
}

/// Goes on after the log has failed. A leader that finds the delete too late while it still has
/// time has a faster clock, and is asked again.
pub(crate) fn on_failure(mut delete: LocalDelete, cx: &mut Context<'_>, fault: &Fault) {
    let left_ms = delete.deadline.left_ms(cx.now.mono);
    if !matches!(fault, Fault::TimedOut) || left_ms <= FALLBACK_MS {
        return fall_back(delete, cx);
    }
    let origin = delete.routing.origin;
    delete.request.left_ms = left_ms;
    if let Err(fault) = log_requests::resubmit_local_delete(cx, origin, *delete.request) {
        cx.fail(origin, fault);
    }
}

/// Deletes the versions that the delete had found, on the plain path.
fn fall_back(mut delete: LocalDelete, cx: &mut Context<'_>) {
    sometimes!("a delete stayed in its site because the log did not answer");
    delete.request.left_ms = delete.deadline.left_ms(cx.now.mono);
    pre_read::resume(cx, delete.routing, delete.request, Asked::Unordered(delete.found));
}
