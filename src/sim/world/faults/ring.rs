//! Ring changes as operator actions: nodes join, are removed and are replaced.
//!
//! A host whose node was removed stays down until it joins again, as a new node with an empty disk.
//! After the faults every change must finish, and then all such hosts join, so the final checks
//! always see a cluster of every host.

use peerage_core::cluster::message::CODE_REMOVED;
use peerage_core::cluster::ring::{CODE_UNKNOWN_MEMBER, Command};
use rand::RngExt as _;

use super::planner::Plan;
use super::{Planner, operator};
use crate::machines::SimEvent;
use crate::oracle::cluster::ring_watch;
use crate::scenario::Place;
use crate::scenario::faults::{Fault, NodeFault, RingStep};
use crate::world::World;

/// Time after which the operator forces a crashed node out.
const FORCE_US: u64 = 2_500_000;
/// Delay before a removed host that is to join again starts.
const REJOIN_US: u64 = 300_000;

impl World {
    /// Returns whether the step has taken effect, or its command has reached a running node.
    pub(crate) fn on_ring_step(&mut self, place: Place, step: RingStep) -> bool {
        self.operator.has_commands = true;
        match step {
            RingStep::Join => self.join(place),
            RingStep::LoseSite => return self.lose_site(self.truth.sites.of(place)),
            RingStep::Replace if operator::may_lose(&self.truth, &self.hosts, place) => {
                self.stop(place);
                self.env.tally.disks_replaced += 1;
                self.truth.budget.damaged.insert(place);
                self.operator.excuse_loss_of(&mut self.truth, &self.hosts, place);
                self.renew(place);
                self.hosts[place].replaces = true;
                self.start(place);
            }
            RingStep::Replace
            | RingStep::Remove
            | RingStep::SetReplicas(_)
            | RingStep::Cancel
            | RingStep::RemoveSite
            | RingStep::ForceRemove => {
                let Self { operator, env, hosts, truth, .. } = self;
                let command = operator.decide(env, hosts, truth, (place, step));
                let is_heard =
                    command.as_ref().is_some_and(|it| self.hosts[it.0].process.is_some());
                self.command(command);
                return is_heard;
            }
        }
        self.hosts[place].process.is_some()
    }

    /// Stops nodes for good, whatever the fault budget says.
    pub(crate) fn destroy(&mut self, places: &[Place]) {
        self.operator.is_forced = true;
        for &place in places {
            self.stop(place);
            self.truth.ring.departing.insert(place);
            self.operator.excuse_loss_of(&mut self.truth, &self.hosts, place);
        }
    }

    pub(crate) fn join(&mut self, place: Place) {
        if self.truth.budget.lost_site == Some(self.truth.sites.of(place)) {
            // Its name is taken until the site is removed.
            return;
        }
        if self.operator.is_removed(place) {
            self.renew(place);
        } else if self.truth.ring.departing.contains(&place) {
            self.operator.returning.insert(place);
        } else {
            self.command(Some((place, Command::Add(self.hosts[place].settings.name.clone()))));
        }
        self.start(place);
    }

    pub(crate) fn command(&mut self, command: Option<(Place, Command)>) {
        let Some((place, command)) = command else { return };
        if matches!(command, Command::ForceRemove(_) | Command::RemoveSite { force: true, .. }) {
            self.truth.ordered.note_forced_removal(self.env.now_us);
        }
        self.with(place, |process, now, out| process.on_command(now, command, out));
    }

    /// Turns a host that is down into a new node.
    pub(super) fn renew(&mut self, place: Place) {
        self.close_links_to(place);
        self.promises.forget(place);
        self.puts.forget(place);
        self.operator.renew(&mut self.truth, &mut self.hosts, place);
    }

    /// Handles the end of a process. Returns whether its node was removed, and so stays down.
    pub(crate) fn on_removal(&mut self, place: Place, why: &str) -> bool {
        ring_watch::observe(&mut self.truth, &self.hosts, place);
        // The member that it was to replace is gone, so the operator drops the flag, as advised.
        self.hosts[place].replaces &= !why.starts_with(CODE_UNKNOWN_MEMBER);
        if !why.starts_with(CODE_REMOVED) || self.hosts[place].original.is_some() {
            return false;
        }
        self.stop(place);
        if self.operator.retire(&mut self.truth, &mut self.hosts, place) {
            let join = Fault::Node(place, NodeFault::Ring(RingStep::Join));
            self.env.schedule(REJOIN_US, SimEvent::Fault(join));
        }
        true
    }
}

impl Planner<'_> {
    /// A ring change, in half of the cases with a crash, a pause or a partition in the middle.
    pub(super) fn draw_ring_change(&mut self) -> Plan {
        let place = self.draw_place();
        let of = |place, step| Fault::Node(place, NodeFault::Ring(step));
        let back_us = self.rng.random_range(1_000_000..8_000_000);
        let join = (back_us, of(place, RingStep::Join));
        let mut steps = match self.rng.random_range(0..12_u8) {
            0..=2 => vec![(0, of(place, RingStep::Remove)), join],
            3 | 4 => {
                let remove = (500_000, of(place, RingStep::Remove));
                vec![(0, Fault::Crash(place)), remove, join]
            }
            5 | 6 => vec![(0, of(self.draw_bad_disk(), RingStep::Replace))],
            7 | 8 => {
                let replicas = [1, 2, 3, 3, 3, 4, 5][self.rng.random_range(0..7)];
                vec![(0, of(place, RingStep::SetReplicas(replicas)))]
            }
            9 | 10 => {
                let place = self.draw_bad_disk();
                let force = (FORCE_US, of(place, RingStep::ForceRemove));
                vec![
                    (0, Fault::Crash(place)),
                    force,
                    (FORCE_US + back_us, of(place, RingStep::Join)),
                ]
            }
            _ => vec![(0, of(place, RingStep::Join))],
        };
        if self.rng.random_range(0..5_u8) == 0 {
            let later_us = self.rng.random_range(0..2_000_000);
            steps.push((later_us, of(self.draw_place(), RingStep::Cancel)));
        }
        let disk_faults = match self.rng.random_range(0..6_u8) {
            0 => self.draw_crash(),
            1 => self.draw_pause(),
            2 => self.draw_partition(),
            _ => Vec::new(),
        };
        let later_us = self.rng.random_range(0..2_000_000);
        steps.extend(disk_faults.into_iter().map(|(at_us, fault)| (later_us + at_us, fault)));
        steps
    }
}
