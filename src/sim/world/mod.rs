//! The simulated world: a discrete-event loop in virtual time over hosts, network and clients.
//!
//! This module does not judge the nodes' behaviour; the oracles do.

pub(super) mod clock;
pub(super) mod disk;
pub(super) mod disk_events;
pub(super) mod event_queue;
pub(super) mod health;
pub(super) mod host;
pub(super) mod links;
pub(super) mod log_driver;
pub(super) mod network;
pub(super) mod peer_auth;
pub(super) mod process;
pub(super) mod rng;

use std::collections::BTreeMap;

use bytes::Bytes;
use rand::RngExt as _;

use super::application::Driver;
use super::clients::Client;
use super::clients::workload;
use super::faults::budget::Budget;
use super::faults::{Fault, RingWatch, Stopping};
use super::oracle::availability::Probers;
use super::oracle::ledger::Ledger;
use super::oracle::liveness::Retries;
use super::oracle::write_observer::{PutId, Undurable};
use super::oracle::{Hinted, History, Layouts, Promises, WriteId};
use super::ordered::Ordered;
use super::pipelines::PipelineClient;
use super::races::Races;
use super::resp::{Connections, Inboxes};
use super::scenario::{Action, Operation, Scenario, Step as ScenarioStep};
use super::search::Found;
use super::subscribers::PubSub;
use super::trace::payload;
use super::trace::payload::Said;
use super::trace::{EventId, Lane, Trace};
use super::transactions::Transactions;
use crate::causality::NodeId;
use crate::hash::Key;
use crate::store::{DiskError, DiskOp, IoId, ReadId};
use crate::time::{Mono, Now};
use event_queue::EventQueue;
use health::Health;
use host::Machine;
use links::Step;
use network::{Network, Place};
use process::{Effect, Process, Shards};
use rng::{Family, SimRng};

/// Delay before a process that stopped itself is restarted.
const RESTART_US: u64 = 500_000;
/// The restart delay doubles each time a process runs for less than this.
const SHORT_LIFE_US: u64 = 5_000_000;
/// Maximum number of doublings of the restart delay.
const DOUBLINGS_MAX: u32 = 3;
/// Number of checker clients, which send only the requests of the final checks.
const JUDGES: usize = 4;
/// Time that bootstrap takes once all nodes are running.
const BIRTH_US: u64 = 1_300_000;
/// Maximum delay before a shard's turn; inputs that arrive meanwhile share that turn.
const TURN_US: u64 = 40;

/// A simulated cluster with its clients.
#[derive(Debug)]
pub struct World {
    pub(super) scenario: Scenario,
    pub(super) now_us: u64,
    agenda: EventQueue<Scheduled>,
    /// Reusable buffer for a process's effects.
    effects: Vec<Effect>,
    pub(super) machines: Vec<Machine>,
    pub(super) network: Network,
    pub(super) places: BTreeMap<NodeId, Place>,
    pub(super) clients: Vec<Client>,
    /// The clients that send RESP pipelines; their connections are among `clients`.
    pub(super) pipelines: Vec<PipelineClient>,
    /// The same for those that run transactions.
    pub(super) transactions: Transactions,
    /// The connections of the other clients that speak RESP, and what has arrived on them.
    pub(super) connections: Connections,
    pub(super) inboxes: Inboxes,
    pub(super) races: Races,
    pub(super) probers: Probers,
    pub(super) pubsub: PubSub,
    pub(super) health: Health,
    pub(super) history: History,
    /// What is known of the keys that a log orders.
    pub(super) ordered: Ordered,
    pub(super) trace: Trace,
    pub(super) chance: SimRng,
    pub(super) tally: Tally,
    /// The random clients' keys by index, so that their tokens are computed only once.
    pub(super) keys: Vec<Key>,
    /// Number of writes that clients have begun.
    pub(super) writes: u64,
    /// The batches that clients sent, for the atomicity check.
    pub(super) batches: Vec<Vec<WriteId>>,
    /// The write that each value belongs to.
    pub(super) values: BTreeMap<(Key, Bytes), WriteId>,
    /// The results of the final reads.
    pub(super) verdicts: BTreeMap<Key, Vec<Bytes>>,
    pub(super) retries: Retries,
    /// When bootstrap completed; step times count from here.
    pub(super) born_us: u64,
    /// If set, the run stops as soon as this invariant is violated.
    pub(super) wanted: Option<&'static str>,
    /// All faults and requests so far, as steps that replay them.
    pub(super) recorded: Vec<ScenarioStep>,
    /// The hints that nodes hold.
    pub(super) hinted: Hinted,
    /// Puts that are not yet known to be durable.
    pub(super) undurable: BTreeMap<PutId, Undurable>,
    /// When a record with retry markers was last put.
    pub(super) noted_us: Option<u64>,
    /// The Paxos promises that acceptors have sent.
    pub(super) promises: Promises,
    /// The layouts that nodes have agreed on.
    pub(super) layouts: Layouts,
    /// The application that drives the clients in place of the random workload.
    pub(super) driver: Option<Driver>,
    /// Number of violations already in the trace.
    pub(super) violations_noted: usize,
    /// The contents of the disks.
    pub(super) ledger: Ledger,
    /// The limits on injected corruption.
    pub(super) budget: Budget,
    /// The last successful reply to a search.
    pub(super) last_search: Option<Found>,
    /// The ring changes so far.
    pub(super) ring: RingWatch,
}

