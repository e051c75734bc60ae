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

use super::LogClient;
use crate::api::collection::KindExt;
use crate::api::{
    Attempt, Command, Condition, Consistency, Expiry, Fault, Known, Op, Outcome, Rejection, Reply,
    Request, RequestId, Settled, WriteContext,
};
use crate::causality::{PartitionClock, decode_context};
use crate::cluster::{Layout, LayoutExt};
use crate::hash::{Key, PartitionId};
use crate::limits::PAGE_READ_TIMEOUT_MS;
use crate::planted::{Bug, ExtraBug, planted};
use crate::redis::needs_level;
use crate::shard::consensus::Consensus;
use crate::shard::consensus::commands::{Sweep, Swept};
use crate::shard::consensus::copies::Copies;
use crate::shard::consensus::log::{NUDGE_MS, REQUEST_ROUND_TRIPS};
use crate::shard::consensus::message::{Job, Registration, Task, reads};
use crate::shard::coordinator::{KeyPlacement, byte, rest_ms};
use crate::shard::dedup::late_writes::identity;
use crate::shard::read::count::CountOp;
use crate::shard::read::scan::ScanOp;
use crate::shard::search::SearchOp;
use crate::shard::write::local_delete::LocalDelete;
use crate::shard::{Context, Demand, Origin, Quorum, Seq, ShardView, Table, Ticket, write};
use crate::time::Mono;

/// What the coordinator does with the result of a request.
#[derive(Debug)]
pub(super) enum Continuation {
    /// Sends it on. A session that reads must also remember what it had seen before.
    Answer { origin: Origin, seen: Option<PartitionClock> },
    /// Runs this scan or count, now that a majority has applied the log.
    Resume(Plain),
    /// Sends it on, but takes the plain path if the log refuses for lack of a majority.
    AnswerOrFallBack(Plain),
    /// Sends it on, but deletes within the site if the log fails in any way.
    AnswerOrDelete(Box<LocalDelete>),
    /// Combines it with what the replicas said about a plain write of that id, if they were asked.
    Outcome { origin: Origin, plain: Option<Settled> },
    /// Tells the collector of pages.
    Swept(PartitionId),
    /// Nobody waits for a nudge.
    Nothing,
}

/// A client's request, kept for the plain path.
#[derive(Debug)]
pub(super) struct Plain {
    ticket: Ticket,
    request: Box<Request>,
    deadline: Mono,
}

