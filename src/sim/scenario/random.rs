//! The features that a random seed exercises, on top of the faults of [`Options::swarm`].
//!
//! A seed draws a few features and not all. That keeps it cheap, and keeps one workload from hiding
//! the bugs of another. Each further workload replaces a part of the plain clients' load.
//!
//! The plain workload mixes reads, writes and batches of 1 to 40 keys at all levels, with some
//! values that span many sectors. In half of the seeds clients send each write two or three times
//! through different nodes, and then ask for its outcome or reuse its id. Most seeds also scan,
//! count and explain keys, during the faults and again at the end. A few seeds concentrate on one
//! theme so that rare conditions coincide: batches on full disks, corruption at the end of the log,
//! wiped and cloned disks, or deletes across a network partition.
//!
//! A seed with sites has four to nine nodes, and 1 to 120 ms between the sites. Three quarters of
//! its plain clients mostly use `local` and `each`. Sites are cut off, lose power, are added, get
//! other replication factors, and are removed, alive or after their loss. In a quarter of these
//! seeds nothing else goes wrong, so that the oracles of availability apply throughout.

use peerage_core::api::Mode;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::bounds::Bounds;
use super::hardware::{Costs, SLOW_DISK_US};
use super::options::Options;
use super::{Place, Scenario};

/// Tells this random stream from the others of a seed.
const STREAM: u64 = 0x6665_6174_7572_6573;
/// The stream of everything about sites, so that a seed without them does not depend on it.
const SITES_STREAM: u64 = 0x0073_6974_6573_2121;
/// The same for the evicting bucket.
const CACHE_STREAM: u64 = 0x0063_6163_6865_2121;
/// The same for the chains of writes.
const CHAIN_STREAM: u64 = 0x6368_6169_6e73_2121;
/// The same for client tracking.
const TRACKING_STREAM: u64 = 0x7472_6163_6b69_6e67;
/// The same for the bucket that is converted.
const CONVERSION_STREAM: u64 = 0x636f_6e76_6572_7421;
/// The same for the consumers of the change feed.
const FEED_STREAM: u64 = 0x6368_616e_6765_7321;
/// The same for the content check.
const CONTENT_STREAM: u64 = 0x636f_6e74_656e_7421;
/// The same for the loss of most replicas at the end.
const DISASTER_STREAM: u64 = 0x6469_7361_7374_6572;
/// The same for the health checks.
const HEALTH_STREAM: u64 = 0x6865_616c_7468_2121;
/// The same for the pace of the clients.
const PACE_STREAM: u64 = 0x7061_6365_2121_2121;
/// The same for overload.
const OVERLOAD_STREAM: u64 = 0x6f76_6572_6c6f_6164;
/// The same for transactions across partitions.
const SPANNING_STREAM: u64 = 0x7370_616e_6e69_6e67;
/// The same for the clients of the whole command table.
const COMMANDS_STREAM: u64 = 0x636f_6d6d_616e_6473;
/// The same for reloaded settings.
const RELOAD_STREAM: u64 = 0x7265_6c6f_6164_2121;
/// The same for the level `available`.
const AVAILABLE_STREAM: u64 = 0x6176_6169_6c61_626c;
/// A seed that draws at most this rate is meant to have a log that grows slowly.
const SLOW_OPS_PER_S: u64 = 15;
/// The sizes of the sites of a seed. The cost of a run grows with the square of its nodes.
const SITE_SIZES: [&[usize]; 10] = [
    &[3, 3],
    &[3, 3],
    &[3, 3],
    &[3, 2],
    &[4, 3],
    &[3, 1],
    &[3, 3, 1],
    &[2, 2, 2],
    &[3, 1, 1],
    &[3, 3, 3],
];

