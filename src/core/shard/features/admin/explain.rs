//! EXPLAIN: reports a key's placement and each replica's own view of the key.
//!
//! It needs no quorum: a replica that is unreachable or times out is reported as such.

use crate::api::deadline::Deadline;
use crate::api::{Cause, Explained, Fault, Holding, Op, Replica, Reply, Request};
use crate::causality::{NodeId, Object};
use crate::ordering::OrderBy;
use crate::shard::calls::{
    CallState, Collector, Context, Event, Fetch, Next, Operation, Waiting, fetch,
};
use crate::shard::protocol::{Message, Origin, Seq, Ticket};
use crate::shard::replica::Duty;
use crate::time::Mono;

/// An EXPLAIN request that is waiting for replicas.
#[derive(Debug)]
pub(crate) struct ExplainOp {
    origin: Origin,
    explained: Explained,
    replicas: Collector<Holding>,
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
            holding(&owned.fill_context(key.token, stored), cause)
        }
        Fetch::Corrupt => Holding::Unknown,
        Fetch::Waiting => return cx.park(key.token, Waiting::Peer { from, message }),
    };
    cx.send(depends_on, from, Message::ExplainReply { call, holding });
}

impl Operation for ExplainOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.replicas.wake()
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, Message::ExplainReply { holding, .. }) => {
                self.replicas.update(by, CallState::Answered(holding));
            }
            Event::ViewChange => self.replicas.lose_unreachable(cx.view),
            Event::Timer => return self.finish(cx),
            Event::Answer(..) | Event::RingChange => {}
        }
        self.advance(cx)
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
        let (id, partition) = (cx.operations.open(), place.partition);
        let deadline = Deadline::after(cx.now.mono, request.left_ms);
        let mut replicas = Collector::of_all(place.replica_set.to_vec(), cx.now.mono, deadline);
        replicas.lose_unreachable(cx.view);
        let ask = |call| Message::Explain { call, partition, key: key.clone() };
        replicas.send(cx, (id, 0), Seq(0), ask);
        let unheard = |&node| Replica { node, name: cx.view.name(node), holds: None };
        let (slot, unheard) = (key.token.slot(), place.replica_set.iter().map(unheard).collect());
        let explained = Explained { slot, partition, epoch, replicas: unheard, key };
        let operation = Self { origin: Origin::Client(ticket), explained, replicas };
        cx.start(id, Box::new(operation), Self::advance);
        Ok(())
    }

    fn advance(self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        if self.replicas.is_waiting() { Some(self) } else { self.finish(cx) }
    }

    fn finish(mut self, cx: &mut Context<'_>) -> Next<Self> {
        for (replica, call) in self.explained.replicas.iter_mut().zip(self.replicas.iter()) {
            replica.holds = call.answer().cloned();
        }
        cx.finish(self.origin, Reply::Explained(self.explained))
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
    siblings.order_by_key(|&(dot, hlc, _)| std::cmp::Reverse((hlc, dot)));
    Holding::Versions { siblings, vector_clock: object.vector_clock(), cause }
}
