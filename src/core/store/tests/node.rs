//! A node for tests: a WAL and its tables on a disk, driven as a shell drives them.

use std::collections::BTreeMap;

use bytes::Bytes;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::disk::MemoryDisk;
use crate::api::Cause;
use crate::causality::{Actor, Dot, Dots, Entry, NodeId, Object, PartitionClock, VersionVector};
use crate::cluster::ControlRecord;
use crate::config::Durability;
use crate::hash::{Key, PartitionId, Token};
use crate::shard::{Batch, Group, Lookup, Record, Seq, ShardId, Stamp, Table as _};
use crate::store::{Corruption, DiskOp, Event, ReadRequest, Store, Wal, WalConfig, WalError};
use crate::time::{Hlc, Mono, Now};

/// Number of partitions of the ring in these tests.
pub(super) const PARTITIONS: u16 = 4;

/// A process of a node, and the disk that outlives it.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) config: WalConfig,
    pub(super) disk: MemoryDisk,
    pub(super) wal: Wal,
    pub(super) stores: Vec<Store>,
    pub(super) clocks: BTreeMap<PartitionId, PartitionClock>,
    pub(super) control: BTreeMap<u8, Bytes>,
    pub(super) damage: Corruption,
    /// The idempotency records that recovery found; `refused` has the refusal records.
    pub(super) stamps: Vec<(Token, Stamp)>,
    pub(super) refused: Vec<Key>,
    /// The tokens that recovery scheduled for an expiry check, with their times.
    pub(super) expiring: Vec<(Token, u64)>,
    pub(super) recovered_lsn: u64,
    /// For each shard, and then the control plane, the newest durable put.
    pub(super) durable: Vec<Seq>,
    pub(super) notices: Vec<String>,
    /// The LSN of the last `Event::Stored`.
    pub(super) stored: u64,
    pub(super) fatal: Option<WalError>,
    /// A shard whose batches and answers do not come through.
    pub(super) late_shard: Option<usize>,
    /// Reads that the tables have requested and that have not run yet.
    reads: Vec<(usize, ReadRequest)>,
    pub(super) now: Now,
    pub(super) rng: Xoshiro256PlusPlus,
    /// The last dot counter of each partition, under this run's actor.
    minted: BTreeMap<PartitionId, u64>,
    epoch: u32,
}

/// The configuration that most tests use.
pub(super) fn config(shards: u16, segment_bytes: u64) -> WalConfig {
    WalConfig {
        node: NodeId([7; 16]),
        shards,
        segment_bytes,
        durability: Durability::Always,
        cache_bytes: 64 * 1024,
        memory_bytes: usize::MAX,
        scrub_ms: Some(60_000),
        calm_ms: 0,
        seed: 1,
    }
}

/// The partition of a key.
pub(super) fn partition_of(key: &Key) -> PartitionId {
    key.token.partition(PARTITIONS)
}

impl Node {
    /// Starts a process on a disk, and waits until it has recovered or failed.
    pub(super) fn start(config: WalConfig, disk: MemoryDisk, epoch: u32) -> Self {
        let mut node = Self::begin(config, disk, epoch);
        node.settle();
        node
    }

    /// Starts a process on a disk, without running recovery yet.
    pub(super) fn begin(config: WalConfig, disk: MemoryDisk, epoch: u32) -> Self {
        let writers = usize::from(config.shards) + 1;
        let seed = config.seed ^ u64::from(epoch);
        Self {
            wal: Wal::new(WalConfig { seed, ..config.clone() }),
            config,
            disk,
            stores: Vec::new(),
            clocks: BTreeMap::new(),
            control: BTreeMap::new(),
            damage: Corruption::default(),
            stamps: Vec::new(),
            refused: Vec::new(),
            expiring: Vec::new(),
            recovered_lsn: 0,
            durable: vec![Seq(0); writers],
            notices: Vec::new(),
            stored: 0,
            fatal: None,
            late_shard: None,
            reads: Vec::new(),
            now: Now { mono: Mono(1), unix_ms: 1 },
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            minted: BTreeMap::new(),
            epoch,
        }
    }

    /// Crashes the process and starts another; with `power`, the machine loses power too.
    pub(super) fn crash(mut self, power: bool) -> Self {
        if power {
            self.disk.lose_power(&mut self.rng);
        } else {
            self.disk.kill(&mut self.rng);
        }
        Self::start(self.config, self.disk, self.epoch + 1)
    }

