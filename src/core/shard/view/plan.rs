//! Chooses the path of a request. This is a pure function of the request, the view and a few facts.
//!
//! Two parts of the choice are made at other times. A connection asks `calls.rs` which requests a
//! command becomes, and the coordinator of a Redis transaction asks `transactions.rs`.
//!
//! | request | masterless | primary-secondary, or a linearizable bucket |
//! | --- | --- | --- |
//! | a conditional write; a transaction within a partition | log | log |
//! | a write that returns the old value | log, unless it works without a majority | log |
//! | a SET with `KEEPTTL` or a past expiry | log, unless it works without a majority | log |
//! | a delete without a context; EXPIRE | log, unless it works without a majority | log |
//! | a batch that is too large for the plain path | log | log |
//! | another batch | see `batches.rs` | log |
//! | another write | plain | log |
//! | a read of a key | plain | log; in a primary's ordinary buckets, local at level `one` |
//! | a scan or a count | plain | plain; with a primary, after the log is applied on a majority |
//!
//! A plain read at `strict` goes on to the log if it finds an expired value
//! ([`makes_expiry_durable`]).
//!
//! Deletes and EXPIRE stay plain where `ShardView::orders_writes` is false, except for an EXPIRE of
//! a value that came from the log. So they do at `local`, like `KEEPTTL` and a past expiry. There a
//! delete of a value from the log tries the log first ([`plan_at_leader`]).
//!
//! In an ordinary masterless bucket, the first row that applies decides:
//!
//! | case | `GETSET` | `GETDEL` | `KEEPTTL`, past expiry | `DEL`, `EXPIRE` |
//! | --- | --- | --- | --- | --- |
//! | the level or `w` asks no majority, or a context token | plain | plain | plain | plain |
//! | level `local` | log | log | plain | plain |
//! | no reachable majority, and `r` below a majority | plain | plain | plain | plain |
//! | no reachable majority | plain | log | plain | log |
//! | otherwise | log | log | log | log |
//!
//! * The last two kinds also stay plain with the view `siblings` or a merge rule, and the last one
//!   whenever `r` is below a majority.
//! * The `EXPIRE` family always uses the log for a value that the log wrote.
//! * Leaving the log lets a `sloppy` write use hints. If the replicas are merely silent, the log
//!   gets half of the request's time first.
//! * A partition's only replica skips its idle log for the last two kinds, unless they have a
//!   request id. That changes no result. At `one` it also does if the key is locked.

mod batches;
mod calls;
mod transactions;

use super::placement::reads_members;
use super::{Demand, KeyPlacement, Quorum, ShardView};
use crate::api::size::Size;
use crate::api::{Command, Consistency, Expiry, Op, Request, WriteContext};
use crate::causality::{NodeId, Object};
use crate::cluster::Layout;
use crate::hash::{BucketId, Key};
use crate::planted::{Bug, planted};
pub(crate) use batches::{
    is_isolated_write, is_lone_replica, may_be_run, may_be_split, plan_as_transaction,
    plan_in_logs, possible_leaders,
};
pub(crate) use calls::{Isolation, Order, may_share_log, plan_isolation, plan_order, resolve_read};
pub(crate) use transactions::{
    AttemptPath, TransactionPath, is_spanning_script, may_wait_across_partitions, plan_attempt,
    plan_transaction,
};

/// How a request is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Path {
    /// By a quorum of replicas, without consensus.
    Plain,
    /// By the consensus log of its partition.
    Log,
    /// By the log, or by the plain path if the log finds no majority.
    LogOrPlain,
    /// By the plain path, once a majority has applied the log.
    PlainAfterLog,
    /// As a plain batch, or as a transaction if its leaders refuse it.
    PlainOrTransaction,
    /// As a transaction, unless an earlier attempt was a plain batch, whose id no log knows.
    TransactionUnlessPlain,
    /// By the coordinator of Redis broadcasts and transactions; see [`TransactionPath`].
    Redis,
    /// By the logs of several partitions, in one transaction.
    Spanning,
    ChangeFeed,
    /// By the plain path, and by at most one leader.
    ConvergentWrite,
    /// From the chunks that a quorum has of a convergent collection.
    ConvergentRead,
}

