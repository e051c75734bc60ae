//! One process incarnation of a simulated node: the production components, driven as in production.
//!
//! Anything that a thread, socket or file would do becomes an [`Effect`], which the world performs
//! at a time of its choice. Every hop goes through the production codecs.

mod index;
mod limits;
mod parts;
pub(crate) mod pending_calls;
pub(crate) mod rounds;
mod subscriptions;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::{Bytes, BytesMut};
use peerage_core::causality::{NodeId, PartitionClock};
use peerage_core::cluster::message::CODE_STARTING;
use peerage_core::cluster::ring::Command;
use peerage_core::cluster::{
    self, Ballot, Cluster, ClusterCheck, Hello, RollbackStatus, Settings, View, WalPosition,
};
use peerage_core::config::Config;
use peerage_core::hash::{Key, PartitionId, Token};
use peerage_core::invariants::{Broken, Findings};
use peerage_core::limits::CHANGE_TIMEOUT_MS;
use peerage_core::shard::message::Route;
use peerage_core::shard::{
    Batch, Direct, HintBytes, Input, Message, Record, Seq, Shard, ShardConfig, ShardId,
    ShardStatus, SyncConfig, Ticket,
};
use peerage_core::store::{
    Corruption, DiskDone, DiskError, DiskOp, Event, IoId, ReadId, ReadRequest, WalConfig,
};
use peerage_core::time::{Mono, Now};
use peerage_core::turn::{HeldBack, Turn, Worker, WorkerCheck};
use peerage_core::wire::peer::{self, Frame, Greeting, Link};
use peerage_core::wire::{
    Admitted, Connection, ControlAnswer, ControlRequest, Facts, Gauges, Overdrafts, Permit,
    Pipeline, RequestSlot, Throttle,
};

use super::cpu;
use super::log_driver::LogDriver;
use crate::scenario::Place;
use crate::scenario::hardware::Costs;
use index::IndexHost;
use pending_calls::{PendingCalls, Statement};
use rounds::{Contact, KnownRounds};

/// Buffer size for a handshake message; a dialler builds several per second.
const GREETING_BYTES: usize = 512;
/// Why a process ends whose newest control record of a slot is corrupt.
pub(crate) const CORRUPT_PROMISES: &str = "what this node promised its cluster is damaged";

/// The startup configuration of a process.
#[derive(Clone, Debug)]
pub(crate) struct Setup {
    pub(crate) restored: Option<cluster::Restored>,
    pub(crate) settings: Settings,
    pub(crate) log: WalConfig,
    pub(crate) shards: u16,
    pub(crate) seed: u64,
    pub(crate) sync: SyncConfig,
    /// The size of the pages of collections, if it is not the usual one.
    pub(crate) page_bytes: Option<usize>,
    pub(crate) evictable_keys_max: Option<u64>,
    /// The size of the journal of the change feed, if it is not the usual one.
    pub(crate) journal_bytes: Option<usize>,
    /// The pause of the content check, if that is enabled.
    pub(crate) content_check_ms: Option<u64>,
    pub(crate) has_keyspace_events: bool,
    pub(crate) config: Config,
    pub(crate) options: cluster::Options,
}

/// An action that a process requests from the world, or a report to the oracles.
#[derive(Debug)]
pub(crate) enum Effect {
    /// A disk operation of the log.
    Disk(IoId, DiskOp),
    /// A disk read of an uncached record, for a shard.
    Read(u16, ReadRequest),
    /// A claim that the next frame makes about this node, for the durability oracle.
    States(Box<Statement>),
    /// Close the link to another node, which has been silent for too long.
    Close(NodeId),
    /// A frame for another node.
    Send(NodeId, Bytes),
    /// A shard has inputs.
    Turn(u16),
    /// Bytes for a client.
    Answer(usize, Bytes),
    /// The addresses to keep links to changed.
    Dial(BTreeSet<String>),
    /// A shard's turn sent or handled a message of a round. It precedes the puts of that turn.
    Contact(Contact),
    /// A shard put records.
    Put(u16, Seq, Batch),
    /// Every put of a shard up to here is durable.
    Durable(u16, Seq),
    /// Recovery found this corruption and these clocks.
    Recovered(Box<Corruption>, BTreeMap<PartitionId, PartitionClock>),
    /// Peers told the node that its disk was rolled back, so its clocks are void.
    RolledBack,
    /// The content check has repaired a key.
    Repaired(Key),
    /// A shard has rebuilt what the disk had lost.
    Rebuilt(u16),
    /// The control plane sent a Paxos promise: the instance and the ballot.
    Promised(u64, Ballot),
    /// The promise that the control plane recovered, and will vote by.
    Recalled(u64, Ballot),
    /// Corruption has made the control plane give up its promises, and ask its peers for theirs.
    LostVote,
    /// The process stops with this fatal error.
    Ended(String),
    /// A check of the node's own state has failed.
    Broke(Broken),
}

impl Effect {
    /// Runs a check of the node's own state, and reports what it finds.
    pub(crate) fn report(out: &mut Vec<Self>, check: impl FnOnce(&mut Findings)) {
        let mut findings = Findings::default();
        check(&mut findings);
        if !findings.broken.is_empty() {
            out.extend(findings.broken.into_iter().map(Self::Broke));
        }
    }
}

/// A bit set of a node's shards, of which there are at most 64.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Shards(u64);

