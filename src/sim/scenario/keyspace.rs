//! The names and sizes of the workloads' keys, as far as hosts and oracles must know them.

use peerage_core::api::FUNCTIONS_BUCKET;
use peerage_core::hash::{BucketId, Key};

/// The buckets of ordered keys in masterless mode. A key's name begins with that of its bucket.
pub(crate) const ORDINARY: &str = "log";
pub(crate) const LINEARIZABLE: &str = "lin";
/// The bucket in which drawn commands meet evictions and conversions.
pub(crate) const MIXED: &str = "mixed";

/// The votes on keys with this prefix are recorded, like those on the causal oracle's keys.
pub(crate) const VOTED_PREFIX: &str = "log:vote";
/// The keys on which a write at level `one` races a transaction across partitions.
pub(crate) const WEAK_PREFIX: &str = "log:weak";

/// The evictable keys that a shard keeps.
pub(crate) const KEYS_PER_SHARD: u64 = 3;
/// Maximum size of a random value: larger than the largest disk page.
pub(crate) const VALUE_BYTES_MAX: usize = 9_000;

/// The bucket of an ordered key in masterless mode.
pub(crate) fn bucket_of(key: &Key) -> Option<&'static str> {
    let begins_with = |name: &&str| {
        key.bytes.strip_prefix(name.as_bytes()).is_some_and(|rest| rest.starts_with(b":"))
    };
    [ORDINARY, LINEARIZABLE].into_iter().find(begins_with)
}

/// Whether this is the key that `FUNCTION LOAD` writes.
pub(crate) fn holds_functions(key: &Key) -> bool {
    key.bytes == "libraries" && key.bucket == BucketId::named(FUNCTIONS_BUCKET)
}

/// Whether a key has the form of those that the pipeline clients draw.
pub(crate) fn is_pipeline_key(key: &Key) -> bool {
    !key.bucket.is_internal() && matches!(key.bytes[..], [b'p', b'1'..=b'9', ..])
}
