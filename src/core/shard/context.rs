//! The state that all features of a shard share, and the context through which they borrow it.
//!
//! The context holds no feature. A function that takes only a context can read and write records,
//! send messages, park inputs and start operations; whatever else it touches is in its signature.
//!
//! Requests for a log and changes for the observers are only queued here, and the router hands them
//! to their features. The table of request ids and the repair schedule are shared like the records:
//! every write path checks the first before it writes, and any read may add to the second.

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::anti_entropy::RepairSchedule;
use super::consensus::Submitted;
use super::coordinator::KeyPlacement;
use super::dedup::requests::RequestTable;
use super::disk_health::DiskHealth;
use super::dispatch::latency::Latency;
use super::dispatch::loopback::Loopback;
use super::dispatch::operations::{OperationId, Operations};
use super::dispatch::parked::{Queue, WaitQueues, Waiting};
use super::dispatch::{Operation, parked};
use super::message::{Message, Nack, Route};
use super::partition::owned::Partitions;
use super::redis::TurnBudget;
use super::wrong_clock::Clocks;
use super::{
    Counters, Late, MemoryBudget, Origin, Output, ReplicaSet, Seq, ShardId, ShardView, Table,
};
use crate::api::{Fault, Reply, RequestId};
use crate::causality::NodeId;
use crate::hash::{Key, Token};
use crate::limits::READ_TIMEOUT_MS;
use crate::marks::sometimes;
use crate::time::{Mono, Now};

/// The shared state between steps.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) id: ShardId,
    pub(super) memory: MemoryBudget,
    pub(super) view: ShardView,
    pub(super) partitions: Partitions,
    pub(super) clocks: Clocks,
    pub(super) random: Xoshiro256PlusPlus,
    pub(super) operations: Operations,
    pub(super) submitted: Submitted,
    pub(super) queues: WaitQueues,
    pub(super) loopback: Loopback,
    pub(super) latency: Latency,
    pub(super) disk: DiskHealth,
    pub(super) requests: RequestTable,
    pub(super) repairs: RepairSchedule,
    pub(super) turn_budget: TurnBudget,
    pub(super) counters: Counters,
    /// Client requests for keys that this node does not replicate, since the count was last taken.
    pub(super) non_replica_requests: u64,
}

/// The shared state during one step, with the time, the storage and the output of that step. Each
/// part is borrowed by itself, so a function can use several at once.
pub(super) struct Context<'a, T> {
    pub(super) now: Now,
    pub(super) table: &'a mut T,
    pub(super) out: &'a mut Output,
    pub(super) id: ShardId,
    pub(super) memory: MemoryBudget,
    pub(super) view: &'a ShardView,
    pub(super) partitions: &'a mut Partitions,
    pub(super) clocks: &'a mut Clocks,
    pub(super) random: &'a mut Xoshiro256PlusPlus,
    pub(super) operations: &'a mut Operations,
    pub(super) submitted: &'a mut Submitted,
    pub(super) queues: &'a mut WaitQueues,
    pub(super) loopback: &'a mut Loopback,
    pub(super) latency: &'a mut Latency,
    pub(super) disk: &'a mut DiskHealth,
    pub(super) requests: &'a mut RequestTable,
    pub(super) repairs: &'a mut RepairSchedule,
    pub(super) turn_budget: &'a mut TurnBudget,
    pub(super) counters: &'a mut Counters,
    non_replica_requests: &'a mut u64,
}

impl Shared {
    #[inline]
    pub(super) fn context<'a, T>(
        &'a mut self,
        now: Now,
        table: &'a mut T,
        out: &'a mut Output,
    ) -> Context<'a, T> {
        Context {
            now,
            table,
            out,
            id: self.id,
            memory: self.memory,
            view: &self.view,
            partitions: &mut self.partitions,
            clocks: &mut self.clocks,
            random: &mut self.random,
            operations: &mut self.operations,
            submitted: &mut self.submitted,
            queues: &mut self.queues,
            loopback: &mut self.loopback,
            latency: &mut self.latency,
            disk: &mut self.disk,
            requests: &mut self.requests,
            repairs: &mut self.repairs,
            turn_budget: &mut self.turn_budget,
            counters: &mut self.counters,
            non_replica_requests: &mut self.non_replica_requests,
        }
    }
}

