//! VERIFY by clocks: checks whether the replicas of some partitions have seen the same events.
//!
//! Every replica reports its clock, and the join of these clocks is the target. A replica that
//! lacks part of the target is polled for two more seconds, because the events may be in flight.
//! Later writes do not move the target, so replicas under constant load can still be found equal.
//! No quorum is needed: a replica that is unreachable or silent is reported as such.

use super::verify_keys::{Depth, VerifyKeysOp};
use crate::api::{
    Compared, Fault, Op, Reply, Request, Standing, VERIFIED_MAX, Variation, Verified,
};
use crate::causality::{NodeId, PartitionClock};
use crate::hash::{PartitionId, SLOTS};
use crate::seq::Seq;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId, Responder};
use crate::shard::protocol::{CallId, Message, Origin, Ticket};
use crate::shard::replica::{Duty, Partition};
use crate::shard::replication::anti_entropy::AntiEntropy;
use crate::shard::view::{REPLICA_SET_MAX, ReplicaSet, ShardView};
use crate::time::Mono;

/// The polling interval, which is also the timeout of one poll, in milliseconds.
const POLL_MS: u64 = 500;
/// Maximum number of polls.
const POLLS_MAX: u8 = 5;
/// Request indexes per partition: one for each replica.
const REQUESTS_PER_ITEM: usize = REPLICA_SET_MAX;

/// A clock comparison that is waiting for replicas.
#[derive(Debug)]
pub(crate) struct VerifyClocksOp {
    id: OperationId,
    origin: Origin,
    deadline: Mono,
    next_check: Mono,
    polls: u8,
    partitions: Vec<PartitionCheck>,
    next: Option<PartitionId>,
}

/// The comparison state of one partition.
#[derive(Debug)]
struct PartitionCheck {
    partition: PartitionId,
    replica_set: ReplicaSet,
    /// The target: the join of all replicas' clocks at the first poll.
    target: PartitionClock,
    replicas: Vec<Response>,
    equal_ms: u64,
}

/// One replica's response.
#[derive(Debug)]
enum Response {
    /// No response yet.
    Asked,
    /// The replica's clock.
    Clock(PartitionClock),
    /// No usable clock, and the reason.
    None(Standing),
}

/// Reports this replica's clock, and when it last found all other replicas equal.
pub(crate) fn on_verify(
    cx: &mut Context<'_>,
    anti_entropy: &AntiEntropy,
    from: NodeId,
    call: CallId,
    partition: PartitionId,
) {
    let equal_ms = anti_entropy.equal_ms(cx.view, partition);
    let owned = cx.partitions.able_to(Duty::BeSource, partition);
    let depends_on = owned.map_or(Seq(0), Partition::newest);
    let clock = owned.map(|owned| owned.clock().clone());
    cx.send(depends_on, from, Message::VerifyReply { call, clock, equal_ms });
}

impl Operation for VerifyClocksOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.next_check.min(self.deadline)
    }

    fn on_event(self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, Message::VerifyReply { clock, equal_ms, .. }) => {
                self.on_clock(cx, by, clock, equal_ms)
            }
            Event::Timer => self.on_timer(cx),
            Event::ViewChange => self.on_view_change(cx),

            Event::Answer(..) | Event::RingChange => Some(self),
        }
    }
}

