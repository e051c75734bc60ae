//! OUTCOME: looks up whether a write was applied, by its request id.
//!
//! Every replica of the key is asked. If one knows the write, it was applied. Otherwise, each
//! replica that has forgotten nothing durably fences the id, promising never to coordinate that
//! write. Once all have done so, the write was not applied and never will be. This conclusion holds
//! only if every node replicates every key. In a larger cluster, other nodes may hold a batch log
//! that reaches these replicas later, so the answer is "unknown".

use super::late_writes::LateWrite;
use crate::api::{Fault, Known, Op, Request, RequestId, Settled};
use crate::causality::NodeId;
use crate::cluster::LayoutRingExt;
use crate::hash::{Key, PartitionId};
use crate::marks::sometimes;
use crate::seq::Seq;
use crate::shard::calls::{
    Context, Event, Fetch, Next, Operation, Responder, Waiting, fetch, log_requests,
};
use crate::shard::protocol::{CallId, Message, Origin, Recollection, Ticket, remaining_ms_floor};
use crate::shard::replica::requests::FencedRequest;
use crate::shard::replica::{Condition, Duty, Partition, Records};
use crate::shard::view::{KeyPlacement, ShardView};
use crate::time::Mono;

/// An outcome query that is waiting for replicas.
#[derive(Debug)]
pub(crate) struct OutcomeOp {
    origin: Origin,
    deadline: Mono,
    purpose: Purpose,
    /// Each replica's response.
    replicas: Vec<(NodeId, Answer)>,
}

/// The origin of an outcome query.
#[derive(Debug)]
enum Purpose {
    /// A client. If `denies` is set, replicas fence the id.
    Client { denies: bool, id: RequestId, key: Key },
    /// A replica's check before it coordinates a late write that it does not know.
    LateWrite(LateWrite),
}

/// The state of the request to one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Waiting,
    Silent,
    Answered(Recollection),
}

/// The outcome query sent to one replica.
#[derive(Debug)]
pub(crate) struct Inquiry {
    /// The call id for the response.
    pub call: CallId,
    /// The partition of the key.
    pub partition: PartitionId,
    /// The key of the write.
    pub key: Key,
    /// The write's request id.
    pub id: RequestId,
    /// Whether the replica may fence the id.
    pub deny: bool,
    /// Remaining timeout in milliseconds.
    pub left_ms: u32,
}

/// Reports whether this replica knows a write.
pub(crate) fn on_outcome(cx: &mut Context<'_>, from: NodeId, inquiry: Inquiry) {
    let Inquiry { call, partition, id, .. } = inquiry;
    if cx.queues.parked.blocks(inquiry.key.token) {
        return park_outcome(cx, from, inquiry);
    }
    let Some(owned) = cx.partitions.owned(partition) else {
        let answer = Recollection::Unsure;
        return cx.send(Seq(0), from, Message::OutcomeReply { call, answer });
    };
    // Any knowledge of a request comes from some put of its partition, so wait for the newest.
    let depends_on = owned.newest();
    if cx.requests.is_done(inquiry.key.token, id) {
        let answer = Recollection::Applied;
        return cx.send(depends_on, from, Message::OutcomeReply { call, answer });
    }
    let is_ready = owned.may(Duty::ServeReads);
    let answer = match fetch(cx.table, cx.queues, &inquiry.key).0 {
        Fetch::Found(object) if object.entries.iter().any(|entry| entry.rid == id.mark()) => {
            Recollection::Applied
        }
        Fetch::Waiting => return park_outcome(cx, from, inquiry),
        Fetch::Found(_) if is_ready && inquiry.deny => {
            return fence_request(cx, from, inquiry);
        }
        Fetch::Found(_) if is_ready => Recollection::Unheard,
        Fetch::Found(_) | Fetch::Corrupt => Recollection::Unsure,
    };
    cx.send(depends_on, from, Message::OutcomeReply { call, answer });
}

