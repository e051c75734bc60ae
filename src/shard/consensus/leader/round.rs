//! One round of the leader: read the keys of the waiting requests, evaluate them, propose a slot.
//!
//! A primary reads its own store, because every write goes through its log. In masterless mode
//! plain writes bypass the log, so the leader also reads a majority. The same answers confirm its
//! ballot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::replies::{Batch, Held, too_slow};
use super::{Leader, Resign, Stage, Waiter};
use crate::api::{Fault, Reply};
use crate::causality::{NodeId, Object, merge};
use crate::hash::Key;
use crate::limits::{
    ANSWER_BYTES_MAX, LOG_SLOT_BYTES, LOG_SLOT_REQUESTS_MAX, TURN_STEPS, UNDURABLE_BYTES_MAX,
};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::Table;
use crate::shard::consensus::commands::{self, Workspace};
use crate::shard::consensus::env::{COLD_READS_MAX, Env, Fetch};
use crate::shard::consensus::log::Replica;
use crate::shard::consensus::message::{
    Done, Head, Job, Phase, ReadSet, Slot, SlotId, Task, payload_bytes,
};
use crate::shard::consensus::results::{self, ResultCache, Results};
use crate::time::{Hlc, Mono};

#[derive(Debug, Default)]
pub(super) struct Round {
    waiters: Vec<Waiter>,
    /// The keys whose values are needed, and not only their versions.
    wanted: BTreeSet<Key>,
    objects: BTreeMap<Key, Object>,
    /// Bytes of the values that were read.
    bytes: usize,
    /// Keys whose only copy is corrupt.
    corrupt: BTreeSet<Key>,
    /// The timestamp of its writes, set when the local reads are done. A plain write that this
    /// replica takes later is newer, and so it wins.
    hlc: Option<Hlc>,
    /// The majority read, with the first broadcast that carries it.
    read: Option<(u64, ReadSet)>,
    answers: BTreeMap<NodeId, Vec<Object>>,
    /// Keys of which a majority does not hold what was read.
    unsettled: BTreeSet<Key>,
}

/// The state of the local reads.
enum Gathered {
    /// So many of the requests have their keys; the others go into the next round.
    Requests(usize),
    Waiting,
    /// The request at this position reads too much.
    TooLarge(usize),
    /// Another replica must lead.
    Corrupt,
}

/// The evaluation of a round.
struct Evaluation<'a> {
    workspace: Workspace,
    head: Head,
    cache: &'a ResultCache,
    fresh: Results,
    /// The keys that commands have looked at.
    seen: BTreeSet<Key>,
    /// Why new values are refused now, if they are.
    no_room: Option<Fault>,
}

impl Leader {
    /// Moves the current round on, or begins one. Returns whether to call it again.
    pub(super) fn advance_round<T: Table>(
        &mut self,
        env: &mut Env<'_, '_, T>,
        replica: &mut Replica,
    ) -> Result<bool, Resign> {
        let Stage::Leading(slot, Phase::Decided) = &self.stage else { return Ok(false) };
        let head = slot.head;
        if self.round.is_none() && self.queue.is_empty() || replica.follower.is_applying() {
            return Ok(false);
        }
        if !env.has_applied(head.last) && !planted(Bug::LogLeadsWithoutCatchUp) {
            return Err(give_way(env, replica));
        }
        if env.shard.redis.budget.is_spent(env.now()) {
            self.next_sweep = self.next_sweep.min(env.now().plus_ms(1));
            return Ok(false);
        }
        let is_backed_up = env.step.table.undurable_bytes() > UNDURABLE_BYTES_MAX;
        if is_backed_up || !replica.results.load(env, &head) {
            return Ok(false);
        }
        let mut round = self.round.take().unwrap_or_else(|| self.take_requests(env));
        if round.hlc.is_none() {
            match round.gather(env) {
                Gathered::Requests(count) => {
                    self.requeue(round.waiters.split_off(count));
                    self.begin_majority_read(env, &mut round);
                }
                Gathered::Waiting => {}
                Gathered::TooLarge(index) => {
                    let fault = commands::answer_too_long();
                    round.waiters.remove(index).caller.answer(env, Done::Refused(fault));
                    self.requeue(round.waiters);
                    return Ok(true);
                }
                Gathered::Corrupt => {
                    self.requeue(round.waiters);
                    return Err(give_way(env, replica));
                }
            }
        }
        let Some(hlc) = round.hlc.filter(|_| self.has_read_majority(env, &round)) else {
            self.round = Some(round);
            return Ok(false);
        };
        self.merge_answers(env, &mut round);
        self.evaluate(env, replica, round, (head, hlc));
        Ok(true)
    }

    /// Puts the requests of the current round back. None of them was evaluated.
    pub(super) fn abandon_round(&mut self) {
        if let Some(round) = self.round.take() {
            self.requeue(round.waiters);
        }
    }

