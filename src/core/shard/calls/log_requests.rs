//! Requests for the consensus log. Any feature may queue one here, and the router hands it to
//! `consensus/client/` in the same step.

use super::{Context, OperationId};
use crate::api::deadline::Deadline;
use crate::api::{
    Attempt, Command, Condition, Consistency, Fault, Known, Op, Rejection, Reply, Request,
    RequestId, Settled, WriteContext,
};
use crate::causality::{Object, PartitionClock, decode_context};
use crate::hash::{Key, PartitionId};
use crate::limits::{CLOCK_SKEW_MS_MAX, WRITE_TIMEOUT_MS};
use crate::shard::protocol::consensus::{Job, Registration, Task};
use crate::shard::protocol::steps::Step;
use crate::shard::protocol::{Copies, Origin, Seq, Ticket, byte};
use crate::shard::replica::identity;
use crate::shard::view::{Demand, Quorum, Routing, is_ordered_change};
use crate::time::Mono;

/// A request that a feature has submitted, and that has not been sent to a leader yet.
#[derive(Debug)]
pub(crate) struct LogRequest {
    pub(crate) id: OperationId,
    pub(crate) partition: PartitionId,
    pub(crate) job: Box<Job>,
    pub(crate) continuation: Continuation,
    pub(crate) began: Mono,
    pub(crate) deadline: Deadline,
}

/// What the coordinator does with the result of a request.
#[derive(Debug)]
pub(crate) enum Continuation {
    /// Replies with the result. A session that reads must also remember what it had seen before.
    Answer { origin: Origin, seen: Option<PartitionClock> },
    /// Runs this scan or count, now that a majority has applied the log.
    Resume(Plain),
    /// Replies with the result, but takes the plain path if the log refuses for lack of a majority.
    AnswerOrFallBack(Plain),
    /// Replies with the result, but deletes within the site if the log fails in any way.
    AnswerOrDelete(Box<LocalDelete>),
    /// Combines the result with what the replicas said about a plain write of that id, if they were
    /// asked.
    Outcome { origin: Origin, plain: Option<Settled> },
    /// Tells the collector of pages.
    Swept(PartitionId),
    /// Ends a nudge, which is also the barrier with this number for the round markers here.
    Nudged(PartitionId, u32),
    /// Ends the probe of a log that may be stalled.
    Probed(PartitionId),
}

/// A client's request, kept for the plain path.
#[derive(Debug)]
pub(crate) struct Plain {
    pub(crate) ticket: Ticket,
    pub(crate) request: Box<Request>,
    pub(crate) deadline: Deadline,
    pub(crate) begin: Begin,
}

