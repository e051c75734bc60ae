//! Layer 8: the `Shard`, which owns the state of all features and routes each input to them.

pub(crate) mod direct;
mod disk_queue;
mod inputs;
pub(crate) mod invariants;
pub(crate) mod observers;
mod oversized;
mod requests;
mod responses;
pub(crate) mod review;
mod tracking;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::api::Replication;
use crate::causality::{NodeId, PartitionClock};
use crate::cluster::ring::ShardReport;
use crate::cluster::{RefusedRequests, RoundTrips};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::{CATCH_UP_SEGMENT_SHARE, FORWARDED_DEDUP_MAX, REQUESTS_REMEMBERED, SHARDS_MAX};
use crate::prefetch;
use crate::redis::notifications::EventFlags;
use crate::redis::pubsub::{Change, Delivery, Publishing, Subscriber};
use crate::search::Job;
use crate::shard::calls::Operations;
use crate::shard::calls::available::AvailableRequests;
use crate::shard::calls::context::{Shared, SpanningCounts, TurnBudget};
use crate::shard::calls::cuts::Cuts;
use crate::shard::calls::health::NodeHealth;
use crate::shard::calls::held::HeldRequests;
use crate::shard::calls::latency::Latency;
use crate::shard::calls::loader::Loader;
use crate::shard::calls::loopback::Loopback;
use crate::shard::calls::parked::WaitQueues;
use crate::shard::consensus::{Consensus, value_bytes_min};
use crate::shard::features::flush::UnfinishedFlushes;
use crate::shard::features::freshness::{Reporter, Rounds};
use crate::shard::features::{Bootstrap, Evictor, Notifier, Redis, changes, redis};
use crate::shard::protocol::consensus::Resource;
use crate::shard::protocol::{Counters, Input, Output, Recovered, Seq, ShardId, Ticket};
use crate::shard::replica::{
    Account, Category, Charge, Clocks, Duty, Forwards, MemoryBudget, MemoryUse, Partition,
    Partitions, RepairSchedule, RequestTable, Table,
};
use crate::shard::replication::anti_entropy::{Divergence, SyncConfig};
use crate::shard::replication::hints::{HintBytes, HintsHeld};
use crate::shard::replication::{
    AntiEntropy, BatchLocks, ContentCheck, Hints, Ownership, Pages, Rebuilds, Ring, SharedReads,
    SiteLags, Sweeper,
};
use crate::shard::view::ShardView;
use crate::time::{ClockCheck, ClockRange, Mono, Now, earliest};
use disk_queue::DiskQueue;
pub(crate) use inputs::Features;
use observers::Observers;

/// The data plane of one core.
#[derive(Debug)]
pub struct Shard {
    pub(super) shared: Shared,
    pub(super) features: Features,
    /// See [`Shard::memory_use`].
    charges: Vec<Charge>,
}

/// The configuration and recovered state with which a shard starts.
#[derive(Debug, Default)]
pub struct ShardConfig {
    /// The shard's index within its node.
    pub shard: ShardId,
    /// Number of shards of its node, 1 to 64.
    pub shards: u16,
    /// The seed of the shard's random number generator.
    pub seed: u64,
    /// The node's anti-entropy settings.
    pub sync: SyncConfig,
    /// The state recovered from the WAL.
    pub recovered: Recovered,
    /// The limit on hint size for the whole node, in bytes.
    pub hint_bytes: HintBytes,
}

