//! The hand of the eviction clock. In each revolution it passes every partition that has evictable
//! keys. Each shard has an order of its own, so that replicas rarely choose the same keys at once.

use rand::RngExt as _;

use super::levels;
use crate::hash::{BucketId, PartitionId, Token};
use crate::shard::calls::Context;
use crate::shard::replica::{Duty, IndexEntry, Partition, Table};

#[derive(Debug, Default)]
pub(super) struct Hand {
    /// The tokens that are left in this revolution; the current range is the last.
    ranges: Vec<(Token, Token)>,
    /// The buckets of this revolution.
    buckets: Vec<BucketId>,
    /// An odd factor that orders the partitions.
    order: Option<u16>,
}

/// The result of one move.
#[derive(Clone, Copy, Debug)]
pub(super) enum Found {
    /// A key that has not been used lately, and the bytes of its record.
    Cold(IndexEntry, u64),
    Nothing,
    /// A revolution has ended.
    End,
    /// No key can be evicted now.
    NoKeys,
}

impl Hand {
    pub(super) fn advance(&mut self, cx: &mut Context<'_>) -> Found {
        if self.ranges.is_empty() {
            self.begin_revolution(cx);
        }
        let Some((from, to)) = self.ranges.pop() else { return Found::NoKeys };
        let moved = cx.table.move_hand((from, to), &self.buckets);
        self.ranges.extend(moved.next.map(|next| (next, to)));
        match moved.cold {
            Some((entry, bytes)) => Found::Cold(entry, bytes),
            None if self.ranges.is_empty() => Found::End,
            None => Found::Nothing,
        }
    }

    fn begin_revolution(&mut self, cx: &mut Context<'_>) {
        let Some(layout) = cx.view.layout() else { return };
        self.buckets = cx.view.evicting_buckets();
        let mut ids: Vec<PartitionId> = evictable(cx, &self.buckets).map(|(id, _)| id).collect();
        ids.dedup();
        let order = *self.order.get_or_insert_with(|| cx.random.random::<u16>() | 1);
        ids.sort_unstable_by_key(|id| id.0.wrapping_add(1).wrapping_mul(order));
        self.ranges = ids.into_iter().map(|id| id.tokens(layout.partitions)).collect();
    }
}

/// The keys that the shard can evict now.
pub(crate) fn evictable_keys(cx: &Context<'_>) -> u64 {
    if !cx.view.has_evicting_buckets() {
        return 0;
    }
    evictable(cx, &cx.view.evicting_buckets()).map(|(_, keys)| keys).sum()
}

/// The keys of each partition and bucket that has some which can be evicted now.
fn evictable(cx: &Context<'_>, buckets: &[BucketId]) -> impl Iterator<Item = (PartitionId, u64)> {
    let ready = cx.partitions.iter().filter(|owned| owned.may(Duty::Purge)).map(Partition::id);
    let places = ready.flat_map(move |id| buckets.iter().map(move |&bucket| (id, bucket)));
    places.filter_map(|(id, bucket)| {
        let keys = cx.table.count(id, bucket);
        (keys > 0 && levels::in_partition(cx.view, id, bucket, false).is_some())
            .then_some((id, keys))
    })
}

/// The keys that these buckets have in a partition.
pub(super) fn count(table: &dyn Table, id: PartitionId, buckets: &[BucketId]) -> u64 {
    buckets.iter().map(|&bucket| table.count(id, bucket)).sum()
}
