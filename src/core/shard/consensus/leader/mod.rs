//! The leader of a partition's log: Multi-Paxos with one entry in flight.
//!
//! A leader wins a ballot (`campaign.rs`), then works in rounds (`round.rs`): it reads the keys of
//! all waiting requests (`majority_read.rs`), runs them (`evaluation.rs`), and proposes their
//! writes as one entry. Replies wait until they are safe (`replies.rs`). A leader that is unfit
//! steps down (`handoff.rs`). This file tracks the replicas and sends to them (`broadcast`).
//!
//! Three replicas can do without the read (`offer.rs`), and one without any message (`alone.rs`).
//!
//! In masterless mode an idle leader has no timer and sends nothing. A primary sends heartbeats,
//! and steps down when a majority stops answering them.

mod alone;
mod blocked;
mod campaign;
mod cold;
mod evaluation;
mod former;
mod handoff;
mod large_scripts;
mod listing;
mod majority_read;
mod offer;
mod paused;
mod replies;
mod rollback;
mod room;
mod round;
mod snapshot_requests;
pub(super) mod survivors;
mod turns;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::commands::Deletions;
use super::env::Env;
use super::log::Replica;
use super::pages::ColdPages;
use crate::api::{Command, Lag, RequestId};
use crate::causality::NodeId;
use crate::cluster::Layout;
use crate::limits::{
    HEARTBEAT_MS, LOG_QUEUE_BYTES_MAX, LOG_QUEUE_REQUESTS_MAX, PRIMARY_SILENCE_MS,
};
use crate::marks::sometimes;
use crate::planted::{Bug, ExtraBug, planted};
use crate::seq::Seq;
use crate::shard::protocol::consensus::{
    Append, Ballot, Body, Done, EntryId, LogEntry, Phase, Progress, Task, VoterStatus,
};
use crate::shard::protocol::overloaded;
use crate::time::Mono;
pub(super) use alone::AtOnce;
use blocked::BlockedClients;
use campaign::Campaign;
use former::FormerReplicas;
pub(super) use large_scripts::BUSY_MS;
use offer::Offer;
use paused::PausedRound;
use replies::Replies;
pub(super) use replies::{Caller, Waiter};
use rollback::Rollback;
use round::Round;

/// Time after which replicas that have not answered are asked again, in milliseconds.
pub(super) const POLL_MS: u64 = 50;
/// Time after which an entry or a read is sent again, in milliseconds, ...
const RESEND_MS: u64 = 100;
/// ... plus one millisecond for so many bytes, and one for so many keys.
const RESEND_BYTES_PER_MS: usize = 16 * 1024;
const RESEND_KEYS_PER_MS: usize = 50;
/// How long a commit notice waits for the next entry to carry it, in milliseconds.
const NOTICE_MS: u64 = 2;
/// Time after which a leader gives up a campaign, or an entry that nobody waits for.
const GIVE_UP_MS: u64 = 5_000;

#[derive(Debug)]
pub(super) struct Leader {
    ballot: Ballot,
    /// When the ballot began.
    since: Mono,
    /// The tickets of replicas without a vote that were known by then.
    tickets: BTreeMap<NodeId, u64>,
    stage: Stage,
    /// What the replicas have answered in this ballot.
    members: BTreeMap<NodeId, Member>,
    pub(super) former_replicas: FormerReplicas,
    queue: VecDeque<Waiter>,
    queued_bytes: usize,
    /// The requests that wait for pages.
    cold: Vec<Waiter>,
    /// Some pages that such requests have loaded.
    kept_pages: ColdPages,
    last_request: Mono,
    round: Option<Round>,
    paused: Option<Box<PausedRound>>,
    offer: Option<Offer>,
    /// It makes no offer before this time.
    next_offer: Mono,
    /// The put that must be durable before its next round begins.
    awaited_put: Option<Seq>,
    /// Whether the votes for its newest entry stand in for the values (`log/doubt.rs`).
    votes_suffice: bool,
    /// A decided entry of which the others have yet to be told.
    notice: Option<EntryId>,
    replies: Replies,
    deletions: Deletions,
    blocked: BlockedClients,
    /// Blocking commands that wait for their turn.
    held: Vec<Waiter>,
    /// Whether it has run a single read, as WATCH makes.
    has_watchers: bool,
    /// The number of the last broadcast.
    serial: u64,
    /// When the next broadcast is due.
    next_broadcast: Option<Mono>,
    next_heartbeat: Mono,
    next_sweep: Mono,
    /// The number of the last dot before its newest entry, against which lags are measured.
    lag_base: u64,
    /// How far a majority of a new replica set must apply the log before it is handed over.
    handover: u64,
    is_handed_over: bool,
    /// When it steps down at the latest, if it is finishing its entry in order to do so.
    leaves_by: Option<Mono>,
    /// Until then a large script may keep it and the other replicas from answering.
    busy_until: Mono,
    /// The large scripts that have been given more time.
    prolonged: Vec<(Caller, Option<RequestId>)>,
    rollback: Rollback,
    /// The replica that must lead instead, to roll back or because this one cannot catch up.
    yields_to: Option<NodeId>,
}