impl Scenario {
    /// The random scenario of a seed, in this mode or else in one that it draws. `is_conditional`
    /// puts most operations of a masterless run on keys of the log.
    pub fn random_in(seed: u64, mode: Option<Mode>, is_conditional: bool) -> Self {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed ^ STREAM);
        let drawn = if rng.random_ratio(1, 6) { Mode::PrimarySecondary } else { Mode::Masterless };
        let mode = mode.unwrap_or(drawn);
        let is_conditional = (rng.random_ratio(1, 5) || is_conditional) && mode == Mode::Masterless;
        let mut options = Options::swarm_in(seed, mode, is_conditional);
        options.draw_size();
        if rng.random_ratio(1, 8) {
            options = options.with_one_sick_node();
        }
        options.draw_broken_minority();
        options.draw_pace();
        options.draw_features(&mut rng);
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(!seed ^ SITES_STREAM);
        if mode == Mode::Masterless && rng.random_ratio(1, 4) {
            options.draw_sites();
        }
        if Xoshiro256PlusPlus::seed_from_u64(seed ^ CACHE_STREAM).random_ratio(1, 6) {
            options.cachers = 3;
        }
        if Xoshiro256PlusPlus::seed_from_u64(seed ^ TRACKING_STREAM).random_ratio(1, 5) {
            options.trackers = 2;
        }
        if Xoshiro256PlusPlus::seed_from_u64(seed ^ CHAIN_STREAM).random_ratio(1, 5) {
            options.chain_writers = 3;
        }
        if Xoshiro256PlusPlus::seed_from_u64(seed ^ CONVERSION_STREAM).random_ratio(1, 6) {
            options.converters = 2;
        }
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed ^ FEED_STREAM);
        if rng.random_ratio(1, 5) {
            options.consumers = 3;
            options.journal_bytes = [0, 2_000, 16_000][rng.random_range(0..3)];
        }
        if Xoshiro256PlusPlus::seed_from_u64(seed ^ CONTENT_STREAM).random_ratio(1, 3) {
            options.content_check_us = 700_000;
        }
        options.health_checks = Xoshiro256PlusPlus::seed_from_u64(seed ^ HEALTH_STREAM).random();
        options.disaster =
            Xoshiro256PlusPlus::seed_from_u64(seed ^ DISASTER_STREAM).random_ratio(1, 8);
        super::ring_failure::draw_options(&mut options);
        options.draw_growth();
        options.draw_overload();
        options.draw_spanning();
        options.draw_commands();
        options.draw_reloads();
        options.draw_available();
        options.bounds = Bounds::draw(seed);
        options.draw_aims();
        options.draw_data_loss();
        super::absent_witness::draw_options(&mut options);
        options.draw_outage();
        Self::of(format!("random seed {seed}"), options)
    }
}

impl Options {
    /// The only faults are long spells in which one node is sick, so that the availability oracle
    /// has much to demand.
    fn with_one_sick_node(self) -> Self {
        let Self { nodes, shards, mode, conditional, .. } = self;
        Self {
            nodes,
            shards,
            mode,
            conditional,
            probers: 2,
            sickness_every_us: 7_000_000,
            segment_bytes: 16 * 1024,
            ops_per_s: 30,
            ..Self::calm(self.seed)
        }
    }