/// One process incarnation of a node.
#[derive(Debug)]
pub(crate) struct Process {
    log: LogDriver,
    setup: Setup,
    running: Option<Running>,
    /// Reusable buffer for a turn's output.
    turn: Turn,
    pub(crate) is_stopping: bool,
    is_memory_full: bool,
}

/// The state that exists once the log is recovered.
#[derive(Debug)]
struct Running {
    cluster: Cluster,
    check: ClusterCheck,
    /// The control plane's next deadline.
    control_due: Option<Mono>,
    output: cluster::Output,
    held: HeldBack<(NodeId, cluster::Message)>,
    /// Reusable buffer for the messages that may be sent now.
    ready: Vec<(NodeId, cluster::Message)>,
    control_durable: Seq,
    lanes: Vec<Lane>,
    overdrafts: Overdrafts,
    index: IndexHost,
    view: Option<Arc<View>>,
    me: NodeId,
    connections: BTreeMap<usize, ClientConnection>,
    parts: parts::Parts,
    /// Reusable buffer for encoding a frame or replies.
    frame: BytesMut,
    /// Number of the next call. It is shared by all connections, so that a late reply for a closed
    /// connection cannot match a call of the next one.
    next_call: u64,
    questions: PendingCalls,
    rounds: KnownRounds,
    write_seq: AtomicU64,
    gauges: Gauges,
    started_unix_ms: u64,
}

/// One shard and its queued inputs.
#[derive(Debug)]
struct Lane {
    worker: Worker,
    check: WorkerCheck,
    /// Admits the requests of the shard's connections.
    throttle: Throttle,
    /// The permits of the requests in flight, by ticket.
    permits: BTreeMap<u64, Permit>,
    confirmations: subscriptions::Confirmations,
    inbox: VecDeque<Input>,
    /// When its core has finished the last turn.
    busy_until_us: u64,
    /// Reusable buffer for the inputs of one turn.
    taken: VecDeque<Input>,
    durable: Seq,
    /// The shard's next deadline; only a turn changes it.
    due: Option<Mono>,
}

/// The connection of one client.
#[derive(Debug)]
struct ClientConnection {
    connection: Connection,
    buffer: BytesMut,
    pipeline: Pipeline,
}

impl Shards {
    /// Adds a shard, and returns whether it was absent.
    pub(crate) fn insert(&mut self, shard: u16) -> bool {
        let is_new = !self.contains(shard);
        self.0 |= 1 << shard;
        is_new
    }

    pub(crate) fn remove(&mut self, shard: u16) {
        self.0 &= !(1 << shard);
    }

    fn contains(self, shard: u16) -> bool {
        self.0 & 1 << shard != 0
    }
}

impl Process {
    /// The number of hints that the node holds.
    pub(crate) fn hints(&self) -> u64 {
        let lanes = self.running.iter().flat_map(|running| &running.lanes);
        lanes.flat_map(|lane| lane.worker.hints()).map(|(_, held)| held.hints).sum()
    }

    /// The blocked clients that wait for a wake-up.
    pub(crate) fn sleeping_clients(&self) -> usize {
        let lanes = self.running.iter().flat_map(|running| &running.lanes);
        lanes.map(|lane| lane.worker.sleeping_clients()).sum()
    }

    /// Starts a process, which begins by recovering its log.
    pub(crate) fn start(setup: Setup, now: Now, out: &mut Vec<Effect>) -> Self {
        let log = LogDriver::new(setup.log.clone());
        let mut process = Self {
            log,
            setup,
            running: None,
            turn: Turn::default(),
            is_stopping: false,
            is_memory_full: false,
        };
        process.drive(now, out);
        process
    }

    /// Handles the completion of a disk operation of the log.
    pub(crate) fn on_disk(
        &mut self,
        now: Now,
        id: IoId,
        result: Result<DiskDone, DiskError>,
        out: &mut Vec<Effect>,
    ) {
        self.log.on_io(now, id, result);
        self.drive(now, out);
    }

    /// Handles the completed read of an uncached record.
    pub(crate) fn on_read(
        &mut self,
        shard: u16,
        id: ReadId,
        result: Result<DiskDone, DiskError>,
        out: &mut Vec<Effect>,
    ) {
        let Some(running) = &mut self.running else { return };
        running.lanes[usize::from(shard)].worker.on_read(id, result);
        out.push(Effect::Turn(shard));
    }

    /// Handles a timer.
    pub(crate) fn on_wake(&mut self, now: Now, out: &mut Vec<Effect>) {
        if let Some(running) = &mut self.running {
            if running.control_due.is_some_and(|deadline| deadline <= now.mono) {
                running.control(now, cluster::Input::Tick, &mut self.log, out);
            }
            for message in running.index.on_wake(now.mono) {
                running.deliver(running.me, message, out);
            }
            for (shard, lane) in (0..).zip(&running.lanes) {
                if [lane.due, lane.throttle.deadline()].iter().flatten().any(|it| *it <= now.mono) {
                    out.push(Effect::Turn(shard));
                }
            }
        }
        self.drive(now, out);
    }

    /// The process's next deadline. Shards in `turns` already have a turn scheduled and are
    /// ignored.
    pub(crate) fn deadline(&self, turns: Shards) -> Option<Mono> {
        // This runs after every event, so compare plain numbers rather than options.
        const NEVER: Mono = Mono(u64::MAX);
        let mut due = self.log.deadline().unwrap_or(NEVER);
        if let Some(running) = &self.running {
            due = due.min(running.control_due.unwrap_or(NEVER));
            due = due.min(running.index.deadline().unwrap_or(NEVER));
            for (shard, lane) in (0..).zip(&running.lanes) {
                if !turns.contains(shard) {
                    due = due.min(lane.due.unwrap_or(NEVER));
                    due = due.min(lane.throttle.deadline().unwrap_or(NEVER));
                }
            }
        }
        (due < NEVER).then_some(due)
    }

