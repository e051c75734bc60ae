//! Convergent buckets: counters, sets and hashes that any replica may change, and that merge.
//!
//! This file has the request. `entries.rs` has the stored form, and `shard/replication/convergent/`
//! the rules of a write. Source: the counter and the observed-remove set of Shapiro, Preguica,
//! Baquero and Zawirski, "Conflict-free Replicated Data Types", SSS 2011.
//!
//! A member that was removed after its add was acknowledged, or after a read showed it, stays
//! removed until it is added again. For that, a read of a set or hash whose replicas differ waits
//! for its read repair. A removal is refused if its read fails; at `sloppy`, other writes go ahead
//! without it.
//!
//! An increment is refused if its leader's result does not fit 64 bits. A merge can still pass that
//! range. `GET` then returns the exact sum, and only an increment that brings it back is accepted.
//!
//! A retry under a request id has one of three results:
//!
//! * If a replica has applied it, the retry changes nothing. It returns the counter's current
//!   value, or 1 if the first attempt added or removed any member.
//! * If all replicas in every site promise never to apply it, the retry is applied.
//! * If one is unreachable or may have forgotten the id, the outcome is UNKNOWN again.
//!
//! The keys of a `MULTI` are written independently. Resending the `MULTI` with its request id
//! writes the missing keys and repeats nothing; it then answers UNKNOWN with "an earlier attempt
//! was applied", because the first replies are lost. That reply means that every key is written. As
//! with a batch, reusing an id for other keys is not detected.

pub(crate) mod chunks;
pub(crate) mod entries;
pub(crate) mod runs;
pub(crate) mod spans;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::collection::{Kind, Pair};
use super::{Command, Expiry, OnlyIf, Op, SEVERAL_KEYS};
use crate::hash::{Fingerprint, Key};

/// A write of a counter, set or hash in a convergent bucket. A coordinator makes it from the
/// client's command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConvergentWrite {
    pub(crate) key: Key,
    pub(crate) edit: Edit,
    /// The longest member that it may store.
    pub(crate) bytes_max: u64,
}

/// What a write does. The members of a set are pairs with empty values.
///
/// A stored type: the fingerprint of a request covers its encoding.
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
    Expire(Expiry, OnlyIf),
    /// Several edits as one write. One that Redis would answer with an error changes nothing.
    Block(#[serde(deserialize_with = "super::nesting::once")] Vec<Self>),
    /// SET and DEL in a block. Alone they are plain writes.
    Set(Bytes, Expiry),
    Delete,
    /// Changes nothing. The replies to its block need these members of the old value, or else all.
    Read(Option<Vec<Bytes>>),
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
        // The keys of a MULTI share its id.
        let flag = if matches!(self.edit, Edit::Block(_)) { SEVERAL_KEYS } else { 0 };
        fingerprint.finish() & !SEVERAL_KEYS | flag
    }
}

impl Edit {
    /// The edits of a block, or just this one.
    pub(crate) fn steps(&self) -> &[Self] {
        if let Self::Block(steps) = self { steps } else { std::slice::from_ref(self) }
    }

    /// The members or fields that it names.
    pub(crate) fn names(&self) -> Vec<&Bytes> {
        match self {
            Self::Block(steps) => steps.iter().flat_map(Self::names).collect(),
            Self::IncrementField(name, _) => vec![name],
            Self::Remove { names, .. } | Self::Read(Some(names)) => names.iter().collect(),
            Self::Insert { pairs, .. } | Self::Replace { pairs, .. } => {
                pairs.iter().map(|(name, _)| name).collect()
            }
            Self::Increment(_)
            | Self::Expire(..)
            | Self::Set(..)
            | Self::Delete
            | Self::Read(None) => Vec::new(),
        }
    }

    /// The type that a key must have, if it exists.
    pub(crate) fn needed_kind(&self) -> Option<Kind> {
        match self {
            Self::Increment(_) => Some(Kind::String),
            Self::IncrementField(..) => Some(Kind::Hash),
            Self::Insert { kind, .. } | Self::Remove { kind, .. } => Some(*kind),
            Self::Replace { .. }
            | Self::Expire(..)
            | Self::Block(_)
            | Self::Set(..)
            | Self::Read(_)
            | Self::Delete => None,
        }
    }

    /// Whether it was made from a transaction of one command, and is answered like one.
    pub(crate) fn has_result(&self) -> bool {
        matches!(self, Self::Insert { .. } | Self::Remove { .. } | Self::IncrementField(..))
    }

    pub(crate) fn is_removal(&self) -> bool {
        matches!(self, Self::Remove { .. } | Self::Delete | Self::Expire(Expiry::At(0), _))
    }

    /// Whether it sets or changes an expiry.
    pub(crate) fn has_ttl(&self) -> bool {
        self.steps().iter().any(|step| {
            matches!(step, Self::Expire(..) | Self::Set(_, Expiry::After(_) | Expiry::At(_)))
        })
    }

    /// Bytes of its names and values.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Increment(_) | Self::Expire(..) | Self::Delete | Self::Read(None) => 0,
            Self::Block(steps) => steps.iter().map(Self::bytes).sum(),
            Self::IncrementField(bytes, _) | Self::Set(bytes, _) => bytes.len(),
            Self::Remove { names, .. } | Self::Read(Some(names)) => {
                names.iter().map(Bytes::len).sum()
            }
            Self::Insert { pairs, .. } | Self::Replace { pairs, .. } => {
                pairs.iter().map(|(name, value)| name.len() + value.len()).sum()
            }
        }
    }
}