/// Counters of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Events that entered a node's core: turns, disk completions, frames, requests, timers and
    /// link changes.
    pub events: u64,
    /// Operations that clients began.
    pub operations: u64,
    /// Successful replies.
    pub ok: u64,
    /// Replies that said that nothing was applied.
    pub refused: u64,
    /// Operations whose outcome is not known.
    pub unknown: u64,
    /// Writes that OUTCOME reported as never applied.
    pub not_applied: u64,
    /// Process crashes.
    pub crashes: u64,
    /// Processes that stopped themselves because their disk failed.
    pub ended: u64,
    /// Power losses, counted per node.
    pub power_losses: u64,
    /// Network partitions.
    pub partitions: u64,
    /// Process pauses.
    pub pauses: u64,
    /// Wall-clock faults.
    pub clock_jumps: u64,
    /// Clogged links.
    pub clogs: u64,
    /// Messages truncated by a broken connection.
    pub cut_short: u64,
    /// Node slowdowns.
    pub slow_nodes: u64,
    /// Disks that were wiped or restored from a backup.
    pub disks_replaced: u64,
    /// Bit rot faults.
    pub rotten_bits: u64,
    /// Injected disk I/O errors.
    pub disk_errors: u64,
    /// Lost or misdirected writes.
    pub writes_astray: u64,
    /// Times that a disk was full.
    pub disks_full: u64,
    /// Times that a disk was slow or stuck.
    pub disks_slow: u64,
    /// Truncated client requests.
    pub half_requests: u64,
    /// Completed reads within a session.
    pub session_reads: u64,
    /// Completed scans.
    pub walks: u64,
    /// Faults skipped because they would have exceeded the fault budget.
    pub spared: u64,
    /// Keys with a violation caused by data loss that no node could detect.
    pub excused_keys: u64,
    /// Messages between nodes.
    pub messages: u64,
    /// Bytes of these messages.
    pub bytes: u64,
}

#[derive(Debug)]
struct Scheduled {
    event: Happening,
    /// The trace event that caused it.
    cause: Option<EventId>,
}

/// A scheduled event. A run moves tens of thousands of them, so large payloads are boxed.
#[derive(Debug)]
pub(super) enum Happening {
    /// A disk operation of the log completes.
    Disk { place: Place, life: u64, id: IoId },
    /// A read of an uncached record completes.
    Read { place: Place, life: u64, shard: u16, id: ReadId, op: DiskOp },
    /// A shard runs one event-loop iteration.
    Turn { place: Place, life: u64, shard: u16 },
    /// A timer fires.
    Wake { place: Place, life: u64, due_us: u64 },
    /// A frame arrives.
    Frame { place: Place, from: Place, lives: (u64, u64), bytes: Bytes },
    /// A node dials an address.
    Dial { place: Place, life: u64, addr: String },
    /// One of the three handshake messages arrives.
    Greeting { place: Place, life: Option<u64>, from: Place, from_life: u64, step: Box<Step> },
    /// A connection reset arrives.
    Reset { place: Place, life: u64, from: Place, from_life: u64, sent_us: u64 },
    /// A client's bytes arrive at a node.
    ToNode { place: Place, life: u64, client: usize, session: u64, bytes: Bytes },
    /// A node's bytes arrive at a client.
    ToClient { client: usize, session: u64, place: Place, life: u64, bytes: Bytes },
    /// A client begins its next operation.
    Client { client: usize },
    /// The timer of racers, probers and subscribers fires.
    Tick,
    /// A graceful stop goes on.
    Stopping { place: Place, life: u64, stage: Stopping },
    /// A client's request times out.
    GiveUp { client: usize, operation: u64 },
    /// A fault, or the recovery from one.
    Fault(Fault),
    /// A scripted client request.
    Ask(Box<Operation>),
}

