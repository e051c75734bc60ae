//! The read cache: recently read records, so that most reads avoid the disk. Recently written
//! records are in the [tail](super::tail_cache) cache instead.
//!
//! Eviction is S3-FIFO (Yang et al., SOSP 2023). A new record enters a small queue with a tenth of
//! the capacity, and moves to the main queue only if it is hit there. So a scan does not evict the
//! working set. A record evicted from the small queue leaves a ghost entry for a while, and goes
//! straight to the main queue if it returns. Unlike in LRU, a hit moves nothing.
//!
//! A large cache is split by location into parts, each with its own map and queues. Growing a map
//! or sweeping a queue then touches only one part, which keeps pauses short.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};

use bytes::Bytes;

use crate::prefetch;
use crate::store::format::codec::{to_u64, to_usize};
use crate::store::format::location::Location;

/// The bookkeeping overhead per record, in bytes.
const OVERHEAD_BYTES: usize = 128;
/// Share of the small queue: one in this many.
const SMALL_SHARE: usize = 10;
/// Bytes of a part.
const PART_BYTES: usize = 4 * 1024 * 1024;
/// The value at which the hit counter saturates.
const HITS_MAX: u8 = 3;

/// A map keyed by location; never iterated, and hashed the same way in every run.
pub(super) type ByPlace<V> = HashMap<Location, V, BuildHasherDefault<PlaceHasher>>;

/// Cached records by location.
#[derive(Debug)]
pub(in crate::store) struct Cache {
    parts: Vec<Part>,
    bytes: usize,
    bytes_max: usize,
    /// The part to evict from next when the capacity shrinks.
    next: usize,
}

/// An independent S3-FIFO for a subset of the locations.
#[derive(Debug, Default)]
struct Part {
    entries: ByPlace<CacheEntry>,
    small: VecDeque<Location>,
    main: VecDeque<Location>,
    /// Locations evicted from the small queue without a hit, each with its count in `ghost_queue`.
    ghosts: ByPlace<u32>,
    ghost_queue: VecDeque<Location>,
    small_bytes: usize,
    main_bytes: usize,
}

#[derive(Debug)]
struct CacheEntry {
    record: Bytes,
    bytes: usize,
    hits: u8,
    in_main: bool,
}

impl Default for Cache {
    fn default() -> Self {
        Self::new(0)
    }
}

impl Cache {
    /// An empty cache of `bytes_max` bytes.
    pub(in crate::store) fn new(bytes_max: usize) -> Self {
        let parts = (0..(bytes_max / PART_BYTES).max(1)).map(|_| Part::default()).collect();
        Self { parts, bytes: 0, bytes_max, next: 0 }
    }

    /// Looks up the record at a location, and counts a hit.
    pub(in crate::store) fn find(&mut self, place: Location) -> Option<&Bytes> {
        let part = self.part_of(place);
        self.parts[part].find(place)
    }

    /// Whether the record at a location is cached. This counts no hit.
    pub(super) fn contains(&self, place: Location) -> bool {
        self.parts[self.part_of(place)].entries.contains_key(&place)
    }

    /// Prefetches the record at a location into the CPU cache, without counting a hit.
    pub(in crate::store) fn prefetch(&self, place: Location) {
        if let Some(entry) = self.parts[self.part_of(place)].entries.get(&place) {
            prefetch::fetch(&*entry.record);
        }
    }

    /// Inserts a record, which must not share its allocation with other data.
    pub(in crate::store) fn insert(&mut self, place: Location, record: Bytes) {
        let (part, share) = (self.part_of(place), self.share());
        self.change(part, |part| part.insert(place, record, share));
        while self.bytes > self.bytes_max && self.parts[part].bytes() > 0 {
            self.change(part, |part| part.shrink(share));
        }
    }

    /// Removes the record at a location that is no longer referenced.
    pub(in crate::store) fn remove(&mut self, place: Location) {
        self.change(self.part_of(place), |part| part.remove(place));
    }

    /// Sets the capacity, and evicts to fit.
    pub(in crate::store) fn limit(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        let share = self.share();
        while self.bytes > self.bytes_max {
            self.next = (self.next + 1) % self.parts.len();
            self.change(self.next, |part| part.shrink(share));
        }
    }

