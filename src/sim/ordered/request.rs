//! The requests and the options that scenarios have for the log.

use bytes::Bytes;
use peerage_core::api::Mode;
use peerage_core::hash::Key;

use crate::scenario::extras::Extras;

/// How a simulated cluster uses the Paxos log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogOptions {
    /// The mode of the cluster. In primary-secondary mode the first node prefers to be the primary,
    /// and the numbers of partitions and replicas are ignored.
    pub mode: Mode,
    /// In masterless mode, the percentage of random operations that are on keys of the log.
    pub conditional: u8,
    /// Number of Redis clients that run transactions and a job queue.
    pub transactions: u8,
    pub(crate) extras: Extras,
}

/// A request that needs the log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Conditional {
    /// What it does.
    pub verb: Verb,
    /// Its key, or for [`Verb::GetMany`] its keys.
    pub keys: Vec<Key>,
    /// The value that it writes, if [its verb has one](Verb::has_value).
    pub value: Bytes,
    /// The TTL of that value, in microseconds; 0 = none.
    pub ttl_us: u64,
}

/// What a [`Conditional`] does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verb {
    /// `SET NX`.
    SetIfAbsent,
    /// Writes if the key is as the client last read it; without such a read, if it is absent.
    SetIfMatch,
    /// Deletes on the same condition.
    DeleteIfMatch,
    /// `GETSET`.
    GetSet,
    /// `GETDEL`.
    GetDelete,
    /// `INCR`.
    Increment,
    /// `MGET`.
    GetMany,
}

impl Verb {
    /// Every verb with its word in scenario files.
    pub const ALL: [(&'static str, Self); 7] = [
        ("set_if_absent", Self::SetIfAbsent),
        ("set_if_match", Self::SetIfMatch),
        ("delete_if_match", Self::DeleteIfMatch),
        ("getset", Self::GetSet),
        ("getdel", Self::GetDelete),
        ("incr", Self::Increment),
        ("mget", Self::GetMany),
    ];

    /// Its word in scenario files.
    pub fn word(self) -> &'static str {
        Self::ALL.into_iter().find(|(_, verb)| *verb == self).map_or("", |(word, _)| word)
    }

    /// Whether it writes a value of the client's.
    pub fn has_value(self) -> bool {
        matches!(self, Self::SetIfAbsent | Self::SetIfMatch | Self::GetSet)
    }
}

impl Conditional {
    /// A request for one key, without a value.
    pub fn new(verb: Verb, key: Key) -> Self {
        Self { verb, keys: vec![key], value: Bytes::new(), ttl_us: 0 }
    }
}