#[derive(Debug)]
enum Stage {
    Campaign(Campaign),
    /// Its newest entry, and how far that is. A decided one is kept without its values.
    Leading(Arc<LogEntry>, Phase),
}

/// What the leader knows of one replica.
#[derive(Clone, Copy, Debug, Default)]
struct Member {
    status: VoterStatus,
    /// The last broadcast that it answered, and the last one that it answered as a voter.
    answered: u64,
    confirmed: u64,
    accepted: Option<u64>,
    applied: u64,
    is_full: bool,
    /// The headroom of its disk; `None` if it is ample.
    headroom: Option<usize>,
    heard: Option<Mono>,
    /// The last broadcast that it was not sent, because the read in it had enough other replicas.
    skipped: u64,
    /// When the current entry or read may be sent to it again.
    resend: Mono,
}

/// The leader must step down. Its requests go to this node, if one is known.
pub(super) struct Resign(pub(super) Option<NodeId>);

impl Leader {
    /// Begins a campaign.
    pub(super) fn new(env: &mut Env<'_, '_>, replica: &mut Replica) -> Self {
        let now = env.now();
        let mut leader = Self {
            ballot: Ballot::default(),
            since: now,
            tickets: BTreeMap::new(),
            stage: Stage::Campaign(Campaign::default()),
            members: BTreeMap::new(),
            former_replicas: FormerReplicas::default(),
            queue: VecDeque::new(),
            queued_bytes: 0,
            cold: Vec::new(),
            kept_pages: ColdPages::default(),
            last_request: now,
            round: None,
            paused: None,
            offer: None,
            next_offer: now,
            awaited_put: None,
            votes_suffice: false,
            notice: None,
            replies: Replies::default(),
            deletions: Deletions::default(),
            blocked: BlockedClients::default(),
            held: Vec::new(),
            has_watchers: false,
            serial: 0,
            next_broadcast: None,
            next_heartbeat: now,
            next_sweep: now,
            lag_base: 0,
            handover: 0,
            is_handed_over: false,
            leaves_by: None,
            busy_until: now,
            prolonged: Vec::new(),
            rollback: Rollback::Done,
            yields_to: None,
        };
        leader.begin_ballot(env, replica, false);
        leader
    }

    /// Queues a request.
    pub(super) fn submit(&mut self, env: &mut Env<'_, '_>, waiter: Waiter) {
        self.last_request = env.now();
        self.has_watchers |= matches!(waiter.job.task, Task::Run(Command::Get { .. }));
        let is_full = self.queue.len() + self.cold.len() + self.held.len()
            >= LOG_QUEUE_REQUESTS_MAX
            || self.queued_bytes > LOG_QUEUE_BYTES_MAX;
        if is_full {
            let fault = overloaded("too many requests wait for the log of a partition");
            waiter.caller.answer(env, Done::Refused(fault));
        } else if waiter.job.task == Task::Barrier || env.reaches_majority() {
            self.keep_turn(&waiter);
            self.queued_bytes += waiter.bytes();
            self.queue.push_back(waiter);
        } else {
            waiter.caller.answer(env, Done::Elsewhere(None));
        }
    }

