//! Requests that wait at the leader, and replies that wait until they are safe to send.
//!
//! The replies of a round are safe when its entry is decided. A round that writes nothing needs a
//! quorum to confirm the ballot after its requests arrived, or a deposed leader would answer from
//! old data. In masterless mode plain reads and deletes must see what a reply reports. So it also
//! waits until a majority has applied the log, unless their votes suffice (`log/doubt.rs`), and
//! just after a ring change until no majority of the old replica set can serve them (`former.rs`).

use std::collections::BTreeMap;

use super::{Leader, Member};
use crate::api::{Command, Fault, Reply};
use crate::causality::{Dot, NodeId};
use crate::planted::{Bug, ExtraBug, planted};
use crate::redis::eval::Environment;
use crate::redis::notifications::KeyEvent;
use crate::seq::Seq;
use crate::shard::consensus::env::Env;
use crate::shard::consensus::pages::ColdPages;
use crate::shard::protocol::consensus::{Body, Done, EntryId, Job, reads};
use crate::shard::protocol::copies::Copies;
use crate::shard::protocol::{CallId, Message, byte};
use crate::shard::replication::key_events;
use crate::time::Mono;

/// The coordinator that waits for a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    pub(crate) node: NodeId,
    pub(crate) call: CallId,
    pub(crate) deadline: Mono,
}

/// A request that has not been evaluated.
#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) caller: Caller,
    pub(crate) job: Job,
    /// Set once a transaction has run and missed keys.
    pub(crate) environment: Option<Environment>,
    pub(super) pages: ColdPages,
    /// The majority read of the last round in which it waited for pages.
    pub(super) read_serial: Option<u64>,
    /// Whether it was part of an offer that a replica disagreed with.
    pub(super) was_withdrawn: bool,
}

/// The reply to a request that was evaluated.
#[derive(Debug)]
pub(super) struct PendingReply {
    pub(super) caller: Caller,
    pub(super) reply: Box<Reply>,
    pub(super) copies: Copies,
    pub(super) has_session: bool,
    pub(super) key_events: Vec<KeyEvent>,
    /// The request, if it is part of an offer and may have to run again.
    pub(super) job: Option<Box<Job>>,
}

/// The replies of one round.
#[derive(Debug)]
pub(super) struct RoundReplies {
    pub(super) pending: Vec<PendingReply>,
    /// The entry of the round, if it wrote anything.
    pub(super) entry: Option<EntryId>,
    /// Otherwise the first broadcast that can confirm the ballot.
    pub(super) serial: u64,
    pub(super) is_safe: bool,
    /// Whether it is an offer that no other replica has agreed with.
    pub(super) is_offered: bool,
    /// Whether the votes for the last entry stand in for its values.
    pub(super) votes_suffice: bool,
    /// The last dot that the replies depend on.
    pub(super) upto: Dot,
}

#[derive(Debug, Default)]
pub(super) struct Replies(Vec<RoundReplies>);

type Answers = Vec<(Caller, Done)>;

impl Caller {
    pub(crate) fn answer(self, env: &mut Env<'_, '_>, result: Done) {
        env.send(self.node, Body::Done { call: self.call, result });
    }
}

impl Waiter {
    pub(crate) fn new(caller: Caller, mut job: Job) -> Self {
        job.task.find_group();
        Self {
            caller,
            job,
            environment: None,
            pages: ColdPages::default(),
            read_serial: None,
            was_withdrawn: false,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.job.task.command().map_or(0, Command::bytes)
    }
}

impl Replies {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn push(&mut self, round: RoundReplies) {
        self.0.push(round);
    }

    pub(super) fn on_decided(&mut self, id: EntryId) {
        for round in &mut self.0 {
            round.is_safe |= round.entry == Some(id);
        }
    }

    pub(super) fn has_offer(&self) -> bool {
        self.0.iter().any(|round| round.is_offered)
    }

