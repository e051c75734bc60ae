//! Sloppy quorums: fallback nodes outside the replica set store a write in place of replicas that
//! do not acknowledge it.
//!
//! A replica is skipped if it refuses, is unreachable, or stays silent for the maximum per-replica
//! timeout. The next node in [`Layout::fallbacks`] then durably stores a hint for it and delivers
//! it later (`hints/`). The leader is always a replica, so a hint is never the only copy of an
//! acknowledged write. If no replica is reachable, the write is refused.

use super::Ack;
use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::limits::MEMBER_PATIENCE_MS;
use crate::marks::sometimes;
use crate::shard::coordinator::{left_ms, words};
use crate::shard::dispatch::operations::OperationId;
use crate::shard::message::{Message, Nack, ReplicaItem};
use crate::shard::{Context, Seq, ShardView, Table};
use crate::time::Mono;

/// The fallback state of one sloppy write.
#[derive(Debug)]
pub(in crate::shard) struct Fallbacks {
    id: OperationId,
    partition: PartitionId,
    item: ReplicaItem,
    /// Number of other replicas; request indexes for fallbacks start here.
    members: usize,
    /// By request index: the fallback node, the replica that it stands in for, and its state.
    asked: Vec<(NodeId, NodeId, Ack)>,
    /// Unanswered requests below this index are overdue, whether to replicas or to fallbacks.
    late: usize,
    /// When the currently unanswered requests become overdue.
    next_look: Mono,
}

impl Fallbacks {
    /// The state for a write that was just sent to `members` other replicas.
    pub(in crate::shard) fn new(
        id: OperationId,
        partition: PartitionId,
        item: ReplicaItem,
        members: usize,
        now: Mono,
    ) -> Box<Self> {
        let (asked, next_look) = (Vec::new(), now.plus_ms(MEMBER_PATIENCE_MS));
        Box::new(Self { id, partition, item, members, asked, late: 0, next_look })
    }

    /// When to next check for overdue requests.
    pub(in crate::shard) fn wake(&self) -> Mono {
        self.next_look
    }

    /// Records a fallback node's acknowledgement or refusal.
    pub(in crate::shard) fn on_ack(
        &mut self,
        request_index: usize,
        from: NodeId,
        refusal: Option<Nack>,
    ) {
        let index = request_index.wrapping_sub(self.members);
        let asked = self.asked.get_mut(index).filter(|(node, ..)| *node == from);
        if let Some((_, _, ack @ (Ack::Waiting | Ack::Lost))) = asked {
            *ack = refusal.map_or(Ack::Durable, Ack::Refused);
        }
    }

    /// Marks all unanswered requests as overdue.
    pub(in crate::shard) fn on_timer(&mut self, now: Mono) {
        if now >= self.next_look {
            self.late = self.members + self.asked.len();
            self.next_look = Mono(u64::MAX);
        }
    }

    /// Stops waiting for fallback nodes that became unreachable.
    pub(in crate::shard) fn on_reach(&mut self, view: &ShardView) {
        for (node, _, ack) in &mut self.asked {
            if *ack == Ack::Waiting && !view.reaches(*node) {
                *ack = Ack::Lost;
            }
        }
    }

    /// Number of fallback nodes that have stored the write.
    pub(in crate::shard) fn durable(&self) -> usize {
        self.asked.iter().filter(|(.., ack)| *ack == Ack::Durable).count()
    }

    /// Number of fallback nodes that have not answered yet.
    pub(in crate::shard) fn waiting(&self) -> usize {
        self.asked.iter().filter(|(.., ack)| *ack == Ack::Waiting).count()
    }

    /// Asks enough fallback nodes to cover the `missing` acknowledgements, less those that are
    /// still expected in time.
    pub(in crate::shard) fn ask<T: Table>(
        &mut self,
        cx: &mut Context<'_, T>,
        members: &[(NodeId, Ack)],
        (missing, depends_on, deadline): (usize, Seq, Mono),
    ) {
        let late = self.late;
        let is_likely = |(index, ack): (usize, &Ack)| index >= late && *ack == Ack::Waiting;
        let acks = members.iter().map(|(_, ack)| ack).chain(self.asked.iter().map(|(.., ack)| ack));
        let likely = acks.enumerate().filter(|&(index, ack)| is_likely((index, ack))).count();
        if likely >= missing {
            return;
        }
        let was_asked = |node: &NodeId| self.asked.iter().any(|(other, ..)| other == node);
        let left = cx.view.fallbacks(self.partition).into_iter();
        let left: Vec<NodeId> = left
            .filter(|node| cx.view.reaches(*node) && !was_asked(node))
            .take(missing - likely)
            .collect();
        for node in left {
            let Some(target) = self.target(members) else { return };
            sometimes!("a write was kept for a member that did not acknowledge it");
            let request_index = self.members + self.asked.len();
            let message = Message::Hint {
                call: cx.operations.call(self.id, request_index),
                partition: self.partition,
                left_ms: left_ms(cx.now.mono, deadline),
                target,
                item: Box::new(self.item.clone()),
            };
            cx.send(depends_on, node, message);
            self.asked.push((node, target, Ack::Waiting));
            self.next_look = cx.now.mono.plus_ms(MEMBER_PATIENCE_MS);
        }
    }

    /// The replica that the next fallback stands in for: one without a fallback yet, preferring
    /// those known to lack the write.
    fn target(&self, members: &[(NodeId, Ack)]) -> Option<NodeId> {
        let keeps = |ack: Ack| matches!(ack, Ack::Waiting | Ack::Durable);
        let has_one =
            |node: NodeId| self.asked.iter().any(|&(_, target, ack)| target == node && keeps(ack));
        let open = members.iter().filter(|&&(node, ack)| ack != Ack::Durable && !has_one(node));
        open.min_by_key(|(_, ack)| *ack == Ack::Waiting).map(|(node, _)| *node)
    }

    /// Describes the problem with each fallback node that has not stored the write.
    pub(in crate::shard) fn troubles(&self, view: &ShardView) -> Vec<String> {
        let asked = self.asked.iter();
        asked.filter_map(|&(node, _, ack)| ack.trouble(&view.name(node))).collect()
    }
}

impl Ack {
    /// Why this acknowledgement does not count, for error messages.
    pub(in crate::shard) fn trouble(self, name: &str) -> Option<String> {
        match self {
            Self::Durable => None,
            Self::Waiting => Some(format!("{name} did not answer")),
            Self::Lost => Some(format!("{name} cannot be reached")),
            Self::Refused(why) => Some(format!("{name} {}", words(why))),
        }
    }
}
