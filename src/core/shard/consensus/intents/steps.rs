//! What each step of a transaction across partitions does within a round of the leader.

use std::collections::BTreeSet;

use bytes::Bytes;
use rand::RngExt;

use super::{Holder, Intents};
use crate::api::collection::hash::shows_due_fields;
use crate::api::collection::paged::{Head, Miss, pages_for_reader};
use crate::api::{Fault, InternalReply, Reply};
use crate::causality::{Actor, Entry, NodeId, Object};
use crate::hash::{BucketId, Key, PartitionId};
use crate::limits::{INTENTS_MAX, LOG_SLOT_BYTES};
use crate::marks::sometimes;
use crate::ordering::{OrderBy, SmallMap};
use crate::planted::{Bug, planted};
use crate::redis::eval;
use crate::shard::consensus::commands::{self, Staged, Watched, Workspace};
use crate::shard::consensus::env::Env;
use crate::shard::consensus::pages::ColdPages;
use crate::shard::consensus::results::RoundResults;
use crate::shard::protocol::consensus::{Job, payload_bytes};
use crate::shard::protocol::ledger::{Decision, Intent, Lock, LostIntent};
use crate::shard::protocol::steps::{
    Action, Fetched, Home, KeyUse, Part, Permit, RequestName, Resolution, Step, StepReply, Version,
    Wanted,
};
use crate::shard::protocol::{Copies, overloaded};

/// The lost intents that a ledger keeps, and the keys that it names of each.
const LOST_INTENTS_MAX: usize = 16;
const LOST_KEYS_MAX: usize = 3;

/// One step and its surroundings.
pub(crate) struct StepRun<'r, 'e, 'c, 'l> {
    pub(crate) env: &'r mut Env<'e, 'c>,
    pub(crate) intents: &'r mut Intents,
    pub(crate) workspace: &'r mut Workspace,
    pub(crate) results: &'r mut RoundResults<'l>,
    pub(crate) pages: &'r mut ColdPages,
    /// The keys whose state the round must make permanent.
    pub(crate) seen: &'r mut SmallMap<Key, ()>,
    /// The keys whose merged value is not yet on a majority.
    pub(crate) unsettled: &'r BTreeSet<Key>,
    pub(crate) corrupt: &'r BTreeSet<Key>,
    pub(crate) coordinator: NodeId,
    /// Whether an earlier copy of the step may have taken effect.
    pub(crate) is_repeated: bool,
}

/// Why a step has no reply. It has changed nothing, except that fields may have expired.
enum Stop {
    Refused(Fault),
    Cold,
    /// The next round must read these keys.
    Unread(Vec<Key>),
}

type Outcome = Result<StepReply, Stop>;

impl StepRun<'_, '_, '_, '_> {
    /// Returns `None` if the step waits for pages, or has gained keys that must be read.
    pub(crate) fn run(mut self, step: &mut Step) -> Result<Option<StepReply>, Fault> {
        let until = self.env.now().plus_ms(step.patience_ms.into());
        self.intents.reservations.renew(step.id.age, until);
        if !self.admit_unread(step) {
            return Ok(Some(StepReply::Conflict));
        }
        let outcome = match &step.action {
            Action::Read { wanted, .. } => self.read(step, wanted),
            Action::Validate(versions) => self.validate(step, versions),
            Action::Prepare { permit, home, part } => self.prepare(step, *permit, *home, part),
            Action::Commit { permit, part, others, result } => {
                self.commit(step, *permit, part.as_ref(), others, result)
            }
            Action::Resolve(resolution) => self.resolve(step, *resolution),
            Action::Decide { log } => Ok(self.decide(step, *log)),
            Action::PreemptReaders(tokens) => {
                for &token in tokens {
                    self.intents.preempt_readers(token);
                }
                Ok(StepReply::Done(Vec::new()))
            }
            &Action::DeleteFlushed { is_last, .. } => Ok(self.end_deletes(step, is_last)),
            Action::Forget => {
                self.intents.forget(step.id);
                Ok(StepReply::Done(Vec::new()))
            }
        };
        match outcome {
            Ok(reply) => Ok(Some(reply)),
            Err(Stop::Refused(fault)) => Err(fault),
            Err(Stop::Cold) => Ok(None),
            Err(Stop::Unread(keys)) => {
                step.keys = keys;
                Ok(None)
            }
        }
    }