    fn requeue(&mut self, waiters: Vec<Waiter>) {
        for waiter in waiters.into_iter().rev() {
            self.queued_bytes += waiter.bytes();
            self.queue.push_front(waiter);
        }
    }

    fn take_requests<T: Table>(&mut self, env: &Env<'_, '_, T>) -> Round {
        let (mut round, mut bytes) = (Round::default(), 0);
        while round.waiters.len() < LOG_SLOT_REQUESTS_MAX
            && bytes < LOG_SLOT_BYTES
            && let Some(waiter) = self.queue.pop_front()
        {
            bytes += waiter.bytes();
            let Job { task, previous, .. } = &waiter.job;
            // What a majority lacks may have to be written back, values included.
            let wants_values = task.command().is_some_and(|command| {
                commands::needs_values(command, *previous)
                    || !env.quorums.has_primary && !commands::is_blind(command, *previous)
            });
            if wants_values {
                round.wanted.extend(task.keys().cloned());
            }
            round.waiters.push(waiter);
        }
        self.queued_bytes -= bytes;
        sometimes!("several requests shared a slot of a log", round.waiters.len() > 1);
        round
    }

    fn begin_majority_read<T: Table>(&mut self, env: &mut Env<'_, '_, T>, round: &mut Round) {
        round.hlc = Some(env.shard.clock.tick(env.step.now));
        if !env.quorums.has_primary {
            let keys = round.objects.iter().map(|(key, it)| (key.clone(), it.dots().collect()));
            round.read = Some((self.serial + 1, Arc::new(keys.collect())));
            self.send_to_all(env.now());
        }
    }

    /// This replica's own answer says that what it read here is durable.
    fn has_read_majority<T: Table>(&self, env: &Env<'_, '_, T>, round: &Round) -> bool {
        round.read.as_ref().is_none_or(|(serial, _)| {
            let has_answered = |node| node == env.me || round.answers.contains_key(&node);
            self.member(env.me).confirmed >= *serial
                && env.quorums.is_quorum(self.ballot, has_answered)
        })
    }

    fn merge_answers<T: Table>(&self, env: &Env<'_, '_, T>, round: &mut Round) {
        if round.answers.is_empty() || planted(Bug::LogWithoutMajorityRead) {
            return;
        }
        for (index, (key, own)) in round.objects.iter_mut().enumerate() {
            let theirs = round.answers.values().map(|objects| &objects[index]);
            let merged = theirs.fold(own.clone(), |merged, object| merge(&merged, object));
            // Two empty answers can hide a plain delete that only one replica has seen.
            let is_exact = !merged.entries.is_empty() || env.shard.is_linearizable(key.bucket);
            let agrees = |node| {
                let answer = round.answers.get(&node).map(|objects| &objects[index]);
                answer.or((node == env.me).then_some(&*own)).is_some_and(|object| {
                    object.dots().eq(merged.dots())
                        && (is_exact || object.ctx.dominates(&merged.ctx))
                })
            };
            if !env.quorums.is_quorum(self.ballot, agrees) && !planted(Bug::LogReadNotWrittenBack) {
                round.unsettled.insert(key.clone());
            }
            *own = merged;
        }
    }

    /// Runs the requests of a round, and proposes what they wrote.
    fn evaluate<T: Table>(
        &mut self,
        env: &mut Env<'_, '_, T>,
        replica: &mut Replica,
        round: Round,
        (head, hlc): (Head, Hlc),
    ) {
        let time = (env.step.now.unix_ms, hlc);
        let mut evaluation = Evaluation {
            workspace: Workspace::new(env.partition, time, head.last, round.objects),
            head,
            cache: &replica.results,
            fresh: Results::new(),
            seen: BTreeSet::new(),
            no_room: self.no_room(env),
        };
        let (mut held, mut waiters) = (Vec::new(), round.waiters.into_iter());
        while evaluation.workspace.bytes() < LOG_SLOT_BYTES
            && evaluation.workspace.steps < TURN_STEPS
            && let Some(Waiter { caller, job }) = waiters.next()
        {
            let is_late = caller.deadline <= env.now();
            let result = if is_late {
                Err(too_slow(env))
            } else {
                evaluation.run(env, &job, &round.corrupt)
            };
            match result {
                Ok(reply) => {
                    let Job { copies, has_session, .. } = job;
                    held.push(Held { caller, reply: Box::new(reply), copies, has_session });
                }
                Err(fault) => caller.answer(env, Done::Refused(fault)),
            }
        }
        self.requeue(waiters.collect());
        env.shard.redis.budget.spend(env.step.now.mono, evaluation.workspace.steps);
        let id = SlotId { ballot: self.ballot, index: head.id.index + 1 };
        let slot = evaluation.into_slot(env, id, &round.unsettled);
        self.replies.push(Batch {
            held,
            slot: slot.as_ref().map(|_| id),
            serial: round.read.map_or(self.serial + 1, |(serial, _)| serial),
            is_safe: false,
            upto: slot.as_ref().map_or(head.last, |slot| slot.head.last),
        });
        match slot {
            Some(slot) => self.propose(env, replica, (Arc::new(slot), Phase::Proposed)),
            None if env.quorums.has_primary => self.broadcast_by(env.now()),
            None => {}
        }
    }

