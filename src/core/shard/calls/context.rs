//! The state that all features of a shard share, and the context through which they borrow it.
//!
//! The context holds no feature. A function that takes only a context can read and write records,
//! send messages, park inputs and start operations; whatever else it touches is in its signature.
//!
//! Requests for a log and changes for the observers are only queued here, and the router hands them
//! to their features. The table of request ids and the repair schedule are shared like the records:
//! every write path checks the first before it writes, and any read may add to the second.

use std::collections::VecDeque;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::available::AvailableRequests;
use super::cuts::Cuts;
use super::health::NodeHealth;
use super::held::HeldRequests;
use super::latency::Latency;
use super::loader::Loader;
use super::log_requests::LogRequest;
use super::loopback::Loopback;
use super::parked::{Queue, WaitQueues, Waiting};
use super::{Next, Operation, OperationId, Operations, parked};
use crate::api::deadline::Deadline;
use crate::api::{Fault, Reply, Request, RequestId};
use crate::causality::NodeId;
use crate::hash::{Key, PartitionId, Token};
use crate::limits::{READ_TIMEOUT_MS, TURN_STEPS};
use crate::marks::sometimes;
use crate::shard::protocol::consensus::Envelope;
use crate::shard::protocol::{
    CallId, Counters, Late, Message, Nack, Origin, Output, Route, Seq, ShardId,
};
use crate::shard::replica::{
    Category, Clocks, MemoryBudget, Meter, Partitions, RepairSchedule, RequestTable, Table,
    identity,
};
use crate::shard::view::plan::plan;
use crate::shard::view::{Facts, KeyPlacement, Path, ReplicaSet, ShardView};
use crate::time::{Mono, Now};

