//! Runs the workload around its outage (`scenario/outage.rs`).

use crate::scenario::faults::Fault;
use crate::scenario::outage::Outage;
use crate::world::World;

impl World {
    /// Runs from the start of the workload to its end.
    pub(crate) fn run_workload(&mut self) {
        let Outage { at_us, running_us, paused_us, .. } = self.env.options.outage;
        let (duration_us, span_us) = (self.env.options.duration_us, running_us + paused_us);
        let end_us = self.env.now_us + duration_us + span_us;
        if span_us > 0 {
            self.run_until(self.env.now_us + at_us.min(duration_us));
            self.env.begin_outage(span_us);
            self.run_until(self.env.now_us + running_us);
            for place in (0..self.hosts.len()).filter(|_| paused_us > 0) {
                self.on_fault(Fault::Pause(place, paused_us));
            }
        }
        self.run_until(end_us);
    }
}
