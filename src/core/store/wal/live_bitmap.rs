//! Live-record bitmaps for the segments written since startup.
//!
//! Under an overwrite-heavy load, most of an old segment is dead. With a bitmap, a compaction skips
//! from one possibly live record to the next, and copies live writes without querying the index.
//! The newest LSN per partition is tracked here too, so dead records need to be read only while
//! their request ids are within the deduplication window.
//!
//! Invariant: a shard frees every record that its index stops pointing to, except Votes records.

use std::collections::BTreeMap;

use crate::hash::PartitionId;
use crate::prefetch;
use crate::store::format::codec::{to_u64, to_usize};
use crate::store::format::location::Location;
use crate::store::format::record::{Header, Kind};

/// The record alignment.
const UNIT_BYTES: u64 = 8;

/// The bitmaps by segment. They take 1/64 of the size of those segments.
#[derive(Debug)]
pub(in crate::store) struct LiveBitmaps {
    segments: BTreeMap<u32, LiveBitmap>,
    /// The maximum total size of tracked segments. Compaction reads untracked segments in full.
    bytes_max: u64,
}

/// The live-record bitmap of one segment.
#[derive(Debug, Default)]
pub(in crate::store) struct LiveBitmap {
    /// The length of the segment.
    bytes: u64,
    /// One bit per unit, set where a record starts that has not been replaced.
    left: Vec<u64>,
    /// The newest LSN of each partition.
    pub(in crate::store) newest: Newest,
    /// An upper bound on the LSNs of records with a request id; `None` if there are none.
    pub(in crate::store) stamped_lsn: Option<u64>,
}

/// An LSN per partition; 0 = none.
#[derive(Debug, Default)]
pub(in crate::store) struct Newest(Vec<u64>);

impl LiveBitmaps {
    /// Tracks segments totalling up to `bytes_max` bytes, and always at least one.
    pub(in crate::store) fn new(bytes_max: usize) -> Self {
        Self { segments: BTreeMap::new(), bytes_max: to_u64(bytes_max) }
    }

    /// Starts tracking a new active segment or a compaction's output, if the budget allows.
    pub(in crate::store) fn begin(&mut self, segment: u32, rest: LiveBitmap) {
        let known: u64 = self.segments.values().map(|rest| rest.bytes).sum();
        if known == 0 || known + rest.bytes <= self.bytes_max {
            self.segments.insert(segment, rest);
        }
    }

    /// The memory that they take.
    pub(in crate::store) fn bytes(&self) -> usize {
        self.segments.values().map(|bitmap| size_of_val(bitmap.left.as_slice())).sum()
    }

    /// The segment's bitmap, if it is tracked.
    pub(in crate::store) fn of(&self, segment: u32) -> Option<&LiveBitmap> {
        self.segments.get(&segment)
    }

    /// Marks as live the records of a group appended at `offset`.
    pub(in crate::store) fn add(
        &mut self,
        segment: u32,
        offset: u64,
        headers: &[Header],
        is_stamped: bool,
    ) {
        let Some(rest) = self.segments.get_mut(&segment) else { return };
        let mut at = offset;
        for header in headers {
            rest.add(header, at);
            at += u64::from(header.length);
        }
        if is_stamped {
            rest.stamped_lsn = headers.last().map(|header| header.lsn);
        }
    }

    /// Prefetches the bitmap words of records that are about to be freed.
    pub(in crate::store) fn prefetch(&self, places: &[Location]) {
        let words = places.iter().filter_map(|place| {
            let rest = self.segments.get(&place.segment()?)?;
            rest.left.get(unit(place.offset()).0)
        });
        words.for_each(prefetch::fetch);
    }

    /// Marks the record at `place` as dead.
    pub(in crate::store) fn free(&mut self, segment: u32, place: Location) {
        let Some(rest) = self.segments.get_mut(&segment) else { return };
        let (word, bit) = unit(place.offset());
        rest.left[word] &= !bit;
    }

    /// Drops the bitmap of a removed segment.
    pub(in crate::store) fn forget(&mut self, segment: u32) {
        self.segments.remove(&segment);
    }
}

impl LiveBitmap {
    /// An empty bitmap for a segment of `bytes` bytes.
    pub(in crate::store) fn new(bytes: u64) -> Self {
        Self { bytes, left: vec![0; unit(bytes).0 + 1], ..Self::default() }
    }

    /// Marks the record at `offset` as live.
    pub(in crate::store) fn add(&mut self, header: &Header, offset: u64) {
        match header.kind {
            Kind::Commit | Kind::Noop => return,
            Kind::Write | Kind::Forget | Kind::ClockAdopt => {
                self.newest.raise(header.partition, header.lsn);
            }
            Kind::Control | Kind::Stamp | Kind::Votes | Kind::Value => {}
        }
        let (word, bit) = unit(offset);
        self.left[word] |= bit;
    }

