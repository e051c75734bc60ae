//! The in-memory key index: maps keys to record locations in token order, without storing keys.
//!
//! Entries of 32 bytes are sorted in buckets of at most 64, and a bucket is found by its lowest
//! token. That takes about 37 bytes per key and makes scans in ring order free. The ring is divided
//! into regions, each with a list of buckets. Keys with the same token are told apart by a
//! fingerprint (`mark`); the key bytes are compared when the record is read.
//!
//! An entry also stores the dot of a plain value. That is all a write needs to know about the value
//! it replaces, so most writes read no record, however many keys there are. It stores that
//! of a small collection too, which only the consensus log can replace without a read.
//!
//! The entries of one token never span two buckets. Source: adapted from Bitcask's keydir.

#[cfg(test)]
mod tests;
mod usage;

use std::collections::BTreeMap;
use std::ops::Range;

use crate::causality::{Actor, Dot};
use crate::hash::{BucketId, Token};
use crate::prefetch::{self, AT_ONCE};
use crate::shard::IndexEntry;
use crate::store::format::codec::{to_u64, to_usize};
use crate::store::format::location::Location;

/// The token bits that select a region. Tokens are uniform, so with a million keys a region has
/// about 25 buckets, and interpolation finds the right one.
const REGION_BITS: u32 = 10;

/// The maximum entries per bucket, exceeded only if all have the same token.
const BUCKET_ENTRIES_MAX: usize = 64;
/// Entries per bucket when the index is bulk-loaded.
const BUCKET_ENTRIES_BUILT: usize = 56;
/// A bucket with fewer entries is merged with the next one if they fit together.
const BUCKET_ENTRIES_MIN: usize = 16;
/// Entries by which a bucket grows.
const BUCKET_GROWTH: usize = 8;

/// Approximate memory per entry in bytes, including buckets and spare capacity.
pub(super) const ENTRY_BYTES: usize = 37;

/// The width of the window checked around an interpolated position. Within a bucket, seven of eight
/// estimates are off by less than half of it.
const SEARCH_WINDOW: usize = 8;

/// The size of the position hint cache; large enough that one turn's tokens rarely collide.
const HINTS: usize = 512;

/// Flags in the two low bits of a fingerprint.
const LIVE: u64 = 1;
const CORRUPT: u64 = 2;
const FLAGS: u64 = 3;

/// The index entry of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) struct Entry {
    /// The key's position on the ring.
    pub(in crate::store) token: Token,
    /// The location of the key's newest record.
    pub(in crate::store) place: Location,
    /// The key's fingerprint, and flags.
    mark: u64,
    /// The dot of the key's plain value, if known.
    event: Event,
}

const _: () = assert!(size_of::<Entry>() == 32);

/// A dot in the low [`EVENT_BITS`]: the actor's 1-based position in [`Index::actors`], and the
/// counter. 0 = unknown. The other bits belong to `usage.rs`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Event(u64);

/// In place of a dot, a value with a TTL. Such a value is never plain, and no dot has the actor 0.
const HAS_TTL: u64 = 1;

/// The counter bits of an [`Event`].
const SEQ_BITS: u32 = 39;
/// The highest of them is set if the value is a small collection instead of a plain one.
const IS_COLLECTION: u64 = 1 << (SEQ_BITS - 1);
/// Those and the bits of its actor.
const EVENT_BITS: u32 = 51;
const EVENT_MASK: u64 = (1 << EVENT_BITS) - 1;

/// A hint at an entry's position. The entry may have moved, so users must check what they find
/// there; any value, including the default, is safe.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::store) struct PositionHint {
    /// The bucket's index in its region.
    bucket: usize,
    entry: usize,
}

/// The keys of one shard.
#[derive(Debug)]
pub(in crate::store) struct Index {
    regions: Box<[Region]>,
    /// Position hints for recently used tokens, indexed by the token's low bits.
    position_hint: Box<[PositionHint; HINTS]>,
    entries: usize,
    /// The actors of the stored dots: one for each start of a node that wrote here.
    actors: Vec<Actor>,
    /// The numbers by which entries name the buckets of their keys.
    bucket_numbers: BTreeMap<BucketId, u64>,
    /// Those buckets in the order of their numbers, which start at 1.
    numbered_buckets: Vec<BucketId>,
}

