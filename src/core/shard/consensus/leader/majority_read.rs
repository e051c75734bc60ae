//! The read with which a masterless leader learns of plain writes, which bypass its log.
//!
//! Replicas answer at different moments. So the answers may show a plain write but miss an earlier
//! one that was acknowledged in between, which would then outlive the log's write. If the answers
//! hold a version that the leader did not have when it began, it therefore reads those keys a
//! second time, and adds what is older than the winner. Newer versions are ordered after the round.
//! Source: the double collect of Afek et al., "Atomic Snapshots of Shared Memory", 1993.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use smallvec::SmallVec;

use super::Leader;
use super::replies::Waiter;
use crate::api::transaction::Listing;
use crate::causality::{ActorExt, Dot, Entry, NodeId, Object, merge};
use crate::hash::Key;
use crate::limits::REPLICA_TIMEOUT_MS;
use crate::marks::sometimes;
use crate::planted::{Bug, ExtraBug, planted};
use crate::shard::consensus::env::Env;
use crate::shard::protocol::consensus::{Done, ReadSet, Task};
use crate::shard::replica::Lookup;
use crate::time::Mono;

/// How long a round waits for a site that only some of its requests need, in milliseconds. It
/// exceeds the round trip between continents.
const SITE_WAIT_MS: u64 = 500;

/// What a round knows about its keys.
#[derive(Clone, Debug, Default)]
pub(super) struct Snapshot {
    /// What commands see of each key.
    pub(super) objects: BTreeMap<Key, Object>,
    /// Keys of which a majority does not hold that.
    pub(super) unsettled: BTreeSet<Key>,
    /// The result of the second read, for the keys that had one.
    pub(super) later: BTreeMap<Key, Object>,
    /// The keys of a bucket before the round, if its first request needs them.
    pub(super) listing: Option<Arc<Listing>>,
}

/// A read in progress.
#[derive(Debug)]
pub(super) struct MajorityRead {
    /// The first broadcast that carries it.
    pub(super) serial: u64,
    began: Mono,
    keys: ReadSet,
    /// The leader, if the snapshot holds its answer already, as in the first read.
    included: Option<NodeId>,
    answers: BTreeMap<NodeId, Vec<Object>>,
}

impl Snapshot {
    /// Adds retry markers for the plain writes that no majority holds. A second leader of such a
    /// write may meet no replica that knows its id, and must not repeat what the log has replaced.
    pub(super) fn mark_unsettled_writes(&mut self, env: &mut Env<'_, '_>) {
        let view = env.cx.view;
        for key in self.unsettled.iter().filter(|key| view.orders_writes(key)) {
            let Some(object) = self.objects.get_mut(key) else { continue };
            // A key that was read without its value has no names.
            let own = match env.cx.table.get(key).0 {
                Lookup::Found(own) => own.entries,
                Lookup::Absent | Lookup::Cold | Lookup::Unknown => Vec::new(),
            };
            for entry in object.entries.iter().filter(|it| !it.dot.actor.is_log()) {
                if let Some(name) =
                    own.iter().find(|it| it.dot == entry.dot).unwrap_or(entry).name()
                {
                    object.ctx.add_retry_marker(name);
                }
            }
        }
    }
}

impl MajorityRead {
    /// The read, unless this replica has answered it.
    pub(super) fn for_replica(&self, node: NodeId) -> Option<(u64, ReadSet)> {
        (!self.has_answered(node)).then(|| (self.serial, Arc::clone(&self.keys)))
    }

    pub(super) fn on_answer(&mut self, from: NodeId, (serial, objects): (u64, Vec<Object>)) {
        if serial == self.serial && objects.len() == self.keys.len() {
            self.answers.insert(from, objects);
        }
    }

    fn has_answered(&self, node: NodeId) -> bool {
        self.included == Some(node) || self.answers.contains_key(&node)
    }

    /// All answers about the key at `index`, merged into `own`.
    fn merged(&self, index: usize, own: &Object) -> Object {
        self.answers.values().fold(own.clone(), |merged, theirs| merge(&merged, &theirs[index]))
    }
}

