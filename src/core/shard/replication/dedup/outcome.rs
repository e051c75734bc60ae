//! OUTCOME: looks up whether a write was applied, by its request id.
//!
//! Every replica of the key is asked. If one knows the write, it was applied. Otherwise, each
//! replica that has forgotten nothing durably fences the id, promising never to coordinate that
//! write. Once all have done so, the write was not applied and never will be. This conclusion holds
//! only if every node replicates every key. In a larger cluster, other nodes may hold a batch log
//! that reaches these replicas later, so the answer is "unknown".

use super::late_writes::LateWrite;
use super::old_ids;
use crate::api::deadline::Deadline;
use crate::api::{Fault, Known, Op, Request, RequestId, Settled};
use crate::causality::NodeId;
use crate::hash::{Key, PartitionId};
use crate::marks::sometimes;
use crate::shard::calls::{
    CallState, Collector, Context, Event, Fetch, Next, Operation, Patience, Waiting, fetch,
    log_requests,
};
use crate::shard::protocol::{Message, Origin, Recollection, Seq, Ticket};
use crate::shard::replica::{Condition, Duty, FencedRequest, Records};
use crate::shard::replication::write::parts;
use crate::shard::view::{KeyPlacement, ShardView};
use crate::time::Mono;

/// An outcome query that is waiting for replicas.
#[derive(Debug)]
pub(crate) struct OutcomeOp {
    origin: Origin,
    partition: PartitionId,
    key: Key,
    request_id: RequestId,
    /// Whether the replicas fence the id, so that their answers can be final.
    denies: bool,
    /// The late write that a replica checks before it coordinates it; `None` if a client asks.
    late: Option<LateWrite>,
    replicas: Collector<Recollection>,
}

/// Reports whether this replica knows a write.
pub(crate) fn on_outcome(cx: &mut Context<'_>, from: NodeId, message: Message) {
    let Message::Outcome { call, partition, ref key, id, deny, .. } = message else {
        unreachable!("the caller matched an Outcome")
    };
    match recall(cx, partition, key, id, deny) {
        Some((answer, depends_on)) => {
            cx.send(depends_on, from, Message::OutcomeReply { call, answer });
        }
        None => cx.park(key.token, Waiting::Peer { from, message }),
    }
}

/// What this replica knows of a write, and the put that this depends on. `None` if the key is
/// blocked.
fn recall(
    cx: &mut Context<'_>,
    partition: PartitionId,
    key: &Key,
    id: RequestId,
    deny: bool,
) -> Option<(Recollection, Seq)> {
    if cx.queues.parked.blocks(key.token) {
        return None;
    }
    let Some(owned) = cx.partitions.owned(partition) else {
        return Some((Recollection::Unsure, Seq(0)));
    };
    // Any knowledge of a request comes from some put of its partition, so wait for the newest.
    let depends_on = owned.newest();
    if cx.requests.is_done(key.token, id) {
        return Some((Recollection::Applied, depends_on));
    }
    let answer = match fetch(cx.table, cx.queues, key).0 {
        Fetch::Waiting => return None,
        Fetch::Found(object) if object.entries.iter().any(|entry| entry.rid == id.mark()) => {
            Recollection::Applied
        }
        Fetch::Corrupt => Recollection::Unsure,
        Fetch::Found(_) if !owned.may(Duty::ServeReads) => Recollection::Unsure,
        Fetch::Found(_) if !deny && old_ids::is_too_old(cx, partition, id) => {
            sometimes!("a replica could not confirm that an old write was new");
            Recollection::Unsure
        }
        Fetch::Found(_) if !deny => Recollection::Unheard,
        Fetch::Found(_) if cx.requests.is_refused(key.token, id) => Recollection::Denied,
        Fetch::Found(_) => return Some(fence_request(cx, partition, key, id)),
    };
    Some((answer, depends_on))
}

/// Fences a request id, if this replica is certain that it never saw the write.
fn fence_request(
    cx: &mut Context<'_>,
    partition: PartitionId,
    key: &Key,
    id: RequestId,
) -> (Recollection, Seq) {
    if cx.is(Condition::DiskFull) || !cx.requests.can_deny(id, cx.now.mono) {
        sometimes!("a replica could not fence a request id", !cx.is(Condition::DiskFull));
        return (Recollection::Unsure, Seq(0));
    }
    sometimes!("a replica fenced a request id");
    let refusal = FencedRequest::new(key, id);
    let partitions = cx.view.layout().map_or(1, |layout| layout.partitions);
    let old = cx.requests.refuse(refusal.clone(), cx.own_now);
    let mut records = Records::from([Box::new(refusal.record(partition))]);
    records.extend(old.into_iter().map(|old| {
        let home = old.token().partition(partitions);
        Box::new(old.deletion(home))
    }));
    records.retain(|record| cx.partitions.owned(record.partition).is_some());
    (Recollection::Denied, cx.partitions.store(cx.table, records, None))
}

