//! The keys that have expired and are not purged yet. The table counts them, and COUNT must not.

use std::collections::BTreeMap;

use crate::hash::{BucketId, Key, PartitionId, Token};

/// The memory of one key in bytes, with its share of the tree.
const KEY_BYTES: usize = 28;

#[derive(Debug, Default)]
pub(crate) struct ExpiredKeys {
    keys: BTreeMap<Token, (PartitionId, BucketId)>,
    counts: BTreeMap<(PartitionId, BucketId), u64>,
    /// When the last key was added, in milliseconds since the Unix epoch.
    latest_ms: u64,
}

impl ExpiredKeys {
    pub(crate) fn insert(&mut self, token: Token, place: (PartitionId, BucketId), unix_ms: u64) {
        if place.1.is_internal() {
            return;
        }
        self.remove(token);
        self.keys.insert(token, place);
        *self.counts.entry(place).or_default() += 1;
        self.latest_ms = self.latest_ms.max(unix_ms);
    }

    #[inline]
    pub(crate) fn remove(&mut self, token: Token) {
        if !self.keys.is_empty()
            && let Some(place) = self.keys.remove(&token)
        {
            self.counts.entry(place).and_modify(|count| *count -= 1);
        }
    }

    /// Removes a key. Ignores hints and refusal records, which share the token of their key.
    #[inline]
    pub(crate) fn remove_key(&mut self, key: &Key) {
        if !key.bucket.is_internal() {
            self.remove(key.token);
        }
    }

    pub(crate) fn contains(&self, token: Token) -> bool {
        self.keys.contains_key(&token)
    }

    pub(crate) fn count(&self, partition: PartitionId, bucket: BucketId) -> u64 {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::protocol::buckets::REFUSED_BUCKET;

    #[test]
    fn an_internal_record_with_the_same_token_leaves_a_key_expired() {
        let (mut expired, key, partition) =
            (ExpiredKeys::default(), Key::plain("k"), PartitionId(0));
        expired.insert(key.token, (partition, key.bucket), 1);
        expired.insert(key.token, (partition, REFUSED_BUCKET), 1);
        expired.remove_key(&Key { bucket: REFUSED_BUCKET, ..key.clone() });
        assert_eq!(expired.count(partition, key.bucket), 1);
        expired.remove_key(&key);
        assert_eq!(expired.count(partition, key.bucket), 0);
    }
}
