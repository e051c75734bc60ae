//! The control plane: membership, partition ownership and failure detection.
//!
//! It publishes one [`View`] at a time to the shards, which never query it. Like a shard, it is one
//! struct with a `step` that never blocks, never fails, and reads no clock or global randomness.

mod bootstrap;
mod journal;
mod layout;
mod membership;
pub mod message;
mod options;
mod publisher;
pub mod ring;
#[cfg(test)]
mod tests;
mod view;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

pub use bootstrap::intent::Intent;
pub(crate) use journal::{SLOT_LOG_FORMAT, SLOT_LOG_FORMAT_4};
pub(crate) use layout::extension::LEVEL_3;
pub use layout::extension::{Extension, LEVEL_1, LEVEL_2, LEVEL_MAX};
pub use layout::placement::next as place;
pub use layout::{CAPACITY_DEFAULT, ClusterId, Layout, LayoutHash, Owners, Role};
pub(crate) use membership::clocks::ClockReport;
pub use membership::facts::GOSSIP_MS_DEFAULT;
pub use membership::identity::{Settings, node_id};
pub use membership::secret::{
    AuthError, AuthMessage, Claim, Exchange, Next, Nonce, Proof, SECRET_BYTES, Secret,
};
pub use message::{Hello, Message, Refusal};
pub use options::Options;
pub use view::{Health, Member, Phase, RollbackStatus, View};

// The released names.
#[doc(hidden)]
pub use self::{AuthError as NotProven, AuthMessage as Said, RollbackStatus as Recall};

use crate::api::{BucketChange, Mode};
use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::limits;
use crate::marks::sometimes;
use crate::seq::Seq;
use crate::time::{Mono, Now};
use bootstrap::Unborn;
use journal::{AcceptorRecord, Journal, Recovered};
use layout::buckets::Wishes;
use layout::chain::Chain;
use layout::consensus::Attempts;
use membership::facts::Facts;
use membership::join::Newcomers;
use membership::links::Links;
use membership::probe::Prober;
use membership::rollback::Amnesia;
use membership::suspicion::Suspicions;

/// Partition clock digests published by one node.
pub type Digests = Arc<[(PartitionId, u64)]>;

/// An event that drives the control plane.
#[derive(Clone, Debug)]
pub enum Input {
    /// The control plane's deadline is due.
    Tick,
    /// A handshake succeeded. This is passed for every link, even a second one to the same node,
    /// because its address may be a seed.
    LinkUp {
        /// The peer's hello.
        hello: Hello,
        /// The dialled address; `None` for an inbound link.
        dialed: Option<String>,
    },
    /// The last link to a node is gone.
    LinkDown {
        /// The disconnected node.
        node: NodeId,
    },
    /// A handshake ended because [`Cluster::admit`] refused the hello of the other side.
    NotAdmitted {
        /// The peer's hello.
        hello: Hello,
        /// The dialled address; `None` for an inbound link.
        dialed: Option<String>,
    },
    /// A handshake ended because the other side refused this node.
    Refused {
        /// The dialled address; `None` for an inbound link.
        dialed: Option<String>,
        /// The peer's reason.
        refusal: Refusal,
    },
    /// Dialling an address from `Output::dial` failed. The shell keeps retrying by itself.
    DialFailed {
        /// The dialled address.
        addr: String,
        /// The operating system's error.
        reason: String,
    },
    /// A message from another node. It may be delayed, duplicated, reordered, or sent before that
    /// node restarted.
    Peer {
        /// The sending node.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// Every record at or below this is on stable storage.
    Durable {
        /// The newest such record.
        upto: Seq,
    },
    /// A local shard's partition clock digests, to be gossiped to the other replicas.
    Digests(Vec<(PartitionId, u64)>),
    /// The log is durable up to this record, from any writer. Passed at least once a second while
    /// the log grows.
    Stored {
        /// Log sequence number of the newest one.
        records: u64,
    },
    /// A shard has rebuilt all its partitions.
    Rebuilt {
        /// The shard's index.
        shard: u16,
        /// The epoch of the data loss, from [`RollbackStatus::Lost`].
        since: u32,
    },
    /// A client requests a bucket change. A later view shows when it is committed.
    Change {
        /// The requested change.
        change: BucketChange,
        /// The client's timeout in milliseconds, after which the change is dropped.
        left_ms: u32,
    },
    /// The process is about to stop, so the peers must be told.
    Stop,
}

/// The output of the control plane. The caller owns it and drains it after every step.
#[derive(Debug, Default)]
pub struct Output {
    /// Messages, each with the record that must be durable before it is sent.
    pub messages: Vec<(Seq, NodeId, Message)>,
    /// Records to persist, numbered from 1 in order of creation.
    pub records: Vec<(Seq, ControlRecord)>,
    /// A new view to publish.
    pub view: Option<Arc<View>>,
    /// Other nodes' digests of partitions that this node also replicates, for the shards. They
    /// change too often to be part of the view.
    pub digests: Vec<(NodeId, Digests)>,
    /// The addresses to which the shell must keep links, redialling with backoff. Set only when
    /// they change.
    pub dial: Option<BTreeSet<String>>,
    /// Nodes whose links are open but dead. The shell closes and redials them.
    pub reset: Vec<NodeId>,
    /// Lines for the operator's log, with their severity.
    pub notices: Vec<(Severity, String)>,
}

/// The severity of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// An expected event.
    Info,
    /// An event that needs the operator's attention.
    Warning,
}

