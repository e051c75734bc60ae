//! The simulated clients: their connections, and the newline-JSON client that sends the scripted
//! and random requests of a scenario.
//!
//! [`Clients`] routes each event to the owner of its connection. It knows the clients of
//! `workloads/` only as a [`ClientFamily`]. Connections are numbered in this order: scripted
//! clients, random clients, the searcher, the families, and the checker clients.

pub(crate) mod application;
mod contexts;
mod expiry;
pub(crate) mod family;
pub(crate) mod io;
mod json;
mod ordered;
pub(crate) mod pace;
pub(crate) mod resp;
mod retries;
pub(crate) mod scans;
pub(crate) mod search;
mod sessions;
mod workload;

use std::any::Any;
use std::ops::Range;

use peerage_core::hash::Key;

use crate::machines::SimEvent;
use crate::scenario::options::Options;
use crate::scenario::{Action, Operation, Place, Step};
use application::{Next, Question};
use family::ClientFamily;
use io::Io;
pub(crate) use json::{
    Answer, CLIENT_TIMEOUT_US, Client, Expected, Kind, LEVEL_ADVICE, Prepared, SCENARIO, quoted,
};
pub(crate) use retries::dated_id;
use search::Searcher;
use workload::Workload;

/// Number of checker clients, which send only the requests of the final checks.
const CHECKERS: usize = 4;
/// Period of the timer that most families share.
const TICK_US: u64 = 100_000;

#[derive(Debug)]
pub(crate) struct Clients {
    /// One for every connection, because the final reads also use those of RESP clients.
    pub(crate) json: Vec<Client>,
    /// The random clients' keys by index, so that their tokens are computed only once.
    pub(crate) keys: Vec<Key>,
    /// The connections of the families that share a timer.
    timed: Range<usize>,
    /// Every family, even one without clients, in the order in which they see an event.
    families: Vec<Box<dyn ClientFamily>>,
}

impl Clients {
    /// `random` are the connections of the random clients and the searcher.
    pub(crate) fn new(
        options: &Options,
        random: Range<usize>,
        timed: Range<usize>,
        families: Vec<Box<dyn ClientFamily>>,
    ) -> Self {
        let first_checker =
            families.iter().map(|family| family.connections().end).fold(timed.end, usize::max);
        let client = |index| {
            let has_session = options.sessions && index < first_checker;
            let mut client = Client::new(index, random.contains(&index), has_session);
            client.searcher =
                (options.search && index + 1 == random.end).then_some(Searcher { client: index });
            client
        };
        Self {
            json: (0..first_checker + CHECKERS).map(client).collect(),
            keys: (0..options.keys).map(workload::key).collect(),
            timed,
            families,
        }
    }

    pub(crate) fn add(&mut self, family: Box<dyn ClientFamily>) {
        self.families.push(family);
    }

    /// The families that have clients in this run.
    pub(crate) fn families(&mut self) -> impl Iterator<Item = &mut Box<dyn ClientFamily>> {
        self.families.iter_mut().filter(|family| !family.connections().is_empty())
    }

    pub(crate) fn families_of<F: ClientFamily>(&self) -> impl Iterator<Item = &F> {
        self.families.iter().filter_map(|family| <dyn Any>::downcast_ref(family.as_ref()))
    }

    /// The only family of this type.
    pub(crate) fn family<F: ClientFamily>(&self) -> &F {
        self.families_of().next().expect("every run has every family")
    }

    pub(crate) fn family_mut<F: ClientFamily>(&mut self) -> &mut F {
        let found =
            self.families.iter_mut().find_map(|family| <dyn Any>::downcast_mut(family.as_mut()));
        found.expect("every run has every family")
    }

    /// The writes of the families that were acknowledged.
    pub(crate) fn acknowledged(&mut self) -> usize {
        self.families().map(|family| family.acknowledged()).sum()
    }

    /// The indexes of the checker clients.
    pub(crate) fn checkers(&self) -> Range<usize> {
        self.json.len() - CHECKERS..self.json.len()
    }

    pub(crate) fn are_idle(&self) -> bool {
        self.json.iter().all(Client::is_idle)
    }

