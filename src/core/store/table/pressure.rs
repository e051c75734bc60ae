//! How much a table asks eviction to free.

use super::Store;
use super::index::ENTRY_BYTES;
use crate::limits::{
    EVICTION_MEMORY_PERCENT, EVICTION_URGENT_PERCENT, EVICTIONS_MAX, EXPIRED_MEMORY_PERCENT,
};
use crate::shard::{Pressure, Table as _};
use crate::store::format::codec::to_u64;

/// Up to 1/`BATCH_SHARE` of the keys go beyond what is needed, so that evictions share fsyncs.
const BATCH_SHARE: usize = 512;
/// Writes wait when pending puts leave less than 1/`MARGIN_SHARE` of the budget.
const MARGIN_SHARE: usize = 32;

impl Store {
    pub(super) fn eviction_pressure(&self) -> Pressure {
        let (needed, max) = self.node_fill();
        let expired_elsewhere = self.budget.others.held.expired;
        let excess = needed.saturating_sub(max / 100 * EVICTION_MEMORY_PERCENT + expired_elsewhere);
        let excess = self.own_part(excess);
        let batch = (self.index.len() / BATCH_SHARE).min(EVICTIONS_MAX / 2);
        let keys = if excess > 0 { excess.div_ceil(ENTRY_BYTES) + batch } else { 0 };
        let is_behind = needed > max / 100 * EVICTION_URGENT_PERCENT || self.disk_excess.is_urgent;
        let used = self.memory_bytes() + self.budget.charged();
        let is_urgent = self.evicts && is_behind
            || used + max / MARGIN_SHARE > self.budget.available()
            || self.is_full();
        Pressure {
            keys: to_u64(keys),
            bytes: self.disk_excess.bytes,
            is_urgent,
            is_short: is_urgent
                || needed > max / 100 * EXPIRED_MEMORY_PERCENT
                || self.disk_excess.is_short,
            has_expired_elsewhere: expired_elsewhere > 0,
        }
    }

    /// This shard's part of the node's excess follows its part of the evictable keys. With less
    /// than half of the average it evicts nothing, so that a large cache does not push out a small
    /// one.
    fn own_part(&self, excess: usize) -> usize {
        let own = self.budget.evictable;
        let all = own + self.budget.others.held.evictable;
        if excess == 0 || own == all {
            excess
        } else if self.budget.of_node(2 * own) < all {
            0
        } else {
            excess.div_ceil(all / own)
        }
    }
}
