//! The protocol-independent request API: requests, replies and errors.
//!
//! A protocol decodes bytes into a [`Request`] and encodes a [`Reply`]; it makes no decisions. A
//! request has one of three outcomes: OK, REFUSED (never applied, now or later) or UNKNOWN (may
//! have been applied, or may still be).
//!
//! An HTTP request first becomes a newline-JSON command, so roles, limits and error codes cannot
//! differ between those two protocols.

pub mod access;
pub(crate) mod audience;
mod bucket;
mod cause;
pub(crate) mod changes;
pub(crate) mod collect;
pub mod collection;
mod conditional;
mod consistency;
pub(crate) mod convergent;
pub(crate) mod conversion;
pub(crate) mod coverage;
pub(crate) mod deadline;
mod expiry;
mod fault;
pub mod flush;
pub(crate) mod internal;
mod nesting;
mod parts;
pub(crate) mod redis_settings;
mod reply;
mod request;
pub(crate) mod scored;
pub mod search;
pub(crate) mod shown;
pub(crate) mod size;
mod snapshot;
pub mod transaction;
pub(crate) mod value;
mod verify;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::causality::{Dot, Entry, NodeId, PartitionClock, VersionVector};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::time::Hlc;
pub use access::session::{IN_SESSION, Session};
pub use access::{
    Access, AccessChange, BadTokens, Denial, Grant, Role, TOKEN_BYTES, Tokens, is_name,
};
pub use audience::Port;
pub(crate) use bucket::functions_bucket;
pub use bucket::merge::Merge;
pub use bucket::placed::PlacedBucket;
pub use bucket::{
    BUCKET_NAME_BYTES_MAX, Bucket, BucketChange, Buckets, Concurrent, FUNCTIONS_BUCKET, Policy,
    databases, is_bucket_name,
};
pub use cause::{Cause, Fate, Version};
pub use changes::Changes;
pub use collect::{Collect, Observation};
pub use conditional::{Command, Condition, Lag, Mode, Rejection, Replication};
pub use consistency::Consistency;
pub use convergent::ConvergentWrite;
pub use convergent::chunks::{CHUNK_BUCKET, MemberRead, chunk_of, chunk_owner};
pub use convergent::spans::is_split;
pub use expiry::{ENDS, EXPIRY_MS_MAX, Expiry, OnlyIf, TTL_WORDS};
pub use fault::rerun::Rerun;
pub use fault::subcode::Subcode;
pub use fault::{Fault, Outcome};
pub(crate) use internal::InternalReply;
pub use parts::{Download, STAGING_BUCKET, Upload};
pub use reply::Reply;
pub(crate) use reply::WriteResult;
pub use request::id::{Attempt, RequestId, SEVERAL_KEYS, may_have_more_keys, print_of_part};
pub use request::{Request, Variation};
pub use search::{Search, Searched};
pub use snapshot::{CutQuestion, SnapshotRequest};
pub(crate) use snapshot::{CutStep, SnapshotAction};
pub use transaction::{Broadcast, Transaction};
pub use verify::{Compared, Standing, VERIFIED_MAX, Verified};

