//! Deletes the keys of partitions that this node no longer owns, a slice at a time.
//!
//! The WAL keeps a partition's clock for ever, and a clock without its keys says that they were
//! deleted. That is harmless only if every later source of the partition knows those events too. So
//! nothing is deleted until every current owner's clock covers the one stored here. Owners without
//! room are excused (`coverage.rs`). To make up for that, a node that regains the partition copies
//! it from every holder, unless fewer holders together know all that its WAL claims.
//!
//! Each deletion appends a tombstone, and only a compaction frees space. So a purge stays within
//! the headroom of the disk, and advances as compactions restore that.
//!
//! This node's own events are exempt. The handover took its writes to the owners.
//! What it minted as a mere holder of the partition names no value, and may reach nobody. The same
//! holds for what other former holders minted, so events that no owner knows are waived too. A
//! record with the value of such an event is kept and sent to the owners, and the wait begins
//! again. It may be the last copy of a write that arrived after the handover.
//!
//! A value that reached an owner only during the wait is sent before it is deleted. It may have
//! come there from a replica that had lost the record of what it replaced.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::coverage::{Coverage, OwnerClock};
use super::handover::ASKED_MAX;
use super::{Ring, handover};
use crate::api::CHUNK_BUCKET;
use crate::causality::{Dot, NodeId, Object, PartitionClock, fill};
use crate::hash::{BucketId, Key, PartitionId};
use crate::limits::UNDURABLE_BYTES_MAX;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Reader, Selection, Walk};
use crate::shard::protocol::{HINT_BUCKET, ReplicaItem, TOKEN_TOMBSTONE_BUCKET};
use crate::shard::replica::{Lookup, Record, has_records};
use crate::shard::replication::{Ownership, anti_entropy};
use crate::time::Mono;

/// Records that are read at a time.
const WINDOW: usize = 128;
/// Records in one round, so that requests do not wait long.
const ROUND_RECORDS_MAX: usize = 32 * WINDOW;
/// The pause after a purge that had to keep a record, in milliseconds.
const RESTART_MS: u64 = 5_000;
/// The headroom that a window of tombstones needs, in bytes.
const WINDOW_BYTES: usize = WINDOW * 256;
/// The time between two windows without headroom, in milliseconds. A purge cannot stop altogether,
/// because there may be nothing to compact yet.
const CRAMPED_PAUSE_MS: u64 = 1_000;

/// The partitions that a shard stores and does not own.
#[derive(Debug, Default)]
pub(super) struct Purges {
    leftovers: BTreeMap<PartitionId, Leftover>,
    /// Whether the table has been searched for leftovers in this ring epoch.
    is_listed: bool,
    current: Option<Purge>,
    /// Records that may still be read in this round.
    budget: usize,
    /// When the next window may be read although the disk has no headroom.
    cramped_until: Mono,
}

/// A partition that waits until its owners know what is stored here.
#[derive(Debug)]
struct Leftover {
    /// The events stored here, apart from this node's own.
    stored: PartitionClock,
    /// Which owners have the events of `stored`, apart from the waived ones.
    coverage: Coverage,
    /// The owners that have sent a clock.
    answered: BTreeSet<NodeId>,
    /// The stored events that were in every clock of an owner with room.
    settled: PartitionClock,
    /// The whole clock, if this process gave the partition up while it was Ready.
    last_clock: Option<PartitionClock>,
}

impl Leftover {
    fn of(stored: PartitionClock, last_clock: Option<PartitionClock>) -> Self {
        let coverage = Coverage::of(stored.clone());
        Self { settled: stored.clone(), stored, coverage, answered: BTreeSet::new(), last_clock }
    }

    fn on_clock(&mut self, owner: OwnerClock<'_>, owners: usize) {
        let coverage = &mut self.coverage;
        self.answered.insert(owner.node);
        coverage.known.join(owner.clock);
        if !owner.is_full {
            self.settled = self.settled.common(owner.clock);
        }
        if self.answered.len() >= owners && coverage.known.lacks(&coverage.goal) > 0 {
            sometimes!("an old owner knew events that no owner knew");
            coverage.goal = self.stored.common(&coverage.known);
        }
        coverage.on_clock(owner);
    }

    /// Whether the owners may lack one of an object's values.
    fn needs(&self, object: &Object) -> bool {
        object.dots().any(|dot| self.stored.contains(dot) && !self.coverage.goal.contains(dot))
    }

    /// Whether an owner has lacked one of an object's values since the wait began.
    fn is_late(&self, object: &Object) -> bool {
        object.dots().any(|dot| self.stored.contains(dot) && !self.settled.contains(dot))
    }

