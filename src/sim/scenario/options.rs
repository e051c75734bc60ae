//! Simulation options, and their random generation from a seed.
//!
//! Swarm testing: each fault family is disabled in about half of the seeds, so that a bug that one
//! family masks shows up in another run. Source: Groce et al., "Swarm Testing", ISSTA 2012.

use peerage_core::api::Mode;
use peerage_core::bounds;
use peerage_core::cluster::GOSSIP_MS_DEFAULT;
use peerage_core::limits::{DOT_LOG_ENTRIES_MAX, HINT_BYTES_DEFAULT};
use peerage_core::planted::{self, Bug};
use peerage_core::shard::SyncConfig;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::bounds::Bounds;
use super::hardware::{Costs, DiskFaults, NetworkFaults};
use super::outage::Outage;
use super::pin::Pin;
use super::sites::{IndexSet, Sites};
use super::strict::Strict;

/// The parameters of a run. Times are in virtual microseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct Options {
    /// The seed of all randomness in the run.
    pub seed: u64,
    /// Nodes, 1 to 16.
    pub nodes: usize,
    /// Shards of each node, 1 to 3.
    pub shards: u16,
    /// Partitions of the ring.
    pub partitions: u16,
    /// The replication factor.
    pub replicas: u8,
    /// Gossip interval, a whole number of milliseconds.
    pub gossip_us: u64,
    /// Size of a log segment.
    pub segment_bytes: u64,
    /// Size of a node's record cache; other records are read from disk.
    pub cache_bytes: usize,
    /// Size of the dot log, in events. Anti-entropy falls back to comparing keys for older ones.
    pub dot_log_entries: usize,
    /// Keys per round of anti-entropy key comparison, at most one page.
    pub range_keys: u16,
    /// Maximum size of a node's hints, in bytes.
    pub hint_bytes: u64,
    /// Duration of the load and faults, from cluster bootstrap.
    pub duration_us: u64,
    /// Number of random clients, each with one request in flight at a time.
    pub clients: usize,
    /// Total request rate of the random clients, assuming instant replies.
    pub ops_per_s: u64,
    /// Random operations, out of ten, for which the client picks a new node.
    pub switch_node: u8,
    /// Number of keys that the random clients use.
    pub keys: usize,
    /// Reads, out of ten, after which the client deletes the key at once.
    pub delete_after_read: u8,
    /// Whether key popularity is skewed rather than uniform.
    pub skewed: bool,
    /// Whether clients use a sliding window of keys, leaving earlier keys untouched.
    pub sliding_keys: bool,
    /// Percentage of random operations that are batches.
    pub batch_percent: u8,
    /// Random batches, out of ten, that are forced to level `one`, besides those that draw that
    /// level anyway.
    pub batches_at_one: u8,
    /// Percentage of random writes that have a TTL.
    pub ttl_percent: u8,
    /// Maximum TTL.
    pub ttl_us: u64,
    /// Attempts per write, sent under one request id through successive nodes.
    pub attempts: u8,
    /// Whether clients use session tokens. If so, they use level `one` more often.
    pub sessions: bool,
    /// Network latency and fault rates.
    pub network: NetworkFaults,
    /// Disk fault rates and capacity.
    pub disk: DiskFaults,
    /// Maximum latency of a disk operation.
    pub disk_us: u64,
    /// Whether some nodes stay down at the end until a healed majority has shown liveness.
    pub majority_first: bool,
    /// Number of node crashes during cluster bootstrap.
    pub bootstrap_crashes: usize,
    /// Mean time between process crashes. For this and the other fault intervals, 0 means never.
    pub crash_every_us: u64,
    /// Mean time between power losses, at one or more nodes.
    pub power_every_us: u64,
    /// Mean time between network partitions.
    pub partition_every_us: u64,
    /// Mean time between process pauses.
    pub pause_every_us: u64,
    /// Mean time between wall-clock faults.
    pub clock_every_us: u64,
    /// Largest jump of a wall clock, in milliseconds.
    pub clock_jump_ms: i64,
    /// Largest offset that each wall clock has when the workload begins, in milliseconds.
    pub clock_skew_ms: i64,
    /// The bug planted in the core; requires a build with planted bugs.
    pub planted: Option<Bug>,
    /// Mean time between link faults: a clogged link or a truncated message.
    pub link_every_us: u64,
    /// Mean time between node slowdowns.
    pub slow_node_every_us: u64,
    /// Mean time between restarts with different settings.
    pub settings_every_us: u64,
    /// Mean time between operator mistakes, such as wiping a disk or restoring an old backup.
    pub operator_every_us: u64,
    /// Mean time between bucket creations, which require consensus on a new layout.
    pub layout_every_us: u64,
    /// Duration of the faults during cluster bootstrap, after which they are healed.
    pub bootstrap_faults_us: u64,
    /// Mean time between bit rot faults.
    pub rot_every_us: u64,
    /// Mean time between disk I/O errors.
    pub disk_error_every_us: u64,
    /// Mean time between lost or misdirected writes.
    pub bad_write_every_us: u64,
    /// Mean time between disk-full periods.
    pub disk_full_every_us: u64,
    /// Mean time between periods in which a disk is slow or stuck.
    pub slow_disk_every_us: u64,
    /// Mean time between truncated client requests.
    pub client_every_us: u64,
    /// Random writes, per thousand, that carry a forged context token.
    pub forged_contexts: u16,
    /// Random operations, per thousand, that are SCAN, COUNT or EXPLAIN.
    pub scans: u16,
    /// Random values, per thousand, that are large (up to 9 KiB).
    pub large: u16,
    /// Number of nodes that join after bootstrap, and take their share of the data.
    pub newcomers: usize,
    /// Mean time between ring changes: removals, replacements, joins, other replication factors.
    pub ring_every_us: u64,
    /// Number of clients that send RESP pipelines and check them against a sequential model.
    pub pipelines: u8,
    /// Whether one more client turns search on and searches throughout the run.
    pub search: bool,
    /// The mode of the cluster. In primary-secondary mode the first node prefers to be the primary,
    /// and the numbers of partitions and replicas are ignored.
    pub mode: Mode,
    /// In masterless mode, the percentage of random operations that are on keys of the log.
    pub conditional: u8,
    /// Redis clients that run transactions and a job queue.
    pub transactions: u8,
    /// The timeouts and table sizes of the core.
    pub bounds: Bounds,
    pub outage: Outage,
    /// The rate of successful operations that the random clients try to reach; 0 means none.
    pub catch_up_per_s: u64,
    /// Whether clients leave out most of the requests that test little (`clients/pace.rs`).
    pub frugal: bool,
    /// Redis clients that race plain and log writes on the same keys.
    pub racers: u8,
    /// Redis clients that run transactions across partitions beside plain reads and writes.
    pub spanning: u8,
    /// Redis clients that draw from the whole command table.
    pub commands: u8,
    /// Redis clients that expect the answers of one Redis server.
    pub strict: Strict,
    /// Whether an operator makes the racers' databases single partitions.
    pub single_partition: bool,
    /// Redis clients that write the counters, sets and hashes of a convergent bucket.
    pub mergers: u8,
    /// Redis clients that fill and read an evicting bucket.
    pub cachers: u8,
    /// Redis clients that write with the context of their own last write.
    pub chain_writers: u8,
    /// Redis clients of a bucket that an operator converts to and from a single partition.
    pub converters: u8,
    /// Clients that keep a copy of a bucket by following the change feed.
    pub consumers: u8,
    /// Clients that expect a search and that feed to reflect every acknowledged write.
    pub followers: u8,
    /// The size of each shard's journal for that feed; 0 means the usual one.
    pub journal_bytes: usize,
    /// Redis clients that check that a healthy majority serves writes through the log.
    pub probers: u8,
    /// Redis clients that check that one failure during a ring change stops nothing.
    pub ring_probers: u8,
    /// Whether the run draws one ring change, and the failure of one node during it.
    pub ring_failure: bool,
    /// Whether the run draws one restore or clone while those who could reveal it are cut off.
    pub absent_witness: bool,
    /// Each node's rate limit for anti-entropy and transfers; 0 means the usual one.
    pub sync_bytes_per_s: u64,
    /// Redis clients that subscribe to the messages of one more.
    pub subscribers: u8,
    /// Redis clients that cache the keys which one more writes.
    pub trackers: u8,
    /// Redis clients that all send a long pipeline at once.
    pub flooders: u8,
    /// The commands of each such pipeline.
    pub flood_commands: usize,
    /// The time before each flood, in microseconds.
    pub flood_interval_us: u64,
    /// Whether the flooders choose `quorum`, at which their commands on different keys run apart.
    pub floods_at_quorum: bool,
    /// The processor time that shards pay for their work.
    pub costs: Costs,
    /// The size of the pages of collections; 0 means the usual one.
    pub page_bytes: usize,
    /// The pause between the ranges of the content check, in microseconds; 0 disables it.
    pub content_check_us: u64,
    /// Whether the run ends with the loss of most replicas of large collections.
    pub disaster: bool,
    /// Whether it ends with corruption beyond the fault budget.
    pub corruption: bool,
    /// Whether it ends with crashes at durability `interval` or `os`.
    pub lax_durability: bool,
    /// Whether the links of a minority stay broken for long spells.
    pub broken_minority: bool,
    /// Whether a client compares the health of nodes with what its requests get.
    pub health_checks: bool,
    /// Whether the founders fill up before the newcomers join.
    pub full_join: bool,
    /// Mean time between graceful stops, in microseconds; 0 means never.
    pub stop_every_us: u64,
    /// The same for long spells in which one node is sick.
    pub sickness_every_us: u64,
    /// The same for faults that wait for a coverage point.
    pub aim_every_us: u64,
    /// Whether it runs a user's commands. At their size, constant scrubbing and the watch over
    /// each restart (V4) would take much of the time, so it does without them.
    pub is_rehearsal: bool,
    pub sites: Sites,
    /// The key whose replicas the scenario has chosen.
    pub pin: Option<Pin>,
    /// The random clients that mostly use the level `local`, and sometimes `each`.
    pub local_clients: IndexSet,
    /// How many they are; the first ones.
    pub random_local_clients: u8,
    /// The random clients that mostly use the level `available`.
    pub available_clients: IndexSet,
    /// How many they are; the last ones.
    pub random_available_clients: u8,
    /// Whether the final checks split the cluster, and ask both sides at `available`.
    pub final_split: bool,
    /// Mean time between cuts and outages of whole sites, in microseconds; 0 means never.
    pub site_cut_every_us: u64,
    /// The same for losses, removals and new replication factors of sites.
    pub site_change_every_us: u64,
    /// The same for changes of a node's memory budget and repair rate.
    pub reload_every_us: u64,
}

