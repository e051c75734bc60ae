//! VERIFY by clocks: checks whether the replicas of some partitions have seen the same events.
//!
//! Every replica reports its clock, and the join of these clocks is the target. A replica that
//! lacks part of the target is polled for two more seconds, because the events may be in flight.
//! Later writes do not move the target, so replicas under constant load can still be found equal.
//! No quorum is needed: a replica that is unreachable or silent is reported as such.

use super::verify_keys::{Depth, VerifyKeysOp};
use crate::api::{Compared, Fault, Op, Reply, Request, Standing, VERIFIED_MAX, Verified};
use crate::causality::{NodeId, PartitionClock};
use crate::hash::{PartitionId, SLOTS};
use crate::shard::anti_entropy::AntiEntropy;
use crate::shard::dispatch::Operation;
use crate::shard::dispatch::operations::OperationId;
use crate::shard::message::Message;
use crate::shard::partition::Partition;
use crate::shard::{
    CallId, Context, Origin, REPLICA_SET_MAX, ReplicaSet, Seq, ShardView, Table, Ticket,
};
use crate::time::Mono;

/// The polling interval, which is also the timeout of one poll, in milliseconds.
const LOOK_MS: u64 = 500;
/// Maximum number of polls.
const LOOKS_MAX: u8 = 5;
/// Request indexes per partition: one for each replica.
const MEMBERS: usize = REPLICA_SET_MAX;

/// A clock comparison that is waiting for replicas.
#[derive(Debug)]
pub(in crate::shard) struct VerifyClocksOp {
    id: OperationId,
    origin: Origin,
    deadline: Mono,
    next_look: Mono,
    looks: u8,
    partitions: Vec<Looked>,
    next: Option<PartitionId>,
}

/// The comparison state of one partition.
#[derive(Debug)]
struct Looked {
    partition: PartitionId,
    replica_set: ReplicaSet,
    /// The target: the join of all replicas' clocks at the first poll.
    mark: PartitionClock,
    members: Vec<Word>,
    equal_ms: u64,
}

/// One replica's response.
#[derive(Debug)]
enum Word {
    /// No response yet.
    Asked,
    /// The replica's clock.
    Clock(PartitionClock),
    /// No usable clock, and the reason.
    None(Standing),
}

/// Reports this replica's clock, and when it last found all other replicas equal.
pub(in crate::shard) fn on_verify<T: Table>(
    cx: &mut Context<'_, T>,
    anti_entropy: &AntiEntropy,
    from: NodeId,
    call: CallId,
    partition: PartitionId,
) {
    let equal_ms = anti_entropy.equal_ms(cx.view, partition);
    let owned = cx.partitions.owned(partition).filter(|owned| owned.is_ready());
    let depends_on = owned.map_or(Seq(0), Partition::newest);
    let clock = owned.map(|owned| owned.clock().clone());
    cx.send(depends_on, from, Message::VerifyReply { call, clock, equal_ms });
}

/// Routes a response to a VERIFY operation.
pub(in crate::shard) fn on_answer<T: Table>(
    cx: &mut Context<'_, T>,
    operation: Operation,
    asked: (usize, NodeId),
    message: Message,
) -> Option<Operation> {
    match (operation, message) {
        (Operation::VerifyClocks(operation), Message::VerifyReply { clock, equal_ms, .. }) => {
            operation.on_clock(cx, asked, (clock, equal_ms)).map(Operation::VerifyClocks)
        }
        (Operation::VerifyKeys(operation), Message::PageReply { items, next, refusal, .. }) => {
            let page = refusal.is_none().then_some((items, next));
            operation.on_page(cx, asked, page).map(Operation::VerifyKeys)
        }
        (Operation::VerifyKeys(operation), Message::ExplainReply { holding, .. }) => {
            operation.on_holding(cx, asked, holding).map(Operation::VerifyKeys)
        }
        // Ignore a response of the wrong type: it is forged, or the peer has a bug.
        (operation, _) => Some(operation),
    }
}

impl VerifyClocksOp {
    /// Starts a VERIFY request.
    pub(in crate::shard) fn begin<T: Table>(
        cx: &mut Context<'_, T>,
        anti_entropy: &AntiEntropy,
        ticket: Ticket,
        request: &Request,
    ) -> Result<(), Fault> {
        let Op::Verify { from, limit, keys } = request.op else { unreachable!("it is a VERIFY") };
        let partitions = cx.view.layout().ok_or_else(|| cx.view.no_cluster())?.partitions;
        let origin = Origin::Client(ticket);
        let deadline = cx.now.mono.plus_ms(u64::from(request.left_ms));
        let depth = if request.previous { Depth::Contents } else { Depth::Keys };
        if from.0 >= if keys && request.previous { SLOTS } else { partitions } {
            cx.answer(origin, Seq(0), Reply::Verified(Verified::default()));
            return Ok(());
        }
        if keys {
            return VerifyKeysOp::begin(cx, anti_entropy, (origin, deadline), depth, from);
        }
        let end = from.0.saturating_add(limit.clamp(1, VERIFIED_MAX)).min(partitions);
        let operation = Self {
            id: cx.operations.open(),
            origin,
            deadline,
            next_look: cx.now.mono.plus_ms(LOOK_MS),
            looks: 0,
            partitions: (from.0..end).filter_map(|number| Looked::new(cx.view, number)).collect(),
            next: (end < partitions).then_some(PartitionId(end)),
        };
        let id = operation.id;
        let operation = Box::new(operation).look(cx);
        cx.wait(id, operation.map(Operation::VerifyClocks));
        Ok(())
    }

