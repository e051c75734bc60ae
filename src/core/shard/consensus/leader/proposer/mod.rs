//! The Paxos proposer: wins a ballot, and then gets one entry after another decided.

mod broadcast;
mod own_vote;
mod polls;
mod room;
mod term;

use std::sync::Arc;

use super::campaign::{Campaign, Promise};
use super::replies::{PendingReply, Replies};
use super::rollback::Rollback;
use super::round::RoundState;
use crate::causality::NodeId;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Work};
use crate::shard::consensus::env::Env;
use crate::shard::consensus::log::Replica;
use crate::shard::consensus::unchanged::AbridgedEntry;
use crate::shard::protocol::consensus::{
    Ballot, Body, EntryId, FollowerProgress, Head, LogEntry, Phase, Survivor, VoterStatus, Window,
};
use crate::time::{Mono, earliest};
pub(super) use broadcast::{Activity, Broadcaster};
use own_vote::{OwnVote, Votes};
pub(super) use term::{Member, Term};

/// How long a commit notice waits for the next entry to carry it, in milliseconds.
const NOTICE_MS: u64 = 2;
/// Time after which a leader gives up a campaign, or an entry that nobody waits for.
const GIVE_UP_MS: u64 = 5_000;
/// How long a replica that has lacked a value gets whole entries, in milliseconds. Otherwise it
/// could stay one version behind a busy key, and lack every value.
const WHOLE_ENTRIES_MS: u64 = 1_000;

#[derive(Debug)]
pub(super) struct Proposer {
    pub(super) term: Term,
    stage: Stage,
    rollback: Rollback,
    broadcaster: Broadcaster,
    pub(super) own_vote: OwnVote,
    /// Whether the votes for the newest entry stand in for its values
    /// (`replica/partition/doubt.rs`).
    pub(super) can_reply_before_followers_apply: bool,
}

#[derive(Debug)]
enum Stage {
    Campaign(Campaign),
    /// The newest entry and its phase. A decided entry is kept without its values.
    Leading(Arc<LogEntry>, Phase),
}

/// The next step of a campaign or a rollback, both of which precede a ballot's first request.
pub(super) enum Recovery {
    Propose(Arc<LogEntry>),
    Wait,
    /// Another replica must lead, to roll back or because this one cannot catch up.
    YieldTo(NodeId),
}

impl Proposer {
    pub(super) fn new(env: &Env<'_, '_>, replica: &mut Replica) -> Self {
        let mut proposer = Self {
            term: Term::default(),
            stage: Stage::Campaign(Campaign::default()),
            rollback: Rollback::Unknown,
            broadcaster: Broadcaster::new(env.now()),
            own_vote: OwnVote::default(),
            can_reply_before_followers_apply: false,
        };
        proposer.begin_ballot(env, replica, false);
        proposer
    }

    /// Starts Paxos phase 1.
    pub(super) fn begin_ballot(&mut self, env: &Env<'_, '_>, replica: &mut Replica, joint: bool) {
        self.term.renew(env, replica, joint);
        (self.stage, self.rollback) = (Stage::Campaign(Campaign::default()), Rollback::Unknown);
        self.broadcaster.begin_campaign(env.now());
    }

    pub(super) fn on_promise(
        &mut self,
        env: &mut Env<'_, '_>,
        (from, at): (NodeId, Mono),
        of: Ballot,
        promise: Promise,
    ) {
        if let Stage::Campaign(campaign) = &mut self.stage
            && of == self.term.ballot
        {
            if let Some(polls) = self.broadcaster.polls.filter(|polls| !polls.is_repeated()) {
                env.cx.time_answer(Work::Vote, from, polls.sent);
            }
            let (_, is_trusted) = promise;
            if is_trusted {
                self.term.member_mut(from).heard = Some(at);
            }
            campaign.on_promise(from, promise);
        }
    }

    /// Measures how long a replica took for its first answer to broadcast number `serial`.
    pub(super) fn time_answer(&mut self, cx: &mut Context<'_>, from: NodeId, serial: u64) {
        let is_own = cx.view.is_me(from);
        if serial <= self.term.member(from).answered || is_own && self.own_vote.was_delayed() {
            return;
        }
        if !is_own {
            self.own_vote.on_answer(cx);
        }
        if let Some(sent) = self.broadcaster.sent_at(serial) {
            cx.time_answer(Work::Vote, from, sent);
        }
    }

    pub(super) fn on_survivor(&mut self, from: NodeId, survivor: Survivor) {
        if let Stage::Campaign(campaign) = &mut self.stage {
            campaign.survivors.on_report(from, survivor);
        }
    }

    /// Returns `None` if the ballot is already won.
    pub(super) fn advance_campaign(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
    ) -> Option<Recovery> {
        let Stage::Campaign(campaign) = &mut self.stage else { return None };
        self.broadcaster.pace_campaign(env, &self.term);
        let step = campaign.advance(env, replica, &self.term, &mut self.broadcaster);
        if let Recovery::Propose(first) = &step {
            self.term.set_handover_point(env, first.head.last);
        }
        Some(step)
    }

