//! The requests that read what the log of a partition had written at one instant.

use serde::{Deserialize, Serialize};

use super::Download;
use crate::hash::Key;

/// A request that opens, reads or closes a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotRequest {
    /// Any key of the partition and the bucket; it need not exist.
    pub(crate) key: Key,
    pub(crate) action: SnapshotAction,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SnapshotAction {
    /// Answered with the id, as a count.
    Open {
        is_one_key: bool,
    },
    /// Lists the keys that have changed with what they held, in the order of their first change.
    Changes {
        id: u64,
        skipped: u64,
    },
    Part {
        id: u64,
        download: Download,
    },
    Close {
        id: u64,
    },
}
