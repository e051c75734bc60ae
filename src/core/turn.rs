//! The turn: one event-loop iteration of a shard, identical in production and in simulation.
//!
//! A [`Worker`] is a shard and its half of the store. One turn steps some inputs, gives background
//! jobs a slice of work, and produces output: the puts as one batch for the WAL, disk reads, and
//! the replies and messages whose puts are durable. The others are held back, in order, until the
//! WAL confirms their puts. Invariant: nothing that depends on a put is sent before that put is
//! durable.
//!
//! A batch that only applies decided log entries waits for the next one, as long as no output
//! depends on it. The votes for those entries are durable, so it needs no fsync of its own.
//!
//! Batches grow with load, so one fsync serves many requests (group commit). Once a few dozen
//! requests are waiting, the server runs them before it reads more sockets, while they are still in
//! the CPU cache.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use crate::api::search::Definition;
use crate::api::{BucketChange, Replication, Reply};
use crate::causality::{Entry, NodeId};
use crate::cluster::ring::ShardReport;
use crate::cluster::{RefusedRequests, RoundTrips};
use crate::hash::{BucketId, Key, PartitionId};
use crate::invariants::Findings;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::prefetch::{self, AT_ONCE, FORESEEN_MIN};
use crate::redis::pubsub::{Change, Delivery, Publishing, Subscriber};
use crate::search::Job;
use crate::shard::{
    Batch, Counters, Declined, Direct, Divergence, HeldDecisions, HintsHeld, Input, Late,
    MemoryBudget, Message, Output, Record, Resource, Seq, Shard, ShardCheck, ShardStatus, SiteLags,
    Table, Ticket,
};
use crate::store::{
    DiskDone, DiskError, Holdings, OtherShards, ReadId, ReadRequest, Store, StoreCheck, WalBatch,
    WalNotification,
};
use crate::time::{ClockCheck, ClockRange, Mono, Now, earliest};

/// The records that a shard's background jobs process in a turn with few inputs: about half a
/// millisecond, so that a light client hardly waits.
const TURN_UNITS_MIN: u32 = 128;
/// Each input adds a record up to this many, so that the jobs also finish under heavy load.
const TURN_UNITS_MAX: u32 = 512;
/// The longest that a batch waits for the next one, in milliseconds.
const BATCH_DELAY_MS: u64 = 100;

/// A shard, its half of the store, and the output that is waiting for durability.
#[derive(Debug)]
pub struct Worker {
    shard: Shard,
    store: Store,
    durable: Seq,
    last_turn: Mono,
    /// When a delayed batch goes to the WAL.
    batch_due: Option<Mono>,
    replies: HeldBack<HeldReply>,
    /// A lower bound on the earliest deadline of the held replies.
    earliest_deadline: Option<Mono>,
    messages: HeldBack<(NodeId, Message)>,
    decisions: HeldDecisions,
    digests: HeldBack<(PartitionId, u64)>,
    rebuilt: HeldBack<u32>,
    reports: HeldBack<ShardReport>,
    /// Disk completions for the next turn. They are stepped first, because they unblock the most
    /// work.
    completed: VecDeque<Input>,
    output: Output,
}

/// A reply waiting for durability, with its deadline and the error to send if that passes.
#[derive(Debug)]
struct HeldReply {
    ticket: Ticket,
    reply: Box<Reply>,
    late: Option<(Mono, Late)>,
}

/// The output of one event-loop iteration (turn). The caller owns and drains it.
#[derive(Debug, Default)]
pub struct Turn {
    /// The puts of the turn, for the WAL.
    pub batch: Option<WalBatch>,
    /// Records to be read from the disk.
    pub reads: Vec<ReadRequest>,
    /// Messages that may be sent now. One addressed to this node is for another of its shards.
    pub messages: Vec<(NodeId, Message)>,
    /// Replies that may be sent now.
    pub replies: Vec<(Ticket, Box<Reply>)>,
    /// Partition digests that the control plane may gossip now.
    pub digests: Vec<(PartitionId, u64)>,
    /// The data losses from which all of the shard's partitions have now been rebuilt.
    pub rebuilt: Vec<u32>,
    /// Bucket changes for the control plane, each with its client's timeout in milliseconds.
    pub changes: Vec<(BucketChange, u32)>,
}

