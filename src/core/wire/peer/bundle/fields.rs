//! The basic types of a bundle's encoding, which needs no loop for a number.
//!
//! | type | bytes, little-endian |
//! | --- | --- |
//! | number | itself if it is below 253; otherwise 253, 254 or 255, and then 2, 4 or 8 bytes |
//! | flag | 0 or 1 |
//! | option | a flag, and the value if that is 1 |
//! | list, byte string | its length as a number, and the elements |
//! | ballot | 0 if it equals the previous ballot in the bundle; otherwise 1 and its fields |
//! | section | a length of 4 bytes, and fields |

use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use smallvec::{Array, SmallVec};

use crate::causality::NodeId;
use crate::shard::{Ballot, Packer, pack};

const TWO_BYTES: u8 = 253;
const FOUR_BYTES: u8 = 254;
const EIGHT_BYTES: u8 = 255;
/// The most elements that are allocated before they have been read. An entry of a flush fits.
const RESERVED_MAX: usize = 320;

/// A type that can be part of a bundle.
pub(super) trait Field: Sized {
    fn put(&self, out: &mut Encoder);

    /// On malformed input, marks the decoder as failed and returns any value. Values are large,
    /// and a `Result` at each level would copy them.
    fn take(input: &mut Decoder<'_>) -> Self;
}

pub(super) struct Encoder {
    pub(super) bytes: Vec<u8>,
    ballot: Ballot,
}

pub(super) struct Decoder<'a> {
    rest: &'a [u8],
    /// The buffer that byte strings are slices of. Outside a section they are copied.
    section: Option<&'a Bytes>,
    ballot: Ballot,
    has_failed: bool,
}

impl Encoder {
    pub(super) fn with_capacity(bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity(bytes), ballot: Ballot::default() }
    }

    #[inline(always)]
    pub(super) fn array<const N: usize>(&mut self, bytes: [u8; N]) {
        self.bytes.extend_from_slice(&bytes);
    }

    #[inline(always)]
    pub(super) fn put(&mut self, value: &impl Field) -> &mut Self {
        value.put(self);
        self
    }

    #[inline(always)]
    pub(super) fn list(&mut self, elements: &[impl Field]) {
        self.put(&elements.len());
        for element in elements {
            element.put(self);
        }
    }

    pub(super) fn postcard(&mut self, value: &impl Serialize) {
        postcard::serialize_with_flavor(value, self).expect("a growing buffer takes any value");
    }

    /// Appends fields whose byte strings share one allocation at the receiver.
    pub(super) fn section(&mut self, put: impl FnOnce(&mut Self)) {
        self.array([0; 4]);
        let start = self.bytes.len();
        put(self);
        // A longer section exceeds the limit of a frame, and is never sent.
        let length = u32::try_from(self.bytes.len() - start).unwrap_or(u32::MAX);
        let place = self.bytes.get_mut(start - 4..start).expect("it was reserved");
        place.copy_from_slice(&length.to_le_bytes());
    }

    #[cold]
    fn new_ballot(&mut self, ballot: &Ballot) {
        self.ballot = *ballot;
        let Ballot { epoch, round, node, incarnation } = ballot;
        self.put(epoch).put(round).put(node).put(incarnation);
    }

    /// Appends the bytes of a string whose length was packed.
    #[inline(always)]
    pub(super) fn raw(&mut self, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.bytes.extend_from_slice(bytes);
        }
    }

    fn long_number(&mut self, number: u64) {
        pack::<16>(&mut self.bytes, |out| {
            out.number(number);
        });
    }
}

#[easy_ext::ext(PackerExt)]
pub(super) impl<const N: usize> Packer<'_, N> {
    /// Writes a number, which needs room for 9 bytes.
    #[inline(always)]
    fn number(&mut self, number: u64) -> &mut Self {
        if let Ok(byte @ ..TWO_BYTES) = u8::try_from(number) {
            return self.byte(byte);
        }
        let (tag, used) = match number {
            ..=0xffff => (TWO_BYTES, 2),
            0x1_0000..=0xffff_ffff => (FOUR_BYTES, 4),
            _ => (EIGHT_BYTES, 8),
        };
        self.byte(tag).prefix(number.to_le_bytes(), used)
    }

    #[inline(always)]
    fn length_of(&mut self, bytes: &[u8]) -> &mut Self {
        self.number(u64::try_from(bytes.len()).expect("a length fits 64 bits"))
    }
}

