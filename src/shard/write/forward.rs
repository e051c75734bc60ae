//! A write that another member of the row leads: it is asked, and the next one when it is silent.
//!
//! All are asked under one request id: a slow one that has heard of the event of another when it
//! comes to it writes nothing, and what two of them make shows once. From the moment at which one
//! may have minted, no failure is a refusal any more, and only an answer to a question that says
//! so counts: its leader has noted the retry (`causality/retry.rs`).

use super::may_succeed_elsewhere;
use crate::api::{Attempt, Fault, Op, Outcome, Reply, Request};
use crate::causality::NodeId;
use crate::marks::sometimes;
use crate::shard::batch::log::BATCH_LOG_BUCKET;
use crate::shard::coordinator::{KeyPlacement, left_ms, unavailable};
use crate::shard::dispatch::Operation;
use crate::shard::dispatch::operations::OperationId;
use crate::shard::message::Message;
use crate::shard::{Origin, Seq, Shard, StepContext, Table};
use crate::time::Mono;

/// A write that another member leads.
#[derive(Debug)]
pub(in crate::shard) struct ForwardOp {
    id: OperationId,
    origin: Origin,
    place: KeyPlacement,
    request: Box<Request>,
    needed: usize,
    deadline: Mono,
    /// When the next member is asked.
    next_ask: Mono,
    /// Members that were not asked yet, the next one last.
    left: Vec<NodeId>,
    asked: Vec<Asked>,
}

/// A member that was asked to lead.
#[derive(Debug)]
struct Asked {
    node: NodeId,
    sent: Mono,
    /// What it was told of other tries.
    attempt: Attempt,
    /// What it said that was not the last word; `None` = no answer yet, and it may have written.
    answer: Option<Reply>,
}

impl Shard {
    /// Lets another member lead.
    pub(in crate::shard) fn forward<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        origin: Origin,
        place: KeyPlacement,
        mut request: Box<Request>,
        needed: usize,
        left: Vec<NodeId>,
    ) {
        if request.request_id.is_none() {
            request.request_id = Some(self.new_request_id(step.now));
        }
        let id = self.operations.open();
        let deadline = step.now.mono.plus_ms(u64::from(request.left_ms));
        let asked = Vec::with_capacity(1);
        let next_ask = step.now.mono;
        let operation =
            ForwardOp { id, origin, place, request, needed, deadline, next_ask, left, asked };
        let operation = Box::new(operation).ask_next(self, step);
        self.wait(id, operation.map(Operation::Forward));
    }
}

impl ForwardOp {
    /// When it wants to be woken.
    pub(in crate::shard) fn wake(&self) -> Mono {
        self.deadline.min(self.next_ask)
    }

    /// A leader says what became of the write.
    pub(in crate::shard) fn on_reply<T: Table>(
        mut self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        request_index: usize,
        from: NodeId,
        reply: Reply,
    ) -> Option<Box<Self>> {
        let asked = self.asked.get_mut(request_index).filter(|asked| asked.node == from);
        let Some(asked) = asked.filter(|asked| asked.answer.is_none()) else { return Some(self) };
        if !matches!(self.request.op, Op::Batch { .. }) {
            shard.latency.note_write(from, asked.sent, step.now.mono);
        }
        match reply {
            // It was slow, and the next one may be cut off with a try of its own by now.
            Reply::Written(_) | Reply::BatchWritten { .. }
                if asked.attempt != self.request.attempt =>
            {
                asked.answer = Some(reply);
                if !self.is_waiting() {
                    return self.give_up(shard, step);
                }
                sometimes!("a slow leader was told that another one had been asked too");
                self.left.push(from);
                self.ask_next(shard, step)
            }
            Reply::Fault(ref fault) if fault.outcome() == Outcome::Refused => {
                if !may_succeed_elsewhere(fault) {
                    self.left.clear();
                }
                asked.answer = Some(reply);
                if self.is_waiting() { Some(self) } else { self.ask_next(shard, step) }
            }
            // This one changed nothing; whoever was asked before may have.
            Reply::Unchanged { .. } => {
                self.left.clear();
                asked.answer = Some(reply);
                if self.is_waiting() { Some(self) } else { self.give_up(shard, step) }
            }
            // The leader has seen to it that this rests on durable puts before it left there.
            Reply::Fault(_)
            | Reply::Written(_)
            | Reply::BatchWritten { .. }
            | Reply::Read(_)
            | Reply::Page(_)
            | Reply::Count(_)
            | Reply::Explained(_)
            | Reply::Verified(_)
            | Reply::Defined { .. }
            | Reply::Conflicts(_)
            | Reply::Outcome(_) => {
                shard.answer(step, self.origin, Seq(0), reply);
                None
            }
        }
    }

