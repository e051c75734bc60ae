//! The state of an acceptor as the table sees it: opaque bytes under one key for each partition.

use std::sync::LazyLock;

use bytes::Bytes;

use super::{Batch, Record, Records};
use crate::causality::{Actor, Dot, Entry, Object, VersionVector};
use crate::hash::{Key, PartitionId, Token};
use crate::shard::protocol::ACCEPTOR_BUCKET;
use crate::time::Hlc;

static KEY: LazyLock<Key> = LazyLock::new(|| Key::at(Token(0), ACCEPTOR_BUCKET, Bytes::new()));

/// The promise and vote of one partition's acceptor, as it is stored.
#[derive(Clone, Copy, Debug)]
pub struct StoredVote<'a> {
    pub(crate) partition: PartitionId,
    /// The first token of the partition.
    pub(crate) token: Token,
    pub(crate) state: &'a [u8],
}

impl StoredVote<'_> {
    /// The dot of the entry that holds the state. It is not an event, and only identifies the
    /// encoding.
    pub(crate) const DOT: Dot = Dot { actor: Actor(0), seq: 2 };

    /// The key of the acceptor whose partition begins at `token`.
    pub(crate) fn key(token: Token) -> Key {
        Key { token, ..KEY.clone() }
    }

    /// The fingerprint of every acceptor key.
    pub(crate) fn key_mark() -> u64 {
        KEY.mark
    }

    /// The batch that stores this vote together with `records`.
    pub(crate) fn batch(self, mut records: Records) -> Batch {
        records.insert(0, Box::new(self.record()));
        Batch { records, group: None }
    }

    /// The record that stores this vote.
    pub(crate) fn record(self) -> Record {
        let entry = Entry::register(Self::DOT, Hlc(0), Bytes::copy_from_slice(self.state));
        let object = Object { entries: vec![entry], ctx: VersionVector::new() };
        Record::without_event(Self::key(self.token), self.partition, object)
    }
}
