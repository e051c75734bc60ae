//! Request errors. Each has a stable code and a message that says what happened and what to do.
//!
//! [`Fault`], [`Rejection`] and [`Denial`] are stored types, as results for retries
//! (`reply/stored.rs`). Their variants and fields keep their positions.
//!
//! # Outcomes
//!
//! Error codes are stable; the texts beside them may change. After `outcome_unknown` or
//! `undecided`, the request may have been applied or may still be. Every other code means that the
//! request was not applied and never will be.
//!
//! Newline-JSON and HTTP return the code in the field `code`. The Redis protocol has only a prefix
//! and a text.

pub(super) mod rerun;
pub(super) mod subcode;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::collection::Kind;
use super::{Denial, Rejection, RequestId, Subcode};
use crate::limits;

/// The outcome of a failed operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The operation was not applied and never will be.
    Refused,
    /// The operation may have been applied, or may still be.
    Unknown,
}

/// Why a request did not return OK. Every variant but [`Fault::OutcomeUnknown`] is a refusal:
/// nothing was applied and nothing will be.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum Fault {
    /// The request is malformed, or a part of it has the wrong type or range.
    #[error("{text}")]
    BadRequest {
        /// The problem with the request.
        text: String,
    },
    /// The command is recognized, but unsupported in this version or this mode.
    #[error("{what} is not supported: {instead}")]
    NotSupported {
        /// The command or option.
        what: String,
        /// Why, and what to use instead.
        instead: String,
    },
    /// The key is too long.
    #[error("the key is {bytes} bytes long; the limit is {max}", max = limits::KEY_BYTES_MAX)]
    KeyTooLarge {
        /// The key's length in bytes.
        bytes: u64,
    },
    /// The value exceeds `value_bytes_max` of the node or of its bucket.
    #[error(
        "the value is {bytes} bytes long; the limit is {max} (set by serve --value-bytes-max or \
         by the bucket)"
    )]
    ValueTooLarge {
        /// The value's length in bytes.
        bytes: u64,
        /// The limit of this node, or of the bucket.
        max: u64,
    },
    /// The batch has too many keys or bytes.
    #[error(
        "the batch is too large (keys: {keys}, bytes: {bytes}); the limits are {max_keys} keys \
         and {max_bytes} bytes, or {more_keys} keys and {more_bytes} bytes for MSET, DEL and MULTI \
         in most buckets",
        more_keys = limits::COMMAND_KEYS_MAX, more_bytes = limits::TRANSACTION_BYTES_MAX,
        max_keys = limits::BATCH_KEYS_MAX, max_bytes = limits::BATCH_BYTES_MAX
    )]
    BatchTooLarge {
        /// Number of keys in the batch.
        keys: u64,
        /// Bytes of its keys and values.
        bytes: u64,
    },
    /// A `distinct` batch names one key twice.
    #[error("the batch names one key twice: {key}")]
    DuplicateKey {
        /// The key, printable.
        key: String,
    },
    /// The batch must be isolated, but no single node replicates all its keys. Give them one
    /// `{tag}`.
    #[error(
        "the batch cannot be isolated because its keys belong to different replica sets; give the \
         keys the same {{tag}}, or do not require isolation (a bucket with allow_mult always does)"
    )]
    NotOneGroup,
    /// The context is corrupt, or belongs to another partition. Read the key again.
    #[error("{text}; read the key again and use the context token from that reply")]
    BadContext {
        /// The reason.
        text: String,
    },
    /// The session token is corrupt, too large or from another cluster. Start a new session.
    #[error("{text}; start a new session with an empty token")]
    BadSession {
        /// The reason.
        text: String,
    },
    /// The replicas that answered lack writes that the session has seen. Retry, or read without the
    /// session.
    #[error(
        "the replicas that answered have not caught up with this session ({detail}); retry, or \
         read without the session"
    )]
    Stale {
        /// The replicas that did not answer, and why.
        detail: String,
    },
    /// `r` or `w` is 0 or above the number of replicas of the key.
    #[error("{which}={number} is out of range: the replication factor of this key is {row}")]
    BadLevel {
        /// `r` or `w`.
        which: String,
        /// The number asked for.
        number: u8,
        /// Size of the replica set.
        row: u8,
    },
    /// This cluster did not return the cursor, or it no longer applies. Start again.
    #[error("invalid cursor: {text}")]
    BadCursor {
        /// The reason.
        text: String,
    },
    /// The request id was already used for a different request.
    #[error(
        "request id {request_id} was already used for a different key, value or command; nothing \
         was applied; use a new id for each operation"
    )]
    RequestIdReused {
        /// The reused id.
        request_id: RequestId,
    },
    /// The request id is fenced: its outcome was queried before this attempt arrived. Use a new id.
    #[error(
        "this attempt was not applied: the outcome of request id {request_id} has already been \
         queried, which blocks further attempts; use a new id for a new write"
    )]
    RequestIdRefused {
        /// The fenced id.
        request_id: RequestId,
    },
    /// Too few replicas can be reached, are ready, or answered. Retry, lower the consistency level,
    /// or bring the named nodes back.
    #[error("{count}{detail}", count = count_note(*answered, *needed))]
    Unavailable {
        /// Number of replicas required.
        needed: u8,
        /// Number of replicas that answered.
        answered: u8,
        /// The replicas that did not answer, why, and what to do.
        detail: String,
    },
    /// This node is not yet part of a cluster. `peerage status` says what it waits for.
    #[error("this node has not joined a cluster yet: {detail}")]
    NoCluster {
        /// The condition that the node is waiting for.
        detail: String,
    },
    /// The node is overloaded and sheds the request. Retry after `retry_after_ms`.
    #[error("this node is overloaded ({what}); retry in {retry_after_ms} ms")]
    Overloaded {
        /// The limit that was reached.
        what: String,
        /// When a retry may succeed, in milliseconds.
        retry_after_ms: u32,
    },
    /// The disk of a replica that must take part is full. Reads and deletes still work.
    #[error(
        "the disk is full; nothing was applied; new values are refused until space is freed, but \
         reads and deletes still work"
    )]
    DiskFull,
    /// The memory budget is used up. Delete keys, or raise `memory_bytes`.
    #[error(
        "the memory budget is exhausted on a replica, which `peerage status` names; nothing was \
         applied; new values are refused, but reads and deletes still work"
    )]
    OutOfMemory,
    /// Replicas of this key are corrupt or rebuilding. If retries fail, restore or rewrite the key.
    #[error(
        "the record of this key is corrupt or being rebuilt on {damaged} of its replicas, and too \
         few others can serve it; try again, and see `peerage status` for what a rebuild waits for"
    )]
    Damaged {
        /// Number of replicas whose record is corrupt or being rebuilt.
        damaged: u8,
    },
    /// One more sibling would exceed the bucket's limit on sibling count or total size. Read the
    /// siblings, and write their merge with that context.
    #[error(
        "the key has reached its sibling limit ({siblings} unresolved); nothing was applied; read \
         it and write with its context"
    )]
    TooManySiblings {
        /// The current number of siblings.
        siblings: u32,
    },
    /// The cluster has no such bucket, or this node has not learned of it yet.
    #[error(
        "no such bucket; see `peerage bucket list`, or run `peerage bucket create` (a new bucket \
         takes a moment to reach all nodes)"
    )]
    NoBucket,
    /// The bucket cannot be created or changed as requested.
    #[error("{text}; nothing was changed")]
    BadBucket {
        /// The reason.
        text: String,
    },
    /// The request timed out before anything was applied.
    #[error("the request timed out; nothing was applied")]
    TimedOut,
    /// The node is stopping. Try another one.
    #[error("this node is shutting down; retry on another node")]
    ShuttingDown,
    /// The write may have been applied, or may be later, even after a read has missed it. If you
    /// gave it a request id, retry under that id.
    #[error(
        "the write may or may not have been applied ({detail}); {advice}{id}",
        advice = advice(*request_id, detail),
        id = id_note(*request_id)
    )]
    OutcomeUnknown {
        /// The id to retry with; zero if the write had none.
        request_id: RequestId,
        /// How far the write got.
        detail: String,
    },
    /// Authentication or authorization failed.
    #[error(transparent)]
    Denied(#[from] Denial),
    /// A command of the log cannot be carried out as it is, or not at this node.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// A request has waited too long for a locked or reserved key.
    #[error(
        "a key is in use by unfinished transactions across partitions; nothing was applied; retry"
    )]
    KeyInUse,
    /// A replica declines to lead a write while its disk hangs, and may soon accept.
    #[error("{node} has a disk that does not respond; nothing was applied; retry shortly")]
    DiskStalled {
        /// The replica's name.
        node: String,
    },
}

