//! The data plane: one `Shard` per core, which owns partitions and serves requests for them.

pub use peerage_core::shard::{
    BATCH_LOG_BUCKET, Batch, ChangesMessage, Counters, Divergence, Envelope, Group, HINT_BUCKET,
    HandMove, HintBytes, HintsHeld, IndexEntry, Input, Late, Lookup, Message, Output, Pressure,
    REFUSED_BUCKET, Record, Records, Recovered, SearchMessage, Seq, Shard, ShardConfig, ShardId,
    Stamp, SyncConfig, Table, Ticket, hinted,
};

/// The data-plane messages between shards, used both across nodes and within one node.
pub mod message {
    pub use peerage_core::shard::message::{
        CallId, HoldWork, Message, Nack, PageOf, ReadAnswer, Recollection, Relay, ReplicaItem,
        RingMessage, Route, Witness,
    };
}
