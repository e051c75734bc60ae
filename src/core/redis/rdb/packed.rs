//! The encodings in which Redis packs many small elements into one string.

use std::borrow::Cow;
use std::io::{self, Read};

use super::reader::{Reader, corrupt};

/// The last byte of a zipmap, a ziplist or a listpack.
const END: u8 = 0xff;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Packing {
    /// Hashes up to Redis 2.4.
    Zipmap,
    /// Up to Redis 6.
    Ziplist,
    /// From Redis 7 on, and in every stream.
    Listpack,
    /// Integers of one width.
    Intset,
}

/// The elements of a packed string that are still to be read. Integers are given as decimal text.
#[derive(Clone)]
pub(super) struct Packed<'a> {
    packing: Packing,
    rest: &'a [u8],
    /// The bytes of each integer of an intset.
    width: usize,
    /// Whether the next element of a zipmap is a value.
    is_value: bool,
}

type Element<'a> = Cow<'a, [u8]>;

/// Reads a packed string, and calls `read` until that has taken all its elements.
pub(super) fn unpack(
    reader: &mut Reader<impl Read>,
    packing: Packing,
    mut read: impl FnMut(&mut Packed<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let bytes = reader.string()?;
    if reader.has_skipped {
        return Ok(());
    }
    let mut packed = Packed::new(&bytes, packing).ok_or_else(invalid)?;
    while !packed.is_empty() {
        read(&mut packed)?;
    }
    Ok(())
}

impl<'a> Packed<'a> {
    fn new(bytes: &'a [u8], packing: Packing) -> Option<Self> {
        if packing == Packing::Zipmap {
            let rest = bytes.get(1..)?.strip_suffix(&[END])?;
            return Some(Self { packing, rest, width: 0, is_value: false });
        }
        let number =
            |at: usize| usize::try_from(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?)).ok();
        let first = number(0)?;
        let (rest, is_valid) = if packing == Packing::Intset {
            let rest = bytes.get(8..)?;
            (rest, [2, 4, 8].contains(&first) && number(4)?.checked_mul(first)? == rest.len())
        } else {
            let header_bytes = if packing == Packing::Ziplist { 10 } else { 6 };
            (bytes.get(header_bytes..)?.strip_suffix(&[END])?, first == bytes.len())
        };
        is_valid.then_some(Self { packing, rest, width: first, is_value: false })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(super) fn element(&mut self) -> io::Result<Element<'a>> {
        let element = match self.packing {
            Packing::Zipmap => self.of_zipmap(),
            Packing::Ziplist => self.of_ziplist(),
            Packing::Listpack => self.of_listpack(),
            Packing::Intset => self.signed(self.width),
        };
        element.ok_or_else(invalid)
    }

    pub(super) fn integer(&mut self) -> io::Result<i64> {
        let element = self.element()?;
        str::from_utf8(&element).ok().and_then(|text| text.parse().ok()).ok_or_else(invalid)
    }

    fn of_zipmap(&mut self) -> Option<Element<'a>> {
        let length = match self.byte()? {
            END => return None,
            0xfe => u32::from_le_bytes(self.array()?),
            length => length.into(),
        };
        // A value may be followed by unused bytes.
        let unused = if self.is_value { self.byte()? } else { 0 };
        self.is_value = !self.is_value;
        let element = self.text(length)?;
        self.text(unused.into()).map(|_| element)
    }

    fn of_ziplist(&mut self) -> Option<Element<'a>> {
        // An element begins with the length of its predecessor.
        if self.byte()? == 0xfe {
            self.array::<4>()?;
        }
        let first = self.byte()?;
        let length = match first {
            0..0x40 => first.into(),
            0x40..0x80 => u16::from_be_bytes([first & 0x3f, self.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.array()?),
            0xc0 => return self.signed(2),
            0xd0 => return self.signed(4),
            0xe0 => return self.signed(8),
            0xf0 => return self.signed(3),
            0xf1..0xfe => return Some(decimal(i64::from(first - 0xf1))),
            0xfe => return self.signed(1),
            _ => return None,
        };
        self.text(length)
    }

    fn of_listpack(&mut self) -> Option<Element<'a>> {
        let (before, first) = (self.rest.len(), self.byte()?);
        let element = match first {
            0..0x80 => decimal(first.into()),
            0x80..0xc0 => self.text(u32::from(first & 0x3f))?,
            // The shifts extend the sign of 13 bits.
            0xc0..0xe0 => decimal(((i16::from_be_bytes([first, self.byte()?]) << 3) >> 3).into()),
            0xe0..0xf0 => {
                let length = u16::from_be_bytes([first & 0x0f, self.byte()?]);
                self.text(length.into())?
            }
            0xf0 => {
                let length = u32::from_le_bytes(self.array()?);
                self.text(length)?
            }
            0xf1..=0xf3 => self.signed(usize::from(first - 0xef))?,
            0xf4 => self.signed(8)?,
            _ => return None,
        };
        // An element ends with its own length, seven bits to a byte. Some versions write a leading
        // zero where the length fills all its bits.
        let length_bytes = (before - self.rest.len()).ilog2() as usize / 7 + 1;
        let padding = usize::from(self.rest.first() == Some(&0));
        self.rest.split_off(..length_bytes + padding)?;
        Some(element)
    }

    /// A little-endian integer of up to eight bytes.
    fn signed(&mut self, width: usize) -> Option<Element<'a>> {
        let mut bytes = [0; 8];
        bytes[8 - width..].copy_from_slice(self.rest.split_off(..width)?);
        Some(decimal(i64::from_le_bytes(bytes) >> (64 - 8 * width)))
    }

    fn text(&mut self, length: u32) -> Option<Element<'a>> {
        self.rest.split_off(..usize::try_from(length).ok()?).map(Cow::Borrowed)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.rest.split_off(..N)?.try_into().ok()
    }

    fn byte(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }
}

fn decimal(number: i64) -> Element<'static> {
    Cow::Owned(number.to_string().into_bytes())
}

fn invalid() -> io::Error {
    corrupt("a packed collection is invalid")
}
