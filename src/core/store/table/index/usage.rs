//! The bucket of each key and how much the key is used, in the top bits of its index entry.
//!
//! A use raises a small counter. Eviction moves a hand through the index that lowers the counters,
//! and takes the keys whose counter is 0. So a key that was used once goes after one or two
//! revolutions, and one that is used often outlasts several without a use. The counters are not
//! stored on disk. Source: the generalized CLOCK policy (GCLOCK).

use smallvec::SmallVec;

use super::{EVENT_BITS, Entry, Index, region};
use crate::causality::Dot;
use crate::hash::{BucketId, Token};
use crate::shard::{HandMove, IndexEntry};
use crate::store::format::codec::{to_u64, to_usize};

/// Bits of a bucket's number. 0 stands for all buckets for which no number was left.
const BUCKET_BITS: u32 = 10;
const BUCKET_NUMBER_MAX: u64 = (1 << BUCKET_BITS) - 1;
const USES_SHIFT: u32 = EVENT_BITS + BUCKET_BITS;
const USES_MAX: u64 = u64::MAX >> USES_SHIFT;
/// The entries that one move of the hand passes.
const MOVE_ENTRIES_MAX: usize = 64;

impl Entry {
    fn bucket_number(self) -> u64 {
        self.event.0 >> EVENT_BITS & BUCKET_NUMBER_MAX
    }

    fn uses(self) -> u64 {
        self.event.0 >> USES_SHIFT
    }

    fn set_uses(&mut self, uses: u64) {
        self.event.0 = self.event.0 & ((1 << USES_SHIFT) - 1) | uses.min(USES_MAX) << USES_SHIFT;
    }

    /// Replaces this entry by a newer one of its key, which counts as a use. Returns the old one.
    pub(super) fn replace(&mut self, new: Self) -> Self {
        let old = std::mem::replace(self, new);
        if old.is_live() && new.uses() > 0 {
            self.set_uses(old.uses() + 1);
        }
        old
    }
}

impl Index {
    /// Returns a new `entry` with its bucket, and with one use.
    #[inline(always)]
    pub(in crate::store) fn with_bucket(&mut self, mut entry: Entry, bucket: BucketId) -> Entry {
        let next = to_u64(self.bucket_numbers.len()) + 1;
        let number = match self.bucket_numbers.get(&bucket) {
            Some(&number) => number,
            None if next <= BUCKET_NUMBER_MAX => {
                self.numbered_buckets.push(bucket);
                *self.bucket_numbers.entry(bucket).or_insert(next)
            }
            None => 0,
        };
        entry.event.0 |= number << EVENT_BITS;
        entry.set_uses(1);
        entry
    }

    /// The bucket of an entry's key, if that has a number.
    pub(in crate::store) fn key_bucket(&self, entry: Entry) -> Option<BucketId> {
        self.numbered_buckets.get(to_usize(entry.bucket_number().checked_sub(1)?)).copied()
    }

    /// See [`Table::is_outside`](crate::shard::Table::is_outside).
    pub(in crate::store) fn is_outside(&self, entry: &IndexEntry, bucket: BucketId) -> bool {
        self.find(entry.token).iter().any(|it| {
            it.place.0 == entry.place
                && !it.is_corrupt()
                && self.key_bucket(*it).is_some_and(|own| own != bucket)
        })
    }

    /// See [`Table::sole_version`](crate::shard::Table::sole_version).
    pub(in crate::store) fn sole_version(
        &self,
        entry: &IndexEntry,
        excluded: &[BucketId],
    ) -> Option<(u64, Dot)> {
        let &[found] = self.find(entry.token) else { return None };
        let (dot, is_excluded) = (self.event(found)?, excluded.contains(&self.key_bucket(found)?));
        (!is_excluded && !found.is_corrupt()).then_some((found.fingerprint(), dot))
    }

    /// Counts a use of the keys with this token.
    pub(in crate::store) fn touch(&mut self, token: Token) {
        let Some(bucket) = self.bucket_mut(token) else { return };
        let run = bucket.run_of(token);
        bucket.entries[run].iter_mut().for_each(|entry| entry.set_uses(entry.uses() + 1));
    }

