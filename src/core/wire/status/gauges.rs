//! The storage, memory, anti-entropy and hint gauges that INFO and STATUS report.
//!
//! The log and shard threads set the gauges, and client connections read them. Each is an
//! independent atomic, so an answer is not a consistent snapshot.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::fsyncs::Fsyncs;
use super::protocols::ProtocolMismatch;
use crate::api::Replication;
use crate::api::flush::FlushStatus;
use crate::causality::NodeId;
use crate::cluster::ClockReport;
use crate::redis::notifications::EventFlags;
use crate::shard::{HintsHeld, ShardId, SiteLag, SiteLags};
use crate::time::{ClockRange, ClusterTime, MedianClock, Now};
use crate::wire::diagnostics::{Activity, SlowLog};
use crate::wire::peer::Usage;
use crate::wire::search::IndexGauges;
use crate::wire::stats::{CommandStats, RequestCounters, Traffic};
use crate::wire::{Condition, Conditions, Discovery, SiteTraffic, SlowLogSettings, check};

/// The gauge names, in storage order.
const NAMES: [&str; 20] = [
    // Segment files, and their bytes.
    "storage_segments",
    "storage_file_bytes",
    // Bytes of records that are the newest of their keys.
    "storage_live_bytes",
    // Since startup: bytes appended, bytes rewritten by compactions, and segments compacted.
    "storage_appended_bytes",
    "storage_moved_bytes",
    "storage_segments_compacted",
    // 1 = a compaction is under way.
    "storage_compacting",
    // Log fsyncs since startup.
    "storage_syncs",
    // Sealed segments without a sidecar, which recovery would have to read in full.
    "storage_sidecars_due",
    // Bytes read by segment scans, and completed scrub rounds, since startup.
    "storage_surveyed_bytes",
    "storage_scrubs",
    // Corrupt regions found at startup, and by the scrub since then.
    "storage_damaged_places",
    // 1 = new values are refused because the disk is full.
    "storage_full",
    // Records that have been written since the start.
    "storage_records",
    // The memory budget, and the memory used by client buffers and by the stores.
    "memory_budget_bytes",
    "memory_client_bytes",
    "memory_store_bytes",
    // Anti-entropy: partitions in which other replicas are behind, the events they lack, and the
    // repair rate per second.
    "sync_partitions_behind",
    "sync_events_missing",
    "sync_events_healed_per_second",
];
/// The number of anti-entropy gauges, which come last.
const OF_REPLICAS: usize = 3;

/// A [`MedianClock`] that every answer can read without a lock.
#[derive(Debug)]
struct SharedMedian([[AtomicI64; 2]; 2]);

impl Default for SharedMedian {
    fn default() -> Self {
        Self(MedianClock::default().0.map(|pair| pair.map(AtomicI64::new)))
    }
}