impl World {
    /// A new simulation, in which every founding node starts within the first 100 ms.
    pub fn new(mut scenario: Scenario, keep_trace: bool) -> Self {
        scenario.options.fit_to_mode();
        let options = &scenario.options;
        let chance = SimRng::new(options.seed);
        let machines: Vec<Machine> =
            (0..options.nodes).map(|place| Machine::new(place, options)).collect();
        let places = (0..).zip(&machines).map(|(place, m)| (m.node, place)).collect();
        // Scripted clients first, then random clients, RESP connections and checker clients.
        let named = scenario.clients.len();
        let drawing = named + options.clients + usize::from(options.search);
        let piping = options.resp_connections();
        let connections = Connections::new(drawing, options);
        let clients = (0..connections.all().end + piping + JUDGES)
            .map(|index| Client::new((named..drawing).contains(&index)))
            .collect();
        let mut network = Network::default();
        network.faults.clone_from(&options.network);
        let mut history = History::default();
        history.rows_are_single = options.founders().min(usize::from(options.replicas)) == 1;
        let mut world = Self {
            now_us: 1_000_000,
            agenda: EventQueue::default(),
            effects: Vec::new(),
            machines,
            network,
            places,
            clients,
            pipelines: Vec::new(),
            transactions: Transactions::default(),
            connections,
            inboxes: Inboxes::default(),
            races: Races::default(),
            probers: Probers::default(),
            pubsub: PubSub::default(),
            health: Health::default(),
            ordered: Ordered::default(),
            history,
            trace: Trace::new(keep_trace),
            chance,
            tally: Tally::default(),
            keys: (0..scenario.options.keys).map(workload::key).collect(),
            writes: 0,
            batches: Vec::new(),
            values: BTreeMap::new(),
            verdicts: BTreeMap::new(),
            retries: Retries::default(),
            undurable: BTreeMap::new(),
            noted_us: None,
            hinted: Hinted::new(),
            promises: Promises::default(),
            layouts: Layouts::default(),
            driver: None,
            violations_noted: 0,
            ledger: Ledger::default(),
            budget: Budget::default(),
            last_search: None,
            ring: RingWatch::default(),
            born_us: 0,
            wanted: None,
            recorded: Vec::new(),
            scenario,
        };
        for place in 0..world.founders() {
            let mut chance = world.chance.at(Family::Process, place, 0, 0);
            let delay = chance.random_range(0..100_000);
            world.schedule(delay, Happening::Fault(Fault::Start(place)));
        }
        world.trouble_birth();
        world
    }

    /// Number of founding nodes; the remaining nodes join later.
    pub(super) fn founders(&self) -> usize {
        self.scenario.options.founders()
    }

    /// Schedules the newcomers to start while the workload runs.
    pub(super) fn start_newcomers(&mut self) {
        for place in self.founders()..self.machines.len() {
            if self.joins_by_step(place) {
                continue;
            }
            let mut chance = self.chance.at(Family::Process, place, 0, 0);
            let delay = chance.random_range(0..=self.scenario.options.duration_us / 2);
            self.schedule(delay, Happening::Fault(Fault::Start(place)));
        }
    }

    /// Crashes and restarts nodes during bootstrap, when Paxos promises are being made. Each crash
    /// comes after all nodes have been up for about as long as bootstrap takes.
    fn trouble_birth(&mut self) {
        let mut at_us = 0;
        for index in 0..self.scenario.options.birth_crashes {
            let mut rng = self.chance.at(Family::Process, index, 0, 1);
            let place = rng.random_range(0..self.founders());
            at_us += rng.random_range(BIRTH_US / 2..2 * BIRTH_US);
            let is_crash = rng.random();
            let fault = if is_crash { Fault::Crash(place) } else { Fault::power_loss(place) };
            self.schedule(at_us, Happening::Fault(fault));
            at_us += rng.random_range(1_000..300_000);
            self.schedule(at_us, Happening::Fault(Fault::Start(place)));
        }
    }