    /// See [`Table::move_hand`](crate::shard::Table::move_hand).
    pub(in crate::store) fn move_hand(
        &mut self,
        (from, to): (Token, Token),
        buckets: &[BucketId],
    ) -> HandMove {
        let numbers = buckets.iter().filter_map(|bucket| self.bucket_numbers.get(bucket));
        let numbers: SmallVec<[u64; 4]> = numbers.copied().chain([0]).collect();
        let (first, others) = self.regions[region(from)..=region(to)].split_at_mut(1);
        let position = first[0].position(from);
        let entries = first[0].buckets[position..]
            .iter_mut()
            .chain(others.iter_mut().flat_map(|region| &mut region.buckets))
            .flat_map(|bucket| &mut bucket.entries)
            .skip_while(|entry| entry.token < from)
            .take_while(|entry| entry.token <= to);
        for (passed, entry) in entries.enumerate() {
            if passed >= MOVE_ENTRIES_MAX && entry.token > from {
                return HandMove { cold: None, next: Some(entry.token) };
            }
            let is_stored = entry.is_live() && entry.place.segment().is_some();
            if !is_stored || !numbers.contains(&entry.bucket_number()) {
                continue;
            }
            if entry.uses() == 0 {
                let found = IndexEntry { token: entry.token, place: entry.place.0 };
                let next = (entry.token < to).then(|| Token(entry.token.0 + 1));
                return HandMove { cold: Some((found, entry.place.read_bytes())), next };
            }
            entry.set_uses(entry.uses() - 1);
        }
        HandMove::default()
    }
}

#[cfg(test)]
mod tests {
    use super::super::PositionHint;
    use super::*;
    use crate::causality::Actor;
    use crate::store::format::location::Location;

    const CACHE: BucketId = BucketId(7);

    fn token(number: u64) -> Token {
        Token(number << 54)
    }

    fn put(index: &mut Index, number: u64, bucket: BucketId) {
        let entry = Entry::new(token(number), 4, Location::new(1, 8 * number, 8), true);
        let entry = index.with_bucket(entry, bucket);
        let entry = index.with_event(entry, Dot { actor: Actor(1), seq: number });
        index.put(entry, PositionHint::default(), true);
    }

    /// The keys that one revolution finds cold.
    fn revolve(index: &mut Index) -> Vec<u64> {
        let (mut cold, mut hand) = (Vec::new(), Some(Token(0)));
        while let Some(from) = hand {
            let moved = index.move_hand((from, Token(u64::MAX)), &[CACHE]);
            cold.extend(moved.cold.map(|(entry, _)| entry.token.0 >> 54));
            hand = moved.next;
        }
        cold
    }

    #[test]
    fn the_index_tells_which_records_a_scan_of_a_bucket_need_not_read() {
        let mut index = Index::default();
        put(&mut index, 1, CACHE);
        let mut found = Vec::new();
        index.page(token(1), token(1), 1, &mut found);
        assert_eq!([CACHE, BucketId(8)].map(|it| index.is_outside(&found[0], it)), [false, true]);
        assert!(!index.is_outside(&IndexEntry { place: 0, ..found[0] }, BucketId(8)));
    }

    #[test]
    fn the_index_lists_a_version_unless_its_bucket_is_excluded_or_its_record_corrupt() {
        let mut index = Index::default();
        put(&mut index, 1, CACHE);
        let entry = IndexEntry { token: token(1), place: index.find(token(1))[0].place.0 };
        let version = Some((4, Dot { actor: Actor(1), seq: 1 }));
        assert_eq!(index.sole_version(&entry, &[BucketId(8)]), version);
        assert_eq!(index.sole_version(&entry, &[CACHE]), None);
        index.change(token(1), Location(entry.place), PositionHint::default(), Entry::mark_corrupt);
        assert_eq!(index.sole_version(&entry, &[]), None);
    }

    #[test]
    fn each_use_keeps_a_key_for_one_more_revolution_and_other_buckets_are_passed_over() {
        let mut index = Index::default();
        for number in 0..500 {
            put(&mut index, number, if number % 100 == 1 { CACHE } else { BucketId(8) });
        }
        index.touch(token(101));
        put(&mut index, 201, CACHE);
        (0..100).for_each(|_| index.touch(token(301)));
        let revolutions: Vec<_> = (0..8).map(|_| revolve(&mut index)).collect();
        assert_eq!(revolutions[..3], [vec![], vec![1, 401], vec![1, 101, 201, 401]]);
        assert_eq!((revolutions[6].len(), revolutions[7].len()), (4, 5));
        let dot = index.event(index.find(token(301))[0]);
        assert_eq!(dot, Some(Dot { actor: Actor(1), seq: 301 }));
    }

    #[test]
    fn a_key_with_a_ttl_keeps_its_bucket_and_its_uses() {
        let mut index = Index::default();
        for (number, bucket) in [(1, CACHE), (2, BucketId(8))] {
            let entry = Entry::new(token(number), 4, Location::new(1, 8 * number, 8), true);
            let entry = index.with_bucket(entry, bucket).with_ttl();
            index.put(entry, PositionHint::default(), true);
        }
        assert!(index.find(token(1))[0].has_ttl());
        assert_eq!([revolve(&mut index), revolve(&mut index)], [vec![], vec![1]]);
    }

    #[test]
    fn a_bucket_for_which_no_number_is_left_is_still_found() {
        let mut index = Index::default();
        (100..1_200).for_each(|other| put(&mut index, 1, BucketId(other)));
        put(&mut index, 1, BucketId(100));
        put(&mut index, 2, CACHE);
        assert_eq!([revolve(&mut index), revolve(&mut index)], [vec![], vec![2]]);
    }
}