/// A part of the ring.
#[derive(Clone, Debug, Default)]
struct Region {
    /// In token order. The first starts where the region does; a region never used has none.
    buckets: Vec<Bucket>,
    /// Each bucket's lowest token, stored contiguously for fast search.
    starts: Vec<u64>,
}

/// The entries of a range of tokens.
#[derive(Clone, Debug)]
struct Bucket {
    /// The lowest token that it may hold.
    lowest: u64,
    /// An upper bound on the tokens; usually the last entry's token.
    highest: u64,
    /// Sorted by token.
    entries: Vec<Entry>,
}

impl Entry {
    /// An entry of a key with siblings (`live`) or without.
    pub(in crate::store) fn new(token: Token, mark: u64, place: Location, live: bool) -> Self {
        let flags = if live { LIVE } else { 0 };
        Self { token, place, mark: mark & !FLAGS | flags, event: Event::default() }
    }

    /// The entry for a lost record, of which only the token is known.
    pub(in crate::store) fn lost(token: Token) -> Self {
        Self { token, place: Location::lost(), mark: CORRUPT, event: Event::default() }
    }

    /// The key's fingerprint.
    pub(in crate::store) fn fingerprint(self) -> u64 {
        self.mark & !FLAGS
    }

    fn has_key_of(&self, new: &Self) -> bool {
        self.token == new.token && self.fingerprint() == new.fingerprint() && !self.is_lost()
    }

    /// Whether the key has siblings.
    pub(in crate::store) fn is_live(self) -> bool {
        self.mark & LIVE != 0
    }

    /// The same entry for a key that has a TTL.
    pub(in crate::store) fn with_ttl(self) -> Self {
        Self { event: Event(self.event.0 & !EVENT_MASK | HAS_TTL), ..self }
    }

    pub(in crate::store) fn has_ttl(self) -> bool {
        self.event.0 & EVENT_MASK == HAS_TTL
    }

    /// The same entry for a dot that belongs to a small collection.
    pub(in crate::store) fn with_collection(self) -> Self {
        Self { event: Event(self.event.0 | IS_COLLECTION), ..self }
    }

    pub(in crate::store) fn has_collection(self) -> bool {
        self.event.0 & IS_COLLECTION != 0
    }

    /// Whether the record is known to be corrupt.
    pub(in crate::store) fn is_corrupt(self) -> bool {
        self.mark & CORRUPT != 0
    }

    pub(in crate::store) fn mark_corrupt(&mut self) {
        self.mark |= CORRUPT;
    }

    /// Whether this entry stands for a lost record, of which only the token is known.
    pub(in crate::store) fn is_lost(self) -> bool {
        self.place == Location::lost()
    }
}

impl Default for Index {
    fn default() -> Self {
        let regions = vec![Region::default(); 1 << REGION_BITS].into();
        Self {
            regions,
            position_hint: Box::new([PositionHint::default(); HINTS]),
            entries: 0,
            actors: Vec::new(),
            bucket_numbers: BTreeMap::new(),
            numbered_buckets: Vec::new(),
        }
    }
}

impl Index {
    /// Bulk-loads entries that are sorted by token, and above all tokens loaded so far.
    pub(in crate::store) fn extend_sorted(&mut self, entries: &[Entry]) {
        self.entries += entries.len();
        for mut rest in entries.chunk_by(|one, next| region(one.token) == region(next.token)) {
            let region = &mut self.regions[region(rest[0].token)];
            while let Some(first) = rest.first() {
                let is_first = region.buckets.is_empty();
                let lowest = if is_first { region_start(first.token) } else { first.token.0 };
                let cut = token_boundary(rest, BUCKET_ENTRIES_BUILT.min(rest.len()));
                let (bucket, others) = rest.split_at(cut);
                region.insert(Bucket::of(lowest, bucket.to_vec()));
                rest = others;
            }
        }
    }

    /// Returns `entry` with `dot` stored as the dot of its plain value.
    pub(in crate::store) fn with_event(&mut self, entry: Entry, dot: Dot) -> Entry {
        // Search from the end: it is nearly always the newest actor, and there are few.
        let known = self.actors.iter().rposition(|&actor| actor == dot.actor);
        let place = known.unwrap_or_else(|| {
            self.actors.push(dot.actor);
            self.actors.len() - 1
        });
        let actor = to_u64(place + 1);
        if actor >= 1 << (EVENT_BITS - SEQ_BITS) || dot.seq >= IS_COLLECTION {
            return entry;
        }
        let usage = entry.event.0 & !EVENT_MASK;
        Entry { event: Event(usage | actor << SEQ_BITS | dot.seq), ..entry }
    }

