//! The released messages between shards, which the peer protocol encodes.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use super::{Nack, ReadAnswer, Reply, Request};
use crate::api::{Broadcast, Cause, Fault, Holding, RequestId, Scan};
use crate::causality::{NodeId, Object, PartitionClock};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::shard::message::{
    CallId, HoldWork, Message as Own, PageOf, Recollection, Relay, ReplicaItem, Requests,
    RequestsPage, RingMessage as OwnRing, Route, Witness,
};
use crate::shard::{ChangesMessage, Envelope, SearchMessage, ShardId};

/// A request or response between shards. [`crate::shard::Message`] describes the variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    Forward {
        call: CallId,
        partition: PartitionId,
        request: Box<Request>,
    },
    ForwardReply {
        call: CallId,
        reply: Box<Reply>,
    },
    Replicate {
        call: CallId,
        partition: PartitionId,
        left_ms: u32,
        items: Vec<ReplicaItem>,
        repair: bool,
        cause: Cause,
    },
    ReplicateBatch {
        call: CallId,
        partition: PartitionId,
        left_ms: u32,
        items: Vec<(PartitionId, ReplicaItem)>,
    },
    ReplicateAck {
        call: CallId,
        refusal: Option<Nack>,
    },
    Read {
        call: CallId,
        partition: PartitionId,
        key: Key,
        full_up_to: u32,
        left_ms: u32,
        session: Option<Box<PartitionClock>>,
        write: Option<RequestId>,
    },
    ReadReply {
        call: CallId,
        answer: ReadAnswer,
        witness: Option<Box<Witness>>,
    },
    Page {
        call: CallId,
        partition: PartitionId,
        scan: Scan,
        of: PageOf,
        left_ms: u32,
    },
    PageReply {
        call: CallId,
        items: Vec<(Key, Object)>,
        known: PartitionClock,
        next: Option<Token>,
        refusal: Option<Nack>,
    },
    Count {
        call: CallId,
        partition: PartitionId,
        bucket: BucketId,
    },
    CountReply {
        call: CallId,
        count: Option<u64>,
        events: u64,
    },
    Outcome {
        call: CallId,
        partition: PartitionId,
        key: Key,
        id: RequestId,
        deny: bool,
        left_ms: u32,
    },
    OutcomeReply {
        call: CallId,
        answer: Recollection,
    },
    Explain {
        call: CallId,
        partition: PartitionId,
        key: Key,
    },
    ExplainReply {
        call: CallId,
        holding: Holding,
    },
    Hold {
        call: CallId,
        partition: PartitionId,
        batch: u64,
        work: HoldWork,
    },
    Held {
        call: CallId,
        partition: PartitionId,
        refusal: Option<Fault>,
    },
    Apply {
        call: CallId,
        partition: PartitionId,
        batch: u64,
        parts: u16,
    },
    Applied {
        call: CallId,
        items: Vec<(PartitionId, ReplicaItem)>,
    },
    Release {
        partition: PartitionId,
        batch: u64,
    },
    ClockSummary {
        partition: PartitionId,
        clock: Option<PartitionClock>,
        wants_answer: bool,
    },
    CompareKeys {
        partition: PartitionId,
    },
    Verify {
        call: CallId,
        partition: PartitionId,
    },
    VerifyReply {
        call: CallId,
        clock: Option<PartitionClock>,
        equal_ms: u64,
    },
    Hint {
        call: CallId,
        partition: PartitionId,
        left_ms: u32,
        target: NodeId,
        item: Box<ReplicaItem>,
    },
    Consensus(Box<Envelope>),
    Ring(RingMessage),
    Search(Box<SearchMessage>),
}

/// A message for ring changes, or one that was added after [`Message`] was released.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RingMessage {
    Fenced {
        epoch: u32,
        #[serde(deserialize_with = "never_nested")]
        message: Box<Message>,
    },
    AskClock {
        partition: PartitionId,
    },
    Clock {
        partition: PartitionId,
        clock: PartitionClock,
    },
    AskRequests(RequestsPage),
    Requests(Box<Requests>),
    AskDigests {
        call: CallId,
        partition: PartitionId,
        cursor: Token,
    },
    Relay(Box<Relay>),
    Used {
        partition: PartitionId,
        tokens: Vec<Token>,
    },
    Changes(Box<ChangesMessage>),
    Settled(#[serde(deserialize_with = "never_nested")] Box<Message>),
    Confirm(Box<crate::shard::Confirmation>),
    Chunks(Box<crate::shard::ChunkRequest>),
    Content(Box<crate::shard::ContentMessage>),
    /// In place of `Clock`, from a replica without room for new values. From feature level 5 on.
    ClockWithoutRoom {
        /// The partition.
        partition: PartitionId,
        /// Its clock.
        clock: PartitionClock,
    },
    Survey(Box<crate::shard::SurveyMessage>),
    Tracking(Box<crate::shard::TrackingMessage>),
    Listing(Box<crate::shard::ListingMessage>),
}

