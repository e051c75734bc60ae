//! What a consensus log can touch during one step: messages, local reads, and applying entries.

use bytes::Bytes;
use smallvec::SmallVec;

use super::client::LogClient;
use super::log::stored::value_bytes_min;
use super::page_cache::PageCache;
use super::quorums::Quorums;
use super::snapshots::Snapshots;
use crate::causality::{Dot, Entry, NodeId, Object};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::BATCH_KEYS_MAX;
use crate::shard::calls::{COLD_READS_MAX, Context, Fetch, Reader, fetch};
use crate::shard::protocol::consensus::{Body, EmptyRound, Envelope, GuardId, LogEntry};
use crate::shard::protocol::ledger::Ledger;
use crate::shard::protocol::{LEDGER_BUCKET, PAGE_BUCKET, ReadAnswer, ReplicaItem, Seq};
use crate::shard::replica::partition::undo::has_head;
use crate::shard::replica::{Duty, Partition, Record, Records, is_in_index};
use crate::shard::replication::serve::Local;
use crate::shard::replication::{AntiEntropy, serve};
use crate::shard::view::Quorum;
use crate::time::{Hlc, Mono};

/// The surroundings of the log of one partition, of which this shard is a replica.
pub(super) struct Env<'a, 'b> {
    pub(super) cx: &'a mut Context<'b>,
    /// Sends other replicas the decided writes that they lack.
    pub(super) anti_entropy: &'a mut AntiEntropy,
    pub(super) client: &'a mut LogClient,
    pub(super) snapshots: &'a mut Snapshots,
    pub(super) page_cache: &'a mut PageCache,
    /// Bytes of the result records that the shard's other logs keep in memory.
    pub(super) other_result_bytes: usize,
    /// Bytes of the other logs' results that exist only in memory.
    pub(super) other_recent_bytes: usize,
    pub(super) page_bytes: usize,
    pub(super) partition: PartitionId,
    /// The partition's index among those of the shard.
    pub(super) index: usize,
    pub(super) quorums: Quorums<'b>,
    pub(super) me: NodeId,
    /// Set when something waits for a record from the disk, or for a locked key.
    pub(super) is_stalled: bool,
}

/// Whether an entry writes pages. A large entry has its pages after its keys, except for a rollback
/// marker.
fn has_pages(entry: &LogEntry) -> bool {
    let is_small = entry.items.len() <= BATCH_KEYS_MAX;
    let buckets = entry.items.iter().rev().map(|item| item.key.bucket);
    buckets
        .take_while(|bucket| is_small || bucket.is_internal())
        .any(|bucket| bucket == PAGE_BUCKET)
        || entry.items.first().is_some_and(|item| item.key.bucket == PAGE_BUCKET)
}

impl Env<'_, '_> {
    pub(super) fn now(&self) -> Mono {
        self.cx.now.mono
    }

    /// The time to allow for a round trip to the farthest replica, in milliseconds; 0 within one
    /// site.
    #[inline(always)]
    pub(super) fn round_trip_ms(&self) -> u64 {
        let round_trips = &self.cx.latency.round_trips;
        if round_trips.is_empty() { 0 } else { round_trips.farthest_ms(self.quorums.members()) }
    }

    #[inline(always)]
    pub(super) fn owned(&self) -> &Partition {
        self.cx.partitions.at(self.index).expect("a log runs at a replica")
    }

    pub(super) fn has_snapshots(&self) -> bool {
        self.snapshots.has(self.partition)
    }

    pub(super) fn reaches_majority(&self) -> bool {
        Quorum::majority(self.quorums.current).is_reachable(self.cx.view)
    }

    /// Whether each value from the consensus log records the id of the round that wrote it, so that
    /// a write outside the log can supersede an undecided round (`causality/rounds.rs`).
    #[inline(always)]
    pub(super) fn names_rounds(&self) -> bool {
        !self.quorums.has_primary
    }

    /// The length from which a vote shares a payload with the record that applies it.
    pub(super) fn value_bytes_min(&self) -> usize {
        value_bytes_min(Some(self.page_bytes))
    }