    /// When a shard can begin its next turn.
    pub(crate) fn busy_until_us(&self, shard: u16) -> u64 {
        self.running.as_ref().map_or(0, |it| it.lanes[usize::from(shard)].busy_until_us)
    }

    /// One turn of a shard.
    pub(crate) fn on_turn(&mut self, now: Now, shard: u16, costs: Costs, out: &mut Vec<Effect>) {
        let Some(running) = &mut self.running else { return };
        running.run_parts(now, shard, &self.setup, out);
        let lane = &mut running.lanes[usize::from(shard)];
        let turn = &mut self.turn;
        let taken = lane.inbox.iter().take(cpu::inputs_max(costs));
        out.extend(taken.flat_map(Contact::handled).map(Effect::Contact));
        let (inputs, earlier) = (lane.turn(now, cpu::inputs_max(costs), turn), out.len());
        out.extend(turn.messages.iter().flat_map(|it| Contact::sent(&it.1)).map(Effect::Contact));
        running.index.push(now.mono, lane.worker.take_index_jobs());
        let definitions = lane.worker.take_index_changes();
        Effect::report(out, |findings| lane.check.run(&lane.worker, findings));
        out.extend(lane.worker.take_observed().map(|(seq, batch)| Effect::Put(shard, seq, batch)));
        out.extend(lane.worker.shard_mut().take_repaired_keys().into_iter().map(Effect::Repaired));
        if !lane.inbox.is_empty() || lane.worker.has_work() {
            out.push(Effect::Turn(shard));
        }
        if let Some(batch) = turn.batch.take() {
            self.log.hand(ShardId(shard), batch);
        }
        out.extend(turn.reads.drain(..).map(|read| Effect::Read(shard, read)));
        running.send(&mut turn.messages, out);
        running.deliver_published(shard, out);
        for (ticket, reply) in turn.replies.drain(..) {
            running.on_reply(now, ticket, reply, &self.setup, out);
        }
        while let Some(sender) = running.next_turn(ShardId(shard), now) {
            let client = usize::try_from(sender).expect("a sender is a client");
            running.serve(now, client, &self.setup, out);
        }
        running.lanes[usize::from(shard)].busy_until_us =
            now.mono.0 + cpu::turn_us(costs, inputs, &out[earlier..]);
        if !turn.digests.is_empty() {
            let input = cluster::Input::Digests(std::mem::take(&mut turn.digests));
            running.control(now, input, &mut self.log, out);
        }
        if let Some(report) = running.lanes[usize::from(shard)].worker.take_report() {
            running.cluster.on_shard_report(report);
            running.control(now, cluster::Input::Tick, &mut self.log, out);
        }
        for since in turn.rebuilt.drain(..) {
            out.push(Effect::Rebuilt(shard));
            let input = cluster::Input::Rebuilt { shard, since };
            running.control(now, input, &mut self.log, out);
        }
        for (definition, left_ms) in definitions {
            running.cluster.define(definition, now.mono.plus_ms(u64::from(left_ms)));
            running.control(now, cluster::Input::Tick, &mut self.log, out);
        }
        for (change, left_ms) in turn.changes.drain(..) {
            let input = cluster::Input::Change { change, left_ms };
            running.control(now, input, &mut self.log, out);
        }
        self.drive(now, out);
    }

    /// The node's handshake frame.
    pub(crate) fn greeting(&self) -> Option<Bytes> {
        let cluster = &self.running.as_ref()?.cluster;
        let hello = cluster.may_send_hello().then(|| cluster.hello())?;
        let room = &mut BytesMut::with_capacity(GREETING_BYTES);
        Some(encode(&Frame::Hello(Greeting::new(Link::Control, hello)), room))
    }

    /// Accepts a peer's handshake, or returns the reason for refusing it.
    pub(crate) fn admit(
        &mut self,
        now: Now,
        hello: &Hello,
        dialed: Option<String>,
        out: &mut Vec<Effect>,
    ) -> Result<(), cluster::Refusal> {
        let Some(running) = &mut self.running else {
            let text = String::from("the node is still reading its log");
            return Err(cluster::Refusal { code: String::from(CODE_STARTING), text });
        };
        let admitted = running.cluster.admit(hello);
        if admitted.is_err() {
            let input = cluster::Input::NotAdmitted { hello: hello.clone(), dialed };
            running.control(now, input, &mut self.log, out);
            self.drive(now, out);
        }
        admitted
    }

    /// Passes an input, such as a link change, to the control plane.
    pub(crate) fn on_control(&mut self, now: Now, input: cluster::Input, out: &mut Vec<Effect>) {
        if let Some(running) = &mut self.running {
            running.control(now, input, &mut self.log, out);
            self.drive(now, out);
        }
    }

    /// Passes an operator's command to the control plane.
    pub(crate) fn on_command(&mut self, now: Now, command: Command, out: &mut Vec<Effect>) {
        if let Some(running) = &mut self.running {
            running.cluster.take_outcomes();
            running.cluster.submit(0, command, CHANGE_TIMEOUT_MS);
            self.on_control(now, cluster::Input::Tick, out);
        }
    }