impl Shard {
    /// Creates a shard from its recovered state. It refuses all requests until the first view
    /// arrives.
    ///
    /// # Panics
    /// When the shard index or the shard count is out of range.
    pub fn new(config: ShardConfig) -> Self {
        let ShardConfig { shard, shards, seed, sync, mut recovered, hint_bytes } = config;
        assert!(shards >= 1, "a node has at least one shard");
        assert!(shards <= SHARDS_MAX, "a node has at most {SHARDS_MAX} shards");
        let [lasting, forwarded] =
            [REQUESTS_REMEMBERED, FORWARDED_DEDUP_MAX].map(|all| all / usize::from(shards));
        let (ring, rebuilds) = (Ring::new(&mut recovered), Rebuilds::new(&mut recovered));
        let flushes = UnfinishedFlushes::new(&mut recovered);
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut partitions = Partitions::new(shard.0, shards);
        let account = partitions.account.clone();
        let meter = account[Category::RequestIds].clone();
        let requests = RequestTable::new(meter, lasting, forwarded, &mut recovered);
        partitions.newest_timestamp = recovered.hlc;
        for (token, expiry_ms) in recovered.expiring {
            partitions.expiring.schedule_expiry(token, expiry_ms);
        }
        let start = random.random();
        let shared = Shared {
            id: shard,
            memory: MemoryBudget::default(),
            view: ShardView::default(),
            partitions,
            clocks: Clocks::default(),
            operations: Operations::new(shard, start),
            cuts: Cuts::new(start),
            random,
            submitted: VecDeque::new(),
            queues: WaitQueues::default(),
            held: HeldRequests::default(),
            loader: Loader::default(),
            loopback: Loopback::default(),
            latency: Latency::default(),
            health: NodeHealth::default(),
            requests,
            repairs: RepairSchedule::new(sync.bytes_per_s / u64::from(shards), sync.range_keys),
            turn_budget: TurnBudget::default(),
            counters: Counters::default(),
            spanning: SpanningCounts::default(),
            available: AvailableRequests::default(),
            non_replica_requests: 0,
            has_dropped_messages: false,
        };
        let features = Features {
            bootstrap: Bootstrap::default(),
            ownership: Ownership::new(recovered.clocks, recovered.rebuilding, rebuilds),
            disk_queue: DiskQueue::default(),
            forwards: Forwards::default(),
            locks: BatchLocks::default(),
            pages: Pages::default(),
            reads: SharedReads::default(),
            anti_entropy: AntiEntropy::new(sync),
            content_check: ContentCheck::default(),
            hints: Hints::new(hint_bytes.0 / u64::from(shards)),
            ring,
            consensus: Consensus::default(),
            redis: Redis::new(shards, &account),
            evictor: Evictor::default(),
            flushes,
            sweeper: Sweeper::default(),
            observers: Observers::new(),
            rounds: Rounds::default(),
            reporter: Reporter::default(),
        };
        Self { shared, features, charges: Vec::new() }
    }

    /// Prefetches the partition state needed for these upcoming accesses. The flag is true for
    /// reads.
    pub(crate) fn prefetch(&self, keys: &[(Token, bool)]) {
        let Some(layout) = self.shared.view.layout() else { return };
        let partition = |(token, _): &(Token, bool)| token.partition(layout.partitions);
        for id in keys.iter().map(partition) {
            self.shared.partitions.prefetch(id);
            prefetch::fetch(layout.replica_set(id));
        }
        let written = keys.iter().filter(|(_, is_read)| !is_read).map(partition);
        written
            .filter_map(|id| self.shared.partitions.owned(id))
            .for_each(|owned| owned.clock().prefetch());
    }

    /// Handles one input and appends the resulting output to `out`.
    pub fn step(&mut self, now: Now, input: Input, table: &mut dyn Table, out: &mut Output) {
        self.shared.clocks.advance(now);
        let before = if let Input::View(view) = &input {
            self.features.redis.subscriptions.grants.note_running(now.mono);
            self.shared.view.replace(view)
        } else {
            None
        };
        if let Input::Sick(nodes) = &input {
            self.shared.view.sick.clone_from(nodes);
        }
        let mut cx = self.shared.context(now, table, out);
        self.features.on_input(&mut cx, input, before.as_deref());
        cx.end_step();
    }

    /// Handles all consensus messages at the front of `inputs` in one step.
    pub(crate) fn step_consensus(
        &mut self,
        now: Now,
        inputs: &mut VecDeque<Input>,
        table: &mut dyn Table,
        out: &mut Output,
    ) {
        self.shared.clocks.advance(now);
        let mut cx = self.shared.context(now, table, out);
        self.features.on_consensus_inputs(&mut cx, inputs);
        cx.end_step();
    }

    /// Starts all reads of clients at the front of `inputs` in one step.
    pub(crate) fn step_reads(
        &mut self,
        now: Now,
        inputs: &mut VecDeque<Input>,
        table: &mut dyn Table,
        out: &mut Output,
    ) {
        self.shared.clocks.advance(now);
        let mut cx = self.shared.context(now, table, out);
        self.features.on_client_reads(&mut cx, inputs);
        cx.end_step();
    }

