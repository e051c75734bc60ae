//! Relaying: a write crosses to another site once, and a replica there passes it on.
//!
//! The relay keeps no state and vouches for nobody. It passes the write on before it stores it, and
//! each replica acknowledges to the leader itself, so quorums are counted as without a relay. A
//! leader that waits for such acknowledgements sends the write directly when they are overdue. What
//! nobody waits for is not acknowledged, and anti-entropy makes up for its loss.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::message::{CallId, Message, ReplicaItem};
use super::{Context, Seq, ShardView, Table};
use crate::api::Cause;
use crate::causality::{NodeId, NodeTag};
use crate::cluster::{Layout, SiteId};
use crate::hash::PartitionId;
use crate::limits::REPLICA_TIMEOUT_MS;
use crate::marks::sometimes;
use crate::time::Mono;

/// Items for the holders of a partition in the receiver's site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relay {
    /// The node that sent the items across; `None` if that is the sender of this message, whose
    /// receiver then passes it on.
    pub(crate) origin: Option<NodeId>,
    pub(crate) partition: PartitionId,
    left_ms: u32,
    pub(crate) payload: Payload,
    /// The holders that are to acknowledge, each with its call id.
    calls: Vec<(NodeTag, CallId)>,
}

/// What the holders merge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload {
    /// As in [`Message::Replicate`].
    Items(Vec<ReplicaItem>, Cause),
    /// As in [`Message::ReplicateBatch`]. All its partitions have the same holders.
    Batch(Vec<(PartitionId, ReplicaItem)>),
}

impl Relay {
    /// A relay that nobody acknowledges.
    pub(super) fn new(partition: PartitionId, left_ms: u32, payload: Payload) -> Self {
        Self { origin: None, partition, left_ms, payload, calls: Vec::new() }
    }

    /// Asks a holder to acknowledge.
    pub(super) fn await_ack(&mut self, node: NodeId, call: CallId) {
        self.calls.push((node.tag(), call));
    }

    /// Sends it to a holder in another site, which passes it on.
    pub(super) fn send<T: Table>(self, cx: &mut Context<'_, T>, depends_on: Seq, to: NodeId) {
        cx.send(depends_on, to, Message::Relay(Box::new(self)));
    }

    /// Sends it once to each other site that holds the partition.
    pub(super) fn send_to_sites<T: Table>(&self, cx: &mut Context<'_, T>, depends_on: Seq) {
        for site in other_sites(cx.view) {
            let holders = holders_in(cx.view, self.partition, site);
            let Some(to) = choose(cx.view, &holders) else { continue };
            let mut relay = self.clone();
            relay.calls.retain(|(tag, _)| holders.iter().any(|node| node.tag() == *tag));
            relay.send(cx, depends_on, to);
        }
    }

    /// Passes it on if that is this node's task. Returns the message for this node and its sender.
    pub(super) fn on_receive<T: Table>(
        self,
        cx: &mut Context<'_, T>,
        from: NodeId,
    ) -> Option<(NodeId, Message)> {
        let (layout, me) = (cx.view.layout()?, cx.view.me()?);
        // As at the fence, what a removed member has in flight must not come back.
        if !layout.roles.contains_key(&self.origin.unwrap_or(from)) {
            return None;
        }
        if self.origin.is_none() {
            for node in holders_in(cx.view, self.partition, cx.view.own_site()) {
                if node != me {
                    sometimes!("a write from another site was passed on");
                    Self { origin: Some(from), ..self.clone() }.send(cx, Seq(0), node);
                }
            }
        }
        let (asker, call) = self.awaited_from(me, from).unwrap_or_else(|| {
            let nobody_waits = cx.operations.open();
            (me, cx.operations.call(nobody_waits, 0))
        });
        let Self { partition, left_ms, payload, .. } = self;
        let message = match payload {
            Payload::Items(items, cause) => Message::merge(call, partition, left_ms, items, cause),
            Payload::Batch(items) => Message::ReplicateBatch { call, partition, left_ms, items },
        };
        Some((asker, message))
    }
}

#[easy_ext::ext(RelayExt)]
pub impl Relay {
    fn origin(&self) -> Option<NodeId> {
        self.origin
    }

    fn partition(&self) -> PartitionId {
        self.partition
    }

    fn payload(&self) -> &Payload {
        &self.payload
    }

    /// Who awaits the acknowledgement of `node`, which received this from `from`, and its call id.
    fn awaited_from(&self, node: NodeId, from: NodeId) -> Option<(NodeId, CallId)> {
        let (_, call) = self.calls.iter().find(|(tag, _)| *tag == node.tag())?;
        Some((self.origin.unwrap_or(from), *call))
    }
}

/// Relays a durable batch, without acknowledgements, to each other site in which all its partitions
/// have the same holders. Returns those holders.
pub(super) fn send_batch<T: Table>(
    cx: &mut Context<'_, T>,
    left_ms: u32,
    items: &[(PartitionId, ReplicaItem)],
) -> Vec<NodeId> {
    let mut served = Vec::new();
    let Some(&(partition, _)) = items.first() else { return served };
    for site in other_sites(cx.view) {
        let holders = holders_in(cx.view, partition, site);
        let has_same_holders = |(id, _): &(PartitionId, _)| {
            let others = holders_in(cx.view, *id, site);
            others.len() == holders.len() && others.iter().all(|node| holders.contains(node))
        };
        if let Some(to) = choose(cx.view, &holders).filter(|_| items.iter().all(has_same_holders)) {
            Relay::new(partition, left_ms, Payload::Batch(items.to_vec())).send(cx, Seq(0), to);
            served.extend(holders);
        }
    }
    served
}

fn other_sites(view: &ShardView) -> impl Iterator<Item = SiteId> {
    view.layout().into_iter().flat_map(Layout::sites).filter(|&site| site != view.own_site())
}

/// The relay among the holders of a site. If none is reachable, a silent link may still deliver.
fn choose(view: &ShardView, holders: &[NodeId]) -> Option<NodeId> {
    holders.iter().find(|&&node| view.reaches(node)).or(holders.first()).copied()
}

/// The holders of a partition in one site, in the order in which they become its relay. The order
/// rotates with the partition, which spreads the work.
pub(super) fn holders_in(view: &ShardView, id: PartitionId, site: SiteId) -> SmallVec<[NodeId; 4]> {
    if view.replicas(id).is_empty() {
        return SmallVec::new();
    }
    let mut holders = view.holders(id);
    holders.retain(|node| view.site_of(*node) == site);
    holders.sort_unstable();
    let first = usize::from(id.0).checked_rem(holders.len()).unwrap_or(0);
    holders.rotate_left(first);
    holders
}

/// When acknowledgements that depend on a relay are overdue. That is early enough before the
/// `deadline` to send the write again.
pub(super) fn overdue_at<T: Table>(cx: &Context<'_, T>, id: PartitionId, deadline: Mono) -> Mono {
    let wait_ms = cx.latency.round_trips.farthest_ms(cx.view.holders(id)) + REPLICA_TIMEOUT_MS;
    cx.now.mono.plus_ms(wait_ms.min(deadline.ms_since(cx.now.mono) / 2))
}
