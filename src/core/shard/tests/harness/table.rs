//! An in-memory table that behaves as badly as the [`Table`] contract allows: puts become durable
//! only when the world says so, records go cold, a crash loses undurable puts, and records get
//! corrupted.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::api::Cause;
use crate::causality::{Dot, Object, PartitionClock};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::seq::Seq;
use crate::shard::protocol::{REFUSED_BUCKET, Recovered};
use crate::shard::replica::{Batch, Group, HandMove, IndexEntry, Lookup, Pressure, Record, Table};
use crate::shard::replication::hints::hinted;
use crate::shard::{ACCEPTOR_BUCKET, AcceptedEntry};

/// Storage of one shard of the test world.
#[derive(Debug)]
pub(crate) struct MemoryTable {
    objects: BTreeMap<Key, (Object, Seq)>,
    /// Every record that was put, in order.
    log: Vec<(Seq, Record)>,
    /// Clocks adopted from other replicas, in order.
    adopted: Vec<(Seq, PartitionId, PartitionClock)>,
    /// Puts since the last restart that are parts of groups.
    pub(crate) groups: Vec<(Seq, Group)>,
    next: u64,
    pub(crate) durable: Seq,
    damaged: BTreeSet<Key>,
    /// Tokens of corrupt records not yet reported to the shard.
    found: Vec<Token>,
    /// Percentage of reads of durable records that are cold.
    pub(crate) cold_percent: u32,
    /// Number of partitions in the ring.
    pub(crate) partitions: u16,
    fetching: BTreeSet<Token>,
    warm: BTreeSet<Token>,
    /// Tokens whose disk reads the world has not picked up yet.
    pub(crate) asked: Vec<Token>,
    pub(crate) full: bool,
    pub(crate) out_of_memory: bool,
    pub(crate) undurable_extra: usize,
    random: Xoshiro256PlusPlus,
}

