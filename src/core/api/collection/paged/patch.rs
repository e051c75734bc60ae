//! Stores the latest changes of a page in a small record beside it, so that the page need not be
//! written whole each time.
//!
//! A patch is the CRC32C of the stored page, followed by splices that apply in order. A splice is
//! an offset, the number of bytes to remove there, and the bytes to insert. Each write extends the
//! patch, until it is cheaper to write the page whole and delete its patch.
//!
//! A patch is an ordinary record, so neither the store nor anti-entropy needs deltas. The price is
//! that reading a page takes two lookups.

use bytes::Bytes;

use super::page::resize_range;
use super::{Miss, PageId, RecordSource, StoredPage};
use crate::api::collection::{put_part, take_part, take_varint};
use crate::encoding::put_varint;

/// Set in the number of a patch, which is otherwise that of its page.
const PATCH_BIT: u64 = 1 << 62;
/// Differences that are this close share a splice.
const GAP_BYTES: usize = 4;

/// A page as it was read.
#[derive(Clone, Debug)]
pub struct Patched {
    pub page: Bytes,
    /// The patch that was applied to it; empty if there was none.
    pub(crate) patch: Bytes,
}

impl PageId {
    /// The record that may hold the patch of this page.
    pub fn patch(self) -> Option<Self> {
        (self.number < PATCH_BIT).then_some(Self { number: self.number | PATCH_BIT, ..self })
    }
}

impl Patched {
    /// A patch of another version of the page is ignored. The page's parent then shows the damage.
    pub fn new(stored: Bytes, patch: Option<Bytes>) -> Self {
        let patched = patch.and_then(|patch| Some(Self { page: apply(&stored, &patch)?, patch }));
        patched.unwrap_or(Self { page: stored, patch: Bytes::new() })
    }

    /// Reads both records of a page. If they are cold, both are asked for at once.
    pub(crate) fn read(records: &mut RecordSource<'_>, id: PageId) -> Result<Option<Self>, Miss> {
        let stored = records(id);
        let patch = id.patch().filter(|_| stored != Ok(None)).map_or(Ok(None), records)?;
        Ok(stored?.map(|stored| Self::new(stored, patch)))
    }
}

/// Reads a page from its records, and decodes it.
pub(crate) fn read_page(
    records: &mut RecordSource<'_>,
    id: PageId,
) -> Result<Option<StoredPage>, Miss> {
    Ok(Patched::read(records, id)?.map(|read| StoredPage::decode(id, read.page)))
}

/// Extends the patch that gave the page `old`, so that it gives `new`. Returns `None` if the page
/// should be written whole.
pub(crate) fn next_patch(old_patch: &[u8], old: &[u8], new: &[u8]) -> Option<Bytes> {
    let mut patch = Vec::with_capacity(old_patch.len() + 128);
    patch.extend_from_slice(old_patch);
    if patch.is_empty() {
        patch.extend(checksum(old));
    }
    put_splices(&mut patch, old, new);
    // With changes of c bytes to a page of p, a limit of sqrt(2 p c) writes the fewest bytes.
    let limit = (2 * new.len()).saturating_mul(patch.len() - old_patch.len()).isqrt();
    (patch.len() <= limit.min(new.len() / 2)).then(|| patch.into())
}

fn checksum(stored: &[u8]) -> [u8; 4] {
    crc32c::crc32c(stored).to_le_bytes()
}

fn apply(stored: &[u8], patch: &[u8]) -> Option<Bytes> {
    let mut rest = patch.strip_prefix(&checksum(stored))?;
    let mut page = Vec::with_capacity(stored.len() + patch.len());
    page.extend_from_slice(stored);
    while !rest.is_empty() {
        let start = take_number(&mut rest)?;
        let end = start.checked_add(take_number(&mut rest)?)?;
        let bytes = take_part(&mut rest).filter(|_| end <= page.len())?;
        let new_end = start + bytes.len();
        resize_range(&mut page, end, new_end);
        page[start..new_end].copy_from_slice(bytes);
    }
    Some(page.into())
}

fn take_number(rest: &mut &[u8]) -> Option<usize> {
    usize::try_from(u32::try_from(take_varint(rest)?).ok()?).ok()
}

