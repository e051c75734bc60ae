//! The released refusals of a replica. They have fewer reasons than those of the core, so the
//! meaning of two depends on the message:
//!
//! | released | in the answer to a write | in the answer to a read or a page |
//! | --- | --- | --- |
//! | `Done` | `Locked` | `AlreadyApplied` |
//! | `Rebuilding` | `CorruptRecord` | `Rebuilding`, also if the sender meant `CorruptRecord` |

use serde::{Deserialize, Serialize};

use crate::causality::Object;
use crate::shard::message::{Nack as Own, ReadAnswer as OwnAnswer};

/// The reason why a replica refused a request. Nothing was changed there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Nack {
    /// Too much work is in flight.
    Overloaded,
    /// The disk is full.
    DiskFull,
    /// The partition is being rebuilt after corruption, or its node is still starting.
    Rebuilding,
    /// The receiver does not own the partition according to its layout.
    NotOwner,
    /// The request had already timed out on arrival.
    Expired,
    /// The node is stopping.
    Stopping,
    /// The node has reached its limit on hints.
    HintsFull,
    /// The replica has already applied the write for which this read was made.
    Done,
}

/// A replica's answer to a read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadAnswer {
    /// The filled object. Without siblings, the key is absent here, and the context says which
    /// versions are known to be gone.
    Object(Object),
    /// The first 16 bytes of the SHA-256 of the object's sorted dots.
    Digest([u8; 16]),
    /// The record is corrupt or the partition is rebuilding, so this answer does not count towards
    /// the quorum. The surviving, unfilled object is merged with the other replicas' answers.
    Unknown(Object),
    /// The replica cannot answer now.
    Refused(Nack),
}

impl Nack {
    pub(super) fn encode(own: Own) -> Self {
        match own {
            Own::Overloaded => Self::Overloaded,
            Own::DiskFull => Self::DiskFull,
            Own::NotOwner => Self::NotOwner,
            Own::Expired => Self::Expired,
            Own::Stopping => Self::Stopping,
            Own::HintsFull => Self::HintsFull,
            Own::Rebuilding | Own::CorruptRecord | Own::ClockUncertain => Self::Rebuilding,
            Own::AlreadyApplied | Own::Locked => Self::Done,
        }
    }

    pub(super) fn decode_for_read(self) -> Own {
        match self {
            Self::Overloaded => Own::Overloaded,
            Self::DiskFull => Own::DiskFull,
            Self::NotOwner => Own::NotOwner,
            Self::Expired => Own::Expired,
            Self::Stopping => Own::Stopping,
            Self::HintsFull => Own::HintsFull,
            Self::Rebuilding => Own::Rebuilding,
            Self::Done => Own::AlreadyApplied,
        }
    }

    /// A replica that is being rebuilt takes writes, so it never refuses one for that reason.
    pub(super) fn decode_for_write(self) -> Own {
        if self == Self::Rebuilding {
            Own::CorruptRecord
        } else if self == Self::Done {
            Own::Locked
        } else {
            self.decode_for_read()
        }
    }
}

impl ReadAnswer {
    #[inline]
    pub(super) fn encode(own: OwnAnswer) -> Self {
        match own {
            OwnAnswer::Object(object) => Self::Object(object),
            OwnAnswer::Digest(digest) => Self::Digest(digest),
            OwnAnswer::Unknown(object) => Self::Unknown(object),
            OwnAnswer::Refused(why) => Self::Refused(Nack::encode(why)),
        }
    }

    #[inline]
    pub(super) fn decode(self) -> OwnAnswer {
        match self {
            Self::Object(object) => OwnAnswer::Object(object),
            Self::Digest(digest) => OwnAnswer::Digest(digest),
            Self::Unknown(object) => OwnAnswer::Unknown(object),
            Self::Refused(why) => OwnAnswer::Refused(why.decode_for_read()),
        }
    }
}