    /// What a command would do; `None` if it would be refused.
    pub(crate) fn plan(&self, command: &Command) -> Option<cluster::ring::Plan> {
        self.running.as_ref()?.cluster.plan(command).ok()
    }

    /// Whether a command has no outcome yet.
    pub(crate) fn has_commands(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.cluster.has_commands())
    }

    /// Whether this node has taken part in a ballot for a layout that it does not know yet.
    pub(crate) fn has_open_ballot(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.cluster.has_open_ballot())
    }

    pub(crate) fn ring_status(&self) -> Option<cluster::ring::Status> {
        self.running.as_ref()?.cluster.ring_status()
    }

    /// Reviews the shards and updates the gauges for a health check. The deadline may move.
    pub(crate) fn review(&mut self, now: Now) -> Vec<ShardStatus> {
        let Some(running) = &mut self.running else { return Vec::new() };
        if let Some(report) = running.cluster.take_clock_report() {
            running.gauges.set_clocks(report);
        }
        running.gauges.set_replication(running.lanes[0].worker.shard().replication().cloned());
        let review = |lane: &mut Lane| {
            let status = lane.worker.review(now);
            lane.due = lane.worker.deadline();
            status
        };
        running.lanes.iter_mut().map(review).collect()
    }

    /// The primary that this node follows.
    pub(crate) fn primary(&self) -> Option<NodeId> {
        self.running.as_ref()?.lanes[0].worker.shard().replication()?.primary
    }

    pub(crate) fn gauges(&self) -> Option<&Gauges> {
        Some(&self.running.as_ref()?.gauges)
    }

    /// The sum of the ring epochs of all shards.
    pub(crate) fn ring_epochs(&self) -> u64 {
        let lanes = self.running.iter().flat_map(|running| &running.lanes);
        lanes.map(|lane| u64::from(lane.worker.shard().ring_epoch())).sum()
    }

    /// The lowest ring epoch of any shard.
    pub(crate) fn oldest_ring_epoch(&self) -> u32 {
        let lanes = self.running.iter().flat_map(|running| &running.lanes);
        lanes.map(|lane| lane.worker.shard().ring_epoch()).min().unwrap_or(0)
    }

    /// Whether a quorum read of a key would wait for the fate of a vote.
    pub(crate) fn is_in_doubt(&self, id: PartitionId, token: Token) -> bool {
        let mut lanes = self.running.iter().flat_map(|running| &running.lanes);
        lanes.any(|lane| lane.worker.shard().is_in_doubt(id, token))
    }

    pub(crate) fn known_rounds(&self) -> Option<&KnownRounds> {
        Some(&self.running.as_ref()?.rounds)
    }

    /// The ring epoch and the clock of a replica that would answer a read.
    pub(crate) fn ready_replica(&self, id: PartitionId) -> Option<(u32, &PartitionClock)> {
        let lanes = &self.running.as_ref()?.lanes;
        let shard = lanes[usize::from(id.0) % lanes.len()].worker.shard();
        Some((shard.ring_epoch(), shard.ready_clock(id)?))
    }

    pub(crate) fn running_shards(&self) -> impl Iterator<Item = &Shard> {
        self.running.iter().flat_map(|running| &running.lanes).map(|lane| lane.worker.shard())
    }

    /// Handles bytes from a peer. Returns `false` if they are no valid frame, which closes the
    /// link.
    pub(crate) fn on_frame(
        &mut self,
        now: Now,
        from: NodeId,
        bytes: Bytes,
        out: &mut Vec<Effect>,
    ) -> bool {
        let Some(running) = &mut self.running else { return true };
        let mut buffer = BytesMut::from(bytes);
        let Ok(bundle) = peer::take_bundle(&mut buffer) else { return false };
        if let Some(mut messages) = bundle {
            return messages.all(|message| running.deliver(from, message, out));
        }
        match peer::decode(&mut buffer) {
            Ok(Some(Frame::Cluster(message))) => {
                running.control(now, cluster::Input::Peer { from, message }, &mut self.log, out);
                self.drive(now, out);
                true
            }
            Ok(Some(Frame::Shard(message))) => running.deliver(from, message, out),
            Ok(Some(Frame::Hello(_) | Frame::HelloAck(_) | Frame::Refusal(_)) | None) | Err(_) => {
                false
            }
        }
    }

    /// Handles bytes from a client. Replies follow as effects, in order.
    pub(crate) fn on_client(
        &mut self,
        now: Now,
        client: usize,
        value_bytes_max: Option<usize>,
        bytes: &[u8],
        out: &mut Vec<Effect>,
    ) {
        let value_bytes_max = value_bytes_max.unwrap_or(self.setup.config.value_bytes_max);
        let Some(running) = self.running.as_mut().filter(|it| it.view.is_some()) else { return };
        let conn = running.connections.entry(client).or_insert_with(|| ClientConnection {
            connection: Connection::new(value_bytes_max),
            buffer: BytesMut::new(),
            pipeline: Pipeline::new(running.next_call),
        });
        conn.buffer.extend_from_slice(bytes);
        running.serve(now, client, &self.setup, out);
    }

    /// Handles a client disconnect.
    pub(crate) fn on_hangup(&mut self, client: usize) {
        if let Some(running) = &mut self.running {
            running.connections.remove(&client);
            running.parts.forget(client);
            running.lane_of(client).throttle.forget(client as u64);
            running.end_subscriptions(client);
        }
    }

    /// Begins a graceful stop.
    pub(crate) fn begin_stop(&mut self, out: &mut Vec<Effect>) {
        self.is_stopping = true;
        self.with_workers(out, Worker::begin_stop);
    }

    /// Whether a stopping process has handed everything over.
    pub(crate) fn is_ready_to_stop(&self) -> bool {
        self.running.iter().flat_map(|it| &it.lanes).all(|lane| lane.worker.is_ready_to_stop())
    }

    /// Takes the memory budget of a running process away, or gives it back.
    pub(crate) fn set_memory_full(&mut self, is_full: bool, out: &mut Vec<Effect>) {
        self.is_memory_full = is_full;
        self.with_workers(out, |worker| {
            worker.set_memory_budget(if is_full { 0 } else { usize::MAX });
        });
    }

    /// Silently replaces a record, and gives the content check of its shard another pause.
    pub(crate) fn tamper(&mut self, record: Record, pause_ms: u64, out: &mut Vec<Effect>) {
        let Some(running) = &mut self.running else { return };
        let shard = record.partition.0 % self.setup.shards;
        let worker = &mut running.lanes[usize::from(shard)].worker;
        worker.tamper(record);
        worker.shard_mut().set_content_check_pause_ms(Some(pause_ms));
        out.push(Effect::Turn(shard));
    }

    pub(crate) fn stop_content_checks(&mut self, out: &mut Vec<Effect>) {
        self.with_workers(out, |worker| worker.shard_mut().set_content_check_pause_ms(None));
    }

    /// Whether the process is stopping or out of memory.
    pub(crate) fn is_impaired(&self) -> bool {
        self.is_stopping || self.is_memory_full
    }

    fn with_workers(&mut self, out: &mut Vec<Effect>, act: impl Fn(&mut Worker)) {
        for (shard, lane) in (0..).zip(self.running.iter_mut().flat_map(|it| &mut it.lanes)) {
            act(&mut lane.worker);
            out.push(Effect::Turn(shard));
        }
    }

    /// Whether the log has reported this process's epoch, its first record, as durable.
    pub(crate) fn is_epoch_durable(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.control_durable > Seq(0))
    }

    /// The largest extent of `node`'s disk that this node has durably recorded.
    pub(crate) fn remembers(&self, node: NodeId) -> WalPosition {
        self.running
            .as_ref()
            .map_or_else(WalPosition::default, |it| it.cluster.peer_wal_position(node))
    }

    /// The mark that the data directory must have now.
    pub(crate) fn restored(&self) -> Option<cluster::Restored> {
        self.running.as_ref().map_or(self.setup.restored, |it| it.cluster.restored())
    }

    /// The extent of this node's disk: how much it holds.
    pub(crate) fn extent(&self) -> WalPosition {
        self.running.as_ref().map_or_else(WalPosition::default, |it| it.cluster.wal_position())
    }

    #[cfg(test)]
    pub(crate) fn shards(&self) -> usize {
        usize::from(self.setup.shards)
    }

    /// The cluster as this node sees it.
    pub(crate) fn view(&self) -> Option<&Arc<View>> {
        self.running.as_ref()?.view.as_ref()
    }

    /// Pumps the log and handles its events until it has no more.
    fn drive(&mut self, now: Now, out: &mut Vec<Effect>) {
        loop {
            let events = self.log.pump(now, out);
            if events.is_empty() {
                return;
            }
            for event in events {
                let is_start = matches!(event, Event::Recovered(_));
                self.on_event(now, event, out);
                // A process that refuses to start has ended, whatever else its log reports.
                if is_start && self.running.is_none() {
                    return;
                }
            }
        }
    }

    fn on_event(&mut self, now: Now, event: Event, out: &mut Vec<Effect>) {
        match event {
            Event::Recovered(found) => self.run(now, *found, out),
            Event::Note { shard, note } => {
                let running = self.running.as_mut().expect("notes follow the recovery");
                let lane = &mut running.lanes[usize::from(shard.0)];
                lane.worker.on_notification(note);
                if lane.worker.durable() > lane.durable {
                    lane.durable = lane.worker.durable();
                    out.push(Effect::Durable(shard.0, lane.durable));
                }
                out.push(Effect::Turn(shard.0));
            }
            Event::ControlDurable { upto } => {
                let running = self.running.as_mut().expect("records follow the recovery");
                running.on_control_durable(now, upto, &mut self.log, out);
            }
            Event::Stored { lsn } => {
                let running = self.running.as_mut().expect("records follow the recovery");
                running.control(now, cluster::Input::Stored { records: lsn }, &mut self.log, out);
            }
            Event::Notice(_) => {}
            Event::Fatal(error) => out.push(Effect::Ended(error.to_string())),
        }
    }

    fn run(&mut self, now: Now, found: peerage_core::store::Recovered, out: &mut Vec<Effect>) {
        let setup = &self.setup;
        if !found.damage.slots.is_empty() {
            let text = format!("{CORRUPT_PROMISES}: {:?}", found.damage);
            return out.push(Effect::Ended(text));
        }
        let rebuilding = found.damage.unnamed || !found.damage.partitions.is_empty();
        let settings = Settings { shards: setup.shards, ..setup.settings.clone() };
        let mut cluster = match Cluster::new(settings, &found.control, found.lsn, now) {
            Ok(cluster) => cluster.with_options(setup.options.clone()),
            Err(refusal) => return out.push(Effect::Ended(refusal.to_string())),
        };
        cluster.set_restored(setup.restored);
        if found.damage.unnamed
            && let Err(refusal) = cluster.on_unnamed_loss(found.damage.fingerprint())
        {
            return out.push(Effect::Ended(refusal.to_string()));
        }
        let (decision, ballot) = cluster.promised();
        let has_lost_vote = found.damage.unnamed && cluster.has_lost_vote();
        out.push(if has_lost_vote { Effect::LostVote } else { Effect::Recalled(decision, ballot) });
        let clocks = found.shards.iter().flat_map(|shard| shard.clocks.clone()).collect();
        let lanes = (0..).zip(found.shards).map(|(shard, recovered)| {
            let config = ShardConfig {
                shard: ShardId(shard),
                shards: setup.shards,
                seed: setup.seed ^ u64::from(shard),
                sync: setup.sync,
                recovered: peerage_core::shard::Recovered {
                    clocks: recovered.clocks,
                    rebuilding,
                    hlc: found.hlc,
                    stamps: recovered.stamps,
                    expiring: recovered.expiring,
                    refused: recovered.refused,
                    is_complete: recovered.is_complete,
                },
                hint_bytes: HintBytes(setup.config.hint_bytes_max),
            };
            let mut shard = Shard::new(config);
            shard.set_loss_fingerprint(found.damage.fingerprint());
            configure(&mut shard, setup);
            Lane::new(Worker::new(shard, recovered.store).observed(), setup.log.shards.into())
        });
        let mut running = Running {
            cluster,
            check: ClusterCheck::default(),
            control_due: None,
            overdrafts: Overdrafts::default(),
            output: cluster::Output::default(),
            held: HeldBack::default(),
            ready: Vec::new(),
            control_durable: Seq(0),
            lanes: lanes.collect(),
            index: IndexHost::new(setup.seed),
            view: None,
            me: setup.settings.node(),
            connections: BTreeMap::new(),
            parts: parts::Parts::default(),
            frame: BytesMut::new(),
            next_call: 0,
            questions: PendingCalls::default(),
            rounds: KnownRounds::default(),
            write_seq: Facts::first_write_seq(now.unix_ms),
            gauges: Gauges::default(),
            started_unix_ms: now.unix_ms,
        };
        out.push(Effect::Recovered(Box::new(found.damage), clocks));
        running.control(now, cluster::Input::Tick, &mut self.log, out);
        self.running = Some(running);
    }
}

