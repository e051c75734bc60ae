//! The log of one partition at one replica: it hands each message to the acceptor, the follower or
//! the leader, and decides when this replica tries to lead.
//!
//! `shard/PROTOCOLS.md`, part 2, describes takeovers and elections.

pub(super) mod acceptor;
pub(super) mod election;
pub(super) mod follower;
pub(super) mod invariants;
pub(super) mod last_vote;
pub(super) mod stored;

use std::collections::VecDeque;
use std::sync::Arc;

use super::env::Env;
use super::leader::{AtOnce, BUSY_MS, Caller, Leader, POLL_MS, Resign, Waiter, survivors};
use super::quorums::Quorums;
use super::results::ResultCache;
use super::timers::Alarm;
use super::unchanged;
use crate::api::deadline::Deadline;
use crate::api::size::Size;
use crate::api::{Lag, Replication};
use crate::causality::{Dot, NodeId, PartitionClock};
use crate::hash::BucketId;
use crate::limits::LOG_QUEUE_REQUESTS_MAX;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Work};
use crate::shard::protocol::consensus::{
    Abridged, Append, Ballot, Basis, Body, Done, Envelope, GuardId, Phase, Task, VoterStatus,
};
use crate::shard::replica::{Duty, HeldReads};
use crate::time::{Mono, earliest};
use acceptor::Acceptor;
use election::Election;
use follower::Follower;
use last_vote::LastVote;

/// How long a replica that could not lead leaves that to the others, in milliseconds.
const BACK_OFF_MS: u64 = 1_000;
/// How long a new ballot is safe from takeovers while its leader is heard, in milliseconds. On slow
/// disks a campaign outlasts a coordinator's timeout, and leaders would outbid each other forever.
const NEW_BALLOT_GRACE_MS: u64 = 3_000;
/// Time between two requests for a ballot, by a replica that needs one, in milliseconds.
pub(super) const NUDGE_MS: u32 = 1_000;
/// Like `NUDGE_MS`, for an old owner that must hear of a handover, in milliseconds. New owners ask
/// as soon as they are ready, so this only makes up for lost messages.
const OLD_OWNER_NUDGE_MS: u64 = 4_000;
/// The round trips of a request to a log without a leader: to the candidate, its campaign, its
/// first entry, the read, the proposal, and applying that.
pub(super) const REQUEST_ROUND_TRIPS: u64 = 6;
/// How long a leader may be silent while reads wait for its decision, in milliseconds.
const DOUBT_SILENCE_MS: u64 = 250;
/// Time between two checks whether a replica that needs a ballot is ready, in milliseconds.
const READY_CHECK_MS: u64 = 250;

#[derive(Debug, Default)]
pub(super) struct ConsensusLog {
    /// Messages with their senders and times of arrival.
    inbox: VecDeque<(NodeId, Mono, Box<Envelope>)>,
    /// `None` until the acceptor record is read.
    replica: Option<Replica>,
    leader: Option<Box<Leader>>,
    pub(super) held_reads: HeldReads,
    /// Whether the log has ever received a message. If not, the log need not stay in memory.
    pub(super) is_used: bool,
    /// The partition was seen being rebuilt, so the acceptor record cannot be trusted.
    pub(super) has_lost_data: bool,
    /// The stored acceptor record may be corrupt.
    pub(super) is_damaged: bool,
    pub(super) alarm: Alarm,
}

/// The state that every replica has, whether it leads or not.
#[derive(Debug, Default)]
pub(super) struct Replica {
    pub(super) acceptor: Acceptor,
    pub(super) follower: Follower,
    pub(super) results: ResultCache,
    /// The highest ballot that this replica has heard of. It is never below the promise.
    pub(super) highest: Ballot,
    /// The last ballot whose leader stepped down, and the successor that it named.
    handed_off: Option<(Ballot, NodeId)>,
    last_vote: LastVote,
    /// The last promise that was sent, and when it may be repeated. It carries a whole entry.
    last_promise: (Ballot, Mono),
    /// Whether this replica needs a barrier to end a guard from before its start.
    has_forgotten_guard: bool,
    /// When this replica last began to follow a new ballot.
    following_since: Mono,
    election: Election,
    /// This replica does not try to lead before this time.
    backoff_until: Mono,
    /// The replica that has reported an unreachable leader. Callers are sent there until this time.
    bridge: Option<(NodeId, Mono)>,
    next_nudge: Mono,
    /// When this replica asks for the end of the log, if its trees are still torn then.
    next_torn_check: Option<Mono>,
    /// When this replica may next ask about its vote on behalf of a read.
    next_inquiry: Mono,
    /// The joint epoch in which this replica last began to wait for new owners.
    awaits_owners_in: u64,
    /// The epoch of the last joint ballot in which the log was handed over.
    handed_over: u64,
    /// The lags in the last heartbeat.
    lags: Vec<Lag>,
}

