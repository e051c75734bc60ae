//! Duplicate and delayed writes.
//!
//! When a write times out, its sender retries at another replica. The first replica may have been
//! paused, and may resume with the write queued ahead of everything that it missed: the
//! acknowledged second attempt, and any later overwrite or delete. Applying the write then would
//! resurrect its value. So if a write is old enough to have been retried, its leader first asks the
//! other replicas whether one of them has already applied it.

use super::outcome::OutcomeOp;
use crate::api::deadline::Deadline;
use crate::api::size::Size;
use crate::api::{Fault, Request};
use crate::bounds::Bound;
use crate::causality::{NodeId, Object};
use crate::limits::REPLICA_TIMEOUT_MS;
use crate::marks::sometimes;
use crate::shard::calls::latency::TIMEOUT_MS_MIN;
use crate::shard::calls::{Context, order};
use crate::shard::protocol::{Origin, unavailable};
use crate::shard::replication::write::forward::ForwardOp;
use crate::shard::replication::write::pre_read::Asked;
use crate::shard::replication::write::{
    Admission, convergent, may_succeed_elsewhere, parts, pre_read,
};
use crate::shard::view::{Demand, KeyPlacement, Quorum, Routing, ShardView};
use crate::time::{Hlc, Mono};

/// The age in milliseconds at which an answer about earlier attempts is stale. Clients wait twice
/// as long before retrying.
pub(crate) const LATE_MS: u32 = 1_000;

/// A late write that is waiting to hear whether another replica has applied it.
#[derive(Debug)]
pub(crate) struct LateWrite {
    pub(super) place: KeyPlacement,
    pub(super) request: Box<Request>,
    asked: Mono,
    /// The timestamp for the write, from before the other replicas were asked.
    hlc: Hlc,
    deadline: Deadline,
    /// Whether the other replicas are asked to fence the write's id, as the retry of a convergent
    /// write needs.
    pub(super) fences: bool,
}

/// Refuses a late EXPIRE that finds a value newer than itself in a partition whose Paxos log is
/// in use. An earlier attempt may have gone through the log, which replicas do not report, and
/// this one would then put its expiry on a value that was `written` after it was acknowledged.
pub(crate) fn check_late_expire(
    cx: &Context<'_>,
    place: &KeyPlacement,
    request: &Request,
    written: Hlc,
) -> Result<(), Fault> {
    let owned = cx.partitions.owned(place.partition);
    let has_log = owned.is_some_and(|owned| owned.clock().newest_log_actor().is_some());
    let is_older = created_ms(request).is_some_and(|created_ms| created_ms <= written.unix_ms());
    if has_log && is_older && may_be_done(cx, request, place) {
        return Err(cx.view.unavailable_here("received it late, after the value was replaced"));
    }
    Ok(())
}

/// Asks the other replicas whether one of them has already applied a late write.
pub(crate) fn check_other_replicas(
    cx: &mut Context<'_>,
    origin: Origin,
    place: KeyPlacement,
    request: &Request,
) -> Admission {
    let asked = cx.now.mono;
    let deadline = Deadline::after(asked, request.left_ms);
    let is_convergent = convergent::is_retry(request);
    if !is_convergent {
        cx.queues.block_clients(origin, parts(&request.op).0.token);
    }
    // A fence that cannot be completed would only keep later retries from the other replicas.
    let fences = is_convergent
        && cx.view.joint_replicas(place.partition).is_none()
        && place.replica_set.iter().all(|&node| cx.view.reaches(node))
        && request.request_id.is_some_and(|id| !cx.requests.may_have_forgotten(id));
    let (request, hlc) = (Box::new(request.clone()), cx.timestamp());
    let late = LateWrite { place, request, asked, hlc, deadline, fences };
    OutcomeOp::begin_for_late_write(cx, origin, late);
    Admission::Asking
}

/// Forwards a write that this replica cannot coordinate after all, or fails it if no other can.
pub(crate) fn fail_or_forward(
    cx: &mut Context<'_>,
    Routing { origin, place }: Routing,
    request: Box<Request>,
    fault: Fault,
) {
    let one = Quorum::new(cx.view, Demand::of_write(&request).one(), &place.replica_set);
    let left = order::peers(cx.view, one);
    let is_of_client = matches!(origin, Origin::Client(_));
    if is_of_client && may_succeed_elsewhere(&fault) && !left.is_empty() {
        return ForwardOp::begin(cx, origin, place, request, 1, left);
    }
    cx.fail(origin, if is_of_client { convergent::final_fault(&request, fault) } else { fault });
}

/// Hands over a write that another replica has already applied, since that one knows the reply.
pub(crate) fn forward_applied(cx: &mut Context<'_>, routing: Routing, request: Box<Request>) {
    sometimes!("a late write had been applied by another replica");
    let request_id = request.request_id.expect("a write that is known has an id");
    let fault = Fault::RequestIdRefused { request_id };
    fail_or_forward(cx, routing, request, fault);
}

/// Whether a write is old enough that another replica may have applied it unknown to this one.
pub(crate) fn may_be_done(cx: &Context<'_>, request: &Request, place: &KeyPlacement) -> bool {
    let is_late = created_ms(request).is_some_and(|created_ms| {
        cx.own_now.unix_ms > created_ms.saturating_add(Bound::LateWriteMs.get())
    });
    is_late && answers_needed(cx.view, request, place) > 0
}