fn configure(shard: &mut Shard, setup: &Setup) {
    shard.set_restored(setup.restored.is_some());
    shard.set_segment_bytes(setup.log.segment_bytes);
    shard.set_page_bytes(setup.page_bytes);
    if setup.has_keyspace_events {
        shard.set_keyspace_events("KEA".parse().expect("these letters are valid"));
    }
    shard.set_content_check_pause_ms(setup.content_check_ms);
    shard.set_journal_bytes(setup.journal_bytes);
    shard.set_evictable_keys_max(setup.evictable_keys_max);
}

impl Lane {
    fn new(worker: Worker, shards: usize) -> Self {
        let due = worker.deadline();
        let (inbox, taken) = (VecDeque::new(), VecDeque::new());
        let (throttle, permits) = (Throttle::new(shards), BTreeMap::new());
        Self {
            worker,
            check: WorkerCheck::default(),
            throttle,
            permits,
            confirmations: subscriptions::Confirmations::default(),
            inbox,
            busy_until_us: 0,
            taken,
            durable: Seq(0),
            due,
        }
    }

    /// Runs one turn with up to `inputs_max` inputs, and returns their number. The rest wait.
    fn turn(&mut self, now: Now, inputs_max: usize, turn: &mut Turn) -> usize {
        std::mem::swap(&mut self.inbox, &mut self.taken);
        if self.taken.len() > inputs_max {
            self.inbox = self.taken.split_off(inputs_max);
        }
        let inputs = self.taken.len();
        self.worker.turn(now, &mut self.taken, turn);
        self.due = self.worker.deadline();
        inputs
    }
}