    /// In a third of the masterless seeds, half of the random clients mostly use `available`.
    fn draw_available(&mut self) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ AVAILABLE_STREAM);
        if rng.random_ratio(1, 3) && self.mode == Mode::Masterless {
            let half = u8::try_from(self.clients.div_ceil(2)).unwrap_or(u8::MAX);
            (self.random_available_clients, self.final_split) = (half, true);
        }
    }

    /// One seed in eight keeps a steady pace, and so sends many requests to a cluster that is down.
    fn draw_pace(&mut self) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ PACE_STREAM);
        self.frugal = rng.random_ratio(7, 8);
        if self.frugal && self.ops_per_s > SLOW_OPS_PER_S {
            self.catch_up_per_s = rng.random_range(50..=100);
            // These cost many times what other operations do, and need not grow with them.
            (self.scans, self.large) = (self.scans / 2, self.large / 2);
        }
    }

    /// One seed in ten has slow nodes and floods. Half of those have no fault, so that the oracle
    /// of overload applies throughout.
    fn draw_overload(&mut self) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ OVERLOAD_STREAM);
        // The flooders' keys would change how long those ring changes take.
        if !rng.random_ratio(1, 8) || self.ring_failure || self.full_join {
            return;
        }
        let is_alone = rng.random();
        if is_alone {
            self.drop_faults();
            (self.newcomers, self.shards, self.duration_us) = (0, 1, 18_000_000);
            (self.ops_per_s, self.catch_up_per_s) = (self.ops_per_s.min(30), 0);
        }
        // With tiny ranges or segments, the flooders' keys would take most of the run.
        let calm = Self::calm(self.seed);
        (self.range_keys, self.segment_bytes) = (calm.range_keys, calm.segment_bytes);
        let input_us = rng.random_range(150..=350);
        self.costs = Costs { input_us, message_us: input_us, kib_us: input_us / 8 };
        self.flooders = rng.random_range(2..=8);
        self.flood_commands = if is_alone { 800 } else { 300 } / usize::from(self.flooders);
        self.flood_interval_us = 7_000_000;
    }

    /// A quarter of the masterless seeds have transactions across partitions.
    fn draw_spanning(&mut self) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ SPANNING_STREAM);
        if rng.random_ratio(1, 4) && self.mode == Mode::Masterless {
            self.spanning = 3;
        }
    }

    /// About a fifth of the seeds draw from the whole command table, above all those in which its
    /// keys can meet evictions or conversions.
    fn draw_commands(&mut self) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ COMMANDS_STREAM);
        let is_mixed = self.cachers > 0 || self.converters > 0;
        if rng.random_ratio(1 + u32::from(is_mixed), 5) {
            self.commands = 3;
        }
    }

    /// A fifth of the seeds reload settings, unless they depend on a slow repair rate.
    fn draw_reloads(&mut self) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ RELOAD_STREAM);
        if rng.random_ratio(1, 5) && self.sync_bytes_per_s == 0 {
            self.reload_every_us = rng.random_range(1_000_000..=5_000_000);
        }
    }

    /// Keeps the workloads, and drops every fault.
    fn drop_faults(&mut self) {
        let (calm, clients) = (Self::calm(self.seed), self.clients);
        let mut options = Self { clients, ..self.clone().without_draws() };
        (options.network, options.disk, options.disk_us) = (calm.network, calm.disk, calm.disk_us);
        options.probers = 1;
        *self = options;
    }

    fn draw_features(&mut self, rng: &mut Xoshiro256PlusPlus) {
        let mut sometimes = |one_in, count: u8| if rng.random_ratio(1, one_in) { count } else { 0 };
        self.pipelines = sometimes(6, 2);
        self.transactions = sometimes(8, 2);
        self.search = sometimes(8, 1) > 0;
        // Nothing is promised about time while every link or every disk is bad.
        let has_deadlines = self.network.is_reliable() && self.disk_us < SLOW_DISK_US;
        self.racers = sometimes(4, 3);
        self.subscribers = sometimes(8, 2);
        self.probers = (sometimes(2, 1) * u8::from(has_deadlines)).max(self.probers);
        if rng.random_ratio(1, 3) {
            self.stop_every_us = rng.random_range(3_000_000..=15_000_000);
        }
        // Clocks that differ by seconds pass for correct, and must not reorder writes.
        if self.racers > 0 && rng.random() {
            self.clock_jump_ms = 5_000;
        }
        self.single_partition = rng.random();
        // With the smallest size, every collection has pages.
        self.page_bytes = [0, 1, 1, 24, 96][rng.random_range(0..5)];
        if rng.random_ratio(1, 4) && self.mode == Mode::Masterless {
            self.mergers = 3;
        }
        let workloads =
            [self.pipelines, self.transactions, self.search.into(), self.racers, self.mergers];
        let shares = 1 + workloads.iter().filter(|&&clients| clients > 0).count() as u64;
        self.ops_per_s = self.ops_per_s.div_ceil(shares);
    }
}

