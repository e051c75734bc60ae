//! The consistency levels that keep an eviction from revealing an older value.
//!
//! A delete removes the versions that it has read. If it missed an older one, that would be the
//! key's value afterwards. So every write of an evicting bucket needs a majority of all replicas,
//! without hints, and an eviction reads a majority. While it can it reads every replica, to find
//! also the writes that were never acknowledged or are older than the policy.

use crate::api::{Consistency, Request};
use crate::hash::{BucketId, Key, PartitionId};
use crate::planted::{Bug, planted};
use crate::shard::view::{Quorum, ShardView};

/// Raises a write of an evicting bucket to `quorum`.
#[inline(always)]
pub(crate) fn raise_write(view: &ShardView, request: &mut Request) {
    if planted(Bug::EvictingWriteNotRaised) {
        return;
    }
    if !view.has_evicting_buckets()
        || !request.op.is_write()
        || request.op.deferral().is_some()
        || !request.op.bucket().is_some_and(|bucket| view.evicts(bucket))
    {
        return;
    }
    if needs_no_majority(request.consistency()) {
        request.set_consistency(Consistency::Quorum);
    }
    let minority = 1..=view.replicas(PartitionId(0)).len() / 2;
    request.w.take_if(|w| minority.contains(&usize::from(*w)));
}

/// The level at which a key can be evicted now, if it can.
pub(super) fn of_eviction(view: &ShardView, key: &Key, is_degraded: bool) -> Option<Consistency> {
    in_partition(view, view.place(key).ok()?.partition, key.bucket, is_degraded)
}

/// Like `of_eviction`, for the keys that a bucket has in a partition. `is_degraded` is set if some
/// replica is slow.
pub(super) fn in_partition(
    view: &ShardView,
    id: PartitionId,
    bucket: BucketId,
    is_degraded: bool,
) -> Option<Consistency> {
    if !view.evicts(bucket) || !is_open(view, id, bucket) {
        return None;
    }
    if !is_degraded && view.holders(id).into_iter().all(|node| view.reaches(node)) {
        return Some(Consistency::All);
    }
    Quorum::majority(view.replicas(id)).is_reachable(view).then_some(Consistency::Quorum)
}

/// Whether the log may delete the expired keys that a bucket has in a partition. It reads a
/// majority, so it could miss an extension of a TTL that fewer replicas have acknowledged.
pub(super) fn deletes_expired(view: &ShardView, id: PartitionId, bucket: BucketId) -> bool {
    let Some(layout) = view.layout() else { return false };
    let level = layout.buckets.policy(bucket).map(|policy| policy.level).unwrap_or_default();
    (!needs_no_majority(level) || view.evicts(bucket) || !layout.has_peers())
        && !layout.is_convergent(bucket)
        && is_open(view, id, bucket)
        && Quorum::majority(view.replicas(id)).is_reachable(view)
}

fn is_open(view: &ShardView, id: PartitionId, bucket: BucketId) -> bool {
    view.serves(id)
        && view.layout().is_some_and(|layout| {
            !layout.extension.partitioning.closed.contains(&bucket)
                && layout.conversion(bucket).is_none()
        })
}

fn needs_no_majority(level: Consistency) -> bool {
    matches!(
        level,
        Consistency::One | Consistency::Sloppy | Consistency::Local | Consistency::Available
    )
}
