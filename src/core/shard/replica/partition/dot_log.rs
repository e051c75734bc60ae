//! The dot log: maps each recent event of a partition to its key, for as long as a replica may lack
//! it.
//!
//! A clock shows which events another replica lacks; this log says which keys to send. An event is
//! dropped once every replica is known to have it, or earlier (oldest first) if the log is full.
//! The log then cannot name every missing event, and anti-entropy falls back to comparing keys. So
//! dropping an event too early costs time but never data.
//!
//! Each log has an equal share of the node's budget, and a busy one borrows what the other logs of
//! its shard leave unused. When they need the room, it is returned in the next anti-entropy round.
//! Room is counted in slots. An event takes one, and more if its key is long.
//!
//! Source: the "dot-key map" of Goncalves et al., "DottedDB", SRDS 2017.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use smallvec::SmallVec;

use crate::causality::{Dot, NodeId, PartitionClock, VersionVector};
use crate::hash::{BucketId, Key, Token};
use crate::limits::{DOT_LOG_BORROWED_MAX, REPLICA_SET_MAX};
use crate::marks::sometimes;
use crate::shard::protocol::Stamp;
use crate::shard::replica::{ChargedQueue, HeapBytes, Meter, Record, WriteIdentity};

/// A bitmap over a replica set; bit 0 is the first replica.
pub(crate) type ReplicaMask = u32;

/// Anti-entropy rounds (half a second each) for which a coordinator-generated request id is still
/// sent with its write.
const FORWARDED_ID_ROUNDS: u32 = 120;
/// An event takes one more slot for each so many bytes of its key.
const SLOT_BYTES: usize = 96;

/// The recent events of one partition, in the order in which this replica received them.
#[derive(Debug, Default)]
pub(crate) struct DotLog {
    events: ChargedQueue<Event>,
    /// The slots that the events take.
    slots: usize,
    /// The other replicas. If there are none, nothing is logged.
    pub(crate) others: ReplicaMask,
    /// This log's share: the number of slots that it can fill without borrowing.
    max: usize,
    /// Replicas that may lack events missing from this log: those from before startup, and those
    /// evicted early.
    incomplete_for: ReplicaMask,
    /// The events that some other replica is known to have on disk.
    pub(crate) elsewhere: VersionVector,
    /// The tokens that a content repair watches. One is removed as soon as it may have changed.
    pub(crate) unchanged: BTreeSet<Token>,
}

#[derive(Debug)]
struct Event {
    dot: Dot,
    key: OwnedKey,
    /// The write's idempotency record, if it has a request id.
    stamp: Option<Box<Stamp>>,
    /// The anti-entropy round in which the event arrived.
    round: u32,
    /// The replicas known to have the event.
    known_by: ReplicaMask,
}

/// An owned copy of a key, since the original may be a slice that pins a whole request. Short keys
/// are stored inline.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct OwnedKey {
    token: Token,
    bucket: BucketId,
    bytes: SmallVec<[u8; 24]>,
    mark: u64,
}

/// The logged events that another replica lacks.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Missing {
    /// The changes to send.
    pub(crate) changes: Vec<Change>,
    /// Number of logged events that the replica lacks, including those that may still be in flight.
    pub(crate) logged: u64,
    pub(crate) in_flight: u64,
}

/// Events that changed one key, grouped as far as one `Replicate` item can carry them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    /// The changed key.
    pub(crate) key: Key,
    /// The events.
    pub(crate) dots: Vec<Dot>,
    /// The idempotency record of one of the events.
    pub(crate) stamp: Option<Stamp>,
}

impl DotLog {
    /// An empty log for a partition with this replica set, which includes `me`.
    pub(crate) fn new(replica_set: &[NodeId], me: NodeId, max: usize) -> Self {
        let others = (0..).zip(replica_set).filter(|(_, node)| **node != me);
        let others = others.fold(0, |replicas, (replica, _)| replicas | bit(replica));
        Self { others, max, ..Self::default() }
    }

    /// Switches to a new list of holders, and forgets which events the holders are known to have.
    pub(crate) fn renumber(&mut self, holders: &[NodeId], me: NodeId) {
        self.others = Self::new(holders, me, self.max).others;
        (self.incomplete_for, self.elsewhere) = (self.others, VersionVector::new());
        self.events.retain_mut(|event| {
            event.known_by = 0;
            true
        });
        if self.others == 0 {
            self.events = ChargedQueue::default();
            self.slots = 0;
        }
    }

