//! Which keys of a bucket a coordinator has scanned for a script, and which a run still lacks.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::hash::Token;

/// The pattern that matches all keys.
pub(crate) const ALL_KEYS: &[u8] = b"*";

/// What a partial listing is complete for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Coverage {
    pub(crate) ranges: Vec<ScannedRange>,
    /// The number of keys in the bucket, once they are counted.
    pub(crate) count: Option<u64>,
    /// Where RANDOMKEY looks. All runs share it, so that they need the same range.
    pub(crate) random_start: Token,
    /// The memory of the listed keys, in bytes.
    pub(crate) bytes: usize,
}

/// A part of the ring in which all keys that match a pattern are listed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ScannedRange {
    pub(crate) pattern: Bytes,
    pub(crate) from: Token,
    /// The first token after the range; `None` at the end of the ring.
    pub(crate) end: Option<Token>,
}

/// What a run needs and its listing lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Gap {
    Count,
    /// Up to `count` matching keys from a token on. `usize::MAX` asks for all of them.
    Keys {
        pattern: Bytes,
        from: Token,
        count: usize,
    },
}

impl Coverage {
    /// A range that can answer for the keys of [`Gap::Keys`], if only with a shorter page.
    pub(crate) fn find(&self, pattern: &[u8], from: Token, count: usize) -> Option<&ScannedRange> {
        self.ranges.iter().rev().find(|range| {
            range.from <= from
                && range.end.is_none_or(|end| from < end && count < usize::MAX)
                && includes(&range.pattern, pattern)
        })
    }
}

/// The bytes with which all matches of a pattern begin.
pub(crate) fn literal_prefix(pattern: &[u8]) -> &[u8] {
    pattern.split(|byte| b"*?[\\".contains(byte)).next().unwrap_or_default()
}

/// Whether `wide` is known to match all that `narrow` matches.
fn includes(wide: &[u8], narrow: &[u8]) -> bool {
    let prefix = wide.strip_suffix(ALL_KEYS);
    wide == narrow || prefix.is_some_and(|prefix| literal_prefix(narrow).starts_with(prefix))
}
