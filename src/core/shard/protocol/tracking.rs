//! The messages of client tracking (`features/tracking/`).

use serde::{Deserialize, Serialize};

use super::{Message, Route, ShardId};
use crate::hash::Token;
use crate::redis::tracking::{KeyChange, Prefixes};

/// A message between a listener and a reporter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrackingMessage {
    pub(crate) from_shard: u16,
    pub(crate) to_shard: u16,
    /// The listener draws a new generation whenever it starts over.
    pub(crate) generation: u64,
    /// Counts the messages of this lease in this direction, from 0.
    pub(crate) number: u64,
    pub(crate) body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Body {
    Update(Update),
    Report(Report),
    /// The listener has no more use for the lease.
    End,
}

/// Begins or renews a lease, and changes what it covers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Update {
    /// Tokens, each with whether it is watched from now on.
    pub(crate) tokens: Vec<(Token, bool)>,
    pub(crate) prefixes: Option<Prefixes>,
}

/// A reporter's message to a listener. Times are in microseconds on the reporter's monotonic clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    /// Random, so that a duplicate of the first update cannot revive a lost lease unnoticed.
    pub(crate) lease: u64,
    /// The number of shards of the reporter's node.
    pub(crate) shards: u16,
    /// The number of updates that are in effect.
    pub(crate) updates: u64,
    pub(crate) now_us: u64,
    /// The newly watched tokens, each with a time after which it has not changed.
    pub(crate) watched: Vec<(Token, u64)>,
    pub(crate) changes: Vec<KeyChange>,
}

impl TrackingMessage {
    pub(crate) fn route(&self) -> Route {
        Route::Shard(ShardId(self.to_shard))
    }
}

impl From<TrackingMessage> for Message {
    fn from(message: TrackingMessage) -> Self {
        Self::Tracking(Box::new(message))
    }
}
