//! Finds out when the actors of departed members can be retired (`anti_entropy/retirement.rs`).
//!
//! A retirement covers every event of its actors, so the replicas would ignore one that arrived
//! later. A member that has left makes no new event, but the only copy of an old one may be a hint,
//! or a record that a former owner has yet to hand over. So the first replica of a partition asks
//! every member, and waits until none holds either.
//!
//! All must answer in one ring epoch, between two changes. A node that is joining has then led no
//! write, so an actor that was in the clock before the question is not one of its own.

use std::collections::{BTreeMap, BTreeSet};

use super::handover::ASKED_MAX;
use super::{Hints, RETRY_MS, Ring};
use crate::causality::{NodeId, NodeTag};
use crate::hash::PartitionId;
use crate::ordering::OrderBy;
use crate::planted::{Bug, planted};
use crate::shard::calls::Context;
use crate::shard::protocol::{Message, RingMessage, Seq};
use crate::shard::replica::Duty;
use crate::time::Mono;

/// The open questions of one shard in the current ring epoch.
#[derive(Debug, Default)]
pub(super) struct Departures(BTreeMap<PartitionId, Question>);

#[derive(Debug)]
struct Question {
    departed: Vec<NodeTag>,
    /// The members that may still hold writes for other nodes.
    awaited: BTreeSet<NodeId>,
    due: Mono,
}

impl Departures {
    pub(super) fn is_waiting(&self) -> bool {
        !self.0.is_empty()
    }

    /// Asks about the partitions whose clocks have actors of departed members.
    pub(super) fn advance(&mut self, cx: &mut Context<'_>) {
        let Some(layout) = cx.view.layout().filter(|layout| layout.stage().is_none()) else {
            return;
        };
        let now = cx.now.mono;
        let mut members = BTreeSet::new();
        members.extend(layout.roles.keys().map(|node| node.tag()));
        for owned in cx.partitions.iter().filter(|owned| owned.may(Duty::Purge)) {
            let is_first = cx.view.replicas(owned.id()).first() == cx.view.me().as_ref();
            let mut departed: Vec<_> =
                owned.clock().unretired_nodes().filter(|node| !members.contains(node)).collect();
            departed.dedup();
            if is_first && departed.iter().any(|node| !owned.departed.contains(node)) {
                self.0.entry(owned.id()).or_insert_with(|| {
                    let mut awaited = BTreeSet::new();
                    awaited.extend(layout.roles.keys());
                    if planted(Bug::DepartedRetiredEarly) {
                        awaited.retain(|&node| cx.view.is_me(node));
                    }
                    Question { departed, awaited, due: now }
                });
            }
        }
        let due = self.0.iter_mut().filter(|(_, question)| question.due <= now);
        let mut due: Vec<_> = due.collect();
        // Otherwise a member that keeps hints in one shard would hold up all partitions.
        due.order_by_key(|(_, question)| question.due);
        for (&partition, question) in due.into_iter().take(ASKED_MAX) {
            question.due = now.plus_ms(RETRY_MS);
            for &node in &question.awaited {
                if cx.view.reaches(node) {
                    cx.send(Seq(0), node, Message::Ring(RingMessage::AskIfDrained(partition)));
                }
            }
        }
    }

    pub(super) fn on_drained(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        (partition, epoch): (PartitionId, u32),
    ) {
        let Some(question) = self.0.get_mut(&partition).filter(|_| epoch == cx.view.ring_epoch())
        else {
            return;
        };
        question.awaited.remove(&from);
        if question.awaited.is_empty()
            && let Some(question) = self.0.remove(&partition)
            && let Some(owned) = cx.partitions.owned_mut(partition)
        {
            owned.departed = question.departed;
            cx.repairs.wake(cx.now.mono);
        }
    }
}

impl Ring {
    /// Answers only if this shard holds no write that belongs to other nodes.
    pub(super) fn on_ask_if_drained(
        &self,
        cx: &mut Context<'_>,
        hints: &Hints,
        (from, partition): (NodeId, PartitionId),
    ) {
        if let Some((depends_on, report)) = &self.reported
            && report.leftover == 0
            && hints.is_empty(cx)
        {
            let answer = RingMessage::Drained { partition, epoch: report.epoch };
            cx.send(*depends_on, from, Message::Ring(answer));
        }
    }
}
