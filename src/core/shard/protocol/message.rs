//! The data-plane messages between shards, used both across nodes and within one node.
//!
//! `wire/peer/` encodes them between nodes. [`ReplicaItem`] is also a stored type: hints and
//! votes contain it, so its fields cannot change.

use serde::{Deserialize, Serialize};

use super::changes::ChangesMessage;
use super::confirm::Confirmation;
use super::consensus::Envelope;
use super::content_check::ContentMessage;
use super::freshness::FreshnessMessage;
use super::listing::ListingMessage;
pub use super::relay::{Payload, Relay};
pub use super::ring::{Requests, RequestsPage, RingMessage};
use super::search::SearchMessage;
use super::survey::SurveyMessage;
use super::tracking::TrackingMessage;
use super::{ChunkRequest, ShardId, Stamp};
use crate::api::transaction::Scope;
use crate::api::{
    Attempt, BatchKind, Broadcast, Cause, Fault, Holding, Item, Reply, Request, RequestId, Scan,
};
use crate::causality::{Dot, NodeId, Object, PartitionClock};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::time::Hlc;

const ITEM_BYTES: usize = 14;

const ENTRY_BYTES: usize = 24;

const DOT_BYTES: usize = 10;

/// Matches a response to its request. The top 8 bits are the requesting shard. The rest is a
/// counter with a random start, so a response meant for an earlier process matches nothing.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct CallId(pub u64);

/// Where a message goes within the node that receives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// A request: to the shard that owns the partition, p mod S.
    Partition(PartitionId),
    /// To shard s mod S: a response to the shard that sent the request, or a request for a shard.
    Shard(ShardId),
}

