//! The request of the change feed, and its reply.
//!
//! A record that is lost on the only replica causes no event. When the prefixes of an access token
//! change, all slots are reset.
//!
//! An expiry is reported as a delete by the replica's clock, and again when the value is purged. A
//! clock that is ahead reports it early, and does not take it back. The delete can be missing if a
//! value was purged early, the clock was then set back, and the replicas restarted before the
//! consumer asked again.
//!
//! An event leaves out the value of a collection above 1 MiB. The same holds for one above 4 KiB
//! while its partition has no leader, or once the reply has 32 MiB of such collections.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Command, Op, Read};
use crate::hash::{BucketId, Key};

/// Asks which keys have changed since a cursor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    pub(crate) filter: KeyFilter,
    /// The cursor of the previous reply, not yet verified; `None` starts a feed.
    pub(crate) cursor: Option<Bytes>,
    /// Whether a new feed begins with the keys that exist.
    pub(crate) snapshot: bool,
    /// Most events in the reply; at least 1.
    pub(crate) limit: u32,
    /// How long to wait for an event, in milliseconds. The request's timeout comes on top.
    pub(crate) wait_ms: u32,
}

/// The keys that a feed follows.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct KeyFilter {
    pub(crate) bucket: BucketId,
    pub(crate) prefix: Bytes,
    /// The prefixes of a limited token, of which a key needs one; empty allows every key.
    pub(crate) allowed: Vec<Bytes>,
}

/// One reply of the feed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeBatch {
    /// Inclusive slot ranges whose keys are sent again. They come before the items.
    pub(crate) resets: Vec<(u16, u16)>,
    /// Each changed key with its state, or `None` if it is gone.
    pub(crate) items: Vec<(Key, Option<Read>)>,
    pub(crate) cursor: Vec<u8>,
    /// Whether the feed has reported every write that a read at its level would have seen.
    pub(crate) is_caught_up: bool,
}

impl Changes {
    /// The request in an operation, if it is one of the feed.
    pub(crate) fn of(op: &Op) -> Option<&Self> {
        let Op::Conditional(command) = op else { return None };
        if let Command::Changes(changes) = &**command { Some(changes) } else { None }
    }
}

impl KeyFilter {
    pub(crate) fn matches(&self, bucket: BucketId, key: &[u8]) -> bool {
        bucket == self.bucket
            && key.starts_with(&self.prefix)
            && (self.allowed.is_empty() || self.allowed.iter().any(|it| key.starts_with(it)))
    }
}
