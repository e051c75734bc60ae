//! Sloppy quorums: fallback nodes outside the replica set store a write in place of replicas that
//! do not acknowledge it.
//!
//! A replica is skipped if it refuses, is unreachable, or stays silent for longer than its load
//! explains. The next node in `Layout::fallbacks` then durably stores a hint for it and delivers
//! it later (`hints/`). The leader is always a replica, so if none is reachable, the write is
//! refused. With several sites, a hint stays in the leader's site and is for a replica there.

use std::collections::BTreeSet;

use super::sending::Sending;
use crate::causality::NodeId;
use crate::marks::sometimes;
use crate::shard::calls::{CallState, Collector, Context, Patience, Responder};
use crate::shard::protocol::{Message, Nack};
use crate::shard::view::ShardView;

/// What each item of a write adds to the request index of its hint.
const ITEM_STRIDE: usize = 64;
/// A write with more items than request indexes gets no hints.
const ITEMS_MAX: usize = (1 << u16::BITS) / ITEM_STRIDE;

/// The fallback state of one sloppy write.
#[derive(Debug)]
pub(super) struct Fallbacks {
    /// The hints that are not acknowledged yet: the request index of each node, and the item.
    awaited: BTreeSet<(usize, usize)>,
    /// Number of other replicas; request indexes for fallbacks start here.
    replicas: usize,
    /// The fallback nodes that were asked. Its timer is also that of the replicas.
    pub(super) acks: Collector,
    /// The replica that each fallback node stands in for.
    targets: Vec<NodeId>,
    /// Unanswered requests below this index are overdue, whether to replicas or to fallbacks.
    late: usize,
}

impl Fallbacks {
    /// The state for a write that was just sent to the other `replicas`.
    pub(super) fn new(cx: &Context<'_>, replicas: &Collector) -> Self {
        let mut acks = Collector::new(Vec::new(), replicas.deadline());
        acks.wait(cx, Patience::Near);
        let replicas = replicas.len();
        Self { awaited: BTreeSet::new(), replicas, acks, targets: Vec::new(), late: 0 }
    }

    /// Records a fallback node's acknowledgement or refusal.
    pub(super) fn on_ack(&mut self, by: Responder, refusal: Option<Nack>) {
        let (item, by) = by.in_group(ITEM_STRIDE);
        let (index, by) = (by.request_index, by.counted_from(self.replicas));
        if self.acks.call_of(by).is_none() {
            return;
        }
        self.awaited.remove(&(index, item));
        if refusal.is_some() || self.awaited.range((index, 0)..(index + 1, 0)).next().is_none() {
            self.acks.record(by, CallState::of(refusal, ()));
        }
    }

    /// Marks all unanswered requests as overdue, unless a replica `is_busy`.
    pub(super) fn on_timer(&mut self, cx: &Context<'_>, is_busy: bool) {
        if self.acks.is_overdue(cx.now.mono) && is_busy {
            self.acks.postpone(cx);
        } else if self.acks.is_overdue(cx.now.mono) {
            self.late = self.replicas + self.targets.len();
            self.acks.wait(cx, Patience::UntilDeadline);
        }
    }

    /// Asks enough fallback nodes to cover the `missing` acknowledgements, less those that are
    /// still expected in time.
    pub(super) fn ask(&mut self, cx: &mut Context<'_>, write: Sending<'_>, missing: usize) {
        let Sending { id, partition, replicas, items, depends_on, left_ms } = write;
        let in_time = replicas.iter().chain(self.acks.iter()).skip(self.late);
        let likely = in_time.filter(|call| call.is_waiting()).count();
        if likely >= missing || items.len() > ITEMS_MAX {
            return;
        }
        let mut left = cx.view.fallbacks(partition);
        left.retain(|&node| cx.view.reaches(node) && self.acks.index_of(node).is_none());
        left.truncate((missing - likely).min(ITEM_STRIDE - self.replicas - self.targets.len()));
        for node in left {
            let Some(target) = self.target(cx.view, replicas) else { return };
            sometimes!("a hint was sent for a replica that did not acknowledge a write");
            let request_index = self.replicas + self.acks.call(node, cx.now.mono);
            for (number, item) in items.iter().enumerate() {
                let call = cx.operations.call(id, request_index + number * ITEM_STRIDE);
                let item = Box::new(item.clone());
                cx.send(depends_on, node, Message::Hint { call, partition, left_ms, target, item });
                self.awaited.insert((request_index, number));
            }
            self.targets.push(target);
            self.acks.wait(cx, Patience::Near);
        }
    }

    /// The replica that the next fallback stands in for: one without a fallback yet, preferring
    /// those known to lack the write.
    fn target(&self, view: &ShardView, replicas: &Collector) -> Option<NodeId> {
        let asked = || self.targets.iter().zip(self.acks.iter());
        let has_one = |node| {
            asked().any(|(&replica, call)| replica == node && self.acks.counts_on(call.node))
        };
        let open = replicas.iter().filter(|call| call.answer().is_none() && !has_one(call.node));
        let open = open.filter(|call| view.may_hint_for(call.node));
        open.min_by_key(|call| call.is_waiting()).map(|call| call.node)
    }
}
