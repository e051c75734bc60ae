//! The data plane: one struct per core that owns partitions and answers for them.
//!
//! `step` is the whole interface: it never waits, never fails, and reads neither
//! clock nor chance. What it sends rests on puts that may not be durable yet; each reply and each
//! message names the newest put that it rests on, and the shell lets it go once that is durable.
//!
//! A handler reads everything that it needs before it changes anything. Where a record is cold, or
//! a batch holds a key, the input is parked as it came and runs again from the start.

mod admin;
mod anti_entropy;
mod batch;
mod coordinator;
mod dedup;
mod dispatch;
mod hints;
pub mod message;
mod ownership;
mod partition;
mod read;
mod replica;
mod replica_set;
mod table;
#[cfg(test)]
mod tests;
mod write;

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

pub use batch::log::BATCH_LOG_BUCKET;
pub use dedup::requests::REFUSED_BUCKET;
pub use hints::{HINT_BUCKET, HintBytes, HintsHeld, hinted};
pub use message::Message;
pub use table::{Batch, Group, IndexEntry, Lookup, Record, Records, Stamp, Table};

pub use crate::seq::Seq;

use crate::api::{BucketChange, Fault, Op, Reply, Request, RequestId};
use crate::causality::{NodeId, PartitionClock};
use crate::cluster::{Layout, View};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::{PASSED_ON_REMEMBERED, REQUESTS_REMEMBERED, SHARDS_MAX};
use crate::marks::sometimes;
use crate::prefetch;
use crate::time::{Hlc, HlcClock, Mono, Now};
use anti_entropy::AntiEntropy;
pub use anti_entropy::{Divergence, SyncConfig};
use batch::Batches;
use batch::locks::Address;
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

/// Names one client request between shell and shard; each gets exactly one reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// One of the shards of a node, from 0.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ShardId(pub u16);

/// What happens to a shard.
#[derive(Clone, Debug)]
pub enum Input {
    /// The deadline that it asked for is due, or a job has work.
    Tick,
    /// A client asks.
    Client {
        /// Names the reply.
        ticket: Ticket,
        /// What it asks.
        request: Box<Request>,
    },
    /// A shard speaks: of another node, or another shard of this one. Late, repeated, reordered,
    /// or from a past life of that node.
    Peer {
        /// Which node.
        from: NodeId,
        /// What it says.
        message: Message,
    },
    /// A record of this token that was `Cold` is in memory now, or is known to be damaged.
    Fetched {
        /// Its token.
        token: Token,
    },
    /// Every put at or below this is on stable storage.
    Durable {
        /// The newest such put.
        upto: Seq,
    },
    /// The control plane published a new view.
    View(Arc<View>),
    /// Another node said the digests of the clocks of some partitions, as its shards handed them in
    /// ([`Output::digests`]).
    Digests {
        /// Which node.
        node: NodeId,
        /// What it says of each.
        digests: Arc<[(PartitionId, u64)]>,
    },
}

impl Input {
    /// The token of the key that it is about, if it is a request for a single one or a write of
    /// another member, and whether that key is read.
    pub fn key(&self) -> Option<(Token, bool)> {
        match self {
            Self::Client { request, .. } => {
                let is_read = matches!(request.op, Op::Get { .. });
                request.op.key().map(|key| (key.token, is_read))
            }
            Self::Peer { message: Message::Replicate { items, .. }, .. } => {
                items.first().map(|item| (item.key.token, false))
            }
            Self::Peer { .. }
            | Self::Tick
            | Self::Fetched { .. }
            | Self::Durable { .. }
            | Self::View(_)
            | Self::Digests { .. } => None,
        }
    }
}

/// What a shard does. The caller owns it and empties it after every turn.
#[derive(Debug, Default)]
pub struct Output {
    /// Replies to clients, each with the put that it rests on.
    pub replies: Vec<(Seq, Ticket, Box<Reply>)>,
    /// What to say instead of a reply whose put is not durable by then: a disk may be stuck. In the
    /// order of those replies.
    pub late: Vec<(Ticket, Mono, Late)>,
    /// Messages, each with the put that it rests on. One to this node itself goes to another of
    /// its shards; a shard never sends to itself.
    pub messages: Vec<(Seq, NodeId, Message)>,
    /// Digests of the clocks of partitions, for the other nodes to compare with theirs, each with
    /// the put that it rests on.
    pub digests: Vec<(Seq, (PartitionId, u64))>,
    /// The losses of memory, each by its epoch, after which all partitions of this shard are whole
    /// again, with the put that this rests on.
    pub rebuilt: Vec<(Seq, u32)>,
    /// Changes of buckets that clients want, with the milliseconds that they wait: for the control
    /// plane, which puts them into the layout.
    pub changes: Vec<(BucketChange, u32)>,
}

