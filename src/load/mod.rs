//! A closed-loop load generator, shared by `bench` and the comparison with other systems so that
//! all are driven the same way.
//!
//! Each of `clients` connections sends `pipeline` requests in one write and waits for all replies
//! before it sends more. A slow server therefore gets less load: the result is the latency seen by
//! a fixed pool of workers, not by open-loop arrivals. A request's latency runs from the write of
//! its group to its own reply.
//!
//! All connections share one thread, and keys come from seeded generators.

mod cpu;
mod json;
mod resp;
mod run;

use std::time::Duration;

use hdrhistogram::Histogram;

pub use cpu::{cpu_time, listener};
pub use json::Json;
pub use resp::Resp;
pub use run::{Count, run};

/// One request. Keys and values are text, so that no protocol has to encode them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation<'a> {
    /// Reads a key.
    Get {
        /// The key.
        key: &'a str,
    },
    /// Writes a key.
    Set {
        /// The key.
        key: &'a str,
        /// The value to write.
        value: &'a str,
    },
    /// Writes one value to several keys as an atomic batch.
    Bulk {
        /// The keys.
        keys: &'a [String],
        /// The value to write to each key.
        value: &'a str,
    },
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The request succeeded.
    Done,
    /// A read of a missing key.
    Absent,
    /// The request was refused or its outcome is unknown; holds the server's message.
    Failed(String),
}

/// A protocol driver. Each connection has its own instance.
pub trait Wire: Send + 'static {
    /// Appends the bytes of a request.
    fn put(&mut self, operation: &Operation<'_>, out: &mut Vec<u8>);

    /// Parses the reply at the start of `bytes` and returns its length and outcome; `None` if it is
    /// incomplete. `Err` means that the bytes are malformed and the connection is unusable.
    fn take(&mut self, bytes: &[u8]) -> Result<Option<(usize, Outcome)>, String>;
}

/// The workload mix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mix {
    /// Reads only.
    Get,
    /// Writes only.
    Set,
    /// Half reads, half writes.
    Mixed,
    /// Batches of this many keys.
    Bulk(usize),
    /// Preloading: writes every key once, starting at 0, and then stops.
    Fill,
}

/// The parameters of a load run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Server addresses (HOST:PORT), assigned to the connections round-robin.
    pub addrs: Vec<String>,
    /// Number of connections, at least 1.
    pub clients: usize,
    /// Pipeline depth of each connection, at least 1.
    pub pipeline: usize,
    /// Duration after which no new requests are sent.
    pub time: Duration,
    /// The workload mix.
    pub mix: Mix,
    /// Size of the key space, which is sampled uniformly; at least 1.
    pub keys: u64,
    /// Value size in bytes.
    pub value_bytes: usize,
    /// Seed for key selection.
    pub seed: u64,
}

/// The results of a load run.
#[derive(Clone, Debug)]
pub struct Tally {
    /// Successful requests, including reads of missing keys.
    pub done: u64,
    /// Successful reads that found no key.
    pub absent: u64,
    /// Failed requests.
    pub failed: u64,
    /// The first error: the server's message, or the reason why a connection ended.
    pub first_failure: Option<String>,
    /// Time from the first request to the last reply.
    pub elapsed: Duration,
    /// Latencies in nanoseconds.
    pub latency: Histogram<u64>,
}

/// The histogram's upper bound, in nanoseconds: one minute, the maximum request timeout.
const LATENCY_NS_MAX: u64 = 60_000_000_000;
/// Significant decimal digits of the histogram.
const LATENCY_DIGITS: u8 = 3;

impl Tally {
    fn new() -> Self {
        let latency = Histogram::new_with_bounds(1, LATENCY_NS_MAX, LATENCY_DIGITS);
        Self {
            done: 0,
            absent: 0,
            failed: 0,
            first_failure: None,
            elapsed: Duration::ZERO,
            latency: latency.expect("the bounds are far apart and the digits few"),
        }
    }

    fn record(&mut self, outcome: Outcome, took: Duration) {
        self.latency.saturating_record(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX));
        match outcome {
            Outcome::Done => self.done += 1,
            Outcome::Absent => {
                self.done += 1;
                self.absent += 1;
            }
            Outcome::Failed(words) => self.fail(1, words),
        }
    }

    fn fail(&mut self, requests: u64, words: String) {
        self.failed += requests;
        self.first_failure.get_or_insert(words);
    }

    fn add(&mut self, other: Self) {
        self.done += other.done;
        self.absent += other.absent;
        self.failed += other.failed;
        self.first_failure = self.first_failure.take().or(other.first_failure);
        self.latency.add(other.latency).expect("all histograms have the same bounds");
    }
}

/// The key with this number; 16 bytes long for the first hundred billion.
pub fn key(number: u64) -> String {
    format!("key:{number:012}")
}

/// The keys of the batch with this number, which share a hash tag.
pub fn bulk_keys(number: u64, count: usize) -> Vec<String> {
    (0..count).map(|part| format!("{{key:{number:012}}}{part:04}")).collect()
}

/// A value of this length, made of varying letters and digits.
pub fn value(bytes: usize) -> String {
    const LETTERS: &[u8; 36] = b"abcdefghijklmnopqrstuvwxyz0123456789";
    // A stride coprime to the alphabet's length visits all letters in a fixed, scrambled order.
    (0..bytes).map(|index| char::from(LETTERS[index * 25 % LETTERS.len()])).collect()
}
