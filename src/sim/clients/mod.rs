//! All simulated clients. [`Clients`] routes each event to the workload that owns the connection.
//!
//! Connections are numbered in this order: scripted clients, random clients, the searcher, racers,
//! their partitioner, probers, the publisher and its subscribers, uploads, backups, mergers,
//! cachers, chain writers, converters, flooders, trackers, the health checks, consumers,
//! transactions, pipelines, and the checker clients. Those of `spanning` come just before the
//! health checks.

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

use std::ops::Range;

use peerage_core::hash::Key;
use peerage_core::shard::Record;

use crate::machines::{Env, SimEvent};
use crate::scenario::{Action, Operation, Place, Step};
use crate::workloads::availability::Probers;
use crate::workloads::cache::Cachers;
use crate::workloads::chains::ChainWriters;
use crate::workloads::consumers::Consumers;
use crate::workloads::convergent::Mergers;
use crate::workloads::conversions::Converters;
use crate::workloads::health_checks::HealthChecks;
use crate::workloads::overload::{self, Flooders};
use crate::workloads::pipelines::{self, PipelineClient};
use crate::workloads::races::Races;
use crate::workloads::rehearsed::RedisClients;
use crate::workloads::ring_failures::RingProbers;
use crate::workloads::spanning::SpanningClients;
use crate::workloads::spanning::cuts::{self, Cuts};
use crate::workloads::spanning::weak_writes::{self, WeakWriters};
use crate::workloads::subscribers::PubSub;
use crate::workloads::trackers::Trackers;
use crate::workloads::transactions::Transactions;
use crate::workloads::transactions::backups::{self, Backups};
use crate::workloads::transactions::uploads::{self, Uploads};
use application::{Next, Question};
use family::ClientFamily;
use io::Io;
pub(crate) use json::{
    Answer, CLIENT_TIMEOUT_US, Client, Expected, Kind, Prepared, SCENARIO, quoted,
};
use search::Searcher;
use workload::Workload;

/// Number of checker clients, which send only the requests of the final checks.
const CHECKERS: usize = 4;
/// Period of the timer of racers, probers, subscribers, uploads, mergers, cachers and consumers.
const TICK_US: u64 = 100_000;

#[derive(Debug)]
pub(crate) struct Clients {
    /// One for every connection, because the final reads also use those of RESP clients.
    pub(crate) json: Vec<Client>,
    /// The random clients' keys by index, so that their tokens are computed only once.
    pub(crate) keys: Vec<Key>,

    /// The connections of the clients that share a timer: those from racers to consumers.
    timed: Range<usize>,
    pub(crate) races: Races,
    pub(crate) probers: Probers,
    ring_probers: RingProbers,
    pub(crate) pubsub: PubSub,
    pub(crate) uploads: Uploads,
    pub(crate) backups: Backups,
    pub(crate) mergers: Mergers,
    pub(crate) cachers: Cachers,
    pub(crate) chain_writers: ChainWriters,
    pub(crate) converters: Converters,
    pub(crate) flooders: Flooders,
    pub(crate) spanning: SpanningClients,
    pub(crate) weak_writers: WeakWriters,
    pub(crate) cuts: Cuts,
    health_checks: HealthChecks,
    pub(crate) trackers: Trackers,
    pub(crate) consumers: Consumers,
    pub(crate) transactions: Transactions,
    pub(crate) pipelines: Vec<PipelineClient>,
    /// Those of a rehearsal, whose connections come after all others.
    pub(crate) redis: RedisClients,
}

