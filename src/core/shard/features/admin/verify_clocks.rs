//! VERIFY by clocks: checks whether the replicas of some partitions have seen the same events.
//!
//! Every replica reports its clock, and the join of these clocks is the target. A replica that
//! lacks part of the target is polled for two more seconds, because the events may be in flight.
//! Later writes do not move the target, so replicas under constant load can still be found equal.
//! No quorum is needed: a replica that is unreachable or silent is reported as such.
//!
//! The first clocks come from a survey of the nodes, so replicas that agree are never polled.

use super::verify_keys::{Depth, VerifyKeysOp, compared};
use crate::api::deadline::Deadline;
use crate::api::{
    Consistency, Fault, Op, Reply, Request, Standing, VERIFIED_MAX, Variation, Verified,
};
use crate::causality::{NodeId, PartitionClock};
use crate::hash::{PartitionId, SLOTS};
use crate::shard::calls::{
    CallState, Collector, Context, Event, Next, Operation, OperationId, Stragglers,
};
use crate::shard::protocol::survey::{Finding, Subject};
use crate::shard::protocol::{CallId, Message, Nack, Origin, Seq, Ticket};
use crate::shard::replica::{Duty, Partition};
use crate::shard::replication::AntiEntropy;
use crate::shard::replication::read::occupancy::OccupancyOp;
use crate::shard::replication::read::survey::{Question, Survey};
use crate::shard::view::{Demand, REPLICA_SET_MAX};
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
    deadline: Deadline,
    next_check: Mono,
    polls: u8,
    /// The first stage, while it lasts.
    survey: Option<Survey>,
    partitions: Vec<PartitionCheck>,
    next: Option<PartitionId>,
}

