//! What the surveys of a cut ask and report (`replication/cut/`).

use serde::{Deserialize, Serialize};

use super::message::CallId;
use crate::api::transaction::Arrival;
use crate::hash::{BucketId, PartitionId};

/// One question for the state of some buckets in all their partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Collect {
    pub(crate) cut: CallId,
    pub(crate) buckets: Vec<BucketId>,
    /// The id under which the shard keeps a snapshot of the keys that it reports on.
    pub(crate) snapshot: Option<CallId>,
    /// The cluster time by which expiry is judged; 0 if the cut does not care about expiry.
    pub(crate) unix_ms: u64,
    /// Whether expired values are left out without being deleted. Every node is then asked.
    pub(crate) hides_expired: bool,
    /// Whether a replica that stores keys also reports its clock.
    pub(crate) wants_clocks: bool,
    /// The transaction that confirms its cut. Its locks do not count.
    pub(crate) own: Option<Arrival>,
    /// The partitions that are stuck: their replicas differ, or still have a lock.
    pub(crate) stuck: Vec<PartitionId>,
}

/// What one replica has of those buckets in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Contents {
    /// Changes with every write to the buckets, and with every start of the node.
    pub(crate) version: u32,
    /// The digest of the partition's clock; `None` if no key of the buckets is stored.
    pub(crate) clock: Option<u64>,
    pub(crate) keys: u64,
    /// Whether `keys` leaves out no value that is only hidden, and none that is lost.
    pub(crate) is_exact: bool,
    /// The [`bucket_bit`] of each bucket of which a key is stored.
    pub(crate) stored: u32,
    /// Whether corruption may have cost the replica some keys.
    pub(crate) is_damaged: bool,
    /// Whether a flush of the buckets is under way.
    pub(crate) is_flushing: bool,
    pub(crate) expiry: ExpiryState,
}

/// How far a replica has dealt with its expired keys, the gravest last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum ExpiryState {
    #[default]
    Settled,
    /// Some have yet to be read or deleted.
    Pending,
    /// There are too many to delete them first.
    TooMany,
}

/// What the coordinator of a cut tells every shard. A lost notice costs only time or memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CutNotice {
    /// Holds back new writes to these buckets, or with `None` to any, for at most `ms`.
    Pause {
        buckets: Option<Vec<BucketId>>,
        ms: u64,
    },
    /// Makes the pause last at least `ms` from now, unless it has ended.
    Extend {
        ms: u64,
    },
    Resume,
    /// Resumes the writes, and closes the snapshot.
    Close,
    /// Holds back new transactions across partitions, for longer than a pause.
    Drain,
}

/// The bit for the bucket at an index of a collect. Distant ones share a bit.
pub(crate) fn bucket_bit(index: usize) -> u32 {
    1 << (index % u32::BITS as usize)
}

impl Contents {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys == 0 && !self.is_damaged
    }
}
