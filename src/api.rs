//! The one vocabulary that every protocol speaks: requests, replies, and what can go wrong.
//!
//! A protocol turns bytes into a [`Request`] and a [`Reply`] into bytes and decides nothing. Three
//! outcomes only: OK, REFUSED (never applied, now or later), UNKNOWN (may have been applied; its
//! key must be read before it is written again).

mod access;
mod bucket;
mod cause;
mod expiry;
mod fault;
mod merge;
mod request_id;
mod session;
mod verify;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use access::{Access, BadTokens, Denial, Grant, Role, TOKEN_BYTES, Tokens, is_name};
pub use bucket::{
    BUCKET_NAME_BYTES_MAX, Bucket, BucketChange, Buckets, Concurrent, Policy, is_bucket_name,
};
pub use cause::{Cause, Fate, Version};
pub use expiry::{ENDS, EXPIRY_MS_MAX, Expiry, OnlyIf, TTL_WORDS};
pub use fault::{Fault, Outcome};
pub use merge::Merge;
pub use request_id::{Attempt, RequestId, SEVERAL_KEYS, may_have_more_keys, print_of_part};
pub use session::{IN_SESSION, Session};
pub use verify::{Compared, Standing, VERIFIED_MAX, Verified};

use crate::causality::{Dot, Entry, NodeId, PartitionClock, SessionPart, VersionVector};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::time::Hlc;

/// How many replicas must take part. Numbers follow the length of the key's row.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// One replica.
    One,
    /// As `quorum`; but a write is acknowledged too when one member has it and other nodes keep it
    /// for those that did not acknowledge it.
    #[default]
    Sloppy,
    /// A majority of the row.
    Quorum,
    /// As `quorum`, and what a read shows is durable on a majority before the reply.
    Strict,
    /// Every replica of the row.
    All,
}

/// One operation of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// What to do.
    pub op: Op,
    /// How many replicas must take part.
    pub level: Level,
    /// Whether its client said nothing of that, so that the policy of the bucket counts. The shard
    /// that takes the request in settles it; other nodes are not told.
    pub by_policy: bool,
    /// Replaces the level's number for reads; above the row it is refused with `bad_level`.
    pub r: Option<u8>,
    /// Replaces the level's number for writes; above the row it is refused with `bad_level`.
    pub w: Option<u8>,
    /// Milliseconds that are left, counted down on every node that passes it on.
    pub left_ms: u32,
    /// Given by the client; `None` lets the coordinator make one where it needs one.
    pub request_id: Option<RequestId>,
    /// Whether another try of it may have been carried out.
    pub attempt: Attempt,
    /// Whether the reply to a write of one key shows what it replaced; to an [`Op::Expire`], the
    /// value.
    pub previous: bool,
    /// Whether the reply has its context token and vector clock. To make them costs as much as a
    /// read, and plain commands show neither. Other nodes are not told, and always make them.
    pub context: bool,
    /// What its client has seen, where that carries a session: a read answers for no less, and a
    /// batch names its events.
    pub session: Option<Box<SessionPart>>,
}

