//! The decoded pages that the leaders of one shard keep between rounds.
//!
//! The pages of a partition are those after one entry of its log, within one ballot. A round uses
//! them only if it follows exactly that entry, and then adds its own writes. So the pages are
//! dropped after a withdrawn offer, a rollback or another leader's entry, although none of these
//! tells the cache.
//!
//! Pages are evicted by the CLOCK algorithm, and only between rounds, because the patches of a
//! round are computed from the pages that it has read.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::api::collection::paged::{PageId, StoredPage};
use crate::causality::Dot;
use crate::hash::PartitionId;
use crate::planted::{Bug, planted};
use crate::shard::protocol::consensus::{Ballot, EntryId};

/// The approximate memory of a page besides its contents: its slot, and the headers of its buffers.
const SLOT_BYTES: usize = 384;

/// The pages that a round writes; `None` deletes one.
pub(super) type WrittenPages = BTreeMap<PageId, Option<StoredPage>>;

type Name = (PartitionId, PageId);

#[derive(Debug, Default)]
pub(crate) struct PageCache {
    pages: BTreeMap<Name, CachedPage>,
    /// The partitions that may have pages here. The position is `None` while a round is changing
    /// the pages.
    positions: BTreeMap<PartitionId, Option<Position>>,
    /// Where eviction goes on.
    hand: Option<Name>,
    bytes: usize,
    pub(crate) bytes_max: usize,
}

/// The state of a log after one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) ballot: Ballot,
    pub(super) entry: EntryId,
    pub(super) last: Dot,
}

#[derive(Debug)]
pub(super) struct CachedPage {
    pub(super) page: StoredPage,
    /// The patch that is stored beside the page, and is applied to it here; empty if there is none.
    pub(super) patch: Bytes,
    /// Whether the page was used again since it was cached, or since the hand last passed it.
    is_used: bool,
}

impl PageCache {
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn begin_round(&mut self, partition: PartitionId, position: Position) {
        if self.positions.get(&partition).is_some_and(|cached| *cached != Some(position)) {
            self.forget(partition);
        }
    }

    /// Ends a round, and evicts pages until the cache fits. `position` is the log's position after
    /// the round's entry, if the round has one.
    pub(super) fn end_round(&mut self, partition: PartitionId, position: Position) {
        if let Some(known) = self.positions.get_mut(&partition) {
            *known = Some(position);
        }
        while self.bytes > self.bytes_max {
            self.evict();
        }
    }

    pub(super) fn get(&mut self, partition: PartitionId, id: PageId) -> Option<&CachedPage> {
        let cached = self.pages.get_mut(&(partition, id))?;
        cached.is_used = true;
        Some(cached)
    }

    pub(super) fn insert(
        &mut self,
        partition: PartitionId,
        id: PageId,
        page: StoredPage,
        patch: Bytes,
    ) {
        self.positions.insert(partition, None);
        let new = CachedPage { page, patch, is_used: false };
        self.bytes += new.memory_bytes();
        if let Some(old) = self.pages.get_mut(&(partition, id)) {
            self.bytes -= old.memory_bytes();
            *old = CachedPage { is_used: true, ..new };
        } else {
            self.pages.insert((partition, id), new);
        }
    }

    pub(super) fn remove(&mut self, partition: PartitionId, id: PageId) {
        self.bytes -= self.pages.remove(&(partition, id)).map_or(0, |page| page.memory_bytes());
    }

    /// Drops the pages of a partition.
    pub(super) fn forget(&mut self, partition: PartitionId) {
        if planted(Bug::StalePagesKept) {
            return;
        }
        if self.positions.remove(&partition).is_none() {
            return;
        }
        while let Some((&(owner, id), _)) = self.pages.range((partition, PageId::FIRST)..).next()
            && owner == partition
        {
            self.remove(partition, id);
        }
    }

    /// Moves the hand to the next unused page and drops that, or else back to the start.
    fn evict(&mut self) {
        let mut rest = self.pages.range_mut(self.hand.unwrap_or((PartitionId(0), PageId::FIRST))..);
        self.hand =
            rest.find_map(|(name, page)| (!std::mem::take(&mut page.is_used)).then_some(*name));
        if let Some((partition, id)) = self.hand {
            self.remove(partition, id);
        }
    }
}

impl CachedPage {
    fn memory_bytes(&self) -> usize {
        SLOT_BYTES + self.page.memory_bytes() + self.patch.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: PartitionId = PartitionId(1);

    fn after(index: u64) -> Position {
        let ballot = Ballot::default();
        Position { ballot, entry: EntryId { ballot, index }, last: Dot::default() }
    }

    fn add(cache: &mut PageCache, partition: PartitionId, number: u64) -> PageId {
        let id = PageId { number, ..PageId::FIRST };
        cache.insert(partition, id, StoredPage::decode(id, vec![9; 1_000].into()), Bytes::new());
        id
    }

    #[test]
    fn pages_serve_only_the_round_that_directly_follows_their_entry() {
        let ballot = Ballot { epoch: 9, ..Ballot::default() };
        for next in [after(4), after(5), after(6), Position { ballot, ..after(5) }] {
            let mut cache = PageCache { bytes_max: usize::MAX, ..PageCache::default() };
            let (id, other) = (add(&mut cache, OURS, 7), add(&mut cache, PartitionId(2), 7));
            cache.end_round(OURS, after(5));
            cache.begin_round(OURS, next);
            assert_eq!(cache.get(OURS, id).is_some(), next == after(5));
            assert!(cache.get(PartitionId(2), other).is_some());
        }
    }

    #[test]
    fn the_writes_of_a_round_that_does_not_end_are_dropped() {
        let mut cache = PageCache { bytes_max: usize::MAX, ..PageCache::default() };
        add(&mut cache, OURS, 7);
        cache.end_round(OURS, after(5));
        add(&mut cache, OURS, 7);
        cache.begin_round(OURS, after(5));
        assert_eq!(cache.memory_bytes(), 0);
    }

    #[test]
    fn a_page_in_use_outlasts_a_walk_that_exceeds_the_budget() {
        let mut cache = PageCache { bytes_max: 10_000, ..PageCache::default() };
        let hot = add(&mut cache, OURS, 7);
        for number in 8..100 {
            assert!(cache.get(OURS, hot).is_some());
            add(&mut cache, OURS, number);
            cache.end_round(OURS, after(5));
            assert!(cache.pages.len() < 10 && cache.memory_bytes() <= 10_000);
        }
    }
}
