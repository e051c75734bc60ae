//! The read with which a masterless leader learns of plain writes, which bypass its log.
//!
//! Replicas answer at different moments. So the answers may show a plain write but miss an earlier
//! one that was acknowledged in between, which would then outlive the log's write. If the answers
//! hold a version that the leader did not have when it began, it therefore reads those keys a
//! second time, and adds what is older than the winner. Newer versions are ordered after the round.
//! Source: the double collect of Afek et al., "Atomic Snapshots of Shared Memory", 1993.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Round;
use crate::api::transaction::Listing;
use crate::causality::{Dot, Entry, NodeId, Object, reconcile};
use crate::hash::Key;
use crate::limits::REPLICA_TIMEOUT_MS;
use crate::marks::sometimes;
use crate::ordering::OrderBy;
use crate::ordering::SmallMap;
use crate::planted::{Bug, planted};
use crate::shard::consensus::basis::has_version;
use crate::shard::consensus::env::Env;
use crate::shard::consensus::leader::proposer::{Proposer, Term};
use crate::shard::consensus::leader::requests::Waiter;
use crate::shard::protocol::consensus::{Ballot, Done, KeyRead, ReadSet, RetryName, Task};
use crate::shard::protocol::steps::Action;
use crate::shard::replica::Lookup;
use crate::time::{Hlc, Mono};

/// How long a round waits for a site that only some of its requests need, in milliseconds. It
/// exceeds the round trip between continents.
const SITE_WAIT_MS: u64 = 500;
/// How long a round waits for the target set of a ring change, in milliseconds.
const TARGET_WAIT_MS: u64 = 20;

/// What a round knows about its keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    /// The timestamp of the round, taken when the local read ends.
    pub(crate) hlc: Hlc,
    /// What commands see of each key.
    pub(crate) objects: SmallMap<Key, Object>,
    /// Keys whose merged value is not yet on a majority.
    pub(crate) unsettled: BTreeSet<Key>,
    /// The result of the second read, for the keys that had one.
    pub(crate) later: BTreeMap<Key, Object>,
    /// Keys whose winner may be newer than the last read's broadcast.
    pub(crate) late: BTreeSet<Key>,
    /// The keys of a bucket before the round, if its first request needs them.
    pub(crate) listing: Option<Arc<Listing>>,
}

/// A read in progress.
#[derive(Debug)]
pub(crate) struct MajorityRead {
    /// The first broadcast that carries the read.
    pub(crate) serial: u64,
    /// The first broadcast that carried the round's first read.
    pub(super) first_serial: u64,
    began: Mono,
    pub(crate) keys: ReadSet,
    /// The leader, if the snapshot holds its answer already, as in the first read.
    included: Option<NodeId>,
    answers: BTreeMap<NodeId, Vec<Object>>,
    /// How far a replica must have applied the log for its answer to count. A replica that lacks
    /// the lock of a prepare could still acknowledge a plain write after it has answered. A write
    /// also waits here for the replicas whose votes it needs.
    applied_min: u64,
}

impl Snapshot {
    /// Adds retry markers for the plain writes that no majority holds. A second leader of such a
    /// write may meet no replica that knows its id, and must not repeat what the log has replaced.
    pub(crate) fn mark_unsettled_writes(&mut self, env: &mut Env<'_, '_>) {
        let view = env.cx.view;
        for key in self.unsettled.iter().filter(|key| view.orders_writes(key)) {
            let Some(object) = self.objects.get_mut(key) else { continue };
            // A key that was read without its value has no names.
            let own = match env.cx.table.get(key).0 {
                Lookup::Found(own) => own.entries,
                Lookup::Absent | Lookup::Cold | Lookup::Unknown => Vec::new(),
            };
            for entry in object.entries.iter().filter(|entry| !entry.dot.actor.is_log()) {
                if let Some(name) =
                    own.iter().find(|held| held.dot == entry.dot).unwrap_or(entry).name()
                {
                    object.ctx.add_retry_marker(name);
                }
            }
        }
    }
}

impl MajorityRead {
    /// Asks the other replicas for the keys that the leader has read locally.
    pub(crate) fn begin(
        env: &Env<'_, '_>,
        proposer: &mut Proposer,
        round: &Round,
        is_under_lock: bool,
    ) -> Self {
        let needs_only_majority = |Waiter { job, .. }: &Waiter| {
            matches!(job.task, Task::Run(_) | Task::RunBefore(..) | Task::Step(_))
                && job.copies.number() <= env.quorums.majority()
        };
        let is_simple = env.quorums.target.is_none() && !env.cx.view.has_sites();
        if is_simple && round.waiters.iter().all(needs_only_majority) {
            proposer.skip_slowest(env);
        }
        let mut steps = round.waiters.iter().filter_map(|waiter| waiter.job.task.step());
        let has_prepare = steps.any(|step| matches!(step.action, Action::Prepare { .. }));
        let has_write = round.waiters.iter().any(|waiter| waiter.job.task.is_write());
        let needs_catch_up =
            has_prepare || is_under_lock || has_write && proposer.lacks_voters(env);
        let newest = proposer.newest_entry().filter(|_| needs_catch_up);
        let applied_min = newest.map_or(0, |entry| entry.head.last.seq);
        let read = |(key, object)| key_read(key, object, round.retries_of(key).collect());
        let keys = round.snapshot.objects.iter().map(read).collect();
        Self { applied_min, ..Self::ask(env.now(), proposer, keys, Some(env.me)) }
    }

