//! What the simulator's oracles may know about acceptor records and broadcasts.

use std::sync::Arc;

use super::log::stored::State;
use super::results;
use crate::api::RequestId;
use crate::causality::{Dot, Entry, Object, RoundId};
use crate::hash::{Key, PartitionId};
use crate::shard::protocol::consensus::{Ballot, Body};
use crate::shard::protocol::ledger::Ledger;
use crate::shard::protocol::{ACCEPTOR_BUCKET, Message, ReplicaItem};
use crate::shard::replica::Record;

/// An entry that a replica has accepted.
#[derive(Clone, Debug)]
pub struct AcceptedEntry {
    rank: (Ballot, u64),
    /// The last dot of the earlier entries.
    pub before: Dot,
    pub items: Vec<ReplicaItem>,
    /// The request behind each dot, where the entry records it.
    pub requests: Vec<(Dot, RequestId)>,
}

impl AcceptedEntry {
    /// The entry in an acceptor record, unless it has no writes or has dropped them.
    pub fn of(record: &Record) -> Option<Self> {
        let (ballot, entry) =
            State::decode(&record.object)?.vote.filter(|(_, entry)| !entry.items.is_empty())?;
        let entry = Arc::unwrap_or_clone(entry);
        let requests = entry.items.iter().flat_map(results::requests_in).collect();
        Some(Self {
            rank: (ballot, entry.head.id.index),
            before: entry.head.before,
            items: entry.items,
            requests,
        })
    }

    /// Of two entries with the same dots, only the one with the higher rank can be decided.
    pub fn outbids(&self, other: &Self) -> bool {
        self.rank > other.rank
    }
}

/// A round of a log, as a broadcast shows it to a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShownRound {
    pub partition: PartitionId,
    id: RoundId,
    /// Whether the broadcast has its entry, instead of its read.
    pub has_entry: bool,
}

impl ShownRound {
    /// The rounds in a message that read or write a key with this prefix.
    pub fn all_in(message: &Message, prefix: &[u8]) -> Vec<Self> {
        let Message::Consensus(envelope) = message.unfenced().1 else { return Vec::new() };
        let append = if let Body::Append(append) | Body::Offer(append, _) = &envelope.body {
            append
        } else if let Body::Abridged(abridged) | Body::Guarded(_, abridged) = &envelope.body {
            &abridged.append
        } else {
            return Vec::new();
        };
        let shown = |id, has_entry| Self { partition: envelope.partition, id, has_entry };
        let items = append.entry.iter().flat_map(|entry| &entry.items);
        let items = items.filter(|item| item.key.bytes.starts_with(prefix));
        let written = items.flat_map(|item| &item.object.entries).filter_map(Entry::round);
        let mut rounds: Vec<Self> = written.map(|id| shown(id, true)).collect();
        if let Some((serial, keys)) = &append.read
            && keys.iter().any(|read| read.key.bytes.starts_with(prefix))
        {
            rounds.push(shown(append.ballot.round_id(*serial), false));
        }
        rounds
    }

    /// The rounds that give `key` a value, in a record of that key, of the ledger, or of a vote.
    pub fn stored_in(record: &Record, key: &Key) -> Vec<Self> {
        let mut ids = Vec::new();
        let mut add = |stored: &Key, object: &Object| {
            if stored == key {
                ids.extend(object.entries.iter().filter_map(Entry::round));
            } else if Ledger::is_key(stored) {
                let intents = Ledger::of(object).unwrap_or_default().intents;
                let locks = intents.iter().flat_map(|intent| &intent.locks);
                ids.extend(
                    locks.filter(|lock| lock.token == key.token).filter_map(|lock| lock.round),
                );
            }
        };
        if record.key.bucket != ACCEPTOR_BUCKET {
            add(&record.key, &record.object);
        } else if let Some(vote) = AcceptedEntry::of(record) {
            for item in &vote.items {
                add(&item.key, &item.object);
            }
        }
        let shown = |id| Self { partition: record.partition, id, has_entry: true };
        ids.into_iter().map(shown).collect()
    }

    pub fn is_same_round(self, other: Self) -> bool {
        (self.partition, self.id) == (other.partition, other.id)
    }
}
