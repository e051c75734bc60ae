//! A small in-process cluster: nodes with shards and tables, a network that drops, duplicates and
//! reorders, slow disks, and crashes. Time and randomness come from one seed.
//!
//! It also acts as the shell: it holds replies and messages until their put is durable, and checks
//! that nothing leaves a node before it is on disk.

use std::collections::btree_map::OccupiedEntry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::judge::{kind, merged, required};
use super::oracle::{Fate, Oracle};
use super::table::MemoryTable;
use crate::api::{
    BatchKind, BucketChange, Cause, Concurrent, Consistency, Expiry, Item, OnlyIf, Op, Reply,
    Request, WriteContext,
};
use crate::causality::{Actor, Dot, NodeId};
use crate::cluster::{Health, Layout, Member, Phase, RollbackStatus, View};
use crate::hash::{Key, PartitionId, Token};
use crate::seq::Seq;
use crate::shard::dispatch::{Shard, ShardConfig};
use crate::shard::protocol::{
    CallId, Input, Message, Output, Payload, Recovered, Route, ShardId, Ticket,
};
use crate::shard::replication::anti_entropy::SyncConfig;
use crate::shard::replication::hints::HintBytes;
use crate::shard::tests::ring::layout;
use crate::time::{Mono, Now};

/// Bytes of a frame before its message.
const FRAME_HEAD_BYTES: u64 = 28;
/// How long gossip takes to tell everybody, in microseconds.
const GOSSIP_US: u64 = 500_000;

/// The faults to inject.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Faults {
    /// Percentage of messages between nodes that are lost.
    pub lost: u32,
    /// Percentage of messages between nodes that arrive twice.
    pub doubled: u32,
    /// Longest delay of a message, in microseconds.
    pub delay_us: u64,
    /// Longest time from a put to its durability, in microseconds.
    pub sync_us: u64,
    /// Percentage of durable records that are cold.
    pub cold: u32,
}

#[derive(Debug)]
pub(crate) struct Node {
    pub id: NodeId,
    pub epoch: u32,
    pub is_up: bool,
    /// Whether its control plane publishes the layout. Clear it only while the node is down.
    pub has_layout: bool,
    pub units: Vec<Unit>,
    /// How long it takes for each message of another node. Later ones wait in order.
    pub message_cost_us: u64,
    busy_until_us: u64,
    /// How far its wall clock is ahead of the others, in milliseconds.
    pub skew_ms: u64,
}

/// A shard, its table, and the output that is waiting for durability.
#[derive(Debug)]
pub(crate) struct Unit {
    pub shard: Shard,
    pub table: MemoryTable,
    held: VecDeque<(Seq, Outgoing)>,
    syncing: bool,
    /// The newest put covered by this shard's own fsyncs. A group is durable when all its parts
    /// are.
    written: Seq,
    /// Whether a slice of background work is scheduled.
    working: bool,
}

impl Unit {
    /// When the shard needs its next `Tick`.
    fn due(&self) -> Option<Mono> {
        if self.table.has_found_damage() { Some(Mono(0)) } else { self.shard.deadline() }
    }
}

/// The dots that a Replicate asks to be made durable, by key.
pub(crate) type Merged = Vec<(Key, Vec<Dot>)>;

#[derive(Debug)]
enum Outgoing {
    Reply(Ticket, Reply),
    Message(NodeId, Message),
    Digest((PartitionId, u64)),
}

#[derive(Debug)]
enum Event {
    Deliver { from: NodeId, to: usize, epoch: u32, message: Message },
    Gossip { from: usize, digest: (PartitionId, u64) },
    Synced { node: usize, shard: usize, epoch: u32, upto: Seq },
    Fetched { node: usize, shard: usize, epoch: u32, token: Token },
    Work { node: usize, shard: usize, epoch: u32 },
}

/// A request that was not answered yet.
#[derive(Clone, Debug)]
pub(crate) struct Open {
    pub node: usize,
    pub request: Request,
    pub due: Mono,
    pub(crate) visible: BTreeSet<Dot>,
}