    /// The dot of an entry's plain value or small collection, if known.
    pub(in crate::store) fn event(&self, entry: Entry) -> Option<Dot> {
        let event = entry.event.0 & EVENT_MASK;
        let place = usize::try_from(event >> SEQ_BITS).ok()?.checked_sub(1)?;
        let actor = *self.actors.get(place)?;
        Some(Dot { actor, seq: event & (IS_COLLECTION - 1) })
    }

    /// Number of entries.
    pub(in crate::store) fn len(&self) -> usize {
        self.entries
    }

    /// All entries, in token order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.regions.iter().flat_map(|region| &region.buckets).flat_map(|bucket| &bucket.entries)
    }

    /// All entries of a token.
    pub(in crate::store) fn find(&self, token: Token) -> &[Entry] {
        self.search(token).0
    }

    /// The token's entry, if it has exactly one. Saves its position, since a put usually follows.
    pub(in crate::store) fn only(&mut self, token: Token) -> Option<Entry> {
        let (&[entry], hint) = self.search(token) else { return None };
        self.position_hint[hint_index(token)] = hint;
        Some(entry)
    }

    /// All entries of a token, and the position of the first.
    #[inline(always)]
    fn search(&self, token: Token) -> (&[Entry], PositionHint) {
        let (region, position_hint) =
            (&self.regions[region(token)], self.position_hint[hint_index(token)]);
        if let Some(Bucket { entries, .. }) = region.buckets.get(position_hint.bucket) {
            let has = |at: usize| entries.get(at).is_some_and(|entry| entry.token == token);
            if has(position_hint.entry)
                && !has(position_hint.entry.wrapping_sub(1))
                && !has(position_hint.entry + 1)
            {
                return (&entries[position_hint.entry..=position_hint.entry], position_hint);
            }
        }
        region.search(token)
    }

    /// Prefetches up to [`AT_ONCE`] tokens, interleaving their searches to overlap cache misses.
    pub(in crate::store) fn prefetch(&mut self, tokens: impl Iterator<Item = Token> + Clone) {
        let Self { regions, position_hint, .. } = self;
        let searches = tokens.map(|token| (token, &regions[region(token)]));
        let mut hints = [PositionHint::default(); AT_ONCE];
        searches.clone().for_each(|(_, region)| prefetch::fetch(region));
        for (token, region) in searches.clone() {
            region.starts.get(region.guess(token)).into_iter().for_each(prefetch::fetch);
        }
        for ((token, region), hint) in searches.clone().zip(&mut hints) {
            hint.bucket = region.position(token);
            region.buckets.get(hint.bucket).into_iter().for_each(prefetch::fetch);
        }
        for ((token, region), hint) in searches.clone().zip(&mut hints) {
            let Some(bucket) = region.buckets.get(hint.bucket) else { continue };
            hint.entry = bucket.guess(token);
            prefetch::fetch(&bucket.entries[around(hint.entry, bucket.entries.len())]);
        }
        for ((token, region), hint) in searches.zip(hints) {
            let Some(bucket) = region.buckets.get(hint.bucket) else { continue };
            let entry = seek(&bucket.entries, hint.entry, |entry| entry.token < token);
            position_hint[hint_index(token)] = PositionHint { entry, ..hint };
        }
    }

    /// Prefetches the entries at these position hints.
    pub(in crate::store) fn prefetch_hinted(
        &self,
        position_hint: impl Iterator<Item = (Token, PositionHint)> + Clone,
    ) {
        let buckets = position_hint.filter_map(|(token, position_hint)| {
            Some((
                self.regions[region(token)].buckets.get(position_hint.bucket)?,
                position_hint.entry,
            ))
        });
        buckets.clone().for_each(|(bucket, _)| prefetch::fetch(bucket));
        buckets.filter_map(|(bucket, entry)| bucket.entries.get(entry)).for_each(prefetch::fetch);
    }

    fn bucket_mut(&mut self, token: Token) -> Option<&mut Bucket> {
        let region = &mut self.regions[region(token)];
        let position = region.position(token);
        region.buckets.get_mut(position)
    }

    /// The position hint for a token.
    pub(in crate::store) fn position_hint(&self, token: Token) -> PositionHint {
        self.position_hint[hint_index(token)]
    }

    /// The entry at a position hint, which may belong to another key.
    fn at(&mut self, token: Token, position_hint: PositionHint) -> Option<&mut Entry> {
        self.regions[region(token)]
            .buckets
            .get_mut(position_hint.bucket)?
            .entries
            .get_mut(position_hint.entry)
    }

    /// Inserts an entry, replacing that of the same key or, if `repairs_lost_record` is set, a lost
    /// entry with the same token. Returns the replaced entry and the new position. `position_hint`
    /// is a position hint. O(WAL n).
    #[inline(always)]
    pub(in crate::store) fn put(
        &mut self,
        entry: Entry,
        position_hint: PositionHint,
        repairs_lost_record: bool,
    ) -> (Option<Entry>, PositionHint) {
        match self.at(entry.token, position_hint).filter(|old| old.has_key_of(&entry)) {
            Some(old) => (Some(old.replace(entry)), position_hint),
            None => self.insert(entry, repairs_lost_record),
        }
    }

    /// [`Index::put`] without a hint.
    fn insert(&mut self, entry: Entry, repairs_lost_record: bool) -> (Option<Entry>, PositionHint) {
        let same = |old: &Entry| old.has_key_of(&entry);
        let region = &mut self.regions[region(entry.token)];
        if region.buckets.is_empty() {
            region.insert(Bucket::of(region_start(entry.token), Vec::new()));
        }
        let position = region.position(entry.token);
        let bucket = &mut region.buckets[position];
        let run = bucket.run_of(entry.token);
        bucket.highest = bucket.highest.max(entry.token.0);
        let bucket = &mut bucket.entries;
        let found = bucket[run.clone()].iter().position(same).or_else(|| {
            bucket[run.clone()].iter().position(|old| repairs_lost_record && old.is_lost())
        });
        if let Some(found) = found {
            let place = run.start + found;
            let old = bucket[place].replace(entry);
            return (Some(old), PositionHint { bucket: position, entry: place });
        }
        if bucket.len() == bucket.capacity() {
            bucket.reserve_exact(BUCKET_GROWTH);
        }
        bucket.insert(run.end, entry);
        let is_large = bucket.len() > BUCKET_ENTRIES_MAX;
        self.entries += 1;
        if is_large {
            region.split(entry.token);
        }
        (None, PositionHint { bucket: position, entry: run.end })
    }

    /// Changes the entry of `token` that points to `place`, and returns whether it exists.
    /// `position_hint` is a position hint.
    pub(in crate::store) fn change(
        &mut self,
        token: Token,
        place: Location,
        position_hint: PositionHint,
        change: impl FnOnce(&mut Entry),
    ) -> bool {
        let is_it = |entry: &&mut Entry| entry.token == token && entry.place == place;
        if let Some(entry) = self.at(token, position_hint).filter(is_it) {
            change(entry);
            return true;
        }
        let Some(bucket) = self.bucket_mut(token) else { return false };
        let run = bucket.run_of(token);
        let found = bucket.entries[run].iter_mut().find(|entry| entry.place == place);
        found.map(change).is_some()
    }

    /// Applies `change` to every entry. Returns the number for which it reported a change.
    pub(in crate::store) fn change_all(
        &mut self,
        mut change: impl FnMut(&mut Entry) -> bool,
    ) -> usize {
        let buckets = self.regions.iter_mut().flat_map(|region| &mut region.buckets);
        let entries = buckets.flat_map(|bucket| &mut bucket.entries);
        entries.filter_map(|entry| change(entry).then_some(())).count()
    }

    /// Removes the entry of `token` at `place`, if there still is one.
    pub(in crate::store) fn remove(
        &mut self,
        token: Token,
        place: Location,
        hint: PositionHint,
    ) -> Option<Entry> {
        let region = &mut self.regions[region(token)];
        let is_it = |entry: &Entry| entry.place == place && entry.token == token;
        // Earlier removals move an entry towards the start of its bucket.
        let hinted = region.buckets.get(hint.bucket).and_then(|Bucket { entries, .. }| {
            entries[..entries.len().min(hint.entry + 1)].iter().rposition(is_it)
        });
        let (position, index) = if let Some(index) = hinted {
            (hint.bucket, index)
        } else {
            let (run, first) = region.search(token);
            (first.bucket, first.entry + run.iter().position(is_it)?)
        };
        let bucket = &mut region.buckets[position].entries;
        let removed = bucket.remove(index);
        if bucket.capacity() >= bucket.len() + 2 * BUCKET_GROWTH {
            bucket.shrink_to(bucket.len() + BUCKET_GROWTH);
        }
        let is_small = bucket.len() < BUCKET_ENTRIES_MIN;
        self.entries -= 1;
        if is_small {
            region.join(position);
        }
        Some(removed)
    }

    /// Appends the entries of `from..=to` in token order. Stops after `max`, but never splits the
    /// entries of one token. Saves their positions, since lookups usually follow.
    pub(in crate::store) fn page(
        &mut self,
        from: Token,
        to: Token,
        max: usize,
        out: &mut Vec<IndexEntry>,
    ) {
        let (end, mut start) = (out.len() + max, self.search(from).1);
        for region in &self.regions[region(from)..=region(from.max(to))] {
            for (bucket, Bucket { entries, .. }) in
                region.buckets.iter().enumerate().skip(start.bucket)
            {
                for (entry, &Entry { token, place, .. }) in
                    entries.iter().enumerate().skip(start.entry)
                {
                    if token > to
                        || out.len() >= end && out.last().is_none_or(|last| last.token != token)
                    {
                        return;
                    }
                    self.position_hint[hint_index(token)] = PositionHint { bucket, entry };
                    out.push(IndexEntry { token, place: place.0 });
                }
                start.entry = 0;
            }
            start = PositionHint::default();
        }
    }

    /// Estimated memory use in bytes, from the number of entries.
    pub(in crate::store) fn estimated_bytes(&self) -> usize {
        self.entries * ENTRY_BYTES
    }

    /// Bytes of memory that the entries and their buckets take.
    #[cfg(test)]
    fn memory_bytes(&self) -> usize {
        let lists = self.regions.iter().map(|it| {
            size_of_val(it) + it.buckets.capacity() * (size_of::<Bucket>() + size_of::<u64>())
        });
        let buckets = self.regions.iter().flat_map(|region| &region.buckets);
        let entries = buckets.map(|bucket| bucket.entries.capacity() * size_of::<Entry>());
        lists.chain(entries).sum()
    }
}

