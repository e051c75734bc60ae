//! Write forwarding: asks another replica to coordinate a write, and fails over to the next one on
//! a timeout.
//!
//! All attempts use one request id. A slow replica that has already received another attempt writes
//! nothing, and two attempts that both succeed read as one value. Once any replica may have minted
//! a dot, a failure is no longer a refusal. From then on only the reply to a request flagged as a
//! retry counts, because its leader has stored a retry marker (`causality/retry.rs`).

use super::{convergent, may_succeed_elsewhere};
use crate::api::deadline::Deadline;
use crate::api::{Attempt, ConvergentWrite, Fault, Op, Outcome, Reply, Request};
use crate::causality::NodeId;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{
    CallState, Collector, Context, Event, Next, Operation, OperationId, Patience, Responder, Work,
};
use crate::shard::protocol::{Message, Origin, Seq, unavailable};
use crate::shard::replication::batch;
use crate::shard::replication::dedup::old_ids;
use crate::shard::view::{Demand, KeyPlacement, Quorum, ShardView};
use crate::time::Mono;

/// The pause before replicas with stalled disks are asked again, in milliseconds.
const STALL_PAUSE_MS: u64 = 50;

/// A write forwarded to another replica.
#[derive(Debug)]
pub(crate) struct ForwardOp {
    id: OperationId,
    origin: Origin,
    place: KeyPlacement,
    request: Box<Request>,
    needed: usize,
    /// The attempts, with their non-final replies. A leader that has not answered may have written,
    /// so it is awaited even if it becomes unreachable.
    leaders: Collector<Reply>,
    /// Once the request is flagged as a retry, the number of attempts that were made before.
    unflagged: usize,
    /// Replicas that declined because of their disks. They are asked again if no other leads.
    stalled: Vec<NodeId>,
}

impl Operation for ForwardOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.leaders.wake()
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, Message::ForwardReply { reply, .. }) => self.on_reply(cx, by, *reply),
            Event::Timer if self.leaders.is_expired(cx.now.mono) => self.give_up(cx),
            Event::Timer => {
                if self.leaders.awaits_busy(cx, Work::Write) || !self.leaders.may_fail_over(cx) {
                    self.leaders.postpone(cx);
                    return Some(self);
                }
                self.leaders.on_write_overdue(cx);
                self.ask_next(cx)
            }
            Event::ViewChange => self.on_view_change(cx),
            Event::RingChange => {
                self.on_ring_change(cx.view);
                Some(self)
            }

            Event::Answer(..) => Some(self),
        }
    }
}

