//! Requests that wait for keys of a transaction across partitions. Other requests pass them.
//!
//! A coordinator assumes that a silent leader is dead. So a request that has waited for a while is
//! sent back, and finds its place in line (`intents/reservations.rs`) when it comes again. A script
//! is refused instead, and comes again as a transaction across partitions, which may wait much
//! longer.

use std::collections::BTreeMap;

use super::{Caller, Requests, Waiter};
use crate::api::transaction::Arrival;
use crate::api::{Command, Fault};
use crate::causality::NodeId;
use crate::hash::Token;
use crate::marks::sometimes;
use crate::shard::calls::OperationId;
use crate::shard::consensus::env::Env;
use crate::shard::consensus::intents::{Claim, Holder, Intents};
use crate::shard::consensus::leader::POLL_MS;
use crate::shard::consensus::pages::ColdPages;
use crate::shard::protocol::consensus::{Done, Task};
use crate::shard::protocol::owners::Owner;
use crate::shard::protocol::steps::{Action, AttemptId, Step, StepReply, Wanted};
use crate::shard::replication::holds::preemption;
use crate::shard::view::plan::may_wait_across_partitions;
use crate::time::Mono;

/// How long a request waits before it is sent back, in milliseconds. The coordinator of a script is
/// more patient (`calls/patience.rs`).
const WAIT_MS: u64 = 125;
const SCRIPT_WAIT_MS: u64 = 1_000;
/// How long a request that was sent back has to return, in milliseconds within one site.
const RETURN_MS: u64 = 400;

#[derive(Debug, Default)]
pub(super) struct Contended {
    pub(super) waiters: Vec<Waiter>,
    /// The reservations of the commands that have had to wait.
    places: BTreeMap<(NodeId, OperationId), Arrival>,
    next_sweep: Mono,
}

impl Requests {
    /// Reserves the keys of a read that has just arrived.
    pub(super) fn reserve(&mut self, caller: Caller, step: &Step) {
        if let Some(holder) = holder_of(step) {
            let until = caller.arrived.plus_ms(step.patience_ms.into());
            let claim = Claim { id: step.id, holder, coordinator: caller.node, until };
            self.intents.reservations.reserve(claim, step.keys.iter().map(|key| key.token));
        }
    }

    /// Whether a request may not be evaluated yet.
    #[inline]
    pub(crate) fn is_contended(&self, waiter: &Waiter) -> bool {
        !self.intents.is_idle() && self.must_wait(waiter)
    }

    /// Sets a contended request aside.
    #[cold]
    pub(crate) fn await_keys(&mut self, env: &mut Env<'_, '_>, waiter: Waiter) {
        let is_command = waiter.job.task.step().is_none();
        sometimes!("a command waited for a transaction across partitions", is_command);
        sometimes!("a transaction across partitions waited for its keys", !is_command);
        if is_command {
            let caller = waiter.caller;
            let age = self.age_of(&waiter).unwrap_or_else(|| {
                self.intents.reservations.age_for_command(tokens(&waiter.job.task))
            });
            self.contended.places.insert(name_of(caller), age);
            let until = env.now().plus_ms(wait_ms(&waiter) + return_ms(env));
            let (id, holder) = (AttemptId { age, number: 0 }, Holder::Command);
            let claim = Claim { id, holder, coordinator: caller.node, until };
            self.intents.reservations.reserve(claim, tokens(&waiter.job.task));
            // This may be the last time that the command arrives early enough.
            let away_ms = env.cx.latency.round_trips.longest_ms();
            let next_arrival = env.now().plus_ms(wait_ms(&waiter) + away_ms);
            let task = &waiter.job.task;
            if task.is_write() && preemption::due(env.cx, caller.deadline) <= next_arrival {
                preemption::request(env.cx, env.partition, tokens(task).collect(), caller.deadline);
            }
        }
        let (environment, pages) = (None, ColdPages::default());
        self.contended.waiters.push(Waiter { environment, pages, read_serial: None, ..waiter });
    }

    /// Gives up the place of a command that has ended, if it has one.
    #[inline]
    pub(crate) fn leave_line(&mut self, caller: Caller) {
        if !self.contended.places.is_empty()
            && let Some(age) = self.contended.places.remove(&name_of(caller))
        {
            self.intents.reservations.release(AttemptId { age, number: 0 });
        }
    }

    /// Queues the requests whose keys are free, and answers those that have waited long.
    #[inline]
    pub(crate) fn release_contended(&mut self, env: &mut Env<'_, '_>) {
        if !self.intents.reservations.is_empty() || !self.contended.waiters.is_empty() {
            self.review_contended(env);
        }
    }

