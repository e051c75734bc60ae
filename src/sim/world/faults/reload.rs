//! An operator changes the memory budget and the repair rate of a running node.
//!
//! Every budget and rate is enough for the data of a run, so no oracle makes allowance for them.

use rand::RngExt as _;

use super::Planner;
use super::planner::Plan;
use crate::scenario::faults::{Fault, NodeFault};

impl Planner<'_> {
    pub(super) fn draw_reload(&mut self) -> Plan {
        let memory_mib = [64, 128, 1_024, 65_536][self.rng.random_range(0..4)];
        let sync_kib_per_s = [1_024, 16_384, 262_144][self.rng.random_range(0..3)];
        let reload = NodeFault::Reload(memory_mib, sync_kib_per_s);
        vec![(0, Fault::Node(self.draw_place(), reload))]
    }
}