/// The gauges of one node.
#[derive(Debug, Default)]
pub struct Gauges {
    figures: [AtomicU64; NAMES.len()],
    /// Hinted handoff totals of all shards: hints, bytes, delivered, delivered per second.
    hints: [AtomicU64; 4],
    /// What the node knows about the primary, in primary-secondary mode.
    replication: Mutex<Option<Replication>>,
    /// Keys that this node has evicted since startup.
    evicted_keys: AtomicU64,
    /// Client connections served since startup.
    connections: AtomicU64,
    /// Client connections that a limit has refused.
    connections_refused: AtomicU64,
    /// The most memory that clients and stores were seen to use together, in bytes.
    memory_peak_bytes: AtomicU64,
    /// The name and the bytes of each part of the memory that is charged to the budget.
    memory_parts: Mutex<Vec<(&'static str, usize)>>,
    process: Mutex<Process>,
    /// How the members' clocks compare.
    clocks: Mutex<ClockReport>,
    median: SharedMedian,
    /// Log lines that the process has dropped, as of the last STATUS.
    log_lines_dropped: AtomicU64,
    /// The memory that the fullest shard cannot give up, in percent of its budget.
    memory_fill_percent: AtomicU64,
    /// The bits of this node's [`Conditions`].
    conditions: AtomicU16,
    /// The conditions that other members have reported over links that are still up.
    member_conditions: Mutex<BTreeMap<NodeId, Conditions>>,
    /// What the members answered when they were last asked.
    member_usage: Mutex<BTreeMap<NodeId, Usage>>,
    /// The peers that were recently found to speak another protocol, by cluster address.
    pub(super) protocol_mismatches: Mutex<BTreeMap<String, ProtocolMismatch>>,
    /// The state of the search index.
    pub(crate) index: IndexGauges,
    /// The bytes sent to each other site.
    site_traffic: Mutex<BTreeMap<String, Arc<SiteTraffic>>>,
    /// How far the other sites are behind each shard.
    site_lags: Mutex<BTreeMap<ShardId, SiteLags>>,
    flushes: Mutex<BTreeMap<ShardId, Vec<FlushStatus>>>,
    /// What went wrong at the last reload, by the kind of file.
    pub(super) reload_failures: Mutex<BTreeMap<&'static str, String>>,
    /// The request counters of each thread that answers clients.
    requests: Mutex<Vec<Arc<RequestCounters>>>,
    pub(crate) slow_log: SlowLog,
    pub(in crate::wire) discovery: Mutex<Discovery>,
    fsyncs: Mutex<Fsyncs>,
    /// The setting `notify-keyspace-events`, which is fixed at startup.
    pub(crate) keyspace_events: std::sync::OnceLock<EventFlags>,
    /// Samples of the recent requests of all those threads.
    pub(in crate::wire) activity: Arc<Activity>,
}

/// What the operating system reports about the process; `None` where it reports nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Process {
    pub id: Option<u32>,
    pub resident_bytes: Option<u64>,
    /// The part of that which no file backs.
    pub anonymous_bytes: Option<u64>,
    /// The free space on the file system of the data directory.
    pub disk_free_bytes: Option<u64>,
    /// The CPU time in user mode and in the kernel, in milliseconds.
    pub cpu_ms: Option<(u64, u64)>,
}

impl Gauges {
    /// A line on each flush that is running or has not finished.
    pub(in crate::wire) fn flush_notes(&self) -> Vec<String> {
        let flushes = self.flushes.lock().unwrap_or_else(PoisonError::into_inner);
        flushes.values().flatten().map(FlushStatus::to_string).collect()
    }

    /// The traffic of the clients of all threads.
    pub(in crate::wire) fn traffic(&self) -> Traffic<u64> {
        let mut total = Traffic::<u64>::default();
        for counters in &*self.requests.lock().unwrap_or_else(PoisonError::into_inner) {
            let Traffic { received_bytes, sent_bytes, hits, misses, blocked, tracking } =
                &counters.traffic;
            total.received_bytes += received_bytes.get();
            total.sent_bytes += sent_bytes.get();
            total.hits += hits.get();
            total.misses += misses.get();
            total.blocked += blocked.get();
            total.tracking += tracking.get();
        }
        total
    }