/// The advice for a write whose outcome is unknown.
fn advice(id: RequestId, detail: &str) -> &'static str {
    if Subcode::BucketChangeTimedOut.is_in(detail) {
        "`peerage status` shows whether it is still undecided, and the command is safe to repeat"
    } else if Subcode::IdTooOld.is_in(detail)
        || Subcode::ResultsDropped.is_in(detail)
        || Subcode::Outdated.is_in(detail)
    {
        "read the key before writing it again with a new request id"
    } else if id.is_given() {
        "resend it to any node with the same request id"
    } else {
        "it may still take effect, even after a read has missed it"
    }
}

/// "0 of 1" says nothing, and also stands for refusals that have another cause than replicas.
fn count_note(answered: u8, needed: u8) -> String {
    if (answered, needed) == (0, 1) {
        return String::new();
    }
    format!("{} answered ({answered} of {needed} required): ", Subcode::TooFewReplicas)
}

/// A write that no second replica could lead gets no id, so there is none to ask about.
fn id_note(id: RequestId) -> String {
    if id == RequestId(0) { String::new() } else { format!(" (request id {id})") }
}

impl Fault {
    /// The unknown outcome of a change of a bucket.
    pub(crate) fn bucket_change_timed_out(request_id: RequestId, why: &str) -> Self {
        Self::OutcomeUnknown {
            request_id,
            detail: format!("{}: {why}", Subcode::BucketChangeTimedOut),
        }
    }

