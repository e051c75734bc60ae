//! Replies that wait until they are safe to send.
//!
//! The replies of a round are safe when its entry is decided. A round that writes nothing needs a
//! quorum to confirm the ballot after its requests arrived, or a deposed leader would answer from
//! old data. In masterless mode plain reads and deletes must see what a reply reports. So a reply
//! also waits until a majority has applied the log, or has voted for it
//! (`replica/partition/doubt.rs`). Just after a ring change, it waits until the old replica set can
//! serve no reads (`former.rs`).

use super::former::FormerReplicas;
use super::proposer::{Proposer, Term};
use super::publication::{HeldReply, Publication};
use super::pushes::Pushes;
use super::requests::{Caller, Turn, Waiter};
use crate::api::Reply;
use crate::causality::{Dot, NodeId};
use crate::planted::{Bug, planted};
use crate::redis::notifications::KeyEvent;
use crate::shard::calls::Context;
use crate::shard::consensus::env::Env;
use crate::shard::protocol::consensus::{Body, Done, EntryId, Envelope, Job, Phase, reads};
use crate::shard::protocol::{Copies, Seq, byte};
use crate::shard::replication::key_events;

#[derive(Debug, Default)]
pub(super) struct Replies(Vec<RoundReplies>);

/// The replies of one round.
#[derive(Debug)]
pub(super) struct RoundReplies {
    pending: Vec<PendingReply>,
    /// The entry of the round, if it wrote anything.
    entry: Option<EntryId>,
    /// The first broadcast that can confirm the ballot for a round without an entry.
    serial: u64,
    is_safe: bool,
    /// Whether the round is an offer that no other replica has agreed with.
    is_offered: bool,
    /// Whether the votes for the last entry stand in for its values.
    can_reply_before_followers_apply: bool,
    /// The last dot that the replies depend on.
    upto: Dot,
}

/// The reply to a request that was evaluated.
#[derive(Debug)]
pub(super) struct PendingReply {
    pub(super) caller: Caller,
    pub(super) reply: Box<Reply>,
    pub(super) copies: Copies,
    pub(super) has_session: bool,
    pub(super) key_events: Vec<KeyEvent>,
    pub(super) publication: Publication,
    /// The request, if it may have to run again: it is part of an offer, or needs a recheck.
    pub(super) job: Option<Box<Job>>,
    /// Whether the request is a prepare whose keys are yet to be checked under their lock
    /// (`intents/`).
    pub(super) needs_recheck: bool,
    /// The blocked clients that must be served before the reply is sent (`pushes.rs`).
    pub(super) woken: Vec<Turn>,
}

pub(super) type Answers = Vec<(Caller, Done)>;

impl Replies {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the replies of a round, after the round has proposed its entry if it has one.
    pub(super) fn push(
        &mut self,
        pending: Vec<PendingReply>,
        proposer: &Proposer,
        serial: u64,
        is_offered: bool,
    ) {
        self.0.push(RoundReplies {
            pending,
            entry: proposer.entry_in(Phase::Proposed).map(|entry| entry.head.id),
            serial,
            is_safe: false,
            is_offered,
            can_reply_before_followers_apply: proposer.can_reply_before_followers_apply,
            upto: proposer.newest_entry().expect("a round follows an entry").head.last,
        });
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
            .filter_map(|reply| {
                Some(Waiter { was_withdrawn: true, ..Waiter::new(reply.caller, reply.job?) })
            })
            .collect()
    }

    /// Spares the prepares of an agreed offer their recheck, if the leader's copy `is_unchanged`.
    pub(super) fn skip_rechecks(&mut self, is_unchanged: impl FnOnce() -> bool) {
        let offered = self.0.iter_mut().filter(|round| round.is_offered);
        let mut prepares = offered
            .flat_map(|round| &mut round.pending)
            .filter(|reply| reply.needs_recheck)
            .peekable();
        if prepares.peek().is_some() && is_unchanged() {
            prepares.for_each(|reply| reply.needs_recheck = false);
        }
    }

    /// Takes back the prepares that are decided, and have to run again under their locks.
    pub(super) fn take_for_recheck(&mut self) -> Vec<Waiter> {
        let decided = self.0.iter_mut().filter(|round| round.is_safe);
        decided.flat_map(|round| take_rechecks(&mut round.pending)).collect()
    }

    pub(super) fn need_only_majority(&self) -> bool {
        let mut pending = self.0.iter().flat_map(|round| &round.pending);
        pending.all(|reply| matches!(reply.copies, Copies::Any(..=1)))
    }

    /// Whether a reply waits for replicas to apply the log.
    pub(super) fn awaits_copies(&self) -> bool {
        self.0.iter().flat_map(|round| &round.pending).any(|pending| pending.copies.number() > 0)
    }

    /// A new ballot cannot confirm what was read in the old one: those requests start again.
    pub(super) fn return_unconfirmed(&mut self, env: &mut Env<'_, '_>) {
        let answers =
            self.abandon(env.cx, Some(env.me), |round| !round.is_safe && round.entry.is_none());
        answer_all(env, answers);
    }

    /// A new ballot has recovered this entry. The fate of another undecided one is not known.
    pub(super) fn keep_only(&mut self, env: &mut Env<'_, '_>, id: EntryId) {
        let answers =
            self.abandon(env.cx, Some(env.me), |round| !round.is_safe && round.entry != Some(id));
        answer_all(env, answers);
        self.confirm_offer();
    }

