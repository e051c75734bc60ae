//! The replicas that a request through the log needs besides a majority of all of them.
//!
//! A plain write at `local` may be on a majority of one site only, and a read at `local` asks no
//! other. A majority of all replicas can miss both. So for such a request the leader also reads a
//! majority of the coordinator's site, and replies only when that site has applied the log. At
//! `each` it does so for every site.

use serde::{Deserialize, Serialize};

/// In a message, `Copies` is one byte. These values are above any replica count.
const LOCAL: u8 = u8::MAX;
const EACH: u8 = u8::MAX - 1;

/// The replicas that must have applied the log before the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "u8", into = "u8")]
pub(crate) enum Copies {
    /// This many replicas, whatever their sites. With 0 it is enough that a majority has accepted
    /// the entry.
    Any(u8),
    Local,
    Each,
}

impl Copies {
    /// The number of replicas, whatever their sites.
    pub(crate) fn number(self) -> usize {
        if let Self::Any(number) = self { number.into() } else { 1 }
    }
}

impl From<u8> for Copies {
    fn from(byte: u8) -> Self {
        match byte {
            LOCAL => Self::Local,
            EACH => Self::Each,
            number => Self::Any(number),
        }
    }
}

impl From<Copies> for u8 {
    fn from(copies: Copies) -> Self {
        match copies {
            Copies::Any(number) => number,
            Copies::Local => LOCAL,
            Copies::Each => EACH,
        }
    }
}