    /// Where this replica notes the rounds that it hears of, if they have names.
    #[inline]
    pub(super) fn open_rounds(&mut self) -> Option<&mut Partition> {
        if !self.names_rounds() {
            return None;
        }
        self.cx.partitions.owned_mut(self.partition)
    }

    pub(super) fn end_guard(&mut self, id: GuardId) {
        if let Some(owned) = self.open_rounds() {
            owned.locks.guards.end(id);
        }
        self.cx.partitions.has_unlocked = true;
    }

    /// Unlocks and forgets the keys of a round that has written nothing. No entry may follow it.
    pub(super) fn end_round(&mut self, round: EmptyRound) {
        self.end_guard(round.guard);
        if let Some(owned) = self.open_rounds() {
            owned.close_reads((round.guard.ballot, round.index), round.serial);
        }
    }

    /// The first and the last token of the partition.
    pub(super) fn tokens(&self) -> (Token, Token) {
        self.partition.tokens(self.quorums.partitions)
    }

    /// Whether every dot of the log up to this one is applied here.
    #[inline(always)]
    pub(super) fn has_applied(&self, upto: Dot) -> bool {
        self.owned().clock().base_of(upto.actor) >= upto.seq
    }

    /// The newest actor of the log that this replica knows, and how far it has applied it.
    pub(super) fn position(&self) -> Dot {
        self.owned().clock().log_position()
    }

    /// Sends at once.
    #[inline(always)]
    pub(super) fn send(&mut self, to: NodeId, body: Body) {
        self.send_after(Seq(0), to, body);
    }

    /// Sends once everything that was put in this partition is durable.
    #[inline(always)]
    pub(super) fn send_durably(&mut self, to: NodeId, body: Body) {
        self.send_after(self.owned().newest(), to, body);
    }

    #[inline(always)]
    pub(super) fn send_after(&mut self, depends_on: Seq, to: NodeId, body: Body) {
        self.cx.send_consensus(depends_on, to, Envelope::boxed(self.partition, body));
    }

    /// Reads a key with its full context. Without `needs_value` the payloads are left out, which
    /// usually saves the read from disk.
    pub(super) fn fetch(&mut self, key: &Key, needs_value: bool) -> Fetch<Object> {
        self.fetch_up_to(key, if needs_value { u32::MAX } else { 0 })
    }

    /// Like `fetch` without the value, but always with the timestamp, which the index lacks.
    pub(super) fn fetch_outline(&mut self, key: &Key) -> Fetch<Object> {
        self.fetch_up_to(key, serve::OUTLINE_ONLY)
    }

    fn fetch_up_to(&mut self, key: &Key, full_up_to: u32) -> Fetch<Object> {
        if serve::must_await_acceptance(self.cx, self.partition, key.token) {
            self.is_stalled = true;
            return Fetch::Waiting;
        }
        match serve::read_local(self.cx, self.partition, key, full_up_to, true) {
            Local::Answer(ReadAnswer::Object(object), _) => Fetch::Found(object),
            Local::Answer(..) => Fetch::Corrupt,
            Local::Blocked => {
                self.wait_for(key.token);
                Fetch::Waiting
            }
        }
    }

    /// The dot of a key's only value, if the index knows it and the key is free.
    pub(super) fn sole_event(&mut self, key: &Key) -> Option<Dot> {
        self.cx.table.sole_event(key).filter(|_| !self.cx.queues.parked.blocks(key.token))
    }

    /// Makes the log run again when a record has arrived. The lock of a batch is polled instead.
    fn wait_for(&mut self, token: Token) {
        self.is_stalled = true;
        if self.cx.queues.parked.is_cold(token) {
            self.cx.loader.wait(Reader::Consensus, token);
        }
    }

