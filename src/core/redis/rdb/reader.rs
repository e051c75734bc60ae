//! The numbers and strings of the RDB format, with its checksum and its compression.
//!
//! No length in the input decides how much is allocated beyond [`VALUE_BYTES_CEILING`]: a longer
//! string is skipped.

use std::io::{self, Read};

use crate::limits::VALUE_BYTES_CEILING;

/// The Jones polynomial of Redis's CRC-64, with its bits reversed.
const POLYNOMIAL: u64 = 0x95ac_9329_ac4b_c9b5;
static CHECKSUMS: [u64; 256] = checksums();

/// A reader that keeps the checksum of what it has read.
pub struct Reader<R> {
    inner: R,
    checksum: u64,
    /// Bytes read.
    pub position: u64,
    /// Set when a string is skipped for its length.
    pub has_skipped: bool,
    /// The length of all strings so far, after decompression, and its bound.
    string_bytes: u64,
    string_bytes_max: u64,
}

/// What precedes a string.
enum Prefix {
    Length(u64),
    /// The number of an integer or compressed encoding.
    Encoding(u8),
}

impl<R: Read> Reader<R> {
    pub fn new(inner: R) -> Self {
        Self::bounded(inner, usize::MAX)
    }

    /// A reader that fails once its strings have more than so many bytes together.
    pub(super) fn bounded(inner: R, bytes_max: usize) -> Self {
        let (string_bytes, string_bytes_max) = (0, bytes_max as u64);
        Self { inner, checksum: 0, position: 0, has_skipped: false, string_bytes, string_bytes_max }
    }

    pub(super) fn string_bytes(&self) -> u64 {
        self.string_bytes
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.string_bytes > self.string_bytes_max
    }

    /// Reads the checksum of everything before it. Redis writes 0 if checksums are turned off.
    pub fn check_sum(&mut self) -> io::Result<()> {
        let computed = self.checksum;
        let stored = u64::from_le_bytes(self.array()?);
        if stored == 0 || stored == computed {
            Ok(())
        } else {
            Err(corrupt("the checksum is wrong"))
        }
    }

    pub fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    pub fn byte(&mut self) -> io::Result<u8> {
        self.array().map(|[byte]| byte)
    }

    /// A time in milliseconds since the Unix epoch.
    pub fn time_ms(&mut self) -> io::Result<i64> {
        self.array().map(i64::from_le_bytes)
    }

    /// A length, a count or another unsigned number.
    pub fn number(&mut self) -> io::Result<u64> {
        match self.prefix()? {
            Prefix::Length(number) => Ok(number),
            Prefix::Encoding(_) => Err(corrupt("a string stands in the place of a number")),
        }
    }

    pub fn skip_numbers(&mut self, count: usize) -> io::Result<()> {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    /// A string. One that is too long is returned empty, and sets `has_skipped`.
    pub fn string(&mut self) -> io::Result<Vec<u8>> {
        let number = match self.prefix()? {
            Prefix::Length(length) => return self.bytes(length),
            Prefix::Encoding(0) => i32::from(i8::from_le_bytes(self.array()?)),
            Prefix::Encoding(1) => i32::from(i16::from_le_bytes(self.array()?)),
            Prefix::Encoding(2) => i32::from_le_bytes(self.array()?),
            Prefix::Encoding(3) => return self.compressed(),
            Prefix::Encoding(_) => return Err(corrupt("a string has an unknown encoding")),
        };
        Ok(number.to_string().into_bytes())
    }

    pub fn bytes(&mut self, length: u64) -> io::Result<Vec<u8>> {
        let Some(length) = fitting(length) else { return self.skip(length) };
        self.charge(length)?;
        let mut bytes = vec![0; length];
        self.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    fn compressed(&mut self) -> io::Result<Vec<u8>> {
        let (packed_length, length) = (self.number()?, self.number()?);
        let Some(length) = fitting(packed_length).and(fitting(length)) else {
            return self.skip(packed_length);
        };
        let packed = self.bytes(packed_length)?;
        self.charge(length.saturating_sub(packed.len()))?;
        decompress(&packed, length).ok_or_else(|| corrupt("a compressed string is invalid"))
    }

    fn charge(&mut self, bytes: usize) -> io::Result<()> {
        self.string_bytes = self.string_bytes.saturating_add(bytes as u64);
        if self.is_exhausted() { Err(corrupt("the strings are too long")) } else { Ok(()) }
    }

    fn skip(&mut self, length: u64) -> io::Result<Vec<u8>> {
        self.has_skipped = true;
        if io::copy(&mut self.by_ref().take(length), &mut io::sink())? < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(Vec::new())
    }

    fn prefix(&mut self) -> io::Result<Prefix> {
        let first = self.byte()?;
        Ok(Prefix::Length(match first {
            0..0x40 => first.into(),
            0x40..0x80 => u16::from_be_bytes([first & 0x3f, self.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.array()?).into(),
            0x81 => u64::from_be_bytes(self.array()?),
            0x82..0xc0 => return Err(corrupt("a length has an unknown encoding")),
            0xc0.. => return Ok(Prefix::Encoding(first & 0x3f)),
        }))
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.checksum = checksum(self.checksum, &buffer[..count]);
        self.position += count as u64;
        Ok(count)
    }
}

/// Continues a checksum, which begins as 0.
pub(super) fn checksum(before: u64, bytes: &[u8]) -> u64 {
    let step =
        |sum: u64, byte: &u8| CHECKSUMS[usize::from(sum.to_le_bytes()[0] ^ byte)] ^ (sum >> 8);
    bytes.iter().fold(before, step)
}

/// The error for bytes that no Redis writes.
pub fn corrupt(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

fn fitting(length: u64) -> Option<usize> {
    usize::try_from(length).ok().filter(|&length| length <= VALUE_BYTES_CEILING)
}

/// Unpacks LZF: runs of literal bytes, and references to earlier output.
fn decompress(mut packed: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some(&control) = packed.split_off_first() {
        let (mut count, low) = (usize::from(control >> 5), usize::from(control & 0x1f));
        if count == 0 {
            bytes.extend_from_slice(packed.split_off(..=low)?);
        } else {
            if count == 7 {
                count += usize::from(*packed.split_off_first()?);
            }
            let distance = low * 256 + usize::from(*packed.split_off_first()?) + 1;
            let start = bytes.len().checked_sub(distance)?;
            // The reference may overlap the bytes that it produces.
            for index in start..start + count + 2 {
                bytes.push(bytes[index]);
            }
        }
        if bytes.len() > length {
            return None;
        }
    }
    (bytes.len() == length).then_some(bytes)
}

const fn checksums() -> [u64; 256] {
    let (mut table, mut byte) = ([0; 256], 0);
    while byte < table.len() {
        let (mut sum, mut bit) = (byte as u64, 0);
        while bit < 8 {
            sum = (sum >> 1) ^ ((sum & 1) * POLYNOMIAL);
            bit += 1;
        }
        table[byte] = sum;
        byte += 1;
    }
    table
}
