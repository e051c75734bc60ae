//! Read repair: sends the merged object to the replicas that a read found stale.

use super::{Answer, ReadOp, State, is_repairing, is_unknown};
use crate::api::Cause;
use crate::causality::Object;
use crate::marks::sometimes;
use crate::shard::calls::collector::CallState::Answered;
use crate::shard::calls::{Context, Next, Patience, order};
use crate::shard::protocol::{Message, ReadAnswer, ReplicaItem, Standing};
use crate::shard::view::ShardView;

impl ReadOp {
    /// Sends the merged object to the replicas that lack it. The read waits for them only at
    /// `strict`, or if it needs the replicas that lost their record to reach its quorum.
    pub(super) fn repair(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        merged: Object,
        repairs_lost: bool,
    ) -> Next<Self> {
        let is_stale = |state: &State| {
            repairs_lost && is_unknown(state)
                || matches!(state, Answered(Answer::Object(held)) if !self.is_same(held, &merged))
        };
        let stale: Vec<usize> = (0..self.replicas.len())
            .filter(|&index| is_stale(&self.replicas[index].state))
            .collect();
        sometimes!("a read repaired a stale replica", !repairs_lost && !stale.is_empty());
        sometimes!("a read repaired a replica that had lost the record", repairs_lost);
        for &request_index in &stale {
            self.send_repair(cx, request_index, &merged);
        }
        if !repairs_lost {
            self.repair_unknown(cx, &merged);
        }
        for request_index in stale {
            self.replicas[request_index].state = Answered(Answer::Repairing);
        }
        self.advance_repair(cx, merged)
    }

    /// Replies once the merged object is durable on enough replicas.
    pub(super) fn advance_repair(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        merged: Object,
    ) -> Next<Self> {
        if self.are_enough_copies(cx.view, |state| self.is_durable(state, &merged)) {
            if self.has_repaired_unconfirmed(&merged) {
                sometimes!("a read wrote an unconfirmed value back and read again");
                let replicas = order::for_read(cx, self.quorum(cx.view), None);
                (self.has_substitutes, self.rechecked) = (false, merged.winner().map(|it| it.dot));
                return self.restart(cx, replicas);
            }
            return self.conclude(cx, merged);
        }
        while !self.are_enough_copies(cx.view, |state| {
            self.is_durable(state, &merged) || is_repairing(state)
        }) {
            if !self.repair_substitute(cx, &merged) {
                return self.fail(cx);
            }
        }
        sometimes!("a strict read waited for its read repair");
        self.repairing = Some(merged);
        self.replicas.wait_for_slowest(cx, |call| {
            is_repairing(&call.state).then_some(Patience::Write(call.node))
        });
        Some(self)
    }

    #[inline]
    pub(super) fn note_unconfirmed(&mut self, answer: &ReadAnswer, is_unconfirmed: bool) {
        if let (true, ReadAnswer::Object(object)) = (is_unconfirmed, answer) {
            self.unconfirmed.extend(object.winner().map(|winner| winner.dot));
        }
    }

    /// Whether the result may never have won on a majority. The replica that lacked it may have
    /// answered before a later write arrived there, and before the result's write began.
    fn has_repaired_unconfirmed(&self, merged: &Object) -> bool {
        let winner = merged.winner().filter(|winner| self.unconfirmed.contains(&winner.dot));
        winner.is_some_and(|winner| self.rechecked != Some(winner.dot))
            && self.consistency.is_strict
            && self.replicas.answers().any(|answer| matches!(answer, Answer::Repaired))
    }

    /// Repairs one more replica, in place of one that has refused or is silent. Returns `false` if
    /// none is left.
    pub(super) fn repair_substitute(&mut self, cx: &mut Context<'_>, merged: &Object) -> bool {
        let Some(request_index) = self.substitute(cx, merged) else { return false };
        self.has_substitutes = true;
        self.send_repair(cx, request_index, merged);
        self.replicas[request_index].state = Answered(Answer::Repairing);
        true
    }

    /// Whether a replica has the merged object. The answer to a hedged request may have come after
    /// the repairs were sent, and be stale.
    fn is_durable(&self, state: &State, merged: &Object) -> bool {
        matches!(state, Answered(Answer::Repaired))
            || matches!(state, Answered(Answer::Object(object)) if self.is_same(object, merged))
    }

    /// The request index of a replica that neither has the merged object nor was sent it.
    fn substitute(&mut self, cx: &Context<'_>, merged: &Object) -> Option<usize> {
        let lacks_it = |state| super::is_expected(state) && !self.is_durable(state, merged);
        let hedged = self.replicas.iter().position(|call| lacks_it(&call.state));
        hedged.or_else(|| self.replicas.call_next(cx.now.mono))
    }

    /// Whether the replicas whose state is `wanted` are enough for the result to count as durable.
    fn are_enough_copies(&self, view: &ShardView, wanted: impl Fn(&State) -> bool) -> bool {
        if self.durable_on > 0 && self.consistency.is_by_site() {
            return self.has_quorum(view, wanted);
        }
        self.count(wanted) >= self.durable_on
    }

    /// Repairs replicas that lost their record, but only if all replicas have answered. A repaired
    /// replica claims everything that its clock covers, so no other replica may know more than the
    /// repair says.
    pub(super) fn repair_unknown(&mut self, cx: &mut Context<'_>, merged: &Object) {
        if !self.has_all_replicas() {
            return;
        }
        for request_index in 0..self.replicas.len() {
            if is_unknown(&self.replicas[request_index].state) {
                self.send_repair(cx, request_index, merged);
            }
        }
    }

    fn send_repair(&mut self, cx: &mut Context<'_>, request_index: usize, merged: &Object) {
        cx.counters.read_repairs += 1;
        let item = ReplicaItem::of_state(self.key.clone(), merged.clone());
        let message = Message::Replicate {
            call: cx.operations.call(self.id, request_index),
            partition: self.place.partition,
            left_ms: self.replicas.left_ms(cx.now.mono),
            items: vec![item],
            repair: self.has_all_replicas(),
            standing: Standing::Durable,
            cause: Cause::ReadRepair,
        };
        cx.send(self.depends_on, self.replicas[request_index].node, message);
    }

    /// Whether every replica has reported its state of the key, and no other node is needed.
    pub(super) fn has_all_replicas(&self) -> bool {
        !self.has_substitutes
            && self.replicas.answers().count() == self.place.replica_set.len()
            && !(self.has_other_holders && self.has_orphan())
    }

    /// Whether every replica has been asked, or still can be. If not, no lost record is repaired.
    pub(super) fn may_hear_all_replicas(&self, cx: &Context<'_>) -> bool {
        let is_asked = |node| self.replicas.iter().any(|call| call.node == node);
        let quorum = self.quorum(cx.view);
        let may_ask = |node| cx.view.reaches(node) && quorum.members().any(|it| it == node);
        self.place.replica_set.iter().all(|&node| may_ask(node) || is_asked(node))
    }

    /// Whether a replica that lost data has a version that no intact one knows. Any other holder
    /// may be the only one that knows what that version replaced.
    fn has_orphan(&self) -> bool {
        let answers = || self.replicas.answers();
        let is_known = |dot| {
            answers()
                .any(|answer| matches!(answer, Answer::Object(object) if object.ctx.covers(dot)))
        };
        answers()
            .any(|answer| matches!(answer, Answer::Unknown(left) if !left.dots().all(is_known)))
    }
}
