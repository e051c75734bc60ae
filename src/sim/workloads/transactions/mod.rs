//! Redis clients that run transactions and scripts on hashes, sets and strings in database 1.
//!
//! `workload` says what they send, and `oracle` what must hold. This file carries the requests:
//! each client has one connection and waits for all replies to a pipeline before it sends the next.
//! Their keys are named like those of the log's oracles, so the causal oracle leaves them alone.

pub(crate) mod backups;
pub(crate) mod link;
mod oracle;
mod queue;
pub(crate) mod uploads;
mod wake_ups;
mod workload;

use std::ops::Range;

use peerage_core::hash::Key;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::pace;
use crate::clients::resp::TIMEOUT_US;
use crate::clients::resp::replies::{self, Reply};
use crate::machines::{Env, Family, SimEvent, SimRng};
use crate::world::World;
use oracle::{COMMITS, Facts};
use workload::{LAST_WRITES, Next, Operation};

/// Sent before every pipeline, because the connection may be new.
const PREAMBLE: [&str; 2] = ["SELECT 1", "KV.CONSISTENCY LEVEL strict"];
/// Time between two polls of a client.
const POLL_US: u64 = 20_000;

/// Time limit for the last reads.
const FINAL_READ_US: u64 = 60_000_000;

/// The clients, and what they were told.
#[derive(Debug, Default)]
pub(crate) struct Transactions {
    clients: Vec<Client>,
    facts: Facts,
    /// The last reads that have not succeeded yet.
    last_reads: Vec<Operation>,
}

#[derive(Debug)]
struct Client {
    /// Its index among the clients of the world.
    connection: usize,
    random: Xoshiro256PlusPlus,
    sent: Option<Sent>,
}

/// A pipeline that waits for its replies.
#[derive(Debug)]
struct Sent {
    operation: Operation,
    at_us: u64,
    expected: usize,
    replies: Vec<Reply>,
}

impl Transactions {
    pub(crate) fn new(connections: Range<usize>, rng: &SimRng) -> Self {
        let client = |(index, connection)| Client {
            connection,
            random: rng.at(Family::Wire, index, 0, 2),
            sent: None,
        };
        Self { clients: connections.enumerate().map(client).collect(), ..Self::default() }
    }

    /// The client that has this connection.
    pub(crate) fn index_of(&self, connection: usize) -> Option<usize> {
        self.clients.iter().position(|client| client.connection == connection)
    }

    /// Looks at the replies of a client, and sends what follows them. Returns whether it is idle.
    fn take_replies(&mut self, io: &mut Io<'_>, index: usize) -> bool {
        let client = &mut self.clients[index];
        let (connection, Some(sent)) = (client.connection, client.sent.take()) else { return true };
        let is_answered = sent.replies.len() >= sent.expected;
        if !is_answered && io.keeps_waiting(connection, sent.at_us) {
            self.clients[index].sent = Some(sent);
            return false;
        }
        let replies = if is_answered { &sent.replies[PREAMBLE.len()..] } else { &[] };
        let time = (sent.at_us, io.env.now_us);
        let next = sent.operation.on_replies(replies, time, &mut self.facts);
        if !is_answered || matches!(next, Next::Failed | Next::Retry(_)) {
            self.hang_up(io, index);
        }
        match next {
            Next::Done => drop(self.last_reads.pop()),
            Next::Failed => {}
            Next::Continue(operation) => self.send(io, index, operation, true),
            Next::Retry(operation) => self.send(io, index, operation, false),
        }
        self.clients[index].sent.is_none()
    }

    /// Sends an operation. Unless it `stays` on its connection, it may go to any node.
    fn send(&mut self, io: &mut Io<'_>, index: usize, operation: Operation, stays: bool) {
        let Client { connection, random, .. } = &mut self.clients[index];
        let (connection, roams) = (*connection, random.random_range(0..4) == 0);
        let via = random.random_range(0..io.hosts.len());
        if !stays && (roams || !io.is_connected(connection)) {
            io.connect(connection, Some(via));
        }
        if !io.is_connected(connection) {
            return operation.on_unsent(&mut self.facts);
        }
        let lines: Vec<String> =
            PREAMBLE.map(String::from).into_iter().chain(operation.lines()).collect();
        io.send(connection, (lines.join("\r\n") + "\r\n").into());
        let sent =
            Sent { operation, at_us: io.env.now_us, expected: lines.len(), replies: Vec::new() };
        self.clients[index].sent = Some(sent);
    }

