//! The requests and the options that scenarios have for the log.

use bytes::Bytes;
use peerage_core::api::Mode;
use peerage_core::hash::Key;
use peerage_core::limits::REPLICAS_MAX;

use super::options::Options;

/// A request that needs the log.
#[derive(Clone, Debug, PartialEq, Eq)]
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

impl Options {
    /// The random run of a seed in this mode. With a primary it has two to five nodes. In
    /// masterless mode `is_conditional` puts most operations on keys of the log.
    pub fn swarm_in(seed: u64, mode: Mode, is_conditional: bool) -> Self {
        let mut options = Self::swarm(seed);
        options.mode = mode;
        options.conditional = if is_conditional { 70 } else { 0 };
        if mode == Mode::PrimarySecondary {
            options.nodes = [3, 5, 3, 4, 3, 5, 3, 2][usize::from(seed.to_le_bytes()[0] % 8)];
            options.newcomers = options.newcomers.min(options.nodes - 1);
        }
        options
    }

    /// With a primary there is one partition, and every member holds it.
    pub(crate) fn fit_to_mode(&mut self) {
        if self.mode == Mode::PrimarySecondary {
            let replicas = u8::try_from(self.founders()).unwrap_or(u8::MAX).min(REPLICAS_MAX);
            (self.partitions, self.replicas) = (1, replicas);
        }
    }
}