    /// Processes all events that are due by `until_us`.
    pub fn run_until(&mut self, until_us: u64) {
        while !self.is_decided() {
            let Some((at_us, next)) = self.agenda.take_due(until_us) else { break };
            self.now_us = self.now_us.max(at_us);
            self.trace.resume(next.cause);
            if let Some(later_us) = self.postponed(&next.event) {
                self.schedule(later_us - self.now_us, next.event);
                continue;
            }
            self.history.now_us = self.now_us;
            self.happen(next.event);
            self.note_violations();
        }
        self.trace.resume(None);
        self.now_us = until_us;
    }

    /// Whether the invariant in `wanted` has been violated.
    fn is_decided(&self) -> bool {
        let broken = self.history.violations();
        self.wanted.is_some_and(|wanted| broken.iter().any(|found| found.invariant == wanted))
    }

    /// The clocks of node `place`.
    pub(super) fn now(&self, place: Place) -> Now {
        let unix_ms = self.machines[place].clock.unix_ms(self.now_us);
        Now { mono: Mono(self.now_us), unix_ms }
    }

    pub(super) fn schedule(&mut self, delay_us: u64, event: Happening) {
        let cause = self.trace.cause();
        self.agenda.plan(self.now_us + delay_us, Scheduled { event, cause });
    }

    /// Whether incarnation `life` of the process at `place` is running.
    pub(super) fn is_alive(&self, place: Place, life: u64) -> bool {
        let machine = &self.machines[place];
        machine.process.is_some() && machine.life == life
    }

    /// The time to defer an event to, if its node is paused or its disk is stuck.
    fn postponed(&self, event: &Happening) -> Option<u64> {
        let place = match event {
            Happening::Disk { place, .. }
            | Happening::Read { place, .. }
            | Happening::Turn { place, .. }
            | Happening::Wake { place, .. }
            | Happening::Frame { place, .. }
            | Happening::Dial { place, .. }
            | Happening::Greeting { place, .. }
            | Happening::Reset { place, .. }
            | Happening::Stopping { place, .. }
            | Happening::ToNode { place, .. } => *place,
            Happening::ToClient { .. }
            | Happening::Tick
            | Happening::Client { .. }
            | Happening::GiveUp { .. }
            | Happening::Fault(_)
            | Happening::Ask(_) => return None,
        };
        let needs_disk = matches!(event, Happening::Disk { .. } | Happening::Read { .. });
        let stuck_until_us =
            if needs_disk { self.machines[place].trouble.stuck_until_us } else { 0 };
        let until_us = self.machines[place].paused_until_us.max(stuck_until_us);
        (until_us > self.now_us).then_some(until_us)
    }

