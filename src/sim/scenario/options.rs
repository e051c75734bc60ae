//! What a random run is made of, drawn from its seed.
//!
//! Swarm sampling: each family of faults is absent in about half of the seeds, so that what one
//! family hides another run shows. Source: Groce et al., "Swarm Testing", ISSTA 2012.

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use crate::cluster::GOSSIP_MS_DEFAULT;
use crate::limits::{DOTS_NAMED_MAX, HINT_BYTES_DEFAULT};
use crate::planted::Bug;
use crate::shard::SyncConfig;
use crate::sim::world::disk::DiskFaults;
use crate::sim::world::network::NetworkFaults;

/// Everything that a run needs beside its seed. Times in virtual microseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each holds or not, whatever the others say")]
pub struct Options {
    /// Where all chance of the run comes from.
    pub seed: u64,
    /// Nodes, 1 to 16.
    pub nodes: usize,
    /// Shards of each node, 1 to 3.
    pub shards: u16,
    /// Partitions of the ring.
    pub partitions: u16,
    /// Copies of each key.
    pub replicas: u8,
    /// Time between two rounds of gossip of a node, in whole milliseconds.
    pub gossip_us: u64,
    /// Bytes of a log segment.
    pub segment_bytes: u64,
    /// Bytes of records that a node keeps in memory; it reads all others from its disk.
    pub cache_bytes: usize,
    /// Events that a node can name to who missed them; the keys of others have to be compared.
    pub dots_named: usize,
    /// Keys that replicas compare at a time, at most a page.
    pub range_keys: u16,
    /// What a node may keep for others that did not acknowledge it, in bytes.
    pub hint_bytes: u64,
    /// How long clients work and faults happen, after the birth of the cluster.
    pub duration_us: u64,
    /// Clients that draw what they ask, each with one operation under way at a time.
    pub clients: usize,
    /// How many operations they begin in a second, all together, while every answer comes at once.
    pub ops_per_s: u64,
    /// Of ten operations that a client draws, how many go through another node than the last one.
    pub roams: u8,
    /// Keys that clients compete for.
    pub keys: usize,
    /// Of ten keys that clients have just read, how many they delete at once.
    pub regrets: u8,
    /// Whether some keys are asked for often and others hardly ever.
    pub skewed: bool,
    /// Whether clients move on from key to key: those of before stay as they are.
    pub moves_on: bool,
    /// Of a hundred operations that clients draw, how many are bulks.
    pub bulks: u8,
    /// Of ten bulks that clients draw, how many wait for one replica only, besides those that do
    /// anyway.
    pub hasty: u8,
    /// Of a hundred writes that clients draw, how many write what ends.
    pub ends: u8,
    /// How long what ends lasts at most.
    pub ttl_us: u64,
    /// How often clients send each write, under one id and through one node after the other.
    pub tries: u8,
    /// Whether clients carry what they have seen from node to node. Then they ask for fewer
    /// replicas.
    pub sessions: bool,
    /// How links behave.
    pub network: NetworkFaults,
    /// How disks behave.
    pub disk: DiskFaults,
    /// Longest time of one disk operation.
    pub disk_us: u64,
    /// Whether at the end some nodes stay down until a healed majority has answered without them.
    pub core_first: bool,
    /// Times that a node dies while the cluster is about to be born.
    pub birth_crashes: usize,
    /// Mean time between two faults of each kind; 0 = never.
    pub crash_every_us: u64,
    /// Likewise: power goes at one or more nodes.
    pub power_every_us: u64,
    /// Likewise: the network falls apart for a while.
    pub partition_every_us: u64,
    /// Likewise: a node stands still for a while.
    pub pause_every_us: u64,
    /// Likewise: a wall clock jumps.
    pub clock_every_us: u64,
    /// Largest jump of a wall clock, in milliseconds.
    pub clock_jump_ms: i64,
    /// The mistake that the core suffers from, in a build that can plant one.
    pub planted: Option<Bug>,
    /// Likewise: the way from one node to another is clogged, or a message on it is cut short.
    pub link_every_us: u64,
    /// Likewise: a node is slow for a while.
    pub slow_node_every_us: u64,
    /// Likewise: a node is started anew with other settings.
    pub settings_every_us: u64,
    /// Likewise: the disk of a node is emptied, or replaced by an older copy.
    pub operator_every_us: u64,
    /// Likewise: a node is asked for a new bucket, on which all must agree.
    pub layout_every_us: u64,
    /// How long things go wrong before the cluster is born; then they are mended.
    pub birth_trouble_us: u64,
    /// Likewise: a bit rots on some disk.
    pub rot_every_us: u64,
    /// Likewise: one operation of a disk fails.
    pub disk_error_every_us: u64,
    /// Likewise: a write is acknowledged, and lost or gone elsewhere.
    pub astray_every_us: u64,
    /// Likewise: a disk is full for a while.
    pub disk_full_every_us: u64,
    /// Likewise: a disk is slow or stuck for a while.
    pub slow_disk_every_us: u64,
    /// Likewise: a client sends half a request.
    pub client_every_us: u64,
    /// Of a thousand writes that clients draw, how many carry a token that nobody gave them.
    pub forgeries: u16,
    /// Of a thousand operations that clients draw, how many are walks over all keys, counts and
    /// explanations.
    pub looks: u16,
    /// Of a thousand values that clients draw, how many have up to 9 KiB.
    pub large: u16,
    /// Nodes that start after the birth of the cluster; they join it, and hold nothing.
    pub newcomers: usize,
}

