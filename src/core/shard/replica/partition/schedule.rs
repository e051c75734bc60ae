//! A compact schedule: one time for each token, in about 20 bytes.
//!
//! Every key of a cache has a TTL, so this is a node's largest structure after the index. Entries
//! are sorted by token in small chunks, and only each chunk's earliest time is in the time order.
//!
//! Invariant: tokens come due in the order of their times, and of their tokens at equal times.

use std::collections::{BTreeMap, BTreeSet};

use crate::hash::Token;

/// A chunk with more entries is split.
const CHUNK_ENTRIES_MAX: usize = 64;
/// A chunk with fewer entries is merged into the previous one, if they fit together.
const CHUNK_ENTRIES_MIN: usize = 16;
/// Entries by which a chunk grows.
const CHUNK_GROWTH: usize = 8;
/// The memory of an entry in bytes, with its share of spare capacity and of the two trees.
const ENTRY_BYTES: usize = 20;

/// A token and its time.
type Entry = (Token, u64);

#[derive(Debug, Default)]
pub(crate) struct Schedule {
    /// The chunks by the lowest token that each may hold. The first starts at token 0.
    chunks: BTreeMap<Token, Chunk>,
    /// The earliest time of each chunk that has entries, and the chunk's lowest token.
    due: BTreeSet<(u64, Token)>,
    entries: usize,
}

#[derive(Debug, Default)]
struct Chunk {
    /// Sorted by token.
    entries: Vec<Entry>,
    earliest: Option<u64>,
}

impl Schedule {
    /// Schedules a token for `time`, unless it is scheduled earlier already.
    pub(crate) fn insert(&mut self, token: Token, time: u64) {
        if self.chunks.is_empty() {
            self.chunks.insert(Token(0), Chunk::default());
        }
        let found = self.chunks.range_mut(..=token).next_back();
        let (&lowest, chunk) = found.expect("the first chunk starts at token 0");
        match chunk.position(token) {
            Ok(index) => chunk.entries[index].1 = chunk.entries[index].1.min(time),
            Err(index) => {
                if chunk.entries.len() == chunk.entries.capacity() {
                    chunk.entries.reserve_exact(CHUNK_GROWTH);
                }
                chunk.entries.insert(index, (token, time));
                self.entries += 1;
            }
        }
        if chunk.entries.len() > CHUNK_ENTRIES_MAX {
            let entries = self.take_chunk(lowest);
            let (lower, upper) = entries.split_at(entries.len() / 2);
            self.put_chunk(lowest, lower.to_vec());
            self.put_chunk(upper[0].0, upper.to_vec());
        } else if chunk.earliest.is_none_or(|earliest| time < earliest) {
            if let Some(before) = chunk.earliest.replace(time) {
                self.due.remove(&(before, lowest));
            }
            self.due.insert((time, lowest));
        }
    }

    pub(crate) fn contains(&self, token: Token) -> bool {
        self.find(token).is_some()
    }

    pub(crate) fn time_of(&self, token: Token) -> Option<u64> {
        self.find(token).map(|(lowest, index)| self.chunks[&lowest].entries[index].1)
    }

