//! What a node's memory is used for, as the status and the metrics show it.

use std::sync::OnceLock;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use peerage_core::shard::{Account, Category, Meter, ShardId};

use super::shared::Shared;

/// What the threads report about their memory.
#[derive(Debug, Default)]
pub(crate) struct Parts {
    shards: Vec<OfShard>,
    /// What client connections take even without a request, and the read buffers of links.
    pub(crate) connections: Meter,
    /// The bodies of HTTP requests and responses.
    pub(crate) http: OnceLock<Meter>,
    /// The tokens of the WAL's active segment, and the records that a compaction keeps.
    pub(crate) wal_work: AtomicUsize,
}

#[derive(Debug, Default)]
struct OfShard {
    account: OnceLock<Account>,
    /// The store's index, and its cached and pending values, in bytes.
    table: [AtomicUsize; 2],
}

impl Parts {
    pub(crate) fn new(shards: u16) -> Self {
        Self { shards: (0..shards).map(|_| OfShard::default()).collect(), ..Self::default() }
    }

    /// The bytes that no shard holds, and that take the place of cached values.
    pub(crate) fn displacing_bytes(&self) -> usize {
        self.connections.bytes() + self.http_bytes() + self.wal_work.load(Relaxed)
    }

    fn http_bytes(&self) -> usize {
        self.http.get().map_or(0, Meter::bytes)
    }

    pub(crate) fn add_account(&self, shard: ShardId, account: &Account) {
        self.shards[usize::from(shard.0)].account.get_or_init(|| account.clone());
    }

    pub(crate) fn set_table(&self, shard: ShardId, bytes: [usize; 2]) {
        for (figure, bytes) in self.shards[usize::from(shard.0)].table.iter().zip(bytes) {
            figure.store(bytes, Relaxed);
        }
    }
}

/// The name and the bytes of each part. No byte is in two of them.
pub(crate) fn charged(shared: &Shared) -> Vec<(&'static str, usize)> {
    let (memory, shards) = (&shared.memory, &shared.memory.parts.shards);
    let table = |index: usize| shards.iter().map(|shard| shard.table[index].load(Relaxed)).sum();
    let accounts = || shards.iter().filter_map(|shard| shard.account.get());
    let mut parts = vec![("index", table(0)), ("values", table(1))];
    parts.extend(
        Category::ALL.map(|(category, name)| {
            (name, accounts().map(|account| account[category].bytes()).sum())
        }),
    );
    parts.extend([
        ("wal", memory.wal.load(Relaxed) + memory.parts.wal_work.load(Relaxed)),
        ("peer_queues", memory.links.bytes()),
        ("search", shared.index.memory_bytes()),
        ("client_buffers", memory.buffers()),
        ("connection_state", memory.connection_state.bytes()),
        ("connections", memory.parts.connections.bytes()),
        ("http_buffers", memory.parts.http_bytes()),
    ]);
    parts
}