impl Options {
    /// A run in which nothing goes wrong.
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
            dots_named: DOTS_NAMED_MAX,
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
        }
    }

    /// Longest pause of a client between two operations.
    pub(in crate::sim) fn pause_us(&self) -> u64 {
        (2_000_000 * self.clients as u64 / self.ops_per_s.max(1)).max(2)
    }

    /// Number of nodes that start first, one at least.
    pub(in crate::sim) fn founders(&self) -> usize {
        self.nodes.saturating_sub(self.newcomers).max(1)
    }

    /// The same world, where nothing is drawn on top of what a scenario says.
    pub(in crate::sim) fn without_draws(self) -> Self {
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
            ..self
        }
    }

    /// The run of a seed: every family of faults is in it or not by the toss of a coin.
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
        options.astray_every_us = every(10_000_000, 60_000_000);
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
        // The others must have rows of their own without it.
        let may_come_later = options.replicas < 4 && rng.random_range(0..4_u8) == 0;
        options.newcomers = usize::from(may_come_later);
        options.looks = [0, 10, 30, 100][rng.random_range(0..4)];
        options.tries = [1, 1, 2, 3][rng.random_range(0..4)];
        options.dots_named = [16, DOTS_NAMED_MAX, DOTS_NAMED_MAX][rng.random_range(0..3)];
        options.sessions = rng.random();
        // What is written last of a key is what its replicas must agree on by themselves.
        options.skewed = rng.random();
        options.roams = [1, 1, 5][rng.random_range(0..3)];
        options.hasty = [0, 0, 8][rng.random_range(0..3)];
        // In a log that hardly grows nothing comes after what matters for long.
        if rng.random_range(0..8_u8) == 0 {
            options.ops_per_s /= 10;
        }
        options.range_keys = [1, 3, 1_000][rng.random_range(0..3)];
        options.moves_on = rng.random_range(0..4_u8) == 0;
        options.layout_every_us =
            if rng.random() { rng.random_range(1_000_000..=10_000_000) } else { 0 };
        options.operator_every_us = if rng.random_range(0..4_u8) == 0 {
            rng.random_range(3_000_000..=20_000_000)
        } else {
            0
        };
        options.in_theme(rng.random_range(0..16))
    }

    /// Some worlds are about one thing, which the others hardly ever come to.
    fn in_theme(self, theme: u8) -> Self {
        match theme {
            0 => self.with_batches_on_full_disks(),
            1 => self.with_an_end_that_rots(),
            2 => self.with_hints_that_rot(),
            3 => self.with_careless_operators(),
            4 => self.with_regrets(),
            _ => self,
        }
    }

    /// Most disks are full and slow while batches are logged, so that few nodes have their logs.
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

    /// Nothing but the end of logs rots, right after long values have let one be compacted.
    fn with_an_end_that_rots(self) -> Self {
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

    /// Somebody empties a disk, restores an old copy of it or deletes a file, again and again.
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

    /// Clients delete on one side of a cut what they have just read on the other. Nobody can name
    /// what others missed or keeps it for them, so that replicas have to compare their keys.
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

    /// Members are often away. Of what others keep for them some has no room, and some rots.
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

/// Errors that end the process: it never tries again what failed.
fn draw_disk(disk: &mut DiskFaults, rng: &mut Xoshiro256PlusPlus) {
    let mut chance = |most: u32| {
        let drawn = rng.random_range(0..=most);
        if rng.random() { drawn } else { 0 }
    };
    disk.write_error = chance(1_000);
    disk.sync_error = chance(1_000);
    disk.open_error = chance(10_000);
    // A bit that is misread counts as rot where the second look is wrong too.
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
    // Of those that lose anything a few lose so much that hardly a question has all its answers.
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
