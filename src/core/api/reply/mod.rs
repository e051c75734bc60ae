//! The reply to a request. Its serde form is that of messages; `stored.rs` has the stored form.

pub(super) mod stored;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::changes::ChangeBatch;
use super::internal::BlockWritten;
use super::transaction::Answer;
use super::value::Evaluated;
use super::{
    Conflicts, Explained, Fault, InternalReply, Page, Read, Searched, Settled, Verified, Written,
};
use crate::causality::Dot;
use crate::hash::PartitionId;

/// The reply to a request. Every request gets exactly one, by its deadline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    /// Reply to `Op::Count` and `Op::Verify` with `Variation::Occupied`: the partitions that may
    /// hold something.
    Occupied(Vec<u32>),
    /// One part of a collection, in place of the winner's head.
    Part {
        read: Box<Read>,
        /// The cursor of the next part; empty after the last.
        next: Bytes,
    },
    /// The id of the snapshot that was opened or closed.
    Snapshot(u64),
    /// Reply to a broadcast: one answer for each notice.
    Answers(Vec<Answer>),
    /// The result of Redis commands.
    Evaluated {
        result: Box<Evaluated>,
        /// The last write, if keys were written.
        written: Option<Written>,
    },
    /// A batch of the change feed.
    Changes(Box<ChangeBatch>),
    /// The success of a request at `available` that did without a majority. It goes only from the
    /// coordinator to its client's connection.
    Degraded(#[serde(deserialize_with = "super::nesting::once")] Box<Self>),
    /// The reply to a request that a shard has made for itself.
    Internal(InternalReply),
}

/// What the reply to a convergent write says besides [`Written`].
#[derive(Debug)]
pub(crate) enum WriteResult {
    /// The result of the Redis command that the write was made from.
    Evaluated(Box<Evaluated>),
    Block(Box<BlockWritten>),
}

impl Reply {
    /// The reply to a write.
    pub(crate) fn of_write(written: Written, result: Option<WriteResult>) -> Self {
        match result {
            None => Self::Written(written),
            Some(WriteResult::Evaluated(result)) => {
                Self::Evaluated { result, written: Some(written) }
            }
            Some(WriteResult::Block(block)) => {
                Self::Internal(InternalReply::BlockWritten { written, block })
            }
        }
    }

    /// The key that it shows, whole or in part.
    #[inline]
    pub(crate) fn read(&self) -> Option<&Read> {
        if let Self::Read(read) = self {
            Some(read)
        } else if let Self::Part { read, .. } = self {
            Some(read)
        } else {
            None
        }
    }

    /// Like [`Self::read`].
    #[inline]
    pub(crate) fn read_mut(&mut self) -> Option<&mut Read> {
        if let Self::Read(read) = self {
            Some(read)
        } else if let Self::Part { read, .. } = self {
            Some(read)
        } else {
            None
        }
    }

    /// What a broadcast returned for each notice; nothing if it has failed.
    pub(crate) fn answers(&self) -> &[Answer] {
        if let Self::Answers(answers) = self { answers } else { &[] }
    }

    /// The same as numbers, with 0 for an answer that is no sum.
    pub fn sums(&self) -> Vec<i64> {
        let sum = |answer: &Answer| if let Answer::Sum(sum) = answer { *sum } else { 0 };
        self.answers().iter().map(sum).collect()
    }

    /// The reply itself, whether or not it is marked as degraded.
    #[inline]
    pub fn unmarked(&self) -> &Self {
        if let Self::Degraded(reply) = self { reply } else { self }
    }

    /// The write that it acknowledges, unless that is a batch.
    #[inline]
    pub fn written(&self) -> Option<&Written> {
        let (Self::Written(written)
        | Self::Evaluated { written: Some(written), .. }
        | Self::Internal(InternalReply::BlockWritten { written, .. })) = self
        else {
            return None;
        };
        Some(written)
    }

    /// Whether its request changed a key.
    pub(crate) fn has_written(&self) -> bool {
        self.written().is_some() || matches!(self, Self::BatchWritten { .. })
    }
}