/// Why a reply did not come in time whose put is not durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Late {
    /// A read: nothing was changed.
    TimedOut,
    /// A write, which may yet become durable.
    Unknown(RequestId),
}

/// What a shard starts from.
#[derive(Debug, Default)]
pub struct ShardConfig {
    /// Which shard of its node it is.
    pub shard: ShardId,
    /// Number of shards of its node, 1 to 64.
    pub shards: u16,
    /// Seed of its chance.
    pub seed: u64,
    /// How its node finds out what replicas lack.
    pub sync: SyncConfig,
    /// What the log told.
    pub recovered: Recovered,
    /// What hints may count in all shards of the node, in bytes.
    pub hint_bytes: HintBytes,
}

/// What a shard takes from the log when it starts.
#[derive(Debug, Default)]
pub struct Recovered {
    /// The clock of every partition of which there were records: the fold over their dots. Those
    /// of other shards are passed over.
    pub clocks: BTreeMap<PartitionId, PartitionClock>,
    /// Whether records of unknown keys were lost, so that no partition may answer for its keys
    /// until it has been rebuilt.
    pub rebuilding: bool,
    /// The highest timestamp of any record.
    pub hlc: Hlc,
    /// Which requests the newest records carry out, the oldest first.
    pub stamps: Vec<(Token, Stamp)>,
    /// When something of a token ends, in milliseconds since the Unix epoch.
    pub expiring: Vec<(Token, u64)>,
    /// Notes of requests that are not led here, as keys of [`REFUSED_BUCKET`].
    pub refused: Vec<Key>,
    /// Whether the log holds every request that it was ever told of.
    pub is_complete: bool,
}

/// What a shard counts, from its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Losers that writes took because there were too many, or they were too old.
    pub conflicts_dropped: u64,
    /// Objects sent to replicas that a read found stale.
    pub read_repairs: u64,
    /// Keys sent to other members that had missed something of them.
    pub synced: u64,
    /// Reads that were sent to one more member because an answer was late.
    pub hedges: u64,
    /// Timestamps that led the wall clock by so much that they were not adopted.
    pub clock_skews: u64,
    /// Values that were taken away because they were over.
    pub expired: u64,
}

/// The data plane of one core.
#[derive(Debug)]
pub struct Shard {
    id: ShardId,
    view: Option<Arc<View>>,
    ownership: Ownership,
    partitions: Partitions,
    clock: HlcClock,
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
    counters: Counters,
    /// Requests of clients for keys of which this node holds no copy, since somebody looked.
    detours: u64,
}

/// The world of one step, handed to every handler.
struct StepContext<'a, T> {
    now: Now,
    table: &'a mut T,
    out: &'a mut Output,
}

/// Who waits for an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// A client of this shard.
    Client(Ticket),
    /// The shard that forwarded the request.
    Peer { node: NodeId, call: CallId },
}

impl Shard {
    /// A shard with what its node's log told of it. Until the first view arrives it refuses
    /// everything.
    ///
    /// # Panics
    /// When the numbers do not describe a shard.
    pub fn new(config: ShardConfig) -> Self {
        let ShardConfig { shard, shards, seed, sync, mut recovered, hint_bytes } = config;
        assert!(shards >= 1, "a node has at least one shard");
        assert!(shards <= SHARDS_MAX, "a node has at most {SHARDS_MAX} shards");
        let [lasting, passed_on] =
            [REQUESTS_REMEMBERED, PASSED_ON_REMEMBERED].map(|all| all / usize::from(shards));
        let requests = RequestTable::new(lasting, passed_on, &mut recovered);
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut partitions = Partitions::new(shard.0, shards);
        for (token, expiry_ms) in recovered.expiring {
            partitions.expiring.note_end(token, expiry_ms);
        }
        Self {
            id: shard,
            view: None,
            ownership: Ownership::new(recovered.clocks, recovered.rebuilding),
            partitions,
            clock: HlcClock::default(),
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
            counters: Counters::default(),
            detours: 0,
        }
    }

    /// These keys are about to be read, where it says so, or written: fetches what that needs of
    /// their partitions.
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

