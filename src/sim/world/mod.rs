//! The simulated world: a discrete-event loop in virtual time over hosts, network and clients.
//!
//! [`World`] runs the processes and routes each event to the part that owns it. The parts never
//! borrow the world: they get the [`Env`] and, where they need them, the [`Hosts`] and the
//! [`GroundTruth`]. This module does not judge the nodes' behaviour; the oracles do.

mod disk_events;
pub(crate) mod faults;
mod links;

use bytes::Bytes;
use peerage_core::cluster;
use peerage_core::marks;
use peerage_core::shard::SyncConfig;
use peerage_core::store::{DiskError, DiskOp, IoId, ReadId};
use peerage_core::time::Now;
use rand::RngExt as _;

use crate::clients::Clients;
use crate::clients::application::Driver;
use crate::clients::family::ClientFamily;
use crate::clients::io::{Connection, Io};
use crate::machines::process::{Effect, Shards};
use crate::machines::{Env, Family, Hosts, Process, SimEvent};
use crate::oracle::catch_up::{self, CatchUp};
use crate::oracle::cluster::ring_watch;
use crate::oracle::lock_lifetime::LockLifetimes;
use crate::oracle::repairs::on_repair;
use crate::oracle::write_observer::WriteObserver;
use crate::oracle::{GroundTruth, Layouts, Promises, durable_output, quorums, recovery, rollbacks};
use crate::scenario::faults::Fault;
use crate::scenario::{Place, Scenario};
use crate::trace::Lane;
use crate::trace::payload::{self, Details, Facts};
use disk_events::Disks;
use faults::{Aims, Operator, Planner};
use links::Links;

/// Maximum delay before a shard's turn; inputs that arrive meanwhile share that turn.
const TURN_US: u64 = 40;
/// Time limit for bootstrap, and for a healed cluster to serve again.
pub(crate) const SETTLING_US: u64 = 20_000_000;
/// Polling interval when waiting for a condition.
pub(crate) const POLL_US: u64 = 100_000;

/// A simulated cluster with its clients.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) scenario: Scenario,
    pub(crate) env: Env,
    pub(crate) hosts: Hosts,
    pub(crate) links: Links,
    /// The connections of all clients.
    pub(crate) connections: Vec<Connection>,
    pub(crate) clients: Clients,
    /// The application that drives the clients in place of the random workload.
    pub(crate) driver: Option<Driver>,
    pub(crate) operator: Operator,
    aims: Aims,
    pub(crate) truth: GroundTruth,
    pub(crate) puts: WriteObserver,
    /// The Paxos promises that acceptors have sent.
    pub(crate) promises: Promises,
    /// The layouts that nodes have agreed on.
    pub(crate) layouts: Layouts,
    /// The node that has just started, until it has caught up or something else happens.
    pub(crate) catch_up: Option<CatchUp>,
    lock_lifetimes: LockLifetimes,
    /// If set, the run stops as soon as this invariant is violated.
    pub(crate) wanted: Option<&'static str>,
    /// Number of violations already in the trace.
    violations_noted: usize,
    /// Reusable buffer for a process's effects.
    effects: Vec<Effect>,
}

impl World {
    /// A world with the clients that `make_clients` returns for the number of scripted ones.
    pub(crate) fn assemble(
        mut scenario: Scenario,
        keep_trace: bool,
        make_clients: fn(&Env, usize) -> Clients,
    ) -> Self {
        scenario.options.fit_to_mode();
        let mut env = Env::new(&scenario.options, keep_trace);
        env.options.list_local_clients(scenario.clients.len());
        for (delay_us, fault) in Planner::new(&scenario, &env.rng).first_starts() {
            env.schedule(delay_us, SimEvent::Fault(fault));
        }
        let clients = make_clients(&env, scenario.clients.len());
        Self {
            hosts: Hosts::new(&env.options),
            links: Links::new(env.options.nodes),
            connections: clients.json.iter().map(|_| Connection::default()).collect(),
            clients,
            driver: None,
            operator: Operator::default(),
            aims: Aims::new(),
            truth: GroundTruth::new(&env),
            puts: WriteObserver::default(),
            promises: Promises::default(),
            layouts: Layouts::default(),
            catch_up: None,
            lock_lifetimes: LockLifetimes::default(),
            wanted: None,
            violations_noted: 0,
            effects: Vec::new(),
            env,
            scenario,
        }
    }