/// What a client can ask of a shard. Keys and values are within the limits when they arrive here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// The siblings of a key. Answer: [`Reply::Read`].
    Get {
        /// Which key.
        key: Key,
    },
    /// A new value. Answer: [`Reply::Written`].
    Put {
        /// Which key.
        key: Key,
        /// The value.
        value: Bytes,
        /// What the writer has seen.
        context: WriteContext,
        /// When it ends.
        expiry: Expiry,
    },
    /// Removes what the writer has seen. Answer: [`Reply::Written`].
    Delete {
        /// Which key.
        key: Key,
        /// What the writer has seen.
        context: WriteContext,
    },
    /// All of these or none, each superseding what its leader holds.
    /// Answer: [`Reply::BatchWritten`].
    Batch {
        /// What it writes; no key twice.
        items: Vec<Item>,
        /// Who writes it, and what that rules out.
        kind: BatchKind,
    },
    /// A page of keys in token order. Answer: [`Reply::Page`].
    Scan(Scan),
    /// The number of live keys of a bucket. Answer: [`Reply::Count`].
    Count {
        /// Which bucket.
        bucket: BucketId,
    },
    /// What every replica holds of a key, and where the key lies. Answer: [`Reply::Explained`].
    Explain {
        /// Which key.
        key: Key,
    },
    /// What became of the write that its client gave this id. Answer: [`Reply::Outcome`].
    Outcome {
        /// The id.
        id: RequestId,
        /// A key of that write.
        key: Key,
    },
    /// Keys with more than one sibling, in token order. Answer: [`Reply::Conflicts`].
    Conflicts {
        /// Which bucket.
        bucket: BucketId,
        /// Where to begin.
        cursor: Token,
        /// Most keys to return.
        limit: u32,
    },
    /// Another end for the value that is there, which takes the place of all that its leader
    /// holds. Answer: [`Reply::Written`], or [`Reply::Unchanged`] where nothing was to be changed.
    Expire {
        /// Which key.
        key: Key,
        /// When it ends. A time in the past makes the write a delete.
        expiry: Expiry,
        /// What must be true of the end that it has.
        only_if: OnlyIf,
    },
    /// Whether the replicas of some neighbouring partitions are equal. Answer: [`Reply::Verified`].
    Verify {
        /// The first partition.
        from: PartitionId,
        /// Partitions to speak of at most.
        limit: u16,
        /// Whether keys are compared instead of clocks, of one partition then.
        keys: bool,
    },
    /// A bucket is created, or gets another policy. Answer: [`Reply::Defined`].
    Define(Box<BucketChange>),
}

/// One key of a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// Which key.
    pub key: Key,
    /// Its new value.
    pub value: Bytes,
    /// When that ends.
    pub expiry: Expiry,
}

/// Which context a write uses (docs/consistency.md, "Which context a write uses").
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteContext {
    /// Everything that the leader holds.
    #[default]
    Known,
    /// The value that this connection was last shown of the key.
    Shown(Dot),
    /// A token that a read returned, not yet verified; empty = "I have seen nothing".
    Token(Bytes),
}

/// Who writes a batch, and what that rules out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BatchKind {
    /// A client. Where no node owns all of its keys it is logged first, and it is not isolated.
    #[default]
    Any,
    /// A client that wants it isolated, or refused with `not_one_group`.
    Isolated,
    /// The coordinator of a logged batch: these are the keys of one group.
    Part,
    /// Somebody who finishes a logged batch in place of its coordinator. It was logged at this
    /// time: values that are newer are not replaced.
    Finish(Hlc),
}

/// A page of a scan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scan {
    /// Which bucket.
    pub bucket: BucketId,
    /// Where to begin; `Token(0)` = at the start of the ring.
    pub cursor: Token,
    /// Most keys to return; a page may hold more only to end after a whole token.
    pub limit: u32,
    /// Only keys that begin with this.
    pub prefix: Bytes,
    /// Only keys that match this Redis glob pattern; empty = all.
    pub pattern: Bytes,
    /// Whether values travel too.
    pub values: bool,
}

/// The answer to a [`Request`]; exactly one per request, always, by its deadline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// To [`Op::Get`].
    Read(Read),
    /// To [`Op::Put`], [`Op::Delete`] and [`Op::Expire`].
    Written(Written),
    /// To [`Op::Batch`].
    BatchWritten {
        /// Number of keys.
        count: u32,
        /// Whether a reader who saw one new value sees no older value of another of its keys.
        isolated: bool,
        /// What its writes became, where a session asked for it. All of them: the others may reach
        /// a replica without the one.
        events: Vec<(PartitionId, Dot)>,
    },
    /// To [`Op::Scan`].
    Page(Page),
    /// To [`Op::Count`].
    Count(u64),
    /// To [`Op::Explain`].
    Explained(Explained),
    /// To [`Op::Conflicts`].
    Conflicts(Conflicts),
    /// To [`Op::Outcome`].
    Outcome(Settled),
    /// Something went wrong; it says whether anything may have been applied.
    Fault(Fault),
    /// To [`Op::Expire`]: the key ends when it did before, or is not there.
    Unchanged {
        /// Whether there is a value.
        existed: bool,
        /// The value, where it was asked for.
        shown: Option<Bytes>,
    },
    /// To [`Op::Verify`].
    Verified(Verified),
    /// To [`Op::Define`]: the layout of this epoch says so, or an earlier one.
    Defined {
        /// Its epoch.
        epoch: u64,
    },
}

