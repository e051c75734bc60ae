//! Little-endian numbers, varints and slices: how bytes of this store are read and written.
//!
//! Reading trusts nothing: every step may return `None`, and then the whole record is refused.

use bytes::{BufMut, Bytes};

use crate::causality::{Actor, Dot};
pub(in crate::store) use crate::encoding::put_varint;
use crate::encoding::varint;

/// Reads a record from its first byte to its last.
#[derive(Debug)]
pub(in crate::store) struct Reader<'a> {
    bytes: &'a Bytes,
    at: usize,
}

impl<'a> Reader<'a> {
    /// Begins at byte `at`.
    pub(in crate::store) fn new(bytes: &'a Bytes, at: usize) -> Self {
        Self { bytes, at }
    }

    /// The next `length` bytes, not copied.
    pub(in crate::store) fn slice(&mut self, length: usize) -> Option<Bytes> {
        let end = self.at.checked_add(length).filter(|&end| end <= self.bytes.len())?;
        let slice = self.bytes.slice(self.at..end);
        self.at = end;
        Some(slice)
    }

    /// Passes over the next `length` bytes.
    pub(in crate::store) fn skip(&mut self, length: usize) -> Option<()> {
        self.at = self.at.checked_add(length).filter(|&end| end <= self.bytes.len())?;
        Some(())
    }

    /// The next byte.
    pub(in crate::store) fn u8(&mut self) -> Option<u8> {
        self.array::<1>().map(|[byte]| byte)
    }

    /// The next two bytes.
    pub(in crate::store) fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    /// The next four bytes.
    pub(in crate::store) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    /// The next eight bytes.
    pub(in crate::store) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    /// The next sixteen bytes.
    pub(in crate::store) fn u128(&mut self) -> Option<u128> {
        self.array().map(u128::from_le_bytes)
    }

    /// The next varint, in its only form.
    pub(in crate::store) fn varint(&mut self) -> Option<u64> {
        // Nearly all numbers that are stored so are shorter than seven bits.
        if let Some(&byte) = self.bytes.get(self.at).filter(|&&byte| byte < 0x80) {
            self.at += 1;
            return Some(u64::from(byte));
        }
        let (value, length) = varint(self.bytes.get(self.at..)?)?;
        self.at += length;
        Some(value)
    }

    /// The next varint as a number of things that are at least one byte long each.
    pub(in crate::store) fn count(&mut self) -> Option<usize> {
        let count = usize::try_from(self.varint()?).ok()?;
        (count <= self.bytes.len() - self.at).then_some(count)
    }

    /// An actor and a number.
    pub(in crate::store) fn dot(&mut self) -> Option<Dot> {
        Some(Dot { actor: Actor(self.u64()?), seq: self.varint()? })
    }

    /// Whether everything up to byte `end` was read, and nothing more.
    pub(in crate::store) fn ends_at(&self, end: usize) -> bool {
        self.at == end
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let end = self.at.checked_add(N)?;
        let array = self.bytes.get(self.at..end)?.try_into().ok()?;
        self.at = end;
        Some(array)
    }
}

/// Bytes of the list of dots that begins these bytes.
pub(in crate::store) fn dots_bytes(bytes: &[u8]) -> Option<usize> {
    let (count, mut at) = varint(bytes)?;
    for _ in 0..count {
        at += size_of::<Actor>();
        at += varint(bytes.get(at..)?)?.1;
    }
    Some(at)
}

/// Appends an actor and a number.
pub(in crate::store) fn put_dot(out: &mut impl BufMut, dot: Dot) {
    out.put_u64_le(dot.actor.0);
    put_varint(out, dot.seq);
}

/// Bytes `at..at + N` as an array.
pub(in crate::store) fn array_at<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..at.checked_add(N)?)?.try_into().ok()
}

/// A length as the number that is stored.
pub(in crate::store) fn to_u64(length: usize) -> u64 {
    u64::try_from(length).expect("a length fits 64 bits")
}

/// A stored length as one of this machine.
pub(in crate::store) fn to_usize(length: u64) -> usize {
    usize::try_from(length).expect("what is in memory fits the address space")
}