    /// Processes all events that are due by `until_us`.
    pub(crate) fn run_until(&mut self, until_us: u64) {
        while !self.is_decided() {
            let Some(event) = self.env.next_event(until_us) else { break };
            if let Some(later_us) = self.postponed(&event) {
                self.env.schedule(later_us - self.env.now_us, event);
                continue;
            }
            self.truth.history.now_us = self.env.now_us;
            self.dispatch(event);
            self.end_undetectable_clone();
            self.lock_lifetimes.observe(&mut self.env, &mut self.truth, &self.hosts);
            self.note_violations();
        }
        self.env.trace.resume(None);
        self.env.now_us = until_us;
    }

    /// Runs until `holds` is true. Returns `false` if that takes longer than [`SETTLING_US`].
    pub(crate) fn wait(&mut self, holds: impl Fn(&Self) -> bool) -> bool {
        self.wait_long(SETTLING_US, holds)
    }

    pub(crate) fn wait_long(&mut self, longest_us: u64, holds: impl Fn(&Self) -> bool) -> bool {
        let end_us = self.env.now_us + longest_us;
        while self.env.now_us < end_us {
            if holds(self) {
                return true;
            }
            self.run_until(self.env.now_us + POLL_US);
            self.layouts.sample(&self.hosts, &mut self.truth);
        }
        holds(self)
    }

    /// Traces the violations found since the last call.
    pub(crate) fn note_violations(&mut self) {
        while let Some(violation) = self.truth.history.violations().get(self.violations_noted) {
            let (facts, text) = (Facts::Violation(self.violations_noted), violation.to_string());
            let keys = vec![violation.key.clone()];
            self.violations_noted += 1;
            let cause = self.env.trace.cause();
            self.env.keep(Lane::World, "violation", || Details { text, keys, facts });
            self.env.trace.resume(cause);
        }
    }

    /// Whether the invariant in `wanted` has been violated.
    fn is_decided(&self) -> bool {
        let broken = self.truth.history.violations();
        self.wanted.is_some_and(|wanted| broken.iter().any(|found| found.invariant == wanted))
    }

    /// The time to defer an event to, if its node is paused or its disk is stuck.
    fn postponed(&self, event: &SimEvent) -> Option<u64> {
        let place = match event {
            SimEvent::Disk { place, .. }
            | SimEvent::Read { place, .. }
            | SimEvent::Turn { place, .. }
            | SimEvent::Wake { place, .. }
            | SimEvent::Frame { place, .. }
            | SimEvent::Dial { place, .. }
            | SimEvent::Greeting { place, .. }
            | SimEvent::Reset { place, .. }
            | SimEvent::Stopping { place, .. }
            | SimEvent::ToNode { place, .. } => *place,
            SimEvent::ToClient { .. }
            | SimEvent::Tick
            | SimEvent::Client { .. }
            | SimEvent::Timeout { .. }
            | SimEvent::Fault(_)
            | SimEvent::Planned(_)
            | SimEvent::RealRepairSpeed
            | SimEvent::Ask(_) => return None,
        };
        let needs_disk = matches!(event, SimEvent::Disk { .. } | SimEvent::Read { .. });
        let stuck_until_us =
            if needs_disk { self.hosts[place].disk_faults.stuck_until_us } else { 0 };
        let until_us = self.hosts[place].paused_until_us.max(stuck_until_us);
        (until_us > self.env.now_us).then_some(until_us)
    }

