//! What a purge may remove of a key. It waits for writes that have not arrived if the key's fate
//! may depend on them.

use super::losers::LoserQuery;
use crate::api::Consistency;
use crate::bounds::Bound;
use crate::causality::{Dot, NodeId, Object, PartitionClock};
use crate::hash::{Key, PartitionId};
use crate::limits::EXPIRY_CHECK_MS;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::Context;
use crate::shard::replica::partition::dot_log::{ReplicaMask, bit};
use crate::shard::replica::partition::expiry::{Horizon, idle_metadata, idle_since_ms};
use crate::shard::replica::partition::stability::Stability;
use crate::shard::replica::{Duty, Keys};
use crate::shard::replication::holds;
use crate::shard::view::{Demand, Quorum};

/// The longest pause before a purge that has to wait is attempted again, in milliseconds.
const RETRY_MS_MAX: u64 = 600_000;
/// The pause for a purge that waits for an open round of the log, in milliseconds.
const ROUND_RETRY_MS: u64 = 30_000;

/// What may be purged of a key now. Also starts the checks that the rest waits for.
pub(crate) fn of(
    cx: &mut Context<'_>,
    partition: PartitionId,
    key: &Key,
    object: &Object,
    cleared: &[Dot],
) -> Horizon {
    let (view, now) = (cx.view, cx.now);
    if object.ctx.has_pending_markers() {
        // An expired value must still hide what an open round of the log writes.
        let is_due = object.expiries().any(|at_ms| at_ms <= now.unix_ms);
        return Horizon { retry_ms: is_due.then_some(ROUND_RETRY_MS), ..Horizon::at(0) };
    }
    if object.has_expiry() && holds::postpones(cx, partition, Keys::At(key.token)) {
        // The transaction may have extended the value's TTL, and would mistake a purge for a
        // delete.
        return Horizon { retry_ms: Some(EXPIRY_CHECK_MS), ..Horizon::at(0) };
    }
    let due_ms = now.unix_ms.saturating_sub(Bound::ExpiredKeptMs.get());
    let horizon = Horizon::at(due_ms);
    let may_be_extended =
        view.is_convergent(key.bucket) || view.has_renewals() && !key.bucket.is_internal();
    if may_be_extended || object.has_parts() {
        return await_writes(cx, partition, object, horizon);
    }
    if !may_lack_versions(cx, partition, key, object) || object.dots().eq(cleared.iter().copied()) {
        return horizon;
    }
    if cx.may(Duty::StoreValues) {
        return await_writes(cx, partition, object, horizon);
    }
    if object.expiries().all(|at_ms| due_ms < at_ms) {
        return horizon;
    }
    if cleared.is_empty() {
        LoserQuery::begin(cx, partition, key, object);
    }
    Horizon { retry_ms: Some(EXPIRY_CHECK_MS), ..Horizon::at(0) }
}

/// Limits a horizon to the time up to which this replica has the writes of the others.
fn await_writes(
    cx: &mut Context<'_>,
    partition: PartitionId,
    object: &Object,
    mut horizon: Horizon,
) -> Horizon {
    let (view, now, due_ms) = (cx.view, cx.now, horizon.until_ms);
    let holders = view.holders(partition);
    let has = |answered: ReplicaMask, node: NodeId| {
        let index = holders.iter().position(|&holder| holder == node);
        view.is_me(node) || index.is_some_and(|index| answered & bit(index) != 0)
    };
    let level = if view.has_sites() { Consistency::Each } else { Consistency::Quorum };
    let quorum = Quorum::new(view, Demand::at(level), view.replicas(partition));
    let owned = cx.partitions.owned_mut(partition).expect("only a replica purges");
    let (Stability { of_majorities, of_all }, clock) = owned.stability_checks();
    of_majorities.advance(clock, now, |answered| quorum.is_met(|node| has(answered, node)));
    of_all.advance(clock, now, |answered| holders.iter().all(|&node| has(answered, node)));

    if !planted(Bug::PurgeIgnoresSites) {
        // The margin is for a leader with a slower clock.
        horizon.until_ms =
            due_ms.min(of_majorities.stable_ms.saturating_sub(Bound::ExpiredKeptMs.get() / 2));
    }
    let idle = idle_metadata(object).into_iter().filter(|entry| idle_since_ms(entry) <= due_ms);
    let (stable, unstable): (_, Vec<Dot>) =
        idle.map(|entry| entry.dot).partition(|&dot| of_all.stable.contains(dot));
    horizon.metadata = stable;
    let is_held = object.expiries().any(|at_ms| horizon.until_ms < at_ms && at_ms <= due_ms);
    let awaited = is_held.then_some(of_majorities).or((!unstable.is_empty()).then_some(of_all));
    if let Some(checks) = awaited {
        sometimes!("a purge waited for the writes of other replicas");
        checks.request(clock, now);
        horizon.retry_ms =
            Some((checks.waited_ms(now.mono) / 4).clamp(EXPIRY_CHECK_MS, RETRY_MS_MAX));
        cx.repairs.wake(now.mono);
    }
    horizon
}

/// Whether a majority may hold a version that has not arrived here, and that either must expire
/// with a value of this object or renews it.
fn may_lack_versions(cx: &Context<'_>, partition: PartitionId, key: &Key, object: &Object) -> bool {
    if planted(Bug::PurgeForgetsLoser) {
        return false;
    }
    // Each of two replicas is in every majority.
    let may_be_renewed = || cx.view.layout().is_some_and(|it| it.has_plain_writes(key.bucket));
    (object.has_overwrite() || object.has_expiry() && may_be_renewed())
        && cx.view.holders(partition).len() > 2
}

/// The events that every holder has, and up to which this replica has all of theirs.
pub(crate) fn stable_events(cx: &mut Context<'_>, partition: PartitionId) -> PartitionClock {
    let Some(owned) = cx.partitions.owned_mut(partition) else { return PartitionClock::new() };
    let others = owned.dot_log.others;
    let (Stability { of_all: checks, .. }, clock) = owned.stability_checks();
    checks.advance(clock, cx.now, |answered| answered & others == others);
    checks.stable.clone()
}

/// Starts a check that adds the current events to `stable_events`.
pub(crate) fn request_stability(cx: &mut Context<'_>, partition: PartitionId) {
    if let Some(owned) = cx.partitions.owned_mut(partition) {
        let (stability, clock) = owned.stability_checks();
        stability.of_all.request(clock, cx.now);
        cx.repairs.wake(cx.now.mono);
    }
}
