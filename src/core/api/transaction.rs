//! Transactions and broadcasts: the requests behind MULTI, scripts, hashes, sets and PUBLISH.
//!
//! A transaction is answered with [`Reply::Evaluated`](super::Reply::Evaluated), and a broadcast
//! with [`Reply::Answers`](super::Reply::Answers).
//!
//! [`Statement`], [`Wait`] and [`Arrival`] are stored types, as parts of results and of intents.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::access::scope::AccessScope;
use super::collection::Kind;
use super::coverage::Coverage;
use super::value::ELEMENT_BYTES;
use super::{Command, CutQuestion, Op, PlacedBucket, Read, Request, Upload};
use crate::causality::{Dot, NodeId};
use crate::hash::{BucketId, Key};
use crate::time::Hlc;

/// Redis commands that run as one unit: a MULTI block, a script, or one command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct Transaction {
    pub(crate) bucket: PlacedBucket,
    pub(crate) statements: Vec<Statement>,
    /// The keys that it names or watches, each once and in ascending order.
    pub(crate) keys: Vec<Key>,
    /// The watched keys, each with the [versions](watched_versions) that it must still have.
    pub(crate) watched: Vec<(Key, Vec<Dot>)>,
    /// Whether it is a MULTI block, whose result is an array.
    pub(crate) is_block: bool,
    pub(crate) impact: Impact,
    pub(crate) has_publish: bool,
    /// Whether the leader that commits it publishes its messages, and not its coordinator.
    pub(crate) orders_messages: bool,
    /// Whether it may use keys that it does not name: it has a script, or it lists keys.
    pub(crate) has_script: bool,
    /// The longest value that it may store.
    pub(crate) value_bytes_max: u64,
    /// What its scripts are limited to.
    pub(crate) scope: Option<Box<AccessScope>>,
    /// Set for a single command that waits if it finds nothing. It is not sent to other nodes.
    #[serde(skip)]
    pub(crate) wait: Option<Wait>,
    /// Set by the leader of the log: whether a run has asked for the keys of its bucket, and those
    /// keys for the current run. In a bucket of several partitions the coordinator lists them.
    #[serde(skip)]
    pub(crate) needs_listing: bool,
    #[serde(skip)]
    pub(crate) listing: Option<Arc<Listing>>,
    /// Set once its scripts have asked for numbers of subscribers.
    pub(crate) receivers: Option<Box<Receivers>>,
    /// Whether its result is to list what its scripts have called.
    pub(crate) is_traced: bool,
    /// Set, in place of statements, for a write of a bucket's conversion.
    pub(crate) relocation: Option<Box<Relocation>>,
    /// Pipelined requests that run in place of statements (`shard/features/spanning/run.rs`).
    #[serde(skip)]
    pub(crate) requests: Box<[Request]>,
}

/// A write of a bucket's conversion. Repeating it does no harm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Relocation {
    /// The epoch in which the stage of the conversion began.
    pub(crate) epoch: u64,
    pub(crate) action: RelocationAction,
}

/// What happens to the keys of the transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RelocationAction {
    /// The type, the value and the expiry time of each.
    Store(Vec<(Kind, Bytes, u64)>),
    Upload(Box<Upload>),
    Delete,
}

/// The subscribers of channels, which the coordinator has counted in so many rounds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Receivers {
    pub(crate) counts: BTreeMap<Bytes, i64>,
    pub(crate) rounds: u8,
    /// The result of TIME in microseconds and the random seed, if all further runs share them.
    pub(crate) fixed: Option<(u64, u64)>,
}

/// The keys of a bucket, each with its type and its expiry time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Listing {
    pub(crate) bucket: PlacedBucket,
    pub(crate) keys: BTreeMap<Key, (Kind, u64)>,
    /// `None` if a leader has listed all keys.
    pub(crate) coverage: Option<Coverage>,
}

/// How long a blocking command waits, and since when.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Wait {
    /// 0 = without end.
    pub(crate) timeout_ms: u64,
    /// Set by the first attempt: the node's monotonic time in microseconds, and the client's place.
    pub(crate) began: Option<(u64, Arrival)>,
}

/// When a client began to wait. It orders the clients of all nodes, and is unique on its own node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Arrival {
    pub(crate) time: Hlc,
    /// Tells apart clients with the same timestamp, since each shard has its own clock.
    pub(crate) serial: u64,
}

impl Arrival {
    pub(crate) const FIRST: Self = Self { time: Hlc(0), serial: 0 };
    pub(crate) const LAST: Self = Self { time: Hlc(u64::MAX), serial: u64::MAX };
}

/// One command of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Statement {
    /// Its words, one after the other.
    pub(crate) frame: Bytes,
    /// The range of each word in `frame`.
    pub(crate) marks: SmallVec<[Range<usize>; 4]>,
    /// The script of an EVALSHA or the library of an FCALL, if the coordinator has it.
    /// For FUNCTION, see `functions::IDEMPOTENT`.
    pub(crate) script: Option<Bytes>,
}

