//! Chooses how the requests of a connection are combined: those of a command on several keys, and
//! those of several pipelined commands.
//!
//! At `strict`, a command sees its keys at one instant, and commands take effect in the order sent.
//! So they do at any level in a linearizable bucket. A convergent bucket has no log, and promises
//! neither. The writes of a key that keeps its siblings are not put into one order.

use crate::api::{Concurrent, Consistency, Mode, Op, Request, Transaction};
use crate::cluster::{Layout, View};
use crate::hash::{BucketId, Key, PartitionId};
use crate::planted::{Bug, planted};
use crate::shard::view::{Demand, resolve_level};

/// How a command sees its keys at one instant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Isolation {
    /// Each key has a request of its own.
    None,
    /// A MULTI that reads one key needs no log, but its `quorum` becomes `strict`.
    StrictRead,
    /// The reads stay plain, and are repeated until they show one instant.
    DoubleCollect,
    /// The reads, or the deletes, become one request.
    OneRequest,
    /// The transaction is sent in place of its reads.
    Transaction,
}

/// How a pipelined command is ordered with the others of its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// It waits for the earlier commands on its keys.
    ByKey,
    /// It waits for all earlier commands. Reads and `SET`s may stay out of the log.
    Strict,
    /// It waits for all earlier commands, and every request uses the log.
    Logged,
}

/// The order of a command with this first request and these keys.
#[inline]
pub(crate) fn plan_order<'a>(
    request: &Request,
    mut keys: impl Iterator<Item = &'a Key>,
    layout: &Layout,
) -> Order {
    let Some(bucket) = request.op.bucket() else { return Order::ByKey };
    let is_inspection =
        matches!(request.op, Op::Search(_) | Op::Explain { .. } | Op::Conflicts { .. });
    if layout.is_linearizable(bucket) {
        Order::Logged
    } else if is_inspection
        || !is_strict(request, bucket, layout)
        || layout.is_convergent(bucket)
        || bucket.is_internal()
        || planted(Bug::OrderedOnlyByKey)
        || planted(Bug::PipelineUnordered)
    {
        Order::ByKey
    } else if layout.mode() == Mode::PrimarySecondary {
        Order::Logged
    } else if layout.buckets.policy(bucket).is_some() && keys.any(|key| layout.keeps_losers(key)) {
        Order::ByKey
    } else {
        Order::Strict
    }
}

/// Whether the level in effect is `strict`, and no number of replicas weakens it.
#[inline]
pub(super) fn is_strict(request: &Request, bucket: BucketId, layout: &Layout) -> bool {
    let policy = request.by_policy.then(|| layout.buckets.policy_in_effect(bucket));
    let (level, numbers) = policy.map_or((request.level, [request.r, request.w]), |policy| {
        (policy.level, [request.r.or(policy.r), request.w.or(policy.w)])
    });
    let is_majority = |number| usize::from(number) > layout.replica_set(PartitionId(0)).len() / 2;
    level == Consistency::Strict && numbers.into_iter().flatten().all(is_majority)
}

/// `requests` has one request for each key of a command, and `transaction` is what would run on
/// their replies.
#[inline]
pub(crate) fn plan_isolation(
    requests: &[Request],
    transaction: Option<&Transaction>,
    layout: &Layout,
) -> Isolation {
    if super::batches::are_isolated_deletes(requests, layout) {
        return Isolation::OneRequest;
    }
    let mut keys = requests.iter().filter_map(|request| request.op.key());
    let Some(first) = keys.next().filter(|key| !layout.is_convergent(key.bucket)) else {
        return Isolation::None;
    };
    let partition = |key: &Key| key.token.partition(layout.partitions);
    let spans = keys.any(|key| partition(key) != partition(first));
    let has_primary = layout.mode() == Mode::PrimarySecondary;
    let is_multi = transaction.is_some_and(|transaction| transaction.is_block);
    let is_isolated = has_primary
        || layout.is_single_partition(first.bucket)
        || layout.is_linearizable(first.bucket)
        || is_multi && !spans
        || transaction.is_some() && read_values_from_majority(requests, layout);
    let is_local_read = |request: &Request| {
        request.level == Consistency::One && matches!(request.op, Op::Get { .. })
    };
    if !is_isolated {
        let is_collected = matches!(requests, [read @ Request { op: Op::Get { .. }, .. }, _, ..]
            if is_strict(read, first.bucket, layout));
        if is_collected { Isolation::DoubleCollect } else { Isolation::None }
    } else if spans && transaction.is_some() {
        Isolation::Transaction
    } else if is_multi && requests.len() == 1 {
        Isolation::StrictRead
    } else if has_primary && !is_multi && requests.iter().any(is_local_read) {
        Isolation::None
    } else {
        Isolation::OneRequest
    }
}

/// Whether the reads are for the values of several keys, and ask a majority anyway.
fn read_values_from_majority(reads: &[Request], layout: &Layout) -> bool {
    let [read, _, ..] = reads else { return false };
    let (mut read, replicas) = (read.clone(), layout.replica_set(PartitionId(0)).len());
    read.variation.is_none()
        && resolve_read(layout, &mut read)
        && Demand::of_read(&read).needs_majority(replicas)
}

/// Gives a read the level that its shard would. Returns `false` if its bucket refuses it.
pub(crate) fn resolve_read(layout: &Layout, read: &mut Request) -> bool {
    layout.buckets.apply_policy(read).map(|()| resolve_level(layout, read)).is_ok()
}

/// Whether a pipelined request for `key` loses nothing by sharing an entry of the log.
#[inline]
pub(crate) fn may_share_log(request: &Request, key: &Key, layout: &Layout, view: &View) -> bool {
    let replicas = || layout.replica_set(key.token.partition(layout.partitions));
    matches!(request.op, Op::Conditional(_))
        || has_majority_level(request, key, layout)
            && replicas().iter().all(|&node| view.reaches(node))
}

/// Whether a plain request asks one majority of its replicas, and leaves no siblings to merge.
fn has_majority_level(request: &Request, key: &Key, layout: &Layout) -> bool {
    let policy = layout.buckets.policy_in_effect(key.bucket);
    let level = if request.by_policy { policy.level } else { request.level };
    Demand::at(level).is_simple_majority()
        && policy.r.is_none()
        && policy.w.is_none()
        && policy.view == Concurrent::Winner
        && layout.buckets.rule(key).is_none()
        && !layout.has_sites()
}
