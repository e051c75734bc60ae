//! One round of the leader: read the keys of the waiting requests, evaluate them, propose an entry.
//!
//! A primary reads its own store, because every write goes through its log, and so does the leader
//! of a single-partition bucket. Elsewhere plain writes bypass the log, so the leader also reads a
//! majority. The same answers confirm its ballot. An offer (`offer.rs`) has that read checked
//! afterwards instead.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::evaluation::Evaluation;
use super::listing::{Lister, Progress};
use super::majority_read::{MajorityRead, Snapshot};
use super::offer::Offer;
use super::paused::PausedRound;
use super::replies::{PendingReply, RoundReplies, Waiter, too_slow};
use super::{Leader, Resign, Stage};
use crate::api::Fault;
use crate::causality::{NodeId, Object};
use crate::hash::Key;
use crate::limits::{ANSWER_BYTES_MAX, LOG_SLOT_BYTES, LOG_SLOT_REQUESTS_MAX, UNDURABLE_BYTES_MAX};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::consensus::commands;
use crate::shard::consensus::env::{COLD_READS_MAX, Env, Fetch};
use crate::shard::consensus::log::Replica;
use crate::shard::protocol::consensus::{
    Basis, Done, EntryId, Head, Job, Phase, ReadSet, Task, payload_bytes,
};
use crate::time::Hlc;

#[derive(Debug, Default)]
pub(super) struct Round {
    waiters: Vec<Waiter>,
    /// The keys whose values are needed, and not only their versions.
    wanted: BTreeSet<Key>,
    snapshot: Snapshot,
    /// Bytes of the values that were read.
    bytes: usize,
    /// How many of the first keys of the first request are read.
    gathered: usize,
    /// Keys whose only copy is corrupt.
    corrupt: BTreeSet<Key>,
    /// The time of the round, set when the local reads are done.
    hlc: Option<Hlc>,
    read: Option<MajorityRead>,
    /// Whether another replica checks afterwards what was read, in place of a majority read.
    is_offer: bool,
    lister: Option<Lister>,
}

/// The state of the local reads.
enum Gathered {
    /// So many of the requests have their keys; the others go into the next round.
    Requests(usize),
    Waiting,
    /// The request at this position reads too much.
    TooLarge(usize, Fault),
    /// Another replica must lead.
    Corrupt,
}

impl Leader {
    /// Moves the current round on, or begins one. Returns whether to call it again.
    pub(super) fn advance_round(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
    ) -> Result<bool, Resign> {
        self.release_held(env.now());
        let Stage::Leading(entry, Phase::Decided) = &self.stage else { return Ok(false) };
        let head = entry.head;
        if self.rolls_back(env, replica, head)
            || self.round.is_none() && self.queue.is_empty()
            || replica.follower.is_applying()
            || self.offer.is_some()
            || self.holds_requests(env)
            || self.round.is_none() && self.awaits_disk(env)
        {
            return Ok(false);
        }
        if !env.has_applied(head.last) && !planted(Bug::LogLeadsWithoutCatchUp) {
            return Err(step_down(env, replica));
        }
        if env.cx.turn_budget.is_spent(env.now()) {
            self.next_sweep = self.next_sweep.min(env.now().plus_ms(1));
            return Ok(false);
        }
        let is_backed_up = env.cx.table.undurable_bytes() > UNDURABLE_BYTES_MAX;
        if is_backed_up || !replica.results.load(env, &head) {
            return Ok(false);
        }
        let mut round = self.round.take().unwrap_or_else(|| self.take_requests(env));
        if let Some(paused) = self.resume(head.id, &round.waiters, &round.wanted)
            && round.lister.is_none()
        {
            sometimes!("requests that had waited for pages kept their majority read");
            let PausedRound { hlc, read, snapshot, wanted, corrupt, .. } = paused;
            let round = Round { read: Some(read), snapshot, wanted, corrupt, ..round };
            self.evaluate(env, replica, round, (head, hlc));
            return Ok(true);
        }
        if round.hlc.is_none() {
            match round.gather(env) {
                Gathered::Requests(count) => {
                    self.requeue(round.waiters.split_off(count));
                    round.hlc = Some(env.cx.timestamp());
                    let is_current = env.quorums.has_primary
                        || Self::is_alone(env)
                        || env.cx.view.are_single_partition(round.snapshot.objects.keys());
                    round.is_offer = !is_current && self.may_offer(env, &round.waiters);
                    round.read = (!is_current && !round.is_offer)
                        .then(|| self.begin_read(env, &round.snapshot, &round.waiters));
                }
                Gathered::Waiting if env.cx.turn_budget.is_spent(env.now()) => {
                    self.next_sweep = self.next_sweep.min(env.now().plus_ms(1));
                }
                Gathered::Waiting => {}
                Gathered::TooLarge(index, fault) => {
                    round.waiters.remove(index).caller.answer(env, Done::Refused(fault));
                    self.requeue(round.waiters);
                    return Ok(true);
                }
                Gathered::Corrupt => {
                    self.requeue(round.waiters);
                    return Err(step_down(env, replica));
                }
            }
        }
        let wanted = (&mut round.snapshot, &mut round.waiters);
        let is_read = round.read.as_mut().is_none_or(|read| self.advance_read(env, read, wanted));
        let Some(hlc) = round.hlc.filter(|_| is_read) else {
            self.round = Some(round);
            return Ok(false);
        };
        self.evaluate(env, replica, round, (head, hlc));
        Ok(true)
    }