impl Running {
    /// The next client of a shard that may start a request.
    fn next_turn(&mut self, shard: ShardId, now: Now) -> Option<u64> {
        let throttle = &mut self.lanes[usize::from(shard.0)].throttle;
        if throttle.needs_overdrafts(now.mono) {
            throttle.update_claims(&mut self.overdrafts, shard, now.mono);
        }
        throttle.next_turn(now)
    }

    /// Runs one step of the control plane and handles its output.
    fn control(
        &mut self,
        now: Now,
        input: cluster::Input,
        log: &mut LogDriver,
        out: &mut Vec<Effect>,
    ) {
        self.cluster.step(now, input, &mut self.output);
        Effect::report(out, |findings| self.check.run(&self.cluster, &self.output, findings));
        self.control_due = self.cluster.deadline();
        for (seq, record) in self.output.records.drain(..) {
            log.hand_control(seq, record);
        }
        for (seq, node, message) in self.output.messages.drain(..) {
            self.held.add(seq, self.control_durable, (node, message), &mut self.ready);
        }
        self.send_control(out);
        self.output.notices.clear();
        out.extend(self.output.reset.drain(..).map(Effect::Close));
        if let Some(addrs) = self.output.dial.take() {
            out.push(Effect::Dial(addrs));
        }
        if let Some(range) = self.cluster.take_clock_range() {
            self.gauges.set_clock_range(range);
            self.lanes.iter_mut().for_each(|lane| lane.worker.report_clocks(range));
        }
        if let Some(times) = self.cluster.take_round_trips() {
            self.lanes.iter_mut().for_each(|lane| lane.worker.set_round_trips(times.clone()));
        }
        if self.cluster.take_content_recheck() {
            for (shard, lane) in (0..).zip(&mut self.lanes) {
                lane.worker.recheck_contents(now.mono);
                out.push(Effect::Turn(shard));
            }
        }
        if let Some(check) = self.cluster.take_clock_check() {
            self.lanes.iter_mut().for_each(|lane| lane.worker.set_clock_check(check));
        }
        if let Some(view) = self.output.view.take() {
            if let cluster::Phase::Refused(text) = &view.phase {
                out.push(Effect::Ended(text.clone()));
            }
            let has_lost = |view: &Arc<View>| matches!(view.recall, RollbackStatus::Lost { .. });
            if has_lost(&view) && !self.view.as_ref().is_some_and(has_lost) {
                out.push(Effect::RolledBack);
            }
            for (shard, lane) in (0..).zip(&mut self.lanes) {
                lane.inbox.push_back(Input::View(Arc::clone(&view)));
                out.push(Effect::Turn(shard));
            }
            self.view = Some(view);
        }
        for (node, digests) in self.output.digests.drain(..) {
            for (shard, lane) in (0..).zip(&mut self.lanes) {
                lane.inbox.push_back(Input::Digests { node, digests: Arc::clone(&digests) });
                out.push(Effect::Turn(shard));
            }
        }
    }