    fn hang_up(&mut self, io: &mut Io<'_>, index: usize) {
        self.clients[index].sent = None;
        io.hang_up(self.clients[index].connection);
    }
}

impl ClientFamily for Transactions {
    fn connections(&self) -> Range<usize> {
        self.clients.first().map_or(0..0, |it| it.connection..it.connection + self.clients.len())
    }

    fn advance(&mut self, io: &mut Io<'_>, index: usize) {
        if io.env.elapsed_us() >= io.env.options.duration_us {
            // The outcome of what is under way stays unknown.
            return self.hang_up(io, index);
        }
        if self.take_replies(io, index) && !pace::is_resting(io.env) {
            let random = &mut self.clients[index].random;
            let operation = Operation::draw(random, &mut self.facts, io.env.now_us);
            self.send(io, index, operation, false);
        }
        io.env.schedule(POLL_US, SimEvent::Client { client: self.clients[index].connection });
    }

    /// Takes the bytes that a node writes to a connection, if one of these clients awaits them.
    fn receive(&mut self, _io: &mut Io<'_>, connection: usize, bytes: &[u8]) -> bool {
        let sent = self.index_of(connection).and_then(|index| self.clients[index].sent.as_mut());
        sent.map(|sent| sent.replies.extend(replies::parse(bytes))).is_some()
    }

    /// Writes whose clients were told that they took effect.
    fn acknowledged(&self) -> usize {
        self.facts.acknowledged()
    }

    fn start(&self, env: &mut Env) {
        for client in &self.clients {
            env.schedule(POLL_US, SimEvent::Client { client: client.connection });
        }
    }
}

fn transactions(world: &mut World) -> &mut Transactions {
    world.clients.family_mut()
}

/// Reads everything once more on the healed cluster, and judges the whole history.
pub(crate) fn check_final_state(world: &mut World) {
    if transactions(world).clients.is_empty() {
        return;
    }
    world.env.books.check("M1 M2 M3 M4 M5 M6 M7 M8 M9");
    uploads::check(world);
    backups::check(world);
    // The final reads of other keys use every connection, and one may still be under way here.
    let connection = transactions(world).clients[0].connection;
    world.wait_long(TIMEOUT_US, |world| world.clients.json[connection].is_idle());
    (0..LAST_WRITES).for_each(|kind| check_commit(world, kind));
    transactions(world).last_reads = Operation::last_reads(&transactions(world).facts);
    let end_us = world.env.now_us + FINAL_READ_US;
    while world.env.now_us < end_us {
        if world.with_family(|all: &mut Transactions, io| all.take_replies(io, 0)) {
            let Some(read) = transactions(world).last_reads.last().cloned() else { break };
            world.with_family(|all: &mut Transactions, io| all.send(io, 0, read, false));
        }
        world.run_until(world.env.now_us + POLL_US);
    }
    world.with_family(|all: &mut Transactions, io| all.hang_up(io, 0));
    if let Some(read) = world.clients.family::<Transactions>().last_reads.last() {
        let text = format!("{read:?} got no result: {}", world.hosts.states());
        world.truth.violate("V1 a healed cluster serves reads", text);
    }
    wake_ups::check(world);
    for (invariant, text) in world.clients.family_mut::<Transactions>().facts.violations() {
        world.truth.history.violate(invariant, &Key::plain(""), text);
    }
}

/// Sends writes of one kind until one commits.
fn check_commit(world: &mut World, kind: usize) {
    let (before, end_us) = (transactions(world).acknowledged(), world.env.now_us + FINAL_READ_US);
    let mut last = None;
    while world.env.now_us < end_us {
        if world.with_family(|all: &mut Transactions, io| all.take_replies(io, 0)) {
            if transactions(world).acknowledged() > before {
                return;
            }
            let write = Operation::last_write(kind, &mut transactions(world).facts);
            world.with_family(|transactions: &mut Transactions, io| {
                transactions.send(io, 0, last.insert(write).clone(), false);
            });
        }
        world.run_until(world.env.now_us + POLL_US);
    }
    world.with_family(|all: &mut Transactions, io| all.hang_up(io, 0));
    world
        .truth
        .violate(COMMITS, format!("nothing like {last:?} commits: {}", world.hosts.states()));
}