/// A request or response between shards.
///
/// The variants that serde skips have frames of their own (`wire/peer/value.rs`), or are fields of
/// a frame's header. They must come last, because serde numbers only the others when it decodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Reads a page of keys from one partition.
    Page {
        /// The call id for the response.
        call: CallId,
        /// The partition to read.
        partition: PartitionId,
        /// The filters and the cursor. If `values` is false, only contexts and dots are returned.
        scan: Scan,
        /// Which keys to list.
        of: PageOf,
        /// Remaining timeout in milliseconds.
        left_ms: u32,
    },
    /// The response to `Page`.
    PageReply {
        /// The call id of the request.
        call: CallId,
        /// Keys with their objects; payloads are empty unless values were requested. Tombstones are
        /// included, because their contexts may cover values on other replicas. Objects are filled,
        /// except in replica comparisons ([`PageOf::Replica`]), where contexts stay stripped.
        items: Vec<(Key, Object)>,
        /// The replica's clock at the start of the page. For a key in the range that is not listed,
        /// every version that the clock's bases cover is gone.
        known: PartitionClock,
        /// The first token after the page; `None` at the end of the partition.
        next: Option<Token>,
        /// Set if the replica cannot serve the partition.
        refusal: Option<Nack>,
    },
    /// Counts the live keys of a bucket in one partition.
    Count {
        /// The call id for the response.
        call: CallId,
        /// The partition to count.
        partition: PartitionId,
        /// The bucket to count.
        bucket: BucketId,
    },
    /// The response to `Count`.
    CountReply {
        /// The call id of the request.
        call: CallId,
        /// The number of keys; `None` if the replica cannot serve the partition.
        count: Option<u64>,
        /// Number of events in the replica's partition clock. The response with the most events
        /// wins.
        events: u64,
    },
    /// Asks a replica whether it has applied a write.
    Outcome {
        /// The call id for the response.
        call: CallId,
        /// The partition of the key.
        partition: PartitionId,
        /// A key of the write.
        key: Key,
        /// The write's request id.
        id: RequestId,
        /// Whether a replica that does not know the write should fence its id.
        deny: bool,
        /// Remaining timeout in milliseconds.
        left_ms: u32,
    },
    /// The response to `Outcome`.
    OutcomeReply {
        /// The call id of the request.
        call: CallId,
        /// The replica's knowledge of the write.
        answer: Recollection,
    },
    /// Asks a replica to describe its versions of a key.
    Explain {
        /// The call id for the response.
        call: CallId,
        /// The partition of the key.
        partition: PartitionId,
        /// The key to inspect.
        key: Key,
    },
    /// The response to `Explain`.
    ExplainReply {
        /// The call id of the request.
        call: CallId,
        /// The replica's state of the key.
        holding: Holding,
    },
    /// Asks a shard of the same node to check and lock its keys of a batch.
    Hold {
        /// The call id for the response.
        call: CallId,
        /// The first of `work`'s partitions.
        partition: PartitionId,
        /// The batch's id within this node.
        batch: u64,
        /// The work to do once all shards hold their locks.
        work: HoldWork,
    },
    /// The response to `Hold`.
    Held {
        /// The call id of the request.
        call: CallId,
        /// The partition named in the request.
        partition: PartitionId,
        /// The reason for a refusal; `None` if the keys are locked.
        refusal: Option<Fault>,
    },
    /// Tells a shard to write its part of a batch, now that all shards hold their locks.
    Apply {
        /// The call id for the response.
        call: CallId,
        /// A partition of the destination shard.
        partition: PartitionId,
        /// The batch's id within this node.
        batch: u64,
        /// Number of shards that take part.
        parts: u16,
    },
    /// The response to `Apply`, sent once this part and all other parts are durable.
    Applied {
        /// The call id of the request.
        call: CallId,
        /// The items to replicate; empty if the work was a merge.
        items: Vec<(PartitionId, ReplicaItem)>,
    },
    /// Releases the locks of an aborted batch, or of a run that has its verdict.
    Release {
        /// A partition of the destination shard.
        partition: PartitionId,
        /// The batch's id within this node.
        batch: u64,
        /// What has become of the batch. A shard answers the withdrawal of a run with `Applied`.
        verdict: Verdict,
    },
    /// Anti-entropy: the sender's clock for a partition. All events in it are durable at the
    /// sender.
    ClockSummary {
        /// The partition of the clock.
        partition: PartitionId,
        /// The clock; `None` if the sender is rebuilding the partition. It sends a clock when it
        /// has finished.
        clock: Option<PartitionClock>,
        /// Whether the sender wants the receiver's clock in return.
        wants_answer: bool,
    },
    /// Anti-entropy: asks the receiver to start a key comparison, because it lacks events whose
    /// keys the sender can no longer name.
    CompareKeys {
        /// The partition to compare.
        partition: PartitionId,
    },
    /// Requests a replica's partition clock for VERIFY.
    Verify {
        /// The call id for the response.
        call: CallId,
        /// The partition to verify.
        partition: PartitionId,
    },
    /// The response to `Verify`.
    VerifyReply {
        /// The call id of the request.
        call: CallId,
        /// The replica's clock; `None` if it is rebuilding.
        clock: Option<PartitionClock>,
        /// When the replica last found all other replicas equal, in milliseconds since the Unix
        /// epoch; 0 if not since it started.
        equal_ms: u64,
    },
    /// Hinted handoff: asks a fallback node to store a write for an unavailable replica.
    Hint {
        /// The call id for the response (a [`Message::ReplicateAck`]).
        call: CallId,
        /// The partition of the key.
        partition: PartitionId,
        /// Remaining timeout in milliseconds.
        left_ms: u32,
        /// The replica that did not acknowledge the write.
        target: NodeId,
        /// The item that the replica is to merge.
        item: Box<ReplicaItem>,
    },
    /// A message of the Paxos log of a partition.
    Consensus(Box<Envelope>),
    /// A message for ring changes.
    Ring(RingMessage),
    /// A request to a search index, or its response.
    Search(Box<SearchMessage>),
    /// A request to confirm the versions of several keys, or its response.
    Confirm(Box<Confirmation>),
    /// Reads chunks of a large convergent collection.
    Chunks(Box<ChunkRequest>),
    /// Compares the contents of a range of keys.
    Content(Box<ContentMessage>),
    /// A question about many partitions, or its answer.
    Survey(Box<SurveyMessage>),
    /// The request for an abridged listing, or its answer.
    Listing(Box<ListingMessage>),
    /// Client tracking.
    Tracking(Box<TrackingMessage>),
    /// Asks a replica for a page of its keys with a digest in place of each value, for VERIFY. The
    /// response is a `PageReply`.
    AskDigests {
        /// The call id for the response.
        call: CallId,
        /// The partition.
        partition: PartitionId,
        /// Where the page begins.
        cursor: Token,
    },
    /// Items for all holders in another site. Sent only in a cluster with sites.
    Relay(Box<Relay>),
    /// Keys of evicting buckets that were read.
    Used {
        /// The partition.
        partition: PartitionId,
        /// The tokens of the keys.
        tokens: Vec<Token>,
    },
    /// A message of the change feed.
    Changes(Box<ChangesMessage>),
    /// Asks which writes a search or a change feed must reflect, or answers that.
    Freshness(Box<FreshnessMessage>),
    /// Asks a replica to coordinate a write, or a batch for one replica group.
    #[serde(skip)]
    Forward {
        /// The call id for the response.
        call: CallId,
        /// The partition of the key; for a batch, of its first key.
        partition: PartitionId,
        /// The request, with its remaining timeout and its id set.
        request: Box<Request>,
    },
    /// Asks a shard to answer some notices, and to pass them on within their scope.
    #[serde(skip)]
    Broadcast {
        /// The call id for the response.
        call: CallId,
        /// The receiver, modulo the number of shards of its node.
        shard: ShardId,
        /// A [`Broadcast`], with its remaining timeout.
        request: Box<Request>,
    },
    /// The response to `Forward` or `Broadcast`.
    #[serde(skip)]
    ForwardReply {
        /// The call id of the request.
        call: CallId,
        /// The reply for the client.
        reply: Box<Reply>,
    },
    /// Asks a replica to merge objects: new writes or repairs.
    #[serde(skip)]
    Replicate {
        /// The call id for the response.
        call: CallId,
        /// The partition of the items.
        partition: PartitionId,
        /// Remaining timeout in milliseconds.
        left_ms: u32,
        /// The objects to merge, atomically.
        items: Vec<ReplicaItem>,
        /// Whether the items were merged from all other replicas, so that they may replace a
        /// corrupt record at the receiver. New writes never may.
        repair: bool,
        /// How far the write has come at the sender.
        standing: Standing,
        /// The reason for the message, which EXPLAIN reports as the version's origin.
        cause: Cause,
    },
    /// Replicates a batch that spans several partitions, all owned by the receiver.
    #[serde(skip)]
    ReplicateBatch {
        /// The call id for the response (a [`Message::ReplicateAck`]).
        call: CallId,
        /// The partition of the first item.
        partition: PartitionId,
        /// Remaining timeout in milliseconds.
        left_ms: u32,
        /// The objects to merge, atomically.
        items: Vec<(PartitionId, ReplicaItem)>,
        /// Whether the receiver refuses them all unless each value wins there.
        is_tentative: bool,
    },
    /// Acknowledges replicated items as durable, or refuses them.
    #[serde(skip)]
    ReplicateAck {
        /// The call id of the request.
        call: CallId,
        /// The reason for a refusal; `None` if the items are durable.
        refusal: Option<Nack>,
    },
    /// Reads a key from one replica.
    #[serde(skip)]
    Read {
        /// The call id for the response.
        call: CallId,
        /// The partition of the key.
        partition: PartitionId,
        /// The key to read.
        key: Key,
        /// If the payloads total more than this many bytes, the replica may send a digest. 0
        /// requests the object without payloads. 1 requests the object without payloads only if the
        /// type and the expiry can be told without them.
        full_up_to: u32,
        /// Remaining timeout in milliseconds.
        left_ms: u32,
        /// The events of this partition that the reader's session has seen, if it has one.
        session: Option<Box<PartitionClock>>,
        /// For a read before a write, that write's id. A replica that has already applied the write
        /// reports that instead of the object. Any other replica adds its open consensus rounds to
        /// the context. The id 0 asks only for those rounds. If such a read waits for open votes,
        /// it also waits at a replica that would delay the write (`Doubt::delays_writes`).
        write: Option<RequestId>,
    },
    /// The response to `Read`.
    #[serde(skip)]
    ReadReply {
        /// The call id of the request.
        call: CallId,
        /// The replica's state of the key.
        answer: ReadAnswer,
        /// The session clocks, if the request carried a session.
        witness: Option<Box<Witness>>,
        /// Whether the winner is a write of this replica that no peer may have accepted.
        is_unconfirmed: bool,
        /// Whether the replica has the intent of a flush of the key's bucket.
        is_flushing: bool,
    },
    /// A read, page or count for a quorum. The replica first settles the vote that may stand in for
    /// an acknowledged write (`replica/partition/doubt.rs`).
    #[serde(skip)]
    Settled(Box<Self>),
    /// Any other message, with the ring epoch of the shard that sent it.
    #[serde(skip)]
    Fenced {
        /// The ring epoch; never 0.
        epoch: u32,
        /// The message. On the wire it is a frame of its own kind with the epoch in the header.
        message: Box<Self>,
    },
}

