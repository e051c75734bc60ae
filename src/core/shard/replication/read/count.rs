//! The number of live keys, summed over all partitions. At `strict`, COUNT and DBSIZE use a cut
//! instead (`replication/cut/`).
//!
//! Each replica maintains its counts, so no records are read. Among the replicas that the
//! consistency level requires, the one with the most events wins, and ties go to the larger count.
//! The sum is exact if every replica has all acknowledged writes. Otherwise the error is at most
//! what each partition's most up-to-date replica lacks.
//!
//! A survey of the nodes comes first. Only the partitions that it leaves open are queried.
//!
//! For an upper bound the largest count wins instead. A bound of zero proves that a scan of the
//! same replicas would find nothing.

use std::collections::BTreeMap;

use super::occupancy::OccupancyOp;
use super::partition_query::PartitionQuery;
use super::survey::{Question, Survey};
use crate::api::deadline::Deadline;
use crate::api::{Fault, Op, Reply, Request, Variation};
use crate::causality::NodeId;
use crate::hash::{BucketId, PartitionId};
use crate::shard::calls::{
    CallState, Context, Event, Next, Operation, OperationId, Patience, Stragglers,
};
use crate::shard::protocol::survey::Subject;
use crate::shard::protocol::{CallId, Message, Nack, Origin, Seq};
use crate::shard::replica::Duty;
use crate::shard::replication::holds::blame;
use crate::shard::replication::serve::survey::live_keys;
use crate::shard::view::{Demand, ShardView};
use crate::time::Mono;

/// Maximum partitions queried at once.
const WINDOW: usize = 256;

/// A count that is waiting for replicas.
#[derive(Debug)]
pub(crate) struct CountOp {
    id: OperationId,
    origin: Origin,
    bucket: BucketId,
    consistency: Demand,
    is_upper_bound: bool,
    deadline: Deadline,
    /// One timer for all partitions, so that a reply takes constant time.
    overdue_at: Mono,
    silent: Stragglers,
    /// Partitions being queried. Each answer is a rank and a number of keys; the greatest wins.
    open: BTreeMap<PartitionId, PartitionQuery<(u64, u64)>>,
    /// The first stage, while it lasts.
    survey: Option<Survey>,
    /// The partitions that are still to be queried, the next one last.
    remaining: Vec<u32>,
    /// All partitions to count, in the same order.
    partitions: Vec<u32>,
    sum: u64,
}

/// Reports this replica's key count for a partition.
pub(crate) fn on_count(
    cx: &mut Context<'_>,
    from: NodeId,
    call: CallId,
    partition: PartitionId,
    bucket: BucketId,
) {
    let owned = cx.partitions.able_to(Duty::ServeReads, partition);
    let (count, events, depends_on) = match owned {
        Some(owned) => {
            (Some(live_keys(cx, partition, bucket)), owned.clock().events(), owned.newest())
        }
        None => (None, 0, Seq(0)),
    };
    cx.send(depends_on, from, Message::CountReply { call, count, events });
}

/// Whether the slot map of the Redis Cluster port names this node as the master of a partition.
pub(crate) fn is_first_reachable(view: &ShardView, partition: PartitionId) -> bool {
    view.replicas(partition).iter().copied().find(|&node| view.reaches(node)) == view.me()
}

impl Operation for CountOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.survey.as_ref().map_or(self.overdue_at.min(self.deadline.at()), Survey::wake)
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        if let Some(mut survey) = self.survey.take() {
            if !survey.step(cx, event, &mut self.silent) {
                self.survey = Some(survey);
                return Some(self);
            }
            self.add_surveyed(cx, &survey);
            return self.advance(cx);
        }
        match event {
            Event::Answer(by, Message::CountReply { count, events, .. }) => {
                let partition = PartitionId(u16::try_from(by.request_index).unwrap_or(u16::MAX));
                let answer = count.map(|keys| (if self.is_upper_bound { 0 } else { events }, keys));
                let response =
                    answer.map_or(CallState::Refused(Nack::Rebuilding), CallState::Answered);
                let Some(query) = self.open.get_mut(&partition) else { return Some(self) };
                query.record(cx, by.from, response);
                return self.advance_partitions(cx, vec![partition]);
            }
            Event::Answer(..) => return Some(self),
            Event::Timer if self.deadline.has_passed(cx.now.mono) => {
                let fault = blame::fault_of(cx, self.id).unwrap_or(Fault::TimedOut);
                return cx.abort(self.origin, fault);
            }
            Event::Timer => {
                self.overdue_at = Patience::AnyReplica(self.consistency).ends(cx);
                for partition in self.open.keys().copied().collect::<Vec<_>>() {
                    if self.open[&partition].awaits_busy(cx) {
                        self.overdue_at = cx.recheck_at();
                        continue;
                    }
                    self.silent.add(cx, &self.open[&partition].replicas);
                    self.ask_one(cx, partition);
                }
            }
            Event::ViewChange => {
                self.open.values_mut().for_each(|query| query.replicas.lose_unreachable(cx.view));
            }
            Event::RingChange => {
                // The replica sets may have changed, so count again from the start.
                (self.id, self.sum) = (cx.operations.open(), 0);
                self.remaining.clone_from(&self.partitions);
                self.open.clear();
                cx.start(self.id, self, Self::advance);
                return None;
            }
        }
        self.advance(cx)
    }
}