    /// The requests behind the logged events.
    pub(crate) fn stamps(&self) -> impl Iterator<Item = (Token, Stamp)> {
        self.events.iter().filter_map(|event| Some((event.key.token, *event.stamp.as_deref()?)))
    }

    /// Records that this replica has events that are not in the log.
    pub(crate) fn mark_incomplete(&mut self) {
        self.unchanged.clear();
        self.incomplete_for = self.others;
    }

    /// Records that the log contains every event that the replica at index `replica` lacks.
    pub(crate) fn mark_complete_for(&mut self, replica: usize) {
        self.incomplete_for &= !bit(replica);
    }

    /// Among a key's events and those that a session has seen, the ones that some replica may lack.
    /// `None` if the log is incomplete, or too long to search for every read.
    pub(crate) fn unsettled(&self, key: &Key, seen: &PartitionClock) -> Option<PartitionClock> {
        if self.incomplete_for != 0 || self.events.len() > self.max {
            return None;
        }
        let (key, mut unsettled) = (OwnedKey::of(key), PartitionClock::new());
        let matters = |event: &&Event| event.key == key || seen.contains(event.dot);
        self.events.iter().filter(matters).for_each(|event| unsettled.add(event.dot));
        Some(unsettled)
    }

    /// Logs the events of a record. They count against `spare`, the room that its shard has left.
    pub(crate) fn track(&mut self, meter: &Meter, record: &Record, round: u32, spare: &mut usize) {
        if !self.unchanged.is_empty() {
            self.unchanged.remove(&record.key.token);
        }
        if self.others == 0 || record.dots.is_empty() {
            return;
        }
        for &dot in &record.dots {
            let key = OwnedKey::of(&record.key);
            let stamp = record.stamp.filter(|stamp| stamp.dot == dot).map(Box::new);
            self.events.push_back(meter, Event { dot, key, stamp, round, known_by: 0 });
        }
        let added = record.dots.len() * slots(&record.key.bytes);
        self.slots += added;
        let lacking = added.saturating_sub(*spare);
        *spare = spare.saturating_sub(added);
        self.evict_down_to(
            (self.slots - lacking).min(self.max.saturating_add(DOT_LOG_BORROWED_MAX)),
        );
    }

    pub(crate) fn event_count(&self) -> usize {
        self.events.len()
    }

    /// The slots that this log fills, and its share of the budget.
    pub(crate) fn usage(&self) -> (usize, usize) {
        (self.slots, self.max)
    }

    /// Returns borrowed slots until `excess` are free, and subtracts their number from `excess`.
    pub(crate) fn give_back(&mut self, excess: &mut usize) {
        let before = self.slots;
        self.evict_down_to(before.saturating_sub(*excess));
        *excess = excess.saturating_sub(before - self.slots);
    }

    /// Evicts events until they fill at most `slots_max` slots, or only the log's share.
    fn evict_down_to(&mut self, slots_max: usize) {
        while self.slots > slots_max.max(self.max) {
            sometimes!("the dot log evicted events that a replica lacked");
            let evicted = self.events.pop_front().expect("the log exceeds its limit");
            self.slots -= slots(&evicted.key.bytes);
            self.incomplete_for |= self.others & !evicted.known_by;
        }
    }

    /// Records the clock of the replica at index `replica`, and drops events that all replicas
    /// have.
    pub(crate) fn learn(&mut self, replica: usize, clock: &PartitionClock) {
        let (replica, others) = (bit(replica), self.others);
        self.elsewhere.join(&clock.bases());
        self.events.retain_mut(|event| {
            if clock.contains(event.dot) {
                event.known_by |= replica;
            }
            let is_lacked = event.known_by & others != others;
            if !is_lacked {
                self.slots -= slots(&event.key.bytes);
            }
            is_lacked
        });
    }

    /// The logged events that a replica with this clock lacks. Events newer than round `settled`
    /// are counted but not sent, because they are probably in flight.
    pub(crate) fn missing(&self, clock: &PartitionClock, settled: u32) -> Missing {
        self.missing_up_to(clock, settled, usize::MAX)
    }

    /// Like `missing`, but only counts the events once it has found `keys_max` keys.
    pub(crate) fn missing_up_to(
        &self,
        clock: &PartitionClock,
        settled: u32,
        keys_max: usize,
    ) -> Missing {
        self.select(clock, settled, |_, keys| keys < keys_max)
    }