/// One shard's part of the settings that can change while a node runs.
#[derive(Clone, Copy, Debug)]
pub struct WorkerLimits {
    pub memory_bytes: usize,
    /// The part of `memory_bytes` that cached values may take.
    pub cache_bytes: usize,
    pub sync_bytes_per_s: u64,
}

/// Output that waits for puts to become durable, in the order of those puts.
#[derive(Debug)]
pub struct HeldBack<T>(VecDeque<(Seq, T)>);

/// Checks the [invariants](crate::invariants) of one [observed](Worker::observed) worker.
#[derive(Debug, Default)]
pub struct WorkerCheck {
    shard: ShardCheck,
    store: StoreCheck,
}

impl Worker {
    /// A worker at the start of a process: everything that the store holds is durable.
    pub fn new(mut shard: Shard, mut store: Store) -> Self {
        shard.fit_memory(MemoryBudget(store.budget.max));
        shard.enable_page_cache(store.cache_max);
        store.budget.shard = shard.memory_use();
        Self {
            shard,
            store,
            durable: Seq(0),
            last_turn: Mono(u64::MAX),
            batch_due: None,
            replies: HeldBack::default(),
            earliest_deadline: None,
            messages: HeldBack::default(),
            decisions: HeldDecisions::default(),
            digests: HeldBack::default(),
            rebuilt: HeldBack::default(),
            reports: HeldBack::default(),
            completed: VecDeque::new(),
            output: Output::default(),
        }
    }

    /// Makes the worker record every put for [`Worker::take_observed`].
    #[must_use]
    pub fn observed(mut self) -> Self {
        self.store.observed = Some(Vec::new());
        self
    }

    /// The puts since the last call, if they are being recorded.
    pub fn take_observed(&mut self) -> impl Iterator<Item = (Seq, Batch)> + use<> {
        self.store.observed.as_mut().map(std::mem::take).unwrap_or_default().into_iter()
    }

    /// The blocked clients that wait for a wake-up.
    pub fn sleeping_clients(&self) -> usize {
        self.shard.sleeping_clients()
    }

