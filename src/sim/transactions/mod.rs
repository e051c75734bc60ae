//! Redis clients that run transactions and scripts on hashes, sets and strings in database 1.
//!
//! `workload` says what they send, and `oracle` what must hold. This file carries the requests:
//! each client has one connection and waits for all replies to a pipeline before it sends the next.
//! Their keys are named like those of the log's oracles, so the causal oracle leaves them alone.

mod oracle;
mod workload;

use bytes::Bytes;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use crate::hash::Key;
use crate::sim::resp::replies::{self, Reply};
use crate::sim::world::rng::Family;
use crate::sim::world::{Happening, World};
use crate::sim::{Options, pipelines};
use oracle::{COMMITS, Facts};
use workload::{LAST_WRITES, Next, Operation};

/// Sent before every pipeline, because the connection may be new.
const PREAMBLE: [&str; 2] = ["SELECT 1", "KV.CONSISTENCY LEVEL quorum"];
/// Time between two polls of a client.
const POLL_US: u64 = 20_000;
/// After this long without all its replies, a client hangs up.
const TIMEOUT_US: u64 = 10_000_000;
/// Time limit for the last reads.
const VERDICT_US: u64 = 60_000_000;

/// The clients, and what they were told.
#[derive(Debug, Default)]
pub(in crate::sim) struct Transactions {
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

impl Options {
    /// The connections of the clients that speak RESP.
    pub(in crate::sim) fn resp_connections(&self) -> usize {
        usize::from(self.pipelines) * pipelines::CONNECTIONS + usize::from(self.log.transactions)
    }
}

impl Transactions {
    /// Writes whose clients were told that they took effect.
    pub(in crate::sim) fn acknowledged(&self) -> usize {
        self.facts.acknowledged()
    }
}

impl World {
    /// Starts the clients. Their connections stand before those of the pipeline clients.
    pub(in crate::sim) fn start_transactions(&mut self) {
        let first = self.judges().start - self.scenario.options.resp_connections();
        for index in 0..usize::from(self.scenario.options.log.transactions) {
            let (connection, random) = (first + index, self.chance.at(Family::Wire, index, 0, 2));
            self.transactions.clients.push(Client { connection, random, sent: None });
            self.schedule(POLL_US, Happening::Client { client: connection });
        }
    }

    /// Takes the bytes that a node writes to a connection, if one of these clients awaits them.
    pub(in crate::sim) fn take_transaction_replies(
        &mut self,
        connection: usize,
        bytes: &[u8],
    ) -> bool {
        let client = self.transactions.clients.iter_mut().find(|it| it.connection == connection);
        let sent = client.and_then(|client| client.sent.as_mut());
        sent.map(|sent| sent.replies.extend(replies::parse(bytes))).is_some()
    }

    /// Lets the client with this connection go on, if there is one.
    pub(in crate::sim) fn poll_transactions(&mut self, connection: usize) -> bool {
        let clients = &self.transactions.clients;
        let Some(index) = clients.iter().position(|it| it.connection == connection) else {
            return false;
        };
        if self.since_birth_us() >= self.scenario.options.duration_us {
            // The outcome of what is under way stays unknown.
            self.hang_up_transactions(index);
            return true;
        }
        if self.advance_transaction(index) {
            let Transactions { clients, facts, .. } = &mut self.transactions;
            let operation = Operation::draw(&mut clients[index].random, facts, self.now_us);
            self.send_transaction(index, operation, false);
        }
        self.schedule(POLL_US, Happening::Client { client: connection });
        true
    }