/// A persistent record of the control plane. The newest record of a slot replaces the older ones,
/// and recovery returns the newest of each slot. The body is opaque to the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControlRecord {
    /// The slot, which identifies the piece of state.
    pub slot: u8,
    /// The encoded state.
    pub body: Bytes,
}

/// The control plane of one node.
///
/// The shell calls [`Cluster::step`] once with [`Input::Tick`] after making it, then with every
/// input and whenever [`Cluster::deadline`] is due. It passes a handshake as `LinkUp` when both
/// sides admitted each other, and as `NotAdmitted` or `Refused` otherwise.
#[derive(Debug)]
pub struct Cluster {
    settings: Settings,
    options: Options,
    me: NodeId,
    /// Epoch of this start: the generation of this node and the epoch of its actor.
    generation: u32,
    /// The epoch with which this process started.
    started_as: u32,
    /// The journal record of the newest epoch; `None` until it is written.
    generation_seq: Option<Seq>,
    /// The epoch that writes are minted under, once there is one.
    minting: Option<u32>,
    now: Now,
    rng: Xoshiro256PlusPlus,
    journal: Journal,
    amnesia: Amnesia,
    links: Links,
    chain: Chain,
    acceptor: AcceptorRecord,
    attempts: Attempts,
    unborn: Unborn,
    seeds: bootstrap::seeds::Seeds,
    moved: membership::addresses::Moved,
    /// Linked nodes that run an earlier release, with the highest feature level of each.
    old_peers: BTreeMap<NodeId, u32>,
    /// How linked nodes that are about to bootstrap or join were started.
    intents: BTreeMap<NodeId, Intent>,
    newcomers: Newcomers,
    wishes: Wishes,
    ring: ring::Driver,
    facts: Facts,
    /// Digests to pass to the shards.
    digests: Vec<(NodeId, Digests)>,
    prober: Prober,
    suspicions: Suspicions,
    clocks: membership::clocks::Clocks,
    next_gossip: Mono,
    /// Messages to this node itself, each with the record that must be durable first.
    mail: VecDeque<(Seq, Message)>,
    cloned_since: Option<Mono>,
    /// Refusals that were already logged.
    warned: BTreeSet<String>,
    refused: Option<Refusal>,
    stopping: bool,
    /// Whether the view or the addresses to dial may have changed.
    changed: bool,
    published: Option<Arc<View>>,
    dialed: BTreeSet<String>,
}

