//! The results of VERIFY, which checks whether the replicas of partitions agree.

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
