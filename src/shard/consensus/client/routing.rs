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
//! Deletes and EXPIRE stay plain where [`Shard::orders_writes`] is false, except for an EXPIRE of a
//! value that came from the log.

use crate::api::{
    Attempt, Command, Condition, Expiry, Fault, Known, Level, Mode, Op, Outcome, Rejection, Reply,
    Request, RequestId, Settled, WriteContext,
};
use crate::causality::{PartitionClock, decode_context};
use crate::cluster::Layout;
use crate::hash::{BucketId, Key, PartitionId};
use crate::planted::{Bug, ExtraBug, planted};
use crate::shard::consensus::log::NUDGE_MS;
use crate::shard::consensus::message::{Job, Task, reads};
use crate::shard::coordinator::{KeyPlacement, byte, needed, rest_ms};
use crate::shard::dedup::late_writes::named;
use crate::shard::{Origin, Seq, Shard, StepContext, Table, Ticket};
use crate::time::{Mono, Now};

/// What the coordinator does with the result of a request.
#[derive(Debug)]
pub(super) enum Then {
    /// Sends it on. A session that reads must also remember what it had seen before.
    Answer { origin: Origin, seen: Option<PartitionClock> },
    /// Runs this scan or count, now that a majority has applied the log.
    Resume(Plain),
    /// Sends it on, but takes the plain path if the log refuses for lack of a majority.
    AnswerOrFallBack(Plain),
    /// Combines it with what the replicas said about a plain write of that id, if they were asked.
    Outcome { origin: Origin, plain: Option<Settled> },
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

impl Shard {
    /// Whether a client's request needs the log.
    pub(in crate::shard) fn uses_log(&self, request: &Request) -> bool {
        let has_primary = self.has_primary();
        let is_linearizable = || request.op.bucket().is_some_and(|it| self.is_linearizable(it));
        match &request.op {
            Op::Conditional(_) => true,
            Op::Get { .. } => has_primary && request.level != Level::One || is_linearizable(),
            Op::Put { context, .. } | Op::Delete { context, .. } => {
                has_primary
                    || is_linearizable()
                    || request.previous && self.prefers_log(request, context)
                    || *context == WriteContext::Known && self.changes_through_log(request)
            }
            Op::Expire { .. } => {
                has_primary || is_linearizable() || self.changes_through_log(request)
            }
            Op::Batch { .. } => has_primary || is_linearizable(),
            Op::Scan(_) | Op::Count { .. } | Op::Conflicts { .. } => {
                has_primary && request.level != Level::One
            }
            Op::Outcome { .. } => has_primary,
            Op::Search(search) => has_primary && search.fresh && request.level != Level::One,
            Op::Explain { .. } | Op::Verify { .. } | Op::Define(_) => false,
        }
    }

    /// Begins a request for which [`Shard::uses_log`] holds.
    pub(in crate::shard) fn begin_through_log<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        ticket: Ticket,
        request: Box<Request>,
    ) -> Result<(), Fault> {
        let (origin, left_ms) = (Origin::Client(ticket), request.left_ms);
        let deadline = step.now.mono.plus_ms(left_ms.into());
        if let Op::Outcome { id, key } = &request.op {
            self.ask_log_for_outcome(step, origin, (*id, key.clone(), left_ms), None);
        } else if matches!(
            request.op,
            Op::Scan(_) | Op::Count { .. } | Op::Conflicts { .. } | Op::Search(_)
        ) {
            let then = Then::Resume(Plain { ticket, request, deadline });
            self.submit(step, (PartitionId(0), left_ms), Job::internal(Task::Barrier, 1), then);
        } else if self.may_fall_back(&request) {
            let (place, job) = self.job(step.now, origin, (*request).clone())?;
            let then = Then::AnswerOrFallBack(Plain { ticket, request, deadline });
            self.submit(step, (place.partition, left_ms.div_ceil(2)), job, then);
        } else {
            self.run_through_log(step, origin, *request)?;
        }
        Ok(())
    }

