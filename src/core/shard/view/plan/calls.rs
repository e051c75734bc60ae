//! Chooses which plain requests of a connection go to the log together: those of a command on
//! several keys, or those of several pipelined commands.
//!
//! | command | is one request |
//! | --- | --- |
//! | `MGET`, `DEL`, `EXISTS`, `TOUCH` | with a primary, or in a linearizable bucket |
//! | a `MULTI` that reads one partition | always |
//! | any other read of several keys | there too, and wherever its level asks a majority |
//!
//! A convergent bucket has no log.

use crate::api::{Concurrent, Consistency, Mode, Op, Request, Transaction};
use crate::cluster::{Layout, View};
use crate::hash::{Key, PartitionId};
use crate::shard::view::{Demand, resolve_level};

/// How a command sees its keys at one instant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Isolation {
    /// Each key has a request of its own.
    None,
    /// A MULTI that reads one key needs no log, but its `quorum` becomes `strict`.
    StrictRead,
    /// The reads, or the deletes, become one request.
    OneRequest,
    /// The transaction is sent in place of its reads.
    Transaction,
}

/// `requests` has one request for each key of a command, and `transaction` is what would run on
/// their replies.
#[inline]
pub(crate) fn plan_isolation(
    requests: &[Request],
    transaction: Option<&Transaction>,
    layout: &Layout,
) -> Isolation {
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
        Isolation::None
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