    fn no_room<T: Table>(&self, env: &Env<'_, '_, T>) -> Option<Fault> {
        if env.step.table.is_out_of_memory() {
            return Some(Fault::OutOfMemory);
        }
        let has_room = !env.step.table.is_full() && self.has_quorum(env, |member| !member.is_full);
        (!has_room).then_some(Fault::DiskFull)
    }
}

impl Round {
    pub(super) fn has_late_request(&self, now: Mono) -> bool {
        self.waiters.iter().any(|waiter| waiter.caller.deadline <= now)
    }

    /// The majority read, unless this replica has answered it.
    pub(super) fn read_for(&self, node: NodeId) -> Option<(u64, ReadSet)> {
        self.read.clone().filter(|_| !self.answers.contains_key(&node))
    }

    pub(super) fn on_objects(&mut self, from: NodeId, (serial, objects): (u64, Vec<Object>)) {
        if self.read.as_ref().is_some_and(|read| read.0 == serial && read.1.len() == objects.len())
        {
            self.answers.insert(from, objects);
        }
    }

    /// Reads the keys here. What was read stays while other records come from the disk.
    fn gather<T: Table>(&mut self, env: &mut Env<'_, '_, T>) -> Gathered {
        let (mut waiting, mut count) = (0, 0);
        for waiter in &self.waiters {
            if count > 0 && self.bytes > 4 * LOG_SLOT_BYTES {
                break;
            }
            for key in waiter.job.task.keys() {
                if self.objects.contains_key(key) {
                    continue;
                }
                if self.bytes > 2 * ANSWER_BYTES_MAX {
                    return Gathered::TooLarge(count);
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
                self.objects.insert(key.clone(), object);
            }
            count += 1;
        }
        if waiting > 0 { Gathered::Waiting } else { Gathered::Requests(count) }
    }
}

impl Evaluation<'_> {
    /// Evaluates one request. An error refuses this attempt only, and is not remembered.
    fn run<T: Table>(
        &mut self,
        env: &Env<'_, '_, T>,
        job: &Job,
        corrupt: &BTreeSet<Key>,
    ) -> Result<Reply, Fault> {
        let window = &self.head.window;
        let command = match &job.task {
            Task::Run(command) => command,
            Task::Outcome { key, id } => {
                let settled = self.cache.outcome(&mut self.fresh, window, (*id, key.token));
                return Ok(Reply::Outcome(settled));
            }
            Task::Barrier => return Ok(Reply::Count(0)),
        };
        if let Some(reply) = self.cache.replay(&self.fresh, window, job)
            && !planted(Bug::LogResultForgotten)
        {
            return Ok(reply);
        }
        if let Some(fault) = &self.no_room
            && commands::adds(command, env.step.now.unix_ms)
        {
            return Err(fault.clone());
        }
        let is_blind = commands::is_blind(command, job.previous);
        if !is_blind && command.keys().any(|key| corrupt.contains(key)) {
            return Err(Fault::Damaged { damaged: 1 });
        }
        let mut reply = commands::run(&mut self.workspace, command, job.previous);
        if !is_blind {
            self.seen.extend(command.keys().cloned());
        }
        if !job.has_session
            && let Reply::BatchWritten { events, .. } = &mut reply
        {
            *events = Vec::new();
        }
        results::remember(&mut self.fresh, job, &reply);
        Ok(reply)
    }

    /// The slot of the round. `None` = nothing was written.
    fn into_slot<T: Table>(
        self,
        env: &Env<'_, '_, T>,
        id: SlotId,
        unsettled: &BTreeSet<Key>,
    ) -> Option<Slot> {
        let Self { mut workspace, head, cache, fresh, seen, .. } = self;
        for key in &seen {
            workspace.settle(key, !unsettled.contains(key));
        }
        if workspace.last() == head.last && fresh.is_empty() {
            return None;
        }
        let window = cache.write(env, &mut workspace, &fresh, head.window);
        let (before, last) = (head.last, workspace.last());
        let head = Head { id, parent: Some(head.id), before, last, window };
        Some(Slot { head, adds: workspace.adds(), items: workspace.into_items() })
    }
}

/// Reads a key. Siblings are always read with their values, because some may be written back.
fn fetch<T: Table>(env: &mut Env<'_, '_, T>, key: &Key, needs_value: bool) -> Fetch<Object> {
    let fetched = env.fetch(key, needs_value);
    let has_siblings = matches!(&fetched, Fetch::Found(object) if object.entries.len() > 1);
    if has_siblings && !needs_value { env.fetch(key, true) } else { fetched }
}

/// Leaves the log to another replica, because a record is corrupt here.
fn give_way<T: Table>(env: &Env<'_, '_, T>, replica: &mut Replica) -> Resign {
    replica.stand_back(env.now());
    Resign(None)
}