    /// Finishes all pending work, then restarts after a power loss.
    pub(super) fn restart(mut self) -> Self {
        self.settle();
        self.crash(true)
    }

    /// Like `crash`, but restarts with another number of shards.
    pub(super) fn crash_into(mut self, power: bool, shards: u16) -> Self {
        self.config.shards = shards;
        self.crash(power)
    }

    /// Drives everything until nothing is left to do but wait for time to pass.
    pub(super) fn settle(&mut self) {
        while self.turn() {}
    }

    /// Lets time pass and drives everything.
    pub(super) fn pass(&mut self, ms: u64) {
        self.now.mono = self.now.mono.plus_ms(ms);
        self.now.unix_ms += ms;
        self.settle();
    }

    /// Runs one iteration of the shell's loop. Returns whether anything happened.
    pub(super) fn turn(&mut self) -> bool {
        for (shard, store) in self.stores.iter_mut().enumerate() {
            if self.late_shard != Some(shard)
                && let Some(batch) = store.take_batch()
            {
                self.wal.submit(ShardId(u16::try_from(shard).unwrap()), batch);
            }
        }
        self.wal.pump(self.now, &mut self.disk);
        let completion = self.disk.complete(&mut self.rng);
        let mut busy = completion.is_some() || !self.reads.is_empty();
        if !self.reads.is_empty() && self.rng.random_bool(0.2) {
            let index = self.rng.random_range(0..self.reads.len());
            self.read_one(index);
        }
        if let Some((id, result)) = completion {
            self.wal.on_io(self.now, id, result);
            self.wal.pump(self.now, &mut self.disk);
        }
        for event in self.wal.take_events() {
            busy = true;
            self.on_event(event);
        }
        busy
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Recovered(recovered) => {
                self.recovered_lsn = recovered.lsn;
                self.control = recovered.control;
                self.damage = recovered.damage;
                for shard in recovered.shards {
                    self.clocks.extend(shard.clocks);
                    self.stamps.extend(shard.stamps);
                    self.refused.extend(shard.refused);
                    self.expiring.extend(shard.expiring);
                    self.stores.push(shard.store);
                }
            }
            Event::Note { shard, note } => {
                if let Some(upto) = self.stores[usize::from(shard.0)].on_notification(note) {
                    let durable = &mut self.durable[usize::from(shard.0)];
                    assert!(upto > *durable, "durable puts grow");
                    *durable = upto;
                }
            }
            Event::ControlDurable { upto } => {
                *self.durable.last_mut().unwrap() = upto;
            }
            Event::Stored { lsn } => self.stored = lsn,
            Event::Notice(line) => self.notices.push(line),
            Event::Fatal(error) => self.fatal = Some(error),
        }
    }

    /// The shard of a key.
    pub(super) fn shard_of(&self, key: &Key) -> usize {
        usize::from(partition_of(key).0 % self.config.shards)
    }

    /// A record that replaces a key's value; `None` = a tombstone.
    pub(super) fn record(&mut self, key: &Key, value: Option<&[u8]>) -> Record {
        let partition = partition_of(key);
        let seq = self.minted.entry(partition).or_default();
        *seq += 1;
        let dot = Dot { actor: Actor(u64::from(self.epoch) + 1), seq: *seq };
        let hlc = Hlc(u64::from(self.epoch) << 32 | *seq);
        let entry = |value: &[u8]| Entry::register(dot, hlc, Bytes::copy_from_slice(value));
        let entries = value.map(entry).into_iter().collect();
        let object = Object { entries, ctx: VersionVector::new() };
        Record {
            key: key.clone(),
            partition,
            object,
            dots: [dot].into(),
            removed: Dots::new(),
            stamp: None,
            cause: Cause::Led,
        }
    }

    /// A record that leaves a key without siblings but must be kept for its context.
    pub(super) fn bare_record(&mut self, key: &Key) -> Record {
        let mut record = self.record(key, None);
        record.object.ctx = record.dots.iter().copied().collect();
        record
    }

    /// Puts records atomically, on the first record's shard.
    pub(super) fn put_records(&mut self, records: Vec<Record>) -> Seq {
        let shard = self.shard_of(&records[0].key);
        let records = records.into_iter().map(Box::new).collect();
        self.stores[shard].put(Batch { records, group: None })
    }

    /// Puts one shard's part of the batch `(id, parts)`.
    pub(super) fn put_part(
        &mut self,
        shard: usize,
        records: Vec<Record>,
        group: Option<(u64, u16)>,
    ) -> Seq {
        let group = group.map(|(id, parts)| Group { id, parts });
        let records = records.into_iter().map(Box::new).collect();
        self.stores[shard].put(Batch { records, group })
    }

    /// Puts one key.
    pub(super) fn put(&mut self, key: &Key, value: Option<&[u8]>) -> Seq {
        let record = self.record(key, value);
        self.put_records(vec![record])
    }

    /// Puts several keys atomically, possibly across shards. Returns each shard's put.
    pub(super) fn put_all(
        &mut self,
        id: u64,
        items: &[(Key, Option<Vec<u8>>)],
    ) -> Vec<(usize, Seq)> {
        let mut parts: BTreeMap<usize, Vec<Record>> = BTreeMap::new();
        for (key, value) in items {
            let record = self.record(key, value.as_deref());
            parts.entry(self.shard_of(key)).or_default().push(record);
        }
        let count = u16::try_from(parts.len()).unwrap();
        let group = (count > 1).then_some(Group { id, parts: count });
        let mut put = |(shard, records): (usize, Vec<Record>)| {
            let records = records.into_iter().map(Box::new).collect();
            (shard, self.stores[shard].put(Batch { records, group }))
        };
        parts.into_iter().map(&mut put).collect()
    }

    /// Puts a control record.
    pub(super) fn put_control(&mut self, seq: Seq, slot: u8, body: &[u8]) {
        let record = ControlRecord { slot, body: Bytes::copy_from_slice(body) };
        self.wal.submit_control(seq, record);
    }

    /// Looks up a key, reading from disk if necessary.
    pub(super) fn get(&mut self, key: &Key) -> Lookup {
        let shard = self.shard_of(key);
        for _ in 0..3 {
            let (lookup, _) = self.stores[shard].get(key);
            if lookup != Lookup::Cold {
                return lookup;
            }
            self.fetch(shard);
        }
        panic!("a record that was fetched is not cold");
    }

    /// A key's value; `Err` if its record is corrupt.
    pub(super) fn value(&mut self, key: &Key) -> Result<Option<Vec<u8>>, ()> {
        match self.get(key) {
            Lookup::Found(object) => Ok(object.winner().map(|entry| entry.payload.to_vec())),
            Lookup::Absent => Ok(None),
            Lookup::Unknown => Err(()),
            Lookup::Cold => unreachable!("get fetches what is cold"),
        }
    }

    /// Every key in the index, with its state.
    pub(super) fn scan(&mut self) -> BTreeMap<Key, Lookup> {
        let mut found = BTreeMap::new();
        for shard in 0..self.stores.len() {
            let mut page = Vec::new();
            self.stores[shard].page(Token(0), Token::MAX, usize::MAX / 2, &mut page);
            assert!(page.is_sorted_by_key(|entry| entry.token));
            for entry in page {
                let mut item = self.stores[shard].read(&entry).0.unwrap();
                while item.1 == Lookup::Cold {
                    self.fetch(shard);
                    item = self.stores[shard].read(&entry).0.unwrap();
                }
                found.insert(item.0, item.1);
            }
        }
        found
    }

    /// Carries out the reads that a table has asked for.
    pub(super) fn fetch(&mut self, shard: usize) {
        let reads = self.stores[shard].take_reads();
        self.reads.extend(reads.into_iter().map(|read| (shard, read)));
        while !self.reads.is_empty() {
            self.read_one(0);
            let reads = self.stores[shard].take_reads();
            self.reads.extend(reads.into_iter().map(|read| (shard, read)));
        }
    }

    /// Asks for a key without waiting for the disk.
    pub(super) fn get_without_waiting(&mut self, key: &Key) -> Lookup {
        let shard = self.shard_of(key);
        let (lookup, _) = self.stores[shard].get(key);
        let reads = self.stores[shard].take_reads();
        self.reads.extend(reads.into_iter().map(|read| (shard, read)));
        lookup
    }

    fn read_one(&mut self, index: usize) {
        let (shard, read) = self.reads.swap_remove(index);
        let op = DiskOp::Read { file: read.file, offset: read.offset, length: read.length };
        let result = self.disk.perform(op);
        self.stores[shard].on_read(read.id, result);
    }

    /// A number below `bound`.
    pub(super) fn draw(&mut self, bound: usize) -> usize {
        self.rng.random_range(0..bound)
    }
}