impl ConsensusLog {
    /// Queues a message for the next [`ConsensusLog::advance`]. If too many wait, it is dropped.
    #[inline(always)]
    pub(super) fn receive(&mut self, from: NodeId, now: Mono, envelope: Box<Envelope>) {
        self.is_used = true;
        if self.inbox.len() < LOG_QUEUE_REQUESTS_MAX {
            self.inbox.push_back((from, now, envelope));
        }
    }

    /// Handles the messages that came, and does what is due. Returns when to call it again.
    pub(super) fn advance(&mut self, env: &mut Env<'_, '_>) -> Option<Mono> {
        if self.replica.is_none() {
            self.replica = Acceptor::load(env).map(|acceptor| Replica::new(env, acceptor));
        }
        let replica = self.replica.as_mut()?;
        if std::mem::take(&mut self.has_lost_data) || env.owned().is_rebuilding() {
            replica.acceptor.lose(env);
        }
        if std::mem::take(&mut self.is_damaged) {
            replica.acceptor.store(env);
        }
        let tending = env.tend_undo_log().then(|| env.now().plus_ms(POLL_MS));
        while let Some((from, at, envelope)) = self
            .inbox
            .pop_front_if(|(_, at, envelope)| replica.is_ready_for(env, &mut envelope.body, *at))
        {
            replica.on_message(env, &mut self.leader, from, at, envelope);
        }
        replica.follower.advance(env, &mut replica.acceptor);
        let has_primary = env.quorums.has_primary;
        if has_primary && self.leader.is_none() {
            self.leader = replica.act_as_secondary(env);
        }
        if let Some(since) = self.held_reads.since()
            && self.leader.is_none()
        {
            self.leader = replica.hasten_decision(env, since);
        }
        let had_leader = self.leader.is_some();
        // A leader deletes the values that have expired by its clock.
        if let Some(leader) = self.leader.take_if(|_| !env.cx.may(Duty::JudgeExpiry)) {
            leader.resign(env, None);
        }
        self.leader = self.leader.take().and_then(|leader| replica.lead(env, leader));
        if had_leader && self.leader.is_none() && !has_primary {
            replica.results = ResultCache::default();
        }
        let leading = self.leader.as_ref().and_then(|leader| leader.deadline(has_primary));
        let watching = (has_primary && self.leader.is_none()).then(|| env.now().plus_ms(POLL_MS));
        replica.last_vote = last_vote::settle(env, &mut replica.acceptor, &replica.follower);
        replica.update_partition(env);
        let settling = match replica.last_vote {
            LastVote::Recent(due) => Some(due),
            LastVote::Settled | LastVote::Applied | LastVote::Pending => None,
        };
        if replica.follower.recent.is_crowded(env.other_recent_bytes) {
            replica.follower.recent.evict(env.now(), env.other_recent_bytes);
        }
        let (torn, nudging) = (replica.watch_torn_trees(env), replica.nudge(env));
        earliest([leading, watching, settling, tending, torn, nudging])
    }

    /// Handles a message if that is possible without running the log. Returns whether the message
    /// was handled.
    pub(super) fn absorbs(&mut self, cx: &mut Context<'_>, from: NodeId, body: &Body) -> bool {
        let (Body::Progress(progress), Some(leader)) = (body, &mut self.leader) else {
            return false;
        };
        // Even an idle leader acts on answers if it is a primary, or has to hand its log over.
        // Then the answer is taken a second time, which changes nothing.
        self.inbox.is_empty()
            && leader.on_late_progress(cx, from, progress)
            && !cx.view.has_primary()
            && cx.view.layout().is_some_and(|layout| layout.stage().is_none())
            && cx.reason_to_avoid(Duty::LeadLog).is_none()
    }

