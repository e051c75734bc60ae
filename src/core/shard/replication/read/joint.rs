//! Reads during a ring change. A read uses one replica set, and starts again if that set changes.
//! What a strict read shows must be durable on a majority of both sets, like a write: the next
//! read may use the other one.

use super::{Answer, ReadOp};
use crate::api::Cause;
use crate::causality::{NodeId, Object};
use crate::marks::sometimes;
use crate::shard::calls::{Ack, Acks, Context, Next};
use crate::shard::protocol::{Message, Nack, ReplicaItem, remaining_ms_ceil, unavailable};
use crate::shard::view::{Quorum, ReplicaSet};

/// The request index of the first member of the second set; those below are of the read itself.
const FIRST_REQUEST: usize = 64;

/// The result of a strict read on its way to the second replica set.
#[derive(Debug)]
pub(super) struct Confirming {
    object: Object,
    replicas: ReplicaSet,
    acks: Acks,
}

impl Confirming {
    pub(super) fn on_ack(&mut self, request_index: usize, from: NodeId, refusal: Option<Nack>) {
        let ack = self.acks.get_mut(request_index.wrapping_sub(FIRST_REQUEST), from);
        if let Some(ack) = ack.filter(|ack| **ack != Ack::Durable) {
            *ack = refusal.map_or(Ack::Durable, Ack::Refused);
        }
    }
}

impl ReadOp {
    /// Discards all answers and starts again, unless the replica set is still the same.
    pub(crate) fn on_ring_change(mut self: Box<Self>, cx: &mut Context<'_>) {
        let now = cx.view.replica_set(self.place.partition).unwrap_or(self.place.replica_set);
        if now.is_same(&self.place.replica_set) && self.confirming.is_none() {
            return cx.wait(self.id, Some(self));
        }
        sometimes!("a read in flight started again with other replicas");
        self.id = cx.operations.open();
        self.place.replica_set = now;
        self.durable_on = super::durable_on(cx.view, self.consistency, &now);
        self.left = self.quorum(cx.view).candidates(cx.view).collect();
        self.asked.clear();
        (self.repairing, self.confirming) = (None, None);
        (self.next_ask, self.behind_ms) = (self.deadline, 0);
        self.start(cx);
    }

    /// Shows the result, after sending it to the second replica set if the level asks for that.
    pub(super) fn conclude(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        object: Object,
    ) -> Next<Self> {
        let partition = self.place.partition;
        let is_strict = self.consistency.is_strict && self.pending_write.is_none();
        let joint = cx.view.joint_replicas(partition).filter(|_| is_strict);
        let quorum = joint.map(|joint| Quorum::new(cx.view, self.consistency.majority(), joint));
        let Some((joint, quorum)) = joint.zip(quorum.filter(|it| it.has_members())) else {
            self.show(cx, object);
            return None;
        };
        let has_it = |node: NodeId| {
            let answers = self.asked.iter().filter(|asked| asked.node == node);
            let mut answers = answers.map(|asked| &asked.answer);
            answers.any(|it| matches!(it, Answer::Object(_) | Answer::Digest(_) | Answer::Repaired))
        };
        let ack = |node| (node, if has_it(node) { Ack::Durable } else { Ack::Waiting });
        let members: Vec<(NodeId, Ack)> = quorum.members().map(ack).collect();
        for (index, &(node, _)) in members.iter().enumerate().filter(|it| it.1.1 == Ack::Waiting) {
            let (key, object) = (self.key.clone(), object.clone());
            let call = cx.operations.call(self.id, FIRST_REQUEST + index);
            let left_ms = remaining_ms_ceil(cx.now.mono, self.deadline);
            let items = vec![ReplicaItem::of_state(key, object)];
            let message = Message::merge(call, partition, left_ms, items, Cause::ReadRepair);
            cx.send(self.depends_on, node, message);
        }
        self.left.clear();
        (self.next_ask, self.behind_ms) = (self.deadline, 0);
        let (replicas, acks) = (ReplicaSet::new(joint), Acks(members));
        self.advance_confirming(cx, Box::new(Confirming { object, replicas, acks }))
    }

    pub(super) fn advance_confirming(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        mut confirming: Box<Confirming>,
    ) -> Next<Self> {
        confirming.acks.on_view_change(cx.view);
        let quorum = Quorum::new(cx.view, self.consistency.majority(), &confirming.replicas);
        let acks = &confirming.acks;
        if quorum.is_met(|node| acks.is_in(node, &[Ack::Durable])) {
            self.show(cx, confirming.object);
            return None;
        }
        if !quorum.is_met(|node| acks.is_in(node, &[Ack::Durable, Ack::Waiting])) {
            let fault =
                unavailable(quorum.size(), acks.count(Ack::Durable), &acks.problems(cx.view));
            cx.fail(self.origin, fault);
            return None;
        }
        self.next_ask = self.deadline;
        self.confirming = Some(confirming);
        Some(self)
    }
}
