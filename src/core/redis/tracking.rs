//! What passes between a tracking connection and its shard (`shard/features/tracking/`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::causality::Dot;
use crate::hash::{BucketId, Token};
use crate::time::Mono;

/// The channel on which a RESP2 connection gets the invalidations that are redirected to it.
pub(crate) const CHANNEL: &[u8] = b"__redis__:invalidate";

/// A change to what a connection wants to hear of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Interest {
    /// It tracks, and follows all keys with these prefixes.
    Start(Prefixes),
    Stop,
    /// A read of a key began no earlier than `since`. `bytes` is the length of its name.
    Watch {
        token: Token,
        since: Mono,
        bytes: usize,
    },
    Unwatch(Token),
    /// A value that it was shown expires then, in milliseconds since the Unix epoch.
    Expires(Token, u64),
}

/// What a connection has to tell its client after a turn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Invalidation {
    Keys(Vec<KeyChange>),
    /// Changes may have been missed.
    Everything,
}

/// A key that may have changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChange {
    pub(crate) token: Token,
    /// Left out unless somebody follows a prefix of it.
    pub(crate) name: Option<(BucketId, Bytes)>,
    /// The writes that made the change. Empty if they are unknown, or for an expiry.
    pub(crate) dots: Vec<Dot>,
}

impl KeyChange {
    pub(crate) fn of(token: Token) -> Self {
        Self { token, name: None, dots: Vec::new() }
    }
}

/// Prefixes of keys in ascending order, none of which begins with another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prefixes(Vec<Bytes>);

impl Prefixes {
    pub(crate) fn new(mut all: Vec<Bytes>) -> Self {
        all.sort_unstable();
        all.dedup_by(|later, kept| later.starts_with(kept));
        Self(all)
    }

    pub(crate) fn as_slice(&self) -> &[Bytes] {
        &self.0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn matches(&self, name: &[u8]) -> bool {
        let before = self.0.partition_point(|prefix| **prefix <= *name);
        self.0[..before].last().is_some_and(|prefix| name.starts_with(prefix))
    }
}

/// About the memory of some prefixes, in bytes.
pub(crate) fn prefix_bytes(prefixes: &[Bytes]) -> usize {
    prefixes.iter().map(|prefix| 64 + prefix.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_set_of_prefixes_matches_what_one_of_them_matches() {
        let words = ["b", "ab", "", "abc", "a", "ba", "ac"];
        for chosen in 0..1 << words.len() {
            let some = || (0..words.len()).filter(|it| chosen >> it & 1 == 1).map(|it| words[it]);
            let prefixes = Prefixes::new(some().map(Bytes::from).collect());
            for name in words.into_iter().chain(["abd", "c", "aa"]) {
                let expected = some().any(|prefix| name.starts_with(prefix));
                assert_eq!(prefixes.matches(name.as_bytes()), expected, "{prefixes:?} {name}");
            }
        }
    }
}