/// The most that a transaction may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Impact {
    Reads,
    /// It is allowed on a full disk.
    Removes,
    Adds,
}

/// Notices for many shards. Each shard answers each notice, and the answers are combined. Nothing
/// is stored, and nothing is sent twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Broadcast {
    pub(crate) scope: Scope,
    pub(crate) notices: Vec<Notice>,
}

/// The shards that a broadcast reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scope {
    Shard,
    Node,
    /// All shards. In a message, the receiver takes the place of a client's shard.
    Cluster,
    /// All shards, in the order that the receiver chooses (`shard/features/redis/sequencer.rs`).
    Sequencer,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notice {
    /// Delivers a message. Answer: the subscriptions that it matched.
    Publish {
        channel: Bytes,
        message: Bytes,
    },
    /// Answer: the subscribers of this channel.
    CountSubscribers(Bytes),
    /// Caches a script.
    LoadScript(Bytes),
    /// Answer: 1 if the script with this digest is cached.
    HasScript(Bytes),
    FlushScripts,
    /// Answer: the keys of this bucket that the shard stores.
    CountKeys(BucketId),
    /// Answer: the subscribed channels that match a pattern, if there is one.
    ListChannels(Option<Bytes>),
    /// Answer: the subscribed patterns.
    ListPatterns,
    /// Asks whether a bucket is empty in the layout of this epoch. It is the only notice of its
    /// broadcast, and has several answers (`shard/features/admin/census.rs`).
    Census {
        bucket: BucketId,
        epoch: u64,
    },
    /// Answer: the keys of this bucket that have a TTL. It is never sent to another node.
    CountKeysWithTtl(BucketId),
    /// Delivers a keyspace notification to those who may read the key that it is about.
    KeyEvent {
        about: (BucketId, Bytes),
        channel: Bytes,
        message: Bytes,
        /// The time of an expiry, which two nodes may both report.
        expiry_ms: Option<u64>,
    },
    /// Answer: the filter of all subscriptions, on which this shard may rely for a while
    /// (`shard/features/redis/leases.rs`).
    LeaseFilter {
        node: NodeId,
        shard: u16,
    },
    /// Adds bits to the filter of this node. It is sent only to the holder of a lease.
    Subscribed {
        node: NodeId,
        bits: Vec<u16>,
    },
    /// Ends the lease on a copy of the functions (`shard/features/redis/functions.rs`).
    RevokeFunctions,
    /// Answer: the subscriptions that a message would match.
    CountReceivers(Bytes),
    /// Answer: the ids of snapshots. It is the only notice of its broadcast.
    Cut(CutQuestion),
    /// Waits until the shard can serve a tracking client. It is the only notice of its broadcast,
    /// and is never sent to another node.
    AwaitTracking,
    /// The first notice of messages that a sequencer puts in order.
    Batch(Box<BatchHeader>),
}

/// Names a batch of published messages, and gives its place in their order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchHeader {
    /// The publisher's node, shard and process.
    pub(crate) node: NodeId,
    pub(crate) shard: u16,
    pub(crate) process: u64,
    /// It counts the batches of that publisher.
    pub(crate) number: u64,
    /// The nodes that the sequencer must be able to reach.
    pub(crate) audience: Vec<NodeId>,
    /// Set by the sequencer: a timestamp in microseconds, and its own node.
    pub(crate) stamp: Option<(u64, NodeId)>,
}

/// The combined answers of some shards to one notice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Sum(i64),
    /// Distinct names, in ascending order.
    Names(Vec<Bytes>),
    /// The names take more bytes than a reply may have.
    TooManyNames,
    /// An encoded filter of subscriptions; `None` if a shard has not answered.
    Filter(Option<Bytes>),
    /// The snapshots for which a step of a cut has succeeded, and the shards' encoded reports for a
    /// barrier.
    Cut {
        snapshots: BTreeSet<u64>,
        reports: BTreeSet<Bytes>,
    },
}

impl Answer {
    /// Bytes of its names, filter or reports.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Sum(_) | Self::TooManyNames => 0,
            Self::Names(names) => names.iter().map(|name| ELEMENT_BYTES + name.len()).sum(),
            Self::Filter(filter) => filter.as_ref().map_or(0, Bytes::len),
            Self::Cut { reports, .. } => reports.iter().map(Bytes::len).sum(),
        }
    }
}

impl Transaction {
    /// Whether it stands for several pipelined commands that share a commit. Its result is an
    /// array, and if it is refused they are sent again separately.
    pub(crate) fn is_run(&self) -> bool {
        !self.is_block && self.statements.len() > 1
    }

