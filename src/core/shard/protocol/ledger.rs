//! The ledger: the record in which a partition keeps its unfinished transactions across partitions.
//!
//! Only the log writes the ledger, after the keys of the same entry. Once written it stays, even if
//! empty. The writes of a large intent are a second record in the same bucket.
//!
//! The intent of a flush stays after its commit, until the old keys are deleted.
//!
//! All types in this file are stored types.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::consensus::LogEntry;
use super::steps::{AttemptId, Home};
use super::{LEDGER_BUCKET, ReplicaItem, encode, spread};
use crate::causality::{Dot, NodeId, Object, PartitionClock, RoundId};
use crate::hash::{BucketId, Key, PartitionId, Token};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    pub(crate) intents: Vec<Intent>,
    /// The commits of which this partition is the home, until all others have applied them.
    pub(crate) decisions: Vec<Decision>,
    /// The last intents that were dropped although their transactions may have committed.
    pub(crate) lost: Vec<LostIntent>,
}

/// A promise to apply some writes if the home commits. Until then its keys are locked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Intent {
    pub(crate) id: AttemptId,
    pub(crate) home: Home,
    pub(crate) coordinator: NodeId,
    /// How long the coordinator has to finish the transaction, in milliseconds.
    pub(crate) patience_ms: u32,
    /// The keys that were read or written, sorted by token.
    pub(crate) locks: Vec<Lock>,
    /// Whether the intent only keeps plain writes away, for the next attempt.
    pub(crate) is_placeholder: bool,
    /// The encoded writes, unless they have a record of their own.
    pub(crate) writes: Option<Bytes>,
    /// The flushes of a ledger are encoded after the rest, if there are any.
    #[serde(skip)]
    pub(crate) flush: Option<Box<FlushIntent>>,
}

/// What a flush removes from one partition.
///
/// Until the commit, the log runs no request for these keys. Afterwards it deletes their old
/// versions before it runs one. A read that finds a value in the buckets is passed to the log, and
/// scans and counts wait. A plain write goes ahead, because its dot is new.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FlushIntent {
    pub(crate) buckets: Vec<BucketId>,
    /// Without any, every key of the buckets is meant.
    pub(crate) prefixes: Vec<Bytes>,
    /// The writes up to the flush.
    pub(crate) events: PartitionClock,
    pub(crate) is_committed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lock {
    pub(crate) token: Token,
    pub(crate) bucket: BucketId,
    /// The round that the key's new value names (`causality/rounds.rs`).
    pub(crate) round: Option<RoundId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Decision {
    pub(crate) id: AttemptId,
    pub(crate) others: Vec<PartitionId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LostIntent {
    pub(crate) id: AttemptId,
    pub(crate) home: PartitionId,
    /// The first keys that the intent would have written.
    pub(crate) keys: Vec<Key>,
}

impl Ledger {
    /// The ledger's key in the partition with this first and last token.
    pub(crate) fn key((first, _): (Token, Token)) -> Key {
        Key::at(Token(first.0 + 1), LEDGER_BUCKET, Bytes::new())
    }

    pub fn is_key(key: &Key) -> bool {
        key.bucket == LEDGER_BUCKET && key.bytes.is_empty()
    }

    /// The ledger in a stored object; `None` if it cannot be decoded.
    pub fn of(object: &Object) -> Option<Self> {
        // The entries are ordered by their dots, and so as the log wrote them.
        let Some(entry) = object.entries.last() else { return Some(Self::default()) };
        let (mut ledger, rest) = postcard::take_from_bytes::<Self>(&entry.payload).ok()?;
        let flushes: Vec<(usize, _)> =
            if rest.is_empty() { Vec::new() } else { postcard::from_bytes(rest).ok()? };
        for (index, flush) in flushes {
            ledger.intents.get_mut(index)?.flush = Some(flush);
        }
        Some(ledger)
    }

    pub(crate) fn encode(&self) -> Bytes {
        let all = self.intents.iter().enumerate();
        let flushes: Vec<_> = all.filter_map(|(at, it)| Some((at, it.flush.as_ref()?))).collect();
        if flushes.is_empty() { encode(self) } else { encode(&(self, flushes)) }
    }

    /// The item with which an entry writes the ledger.
    pub(crate) fn item_in(entry: &LogEntry) -> Option<&ReplicaItem> {
        entry.items.iter().find(|item| Self::is_key(&item.key))
    }

    /// Whether the ledger has neither intents nor decisions.
    pub fn is_settled(&self) -> bool {
        self.intents.is_empty() && self.decisions.is_empty()
    }
}

impl Intent {
    pub(crate) fn has_lock(&self, token: Token) -> bool {
        self.locks.binary_search_by_key(&token, |lock| lock.token).is_ok()
    }

    pub(crate) fn committed_flush(&self) -> Option<&FlushIntent> {
        self.flush.as_deref().filter(|flush| flush.is_committed)
    }

    /// The key of the record that holds the writes of a large intent.
    pub(crate) fn writes_key(tokens: (Token, Token), id: AttemptId) -> Key {
        spread(tokens, Key::new(LEDGER_BUCKET, encode(&id)))
    }
}

impl FlushIntent {
    pub(crate) fn has_key(&self, key: &Key) -> bool {
        self.buckets.contains(&key.bucket)
            && (self.prefixes.is_empty()
                || self.prefixes.iter().any(|it| key.bytes.starts_with(it)))
    }

    pub(crate) fn removes(&self, version: Dot) -> bool {
        self.events.contains(version)
    }
}

#[cfg(test)]
mod samples {
    use super::{AttemptId, Home, Intent, Key, Ledger, Lock, NodeId, PartitionId};
    use crate::api::transaction::Arrival;
    use crate::causality::{Actor, Dot, Entry};
    use crate::time::Hlc;

    impl Ledger {
        /// A stored ledger with the first attempt of a transaction that began at `unix_ms`.
        pub(crate) fn entry_that_locks(key: &Key, home: PartitionId, unix_ms: u64) -> Entry {
            let time = Hlc::from_unix_ms(unix_ms);
            let intent = Intent {
                id: AttemptId { age: Arrival { time, serial: 1 }, number: 0 },
                home: Home { partition: home, log: Actor(1) },
                coordinator: NodeId([1; 16]),
                patience_ms: 1,
                locks: vec![Lock { token: key.token, bucket: key.bucket, round: None }],
                is_placeholder: false,
                writes: None,
                flush: None,
            };
            let ledger = Self { intents: vec![intent], ..Self::default() };
            Entry::register(Dot { actor: Actor(1), seq: 1 }, time, ledger.encode())
        }
    }
}
