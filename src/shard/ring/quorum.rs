//! Quorums that are counted against the current layout, and so stay right through a ring change.

use crate::api::{Level, Request};
use crate::causality::NodeId;
use crate::cluster::Layout;
use crate::hash::PartitionId;

/// How many replicas a request asks for, whatever the size of the replica set.
#[derive(Clone, Copy, Debug)]
pub(in crate::shard) struct Quorum {
    pub(in crate::shard) level: Level,
    /// Overrides the level.
    number: Option<u8>,
}

impl Quorum {
    pub(in crate::shard) fn of_read(request: &Request) -> Self {
        Self { level: request.level, number: request.r }
    }

    pub(in crate::shard) fn of_write(request: &Request) -> Self {
        Self { level: request.level, number: request.w }
    }

    /// Its size in a set of so many replicas.
    pub(in crate::shard) fn size(self, replicas: usize) -> usize {
        self.number.map_or(self.level.required(replicas), |it| usize::from(it).min(replicas))
    }

    /// How many more nodes a write needs beside those for which `has` holds: the most that either
    /// replica set of the partition lacks.
    pub(in crate::shard) fn missing(
        self,
        layout: &Layout,
        partition: PartitionId,
        has: impl Fn(NodeId) -> bool,
    ) -> usize {
        let missing = |set: &[NodeId]| {
            self.size(set.len()).saturating_sub(set.iter().filter(|&&node| has(node)).count())
        };
        missing(layout.row(partition)).max(layout.joint_row(partition).map_or(0, missing))
    }
}
