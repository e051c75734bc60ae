//! The requests and the status of a flush (`shard/features/flush/`).

use std::fmt;

use serde::{Deserialize, Serialize};

use super::access::scope::AccessScope;
use crate::causality::Cutoff;
use crate::hash::{BucketId, Key};

/// FLUSHDB or FLUSHALL. The request's level and timeout apply to each of its scans and deletes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flush {
    /// The last one is emptied first.
    pub(crate) buckets: Vec<BucketId>,
    /// Set if only the keys with its prefixes are deleted.
    pub(crate) scope: Option<AccessScope>,
    /// Whether the document indexes of the buckets go too.
    pub(crate) drops_indexes: bool,
}

/// Deletes keys of one partition, but no value that was set after a flush began.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteOld {
    pub(crate) keys: Vec<Key>,
    pub(crate) cutoff: Cutoff,
    /// If `false`, the leader looks only at dots. It then deletes all the keys, or answers
    /// `Unchanged` if any has been written since the cutoff.
    pub(crate) reads_values: bool,
}

/// A flush that is running on this node, or that has not finished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlushStatus {
    pub(crate) bucket: String,
    pub(crate) state: FlushState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FlushState {
    Running {
        deleted: u64,
    },
    /// Holds the error code.
    Failed(&'static str),
    Interrupted,
}

impl FlushStatus {
    pub fn is_running(&self) -> bool {
        matches!(self.state, FlushState::Running { .. })
    }
}

impl fmt::Display for FlushStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a flush of bucket {} ", self.bucket)?;
        match self.state {
            FlushState::Running { deleted } => {
                return write!(f, "is running, and has deleted {deleted} keys");
            }
            FlushState::Failed(code) => write!(f, "failed ({code})")?,
            FlushState::Interrupted => f.write_str("was interrupted when this node stopped")?,
        }
        f.write_str(
            ", so old keys may remain unless the bucket was flushed since; a flush on this node \
             ends this note, and deletes the newer keys too",
        )
    }
}