    /// Gives a permit to a prepare that follows no read. Returns `false` if it may not have one.
    /// The step keeps the permit, so it gets no new one if it runs again after its attempt ended.
    fn admit_unread(&mut self, step: &mut Step) -> bool {
        if !matches!(step.action, Action::Prepare { permit: Permit::UNREAD, .. }) {
            return true;
        }
        let mut intents = self.intents.ledger.intents.iter();
        if self.is_repeated || intents.any(|intent| intent.id.age == step.id.age) {
            return false;
        }
        sometimes!("a partition was prepared without a read");
        let fresh = Permit(self.env.cx.random.random());
        let granted = self.intents.permits.grant(step, fresh, self.env.now());
        if let Action::Prepare { permit, .. } = &mut step.action {
            *permit = granted.unwrap_or_default();
        }
        granted.is_some()
    }

    /// Whether the id of a group's member may have been used before.
    fn knows_member(&self, step: &Step) -> bool {
        step.results.iter().any(|&(name, _)| {
            let is_home = name.token.partition(self.env.quorums.partitions) == self.env.partition;
            let is_retry = is_home && (name.is_retry || self.results.may_be_overtaken(name.id));
            self.results.replay_step(RequestName { is_retry, ..name }, &step.keys).is_some()
        })
    }

    fn read(&mut self, step: &Step, wanted: &Wanted) -> Outcome {
        // Only a client can have sent the transaction to another coordinator.
        let given = step.request.map(|name| name.id).filter(|id| id.is_given());
        let may_have_run = given.is_some_and(|id| self.results.may_be_overtaken(id));
        if let Some(reply) = self.first_result(step, may_have_run) {
            return Ok(reply);
        }
        if let Some(reply) = self.look_at_keys(step)? {
            return Ok(reply);
        }
        let (workspace, mut bytes) = (&*self.workspace, 0);
        let (mut keys, mut reads) = (Vec::new(), Vec::new());
        let pins = *wanted != Wanted::Nothing && may_trust_locks(step);
        for key in &step.keys {
            if pins {
                self.intents.pin(step.id, key, workspace);
            }
            let workspace = self.intents.pinned(step.id, key).unwrap_or(workspace);
            let value = (*wanted == Wanted::Values).then(|| workspace.key_value(key)).flatten();
            keys.push((workspace.version(key), value));
            if *wanted == Wanted::Reads {
                reads.push(commands::show(workspace, workspace.object(key)));
            }
            if matches!(wanted, Wanted::Values | Wanted::Reads) {
                bytes += payload_bytes(workspace.object(key));
            }
            if bytes > 4 * LOG_SLOT_BYTES {
                break;
            }
        }
        let values = keys.iter().filter_map(|(_, value)| value.as_ref());
        let heads = values.filter_map(|value| Head::decode(value.kind, &value.payload));
        let ids = if let Wanted::Pages(ids) = wanted { &ids[..] } else { &[] };
        let store = &mut |id| self.env.read_page(self.pages, id);
        let pages = pages_for_reader(&mut |id| workspace.page(store, id), heads, ids)?;
        let (log, now) = (workspace.last().actor, self.env.cx.now);
        let fresh = Permit(self.env.cx.random.random());
        let Some(permit) = self.intents.permits.grant(step, fresh, now.mono) else {
            return Ok(StepReply::Conflict);
        };
        Ok(StepReply::Fetched(Fetched { permit, log, unix_ms: now.unix_ms, keys, pages, reads }))
    }

