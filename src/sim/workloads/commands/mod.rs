//! Redis clients that draw from the whole command table, and send the commands through any node:
//! directly, in `MULTI`, in scripts and in functions. All requests are at `quorum`.
//!
//! Invariant CT1: some serial run of the commands that respects real time gives the same replies.
//!
//! The clients start together in bursts, and soon move on to a new *round* of three keys. Plain
//! writes, transactions and TTLs meet on those keys. In a run that has cachers or converters, many
//! rounds are in a bucket that is also evicted from or converted.
//!
//! `workload` draws each `operation`, and `serial_run` is the specification. The commands and
//! that run come from [`peerage_core::redis::serial`].

mod operation;
mod replies;
mod serial_run;
mod workload;

use std::collections::BTreeMap;
use std::ops::Range;

use peerage_core::hash::Key;
use rand::RngExt as _;

use super::buckets::create_bucket_with;
use super::final_reads::finish_reads;
use super::verdict::judge;
use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::pace;
use crate::clients::resp::Poll;
use crate::clients::resp::replies::Reply;
use crate::machines::{Family, SimEvent, SimRng};
use crate::world::World;
use operation::{Form, Home, Operation, Round};
use serial_run::{Call, SerialRun};
use workload::Workload;

const SERIAL: &str = "CT1 every command answers as in a serial run";
const SUCCEEDED: &str = "CT1 a drawn request succeeded";
const FAILED: &str = "CT1 a drawn request failed";
/// The bursts on the keys of one round, and the requests of a client in each.
const BURSTS: u32 = 6;
const BURST_REQUESTS: u8 = 2;
/// Attempts of a write that has a request id.
const ATTEMPTS: usize = 3;
/// The pause of a client after a failure, because one more refusal shows nothing new.
const BACKOFF_US: u64 = 400_000;

#[derive(Debug)]
pub(crate) struct CommandClients {
    connections: Range<usize>,
    each: Vec<Client>,
    workload: Workload,
    bursts_left: u32,
    calls: BTreeMap<Round, Vec<Call>>,
    /// After the workload: the final reads that have not succeeded and are not under way.
    last_reads: Option<Vec<Operation>>,
    acknowledged: usize,
}

#[derive(Debug, Default)]
struct Client {
    requests_left: u8,
    start_us: u64,
    sent: Option<Sent>,
}

#[derive(Debug)]
struct Sent {
    operation: Operation,
    began_us: u64,
    /// The node of each attempt, counted from 1.
    nodes: Vec<usize>,
    may_be_applied: bool,
}

impl CommandClients {
    pub(crate) fn new(connections: Range<usize>, rng: &SimRng) -> Self {
        Self {
            each: connections.clone().map(|_| Client::default()).collect(),
            connections,
            workload: Workload::new(rng.at(Family::Wire, 0, 0, 67)),
            bursts_left: 0,
            calls: BTreeMap::new(),
            last_reads: None,
            acknowledged: 0,
        }
    }

    fn advance_all(&mut self, io: &mut Io<'_>) {
        (0..self.each.len()).for_each(|index| self.advance(io, index));
    }

    fn send(&mut self, io: &mut Io<'_>, index: usize, mut sent: Sent) {
        let via = self.workload.random().random_range(0..io.hosts.len());
        if io.hosts[via].has_bucket(sent.operation.round.home.bucket())
            && io.send_resp(self.connections.start + index, via, &sent.operation.pipeline())
        {
            sent.nodes.push(via + 1);
            self.each[index].sent = Some(sent);
        } else {
            self.finish(io, index, sent, None);
        }
    }

    /// Takes the last reply of an attempt. Some results are dropped as if they had been lost.
    fn on_reply(&mut self, io: &mut Io<'_>, index: usize, mut sent: Sent, reply: Option<&Reply>) {
        let result = reply.filter(|reply| replies::is_result(reply));
        sent.may_be_applied |= result.is_some() || reply.is_none_or(replies::is_unknown);
        let may_retry = sent.operation.id.is_some() && sent.nodes.len() < ATTEMPTS;
        let is_lost = result.is_none() || self.workload.random().random_ratio(1, 4);
        if may_retry && sent.may_be_applied && is_lost {
            self.send(io, index, sent);
        } else {
            self.finish(io, index, sent, result);
        }
    }

    /// Adds an operation to the history, unless it has neither a result nor possibly an effect.
    fn finish(&mut self, io: &mut Io<'_>, index: usize, sent: Sent, result: Option<&Reply>) {
        let Sent { operation, began_us, nodes, may_be_applied } = sent;
        let (has_result, is_write) = (result.is_some(), !operation.is_read());
        if operation.form != Form::Discarded && (has_result || is_write && may_be_applied) {
            let calls = operation.calls((began_us, io.env.now_us), result, &nodes);
            self.calls.entry(operation.round).or_default().extend(calls);
            self.acknowledged += usize::from(is_write && has_result);
            // Many calls of unknown outcome would slow the search.
            self.bursts_left = self.bursts_left.saturating_sub(u32::from(!has_result) * 3);
        }
        self.workload.has_library |= has_result && matches!(operation.form, Form::Function { .. });
        if !has_result {
            io.hang_up(self.connections.start + index);
        }
        if let Some(last_reads) = &mut self.last_reads {
            last_reads.extend((!has_result).then_some(operation));
        } else if has_result {
            io.env.books.judge(SUCCEEDED);
        } else if !nodes.is_empty() {
            io.env.books.judge(FAILED);
            self.each[index] = Client { start_us: io.env.now_us + BACKOFF_US, ..Client::default() };
        }
    }
}