    /// Like `missing`, but lists only the keys of which the replica lacks a write of the log.
    pub(crate) fn missing_from_log(&self, clock: &PartitionClock, settled: u32) -> Missing {
        let mut tokens = BTreeSet::new();
        let is_lacked = |event: &&Event| event.dot.actor.is_log() && !clock.contains(event.dot);
        tokens.extend(self.events.iter().filter(is_lacked).map(|event| event.key.token));
        let mut missing = self.select(clock, settled, |token, _| tokens.contains(&token));
        missing.changes.retain(|change| change.dots.iter().any(|dot| dot.actor.is_log()));
        missing
    }

    /// `is_listed` gets the token of a missing event, and the number of keys that are listed.
    fn select(
        &self,
        clock: &PartitionClock,
        settled: u32,
        is_listed: impl Fn(Token, usize) -> bool,
    ) -> Missing {
        let (mut logged, mut in_flight) = (0, 0);
        let mut changes: BTreeMap<&OwnedKey, Vec<Change>> = BTreeMap::new();
        for event in self.events.iter().filter(|event| !clock.contains(event.dot)) {
            logged += 1;
            if event.round > settled {
                in_flight += 1;
            } else if is_listed(event.key.token, changes.len()) {
                let is_old = event.round + FORWARDED_ID_ROUNDS < settled;
                event.add_to(changes.entry(&event.key).or_default(), is_old);
            }
        }
        Missing { changes: changes.into_values().flatten().collect(), logged, in_flight }
    }
}

/// The bit for the replica at index `replica`.
pub(crate) fn bit(replica: usize) -> ReplicaMask {
    const { assert!(2 * REPLICA_SET_MAX as u32 <= ReplicaMask::BITS) };
    1 << replica
}

/// The slots that an event of this key takes.
fn slots(key: &[u8]) -> usize {
    1 + key.len() / SLOT_BYTES
}

impl HeapBytes for Event {
    fn heap_bytes(&self) -> usize {
        let key_bytes = if self.key.bytes.spilled() { self.key.bytes.len() } else { 0 };
        key_bytes + self.stamp.as_deref().map_or(0, size_of_val)
    }
}

impl Missing {
    /// How many of all the events that the replica `lacks` are no longer on their way.
    pub(crate) fn overdue(&self, lacks: u64) -> u64 {
        lacks.max(self.logged) - self.in_flight
    }
}

impl OwnedKey {
    fn of(&Key { token, bucket, ref bytes, mark }: &Key) -> Self {
        Self { token, bucket, bytes: SmallVec::from_slice(bytes), mark }
    }

    fn to_key(&self) -> Key {
        let Self { token, bucket, ref bytes, mark } = *self;
        Key { token, bucket, bytes: Bytes::copy_from_slice(bytes), mark }
    }
}

