//! The internal buckets, in which features keep their own records.

use bytes::Bytes;
use serde::Serialize;

use crate::hash::{BucketId, Key, Token};

/// The bucket that holds the batch logs of earlier releases.
pub const BATCH_LOG_BUCKET: BucketId = BucketId(u32::MAX);

/// The bucket that stores hints. Clients cannot name it, and its records are never replicated as
/// such.
pub const HINT_BUCKET: BucketId = BucketId(u32::MAX - 2);

/// The bucket that stores fenced request ids. Clients cannot name it, and it is never replicated.
pub const REFUSED_BUCKET: BucketId = BucketId(u32::MAX - 1);

/// A tombstone in this bucket deletes every older record at its token, except hints. It needs no
/// key name, so it can delete a corrupt record whose name is lost. The intact records at that token
/// must be deleted first.
pub const TOKEN_TOMBSTONE_BUCKET: BucketId = BucketId(u32::MAX - 3);

/// The bucket of acceptor records. No client can name it, and replicas never compare it.
pub const ACCEPTOR_BUCKET: BucketId = BucketId(u32::MAX - 16);

/// The bucket of result records. It is replicated, and no client can name it.
pub const RESULT_BUCKET: BucketId = BucketId(u32::MAX - 17);

/// The bucket of pages. It is replicated, and no client can name it.
pub const PAGE_BUCKET: BucketId = BucketId(u32::MAX - 18);

/// The bucket of undo records. No client can name it, and replicas never compare it.
pub const UNDO_BUCKET: BucketId = BucketId(u32::MAX - 20);

/// The bucket of ledgers and large intents. It is replicated, and no client can name it.
pub const LEDGER_BUCKET: BucketId = BucketId(u32::MAX - 23);
/// The buckets whose records belong to one node, and are never compared with other replicas.
pub(crate) const LOCAL_BUCKETS: [BucketId; 4] =
    [REFUSED_BUCKET, HINT_BUCKET, ACCEPTOR_BUCKET, UNDO_BUCKET];

/// Spreads keys over the tokens of a partition, except its first token.
pub(crate) fn spread((first, last): (Token, Token), key: Key) -> Key {
    Key { token: Token(first.0 + 1 + key.token.0 % (last.0 - first.0)), ..key }
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    // Most encodings are short, and take one allocation of the right size.
    if let Ok(short) = postcard::to_slice(value, &mut [0; 192]) {
        return Bytes::copy_from_slice(short);
    }
    postcard::to_stdvec(value).expect("a result can be encoded into memory").into()
}
