//! What can go wrong around a continuous backup.

use peerage_sim::{DiskFault, Fault, NodeFault, Unsynced};

use super::cluster::Simulation;

/// The span of a fault that is renewed for as long as it is to last.
const RENEWED_US: u64 = 300_000;
pub(super) const MONTH_MS: i64 = 30 * 86_400_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    NodeDown,
    NodeCutOff,
    LinkCut,
    NodePaused,
    NodeDiskStuck,
    NodeDiskFull,
    NodeMemoryFull,
    NodeClock(i64),
    NodeRefusesToken,
    /// The node's address leads to another cluster.
    StrayNode,
    AllClocks(i64),
    OwnClock(i64),
    /// The backup's disk has no room left, until the backup deletes something.
    DiskShrinks,
    /// Something else takes all room that becomes free.
    DiskFull,
    DiskFails,
    TokenRevoked,
    ClusterLosesPower,
}

impl Trouble {
    /// Every long command must work during these.
    pub(super) const OF_ONE_NODE: [Self; 10] = [
        Self::NodeDown,
        Self::NodeCutOff,
        Self::LinkCut,
        Self::NodePaused,
        Self::NodeDiskStuck,
        Self::NodeDiskFull,
        Self::NodeMemoryFull,
        Self::NodeClock(MONTH_MS),
        Self::NodeClock(-30_000),
        Self::NodeRefusesToken,
    ];
    /// Restore points must go on during these too.
    pub(super) const TOLERATED: [Self; 6] = [
        Self::StrayNode,
        Self::AllClocks(MONTH_MS),
        Self::AllClocks(-MONTH_MS),
        Self::OwnClock(MONTH_MS),
        Self::OwnClock(-MONTH_MS),
        Self::DiskShrinks,
    ];
    /// They must resume after these.
    pub(super) const BLOCKING: [Self; 4] =
        [Self::DiskFull, Self::DiskFails, Self::TokenRevoked, Self::ClusterLosesPower];

    /// Begins or ends the part that concerns the three nodes.
    pub(super) fn switch(self, simulation: &mut Simulation, place: usize, is_on: bool) {
        let (next, last) = ((place + 1) % 3, (place + 2) % 3);
        let memory = |span_us| Fault::Node(place, NodeFault::FullMemory(span_us));
        let clocks = |skew_ms| (0..3).map(|place| Fault::Clock(place, skew_ms)).collect();
        let cut =
            |groups: [Vec<usize>; 2]| [vec![Fault::Partition(groups.into())], vec![Fault::Heal]];
        let mut renewed = |fault| {
            simulation.renewed = is_on.then_some(fault);
            Default::default()
        };
        let [begin, end]: [Vec<Fault>; 2] = match self {
            Self::NodeDown => [vec![Fault::Crash(place)], vec![Fault::Start(place)]],
            Self::NodeCutOff => cut([vec![place], vec![next, last]]),
            Self::LinkCut => cut([vec![place, last], vec![next, last]]),
            Self::NodePaused => renewed(Fault::Pause(place, RENEWED_US)),
            Self::NodeDiskStuck => renewed(Fault::Disk(place, DiskFault::Stuck(RENEWED_US))),
            Self::NodeDiskFull => {
                renewed(Fault::Disk(place, DiskFault::Full { room: 0, span_us: RENEWED_US }))
            }
            Self::NodeMemoryFull => [vec![memory(3_600_000_000)], vec![memory(0)]],
            Self::NodeClock(skew_ms) => [vec![Fault::Clock(place, skew_ms)], clocks(0)],
            Self::AllClocks(skew_ms) => [clocks(skew_ms), clocks(0)],
            Self::ClusterLosesPower => [
                vec![Fault::PowerLoss(vec![0, 1, 2], Unsynced::Random)],
                (0..3).map(Fault::Start).collect(),
            ],
            Self::NodeRefusesToken
            | Self::StrayNode
            | Self::OwnClock(_)
            | Self::DiskShrinks
            | Self::DiskFull
            | Self::DiskFails
            | Self::TokenRevoked => Default::default(),
        };
        for fault in if is_on { begin } else { end } {
            simulation.testbed.inject(fault);
        }
    }
}