    /// The refusal to show collections of so many bytes in one answer.
    pub(crate) fn collection_too_large(kind: Kind, bytes: usize) -> Self {
        let (name, command) = (kind.name(), kind.ranged_command());
        let text = format!(
            "a {name} is too large to be shown whole: the answer would have {bytes} bytes; read it \
             in parts with {command}, or with `peerage export`"
        );
        Self::BadRequest { text }
    }

    /// The stable code of this fault; part of every protocol.
    pub fn code(&self) -> &'static str {
        match self {
            Self::BadRequest { .. } => "bad_request",
            Self::NotSupported { .. } => "not_supported",
            Self::KeyTooLarge { .. } => "key_too_large",
            Self::ValueTooLarge { .. } => "value_too_large",
            Self::BatchTooLarge { .. } => "batch_too_large",
            Self::DuplicateKey { .. } => "duplicate_key",
            Self::NotOneGroup => "not_one_group",
            Self::BadContext { .. } => "bad_context",
            Self::BadSession { .. } => "bad_session",
            Self::Stale { .. } => "stale",
            Self::BadLevel { .. } => "bad_level",
            Self::BadCursor { .. } => "bad_cursor",
            Self::RequestIdReused { .. } => "request_id_reused",
            Self::RequestIdRefused { .. } => "request_id_refused",
            Self::Unavailable { .. } | Self::KeyInUse | Self::DiskStalled { .. } => "unavailable",
            Self::NoCluster { .. } => "no_cluster",
            Self::Overloaded { .. } => "overloaded",
            Self::DiskFull => "disk_full",
            Self::OutOfMemory => "out_of_memory",
            Self::Damaged { .. } => "damaged",
            Self::TooManySiblings { .. } => "too_many_siblings",
            Self::NoBucket => "no_bucket",
            Self::BadBucket { .. } => "bad_bucket",
            Self::TimedOut => "timed_out",
            Self::ShuttingDown => "shutting_down",
            Self::OutcomeUnknown { .. } => "outcome_unknown",
            Self::Denied(denial) => denial.code(),
            Self::Rejected(rejection) => rejection.code(),
        }
    }

    /// The refusal of a command that names more keys than a reply can account for.
    pub(crate) fn too_many_keys() -> Self {
        let most = limits::COMMAND_KEYS_MAX;
        Self::BadRequest {
            text: format!("a command may name at most {most} keys; nothing was applied"),
        }
    }

    /// Whether its code is `unavailable`.
    pub(crate) fn is_unavailable(&self) -> bool {
        matches!(self, Self::Unavailable { .. } | Self::KeyInUse | Self::DiskStalled { .. })
    }

    /// Whether anything may have been applied.
    pub fn outcome(&self) -> Outcome {
        if matches!(self, Self::OutcomeUnknown { .. }) {
            Outcome::Unknown
        } else {
            Outcome::Refused
        }
    }
}
