//! Chooses the path of a batch in an ordinary masterless bucket.
//!
//! A plain batch needs a leader that replicates all its keys. It is atomic, but a concurrent write
//! or read can see a part of it. The first row that applies decides:
//!
//! | batch | path |
//! | --- | --- |
//! | in a convergent bucket, which has no log, or with `allow_mult` | plain |
//! | whose request id this shard knows from a plain write | plain |
//! | at `strict`, of pipelined SETs or at a lone replica | a run; if refused, a transaction |
//! | at `strict`, unless a key keeps its siblings | transaction |
//! | without a possible leader | transaction |
//! | with so many possible leaders that its quorum or a majority needs one | plain |
//! | with a request id, at a level that asks a majority | transaction |
//! | whose possible leaders are all unreachable or sick | transaction |
//! | otherwise | plain, and a transaction if its leaders refuse it |
//!
//! The log and the plain path do not know each other's request ids. That is why the path of a batch
//! with an id does not depend on the health of nodes, unless its level asks no majority.

use super::calls::is_strict;
use super::{Facts, Path, spans};
use crate::api::{Attempt, BatchKind, Item, Op, Request, RequestId};
use crate::causality::NodeId;
use crate::cluster::Layout;
use crate::hash::{Key, PartitionId};
use crate::planted::{Bug, planted};
use crate::shard::view::{Demand, Quorum, ShardView};

pub(super) fn plan_batch(
    request: &Request,
    items: &[Item],
    view: &ShardView,
    facts: Facts<'_>,
) -> Path {
    let (Some(layout), Some(first)) = (view.layout(), items.first()) else { return Path::Plain };
    if layout.is_convergent(first.key.bucket)
        || layout.allows_mult(first.key.bucket)
        || (facts.has_plain_attempt)(&first.key)
    {
        return Path::Plain;
    }
    let keys = items.iter().map(|item| &item.key);
    let plain = if is_isolated_write(request, keys.clone(), layout) {
        may_be_run(request, layout).then_some(Path::PlainOrTransaction)
    } else {
        plan_plain(request, keys, view)
    };
    plain.unwrap_or_else(|| plan_as_transaction(request, items, view))
}

/// Whether a batch that must take effect at one instant may try that without a transaction
/// (`replication/batch/run.rs`).
pub(crate) fn may_be_run(request: &Request, layout: &Layout) -> bool {
    let is_pipelined = matches!(request.op, Op::Batch { kind: BatchKind::Run, .. });
    request.request_id.is_none() && (is_pipelined || is_lone_replica(layout))
}

/// Whether each key has one replica, and no ring change is under way.
pub(crate) fn is_lone_replica(layout: &Layout) -> bool {
    layout.replica_set(PartitionId(0)).len() == 1 && layout.stage().is_none()
}

/// The path of a batch that cannot be plain, or whose leaders have refused it.
pub(crate) fn plan_as_transaction(request: &Request, items: &[Item], view: &ShardView) -> Path {
    if given_id(request).is_some() && request.attempt == Attempt::Again {
        Path::TransactionUnlessPlain
    } else {
        plan_in_logs(items, view)
    }
}

/// The logs that write a batch.
pub(crate) fn plan_in_logs(items: &[Item], view: &ShardView) -> Path {
    if spans(view, items.iter().map(|item| &item.key)) { Path::Spanning } else { Path::Log }
}

/// The table from its fifth row on. `None` stands for a transaction.
pub(super) fn plan_plain<'a>(
    request: &Request,
    keys: impl Iterator<Item = &'a Key> + Clone,
    view: &ShardView,
) -> Option<Path> {
    let demand = Demand::of_write(request);
    let replicas = view.place(keys.clone().next()?).ok()?.replica_set;
    let leaders = possible_leaders(view, demand, keys);
    let quorums = [Quorum::majority(&replicas), Quorum::new(view, demand, &replicas)];
    let has_others = |counts: &dyn Fn(NodeId) -> bool| {
        quorums.iter().all(|quorum| quorum.is_met(|node| !leaders.contains(&node) && counts(node)))
    };
    let is_healthy = |node: &NodeId| view.reaches(*node) && !view.sick.contains(node);
    let keeps_path = given_id(request).is_some() && demand.needs_majority(replicas.len());
    if leaders.is_empty() || keeps_path && has_others(&|_| true) {
        None
    } else if has_others(&|node| view.reaches(node)) {
        leaders.iter().any(is_healthy).then_some(Path::PlainOrTransaction)
    } else {
        Some(Path::Plain)
    }
}

/// Whether a batch that no reachable node can lead may be written in parts (`batch/parts.rs`).
pub(crate) fn may_be_split(request: &Request, view: &ShardView) -> bool {
    let (Some(layout), Op::Batch { items, kind }) = (view.layout(), &request.op) else {
        return false;
    };
    let Some(bucket) = items.first().map(|item| item.key.bucket) else { return false };
    // With `allow_mult`, a batch must be refused whole at the sibling limit.
    let is_whole = *kind == BatchKind::Isolated || layout.allows_mult(bucket);
    // Only a retry is plain although the table says otherwise. Its first attempt was atomic.
    let is_retry =
        || plan_plain(request, items.iter().map(|item| &item.key), view) != Some(Path::Plain);
    matches!(kind, BatchKind::Replay(_))
        || !is_whole && (layout.is_convergent(bucket) || is_retry())
}

/// The nodes that replicate all these keys, and may lead a write at this level.
pub(crate) fn possible_leaders<'a>(
    view: &ShardView,
    demand: Demand,
    keys: impl Iterator<Item = &'a Key>,
) -> Vec<NodeId> {
    let Some(layout) = view.layout() else { return Vec::new() };
    let mut sets = keys.map(|key| layout.replica_set(key.token.partition(layout.partitions)));
    let mut nodes = sets.next().unwrap_or_default().to_vec();
    nodes.retain(|&node| !demand.is_local() || view.is_near(node));
    sets.for_each(|set| nodes.retain(|node| set.contains(node)));
    nodes
}

/// Whether a write of these keys must take effect at one instant because of its level, which may
/// still be that of its bucket.
pub(crate) fn is_isolated_write<'a>(
    request: &Request,
    mut keys: impl Iterator<Item = &'a Key>,
    layout: &Layout,
) -> bool {
    if planted(Bug::StrictWritesNotIsolated) {
        return false;
    }
    request.op.bucket().is_some_and(|bucket| is_strict(request, bucket, layout))
        && keys.all(|key| layout.orders_writes(key))
}

/// Whether the requests of a command are deletes that must take effect at one instant.
#[inline]
pub(super) fn are_isolated_deletes(requests: &[Request], layout: &Layout) -> bool {
    let [first @ Request { op: Op::Delete { .. }, .. }, _, ..] = requests else { return false };
    is_isolated_write(first, requests.iter().filter_map(|request| request.op.key()), layout)
}

fn given_id(request: &Request) -> Option<RequestId> {
    request.request_id.filter(|id| id.is_given())
}