impl Options {
    /// Spreads a masterless cluster over two or three sites, unless it has sites already.
    pub fn draw_sites(&mut self) {
        if !self.sites().is_empty() {
            return;
        }
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ SITES_STREAM);
        let sizes = SITE_SIZES[rng.random_range(0..SITE_SIZES.len())];
        // In some seeds only the sites have faults, so that the oracles of availability apply.
        let has_other_faults = rng.random_ratio(3, 4);
        if !has_other_faults {
            self.drop_faults();
        }
        self.nodes = 0;
        for (name, size) in ["eu", "us", "ap"].into_iter().zip(sizes) {
            let places: Vec<Place> = (self.nodes..self.nodes + size).collect();
            let latency_us = [1_000, 10_000, 40_000, 120_000][rng.random_range(0..4)];
            self.sites.push(name, &places, latency_us);
            self.nodes += size;
        }
        // Either the last site is added under load, or it may gain a node.
        let last = sizes[sizes.len() - 1];
        self.newcomers = if rng.random_ratio(1, 4) { last } else { self.newcomers.min(last - 1) };
        (self.replicas, self.shards) = (self.replicas.min(3), self.shards.min(2));
        self.ops_per_s = (self.ops_per_s * 3).div_ceil(self.nodes as u64);
        self.catch_up_per_s = self.catch_up_per_s * 3 / self.nodes as u64;
        self.random_local_clients = u8::try_from(self.clients * 3 / 4).unwrap_or(u8::MAX);
        if !has_other_faults || rng.random() {
            self.site_cut_every_us = rng.random_range(4_000_000..=12_000_000);
        }
        if rng.random() {
            self.site_change_every_us = rng.random_range(4_000_000..=10_000_000);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_across_partitions_meet_every_family_of_faults() {
        let seeds = (1..1_000).map(|seed| Scenario::random(seed).options);
        let seeds: Vec<Options> = seeds.filter(|it| it.spanning > 0).collect();
        let intervals: [fn(&Options) -> u64; 13] = [
            |it| it.crash_every_us,
            |it| it.power_every_us,
            |it| it.partition_every_us,
            |it| it.pause_every_us,
            |it| it.clock_every_us,
            |it| it.link_every_us,
            |it| it.operator_every_us,
            |it| it.ring_every_us,
            |it| it.rot_every_us,
            |it| it.disk_full_every_us,
            |it| it.sickness_every_us,
            |it| it.site_cut_every_us,
            |it| it.site_change_every_us,
        ];
        for (index, interval_us) in intervals.iter().enumerate() {
            assert!(seeds.iter().filter(|it| interval_us(it) > 0).count() >= 5, "{index}");
        }
    }

    #[test]
    fn a_few_hundred_seeds_draw_every_feature_in_both_modes() {
        let features: [fn(&Options) -> bool; 16] = [
            |it| it.commands > 0,
            |it| it.disaster,
            |it| it.pipelines > 0,
            |it| it.search,
            |it| it.flooders > 0,
            |it| it.transactions > 0,
            |it| it.racers > 0,
            |it| it.racers > 0 && it.single_partition,
            |it| it.transactions > 0 && it.page_bytes > 0,
            |it| it.subscribers > 0,
            |it| it.probers > 0,
            |it| it.cachers > 0,
            |it| it.converters > 0 && it.crash_every_us > 0,
            |it| it.consumers > 0,
            |it| it.stop_every_us > 0,
            |it| it.sickness_every_us > 0,
        ];
        let seeds: Vec<Options> = (1..300).map(|seed| Scenario::random(seed).options).collect();
        assert!(seeds.iter().any(|it| it.conditional > 0));
        assert!(seeds.iter().any(|it| it.mergers > 0));
        assert!(seeds.iter().filter(|it| it.reload_every_us > 0).count() >= 20);
        assert!(seeds.iter().filter(|it| it.full_join).count() >= 10);
        let with_sites: Vec<&Options> = seeds.iter().filter(|it| !it.sites().is_empty()).collect();
        assert!((40..80).contains(&with_sites.len()), "{}", with_sites.len());
        assert!(with_sites.iter().any(|it| it.sites().len() == 3));
        assert!(with_sites.iter().any(|it| it.site_change_every_us > 0));
        for mode in [Mode::Masterless, Mode::PrimarySecondary] {
            for (index, has) in features.iter().enumerate() {
                assert!(seeds.iter().any(|it| it.mode == mode && has(it)), "{mode:?} {index}");
            }
        }
    }
}