    /// Bytes of the records.
    pub(in crate::store) fn bytes(&self) -> usize {
        self.bytes
    }

    fn part_of(&self, place: Location) -> usize {
        // Use different hash bits from those of the part's own map.
        let spread = place.0.wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 32;
        to_usize(spread) % self.parts.len()
    }

    /// Bytes for each part.
    fn share(&self) -> usize {
        self.bytes_max / self.parts.len()
    }

    fn change(&mut self, part: usize, change: impl FnOnce(&mut Part)) {
        let part = &mut self.parts[part];
        self.bytes -= part.bytes();
        change(part);
        self.bytes += part.bytes();
    }
}

impl Part {
    fn find(&mut self, place: Location) -> Option<&Bytes> {
        let entry = self.entries.get_mut(&place)?;
        entry.hits = HITS_MAX.min(entry.hits + 1);
        Some(&entry.record)
    }

    fn insert(&mut self, place: Location, record: Bytes, share: usize) {
        let bytes = record.len() + OVERHEAD_BYTES;
        if bytes > share / SMALL_SHARE || self.entries.contains_key(&place) {
            return;
        }
        let in_main = self.ghosts.contains_key(&place);
        self.entries.insert(place, CacheEntry { record, bytes, hits: 0, in_main });
        self.enqueue(place, bytes, in_main);
    }

    /// Runs one eviction step, which evicts a record or gives it a second chance.
    fn shrink(&mut self, share: usize) {
        if self.small_bytes > share / SMALL_SHARE || self.main.is_empty() {
            self.shrink_small();
        } else {
            self.shrink_main();
        }
    }

    fn remove(&mut self, place: Location) {
        if let Some(entry) = self.entries.remove(&place) {
            *self.bytes_of(entry.in_main) -= entry.bytes;
        }
    }

    fn bytes(&self) -> usize {
        self.small_bytes + self.main_bytes
    }

    fn enqueue(&mut self, place: Location, bytes: usize, in_main: bool) {
        *self.bytes_of(in_main) += bytes;
        if in_main {
            self.main.push_back(place);
        } else {
            self.small.push_back(place);
        }
        self.drop_stale();
    }

    /// Pops the small queue's oldest record: promotes it if it was hit, and otherwise evicts it.
    fn shrink_small(&mut self) {
        let Some(place) = self.small.pop_front() else { return };
        let Some(entry) = self.entries.get_mut(&place) else { return };
        let (bytes, wanted) = (entry.bytes, entry.hits > 0);
        self.small_bytes -= bytes;
        if wanted {
            entry.in_main = true;
            entry.hits = 0;
            self.enqueue(place, bytes, true);
        } else {
            self.entries.remove(&place);
            self.remember(place);
        }
    }

    /// Pops the main queue's oldest record: requeues it if it has hits left, and otherwise evicts
    /// it.
    fn shrink_main(&mut self) {
        let Some(place) = self.main.pop_front() else { return };
        let Some(entry) = self.entries.get_mut(&place) else { return };
        if entry.hits > 0 {
            entry.hits -= 1;
            self.main.push_back(place);
        } else {
            self.main_bytes -= entry.bytes;
            self.entries.remove(&place);
        }
    }

    fn remember(&mut self, place: Location) {
        *self.ghosts.entry(place).or_default() += 1;
        self.ghost_queue.push_back(place);
        while self.ghost_queue.len() > self.entries.len().max(64) {
            let oldest = self.ghost_queue.pop_front().expect("the queue is not empty");
            if let Some(times) = self.ghosts.get_mut(&oldest) {
                *times -= 1;
                if *times == 0 {
                    self.ghosts.remove(&oldest);
                }
            }
        }
    }

    /// The queues keep the locations of removed records; sweep them when most are stale.
    fn drop_stale(&mut self) {
        if self.small.len() + self.main.len() > 2 * self.entries.len() + 1_024 {
            let entries = &self.entries;
            self.small.retain(|place| entries.get(place).is_some_and(|entry| !entry.in_main));
            self.main.retain(|place| entries.get(place).is_some_and(|entry| entry.in_main));
        }
    }

