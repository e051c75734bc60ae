//! Chooses the random runs that have three nodes, aimed faults, a broken minority, or a last phase
//! beyond the fault budget.

use peerage_core::api::Mode;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::hardware::LOSS_MAX;
use super::options::Options;

/// These tell the random streams of this file from the others of a seed.
const SIZE_STREAM: u64 = 0x7468_7265_6521_2121;
const MINORITY_STREAM: u64 = 0x6d69_6e6f_7269_7479;
const AIM_STREAM: u64 = 0x6169_6d65_6421_2121;
const LOSS_STREAM: u64 = 0x6c6f_7373_6573_2121;

impl Options {
    /// Half of the masterless seeds have three nodes, unless they get sites.
    pub(super) fn draw_size(&mut self) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ SIZE_STREAM);
        if rng.random() && self.mode == Mode::Masterless {
            (self.nodes, self.replicas) = (3, self.replicas.min(3));
            self.newcomers /= 2;
        }
    }

    /// In one seed of twelve, the only faults are the long spells of a broken minority. A third of
    /// those also lose messages.
    pub(super) fn draw_broken_minority(&mut self) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ MINORITY_STREAM);
        if rng.random_ratio(1, 12) {
            *self = Self {
                nodes: self.nodes.max(3),
                shards: self.shards,
                mode: self.mode,
                conditional: self.conditional,
                probers: 2,
                broken_minority: true,
                ops_per_s: 30,
                ..Self::calm(self.seed)
            };
            if rng.random_ratio(1, 3) {
                self.network.loss = rng.random_range(1..=LOSS_MAX);
            }
        }
    }

    /// Two thirds of the seeds with crashes, pauses or cuts trade half of those for aimed ones.
    pub(super) fn draw_aims(&mut self) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ AIM_STREAM);
        let blind =
            [&mut self.crash_every_us, &mut self.pause_every_us, &mut self.partition_every_us];
        if rng.random_ratio(2, 3) && blind.iter().any(|every_us| **every_us > 0) {
            for every_us in blind {
                *every_us *= 2;
            }
            self.aim_every_us = rng.random_range(1_000_000..=5_000_000);
        }
    }

    /// The fault budget spares one or two replicas entirely, so those get more corruption here.
    pub(super) fn draw_data_loss(&mut self) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ LOSS_STREAM);
        if !self.disaster && self.sites().is_empty() {
            self.corruption = rng.random_ratio(if self.replicas < 3 { 3 } else { 1 }, 4);
            self.lax_durability = rng.random_ratio(1, 6);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Scenario;

    #[test]
    fn default_seeds_draw_each_kind_of_run_often() {
        let seeds: Vec<_> = (1..=1_000).map(|seed| Scenario::random(seed).options).collect();
        let count = |has: fn(&Options) -> bool| seeds.iter().filter(|it| has(it)).count();
        assert!(count(|it| it.nodes == 3 && it.mode == Mode::Masterless) >= 200);
        assert!(count(|it| it.aim_every_us > 0) >= 250);
        assert!(count(|it| it.broken_minority) >= 40);
        assert!(count(|it| it.corruption && it.replicas < 3) >= 40);
        assert!(count(|it| it.lax_durability) >= 60);
    }
}