impl MemoryTable {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            objects: BTreeMap::new(),
            log: Vec::new(),
            adopted: Vec::new(),
            groups: Vec::new(),
            next: 0,
            durable: Seq(0),
            damaged: BTreeSet::new(),
            found: Vec::new(),
            cold_percent: 0,
            partitions: 1,
            fetching: BTreeSet::new(),
            warm: BTreeSet::new(),
            asked: Vec::new(),
            full: false,
            out_of_memory: false,
            undurable_extra: 0,
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
        }
    }

    /// The newest put.
    pub(crate) fn newest(&self) -> Seq {
        Seq(self.next)
    }

    /// How many records of a key made an event, here or elsewhere.
    pub(crate) fn events_of(&self, key: &Key) -> usize {
        self.log.iter().filter(|(_, record)| record.key == *key && !record.dots.is_empty()).count()
    }

    /// Everything up to `upto` is on stable storage.
    pub(crate) fn sync(&mut self, upto: Seq) {
        self.durable = self.durable.max(upto);
    }

    /// The record of `token` is in memory until the next eviction.
    pub(crate) fn fetched(&mut self, token: Token) {
        self.fetching.remove(&token);
        self.warm.insert(token);
    }

    /// Evicts all fetched records, so that they may go cold again.
    pub(crate) fn evict(&mut self) {
        self.warm.clear();
    }

    /// Corrupts the durable record of a key.
    pub(crate) fn damage(&mut self, key: &Key) {
        assert!(self.objects.contains_key(key), "only a record that is there can be damaged");
        self.damaged.insert(key.clone());
        self.found.push(key.token);
    }

    /// Whether there is corruption not yet reported to the shard.
    pub(crate) fn has_found_damage(&self) -> bool {
        !self.found.is_empty()
    }

    pub(crate) fn is_corrupt(&self, key: &Key) -> bool {
        self.damaged.contains(key)
    }

    /// Records from `from` on.
    pub(crate) fn log_from(&self, from: usize) -> &[(Seq, Record)] {
        &self.log[from..]
    }

    pub(crate) fn log_len(&self) -> usize {
        self.log.len()
    }

    /// The current object of a key, durable or not.
    pub(crate) fn holds(&self, key: &Key) -> Object {
        self.objects.get(key).map_or_else(Object::default, |(object, _)| object.clone())
    }

    /// The object of a key that would survive a crash.
    pub(crate) fn holds_durably(&self, key: &Key) -> Object {
        self.log
            .iter()
            .rev()
            .find(|(seq, record)| *seq <= self.durable && record.key == *key)
            .map_or_else(Object::default, |(_, record)| record.object.clone())
    }

    /// Whether a record or an adopted clock with this dot would survive a crash.
    pub(crate) fn is_durable(&self, partition: PartitionId, dot: Dot) -> bool {
        let is_in_record = self.log.iter().any(|(seq, record)| {
            *seq <= self.durable && record.partition == partition && record.dots.contains(&dot)
        });
        is_in_record
            || self.adopted.iter().any(|(seq, of, clock)| {
                *seq <= self.durable && *of == partition && clock.contains(dot)
            })
    }

    /// Whether a vote for the log's write with this dot would survive a crash.
    pub(crate) fn has_vote(&self, partition: PartitionId, dot: Dot) -> bool {
        let durable = self.log.iter().filter(|(seq, _)| *seq <= self.durable).map(|it| &it.1);
        durable
            .filter(|it| (it.partition, it.key.bucket) == (partition, ACCEPTOR_BUCKET))
            .filter_map(AcceptedEntry::of)
            .any(|vote| vote.items.iter().any(|item| item.dots.contains(&dot)))
    }

    /// Whether a hint with this dot would survive a crash.
    pub(crate) fn keeps(&self, partition: PartitionId, dot: Dot) -> bool {
        self.log.iter().any(|(seq, record)| {
            *seq <= self.durable
                && record.partition == partition
                && hinted(record).is_some_and(|item| item.object.ctx.covers(dot))
        })
    }

    /// Drops undurable puts and returns the state that recovery would find.
    pub(crate) fn crash(&mut self) -> Recovered {
        let durable = self.durable;
        self.log.retain(|(seq, _)| *seq <= durable);
        self.objects.clear();
        let mut recovered = Recovered { is_complete: true, ..Recovered::default() };
        for (_, record) in &self.log {
            let clock: &mut PartitionClock = recovered.clocks.entry(record.partition).or_default();
            record.dots.iter().for_each(|&dot| clock.add(dot));
            recovered.stamps.extend(record.stamp.map(|stamp| (record.key.token, stamp)));
            let newest = record.object.entries.iter().map(|entry| entry.hlc).max();
            recovered.hlc = recovered.hlc.max(newest.unwrap_or_default());
            if record.object.is_void() {
                self.objects.remove(&record.key);
            } else {
                // Recovered data is durable, so it depends on no put of the new process.
                self.objects.insert(record.key.clone(), (record.object.clone(), Seq(0)));
            }
        }
        self.adopted.retain(|(seq, ..)| *seq <= durable);
        for (seq, partition, clock) in &mut self.adopted {
            recovered.clocks.entry(*partition).or_default().join(clock);
            *seq = Seq(0);
        }
        self.found = self.damaged.iter().map(|key| key.token).collect();
        let refused = self.objects.keys().filter(|key| key.bucket == REFUSED_BUCKET);
        recovered.refused.extend(refused.cloned());
        let is_left = |(key, (object, _)): &(&Key, &(Object, Seq))| {
            object.entries.is_empty() && key.bucket != REFUSED_BUCKET
                || object.ctx.has_retry_markers()
        };
        recovered.expiring =
            self.objects.iter().filter(is_left).map(|(key, _)| (key.token, 0)).collect();
        // Put numbers restart with the process.
        self.log.iter_mut().for_each(|(seq, _)| *seq = Seq(0));
        self.groups.clear();
        self.next = 0;
        self.durable = Seq(0);
        self.fetching.clear();
        self.warm.clear();
        self.asked.clear();
        recovered
    }
}

impl MemoryTable {
    /// Silently replaces the value of a key, and keeps its dot.
    pub(crate) fn alter(&mut self, key: &Key, value: &'static str) {
        self.objects.get_mut(key).expect("it holds the key").0.entries[0].payload = value.into();
    }

    /// Silently replaces the object of a key.
    pub(crate) fn replace(&mut self, key: &Key, object: Object) {
        self.objects.get_mut(key).expect("it holds the key").0 = object;
    }

    /// Shortens the log that the next crash recovers.
    pub(crate) fn keep_oldest(&mut self, records: usize) {
        self.log.truncate(records);
    }

    /// Silently loses a key, as if it had never been put.
    pub(crate) fn lose(&mut self, key: &Key) {
        self.objects.remove(key).expect("it holds the key");
    }
}