    pub(super) fn on_progress(
        &mut self,
        env: &mut Env<'_, '_>,
        from: NodeId,
        progress: Progress,
        headroom: Option<usize>,
    ) {
        if progress.ballot != self.ballot {
            return;
        }
        let member = self.members.entry(from).or_default();
        if progress.serial >= member.answered {
            member.answered = progress.serial;
            (member.status, member.is_full) = (progress.status, progress.is_full);
            member.headroom = headroom;
        }
        member.accepted = member.accepted.max(progress.accepted);
        member.applied = member.applied.max(progress.applied);
        if progress.status == VoterStatus::Voter {
            member.confirmed = member.confirmed.max(progress.serial);
            member.heard = Some(env.now());
            if let (Some(round), Some(objects)) = (&mut self.round, progress.objects) {
                round.on_objects(from, objects);
            }
        }
        if let Some(clock) = progress.clock.filter(|_| from != env.me) {
            env.anti_entropy.push_missing(env.cx, (env.partition, from), &clock);
        }
    }

    /// Does everything that can be done now.
    pub(super) fn advance(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
    ) -> Result<(), Resign> {
        self.check_leadership(env, replica)?;
        self.blocked.round_trip_ms = env.round_trip_ms();
        self.renew_ballot(env, replica)?;
        if env.now() >= self.next_sweep {
            self.next_sweep = env.now().plus_ms(POLL_MS);
            self.sweep(env);
        }
        self.advance_campaign(env, replica);
        self.advance_offer(env, replica);
        self.decide(env, replica);
        self.load_cold_pages(env);
        while self.advance_round(env, replica)? {}
        self.release_replies(env);
        self.wake_clients(env);
        self.check_handover(env);
        self.broadcast(env);
        Ok(())
    }

    /// When it has something to do even if nothing happens.
    pub(super) fn deadline(&self, has_primary: bool) -> Option<Mono> {
        let sweep = (has_primary || !self.is_idle()).then_some(self.next_sweep);
        let is_leading = matches!(self.stage, Stage::Leading(..));
        let heartbeat = (has_primary && is_leading).then_some(self.next_heartbeat);
        [sweep, heartbeat, self.next_broadcast, self.blocked.deadline()].into_iter().flatten().min()
    }

    /// Whether a quorum has accepted an entry of its ballot.
    pub(super) fn is_established(&self) -> bool {
        matches!(self.stage, Stage::Leading(_, Phase::Proposed | Phase::Decided))
    }

    fn has_requests(&self) -> bool {
        !self.queue.is_empty()
            || !self.cold.is_empty()
            || !self.held.is_empty()
            || self.round.is_some()
            || !self.replies.is_empty()
    }

    /// Whether it is idle, and no client relies on it to see every delete.
    pub(super) fn is_quiet(&self) -> bool {
        self.is_idle() && !self.has_watchers && self.blocked.is_empty()
    }

    fn is_idle(&self) -> bool {
        matches!(self.stage, Stage::Leading(_, Phase::Decided)) && !self.has_requests()
    }

    fn member(&self, node: NodeId) -> Member {
        self.members.get(&node).copied().unwrap_or_default()
    }

    /// Whether the replicas for which `holds` is true are a quorum of this ballot.
    fn has_quorum(&self, env: &Env<'_, '_>, holds: impl Fn(Member) -> bool) -> bool {
        env.quorums.is_quorum(self.ballot, |node| holds(self.member(node)))
    }

    /// Steps down if it was outbid, may not lead any more, or gets nowhere.
    fn check_leadership(&self, env: &Env<'_, '_>, replica: &mut Replica) -> Result<(), Resign> {
        if replica.highest > self.ballot {
            sometimes!("the leader of a log was outbid");
            return Err(Resign(Some(replica.highest.node)));
        }
        let now = env.now();
        let silence_ms = PRIMARY_SILENCE_MS + 2 * env.round_trip_ms();
        let is_recent =
            |member: Member| now.ms_since(member.heard.unwrap_or(self.since)) < silence_ms;
        let is_stuck = match self.stage {
            // This also bounds the age of a promise, which its replica may have lost since.
            Stage::Campaign(_) => now.ms_since(self.since) >= GIVE_UP_MS,
            // Its own replica is silent if its disk is stuck.
            Stage::Leading(..) if env.quorums.has_primary => {
                let is_silent = !is_recent(self.member(env.me));
                !self.has_quorum(env, is_recent)
                    || is_silent && !planted(ExtraBug::LogLeaderNeverYields)
            }
            Stage::Leading(..) => {
                !self.is_idle()
                    && !self.has_requests()
                    && now.ms_since(self.last_request) >= GIVE_UP_MS
            }
        };
        if is_stuck && now >= self.busy_until {
            replica.back_off(now);
        }
        if replica.may_lead(env) { Ok(()) } else { Err(Resign(None)) }
    }

