//! Which requests go through the log, and what happens with the log's answer.
//!
//! | request | masterless | primary-secondary, or a linearizable bucket |
//! | --- | --- | --- |
//! | a conditional write; a transaction within a partition | log | log |
//! | a write that returns the old value | log, unless it works without a majority | log |
//! | a SET with `KEEPTTL` or a past expiry | log, unless it works without a majority | log |
//! | a delete without a context; EXPIRE | log, unless it works without a majority | log |
//! | another write | plain | log |
//! | a read of a key | plain | log; in a primary's ordinary buckets, local at level `one` |
//! | a scan or a count | plain | plain; with a primary, after the log is applied on a majority |
//!
//! Deletes and EXPIRE stay plain where `ShardView::orders_writes` is false, except for an EXPIRE of
//! a value that came from the log. So they do at `local`, like `KEEPTTL` and a past expiry. There a
//! delete of a value from the log tries the log first (`write/local_delete.rs`).
//!
//! In an ordinary masterless bucket, the first row that applies decides:
//!
//! | case | `GETSET` | `GETDEL` | `KEEPTTL`, past expiry | `DEL`, `EXPIRE` |
//! | --- | --- | --- | --- | --- |
//! | level `one`, `w` below a majority, or a context token | plain | plain | plain | plain |
//! | level `local` | log | log | plain | plain |
//! | no reachable majority, and `r` below a majority | plain | plain | plain | plain |
//! | no reachable majority | plain | log | plain | log |
//! | otherwise | log | log | log | log |
//!
//! * The last two kinds also stay plain with the view `siblings` or a merge rule, and the last one
//!   whenever `r` is below a majority.
//! * The `EXPIRE` family always uses the log for a value that the log wrote.
//! * Leaving the log lets a `sloppy` write use hints. If the replicas are merely silent, the log
//!   gets half of the request's time first.
//! * A partition's only replica skips its idle log for the last two kinds, unless they have a
//!   request id. That changes no result.

use super::LogClient;
use crate::api::{Fault, Known, Op, Outcome, Reply, Request, Settled};
use crate::hash::PartitionId;
use crate::limits::PAGE_READ_TIMEOUT_MS;
use crate::seq::Seq;
use crate::shard::calls::log_requests::{
    Begin, Continuation, Plain, ask_for_outcome, build_job, submit_keyed,
};
use crate::shard::calls::plan::{expiry_needs_log, is_ordered_change, may_fall_back, requires_log};
use crate::shard::calls::{Context, log_requests};
use crate::shard::consensus::Consensus;
use crate::shard::consensus::commands::Swept;
use crate::shard::consensus::log::{NUDGE_MS, REQUEST_ROUND_TRIPS};
use crate::shard::protocol::consensus::{Job, Sweep, Task, reads};
use crate::shard::protocol::{Origin, Ticket, remaining_ms_floor};
use crate::shard::replica::Duty;
use crate::shard::replication::write::local_delete;
use crate::shard::view::KeyPlacement;

impl Consensus {
    /// Whether a client's request goes through the log.
    pub(crate) fn takes(&self, cx: &Context<'_>, request: &Request) -> bool {
        // All attempts of a request with an id must take the same path, or none finds the others.
        let may_skip_log = || {
            let place = request.op.key().and_then(|key| cx.view.place(key).ok());
            request.request_id.is_none() && place.is_some_and(|it| self.is_alone_and_quiet(cx, &it))
        };
        requires_log(cx.view, request)
            || (is_ordered_change(cx, request) || expiry_needs_log(cx, request)) && !may_skip_log()
    }

    /// Whether this shard has the only replica of a partition and its log has nothing under way. A
    /// plain write is then ordered with the log as it is, and saves an fsync.
    fn is_alone_and_quiet(&self, cx: &Context<'_>, place: &KeyPlacement) -> bool {
        let log = self.logs.get(&place.partition);
        place.replica_set.len() == 1
            && !self.snapshots.has(place.partition)
            && cx.view.joint_replicas(place.partition).is_none()
            && cx.view.serves(place.partition)
            && cx.partitions.owned(place.partition).is_some_and(|owned| {
                owned.may(Duty::Vote) && log.is_none_or(|log| log.is_quiet(owned.clock()))
            })
    }
}

/// Begins a request for which [`Consensus::takes`] holds.
pub(crate) fn begin(
    cx: &mut Context<'_>,
    ticket: Ticket,
    request: Box<Request>,
    begin: Begin,
) -> Result<(), Fault> {
    let (origin, left_ms) = (Origin::Client(ticket), request.left_ms);
    let deadline = cx.now.mono.plus_ms(left_ms.into());
    if let Op::Outcome { id, key } = &request.op {
        ask_for_outcome(cx, origin, (*id, key.clone(), left_ms), None);
    } else if matches!(
        request.op,
        Op::Scan(_) | Op::Count { .. } | Op::Conflicts { .. } | Op::Search(_)
    ) {
        let continuation = Continuation::Resume(Plain { ticket, request, deadline, begin });
        log_requests::submit(
            cx,
            (PartitionId(0), left_ms),
            Job::internal(Task::Barrier, 1),
            continuation,
        );
    } else if may_fall_back(cx.view, &request) {
        let (place, job) = build_job(cx, origin, (*request).clone())?;
        let continuation =
            Continuation::AnswerOrFallBack(Plain { ticket, request, deadline, begin });
        log_requests::submit(cx, (place.partition, left_ms.div_ceil(2)), job, continuation);
    } else {
        submit_keyed(cx, origin, *request)?;
    }
    Ok(())
}

