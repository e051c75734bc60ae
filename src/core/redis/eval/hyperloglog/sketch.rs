//! The registers of a HyperLogLog, and their two encodings in a string.
//!
//! The header is `HYLL`, the encoding, three unused bytes, and a little-endian count that is stale
//! if its top bit is set. The dense encoding has 6 bits for each register, starting from the low
//! bits of a byte. The sparse one is a sequence of runs, with lengths and ranks stored less one:
//!
//! | bits | run |
//! | --- | --- |
//! | `00llllll` | up to 64 empty registers |
//! | `01llllll llllllll` | up to 16,384 empty registers |
//! | `1rrrrrll` | up to 4 registers of one rank, which is at most 32 |

use bytes::Bytes;

use super::estimate::estimate;
use crate::redis::Refusal;

const INDEX_BITS: u8 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
/// The rank of a hash that has no set bit besides its index.
pub(super) const RANK_MAX: u8 = 64 - INDEX_BITS + 1;

const HEADER_BYTES: usize = 16;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS * 6 / 8;
/// The default of `hll-sparse-max-bytes` in Redis.
const SPARSE_BYTES_MAX: usize = 3_000;
const SPARSE_RANK_MAX: u8 = 32;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Sketch {
    /// For each index, the highest rank of an element with that index; 0 if there is none.
    registers: Vec<u8>,
    /// A dense sketch never becomes sparse again.
    is_dense: bool,
}

/// A string with the header of a sketch.
#[derive(Debug)]
pub(super) struct Encoded {
    is_dense: bool,
    /// Negative if it is stale.
    cached_count: i64,
    body: Bytes,
}

impl Sketch {
    pub(super) fn new() -> Self {
        Self { registers: vec![0; REGISTERS], is_dense: false }
    }

    /// Returns whether a register has changed.
    pub(super) fn add(&mut self, element: &[u8]) -> bool {
        let hash = murmur64a(element);
        let index = usize::try_from(hash % REGISTERS as u64).expect("it is below a length");
        let rank = u8::try_from((hash >> INDEX_BITS).trailing_zeros() + 1).expect("it is small");
        let old = self.registers[index];
        self.registers[index] = old.max(rank.min(RANK_MAX));
        self.registers[index] != old
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.is_dense |= other.is_dense;
        for (own, &other) in self.registers.iter_mut().zip(&other.registers) {
            *own = other.max(*own);
        }
    }

    pub(super) fn count(&self) -> i64 {
        estimate(&self.registers)
    }

    pub(super) fn encode(&self) -> Bytes {
        let sparse = if self.is_dense { None } else { self.encode_sparse() };
        sparse.unwrap_or_else(|| self.encode_dense()).into()
    }

    /// `None` if a rank is too high or the string too long.
    fn encode_sparse(&self) -> Option<Vec<u8>> {
        let mut value = header(SPARSE);
        let less_one = |run: &[u8]| u16::try_from(run.len() - 1).expect("it is below REGISTERS");
        for run in self.registers.chunk_by(u8::eq) {
            match (run[0], less_one(run).to_be_bytes()) {
                (0, [0, length @ ..64]) => value.push(length),
                (0, [high, low]) => value.extend([0x40 | high, low]),
                (rank @ ..=SPARSE_RANK_MAX, _) => value.extend(
                    run.chunks(4).map(|it| 0x80 | (rank - 1) << 2 | less_one(it).to_be_bytes()[1]),
                ),
                _ => return None,
            }
        }
        (value.len() <= SPARSE_BYTES_MAX).then_some(value)
    }

    fn encode_dense(&self) -> Vec<u8> {
        let mut value = header(DENSE);
        value.reserve_exact(DENSE_BYTES - HEADER_BYTES);
        for &[a, b, c, d] in self.registers.as_chunks().0 {
            value.extend([a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2]);
        }
        value
    }
}

impl Encoded {
    pub(super) fn new(mut value: Bytes) -> Result<Self, Refusal> {
        let (is_dense, count) = match value.first_chunk::<HEADER_BYTES>() {
            Some(&[b'H', b'Y', b'L', b'L', encoding, _, _, _, ref count @ ..])
                if encoding == SPARSE || encoding == DENSE && value.len() == DENSE_BYTES =>
            {
                (encoding == DENSE, i64::from_le_bytes(*count))
            }
            _ => {
                let line = "WRONGTYPE Key is not a valid HyperLogLog string value.";
                return Err(Refusal::Text(line.to_owned()));
            }
        };
        Ok(Self { is_dense, cached_count: count, body: value.split_off(HEADER_BYTES) })
    }

    pub(super) fn count(&self) -> Result<i64, Refusal> {
        Ok(if self.cached_count < 0 { self.decode()?.count() } else { self.cached_count })
    }

    pub(super) fn decode(&self) -> Result<Sketch, Refusal> {
        let registers =
            if self.is_dense { Some(decode_dense(&self.body)) } else { decode_sparse(&self.body) };
        let corrupt = || Refusal::Text(String::from("INVALIDOBJ Corrupted HLL object detected"));
        Ok(Sketch { registers: registers.ok_or_else(corrupt)?, is_dense: self.is_dense })
    }
}

fn header(encoding: u8) -> Vec<u8> {
    [&b"HYLL"[..], &[encoding, 0, 0, 0], &i64::MIN.to_le_bytes()].concat()
}

fn decode_dense(body: &[u8]) -> Vec<u8> {
    let four =
        |&[a, b, c]: &[u8; 3]| [a & 63, a >> 6 | (b & 15) << 2, b >> 4 | (c & 3) << 4, c >> 2];
    body.as_chunks().0.iter().map(four).collect::<Vec<_>>().into_flattened()
}

/// `None` unless the runs cover exactly the registers.
fn decode_sparse(body: &[u8]) -> Option<Vec<u8>> {
    let (mut registers, mut end, mut bytes) = (vec![0; REGISTERS], 0, body.iter());
    while let Some(&byte) = bytes.next() {
        let (rank, less_one) = match byte {
            ..0x40 => (0, byte.into()),
            0x40..0x80 => (0, u16::from_be_bytes([byte & 63, *bytes.next()?])),
            0x80.. => ((byte >> 2 & 31) + 1, (byte & 3).into()),
        };
        let run = end..end + usize::from(less_one) + 1;
        end = run.end;
        registers.get_mut(run)?.fill(rank);
    }
    (end == REGISTERS).then_some(registers)
}

/// Austin Appleby's `MurmurHash64A`, on little-endian words and with the seed of Redis.
fn murmur64a(bytes: &[u8]) -> u64 {
    const SEED: u64 = 0xadc8_3b19;
    let multiply = |word: u64| word.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let shift = |word: u64| word ^ word >> 47;
    let (words, rest) = bytes.as_chunks();
    let mut hash = SEED ^ multiply(bytes.len() as u64);
    for &word in words {
        hash = multiply(hash ^ multiply(shift(multiply(u64::from_le_bytes(word)))));
    }
    if !rest.is_empty() {
        hash = multiply(hash ^ rest.iter().rfold(0, |word, &byte| word << 8 | u64::from(byte)));
    }
    shift(multiply(shift(hash)))
}
