//! Makes attempts at a transaction until one commits, fails for good, or the time is up.
//!
//! An attempt reads, runs, and reads again for as long as a run misses keys or pages. After a
//! conflict the next one keeps the transaction's age, so it ends up as the oldest, which no other
//! transaction can overtake. Plain writes know no ages, so after a conflict with them an attempt
//! only locks the keys, and the next one reads under those locks (`consensus/intents/pins.rs`).

use std::collections::BTreeSet;
use std::sync::Arc;

use rand::RngExt;

use super::commit::{Commit, CommitProgress, with_events};
use super::evaluation::{Plan, evaluate};
use super::fetches::Fetches;
use super::rounds::Rounds;
use super::subject::{Subject, take_command};
use crate::api::{Command, Fault, InternalReply, Outcome, Reply, Request, Rerun};
use crate::causality::Actor;
use crate::hash::{Key, PartitionId};
use crate::redis::{Evaluated, Value, watch_forgotten};
use crate::shard::calls::cuts::Cut;
use crate::shard::calls::{Context, Event, Next, Operation};
use crate::shard::protocol::consensus::Registration;
use crate::shard::protocol::steps::{Action, Home, Permit, StepReply, Wanted};
use crate::shard::protocol::{Message, Origin, Seq};
use crate::shard::replication::cut::extend_pause;
use crate::time::{Mono, Now};

/// The conflicts after which a transaction locks its keys before it reads them. One is enough if
/// it has met the value of a plain write.
const OPTIMISTIC_CONFLICTS_MAX: u32 = 3;
/// The longest pause between two attempts, in milliseconds.
const PAUSE_MS_MAX: u32 = 50;

#[derive(Debug)]
pub(crate) struct SpanningOp {
    /// `None` once the client has its reply.
    origin: Option<Origin>,
    subject: Subject,
    rounds: Rounds,
    /// The keys that a script is expected to use besides those that it declares.
    guesses: Vec<Key>,
    seed: u64,
    conflicts: u32,
    has_met_plain_write: bool,
    /// Whether the last run wrote nothing, although the commands may write.
    has_only_read: bool,
    goal: Goal,
    stage: Stage,
    /// The weightiest answer of this round that ends the attempt.
    setback: Option<Setback>,
}

/// What an attempt is for.
#[derive(Debug)]
enum Goal {
    Run,
    /// The attempt keeps plain writes away from the keys, for the next attempt.
    Lock,
    /// The attempt records, for retries, the failure of a WATCH, unless an earlier try has
    /// committed.
    RecordWatchFailure(WatchFailure),
    /// The attempt waits until an earlier try is applied, and finds the events for the client's
    /// session.
    Replay(Box<Reply>),
}

#[derive(Debug)]
enum Stage {
    /// The next attempt begins at this time.
    Pausing(Mono),
    Reading(Box<Reading>),
    Committing(Box<Commit>),
}

#[derive(Debug)]
struct Reading {
    fetches: Fetches,
    /// The actor of the home's log.
    log: Actor,
    /// The time of the first run, which the later ones share: for expiry in milliseconds, and for
    /// TIME in microseconds.
    time: Option<(u64, u64)>,
    /// When to run, if the shard had no time for that.
    resume: Option<Mono>,
}

#[derive(Debug)]
enum Setback {
    Conflict,
    WatchFailed(WatchFailure),
    Failed(Fault),
    FirstResult(Box<Reply>),
}

#[derive(Clone, Copy, Debug)]
enum WatchFailure {
    /// A leader cannot tell whether a watched key has changed.
    Forgotten,
    Changed,
}

impl WatchFailure {
    fn reply(self) -> Reply {
        match self {
            Self::Forgotten => Reply::Fault(watch_forgotten()),
            Self::Changed => Evaluated::of(Value::NullArray).into_reply(),
        }
    }
}

impl Setback {
    fn weight(&self) -> u8 {
        match self {
            Self::Conflict => 0,
            Self::WatchFailed(WatchFailure::Forgotten) => 1,
            Self::WatchFailed(WatchFailure::Changed) => 2,
            Self::Failed(_) => 3,
            Self::FirstResult(_) => 4,
        }
    }
}

