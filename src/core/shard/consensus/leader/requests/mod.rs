//! The requests that wait for a round. Each is queued, waits for pages (`cold.rs`) or for keys
//! (`contended.rs`), or is held behind a blocked client that was woken (`blocked.rs`).

mod blocked;
mod cold;
mod contended;
mod large_scripts;
mod lateness;

use std::collections::{BTreeSet, VecDeque};

use super::proposer::Term;
use crate::api::deadline::Deadline;
use crate::api::{Command, InternalReply, Reply};
use crate::causality::NodeId;
use crate::hash::Token;
use crate::limits::{
    LOG_QUEUE_BYTES_MAX, LOG_QUEUE_REQUESTS_MAX, LOG_SLOT_BYTES, LOG_SLOT_REQUESTS_MAX,
};
use crate::marks::sometimes;
use crate::ordering::OrderBy;
use crate::redis::eval::Environment;
use crate::shard::consensus::env::Env;
use crate::shard::consensus::intents::Intents;
use crate::shard::consensus::pages::{ColdPages, Pages};
use crate::shard::protocol::consensus::{Body, Done, Job, Registration, Task};
use crate::shard::protocol::steps::{Action, Step};
use crate::shard::protocol::{CallId, Message, Seq, overloaded};
use crate::time::Mono;
pub(super) use blocked::{BlockedClients, Turn};
use cold::ColdRequests;
use contended::Contended;
pub(crate) use large_scripts::BUSY_MS;
use large_scripts::LargeScripts;

#[derive(Debug, Default)]
pub(super) struct Requests {
    queue: VecDeque<Waiter>,
    queued_bytes: usize,
    cold: ColdRequests,
    contended: Contended,
    pub(super) intents: Intents,
    /// Commands that wait for their turn.
    held: Vec<Waiter>,
    /// The keys for which one of them waits that does not block.
    held_keys: BTreeSet<Token>,
    pub(super) blocked: BlockedClients,
    pub(super) large_scripts: LargeScripts,
    /// When the last request arrived, or a rollback last made progress.
    last_active: Mono,
    /// Whether a read of a single key has arrived, which is what WATCH sends.
    has_watchers: bool,
}

/// The coordinator that waits for a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    pub(crate) node: NodeId,
    pub(crate) call: CallId,
    pub(crate) arrived: Mono,
    /// The time that earlier attempts have taken, if the coordinator has reported it.
    pub(crate) waited_ms: u32,
    pub(crate) deadline: Deadline,
}

/// A request that has not been evaluated.
#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) caller: Caller,
    pub(crate) job: Box<Job>,
    /// Set once a transaction has run and missed keys.
    pub(crate) environment: Option<Environment>,
    pub(super) pages: ColdPages,
    /// The majority read of the last round in which the request waited for pages.
    pub(super) read_serial: Option<u64>,
    /// Whether the request was part of an offer that a replica disagreed with.
    pub(super) was_withdrawn: bool,
}

impl Requests {
    pub(super) fn new(now: Mono) -> Self {
        Self { last_active: now, ..Self::default() }
    }

    /// Queues a request.
    pub(super) fn submit(&mut self, env: &mut Env<'_, '_>, waiter: Waiter) {
        self.last_active = env.now();
        self.has_watchers |= matches!(waiter.job.task, Task::Run(Command::Get { .. }));
        if self.len() >= LOG_QUEUE_REQUESTS_MAX || self.queued_bytes > LOG_QUEUE_BYTES_MAX {
            let fault = overloaded("too many requests wait for the log of a partition");
            waiter.caller.answer(env, Done::Refused(fault));
        } else if matches!(waiter.job.task, Task::Barrier) || env.reaches_majority() {
            if let Some((node, registration)) = waiter.blocked_client() {
                self.blocked.on_arrival(node, registration, waiter.caller.deadline.at());
            }
            if let Some(step) = waiter.job.task.step() {
                self.reserve(waiter.caller, step);
            }
            let bytes = waiter.bytes();
            self.large_scripts.on_request(&waiter.job, bytes);
            self.queued_bytes += bytes;
            self.queue.push_back(waiter);
        } else {
            waiter.caller.answer(env, Done::Elsewhere(None));
        }
    }

