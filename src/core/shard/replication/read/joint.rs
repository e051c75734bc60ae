//! Reads during a ring change. A read uses one replica set, and starts again if that set changes.
//! What a strict read shows must be durable on a majority of both sets, like a write: the next
//! read may use the other one.

use super::{ReadOp, is_usable_or_repaired};
use crate::api::Cause;
use crate::causality::Object;
use crate::marks::sometimes;
use crate::shard::calls::{CallState, Collector, Context, Next, Patience, Responder, order};
use crate::shard::protocol::{Message, Nack, ReplicaItem};
use crate::shard::view::{Quorum, ReplicaSet};

/// The request index of the first member of the second set; those below are of the read itself.
const FIRST_REQUEST: usize = 64;

/// The result of a strict read on its way to the second replica set.
#[derive(Debug)]
pub(super) struct Confirming {
    object: Object,
    replicas: ReplicaSet,
    acks: Collector,
}

impl Confirming {
    pub(super) fn on_ack(&mut self, by: Responder, refusal: Option<Nack>) {
        if !self.acks.has_answered(by.from) {
            self.acks.update(by.counted_from(FIRST_REQUEST), CallState::of(refusal, ()));
        }
    }
}

impl ReadOp {
    /// Discards all answers and starts again, unless the replica set is still the same.
    pub(crate) fn on_ring_change(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let now = cx.view.replica_set(self.place.partition).unwrap_or(self.place.replica_set);
        if now.is_same(&self.place.replica_set) && self.confirming.is_none() {
            return Some(self);
        }
        sometimes!("a read in flight started again with other replicas");
        self.place.replica_set = now;
        self.durable_on = super::durable_on(cx.view, self.consistency, &now);
        let nodes = order::nearest(cx.view, self.quorum(cx.view));
        self.restart(cx, nodes)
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
        let Some((joint, quorum)) = joint.zip(quorum.filter(|quorum| quorum.has_members())) else {
            return self.show(cx, object);
        };
        let mut acks = Collector::of_all(quorum.members(), cx.now.mono, self.replicas.deadline());
        acks.skip(|node| self.is(node, is_usable_or_repaired));
        let left_ms = acks.left_ms(cx.now.mono);
        acks.send(cx, (self.id, FIRST_REQUEST), self.depends_on, |call| {
            let items = vec![ReplicaItem::of_state(self.key.clone(), object.clone())];
            Message::merge(call, partition, left_ms, items, Cause::ReadRepair)
        });
        self.replicas.retain_candidates(|_| false);
        self.behind_ms = 0;
        let replicas = ReplicaSet::new(joint);
        self.advance_confirming(cx, Box::new(Confirming { object, replicas, acks }))
    }

    pub(super) fn advance_confirming(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        mut confirming: Box<Confirming>,
    ) -> Next<Self> {
        confirming.acks.lose_unreachable(cx.view);
        let quorum = Quorum::new(cx.view, self.consistency.majority(), &confirming.replicas);
        let acks = &confirming.acks;
        if quorum.is_met(|node| acks.has_answered(node)) {
            return self.show(cx, confirming.object);
        }
        if !quorum.is_met(|node| acks.counts_on(node)) {
            return cx.abort(self.origin, acks.unavailable(cx.view, quorum));
        }
        self.replicas.wait(cx, Patience::UntilDeadline);
        self.confirming = Some(confirming);
        Some(self)
    }
}
