//! The messages that shards exchange for ring changes.

use serde::{Deserialize, Serialize};

use super::{Route, Stamp};
use crate::api::RequestId;
use crate::causality::PartitionClock;
use crate::hash::{Key, PartitionId, Token};

/// A message for ring changes. Replies are routed by partition, like requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RingMessage {
    /// Asks an owner for the clock of a partition.
    AskClock {
        /// The partition.
        partition: PartitionId,
    },
    /// The durable clock of a Ready replica.
    Clock {
        /// The partition.
        partition: PartitionId,
        /// The sender's clock of the partition.
        clock: PartitionClock,
        /// Whether the replica has no room for what it lacks.
        is_full: bool,
    },
    /// Asks a replica for a page of the request ids that it remembers.
    AskRequests(RequestsPage),
    /// The page.
    Requests(Box<Requests>),
    /// Asks whether a member has handed over all that it held of a partition for other nodes.
    AskIfDrained(PartitionId),
    /// It has.
    Drained {
        /// The partition.
        partition: PartitionId,
        /// The ring epoch that the member has reached.
        epoch: u32,
    },
}

/// The position of a remembered request: its key's token, its id and its fingerprint.
pub(crate) type Cursor = (Token, RequestId, u64);

/// Names a page of the request ids of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestsPage {
    pub(crate) partition: PartitionId,
    /// The ring epoch of the asking shard, which tells this transfer from an earlier one.
    pub(crate) epoch: u32,
    /// The last request of the page before.
    pub(crate) after: Option<Cursor>,
}

/// A page of the request ids of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requests {
    pub(crate) page: RequestsPage,
    pub(crate) stamps: Vec<(Token, Stamp)>,
    /// The refusal records of the partition; only in the first page.
    pub(crate) refusals: Vec<Key>,
    /// Where the next page begins; `None` if this is the last.
    pub(crate) next: Option<Cursor>,
}

impl RingMessage {
    pub(crate) fn route(&self) -> Route {
        match self {
            Self::AskClock { partition }
            | Self::Clock { partition, .. }
            | Self::AskIfDrained(partition)
            | Self::Drained { partition, .. } => Route::Partition(*partition),
            Self::AskRequests(page) => Route::Partition(page.partition),
            Self::Requests(reply) => Route::Partition(reply.page.partition),
        }
    }
}
