//! What a shard reports about the status of its replicas, for the health of its node.

use super::Shard;
use crate::shard::protocol::{Output, Seq};
use crate::shard::replica::{Condition, Duty, Table};
use crate::time::{Mono, Now};

/// The status of a shard at one instant.
#[derive(Clone, Debug, Default)]
pub struct ShardStatus {
    /// The conditions that hold for any of its replicas, except those that the ring reports.
    pub(crate) conditions: Vec<Condition>,
    pub(crate) has_stalled_log: bool,
    /// While a put waits too long for the disk: the newest durable put, and when the wait began.
    pub disk_wait: Option<(Seq, Mono)>,
}

impl Shard {
    /// Reports the status, and schedules a probe of a log that has failed a request. That may move
    /// the shard's deadline. O(partitions).
    pub(crate) fn review(&mut self, now: Now, table: &mut dyn Table) -> ShardStatus {
        let mut unused = Output::default();
        let cx = self.shared.context(now, table, &mut unused);
        let of_node = [Condition::DiskFull, Condition::MemoryFull, Condition::SuspectClock];
        let mut of_data = cx.partitions.iter().filter_map(|it| it.obstacle(Duty::LeadWrite));
        let outdated = of_data.find(|&it| it == Condition::Outdated);
        ShardStatus {
            conditions: of_node.into_iter().filter(|&it| cx.is(it)).chain(outdated).collect(),
            has_stalled_log: self.features.consensus.client.stalls.review(now.mono),
            disk_wait: cx.stalled_since().map(|since| (cx.loopback.durable(), since)),
        }
    }
}
