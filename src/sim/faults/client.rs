//! Client faults: truncated requests.
//!
//! A node must never execute a partial request, so the simulator records its writes as refused.

use rand::RngExt as _;

use super::Fault;
use crate::sim::world::World;

/// A fault in a client's next request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientFault {
    /// The client sends the first half, then disconnects.
    HalfRequest,
    /// The client sends the first half, then stalls until it times out.
    Silence,
}

impl World {
    pub(super) fn on_client_fault(&mut self, client: usize, fault: ClientFault) {
        if let Some(client) = self.clients.get_mut(client) {
            client.next_is_half = Some(fault);
        }
    }

    pub(super) fn draw_client_fault(&mut self) -> Vec<(u64, Fault)> {
        let clients = self.scenario.options.clients;
        if clients == 0 {
            return Vec::new();
        }
        let client = self.scenario.clients.len() + self.chance.fault.random_range(0..clients);
        let silent = self.chance.fault.random();
        let fault = if silent { ClientFault::Silence } else { ClientFault::HalfRequest };
        vec![(0, Fault::Client(client, fault))]
    }
}
