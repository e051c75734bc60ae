//! The arguments of one command, as zero-copy slices of the received bytes.

use std::ops::Range;

use bytes::Bytes;

use super::{Refusal, not_an_integer, numbers};
use crate::api::transaction::Statement;
use crate::api::{Fault, PlacedBucket};
use crate::hash::Key;
use crate::limits::{COMMAND_KEYS_MAX, KEY_BYTES_MAX};

/// A command name and its arguments. Argument 0 is the name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arguments<'a> {
    /// The whole command.
    pub(crate) frame: &'a Bytes,
    /// The byte range of each argument in `frame`.
    pub(crate) marks: &'a [Range<usize>],
    /// The bucket that key arguments belong to.
    pub(crate) bucket: PlacedBucket,
}

impl<'a> Arguments<'a> {
    pub(crate) fn of(statement: &'a Statement, bucket: impl Into<PlacedBucket>) -> Self {
        Self { frame: &statement.frame, marks: &statement.marks, bucket: bucket.into() }
    }

    pub(crate) fn len(self) -> usize {
        self.marks.len()
    }

    /// The bytes of an argument; empty where there is none.
    pub(crate) fn at(self, index: usize) -> &'a [u8] {
        let mark = self.marks.get(index).cloned().unwrap_or_default();
        self.frame.get(mark).unwrap_or_default()
    }

    /// The bytes of an argument, reference-counted instead of borrowed.
    pub(crate) fn bytes(self, index: usize) -> Bytes {
        self.frame.slice_ref(self.at(index))
    }

    /// An argument as a key.
    pub(crate) fn key(self, index: usize) -> Result<Key, Fault> {
        let bytes = self.bytes(index);
        if bytes.len() > KEY_BYTES_MAX {
            return Err(Fault::KeyTooLarge { bytes: bytes.len() as u64 });
        }
        Ok(self.bucket.key(bytes))
    }

    /// The arguments from `index` on as keys.
    pub(crate) fn keys_from(self, index: usize) -> Result<Vec<Key>, Fault> {
        if self.len().saturating_sub(index) > COMMAND_KEYS_MAX {
            return Err(Fault::too_many_keys());
        }
        let mut keys = Vec::with_capacity(self.len().saturating_sub(index));
        for index in index..self.len() {
            keys.push(self.key(index)?);
        }
        Ok(keys)
    }

    /// The arguments from `index` on, shared.
    pub(crate) fn bytes_from(self, index: usize) -> impl ExactSizeIterator<Item = Bytes> + 'a {
        (index..self.len().max(index)).map(move |index| self.bytes(index))
    }

    /// Whether an argument is this word, in any case.
    pub(crate) fn is(self, index: usize, word: &str) -> bool {
        self.at(index).eq_ignore_ascii_case(word.as_bytes())
    }

    /// An argument as an integer, spelled as Redis demands: no plus sign, leading zeros or `-0`.
    pub(crate) fn number<T: TryFrom<i64>>(self, index: usize) -> Option<T> {
        numbers::integer(self.at(index))?.try_into().ok()
    }

    /// The same for an argument that may be any 64-bit integer.
    pub(crate) fn integer(self, index: usize) -> Result<i64, Refusal> {
        self.number(index).ok_or_else(not_an_integer)
    }

    /// An argument as a cursor, in which Redis accepts a plus sign and leading zeros.
    pub(crate) fn cursor(self, index: usize) -> Option<u64> {
        std::str::from_utf8(self.at(index)).ok()?.parse().ok()
    }

    /// An argument escaped for display, truncated to `max` bytes.
    pub(crate) fn shown(self, index: usize, max: usize) -> String {
        let bytes = self.at(index);
        bytes.get(..max).unwrap_or(bytes).escape_ascii().to_string()
    }
}
