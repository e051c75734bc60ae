//! A connection's input or output buffer, with accounting of the memory it really holds.
//!
//! Bytes consumed from the front of a `BytesMut` no longer count towards its capacity, but they
//! stay allocated as long as the `BytesMut` exists, even if it is empty.

use std::ops::Deref;

use bytes::BytesMut;

/// The unused memory that a buffer may keep, in bytes.
const IDLE_BYTES: usize = 1_024;
/// A larger buffer is reallocated when it uses less than 1/`FILLED_SHARE` of its memory.
const FILLED_SHARE: usize = 4;

/// A queue of bytes.
#[derive(Debug, Default)]
pub(super) struct Buffer {
    bytes: BytesMut,
    /// The peak capacity since the last reallocation.
    room: usize,
}

impl Buffer {
    /// The bytes, for appending or consuming.
    pub(super) fn edit(&mut self) -> &mut BytesMut {
        self.room = self.kept_bytes();
        &mut self.bytes
    }

    /// The approximate memory held, in bytes.
    pub(super) fn kept_bytes(&self) -> usize {
        self.room.max(self.bytes.capacity())
    }

    /// Shrinks the allocation if it is mostly unused.
    pub(super) fn trim(&mut self) {
        if self.kept_bytes() > IDLE_BYTES.max(FILLED_SHARE * self.len()) {
            *self = Self { bytes: BytesMut::from(&**self), room: 0 };
        }
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}
