//! Appends a run of short fields to a buffer with one check of its capacity.

/// Room for `N` bytes at the end of a buffer. Writing more is a bug, and panics.
pub(crate) struct Packer<'a, const N: usize> {
    room: &'a mut [u8; N],
    length: usize,
}

/// Appends what `write` packs.
#[inline(always)]
pub(crate) fn pack<const N: usize>(out: &mut Vec<u8>, write: impl FnOnce(&mut Packer<'_, N>)) {
    let start = out.len();
    out.extend_from_slice(&[0; N]);
    let mut packer = Packer { room: out.last_chunk_mut().expect("it was just added"), length: 0 };
    write(&mut packer);
    let end = start + packer.length;
    out.truncate(end);
}

impl<const N: usize> Packer<'_, N> {
    /// Writes the first `used` bytes. There must be room for all.
    #[inline(always)]
    pub(crate) fn prefix<const M: usize>(&mut self, bytes: [u8; M], used: usize) -> &mut Self {
        *self.room[self.length..].first_chunk_mut().expect("the run has room") = bytes;
        self.length += used.min(M);
        self
    }

    #[inline(always)]
    pub(crate) fn byte(&mut self, byte: impl Into<u8>) -> &mut Self {
        self.prefix([byte.into()], 1)
    }

    /// Writes 8 bytes, little-endian.
    #[inline(always)]
    pub(crate) fn u64(&mut self, number: u64) -> &mut Self {
        self.prefix(number.to_le_bytes(), 8)
    }

    /// Writes a LEB128 varint, which needs room for 10 bytes.
    #[inline(always)]
    pub(crate) fn varint(&mut self, number: u64) -> &mut Self {
        if let Ok(byte @ ..0x80) = u8::try_from(number) {
            return self.byte(byte);
        }
        let room = self.room[self.length..].first_chunk_mut().expect("the run has room");
        self.length += long_varint(room, number).min(room.len());
        self
    }
}

/// Returns the number of bytes that it has written.
#[inline(never)]
fn long_varint(room: &mut [u8; 10], mut number: u64) -> usize {
    for (index, byte) in room.iter_mut().enumerate() {
        let [low, ..] = number.to_le_bytes();
        number >>= 7;
        if number == 0 {
            *byte = low;
            return index + 1;
        }
        *byte = low | 0x80;
    }
    unreachable!("ten bytes hold 70 bits")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_fields_are_those_of_postcard() {
        for number in (0..64).flat_map(|bits| [1 << bits, u64::MAX >> bits]).chain([0]) {
            let mut bytes = vec![7];
            pack::<19>(&mut bytes, |out| {
                out.varint(number).byte(true).u64(number);
            });
            let fields = (7_u8, number, true, number.to_le_bytes());
            assert_eq!(bytes, postcard::to_stdvec(&fields).unwrap());
        }
    }
}