    /// Reads everything once more on the healed cluster, and judges the whole history.
    pub(in crate::sim) fn judge_transactions(&mut self) {
        if self.transactions.clients.is_empty() {
            return;
        }
        // The final reads of other keys use every connection, and one may still be under way here.
        let connection = self.transactions.clients[0].connection;
        self.wait_long(TIMEOUT_US, |world| world.clients[connection].is_idle());
        (0..LAST_WRITES).for_each(|kind| self.demand_commit(kind));
        self.transactions.last_reads = Operation::last_reads(&self.transactions.facts);
        let end_us = self.now_us + VERDICT_US;
        while self.now_us < end_us {
            if self.advance_transaction(0) {
                let Some(read) = self.transactions.last_reads.last().cloned() else { break };
                self.send_transaction(0, read, false);
            }
            self.run_until(self.now_us + POLL_US);
        }
        self.hang_up_transactions(0);
        if let Some(read) = self.transactions.last_reads.last() {
            let text = format!("{read:?} got no result: {}", self.states());
            self.complain("V1 a mended cluster answers", text);
        }
        for (invariant, text) in self.transactions.facts.violations() {
            self.history.violate(invariant, &Key::plain(""), text);
        }
    }

    /// Sends writes of one kind until one commits.
    fn demand_commit(&mut self, kind: usize) {
        let (before, end_us) = (self.transactions.acknowledged(), self.now_us + VERDICT_US);
        let mut last = None;
        while self.now_us < end_us {
            if self.advance_transaction(0) {
                if self.transactions.acknowledged() > before {
                    return;
                }
                let write = Operation::last_write(kind, &mut self.transactions.facts);
                self.send_transaction(0, last.insert(write).clone(), false);
            }
            self.run_until(self.now_us + POLL_US);
        }
        self.hang_up_transactions(0);
        self.complain(COMMITS, format!("nothing like {last:?} commits: {}", self.states()));
    }

    /// Looks at the replies of a client, and sends what follows them. Returns whether it is idle.
    fn advance_transaction(&mut self, index: usize) -> bool {
        let client = &mut self.transactions.clients[index];
        let (connection, Some(sent)) = (client.connection, client.sent.take()) else { return true };
        let is_answered = sent.replies.len() >= sent.expected;
        if !is_answered && self.is_connected(connection) && self.now_us - sent.at_us < TIMEOUT_US {
            self.transactions.clients[index].sent = Some(sent);
            return false;
        }
        let replies = if is_answered { &sent.replies[PREAMBLE.len()..] } else { &[] };
        let time = (sent.at_us, self.now_us);
        let next = sent.operation.on_replies(replies, time, &mut self.transactions.facts);
        if !is_answered || matches!(next, Next::Failed | Next::Retry(_)) {
            self.hang_up_transactions(index);
        }
        match next {
            Next::Done => drop(self.transactions.last_reads.pop()),
            Next::Failed => {}
            Next::Continue(operation) => self.send_transaction(index, operation, true),
            Next::Retry(operation) => self.send_transaction(index, operation, false),
        }
        self.transactions.clients[index].sent.is_none()
    }

    /// Sends an operation. Unless it `stays` on its connection, it may go to any node.
    fn send_transaction(&mut self, index: usize, operation: Operation, stays: bool) {
        let Client { connection, random, .. } = &mut self.transactions.clients[index];
        let (connection, roams) = (*connection, random.random_range(0..4) == 0);
        let via = random.random_range(0..self.machines.len());
        if !stays && (roams || !self.is_connected(connection)) {
            self.connect(connection, Some(via));
        }
        let Some((place, life)) = self.clients[connection].connected else {
            return operation.on_unsent(&mut self.transactions.facts);
        };
        let lines: Vec<String> =
            PREAMBLE.map(String::from).into_iter().chain(operation.lines()).collect();
        let (session, bytes) =
            (self.clients[connection].session, Bytes::from(lines.join("\r\n") + "\r\n"));
        let arrival = Happening::ToNode { place, life, client: connection, session, bytes };
        self.schedule(self.wire_us(connection), arrival);
        let sent =
            Sent { operation, at_us: self.now_us, expected: lines.len(), replies: Vec::new() };
        self.transactions.clients[index].sent = Some(sent);
    }

    fn hang_up_transactions(&mut self, index: usize) {
        self.transactions.clients[index].sent = None;
        self.hang_up_resp(self.transactions.clients[index].connection);
    }
}
