//! Small pieces that every protocol writes: numbers in decimal, without allocating.

use bytes::{BufMut, BytesMut};

/// Appends a number in decimal.
pub(super) fn put_decimal(out: &mut BytesMut, number: u64) {
    out.put_slice(itoa::Buffer::new().format(number).as_bytes());
}

/// Appends a length in decimal.
pub(super) fn put_length(out: &mut BytesMut, length: usize) {
    put_decimal(out, u64::try_from(length).expect("a length fits 64 bits"));
}
