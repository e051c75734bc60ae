//! Tentative writes: how a SET outranks every earlier write in one round trip, whatever the clocks
//! say. `shard/PROTOCOLS.md`, part 1, has the rules, and `simulations/model/` checks them.
//!
//! This file is the leader's side. The peers get the value during the leader's own fsync
//! (`early.rs`). A peer whose disk has stalled refuses like one at which the value would lose.
//! When one peer accepts, the other gets the value unconditionally if it has refused in that way or
//! was not asked.
//! After a timeout, as after a restart, the leader reports the value as *unconfirmed*.
//!
//! While a reader waits for a key, and for a while after a refusal, writes read a majority first
//! instead (`inquiry.rs`). So a hot key starves nobody.

use smallvec::SmallVec;

use super::{Goal, WriteOp, lead};
use crate::api::{Expiry, Fault};
use crate::causality::{Dot, NodeId};
use crate::hash::{PartitionId, Token};
use crate::marks::sometimes;
use crate::shard::calls::{CallState, Context, Next, Suspended, Waiting, order};
use crate::shard::protocol::{Nack, Standing};
use crate::shard::replica::{Duty, Write};
use crate::shard::view::KeyPlacement;
use crate::time::Hlc;

/// How long a partition makes no tentative writes after a refusal, in milliseconds.
const REFUSED_PAUSE_MS: u64 = 250;
/// The same after a write without a verdict, or one that has held up a comparison of replicas.
const LONG_PAUSE_MS: u64 = 10_000;

/// The state of a [`WriteOp`] that no peer has accepted yet.
#[derive(Debug)]
pub(super) struct Tentative {
    goal: Goal,
    /// The peers that have been sent the write, and so may store it.
    asked: SmallVec<[NodeId; 2]>,
}

/// A write that all peers have refused, until it has its second timestamp.
#[derive(Debug)]
struct Outranked {
    goal: Goal,
    write: Write,
    first: Dot,
}

/// Whether a write of this key may be tentative now.
#[inline]
pub(crate) fn is_possible(cx: &Context<'_>, place: &KeyPlacement, token: Token) -> bool {
    let is_late = |&node: &NodeId| cx.view.reaches(node) && order::is_unresponsive(cx, node);
    place.replica_set.len() == 3
        && !cx.view.has_sites()
        && cx.view.joint_replicas(place.partition).is_none()
        && !cx.queues.unaccepted.blocks(token)
        && !place.replica_set.iter().any(is_late)
        && cx.partitions.owned(place.partition).is_some_and(|owned| {
            owned.tentative.paused_until <= cx.now.mono
                && !owned.doubt.concerns(owned, Some(token))
                && !owned.locks.has_intent(token)
        })
}

/// Ends the hiding of a write, and lets its key's readers go on unless another write hides it.
pub(crate) fn close(cx: &mut Context<'_>, partition: PartitionId, token: Token, dot: Dot) {
    let is_hidden = cx.partitions.owned_mut(partition).is_some_and(|owned| {
        owned.tentative.close(dot);
        owned.tentative.hides(token)
    });
    if !is_hidden {
        cx.queues.reveal(token);
    }
}

/// Like `close`, for a write whose outcome is unknown.
pub(crate) fn abandon(cx: &mut Context<'_>, partition: PartitionId, token: Token, dot: Dot) {
    sometimes!("a tentative write was left unconfirmed");
    if let Some(owned) = cx.partitions.owned_mut(partition) {
        owned.tentative.leave_unconfirmed(dot);
    }
    pause_for_long(cx, partition);
    close(cx, partition, token, dot);
}

/// Makes the next writes of a partition read a majority first, because they may meet rivals.
pub(crate) fn pause_for_rivals(cx: &mut Context<'_>, partition: PartitionId) {
    pause(cx, partition, REFUSED_PAUSE_MS);
}

pub(crate) fn pause_for_long(cx: &mut Context<'_>, partition: PartitionId) {
    pause(cx, partition, LONG_PAUSE_MS);
}

fn pause(cx: &mut Context<'_>, partition: PartitionId, ms: u64) {
    if let Some(owned) = cx.partitions.owned_mut(partition) {
        owned.tentative.paused_until = owned.tentative.paused_until.max(cx.now.mono.plus_ms(ms));
    }
}

/// Whether a peer that refuses so will refuse every copy of the message (`serve/tentative.rs`).
pub(crate) fn is_final(why: Nack) -> bool {
    matches!(why, Nack::Outranked(_) | Nack::Rebuilding | Nack::DiskFull | Nack::CorruptRecord)
}

impl Tentative {
    /// Hides a write that has been stored in this step, if it is tentative.
    pub(super) fn open(cx: &mut Context<'_>, goal: Goal, token: Token, dot: Dot) -> Option<Self> {
        if goal.standing != Standing::Tentative {
            return None;
        }
        let owned = cx.partitions.owned_mut(goal.place.partition).expect("it minted this");
        owned.tentative.open(token, dot);
        Some(Self { goal, asked: SmallVec::new() })
    }
}

