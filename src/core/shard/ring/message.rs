//! The messages that shards exchange for ring changes. They exist from feature level 2 on.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::api::RequestId;
use crate::causality::PartitionClock;
use crate::hash::{Key, PartitionId, Token};
use crate::shard::message::{CallId, Message, Route};
use crate::shard::relay::Relay;
use crate::shard::{ChangesMessage, Stamp};

/// A message for ring changes. Replies are routed by partition, like requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RingMessage {
    /// Any other message, with the ring epoch of the shard that sent it.
    Fenced {
        /// The ring epoch; never 0.
        epoch: u32,
        /// The message. On the wire it is a frame of its own kind with the epoch in the header.
        #[serde(deserialize_with = "never_nested")]
        message: Box<Message>,
    },
    /// Asks an owner for the clock of a partition.
    AskClock {
        /// The partition.
        partition: PartitionId,
    },
    /// The durable clock of a Ready replica.
    Clock {
        /// The partition.
        partition: PartitionId,
        /// Its clock.
        clock: PartitionClock,
    },
    /// Asks a replica for a page of the request ids that it remembers.
    AskRequests(RequestsPage),
    /// The page.
    Requests(Box<Requests>),
    /// Asks a replica for a page of its keys with a digest in place of each value, for VERIFY. The
    /// response is a `PageReply`. Sent from feature level 3 on.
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
    /// Keys of evicting buckets that were read. Sent from feature level 3 on.
    Used {
        /// The partition.
        partition: PartitionId,
        /// The tokens of the keys.
        tokens: Vec<Token>,
    },
    /// A message of the change feed. Sent from feature level 3 on.
    Changes(Box<ChangesMessage>),
}

/// The position of a remembered request: its key's token, its id and its fingerprint.
pub(in crate::shard) type Cursor = (Token, RequestId, u64);

/// Names a page of the request ids of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestsPage {
    pub(super) partition: PartitionId,
    /// The ring epoch of the asking shard, which tells this transfer from an earlier one.
    pub(super) epoch: u32,
    /// The last request of the page before.
    pub(super) after: Option<Cursor>,
}

/// A page of the request ids of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requests {
    pub(super) page: RequestsPage,
    pub(super) stamps: Vec<(Token, Stamp)>,
    /// The refusal records of the partition; only in the first page.
    pub(super) refusals: Vec<Key>,
    /// Where the next page begins; `None` if this is the last.
    pub(super) next: Option<Cursor>,
}

impl RingMessage {
    pub(in crate::shard) fn route(&self) -> Route {
        match self {
            Self::Fenced { message, .. } => message.route(),
            Self::AskClock { partition }
            | Self::Clock { partition, .. }
            | Self::Used { partition, .. }
            | Self::AskDigests { partition, .. } => Route::Partition(*partition),
            Self::Changes(message) => message.route(),
            Self::AskRequests(page) => Route::Partition(page.partition),
            Self::Relay(relay) => Route::Partition(relay.partition),
            Self::Requests(reply) => Route::Partition(reply.page.partition),
        }
    }
}

impl Message {
    /// The message with its sender's ring epoch. Epoch 0 needs no envelope.
    #[inline]
    pub(crate) fn fenced(self, epoch: u32) -> Self {
        if epoch == 0 {
            return self;
        }
        Self::Ring(RingMessage::Fenced { epoch, message: Box::new(self) })
    }

    /// The sender's ring epoch, and the message without its envelope.
    #[inline]
    pub fn unfenced(&self) -> (u32, &Self) {
        if let Self::Ring(RingMessage::Fenced { epoch, message }) = self {
            (*epoch, message)
        } else {
            (0, self)
        }
    }
}

/// Envelopes within a payload could nest without a bound.
fn never_nested<'de, D: Deserializer<'de>>(_: D) -> Result<Box<Message>, D::Error> {
    Err(D::Error::custom("a ring epoch belongs in the header of a frame"))
}