/// Fences a request id, if this replica is certain that it never saw the write.
fn fence_request(cx: &mut Context<'_>, from: NodeId, inquiry: Inquiry) {
    let Inquiry { call, partition, key, id, .. } = inquiry;
    if cx.requests.is_refused(key.token, id) {
        let depends_on = cx.partitions.owned(partition).map_or(Seq(0), Partition::newest);
        let answer = Recollection::Denied;
        return cx.send(depends_on, from, Message::OutcomeReply { call, answer });
    }
    if cx.is(Condition::DiskFull) || !cx.requests.can_deny(id, cx.now.mono) {
        sometimes!("a replica could not fence a request id", !cx.is(Condition::DiskFull));
        let answer = Recollection::Unsure;
        return cx.send(Seq(0), from, Message::OutcomeReply { call, answer });
    }
    sometimes!("a replica fenced a request id");
    let refusal = FencedRequest::new(&key, id);
    let partitions = cx.view.layout().map_or(1, |layout| layout.partitions);
    let old = cx.requests.refuse(refusal.clone(), cx.now.mono);
    let mut records = Records::from([Box::new(refusal.record(partition))]);
    records.extend(old.into_iter().map(|old| {
        let home = old.token().partition(partitions);
        Box::new(old.deletion(home))
    }));
    records.retain(|record| cx.partitions.owned(record.partition).is_some());
    let depends_on = cx.partitions.store(cx.table, records, None);
    let answer = Recollection::Denied;
    cx.send(depends_on, from, Message::OutcomeReply { call, answer });
}

fn park_outcome(cx: &mut Context<'_>, from: NodeId, inquiry: Inquiry) {
    let Inquiry { call, partition, key, id, deny, left_ms } = inquiry;
    let token = key.token;
    let message = Message::Outcome { call, partition, key, id, deny, left_ms };
    cx.park(token, Waiting::Peer { from, message });
}