    /// Merges a decided entry into the store, as one put unless records must come from disk first.
    /// Returns whether that is finished. A key with a corrupt record is left to anti-entropy.
    pub(super) fn apply(&mut self, entry: &LogEntry) -> bool {
        // A leader has applied its entry together with its vote.
        let clock = self.owned().clock();
        let is_applied =
            entry.items.iter().rev().all(|item| item.dots.iter().all(|&dot| clock.contains(dot)));
        if is_applied && !self.owned().undo.is_torn() {
            return true;
        }
        // Plain reads ignore votes with two replicas, and before the first write of a log. So the
        // values themselves must survive a power loss, at every durability level.
        let needs_sync = !self.quorums.has_primary
            && (!self.quorums.has_doubts() || clock.newest_log_actor().is_none());
        let (records, is_finished) = self.merge(entry);
        if !records.is_empty() {
            self.cx.partitions.store(self.cx.table, records, None);
            self.cx.table.allow_delay();
            if needs_sync {
                self.cx.table.require_sync();
            }
        }
        is_finished
    }

    /// Like `apply`, but leaves it to the caller to put the records in this step.
    pub(super) fn merge(&mut self, entry: &LogEntry) -> (Records, bool) {
        let is_in_order = self.has_applied(entry.head.before)
            && self.owned().undo.is_whole_before(entry.head.last);
        if is_in_order && let Some(record) = self.merge_successor(entry) {
            return (Records::from_buf([record]), true);
        }
        let (mut found, mut waiting) = (SmallVec::<[_; 2]>::new(), 0);
        let mut records = Records::new();
        // A delete that is applied ahead of its turn leaves a tombstone to purge later.
        let keeps_order =
            is_in_order && !entry.adds && entry.items.len() <= BATCH_KEYS_MAX && !has_pages(entry);
        let (earlier, later) = entry.items.split_at(self.resume_index(entry));
        for item in later.iter().chain(earlier) {
            if item.dots.iter().all(|&dot| self.owned().clock().contains(dot)) {
                continue;
            }
            if keeps_order
                && found.is_empty()
                && waiting == 0
                && let Some(record) = self.merge_delete(item)
            {
                records.push(record);
                continue;
            }
            match self.stored(item, is_in_order) {
                Fetch::Found(_) if keeps_order && waiting > 0 => {}
                Fetch::Found(stored) => found.push((item, stored)),
                Fetch::Waiting => {
                    self.wait_for(item.key.token);
                    waiting += 1;
                }
                Fetch::Corrupt => {}
            }
            if waiting == COLD_READS_MAX {
                break;
            }
        }
        // Applying only part of an entry can leave a collection's page tree inconsistent. So defer
        // the pages and collection heads that need no disk read until the entry's last part, which
        // needs no undo records.
        let is_part = is_in_order && waiting > 0 && has_pages(entry);
        if is_part {
            found.retain(|(item, _)| !self.needs_no_read(item));
        }
        if found.iter().any(|(item, _)| item.key.bucket == LEDGER_BUCKET) {
            // Keys stay locked until their values are stored.
            found.retain(|(item, _)| waiting == 0 || !Ledger::is_key(&item.key));
            self.client.finisher.watch(self.partition, self.cx.now.mono);
        }
        let absorb = if is_in_order && !is_part { serve::absorb_in_order } else { serve::absorb };
        for (item, stored) in found {
            if let Some(entry) = item.object.winner() {
                self.cx.clocks.hybrid.observe(entry.hlc, self.cx.own_now);
            }
            records.extend(absorb(self.cx, self.partition, stored, item.clone()).map(Box::new));
        }
        if is_in_order && self.owned().undo.is_torn() {
            self.on_part_applied(is_part.then_some(entry.head.last));
        }

        (records, waiting == 0)
    }

    /// Applies the next event of the log, if it deletes a value that the index knows.
    fn merge_delete(&mut self, item: &ReplicaItem) -> Option<Box<Record>> {
        if !item.object.entries.is_empty()
            || item.key.bucket.is_internal()
            || self.has_snapshots()
            || self.owned().undo.is_torn()
        {
            return None;
        }
        let stand_in = [Entry::register(self.sole_event(&item.key)?, Hlc(0), Bytes::new())];
        self.cx.partitions.owned_mut(self.partition)?.absorb_successor(&stand_in, item)
    }

