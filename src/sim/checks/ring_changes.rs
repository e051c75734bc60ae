//! A part of invariant V1: every ring change finishes on a healed cluster.

use crate::machines::Process;
use crate::scenario::Place;
use crate::scenario::faults::RingStep;
use crate::world::World;
use crate::world::faults::{operator, sites};

/// Time limit for the ring changes that are under way when all faults are healed, without the
/// time that tiny comparison ranges add to each host's copy.
const FINISHING_US: u64 = 90_000_000;
/// Time after which the operator looks at a cluster that has not settled.
const OPERATOR_US: u64 = 15_000_000;
/// Least time between two of the operator's actions. A refused one changes nothing to wait for.
const PAUSE_US: u64 = 1_000_000;

/// Heals everything and lets the ring changes finish, and then the removed hosts join again.
pub(crate) fn finish_ring_changes(world: &mut World) {
    if !world.operator.has_commands && world.env.options.newcomers == 0 {
        return;
    }
    world.operator.returning.clear();
    world.heal();
    let end_us = world.env.now_us + FINISHING_US;
    let is_settled = |it: &World| it.operator.is_settled(&it.truth, &it.hosts);
    loop {
        if let Some(site) = world.truth.budget.lost_site {
            world.on_ring_step(world.truth.sites.places(site)[0], RingStep::RemoveSite);
        }
        world.run_until(world.env.now_us + PAUSE_US);
        let is_settled = world.wait_long(OPERATOR_US, is_settled);
        let removed: Vec<Place> = world.operator.removed.iter().copied().collect();
        let new_site = (0..world.truth.sites.len()).find(|&it| !world.truth.ring.stocked_sites[it]);
        if is_settled && removed.is_empty() && new_site.is_none() {
            return;
        }
        if (!is_settled || removed.is_empty()) && world.env.now_us >= end_us {
            let status = world.hosts.processes().find_map(Process::ring_status);
            let text = format!("{status:?}; {}", world.hosts.states());
            return world.truth.violate("V1 a ring change finishes", text);
        }
        if let Some(site) = new_site.filter(|_| is_settled && removed.is_empty()) {
            let (place, step) = sites::first_replicas(&world.env.options, site);
            world.on_ring_step(place, step);
        } else if is_settled {
            for place in removed {
                world.join(place);
            }
        } else if world.truth.budget.lost_site.is_none() {
            restart_stranded_newcomers(world);
            let layout = world.truth.ring.newest.as_ref();
            world.command(layout.and_then(|it| operator::advice(&world.env, &world.hosts, it)));
        }
    }
}

/// A newcomer whose seed, the first host, has left cannot find the cluster. The operator
/// restarts it with the seeds that every host has by now.
fn restart_stranded_newcomers(world: &mut World) {
    if world.operator.removed.is_empty() {
        return;
    }
    for (place, pid) in std::mem::take(&mut world.operator.first_seeds) {
        let host = &world.hosts[place];
        let view = host.view();
        let is_stranded =
            view.is_some_and(|it| it.layout.is_none() && !it.reaches(world.hosts[0].node));
        if host.pid == pid && is_stranded {
            world.stop(place);
            world.start(place);
        }
    }
}
