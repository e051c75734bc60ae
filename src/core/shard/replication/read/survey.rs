//! Surveys: one question to each shard of a few nodes, instead of one for each partition.
//!
//! A survey is the first stage of a count, of a scan of a sparse bucket, and of VERIFY, and each
//! collect of a cut is one. It asks enough nodes for every partition to have a quorum among them.
//! It never fails or retries: a partition that lacks a quorum of reports, because a replica is
//! silent, rebuilding or in doubt, is left to its operation.

use std::ops::Range;

use smallvec::SmallVec;

use crate::api::deadline::Deadline;
use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{
    CallState, Collector, Context, Event, OperationId, Patience, Responder, Stragglers, Work,
};
use crate::shard::protocol::survey::{Body, Report, Subject};
use crate::shard::protocol::{Message, Seq};
use crate::shard::view::{Demand, Quorum, ShardView};
use crate::time::Mono;

/// The fewest partitions for which a survey is worth its round trip.
const PARTITIONS_MIN: usize = 4;
/// The number of request indexes that one operation has.
const CALLS_MAX: usize = 1 << 16;

/// A survey that is waiting for nodes.
#[derive(Debug)]
pub(crate) struct Survey {
    id: OperationId,
    /// The request index of the first call.
    first_call: usize,
    question: Question,
    /// A node has one call for each of its shards.
    calls: Collector,
    /// The reports on each partition of the question.
    reports: Vec<SmallVec<[(NodeId, Report); 2]>>,
    /// The earliest cluster time of any answer.
    pub(crate) earliest_ms: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Question {
    pub(crate) subject: Subject,
    pub(crate) partitions: Range<u32>,
    pub(crate) demand: Demand,
}

impl Survey {
    /// Sends the question for the operation `id`. `None` if there is no survey to wait for.
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        id: OperationId,
        question: Question,
        deadline: Deadline,
    ) -> Option<Self> {
        Self::begin_from(cx, id, 0, question, deadline)
    }

    /// The same for an operation that has used the request indexes below `first_call`.
    pub(crate) fn begin_from(
        cx: &mut Context<'_>,
        id: OperationId,
        first_call: usize,
        question: Question,
        deadline: Deadline,
    ) -> Option<Self> {
        let is_useful = question.partitions.len() >= PARTITIONS_MIN
            || matches!(question.subject, Subject::Cutoff | Subject::Cut(_));
        if !cx.view.has_layout() || !is_useful {
            return None;
        }
        let mut nodes = question.nodes(cx.view, &Stragglers::known(cx))?;
        if matches!(&question.subject, Subject::Cut(collect) if collect.hides_expired) {
            for &node in cx.view.layout()?.roles.keys() {
                let is_responsive =
                    cx.view.reaches(node) && !cx.latency.is_avoided(node, cx.now.mono);
                if is_responsive && !nodes.contains(&node) {
                    nodes.push(node);
                }
            }
        }
        let mut calls = Collector::new(Vec::new(), deadline);
        calls.wait(cx, Patience::AllOf(&nodes));
        let reports = vec![SmallVec::new(); question.partitions.len()];
        let mut survey = Self { id, first_call, question, calls, reports, earliest_ms: u64::MAX };
        for node in nodes {
            // Nodes usually have equally many shards. An answer says if there are more.
            survey.ask(cx, node, cx.partitions.shards());
        }
        Some(survey)
    }

    /// The first request index that it has not used.
    pub(crate) fn next_call(&self) -> usize {
        self.first_call + self.calls.len()
    }

    /// Gives the nodes this many more milliseconds.
    pub(crate) fn wait_longer(&mut self, cx: &Context<'_>, ms: u64) {
        self.calls.wait(cx, Patience::Fixed(self.wake().ms_since(cx.now.mono) + ms));
    }

    pub(crate) fn wake(&self) -> Mono {
        self.calls.wake()
    }

    /// Handles an event of its operation, and returns whether the survey has ended. Nodes that do
    /// not answer in time are added to `silent`.
    pub(crate) fn step(
        &mut self,
        cx: &mut Context<'_>,
        event: Event,
        silent: &mut Stragglers,
    ) -> bool {
        match event {
            Event::Answer(by, Message::Survey(message)) => {
                self.on_answer(cx, by.counted_from(self.first_call), message.body);
            }
            Event::Answer(..) => {}
            Event::Timer if self.calls.is_expired(cx.now.mono) => return true,
            Event::Timer if self.calls.awaits_busy(cx, Work::Page) => self.calls.postpone(cx),
            Event::Timer => {
                silent.add(cx, &self.calls);
                return true;
            }
            Event::ViewChange => self.calls.lose_unreachable(cx.view),
            Event::RingChange => {
                // The reports must not count towards the quorums of other replica sets.
                self.reports.clear();
                return true;
            }
        }
        !self.calls.is_waiting()
    }