impl postcard::ser_flavors::Flavor for &mut Encoder {
    type Output = ();

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        match bytes {
            [byte] => self.bytes.push(*byte),
            _ => self.bytes.extend_from_slice(bytes),
        }
        Ok(())
    }

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.bytes.push(byte);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

impl<'a> Decoder<'a> {
    pub(super) fn new(rest: &'a [u8]) -> Self {
        Self { rest, section: None, ballot: Ballot::default(), has_failed: false }
    }

    /// Whether all input was read, and was well-formed.
    pub(super) fn is_finished(&self) -> bool {
        self.rest.is_empty() && !self.has_failed
    }

    /// Fails unless a condition holds. After a failure, every field reads as zero.
    #[inline(always)]
    pub(super) fn require(&mut self, holds: bool) {
        if !holds {
            (self.rest, self.has_failed) = (&[], true);
        }
    }

    #[inline(always)]
    pub(super) fn array<const N: usize>(&mut self) -> [u8; N] {
        let Some((bytes, rest)) = self.rest.split_first_chunk() else {
            self.require(false);
            return [0; N];
        };
        self.rest = rest;
        *bytes
    }

    #[inline(always)]
    pub(super) fn take<T: Field>(&mut self) -> T {
        T::take(self)
    }

    /// Counts down the elements that are `left` of a list. Returns whether to read another.
    #[inline(always)]
    pub(super) fn has_next(&self, left: &mut usize) -> bool {
        let has_next = *left > 0 && !self.has_failed;
        *left -= usize::from(has_next);
        has_next
    }

    pub(super) fn postcard<T: DeserializeOwned>(&mut self) -> Option<T> {
        let Ok((value, rest)) = postcard::take_from_bytes(self.rest) else {
            self.require(false);
            return None;
        };
        self.rest = rest;
        Some(value)
    }

    /// Reads a section from a copy, so that a vote does not keep the link's buffer alive.
    pub(super) fn section<T>(&mut self, take: impl FnOnce(&mut Decoder<'_>) -> T) -> T {
        let length = usize::try_from(u32::from_le_bytes(self.array())).unwrap_or(usize::MAX);
        let copy = Bytes::copy_from_slice(self.slice(length));
        let mut inner =
            Decoder { section: Some(&copy), ballot: self.ballot, ..Decoder::new(&copy) };
        let value = take(&mut inner);
        self.ballot = inner.ballot;
        self.require(inner.is_finished());
        value
    }

    #[inline(always)]
    fn slice(&mut self, length: usize) -> &'a [u8] {
        self.require(length <= self.rest.len());
        self.rest.split_off(..length).unwrap_or_default()
    }

    #[inline(always)]
    fn long_number(&mut self, tag: u8) -> u64 {
        match tag {
            TWO_BYTES => u16::from_le_bytes(self.array()).into(),
            FOUR_BYTES => u32::from_le_bytes(self.array()).into(),
            _ => u64::from_le_bytes(self.array()),
        }
    }
}

impl Field for u8 {
    #[inline(always)]
    fn put(&self, out: &mut Encoder) {
        out.bytes.push(*self);
    }

    #[inline(always)]
    fn take(input: &mut Decoder<'_>) -> Self {
        Self::from_le_bytes(input.array())
    }
}

impl Field for bool {
    #[inline(always)]
    fn put(&self, out: &mut Encoder) {
        out.put(&u8::from(*self));
    }

    #[inline(always)]
    fn take(input: &mut Decoder<'_>) -> Self {
        let byte: u8 = input.take();
        input.require(byte <= 1);
        byte == 1
    }
}

impl Field for u64 {
    #[inline(always)]
    fn put(&self, out: &mut Encoder) {
        match u8::try_from(*self) {
            Ok(byte @ ..TWO_BYTES) => out.bytes.push(byte),
            Ok(_) | Err(_) => out.long_number(*self),
        }
    }

