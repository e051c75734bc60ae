//! The tail cache: the newest part of the WAL, so that recent writes are read from memory.
//!
//! The buffers of a commit group are kept as they were written, and records are found by location.
//! So caching costs a write no copy, no allocation and no map entry, all of which would be wasted
//! on values that are overwritten before they are read. The oldest buffer is evicted first, and the
//! next write reuses its memory.
//!
//! A compaction's old segments leave the cache, and its new one enters if the live data is small
//! enough. A store that fits therefore stays in memory as a whole.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use crate::prefetch;
use crate::store::format::codec::{to_u64, to_usize};
use crate::store::format::location::Location;

/// The bookkeeping overhead per piece, in bytes.
const OVERHEAD_BYTES: usize = 128;

/// The granularity of the index from segment offsets to pieces, in bytes.
const PAGE_BYTES: u64 = 8 * 1024;

/// Records that were written last.
#[derive(Debug, Default)]
pub(in crate::store) struct Tail {
    /// In the order of their numbers.
    segments: VecDeque<CachedSegment>,
    bytes: usize,
    bytes_max: usize,
    /// The buffer of the last evicted piece, for reuse.
    room: BytesMut,
}

/// The cached pieces of one segment.
#[derive(Debug, Default)]
struct CachedSegment {
    number: u32,
    /// In the order of their offsets.
    pieces: VecDeque<Piece>,
    /// The number of evicted pieces, which is also the number of the oldest remaining one.
    gone: usize,
    /// Per page, the number of the first piece that ends after the page's start.
    pages: Vec<usize>,
}

/// A buffer of contiguous records.
#[derive(Clone, Debug)]
pub(in crate::store) struct Piece {
    /// The segment that holds them.
    pub(in crate::store) segment: u32,
    /// The number of shards that cache this buffer. Each accounts for its share of the memory.
    pub(in crate::store) holders: u16,
    /// Their offset in the segment file.
    pub(in crate::store) offset: u64,
    pub(in crate::store) bytes: Bytes,
    /// The unused room of the buffers that it keeps allocated.
    pub(in crate::store) spare_bytes: usize,
}

/// The part of a cache of this many bytes that is for the tail.
pub(in crate::store) fn tail_bytes(cache_bytes: usize) -> usize {
    cache_bytes / 2
}

impl Piece {
    /// Whether it holds any of these consecutive records of its segment.
    pub(in crate::store) fn has_any(&self, places: &[Location]) -> bool {
        places.first().is_some_and(|first| first.offset() < self.end())
            && places.last().is_some_and(|last| last.offset() >= self.offset)
    }

    fn end(&self) -> u64 {
        self.offset + to_u64(self.bytes.len())
    }

    fn memory_bytes(&self) -> usize {
        (self.bytes.len() + self.spare_bytes) / usize::from(self.holders) + OVERHEAD_BYTES
    }
}

impl Tail {
    /// Keeps the last `bytes_max` bytes.
    pub(in crate::store) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// Adds the next piece of a segment, evicting the oldest to fit.
    pub(in crate::store) fn push(&mut self, piece: Piece) {
        self.bytes += piece.memory_bytes();
        let index = self.position(piece.segment).unwrap_or_else(|index| {
            let segment = CachedSegment { number: piece.segment, ..CachedSegment::default() };
            self.segments.insert(index, segment);
            index
        });
        let CachedSegment { pieces, gone, pages, .. } = &mut self.segments[index];
        pages.resize(to_usize(piece.end().div_ceil(PAGE_BYTES)), *gone + pieces.len());
        pieces.push_back(piece);
        self.limit(self.bytes_max);
    }

    /// Sets the capacity, and evicts to fit.
    pub(in crate::store) fn limit(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        while self.bytes > bytes_max {
            let segment = self.segments.front_mut().expect("what is counted is there");
            let oldest = segment.pieces.pop_front().expect("a cached segment has a piece");
            segment.gone += 1;
            self.segments.pop_front_if(|segment| segment.pieces.is_empty());
            self.bytes -= oldest.memory_bytes();
            // Reuse the buffer, unless a reply or another shard still references it.
            if let Ok(mut room) = oldest.bytes.try_into_mut() {
                room.clear();
                self.room = room;
            }
        }
    }

    /// Drops the pieces of a segment that no index entry points to any more.
    pub(in crate::store) fn remove(&mut self, segment: u32) {
        if let Some(removed) = self.position(segment).ok().and_then(|it| self.segments.remove(it)) {
            self.bytes -= removed.pieces.iter().map(Piece::memory_bytes).sum::<usize>();
        }
    }

    /// An empty buffer for about `bytes` bytes, recycled if possible.
    pub(in crate::store) fn take_room(&mut self, bytes: usize) -> BytesMut {
        let mut room = std::mem::take(&mut self.room);
        if !(bytes..=2 * bytes).contains(&room.capacity()) {
            room = BytesMut::with_capacity(bytes);
        }
        room
    }

