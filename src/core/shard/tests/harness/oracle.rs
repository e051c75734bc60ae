//! The oracle: every key's exact history as plain sets of events. It records each write's causal
//! past and outcome, and derives the values that reads must return.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::causality::{Actor, Dot, Entry, Object};
use crate::hash::{Key, PartitionId};
use crate::shard::protocol::ReplicaItem;
use crate::shard::replica::Record;
use crate::shard::{ACCEPTOR_BUCKET, AcceptedEntry};

/// An event of one partition.
pub(crate) type Event = (PartitionId, Dot);

/// The outcome reported to a write's client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Open,
    Acknowledged { members: usize },
    Refused,
    Unknown,
}

#[derive(Clone, Debug)]
struct Minted {
    key: Key,
    value: Option<Bytes>,
    past: BTreeSet<Dot>,
}

#[derive(Clone, Debug)]
struct Written {
    /// `None` means all versions at the leader.
    seen: Option<BTreeSet<Dot>>,
    fate: Fate,
}

/// All events of a run.
#[derive(Debug, Default)]
pub(crate) struct Oracle {
    events: BTreeMap<Event, Minted>,
    /// The events that their leaders have lost. One exists again when a peer stores it.
    lost: BTreeMap<Event, Minted>,
    /// By value, which is unique.
    writes: BTreeMap<Bytes, Written>,
    acknowledged: BTreeMap<Key, BTreeMap<Dot, usize>>,
    /// By value, the writes that its context names singly. They stay if the leader cannot get them.
    pub(super) named_singly: BTreeMap<Bytes, Vec<Dot>>,
    /// The writes that replicas have voted for. One may replace a version that none of them held.
    voted: Vec<ReplicaItem>,
}

impl Oracle {
    /// A client is about to write `value`, having seen these events and their past.
    pub(crate) fn begin(&mut self, value: &Bytes, seen: Option<BTreeSet<Dot>>) {
        self.writes.insert(value.clone(), Written { seen, fate: Fate::Open });
    }

    /// A table was given a record: where its leader minted a dot, this is a new event.
    pub(crate) fn on_record(&mut self, record: &Record, actor: Actor) {
        self.on_log_record(record);
        for event in record.dots.iter().map(|&dot| (record.partition, dot)) {
            self.events.extend(self.lost.remove_entry(&event));
        }
        let Some(&dot) = record.dots.iter().find(|dot| dot.actor == actor) else { return };
        let event = (record.partition, dot);
        let value = record.object.entries.iter().find(|entry| entry.dot == dot);
        let value = value.map(|entry| entry.payload.clone());
        let mut past = self.closure(record.partition, record.removed.iter().copied());
        if let Some(write) = value.as_ref().and_then(|value| self.writes.get(value))
            && let Some(seen) = write.seen.clone()
        {
            let singles = value.as_ref().and_then(|value| self.named_singly.get(value));
            let covered =
                seen.iter().copied().filter(|dot| singles.is_none_or(|it| !it.contains(dot)));
            past.extend(self.closure(record.partition, covered));
            let seen = self.closure(record.partition, seen.into_iter());
            let values: BTreeSet<_> =
                seen.iter().filter_map(|&dot| self.value(record.partition, dot)).collect();
            // A client that saw one attempt of a request has seen them all.
            let is_attempt = |dot: Dot| {
                self.value(record.partition, dot).is_some_and(|value| values.contains(value))
            };
            // A version that another write had already replaced is no loss either.
            let is_harmless = |dot: &Dot| {
                seen.contains(dot)
                    || is_attempt(*dot)
                    || self.may_be_replaced(record.partition, *dot)
            };
            let unseen: Vec<Dot> =
                record.removed.iter().copied().filter(|dot| !is_harmless(dot)).collect();
            assert!(unseen.is_empty(), "{dot} replaced {unseen:?}, which its writer had not seen");
        }
        let minted = Minted { key: record.key.clone(), value, past };
        let before = self.events.insert(event, minted);
        assert!(before.is_none(), "{dot} was minted twice in {:?}", record.partition);
    }

