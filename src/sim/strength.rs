//! Mutation testing for the simulator: how many random seeds detect a planted bug.
//!
//! A simulator that finds nothing may simply be blind. Here every run contains a known bug, so a
//! run without a violation is a miss, and the miss rate shows how much a passing run is worth.
//! Source: mutation testing (`DeMillo`, Lipton, Sayward, 1978), applied to the oracles.

use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use peerage_core::ordering::CollectMap;
use peerage_core::planted::Bug;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::run::run;
use crate::scenario::Scenario;
use crate::scenario::options::Options;

/// The invariant name reported when an assertion in the core detects a bug.
pub const ASSERTION: &str = "an assertion of the core";

/// Detection statistics of one bug.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Measured {
    /// Number of seeds run.
    pub tried: u64,
    /// Number of seeds that detected the bug.
    pub found: u64,
    /// The first seed that detected it.
    pub first: Option<u64>,
    /// Number of seeds that violated each invariant.
    pub broken: BTreeMap<String, u64>,
}

impl Measured {
    /// Adds the results of other seeds.
    pub fn join(&mut self, other: &Self) {
        self.tried += other.tried;
        self.found += other.found;
        self.first = self.first.into_iter().chain(other.first).min();
        for (invariant, times) in &other.broken {
            *self.broken.entry(invariant.clone()).or_default() += times;
        }
    }

    /// The invariant that was violated most often.
    pub fn finder(&self) -> Option<&str> {
        let most = self.broken.iter().max_by_key(|(_, times)| **times);
        most.map(|(invariant, _)| invariant.as_str())
    }
}

/// Runs one random seed with a planted bug.
///
/// # Panics
///
/// When this build has no planted bugs.
pub fn try_seed(bug: Bug, seed: u64) -> Measured {
    let mut scenario = Scenario::random(seed);
    scenario.options.planted = Some(bug);
    let names = match catch_unwind(AssertUnwindSafe(|| run(scenario, false))) {
        Ok(outcome) => outcome.violations.iter().map(|broken| broken.invariant).collect(),
        // An assertion in the core caught the bug.
        Err(_) => vec![ASSERTION],
    };
    let broken: BTreeMap<String, u64> =
        names.into_iter().map(|name| (String::from(name), 1)).collect_map();
    let found = !broken.is_empty();
    Measured { tried: 1, found: u64::from(found), first: found.then_some(seed), broken }
}

/// Runs random seeds with a planted bug, in order, until it has been detected `enough` times.
///
/// # Panics
///
/// When this build has no planted bugs.
pub fn measure(bug: Bug, seeds: Range<u64>, enough: u64) -> Measured {
    let mut measured = Measured::default();
    for seed in seeds {
        if measured.found >= enough {
            break;
        }
        measured.join(&try_seed(bug, seed));
    }
    measured
}

/// A fingerprint of the random fault mix; results of different mixes must not be added up.
pub fn mix() -> String {
    let drawn: Vec<Options> = (0..64).map(|seed| Scenario::random(seed).options).collect();
    let digest = Sha256::digest(format!("{drawn:?}"));
    let first = digest.first_chunk().copied().expect("a digest has 32 bytes");
    format!("{:016x}", u64::from_be_bytes(first))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measurements_of_two_seed_ranges_add_up() {
        let one = |found: bool, seed: u64, name: &str| Measured {
            tried: 1,
            found: u64::from(found),
            first: found.then_some(seed),
            broken: if found { [(String::from(name), 1)].into() } else { BTreeMap::new() },
        };
        let mut sum = one(false, 1, "D1");
        sum.join(&one(true, 3, "D1"));
        sum.join(&one(true, 2, "T1"));
        sum.join(&one(true, 9, "D1"));
        assert_eq!((sum.tried, sum.found, sum.first), (4, 3, Some(2)));
        assert_eq!(sum.finder(), Some("D1"));
    }
}