    /// The hints that this shard stores for each other node.
    pub fn hints(&self) -> impl Iterator<Item = (NodeId, HintsHeld)> + '_ {
        self.shard.hints()
    }

    /// What this shard knows about the primary, if that has changed since the last call. See
    /// [`Shard::replication`].
    pub fn take_replication_update(&mut self) -> Option<Option<Replication>> {
        self.shard.take_replication_changed().then(|| self.shard.replication().cloned())
    }

    /// The total of this shard's hints, if it changed since the last call.
    pub fn take_hint_update(&mut self) -> Option<HintsHeld> {
        self.shard.take_hint_update()
    }

    /// The shard's newest durable report for the control plane, if there is one since the last
    /// call. Call it after every turn.
    pub fn take_report(&mut self) -> Option<ShardReport> {
        let new = self.shard.take_report();
        if new.is_none() && self.reports.0.is_empty() {
            return None;
        }
        let released = self.reports.due(self.durable).last();
        new.and_then(|(seq, report)| self.reports.hold(seq, self.durable, report)).or(released)
    }

    /// The shard, for the simulator's oracles.
    pub fn shard(&self) -> &Shard {
        &self.shard
    }

    /// The same, for the simulator's faults.
    pub fn shard_mut(&mut self) -> &mut Shard {
        &mut self.shard
    }

    /// Puts a record without the knowledge of the shard or the oracles: a fault of the simulator.
    pub fn tamper(&mut self, record: Record) {
        let observed = self.store.observed.take();
        self.store.put(Batch { records: [Box::new(record)].into(), group: None });
        self.store.observed = observed;
    }

    /// The number of client requests since the last call for keys of which this node is not a
    /// replica.
    pub fn take_non_replica_requests(&mut self) -> u64 {
        self.shard.take_non_replica_requests()
    }

    /// The shard's counters since it started.
    pub fn counters(&self) -> Counters {
        self.shard.counters()
    }

    /// The corrupt records that reads and the scrub have found since startup.
    pub fn corrupt_records(&self) -> u64 {
        self.store.corrupt_reads()
    }

    /// Whether heavy writers on all shards should wait for this one's evictions.
    pub fn is_eviction_outpaced(&self) -> bool {
        self.shard.is_eviction_outpaced()
    }

    /// The keys that this shard has evicted since it started.
    pub fn evicted(&self) -> u64 {
        self.shard.evicted()
    }

    /// Makes the blocked requests with these tickets reply in the next turn.
    pub fn end_waits(&mut self, tickets: &BTreeSet<Ticket>) {
        self.shard.end_waits(tickets);
    }

    /// Changes the subscriptions of a connection.
    pub fn change_subscription(&mut self, subscriber: Subscriber, change: Change) {
        self.shard.change_subscription(subscriber, change);
    }

    /// How many of the [`Change::Subscribe`] so far the other nodes know. A connection's output
    /// must be held back until that includes its own.
    pub fn announced_subscriptions(&self) -> u64 {
        self.shard.announced_subscriptions()
    }

    /// Takes the published messages for the shard's subscribers. Call it after every turn.
    pub fn take_deliveries(&mut self) -> Vec<Delivery> {
        self.shard.take_deliveries()
    }

    /// Takes the subscribers that may have missed a message. Close their connections after every
    /// turn, once its deliveries are queued.
    pub fn take_disconnected(&mut self) -> Vec<Subscriber> {
        self.shard.take_disconnected()
    }

    /// What the shard has published to the cluster since the last call.
    pub fn take_publishing(&mut self) -> Publishing {
        self.shard.take_publishing()
    }

    /// The connections that expect messages from any node.
    pub fn subscribers(&self) -> Vec<Subscriber> {
        self.shard.subscribers()
    }

    /// Until when the peer links should not be read, because many writes wait for the disk.
    pub fn pauses_links_until(&self) -> Option<Mono> {
        self.shard.pauses_links_until()
    }

    /// Takes what the search index must be given before this turn's messages and replies leave.
    pub fn take_index_jobs(&mut self) -> Vec<Job> {
        self.shard.take_index_jobs(self.durable)
    }

    /// Takes the bucket changes with search settings, for the control plane, with their timeouts.
    pub fn take_index_changes(&mut self) -> Vec<(Definition, u32)> {
        std::mem::take(&mut self.output.index_changes)
    }

    /// Counts memory that the search index takes against the budget of this store.
    pub fn set_index_memory(&mut self, bytes: usize) {
        self.store.budget.search = bytes;
    }

    /// Counts memory that the WAL takes against the budget of this store.
    pub fn set_log_memory(&mut self, bytes: usize) {
        self.store.budget.wal = bytes;
    }

    /// Counts the memory of connections and peer queues against the caches of this store.
    pub fn set_link_memory(&mut self, bytes: usize) {
        self.store.budget.links = bytes;
    }

    /// Makes the shard of a stray node refuse requests.
    pub fn refuse(&mut self, requests: RefusedRequests) {
        self.shard.refuse(requests);
    }

    /// Tells the shard which members report a full disk or full memory.
    pub fn set_full_members(&mut self, nodes: BTreeMap<NodeId, Resource>) {
        self.shard.set_full_members(nodes);
    }

    /// What this shard takes of the node's budget.
    pub fn holdings(&self) -> Holdings {
        self.store.holdings()
    }

    /// Lets this shard use what the others leave of the budget. Until then it has only its share.
    pub fn set_other_shards(&mut self, others: OtherShards) {
        self.store.budget.others = others;
    }

    /// The memory that the node's stores cannot give up, in thousandths of their budget, and
    /// whether this one refuses new values for lack of memory.
    pub fn memory_fill(&self) -> (usize, bool) {
        let (needed, max) = self.store.node_fill();
        (needed.saturating_mul(1_000) / max.max(1), self.store.is_out_of_memory())
    }

    /// Applies changed settings. The value caches shrink in the next turn, and the shard's tables
    /// when they are next written.
    pub fn set_limits(&mut self, limits: WorkerLimits) {
        (self.store.budget.max, self.store.cache_max) = (limits.memory_bytes, limits.cache_bytes);
        self.shard.fit_memory(MemoryBudget(limits.memory_bytes));
        self.shard.enable_page_cache(limits.cache_bytes);
        self.shard.set_repair_rate(limits.sync_bytes_per_s);
    }

    /// Changes the size of the ranges that this shard compares, and its rate of repair. A
    /// simulation makes both tiny while it checks safety, and real before it times a recovery.
    pub fn set_repair_speed(&mut self, range_keys: u16, bytes_per_s: u64) {
        self.shard.set_range_keys(range_keys);
        self.shard.set_repair_rate(bytes_per_s);
    }

    /// Changes the memory budget of the store, as a fault of the simulator.
    pub fn set_memory_budget(&mut self, bytes: usize) {
        self.store.budget.max = bytes;
    }

    /// Tells the shard what the control plane knows about this node's clock.
    pub fn set_clock_check(&mut self, check: ClockCheck) {
        self.shard.set_clock_check(check);
    }

    /// See [`Shard::report_clocks`].
    pub fn report_clocks(&mut self, range: ClockRange) {
        self.shard.report_clocks(range);
    }

    /// See [`Shard::recheck_contents`].
    pub fn recheck_contents(&mut self, now: Mono) {
        self.shard.recheck_contents(now);
    }

    /// See [`Shard::set_round_trips`].
    pub fn set_round_trips(&mut self, round_trips: RoundTrips) {
        self.shard.set_round_trips(round_trips);
    }

    /// See [`Shard::take_site_lags`].
    pub fn take_site_lags(&mut self) -> Option<SiteLags> {
        self.shard.take_site_lags()
    }

    /// See [`Shard::review`]. Call it a few times a second, so that an idle shard too returns the
    /// memory that it has borrowed.
    pub fn review(&mut self, now: Now) -> ShardStatus {
        let status = self.shard.review(now, &mut self.store);
        self.store.set_evictable_keys(status.evictable_keys);
        self.store.fit_caches();
        status
    }

    /// See [`Shard::begin_stop`].
    pub fn begin_stop(&mut self) {
        self.shard.begin_stop();
    }

    /// See [`Shard::is_ready_to_stop`].
    pub fn is_ready_to_stop(&self) -> bool {
        self.shard.is_ready_to_stop() && self.decisions.deadline.is_none()
    }

    /// The newest put that the WAL has confirmed as durable.
    pub fn durable(&self) -> Seq {
        self.durable
    }

    /// Handles a notification from the WAL.
    pub fn on_notification(&mut self, note: WalNotification) {
        if let Some(upto) = self.store.on_notification(note) {
            assert!(upto >= self.durable, "what is durable stays durable");
            self.durable = upto;
            self.completed.push_back(Input::Durable { upto });
        }
    }

    /// Whether a requested read is one of a batch, as for a scan or a repair.
    pub fn is_bulk_read(&self, id: ReadId) -> bool {
        self.store.is_bulk_read(id)
    }

    /// Handles the result of a disk read.
    pub fn on_read(&mut self, id: ReadId, result: Result<DiskDone, DiskError>) {
        if let Some(token) = self.store.on_read(id, result) {
            self.completed.push_back(Input::Fetched { token });
        }
    }

    /// One turn: takes all of `inputs`, and appends to `turn`.
    pub fn turn(&mut self, now: Now, inputs: &mut VecDeque<Input>, turn: &mut Turn) {
        self.step_ahead(now, inputs, turn);
        let may_wait = self.store.delayable_after().is_some_and(|seq| !self.awaits_put_after(seq));
        let due = may_wait.then(|| self.batch_due.unwrap_or(now.mono.plus_ms(BATCH_DELAY_MS)));
        self.batch_due = due.filter(|&due| due > now.mono);
        sometimes!("an applied log entry waited for the next batch", self.batch_due.is_some());
        turn.batch = if self.batch_due.is_none() { self.store.take_batch() } else { None };
    }

    fn awaits_put_after(&self, seq: Seq) -> bool {
        self.replies.newest().max(self.messages.newest()) > seq || self.shard.awaits_put_after(seq)
    }

    /// Steps inputs early, without taking the batch. A full turn must follow to hand the puts to
    /// the WAL.
    pub fn step_ahead(&mut self, now: Now, inputs: &mut VecDeque<Input>, turn: &mut Turn) {
        let load = u32::try_from(inputs.len()).unwrap_or(u32::MAX);
        if inputs.len() >= FORESEEN_MIN {
            let mut keys = Vec::with_capacity(inputs.len());
            inputs.iter().filter_map(Input::key).for_each(|key| keys.push(key));
            for keys in keys.chunks(AT_ONCE) {
                self.shard.prefetch(keys);
                self.store.prefetch(keys);
            }
        }
        let due = self.shard.deadline().filter(|&deadline| deadline <= now.mono);
        if let Some(due) = due {
            // The last turn may have set a timer for the past.
            self.shard.time_tick(due.max(self.last_turn), now.mono);
        }
        self.last_turn = now.mono;
        let tick = (due.is_some() || self.store.has_found_corruption()).then_some(Input::Tick);
        let (store, output) = (&mut self.store, &mut self.output);
        while let Some(input) = self.completed.pop_front() {
            self.shard.step(now, input, store, output);
        }
        if let Some(tick) = tick {
            self.shard.step(now, tick, store, output);
        }
        while let Some(next) = inputs.front() {
            if next.is_consensus_message() {
                self.shard.step_consensus(now, inputs, store, output);
            } else if next.is_client_read() {
                self.shard.step_reads(now, inputs, store, output);
            } else if let Some(input) = inputs.pop_front() {
                self.shard.step(now, input, store, output);
            }
        }
        if self.shard.has_work() {
            let units = TURN_UNITS_MIN.saturating_add(load).min(TURN_UNITS_MAX);
            self.shard.work(now, &mut self.store, &mut self.output, units);
        }
        if self.shard.is_tracking() {
            self.shard.run_tracking(now, &mut self.store, &mut self.output);
        }
        self.store.budget.shard = self.shard.memory_use();
        self.store.set_expired_keys(self.shard.expired_keys());
        self.store.evicts = self.shard.has_evicting_buckets();
        self.store.share_values_from(self.shard.value_bytes_min());
        turn.reads.append(&mut self.store.take_reads());
        self.messages.release(self.durable, &mut turn.messages);
        for (seq, node, message) in self.output.messages.drain(..) {
            self.messages.add(seq, self.durable, (node, message), &mut turn.messages);
        }
        let expects_more = !self.messages.0.is_empty() || self.shard.continues_after_sync();
        self.decisions.exchange(now.mono, expects_more, &mut turn.messages);
        self.digests.release(self.durable, &mut turn.digests);
        for (seq, digest) in self.output.digests.drain(..) {
            self.digests.add(seq, self.durable, digest, &mut turn.digests);
        }
        self.rebuilt.release(self.durable, &mut turn.rebuilt);
        for (seq, since) in self.output.rebuilt.drain(..) {
            self.rebuilt.add(seq, self.durable, since, &mut turn.rebuilt);
        }
        turn.changes.append(&mut self.output.changes);
        self.reply(now.mono, turn);
    }

    /// Releases the replies whose puts are durable, and fails those whose deadline has passed.
    fn reply(&mut self, now: Mono, turn: &mut Turn) {
        let durable = self.durable;
        if !self.replies.0.is_empty() {
            turn.replies.extend(self.replies.due(durable).map(HeldReply::kept));
        }
        let mut lates = self.output.late.drain(..).peekable();
        for (seq, ticket, reply) in self.output.replies.drain(..) {
            let late = lates.next_if(|(other, ..)| *other == ticket);
            let late = late.map(|(_, at, late)| (at, late));
            let seq = if planted(Bug::ReplyBeforeDurable) { Seq(0) } else { seq };
            let held_reply = HeldReply { ticket, reply, late };
            match self.replies.hold(seq, durable, held_reply) {
                Some(held_reply) => turn.replies.push((ticket, held_reply.reply)),
                None => {
                    self.earliest_deadline =
                        late.map(|(at, _)| at).into_iter().chain(self.earliest_deadline).min();
                }
            }
        }
        assert!(lates.next().is_none(), "what is said instead of a reply comes in its order");
        drop(lates);
        if self.earliest_deadline.is_some_and(|at| at <= now) {
            self.time_out_replies(now, turn);
        }
        if self.replies.0.is_empty() {
            self.earliest_deadline = None;
        }
    }

    /// Replaces each overdue reply with its timeout error.
    fn time_out_replies(&mut self, now: Mono, turn: &mut Turn) {
        self.replies.0.retain(|(_, held_reply)| match held_reply.late {
            Some((at, late)) if at <= now => {
                turn.replies.push((held_reply.ticket, Box::new(Reply::Fault(late.fault()))));
                false
            }
            Some(_) | None => true,
        });
        let left = self.replies.0.iter().filter_map(|(_, held_reply)| held_reply.late);
        self.earliest_deadline = left.map(|(at, _)| at).min();
    }

    /// How far other replicas are behind those of this shard.
    pub fn divergence(&self) -> Divergence {
        self.shard.divergence()
    }

    /// The approximate memory used by the store, the shard and their part of the WAL, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.store.memory_bytes() + self.store.budget.beside_table()
    }

    /// The store's part of that: its index, and its cached and pending values.
    pub fn table_bytes(&self) -> [usize; 2] {
        let index = self.store.needed_bytes() - self.store.budget.charged();
        [index, self.store.memory_bytes() - index]
    }

    /// When the next turn is due even if nothing happens.
    pub fn deadline(&self) -> Option<Mono> {
        earliest([
            self.shard.deadline(),
            self.shard.tracking_deadline(),
            self.earliest_deadline,
            self.batch_due,
            self.decisions.deadline,
        ])
    }

    /// Whether the next turn has something to do at once.
    pub fn has_work(&self) -> bool {
        !self.completed.is_empty() || self.store.has_found_corruption() || self.shard.has_work()
    }
}

