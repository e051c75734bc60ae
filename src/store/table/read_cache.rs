//! Records that were read lately, so that most reads cost no disk. Those that were written lately
//! are in the [tail](super::tail_cache) of the log.
//!
//! S3-FIFO (Yang et al., SOSP 2023): a new record goes to a small queue, a tenth of the room; only
//! those that are asked for again before they leave it enter the main queue, so a scan of many
//! records that nobody asks for twice does not push out the ones that are in use. A record that
//! left the small queue is remembered by its place for a while, and enters the main queue if it
//! comes back. Unlike LRU, a hit moves nothing.
//!
//! A large cache is cut into parts by place, each with a map and queues of its own: when a map
//! grows or a queue is swept, only a part is walked through, so nobody waits for long.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};

use bytes::Bytes;

use crate::store::format::codec::{to_u64, to_usize};
use crate::store::format::location::Location;

/// Bytes that a record takes besides its own.
const OVERHEAD_BYTES: usize = 128;
/// Share of the small queue: one in this many.
const SMALL_SHARE: usize = 10;
/// Bytes of a part.
const PART_BYTES: usize = 4 * 1024 * 1024;
/// Hits that are counted; more earn nothing.
const HITS_MAX: u8 = 3;

/// A map by place; never iterated, and hashed the same way in every run.
type ByPlace<V> = HashMap<Location, V, BuildHasherDefault<PlaceHasher>>;

/// Records by place.
#[derive(Debug)]
pub(in crate::store) struct Cache {
    parts: Vec<Part>,
    bytes: usize,
    bytes_max: usize,
    /// The part that is next to give something up when there is less room for all.
    next: usize,
}

/// The records of some places.
#[derive(Debug, Default)]
struct Part {
    slots: ByPlace<Slot>,
    small: VecDeque<Location>,
    main: VecDeque<Location>,
    /// Places that left the small queue without a hit; how often each stands in the queue.
    ghosts: ByPlace<u32>,
    ghost_queue: VecDeque<Location>,
    small_bytes: usize,
    main_bytes: usize,
}

#[derive(Debug)]
struct Slot {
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

    /// The record at a place.
    pub(in crate::store) fn find(&mut self, place: Location) -> Option<&Bytes> {
        let part = self.part_of(place);
        self.parts[part].find(place)
    }

    /// Takes in a record, which shares its memory with nothing else.
    pub(in crate::store) fn insert(&mut self, place: Location, record: Bytes) {
        let (part, share) = (self.part_of(place), self.share());
        self.change(part, |part| part.insert(place, record, share));
        while self.bytes > self.bytes_max && self.parts[part].bytes() > 0 {
            self.change(part, |part| part.shrink(share));
        }
    }

    /// Forgets the record at a place, which nothing points to any more.
    pub(in crate::store) fn remove(&mut self, place: Location) {
        self.change(self.part_of(place), |part| part.remove(place));
    }