    /// A record as the owners can merge it. Only the log spreads its own writes.
    fn item(&self, key: Key, object: Object) -> Option<ReplicaItem> {
        let is_plain = |dot: Dot| !dot.actor.is_log() || self.coverage.goal.contains(dot);
        let may_send = (!key.bucket.is_internal() || key.bucket == CHUNK_BUCKET)
            && object.dots().all(is_plain);
        let whole = match &self.last_clock {
            Some(clock) => fill(object, clock),
            // The owners have these values, so even a part of the context can only help.
            None if !self.needs(&object) && object.dots().all(|dot| object.ctx.covers(dot)) => {
                object
            }
            None => return None,
        };
        may_send.then(|| ReplicaItem::of_state(key, whole))
    }

    /// Waits for all the stored events again.
    fn restart(&mut self, now: Mono) {
        let new = Self::of(std::mem::take(&mut self.stored), self.last_clock.take());
        *self = Self { settled: std::mem::take(&mut self.settled), ..new };
        self.coverage.ask_at = now.plus_ms(RESTART_MS);
    }
}

/// The deletion of one partition.
#[derive(Debug)]
struct Purge {
    partition: PartitionId,
    walk: Walk,
    /// Whether a record was kept because the owners may lack its value.
    has_kept: bool,
}

impl Purges {
    pub(super) fn len(&self) -> usize {
        self.leftovers.len()
    }

    /// Takes in the clock of one of a partition's `owners`.
    pub(super) fn on_clock(&mut self, id: PartitionId, owner: OwnerClock<'_>, owners: usize) {
        if let Some(leftover) = self.leftovers.get_mut(&id) {
            leftover.on_clock(owner, owners);
        }
    }
}

/// Whether the disk can take another window of tombstones, if every shard writes as much.
fn has_headroom(cx: &Context<'_>) -> bool {
    let needed = (cx.table.undurable_bytes() + WINDOW_BYTES) * usize::from(cx.partitions.shards());
    cx.table.headroom().is_none_or(|bytes| bytes >= needed)
}

impl Ring {
    pub(super) fn advance_purges(&mut self, cx: &mut Context<'_>, ownership: &Ownership) {
        let Some(view) = cx.view.get() else { return };
        let Some(layout) = view.layout.as_deref().filter(|layout| layout.ring_epoch() > 0) else {
            return;
        };
        if !std::mem::replace(&mut self.purges.is_listed, true) {
            for id in layout.partition_ids().filter(|&id| cx.partitions.belongs_here(id)) {
                let mut is_given_up = cx.partitions.owned(id).is_none();
                if planted(Bug::DroppedTooEarly) {
                    is_given_up |=
                        cx.view.joint_replicas(id).is_some_and(|set| !set.contains(&view.me));
                }
                if is_given_up && has_records(cx.table, id.tokens(layout.partitions)) {
                    let stored = ownership.stored_clock(id).without_node(view.me.tag());
                    self.purges
                        .leftovers
                        .insert(id, Leftover::of(stored, ownership.last_clocks.get(&id).cloned()));
                }
            }
        }
        let mut due = Vec::new();
        for (&id, Leftover { coverage, .. }) in &mut self.purges.leftovers {
            if due.len() < ASKED_MAX {
                let nodes = coverage.take_due(cx.view.replicas(id), cx.now.mono);
                due.extend((!nodes.is_empty()).then_some((id, nodes)));
            }
        }
        for (id, nodes) in due {
            handover::ask_for_clocks(cx, id, nodes);
        }
        self.purges.budget = ROUND_RECORDS_MAX;
        self.continue_purge(cx);
    }

    /// Deletes records that had to be read first, because only a record knows its key.
    pub(crate) fn on_fetched(&mut self, cx: &mut Context<'_>) {
        self.delete_leftovers(cx);
        self.continue_purge(cx);
    }

    fn continue_purge(&mut self, cx: &mut Context<'_>) {
        let Some(layout) = cx.view.get().and_then(|view| view.layout.clone()) else { return };
        loop {
            let purges = &mut self.purges;
            if purges.current.is_none() {
                let mut leftovers = purges.leftovers.iter();
                let covered = leftovers
                    .find(|(id, leftover)| leftover.coverage.is_on_all(cx.view.replicas(**id)));
                let Some((&partition, _)) = covered else { return };
                let everything = Selection { bucket: None, values: true };
                let walk = Walk::new(partition.tokens(layout.partitions), everything);
                purges.current = Some(Purge { partition, walk, has_kept: false });
            }
            let Some(purge) = purges.current.as_mut() else { return };
            let is_busy = cx.table.undurable_bytes() > UNDURABLE_BYTES_MAX / 2;
            if !cx.loader.awaited(Reader::RingPurge).is_empty() || purges.budget == 0 || is_busy {
                return self.touch();
            }
            if purge.walk.position().is_none() {
                if !purge.has_kept {
                    sometimes!("an old owner deleted a partition");
                    purges.leftovers.remove(&purge.partition);
                } else if let Some(leftover) = purges.leftovers.get_mut(&purge.partition) {
                    leftover.restart(cx.now.mono);
                }
                purges.current = None;
                self.touch();
                continue;
            }
            if !has_headroom(cx) {
                if cx.now.mono < purges.cramped_until {
                    return self.touch();
                }
                purges.cramped_until = cx.now.mono.plus_ms(CRAMPED_PAUSE_MS);
            }
            self.delete_leftovers(cx);
        }
    }