    /// Proposes an entry.
    fn propose(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        (entry, phase): (Arc<LogEntry>, Phase),
    ) {
        if planted(Bug::LogAppliedBeforeDecided) {
            replica.follower.learn(Arc::clone(&entry), env.now());
            replica.follower.apply(env);
        }
        // A fresh search compares clocks, which no vote is part of.
        let is_searchable = |layout: &Layout| {
            layout
                .extension
                .indexes
                .enabled()
                .any(|(id, _)| entry.items.iter().any(|it| it.key.bucket == id))
        };
        self.votes_suffice = phase == Phase::Proposed
            && entry.head.before.seq > 0
            && env.quorums.has_doubts()
            && env.quorums.allows_shortcuts()
            && !env.cx.view.layout().is_some_and(is_searchable);
        self.lag_base = entry.head.before.seq;
        self.stage = Stage::Leading(entry, phase);
        self.send_to_all(env.now());
    }

    pub(super) fn newest_entry(&self) -> Option<&LogEntry> {
        if let Stage::Leading(entry, _) = &self.stage { Some(entry) } else { None }
    }

    /// Makes the next broadcast, which is due at once, carry the entry or read to every replica.
    fn send_to_all(&mut self, now: Mono) {
        self.members.values_mut().for_each(|member| member.resend = now);
        self.broadcast_by(now);
    }

    fn broadcast_by(&mut self, at: Mono) {
        self.next_broadcast = Some(self.next_broadcast.map_or(at, |next| next.min(at)));
    }

    /// Commits the newest entry once a quorum has accepted it.
    fn decide(&mut self, env: &mut Env<'_, '_>, replica: &mut Replica) {
        let Stage::Leading(entry, Phase::Establishing | Phase::Proposed) = &self.stage else {
            return;
        };
        let entry = Arc::clone(entry);
        if !self.has_quorum(env, |member| member.accepted >= Some(entry.head.id.index)) {
            return;
        }
        replica.follower.learn(Arc::clone(&entry), env.now());
        replica.follower.apply(env);
        self.replies.on_decided(entry.head.id);
        let withdrawn = self.replies.take_offered();
        self.requeue(withdrawn);
        if self.votes_suffice && env.quorums.allows_shortcuts() && self.replies.need_only_majority()
        {
            replica.follower.on_decided(env, &replica.acceptor, entry.head.id);
            self.notice = Some(entry.head.id);
        } else {
            let is_awaited = !env.quorums.has_primary || self.replies.awaits_copies();
            self.broadcast_by(env.now().plus_ms(if is_awaited { 0 } else { NOTICE_MS }));
        }
        self.stage = Stage::Leading(Arc::new(entry.without_values()), Phase::Decided);
    }

    fn check_handover(&mut self, env: &Env<'_, '_>) {
        let holds_log = |node| {
            let member = self.member(node);
            member.accepted.is_some() && member.applied >= self.handover
        };
        // Reads at `local` need only the data. A decided entry is never offered again, so the
        // replicas of a distant site may not have accepted it.
        let has_applied = |node| self.member(node).applied >= self.handover;
        if !self.is_handed_over
            && self.ballot.epoch == env.quorums.joint_epoch()
            && env.quorums.is_target_majority(holds_log)
            && env.quorums.covers_target_sites(env.cx.view, has_applied)
        {
            self.is_handed_over = true;
            self.broadcast_by(env.now());
        }
    }

