//! One replica of one partition: its clock, and how it applies local and replicated writes.
//!
//! Invariants: the clock gains a dot in the same step that puts the object reflecting it (I1), so
//! clocks are folds over the WAL. Each dot is minted once: the actor is new at every start, and its
//! sequence number only grows (I2).

pub(crate) mod chunk_owners;
mod compared_range;
mod convergent;
pub(crate) mod dot_log;
pub(crate) mod doubt;
pub(crate) mod dropped;
mod expired;
pub(crate) mod expiry;
#[cfg(test)]
mod expiry_model;
mod guard;
pub(crate) mod invariants;
#[cfg(test)]
mod laws;
pub(crate) mod locks;
pub(crate) mod member_counts;
pub(crate) mod open_rounds;
pub(crate) mod owned;
pub(crate) mod recent;
mod removals;
mod renew;
mod retry_markers;
#[cfg(test)]
mod retry_model;
pub(crate) mod schedule;
pub(crate) mod stability;
mod state;
pub(crate) mod stream;
mod stripped;
mod successor;
mod tentative;
#[cfg(test)]
mod tests;
pub(crate) mod undo;
pub(crate) mod write;

use std::collections::{BTreeMap, BTreeSet};

use smallvec::SmallVec;

use super::charged::tree_bytes;
use super::{Condition, Duty, Record, Table};
use crate::api::Cause;
use crate::bounds::Bound;
use crate::causality::{
    Actor, Dot, Dots, Entry, NodeId, NodeTag, Object, PartitionClock, VersionVector, fill,
    reconcile, strip,
};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::protocol::{REFUSED_BUCKET, ReplicaItem, Seq, Witness};
use compared_range::Comparison;
use dot_log::DotLog;
use doubt::Doubt;
use dropped::DroppedHeads;
use expiry::Horizon;
use locks::Locks;
use open_rounds::OpenRounds;
use removals::{Merge, purge_needs_event};
use retry_markers::RetryMarkers;
use stability::Stability;
pub(crate) use state::State;
use state::{Disputes, drop_what_the_log_has_read};
use stripped::Stripped;
use tentative::TentativeWrites;
use undo::UndoLog;
pub(crate) use write::{Minted, Seen, Write, WriteEffect};

/// The replica of one partition.
#[derive(Debug, Default)]
pub(crate) struct Partition {
    id: PartitionId,
    clock: PartitionClock,
    state: State,
    /// The node has just started and has not finished checking its disk for a rollback.
    is_checking_rollback: bool,
    actor: Option<Actor>,
    /// The number of the last dot minted under `actor`.
    minted: u64,
    /// The newest put when events last left the dot log because all other replicas had them. A
    /// session may forget them only once this put is durable: until then, this replica can lose
    /// them.
    settled_at: Seq,
    /// The partition's newest put. It must be durable before the whole clock is reported.
    newest: Seq,
    /// The newest put that adopted other replicas' clocks. It may be the only record of an event.
    adopted: Seq,
    /// The events that other replicas may lack.
    pub(crate) dot_log: DotLog,
    /// The garbage collection state of retry markers.
    pub(crate) retries: RetryMarkers,
    pub(crate) stability: Stability,
    /// Set during a key-by-key comparison with other replicas.
    pub(crate) comparison: Option<Box<Comparison>>,
    /// Tombstones and long contexts, indexed by one of their dots; they can be collected once the
    /// clock covers it. Grouped by actor, because some actor's event may be lost for good.
    garbage: BTreeMap<Actor, BTreeSet<(u64, Token)>>,
    pub(crate) stripped: Stripped,
    pub(crate) disputes: Disputes,
    /// The departed members whose actors this replica retires (`ring/departures.rs`).
    pub(crate) departed: Vec<NodeTag>,
    /// A write that this replica had no room for, and a node that has the write.
    pub(crate) missed: Option<(Dot, NodeId)>,
    /// The writes that the log may have acknowledged without this replica having applied them.
    pub(crate) doubt: Doubt,
    open_rounds: OpenRounds,
    pub(crate) locks: Locks,
    pub(crate) tentative: TentativeWrites,
    pub(crate) dropped: DroppedHeads,
    pub(crate) undo: UndoLog,
    /// How often each bucket was written since the shard took the partition over, for cuts.
    writes: SmallVec<[(BucketId, u32); 2]>,
    /// The ring epoch in which this shard took the partition over.
    pub(crate) since: u32,
}

impl Partition {
    /// A replica with this clock, which does not mint dots yet.
    pub(crate) fn new(
        id: PartitionId,
        clock: PartitionClock,
        state: State,
        dot_log: DotLog,
    ) -> Self {
        Self { id, clock, state, dot_log, ..Self::default() }
    }

