//! Starts a client's request on the consensus log, and acts on the log's answer.

use super::LogClient;
use crate::api::deadline::Deadline;
use crate::api::{Fault, InternalReply, Known, Op, Outcome, Reply, Request, Settled};
use crate::hash::PartitionId;
use crate::limits::PAGE_READ_TIMEOUT_MS;
use crate::shard::calls::Context;
use crate::shard::calls::log_requests::{
    Begin, Continuation, Plain, ask_for_outcome, build_job, submit, submit_keyed,
};
use crate::shard::consensus::Consensus;
use crate::shard::consensus::log::{NUDGE_MS, REQUEST_ROUND_TRIPS};
use crate::shard::protocol::consensus::{Job, Sweep, Task, reads};
use crate::shard::protocol::{Origin, Seq, Ticket};
use crate::shard::replica::Duty;
use crate::shard::replication::write::local_delete;
use crate::shard::view::{Demand, KeyPlacement, Path, Quorum};

impl Consensus {
    /// The path of a client's request.
    pub(crate) fn plan(&self, cx: &Context<'_>, request: &Request) -> Path {
        cx.plan(request, &|place| {
            self.is_alone_and_idle(cx, place) || passes_lock(cx, request, place)
        })
    }

    /// Whether this shard has the only replica of a partition and its log has nothing under way. A
    /// plain write is then ordered with the log as it is, and saves an fsync.
    fn is_alone_and_idle(&self, cx: &Context<'_>, place: &KeyPlacement) -> bool {
        let log = self.logs.get(place.partition);
        place.replica_set.len() == 1
            && !self.snapshots.has(place.partition)
            && cx.view.joint_replicas(place.partition).is_none()
            && cx.view.serves(place.partition)
            && cx.partitions.owned(place.partition).is_some_and(|owned| {
                owned.may(Duty::Vote)
                    && owned.locks.is_empty()
                    && log.is_none_or(|log| log.is_quiet(owned.clock()))
            })
    }
}

/// Whether a write must skip the log, where it would wait for an intent although its consistency
/// level needs no majority. On a lone replica even `one` is a majority.
fn passes_lock(cx: &Context<'_>, request: &Request, place: &KeyPlacement) -> bool {
    let owned = cx.partitions.owned(place.partition).zip(request.op.key());
    owned.is_some_and(|(owned, key)| owned.locks.has_intent(key.token))
        && !Quorum::new(cx.view, Demand::of_write(request), &place.replica_set).awaits_intents()
}

/// Begins a request whose path leads to the log.
pub(crate) fn begin(
    cx: &mut Context<'_>,
    ticket: Ticket,
    request: Box<Request>,
    path: Path,
    begin: Begin,
) -> Result<(), Fault> {
    let (origin, left_ms) = (Origin::Client(ticket), request.left_ms);
    let deadline = Deadline::after(cx.now.mono, left_ms);
    if let Op::Outcome { id, key } = &request.op {
        ask_for_outcome(cx, origin, *id, key.clone(), left_ms, None);
    } else if path == Path::PlainAfterLog {
        let continuation = Continuation::Resume(Plain { ticket, request, deadline, begin });
        submit(cx, (PartitionId(0), left_ms), Job::internal(Task::Barrier, 1), continuation);
    } else if path == Path::LogOrPlain {
        let (partition, job) = build_job(cx, origin, (*request).clone())?;
        let continuation =
            Continuation::AnswerOrFallBack(Plain { ticket, request, deadline, begin });
        submit(cx, (partition, left_ms.div_ceil(2)), job, continuation);
    } else {
        submit_keyed(cx, origin, *request)?;
    }
    Ok(())
}

/// Makes the leader of a partition talk to all replicas, or a replica become the leader.
pub(crate) fn nudge(cx: &mut Context<'_>, partition: PartitionId) {
    let distance_ms = REQUEST_ROUND_TRIPS * cx.latency.round_trips.longest_ms();
    let left_ms = NUDGE_MS + u32::try_from(distance_ms).expect("round trips are bounded");
    let number =
        cx.partitions.owned_mut(partition).map_or(0, |owned| owned.retries.begin_barrier());
    let continuation = Continuation::Nudged(partition, number);
    submit(cx, (partition, left_ms), Job::internal(Task::Barrier, 0), continuation);
}

/// Sends a request of the collector of pages.
pub(crate) fn sweep(cx: &mut Context<'_>, partition: PartitionId, sweep: Sweep) {
    let job = Job::internal(Task::Sweep(sweep), 0);
    submit(cx, (partition, PAGE_READ_TIMEOUT_MS), job, Continuation::Swept(partition));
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
                    if let Some(read) = read.as_mut().filter(|read| read.siblings.len() > 1) {
                        read.merge = cx.view.merge_rule(key);
                    }
                }
            }
            cx.answer(origin, Seq(0), reply);
        }
        Continuation::Resume(plain) => run_plain(plain, cx),
        Continuation::AnswerOrDelete(delete) => local_delete::on_reply(*delete, cx, reply),
        Continuation::AnswerOrFallBack(plain) => {
            cx.answer(Origin::Client(plain.ticket), Seq(0), reply);
        }
        Continuation::Outcome { origin, plain } => {
            let is_applied =
                matches!(&reply, Reply::Outcome(outcome) if outcome.known == Known::Applied);
            let unsure = plain.filter(|plain| plain.known == Known::Unknown && !is_applied);
            cx.answer(origin, Seq(0), unsure.map_or(reply, Reply::Outcome));
        }
        Continuation::Probed(partition) => client.stalls.on_probe_end(partition, None, cx.now.mono),
        Continuation::Swept(partition) => {
            let Reply::Internal(InternalReply::Swept(swept)) = reply else {
                return client.collector.on_answer(cx, partition, None);
            };
            client.collector.on_answer(cx, partition, Some(swept));
        }
        Continuation::Nudged(partition, number) => {
            client.nudges.on_end(cx, partition, number, !matches!(reply, Reply::Fault(_)));
        }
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
        Continuation::AnswerOrDelete(delete) => local_delete::on_failure(*delete, cx, &fault),
        Continuation::AnswerOrFallBack(plain) if fault.is_unavailable() => {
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
        Continuation::Probed(partition) => {
            client.stalls.on_probe_end(partition, Some(&fault), cx.now.mono);
        }
        Continuation::Swept(partition) => client.collector.on_answer(cx, partition, None),
        Continuation::Nudged(partition, number) => {
            client.nudges.on_end(cx, partition, number, false);
        }
    }
}

fn run_plain(mut plain: Plain, cx: &mut Context<'_>) {
    plain.request.left_ms = plain.deadline.left_ms(cx.now.mono);
    let Plain { ticket, request, begin, .. } = plain;
    let begun =
        if request.left_ms == 0 { Err(Fault::TimedOut) } else { begin(cx, ticket, request) };
    if let Err(fault) = begun {
        cx.fail(Origin::Client(ticket), fault);
    }
}
