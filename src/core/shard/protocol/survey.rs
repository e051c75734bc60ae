//! The message that asks a shard about many partitions at once (`replication/read/survey.rs`).

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::ShardId;
use super::cut::{Collect, Contents, CutNotice};
use super::message::{CallId, Message, Route};
use crate::causality::{Cutoff, PartitionClock};
use crate::hash::{BucketId, PartitionId};

/// A question about the partitions of a shard, or its answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurveyMessage {
    pub(crate) call: CallId,
    pub(crate) body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Body {
    /// If the node has no shard with this number, it answers without reports.
    Ask { shard: u16, partitions: Range<u32>, subject: Subject },
    /// A report on each partition that the shard can serve, how many shards its node has, and its
    /// cluster time.
    Answer { reports: Vec<Report>, shards: u16, unix_ms: u64 },
    /// For the cut that the call names. It gets no answer. Without a shard it is for all of them.
    Notice { shard: Option<u16>, notice: CutNotice },
}

/// What a survey is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Subject {
    Bucket(BucketId),
    /// The records of all buckets.
    Records,
    Clocks,
    Cutoff,
    Cut(Box<Collect>),
}

/// What one replica says about one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) partition: PartitionId,
    /// The number of events in the replica's clock.
    pub(crate) events: u64,
    /// Whether the replica has a vote that may stand in for an acknowledged write.
    pub(crate) is_in_doubt: bool,
    pub(crate) finding: Finding,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Finding {
    /// The replica has no key of the subject, not even an expired or a corrupt one.
    Empty,
    /// The number of live keys in the bucket, which may be 0.
    Keys(u64),
    /// The replica has at least one record.
    Records,
    /// The replica's clock, and when it last found all other replicas equal.
    Clock(Box<(PartitionClock, u64)>),
    Cutoff(Box<Cutoff>),
    /// With the clock, if that is wanted.
    Contents(Contents, Option<Box<PartitionClock>>),
}

impl SurveyMessage {
    pub(crate) fn route(&self) -> Route {
        match self.body {
            Body::Ask { shard, .. } => Route::Shard(ShardId(shard)),
            Body::Notice { shard, .. } => Route::Shard(ShardId(shard.unwrap_or(0))),
            Body::Answer { .. } => Route::Shard(self.call.shard()),
        }
    }

    pub(crate) fn answered_call(&self) -> Option<CallId> {
        matches!(self.body, Body::Answer { .. }).then_some(self.call)
    }
}

impl Body {
    pub(crate) fn into_message(self, call: CallId) -> Message {
        Message::Survey(Box::new(SurveyMessage { call, body: self }))
    }
}

impl Report {
    /// The live keys of the bucket.
    pub(crate) fn keys(&self) -> u64 {
        if let Finding::Keys(keys) = self.finding { keys } else { 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.finding == Finding::Empty
    }
}