    pub(crate) fn id(&self) -> PartitionId {
        self.id
    }

    /// Whether the replica's status allows a duty that depends on its data.
    #[inline(always)]
    pub(crate) fn may(&self, duty: Duty) -> bool {
        self.obstacle(duty).is_none()
    }

    /// The condition of the replica's data that forbids `duty`, if any.
    #[inline(always)]
    pub(crate) fn obstacle(&self, duty: Duty) -> Option<Condition> {
        for &condition in duty.rule().forbidden_by {
            let holds = match condition {
                Condition::Starting => self.is_checking_rollback,
                Condition::NoActor => self.actor.is_none(),
                Condition::Rebuilding => self.is_rebuilding(),
                Condition::Outdated => self.actor.is_some_and(|actor| self.clock.is_retired(actor)),
                Condition::DiskFull
                | Condition::MemoryFull
                | Condition::Stalled
                | Condition::SuspectClock
                | Condition::Stopping => {
                    unreachable!("the context knows the conditions of the node")
                }
            };
            if holds {
                return Some(condition);
            }
        }
        None
    }

    /// Whether the replica is rebuilding and past the rollback check, so that its surviving data is
    /// all it will have without help from others.
    pub(crate) fn has_lost_data(&self) -> bool {
        self.is_rebuilding() && !self.is_checking_rollback
    }

    /// Sets whether the node's rollback check is still running.
    pub(crate) fn set_checking_rollback(&mut self, is_checking_rollback: bool) {
        self.is_checking_rollback = is_checking_rollback;
    }

    /// Discards the clock after a disk rollback and starts rebuilding. The clock was correct once,
    /// but may be behind what this replica has since acknowledged. `dot_log` must be empty.
    pub(crate) fn forget(&mut self, dot_log: DotLog) {
        assert!(self.actor.is_none(), "nothing is minted during the rollback check");
        if !self.is_rebuilding() {
            self.state = State::default();
        }
        self.clock = PartitionClock::new();
        self.dot_log = dot_log;
    }

    /// Whether a context names a dot of this node that has not been minted yet, and so is forged.
    pub(crate) fn has_unminted_dots(&self, known: &VersionVector) -> bool {
        self.actor.is_some_and(|actor| {
            let mine = known.iter().filter(|(other, _)| other.tag() == actor.tag());
            let mut ahead =
                mine.filter(|&(other, seq)| other > actor || other == actor && seq > self.minted);
            ahead.next().is_some()
        })
    }

    /// The newest put of this partition.
    pub(crate) fn newest(&self) -> Seq {
        self.newest
    }

    /// The newest put that adopted other replicas' clocks.
    pub(crate) fn adopted(&self) -> Seq {
        self.adopted
    }

    /// The partition clock. [`Partition::newest`] must be durable before it is reported.
    pub(crate) fn clock(&self) -> &PartitionClock {
        &self.clock
    }

    /// The stability checks, with the clock that they follow.
    pub(crate) fn stability_checks(&mut self) -> (&mut Stability, &PartitionClock) {
        (&mut self.stability, &self.clock)
    }

    /// Fills the context of an object at `token`. Must be called in the step that read it (rule
    /// R1). A rebuilding replica fills from the siblings alone (rule R5) until its keys have been
    /// compared with other replicas.
    pub(crate) fn fill_context(&self, token: Token, stored: Object) -> Object {
        let object = match self.rebuild() {
            Some(rebuild) => rebuild.fill(token, stored),
            None => fill(stored, &self.clock),
        };
        self.compared(token, object)
    }

    /// Gives the index the dot of a plain value that was read in this step, so that replacing it
    /// needs no second read. The index lacks the dots of records that were recovered or rebuilt.
    pub(crate) fn index_if_plain(&self, table: &mut dyn Table, key: &Key, stored: &Object) {
        if let Some(dot) = stored.plain_sibling()
            && self.may(Duty::ServeReads)
            && !key.bucket.is_internal()
            && stored.ctx.iter().all(|(actor, seq)| seq <= self.clock.base_of(actor))
        {
            table.learn_plain_event(key, dot);
        }
    }

    /// Adds the context that a running key comparison has established for this token.
    fn compared(&self, token: Token, mut object: Object) -> Object {
        let compared = self.comparison.as_ref().and_then(|comparison| comparison.known_of(token));
        if let Some(known) = compared {
            object.ctx.join(known);
        }
        object
    }

