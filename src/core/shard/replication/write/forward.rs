//! Write forwarding: asks another replica to coordinate a write, and fails over to the next one on
//! a timeout.
//!
//! All attempts use one request id. A slow replica that has already received another attempt writes
//! nothing, and two attempts that both succeed read as one value. Once any replica may have minted
//! a dot, a failure is no longer a refusal. From then on only the reply to a request flagged as a
//! retry counts, because its leader has stored a retry marker (`causality/retry.rs`).

use super::{convergent, may_succeed_elsewhere};
use crate::api::{Attempt, ConvergentWrite, Fault, Op, Outcome, Reply, Request};
use crate::causality::NodeId;
use crate::legacy;
use crate::marks::sometimes;
use crate::planted::{ExtraBug, planted};
use crate::seq::Seq;
use crate::shard::calls::health::is_stall;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId, Responder};
use crate::shard::protocol::{BATCH_LOG_BUCKET, Message, Origin, remaining_ms_ceil, unavailable};
use crate::shard::replication::batch;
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
    deadline: Mono,
    /// When to ask the next replica.
    next_ask: Mono,
    /// Replicas not asked yet, the next one last.
    left: Vec<NodeId>,
    asked: Vec<Asked>,
    /// Replicas that declined because of their disks. They are asked again if no other leads.
    stalled: Vec<NodeId>,
}

/// One attempt at one replica.
#[derive(Debug)]
struct Asked {
    node: NodeId,
    sent: Mono,
    /// Whether this attempt was flagged as a retry.
    attempt: Attempt,
    /// The replica's non-final reply. `None` if it has not answered, in which case it may have
    /// written.
    answer: Option<Reply>,
}