    /// Returns `None` if no rollback continues after the decided entry `head`.
    pub(super) fn advance_rollback(
        &mut self,
        env: &mut Env<'_, '_>,
        head: &Head,
    ) -> Option<Recovery> {
        let is_due = self.may_need_rollback() && env.has_applied(head.last);
        if is_due { self.rollback.advance(env, *head, self.term.id_after(head)) } else { None }
    }

    pub(super) fn may_need_rollback(&self) -> bool {
        !matches!(self.rollback, Rollback::Done)
    }

    /// Starts Paxos phase 2 for an entry. The first entry of a ballot ends the campaign.
    pub(super) fn propose(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        entry: Arc<LogEntry>,
    ) {
        if planted(Bug::LogAppliedBeforeDecided) {
            apply(env, replica, Arc::clone(&entry));
        }
        // An offer is not sent to the leader's own replica.
        if let Some(open) = env.open_rounds() {
            open.on_entry(self.term.ballot, &entry);
        }
        let phase = if self.phase().is_none() { Phase::Establishing } else { Phase::Proposed };
        self.can_reply_before_followers_apply = phase == Phase::Proposed
            && entry.head.before.seq > 0
            && env.quorums.has_doubts()
            && env.quorums.allows_shortcuts();
        self.broadcaster.lag_base = entry.head.before.seq;
        self.stage = Stage::Leading(entry, phase);
        self.send_to_all(env.now());
    }

    /// Sets the shorter form in which other replicas get the next entry.
    pub(super) fn abridge_to(&mut self, entry: Option<AbridgedEntry>) {
        self.broadcaster.abridged = entry;
    }

    /// Sends the newest entry again, with all its values. If it is decided already, the broadcast
    /// makes the replica ask for a catch-up.
    pub(super) fn send_whole_entries(&mut self, to: NodeId, now: Mono) {
        if self.phase().is_some() {
            let member = self.term.member_mut(to);
            (member.payload, member.needs_values_until) = (None, now.plus_ms(WHOLE_ENTRIES_MS));
            self.broadcast_by(now);
        }
    }

    /// Applies the newest entry once a quorum has accepted it, and returns its id.
    pub(super) fn decide(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
    ) -> Option<EntryId> {
        let Stage::Leading(entry, phase) = &mut self.stage else { return None };
        if *phase == Phase::Decided
            || self.term.voters_for(entry).count() < env.quorums.majority()
            || !self.term.has_quorum(env, |member| member.has_accepted(entry))
        {
            return None;
        }
        // The leader's deciding vote has applied the entry already.
        if replica.follower.is_applying() || !replica.follower.has_learned(&entry.head) {
            apply(env, replica, Arc::clone(entry));
        }
        self.broadcaster.abridged = None;
        (*entry, *phase) = (Arc::new(entry.without_values()), Phase::Decided);
        Some(entry.head.id)
    }

    /// Announces a decision by a notice, or by a broadcast if the followers must answer.
    pub(super) fn announce_decision(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        id: EntryId,
        replies: &Replies,
    ) {
        if self.can_reply_before_followers_apply
            && env.quorums.allows_shortcuts()
            && replies.need_only_majority()
        {
            replica.follower.on_decided(env, &replica.acceptor, id);
            self.broadcaster.notice = Some(id);
        } else {
            let is_awaited = !env.quorums.has_primary || replies.awaits_copies();
            self.broadcast_by(env.now().plus_ms(if is_awaited { 0 } else { NOTICE_MS }));
        }
    }

    /// Votes for an offered entry. Like any other vote, this one counts once it is durable. It
    /// `may_wait` if nothing but the decision needs it.
    pub(super) fn cast_deciding_vote(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        entry: Arc<LogEntry>,
        may_wait: bool,
    ) {
        sometimes!("a log entry was decided in one round");
        // Otherwise the first guarded offer would wait for an fsync of this note (`guard.rs`).
        let has_note = replica.acceptor.has_guards();
        replica.acceptor.expect_guard(env);
        let may_wait = may_wait && has_note && self.can_reply_before_followers_apply;
        let basis_put = may_wait.then(|| self.own_vote.basis_put(env));
        let votes = match self.term.voters_for(&entry).count() {
            1 => Votes::One(self.broadcaster.sent_at(self.broadcaster.serial)),
            _ => Votes::Both,
        };
        let (index, actor) = (entry.head.id.index, entry.head.last.actor);
        let kept = Arc::new(entry.without_values());
        replica.acceptor.decide(env, (self.term.ballot, Arc::clone(&entry)), kept, false);
        apply(env, replica, entry);
        let progress = FollowerProgress {
            ballot: self.term.ballot,
            serial: self.broadcaster.serial,
            status: VoterStatus::Voter,
            accepted: Some(index),
            applied: env.owned().clock().base_of(actor),
            full: env.full(),
            clock: None,
            objects: None,
        };
        if planted(Bug::ReplyBeforeLeaderVotes) {
            return self.term.on_progress(env.me, env.now(), &progress, None);
        }
        self.own_vote.report(env, Body::Progress(progress), votes, basis_put);
    }