    /// Counts a put, unless it only removes what no read shows.
    #[inline]
    fn count_write(&mut self, Record { key, cause, .. }: &Record) {
        if key.bucket.is_internal() || matches!(cause, Cause::Expiry | Cause::Notes) {
            return;
        }
        match self.writes.iter_mut().find(|(bucket, _)| *bucket == key.bucket) {
            Some((_, count)) => *count = count.wrapping_add(1),
            None => self.writes.push((key.bucket, 1)),
        }
    }

    /// A number that changes with every write to a bucket.
    pub(crate) fn writes_to(&self, bucket: BucketId) -> u32 {
        self.writes.iter().find(|(other, _)| *other == bucket).map_or(0, |&(_, count)| count)
    }

    /// Records that the replica at index `member` has exactly this replica's events.
    pub(crate) fn on_equal(&mut self, member: usize) {
        self.learn(member, &self.clock.clone());
        self.dot_log.mark_complete_for(member);
    }

    /// Records the clock of the replica at index `member`.
    pub(crate) fn learn(&mut self, member: usize, theirs: &PartitionClock) {
        let before = self.dot_log.event_count();
        self.dot_log.learn(member, theirs);
        if self.dot_log.event_count() < before {
            self.settled_at = self.newest;
        }
    }

    /// The session clocks for a read of `key`, and the put that must be durable before they are
    /// sent.
    pub(crate) fn witness(&self, key: &Key, seen: &PartitionClock) -> (Witness, Seq) {
        let known = if self.may(Duty::ServeReads) {
            self.clock.common(seen)
        } else {
            PartitionClock::new()
        };
        if let Some(unsettled) = self.dot_log.unsettled(key, seen) {
            return (Witness { known, unsettled }, self.settled_at);
        }
        // The dot log cannot single out this key's events, so the session takes the whole clock.
        let unsettled = self.clock.clone();
        (Witness { known, unsettled }, self.newest)
    }

    /// Adopts other replicas' clocks, after all keys have been merged with theirs.
    pub(crate) fn adopt(&mut self, known: &PartitionClock) {
        self.clock.join(known);
        self.dot_log.mark_incomplete();
        if self.is_rebuilding() {
            self.state = State::Ready;
        }
        self.locks.release(&self.clock, None);
    }

    /// Records the put that stored the whole clock.
    pub(crate) fn on_adopted(&mut self, seq: Seq) {
        self.adopted = seq;
        self.on_put(seq);
    }

    /// Records a put in this partition.
    pub(crate) fn on_put(&mut self, seq: Seq) {
        assert!(seq >= self.newest, "puts are numbered in their order");
        self.newest = seq;
    }

    /// Mints a dot and adds it to the clock. Its record must be put in the same step.
    pub(crate) fn next_dot(&mut self) -> Dot {
        let actor = self.actor.expect("nothing is minted before the epoch of the start is durable");
        self.minted += 1;
        let dot = Dot { actor, seq: self.minted };
        assert!(!self.clock.contains(dot), "a dot is minted once");
        self.clock.add(dot);
        dot
    }

    /// The item that replicates a change; call it in the step that made the change. Replaced dots
    /// are listed only if the change has no dot of its own. A replica that missed one of them gets
    /// it through anti-entropy, together with its request id.
    pub(crate) fn item(&self, record: &Record) -> ReplicaItem {
        let dots = if record.dots.is_empty() { &record.removed } else { &record.dots };
        let dots = dots.to_vec();
        let object = self.fill_context(record.key.token, record.object.clone());
        ReplicaItem { key: record.key.clone(), object, dots, stamp: record.stamp }
    }