    /// Whether the shard goes on with something once its puts are durable.
    pub(crate) fn continues_after_sync(&self) -> bool {
        self.shared.loopback.awaits_put_after(Seq(0))
    }

    /// When a `Tick` is due at the latest.
    pub fn deadline(&self) -> Option<Mono> {
        let due = [
            self.features.bootstrap.deadline,
            self.shared.operations.deadline(),
            self.shared.queues.parked.deadline(),
            self.shared.queues.behind.deadline(),
            self.shared.queues.unaccepted.deadline(),
            self.shared.held.deadline,
            self.shared.cuts.deadline(),
            self.features.disk_queue.deadline(),
            self.shared.partitions.expiring.deadline(),
            self.features.observers.notifier.deadline(),
            self.shared.repairs.deadline(),
            self.features.content_check.deadline,
            self.features.hints.deadline(),
            self.features.observers.feed.deadline(),
            self.features.observers.journal.deadline(),
            self.features.rounds.deadline(),
            self.features.ring.deadline(),
            self.features.consensus.deadline(),
            self.features.evictor.deadline(),
            self.features.reads.deadline(),
            self.features.sweeper.deadline(),
        ];
        earliest(due)
    }

    /// Tells the shard how late the next `Tick` is, which shows how busy its thread is.
    pub(crate) fn time_tick(&mut self, due: Mono, now: Mono) {
        self.shared.latency.pace.on_timer(due, now);
    }

    /// Whether a background job has work for [`Shard::work`].
    pub fn has_work(&self) -> bool {
        self.features.pages.has_work()
            || self.features.reads.has_work()
            || self.features.rounds.has_work()
            || self.features.reporter.has_work()
            || self.features.redis.subscriptions.grants.has_work()
            || self.features.observers.notifier.has_work(self.shared.loopback.durable())
            || self.features.consensus.has_work()
            || !self.shared.partitions.torn.is_empty()
            || self.shared.partitions.has_unlocked
            || self.shared.queues.has_revealed
                && !(self.shared.held.queue.is_empty()
                    && self.shared.partitions.newly_locked.is_empty())
    }

    /// Runs background jobs for at most `units` records.
    pub fn work(&mut self, now: Now, table: &mut dyn Table, out: &mut Output, units: u32) {
        let mut cx = self.shared.context(now, table, out);
        let grants = &mut self.features.redis.subscriptions.grants;
        if grants.has_work() {
            grants.announce(&mut cx);
        }
        self.features.work(&mut cx, units);
        cx.end_step();
    }

    /// The shard's counters since startup.
    pub fn counters(&self) -> Counters {
        self.shared.counters
    }

    /// This shard's counts of transactions across partitions since startup.
    pub fn spanning_counts(&self) -> SpanningCounts {
        self.shared.spanning
    }

    /// The number of intents that this shard stores.
    pub fn open_intents(&self) -> usize {
        self.shared.partitions.open_intents
    }

    /// The number of blocked clients that wait for a wake-up, with no command under way.
    pub(crate) fn sleeping_clients(&self) -> usize {
        redis::sleeping_clients(&self.shared.operations)
    }

    /// The number of unfinished operations and jobs, and the number of parked inputs.
    pub fn waiting(&self) -> (usize, usize) {
        let jobs = self.features.pages.len() + self.features.locks.len();
        (
            self.shared.operations.len() + jobs,
            self.shared.queues.parked.len()
                + self.shared.queues.behind.len()
                + self.shared.queues.unaccepted.len()
                + self.shared.held.queue.len(),
        )
    }

    /// Returns and resets the number of client requests for keys that this node does not replicate.
    pub fn take_non_replica_requests(&mut self) -> u64 {
        mem::take(&mut self.shared.non_replica_requests)
    }

    pub(crate) fn set_range_keys(&mut self, keys: u16) {
        self.shared.repairs.range_keys = keys;
    }

    pub(crate) fn set_repair_rate(&mut self, bytes_per_s: u64) {
        self.shared.repairs.rate_limit.set_rate(bytes_per_s);
    }