    /// Decides a lone replica's entry after `parent`. Returns whether the whole entry is applied.
    pub(super) fn decide_alone(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        parent: &Head,
        entry: &Arc<LogEntry>,
        pending: &[PendingReply],
    ) -> bool {
        let has_records =
            Window { newest_ms: parent.window.newest_ms, ..entry.head.window } != parent.window;
        let is_implied = !has_records && pending.iter().all(|reply| reply.caller.node == env.me);
        sometimes!("a lone replica wrote a log entry without a vote", is_implied);
        let (ballot, decided) = (self.term.ballot, Arc::new(entry.without_values()));
        let kept = Arc::clone(if is_implied { &decided } else { entry });
        let is_applied =
            replica.acceptor.decide(env, (ballot, Arc::clone(entry)), kept, is_implied);
        if is_applied {
            replica.follower.recent.learn(entry, env);
            self.stage = Stage::Leading(decided, Phase::Decided);
        }
        is_applied
    }

    /// Sends the state of the log to the replicas, if a broadcast is due.
    pub(super) fn broadcast(
        &mut self,
        env: &mut Env<'_, '_>,
        round: &RoundState,
        activity: Activity,
    ) {
        self.own_vote.advance(env, self.phase() == Some(Phase::Proposed));
        if env.quorums.target.is_some() && self.term.complete_handover(env) {
            self.broadcast_by(env.now());
        }
        if let Stage::Leading(entry, phase) = &self.stage {
            self.broadcaster.advance(env, &mut self.term, (entry, *phase, round), activity);
        }
    }

    pub(super) fn broadcast_by(&mut self, at: Mono) {
        self.broadcaster.schedule_by(at);
    }

    /// Makes the next broadcast, which is due at once, carry the entry or read to every replica.
    pub(super) fn send_to_all(&mut self, now: Mono) {
        self.term.members.iter_mut().for_each(|(_, member)| member.payload = None);
        self.broadcast_by(now);
    }

    /// Limits the next broadcast to a bare majority, unless one is already due for all replicas.
    pub(super) fn skip_slowest(&mut self, env: &Env<'_, '_>) {
        if self.broadcaster.due().is_none_or(|due| due > env.now()) {
            self.term.skip_slowest(env, self.broadcaster.serial);
        }
    }

    /// The number of the next broadcast.
    pub(super) fn next_serial(&self) -> u64 {
        self.broadcaster.serial + 1
    }

    pub(super) fn deadline(&self, has_primary: bool) -> Option<Mono> {
        let broadcast = self.broadcaster.deadline(has_primary && self.phase().is_some());
        earliest([broadcast, self.own_vote.sync_due])
    }

    /// How much longer than usual load lets the entry in flight take, in milliseconds.
    pub(super) fn slack_ms(&self) -> u64 {
        if self.phase() == Some(Phase::Proposed) { self.broadcaster.slack_ms } else { 0 }
    }

    /// The phase of the newest entry, or `None` during a campaign.
    pub(super) fn phase(&self) -> Option<Phase> {
        if let Stage::Leading(_, phase) = self.stage { Some(phase) } else { None }
    }

    pub(super) fn newest_entry(&self) -> Option<&LogEntry> {
        if let Stage::Leading(entry, _) = &self.stage { Some(entry) } else { None }
    }

    /// Whether the next entry could be decided only after a replica has caught up. Until then a
    /// write is not proposed, so that it is refused if its time runs out, and not left unknown.
    pub(super) fn lacks_voters(&self, env: &Env<'_, '_>) -> bool {
        let Some(entry) = self.newest_entry() else { return false };
        !env.quorums.is_quorum(self.term.ballot, |node| {
            let member = self.term.member(node);
            let is_current = member.has_accepted(entry) || member.applied >= entry.head.last.seq;
            node == env.me || is_current && env.cx.view.reaches(node)
        })
    }

    /// The newest entry, if it is in the `wanted` phase.
    pub(super) fn entry_in(&self, wanted: Phase) -> Option<&Arc<LogEntry>> {
        let Stage::Leading(entry, phase) = &self.stage else { return None };
        (*phase == wanted).then_some(entry)
    }

    /// Whether to give up the ballot, which no request has needed for `unused_ms`.
    pub(super) fn is_stuck(&self, env: &Env<'_, '_>, unused_ms: u64) -> bool {
        match self.phase() {
            // This also bounds the age of a promise, which its replica may have lost since.
            None => env.now().ms_since(self.term.since) >= GIVE_UP_MS,
            Some(_) if env.quorums.has_primary => self.term.has_lost_contact(env),
            Some(phase) => phase != Phase::Decided && unused_ms >= GIVE_UP_MS,
        }
    }
}

/// Applies a decided entry at the leader's own replica.
pub(super) fn apply(env: &mut Env<'_, '_>, replica: &mut Replica, entry: Arc<LogEntry>) {
    replica.follower.learn(entry, env);
    replica.follower.apply(env);
}
