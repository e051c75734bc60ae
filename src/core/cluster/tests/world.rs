//! A simulated cluster of control planes: virtual time, links that delay and break, disks that lose
//! unsynced data, and crashes. Everything is determined by one seed.
//!
//! After every step it checks the safety invariants: no two layouts with one epoch, no node in two
//! clusters, no layout lost in a restart, no actor epoch used twice, and no old layout in a view.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::api::BucketChange;
use crate::causality::{Actor, NodeId};
use crate::cluster::journal::{AcceptorRecord, Journal};
use crate::cluster::message::CODE_OTHER_PROTOCOL;
use crate::cluster::{
    Cluster, ClusterId, ControlRecord, GOSSIP_MS_DEFAULT, Hello, Input, LEVEL_MAX, Layout,
    LayoutHash, Member, Message, Options, Output, Phase, Refusal, Restored, RollbackStatus,
    SITE_DEFAULT, Settings, View, qualified_zone,
};
use crate::hash::PartitionId;
use crate::seq::Seq;
use crate::time::{Mono, Now};

/// Unix time at which every world begins.
const BEGIN_UNIX_MS: u64 = 1_790_000_000_000;
const REDIAL_MS: u64 = 300;
/// Time after which both sides give up a link across a network partition.
const CUT_LINK_MS: u64 = 3_000;

pub(super) struct World {
    now_us: u64,
    pub(super) rng: Xoshiro256PlusPlus,
    pub(super) nodes: Vec<Node>,
    links: BTreeMap<u64, Link>,
    queue: BTreeMap<(u64, u64), Event>,
    next: u64,
    cut: BTreeSet<(usize, usize)>,
    /// Maximum message delay in microseconds.
    pub(super) delay_us_max: u64,
    /// Percentage of messages that are lost.
    pub(super) loss_percent: u32,
    pub(super) sync_us_max: u64,
    decided: BTreeMap<(ClusterId, u64), LayoutHash>,
    cluster_of: BTreeMap<NodeId, ClusterId>,
}

pub(super) struct Node {
    pub(super) settings: Settings,
    pub(super) options: Options,
    id: NodeId,
    cluster: Option<Cluster>,
    /// How far the node's wall clock is behind, in milliseconds.
    pub(super) behind_ms: u64,
    /// The end of the node's pause. Events that arrive meanwhile are handled afterwards.
    frozen_us: u64,
    /// Bytes of the frames sent, estimated by sampling one in [`CODED_EVERY`].
    pub(super) sent_bytes: u64,
    /// The part of them that went to other sites.
    pub(super) sent_abroad_bytes: u64,
    run: u64,
    disk: BTreeMap<u8, Bytes>,
    /// Number of records stored, including replaced ones.
    pub(super) records: u64,
    pub(super) restored: Option<Restored>,
    pub(super) copy: Option<(BTreeMap<u8, Bytes>, u64)>,
    unsynced: VecDeque<(Seq, ControlRecord)>,
    durable: Seq,
    held: Vec<(Seq, NodeId, Message)>,
    dial: BTreeSet<String>,
    links: BTreeMap<NodeId, BTreeSet<u64>>,
    pub(super) view: Option<Arc<View>>,
    pub(super) notices: Vec<String>,
    /// Every change in the node's view of another member, with the time in milliseconds.
    pub(super) seen: Vec<(u64, NodeId, Member)>,
    /// The partition digests received from other nodes.
    pub(super) digests: BTreeMap<(NodeId, PartitionId), u64>,
    actors: BTreeSet<Actor>,
    synced_layout: u64,
}

struct Link {
    /// The address by which the first end reached the second.
    addr: String,
    ends: [usize; 2],
    runs: [u64; 2],
    last_us: [u64; 2],
}

/// One in this many messages is encoded and decoded: often enough to find codec bugs, while
/// unoptimised tests stay fast.
const CODED_EVERY: u64 = 17;
/// Bytes of a frame before its message.
const FRAME_HEAD_BYTES: u64 = 28;

enum Event {
    Start(usize),
    Wake(usize, u64),
    Dial(usize, u64, String),
    Deliver(u64, usize, Message),
    Synced(usize, u64, Seq),
    Break(u64),
    /// The last link to a node is gone.
    Down(usize, u64, NodeId),
}