    /// Sets the shard's limits to fit a budget.
    pub(crate) fn fit_memory(&mut self, budget: MemoryBudget) {
        self.shared.memory = budget;
        let shards = usize::from(self.shared.partitions.shards());
        let forwarded = budget.forwarded_requests().min(FORWARDED_DEDUP_MAX / shards);
        self.shared.requests.limit(budget.requests(shards), forwarded);
        self.features.redis.limit_scripts(budget.script_bytes());
        let journal_bytes = budget.journal_bytes(self.shared.partitions.shards());
        self.features.observers.journal.resize(journal_bytes);
    }

    /// Lets leaders keep decoded pages, but no more bytes than the table caches.
    pub(crate) fn enable_page_cache(&mut self, table_cache_bytes: usize) {
        let bytes_max = self.shared.memory.page_cache_bytes().min(table_cache_bytes);
        self.features.consensus.page_cache.bytes_max = bytes_max;
    }

    /// The memory of the shard's tables.
    pub fn account(&self) -> &Account {
        &self.shared.partitions.account
    }

    /// Charges the tables that count their own bytes, and returns the sums of the account.
    /// O(members).
    pub(crate) fn memory_use(&mut self) -> MemoryUse {
        let (partitions, features) = (&self.shared.partitions, &self.features);
        let tracking = features.redis.tracking.as_ref();
        let counted = [
            (Category::Purges, partitions.expiring.memory_bytes()),
            (Category::ExpiredKeys, partitions.expiring.expired.waiting_bytes()),
            (Category::Collections, features.consensus.page_cache.memory_bytes()),
            (Category::Collections, partitions.chunked.counts.memory_bytes()),
            (Category::Tracking, tracking.map_or(0, |tracking| tracking.memory_bytes())),
            (Category::Notifications, features.observers.notifier.memory_bytes()),
            (Category::ChangeFeed, features.observers.journal.memory_bytes()),
            (Category::Hints, features.hints.memory_bytes()),
            (Category::Snapshots, features.consensus.snapshots.memory_bytes()),
            (Category::Snapshots, partitions.key_snapshots.memory_bytes()),
            (Category::DiskQueue, features.disk_queue.memory_bytes()),
        ];
        self.charges.resize_with(counted.len(), Charge::default);
        for (charge, (category, bytes)) in self.charges.iter_mut().zip(counted) {
            charge.set(&partitions.account[category], bytes);
        }
        MemoryUse::of(&partitions.account)
    }

    pub(crate) fn refuse(&mut self, requests: RefusedRequests) {
        self.shared.view.refused = Some(requests);
    }

    pub(crate) fn set_full_members(&mut self, nodes: BTreeMap<NodeId, Resource>) {
        self.shared.view.full = nodes;
    }

    /// Takes what the control plane knows about this node's clock.
    pub(crate) fn set_clock_check(&mut self, check: ClockCheck) {
        self.shared.clocks.check = check;
        self.shared.partitions.expiring.resume();
    }

    /// Takes what the control plane has read of the other members' clocks (`replica/clocks.rs`).
    pub(crate) fn report_clocks(&mut self, range: ClockRange) {
        self.shared.clocks.write.report(range);
        self.shared.clocks.median = range.median;
    }

    /// Makes cluster time run from this origin, whatever the wall clock says.
    #[cfg(test)]
    pub(crate) fn set_cluster_origin(&mut self, origin_ms: i64) {
        self.shared.clocks.median = crate::time::MedianClock::of(&[[origin_ms; 2]; 2]);
    }

    /// Compares all contents with the other replicas soon, because a log may have forked.
    pub(crate) fn recheck_contents(&mut self, now: Mono) {
        self.features.content_check.hurry(now);
    }

    /// Takes the round-trip times to other sites, by which timeouts are extended, and the slow
    /// members of this one.
    pub(crate) fn set_round_trips(&mut self, round_trips: RoundTrips) {
        let view = &mut self.shared.view;
        if view.me().is_some_and(|me| round_trips.slow.contains(&me) && !view.is_slow(me)) {
            self.features.consensus.seek_successors();
        }
        view.slow.clone_from(&round_trips.slow);
        self.shared.latency.round_trips = round_trips;
    }

    /// How far the other sites are behind this shard, if that has changed since the last call.
    pub(crate) fn take_site_lags(&mut self) -> Option<SiteLags> {
        self.features.anti_entropy.take_site_lags()
    }