    /// Drops the old results that exist only in memory, and returns the bytes of the others.
    pub(super) fn evict_recent(&mut self, now: Mono) -> usize {
        if let Some(replica) = &mut self.replica {
            replica.follower.recent.evict(now, 0);
            if replica.last_vote == LastVote::Applied && replica.follower.recent.bytes() == 0 {
                replica.acceptor.drop_values();
                replica.last_vote = LastVote::Settled;
            }
        }
        self.recent_bytes()
    }

    /// Lets a lone leader run a request at once. Also returns whether the log has more to do.
    pub(super) fn run_at_once(
        &mut self,
        env: &mut Env<'_, '_>,
        waiter: &mut Waiter,
    ) -> (AtOnce, bool) {
        let (Some(leader), Some(replica)) = (&mut self.leader, &mut self.replica) else {
            return (AtOnce::Declined, false);
        };
        let result = leader.run_at_once(env, replica, waiter);
        (result, replica.acceptor.vote().is_some_and(|(_, entry)| !entry.items.is_empty()))
    }

    /// The stored size of the result records that this log has loaded, in bytes.
    pub(super) fn result_bytes(&self) -> usize {
        self.replica.as_ref().map_or(0, |replica| replica.results.bytes())
    }

    pub(super) fn results_mut(&mut self) -> Option<&mut ResultCache> {
        Some(&mut self.replica.as_mut()?.results)
    }

    /// Bytes of the results that exist only in memory.
    pub(super) fn recent_bytes(&self) -> usize {
        self.replica.as_ref().map_or(0, |replica| replica.follower.recent.bytes())
    }

    pub(super) fn has_leader(&self) -> bool {
        self.leader.is_some()
    }

    /// Whether this log has a leader that is finishing its entry in order to step down.
    pub(super) fn is_handing_off(&self) -> bool {
        self.leader.as_deref().is_some_and(Leader::is_leaving)
    }

    /// Whether no request and no entry is under way here. `clock` is that of the partition.
    pub(super) fn is_quiet(&self, clock: &PartitionClock) -> bool {
        let is_applied = |replica: &Replica| {
            let last = replica.acceptor.vote().map(|(_, entry)| entry.head.last);
            last.is_none_or(|last| clock.base_of(last.actor) >= last.seq)
        };
        self.inbox.is_empty()
            && self.replica.as_ref().is_some_and(is_applied)
            && self.leader.as_deref().is_none_or(Leader::is_quiet)
    }

    /// Whether an entry that was proposed or accepted here has unapplied writes to a bucket.
    pub(super) fn writes_to(&self, bucket: BucketId, clock: &PartitionClock) -> bool {
        let vote = self
            .replica
            .as_ref()
            .and_then(|replica| replica.acceptor.vote())
            .map(|(_, entry)| &**entry);
        let entries = vote.into_iter().chain(self.leader.as_deref().and_then(Leader::newest_entry));
        let mut items = entries.flat_map(|entry| &entry.items);
        // A vote that is still being read from the disk may have unapplied writes to the bucket.
        self.replica.is_none()
            || items.any(|item| {
                item.key.bucket == bucket && !item.dots.iter().all(|&dot| clock.contains(dot))
            })
    }

    /// Whether this replica has lost its vote, or has yet to find out.
    pub(super) fn lacks_vote(&self) -> bool {
        self.has_lost_data
            || self.replica.as_ref().is_none_or(|replica| replica.acceptor.ticket().is_some())
    }

    /// Whether this replica has its vote, and knows that the log was handed over in this epoch.
    pub(super) fn is_handed_over(&self, epoch: u64) -> bool {
        self.replica.as_ref().is_some_and(|replica| {
            replica.handed_over == epoch && replica.acceptor.ticket().is_none()
        })
    }

    /// Whether this replica lacks its vote or the fate of its entry, or a ring change waits for the
    /// handover.
    pub(super) fn needs_ballot(&self, quorums: &Quorums<'_>) -> bool {
        self.replica.as_ref().is_some_and(|replica| replica.needs_ballot(quorums))
    }