    /// A leader was silent for too long, or the time is up.
    pub(in crate::shard) fn on_timer<T: Table>(
        self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
    ) -> Option<Box<Self>> {
        if step.now.mono >= self.deadline {
            return self.give_up(shard, step);
        }
        if let Some(last) = self.asked.last().filter(|last| last.answer.is_none()) {
            // Else a slow disk would have every write led twice for ever.
            shard.latency.note_late_write(last.node, last.sent, step.now.mono);
        }
        self.ask_next(shard, step)
    }

    /// Other nodes can be reached now than before.
    pub(in crate::shard) fn on_reach<T: Table>(
        self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
    ) -> Option<Box<Self>> {
        let last = self.asked.last().expect("a write was forwarded before it waits");
        if last.answer.is_some() || shard.reaches(last.node) {
            return Some(self);
        }
        if self.is_log() {
            // Whether it was written will be seen when somebody finishes the batch.
            return self.give_up(shard, step);
        }
        if self.request.takes() {
            sometimes!("a leader was lost that was to show what it replaced");
            return self.give_up(shard, step);
        }
        if self.left.is_empty() { Some(self) } else { self.ask_next(shard, step) }
    }

    /// Asks the next member with the same request id; where none is left, waits for those asked.
    fn ask_next<T: Table>(
        mut self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
    ) -> Option<Box<Self>> {
        let now = step.now.mono;
        while let Some(node) = self.left.pop() {
            if !shard.reaches(node) {
                continue;
            }
            sometimes!("a forwarded write was retried by another leader", !self.asked.is_empty());
            if self.is_waiting() && !matches!(self.request.op, Op::Delete { .. }) {
                self.request.attempt = Attempt::Again;
            }
            let mut request = self.request.clone();
            request.left_ms = left_ms(now, self.deadline);
            let call = shard.operations.call(self.id, self.asked.len());
            let message = Message::Forward { call, partition: self.place.partition, request };
            shard.send(step, Seq(0), node, message);
            self.asked.push(Asked { node, sent: now, attempt: self.request.attempt, answer: None });
            // A batch is long, so a slow answer says nothing; it goes to the next one only when
            // its leader cannot be reached. A second leader would show what the first has left.
            self.next_ask = if self.is_batch() || self.is_log() || self.request.takes() {
                self.deadline
            } else {
                shard.latency.write_patience(node, now)
            };
            return Some(self);
        }
        self.next_ask = self.deadline;
        if self.is_waiting() { Some(self) } else { self.give_up(shard, step) }
    }

    fn is_batch(&self) -> bool {
        matches!(self.request.op, Op::Batch { .. })
    }

    /// Whether it is the log of a batch, which no second member may lead.
    fn is_log(&self) -> bool {
        matches!(&self.request.op, Op::Put { key, .. } if key.bucket == BATCH_LOG_BUCKET)
    }

    fn is_waiting(&self) -> bool {
        self.asked.iter().any(|asked| asked.answer.is_none())
    }

    /// Nobody else is asked: answers with what was said last, unless somebody wrote or may have.
    fn give_up<T: Table>(
        mut self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
    ) -> Option<Box<Self>> {
        let silent: Vec<String> = self
            .asked
            .iter()
            .filter(|asked| asked.answer.is_none())
            .map(|asked| shard.name(asked.node))
            .collect();
        let answers = self.asked.drain(..).filter_map(|asked| asked.answer);
        let is_written = |it: &Reply| matches!(it, Reply::Written(_) | Reply::BatchWritten { .. });
        let answer = answers.max_by_key(is_written);
        let reply = if !silent.is_empty() {
            sometimes!("a forwarded write got no answer in time");
            let detail = format!("{} led it and did not answer in time", silent.join(", "));
            let request_id = self.request.request_id.expect("forwarded requests have ids");
            Reply::Fault(Fault::OutcomeUnknown { request_id, detail })
        } else if let Some(answer) = answer {
            answer
        } else {
            // Those that could be reached when the write came are gone since.
            let now = shard.check_reach(&self.place.replica_set, self.needed);
            Reply::Fault(now.err().unwrap_or_else(|| unavailable(self.needed, 0, &[])))
        };
        // The leader has seen to it that this rests on durable puts before it left there.
        shard.answer(step, self.origin, Seq(0), reply);
        None
    }
}
