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

use crate::api::{Fault, Level, Op, Reply, Request};
use crate::causality::NodeId;
use crate::hash::{BucketId, PartitionId};
use crate::limits::MEMBER_PATIENCE_MS;
use crate::shard::coordinator::{required, unavailable};
use crate::shard::dispatch::Operation;
use crate::shard::dispatch::operations::OperationId;
use crate::shard::message::Message;
use crate::shard::{Origin, ReplicaSet, Seq, Shard, StepContext, Table, Ticket};
use crate::time::Mono;

/// Maximum partitions queried at once.
const WINDOW: usize = 256;

/// A count that is waiting for replicas.
#[derive(Debug)]
pub(in crate::shard) struct CountOp {
    id: OperationId,
    origin: Origin,
    bucket: BucketId,
    level: Level,
    r: Option<u8>,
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
    partitions: u16,
    sum: u64,
}

/// The responses for one partition.
#[derive(Debug)]
struct Tally {
    replica_set: ReplicaSet,
    needed: usize,
    /// Replicas not asked yet, the next one last.
    left: Vec<NodeId>,
    waiting: Vec<NodeId>,
    answers: usize,
    /// The event count and key count of the best response.
    best: (u64, u64),
}

impl Shard {
    /// Starts a COUNT request.
    pub(in crate::shard) fn begin_count<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        ticket: Ticket,
        request: &Request,
    ) -> Result<(), Fault> {
        let Op::Count { bucket } = request.op else { unreachable!("the caller matched a count") };
        let partitions = self.layout().ok_or_else(|| self.no_cluster())?.partitions;
        let operation = CountOp {
            id: self.operations.open(),
            origin: Origin::Client(ticket),
            bucket,
            level: request.level,
            r: request.r,
            is_upper_bound: request.previous,
            deadline: step.now.mono.plus_ms(u64::from(request.left_ms)),
            next_ask: step.now.mono.plus_ms(MEMBER_PATIENCE_MS),
            silent: Vec::new(),
            open: BTreeMap::new(),
            next: 0,
            partitions,
            sum: 0,
        };
        let id = operation.id;
        let operation = Box::new(operation).advance(self, step);
        self.wait(id, operation.map(Operation::Count));
        Ok(())
    }

    /// Reports this replica's key count for a partition.
    pub(in crate::shard) fn on_count<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        from: NodeId,
        call: crate::shard::message::CallId,
        partition: PartitionId,
        bucket: BucketId,
    ) {
        let owned = self.partitions.owned(partition).filter(|owned| owned.is_ready());
        let (count, events, depends_on) = match owned {
            Some(owned) => {
                let count = step.table.count(partition, bucket);
                (Some(count), owned.clock().events(), owned.newest())
            }
            None => (None, 0, Seq(0)),
        };
        self.send(step, depends_on, from, Message::CountReply { call, count, events });
    }
}

impl CountOp {
    /// The time of the next timer event.
    pub(in crate::shard) fn wake(&self) -> Mono {
        self.next_ask.min(self.deadline)
    }

    /// Records one replica's count.
    pub(in crate::shard) fn on_count<T: Table>(
        mut self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        request_index: usize,
        from: NodeId,
        answer: (Option<u64>, u64),
    ) -> Option<Box<Self>> {
        let partition = PartitionId(u16::try_from(request_index).unwrap_or(u16::MAX));
        let Some(tally) = self.open.get_mut(&partition) else { return Some(self) };
        let Some(index) = tally.waiting.iter().position(|&node| node == from) else {
            return Some(self);
        };
        tally.waiting.remove(index);
        if let (Some(count), events) = answer {
            tally.answers += 1;
            tally.best = tally.best.max((if self.is_upper_bound { 0 } else { events }, count));
        }
        if tally.answers < tally.needed && tally.lacks() == 0 {
            return Some(self);
        }
        self.advance(shard, step)
    }

