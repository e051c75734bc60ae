//! One node of a tree: a sequence of cells, which is searched and changed in its stored form.
//!
//! A cell is a key and a value, each with a varint length. In a leaf it is a pair of the
//! collection. In an inner page its value is a [`Child`], and its key is above all keys of earlier
//! children and not above any of this one. The key of the first cell is never compared.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::{Buf, Bytes};

use super::Cell;
use super::buffer::{Buffer, SMALL_PAGE_BYTES_MAX};
use crate::api::collection::{Pair, part_bytes, put_part, take_part};

/// The width of the numbers in a [`Child`], except its version.
const NUMBER_BYTES: usize = 6;
const CHILD_BYTES: usize = 3 * NUMBER_BYTES + size_of::<u32>();
/// The level and the version, which precede the cells of a stored page.
const HEADER_BYTES: usize = 1 + size_of::<u32>();
/// The room for new cells in a copy of a page.
const SPARE_CELLS: usize = 8;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Page {
    /// 0 for a leaf, and otherwise one more than its children have.
    pub(super) level: u8,
    cells: Buffer,
    /// Where each cell ends.
    ends: Vec<u32>,
    /// The pairs in the leaves below it, and their bytes.
    total: (usize, usize),
}

/// What an inner page knows about a child.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Child {
    pub(super) number: u64,
    pub(super) version: u32,
    pub(super) pairs: usize,
    pub(super) bytes: usize,
}

/// Where a tree grows. A split at an end leaves the other pages full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Growth {
    Front,
    Middle,
    Back,
}

impl Page {
    /// Takes up to `count` cells from the start of `rest`, as far as they are well formed.
    pub(super) fn parse(level: u8, rest: &mut Bytes, count: usize) -> Self {
        let (mut page, mut unread) = (Self { level, ..Self::default() }, &rest[..]);
        page.ends.reserve(count.min(rest.len().min(SMALL_PAGE_BYTES_MAX) / 16));
        while page.ends.len() < count
            && let Some((_, value)) = take_part(&mut unread).zip(take_part(&mut unread))
            && (level == 0 || value.len() == CHILD_BYTES)
        {
            page.ends.push(offset(rest.len() - unread.len()));
        }
        page.cells = Buffer::Shared(rest.split_to(page.start(page.len())));
        page.total = page.weight(0..page.len());
        page
    }

    /// Reads a stored page, and returns it with its version.
    pub(super) fn decode(mut stored: Bytes) -> Option<(Self, u32)> {
        let (level, version) = (stored.try_get_u8().ok()?, stored.try_get_u32_le().ok()?);
        let page = Self::parse(level, &mut stored, usize::MAX);
        stored.is_empty().then_some((page, version))
    }

    /// Appends the stored form.
    pub(super) fn encode(&self, version: u32, out: &mut Vec<u8>) {
        out.push(self.level);
        out.extend_from_slice(&version.to_le_bytes());
        out.extend_from_slice(&self.cells);
    }

    pub(super) fn stored_bytes(&self) -> usize {
        HEADER_BYTES + self.bytes()
    }

    /// Gives up its own cells for those of its stored form, which ends at `end` in `stored`.
    pub(super) fn share(&mut self, stored: &Bytes, end: usize) {
        self.cells = Buffer::Shared(stored.slice(end - self.bytes()..end));
    }

    /// The memory that it takes besides its cells.
    pub(super) fn index_bytes(&self) -> usize {
        size_of::<Self>() + self.ends.capacity() * size_of::<u32>()
    }

    /// The number of its cells.
    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    /// The bytes of its cells.
    pub(super) fn bytes(&self) -> usize {
        self.cells.len()
    }

    pub(super) fn pairs(&self) -> usize {
        self.total.0
    }

    /// What its parent says about it.
    pub(super) fn as_child(&self, number: u64, version: u32) -> Child {
        Child { number, version, pairs: self.total.0, bytes: self.total.1 }
    }

    /// The stored form of these cells.
    pub(super) fn cells(&self, indexes: Range<usize>) -> &[u8] {
        &self.cells[self.start(indexes.start)..self.start(indexes.end)]
    }

    #[inline]
    pub(super) fn key(&self, index: usize) -> &[u8] {
        next_part(&mut &self.cells[self.start(index)..])
    }

    pub(super) fn value(&self, index: usize) -> Bytes {
        let rest = &mut &self.cells[self.start(index)..];
        next_part(rest);
        self.cells.extract(next_part(rest))
    }

    pub(super) fn pair(&self, index: usize) -> Pair {
        (self.cells.extract(self.key(index)), self.value(index))
    }

