//! A full cluster grows: the founders fill up one after another, and then a node joins.
//!
//! They stay full whatever they delete, so each lacks writes that it cannot catch up on. The join
//! must complete all the same, and they must delete what they gave away (R3). Such a disk has only
//! its reserve left, so the store refuses values while votes and tombstones are still written.

use peerage_core::store::DiskDone;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::{Fault, NodeFault, Planner, RingStep};
use crate::Options;
use crate::oracle::{liveness, quorums};
use crate::scenario::{Action, Step};
use crate::world::{Place, Process, World};

/// Tells this random stream from the others of a seed.
const STREAM: u64 = 0x6772_6f77_7468_2121;
/// Time limit for the join, without the time that tiny comparison ranges add.
const JOIN_US: u64 = 60_000_000;
/// Time between two refills of memory, which a restart frees.
const REFILL_US: u64 = 100_000;

/// What a disk reports that has only a part of its reserve left.
pub(crate) const RESERVE_ONLY: DiskDone = DiskDone::Space { free: 1 << 29, total: 1 << 40 };

#[derive(Clone, Copy, Debug)]
pub(crate) enum Resource {
    Disk,
    Memory,
}

impl Options {
    /// Makes a full cluster grow in some of the seeds that have no other ring change. Their disks
    /// lose nothing, because a rebuild needs room.
    pub(crate) fn draw_growth(&mut self) {
        let (extras, sites) = (self.log.extras, self.log.extras.sites);
        let others = [
            self.ring_every_us,
            self.operator_every_us,
            extras.sickness_every_us,
            extras.site_change_every_us,
            extras.ring_failure.into(),
        ];
        let joins_a_site = sites.is_empty() || sites.places(sites.len() - 1).len() > 1;
        let is_drawn = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ STREAM).random_ratio(1, 3);
        if is_drawn && others == [0; 5] && joins_a_site && self.old_level() != Some(1) {
            (self.log.extras.full_join, self.newcomers, self.birth_trouble_us) = (true, 1, 0);
            (self.rot_every_us, self.astray_every_us, self.disk_full_every_us) = (0, 0, 0);
            (self.disk, self.disk_error_every_us) = (Self::calm(self.seed).disk, 0);
        }
    }
}

impl Planner<'_> {
    /// Adds the steps, late in the run, so that the workloads have stored data by then.
    pub(super) fn draw_full_join(&self, steps: &mut Vec<Step>) {
        if !self.options.log.extras.full_join {
            return;
        }
        let (mut rng, span_us) = (self.streams.stream("full join"), self.options.duration_us);
        for place in 0..self.options.nodes {
            let (percent, step) = if place >= self.options.founders() {
                (rng.random_range(75..95), RingStep::Join)
            } else if rng.random() {
                (rng.random_range(60..90), RingStep::DiskStaysFull)
            } else {
                (rng.random_range(60..90), RingStep::MemoryStaysFull)
            };
            let at_us = span_us * percent / 100;
            if step == RingStep::Join {
                let start = Action::Fault(Fault::Start(place));
                steps.retain(|it| it.at_us > at_us || it.action != start);
            }
            let action = Action::Fault(Fault::Node(place, NodeFault::Ring(step)));
            steps.push(Step { at_us, action });
        }
    }
}

impl World {
    /// Fills a node until the joins of the run have been checked.
    pub(super) fn keep_full(&mut self, place: Place, resource: Resource) {
        self.operator.kept_full.insert(place, resource);
        match resource {
            Resource::Disk => {
                let faults = &mut self.hosts[place].disk_faults;
                (faults.has_only_reserve, faults.full_until_us) = (true, u64::MAX);
            }
            Resource::Memory => self.with(place, |it, _, out| it.set_memory_full(true, out)),
        }
    }

    fn refill(&mut self) {
        for (place, resource) in self.operator.kept_full.clone() {
            self.keep_full(place, resource);
        }
    }
}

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
        && world.truth.budget.damaged.is_empty()
        && world.operator.kept_full.keys().all(|&place| place < founders);
    if !is_promised {
        return;
    }
    world.env.books.check("R3");
    world.refill();
    world.finish_upgrade();
    let places: Vec<Place> = (0..world.hosts.len()).collect();
    let copies_us = places.len() as u64 * liveness::comparison_us(world, &places);
    let end_us = world.env.now_us + JOIN_US + copies_us;
    let is_settled = |it: &World| it.operator.is_settled(&it.truth, &it.hosts);
    while !world.wait_long(REFILL_US, is_settled) && world.env.now_us < end_us {
        world.refill();
    }
    if is_settled(world) {
        quorums::await_purges(world);
    } else {
        let status = world.hosts.processes().find_map(Process::ring_status);
        let text = format!("{status:?}; {}", world.hosts.states());
        world.truth.violate("R3 a full cluster completes a join", text);
    }
    world.heal();
}
