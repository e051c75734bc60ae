//! The features that a random seed exercises, on top of the faults of [`Options::swarm`].
//!
//! A seed draws a few features and not all. That keeps it cheap, and keeps one workload from hiding
//! the bugs of another. Each further workload replaces a part of the plain clients' load.

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::Scenario;
use super::options::Options;
use crate::api::Mode;

/// Tells this random stream from the others of a seed.
const STREAM: u64 = 0x6665_6174_7572_6573;

impl Scenario {
    /// The random scenario of a seed, in this mode or else in one that it draws. `is_conditional`
    /// puts most operations of a masterless run on keys of the log.
    pub(crate) fn random_in(seed: u64, mode: Option<Mode>, is_conditional: bool) -> Self {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed ^ STREAM);
        let drawn = if rng.random_ratio(1, 6) { Mode::PrimarySecondary } else { Mode::Masterless };
        let mode = mode.unwrap_or(drawn);
        let is_conditional = (rng.random_ratio(1, 5) || is_conditional) && mode == Mode::Masterless;
        let mut options = Options::swarm_in(seed, mode, is_conditional);
        if rng.random_ratio(1, 10) {
            options = options.with_one_sick_node();
        }
        options.draw_features(&mut rng);
        Self::of(format!("random seed {seed}"), options)
    }
}

impl Options {
    /// The only faults are long spells in which one node is sick, so that the availability oracle
    /// has much to demand.
    fn with_one_sick_node(self) -> Self {
        let Self { nodes, shards, mut log, .. } = self;
        (log.extras.probers, log.extras.sickness_every_us) = (2, 10_000_000);
        let segment_bytes = 16 * 1024;
        Self { nodes, shards, log, segment_bytes, ops_per_s: 30, ..Self::calm(self.seed) }
    }

    fn draw_features(&mut self, rng: &mut Xoshiro256PlusPlus) {
        let mut sometimes = |one_in, count: u8| if rng.random_ratio(1, one_in) { count } else { 0 };
        self.pipelines = sometimes(6, 2);
        self.log.transactions = sometimes(8, 2);
        self.search = sometimes(8, 1) > 0;
        let extras = &mut self.log.extras;
        extras.racers = sometimes(4, 3);
        extras.subscribers = sometimes(8, 2);
        extras.probers = sometimes(8, 1).max(extras.probers);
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
        let workloads = [self.pipelines, self.log.transactions, self.search.into(), extras.racers];
        let shares = 1 + workloads.iter().filter(|&&clients| clients > 0).count() as u64;
        self.ops_per_s = self.ops_per_s.div_ceil(shares);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_hundred_seeds_draw_every_feature_in_both_modes() {
        let features: [fn(&Options) -> bool; 10] = [
            |it| it.pipelines > 0,
            |it| it.search,
            |it| it.log.transactions > 0,
            |it| it.log.extras.racers > 0,
            |it| it.log.extras.racers > 0 && it.log.extras.single_partition,
            |it| it.log.transactions > 0 && it.log.extras.page_bytes > 0,
            |it| it.log.extras.subscribers > 0,
            |it| it.log.extras.probers > 0,
            |it| it.log.extras.stop_every_us > 0,
            |it| it.log.extras.sickness_every_us > 0,
        ];
        let seeds: Vec<Options> = (1..300).map(|seed| Scenario::random(seed).options).collect();
        assert!(seeds.iter().any(|it| it.log.conditional > 0));
        for mode in [Mode::Masterless, Mode::PrimarySecondary] {
            for (index, has) in features.iter().enumerate() {
                assert!(seeds.iter().any(|it| it.log.mode == mode && has(it)), "{mode:?} {index}");
            }
        }
    }
}
