//! The simulator's seeded randomness.
//!
//! The workload, the fault schedule and the checker clients each have their own sequential stream.
//! Randomness for a single message, disk operation or turn is instead a function of the seed, the
//! time and the place. So when a step is removed, the rest of the run stays the same wherever that
//! step had no effect, which makes shrinking possible.

use rand::SeedableRng as _;
use rand::rngs::Xoshiro256PlusPlus;
use sha2::{Digest as _, Sha256};

/// All random streams of a run.
#[derive(Debug)]
pub(crate) struct SimRng {
    seed: u64,
    keys: [u64; 5],
    /// The stream for the random workload.
    pub(crate) client: Xoshiro256PlusPlus,

    /// The stream from which the final checks pick nodes.
    pub(crate) checker: Xoshiro256PlusPlus,
}

/// A domain of keyed randomness.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Family {
    /// Delay and loss of a message between nodes.
    Network,
    /// Latency and failure of a disk operation.
    Disk,
    /// A process's seed and the timing of its turns.
    Process,
    /// Latency between a client and a node.
    Wire,
    /// The location of corruption.
    Damage,
}

impl SimRng {
    /// Derives all streams from a seed.
    pub(crate) fn new(seed: u64) -> Self {
        let key = |name| {
            let first = digest(seed, name).first_chunk().copied();
            u64::from_le_bytes(first.expect("a digest has 32 bytes"))
        };
        let stream = |name| Xoshiro256PlusPlus::from_seed(digest(seed, name));
        Self {
            seed,
            keys: [key("network"), key("disk"), key("process"), key("wire"), key("damage")],
            client: stream("client"),

            checker: stream("judge"),
        }
    }

    /// The stream of one kind of fault, so that disabling one kind does not change the others.
    pub(crate) fn stream(&self, kind: &str) -> Xoshiro256PlusPlus {
        Xoshiro256PlusPlus::from_seed(digest(self.seed, kind))
    }

    /// A generator keyed by domain, node or client index, time, and the discriminator `what`.
    pub(crate) fn at(
        &self,
        family: Family,
        place: usize,
        now_us: u64,
        what: u64,
    ) -> Xoshiro256PlusPlus {
        let mut seed = self.keys[family as usize];
        for word in [place as u64, now_us, what] {
            // The multiplier of splitmix64: odd, with its bits well spread.
            seed = (seed ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            seed ^= seed >> 32;
        }
        Xoshiro256PlusPlus::seed_from_u64(seed)
    }
}

fn digest(seed: u64, name: &str) -> [u8; 32] {
    Sha256::new().chain_update(seed.to_le_bytes()).chain_update(name).finalize().into()
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;

    use super::*;

    #[test]
    fn keyed_randomness_depends_on_every_argument() {
        let drawn = |seed, family, place, now_us, what| -> u64 {
            SimRng::new(seed).at(family, place, now_us, what).random()
        };
        let one = drawn(1, Family::Network, 2, 3, 4);
        assert_eq!(one, drawn(1, Family::Network, 2, 3, 4));
        let others = [
            drawn(2, Family::Network, 2, 3, 4),
            drawn(1, Family::Disk, 2, 3, 4),
            drawn(1, Family::Network, 3, 3, 4),
            drawn(1, Family::Network, 2, 4, 4),
            drawn(1, Family::Network, 2, 3, 5),
        ];
        assert!(others.iter().all(|other| *other != one), "{one} {others:?}");
    }

    #[test]
    fn consecutive_times_give_independent_numbers() {
        let rng = SimRng::new(7);
        let hits = (0..10_000)
            .filter(|&now_us| rng.at(Family::Disk, 0, now_us, 0).random_range(0..10_u8) == 0)
            .count();
        assert!((850..1_150).contains(&hits), "{hits}");
    }
}