    /// Takes one input and appends to `out` what follows from it.
    pub fn step<T: Table>(&mut self, now: Now, input: Input, table: &mut T, out: &mut Output) {
        let mut step = StepContext { now, table, out };
        match input {
            Input::Tick => self.on_tick(&mut step),
            Input::Client { ticket, request } => self.on_client(&mut step, ticket, request),
            Input::Peer { from, message } => self.on_peer(&mut step, from, message),
            Input::Fetched { token } => self.on_fetched(&mut step, token),
            Input::Durable { upto } => self.loopback.on_durable(upto),
            Input::View(view) => self.on_view(&mut step, view),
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
            self.operations.deadline(),
            self.queues.parked.deadline(),
            self.queues.behind.deadline(),
            self.batches.logs.deadline(),
            self.partitions.expiring.deadline(),
            self.anti_entropy.deadline(),
            self.hints.deadline(),
        ];
        due.into_iter().flatten().min()
    }

    /// Whether a job has work, which [`Shard::work`] does a slice of.
    pub fn has_work(&self) -> bool {
        self.has_pages()
    }

    /// Does a slice of the jobs: at most `units` records.
    pub fn work<T: Table>(&mut self, now: Now, table: &mut T, out: &mut Output, units: u32) {
        let mut step = StepContext { now, table, out };
        self.work_on_pages(&mut step, units);
        self.run_loopback(&mut step);
    }

    /// What it counted since it started.
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// Logged batches that this shard holds the log of: under way, or to be finished.
    pub fn logged_batches(&self) -> usize {
        self.batches.logs.len()
    }

    /// Operations and jobs that are not done yet, and inputs that wait for a key.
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
        self.finish_batches(step);
        self.purge(step);
        self.sync_on_time(step);
        self.hand_off_on_time(step);
    }

    fn on_peer<T: Table>(&mut self, step: &mut StepContext<'_, T>, from: NodeId, message: Message) {
        if let Message::Forward { call, .. } = &message
            && !self.dedup.forwards.is_news(from, *call)
        {
            sometimes!("a repeated forward was ignored");
            return;
        }
        self.on_message(step, from, message);
    }

    /// Hands a message, which may have been parked meanwhile, to the one who knows what to do.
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
    }

    /// Handles what this shard sent to itself, as far as it is durable, and what waited for keys
    /// that a batch let go.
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
            step.out.messages.push((depends_on, to, message));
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

    /// Answers whoever waits.
    fn answer<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        origin: Origin,
        depends_on: Seq,
        reply: Reply,
    ) {
        // It is moved many times on its way.
        let reply = Box::new(reply);
        match origin {
            Origin::Client(ticket) => step.out.replies.push((depends_on, ticket, reply)),
            Origin::Peer { node, call } => {
                self.send(step, depends_on, node, Message::ForwardReply { call, reply });
            }
        }
    }

    /// Sends a reply that rests on a put, or `late` where that is not durable by `deadline`. A peer
    /// that forwarded the request has a deadline of its own.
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

    /// The row of a partition; `None` where no layout is known or the partition lies outside it.
    fn replica_set(&self, id: PartitionId) -> Option<ReplicaSet> {
        Some(ReplicaSet::new(self.layout()?.table.get(usize::from(id.0))?))
    }

    /// What people call a node.
    fn name(&self, node: NodeId) -> String {
        let role = self.layout().and_then(|layout| layout.roles.get(&node));
        role.map_or_else(|| node.to_string(), |role| role.name.clone())
    }

    /// What a client is told where another shard would be told `why`.
    fn fault_of(&self, why: Nack) -> Fault {
        match why {
            Nack::Overloaded => coordinator::overloaded("too many inputs wait for the disk"),
            Nack::DiskFull | Nack::HintsFull => Fault::DiskFull,
            Nack::Expired => Fault::TimedOut,
            Nack::Stopping => Fault::ShuttingDown,
            Nack::Rebuilding | Nack::NotOwner | Nack::Done => {
                self.unavailable_here(coordinator::words(why))
            }
        }
    }

    /// This node cannot do it now; nothing was changed.
    fn unavailable_here(&self, why: &str) -> Fault {
        let name = self.me().map_or_else(String::new, |me| self.name(me));
        Fault::Unavailable { needed: 1, answered: 0, detail: format!("{name} {why}") }
    }
}

impl Late {
    /// What the client is told.
    pub fn fault(self) -> Fault {
        match self {
            Self::TimedOut => Fault::TimedOut,
            Self::Unknown(request_id) => {
                let detail = String::from("its leader has not yet made it durable");
                Fault::OutcomeUnknown { request_id, detail }
            }
        }
    }
}
