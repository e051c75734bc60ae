//! EXPLAIN: reports a key's placement and each replica's own view of the key.
//!
//! It needs no quorum: a replica that is unreachable or times out is reported as such.

use crate::api::{Cause, Explained, Fault, Holding, Op, Replica, Reply, Request};
use crate::causality::{NodeId, Object};
use crate::hash::{Key, PartitionId};
use crate::shard::dispatch::Operation;
use crate::shard::dispatch::operations::OperationId;
use crate::shard::dispatch::parked::Waiting;
use crate::shard::message::{CallId, Message};
use crate::shard::{Context, Lookup, Origin, Responder, Seq, Table, Ticket};
use crate::time::Mono;

/// An EXPLAIN request that is waiting for replicas.
#[derive(Debug)]
pub(in crate::shard) struct ExplainOp {
    origin: Origin,
    deadline: Mono,
    explained: Explained,
    /// Replicas that have not answered yet, by position in the replica set.
    waiting: Vec<usize>,
}

/// Reports this replica's versions of a key.
pub(in crate::shard) fn on_explain<T: Table>(
    cx: &mut Context<'_, T>,
    from: NodeId,
    call: CallId,
    partition: PartitionId,
    key: Key,
) {
    let owned = cx.partitions.owned(partition).filter(|owned| owned.is_ready());
    let (holding, depends_on) = if owned.is_none() {
        (Holding::Unknown, Seq(0))
    } else if cx.queues.parked.blocks(key.token) {
        return park_explain(cx, from, call, partition, key);
    } else {
        match cx.table.get(&key) {
            (Lookup::Found(stored), depends_on) => {
                let cause = cx.table.cause(&key);
                let owned = cx.partitions.owned(partition).expect("it is owned, see above");
                (holding(&owned.filled(key.token, stored), cause), depends_on)
            }
            (Lookup::Absent, depends_on) => {
                let owned = cx.partitions.owned(partition).expect("it is owned, see above");
                let nothing = owned.filled(key.token, Object::default());
                (holding(&nothing, Cause::Unsaid), depends_on)
            }
            (Lookup::Unknown, depends_on) => (Holding::Unknown, depends_on),
            (Lookup::Cold, _) => {
                cx.queues.parked.await_record(key.token);
                return park_explain(cx, from, call, partition, key);
            }
        }
    };
    cx.send(depends_on, from, Message::ExplainReply { call, holding });
}

fn park_explain<T: Table>(
    cx: &mut Context<'_, T>,
    from: NodeId,
    call: CallId,
    partition: PartitionId,
    key: Key,
) {
    let token = key.token;
    let message = Message::Explain { call, partition, key };
    cx.park(token, Waiting::Peer { from, message });
}

impl ExplainOp {
    /// Starts an EXPLAIN request.
    pub(in crate::shard) fn begin<T: Table>(
        cx: &mut Context<'_, T>,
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
                let request_index =
                    Message::Explain { call, partition: place.partition, key: key.clone() };
                cx.send(Seq(0), node, request_index);
                waiting.push(index);
            }
        }
        let explained =
            Explained { slot: key.token.slot(), partition: place.partition, epoch, replicas, key };
        let deadline = cx.now.mono.plus_ms(u64::from(request.left_ms));
        let origin = Origin::Client(ticket);
        let operation = Self { origin, deadline, explained, waiting };
        let operation = operation.advance(cx);
        cx.wait(id, operation.map(|operation| Operation::Explain(Box::new(operation))));
        Ok(())
    }

    /// The time of the next timer event.
    pub(in crate::shard) fn wake(&self) -> Mono {
        self.deadline
    }

    /// Records one replica's report.
    pub(in crate::shard) fn on_versions<T: Table>(
        mut self,
        cx: &mut Context<'_, T>,
        Responder { request_index, from }: Responder,
        holding: Holding,
    ) -> Option<Self> {
        let replica = self.explained.replicas.get_mut(request_index);
        if let Some(replica) = replica.filter(|replica| replica.node == from) {
            replica.holds = Some(holding);
            self.waiting.retain(|&index| index != request_index);
        }
        self.advance(cx)
    }

    /// Replies with the reports received before the timeout.
    pub(in crate::shard) fn on_timer<T: Table>(mut self, cx: &mut Context<'_, T>) -> Option<Self> {
        self.waiting.clear();
        self.advance(cx)
    }

    /// Stops waiting for replicas that became unreachable.
    pub(in crate::shard) fn on_view_change<T: Table>(
        mut self,
        cx: &mut Context<'_, T>,
    ) -> Option<Self> {
        let replicas = &self.explained.replicas;
        self.waiting.retain(|&index| cx.view.reaches(replicas[index].node));
        self.advance(cx)
    }

    fn advance<T: Table>(self, cx: &mut Context<'_, T>) -> Option<Self> {
        if !self.waiting.is_empty() {
            return Some(self);
        }
        cx.answer(self.origin, Seq(0), Reply::Explained(self.explained));
        None
    }
}

fn holding(object: &Object, cause: Cause) -> Holding {
    let mut siblings: Vec<_> = object
        .entries
        .iter()
        .map(|entry| {
            let bytes = u64::try_from(entry.payload.len()).expect("a length fits 64 bits");
            (entry.dot, entry.hlc, bytes)
        })
        .collect();
    siblings.sort_unstable_by_key(|&(dot, hlc, _)| std::cmp::Reverse((hlc, dot)));
    Holding::Versions { siblings, vector_clock: object.vector_clock(), cause }
}