/// A client operation on a shard. Key and value sizes have already been checked against the limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// Reads the siblings of a key. Reply: [`Reply::Read`].
    Get {
        /// The key to read.
        key: Key,
    },
    /// Writes a value. Reply: [`Reply::Written`].
    Put {
        /// The key to write.
        key: Key,
        /// The new value.
        value: Bytes,
        /// The causal context: the versions that this write supersedes.
        context: WriteContext,
        /// When the value expires.
        expiry: Expiry,
    },
    /// Deletes the versions that the context covers. Reply: [`Reply::Written`].
    Delete {
        /// The key to delete.
        key: Key,
        /// The causal context: the versions that this delete removes.
        context: WriteContext,
    },
    /// Writes several keys atomically; each write supersedes the versions that its leader holds.
    /// Reply: [`Reply::BatchWritten`].
    Batch {
        /// The writes. Keys must be distinct.
        items: Vec<Item>,
        /// The origin of the batch and its isolation requirement.
        kind: BatchKind,
    },
    /// Lists a page of keys in token order. Reply: [`Reply::Page`].
    Scan(Scan),
    /// Counts the live keys of a bucket. Reply: [`Reply::Count`].
    Count {
        /// The bucket to count.
        bucket: BucketId,
    },
    /// Reports a key's placement and each replica's versions of it. Reply: [`Reply::Explained`].
    Explain {
        /// The key to inspect.
        key: Key,
    },
    /// Asks whether the write with this request id was applied. Reply: [`Reply::Outcome`].
    Outcome {
        /// The request id of the write.
        id: RequestId,
        /// A key of that write.
        key: Key,
    },
    /// Lists keys with more than one sibling, in token order. Reply: [`Reply::Conflicts`].
    Conflicts {
        /// The bucket to search.
        bucket: BucketId,
        /// The token at which to start.
        cursor: Token,
        /// Maximum number of keys to return.
        limit: u32,
    },
    /// Changes the expiry of the current value by rewriting it over the versions that the leader
    /// holds. Reply: [`Reply::Written`], or [`Reply::Unchanged`] if there is nothing to change.
    Expire {
        /// The key whose expiry changes.
        key: Key,
        /// The new expiry. A time in the past turns the write into a delete.
        expiry: Expiry,
        /// The condition on the current expiry.
        only_if: OnlyIf,
    },
    /// Checks whether the replicas of consecutive partitions agree. Reply: [`Reply::Verified`].
    Verify {
        /// The first partition.
        from: PartitionId,
        /// Maximum number of partitions to report.
        limit: u16,
        /// Compare keys instead of clocks; this covers a single partition.
        keys: bool,
    },
    /// Creates a bucket or changes its policy. Reply: [`Reply::Defined`].
    Define(Box<BucketChange>),
    /// A command of the consensus log, or of a feature such as the change feed. Its variant
    /// names the reply.
    Conditional(Box<Command>),
    /// Searches a bucket, or manages its index. Reply: [`Reply::Searched`].
    Search(Box<Search>),
}

/// One write in a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The key to write.
    pub key: Key,
    /// The new value.
    pub value: Bytes,
    /// When the value expires.
    pub expiry: Expiry,
}

/// The causal context of a write, which determines the versions that it supersedes. See
/// `docs/siblings.md`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteContext {
    /// Every version that the leader holds.
    #[default]
    Known,
    /// A context token from a read, not yet verified. An empty token supersedes nothing.
    Token(Bytes),
    /// That of a SET which a node accepted earlier, when no replica could take it. Only that node
    /// sends one.
    Deferred(Box<Deferral>),
}

/// What a node decides when it accepts a SET in place of a replica. A stored type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deferral {
    /// The client's context token, if it sent one. The SET replaces nothing else.
    pub token: Option<Bytes>,
    /// The timestamp of the value.
    pub hlc: Hlc,
    /// The expiry time in milliseconds since the Unix epoch; 0 means never.
    pub expiry_ms: u64,
}

/// The origin of a batch and its isolation requirement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BatchKind {
    /// A client's batch.
    #[default]
    Any,
    /// A client's batch that fails with `not_one_group` if it could only be written in parts.
    Isolated,
    /// The batch of a batch log, which an earlier release wrote at this time. Newer values are not
    /// replaced.
    Replay(Hlc),
    /// Pipelined SETs. If the outcome is unknown, some may have been applied without the others.
    Run,
    /// A run at its keys' only replica.
    LoneRun,
}

/// The parameters for one page of a scan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scan {
    /// The bucket to scan.
    pub bucket: BucketId,
    /// The token at which to start; `Token(0)` is the start of the ring.
    pub cursor: Token,
    /// Maximum number of keys. A page exceeds it only to include all keys of its last token.
    pub limit: u32,
    /// Return only keys with this prefix.
    pub prefix: Bytes,
    /// Return only keys that match this Redis glob pattern; empty matches all.
    pub pattern: Bytes,
    /// Whether to return values too.
    pub values: bool,
}