    /// Another replica agrees with the offer. Without an entry, that also confirms the ballot.
    pub(super) fn confirm_offer(&mut self) {
        for round in self.0.iter_mut().filter(|round| round.is_offered) {
            (round.is_offered, round.is_safe) = (false, round.entry.is_none());
        }
    }

    /// Takes back the requests of an offer that can no longer be decided.
    pub(super) fn take_offered(&mut self) -> Vec<Waiter> {
        let pending =
            self.0.extract_if(.., |round| round.is_offered).flat_map(|round| round.pending);
        pending
            .filter_map(|it| {
                Some(Waiter { was_withdrawn: true, ..Waiter::new(it.caller, *it.job?) })
            })
            .collect()
    }

    pub(super) fn need_only_majority(&self) -> bool {
        self.0
            .iter()
            .flat_map(|round| &round.pending)
            .all(|it| matches!(it.copies, Copies::Any(..=1)))
    }

    /// Whether a reply waits for replicas to apply the log.
    pub(super) fn awaits_copies(&self) -> bool {
        self.0.iter().flat_map(|round| &round.pending).any(|pending| pending.copies.number() > 0)
    }

    /// A new ballot cannot confirm what was read in the old one: those requests start again.
    pub(super) fn return_unconfirmed(&mut self, env: &mut Env<'_, '_>) {
        let answers = self.abandon(Some(env.me), |round| !round.is_safe && round.entry.is_none());
        answer_all(env, answers);
    }

    /// A new ballot has recovered this entry. The fate of another undecided one is not known.
    pub(super) fn keep_only(&mut self, env: &mut Env<'_, '_>, id: EntryId) {
        let answers = self.abandon(Some(env.me), |round| !round.is_safe && round.entry != Some(id));
        answer_all(env, answers);
        self.confirm_offer();
    }

    /// Takes out some rounds, and returns what their callers are told.
    fn abandon(
        &mut self,
        next: Option<NodeId>,
        is_abandoned: impl Fn(&RoundReplies) -> bool,
    ) -> Answers {
        let mut answers = Vec::new();
        for round in self.0.extract_if(.., |round| is_abandoned(round)) {
            let result = round.entry.map_or(Done::Elsewhere(next), |_| Done::Unknown);
            answers.extend(round.pending.iter().map(|pending| (pending.caller, result.clone())));
        }
        answers
    }
}

impl Leader {
    /// Steps down, and tells every caller what is known.
    pub(crate) fn resign(mut self, env: &mut Env<'_, '_>, next: Option<NodeId>) {
        self.blocked.wake_all();
        self.wake_clients(env);
        answer_all(env, self.into_answers(next));
    }

    /// Tells the coordinators of woken clients. Their commands queue behind the write that woke
    /// them, so that need not be decided yet.
    pub(super) fn wake_clients(&mut self, env: &mut Env<'_, '_>) {
        for (node, call) in self.blocked.advance(env.now()) {
            env.cx.send(
                Seq(0),
                node,
                Message::ForwardReply { call, reply: Box::new(Reply::Count(0)) },
            );
        }
    }

    /// What its callers are told when it steps down.
    pub(crate) fn into_answers(mut self, next: Option<NodeId>) -> Answers {
        self.abandon_round();
        self.forget_pages();
        let mut answers = self.replies.abandon(next, |_| true);
        answers.extend(self.queue.iter().map(|waiter| (waiter.caller, Done::Elsewhere(next))));
        answers
    }