    fn dispatch(&mut self, event: SimEvent) {
        match event {
            SimEvent::Disk { place, pid, id } => self.on_disk(place, pid, id),
            SimEvent::Read { place, pid, shard, id, op } => {
                self.on_read(place, pid, shard, id, op);
            }
            SimEvent::Turn { place, pid, shard } => self.on_turn(place, pid, shard),
            SimEvent::Wake { place, pid, due_us } => {
                // Ignore a timer that an earlier one has replaced.
                if self.hosts.is_alive(place, pid) && self.hosts[place].wakes_at == Some(due_us) {
                    self.hosts[place].wakes_at = None;
                    self.with(place, Process::on_wake);
                    let Self { catch_up, env, truth, hosts, .. } = self;
                    catch_up::check(catch_up, env, truth, hosts, place);
                }
            }
            // What a host sent as another node belongs to no link of the present one.
            SimEvent::Frame { from, pids: (from_pid, _), .. }
            | SimEvent::Greeting { from, from_pid, .. }
                if from_pid < self.hosts[from].first_pid => {}
            SimEvent::Frame { place, from, pids, bytes } => {
                self.on_frame(place, from, pids, bytes);
            }
            SimEvent::Dial { place, pid, addr } => {
                self.links.on_dial(&mut self.env, &self.hosts, (place, pid), addr);
            }
            SimEvent::Greeting { place, pid, from, from_pid, step } => {
                self.on_greeting(place, pid, from, from_pid, *step);
            }
            SimEvent::Reset { place, pid, from, from_pid, sent_us } => {
                let link = self.links.get(place, from);
                if link.is_some_and(|link| link.matches_reset(from_pid, sent_us))
                    && self.hosts.is_alive(place, pid)
                {
                    self.unlink(place, from);
                }
            }
            SimEvent::ToNode { place, pid, client, serial, bytes } => {
                if self.hosts.is_alive(place, pid) && self.connections[client].serial == serial {
                    self.env.note(place, "request", &bytes);
                    self.env.trace.explain(|| payload::heard(&bytes, client));
                    let value_bytes_max = self.connections[client].value_bytes_max;
                    self.with(place, |process, now, out| {
                        process.on_client(now, client, value_bytes_max, &bytes, out);
                    });
                }
            }
            SimEvent::ToClient { client, serial, place, pid, bytes } => {
                if self.connections[client].serial != serial {
                    return;
                }
                let lane = Lane::Client(client);
                self.env.trace.note(self.env.now_us, lane, "answer", &bytes, String::new);
                self.env.trace.explain(|| payload::answered(&bytes, client));
                if self.connections[client].peer == Some((place, pid)) {
                    self.with_clients(|clients, io| clients.json[client].on_answer(io, &bytes));
                }
            }
            SimEvent::Client { client } => self.with_clients(|all, io| all.on_wake(io, client)),
            SimEvent::Tick => self.with_clients(Clients::on_tick),
            SimEvent::Stopping { place, pid, stage } => self.on_stopping(place, pid, stage),
            SimEvent::Timeout { client, operation } => {
                self.with_clients(|clients, io| clients.json[client].on_timeout(io, operation));
            }
            SimEvent::Fault(fault) => _ = self.on_fault(fault),
            SimEvent::RealRepairSpeed => self.set_repair_speed(SyncConfig::default()),
            SimEvent::Planned(planned) => self.on_planned(planned),
            SimEvent::Ask(operation) => self.with_clients(|all, io| all.submit(io, *operation)),
        }
    }