/// How far a write has come at its sender (`replication/write/early.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The sender's own events in it are durable.
    Durable,
    /// The sender leads the only item, and may still lose it.
    Unsynced,
    /// Likewise, and the receiver refuses the item unless its value wins there.
    Tentative,
}

/// One key in a `Replicate` message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaItem {
    /// The replicated key.
    pub key: Key,
    /// The key's object with its full context, filled in the step that read it.
    pub object: Object,
    /// The dot of the write, or, for a change without a dot, the dots that it removed.
    pub dots: Vec<Dot>,
    /// The write's idempotency record, if it has a request id.
    pub stamp: Option<Stamp>,
}

/// Which keys a page lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PageOf {
    /// The keys of the scan's bucket.
    Bucket,
    /// The keys of the scan's bucket that have more than one sibling.
    Conflicts,
    /// All replicated keys, in any bucket. A rebuilding replica lists them only for itself.
    Replica,
    /// Like `Replica`, but a rebuilding replica also answers, with its surviving keys and without
    /// contexts or a clock. If several replicas lost data, each may become ready once it has heard
    /// from all the others, because no more can be known.
    Remains,
    /// Like `Replica`, for only the token at the scan's cursor. Corrupt records are omitted, so
    /// that two corrupt replicas can repair each other; an absent key implies nothing.
    Token,
    /// The names that the scan's bucket has in the snapshot with this id (`replication/cut/`).
    Snapshot(CallId),
    /// Like `Bucket`, for the flush that deletes those keys. It waits for no lock.
    Flush,
}