impl ForwardOp {
    /// Forwards a write to the first of the replicas that are `left`.
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        origin: Origin,
        place: KeyPlacement,
        mut request: Box<Request>,
        needed: usize,
        left: Vec<NodeId>,
    ) {
        if request.request_id.is_none() {
            request.request_id = Some(cx.new_request_id());
        }
        let id = cx.operations.open();
        let deadline = Deadline::after(cx.now.mono, request.left_ms);
        let (leaders, stalled) = (Collector::new(left, deadline), Vec::new());
        let operation = Self { id, origin, place, request, needed, leaders, unflagged: 0, stalled };
        cx.start(id, Box::new(operation), Self::ask_next);
    }

    /// Handles a leader's reply.
    #[expect(clippy::wildcard_enum_match_arm, reason = "other replies are passed on")]
    fn on_reply(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        by: Responder,
        reply: Reply,
    ) -> Next<Self> {
        let call = self.leaders.call_of(by).filter(|call| call.is_open());
        let Some(call) = call else { return Some(self) };
        cx.time_answer(Work::Write, by.from, call.sent);
        if !matches!(self.request.op, Op::Batch { .. }) {
            cx.latency.record_write(by.from, call.sent, cx.now.mono);
        }
        match reply {
            // This leader was slow, and the next one may by now be partitioned away with its own
            // attempt.
            _ if reply.has_written() && by.request_index < self.unflagged => {
                self.leaders.record(by, CallState::Answered(reply));
                if !self.leaders.is_waiting() {
                    return self.give_up(cx);
                }
                sometimes!("a slow leader was asked again with the retry flag");
                self.leaders.prefer(by.from);
                self.ask_next(cx)
            }
            Reply::Fault(ref fault)
                if fault.outcome() == Outcome::Refused || old_ids::is_unknown(fault) =>
            {
                if matches!(fault, Fault::DiskStalled { .. }) {
                    self.stalled.push(by.from);
                } else if !may_succeed_elsewhere(fault) {
                    self.leaders.retain_candidates(|_| false);
                    self.stalled.clear();
                }
                self.leaders.record(by, CallState::Answered(reply));
                if self.leaders.is_waiting() { Some(self) } else { self.ask_next(cx) }
            }
            _ if self.may_follow_another_attempt(cx.view, &reply) => {
                self.leaders.retain_candidates(|_| false);
                self.leaders.record(by, CallState::Answered(reply));
                if self.leaders.is_waiting() { Some(self) } else { self.give_up(cx) }
            }
            // The leader sent this reply only after its puts were durable.
            _ => cx.finish(self.origin, reply),
        }
    }

    /// Whether a leader has found nothing to change, perhaps because another one had changed it.
    /// Replicas recognise a plain attempt of a delete, but not one that went through the log
    /// (`local_delete.rs`).
    fn may_follow_another_attempt(&self, view: &ShardView, reply: &Reply) -> bool {
        if let (Op::Delete { key, .. }, Reply::Written(written)) = (&self.request.op, reply) {
            return !written.existed
                && !written.dot.actor.is_log()
                && Demand::of_write(&self.request).is_local()
                && view.orders_writes(key);
        }
        matches!(reply, Reply::Unchanged { .. } | Reply::Evaluated { written: None, .. })
    }

    /// Adds the replicas that a ring change has brought to those that may be asked to lead.
    fn on_ring_change(&mut self, view: &ShardView) {
        let Some(now) = view.replica_set(self.place.partition) else { return };
        let mut new = now.to_vec();
        new.retain(|node| {
            !self.place.replica_set.contains(node) && self.leaders.index_of(*node).is_none()
        });
        self.leaders.retain_candidates(|node| now.contains(&node));
        self.leaders.add_candidates(new.into_iter().rev());
        self.place.replica_set = now;
    }

    /// Fails over or gives up if the current leader became unreachable.
    fn on_view_change(self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let last = self.leaders.last().expect("a write was forwarded before it waits");
        if !last.is_waiting() || cx.view.reaches(last.node) {
            return Some(self);
        }
        if self.has_one_leader() {
            sometimes!("the leader of a write that returns the old value became unreachable");
            return self.give_up(cx);
        }
        self.ask_next(cx)
    }

    /// Asks the next replica with the same request id. If none is left, waits for those already
    /// asked.
    fn ask_next(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let now = cx.now.mono;
        let is_local = Demand::of_write(&self.request).is_local();
        let may_lead = |node| cx.view.reaches(node) && (!is_local || cx.view.is_near(node));
        let may_be_applied = self.leaders.is_waiting();
        if let Some(index) = self.leaders.call_next_if(now, may_lead) {
            sometimes!("a forwarded write was retried by another leader", index > 0);
            let has_flag = !matches!(self.request.op, Op::Delete { .. } | Op::Conditional(_));
            if may_be_applied && has_flag && self.request.attempt != Attempt::Again {
                (self.request.attempt, self.unflagged) = (Attempt::Again, index);
            }
            let mut request = self.request.clone();
            request.left_ms = self.leaders.left_ms(now);
            let (node, call) = (self.leaders[index].node, cx.operations.call(self.id, index));
            let message = Message::Forward { call, partition: self.place.partition, request };
            cx.send(Seq(0), node, message);
            // A write that returns the replaced value never fails over: a second leader would
            // return the first attempt's result.
            let patience = if self.has_one_leader() {
                Patience::UntilDeadline
            } else if let Op::Batch { items, .. } = &self.request.op {
                Patience::Batch { leader: node, batch: &self.request, keys: items.len() }
            } else {
                Patience::Forward(node, self.request.op.bytes())
            };
            self.leaders.wait(cx, patience);
            return Some(self);
        }
        if !self.stalled.is_empty()
            && !self.leaders.is_waiting()
            && !batch::has_other_path(cx, &self.request)
        {
            self.leaders.add_candidates(self.stalled.drain(..).rev());
            self.leaders.wait(cx, Patience::Fixed(STALL_PAUSE_MS));
            return Some(self);
        }
        self.leaders.wait(cx, Patience::UntilDeadline);
        if self.leaders.is_waiting() { Some(self) } else { self.give_up(cx) }
    }

    /// Whether a second leader would not recognise the result of the first.
    fn has_one_leader(&self) -> bool {
        if planted(Bug::ConvergentWriteFailsOver) {
            return self.request.takes();
        }
        self.request.takes() || ConvergentWrite::of(&self.request.op).is_some()
    }

    /// Stops failing over. The outcome is unknown if a leader is still silent. Otherwise replies
    /// with a success if there was one, or else with the last answer.
    fn give_up(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let silent: Vec<_> = self.leaders.waiting().map(|(_, node)| cx.view.name(node)).collect();
        let answer = self.leaders.take_answers().max_by_key(|reply| {
            (
                reply.has_written(),
                matches!(reply, Reply::Fault(fault) if old_ids::is_unknown(fault)),
            )
        });
        let reply = if !silent.is_empty() {
            sometimes!("a forwarded write got no answer in time");
            let detail = format!("the coordinator {} did not answer in time", silent.join(", "));
            let request_id = self.request.request_id.expect("forwarded requests have ids");
            Reply::Fault(Fault::OutcomeUnknown { request_id, detail })
        } else if let Some(Reply::Fault(fault)) = answer {
            Reply::Fault(convergent::final_fault(&self.request, fault))
        } else if let Some(answer) = answer {
            answer
        } else {
            // The replicas that were reachable when the write arrived have since gone down.
            let one = Demand::of_write(&self.request).one();
            let quorum = Quorum::new(cx.view, one, &self.place.replica_set);
            let now = quorum.at_least(self.needed).check_reachable(cx.view);
            Reply::Fault(now.err().unwrap_or_else(|| unavailable(self.needed, 0, &[])))
        };
        // The leader sent this reply only after its puts were durable.
        cx.finish(self.origin, reply)
    }
}