/// A prefix that turns an address into an alias of itself.
pub(super) const ALIAS: &str = "alias-of-";

/// The address of the `index`-th node.
pub(super) fn addr(index: usize) -> String {
    format!("10.0.0.{index}:7001")
}

/// The settings of the `index`-th node, which names these others as seeds.
pub(super) fn settings(index: usize, seeds: &[usize]) -> Settings {
    let mut public_key = [7; 32];
    let [low, high] = u16::try_from(index).unwrap().to_le_bytes();
    public_key[0] = low;
    public_key[2] ^= high;
    Settings {
        public_key,
        name: format!("n{index}"),
        zone: format!("z{}", index % 3),
        cluster_addr: addr(index),
        client_addr: format!("10.0.0.{index}:6001"),
        seeds: seeds.iter().map(|&seed| addr(seed)).collect(),
        partitions: 16,
        replicas: 3,
        shards: 1,
        gossip_ms: GOSSIP_MS_DEFAULT,
        seed: 0,
    }
}

impl World {
    /// Nodes that name these seeds; none of them is started.
    pub(super) fn new(seed: u64, seeds: &[&[usize]]) -> Self {
        Self {
            now_us: 0,
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            nodes: seeds
                .iter()
                .enumerate()
                .map(|(index, seeds)| Node::new(settings(index, seeds)))
                .collect(),
            links: BTreeMap::new(),
            queue: BTreeMap::new(),
            next: 0,
            cut: BTreeSet::new(),
            delay_us_max: 2_000,
            loss_percent: 0,
            sync_us_max: 5_000,
            decided: BTreeMap::new(),
            cluster_of: BTreeMap::new(),
        }
    }

    /// Members of an established cluster; none of them is started.
    pub(super) fn running(seed: u64, count: usize) -> Self {
        Self::running_in(seed, count, &[SITE_DEFAULT])
    }

    /// The same with `count` members in each of these sites.
    pub(super) fn running_in(seed: u64, count: usize, sites: &[&str]) -> Self {
        let mut world = Self::new(seed, &vec![&[][..]; count * sites.len()]);
        for (index, node) in world.nodes.iter_mut().enumerate() {
            node.settings.zone = qualified_zone(sites[index / count], &node.settings.zone);
        }
        let roles = world.nodes.iter().map(|node| (node.id, node.settings.role())).collect();
        let layout = Layout::bootstrap(ClusterId([9; 16]), 16, 3, roles);
        let mut out = Output::default();
        Journal::default().store_layout(&layout, &mut out);
        let records = out.records.into_iter().map(|(_, record)| (record.slot, record.body));
        let disk: BTreeMap<u8, Bytes> = records.collect();
        for node in &mut world.nodes {
            node.disk.clone_from(&disk);
            node.records = 1;
        }
        world
    }

    pub(super) fn add(&mut self, settings: Settings) -> usize {
        self.nodes.push(Node::new(settings));
        self.nodes.len() - 1
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.now_us / 1_000
    }

    pub(super) fn start(&mut self, node: usize) {
        self.start_after(node, 0);
    }

    pub(super) fn start_after(&mut self, node: usize, delay_ms: u64) {
        self.at(delay_ms * 1_000, Event::Start(node));
    }

    pub(super) fn run_ms(&mut self, ms: u64) {
        let until = self.now_us + ms * 1_000;
        while let Some((&(at, _), _)) = self.queue.first_key_value() {
            if at > until {
                break;
            }
            let ((at, _), event) = self.queue.pop_first().unwrap();
            self.now_us = at;
            self.process(event);
        }
        self.now_us = until;
    }

    pub(super) fn is_up(&self, node: usize) -> bool {
        self.nodes[node].cluster.is_some()
    }

    /// Kills the process: links break at once, and unsynced records are lost.
    pub(super) fn kill(&mut self, node: usize) {
        for link in self.stop(node) {
            self.at(1_000, Event::Break(link));
        }
    }

    /// Kills the machine: peers get no notification.
    pub(super) fn vanish(&mut self, node: usize) {
        for link in self.stop(node) {
            self.at(60_000_000, Event::Break(link));
        }
    }