    /// Appends the pairs of these cells. Small ones share one copy.
    pub(super) fn append_pairs(&self, indexes: Range<usize>, pairs: &mut Vec<Pair>) {
        let cells = self.cells(indexes.clone());
        if indexes.len() < 2 || cells.len() > SMALL_PAGE_BYTES_MAX {
            return pairs.extend(indexes.map(|index| self.pair(index)));
        }
        let copy = Bytes::copy_from_slice(cells);
        let rest = &mut &copy[..];
        let mut next = || match next_part(rest) {
            [] => Bytes::new(),
            part => copy.slice_ref(part),
        };
        pairs.extend(indexes.map(|_| (next(), next())));
    }

    #[inline]
    pub(super) fn child(&self, index: usize) -> Child {
        let cells = &self.cells[..self.ends[index] as usize];
        Child::decode(cells.last_chunk().expect("the cell was parsed"))
    }

    pub(super) fn children(&self) -> impl Iterator<Item = Child> {
        (0..if self.level == 0 { 0 } else { self.len() }).map(|index| self.child(index))
    }

    /// In a leaf, the first cell whose key is not below `key`. Otherwise the child for that key.
    pub(super) fn search(&self, key: &[u8]) -> usize {
        let (cells, is_inner): (&[u8], _) = (&self.cells, self.level > 0);
        let (mut low, mut high) = (usize::from(is_inner), self.len());
        while low < high {
            let middle = low.midpoint(high);
            match compare(next_part(&mut &cells[self.start(middle)..]), key) {
                Ordering::Less => low = middle + 1,
                Ordering::Equal if is_inner => low = middle + 1,
                Ordering::Equal | Ordering::Greater => high = middle,
            }
        }
        low - usize::from(is_inner)
    }

    /// The child that holds the pair with this rank, or else the last one, and the rank within it.
    pub(super) fn locate(&self, mut rank: usize) -> (usize, usize) {
        if rank >= self.pairs() / 2 {
            let mut before = self.pairs();
            for index in (0..self.len()).rev() {
                before = before.saturating_sub(self.child(index).pairs);
                if let Some(within) = rank.checked_sub(before) {
                    return (index, within);
                }
            }
        }
        let mut index = 0;
        while let Some(rest) = rank.checked_sub(self.child(index).pairs) {
            (index, rank) = (index + 1, rest);
        }
        (index, rank)
    }

    /// The pairs below these cells, and their bytes.
    pub(super) fn weight(&self, indexes: Range<usize>) -> (usize, usize) {
        if self.level == 0 {
            return (indexes.len(), self.cells(indexes).len());
        }
        let children = indexes.map(|index| self.child(index));
        children.fold((0, 0), |(pairs, bytes), child| {
            (pairs.saturating_add(child.pairs), bytes.saturating_add(child.bytes))
        })
    }

    /// Replaces some cells by one, or removes them.
    pub(super) fn splice(&mut self, indexes: Range<usize>, cell: Option<Cell<'_>>) {
        let (start, end) = (self.start(indexes.start), self.start(indexes.end));
        let new_end = start + cell.map_or(0, |(key, value)| part_bytes(key) + part_bytes(value));
        let removed = (self.level > 0).then(|| self.weight(indexes.clone()));
        self.cells.edit(|cells| {
            resize_range(cells, end, new_end);
            if let Some((key, value)) = cell {
                let mut gap = &mut cells[start..new_end];
                put_part(&mut gap, key);
                put_part(&mut gap, value);
            }
        });
        let shift = offset(new_end).wrapping_sub(offset(end));
        if shift != 0 {
            self.ends[indexes.end..].iter_mut().for_each(|it| *it = it.wrapping_add(shift));
        }
        let added = indexes.start..indexes.start + usize::from(cell.is_some());
        resize_range(&mut self.ends, indexes.end, added.end);
        self.ends[added.clone()].fill(offset(new_end));
        self.total = removed.map_or((self.len(), self.bytes()), |old| {
            let new = self.weight(added);
            (self.total.0 - old.0 + new.0, self.total.1 - old.1 + new.1)
        });
    }

    pub(super) fn insert_child(&mut self, index: usize, separator: &[u8], child: Child) {
        self.splice(index..index, Some((separator, &child.encode())));
    }

    pub(super) fn set_child(&mut self, index: usize, child: Child) {
        let (old, end) = (self.child(index), self.ends[index] as usize);
        self.cells.edit(|cells| cells[end - CHILD_BYTES..end].copy_from_slice(&child.encode()));
        self.total =
            (self.total.0 - old.pairs + child.pairs, self.total.1 - old.bytes + child.bytes);
    }

