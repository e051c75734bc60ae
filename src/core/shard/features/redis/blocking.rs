//! Coordinates one attempt of a blocking command, and the wait that follows it.
//!
//! The command runs through the log. If it finds nothing, the leader registers the client in that
//! same step, and this operation holds the reply back until the leader wakes it. It then replies
//! [`Value::Blocked`], and the connection sends the command again if its client is still there. So
//! nothing is ever popped on a client's behalf while it sleeps. With keys in several partitions it
//! runs as a transaction across them, whose last check registers the client at each leader.
//!
//! A registration is soft state. The wait also ends when the reachable nodes change and after
//! [`BLOCKED_RENEWAL_MS`], so a wake-up that is lost with a leader only delays the client.

use std::collections::BTreeSet;

use crate::api::deadline::Deadline;
use crate::api::transaction::{Arrival, Statement, Transaction, Wait};
use crate::api::{Command, Fault, Op, Reply, Request};
use crate::limits::{BLOCKED_RENEWAL_MS, WRITE_TIMEOUT_MS};
use crate::marks::sometimes;
use crate::redis::blocking::Awaited;
use crate::redis::{Evaluated, Value};
use crate::shard::calls::{Context, Event, Next, Operation, OperationId, Operations, log_requests};
use crate::shard::features::SpanningOp;
use crate::shard::protocol::consensus::Registration;
use crate::shard::protocol::{Message, Origin, Ticket};
use crate::shard::view::Demand;
use crate::shard::view::plan::{AttemptPath, plan_attempt};
use crate::time::Mono;

/// The request index of the attempt.
const ATTEMPT: usize = 0;
/// The request index under which leaders wake the client.
pub(super) const WAKE_UP: usize = 1;
/// The pause after the log has refused a client that is already waiting, in milliseconds.
const RETRY_MS: u64 = 100;

#[derive(Debug)]
pub(crate) struct BlockingOp {
    id: OperationId,
    origin: Origin,
    /// The options of the client's request.
    request: Request,
    /// The command to send in the next attempt.
    statement: Statement,
    timeout_ms: u64,
    began: (Mono, Arrival),
    /// Whether an earlier attempt has found nothing.
    has_waited: bool,
    is_woken: bool,
    deadline: Deadline,
    /// Set once the attempt has ended: when the wait ends by itself.
    waits_until: Option<Mono>,
}

impl Operation for BlockingOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.waits_until.unwrap_or(Mono(u64::MAX))
    }

    fn patient_client(&self) -> Option<Ticket> {
        if let Origin::Client(ticket) = self.origin { Some(ticket) } else { None }
    }

    fn step(self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, Message::ForwardReply { .. }) if by.request_index == WAKE_UP => {
                self.on_wake_up(cx)
            }
            Event::Answer(by, Message::ForwardReply { reply, .. }) if cx.view.is_me(by.from) => {
                self.on_reply(cx, *reply)
            }
            Event::Timer | Event::ViewChange => self.on_wake_up(cx),
            Event::Answer(..) | Event::RingChange => Some(self),
        }
    }
}

impl BlockingOp {
    pub(super) fn begin(
        cx: &mut Context<'_>,
        origin: Origin,
        request: Request,
        transaction: Transaction,
        wait: Wait,
    ) -> Result<(), Fault> {
        if request.request_id.is_some() {
            let what = String::from("a request id on a blocking command");
            let instead =
                String::from("use the form that does not block, or send it without an id");
            return Err(Fault::NotSupported { what, instead });
        }
        let awaited = Awaited::of(&transaction)?;
        let id = cx.operations.open();
        let serial = cx.operations.call(id, WAKE_UP).0;
        let began = match wait.began {
            Some((us, arrival)) => (Mono(us), arrival),
            None => (cx.now.mono, Arrival { time: cx.timestamp(), serial }),
        };
        let operation = Box::new(Self {
            id,
            origin,
            deadline: Deadline::after(cx.now.mono, request.left_ms),
            request,
            statement: transaction.statements[0].clone(),
            timeout_ms: wait.timeout_ms,
            began,
            has_waited: wait.began.is_some(),
            is_woken: false,
            waits_until: None,
        });
        cx.start(id, operation, |operation, cx| operation.attempt(cx, transaction, awaited));
        Ok(())
    }