    fn bytes_of(&mut self, in_main: bool) -> &mut usize {
        if in_main { &mut self.main_bytes } else { &mut self.small_bytes }
    }
}

/// A cheap hasher for locations, safe because clients do not choose them.
#[derive(Debug, Default)]
pub(super) struct PlaceHasher(u64);

impl Hasher for PlaceHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.write_u64(u64::from(byte));
        }
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = (self.0 ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32);
    }

    fn write_usize(&mut self, value: usize) {
        self.write_u64(to_u64(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(bytes: usize) -> Bytes {
        vec![0; bytes].into()
    }

    fn place(number: u64) -> Location {
        Location::new(1, number * 8, 8)
    }

    #[test]
    fn a_scan_does_not_evict_hot_records() {
        let mut cache = Cache::new(100 * (OVERHEAD_BYTES + 44));
        for number in 0..50 {
            cache.insert(place(number), record(44));
            cache.find(place(number));
        }
        for number in 1_000..20_000 {
            cache.insert(place(number), record(44));
        }
        let kept = (0..50).filter(|&number| cache.find(place(number)).is_some()).count();
        assert!(kept >= 45, "{kept} of 50 are still there");
    }

    #[test]
    fn the_cache_stays_within_its_size_and_drops_removed_records() {
        let bytes_max = 50_000;
        let mut cache = Cache::new(bytes_max);
        for number in 0..100_000_u64 {
            cache.insert(place(number), record(usize_of(number % 700)));
            if number % 3 == 0 {
                cache.find(place(number / 2));
            }
            if number % 5 == 0 {
                cache.remove(place(number.saturating_sub(10)));
                assert!(cache.find(place(number.saturating_sub(10))).is_none());
            }
            assert!(cache.bytes() <= bytes_max);
        }
        let [part] = &cache.parts[..] else { panic!("it is small") };
        let queued = part.small.len() + part.main.len();
        assert!(queued <= 2 * part.entries.len() + 1_025, "queues are swept");
        let counted: usize = part.entries.values().map(|entry| entry.bytes).sum();
        assert_eq!(counted, cache.bytes());
    }

    #[test]
    fn a_large_cache_fills_evenly_and_shrinks() {
        let bytes_max = 5 * PART_BYTES;
        let mut cache = Cache::new(bytes_max);
        for number in 0..200_000 {
            cache.insert(place(number), record(44));
        }
        assert!((bytes_max - 200..=bytes_max).contains(&cache.bytes()));
        let records = cache.parts.iter().map(|part| part.entries.len());
        assert!(records.clone().max() < records.min().map(|least| least * 11 / 10));
        cache.limit(1_000);
        assert!((800..=1_000).contains(&cache.bytes()));
        cache.insert(place(0), record(44));
        assert!(cache.bytes() <= 1_000);
        cache.limit(0);
        assert_eq!(cache.parts.iter().map(|part| part.entries.len()).sum::<usize>(), 0);
    }

    /// Regression: a part compared its small queue with the whole cache's capacity, judged it
    /// short, and evicted records in use.
    #[test]
    fn shrinking_evicts_hot_records_last() {
        let bytes_max = 20 * PART_BYTES;
        let mut cache = Cache::new(bytes_max);
        for number in 0..10_000 {
            cache.insert(place(number), record(44));
            cache.find(place(number));
        }
        for number in 10_000..600_000 {
            cache.insert(place(number), record(44));
        }
        cache.limit(bytes_max / 2);
        let kept = (0..10_000).filter(|&number| cache.find(place(number)).is_some()).count();
        assert!(kept >= 9_000, "{kept} of 10,000 are still there");
    }

    #[test]
    fn a_record_that_comes_back_goes_to_the_main_queue() {
        let mut cache = Cache::new(100 * (OVERHEAD_BYTES + 44));
        cache.insert(place(0), record(44));
        for number in 1..130 {
            cache.insert(place(number), record(44));
        }
        assert!(cache.find(place(0)).is_none());
        cache.insert(place(0), record(44));
        assert!(cache.parts[0].entries[&place(0)].in_main);
    }

    fn usize_of(number: u64) -> usize {
        usize::try_from(number).unwrap()
    }
}
