//! Duplicate and delayed writes.
//!
//! When a write times out, its sender retries at another replica. The first replica may have been
//! paused, and may resume with the write queued ahead of everything that it missed: the
//! acknowledged second attempt, and any later overwrite or delete. Applying the write then would
//! resurrect its value. So if a write is old enough to have been retried, its leader first asks the
//! other replicas whether one of them has already applied it.

use super::requests::{Named, Tried};
use crate::api::{Fault, Level, Request};
use crate::causality::Object;
use crate::hash::Token;
use crate::limits::MEMBER_PATIENCE_MS;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::batch::log::BATCH_LOG_BUCKET;
use crate::shard::coordinator::{KeyPlacement, rest_ms, unavailable};
use crate::shard::dedup::outcome::Inquiry;
use crate::shard::dispatch::latency::PATIENCE_MS_MIN;
use crate::shard::message::CallId;
use crate::shard::write::pre_read::Asked;
use crate::shard::write::{Led, may_succeed_elsewhere, parts};
use crate::shard::{Origin, ReplicaSet, Shard, Stamp, StepContext, Table};
use crate::time::{Hlc, Mono, Now};

/// The age in milliseconds at which a write may also have been sent to another replica. Clients
/// wait twice as long before retrying, and their clocks may be slightly ahead.
pub(in crate::shard) const LATE_MS: u32 = 1_000;

/// A late write that is waiting to hear whether another replica has applied it.
#[derive(Debug)]
pub(in crate::shard) struct LateWrite {
    place: KeyPlacement,
    request: Box<Request>,
    asked: Mono,
    deadline: Mono,
}

impl Shard {
    /// Refuses a write whose id belongs to another request or is fenced.
    pub(in crate::shard) fn check_named(
        &self,
        token: Token,
        named: Option<Named>,
    ) -> Result<(), Fault> {
        let Some(named) = named else { return Ok(()) };
        match self.dedup.requests.tried(token, named) {
            Tried::Never | Tried::Done(_) => Ok(()),
            Tried::Other => {
                sometimes!("an id came a second time for another request");
                Err(Fault::RequestIdReused { request_id: named.id })
            }
            Tried::Refused => {
                sometimes!("a write came after its outcome had been asked for");
                Err(Fault::RequestIdRefused { request_id: named.id })
            }
        }
    }

    /// Whether this shard remembers a plain write under the id: an earlier attempt, or another
    /// request.
    pub(in crate::shard) fn has_plain_record(&self, token: Token, named: Option<Named>) -> bool {
        let tried = named.map(|named| self.dedup.requests.tried(token, named));
        matches!(tried, Some(Tried::Done(_) | Tried::Other))
    }

    /// The idempotency record of an earlier attempt of this write, if any.
    pub(in crate::shard) fn done(&self, token: Token, named: Option<Named>) -> Option<Stamp> {
        if planted(Bug::RetryMakesASibling) {
            return None;
        }
        match self.dedup.requests.tried(token, named?) {
            Tried::Done(stamp) => Some(stamp),
            Tried::Never | Tried::Other | Tried::Refused => None,
        }
    }

    /// Refuses a late EXPIRE that finds a value newer than itself in a partition whose Paxos log is
    /// in use. An earlier attempt may have gone through the log, which replicas do not report, and
    /// this one would then put its expiry on a value that was `written` after it was acknowledged.
    pub(in crate::shard) fn check_late_expire(
        &self,
        now: Now,
        place: &KeyPlacement,
        named: Option<Named>,
        written: Hlc,
    ) -> Result<(), Fault> {
        let owned = self.partitions.owned(place.partition);
        let has_log = owned.is_some_and(|owned| owned.clock().newest_log_actor().is_some());
        let is_older = made_ms(named).is_some_and(|made_ms| made_ms <= written.unix_ms());
        if has_log && is_older && may_be_done(now, named, place) {
            return Err(self.unavailable_here("received it late, after the value was replaced"));
        }
        Ok(())
    }

    /// Asks the other replicas whether one of them has already applied a late write.
    pub(in crate::shard) fn begin_late<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        origin: Origin,
        place: KeyPlacement,
        request: &Request,
    ) -> Led {
        let asked = step.now.mono;
        let deadline = asked.plus_ms(u64::from(request.left_ms));
        self.hold_behind(origin, parts(&request.op).0.token);
        let late = LateWrite { place, request: Box::new(request.clone()), asked, deadline };
        self.inquire_of_others(step, origin, late);
        Led::Asking
    }

    /// Forwards a write that this replica cannot coordinate after all, or fails it if no other can.
    pub(in crate::shard) fn fail_or_pass_on<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        (origin, place): (Origin, KeyPlacement),
        request: Box<Request>,
        fault: Fault,
    ) {
        let me = self.me();
        let mut left = self.members_to_ask(&place.replica_set, &[]);
        left.retain(|&node| Some(node) != me);
        let is_of_client = matches!(origin, Origin::Client(_));
        if is_of_client && may_succeed_elsewhere(&fault) && !left.is_empty() {
            return self.forward(step, origin, place, request, 1, left);
        }
        self.fail(step, origin, fault);
    }

    /// Hands over a write that another replica has already applied, since that one knows the reply.
    pub(in crate::shard) fn leave_to_others<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        (origin, place): (Origin, KeyPlacement),
        request: Box<Request>,
    ) {
        sometimes!("a write that came late had been led by another member");
        let request_id = request.request_id.expect("a write that is known has an id");
        let fault = Fault::RequestIdRefused { request_id };
        self.fail_or_pass_on(step, (origin, place), request, fault);
    }
}