/// What a path depends on besides the request and the view. Few requests need the lookups.
#[derive(Clone, Copy)]
pub(crate) struct Facts<'a> {
    pub(crate) unix_ms: u64,
    /// Whether the request's id is known from a write of this key on the plain path.
    pub(crate) has_plain_attempt: &'a dyn Fn(&Key) -> bool,
    /// Whether this shard has the only replica of a partition, and its log has nothing under way.
    pub(crate) is_alone_and_idle: &'a dyn Fn(&KeyPlacement) -> bool,
}

/// The path of a request whose level and bucket policy are resolved.
pub(crate) fn plan(request: &Request, view: &ShardView, facts: Facts<'_>) -> Path {
    let is_linearizable = request.op.bucket().is_some_and(|bucket| view.is_linearizable(bucket));
    let logs_writes = view.has_primary() || is_linearizable;
    let logs_reads = view.has_primary() && request.level != Consistency::One;
    let plain_unless = |condition, path| if condition { path } else { Path::Plain };
    match &request.op {
        Op::Conditional(command) => plan_command(command, view),
        // The bucket of a deferred write may have become linearizable since, and the log would let
        // it replace newer values.
        Op::Put { .. } | Op::Delete { .. } | Op::Expire { .. } if logs_writes => {
            plain_unless(request.op.deferral().is_none(), Path::Log)
        }
        Op::Put { key, .. } | Op::Delete { key, .. } | Op::Expire { key, .. } => {
            plan_write(request, key, view, facts)
        }
        Op::Batch { items, .. } if logs_writes || Size::of(&request.op).exceeds_batch() => {
            plan_in_logs(items, view)
        }
        Op::Batch { items, .. } => batches::plan_batch(request, items, view, facts),
        Op::Get { .. } => plain_unless(logs_reads || is_linearizable, Path::Log),
        Op::Outcome { .. } => plain_unless(view.has_primary(), Path::Log),
        Op::Scan(_) | Op::Count { .. } | Op::Conflicts { .. } => {
            plain_unless(logs_reads, Path::PlainAfterLog)
        }
        Op::Search(search) => plain_unless(logs_reads && search.fresh, Path::PlainAfterLog),
        Op::Explain { .. } | Op::Verify { .. } | Op::Define(_) => Path::Plain,
    }
}

/// Whether a read or scan, whose level is resolved, has the log delete the expired values that it
/// finds.
#[inline]
pub(crate) fn makes_expiry_durable(layout: &Layout, read: &Request) -> bool {
    Demand::of_read(read).is_strict
        && read.op.bucket().is_some_and(|bucket| has_durable_expiry(layout, bucket))
}

/// Convergent values never pass through the log. A node without peers is no exception, because its
/// clock can go back, and nodes with slower clocks can join it.
#[inline]
pub(crate) fn has_durable_expiry(layout: &Layout, bucket: BucketId) -> bool {
    !bucket.is_internal() && !layout.is_convergent(bucket)
}

/// The path of a plain EXPIRE, or a plain delete without a context, once its leader has `found` the
/// versions of the key. A change to a value from the log must be ordered with the log's writes.
/// `may_be_in_log` says whether the log may have applied another attempt of the request.
pub(crate) fn plan_at_leader(
    request: &Request,
    view: &ShardView,
    found: &Object,
    unix_ms: u64,
    may_be_in_log: impl Fn() -> bool,
) -> Path {
    if matches!(request.op, Op::Expire { .. })
        && found.live_winner(unix_ms).is_some_and(|winner| winner.dot.actor.is_log())
    {
        Path::Log
    } else if let Op::Delete { key, .. } = &request.op
        && Demand::of_write(request).is_local()
        && view.orders_writes(key)
        && (may_be_in_log() || found.dots().any(|dot| dot.actor.is_log()))
        && view
            .place(key)
            .is_ok_and(|place| Quorum::majority(&place.replica_set).is_reachable(view))
    {
        if planted(Bug::LocalDeleteBypassesLog) {
            return Path::Plain;
        }
        Path::LogOrPlain
    } else {
        Path::Plain
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "a command uses the log unless it is listed")]
fn plan_command(command: &Command, view: &ShardView) -> Path {
    let is_convergent = || command.bucket().is_some_and(|bucket| view.is_convergent(bucket));
    match command {
        Command::Transaction(_) | Command::Broadcast(_) => Path::Redis,
        Command::Changes(_) => Path::ChangeFeed,
        Command::Convergent(_) => Path::ConvergentWrite,
        Command::GetMembers(_) => Path::ConvergentRead,
        Command::GetMany { .. } | Command::SetMany { .. } | Command::DeleteMany { .. }
            if spans(view, command.keys()) =>
        {
            Path::Spanning
        }
        _ if reads_members(command) && is_convergent() => Path::ConvergentRead,
        _ => Path::Log,
    }
}

