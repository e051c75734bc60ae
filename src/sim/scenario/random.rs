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

use peerage_core::api::{Capability, Mode};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::bounds::Bounds;
use super::hardware::{Costs, SLOW_DISK_US};
use super::options::Options;
use super::{OptionsLevelExt, Place, Scenario};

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

#[easy_ext::ext(ScenarioExt)]
pub impl Scenario {
    /// The random scenario of a seed, in this mode or else in one that it draws. `is_conditional`
    /// puts most operations of a masterless run on keys of the log.
    fn random_in(seed: u64, mode: Option<Mode>, is_conditional: bool) -> Self {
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
            options.log.extras.cachers = 3;
        }
        if Xoshiro256PlusPlus::seed_from_u64(seed ^ TRACKING_STREAM).random_ratio(1, 5) {
            options.log.extras.trackers = 2;
        }
        if Xoshiro256PlusPlus::seed_from_u64(seed ^ CHAIN_STREAM).random_ratio(1, 5) {
            options.log.extras.chain_writers = 3;
        }
        if Xoshiro256PlusPlus::seed_from_u64(seed ^ CONVERSION_STREAM).random_ratio(1, 6) {
            options.log.extras.converters = 2;
        }
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed ^ FEED_STREAM);
        if rng.random_ratio(1, 5) {
            options.log.extras.consumers = 3;
            options.log.extras.journal_bytes = [0, 2_000, 16_000][rng.random_range(0..3)];
        }
        if Xoshiro256PlusPlus::seed_from_u64(seed ^ CONTENT_STREAM).random_ratio(1, 3) {
            options.log.extras.content_check_us = 700_000;
        }
        options.log.extras.health_checks =
            Xoshiro256PlusPlus::seed_from_u64(seed ^ HEALTH_STREAM).random();
        options.log.extras.disaster =
            Xoshiro256PlusPlus::seed_from_u64(seed ^ DISASTER_STREAM).random_ratio(1, 8);
        super::ring_failure::draw_options(&mut options);
        options.draw_level();
        options.draw_growth();
        options.draw_overload();
        options.draw_spanning();
        options.draw_commands();
        options.draw_reloads();
        options.draw_available();
        options.log.extras.bounds = Bounds::draw(seed);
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
        let Self { nodes, shards, mut log, .. } = self;
        (log.extras.probers, log.extras.sickness_every_us) = (2, 7_000_000);
        let segment_bytes = 16 * 1024;
        Self { nodes, shards, log, segment_bytes, ops_per_s: 30, ..Self::calm(self.seed) }
    }

    /// In a third of the masterless seeds, half of the random clients mostly use `available`.
    fn draw_available(&mut self) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ AVAILABLE_STREAM);
        if rng.random_ratio(1, 3) && self.log.mode == Mode::Masterless {
            let half = u8::try_from(self.clients.div_ceil(2)).unwrap_or(u8::MAX);
            (self.log.extras.random_available_clients, self.log.extras.final_split) = (half, true);
        }
    }

    /// One seed in eight keeps a steady pace, and so sends many requests to a cluster that is down.
    fn draw_pace(&mut self) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ PACE_STREAM);
        self.log.extras.frugal = rng.random_ratio(7, 8);
        if self.log.extras.frugal && self.ops_per_s > SLOW_OPS_PER_S {
            self.log.extras.catch_up_per_s = rng.random_range(50..=100);
            // These cost many times what other operations do, and need not grow with them.
            (self.looks, self.large) = (self.looks / 2, self.large / 2);
        }
    }

    /// One seed in ten has slow nodes and floods. Half of those have no fault, so that the oracle
    /// of overload applies throughout.
    fn draw_overload(&mut self) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ OVERLOAD_STREAM);
        // The flooders' keys would change how long those ring changes take.
        if !rng.random_ratio(1, 8) || self.log.extras.ring_failure || self.log.extras.full_join {
            return;
        }
        let is_alone = rng.random();
        if is_alone {
            self.drop_faults();
            (self.newcomers, self.shards, self.duration_us) = (0, 1, 18_000_000);
            (self.ops_per_s, self.log.extras.catch_up_per_s) = (self.ops_per_s.min(30), 0);
            // This restores the upgrade, and drops a prober that the level would refuse.
            self.draw_level();
        }
        // With tiny ranges or segments, the flooders' keys would take most of the run.
        let calm = Self::calm(self.seed);
        (self.range_keys, self.segment_bytes) = (calm.range_keys, calm.segment_bytes);
        let extras = &mut self.log.extras;
        let input_us = rng.random_range(150..=350);
        extras.costs = Costs { input_us, message_us: input_us, kib_us: input_us / 8 };
        extras.flooders = rng.random_range(2..=8);
        extras.flood_commands = if is_alone { 800 } else { 300 } / usize::from(extras.flooders);
        extras.flood_interval_us = 7_000_000;
    }

    /// A quarter of the masterless seeds that are at level 5 during their faults have transactions
    /// across partitions.
    fn draw_spanning(&mut self) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ SPANNING_STREAM);
        let upgrades = self.log.extras.upgrade_every_us > 0;
        let needed =
            if upgrades { Capability::Consensus } else { Capability::SpanningTransactions };
        let has_level = self.begins_with(needed);
        if rng.random_ratio(1, 4) && has_level && self.log.mode == Mode::Masterless {
            self.log.extras.spanning = 3;
        }
    }

    /// About a fifth of the seeds draw from the whole command table, above all those in which its
    /// keys can meet evictions or conversions.
    fn draw_commands(&mut self) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ COMMANDS_STREAM);
        let is_mixed = self.log.extras.cachers > 0 || self.log.extras.converters > 0;
        if rng.random_ratio(1 + u32::from(is_mixed), 5)
            && self.begins_with(Capability::SpanningTransactions)
        {
            self.log.extras.commands = 3;
        }
    }

    /// A fifth of the seeds reload settings, unless they depend on a slow repair rate.
    fn draw_reloads(&mut self) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ RELOAD_STREAM);
        if rng.random_ratio(1, 5) && self.log.extras.sync_bytes_per_s == 0 {
            self.log.extras.reload_every_us = rng.random_range(1_000_000..=5_000_000);
        }
    }

    /// Keeps the workloads, and drops every fault.
    fn drop_faults(&mut self) {
        let (calm, clients) = (Self::calm(self.seed), self.clients);
        let mut options = Self { clients, ..self.clone().without_draws() };
        (options.network, options.disk, options.disk_us) = (calm.network, calm.disk, calm.disk_us);
        options.log.extras.probers = 1;
        *self = options;
    }

    fn draw_features(&mut self, rng: &mut Xoshiro256PlusPlus) {
        let mut sometimes = |one_in, count: u8| if rng.random_ratio(1, one_in) { count } else { 0 };
        self.pipelines = sometimes(6, 2);
        self.log.transactions = sometimes(8, 2);
        self.search = sometimes(8, 1) > 0;
        // Nothing is promised about time while every link or every disk is bad.
        let has_deadlines = self.network.is_reliable() && self.disk_us < SLOW_DISK_US;
        let extras = &mut self.log.extras;
        extras.racers = sometimes(4, 3);
        extras.subscribers = sometimes(8, 2);
        extras.probers = (sometimes(2, 1) * u8::from(has_deadlines)).max(extras.probers);
        if rng.random_ratio(1, 3) {
            extras.stop_every_us = rng.random_range(3_000_000..=15_000_000);
        }
        // Clocks that differ by seconds pass for correct, and must not reorder writes.
        if extras.racers > 0 && rng.random() {
            self.clock_jump_ms = 5_000;
        }
        extras.single_partition = rng.random();
        // With the smallest size, every collection has pages.
        extras.page_bytes = [0, 1, 1, 24, 96][rng.random_range(0..5)];
        if rng.random_ratio(1, 4) && self.log.mode == Mode::Masterless {
            extras.mergers = 3;
        }
        let workloads = [
            self.pipelines,
            self.log.transactions,
            self.search.into(),
            extras.racers,
            extras.mergers,
        ];
        let shares = 1 + workloads.iter().filter(|&&clients| clients > 0).count() as u64;
        self.ops_per_s = self.ops_per_s.div_ceil(shares);
    }
}