    /// What this node says about the primary.
    pub(super) fn replication(&self, env: &Env<'_, '_>) -> Replication {
        let Some(replica) = &self.replica else { return Replication::default() };
        let primary = match &self.leader {
            Some(leader) => leader.is_established().then_some(env.me),
            None => replica.election.live_leader(env).filter(|&node| {
                let is_its = |append: &Append| {
                    append.ballot.node == node && append.phase != Phase::Establishing
                };
                replica.follower.latest().is_some_and(is_its)
            }),
        };
        let secondaries = if primary.is_some() { replica.lags.clone() } else { Vec::new() };
        Replication { term: replica.highest.round, primary, secondaries }
    }

    /// Closes the log because this node is no longer a replica. Its callers must ask elsewhere.
    pub(super) fn close(self, cx: &mut Context<'_>) -> Vec<(Caller, Done)> {
        let submitted = self.inbox.into_iter().filter_map(|(node, arrived, envelope)| {
            let (Body::Submit { call, .. } | Body::Resubmit { call, .. }) = envelope.body else {
                return None;
            };
            let caller = Caller {
                node,
                call,
                arrived,
                waited_ms: 0,
                deadline: Deadline::after(arrived, 0_u32),
            };
            Some((caller, Done::Elsewhere(None)))
        });
        self.leader
            .into_iter()
            .flat_map(|leader| leader.into_answers(cx, None))
            .chain(submitted)
            .collect()
    }
}

impl Replica {
    fn new(env: &mut Env<'_, '_>, acceptor: Acceptor) -> Self {
        if let Some((open, (ballot, entry))) = env.open_rounds().zip(acceptor.vote()) {
            open.on_entry(*ballot, entry);
        }
        Self {
            highest: acceptor.promised(),
            has_forgotten_guard: acceptor.has_guards() && env.quorums.recovers_guards(),
            acceptor,
            election: Election::new(env),
            ..Self::default()
        }
    }

    /// Tells the partition what plain requests must still wait for.
    #[inline]
    fn update_partition(&mut self, env: &mut Env<'_, '_>) {
        let doubt =
            env.quorums.has_doubts().then(|| last_vote::doubt(&self.acceptor, &self.follower));
        let Some(owned) = env.cx.partitions.owned_mut(env.partition) else { return };
        let had_guards = !owned.locks.guards.is_empty();
        if self.has_forgotten_guard {
            // The log may have no majority without this replica, and writes must go on.
            if self.acceptor.ticket().is_some() {
                owned.locks.guards.end_forgotten();
            }
            let last = self.acceptor.vote().map(|(_, entry)| entry.head.last);
            let has_open_vote = last.is_some_and(|dot| owned.clock().base_of(dot.actor) < dot.seq);
            if has_open_vote || env.quorums.has_doubts() {
                owned.locks.guards.assume_forgotten();
            }
            self.has_forgotten_guard = !owned.locks.guards.has_recovered();
        }
        owned.doubt = doubt.unwrap_or_default();
        owned.close_rounds(self.follower.latest());
        if owned.locks.intents().next().is_some() {
            env.client.finisher.watch(env.partition, env.cx.now.mono);
        }
        env.cx.partitions.has_unlocked |= had_guards;
    }

    pub(super) fn may_lead(&self, env: &Env<'_, '_>) -> bool {
        let quorums = &env.quorums;
        let newest = quorums.target.map_or(quorums.lowest_epoch(), |_| quorums.joint_epoch());
        quorums.current.contains(&env.me)
            && env.owned().may(Duty::LeadLog)
            && self.highest.epoch <= newest
            && env.now() >= self.backoff_until
            && env.cx.may(Duty::JudgeExpiry)
    }

    /// Whether another replica would be a better leader. After a joint ballot, one that is cut off
    /// from the new replica set could win its promises, but would decide nothing.
    fn is_unsuitable(&self, env: &Env<'_, '_>) -> bool {
        let reaches = |node| node == env.me || env.cx.view.reaches(node);
        env.unfit().is_some()
            || self.highest.epoch == env.quorums.joint_epoch()
                && !env.quorums.is_target_majority(reaches)
    }

    /// Leaves the lead to other replicas for a while.
    pub(super) fn back_off(&mut self, now: Mono) {
        self.backoff_until = now.plus_ms(BACK_OFF_MS);
    }