    /// Sends a read or write of keys through the log of their partition.
    pub(in crate::shard) fn run_through_log<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        origin: Origin,
        request: Request,
    ) -> Result<(), Fault> {
        let (left_ms, seen) = (request.left_ms, request.session.as_ref().map(|it| it.seen.clone()));
        let (place, job) = self.job(step.now, origin, request)?;
        self.submit(step, (place.partition, left_ms), job, Then::Answer { origin, seen });
        Ok(())
    }

    /// Answers OUTCOME for a write that may have gone through the log. `plain` is what the replicas
    /// know about a plain write of that id.
    pub(in crate::shard) fn ask_log_for_outcome<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        origin: Origin,
        (id, key, left_ms): (RequestId, Key, u32),
        plain: Option<Settled>,
    ) {
        let has_log = self.layout().is_some_and(Layout::has_level_2);
        match (self.place(&key), plain) {
            (_, Some(plain)) if !has_log || plain.known == Known::Applied => {
                self.answer(step, origin, Seq(0), Reply::Outcome(plain));
            }
            (Ok(place), plain) => {
                let job = Job::internal(Task::Outcome { key, id }, 0);
                self.submit(step, (place.partition, left_ms), job, Then::Outcome { origin, plain });
            }
            (Err(fault), _) => self.fail(step, origin, fault),
        }
    }

    /// Makes the leader of a partition talk to all replicas, or a replica become the leader.
    pub(in crate::shard::consensus) fn nudge_log<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        partition: PartitionId,
    ) {
        self.submit(step, (partition, NUDGE_MS), Job::internal(Task::Barrier, 0), Then::Nothing);
    }

    pub(in crate::shard::consensus) fn is_linearizable(&self, bucket: BucketId) -> bool {
        self.layout().is_some_and(|layout| layout.is_linearizable(bucket))
    }

    /// Whether the plain and the conditional writes of a key are put into one order: in a bucket of
    /// a masterless cluster that shows one winner and has no merge rule for the key.
    pub(in crate::shard) fn orders_writes(&self, key: &Key) -> bool {
        self.layout().is_some_and(Layout::has_level_3)
            && !key.bucket.is_own()
            && !self.has_primary()
            && !self.is_linearizable(key.bucket)
            && !self.keeps_losers(key)
    }

    /// Whether a request is a delete or EXPIRE that needs a majority anyway, and must be ordered
    /// with the conditional writes of its key.
    fn changes_through_log(&self, request: &Request) -> bool {
        let (Op::Delete { key, .. } | Op::Expire { key, .. }) = &request.op else { return false };
        let Ok(place) = self.place(key) else { return false };
        let majority = Level::Quorum.required(place.replica_set.len());
        let is_majority =
            |number| needed("", number, request, &place.replica_set).is_ok_and(|it| it >= majority);
        // All attempts of a request with an id must take the same path, or none finds the others.
        let may_skip_log = || request.request_id.is_none() && self.is_alone_and_quiet(&place);
        self.orders_writes(key)
            && is_majority(request.r)
            && is_majority(request.w)
            && !may_skip_log()
            && !self.has_plain_record(key.token, named(request))
            && !planted(ExtraBug::DeleteBypassesLog)
            && !planted(Bug::DeletedUnheard)
    }

    /// Whether this shard has the only replica of a partition and its log has nothing under way. A
    /// plain write is then ordered with the log as it is, and saves an fsync.
    fn is_alone_and_quiet(&self, place: &KeyPlacement) -> bool {
        let log = self.consensus.logs.get(&place.partition);
        place.replica_set.len() == 1
            && !self.is_joint(place.partition)
            && self.serves(place.partition)
            && self.partitions.owned(place.partition).is_some_and(|owned| {
                owned.is_ready() && log.is_none_or(|log| log.is_quiet(owned.clock()))
            })
    }

    fn has_primary(&self) -> bool {
        self.layout().is_some_and(|layout| layout.mode() == Mode::PrimarySecondary)
    }

    /// Whether a SET must be ordered by the log because of its expiry: it keeps the TTL of the old
    /// value, or it has already expired and is a delete.
    pub(in crate::shard) fn expiry_needs_log(&self, request: &Request, now: Now) -> bool {
        let Op::Put { key, expiry, context, .. } = &request.op else { return false };
        let may_skip_log = |place| request.request_id.is_none() && self.is_alone_and_quiet(&place);
        (*expiry == Expiry::Kept || matches!(expiry, Expiry::At(ms) if *ms <= now.unix_ms))
            && *context == WriteContext::Known
            && self.orders_writes(key)
            && self.prefers_log(request, context)
            && !self.place(key).is_ok_and(may_skip_log)
            && !self.has_plain_record(key.token, named(request))
    }

    /// Whether a write that depends on the old value needs a majority anyway. Otherwise it stays on
    /// the plain path. So does a write with a context token, which may leave siblings.
    fn prefers_log(&self, request: &Request, context: &WriteContext) -> bool {
        if request.level == Level::One
            || matches!(context, WriteContext::Token(_))
            || !self.layout().is_some_and(Layout::has_level_2)
        {
            return false;
        }
        let Some(Ok(KeyPlacement { replica_set, .. })) =
            request.op.key().map(|key| self.place(key))
        else {
            return false;
        };
        let majority = Level::Quorum.required(replica_set.len());
        let is_majority = |number: Option<u8>| number.is_none_or(|it| usize::from(it) >= majority);
        let reads_majority = matches!(request.op, Op::Delete { .. }) && is_majority(request.r);
        is_majority(request.w)
            && (reads_majority || self.check_reach(&replica_set, majority).is_ok())
    }

    /// Whether the plain path could still acknowledge a `SET ... GET` with the help of hints.
    fn may_fall_back(&self, request: &Request) -> bool {
        let Op::Put { key, .. } = &request.op else { return false };
        request.level == Level::Sloppy
            && !self.has_primary()
            && !self.is_linearizable(key.bucket)
            && self.place(key).is_ok_and(|place| self.has_fallbacks(&place.replica_set))
    }

    /// Checks a request, and turns it into a job for the leader.
    fn job(
        &mut self,
        now: Now,
        origin: Origin,
        request: Request,
    ) -> Result<(KeyPlacement, Job), Fault> {
        let layout = self.upgraded_layout("a conditional write")?;
        let names_writes = layout.has_level_3();
        let policy = request.op.bucket().and_then(|bucket| layout.buckets.policy(bucket));
        let bucket_bytes_max = policy.and_then(|policy| policy.value_bytes_max);
        let place = self.place_all(origin, &request.op)?;
        let mut replicas = needed("w", request.w, &request, &place.replica_set)?;
        let readers = needed("r", request.r, &request, &place.replica_set)?;
        if self.changes_through_log(&request) {
            // The leader reads as many replicas as must apply the write.
            replicas = replicas.max(readers);
            self.check_reach(&place.replica_set, replicas)?;
        }
        let mut command = command(request.op, place.partition)?;
        if let (Command::Append { bytes_max, .. }, Some(max)) = (&mut command, bucket_bytes_max) {
            *bytes_max = (*bytes_max).min(max.into());
        }
        let is_write = command.is_write();
        let wants_more = is_write && replicas > Level::Quorum.required(place.replica_set.len());
        let own_id = || (is_write && names_writes).then(|| self.new_request_id(now));
        let id = request.request_id.filter(|_| is_write).or_else(own_id);
        let job = Job {
            task: Task::Run(command),
            id,
            is_retry: request.attempt == Attempt::Again,
            previous: request.previous,
            has_session: request.session.is_some(),
            copies: if wants_more { byte(replicas) } else { u8::from(!self.has_primary()) },
        };
        Ok((place, job))
    }

    /// The one partition in which all keys of an operation lie.
    fn place_all(&mut self, origin: Origin, op: &Op) -> Result<KeyPlacement, Fault> {
        let command = if let Op::Conditional(command) = op { Some(&**command) } else { None };
        let items = if let Op::Batch { items, .. } = op { items.as_slice() } else { &[] };
        let many =
            command.into_iter().flat_map(Command::keys).chain(items.iter().map(|it| &it.key));
        let mut keys = op.key().into_iter().chain(many);
        let no_key = || Fault::BadRequest { text: String::from("the request names no key") };
        let place = self.place_for(origin, keys.next().ok_or_else(no_key)?)?;
        let partitions = self.layout().map_or(1, |layout| layout.partitions);
        if keys.any(|key| key.token.partition(partitions) != place.partition) {
            return Err(Rejection::SeveralPartitions.into());
        }
        Ok(place)
    }
}

