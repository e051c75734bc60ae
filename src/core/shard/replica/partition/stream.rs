//! What has changed in a shard's partitions during one step, for the features that observe them.
//!
//! The write path only appends here, and knows none of those features (`dispatch/observers.rs`).

use crate::causality::PartitionClock;
use crate::hash::PartitionId;
use crate::redis::notifications::KeyEvent;
use crate::seq::Seq;
use crate::shard::replica::table::Records;

/// The changes that the observers have not seen yet, in their order. It is empty between steps.
#[derive(Debug, Default)]
pub(crate) struct ChangeStream {
    /// Whether an observer needs the records of puts. If none does, they are not copied.
    pub(crate) wants_records: bool,
    /// Whether writes must name their keyspace events.
    pub(crate) wants_key_events: bool,
    pub(crate) pending: Vec<Changed>,
}

#[derive(Debug)]
pub(crate) enum Changed {
    Put(Seq, Records),
    /// The shard has taken over a partition.
    Owned(PartitionId, PartitionClock),
    /// A partition has adopted other replicas' clocks. If its own clock has grown, no record
    /// carries the new events.
    Adopted {
        seq: Seq,
        id: PartitionId,
        clock: PartitionClock,
        has_grown: bool,
    },
    /// A write with these keyspace events is acknowledged once the put is durable.
    Acknowledged(Seq, Vec<KeyEvent>),
}