    /// Where the merge of a large entry has probably got to. Its records come from disk a few at a
    /// time, and passing the merged items again for each would take quadratic time.
    fn resume_index(&self, entry: &LogEntry) -> usize {
        if entry.items.len() <= BATCH_KEYS_MAX || has_pages(entry) {
            return 0;
        }
        let clock = self.owned().clock();
        let is_merged =
            |item: &ReplicaItem| item.dots.first().is_some_and(|&dot| clock.contains(dot));
        entry.items.partition_point(is_merged).saturating_sub(COLD_READS_MAX)
    }

    /// The short path for an entry with one write (`replica/partition/successor.rs`).
    fn merge_successor(&mut self, entry: &LogEntry) -> Option<Box<Record>> {
        let (item, others) = entry.items.split_first()?;
        let is_single = item.dots.len() == 1 && others.iter().all(|other| other.dots.is_empty());
        if !is_single
            || item.key.bucket.is_internal()
            || self.has_snapshots()
            || self.owned().undo.is_torn()
        {
            return None;
        }
        let record = if let Some(dot) = self.sole_event(&item.key) {
            let stand_in = [Entry::register(dot, Hlc(0), Bytes::new())];
            self.cx.partitions.owned_mut(self.partition)?.absorb_successor(&stand_in, item)?
        } else if !self.has_applied(entry.head.last)
            && let Fetch::Found(Some(stored)) = self.stored(item, true)
            && stored.ctx.is_empty()
        {
            self.cx.partitions.owned_mut(self.partition)?.absorb_successor(&stored.entries, item)?
        } else {
            return None;
        };
        if let Some(entry) = item.object.entries.first() {
            self.cx.clocks.hybrid.observe(entry.hlc, self.cx.own_now);
        }
        Some(record)
    }

    /// Whether an item is a page or a head that can be merged at any time, without the disk.
    fn needs_no_read(&mut self, ReplicaItem { key, object, .. }: &ReplicaItem) -> bool {
        (key.bucket == PAGE_BUCKET || has_head(object))
            && (self.cx.table.plain_event(key).is_some_and(|dot| object.supersedes(dot))
                && !self.snapshots.needs_page(self.partition, key)
                || !is_in_index(self.cx.table, key.token))
    }

    /// The stored object that an item is merged with; `None` if the item replaces a corrupt one.
    fn stored(&mut self, item: &ReplicaItem, is_in_order: bool) -> Fetch<Option<Object>> {
        let key = &item.key;
        if self.cx.queues.parked.blocks(key.token) {
            return Fetch::Waiting;
        }
        let is_kept = self.snapshots.needs_page(self.partition, key);
        if !is_kept
            && (is_in_order || !self.owned().undo.needs_former(item))
            && let Some(dot) = self.cx.table.plain_event(key)
            && item.object.supersedes(dot)
        {
            return Fetch::Found(Some(Object::of_event(dot)));
        }
        let mut keep = |object: Object| {
            if is_kept && let Some(&by) = item.dots.last() {
                self.snapshots.keep_page(self.partition, key, object.entries.last(), by);
                self.snapshots.shrink(self.cx.memory.snapshot_bytes());
            }
            Fetch::Found(Some(object))
        };
        match fetch(self.cx.table, self.cx.queues, key).0 {
            Fetch::Found(object) => keep(object),
            Fetch::Waiting => Fetch::Waiting,
            Fetch::Corrupt if self.quorums.is_single() => Fetch::Found(None),
            Fetch::Corrupt
                if self.owned().may(Duty::ServeReads)
                    && self.owned().clock().is_within(&item.object.ctx) =>
            {
                Fetch::Found(None)
            }
            Fetch::Corrupt => {
                self.cx.repairs.add_corrupt(self.cx.now.mono, key.token, Some(key));
                Fetch::Corrupt
            }
        }
    }
}