impl ClientFamily for CommandClients {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    fn advance(&mut self, io: &mut Io<'_>, index: usize) {
        if let Some(sent) = self.each[index].sent.take() {
            match io.poll_resp(self.connections.start + index) {
                Poll::Waiting => self.each[index].sent = Some(sent),
                Poll::Answered(replies) => self.on_reply(io, index, sent, replies.last()),
                Poll::Lost => self.on_reply(io, index, sent, None),
            }
        }
        let (client, began_us) = (&mut self.each[index], io.env.now_us);
        let next = if client.sent.is_some() {
            None
        } else if let Some(last_reads) = &mut self.last_reads {
            last_reads.pop()
        } else if client.requests_left > 0 && client.start_us <= began_us {
            client.requests_left -= 1;
            Some(self.workload.operation(io.env))
        } else {
            None
        };
        if let Some(operation) = next {
            let sent = Sent { operation, began_us, nodes: Vec::new(), may_be_applied: false };
            self.send(io, index, sent);
        }
    }

    /// Starts a burst of the clients that are idle.
    fn tick(&mut self, io: &mut Io<'_>) {
        self.advance_all(io);
        let now_us = io.env.now_us;
        let is_idle = |client: &Client| client.sent.is_none() && client.start_us <= now_us;
        if pace::is_resting(io.env) || !self.each.iter().any(is_idle) {
            return;
        }
        if self.bursts_left == 0 {
            self.bursts_left = BURSTS;
            self.workload.begin_round(io.env);
        }
        self.bursts_left -= 1;
        let spread_us = 4 * (io.env.options.network.delay_max_us + io.env.options.disk_us);
        for (state, client) in self.each.iter_mut().zip(self.connections.clone()) {
            if is_idle(state) {
                let delay_us = self.workload.random().random_range(0..=spread_us);
                (state.requests_left, state.start_us) = (BURST_REQUESTS, now_us + delay_us);
                io.env.schedule(delay_us, SimEvent::Client { client });
            }
        }
    }

    fn end(&mut self, io: &mut Io<'_>) {
        for index in 0..self.each.len() {
            if let Some(sent) = self.each[index].sent.take() {
                self.finish(io, index, Sent { may_be_applied: true, ..sent }, None);
            }
        }
        self.last_reads = Some(Vec::new());
    }

    fn acknowledged(&self) -> usize {
        self.acknowledged
    }
}

/// Creates the buckets, if the scenario has such clients.
pub(crate) fn create_buckets(world: &mut World) {
    let Some(client) = world.clients.family::<CommandClients>().connections().next() else {
        return;
    };
    for home in Home::all(&world.env) {
        let policy = match home {
            Home::Linearizable => r#""linearizable":true"#,
            Home::Mixed if world.env.options.cachers > 0 => r#""evict":true"#,
            Home::Ordinary | Home::Mixed => r#""level":"strict""#,
        };
        create_bucket_with(world, client, (home.bucket(), policy));
    }
}

/// Reads the keys of every round on the healed cluster, and judges its history.
pub(crate) fn check_final_state(world: &mut World) {
    let clients = world.clients.family_mut::<CommandClients>();
    let reads = clients.calls.iter().flat_map(|(&round, calls)| {
        let databases = 0..=usize::from(calls.iter().any(Call::may_leave_its_database));
        databases.map(move |database| Operation::last_read(round, database))
    });
    clients.last_reads = Some(reads.collect());
    finish_reads(world, |clients: &mut CommandClients, io| {
        clients.advance_all(io);
        let sent = clients.each.iter().find_map(|client| Some(&client.sent.as_ref()?.operation));
        sent.or(clients.last_reads.as_ref()?.last()).map(|read| read.round.key(1))
    });
    for (round, calls) in std::mem::take(&mut world.clients.family_mut::<CommandClients>().calls) {
        world.env.books.check("CT1");
        let evicts = round.home == Home::Mixed && world.env.options.cachers > 0;
        let (key, model) =
            (Key::plain(round.key(1)), |clocks| SerialRun { calls: &calls, clocks, evicts });
        if let Err(text) = judge(&mut world.env, &world.truth.clocks, &key, &calls, model) {
            let text = format!("in {round:?}, {}", text.replace(&round.prefix(), "k"));
            world.truth.history.violate(SERIAL, &key, text);
        }
    }
}