    fn validate(&mut self, step: &Step, versions: &[Version]) -> Outcome {
        if step.keys.iter().any(|key| self.intents.is_locked(key.token, Some(step.id.age)))
            || self.intents.undecided_flush(step.keys.iter()).is_some()
        {
            return Ok(StepReply::Conflict);
        }
        if let Some(reply) = self.look_at_keys(step)? {
            return Ok(reply);
        }
        if planted(Bug::NoVersionCheck) {
            return self.resolve(step, Resolution::Abort);
        }
        let is_valid = |(key, version): (&Key, &Version)| {
            self.matches_pin(step, key, version)
                .unwrap_or_else(|| self.workspace.watched(key, version) == Watched::Unchanged)
        };
        if !step.keys.iter().zip(versions).all(is_valid) {
            return Ok(StepReply::Conflict);
        }
        self.resolve(step, Resolution::Abort)
    }

    fn prepare(&mut self, step: &Step, permit: Permit, home: Home, part: &Part) -> Outcome {
        if let Some(staged) = self.intents.staged(step.id) {
            let is_intact = staged.versions == Staged::ANY_VERSIONS
                || staged.versions == self.workspace.digest_versions(&step.keys);
            sometimes!("a plain write came between a prepare and its lock", !is_intact);
            return Ok(if is_intact { StepReply::Done(Vec::new()) } else { StepReply::Conflict });
        }
        // The home keeps the permit of an attempt that has committed.
        if self.intents.has_decision(step.id) {
            return Ok(StepReply::Conflict);
        }
        // Only the home knows whether a retry has taken effect before.
        let request = step.request.map(|name| RequestName { is_retry: false, ..name });
        if let Some(Reply::Fault(fault)) =
            request.and_then(|name| self.results.replay_step(name, &step.keys))
        {
            return Ok(StepReply::FirstResult(Box::new(Reply::Fault(fault))));
        }
        if let Some(reply) = self.objection(step, permit, part)? {
            return Ok(reply);
        }
        let staged = self.stage(step, part)?;
        let (mut writes, mut locks) = (staged.writes.iter(), Vec::new());
        for (key, used) in step.keys.iter().zip(&part.uses) {
            let write = used.change.as_ref().and_then(|_| writes.next());
            let round = write.and_then(|write| write.object.entries.first()?.round());
            if planted(Bug::NoIntentForReads) && write.is_none() {
                continue;
            }
            locks.push(Lock { token: key.token, bucket: key.bucket, round });
        }
        locks.order_by_key(|lock| lock.token);
        self.workspace.locked.extend(locks.iter().map(|lock| lock.token));
        let intent = Intent {
            id: step.id,
            home,
            coordinator: self.coordinator,
            patience_ms: step.patience_ms,
            locks,
            is_placeholder: part.flush.is_none()
                && part.uses.iter().all(|used| *used == KeyUse::default()),
            writes: None,
            flush: part.flush.clone(),
        };
        self.intents.insert(intent, &staged);
        Ok(StepReply::Done(Vec::new()))
    }

    fn commit(
        &mut self,
        step: &Step,
        permit: Permit,
        part: Option<&Part>,
        others: &[PartitionId],
        result: &Bytes,
    ) -> Outcome {
        if self.intents.has_decision(step.id) {
            return Ok(self.done_before());
        }
        let has_permit = self.intents.permits.is_valid(step.id, permit);
        // Without a permit, an earlier copy may have committed and been forgotten since.
        let mut objection = self.first_result(step, self.is_repeated && !has_permit);
        if let (None, Some(part)) = (&objection, part) {
            objection = self.objection(step, permit, part)?;
        }
        let staged = match part {
            _ if objection.is_some() || !has_permit => None,
            Some(part) => Some(self.stage(step, part)?),
            None => self.prepared_writes(step)?,
        };
        let Some(staged) = staged else {
            // The coordinator will abort, so no copy of this step may commit.
            self.intents.permits.revoke(step.id);
            return Ok(objection.unwrap_or(StepReply::Conflict));
        };
        let reply = self.apply(staged)?;
        if let Some(request) = step.request {
            self.results.remember_step(request, result.clone());
        }
        // The permit stays, because the entry may be withdrawn and the step run again.
        self.intents.commit(step.id);
        self.intents.reservations.release(step.id);
        self.intents.ledger.decisions.push(Decision { id: step.id, others: others.to_vec() });
        self.intents.change();
        Ok(reply)
    }

