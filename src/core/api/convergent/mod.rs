//! Convergent buckets: counters, sets and hashes that any replica may change, and that merge.
//!
//! This file has the request. `entries.rs` has the stored form, and `shard/convergent/` the rules
//! of a write. Source: the counter and the observed-remove set of Shapiro, Preguica, Baquero and
//! Zawirski, "Conflict-free Replicated Data Types", SSS 2011.

pub(crate) mod entries;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::collection::{Kind, Pair};
use super::{Command, Op, SEVERAL_KEYS};
use crate::hash::{Fingerprint, Key};

/// A write of a counter, set or hash in a convergent bucket. A coordinator makes it from the
/// client's command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConvergentWrite {
    pub(crate) key: Key,
    pub(crate) edit: Edit,
    /// The size to which it may grow a collection.
    pub(crate) bytes_max: u64,
}

/// What a write does. The members of a set are pairs with empty values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Edit {
    Increment(i64),
    IncrementField(Bytes, i64),
    /// Adds members or sets fields. The reply counts the new ones, or else is OK.
    Insert {
        kind: Kind,
        pairs: Vec<Pair>,
        is_counted: bool,
    },
    Remove {
        kind: Kind,
        names: Vec<Bytes>,
    },
    /// Replaces the key, whatever it holds, with a set or hash.
    Replace {
        kind: Kind,
        pairs: Vec<Pair>,
    },
}

impl ConvergentWrite {
    /// The write that an operation is, if it is one.
    pub(crate) fn of(op: &Op) -> Option<&Self> {
        let Op::Conditional(command) = op else { return None };
        if let Command::Convergent(write) = &**command { Some(write) } else { None }
    }

    /// Tells apart the writes that share a request id.
    pub(super) fn fingerprint(&self) -> u64 {
        let encoded = postcard::to_stdvec(&(self.key.bucket, &self.key.bytes, &self.edit));
        let mut fingerprint = Fingerprint::default();
        fingerprint.add(&encoded.expect("it is encoded into memory"));
        fingerprint.finish() & !SEVERAL_KEYS
    }
}

impl Edit {
    /// The type that the key has afterwards.
    pub(crate) fn kind(&self) -> Kind {
        match self {
            Self::Increment(_) => Kind::String,
            Self::IncrementField(..) => Kind::Hash,
            Self::Insert { kind, .. } | Self::Remove { kind, .. } | Self::Replace { kind, .. } => {
                *kind
            }
        }
    }

    /// Bytes of its names and values.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Increment(_) => 0,
            Self::IncrementField(name, _) => name.len(),
            Self::Remove { names, .. } => names.iter().map(Bytes::len).sum(),
            Self::Insert { pairs, .. } | Self::Replace { pairs, .. } => {
                pairs.iter().map(|(name, value)| name.len() + value.len()).sum()
            }
        }
    }
}
