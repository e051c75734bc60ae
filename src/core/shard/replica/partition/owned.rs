//! The partitions that a shard owns, and the only write path to the table.
//!
//! Nothing else in the shard calls [`Table::put`], so all per-record bookkeeping happens here: the
//! dot log, the expiry schedule, and the creation and deletion of batch logs.

use std::collections::BTreeSet;
use std::mem;

use smallvec::SmallVec;

use super::chunk_owners::Owners;
use super::expiry::ExpirySchedule;
use super::recent::RecentChanges;
use super::stream::{ChangeStream, Changed};
use crate::causality::{Actor, Dot, Object, PartitionClock};
use crate::hash::{PartitionId, Token};
use crate::prefetch;
use crate::shard::protocol::Seq;
use crate::shard::protocol::ledger::Ledger;
use crate::shard::protocol::partition_set::PartitionSet;
use crate::shard::replica::key_snapshots::KeySnapshots;
use crate::shard::replica::{
    Account, Batch, Category, Charge, Duty, Group, Partition, Record, Records, StoredVote, Table,
    WriteIdentity,
};
use crate::time::Hlc;

/// Every partition that this shard owns.
#[derive(Debug, Default)]
pub(crate) struct Partitions {
    /// Partition p is at index p / shards.
    pub(super) by_index: Vec<Option<Partition>>,
    shard: u16,
    shards: u16,
    /// The memory of the shard's tables.
    pub(crate) account: Account,
    /// What the partitions have noted about keys, as of the last round.
    noted: Charge,
    /// The purge schedule for all stored records.
    pub(crate) expiring: ExpirySchedule,
    pub(crate) stream: ChangeStream,
    pub(crate) key_snapshots: KeySnapshots,
    /// `None` while no client tracks keys.
    pub(crate) recent: Option<Box<RecentChanges>>,
    pub(crate) chunked: Owners,
    /// Tokens with a corrupt record for which no other replica held a key, and that have not been
    /// written since.
    pub(crate) unclaimed: BTreeSet<Token>,
    /// The partitions whose trees were just torn or became whole, until their logs are woken.
    pub(crate) torn: Vec<PartitionId>,
    /// The partitions whose round markers or locks need a barrier, until their logs are asked.
    pub(crate) awaiting_barrier: Vec<PartitionId>,
    /// Whether a lock may have ended since the waiting requests were last looked at.
    pub(crate) has_unlocked: bool,
    /// The partitions whose ledgers have gained a first intent, until the finisher watches them.
    pub(crate) newly_locked: Vec<PartitionId>,
    /// The number of intents in all ledgers.
    pub(crate) open_intents: usize,
    /// The current anti-entropy round, which separates old events from those still in flight.
    pub(crate) round: u32,
    /// The slots that the dot logs may still take until the next round, all together.
    dot_log_spare: usize,
    /// A partition is to be given up, and a batch still has keys of it locked.
    pub(crate) is_settling: bool,
    /// Whether anything was put since the flag was last taken.
    has_changed: bool,
    /// The partitions that have come, gone or been borrowed mutably since they were last taken.
    touched: PartitionSet,
    /// The ids in `by_index`.
    all: PartitionSet,
    /// The newest put of records.
    pub(crate) newest: Seq,
    /// No stored value has a later timestamp.
    pub(crate) newest_timestamp: Hlc,
    /// Scratch buffer for the partitions of the current put, reused to avoid allocation.
    ids: Vec<PartitionId>,
}

impl Partitions {
    /// The state of a shard that owns nothing yet.
    pub(crate) fn new(shard: u16, shards: u16) -> Self {
        assert!(shard < shards, "a shard is one of the shards of its node");
        Self { shard, shards, ..Self::default() }
    }

    /// The number of shards of this node.
    pub(crate) fn shards(&self) -> u16 {
        self.shards
    }

    /// The shard responsible for a partition.
    pub(crate) fn shard_of(&self, id: PartitionId) -> u16 {
        id.0 % self.shards
    }

    /// Whether this shard is the one of its node that would hold this partition.
    pub(crate) fn belongs_here(&self, id: PartitionId) -> bool {
        self.shard_of(id) == self.shard
    }

    /// A partition that is owned here.
    #[inline]
    pub(crate) fn owned(&self, id: PartitionId) -> Option<&Partition> {
        self.by_index.get(self.index(id))?.as_ref().filter(|owned| owned.id() == id)
    }

    /// A partition that is owned here, if its status allows a duty.
    #[inline(always)]
    pub(crate) fn able_to(&self, duty: Duty, id: PartitionId) -> Option<&Partition> {
        let owned = self.owned(id)?;
        owned.may(duty).then_some(owned)
    }