impl Cluster {
    /// Creates the control plane from the newest control record of each slot and the highest log
    /// sequence number.
    ///
    /// Fails if a record is corrupt or has a newer format; the process must then not start.
    pub fn new(
        settings: Settings,
        recovered: &BTreeMap<u8, Bytes>,
        records: u64,
        now: Now,
    ) -> Result<Self, Refusal> {
        let recovered = Recovered::read(recovered)?;
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(settings.seed);
        let chain = Chain::recovered(recovered.chain);
        let instance = chain.epoch() + 1;
        let acceptor = recovered.acceptor.filter(|acceptor| acceptor.instance >= instance);
        if acceptor.as_ref().is_some_and(|acceptor| acceptor.instance > instance) {
            // The node voted on the successor of a layout that is missing. Its log has a gap, and a
            // second vote in a decided epoch could undo the decision.
            return Err(Refusal::new(
                message::CODE_MEMORY_LOST,
                "the latest layout is missing from the log; restore the data directory from a \
                 backup, or empty it completely and start with --replace",
            ));
        }
        sometimes!("a promise was found at recovery", acceptor.is_some());
        let generation = membership::identity::next_epoch(recovered.epoch, now.unix_ms);
        Ok(Self {
            me: settings.node(),
            generation,
            started_as: generation,
            generation_seq: None,
            minting: None,
            now,
            journal: Journal::default(),
            amnesia: Amnesia::new(recovered.healing, records, recovered.others, now.mono),
            // A random start, so that a response meant for an earlier process matches no ping.
            links: Links::new(now.mono, rng.random::<u64>() >> 1),
            rng,
            acceptor: acceptor.unwrap_or_else(|| AcceptorRecord::of(instance)),
            chain,
            attempts: Attempts::default(),
            unborn: Unborn::remembering(recovered.asked),
            seeds: bootstrap::seeds::Seeds::new(now.mono),
            moved: recovered.moved,
            old_peers: BTreeMap::new(),
            intents: BTreeMap::new(),
            newcomers: Newcomers::default(),
            wishes: Wishes::default(),
            ring: ring::Driver::default(),
            facts: Facts::default(),
            digests: Vec::new(),
            prober: Prober::new(now.mono),
            suspicions: Suspicions::default(),
            clocks: membership::clocks::Clocks::new(now.mono),
            next_gossip: now.mono,
            mail: VecDeque::new(),
            cloned_since: None,
            warned: BTreeSet::new(),
            refused: None,
            stopping: false,
            changed: true,
            published: None,
            dialed: BTreeSet::new(),
            settings,
            options: Options::default(),
        })
    }

    /// The same control plane with other options. Call it before the first step.
    #[must_use]
    pub fn with_options(mut self, options: Options) -> Self {
        if options.mode == Some(Mode::PrimarySecondary) {
            // Every member holds the one partition.
            (self.settings.partitions, self.settings.replicas) = (1, limits::REPLICAS_MAX);
        }
        Self { options, ..self }
    }

    /// Handles one input and appends the resulting output to `out`.
    pub fn step(&mut self, now: Now, input: Input, out: &mut Output) {
        self.now = now;
        if self.generation_seq.is_none() {
            self.start(out);
        }
        let look = self.links.on_time(now.mono, |to, ping| Self::tell_at_once(to, ping, out));
        self.changed |= look.has_lost;
        if look.stood_still_ms > 0 {
            self.prober.on_standstill();
            self.suspicions.forgive(look.stood_still_ms);
        }
        out.reset.extend(self.links.take_dead(now.mono));
        self.on_input(input, out);
        self.attempts_on_time(out);
        self.unborn_on_time(out);
        self.newcomers_on_time(out);
        self.wishes_on_time(out);
        self.ring_on_time(out);
        self.amnesia_on_time(out);
        self.gossip_on_time(out);
        self.watch_on_time(out);
        self.read_mail(out);
        self.clocks_on_time(out);
        out.digests.append(&mut self.digests);
        if self.changed {
            self.check_mode();
            self.changed = false;
            self.close_old_links(out);
            self.remember_addresses(out);
            self.warn_of_seeds(out);
            self.watch_members();
            self.publish(out);
            self.dial(out);
        }
    }

