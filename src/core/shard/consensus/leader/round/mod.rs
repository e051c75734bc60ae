//! One round of the leader: read the keys of the waiting requests, evaluate them, propose an entry.
//!
//! ```text
//! Idle -> ReadingLocally -> ReadingMajority (if needed) -> Ready -> Idle, Offered or Paused
//! ```
//!
//! Each level of a cold tree costs a request one round, and a majority read for each level could
//! take far longer than the disk. So such a round is paused, and its requests run again on the same
//! read, as if the round had only been slow. Resuming is sound while the log has not moved, and
//! only for requests that had arrived before the read began.

mod evaluation;
mod listing;
mod local_read;
mod majority_read;
mod snapshot_requests;

use std::collections::{BTreeMap, BTreeSet};

use super::guard;
use super::offer::Offer;
use super::proposer::{Proposer, Term};
use super::replies::PendingReply;
use super::requests::{Requests, Waiter};
use crate::hash::Key;
use crate::marks::sometimes;
use crate::shard::consensus::commands::{self, RetriedSet, RoundIds};
use crate::shard::consensus::env::Env;
use crate::shard::protocol::consensus::{Done, EntryId, GuardId, Job, RetryName, Task};
use crate::shard::protocol::steps::Step;
pub(super) use evaluation::Evaluation;
pub(super) use local_read::{LocalRead, ReadStop};
pub(super) use majority_read::{MajorityRead, Snapshot};

#[derive(Debug, Default)]
pub(super) enum RoundState {
    /// The next round may begin once the newest entry is decided.
    #[default]
    Idle,
    ReadingLocally(Box<Round>, LocalRead),
    ReadingMajority(Box<Round>, Box<MajorityRead>),
    /// All keys are read. The leader evaluates the round in the same step.
    Ready(Box<Round>, Check),
    /// The round was evaluated, and another replica has yet to agree with what was read.
    Offered(Offer),
    /// The round wrote nothing after the given entry, and some of its requests wait for pages.
    Paused(Box<Round>, Box<MajorityRead>, EntryId),
}

/// The requests of a round, and what was read for them.
#[derive(Debug, Default)]
pub(super) struct Round {
    pub(super) waiters: Vec<Waiter>,
    /// The keys whose values are needed, and not only their versions; `None` if all are.
    wanted: Option<BTreeSet<Key>>,
    /// Whether the keys are read again, because the index alone could not rank a version.
    needs_timestamps: bool,
    /// Whether the keys are read again, because the first read may have found an unconfirmed write.
    is_reread: bool,
    retries: Vec<RetriedSet>,
    pub(super) snapshot: Snapshot,
    /// Keys whose only copy is corrupt.
    corrupt: BTreeSet<Key>,
    /// The lock on the round's keys, and whether a request that has run needs one
    /// (`leader/guard.rs`).
    pub(super) guard: Option<GuardId>,
    pub(super) needs_guard: bool,
}

/// How the leader checks that its copy lacks no plain write. Such writes bypass the log.
#[derive(Debug)]
pub(super) enum Check {
    /// A primary, a lone replica and the leader of a single-partition bucket see every write.
    /// Steps that only lock or unlock depend on none.
    Unneeded,
    /// A majority has answered this read, which also confirms the ballot.
    Majority(Box<MajorityRead>),
    /// Another replica checks the copy after the evaluation (`offer.rs`).
    Offer,
    /// The round has only steps whose replies a later step checks (`intents/steps.rs`).
    Deferred,
}

impl RoundState {
    /// Begins the round after entry `head`, on the read of a paused round if possible.
    pub(super) fn begin(self, env: &Env<'_, '_>, waiters: Vec<Waiter>, head: EntryId) -> Self {
        let (local_read, round) = (LocalRead::new(&waiters), Round::new(env, waiters));
        if let Self::Paused(mut paused, read, parent) = self
            && parent == head
            && paused.has_read_for(&round, read.serial)
            && (paused.guard.is_some()
                || !round.waiters.iter().any(|waiter| guard::precedes_read(env, &waiter.job)))
            && !local_read.needs_listing()
        {
            sometimes!("requests that had waited for pages kept their majority read");
            paused.waiters = round.waiters;
            return Self::Ready(paused, Check::Majority(read));
        }
        Self::ReadingLocally(round, local_read)
    }

    /// Ends a round that is still reading, and returns its requests. Other states stay as they are.
    pub(super) fn abandon_read(&mut self) -> Vec<Waiter> {
        let Some(waiters) = self.readers().map(std::mem::take) else { return Vec::new() };
        *self = Self::Idle;
        waiters
    }

