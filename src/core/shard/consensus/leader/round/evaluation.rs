//! Runs the requests of a round in order, and turns their writes and results into an entry.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::majority_read::Snapshot;
use super::snapshot_requests;
use crate::api::collection::hash::shows_due_fields;
use crate::api::collection::paged::read_page;
use crate::api::transaction::Listing;
use crate::api::{Command, Fault, InternalReply, Reply, RequestId, Rerun, Transaction};
use crate::causality::{NodeId, Object, reconcile};
use crate::hash::Key;
use crate::limits::{BATCH_BYTES_MAX, BATCH_KEYS_MAX, LOG_SLOT_BYTES, TURN_STEPS};
use crate::marks::sometimes;
use crate::ordering::SmallMap;
use crate::planted::{Bug, planted};
use crate::redis::blocking::overtaken_by_run;
use crate::redis::eval::{BulkBudget, Environment, Stop};
use crate::redis::notifications::KeyEvent;
use crate::redis::transaction::{add_missing_keys, blindly_set_keys, count_blind_sets};
use crate::redis::{Evaluated, Value, receivers};
use crate::shard::calls::Fetch;
use crate::shard::consensus::commands::{self, Deletions, RetriedSet, Room, Workspace};
use crate::shard::consensus::env::Env;
use crate::shard::consensus::intents::{Intents, StepRun};
use crate::shard::consensus::leader::requests::{BlockedClients, Requests, Waiter};
use crate::shard::consensus::log::Replica;
use crate::shard::consensus::page_cache::Position;
use crate::shard::consensus::pages::{ColdPages, Pages};
use crate::shard::consensus::results::RoundResults;
use crate::shard::consensus::{absent, unchanged};
use crate::shard::protocol::consensus::{
    Ballot, EntryId, Head, Job, KeyBasis, LogEntry, Registration, Sweep, Task, payload_bytes,
};
use crate::shard::protocol::steps::{Action, Step, StepReply};
use crate::shard::view::ShardView;
use crate::time::Mono;

/// The steps that a script is charged for each further round, which bounds their number.
const ROUND_STEPS: u64 = 10_000;

pub(crate) struct Evaluation<'a> {
    workspace: Workspace,
    /// The last decided entry.
    head: &'a Head,
    /// These three are from the [`Snapshot`], whose objects are in the workspace.
    unsettled: BTreeSet<Key>,
    later: BTreeMap<Key, Object>,
    listing: Option<Arc<Listing>>,
    results: RoundResults<'a>,
    ballot: Ballot,
    /// The records of the pages that were written, once all requests have run.
    page_records: Pages,
    /// The keys that commands have looked at.
    seen: SmallMap<Key, ()>,
    /// The bytes of the keys that were read after the round began; `None` if there are none.
    late_bytes: Option<usize>,
    /// What was read, if the round is an offer.
    basis: Option<Vec<KeyBasis>>,
    /// Whether the last request was answered without being run.
    pub(super) has_replayed: bool,
}

impl<'a> Evaluation<'a> {
    #[inline(always)]
    pub(crate) fn new(
        env: &mut Env<'_, '_>,
        replica: &'a Replica,
        head: &'a Head,
        round: Option<commands::RoundIds>,
        (snapshot, is_offer): (&mut Snapshot, bool),
        (room, deletions): (Room, Deletions),
    ) -> Self {
        let time = (env.cx.now.unix_ms, snapshot.hlc);
        let objects = &mut snapshot.objects;
        let basis = is_offer
            .then(|| objects.iter().map(|(key, object)| KeyBasis::new(key, object)).collect());
        let (recent, position) = (&replica.follower.recent, (head, env.cx.own_now.unix_ms));
        let results = RoundResults::new(&replica.results, recent, position);
        let ballot = replica.highest;
        env.page_cache
            .begin_round(env.partition, Position { ballot, entry: head.id, last: head.last });
        let (page_records, seen) = Default::default();
        let mut evaluation = Self {
            results,
            head,
            ballot,
            page_records,
            seen,
            late_bytes: None,
            has_replayed: false,
            basis,
            unsettled: std::mem::take(&mut snapshot.unsettled),
            later: std::mem::take(&mut snapshot.later),
            listing: snapshot.listing.take(),
            workspace: Workspace::new(env.partition, time, head.last, std::mem::take(objects)),
        };
        let workspace = &mut evaluation.workspace;
        (workspace.room, workspace.deletions) = (room, deletions);
        workspace.layout = env.cx.view.get().and_then(|view| view.layout.clone());
        (workspace.page_bytes, workspace.round) = (env.page_bytes, round);
        if env.has_snapshots() {
            env.snapshots.begin_round(env.partition, head.id);
            workspace.replaced = Some(BTreeMap::new());
        }
        workspace.key_events = env.cx.partitions.stream.wants_key_events.then(Vec::new);
        workspace.common_time = env.cx.clocks.write.common_time(snapshot.hlc, env.now());
        evaluation
    }