/// Declares [`Shared`] and [`Context`] from one list of the parts that a step may change.
macro_rules! shared_state {
    ($($(#[$doc:meta])* $name:ident: $part:ty,)*) => {
        /// The shared state between steps.
        #[derive(Debug)]
        pub(crate) struct Shared {
            pub(crate) id: ShardId,
            pub(crate) memory: MemoryBudget,
            pub(crate) view: ShardView,
            $($(#[$doc])* pub(crate) $name: $part,)*
        }

        /// The shared state during one step, with the time, the storage and the output of that
        /// step. Each part is borrowed by itself, so a function can use several at once.
        pub(crate) struct Context<'a> {
            /// Monotonic time and cluster time, by which values expire.
            pub(crate) now: Now,
            /// The same with this node's own wall clock, for timestamps and request ids.
            pub(crate) own_now: Now,
            pub(crate) table: &'a mut dyn Table,
            pub(crate) out: &'a mut Output,
            pub(crate) id: ShardId,
            pub(crate) memory: MemoryBudget,
            pub(crate) view: &'a ShardView,
            $(pub(crate) $name: &'a mut $part,)*
        }

        impl Shared {
            #[inline]
            pub(crate) fn context<'a>(
                &'a mut self,
                now: Now,
                table: &'a mut dyn Table,
                out: &'a mut Output,
            ) -> Context<'a> {
                let (now, own_now) = (self.clocks.cluster_time(now), now);
                let Self { id, memory, view, $($name,)* } = self;
                Context { now, own_now, table, out, id: *id, memory: *memory, view, $($name,)* }
            }
        }
    };
}

shared_state! {
    partitions: Partitions,
    clocks: Clocks,
    random: Xoshiro256PlusPlus,
    operations: Operations,
    submitted: VecDeque<LogRequest>,
    queues: WaitQueues,
    held: HeldRequests,
    cuts: Cuts,
    available: AvailableRequests,
    loader: Loader,
    loopback: Loopback,
    latency: Latency,
    health: NodeHealth,
    requests: RequestTable,
    repairs: RepairSchedule,
    turn_budget: TurnBudget,
    counters: Counters,
    spanning: SpanningCounts,
    /// Client requests for keys that this node does not replicate, since the count was last taken.
    non_replica_requests: u64,
    /// Whether a transaction may have committed without its messages being published.
    has_dropped_messages: bool,
}

impl Context<'_> {
    /// The memory that all shards of this node have for data, in bytes.
    pub(crate) fn node_memory(&self) -> usize {
        self.memory.0.saturating_mul(self.partitions.shards().into())
    }

    /// The meter to which the tables of this kind are charged.
    #[inline]
    pub(crate) fn meter(&self, category: Category) -> &Meter {
        &self.partitions.account[category]
    }

    /// Times the disk, and schedules an anti-entropy round if anything was put.
    pub(crate) fn end_step(&mut self) {
        self.time_disk();
        if self.partitions.take_changed() {
            self.repairs.wake(self.now.mono);
        }
    }

    /// Sends to a shard: of another node, another one of this node, or this one itself.
    pub(crate) fn send(&mut self, depends_on: Seq, to: NodeId, message: Message) {
        let shard = || match message.route() {
            Route::Partition(id) => self.partitions.shard_of(id),
            Route::Shard(shard) => shard.0 % self.partitions.shards(),
        };
        if self.view.is_me(to) && shard() == self.id.0 {
            self.loopback.push(depends_on, message);
        } else {
            sometimes!("a message crossed to another shard of its node", self.view.is_me(to));
            self.out.messages.push((depends_on, to, message.fenced(self.view.ring_epoch())));
        }
    }

    /// Sends a consensus message, without copying a whole [`Message`] in the usual case.
    pub(crate) fn send_consensus(&mut self, depends_on: Seq, to: NodeId, envelope: Box<Envelope>) {
        if self.view.is_me(to) || self.view.ring_epoch() > 0 {
            self.send(depends_on, to, Message::Consensus(envelope));
        } else {
            self.out
                .messages
                .extend(std::iter::once_with(|| (depends_on, to, Message::Consensus(envelope))));
        }
    }

    /// Sends to a shard of this node.
    pub(crate) fn send_local(&mut self, depends_on: Seq, message: Message) {
        let me = self.view.me().expect("a shard that has work to do knows its node");
        self.send(depends_on, me, message);
    }

    /// Sends a reply to its client, or to the shard that forwarded the request.
    pub(crate) fn answer(&mut self, origin: Origin, depends_on: Seq, reply: Reply) {
        // Boxed because it is moved many times on its way out.
        let reply = Box::new(reply);
        match origin {
            Origin::Client(ticket) if self.available.is_empty() => {
                self.out.replies.push((depends_on, ticket, reply));
            }
            Origin::Client(ticket) => self.answer_or_retry(ticket, depends_on, reply),
            Origin::Peer { node, call } => {
                self.send(depends_on, node, Message::ForwardReply { call, reply });
            }
        }
    }

    /// Sends a reply once its put is durable, or `late` if that has not happened by `deadline`. A
    /// peer that forwarded the request enforces its own deadline.
    pub(crate) fn answer_by(
        &mut self,
        origin: Origin,
        depends_on: Seq,
        reply: Reply,
        deadline: Deadline,
        late: Late,
    ) {
        if let Origin::Client(ticket) = origin
            && depends_on > Seq(0)
        {
            self.out.late.push((ticket, deadline.at(), late));
        }
        self.answer(origin, depends_on, reply);
    }

    /// Replies with a fault.
    pub(crate) fn fail(&mut self, origin: Origin, fault: Fault) {
        self.answer(origin, Seq(0), Reply::Fault(fault));
    }

    /// Acknowledges replicated items once their put is durable, or refuses them.
    pub(crate) fn ack(&mut self, depends_on: Seq, to: NodeId, call: CallId, refusal: Option<Nack>) {
        self.send(depends_on, to, Message::ReplicateAck { call, refusal });
    }

    /// The origin of a request that an operation makes on its own behalf.
    pub(crate) fn origin_of(&self, id: OperationId, request_index: usize) -> Origin {
        let node = self.view.me().expect("a shard that has work to do knows its node");
        Origin::Peer { node, call: self.operations.call(id, request_index) }
    }

    /// The origin of a request whose answer nothing waits for. Its call belongs to no operation.
    pub(crate) fn nobody(&mut self) -> Origin {
        let id = self.operations.open();
        self.origin_of(id, 0)
    }

    /// Takes the first step of an operation under a new id, and keeps it unless it has ended.
    pub(crate) fn start<O: Operation>(
        &mut self,
        id: OperationId,
        operation: Box<O>,
        step: impl FnOnce(Box<O>, &mut Self) -> Next<O>,
    ) {
        let next = step(operation, self);
        self.wait(id, next);
    }

    /// Ends an operation with a reply that depends on no put.
    pub(crate) fn finish<O>(&mut self, origin: Origin, reply: Reply) -> Next<O> {
        self.answer(origin, Seq(0), reply);
        None
    }

    /// Ends an operation with a fault.
    pub(crate) fn abort<O>(&mut self, origin: Origin, fault: Fault) -> Next<O> {
        self.finish(origin, Reply::Fault(fault))
    }

    /// Keeps an operation that has not ended until its next response or timer.
    pub(crate) fn wait<O: Operation>(&mut self, id: OperationId, operation: Next<O>) {
        let Some(operation) = operation else { return };
        match operation.patient_client() {
            None => self.operations.wait(id, operation.wake(), operation),
            Some(ticket) => self.operations.wait_patiently(id, operation.wake(), operation, ticket),
        }
    }

    /// Parks an input under a blocked token.
    pub(crate) fn park(&mut self, token: Token, waiting: Waiting) {
        self.park_in(token, waiting, Queue::Record);
    }

    /// Parks an input in `queue`. The input is refused if too many are waiting.
    pub(crate) fn park_in(&mut self, token: Token, waiting: Waiting, queue: Queue) {
        let left_ms = match &waiting {
            Waiting::Client { request, .. } => request.left_ms,
            Waiting::Suspended(request) => request.left_ms(),
            Waiting::Peer { message, .. } => message.left_ms().unwrap_or(READ_TIMEOUT_MS),
            Waiting::Part { .. } => unreachable!("the batch locks park their own parts"),
        };
        let deadline = Deadline::after(self.now.mono, left_ms);
        if let Err(waiting) = self.queues.of(queue).park(token, deadline, waiting) {
            parked::refuse_waiting(self, *waiting, Nack::Overloaded);
        }
    }

    /// Like `place`, and counts the request if a client asked a node that is not a replica of the
    /// key.
    #[inline(always)]
    pub(crate) fn place_for(&mut self, origin: Origin, key: &Key) -> Result<KeyPlacement, Fault> {
        let partition = self.partition_for(origin, key)?;
        Ok(KeyPlacement { partition, replica_set: ReplicaSet::new(self.view.replicas(partition)) })
    }

    /// The same without a copy of the replica set.
    #[inline(always)]
    pub(crate) fn partition_for(
        &mut self,
        origin: Origin,
        key: &Key,
    ) -> Result<PartitionId, Fault> {
        let layout = self.view.require_layout()?;
        let partition = key.token.partition(layout.partitions);
        let is_held = self.view.me().is_some_and(|me| layout.replica_set(partition).contains(&me));
        *self.non_replica_requests += u64::from(!is_held && matches!(origin, Origin::Client(_)));
        Ok(partition)
    }

    /// The path of a request. See [`Facts::is_alone_and_idle`].
    pub(crate) fn plan(
        &self,
        request: &Request,
        is_alone_and_idle: &dyn Fn(&KeyPlacement) -> bool,
    ) -> Path {
        let has_plain_attempt =
            &|key: &Key| self.requests.has_plain_record(key.token, identity(request));
        plan(
            request,
            self.view,
            Facts { unix_ms: self.now.unix_ms, has_plain_attempt, is_alone_and_idle },
        )
    }

    /// The path of an internal request, which is made on behalf of another request. It never skips
    /// an idle log.
    pub(crate) fn plan_internal(&self, request: &Request) -> Path {
        self.plan(request, &|_| false)
    }

    /// Generates an id for a request whose client gave none.
    pub(crate) fn new_request_id(&mut self) -> RequestId {
        // The leader may use the id's time as the write's timestamp, so it must be later than every
        // timestamp that this node has seen.
        RequestId::of_node(self.tick().unix_ms(), self.random.random())
    }
}

/// What became of the transactions across partitions that a shard has coordinated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpanningCounts {
    pub commits: u64,
    /// The attempts that were given up for another one.
    pub conflicts: u64,
    /// The transactions that were refused.
    pub aborts: u64,
}

/// The steps that transactions have run for in the current turn. Once there were enough, the next
/// transactions wait for a later turn, so that a queue of slow scripts cannot stall the shard.
#[derive(Debug, Default)]
pub(crate) struct TurnBudget {
    /// Time stands still during a turn, so it names the turn.
    turn: Mono,
    steps: u64,
}

impl TurnBudget {
    pub(crate) fn is_spent(&self, now: Mono) -> bool {
        self.turn == now && self.steps >= TURN_STEPS
    }

    pub(crate) fn spend(&mut self, now: Mono, steps: u64) {
        let before = if self.turn == now { self.steps } else { 0 };
        *self = Self { turn: now, steps: before.saturating_add(steps) };
    }
}
