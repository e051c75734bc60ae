//! The keys that have expired and are not purged yet. The table counts them, and COUNT must not.
//!
//! When room is short, each is offered once to be deleted before its purge (`features/eviction/`).

use std::collections::{BTreeMap, VecDeque};

use crate::causality::Object;
use crate::hash::{BucketId, Key, PartitionId, Token};

/// The memory of one key in bytes, with its share of the tree.
const KEY_BYTES: usize = 28;
/// The bounds on the keys of which it is remembered when they were added, in keys and milliseconds.
const RECENT_MAX: usize = 8 * 1024;
const RECENT_MS: u64 = 2_000;

#[derive(Debug, Default)]
pub(crate) struct ExpiredKeys {
    /// The keys that have not been offered.
    waiting: BTreeMap<Token, (PartitionId, BucketId)>,
    offered: BTreeMap<Token, (PartitionId, BucketId)>,
    counts: BTreeMap<(PartitionId, BucketId), u64>,
    /// When the last key was added, in milliseconds since the Unix epoch.
    latest_ms: u64,
    /// The keys that were added last, each with the time of that.
    recent: VecDeque<(u64, Token)>,
    /// `recent` has all keys that were added after this time.
    forgotten_ms: u64,
}

impl ExpiredKeys {
    pub(crate) fn insert(&mut self, token: Token, place: (PartitionId, BucketId), unix_ms: u64) {
        if place.1.is_internal() {
            return;
        }
        self.remove(token);
        self.waiting.insert(token, place);
        *self.counts.entry(place).or_default() += 1;
        self.latest_ms = self.latest_ms.max(unix_ms);
        self.recent.push_back((unix_ms, token));
        while let Some(&(at_ms, _)) = self.recent.front()
            && (self.recent.len() > RECENT_MAX || at_ms.saturating_add(RECENT_MS) < self.latest_ms)
        {
            self.recent.pop_front();
            self.forgotten_ms = self.forgotten_ms.max(at_ms);
        }
    }

    /// The keys that may have been alive at a recent time; `None` if that is too long ago.
    pub(crate) fn added_after(&self, unix_ms: u64) -> Option<impl Iterator<Item = Token>> {
        let later = self.recent.iter().filter(move |(at_ms, _)| *at_ms > unix_ms);
        (self.forgotten_ms <= unix_ms).then_some(later.map(|&(_, token)| token))
    }

    #[inline]
    pub(crate) fn remove(&mut self, token: Token) {
        if !self.is_empty()
            && let Some(place) = self.waiting.remove(&token).or_else(|| self.offered.remove(&token))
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

    /// Removes a key that was stored again, unless it still has only expired values.
    #[inline]
    pub(super) fn on_put(&mut self, key: &Key, object: &Object) {
        if !self.is_empty() && !object.has_only_expired(self.latest_ms) {
            self.remove_key(key);
        }
    }

    pub(crate) fn contains(&self, token: Token) -> bool {
        self.waiting.contains_key(&token) || self.offered.contains_key(&token)
    }

    #[inline]
    fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.offered.is_empty()
    }

    /// The number of keys that have not been offered.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Offers the next waiting key around the ring. It stays listed.
    pub(crate) fn offer(&mut self, from: Token) -> Option<(Token, (PartitionId, BucketId))> {
        let next = self.waiting.range(from..).next().or_else(|| self.waiting.first_key_value());
        let (&token, &place) = next?;
        self.waiting.remove(&token);
        self.offered.insert(token, place);
        Some((token, place))
    }

    pub(crate) fn count(&self, partition: PartitionId, bucket: BucketId) -> u64 {
        self.counts.get(&(partition, bucket)).copied().unwrap_or(0)
    }

    /// The tokens of a bucket's keys, in a ring of this many partitions.
    pub(crate) fn tokens(&self, bucket: BucketId, ring_size: u16) -> impl Iterator<Item = Token> {
        let places = self.counts.iter().filter(move |&(place, &n)| place.1 == bucket && n > 0);
        let keys = places.flat_map(move |(place, _)| {
            let (first, last) = place.0.tokens(ring_size);
            self.waiting.range(first..=last).chain(self.offered.range(first..=last))
        });
        keys.filter(move |(_, place)| place.1 == bucket).map(|(&token, _)| token)
    }

    /// Takes all keys if the clock has gone back, because they may be live again.
    pub(super) fn take_doubtful(&mut self, unix_ms: u64) -> Vec<Token> {
        if unix_ms < self.latest_ms {
            let Self { waiting, offered, .. } = std::mem::take(self);
            waiting.into_keys().chain(offered.into_keys()).collect()
        } else {
            Vec::new()
        }
    }

    /// The memory of the keys that stay until their purge.
    pub(super) fn memory_bytes(&self) -> usize {
        self.offered.len() * KEY_BYTES
    }

    /// The memory of the others. It is not charged, or an expiry could make a node refuse writes.
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.waiting.len() * KEY_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::protocol::buckets::REFUSED_BUCKET;

    #[test]
    fn a_key_that_is_stored_again_counts_only_if_it_has_a_live_value() {
        use crate::causality::{Dot, Entry};
        let (key, value) =
            (Key::plain("k"), Entry::register(Dot::default(), crate::time::Hlc(1), "v".into()));
        for (expiry_ms, is_expired) in [(10, true), (11, false), (0, false)] {
            let mut expired = ExpiredKeys::default();
            expired.insert(key.token, (PartitionId(0), key.bucket), 10);
            let entries = vec![Entry { expiry_ms, ..value.clone() }];
            expired.on_put(&key, &Object { entries, ..Object::default() });
            assert_eq!(expired.contains(key.token), is_expired, "{expiry_ms}");
        }
    }

    #[test]
    fn each_key_is_offered_once_and_stays_listed() {
        let (mut expired, place) = (ExpiredKeys::default(), (PartitionId(0), BucketId(0)));
        (1..=3).for_each(|token| expired.insert(Token(token), place, 1));
        let offers = [(); 4].map(|()| expired.offer(Token(2)).map(|(token, _)| token.0));
        assert_eq!(offers, [Some(2), Some(3), Some(1), None]);
        expired.remove(Token(2));
        assert_eq!(expired.tokens(place.1, 1).collect::<Vec<_>>(), [Token(1), Token(3)]);
        assert_eq!(expired.count(place.0, place.1), 2);
    }

    #[test]
    fn the_keys_added_after_a_time_are_complete_or_unknown() {
        let mut expired = ExpiredKeys::default();
        for at_ms in [10, 20, 15 + RECENT_MS] {
            expired.insert(Token(at_ms), (PartitionId(0), BucketId(0)), at_ms);
        }
        let counts = [9, 10, 20].map(|at_ms| expired.added_after(at_ms).map(Iterator::count));
        assert_eq!(counts, [None, Some(2), Some(1)]);
    }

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