    /// A write of the log is an event once a replica applies it. It replaces what it covers.
    fn on_log_record(&mut self, record: &Record) {
        let Record { partition, key, object, .. } = record;
        if key.bucket == ACCEPTOR_BUCKET
            && let Some(vote) = AcceptedEntry::of(record)
        {
            self.voted.extend(vote.items.iter().cloned());
        }
        for &dot in record.dots.iter().filter(|dot| dot.actor.is_log()) {
            let value = object.entries.iter().find(|it| it.dot == dot).map(|it| it.payload.clone());
            let past = self.closure(*partition, record.removed.iter().copied());
            let minted = Minted { key: key.clone(), value, past: BTreeSet::new() };
            let known = self.events.entry((*partition, dot)).or_insert(minted);
            if record.dots.len() == 1 {
                known.past.extend(past);
            } else {
                // One of the record's writes replaced these, and a lone replica stores no vote.
                let object = Object { ctx: past.into_iter().collect(), ..object.clone() };
                self.voted.push(ReplicaItem {
                    dots: vec![dot],
                    ..ReplicaItem::of_state(key.clone(), object)
                });
            }
        }
    }

    /// Forgets the event of a record that a crash lost before it was durable, unless it
    /// `is_elsewhere`.
    pub(crate) fn on_lost(&mut self, record: &Record, actor: Actor, is_elsewhere: bool) {
        for &dot in record.dots.iter().filter(|dot| dot.actor == actor) {
            if !is_elsewhere {
                self.lost.extend(self.events.remove_entry(&(record.partition, dot)));
            }
            let acknowledged = self.acknowledged.get(&record.key);
            assert!(
                acknowledged.is_none_or(|dots| !dots.contains_key(&dot)),
                "{dot} was acknowledged before it was durable"
            );
        }
    }

    /// The dots that wrote a value: one for each attempt.
    pub(crate) fn dots_of(&self, value: &Bytes) -> impl Iterator<Item = Dot> {
        let attempts = self.events.iter().filter(move |(_, it)| it.value.as_ref() == Some(value));
        attempts.map(|((_, dot), _)| *dot)
    }

    /// Records the outcome reported to a client.
    pub(crate) fn record_reply(
        &mut self,
        key: &Key,
        value: Option<&Bytes>,
        fate: Fate,
        dot: Option<Dot>,
    ) {
        if let Some(write) = value.and_then(|value| self.writes.get_mut(value)) {
            write.fate = fate;
        }
        if let (Fate::Acknowledged { members }, Some(dot)) = (fate, dot) {
            self.acknowledged.entry(key.clone()).or_default().insert(dot, members);
        }
    }

    /// Waives a key's acknowledged writes after its last copy was destroyed.
    pub(crate) fn excuse(&mut self, key: &Key) {
        self.acknowledged.remove(key);
    }

    /// The acknowledged events whose write quorum intersects every read of `members` out of
    /// `replica_set` replicas.
    pub(crate) fn visible(&self, key: &Key, replica_set: usize, members: usize) -> BTreeSet<Dot> {
        let acknowledged = self.acknowledged.get(key).into_iter().flatten();
        acknowledged
            .filter(|&(_, &written)| written + members > replica_set)
            .map(|(&dot, _)| dot)
            .collect()
    }

    /// Stops expecting reads to show the writes so far, because they may expire.
    pub(crate) fn forget_acknowledged(&mut self) {
        self.acknowledged.clear();
    }

    /// A read that began when `visible` was acknowledged showed `siblings`.
    pub(crate) fn check_read(
        &self,
        partition: PartitionId,
        siblings: &[Entry],
        visible: &BTreeSet<Dot>,
        of_all: bool,
        whole: &str,
    ) {
        let shown: BTreeSet<Dot> = siblings.iter().map(|entry| entry.dot).collect();
        for &dot in &shown {
            let Some(event) = self.events.get(&(partition, dot)) else {
                panic!("{dot} was shown, which nobody minted or a crash took: {whole}");
            };
            // A token covers the versions read, not their past. Until the leader receives the
            // middle write of a chain, it shows the first and third as siblings.
            for other in shown.iter().filter(|_| of_all) {
                assert!(!event.past.contains(other), "{other} is in the past of {dot}: {whole}");
            }
        }
        for acknowledged in visible {
            let event = &self.events[&(partition, *acknowledged)];
            for dot in &shown {
                assert!(
                    !event.past.contains(dot),
                    "{dot} came back: {acknowledged} had replaced it before: {whole}"
                );
            }
            if event.value.is_some() && !shown.contains(acknowledged) {
                // A write that replaces one attempt of a request may be meant to replace the others
                // too.
                let attempts = self.events.iter().filter(|(_, other)| other.value == event.value);
                let replaced = attempts
                    .map(|((_, dot), _)| *dot)
                    .any(|dot| self.may_be_replaced(partition, dot));
                let twin =
                    siblings.iter().any(|entry| Some(&entry.payload) == event.value.as_ref());
                assert!(replaced || twin, "{acknowledged} was acknowledged and is lost: {whole}");
            }
        }
    }