    /// Lets this replica's leader work. Returns it, unless it has stepped down.
    fn lead(&mut self, env: &mut Env<'_, '_>, mut leader: Box<Leader>) -> Option<Box<Leader>> {
        let is_unfit = env.unfit().is_some();
        let may_leave = |leader: &Leader| is_unfit || leader.has_handoff();
        let mut handoff = if may_leave(&leader) { leader.hand_off(env) } else { None };
        if handoff.is_none() {
            if let Err(Resign(next)) = leader.advance(env, self) {
                leader.resign(env, next);
                return None;
            }
            handoff = if may_leave(&leader) { leader.hand_off(env) } else { None };
        }
        let Some((ballot, successor)) = handoff else { return Some(leader) };
        self.on_hand_off(ballot, successor, env.now());
        let (quorums, me) = (env.quorums, env.me);
        for node in quorums.members().filter(|&node| node != me) {
            env.send(node, Body::HandOff { ballot, successor });
        }
        leader.resign(env, Some(successor));
        None
    }

    fn on_hand_off(&mut self, ballot: Ballot, successor: NodeId, now: Mono) {
        if ballot >= self.highest && self.handed_off != Some((ballot, successor)) {
            (self.highest, self.handed_off) = (ballot, Some((ballot, successor)));
            self.election.on_hand_off(ballot.node, successor, now);
        }
    }

    /// The successor, if the leader with the highest ballot has stepped down.
    fn successor(&self) -> Option<NodeId> {
        self.handed_off.filter(|(ballot, _)| *ballot == self.highest).map(|(_, node)| node)
    }

    /// Whether a message can be handled now. An abridged entry must first get its values.
    #[inline(always)]
    fn is_ready_for(&mut self, env: &mut Env<'_, '_>, body: &mut Body, arrived: Mono) -> bool {
        let (Body::Abridged(abridged) | Body::Guarded(_, abridged)) = body else { return true };
        abridged.omitted.is_empty() || self.restores_values(env, abridged, arrived)
    }

    /// Returns `false` while the omitted values of an entry are worth waiting for.
    #[cold]
    fn restores_values(
        &mut self,
        env: &mut Env<'_, '_>,
        abridged: &mut Abridged,
        arrived: Mono,
    ) -> bool {
        if let Some(open) = env.open_rounds() {
            open.on_append(&abridged.append);
        }
        // The previous entry may have written the values.
        if let Some(parent) = abridged.append.head.parent {
            self.follower.on_decided(env, &self.acceptor, parent);
        }
        !unchanged::is_awaiting_disk(env, abridged, arrived)
    }

    #[allow(clippy::boxed_local, reason = "moving a whole body out of its box would copy it")]
    fn on_message(
        &mut self,
        env: &mut Env<'_, '_>,
        leader: &mut Option<Box<Leader>>,
        from: NodeId,
        at: Mono,
        envelope: Box<Envelope>,
    ) {
        let waited_ms =
            if let Body::Resubmit { waited_ms: ms, .. } = envelope.body { ms } else { 0 };
        match envelope.body {
            Body::Submit { call, left_ms, avoid, job }
            | Body::Resubmit { call, left_ms, avoid, job, .. } => {
                let deadline = Deadline::after(at, left_ms);
                let caller = Caller { node: from, call, arrived: at, waited_ms, deadline };
                self.on_submit(env, leader, Waiter::new(caller, job), &avoid);
            }
            Body::Poll { position } => self.on_poll(env, from, position, leader.is_some()),
            Body::Support => self.election.on_support(from),
            Body::Prepare { ballot } => self.on_prepare(env, from, ballot),
            Body::Promise { ballot, vote, is_trusted } => {
                if let Some(leader) = leader {
                    leader.on_promise(env, (from, at), ballot, (vote, is_trusted));
                }
            }
            Body::Survivor(survivor) => {
                if let Some(leader) = leader {
                    leader.on_survivor(from, *survivor);
                }
            }
            Body::Append(append) => self.on_append(env, from, append, None),
            Body::Offer(append, basis) => self.on_append(env, from, append, Some(basis)),
            Body::Abridged(abridged) => self.on_abridged(env, from, abridged, None),
            Body::Guarded(number, abridged) => self.on_abridged(env, from, abridged, Some(number)),
            Body::GuardEnded(round) => env.end_round(round),
            Body::NeedsValues => {
                if let Some(leader) = leader {
                    leader.on_needs_values(from, at);
                }
            }
            Body::Verdict { ballot, serial, agrees } => {
                if let Some(leader) = leader {
                    leader.on_verdict(ballot, serial, agrees);
                }
            }
            Body::Decided(id) => self.follower.on_decided(env, &self.acceptor, id),
            Body::Progress(progress) => {
                if let Some(leader) = leader {
                    leader.on_progress(env, from, progress, None);
                }
            }
            Body::ProgressWithHeadroom(progress, headroom) => {
                if let Some(leader) = leader {
                    leader.on_progress(env, from, *progress, Some(headroom));
                }
            }
            Body::Outbid { by } if by > self.highest => self.on_outbid(env, from, by),
            Body::Busy(ballot) if ballot == self.highest => {
                self.election.busy_until = env.now().plus_ms(BUSY_MS);
            }
            Body::Outbid { .. } | Body::Busy(_) | Body::Wake => {}
            Body::CatchUp { clock } => {
                if from == self.highest.node && self.successor().is_none() {
                    self.election.hear(from, env.now());
                }
                env.anti_entropy.push_missing(env.cx, (env.partition, from), &clock);
            }
            Body::HandOff { ballot, successor } => self.on_hand_off(ballot, successor, env.now()),
            Body::RingEpoch(epoch) => {
                if let Some(leader) = leader {
                    leader.former_replicas.on_epoch(from, epoch);
                }
            }
            Body::Done { .. } | Body::AskRingEpoch | Body::Owner(_) => unreachable!("needs no log"),
        }
    }