    /// Leaves every undeclared key to the next round, which will have a guard.
    pub(super) fn keep_to_declared_keys(&mut self) {
        self.workspace.is_unguarded = true;
    }

    /// Whether the entry and the turn have room for another request. One that changes only written
    /// keys hardly adds to the entry, so the edits of a large string share one.
    pub(crate) fn takes(&self, Waiter { job, .. }: &Waiter) -> bool {
        let bytes = self.workspace.bytes();
        let adds_keys = || job.task.keys().any(|key| !self.workspace.is_written(key));
        self.workspace.steps < TURN_STEPS
            && (bytes < LOG_SLOT_BYTES || bytes < BATCH_BYTES_MAX && !adds_keys())
    }

    /// Charges the work to the shard's turn. Returns the leader's deletes, including the new ones.
    /// It comes last, because `finish` deletes expired values.
    pub(crate) fn into_deletions(self, env: &mut Env<'_, '_>) -> Deletions {
        env.cx.turn_budget.spend(env.cx.now.mono, self.workspace.steps);
        self.workspace.deletions
    }

    /// The keyspace events of the request that has just run.
    pub(crate) fn take_key_events(&mut self, task: &Task) -> Vec<KeyEvent> {
        if self.workspace.key_events.is_none() {
            return Vec::new();
        }
        // `finish` deletes the expired values that the request has only seen.
        for key in task.keys().filter(|key| self.seen.contains_key(key)) {
            self.workspace.note_expiry(key);
        }
        let mut events = self.workspace.key_events.replace(Vec::new()).unwrap_or_default();
        // Prepared writes have replaced their keys before those could expire.
        if task.step().is_some_and(|step| {
            matches!(step.action, Action::Resolve(_) | Action::Commit { part: None, .. })
        }) {
            events.retain(|event| event.expiry_ms.is_none());
        }
        events
    }

    /// Turns the written pages into records, and returns the records. No request may follow.
    pub(crate) fn seal_pages(&mut self, env: &mut Env<'_, '_>) -> &Pages {
        if !self.workspace.pages.is_empty() {
            self.page_records = env.seal_pages(std::mem::take(&mut self.workspace.pages));
        }
        &self.page_records
    }

    /// Whether a request has read keys that the answers of the replicas do not cover.
    pub(crate) fn has_read_late(&self) -> bool {
        self.late_bytes.is_some()
    }

    /// Whether a request is answered by the result of an earlier attempt.
    pub(super) fn has_result(&self, waiter: &Waiter) -> bool {
        self.results.replay(&waiter.job).is_some()
    }

