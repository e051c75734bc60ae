//! Decides how the leader of a write learns of the versions that only other replicas hold.
//!
//! | write | inquiry |
//! | --- | --- |
//! | `EXPIRE`; a delete without a context | reads at its level, and other requests wait |
//! | a deferred SET that is being handed over | none |
//! | in a convergent bucket, without a context | reads at its level; at `sloppy` that may fail |
//! | a SET at `strict` without a context | tentative if it can be; or else it reads a majority |
//! | another SET that has a TTL, returns the old value or may be a repeat | tries that read |
//! | any other write | none |
//!
//! The first kind acts on the current value. Without its read, a value that was replaced elsewhere
//! would return with a new expiry, and one that has not arrived here would outlive its deletion.
//!
//! A SET with a TTL must replace what it has missed, which would otherwise stay as a losing sibling
//! and reappear when the new value expires. So must a SET at `strict` where losers are visible.
//!
//! A SET with a request id is never tentative, because another leader may repeat it. At `local`,
//! every read asks a majority of the leader's site.

use super::tentative;
use crate::api::convergent::Edit;
use crate::api::{Attempt, Consistency, ConvergentWrite, Expiry, Fault, Op, Request, WriteContext};
use crate::planted::{Bug, planted};
use crate::shard::calls::Context;
use crate::shard::replication::dedup::late_writes::may_be_delayed;
use crate::shard::replication::write::pre_read::{majority_for, replaces_siblings};
use crate::shard::view::{Demand, Quorum, Routing};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Inquiry {
    None,
    /// The peers check the write when they get it (`tentative.rs`).
    Tentative,
    /// A pre-read, without which the write goes ahead.
    Optional,
    /// A pre-read, without which the write is refused.
    Required,
    /// Like `Required`, and other requests for the key wait at this shard meanwhile.
    Exclusive,
}

impl Inquiry {
    /// The inquiry of a write. `keeps_losers` says whether its concurrent values stay visible.
    #[inline]
    pub(super) fn of(
        cx: &Context<'_>,
        request: &Request,
        routing: &Routing,
        keeps_losers: bool,
    ) -> Result<Self, Fault> {
        let (key, _, context) = super::parts(&request.op);
        let read_quorum = || Quorum::of_read(cx.view, request, &routing.place.replica_set);
        let is_blind = *context == WriteContext::Known;
        Ok(if matches!(request.op, Op::Expire { .. }) {
            Self::Exclusive
        } else if matches!(request.op, Op::Delete { .. }) {
            let reads = is_blind && read_quorum()?.size() > 1 && !planted(Bug::DeletedUnheard);
            if reads { Self::Exclusive } else { Self::None }
        } else if matches!(context, WriteContext::Deferred(_)) {
            Self::None
        } else if cx.view.is_convergent(key.bucket) {
            let (quorum, inquiry) = (read_quorum()?, Self::of_convergent(request));
            let reads = is_blind
                && quorum.size() > 1
                && (inquiry == Self::Required || quorum.is_reachable(cx.view))
                && !planted(Bug::ConvergentWriteReadsNothing);
            if reads { inquiry } else { Self::None }
        } else if matches!(request.op, Op::Put { .. }) && routing.place.replica_set.len() > 1 {
            Self::of_set(cx, request, routing, keeps_losers)?
        } else {
            Self::None
        })
    }

    /// What a failed read means for a write to a convergent bucket.
    pub(crate) fn of_convergent(request: &Request) -> Self {
        let edit = ConvergentWrite::of(&request.op).map(|write| &write.edit);
        let may_fail = Demand::of_write(request).allows_hints()
            && !edit.is_some_and(|edit| edit.steps().iter().any(Edit::is_removal));
        if may_fail { Self::Optional } else { Self::Required }
    }

    #[inline]
    fn of_set(
        cx: &Context<'_>,
        request: &Request,
        Routing { origin, place }: &Routing,
        keeps_losers: bool,
    ) -> Result<Self, Fault> {
        let (key, _, context) = super::parts(&request.op);
        let replicas = &place.replica_set;
        let is_majority = Quorum::of_write(cx.view, request, replicas)?.is_majority();
        let is_strict = is_majority && request.level == Consistency::Strict;
        let expires = request.op.expiry() != Expiry::Never && !planted(Bug::OverwrittenReturns);
        let may_be_repeated = || {
            may_be_delayed(cx.own_now.unix_ms, *origin, request)
                || request.attempt == Attempt::Again
                    && request.request_id.is_some_and(|id| !id.is_given())
        };
        let needs_versions = if keeps_losers {
            *context == WriteContext::Known && replaces_siblings(cx.view, request, key)
        } else {
            expires
                || request.previous
                || is_majority && may_be_repeated() && cx.view.orders_writes(key)
        };
        // Of two replicas, each has every write that a majority has.
        let must_win = is_strict
            && !keeps_losers
            && replicas.len() > 2
            && cx.view.orders_writes(key)
            && !planted(Bug::SetTrustsOwnClock);
        let may_be_tentative = || {
            request.request_id.is_none()
                && request.op.expiry() == Expiry::Never
                && tentative::is_possible(cx, place, key.token)
        };
        let majority = || Quorum::new(cx.view, majority_for(request), replicas);
        Ok(if must_win && !needs_versions && may_be_tentative() {
            Self::Tentative
        } else if must_win || needs_versions && is_strict {
            Self::Required
        } else if needs_versions && majority().size() > 1 && majority().is_reachable(cx.view) {
            Self::Optional
        } else {
            Self::None
        })
    }

    /// Whether the leader reads other replicas before it stores the write.
    pub(super) fn is_pre_read(self) -> bool {
        matches!(self, Self::Optional | Self::Required | Self::Exclusive)
    }
}