    /// Merges an item from another replica. Returns `None` if neither object nor clock changes.
    ///
    /// `stored` is `None` if the record is corrupt. Nothing is then known about the key, so the
    /// object must not be filled: an empty object filled with the clock would claim that every
    /// sibling is gone and delete it on all replicas that still have it. A new `stamp` also counts
    /// as a change and must be stored.
    pub(crate) fn absorb(
        &mut self,
        stored: Option<Object>,
        item: ReplicaItem,
        is_new_stamp: bool,
    ) -> Option<Record> {
        let ReplicaItem { key, object, mut dots, stamp } = item;
        let is_corrupt = stored.is_none();
        let is_rebuilding = self.is_rebuilding();
        if let Some(stored) = stored.as_ref().filter(|_| !is_rebuilding) {
            self.stripped.note(key.token, stored);
        }
        let held = self.held_against(&key, stored, &object);
        let mut merged = reconcile(&held, &object);
        if planted(Bug::ReplicaOverwrites) {
            merged.clone_from(&object);
        }
        if is_rebuilding {
            drop_what_the_log_has_read(&mut merged);
            self.note_dispute(&key, [&held, &object, &merged]);
        }
        let is_revived = self.may(Duty::SpreadRemoval) && self.disputes.take_revived(&key);
        if object.ctx.has_retry_markers() {
            let new = merged.entries.iter().filter(|entry| !held.ctx.covers(entry.dot));
            let marked = new.filter_map(Entry::name).filter(|&name| object.ctx.get(name) != 0);
            marked.for_each(|name| self.retries.unsettle(key.token, name));
        }
        self.retries.strip(key.token, &mut merged.ctx);
        dots.extend(object.dots());
        let names_dots = !dots.is_empty();
        dots.retain(|&dot| !self.clock.contains(dot));
        dots.sort_unstable();
        dots.dedup();
        // A rebuilding replica serves nothing, so it ignores a change that only grows the context;
        // otherwise every read repair would write a record. During a key comparison the context
        // does matter, because the clocks that the replica is about to adopt do not cover all of
        // it.
        let is_news = if is_rebuilding && self.comparison.is_none() {
            merged.entries != held.entries
        } else {
            merged != held
        };
        if dots.is_empty() && !is_news && !is_corrupt && !is_new_stamp && !is_revived {
            sometimes!("a replicated write changed nothing");
            return None;
        }
        sometimes!("a replica merged siblings", merged.entries.len() > object.entries.len());
        sometimes!("a plain write was too old to win against the log", merged.has_outdated_write());
        sometimes!("a corrupt record was repaired from other replicas", is_corrupt);
        sometimes!("a rebuilding replica merged a write", !self.may(Duty::ServeReads));
        let removed = missing(&held, &merged);
        self.dropped.note(&key, &held.entries, &merged.entries);

        for &dot in &dots {
            self.clock.add(dot);
            if Some(dot.actor) == self.actor {
                // Another replica has a dot of this actor that this one lacks. That should be
                // impossible; if it happens, at least never reuse the number.
                self.minted = self.minted.max(dot.seq);
            }
        }
        let new_dots = names_dots.then_some(dots.as_slice());
        let merge = Merge { held: &held, sent: &object, merged: &merged, new_dots };
        if is_revived || merge.needs_event(&removed, &self.clock) {
            dots.extend(self.removal_event());
            dots.sort_unstable();
        }
        let object = if is_rebuilding { merged } else { strip(merged, &self.clock) };
        let stamp = stamp.filter(|_| is_new_stamp);
        let cause = Cause::Write;
        let dots = dots.into();
        Some(Record { key, partition: self.id, object, dots, removed, stamp, cause })
    }

    /// What this replica knows of a key, for a merge with another replica's `object`.
    fn held_against(&mut self, key: &Key, stored: Option<Object>, object: &Object) -> Object {
        match stored {
            Some(stored) if planted(Bug::ReceiveWithoutFill) => stored,
            Some(stored) if planted(Bug::ExpiryResurrected) && object.has_expiry() => stored,
            // A tombstone that has lost its context may not cover all that was deleted. If it
            // covers every version of the sender, the sender's context covers what those versions
            // had replaced.
            Some(stored)
                if stored.entries.is_empty()
                    && self.has_lost_context(key.token)
                    && !object.entries.is_empty()
                    && object.dots().all(|dot| stored.ctx.covers(dot)) =>
            {
                self.disputes.add([key.clone()]);
                self.compared(
                    key.token,
                    Object { entries: Vec::new(), ctx: object.dots().collect() },
                )
            }
            Some(stored) => self.fill_context(key.token, stored),
            None if planted(Bug::HealedByClock) => self.fill_context(key.token, Object::default()),
            None => Object::default(),
        }
    }

    /// The key's record without the values that had expired by a horizon, and without the context
    /// that the clock now covers; `None` if there is nothing to remove. The clock also covers the
    /// removed values, so other replicas cannot bring them back. A purge may mint a dot, so a
    /// record that removes a value must be put in the same step.
    pub(crate) fn purged(
        &mut self,
        key: Key,
        stored: &Object,
        horizon: &Horizon,
    ) -> Option<Record> {
        let (mut left, unix_ms) = (self.fill_context(key.token, stored.clone()), horizon.until_ms);
        if left.has_value() {
            left.hide_expired(unix_ms);
        }
        left.entries.retain(|entry| horizon.metadata.binary_search(&entry.dot).is_err());
        let removed = missing(stored, &left);
        let dropped = self.dropped.heads.len();
        self.dropped.note(&key, &stored.entries, &left.entries);
        self.dropped.has_expired |= self.dropped.heads.len() > dropped;
        self.retries.strip(key.token, &mut left.ctx);
        assert!(removed.iter().all(|&dot| left.ctx.covers(dot)), "a purged value stays covered");
        let object = strip(left, &self.clock);
        if removed.is_empty() && object.ctx.len() >= stored.ctx.len() {
            return None;
        }
        self.stripped.note(key.token, stored);
        sometimes!("an expired value was purged", !removed.is_empty());
        sometimes!(
            "a sibling outlived an expired one",
            !removed.is_empty() && !object.entries.is_empty()
        );
        let cause = if removed.is_empty() { Cause::Notes } else { Cause::Expiry };
        let needs_event = purge_needs_event(stored, &removed, unix_ms);
        let dots = needs_event.then(|| self.removal_event()).flatten().into_iter().collect();
        Some(Record { dots, removed, cause, ..Record::without_event(key, self.id, object) })
    }

