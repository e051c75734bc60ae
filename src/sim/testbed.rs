//! A simulated cluster for a program outside the simulator, which sends its own bytes, injects its
//! own faults and judges the results itself. Time passes only in [`Testbed::run_for`].

use std::ops::Range;

use bytes::Bytes;

use crate::clients::family::ClientFamily;
use crate::clients::io::{Connection, Io};
use crate::machines::clock::UNIX_MS_START;
use crate::scenario::faults::Fault;
use crate::scenario::options::Options;
use crate::scenario::{Place, Scenario};
use crate::world::World;

#[derive(Debug)]
pub struct Testbed {
    world: World,
    /// The connection of the program's first client.
    first: usize,
}

/// What each client has received since it last sent.
#[derive(Debug)]
struct Inboxes {
    first: usize,
    bytes: Vec<Vec<u8>>,
}

impl Testbed {
    /// A cluster that has formed, with room for so many clients.
    pub fn new(options: Options, clients: usize) -> Self {
        let founders: Vec<Place> = (0..options.founders()).collect();
        let mut world = World::new(Scenario::of("a testbed", options.without_draws()), false);
        world.truth.ordered.has_user_keys = true;
        let first = world.connections.len();
        world.connections.resize_with(first + clients, Connection::default);
        world.clients.add(Box::new(Inboxes { first, bytes: vec![Vec::new(); clients] }));
        assert!(world.wait(|world| world.hosts.is_one_cluster(&founders)), "a cluster forms");
        Self { world, first }
    }

    /// The true time, in microseconds since the Unix epoch.
    pub fn unix_us(&self) -> u64 {
        UNIX_MS_START * 1_000 + self.world.env.now_us
    }

    pub fn run_for(&mut self, span_us: u64) {
        self.world.run_until(self.world.env.now_us + span_us);
    }

    pub fn inject(&mut self, fault: Fault) {
        self.world.on_fault(fault);
    }

    /// Sends bytes over a new connection, if the node accepts one.
    pub fn send(&mut self, client: usize, place: Place, bytes: Bytes) {
        self.world.with_family(|inboxes: &mut Inboxes, io| {
            inboxes.bytes[client].clear();
            let connection = inboxes.first + client;
            io.hang_up(connection);
            if io.connect(connection, Some(place)) {
                io.send(connection, bytes);
            }
        });
    }

    pub fn is_connected(&self, client: usize) -> bool {
        let peer = self.world.connections[self.first + client].peer;
        peer.is_some_and(|(place, pid)| self.world.hosts.is_alive(place, pid))
    }

    /// All that a client has received on its last connection.
    pub fn received(&self, client: usize) -> &[u8] {
        &self.world.clients.family::<Inboxes>().bytes[client]
    }

    /// The number of complete lines in that.
    pub fn received_lines(&self, client: usize) -> usize {
        self.received(client).split(|&byte| byte == b'\n').count() - 1
    }
}

impl ClientFamily for Inboxes {
    fn connections(&self) -> Range<usize> {
        self.first..self.first + self.bytes.len()
    }

    fn receive(&mut self, _: &mut Io<'_>, client: usize, bytes: &[u8]) -> bool {
        let inbox = client.checked_sub(self.first).and_then(|index| self.bytes.get_mut(index));
        inbox.map(|inbox| inbox.extend_from_slice(bytes)).is_some()
    }
}
