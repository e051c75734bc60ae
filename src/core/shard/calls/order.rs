//! The order in which requests turn to replicas.
//!
//! Each order begins with the reachable replicas, nearest first, and moves the sick ones to the
//! end. Requests for one key go by the circuit breaker of `latency.rs`. Pages are too rare and too
//! slow to open the breaker, so one timeout makes requests for pages avoid a node for a while.

use std::collections::BTreeMap;

use super::{Collector, Context};
use crate::causality::{NodeId, NodeTag};
use crate::hash::PartitionId;
use crate::ordering::OrderBy;
use crate::shard::view::{Quorum, ShardView};

/// The replicas that an operation asks last, so that each costs it only one timeout.
#[derive(Debug)]
pub(crate) struct Stragglers(Vec<NodeId>);

impl Stragglers {
    /// Begins with the stragglers that earlier operations have found.
    pub(crate) fn known(cx: &Context<'_>) -> Self {
        Self(cx.latency.avoided(cx.now.mono))
    }

    /// Adds the replicas that an overdue collector waits for.
    pub(crate) fn add<A>(&mut self, cx: &mut Context<'_>, overdue: &Collector<A>) {
        for (_, node) in overdue.waiting() {
            if !self.0.contains(&node) {
                self.0.push(node);
                avoid(cx, node);
            }
        }
    }

    /// Whether a collector waits for a straggler.
    pub(crate) fn hold_up<A>(&self, collector: &Collector<A>) -> bool {
        collector.waiting().any(|(_, node)| self.0.contains(&node))
    }

    pub(crate) fn order(&self, view: &ShardView, quorum: Quorum<'_>) -> Vec<NodeId> {
        let mut nodes = nearest(view, quorum);
        nodes.order_by_key(|node| self.0.contains(node));
        nodes
    }
}

/// Makes later operations ask a silent node last for their pages.
pub(crate) fn avoid(cx: &mut Context<'_>, node: NodeId) {
    if !cx.view.is_me(node) {
        cx.latency.avoid(node, cx.now.mono);
    }
}

pub(crate) fn nearest(view: &ShardView, quorum: Quorum<'_>) -> Vec<NodeId> {
    quorum.candidates(view).collect()
}

/// The reachable replicas of a quorum other than this node, nearest first.
pub(crate) fn peers(view: &ShardView, quorum: Quorum<'_>) -> Vec<NodeId> {
    quorum.candidates(view).filter(|&node| !view.is_me(node)).collect()
}

/// The order for the read of a key, which may have just found a replica `late`.
pub(crate) fn for_read(
    cx: &mut Context<'_>,
    quorum: Quorum<'_>,
    late: Option<NodeId>,
) -> Vec<NodeId> {
    let mut nodes = nearest(cx.view, quorum);
    nodes.order_by_key(|&node| Some(node) == late);
    cx.latency.demote_unresponsive(&mut nodes, cx.now.mono);
    nodes
}

/// The leaders for a write, which this node may have `declined` to lead.
pub(crate) fn for_write(cx: &mut Context<'_>, quorum: Quorum<'_>, declined: bool) -> Vec<NodeId> {
    let mut nodes = if declined { peers(cx.view, quorum) } else { nearest(cx.view, quorum) };
    cx.latency.demote_unresponsive(&mut nodes, cx.now.mono);
    nodes
}

/// The order for the chunks of a key, which are pages too.
pub(crate) fn for_chunks(cx: &Context<'_>, quorum: Quorum<'_>) -> Vec<NodeId> {
    let mut nodes = Stragglers::known(cx).order(cx.view, quorum);
    nodes.order_by_key(|&node| cx.latency.is_unresponsive(node, cx.now.mono));
    nodes
}

/// The order for a change feed, which stays with its `last` replica if that replica is in this
/// site.
pub(crate) fn for_feed(view: &ShardView, id: PartitionId, last: Option<NodeTag>) -> Vec<NodeId> {
    let mut nodes = nearest(view, Quorum::one(view.replicas(id)));
    nodes.order_by_key(|&node| Some(node.tag()) != last || !view.is_near(node));
    nodes
}

/// The node that searches next, given the partitions that each could take: this node first, and
/// then the node with the most partitions.
pub(crate) fn for_search(
    view: &ShardView,
    offers: &BTreeMap<NodeId, Vec<PartitionId>>,
) -> Option<NodeId> {
    offers.iter().max_by_key(|&(&node, ids)| (view.is_me(node), ids.len())).map(|(&node, _)| node)
}

/// Whether a node's circuit is open.
#[inline]
pub(crate) fn is_unresponsive(cx: &Context<'_>, node: NodeId) -> bool {
    cx.latency.is_unresponsive(node, cx.now.mono)
}

/// The nearest other replica whose circuit is closed.
#[inline]
pub(crate) fn responsive_peer(cx: &Context<'_>, quorum: Quorum<'_>) -> Option<NodeId> {
    let (view, mut far) = (cx.view, None);
    for node in quorum.members() {
        if view.is_me(node) || !view.reaches(node) || is_unresponsive(cx, node) {
            continue;
        }
        if view.is_near(node) && !view.is_slow(node) {
            return Some(node);
        }
        far = if view.is_slow(node) { Some(node) } else { far.or(Some(node)) };
    }
    far
}

/// Whether a node is likely to answer so soon that an optional request is worth the wait.
pub(crate) fn is_prompt(cx: &Context<'_>, node: NodeId) -> bool {
    let (latency, now) = (&cx.latency, cx.now.mono);
    cx.view.is_near(node)
        && !cx.view.is_slow(node)
        && !latency.is_avoided(node, now)
        && !latency.is_unresponsive(node, now)
}
