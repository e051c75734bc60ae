//! What a shard reports about the status of its replicas, for the health of its node.

use super::Shard;
use crate::api::flush::FlushStatus;
use crate::causality::NodeId;
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::shard::features::SpanningOp;
use crate::shard::features::eviction::evictable_keys;
use crate::shard::protocol::Output;
use crate::shard::protocol::owners::Owner;
use crate::shard::replica::partition::locks::LockingIntent;
use crate::shard::replica::{Condition, Duty, Keys, Table};
use crate::shard::replication::ring::ConsensusLogs as _;
use crate::time::{Mono, Now};

/// The status of a shard at one instant.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct ShardStatus {
    /// The conditions that hold for any of its replicas, except those that the ring reports.
    pub(crate) conditions: Vec<Condition>,
    pub(crate) has_stalled_log: bool,
    pub(crate) has_overdue_lock: bool,
    pub(crate) has_deferred_writes: bool,
    pub(crate) evictable_keys: u64,
    /// Whether any of the shard's replicas has ever stored a write.
    pub has_data: bool,
    pub flushes: Vec<FlushStatus>,
    /// While a put or a read waits too long for the disk: a number that changes whenever the disk
    /// makes progress, and when the wait began.
    pub disk_wait: Option<(u64, Mono)>,
    /// Whether the first partition of database 0 belongs to this shard.
    pub has_database_0: bool,
    /// The last known leader of database 0, if that is a single partition.
    pub database_0_leader: Option<NodeId>,
}

impl Shard {
    /// Reports the status, and schedules a probe of a log that has failed a request. That may move
    /// the shard's deadline. O(partitions).
    pub(crate) fn review(&mut self, now: Now, table: &mut dyn Table) -> ShardStatus {
        let mut unused = Output::default();
        let cx = self.shared.context(now, table, &mut unused);
        self.features.evictor.wake_if_short(&cx);
        let of_node = [Condition::DiskFull, Condition::MemoryFull, Condition::SuspectClock];
        let mut of_data = cx.partitions.iter().filter_map(|owned| owned.obstacle(Duty::LeadWrite));
        let outdated = of_data.find(|&condition| condition == Condition::Outdated);
        let layout = cx.view.layout();
        let first = layout.map(|layout| {
            layout.placed(BucketId::default()).confine(Token(0)).partition(layout.partitions)
        });
        let only = first.filter(|_| {
            layout.is_some_and(|layout| layout.is_single_partition(BucketId::default()))
        });
        let put_wait = cx.stalled_since().map(|since| (cx.loopback.durable().0, since));
        ShardStatus {
            has_data: cx.partitions.iter().any(|partition| !partition.clock().is_empty())
                || layout.is_none() && self.features.ownership.has_stored_events(),
            flushes: self.features.flushes.report(&cx),
            has_database_0: first.is_some_and(|id| cx.partitions.belongs_here(id)),
            database_0_leader: only
                .and_then(|id| self.features.consensus.leader_of(id, cx.view.me())),
            conditions: of_node
                .into_iter()
                .filter(|&condition| cx.is(condition))
                .chain(outdated)
                .collect(),
            has_stalled_log: self.features.consensus.client.stalls.review(now.mono),
            has_overdue_lock: self.features.consensus.has_overdue_lock(&cx),
            has_deferred_writes: self.features.hints.has_deferred_writes(),
            evictable_keys: evictable_keys(&cx),
            disk_wait: put_wait.or_else(|| cx.reads_stalled_since().map(|since| (since.0, since))),
        }
    }

    /// The intents that lock keys at this shard. O(partitions).
    pub fn locking_intents(&self) -> Vec<(PartitionId, LockingIntent)> {
        let all = self.shared.partitions.iter();
        all.flat_map(|owned| owned.locks.intents().map(move |intent| (owned.id(), intent)))
            .collect()
    }

    /// Whether an intent or a guard keeps reads of this token waiting.
    pub fn has_lock(&self, id: PartitionId, token: Token) -> bool {
        self.shared.partitions.owned(id).is_some_and(|owned| owned.locks.cover(Keys::At(token)))
    }

    /// The partitions that decide the transactions which have locked this token.
    pub fn homes_of_locks(&self, id: PartitionId, token: Token) -> Vec<PartitionId> {
        let owned = self.shared.partitions.owned(id);
        owned.into_iter().flat_map(|owned| owned.locks.homes_at(token)).collect()
    }

    /// Whether this shard coordinates a transaction across partitions that names this key.
    pub fn runs_transaction_on(&self, key: &Key) -> bool {
        self.shared.operations.iter::<SpanningOp>().any(|transaction| transaction.names(key))
    }

    /// Whether this replica waits to be readmitted as a voter of a partition's log.
    pub fn lacks_vote(&self, id: PartitionId) -> bool {
        self.features.consensus.lacks_vote(id)
    }

    /// Whether this shard of the owner's node still coordinates the owner's transaction.
    pub fn runs(&self, owner: Owner) -> bool {
        self.shared.operations.has_caller(owner.call())
    }
}
