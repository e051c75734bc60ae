//! What each member reports of its part in a ring change, and of the replicas that it rebuilds.
//!
//! Shards report to their control plane once the puts behind a report are durable. The control
//! plane adds the reports of all its shards up and spreads the sum by gossip.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Room;
use crate::api::Capability;
use crate::causality::NodeId;
use crate::cluster::{Layout, LayoutExt, LayoutRingExt};
use crate::hash::PartitionId;
use crate::limits::{NODES_MAX, PARTITIONS_MAX};

/// A member's progress, as gossip carries it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "ReportForm", from = "ReportForm")]
#[non_exhaustive]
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
    /// Sent from feature level 5 on.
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

/// The encoding of a report. Its fields are frozen, so later ones travel with the obstacle.
#[derive(Serialize, Deserialize)]
struct ReportForm {
    epoch: u32,
    pending: u16,
    obstacle: ObstacleForm,
    leftover: u16,
    rebuilding: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
enum ObstacleForm {
    None,
    HoldsHints,
    DiskFull,
    MemoryFull,
    Behind,
    WithRoom(Obstacle, Room),
    WithLagging(Obstacle, Option<Room>, BTreeMap<NodeId, Lag>),
    WithRisk(Obstacle, Option<Room>, BTreeMap<NodeId, Lag>, Vec<PartitionId>),
    Restored(Obstacle, Option<Room>, BTreeMap<NodeId, Lag>, Vec<PartitionId>),
}

/// What keeps a member from doing its part in a ring change or in its logs. The first two variants
/// are encoded like the `bool` of feature level 2, and the next two are sent from level 3 on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Obstacle {
    #[default]
    None,
    /// The member is leaving and still holds hints. This obstacle hides the others, because it
    /// delays the next layout.
    HoldsHints,
    DiskFull,
    MemoryFull,
    /// The member lacks writes that it missed, or cannot vote in some log. Sent only from level 4
    /// on.
    Behind,
}

/// One shard's progress. The fields are those of [`Report`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardReport {
    pub(crate) shard: u16,
    /// Whether the shard is at feature level 1, where it does not check that it has caught up.
    pub(crate) is_unchecked: bool,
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

    /// The report as every member of this layout can read it.
    pub(in crate::cluster) fn readable_in(&self, layout: &Layout) -> Self {
        let is_known = match self.obstacle {
            Obstacle::None | Obstacle::HoldsHints => true,
            Obstacle::DiskFull | Obstacle::MemoryFull => layout.supports(Capability::HealthReports),
            Obstacle::Behind => layout.supports(Capability::LagReports),
        };
        let mut lagging = self.lagging.clone();
        let may_send = layout.supports(Capability::LaggingReplicas);
        lagging.retain(|_, lag| may_send && *lag != Lag::Unreachable);
        let has_risks = layout.supports(Capability::RollbackReports);
        Self {
            lagging,
            at_risk: if has_risks { self.at_risk.clone() } else { Vec::new() },
            is_restored: self.is_restored && has_risks,
            obstacle: if is_known { self.obstacle } else { Obstacle::None },
            room: self.room.filter(|_| layout.supports(Capability::RoomReports)),
            ..self.clone()
        }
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

impl From<Report> for ReportForm {
    fn from(report: Report) -> Self {
        let Report {
            epoch, pending, obstacle, leftover, rebuilding, room, lagging, at_risk, ..
        } = report;
        let obstacle = match (obstacle, room) {
            _ if report.is_restored => ObstacleForm::Restored(obstacle, room, lagging, at_risk),
            _ if !at_risk.is_empty() => ObstacleForm::WithRisk(obstacle, room, lagging, at_risk),
            _ if !lagging.is_empty() => ObstacleForm::WithLagging(obstacle, room, lagging),
            (_, Some(room)) => ObstacleForm::WithRoom(obstacle, room),
            (Obstacle::None, None) => ObstacleForm::None,
            (Obstacle::HoldsHints, None) => ObstacleForm::HoldsHints,
            (Obstacle::DiskFull, None) => ObstacleForm::DiskFull,
            (Obstacle::MemoryFull, None) => ObstacleForm::MemoryFull,
            (Obstacle::Behind, None) => ObstacleForm::Behind,
        };
        Self { epoch, pending, obstacle, leftover, rebuilding }
    }
}

impl From<ReportForm> for Report {
    fn from(ReportForm { epoch, pending, obstacle, leftover, rebuilding }: ReportForm) -> Self {
        let (mut lagging, mut at_risk) = (BTreeMap::new(), Vec::new());
        let is_restored = matches!(obstacle, ObstacleForm::Restored(..));
        let (obstacle, room) = match obstacle {
            ObstacleForm::WithRisk(obstacle, room, members, partitions)
            | ObstacleForm::Restored(obstacle, room, members, partitions) => {
                (lagging, at_risk) = (members, partitions);
                (obstacle, room)
            }
            ObstacleForm::WithLagging(obstacle, room, members) => {
                lagging = members;
                (obstacle, room)
            }
            ObstacleForm::WithRoom(obstacle, room) => (obstacle, Some(room)),
            ObstacleForm::None => (Obstacle::None, None),
            ObstacleForm::HoldsHints => (Obstacle::HoldsHints, None),
            ObstacleForm::DiskFull => (Obstacle::DiskFull, None),
            ObstacleForm::MemoryFull => (Obstacle::MemoryFull, None),
            ObstacleForm::Behind => (Obstacle::Behind, None),
        };
        Self { epoch, pending, obstacle, leftover, rebuilding, room, lagging, at_risk, is_restored }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{ClusterId, Role};

    #[test]
    fn below_level_3_a_report_has_the_encoding_of_the_second_release() {
        let text = String::new;
        let role = Role {
            name: text(),
            public_key: [0; 32],
            zone: text(),
            capacity: 1,
            cluster_addr: text(),
            client_addr: text(),
        };
        let layout = Layout::bootstrap(ClusterId([1; 16]), 1, 1, [(NodeId([1; 16]), role)].into());
        let layout = layout.at_level(2);
        for obstacle in [Obstacle::None, Obstacle::HoldsHints, Obstacle::DiskFull] {
            let report = Report {
                epoch: 300,
                pending: 2,
                obstacle,
                leftover: 4,
                rebuilding: vec![5],
                room: Some(Room::default()),
                lagging: [(NodeId([2; 16]), Lag::Repairing)].into(),
                at_risk: vec![PartitionId(0)],
                is_restored: true,
            };
            let bytes = postcard::to_extend(&report.readable_in(&layout), Vec::new()).unwrap();
            let read: (u32, u16, bool, u16, Vec<u8>) = postcard::from_bytes(&bytes).unwrap();
            assert_eq!(read, (300, 2, obstacle == Obstacle::HoldsHints, 4, vec![5]));
        }
    }
}