    /// The statements that its stored fingerprint covers. A scope counts as one more.
    pub(crate) fn fingerprinted_statements(&self) -> Cow<'_, [Statement]> {
        let mut statements = Cow::from(&self.statements);
        if let Some(scope) = &self.scope {
            let encoded = postcard::to_stdvec(scope).expect("it is encoded into memory");
            statements.to_mut().push(Statement::new([b"(scope)".as_slice(), &encoded].into_iter()));
        }
        statements
    }

    pub(crate) fn may_publish(&self) -> bool {
        self.has_publish || self.has_script
    }

    /// Bytes of its commands and scripts.
    pub(crate) fn bytes(&self) -> usize {
        let bytes = |it: &Statement| it.frame.len() + it.script.as_ref().map_or(0, Bytes::len);
        let requests = self.requests.iter().map(|request| request.op.bytes());
        self.statements.iter().map(bytes).chain(requests).sum::<usize>() + self.relocated_bytes()
    }

    /// Bytes of the values of its relocation.
    #[inline]
    pub(crate) fn relocated_bytes(&self) -> usize {
        match self.relocation.as_ref().map(|relocation| &relocation.action) {
            None | Some(RelocationAction::Delete) => 0,
            Some(RelocationAction::Store(values)) => values.iter().map(|it| it.1.len()).sum(),
            Some(RelocationAction::Upload(part)) => part.payload.len(),
        }
    }

    /// Whether its keys lie in more than one partition of a ring.
    pub(crate) fn spans(&self, partitions: u16) -> bool {
        let partition = |key: &Key| key.token.partition(partitions);
        self.keys.first().map(partition) != self.keys.last().map(partition)
    }
}

/// What a transaction carries of a key that WATCH has read: the dots of its versions, or if it has
/// none, the zero dot, the position of the partition's log and a witness for the leader
/// (`shard/consensus/commands/deletions.rs`).
pub(crate) fn watched_versions(read: &Read) -> Vec<Dot> {
    if read.siblings.is_empty() {
        postcard::from_bytes(&read.context).unwrap_or_default()
    } else {
        read.siblings.iter().map(|entry| entry.dot).collect()
    }
}

/// The position of the log at which a watched key was absent, if it was.
pub(crate) fn absent_at(versions: &[Dot]) -> Option<Dot> {
    let [first, position, ..] = versions else { return None };
    (*first == Dot::default()).then_some(*position)
}

impl Statement {
    /// Copies the words of a command, so that it keeps no larger buffer alive.
    pub(crate) fn new(words: impl Iterator<Item = impl AsRef<[u8]>> + Clone) -> Self {
        let bytes = words.clone().map(|word| word.as_ref().len()).sum();
        let (mut frame, mut marks) =
            (Vec::with_capacity(bytes), SmallVec::with_capacity(words.size_hint().0));
        for word in words {
            let start = frame.len();
            frame.extend_from_slice(word.as_ref());
            marks.push(start..frame.len());
        }
        Self { frame: frame.into(), marks, script: None }
    }
}

impl Notice {
    /// Bytes of its message or script.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Publish { channel, message } | Self::KeyEvent { channel, message, .. } => {
                channel.len() + message.len()
            }
            Self::CountSubscribers(bytes)
            | Self::CountReceivers(bytes)
            | Self::LoadScript(bytes)
            | Self::HasScript(bytes) => bytes.len(),
            Self::ListChannels(pattern) => pattern.as_ref().map_or(0, Bytes::len),
            Self::Subscribed { bits, .. } => size_of_val(bits.as_slice()),
            Self::FlushScripts
            | Self::RevokeFunctions
            | Self::LeaseFilter { .. }
            | Self::CountKeys(_)
            | Self::CountKeysWithTtl(_)
            | Self::ListPatterns
            | Self::Cut(_)
            | Self::AwaitTracking
            | Self::Batch(_)
            | Self::Census { .. } => 0,
        }
    }
}

impl Broadcast {
    pub fn new(scope: Scope, notices: Vec<Notice>) -> Self {
        Self { scope, notices }
    }

    /// The broadcast that an operation asks for, if any.
    #[inline]
    pub(crate) fn of(op: &Op) -> Option<&Self> {
        let Op::Conditional(command) = op else { return None };
        if let Command::Broadcast(broadcast) = &**command { Some(broadcast) } else { None }
    }

    /// Whether it has messages for the subscribers of all nodes.
    pub(crate) fn has_messages(&self) -> bool {
        self.notices.iter().any(|it| matches!(it, Notice::Publish { .. } | Notice::KeyEvent { .. }))
    }

    /// Bytes of its messages and scripts.
    pub(crate) fn bytes(&self) -> usize {
        self.notices.iter().map(Notice::bytes).sum()
    }

    /// Whether it changes the cached scripts, so that later commands must wait for it.
    pub(crate) fn changes_scripts(&self) -> bool {
        self.notices.iter().any(|it| matches!(it, Notice::LoadScript(_) | Notice::FlushScripts))
    }
}
