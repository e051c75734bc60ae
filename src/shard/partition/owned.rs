//! The partitions that a shard owns, and the only way to the table.
//!
//! Nothing else in the shard calls [`Table::put`], so whatever must be noted of a record is noted
//! here: which keys its events changed, when it ends, that the log of a batch came or went.

use std::collections::BTreeSet;
use std::mem;

use super::Partition;
use super::expiry::Expiring;
use crate::causality::{Actor, PartitionClock};
use crate::hash::{Key, PartitionId, Token};
use crate::prefetch;
use crate::shard::Seq;
use crate::shard::batch::log::BATCH_LOG_BUCKET;
use crate::shard::dedup::requests::Named;
use crate::shard::table::{Batch, Group, Record, Records, Table};

/// Every partition that this shard owns.
#[derive(Debug)]
pub(in crate::shard) struct Partitions {
    /// Partition p stands at p / shards.
    slots: Vec<Option<Partition>>,
    shard: u16,
    shards: u16,
    /// Logs of batches that were put since somebody looked, and whether each is held now.
    batch_logs: Vec<(Key, bool)>,
    /// What ends, of all that was put.
    pub(in crate::shard) expiring: Expiring,
    /// Tokens at which nothing was put since a damaged record was found there and no other member
    /// held a key.
    pub(in crate::shard) unclaimed: BTreeSet<Token>,
    /// The round of anti-entropy: it tells old events from those on their way.
    pub(in crate::shard) round: u32,
    /// Whether anything was put since somebody looked.
    has_news: bool,
    /// The partitions of what is being put; kept for its room.
    ids: Vec<PartitionId>,
}

impl Partitions {
    /// Of a shard that owns nothing yet.
    pub(in crate::shard) fn new(shard: u16, shards: u16) -> Self {
        assert!(shard < shards, "a shard is one of the shards of its node");
        Self {
            slots: Vec::new(),
            shard,
            shards,
            batch_logs: Vec::new(),
            expiring: Expiring::default(),
            unclaimed: BTreeSet::new(),
            round: 0,
            has_news: false,
            ids: Vec::new(),
        }
    }

    /// The shard that every partition of this number belongs to.
    pub(in crate::shard) fn shard_of(&self, id: PartitionId) -> u16 {
        id.0 % self.shards
    }

    /// Whether this shard is the one of its node that would hold this partition.
    pub(in crate::shard) fn is_of_this_shard(&self, id: PartitionId) -> bool {
        self.shard_of(id) == self.shard
    }

    /// A partition that is owned here.
    pub(in crate::shard) fn owned(&self, id: PartitionId) -> Option<&Partition> {
        if self.is_of_this_shard(id) { self.slots.get(self.slot(id))?.as_ref() } else { None }
    }

    /// A partition is about to be looked at.
    pub(in crate::shard) fn prefetch(&self, id: PartitionId) {
        self.slots.get(self.slot(id)).into_iter().for_each(prefetch::fetch);
    }

    /// All partitions that are owned here.
    pub(in crate::shard) fn iter(&self) -> impl Iterator<Item = &Partition> {
        self.slots.iter().flatten()
    }

    /// A partition that is owned here.
    pub(in crate::shard) fn owned_mut(&mut self, id: PartitionId) -> Option<&mut Partition> {
        let slot = self.slot(id);
        if self.is_of_this_shard(id) { self.slots.get_mut(slot)?.as_mut() } else { None }
    }

    /// Takes over a partition.
    pub(in crate::shard) fn own(&mut self, partition: Partition) {
        let slot = self.slot(partition.id());
        if self.slots.len() <= slot {
            self.slots.resize_with(slot + 1, || None);
        }
        let before = self.slots[slot].replace(partition);
        assert!(before.is_none(), "a partition is taken over once");
    }

    /// Mints under `actor` from now on, in every partition.
    pub(in crate::shard) fn open(&mut self, actor: Option<Actor>) {
        self.slots.iter_mut().flatten().for_each(|partition| partition.open(actor));
    }

    /// Every partition that is owned here, to be changed.
    pub(in crate::shard) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Partition> {
        self.slots.iter_mut().flatten()
    }

    /// Puts records that were just minted or absorbed.
    pub(in crate::shard) fn store<T: Table>(
        &mut self,
        table: &mut T,
        mut records: Records,
        group: Option<Group>,
    ) -> Seq {
        assert!(!records.is_empty(), "a batch has at least one record");
        let mut ids = mem::take(&mut self.ids);
        ids.extend(records.iter().map(|record| record.partition));
        let logs = records.iter().filter(|record| record.key.bucket == BATCH_LOG_BUCKET);
        let is_held = |record: &Record| !record.object.entries.is_empty();
        self.batch_logs.extend(logs.map(|record| (record.key.clone(), is_held(record))));
        for record in &mut records {
            self.expiring.note(record.key.token, &record.object);
            self.unclaimed.remove(&record.key.token);
            let round = self.round;
            let owned = self.owned_mut(record.partition);
            let owned = owned.expect("records are of partitions owned here");
            owned.log.note(record, round);
            owned.note_residue(&record.key, &record.object);
            owned.note_put(record.key.token);
            if let Some(comparison) = &mut owned.comparison {
                comparison.touch(&record.key);
            }
            record.stamp = record.stamp.filter(|stamp| !Named::of_stamp(stamp).is_passed_on());
        }
        self.has_news = true;
        let seq = table.put(Batch { records, group });
        for id in ids.drain(..) {
            let partition = self.owned_mut(id).expect("it is owned, see above");
            partition.on_put(seq);
        }
        self.ids = ids;
        seq
    }

    /// Puts what is kept for others, of a partition that is not owned here, or takes it away. No
    /// clock gains by it.
    pub(in crate::shard) fn store_hint<T: Table>(table: &mut T, record: Record) -> Seq {
        assert!(record.dots.is_empty() && record.removed.is_empty(), "a hint is no event");
        table.put(Batch { records: [Box::new(record)].into(), group: None })
    }

    /// Has those records looked at whose context may be superfluous.
    pub(in crate::shard) fn tidy(&mut self) {
        for partition in self.slots.iter_mut().flatten() {
            for token in partition.take_residue() {
                self.expiring.look_at(token, 0);
            }
        }
    }

    /// Takes over what other members of a row knew.
    pub(in crate::shard) fn adopt<T: Table>(
        &mut self,
        table: &mut T,
        id: PartitionId,
        known: &PartitionClock,
    ) {
        let partition = self.owned_mut(id).expect("a partition that is compared is owned here");
        partition.adopt(known);
        let seq = table.adopt(id, partition.clock());
        partition.on_adopted(seq);
    }

    /// Whether anything was put since the last call.
    pub(in crate::shard) fn take_news(&mut self) -> bool {
        mem::take(&mut self.has_news)
    }

    /// The logs of batches that were put since the last call, and whether each is held now.
    pub(in crate::shard) fn take_batch_logs(&mut self) -> Vec<(Key, bool)> {
        mem::take(&mut self.batch_logs)
    }

    fn slot(&self, id: PartitionId) -> usize {
        usize::from(id.0 / self.shards)
    }
}
