//! The idempotency record that is stored and replicated with a write.

use serde::{Deserialize, Serialize};

use crate::api::RequestId;
use crate::causality::Dot;

/// An idempotency record: the result of a request that has an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "StampParts", into = "StampParts")]
pub struct Stamp {
    /// The request id.
    pub id: RequestId,
    /// When the leader applied the write, in milliseconds since the Unix epoch. It dates stamps in
    /// a log.
    pub at_ms: u64,
    /// The dot of the write.
    pub dot: Dot,
    /// The fingerprint that distinguishes different requests with the same id.
    pub fingerprint: u64,
    /// Whether there was a live value before.
    pub existed: bool,
    /// Whether the write is part of a logged batch, which a replay may resend much later.
    pub in_logged_batch: bool,
}

impl Stamp {
    /// Packs `existed` and `in_logged_batch` into one byte.
    pub fn flags(&self) -> u8 {
        u8::from(self.existed) | u8::from(self.in_logged_batch) << 1
    }

    /// Unpacks `existed` and `in_logged_batch`; `None` if unknown bits are set.
    pub fn of_flags(flags: u8) -> Option<(bool, bool)> {
        (flags < 4).then_some((flags & 1 != 0, flags & 2 != 0))
    }
}

/// The stored form of a stamp, in hints and sidecar index files. The flags share one byte.
type StampParts = (RequestId, u64, Dot, u64, u8);

impl From<Stamp> for StampParts {
    fn from(stamp: Stamp) -> Self {
        (stamp.id, stamp.at_ms, stamp.dot, stamp.fingerprint, stamp.flags())
    }
}

impl TryFrom<StampParts> for Stamp {
    type Error = &'static str;

    fn try_from((id, at_ms, dot, fingerprint, flags): StampParts) -> Result<Self, Self::Error> {
        let (existed, in_logged_batch) =
            Self::of_flags(flags).ok_or("an idempotency record has unknown flags")?;
        Ok(Self { id, at_ms, dot, fingerprint, existed, in_logged_batch })
    }
}