impl Region {
    /// All entries of a token, and the position of the first.
    #[inline(never)]
    fn search(&self, token: Token) -> (&[Entry], PositionHint) {
        let position = self.position(token);
        let Some(bucket) = self.buckets.get(position) else {
            return (&[], PositionHint::default());
        };
        let run = bucket.run_of(token);
        (&bucket.entries[run.clone()], PositionHint { bucket: position, entry: run.start })
    }

    /// The index of the bucket for a token: the last one that starts at or below it.
    fn position(&self, token: Token) -> usize {
        if self.starts.len() < 2 {
            return 0;
        }
        seek(&self.starts, self.guess(token), |&start| start <= token.0).saturating_sub(1)
    }

    /// Estimates `position` by interpolation.
    fn guess(&self, token: Token) -> usize {
        // The token's 32-bit fractional position in the region, times the number of buckets.
        let part = token.0 << REGION_BITS >> 32;
        to_usize((part * to_u64(self.starts.len())) >> 32)
    }

    fn insert(&mut self, bucket: Bucket) {
        let position = self.starts.partition_point(|&start| start < bucket.lowest);
        self.starts.insert(position, bucket.lowest);
        self.buckets.insert(position, bucket);
    }

    /// Cuts the bucket of a token in two.
    fn split(&mut self, token: Token) {
        let position = self.position(token);
        let bucket = &mut self.buckets[position];
        let entries = &mut bucket.entries;
        let cut = token_boundary(entries, entries.len() / 2);
        if cut == entries.len() {
            return;
        }
        let mut upper = Vec::with_capacity((entries.len() - cut).next_multiple_of(BUCKET_GROWTH));
        upper.extend(entries.drain(cut..));
        entries.shrink_to(entries.len().next_multiple_of(BUCKET_GROWTH));
        let lowest = upper.first().expect("the cut lies within the bucket").token.0;
        bucket.highest = lowest - 1;
        self.insert(Bucket::of(lowest, upper));
    }