/// What a key holds. An absent key has no siblings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Read {
    /// The winner first (highest timestamp, then dot), then the losers in the same order.
    pub siblings: Vec<Entry>,
    /// The token to send with the write that supersedes all of them.
    pub context: Bytes,
    /// The plain vector clock, for display.
    pub vector_clock: VersionVector,
    /// Where the reader carries a session: what that has seen now of the partition, as far as some
    /// replica may lack it.
    pub unsettled: PartitionClock,
    /// What brings its siblings together where one value is shown; `None` = nothing does, or there
    /// is one only.
    pub merge: Option<Merge>,
}

impl Read {
    /// Of these siblings, the winner first, for a reader who wants nothing but them.
    pub fn of(siblings: Vec<Entry>, merge: Option<Merge>) -> Self {
        Self {
            siblings,
            context: Bytes::new(),
            vector_clock: VersionVector::new(),
            unsettled: PartitionClock::new(),
            merge,
        }
    }
}

/// What a write did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// The event that it became.
    pub dot: Dot,
    /// Whether its leader held a live value before.
    pub existed: bool,
    /// The token that covers what was written.
    pub context: Bytes,
    /// Members of the row on which it was durable when the reply was made.
    pub acks_home: u8,
    /// Other nodes on which it was durable by then, kept for members which lacked it.
    pub acks_fallback: u8,
    /// Siblings that the key has after the write.
    pub siblings: u32,
    /// Where it was asked for: the winner among the values that the write replaced; of an
    /// [`Op::Expire`], the value.
    pub previous: Option<Bytes>,
}

/// A page of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// Keys in token order, each with what it holds where values were asked for.
    pub items: Vec<(Key, Option<Read>)>,
    /// Where to go on; `Token(0)` = the ring is done.
    pub next: Token,
}

/// Where a key lies and what each replica holds of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Explained {
    /// Which key.
    pub key: Key,
    /// Its Redis hash slot.
    pub slot: u16,
    /// Its partition.
    pub partition: PartitionId,
    /// The layout by which the owners were found.
    pub epoch: u64,
    /// The owners in order of preference.
    pub replicas: Vec<Replica>,
}

/// What one owner holds of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// Which node.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// `None` = it did not answer in time.
    pub holds: Option<Holding>,
}

/// The state of a key at one replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Holding {
    /// The record is damaged: what it said is not known here.
    Unknown,
    /// Versions, the winner first; none = the key is absent.
    Versions {
        /// Event, timestamp and length of each sibling.
        siblings: Vec<(Dot, Hlc, u64)>,
        /// The plain vector clock: what is known of the key, gone or not.
        vector_clock: VersionVector,
        /// How its newest record came here.
        cause: Cause,
    },
}

/// What became of a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settled {
    /// In one word.
    pub known: Known,
    /// How that is known, or why it is not.
    pub detail: String,
}

/// Whether a write was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Known {
    /// It was.
    Applied,
    /// It was not, and never will be.
    NotApplied,
    /// Nobody can tell.
    Unknown,
}

/// Keys with more than one sibling.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflicts {
    /// Each key with its siblings, the winner first.
    pub items: Vec<(Key, Vec<Entry>)>,
    /// Where to go on; `Token(0)` = the ring is done.
    pub next: Token,
}

impl Request {
    /// `op` with the default level and the time that such an operation may take.
    pub fn new(op: Op) -> Self {
        let left_ms = if op.is_write() {
            crate::limits::WRITE_TIMEOUT_MS
        } else {
            crate::limits::READ_TIMEOUT_MS
        };
        Self {
            op,
            level: Level::default(),
            by_policy: false,
            r: None,
            w: None,
            left_ms,
            request_id: None,
            attempt: Attempt::First,
            previous: false,
            context: true,
            session: None,
        }
    }