    fn on_control_durable(
        &mut self,
        now: Now,
        upto: Seq,
        log: &mut LogDriver,
        out: &mut Vec<Effect>,
    ) {
        self.control_durable = upto;
        self.held.release(upto, &mut self.ready);
        self.send_control(out);
        self.control(now, cluster::Input::Durable { upto }, log, out);
    }

    /// Sends the control-plane messages whose records are durable.
    fn send_control(&mut self, out: &mut Vec<Effect>) {
        for (node, message) in self.ready.drain(..) {
            if let cluster::Message::PaxPromise { instance, ballot, .. } = message {
                out.push(Effect::Promised(instance, ballot));
            }
            out.push(Effect::Send(node, encode(&Frame::Cluster(message), &mut self.frame)));
        }
    }

    /// Sends the messages of a shard's turn.
    fn send(&mut self, messages: &mut Vec<(NodeId, Message)>, out: &mut Vec<Effect>) {
        let mut bundler = peer::Bundler::new();
        for (to, message) in messages.drain(..) {
            if to != self.me && bundler.takes(&message) {
                self.rounds.note(&message);
                bundler.add(to, message);
            } else {
                self.pass(to, message, out);
            }
        }
        bundler
            .finish(|to, frame| out.push(Effect::Send(to, frame.expect("a bundle fits a frame"))));
    }

    /// Routes a message to another shard of this node, or to another node.
    fn pass(&mut self, to: NodeId, message: Message, out: &mut Vec<Effect>) {
        if to == self.me {
            self.deliver(to, message, out);
        } else {
            self.rounds.note(&message);
            let frame = Frame::Shard(message);
            let bytes = encode(&frame, &mut self.frame);
            if let Frame::Shard(message) = frame {
                let statements = self.questions.statements(to, message);
                out.extend(statements.into_iter().map(|details| Effect::States(Box::new(details))));
            }
            out.push(Effect::Send(to, bytes));
        }
    }

    /// Queues a message for its shard. Returns `false` if there is no such shard.
    fn deliver(&mut self, from: NodeId, message: Message, out: &mut Vec<Effect>) -> bool {
        let shards = u16::try_from(self.lanes.len()).expect("a node has at most 64 shards");
        let shard = match message.route() {
            Route::Partition(partition) => partition.0 % shards,
            Route::Shard(shard) => shard.0 % shards,
        };
        let Some(lane) = self.lanes.get_mut(usize::from(shard)) else { return false };
        self.rounds.note(&message);
        self.questions.note(from, &message);
        self.questions.note_relay(self.me, from, &message);
        lane.inbox.push_back(Input::Peer { from, message });
        out.push(Effect::Turn(shard));
        true
    }

    /// The shard that serves a client's connection.
    fn lane_of(&mut self, client: usize) -> &mut Lane {
        let shard = client % self.lanes.len();
        &mut self.lanes[shard]
    }

    /// Hands the requests of a client to its shard, as far as that admits them.
    fn ask(&mut self, now: Now, client: usize, out: &mut Vec<Effect>) {
        let (Some(view), Some(conn)) = (&self.view, self.connections.get_mut(&client)) else {
            return;
        };
        let shard = client % self.lanes.len();
        let Lane { throttle, permits, inbox, .. } = &mut self.lanes[shard];
        while let Some(next) = conn.pipeline.next_admitted(throttle, client as u64, now.mono, view)
        {
            match next {
                Admitted::Start(RequestSlot { call, slot }, request, permit) => {
                    let ticket = ticket(client, call, slot);
                    permits.insert(ticket.0, permit);
                    inbox.push_back(Input::Client { ticket, request });
                    out.push(Effect::Turn(u16::try_from(shard).expect("at most 64 shards")));
                }
                Admitted::Refused => {}
                Admitted::Wait => break,
            }
        }
    }

