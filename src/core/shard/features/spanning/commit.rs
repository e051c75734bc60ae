//! The rounds that follow the evaluation of an attempt.
//!
//! An attempt that writes nothing checks that its keys are unchanged, which needs no disk. Any
//! other attempt is prepared in all partitions at once, decided at its home, and then resolved. The
//! client usually gets its reply before that last round, because reads of a locked key wait.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::evaluation::{Plan, Share};
use super::fetches::Fetches;
use super::rounds::Rounds;
use super::subject::Subject;
use crate::api::{Fault, Reply};
use crate::causality::Dot;
use crate::hash::{BucketId, Key, PartitionId};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::redis::{Evaluated, Value};
use crate::shard::calls::Context;
use crate::shard::calls::cuts::Cut;
use crate::shard::protocol::steps::{Action, Home, Part, Resolution, Step};
use crate::shard::replication::cut::CutOp;
use crate::shard::view::Demand;

/// A transaction with more than this many milliseconds of work replies only once it is applied.
/// Otherwise its client's next read could time out.
const QUICK_WORK_MS_MAX: u64 = 200;

/// What the attempts of a transaction share.
type Shared<'a> = (&'a Subject, &'a mut Rounds);

#[derive(Debug)]
pub(super) struct Commit {
    phase: CommitPhase,
    home: Home,
    /// The reply; `None` once the client has it.
    reply: Option<Reply>,
    published: Vec<(Bytes, Bytes)>,
    /// What the home publishes.
    messages: Vec<(Bytes, Bytes)>,
    events: Vec<(PartitionId, Dot)>,
    /// The keys in each partition.
    keys: BTreeMap<PartitionId, Vec<Key>>,
    /// The home's part, if the decision carries it.
    home_part: Option<Part>,
    /// The cut that is yet to be confirmed, once the keys are validated or locked.
    cut: Option<Arc<Cut>>,
}

/// The round that is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CommitPhase {
    Validating,
    Locking,
    Preparing,
    Deciding,
    Resolving,
}

/// What follows a round in which every step has succeeded.
pub(super) enum CommitProgress {
    Waiting,
    /// The client gets this reply, while the next round is under way.
    Committed(Reply),
    Finished(Option<Reply>),
    Locked,
    /// The attempt must be aborted.
    TooSlow,
}

impl Commit {
    pub(super) fn begin(
        cx: &mut Context<'_>,
        (subject, rounds): Shared<'_>,
        mut plan: Plan,
        fetches: &Fetches,
        home: Home,
    ) -> Self {
        let cut = subject.cut.clone().filter(|_| !matches!(plan.reply, Reply::Fault(_)));
        let must_commit = (subject.stores_results() || !plan.messages.is_empty())
            && !matches!(plan.reply, Reply::Fault(_));
        if !must_commit && !plan.writes() {
            // A session must never see less than it has read here.
            if let Reply::Evaluated { result, .. } = &mut plan.reply
                && rounds.request.session.is_some()
            {
                result.events = fetches.events();
            }
            let (commit, shares) = Self::new(cx, rounds, plan, home, CommitPhase::Validating);
            commit.validate(cx, (subject, rounds), shares, fetches);
            return Self { cut, ..commit };
        }
        // All tries of a request meet at its first key, also those that run in a group.
        if subject.has_given_id() || !plan.shares.contains_key(&home.partition) {
            plan.lock(fetches, &subject.first);
        }
        let (mut commit, shares) = Self::new(cx, rounds, plan, home, CommitPhase::Preparing);
        commit.cut = cut;
        commit.prepare(cx, (subject, rounds), shares);
        commit
    }

    /// Places intents that neither check nor change anything.
    pub(super) fn lock(
        cx: &mut Context<'_>,
        (subject, rounds): Shared<'_>,
        plan: Plan,
        home: Home,
    ) -> Self {
        let (mut commit, shares) = Self::new(cx, rounds, plan, home, CommitPhase::Locking);
        commit.prepare(cx, (subject, rounds), shares);
        commit
    }