impl Leader {
    /// Asks the other replicas for the keys that were read here.
    pub(super) fn begin_read(
        &mut self,
        env: &Env<'_, '_>,
        snapshot: &Snapshot,
        waiters: &[Waiter],
    ) -> MajorityRead {
        let needs_only_majority = |Waiter { job, .. }: &Waiter| {
            matches!(job.task, Task::Run(_) | Task::RunBefore(..))
                && job.copies.number() <= env.quorums.majority()
        };
        let has_news = self.next_broadcast.is_some_and(|due| due <= env.now());
        let is_simple = env.quorums.target.is_none() && !env.cx.view.has_sites();
        // Only an answer shows that a replica has room again.
        let has_room = self.members.values().all(|it| !it.is_full && it.headroom.is_none());
        if is_simple && has_room && !has_news && waiters.iter().all(needs_only_majority) {
            self.skip_slowest(env);
        }
        self.ask(env.now(), snapshot.objects.iter(), Some(env.me))
    }

    /// Sends the next broadcast only to the majority that answered the last one first, if it did.
    /// Should one of them fail to answer, the poll that follows asks the others.
    fn skip_slowest(&mut self, env: &Env<'_, '_>) {
        let others = env.quorums.current.iter().copied().filter(|&node| node != env.me);
        let is_responsive = |&node: &NodeId| {
            self.member(node).confirmed == self.serial && env.cx.view.reaches(node)
        };
        let mut fastest: SmallVec<[NodeId; 4]> = others.clone().filter(is_responsive).collect();
        fastest.sort_by_key(|&node| self.member(node).heard);
        let Some(asked) = fastest.get(..env.quorums.majority() - 1) else { return };
        for node in others.filter(|node| !asked.contains(node)) {
            if let Some(member) = self.members.get_mut(&node) {
                sometimes!("the leader of a log read from a bare majority");
                member.skipped = self.serial + 1;
            }
        }
    }

    /// Merges the answers once they suffice. Returns whether the snapshot is complete. A request
    /// that wants more replicas than a majority is waited for briefly.
    pub(super) fn advance_read(
        &mut self,
        env: &mut Env<'_, '_>,
        read: &mut MajorityRead,
        (snapshot, waiters): (&mut Snapshot, &mut Vec<Waiter>),
    ) -> bool {
        let wants = waiters.iter().map(|waiter| waiter.job.copies.number()).max().unwrap_or(0);
        let has_answered = |node| read.has_answered(node);
        let is_awaited = |node| !has_answered(node) && env.cx.view.reaches(node);
        let lacks_some = env.quorums.count(has_answered) < wants
            && env.quorums.count(is_awaited) > 0
            && env.now().ms_since(read.began) < REPLICA_TIMEOUT_MS + env.round_trip_ms();
        // This replica's own answer says that what it read here is durable.
        if self.member(env.me).confirmed < read.serial
            || !env.quorums.is_quorum(self.ballot, has_answered)
            || lacks_some
            || !self.has_read_sites(env, read, waiters)
        {
            return false;
        }
        if planted(Bug::LogWithoutMajorityRead) {
            return true;
        }
        if read.included.is_none() {
            add_older_versions(read, snapshot);
            return true;
        }
        let changed = self.merge_answers(env, read, snapshot);
        if changed.is_empty() || planted(ExtraBug::LogReadsOnce) {
            return true;
        }
        sometimes!("the leader of a log read a key a second time");
        *read = self.ask(env.now(), changed.iter().map(|key| (key, &snapshot.objects[key])), None);
        false
    }

    /// Whether too many replicas have answered its broadcast without the keys, as they do if a
    /// record is corrupt, locked, too large or still on disk.
    pub(super) fn is_withheld(&self, env: &Env<'_, '_>, read: &MajorityRead) -> bool {
        !env.quorums.is_quorum(self.ballot, |node| {
            let is_awaited = self.member(node).answered < read.serial && env.cx.view.reaches(node);
            read.has_answered(node) || is_awaited
        })
    }

