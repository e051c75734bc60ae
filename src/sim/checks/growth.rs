//! Invariant R3: a join completes while the disks or the memory of the old nodes are full.

use super::purges::await_purges;
use crate::machines::Process;
use crate::world::World;

/// Time limit for the join, without the time that tiny comparison ranges add.
const JOIN_US: u64 = 60_000_000;
/// Time between two refills of memory, which a restart frees.
const REFILL_US: u64 = 100_000;

/// Heals everything but the nodes that are kept full, and requires the joins to complete.
pub(crate) fn check_full_join(world: &mut World) {
    if world.operator.kept_full.is_empty() {
        return;
    }
    world.heal();
    let (ring, founders) = (&world.truth.ring, world.env.options.founders());
    // A scenario may also ask a full node to receive data, which must wait for room.
    let is_promised = ring.departing.is_empty()
        && ring.factors.is_empty()
        && !(0..world.hosts.len()).any(|place| world.truth.is_damaged(place))
        && world.operator.kept_full.keys().all(|&place| place < founders);
    if !is_promised {
        return;
    }
    world.env.books.check("R3");
    world.refill();
    let end_us = world.env.now_us + JOIN_US;
    let is_settled = |it: &World| it.operator.is_settled(&it.truth, &it.hosts);
    while !world.wait_long(REFILL_US, is_settled) && world.env.now_us < end_us {
        world.refill();
    }
    if is_settled(world) {
        await_purges(world);
    } else {
        let status = world.hosts.processes().find_map(Process::ring_status);
        let text = format!("{status:?}; {}", world.hosts.states());
        world.truth.violate("R3 a full cluster completes a join", text);
    }
    world.heal();
}