/// Makes the leader of a partition talk to all replicas, or a replica become the leader.
pub(crate) fn nudge(cx: &mut Context<'_>, partition: PartitionId) {
    let distance_ms = REQUEST_ROUND_TRIPS * cx.latency.round_trips.longest_ms();
    log_requests::submit(
        cx,
        (partition, NUDGE_MS + u32::try_from(distance_ms).expect("round trips are bounded")),
        Job::internal(Task::Barrier, 0),
        Continuation::Nothing,
    );
}

/// Sends a request of the collector of pages.
pub(crate) fn sweep(cx: &mut Context<'_>, partition: PartitionId, sweep: Sweep) {
    let job = Job::internal(Task::Sweep(sweep), 0);
    log_requests::submit(
        cx,
        (partition, PAGE_READ_TIMEOUT_MS),
        job,
        Continuation::Swept(partition),
    );
}

/// The log has answered.
pub(super) fn finish(
    continuation: Continuation,
    cx: &mut Context<'_>,
    client: &mut LogClient,
    job: &Job,
    mut reply: Reply,
) {
    match continuation {
        Continuation::Answer { origin, seen } => {
            let seen = seen.unwrap_or_default();
            for (read, key) in reads(&mut reply).into_iter().zip(job.task.keys()) {
                read.unsettled.join(&seen);
                read.merge = if read.siblings.len() > 1 { cx.view.merge_rule(key) } else { None };
            }
            // A snapshot lists other keys than its request names.
            if let Reply::Page(page) = &mut reply {
                for (key, read) in &mut page.items {
                    if let Some(read) = read.as_mut().filter(|it| it.siblings.len() > 1) {
                        read.merge = cx.view.merge_rule(key);
                    }
                }
            }
            cx.answer(origin, Seq(0), reply);
        }
        Continuation::Resume(plain) => run_plain(plain, cx),
        Continuation::AnswerOrDelete(delete) => cx.answer(delete.routing.origin, Seq(0), reply),
        Continuation::AnswerOrFallBack(plain) => {
            cx.answer(Origin::Client(plain.ticket), Seq(0), reply);
        }
        Continuation::Outcome { origin, plain } => {
            let is_applied = matches!(&reply, Reply::Outcome(it) if it.known == Known::Applied);
            let unsure = plain.filter(|plain| plain.known == Known::Unknown && !is_applied);
            cx.answer(origin, Seq(0), unsure.map_or(reply, Reply::Outcome));
        }
        Continuation::Swept(partition) => {
            client.collector.on_answer(cx, partition, Swept::in_reply(&reply));
        }
        Continuation::Nothing => client.nudges.on_end(),
    }
}

/// The log has refused, or the outcome is unknown.
pub(super) fn fail(
    continuation: Continuation,
    cx: &mut Context<'_>,
    client: &mut LogClient,
    fault: Fault,
) {
    match continuation {
        Continuation::Answer { origin, .. } => cx.fail(origin, fault),
        Continuation::AnswerOrDelete(delete) => local_delete::fall_back(*delete, cx),
        Continuation::AnswerOrFallBack(plain) if matches!(fault, Fault::Unavailable { .. }) => {
            debug_assert_eq!(fault.outcome(), Outcome::Refused, "the log did not apply it");
            run_plain(plain, cx);
        }
        Continuation::Resume(plain) | Continuation::AnswerOrFallBack(plain) => {
            cx.fail(Origin::Client(plain.ticket), fault);
        }
        Continuation::Outcome { origin, plain } => {
            let unsure = plain.filter(|plain| plain.known == Known::Unknown);
            let settled = unsure.unwrap_or_else(|| Settled {
                known: Known::Unknown,
                detail: format!("the log of its partition could not be asked: {fault}"),
            });
            cx.answer(origin, Seq(0), Reply::Outcome(settled));
        }
        Continuation::Swept(partition) => client.collector.on_answer(cx, partition, None),
        Continuation::Nothing => client.nudges.on_end(),
    }
}

fn run_plain(mut plain: Plain, cx: &mut Context<'_>) {
    plain.request.left_ms = remaining_ms_floor(cx.now.mono, plain.deadline);
    let Plain { ticket, request, begin, .. } = plain;
    let begun =
        if request.left_ms == 0 { Err(Fault::TimedOut) } else { begin(cx, ticket, request) };
    if let Err(fault) = begun {
        cx.fail(Origin::Client(ticket), fault);
    }
}