impl WriteOp {
    /// Sends the write tentatively to the reachable peers that make a majority with this node.
    pub(super) fn ask_peers(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let (view, replicas) = (cx.view, cx.view.replicas(self.partition));
        let is_member = replicas.len() == 3 && replicas.iter().any(|&node| view.is_me(node));
        let asked = &mut self.tentative.as_mut().expect("the caller has checked").asked;
        for call in self.replicas.iter_mut() {
            if !(is_member && replicas.contains(&call.node) && view.reaches(call.node)) {
                call.state = CallState::Lost;
            } else if !asked.contains(&call.node) {
                asked.push(call.node);
            }
        }
        self.send_early(cx, Standing::Tentative);
        self.await_verdict(cx)
    }

    /// Goes on as an ordinary write, stamps the write again, or waits for more answers.
    pub(super) fn await_verdict(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let tentative = self.tentative.as_ref().expect("the caller has checked");
        if self.replicas.answers().next().is_some() {
            self.on_accepted(cx);
            return self.advance(cx);
        }
        let refusal = |node| {
            let state = &self.replicas[self.replicas.index_of(node)?].state;
            if let CallState::Refused(why) = *state { Some(why) } else { None }
        };
        let floor = |why| if let Nack::Outranked(floor) = why { Some(floor) } else { None };
        let refusals = tentative.asked.iter().map(|&node| refusal(node));
        let floor = refusals.clone().flatten().filter_map(floor).max();
        if floor.is_some() {
            pause_for_rivals(cx, self.partition);
        }
        match floor.filter(|_| refusals.clone().all(|why| why.is_some_and(is_final))) {
            Some(floor) => self.stamp_again(cx, floor),
            None if self.replicas.is_waiting() => Some(self),
            None => self.give_up(cx),
        }
    }

    fn on_accepted(&mut self, cx: &mut Context<'_>) {
        (self.tentative, self.leaves_after) = (None, None);
        close(cx, self.partition, self.items[0].key.token, self.written.dot);
        let mut lacking = SmallVec::<[NodeId; 2]>::new();
        for call in self.replicas.iter_mut() {
            if matches!(call.state, CallState::Lost | CallState::Refused(Nack::Outranked(_))) {
                call.repeat(cx.now.mono);
                lacking.push(call.node);
            }
        }
        if !lacking.is_empty() {
            self.sending(cx.now.mono).send_directly(cx, |node| lacking.contains(&node));
        }
    }

    /// Ends a write that is still tentative.
    pub(super) fn leave_unconfirmed(&mut self, cx: &mut Context<'_>) {
        if self.tentative.take().is_some() {
            abandon(cx, self.partition, self.items[0].key.token, self.written.dot);
        }
    }

    fn stamp_again(mut self: Box<Self>, cx: &mut Context<'_>, floor: Hlc) -> Next<Self> {
        sometimes!("a SET was stamped again");
        let Tentative { goal, .. } = self.tentative.take().expect("the caller has checked");
        let goal = Goal {
            left_ms: self.replicas.left_ms(cx.now.mono),
            standing: Standing::Durable,
            ..goal
        };
        let (item, first) = (self.items.swap_remove(0), self.written.dot);
        let value = item.object.winner().map(|entry| entry.payload.clone());
        cx.observe_timestamp(floor);
        let write = Write::new(item.key, value, Expiry::Never, Hlc(floor.0.saturating_add(1)));
        Box::new(Outranked { goal, write, first }).resume(cx, goal.left_ms);
        None
    }
}

impl Suspended for Outranked {
    fn left_ms(&self) -> u32 {
        self.goal.left_ms
    }

    fn resume(mut self: Box<Self>, cx: &mut Context<'_>, left_ms: u32) {
        let (place, token) = (self.goal.place, self.write.key.token);
        if left_ms == 0 {
            return self.refuse(cx, Nack::Expired);
        }
        let may_lead = cx.partitions.able_to(Duty::LeadWrite, place.partition).is_some();
        if !may_lead || !cx.view.serves(place.partition) {
            return self.refuse(cx, Nack::NotOwner);
        }
        self.goal.left_ms = left_ms;
        let held = match lead::versions_to_replace(cx, place, &self.write.key) {
            Ok(Some(held)) => held,
            Ok(None) => return cx.park(token, Waiting::Suspended(self)),
            Err(_) => return self.refuse(cx, Nack::CorruptRecord),
        };
        // The value of the first attempt must not pass for that of an earlier one.
        let Self { goal, write, first } = *self;
        let goal = Goal { request_id: cx.new_request_id(), replaces: Some(first), ..goal };
        let (hlc, rid) = (write.hlc.max(cx.timestamp()), goal.request_id.mark());
        super::apply(cx, goal, Write { hlc, rid, ..write }, held.object, held.depends_on);
        close(cx, place.partition, token, first);
    }

    fn refuse(self: Box<Self>, cx: &mut Context<'_>, why: Nack) {
        let Self { goal, write, first } = *self;
        abandon(cx, goal.place.partition, write.key.token, first);
        let detail = format!(
            "the other replicas had a later write, and it could not be repeated ({})",
            cx.view.fault_of(why).code()
        );
        cx.fail(goal.origin, Fault::OutcomeUnknown { request_id: goal.request_id, detail });
    }
}
