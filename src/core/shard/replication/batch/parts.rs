//! Writes a batch as one plain batch for each replica set, because no reachable node replicates all
//! its keys and no transaction can stand in. That is so in a convergent bucket, and for a batch
//! that is repeated: a retry, or a replay (`replay.rs`).
//!
//! A failure can leave some parts unwritten. The outcome is then unknown, and a retry under the
//! same request id writes the rest. The part with the first key goes ahead of the others, so a
//! batch whose id that key knows from another request is refused whole. So is one whose id this
//! shard knows from another request.

use crate::api::deadline::Deadline;
use crate::api::{BatchKind, Fault, Item, Op, Outcome, Reply, Request, RequestId};
use crate::causality::Dot;
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId};
use crate::shard::protocol::{Message, Origin};
use crate::shard::replica::{WriteIdentity, identity};
use crate::shard::view::{ReplicaSet, ShardView};
use crate::time::Mono;

#[derive(Debug)]
pub(super) struct PartsOp {
    id: OperationId,
    origin: Origin,
    request_id: RequestId,
    deadline: Deadline,
    /// The parts that wait for the first.
    unsent: Vec<Request>,
    unanswered: usize,
    /// The keys and the dots of the parts that are written.
    count: u32,
    events: Vec<(PartitionId, Dot)>,
}

/// Refuses a batch whose id this shard knows, but not from an earlier attempt of it. Otherwise the
/// first part could be written, and a later one be refused for that id.
pub(super) fn check_id(cx: &Context<'_>, request: &Request, kind: BatchKind) -> Result<(), Fault> {
    let given = request.request_id.filter(|id| id.is_given());
    let Some(request_id) = given.filter(|_| !matches!(kind, BatchKind::Replay(_))) else {
        return Ok(());
    };
    // In a convergent bucket, the other commands of a MULTI may have written under the same id.
    if cx.view.layout().zip(request.op.bucket()).is_some_and(|(it, id)| it.is_convergent(id)) {
        return Ok(());
    }
    let (mut is_known, mut is_retry) = (false, false);
    for Item { key, value, .. } in super::items(&request.op) {
        let own = Some(WriteIdentity::of_item(request_id, kind, key, value));
        cx.requests.check_identity(key.token, own)?;
        is_known |= cx.requests.has_plain_record(key.token, identity(request));
        is_retry |= cx.requests.has_plain_record(key.token, own);
    }
    if is_known && !is_retry { Err(Fault::RequestIdReused { request_id }) } else { Ok(()) }
}

/// One batch for each replica set, beginning with that of the first key.
pub(super) fn split(
    view: &ShardView,
    request: &Request,
    kind: BatchKind,
) -> Result<Vec<Request>, Fault> {
    let mut groups: Vec<(ReplicaSet, Vec<Item>)> = Vec::new();
    for item in super::items(&request.op) {
        let replicas = view.place(&item.key)?.replica_set;
        match groups.iter_mut().find(|(other, _)| other.is_same(&replicas)) {
            Some((_, items)) => items.push(item.clone()),
            None => groups.push((replicas, vec![item.clone()])),
        }
    }
    let part = |(_, items)| {
        let (op, session) = (Op::Batch { items, kind }, request.session.clone());
        Request { op, session, ..*request }
    };
    Ok(groups.into_iter().map(part).collect())
}

impl Operation for PartsOp {
    type Owner = ();

    /// Each part is answered in time.
    fn wake(&self) -> Mono {
        Mono(u64::MAX)
    }

    fn step(self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, Message::ForwardReply { reply, .. }) if cx.view.is_me(by.from) => {
                self.on_reply(cx, *reply)
            }
            Event::Answer(..) | Event::Timer | Event::ViewChange | Event::RingChange => Some(self),
        }
    }
}

impl PartsOp {
    pub(super) fn begin(cx: &mut Context<'_>, origin: Origin, mut parts: Vec<Request>) {
        sometimes!("a batch was written in parts");
        let first = parts.remove(0);
        let mut operation = Self {
            id: cx.operations.open(),
            origin,
            request_id: first.request_id.unwrap_or_else(|| cx.new_request_id()),
            deadline: Deadline::after(cx.now.mono, first.left_ms),
            unsent: parts,
            unanswered: 0,
            count: 0,
            events: Vec::new(),
        };
        operation.send(cx, first);
        cx.wait(operation.id, Some(Box::new(operation)));
    }

    fn send(&mut self, cx: &mut Context<'_>, mut part: Request) {
        part.request_id = Some(self.request_id);
        part.left_ms = self.deadline.left_ms_ceil(cx.now.mono);
        let origin = cx.origin_of(self.id, self.unanswered);
        self.unanswered += 1;
        if let Err(fault) = super::begin(cx, origin, part) {
            cx.fail(origin, fault);
        }
    }

    fn on_reply(mut self: Box<Self>, cx: &mut Context<'_>, reply: Reply) -> Next<Self> {
        if let Reply::Fault(fault) = &reply
            && (self.count > 0 || fault.outcome() == Outcome::Unknown)
        {
            let detail = String::from("some of its keys may be written; a retry writes the rest");
            let fault = Fault::OutcomeUnknown { request_id: self.request_id, detail };
            return cx.abort(self.origin, fault);
        }
        let Reply::BatchWritten { count, events, .. } = reply else {
            return cx.finish(self.origin, reply);
        };
        self.unanswered -= 1;
        self.count += count;
        self.events.extend(events);
        for part in std::mem::take(&mut self.unsent) {
            self.send(cx, part);
        }
        if self.unanswered > 0 {
            return Some(self);
        }
        let Self { origin, count, events, .. } = *self;
        cx.finish(origin, Reply::BatchWritten { count, isolated: false, events })
    }
}
