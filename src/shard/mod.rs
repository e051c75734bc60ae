//! The data plane: one `Shard` per core, which owns partitions and serves requests for them.
//!
//! `step` is the whole interface. It never blocks, never fails, and reads no clock or global
//! randomness. Its output may depend on puts that are not durable yet, so each reply and message
//! names the newest put that it depends on, and the shell sends it only once that put is durable.
//!
//! A handler reads everything that it needs before it changes anything. If a record is cold or a
//! batch has locked a key, the input is parked unchanged and later reruns from the start.

mod admin;
mod anti_entropy;
mod batch;
mod consensus;
mod coordinator;
mod dedup;
mod dispatch;
mod hints;
mod memory;
pub mod message;
mod ownership;
mod partition;
mod read;
mod redis;
mod replica;
mod replica_set;
mod ring;
mod search;
mod table;
#[cfg(test)]
mod tests;
mod write;
mod wrong_clock;

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

pub use batch::log::BATCH_LOG_BUCKET;
pub use consensus::Envelope;
pub(crate) use consensus::{ACCEPTOR_BUCKET, AcceptedSlot, RESULT_BUCKET};
pub use dedup::requests::REFUSED_BUCKET;
pub use hints::{HINT_BUCKET, HintBytes, HintsHeld, hinted};
pub(crate) use memory::{MemoryBudget, MemoryUse};
pub use message::Message;
pub use search::SearchMessage;
pub use table::{Batch, Group, IndexEntry, Lookup, Record, Records, Stamp, Table};

pub use crate::seq::Seq;

use self::ring::Ring;
use crate::api::{BucketChange, Fault, Op, Reply, Request, RequestId};
use crate::causality::{NodeId, PartitionClock};
use crate::cluster::{Layout, View};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::{PASSED_ON_REMEMBERED, REQUESTS_REMEMBERED, SHARDS_MAX};
use crate::marks::sometimes;
use crate::prefetch;
use crate::time::{ClockCheck, Hlc, HlcClock, Mono, Now};
use anti_entropy::AntiEntropy;
pub use anti_entropy::{Divergence, SyncConfig};
use batch::Batches;
use batch::locks::Address;
use consensus::Consensus;
use dedup::Dedup;
use dedup::forwards::Forwards;
use dedup::outcome::Inquiry;
use dedup::requests::RequestTable;
use dispatch::latency::Latency;
use dispatch::loopback::Loopback;
use dispatch::operations::Operations;
use dispatch::parked::{Queue, WaitQueues};
use hints::{Hints, Offer};
use message::{CallId, Nack, Route};
use ownership::Ownership;
use partition::owned::Partitions;
use replica::range_read::Pages;
use replica_set::{REPLICA_SET_MAX, ReplicaSet};
use write::clock::WriteClock;

/// Identifies one client request between shell and shard. Each ticket gets exactly one reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The index of a shard within its node, starting at 0.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ShardId(pub u16);

