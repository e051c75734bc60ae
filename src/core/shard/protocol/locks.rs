//! What every replica must know of an intent: the keys that it locks.
//!
//! An intent is one record of [`INTENT_BUCKET`], whose value begins with a [`Lock`]. Only the
//! consensus log reads the rest. The records lie at the end of their partition's tokens, so a
//! replica finds them after a restart without reading any other key.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::causality::{Object, RoundId};
use crate::hash::{BucketId, Key, PartitionId, Token};

/// The bucket of intents. It is replicated, and no client can name it.
pub const INTENT_BUCKET: BucketId = BucketId(u32::MAX - 22);

/// The number of tokens over which the intents of a partition are spread.
const TOKENS: u64 = 1 << 24;

/// The keys of one partition that a prepared transaction has read or will write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lock {
    /// The partition whose log decides the transaction.
    pub(crate) home: PartitionId,
    /// The round that prepared it. Its values name this round too (`causality/rounds.rs`).
    pub(crate) round: RoundId,
    /// Sorted by token.
    pub(crate) keys: Vec<LockedKey>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LockedKey {
    pub(crate) token: Token,
    pub(crate) bucket: BucketId,
    pub(crate) is_written: bool,
}

impl Lock {
    /// The lock in the record of an intent; `None` if the intent is deleted.
    pub(crate) fn of(intent: &Object) -> Option<Self> {
        postcard::from_bytes(&intent.entries.last()?.payload).ok()
    }

    /// Its keys with this token.
    pub(crate) fn at(&self, token: Token) -> impl Iterator<Item = &LockedKey> {
        let from = &self.keys[self.keys.partition_point(|key| key.token < token)..];
        from.iter().take_while(move |key| key.token == token)
    }
}

/// The tokens of the intents of a partition with these tokens.
pub(crate) fn intent_tokens((_, last): (Token, Token)) -> (Token, Token) {
    (Token(last.0 - (TOKENS - 1)), last)
}

/// The key of the intent of the attempt with this id, in a partition with these tokens.
pub(crate) fn intent_key(tokens: (Token, Token), id: Bytes) -> Key {
    let key = Key::at(Token(0), INTENT_BUCKET, id);
    Key { token: Token(intent_tokens(tokens).0.0 + key.mark % TOKENS), ..key }
}