    fn stop(&mut self, node: usize) -> Vec<u64> {
        let state = &mut self.nodes[node];
        state.cluster = None;
        state.unsynced.clear();
        state.held.clear();
        state.dial.clear();
        state.view = None;
        state.digests.clear();
        let links = std::mem::take(&mut state.links);
        links.into_values().flatten().collect()
    }

    /// Pauses the process.
    pub(super) fn freeze(&mut self, node: usize, ms: u64) {
        self.nodes[node].frozen_us = self.now_us + ms * 1_000;
    }

    /// The directory of a stopped node is cleared, its identity file too.
    pub(super) fn wipe(&mut self, node: usize) {
        assert!(!self.is_up(node));
        let mut settings = self.nodes[node].settings.clone();
        settings.public_key[1] += 1;
        self.nodes[node] = Node::new(settings);
    }

    /// The log of a stopped node is cleared, but not its identity file.
    pub(super) fn forget(&mut self, node: usize) {
        assert!(!self.is_up(node));
        self.nodes[node] = Node::new(self.nodes[node].settings.clone());
    }

    /// Puts a layout on the disk of a stopped node, as a clean shutdown after adopting it does.
    pub(super) fn store_layout(&mut self, node: usize, layout: &Layout) {
        let mut out = Output::default();
        Journal::default().store_layout(layout, &mut out);
        self.nodes[node].disk.extend(out.records.into_iter().map(|(_, it)| (it.slot, it.body)));
    }

    /// Puts a Paxos promise and vote on the disk of a stopped node.
    pub(super) fn store_acceptor(&mut self, node: usize, acceptor: &AcceptorRecord) {
        let mut out = Output::default();
        Journal::default().store_acceptor(acceptor, &mut out);
        self.nodes[node].disk.extend(out.records.into_iter().map(|(_, it)| (it.slot, it.body)));
    }

    /// Tells a running node that the node at an address speaks another peer protocol.
    pub(super) fn refuse_protocol(&mut self, node: usize, addr: String) {
        let refusal = Refusal::new(CODE_OTHER_PROTOCOL, "the protocols differ");
        self.step(node, Input::Refused { dialed: Some(addr), refusal });
    }

    /// Backs up a node's disk.
    pub(super) fn back_up(&mut self, node: usize) {
        let state = &mut self.nodes[node];
        state.copy = Some((state.disk.clone(), state.records));
    }

    /// Restores the log of a stopped node from its backup.
    pub(super) fn restore(&mut self, node: usize) {
        assert!(!self.is_up(node));
        let state = &mut self.nodes[node];
        (state.disk, state.records) = state.copy.clone().expect("a copy was made");
        state.synced_layout = 0;
    }

    /// Simulates client writes that grow a node's log.
    pub(super) fn write(&mut self, node: usize, records: u64) {
        self.nodes[node].records += records;
        let records = self.nodes[node].records;
        self.step(node, Input::Stored { records });
    }

    /// Simulates a node's shards finishing their rebuild.
    pub(super) fn rebuild(&mut self, node: usize) {
        let RollbackStatus::Lost { since } = self.view(node).recall else {
            panic!("nothing is lost")
        };
        self.step(node, Input::Rebuilt { shard: 0, since });
    }

    pub(super) fn cut(&mut self, one: usize, other: usize) {
        self.cut.insert((one.min(other), one.max(other)));
        let over = |link: &Link| link.ends == [one, other] || link.ends == [other, one];
        let broken: Vec<u64> =
            self.links.iter().filter(|(_, link)| over(link)).map(|(&id, _)| id).collect();
        for link in broken {
            self.at(CUT_LINK_MS * 1_000, Event::Break(link));
        }
    }

    pub(super) fn heal(&mut self) {
        self.cut.clear();
    }

    pub(super) fn break_some_link(&mut self) {
        if !self.links.is_empty() {
            let index = self.rng.random_range(0..self.links.len());
            let link = *self.links.keys().nth(index).unwrap();
            self.at(0, Event::Break(link));
        }
    }

    /// Simulates a shard publishing a partition digest.
    pub(super) fn publish_digest(&mut self, node: usize, digest: (PartitionId, u64)) {
        self.step(node, Input::Digests(vec![digest]));
    }