impl Options {
    /// How the nodes compare and copy their keys.
    pub(crate) fn sync(&self) -> SyncConfig {
        let bytes_per_s = match self.sync_bytes_per_s {
            0 => SyncConfig::default().bytes_per_s,
            given => given,
        };
        SyncConfig { dots_named: self.dot_log_entries, range_keys: self.range_keys, bytes_per_s }
    }

    /// Whether replicas catch up as fast as real ones. Only then is a catch-up timed.
    pub(crate) fn has_real_repair_speed(&self) -> bool {
        let (own, real) = (self.sync(), SyncConfig::default());
        own.range_keys >= real.range_keys && own.bytes_per_s >= real.bytes_per_s
    }

    /// Options for a run without faults.
    #[expect(clippy::too_many_lines, reason = "it is one table")]
    pub fn calm(seed: u64) -> Self {
        Self {
            seed,
            nodes: 3,
            shards: 1,
            partitions: 16,
            replicas: 3,
            gossip_us: GOSSIP_MS_DEFAULT * 1_000,
            segment_bytes: 64 * 1024,
            cache_bytes: 16 * 1024,
            dot_log_entries: DOT_LOG_ENTRIES_MAX,
            range_keys: SyncConfig::default().range_keys,
            hint_bytes: HINT_BYTES_DEFAULT,
            duration_us: 30_000_000,
            clients: 6,
            ops_per_s: 60,
            switch_node: 1,
            keys: 30,
            delete_after_read: 0,
            skewed: false,
            sliding_keys: false,
            batch_percent: 8,
            batches_at_one: 0,
            ttl_percent: 0,
            ttl_us: 10_000_000,
            attempts: 1,
            sessions: false,
            network: NetworkFaults::default(),
            disk: DiskFaults::default(),
            disk_us: 300,
            majority_first: false,
            bootstrap_crashes: 0,
            crash_every_us: 0,
            power_every_us: 0,
            partition_every_us: 0,
            pause_every_us: 0,
            clock_every_us: 0,
            clock_jump_ms: 60_000,
            clock_skew_ms: 0,
            planted: None,
            link_every_us: 0,
            slow_node_every_us: 0,
            settings_every_us: 0,
            operator_every_us: 0,
            layout_every_us: 0,
            bootstrap_faults_us: 0,
            rot_every_us: 0,
            disk_error_every_us: 0,
            bad_write_every_us: 0,
            disk_full_every_us: 0,
            slow_disk_every_us: 0,
            client_every_us: 0,
            forged_contexts: 0,
            scans: 0,
            large: 10,
            newcomers: 0,
            search: false,
            ring_every_us: 0,
            pipelines: 0,
            mode: Mode::Masterless,
            conditional: 0,
            transactions: 0,
            bounds: Bounds::default(),
            outage: Outage::default(),
            catch_up_per_s: 0,
            frugal: false,
            racers: 0,
            spanning: 0,
            commands: 0,
            strict: Strict::default(),
            single_partition: false,
            mergers: 0,
            cachers: 0,
            chain_writers: 0,
            converters: 0,
            consumers: 0,
            followers: 0,
            journal_bytes: 0,
            probers: 0,
            ring_probers: 0,
            ring_failure: false,
            absent_witness: false,
            sync_bytes_per_s: 0,
            subscribers: 0,
            trackers: 0,
            flooders: 0,
            flood_commands: 0,
            flood_interval_us: 0,
            floods_at_quorum: false,
            costs: Costs::default(),
            page_bytes: 0,
            content_check_us: 0,
            disaster: false,
            corruption: false,
            lax_durability: false,
            broken_minority: false,
            health_checks: false,
            full_join: false,
            stop_every_us: 0,
            sickness_every_us: 0,
            aim_every_us: 0,
            is_rehearsal: false,
            sites: Sites::default(),
            pin: None,
            local_clients: IndexSet::default(),
            random_local_clients: 0,
            available_clients: IndexSet::default(),
            random_available_clients: 0,
            final_split: false,
            site_cut_every_us: 0,
            site_change_every_us: 0,
            reload_every_us: 0,
        }
    }