    /// Takes out some rounds, and returns what their callers are told.
    pub(super) fn abandon(
        &mut self,
        cx: &mut Context<'_>,
        next: Option<NodeId>,
        is_abandoned: impl Fn(&RoundReplies) -> bool,
    ) -> Answers {
        let mut answers = Vec::new();
        for round in self.0.extract_if(.., |round| is_abandoned(round)) {
            let result = round.entry.map_or(Done::Elsewhere(next), |_| Done::Unknown);
            *cx.has_dropped_messages |=
                round.entry.is_some() && round.pending.iter().any(PendingReply::has_messages);
            answers.extend(round.pending.iter().map(|pending| (pending.caller, result.clone())));
        }
        answers
    }

    /// Sends the replies that have become safe.
    pub(super) fn release(
        &mut self,
        env: &mut Env<'_, '_>,
        term: &Term,
        former: &FormerReplicas,
        pushes: &mut Pushes,
    ) {
        for round in &mut self.0 {
            if planted(Bug::LogBallotNotConfirmed) {
                round.is_safe |= round.entry.is_none() && !round.is_offered;
            }
            round.is_safe |= round.entry.is_none()
                && !round.is_offered
                && term.has_quorum(env, |member| member.confirmed >= round.serial);
            if !round.is_safe {
                continue;
            }
            let has_applied = |node| term.member(node).applied >= round.upto.seq;
            let count = env.quorums.count(has_applied);
            let is_on_quorum =
                count >= env.quorums.majority() && env.quorums.is_quorum(term.ballot, has_applied);
            let copies = if is_on_quorum { count } else { 0 };
            let (quorums, view) = (env.quorums, env.cx.view);
            let replicas = quorums.current.len();
            let can_reply_early = round.can_reply_before_followers_apply
                && quorums.allows_shortcuts()
                && env.has_applied(round.upto);
            let is_readable = |env: &Env<'_, '_>, pending: &PendingReply| {
                let request = (pending.caller.node, pending.copies);
                let mut is_in_sites = quorums.covers_sites(view, term.ballot, request, has_applied);
                if planted(Bug::LogReplySkipsSite) {
                    is_in_sites = true;
                }
                pending.copies.number().min(replicas) <= copies
                    && is_in_sites
                    && former.allow_reply(env, request)
            };
            for pending in std::mem::take(&mut round.pending) {
                let mut may_reply = can_reply_early && pending.copies == Copies::Any(1)
                    || is_readable(env, &pending);
                if planted(Bug::LogReplyBeforeApplied) {
                    may_reply = true;
                }
                if may_reply {
                    pushes.reply(env, pending, copies, Seq(0));
                } else {
                    round.pending.push(pending);
                }
            }
        }
        self.0.retain(|round| !round.pending.is_empty());
    }

    /// Answers the callers whose time is up.
    pub(super) fn expire(&mut self, env: &mut Env<'_, '_>, term: &Term) {
        let now = env.now();
        for round in &mut self.0 {
            for pending in
                round.pending.extract_if(.., |pending| pending.caller.deadline.has_passed(now))
            {
                let result = round
                    .entry
                    .map_or_else(|| Done::Refused(term.too_slow(env)), |_| Done::Unknown);
                *env.cx.has_dropped_messages |= round.entry.is_some() && pending.has_messages();
                pending.caller.answer(env, result);
            }
        }
        self.0.retain(|round| !round.pending.is_empty());
    }
}

impl PendingReply {
    pub(super) fn new(
        waiter: &Waiter,
        mut reply: Reply,
        key_events: Vec<KeyEvent>,
        is_replayed: bool,
    ) -> Self {
        let Job { copies, has_session, .. } = *waiter.job;
        Self {
            caller: waiter.caller,
            publication: Publication::of(&waiter.job, &mut reply, is_replayed),
            reply: Box::new(reply),
            copies,
            has_session,
            key_events,
            job: None,
            needs_recheck: false,
            woken: Vec::new(),
        }
    }

    fn has_messages(&self) -> bool {
        matches!(self.publication, Publication::Unsent(_))
    }

    pub(super) fn send(self, env: &mut Env<'_, '_>, copies: usize, mut depends_on: Seq) {
        let Self { caller, mut reply, has_session, key_events, publication, .. } = self;
        key_events::announce(env.cx, depends_on, key_events);
        set_acks(&mut reply, || copies.max(env.quorums.majority()));
        if has_session {
            for read in reads(&mut reply) {
                read.unsettled = env.owned().clock().clone();
                depends_on = env.owned().newest();
            }
        }
        let body = Body::Done { call: caller.call, result: Done::Reply(reply) };
        let Publication::Awaits { id, is_own } = publication else {
            return env.send_after(depends_on, caller.node, body);
        };
        let (to, envelope) = (caller.node, Envelope::boxed(env.partition, body));
        let held = HeldReply { depends_on, to, envelope, deadline: caller.deadline, is_own };
        held.send_after(env.cx, id);
    }
}

pub(super) fn take_rechecks(pending: &mut Vec<PendingReply>) -> Vec<Waiter> {
    let prepares = pending.extract_if(.., |reply| reply.needs_recheck);
    prepares.filter_map(|reply| Some(Waiter::new(reply.caller, reply.job?))).collect()
}

/// Records in the reply to a write how many replicas have acknowledged the write.
pub(super) fn set_acks(reply: &mut Reply, count: impl FnOnce() -> usize) {
    if let Reply::Written(written) | Reply::Evaluated { written: Some(written), .. } = reply {
        written.acks_home = byte(count());
    }
}

pub(super) fn answer_all(env: &mut Env<'_, '_>, answers: Answers) {
    for (caller, result) in answers {
        caller.answer(env, result);
    }
}
