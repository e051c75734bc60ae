//! Encoding primitives of the store: little-endian integers, varints and byte slices.
//!
//! Decoding treats its input as untrusted: any step may return `None`, which rejects the record.

use bytes::{BufMut, Bytes};

use crate::causality::{Actor, Dot};
pub(in crate::store) use crate::encoding::put_varint;
use crate::encoding::varint;

/// A bounds-checked cursor over a record's bytes.
#[derive(Debug)]
pub(in crate::store) struct Reader<'a> {
    bytes: &'a Bytes,
    /// The end of `bytes` that has not been read.
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Starts reading at byte `at`.
    pub(in crate::store) fn new(bytes: &'a Bytes, at: usize) -> Self {
        Self { bytes, rest: bytes.get(at..).unwrap_or_default() }
    }

    /// Reads `length` bytes without copying them.
    #[inline(always)]
    pub(in crate::store) fn slice(&mut self, length: usize) -> Option<Bytes> {
        let start = self.position();
        self.skip(length)?;
        Some(self.bytes.slice(start..self.position()))
    }

    pub(in crate::store) fn skip(&mut self, length: usize) -> Option<()> {
        self.rest = self.rest.get(length..)?;
        Some(())
    }

    pub(in crate::store) fn u8(&mut self) -> Option<u8> {
        self.array::<1>().map(|[byte]| byte)
    }

    pub(in crate::store) fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    pub(in crate::store) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub(in crate::store) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    pub(in crate::store) fn u128(&mut self) -> Option<u128> {
        self.array().map(u128::from_le_bytes)
    }

    /// Reads a varint, rejecting overlong encodings.
    #[inline(always)]
    pub(in crate::store) fn varint(&mut self) -> Option<u64> {
        // Fast path: nearly all stored varints fit in one byte.
        if let &[byte @ ..0x80, ref rest @ ..] = self.rest {
            self.rest = rest;
            return Some(u64::from(byte));
        }
        let (value, length) = varint(self.rest)?;
        self.skip(length)?;
        Some(value)
    }

    /// Reads an element count. Each element takes at least one byte, so a count above the remaining
    /// length is rejected.
    #[inline(always)]
    pub(in crate::store) fn count(&mut self) -> Option<usize> {
        let count = usize::try_from(self.varint()?).ok()?;
        (count <= self.rest.len()).then_some(count)
    }

    #[inline(always)]
    pub(in crate::store) fn dot(&mut self) -> Option<Dot> {
        Some(Dot { actor: Actor(self.u64()?), seq: self.varint()? })
    }

    /// Whether the cursor is exactly at byte `end`.
    pub(in crate::store) fn ends_at(&self, end: usize) -> bool {
        self.position() == end
    }

    fn position(&self) -> usize {
        self.bytes.len() - self.rest.len()
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.rest.split_first_chunk()?;
        self.rest = rest;
        Some(*array)
    }
}

/// The encoded length of the dot list at the start of `bytes`.
pub(in crate::store) fn dots_bytes(bytes: &[u8]) -> Option<usize> {
    let (count, mut at) = varint(bytes)?;
    for _ in 0..count {
        at += size_of::<Actor>();
        at += varint(bytes.get(at..)?)?.1;
    }
    Some(at)
}

pub(in crate::store) fn put_dot(out: &mut impl BufMut, dot: Dot) {
    out.put_u64_le(dot.actor.0);
    put_varint(out, dot.seq);
}

/// Bytes `at..at + N` as an array.
#[inline]
pub(in crate::store) fn array_at<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..at.checked_add(N)?)?.try_into().ok()
}

/// Converts an in-memory length to its stored type.
pub(in crate::store) fn to_u64(length: usize) -> u64 {
    u64::try_from(length).expect("a length fits 64 bits")
}

/// Converts a stored length to `usize`.
pub(in crate::store) fn to_usize(length: u64) -> usize {
    usize::try_from(length).expect("what is in memory fits the address space")
}
