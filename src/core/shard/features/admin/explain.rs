//! EXPLAIN: reports a key's placement and each replica's own view of the key.
//!
//! It needs no quorum: a replica that is unreachable or times out is reported as such.

use crate::api::{Cause, Explained, Fault, Holding, Op, Replica, Reply, Request};
use crate::causality::{NodeId, Object};
use crate::seq::Seq;
use crate::shard::calls::{
    Context, Event, Fetch, Next, Operation, OperationId, Responder, Waiting, fetch,
};
use crate::shard::protocol::{Message, Origin, Ticket};
use crate::shard::replica::Duty;
use crate::time::Mono;

/// An EXPLAIN request that is waiting for replicas.
#[derive(Debug)]
pub(crate) struct ExplainOp {
    origin: Origin,
    deadline: Mono,
    explained: Explained,
    /// Replicas that have not answered yet, by position in the replica set.
    waiting: Vec<usize>,
}

/// Reports this replica's versions of a key.
pub(crate) fn on_explain(cx: &mut Context<'_>, from: NodeId, message: Message) {
    let Message::Explain { call, partition, ref key } = message else {
        unreachable!("the caller matched an Explain")
    };
    let Some(owned) = cx.partitions.able_to(Duty::ServeReads, partition) else {
        return cx.send(Seq(0), from, Message::ExplainReply { call, holding: Holding::Unknown });
    };
    if cx.queues.parked.blocks(key.token) {
        return cx.park(key.token, Waiting::Peer { from, message });
    }
    let (lookup, depends_on) = fetch(cx.table, cx.queues, key);
    let holding = match lookup {
        Fetch::Found(stored) => {
            let cause = if stored.is_void() { Cause::Unsaid } else { cx.table.cause(key) };
            holding(&owned.filled(key.token, stored), cause)
        }
        Fetch::Corrupt => Holding::Unknown,
        Fetch::Waiting => return cx.park(key.token, Waiting::Peer { from, message }),
    };
    cx.send(depends_on, from, Message::ExplainReply { call, holding });
}

impl Operation for ExplainOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.deadline
    }

    fn on_event(self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, Message::ExplainReply { holding, .. }) => {
                self.on_versions(cx, by, holding)
            }
            Event::Timer => self.on_timer(cx),
            Event::ViewChange => self.on_view_change(cx),

            Event::Answer(..) | Event::RingChange => Some(self),
        }
    }
}

impl ExplainOp {
    /// Starts an EXPLAIN request.
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        ticket: Ticket,
        request: Request,
    ) -> Result<(), Fault> {
        let Op::Explain { key } = request.op else { unreachable!("the caller matched it") };
        let place = cx.view.place(&key)?;
        let epoch = cx.view.layout().map_or(0, |layout| layout.epoch);
        let id: OperationId = cx.operations.open();
        let mut replicas = Vec::with_capacity(place.replica_set.len());
        let mut waiting = Vec::with_capacity(place.replica_set.len());
        for (index, &node) in place.replica_set.iter().enumerate() {
            replicas.push(Replica { node, name: cx.view.name(node), holds: None });
            if cx.view.reaches(node) {
                let call = cx.operations.call(id, index);
                let message =
                    Message::Explain { call, partition: place.partition, key: key.clone() };
                cx.send(Seq(0), node, message);
                waiting.push(index);
            }
        }
        let explained =
            Explained { slot: key.token.slot(), partition: place.partition, epoch, replicas, key };
        let deadline = cx.now.mono.plus_ms(u64::from(request.left_ms));
        let origin = Origin::Client(ticket);
        let operation = Self { origin, deadline, explained, waiting };
        let operation = Box::new(operation).advance(cx);
        cx.wait(id, operation);
        Ok(())
    }

    /// Records one replica's report.
    fn on_versions(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        Responder { request_index, from }: Responder,
        holding: Holding,
    ) -> Next<Self> {
        let replica = self.explained.replicas.get_mut(request_index);
        if let Some(replica) = replica.filter(|replica| replica.node == from) {
            replica.holds = Some(holding);
            self.waiting.retain(|&index| index != request_index);
        }
        self.advance(cx)
    }

    /// Replies with the reports received before the timeout.
    fn on_timer(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        self.waiting.clear();
        self.advance(cx)
    }

    /// Stops waiting for replicas that became unreachable.
    fn on_view_change(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let replicas = &self.explained.replicas;
        self.waiting.retain(|&index| cx.view.reaches(replicas[index].node));
        self.advance(cx)
    }

    fn advance(self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        if !self.waiting.is_empty() {
            return Some(self);
        }
        cx.answer(self.origin, Seq(0), Reply::Explained(self.explained));
        None
    }
}

fn holding(object: &Object, cause: Cause) -> Holding {
    let mut siblings: Vec<_> = object
        .values()
        .map(|entry| {
            let bytes = u64::try_from(
                entry.payload.len() + if entry.is_part() { entry.path.len() } else { 0 },
            )
            .expect("a length fits 64 bits");
            (entry.dot, entry.hlc, bytes)
        })
        .collect();
    siblings.sort_unstable_by_key(|&(dot, hlc, _)| std::cmp::Reverse((hlc, dot)));
    Holding::Versions { siblings, vector_clock: object.vector_clock(), cause }
}