    /// After convergence, a read must return exactly the values that were not replaced.
    pub(crate) fn check_converged(&self, key: &Key, partition: PartitionId, siblings: &[Entry]) {
        let shown: BTreeSet<&Bytes> = siblings.iter().map(|entry| &entry.payload).collect();
        assert_eq!(shown.len(), siblings.len(), "a retry shows twice: {siblings:?}");
        let mut twins: BTreeMap<&Bytes, (usize, usize)> = BTreeMap::new();
        for (&(_, dot), event) in self.events.iter().filter(|(_, event)| event.key == *key) {
            if let Some(value) = &event.value {
                let (all, live) = twins.entry(value).or_default();
                *all += 1;
                *live += usize::from(!self.is_replaced(partition, dot));
            }
        }
        for (value, &(all, live)) in &twins {
            // Retries that became several events count as one; one of them may be known alone.
            let may_be_gone =
                live < all || self.dots_of(value).any(|dot| self.may_be_replaced(partition, dot));
            assert!(may_be_gone || shown.contains(*value), "{value:?} is lost; shown: {shown:?}");
            assert!(live > 0 || !shown.contains(*value), "{value:?} came back: {shown:?}");
        }
        for value in shown {
            let write = self.writes.get(value).expect("what is read was written");
            assert_ne!(write.fate, Fate::Refused, "{value:?} was refused, and yet it is there");
            assert!(twins.contains_key(value), "{value:?} belongs to another key");
        }
    }

    /// Every event of a key, for a message of failure.
    pub(crate) fn trace(&self, key: &Key) -> String {
        let events = self.events.iter().filter(|(_, minted)| minted.key == *key);
        let lines = events.map(|((_, dot), minted)| {
            let fate = minted.value.as_ref().and_then(|value| self.writes.get(value));
            format!("\n  {dot} = {:?} after {:?}: {fate:?}", minted.value, minted.past)
        });
        lines.collect()
    }

    /// Checks that no refused write minted a dot.
    pub(crate) fn check_refusals(&self) {
        for (event, minted) in &self.events {
            let write = minted.value.as_ref().and_then(|value| self.writes.get(value));
            let refused = write.is_some_and(|write| write.fate == Fate::Refused);
            assert!(!refused, "{event:?} was minted for a write that was refused");
        }
    }

    fn value(&self, partition: PartitionId, dot: Dot) -> Option<&Bytes> {
        self.events.get(&(partition, dot))?.value.as_ref()
    }

    fn is_replaced(&self, partition: PartitionId, dot: Dot) -> bool {
        self.events.iter().any(|(event, minted)| event.0 == partition && minted.past.contains(&dot))
    }

    /// The same, or a write of the log that was applied had read this version.
    fn may_be_replaced(&self, partition: PartitionId, dot: Dot) -> bool {
        let replaces = |item: &ReplicaItem| {
            let is_event = |dot: &Dot| {
                self.events.get(&(partition, *dot)).is_some_and(|it| it.key == item.key)
            };
            is_event(&dot) && item.dots.iter().any(is_event) && item.object.supersedes(dot)
        };
        self.is_replaced(partition, dot) || self.voted.iter().any(replaces)
    }

    fn closure(&self, partition: PartitionId, dots: impl Iterator<Item = Dot>) -> BTreeSet<Dot> {
        let mut closure = BTreeSet::new();
        for dot in dots {
            closure.insert(dot);
            if let Some(event) = self.events.get(&(partition, dot)) {
                closure.extend(&event.past);
            }
        }
        closure
    }
}
