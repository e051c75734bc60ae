//! The memory that a shard takes besides its table, and the limits that fit it into a budget.
//!
//! The purge schedule grows with the keys, like the index. Everything else is remembered about
//! recent requests or for absent nodes. Each of those tables has a fixed limit in `limits.rs`, and
//! gets at most a share of the shard's budget if that is less. `account.rs` counts what they hold.

use super::account::{Account, Category};
use crate::limits::{
    JOURNAL_BYTES_MAX, LOG_RESULT_BYTES_MAX, MEMBER_COUNT_BYTES_MAX, PAGE_CACHE_BYTES_MAX,
    REQUESTS_REMEMBERED, SCRIPT_CACHE_BYTES_MAX, SNAPSHOT_BYTES_MAX, TRACKING_BYTES_MAX,
};

/// The usual memory of a remembered request id, in bytes.
const REQUEST_BYTES: usize = 128;

/// Each table gets at most one part in this many of the shard's budget.
const REQUESTS_SHARE: usize = 8;
const FORWARDED_SHARE: usize = 12;
const RESULTS_SHARE: usize = 8;
const SNAPSHOTS_SHARE: usize = 4;
const CONSUMERS_SHARE: usize = 4;
const FEED_ANSWERS_SHARE: usize = 8;
const SCRIPTS_SHARE: usize = 16;
const TRACKING_SHARE: usize = 16;
const PAGES_SHARE: usize = 32;
const MEMBER_COUNTS_SHARE: usize = 32;
const JOURNAL_SHARE: usize = 8;
const HINTS_SHARE: usize = 4;
const UNDURABLE_SHARE: usize = 8;

/// This many bytes may be on their way to the disk, however small the budget is.
const UNDURABLE_BYTES_MIN: usize = 1024 * 1024;

/// The memory budget of one shard and its table, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryBudget(pub(crate) usize);

/// A shard's memory use, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemoryUse {
    /// The purge schedule of the keys with a TTL.
    pub(crate) schedule: usize,
    /// Request ids, results for retries, caches, the journal and the list of hints.
    pub(crate) remembered: usize,
    /// What must not make the node refuse values or evict keys, because a slow disk, an absent peer
    /// or a backup causes it. It takes the place of cached values.
    pub(crate) queued: usize,
}

impl MemoryUse {
    pub(crate) fn of(account: &Account) -> Self {
        let mut sums = Self::default();
        for (category, _) in Category::ALL {
            let sum = match category {
                Category::Purges => &mut sums.schedule,
                Category::RequestIds
                | Category::Results
                | Category::RecentResults
                | Category::Scripts
                | Category::Collections
                | Category::Tracking
                | Category::Notifications
                | Category::ChangeFeed
                | Category::Hints => &mut sums.remembered,
                Category::ExpiredKeys
                | Category::DotLogs
                | Category::Repair
                | Category::Snapshots
                | Category::Consumers
                | Category::FeedAnswers
                | Category::DiskQueue => &mut sums.queued,
            };
            *sum += account[category].bytes();
        }
        sums
    }
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self(usize::MAX)
    }
}

impl MemoryBudget {
    /// The request ids that one of `shards` shards remembers.
    pub(crate) fn requests(self, shards: usize) -> usize {
        (REQUESTS_REMEMBERED / shards).min(self.0 / REQUESTS_SHARE / REQUEST_BYTES).max(1)
    }

    /// The ids of forwarded writes that the shard remembers.
    pub(crate) fn forwarded_requests(self) -> usize {
        self.0 / FORWARDED_SHARE / REQUEST_BYTES
    }

    /// The bytes of results that the shard's logs keep for retries.
    pub(crate) fn result_bytes(self) -> usize {
        LOG_RESULT_BYTES_MAX.min(self.0 / RESULTS_SHARE)
    }

    /// The bytes that the consumers of the change feed may take. They displace cached values.
    pub(crate) fn consumer_bytes(self) -> usize {
        self.0 / CONSUMERS_SHARE
    }

    /// The bytes of the answers that they may wait for at once.
    pub(crate) fn feed_answer_bytes(self) -> usize {
        self.0 / FEED_ANSWERS_SHARE
    }

    /// The bytes that snapshots may take. They displace cached values, but fail no write.
    pub(crate) fn snapshot_bytes(self) -> usize {
        SNAPSHOT_BYTES_MAX.min(self.0 / SNAPSHOTS_SHARE)
    }

    /// The bytes of puts that may be undurable. Each takes about three times its size: as a
    /// value, in its batch and in the WAL's group.
    #[inline]
    pub(crate) fn undurable_bytes(self) -> usize {
        UNDURABLE_BYTES_MIN.max(self.0 / UNDURABLE_SHARE)
    }

    /// The bytes that the list of hints may take.
    pub(crate) fn hint_bytes(self) -> usize {
        self.0 / HINTS_SHARE
    }

    /// The bytes of the change feed's journal in one of `shards` shards.
    pub(crate) fn journal_bytes(self, shards: u16) -> usize {
        (JOURNAL_BYTES_MAX / usize::from(shards)).min(self.0 / JOURNAL_SHARE)
    }

    /// The bytes of decoded pages that the shard's leaders keep.
    pub(crate) fn page_cache_bytes(self) -> usize {
        PAGE_CACHE_BYTES_MAX.min(self.0 / PAGES_SHARE)
    }

    /// The bytes that the counts of convergent collections may take.
    pub(crate) fn member_count_bytes(self) -> usize {
        MEMBER_COUNT_BYTES_MAX.min(self.0 / MEMBER_COUNTS_SHARE)
    }

    /// The bytes for the keys that the shard's connections track, and for those that it reports.
    pub(crate) fn tracking_bytes(self) -> usize {
        TRACKING_BYTES_MAX.min(self.0 / TRACKING_SHARE)
    }

    /// The bytes of scripts that the shard caches.
    pub(crate) fn script_bytes(self) -> usize {
        SCRIPT_CACHE_BYTES_MAX.min(self.0 / SCRIPTS_SHARE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::RequestId;
    use crate::causality::{Actor, Dot};
    use crate::hash::Token;
    use crate::shard::dispatch::Shard;
    use crate::shard::dispatch::ShardConfig;
    use crate::shard::protocol::stamp::Stamp;
    use crate::time::Now;

    #[test]
    fn request_ids_are_counted_and_stay_within_their_share() {
        const BUDGET: usize = 1024 * 1024;
        let mut shard = Shard::new(ShardConfig { shards: 1, ..ShardConfig::default() });
        shard.fit_memory(MemoryBudget(BUDGET));
        for seq in 1..5_000 {
            let (id, dot) = (RequestId(u128::from(seq) << 64), Dot { actor: Actor(1), seq });
            let fingerprint = crate::api::SEVERAL_KEYS;
            let stamp =
                Stamp { id, at_ms: 0, dot, fingerprint, existed: false, in_logged_batch: false };
            shard.shared.requests.insert(Token(seq), stamp, Now::default());
        }
        let share = BUDGET / REQUESTS_SHARE;
        assert!((share..share * 4 / 3).contains(&shard.memory_use().remembered));
    }

    #[test]
    fn a_large_budget_leaves_the_fixed_limits() {
        let budget = MemoryBudget(384 * 1024 * 1024);
        assert_eq!(
            (budget.requests(1), budget.result_bytes(), budget.script_bytes()),
            (REQUESTS_REMEMBERED, LOG_RESULT_BYTES_MAX, SCRIPT_CACHE_BYTES_MAX)
        );
    }
}