    fn happen(&mut self, event: Happening) {
        match event {
            Happening::Disk { place, life, id } => self.on_disk(place, life, id),
            Happening::Read { place, life, shard, id, op } => {
                self.on_read(place, life, shard, id, op);
            }
            Happening::Turn { place, life, shard } => {
                if self.is_alive(place, life) {
                    self.machines[place].turns.remove(shard);
                    self.note(place, "turn", &shard.to_le_bytes());
                    self.with(place, |process, now, out| process.on_turn(now, shard, out));
                }
            }
            Happening::Wake { place, life, due_us } => {
                // Ignore a timer that an earlier one has replaced.
                if self.is_alive(place, life) && self.machines[place].wakes_at == Some(due_us) {
                    self.machines[place].wakes_at = None;
                    self.with(place, Process::on_wake);
                }
            }
            // What a host sent as another node belongs to no link of the present one.
            Happening::Frame { from, lives: (from_life, _), .. }
            | Happening::Greeting { from, from_life, .. }
                if from_life < self.machines[from].first_life => {}
            Happening::Frame { place, from, lives, bytes } => {
                self.on_frame(place, from, lives, bytes);
            }
            Happening::Dial { place, life, addr } => self.on_dial(place, life, addr),
            Happening::Greeting { place, life, from, from_life, step } => {
                self.on_greeting(place, life, from, from_life, *step);
            }
            Happening::Reset { place, life, from, from_life, sent_us } => {
                let link = self.machines[place].links.get(&from);
                if link.is_some_and(|link| link.is_meant(from_life, sent_us))
                    && self.is_alive(place, life)
                {
                    self.unlink(place, from);
                }
            }
            Happening::ToNode { place, life, client, session, bytes } => {
                if self.is_alive(place, life) && self.clients[client].session == session {
                    self.note(place, "request", &bytes);
                    self.trace.explain(|| payload::heard(&bytes, client));
                    self.with(place, |process, now, out| {
                        process.on_client(now, client, &bytes, out);
                    });
                }
            }
            Happening::ToClient { client, session, place, life, bytes } => {
                if self.clients[client].session != session {
                    return;
                }
                let lane = Lane::Client(client);
                self.trace.note(self.now_us, lane, "answer", &bytes, String::new);
                self.trace.explain(|| payload::answered(&bytes, client));
                self.on_answer(client, place, life, &bytes);
            }
            Happening::Client { client } => self.on_client(client),
            Happening::Tick => self.on_tick(),
            Happening::Stopping { place, life, stage } => self.on_stopping(place, life, stage),
            Happening::GiveUp { client, operation } => self.on_give_up(client, operation),
            Happening::Fault(fault) => self.on_fault(fault),
            Happening::Ask(operation) => self.on_operation(*operation),
        }
    }

    /// The indexes of the checker clients.
    pub(super) fn judges(&self) -> std::ops::Range<usize> {
        self.clients.len() - JUDGES..self.clients.len()
    }

    /// Schedules steps, with times relative to now.
    pub(super) fn plan(&mut self, steps: Vec<ScenarioStep>) {
        for ScenarioStep { at_us, action } in steps {
            let happening = match action {
                Action::Fault(fault) => Happening::Fault(fault),
                Action::Ask(operation) => Happening::Ask(Box::new(operation)),
            };
            self.schedule(at_us, happening);
        }
    }

    /// Microseconds since cluster bootstrap.
    pub(super) fn since_birth_us(&self) -> u64 {
        self.now_us - self.born_us
    }

    pub(super) fn note(&mut self, place: Place, kind: &'static str, payload: &[u8]) {
        self.trace
            .note(self.now_us, Some(place), kind, payload, || payload.escape_ascii().to_string());
    }

    /// Adds an event to the kept trace without hashing it.
    pub(super) fn keep(&mut self, lane: Lane, kind: &'static str, said: impl FnOnce() -> Said) {
        self.trace.keep(self.now_us, lane, kind, said);
    }

    /// Calls `act` on a node's process and applies the resulting effects.
    pub(super) fn with(
        &mut self,
        place: Place,
        act: impl FnOnce(&mut Process, Now, &mut Vec<Effect>),
    ) {
        let now = self.now(place);
        let Some(process) = &mut self.machines[place].process else { return };
        self.tally.events += 1;
        let mut effects = std::mem::take(&mut self.effects);
        act(process, now, &mut effects);
        for effect in effects.drain(..) {
            // Drop the effects of a process that has stopped. Also hide a clone's state from the
            // oracles: its disk will be discarded, and the host's own restored.
            let machine = &self.machines[place];
            let is_heard = machine.own.is_none() || !effect.is_testimony();
            if machine.process.is_some() && is_heard {
                self.carry_out(place, effect);
            }
        }
        self.effects = effects;
        self.watch_ring(place);
        self.plan_wake(place);
    }

    /// Schedules a timer for the process's next deadline.
    fn plan_wake(&mut self, place: Place) {
        let machine = &mut self.machines[place];
        let process = machine.process.as_ref();
        let deadline = process.and_then(|process| process.deadline(machine.turns));
        let Some(deadline) = deadline else { return };
        let at_us = deadline.0.max(self.now_us + 1);
        if machine.wakes_at.is_none_or(|wakes_at| at_us < wakes_at) {
            machine.wakes_at = Some(at_us);
            let life = machine.life;
            let wake = Happening::Wake { place, life, due_us: at_us };
            self.schedule(at_us - self.now_us, wake);
        }
    }