#[derive(Debug)]
pub(crate) struct World {
    pub nodes: Vec<Node>,
    pub now: Now,
    /// How far all wall clocks are ahead, in milliseconds.
    pub clock_lead_ms: u64,
    pub faults: Faults,
    /// The shortest delay of a message between nodes, in microseconds.
    pub distance_us: u64,
    /// How long after its timeout a request may be answered, in milliseconds.
    pub extension_ms: u64,
    pub random: Xoshiro256PlusPlus,
    pub oracle: Oracle,
    pub layout: Arc<Layout>,
    pub open: BTreeMap<Ticket, Open>,
    /// The latest reply to each ticket.
    pub replies: BTreeMap<Ticket, Reply>,
    /// Partitioned pairs of nodes, lower index first.
    pub cut: BTreeSet<(usize, usize)>,
    /// Whether nodes hear the digests of others.
    pub gossips: bool,
    /// Whether anti-entropy messages are dropped.
    pub loses_syncs: bool,
    /// If set, it takes the messages between nodes in place of the network, after their two ends.
    pub withheld: Option<Vec<(usize, usize, Message)>>,
    /// The anti-entropy settings for nodes that start from now on.
    pub sync: SyncConfig,
    /// Bytes of the frames in which one node replicated something to another.
    pub replicated_bytes: u64,
    queue: BTreeMap<(u64, u64), Event>,
    events: u64,
    tickets: u64,
    /// Number of records corrupted.
    pub damages: u64,
    /// The dots of each `Replicate` message in flight.
    pub(crate) replicates: BTreeMap<(NodeId, CallId), Merged>,
    /// Messages that crossed a link, by kind.
    pub sent: BTreeMap<&'static str, u64>,
}

pub(crate) fn node_id(index: usize) -> NodeId {
    let byte = u8::try_from(index + 1).expect("test worlds are small");
    NodeId([byte; 16])
}

impl World {
    /// An established cluster of `nodes` nodes with `shards` shards each, all reachable.
    pub(crate) fn new(
        seed: u64,
        nodes: usize,
        shards: u16,
        replicas: usize,
        partitions: u16,
        faults: Faults,
    ) -> Self {
        let random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let layout = Arc::new(layout(nodes, replicas.min(nodes), partitions));
        let mut world = Self {
            nodes: Vec::new(),
            now: Now { mono: Mono(1_000_000), unix_ms: 1_700_000_001_000 },
            clock_lead_ms: 0,
            faults,
            distance_us: 0,
            extension_ms: 0,
            random,
            oracle: Oracle::default(),
            layout,
            open: BTreeMap::new(),
            replies: BTreeMap::new(),
            cut: BTreeSet::new(),
            gossips: true,
            loses_syncs: false,
            withheld: None,
            sync: SyncConfig::default(),
            replicated_bytes: 0,
            queue: BTreeMap::new(),
            events: 0,
            tickets: 0,
            damages: 0,
            replicates: BTreeMap::new(),
            sent: BTreeMap::new(),
        };
        for index in 0..nodes {
            let units = (0..shards)
                .map(|number| {
                    let mut table = MemoryTable::new(world.random.random());
                    table.cold_percent = faults.cold;
                    table.partitions = partitions;
                    let recovered = Recovered { is_complete: true, ..Recovered::default() };
                    world.unit(shards, number, table, recovered)
                })
                .collect();
            world.nodes.push(Node {
                id: node_id(index),
                epoch: 1,
                is_up: true,
                has_layout: true,
                units,
                message_cost_us: 0,
                busy_until_us: 0,
                skew_ms: 0,
            });
        }
        world.publish();
        world
    }

    /// A new world whose default bucket has the view `siblings`. The log does not order its writes,
    /// so deletes and EXPIRE take the plain path, and no write is tentative.
    pub(crate) fn keeping_siblings(mut self) -> Self {
        let view = Some(Concurrent::Siblings);
        self.change(&BucketChange { name: "default".into(), view, ..BucketChange::default() });
        self
    }

    /// Moves all nodes so far apart, and tells their shards.
    pub(crate) fn set_round_trip(&mut self, ms: u64) {
        self.distance_us = ms * 1_000 / 2;
        let ids = (0..self.nodes.len()).map(node_id);
        for node in &mut self.nodes {
            let estimates = ids.clone().filter(|&id| id != node.id).map(|id| (id, ms));
            for unit in &mut node.units {
                unit.shard.set_round_trips(estimates.clone().collect());
            }
        }
    }

