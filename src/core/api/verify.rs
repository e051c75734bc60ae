//! The results of VERIFY, which checks whether the replicas of partitions agree.
//!
//! VERIFY compares the clocks of up to 256 partitions per request. For each it reports whether the
//! replicas are equal, when they last were (`equal_ms`; 0 means not since startup), and each
//! replica's state: `equal`, `behind`, `rebuilding` or `no_answer`. `lacks` counts the writes that
//! a replica still lacks two seconds after another was known to have them. The cursor is 0 at the
//! end of the ring. VERIFY has its own default timeout.
//!
//! With `"keys":true` it reads and compares every key of one partition instead, and `lacks` counts
//! keys. This finds corruption that clocks cannot show. Keys that are being written may be counted
//! too.
//!
//! With `"contents":true` it also reads every key, but counts only those that have diverged: a
//! replica holds another value under the same dot, or other siblings under the same vector clock,
//! than most replicas do. Writes in flight cause neither. The cursor is then a slot, a large
//! partition takes several requests, and the reply has `"contents":true`.

use serde::{Deserialize, Serialize};

use crate::hash::PartitionId;

/// Maximum number of partitions in one reply.
pub const VERIFIED_MAX: u16 = 256;

/// The results for a run of consecutive partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    /// The results, in ring order.
    pub partitions: Vec<Compared>,
    /// The partition at which to continue; `None` at the end of the ring.
    pub next: Option<PartitionId>,
}

/// The comparison of one partition's replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compared {
    /// The compared partition.
    pub partition: PartitionId,
    /// When all replicas were last known to be equal, in milliseconds since the Unix epoch; 0 if
    /// not since they started.
    pub equal_ms: u64,
    /// The name and status of each replica.
    pub replicas: Vec<(String, Standing)>,
}

/// The status of one replica relative to the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// The replica lacks nothing that another one has.
    Equal,
    /// The replica lacks this many events, or this many of its keys differ from the others'.
    Behind(u64),
    /// The replica is rebuilding after corruption and cannot be compared.
    Rebuilding,
    /// The replica is unreachable or did not answer.
    Silent,
}

impl Standing {
    /// The name reported to clients.
    pub fn name(self) -> &'static str {
        match self {
            Self::Equal => "equal",
            Self::Behind(_) => "behind",
            Self::Rebuilding => "rebuilding",
            Self::Silent => "no_answer",
        }
    }

    /// Number of events or keys that the replica is known to lack.
    pub fn lacks(self) -> u64 {
        if let Self::Behind(number) = self { number } else { 0 }
    }
}

impl Compared {
    /// Whether all replicas have answered, and are equal.
    pub fn is_equal(&self) -> bool {
        self.replicas.iter().all(|(_, standing)| *standing == Standing::Equal)
    }
}
