//! The feature level at which the cluster of a run begins.
//!
//! A third of the seeds draw an old level, and most of those upgrade during their faults. Such a
//! seed keeps its mode, its sites, search and conditional writes, and begins at a level that has
//! them. It drops the other workloads that its level would refuse.

use peerage_core::api::{Capability, Mode};
use peerage_core::cluster::LEVEL_MAX;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::options::Options;

/// These tell the random streams of the level and of the upgrade from the others of a seed.
const LEVEL_STREAM: u64 = 0x006c_6576_656c_7321;
const UPGRADE_STREAM: u64 = 0x7570_6772_6164_6521;
/// The old levels of seeds. Many seeds that draw level 1 need a higher one.
const OLD_LEVELS: [u8; 6] = [1, 1, 2, 3, 4, 5];

#[easy_ext::ext(OptionsLevelExt)]
pub impl Options {
    /// Begins a random run at this feature level, or the lowest that its cluster allows.
    fn begin_at_level(&mut self, level: u8) {
        let level = level.max(self.level_of_cluster().0);
        let is_old = u32::from(level) < LEVEL_MAX;
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ UPGRADE_STREAM);
        let upgrades = is_old && rng.random_ratio(3, 4);
        self.log.extras.old_level = if is_old { level } else { 0 };
        self.log.extras.upgrade_every_us = if upgrades { self.duration_us / 3 } else { 0 };
        for (_, _, clients) in self.workloads().into_iter().filter(|it| it.0 > level) {
            *clients = 0;
        }
    }

    /// Raises the first feature level to what the run needs.
    fn raise_level_to_fit(&mut self) {
        if let Some((level, _)) = self.missing_level() {
            self.log.extras.old_level = if u32::from(level) < LEVEL_MAX { level } else { 0 };
        }
    }
}

impl Options {
    pub(super) fn draw_level(&mut self) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ LEVEL_STREAM);
        if rng.random_ratio(1, 3) {
            self.begin_at_level(OLD_LEVELS[rng.random_range(0..OLD_LEVELS.len())]);
        }
    }

    /// The level at which the cluster begins, unless that is the newest.
    pub(crate) fn old_level(&self) -> Option<u32> {
        Some(self.log.extras.old_level.into()).filter(|level| (1..LEVEL_MAX).contains(level))
    }

    /// Whether the cluster has `capability` from the start.
    pub(crate) fn begins_with(&self, capability: Capability) -> bool {
        self.old_level().is_none_or(|first| capability.exists_at(first))
    }

    /// The level that the run needs and does not begin with, and the setting that needs it.
    pub(super) fn missing_level(&mut self) -> Option<(u8, &'static str)> {
        let (level, of_cluster) = (self.old_level()?, self.level_of_cluster());
        let workloads = self.workloads().into_iter().filter(|it| *it.2 > 0);
        let needed = workloads.map(|(level, name, _)| (level, name)).fold(of_cluster, Ord::max);
        (u32::from(needed.0) > level).then_some(needed)
    }

    /// The level that the cluster itself needs, and the setting that needs it.
    fn level_of_cluster(&self) -> (u8, &'static str) {
        if !self.sites().is_empty() {
            (level_of(Capability::Sites), "site")
        } else if self.log.mode == Mode::PrimarySecondary {
            (level_of(Capability::Modes), "mode")
        } else if self.log.conditional > 0 {
            (level_of(Capability::Consensus), "conditional")
        } else if self.search {
            (level_of(Capability::Search), "search")
        } else {
            (1, "nodes")
        }
    }

    /// The workloads that need more than level 1: the level, the setting and its value.
    pub(crate) fn workloads(&mut self) -> [(u8, &'static str, &mut u8); 13] {
        let extras = &mut self.log.extras;
        [
            (level_of(Capability::Consensus), "transactions", &mut self.log.transactions),
            (level_of(Capability::Consensus), "probers", &mut extras.probers),
            // They need their bucket at once, and then wait for the upgrade.
            (level_of(Capability::Consensus), "spanning", &mut extras.spanning),
            (level_of(Capability::KeyspaceNotifications), "subscribers", &mut extras.subscribers),
            (level_of(Capability::MajorityLosses), "ring_probers", &mut extras.ring_probers),
            (level_of(Capability::OrderedWrites), "racers", &mut extras.racers),
            (level_of(Capability::BucketKinds), "mergers", &mut extras.mergers),
            (level_of(Capability::Eviction), "cachers", &mut extras.cachers),
            (level_of(Capability::ChangeFeed), "consumers", &mut extras.consumers),
            (level_of(Capability::BucketConversion), "converters", &mut extras.converters),
            (level_of(Capability::AllowMult), "chain_writers", &mut extras.chain_writers),
            (level_of(Capability::ClientTracking), "trackers", &mut extras.trackers),
            (level_of(Capability::SpanningTransactions), "commands", &mut extras.commands),
        ]
    }
}

fn level_of(capability: Capability) -> u8 {
    u8::try_from(capability.level()).expect("there are few feature levels")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Scenario;

    #[test]
    fn seeds_draw_every_old_level_with_and_without_an_upgrade() {
        let mut seeds: Vec<_> = (1..500).map(|seed| Scenario::random(seed).options).collect();
        assert!(seeds.iter_mut().all(|it| it.missing_level().is_none()));
        assert!(seeds.iter().filter(|it| it.old_level().is_none()).count() > 300);
        for level in 1..LEVEL_MAX {
            let at_level = || seeds.iter().filter(|it| it.old_level() == Some(level));
            assert!(at_level().any(|it| it.log.extras.upgrade_every_us > 0), "{level}");
            assert!(at_level().any(|it| it.log.extras.upgrade_every_us == 0), "{level}");
        }
    }

    #[test]
    fn a_file_is_refused_if_its_workload_needs_a_higher_level() {
        let file = |level| format!("name='a'\ncluster.feature_level={level}\nrandom.racers=2");
        let errors = format!("{:?}", Scenario::from_toml(&file(2)).unwrap_err());
        assert!(errors.contains("`racers` needs feature level 3"), "{errors}");
        assert_eq!(Scenario::from_toml(&file(3)).unwrap().options.old_level(), Some(3));
    }
}
