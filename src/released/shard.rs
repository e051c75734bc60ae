//! The data plane: one `Shard` per core, which owns partitions and serves requests for them.

pub use peerage_core::legacy::Message;
pub use peerage_core::shard::{
    BATCH_LOG_BUCKET, Batch, ChangesMessage, Counters, Divergence, Envelope, Group, HINT_BUCKET,
    HandMove, HintBytes, HintsHeld, IndexEntry, Late, Lookup, Pressure, REFUSED_BUCKET, Record,
    Records, Recovered, SearchMessage, Seq, ShardConfig, ShardId, Stamp, StoredVote, SyncConfig,
    Table, Ticket, hinted,
};

pub use super::adapters::shard::{Input, Output, Shard};

/// The data-plane messages between shards, used both across nodes and within one node.
pub mod message {
    pub use peerage_core::legacy::{Message, Nack, ReadAnswer, RingMessage};
    pub use peerage_core::shard::message::{
        CallId, HoldWork, PageOf, Recollection, Relay, ReplicaItem, Route, Witness,
    };
}