impl Event {
    /// Adds this event to its key's changes. Each stamp needs a separate change, so an old
    /// coordinator-generated one is dropped: its id will not be retried any more.
    fn add_to(&self, changes: &mut Vec<Change>, is_old: bool) {
        let stamp = self.stamp.as_deref().copied();
        let stamp =
            stamp.filter(|stamp| !(is_old && WriteIdentity::of_stamp(stamp).is_forwarded()));
        match changes.last_mut().filter(|last| last.stamp.is_none() || stamp.is_none()) {
            Some(last) => {
                last.dots.push(self.dot);
                last.stamp = last.stamp.or(stamp);
            }
            None => changes.push(Change { key: self.key.to_key(), dots: vec![self.dot], stamp }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Cause, RequestId};
    use crate::causality::{Actor, Dots, NodeTag, Object};
    use crate::hash::PartitionId;

    fn dot(seq: u64) -> Dot {
        Dot { actor: Actor::new(NodeTag(7), 1), seq }
    }

    fn clock(dots: &[u64]) -> PartitionClock {
        let mut clock = PartitionClock::new();
        for &seq in dots {
            clock.add(dot(seq));
        }
        clock
    }

    /// A record in which event `seq` changes a key, under request `id` (0 for none).
    fn record(key: &str, seq: u64, id: u128) -> Record {
        let stamp = Stamp {
            id: RequestId(id),
            at_ms: 0,
            dot: dot(seq),
            fingerprint: 0,
            existed: false,
            in_logged_batch: false,
        };
        Record {
            key: Key::plain(key.to_owned()),
            partition: PartitionId(0),
            object: Object::default(),
            dots: [dot(seq)].into(),
            removed: Dots::new(),
            stamp: (id > 0).then_some(stamp),
            cause: Cause::Unsaid,
        }
    }

    /// The log of the second of three replicas.
    fn log(max: usize, records: &[Record]) -> DotLog {
        let replica_set = [1, 2, 3].map(|byte| NodeId([byte; 16]));
        let mut log = DotLog::new(&replica_set, replica_set[1], max);
        for record in records {
            log.track(&Meter::default(), record, 0, &mut 0);
        }
        log
    }

    fn dots(missing: &Missing) -> Vec<Vec<u64>> {
        let numbers = |change: &Change| change.dots.iter().map(|dot| dot.seq).collect();
        missing.changes.iter().map(numbers).collect()
    }

    #[test]
    fn an_event_is_dropped_when_every_replica_has_it() {
        let mut log = log(100, &[record("k", 1, 0), record("k", 2, 0)]);
        log.learn(0, &clock(&[1, 2]));
        log.learn(2, &clock(&[1]));
        assert_eq!(dots(&log.missing(&clock(&[]), 0)), [[2]]);
        log.learn(2, &clock(&[1, 2]));
        assert!(log.events.is_empty());
    }

    #[test]
    fn events_in_flight_are_counted_but_not_sent() {
        let mut log = log(100, &[]);
        log.track(&Meter::default(), &record("old", 1, 0), 3, &mut 0);
        log.track(&Meter::default(), &record("young", 2, 0), 4, &mut 0);
        let missing = log.missing(&clock(&[]), 3);
        assert_eq!((dots(&missing), missing.logged), (vec![vec![1]], 2));
    }

    #[test]
    fn events_that_are_not_listed_are_still_overdue() {
        let log = log(100, &[record("a", 1, 0), record("b", 2, 0), record("c", 3, 0)]);
        let first = log.missing_up_to(&clock(&[]), 0, 1);
        assert_eq!((dots(&first), first.overdue(5)), (vec![vec![1]], 5));
        let of_log = log.missing_from_log(&clock(&[]), 0);
        assert_eq!((of_log.changes.len(), of_log.logged), (0, 3));
    }

    #[test]
    fn a_full_dot_log_evicts_its_oldest_events() {
        let events: Vec<Record> = (1..=5).map(|seq| record("k", seq, 0)).collect();
        let log = log(3, &events);
        assert_eq!(log.missing(&clock(&[4]), 0).logged, 2);
    }

    #[test]
    fn a_busy_log_borrows_spare_room_and_gives_it_back() {
        let (mut log, mut spare) = (log(3, &[]), 8);
        for seq in 1..=10 {
            log.track(&Meter::default(), &record("k", seq, 0), 0, &mut spare);
            assert_eq!(log.incomplete_for == 0, seq <= 8);
        }
        assert_eq!((log.usage(), spare), ((8, 3), 0));
        let mut excess = 7;
        log.give_back(&mut excess);
        assert_eq!((dots(&log.missing(&clock(&[]), 0)), excess), (vec![vec![8, 9, 10]], 2));
    }

    #[test]
    fn long_keys_fill_a_log_as_many_short_ones_do() {
        let (meter, mut log, key) = (Meter::default(), log(1_000, &[]), "k".repeat(3_000));
        for seq in 1..=1_000 {
            log.track(&meter, &record(&key, seq, 0), 0, &mut 0);
        }
        assert_eq!(log.event_count(), 31);
        assert!((31 * key.len()..1_000 * SLOT_BYTES + 5_000).contains(&meter.bytes()));
        let all = clock(&(1..=1_000).collect::<Vec<_>>());
        log.learn(0, &all);
        log.learn(2, &all);
        assert_eq!(log.usage(), (0, 1_000));
        assert!(meter.bytes() < 1_000);
    }

    #[test]
    fn events_of_one_key_are_grouped_and_keep_every_request_id() {
        let events = [("k", 1, 0), ("other", 2, 0), ("k", 3, 7), ("k", 4, 0), ("k", 5, 8)];
        let log = log(100, &events.map(|(key, seq, id)| record(key, seq, id)));
        let missing = log.missing(&clock(&[]), 0);
        let mut of_k = missing.changes.clone();
        of_k.retain(|change| change.key == Key::plain("k"));
        let ids: Vec<u128> =
            of_k.iter().filter_map(|change| change.stamp).map(|stamp| stamp.id.0).collect();
        assert_eq!(ids, [7, 8]);
        assert_eq!(dots(&Missing { changes: of_k, ..missing }), [vec![1, 3, 4], vec![5]]);
    }
}
