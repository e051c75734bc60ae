//! A bucket together with the way its keys are placed on the ring.
//!
//! A key of a single-partition bucket has the bucket's slot in its token instead of its own.
//! Nothing else differs, so storage and repair need not know the policy. Only code that turns a
//! name into a [`Key`] does, and it has a [`PlacedBucket`].
//!
//! Records and messages carry tokens, so ring changes need not know the policy either. To change
//! the policy, one layout closes the bucket, every shard confirms that it is closed, and a later
//! layout switches it. Keys are copied before the switch and deleted after it
//! (`shard/features/conversion/`). A leader refuses a key that was placed by the other policy.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::databases;
use crate::hash::{self, BucketId, Key, SLOTS, Token};

/// Marks a single-partition bucket. No bucket that clients can name has this bit in its id.
const SINGLE_PARTITION: u32 = 1 << 31;
/// The slots between two databases. With 16 partitions or more each has its own, and because this
/// is no power of two, they also spread over the shards of a node.
const DATABASE_STRIDE: usize = 1_092;

/// A bucket that clients can name. An ordinary one is encoded like its [`BucketId`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacedBucket(u32);

impl PlacedBucket {
    pub fn new(bucket: BucketId, is_single_partition: bool) -> Self {
        Self(if is_single_partition { bucket.0 | SINGLE_PARTITION } else { bucket.0 })
    }

    pub(crate) fn id(self) -> BucketId {
        BucketId(self.0 & !SINGLE_PARTITION)
    }

    pub fn is_single_partition(self) -> bool {
        self.0 & SINGLE_PARTITION != 0
    }

    /// The slot of all its keys, if it is a single-partition bucket. Stored tokens depend on it.
    #[inline]
    pub(crate) fn slot(self) -> Option<u16> {
        self.is_single_partition().then(|| {
            let database = databases().iter().position(|&it| it == self.id());
            let number = database.map_or(self.id().0 as usize, |index| index * DATABASE_STRIDE);
            u16::try_from(number % usize::from(SLOTS)).expect("a slot has 14 bits")
        })
    }

    /// The key with this name.
    #[inline]
    pub fn key(self, bytes: Bytes) -> Key {
        let key = Key::new(self.id(), bytes);
        Key { token: self.confine(key.token), ..key }
    }

    /// Moves a token into the bucket's slot, if it has one.
    #[inline]
    pub(crate) fn confine(self, token: Token) -> Token {
        let Some((first, last)) = self.slot().map(Token::of_slot) else { return token };
        Token(first.0 | token.0 & (last.0 - first.0))
    }

    /// Whether a key of this bucket lies where [`PlacedBucket::key`] puts it.
    pub(crate) fn has_placed(self, key: &Key) -> bool {
        key.token.slot() == self.slot().unwrap_or_else(|| hash::slot(&key.bytes))
    }
}

/// An ordinary bucket.
impl From<BucketId> for PlacedBucket {
    fn from(bucket: BucketId) -> Self {
        Self::new(bucket, false)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_database_has_all_its_keys_in_a_partition_of_its_own() {
        for partitions in [16, 64, 1_024, SLOTS] {
            let mut used = BTreeSet::new();
            for &id in databases() {
                let bucket = PlacedBucket::new(id, true);
                let keys = ["", "a", "{tag}b"].map(|name| bucket.key(name.into()));
                assert!(keys.iter().all(|key| key.bucket == id && bucket.has_placed(key)));
                assert_ne!(keys[1].token, keys[2].token);
                let own = BTreeSet::from(keys.map(|key| key.token.partition(partitions)));
                assert_eq!(own.len(), 1);
                used.extend(own);
            }
            assert_eq!(used.len(), databases().len(), "{partitions}");
        }
    }

    #[test]
    fn an_ordinary_bucket_is_placed_and_encoded_as_its_id_is() {
        let id = BucketId::named("carts");
        let bucket = PlacedBucket::from(id);
        assert_eq!(bucket.key("a".into()), Key::new(id, "a".into()));
        assert_eq!(postcard::to_stdvec(&bucket), postcard::to_stdvec(&id));
    }
}