    /// Asks additional replicas in place of silent ones, or fails at the deadline.
    pub(in crate::shard) fn on_timer<T: Table>(
        mut self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
    ) -> Option<Box<Self>> {
        if step.now.mono >= self.deadline {
            shard.fail(step, self.origin, Fault::TimedOut);
            return None;
        }
        self.next_ask = step.now.mono.plus_ms(MEMBER_PATIENCE_MS);
        for node in self.open.values().flat_map(|tally| &tally.waiting) {
            if !self.silent.contains(node) {
                self.silent.push(*node);
            }
        }
        let late: Vec<PartitionId> = self.open.keys().copied().collect();
        for partition in late {
            self.ask_one(shard, step, partition);
        }
        self.advance(shard, step)
    }

    /// Counts again from the start, because the replica sets may have changed.
    pub(in crate::shard) fn on_ring_change<T: Table>(
        mut self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
    ) {
        let id = shard.operations.open();
        (self.id, self.next, self.sum) = (id, 0, 0);
        self.open.clear();
        let operation = self.advance(shard, step);
        shard.wait(id, operation.map(Operation::Count));
    }

    /// Stops waiting for replicas that became unreachable.
    pub(in crate::shard) fn on_reach<T: Table>(
        mut self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
    ) -> Option<Box<Self>> {
        for tally in self.open.values_mut() {
            tally.waiting.retain(|&node| shard.reaches(node));
        }
        self.advance(shard, step)
    }

    fn advance<T: Table>(
        mut self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
    ) -> Option<Box<Self>> {
        let sum = &mut self.sum;
        self.open.retain(|_, tally| {
            let is_open = tally.answers < tally.needed;
            if !is_open {
                *sum += tally.best.1;
            }
            is_open
        });
        while self.open.len() < WINDOW && self.next < u32::from(self.partitions) {
            if let Err(fault) = self.open_next(shard) {
                shard.fail(step, self.origin, fault);
                return None;
            }
        }
        let open: Vec<PartitionId> = self.open.keys().copied().collect();
        for partition in open {
            while self.open.get(&partition).is_some_and(|tally| tally.lacks() > 0) {
                if !self.ask_one(shard, step, partition) {
                    let fault = self.open[&partition].fault(shard);
                    shard.fail(step, self.origin, fault);
                    return None;
                }
            }
        }
        if self.open.is_empty() {
            shard.answer(step, self.origin, Seq(0), Reply::Count(self.sum));
            return None;
        }
        Some(self)
    }

    fn open_next(&mut self, shard: &Shard) -> Result<(), Fault> {
        let number = u16::try_from(self.next).expect("a ring has at most 16,384 partitions");
        let partition = PartitionId(number);
        let replica_set = shard.replica_set(partition).ok_or_else(|| shard.no_cluster())?;
        let needed = required("r", self.r, self.level, &replica_set)?;
        let left = shard.members_to_ask(&replica_set, &self.silent);
        let (waiting, answers, best) = (Vec::with_capacity(needed), 0, (0, 0));
        self.open.insert(partition, Tally { replica_set, needed, left, waiting, answers, best });
        self.next += 1;
        Ok(())
    }

    /// Asks one more replica about a partition. Returns `false` if none is left.
    fn ask_one<T: Table>(
        &mut self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        partition: PartitionId,
    ) -> bool {
        let tally = self.open.get_mut(&partition).expect("the caller found it open");
        let Some(node) = tally.left.pop() else { return false };
        tally.waiting.push(node);
        let call = shard.operations.call(self.id, usize::from(partition.0));
        let message = Message::Count { call, partition, bucket: self.bucket };
        shard.send(step, Seq(0), node, message);
        true
    }
}

impl Tally {
    /// Number of replicas that must still be asked.
    fn lacks(&self) -> usize {
        self.needed.saturating_sub(self.answers + self.waiting.len())
    }

    fn fault(&self, shard: &Shard) -> Fault {
        let missing = self.replica_set.iter().filter(|&&node| !shard.reaches(node));
        let troubles: Vec<String> =
            missing.map(|&node| format!("{} cannot be reached", shard.name(node))).collect();
        unavailable(self.needed, self.answers, &troubles)
    }
}