    /// Joins a bucket with the next one if both fit one with room to grow.
    fn join(&mut self, position: usize) {
        let Some([bucket, next]) = self.buckets.get(position..position + 2) else { return };
        if bucket.entries.len() + next.entries.len() > BUCKET_ENTRIES_BUILT {
            return;
        }
        self.starts.remove(position + 1);
        let next = self.buckets.remove(position + 1);
        let bucket = &mut self.buckets[position];
        bucket.highest = next.highest;
        bucket.entries.reserve_exact(next.entries.len().next_multiple_of(BUCKET_GROWTH));
        bucket.entries.extend(next.entries);
    }
}

impl Bucket {
    fn of(lowest: u64, entries: Vec<Entry>) -> Self {
        Self { lowest, highest: entries.last().map_or(0, |entry| entry.token.0), entries }
    }

    /// The range of a token's entries; if there are none, an empty range at the insertion point.
    fn run_of(&self, token: Token) -> Range<usize> {
        let start = seek(&self.entries, self.guess(token), |entry| entry.token < token);
        let length = self.entries[start..].iter().take_while(|entry| entry.token == token).count();
        start..start + length
    }

    /// Estimates a token's position by interpolation. Tokens are uniform, so the error is a few
    /// entries at most. It does not touch the entries, which in a large index are not in the CPU
    /// cache.
    fn guess(&self, token: Token) -> usize {
        let whole = self.highest.saturating_sub(self.lowest);
        let part = (token.0 - self.lowest).min(whole);
        guess(part, whole, self.entries.len().saturating_sub(1))
    }
}