/// A replica's answer to a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadAnswer {
    /// The filled object. Without siblings, the key is absent here, and the context says which
    /// versions are known to be gone.
    Object(Object),
    /// The first 16 bytes of the SHA-256 of the object's sorted dots.
    Digest([u8; 16]),
    /// The record is corrupt or the partition is rebuilding, so this answer does not count towards
    /// the quorum. The surviving, unfilled object is merged with the other replicas' answers.
    Unknown(Object),
    /// The replica cannot answer now.
    Refused(Nack),
}

/// The session clocks that a replica returns with a read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witness {
    /// The session's events that this replica also has.
    pub known: PartitionClock,
    /// The events that the session has now seen and that some replica may lack. All replicas have
    /// the other events, so no read can go back on them.
    pub unsettled: PartitionClock,
}

/// A replica's answer to an outcome query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Recollection {
    /// The write was applied.
    Applied,
    /// The replica never coordinated the write, and has fenced its id.
    Denied,
    /// The replica has not seen the write, and has lost no data for its key.
    Unheard,
    /// The replica does not know the write, but may have forgotten it.
    Unsure,
}

/// The reason why a replica refused a request. Nothing was changed there, except with `Locked`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Nack {
    /// Too much work is in flight.
    Overloaded,
    /// The disk is full.
    DiskFull,
    /// There is no memory for another key.
    MemoryFull,
    /// The partition is being rebuilt after corruption, or its node is still starting.
    Rebuilding,
    /// The receiver does not own the partition according to its layout.
    NotOwner,
    /// The request had already timed out on arrival.
    Expired,
    /// The node is stopping.
    Stopping,
    /// The node has reached its limit on hints.
    HintsFull,
    /// The replica has already applied the write for which this read was made.
    AlreadyApplied,
    /// The write is durable, but its key is locked. An acknowledgement follows when the key is
    /// unlocked.
    Locked,
    /// The replica is healthy, but a record that the request needs is corrupt.
    CorruptRecord,
    /// A tentative write would not win at the replica, whose newest version has this timestamp.
    Outranked(Hlc),
}