    /// Also releases the partitions whose keys the plan has not used.
    fn new(
        cx: &mut Context<'_>,
        rounds: &mut Rounds,
        Plan { reply, published, messages, shares, .. }: Plan,
        home: Home,
        phase: CommitPhase,
    ) -> (Self, BTreeMap<PartitionId, Share>) {
        rounds.release(cx, |partition| !shares.contains_key(&partition));
        let (reply, events, keys) = (Some(reply), Vec::new(), BTreeMap::new());
        let (home_part, cut) = (None, None);
        (Self { phase, home, reply, published, messages, events, keys, home_part, cut }, shares)
    }

    fn validate(
        &self,
        cx: &mut Context<'_>,
        (subject, rounds): Shared<'_>,
        shares: BTreeMap<PartitionId, Share>,
        fetches: &Fetches,
    ) {
        let result = self.reply.as_ref().and_then(Evaluated::in_reply);
        let is_blocked = result.is_some_and(|result| matches!(result.value, Value::Blocked(..)));
        for (partition, share) in shares {
            let keys: Vec<Key> = share.uses.into_keys().collect();
            let versions = keys.iter().map(|key| fetches.keys[key].version.clone()).collect();
            let registration = subject.registration_for(&keys).filter(|_| is_blocked);
            let step = subject.step(rounds.attempt, keys, Action::Validate(versions));
            rounds.ask(cx, partition, Step { registration, ..step });
        }
    }

    fn prepare(
        &mut self,
        cx: &mut Context<'_>,
        (subject, rounds): Shared<'_>,
        shares: BTreeMap<PartitionId, Share>,
    ) {
        let parts: Vec<_> = shares.into_iter().map(|(id, share)| (id, share.into_part())).collect();
        let keys = parts.iter().map(|(_, (keys, _))| keys.len()).sum();
        rounds.allow_for(parts.len(), keys, parts.iter().map(|(_, (_, part))| part.bytes()).sum());
        let is_locking = self.phase == CommitPhase::Locking;
        let is_quick = rounds.work_ms() <= QUICK_WORK_MS_MAX;
        for (partition, (keys, part)) in parts {
            self.keys.insert(partition, keys.clone());
            // Only an intent orders a plain write of one key with a plain read of another.
            if partition == self.home.partition
                && !is_locking
                && self.cut.is_none()
                && (keys.len() == 1 && is_quick || !has_plain_writes(cx, &keys))
            {
                self.home_part = Some(part);
                continue;
            }
            let action =
                Action::Prepare { permit: rounds.permit(partition), home: self.home, part };
            let step = subject.step(rounds.attempt, keys, action);
            if planted(Bug::CommitBeforePrepare) && partition != self.home.partition && !is_locking
            {
                rounds.send_unawaited(cx, partition, step);
            } else {
                rounds.ask(cx, partition, step);
            }
        }
    }

    pub(super) fn on_done(
        &mut self,
        rounds: &mut Rounds,
        partition: PartitionId,
        mut events: Vec<(PartitionId, Dot)>,
    ) {
        if matches!(
            self.phase,
            CommitPhase::Validating | CommitPhase::Deciding | CommitPhase::Resolving
        ) {
            self.events.append(&mut events);
            rounds.on_released(partition);
        }
    }

    /// The home has committed, and has published the messages.
    pub(super) fn on_published(&mut self, rounds: &mut Rounds, published: Evaluated) {
        if let Some(Reply::Evaluated { result, .. }) = &mut self.reply {
            result.count_receivers(&published.receivers());
        }
        self.on_done(rounds, self.home.partition, published.events);
    }

    /// Whether writers must stay paused for its cut.
    pub(super) fn has_unconfirmed_cut(&self) -> bool {
        self.cut.is_some()
    }

    pub(super) fn advance(&mut self, cx: &mut Context<'_>, shared: Shared<'_>) -> CommitProgress {
        if let Some(cut) = self.cut.take().filter(|_| !planted(Bug::ListingNotConfirmed)) {
            let origin = shared.1.await_other(cx, self.home.partition);
            CutOp::confirm(cx, origin, &cut, shared.1.attempt.age, shared.1.work_ms());
            return CommitProgress::Waiting;
        }
        match self.phase {
            CommitPhase::Validating => {
                cx.spanning.commits += u64::from(!matches!(self.reply, Some(Reply::Fault(_))));
                CommitProgress::Finished(self.take_reply())
            }
            CommitPhase::Locking => CommitProgress::Locked,
            CommitPhase::Preparing if shared.1.left_ms(cx.now.mono) == 0 => CommitProgress::TooSlow,
            CommitPhase::Preparing => self.decide(cx, shared),
            CommitPhase::Deciding => self.resolve(cx, shared),
            CommitPhase::Resolving => {
                shared.1.tell(cx, self.home.partition, Action::Forget);
                CommitProgress::Finished(self.take_reply())
            }
        }
    }