    /// Runs `act` with the bounds and the planted bug of these options in force.
    pub(crate) fn in_force<T>(&self, act: impl FnOnce() -> T) -> T {
        bounds::with(&self.bounds.changed(), || planted::with(self.planted, act))
    }

    /// The bounds that are smaller than in a real node, each as `name = value`.
    pub fn small_bounds(&self) -> Vec<String> {
        let changed = self.bounds.changed();
        changed.iter().map(|(bound, value)| format!("{} = {value}", bound.name())).collect()
    }

    /// Whether any client draws its own requests.
    pub fn has_random_clients(&self) -> bool {
        let redis_clients = [
            self.pipelines,
            self.transactions,
            self.racers,
            self.spanning,
            self.commands,
            self.strict.clients,
            self.mergers,
            self.cachers,
            self.chain_writers,
            self.consumers,
            self.followers,
            self.probers,
            self.ring_probers,
            self.subscribers,
            self.trackers,
            self.flooders,
        ];
        self.clients > 0 || self.search || redis_clients.iter().any(|&count| count > 0)
    }

    /// Maximum think time of a client between two operations.
    pub(crate) fn pause_us(&self) -> u64 {
        (2_000_000 * self.clients as u64 / self.ops_per_s.max(1)).max(2)
    }

    /// Number of founding nodes, at least one.
    pub(crate) fn founders(&self) -> usize {
        self.nodes.saturating_sub(self.newcomers).max(1)
    }