impl Consensus {
    /// Whether a client's request goes through the log.
    pub(in crate::shard) fn takes<T: Table>(&self, cx: &Context<'_, T>, request: &Request) -> bool {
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
    fn is_alone_and_quiet<T: Table>(&self, cx: &Context<'_, T>, place: &KeyPlacement) -> bool {
        let log = self.logs.get(&place.partition);
        place.replica_set.len() == 1
            && !self.snapshots.has(place.partition)
            && cx.view.joint_replicas(place.partition).is_none()
            && cx.view.serves(place.partition)
            && cx.partitions.owned(place.partition).is_some_and(|owned| {
                owned.is_ready() && log.is_none_or(|log| log.is_quiet(owned.clock()))
            })
    }
}

/// The same for a read or a delete that another request makes on its own behalf.
pub(in crate::shard) fn uses_log<T: Table>(cx: &Context<'_, T>, request: &Request) -> bool {
    requires_log(cx.view, request) || is_ordered_change(cx, request)
}

/// Whether a request is a delete without a context or an EXPIRE that the log must order.
fn is_ordered_change<T: Table>(cx: &Context<'_, T>, request: &Request) -> bool {
    matches!(request.op, Op::Delete { context: WriteContext::Known, .. } | Op::Expire { .. })
        && changes_through_log(cx, request)
}

/// Whether a request needs the log even on the only replica of its partition.
fn requires_log(view: &ShardView, request: &Request) -> bool {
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

/// Begins a request for which [`Consensus::takes`] holds.
pub(in crate::shard) fn begin<T: Table>(
    cx: &mut Context<'_, T>,
    ticket: Ticket,
    request: Box<Request>,
) -> Result<(), Fault> {
    let (origin, left_ms) = (Origin::Client(ticket), request.left_ms);
    let deadline = cx.now.mono.plus_ms(left_ms.into());
    if let Op::Outcome { id, key } = &request.op {
        ask_for_outcome(cx, origin, (*id, key.clone(), left_ms), None);
    } else if matches!(
        request.op,
        Op::Scan(_) | Op::Count { .. } | Op::Conflicts { .. } | Op::Search(_)
    ) {
        let continuation = Continuation::Resume(Plain { ticket, request, deadline });
        super::submit(cx, (PartitionId(0), left_ms), Job::internal(Task::Barrier, 1), continuation);
    } else if may_fall_back(cx.view, &request) {
        let (place, job) = build_job(cx, origin, (*request).clone())?;
        let continuation = Continuation::AnswerOrFallBack(Plain { ticket, request, deadline });
        super::submit(cx, (place.partition, left_ms.div_ceil(2)), job, continuation);
    } else {
        submit_keyed(cx, origin, *request)?;
    }
    Ok(())
}

/// Sends a read or write of keys through the log of their partition.
pub(in crate::shard) fn submit_keyed<T: Table>(
    cx: &mut Context<'_, T>,
    origin: Origin,
    request: Request,
) -> Result<(), Fault> {
    let (left_ms, seen) = (request.left_ms, request.session.as_ref().map(|it| it.seen.clone()));
    let (place, job) = build_job(cx, origin, request)?;
    super::submit(cx, (place.partition, left_ms), job, Continuation::Answer { origin, seen });
    Ok(())
}

/// Sends a delete at `local` to the log, which must run it within `left_ms` or not at all.
pub(in crate::shard) fn submit_local_delete<T: Table>(
    cx: &mut Context<'_, T>,
    delete: Box<LocalDelete>,
    left_ms: u32,
) -> Result<(), Fault> {
    let (place, mut job) = build_job(cx, delete.routing.origin, (*delete.request).clone())?;
    if let Task::Run(command) = job.task {
        job.task = Task::RunBefore(command, cx.timestamp().unix_ms() + u64::from(left_ms));
    }
    super::submit(cx, (place.partition, left_ms), job, Continuation::AnswerOrDelete(delete));
    Ok(())
}

/// Sends a blocking command to the log of its partition.
pub(in crate::shard) fn submit_blocking<T: Table>(
    cx: &mut Context<'_, T>,
    origin: Origin,
    request: Request,
    registration: Registration,
) -> Result<(), Fault> {
    let left_ms = request.left_ms;
    let (place, mut job) = build_job(cx, origin, request)?;
    if let Task::Run(command) = job.task {
        job.task = Task::RunOrRegister(command, Box::new(registration));
    }
    super::submit(cx, (place.partition, left_ms), job, Continuation::Answer { origin, seen: None });
    Ok(())
}

/// Answers OUTCOME for a write that may have gone through the log. `plain` is what the replicas
/// know about a plain write of that id.
pub(in crate::shard) fn ask_for_outcome<T: Table>(
    cx: &mut Context<'_, T>,
    origin: Origin,
    (id, key, left_ms): (RequestId, Key, u32),
    plain: Option<Settled>,
) {
    let has_log = cx.view.layout().is_some_and(Layout::has_level_2);
    match (cx.view.place(&key), plain) {
        (_, Some(plain)) if !has_log || plain.known == Known::Applied => {
            cx.answer(origin, Seq(0), Reply::Outcome(plain));
        }
        (Ok(place), plain) => {
            let job = Job::internal(Task::Outcome { key, id }, 0);
            super::submit(
                cx,
                (place.partition, left_ms),
                job,
                Continuation::Outcome { origin, plain },
            );
        }
        (Err(fault), _) => cx.fail(origin, fault),
    }
}

/// Makes the leader of a partition talk to all replicas, or a replica become the leader.
pub(in crate::shard) fn nudge<T: Table>(cx: &mut Context<'_, T>, partition: PartitionId) {
    let distance_ms = REQUEST_ROUND_TRIPS * cx.latency.round_trips.longest_ms();
    super::submit(
        cx,
        (partition, NUDGE_MS + u32::try_from(distance_ms).expect("round trips are bounded")),
        Job::internal(Task::Barrier, 0),
        Continuation::Nothing,
    );
}

/// Sends a request of the collector of pages.
pub(in crate::shard::consensus) fn sweep<T: Table>(
    cx: &mut Context<'_, T>,
    partition: PartitionId,
    sweep: Sweep,
) {
    let job = Job::internal(Task::Sweep(sweep), 0);
    super::submit(cx, (partition, PAGE_READ_TIMEOUT_MS), job, Continuation::Swept(partition));
}

/// Whether a request is a delete or EXPIRE that needs a majority anyway, and must be ordered
/// with the conditional writes of its key.
fn changes_through_log<T: Table>(cx: &Context<'_, T>, request: &Request) -> bool {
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
fn expiry_needs_log<T: Table>(cx: &Context<'_, T>, request: &Request) -> bool {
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
fn may_fall_back(view: &ShardView, request: &Request) -> bool {
    let Op::Put { key, .. } = &request.op else { return false };
    request.level == Consistency::Sloppy
        && !view.has_primary()
        && !view.is_linearizable(key.bucket)
        && view.place(key).is_ok_and(|place| view.has_fallbacks(&place.replica_set))
}

/// Checks a request, and turns it into a job for the leader.
fn build_job<T: Table>(
    cx: &mut Context<'_, T>,
    origin: Origin,
    request: Request,
) -> Result<(KeyPlacement, Job), Fault> {
    let layout = cx.view.upgraded_layout("a conditional write")?;
    if let Op::Conditional(command) = &request.op
        && let Command::SetCollection { kind, .. } = **command
        && kind.feature_level() > layout.feature_level
    {
        // An older leader could not decode the job.
        return Err(needs_level(format!("a value of type {}", kind.name()), kind.feature_level()));
    }
    if let Op::Conditional(command) = &request.op
        && matches!(**command, Command::GetPart(_) | Command::SetPart(_))
        && !layout.has_level_3()
    {
        return Err(needs_level(String::from("a collection in parts"), 3));
    }
    if matches!(&request.op, Op::Conditional(it) if matches!(**it, Command::Snapshot(_)))
        && !cx.view.has_level_4()
    {
        return Err(needs_level(String::from("a snapshot"), 4));
    }
    let assigns_ids = layout.has_level_3();
    let policy = request.op.bucket().and_then(|bucket| layout.buckets.policy(bucket));
    let bucket_bytes_max = policy.and_then(|policy| policy.value_bytes_max);
    let place = place_all(cx, origin, &request.op)?;
    let mut copies = Quorum::of_write(cx.view, &request, &place.replica_set)?;
    let readers = Quorum::of_read(cx.view, &request, &place.replica_set)?;
    if changes_through_log(cx, &request) {
        // The leader reads as many replicas as must apply the write.
        copies = copies.at_least(readers.size());
        copies.check_reachable(cx.view)?;
    }
    let demand = if request.op.is_write() { Demand::of_write } else { Demand::of_read }(&request);
    if demand.is_by_site() {
        Quorum::new(cx.view, demand, &place.replica_set).check_reachable(cx.view)?;
    }
    let mut command = command(request.op, place.partition)?;
    if let (Command::Append { bytes_max, .. }, Some(max)) = (&mut command, bucket_bytes_max) {
        *bytes_max = (*bytes_max).min(max.into());
    }
    if let (Command::SetPart(upload), Some(max)) = (&mut command, bucket_bytes_max) {
        upload.bytes_max = upload.bytes_max.min(max.into());
    }
    let is_write = command.is_write();
    let wants_more = is_write && copies.size() > Quorum::majority(&place.replica_set).size();
    let copies = if wants_more { byte(copies.size()) } else { u8::from(!cx.view.has_primary()) };
    let own_id = || (is_write && assigns_ids).then(|| cx.new_request_id());
    let id = request.request_id.filter(|_| is_write).or_else(own_id);
    let job = Job {
        task: Task::Run(command),
        id,
        is_retry: request.attempt == Attempt::Again,
        previous: request.previous,
        has_session: request.session.is_some(),
        copies: Copies::of(demand, copies),
    };
    Ok((place, job))
}

/// The one partition in which all keys of an operation lie.
fn place_all<T: Table>(
    cx: &mut Context<'_, T>,
    origin: Origin,
    op: &Op,
) -> Result<KeyPlacement, Fault> {
    let command = if let Op::Conditional(command) = op { Some(&**command) } else { None };
    let items = if let Op::Batch { items, .. } = op { items.as_slice() } else { &[] };
    let many = command.into_iter().flat_map(Command::keys).chain(items.iter().map(|it| &it.key));
    let mut keys = op.key().into_iter().chain(many);
    let no_key = || Fault::BadRequest { text: String::from("the request names no key") };
    let place = cx.place_for(origin, keys.next().ok_or_else(no_key)?)?;
    let partitions = cx.view.layout().map_or(1, |layout| layout.partitions);
    if keys.any(|key| key.token.partition(partitions) != place.partition) {
        return Err(Rejection::SeveralPartitions.into());
    }
    Ok(place)
}

impl Continuation {
    /// The log has answered.
    pub(super) fn finish<T: Table>(
        self,
        cx: &mut Context<'_, T>,
        client: &mut LogClient,
        job: &Job,
        mut reply: Reply,
    ) {
        match self {
            Self::Answer { origin, seen } => {
                let seen = seen.unwrap_or_default();
                for (read, key) in reads(&mut reply).into_iter().zip(job.task.keys()) {
                    read.unsettled.join(&seen);
                    read.merge =
                        if read.siblings.len() > 1 { cx.view.merge_rule(key) } else { None };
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
            Self::Resume(plain) => plain.run(cx),
            Self::AnswerOrDelete(delete) => cx.answer(delete.routing.origin, Seq(0), reply),
            Self::AnswerOrFallBack(plain) => {
                cx.answer(Origin::Client(plain.ticket), Seq(0), reply);
            }
            Self::Outcome { origin, plain } => {
                let is_applied = matches!(&reply, Reply::Outcome(it) if it.known == Known::Applied);
                let unsure = plain.filter(|plain| plain.known == Known::Unknown && !is_applied);
                cx.answer(origin, Seq(0), unsure.map_or(reply, Reply::Outcome));
            }
            Self::Swept(partition) => {
                client.collector.on_answer(cx, partition, Swept::in_reply(&reply));
            }
            Self::Nothing => client.nudges.on_end(),
        }
    }

    /// The log has refused, or the outcome is unknown.
    pub(super) fn fail<T: Table>(
        self,
        cx: &mut Context<'_, T>,
        client: &mut LogClient,
        fault: Fault,
    ) {
        match self {
            Self::Answer { origin, .. } => cx.fail(origin, fault),
            Self::AnswerOrDelete(delete) => delete.fall_back(cx),
            Self::AnswerOrFallBack(plain) if matches!(fault, Fault::Unavailable { .. }) => {
                debug_assert_eq!(fault.outcome(), Outcome::Refused, "the log did not apply it");
                plain.run(cx);
            }
            Self::Resume(plain) | Self::AnswerOrFallBack(plain) => {
                cx.fail(Origin::Client(plain.ticket), fault);
            }
            Self::Outcome { origin, plain } => {
                let unsure = plain.filter(|plain| plain.known == Known::Unknown);
                let settled = unsure.unwrap_or_else(|| Settled {
                    known: Known::Unknown,
                    detail: format!("the log of its partition could not be asked: {fault}"),
                });
                cx.answer(origin, Seq(0), Reply::Outcome(settled));
            }
            Self::Swept(partition) => client.collector.on_answer(cx, partition, None),
            Self::Nothing => client.nudges.on_end(),
        }
    }
}

impl Plain {
    fn run<T: Table>(mut self, cx: &mut Context<'_, T>) {
        self.request.left_ms = rest_ms(cx.now.mono, self.deadline);
        let Self { ticket, request, .. } = self;
        let begun = if request.left_ms == 0 {
            Err(Fault::TimedOut)
        } else if matches!(request.op, Op::Put { .. }) {
            write::begin(cx, ticket, request)
        } else if matches!(request.op, Op::Count { .. }) {
            CountOp::begin(cx, ticket, &request)
        } else if matches!(request.op, Op::Search(_)) {
            SearchOp::begin(cx, ticket, *request)
        } else {
            ScanOp::begin(cx, ticket, *request)
        };
        if let Err(fault) = begun {
            cx.fail(Origin::Client(ticket), fault);
        }
    }
}

/// The command that does what an operation does. The log leaves no siblings, so a write replaces
/// every version whatever its context says.
fn command(op: Op, partition: PartitionId) -> Result<Command, Fault> {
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
        Op::Scan(_)
        | Op::Count { .. }
        | Op::Explain { .. }
        | Op::Outcome { .. }
        | Op::Conflicts { .. }
        | Op::Verify { .. }
        | Op::Search(_)
        | Op::Define(_) => unreachable!("only reads and writes of keys become commands"),
    })
}