    /// When the next `Tick` is due; `None` = only an input changes anything.
    pub fn deadline(&self) -> Option<Mono> {
        if self.generation_seq.is_none() {
            return Some(self.now.mono);
        }
        let unborn = self.chain.newest().is_none() && self.refused.is_none();
        let linked = self.links.iter().next().is_some();
        [
            self.links.deadline(),
            self.attempts.deadline(),
            self.newcomers.deadline(self.next_proposal()),
            self.wishes.deadline(self.next_proposal()),
            self.ring_deadline(),
            self.amnesia_deadline(),
            self.prober.deadline(),
            self.clocks_deadline(),
            self.suspicions.deadline(self.member_count()),
            unborn.then(|| self.unborn.deadline()),
            (linked && self.chain.newest().is_some()).then_some(self.next_gossip),
        ]
        .into_iter()
        .flatten()
        .min()
        .map(|due| due.max(self.now.mono))
    }

    /// The acceptor's current epoch and promised ballot. For observers.
    pub fn promised(&self) -> (u64, message::Ballot) {
        (self.acceptor.instance, self.acceptor.promised)
    }

    fn start(&mut self, out: &mut Output) {
        self.generation_seq = Some(self.journal.remember_epoch(self.generation, out));
        if self.name() != self.settings.name {
            let text = format!(
                "this node is already a member named {}; --node-id {} has no effect",
                self.name(),
                self.settings.name
            );
            out.notices.push((Severity::Warning, text));
        }
        let bound = self.acceptor.accepted.is_some() || self.unborn.asked.is_some();
        if self.chain.newest().is_none() && self.bootstraps_alone() && !bound {
            let cluster = ClusterId(self.rng.random());
            let roles = BTreeMap::from([(self.me, self.settings.role())]);
            let first = self.first_layout(cluster, roles, self.options.bootstrap_level);
            self.adopt(&Arc::new(first), out);
        }
        self.stop_if_removed();
        self.judge_memory(out);
    }

    fn on_input(&mut self, input: Input, out: &mut Output) {
        match input {
            Input::Tick | Input::DialFailed { .. } => {}
            Input::LinkUp { hello, dialed } => self.on_link_up(hello, dialed, out),
            Input::NotAdmitted { hello, dialed } => self.on_not_admitted(&hello, dialed, out),
            Input::Refused { dialed, refusal } => self.on_refused(dialed, refusal, out),
            Input::LinkDown { node } => {
                self.changed |= self.links.on_down(node);
                self.unborn.on_down(node);
                self.intents.remove(&node);
            }
            Input::Peer { from, message } => {
                // Without a link, the message is stale and cannot be answered.
                if self.links.peer(from).is_some() {
                    self.on_message(from, message, out);
                }
            }
            Input::Durable { upto } => {
                self.journal.on_durable(upto);
                self.judge_after_catching_up(out);
                self.changed = true;
            }
            Input::Digests(digests) => self.say_digests(digests),
            Input::Stored { records } => self.on_stored(records),
            Input::Rebuilt { shard, since } => self.on_rebuilt(shard, since, out),
            Input::Change { change, left_ms } => self.on_change(change, left_ms),
            Input::Stop => self.on_stop(out),
        }
    }

    fn on_link_up(&mut self, hello: Hello, dialed: Option<String>, out: &mut Output) {
        let node = hello.node;
        if let Some(addr) = dialed {
            self.unborn.on_answer(addr, node);
        }
        if self.chain.newest().is_some_and(|link| link.layout.roles.contains_key(&node)) {
            self.meet(&hello);
        }
        let (unborn, generation) = (hello.cluster.is_none(), hello.generation);
        self.links.on_up(hello);
        self.hurry_bootstrap();
        self.clocks.hurry(self.now.mono);
        self.changed = true;
        self.remind(node, generation, out);
        // An unjoined peer may be in the layout already, if it was away when the bootstrap was
        // decided.
        if unborn {
            self.tell_standing(node, out);
        }
    }

