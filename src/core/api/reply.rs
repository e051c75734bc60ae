//! A reply as the core handles it. It is stored and sent as a [`crate::legacy::Reply`].

use bytes::Bytes;

use super::changes::ChangeBatch;
use super::value::Evaluated;
use super::{
    Conflicts, Explained, Fault, InternalReply, Page, Read, Searched, Settled, Verified, Written,
};
use crate::causality::Dot;
use crate::hash::PartitionId;

/// The reply to a request. Every request gets exactly one, by its deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// Reply to `Op::Get`.
    Read(Read),
    /// Reply to `Op::Put`, `Op::Delete` and `Op::Expire`.
    Written(Written),
    /// Reply to `Op::Batch`.
    BatchWritten {
        /// Number of keys.
        count: u32,
        /// Whether the batch is isolated: a reader that saw one new value never sees an older value
        /// of another of its keys.
        isolated: bool,
        /// The dots of the writes, if the request carried a session. All are listed, because a
        /// replica may receive some of the writes without the others.
        events: Vec<(PartitionId, Dot)>,
    },
    /// Reply to `Op::Scan`.
    Page(Page),
    /// Reply to `Op::Count`.
    Count(u64),
    /// Reply to `Op::Explain`.
    Explained(Explained),
    /// Reply to `Op::Conflicts`.
    Conflicts(Conflicts),
    /// Reply to `Op::Outcome`.
    Outcome(Settled),
    /// The request failed. The fault says whether anything may have been applied.
    Fault(Fault),
    /// Reply to `Op::Expire` when the expiry did not change or the key does not exist.
    Unchanged {
        /// Whether the key has a value.
        existed: bool,
        /// The value, if requested.
        shown: Option<Bytes>,
    },
    /// Reply to `Op::Verify`.
    Verified(Verified),
    /// Reply to `Op::Define`: the change is in the layout as of this epoch.
    Defined {
        /// The layout epoch.
        epoch: u64,
    },
    /// Reply to `Op::Search`.
    Searched(Box<Searched>),
    /// The result of Redis commands or of a broadcast.
    Evaluated {
        result: Box<Evaluated>,
        /// The last write, if keys were written.
        written: Option<Written>,
    },
    /// A batch of the change feed.
    Changes(Box<ChangeBatch>),
    /// The success of a request at `available` that did without a majority. It goes only from the
    /// coordinator to its client's connection.
    Degraded(Box<Self>),
    /// The reply to a request that a shard has made for itself.
    Internal(InternalReply),
}

impl Reply {
    /// The reply to a write, with the result of the Redis command that it was made from, if any.
    pub(crate) fn of_write(written: Written, result: Option<Box<Evaluated>>) -> Self {
        match result {
            None => Self::Written(written),
            Some(result) => Self::Evaluated { result, written: Some(written) },
        }
    }

    /// The reply itself, whether or not it is marked as degraded.
    #[inline]
    pub fn unmarked(&self) -> &Self {
        if let Self::Degraded(reply) = self { reply } else { self }
    }

    /// The write that it acknowledges, unless that is a batch.
    #[inline]
    pub fn written(&self) -> Option<&Written> {
        let (Self::Written(written) | Self::Evaluated { written: Some(written), .. }) = self else {
            return None;
        };
        Some(written)
    }

    /// Whether its request changed a key.
    pub(crate) fn has_written(&self) -> bool {
        self.written().is_some() || matches!(self, Self::BatchWritten { .. })
    }
}