    /// Every token with its time.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Entry> {
        self.chunks.values().flat_map(|chunk| chunk.entries.iter().copied())
    }

    /// The tokens that are due by `now`, in no order.
    pub(crate) fn due_by(&self, now: u64) -> impl Iterator<Item = Token> {
        let chunks = self.due.iter().take_while(move |(time, _)| *time <= now);
        let entries = chunks.flat_map(|(_, lowest)| &self.chunks[lowest].entries);
        entries.filter(move |(_, time)| *time <= now).map(|&(token, _)| token)
    }

    pub(crate) fn remove(&mut self, token: Token) {
        if let Some((lowest, index)) = self.find(token) {
            self.remove_at(lowest, index);
        }
    }

    /// The earliest time of any token.
    pub(crate) fn earliest(&self) -> Option<u64> {
        self.due.first().map(|&(time, _)| time)
    }

    /// Removes and returns the earliest token, if it is due at `now`.
    pub(crate) fn take_due(&mut self, now: u64) -> Option<Token> {
        let &(time, lowest) = self.due.first().filter(|(time, _)| *time <= now)?;
        let index = self.chunks[&lowest].entries.iter().position(|entry| entry.1 == time);
        Some(self.remove_at(lowest, index.expect("a chunk has an entry at its earliest time")))
    }

    /// The approximate memory use, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.entries * ENTRY_BYTES
    }

    /// The lowest token of a token's chunk, and its position there.
    fn find(&self, token: Token) -> Option<(Token, usize)> {
        let (&lowest, chunk) = self.chunks.range(..=token).next_back()?;
        Some((lowest, chunk.position(token).ok()?))
    }

    fn remove_at(&mut self, lowest: Token, index: usize) -> Token {
        let chunk = self.chunks.get_mut(&lowest).expect("the caller has found the chunk");
        let (token, time) = chunk.entries.remove(index);
        self.entries -= 1;
        let length = chunk.entries.len();
        if length >= CHUNK_ENTRIES_MIN && chunk.entries.capacity() <= length + CHUNK_GROWTH {
            if chunk.earliest == Some(time) {
                chunk.earliest = chunk.entries.iter().map(|entry| entry.1).min();
                self.due.remove(&(time, lowest));
                self.due.extend(chunk.earliest.map(|time| (time, lowest)));
            }
            return token;
        }
        let entries = self.take_chunk(lowest);
        let previous = (entries.len() < CHUNK_ENTRIES_MIN)
            .then(|| self.chunks.range(..lowest).next_back())
            .flatten()
            .filter(|(_, previous)| previous.entries.len() + entries.len() <= CHUNK_ENTRIES_MAX);
        if let Some((&start, _)) = previous {
            let merged = [self.take_chunk(start), entries].concat();
            self.put_chunk(start, merged);
        } else if entries.capacity() > entries.len() + CHUNK_GROWTH {
            // Copy the entries: the allocator keeps the whole block of a vector that shrinks a
            // little.
            self.put_chunk(lowest, entries.clone());
        } else {
            self.put_chunk(lowest, entries);
        }
        token
    }

    fn take_chunk(&mut self, lowest: Token) -> Vec<Entry> {
        let chunk = self.chunks.remove(&lowest).expect("the caller has found the chunk");
        if let Some(time) = chunk.earliest {
            self.due.remove(&(time, lowest));
        }
        chunk.entries
    }

    fn put_chunk(&mut self, lowest: Token, entries: Vec<Entry>) {
        let earliest = entries.iter().map(|entry| entry.1).min();
        self.due.extend(earliest.map(|time| (time, lowest)));
        self.chunks.insert(lowest, Chunk { entries, earliest });
    }
}

impl Chunk {
    fn position(&self, token: Token) -> Result<usize, usize> {
        self.entries.binary_search_by_key(&token, |entry| entry.0)
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn a_schedule_behaves_like_a_map_that_is_searched_for_its_earliest_entry() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let (mut schedule, mut model) = (Schedule::default(), BTreeMap::new());
        for step in 0..12_000 {
            let (token, time) = (Token(rng.random_range(0..600)), rng.random_range(0..200));
            let inserts = if step / 2_000 % 2 == 0 { 8 } else { 1 };
            match rng.random_range(0..10) {
                draw if draw < inserts => {
                    schedule.insert(token, time);
                    let known = model.entry(token).or_insert(time);
                    *known = time.min(*known);
                }
                draw if draw % 2 == 0 => {
                    assert_eq!(schedule.contains(token), model.remove(&token).is_some());
                    schedule.remove(token);
                }
                _ => {
                    let first = model.iter().map(|(&token, &time)| (time, token)).min();
                    assert_eq!(schedule.earliest(), first.map(|(time, _)| time));
                    let due = first.filter(|first| first.0 <= time).map(|(_, token)| token);
                    assert_eq!(schedule.take_due(time), due);
                    due.and_then(|token| model.remove(&token));
                }
            }
            assert_eq!(schedule.memory_bytes(), model.len() * ENTRY_BYTES);
        }
    }

    #[test]
    fn the_memory_that_is_counted_is_about_what_is_allocated() {
        /// A chunk's entries in both trees, whose nodes are about two thirds full.
        const CHUNK_BYTES: usize = (size_of::<(Token, Chunk)>() + size_of::<Entry>()) * 3 / 2;
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut schedule = Schedule::default();
        let check = |schedule: &Schedule, slack_percent: usize| {
            let bytes = |it: &Chunk| CHUNK_BYTES + it.entries.capacity() * size_of::<Entry>();
            let allocated: usize = schedule.chunks.values().map(bytes).sum();
            assert!(100 * allocated <= (100 + slack_percent) * schedule.memory_bytes());
        };
        (0..20_000).for_each(|time| schedule.insert(Token(rng.random()), time));
        check(&schedule, 0);
        while schedule.take_due(18_000).is_some() {}
        check(&schedule, 15);
    }
}