    /// Prefetches a partition into the CPU cache.
    pub(crate) fn prefetch(&self, id: PartitionId) {
        self.by_index.get(self.index(id)).into_iter().for_each(prefetch::fetch);
    }

    /// All partitions that are owned here.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Partition> {
        self.by_index.iter().flatten()
    }

    /// A partition that is owned here.
    #[inline]
    pub(crate) fn owned_mut(&mut self, id: PartitionId) -> Option<&mut Partition> {
        let index = self.index(id);
        let owned = self.by_index.get_mut(index)?.as_mut().filter(|owned| owned.id() == id)?;
        self.touched.insert(id);
        Some(owned)
    }

    /// Takes over a partition.
    pub(crate) fn own(&mut self, partition: Partition) {
        let index = self.index(partition.id());
        if self.by_index.len() <= index {
            self.by_index.resize_with(index + 1, || None);
        }
        self.stream.pending.push(Changed::Owned(partition.id(), partition.clock().clone()));
        self.chunked.new_partitions.push(partition.id());
        self.touched.insert(partition.id());
        self.all.insert(partition.id());
        let before = self.by_index[index].replace(partition);
        assert!(before.is_none(), "a partition is taken over once");
    }

    /// Gives up a partition.
    pub(crate) fn disown(&mut self, id: PartitionId) -> Option<Partition> {
        let index = self.index(id);
        let owned = self.by_index.get_mut(index)?.take()?;
        self.open_intents -= owned.locks.stored();
        self.touched.insert(owned.id());
        self.all.set(owned.id(), false);
        Some(owned)
    }

    /// Makes the locks of a partition those of its stored ledger.
    #[cold]
    pub(crate) fn follow_ledger(&mut self, id: PartitionId, ledger: &Object) {
        let Some(Partition { locks, clock, .. }) = self.owned_mut(id) else { return };
        let before = locks.stored();
        locks.on_ledger(ledger);
        locks.release(clock, None);
        let after = locks.stored();
        if before == 0 && after > 0 {
            self.newly_locked.push(id);
        }
        (self.open_intents, self.has_unlocked) = (self.open_intents + after - before, true);
    }

    /// Mints under `actor` from now on, in every partition.
    pub(crate) fn open(&mut self, actor: Option<Actor>) {
        self.iter_mut().for_each(|partition| partition.open(actor));
    }

    /// Iterates mutably over the owned partitions.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Partition> {
        self.touched.add(&self.all);
        self.by_index.iter_mut().flatten()
    }

    /// Puts records that were just minted or absorbed.
    pub(crate) fn store(
        &mut self,
        table: &mut dyn Table,
        records: Records,
        group: Option<Group>,
    ) -> Seq {
        assert!(!records.is_empty(), "a batch has at least one record");
        self.store_by(table, records, |table, records| table.put(Batch { records, group }))
    }

    /// Puts the state of an acceptor, with any records of its partition.
    pub(crate) fn store_vote(
        &mut self,
        table: &mut dyn Table,
        vote: StoredVote<'_>,
        records: Records,
    ) {
        self.unclaimed.remove(&vote.token);
        if records.is_empty() {
            let seq = table.put_vote(vote, records);
            (self.newest, self.has_changed) = (seq, true);
            self.owned_mut(vote.partition).expect("only a replica votes").on_put(seq);
        } else {
            self.store_by(table, records, |table, records| table.put_vote(vote, records));
        }
    }

    fn store_by(
        &mut self,
        table: &mut dyn Table,
        mut records: Records,
        put: impl FnOnce(&mut dyn Table, Records) -> Seq,
    ) -> Seq {
        let mut ids = mem::take(&mut self.ids);
        let mut deleted = SmallVec::<[Token; 2]>::new();
        self.chunked.track(&records);
        for record in &mut records {
            ids.push(record.partition);
            for entry in &record.object.entries {
                self.newest_timestamp = self.newest_timestamp.max(entry.hlc);
            }
            if Ledger::is_key(&record.key) {
                self.follow_ledger(record.partition, &record.object);
            }
            if record.object.is_void() {
                deleted.push(record.key.token);
            }
            if !self.key_snapshots.is_empty() {
                self.key_snapshots.before_put(table, &record.key);
            }
            self.expiring.track(record);
            if let Some(recent) = &mut self.recent {
                recent.on_put(record);
            }
            self.unclaimed.remove(&record.key.token);
            let index = self.index(record.partition);
            let owned = self.by_index.get_mut(index).and_then(Option::as_mut);
            let owned = owned.filter(|owned| owned.id() == record.partition);
            let owned = owned.expect("records are of partitions owned here");
            let meter = &self.account[Category::DotLogs];
            owned.dot_log.track(meter, record, self.round, &mut self.dot_log_spare);
            owned.track_garbage(&record.key, &record.object);
            owned.record_put(record.key.token);
            owned.count_write(record);
            if let Some(comparison) = &mut owned.comparison {
                comparison.touch(&record.key, record.cause);
            }
            record.stamp.take_if(|stamp| WriteIdentity::of_stamp(stamp).is_forwarded());
        }
        self.has_changed = true;
        let copy = self.stream.wants_records.then(|| records.clone());
        let seq = put(table, records);
        self.newest = seq;
        for token in deleted {
            self.expiring.on_deleted(table, token);
        }
        if let Some(records) = copy {
            self.stream.pending.push(Changed::Put(seq, records));
        }
        for id in ids.drain(..) {
            let partition = self.owned_mut(id).expect("it is owned, see above");
            partition.on_put(seq);
            if !partition.locks.is_empty() {
                partition.locks.release(&partition.clock, None);
                self.has_unlocked = true;
            }
        }
        self.ids = ids;
        seq
    }

    /// Stores or deletes a hint, which belongs to a partition not owned here. No clock changes.
    pub(crate) fn store_hint(table: &mut dyn Table, record: Record) -> Seq {
        assert!(record.dots.is_empty() && record.removed.is_empty(), "a hint is no event");
        table.put(Batch { records: [Box::new(record)].into(), group: None })
    }

    /// Puts a record that has no dot and is never replicated. Its partition need not be owned here.
    pub(crate) fn store_local(&mut self, table: &mut dyn Table, record: Record) {
        let (id, token, is_deleted) = (record.partition, record.key.token, record.object.is_void());
        if is_deleted {
            self.expiring.expired.remove_key(&record.key);
        }
        if Ledger::is_key(&record.key) {
            self.follow_ledger(id, &record.object);
        }
        self.chunked.counts.on_put(token);
        let seq = Self::store_hint(table, record);
        if is_deleted {
            self.expiring.on_deleted(table, token);
        }
        if let Some(partition) = self.owned_mut(id) {
            partition.on_put(seq);
        }
    }

    /// Begins an anti-entropy round, and brings the dot logs back within the sum of their shares.
    pub(crate) fn begin_round(&mut self) {
        self.round += 1;
        let usage = self.iter().map(|partition| partition.dot_log.usage());
        let (used, budget) = usage
            .fold((0, 0_usize), |sum, (used, share)| (sum.0 + used, sum.1.saturating_add(share)));
        self.dot_log_spare = budget.saturating_sub(used);
        let mut excess = used.saturating_sub(budget);
        self.iter_mut().for_each(|partition| partition.dot_log.give_back(&mut excess));
        let noted_bytes = self.iter().map(Partition::noted_bytes).sum();
        self.noted.set(&self.account[Category::Repair], noted_bytes);
    }

    /// Schedules a purge for the records whose contexts may have become redundant.
    pub(crate) fn schedule_garbage(&mut self) {
        self.touched.add(&self.all);
        for partition in self.by_index.iter_mut().flatten() {
            if partition.retries.needs_barrier() {
                self.awaiting_barrier.push(partition.id());
            }
            for token in partition.take_collectable() {
                self.expiring.schedule(token, 0);
            }
        }
    }

    /// Adopts and persists other replicas' clocks for a partition.
    pub(crate) fn adopt(&mut self, table: &mut dyn Table, id: PartitionId, known: &PartitionClock) {
        let partition = self.owned_mut(id).expect("a partition that is compared is owned here");
        let has_grown = !partition.clock().includes(known);
        partition.adopt(known);
        let seq = table.adopt(id, partition.clock());
        partition.on_adopted(seq);
        let clock = partition.clock().clone();
        self.stream.pending.push(Changed::Adopted { seq, id, clock, has_grown });
    }

    /// Replaces old actors in a partition's clock, and persists that.
    pub(crate) fn retire(&mut self, table: &mut dyn Table, id: PartitionId, retirement: Dot) {
        let partition = self.owned_mut(id).expect("the caller has read its clock");
        partition.clock.retire(retirement);
        let seq = table.adopt(id, partition.clock());
        partition.on_adopted(seq);
    }

    /// Whether anything was put since the last call.
    pub(crate) fn take_changed(&mut self) -> bool {
        mem::take(&mut self.has_changed)
    }

    /// The partitions whose state may have changed in any way since the last call.
    pub(crate) fn take_touched(&mut self) -> PartitionSet {
        mem::take(&mut self.touched)
    }

    /// The partition at an [index](Self::index).
    #[inline(always)]
    pub(crate) fn at(&self, index: usize) -> Option<&Partition> {
        self.by_index.get(index)?.as_ref()
    }

    /// Where a partition is, if it is owned here.
    #[inline]
    pub(crate) fn index(&self, id: PartitionId) -> usize {
        usize::from(id.0 / self.shards)
    }
}
