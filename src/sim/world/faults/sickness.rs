//! Faults that a healthy majority must get by without noticing for long: a graceful stop, full
//! memory, and long spells of the other faults of a single node.

use peerage_core::api::Mode;
use rand::RngExt as _;

use super::Planner;
use super::planner::Plan;
use crate::machines::events::Stopping;
use crate::machines::{Process, SimEvent};
use crate::scenario::Place;
use crate::scenario::faults::{DiskFault, Fault, NodeFault};
use crate::world::World;

/// The longest time that a stopping node takes to hand over.
const HANDOVER_US: u64 = 1_000_000;
/// Time between two checks whether it has, and for its last messages to leave.
const POLL_US: u64 = 10_000;

impl World {
    pub(super) fn begin_stop(&mut self, place: Place) {
        self.with(place, |process, _, out| process.begin_stop(out));
        let (pid, stage) =
            (self.hosts[place].pid, Stopping::HandingOver(self.env.now_us + HANDOVER_US));
        self.env.schedule(POLL_US, SimEvent::Stopping { place, pid, stage });
    }

    pub(crate) fn on_stopping(&mut self, place: Place, pid: u64, stage: Stopping) {
        let process =
            self.hosts[place].process.as_ref().filter(|_| self.hosts.is_alive(place, pid));
        let Some(process) = process else { return };
        let stage = match stage {
            Stopping::HandingOver(until_us)
                if self.env.now_us < until_us
                    && (!process.is_ready_to_stop()
                        || self.clients.families().any(|family| family.awaits(place))) =>
            {
                stage
            }
            Stopping::HandingOver(_) => {
                self.control(place, peerage_core::cluster::Input::Stop);
                Stopping::Leaving
            }
            Stopping::Leaving => return self.stop(place),
        };
        self.env.schedule(POLL_US, SimEvent::Stopping { place, pid, stage });
    }

    /// Fills the memory of a process for a while, or frees it if the time is 0.
    pub(super) fn fill_memory(&mut self, place: Place, span_us: u64) {
        self.with(place, |process, _, out| process.set_memory_full(span_us > 0, out));
        if span_us > 0 {
            self.env
                .schedule(span_us, SimEvent::Fault(Fault::Node(place, NodeFault::FullMemory(0))));
        }
    }

    /// Ends a graceful stop at once, or else frees the memory of a process.
    pub(super) fn end_impairment(&mut self, place: Place) {
        let is_impaired =
            |world: &Self| world.hosts[place].process.as_ref().is_some_and(Process::is_impaired);
        if is_impaired(self) {
            self.fill_memory(place, 0);
        }
        if is_impaired(self) {
            self.stop(place);
        }
    }
}

impl Planner<'_> {
    /// A graceful restart, often with a second fault while the node catches up.
    pub(super) fn draw_stop(&mut self) -> Plan {
        let place = self.draw_place();
        let back_us = HANDOVER_US + self.rng.random_range(100_000..2_000_000);
        let (other, second_us) =
            (self.draw_place(), back_us + self.rng.random_range(1_000..500_000));
        let mut plan =
            vec![(0, Fault::Node(place, NodeFault::Stop)), (back_us, Fault::Start(place))];
        let second = match self.rng.random_range(0..6_u8) {
            0 => Fault::Crash(other),
            1 => Fault::Node(other, NodeFault::Stop),
            2 => Fault::Disk(other, DiskFault::Stuck(2 * HANDOVER_US)),
            _ => return plan,
        };
        plan.extend([(second_us, second), (second_us + 2 * HANDOVER_US, Fault::Start(other))]);
        plan
    }

    /// One node is sick for longer than the availability oracle waits.
    pub(super) fn draw_sickness(&mut self) -> Plan {
        let is_first_primary = self.options.mode == Mode::PrimarySecondary && self.rng.random();
        let place = if is_first_primary { 0 } else { self.draw_place() };
        let span_us = self.rng.random_range(10_000_000..14_000_000);
        let back = (span_us, Fault::Start(place));
        match self.rng.random_range(0..9_u8) {
            0 | 1 => vec![(0, Fault::Disk(place, DiskFault::Full { room: 0, span_us }))],
            2 | 3 => vec![(0, Fault::Disk(place, DiskFault::Stuck(span_us)))],
            4 | 5 => vec![(0, Fault::Node(place, NodeFault::FullMemory(span_us)))],
            6 => vec![(0, Fault::Pause(place, span_us))],
            7 => vec![(0, Fault::Node(place, NodeFault::Stop)), back],
            _ => vec![(0, Fault::Crash(place)), back],
        }
    }
}