impl Table for MemoryTable {
    fn get(&mut self, key: &Key) -> (Lookup, Seq) {
        // An absent key depends on the put that deleted it, which is still in the log.
        let depends_on = self
            .log
            .iter()
            .rev()
            .take_while(|(seq, _)| *seq > self.durable)
            .find(|(_, record)| record.key == *key)
            .map_or(Seq(0), |(seq, _)| *seq);
        if self.damaged.contains(key) {
            return (Lookup::Unknown, depends_on);
        }
        let Some((object, _)) = self.objects.get(key) else { return (Lookup::Absent, depends_on) };
        let may_be_cold = depends_on == Seq(0) && !self.warm.contains(&key.token);
        if may_be_cold
            && (self.fetching.contains(&key.token)
                || self.random.random_range(0..100) < self.cold_percent)
        {
            if self.fetching.insert(key.token) {
                self.asked.push(key.token);
            }
            return (Lookup::Cold, Seq(0));
        }
        (Lookup::Found(object.clone()), depends_on)
    }

    fn cause(&mut self, key: &Key) -> Cause {
        let records = self.log.iter().rev().map(|(_, record)| record);
        records.filter(|record| record.key == *key).map(|record| record.cause).next().unwrap()
    }

    fn plain_event(&mut self, key: &Key) -> Option<Dot> {
        let known = self.objects.get(key).filter(|_| !self.damaged.contains(key));
        known.and_then(|(object, _)| object.plain())
    }

    fn put(&mut self, batch: Batch) -> Seq {
        self.next += 1;
        assert!(!batch.records.is_empty(), "a part of a group that is never put stops the log");
        self.groups.extend(batch.group.map(|group| (Seq(self.next), group)));
        for record in batch.records {
            self.damaged.remove(&record.key);
            if record.object.is_void() {
                self.objects.remove(&record.key);
            } else {
                let stored = (record.object.clone(), Seq(self.next));
                self.objects.insert(record.key.clone(), stored);
            }
            self.log.push((Seq(self.next), *record));
        }
        Seq(self.next)
    }

    fn adopt(&mut self, partition: PartitionId, clock: &PartitionClock) -> Seq {
        self.next += 1;
        self.adopted.push((Seq(self.next), partition, clock.clone()));
        Seq(self.next)
    }

    fn page(&mut self, from: Token, to: Token, max: usize, out: &mut Vec<IndexEntry>) {
        let start = out.len();
        for (place, key) in (0_u64..).zip(self.objects.keys()) {
            if key.token < from || key.token > to {
                continue;
            }
            let ends_token = out.last().is_some_and(|last| last.token != key.token);
            if out.len() - start >= max && ends_token {
                return;
            }
            out.push(IndexEntry { token: key.token, place });
        }
    }

    fn read(&mut self, entry: &IndexEntry) -> (Option<(Key, Lookup)>, Seq) {
        let place = usize::try_from(entry.place).expect("a place is an index");
        let Some(key) = self.objects.keys().nth(place).cloned() else { return (None, Seq(0)) };
        if key.token != entry.token {
            return (None, Seq(0));
        }
        let (lookup, depends_on) = self.get(&key);
        (Some((key, lookup)), depends_on)
    }

    /// Every key counts as cold.
    fn move_hand(&mut self, (from, to): (Token, Token), buckets: &[BucketId]) -> HandMove {
        let found = (0_u64..).zip(&self.objects).find(|(_, (key, (object, _)))| {
            (from..=to).contains(&key.token)
                && buckets.contains(&key.bucket)
                && !object.entries.is_empty()
        });
        found.map_or_else(HandMove::default, |(place, (key, _))| HandMove {
            cold: Some((IndexEntry { token: key.token, place }, 1)),
            next: (key.token < to).then(|| Token(key.token.0 + 1)),
        })
    }

    fn count_corrupt(&self, token: Token, bucket: BucketId) -> u64 {
        let is_counted = |key: &&Key| {
            (key.token, key.bucket) == (token, bucket) && !self.holds(key).entries.is_empty()
        };
        u64::try_from(self.damaged.iter().filter(is_counted).count()).expect("a count fits 64 bits")
    }

    fn take_damaged(&mut self) -> Vec<Token> {
        std::mem::take(&mut self.found)
    }

    fn count(&self, partition: PartitionId, bucket: BucketId) -> u64 {
        let live = |key: &Key, object: &Object| {
            let is_there = key.token.partition(self.partitions) == partition;
            is_there && key.bucket == bucket && !object.entries.is_empty()
        };
        let count = self.objects.iter().filter(|(key, (object, _))| live(key, object)).count();
        u64::try_from(count).expect("a count fits 64 bits")
    }

    fn undurable_bytes(&self) -> usize {
        self.undurable_extra
    }

    fn pressure(&self) -> Pressure {
        Pressure {
            is_urgent: self.full,
            is_short: self.full || self.out_of_memory,
            ..Pressure::default()
        }
    }

    fn is_full(&self) -> bool {
        self.full
    }

    fn is_out_of_memory(&self) -> bool {
        self.out_of_memory
    }
}