    /// All reports on a partition, each with its sender.
    pub(crate) fn reports(&self, number: u32) -> &[(NodeId, Report)] {
        self.question
            .index_of(number)
            .and_then(|index| self.reports.get(index))
            .map_or(&[], |reports| reports)
    }

    /// The reports on a partition that count, if they are a quorum. Call it in the step in which
    /// the survey has ended, while the replica sets are those that it asked.
    pub(crate) fn quorum(&self, view: &ShardView, number: u32) -> Option<SmallVec<[&Report; 3]>> {
        let (demand, reports) = (self.question.demand, self.reports(number));
        let quorum = Quorum::new(view, demand, view.replicas(reports.first()?.1.partition));
        let must_settle = super::must_settle(demand, quorum);
        let counted = reports.iter().filter(|(node, report)| {
            quorum.members().any(|member| member == *node) && !(must_settle && report.is_in_doubt)
        });
        let is_met = quorum.is_met(|node| counted.clone().any(|(from, _)| *from == node));
        is_met.then(|| counted.map(|(_, report)| report).collect())
    }

    /// The partitions in which a scan of a quorum would have found nothing, in order.
    pub(crate) fn empty_partitions(&self, view: &ShardView) -> Vec<u32> {
        let is_empty = |reports: SmallVec<[&Report; 3]>| {
            if planted(Bug::ScanTrustsEmptyReplica)
                && reports.iter().any(|report| report.is_empty())
            {
                return true;
            }
            reports.iter().all(|report| report.is_empty())
        };
        let numbers = self.question.partitions.clone();
        numbers.filter(|&number| self.quorum(view, number).is_some_and(is_empty)).collect()
    }

    /// Asks those of a node's first `shards` shards that have not been asked.
    fn ask(&mut self, cx: &mut Context<'_>, node: NodeId, shards: u16) {
        let asked = self.calls.iter().filter(|call| call.node == node).count();
        let Question { ref subject, ref partitions, .. } = self.question;
        // A shard has no partition with a number below its own.
        let useful = (0..shards).take_while(|&shard| u32::from(shard) < partitions.end);
        for shard in useful.skip(asked).take(CALLS_MAX - self.next_call()) {
            let index = self.first_call + self.calls.call(node, cx.now.mono);
            let call = cx.operations.call(self.id, index);
            let body =
                Body::Ask { shard, partitions: partitions.clone(), subject: subject.clone() };
            cx.send(Seq(0), node, body.into_message(call));
        }
    }

    fn on_answer(&mut self, cx: &mut Context<'_>, by: Responder, body: Body) {
        let Body::Answer { reports, shards, unix_ms } = body else { return };
        if !self.calls.record(by, CallState::Answered(())) {
            return;
        }
        self.earliest_ms = self.earliest_ms.min(unix_ms);
        cx.time_answer(Work::Page, by.from, self.calls[by.request_index].sent);
        sometimes!("one message reported on several partitions", reports.len() > 1);
        for report in reports {
            let index = self.question.index_of(report.partition.0.into());
            if let Some(reports) = index.and_then(|index| self.reports.get_mut(index)) {
                reports.push((by.from, report));
            }
        }
        self.ask(cx, by.from, shards);
    }
}

impl Question {
    /// The nodes to query: this node, and enough others for a quorum of each partition. `None` if
    /// the consistency level is invalid for a partition's replica set.
    fn nodes(&self, view: &ShardView, silent: &Stragglers) -> Option<Vec<NodeId>> {
        let mut nodes = vec![view.me()?];
        for number in self.partitions.clone() {
            let replicas = view.replicas(PartitionId(number.try_into().ok()?));
            let quorum = Quorum::checked(view, self.demand, replicas).ok()?;
            let is_met = |nodes: &[NodeId]| quorum.is_met(|node| nodes.contains(&node));
            if is_met(&nodes) {
                continue;
            }
            for node in silent.order(view, quorum) {
                if !nodes.contains(&node) && !is_met(&nodes) {
                    nodes.push(node);
                }
            }
        }
        Some(nodes)
    }

    fn index_of(&self, number: u32) -> Option<usize> {
        number.checked_sub(self.partitions.start)?.try_into().ok()
    }
}