    /// Sends the replies that have become safe.
    pub(super) fn release_replies(&mut self, env: &mut Env<'_, '_>) {
        if self.has_requests() {
            self.former_replicas.ask(env);
        }
        let mut rounds = std::mem::take(&mut self.replies.0);
        for round in &mut rounds {
            round.is_safe |= round.entry.is_none()
                && !round.is_offered
                && (self.has_quorum(env, |member| member.confirmed >= round.serial)
                    || planted(Bug::LogBallotNotConfirmed));
            if !round.is_safe {
                continue;
            }
            let has_applied = |node| self.member(node).applied >= round.upto.seq;
            let is_on_quorum = env.quorums.is_quorum(self.ballot, has_applied);
            let copies = if is_on_quorum { env.quorums.count(has_applied) } else { 0 };
            let (quorums, view) = (env.quorums, env.cx.view);
            let replicas = quorums.current.len();
            let votes_suffice =
                round.votes_suffice && quorums.allows_shortcuts() && env.has_applied(round.upto);
            let is_due = |pending: &mut PendingReply| {
                let request = (pending.caller.node, pending.copies);
                let is_in_sites = quorums.covers_sites(view, self.ballot, request, has_applied)
                    || planted(ExtraBug::LogReplySkipsSite);
                let is_readable = is_in_sites && self.former_replicas.allow_reply(env, request);
                pending.copies.number().min(replicas) <= copies && is_readable
                    || votes_suffice && pending.copies == Copies::Any(1)
                    || planted(Bug::LogReplyBeforeApplied)
            };
            let due: Vec<PendingReply> = round.pending.extract_if(.., is_due).collect();
            for pending in due {
                pending.send(env, copies, Seq(0));
            }
        }
        rounds.retain(|round| !round.pending.is_empty());
        self.replies.0 = rounds;
    }

    /// Answers the requests whose time is up.
    pub(super) fn sweep(&mut self, env: &mut Env<'_, '_>) {
        let now = env.now();
        self.refuse_late_in_round(env);
        let mut queued_bytes = 0;
        self.queue.retain(|waiter| {
            let is_late = waiter.caller.deadline <= now;
            if is_late {
                waiter.caller.answer(env, Done::Refused(too_slow(env, &self.members)));
            } else {
                queued_bytes += waiter.bytes();
            }
            !is_late
        });
        self.queued_bytes = queued_bytes;
        for round in &mut self.replies.0 {
            for pending in round.pending.extract_if(.., |pending| pending.caller.deadline <= now) {
                let result = round
                    .entry
                    .map_or_else(|| Done::Refused(too_slow(env, &self.members)), |_| Done::Unknown);
                pending.caller.answer(env, result);
            }
        }
        self.replies.0.retain(|round| !round.pending.is_empty());
    }
}

impl PendingReply {
    pub(super) fn send(self, env: &mut Env<'_, '_>, copies: usize, mut depends_on: Seq) {
        let Self { caller, mut reply, has_session, key_events, .. } = self;
        key_events::announce(env.cx, depends_on, key_events);
        if let Reply::Written(written) | Reply::Evaluated { written: Some(written), .. } =
            &mut *reply
        {
            written.acks_home = byte(copies.max(env.quorums.majority()));
        }
        if has_session {
            for read in reads(&mut reply) {
                read.unsettled = env.owned().clock().clone();
                depends_on = env.owned().newest();
            }
        }
        let body = Body::Done { call: caller.call, result: Done::Reply(reply) };
        env.send_after(depends_on, caller.node, body);
    }
}

/// The refusal of a request that the leader could not handle in time.
pub(super) fn too_slow(env: &Env<'_, '_>, members: &BTreeMap<NodeId, Member>) -> Fault {
    let name = env.cx.view.name(env.me);
    let is_full = |node: &NodeId| {
        if *node == env.me { env.is_full() } else { members.get(node).is_some_and(|it| it.is_full) }
    };
    let full = env.quorums.members().filter(|&node| env.cx.view.reaches(node)).find(is_full);
    let cause =
        full.map(|node| format!(", and the disk or memory of {} is full", env.cx.view.name(node)));
    let cause = cause.unwrap_or_default();
    let detail =
        format!("{name} did not hear from a majority in time{cause}; nothing was applied; retry");
    Fault::Unavailable { needed: byte(env.quorums.majority()), answered: 1, detail }
}

fn answer_all(env: &mut Env<'_, '_>, answers: Answers) {
    for (caller, result) in answers {
        caller.answer(env, result);
    }
}