impl Message {
    /// The remaining timeout in milliseconds, for requests that carry one.
    pub fn left_ms(&self) -> Option<u32> {
        Own::from(self.clone()).left_ms()
    }

    /// Updates the remaining timeout after a wait. Messages without a timeout are unchanged.
    pub fn set_left_ms(&mut self, left: u32) {
        let mut own = Own::from(self.clone());
        own.set_left_ms(left);
        *self = own.into();
    }

    /// The message's destination within the receiving node.
    pub fn route(&self) -> Route {
        Own::from(self.clone()).route()
    }

    /// The message with its sender's ring epoch. Epoch 0 needs no envelope.
    #[inline]
    pub(crate) fn fenced(self, epoch: u32) -> Self {
        if epoch == 0 {
            return self;
        }
        Self::Ring(RingMessage::Fenced { epoch, message: Box::new(self) })
    }

    /// The message, in the envelope of a quorum read if it `is_settled`.
    pub(crate) fn settled_if(self, is_settled: bool) -> Self {
        if is_settled { Self::Ring(RingMessage::Settled(Box::new(self))) } else { self }
    }

    /// Whether it has that envelope, and the message without it.
    pub(crate) fn unsettled(&self) -> (bool, &Self) {
        if let Self::Ring(RingMessage::Settled(message)) = self {
            (true, message)
        } else {
            (false, self)
        }
    }

    /// The sender's ring epoch, and the message without its envelope.
    #[inline]
    pub(crate) fn unfenced(&self) -> (u32, &Self) {
        if let Self::Ring(RingMessage::Fenced { epoch, message }) = self {
            (*epoch, message)
        } else {
            (0, self)
        }
    }
}

impl Route {
    /// The route of a request for a shard, modulo the number of shards of the receiving node. The
    /// released routes address requests only to partitions, and partition p belongs to shard
    /// p mod S.
    #[inline]
    pub(crate) fn of_request_to(shard: ShardId) -> Self {
        Self::Partition(PartitionId(shard.0))
    }
}

/// Matches a message of one type, and builds the other. The variants that have the same fields in
/// both are listed here, and the caller adds arms for the rest.
macro_rules! convert {
    ($message:ident: $from:ident { $($rest:tt)+ }) => {
        convert!($message: $from { $($rest)+ }
            Replicate { call, partition, left_ms, items, repair, cause }
            ReplicateBatch { call, partition, left_ms, items }
            Read { call, partition, key, full_up_to, left_ms, session, write }
            Page { call, partition, scan, of, left_ms }
            Count { call, partition, bucket }
            CountReply { call, count, events }
            Outcome { call, partition, key, id, deny, left_ms }
            OutcomeReply { call, answer }
            Explain { call, partition, key }
            ExplainReply { call, holding }
            Hold { call, partition, batch, work }
            Held { call, partition, refusal }
            Apply { call, partition, batch, parts }
            Applied { call, items }
            Release { partition, batch }
            ClockSummary { partition, clock, wants_answer }
            CompareKeys { partition }
            Verify { call, partition }
            VerifyReply { call, clock, equal_ms }
            Hint { call, partition, left_ms, target, item }
        )
    };
    ($message:ident: $from:ident { $($rest:tt)+ } $($variant:ident $fields:tt)+) => {
        match $message {
            $($rest)+
            $($from::$variant $fields => Self::$variant $fields,)+
            $from::Consensus(envelope) => Self::Consensus(envelope),
            $from::Search(message) => Self::Search(message),
            $from::Forward { call, partition, request } => {
                Self::Forward { call, partition, request: Box::new((*request).into()) }
            }
            $from::ForwardReply { call, reply } => {
                Self::ForwardReply { call, reply: Box::new((*reply).into()) }
            }
        }
    };
}