    fn ask(
        now: Mono,
        proposer: &mut Proposer,
        keys: Vec<KeyRead>,
        included: Option<NodeId>,
    ) -> Self {
        proposer.send_to_all(now);
        let (serial, answers) = (proposer.next_serial(), BTreeMap::new());
        Self {
            serial,
            first_serial: serial,
            began: now,
            keys: Arc::new(keys),
            included,
            answers,
            applied_min: 0,
        }
    }

    /// The read, unless `node` has answered it.
    pub(crate) fn for_replica(&self, node: NodeId) -> Option<(u64, ReadSet)> {
        (!self.has_answered(node)).then(|| (self.serial, Arc::clone(&self.keys)))
    }

    pub(crate) fn on_answer(
        &mut self,
        from: NodeId,
        (serial, objects): (u64, Vec<Object>),
        applied: u64,
    ) {
        if serial == self.serial && objects.len() == self.keys.len() && applied >= self.applied_min
        {
            self.answers.insert(from, objects);
        }
    }

    fn has_answered(&self, node: NodeId) -> bool {
        self.included == Some(node) || self.answers.contains_key(&node)
    }

    /// All answers about the key at `index`, merged into `own`.
    fn merged(&self, index: usize, own: &Object) -> Object {
        self.answers.values().fold(own.clone(), |merged, theirs| reconcile(&merged, &theirs[index]))
    }

    /// Whether the first read shows a sibling of a stand-in (`Object::of_event`).
    pub(super) fn meets_stand_in(&self, snapshot: &Snapshot) -> bool {
        let has_sibling = |(index, (_, own)): (usize, (&Key, &Object))| {
            let [Entry { dot, hlc: Hlc(0), .. }] = own.entries[..] else { return false };
            let mut copies = self.answers.values().map(|objects| &objects[index]);
            copies.clone().flat_map(Object::dots).any(|other| !own.ctx.covers(other))
                && !copies.any(|copy| copy.supersedes(dot))
        };
        self.included.is_some() && snapshot.objects.iter().enumerate().any(has_sibling)
    }

    /// Whether the second read shows a sibling that wins over the plain write that the first found.
    /// That write may be unconfirmed, and have begun after its sibling was acknowledged.
    pub(super) fn outranks_first_read(&self, snapshot: &Snapshot) -> bool {
        let is_outranked = |(index, KeyRead { key, .. }): (usize, &KeyRead)| {
            let first = &snapshot.objects[key];
            first.winner().filter(|winner| !winner.dot.actor.is_log()).is_some_and(|winner| {
                let later = self.merged(index, first);
                later.dots().any(|dot| dot == winner.dot)
                    && later.entries.iter().any(|entry| entry.rank() > winner.rank())
            })
        };
        self.included.is_none() && self.keys.iter().enumerate().any(is_outranked)
    }

    /// Whether a quorum has answered. If a request wants more replicas, they are awaited briefly.
    pub(crate) fn has_enough_answers(
        &self,
        env: &Env<'_, '_>,
        term: &Term,
        waiters: &[Waiter],
    ) -> bool {
        let wants = waiters.iter().map(|waiter| waiter.job.copies.number()).max().unwrap_or(0);
        let has_answered = |node| self.has_answered(node);
        let is_awaited = |node| !has_answered(node) && env.cx.view.reaches(node);
        let lacks_some = env.quorums.count(has_answered) < wants
            && env.quorums.count(is_awaited) > 0
            && env.now().ms_since(self.began) < REPLICA_TIMEOUT_MS + env.round_trip_ms();
        // The answer of the leader's own replica shows that the versions read here are durable.
        term.member(env.me).confirmed >= self.serial
            && env.quorums.is_quorum(term.ballot, has_answered)
            && !lacks_some
            && !self.awaits_target(env, term)
    }

    /// Whether a majority of the target set may soon have answered, which saves a write-back.
    fn awaits_target(&self, env: &Env<'_, '_>, term: &Term) -> bool {
        let may_answer = |node| term.member(node).confirmed > 0 && env.cx.view.reaches(node);
        env.quorums.is_target_majority(may_answer)
            && !env.quorums.is_target_majority(|node| self.has_answered(node))
            && env.now().ms_since(self.began) < TARGET_WAIT_MS + env.round_trip_ms()
    }

