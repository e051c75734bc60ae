//! One node of a tree: a sequence of cells, which is searched and changed in its stored form.
//!
//! A cell is a key and a value, each with a varint length. In a leaf it is a pair of the
//! collection. In an inner page its value is a [`Child`], and its key is above all keys of earlier
//! children and not above any of this one. The key of the first cell is never compared.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::api::collection::{Pair, part_bytes, put_part, take_part};

/// The width of the numbers in a [`Child`], except its version.
const NUMBER_BYTES: usize = 6;
const CHILD_BYTES: usize = 3 * NUMBER_BYTES + size_of::<u32>();
/// A part of up to this many bytes is copied out of its page, so that it does not keep that alive.
const COPIED_BYTES_MAX: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Page {
    /// 0 for a leaf, and otherwise one more than its children have.
    pub(super) level: u8,
    cells: Bytes,
    /// Where each cell ends.
    ends: Vec<usize>,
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
        while page.ends.len() < count
            && let Some((_, value)) = take_part(&mut unread).zip(take_part(&mut unread))
            && (level == 0 || value.len() == CHILD_BYTES)
        {
            page.ends.push(rest.len() - unread.len());
        }
        page.cells = rest.split_to(page.start(page.len()));
        page.total = page.weight(0..page.len());
        page
    }

    /// Reads a stored page, and returns it with its version.
    pub(super) fn decode(mut stored: Bytes) -> Option<(Self, u32)> {
        let (level, version) = (stored.try_get_u8().ok()?, stored.try_get_u32_le().ok()?);
        let page = Self::parse(level, &mut stored, usize::MAX);
        stored.is_empty().then_some((page, version))
    }

    pub(super) fn encode(&self, version: u32) -> Bytes {
        [&[self.level][..], &version.to_le_bytes(), &self.cells].concat().into()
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

    pub(super) fn key(&self, index: usize) -> &[u8] {
        take_part(&mut &self.cells[self.start(index)..]).expect("the cell was parsed")
    }

    pub(super) fn pair(&self, index: usize) -> Pair {
        let rest = &mut &self.cells[self.start(index)..];
        let mut next = || match take_part(rest).expect("the cell was parsed") {
            part if part.len() <= COPIED_BYTES_MAX => Bytes::copy_from_slice(part),
            part => self.cells.slice_ref(part),
        };
        (next(), next())
    }

    pub(super) fn child(&self, index: usize) -> Child {
        let mut value = &self.cells[self.ends[index] - CHILD_BYTES..];
        let (number, version) = (value.get_uint_le(NUMBER_BYTES), value.get_u32_le());
        let mut size = || usize::try_from(value.get_uint_le(NUMBER_BYTES)).unwrap_or(0);
        Child { number, version, pairs: size(), bytes: size() }
    }

    pub(super) fn children(&self) -> impl Iterator<Item = Child> {
        (0..if self.level == 0 { 0 } else { self.len() }).map(|index| self.child(index))
    }

    /// In a leaf, the first cell whose key is not below `key`. Otherwise the child for that key.
    pub(super) fn search(&self, key: &[u8]) -> usize {
        let is_inner = self.level > 0;
        let (mut low, mut high) = (usize::from(is_inner), self.len());
        while low < high {
            let middle = low.midpoint(high);
            let is_before = if is_inner { self.key(middle) <= key } else { self.key(middle) < key };
            (low, high) = if is_before { (middle + 1, high) } else { (low, middle) };
        }
        low - usize::from(is_inner)
    }

    /// The child that holds the pair with this rank, or else the last one, and the rank within it.
    pub(super) fn locate(&self, mut rank: usize) -> (usize, usize) {
        let last = self.len() - 1;
        if let Some(within) = rank.checked_sub(self.pairs() - self.child(last).pairs) {
            return (last, within);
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
    pub(super) fn splice(&mut self, indexes: Range<usize>, cell: Option<(&[u8], &[u8])>) {
        let (start, end) = (self.start(indexes.start), self.start(indexes.end));
        let new_end = start + cell.map_or(0, |(key, value)| part_bytes(key) + part_bytes(value));
        let (old, length) = (self.weight(indexes.clone()), self.cells.len());
        let mut cells = BytesMut::from(std::mem::take(&mut self.cells));
        cells.resize(length.max(length - end + new_end), 0);
        cells.copy_within(end..length, new_end);
        cells.truncate(length - end + new_end);
        if let Some((key, value)) = cell {
            let mut gap = &mut cells[start..new_end];
            put_part(&mut gap, key);
            put_part(&mut gap, value);
        }
        self.cells = cells.freeze();
        self.ends[indexes.end..].iter_mut().for_each(|later| *later = *later - end + new_end);
        self.ends.splice(indexes.clone(), cell.map(|_| new_end));
        let new = self.weight(indexes.start..indexes.start + usize::from(cell.is_some()));
        self.total = (self.total.0 - old.0 + new.0, self.total.1 - old.1 + new.1);
    }

    pub(super) fn insert_child(&mut self, index: usize, separator: &[u8], child: Child) {
        self.splice(index..index, Some((separator, &child.encode())));
    }

    pub(super) fn set_child(&mut self, index: usize, child: Child) {
        let (old, end) = (self.child(index), self.ends[index]);
        let mut cells = BytesMut::from(std::mem::take(&mut self.cells));
        cells[end - CHILD_BYTES..end].copy_from_slice(&child.encode());
        self.cells = cells.freeze();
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
            let fitting = self.ends.partition_point(|&end| end <= self.start(start) + wanted);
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

    fn start(&self, index: usize) -> usize {
        index.checked_sub(1).map_or(0, |before| self.ends[before])
    }
}

impl Child {
    fn encode(self) -> [u8; CHILD_BYTES] {
        let mut bytes = [0; CHILD_BYTES];
        let mut out = &mut bytes[..];
        out.put_uint_le(self.number, NUMBER_BYTES);
        out.put_u32_le(self.version);
        out.put_uint_le(self.pairs as u64, NUMBER_BYTES);
        out.put_uint_le(self.bytes as u64, NUMBER_BYTES);
        bytes
    }
}