impl Operation for OutcomeOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.deadline
    }

    fn on_event(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        (): &mut (),
        event: Event,
    ) -> Next<Self> {
        match event {
            Event::Answer(by, Message::OutcomeReply { answer, .. }) => {
                self.on_response(cx, by, answer)
            }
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

impl OutcomeOp {
    /// Starts an OUTCOME request.
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        ticket: Ticket,
        request: Request,
    ) -> Result<(), Fault> {
        let Op::Outcome { id, key } = request.op else { unreachable!("the caller matched it") };
        let KeyPlacement { partition, replica_set } = cx.view.place(&key)?;
        let nodes = cx.view.layout().map_or(0, |layout| layout.roles.len());
        let is_settled = cx.view.layout().is_some_and(|layout| layout.stage().is_none());
        let deny = is_settled
            && replica_set.len() == nodes
            && replica_set.iter().all(|&node| cx.view.reaches(node));
        let left_ms = request.left_ms;
        let purpose = Purpose::Client { denies: deny, id, key: key.clone() };
        let inquiry = Inquiry { call: CallId(0), partition, key, id, deny, left_ms };
        Self::start(cx, Origin::Client(ticket), &replica_set, &inquiry, purpose);
        Ok(())
    }

    /// Asks the other replicas whether they have applied a late write.
    pub(super) fn begin_for_late_write(cx: &mut Context<'_>, origin: Origin, late: LateWrite) {
        let others = late.others(cx.view);
        let inquiry = late.inquiry(cx.latency.round_trips.farthest_ms(others.iter().copied()));
        Self::start(cx, origin, &others, &inquiry, Purpose::LateWrite(late));
    }

    fn start(
        cx: &mut Context<'_>,
        origin: Origin,
        nodes: &[NodeId],
        inquiry: &Inquiry,
        purpose: Purpose,
    ) {
        let Inquiry { partition, ref key, id, deny, left_ms, .. } = *inquiry;
        let operation_id = cx.operations.open();
        let mut replicas = Vec::with_capacity(nodes.len());
        for (request_index, &node) in nodes.iter().enumerate() {
            let is_reached = cx.view.reaches(node);
            replicas.push((node, if is_reached { Answer::Waiting } else { Answer::Silent }));
            if is_reached {
                let (call, key) = (cx.operations.call(operation_id, request_index), key.clone());
                let message = Message::Outcome { call, partition, key, id, deny, left_ms };
                cx.send(Seq(0), node, message);
            }
        }
        let deadline = cx.now.mono.plus_ms(u64::from(left_ms));
        let operation = Box::new(Self { origin, deadline, purpose, replicas }).advance(cx);
        cx.wait(operation_id, operation);
    }

    /// Records one replica's response.
    fn on_response(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        Responder { request_index, from }: Responder,
        response: Recollection,
    ) -> Next<Self> {
        let replica = self.replicas.get_mut(request_index).filter(|replica| replica.0 == from);
        if let Some((_, answer)) = replica {
            *answer = Answer::Answered(response);
        }
        self.advance(cx)
    }

    /// Times out the replicas that have not answered.
    fn on_timer(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        for (_, answer) in &mut self.replicas {
            if *answer == Answer::Waiting {
                *answer = Answer::Silent;
            }
        }
        self.advance(cx)
    }

    /// After a ring change, nodes that were not asked may come to lead the write.
    fn on_ring_change(&mut self, view: &ShardView) {
        match &mut self.purpose {
            Purpose::Client { denies, .. } => *denies = false,
            Purpose::LateWrite(late) => {
                let now = view.replica_set(late.inquiry(0).partition);
                if now.is_none_or(|now| !now.is_same(late.replica_set())) {
                    self.replicas.clear();
                }
            }
        }
    }

    /// Stops waiting for replicas that became unreachable.
    fn on_view_change(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        for (node, answer) in &mut self.replicas {
            if *answer == Answer::Waiting && !cx.view.reaches(*node) {
                *answer = Answer::Silent;
            }
        }
        self.advance(cx)
    }

    fn advance(self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let count = |wanted: Answer| self.replicas.iter().filter(|(_, is)| *is == wanted).count();
        let applied = count(Answer::Answered(Recollection::Applied));
        if applied == 0 && count(Answer::Waiting) > 0 {
            return Some(self);
        }
        let denied = count(Answer::Answered(Recollection::Denied));
        let unheard = count(Answer::Answered(Recollection::Unheard));
        let (denies, id, key) = match self.purpose {
            Purpose::Client { denies, id, key } => (denies, id, key),
            Purpose::LateWrite(late) => {
                let answered = if late.fences { denied } else { unheard };
                late.settle(cx, self.origin, applied > 0, answered);
                return None;
            }
        };
        let settled = if applied > 0 {
            Settled { known: Known::Applied, detail: String::from("a replica has applied it") }
        } else if denies && denied == self.replicas.len() {
            sometimes!("a write was found never to have been applied");
            let detail = "no replica has applied it, and none will accept it from now on";
            Settled { known: Known::NotApplied, detail: String::from(detail) }
        } else {
            let detail = unknown_reason(cx.view, &self.replicas, denies);
            Settled { known: Known::Unknown, detail }
        };
        let left_ms = remaining_ms_floor(cx.now.mono, self.deadline);
        log_requests::ask_for_outcome(cx, self.origin, (id, key, left_ms), Some(settled));
        None
    }
}

/// Explains why the outcome is unknown.
fn unknown_reason(view: &ShardView, replicas: &[(NodeId, Answer)], denies: bool) -> String {
    let silent = replicas.iter().filter(|(_, answer)| *answer == Answer::Silent);
    let silent: Vec<String> = silent.map(|(node, _)| view.name(*node)).collect();
    if !silent.is_empty() {
        return format!(
            "{} did not answer, and no other replica has a record of it",
            silent.join(", ")
        );
    }
    if !denies {
        return String::from("no replica of the key has a record of it, but other nodes may");
    }
    String::from("no replica has a record of it, but some may have forgotten it")
}