    /// Names what the WAL has lost, so that one loss causes one rebuild. Call it before the first
    /// step.
    pub fn set_loss_fingerprint(&mut self, loss: Option<u64>) {
        self.features.ownership.rebuilds.loss = loss;
    }

    /// Says whether the data directory is marked as restored.
    pub fn set_restored(&mut self, is_restored: bool) {
        self.features.ownership.is_restored = is_restored;
    }

    /// Gives the shard its part of the disk's reserve for catch-ups, which depends on the size of
    /// the WAL's segments.
    pub fn set_segment_bytes(&mut self, bytes: u64) {
        let share = bytes / CATCH_UP_SEGMENT_SHARE / u64::from(self.shared.partitions.shards());
        self.shared.health.reserve_bytes = usize::try_from(share).unwrap_or(usize::MAX);
    }

    /// Selects the keyspace events that this shard publishes. Call it before the first step.
    pub fn set_keyspace_events(&mut self, flags: EventFlags) {
        let (partitions, observers) = (&mut self.shared.partitions, &mut self.features.observers);
        observers.notifier = Notifier::new(flags, partitions.expiring.expiries());
        partitions.stream.wants_key_events = flags.is_on();
        partitions.stream.wants_records = observers.wants_records();
    }

    /// Sets the size of the pages of collections, so that small collections have deep trees.
    pub fn set_page_bytes(&mut self, bytes: Option<usize>) {
        self.features.consensus.page_bytes = bytes;
        self.shared.partitions.chunked.page_bytes = bytes;
    }

    /// Sets the size of the change feed's journal, so that a few writes overflow it.
    pub fn set_journal_bytes(&mut self, bytes: Option<usize>) {
        self.features.observers.journal.bytes_max = bytes;
    }

    /// Makes the shard evict as soon as it has more than `keys` evictable keys.
    pub fn set_evictable_keys_max(&mut self, keys: Option<u64>) {
        self.features.evictor.keys_max = keys;
    }

    /// Whether the shard itself waits for a put that is newer than `seq`. Observers of changes and
    /// a node that is stopping wait for every put.
    pub(crate) fn awaits_put_after(&self, seq: Seq) -> bool {
        self.shared.loopback.awaits_put_after(seq)
            || self.shared.partitions.stream.wants_records
            || self.shared.health.is_stopping
    }

    /// The length from which the store may share payloads.
    pub(crate) fn value_bytes_min(&self) -> usize {
        value_bytes_min(self.features.consensus.page_bytes)
    }

    /// The expired keys that would be deleted if room were short.
    pub(crate) fn expired_keys(&self) -> usize {
        self.shared.partitions.expiring.expired.waiting()
    }

    pub(crate) fn has_evicting_buckets(&self) -> bool {
        self.shared.view.has_evicting_buckets()
    }

    pub(crate) fn is_eviction_outpaced(&self) -> bool {
        self.features.evictor.is_outpaced
    }

    /// The keys that this shard has evicted since startup.
    pub(crate) fn evicted(&self) -> u64 {
        self.features.evictor.evicted
    }

    /// Enables the content check, with this pause between two ranges. Call it before the first
    /// view. Later calls change the pause, and `None` ends the check for good.
    pub fn set_content_check_pause_ms(&mut self, pause_ms: Option<u64>) {
        self.features.content_check.pause_ms = pause_ms;
    }

    /// The number of keys that the content check has repaired since startup.
    pub fn content_repairs(&self) -> u64 {
        self.features.content_check.repairs
    }

    /// Takes the keys of the latest repair by the content check, for the simulator's oracles.
    pub fn take_repaired_keys(&mut self) -> Vec<Key> {
        mem::take(&mut self.features.content_check.last_repaired)
    }

    /// Makes a secondary refuse writes with the name of the primary, instead of forwarding them.
    pub fn set_redirect(&mut self, redirects: bool) {
        self.features.consensus.client.redirects = redirects;
    }

    /// Makes this shard hand the logs that it leads to other replicas, because its node is about to
    /// stop. It serves requests as before.
    pub(crate) fn begin_stop(&mut self) {
        self.shared.health.is_stopping = true;
        self.features.consensus.seek_successors();
    }

    /// After [`Shard::begin_stop`]: whether every log that can be handed over has been.
    pub(crate) fn is_ready_to_stop(&self) -> bool {
        self.features.consensus.is_ready_to_stop()
    }