    fn carry_out(&mut self, place: Place, effect: Effect) {
        let life = self.machines[place].life;
        match effect {
            Effect::Disk(id, op) => {
                // The number of operations in flight distinguishes draws made at the same instant.
                let under_way = self.machines[place].in_flight.len() as u64;
                let delay = self.disk_delay(place, under_way);
                self.machines[place].in_flight.push((id, op));
                self.schedule(delay, Happening::Disk { place, life, id });
            }
            Effect::Read(shard, read) => {
                let (offset, length) = (read.offset, read.length);
                let delay = self.disk_delay(place, offset);
                let op = DiskOp::Read { file: read.file, offset, length };
                self.schedule(delay, Happening::Read { place, life, shard, id: read.id, op });
            }
            Effect::Send(to, bytes) => self.send(place, to, bytes),
            Effect::States(statement) => self.check_leaving(place, &statement),
            Effect::Close(node) => self.close_link(place, node),
            Effect::Turn(shard) => {
                if self.machines[place].turns.insert(shard) {
                    let mut chance =
                        self.chance.at(Family::Process, place, self.now_us, shard.into());
                    let (until_us, factor) = self.machines[place].slow;
                    let factor = if until_us > self.now_us { factor } else { 1 };
                    let delay = chance.random_range(1..=TURN_US) * factor;
                    self.schedule(delay, Happening::Turn { place, life, shard });
                }
            }
            Effect::Answer(client, bytes)
                if self.take_pipeline_replies(client, &bytes)
                    || self.take_transaction_replies(client, &bytes)
                    || self.receive_resp(client, &bytes) => {}
            Effect::Answer(client, bytes) => {
                let delay = self.wire_us(client);
                let session = self.clients[client].session;
                self.clients[client].told_ms = self.machines[place].clock.unix_ms(self.now_us);
                self.keep(Lane::Node(place), "reply", || payload::answered(&bytes, client));
                let answer = Happening::ToClient { client, session, place, life, bytes };
                self.schedule(delay, answer);
            }
            Effect::Dial(addrs) => {
                for addr in addrs.difference(&self.machines[place].dials.clone()) {
                    self.schedule(1, Happening::Dial { place, life, addr: addr.clone() });
                }
                self.machines[place].dials = addrs;
            }
            Effect::Put(shard, seq, batch) => self.on_put(place, life, shard, seq, &batch),
            Effect::Durable(shard, seq) => self.on_durable(place, life, shard, seq),
            Effect::Recovered(damage, clocks) => {
                self.machines[place].is_rebuilding =
                    damage.unnamed || !damage.partitions.is_empty();
                self.on_recovered(place, life, &damage, &clocks);
                self.check_recovery(place, &damage, &clocks);
                if !damage.is_none() {
                    self.trace
                        .note(self.now_us, Some(place), "damage", b"", || format!("{damage:?}"));
                }
            }
            Effect::BeganAnew => self.forget(place),
            Effect::Promised(decision, ballot) => self.promises.told(place, decision, ballot),
            Effect::Recalled(decision, ballot) => {
                if let Some(text) = self.promises.broken(place, decision, ballot) {
                    self.complain("P1 promises outlast a restart", text);
                }
            }
            Effect::Ended(why) => self.on_exit(place, why),
        }
    }

    /// A process stopped itself. Unless its node was removed, the supervisor restarts it.
    fn on_exit(&mut self, place: Place, why: String) {
        self.trace.note(self.now_us, Some(place), "ended", why.as_bytes(), || why.clone());
        self.check_end(place, &why);
        if self.on_removal(place, &why) {
            return;
        }
        self.machines[place].ended = Some(why);
        self.tally.ended += 1;
        self.stop(place);
        let delay = self.restart_us(place);
        self.schedule(delay, Happening::Fault(Fault::Start(place)));
    }

    /// The supervisor's back-off before it restarts a process that stopped itself.
    fn restart_us(&mut self, place: Place) -> u64 {
        let (started_us, short_lives) = self.machines[place].started;
        let short = self.now_us - started_us < SHORT_LIFE_US;
        let short_lives = if short { (short_lives + 1).min(DOUBLINGS_MAX) } else { 0 };
        self.machines[place].started.1 = short_lives;
        RESTART_US << short_lives
    }

