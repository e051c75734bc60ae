//! The operator's `cluster upgrade`, for runs that begin at an old feature level.
//!
//! Every simulated node runs this release, so the operator vouches for those that are unreachable.
//! They go on at the old level until they hear of the new one.

use peerage_core::api::Capability;
use peerage_core::cluster::LEVEL_MAX;
use peerage_core::cluster::ring::Command;
use rand::RngExt as _;

use super::Planner;
use super::planner::Plan;
use crate::scenario::Place;
use crate::scenario::faults::{Fault, NodeFault, RingStep};
use crate::world::World;

impl World {
    /// Asks a node for the upgrade. Returns whether the node accepts it as a change.
    pub(super) fn upgrade(&mut self, place: Place) -> bool {
        let host = &self.hosts[place];
        let (Some(process), Some(layout)) = (&host.process, host.layout()) else { return false };
        let without = layout.roles.values().map(|role| role.name.clone()).collect();
        let command = Command::Upgrade { without };
        let is_accepted = process.plan(&command).is_some_and(|plan| !plan.is_noop);
        if is_accepted {
            self.with(place, |process, now, out| process.on_command(now, command, out));
        }
        is_accepted
    }

    /// Whether the operator leaves a step out, because the ring is fixed at level 1.
    pub(super) fn awaits_upgrade(&self, step: RingStep) -> bool {
        use RingStep::{Cancel, ForceRemove, Remove, Replace, SetReplicas};
        matches!(step, Remove | Replace | SetReplicas(_) | Cancel | ForceRemove)
            && !self.truth.history.supports_since(Capability::RingChanges, self.env.now_us)
    }

    /// Upgrades the healed cluster, unless that has happened.
    pub(crate) fn finish_upgrade(&mut self) {
        let is_done = |it: &Self| it.truth.history.has_level_since(LEVEL_MAX, it.env.now_us);
        for place in 0..self.hosts.len() {
            self.upgrade(place);
            if self.wait(is_done) {
                return;
            }
        }
        self.truth.violate("V1 a healed cluster upgrades", self.hosts.states());
    }
}

impl Planner<'_> {
    /// An upgrade. In a run that has crashes or partitions, one of those often comes with it.
    pub(super) fn draw_upgrade(&mut self) -> Plan {
        let mut plan = match self.rng.random_range(0..3_u8) {
            0 if self.options.crash_every_us > 0 => self.draw_crash(),
            1 if self.options.partition_every_us > 0 => self.draw_partition(),
            _ => Vec::new(),
        };
        // The fault falls into the rounds of the agreement.
        let round_us = self.options.network.delay_max_us + self.options.disk_us;
        let later_us = self.rng.random_range(0..=4 * round_us);
        for (at_us, _) in &mut plan {
            *at_us += later_us;
        }
        plan.push((0, Fault::Node(self.draw_place(), NodeFault::Ring(RingStep::Upgrade))));
        plan
    }
}