impl WorkerCheck {
    /// Call this after every turn, and then [`Worker::take_observed`].
    pub fn run(&mut self, worker: &Worker, findings: &mut Findings) {
        self.shard.run(&worker.shard, &worker.store.stored(worker.durable), findings);
        self.store.run(&worker.store, findings);
    }
}

impl Direct for Worker {
    fn admits(&mut self, now: Now, bucket: BucketId) -> bool {
        self.shard.admits_direct(now, bucket)
    }

    fn epoch(&self) -> Option<u64> {
        self.shard.layout_epoch()
    }

    fn owns(&self, name: &[u8]) -> bool {
        self.shard.owns_name(name)
    }

    fn get(&mut self, now: Now, key: &Key) -> Result<Option<Entry>, Declined> {
        self.shard.get_direct(now, &mut self.store, key)
    }

    fn newest_put(&self, key: &Key) -> Option<Seq> {
        self.shard.newest_direct_put(key)
    }

    fn set(&mut self, now: Now, key: &Key, value: Bytes) -> Result<(), Declined> {
        self.shard.set_direct(now, &mut self.store, &mut self.output, key, value)
    }

    fn acknowledge(&mut self, now: Now, ticket: Ticket) {
        self.shard.acknowledge_direct(now, &mut self.store, &mut self.output, ticket);
    }
}