    /// Refuses the requests of the current round whose time is up. The others keep their read,
    /// unless the keys of the late ones may be what holds it up. No new request joins them. In a
    /// steady stream some request is always about to expire, and the round must still end.
    pub(super) fn expire(&mut self, env: &mut Env<'_, '_>, term: &Term) {
        let Some(waiters) = self.readers() else { return };
        let (now, count) = (env.now(), waiters.len());
        for waiter in waiters.extract_if(.., |waiter| waiter.caller.deadline.has_passed(now)) {
            waiter.caller.answer(env, Done::Refused(term.too_slow(env)));
        }
        if waiters.is_empty() {
            *self = Self::Idle;
        } else if waiters.len() < count
            && self.majority_read().is_none_or(|read| read.is_withheld(env, term))
        {
            let waiters = self.abandon_read();
            let local_read = LocalRead::new(&waiters);
            *self = Self::ReadingLocally(Round::new(env, waiters), local_read);
        }
    }

    pub(super) fn is_reading(&self) -> bool {
        matches!(self, Self::ReadingLocally(..) | Self::ReadingMajority(..))
    }

    pub(super) fn majority_read(&self) -> Option<&MajorityRead> {
        if let Self::ReadingMajority(_, read) = self { Some(read) } else { None }
    }

    pub(super) fn guard_of_read(&self) -> Option<GuardId> {
        if let Self::ReadingMajority(round, _) = self { round.guard } else { None }
    }

    pub(super) fn offer(&self) -> Option<&Offer> {
        if let Self::Offered(offer) = self { Some(offer) } else { None }
    }

    /// The requests of a round that is still reading.
    fn readers(&mut self) -> Option<&mut Vec<Waiter>> {
        let (Self::ReadingLocally(round, _) | Self::ReadingMajority(round, _)) = self else {
            return None;
        };
        Some(&mut round.waiters)
    }
}

impl Round {
    fn new(env: &Env<'_, '_>, waiters: Vec<Waiter>) -> Box<Self> {
        let needs_values = |waiter: &Waiter| {
            let Job { task, previous, .. } = &*waiter.job;
            // What a majority lacks may have to be written back, values included.
            let wants_values = task.command().is_some_and(|command| {
                commands::needs_values(command, *previous)
                    || !env.quorums.has_primary && !commands::is_blind(command, *previous)
            });
            wants_values
                || RetriedSet::is(env.cx.view, &waiter.job)
                || matches!(task, Task::Sweep(_))
                || task.step().is_some_and(Step::reads_values)
                || env.has_snapshots()
        };
        let wanted = (!waiters.iter().all(needs_values)).then(|| {
            let mut keys = BTreeSet::new();
            for waiter in waiters.iter().filter(|waiter| needs_values(waiter)) {
                keys.extend(waiter.job.task.keys().cloned());
            }
            keys
        });
        let mut round = Box::<Self>::default();
        for waiter in waiters.iter().filter(|waiter| waiter.job.is_retry) {
            round.retries.extend(RetriedSet::of(env.cx.view, &waiter.job));
        }
        (round.waiters, round.wanted) = (waiters, wanted);
        round
    }

    /// The plain writes of a key that the round retries.
    fn retries_of(&self, key: &Key) -> impl Iterator<Item = RetryName> {
        self.retries.iter().filter(move |retry| retry.key == *key).map(|retry| retry.name)
    }

    /// Begins the local read again, if `read` cannot be relied on. Each reason counts once.
    pub(super) fn reread(&mut self, read: &MajorityRead) -> Option<LocalRead> {
        if self.wanted.is_some() && !self.needs_timestamps && read.meets_stand_in(&self.snapshot) {
            // Without its timestamp, a version from the index would lose against any other.
            self.needs_timestamps = true;
        } else if !self.is_reread && read.outranks_first_read(&self.snapshot) {
            self.is_reread = true;
        } else {
            return None;
        }
        self.snapshot = Snapshot::default();
        Some(LocalRead::new(&self.waiters))
    }

    fn wants_value(&self, key: &Key) -> bool {
        self.wanted.as_ref().is_none_or(|keys| keys.contains(key))
    }