    fn resolve(&mut self, step: &Step, resolution: Resolution) -> Outcome {
        let is_commit = resolution == Resolution::Commit;
        let mut reply = if is_commit { self.done_before() } else { StepReply::Done(Vec::new()) };
        // The home may have forgotten its decision since.
        if self.intents.intent(step.id).and_then(Intent::committed_flush).is_some() {
            return Ok(reply);
        }
        if is_commit && let Some(staged) = self.prepared_writes(step)? {
            let request = staged.request;
            reply = self.apply(staged)?;
            // OUTCOME may name any key of the request.
            if let Some(request) = request {
                self.results
                    .remember_step(request, Reply::Internal(InternalReply::Ack).to_stored());
            }
        } else if is_commit || resolution == Resolution::Lost {
            self.record_loss(step);
        }
        // Another survivor of a forced removal may have had a later ledger than the one that this
        // leader has read. Only a new ledger ends the locks of that one.
        if self.env.quorums.has_lost_majority() && self.env.owned().locks.stores(step.id) {
            self.intents.change();
        }
        if is_commit {
            self.intents.commit(step.id);
        } else {
            self.intents.remove(step.id);
        }
        self.intents.permits.revoke(step.id);
        if resolution != Resolution::Retry {
            self.intents.reservations.release(step.id);
        }
        Ok(reply)
    }

    /// Checks that no old version of the keys can be read again. The round has deleted those that
    /// it could, as it does for any request.
    fn end_deletes(&mut self, step: &Step, is_last: bool) -> StepReply {
        let Some(flush) = self.intents.intent(step.id).and_then(Intent::committed_flush) else {
            return StepReply::Done(Vec::new());
        };
        let mut deletes = Vec::new();
        for key in step.keys.iter().filter(|key| flush.has_key(key)) {
            let (object, is_written) = (self.workspace.object(key), self.workspace.is_written(key));
            if is_written && object.entries.is_empty() {
                deletes.push((self.env.partition, self.workspace.last()));
            } else if step.reads_values() {
                self.seen.insert(key.clone(), ());
            } else if self.unsettled.contains(key) || object.dots().any(|dot| flush.removes(dot)) {
                return StepReply::Conflict;
            }
        }
        if is_last {
            self.intents.remove(step.id);
        }
        StepReply::Done(deletes)
    }

    fn decide(&mut self, step: &Step, log: Actor) -> StepReply {
        self.intents.store_forgotten();
        if let Some(decision) =
            self.intents.ledger.decisions.iter().find(|decision| decision.id == step.id)
        {
            return StepReply::Decided(Resolution::Commit, decision.others.clone());
        }
        if !planted(Bug::CommitAfterAbort) {
            self.intents.permits.revoke(step.id);
        }
        let is_certain = log == self.workspace.last().actor && !self.intents.was_corrupt;
        StepReply::Decided(
            if is_certain { Resolution::Abort } else { Resolution::Lost },
            Vec::new(),
        )
    }

    /// Whether the pin of a key has this version; `None` if the key has no pin.
    fn matches_pin(&self, step: &Step, key: &Key, version: &Version) -> Option<bool> {
        let pins = self.intents.pinned(step.id, key)?;
        let has_changed = !self.workspace.has_version(key, version);
        sometimes!("a plain write was ordered after a locked read", has_changed);
        Some(pins.has_version(key, version))
    }

    fn stage(&mut self, step: &Step, part: &Part) -> Result<Staged, Fault> {
        let pins = self.intents.pins_of(step.id);
        let mut staged = self.workspace.stage(self.env.cx.view, step, part, pins)?;
        if may_trust_locks(step) && (step.only_locks() || self.intents.has_locked_all(step)) {
            staged.versions = Staged::ANY_VERSIONS;
        }
        Ok(staged)
    }

    fn first_result(&self, step: &Step, may_have_run: bool) -> Option<StepReply> {
        let mut request = step.request?;
        request.is_retry |= may_have_run;
        self.results.replay_step(request, &step.keys).map(Box::new).map(StepReply::FirstResult)
    }

