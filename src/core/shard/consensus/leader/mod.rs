//! The leader of a partition's consensus log: Multi-Paxos with one entry in flight.
//!
//! A leader wins a ballot (`campaign.rs`) and then works in rounds (`serve.rs`). A round takes the
//! waiting [`Requests`], reads their keys and evaluates them. The [`Proposer`] replicates their
//! writes as one entry, and the [`Replies`] wait until they are safe to send. [`Leader`] only
//! connects these parts, none of which refers back to it. Start reading at [`Leader::advance`].
//!
//! Three replicas can skip the majority read (`offer.rs`), and one needs no messages (`alone.rs`).
//! A round with a transaction on several keys locks them against plain requests (`guard.rs`).
//!
//! In masterless mode an idle leader has no timer and sends nothing. A primary sends heartbeats,
//! and steps down when a majority stops answering them.

mod alone;
mod campaign;
mod demand;
mod former;
mod guard;
mod handoff;
pub(super) mod invariants;
mod offer;
mod proposer;
mod publication;
mod pushes;
mod replies;
mod requests;
mod rollback;
mod round;
mod serve;
pub(super) mod survivors;

use super::commands::Deletions;
use super::env::Env;
use super::log::Replica;
use crate::causality::NodeId;
use crate::limits::{BATCH_BYTES_MAX, BATCH_KEYS_MAX};
use crate::marks::sometimes;
use crate::shard::calls::Context;
use crate::shard::protocol::consensus::{
    Ballot, Done, FollowerProgress, LogEntry, Phase, Survivor, VoterStatus,
};
use crate::time::{Mono, earliest};
pub(super) use alone::AtOnce;
use campaign::Promise;
use former::FormerReplicas;
use handoff::{Handoff, Workload};
use offer::OfferPolicy;
use proposer::{Activity, Proposer, Recovery};
use pushes::Pushes;
use replies::{Answers, Replies, answer_all};
use requests::Requests;
pub(super) use requests::{BUSY_MS, Caller, Waiter};
use round::RoundState;

/// The shortest time after which replicas that have not answered are asked again, in milliseconds.
pub(super) const POLL_MS: u64 = 50;

#[derive(Debug)]
pub(super) struct Leader {
    proposer: Proposer,
    requests: Requests,
    round: RoundState,
    offer_policy: OfferPolicy,
    deletions: Deletions,
    replies: Replies,
    pushes: Pushes,
    pub(super) former_replicas: FormerReplicas,
    handoff: Handoff,
    /// Numbers the guards of its rounds.
    guards: u64,
    /// When to look for expired requests next.
    next_sweep: Mono,
}

/// The leader must step down. Its requests go to this node, if one is known.
pub(super) struct Resign(pub(super) Option<NodeId>);

impl Leader {
    /// Begins a campaign.
    pub(super) fn new(env: &mut Env<'_, '_>, replica: &mut Replica) -> Self {
        Self {
            proposer: Proposer::new(env, replica),
            requests: Requests::new(env.now()),
            round: RoundState::Idle,
            offer_policy: OfferPolicy::default(),
            deletions: Deletions::default(),
            replies: Replies::default(),
            pushes: Pushes::default(),
            former_replicas: FormerReplicas::default(),
            handoff: Handoff::default(),
            guards: 0,
            next_sweep: env.now(),
        }
    }

    /// Does everything that can be done now.
    pub(super) fn advance(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
    ) -> Result<(), Resign> {
        // A few large values have been announced with their request.
        let is_busy = self.requests.large_scripts.is_busy(env.now());
        let is_large = |entry: &LogEntry| {
            entry.items.len() > BATCH_KEYS_MAX || is_busy && entry.bytes() > BATCH_BYTES_MAX
        };
        if !self.replies.is_empty() && self.newest_entry().is_some_and(is_large) {
            self.requests.large_scripts.stay_busy(env, self.proposer.term.ballot);
        }
        self.check_leadership(env, replica)?;
        self.requests.blocked.round_trip_ms = env.round_trip_ms();
        self.renew_ballot(env, replica)?;
        self.expire_requests(env);
        self.advance_campaign(env, replica);
        self.advance_offer(env, replica);
        self.decide(env, replica);
        self.load_cold_pages(env);
        while self.advance_round(env, replica)? {}
        if !env.quorums.allows_shortcuts() && self.has_requests() {
            self.former_replicas.ask(env);
        }
        if !self.replies.is_empty() {
            self.replies.release(env, &self.proposer.term, &self.former_replicas, &mut self.pushes);
        }
        if !self.pushes.is_empty() {
            let last = self.newest_entry().map(|entry| entry.head.last);
            self.pushes.release(env, &self.requests, last);
        }
        if !self.requests.blocked.is_idle() {
            self.requests.wake_clients(env);
        }
        self.proposer.broadcast(env, &self.round, self.activity(env));
        Ok(())
    }

