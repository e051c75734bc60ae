//! Relaying: a write crosses to another site once, and a replica there passes it on.
//!
//! The relay keeps no state and vouches for nobody. It passes the write on before it stores it, and
//! each replica acknowledges to the leader itself, so quorums are counted as without a relay. A
//! leader that waits for such acknowledgements sends the write directly when they are overdue. What
//! nobody waits for is not acknowledged, and anti-entropy makes up for its loss.
//!
//! The failure of a relay therefore costs only time.

use smallvec::SmallVec;

use crate::causality::NodeId;
use crate::cluster::{Layout, SiteId};
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::shard::calls::Context;
use crate::shard::protocol::{Message, Payload, Relay, ReplicaItem, Seq};
use crate::shard::view::ShardView;

/// Sends a relayed write to a holder in another site, which passes it on.
pub(crate) fn send(relay: Relay, cx: &mut Context<'_>, depends_on: Seq, to: NodeId) {
    cx.send(depends_on, to, Message::Relay(Box::new(relay)));
}

/// Sends a relayed write once to each other site that holds the partition.
pub(crate) fn send_to_sites(relay: &Relay, cx: &mut Context<'_>, depends_on: Seq) {
    for site in other_sites(cx.view) {
        let holders = holders_in(cx.view, relay.partition, site);
        let Some(to) = choose(cx.view, &holders) else { continue };
        let mut relay = relay.clone();
        relay.calls.retain(|(tag, _)| holders.iter().any(|node| node.tag() == *tag));
        send(relay, cx, depends_on, to);
    }
}

/// Passes a relayed write on if that is this node's task. Returns the message for this node, and
/// its sender.
pub(crate) fn on_receive(
    relay: Relay,
    cx: &mut Context<'_>,
    from: NodeId,
) -> Option<(NodeId, Message)> {
    let (layout, me) = (cx.view.layout()?, cx.view.me()?);
    // As at the fence, what a removed member has in flight must not come back.
    if !layout.roles.contains_key(&relay.origin.unwrap_or(from)) {
        return None;
    }
    if relay.origin.is_none() {
        for node in holders_in(cx.view, relay.partition, cx.view.own_site()) {
            if node != me {
                sometimes!("a write from another site was passed on");
                send(Relay { origin: Some(from), ..relay.clone() }, cx, Seq(0), node);
            }
        }
    }
    let (asker, call) = relay.awaited_from(me, from).unwrap_or_else(|| {
        let nobody_waits = cx.operations.open();
        (me, cx.operations.call(nobody_waits, 0))
    });
    let Relay { partition, left_ms, payload, .. } = relay;
    let message = match payload {
        Payload::Items(items, cause) => Message::merge(call, partition, left_ms, items, cause),
        Payload::Batch(items) => {
            Message::ReplicateBatch { call, partition, left_ms, items, is_tentative: false }
        }
    };
    Some((asker, message))
}

/// Relays a durable batch, without acknowledgements, to each other site in which all its partitions
/// have the same holders. Returns those holders.
pub(crate) fn send_batch(
    cx: &mut Context<'_>,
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
            send(Relay::new(partition, left_ms, Payload::Batch(items.to_vec())), cx, Seq(0), to);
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
pub(crate) fn holders_in(view: &ShardView, id: PartitionId, site: SiteId) -> SmallVec<[NodeId; 4]> {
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