    /// Calls `act` on the clients, with what they may borrow.
    pub(crate) fn with_clients<T>(
        &mut self,
        act: impl FnOnce(&mut Clients, &mut Io<'_>) -> T,
    ) -> T {
        let Self { clients, env, hosts, connections, truth, driver, .. } = self;
        act(clients, &mut Io { env, hosts, connections, truth, driver })
    }

    /// The same for one family of clients.
    pub(crate) fn with_family<F: ClientFamily, T>(
        &mut self,
        act: impl FnOnce(&mut F, &mut Io<'_>) -> T,
    ) -> T {
        self.with_clients(|clients, io| act(clients.family_mut(), io))
    }

    pub(crate) fn disks(&mut self) -> Disks<'_> {
        Disks { env: &mut self.env, hosts: &mut self.hosts, truth: &mut self.truth }
    }

    /// Passes an input to a node's control plane.
    pub(crate) fn control(&mut self, place: Place, input: cluster::Input) {
        self.with(place, |process, now, out| process.on_control(now, input, out));
    }

    /// Calls `act` on a node's process and applies the resulting effects.
    pub(crate) fn with(
        &mut self,
        place: Place,
        act: impl FnOnce(&mut Process, Now, &mut Vec<Effect>),
    ) {
        let now = self.hosts[place].now(self.env.now_us);
        self.truth.note_cluster_time(&self.hosts[place], place, self.env.now_us);
        let Some(process) = &mut self.hosts[place].process else { return };
        self.env.tally.events += 1;
        let mut effects = std::mem::take(&mut self.effects);
        let points = marks::during(|| act(process, now, &mut effects));
        self.hosts[place].disk.restored = process.restored();
        for point in points {
            self.on_point(place, point);
        }
        rollbacks::observe(&mut self.truth, &self.hosts, place, self.env.now_us);
        for effect in effects.drain(..) {
            if let Effect::Put(_, _, batch) = &effect {
                self.truth.history.rollbacks.on_put(place, batch, self.env.now_us);
            }
            // Drop the effects of a process that has stopped. Also hide a clone's state from the
            // oracles: its disk will be discarded, and the host's own restored.
            let host = &self.hosts[place];
            let is_heard = host.original.is_none() || !effect.is_report();
            if host.process.is_some() && is_heard {
                self.execute(place, effect);
            }
        }
        self.effects = effects;
        ring_watch::observe(&mut self.truth, &self.hosts, place);
        self.hosts.plan_wake(&mut self.env, place);
    }

    fn execute(&mut self, place: Place, effect: Effect) {
        let pid = self.hosts[place].pid;
        match effect {
            Effect::Disk(id, op) => {
                // The number of operations in flight distinguishes draws made at the same instant.
                let under_way = self.hosts[place].in_flight.len() as u64;
                let delay = self.disks().delay_us(place, under_way);
                self.hosts[place].in_flight.push((id, op));
                self.env.schedule(delay, SimEvent::Disk { place, pid, id });
            }
            Effect::Read(shard, read) => {
                let (offset, length) = (read.offset, read.length);
                let delay = self.disks().delay_us(place, offset);
                let op = DiskOp::Read { file: read.file, offset, length };
                self.env.schedule(delay, SimEvent::Read { place, pid, shard, id: read.id, op });
            }
            Effect::Send(to, bytes) => {
                self.links.send(&mut self.env, &self.hosts, place, to, bytes);
            }
            Effect::States(statement) => {
                durable_output::check_statement(&mut self.truth, &self.hosts, place, &statement);
            }
            Effect::Close(node) => self.close_link(place, node),
            Effect::Turn(shard) => self.plan_turn(place, shard),
            Effect::Answer(client, bytes)
                if self.with_clients(|clients, io| clients.receive_resp(io, client, &bytes)) => {}
            Effect::Answer(client, bytes) => self.answer(place, client, bytes),
            Effect::Dial(addrs) => self.links.set_dials(&mut self.env, (place, pid), addrs),
            Effect::Contact(contact) => {
                for family in self.clients.families() {
                    family.on_contact(place, contact, self.env.now_us);
                }
            }
            Effect::Put(shard, seq, batch) => {
                for family in self.clients.families() {
                    family.on_put(place, &batch.records, self.env.now_us);
                }
                let put = (place, pid, shard, seq);
                self.puts.on_put(&mut self.env, &self.hosts, &mut self.truth, put, &batch);
            }
            Effect::Durable(shard, seq) => {
                self.puts.on_durable(&mut self.env, &mut self.truth, (place, pid, shard, seq));
            }
            Effect::Recovered(damage, clocks) => {
                self.hosts[place].lost_unnamed = damage.unnamed;
                self.puts.on_recovered(&mut self.truth, (place, pid), &damage, &clocks);
                recovery::check_replay(&mut self.truth, &self.hosts, place, &damage, &clocks);
                self.truth.on_replayed(place);
                self.truth.ledger.on_named_losses(place, &damage.keys);
                if !damage.is_none() {
                    self.truth.on_loss_found(&self.hosts, place);
                    self.env.trace.note(self.env.now_us, Some(place), "damage", b"", || {
                        format!("{damage:?}")
                    });
                }
            }
            Effect::Repaired(key) => on_repair(&mut self.truth, place, &key),
            Effect::Broke(broken) => self.truth.on_broken(place, &broken),
            Effect::RolledBack => self.truth.on_loss_found(&self.hosts, place),
            Effect::Rebuilt(shard) => {
                quorums::on_rebuilt(&mut self.truth, &self.hosts, place, shard);
            }
            Effect::LostVote => self.promises.forget(place),
            Effect::Promised(decision, ballot) => self.promises.told(place, decision, ballot),
            Effect::Recalled(decision, ballot) => {
                if let Some(text) = self.promises.broken(place, decision, ballot) {
                    self.truth.violate("P1 Paxos promises survive a restart", text);
                }
            }
            Effect::Ended(why) => self.on_exit(place, why),
        }
    }

    /// Schedules a shard's next turn for when its core is free, unless one is scheduled.
    fn plan_turn(&mut self, place: Place, shard: u16) {
        let (host, now_us) = (&mut self.hosts[place], self.env.now_us);
        if host.turns.insert(shard) {
            let mut rng = self.env.rng_now(Family::Process, place, shard.into());
            let (until_us, factor) = host.slow;
            let factor = if until_us > now_us { factor } else { 1 };
            let free_us = host.process.as_ref().map_or(0, |it| it.busy_until_us(shard));
            let delay = free_us.saturating_sub(now_us) + rng.random_range(1..=TURN_US) * factor;
            self.env.schedule(delay, SimEvent::Turn { place, pid: host.pid, shard });
        }
    }

    fn on_turn(&mut self, place: Place, pid: u64, shard: u16) {
        if self.hosts.is_alive(place, pid) {
            self.hosts[place].turns.remove(shard);
            self.env.note(place, "turn", &shard.to_le_bytes());
            let costs = self.env.costs();
            self.with(place, |process, now, out| process.on_turn(now, shard, costs, out));
        }
    }

    /// Sends a reply to a newline-JSON client.
    pub(crate) fn answer(&mut self, place: Place, client: usize, bytes: Bytes) {
        let (pid, delay) = (self.hosts[place].pid, self.env.wire_us(client));
        let serial = self.connections[client].serial;
        let time = self.hosts[place].cluster_time(self.env.now_us);
        self.connections[client].reply_ms = time.map_or(0, |time| time.earliest_ms);
        self.env.keep(Lane::Node(place), "reply", || payload::answered(&bytes, client));
        self.env.schedule(delay, SimEvent::ToClient { client, serial, place, pid, bytes });
    }

    /// A process stopped itself. Unless its node was removed, the supervisor restarts it.
    fn on_exit(&mut self, place: Place, why: String) {
        self.env.trace.note(self.env.now_us, Some(place), "ended", why.as_bytes(), || why.clone());
        recovery::check_exit(&mut self.truth, &self.hosts, place, &why);
        if self.on_removal(place, &why) || self.on_corrupt_promises(place, &why) {
            return;
        }
        self.hosts[place].ended = Some(why);
        self.env.tally.ended += 1;
        self.stop(place);
        let delay = self.hosts[place].restart_us(self.env.now_us);
        self.env.schedule(delay, SimEvent::Fault(Fault::Start(place)));
    }

    fn on_disk(&mut self, place: Place, pid: u64, id: IoId) {
        if !self.hosts.is_alive(place, pid) {
            return;
        }
        let mut rng = self.env.rng_now(Family::Disk, place, 2);
        let in_flight = &mut self.hosts[place].in_flight;
        let index = in_flight.iter().position(|(other, _)| *other == id);
        let Some((_, op)) = index.map(|index| in_flight.remove(index)) else { return };
        let stores = stores(&op);
        let result = self.disks().perform(place, op, &mut rng);
        self.env.note(place, "disk", &id.0.to_le_bytes());
        if let Err(error) = &result {
            self.env.keep(Lane::Node(place), "disk error", || Details::text(format!("{error:?}")));
        }
        let failed = stores.filter(|_| matches!(result, Err(DiskError::Failed(_))));
        self.with(place, |process, now, out| process.on_disk(now, id, result, out));
        if let Some(what) = failed.filter(|_| self.hosts.is_alive(place, pid)) {
            recovery::report_survivor(&mut self.truth, place, what);
        }
    }

    pub(crate) fn on_read(&mut self, place: Place, pid: u64, shard: u16, id: ReadId, op: DiskOp) {
        if self.hosts.is_alive(place, pid) {
            let mut rng = self.env.rng_now(Family::Disk, place, 3);
            let result = self.disks().perform(place, op, &mut rng);
            self.with(place, |process, _, out| process.on_read(shard, id, result, out));
        }
    }

    /// Starts a process on a host that has none.
    pub(crate) fn start(&mut self, place: Place) {
        let host = &self.hosts[place];
        if host.process.is_some() || host.is_kept_down || self.operator.is_removed(place) {
            return;
        }
        let pid = self.hosts[place].pid + 1;
        let seed = self.env.rng_now(Family::Process, place, pid).random();
        let now = self.hosts[place].now(self.env.now_us);
        let setup = self.hosts[place].setup(&self.env.options, seed);
        let host = &mut self.hosts[place];
        host.pid += 1;
        host.started.0 = self.env.now_us;
        host.disk.misreads = 0;
        let mut effects = Vec::new();
        host.process = Some(Process::start(setup, now, &mut effects));
        let cause = self.env.trace.cause();
        self.env.note(place, "start", &[]);
        for effect in effects {
            self.execute(place, effect);
        }
        self.hosts.plan_wake(&mut self.env, place);
        self.env.trace.resume(cause);
    }

    /// Kills a host's process. Each disk operation in flight completes or not, at random.
    pub(crate) fn stop(&mut self, place: Place) {
        let host = &mut self.hosts[place];
        if host.process.take().is_none() {
            return;
        }
        self.truth.note_cluster_time(host, place, self.env.now_us);
        let pid = host.pid;
        let cause = self.env.trace.cause();
        host.turns = Shards::default();
        host.wakes_at = None;

        let in_flight = std::mem::take(&mut host.in_flight);

        let mut rng = self.env.rng_now(Family::Disk, place, 4);
        for (_, op) in in_flight {
            if rng.random() {
                // No process is left to receive the result.
                let _ = self.disks().perform(place, op, &mut rng);
            }
        }
        self.catch_up = None;
        self.truth.ledger.forget_memory(place);
        self.links.close_all(&mut self.env, (place, pid));
        self.env.note(place, "stop", &[]);
        self.with_clients(|clients, io| clients.on_process_end(io, (place, pid)));
        self.env.trace.resume(cause);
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
