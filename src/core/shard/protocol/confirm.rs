//! The message that confirms the reads of one turn (`replication/read/confirm.rs`).

use serde::{Deserialize, Serialize};

use super::ShardId;
use super::message::{CallId, Route};
use crate::causality::Dots;
use crate::hash::{HashedKey, Key};

/// A request to confirm versions, or its response. Sent from feature level 4 on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirmation {
    pub(crate) call: CallId,
    pub(crate) body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Body {
    /// A request for the shard that is expected to own these keys.
    Ask(ShardId, Vec<Versions>),
    /// Whether the replica has the same versions of each key, and how many shards its node has.
    Answer(Vec<bool>, u16),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Versions(#[serde(with = "HashedKey")] pub(crate) Key, pub(crate) Dots);

impl Confirmation {
    pub(crate) fn route(&self) -> Route {
        match self.body {
            Body::Ask(shard, _) => Route::of_request_to(shard),
            Body::Answer(..) => Route::Shard(self.call.shard()),
        }
    }
}
