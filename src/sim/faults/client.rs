//! Client faults: truncated requests.
//!
//! A node must never execute a partial request, so the simulator records its writes as refused.

use rand::RngExt as _;

use super::planner::Plan;
use super::{Fault, Planner};

/// A fault in a client's next request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientFault {
    /// The client sends the first half, then disconnects.
    HalfRequest,
    /// The client sends the first half, then stalls until it times out.
    Silence,
}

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