    /// Puts the requests of the current round back. None of them was evaluated.
    pub(super) fn abandon_round(&mut self) {
        if let Some(round) = self.round.take() {
            self.requeue(round.waiters);
        }
    }

    pub(super) fn requeue(&mut self, waiters: Vec<Waiter>) {
        for waiter in waiters.into_iter().rev() {
            self.queued_bytes += waiter.bytes();
            self.queue.push_front(waiter);
        }
    }

    /// Refuses the requests of the current round whose time is up. The others keep their read,
    /// unless the keys of the late ones may be what holds it up. No new request joins them. In a
    /// steady stream some request is always about to expire, and the round must still end.
    pub(super) fn refuse_late_in_round(&mut self, env: &mut Env<'_, '_>) {
        let Some(mut round) = self.round.take() else { return };
        let (now, count) = (env.now(), round.waiters.len());
        for waiter in round.waiters.extract_if(.., |waiter| waiter.caller.deadline <= now) {
            waiter.caller.answer(env, Done::Refused(too_slow(env, &self.members)));
        }
        if round.waiters.len() < count
            && round.read.as_ref().is_none_or(|read| self.is_withheld(env, read))
        {
            round = Round::new(env, round.waiters);
        }
        self.round = Some(round).filter(|round| !round.waiters.is_empty());
    }

    fn take_requests(&mut self, env: &Env<'_, '_>) -> Round {
        let (mut waiters, mut bytes) = (Vec::new(), 0);
        while waiters.len() < LOG_SLOT_REQUESTS_MAX
            && bytes < LOG_SLOT_BYTES
            && let Some(waiter) = self.queue.pop_front()
        {
            bytes += waiter.bytes();
            waiters.push(waiter);
        }
        self.queued_bytes -= bytes;
        sometimes!("several requests shared a log entry", waiters.len() > 1);
        Round::new(env, waiters)
    }