    fn on_reply(mut self: Box<Self>, cx: &mut Context<'_>, reply: Reply) -> Next<Self> {
        if let Reply::Fault(fault) = reply {
            return self.on_fault(cx, fault);
        }
        let Some(Value::Blocked(statement, _)) =
            Evaluated::in_reply(&reply).map(|result| &result.value)
        else {
            sometimes!("a blocked client was served", self.has_waited);
            return cx.finish(self.origin, reply);
        };
        self.statement.clone_from(statement);
        let pause_ms = if self.is_woken { 0 } else { BLOCKED_RENEWAL_MS.into() };
        self.pause(cx, pause_ms)
    }

    /// A key may have changed, or the wait has lasted long enough.
    fn on_wake_up(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        if self.waits_until.is_none() {
            self.is_woken = true;
            return Some(self);
        }
        let value = if self.timeout().has_passed(cx.now.mono) {
            Value::NullArray
        } else {
            let began = Some((self.began.0.0, self.began.1));
            Value::Blocked(Box::new(self.statement), Wait { timeout_ms: self.timeout_ms, began })
        };
        cx.finish(self.origin, Evaluated::of(value).into_reply())
    }

    fn attempt(
        self: Box<Self>,
        cx: &mut Context<'_>,
        transaction: Transaction,
        Awaited { tokens, kind, is_ordered, takes }: Awaited,
    ) -> Next<Self> {
        let now = cx.now.mono;
        let origin = cx.origin_of(self.id, ATTEMPT);
        let left_ms = self.deadline.left_ms(now);
        let registration = Registration {
            call: cx.operations.call(self.id, WAKE_UP),
            since: self.began.1,
            lease_ms: left_ms.min(self.timeout().left_ms(now)),
            tokens,
            kind,
            has_waited: self.has_waited,
            is_ordered,
            takes: takes.filter(|_| Demand::of_write(&self.request).keeps_redis_order()),
            group: None,
        };
        let path = plan_attempt(&transaction, cx.view);
        let op = Op::Conditional(Box::new(Command::Transaction(transaction)));
        let left_ms = left_ms.min(cx.latency.request_timeout_ms(WRITE_TIMEOUT_MS));
        let request = Request { op, left_ms, ..self.request.clone() };
        if path == AttemptPath::Spanning {
            SpanningOp::begin(cx, origin, request, Vec::new(), Some(registration));
            return Some(self);
        }
        match log_requests::submit_blocking(cx, origin, request, registration) {
            Ok(()) => Some(self),
            Err(fault) => self.on_fault(cx, fault),
        }
    }

    /// A client that is already blocked keeps waiting through an election or a brief overload. Any
    /// client waits for a key that is in use, and its age keeps its place in that line.
    fn on_fault(self: Box<Self>, cx: &mut Context<'_>, fault: Fault) -> Next<Self> {
        let has_time = !self.timeout().has_passed(cx.now.mono);
        if has_time && fault == Fault::KeyInUse {
            // A pause could reach the timeout, and report as empty a key that was never read.
            return self.pause(cx, 0);
        }
        let is_passing = fault.is_unavailable() || matches!(fault, Fault::Overloaded { .. });
        if self.has_waited && is_passing && has_time {
            return self.pause(cx, RETRY_MS);
        }
        cx.abort(self.origin, fault)
    }

    fn pause(mut self: Box<Self>, cx: &mut Context<'_>, ms: u64) -> Next<Self> {
        let until = cx.now.mono.plus_ms(ms).min(self.deadline.min(self.timeout()).at());
        self.waits_until = Some(until);
        if until <= cx.now.mono { self.on_wake_up(cx) } else { Some(self) }
    }

    /// When the client stops waiting.
    fn timeout(&self) -> Deadline {
        if self.timeout_ms == 0 {
            Deadline::NEVER
        } else {
            Deadline::after(self.began.0, self.timeout_ms)
        }
    }
}

/// Counts the clients that have found nothing, and have not been woken since.
pub(crate) fn sleeping_clients(operations: &Operations) -> usize {
    let all = operations.iter::<BlockingOp>().chain(operations.iter_patient());
    all.filter(|operation| operation.waits_until.is_some()).count()
}

/// Ends the waits of the requests with these tickets, as a wake-up would.
pub(crate) fn end_waits(operations: &mut Operations, tickets: &BTreeSet<Ticket>) {
    operations.update(tickets, |operation: &mut BlockingOp| {
        operation.is_woken = true;
        operation.waits_until = operation.waits_until.map(|_| operation.began.0);
    });
}