    /// Starts all clients that generate random operations.
    pub(crate) fn start(&mut self, io: &mut Io<'_>) {
        self.families().for_each(|family| family.start(io.env));
        if !self.timed.is_empty() {
            io.env.schedule(0, SimEvent::Tick);
        }
        self.json.iter().filter(|client| client.draws).for_each(|client| client.think(io.env));
    }

    /// Stops every JSON client after its current operation, and cancels pending client faults.
    pub(crate) fn stop(&mut self) {
        for client in &mut self.json {
            (client.draws, client.next_fault) = (false, None);
        }
    }

    /// Passes an operation to its client, and records it as a step for replay.
    pub(crate) fn submit(&mut self, io: &mut Io<'_>, operation: Operation) {
        let at_us = io.env.elapsed_us();
        io.env.recorded.push(Step { at_us, action: Action::Ask(operation.clone()) });
        self.json[operation.client].submit(io, operation);
    }

    /// Lets the client of this connection go on.
    pub(crate) fn on_wake(&mut self, io: &mut Io<'_>, client: usize) {
        if let Some(family) = self.families().find(|it| it.connections().contains(&client)) {
            let index = client - family.connections().start;
            return family.advance(io, index);
        }
        if self.json[client].draws && self.json[client].is_idle() {
            self.draw(io, client);
        }
    }

    /// Begins the next operation of a random client, the searcher or an application's client.
    fn draw(&mut self, io: &mut Io<'_>, client: usize) {
        if let Some(searcher) = self.json[client].searcher {
            return searcher.search(io, &mut self.json, &self.keys);
        }
        let (node, writes, is_driven) = (io.node(client), io.truth.writes, io.is_driven(client));
        let driver = io.driver.as_mut().filter(|_| is_driven);
        let next = driver.map(|driver| driver.next(client, &mut io.env.rng.client, writes + 1));
        let mut workload = Workload::new(io.env, client, &self.keys, writes);
        let (via, (request, level)) = match next {
            None => workload.draw(node, &mut self.json[client].just_read),
            Some(Next::Ask(Question { request, level })) => {
                (workload.draw_via(node), (request, level))
            }
            Some(Next::Wait(us)) => {
                return io.env.schedule(us.max(1), SimEvent::Client { client });
            }
            Some(Next::Stop) => return self.json[client].draws = false,
        };
        self.submit(io, Operation { client, via: Some(via), request, level, expect: None });
    }

    /// The timer that some clients share, which runs until the workload ends.
    pub(crate) fn on_tick(&mut self, io: &mut Io<'_>) {
        io.truth.sample_health(io.env, io.hosts);
        if io.env.elapsed_us() >= io.env.options.duration_us {
            self.families().for_each(|family| family.end(io));
            return self.timed.clone().for_each(|client| io.hang_up(client));
        }
        self.families().for_each(|family| family.tick(io));
        io.env.schedule(TICK_US, SimEvent::Tick);
    }

    /// Takes the bytes that a node writes to a connection, unless a `json` client awaits them.
    pub(crate) fn receive_resp(&mut self, io: &mut Io<'_>, client: usize, bytes: &[u8]) -> bool {
        self.families().for_each(|family| family.overhear(io, client, bytes));
        self.families().any(|family| family.receive(io, client, bytes))
            || io.receive_resp(client, bytes)
    }

    /// Disconnects the clients of a process that has died.
    pub(crate) fn on_process_end(&mut self, io: &mut Io<'_>, process: (Place, u64)) {
        for (index, client) in self.json.iter_mut().enumerate() {
            if io.connections[index].peer.take_if(|peer| *peer == process).is_some() {
                client.on_disconnect(io);
            }
        }
    }

    /// Sends the final reads of as many of these keys as there are idle clients.
    pub(crate) fn send_final_reads(&mut self, io: &mut Io<'_>, keys: Vec<Key>) {
        let idle =
            self.json.iter_mut().filter(|it| it.is_idle() && !self.timed.contains(&it.index));
        idle.zip(keys).for_each(|(client, key)| client.send_final_read(io, key));
    }
}
