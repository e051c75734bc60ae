//! Primitives of the hand-written encoding: little-endian numbers, LEB128 lengths and zero-copy
//! slices.

use bytes::{BufMut, Bytes, BytesMut};

pub(super) use crate::encoding::put_varint;
use crate::encoding::varint;

/// A cursor over a payload. Every method returns `None` if the input is truncated or not canonical.
pub(super) struct Reader {
    whole: Bytes,
    at: usize,
}

impl Reader {
    pub(super) fn new(whole: Bytes) -> Self {
        Self { whole, at: 0 }
    }

    pub(super) fn fixed<const N: usize>(&mut self) -> Option<[u8; N]> {
        let bytes = self.whole.get(self.at..)?.first_chunk::<N>()?;
        self.at += N;
        Some(*bytes)
    }

    pub(super) fn u8(&mut self) -> Option<u8> {
        self.fixed::<1>().map(|[byte]| byte)
    }

    pub(super) fn u16(&mut self) -> Option<u16> {
        self.fixed().map(u16::from_le_bytes)
    }

    pub(super) fn u32(&mut self) -> Option<u32> {
        self.fixed().map(u32::from_le_bytes)
    }

    pub(super) fn u64(&mut self) -> Option<u64> {
        self.fixed().map(u64::from_le_bytes)
    }

    pub(super) fn flag(&mut self) -> Option<bool> {
        match self.u8()? {
            0 => Some(false),
            1 => Some(true),
            _ => None,
        }
    }

    /// A LEB128 number in its shortest form.
    pub(super) fn varint(&mut self) -> Option<u64> {
        let (value, length) = varint(self.whole.get(self.at..)?)?;
        self.at += length;
        Some(value)
    }

    /// Length-prefixed bytes, as a slice of the frame.
    pub(super) fn bytes(&mut self) -> Option<Bytes> {
        let length = usize::try_from(self.varint()?).ok()?;
        let end = self.at.checked_add(length)?;
        self.whole.get(self.at..end)?;
        let bytes = self.whole.slice(self.at..end);
        self.at = end;
        Some(bytes)
    }

    /// A count-prefixed list. Allocation follows the actual data, not the declared count.
    pub(super) fn list<T>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count = usize::try_from(self.varint()?).ok()?;
        // No element is shorter than a byte.
        let mut items = Vec::with_capacity(count.min(self.left()).min(64));
        for _ in 0..count {
            items.push(item(self)?);
        }
        Some(items)
    }

    /// The remaining bytes, as a slice of the frame.
    pub(super) fn rest(&mut self) -> Bytes {
        let rest = self.whole.slice(self.at..);
        self.at = self.whole.len();
        rest
    }

    pub(super) fn left(&self) -> usize {
        self.whole.len() - self.at
    }
}

/// Appends a length.
pub(super) fn put_length(out: &mut BytesMut, length: usize) {
    put_varint(out, u64::try_from(length).expect("a length fits 64 bits"));
}

/// Appends length-prefixed bytes.
pub(super) fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    put_length(out, bytes.len());
    out.put_slice(bytes);
}

/// Appends a count-prefixed list.
pub(super) fn put_list<T>(out: &mut BytesMut, items: &[T], put: impl Fn(&mut BytesMut, &T)) {
    put_length(out, items.len());
    for item in items {
        put(out, item);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_come_back_and_only_the_shortest_form_is_read() {
        for number in [0, 1, 127, 128, 300, u64::from(u32::MAX), u64::MAX - 1, u64::MAX] {
            let mut out = BytesMut::new();
            put_varint(&mut out, number);
            let mut reader = Reader::new(out.freeze());
            assert_eq!(reader.varint(), Some(number));
            assert_eq!(reader.left(), 0);
        }
        for bad in [&[0x80, 0][..], &[0xff; 10], &[0x80], &[]] {
            assert_eq!(Reader::new(Bytes::copy_from_slice(bad)).varint(), None, "{bad:?}");
        }
    }

    #[test]
    fn a_length_beyond_the_frame_is_refused() {
        let mut out = BytesMut::new();
        put_varint(&mut out, u64::MAX);
        assert_eq!(Reader::new(out.clone().freeze()).bytes(), None);
        assert_eq!(Reader::new(out.freeze()).list(Reader::u64), None);
    }
}