/// An event that drives a shard.
#[derive(Clone, Debug)]
pub enum Input {
    /// The shard's deadline is due, or a job has work.
    Tick,
    /// A client request.
    Client {
        /// Identifies the request for its reply.
        ticket: Ticket,
        /// The request.
        request: Box<Request>,
    },
    /// A message from another shard, on this node or another. It may be delayed, duplicated,
    /// reordered, or sent before that node restarted.
    Peer {
        /// The sending node.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// A `Cold` record of this token is now in memory, or is known to be corrupt.
    Fetched {
        /// The record's token.
        token: Token,
    },
    /// Every put at or below this is on stable storage.
    Durable {
        /// The newest such put.
        upto: Seq,
    },
    /// The control plane published a new view.
    View(Arc<View>),
    /// Another node gossiped the partition clock digests that its shards published
    /// ([`Output::digests`]).
    Digests {
        /// The node that published the digests.
        node: NodeId,
        /// The digest of each partition.
        digests: Arc<[(PartitionId, u64)]>,
    },
}

impl Input {
    /// For a single-key request or a replicated write, the key's token and whether it is a read.
    pub fn key(&self) -> Option<(Token, bool)> {
        match self {
            Self::Client { request, .. } => {
                let is_read = matches!(request.op, Op::Get { .. });
                request.op.key().map(|key| (key.token, is_read))
            }
            Self::Peer { message, .. } => {
                let Message::Replicate { items, .. } = message.unfenced().1 else { return None };
                items.first().map(|item| (item.key.token, false))
            }
            Self::Tick
            | Self::Fetched { .. }
            | Self::Durable { .. }
            | Self::View(_)
            | Self::Digests { .. } => None,
        }
    }
}

/// The output of a shard. The caller owns it and drains it after every event-loop iteration.
#[derive(Debug, Default)]
pub struct Output {
    /// Replies to clients, each with the put that must be durable before it is sent.
    pub replies: Vec<(Seq, Ticket, Box<Reply>)>,
    /// Timeout replies, to be sent instead if a reply's put is not durable by the deadline (the
    /// disk may be stuck). In the same order as those replies.
    pub late: Vec<(Ticket, Mono, Late)>,
    /// Messages, each with the put that must be durable before it is sent. A message to this node
    /// is for another of its shards; a shard's messages to itself never appear here.
    pub messages: Vec<(Seq, NodeId, Message)>,
    /// Partition clock digests to gossip, each with the put that must be durable first.
    pub digests: Vec<(Seq, (PartitionId, u64))>,
    /// The data losses (by epoch) from which all of this shard's partitions have been rebuilt, each
    /// with the put that must be durable first.
    pub rebuilt: Vec<(Seq, u32)>,
    /// Bucket changes for the control plane to commit to the layout, each with its client's timeout
    /// in milliseconds.
    pub changes: Vec<(BucketChange, u32)>,
}

/// The timeout reply for a request whose put did not become durable in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Late {
    /// A read: nothing was changed.
    TimedOut,
    /// A write, which may yet become durable.
    Unknown(RequestId),
}

/// The configuration and recovered state with which a shard starts.
#[derive(Debug, Default)]
pub struct ShardConfig {
    /// The shard's index within its node.
    pub shard: ShardId,
    /// Number of shards of its node, 1 to 64.
    pub shards: u16,
    /// The seed of the shard's random number generator.
    pub seed: u64,
    /// The node's anti-entropy settings.
    pub sync: SyncConfig,
    /// The state recovered from the log.
    pub recovered: Recovered,
    /// The limit on hint size for the whole node, in bytes.
    pub hint_bytes: HintBytes,
}

/// The state that a shard recovers from the log at startup.
#[derive(Debug, Default)]
pub struct Recovered {
    /// The clock of every partition that had records, folded from their dots. Partitions of other
    /// shards are ignored.
    pub clocks: BTreeMap<PartitionId, PartitionClock>,
    /// Whether records of unknown keys were lost, so that no partition may serve reads until it has
    /// been rebuilt.
    pub rebuilding: bool,
    /// The highest timestamp of any record.
    pub hlc: Hlc,
    /// The idempotency records in the newest log records, oldest first.
    pub stamps: Vec<(Token, Stamp)>,
    /// Expiry times by token, in milliseconds since the Unix epoch.
    pub expiring: Vec<(Token, u64)>,
    /// Fenced request ids, as keys of [`REFUSED_BUCKET`].
    pub refused: Vec<Key>,
    /// Whether the log still holds every request id that was ever written to it.
    pub is_complete: bool,
}

/// A shard's counters since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Losing siblings that writes dropped because they were too many or too old.
    pub conflicts_dropped: u64,
    /// Objects sent to replicas that a read found stale.
    pub read_repairs: u64,
    /// Keys that anti-entropy pushed to other replicas.
    pub synced: u64,
    /// Hedged reads: extra requests sent because a response was late.
    pub hedges: u64,
    /// Timestamps that were too far ahead of the wall clock to be adopted.
    pub clock_skews: u64,
    /// Expired values that were removed.
    pub expired: u64,
}