    /// When to call [`Leader::advance`] again if no message arrives.
    pub(super) fn deadline(&self, has_primary: bool) -> Option<Mono> {
        let sweep = (has_primary || !self.is_idle()).then(|| {
            // A request that was proposed cannot be refused any more, so its expiry is not urgent.
            let slack_ms = if self.requests.len() == 0 { self.proposer.slack_ms() } else { 0 };
            self.next_sweep.plus_ms(slack_ms)
        });
        let broadcast = self.proposer.deadline(has_primary);
        let blocked = &self.requests.blocked;
        earliest([sweep, broadcast, blocked.deadline(), self.pushes.deadline(blocked.turn_ms())])
    }

    pub(super) fn submit(&mut self, env: &mut Env<'_, '_>, waiter: Waiter) {
        if self.next_sweep <= env.now() && !self.has_requests() {
            self.next_sweep = env.now().plus_ms(POLL_MS);
        }
        if !env.quorums.has_primary && !env.quorums.is_single() && !env.cx.view.has_sites() {
            let from = waiter.caller.node;
            self.handoff.demand.on_request(from, env.me, env.quorums.current, env.now());
        }
        self.requests.submit(env, waiter);
    }

    pub(super) fn on_promise(
        &mut self,
        env: &mut Env<'_, '_>,
        from: (NodeId, Mono),
        ballot: Ballot,
        promise: Promise,
    ) {
        self.proposer.on_promise(env, from, ballot, promise);
    }

    pub(super) fn on_survivor(&mut self, from: NodeId, survivor: Survivor) {
        self.proposer.on_survivor(from, survivor);
    }

    pub(super) fn on_needs_values(&mut self, from: NodeId, now: Mono) {
        self.proposer.send_whole_entries(from, now);
    }

    pub(super) fn on_verdict(&mut self, ballot: Ballot, serial: u64, agrees: bool) {
        if let RoundState::Offered(offer) = &mut self.round
            && ballot == self.proposer.term.ballot
        {
            offer.on_verdict(serial, agrees);
        }
    }

    pub(super) fn on_progress(
        &mut self,
        env: &mut Env<'_, '_>,
        from: NodeId,
        progress: FollowerProgress,
        headroom: Option<usize>,
    ) {
        if progress.ballot != self.proposer.term.ballot {
            return;
        }
        self.proposer.time_answer(env.cx, from, progress.serial);
        self.proposer.term.on_progress(from, env.now(), &progress, headroom);
        if let RoundState::ReadingMajority(_, read) = &mut self.round
            && progress.status == VoterStatus::Voter
            && let Some(objects) = progress.objects
        {
            read.on_answer(from, *objects, progress.applied);
        }
        if let Some(clock) = progress.clock.filter(|_| from != env.me) {
            env.anti_entropy.push_missing(env.cx, (env.partition, from), &clock);
        }
    }

    /// Takes an ordinary answer that arrives after its round is over, as the last replica's does.
    /// Returns `false` if the leader may have to act on it.
    pub(super) fn on_late_progress(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        progress: &FollowerProgress,
    ) -> bool {
        let is_late = self.is_idle()
            && self.proposer.deadline(false).is_none()
            && self.round.offer().is_none()
            && progress.ballot == self.proposer.term.ballot
            && progress.status == VoterStatus::Voter
            && progress.clock.is_none();
        if is_late {
            self.proposer.time_answer(cx, from, progress.serial);
            self.proposer.term.on_progress(from, cx.now.mono, progress, None);
        }
        is_late
    }

    /// Whether a handoff has begun, or another replica should lead.
    pub(super) fn has_handoff(&self) -> bool {
        self.handoff.is_under_way()
    }

    /// Returns the ballot and the successor if the leader should step down now.
    pub(super) fn hand_off(&mut self, env: &Env<'_, '_>) -> Option<(Ballot, NodeId)> {
        let workload = Workload {
            has_requests: self.has_requests(),
            has_replies: !self.replies.is_empty(),
            has_observers: self.requests.has_observers(),
            is_busy: self.requests.large_scripts.is_busy(env.now()),
        };
        let successor = self.handoff.advance(env, &self.proposer, workload);
        if self.is_leaving() {
            self.requests.requeue(self.round.abandon_read());
        }
        successor.map(|node| (self.proposer.term.ballot, node))
    }

    /// Steps down, and tells every caller what is known about its request.
    pub(super) fn resign(mut self, env: &mut Env<'_, '_>, next: Option<NodeId>) {
        std::mem::take(&mut self.pushes).send_all(env);
        self.requests.blocked.wake_all();
        self.requests.wake_clients(env);
        let answers = self.into_answers(env.cx, next);
        answer_all(env, answers);
    }

    /// Steps down, and returns the answers instead of sending them.
    pub(super) fn into_answers(mut self, cx: &mut Context<'_>, next: Option<NodeId>) -> Answers {
        self.reset_round();
        let mut answers = self.replies.abandon(cx, next, |_| true);
        answers.extend(self.requests.queued().map(|waiter| (waiter.caller, Done::Elsewhere(next))));
        answers.extend(self.pushes.into_answers());
        answers
    }

    pub(super) fn newest_entry(&self) -> Option<&LogEntry> {
        self.proposer.newest_entry()
    }

