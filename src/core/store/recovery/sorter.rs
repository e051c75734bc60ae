//! Sorts what replay finds by token, and drops superseded items as it goes.
//!
//! Its memory follows the number of keys, not of records. The items are in chunks of a megabyte or
//! two, so growing never copies them all, and each chunk is freed as the index is built from it.
//!
//! Invariant: the items of one token are in one chunk.

use crate::hash::Token;
use crate::store::format::sidecar::{Draft, State};

/// A chunk with more items is split. The allocator gives a block of half this size pages of its
/// own, which it can reuse for anything once the block is freed.
const CHUNK_ITEMS_MAX: usize = 64 * 1024;
/// A chunk is reduced again once it has grown by one part in this many, plus `GROWTH_ITEMS`.
const GROWTH_SHARE: usize = 8;
const GROWTH_ITEMS: usize = 64;

/// Something that replay learns about a token.
pub(super) trait Item: Copy {
    fn token(&self) -> Token;

    /// Sorts the items by token, and drops those that others supersede. Most are sorted already.
    fn reduce(items: &mut Vec<Self>);
}

#[derive(Clone, Debug)]
pub(super) struct Sorter<T> {
    /// Each chunk with the lowest token that it may hold, in token order.
    chunks: Vec<(Token, Vec<T>)>,
    chunk_items_max: usize,
}

impl<T: Item> Sorter<T> {
    pub(super) fn new() -> Self {
        Self { chunks: vec![(Token(0), Vec::new())], chunk_items_max: CHUNK_ITEMS_MAX }
    }

    pub(super) fn push(&mut self, item: T) {
        let index = self.chunks.partition_point(|(lowest, _)| *lowest <= item.token()) - 1;
        let items = &mut self.chunks[index].1;
        if items.len() == items.capacity() {
            items.reserve_exact(items.len() / GROWTH_SHARE + GROWTH_ITEMS);
        }
        items.push(item);
        if items.len() < items.capacity() {
            return;
        }
        T::reduce(items);
        let middle = items[items.len() / 2].token();
        let cut = items.partition_point(|item| item.token() < middle);
        if items.len() > self.chunk_items_max && cut > 0 {
            let upper = items[cut..].to_vec();
            *items = items[..cut].to_vec();
            self.chunks.insert(index + 1, (middle, upper));
        } else {
            items.reserve_exact(items.len() / GROWTH_SHARE + GROWTH_ITEMS);
        }
    }

    /// An upper bound on the number of items that remain.
    pub(super) fn len(&self) -> usize {
        self.chunks.iter().map(|(_, items)| items.len()).sum()
    }

    /// The remaining items in token order, a chunk at a time.
    pub(super) fn into_chunks(self) -> impl Iterator<Item = Vec<T>> {
        self.chunks.into_iter().map(|(_, mut items)| {
            T::reduce(&mut items);
            items
        })
    }
}

/// The newest record of each key remains, and the newest lost record of each token; oldest first.
impl Item for Draft {
    fn token(&self) -> Token {
        self.token
    }

    fn reduce(drafts: &mut Vec<Self>) {
        drafts.sort_by_key(|draft| (draft.token, draft.lsn, draft.place));
        let key = |draft: &Self| (draft.mark, draft.state == State::Lost);
        let mut kept = 0;
        for index in 0..drafts.len() {
            let draft = drafts[index];
            let mut newer = drafts[index + 1..].iter().take_while(|it| it.token == draft.token);
            if !newer.any(|newer| key(newer) == key(&draft)) {
                drafts[kept] = draft;
                kept += 1;
            }
        }
        drafts.truncate(kept);
    }
}

/// A token's expiry time; the earliest remains.
impl Item for (Token, u64) {
    fn token(&self) -> Token {
        self.0
    }

    fn reduce(times: &mut Vec<Self>) {
        times.sort();
        times.dedup_by_key(|(token, _)| *token);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::hash::{BucketId, PartitionId};
    use crate::store::format::location::Location;

    #[test]
    fn only_the_newest_record_of_each_key_remains_and_takes_memory() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut sorter = Sorter { chunk_items_max: 500, ..Sorter::new() };
        let mut model = BTreeMap::new();
        for number in 0..30_000 {
            let (mark, state) = [
                (0, State::Lost),
                (4, State::Live),
                (4, State::Tombstone),
                (8, State::ContextOnly),
            ][rng.random_range(0..4)];
            let draft = Draft {
                token: Token(rng.random_range(0..1_000)),
                lsn: rng.random(),
                mark,
                place: Location::pending(number),
                partition: PartitionId(0),
                bucket: BucketId(0),
                state,
                may_expire: false,
            };
            sorter.push(draft);
            let newest = model.entry((draft.token, mark)).or_insert(draft);
            *newest = std::cmp::max_by_key(*newest, draft, |draft| draft.lsn);
        }
        let capacity: usize = sorter.chunks.iter().map(|(_, items)| items.capacity()).sum();
        assert!(sorter.chunks.len() > 4 && capacity < model.len() * 3 / 2, "{capacity}");
        let mut expected: Vec<Draft> = model.into_values().collect();
        expected.sort_by_key(|draft| (draft.token, draft.lsn));
        let chunks: Vec<Vec<Draft>> = sorter.into_chunks().collect();
        assert!(chunks.windows(2).all(|two| two[0].last().unwrap().token < two[1][0].token));
        assert!(chunks.concat() == expected);
    }
}