/// Whether a write is old enough that another replica may have applied it unknown to this one.
pub(in crate::shard) fn may_be_done(now: Now, named: Option<Named>, place: &KeyPlacement) -> bool {
    let is_late = made_ms(named)
        .is_some_and(|made_ms| now.unix_ms > made_ms.saturating_add(u64::from(LATE_MS)));
    is_late && answers_needed(place) > 0
}

/// When a write's request id was made, in Unix milliseconds, if the id tells.
fn made_ms(named: Option<Named>) -> Option<u64> {
    let id = named?.id;
    id.unix_ms().or_else(|| id.unix_ms_of_node())
}

/// How many other replicas must confirm that they have not applied a write: enough to intersect
/// every majority.
fn answers_needed(place: &KeyPlacement) -> usize {
    place.replica_set.len() - Level::Quorum.required(place.replica_set.len())
}

impl LateWrite {
    /// The replica set of the write's key.
    pub(in crate::shard) fn replica_set(&self) -> &ReplicaSet {
        &self.place.replica_set
    }

    /// The query to send to the other replicas.
    pub(in crate::shard) fn inquiry(&self) -> Inquiry {
        let patience_ms = u32::try_from(MEMBER_PATIENCE_MS).expect("it is short");
        Inquiry {
            call: CallId(0),
            partition: self.place.partition,
            key: parts(&self.request.op).0.clone(),
            id: self.request.request_id.expect("a late write has an id"),
            deny: false,
            left_ms: self.request.left_ms.min(patience_ms),
        }
    }

    /// Resumes the write, given whether another replica has applied it and how many have not.
    pub(in crate::shard) fn settle<T: Table>(
        mut self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        origin: Origin,
        (is_done, answered): (bool, usize),
    ) {
        let (now, needed) = (step.now.mono, answers_needed(&self.place));
        // After such a long wait, the responses are as stale as the write was.
        let is_old = now >= self.deadline || now.ms_since(self.asked) >= u64::from(LATE_MS);
        self.request.left_ms = rest_ms(now, self.deadline);
        if !is_old && !is_done && answered >= needed {
            sometimes!("a write that came late was led all the same");
            return shard.lead_again(step, (origin, self.place), self.request, Asked::Whether);
        }
        let token = parts(&self.request.op).0.token;
        if is_old {
            shard.fail(step, origin, Fault::TimedOut);
        } else if is_done {
            shard.leave_to_others(step, (origin, self.place), self.request);
        } else {
            let why = String::from(
                "the write arrived late, and another replica may already have applied it",
            );
            shard.fail(step, origin, unavailable(needed, answered, &[why]));
        }
        shard.go_on_behind(origin, token);
    }
}

/// The timestamp for a forwarded write. A long-delayed write is backdated so that it cannot hide
/// later writes that its leader has not seen. A write that arrives before any retry could have
/// started gets the current time, because clocks differ.
pub(in crate::shard) fn dated(now: Hlc, unix_ms: u64, request: &Request, stored: &Object) -> Hlc {
    let Some(made_ms) = delayed_since(unix_ms, request) else { return now };
    let held = stored.entries.iter().map(|entry| entry.hlc.0 + 1).max().unwrap_or(0);
    now.min(Hlc::from_unix_ms(made_ms + 1).max(Hlc(held)))
}

/// When a forwarded write began, if its coordinator may have retried it elsewhere by `unix_ms`.
pub(in crate::shard) fn delayed_since(unix_ms: u64, request: &Request) -> Option<u64> {
    let made_ms = request.request_id?.unix_ms_of_node()?;
    (unix_ms.saturating_sub(made_ms) >= PATIENCE_MS_MIN).then_some(made_ms)
}

/// The deduplication identity of a write that may be retried.
pub(in crate::shard) fn named(request: &Request) -> Option<Named> {
    let id = request.request_id?;
    // A batch log shares the batch's id, which is tracked for the batch's own keys instead.
    if parts(&request.op).0.bucket == BATCH_LOG_BUCKET {
        return None;
    }
    let print = request.op.print();
    Some(if id.is_given() { Named { id, print, owed: false } } else { Named::passed_on(id, print) })
}