    pub(super) fn change(&mut self, node: usize, change: BucketChange, left_ms: u32) {
        self.step(node, Input::Change { change, left_ms });
    }

    /// Calls the control plane of a running node as the shell does between two steps.
    pub(super) fn update(&mut self, node: usize, tell: impl FnOnce(&mut Cluster)) {
        tell(self.nodes[node].cluster.as_mut().unwrap());
        self.step(node, Input::Tick);
    }

    pub(super) fn tell_to_stop(&mut self, node: usize) {
        self.step(node, Input::Stop);
    }

    pub(super) fn view(&self, node: usize) -> &View {
        self.nodes[node].view.as_deref().expect("every node publishes a view at its start")
    }

    pub(super) fn layout(&self, node: usize) -> Option<&Arc<Layout>> {
        self.nodes[node].view.as_ref().and_then(|view| view.layout.as_ref())
    }

    pub(super) fn id(&self, node: usize) -> NodeId {
        self.nodes[node].id
    }

    pub(super) fn owned(&self, node: usize) -> usize {
        self.layout(node).map_or(0, |layout| layout.owned_by(self.id(node)))
    }

    pub(super) fn reaches(&self, one: usize, other: usize) -> bool {
        self.view(one).reaches(self.id(other))
    }

    pub(super) fn hello(&self, node: usize) -> Hello {
        self.nodes[node].cluster.as_ref().unwrap().hello()
    }

    /// All running nodes follow one layout, and each is listed in it.
    pub(super) fn has_converged(&self) -> bool {
        let up: Vec<usize> = (0..self.nodes.len()).filter(|&node| self.is_up(node)).collect();
        let Some(layout) = self.layout(up[0]) else { return false };
        up.iter().all(|&node| {
            self.layout(node) == Some(layout) && layout.roles.contains_key(&self.id(node))
        })
    }

    pub(super) fn assert_converged(&self) {
        assert!(self.has_converged(), "{}", self.describe());
    }

    pub(super) fn describe(&self) -> String {
        let line = |(index, node): (usize, &Node)| {
            let status = match &node.view {
                None => String::from("stopped"),
                Some(view) => view.status_line(),
            };
            let epoch = self.layout(index).map_or(0, |layout| layout.epoch);
            format!("n{index} ({:?}) epoch {epoch}: {status}\n", node.settings.node())
        };
        let lines: String = self.nodes.iter().enumerate().map(line).collect();
        format!("at {} ms:\n{lines}", self.now_ms())
    }

    fn at(&mut self, delay_us: u64, event: Event) {
        self.next += 1;
        self.queue.insert((self.now_us + delay_us, self.next), event);
    }

    fn now(&self, node: usize) -> Now {
        let unix_ms = BEGIN_UNIX_MS + self.now_ms() - self.nodes[node].behind_ms;
        Now { mono: Mono(self.now_us), unix_ms }
    }

    fn process(&mut self, event: Event) {
        if let Some(node) = self.node_at(&event)
            && self.nodes[node].frozen_us > self.now_us
        {
            return self.at(self.nodes[node].frozen_us - self.now_us, event);
        }
        match event {
            Event::Start(node) => self.boot(node),
            Event::Wake(node, run) => {
                let state = &self.nodes[node];
                let due = state.cluster.as_ref().and_then(Cluster::deadline);
                if state.run == run && due.is_some_and(|due| due.0 <= self.now_us) {
                    self.step(node, Input::Tick);
                }
            }
            Event::Dial(node, run, addr) => {
                if self.nodes[node].run == run && self.nodes[node].dial.contains(&addr) {
                    self.dial(node, addr);
                }
            }
            Event::Deliver(link, to, message) => self.deliver(link, to, message),
            Event::Synced(node, run, seq) => {
                if self.nodes[node].run == run && self.is_up(node) {
                    self.sync(node, seq);
                }
            }
            Event::Break(link) => self.break_link(link),
            Event::Down(node, run, peer) => {
                if self.nodes[node].run == run {
                    self.step(node, Input::LinkDown { node: peer });
                }
            }
        }
    }

