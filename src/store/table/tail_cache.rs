//! The tail cache: the newest part of the log, so that recent writes are read from memory.
//!
//! The buffers of a commit group are kept as they were written, and records are found by location.
//! The oldest buffer is evicted first, and the next write reuses its memory. So caching costs a
//! write no copy, no allocation and no map entry, all of which would be wasted on values that are
//! overwritten before they are read.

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
    /// In the order of the log.
    pieces: VecDeque<Piece>,
    /// The number of evicted pieces, which is also the number of the oldest remaining one.
    gone: usize,
    /// Per segment and page, the number of the first piece that ends after the page's start.
    pages: VecDeque<(u32, Vec<usize>)>,
    bytes: usize,
    bytes_max: usize,
    /// The buffer of the last evicted piece, for reuse.
    room: BytesMut,
}

/// A buffer of contiguous records.
#[derive(Clone, Debug)]
pub(in crate::store) struct Piece {
    /// The segment that holds them.
    pub(in crate::store) segment: u32,
    /// Their offset in the segment file.
    pub(in crate::store) offset: u64,
    pub(in crate::store) bytes: Bytes,
}

impl Piece {
    fn end(&self) -> u64 {
        self.offset + to_u64(self.bytes.len())
    }
}

impl Tail {
    /// Keeps the last `bytes_max` bytes.
    pub(in crate::store) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// Adds the next piece written, evicting the oldest to fit.
    pub(in crate::store) fn push(&mut self, piece: Piece) {
        self.bytes += piece.bytes.len() + OVERHEAD_BYTES;
        if self.pages.back().is_none_or(|(segment, _)| *segment != piece.segment) {
            self.pages.push_back((piece.segment, Vec::new()));
        }
        let (_, pages) = self.pages.back_mut().expect("it was pushed where there was none");
        pages.resize(to_usize(piece.end().div_ceil(PAGE_BYTES)), self.gone + self.pieces.len());
        self.pieces.push_back(piece);
        while self.bytes > self.bytes_max {
            let oldest = self.pieces.pop_front().expect("what is counted is there");
            self.gone += 1;
            self.pages.pop_front_if(|(segment, _)| *segment != oldest.segment);
            self.bytes -= oldest.bytes.len() + OVERHEAD_BYTES;
            // Reuse the buffer, unless a reply or another shard still references it.
            if let Ok(mut room) = oldest.bytes.try_into_mut() {
                room.clear();
                self.room = room;
            }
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
    pub(in crate::store) fn find(&self, place: Location) -> Option<(&Bytes, usize)> {
        let mut near = (self.first_near(place)?..).map_while(|index| self.pieces.get(index));
        let is_here = |piece: &&Piece| place.segment() == Some(piece.segment);
        let piece = near.find(|it| !is_here(it) || place.offset() < it.end()).filter(is_here)?;
        Some((&piece.bytes, to_usize(place.offset().checked_sub(piece.offset)?)))
    }

    /// Prefetches the records at these locations into the CPU cache.
    pub(in crate::store) fn prefetch(&self, places: &[Location]) {
        let near = places.iter().filter_map(|&place| self.pieces.get(self.first_near(place)?));
        near.for_each(prefetch::fetch);
        for &place in places {
            if let Some((bytes, at)) = self.find(place) {
                prefetch::fetch(&bytes[at..bytes.len().min(at + to_usize(place.read_bytes()))]);
            }
        }
    }

    /// The index of the first piece that may hold `place`.
    fn first_near(&self, place: Location) -> Option<usize> {
        let (_, pages) =
            self.pages.iter().find(|(segment, _)| place.segment() == Some(*segment))?;
        Some(pages.get(to_usize(place.offset() / PAGE_BYTES))?.saturating_sub(self.gone))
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
    fn what_was_written_last_is_found_by_its_place_and_the_oldest_goes_first() {
        let mut tail = Tail::new(3 * (16 + OVERHEAD_BYTES));
        let piece = |segment, offset| Piece {
            segment,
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
                tail.push(Piece { segment, offset, bytes: vec![0; length].into() });
                offset += to_u64(length) + 48;
            }
            places.extend((0..=offset).step_by(8).map(|offset| Location::new(segment, offset, 8)));
            for &place in &places {
                let holds = |piece: &&Piece| {
                    place.segment() == Some(piece.segment)
                        && (piece.offset..piece.end()).contains(&place.offset())
                };
                let expected = tail.pieces.iter().find(holds).map(|piece| piece.bytes.as_ptr());
                assert_eq!(tail.find(place).map(|(bytes, _)| bytes.as_ptr()), expected);
            }
        }
        assert_eq!(tail.pages.len(), 2);
    }

    #[test]
    fn what_is_written_next_takes_the_memory_of_the_oldest_piece() {
        let mut tail = Tail::new(16 + OVERHEAD_BYTES);
        let push = |tail: &mut Tail, offset| {
            let bytes = BytesMut::zeroed(16).freeze();
            tail.push(Piece { segment: 1, offset, bytes: bytes.clone() });
            (bytes.as_ptr(), bytes)
        };
        let (oldest, held) = push(&mut tail, 64);
        drop(held);
        let (next, held) = push(&mut tail, 80);
        let room = tail.take_room(12);
        assert_eq!((room.as_ptr(), room.len()), (oldest, 0));
        push(&mut tail, 96);
        assert_ne!(tail.take_room(12).as_ptr(), next, "somebody reads it");
        drop(held);
        push(&mut tail, 112);
        assert!(tail.take_room(17).capacity() >= 17, "it may be too small");
    }
}