    /// Runs the requests of a round, and proposes what they wrote.
    fn evaluate(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        mut round: Round,
        (head, hlc): (Head, Hlc),
    ) {
        round.snapshot.mark_unsettled_writes(env);
        let may_pause = round.read.is_some()
            && (env.round_trip_ms() > 0 || round.waiters.iter().any(|it| it.pages.bytes > 0))
            && round.snapshot.listing.is_none();
        let (snapshot, cold) = (may_pause.then(|| round.snapshot.clone()), self.cold.len());
        let state = (self.room(env), std::mem::take(&mut self.deletions));
        let read = (std::mem::take(&mut round.snapshot), round.is_offer);
        let mut evaluation = Evaluation::new(env, replica, (head, hlc), read, state);
        let pending = self.run_requests(env, &mut evaluation, &mut round);
        self.on_pages_written(evaluation.seal_pages(env));
        self.deletions = evaluation.take_deletions();
        env.cx.turn_budget.spend(env.cx.now.mono, evaluation.steps());
        let id = EntryId { ballot: self.ballot, index: head.id.index + 1 };
        // Without a read that covers all keys, the next broadcast must confirm the replies.
        let read = round.read.filter(|_| !evaluation.has_read_late());
        let (entry, basis) = evaluation.finish(env, id);
        let entry = entry.map(Arc::new);
        if Self::is_alone(env)
            && entry.as_ref().is_none_or(|it| self.decide_alone(env, replica, (head, it), &pending))
        {
            let depends_on = env.owned().newest();
            return pending.into_iter().for_each(|reply| reply.send(env, 1, depends_on));
        }
        self.offer = basis.filter(|_| !pending.is_empty()).map(|keys| Offer {
            basis: Arc::new(Basis { serial: self.serial + 1, keys }),
            depends_on: env.owned().newest(),
            parent: head,
            verdict: None,
        });
        let serial = read.as_ref().map_or(self.serial + 1, |read| read.serial);
        match (&entry, read, snapshot) {
            (Some(entry), ..) => self.propose(env, replica, (Arc::clone(entry), Phase::Proposed)),
            (None, None, _) => self.broadcast_by(env.now()),
            (None, Some(read), Some(snapshot)) if self.cold.len() > cold => {
                let (head, wanted, corrupt) = (head.id, round.wanted, round.corrupt);
                let paused = PausedRound { head, hlc, read, snapshot, wanted, corrupt };
                self.paused = Some(Box::new(paused));
            }
            (None, Some(_), _) => {}
        }
        self.replies.push(RoundReplies {
            pending,
            entry: entry.as_ref().map(|_| id),
            serial,
            is_safe: false,
            is_offered: self.offer.is_some(),
            votes_suffice: self.votes_suffice,
            upto: entry.map_or(head.last, |entry| entry.head.last),
        });
    }

    /// Runs as many requests as fit into the entry, and returns their replies.
    fn run_requests(
        &mut self,
        env: &mut Env<'_, '_>,
        evaluation: &mut Evaluation<'_>,
        round: &mut Round,
    ) -> Vec<PendingReply> {
        let read_serial = round.read.as_ref().map(|read| read.serial);
        let (mut pending, mut waiters) =
            (Vec::with_capacity(round.waiters.len()), round.waiters.drain(..));
        let mut unfinished = None;
        while evaluation.takes_more()
            && let Some(waiter) = waiters.next()
        {
            let Some(mut waiter) = self.unless_held(waiter, env.now()) else { continue };
            let caller = waiter.caller;
            let is_late = caller.deadline <= env.now();
            let result = if is_late || self.repeats_prolonged(&waiter.job) {
                Err(too_slow(env, &self.members))
            } else {
                evaluation.run(env, &mut waiter, &round.corrupt, &mut self.blocked)
            };
            if matches!(result, Ok(None)) {
                self.prolong_if_large(env, &mut waiter);
            }
            match result {
                Ok(None) if waiter.pages.is_waiting() => {
                    sometimes!("a request waited for a page while others ran");
                    env.is_stalled = true;
                    self.await_pages(Waiter { read_serial, ..waiter });
                }
                // No later request may pass it: they could keep changing which keys it needs.
                Ok(None) => {
                    unfinished = Some(waiter);
                    break;
                }
                Ok(Some(reply)) => {
                    let Job { copies, has_session, .. } = waiter.job;
                    let (reply, key_events) = (Box::new(reply), evaluation.take_key_events());
                    let job = round.is_offer.then(|| Box::new(waiter.job));
                    pending.push(PendingReply {
                        caller,
                        reply,
                        copies,
                        has_session,
                        key_events,
                        job,
                    });
                }
                Err(fault) => caller.answer(env, Done::Refused(fault)),
            }
        }
        self.requeue(unfinished.into_iter().chain(waiters).collect());
        pending
    }
}