/// The work that a batch does once its keys are locked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldWork {
    /// Write new values, each superseding the key's stored versions.
    Put {
        /// The fingerprint of the request id; 0 if there is none.
        rid: u64,
        /// The id of the request, where the client gave one.
        given: Option<RequestId>,
        /// Whether another leader may also have applied the batch.
        attempt: Attempt,
        /// The origin of the batch. A replay must be applied even if its id was reused.
        kind: BatchKind,
        /// The writes, each with its partition.
        items: Vec<(PartitionId, Item)>,
    },
    /// Merge the objects of another node's batch.
    Merge(Vec<(PartitionId, ReplicaItem)>),
    /// Like `Merge`, for another node's run, which this replica may refuse.
    Accept(Vec<(PartitionId, ReplicaItem)>),
}

/// What has become of a batch whose keys are still locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// A peer has stored it.
    Accepted,
    /// No peer will ever store it.
    Refused,
    /// A peer may yet store it.
    Unknown,
}

impl Message {
    /// The message with its sender's ring epoch. Epoch 0 needs no envelope.
    #[inline]
    pub(crate) fn fenced(self, epoch: u32) -> Self {
        if epoch == 0 {
            return self;
        }
        Self::Fenced { epoch, message: Box::new(self) }
    }

    /// The sender's ring epoch, and the message without its envelopes.
    #[inline]
    pub fn unfenced(&self) -> (u32, &Self) {
        let (epoch, inner) = if let Self::Fenced { epoch, message } = self {
            (*epoch, &**message)
        } else {
            (0, self)
        };
        (epoch, if let Self::Settled(message) = inner { message } else { inner })
    }

    /// The message, in the envelope of a quorum read if it `is_settled`.
    #[inline]
    pub(crate) fn settled_if(self, is_settled: bool) -> Self {
        if is_settled { Self::Settled(Box::new(self)) } else { self }
    }

    /// Whether one of its envelopes is `Settled`.
    #[inline]
    pub(crate) fn is_settled(&self) -> bool {
        let inner = if let Self::Fenced { message, .. } = self { message } else { self };
        matches!(inner, Self::Settled(_))
    }

    /// The consensus message inside this message, if any.
    #[inline]
    pub(crate) fn as_consensus(&self) -> Option<&Envelope> {
        let inner = if let Self::Fenced { message, .. } = self { message } else { self };
        if let Self::Consensus(envelope) = inner { Some(envelope) } else { None }
    }

    /// Like `as_consensus`, but takes ownership, and also returns the sender's ring epoch.
    #[inline]
    pub(crate) fn into_consensus(self) -> Option<(u32, Box<Envelope>)> {
        if let Self::Consensus(envelope) = self {
            Some((0, envelope))
        } else if let Self::Fenced { epoch, message } = self
            && let Self::Consensus(envelope) = *message
        {
            Some((epoch, envelope))
        } else {
            None
        }
    }

    /// Asks a replica to merge items that may not replace a corrupt record.
    pub(crate) fn merge(
        call: CallId,
        partition: PartitionId,
        left_ms: u32,
        items: Vec<ReplicaItem>,
        cause: Cause,
    ) -> Self {
        Self::Replicate {
            call,
            partition,
            left_ms,
            items,
            repair: false,
            standing: Standing::Durable,
            cause,
        }
    }

    pub(crate) fn refused_read(call: CallId, why: Nack) -> Self {
        let answer = ReadAnswer::Refused(why);
        Self::ReadReply { call, answer, witness: None, is_unconfirmed: false, is_flushing: false }
    }

    /// Asks a replica for the whole object of a key, outside any session.
    pub(crate) fn read_object(
        call: CallId,
        partition: PartitionId,
        key: Key,
        left_ms: u32,
    ) -> Self {
        let (full_up_to, session, write) = (u32::MAX, None, None);
        Self::Read { call, partition, key, full_up_to, left_ms, session, write }
    }

    /// The remaining timeout in milliseconds, for requests that carry one.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others carry no timeout")]
    pub fn left_ms(&self) -> Option<u32> {
        match self {
            Self::Forward { request, .. } | Self::Broadcast { request, .. } => {
                Some(request.left_ms)
            }
            Self::Settled(message) => message.left_ms(),
            Self::Chunks(request) => Some(request.left_ms),
            Self::Replicate { left_ms, .. }
            | Self::ReplicateBatch { left_ms, .. }
            | Self::Read { left_ms, .. }
            | Self::Outcome { left_ms, .. }
            | Self::Hint { left_ms, .. }
            | Self::Page { left_ms, .. } => Some(*left_ms),
            _ => None,
        }
    }

