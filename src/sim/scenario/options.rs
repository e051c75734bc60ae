//! Simulation options, and their random generation from a seed.
//!
//! Swarm testing: each fault family is disabled in about half of the seeds, so that a bug that one
//! family masks shows up in another run. Source: Groce et al., "Swarm Testing", ISSTA 2012.

use peerage_core::cluster::GOSSIP_MS_DEFAULT;
use peerage_core::limits::{DOT_LOG_ENTRIES_MAX, HINT_BYTES_DEFAULT};
use peerage_core::planted::Bug;
use peerage_core::shard::SyncConfig;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::hardware::{DiskFaults, NetworkFaults};
use super::ordered::LogOptions;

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
    pub dots_named: usize,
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
    pub roams: u8,
    /// Number of keys that the random clients use.
    pub keys: usize,
    /// Reads, out of ten, after which the client deletes the key at once.
    pub regrets: u8,
    /// Whether key popularity is skewed rather than uniform.
    pub skewed: bool,
    /// Whether clients use a sliding window of keys, leaving earlier keys untouched.
    pub moves_on: bool,
    /// Percentage of random operations that are batches.
    pub bulks: u8,
    /// Random batches, out of ten, that are forced to level `one`, besides those that draw that
    /// level anyway.
    pub hasty: u8,
    /// Percentage of random writes that have a TTL.
    pub ends: u8,
    /// Maximum TTL.
    pub ttl_us: u64,
    /// Attempts per write, sent under one request id through successive nodes.
    pub tries: u8,
    /// Whether clients use session tokens. If so, they use level `one` more often.
    pub sessions: bool,
    /// Network latency and fault rates.
    pub network: NetworkFaults,
    /// Disk fault rates and capacity.
    pub disk: DiskFaults,
    /// Maximum latency of a disk operation.
    pub disk_us: u64,
    /// Whether some nodes stay down at the end until a healed majority has shown liveness.
    pub core_first: bool,
    /// Number of node crashes during cluster bootstrap.
    pub birth_crashes: usize,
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
    pub birth_trouble_us: u64,
    /// Mean time between bit rot faults.
    pub rot_every_us: u64,
    /// Mean time between disk I/O errors.
    pub disk_error_every_us: u64,
    /// Mean time between lost or misdirected writes.
    pub astray_every_us: u64,
    /// Mean time between disk-full periods.
    pub disk_full_every_us: u64,
    /// Mean time between periods in which a disk is slow or stuck.
    pub slow_disk_every_us: u64,
    /// Mean time between truncated client requests.
    pub client_every_us: u64,
    /// Random writes, per thousand, that carry a forged context token.
    pub forgeries: u16,
    /// Random operations, per thousand, that are SCAN, COUNT or EXPLAIN.
    pub looks: u16,
    /// Random values, per thousand, that are large (up to 9 KiB).
    pub large: u16,
    /// Number of nodes that join after bootstrap, and take their share of the data.
    pub newcomers: usize,
    /// Mean time between ring changes: removals, replacements, joins, other replication factors.
    pub ring_every_us: u64,
    /// Number of clients that send RESP pipelines and check them against a sequential model.
    pub pipelines: u8,
    /// The mode of the cluster, and the share of conditional writes.
    pub log: LogOptions,
    /// Whether one more client turns search on and searches throughout the run.
    pub search: bool,
}