impl Round {
    fn new(env: &Env<'_, '_>, waiters: Vec<Waiter>) -> Self {
        let mut wanted = BTreeSet::new();
        for Job { task, previous, .. } in waiters.iter().map(|waiter| &waiter.job) {
            // What a majority lacks may have to be written back, values included.
            let wants_values = task.command().is_some_and(|command| {
                commands::needs_values(command, *previous)
                    || !env.quorums.has_primary && !commands::is_blind(command, *previous)
            });
            if wants_values || matches!(task, Task::Sweep(_)) || env.has_snapshots() {
                wanted.extend(task.keys().cloned());
            }
        }
        let lister = waiters.first().and_then(|first| Lister::for_task(&first.job.task));
        Self { waiters, wanted, lister, ..Self::default() }
    }

    /// The majority read, unless this replica has answered it.
    pub(super) fn read_for(&self, node: NodeId) -> Option<(u64, ReadSet)> {
        self.read.as_ref()?.for_replica(node)
    }

    pub(super) fn on_objects(&mut self, from: NodeId, answer: (u64, Vec<Object>)) {
        if let Some(read) = &mut self.read {
            read.on_answer(from, answer);
        }
    }

    /// Reads the keys here. What was read stays while other records come from the disk.
    fn gather(&mut self, env: &mut Env<'_, '_>) -> Gathered {
        match self.lister.as_mut().map(|lister| lister.advance(env)) {
            None => {}
            Some(Progress::Done) => self.snapshot.listing = self.lister.take().map(Lister::finish),
            Some(Progress::Waiting) => return Gathered::Waiting,
            Some(Progress::Corrupt) => return Gathered::Corrupt,
            Some(Progress::Refused(fault)) => return Gathered::TooLarge(0, fault),
        }
        let (mut waiting, mut count) = (0, 0);
        for waiter in &self.waiters {
            if count > 0 && self.bytes > 4 * LOG_SLOT_BYTES {
                break;
            }
            let skipped = if count == 0 { self.gathered } else { 0 };
            for (index, key) in waiter.job.task.keys().enumerate().skip(skipped) {
                if count == 0 && waiting == 0 {
                    self.gathered = index;
                }
                if self.snapshot.objects.contains_key(key) {
                    continue;
                }
                if self.bytes > 2 * ANSWER_BYTES_MAX {
                    return Gathered::TooLarge(count, commands::answer_too_long());
                }
                let object = match fetch(env, key, self.wanted.contains(key)) {
                    Fetch::Found(object) => object,
                    Fetch::Corrupt if env.quorums.is_single() => {
                        self.corrupt.insert(key.clone());
                        env.owned().filled(key.token, Object::default())
                    }
                    Fetch::Corrupt => return Gathered::Corrupt,
                    Fetch::Waiting if waiting == COLD_READS_MAX => return Gathered::Waiting,
                    Fetch::Waiting => {
                        waiting += 1;
                        continue;
                    }
                };
                self.bytes += payload_bytes(&object);
                self.snapshot.objects.insert(key.clone(), object);
            }
            count += 1;
        }
        if waiting > 0 { Gathered::Waiting } else { Gathered::Requests(count) }
    }
}

/// Reads a key. Siblings are always read with their values, because some may be written back.
fn fetch(env: &mut Env<'_, '_>, key: &Key, needs_value: bool) -> Fetch<Object> {
    let fetched = env.fetch(key, needs_value);
    let has_siblings = matches!(&fetched, Fetch::Found(object) if object.entries.len() > 1);
    if has_siblings && !needs_value { env.fetch(key, true) } else { fetched }
}

/// Leaves the log to another replica, because a record is corrupt here.
fn step_down(env: &Env<'_, '_>, replica: &mut Replica) -> Resign {
    replica.back_off(env.now());
    Resign(None)
}