    /// Whether it takes away what it shows: only one leader may do it then, for a second one would
    /// show what the first has left.
    pub fn takes(&self) -> bool {
        self.previous && !matches!(self.op, Op::Expire { .. })
    }
}

impl Op {
    /// The key that it is about, if it is about one.
    pub fn key(&self) -> Option<&Key> {
        match self {
            Self::Get { key }
            | Self::Put { key, .. }
            | Self::Delete { key, .. }
            | Self::Expire { key, .. }
            | Self::Outcome { key, .. }
            | Self::Explain { key } => Some(key),
            Self::Batch { .. }
            | Self::Scan(_)
            | Self::Count { .. }
            | Self::Verify { .. }
            | Self::Define(_)
            | Self::Conflicts { .. } => None,
        }
    }

    /// The bucket that it is about, if it is about the keys of one.
    pub fn bucket(&self) -> Option<BucketId> {
        match self {
            Self::Get { key }
            | Self::Put { key, .. }
            | Self::Delete { key, .. }
            | Self::Expire { key, .. }
            | Self::Outcome { key, .. }
            | Self::Explain { key } => Some(key.bucket),
            Self::Batch { items, .. } => items.first().map(|item| item.key.bucket),
            Self::Scan(scan) => Some(scan.bucket),
            Self::Count { bucket } | Self::Conflicts { bucket, .. } => Some(*bucket),
            Self::Verify { .. } | Self::Define(_) => None,
        }
    }

    /// Bytes of its keys and values.
    pub fn bytes(&self) -> usize {
        if let Self::Batch { items, .. } = self {
            return items.iter().map(Item::bytes).sum();
        }
        let value = if let Self::Put { value, .. } = self { value.len() } else { 0 };
        value + self.key().map_or(0, |key| key.bytes.len())
    }

    /// Whether it may change something.
    pub fn is_write(&self) -> bool {
        match self {
            Self::Put { .. }
            | Self::Delete { .. }
            | Self::Expire { .. }
            | Self::Batch { .. }
            | Self::Define(_) => true,
            Self::Get { .. }
            | Self::Scan(_)
            | Self::Count { .. }
            | Self::Explain { .. }
            | Self::Verify { .. }
            | Self::Outcome { .. }
            | Self::Conflicts { .. } => false,
        }
    }

    /// When the value ends that it writes; of a batch, all of its values.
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
            | Self::Outcome { .. }
            | Self::Define(_)
            | Self::Conflicts { .. } => Expiry::Never,
        }
    }
}

impl Item {
    /// A value that never ends.
    pub fn new(key: Key, value: impl Into<Bytes>) -> Self {
        Self { key, value: value.into(), expiry: Expiry::Never }
    }

    /// Bytes of key and value.
    pub fn bytes(&self) -> usize {
        self.key.bytes.len() + self.value.len()
    }
}

impl BatchKind {
    /// Whether it is a part of a logged batch, which will be written whatever happens.
    pub fn is_owed(self) -> bool {
        match self {
            Self::Any | Self::Isolated => false,
            Self::Part | Self::Finish(_) => true,
        }
    }
}

impl Known {
    /// The word that clients are told.
    pub fn name(self) -> &'static str {
        match self {
            Self::Applied => "applied",
            Self::NotApplied => "not_applied",
            Self::Unknown => "unknown",
        }
    }
}

impl Level {
    /// Every level, the weakest first.
    pub const ALL: [Self; 5] = [Self::One, Self::Sloppy, Self::Quorum, Self::Strict, Self::All];

    /// Replicas of a row of `row` nodes that must take part.
    pub fn required(self, row: usize) -> usize {
        match self {
            Self::One => 1,
            Self::Sloppy | Self::Quorum | Self::Strict => row / 2 + 1,
            Self::All => row,
        }
    }

    /// The word that clients use.
    pub fn name(self) -> &'static str {
        match self {
            Self::One => "one",
            Self::Sloppy => "sloppy",
            Self::Quorum => "quorum",
            Self::Strict => "strict",
            Self::All => "all",
        }
    }

    /// The level of that name, in any case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(name))
    }
}