    /// There is room for so many bytes now, no more than at first.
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
        // Other bits than those by which the map of the part finds it.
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
        let slot = self.slots.get_mut(&place)?;
        slot.hits = HITS_MAX.min(slot.hits + 1);
        Some(&slot.record)
    }

    fn insert(&mut self, place: Location, record: Bytes, share: usize) {
        let bytes = record.len() + OVERHEAD_BYTES;
        if bytes > share / SMALL_SHARE || self.slots.contains_key(&place) {
            return;
        }
        let in_main = self.ghosts.contains_key(&place);
        self.slots.insert(place, Slot { record, bytes, hits: 0, in_main });
        self.enqueue(place, bytes, in_main);
    }

    /// Takes the next record out that is due, or gives it another chance.
    fn shrink(&mut self, share: usize) {
        if self.small_bytes > share / SMALL_SHARE || self.main.is_empty() {
            self.shrink_small();
        } else {
            self.shrink_main();
        }
    }

    fn remove(&mut self, place: Location) {
        if let Some(slot) = self.slots.remove(&place) {
            *self.bytes_of(slot.in_main) -= slot.bytes;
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

    /// Takes the oldest of the small queue out: into the main queue if it was asked for.
    fn shrink_small(&mut self) {
        let Some(place) = self.small.pop_front() else { return };
        let Some(slot) = self.slots.get_mut(&place) else { return };
        let (bytes, wanted) = (slot.bytes, slot.hits > 0);
        self.small_bytes -= bytes;
        if wanted {
            slot.in_main = true;
            slot.hits = 0;
            self.enqueue(place, bytes, true);
        } else {
            self.slots.remove(&place);
            self.remember(place);
        }
    }

    /// Takes the oldest of the main queue out, or gives it another round for a hit.
    fn shrink_main(&mut self) {
        let Some(place) = self.main.pop_front() else { return };
        let Some(slot) = self.slots.get_mut(&place) else { return };
        if slot.hits > 0 {
            slot.hits -= 1;
            self.main.push_back(place);
        } else {
            self.main_bytes -= slot.bytes;
            self.slots.remove(&place);
        }
    }

    fn remember(&mut self, place: Location) {
        *self.ghosts.entry(place).or_default() += 1;
        self.ghost_queue.push_back(place);
        while self.ghost_queue.len() > self.slots.len().max(64) {
            let oldest = self.ghost_queue.pop_front().expect("the queue is not empty");
            if let Some(times) = self.ghosts.get_mut(&oldest) {
                *times -= 1;
                if *times == 0 {
                    self.ghosts.remove(&oldest);
                }
            }
        }
    }

    /// Queues keep the places of removed records; when most are stale, they are swept.
    fn drop_stale(&mut self) {
        if self.small.len() + self.main.len() > 2 * self.slots.len() + 1_024 {
            let slots = &self.slots;
            self.small.retain(|place| slots.get(place).is_some_and(|slot| !slot.in_main));
            self.main.retain(|place| slots.get(place).is_some_and(|slot| slot.in_main));
        }
    }

    fn bytes_of(&mut self, in_main: bool) -> &mut usize {
        if in_main { &mut self.main_bytes } else { &mut self.small_bytes }
    }
}

/// Spreads the bits of a place; places are not chosen by clients.
#[derive(Debug, Default)]
struct PlaceHasher(u64);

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
    fn a_scan_does_not_push_out_what_is_in_use() {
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
    fn it_keeps_within_its_bytes_and_forgets_what_is_removed() {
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
        assert!(queued <= 2 * part.slots.len() + 1_025, "queues are swept");
        let counted: usize = part.slots.values().map(|slot| slot.bytes).sum();
        assert_eq!(counted, cache.bytes());
    }

    #[test]
    fn a_large_one_is_filled_evenly_and_gives_room_back() {
        let bytes_max = 5 * PART_BYTES;
        let mut cache = Cache::new(bytes_max);
        for number in 0..200_000 {
            cache.insert(place(number), record(44));
        }
        assert!((bytes_max - 200..=bytes_max).contains(&cache.bytes()));
        let records = cache.parts.iter().map(|part| part.slots.len());
        assert!(records.clone().max() < records.min().map(|least| least * 11 / 10));
        cache.limit(1_000);
        assert!((800..=1_000).contains(&cache.bytes()));
        cache.insert(place(0), record(44));
        assert!(cache.bytes() <= 1_000);
        cache.limit(0);
        assert_eq!(cache.parts.iter().map(|part| part.slots.len()).sum::<usize>(), 0);
    }

    /// A part looked at the room of the whole cache, took its small queue for short, and gave up
    /// what was in use.
    #[test]
    fn when_there_is_less_room_what_is_in_use_goes_last() {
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
        assert!(cache.parts[0].slots[&place(0)].in_main);
    }

    fn usize_of(number: u64) -> usize {
        usize::try_from(number).unwrap()
    }
}