    /// The same options without random clients or random faults.
    pub(crate) fn without_draws(self) -> Self {
        Self {
            clients: 0,
            clock_skew_ms: 0,
            crash_every_us: 0,
            power_every_us: 0,
            partition_every_us: 0,
            pause_every_us: 0,
            clock_every_us: 0,
            link_every_us: 0,
            slow_node_every_us: 0,
            settings_every_us: 0,
            operator_every_us: 0,
            layout_every_us: 0,
            rot_every_us: 0,
            disk_error_every_us: 0,
            bad_write_every_us: 0,
            disk_full_every_us: 0,
            slow_disk_every_us: 0,
            client_every_us: 0,
            ring_every_us: 0,
            stop_every_us: 0,
            sickness_every_us: 0,
            reload_every_us: 0,
            aim_every_us: 0,
            site_cut_every_us: 0,
            site_change_every_us: 0,
            random_local_clients: 0,
            random_available_clients: 0,
            full_join: false,
            broken_minority: false,
            ring_failure: false,
            absent_witness: false,
            outage: Outage { has_fault: false, ..self.outage },
            ..self
        }
    }

    /// Random options for a seed; a coin toss enables or disables each fault family.
    pub fn swarm(seed: u64) -> Self {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut options = Self::calm(seed);
        options.nodes = 5;
        options.shards = rng.random_range(1..=3);
        options.replicas = [1, 2, 3, 3, 3, 3, 5][rng.random_range(0..7)];
        options.keys = rng.random_range(8..=45);
        options.clients = rng.random_range(6..=11);
        options.ops_per_s = rng.random_range(40..=150);
        draw_network(&mut options.network, &mut rng);
        options.disk_us = [200, 1_000, 10_000, 100_000][rng.random_range(0..4)];
        options.disk.reorder_directory_ops = rng.random();
        draw_disk(&mut options.disk, &mut rng);
        options.majority_first = true;
        let mut every = |shortest: u64, longest: u64| {
            let drawn = rng.random_range(shortest..=longest);
            if rng.random() { drawn } else { 0 }
        };
        options.crash_every_us = every(1_000_000, 10_000_000);
        options.power_every_us = every(2_000_000, 12_000_000);
        options.partition_every_us = every(2_000_000, 8_000_000);
        options.pause_every_us = every(2_000_000, 8_000_000);
        options.clock_every_us = every(2_000_000, 8_000_000);
        options.clock_jump_ms = 3_600_000;
        options.link_every_us = every(1_000_000, 6_000_000);
        options.slow_node_every_us = every(3_000_000, 12_000_000);
        options.settings_every_us = every(8_000_000, 30_000_000);
        options.bootstrap_faults_us = every(500_000, 6_000_000);
        options.rot_every_us = every(1_000_000, 10_000_000);
        options.disk_error_every_us = every(3_000_000, 12_000_000);
        options.bad_write_every_us = every(5_000_000, 30_000_000);
        options.disk_full_every_us = every(3_000_000, 12_000_000);
        options.slow_disk_every_us = every(3_000_000, 12_000_000);
        options.batch_percent = [4, 8, 30][rng.random_range(0..3)];
        // Short segments are rolled, sealed and compacted many times in a run.
        options.segment_bytes = [16, 16, 64][rng.random_range(0..3)] * 1024;
        options.cache_bytes = [0, 16, 16][rng.random_range(0..3)] * 1024;
        options.bootstrap_crashes = [0, 0, 2, 4][rng.random_range(0..4)];
        options.ttl_percent = [0, 0, 20, 60][rng.random_range(0..4)];
        options.ttl_us = [1_000_000, 5_000_000, 20_000_000][rng.random_range(0..3)];
        options.client_every_us =
            if rng.random() { rng.random_range(500_000..=5_000_000) } else { 0 };
        options.forged_contexts = [0, 0, 10, 50][rng.random_range(0..4)];
        options.large = [0, 10, 40, 150][rng.random_range(0..4)];
        // The founding nodes must be enough to fill the replica sets without the newcomer.
        let may_come_later = options.replicas < 4 && rng.random_range(0..4_u8) == 0;
        options.newcomers = usize::from(may_come_later);
        options.scans = [0, 10, 30, 100][rng.random_range(0..4)];
        options.attempts = [1, 1, 2, 3][rng.random_range(0..4)];
        options.dot_log_entries =
            [16, DOT_LOG_ENTRIES_MAX, DOT_LOG_ENTRIES_MAX][rng.random_range(0..3)];
        options.sessions = rng.random();
        // For a rarely used key, replicas must converge on the last write without client traffic.
        options.skewed = rng.random();
        options.switch_node = [1, 1, 5][rng.random_range(0..3)];
        options.batches_at_one = [0, 0, 8][rng.random_range(0..3)];
        // With a slow-growing log, important records stay in the tail for a long time.
        if rng.random_range(0..8_u8) == 0 {
            options.ops_per_s /= 10;
        }
        options.range_keys = [1, 3, 1_000][rng.random_range(0..3)];
        options.sliding_keys = rng.random_range(0..4_u8) == 0;
        options.layout_every_us =
            if rng.random() { rng.random_range(1_000_000..=10_000_000) } else { 0 };
        options.operator_every_us = if rng.random_range(0..4_u8) == 0 {
            rng.random_range(2_000_000..=8_000_000)
        } else {
            0
        };
        options.in_theme(rng.random_range(0..16)).with_ring_changes()
    }