    #[inline(always)]
    fn take(input: &mut Decoder<'_>) -> Self {
        let first: u8 = input.take();
        if first < TWO_BYTES { first.into() } else { input.long_number(first) }
    }
}

impl Field for usize {
    #[inline(always)]
    fn put(&self, out: &mut Encoder) {
        out.put(&u64::try_from(*self).expect("a length fits 64 bits"));
    }

    #[inline(always)]
    fn take(input: &mut Decoder<'_>) -> Self {
        Self::try_from(input.take::<u64>()).unwrap_or(Self::MAX)
    }
}

impl Field for u32 {
    #[inline(always)]
    fn put(&self, out: &mut Encoder) {
        out.put(&u64::from(*self));
    }

    #[inline(always)]
    fn take(input: &mut Decoder<'_>) -> Self {
        let number = Self::try_from(input.take::<u64>());
        input.require(number.is_ok());
        number.unwrap_or(0)
    }
}

impl Field for Bytes {
    #[inline(always)]
    fn put(&self, out: &mut Encoder) {
        out.put(&self.len()).raw(self);
    }

    #[inline(always)]
    fn take(input: &mut Decoder<'_>) -> Self {
        match (input.take(), input.section) {
            (0, _) => Self::new(),
            (length, Some(section)) => section.slice_ref(input.slice(length)),
            (length, None) => Self::copy_from_slice(input.slice(length)),
        }
    }
}

impl<T: Field> Field for Option<T> {
    #[inline(always)]
    fn put(&self, out: &mut Encoder) {
        out.put(&self.is_some());
        if let Some(value) = self {
            value.put(out);
        }
    }

    #[inline(always)]
    fn take(input: &mut Decoder<'_>) -> Self {
        if input.take() { Some(input.take()) } else { None }
    }
}

impl<T: Field> Field for Vec<T> {
    fn put(&self, out: &mut Encoder) {
        out.list(self);
    }

    #[inline(always)]
    fn take(input: &mut Decoder<'_>) -> Self {
        let mut count = input.take();
        let mut elements = Self::with_capacity(RESERVED_MAX.min(count));
        while input.has_next(&mut count) {
            elements.push(input.take());
        }
        elements
    }
}

impl<A: Array<Item: Field>> Field for SmallVec<A> {
    fn put(&self, out: &mut Encoder) {
        out.list(self.as_slice());
    }

    #[inline(always)]
    fn take(input: &mut Decoder<'_>) -> Self {
        let mut count = input.take();
        let mut elements = Self::with_capacity(RESERVED_MAX.min(count));
        while input.has_next(&mut count) {
            elements.push(input.take());
        }
        elements
    }
}

impl<T: Field> Field for Box<T> {
    fn put(&self, out: &mut Encoder) {
        T::put(self, out);
    }

    #[inline(always)]
    fn take(input: &mut Decoder<'_>) -> Self {
        Self::new(input.take())
    }
}

impl<T: Field> Field for Arc<T> {
    fn put(&self, out: &mut Encoder) {
        T::put(self, out);
    }

    #[inline(always)]
    fn take(input: &mut Decoder<'_>) -> Self {
        Self::new(input.take())
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn put(&self, out: &mut Encoder) {
        out.put(&self.0).put(&self.1);
    }

    #[inline(always)]
    fn take(input: &mut Decoder<'_>) -> Self {
        (input.take(), input.take())
    }
}

impl Field for NodeId {
    fn put(&self, out: &mut Encoder) {
        out.array(self.0);
    }

    #[inline(always)]
    fn take(input: &mut Decoder<'_>) -> Self {
        Self(input.array())
    }
}

/// The logs of one leader nearly always have the same ballot.
impl Field for Ballot {
    #[inline(always)]
    fn put(&self, out: &mut Encoder) {
        let is_new = *self != out.ballot;
        out.put(&is_new);
        if is_new {
            out.new_ballot(self);
        }
    }

    #[inline(always)]
    fn take(input: &mut Decoder<'_>) -> Self {
        if input.take() {
            let (epoch, round) = input.take();
            input.ballot = Self { epoch, round, node: input.take(), incarnation: input.take() };
        }
        input.ballot
    }
}
