//! The part of a scan or a count that concerns one partition.

use crate::api::Fault;
use crate::api::deadline::Deadline;
use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::shard::calls::{CallState, Collector, Context, Patience, Responder, Stragglers, Work};
use crate::shard::protocol::{Message, Seq};
use crate::shard::view::{Demand, Quorum, ReplicaSet, ShardView};

/// A question to a quorum of one partition's replicas.
#[derive(Debug)]
pub(super) struct PartitionQuery<A> {
    pub(super) partition: PartitionId,
    replica_set: ReplicaSet,
    demand: Demand,
    pub(super) replicas: Collector<A>,
}

impl<A> PartitionQuery<A> {
    pub(super) fn new(
        view: &ShardView,
        number: u32,
        demand: Demand,
        silent: &Stragglers,
        deadline: Deadline,
    ) -> Result<Self, Fault> {
        let partition =
            PartitionId(number.try_into().expect("there are at most 16,384 partitions"));
        let replica_set = view.replica_set(partition).ok_or_else(|| view.no_cluster())?;
        let order = silent.order(view, Quorum::checked(view, demand, &replica_set)?);
        Ok(Self { partition, replica_set, demand, replicas: Collector::new(order, deadline) })
    }

    /// A question to any one of `sources`, which are tried in their order.
    pub(super) fn of_any(
        view: &ShardView,
        number: u32,
        sources: &[NodeId],
        deadline: Deadline,
    ) -> Self {
        let partition = PartitionId(number.try_into().expect("it numbers a partition"));
        let order = sources.iter().copied().filter(|&node| view.reaches(node)).collect();
        let (replica_set, replicas) = (ReplicaSet::new(sources), Collector::new(order, deadline));
        Self { partition, replica_set, demand: Demand::ONE, replicas }
    }

    /// Asks one more replica. Returns `false` if none is left.
    pub(super) fn ask(&mut self, cx: &mut Context<'_>, message: Message) -> bool {
        let Some(index) = self.replicas.call_next(cx.now.mono) else { return false };
        let node = self.replicas[index].node;
        let is_settled = super::must_settle(self.demand, self.quorum(cx.view));
        cx.send(Seq(0), node, message.settled_if(is_settled));
        self.replicas.wait(cx, Patience::Page(node));
        true
    }

    /// Records a replica's first response. Its call id names the partition, and not the call.
    pub(super) fn record(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        response: CallState<A>,
    ) -> bool {
        let Some(request_index) = self.replicas.index_of(from) else { return false };
        let is_first = self.replicas.record(Responder { request_index, from }, response);
        if is_first {
            cx.time_answer(Work::Page, from, self.replicas[request_index].sent);
        }
        is_first
    }

    /// Whether load explains the silence of a replica, so that asking another would not help.
    pub(super) fn awaits_busy(&self, cx: &Context<'_>) -> bool {
        self.replicas.awaits_busy(cx, Work::Page)
    }

    pub(super) fn quorum<'a>(&'a self, view: &'a ShardView) -> Quorum<'a> {
        Quorum::new(view, self.demand, &self.replica_set)
    }

    pub(super) fn is_complete(&self, view: &ShardView) -> bool {
        self.quorum(view).is_met(|node| self.replicas.has_answered(node))
    }

    /// Whether a further replica must be asked.
    pub(super) fn needs_more(&self, view: &ShardView) -> bool {
        !self.quorum(view).is_met(|node| self.replicas.counts_on(node))
    }
}