    /// Whether the answers cover the sites that the requests need. A request goes back to its
    /// coordinator if its sites cannot be reached, or stay silent while it holds up others.
    fn has_read_sites(
        &self,
        env: &mut Env<'_, '_>,
        read: &MajorityRead,
        waiters: &mut Vec<Waiter>,
    ) -> bool {
        let (quorums, view) = (env.quorums, env.cx.view);
        let covers = |waiter: &Waiter, holds: &dyn Fn(NodeId) -> bool| {
            quorums.covers_sites(view, self.ballot, (waiter.caller.node, waiter.job.copies), holds)
        };
        let is_covered = |waiter: &Waiter| covers(waiter, &|node| read.has_answered(node));
        if waiters.iter().all(is_covered) || planted(ExtraBug::LogReadSkipsSite) {
            return true;
        }
        let holds_up = !self.queue.is_empty() || waiters.iter().any(is_covered);
        let is_overdue = holds_up && env.now().ms_since(read.began) >= SITE_WAIT_MS;
        let may_count = |node| read.has_answered(node) || !is_overdue && view.reaches(node);
        for waiter in waiters.extract_if(.., |waiter| !covers(waiter, &may_count)) {
            waiter.caller.answer(env, Done::Elsewhere(Some(env.me)));
        }
        waiters.iter().all(is_covered)
    }

    fn ask<'a>(
        &mut self,
        now: Mono,
        objects: impl Iterator<Item = (&'a Key, &'a Object)>,
        included: Option<NodeId>,
    ) -> MajorityRead {
        let keys = objects.map(|(key, object)| (key.clone(), object.dots().collect())).collect();
        self.send_to_all(now);
        let (serial, answers) = (self.serial + 1, BTreeMap::new());
        MajorityRead { serial, began: now, keys: Arc::new(keys), included, answers }
    }

    /// Merges the answers to the first read. Returns the keys that need a second one.
    fn merge_answers(
        &self,
        env: &Env<'_, '_>,
        read: &MajorityRead,
        snapshot: &mut Snapshot,
    ) -> Vec<Key> {
        let mut changed = Vec::new();
        if read.answers.is_empty() {
            return changed;
        }
        for (index, (key, own)) in snapshot.objects.iter_mut().enumerate() {
            let merged = read.merged(index, own);
            // Two empty answers can hide a plain delete that only one replica has seen.
            let is_exact = !merged.entries.is_empty() || env.cx.view.is_linearizable(key.bucket);
            let agrees = |node| {
                let answer = read.answers.get(&node).map(|objects| &objects[index]);
                answer.or((node == env.me).then_some(&*own)).is_some_and(|object| {
                    object.dots().eq(merged.dots())
                        && (is_exact || object.ctx.dominates(&merged.ctx))
                })
            };
            if !env.quorums.is_quorum(self.ballot, agrees) && !planted(Bug::LogReadNotWrittenBack) {
                snapshot.unsettled.insert(key.clone());
            }
            let is_new = |dot: Dot| !own.ctx.covers(dot);
            if merged.dots().any(is_new) && env.cx.view.orders_writes(key) {
                changed.push(key.clone());
            }
            *own = merged;
        }
        changed
    }
}

/// Takes from the second read the versions that lose against the winner of the first.
fn add_older_versions(read: &MajorityRead, snapshot: &mut Snapshot) {
    for (index, (key, _)) in read.keys.iter().enumerate() {
        let object = snapshot.objects.get_mut(key).expect("the keys are those of the snapshot");
        let later = read.merged(index, object);
        let winner = object.winner().map(Entry::rank);
        let is_older = |it: &&Entry| !object.ctx.covers(it.dot) && Some(it.rank()) < winner;
        let older: Vec<Entry> = later.entries.iter().filter(is_older).cloned().collect();
        for entry in older {
            object.ctx.raise_to(entry.dot);
            object.entries.push(entry);
        }
        object.entries.sort_unstable_by_key(|entry| entry.dot);
        snapshot.later.insert(key.clone(), later);
    }
}