/// The data plane of one core.
#[derive(Debug)]
pub struct Shard {
    id: ShardId,
    view: Option<Arc<View>>,
    bootstrap: admin::bootstrap::Bootstrap,
    ownership: Ownership,
    partitions: Partitions,
    clock: HlcClock,
    write_clock: WriteClock,
    clock_check: ClockCheck,
    random: Xoshiro256PlusPlus,
    operations: Operations,
    queues: WaitQueues,
    batches: Batches,
    dedup: Dedup,
    pages: Pages,
    loopback: Loopback,
    latency: Latency,
    anti_entropy: AntiEntropy,
    hints: Hints,
    ring: Ring,
    consensus: Consensus,
    redis: redis::Redis,
    memory: MemoryBudget,
    counters: Counters,
    /// Client requests for keys that this node does not replicate, since the count was last taken.
    detours: u64,
}

/// The context of one step, passed to every handler.
struct StepContext<'a, T> {
    now: Now,
    table: &'a mut T,
    out: &'a mut Output,
}

/// The recipient of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// A client of this shard.
    Client(Ticket),
    /// The shard that forwarded the request.
    Peer { node: NodeId, call: CallId },
}

impl Shard {
    /// Creates a shard from its recovered state. It refuses all requests until the first view
    /// arrives.
    ///
    /// # Panics
    /// When the shard index or the shard count is out of range.
    pub fn new(config: ShardConfig) -> Self {
        let ShardConfig { shard, shards, seed, sync, mut recovered, hint_bytes } = config;
        assert!(shards >= 1, "a node has at least one shard");
        assert!(shards <= SHARDS_MAX, "a node has at most {SHARDS_MAX} shards");
        let [lasting, passed_on] =
            [REQUESTS_REMEMBERED, PASSED_ON_REMEMBERED].map(|all| all / usize::from(shards));
        let ring = Ring::new(&mut recovered);
        let requests = RequestTable::new(lasting, passed_on, &mut recovered);
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut partitions = Partitions::new(shard.0, shards);
        for (token, expiry_ms) in recovered.expiring {
            partitions.expiring.note_end(token, expiry_ms);
        }
        Self {
            id: shard,
            view: None,
            bootstrap: admin::bootstrap::Bootstrap::default(),
            ownership: Ownership::new(recovered.clocks, recovered.rebuilding),
            partitions,
            clock: HlcClock::default(),
            write_clock: WriteClock::default(),
            clock_check: ClockCheck::default(),
            operations: Operations::new(shard, random.random()),
            random,
            queues: WaitQueues::default(),
            batches: Batches::default(),
            dedup: Dedup { requests, forwards: Forwards::default() },
            pages: Pages::default(),
            loopback: Loopback::default(),
            latency: Latency::default(),
            anti_entropy: AntiEntropy::new(sync, shards),
            hints: Hints::new(hint_bytes.0 / u64::from(shards)),
            consensus: Consensus::default(),
            redis: redis::Redis::new(shards),
            ring,
            memory: MemoryBudget::default(),
            counters: Counters::default(),
            detours: 0,
        }
    }

    /// Prefetches the partition state needed for these upcoming accesses. The flag is true for
    /// reads.
    pub(crate) fn prefetch(&self, keys: &[(Token, bool)]) {
        let Some(layout) = self.layout() else { return };
        let partition = |(token, _): &(Token, bool)| token.partition(layout.partitions);
        for id in keys.iter().map(partition) {
            self.partitions.prefetch(id);
            prefetch::fetch(layout.row(id));
        }
        let written = keys.iter().filter(|(_, is_read)| !is_read).map(partition);
        written.filter_map(|id| self.partitions.owned(id)).for_each(|it| it.clock().prefetch());
    }

