//! Sloppy quorums: fallback nodes outside the replica set store a write in place of replicas that
//! do not acknowledge it.
//!
//! A replica is skipped if it refuses, is unreachable, or stays silent for the maximum per-replica
//! timeout. The next node in `Layout::fallbacks` then durably stores a hint for it and delivers
//! it later (`hints/`). The leader is always a replica, so a hint is never the only copy of an
//! acknowledged write. If no replica is reachable, the write is refused. With several sites, a
//! hint stays in the leader's site and is for a replica there.

use std::collections::BTreeSet;

use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::limits::REPLICA_TIMEOUT_MS;
use crate::marks::sometimes;
use crate::seq::Seq;
use crate::shard::calls::{Ack, Acks, Context, OperationId};
use crate::shard::protocol::{Message, Nack, ReplicaItem, remaining_ms_ceil};
use crate::shard::view::ShardView;
use crate::time::Mono;

/// What each item of a write adds to the request index of its hint.
const ITEM_STRIDE: usize = 64;
/// A write with more items than request indexes gets no hints.
const ITEMS_MAX: usize = (1 << u16::BITS) / ITEM_STRIDE;

/// The fallback state of one sloppy write.
#[derive(Debug)]
pub(super) struct Fallbacks {
    id: OperationId,
    partition: PartitionId,
    /// The hints that are not acknowledged yet: the request index of each node, and the item.
    awaited: BTreeSet<(usize, usize)>,
    /// Number of other replicas; request indexes for fallbacks start here.
    replicas: usize,
    /// The fallback nodes that were asked.
    pub(super) acks: Acks,
    /// The replica that each of them stands in for.
    targets: Vec<NodeId>,
    /// Unanswered requests below this index are overdue, whether to replicas or to fallbacks.
    late: usize,
    /// When the currently unanswered requests become overdue.
    next_check: Mono,
}

impl Fallbacks {
    /// The state for a write that was just sent to `replicas` other replicas.
    pub(super) fn new(id: OperationId, partition: PartitionId, replicas: usize, now: Mono) -> Self {
        let (acks, targets, next_check) =
            (Acks::default(), Vec::new(), now.plus_ms(REPLICA_TIMEOUT_MS));
        Self {
            id,
            partition,
            awaited: BTreeSet::new(),
            replicas,
            acks,
            targets,
            late: 0,
            next_check,
        }
    }

    /// When to next check for overdue requests.
    pub(super) fn wake(&self) -> Mono {
        self.next_check
    }

    /// Records a fallback node's acknowledgement or refusal.
    pub(super) fn on_ack(&mut self, request_index: usize, from: NodeId, refusal: Option<Nack>) {
        let (index, item) = (request_index % ITEM_STRIDE, request_index / ITEM_STRIDE);
        let Some(ack) = self.acks.get_mut(index.wrapping_sub(self.replicas), from) else { return };
        self.awaited.remove(&(index, item));
        if refusal.is_some() || self.awaited.range((index, 0)..(index + 1, 0)).next().is_none() {
            ack.record(refusal);
        }
    }

    /// Marks all unanswered requests as overdue.
    pub(super) fn on_timer(&mut self, now: Mono) {
        if now >= self.next_check {
            self.late = self.replicas + self.targets.len();
            self.next_check = Mono(u64::MAX);
        }
    }

    /// Asks enough fallback nodes to cover the `missing` acknowledgements, less those that are
    /// still expected in time.
    pub(super) fn ask(
        &mut self,
        cx: &mut Context<'_>,
        (replicas, items): (&[(NodeId, Ack)], &[ReplicaItem]),
        missing: usize,
        depends_on: Seq,
        deadline: Mono,
    ) {
        let late = self.late;
        let is_likely = |(index, ack): (usize, &Ack)| index >= late && *ack == Ack::Waiting;
        let acks = replicas.iter().chain(&self.acks.0).map(|(_, ack)| ack);
        let likely = acks.enumerate().filter(|&(index, ack)| is_likely((index, ack))).count();
        if likely >= missing || items.len() > ITEMS_MAX {
            return;
        }
        let was_asked = |node: &NodeId| self.acks.0.iter().any(|(other, _)| other == node);
        let left = cx.view.fallbacks(self.partition).into_iter();
        let left: Vec<NodeId> = left
            .filter(|node| cx.view.reaches(*node) && !was_asked(node))
            .take((missing - likely).min(ITEM_STRIDE - self.replicas - self.targets.len()))
            .collect();
        for node in left {
            let Some(target) = self.target(cx.view, replicas) else { return };
            sometimes!("a hint was sent for a replica that did not acknowledge a write");
            let request_index = self.replicas + self.targets.len();
            for (number, item) in items.iter().enumerate() {
                let message = Message::Hint {
                    call: cx.operations.call(self.id, request_index + number * ITEM_STRIDE),
                    partition: self.partition,
                    left_ms: remaining_ms_ceil(cx.now.mono, deadline),
                    target,
                    item: Box::new(item.clone()),
                };
                cx.send(depends_on, node, message);
                self.awaited.insert((request_index, number));
            }
            self.acks.0.push((node, Ack::Waiting));
            self.targets.push(target);
            self.next_check = cx.now.mono.plus_ms(REPLICA_TIMEOUT_MS);
        }
    }

    /// The replica that the next fallback stands in for: one without a fallback yet, preferring
    /// those known to lack the write.
    fn target(&self, view: &ShardView, replicas: &[(NodeId, Ack)]) -> Option<NodeId> {
        let keeps = |ack: Ack| matches!(ack, Ack::Waiting | Ack::Durable);
        let asked = || self.targets.iter().zip(&self.acks.0);
        let has_one = |node| asked().any(|(&target, &(_, ack))| target == node && keeps(ack));
        let open = replicas.iter().filter(|&&(node, ack)| ack != Ack::Durable && !has_one(node));
        let open = open.filter(|(node, _)| view.may_hint_for(*node));
        open.min_by_key(|(_, ack)| *ack == Ack::Waiting).map(|(node, _)| *node)
    }
}