impl Operation for ForwardOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.deadline.min(self.next_ask)
    }

    fn on_event(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        (): &mut (),
        event: Event,
    ) -> Next<Self> {
        match event {
            Event::Answer(by, Message::ForwardReply { reply, .. }) => self.on_reply(cx, by, *reply),
            Event::Timer => self.on_timer(cx),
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
    /// Forwards a write to another replica.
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
        let deadline = cx.now.mono.plus_ms(u64::from(request.left_ms));
        let asked = Vec::with_capacity(1);
        let next_ask = cx.now.mono;
        let operation = Self {
            id,
            origin,
            place,
            request,
            needed,
            deadline,
            next_ask,
            left,
            asked,
            stalled: Vec::new(),
        };
        let operation = Box::new(operation).ask_next(cx);
        cx.wait(id, operation);
    }

    /// Handles a leader's reply.
    fn on_reply(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        Responder { request_index, from }: Responder,
        mut reply: Reply,
    ) -> Next<Self> {
        let asked = self.asked.get_mut(request_index).filter(|asked| asked.node == from);
        let Some(asked) = asked.filter(|asked| asked.answer.is_none()) else { return Some(self) };
        if !matches!(self.request.op, Op::Batch { .. }) {
            cx.latency.record_write(from, asked.sent, cx.now.mono);
        }
        if matches!(&self.request.op, Op::Conditional(command) if legacy::has_result(command)) {
            legacy::decode_result(&mut reply);
        }
        match reply {
            // This leader was slow, and the next one may by now be partitioned away with its own
            // attempt.
            _ if reply.has_written() && asked.attempt != self.request.attempt => {
                asked.answer = Some(reply);
                if !self.is_waiting() {
                    return self.give_up(cx);
                }
                sometimes!("a slow leader was asked again with the retry flag");
                self.left.push(from);
                self.ask_next(cx)
            }
            Reply::Fault(ref fault) if fault.outcome() == Outcome::Refused => {
                if is_stall(fault) {
                    self.stalled.push(from);
                } else if !may_succeed_elsewhere(fault) {
                    self.left.clear();
                    self.stalled.clear();
                }
                asked.answer = Some(reply);
                if self.is_waiting() { Some(self) } else { self.ask_next(cx) }
            }
            // This leader changed nothing, but an earlier one may have.
            Reply::Unchanged { .. } | Reply::Evaluated { written: None, .. } => {
                self.left.clear();
                asked.answer = Some(reply);
                if self.is_waiting() { Some(self) } else { self.give_up(cx) }
            }
            // The leader sent this reply only after its puts were durable.
            Reply::Fault(_)
            | Reply::Written(_)
            | Reply::BatchWritten { .. }
            | Reply::Read(_)
            | Reply::Evaluated { .. }
            | Reply::Changes(_)
            | Reply::Page(_)
            | Reply::Count(_)
            | Reply::Explained(_)
            | Reply::Searched(_)
            | Reply::Verified(_)
            | Reply::Defined { .. }
            | Reply::Conflicts(_)
            | Reply::Outcome(_) => {
                cx.answer(self.origin, Seq(0), reply);
                None
            }
        }
    }

    /// Fails over from a silent leader, or gives up at the deadline.
    fn on_timer(self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        if cx.now.mono >= self.deadline {
            return self.give_up(cx);
        }
        if let Some(last) = self.asked.last().filter(|last| last.answer.is_none()) {
            // Raise the estimate, or a slow disk would cause every write to be duplicated forever.
            cx.latency.record_late_write(last.node, last.sent, cx.now.mono);
        }
        self.ask_next(cx)
    }

    /// Adds the replicas that a ring change has brought to those that may be asked to lead.
    fn on_ring_change(&mut self, view: &ShardView) {
        let Some(now) = view.replica_set(self.place.partition) else { return };
        let is_asked = |node: &NodeId| self.asked.iter().any(|asked| asked.node == *node);
        let is_new = |node: &&NodeId| !self.place.replica_set.contains(node) && !is_asked(node);
        let new: Vec<NodeId> = now.iter().filter(is_new).copied().collect();
        self.left.retain(|node| now.contains(node));
        self.left.splice(..0, new);
        self.place.replica_set = now;
    }

    /// Fails over or gives up if the current leader became unreachable.
    fn on_view_change(self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let last = self.asked.last().expect("a write was forwarded before it waits");
        if last.answer.is_some() || cx.view.reaches(last.node) {
            return Some(self);
        }
        if self.is_log() {
            // If the batch log was written, a replay will complete the batch.
            return self.give_up(cx);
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
        while let Some(node) = self.left.pop() {
            if !cx.view.reaches(node) || is_local && !cx.view.is_near(node) {
                continue;
            }
            sometimes!("a forwarded write was retried by another leader", !self.asked.is_empty());
            if self.is_waiting()
                && !matches!(self.request.op, Op::Delete { .. } | Op::Conditional(_))
            {
                self.request.attempt = Attempt::Again;
            }
            let mut request = self.request.clone();
            request.left_ms = remaining_ms_ceil(now, self.deadline);
            let call = cx.operations.call(self.id, self.asked.len());
            let message = Message::Forward { call, partition: self.place.partition, request };
            cx.send(Seq(0), node, message);
            self.asked.push(Asked { node, sent: now, attempt: self.request.attempt, answer: None });
            // A write that returns the replaced value never fails over: a second leader would
            // return the first attempt's result.
            self.next_ask = if self.is_log() || self.has_one_leader() {
                self.deadline
            } else if self.is_batch() {
                batch::failover::overdue_at(cx, node, &self.request)
            } else {
                cx.latency.write_timeout(node, now)
            };
            return Some(self);
        }
        if self.is_better_logged(cx.view) {
            let may_be_applied = self.is_waiting();
            self.request.left_ms = remaining_ms_ceil(now, self.deadline);
            batch::failover::log_instead(cx, self.origin, *self.request, may_be_applied);
            return None;
        }
        if !self.stalled.is_empty() && !self.is_waiting() {
            (self.left, self.next_ask) =
                (std::mem::take(&mut self.stalled), now.plus_ms(STALL_PAUSE_MS));
            return Some(self);
        }
        self.next_ask = self.deadline;
        if self.is_waiting() { Some(self) } else { self.give_up(cx) }
    }

    /// Whether this is a batch whose only possible leader is silent or sick.
    fn is_better_logged(&self, view: &ShardView) -> bool {
        let is_sick = |asked: &Asked| {
            asked.answer.as_ref().is_none_or(
                |it| matches!(it, Reply::Fault(fault) if batch::failover::is_sickness(fault)),
            )
        };
        self.asked.iter().all(is_sick)
            && batch::failover::needs_log(view, &self.request, &self.place)
    }

    /// Whether a second leader would not recognise the result of the first.
    fn has_one_leader(&self) -> bool {
        self.request.takes()
            || ConvergentWrite::of(&self.request.op).is_some()
                && !planted(ExtraBug::ConvergentWriteFailsOver)
    }

    fn is_batch(&self) -> bool {
        matches!(self.request.op, Op::Batch { .. })
    }

    /// Whether this writes a batch log, which must never have a second leader.
    fn is_log(&self) -> bool {
        matches!(&self.request.op, Op::Put { key, .. } if key.bucket == BATCH_LOG_BUCKET)
    }

    fn is_waiting(&self) -> bool {
        self.asked.iter().any(|asked| asked.answer.is_none())
    }

    /// Stops failing over. The outcome is unknown if a leader is still silent. Otherwise replies
    /// with a success if there was one, or else with the last answer.
    fn give_up(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let silent: Vec<String> = self
            .asked
            .iter()
            .filter(|asked| asked.answer.is_none())
            .map(|asked| cx.view.name(asked.node))
            .collect();
        let answers = self.asked.drain(..).filter_map(|asked| asked.answer);
        let answer = answers.max_by_key(Reply::has_written);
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
        cx.answer(self.origin, Seq(0), reply);
        None
    }
}
