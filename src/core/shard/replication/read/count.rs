//! COUNT and DBSIZE: the number of live keys, summed over all partitions.
//!
//! Each replica maintains its counts, so no records are read. Among the replicas that the
//! consistency level requires, the one with the most events wins, and ties go to the larger count.
//! The sum is exact if every replica has all acknowledged writes. Otherwise the error is at most
//! what each partition's most up-to-date replica lacks.
//!
//! For an upper bound the largest count wins instead. A bound of zero proves that a scan of the
//! same replicas would find nothing.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::api::{Fault, Op, Reply, Request, Variation};
use crate::causality::NodeId;
use crate::hash::{BucketId, PartitionId};
use crate::limits::REPLICA_TIMEOUT_MS;
use crate::seq::Seq;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId, Responder};
use crate::shard::protocol::{CallId, Message, Origin, Ticket};
use crate::shard::replica::Duty;
use crate::shard::view::{Demand, Quorum, ReplicaSet, ShardView};
use crate::time::Mono;

/// Maximum partitions queried at once.
const WINDOW: usize = 256;

/// A count that is waiting for replicas.
#[derive(Debug)]
pub(crate) struct CountOp {
    id: OperationId,
    origin: Origin,
    bucket: BucketId,
    consistency: Demand,
    is_upper_bound: bool,
    deadline: Mono,
    /// When to ask additional replicas in place of silent ones.
    next_ask: Mono,
    /// Replicas that timed out. They are asked last from then on, so each costs only one timeout.
    silent: Vec<NodeId>,
    /// Partitions being queried.
    open: BTreeMap<PartitionId, Tally>,
    /// The next partition to query; past the last one when all have been started.
    next: u32,
    /// The numbers of the partitions that may have keys.
    partitions: Range<u32>,
    sum: u64,
}

/// The responses for one partition.
#[derive(Debug)]
struct Tally {
    replica_set: ReplicaSet,
    consistency: Demand,
    /// Replicas not asked yet, the next one last.
    left: Vec<NodeId>,
    waiting: Vec<NodeId>,
    answered: Vec<NodeId>,
    /// The event count and key count of the best response.
    best: (u64, u64),
}

/// Reports this replica's key count for a partition.
pub(crate) fn on_count(
    cx: &mut Context<'_>,
    from: NodeId,
    call: CallId,
    partition: PartitionId,
    bucket: BucketId,
) {
    let owned = cx.partitions.able_to(Duty::ServeReads, partition);
    let (count, events, depends_on) = match owned {
        Some(owned) => {
            let expired = cx.partitions.expiring.expired.count(partition, bucket);
            let count = cx.table.count(partition, bucket).saturating_sub(expired);
            (Some(count), owned.clock().events(), owned.newest())
        }
        None => (None, 0, Seq(0)),
    };
    cx.send(depends_on, from, Message::CountReply { call, count, events });
}

impl Operation for CountOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.next_ask.min(self.deadline)
    }

    fn on_event(self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, Message::CountReply { count, events, .. }) => {
                self.on_count(cx, by, count, events)
            }
            Event::Timer => self.on_timer(cx),
            Event::ViewChange => self.on_view_change(cx),
            Event::RingChange => {
                self.on_ring_change(cx);
                None
            }

            Event::Answer(..) => Some(self),
        }
    }
}