/// Whether keys lie in several partitions, whose logs can commit together.
fn spans<'a>(view: &ShardView, keys: impl Iterator<Item = &'a Key>) -> bool {
    view.layout().filter(|layout| layout.partitions > 1).is_some_and(|layout| {
        let mut partitions = keys.map(|key| key.token.partition(layout.partitions));
        partitions.next().is_some_and(|first| partitions.any(|other| other != first))
    })
}

/// The second table of this module, for a write of one key in an ordinary masterless bucket.
fn plan_write(request: &Request, key: &Key, view: &ShardView, facts: Facts<'_>) -> Path {
    let context = if let Op::Put { context, .. } | Op::Delete { context, .. } = &request.op {
        Some(context)
    } else {
        None
    };
    let is_put = matches!(request.op, Op::Put { .. });
    // A SET that has already expired is a delete.
    let expiry = request.op.expiry();
    let is_overwrite = is_put
        && expiry != Expiry::Kept
        && !matches!(expiry, Expiry::At(ms) if ms <= facts.unix_ms);
    let changes_old_value =
        !is_overwrite && context.is_none_or(|context| *context == WriteContext::Known);
    let returns_old_value = request.previous
        && context.is_some_and(|context| !matches!(context, WriteContext::Token(_)));
    if !changes_old_value && !returns_old_value {
        return Path::Plain;
    }
    let Ok(place) = view.place(key) else { return Path::Plain };
    let is_ordered = || {
        if is_put {
            may_be_ordered(request, key, view, facts.has_plain_attempt)
                && may_wait_for_log(request, view, &place)
        } else {
            is_ordered_change(request, view, &place.replica_set, facts.has_plain_attempt)
        }
    };
    // All attempts of a request with an id must take the same path, or none finds the others.
    let may_skip_log = || request.request_id.is_none() && (facts.is_alone_and_idle)(&place);
    let uses_log = returns_old_value && may_wait_for_log(request, view, &place)
        || changes_old_value && is_ordered() && !may_skip_log();
    if !uses_log {
        Path::Plain
    } else if is_put
        && Demand::of_write(request).allows_hints()
        && view.has_fallbacks(&place.replica_set)
    {
        Path::LogOrPlain
    } else {
        Path::Log
    }
}

/// Whether a request is a delete or an EXPIRE that reads and writes a majority anyway, so that the
/// log can order it with the conditional writes of its key.
pub(crate) fn is_ordered_change(
    request: &Request,
    view: &ShardView,
    replicas: &[NodeId],
    has_plain_attempt: &dyn Fn(&Key) -> bool,
) -> bool {
    let (Op::Delete { key, .. } | Op::Expire { key, .. }) = &request.op else { return false };
    if planted(Bug::DeleteBypassesLog) || planted(Bug::DeletedUnheard) {
        return false;
    }
    may_be_ordered(request, key, view, has_plain_attempt)
        && Quorum::of_read(view, request, replicas).is_ok_and(Quorum::is_majority)
        && Quorum::of_write(view, request, replicas).is_ok_and(Quorum::is_majority)
}

/// Whether the log may order a change to a value. One at `local` must not wait for other sites.
fn may_be_ordered(
    request: &Request,
    key: &Key,
    view: &ShardView,
    has_plain_attempt: &dyn Fn(&Key) -> bool,
) -> bool {
    if planted(Bug::LocalDeleteUsesLog) {
        return view.orders_writes(key) && !has_plain_attempt(key);
    }
    view.orders_writes(key)
        && request.consistency() != Consistency::Local
        && !has_plain_attempt(key)
}

/// Whether a write that depends on the old value loses no availability by using the log.
fn may_wait_for_log(request: &Request, view: &ShardView, place: &KeyPlacement) -> bool {
    let (writes, replicas) = (Demand::of_write(request), &place.replica_set);
    let reads_majority = matches!(request.op, Op::Delete { .. })
        && Demand::of_read(request).needs_majority(replicas.len());
    let has_majority = || reads_majority || Quorum::majority(replicas).is_reachable(view);
    // At `local` the plain path would succeed, and two sites could take the same old value.
    writes.is_local() || writes.needs_majority(replicas.len()) && has_majority()
}
