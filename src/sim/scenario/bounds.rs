//! The values that a run gives to the bounds of the core.
//!
//! Half of the random seeds keep every real value. The others make some bounds tiny, but not all,
//! because the refusals beyond one bound can hide a wrong answer beyond another.

use peerage_core::bounds::Bound;
use peerage_core::hash::Fingerprint;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

/// A drawn value is at most this multiple of the smallest one.
const SPREAD: u64 = 4;

/// The value of every bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds([u64; Bound::ALL.len()]);

impl Default for Bounds {
    fn default() -> Self {
        Self(std::array::from_fn(|index| Bound::ALL[index].real()))
    }
}

impl Bounds {
    /// The bounds of a random seed. Each has its own stream, so a new bound changes no other.
    pub(crate) fn draw(seed: u64) -> Self {
        let mut bounds = Self::default();
        let quarters = [0, 0, 0, 1, 2, 3][stream(seed, "bounds").random_range(0..6)];
        for &bound in Bound::ALL {
            let mut rng = stream(seed, bound.name());
            if rng.random_ratio(quarters, 4) {
                let most = if rng.random() { bound.least() } else { bound.least().max(1) * SPREAD };
                bounds.set(bound, rng.random_range(bound.least()..=most.min(bound.real() - 1)));
            }
        }
        bounds
    }

    pub(crate) fn set(&mut self, bound: Bound, value: u64) {
        self.0[bound as usize] = value;
    }

    /// The bounds that do not have their real value.
    pub(crate) fn changed(&self) -> Vec<(Bound, u64)> {
        Bound::ALL.iter().copied().zip(self.0).filter(|(it, value)| it.real() != *value).collect()
    }
}

/// The random stream with this name.
pub(super) fn stream(seed: u64, name: &str) -> Xoshiro256PlusPlus {
    let mut print = Fingerprint::default();
    print.add(name.as_bytes());
    Xoshiro256PlusPlus::seed_from_u64(seed ^ print.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_of_the_seeds_draw_tiny_bounds_and_each_bound_gets_its_smallest_value() {
        let seeds: Vec<_> = (1..=200).map(|seed| Bounds::draw(seed).changed()).collect();
        assert!((75..125).contains(&seeds.iter().filter(|it| it.is_empty()).count()));
        for &bound in Bound::ALL {
            assert!(seeds.iter().any(|it| it.contains(&(bound, bound.least()))), "{bound:?}");
        }
    }
}