impl Clients {
    pub(crate) fn new(env: &Env, scripted: usize) -> Self {
        let (options, extras) = (&env.options, env.options.log.extras);
        let after = |before: &Range<usize>, count: usize| before.end..before.end + count;
        let random = scripted..scripted + options.clients + usize::from(options.search);
        let racers = after(&random, extras.racers.into());
        let partitioner = after(&racers, (extras.racers > 0 && extras.single_partition).into());
        let probers = after(&partitioner, extras.probers.into());
        let ring_probers = after(&probers, extras.ring_probers.into());
        let pubsub = after(&ring_probers, (extras.subscribers + extras.subscribers.min(1)).into());
        let uploads =
            after(&pubsub, usize::from(options.log.transactions > 0) * uploads::CONNECTIONS);
        let backups =
            after(&uploads, usize::from(options.log.transactions > 0) * backups::CONNECTIONS);
        let mergers = after(&backups, if env.has_primary() { 0 } else { extras.mergers.into() });
        let cachers = after(&mergers, extras.cachers.into());
        let chained =
            after(&cachers, if env.has_primary() { 0 } else { extras.chain_writers.into() });
        let converters = after(&chained, (extras.converters + extras.converters.min(1)).into());
        let flooders = after(&converters, extras.flooders.into());
        let trackers = after(&flooders, (extras.trackers + extras.trackers.min(1)).into());
        let spanning = after(&trackers, extras.spanning.into());
        let weak = after(&spanning, usize::from(extras.spanning > 0) * weak_writes::CONNECTIONS);
        let has_cuts = extras.spanning > 0 && !env.has_primary();
        let cuts = after(&weak, usize::from(has_cuts) * cuts::CONNECTIONS);
        let health_checks = after(&cuts, extras.health_checks.into());
        let consumers = after(&health_checks, extras.consumers.into());
        let transactions = after(&consumers, options.log.transactions.into());
        let piped = after(&transactions, usize::from(options.pipelines) * pipelines::CONNECTIONS);
        let client = |index| {
            let mut client =
                Client::new(index, random.contains(&index), options.sessions && index < piped.end);
            client.searcher =
                (options.search && index + 1 == random.end).then_some(Searcher { client: index });
            client
        };
        let pipeline = |(index, first)| PipelineClient::new(index, first, &env.rng);
        Self {
            json: (0..piped.end + CHECKERS).map(client).collect(),
            keys: (0..options.keys).map(workload::key).collect(),

            timed: racers.start..consumers.end,
            races: Races::new(racers, partitioner.last(), &env.rng),
            probers: Probers::new(probers),
            ring_probers: RingProbers::new(ring_probers),
            pubsub: PubSub::new(pubsub),
            uploads: Uploads::new(uploads),
            backups: Backups::new(backups),
            mergers: Mergers::new(mergers, &env.rng),
            cachers: Cachers::new(cachers, &env.rng),
            chain_writers: ChainWriters::new(chained, &env.rng),
            converters: Converters::new(converters, &env.rng),
            flooders: Flooders::new(flooders),
            spanning: SpanningClients::new(spanning, &env.rng),
            weak_writers: WeakWriters::new(weak),
            cuts: Cuts::new(cuts),
            health_checks: HealthChecks::new(health_checks),
            trackers: Trackers::new(trackers),
            consumers: Consumers::new(consumers, &env.rng),
            transactions: Transactions::new(transactions, &env.rng),
            pipelines: piped.step_by(pipelines::CONNECTIONS).enumerate().map(pipeline).collect(),
            redis: RedisClients::default(),
        }
    }

    /// The families that have clients in this run.
    fn families(&mut self) -> impl Iterator<Item = &mut dyn ClientFamily> {
        let all: [&mut dyn ClientFamily; 18] = [
            &mut self.races,
            &mut self.probers,
            &mut self.ring_probers,
            &mut self.pubsub,
            &mut self.uploads,
            &mut self.backups,
            &mut self.mergers,
            &mut self.cachers,
            &mut self.chain_writers,
            &mut self.converters,
            &mut self.flooders,
            &mut self.trackers,
            &mut self.spanning,
            &mut self.weak_writers,
            &mut self.cuts,
            &mut self.health_checks,
            &mut self.consumers,
            &mut self.transactions,
        ];
        let pipelines = self.pipelines.iter_mut().map(|it| it as &mut dyn ClientFamily);
        let redis: &mut dyn ClientFamily = &mut self.redis;
        all.into_iter()
            .chain(pipelines)
            .chain([redis])
            .filter(|family| !family.connections().is_empty())
    }

    /// Shows the families the records that a node puts.
    pub(crate) fn observe(&mut self, records: &[Box<Record>], now_us: u64) {
        for family in self.families() {
            for record in records {
                family.observe(record, now_us);
            }
        }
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
        self.pipelines.iter().for_each(|client| client.schedule_poll(io.env));
        self.transactions.start(io.env);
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
            return family.advance(io, client - family.connections().start);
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
        overload::oracle::check_replies(io, client, bytes);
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
