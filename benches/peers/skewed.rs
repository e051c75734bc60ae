//! Mixed loads with skewed keys, like workloads A and B of YCSB (Cooper et al., 2010).
//!
//! The popularity of keys follows Zipf's law. Every system hashes or sorts keys in its own way, so
//! the popular ones need no scrambling.

use std::sync::Arc;

use peerage::load::{Operation, Outcome, Wire, key};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// YCSB's default exponent.
const EXPONENT: f64 = 0.99;

/// A share of reads, and the popularity of each key.
#[derive(Clone, Debug)]
pub(crate) struct Skew {
    read_percent: u32,
    /// For each key, the sum of its weight and those of all more popular keys.
    cumulative: Arc<[f64]>,
}

/// Wraps a protocol driver, and replaces each write that it is given by a request of the skew.
pub(crate) struct Skewed<W> {
    wire: W,
    skew: Skew,
    draws: StdRng,
}

impl Skew {
    pub(crate) fn new(keys: u64, read_percent: u32) -> Self {
        let ranks = 1..=u32::try_from(keys).unwrap_or(u32::MAX);
        let cumulative = ranks.scan(0.0, |sum, rank| {
            *sum += f64::from(rank).powf(-EXPONENT);
            Some(*sum)
        });
        Self { read_percent, cumulative: cumulative.collect() }
    }

    /// A driver for one connection.
    pub(crate) fn wrap<W>(&self, wire: W, seed: u64) -> Skewed<W> {
        Skewed { wire, skew: self.clone(), draws: StdRng::seed_from_u64(seed) }
    }
}

impl<W: Wire> Wire for Skewed<W> {
    fn put(&mut self, operation: &Operation<'_>, out: &mut Vec<u8>) {
        let Operation::Set { value, .. } = operation else { unreachable!("the plan only writes") };
        let Skew { read_percent, cumulative } = &self.skew;
        let point = self.draws.random::<f64>() * cumulative.last().expect("there is a key");
        let key = &key(cumulative.partition_point(|&sum| sum < point) as u64);
        let is_read = self.draws.random_ratio(*read_percent, 100);
        let chosen = if is_read { Operation::Get { key } } else { Operation::Set { key, value } };
        self.wire.put(&chosen, out);
    }

    fn take(&mut self, bytes: &[u8]) -> Result<Option<(usize, Outcome)>, String> {
        self.wire.take(bytes)
    }
}