    /// Notes that the reply depends on the keys. Returns a reply if a watched one may have changed.
    fn look_at_keys(&mut self, step: &Step) -> Result<Option<StepReply>, Stop> {
        self.env.cx.view.check_step_placement(&step.keys)?;
        if step.keys.iter().any(|key| self.corrupt.contains(key)) {
            return Err(Fault::Damaged { damaged: 1 }.into());
        }
        let ignores_all = step.only_locks() || step.only_reserves();
        for key in &step.keys {
            let is_ignored = ignores_all || self.intents.pinned(step.id, key).is_some();
            if !is_ignored || !step.watched.is_empty() {
                self.expire_fields(step, key)?;
                self.seen.insert(key.clone(), ());
            }
        }
        let judge = |(key, version): &(Key, Version)| {
            let is_seen = self.seen.contains_key(key);
            if is_seen { self.workspace.watched(key, version) } else { Watched::Unknown }
        };
        Ok(match step.watched.iter().map(judge).max() {
            None | Some(Watched::Unchanged) => None,
            Some(Watched::Unknown) => Some(StepReply::WatchForgotten),
            Some(Watched::Changed) => Some(StepReply::WatchFailed),
        })
    }

    /// Removes the due fields of a key, unless a pin or a staged write depends on its version.
    fn expire_fields(&mut self, step: &Step, key: &Key) -> Result<(), Stop> {
        let intents = &*self.intents;
        if !shows_due_fields(self.workspace.object(key), self.env.cx.now.unix_ms)
            || intents.is_locked(key.token, intents.is_under_lock(step).then_some(step.id.age))
            || intents.pinned(step.id, key).is_some()
        {
            return Ok(());
        }
        let store = &mut |id| self.env.read_page(self.pages, id);
        commands::expire_fields(self.workspace, store, key).map_err(|stop| match stop {
            eval::Stop::Aborted(fault) => Stop::Refused(fault),
            eval::Stop::Cold | eval::Stop::Missing(_) | eval::Stop::Unlisted => Stop::Cold,
        })
    }

    /// The reply, if a part may not be prepared or committed.
    fn objection(
        &mut self,
        step: &Step,
        permit: Permit,
        part: &Part,
    ) -> Result<Option<StepReply>, Stop> {
        let must_yield =
            |key: &Key| self.intents.must_yield(key.token, step.id.age, Holder::Command);
        if !self.intents.permits.is_valid(step.id, permit)
            || step.keys.iter().any(must_yield)
            || self.intents.undecided_flush(step.keys.iter()).is_some()
            || part.flush.as_ref().is_some_and(|flush| self.intents.uses_any(&flush.buckets))
        {
            return Ok(Some(StepReply::Conflict));
        }
        if self.intents.ledger.intents.len() + self.intents.ledger.decisions.len() >= INTENTS_MAX {
            return Err(overloaded("a partition has too many unfinished transactions").into());
        }
        if let Some(reply) = self.look_at_keys(step)? {
            return Ok(Some(reply));
        }
        if self.knows_member(step) {
            return Ok(Some(StepReply::WatchFailed));
        }
        let is_current = step.keys.iter().zip(&part.uses).all(|(key, used)| {
            used.version.as_ref().is_none_or(|version| {
                self.matches_pin(step, key, version)
                    .unwrap_or_else(|| self.workspace.has_version(key, version))
            })
        });
        if planted(Bug::NoVersionCheck) {
            return Ok(None);
        }
        Ok((!is_current).then_some(StepReply::Conflict))
    }

    /// The writes of the step's intent, unless it has none that can still be applied.
    fn prepared_writes(&self, step: &Step) -> Result<Option<Staged>, Stop> {
        let Some(staged) = self.intents.staged(step.id) else { return Ok(None) };
        let mut read = BTreeSet::new();
        read.extend(&step.keys);
        if !staged.writes.iter().all(|write| read.contains(&write.key)) {
            return Err(Stop::Unread(staged.writes.into_iter().map(|write| write.key).collect()));
        }
        Ok(Some(staged).filter(|staged| !self.workspace.has_overtaken(staged)))
    }

    fn apply(&mut self, mut staged: Staged) -> Outcome {
        let results = std::mem::take(&mut staged.results);
        let store = &mut |id| self.env.read_page(self.pages, id);
        let events = self.workspace.apply_staged(store, staged, self.corrupt)?;
        for (name, reply) in results {
            self.results.remember_step(name, reply);
        }
        Ok(StepReply::Done(events))
    }