    /// Updates the remaining timeout after a wait. Messages without a timeout are unchanged.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others carry no timeout")]
    pub fn set_left_ms(&mut self, left: u32) {
        match self {
            Self::Forward { request, .. } | Self::Broadcast { request, .. } => {
                request.left_ms = left;
            }
            Self::Settled(message) => message.set_left_ms(left),
            Self::Chunks(request) => request.left_ms = left,
            Self::Replicate { left_ms, .. }
            | Self::ReplicateBatch { left_ms, .. }
            | Self::Read { left_ms, .. }
            | Self::Outcome { left_ms, .. }
            | Self::Hint { left_ms, .. }
            | Self::Page { left_ms, .. } => *left_ms = left,
            _ => {}
        }
    }

    /// Whether this is a broadcast with messages for subscribers.
    #[inline]
    pub fn is_publication(&self) -> bool {
        let Self::Broadcast { request, .. } = self.unfenced().1 else { return false };
        Broadcast::of(&request.op)
            .is_some_and(|it| it.scope != Scope::Sequencer && it.has_messages())
    }

    /// The message's destination within the receiving node.
    pub fn route(&self) -> Route {
        match self {
            Self::Forward { partition, .. }
            | Self::Replicate { partition, .. }
            | Self::ReplicateBatch { partition, .. }
            | Self::Read { partition, .. }
            | Self::Page { partition, .. }
            | Self::Count { partition, .. }
            | Self::Explain { partition, .. }
            | Self::Verify { partition, .. }
            | Self::Outcome { partition, .. }
            | Self::ClockSummary { partition, .. }
            | Self::CompareKeys { partition }
            | Self::Hint { partition, .. }
            | Self::Used { partition, .. }
            | Self::AskDigests { partition, .. }
            | Self::Hold { partition, .. }
            | Self::Apply { partition, .. }
            | Self::Release { partition, .. } => Route::Partition(*partition),
            Self::Broadcast { shard, .. } => Route::Shard(*shard),
            Self::Consensus(envelope) => envelope.route(),
            Self::ForwardReply { call, .. }
            | Self::ReplicateAck { call, .. }
            | Self::ReadReply { call, .. }
            | Self::PageReply { call, .. }
            | Self::CountReply { call, .. }
            | Self::ExplainReply { call, .. }
            | Self::VerifyReply { call, .. }
            | Self::OutcomeReply { call, .. }
            | Self::Held { call, .. }
            | Self::Applied { call, .. } => Route::Shard(call.shard()),
            Self::Search(message) => message.route(),
            Self::Ring(message) => message.route(),
            Self::Fenced { message, .. } | Self::Settled(message) => message.route(),
            Self::Changes(message) => message.route(),
            Self::Freshness(message) => message.route(),
            Self::Confirm(message) => message.route(),
            Self::Content(message) => message.route(),
            Self::Listing(message) => message.route(),
            Self::Survey(message) => message.route(),
            Self::Tracking(message) => message.route(),
            Self::Chunks(request) => Route::Partition(request.partition),
            Self::Relay(relay) => Route::Partition(relay.partition),
        }
    }
}

impl CallId {
    /// Call number `counter` (its low 56 bits) of a shard.
    pub fn new(shard: ShardId, counter: u64) -> Self {
        Self(u64::from(shard.0) << 56 | counter & (u64::MAX >> 8))
    }

    /// The shard that sent the request.
    pub fn shard(self) -> ShardId {
        ShardId(u16::from((self.0 >> 56) as u8))
    }
}

impl ReplicaItem {
    /// An item that carries only a state to merge: no write of its own, and no request id.
    pub(crate) fn of_state(key: Key, object: Object) -> Self {
        Self { key, object, dots: Vec::new(), stamp: None }
    }
}

/// The approximate size of an item on the wire.
pub(crate) fn bytes_of(item: &ReplicaItem) -> usize {
    listed_bytes(&item.key, &item.object) + DOT_BYTES * item.dots.len()
}

/// The approximate size of a key and its object on the wire.
pub(crate) fn listed_bytes(key: &Key, object: &Object) -> usize {
    let values: usize = object.entries.iter().map(|entry| ENTRY_BYTES + entry.bytes()).sum();
    ITEM_BYTES + key.bytes.len() + values + DOT_BYTES * object.ctx.len()
}