impl CountOp {
    pub(crate) fn bucket(&self) -> BucketId {
        self.bucket
    }

    /// Starts a COUNT request.
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        origin: Origin,
        request: &Request,
    ) -> Result<(), Fault> {
        let Op::Count { bucket } = request.op else { unreachable!("the caller matched a count") };
        cx.view.require_layout()?;
        let partitions = cx.view.partitions_of(bucket);
        let demand = Demand::of_read(request);
        let deadline = Deadline::after(cx.now.mono, request.left_ms);
        let question =
            Question { subject: Subject::Bucket(bucket), partitions: partitions.clone(), demand };
        if request.variation == Some(Variation::Occupied) {
            OccupancyOp::begin(cx, origin, question, deadline);
            return Ok(());
        }
        let mut partitions: Vec<u32> = partitions.rev().collect();
        if request.variation == Some(Variation::OwnSlots) && !cx.view.has_primary() {
            partitions.retain(|&number| {
                let id = PartitionId(u16::try_from(number).expect("it numbers a partition"));
                is_first_reachable(cx.view, id)
            });
        }
        let id = cx.operations.open();
        let operation = Self {
            id,
            origin,
            bucket,
            consistency: demand,
            is_upper_bound: request.variation == Some(Variation::UpperBound),
            deadline,
            overdue_at: Patience::AnyReplica(demand).ends(cx),
            silent: Stragglers::known(cx),
            open: BTreeMap::new(),
            survey: Survey::begin(cx, id, question, deadline),
            remaining: partitions.clone(),
            partitions,
            sum: 0,
        };
        cx.start(operation.id, Box::new(operation), Self::advance);
        Ok(())
    }

    /// Counts the partitions for which a survey has found a quorum.
    fn add_surveyed(&mut self, cx: &Context<'_>, survey: &Survey) {
        self.overdue_at = Patience::AnyReplica(self.consistency).ends(cx);
        self.remaining.retain(|&number| {
            let Some(reports) = survey.quorum(cx.view, number) else { return true };
            let answers = reports
                .iter()
                .map(|report| (if self.is_upper_bound { 0 } else { report.events }, report.keys()));
            self.sum += answers.max().map_or(0, |(_, keys)| keys);
            false
        });
    }

    fn advance(self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        if self.survey.is_some() {
            return Some(self);
        }
        let open = self.open.keys().copied().collect();
        self.advance_partitions(cx, open)
    }

    /// Checks only these open partitions and those that it opens, so a reply takes constant time.
    fn advance_partitions(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        mut changed: Vec<PartitionId>,
    ) -> Next<Self> {
        for partition in &changed {
            let query = &self.open[partition];
            if query.is_complete(cx.view) {
                self.sum += query.replicas.answers().max().map_or(0, |&(_, keys)| keys);
                self.open.remove(partition);
            }
        }
        while self.open.len() < WINDOW
            && let Some(next) = self.remaining.pop()
        {
            let Self { consistency, ref silent, deadline, .. } = *self;
            let query = match PartitionQuery::new(cx.view, next, consistency, silent, deadline) {
                Ok(query) => query,
                Err(fault) => return cx.abort(self.origin, fault),
            };
            changed.push(query.partition);
            self.open.insert(query.partition, query);
        }
        for partition in changed {
            while self.open.get(&partition).is_some_and(|query| query.needs_more(cx.view)) {
                if !self.ask_one(cx, partition) {
                    let query = &self.open[&partition];
                    let fault = query.replicas.too_few_left(cx.view, query.quorum(cx.view));
                    return cx.abort(self.origin, fault);
                }
            }
        }
        if self.open.is_empty() {
            return cx.finish(self.origin, Reply::Count(self.sum));
        }
        Some(self)
    }

    /// Asks one more replica about a partition. Returns `false` if none is left.
    fn ask_one(&mut self, cx: &mut Context<'_>, partition: PartitionId) -> bool {
        let query = self.open.get_mut(&partition).expect("the caller found it open");
        let call = cx.operations.call(self.id, usize::from(partition.0));
        query.ask(cx, Message::Count { call, partition, bucket: self.bucket })
    }
}