    /// What this shard knows about the primary. `None` in masterless mode, on every shard but the
    /// first, and on a node that holds no data.
    pub fn replication(&self) -> Option<&Replication> {
        self.features.consensus.replication.as_ref()
    }

    /// Whether [`Shard::replication`] has changed since the last call.
    pub fn take_replication_changed(&mut self) -> bool {
        mem::take(&mut self.features.consensus.has_replication_news)
    }

    /// Makes the blocked requests with these tickets reply at the next timer event, or as soon as
    /// their attempt has ended.
    pub(crate) fn end_waits(&mut self, tickets: &BTreeSet<Ticket>) {
        if !tickets.is_empty() {
            redis::end_waits(&mut self.shared.operations, tickets);
            changes::end_waits(&mut self.shared.operations, tickets);
        }
    }

    /// Changes the subscriptions of a connection.
    pub(crate) fn change_subscription(&mut self, subscriber: Subscriber, change: Change) {
        self.features.redis.subscriptions.change(subscriber, change);
    }

    /// Takes the messages for this shard's subscribers, in the order of their publication.
    pub(crate) fn take_deliveries(&mut self) -> Vec<Delivery> {
        self.features.redis.subscriptions.take_deliveries()
    }

    pub(crate) fn take_disconnected(&mut self) -> Vec<Subscriber> {
        mem::take(&mut self.features.redis.subscriptions.disconnected)
    }

    pub(crate) fn announced_subscriptions(&self) -> u64 {
        self.features.redis.subscriptions.grants.announced()
    }

    pub(crate) fn take_publishing(&mut self) -> Publishing {
        let mut publishing = mem::take(&mut self.features.redis.subscriptions.publishing);
        publishing.has_dropped |= mem::take(&mut self.shared.has_dropped_messages);
        publishing
    }

    pub(crate) fn subscribers(&self) -> Vec<Subscriber> {
        self.features.redis.subscriptions.subscribers()
    }

    pub(crate) fn pauses_links_until(&self) -> Option<Mono> {
        self.features.disk_queue.pauses_links_until(self.shared.memory.0)
    }

    /// This shard's hint statistics for each target node.
    pub fn hints(&self) -> impl Iterator<Item = (NodeId, HintsHeld)> + '_ {
        self.features.hints.held()
    }

    /// The totals over all targets, if they changed since the last call.
    pub fn take_hint_update(&mut self) -> Option<HintsHeld> {
        self.features.hints.take_changed()
    }

    /// The shard's progress if it has changed, and the put that must be durable before the control
    /// plane hears of it.
    pub(crate) fn take_report(&mut self) -> Option<(Seq, ShardReport)> {
        self.features.ring.take_report()
    }

    /// Whether the current view has a layout.
    pub fn has_layout(&self) -> bool {
        self.shared.view.has_layout()
    }

    /// The ring epoch of the current view.
    pub fn ring_epoch(&self) -> u32 {
        self.shared.view.ring_epoch()
    }

    /// The clock of a replica that answers reads, for the simulator's oracles.
    pub fn ready_clock(&self, id: PartitionId) -> Option<&PartitionClock> {
        self.shared.partitions.able_to(Duty::ServeReads, id).map(Partition::clock)
    }

    /// Whether a quorum read of a key would wait for the log, for the simulator's oracles.
    pub fn is_in_doubt(&self, id: PartitionId, token: Token) -> bool {
        self.shared
            .partitions
            .owned(id)
            .is_some_and(|owned| owned.doubt.concerns(owned, Some(token)))
    }

    /// How far the other replicas are behind this shard.
    pub fn divergence(&self) -> Divergence {
        self.features.anti_entropy.divergence
    }

    /// Makes requests wait until the node has a cluster, instead of being refused at once.
    pub fn set_awaits_bootstrap(&mut self, awaits: bool) {
        self.features.bootstrap.is_awaited = awaits;
    }

    /// Takes the jobs for the index whose puts are durable. The shell must queue them before it
    /// delivers the messages and replies of the same turn: then every write that this node has
    /// acknowledged is ahead of any later search.
    pub(crate) fn take_index_jobs(&mut self, durable: Seq) -> Vec<Job> {
        self.features.observers.feed.take(durable)
    }
}