    /// Tracks a stored record's retry markers, and the record itself if it is a tombstone or has a
    /// long context. Any other key loses its redundant context at its next write.
    #[inline(always)]
    pub(crate) fn track_garbage(&mut self, key: &Key, object: &Object) {
        if object.ctx.is_empty() {
            return;
        }
        self.retries.watch(key.token, &object.ctx);
        if !object.entries.is_empty() && !has_long_context(key, object)
            || key.bucket == REFUSED_BUCKET
        {
            return;
        }
        if let Some((actor, seq)) =
            object.ctx.iter().find(|&(actor, seq)| !Dot { actor, seq }.is_retry_marker())
        {
            self.garbage.entry(actor).or_default().insert((seq, key.token));
        }
    }

    /// Advances one round. Returns the tokens whose contexts may now shrink, because the clock has
    /// caught up or retry markers have settled.
    pub(crate) fn take_collectable(&mut self) -> Vec<Token> {
        if !self.may(Duty::Purge) || self.comparison.is_some() {
            return Vec::new();
        }
        if !self.locks.is_empty() {
            // The value of an intent arrives long after the round that it names.
            self.retries.postpone(|token, marker| {
                self.locks.is_unread
                    || self.locks.rounds(token).any(|round| round.is_named_by(marker))
            });
        }
        let mut settled = self.retries.on_round(&self.clock, self.dot_log.others);
        sometimes!("a retry marker was settled", !settled.is_empty());
        let clock = &self.clock;
        self.garbage.retain(|&actor, waiting| {
            let base = clock.base_of(actor);
            while waiting.first().is_some_and(|&(seq, _)| seq <= base) {
                settled.extend(waiting.pop_first().map(|(_, token)| token));
            }
            !waiting.is_empty()
        });
        settled
    }

    /// The memory of what it notes about keys for a rebuild or a later collection, in bytes.
    pub(super) fn noted_bytes(&self) -> usize {
        let garbage: usize = self.garbage.values().map(BTreeSet::len).sum();
        garbage * tree_bytes::<(u64, Token)>() + self.rebuild_bytes() + self.retries.memory_bytes()
    }

    /// The actor that mints here, and the number of its last dot.
    pub(crate) fn last_minted(&self) -> (Option<Actor>, u64) {
        (self.actor, self.minted)
    }

    /// Goes on after the last dot that this process minted when it owned the partition before.
    pub(crate) fn resume_minting(&mut self, last: (Option<Actor>, u64)) {
        (self.actor, self.minted) = last;
        self.tentative.unconfirmed_upto = self.minted;
    }

    /// Mints under `actor` from now on.
    pub(crate) fn open(&mut self, actor: Option<Actor>) {
        if self.actor != actor {
            self.actor = actor;
            self.minted = actor.map_or(0, |actor| self.clock.base_of(actor));
            if planted(Bug::ActorKept) {
                let highest = actor.map_or(0, |actor| self.clock.highest_of(actor));
                self.minted = highest + 1_000_000;
            }
        }
    }
}

/// Whether a value is worth rewriting without its context. A key that a rebuild has to merge is
/// stored with the whole clock, which has an entry for every node that has ever written here.
fn has_long_context(key: &Key, object: &Object) -> bool {
    // An entry takes ten bytes or more, so the context then adds a quarter to the value.
    const VALUE_BYTES_PER_ENTRY: usize = 40;
    let entries = object.ctx.len();
    entries > Bound::ContextEntries.count()
        && !key.bucket.is_internal()
        && object.entries.iter().map(Entry::bytes).sum::<usize>() < entries * VALUE_BYTES_PER_ENTRY
}

/// The dots of `before` that `after` does not hold.
fn missing(before: &Object, after: &Object) -> Dots {
    before
        .dots()
        .filter(|dot| after.entries.binary_search_by_key(dot, |entry| entry.dot).is_err())
        .collect()
}