impl CountOp {
    /// Starts a COUNT request.
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        ticket: Ticket,
        request: &Request,
    ) -> Result<(), Fault> {
        let Op::Count { bucket } = request.op else { unreachable!("the caller matched a count") };
        cx.view.require_layout()?;
        let partitions = cx.view.partitions_of(bucket);
        let operation = Self {
            id: cx.operations.open(),
            origin: Origin::Client(ticket),
            bucket,
            consistency: Demand::of_read(request),
            is_upper_bound: request.variation == Some(Variation::UpperBound),
            deadline: cx.now.mono.plus_ms(u64::from(request.left_ms)),
            next_ask: next_ask(cx, Demand::of_read(request)),
            silent: cx.latency.avoided(cx.now.mono),
            open: BTreeMap::new(),
            next: partitions.start,
            partitions,
            sum: 0,
        };
        let id = operation.id;
        let operation = Box::new(operation).advance(cx);
        cx.wait(id, operation);
        Ok(())
    }

    /// Records one replica's count.
    fn on_count(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        Responder { request_index, from }: Responder,
        count: Option<u64>,
        events: u64,
    ) -> Next<Self> {
        let partition = PartitionId(u16::try_from(request_index).unwrap_or(u16::MAX));
        let Some(tally) = self.open.get_mut(&partition) else { return Some(self) };
        let Some(index) = tally.waiting.iter().position(|&node| node == from) else {
            return Some(self);
        };
        tally.waiting.remove(index);
        if let Some(count) = count {
            tally.answered.push(from);
            tally.best = tally.best.max((if self.is_upper_bound { 0 } else { events }, count));
        }
        if !tally.is_complete(cx.view) && tally.lacks(cx.view) == 0 {
            return Some(self);
        }
        self.advance_partitions(cx, vec![partition])
    }

    /// Asks additional replicas in place of silent ones, or fails at the deadline.
    fn on_timer(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        if cx.now.mono >= self.deadline {
            cx.fail(self.origin, Fault::TimedOut);
            return None;
        }
        self.next_ask = next_ask(cx, self.consistency);
        for node in self.open.values().flat_map(|tally| &tally.waiting) {
            if !self.silent.contains(node) {
                self.silent.push(*node);
                if !cx.view.is_me(*node) {
                    cx.latency.avoid(*node, cx.now.mono);
                }
            }
        }
        let late: Vec<PartitionId> = self.open.keys().copied().collect();
        for partition in late {
            self.ask_one(cx, partition);
        }
        self.advance(cx)
    }

    /// Counts again from the start, because the replica sets may have changed.
    fn on_ring_change(mut self: Box<Self>, cx: &mut Context<'_>) {
        let id = cx.operations.open();
        (self.id, self.next, self.sum) = (id, self.partitions.start, 0);
        self.open.clear();
        let operation = self.advance(cx);
        cx.wait(id, operation);
    }

    /// Stops waiting for replicas that became unreachable.
    fn on_view_change(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        for tally in self.open.values_mut() {
            tally.waiting.retain(|&node| cx.view.reaches(node));
        }
        self.advance(cx)
    }

    fn advance(self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let open = self.open.keys().copied().collect();
        self.advance_partitions(cx, open)
    }

    /// Checks only these open partitions and those that it opens, so a reply takes constant time.
    fn advance_partitions(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        mut changed: Vec<PartitionId>,
    ) -> Next<Self> {
        for partition in &changed {
            let tally = &self.open[partition];
            if tally.is_complete(cx.view) {
                self.sum += tally.best.1;
                self.open.remove(partition);
            }
        }
        while self.open.len() < WINDOW && self.next < self.partitions.end {
            match self.open_next(cx.view) {
                Ok(partition) => changed.push(partition),
                Err(fault) => {
                    cx.fail(self.origin, fault);
                    return None;
                }
            }
        }
        for partition in changed {
            while self.open.get(&partition).is_some_and(|tally| tally.lacks(cx.view) > 0) {
                if !self.ask_one(cx, partition) {
                    let tally = &self.open[&partition];
                    let fault = tally.quorum(cx.view).unavailable(cx.view, tally.answered.len());
                    cx.fail(self.origin, fault);
                    return None;
                }
            }
        }
        if self.open.is_empty() {
            cx.answer(self.origin, Seq(0), Reply::Count(self.sum));
            return None;
        }
        Some(self)
    }

    fn open_next(&mut self, view: &ShardView) -> Result<PartitionId, Fault> {
        let number = u16::try_from(self.next).expect("a ring has at most 16,384 partitions");
        let partition = PartitionId(number);
        let replica_set = view.replica_set(partition).ok_or_else(|| view.no_cluster())?;
        let consistency = self.consistency;
        let left =
            Quorum::checked(view, consistency, &replica_set)?.candidate_stack(view, &self.silent);
        let (waiting, answered, best) = (Vec::new(), Vec::new(), (0, 0));
        self.open
            .insert(partition, Tally { replica_set, consistency, left, waiting, answered, best });
        self.next += 1;
        Ok(partition)
    }

    /// Asks one more replica about a partition. Returns `false` if none is left.
    fn ask_one(&mut self, cx: &mut Context<'_>, partition: PartitionId) -> bool {
        let tally = self.open.get_mut(&partition).expect("the caller found it open");
        let Some(node) = tally.left.pop() else { return false };
        tally.waiting.push(node);
        let call = cx.operations.call(self.id, usize::from(partition.0));
        let message = Message::Count { call, partition, bucket: self.bucket };
        let is_settled = super::must_settle(self.consistency, tally.quorum(cx.view));
        cx.send(Seq(0), node, cx.view.settled_if(is_settled, message));
        true
    }
}

/// When replicas that are asked now count as silent.
fn next_ask(cx: &Context<'_>, demand: Demand) -> Mono {
    let distance_ms = if demand.is_local() { 0 } else { cx.latency.round_trips.longest_ms() };
    cx.now.mono.plus_ms(REPLICA_TIMEOUT_MS + distance_ms)
}

impl Tally {
    /// Number of replicas that must still be asked.
    fn lacks(&self, view: &ShardView) -> usize {
        self.quorum(view)
            .missing(|node| self.answered.contains(&node) || self.waiting.contains(&node))
    }

    fn is_complete(&self, view: &ShardView) -> bool {
        self.quorum(view).is_met(|node| self.answered.contains(&node))
    }

    fn quorum<'a>(&'a self, view: &'a ShardView) -> Quorum<'a> {
        Quorum::new(view, self.consistency, &self.replica_set)
    }
}
