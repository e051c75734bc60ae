//! The requests that read what the log of a partition had written at one instant.

use serde::{Deserialize, Serialize};

use super::Download;
use super::collection::paged::PageId;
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
    /// Answered with the id.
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
    /// Opens a snapshot of the pages of all buckets, as a part of a cut.
    Join {
        cut: u64,
    },
    /// Reads one page of a collection as it is stored.
    Page {
        id: u64,
        page: PageId,
    },
}

impl SnapshotRequest {
    /// Whether its key only leads to the partition, so that the leader need not write it back.
    pub(crate) fn ignores_value(&self) -> bool {
        !matches!(
            self.action,
            SnapshotAction::Open { is_one_key: true } | SnapshotAction::Part { .. }
        )
    }
}

/// A step of a backup's cut (`shard/features/admin/cut.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutQuestion {
    pub(crate) cut: u64,
    pub(crate) step: CutStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CutStep {
    /// Finds a cut and keeps the writers paused. Answered with an id for `Release`.
    Hold,
    /// Resumes the writers. It succeeds only if nothing has changed since the cut.
    Release,
    /// What a change feed must deliver to reach the cut (`shard/features/changes/barrier.rs`).
    Barrier,
    /// The same, once the snapshots of the cut have moved to the present.
    Align,
    /// The same, and the replicas send each other what they lack, so that the feed can deliver it.
    Repair,
}