/// The splices are short for changes in place, followed by at most one insertion or removal.
fn put_splices(patch: &mut Vec<u8>, old: &[u8], new: &[u8]) {
    let mut splice = |start: usize, removed: usize, bytes: &[u8]| {
        put_varint(patch, start as u64);
        put_varint(patch, removed as u64);
        put_part(patch, bytes);
    };
    let suffix = common_suffix(old, new);
    let (old, new) = (&old[..old.len() - suffix], &new[..new.len() - suffix]);
    let (shorter, mut start) = (old.len().min(new.len()), common_prefix(old, new));
    while start < shorter {
        let end = next_gap(&old[..shorter], &new[..shorter], start);
        splice(start, end - start, &new[start..end]);
        start = end + common_prefix(&old[end..], &new[end..]);
    }
    if old.len() != new.len() {
        splice(shorter, old.len() - shorter, &new[shorter..]);
    }
}

/// Where the next [`GAP_BYTES`] equal bytes start, or else the common length of the two.
fn next_gap(old: &[u8], new: &[u8], mut start: usize) -> usize {
    while let (Some(&left), Some(&right)) =
        (old[start..].first_chunk::<GAP_BYTES>(), new[start..].first_chunk())
    {
        let difference = u32::from_le_bytes(left) ^ u32::from_le_bytes(right);
        let Some(highest_bit) = difference.checked_ilog2() else { return start };
        start += highest_bit as usize / 8 + 1;
    }
    old.len()
}

/// Most runs of equal bytes are either a few bytes or a large part of the page.
fn common_prefix(left: &[u8], right: &[u8]) -> usize {
    fn skip<const N: usize>(left: &[u8], right: &[u8], equal: usize) -> usize {
        let [left, right] = [left, right].map(|it| it[equal..].as_chunks::<N>().0);
        equal + N * count_equal(left.iter().zip(right))
    }
    let equal = if left.first_chunk::<16>() == right.first_chunk() {
        skip::<128>(left, right, 0)
    } else {
        0
    };
    skip::<1>(left, right, skip::<8>(left, right, equal))
}

fn common_suffix(left: &[u8], right: &[u8]) -> usize {
    fn skip<const N: usize>(left: &[u8], right: &[u8], equal: usize) -> usize {
        let [left, right] = [left, right].map(|it| it[..it.len() - equal].as_rchunks::<N>().1);
        equal + N * count_equal(left.iter().rev().zip(right.iter().rev()))
    }
    skip::<1>(left, right, skip::<8>(left, right, skip::<128>(left, right, 0)))
}

fn count_equal<T: PartialEq>(pairs: impl Iterator<Item = (T, T)>) -> usize {
    pairs.take_while(|(left, right)| left == right).count()
}

#[cfg(test)]
mod tests {
    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn small_changes_read_back_and_write_a_fraction_of_their_page() {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut page: Vec<u8> = (0..2_000).map(|_| random.random_range(0..4)).collect();
        let (mut stored, mut patch, mut written, mut whole) = (page.clone(), None, 0, 0);
        for _ in 0..2_000 {
            let read = Patched::new(stored.clone().into(), patch);
            assert_eq!(read.page, page);
            let start = random.random_range(0..=page.len());
            let end = page.len().min(start + random.random_range(0..20));
            page.splice(start..end, vec![random.random_range(0..4); random.random_range(0..20)]);
            page[1] = page[1].wrapping_add(1);
            patch = next_patch(&read.patch, &read.page, &page);
            written += patch.as_ref().map_or(page.len(), Bytes::len);
            whole += page.len();
            if patch.is_none() {
                stored.clone_from(&page);
            }
        }
        assert!(5 * written < whole, "{written} of {whole} bytes");
    }

    #[test]
    fn the_stored_form_is_fixed_and_applies_only_to_its_own_page() {
        let patch = Bytes::from_static(b"\x83\x92\x06\xe3\x01\x02\x01x\x08\x00\x02yz");
        assert_eq!(Patched::new("123456789".into(), Some(patch.clone())).page, "1x456789yz");
        assert_eq!(Patched::new("023456789".into(), Some(patch)).page, "023456789");
    }
}
