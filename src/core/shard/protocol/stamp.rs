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
    /// The released name of [`Stamp::fingerprint`].
    #[doc(hidden)]
    pub print: u64,
    /// Whether there was a live value before.
    pub existed: bool,
    /// The released name of [`Stamp::in_logged_batch`].
    #[doc(hidden)]
    pub owed: bool,
}

impl Stamp {
    /// The fingerprint that distinguishes different requests with the same id.
    pub fn fingerprint(&self) -> u64 {
        self.print
    }

    /// Whether the write is part of a logged batch, which a replay may resend much later.
    pub fn in_logged_batch(&self) -> bool {
        self.owed
    }

    /// Packs `existed` and [`Stamp::in_logged_batch`] into one byte.
    pub fn flags(&self) -> u8 {
        u8::from(self.existed) | u8::from(self.owed) << 1
    }

    /// Unpacks `existed` and `in_logged_batch`; `None` if unknown bits are set.
    pub fn of_flags(flags: u8) -> Option<(bool, bool)> {
        (flags < 4).then_some((flags & 1 != 0, flags & 2 != 0))
    }
}

/// The serialized form of a stamp in hints and sidecar index files. The flags share one byte, so
/// data written when there was only one flag is still readable.
type StampParts = (RequestId, u64, Dot, u64, u8);

impl From<Stamp> for StampParts {
    fn from(stamp: Stamp) -> Self {
        (stamp.id, stamp.at_ms, stamp.dot, stamp.print, stamp.flags())
    }
}

impl TryFrom<StampParts> for Stamp {
    type Error = &'static str;

    fn try_from((id, at_ms, dot, print, flags): StampParts) -> Result<Self, Self::Error> {
        let (existed, owed) =
            Self::of_flags(flags).ok_or("an idempotency record has unknown flags")?;
        Ok(Self { id, at_ms, dot, print, existed, owed })
    }
}
