//! The cost of making, comparing and converting strings.
//!
//! Lua keeps one copy of each string in a hash table. Its hash reads at most 32 bytes, so strings
//! collide easily, and making a string compares it with all others of its length in its bucket.

use std::borrow::Cow;

use crate::redis::script::guard::{Checked, Guard};
use crate::redis::script::numbers;
use crate::redis::script::vm::{Object, Text, hash_bytes};

/// Bytes that are copied or compared in one step.
const BLOCK_BYTES: usize = 64;
/// Bytes that Lua's library handles in one step when it takes them one by one.
pub(super) const LOOP_BYTES: usize = 4;
/// The library builds long results from pieces of at least this size, and each piece is a string.
const PIECE_BYTES: usize = 4 * 1024;
/// Bytes of such results after which the collisions among their pieces are counted.
const SURVEY_BYTES: usize = 1024 * 1024;

impl<'a> Guard<'a> {
    /// Pays for making a string of these bytes, and returns it if it exists already.
    pub(in crate::redis::script) fn spend_on_new_string(
        &self,
        bytes: &[u8],
    ) -> Checked<Option<Text<'a>>> {
        self.spend(1 + bytes.len() / (BLOCK_BYTES / 2))?;
        let (mut links, mut found) = (0, None);
        for other in self.machine.string_chain(hash_bytes(bytes)) {
            links += 1;
            let theirs = other.bytes();
            if theirs.len() != bytes.len() {
                continue;
            }
            if std::ptr::eq(theirs, bytes) || self.is_equal(theirs, bytes)? {
                found = Some(other);
            }
        }
        self.spend_on_chain(links).map(|()| found)
    }

    fn is_equal(&self, one: &[u8], other: &[u8]) -> Checked<bool> {
        if one.len() <= 2 * BLOCK_BYTES {
            return Ok(one == other);
        }
        for (one, other) in one.chunks(4 * BLOCK_BYTES).zip(other.chunks(4 * BLOCK_BYTES)) {
            self.spend(1)?;
            if one != other {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Lua orders strings with two calls into the C library for each zero byte.
    pub(super) fn spend_on_ordering(&self, one: &[u8], other: &[u8]) -> Checked {
        for (one, other) in one.chunks(4 * BLOCK_BYTES).zip(other.chunks(4 * BLOCK_BYTES)) {
            self.spend(2 + if one.contains(&0) { one.len() / 2 } else { 0 })?;
            if one != other {
                break;
            }
        }
        Ok(())
    }

    /// The number that Lua takes a value for.
    pub(in crate::redis::script) fn to_number(&self, object: Object<'a>) -> Checked<Option<f64>> {
        if let Object::Text(text) = object {
            self.spend(4 + text.bytes().len() / 2)?;
            return Ok(text.number());
        }
        Ok(if let Object::Number(number) = object { Some(number) } else { None })
    }

    /// The string that Lua takes a value for.
    pub(in crate::redis::script) fn to_bytes(
        &self,
        object: Object<'a>,
    ) -> Checked<Option<Cow<'a, [u8]>>> {
        if let Object::Number(number) = object {
            self.spend(numbers::printing_steps(number))?;
            let bytes = numbers::as_in_lua(number).into_bytes();
            self.spend_on_new_string(&bytes)?;
            return Ok(Some(Cow::Owned(bytes)));
        }
        Ok(if let Object::Text(text) = object { Some(text.bytes().into()) } else { None })
    }

    /// Pays for a string that a library function has returned.
    pub(super) fn spend_on_result(&self, object: Object<'a>) -> Checked {
        let Object::Text(text) = object else { return Ok(()) };
        self.spend_on_new_string(text.bytes())?;
        if text.bytes().len() >= PIECE_BYTES {
            self.spend_on_pieces(text.bytes().len())?;
        }
        Ok(())
    }

    /// Pays for collisions among the pieces of so many bytes of output.
    pub(super) fn spend_on_pieces(&self, bytes: usize) -> Checked {
        let bytes = self.costs.unsurveyed_bytes.take() + bytes;
        if bytes < SURVEY_BYTES {
            self.costs.unsurveyed_bytes.set(bytes);
            return Ok(());
        }
        let rivals = self.survey_strings()?.saturating_sub(1);
        self.spend(rivals.saturating_mul(bytes / (2 * BLOCK_BYTES)))
    }

    /// Notes the longest chain of strings, and returns the most long strings in one chain.
    pub(in crate::redis::script) fn survey_strings(&self) -> Checked<usize> {
        self.spend(self.machine.string_buckets())?;
        let mut most = 0;
        for bucket in 0..self.machine.string_buckets() {
            let (mut links, mut long) = (0, 0);
            for text in self.machine.string_chain(bucket as u32) {
                (links, long) = (links + 1, long + usize::from(text.bytes().len() >= PIECE_BYTES));
            }
            self.costs.note_chain(links);
            most = most.max(long);
        }
        Ok(most)
    }
}
