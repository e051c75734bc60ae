//! Keeps the results of all logs of a shard within one limit of memory.
//!
//! A log deletes its old results only when it is written, so that cannot bound their sum. Above the
//! limit, the shard drops results from memory, the oldest first, whichever log has them. Large
//! replies go before any id does, so that a few large values do not end the retries of all other
//! clients. Either way a retry is answered as unknown, and is never applied (`results.rs`).

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::results::ResultCache;
use crate::shard::calls::Context;
use crate::shard::replica::{Category, Meter};
use crate::time::Mono;

/// Each pass frees this fraction of the limit, so that passes are rare.
const STEP_SHARE: usize = 16;
/// It frees at most so many bytes more than it must, so that it is short.
const STEP_BYTES_MAX: usize = 512 * 1024;

#[derive(Debug, Default)]
pub(super) struct ResultLimit {
    /// Set if the last pass left too many results, because they had to stay: the bytes from which
    /// another pass is worth its time.
    retry_bytes: Option<usize>,
}

impl ResultLimit {
    #[inline]
    pub(super) fn is_exceeded(&self, cx: &Context<'_>) -> bool {
        let bytes_max = self.retry_bytes.unwrap_or_else(|| cx.memory.result_bytes());
        cx.meter(Category::Results).bytes() > bytes_max
    }

    /// Whether a later pass must drop results that had to stay.
    pub(super) fn is_unfinished(&self) -> bool {
        self.retry_bytes.is_some()
    }

    #[cold]
    pub(super) fn enforce(&mut self, cx: &Context<'_>, caches: &mut [&mut ResultCache]) {
        let (meter, bytes_max) = (cx.meter(Category::Results), cx.memory.result_bytes());
        let step = (bytes_max / STEP_SHARE).min(STEP_BYTES_MAX);
        let target = bytes_max - step;
        let large_bytes: usize = caches.iter().map(|cache| cache.large_reply_bytes()).sum();
        let with_half = meter.bytes() - large_bytes.saturating_sub(bytes_max / 2);
        let oldest_reply = ResultCache::oldest_large_reply;
        let drop_reply = |cache: &mut ResultCache| cache.drop_large_reply(meter);
        drop_down_to(meter, target.max(with_half), caches, oldest_reply, drop_reply);
        let oldest_record = |cache: &ResultCache| cache.oldest_droppable_record(cx.own_now);
        drop_down_to(meter, target, caches, oldest_record, |cache| cache.drop_record(cx.own_now));
        drop_down_to(meter, target, caches, oldest_reply, drop_reply);
        self.retry_bytes = (meter.bytes() > target).then(|| bytes_max.max(meter.bytes() + step));
    }
}

/// Lets the cache whose `oldest` is the earliest drop that, until the meter is at `target`.
fn drop_down_to(
    meter: &Meter,
    target: usize,
    caches: &mut [&mut ResultCache],
    oldest: impl Fn(&ResultCache) -> Option<Mono>,
    drop_oldest: impl Fn(&mut ResultCache),
) {
    if meter.bytes() <= target {
        return;
    }
    let ranked = |cache: &ResultCache, index: usize| Some(Reverse((oldest(cache)?, index)));
    let mut order: BinaryHeap<_> =
        caches.iter().enumerate().filter_map(|(index, cache)| ranked(cache, index)).collect();
    while meter.bytes() > target
        && let Some(Reverse((_, index))) = order.pop()
    {
        drop_oldest(caches[index]);
        order.extend(ranked(caches[index], index));
    }
}