/// The slot of a token in the position hint cache.
fn hint_index(token: Token) -> usize {
    to_usize(token.0 % to_u64(HINTS))
}

/// The first position at which `is_below` is false, like `partition_point`, given the estimate
/// `near`.
///
/// The window around the estimate is counted rather than searched, to avoid branch mispredictions.
fn seek<T>(sorted: &[T], near: usize, is_below: impl Fn(&T) -> bool) -> usize {
    let Range { start, end } = around(near, sorted.len());
    // A fixed count lets the loop unroll.
    let Some(window) = sorted[start..].first_chunk::<SEARCH_WINDOW>() else {
        return sorted.iter().take_while(|item| is_below(item)).count();
    };
    let (found, last) =
        (start + window.iter().filter(|item| is_below(item)).count(), sorted.len() - 1);
    let rest = if found == start && start > 0 {
        // Try nearby first: the answer is usually close, and distant entries are not cached.
        let close = start.saturating_sub(SEARCH_WINDOW / 2);
        if is_below(&sorted[close]) { close..start } else { 0..close }
    } else if found == end && end <= last {
        let close = last.min(end + SEARCH_WINDOW / 2);
        if is_below(&sorted[close]) { close..sorted.len() } else { end..close }
    } else {
        return found;
    };
    rest.start + sorted[rest].partition_point(is_below)
}

/// The window around `near` in a slice of length `places`.
fn around(near: usize, places: usize) -> Range<usize> {
    let start = near.saturating_sub(SEARCH_WINDOW / 2).min(places.saturating_sub(SEARCH_WINDOW));
    start..places.min(start + SEARCH_WINDOW)
}

/// The region of a token.
fn region(token: Token) -> usize {
    usize::try_from(token.0 >> (64 - REGION_BITS)).expect("a region has a short number")
}

/// The lowest token of the region of a token.
fn region_start(token: Token) -> u64 {
    token.0 & !(u64::MAX >> REGION_BITS)
}

/// Approximates `count * part / whole` for `part <= whole`; the result is at most `count`.
fn guess(part: u64, whole: u64, count: usize) -> usize {
    // The top 16 bits are precise enough, and small numbers divide much faster.
    let shift = 48_u32.saturating_sub(whole.leading_zeros());
    let places = u64::try_from(count).unwrap_or(u64::from(u32::MAX)).min(u64::from(u32::MAX));
    let place = (part >> shift) * places / (whole >> shift).max(1);
    usize::try_from(place).map_or(count, |place| place.min(count))
}

/// The first position at or after `wanted` at which a token begins; or else the last one before
/// it; or else the length.
fn token_boundary(entries: &[Entry], wanted: usize) -> usize {
    let begins = |&at: &usize| at == entries.len() || entries[at - 1].token != entries[at].token;
    let after = (wanted.max(1)..=entries.len()).find(begins).unwrap_or(entries.len());
    if after < entries.len() || wanted == entries.len() {
        return after;
    }
    (1..wanted).rev().find(begins).unwrap_or(entries.len())
}