    /// The node whose process handles this event.
    fn node_at(&self, event: &Event) -> Option<usize> {
        match event {
            Event::Wake(node, _)
            | Event::Dial(node, ..)
            | Event::Synced(node, ..)
            | Event::Down(node, ..) => Some(*node),
            Event::Deliver(link, to, _) => self.links.get(link).map(|link| link.ends[*to]),
            Event::Start(_) | Event::Break(_) => None,
        }
    }

    fn boot(&mut self, node: usize) {
        let now = self.now(node);
        let entropy = self.rng.random();
        let state = &mut self.nodes[node];
        assert!(state.cluster.is_none(), "a node is started once");
        let settings = Settings { seed: entropy, ..state.settings.clone() };
        state.run += 1;
        state.durable = Seq(0);
        let cluster = Cluster::new(settings, &state.disk, state.records, now);
        let cluster = cluster.expect("a sound disk").with_options(state.options.clone());
        state.cluster.insert(cluster).set_restored(state.restored);
        self.step(node, Input::Tick);
        let epoch = self.layout(node).map_or(0, |layout| layout.epoch);
        assert!(epoch >= self.nodes[node].synced_layout, "a restart forgot a layout");
    }

    /// Dials once, and retries later if that fails or the link breaks.
    fn dial(&mut self, node: usize, addr: String) {
        let run = self.nodes[node].run;
        // An address may have an alias.
        let place = addr.strip_prefix(ALIAS).unwrap_or(&addr);
        let listens =
            |other: &usize| self.is_up(*other) && self.nodes[*other].settings.cluster_addr == place;
        let Some(other) = (0..self.nodes.len()).find(listens) else {
            self.at(REDIAL_MS * 1_000, Event::Dial(node, run, addr.clone()));
            return self.step(node, Input::DialFailed { addr, reason: String::from("refused") });
        };
        let links = self.nodes[node].links.get(&self.id(other)).into_iter().flatten();
        let is_connected = links.map(|id| &self.links[id]).any(|link| link.ends == [node, other]);
        let is_truncated = self.cut.contains(&(node.min(other), node.max(other)));
        let may_send_hello = self.nodes[node].cluster.as_ref().is_some_and(Cluster::may_send_hello);
        if is_connected
            || is_truncated
            || !may_send_hello
            || self.nodes[other].frozen_us > self.now_us
        {
            return self.at(REDIAL_MS * 1_000, Event::Dial(node, run, addr));
        }
        let (mine, theirs) = (self.hello(node), self.hello(other));
        let verdict = |world: &Self, at: usize, hello: &Hello| -> Result<(), Refusal> {
            world.nodes[at].cluster.as_ref().unwrap().admit(hello)
        };
        // As in the shell, the listener checks first, and the dialler only if it was admitted.
        if let Err(refusal) = verdict(self, other, &mine) {
            self.step(other, Input::NotAdmitted { hello: mine, dialed: None });
            self.at(REDIAL_MS * 1_000, Event::Dial(node, run, addr.clone()));
            self.step(node, Input::Refused { dialed: Some(addr), refusal });
        } else if let Err(refusal) = verdict(self, node, &theirs) {
            self.at(REDIAL_MS * 1_000, Event::Dial(node, run, addr.clone()));
            self.step(node, Input::NotAdmitted { hello: theirs, dialed: Some(addr) });
            self.step(other, Input::Refused { dialed: None, refusal });
        } else {
            self.connect([node, other], [mine, theirs], addr);
        }
    }

    fn connect(&mut self, ends: [usize; 2], hellos: [Hello; 2], addr: String) {
        self.next += 1;
        let id = self.next;
        let runs = ends.map(|end| self.nodes[end].run);
        let last_us = [self.now_us; 2];
        self.links.insert(id, Link { addr: addr.clone(), ends, runs, last_us });
        let [mine, theirs] = hellos;
        self.nodes[ends[0]].links.entry(theirs.node).or_default().insert(id);
        self.nodes[ends[1]].links.entry(mine.node).or_default().insert(id);
        self.step(ends[0], Input::LinkUp { hello: theirs, dialed: Some(addr) });
        self.step(ends[1], Input::LinkUp { hello: mine, dialed: None });
    }

