//! The fence: a shard never handles a message from a later ring epoch than its own.
//!
//! Every message carries the ring epoch that its sender had when it acted. A message from a later
//! epoch waits until the view of that epoch has arrived, and by then every operation in flight has
//! switched to the new replica sets. So a coordinator that is behind cannot complete a quorum of
//! outdated replicas once one of them has moved on. Requests from an earlier epoch are served: a
//! merge is always safe, and the reply holds up their sender.

use std::collections::VecDeque;
use std::mem;

use super::RingMessage;
use crate::causality::NodeId;
use crate::limits::{FENCED_MESSAGES_MAX, FENCED_WAIT_MS};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::message::{Message, Nack};
use crate::shard::{Shard, StepContext, Table};
use crate::time::Mono;

/// The messages that wait for a view, in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct Fence(VecDeque<Held>);

#[derive(Debug)]
struct Held {
    from: NodeId,
    epoch: u32,
    message: Message,
    since: Mono,
}

impl Fence {
    pub(super) fn is_holding(&self) -> bool {
        !self.0.is_empty()
    }
}

impl Shard {
    /// Returns a message without its envelope if it may be handled now.
    #[inline]
    pub(in crate::shard) fn pass_fence<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        from: NodeId,
        message: Message,
    ) -> Option<Message> {
        let (epoch, message) =
            if let Message::Ring(RingMessage::Fenced { epoch, message }) = message {
                (epoch, *message)
            } else {
                (0, message)
            };
        let own = self.ring_epoch();
        if epoch == own || planted(Bug::NoFence) {
            return Some(message);
        }
        if epoch < own {
            // What a removed member still had, or has in flight, must not come back.
            let is_member = self.layout().is_some_and(|layout| layout.roles.contains_key(&from));
            return (is_member || self.me() == Some(from)).then_some(message);
        }
        sometimes!("a message waited for the layout of its sender");
        let held = Held { from, epoch, message, since: step.now.mono };
        if self.ring.fence.0.len() >= FENCED_MESSAGES_MAX && self.me() != Some(from) {
            self.turn_away(step, held);
        } else {
            self.ring.fence.0.push_back(held);
            self.ring.touch();
        }
        None
    }

    /// Handles the messages whose epoch this shard has reached.
    pub(in crate::shard) fn release_fenced<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        for held in mem::take(&mut self.ring.fence.0) {
            if held.epoch > self.ring_epoch() {
                self.ring.fence.0.push_back(held);
                continue;
            }
            let Held { from, epoch, mut message, since } = held;
            if let Some(left_ms) = message.left_ms() {
                let waited_ms = u32::try_from(step.now.mono.ms_since(since)).unwrap_or(u32::MAX);
                message.set_left_ms(left_ms.saturating_sub(waited_ms));
            }
            self.on_peer(step, from, message.fenced(epoch));
        }
    }

    /// Gives up on messages that have waited too long. Those of this node's other shards stay:
    /// batches rely on them, and the view that they wait for is on its way.
    pub(super) fn expire_fenced<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        for held in mem::take(&mut self.ring.fence.0) {
            let is_own = self.me().is_none_or(|me| me == held.from);
            if is_own || step.now.mono < held.since.plus_ms(FENCED_WAIT_MS) {
                self.ring.fence.0.push_back(held);
            } else {
                self.turn_away(step, held);
            }
        }
    }

    /// Drops a message as the network might. The outcome of a forwarded write counts towards no
    /// quorum here, so it is still delivered.
    ///
    /// A forwarded write is not refused: it may be a duplicate of one that was applied.
    fn turn_away<T: Table>(&mut self, step: &mut StepContext<'_, T>, held: Held) {
        let Held { from, message, .. } = held;
        if matches!(message, Message::ForwardReply { .. }) {
            self.on_message(step, from, message);
        } else if !matches!(message, Message::Forward { .. }) {
            self.refuse_message(step, from, &message, Nack::NotOwner);
        }
    }
}