    /// Evaluates one request. An error refuses this attempt only, and is not remembered. Returns
    /// `None` if the request waits for pages, or for the next round.
    pub(crate) fn run(
        &mut self,
        env: &mut Env<'_, '_>,
        Waiter { job, environment, caller, pages, .. }: &mut Waiter,
        corrupt: &BTreeSet<Key>,
        Requests { blocked, intents, .. }: &mut Requests,
    ) -> Result<Option<Reply>, Fault> {
        self.begin_request(env, job, intents, blocked);
        let listing = self.listing.take();
        let known = self.known_reply(env, caller.node, job, corrupt, blocked)?;
        self.has_replayed = known.is_some();
        if self.has_replayed {
            return Ok(known);
        }
        let retry = RetriedSet::of(env.cx.view, job);
        let (command, registration) = match &mut job.task {
            _ if retry.as_ref().is_some_and(|it| self.workspace.has_stamp(&it.key)) => {
                return Ok(None);
            }
            Task::RunBefore(_, at_ms) if env.cx.timestamp().unix_ms() >= *at_ms => {
                return Err(Fault::TimedOut);
            }
            Task::Run(command) | Task::RunBefore(command, _) => (command, None),
            Task::RunOrRegister(command, registration) => (command, Some(&**registration)),
            Task::Outcome { key, id } => {
                return Ok(Some(Reply::Outcome(self.results.outcome((*id, key.token)))));
            }
            Task::Sweep(sweep) => return Ok(self.sweep(env, sweep, pages, corrupt, intents)),
            Task::Step(step) => {
                let from = (caller.node, job.is_retry);
                return self.run_step(env, step, pages, from, (corrupt, intents, blocked));
            }
            Task::Barrier => return Ok(Some(Reply::Internal(InternalReply::Ack))),
        };
        env.cx.view.check_command_placement(command)?;
        let is_blind = commands::is_blind(command, job.previous);
        if !is_blind && command.keys().any(|key| corrupt.contains(key)) {
            return Err(Fault::Damaged { damaged: 1 });
        }
        let stop = self.expire_fields(env, command, pages).err().map(Err);
        let mut reply = if let (Command::Transaction(transaction), None) = (&mut *command, &stop) {
            transaction.listing = listing.filter(|listing| listing.bucket == transaction.bucket);
            transaction.wait = registration.map(Registration::wait);
            match self.run_transaction(env, transaction, environment, pages, (intents, blocked)) {
                Some(reply) if !defers_result(&reply, job.id) => reply,
                unfinished => return Ok(unfinished),
            }
        } else if let Some(result) = stop.or_else(|| self.run_on_pages(env, command, pages)) {
            let Some(reply) = final_reply(result) else { return Ok(None) };
            reply
        } else if let Some(retry) = retry {
            retry.run(env.cx, &mut self.workspace, command)
        } else {
            commands::run(&mut self.workspace, command, job.previous)
        };
        if let Reply::Fault(fault) = &reply
            && refuses_only_this_attempt(fault)
        {
            return Err(fault.clone());
        }
        if matches!(reply, Reply::Fault(Fault::Damaged { .. })) {
            self.on_damaged_page(env);
            return Ok(Some(reply));
        }
        if let Some(registration) = registration.filter(|_| is_blocked(&reply)) {
            blocked.register(caller.node, registration, env.now());
        } else if !blocked.is_empty() && reply.has_written() {
            self.wake_for_writes(env, command.keys(), blocked);
        }
        if !is_blind {
            self.note_seen(command);
        }
        if !job.has_session {
            drop_events(&mut reply);
        }
        self.results.remember(job, &reply);
        Ok(Some(reply))
    }

    /// Removes the due fields of the hashes that a command may show.
    #[inline]
    fn expire_fields(
        &mut self,
        env: &mut Env<'_, '_>,
        command: &Command,
        pages: &mut ColdPages,
    ) -> Result<(), Stop> {
        let (store, mut result) = (&mut |id| env.read_page(pages, id), Ok(()));
        for key in command.keys().filter(|_| commands::shows_fields(command)) {
            // It goes on, so that all cold pages are asked for at once.
            result = result.and(commands::expire_fields(&mut self.workspace, store, key));
        }
        // A salvage must get past damaged pages. Its parts hide the due fields.
        result.or_else(|stop| match (command, stop) {
            (Command::GetPart(_), Stop::Aborted(_)) => Ok(()),
            (_, stop) => Err(stop),
        })
    }

    /// Notes the keys that a command has only looked at.
    #[inline]
    fn note_seen(&mut self, command: &Command) {
        if !matches!(command, Command::Snapshot(snapshot) if snapshot.ignores_value()) {
            let unwritten = command.keys().filter(|key| !self.workspace.is_written(key));
            unwritten.for_each(|key| self.seen.insert(key.clone(), ()));
        }
    }

