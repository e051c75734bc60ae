//! Per-connection state: the chosen options, the authentication and the session token.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::api::audience::Audience;
use crate::api::{Access, Consistency, PlacedBucket};
use crate::causality::{SessionPart, SessionToken};
use crate::hash::{BucketId, Key};

/// The newline-JSON commands that take part in a session: those that read or write named keys.
pub const IN_SESSION: [&str; 8] =
    ["SET", "GET", "DELETE", "EXPIRE", "PERSIST", "TTL", "BULK_SET", "MGET"];

/// The state of one client connection.
#[derive(Clone, Debug, Default)]
pub struct Session {
    /// The default consistency level; `None` uses the bucket's.
    pub level: Option<Consistency>,
    /// The default bucket.
    pub bucket: BucketId,
    /// The authentication state.
    pub access: Access,
    /// The session token, once the client has enabled session guarantees. Used for RESP, whose
    /// commands cannot carry a token.
    pub witnessed: Option<Box<SessionToken>>,
    /// The numbers of the calls that are accepted but not answered. They are answered in order.
    pending_calls: Range<u64>,
    /// The single-partition buckets of the newest layout that the connection has seen.
    pub(crate) single_partition: BTreeSet<BucketId>,
    /// Its buckets with the policy `linearizable`.
    pub(crate) linearizable: BTreeSet<BucketId>,
    /// Whether that layout's Redis mode is `standalone`.
    pub(crate) is_standalone: bool,
    pub(crate) audience: Audience,
}

impl Session {
    /// Records that a call was accepted from the client.
    pub fn note_call(&mut self) {
        self.pending_calls.end += 1;
    }

    /// The numbers of the calls that are not answered yet.
    pub(crate) fn pending_calls(&self) -> Range<u64> {
        self.pending_calls.clone()
    }

    /// Records that the oldest pending call was answered.
    pub fn note_answer(&mut self) {
        self.pending_calls.start += 1;
    }

    /// The part of the session token that a request for `key` needs.
    pub fn part(&self, key: Option<&Key>) -> Option<Box<SessionPart>> {
        let witnessed = self.witnessed.as_ref()?;
        Some(Box::new(witnessed.part(key.map(|key| key.token))))
    }

    /// The state of a new connection with this authentication state.
    pub fn new(access: Access) -> Self {
        Self { access, ..Self::default() }
    }

    /// Clears all state, including authentication, as RESET does.
    pub fn reset(&mut self) {
        let mut access = std::mem::take(&mut self.access);
        access.forget();
        let single_partition = std::mem::take(&mut self.single_partition);
        *self = Self {
            pending_calls: self.pending_calls(),
            single_partition,
            is_standalone: self.is_standalone,
            audience: self.audience,
            ..Self::new(access)
        };
    }

    /// How the keys of a bucket are placed.
    #[inline]
    pub(crate) fn placed(&self, bucket: BucketId) -> PlacedBucket {
        PlacedBucket::new(bucket, self.single_partition.contains(&bucket))
    }

    /// Whether a newline-JSON command takes a session token.
    pub fn is_carried_by(command: &str) -> bool {
        IN_SESSION.contains(&command) || matches!(command, "INCR" | "INCRBYFLOAT" | "APPEND")
    }
}
