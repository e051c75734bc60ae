//! LEB128 varints, which several formats share.

use bytes::BufMut;

/// Appends a varint: seven bits a byte, the lowest first.
pub fn put_varint(out: &mut impl BufMut, mut value: u64) {
    while value >= 0x80 {
        let [low, ..] = value.to_le_bytes();
        out.put_u8(low | 0x80);
        value >>= 7;
    }
    let [low, ..] = value.to_le_bytes();
    out.put_u8(low);
}

/// Reads the varint at the start of `bytes`, and returns it with its length. Only the shortest
/// encoding of a number is accepted.
pub fn varint(bytes: &[u8]) -> Option<(u64, usize)> {
    let mut value = 0_u64;
    for ((&byte, shift), length) in bytes.iter().zip((0..u64::BITS).step_by(7)).zip(1..) {
        let part = u64::from(byte & 0x7f);
        if part.leading_zeros() < shift {
            return None;
        }
        value |= part << shift;
        if byte & 0x80 == 0 {
            return (byte != 0 || shift == 0).then_some((value, length));
        }
    }
    None
}