    /// Whether a quorum has accepted an entry of the current ballot.
    pub(super) fn is_established(&self) -> bool {
        matches!(self.proposer.phase(), Some(Phase::Proposed | Phase::Decided))
    }

    /// Whether the leader is finishing its entry in order to step down.
    pub(super) fn is_leaving(&self) -> bool {
        self.handoff.is_leaving()
    }

    /// Whether the leader is idle, and no client relies on it to see every delete.
    pub(super) fn is_quiet(&self) -> bool {
        self.is_idle() && !self.requests.has_observers()
    }

    fn activity(&self, env: &Env<'_, '_>) -> Activity {
        if self.is_idle() {
            return Activity::Idle;
        }
        let needs_answers = self.proposer.phase() != Some(Phase::Decided)
            || !self.replies.is_empty()
            || self.round.majority_read().is_some()
            || self.proposer.may_need_rollback()
            || env.quorums.target.is_some()
            // A handoff needs to know that the others are better off.
            || env.unfit().is_some();
        if needs_answers { Activity::AwaitingReplicas } else { Activity::Local }
    }

    fn is_idle(&self) -> bool {
        self.proposer.phase() == Some(Phase::Decided) && !self.has_requests()
    }

    fn has_requests(&self) -> bool {
        self.requests.len() > 0
            || self.round.is_reading()
            || !self.replies.is_empty()
            || !self.pushes.is_empty()
    }

    /// Steps down if the leader was outbid, may no longer lead, or makes no progress.
    fn check_leadership(&self, env: &Env<'_, '_>, replica: &mut Replica) -> Result<(), Resign> {
        if replica.highest > self.proposer.term.ballot {
            sometimes!("the leader of a log was outbid");
            return Err(Resign(Some(replica.highest.node)));
        }
        let now = env.now();
        let unused_ms = if self.has_requests() { 0 } else { self.requests.inactive_ms(now) };
        if self.proposer.is_stuck(env, unused_ms) && !self.requests.large_scripts.is_busy(now) {
            replica.back_off(now);
        }
        if replica.may_lead(env) { Ok(()) } else { Err(Resign(None)) }
    }

    /// Takes a new ballot when the ring has changed, when a new replica set is ready for a joint
    /// ballot, or when a replica needs its vote back.
    fn renew_ballot(&mut self, env: &mut Env<'_, '_>, replica: &mut Replica) -> Result<(), Resign> {
        let term = &self.proposer.term;
        let is_outdated = term.ballot.epoch < env.quorums.lowest_epoch();
        if is_outdated && !env.quorums.has_primary && !self.has_requests() {
            return Err(Resign(None));
        }
        let wants_joint = env.quorums.target.is_some() && term.is_ready_for_joint_ballot(env);
        if is_outdated || wants_joint || term.has_new_ticket() {
            self.proposer.begin_ballot(env, replica, wants_joint);
            self.reset_round();
            self.replies.return_unconfirmed(env);
        }
        Ok(())
    }

    /// Drops everything that was read, and queues all requests that were not evaluated.
    fn reset_round(&mut self) {
        self.requests.requeue(std::mem::take(&mut self.round).abandon_read());
        self.requests.forget_pages();
        self.requests.intents.on_new_ballot();
    }

    fn expire_requests(&mut self, env: &mut Env<'_, '_>) {
        if env.now() >= self.next_sweep {
            self.next_sweep = env.now().plus_ms(POLL_MS);
            self.round.expire(env, &self.proposer.term);
            self.requests.expire(env, &self.proposer.term);
            self.replies.expire(env, &self.proposer.term);
        }
    }

    fn advance_campaign(&mut self, env: &mut Env<'_, '_>, replica: &mut Replica) {
        match self.proposer.advance_campaign(env, replica) {
            Some(Recovery::Propose(first)) => {
                self.deletions = Deletions::new(first.head.last, env.quorums.partitions);
                self.replies.keep_only(env, first.head.id);
                self.proposer.propose(env, replica, first);
            }
            Some(Recovery::YieldTo(node)) => self.handoff.yield_to(node),
            Some(Recovery::Wait) | None => {}
        }
    }

    fn decide(&mut self, env: &mut Env<'_, '_>, replica: &mut Replica) {
        if let Some(id) = self.proposer.decide(env, replica) {
            self.replies.on_decided(id);
            if self.replies.has_offer() {
                self.requests.requeue(self.replies.take_offered());
            }
            if self.requests.intents.has_open() {
                self.requests.requeue(self.replies.take_for_recheck());
            }
            self.proposer.announce_decision(env, replica, id, &self.replies);
        }
    }

    fn load_cold_pages(&mut self, env: &mut Env<'_, '_>) {
        if self.requests.cold_len() > 0 {
            self.requests.load_cold_pages(env);
        }
        let may_resume = self.requests.cold_len() > 0 || self.requests.front().is_some();
        if matches!(self.round, RoundState::Paused(..)) && !may_resume {
            self.round = RoundState::Idle;
        }
    }
}
