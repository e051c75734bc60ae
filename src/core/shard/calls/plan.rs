//! Which requests go through the consensus log.

use super::context::Context;
use crate::api::{Consistency, Expiry, Op, Request, WriteContext};
use crate::cluster::Layout;
use crate::planted::{Bug, ExtraBug, planted};
use crate::shard::replica::requests::identity;
use crate::shard::view::{Demand, KeyPlacement, Quorum, ShardView};

/// The same for a read or a delete that another request makes on its own behalf.
pub(crate) fn uses_log(cx: &Context<'_>, request: &Request) -> bool {
    requires_log(cx.view, request) || is_ordered_change(cx, request)
}

/// Whether a request is a delete without a context or an EXPIRE that the log must order.
pub(crate) fn is_ordered_change(cx: &Context<'_>, request: &Request) -> bool {
    matches!(request.op, Op::Delete { context: WriteContext::Known, .. } | Op::Expire { .. })
        && changes_through_log(cx, request)
}

/// Whether a request needs the log even on the only replica of its partition.
pub(crate) fn requires_log(view: &ShardView, request: &Request) -> bool {
    let has_primary = view.has_primary();
    let is_linearizable = || request.op.bucket().is_some_and(|it| view.is_linearizable(it));
    match &request.op {
        Op::Conditional(_) => true,
        Op::Get { .. } => has_primary && request.level != Consistency::One || is_linearizable(),
        Op::Put { context, .. } | Op::Delete { context, .. } => {
            has_primary
                || is_linearizable()
                || request.previous && prefers_log(view, request, context)
        }
        Op::Expire { .. } | Op::Batch { .. } => has_primary || is_linearizable(),
        Op::Scan(_) | Op::Count { .. } | Op::Conflicts { .. } => {
            has_primary && request.level != Consistency::One
        }
        Op::Outcome { .. } => has_primary,
        Op::Search(search) => has_primary && search.fresh && request.level != Consistency::One,
        Op::Explain { .. } | Op::Verify { .. } | Op::Define(_) => false,
    }
}

/// Whether a request is a delete or EXPIRE that needs a majority anyway, and must be ordered
/// with the conditional writes of its key.
pub(super) fn changes_through_log(cx: &Context<'_>, request: &Request) -> bool {
    let (Op::Delete { key, .. } | Op::Expire { key, .. }) = &request.op else { return false };
    let Ok(place) = cx.view.place(key) else { return false };

    cx.view.orders_writes(key)
        && !stays_in_site(request)
        && Quorum::of_read(cx.view, request, &place.replica_set).is_ok_and(Quorum::is_majority)
        && Quorum::of_write(cx.view, request, &place.replica_set).is_ok_and(Quorum::is_majority)
        && !cx.requests.has_plain_record(key.token, identity(request))
        && !planted(ExtraBug::DeleteBypassesLog)
        && !planted(Bug::DeletedUnheard)
}

/// Whether a delete or a change of expiry is at `local`, and so must not wait for other sites.
fn stays_in_site(request: &Request) -> bool {
    request.consistency() == Consistency::Local && !planted(ExtraBug::LocalDeleteUsesLog)
}

/// Whether a SET must be ordered by the log because of its expiry: it keeps the TTL of the old
/// value, or it has already expired and is a delete.
pub(crate) fn expiry_needs_log(cx: &Context<'_>, request: &Request) -> bool {
    let Op::Put { key, expiry, context, .. } = &request.op else { return false };

    (*expiry == Expiry::Kept || matches!(expiry, Expiry::At(ms) if *ms <= cx.now.unix_ms))
        && *context == WriteContext::Known
        && cx.view.orders_writes(key)
        && !stays_in_site(request)
        && prefers_log(cx.view, request, context)
        && !cx.requests.has_plain_record(key.token, identity(request))
}

/// Whether a write that depends on the old value needs a majority anyway. Otherwise it stays on
/// the plain path. So does a write with a context token, which may leave siblings.
fn prefers_log(view: &ShardView, request: &Request, context: &WriteContext) -> bool {
    if request.level == Consistency::One
        || matches!(context, WriteContext::Token(_))
        || !view.layout().is_some_and(Layout::has_level_2)
    {
        return false;
    }
    let Some(Ok(KeyPlacement { replica_set, .. })) = request.op.key().map(|key| view.place(key))
    else {
        return false;
    };
    let majority = Quorum::majority(&replica_set);
    let is_majority =
        |number: Option<u8>| number.is_none_or(|it| usize::from(it) >= majority.size());
    let (r, w) = (request.r, request.w);
    let reads_majority = matches!(request.op, Op::Delete { .. }) && is_majority(r);
    // At `local` the plain path would succeed, and two sites could take the same old value.
    let is_local = Demand::of_write(request).is_local();
    is_majority(w) && (reads_majority || is_local || majority.is_reachable(view))
}

/// Whether the plain path could still acknowledge a `SET ... GET` with the help of hints.
pub(crate) fn may_fall_back(view: &ShardView, request: &Request) -> bool {
    let Op::Put { key, .. } = &request.op else { return false };
    request.level == Consistency::Sloppy
        && !view.has_primary()
        && !view.is_linearizable(key.bucket)
        && view.place(key).is_ok_and(|place| view.has_fallbacks(&place.replica_set))
}