impl Operation for OutcomeOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.replicas.wake()
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, Message::OutcomeReply { answer, .. }) => {
                self.replicas.update(by, CallState::Answered(answer));
            }
            Event::Answer(..) => return Some(self),
            Event::Timer => return self.finish(cx),
            Event::ViewChange => self.replicas.lose_unreachable(cx.view),
            Event::RingChange => {
                // Nodes that were not asked may come to lead the write.
                self.denies = false;
                let now = cx.view.replica_set(self.partition);
                if let Some(late) = &self.late
                    && now.is_none_or(|now| !now.is_same(&late.place.replica_set))
                {
                    self.replicas.restart(Vec::new());
                }
                return Some(self);
            }
        }
        self.advance(cx)
    }
}

impl OutcomeOp {
    /// Starts an OUTCOME request.
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        ticket: Ticket,
        request: Request,
    ) -> Result<(), Fault> {
        let Op::Outcome { id: request_id, key } = request.op else {
            unreachable!("the caller matched it")
        };
        let KeyPlacement { partition, replica_set } = cx.view.place(&key)?;
        let nodes = cx.view.layout().map_or(0, |layout| layout.roles.len());
        let is_settled = cx.view.layout().is_some_and(|layout| layout.stage().is_none());
        let denies = is_settled
            && replica_set.len() == nodes
            && replica_set.iter().all(|&node| cx.view.reaches(node));
        let (origin, now) = (Origin::Client(ticket), cx.now.mono);
        let replicas =
            Collector::of_all(replica_set.to_vec(), now, Deadline::after(now, request.left_ms));
        Self { origin, partition, key, request_id, denies, late: None, replicas }.ask(cx);
        Ok(())
    }

    /// Asks the other replicas whether they have applied a late write.
    pub(super) fn begin_for_late_write(cx: &mut Context<'_>, origin: Origin, late: LateWrite) {
        let (others, now) = (late.others(cx.view), cx.now.mono);
        let left_ms = Patience::AllOf(&others).limit(cx, late.request.left_ms);
        let replicas = Collector::of_all(others, now, Deadline::after(now, left_ms));
        let key = parts(&late.request.op).0.clone();
        let request_id = late.request.request_id.expect("a late write has an id");
        let (partition, denies) = (late.place.partition, late.fences);
        Self { origin, partition, key, request_id, denies, late: Some(late), replicas }.ask(cx);
    }

    fn ask(mut self, cx: &mut Context<'_>) {
        let Self { partition, ref key, request_id: id, denies: deny, .. } = self;
        let (operation_id, left_ms) = (cx.operations.open(), self.replicas.left_ms(cx.now.mono));
        let ask = |call| Message::Outcome { call, partition, key: key.clone(), id, deny, left_ms };
        self.replicas.lose_unreachable(cx.view);
        self.replicas.send(cx, (operation_id, 0), Seq(0), ask);
        cx.start(operation_id, Box::new(self), Self::advance);
    }

    fn advance(self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let is_applied = self.replicas.answers().any(|&answer| answer == Recollection::Applied);
        if !is_applied && self.replicas.is_waiting() { Some(self) } else { self.finish(cx) }
    }

    fn finish(self, cx: &mut Context<'_>) -> Next<Self> {
        let Self { request_id: id, key, denies, .. } = self;
        let count = |wanted| self.replicas.answers().filter(|&&answer| answer == wanted).count();
        let (applied, denied) = (count(Recollection::Applied), count(Recollection::Denied));
        if let Some(late) = self.late {
            let answered = if late.fences { denied } else { count(Recollection::Unheard) };
            late.settle(cx, self.origin, applied > 0, answered);
            return None;
        }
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
        let left_ms = self.replicas.deadline().left_ms(cx.now.mono);
        log_requests::ask_for_outcome(cx, self.origin, id, key, left_ms, Some(settled));
        None
    }
}

/// Explains why the outcome is unknown.
fn unknown_reason(view: &ShardView, replicas: &Collector<Recollection>, denies: bool) -> String {
    let silent = replicas.iter().filter(|call| call.is_open());
    let silent: Vec<String> = silent.map(|call| view.name(call.node)).collect();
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