    fn break_link(&mut self, id: u64) {
        let Some(link) = self.links.remove(&id) else { return };
        self.at(REDIAL_MS * 1_000, Event::Dial(link.ends[0], link.runs[0], link.addr));
        for (end, other) in [(0, 1), (1, 0)] {
            let (node, peer) = (link.ends[end], self.id(link.ends[other]));
            let state = &mut self.nodes[node];
            if state.run != link.runs[end] || state.cluster.is_none() {
                continue;
            }
            let Some(links) = state.links.get_mut(&peer) else { continue };
            links.remove(&id);
            if links.is_empty() {
                state.links.remove(&peer);
                self.process(Event::Down(node, link.runs[end], peer));
            }
        }
    }

    fn deliver(&mut self, id: u64, to: usize, message: Message) {
        let Some(link) = self.links.get(&id) else { return };
        let (node, from) = (link.ends[to], link.ends[1 - to]);
        let state = &self.nodes[node];
        let cut = self.cut.contains(&(node.min(from), node.max(from)));
        if state.run == link.runs[to] && state.cluster.is_some() && !cut {
            self.step(node, Input::Peer { from: self.id(from), message });
        }
    }

    fn sync(&mut self, node: usize, seq: Seq) {
        let state = &mut self.nodes[node];
        while let Some((first, _)) = state.unsynced.front() {
            if *first > seq {
                break;
            }
            let (_, record) = state.unsynced.pop_front().unwrap();
            state.disk.insert(record.slot, record.body);
            state.records += 1;
        }
        let records = state.records;
        state.durable = state.durable.max(seq);
        let (ready, held) = state.held.drain(..).partition(|(depends_on, _, _)| *depends_on <= seq);
        state.held = held;
        let ready: Vec<(Seq, NodeId, Message)> = ready;
        for (_, to, message) in ready {
            self.send(node, to, &message);
        }
        self.step(node, Input::Stored { records });
        self.step(node, Input::Durable { upto: seq });
    }

    fn step(&mut self, node: usize, input: Input) {
        let now = self.now(node);
        let state = &mut self.nodes[node];
        let Some(cluster) = &mut state.cluster else { return };
        let mut out = Output::default();
        cluster.step(now, input, &mut out);
        let due = cluster.deadline();
        state.restored = cluster.restored();
        let run = state.run;
        let Output { messages, records, view, digests, dial, reset, notices } = out;
        for (node, digests) in digests {
            let said = digests.iter().map(|&(partition, digest)| ((node, partition), digest));
            state.digests.extend(said);
        }
        state.notices.extend(notices.into_iter().map(|(_, text)| text));
        for peer in reset {
            let links = self.nodes[node].links.get(&peer).cloned().unwrap_or_default();
            for link in links {
                self.at(0, Event::Break(link));
            }
        }
        if let Some((seq, _)) = records.last() {
            let seq = *seq;
            self.nodes[node].unsynced.extend(records);
            let delay = self.rng.random_range(0..=self.sync_us_max);
            self.at(delay, Event::Synced(node, run, seq));
        }
        for (seq, to, message) in messages {
            if seq <= self.nodes[node].durable {
                self.send(node, to, &message);
            } else {
                self.nodes[node].held.push((seq, to, message));
            }
        }
        if let Some(dial) = dial {
            for addr in dial.difference(&self.nodes[node].dial.clone()) {
                self.at(0, Event::Dial(node, run, addr.clone()));
            }
            self.nodes[node].dial = dial;
        }
        if let Some(view) = view {
            self.check(node, &view);
            self.record_seen(node, &view);
            self.nodes[node].view = Some(view);
        }
        if let Some(due) = due {
            self.at(due.0.saturating_sub(self.now_us), Event::Wake(node, run));
        }
        if matches!(self.nodes[node].view.as_ref().map(|view| &view.phase), Some(Phase::Refused(_)))
        {
            // The process exits; its last view stays readable.
            let view = self.nodes[node].view.clone();
            self.kill(node);
            self.nodes[node].view = view;
        }
    }