    /// Handles one input and appends the resulting output to `out`.
    pub fn step<T: Table>(&mut self, now: Now, input: Input, table: &mut T, out: &mut Output) {
        self.follow_clock(now);
        let mut step = StepContext { now, table, out };
        match input {
            Input::Tick => self.on_tick(&mut step),
            Input::Client { ticket, request } => self.on_client(&mut step, ticket, request),
            Input::Peer { from, message } => self.on_peer(&mut step, from, message),
            Input::Fetched { token } => self.on_fetched(&mut step, token),
            Input::Durable { upto } => self.loopback.on_durable(upto),
            Input::View(view) => {
                self.on_view(&mut step, &view);
                self.update_index_feed(&mut step);
                self.bootstrap_on_view(&mut step);
            }
            Input::Digests { node, digests } => self.on_digests(now, node, &digests),
        }
        self.run_loopback(&mut step);
        self.note_found(&mut step);
        if self.partitions.take_news() {
            self.anti_entropy.wake(now.mono);
        }
    }

    /// When a `Tick` is due at the latest.
    pub fn deadline(&self) -> Option<Mono> {
        let due = [
            self.bootstrap.deadline,
            self.operations.deadline(),
            self.queues.parked.deadline(),
            self.queues.behind.deadline(),
            self.batches.logs.deadline(),
            self.partitions.expiring.deadline(),
            self.anti_entropy.deadline(),
            self.hints.deadline(),
            self.partitions.feed.deadline(),
            self.ring.deadline(),
            self.consensus.deadline(),
        ];
        due.into_iter().flatten().min()
    }

    /// Whether a background job has work for [`Shard::work`].
    pub fn has_work(&self) -> bool {
        self.has_pages() || self.consensus.has_work()
    }

    /// Runs background jobs for at most `units` records.
    pub fn work<T: Table>(&mut self, now: Now, table: &mut T, out: &mut Output, units: u32) {
        let mut step = StepContext { now, table, out };
        self.work_on_pages(&mut step, units);
        self.run_loopback(&mut step);
        self.run_logs(&mut step);
        if self.partitions.take_news() {
            self.anti_entropy.wake(now.mono);
        }
    }

    /// The shard's counters since startup.
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// Number of batch logs on this shard, for batches in progress or awaiting replay.
    pub fn logged_batches(&self) -> usize {
        self.batches.logs.len()
    }

    /// The number of unfinished operations and jobs, and the number of parked inputs.
    pub fn waiting(&self) -> (usize, usize) {
        let jobs = self.pages.len() + self.batches.locks.len();
        (self.operations.len() + jobs, self.queues.parked.len() + self.queues.behind.len())
    }