impl<T> Default for HeldBack<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> HeldBack<T> {
    /// Releases `thing` at once if its put is durable; otherwise queues it after others that wait
    /// for the same put.
    #[inline(always)]
    pub fn add(&mut self, seq: Seq, durable: Seq, thing: T, out: &mut Vec<T>) {
        if seq <= durable {
            out.push(thing);
        } else {
            self.queue(seq, thing);
        }
    }

    /// Releases everything whose put is durable.
    pub fn release(&mut self, durable: Seq, out: &mut Vec<T>) {
        if !self.0.is_empty() {
            out.extend(self.due(durable));
        }
    }

    /// The newest put that something waits for.
    fn newest(&self) -> Seq {
        self.0.back().map_or(Seq(0), |(seq, _)| *seq)
    }

    /// Like [`HeldBack::add`], but returns the item; `None` = it was queued.
    #[inline(always)]
    fn hold(&mut self, seq: Seq, durable: Seq, thing: T) -> Option<T> {
        if seq <= durable {
            return Some(thing);
        }
        self.queue(seq, thing);
        None
    }

    fn queue(&mut self, seq: Seq, thing: T) {
        sometimes!("a reply or message was held back until durable");
        if self.newest() <= seq {
            self.0.push_back((seq, thing));
        } else {
            self.0.insert(self.0.partition_point(|(other, _)| *other <= seq), (seq, thing));
        }
    }