impl Options {
    /// Options for a run without faults.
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
            dots_named: DOT_LOG_ENTRIES_MAX,
            range_keys: SyncConfig::default().range_keys,
            hint_bytes: HINT_BYTES_DEFAULT,
            duration_us: 30_000_000,
            clients: 6,
            ops_per_s: 60,
            roams: 1,
            keys: 30,
            regrets: 0,
            skewed: false,
            moves_on: false,
            bulks: 8,
            hasty: 0,
            ends: 0,
            ttl_us: 10_000_000,
            tries: 1,
            sessions: false,
            network: NetworkFaults::default(),
            disk: DiskFaults::default(),
            disk_us: 300,
            core_first: false,
            birth_crashes: 0,
            crash_every_us: 0,
            power_every_us: 0,
            partition_every_us: 0,
            pause_every_us: 0,
            clock_every_us: 0,
            clock_jump_ms: 60_000,
            planted: None,
            link_every_us: 0,
            slow_node_every_us: 0,
            settings_every_us: 0,
            operator_every_us: 0,
            layout_every_us: 0,
            birth_trouble_us: 0,
            rot_every_us: 0,
            disk_error_every_us: 0,
            astray_every_us: 0,
            disk_full_every_us: 0,
            slow_disk_every_us: 0,
            client_every_us: 0,
            forgeries: 0,
            looks: 0,
            large: 10,
            newcomers: 0,
            search: false,
            ring_every_us: 0,
            pipelines: 0,
            log: LogOptions::default(),
        }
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
    pub(crate) fn without_draws(mut self) -> Self {
        let extras = &mut self.log.extras;
        (extras.stop_every_us, extras.sickness_every_us) = (0, 0);
        extras.reload_every_us = 0;
        extras.full_join = false;
        (extras.aim_every_us, extras.broken_minority) = (0, false);
        extras.outage.has_fault = false;
        extras.ring_failure = false;
        extras.absent_witness = false;
        (extras.site_cut_every_us, extras.site_change_every_us) = (0, 0);
        extras.random_available_clients = 0;
        (extras.random_local_clients, extras.upgrade_every_us) = (0, 0);
        Self {
            clients: 0,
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
            astray_every_us: 0,
            disk_full_every_us: 0,
            slow_disk_every_us: 0,
            client_every_us: 0,
            ring_every_us: 0,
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
        options.disk.names_reorder = rng.random();
        draw_disk(&mut options.disk, &mut rng);
        options.core_first = true;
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
        options.birth_trouble_us = every(500_000, 6_000_000);
        options.rot_every_us = every(1_000_000, 10_000_000);
        options.disk_error_every_us = every(3_000_000, 12_000_000);
        options.astray_every_us = every(5_000_000, 30_000_000);
        options.disk_full_every_us = every(3_000_000, 12_000_000);
        options.slow_disk_every_us = every(3_000_000, 12_000_000);
        options.bulks = [4, 8, 30][rng.random_range(0..3)];
        // Short segments are rolled, sealed and compacted many times in a run.
        options.segment_bytes = [16, 16, 64][rng.random_range(0..3)] * 1024;
        options.cache_bytes = [0, 16, 16][rng.random_range(0..3)] * 1024;
        options.birth_crashes = [0, 0, 2, 4][rng.random_range(0..4)];
        options.ends = [0, 0, 20, 60][rng.random_range(0..4)];
        options.ttl_us = [1_000_000, 5_000_000, 20_000_000][rng.random_range(0..3)];
        options.client_every_us =
            if rng.random() { rng.random_range(500_000..=5_000_000) } else { 0 };
        options.forgeries = [0, 0, 10, 50][rng.random_range(0..4)];
        options.large = [0, 10, 40, 150][rng.random_range(0..4)];
        // The founding nodes must be enough to fill the replica sets without the newcomer.
        let may_come_later = options.replicas < 4 && rng.random_range(0..4_u8) == 0;
        options.newcomers = usize::from(may_come_later);
        options.looks = [0, 10, 30, 100][rng.random_range(0..4)];
        options.tries = [1, 1, 2, 3][rng.random_range(0..4)];
        options.dots_named = [16, DOT_LOG_ENTRIES_MAX, DOT_LOG_ENTRIES_MAX][rng.random_range(0..3)];
        options.sessions = rng.random();
        // For a rarely used key, replicas must converge on the last write without client traffic.
        options.skewed = rng.random();
        options.roams = [1, 1, 5][rng.random_range(0..3)];
        options.hasty = [0, 0, 8][rng.random_range(0..3)];
        // With a slow-growing log, important records stay in the tail for a long time.
        if rng.random_range(0..8_u8) == 0 {
            options.ops_per_s /= 10;
        }
        options.range_keys = [1, 3, 1_000][rng.random_range(0..3)];
        options.moves_on = rng.random_range(0..4_u8) == 0;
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

    /// Most disks are full and slow while batches are logged, so few nodes hold each batch log.
    fn with_batches_on_full_disks(self) -> Self {
        Self {
            segment_bytes: 16 * 1024,
            cache_bytes: 0,
            disk_us: 100_000,
            disk_full_every_us: 2_000_000,
            bulks: 30,
            hasty: 8,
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
            core_first: true,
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
            core_first: true,
            ..Self::calm(self.seed)
        }
    }

    /// Clients delete on one side of a network partition a key that they just read on the other.
    /// The dot log and hints are disabled, so anti-entropy must compare keys.
    fn with_regrets(self) -> Self {
        Self {
            nodes: self.nodes,
            shards: self.shards,
            dots_named: 0,
            hint_bytes: 0,
            clients: 8,
            keys: 100,
            moves_on: true,
            sessions: true,
            roams: 8,
            regrets: 8,
            partition_every_us: 3_000_000,
            core_first: true,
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