/// The result of reading a key. An absent key has no siblings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Read {
    /// The winner first (highest timestamp, then dot), then the losers in the same order.
    pub siblings: Vec<Entry>,
    /// The context token. A write that carries it supersedes all these siblings.
    pub context: Bytes,
    /// The plain vector clock, for display.
    pub vector_clock: VersionVector,
    /// For a reader with a session: the events of this partition that the session has now seen and
    /// that some replica may still lack.
    pub unsettled: PartitionClock,
    /// The rule that merges the siblings into one value; `None` if there is no rule or only one
    /// sibling.
    pub merge: Option<Merge>,
    #[serde(skip)]
    pub observation: Observation,
}

impl Read {
    /// A result with only these siblings (winner first), without context or clocks.
    pub fn of(siblings: Vec<Entry>, merge: Option<Merge>) -> Self {
        Self {
            siblings,
            context: Bytes::new(),
            vector_clock: VersionVector::new(),
            unsettled: PartitionClock::new(),
            merge,
            observation: Observation::default(),
        }
    }
}

/// The result of a write. A stored type: it is part of the results for retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// The dot assigned to the write.
    pub dot: Dot,
    /// Whether the leader held a live value before the write.
    pub existed: bool,
    /// The context token that covers the write.
    pub context: Bytes,
    /// Number of replicas on which the write was durable at the time of the reply.
    pub acks_home: u8,
    /// Number of fallback nodes that had durably stored a hint by then.
    pub acks_fallback: u8,
    /// Number of siblings after the write.
    pub siblings: u32,
    /// If requested, the winner among the replaced values (for [`Op::Expire`], the current value).
    pub previous: Option<Bytes>,
}

/// A page of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// Keys in token order, with their values if requested.
    pub items: Vec<(Key, Option<Read>)>,
    /// The cursor for the next page; `Token(0)` means the scan is complete.
    pub next: Token,
}

/// A key's placement and its state on each replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Explained {
    /// The inspected key.
    pub key: Key,
    /// The key's Redis hash slot.
    pub slot: u16,
    /// The key's partition.
    pub partition: PartitionId,
    /// The epoch of the layout used to find the replicas.
    pub epoch: u64,
    /// The replicas in preference order.
    pub replicas: Vec<Replica>,
}

/// One replica's report on a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// The node's id.
    pub node: NodeId,
    /// The node's name.
    pub name: String,
    /// The key's state there; `None` if the node timed out.
    pub holds: Option<Holding>,
}

/// The state of a key at one replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Holding {
    /// The record is corrupt, so this replica does not know the key's state.
    Unknown,
    /// The versions, winner first; none if the key is absent.
    Versions {
        /// Dot, timestamp and length of each sibling.
        siblings: Vec<(Dot, Hlc, u64)>,
        /// The plain vector clock, which covers both live and superseded versions.
        vector_clock: VersionVector,
        /// How the key's newest record reached this replica.
        cause: Cause,
    },
}

/// The outcome of an earlier write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settled {
    /// Whether the write was applied.
    pub known: Known,
    /// The evidence, or the reason why the outcome is unknown.
    pub detail: String,
}

/// Whether a write was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Known {
    /// The write was applied.
    Applied,
    /// The write was not applied and never will be.
    NotApplied,
    /// The outcome cannot be determined.
    Unknown,
}

/// Keys with more than one sibling.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflicts {
    /// Each key with its siblings, the winner first.
    pub items: Vec<(Key, Vec<Entry>)>,
    /// The cursor for the next page; `Token(0)` means the scan is complete.
    pub next: Token,
}