    /// Removes and returns everything whose put is durable.
    fn due(&mut self, durable: Seq) -> impl Iterator<Item = T> + '_ {
        let count = self.0.partition_point(|(seq, _)| *seq <= durable);
        self.0.drain(..count).map(|(_, thing)| thing)
    }
}

impl HeldReply {
    /// The reply, ready to send.
    fn kept(self) -> (Ticket, Box<Reply>) {
        prefetch::fetch(&*self.reply);
        (self.ticket, self.reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Fault;

    #[test]
    fn nothing_leaves_before_its_put_is_durable_and_order_is_kept() {
        let mut held = HeldBack::default();
        let mut out = Vec::new();
        for (seq, name) in [(5, "a"), (0, "b"), (7, "c"), (6, "d"), (3, "e"), (6, "f"), (7, "g")] {
            held.add(Seq(seq), Seq(3), name, &mut out);
        }
        assert_eq!(out, ["b", "e"]);
        out.clear();
        held.release(Seq(4), &mut out);
        assert!(out.is_empty());
        held.release(Seq(6), &mut out);
        assert_eq!(out, ["a", "d", "f"]);
        out.clear();
        held.release(Seq(9), &mut out);
        assert_eq!(out, ["c", "g"]);
    }

    #[test]
    fn a_delayable_put_waits_for_another_put_for_a_reply_or_for_its_deadline() {
        let config = crate::shard::ShardConfig { shards: 1, ..Default::default() };
        let mut worker = Worker::new(Shard::new(config), Store::default());
        let object = crate::causality::Object::default();
        let record = Record::without_event(Key::plain("key"), PartitionId(0), object);
        let has_batch = |worker: &mut Worker, ms| {
            let mut turn = Turn::default();
            worker.turn(
                Now { mono: Mono(0).plus_ms(ms), unix_ms: ms },
                &mut VecDeque::new(),
                &mut turn,
            );
            turn.batch.is_some()
        };
        let delay = |worker: &mut Worker| {
            worker.tamper(record.clone());
            worker.store.allow_delay();
            assert!(!has_batch(worker, 0));
        };
        delay(&mut worker);
        worker.tamper(record.clone());
        assert!(has_batch(&mut worker, 0));
        delay(&mut worker);
        worker.output.replies.push((Seq(3), Ticket(1), Box::new(Reply::Count(7))));
        assert!(has_batch(&mut worker, 0));
        delay(&mut worker);
        assert!(worker.deadline().is_some_and(|at| at <= Mono(0).plus_ms(BATCH_DELAY_MS)));
        assert!(!has_batch(&mut worker, BATCH_DELAY_MS - 1));
        assert!(has_batch(&mut worker, BATCH_DELAY_MS));
    }

    /// Regression: a stuck disk held a reply back indefinitely, although its request had a
    /// deadline.
    #[test]
    fn a_reply_that_is_not_durable_by_its_deadline_is_a_fault_and_comes_once() {
        let config = crate::shard::ShardConfig { shards: 1, ..Default::default() };
        let mut worker = Worker::new(Shard::new(config), Store::default());
        worker.output.replies.push((Seq(5), Ticket(1), Box::new(Reply::Count(7))));
        worker.output.late.push((Ticket(1), Mono(100), Late::TimedOut));
        let mut turn = Turn::default();
        worker.reply(Mono(99), &mut turn);
        assert!(turn.replies.is_empty());
        assert_eq!(worker.deadline(), Some(Mono(100)));
        worker.reply(Mono(100), &mut turn);
        assert_eq!(turn.replies, [(Ticket(1), Box::new(Reply::Fault(Fault::TimedOut)))]);
        worker.durable = Seq(5);
        worker.reply(Mono(101), &mut turn);
        assert_eq!(turn.replies.len(), 1);
        assert_eq!(worker.deadline(), None);
    }
}
