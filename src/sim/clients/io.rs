//! The context that clients borrow, and their connections to the nodes.

use bytes::Bytes;
use peerage_core::api::RequestId;

use super::application::{Answer, Driver};
use super::resp::Inbox;
use crate::machines::clock::UNIX_MS_START;
use crate::machines::{Env, Hosts, SimEvent};
use crate::oracle::{Fate, GroundTruth};
use crate::scenario::Place;

pub(crate) struct Io<'a> {
    pub(crate) env: &'a mut Env,
    /// Clients only read the hosts, except that [`Io::hang_up`] closes a connection.
    pub(crate) hosts: &'a mut Hosts,
    /// The connection of each client.
    pub(crate) connections: &'a mut [Connection],
    pub(crate) truth: &'a mut GroundTruth,
    pub(crate) driver: &'a mut Option<Driver>,
}

#[derive(Debug, Default)]
pub(crate) struct Connection {
    /// The connected node and the incarnation of its process.
    pub(crate) peer: Option<(Place, u64)>,
    /// Connection number; data in flight on an earlier connection is dropped.
    pub(crate) serial: u64,
    /// The node's cluster time when it sent the last reply, in milliseconds since the Unix epoch.
    pub(crate) reply_ms: u64,
    /// The RESP replies that have arrived, for a client that uses [`Io::send_resp`].
    pub(crate) inbox: Option<Inbox>,
    /// The limit that nodes apply to this connection in place of their own.
    pub(crate) value_bytes_max: Option<usize>,
}

impl Io<'_> {
    /// The node to which a client is connected.
    pub(crate) fn node(&self, client: usize) -> Option<Place> {
        let (place, pid) = self.connections[client].peer?;
        self.hosts.is_alive(place, pid).then_some(place)
    }

    pub(crate) fn is_connected(&self, client: usize) -> bool {
        self.node(client).is_some()
    }

    /// Connects a client to `via` unless it already is. Returns `false` if the node is not serving.
    pub(crate) fn connect(&mut self, client: usize, via: Option<Place>) -> bool {
        let connected = self.node(client);
        let place = via.or(connected).unwrap_or_default();
        if connected != Some(place) {
            self.hang_up(client);
            let host = &self.hosts[place];
            self.connections[client].peer = host.view().map(|_| (place, host.pid));
        }
        self.is_connected(client)
    }

    /// Connects a client to the node after `place`.
    pub(crate) fn connect_after(&mut self, client: usize, place: Place) -> bool {
        self.connect(client, Some((place + 1) % self.hosts.len()))
    }

    /// Moves `place` on until a node accepts the connection, using up one attempt for each node.
    pub(crate) fn connect_for_retry(
        &mut self,
        client: usize,
        left: &mut u8,
        place: &mut Place,
    ) -> bool {
        while *left > 0 {
            (*left, *place) = (*left - 1, (*place + 1) % self.hosts.len());
            if self.connect(client, Some(*place)) {
                return true;
            }
        }
        false
    }

    pub(crate) fn hang_up(&mut self, client: usize) {
        self.connections[client].serial += 1;
        if let Some((place, _)) = self.connections[client].peer.take()
            && let Some(process) = &mut self.hosts[place].process
        {
            self.env.tally.events += 1;
            process.on_hangup(client);
            self.hosts.plan_wake(self.env, place);
        }
    }

    /// Sends bytes on a client's connection, which must be open.
    pub(crate) fn send(&mut self, client: usize, bytes: Bytes) {
        let Connection { peer, serial, .. } = self.connections[client];
        let (place, pid) = peer.expect("a client connects first");
        let arrival = SimEvent::ToNode { place, pid, client, serial, bytes };
        self.env.schedule(self.env.wire_us(client), arrival);
    }

    /// Counts a reply in the run's tally.
    pub(crate) fn count_reply(&mut self, fate: Fate) {
        match fate {
            Fate::Acknowledged => self.env.tally.ok += 1,
            Fate::Open => self.env.tally.unknown += 1,
            Fate::Refused => self.env.tally.refused += 1,
        }
    }

    pub(crate) fn note_time(&mut self) {
        self.truth.note_time(self.hosts, self.env.now_us);
    }

    /// The request id of a client's next write, if retries are enabled.
    pub(crate) fn id_of_write(&self, client: usize) -> Option<RequestId> {
        let is_once = self.env.options.attempts < 2 || self.is_driven(client);
        (!is_once).then(|| self.new_request_id(client))
    }

    /// An id for the next write of a client.
    pub(super) fn new_request_id(&self, client: usize) -> RequestId {
        let number = u128::from(self.truth.writes) << 8 | client as u128;
        RequestId::of_time(UNIX_MS_START + self.env.now_us / 1_000, number)
    }

    /// Whether an application drives this client.
    pub(super) fn is_driven(&self, client: usize) -> bool {
        self.driver.is_some() && client < self.env.options.clients
    }

    /// Passes a client's reply to the application.
    pub(crate) fn tell_driver(&mut self, client: usize, answer: impl FnOnce() -> Answer) {
        if let Some(driver) = self.driver.as_mut().filter(|_| client < self.env.options.clients) {
            driver.0.answered(client, answer());
        }
    }
}
