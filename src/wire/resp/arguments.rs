//! The arguments of one command, as zero-copy slices of the received bytes.

use std::ops::Range;

use bytes::Bytes;

use crate::api::Fault;
use crate::hash::{BucketId, Key};
use crate::wire::check;

/// A command name and its arguments. Argument 0 is the name.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arguments<'a> {
    /// The whole command.
    pub(super) frame: &'a Bytes,
    /// The byte range of each argument in `frame`.
    pub(super) marks: &'a [Range<usize>],
    /// The bucket that key arguments belong to.
    pub(super) bucket: BucketId,
}

impl<'a> Arguments<'a> {
    pub(super) fn len(self) -> usize {
        self.marks.len()
    }

    /// The bytes of an argument; empty where there is none.
    pub(super) fn at(self, index: usize) -> &'a [u8] {
        let mark = self.marks.get(index).cloned().unwrap_or_default();
        self.frame.get(mark).unwrap_or_default()
    }

    /// The bytes of an argument, reference-counted instead of borrowed.
    pub(super) fn bytes(self, index: usize) -> Bytes {
        self.frame.slice_ref(self.at(index))
    }

    /// An argument as a key.
    pub(super) fn key(self, index: usize) -> Result<Key, Fault> {
        check::key(self.bucket, self.bytes(index))
    }

    /// The arguments from `index` on as keys.
    pub(super) fn keys_from(self, index: usize) -> Result<Vec<Key>, Fault> {
        (index..self.len()).map(|index| self.key(index)).collect()
    }

    /// The arguments from `index` on, shared.
    pub(super) fn bytes_from(self, index: usize) -> impl ExactSizeIterator<Item = Bytes> + 'a {
        (index..self.len().max(index)).map(move |index| self.bytes(index))
    }

    /// Whether an argument is this word, in any case.
    pub(super) fn is(self, index: usize, word: &str) -> bool {
        self.at(index).eq_ignore_ascii_case(word.as_bytes())
    }

    /// An argument as an integer, spelled as Redis demands: no plus sign, leading zeros or `-0`.
    pub(super) fn number<T: TryFrom<i64>>(self, index: usize) -> Option<T> {
        let text = self.at(index);
        if !matches!(text, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]) {
            return None;
        }
        std::str::from_utf8(text).ok()?.parse::<i64>().ok()?.try_into().ok()
    }

    /// An argument as a cursor, in which Redis accepts a plus sign and leading zeros.
    pub(super) fn cursor(self, index: usize) -> Option<u64> {
        std::str::from_utf8(self.at(index)).ok()?.parse().ok()
    }

    /// An argument escaped for display, truncated to `max` bytes.
    pub(super) fn shown(self, index: usize, max: usize) -> String {
        let bytes = self.at(index);
        bytes.get(..max).unwrap_or(bytes).escape_ascii().to_string()
    }
}
