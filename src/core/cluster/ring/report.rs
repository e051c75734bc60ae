//! What each member reports of its part in a ring change, and of the replicas that it rebuilds.
//!
//! Shards report to their control plane once the puts behind a report are durable. The control
//! plane adds the reports of all its shards up and spreads the sum by gossip.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Room;
use crate::causality::NodeId;
use crate::cluster::Layout;
use crate::hash::PartitionId;
use crate::limits::{NODES_MAX, PARTITIONS_MAX};

/// A member's progress, as gossip carries it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The ring epoch that every shard of the member has reached.
    pub(super) epoch: u32,
    /// Partitions that the member has yet to receive or hand over in that epoch.
    pub(super) pending: u16,
    /// What keeps the member from doing its part of a ring change.
    pub(super) obstacle: Obstacle,
    /// Partitions that the member no longer owns and has not deleted yet.
    pub(super) leftover: u16,
    /// A bit for each partition that it is rebuilding; empty if there is none.
    rebuilding: Vec<u8>,
    /// What the member stores and has left, if its shell measures that.
    pub(in crate::cluster) room: Option<Room>,
    /// The members that lack writes of a partition of this one, which may be among them.
    pub(super) lagging: BTreeMap<NodeId, Lag>,
    /// The partitions that the member served before it learned of its rollback.
    pub(in crate::cluster) at_risk: Vec<PartitionId>,
    /// Whether the member rebuilds a restored directory, and so waits for all other replicas.
    pub(in crate::cluster) is_restored: bool,
}

/// The state of a member that has missed writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Lag {
    Repairing,
    /// It has no room for them.
    Full,
    /// Nothing is known until it answers. This is not sent, since others may well reach it.
    Unreachable,
}

/// What keeps a member from doing its part in a ring change or in its logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Obstacle {
    #[default]
    None,
    /// The member is leaving and still holds hints. This obstacle hides the others, because it
    /// delays the next layout.
    HoldsHints,
    DiskFull,
    MemoryFull,
    /// The member lacks writes that it missed, or cannot vote in some log.
    Behind,
}

/// One shard's progress. The fields are those of [`Report`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardReport {
    pub(crate) shard: u16,
    pub(crate) epoch: u32,
    pub(crate) pending: u16,
    pub(crate) obstacle: Obstacle,
    pub(crate) leftover: u16,
    pub(crate) rebuilding: Vec<PartitionId>,
    pub(crate) lagging: BTreeMap<NodeId, Lag>,
}

impl Report {
    /// The sum over all shards of a node; `None` while they are at different ring epochs.
    pub(super) fn sum<'a>(shards: impl Iterator<Item = &'a ShardReport>) -> Option<Self> {
        let mut sum: Option<Self> = None;
        for shard in shards {
            let sum = sum.get_or_insert_with(|| Self { epoch: shard.epoch, ..Self::default() });
            if sum.epoch != shard.epoch {
                return None;
            }
            sum.pending += shard.pending;
            if sum.obstacle == Obstacle::None
                || sum.obstacle == Obstacle::Behind && shard.obstacle != Obstacle::None
                || shard.obstacle == Obstacle::HoldsHints
            {
                sum.obstacle = shard.obstacle;
            }
            sum.leftover += shard.leftover;
            sum.lagging.extend(&shard.lagging);
            for id in &shard.rebuilding {
                let byte = usize::from(id.0 / 8);
                sum.rebuilding.resize(sum.rebuilding.len().max(byte + 1), 0);
                sum.rebuilding[byte] |= 1 << (id.0 % 8);
            }
        }
        sum
    }

    /// Whether the member has done all that its ring epoch asks of it.
    pub(super) fn is_ready(&self) -> bool {
        self.pending == 0 && self.obstacle != Obstacle::HoldsHints
    }

    /// Whether the member has every partition that this layout gives it.
    pub(in crate::cluster) fn is_complete(&self, layout: &Layout) -> bool {
        self.epoch == layout.ring_epoch() && self.rebuilding() == 0
    }

    pub(super) fn is_full(&self) -> bool {
        matches!(self.obstacle, Obstacle::DiskFull | Obstacle::MemoryFull)
    }

    /// Whether the member is still catching up. During a ring change a lack of room is
    /// reported in any case, and hides that.
    pub(super) fn is_behind(&self, layout: &Layout) -> bool {
        match self.obstacle {
            Obstacle::None | Obstacle::HoldsHints => false,
            Obstacle::DiskFull | Obstacle::MemoryFull => layout.stage().is_none(),
            Obstacle::Behind => true,
        }
    }

    /// The report as it is sent, without the members that only this one may fail to reach.
    pub(in crate::cluster) fn for_gossip(&self) -> Self {
        let mut report = self.clone();
        report.lagging.retain(|_, lag| *lag != Lag::Unreachable);
        report
    }

    pub(super) fn is_rebuilding(&self, id: PartitionId) -> bool {
        self.rebuilding.get(usize::from(id.0 / 8)).is_some_and(|byte| byte & 1 << (id.0 % 8) != 0)
    }

    pub(super) fn rebuilding(&self) -> u16 {
        let count: u32 = self.rebuilding.iter().map(|byte| byte.count_ones()).sum();
        u16::try_from(count).unwrap_or(u16::MAX)
    }

    /// The approximate size of the encoded report.
    pub(in crate::cluster) fn bytes(&self) -> usize {
        let lagging = self.lagging.len() * size_of::<(NodeId, Lag)>();
        let partitions = self.rebuilding.len() + size_of_val(&self.at_risk[..]);
        16 + partitions + lagging + self.room.map_or(0, |_| size_of::<Room>())
    }

    /// Whether a report from another node can be true.
    pub(in crate::cluster) fn is_valid(&self) -> bool {
        self.rebuilding.len() <= usize::from(PARTITIONS_MAX / 8)
            && self.lagging.len() <= NODES_MAX
            && self.at_risk.len() <= usize::from(PARTITIONS_MAX)
            && self.at_risk.iter().all(|id| id.0 < PARTITIONS_MAX)
    }
}
