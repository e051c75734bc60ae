//! Fetches a write that a context names by its dot, and that the leader has not received yet.
//!
//! A key's context is a version vector, so a replica can record that it has replaced a single write
//! only once it has that write. The leader asks all other replicas, at `local` those of its site,
//! and merges the first answer that knows the dot. If none comes in time it goes ahead. The missing
//! write then stays as a sibling, and the returned context names it again.

use super::parts;
use super::pre_read::{self, Asked};
use crate::api::deadline::Deadline;
use crate::api::{Cause, Op, Request};
use crate::causality::{CausalContext, Dot};
use crate::shard::calls::{CallState, Collector, Context, Event, Next, Operation, Patience};
use crate::shard::protocol::{CallId, Message, ReadAnswer, ReplicaItem, Seq};
use crate::shard::view::{Demand, Routing};
use crate::time::Mono;

/// A write that waits for the one that it replaces.
#[derive(Debug)]
struct FetchOp {
    routing: Routing,
    request: Box<Request>,
    /// The deadline of the write, which is later than that of `replicas`.
    deadline: Deadline,
    dot: Dot,
    replicas: Collector,
    /// The call for the local merge, until that is sent.
    merge: Option<CallId>,
}

/// Returns whether the write has to wait. Only the most recent dot of its context is fetched: the
/// others were asked for in vain before, and may be lost.
pub(super) fn fetch(
    cx: &mut Context<'_>,
    routing: Routing,
    request: &Request,
    context: &CausalContext,
) -> bool {
    let (partition, key) = (routing.place.partition, parts(&request.op).0);
    let clock = cx.partitions.owned(partition).expect("a leader owns the partition").clock();
    let Some(&dot) = context.dots.first().filter(|&&dot| !clock.contains(dot)) else {
        return false;
    };
    let (view, now, is_local) = (cx.view, cx.now.mono, Demand::of_write(request).is_local());
    let mut others = routing.place.replica_set.to_vec();
    others.retain(|&node| {
        !view.is_me(node) && view.reaches(node) && (!is_local || view.is_near(node))
    });
    let left_ms = Patience::AllOf(&others).limit(cx, request.left_ms / 2);
    if others.is_empty() || left_ms == 0 {
        return false;
    }
    if matches!(request.op, Op::Delete { .. }) {
        // As in a pre-read, later requests for the key wait until the delete resumes.
        cx.queues.block_clients(routing.origin, key.token);
    }
    let id = cx.operations.open();
    let replicas = Collector::of_all(others, now, Deadline::after(now, left_ms));
    replicas.send(cx, (id, 0), Seq(0), |call| Message::Read {
        call,
        partition,
        key: key.clone(),
        full_up_to: u32::MAX,
        left_ms,
        session: None,
        write: None,
    });
    let merge = Some(cx.operations.call(id, replicas.len()));
    let (deadline, request) = (Deadline::after(now, request.left_ms), Box::new(request.clone()));
    cx.wait(id, Some(Box::new(FetchOp { routing, request, deadline, dot, replicas, merge })));
    true
}

impl Operation for FetchOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.replicas.wake()
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, Message::ReadReply { answer, .. }) => {
                if self.replicas.record(by, CallState::Answered(())) {
                    self.on_answer(cx, answer);
                }
            }
            Event::Answer(_, Message::ReplicateAck { .. }) | Event::Timer => {
                return self.resume(cx);
            }
            Event::ViewChange => self.replicas.lose_unreachable(cx.view),
            Event::Answer(..) | Event::RingChange => {}
        }
        if self.replicas.is_waiting() || self.merge.is_none() {
            Some(self)
        } else {
            self.resume(cx)
        }
    }
}

impl FetchOp {
    fn on_answer(&mut self, cx: &mut Context<'_>, answer: ReadAnswer) {
        if let ReadAnswer::Object(object) = answer
            && object.ctx.covers(self.dot)
            && let Some(call) = self.merge.take()
        {
            let items = vec![ReplicaItem::of_state(parts(&self.request.op).0.clone(), object)];
            let (id, left_ms) = (self.routing.place.partition, self.replicas.left_ms(cx.now.mono));
            cx.send_local(Seq(0), Message::merge(call, id, left_ms, items, Cause::ReadRepair));
        }
    }

    fn resume(mut self, cx: &mut Context<'_>) -> Next<Self> {
        self.request.left_ms = self.deadline.left_ms(cx.now.mono);
        pre_read::resume(cx, self.routing, self.request, Asked::Unanswered);
        None
    }
}