    /// The ring changes in odd seeds, and in all from 10^12 on. Some of those clusters also grow
    /// from few founders.
    fn with_ring_changes(self) -> Self {
        if self.seed.is_multiple_of(2) && self.seed < 1_000_000_000_000 {
            return self;
        }
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(!self.seed);
        let newcomers = [0, 0, 0, 1, 2, 4][rng.random_range(0..6)];
        Self { ring_every_us: rng.random_range(2_000_000..=8_000_000), newcomers, ..self }
    }

    /// Some seeds use a theme that targets a situation which the general mix rarely reaches.
    fn in_theme(self, theme: u8) -> Self {
        match theme {
            0 => self.with_batches_on_full_disks(),
            1 => self.with_rot_in_the_log_tail(),
            2 => self.with_hints_that_rot(),
            3 => self.with_careless_operators(),
            4 => self.with_regrets(),
            _ => self,
        }
    }

    /// Most disks are full and slow while batches are written, so few nodes hold each of them.
    fn with_batches_on_full_disks(self) -> Self {
        Self {
            segment_bytes: 16 * 1024,
            cache_bytes: 0,
            disk_us: 100_000,
            disk_full_every_us: 2_000_000,
            batch_percent: 30,
            batches_at_one: 8,
            large: 150,
            ..self
        }
    }

