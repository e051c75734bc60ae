//! The fence: a shard never handles a message from a later ring epoch than its own.
//!
//! Every message carries the ring epoch that its sender had when it acted. A message from a later
//! epoch waits until the view of that epoch has arrived, and by then every operation in flight has
//! switched to the new replica sets. So a coordinator that is behind cannot complete a quorum of
//! outdated replicas once one of them has moved on. Requests from an earlier epoch are served: a
//! merge is always safe, and the reply holds up their sender.

use super::Ring;
use crate::api::deadline::Deadline;
use crate::causality::NodeId;
use crate::limits::{FENCED_MESSAGES_MAX, FENCED_WAIT_MS};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, refuse_message};
use crate::shard::protocol::{Message, Nack};
use crate::time::Mono;

/// The messages that wait for a view, in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct Fence(Vec<Held>);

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

impl Ring {
    /// Returns a message without its envelope if it may be handled now.
    #[inline]
    pub(crate) fn pass_fence(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        message: Message,
    ) -> Option<Message> {
        let (epoch, message) = if let Message::Fenced { epoch, message } = message {
            (epoch, *message)
        } else {
            (0, message)
        };
        let own = cx.view.ring_epoch();
        if planted(Bug::NoFence) {
            return Some(message);
        }
        // Published messages concern no replica, and must not be lost here.
        if epoch == own || message.is_publication() {
            return Some(message);
        }
        if epoch < own {
            // What a removed member still had, or has in flight, must not come back.
            let is_member = cx.view.layout().is_some_and(|layout| layout.roles.contains_key(&from));
            return (is_member || cx.view.is_me(from)).then_some(message);
        }
        sometimes!("a message waited for the layout of its sender");
        if self.fence.0.len() >= FENCED_MESSAGES_MAX && !cx.view.is_me(from) {
            return reject(cx, from, message);
        }
        self.fence.0.push(Held { from, epoch, message, since: cx.now.mono });
        self.touch();
        None
    }

    /// Takes the messages whose epoch this shard has reached.
    pub(crate) fn release_fenced(&mut self, cx: &Context<'_>) -> Vec<(NodeId, Message)> {
        let release = |Held { from, epoch, mut message, since }| {
            if let Some(left_ms) = message.left_ms() {
                message.set_left_ms(Deadline::after(since, left_ms).left_ms_ceil(cx.now.mono));
            }
            (from, message.fenced(epoch))
        };
        self.fence
            .0
            .extract_if(.., |held| held.epoch <= cx.view.ring_epoch())
            .map(release)
            .collect()
    }

    /// Takes the messages that have waited too long. Those of this node's other shards stay:
    /// batches rely on them, and the view that they wait for is on its way.
    pub(crate) fn expire_fenced(&mut self, cx: &Context<'_>) -> Vec<(NodeId, Message)> {
        let is_expired = |held: &mut Held| {
            cx.view.me().is_some_and(|me| me != held.from)
                && cx.now.mono >= held.since.plus_ms(FENCED_WAIT_MS)
        };
        self.fence.0.extract_if(.., is_expired).map(|held| (held.from, held.message)).collect()
    }
}

/// Drops a message as the network might. The outcome of a forwarded write counts towards no
/// quorum here, so it is returned for delivery.
///
/// A forwarded write is not refused here: it may be a duplicate of one that was applied. The caller
/// refuses one that has expired if it knows that call to be new.
pub(crate) fn reject(cx: &mut Context<'_>, from: NodeId, message: Message) -> Option<Message> {
    if !matches!(message, Message::Forward { .. } | Message::Broadcast { .. }) {
        refuse_message(cx, from, &message, Nack::NotOwner);
    }
    matches!(message, Message::ForwardReply { .. }).then_some(message)
}
