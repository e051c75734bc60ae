//! The requests that read and write one part of a collection.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Expiry;
use super::collection::Kind;
use crate::hash::{BucketId, Key, Token};

/// The bucket of unfinished uploads. It is replicated, and no client can name it.
pub const STAGING_BUCKET: BucketId = BucketId(u32::MAX - 19);

/// A read of a part of a collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Download {
    pub(crate) key: Key,
    /// Where the part begins; empty for the first.
    pub(crate) cursor: Bytes,
    /// About the size of the part.
    pub(crate) bytes: u64,
    /// Whether a list that has changed in its middle may repeat elements.
    pub(crate) may_repeat: bool,
}

/// A part of a collection. The key stays as it is until the last part has arrived.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    pub(crate) key: Key,
    /// The hidden keys that hold the collection before this part, and after it.
    pub(crate) staging: [Key; 2],
    pub(crate) is_first: bool,
    /// Whether to drop the parts so far, and not to add this one.
    pub(crate) is_cancelled: bool,
    pub(crate) kind: Kind,
    /// The part as an inline collection.
    pub(crate) payload: Bytes,
    /// The expiry of the key, if this is the last part.
    pub(crate) finish: Option<Expiry>,
    /// The longest element that it may store.
    pub(crate) bytes_max: u64,
}

impl Upload {
    /// The hidden key of the upload `id` after so many parts. It has the slot of `key`, so it lies
    /// in the same partition.
    pub(crate) fn staging_key(key: &Key, id: &str, parts: u32) -> Key {
        let name = postcard::to_stdvec(&(key.bucket, key.mark, id, parts));
        let name = name.expect("it is encoded into memory");
        let hidden = Key::new(STAGING_BUCKET, name.into());
        let (first, last) = Token::of_slot(key.token.slot());
        Key { token: Token(first.0 | hidden.token.0 & (last.0 - first.0)), ..hidden }
    }
}