    /// Whether the record at `offset` is live.
    pub(in crate::store) fn has(&self, offset: u64) -> bool {
        let (word, bit) = unit(offset);
        self.left[word] & bit != 0
    }

    /// The number of live records that start within about `bytes` bytes from `offset`.
    pub(in crate::store) fn count(&self, offset: u64, bytes: usize) -> u32 {
        let first = unit(offset).0;
        let last = unit(offset + to_u64(bytes)).0;
        let words = self.left.iter().take(last).skip(first);
        words.map(|bits| bits.count_ones()).sum()
    }

    /// The offset of the first live record at or after `offset`.
    pub(in crate::store) fn next(&self, offset: u64) -> Option<u64> {
        let (first, bit) = unit(offset);
        let here = self.left.get(first)? & !(bit - 1);
        let behind = self.left.iter().copied().enumerate().skip(first + 1);
        let (word, bits) =
            std::iter::once((first, here)).chain(behind).find(|(_, bits)| *bits != 0)?;
        Some((to_u64(word) * 64 + u64::from(bits.trailing_zeros())) * UNIT_BYTES)
    }
}

impl Newest {
    /// Raises the partition's LSN to at least `lsn`.
    pub(in crate::store) fn raise(&mut self, partition: PartitionId, lsn: u64) {
        let place = usize::from(partition.0);
        if self.0.len() <= place {
            self.0.resize(place + 1, 0);
        }
        self.0[place] = self.0[place].max(lsn);
    }

    /// Takes the maximum with `other`, per partition.
    pub(in crate::store) fn join(&mut self, other: &Self) {
        other.iter().for_each(|(partition, lsn)| self.raise(partition, lsn));
    }

    /// The partitions that have a record, each with its newest LSN.
    pub(in crate::store) fn iter(&self) -> impl Iterator<Item = (PartitionId, u64)> {
        let partitions = (0..=u16::MAX).map(PartitionId).zip(self.0.iter().copied());
        partitions.filter(|(_, lsn)| *lsn > 0)
    }
}

/// The word and the bit for an offset.
fn unit(offset: u64) -> (usize, u64) {
    let number = to_usize(offset / UNIT_BYTES);
    (number / 64, 1 << (number % 64))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records of these lengths, one after the other.
    fn headers(lengths: &[u32]) -> Vec<Header> {
        let header = |(lsn, &length): (u64, &u32)| Header {
            length,
            lsn,
            ..Header::new(Kind::Write, PartitionId(7))
        };
        (1..).zip(lengths).map(header).collect()
    }

    fn walk(rest: &LiveBitmap) -> Vec<u64> {
        let next = |offset: &u64| rest.next(offset + 8);
        std::iter::successors(rest.next(0), next).collect()
    }

    #[test]
    fn live_records_are_found_in_order() {
        let mut remains = LiveBitmaps::new(100);
        remains.begin(3, LiveBitmap::new(10_000));
        remains.add(3, 64, &headers(&[48, 600, 40, 40, 8_000, 40]), false);
        assert_eq!(walk(remains.of(3).unwrap()), [64, 112, 712, 752, 792, 8_792]);
        for offset in [64, 712, 792] {
            remains.free(3, Location::new(3, offset, 40));
        }
        let rest = remains.of(3).unwrap();
        assert_eq!(walk(rest), [112, 752, 8_792]);
        assert_eq!([112, 712].map(|offset| rest.has(offset)), [true, false]);
        assert_eq!(
            [(0, 10_000), (0, 2_000), (1_024, 512)].map(|(at, n)| rest.count(at, n)),
            [3, 2, 0]
        );
        assert_eq!(rest.newest.iter().collect::<Vec<_>>(), [(PartitionId(7), 6)]);
    }

    #[test]
    fn segments_beyond_the_budget_have_no_bitmap() {
        let mut remains = LiveBitmaps::new(100);
        (1..=3).for_each(|segment| remains.begin(segment, LiveBitmap::new(50)));
        let known = |remains: &LiveBitmaps| [1, 2, 3].map(|segment| remains.of(segment).is_some());
        assert_eq!(known(&remains), [true, true, false]);
        remains.forget(1);
        remains.begin(3, LiveBitmap::new(50));
        assert_eq!(known(&remains), [false, true, true]);
        remains.forget(2);
        (1..=2).for_each(|segment| remains.begin(segment, LiveBitmap::new(25)));
        assert_eq!(known(&remains), [true; 3], "bytes count, not segments");
    }
}