    fn on_damaged_page(&mut self, env: &mut Env<'_, '_>) {
        // The page may be that of a later leader, so the ballot must be confirmed once more.
        self.late_bytes.get_or_insert(0);
        // A repair replaces a page without the log.
        env.page_cache.forget(env.partition);
    }

    /// Also deletes what a committed flush has removed from the keys of the request.
    #[inline]
    fn begin_request(
        &mut self,
        env: &Env<'_, '_>,
        Job { task, previous, names_origins, .. }: &Job,
        intents: &Intents,
        blocked: &mut BlockedClients,
    ) {
        self.workspace.names_origins = *names_origins;
        if let Some(ids) = &mut self.workspace.round {
            ids.begin_command(task.keys());
        }
        for flush in intents.committed_flushes() {
            let has_values = task.command().is_none_or(|it| !commands::is_blind(it, *previous))
                && task.step().is_none_or(Step::reads_values);
            for key in task.keys() {
                commands::delete_flushed(&mut self.workspace, key, flush, has_values);
            }
            self.wake_for_writes(env, task.keys(), blocked);
        }
    }

    /// Runs a step of a transaction across partitions.
    #[inline(never)]
    fn run_step(
        &mut self,
        env: &mut Env<'_, '_>,
        step: &mut Step,
        pages: &mut ColdPages,
        (coordinator, is_repeated): (NodeId, bool),
        (corrupt, intents, blocked): (&BTreeSet<Key>, &mut Intents, &mut BlockedClients),
    ) -> Result<Option<Reply>, Fault> {
        let Self { workspace, results, seen, unsettled, .. } = self;
        let before = workspace.last();
        let has_news = !step.messages.is_empty() && !intents.has_decision(step.id);
        let run = StepRun {
            env,
            intents,
            workspace,
            results,
            pages,
            seen,
            unsettled,
            corrupt,
            coordinator,
            is_repeated,
        };
        let reply = run.run(step)?;
        if self.workspace.last() != before {
            self.wake_for_writes(env, step.keys.iter(), blocked);
        } else if let (Action::Validate(_), Some(StepReply::Done(_))) = (&step.action, &reply)
            && let Some(registration) = &step.registration
        {
            blocked.register(coordinator, registration, env.now());
        }
        Ok(match reply {
            Some(StepReply::Done(events)) if has_news => {
                let result = Evaluated::for_receivers(step.messages.len());
                Some(Evaluated { published: step.messages.clone(), events, ..result }.into_reply())
            }
            reply => reply.map(StepReply::into_reply),
        })
    }