    /// Puts requests back at the front of the queue, in the given order.
    pub(super) fn requeue(&mut self, waiters: Vec<Waiter>) {
        for waiter in waiters.into_iter().rev() {
            self.queued_bytes += waiter.bytes();
            self.queue.push_front(waiter);
        }
    }

    pub(super) fn take_for_round(&mut self, env: &mut Env<'_, '_>) -> Vec<Waiter> {
        let mut waiters = Vec::with_capacity(self.queue.len().min(LOG_SLOT_REQUESTS_MAX));
        let mut bytes = 0;
        while waiters.len() < LOG_SLOT_REQUESTS_MAX
            && bytes < LOG_SLOT_BYTES
            && let Some(waiter) = self.queue.pop_front()
        {
            bytes += waiter.bytes();
            // A blocked client first has to take its turn among the others.
            if self.is_contended(&waiter) && waiter.blocked_client().is_none() {
                self.await_keys(env, waiter);
            } else {
                waiters.push(waiter);
            }
        }
        self.queued_bytes -= bytes;
        sometimes!("several requests shared a log entry", waiters.len() > 1);
        waiters
    }

    /// Refuses the queued requests whose time is up.
    pub(super) fn expire(&mut self, env: &mut Env<'_, '_>, term: &Term) {
        self.queued_bytes = 0;
        if self.queue.is_empty() {
            return;
        }
        self.queue.retain(|waiter| {
            let is_late = waiter.caller.deadline.has_passed(env.now());
            if is_late {
                waiter.caller.answer(env, Done::Refused(term.too_slow(env)));
            } else {
                self.queued_bytes += waiter.bytes();
            }
            !is_late
        });
    }

    /// Returns the request if it may run now, and otherwise holds it until its turn.
    #[inline]
    pub(super) fn take_turn(&mut self, waiter: Waiter, now: Mono) -> Option<Waiter> {
        let waiter = self.hold_until_turn(waiter, now)?;
        if let Some((node, client)) = waiter.blocked_client() {
            self.blocked.on_run(node, client);
        }
        Some(waiter)
    }

    #[inline]
    fn hold_until_turn(&mut self, waiter: Waiter, now: Mono) -> Option<Waiter> {
        if waiter.caller.deadline.has_passed(now) {
            // It is not held, so that it is refused at once.
            return Some(waiter);
        }
        let may_run = match waiter.blocked_client() {
            Some((node, client)) => {
                self.blocked.takes_turn(node, client, waiter.caller.deadline.at())
            }
            None => self.blocked.is_idle() && self.held.is_empty() || self.may_pass(&waiter),
        };
        if may_run {
            return Some(waiter);
        }
        sometimes!("a blocking command waited for its turn", waiter.blocked_client().is_some());
        self.held.push(waiter);
        None
    }

    /// Whether a request that does not block may run before the woken clients. If not, it closes
    /// their keys to later requests.
    fn may_pass(&mut self, waiter: &Waiter) -> bool {
        let task = &waiter.job.task;
        // A transaction across partitions waits at its first step. A snapshot never does.
        let begins_command = match (task.step(), task.command()) {
            (Some(step), _) => matches!(step.action, Action::Read { .. }),
            (None, command) => command.is_some_and(|it| !matches!(it, Command::Snapshot(_))),
        };
        let must_wait = |&token: &Token| {
            self.held_keys.contains(&token)
                || self.blocked.takers(token).any(|takes| {
                    let Some(Command::Transaction(own)) = task.command() else { return true };
                    takes.is_affected_by(own, token)
                })
        };
        let tokens = task.keys().map(|key| key.token).filter(|_| begins_command);
        let awaited: Vec<Token> = tokens.filter(must_wait).collect();
        self.held_keys.extend(&awaited);
        awaited.is_empty()
    }

    /// Puts the requests whose turn has come at the front of the queue: first the blocked clients,
    /// by age, and then the others in their order.
    pub(super) fn release_held(&mut self, now: Mono, has_round: bool) {
        self.blocked.end_turns(now);
        // The requests of a round that has begun would overtake the released ones.
        if self.held.is_empty() || has_round {
            return;
        }
        let mut held = std::mem::take(&mut self.held);
        held.order_by_key(|waiter| {
            let age = waiter.blocked_client().map(|(node, client)| (client.since, node));
            (age.is_none(), age)
        });
        self.held_keys.clear();
        let released: Vec<Waiter> =
            held.into_iter().filter_map(|waiter| self.hold_until_turn(waiter, now)).collect();
        // They are in line until they run.
        for waiter in &released {
            waiter.set_turn(&mut self.blocked, Some(waiter.caller.deadline.at()));
        }
        self.requeue(released);
    }