    fn send(&mut self, node: usize, to: NodeId, message: &Message) {
        // Use the newest link, since an older one may lead to a process that has since restarted.
        let Some(&id) = self.nodes[node].links.get(&to).and_then(BTreeSet::last) else { return };
        let Some(link) = self.links.get_mut(&id) else { return };
        let end = usize::from(link.ends[0] == node);
        let delay = self.rng.random_range(1..=self.delay_us_max);
        let at = (self.now_us + delay).max(link.last_us[end] + 1);
        link.last_us[end] = at;
        if self.loss_percent > 0 && self.rng.random_range(0..100) < self.loss_percent {
            return;
        }
        if self.next.is_multiple_of(CODED_EVERY) {
            let bytes = postcard::to_stdvec(message).unwrap();
            let sent = (FRAME_HEAD_BYTES + bytes.len() as u64) * CODED_EVERY;
            let is_abroad = self.layout(node).is_some_and(|it| !it.same_site(self.id(node), to));
            self.nodes[node].sent_bytes += sent;
            self.nodes[node].sent_abroad_bytes += if is_abroad { sent } else { 0 };
            assert_eq!(postcard::from_bytes::<Message>(&bytes).as_ref(), Ok(message));
        }
        self.at(at - self.now_us, Event::Deliver(id, end, message.clone()));
    }

    fn record_seen(&mut self, node: usize, view: &View) {
        let now_ms = self.now_ms();
        let state = &mut self.nodes[node];
        let before = state.view.as_ref().map(|view| &view.members);
        for (&id, member) in &view.members {
            let before = before.and_then(|members| members.get(&id));
            let opinion = |member: &Member| (member.reachable, member.health);
            if before.is_none_or(|before| opinion(before) != opinion(member)) {
                state.seen.push((now_ms, id, member.clone()));
            }
        }
    }

    /// Checks the safety invariants.
    fn check(&mut self, node: usize, view: &View) {
        let state = &mut self.nodes[node];
        if let Some(actor) = view.actor
            && state.view.as_ref().is_none_or(|before| before.actor.is_none())
        {
            assert!(state.actors.last().is_none_or(|last| *last < actor), "an epoch came twice");
            state.actors.insert(actor);
        }
        if matches!(view.phase, Phase::Upgrading(_)) {
            // A node that began without a layout has its actor already.
            let actor_before = state.view.as_ref().and_then(|before| before.actor);
            assert!(view.layout.is_none() && view.actor == actor_before);
            assert_eq!(view.recall, RollbackStatus::Asking);
        }
        let Some(layout) = &view.layout else { return };
        assert_eq!(layout.feature_level, LEVEL_MAX, "the shards got an old layout");
        let before = state.view.as_ref().and_then(|view| view.layout.as_ref());
        if before.is_some_and(|before| Arc::ptr_eq(before, layout)) {
            return;
        }
        state.synced_layout = layout.epoch;
        let cluster = *self.cluster_of.entry(view.me).or_insert(layout.cluster);
        assert_eq!(cluster, layout.cluster, "a node belongs to two clusters");
        let hash = layout.hash();
        let decided = *self.decided.entry((layout.cluster, layout.epoch)).or_insert(hash);
        assert_eq!(decided, hash, "two layouts have one epoch");
        let in_site = |site| layout.members_of(site).len().min(layout.site_replicas(site).into());
        let row: usize = layout.sites().map(in_site).sum();
        assert!(layout.epoch > 1 || layout.table.iter().all(|owners| owners.len() == row));
    }

    /// How many clusters there are.
    pub(super) fn clusters(&self) -> usize {
        self.cluster_of.values().collect::<BTreeSet<_>>().len()
    }
}

impl Node {
    fn new(settings: Settings) -> Self {
        Self {
            id: settings.node(),
            settings,
            options: Options::default(),
            cluster: None,
            behind_ms: 0,
            frozen_us: 0,
            sent_bytes: 0,
            sent_abroad_bytes: 0,
            run: 0,
            disk: BTreeMap::new(),
            records: 0,
            restored: None,
            copy: None,
            unsynced: VecDeque::new(),
            durable: Seq(0),
            held: Vec::new(),
            dial: BTreeSet::new(),
            links: BTreeMap::new(),
            view: None,
            notices: Vec::new(),
            seen: Vec::new(),
            digests: BTreeMap::new(),
            actors: BTreeSet::new(),
            synced_layout: 0,
        }
    }
}