    /// Two replicas that cannot reach each other would take turns to outbid, and between sites no
    /// ballot would last long enough. So the loser leaves the winner the time for one request.
    /// Meanwhile its requests move on to the sender of `Outbid`, which may reach both.
    #[cold]
    fn on_outbid(&mut self, env: &Env<'_, '_>, from: NodeId, by: Ballot) {
        (self.highest, self.following_since) = (by, env.now());
        if planted(Bug::OutbidsAtOnce) {
            return;
        }
        if !env.quorums.has_primary && !env.cx.view.reaches(by.node) {
            let until = env.now().plus_ms(REQUEST_ROUND_TRIPS * env.round_trip_ms());
            self.backoff_until = self.backoff_until.max(until);
            self.bridge = Some((from, until));
        }
    }

    #[cold]
    fn on_poll(&self, env: &mut Env<'_, '_>, from: NodeId, position: Dot, leads: bool) {
        let is_ahead = self.may_lead(env) && env.unfit().is_none() && env.position() > position;
        let is_led = leads || self.election.live_leader(env).is_some();
        if !is_ahead && !is_led && env.owned().may(Duty::Vote) {
            env.send(from, Body::Support);
        }
    }

    fn on_submit(
        &mut self,
        env: &mut Env<'_, '_>,
        leader: &mut Option<Box<Leader>>,
        waiter: Waiter,
        avoid: &[NodeId],
    ) {
        if leader.is_none() && !env.quorums.has_primary {
            let last = self.successor().unwrap_or(self.highest.node);
            let is_usable = env.quorums.current.contains(&last) && env.cx.view.reaches(last);
            let is_excused = (env.now().ms_since(self.following_since) < NEW_BALLOT_GRACE_MS
                || env.now() < self.election.busy_until)
                && self.election.live_leader(env) == Some(last);
            if last != env.me && is_usable && (is_excused || !avoid.contains(&last)) {
                if self.election.live_leader(env) != Some(last) {
                    // The last leader may have lost its own ballot in a crash, and refer the caller
                    // back here.
                    env.send(last, Body::Outbid { by: self.highest });
                }
                return waiter.caller.answer(env, Done::Elsewhere(Some(last)));
            }
            let is_candidate =
                |node| node != env.me && env.cx.view.reaches(node) && !avoid.contains(&node);
            let declines = self.is_unsuitable(env) && env.quorums.count(is_candidate) > 0;
            let is_possible = waiter.job.task == Task::Barrier || env.reaches_majority();
            if self.may_lead(env) && is_possible && !declines {
                *leader = Some(Box::new(Leader::new(env, self)));
            }
        }
        if let Some(leader) = leader {
            return leader.submit(env, waiter);
        }
        let primary = self.election.live_leader(env).filter(|_| env.quorums.has_primary);
        let bridge = self.bridge.filter(|(node, until)| {
            env.now() < *until && env.quorums.current.contains(node) && !avoid.contains(node)
        });
        waiter.caller.answer(env, Done::Elsewhere(primary.or(bridge.map(|(node, _)| node))));
    }