    fn unit(&mut self, shards: u16, number: u16, table: MemoryTable, from: Recovered) -> Unit {
        let seed = self.random.random();
        let shard = ShardConfig {
            shard: ShardId(number),
            shards,
            seed,
            sync: self.sync,
            recovered: from,
            hint_bytes: HintBytes::default(),
        };
        let (held, syncing, written, working) = (VecDeque::new(), false, Seq(0), false);
        Unit { shard: Shard::new(shard), table, held, syncing, written, working }
    }

    /// Publishes each node's current view of reachability.
    pub(crate) fn publish(&mut self) {
        for index in 0..self.nodes.len() {
            self.publish_to(index);
        }
    }

    fn publish_to(&mut self, index: usize) {
        if !self.nodes[index].is_up {
            return;
        }
        let view = Arc::new(self.view(index));
        for shard in 0..self.nodes[index].units.len() {
            self.step(index, shard, Input::View(Arc::clone(&view)));
        }
    }

    pub(crate) fn view(&self, index: usize) -> View {
        let others = (0..self.nodes.len()).filter(|&other| other != index);
        let members = others.map(|other| {
            let reachable = self.nodes[other].is_up && self.connects(index, other);
            let member = Member {
                name: format!("n{}", other + 1),
                cluster_addr: String::new(),
                client_addr: String::new(),
                reachable,
                health: Health::Alive,
                since_unix_ms: 0,
            };
            (node_id(other), member)
        });
        View {
            me: node_id(index),
            name: format!("n{}", index + 1),
            actor: Some(Actor::new(node_id(index).tag(), self.nodes[index].epoch)),
            phase: Phase::Member,
            recall: RollbackStatus::Whole,
            layout: self.nodes[index].has_layout.then(|| Arc::clone(&self.layout)),
            // Changes are committed at once, so no ballot is ever open.
            settled_at: Some(Mono(u64::MAX)),
            members: members.collect(),
        }
    }

    pub(crate) fn connects(&self, one: usize, other: usize) -> bool {
        !self.cut.contains(&(one.min(other), one.max(other)))
    }

    pub(crate) fn place(&self, key: &Key) -> (PartitionId, Vec<usize>) {
        let partition = key.token.partition(self.layout.partitions);
        let replica_set = self.layout.replica_set(partition).iter();
        (partition, replica_set.map(|node| usize::from(node.0[0]) - 1).collect())
    }

    /// The table of a node that holds a key.
    pub(crate) fn table(&mut self, node: usize, key: &Key) -> &mut MemoryTable {
        let (partition, _) = self.place(key);
        let shards = self.nodes[node].units.len();
        &mut self.nodes[node].units[usize::from(partition.0) % shards].table
    }

    /// A client sends a request to a shard of a node that is up.
    pub(crate) fn ask(&mut self, node: usize, shard: usize, request: Request) -> Ticket {
        self.ask_having_seen(node, shard, request, None)
    }