#[easy_ext::ext(OptionsDrawExt)]
pub impl Options {
    /// Spreads a masterless cluster over two or three sites, unless it has sites already.
    fn draw_sites(&mut self) {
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
            self.log.extras.sites.push(name, &places, latency_us);
            self.nodes += size;
        }
        // Either the last site is added under load, or it may gain a node.
        let last = sizes[sizes.len() - 1];
        self.newcomers = if rng.random_ratio(1, 4) { last } else { self.newcomers.min(last - 1) };
        (self.replicas, self.shards) = (self.replicas.min(3), self.shards.min(2));
        self.ops_per_s = (self.ops_per_s * 3).div_ceil(self.nodes as u64);
        let extras = &mut self.log.extras;
        extras.catch_up_per_s = extras.catch_up_per_s * 3 / self.nodes as u64;
        extras.random_local_clients = u8::try_from(self.clients * 3 / 4).unwrap_or(u8::MAX);
        if !has_other_faults || rng.random() {
            extras.site_cut_every_us = rng.random_range(4_000_000..=12_000_000);
        }
        if rng.random() {
            extras.site_change_every_us = rng.random_range(4_000_000..=10_000_000);
        }
        self.raise_level_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_across_partitions_meet_every_family_of_faults() {
        let seeds = (1..1_000).map(|seed| Scenario::random(seed).options);
        let seeds: Vec<Options> = seeds.filter(|it| it.log.extras.spanning > 0).collect();
        let intervals: [fn(&Options) -> u64; 14] = [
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
            |it| it.log.extras.sickness_every_us,
            |it| it.log.extras.site_cut_every_us,
            |it| it.log.extras.site_change_every_us,
            |it| it.log.extras.upgrade_every_us,
        ];
        for (index, interval_us) in intervals.iter().enumerate() {
            assert!(seeds.iter().filter(|it| interval_us(it) > 0).count() >= 5, "{index}");
        }
    }