impl Then {
    /// The log has answered.
    pub(super) fn finish<T: Table>(
        self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        job: &Job,
        mut reply: Reply,
    ) {
        match self {
            Self::Answer { origin, seen } => {
                let seen = seen.unwrap_or_default();
                for (read, key) in reads(&mut reply).into_iter().zip(job.task.keys()) {
                    read.unsettled.join(&seen);
                    read.merge = if read.siblings.len() > 1 { shard.rule(key) } else { None };
                }
                shard.answer(step, origin, Seq(0), reply);
            }
            Self::Resume(plain) => plain.run(shard, step),
            Self::AnswerOrFallBack(plain) => {
                shard.answer(step, Origin::Client(plain.ticket), Seq(0), reply);
            }
            Self::Outcome { origin, plain } => {
                let is_applied = matches!(&reply, Reply::Outcome(it) if it.known == Known::Applied);
                let unsure = plain.filter(|plain| plain.known == Known::Unknown && !is_applied);
                shard.answer(step, origin, Seq(0), unsure.map_or(reply, Reply::Outcome));
            }
            Self::Nothing => shard.consensus.nudges.on_end(),
        }
    }

    /// The log has refused, or the outcome is unknown.
    pub(super) fn fail<T: Table>(
        self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        fault: Fault,
    ) {
        match self {
            Self::Answer { origin, .. } => shard.fail(step, origin, fault),
            Self::AnswerOrFallBack(plain) if matches!(fault, Fault::Unavailable { .. }) => {
                debug_assert_eq!(fault.outcome(), Outcome::Refused, "the log did not apply it");
                plain.run(shard, step);
            }
            Self::Resume(plain) | Self::AnswerOrFallBack(plain) => {
                shard.fail(step, Origin::Client(plain.ticket), fault);
            }
            Self::Outcome { origin, plain } => {
                let unsure = plain.filter(|plain| plain.known == Known::Unknown);
                let settled = unsure.unwrap_or_else(|| Settled {
                    known: Known::Unknown,
                    detail: format!("the log of its partition could not be asked: {fault}"),
                });
                shard.answer(step, origin, Seq(0), Reply::Outcome(settled));
            }
            Self::Nothing => shard.consensus.nudges.on_end(),
        }
    }
}

impl Plain {
    fn run<T: Table>(mut self, shard: &mut Shard, step: &mut StepContext<'_, T>) {
        self.request.left_ms = rest_ms(step.now.mono, self.deadline);
        let begun = if self.request.left_ms == 0 {
            Err(Fault::TimedOut)
        } else {
            shard.begin_plain(step, self.ticket, self.request)
        };
        if let Err(fault) = begun {
            shard.fail(step, Origin::Client(self.ticket), fault);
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