    /// Like `ask`, for a client whose token covers these events and their past.
    pub(crate) fn ask_having_seen(
        &mut self,
        node: usize,
        shard: usize,
        request: Request,
        seen: Option<BTreeSet<Dot>>,
    ) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        let due = self.now.mono.plus_ms(u64::from(request.left_ms) + self.extension_ms);
        let mut visible = BTreeSet::new();
        match &request.op {
            Op::Put { value, .. } => self.oracle.begin(value, seen),
            Op::Get { key } => {
                let replica_set = self.place(key).1.len();
                let members = required(&request, request.r, replica_set);
                visible = self.oracle.visible(key, replica_set, members);
            }
            Op::Batch { items, .. } => {
                for item in items {
                    self.oracle.begin(&item.value, None);
                }
            }
            Op::Delete { .. }
            | Op::Expire { .. }
            | Op::Scan(_)
            | Op::Count { .. }
            | Op::Explain { .. }
            | Op::Verify { .. }
            | Op::Outcome { .. }
            | Op::Search(_)
            | Op::Define(_)
            | Op::Conditional(_)
            | Op::Conflicts { .. } => {}
        }
        let open = Open { node, request: request.clone(), due, visible };
        self.open.insert(ticket, open);
        self.step(node, shard, Input::Client { ticket, request: Box::new(request) });
        ticket
    }

    /// Runs until nothing is due before `until`.
    pub(crate) fn run_until(&mut self, until: Mono) {
        while let Some(at) = self.next_at().filter(|&at| at <= until) {
            self.advance(at);
        }
        self.set_now(until);
    }

    /// Runs until the world is idle.
    pub(crate) fn run(&mut self) {
        let mut steps = 0;
        while let Some(at) = self.next_at() {
            self.advance(at);
            steps += 1;
            assert!(steps < 20_000, "the world does not come to rest: {:?}", self.sent);
        }
    }

    /// Runs one more event. Returns `false` if the world is idle.
    pub(crate) fn step_once(&mut self) -> bool {
        let Some(at) = self.next_at() else { return false };
        self.set_now(at);
        let due = self.queue.first_entry().filter(|entry| entry.key().0 <= at.0);
        match due.map(OccupiedEntry::remove) {
            Some(event) => self.happen(event),
            None => self.advance(at),
        }
        true
    }

    /// Asks and runs until the reply.
    pub(crate) fn call(&mut self, node: usize, request: Request) -> Reply {
        let ticket = self.ask(node, 0, request);
        while !self.replies.contains_key(&ticket) {
            let at = self.next_at().expect("every request is answered");
            self.advance(at);
        }
        self.replies[&ticket].clone()
    }

    fn next_at(&self) -> Option<Mono> {
        let event = self.queue.keys().next().map(|&(at, _)| Mono(at));
        let up = self.nodes.iter().filter(|node| node.is_up);
        let timers = up.flat_map(|node| &node.units).filter_map(Unit::due);
        timers.chain(event).min().map(|at| at.max(self.now.mono))
    }

    fn set_now(&mut self, at: Mono) {
        let passed = at.0.saturating_sub(self.now.mono.0);
        self.now.mono = Mono(self.now.mono.0 + passed);
        self.now.unix_ms = 1_700_000_000_000 + self.clock_lead_ms + self.now.mono.0 / 1_000;
    }

    fn advance(&mut self, at: Mono) {
        self.set_now(at);
        for node in 0..self.nodes.len() {
            for shard in 0..self.nodes[node].units.len() {
                let due = self.nodes[node].units[shard].due();
                if self.nodes[node].is_up && due.is_some_and(|due| due <= self.now.mono) {
                    self.step(node, shard, Input::Tick);
                }
            }
        }
        while let Some(entry) = self.queue.first_entry() {
            if entry.key().0 > self.now.mono.0 {
                break;
            }
            let event = entry.remove();
            self.happen(event);
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Deliver { from, to, epoch, message } => {
                let node = &self.nodes[to];
                // A link dies with its process, and messages in flight are lost.
                if !node.is_up || node.epoch != epoch {
                    return;
                }
                let shards = node.units.len();
                let shard = match message.route() {
                    Route::Partition(id) => usize::from(id.0) % shards,
                    Route::Shard(shard) => usize::from(shard.0) % shards,
                };
                self.step(to, shard, Input::Peer { from, message });
            }
            Event::Gossip { from, digest } => {
                let digests: Arc<[(PartitionId, u64)]> = Arc::new([digest]);
                for to in (0..self.nodes.len()).filter(|&to| to != from) {
                    for shard in 0..self.nodes[to].units.len() {
                        let input =
                            Input::Digests { node: node_id(from), digests: digests.clone() };
                        if self.nodes[to].is_up && self.connects(from, to) {
                            self.step(to, shard, input);
                        }
                    }
                }
            }
            Event::Synced { node, shard, epoch, upto } => {
                if self.nodes[node].is_up && self.nodes[node].epoch == epoch {
                    let unit = &mut self.nodes[node].units[shard];
                    unit.syncing = false;
                    unit.written = upto;
                    self.commit(node);
                    self.sync_rest(node, shard);
                }
            }
            Event::Fetched { node, shard, epoch, token } => {
                if self.nodes[node].is_up && self.nodes[node].epoch == epoch {
                    self.nodes[node].units[shard].table.fetched(token);
                    self.step(node, shard, Input::Fetched { token });
                    self.nodes[node].units[shard].table.evict();
                }
            }
            Event::Work { node, shard, epoch } => {
                if self.nodes[node].is_up && self.nodes[node].epoch == epoch {
                    self.nodes[node].units[shard].working = false;
                    self.step_or_work(node, shard, None);
                }
            }
        }
    }

    /// Hands one input to a shard, as a worker's event loop does.
    pub(crate) fn step(&mut self, node: usize, shard: usize, input: Input) {
        self.step_or_work(node, shard, Some(input));
    }

    /// Hands over an input, or gives the jobs a few units.
    fn step_or_work(&mut self, node: usize, shard: usize, input: Option<Input>) {
        let actor = Actor::new(self.nodes[node].id.tag(), self.nodes[node].epoch);
        let now = Now { unix_ms: self.now.unix_ms + self.nodes[node].skew_ms, ..self.now };
        let unit = &mut self.nodes[node].units[shard];
        let before = unit.table.log_len();
        let mut out = Output::default();
        match input {
            Some(input) => unit.shard.step(now, input, &mut unit.table, &mut out),
            None => unit.shard.work(now, &mut unit.table, &mut out, 3),
        }
        for (_, record) in unit.table.log_from(before) {
            self.oracle.on_record(record, actor);
        }
        let replies = out.replies.into_iter().map(|(seq, ticket, reply)| {
            let open = self.open.get(&ticket).expect("a ticket is answered once");
            assert!(self.now.mono <= open.due, "{ticket:?} was answered after its deadline");
            (seq, Outgoing::Reply(ticket, *reply))
        });
        let messages = out.messages.into_iter().map(|(seq, to, message)| {
            assert!(seq <= unit.table.newest(), "a message rests on a put that was made");
            (seq, Outgoing::Message(to, message))
        });
        let digests = out.digests.into_iter().map(|(seq, it)| (seq, Outgoing::Digest(it)));
        unit.held.extend(replies.chain(messages).chain(digests));
        let asked = std::mem::take(&mut unit.table.asked);
        let epoch = self.nodes[node].epoch;
        for token in asked {
            let delay = self.random.random_range(0..=self.faults.sync_us);
            self.later(delay, Event::Fetched { node, shard, epoch, token });
        }
        self.release(node, shard);
        self.sync_rest(node, shard);
        let unit = &mut self.nodes[node].units[shard];
        if unit.shard.has_work() && !unit.working {
            unit.working = true;
            self.later(1, Event::Work { node, shard, epoch });
        }
        for (change, _) in out.changes {
            self.change(&change);
        }
    }

    /// Commits a bucket change at once, in place of the control planes.
    fn change(&mut self, change: &BucketChange) {
        let layout = Arc::make_mut(&mut self.layout);
        layout.buckets.change(change, layout.replicas).expect("the shard has looked at it");
        layout.epoch += 1;
        self.publish();
    }

    /// Marks durable the puts that a node's fsyncs cover: a prefix for each shard, with each group
    /// complete or excluded.
    fn commit(&mut self, node: usize) {
        let units = &mut self.nodes[node].units;
        let mut upto: Vec<Seq> = units.iter().map(|unit| unit.written).collect();
        let mut groups: BTreeMap<u64, (u16, Vec<(usize, Seq)>)> = BTreeMap::new();
        for (shard, unit) in units.iter().enumerate() {
            for &(seq, group) in &unit.table.groups {
                let parts = groups.entry(group.id).or_insert((group.parts, Vec::new()));
                parts.1.push((shard, seq));
            }
        }
        let is_split = |upto: &[Seq], parts: &(u16, Vec<(usize, Seq)>)| {
            let inside = parts.1.iter().filter(|(shard, seq)| *seq <= upto[*shard]).count();
            inside > 0 && inside < usize::from(parts.0)
        };
        while let Some(parts) = groups.values().find(|parts| is_split(&upto, parts)) {
            for &(shard, seq) in &parts.1 {
                upto[shard] = upto[shard].min(Seq(seq.0 - 1));
            }
        }
        for (shard, upto) in upto.into_iter().enumerate() {
            let unit = &mut self.nodes[node].units[shard];
            if upto > unit.table.durable {
                unit.table.sync(upto);
                self.release(node, shard);
                self.step(node, shard, Input::Durable { upto });
            }
        }
    }

    /// Starts another fsync for the puts that arrived during the last one.
    fn sync_rest(&mut self, node: usize, shard: usize) {
        let epoch = self.nodes[node].epoch;
        let unit = &mut self.nodes[node].units[shard];
        let upto = unit.table.newest();
        if upto > unit.written && !unit.syncing {
            unit.syncing = true;
            let delay = self.random.random_range(0..=self.faults.sync_us);
            self.later(delay, Event::Synced { node, shard, epoch, upto });
        }
    }

    fn later(&mut self, delay_us: u64, event: Event) {
        self.events += 1;
        self.queue.insert((self.now.mono.0 + delay_us, self.events), event);
    }

    /// Releases the output whose puts are durable, in order for each kind.
    fn release(&mut self, node: usize, shard: usize) {
        let unit = &mut self.nodes[node].units[shard];
        let durable = unit.table.durable;
        let held = std::mem::take(&mut unit.held);
        let (ready, later): (VecDeque<_>, VecDeque<_>) =
            held.into_iter().partition(|(seq, _)| *seq <= durable);
        unit.held = later;
        for (_, outgoing) in ready {
            match outgoing {
                Outgoing::Reply(ticket, reply) => self.on_reply(ticket, reply),
                Outgoing::Message(to, message) => self.transmit(node, to, message),
                Outgoing::Digest(digest) if self.gossips => {
                    self.later(GOSSIP_US, Event::Gossip { from: node, digest });
                }
                Outgoing::Digest(_) => {}
            }
        }
    }

    /// A message leaves a node.
    pub(crate) fn transmit(&mut self, from: usize, to: NodeId, message: Message) {
        self.check_departure(from, &message);
        match &message {
            // The pre-reads of a batch share a call, so their acknowledgements look alike.
            Message::Replicate { call, .. }
                if to == node_id(from) && self.replicates.contains_key(&(to, *call)) =>
            {
                self.replicates.insert((to, *call), Vec::new());
            }
            Message::Replicate { call, items, .. } => {
                let merged = items.iter().map(merged).collect();
                self.replicates.insert((node_id(from), *call), merged);
            }
            Message::ReplicateBatch { call, items, .. } => {
                let merged = items.iter().map(|(_, item)| merged(item)).collect();
                self.replicates.insert((node_id(from), *call), merged);
            }
            // A shard acknowledges this call when no transaction locks its part any more.
            Message::Apply { call, .. } => {
                self.replicates.insert((to, *call), Vec::new());
            }
            Message::Hint { call, item, .. } => {
                self.replicates.insert((node_id(from), *call), vec![merged(item)]);
            }
            Message::Relay(relay) => {
                let merged: Vec<_> = match &relay.payload {
                    Payload::Items(items, _) => items.iter().map(merged).collect(),
                    Payload::Batch(items) => items.iter().map(|(_, item)| merged(item)).collect(),
                };
                let calls = relay.awaited_from(to, node_id(from));
                self.replicates.extend(calls.map(|call| (call, merged)));
            }
            Message::ReplicateAck { call, refusal: None } => self.check_ack(from, to, *call),
            _ => {}
        }
        let to = usize::from(to.0[0]) - 1;
        let epoch = self.nodes[to].epoch;
        let sender = node_id(from);
        if to == from {
            let delay = self.random.random_range(0..=20);
            return self.later(delay, Event::Deliver { from: sender, to, epoch, message });
        }
        if let Some(withheld) = &mut self.withheld {
            return withheld.push((from, to, message));
        }
        *self.sent.entry(kind(&message)).or_default() += 1;
        if let Message::Replicate { items, .. } = &message {
            let bytes = postcard::to_stdvec(items).expect("items can be encoded");
            self.replicated_bytes += FRAME_HEAD_BYTES + bytes.len() as u64;
        }
        if !self.connects(from, to) || self.random.random_range(0..100) < self.faults.lost {
            return;
        }
        if self.loses_syncs && matches!(message, Message::Replicate { cause: Cause::Sync, .. }) {
            return;
        }
        let copies = 1 + u64::from(self.random.random_range(0..100) < self.faults.doubled);
        for _ in 0..copies {
            let mut delay = self.distance_us + self.random.random_range(0..=self.faults.delay_us);
            let (node, now_us) = (&mut self.nodes[to], self.now.mono.0);
            if node.message_cost_us > 0 {
                node.busy_until_us = node.busy_until_us.max(now_us + delay) + node.message_cost_us;
                delay = node.busy_until_us - now_us;
            }
            let message = message.clone();
            self.later(delay, Event::Deliver { from: sender, to, epoch, message });
        }
    }

    /// Kills a node, which loses its undurable puts and all waiting work.
    pub(crate) fn crash(&mut self, node: usize) {
        let actor = Actor::new(self.nodes[node].id.tag(), self.nodes[node].epoch);
        self.nodes[node].is_up = false;
        for unit in &self.nodes[node].units {
            let durable = unit.table.durable;
            let lost = unit.table.log_from(0).iter().rev().filter(|(seq, _)| *seq > durable);
            for (_, record) in lost {
                let others = self.nodes.iter().filter(|other| other.id != self.nodes[node].id);
                let mut logs = others.flat_map(|it| &it.units).flat_map(|it| it.table.log_from(0));
                let is_elsewhere = logs.any(|(_, it)| {
                    it.partition == record.partition
                        && it.dots.iter().any(|dot| dot.actor == actor && record.dots.contains(dot))
                });
                self.oracle.on_lost(record, actor, is_elsewhere);
            }
        }
        let gone: Vec<Ticket> = self
            .open
            .iter()
            .filter(|(_, open)| open.node == node)
            .map(|(&ticket, _)| ticket)
            .collect();
        for ticket in gone {
            let open = self.open.remove(&ticket).expect("it is open, see above");
            match &open.request.op {
                Op::Put { key, value, .. } => {
                    self.oracle.record_reply(key, Some(value), Fate::Unknown, None);
                }
                Op::Batch { items, .. } => items.iter().for_each(|Item { key, value, .. }| {
                    self.oracle.record_reply(key, Some(value), Fate::Unknown, None);
                }),
                _ => {}
            }
        }
    }

    /// Restarts a node from its disk under a new actor.
    pub(crate) fn restart(&mut self, node: usize) {
        self.start(node, false);
    }

    /// Restarts a node whose log has lost unknown records.
    pub(crate) fn restart_rebuilding(&mut self, node: usize) {
        self.crash(node);
        self.start(node, true);
    }

    /// The same, if every start finds the same loss.
    pub(crate) fn restart_damaged(&mut self, node: usize) {
        self.crash(node);
        self.recover(node, true);
        for unit in &mut self.nodes[node].units {
            unit.shard.set_loss_fingerprint(Some(1));
        }
        self.publish();
    }

    fn start(&mut self, node: usize, rebuilding: bool) {
        self.recover(node, rebuilding);
        self.publish();
    }

    fn recover(&mut self, node: usize, rebuilding: bool) {
        self.nodes[node].epoch += 1;
        self.nodes[node].is_up = true;
        let units = std::mem::take(&mut self.nodes[node].units);
        let shards = u16::try_from(units.len()).expect("test worlds are small");
        for (number, mut unit) in (0..shards).zip(units) {
            let recovered = Recovered { rebuilding, ..unit.table.crash() };
            let unit = self.unit(shards, number, unit.table, recovered);
            self.nodes[node].units.push(unit);
        }
    }

    /// Removes all faults and lets everything in flight finish.
    pub(crate) fn heal(&mut self) {
        self.cut.clear();
        self.faults.lost = 0;
        self.faults.doubled = 0;
        for node in 0..self.nodes.len() {
            if !self.nodes[node].is_up {
                self.restart(node);
            }
        }
        self.publish();
        self.run();
        assert!(self.open.is_empty(), "unanswered: {:?}", self.open);
        for node in &self.nodes {
            for unit in &node.units {
                assert_eq!(unit.shard.waiting(), (0, 0), "something still waits");
            }
        }
    }
}

/// A PUT with the default level.
pub(crate) fn put(key: &Key, value: impl Into<Bytes>, context: WriteContext) -> Request {
    Request::new(Op::Put { key: key.clone(), value: value.into(), context, expiry: Expiry::Never })
}

/// A batch at `quorum`, which takes the plain path if its keys share a replica.
pub(crate) fn plain_batch(items: Vec<Item>) -> Request {
    let batch = Request::new(Op::Batch { items, kind: BatchKind::Any });
    Request { level: Consistency::Quorum, ..batch }
}

/// An EXPIRE with the default level.
pub(crate) fn expire(key: &Key, expiry: Expiry, only_if: OnlyIf) -> Request {
    Request::new(Op::Expire { key: key.clone(), expiry, only_if })
}

/// A GET with the default level.
pub(crate) fn get(key: &Key) -> Request {
    Request::new(Op::Get { key: key.clone() })
}

/// A DELETE with the default level.
pub(crate) fn delete(key: &Key) -> Request {
    Request::new(Op::Delete { key: key.clone(), context: WriteContext::Known })
}
