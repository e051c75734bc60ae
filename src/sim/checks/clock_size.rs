//! Clock size oracle, invariant C4: old actors, and those of departed members, are retired.

use peerage_core::causality::{Actor, Dot, NodeId};
use peerage_core::cluster::Layout;
use peerage_core::hash::PartitionId;

use crate::machines::Host;
use crate::world::World;

/// Time limit for retirement in a cluster at rest.
const RETIRING_US: u64 = 30_000_000;
/// One entry for the retired actors of a node, and one for its previous actor.
const OLD_ENTRIES_MAX: usize = 2;

/// Waits until no node has too many entries for earlier starts or departed members in its clocks.
pub(crate) fn await_retirements(world: &mut World) {
    let find = |world: &World| world.hosts.iter().find_map(|host| oversized_clock(world, host));
    world.wait_long(RETIRING_US, |world| find(world).is_none());
    world.env.books.check("C4");
    if let Some(text) = find(world) {
        world.truth.violate("C4 old actors are retired", text);
    }
}

/// Whether no ring change is under way, and every member runs and holds no hint.
fn is_at_rest(world: &World, layout: &Layout) -> bool {
    let is_drained = |node: &NodeId| {
        let process = world.hosts.places.get(node).and_then(|&it| world.hosts[it].process.as_ref());
        process.is_some_and(|process| process.hints() == 0)
    };
    layout.stage().is_none() && layout.roles.keys().all(is_drained)
}

/// Describes such a clock of one node, in a partition whose holders have the same events.
fn oversized_clock(world: &World, host: &Host) -> Option<String> {
    let layout = host.layout()?;
    let actor = host.view()?.actor?;
    (0..layout.partitions).map(PartitionId).find_map(|id| {
        let clock_of = |node: NodeId| {
            let process = world.hosts[*world.hosts.places.get(&node)?].process.as_ref()?;
            Some(process.ready_replica(id)?.1)
        };
        let clock = clock_of(host.node)?;
        let mut old = clock.bases();
        old.retain(|other, _| other.tag() == actor.tag() && other < actor);
        let is_equal =
            |node: NodeId| clock_of(node).is_some_and(|it| it.lacks(clock) + clock.lacks(it) == 0);
        if old.len() <= OLD_ENTRIES_MAX {
            let is_member = |actor: Actor| layout.roles.keys().any(|it| it.tag() == actor.tag());
            old = clock.bases();
            old.retain(|actor, seq| {
                !actor.is_log() && !is_member(actor) && !Dot { actor, seq }.is_retirement()
            });
            old.retain(|_, _| is_at_rest(world, layout));
        }
        (!old.is_empty() && layout.holders(id).into_iter().all(is_equal))
            .then(|| format!("{actor} keeps {old:?} in partition {}", id.0))
    })
}