    pub fn process(&self) -> Process {
        *self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a reading of the memory in use towards the peak, and returns the peak.
    pub(in crate::wire) fn raise_memory_peak(&self, used_bytes: u64) -> u64 {
        self.memory_peak_bytes.fetch_max(used_bytes, Ordering::Relaxed).max(used_bytes)
    }

    /// Sets the storage and memory gauges, in display order.
    pub fn set(&self, figures: [u64; NAMES.len() - OF_REPLICAS]) {
        for (gauge, figure) in self.figures.iter().zip(figures) {
            gauge.store(figure, Ordering::Relaxed);
        }
    }

    /// The conditions of every member that has reported any, and of this node, which is `me`.
    pub(in crate::wire) fn member_conditions(&self, me: NodeId) -> BTreeMap<NodeId, Conditions> {
        let mut all = self.member_conditions.lock().unwrap_or_else(PoisonError::into_inner).clone();
        all.insert(me, self.conditions());
        all
    }

    /// Sets the anti-entropy gauges, in display order.
    pub fn set_divergence(&self, figures: [u64; OF_REPLICAS]) {
        for (gauge, figure) in self.figures.iter().skip(NAMES.len() - OF_REPLICAS).zip(figures) {
            gauge.store(figure, Ordering::Relaxed);
        }
    }

    /// Applies a change in one shard's hint statistics to the totals.
    pub fn change_hints(&self, before: HintsHeld, now: HintsHeld) {
        let figures = |held: HintsHeld| [held.hints, held.bytes, held.delivered, held.per_s];
        for (gauge, (before, now)) in
            self.hints.iter().zip(figures(before).into_iter().zip(figures(now)))
        {
            gauge.fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
        }
    }

    /// How far a site is behind this node.
    pub(in crate::wire) fn site_lag(&self, site: &str) -> Option<SiteLag> {
        let all = self.site_lags.lock().unwrap_or_else(PoisonError::into_inner);
        all.values().filter_map(|lags| lags.get(site).copied()).reduce(SiteLag::plus)
    }

    pub(in crate::wire) fn log_lines_dropped(&self) -> u64 {
        self.log_lines_dropped.load(Ordering::Relaxed)
    }

    /// Client connections served since startup.
    pub(in crate::wire) fn connections(&self) -> u64 {
        self.connections.load(Ordering::Relaxed)
    }

    pub(in crate::wire) fn connections_refused(&self) -> u64 {
        self.connections_refused.load(Ordering::Relaxed)
    }

    /// Each gauge's name and value.
    pub(crate) fn figures(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let conditions = Conditions(self.conditions.load(Ordering::Relaxed));
        let derived = [
            ("memory_fill_percent", self.memory_fill_percent.load(Ordering::Relaxed)),
            ("memory_full", conditions.has(Condition::OutOfMemory).into()),
        ];
        let figures = self.figures.iter().map(|gauge| gauge.load(Ordering::Relaxed));
        NAMES.into_iter().zip(figures).chain(derived)
    }

    pub fn search_index(&self) -> &IndexGauges {
        &self.index
    }

    pub fn fsyncs(&self) -> MutexGuard<'_, Fsyncs> {
        self.fsyncs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn configure(&self, slow_log: SlowLogSettings, keyspace_events: EventFlags) {
        self.slow_log.configure(|settings| *settings = slow_log);
        self.keyspace_events.get_or_init(|| keyspace_events);
    }

    /// New request counters for the calling thread, which become part of [`Gauges::requests`].
    pub fn add_request_counters(&self) -> Arc<RequestCounters> {
        let counters = Arc::new(RequestCounters::new(Arc::clone(&self.activity)));
        self.requests.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::clone(&counters));
        counters
    }

