//! The sum of what the shards hold of the memory budget, so that each can use what the others
//! leave.
//!
//! Every shard reads the sum in each of its turns. It publishes its own holdings only when they
//! have changed by more than a grain, so the cache line of the sum rarely moves between cores.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use peerage_core::store::Holdings;

const FIGURES: usize = 5;

#[derive(Debug, Default)]
#[repr(align(64))]
pub(crate) struct Pool([AtomicUsize; FIGURES]);

/// What one shard has added to the sum.
#[derive(Debug, Default)]
pub(crate) struct Published([Cell<usize>; FIGURES]);

impl Pool {
    /// Publishes the figures of a shard that are off by more than `grain` bytes, and returns the
    /// sum over the other shards.
    pub(crate) fn exchange(&self, published: &Published, own: Holdings, grain: usize) -> Holdings {
        let Holdings { needed, pending, cached, evictable, expired } = own;
        let own = [needed, pending, cached, evictable, expired];
        let [needed, pending, cached, evictable, expired] = std::array::from_fn(|index| {
            let (sum, published, own) = (&self.0[index], &published.0[index], own[index]);
            if own.abs_diff(published.get()) > grain {
                sum.fetch_add(own.wrapping_sub(published.replace(own)), Relaxed);
            }
            sum.load(Relaxed) - published.get()
        });
        Holdings { needed, pending, cached, evictable, expired }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_sees_the_holdings_of_the_others_to_within_a_grain() {
        let (pool, shards) = (Pool::default(), <[Published; 3]>::default());
        let exchange = |shard: usize, needed| {
            pool.exchange(&shards[shard], Holdings { needed, ..Holdings::default() }, 10).needed
        };
        assert_eq!([exchange(0, 100), exchange(1, 50), exchange(2, 0)], [0, 100, 150]);
        assert_eq!([exchange(0, 110), exchange(1, 20), exchange(2, 0)], [50, 100, 120]);
    }
}
