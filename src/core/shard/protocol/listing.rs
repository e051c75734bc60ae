//! Abridged listings for key comparisons (`replication/anti_entropy/key_compare.rs`).
//!
//! Replicas agree on most keys. For those a listing gives only a fingerprint and dots, which the
//! index often knows without reading the record.

use serde::{Deserialize, Serialize};

use super::message::{CallId, Message, PageOf, Route};
use crate::api::Scan;
use crate::causality::{Dots, Object, PartitionClock};
use crate::hash::{Key, PartitionId, Token};

/// The approximate size on the wire of a dot, and of a token with a fingerprint.
const PAIR_BYTES: usize = 16;

/// The request for an abridged listing, or its answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListingMessage {
    pub(crate) call: CallId,
    pub(crate) body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Body {
    /// Like [`Message::Page`], and refused in the same way. If the asker says which events it has
    /// `seen`, a key with any other version is not abridged.
    Ask {
        partition: PartitionId,
        scan: Scan,
        of: PageOf,
        left_ms: u32,
        seen: Option<PartitionClock>,
    },
    Answer(Listing),
}

/// What a replica holds in a range of tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Listing {
    pub(crate) items: Vec<(Key, Object)>,
    pub(crate) abridged: Vec<AbridgedKey>,
    /// The replica's clock before it read the range.
    pub(crate) known: PartitionClock,
    /// The first token after the range; `None` at the end of the partition.
    pub(crate) next: Option<Token>,
}

/// The versions of a key whose context lies within its replica's clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AbridgedKey {
    /// The token and the fingerprint of the key.
    pub(crate) id: (Token, u64),
    pub(crate) dots: Dots,
}

impl ListingMessage {
    pub(crate) fn route(&self) -> Route {
        match self.body {
            Body::Ask { partition, .. } => Route::Partition(partition),
            Body::Answer(_) => Route::Shard(self.call.shard()),
        }
    }

    pub(crate) fn answered_call(&self) -> Option<CallId> {
        matches!(self.body, Body::Answer(_)).then_some(self.call)
    }

    /// The keys that an answer lists in full.
    pub fn items(&self) -> &[(Key, Object)] {
        if let Body::Answer(listing) = &self.body { &listing.items } else { &[] }
    }
}

impl Body {
    pub(crate) fn into_message(self, call: CallId) -> Message {
        Message::Listing(Box::new(ListingMessage { call, body: self }))
    }
}

impl AbridgedKey {
    /// The approximate size on the wire.
    pub(crate) fn bytes(&self) -> usize {
        PAIR_BYTES * (1 + self.dots.len())
    }
}
