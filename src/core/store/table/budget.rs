//! A table's memory budget, and what is charged to it from outside the table.

use crate::shard::MemoryUse;

/// All figures are in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Budget {
    /// The budget of the table and its shard.
    pub(crate) max: usize,
    /// This shard's part of the memory of the search index.
    pub(crate) search: usize,
    /// This shard's part of the WAL's filters and bitmaps.
    pub(crate) wal: usize,
    /// This shard's part of the queues to other nodes.
    pub(crate) links: usize,
    pub(crate) shard: MemoryUse,
}

impl Budget {
    /// The part of the budget that the table cannot use. Memory that deleting keys would not free
    /// takes at most two thirds, and the search index at most half, so they cannot stop all writes.
    pub(super) fn charged(&self) -> usize {
        let lasting = self.search.min(self.max / 2) + self.shard.remembered;
        self.shard.schedule + self.wal + lasting.min(self.max / 3 * 2)
    }

    /// The queues to the disk and to other nodes. They displace cached values, but are not
    /// charged, because a slow peer must not make this node refuse writes or evict keys.
    pub(super) fn queued(&self) -> usize {
        self.shard.queued + self.links
    }

    /// The memory of the shard, the WAL and the queues.
    pub(crate) fn beside_table(&self) -> usize {
        self.shard.schedule + self.shard.remembered + self.wal + self.queued()
    }
}
