//! Chooses the path of a Redis transaction. The first row that applies decides:
//!
//! | transaction | path |
//! | --- | --- |
//! | a blocking command | one attempt after another ([`plan_attempt`]) |
//! | without keys | at its coordinator |
//! | in a convergent bucket | at a replica of each key |
//! | within one partition, unless its coordinator has listed keys | the log of that partition |
//! | conditional, too large for a batch, or in a linearizable bucket | across partitions |
//! | with deletes | across partitions |
//! | at a level that asks no majority, if a replica of all its keys can lead it | a plain batch |
//! | with a request id | across partitions, unless an earlier attempt was a batch |
//! | otherwise | across partitions |
//!
//! A script may use keys that it has not declared. It then moves from its coordinator to a log, or
//! from one log to several.

use super::batches::plan_plain;
use crate::api::size::Size;
use crate::api::transaction::Wait;
use crate::api::{Request, RequestId, Transaction};
use crate::cluster::Layout;
use crate::hash::PartitionId;
use crate::redis::eval::keys_to_read;
use crate::redis::transaction::{has_only_scripts, is_unconditional};
use crate::shard::view::{Demand, ShardView};

/// Where a transaction runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionPath {
    Blocking(Wait),
    /// At its coordinator, until a script uses a key.
    Keyless,
    Convergent,
    Log,
    /// At its coordinator, which writes the result as a plain batch.
    Batch,
    /// By two-phase commit among the logs of its partitions.
    Spanning,
    /// Like `Spanning`, unless replicas have applied a batch with this id, which no log knows.
    SpanningUnlessBatch(RequestId),
}

/// Where one attempt of a blocking command runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AttemptPath {
    Log,
    Spanning,
}

/// The path of a transaction with the options of `request`.
#[inline]
pub(crate) fn plan_transaction(
    transaction: &Transaction,
    request: &Request,
    view: &ShardView,
    unix_ms: u64,
) -> TransactionPath {
    let layout = view.layout().expect("a transaction begins with a layout");
    let bucket = transaction.bucket.id();
    if let Some(wait) = transaction.wait {
        TransactionPath::Blocking(wait)
    } else if transaction.keys.is_empty() {
        TransactionPath::Keyless
    } else if layout.is_convergent(bucket) {
        TransactionPath::Convergent
    } else if !transaction.spans(layout.partitions) && transaction.listing.is_none() {
        TransactionPath::Log
    } else if !layout.is_linearizable(bucket)
        && !Size::of_transaction(transaction).exceeds_batch()
        && is_unconditional(transaction)
    {
        plan_unconditional(transaction, request, view, unix_ms)
    } else {
        TransactionPath::Spanning
    }
}

/// The path of unconditional writes to several partitions that fit into a batch.
fn plan_unconditional(
    transaction: &Transaction,
    request: &Request,
    view: &ShardView,
    unix_ms: u64,
) -> TransactionPath {
    let replicas = view.replicas(PartitionId(0)).len();
    let may_be_plain = !Demand::of_write(request).needs_majority(replicas)
        && plan_plain(request, transaction.keys.iter(), view).is_some();
    if !may_be_plain && request.request_id.is_none() {
        return TransactionPath::Spanning;
    }
    match (keys_to_read(transaction, unix_ms), request.request_id) {
        (Ok(deleted), _) if !deleted.is_empty() => TransactionPath::Spanning,
        (Ok(_), Some(id)) if !may_be_plain => TransactionPath::SpanningUnlessBatch(id),
        // If the commands abort, a batch reports that without sending a message.
        (Ok(_) | Err(_), _) => TransactionPath::Batch,
    }
}

pub(crate) fn plan_attempt(blocking: &Transaction, view: &ShardView) -> AttemptPath {
    if view.layout().is_none_or(|layout| !blocking.spans(layout.partitions)) {
        AttemptPath::Log
    } else {
        AttemptPath::Spanning
    }
}

/// Whether a transaction that finds its keys in use may leave its log, and wait in line with the
/// transactions across partitions.
pub(crate) fn may_wait_across_partitions(transaction: &Transaction) -> bool {
    transaction.has_script && !transaction.bucket.is_single_partition()
}

/// Whether a transaction is only scripts, and declares keys of several partitions.
pub(crate) fn is_spanning_script(transaction: &Transaction, layout: &Layout) -> bool {
    transaction.spans(layout.partitions) && has_only_scripts(transaction)
}