impl Operation for SpanningOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        match &self.stage {
            Stage::Pausing(until) => *until,
            Stage::Reading(reading) => reading.resume.unwrap_or(Mono(u64::MAX)),
            Stage::Committing(_) => Mono(u64::MAX),
        }
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, Message::ForwardReply { reply, .. }) if cx.view.is_me(by.from) => {
                let Some(partition) = self.rounds.on_answer(by.request_index, cx.now.mono) else {
                    return Some(self);
                };
                self.extend_pause(cx, &reply);
                let setback = self.on_reply(partition, *reply, cx.now.mono).err();
                let both = setback.into_iter().chain(self.setback.take());
                self.setback = both.max_by_key(Setback::weight);
                self.rounds.send_backlog(cx, self.setback.is_some());
                self.advance(cx)
            }
            Event::Timer => self.advance(cx),
            Event::Answer(..) | Event::ViewChange | Event::RingChange => Some(self),
        }
    }
}

impl SpanningOp {
    /// Starts the command or batch of a request. A blocking command comes with its `registration`.
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        origin: Origin,
        mut request: Request,
        guesses: Vec<Key>,
        mut registration: Option<Registration>,
    ) {
        if let Some(registration) = &mut registration {
            registration.tokens.sort_unstable();
        }
        let command = take_command(&mut request);
        let subject = Subject { registration, ..Subject::new(cx, &request, command) };
        Self::start(cx, origin, request, subject, guesses);
    }

    /// Starts a script that takes effect only if a cut still holds, and else fails with `KeyInUse`.
    pub(crate) fn begin_at_cut(
        cx: &mut Context<'_>,
        origin: Origin,
        mut request: Request,
        guesses: Vec<Key>,
        cut: Arc<Cut>,
    ) {
        let command = take_command(&mut request);
        let subject = Subject { cut: Some(cut), ..Subject::new(cx, &request, command) };
        Self::start(cx, origin, request, subject, guesses);
    }

    pub(super) fn start(
        cx: &mut Context<'_>,
        origin: Origin,
        request: Request,
        subject: Subject,
        guesses: Vec<Key>,
    ) {
        let time = subject
            .registration
            .as_ref()
            .map_or_else(|| cx.timestamp(), |blocked| blocked.since.time);
        let operation = Box::new(Self {
            origin: Some(origin),
            subject,
            rounds: Rounds::new(cx, time, request),
            guesses,
            seed: cx.random.random(),
            conflicts: 0,
            has_met_plain_write: false,
            has_only_read: false,
            goal: Goal::Run,
            stage: Stage::Pausing(cx.now.mono),
            setback: None,
        });
        cx.start(operation.rounds.operation, operation, Self::advance);
    }

    pub(crate) fn names(&self, key: &Key) -> bool {
        self.subject.command.keys().any(|own| own == key)
    }

    /// Keeps writers away from the cut of a script, while its leaders make progress.
    fn extend_pause(&self, cx: &mut Context<'_>, reply: &Reply) {
        if let (Some(cut), Reply::Internal(InternalReply::Step(reply))) = (&self.subject.cut, reply)
            && !matches!(**reply, StepReply::Queued(_))
            && !matches!(&self.stage, Stage::Committing(commit) if !commit.has_unconfirmed_cut())
        {
            extend_pause(cx, cut);
        }
    }

    fn on_reply(&mut self, partition: PartitionId, reply: Reply, now: Mono) -> Result<(), Setback> {
        // That is how a cut is confirmed.
        if matches!(reply, Reply::Count(_)) {
            return Ok(());
        }
        if let (Reply::Evaluated { result, .. }, Stage::Committing(commit)) =
            (&reply, &mut self.stage)
        {
            commit.on_published(&mut self.rounds, (**result).clone());
            return Ok(());
        }
        match (StepReply::from_reply(reply).map_err(Setback::Failed)?, &mut self.stage) {
            (StepReply::Fetched(fetched), Stage::Reading(reading)) => {
                self.rounds.set_permit(partition, fetched.permit);
                let mut dots = fetched.keys.iter().flat_map(|(version, _)| version);
                self.has_met_plain_write |= dots.any(|dot| dot.seq > 0 && !dot.actor.is_log());
                if partition == self.subject.home() {
                    reading.log = fetched.log;
                }
                let is_same = reading.fetches.add(partition, fetched).map_err(Setback::Failed)?;
                if is_same { Ok(()) } else { Err(Setback::Conflict) }
            }
            // Two scripts that hold locks could wait for each other's keys.
            (StepReply::Queued(_), Stage::Reading(reading)) if self.rounds.may_have_intents() => {
                self.guesses.extend(reading.fetches.needed_in(partition).cloned());
                Err(Setback::Conflict)
            }
            // The next round asks again.
            (StepReply::Queued(intent), Stage::Reading(_)) => {
                self.rounds.on_queued(partition, intent, now).map_err(Setback::Failed)
            }
            (StepReply::Done(events), Stage::Committing(commit)) => {
                commit.on_done(&mut self.rounds, partition, events);
                Ok(())
            }
            (StepReply::WatchFailed, _) => Err(Setback::WatchFailed(WatchFailure::Changed)),
            (StepReply::WatchForgotten, _) => Err(Setback::WatchFailed(WatchFailure::Forgotten)),
            (StepReply::FirstResult(reply), _) => Err(Setback::FirstResult(reply)),
            _ => Err(Setback::Conflict),
        }
    }

    /// Begins the next round, once the last one has ended.
    fn advance(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        if self.rounds.is_waiting() {
            return Some(self);
        }
        if let Some(setback) = self.setback.take() {
            return self.on_setback(cx, setback);
        }
        match std::mem::replace(&mut self.stage, Stage::Pausing(cx.now.mono)) {
            Stage::Committing(commit) => self.commit(cx, commit),
            _ if let Err(fault) = self.rounds.check_time(cx.now.mono) => self.fail(cx, fault),
            Stage::Pausing(_) => self.begin_attempt(cx),
            Stage::Reading(reading) if reading.fetches.is_complete() => self.run(cx, reading),
            Stage::Reading(reading) => self.read(cx, reading),
        }
    }

    fn begin_attempt(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        // A later attempt has reservations, for which others would wait.
        if self.rounds.attempt.number == 0
            && let Some(poll) = cx.cuts.drain.next_poll(cx.now.mono)
        {
            self.stage = Stage::Pausing(poll);
            return Some(self);
        }
        let needs_all = !matches!(self.goal, Goal::RecordWatchFailure(_));
        let keys = self.subject.command.keys().chain(&self.guesses).filter(|_| needs_all);
        let keys = keys.chain([&self.subject.first]).cloned();
        let mut fetches = Fetches::new(self.subject.partitions, keys);
        let mut unread = BTreeSet::new();
        unread.extend(self.subject.take_unread());
        // The home must give out a permit, and contended keys need a place in line.
        for key in self.guesses.iter().chain([&self.subject.first]) {
            unread.remove(key);
        }
        for partition in fetches.skip(&unread) {
            self.rounds.set_permit(partition, Permit::UNREAD);
        }
        if let Some(group) = &mut self.subject.group {
            group.forget_run();
        }
        self.read(cx, Box::new(Reading { fetches, log: Actor(0), time: None, resume: None }))
    }

    /// Asks for what the attempt lacks, and renews its other reservations.
    fn read(mut self: Box<Self>, cx: &mut Context<'_>, reading: Box<Reading>) -> Next<Self> {
        let uses_locks = matches!(self.goal, Goal::Lock) || self.rounds.may_have_intents();
        let is_read_only = self.subject.name.is_none() || self.has_only_read && uses_locks;
        let (Self { subject, rounds, goal, .. }, fetches) = (&mut *self, &reading.fetches);
        let wanted = if matches!(goal, Goal::Run) { &subject.wanted } else { &Wanted::Nothing };
        let reads = fetches.next_reads(wanted);
        rounds.allow_for(reads.len(), fetches.key_count(), fetches.bytes);
        let looks_up = subject.has_given_id() && !matches!(goal, Goal::Replay(_));
        for (partition, keys, wanted) in reads {
            let mut step =
                subject.step(rounds.attempt, keys, Action::Read { wanted, is_read_only });
            step.request = subject.name.filter(|_| looks_up && partition == subject.home());
            step.registration = subject.registration_for(&step.keys);
            rounds.ask(cx, partition, step);
        }
        for partition in rounds.neglected(cx) {
            let renewal = Action::Read { wanted: Wanted::Nothing, is_read_only };
            rounds.ask(cx, partition, subject.step(rounds.attempt, Vec::new(), renewal));
        }
        self.stage = Stage::Reading(reading);
        self.advance(cx)
    }

    fn run(mut self: Box<Self>, cx: &mut Context<'_>, mut reading: Box<Reading>) -> Next<Self> {
        reading.resume = cx.turn_budget.is_spent(cx.now.mono).then(|| cx.now.mono.plus_ms(1));
        if reading.resume.is_some() {
            self.stage = Stage::Reading(reading);
            return Some(self);
        }
        let fetches = &mut reading.fetches;
        let mut plan = Plan::new(WatchFailure::Changed.reply());
        match &self.goal {
            Goal::Run => {
                let first = || start_time(cx, self.subject.commands(), fetches.unix_ms);
                let moment = (*reading.time.get_or_insert_with(first), self.seed);
                let Some(ran) = evaluate(cx, &mut self.subject, fetches, moment) else {
                    return self.read(cx, reading);
                };
                if let Reply::Fault(fault) = &ran.reply
                    && Rerun::is_for_coordinator(fault)
                {
                    return self.end(cx, ran.reply);
                }
                if ran.has_read && self.subject.wanted == Wanted::Nothing || ran.needs_skipped_key()
                {
                    self.subject.wanted = Wanted::Values;
                    return self.begin_attempt(cx);
                }
                if let Command::Transaction(transaction) = &self.subject.command
                    && transaction.has_script
                {
                    let used = ran.shares.values().flat_map(|share| share.uses.keys());
                    self.guesses = used.cloned().collect();
                }
                self.has_only_read = !ran.writes() && self.subject.registration.is_none();
                plan = ran;
            }
            Goal::Lock => fetches.keys.keys().for_each(|key| _ = plan.lock(fetches, key)),
            Goal::RecordWatchFailure(failure) => plan.reply = failure.reply(),
            Goal::Replay(first) => {
                let reply = with_events((**first).clone(), fetches.events());
                return self.end(cx, reply);
            }
        }
        let home = Home { partition: self.subject.home(), log: reading.log };
        let shared = (&self.subject, &mut self.rounds);
        let commit = if matches!(self.goal, Goal::Lock) {
            Commit::lock(cx, shared, plan, home)
        } else {
            Commit::begin(cx, shared, plan, fetches, home)
        };
        self.stage = Stage::Committing(Box::new(commit));
        self.advance(cx)
    }

    fn commit(mut self: Box<Self>, cx: &mut Context<'_>, mut commit: Box<Commit>) -> Next<Self> {
        match commit.advance(cx, (&self.subject, &mut self.rounds)) {
            CommitProgress::Waiting => {}
            CommitProgress::Committed(reply) => self.answer(cx, reply),
            CommitProgress::Finished(reply) => {
                if let Some(reply) = reply {
                    self.answer(cx, reply);
                }
                return None;
            }
            CommitProgress::Locked => return self.try_again(cx, Goal::Run),
            CommitProgress::TooSlow => return self.on_setback(cx, Setback::Conflict),
        }
        self.stage = Stage::Committing(commit);
        self.advance(cx)
    }

    fn on_setback(mut self: Box<Self>, cx: &mut Context<'_>, setback: Setback) -> Next<Self> {
        if let Stage::Committing(commit) = &mut self.stage {
            let is_unknown =
                matches!(&setback, Setback::Failed(fault) if fault.outcome() != Outcome::Refused);
            let shared = (&self.subject, &mut self.rounds);
            if let Some(reply) = commit.irrevocable_reply(cx, shared, is_unknown) {
                // The leaders finish the transaction.
                self.answer(cx, reply);
                return None;
            }
        }
        match setback {
            Setback::Conflict => self.on_conflict(cx),
            Setback::WatchFailed(failure) if self.subject.has_given_id() => {
                self.subject.stop_watching();
                self.rounds.release(cx, |_| true);
                self.try_again(cx, Goal::RecordWatchFailure(failure))
            }
            Setback::WatchFailed(failure) => self.end(cx, failure.reply()),
            Setback::Failed(fault) => self.fail(cx, fault),
            Setback::FirstResult(mut reply) => {
                reply.restore_result(&self.subject.command);
                if self.rounds.request.session.is_none() || matches!(*reply, Reply::Fault(_)) {
                    return self.end(cx, *reply);
                }
                self.subject.stop_watching();
                self.rounds.drop_intents(cx);
                self.try_again(cx, Goal::Replay(reply))
            }
        }
    }

    fn on_conflict(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        cx.spanning.conflicts += 1;
        self.rounds.drop_intents(cx);
        self.rounds.next_attempt();
        let pause_ms = self.conflicts.min(PAUSE_MS_MAX).min(self.rounds.left_ms(cx.now.mono));
        self.conflicts += 1;
        if matches!(self.goal, Goal::Run)
            && (self.has_met_plain_write || self.conflicts >= OPTIMISTIC_CONFLICTS_MAX)
            && !cx.view.is_linearizable(self.subject.first.bucket)
        {
            self.goal = Goal::Lock;
        }
        self.stage = Stage::Pausing(cx.now.mono.plus_ms(pause_ms.into()));
        if pause_ms == 0 { self.advance(cx) } else { Some(self) }
    }

    fn try_again(mut self: Box<Self>, cx: &mut Context<'_>, goal: Goal) -> Next<Self> {
        self.rounds.next_attempt();
        (self.goal, self.stage) = (goal, Stage::Pausing(cx.now.mono));
        self.advance(cx)
    }

    /// Ends a transaction that has not asked its home to commit, or was refused there.
    fn fail(self: Box<Self>, cx: &mut Context<'_>, fault: Fault) -> Next<Self> {
        let fault = if let (Goal::Replay(_), Some(name)) = (&self.goal, self.subject.name) {
            let detail = String::from("an earlier try is committed, but could not be read");
            Fault::OutcomeUnknown { request_id: name.id, detail }
        } else {
            as_refusal(fault)
        };
        self.end(cx, Reply::Fault(fault))
    }

    fn end(mut self: Box<Self>, cx: &mut Context<'_>, reply: Reply) -> Next<Self> {
        self.rounds.release(cx, |_| true);
        self.answer(cx, reply);
        None
    }

    fn answer(&mut self, cx: &mut Context<'_>, reply: Reply) {
        let Some(origin) = self.origin.take() else { return };
        if let Some(group) = self.subject.group.take() {
            return group.finish(cx, origin, &reply);
        }
        if let Reply::Fault(fault) = &reply
            && fault.outcome() == Outcome::Refused
            && !Rerun::is_for_coordinator(fault)
        {
            cx.spanning.aborts += 1;
        }
        cx.answer(origin, Seq(0), reply);
    }
}

/// The fault of a transaction that has not committed, whatever became of its step.
pub(super) fn as_refusal(fault: Fault) -> Fault {
    let Fault::OutcomeUnknown { detail, .. } = fault else { return fault };
    let detail = format!("{detail}; nothing was applied; retry");
    Fault::Unavailable { needed: 1, answered: 0, detail }
}

/// The time of the leaders, and a time for scripts that is not before it.
fn start_time(cx: &mut Context<'_>, commands: usize, unix_ms: u64) -> (u64, u64) {
    let now = Now { unix_ms: unix_ms.max(cx.now.unix_ms), ..cx.now };
    (unix_ms, cx.clocks.script_time_us(now, commands))
}