    fn wake_for_writes<'k>(
        &mut self,
        env: &Env<'_, '_>,
        keys: impl Iterator<Item = &'k Key>,
        blocked: &mut BlockedClients,
    ) {
        for key in keys {
            if self.workspace.is_written(key) {
                blocked.on_write(key.token, self.workspace.poppable(key), env.now());
                // A script that has not declared the key must wait for its turn too.
                self.workspace.locked.extend(blocked.takers(key.token).next().map(|_| key.token));
            }
        }
    }

    /// The reply to a request from `node` that need not be evaluated, or why it may not be.
    fn known_reply(
        &self,
        env: &Env<'_, '_>,
        node: NodeId,
        job: &Job,
        corrupt: &BTreeSet<Key>,
        blocked: &mut BlockedClients,
    ) -> Result<Option<Reply>, Fault> {
        let mut recorded = self.results.replay(job);
        if planted(Bug::LogResultForgotten) {
            recorded = None;
        }
        if let Some(reply) = recorded {
            wake_if_blocked(blocked, node, &job.task, &reply);
            return Ok(Some(reply));
        }
        if self.deletes_nothing(env, job, corrupt) {
            sometimes!("a delete of an absent key was only a read");
            return Ok(Some(absent::REPLY));
        }
        if !blocked.is_empty() && overtakes_blocked_client(&job.task, blocked, env.now()) {
            return Err(Rerun::RunTooLong.into_fault());
        }
        Ok(None)
    }

    /// Whether a request is a delete that is only a read (`absent.rs`).
    fn deletes_nothing(&self, env: &Env<'_, '_>, job: &Job, corrupt: &BTreeSet<Key>) -> bool {
        let is_absent = |key| {
            let is_empty =
                absent::has_nothing_to_delete(self.workspace.object(key)) && !corrupt.contains(key);
            if planted(Bug::AbsentDeleteNeverWritten) {
                return is_empty;
            }
            is_empty && !self.unsettled.contains(key)
        };
        absent::may_be_read(job)
            && job.task.keys().all(is_absent)
            && !self.workspace.room.is_short
            && job
                .task
                .command()
                .is_some_and(|command| env.cx.view.check_command_placement(command).is_ok())
    }

    /// Runs a command other than a transaction. Returns `None` if the command needs no pages.
    fn run_on_pages(
        &mut self,
        env: &mut Env<'_, '_>,
        command: &Command,
        pages: &mut ColdPages,
    ) -> Option<Result<Reply, Stop>> {
        let workspace = &mut self.workspace;
        if let Command::GetContents { key } | Command::GetSearchable { key } = command {
            let is_for_search = matches!(command, Command::GetSearchable { .. });
            workspace.budget = BulkBudget::new(env.cx.node_memory(), pages.is_large);
            let store = &mut |id| env.read_page(pages, id);
            let result = commands::read_contents(workspace, store, key, is_for_search);
            if matches!(result, Err(Stop::Cold)) {
                pages.on_cold_run();
            }
            Some(result)
        } else if let Command::GetPart(download) = command {
            // A check must see the stored records, and an export should not fill the cache.
            let store = &mut |id| read_page(&mut |id| pages.read(env, id), id);
            Some(commands::read_part(workspace, store, download))
        } else if let Command::Snapshot(request) = command {
            Some(snapshot_requests::run(env, (workspace, pages), request))
        } else if let Command::SetPart(upload) = command {
            let store = &mut |id| env.read_page(pages, id);
            Some(commands::write_part(workspace, store, upload))
        } else {
            None
        }
    }

    /// Runs a transaction. A key that it has not declared is read at once if this replica has it in
    /// memory and no majority read is needed first. Otherwise the next round reads it.
    fn run_transaction(
        &mut self,
        env: &mut Env<'_, '_>,
        transaction: &mut Transaction,
        environment: &mut Option<Environment>,
        pages: &mut ColdPages,
        (intents, blocked): (&Intents, &BlockedClients),
    ) -> Option<Reply> {
        let (view, quorums, partition) = (env.cx.view, env.quorums, env.partition);
        self.note_sets(view, transaction);
        let is_current = quorums.has_primary || quorums.is_single() || self.basis.is_some();
        // With one more key the transaction needs a guard, which must come before the majority
        // read.
        let needs_guard = !is_current && transaction.keys.iter().any(|key| view.orders_writes(key));
        if transaction.has_script || transaction.is_block {
            self.workspace.time_us =
                env.cx.clocks.script_time_us(env.cx.now, transaction.statements.len());
        }
        self.workspace.budget = BulkBudget::new(env.cx.node_memory(), pages.is_large);
        let (unix_ms, env) = (env.cx.now.unix_ms, RefCell::new(env));
        let read_late = &mut |key: &Key| {
            let may_read = key.token.partition(quorums.partitions) == partition
                && self.late_bytes <= Some(LOG_SLOT_BYTES)
                && (intents.is_idle() || !intents.is_taken(key.token) && !intents.has_flush(key))
                && blocked.takers(key.token).next().is_none();
            if planted(Bug::ScriptKeyNotRead) && may_read {
                return Some(Object::default());
            }
            if !may_read
                || needs_guard
                || !is_current && !view.are_single_partition(std::iter::once(key))
            {
                return None;
            }
            let Fetch::Found(object) = env.borrow_mut().fetch(key, true) else { return None };
            // The next round removes those fields before the script runs.
            if shows_due_fields(&object, unix_ms) {
                return None;
            }
            sometimes!("a script read a key that it had not declared at once");
            *self.late_bytes.get_or_insert(0) += payload_bytes(&object);
            self.basis.iter_mut().for_each(|basis| basis.push(KeyBasis::new(key, &object)));
            Some(object)
        };
        let store = &mut |id| env.borrow_mut().read_page(pages, id);
        let result = commands::run_transaction(
            &mut self.workspace,
            (store, read_late),
            transaction,
            environment,
        );
        self.workspace.blind.clear();
        self.workspace.only_sets = false;
        match result {
            Ok(reply) => Some(reply),
            Err(stop) => Self::on_stop(&env.borrow(), stop, transaction, environment, pages),
        }
    }

    /// Prepares the next run of a transaction that has no result, or returns its reply.
    fn on_stop(
        env: &Env<'_, '_>,
        stop: Stop,
        transaction: &mut Transaction,
        environment: &mut Option<Environment>,
        pages: &mut ColdPages,
    ) -> Option<Reply> {
        let (quorums, partition) = (env.quorums, env.partition);
        match stop {
            Stop::Aborted(fault) => return Some(Reply::Fault(fault)),
            // Waiting for the disk is not the script's work, and takes time.
            Stop::Cold => {
                *environment = None;
                pages.on_cold_run();
                // The reply would be too long for a run, whose commands would then be repeated.
                if pages.is_large && transaction.is_run() {
                    return Some(Reply::Fault(Rerun::RunTooLong.into_fault()));
                }
            }
            Stop::Unlisted => transaction.needs_listing = true,
            Stop::Missing(keys) if keys[0].token.partition(quorums.partitions) != partition => {
                let keys = transaction.keys.iter().cloned().chain(keys).collect();
                return Some(Reply::Internal(InternalReply::NeedsPartitions(keys)));
            }
            Stop::Missing(keys) => {
                if let Err(fault) = add_missing_keys(transaction, keys, quorums.partitions) {
                    return Some(Reply::Fault(fault));
                }
                sometimes!("a script waited for the next round to read its keys");
                let spent = &mut environment.as_mut()?.spent_steps;
                // The runs of a large script are bounded by its time.
                *spent =
                    if transaction.keys.len() > BATCH_KEYS_MAX { 0 } else { *spent + ROUND_STEPS };
            }
        }
        None
    }

    /// Tells the workspace which keys a transaction overwrites, where timestamps depend on that.
    fn note_sets(&mut self, view: &ShardView, transaction: &Transaction) {
        let mut may_set_blindly = transaction.is_block && view.has_sites();
        if planted(Bug::BlindSetBackdated) {
            may_set_blindly = false;
        }
        if (transaction.is_block || transaction.statements.len() > 1)
            && (view.has_primary() || view.is_linearizable(transaction.bucket.id()))
        {
            let sets = count_blind_sets(transaction);
            self.workspace.only_sets =
                sets == transaction.statements.len() && transaction.watched.is_empty();
            may_set_blindly = sets > 0 && !self.workspace.only_sets;
        }
        if may_set_blindly {
            self.workspace.blind = blindly_set_keys(transaction);
        }
    }

    /// Runs a request of the collector. A key that it saw without a head must stay without one.
    fn sweep(
        &mut self,
        env: &mut Env<'_, '_>,
        sweep: &mut Sweep,
        pages: &mut ColdPages,
        corrupt: &BTreeSet<Key>,
        intents: &Intents,
    ) -> Option<Reply> {
        // An intent may yet give the pages of its keys a new head.
        let is_skipped = |key: &Key| corrupt.contains(key) || intents.is_locked(key.token, None);
        let store = &mut |id| env.read_page(pages, id);
        let mut swept =
            commands::run_sweep(sweep, &mut self.workspace, store, is_skipped).ok()??;
        for key in sweep.keys.iter().filter(|key| !is_skipped(key) && !intents.is_taken(key.token))
        {
            swept.found_garbage = swept.found_garbage
                || commands::drop_stale_names(&mut self.workspace, store, key)?
                || commands::drop_stale_fields(&mut self.workspace, store, key)?;
        }
        if swept.found_garbage {
            let checked = sweep.keys.iter().filter(|key| !is_skipped(key));
            checked.for_each(|key| self.seen.insert(key.clone(), ()));
        }
        Some(Reply::Internal(InternalReply::Swept(swept)))
    }

    /// The entry of the round, unless nothing was written, and the basis of an offer.
    pub(crate) fn finish(
        &mut self,
        env: &mut Env<'_, '_>,
        id: EntryId,
        intents: &mut Intents,
    ) -> (Option<Arc<LogEntry>>, Option<Vec<KeyBasis>>) {
        let Self { workspace, head, unsettled, later, results, seen, .. } = self;
        let mut basis = self.basis.take();
        for key in seen.keys() {
            workspace.settle(key, !unsettled.contains(key));
        }
        for read in basis.iter_mut().flatten() {
            read.is_written = workspace.is_written(&read.key);
        }
        if !self.page_records.is_empty() {
            let records = std::mem::take(&mut self.page_records)
                .into_iter()
                .map(|(id, record)| (env.page_key(id), record));
            workspace.write_pages(records, &env.unread_page());
        }
        if intents.has_changed() {
            intents.write(env, workspace);
        }
        let is_empty = workspace.last() == head.last && results.is_empty();
        if env.has_snapshots() {
            let position = (workspace.last(), if is_empty { head.id } else { id });
            let (replaced, bytes_max) =
                (workspace.replaced.take().unwrap_or_default(), env.cx.memory.snapshot_bytes());
            env.snapshots.end_round(env.partition, position, &replaced, bytes_max);
        }
        let ballot = self.ballot;
        if is_empty {
            env.page_cache
                .end_round(env.partition, Position { ballot, entry: head.id, last: head.last });
            return (None, basis);
        }
        let (window, carrier) = results.write(env, workspace);
        let (before, last, adds) = (head.last, workspace.last(), workspace.adds());
        env.page_cache.end_round(env.partition, Position { ballot, entry: id, last });
        let mut items = workspace.take_items();
        for item in &mut items {
            if let Some(later) = later.get(&item.key) {
                item.object = reconcile(&item.object, later);
            }
        }
        if let Some(mut carrier) = carrier {
            unchanged::replies::cut_values(&mut carrier.object.entries[0], &items, env.page_bytes);
            items.push(carrier);
        }
        let head = Head { id, parent: Some(head.id), before, last, window };
        (Some(Arc::new(LogEntry { head, items, adds })), basis)
    }
}

