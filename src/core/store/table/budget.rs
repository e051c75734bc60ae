//! A table's memory budget, and what is charged to it from outside the table.
//!
//! The budget belongs to the node. Each shard has an equal share, which sizes its small tables, but
//! its keys and cached values may take whatever the other shards leave. So the node refuses values
//! and evicts keys by the sum over its shards, which the shell reports as [`OtherShards`].

use super::Store;
use super::index::ENTRY_BYTES;
use super::tail_cache::tail_bytes;
use crate::shard::MemoryUse;
use crate::store::format::codec::to_usize;

/// All figures are in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Budget {
    /// The share of the table and its shard.
    pub(crate) max: usize,
    /// This shard's part of the memory of the search index.
    pub(crate) search: usize,
    /// This shard's part of the WAL's filters and bitmaps.
    pub(crate) wal: usize,
    /// This shard's part of the connections, and of the queues to other nodes.
    pub(crate) links: usize,
    pub(crate) shard: MemoryUse,
    /// The index entries of this shard's keys that can be evicted now.
    pub(crate) evictable: usize,
    /// Those of its expired keys, which go first.
    pub(crate) expired: usize,
    pub(crate) others: OtherShards,
}

/// What a shard takes of the node's budget, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holdings {
    /// What neither an fsync nor shrinking the caches would free.
    pub needed: usize,
    /// The puts that are not durable yet.
    pub pending: usize,
    /// Cached values, and the queues that displace them.
    pub cached: usize,
    /// The part of `needed` that is the index entries of evictable keys.
    pub evictable: usize,
    /// The same for expired keys.
    pub expired: usize,
}

/// The other shards of the node.
#[derive(Clone, Copy, Debug, Default)]
pub struct OtherShards {
    pub count: usize,
    /// The sum of their holdings.
    pub held: Holdings,
}

impl Budget {
    /// The sum over the node's shards of something of which each has this share.
    pub(super) fn of_node(&self, share: usize) -> usize {
        share.saturating_mul(self.others.count + 1)
    }

    /// What the other shards leave to this one, if they give up their caches.
    pub(super) fn available(&self) -> usize {
        self.of_node(self.max).saturating_sub(self.others.held.needed + self.others.held.pending)
    }

    /// The part of the budget that the table cannot use. Memory that deleting keys would not free
    /// takes at most two thirds, and the search index at most half, so they cannot stop all writes.
    pub(crate) fn charged(&self) -> usize {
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

impl Store {
    pub(crate) fn holdings(&self) -> Holdings {
        Holdings {
            needed: self.needed_bytes(),
            pending: self.pending_bytes,
            cached: self.tail.bytes() + self.cache.bytes() + self.budget.queued(),
            evictable: self.budget.evictable,
            expired: self.budget.expired,
        }
    }

    pub(crate) fn set_evictable_keys(&mut self, keys: u64) {
        self.budget.evictable = to_usize(keys) * ENTRY_BYTES;
    }

    pub(crate) fn set_expired_keys(&mut self, keys: usize) {
        self.budget.expired = keys * ENTRY_BYTES;
    }

    /// The memory that the node's shards cannot give up, and their budget.
    pub(crate) fn node_fill(&self) -> (usize, usize) {
        (self.needed_bytes() + self.budget.others.held.needed, self.budget.of_node(self.budget.max))
    }

    /// Sizes the caches. Those of all shards get at most half of the remaining memory, so they
    /// never cause a write to be refused. A shard can always have an equal part of that.
    pub(crate) fn fit_caches(&mut self) {
        let Budget { others, .. } = self.budget;
        let left = self.budget.available().saturating_sub(self.needed_bytes() + self.pending_bytes);
        let of_all = self.budget.of_node(self.cache_max).min(left / 2);
        let allowed = of_all.saturating_sub(others.held.cached).max(of_all / (others.count + 1));
        let allowed = allowed.saturating_sub(self.budget.queued());
        self.tail.limit(tail_bytes(allowed));
        self.cache.limit(allowed - tail_bytes(allowed));
    }
}
