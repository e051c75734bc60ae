//! A full cluster grows: the founders fill up one after another, and then a node joins.
//!
//! They stay full whatever they delete, so each lacks writes that it cannot catch up on. The join
//! must complete all the same, and they must delete what they gave away (R3). Such a disk has only
//! its reserve left, so the store refuses values while votes and tombstones are still written.

use peerage_core::store::DiskDone;
use rand::RngExt as _;

use super::Planner;
use crate::scenario::faults::{Fault, NodeFault, RingStep};
use crate::scenario::{Action, Place, Step};
use crate::world::World;

/// What a disk reports that has only a part of its reserve left.
pub(crate) const RESERVE_ONLY: DiskDone = DiskDone::Space { free: 1 << 29, total: 1 << 40 };

#[derive(Clone, Copy, Debug)]
pub(crate) enum Resource {
    Disk,
    Memory,
}

impl Planner<'_> {
    /// Adds the steps, late in the run, so that the workloads have stored data by then.
    pub(super) fn draw_full_join(&self, steps: &mut Vec<Step>) {
        if !self.options.full_join {
            return;
        }
        let (mut rng, span_us) = (self.streams.stream("full join"), self.options.duration_us);
        for place in 0..self.options.nodes {
            let (percent, fault) = if place >= self.options.founders() {
                (rng.random_range(75..95), NodeFault::Ring(RingStep::Join))
            } else if rng.random() {
                (rng.random_range(60..90), NodeFault::DiskStaysFull)
            } else {
                (rng.random_range(60..90), NodeFault::MemoryStaysFull)
            };
            let at_us = span_us * percent / 100;
            if fault == NodeFault::Ring(RingStep::Join) {
                let start = Action::Fault(Fault::Start(place));
                steps.retain(|it| it.at_us > at_us || it.action != start);
            }
            let action = Action::Fault(Fault::Node(place, fault));
            steps.push(Step { at_us, action });
        }
    }
}

impl World {
    /// Fills a node until the joins of the run have been checked. Returns whether it is running.
    pub(super) fn keep_full(&mut self, place: Place, resource: Resource) -> bool {
        self.operator.has_commands = true;
        self.operator.kept_full.insert(place, resource);
        match resource {
            Resource::Disk => {
                let faults = &mut self.hosts[place].disk_faults;
                (faults.has_only_reserve, faults.full_until_us) = (true, u64::MAX);
            }
            Resource::Memory => self.with(place, |it, _, out| it.set_memory_full(true, out)),
        }
        self.hosts[place].process.is_some()
    }

    pub(crate) fn refill(&mut self) {
        for (place, resource) in self.operator.kept_full.clone() {
            self.keep_full(place, resource);
        }
    }
}
