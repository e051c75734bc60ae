//! The messages of the change feed.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{CallId, Message, Route, ShardId};
use crate::api::Read;
use crate::api::changes::KeyFilter;
use crate::causality::{NodeId, NodeTag, PartitionClock};
use crate::hash::{BucketId, Key, PartitionId, Token};

/// A message of the change feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangesMessage(pub(crate) Envelope);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Envelope {
    /// From a coordinator to a node, which divides it among its shards.
    Poll(Poll),
    /// One shard's part of the poll of this node.
    Part(NodeId, Poll),
    /// A shard's answer for its partitions of a poll.
    Answer { call: CallId, outcomes: Vec<(PartitionId, Result<FeedProgress, Refusal>)> },
    /// From a coordinator's shard to a node: consumers follow the feed, so keep the journals, and
    /// some of them wait for these prefixes.
    Watch(ShardId, Vec<Prefix>),
    /// The same for one shard of this node, with the node and the shard that watch.
    Watched(ShardId, (NodeId, ShardId), Vec<Prefix>),
    /// To a shard that watches: keys with these prefixes may have changed.
    Wake(ShardId, Vec<Prefix>),
    /// From that shard to one of its waiting requests.
    Woken { call: CallId },
    /// A backup waits for the events that the sender's clock lacks.
    Repair(PartitionId, PartitionClock),
    /// From a request to another of its shard that has waited for its polls.
    #[serde(skip)]
    Shared { call: CallId, answer: Option<Arc<SharedAnswer>> },
}

/// All the changes between a frontier and that of a round.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SharedAnswer {
    pub(crate) items: Vec<(Key, Option<Read>)>,
    /// Up to when the new positions are settled at least.
    pub(crate) settled_ms: u64,
}

/// Asks for the changes of some partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Poll {
    pub(crate) call: CallId,
    pub(crate) filter: KeyFilter,
    /// Most events for all its partitions together.
    pub(crate) limit: u32,
    pub(crate) left_ms: u32,
    /// Each with the events that the replica must have besides those of the start.
    pub(crate) partitions: Vec<(PartitionId, Start, PartitionClock)>,
}

/// The keys that a consumer waits for.
pub(crate) type Prefix = (BucketId, Bytes);

/// Where a poll begins in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Start {
    Now,
    Snapshot,
    After(Position),
}

/// Why a replica cannot continue from a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Refusal {
    /// The replica lacks events that the consumer has seen.
    Behind,
    /// The replica's journal does not reach back to the position.
    Forgotten,
    /// The replica does not serve the partition now.
    NotServed,
    /// The replica lacks writes that the request must reflect.
    Stale,
}

/// The changes of one partition, and the position after them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FeedProgress {
    pub(crate) items: Vec<(Key, Option<Read>)>,
    pub(crate) position: Position,
    pub(crate) has_more: bool,
}

impl ChangesMessage {
    /// The call that this message answers, if the message is for a coordinator.
    pub(crate) fn answered_call(&self) -> Option<CallId> {
        let (Envelope::Answer { call, .. }
        | Envelope::Woken { call }
        | Envelope::Shared { call, .. }) = self.0
        else {
            return None;
        };
        Some(call)
    }

    pub(crate) fn route(&self) -> Route {
        match &self.0 {
            Envelope::Poll(poll) | Envelope::Part(_, poll) => {
                Route::Partition(poll.partitions.first().map_or(PartitionId(0), |(id, ..)| *id))
            }
            Envelope::Answer { call, .. }
            | Envelope::Woken { call }
            | Envelope::Shared { call, .. } => Route::Shard(call.shard()),
            Envelope::Repair(id, _) => Route::Partition(*id),
            Envelope::Watch(shard, _) | Envelope::Watched(shard, ..) | Envelope::Wake(shard, _) => {
                Route::Shard(*shard)
            }
        }
    }
}

impl From<Envelope> for Message {
    fn from(envelope: Envelope) -> Self {
        Self::Changes(Box::new(ChangesMessage(envelope)))
    }
}

/// Where a consumer is in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// The events whose keys the consumer has been sent.
    pub(crate) reported: PartitionClock,
    /// The events that the states sent to the consumer may reflect, if they go beyond `reported`.
    pub(crate) seen: Option<PartitionClock>,
    pub(crate) bookmark: Bookmark,
    /// The token at which the consumer's snapshot continues, if one is under way.
    pub(crate) scan: Option<Token>,
}

/// Where a consumer is among the changes that have no dot, such as expiries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Bookmark {
    /// The replica that answered last.
    pub(crate) node: NodeTag,
    /// That replica's journal, and the first entry that has not been examined.
    pub(crate) journal: u64,
    pub(crate) offset: u64,
    /// For other journals: the changes dated up to this time have been reported, in milliseconds
    /// since the Unix epoch.
    pub(crate) settled_ms: u64,
}

impl Position {
    /// The events that a replica must have to continue from here.
    pub(crate) fn required(&self) -> &PartitionClock {
        self.seen.as_ref().unwrap_or(&self.reported)
    }
}
