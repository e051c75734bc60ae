//! The control plane: membership, partition ownership and failure detection.
//!
//! It publishes one [`View`] at a time to the shards, which never query it. Like a shard, it is one
//! struct with a `step` that never blocks, never fails, and reads no clock or global randomness.
//! Each part owns its state and borrows a shared context; [`Cluster`] routes inputs to them.
//!
//! Only Paxos changes ownership. Gossip just spreads each node's address and current layout, and
//! data requests never wait for consensus on a layout.
//!
//! A node whose stored layout has an old format publishes none, until the members have upgraded it
//! (`layout/upgrade.rs`).
//!
//! Bootstrap needs no designated first node. Nodes form a cluster when every seed of every node is
//! among them, and all have durably accepted the first layout. Two clusters form only if the seed
//! graph is disconnected.

mod bootstrap;
mod context;
mod invariants;
mod journal;
mod layout;
mod membership;
pub mod message;
mod options;
mod publisher;
pub mod ring;
mod routing;
mod shell;
#[cfg(test)]
mod tests;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;

use bytes::Bytes;

pub use bootstrap::intent::Intent;
pub use invariants::ClusterCheck;
pub use journal::{Ballot, NodePosition, WalPosition};
pub use layout::encoding::LEVEL_MAX;
pub use layout::extension::Extension;
pub use layout::placement::next as place;
pub(crate) use layout::sites::SiteId;
pub use layout::sites::{SITE_DEFAULT, check_site_name, qualified_zone, split_zone};
pub use layout::{CAPACITY_DEFAULT, ClusterId, Layout, LayoutHash, Owners, Role};
pub(crate) use membership::clocks::ClockReport;
pub use membership::facts::GOSSIP_MS_DEFAULT;
pub use membership::identity::{Settings, node_id};
pub use membership::restored::Restored;
pub(crate) use membership::restored::late_rollback_warning;
pub use membership::round_trips::RoundTrips;
pub use membership::secret::{
    AuthError, AuthMessage, Claim, Exchange, Next, Nonce, Proof, SECRET_BYTES, Secret,
};
pub use membership::stray::RefusedRequests;
pub use message::{Hello, Message, Refusal};
pub use options::Options;
pub use view::{Health, Member, Phase, RollbackStatus, View};

