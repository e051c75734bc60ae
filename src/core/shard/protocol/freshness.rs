//! The messages by which a search or a change feed learns which writes it must reflect.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::changes::Bookmark;
use super::partition_set::PartitionSet;
use super::votes::Required;
use super::{CallId, Message, Route, ShardId};
use crate::api::Consistency;
use crate::causality::{NodeId, PartitionClock};
use crate::hash::{BucketId, PartitionId};

/// A message of `features/freshness/`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FreshnessMessage(pub(crate) Envelope);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Envelope {
    /// From a coordinator to a node, which passes it to each of its shards.
    Ask(Ask),
    /// The same for one shard, with the node that asks.
    Part(ShardId, NodeId, Ask),
    Report(Report),
    /// A request waits for this replica, which should fetch what it lacks at once.
    Lags(PartitionId),
    /// From a request to its own shard.
    Want(Want),
    /// The answer to that.
    #[serde(skip)]
    Known(CallId, Arc<Required>),
}

/// What the requests that share a round have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Question {
    pub(crate) bucket: BucketId,
    pub(crate) level: Consistency,
    pub(crate) r: Option<u8>,
    /// Whether the requests are those of the change feed.
    pub(crate) follows: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Want {
    pub(crate) call: CallId,
    pub(crate) question: Question,
    /// When the request takes the quorums that there are, in milliseconds.
    pub(crate) wait_ms: u64,
}

/// Asks for the clocks that have changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ask {
    pub(crate) asker: ShardId,
    pub(crate) question: Question,
    pub(crate) round: u64,
    /// Whether the clocks must include the writes that are only voted for or prepared.
    pub(crate) settles: bool,
    /// The last report that the asker has of each shard.
    pub(crate) known: Vec<Option<Version>>,
}

/// Names a report of one shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Version {
    /// Distinguishes the processes of a node.
    pub(crate) start: u64,
    pub(crate) number: u64,
}

/// The answer of one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) asker: ShardId,
    pub(crate) question: Question,
    pub(crate) round: u64,
    pub(crate) shard: u16,
    pub(crate) version: Version,
    /// The report since which `clocks` have changed; `None` if it has them all.
    pub(crate) since: Option<Version>,
    pub(crate) clocks: Vec<(PartitionId, PartitionClock)>,
    /// The partitions for which the shard counts towards a quorum.
    pub(crate) served: PartitionSet,
    pub(crate) journal: Option<JournalEnd>,
}

/// How far a journal of the change feed reached at the time of some clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JournalEnd {
    pub(crate) bookmark: Bookmark,
    /// The offset after the last change that no clock shows.
    pub(crate) dotless: u64,
}

impl FreshnessMessage {
    /// The call that this message answers, if the message is for a request.
    pub(crate) fn answered_call(&self) -> Option<CallId> {
        if let Envelope::Known(call, _) = self.0 { Some(call) } else { None }
    }

    pub(crate) fn route(&self) -> Route {
        match &self.0 {
            // Any shard will do, and this choice spreads the requests.
            Envelope::Ask(Ask { asker, .. }) | Envelope::Report(Report { asker, .. }) => {
                Route::Shard(*asker)
            }
            Envelope::Part(shard, ..) => Route::Shard(*shard),
            Envelope::Lags(id) => Route::Partition(*id),
            Envelope::Want(Want { call, .. }) | Envelope::Known(call, _) => {
                Route::Shard(call.shard())
            }
        }
    }
}

impl From<Envelope> for Message {
    fn from(envelope: Envelope) -> Self {
        Self::Freshness(Box::new(FreshnessMessage(envelope)))
    }
}
