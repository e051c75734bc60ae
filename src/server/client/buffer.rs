//! Bytes of a connection on their way in or out, and the memory that they really keep.
//!
//! What is taken from the front of a `BytesMut` counts for its capacity no more, but stays
//! allocated as long as anything is left of it, be it empty.

use std::ops::Deref;

use bytes::BytesMut;

/// Memory that a buffer may keep without needing it, in bytes.
const IDLE_BYTES: usize = 1_024;
/// Beyond that it moves when it fills no more than one part in so many of its memory.
const FILLED_SHARE: usize = 4;

/// A queue of bytes.
#[derive(Debug, Default)]
pub(super) struct Buffer {
    bytes: BytesMut,
    /// The most room that they had since they moved.
    room: usize,
}

impl Buffer {
    /// The bytes, to be appended to or taken from.
    pub(super) fn edit(&mut self) -> &mut BytesMut {
        self.room = self.kept_bytes();
        &mut self.bytes
    }

    /// Bytes of memory that it keeps, about.
    pub(super) fn kept_bytes(&self) -> usize {
        self.room.max(self.bytes.capacity())
    }

    /// Gives memory back of which it needs little.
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