/// The comparison state of one partition.
#[derive(Debug)]
struct PartitionCheck {
    partition: PartitionId,
    /// The target: the join of all replicas' clocks at the first poll.
    target: PartitionClock,
    /// Each replica's latest clock.
    replicas: Collector<PartitionClock>,
    equal_ms: u64,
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
        self.survey.as_ref().map_or(self.next_check.min(self.deadline.at()), Survey::wake)
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        if let Some(survey) = &mut self.survey {
            let mut silent = Stragglers::known(cx);
            if !survey.step(cx, event, &mut silent) {
                return Some(self);
            }
            self.partitions.iter_mut().for_each(|check| check.take_clocks(survey));
            (self.survey, self.next_check) = (None, cx.now.mono.plus_ms(POLL_MS));
            return self.poll(cx);
        }
        match event {
            Event::Answer(by, Message::VerifyReply { clock, equal_ms, .. }) => {
                let (index, by) = by.in_group(REQUESTS_PER_ITEM);
                let Some(check) = self.partitions.get_mut(index) else { return Some(self) };
                let Some(call) = check.replicas.call_of(by) else { return Some(self) };
                call.state =
                    clock.map_or(CallState::Refused(Nack::Rebuilding), CallState::Answered);
                check.equal_ms = check.equal_ms.max(equal_ms);
            }
            Event::Timer => return self.on_timer(cx),
            Event::ViewChange => {
                self.partitions
                    .iter_mut()
                    .for_each(|check| check.replicas.lose_unreachable(cx.view));
            }
            Event::Answer(..) | Event::RingChange => return Some(self),
        }
        self.evaluate(cx)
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
        let deadline = Deadline::after(cx.now.mono, request.left_ms);
        let question = |subject, first: u16, end: u16| Question {
            subject,
            partitions: first.into()..end.into(),
            demand: Demand::at(Consistency::All),
        };
        if request.variation == Some(Variation::Occupied) {
            OccupancyOp::begin(cx, origin, question(Subject::Records, 0, partitions), deadline);
            return Ok(());
        }
        let is_by_slot = keys && request.variation == Some(Variation::Contents);
        let (depth, units) =
            if is_by_slot { (Depth::Contents, SLOTS) } else { (Depth::Keys, partitions) };
        if from.0 >= units {
            cx.answer(origin, Seq(0), Reply::Verified(Verified::default()));
            return Ok(());
        }
        if keys {
            return VerifyKeysOp::begin(cx, anti_entropy, origin, deadline, depth, from);
        }
        let end = from.0.saturating_add(limit.clamp(1, VERIFIED_MAX)).min(partitions);
        let id = cx.operations.open();
        let operation = Self {
            id,
            origin,
            deadline,
            next_check: cx.now.mono.plus_ms(POLL_MS),
            polls: 0,
            survey: Survey::begin(cx, id, question(Subject::Clocks, from.0, end), deadline),
            partitions: (from.0..end)
                .filter_map(|number| PartitionCheck::new(cx, number, deadline))
                .collect(),
            next: (end < partitions).then_some(PartitionId(end)),
        };
        cx.start(operation.id, Box::new(operation), Self::poll);
        Ok(())
    }

    /// Polls the lagging replicas again, or finishes on timeout.
    fn on_timer(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        // Set the target without the replicas that have not answered yet.
        self.set_targets();
        if self.deadline.has_passed(cx.now.mono) || self.polls >= POLLS_MAX {
            return self.finish(cx);
        }
        self.next_check = cx.now.mono.plus_ms(POLL_MS);
        self.poll(cx)
    }

    /// Polls every replica that has not yet reported reaching the target.
    fn poll(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        if self.survey.is_some() {
            return Some(self);
        }
        self.polls += 1;
        for (index, check) in self.partitions.iter_mut().enumerate() {
            for (replica, asked) in check.replicas.iter_mut().enumerate() {
                let is_behind = asked.answer().is_some_and(|clock| clock.lacks(&check.target) > 0);
                let (node, is_open) = (asked.node, asked.is_waiting() || is_behind);
                if is_open && cx.view.reaches(node) {
                    let call = cx.operations.call(self.id, index * REQUESTS_PER_ITEM + replica);
                    let message = Message::Verify { call, partition: check.partition };
                    cx.send(Seq(0), node, message);
                } else if is_open {
                    asked.state = CallState::Lost;
                }
            }
        }
        self.evaluate(cx)
    }

    /// Sets each partition's target, once, to the join of the reported clocks.
    fn set_targets(&mut self) {
        for check in self.partitions.iter_mut().filter(|check| check.target.is_empty()) {
            check.replicas.answers().for_each(|clock| check.target.join(clock));
        }
    }

    fn evaluate(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        if self.partitions.iter().any(|check| check.replicas.is_waiting()) {
            return Some(self);
        }
        self.set_targets();
        let is_late =
            |check: &PartitionCheck| check.standings().any(|standing| standing.lacks() > 0);
        if self.partitions.iter().any(is_late) {
            return Some(self);
        }
        self.finish(cx)
    }

    fn finish(self, cx: &mut Context<'_>) -> Next<Self> {
        let report = |check: &PartitionCheck| {
            compared(cx, check.partition, check.equal_ms, &check.replicas, check.standings())
        };
        let partitions = self.partitions.iter().map(report).collect();
        let reply = Reply::Verified(Verified { partitions, next: self.next });
        cx.finish(self.origin, reply)
    }
}

impl PartitionCheck {
    fn new(cx: &Context<'_>, number: u16, deadline: Deadline) -> Option<Self> {
        let partition = PartitionId(number);
        let nodes = cx.view.replica_set(partition)?.to_vec();
        let replicas = Collector::of_all(nodes, cx.now.mono, deadline);
        Some(Self { partition, target: PartitionClock::new(), replicas, equal_ms: 0 })
    }

    fn take_clocks(&mut self, survey: &Survey) {
        for (node, report) in survey.reports(self.partition.0.into()) {
            if let Finding::Clock(found) = &report.finding
                && let Some(index) = self.replicas.index_of(*node)
            {
                let (clock, equal_ms) = &**found;
                self.replicas[index].state = CallState::Answered(clock.clone());
                self.equal_ms = self.equal_ms.max(*equal_ms);
            }
        }
    }

    fn standings(&self) -> impl Iterator<Item = Standing> {
        self.replicas.iter().map(|call| match &call.state {
            CallState::Waiting | CallState::Lost => Standing::Silent,
            CallState::Refused(_) => Standing::Rebuilding,
            CallState::Answered(clock) => match clock.lacks(&self.target) {
                0 => Standing::Equal,
                events => Standing::Behind(events),
            },
        })
    }
}