/// Starts a request on the plain path.
pub(crate) type Begin = fn(&mut Context<'_>, Ticket, Box<Request>) -> Result<(), Fault>;

/// A delete that waits for the log.
#[derive(Debug)]
pub(crate) struct LocalDelete {
    pub(crate) routing: Routing,
    pub(crate) request: Box<Request>,
    /// The versions that the delete's site had.
    pub(crate) found: Object,
    pub(crate) deadline: Deadline,
}

/// Queues a request for the leader of a partition. The router starts it in the same step.
#[inline(always)]
pub(crate) fn submit(
    cx: &mut Context<'_>,
    (partition, left_ms): (PartitionId, u32),
    job: Box<Job>,
    continuation: Continuation,
) {
    let (began, deadline) = (cx.now.mono, Deadline::after(cx.now.mono, left_ms));
    let id = cx.operations.open();
    cx.submitted.push_back(LogRequest { id, partition, job, continuation, began, deadline });
}

/// Sends a read or write of keys through the log of their partition.
pub(crate) fn submit_keyed(
    cx: &mut Context<'_>,
    origin: Origin,
    request: Request,
) -> Result<(), Fault> {
    let (left_ms, seen) =
        (request.left_ms, request.session.as_ref().map(|session| session.seen.clone()));
    let (partition, job) = build_job(cx, origin, request)?;
    submit(cx, (partition, left_ms), job, Continuation::Answer { origin, seen });
    Ok(())
}

/// Has the log read a key, which deletes it if it has expired. The read gets the time of a write,
/// because the leader drops the event `expired` of a request that has timed out.
pub(crate) fn delete_if_expired(cx: &mut Context<'_>, key: Key) -> Result<(), Fault> {
    let origin = cx.nobody();
    read_in_log(cx, origin, key)
}

/// The same for a caller that waits for the answer.
pub(crate) fn read_in_log(cx: &mut Context<'_>, origin: Origin, key: Key) -> Result<(), Fault> {
    let left_ms = cx.latency.request_timeout_ms(WRITE_TIMEOUT_MS);
    submit_keyed(cx, origin, Request { left_ms, ..Request::new(Op::Get { key }) })
}

/// Sends a delete at `local` to the log, which must run it within `left_ms` or not at all.
pub(crate) fn submit_local_delete(
    cx: &mut Context<'_>,
    delete: Box<LocalDelete>,
    left_ms: u32,
) -> Result<(), Fault> {
    let request = (*delete.request).clone();
    let (partition, job) = build_timed_job(cx, delete.routing.origin, request, left_ms.into())?;
    submit(cx, (partition, left_ms), job, Continuation::AnswerOrDelete(delete));
    Ok(())
}

/// Sends such a delete to a leader whose clock is ahead. No plain delete follows it.
pub(crate) fn resubmit_local_delete(
    cx: &mut Context<'_>,
    origin: Origin,
    request: Request,
) -> Result<(), Fault> {
    let left_ms = request.left_ms;
    let (partition, job) = build_timed_job(cx, origin, request, CLOCK_SKEW_MS_MAX)?;
    submit(cx, (partition, left_ms), job, Continuation::Answer { origin, seen: None });
    Ok(())
}

fn build_timed_job(
    cx: &mut Context<'_>,
    origin: Origin,
    request: Request,
    within_ms: u64,
) -> Result<(PartitionId, Box<Job>), Fault> {
    let (partition, mut job) = build_job(cx, origin, request)?;
    if let Task::Run(command) = job.task {
        job.task = Task::RunBefore(command, cx.timestamp().unix_ms() + within_ms);
    }
    Ok((partition, job))
}

/// Sends a blocking command to the log of its partition.
pub(crate) fn submit_blocking(
    cx: &mut Context<'_>,
    origin: Origin,
    request: Request,
    registration: Registration,
) -> Result<(), Fault> {
    let left_ms = request.left_ms;
    let (partition, mut job) = build_job(cx, origin, request)?;
    if let Task::Run(command) = job.task {
        job.task = Task::RunOrRegister(command, Box::new(registration));
    }
    submit(cx, (partition, left_ms), job, Continuation::Answer { origin, seen: None });
    Ok(())
}

/// Sends a step of a transaction across partitions to the log of one of them.
pub(crate) fn submit_step(
    cx: &mut Context<'_>,
    origin: Origin,
    partition: PartitionId,
    left_ms: u32,
    step: Step,
    copies: Copies,
) {
    let mut job = Job::internal(Task::Step(Box::new(step)), 0);
    job.copies = copies;
    submit(cx, (partition, left_ms), job, Continuation::Answer { origin, seen: None });
}

/// Answers OUTCOME for a write that may have gone through the log. `plain` is what the replicas
/// know about a plain write of that id.
pub(crate) fn ask_for_outcome(
    cx: &mut Context<'_>,
    origin: Origin,
    id: RequestId,
    key: Key,
    left_ms: u32,
    plain: Option<Settled>,
) {
    match (cx.view.place(&key), plain) {
        (_, Some(plain)) if plain.known == Known::Applied => {
            cx.answer(origin, Seq(0), Reply::Outcome(plain));
        }
        (Ok(place), plain) => {
            let job = Job::internal(Task::Outcome { key, id }, 0);
            submit(cx, (place.partition, left_ms), job, Continuation::Outcome { origin, plain });
        }
        (Err(fault), _) => cx.fail(origin, fault),
    }
}

/// Checks a request, and turns it into a job for the leader.
pub(crate) fn build_job(
    cx: &mut Context<'_>,
    origin: Origin,
    request: Request,
) -> Result<(PartitionId, Box<Job>), Fault> {
    let layout = cx.view.require_layout()?;
    let policy = request.op.bucket().and_then(|bucket| layout.buckets.policy(bucket));
    let bucket_bytes_max = policy.and_then(|policy| policy.value_bytes_max);
    let partition = place_all(cx, origin, &request.op)?;
    let replicas = layout.replica_set(partition);
    let mut copies = Quorum::of_write(cx.view, &request, replicas)?;
    let readers = Quorum::of_read(cx.view, &request, replicas)?;
    let has_plain_attempt = |key: &Key| cx.requests.has_plain_record(key.token, identity(&request));
    let is_ordered_flush = matches!(&request.op, Op::Conditional(command)
        if matches!(**command, Command::DeleteOld(_))
            && command.keys().any(|key| cx.view.orders_writes(key)));
    if is_ordered_flush || is_ordered_change(&request, cx.view, replicas, &has_plain_attempt) {
        // The leader reads as many replicas as must apply the write.
        copies = copies.at_least(readers.size());
        copies.check_reachable(cx.view)?;
    }
    let demand = if request.op.is_write() { Demand::of_write } else { Demand::of_read }(&request);
    if demand.is_by_site() {
        Quorum::new(cx.view, demand, replicas).check_reachable(cx.view)?;
    }
    let mut command = command(request.op, partition)?;
    if let (Command::Append { bytes_max, .. }, Some(max)) = (&mut command, bucket_bytes_max) {
        *bytes_max = (*bytes_max).min(max.into());
    }
    if let (Command::SetPart(upload), Some(max)) = (&mut command, bucket_bytes_max) {
        upload.bytes_max = upload.bytes_max.min(max.into());
    }
    let is_write = command.is_write();
    let wants_more = is_write && copies.size() > Quorum::majority(replicas).size();
    let copies = if wants_more { byte(copies.size()) } else { u8::from(!cx.view.has_primary()) };
    let own_id = || is_write.then(|| cx.new_request_id());
    let id = request.request_id.filter(|_| is_write).or_else(own_id);
    let job = Job {
        task: Task::Run(command),
        id,
        is_retry: request.attempt == Attempt::Again,
        previous: request.previous,
        has_session: request.session.is_some(),
        names_origins: demand.works_in_a_minority() && replicas.len() > 1,
        copies: copies_for(demand, copies),
    };
    Ok((partition, Box::new(job)))
}

/// The one partition in which all keys of an operation lie.
fn place_all(cx: &mut Context<'_>, origin: Origin, op: &Op) -> Result<PartitionId, Fault> {
    let command = if let Op::Conditional(command) = op { Some(&**command) } else { None };
    let items = if let Op::Batch { items, .. } = op { items.as_slice() } else { &[] };
    let listed = command
        .map_or_else(|| op.key().map_or(&[][..], std::slice::from_ref).into(), Command::key_iter);
    let mut keys = listed.chain(items.iter().map(|item| &item.key));
    let no_key = || Fault::BadRequest { text: String::from("the request names no key") };
    let partition = cx.partition_for(origin, keys.next().ok_or_else(no_key)?)?;
    let partitions = cx.view.layout().map_or(1, |layout| layout.partitions);
    if keys.any(|key| key.token.partition(partitions) != partition) {
        return Err(Rejection::SeveralPartitions.into());
    }
    Ok(partition)
}

/// The command that does what an operation does. The log leaves no siblings, so a write replaces
/// every version whatever its context says.
#[expect(clippy::wildcard_enum_match_arm, reason = "the caller has matched the operation")]
pub(crate) fn command(op: Op, partition: PartitionId) -> Result<Command, Fault> {
    if let Op::Put { context: WriteContext::Token(token), .. }
    | Op::Delete { context: WriteContext::Token(token), .. } = &op
    {
        decode_context(partition, token)
            .map_err(|error| Fault::BadContext { text: error.to_string() })?;
    }
    let condition = Condition::Always;
    Ok(match op {
        Op::Conditional(command) => *command,
        Op::Get { key } => Command::Get { key },
        Op::Put { key, value, expiry, .. } => Command::Set { key, value, expiry, condition },
        Op::Delete { key, .. } => Command::Delete { key, condition },
        Op::Expire { key, expiry, only_if } => Command::Expire { key, expiry, only_if },
        Op::Batch { items, .. } => Command::SetMany { items },
        _ => unreachable!("only reads and writes of keys become commands"),
    })
}

/// The replicas that must apply a request. `number` is used unless the request's level counts
/// replicas by site.
pub(crate) fn copies_for(demand: Demand, number: u8) -> Copies {
    if demand.is_local() {
        Copies::Local
    } else if demand.level == Consistency::Each {
        Copies::Each
    } else {
        Copies::Any(number)
    }
}