    /// The time of the next timer event.
    pub(in crate::shard) fn wake(&self) -> Mono {
        self.next_look.min(self.deadline)
    }

    /// Records one replica's clock.
    pub(in crate::shard) fn on_clock<T: Table>(
        mut self: Box<Self>,
        cx: &mut Context<'_, T>,
        (request_index, from): (usize, NodeId),
        (clock, equal_ms): (Option<PartitionClock>, u64),
    ) -> Option<Box<Self>> {
        let (index, member) = (request_index / MEMBERS, request_index % MEMBERS);
        let looked = self.partitions.get_mut(index);
        let Some(looked) = looked.filter(|it| it.replica_set.get(member) == Some(&from)) else {
            return Some(self);
        };
        looked.equal_ms = looked.equal_ms.max(equal_ms);
        looked.members[member] = clock.map_or(Word::None(Standing::Rebuilding), Word::Clock);
        self.judge(cx)
    }

    /// Polls the lagging replicas again, or finishes on timeout.
    pub(in crate::shard) fn on_timer<T: Table>(
        mut self: Box<Self>,
        cx: &mut Context<'_, T>,
    ) -> Option<Box<Self>> {
        // Set the target without the replicas that have not answered yet.
        self.set_marks();
        if cx.now.mono >= self.deadline || self.looks >= LOOKS_MAX {
            return self.finish(cx);
        }
        self.next_look = cx.now.mono.plus_ms(LOOK_MS);
        self.look(cx)
    }

    /// Stops waiting for replicas that became unreachable.
    pub(in crate::shard) fn on_reach<T: Table>(
        mut self: Box<Self>,
        cx: &mut Context<'_, T>,
    ) -> Option<Box<Self>> {
        for looked in &mut self.partitions {
            for (word, &node) in looked.members.iter_mut().zip(looked.replica_set.iter()) {
                if matches!(word, Word::Asked) && !cx.view.reaches(node) {
                    *word = Word::None(Standing::Silent);
                }
            }
        }
        self.judge(cx)
    }

    /// Polls every replica that has not yet reported reaching the target.
    fn look<T: Table>(mut self: Box<Self>, cx: &mut Context<'_, T>) -> Option<Box<Self>> {
        self.looks += 1;
        for (index, looked) in self.partitions.iter_mut().enumerate() {
            for (member, &node) in looked.replica_set.iter().enumerate() {
                let is_open = match &looked.members[member] {
                    Word::Asked => true,
                    Word::Clock(clock) => clock.lacks(&looked.mark) > 0,
                    Word::None(_) => false,
                };
                if is_open && cx.view.reaches(node) {
                    let call = cx.operations.call(self.id, index * MEMBERS + member);
                    let message = Message::Verify { call, partition: looked.partition };
                    cx.send(Seq(0), node, message);
                } else if is_open {
                    looked.members[member] = Word::None(Standing::Silent);
                }
            }
        }
        self.judge(cx)
    }

    /// Sets each partition's target, once, to the join of the reported clocks.
    fn set_marks(&mut self) {
        for looked in self.partitions.iter_mut().filter(|looked| looked.mark.is_empty()) {
            for word in &looked.members {
                if let Word::Clock(clock) = word {
                    looked.mark.join(clock);
                }
            }
        }
    }

    fn judge<T: Table>(mut self: Box<Self>, cx: &mut Context<'_, T>) -> Option<Box<Self>> {
        let mut words = self.partitions.iter().flat_map(|looked| &looked.members);
        if words.any(|word| matches!(word, Word::Asked)) {
            return Some(self);
        }
        self.set_marks();
        let is_late = |looked: &Looked| looked.standings().any(|it| it.lacks() > 0);
        if self.partitions.iter().any(is_late) {
            return Some(self);
        }
        self.finish(cx)
    }

    fn finish<T: Table>(self, cx: &mut Context<'_, T>) -> Option<Box<Self>> {
        let compared = |looked: &Looked| {
            let names = looked.replica_set.iter().map(|&node| cx.view.name(node));
            let replicas: Vec<(String, Standing)> = names.zip(looked.standings()).collect();
            let partition = looked.partition;
            let mut compared = Compared { partition, equal_ms: looked.equal_ms, replicas };
            if compared.is_equal() {
                compared.equal_ms = cx.now.unix_ms;
            }
            compared
        };
        let partitions = self.partitions.iter().map(compared).collect();
        let reply = Reply::Verified(Verified { partitions, next: self.next });
        cx.answer(self.origin, Seq(0), reply);
        None
    }
}

impl Looked {
    fn new(view: &ShardView, number: u16) -> Option<Self> {
        let partition = PartitionId(number);
        let replica_set = view.replica_set(partition)?;
        let members = replica_set.iter().map(|_| Word::Asked).collect();
        Some(Self { partition, replica_set, mark: PartitionClock::new(), members, equal_ms: 0 })
    }

    fn standings(&self) -> impl Iterator<Item = Standing> {
        self.members.iter().map(|word| match word {
            Word::Asked => Standing::Silent,
            Word::None(standing) => *standing,
            Word::Clock(clock) => match clock.lacks(&self.mark) {
                0 => Standing::Equal,
                events => Standing::Behind(events),
            },
        })
    }
}