    /// The buffer and offset of the record at `place`, if it is cached.
    #[inline(always)]
    pub(in crate::store) fn find(&self, place: Location) -> Option<(&Bytes, usize)> {
        let (pieces, mut index) = self.first_near(place)?;
        loop {
            let piece = pieces.get(index)?;
            let at = to_usize(place.offset().checked_sub(piece.offset)?);
            if at < piece.bytes.len() {
                return Some((&piece.bytes, at));
            }
            index += 1;
        }
    }

    /// Prefetches the records at these locations into the CPU cache, and calls `missing` for those
    /// that are not cached.
    pub(in crate::store) fn prefetch(
        &self,
        places: &[Location],
        mut missing: impl FnMut(Location),
    ) {
        let near = places.iter().filter_map(|&place| self.first_near(place));
        near.filter_map(|(pieces, first)| pieces.get(first)).for_each(prefetch::fetch);
        for &place in places {
            match self.find(place) {
                Some((bytes, at)) => {
                    prefetch::fetch(&bytes[at..bytes.len().min(at + to_usize(place.read_bytes()))]);
                }
                None => missing(place),
            }
        }
    }

    /// The pieces of the segment of `place`, and the index of the first that may hold it.
    #[inline(always)]
    fn first_near(&self, place: Location) -> Option<(&VecDeque<Piece>, usize)> {
        let (number, newest) = (place.segment()?, self.segments.back()?);
        let segment = if newest.number == number {
            newest
        } else {
            &self.segments[self.position(number).ok()?]
        };
        let first = segment.pages.get(to_usize(place.offset() / PAGE_BYTES))?;
        Some((&segment.pieces, first.saturating_sub(segment.gone)))
    }

    fn position(&self, segment: u32) -> Result<usize, usize> {
        self.segments.binary_search_by_key(&segment, |cached| cached.number)
    }

    /// Bytes of memory.
    pub(in crate::store) fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_writes_are_found_by_location_and_evicted_oldest_first() {
        let mut tail = Tail::new(3 * (16 + OVERHEAD_BYTES));
        let piece = |segment, offset| Piece {
            segment,
            holders: 1,
            spare_bytes: 0,
            offset,
            bytes: (0..16).map(|at| u8::try_from(offset + at).unwrap()).collect(),
        };
        let first = |tail: &Tail, segment, offset| {
            tail.find(Location::new(segment, offset, 8)).map(|(bytes, at)| bytes[at])
        };
        for (segment, offset) in [(1, 64), (1, 88), (2, 64)] {
            tail.push(piece(segment, offset));
        }
        for (segment, offset, found) in [
            (1, 56, None),
            (1, 64, Some(64)),
            (1, 72, Some(72)),
            (1, 80, None),
            (1, 96, Some(96)),
            (1, 104, None),
            (2, 56, None),
            (2, 72, Some(72)),
            (3, 64, None),
        ] {
            assert_eq!(first(&tail, segment, offset), found, "{segment}:{offset}");
        }
        tail.push(piece(2, 80));
        assert_eq!(first(&tail, 1, 64), None);
        assert_eq!(first(&tail, 1, 88), Some(88));
        assert!(tail.bytes() <= tail.bytes_max);
        assert_eq!(tail.find(Location::pending(0)), None);
    }

    #[test]
    fn pieces_are_found_whether_they_share_a_page_or_take_several() {
        let mut tail = Tail::new(60_000);
        let mut places = Vec::new();
        for segment in 1..=4 {
            let mut offset = 64;
            for length in [40, 8_040, 20_000, 80, 80, 8_192] {
                tail.push(Piece {
                    segment,
                    holders: 1,
                    spare_bytes: 0,
                    offset,
                    bytes: vec![0; length].into(),
                });
                offset += to_u64(length) + 48;
            }
            places.extend((0..=offset).step_by(8).map(|offset| Location::new(segment, offset, 8)));
            for &place in &places {
                let holds = |piece: &&Piece| {
                    place.segment() == Some(piece.segment)
                        && (piece.offset..piece.end()).contains(&place.offset())
                };
                let mut pieces = tail.segments.iter().flat_map(|segment| &segment.pieces);
                let expected = pieces.find(holds).map(|piece| piece.bytes.as_ptr());
                assert_eq!(tail.find(place).map(|(bytes, _)| bytes.as_ptr()), expected);
            }
        }
        assert_eq!(tail.segments.len(), 2);
    }

    #[test]
    fn a_new_write_reuses_the_memory_of_the_oldest_piece() {
        let mut tail = Tail::new(16 + OVERHEAD_BYTES);
        let push = |tail: &mut Tail, offset| {
            let bytes = BytesMut::zeroed(16).freeze();
            tail.push(Piece {
                segment: 1,
                holders: 1,
                spare_bytes: 0,
                offset,
                bytes: bytes.clone(),
            });
            (bytes.as_ptr(), bytes)
        };
        let (oldest, held) = push(&mut tail, 64);
        drop(held);
        let (next, held) = push(&mut tail, 80);
        let room = tail.take_room(12);
        assert_eq!((room.as_ptr(), room.len()), (oldest, 0));
        push(&mut tail, 96);
        assert_ne!(tail.take_room(12).as_ptr(), next, "it is being read");
        drop(held);
        push(&mut tail, 112);
        assert!(tail.take_room(17).capacity() >= 17, "it may be too small");
    }
}