impl From<Own> for Message {
    fn from(message: Own) -> Self {
        convert!(message: Own {
            Own::Broadcast { call, shard, request } => {
                let request = Box::new((*request).into());
                Self::Forward { call, partition: PartitionId(shard.0), request }
            }
            Own::ReplicateAck { call, refusal } => {
                Self::ReplicateAck { call, refusal: refusal.map(Nack::encode) }
            }
            Own::ReadReply { call, answer, witness } => {
                Self::ReadReply { call, answer: ReadAnswer::encode(answer), witness }
            }
            Own::PageReply { call, items, known, next, refusal } => {
                let refusal = refusal.map(Nack::encode);
                Self::PageReply { call, items, known, next, refusal }
            }
            Own::Fenced { epoch, message } => {
                Self::Ring(RingMessage::Fenced { epoch, message: Box::new((*message).into()) })
            }
            Own::AskDigests { call, partition, cursor } => {
                Self::Ring(RingMessage::AskDigests { call, partition, cursor })
            }
            Own::Settled(message) => Self::Ring(RingMessage::Settled(Box::new((*message).into()))),
            Own::Confirm(message) => Self::Ring(RingMessage::Confirm(message)),
            Own::Chunks(request) => Self::Ring(RingMessage::Chunks(request)),
            Own::Content(message) => Self::Ring(RingMessage::Content(message)),
            Own::Listing(message) => Self::Ring(RingMessage::Listing(message)),
            Own::Survey(message) => Self::Ring(RingMessage::Survey(message)),
            Own::Tracking(message) => Self::Ring(RingMessage::Tracking(message)),
            Own::Relay(relay) => Self::Ring(RingMessage::Relay(relay)),
            Own::Used { partition, tokens } => Self::Ring(RingMessage::Used { partition, tokens }),
            Own::Changes(message) => Self::Ring(RingMessage::Changes(message)),
            Own::Ring(message) => Self::Ring(match message {
                OwnRing::AskClock { partition } => RingMessage::AskClock { partition },
                OwnRing::Clock { partition, clock, is_full: false } => {
                    RingMessage::Clock { partition, clock }
                }
                OwnRing::Clock { partition, clock, is_full: true } => {
                    RingMessage::ClockWithoutRoom { partition, clock }
                }
                OwnRing::AskRequests(page) => RingMessage::AskRequests(page),
                OwnRing::Requests(requests) => RingMessage::Requests(requests),
            }),
        })
    }
}

impl From<Message> for Own {
    fn from(message: Message) -> Self {
        convert!(message: Message {
            Message::Forward { call, partition, request }
                if Broadcast::of(&request.op).is_some() =>
            {
                let request = Box::new((*request).into());
                Self::Broadcast { call, shard: ShardId(partition.0), request }
            }
            Message::ReplicateAck { call, refusal } => {
                Self::ReplicateAck { call, refusal: refusal.map(Nack::decode_for_write) }
            }
            Message::ReadReply { call, answer, witness } => {
                Self::ReadReply { call, answer: answer.decode(), witness }
            }
            Message::PageReply { call, items, known, next, refusal } => {
                let refusal = refusal.map(Nack::decode_for_read);
                Self::PageReply { call, items, known, next, refusal }
            }
            Message::Ring(message) => message.into(),
        })
    }
}

impl From<RingMessage> for Own {
    fn from(message: RingMessage) -> Self {
        match message {
            RingMessage::Fenced { epoch, message } => {
                Self::Fenced { epoch, message: Box::new((*message).into()) }
            }
            RingMessage::AskClock { partition } => Self::Ring(OwnRing::AskClock { partition }),
            RingMessage::Clock { partition, clock } => {
                Self::Ring(OwnRing::Clock { partition, clock, is_full: false })
            }
            RingMessage::ClockWithoutRoom { partition, clock } => {
                Self::Ring(OwnRing::Clock { partition, clock, is_full: true })
            }
            RingMessage::AskRequests(page) => Self::Ring(OwnRing::AskRequests(page)),
            RingMessage::Requests(requests) => Self::Ring(OwnRing::Requests(requests)),
            RingMessage::AskDigests { call, partition, cursor } => {
                Self::AskDigests { call, partition, cursor }
            }
            RingMessage::Settled(message) => Self::Settled(Box::new((*message).into())),
            RingMessage::Confirm(message) => Self::Confirm(message),
            RingMessage::Chunks(request) => Self::Chunks(request),
            RingMessage::Content(message) => Self::Content(message),
            RingMessage::Listing(message) => Self::Listing(message),
            RingMessage::Survey(message) => Self::Survey(message),
            RingMessage::Tracking(message) => Self::Tracking(message),
            RingMessage::Relay(relay) => Self::Relay(relay),
            RingMessage::Used { partition, tokens } => Self::Used { partition, tokens },
            RingMessage::Changes(message) => Self::Changes(message),
        }
    }
}

/// Envelopes within a payload could nest without a bound.
fn never_nested<'de, D: Deserializer<'de>>(_: D) -> Result<Box<Message>, D::Error> {
    Err(D::Error::custom("an envelope belongs in the header of a frame"))
}