    /// Whether a ballot may be followed. If not, its leader is told.
    fn follows(&mut self, env: &mut Env<'_, '_>, from: NodeId, ballot: Ballot) -> bool {
        if ballot < self.highest {
            env.send(from, Body::Outbid { by: self.highest });
            return false;
        }
        if ballot > self.highest {
            self.following_since = env.now();
        }
        self.highest = ballot;
        if self.successor().is_none() {
            self.election.hear(from, env.now());
        }
        true
    }

    #[cold]
    fn on_prepare(&mut self, env: &mut Env<'_, '_>, from: NodeId, ballot: Ballot) {
        let status = self.acceptor.status(env);
        if status != VoterStatus::NotReady && self.follows(env, from, ballot) {
            self.acceptor.promise(env, ballot);
            let (vote, is_trusted) = (self.acceptor.vote().cloned(), status == VoterStatus::Voter);
            if self.last_promise.0 == ballot && env.now() < self.last_promise.1 {
                return;
            }
            let size = Size::of_bytes(vote.as_ref().map_or(0, |(_, entry)| entry.bytes()));
            self.last_promise = (ballot, env.now().plus_ms(size.repeat_pause_ms()));
            if env.quorums.has_lost_majority()
                && let Some(survivor) = survivors::own_report(env)
            {
                env.send_durably(from, Body::Survivor(Box::new(survivor)));
            }
            env.send_durably(from, Body::Promise { ballot, vote, is_trusted });
        }
    }

    fn on_append(
        &mut self,
        env: &mut Env<'_, '_>,
        from: NodeId,
        mut append: Box<Append>,
        basis: Option<Arc<Basis>>,
    ) {
        if let Some(open) = env.open_rounds() {
            open.on_append(&append);
        }
        if !self.follows(env, from, append.ballot) {
            return;
        }
        if append.is_handed_over {
            self.handed_over = self.handed_over.max(append.ballot.epoch);
        }
        if let Some(lags) = append.lags.take() {
            self.lags = lags;
        }
        env.client.set_leader(env.partition, from);
        self.follower.on_append(env, &mut self.acceptor, from, (append, basis));
    }

    /// Handles an abridged broadcast. If `guard` is set, first locks the keys of the round under
    /// that number (`leader/guard.rs`).
    fn on_abridged(
        &mut self,
        env: &mut Env<'_, '_>,
        from: NodeId,
        abridged: Abridged,
        guard: Option<u64>,
    ) {
        let (append, basis) = if guard.is_some() && abridged.omitted.is_empty() {
            (abridged.append, abridged.basis)
        } else {
            unchanged::unpack(env, abridged)
        };
        if let Some(number) = guard.filter(|_| append.ballot >= self.highest)
            && let Some(owned) = env.cx.partitions.owned_mut(env.partition)
        {
            let read = append.read.iter().flat_map(|(_, keys)| keys.iter()).map(|read| &read.key);
            let offered = basis.iter().flat_map(|basis| &basis.keys).map(|read| &read.key);
            let index = append.head.id.index + u64::from(append.phase == Phase::Decided);
            owned.guard(GuardId { ballot: append.ballot, number }, index, read.chain(offered));
            if append.entry.is_some() {
                // The note shares the record of the vote, which is reported later in this run.
                self.acceptor.expect_guard(env);
                self.on_append(env, from, append, basis);
                return self.acceptor.note_guard(env);
            }
            self.acceptor.note_guard(env);
        }
        self.on_append(env, from, append, basis);
    }

    /// Asks the leader about the outcome of a vote that reads have awaited from the time `since`.
    /// Takes over if the leader stays silent.
    #[cold]
    fn hasten_decision(&mut self, env: &mut Env<'_, '_>, since: Mono) -> Option<Box<Leader>> {
        let (now, distance_ms) = (env.now(), 2 * env.round_trip_ms());
        let is_busy = env.cx.is_busy(Work::Write, self.highest.node, since);
        if now.ms_since(since) < POLL_MS + distance_ms || is_busy || !env.reaches_majority() {
            return None;
        }
        let silent_ms = now.ms_since(since.max(self.election.heard()));
        if silent_ms >= DOUBT_SILENCE_MS + 2 * distance_ms
            && self.may_lead(env)
            && !self.is_unsuitable(env)
        {
            sometimes!("a replica took over a log to settle its vote");
            return Some(Box::new(Leader::new(env, self)));
        }
        if now >= self.next_inquiry {
            self.next_inquiry = now.plus_ms(DOUBT_SILENCE_MS + distance_ms);
            env.client.nudges.request_after_silence(env.partition);
        }
        None
    }