/// Wakes a client whose result is replayed, because its keys may have been written since.
fn wake_if_blocked(blocked: &mut BlockedClients, node: NodeId, task: &Task, reply: &Reply) {
    if let Task::RunOrRegister(_, registration) = task
        && is_blocked(reply)
    {
        blocked.wake_now(node, registration);
    }
}

/// Whether a task is a run of pipelined commands that must be split, so that a blocked client is
/// served between them.
fn overtakes_blocked_client(task: &Task, blocked: &BlockedClients, now: Mono) -> bool {
    let is_any_awaited = |parts: &[_]| parts.iter().any(|&part| blocked.is_awaited(part, now));
    if let Some(Command::Transaction(transaction)) = task.command() {
        return is_any_awaited(&overtaken_by_run(transaction));
    }
    task.step().is_some_and(|step| is_any_awaited(&step.overtaken))
}

/// Whether the result of a client's id will be that of a run across partitions.
fn defers_result(reply: &Reply, id: Option<RequestId>) -> bool {
    matches!(reply, Reply::Internal(InternalReply::NeedsPartitions(_)))
        && id.is_some_and(RequestId::is_given)
}

/// The reply to a command on pages, unless it must run again.
fn final_reply(result: Result<Reply, Stop>) -> Option<Reply> {
    match result {
        Ok(reply) => Some(reply),
        Err(Stop::Aborted(fault)) => Some(Reply::Fault(fault)),
        Err(Stop::Cold | Stop::Missing(_) | Stop::Unlisted) => None,
    }
}

fn refuses_only_this_attempt(fault: &Fault) -> bool {
    matches!(fault, Fault::DiskFull | Fault::OutOfMemory) || receivers::uncounted(fault).is_some()
}

/// Whether a blocking command has found nothing.
fn is_blocked(reply: &Reply) -> bool {
    matches!(Evaluated::in_reply(reply).map(|result| &result.value), Some(Value::Blocked(..)))
}

fn drop_events(reply: &mut Reply) {
    if let Reply::BatchWritten { events, .. } = reply {
        *events = Vec::new();
    }
}
