//! The keys that have expired and are not purged yet. The table counts them, and COUNT must not.

use std::collections::BTreeMap;

use crate::hash::{BucketId, PartitionId, Token};

/// The memory of one key in bytes, with its share of the tree.
const KEY_BYTES: usize = 28;

#[derive(Debug, Default)]
pub(in crate::shard) struct ExpiredKeys {
    keys: BTreeMap<Token, (PartitionId, BucketId)>,
    counts: BTreeMap<(PartitionId, BucketId), u64>,
    /// When the last key was added, in milliseconds since the Unix epoch.
    latest_ms: u64,
}

impl ExpiredKeys {
    pub(super) fn insert(&mut self, token: Token, place: (PartitionId, BucketId), unix_ms: u64) {
        self.remove(token);
        self.keys.insert(token, place);
        *self.counts.entry(place).or_default() += 1;
        self.latest_ms = self.latest_ms.max(unix_ms);
    }

    #[inline]
    pub(super) fn remove(&mut self, token: Token) {
        if !self.keys.is_empty()
            && let Some(place) = self.keys.remove(&token)
        {
            self.counts.entry(place).and_modify(|count| *count -= 1);
        }
    }

    pub(super) fn contains(&self, token: Token) -> bool {
        self.keys.contains_key(&token)
    }

    pub(in crate::shard) fn count(&self, partition: PartitionId, bucket: BucketId) -> u64 {
        self.counts.get(&(partition, bucket)).copied().unwrap_or(0)
    }

    /// Takes all keys if the clock has gone back, because they may be live again.
    pub(super) fn take_doubtful(&mut self, unix_ms: u64) -> Vec<Token> {
        if unix_ms < self.latest_ms {
            std::mem::take(self).keys.into_keys().collect()
        } else {
            Vec::new()
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.keys.len() * KEY_BYTES
    }
}