    /// Whether the answers cover the sites that the requests need. A request goes back to its
    /// coordinator if its sites cannot be reached, or stay silent while it holds up others.
    pub(crate) fn check_sites(
        &self,
        env: &mut Env<'_, '_>,
        ballot: Ballot,
        waiters: &mut Vec<Waiter>,
        has_queue: bool,
    ) -> bool {
        let (quorums, view) = (env.quorums, env.cx.view);
        let covers = |waiter: &Waiter, holds: &dyn Fn(NodeId) -> bool| {
            quorums.covers_sites(view, ballot, (waiter.caller.node, waiter.job.copies), holds)
        };
        let is_covered = |waiter: &Waiter| covers(waiter, &|node| self.has_answered(node));
        if planted(Bug::LogReadSkipsSite) {
            return true;
        }
        if waiters.iter().all(is_covered) {
            return true;
        }
        let holds_up = has_queue || waiters.iter().any(is_covered);
        let is_overdue = holds_up && env.now().ms_since(self.began) >= SITE_WAIT_MS;
        let may_count = |node| self.has_answered(node) || !is_overdue && view.reaches(node);
        for waiter in waiters.extract_if(.., |waiter| !covers(waiter, &may_count)) {
            // Another replica may have the links that this one lacks, and should then lead.
            let is_linked = covers(&waiter, &|node| self.has_answered(node) || view.reaches(node));
            waiter.caller.answer(env, Done::Elsewhere(is_linked.then_some(env.me)));
        }
        waiters.iter().all(is_covered)
    }

    /// Merges the answers into the snapshot. Returns `false` if a second read had to begin.
    pub(crate) fn finish(
        &mut self,
        env: &Env<'_, '_>,
        proposer: &mut Proposer,
        snapshot: &mut Snapshot,
    ) -> bool {
        if planted(Bug::LogWithoutMajorityRead) {
            return true;
        }
        if self.included.is_none() {
            self.add_older_versions(snapshot);
            return true;
        }
        let changed = self.merge_answers(env, proposer.term.ballot, snapshot);
        if planted(Bug::LogReadsOnce) {
            return true;
        }
        if changed.is_empty() {
            return true;
        }
        sometimes!("the leader of a log read a key a second time");
        let keys = changed.iter().map(|key| key_read(key, &snapshot.objects[key], Vec::new()));
        let second = Self::ask(env.now(), proposer, keys.collect(), None);
        *self = Self { first_serial: self.serial, ..second };
        false
    }

    /// Whether too many replicas have answered the broadcast without the keys, as they do if a
    /// record is corrupt, locked, too large or still on disk.
    pub(super) fn is_withheld(&self, env: &Env<'_, '_>, term: &Term) -> bool {
        !env.quorums.is_quorum(term.ballot, |node| {
            let is_awaited = term.member(node).answered < self.serial && env.cx.view.reaches(node);
            self.has_answered(node) || is_awaited
        })
    }

    /// Merges the answers to the first read. Returns the keys that need a second one.
    fn merge_answers(
        &self,
        env: &Env<'_, '_>,
        ballot: Ballot,
        snapshot: &mut Snapshot,
    ) -> Vec<Key> {
        let mut changed = Vec::new();
        if self.answers.is_empty() && env.quorums.target.is_none() {
            return changed;
        }
        for (index, (key, own)) in snapshot.objects.iter_mut().enumerate() {
            let merged = self.merged(index, own);
            let has_plain_writes = !env.cx.view.is_linearizable(key.bucket);
            let agrees = |node| {
                let answer = self.answers.get(&node).map(|objects| &objects[index]);
                answer.or((node == env.me).then_some(&*own)).is_some_and(|object| {
                    has_version(object, merged.dots(), &merged.ctx, has_plain_writes)
                })
            };
            // The handover brings the target set the writes of the log, but no plain ones.
            let survives_move = env.quorums.target.is_none()
                || !merged.entries.is_empty() && merged.dots().all(|dot| dot.actor.is_log())
                || env.quorums.is_target_majority(agrees);
            let mut is_settled = env.quorums.is_quorum(ballot, agrees) && survives_move;
            if planted(Bug::LogReadNotWrittenBack) {
                is_settled = true;
            }
            if !is_settled {
                snapshot.unsettled.insert(key.clone());
            }
            let is_new = |dot: Dot| !own.ctx.covers(dot);
            if merged.dots().any(is_new) {
                if env.cx.view.orders_writes(key) {
                    changed.push(key.clone());
                } else {
                    snapshot.late.insert(key.clone());
                }
            }
            *own = merged;
        }
        changed
    }

    /// Takes from the second read the versions that lose against the winner of the first.
    fn add_older_versions(&self, snapshot: &mut Snapshot) {
        for (index, KeyRead { key, .. }) in self.keys.iter().enumerate() {
            let object = snapshot.objects.get_mut(key).expect("the keys are those of the snapshot");
            let later = self.merged(index, object);
            let winner = object.winner().map(Entry::rank);
            let is_older =
                |entry: &&Entry| !object.ctx.covers(entry.dot) && Some(entry.rank()) < winner;
            let older: Vec<Entry> = later.entries.iter().filter(is_older).cloned().collect();
            for entry in older {
                object.ctx.raise_to(entry.dot);
                object.entries.push(entry);
            }
            object.entries.order_by_key(|entry| entry.dot);
            snapshot.later.insert(key.clone(), later);
        }
    }
}

fn key_read(key: &Key, own: &Object, retries: Vec<RetryName>) -> KeyRead {
    KeyRead { key: key.clone(), known: own.dots().collect(), retries }
}