    /// Whether a woken client has yet to run its command.
    pub(super) fn is_unserved(&self, turn: &Turn) -> bool {
        self.blocked.is_in_line(turn) || self.intents.reservations.has_client(turn.1)
    }

    /// Tells the coordinators of woken clients. Their commands queue behind the write that woke
    /// them, so the write need not be decided yet.
    pub(super) fn wake_clients(&mut self, env: &mut Env<'_, '_>) {
        for (node, call) in self.blocked.advance(env.now()) {
            let reply = Box::new(Reply::Internal(InternalReply::Ack));
            env.cx.send(Seq(0), node, Message::ForwardReply { call, reply });
        }
    }

    /// Sets a request aside until its pages are loaded. A blocked client keeps its place in line.
    pub(super) fn await_pages(&mut self, waiter: Waiter) {
        waiter.set_turn(&mut self.blocked, Some(waiter.caller.deadline.at()));
        self.cold.push(waiter);
    }

    pub(super) fn load_cold_pages(&mut self, env: &mut Env<'_, '_>) {
        let ready = self.cold.load(env, &mut self.blocked);
        self.requeue(ready);
    }

    /// Keeps the pages that requests hold equal to those of the newest entry.
    pub(super) fn on_pages_written(&mut self, written: &Pages) {
        if !written.is_empty() {
            self.cold.on_written(written);
            let waiters = self.held.iter_mut().chain(&mut self.queue);
            waiters.for_each(|waiter| waiter.pages.on_written(written));
        }
    }

    /// Drops all loaded pages, because the log may continue from another entry. Every request that
    /// was set aside returns to the queue.
    pub(super) fn forget_pages(&mut self) {
        let mut aside = std::mem::take(&mut self.cold).waiters;
        aside.append(&mut self.held);
        self.held_keys.clear();
        aside.append(&mut self.contended.waiters);
        self.requeue(aside);
        self.queue.iter_mut().for_each(|waiter| waiter.pages = ColdPages::default());
    }

    pub(super) fn len(&self) -> usize {
        self.queue.len() + self.cold_len() + self.held.len() + self.contended.waiters.len()
    }

    pub(super) fn cold_len(&self) -> usize {
        self.cold.waiters.len()
    }

    pub(super) fn front(&self) -> Option<&Waiter> {
        self.queue.front()
    }

    pub(super) fn queued(&self) -> impl Iterator<Item = &Waiter> {
        self.queue.iter()
    }

    /// Whether a client may be watching a key, is blocked on one, or has one in a transaction.
    pub(super) fn has_observers(&self) -> bool {
        self.has_watchers || !self.blocked.is_empty() || !self.intents.is_idle()
    }

    pub(super) fn mark_active(&mut self, now: Mono) {
        self.last_active = now;
    }

    pub(super) fn inactive_ms(&self, now: Mono) -> u64 {
        now.ms_since(self.last_active)
    }
}

impl Caller {
    pub(crate) fn answer(self, env: &mut Env<'_, '_>, result: Done) {
        env.send(self.node, Body::Done { call: self.call, result });
    }
}

impl Waiter {
    #[inline(always)]
    pub(crate) fn new(caller: Caller, mut job: Box<Job>) -> Self {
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

    fn bytes(&self) -> usize {
        let task = &self.job.task;
        task.command().map_or_else(|| task.step().map_or(0, Step::bytes), Command::bytes)
    }

    /// The client of a blocking command.
    fn blocked_client(&self) -> Option<(NodeId, &Registration)> {
        if let Some(Step { action: Action::Read { .. }, registration, .. }) = self.job.task.step() {
            return Some((self.caller.node, registration.as_ref()?));
        }
        let Task::RunOrRegister(_, registration) = &self.job.task else { return None };
        Some((self.caller.node, registration))
    }

    /// Keeps a blocked client's place in line until `end`, or gives the place up.
    fn set_turn(&self, blocked: &mut BlockedClients, end: Option<Mono>) {
        if let Some((node, registration)) = self.blocked_client() {
            blocked.set_turn(node, registration, end);
        }
    }
}