impl Op {
    /// The key of a single-key operation.
    #[inline]
    pub fn key(&self) -> Option<&Key> {
        match self {
            Self::Get { key }
            | Self::Put { key, .. }
            | Self::Delete { key, .. }
            | Self::Expire { key, .. }
            | Self::Outcome { key, .. }
            | Self::Explain { key } => Some(key),
            Self::Conditional(command) => command.key(),
            Self::Batch { .. }
            | Self::Scan(_)
            | Self::Count { .. }
            | Self::Verify { .. }
            | Self::Search(_)
            | Self::Define(_)
            | Self::Conflicts { .. } => None,
        }
    }

    /// The bucket whose keys the operation accesses, if any.
    #[inline]
    pub fn bucket(&self) -> Option<BucketId> {
        match self {
            Self::Get { key }
            | Self::Put { key, .. }
            | Self::Delete { key, .. }
            | Self::Expire { key, .. }
            | Self::Outcome { key, .. }
            | Self::Explain { key } => Some(key.bucket),
            Self::Batch { items, .. } => items.first().map(|item| item.key.bucket),
            Self::Conditional(command) => command.bucket(),
            Self::Scan(scan) => Some(scan.bucket),
            Self::Search(search) => search.bucket(),
            Self::Count { bucket } | Self::Conflicts { bucket, .. } => Some(*bucket),
            Self::Verify { .. } | Self::Define(_) => None,
        }
    }

    /// Total size of the keys and values, in bytes.
    #[inline]
    pub fn bytes(&self) -> usize {
        if let Self::Batch { items, .. } = self {
            return items.iter().map(Item::bytes).sum();
        }
        if let Self::Conditional(command) = self {
            return command.bytes();
        }
        let value = if let Self::Put { value, .. } = self { value.len() } else { 0 };
        value + self.key().map_or(0, |key| key.bytes.len())
    }

    /// Whether the operation may modify data.
    #[inline]
    pub fn is_write(&self) -> bool {
        match self {
            Self::Put { .. }
            | Self::Delete { .. }
            | Self::Expire { .. }
            | Self::Batch { .. }
            | Self::Define(_) => true,
            Self::Conditional(command) => command.is_write(),
            Self::Get { .. }
            | Self::Scan(_)
            | Self::Count { .. }
            | Self::Explain { .. }
            | Self::Verify { .. }
            | Self::Search(_)
            | Self::Outcome { .. }
            | Self::Conflicts { .. } => false,
        }
    }

    /// The deferral of a SET that is being handed over.
    #[inline]
    pub(crate) fn deferral(&self) -> Option<&Deferral> {
        let Self::Put { context: WriteContext::Deferred(it), .. } = self else { return None };
        Some(it)
    }

    /// The expiry of the written value. For a batch, the expiry that all items share, or else
    /// never.
    pub fn expiry(&self) -> Expiry {
        match self {
            Self::Put { expiry, .. } | Self::Expire { expiry, .. } => *expiry,
            Self::Batch { items, .. } => {
                let first = items.first().map_or(Expiry::Never, |item| item.expiry);
                let is_common = items.iter().all(|item| item.expiry == first);
                if is_common { first } else { Expiry::Never }
            }
            Self::Get { .. }
            | Self::Delete { .. }
            | Self::Scan(_)
            | Self::Count { .. }
            | Self::Explain { .. }
            | Self::Verify { .. }
            | Self::Search(_)
            | Self::Outcome { .. }
            | Self::Define(_)
            | Self::Conditional(_)
            | Self::Conflicts { .. } => Expiry::Never,
        }
    }
}

impl Item {
    /// An item that never expires.
    pub fn new(key: Key, value: impl Into<Bytes>) -> Self {
        Self { key, value: value.into(), expiry: Expiry::Never }
    }

    /// Bytes of key and value.
    pub fn bytes(&self) -> usize {
        self.key.bytes.len() + self.value.len()
    }
}

impl Known {
    /// The name reported to clients.
    pub fn name(self) -> &'static str {
        match self {
            Self::Applied => "applied",
            Self::NotApplied => "not_applied",
            Self::Unknown => "unknown",
        }
    }
}