    fn review_contended(&mut self, env: &mut Env<'_, '_>) {
        let (now, reservations) = (env.now(), &mut self.intents.reservations);
        if now >= self.contended.next_sweep {
            self.contended.next_sweep = now.plus_ms(POLL_MS / 2);
            reservations.expire(|claim| has_lapsed(env, claim));
            self.contended.places.retain(|_, age| reservations.has(*age));
        } else if !reservations.has_news {
            return;
        }
        reservations.has_news = false;
        let mut released = Vec::new();
        for waiter in std::mem::take(&mut self.contended.waiters) {
            if !self.must_wait(&waiter) {
                released.push(waiter);
            } else if let Some(result) = interim_answer(env, &self.intents, &waiter) {
                if matches!(result, Done::Refused(_)) {
                    self.leave_line(waiter.caller);
                }
                waiter.caller.answer(env, result);
            } else {
                self.contended.waiters.push(waiter);
            }
        }
        self.requeue(released);
    }

    fn must_wait(&self, waiter: &Waiter) -> bool {
        let (task, intents) = (&waiter.job.task, &self.intents);
        if let Some(step) = task.step() {
            let Some(holder) = holder_of(step) else { return false };
            return tokens(task).any(|token| intents.must_yield(token, step.id.age, holder))
                || intents.undecided_flush(task.keys()).is_some();
        }
        if let Some(Command::Transaction(transaction)) = task.command()
            && transaction.needs_listing
            && transaction.bucket.is_single_partition()
            && intents.has_open()
        {
            return true;
        }
        let age = self.age_of(waiter).unwrap_or(Arrival::LAST);
        let is_taken = |token| {
            intents.is_locked(token, None)
                || task.is_write() && intents.reservations.is_ahead(token, age, Holder::Command)
        };
        // The collector skips locked keys, and a snapshot may name one only to find the partition.
        let passes = matches!(task, Task::Sweep(_))
            || matches!(task.command(), Some(Command::Snapshot(asked)) if asked.ignores_value());
        !passes && (tokens(task).any(is_taken) || intents.undecided_flush(task.keys()).is_some())
    }

    fn age_of(&self, waiter: &Waiter) -> Option<Arrival> {
        let since = waiter.blocked_client().map(|(_, registration)| registration.since);
        since.or_else(|| self.contended.places.get(&name_of(waiter.caller)).copied())
    }
}

fn has_lapsed(env: &mut Env<'_, '_>, claim: &Claim) -> bool {
    let owner = Owner::new(claim.coordinator, claim.id.age);
    claim.until <= env.now()
        || !env.cx.view.reaches(owner.node)
        || claim.holder != Holder::Command
            && env.client.finisher.owners.is_gone(env.cx, owner, claim.until)
}

/// What the coordinator of a request that still waits is told now, if anything.
fn interim_answer(env: &Env<'_, '_>, intents: &Intents, waiter: &Waiter) -> Option<Done> {
    let (now, caller) = (env.now(), waiter.caller);
    let is_due = now.ms_since(caller.arrived) >= wait_ms(waiter);
    let (task, is_late) = (&waiter.job.task, caller.deadline.is_within(now, POLL_MS));
    let may_span = matches!(task.command(), Some(Command::Transaction(transaction))
        if may_wait_across_partitions(transaction));
    if task.step().is_some() {
        (is_due || is_late).then(|| {
            let intent = tokens(task).filter_map(|token| intents.lock_holder(token)).min();
            let intent = intent.or_else(|| intents.undecided_flush(task.keys()));
            Done::Reply(Box::new(StepReply::Queued(intent).into_reply()))
        })
    } else if is_late || is_due && may_span {
        Some(Done::Refused(Fault::KeyInUse))
    } else {
        let has_time = !caller.deadline.is_within(now, return_ms(env) - WAIT_MS);
        (is_due && has_time).then_some(Done::Elsewhere(Some(env.me)))
    }
}

/// How a step reserves its keys, if it does.
fn holder_of(step: &Step) -> Option<Holder> {
    let Action::Read { is_read_only, wanted } = &step.action else { return None };
    Some(match (is_read_only, *wanted == Wanted::Nothing) {
        (false, _) => Holder::Writer,
        (true, false) => Holder::Reader,
        (true, true) => Holder::LockingReader,
    })
}

fn tokens(task: &Task) -> impl Iterator<Item = Token> {
    let asked = if let Task::Outcome { key, .. } = task { Some(key) } else { None };
    task.keys().chain(asked).map(|key| key.token)
}

/// What all attempts at a request have in common.
fn name_of(caller: Caller) -> (NodeId, OperationId) {
    (caller.node, OperationId::of_call(caller.call).0)
}

fn wait_ms(waiter: &Waiter) -> u64 {
    if waiter.job.task.has_script() { SCRIPT_WAIT_MS } else { WAIT_MS }
}

fn return_ms(env: &Env<'_, '_>) -> u64 {
    RETURN_MS + 2 * env.cx.latency.round_trips.longest_ms()
}
