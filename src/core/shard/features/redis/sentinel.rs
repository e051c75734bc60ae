//! Chooses the node that Sentinel clients are sent to, and announces when that changes.
//!
//! Any node serves any request, so nodes need not agree, and a stale choice loses nothing. Each
//! node chooses for itself, on the shard of database 0's partition.

use crate::api::transaction::{Broadcast, Notice, Scope};
use crate::causality::NodeId;
use crate::cluster::Layout;
use crate::hash::{BucketId, PartitionId, Token};
use crate::limits::BROADCAST_TIMEOUT_MS;
use crate::redis::sentinel::host_and_port;
use crate::shard::calls::Context;
use crate::shard::consensus::Consensus;
use crate::shard::features::{BroadcastOp, Redis};
use crate::shard::protocol::Origin;
use crate::shard::view::{Quorum, ShardView};

#[derive(Debug, Default)]
pub(super) struct Sentinel {
    /// The partition of database 0, if this shard chooses.
    partition: Option<PartitionId>,
    /// Its leader at the last choice.
    leader: Option<NodeId>,
    /// `None` during an election, and without a majority.
    pub(super) master: Option<NodeId>,
    /// The host and port of the last master.
    announced: Option<String>,
    /// Whether a client has used this node as a Sentinel. Only then do patterns match its channel.
    pub(super) is_used: bool,
}

/// Chooses again, because other nodes may be reachable or healthy.
pub(crate) fn on_view(cx: &mut Context<'_>, redis: &mut Redis, consensus: &Consensus) {
    let Some(layout) = cx.view.layout() else { return };
    let partition =
        layout.placed(BucketId::default()).confine(Token(0)).partition(layout.partitions);
    let (sentinel, leader) = (&mut redis.sentinel, consensus.leader_of(partition, cx.view.me()));
    sentinel.partition = Some(partition).filter(|&it| cx.partitions.belongs_here(it));
    sentinel.leader = leader;
    sentinel.master = sentinel.partition.and_then(|it| choose(cx.view, layout, it, leader));
    let Some((master, view)) = sentinel.master.zip(cx.view.get()) else { return };
    let known = view.members.get(&master).map(|it| &it.client_addr);
    let Some(addr) = known.or_else(|| Some(&layout.roles.get(&master)?.client_addr)) else {
        return;
    };
    let new = host_and_port(addr).join(" ");
    let Some(old) = sentinel.announced.replace(new.clone()).filter(|old| *old != new) else {
        return;
    };
    let message = format!("{} {old} {new}", layout.extension.redis.sentinel_name());
    let broadcast =
        Broadcast { scope: Scope::Node, notices: vec![Notice::SwitchMaster(message.into())] };
    // Nothing waits for the answer, so its call belongs to no operation.
    let id = cx.operations.open();
    let origin = Origin::Peer { node: view.me, call: cx.operations.call(id, 0) };
    BroadcastOp::begin(cx, redis, origin, &broadcast, BROADCAST_TIMEOUT_MS)
        .expect("a broadcast within a node needs only a view");
}

/// Chooses again if the leader has changed.
#[inline]
pub(crate) fn follow_leader(cx: &mut Context<'_>, redis: &mut Redis, consensus: &Consensus) {
    if redis
        .sentinel
        .partition
        .is_some_and(|it| consensus.leader_of(it, cx.view.me()) != redis.sentinel.leader)
    {
        on_view(cx, redis, consensus);
    }
}

/// The leader, or else the replica that coordinators would try first.
fn choose(
    view: &ShardView,
    layout: &Layout,
    partition: PartitionId,
    leader: Option<NodeId>,
) -> Option<NodeId> {
    let replicas = layout.replica_set(partition);
    let leader = leader.filter(|node| replicas.contains(node) && view.reaches(*node));
    if view.has_primary() {
        // Clients check that the master has that role.
        return leader;
    }
    let reached = replicas.iter().copied().filter(|&node| view.reaches(node));
    let first = reached.min_by_key(|&node| !view.is_near(node));
    let has_majority = Quorum::majority(replicas).is_reachable(view);
    if has_majority && layout.is_single_partition(BucketId::default()) {
        return leader.or(first).map(|node| or_healthy(view, layout, replicas, node));
    }
    // Other partitions may work, unless this node is cut off from its site.
    let near = layout.roles.keys().filter(|&&node| view.is_near(node));
    let is_connected = 2 * near.clone().filter(|&&node| view.reaches(node)).count() > near.count();
    let chosen = first.or(view.me()).filter(|_| has_majority || is_connected)?;
    Some(or_healthy(view, layout, replicas, chosen))
}

/// Replaces a sick node by a healthy one of this site, if there is one. Replicas come first.
fn or_healthy(view: &ShardView, layout: &Layout, replicas: &[NodeId], node: NodeId) -> NodeId {
    if !view.sick.contains(&node) {
        return node;
    }
    let mut others = replicas.iter().chain(layout.roles.keys()).copied();
    others
        .find(|it| !view.sick.contains(it) && view.reaches(*it) && view.is_near(*it))
        .unwrap_or(node)
}