    fn on_tick<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        let now = step.now.mono;
        while let Some(waiting) =
            self.queues.parked.take_due(now).or_else(|| self.queues.behind.take_due(now))
        {
            sometimes!("a parked input died with its deadline");
            self.refuse_waiting(step, waiting, Nack::Expired);
        }
        while let Some((id, operation)) = self.operations.take_due(step.now.mono) {
            self.on_timer(step, id, operation);
        }
        self.bootstrap_on_time(step);
        self.finish_batches(step);
        self.purge(step);
        self.sync_on_time(step);
        self.hand_off_on_time(step);
        self.recheck_index_feed(step);
        self.ring_on_time(step);
        self.consensus_on_time(step);
    }

    fn on_peer<T: Table>(&mut self, step: &mut StepContext<'_, T>, from: NodeId, message: Message) {
        let Some(message) = self.pass_fence(step, from, message) else { return };
        if let Message::Forward { call, .. } = &message
            && !self.dedup.forwards.is_news(from, *call)
        {
            sometimes!("a repeated forward was ignored");
            return;
        }
        self.on_message(step, from, message);
    }

    /// Dispatches a new or previously parked message to its handler.
    fn on_message<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        from: NodeId,
        message: Message,
    ) {
        if message.left_ms() == Some(0) {
            return self.refuse_message(step, from, &message, Nack::Expired);
        }
        match message {
            Message::Forward { call, partition, request } => {
                self.on_forward(step, from, call, partition, request);
            }
            Message::Replicate { .. } => self.on_replicate(step, from, message),
            Message::Read { .. } => self.on_read(step, from, message),
            Message::ForwardReply { call, .. }
            | Message::ReplicateAck { call, .. }
            | Message::ReadReply { call, .. }
            | Message::PageReply { call, .. }
            | Message::CountReply { call, .. }
            | Message::ExplainReply { call, .. }
            | Message::VerifyReply { call, .. }
            | Message::OutcomeReply { call, .. }
            | Message::Held { call, .. }
            | Message::Applied { call, .. } => self.on_answer(step, from, call, message),
            Message::ReplicateBatch { call, left_ms, items, .. } => {
                self.on_replicate_batch(step, from, call, left_ms, items);
            }
            Message::Hold { call, partition, batch, work } => {
                self.on_hold(step, from, Address { call, partition, batch }, work);
            }
            Message::Apply { call, batch, parts, .. } => {
                self.on_apply(step, from, call, batch, parts);
            }
            Message::Release { batch, .. } => self.on_release(from, batch),
            Message::Consensus(envelope) => self.on_consensus(step, from, *envelope),
            Message::Page { .. } => self.on_page(step, from, message),
            Message::Count { call, partition, bucket } => {
                self.on_count(step, from, call, partition, bucket);
            }
            Message::Outcome { call, partition, key, id, deny, left_ms } => {
                let inquiry = Inquiry { call, partition, key, id, deny, left_ms };
                self.on_outcome(step, from, inquiry);
            }
            Message::Explain { call, partition, key } => {
                self.on_explain(step, from, call, partition, key);
            }
            Message::Verify { call, partition } => self.on_verify(step, from, call, partition),
            Message::ClockSummary { partition, clock, wants_answer } => {
                self.on_clock_summary(step, from, partition, clock.as_ref(), wants_answer);
            }
            Message::Ring(message) => self.on_ring_message(step, from, message),
            Message::Search(message) => self.on_search_message(step, from, *message),
            Message::CompareKeys { partition } => self.on_compare_keys(step, from, partition),
            Message::Hint { call, partition, left_ms, target, item } => {
                self.on_hint(step, from, Offer { call, partition, left_ms, target, item });
            }
        }
    }

    fn on_fetched<T: Table>(&mut self, step: &mut StepContext<'_, T>, token: Token) {
        self.read_fetched(step, token);
        if self.queues.parked.fetched(token) {
            sometimes!("a cold record came and its inputs went on");
            self.run_again(step, token, Queue::Record);
        }
        self.purge_fetched(step, token);
        self.recall_fetched(step, token);
        self.hand_off_fetched(step, token);
        self.leftover_fetched(step, token);
        self.consensus.on_fetched();
    }

    /// Handles this shard's messages to itself whose puts are durable, and reruns the inputs that
    /// waited for newly released keys.
    fn run_loopback<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        loop {
            if let Some((token, queue)) = self.queues.freed.pop_front() {
                self.run_again(step, token, queue);
            } else if let Some(message) = self.loopback.pop() {
                let me = self.me().expect("a shard that sends to itself knows its name");
                self.on_message(step, me, message);
            } else {
                break;
            }
        }
        self.note_batch_logs(step);
    }

    /// Sends to a shard: of another node, another one of this node, or this one itself.
    fn send<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        depends_on: Seq,
        to: NodeId,
        message: Message,
    ) {
        let shard = match message.route() {
            Route::Partition(id) => self.partitions.shard_of(id),
            Route::Shard(shard) => shard.0,
        };
        if Some(to) == self.me() && shard == self.id.0 {
            self.loopback.push(depends_on, message);
        } else {
            sometimes!("a message crossed to another shard of its node", Some(to) == self.me());
            step.out.messages.push((depends_on, to, message.fenced(self.ring_epoch())));
        }
    }

    /// Sends to a shard of this node.
    fn send_home<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        depends_on: Seq,
        message: Message,
    ) {
        let me = self.me().expect("a shard that has work to do knows its node");
        self.send(step, depends_on, me, message);
    }

    /// Sends a reply to its client, or to the shard that forwarded the request.
    fn answer<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        origin: Origin,
        depends_on: Seq,
        reply: Reply,
    ) {
        // Boxed because it is moved many times on its way out.
        let reply = Box::new(reply);
        match origin {
            Origin::Client(ticket) => step.out.replies.push((depends_on, ticket, reply)),
            Origin::Peer { node, call } => {
                self.send(step, depends_on, node, Message::ForwardReply { call, reply });
            }
        }
    }

    /// Sends a reply once its put is durable, or `late` if that has not happened by `deadline`. A
    /// peer that forwarded the request enforces its own deadline.
    fn answer_by<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        origin: Origin,
        (depends_on, reply): (Seq, Reply),
        (deadline, late): (Mono, Late),
    ) {
        if let Origin::Client(ticket) = origin
            && depends_on > Seq(0)
        {
            step.out.late.push((ticket, deadline, late));
        }
        self.answer(step, origin, depends_on, reply);
    }

    fn me(&self) -> Option<NodeId> {
        self.view.as_ref().map(|view| view.me)
    }

    fn layout(&self) -> Option<&Layout> {
        self.view.as_ref()?.layout.as_deref()
    }

    /// Whether requests may be sent to `node` now.
    fn reaches(&self, node: NodeId) -> bool {
        self.view.as_ref().is_some_and(|view| view.reaches(node))
    }

    /// The replica set of a partition; `None` if there is no layout or no such partition.
    fn replica_set(&self, id: PartitionId) -> Option<ReplicaSet> {
        Some(ReplicaSet::new(self.layout()?.table.get(usize::from(id.0))?))
    }

    /// Every node that stores a partition: its replica set, and during a change the other one too.
    fn holders(&self, id: PartitionId) -> smallvec::SmallVec<[NodeId; 4]> {
        self.layout().map(|layout| layout.holders(id)).unwrap_or_default()
    }

    /// Whether this node is in the replica set that serves reads and coordinates writes.
    fn serves(&self, id: PartitionId) -> bool {
        let row = self.layout().and_then(|layout| layout.table.get(usize::from(id.0)));
        row.zip(self.me()).is_some_and(|(row, me)| row.contains(&me))
    }

    /// A node's display name.
    fn name(&self, node: NodeId) -> String {
        let role = self.layout().and_then(|layout| layout.roles.get(&node));
        role.map_or_else(|| node.to_string(), |role| role.name.clone())
    }

    /// Converts a peer refusal to a client fault.
    fn fault_of(&self, why: Nack) -> Fault {
        match why {
            Nack::Overloaded => {
                coordinator::overloaded("too many requests are waiting for the disk")
            }
            Nack::DiskFull | Nack::HintsFull => Fault::DiskFull,
            Nack::Expired => Fault::TimedOut,
            Nack::Stopping => Fault::ShuttingDown,
            Nack::Rebuilding | Nack::NotOwner | Nack::Done => {
                self.unavailable_here(coordinator::words(why))
            }
        }
    }

    /// The fault for a request that this node cannot serve now. Nothing was changed.
    fn unavailable_here(&self, why: &str) -> Fault {
        let name = self.me().map_or_else(String::new, |me| self.name(me));
        Fault::Unavailable {
            needed: 1,
            answered: 0,
            detail: format!("{name} {why}; nothing was applied; retry shortly"),
        }
    }
}

impl Late {
    /// The fault to send to the client.
    pub fn fault(self) -> Fault {
        match self {
            Self::TimedOut => Fault::TimedOut,
            Self::Unknown(request_id) => {
                let detail = String::from("the coordinator has not yet made it durable");
                Fault::OutcomeUnknown { request_id, detail }
            }
        }
    }
}