    #[test]
    fn a_few_hundred_seeds_draw_every_feature_in_both_modes() {
        let features: [fn(&Options) -> bool; 16] = [
            |it| it.log.extras.commands > 0,
            |it| it.log.extras.disaster,
            |it| it.pipelines > 0,
            |it| it.search,
            |it| it.log.extras.flooders > 0,
            |it| it.log.transactions > 0,
            |it| it.log.extras.racers > 0,
            |it| it.log.extras.racers > 0 && it.log.extras.single_partition,
            |it| it.log.transactions > 0 && it.log.extras.page_bytes > 0,
            |it| it.log.extras.subscribers > 0,
            |it| it.log.extras.probers > 0,
            |it| it.log.extras.cachers > 0,
            |it| it.log.extras.converters > 0 && it.crash_every_us > 0,
            |it| it.log.extras.consumers > 0,
            |it| it.log.extras.stop_every_us > 0,
            |it| it.log.extras.sickness_every_us > 0,
        ];
        let seeds: Vec<Options> = (1..300).map(|seed| Scenario::random(seed).options).collect();
        assert!(seeds.iter().any(|it| it.log.conditional > 0));
        assert!(seeds.iter().any(|it| it.log.extras.mergers > 0));
        assert!(seeds.iter().filter(|it| it.log.extras.reload_every_us > 0).count() >= 20);
        assert!(seeds.iter().filter(|it| it.log.extras.full_join).count() >= 10);
        let with_sites: Vec<&Options> = seeds.iter().filter(|it| !it.sites().is_empty()).collect();
        assert!((40..80).contains(&with_sites.len()), "{}", with_sites.len());
        assert!(with_sites.iter().any(|it| it.sites().len() == 3));
        assert!(with_sites.iter().any(|it| it.log.extras.site_change_every_us > 0));
        for mode in [Mode::Masterless, Mode::PrimarySecondary] {
            for (index, has) in features.iter().enumerate() {
                assert!(seeds.iter().any(|it| it.log.mode == mode && has(it)), "{mode:?} {index}");
            }
        }
    }
}