    /// The reply to a step that has taken effect before, at some dot up to the newest.
    fn done_before(&self) -> StepReply {
        let last = Some(self.workspace.last()).filter(|dot| dot.seq > 0);
        StepReply::Done(last.map(|dot| (self.env.partition, dot)).into_iter().collect())
    }

    /// Keeps a trace of an intent that is dropped although other partitions may have committed.
    fn record_loss(&mut self, step: &Step) {
        let Some(intent) = self.intents.intent(step.id).filter(|intent| !intent.is_placeholder)
        else {
            return;
        };
        let writes = self.intents.staged(step.id).into_iter().flat_map(|staged| staged.writes);
        let keys = writes.take(LOST_KEYS_MAX).map(|write| write.key).collect();
        let lost = LostIntent { id: step.id, home: intent.home.partition, keys };
        self.intents.ledger.lost.insert(0, lost);
        self.intents.ledger.lost.truncate(LOST_INTENTS_MAX);
    }
}

/// Whether an attempt may read under its locks. The first attempt takes none before it prepares.
fn may_trust_locks(step: &Step) -> bool {
    step.id.number > 0
}

impl Intents {
    /// Whether an intent has locked a key of these buckets, or flushes one of them.
    fn uses_any(&self, buckets: &[BucketId]) -> bool {
        let locks = self.ledger.intents.iter().flat_map(|intent| &intent.locks);
        let flushed = self.flushes().flat_map(|(_, flush)| &flush.buckets);
        locks.map(|lock| &lock.bucket).chain(flushed).any(|bucket| buckets.contains(bucket))
    }

    /// Whether a step has just been prepared on keys that a plain write may reach before the lock.
    pub(crate) fn needs_recheck(&self, env: &Env<'_, '_>, step: &Step) -> bool {
        if planted(Bug::PrepareNotRechecked) {
            return false;
        }
        matches!(step.action, Action::Prepare { .. })
            && self.changes.as_ref().is_some_and(|changes| changes.prepared.contains(&step.id))
            && self.intent(step.id).is_some_and(|intent| !intent.is_placeholder)
            && !env.quorums.has_primary
            && !step.keys.iter().all(|key| env.cx.view.is_linearizable(key.bucket))
    }
}

/// Whether a job is a step that the leader may answer from its own `objects`, without asking
/// another replica. A later step checks what a read returns, so the values that it reads only have
/// to be decided.
pub(crate) fn needs_no_majority(
    job: &Job,
    intents: &Intents,
    (objects, unix_ms): (&SmallMap<Key, Object>, u64),
) -> bool {
    let Some(step) = job.task.step() else { return false };
    let is_decided = |entry: &Entry| entry.dot.actor.is_log() && !entry.is_expired(unix_ms);
    match step.action {
        Action::Read { .. } => {
            (step.id.number == 0 || step.keys.is_empty())
                && matches!(job.copies, Copies::Any(..=1))
                && step.watched.is_empty()
                && step.request.is_none_or(|name| !name.is_retry && !name.id.is_given())
                && (step.only_reserves()
                    || step.keys.iter().all(|key| objects[key].entries.iter().all(is_decided)))
        }
        Action::Resolve(Resolution::Abort | Resolution::Retry) => {
            intents.permits.has(step.id) && intents.position(step.id).is_none()
        }
        Action::Forget => true,
        Action::Validate(_)
        | Action::PreemptReaders(_)
        | Action::DeleteFlushed { .. }
        | Action::Prepare { .. }
        | Action::Commit { .. }
        | Action::Resolve(Resolution::Commit | Resolution::Lost)
        | Action::Decide { .. } => false,
    }
}

impl From<Fault> for Stop {
    fn from(fault: Fault) -> Self {
        Self::Refused(fault)
    }
}

impl From<Miss> for Stop {
    fn from(miss: Miss) -> Self {
        if miss == Miss::Cold { Self::Cold } else { Self::Refused(Fault::Damaged { damaged: 1 }) }
    }
}
