//! Client faults: truncated requests.
//!
//! A node must never execute a partial request, so the simulator records its writes as refused.

use rand::RngExt as _;

use super::Planner;
use super::planner::Plan;
use crate::scenario::faults::{ClientFault, Fault};

impl Planner<'_> {
    pub(super) fn draw_client_fault(&mut self) -> Plan {
        let clients = self.options.clients;
        if clients == 0 {
            return Vec::new();
        }
        let client = self.named_clients + self.rng.random_range(0..clients);
        let silent = self.rng.random();
        let fault = if silent { ClientFault::Silence } else { ClientFault::HalfRequest };
        vec![(0, Fault::Client(client, fault))]
    }
}