    /// The only fault is rot in the log's tail, right after large values have triggered compaction.
    fn with_rot_in_the_log_tail(self) -> Self {
        Self {
            nodes: self.nodes,
            shards: self.shards,
            segment_bytes: 16 * 1024,
            clients: 4,
            ops_per_s: 8,
            keys: self.keys,
            large: 600,
            rot_every_us: 1_000_000,
            majority_first: true,
            ..Self::calm(self.seed)
        }
    }

    /// Operators repeatedly wipe a disk, restore an old backup or delete a file.
    fn with_careless_operators(self) -> Self {
        Self {
            nodes: self.nodes,
            shards: self.shards,
            segment_bytes: 16 * 1024,
            clients: 8,
            keys: 24,
            ops_per_s: 130,
            sessions: true,
            crash_every_us: 5_000_000,
            partition_every_us: 6_000_000,
            operator_every_us: 4_000_000,
            layout_every_us: 500_000,
            majority_first: true,
            ..Self::calm(self.seed)
        }
    }

    /// Clients delete on one side of a network partition a key that they just read on the other.
    /// The dot log and hints are disabled, so anti-entropy must compare keys.
    fn with_regrets(self) -> Self {
        Self {
            nodes: self.nodes,
            shards: self.shards,
            dot_log_entries: 0,
            hint_bytes: 0,
            clients: 8,
            keys: 100,
            sliding_keys: true,
            sessions: true,
            switch_node: 8,
            delete_after_read: 8,
            partition_every_us: 3_000_000,
            majority_first: true,
            ..Self::calm(self.seed)
        }
    }

    /// Replicas are often unreachable; some of their hints exceed the size limit, and some rot.
    fn with_hints_that_rot(self) -> Self {
        Self {
            replicas: 3,
            segment_bytes: 16 * 1024,
            cache_bytes: 0,
            hint_bytes: 8_000,
            crash_every_us: 2_000_000,
            partition_every_us: 4_000_000,
            rot_every_us: 200_000,
            ..self
        }
    }
}

/// Draws disk error rates. A failed write or fsync stops the process and is never retried.
fn draw_disk(disk: &mut DiskFaults, rng: &mut Xoshiro256PlusPlus) {
    let mut chance = |most: u32| {
        let drawn = rng.random_range(0..=most);
        if rng.random() { drawn } else { 0 }
    };
    disk.write_error = chance(1_000);
    disk.sync_error = chance(1_000);
    disk.open_error = chance(10_000);
    // A misread bit counts as corruption if the second read is wrong too.
    disk.read_error = chance(1_000);
    disk.read_flip = chance(1_000);
}

fn draw_network(network: &mut NetworkFaults, rng: &mut Xoshiro256PlusPlus) {
    network.delay_max_us = [500, 2_000, 10_000, 50_000][rng.random_range(0..4)];
    let mut chance = |most: u32| {
        let drawn = rng.random_range(0..=most);
        if rng.random() { drawn } else { 0 }
    };
    network.loss = chance(100_000);
    // A few lossy runs lose so much that hardly any request gets all of its responses.
    if network.loss > 80_000 {
        network.loss = 200_000;
    }
    network.dup = chance(300_000);
    network.straggler = chance(20_000);
    network.corrupt = chance(2_000);
    network.stale = chance(5_000);
    let queue = [0, 0, 20, 200][rng.random_range(0..4)];
    network.queue = queue;
}