    fn on_message(&mut self, from: NodeId, message: Message, out: &mut Output) {
        match message {
            Message::Ping { seq } => Self::tell_at_once(from, Message::Ack { seq }, out),
            Message::Ack { seq } => self.changed |= self.links.on_ack(from, seq, self.now.mono),
            Message::PingReq { seq, node } => {
                let is_heard = self.links.hears(node, self.now.mono);
                Self::tell_at_once(from, Message::PingReqAck { seq, is_heard }, out);
            }
            Message::PingReqAck { seq, is_heard } => self.prober.on_word(from, seq, is_heard),
            Message::Leaving => {
                if let Some(peer) = self.links.peer_mut(from) {
                    peer.leaving = true;
                    self.changed = true;
                }
            }
            Message::GossipSyn { epoch, hash, sum } => {
                self.on_gossip_syn(from, (epoch, hash), sum, out);
            }
            Message::GossipSynAck { known } => self.on_gossip_syn_ack(from, &known, out),
            Message::GossipAck { news, behind } => self.on_gossip_ack(from, news, behind, out),
            Message::LayoutPull { from_epoch } => self.on_pull(from, from_epoch, out),
            Message::LayoutPush { asked_from, chain } => {
                self.on_chain(from, asked_from, &chain, out);
            }
            Message::PaxPrepare { instance, ballot, fresh_birth } => {
                self.on_prepare(from, instance, ballot, fresh_birth.as_ref(), out);
            }
            Message::PaxPromise { instance, ballot, accepted } => {
                self.on_promise(from, instance, ballot, accepted, out);
            }
            Message::PaxAccept { ballot, layout } => self.on_accept(from, ballot, layout, out),
            Message::PaxAccepted { instance, ballot } => {
                self.on_accepted(from, instance, ballot, out);
            }
            Message::PaxReject { instance, ballot, promised } => {
                self.on_reject(instance, ballot, promised);
            }
            Message::BirthSeeds(told) => self.on_birth_seeds(from, told, out),
            Message::Belongs { cluster } => self.on_belongs(from, cluster),
            Message::Intent(intent) => self.on_intent(from, intent),
            Message::JoinRequest => self.on_join_request(from, ring::JoinOptions::default(), out),
            Message::JoinAs(options) => self.on_join_request(from, options, out),
            Message::JoinPending { text } => self.on_join_pending(&text),
            Message::Holds(extent) => self.on_holds(from, extent),
            Message::Remembers(told) => self.on_remembers(from, told, out),
            Message::ClockQuestion { asked } => self.on_clock_question(from, asked, out),
            Message::ClockAnswer { asked, unix_ms } => {
                self.clocks.on_answer(from, asked, unix_ms, self.now.mono);
            }
            Message::JoinRefused { refusal } => {
                if self.chain.newest().is_none() {
                    self.refuse(refusal);
                }
            }
        }
    }

    fn on_birth_seeds(&mut self, from: NodeId, told: message::BootstrapInfo, out: &mut Output) {
        if self.chain.newest().is_some() {
            self.tell_standing(from, out);
            return;
        }
        if self.unborn.on_told(from, told) {
            self.hurry_bootstrap();
        }
        self.changed = true;
    }

    fn on_belongs(&mut self, from: NodeId, cluster: ClusterId) {
        if let Some(peer) = self.links.peer_mut(from) {
            peer.cluster = Some(cluster);
            peer.knows_me_not = true;
            self.changed = true;
        }
    }

    fn on_stop(&mut self, out: &mut Output) {
        self.stopping = true;
        self.changed = true;
        for (node, _) in self.links.iter() {
            Self::tell_at_once(node, Message::Leaving, out);
        }
        self.spread_leave(out);
    }

    /// Handles this node's messages to itself whose records are durable.
    fn read_mail(&mut self, out: &mut Output) {
        while let Some((seq, message)) = self.mail.pop_front() {
            if !self.journal.is_durable(seq) {
                self.mail.push_front((seq, message));
                return;
            }
            self.on_message(self.me, message, out);
        }
    }
}