/// When a write's request id was made, in Unix milliseconds, if the id tells.
pub(crate) fn created_ms(request: &Request) -> Option<u64> {
    request.request_id?.created_ms()
}

/// How many other replicas must confirm that they have not applied a write: enough to intersect
/// every majority.
fn answers_needed(view: &ShardView, request: &Request, place: &KeyPlacement) -> usize {
    let majority = earlier_majority(view, request, &place.replica_set);
    majority.members().count().saturating_sub(majority.size())
}

/// The majority that holds an earlier attempt, if one was acknowledged.
fn earlier_majority<'a>(
    view: &'a ShardView,
    request: &Request,
    replicas: &'a [NodeId],
) -> Quorum<'a> {
    let demand = Demand::of_write(request);
    if demand.is_local() { Quorum::new(view, demand, replicas) } else { Quorum::majority(replicas) }
}

impl LateWrite {
    /// The replicas to ask. An attempt of a convergent write may be in any site, unacknowledged.
    pub(crate) fn others(&self, view: &ShardView) -> Vec<NodeId> {
        let majority = earlier_majority(view, &self.request, &self.place.replica_set);
        let is_convergent = convergent::is_retry(&self.request);
        let asked =
            if is_convergent { Quorum::majority(&self.place.replica_set) } else { majority };
        asked.members().filter(|&node| !view.is_me(node)).collect()
    }

    /// Resumes the write, given whether another replica has applied it and how many have not.
    pub(crate) fn settle(
        mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        is_done: bool,
        answered: usize,
    ) {
        let (now, needed) = (cx.now.mono, answers_needed(cx.view, &self.request, &self.place));
        // After such a long wait, the responses are as stale as the write was.
        let is_old =
            self.deadline.has_passed(now) || now.ms_since(self.asked) >= u64::from(LATE_MS);
        self.request.left_ms = self.deadline.left_ms(now);
        let routing = Routing { origin, place: self.place };
        if convergent::is_retry(&self.request) {
            return self.settle_convergent(cx, routing, is_done, answered);
        }
        if !is_old && !is_done && answered >= needed {
            sometimes!("a late write was applied after no replica reported it");
            let (asked, hlc) = (Asked::EarlierAttempts, Some(self.hlc));
            return pre_read::resume_at(cx, routing, self.request, asked, hlc);
        }
        // The write's size has made it late, and the answers wait behind other large values.
        if !is_done
            && now.ms_since(self.asked) >= REPLICA_TIMEOUT_MS
            && self.request.left_ms > LATE_MS
            && Size::of(&self.request.op).is_large()
        {
            self.asked = now;
            return OutcomeOp::begin_for_late_write(cx, origin, self);
        }
        let token = parts(&self.request.op).0.token;
        if is_old {
            cx.fail(origin, Fault::TimedOut);
        } else if is_done {
            forward_applied(cx, routing, self.request);
        } else {
            let why = String::from(
                "the write arrived late, and another replica may already have applied it",
            );
            cx.fail(origin, unavailable(needed, answered, &[why]));
        }
        cx.queues.unblock_clients(origin, token);
    }

    /// Like `settle`, for the retry of a convergent write, which every other replica must have
    /// `fenced`.
    fn settle_convergent(
        self,
        cx: &mut Context<'_>,
        routing: Routing,
        is_done: bool,
        fenced: usize,
    ) {
        if is_done && self.request.left_ms > 0 {
            forward_applied(cx, routing, self.request);
        } else if self.fences && fenced + 1 == self.place.replica_set.len() {
            sometimes!("the retry of a convergent write was applied behind a fence");
            pre_read::resume(cx, routing, self.request, Asked::EarlierAttempts);
        } else {
            let id = self.request.request_id.expect("a retry has an id");
            cx.fail(routing.origin, convergent::unsettled(id));
        }
    }
}

/// The timestamp for a forwarded write. A long-delayed write is backdated so that it cannot hide
/// later writes that its leader has not seen. A write that arrives before any retry could have
/// started gets the current time, because clocks differ.
pub(crate) fn dated(now: Hlc, unix_ms: u64, request: &Request, stored: &Object) -> Hlc {
    let Some(created_ms) = delayed_since(unix_ms, request) else { return now };
    let held = stored.entries.iter().map(|entry| entry.hlc.0 + 1).max().unwrap_or(0);
    now.min(Hlc::from_unix_ms(created_ms + 1).max(Hlc(held)))
}

/// When a forwarded write began, if its coordinator may have retried it elsewhere by `unix_ms`.
pub(crate) fn delayed_since(unix_ms: u64, request: &Request) -> Option<u64> {
    let created_ms = request.request_id?.unix_ms_of_node()?;
    (unix_ms.saturating_sub(created_ms) >= TIMEOUT_MS_MIN).then_some(created_ms)
}

/// Whether the coordinator of a write may have retried it elsewhere by `unix_ms`.
///
/// A client's clock can be wrong by any amount, so it never dates a write. A forwarded write with a
/// client's id counts as delayed unless that id shows the current time.
pub(crate) fn may_be_delayed(unix_ms: u64, origin: Origin, request: &Request) -> bool {
    let is_current = |created_ms: u64| unix_ms.abs_diff(created_ms) < TIMEOUT_MS_MIN;
    match request.request_id {
        Some(id) if id.is_given() => {
            matches!(origin, Origin::Peer { .. }) && !id.unix_ms().is_some_and(is_current)
        }
        Some(_) => delayed_since(unix_ms, request).is_some(),
        None => false,
    }
}
