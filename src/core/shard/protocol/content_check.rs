//! The message with which two replicas compare a range of keys (`replication/content_check/`).

use serde::{Deserialize, Serialize};

use super::message::{CallId, Message, Route};
use crate::hash::{Key, PartitionId, Token};

/// A request to compare a range, or its response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContentMessage {
    pub(crate) call: CallId,
    pub(crate) body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Body {
    /// A range, and the sender's checksum of it.
    Compare(KeyRange, u64),
    Equal,
    Different(Digests),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyRange {
    pub(crate) partition: PartitionId,
    pub(crate) start: Token,
    /// The first token after the range; `None` at the end of the partition.
    pub(crate) end: Option<Token>,
    /// The most keys to read.
    pub(crate) limit: u16,
}

/// The keys of a range that have a value, each with a digest of its versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digests {
    pub(crate) keys: Vec<(Key, u64)>,
    /// The first token that was not read; `None` at the end of the partition.
    pub(crate) end: Option<Token>,
}

impl ContentMessage {
    pub(crate) fn route(&self) -> Route {
        match self.body {
            Body::Compare(range, _) => Route::Partition(range.partition),
            Body::Equal | Body::Different(_) => Route::Shard(self.call.shard()),
        }
    }

    pub(crate) fn answered_call(&self) -> Option<CallId> {
        (!matches!(self.body, Body::Compare(..))).then_some(self.call)
    }
}

impl Body {
    pub(crate) fn into_message(self, call: CallId) -> Message {
        Message::Content(Box::new(ContentMessage { call, body: self }))
    }
}