    fn decide(&mut self, cx: &mut Context<'_>, (subject, rounds): Shared<'_>) -> CommitProgress {
        sometimes!("a transaction across partitions had locked all its keys");
        let home = self.home.partition;
        let keys = self.keys.remove(&home).expect("the home takes part");
        let action = Action::Commit {
            permit: rounds.permit(home),
            part: self.home_part.take(),
            others: self.keys.keys().copied().collect(),
            result: self.reply.as_ref().map(Reply::to_stored).unwrap_or_default(),
        };
        let messages = std::mem::take(&mut self.messages);
        rounds.ask(cx, home, Step { messages, ..subject.step(rounds.attempt, keys, action) });
        self.phase = CommitPhase::Deciding;
        CommitProgress::Waiting
    }

    fn resolve(&mut self, cx: &mut Context<'_>, (subject, rounds): Shared<'_>) -> CommitProgress {
        cx.spanning.commits += 1;
        let waits = rounds.work_ms() > QUICK_WORK_MS_MAX
            || must_be_applied(cx, subject.first.bucket, rounds);
        let reply = if waits { None } else { self.take_reply() };
        if reply.is_some() {
            rounds.restart_clock(cx);
        }
        for (partition, keys) in std::mem::take(&mut self.keys) {
            let step = Step::new(rounds.attempt, Action::Resolve(Resolution::Commit));
            rounds.ask(cx, partition, Step { keys, ..step });
        }
        self.phase = CommitPhase::Resolving;
        reply.map_or(CommitProgress::Waiting, CommitProgress::Committed)
    }

    /// The reply after a step has failed, if it is too late to abort.
    pub(super) fn irrevocable_reply(
        &mut self,
        cx: &Context<'_>,
        (subject, rounds): Shared<'_>,
        is_unknown: bool,
    ) -> Option<Reply> {
        let detail = match self.phase {
            CommitPhase::Resolving
                if self.reply.is_some() && !must_be_applied(cx, subject.first.bucket, rounds) =>
            {
                return self.take_reply();
            }
            CommitPhase::Deciding if is_unknown => {
                "the partition of its first key did not confirm it"
            }
            CommitPhase::Resolving => "it is committed, but a partition has not applied it in time",
            CommitPhase::Validating
            | CommitPhase::Locking
            | CommitPhase::Preparing
            | CommitPhase::Deciding => {
                return None;
            }
        };
        let request_id = subject.name.expect("a transaction that writes has an id").id;
        Some(Reply::Fault(Fault::OutcomeUnknown { request_id, detail: detail.to_owned() }))
    }

    fn take_reply(&mut self) -> Option<Reply> {
        let mut reply = with_events(self.reply.take()?, std::mem::take(&mut self.events));
        if let Reply::Evaluated { result, .. } = &mut reply {
            result.published = std::mem::take(&mut self.published);
        }
        Some(reply)
    }
}

fn has_plain_writes(cx: &Context<'_>, keys: &[Key]) -> bool {
    !keys.iter().all(|key| cx.view.is_linearizable(key.bucket))
}

/// Whether the client may go on to read in a way that does not wait for intents, or not for long.
pub(super) fn must_be_applied(cx: &Context<'_>, written: BucketId, rounds: &Rounds) -> bool {
    let mut indexes =
        cx.view.layout().into_iter().flat_map(|layout| layout.extension.indexes.enabled());
    rounds.request.session.is_some()
        || !Demand::of_write(&rounds.request).is_simple_majority()
        || indexes.any(|(bucket, _)| bucket == written)
}

/// Adds the dots of the writes to a reply.
pub(super) fn with_events(mut reply: Reply, all: Vec<(PartitionId, Dot)>) -> Reply {
    if all.is_empty() {
        return reply;
    }
    if let Reply::Evaluated { result, .. } = reply {
        return Evaluated { events: all, ..*result }.into_reply();
    }
    if let Reply::BatchWritten { events, .. } = &mut reply {
        *events = all;
    }
    reply
}