    /// The statistics of every command that was answered since startup, by its name.
    pub fn requests(&self) -> BTreeMap<&'static str, CommandStats> {
        let mut totals = BTreeMap::new();
        for counters in &*self.requests.lock().unwrap_or_else(PoisonError::into_inner) {
            counters.add_to(&mut totals);
        }
        totals
    }

    pub fn set_process(&self, process: Process) {
        *self.process.lock().unwrap_or_else(PoisonError::into_inner) = process;
    }

    /// Sets the memory gauges that change without a write.
    pub fn set_memory(&self, budget: u64, client_bytes: u64, store_bytes: u64, fill_percent: u64) {
        let used = self.figures.iter().rev().skip(OF_REPLICAS);
        for (gauge, figure) in used.zip([store_bytes, client_bytes, budget]) {
            gauge.store(figure, Ordering::Relaxed);
        }
        self.raise_memory_peak(client_bytes + store_bytes);
        self.memory_fill_percent.store(fill_percent, Ordering::Relaxed);
    }

    pub fn set_memory_parts(&self, parts: Vec<(&'static str, usize)>) {
        *self.memory_parts.lock().unwrap_or_else(PoisonError::into_inner) = parts;
    }

    pub(in crate::wire) fn memory_parts(&self) -> Vec<(&'static str, usize)> {
        self.memory_parts.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The anonymous memory of the process that is in no part, if the system reports it.
    pub fn unaccounted_bytes(&self) -> Option<u64> {
        let charged = self.memory_parts().into_iter().map(|(_, bytes)| bytes).sum();
        Some(self.process().anonymous_bytes?.saturating_sub(check::length(charged)))
    }

    /// Publishes this node's conditions, and returns those that held before.
    pub fn set_conditions(&self, now: Conditions) -> Conditions {
        Conditions(self.conditions.swap(now.0, Ordering::Relaxed))
    }

    /// The conditions of this node.
    pub fn conditions(&self) -> Conditions {
        let is_full = self.figure("storage_full") > 0;
        Conditions(self.conditions.load(Ordering::Relaxed)).with(Condition::DiskFull, is_full)
    }

    /// Publishes the conditions of the other members.
    pub fn set_member_conditions(&self, members: BTreeMap<NodeId, Conditions>) {
        *self.member_conditions.lock().unwrap_or_else(PoisonError::into_inner) = members;
    }

    pub fn member_usage(&self) -> MutexGuard<'_, BTreeMap<NodeId, Usage>> {
        self.member_usage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Publishes what the node knows about the primary, and returns what it knew before.
    pub fn set_replication(&self, now: Option<Replication>) -> Option<Replication> {
        let mut kept = self.replication.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut kept, now)
    }

    /// What the node knows about the primary.
    pub fn replication(&self) -> Option<Replication> {
        self.replication.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Publishes how the members' clocks compare.
    pub fn set_clocks(&self, report: ClockReport) {
        *self.clocks.lock().unwrap_or_else(PoisonError::into_inner) = report;
    }

    /// Publishes what [`Gauges::cluster_time`] needs of the other members' clocks.
    pub fn set_clock_range(&self, range: ClockRange) {
        for (shared, &origin) in self.median.0.iter().flatten().zip(range.median.0.as_flattened()) {
            shared.store(origin, Ordering::Relaxed);
        }
    }

    /// Cluster time at a reading of this node's clocks.
    #[inline]
    pub fn cluster_time(&self, now: Now) -> ClusterTime {
        let load = |pair: &[AtomicI64; 2]| pair.each_ref().map(|it| it.load(Ordering::Relaxed));
        MedianClock(self.median.0.each_ref().map(load)).read(now)
    }

    /// How the members' clocks compare.
    pub fn clocks(&self) -> ClockReport {
        self.clocks.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The counters of the links to a site.
    pub fn site_traffic(&self, site: &str) -> Arc<SiteTraffic> {
        let mut all = self.site_traffic.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(all.entry(site.to_owned()).or_default())
    }

    /// Publishes how far the other sites are behind a shard.
    pub fn set_site_lags(&self, shard: ShardId, lags: SiteLags) {
        self.site_lags.lock().unwrap_or_else(PoisonError::into_inner).insert(shard, lags);
    }

    /// Publishes a shard's flushes, and returns those that it had before.
    pub fn set_flushes(&self, shard: ShardId, flushes: Vec<FlushStatus>) -> Vec<FlushStatus> {
        let mut all = self.flushes.lock().unwrap_or_else(PoisonError::into_inner);
        all.insert(shard, flushes).unwrap_or_default()
    }

    /// Publishes how many log lines the process has dropped.
    pub fn set_log_lines_dropped(&self, count: u64) {
        self.log_lines_dropped.store(count, Ordering::Relaxed);
    }

    /// The hints that this node stores, and those it has delivered since startup.
    pub fn hints(&self) -> HintsHeld {
        let [hints, bytes, delivered, per_s] =
            self.hints.each_ref().map(|gauge| gauge.load(Ordering::Relaxed));
        HintsHeld { hints, bytes, delivered, per_s }
    }

    /// Counts a client connection.
    pub fn add_connection(&self) {
        self.connections.fetch_add(1, Ordering::Relaxed);
    }

    pub fn add_connection_refused(&self) {
        self.connections_refused.fetch_add(1, Ordering::Relaxed);
    }

    pub fn add_evicted_keys(&self, count: u64) {
        self.evicted_keys.fetch_add(count, Ordering::Relaxed);
    }

    pub fn evicted_keys(&self) -> u64 {
        self.evicted_keys.load(Ordering::Relaxed)
    }

    /// The value of the gauge with this name.
    pub fn figure(&self, name: &str) -> u64 {
        self.figures().find(|(other, _)| *other == name).map_or(0, |(_, figure)| figure)
    }
}