    fn disk_delay(&self, place: Place, what: u64) -> u64 {
        let usual = self.scenario.options.disk_us;
        let longest = self.machines[place].trouble.slow_us(self.now_us).unwrap_or(usual).max(50);
        self.chance.at(Family::Disk, place, self.now_us, what << 8).random_range(50..=longest)
    }

    /// Latency between a client and its node, in microseconds.
    pub(super) fn wire_us(&self, client: usize) -> u64 {
        self.chance.at(Family::Wire, client, self.now_us, 0).random_range(50..200)
    }

    fn on_disk(&mut self, place: Place, life: u64, id: IoId) {
        if !self.is_alive(place, life) {
            return;
        }
        let mut chance = self.chance.at(Family::Disk, place, self.now_us, 2);
        let in_flight = &mut self.machines[place].in_flight;
        let index = in_flight.iter().position(|(other, _)| *other == id);
        let Some((_, op)) = index.map(|index| in_flight.remove(index)) else { return };
        let stores = stores(&op);
        let result = self.perform(place, op, &mut chance);
        self.note(place, "disk", &id.0.to_le_bytes());
        if let Err(error) = &result {
            self.keep(Lane::Node(place), "disk error", || Said::text(format!("{error:?}")));
        }
        let failed = stores.filter(|_| matches!(result, Err(DiskError::Failed(_))));
        self.with(place, |process, now, out| process.on_disk(now, id, result, out));
        if let Some(what) = failed {
            self.check_failure((place, life), what);
        }
    }

    fn on_read(&mut self, place: Place, life: u64, shard: u16, id: ReadId, op: DiskOp) {
        if self.is_alive(place, life) {
            let mut chance = self.chance.at(Family::Disk, place, self.now_us, 3);
            let result = self.perform(place, op, &mut chance);
            self.with(place, |process, _, out| process.on_read(shard, id, result, out));
        }
    }

    /// Starts a process on a host that has none.
    pub(super) fn start(&mut self, place: Place) {
        let machine = &self.machines[place];
        if machine.process.is_some() || machine.is_kept_down || self.ring.is_removed(place) {
            return;
        }
        let life = self.machines[place].life + 1;
        let seed = self.chance.at(Family::Process, place, self.now_us, life).random();
        let now = self.now(place);
        let birth = self.machines[place].birth(&self.scenario.options, seed);
        let machine = &mut self.machines[place];
        machine.life += 1;
        machine.started.0 = self.now_us;
        machine.disk.misreads = 0;
        let mut effects = Vec::new();
        machine.process = Some(Process::start(birth, now, &mut effects));
        let cause = self.trace.cause();
        self.note(place, "start", &[]);
        for effect in effects {
            self.carry_out(place, effect);
        }
        self.plan_wake(place);
        self.trace.resume(cause);
    }

    /// Kills a host's process. Each disk operation in flight completes or not, at random.
    pub(super) fn stop(&mut self, place: Place) {
        let machine = &mut self.machines[place];
        if machine.process.take().is_none() {
            return;
        }
        let life = machine.life;
        let cause = self.trace.cause();
        machine.turns = Shards::default();
        machine.wakes_at = None;
        machine.dials.clear();
        let in_flight = std::mem::take(&mut machine.in_flight);
        let links = std::mem::take(&mut machine.links);
        let mut chance = self.chance.at(Family::Disk, place, self.now_us, 4);
        for (_, op) in in_flight {
            if chance.random() {
                // No process is left to receive the result.
                let _ = self.perform(place, op, &mut chance);
            }
        }
        self.ledger.forget_memory(place);
        for (peer, link) in links {
            self.reset(peer, link.life, place, life);
        }
        self.note(place, "stop", &[]);
        self.hang_up(place, life);
        self.trace.resume(cause);
    }
}

/// Names an operation that durability depends on; `None` for other operations.
fn stores(op: &DiskOp) -> Option<&'static str> {
    match op {
        DiskOp::Write { .. } => Some("a write"),
        DiskOp::Sync { .. } => Some("a sync"),
        DiskOp::SyncDir => Some("the sync of its directory"),
        DiskOp::List
        | DiskOp::Create { .. }
        | DiskOp::Reserve { .. }
        | DiskOp::Read { .. }
        | DiskOp::Rename { .. }
        | DiskOp::Remove { .. }
        | DiskOp::Space => None,
    }
}