impl<T: Table> Context<'_, T> {
    /// Times the disk, and schedules an anti-entropy round if anything was put.
    pub(super) fn end_step(&mut self) {
        self.time_disk();
        if self.partitions.take_changed() {
            self.repairs.wake(self.now.mono);
        }
    }

    /// Sends to a shard: of another node, another one of this node, or this one itself.
    pub(super) fn send(&mut self, depends_on: Seq, to: NodeId, message: Message) {
        let shard = match message.route() {
            Route::Partition(id) => self.partitions.shard_of(id),
            Route::Shard(shard) => shard.0,
        };
        if self.view.is_me(to) && shard == self.id.0 {
            self.loopback.push(depends_on, message);
        } else {
            sometimes!("a message crossed to another shard of its node", self.view.is_me(to));
            self.out.messages.push((depends_on, to, message.fenced(self.view.ring_epoch())));
        }
    }

    /// Sends to a shard of this node.
    pub(super) fn send_local(&mut self, depends_on: Seq, message: Message) {
        let me = self.view.me().expect("a shard that has work to do knows its node");
        self.send(depends_on, me, message);
    }

    /// Sends a reply to its client, or to the shard that forwarded the request.
    pub(super) fn answer(&mut self, origin: Origin, depends_on: Seq, reply: Reply) {
        // Boxed because it is moved many times on its way out.
        let reply = Box::new(reply);
        match origin {
            Origin::Client(ticket) => self.out.replies.push((depends_on, ticket, reply)),
            Origin::Peer { node, call } => {
                self.send(depends_on, node, Message::ForwardReply { call, reply });
            }
        }
    }

    /// Sends a reply once its put is durable, or `late` if that has not happened by `deadline`. A
    /// peer that forwarded the request enforces its own deadline.
    pub(super) fn answer_by(
        &mut self,
        origin: Origin,
        depends_on: Seq,
        reply: Reply,
        deadline: Mono,
        late: Late,
    ) {
        if let Origin::Client(ticket) = origin
            && depends_on > Seq(0)
        {
            self.out.late.push((ticket, deadline, late));
        }
        self.answer(origin, depends_on, reply);
    }

    /// Replies with a fault.
    pub(super) fn fail(&mut self, origin: Origin, fault: Fault) {
        self.answer(origin, Seq(0), Reply::Fault(fault));
    }

    /// Keeps an operation that has not ended until its next response or timer.
    pub(super) fn wait(&mut self, id: OperationId, operation: Option<Operation>) {
        if let Some(operation) = operation {
            self.operations.wait(id, operation.wake(), operation);
        }
    }

    /// Parks an input under a blocked token.
    pub(super) fn park(&mut self, token: Token, waiting: Waiting) {
        self.park_in(token, waiting, Queue::Record);
    }

    /// The same in either queue. If too many inputs wait, this one is refused.
    pub(super) fn park_in(&mut self, token: Token, waiting: Waiting, queue: Queue) {
        let left_ms = match &waiting {
            Waiting::Client { request, .. } => request.left_ms,
            Waiting::PreRead(pre_read) => pre_read.request.left_ms,
            Waiting::Peer { message, .. } => message.left_ms().unwrap_or(READ_TIMEOUT_MS),
            Waiting::Part { .. } => unreachable!("the batch locks park their own parts"),
        };
        let deadline = self.now.mono.plus_ms(u64::from(left_ms));
        if let Err(waiting) = self.queues.of(queue).park(token, deadline, waiting) {
            parked::refuse_waiting(self, *waiting, Nack::Overloaded);
        }
    }

    /// Like `place`, and counts the request if a client asked a node that is not a replica of the
    /// key.
    #[inline]
    pub(super) fn place_for(&mut self, origin: Origin, key: &Key) -> Result<KeyPlacement, Fault> {
        let layout = self.view.require_layout()?;
        let partition = key.token.partition(layout.partitions);
        let replicas = layout.replica_set(partition);
        let is_held = self.view.me().is_some_and(|me| replicas.contains(&me));
        *self.non_replica_requests += u64::from(!is_held && matches!(origin, Origin::Client(_)));
        Ok(KeyPlacement { partition, replica_set: ReplicaSet::new(replicas) })
    }

    /// Generates an id for a request whose client gave none.
    pub(super) fn new_request_id(&mut self) -> RequestId {
        // The leader may use the id's time as the write's timestamp, so it must be later than every
        // timestamp that this node has seen.
        RequestId::of_node(self.clocks.hybrid.tick(self.now).unix_ms(), self.random.random())
    }
}