    /// Runs as many requests as fit into the entry, and returns their replies. The unfinished
    /// requests go back to `requests`.
    pub(super) fn run(
        &mut self,
        env: &mut Env<'_, '_>,
        (evaluation, check): (&mut Evaluation<'_>, &Check),
        requests: &mut Requests,
        term: &Term,
    ) -> Vec<PendingReply> {
        let mut pending = Vec::with_capacity(self.waiters.len());
        let (mut waiters, mut unfinished) = (self.waiters.drain(..), None);
        let round_trip_ms = env.round_trip_ms();
        if matches!(check, Check::Majority(_)) && self.guard.is_none() && env.names_rounds() {
            evaluation.keep_to_declared_keys();
        }
        while waiters.as_slice().first().is_some_and(|next| evaluation.takes(next))
            && let Some(waiter) = waiters.next()
        {
            let Some(mut waiter) = requests.take_turn(waiter, env.now()) else { continue };
            if requests.is_contended(&waiter) {
                requests.await_keys(env, waiter);
                continue;
            }
            let caller = waiter.caller;
            let is_late = caller.deadline.has_passed(env.now())
                || waiter.is_too_late_to_propose(env.now(), round_trip_ms)
                    && !evaluation.has_result(&waiter);
            let result = if is_late || requests.large_scripts.repeats_prolonged(&waiter) {
                Err(term.too_slow(env))
            } else {
                evaluation.run(env, &mut waiter, &self.corrupt, requests)
            };
            let mut woken = std::mem::take(&mut requests.blocked.just_woken);
            // Only a push waits for them. A step may hold locks that they need.
            woken.retain(|_| matches!(waiter.job.task, Task::Run(_)));
            if matches!(result, Ok(None)) {
                requests.large_scripts.prolong(env, &mut waiter, term.ballot);
            } else {
                requests.leave_line(caller);
            }
            match result {
                Ok(None) if waiter.pages.is_waiting() => {
                    sometimes!("a request waited for a page while others ran");
                    env.is_stalled = true;
                    requests.await_pages(Waiter { read_serial: check.read_serial(), ..waiter });
                }
                // Later requests must wait, or they could keep changing which keys this one needs.
                Ok(None) => {
                    unfinished = Some(waiter);
                    break;
                }
                Ok(Some(reply)) => {
                    self.needs_guard |= guard::is_needed(env, &waiter.job.task);
                    let key_events = evaluation.take_key_events(&waiter.job.task);
                    let reply =
                        PendingReply::new(&waiter, reply, key_events, evaluation.has_replayed);
                    let step = waiter.job.task.step();
                    let needs_recheck =
                        step.is_some_and(|step| requests.intents.needs_recheck(env, step));
                    let job =
                        (needs_recheck || matches!(check, Check::Offer)).then_some(waiter.job);
                    pending.push(PendingReply { job, needs_recheck, woken, ..reply });
                }
                Err(fault) => caller.answer(env, Done::Refused(fault)),
            }
        }
        if unfinished.is_some() || !waiters.as_slice().is_empty() {
            requests.requeue(unfinished.into_iter().chain(waiters).collect());
        }
        pending
    }

    /// Whether to keep a copy of the snapshot, in case some requests have to wait for pages.
    pub(super) fn is_worth_pausing(&self, env: &Env<'_, '_>) -> bool {
        (env.round_trip_ms() > 0 || self.waiters.iter().any(|waiter| waiter.pages.bytes > 0))
            && self.snapshot.listing.is_none()
    }

    /// Whether this round's majority read, number `serial`, has all that the `next` round needs.
    fn has_read_for(&self, next: &Self, serial: u64) -> bool {
        let was_read = |waiter: &Waiter| {
            waiter.read_serial == Some(serial)
                && waiter.job.task.keys().all(|key| {
                    self.snapshot.objects.contains_key(key)
                        && (self.wants_value(key) || !next.wants_value(key))
                })
        };
        next.waiters.iter().all(was_read)
    }
}

impl Check {
    /// The ids that the round's values get, if plain writes can bypass it.
    pub(super) fn round_ids(
        &self,
        env: &Env<'_, '_>,
        proposer: &Proposer,
        snapshot: &Snapshot,
    ) -> Option<RoundIds> {
        if matches!(self, Self::Unneeded) || !env.names_rounds() {
            return None;
        }
        let (ballot, next) = (proposer.term.ballot, proposer.next_serial());
        let mut late = BTreeMap::new();
        let Self::Majority(read) = self else { return Some(RoundIds::new(ballot, next, late)) };
        for (key, object) in snapshot.objects.iter() {
            let is_deleted = |serial| object.ctx.covers(ballot.round_id(serial).deleting_marker());
            if snapshot.late.contains(key) || is_deleted(read.serial) {
                late.insert(key.clone(), next);
            } else if snapshot.later.contains_key(key) || is_deleted(read.first_serial) {
                late.insert(key.clone(), read.serial);
            }
        }
        Some(RoundIds::new(ballot, read.first_serial, late))
    }

    pub(super) fn read_serial(&self) -> Option<u64> {
        if let Self::Majority(read) = self { Some(read.serial) } else { None }
    }
}
