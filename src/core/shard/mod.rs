//! The data plane: one `Shard` per core, which owns partitions and serves requests for them.
//!
//! `step` is the whole interface. It never blocks, never fails, and reads no clock or global
//! randomness. Its output may depend on puts that are not durable yet, so each reply and message
//! names the newest put that it depends on, and the shell sends it only once that put is durable.
//!
//! The folders are layers, and each imports only from those before it: `protocol`, `view`,
//! `replica`, `calls`, `replication`, `consensus`, `features` and `dispatch`.
//! `PROTOCOLS.md` describes the protocols that span them.
//!
//! A handler reads everything that it needs before it changes anything. If a record is cold or a
//! batch has locked a key, the input is parked unchanged and later reruns from the start.
//!
//! One thread owns each key, so shards need no mutexes. Any shard can coordinate any request, and
//! uses the same `Message` for other shards as for other nodes. To save those messages, the server
//! hands single-key requests to the owning shard, in batches.

mod calls;
mod consensus;
mod dispatch;
mod features;
mod protocol;
mod replica;
mod replication;
#[cfg(test)]
mod tests;
mod view;

pub use crate::seq::Seq;
pub use calls::context::SpanningCounts;
pub(crate) use consensus::HeldDecisions;
pub use consensus::{AcceptedEntry, ShownRound};
pub use dispatch::direct::{Declined, Direct};
pub(crate) use dispatch::invariants::ShardCheck;
pub use dispatch::review::ShardStatus;
pub use dispatch::{Shard, ShardConfig};
pub use features::changes::{FeedBarrier, resetting_cursor, summarize_cursor};
pub(crate) use features::forecast::{Forecast, Shortage};
pub use protocol::changes::ChangesMessage;
pub use protocol::confirm::Confirmation;
pub(crate) use protocol::consensus::{
    Abridged, Append, Ballot, Basis, Body, Done, EntryId, FollowerProgress, Head, Job, KeyBasis,
    KeyRead, LogEntry, Phase, RetryName, Task, VoterStatus, Window,
};
pub use protocol::consensus::{Envelope, Resource};
pub use protocol::content_check::ContentMessage;
pub use protocol::ledger::Ledger;
pub use protocol::listing::ListingMessage;
pub use protocol::owners::Owner as LockOwner;
pub(crate) use protocol::packer::{Packer, pack};
pub use protocol::search::SearchMessage;
pub use protocol::survey::SurveyMessage;
pub use protocol::tracking::TrackingMessage;
pub use protocol::{
    ACCEPTOR_BUCKET, BATCH_LOG_BUCKET, ChunkRequest, Counters, HINT_BUCKET, Input, LEDGER_BUCKET,
    Late, Message, Output, PAGE_BUCKET, REFUSED_BUCKET, RESULT_BUCKET, Recovered, ShardId, Stamp,
    TOKEN_TOMBSTONE_BUCKET, Ticket, UNDO_BUCKET, message,
};
pub(crate) use replica::partition::invariants::Stored;
pub use replica::partition::locks::LockingIntent;
pub use replica::{
    Account, Batch, Category, Charge, Group, HandMove, IndexEntry, Lookup, Meter, Pressure, Record,
    Records, StoredVote, Table,
};
pub(crate) use replica::{Condition as ReplicaCondition, MemoryBudget, MemoryUse};
pub use replication::anti_entropy::{Divergence, SyncConfig};
pub use replication::hints::{DeferredWrite, HintBytes, HintsHeld, deferred, hinted};
pub(crate) use replication::{SiteLag, SiteLags};
pub(crate) use view::plan::{
    Isolation, Order, is_isolated_write, is_spanning_script, makes_expiry_durable, may_share_log,
    plan_isolation, plan_order, resolve_read,
};
