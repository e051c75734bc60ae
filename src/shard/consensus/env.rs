//! The log's access to its shard during one step: messages, local reads, and applying slots.

use super::message::{Body, Envelope, Slot};
use super::quorums::Quorums;
use crate::causality::{Actor, Dot, NodeId, Object};
use crate::cluster::Layout;
use crate::hash::{Key, PartitionId, Token};
use crate::shard::message::{Message, ReadAnswer, ReplicaItem};
use crate::shard::partition::Partition;
use crate::shard::replica::Local;
use crate::shard::{Lookup, Records, Seq, Shard, StepContext, Table};
use crate::time::Mono;

/// Records that one pass asks the disk for.
pub(super) const COLD_READS_MAX: usize = 32;

/// The surroundings of the log of one partition, of which this shard is a replica.
pub(super) struct Env<'a, 'b, T> {
    pub(super) shard: &'a mut Shard,
    pub(super) step: &'a mut StepContext<'b, T>,
    pub(super) partition: PartitionId,
    pub(super) quorums: Quorums,
    pub(super) me: NodeId,
    /// Set when something waits for a record from the disk, or for a locked key.
    pub(super) is_stalled: bool,
}

/// The result of a local read.
pub(super) enum Fetch<V> {
    Found(V),
    /// The record is on its way from the disk, or a batch has locked the key.
    Waiting,
    Corrupt,
}

impl<T: Table> Env<'_, '_, T> {
    pub(super) fn now(&self) -> Mono {
        self.step.now.mono
    }

    pub(super) fn owned(&self) -> &Partition {
        self.shard.partitions.owned(self.partition).expect("a log runs at a replica")
    }

    pub(super) fn has_level_3(&self) -> bool {
        self.shard.layout().is_some_and(Layout::has_level_3)
    }

    pub(super) fn reaches_majority(&self) -> bool {
        self.quorums.count(|node| self.shard.reaches(node)) >= self.quorums.majority()
    }

    /// The first and the last token of the partition.
    pub(super) fn tokens(&self) -> (Token, Token) {
        self.partition.tokens(self.quorums.partitions)
    }

    /// Whether every dot of the log up to this one is applied here.
    pub(super) fn has_applied(&self, upto: Dot) -> bool {
        self.owned().clock().base_of(upto.actor) >= upto.seq
    }

    /// The newest actor of the log that this replica knows, and how far it has applied it.
    pub(super) fn position(&self) -> Dot {
        let clock = self.owned().clock();
        let actor = clock.newest_log_actor().unwrap_or(Actor(0));
        Dot { actor, seq: clock.base_of(actor) }
    }

    /// Sends at once.
    pub(super) fn send(&mut self, to: NodeId, body: Body) {
        self.send_after(Seq(0), to, body);
    }

    /// Sends once everything that was put in this partition is durable.
    pub(super) fn send_durably(&mut self, to: NodeId, body: Body) {
        self.send_after(self.owned().newest(), to, body);
    }

    pub(super) fn send_after(&mut self, depends_on: Seq, to: NodeId, body: Body) {
        let envelope = Box::new(Envelope { partition: self.partition, body });
        self.shard.send(self.step, depends_on, to, Message::Consensus(envelope));
    }

    /// Reads a key with its full context. Without `needs_value` the payloads are left out, which
    /// usually saves the read from disk.
    pub(super) fn fetch(&mut self, key: &Key, needs_value: bool) -> Fetch<Object> {
        let full_up_to = if needs_value { u32::MAX } else { 0 };
        match self.shard.read_here(self.step, self.partition, key, full_up_to, true) {
            Local::Answer(ReadAnswer::Object(object), _) => Fetch::Found(object),
            Local::Answer(..) => Fetch::Corrupt,
            Local::Blocked => {
                self.is_stalled = true;
                Fetch::Waiting
            }
        }
    }

    /// Merges a decided slot into the store, as one put unless records must come from disk first.
    /// Returns whether that is finished. A key with a corrupt record is left to anti-entropy.
    pub(super) fn apply(&mut self, slot: &Slot) -> bool {
        let (mut records, mut waiting) = (Records::new(), 0);
        for item in &slot.items {
            if item.dots.iter().all(|&dot| self.owned().clock().contains(dot)) {
                continue;
            }
            match self.stored(item) {
                Fetch::Found(stored) => {
                    if let Some(entry) = item.object.winner() {
                        self.shard.clock.observe(entry.hlc, self.step.now);
                    }
                    let now = self.now();
                    let record = self.shard.absorb(now, self.partition, stored, item.clone());
                    records.extend(record.map(Box::new));
                }
                Fetch::Waiting => waiting += 1,
                Fetch::Corrupt => {}
            }
            if waiting == COLD_READS_MAX {
                break;
            }
        }
        if !records.is_empty() {
            self.shard.partitions.store(self.step.table, records, None);
        }
        self.is_stalled |= waiting > 0;
        waiting == 0
    }

    /// The stored object that an item is merged with; `None` if the item replaces a corrupt one.
    fn stored(&mut self, item: &ReplicaItem) -> Fetch<Option<Object>> {
        let key = &item.key;
        if self.shard.queues.parked.blocks(key.token) {
            return Fetch::Waiting;
        }
        if let Some(dot) = self.step.table.plain_event(key)
            && item.object.supersedes(dot)
        {
            return Fetch::Found(Some(Object::of_event(dot)));
        }
        match self.step.table.get(key).0 {
            Lookup::Found(object) => Fetch::Found(Some(object)),
            Lookup::Absent => Fetch::Found(Some(Object::default())),
            Lookup::Cold => {
                self.shard.queues.parked.await_record(key.token);
                Fetch::Waiting
            }
            Lookup::Unknown if self.quorums.is_single() => Fetch::Found(None),
            Lookup::Unknown
                if self.owned().is_ready() && self.owned().clock().is_within(&item.object.ctx) =>
            {
                Fetch::Found(None)
            }
            Lookup::Unknown => {
                self.shard.note_damaged(self.step.now.mono, key);
                Fetch::Corrupt
            }
        }
    }
}
