//! The replies that shards give each other, and that no client sees.
//!
//! [`AttemptId`] and [`KeyValue`] are stored types, as parts of intents.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::collection::Kind;
use super::collection::paged::PageRecords;
use super::transaction::Arrival;
use super::{Fault, Read, Reply, RequestId, Written};
use crate::causality::{Actor, Dot, Entry};
use crate::hash::{Key, PartitionId};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InternalReply {
    Step(Box<StepReply>),
    /// A script has used a key of another partition. These are all the keys that it is known to
    /// need.
    NeedsPartitions(Vec<Key>),
    Swept(Swept),
    /// The write of one key of a convergent MULTI. A retry gets a plain `Written`, because its
    /// leader no longer knows the old value.
    BlockWritten {
        written: Written,
        block: Box<BlockWritten>,
    },
    /// Whether a replica has applied an earlier attempt as a plain batch. This reply never leaves
    /// its shard.
    EarlierBatch {
        is_applied: bool,
    },
    /// A flush has stopped early. This reply never leaves its node.
    FlushFailed {
        deleted: u64,
        fault: Box<Fault>,
    },
    /// A reply without contents: a barrier has passed, a blocked client may try again, a
    /// partition has applied its part of a transaction, or an EXPLAIN need not read its key.
    Ack,
    /// The replies to the first requests of a run. The others were not applied. This reply never
    /// leaves its node.
    #[serde(skip)]
    Run(Vec<Reply>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockWritten {
    /// The value before the write.
    pub(crate) found: Option<Entry>,
    pub(crate) events: Vec<(PartitionId, Dot)>,
}

/// The result of one request of the garbage collector of pages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Swept {
    /// Where the next sweep starts; `None` at the end of the directory.
    pub(crate) next: Option<Bytes>,
    pub(crate) found_garbage: bool,
}

/// A leader's answer to a step of a transaction across partitions (`shard/protocol/steps.rs`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepReply {
    Fetched(Fetched),
    /// A read still waits for other transactions. It keeps its place if it is sent again. The
    /// reply names the oldest intent on its keys.
    Queued(Option<AttemptId>),
    /// The step has succeeded, with the dots of the keys that it wrote.
    Done(Vec<(PartitionId, Dot)>),
    /// The attempt must be aborted, and another one may succeed.
    Conflict,
    /// A watched key has changed. The attempt must be aborted.
    WatchFailed,
    /// The client gets this stored reply, because of its request id. The attempt must be aborted.
    FirstResult(#[serde(with = "super::reply::stored")] Box<Reply>),
    /// The decision, and after a commit the other partitions. A forgotten commit reads as an abort.
    Decided(Resolution, Vec<PartitionId>),
    /// The leader cannot tell whether a watched key has changed. The attempt must be aborted.
    WatchForgotten,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetched {
    pub(crate) permit: Permit,
    /// The actor of the log.
    pub(crate) log: Actor,
    /// The leader's clock.
    pub(crate) unix_ms: u64,
    /// One for each key, or for the first ones if their values are long.
    pub(crate) keys: Vec<(Version, Option<KeyValue>)>,
    pub(crate) pages: PageRecords,
    pub(crate) reads: Vec<Read>,
}

/// Names one attempt at a transaction. The next attempt begins only when this one cannot commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AttemptId {
    /// When the transaction began, with its owner's serial. The older one wins a conflict.
    pub(crate) age: Arrival,
    /// Counts from 0.
    pub(crate) number: u32,
}

/// The versions of a key, in the form of `watched_versions`.
pub(crate) type Version = Vec<Dot>;

/// Lets one attempt prepare or commit at the leader that gave it out, until the attempt ends there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Permit(pub(crate) u64);

impl Permit {
    /// Asks for a permit with the prepare, in a partition that the attempt has not read.
    pub(crate) const UNREAD: Self = Self(u64::MAX);
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyValue {
    pub(crate) kind: Kind,
    pub(crate) payload: Bytes,
    /// The expiry time; 0 means never.
    pub(crate) expiry_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resolution {
    Commit,
    Abort,
    /// Aborts, but keeps the reservation for the next attempt.
    Retry,
    /// Aborts, and records that other partitions may have committed.
    Lost,
}

impl StepReply {
    pub(crate) fn into_reply(self) -> Reply {
        Reply::Internal(InternalReply::Step(Box::new(self)))
    }

    /// The leader's answer, or the fault that came in its place.
    pub(crate) fn from_reply(reply: Reply) -> Result<Self, Fault> {
        if let Reply::Internal(InternalReply::Step(step)) = reply {
            Ok(*step)
        } else if let Reply::Fault(fault) = reply {
            Err(fault)
        } else {
            let detail = String::from("the answer of a partition's leader cannot be read");
            Err(Fault::OutcomeUnknown { request_id: RequestId(0), detail })
        }
    }
}