    /// Deletes the next window of records, or starts to read it.
    fn delete_leftovers(&mut self, cx: &mut Context<'_>) {
        let Purges { current: Some(purge), leftovers, budget, .. } = &mut self.purges else {
            return;
        };
        let leftover = leftovers.get(&purge.partition).expect("a purge ends before its leftover");
        let (mut found, mut corrupt) = (Vec::new(), BTreeSet::new());
        let wanted = |bucket: BucketId, _: &[u8]| bucket != HINT_BUCKET;
        let examined = purge.walk.step(cx, Reader::RingPurge, WINDOW, &wanted, &mut found);
        *budget = budget.saturating_sub(examined.max(1));
        for (key, lookup) in found {
            let Lookup::Found(object) = lookup else {
                corrupt.insert(key.token);
                continue;
            };
            let is_needed = leftover.needs(&object);
            if is_needed || leftover.is_late(&object) {
                let items = leftover.item(key.clone(), object);
                let (partition, newest) = (purge.partition, cx.partitions.newest);
                anti_entropy::send_to_holders(cx, partition, newest, items.as_slice());
            }
            if is_needed {
                purge.has_kept = true;
                continue;
            }
            let record = Record::without_event(key, purge.partition, Object::default());
            cx.partitions.store_local(cx.table, record);
        }
        for token in corrupt.into_iter().filter(|_| !purge.has_kept) {
            let key = Key::at(token, TOKEN_TOMBSTONE_BUCKET, Bytes::new());
            let record = Record::without_event(key, purge.partition, Object::default());
            cx.partitions.store_local(cx.table, record);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::{Actor, Entry, NodeTag};
    use crate::time::Hlc;

    fn clock(runs: &[(u64, u64)]) -> PartitionClock {
        let mut clock = PartitionClock::new();
        for &(actor, last) in runs {
            clock.add_run(Actor(actor), 1..=last);
        }
        clock
    }

    fn with_room(node: NodeId, clock: &PartitionClock) -> OwnerClock<'_> {
        OwnerClock { node, clock, is_full: false }
    }

    fn value(actor: u64, seq: u64) -> Object {
        let entry = Entry::register(Dot { actor: Actor(actor), seq }, Hlc::default(), Bytes::new());
        Object { entries: vec![entry], ..Object::default() }
    }

    #[test]
    fn a_kept_value_is_sent_only_with_its_whole_context_and_never_for_the_log() {
        let [plain, other] = [1, 2].map(|tag| Actor::new(NodeTag(tag), 1).0);
        let stored = clock(&[(plain, 5), (other, 3)]);
        let item = |last_clock, actor| {
            Leftover::of(stored.clone(), last_clock).item(Key::plain("k"), value(actor, 5))
        };
        assert_eq!(item(Some(stored.clone()), plain).unwrap().object.ctx, stored.bases());
        assert_eq!(item(Some(stored.clone()), Actor::of_log(1).0), None);
        assert_eq!(item(None, plain), None);
    }

    #[test]
    fn only_events_that_no_owner_knows_are_waived_and_their_values_are_kept() {
        let (first, second) = (NodeId([1; 16]), NodeId([2; 16]));
        let mut leftover = Leftover::of(clock(&[(1, 5), (2, 1)]), None);
        leftover.on_clock(with_room(first, &clock(&[(1, 4)])), 2);
        leftover.on_clock(with_room(second, &clock(&[(1, 5)])), 2);
        leftover.on_clock(with_room(first, &clock(&[(1, 4)])), 2);
        assert_eq!(leftover.coverage.covered_by, [second].into());
        leftover.on_clock(with_room(first, &clock(&[(1, 5)])), 2);
        assert_eq!(leftover.coverage.covered_by.len(), 2);
        assert!(leftover.needs(&value(2, 1)) && !leftover.needs(&value(1, 5)));

        leftover.restart(Mono(0));
        leftover.on_clock(with_room(first, &clock(&[(1, 5)])), 2);
        assert!(leftover.coverage.covered_by.is_empty());
    }
}