    /// Cuts off what exceeds `bytes_max`, and returns it as further pages with their separators.
    /// A page may stay larger, because a leaf keeps one cell and an inner page two.
    pub(super) fn split(&mut self, bytes_max: usize, growth: Growth) -> Vec<(Bytes, Self)> {
        let (length, cells_min) = (self.len(), if self.level == 0 { 1 } else { 2 });
        let (mut starts, mut start) = (Vec::new(), 0);
        while self.bytes() - self.start(start) > bytes_max {
            let wanted = match growth {
                Growth::Front if start == 0 => 0,
                Growth::Middle => bytes_max.min((self.bytes() - self.start(start)) / 2),
                Growth::Front | Growth::Back => bytes_max,
            };
            let fitting =
                self.ends.partition_point(|&end| end as usize <= self.start(start) + wanted);
            start = fitting.min(length.saturating_sub(cells_min)).max(start + cells_min);
            if start + cells_min > length {
                break;
            }
            starts.push(start);
        }
        let Some(&first) = starts.first() else { return Vec::new() };
        let ends = starts.iter().skip(1).chain([&length]);
        let rest =
            starts.iter().zip(ends).map(|(&at, &end)| (self.separator(at), self.copy(at..end)));
        let rest = rest.collect();
        *self = self.copy(0..first);
        rest
    }

    fn copy(&self, indexes: Range<usize>) -> Self {
        Self::parse(self.level, &mut Bytes::copy_from_slice(self.cells(indexes)), usize::MAX)
    }

    /// The shortest key that parts the cell at `index` from the one before it.
    fn separator(&self, index: usize) -> Bytes {
        let (before, key) = (self.key(index - 1), self.key(index));
        let common = before.iter().zip(key).take_while(|(left, right)| left == right).count();
        let length = if self.level == 0 { key.len().min(common + 1) } else { key.len() };
        Bytes::copy_from_slice(&key[..length])
    }

    #[inline]
    fn start(&self, index: usize) -> usize {
        index.checked_sub(1).map_or(0, |before| self.ends[before] as usize)
    }
}

impl Clone for Page {
    fn clone(&self) -> Self {
        let mut ends = Vec::with_capacity(self.len() + SPARE_CELLS);
        ends.extend_from_slice(&self.ends);
        Self { level: self.level, cells: self.cells.clone(), ends, total: self.total }
    }
}

impl Child {
    /// Where each field is stored.
    const NUMBER: Range<usize> = 0..NUMBER_BYTES;
    const VERSION: Range<usize> = NUMBER_BYTES..NUMBER_BYTES + size_of::<u32>();
    const PAIRS: Range<usize> = Self::VERSION.end..Self::VERSION.end + NUMBER_BYTES;
    const BYTES: Range<usize> = Self::PAIRS.end..CHILD_BYTES;

    #[inline]
    fn decode(stored: &[u8; CHILD_BYTES]) -> Self {
        let number = |field: &[u8]| {
            let mut bytes = [0; 8];
            bytes[..NUMBER_BYTES].copy_from_slice(field);
            u64::from_le_bytes(bytes)
        };
        let version = stored[Self::VERSION].try_into().expect("the field has this width");
        Self {
            number: number(&stored[Self::NUMBER]),
            version: u32::from_le_bytes(version),
            pairs: usize::try_from(number(&stored[Self::PAIRS])).unwrap_or(0),
            bytes: usize::try_from(number(&stored[Self::BYTES])).unwrap_or(0),
        }
    }

    #[inline]
    fn encode(self) -> [u8; CHILD_BYTES] {
        let mut stored = [0; CHILD_BYTES];
        stored[Self::NUMBER].copy_from_slice(&self.number.to_le_bytes()[..NUMBER_BYTES]);
        stored[Self::VERSION].copy_from_slice(&self.version.to_le_bytes());
        stored[Self::PAIRS].copy_from_slice(&(self.pairs as u64).to_le_bytes()[..NUMBER_BYTES]);
        stored[Self::BYTES].copy_from_slice(&(self.bytes as u64).to_le_bytes()[..NUMBER_BYTES]);
        stored
    }
}

/// Moves the items from `end` on so that they start at `new_end`. The caller fills any gap.
#[inline]
pub(super) fn resize_range<T: Copy + Default>(items: &mut Vec<T>, end: usize, new_end: usize) {
    if new_end != end {
        let (length, new_length) = (items.len(), items.len() - end + new_end);
        items.resize(length.max(new_length), T::default());
        items.copy_within(end..length, new_end);
        items.truncate(new_length);
    }
}

/// Most keys differ in their first eight bytes, which can be compared without a call.
#[inline]
fn compare(left: &[u8], right: &[u8]) -> Ordering {
    let prefix = |key: &[u8]| key.first_chunk().map(|&bytes| u64::from_be_bytes(bytes));
    match (prefix(left), prefix(right)) {
        (Some(left), Some(right)) if left != right => left.cmp(&right),
        _ => left.cmp(right),
    }
}

#[inline]
fn next_part<'a>(rest: &mut &'a [u8]) -> &'a [u8] {
    take_part(rest).expect("the cell was parsed")
}

#[inline]
fn offset(position: usize) -> u32 {
    u32::try_from(position).expect("a page holds only a few values of the largest size")
}
