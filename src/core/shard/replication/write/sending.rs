//! Sends a write to the other holders of its partition: directly within this site, and through a
//! relay to each other one.
//!
//! Invariant: only an early write leaves before it is durable here (`early.rs`).

use crate::api::Cause;
use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::shard::calls::{Collector, Context, OperationId};
use crate::shard::protocol::{Message, Payload, Relay, ReplicaItem, Seq, Standing};
use crate::shard::replication::relay;

/// A write on its way to the holders that do not have it.
#[derive(Clone, Copy)]
pub(super) struct Sending<'a> {
    pub(super) id: OperationId,
    pub(super) partition: PartitionId,
    pub(super) replicas: &'a Collector,
    pub(super) items: &'a [ReplicaItem],
    pub(super) depends_on: Seq,
    pub(super) left_ms: u32,
}

impl Sending<'_> {
    /// Sends the write to all of these holders. Holders in other sites acknowledge only if
    /// `awaits_relays` is set.
    pub(super) fn replicate(self, cx: &mut Context<'_>, awaits_relays: bool) {
        let view = cx.view;
        self.send_directly(cx, |node| view.is_near(node));
        if !view.has_sites() {
            return;
        }
        let payload = Payload::Items(self.items.to_vec(), Cause::Write);
        let mut relay = Relay::new(self.partition, self.left_ms, payload);
        for (index, node) in self.replicas.waiting().filter(|_| awaits_relays) {
            relay.await_ack(node, cx.operations.call(self.id, index));
        }
        relay::send_to_sites(&relay, cx, self.depends_on);
    }

    /// Sends an early write to all of these holders.
    pub(super) fn ask(self, cx: &mut Context<'_>, standing: Standing) {
        let Self { id, partition, left_ms, .. } = self;
        self.replicas.send(cx, (id, 0), self.depends_on, |call| Message::Replicate {
            call,
            partition,
            left_ms,
            items: self.items.to_vec(),
            repair: false,
            standing,
            cause: Cause::Write,
        });
    }

    /// Sends the write to the holders for which `is_sent` holds, without a relay.
    pub(super) fn send_directly(self, cx: &mut Context<'_>, is_sent: impl Fn(NodeId) -> bool) {
        for (index, node) in self.replicas.waiting().filter(|&(_, node)| is_sent(node)) {
            let (call, items) = (cx.operations.call(self.id, index), self.items.to_vec());
            let message = Message::merge(call, self.partition, self.left_ms, items, Cause::Write);
            cx.send(self.depends_on, node, message);
        }
    }
}