    fn on_reply(
        &mut self,
        now: Now,
        ticket: Ticket,
        reply: Box<peerage_core::api::Reply>,
        setup: &Setup,
        out: &mut Vec<Effect>,
    ) {
        if let Some((client, mut part)) = self.parts.unsynced.remove(&ticket) {
            part.on_reply(&reply);
            return self.return_part(now, (client, part), setup, out);
        }
        let (client, call, slot) = unticket(ticket);
        let lane = self.lane_of(client);
        if let Some(permit) = lane.permits.remove(&ticket.0) {
            lane.throttle.finish(permit, now.mono, &reply);
        }
        let Some(conn) = self.connections.get_mut(&client) else { return };
        conn.pipeline.on_reply(RequestSlot { call, slot }, reply);
        self.serve(now, client, setup, out);
    }

    /// Decodes what a client has sent. Returns whether that has added a call.
    fn decode(&mut self, now: Now, client: usize) -> bool {
        let (Some(view), Some(conn)) = (&self.view, self.connections.get_mut(&client)) else {
            return false;
        };
        let before = self.next_call;
        conn.connection.use_view(view);
        while let Some(call) = conn.connection.decode(now.mono, &mut conn.buffer) {
            conn.pipeline.push(call, 0, view);
            self.next_call += 1;
        }
        self.next_call > before
    }

    /// Submits and answers a client's calls. An answer may end a pause in the decoding.
    fn serve(&mut self, now: Now, client: usize, setup: &Setup, out: &mut Vec<Effect>) {
        loop {
            self.ask(now, client, out);
            self.flush(now, client, setup, out);
            if !self.decode(now, client) {
                return;
            }
        }
    }

    /// Answers the calls of a client that are ready, in order, and then what can be run directly.
    fn flush(&mut self, now: Now, client: usize, setup: &Setup, out: &mut Vec<Effect>) {
        let Some(view) = &self.view else { return };
        let Some(conn) = self.connections.get_mut(&client) else { return };
        self.frame.clear();
        let facts = Facts {
            now,
            view,
            config: &setup.config,
            host: "127.0.0.1",
            port: 6379,
            cluster_port: 7379,
            started_unix_ms: self.started_unix_ms,
            connection: client as u64 + 1,
            connections: 1,
            shards: setup.shards,
            detours: 0,
            debug_writes: &AtomicU64::new(0),
            write_seq: &self.write_seq,
            gauges: &self.gauges,
        };
        conn.connection.use_view(view);
        conn.pipeline.use_facts(&facts);
        for call in conn.connection.join(&facts, Some(&mut self.frame)).1 {
            conn.pipeline.push(call, 0, view);
            self.next_call += 1;
        }
        if let Some(control) = conn.pipeline.oldest_control()
            && control.take_request() == Some(ControlRequest::Status)
        {
            if let Some(report) = self.cluster.take_clock_report() {
                self.gauges.set_clocks(report);
            }
            control.on_answer(ControlAnswer::Status(self.cluster.ring_status()));
        }
        while let Some(call) = conn.pipeline.pop_ready() {
            conn.connection.encode(call, &facts, &mut self.frame);
        }
        if conn.pipeline.is_empty() && !conn.buffer.is_empty() {
            let shard = client % self.lanes.len();
            let worker = &mut self.lanes[shard].worker;
            let buffers = (&mut conn.buffer, &mut self.frame);
            let served = conn.connection.serve_directly(worker, &facts, buffers, true);
            self.parts.send(client, served.parts, out);
            if let Some(RequestSlot { call, slot }) =
                served.writes.map(|it| conn.pipeline.push_applied(it))
            {
                worker.acknowledge(now, ticket(client, call, slot));
                self.next_call += 1;
                out.push(Effect::Turn(u16::try_from(shard).expect("at most 64 shards")));
            }
        }
        self.answer(client, out);
    }
}

impl Effect {
    /// Whether the effect only reports a node's state to the oracles.
    pub(crate) fn is_report(&self) -> bool {
        let is_of_log = matches!(
            self,
            Self::Put(..) | Self::Durable(..) | Self::Recovered(..) | Self::Rebuilt(_)
        );
        is_of_log
            || matches!(
                self,
                Self::RolledBack | Self::LostVote | Self::Promised(..) | Self::Recalled(..)
            )
    }
}

/// Encodes a frame in the scratch buffer `room` and returns an exact-size copy, because the world
/// keeps many frames in flight.
fn encode(frame: &Frame, room: &mut BytesMut) -> Bytes {
    room.clear();
    peer::encode(frame, room).expect("no message of a simulation is longer than a frame");
    Bytes::copy_from_slice(room)
}

/// Client, call and slot of a request in one number.
fn ticket(client: usize, call: u64, slot: u32) -> Ticket {
    Ticket((client as u64) << 52 | (call & 0xf_ffff_ffff) << 16 | u64::from(slot & 0xffff))
}

fn unticket(ticket: Ticket) -> (usize, u64, u32) {
    let slot = u32::try_from(ticket.0 & 0xffff).expect("16 bits");
    let client = usize::try_from(ticket.0 >> 52).expect("12 bits");
    (client, (ticket.0 >> 16) & 0xf_ffff_ffff, slot)
}

/// The index of the host at a simulated address.
pub(crate) fn place_of(addr: &str) -> Option<Place> {
    addr.strip_prefix('n')?.split(':').next()?.parse::<usize>().ok()?.checked_sub(1)
}