impl VerifyClocksOp {
    /// Starts a VERIFY request.
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        anti_entropy: &AntiEntropy,
        ticket: Ticket,
        request: &Request,
    ) -> Result<(), Fault> {
        let Op::Verify { from, limit, keys } = request.op else { unreachable!("it is a VERIFY") };
        let partitions = cx.view.require_layout()?.partitions;
        let origin = Origin::Client(ticket);
        let deadline = cx.now.mono.plus_ms(u64::from(request.left_ms));
        let depth = if request.variation == Some(Variation::Contents) {
            Depth::Contents
        } else {
            Depth::Keys
        };
        if from.0
            >= if keys && request.variation == Some(Variation::Contents) {
                SLOTS
            } else {
                partitions
            }
        {
            cx.answer(origin, Seq(0), Reply::Verified(Verified::default()));
            return Ok(());
        }
        if keys {
            return VerifyKeysOp::begin(cx, anti_entropy, origin, deadline, depth, from);
        }
        let end = from.0.saturating_add(limit.clamp(1, VERIFIED_MAX)).min(partitions);
        let operation = Self {
            id: cx.operations.open(),
            origin,
            deadline,
            next_check: cx.now.mono.plus_ms(POLL_MS),
            polls: 0,
            partitions: (from.0..end)
                .filter_map(|number| PartitionCheck::new(cx.view, number))
                .collect(),
            next: (end < partitions).then_some(PartitionId(end)),
        };
        let id = operation.id;
        let operation = Box::new(operation).poll(cx);
        cx.wait(id, operation);
        Ok(())
    }

    /// Records one replica's clock.
    fn on_clock(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        Responder { request_index, from }: Responder,
        clock: Option<PartitionClock>,
        equal_ms: u64,
    ) -> Next<Self> {
        let (index, replica) =
            (request_index / REQUESTS_PER_ITEM, request_index % REQUESTS_PER_ITEM);
        let check = self.partitions.get_mut(index);
        let Some(check) = check.filter(|it| it.replica_set.get(replica) == Some(&from)) else {
            return Some(self);
        };
        check.equal_ms = check.equal_ms.max(equal_ms);
        check.replicas[replica] =
            clock.map_or(Response::None(Standing::Rebuilding), Response::Clock);
        self.evaluate(cx)
    }

    /// Polls the lagging replicas again, or finishes on timeout.
    fn on_timer(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        // Set the target without the replicas that have not answered yet.
        self.set_targets();
        if cx.now.mono >= self.deadline || self.polls >= POLLS_MAX {
            return self.finish(cx);
        }
        self.next_check = cx.now.mono.plus_ms(POLL_MS);
        self.poll(cx)
    }

    /// Stops waiting for replicas that became unreachable.
    fn on_view_change(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        for check in &mut self.partitions {
            for (response, &node) in check.replicas.iter_mut().zip(check.replica_set.iter()) {
                if matches!(response, Response::Asked) && !cx.view.reaches(node) {
                    *response = Response::None(Standing::Silent);
                }
            }
        }
        self.evaluate(cx)
    }

    /// Polls every replica that has not yet reported reaching the target.
    fn poll(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        self.polls += 1;
        for (index, check) in self.partitions.iter_mut().enumerate() {
            for (replica, &node) in check.replica_set.iter().enumerate() {
                let is_open = match &check.replicas[replica] {
                    Response::Asked => true,
                    Response::Clock(clock) => clock.lacks(&check.target) > 0,
                    Response::None(_) => false,
                };
                if is_open && cx.view.reaches(node) {
                    let call = cx.operations.call(self.id, index * REQUESTS_PER_ITEM + replica);
                    let message = Message::Verify { call, partition: check.partition };
                    cx.send(Seq(0), node, message);
                } else if is_open {
                    check.replicas[replica] = Response::None(Standing::Silent);
                }
            }
        }
        self.evaluate(cx)
    }

    /// Sets each partition's target, once, to the join of the reported clocks.
    fn set_targets(&mut self) {
        for check in self.partitions.iter_mut().filter(|check| check.target.is_empty()) {
            for response in &check.replicas {
                if let Response::Clock(clock) = response {
                    check.target.join(clock);
                }
            }
        }
    }

    fn evaluate(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let mut responses = self.partitions.iter().flat_map(|check| &check.replicas);
        if responses.any(|response| matches!(response, Response::Asked)) {
            return Some(self);
        }
        self.set_targets();
        let is_late = |check: &PartitionCheck| check.standings().any(|it| it.lacks() > 0);
        if self.partitions.iter().any(is_late) {
            return Some(self);
        }
        self.finish(cx)
    }

    fn finish(self, cx: &mut Context<'_>) -> Next<Self> {
        let compared = |check: &PartitionCheck| {
            let names = check.replica_set.iter().map(|&node| cx.view.name(node));
            let replicas: Vec<(String, Standing)> = names.zip(check.standings()).collect();
            let partition = check.partition;
            let mut compared = Compared { partition, equal_ms: check.equal_ms, replicas };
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

impl PartitionCheck {
    fn new(view: &ShardView, number: u16) -> Option<Self> {
        let partition = PartitionId(number);
        let replica_set = view.replica_set(partition)?;
        let replicas = replica_set.iter().map(|_| Response::Asked).collect();
        Some(Self { partition, replica_set, target: PartitionClock::new(), replicas, equal_ms: 0 })
    }

    fn standings(&self) -> impl Iterator<Item = Standing> {
        self.replicas.iter().map(|response| match response {
            Response::Asked => Standing::Silent,
            Response::None(standing) => *standing,
            Response::Clock(clock) => match clock.lacks(&self.target) {
                0 => Standing::Equal,
                events => Standing::Behind(events),
            },
        })
    }
}
