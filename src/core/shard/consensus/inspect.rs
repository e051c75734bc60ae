//! What the simulator's oracles may know about an acceptor record.

use std::sync::Arc;

use super::log::acceptor::Acceptor;
use super::results;
use crate::api::RequestId;
use crate::causality::Dot;
use crate::shard::protocol::ReplicaItem;
use crate::shard::protocol::consensus::Ballot;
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
        let acceptor: Acceptor =
            postcard::from_bytes(&record.object.entries.first()?.payload).ok()?;
        let (ballot, entry) =
            acceptor.vote().cloned().filter(|(_, entry)| !entry.items.is_empty())?;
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