use crate::api::{BucketChange, Mode};
use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::limits;
use crate::marks::sometimes;
use crate::seq::Seq;
use crate::time::{Mono, Now, earliest};
use bootstrap::Bootstrap;
use context::Context;
use journal::Recovered;
use layout::buckets::BucketChanges;
use layout::chain::Chain;
use layout::consensus::Consensus;
use layout::settling::Settling;
use membership::clocks::Clocks;
use membership::failure::detector::FailureDetector;
use membership::gossip::Gossip;
use membership::handshake::Handshakes;
use membership::identity::next_epoch;
use membership::join::Joins;
use membership::restored::{ForkWatch, WaitLog};
use membership::rollback::RollbackDetector;
use membership::witnesses::Witnesses;
use publisher::Publisher;
use ring::{NextLink, RingView};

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
        /// The newest durable record.
        upto: Seq,
    },
    /// A local shard's partition clock digests, to be gossiped to the other replicas.
    Digests(Vec<(PartitionId, u64)>),
    /// The WAL is durable up to this record, from any writer. Passed at least once a second while
    /// the WAL grows.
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
    cx: Context,
    handshakes: Handshakes,
    bootstrap: Bootstrap,
    consensus: Consensus,
    joins: Joins,
    buckets: BucketChanges,
    ring: ring::Driver,
    settling: Settling,
    rollback: RollbackDetector,
    forks: ForkWatch,
    restore_waits: WaitLog,
    gossip: Gossip,
    detector: FailureDetector,
    clocks: Clocks,
    publisher: Publisher,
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
        let chain = Chain::recovered(recovered.chain);
        let generation = next_epoch(recovered.epoch, now.unix_ms);
        Ok(Self {
            consensus: Consensus::new(recovered.acceptor, chain.epoch())?,
            cx: Context::new(settings, generation, chain, now),
            handshakes: Handshakes::new(generation),
            bootstrap: Bootstrap::new(recovered.join_target, now.mono),
            joins: Joins::default(),
            buckets: BucketChanges::default(),
            ring: ring::Driver::default(),
            settling: Settling::default(),
            rollback: RollbackDetector::new(
                recovered.rebuild,
                records,
                recovered.epoch.map_or(generation, |last| last + 1)..generation,
                recovered.peer_positions,
                Witnesses::new(recovered.unheard, recovered.bypassed),
                now.mono,
            ),
            forks: ForkWatch::default(),
            restore_waits: WaitLog::default(),
            gossip: Gossip::new(recovered.moved, now.mono),
            detector: FailureDetector::new(now.mono),
            clocks: Clocks::new(now.mono),
            publisher: Publisher::default(),
        })
    }

    /// The same control plane with other options. Call it before the first step.
    #[must_use]
    pub fn with_options(mut self, options: Options) -> Self {
        if options.mode == Some(Mode::PrimarySecondary) {
            // Every member holds the one partition.
            (self.cx.settings.partitions, self.cx.settings.replicas) = (1, limits::REPLICAS_MAX);
        }
        self.cx.options = options;
        self
    }

    /// Handles one input and appends the resulting output to `out`.
    pub fn step(&mut self, now: Now, input: Input, out: &mut Output) {
        mem::swap(&mut self.cx.out, out);
        self.cx.now = now;
        if self.cx.generation_seq.is_none() {
            self.start();
        }
        self.check_links();
        self.on_input(input);
        if self.rollback.is_checking() {
            self.check_seeds();
        }
        self.consensus.on_tick(&mut self.cx);
        self.bootstrap.on_tick(&mut self.cx, &mut self.consensus);
        self.propose_changes();
        self.with_rollback(RollbackDetector::on_tick);
        if self.rollback.can_recover_vote(&self.cx) && self.consensus.is_idle(now.mono) {
            let outcome = self.consensus.recover_vote(&mut self.cx);
            self.on_outcome(outcome);
        }
        self.settle();
        if self.rollback.restored().is_some() {
            self.follow_restore();
        }
        if self.restore_waits.is_due(now.mono) {
            let view = RingView::new(&self.cx, &self.gossip, &self.detector, &self.rollback);
            let waits = view.restore_waits();
            self.restore_waits.on_look(&mut self.cx, waits);
        }
        self.gossip.on_tick(&mut self.cx);
        self.detector.on_tick(&mut self.cx, &mut self.gossip.facts);
        while let Some(message) = self.cx.take_loopback() {
            self.on_message(self.cx.me, message);
        }
        self.clocks.on_tick(&mut self.cx);
        self.handshakes.stray.on_tick(&mut self.cx);
        if self.cx.changed {
            self.publish();
        }
        mem::swap(&mut self.cx.out, out);
    }

    /// When the next `Tick` is due; `None` = only an input changes anything.
    pub fn deadline(&self) -> Option<Mono> {
        let cx = &self.cx;
        if cx.generation_seq.is_none() {
            return Some(cx.now.mono);
        }
        let next_proposal = self.consensus.next_attempt().filter(|_| !self.rollback.is_checking());
        earliest([
            cx.links.deadline(),
            self.consensus.deadline(),
            self.bootstrap.deadline(cx),
            self.joins.deadline(next_proposal),
            self.buckets.deadline(next_proposal),
            self.ring.deadline(cx),
            self.settling_due(),
            self.rollback.deadline(cx, next_proposal),
            self.gossip.deadline(cx),
            self.detector.deadline(cx),
            self.clocks.deadline(cx),
            self.handshakes.stray.deadline(),
        ])
        .map(|due| due.max(cx.now.mono))
    }

    fn start(&mut self) {
        let cx = &mut self.cx;
        self.rollback.on_start(cx);
        if cx.name() != cx.settings.name {
            let text = format!(
                "this node is already a member named {}; --node-id {} has no effect",
                cx.name(),
                cx.settings.name
            );
            cx.out.warn(text);
        }
        if let Some(text) = cx.chain.layout().and_then(Layout::note_on_old_defaults) {
            cx.out.warn(text);
        }
        if self.consensus.acceptor().accepted.is_none()
            && let Some(first) = self.bootstrap.single_node_layout(cx)
        {
            self.adopt(&Arc::new(first));
        }
        self.cx.stop_if_removed();
        self.check_seeds();
        self.with_rollback(RollbackDetector::check);
    }

    /// Tells the startup check whether an only member still waits for a seed.
    fn check_seeds(&mut self) {
        let cx = &self.cx;
        let is_silent = cx.member_count() == 1 && !self.bootstrap.seeds.silent(cx).is_empty();
        self.with_rollback(|rollback, cx| rollback.await_seed(cx, is_silent));
    }

    /// Spreads the partitions at risk, and notices when a restored directory is complete again.
    fn follow_restore(&mut self) {
        self.rollback.at_risk().clone_into(&mut self.gossip.own_at_risk);
        if let (Some(report), Some(layout)) = (&self.gossip.own_report, self.cx.chain.layout())
            && report.is_complete(layout)
        {
            self.rollback.on_shards_complete(&self.cx);
        }
        self.gossip.is_restored = self.rollback.restored().is_some();
    }

    /// Sends the heartbeats that are due, and closes dead links.
    fn check_links(&mut self) {
        let cx = &mut self.cx;
        let heartbeats = cx.links.on_tick(cx.now.mono, |to, ping| cx.out.send_now(to, ping));
        cx.changed |= heartbeats.has_lost;
        if heartbeats.paused_ms > 0 {
            self.detector.on_pause(heartbeats.paused_ms);
        }
        cx.out.reset.extend(cx.links.take_dead(cx.now.mono));
    }

    /// Runs the three sources of layout changes. The first that has one gets the proposer.
    fn propose_changes(&mut self) {
        let (now, is_checked) = (self.cx.now.mono, !self.rollback.is_checking());
        let view = RingView::new(&self.cx, &self.gossip, &self.detector, &self.rollback);
        let is_idle = self.consensus.is_idle(now);
        let joined = self.joins.on_tick(&view, &self.bootstrap.intents, is_idle);
        let defined = self.buckets.on_tick(&self.cx).filter(|_| is_idle && is_checked);
        // Without a majority, joins and bucket changes cannot be decided, so they must not hold up
        // a forced removal.
        let was_forcing = self.ring.is_forcing();
        let next = joined.or(defined).map(|layout| {
            self.ring.forced_link().unwrap_or(NextLink { layout, forced_voters: None })
        });
        let may_propose = is_idle && is_checked && next.is_none();
        let ring = self.ring.on_tick(&view, &self.consensus, may_propose);
        if self.ring.is_forcing() && !was_forcing {
            self.consensus.abandon();
        }
        let Some(NextLink { layout, forced_voters }) = next.or(ring) else { return };
        match forced_voters {
            None => self.consensus.propose_change(&mut self.cx, layout),
            Some(voters) => self.consensus.propose_forced(&mut self.cx, layout, voters),
        }
    }

    /// Proposes the unchanged layout if that is due, which also upgrades an old one. Any other
    /// proposal does as much, and so goes first.
    fn settle(&mut self) {
        self.settling.on_tick(self.cx.now.mono);
        if self.settling_due().is_some_and(|due| due <= self.cx.now.mono)
            && let Some(unchanged) = self.cx.chain.layout().map(Layout::successor)
        {
            sometimes!("a member began to settle an open ballot", self.consensus.is_open());
            self.consensus.propose_change(&mut self.cx, unchanged);
        }
    }

    fn settling_due(&self) -> Option<Mono> {
        self.settling.due(&self.ring_view(), &self.consensus).filter(|_| !self.ring.is_forcing())
    }

    /// Calls the rollback detector. If it switches to a new epoch, drops the gossip and the
    /// proposal of the old one.
    fn with_rollback(&mut self, call: impl FnOnce(&mut RollbackDetector, &mut Context)) {
        let (me, generation) = (self.cx.me, self.cx.generation);
        call(&mut self.rollback, &mut self.cx);
        if self.cx.generation != generation {
            self.gossip.facts.retain(|node| node != me);
            self.consensus.abandon();
        }
    }

    /// Acts on a change of the layout, the links or this node's state.
    fn publish(&mut self) {
        let Self { cx, handshakes, bootstrap, rollback, gossip, detector, publisher, .. } = self;
        bootstrap::intent::check_mode(cx);
        membership::site_checks::check_own_site(cx);
        cx.changed = false;
        gossip.store_addresses(cx);
        bootstrap.seeds.log_problems(cx);
        detector.update_unreachable(cx, &gossip.facts);
        publisher.publish(cx, bootstrap, &handshakes.stray, rollback, gossip, detector);
        publisher.dial(cx, bootstrap, &handshakes.stray, gossip);
    }
}