    /// Sends the state of the log to every replica, if that is due.
    fn broadcast(&mut self, env: &mut Env<'_, '_>) {
        let Stage::Leading(entry, phase) = &self.stage else { return };
        let (entry, phase, now) = (Arc::clone(entry), *phase, env.now());
        self.announce_decision(env, phase);
        let is_heartbeat = env.quorums.has_primary && now >= self.next_heartbeat;
        if self.next_broadcast.take_if(|due| *due <= now).is_some() || is_heartbeat {
            if is_heartbeat {
                self.next_heartbeat = now.plus_ms(HEARTBEAT_MS);
            }
            self.serial += 1;
            self.next_broadcast = None;
            let append = Append {
                ballot: self.ballot,
                serial: self.serial,
                head: entry.head,
                phase,
                entry: None,
                must_accept: self.must_accept(env, &entry),
                readmitted: self.tickets.values().copied().collect(),
                is_handed_over: self.is_handed_over,
                read: None,
                lags: is_heartbeat.then(|| self.lags(env, self.lag_base)),
            };
            let quorums = env.quorums;
            for node in quorums.members() {
                if env.cx.view.reaches(node) && self.member(node).skipped != self.serial {
                    let append = self.append_for(env, node, &entry, append.clone());
                    self.send_append(env, node, append);
                }
            }
        }
        if !self.is_idle() {
            // A poll may repeat the offer.
            let work_ms = (self.offered_keys() / RESEND_KEYS_PER_MS) as u64;
            self.broadcast_by(now.plus_ms(POLL_MS + env.round_trip_ms() + work_ms));
        } else if !env.quorums.has_primary && self.is_applied_by_all(env, &entry) {
            // Only a poll can be left, and it would cost a quiet log one more round per write.
            self.next_broadcast = None;
        }
    }

    fn offered_keys(&self) -> usize {
        self.offer.as_ref().map_or(0, |offer| offer.basis.keys.len())
    }

    /// Tells the others of a decision, unless the next entry is about to.
    fn announce_decision(&mut self, env: &mut Env<'_, '_>, phase: Phase) {
        let Some(id) = self.notice.take().filter(|_| phase == Phase::Decided) else { return };
        let (quorums, me) = (env.quorums, env.me);
        for node in quorums.members().filter(|&node| node != me) {
            if env.cx.view.reaches(node) {
                env.send(node, Body::Decided(id));
            }
        }
        if self.is_idle() {
            self.next_broadcast = None;
        }
    }

    fn send_append(&self, env: &mut Env<'_, '_>, node: NodeId, append: Append) {
        match &self.offer {
            Some(offer)
                if node != env.me && (append.entry.is_some() || append.phase == Phase::Decided) =>
            {
                env.send_after(
                    offer.depends_on,
                    node,
                    Body::Offer(append, Arc::clone(&offer.basis)),
                );
            }
            Some(_) if append.entry.is_some() && !planted(ExtraBug::LeaderVotesFirst) => {}
            Some(_) | None => env.send(node, Body::Append(append)),
        }
    }

    /// Whether every replica has applied the newest entry and answered what it was last sent.
    fn is_applied_by_all(&self, env: &Env<'_, '_>, entry: &LogEntry) -> bool {
        env.quorums.members().map(|node| self.member(node)).all(|member| {
            member.confirmed.max(member.skipped) == self.serial
                && member.applied >= entry.head.last.seq
        })
    }

    /// Adds the entry or the read that a replica has not answered, unless it was just sent.
    fn append_for(
        &mut self,
        env: &Env<'_, '_>,
        node: NodeId,
        entry: &Arc<LogEntry>,
        mut append: Append,
    ) -> Append {
        let mut keys = self.offered_keys();
        let member = self.members.entry(node).or_default();
        if env.now() < member.resend {
            return append;
        }
        let mut bytes = 0;
        if append.phase != Phase::Decided && member.accepted < Some(entry.head.id.index) {
            (bytes, keys) = (entry.bytes(), keys + entry.items.len());
            append.entry = Some(Arc::clone(entry));
        }
        append.read = self.round.as_ref().and_then(|round| round.read_for(node));
        let earliest = env.cx.latency.earliest_answer(node, env.now());
        keys += append.read.as_ref().map_or(0, |(_, read)| read.len());
        let work_ms = bytes / RESEND_BYTES_PER_MS + keys / RESEND_KEYS_PER_MS;
        member.resend = earliest.plus_ms(RESEND_MS + work_ms as u64);
        append
    }

    /// The lag of each secondary behind the dot number `upto`.
    fn lags(&self, env: &Env<'_, '_>, upto: u64) -> Vec<Lag> {
        let lag = |node| {
            let member = self.member(node);
            let writes = (member.answered > 0).then(|| upto.saturating_sub(member.applied));
            Lag { node, writes, silent_ms: env.now().ms_since(member.heard.unwrap_or(self.since)) }
        };
        env.quorums.members().filter(|&node| node != env.me).map(lag).collect()
    }
}
