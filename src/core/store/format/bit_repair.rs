//! Repairs one flipped bit in the last commit group.
//!
//! No later record proves that this group was synced, so damage in it passes for a torn tail, and
//! the group would be discarded although its writes and votes were acknowledged. But a torn write
//! lacks whole sectors, whereas a record whose checksum is off by exactly one bit is whole. The
//! checksum is linear, so the difference between the stored and the computed one names that bit.

use std::ops::Range;

use bytes::{Bytes, BytesMut};

use super::codec::{array_at, to_u64, to_usize};
use super::record::{HEADER_BYTES, Seed, checksum, verify};

/// CRC32C's polynomial, lowest term first.
const POLYNOMIAL: u32 = 0x82f6_3b78;
/// Where a record has its length. The checksum comes before it.
const LENGTH: Range<usize> = 4..8;
/// The unit in which disks write.
const SECTOR_BYTES: usize = 512;
/// The longest record that is repaired although one of its sectors is blank. The checksum of a torn
/// record names a bit by chance, once in 130,000 times at this length and more often in longer
/// ones.
const BLANK_RECORD_BYTES_MAX: usize = 4_096;

/// The segment with the record at `offset` repaired, and the offset of the byte that was wrong.
/// `None` if no single bit makes that record valid.
pub(in crate::store) fn repair(bytes: &Bytes, seed: Seed, offset: u64) -> Option<(Bytes, u64)> {
    let start = to_usize(offset);
    let rest = bytes.get(start..)?;
    let length = u32::from_le_bytes(array_at(rest, LENGTH.start)?);
    let in_length = (0..u32::BITS).map(|bit| (length ^ 1 << bit, Some(bit)));
    let (bit, record) =
        [(length, None)].into_iter().chain(in_length).find_map(|(length, bit)| {
            let record = rest.get(..to_usize(length.into()))?;
            if record.len() < HEADER_BYTES
                || !record.len().is_multiple_of(8)
                || may_be_torn(bytes, start, record.len())
            {
                return None;
            }
            let bit = match bit {
                Some(bit) => 8 * LENGTH.start + to_usize(bit.into()),
                None => flipped_bit(record, seed, offset)?,
            };
            let mut record = record.to_vec();
            record[bit / 8] ^= 1 << (bit % 8);
            verify(&record, seed, offset).map(|_| (bit, record))
        })?;
    let mut repaired = BytesMut::from(&bytes[..]);
    repaired[start..start + record.len()].copy_from_slice(&record);
    Some((repaired.freeze(), offset + to_u64(bit / 8)))
}

/// The bit that explains a wrong checksum, counted from the start of the record.
fn flipped_bit(record: &[u8], seed: Seed, offset: u64) -> Option<usize> {
    let syndrome = u32::from_le_bytes(array_at(record, 0)?) ^ checksum(record, seed, offset);
    if syndrome.is_power_of_two() {
        return Some(to_usize(syndrome.trailing_zeros().into()));
    }
    // The change that each bit makes to the checksum, from the last bit backwards.
    let shifted = |change: &u32| Some(change >> 1 ^ if change & 1 == 1 { POLYNOMIAL } else { 0 });
    let changes = std::iter::successors(Some(POLYNOMIAL), shifted);
    let mut bits = (8 * LENGTH.start..8 * record.len()).rev().zip(changes);
    bits.find(|(_, change)| *change == syndrome).map(|(bit, _)| bit)
}

/// Whether a long record has a sector that may never have been written.
fn may_be_torn(bytes: &[u8], start: usize, length: usize) -> bool {
    let sectors = start.div_ceil(SECTOR_BYTES)..(start + length).div_ceil(SECTOR_BYTES);
    let mut sectors = bytes.chunks(SECTOR_BYTES).take(sectors.end).skip(sectors.start);
    length > BLANK_RECORD_BYTES_MAX && sectors.any(|it| it.iter().all(|&byte| byte == 0))
}
