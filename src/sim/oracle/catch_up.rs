//! Invariant V4: a restarted node says that it has caught up only once it has applied each log as
//! far as all other replicas had when it started, and has the layout that all other nodes had.

use peerage_core::causality::Dot;
use peerage_core::hash::PartitionId;

use super::GroundTruth;
use super::health::Condition;
use crate::machines::{Env, Hosts, Process};
use crate::scenario::Place;
use crate::scenario::faults::Fault;

/// A node that has started in an otherwise healthy cluster.
#[derive(Debug)]
pub(crate) struct CatchUp {
    place: Place,
    /// The positions that it has yet to reach.
    goals: Vec<(PartitionId, Dot)>,
    /// The epoch of the layout that it has to reach.
    epoch: u64,
}

impl CatchUp {
    /// What to watch after this fault. Any but a start ends the watch.
    pub(crate) fn after(fault: &Fault, truth: &GroundTruth, hosts: &Hosts) -> Option<Self> {
        let (&Fault::Start(place), Some(layout)) = (fault, &truth.ring.newest) else { return None };
        let node = hosts[place].node;
        let goal = |id| {
            // Of two replicas, neither can go on alone.
            let replicas =
                Some(layout.replica_set(id)).filter(|it| it.len() > 2 && it.contains(&node))?;
            let others = replicas.iter().filter(|&&other| other != node);
            let positions = others.map(|other| position(hosts, *hosts.places.get(other)?, id));
            Some((id, positions.min()??))
        };
        let is_calm =
            (0..hosts.len()).all(|it| it == place || truth.health.of(it) == Condition::Healthy);
        let goals: Vec<_> = (0..layout.partitions).map(PartitionId).filter_map(goal).collect();
        let others = (0..hosts.len()).filter(|&it| it != place);
        let epoch = others.map(|it| layout_epoch(hosts, it)).min()?;
        (is_calm && hosts[place].process.is_none() && !goals.is_empty()).then_some(Self {
            place,
            goals,
            epoch,
        })
    }
}

/// Compares what a node says with how far it is, if it is being watched.
pub(crate) fn check(
    catch_up: &mut Option<CatchUp>,
    env: &mut Env,
    truth: &mut GroundTruth,
    hosts: &Hosts,
    place: Place,
) {
    let Some(mut watched) = catch_up.take_if(|it| it.place == place) else { return };
    // The checks at the end of a run cut links without drawing a fault.
    if env.network.cuts().any(|(from, to)| from == place || to == place) {
        return;
    }
    env.books.check("V4");
    watched.goals.retain(|&(id, goal)| position(hosts, place, id) < Some(goal));
    let missing = match watched.goals.first() {
        Some(&(PartitionId(partition), goal)) => format!("{goal} of partition {partition}"),
        None if layout_epoch(hosts, place) < watched.epoch => format!("layout {}", watched.epoch),
        None => return,
    };
    let name = &hosts[place].settings.name;
    if hosts[place].process.as_ref().and_then(Process::ring_status).is_some_and(|it| it.is_settled)
    {
        truth.violate("V4 a settled node can vote in every log", format!("{name} lacks {missing}"));
    } else {
        *catch_up = Some(watched);
    }
}

/// The epoch of a node's layout; 0 if it has none.
fn layout_epoch(hosts: &Hosts, place: Place) -> u64 {
    hosts[place].layout().map_or(0, |layout| layout.epoch)
}

/// How far a replica has applied the log of a partition.
pub(super) fn position(hosts: &Hosts, place: Place, id: PartitionId) -> Option<Dot> {
    let bases = hosts[place].process.as_ref()?.ready_replica(id)?.1.bases();
    bases.iter().filter(|(actor, _)| actor.is_log()).map(|(actor, seq)| Dot { actor, seq }).max()
}
