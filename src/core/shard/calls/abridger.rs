//! Collects the keys that a walk lists without their names and values (`protocol/listing.rs`).

use crate::causality::{Dot, Dots, Object, PartitionClock};
use crate::hash::{Key, Token};
use crate::shard::protocol::buckets::LOCAL_BUCKETS;
use crate::shard::protocol::listing::AbridgedKey;
use crate::shard::replica::{IndexEntry, Table};

#[derive(Debug)]
pub(crate) struct Abridger {
    /// If set, only keys whose versions are all among these events are abridged.
    seen: Option<PartitionClock>,
    /// In no particular order.
    pub(crate) keys: Vec<AbridgedKey>,
}

impl Abridger {
    pub(crate) fn new(seen: Option<PartitionClock>) -> Self {
        Self { seen, keys: Vec::new() }
    }

    /// Abridges a key from the index alone, and returns whether that was possible.
    pub(super) fn take_entry(&mut self, table: &dyn Table, entry: &IndexEntry) -> bool {
        let version = table.sole_version(entry, &LOCAL_BUCKETS);
        let Some((mark, dot)) = version.filter(|&(_, dot)| self.is_seen(dot)) else { return false };
        self.keys.push(AbridgedKey { id: (entry.token, mark), dots: Dots::from([dot]) });
        true
    }

    /// Abridges a stored object of a replica with this clock, if possible, and returns its size.
    pub(crate) fn take_object(
        &mut self,
        key: &Key,
        stored: &Object,
        clock: &PartitionClock,
    ) -> Option<usize> {
        if stored.entries.is_empty()
            || stored.ctx.iter().any(|(actor, seq)| seq > clock.base_of(actor))
            || !stored.dots().all(|dot| self.is_seen(dot))
        {
            return None;
        }
        self.keys.push(AbridgedKey { id: (key.token, key.mark), dots: stored.dots().collect() });
        self.keys.last().map(AbridgedKey::bytes)
    }

    /// Drops the keys from `next` on, because they will be examined again.
    pub(crate) fn end_before(&mut self, next: Option<Token>) {
        self.keys.retain(|key| next.is_none_or(|next| key.id.0 < next));
    }

    fn is_seen(&self, dot: Dot) -> bool {
        self.seen.as_ref().is_none_or(|seen| seen.contains(dot))
    }
}