    /// Keeps the results in memory, so that a failover need not read them, and watches the primary.
    #[inline(never)]
    fn act_as_secondary(&mut self, env: &mut Env<'_, '_>) -> Option<Box<Leader>> {
        let decided = self.follower.latest().filter(|latest| latest.phase == Phase::Decided);
        if let Some(head) = decided.map(|latest| &latest.head).or(self.follower.learned())
            && env.owned().may(Duty::Vote)
            && env.has_applied(head.last)
        {
            self.results.load(env, head);
        }
        let (position, is_first) = (self.position(env), self.highest == Ballot::default());
        (self.may_lead(env) && self.election.is_won(env, position, is_first)).then(|| {
            sometimes!("a secondary stood for election after a failure", !is_first);
            Box::new(Leader::new(env, self))
        })
    }

    /// How far this replica gets without help: what it has applied, and the entry that it accepted.
    fn position(&self, env: &Env<'_, '_>) -> Dot {
        let head = self.acceptor.vote().map(|(_, entry)| entry.head);
        let accepted = head.filter(|head| env.has_applied(head.before)).map(|head| head.last);
        env.position().max(accepted.unwrap_or_default())
    }

    fn needs_ballot(&self, quorums: &Quorums<'_>) -> bool {
        let awaits_handover = quorums.target.is_some() && self.handed_over != quorums.joint_epoch();
        self.acceptor.ticket().is_some()
            || awaits_handover
            || self.last_vote == LastVote::Pending
            || self.has_forgotten_guard
    }

    /// Only a leader can say where the log ends, and so whether torn trees are whole again. Asks an
    /// idle log for that, and returns when to check again.
    fn watch_torn_trees(&mut self, env: &mut Env<'_, '_>) -> Option<Mono> {
        let due = self.next_torn_check.take();
        if !env.owned().undo.is_torn() || env.quorums.has_primary {
            return None;
        }
        let is_due = due.is_some_and(|due| due <= env.now());
        if is_due && env.reaches_majority() {
            env.client.nudges.request_after_silence(env.partition);
        }
        let interval_ms = u64::from(NUDGE_MS) + REQUEST_ROUND_TRIPS * env.round_trip_ms();
        self.next_torn_check = due.filter(|_| !is_due).or(Some(env.now().plus_ms(interval_ms)));
        self.next_torn_check
    }

    /// Makes an idle log run a ballot, if this replica needs one. A primary needs no such request.
    /// Returns when to check again.
    fn nudge(&mut self, env: &mut Env<'_, '_>) -> Option<Mono> {
        if env.quorums.has_primary || !self.needs_ballot(&env.quorums) {
            return None;
        }
        let (quorums, now) = (env.quorums, env.now());
        let is_pending = self.last_vote == LastVote::Pending;
        let awaits_owners = self.acceptor.ticket().is_none()
            && !is_pending
            && !self.has_forgotten_guard
            && quorums.current.contains(&env.me)
            && quorums.new_owners().next().is_some();
        if awaits_owners && !quorums.reports_handover(env.me) {
            return None;
        }
        let interval_ms = if awaits_owners { OLD_OWNER_NUDGE_MS } else { NUDGE_MS.into() };
        let interval_ms = interval_ms + REQUEST_ROUND_TRIPS * env.round_trip_ms();
        if awaits_owners && self.awaits_owners_in != quorums.joint_epoch() {
            self.awaits_owners_in = quorums.joint_epoch();
            self.next_nudge = now.plus_ms(interval_ms);
        }
        let is_possible = env.owned().may(Duty::Vote)
            && quorums.count(|node| env.cx.view.reaches(node)) >= quorums.promises();
        if is_possible && now >= self.next_nudge {
            self.next_nudge = now.plus_ms(interval_ms);
            sometimes!("a replica requested a ballot for a pending log entry", is_pending);
            env.client.nudges.request(env.partition);
        }
        Some(self.next_nudge.max(now.plus_ms(READY_CHECK_MS)))
    }
}
