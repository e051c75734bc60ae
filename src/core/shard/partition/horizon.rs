//! What a purge may remove of a key. It waits for the clocks of other members, and for writes that
//! have not arrived if the key's fate may depend on them.

use super::dot_log::{ReplicaMask, bit};
use super::stability::Stability;
use crate::api::Consistency;
use crate::api::convergent::runs::idle_resets;
use crate::causality::{Dot, Entry, NodeId, Object, PartitionClock};
use crate::hash::{Key, PartitionId};
use crate::limits::{EXPIRED_KEPT_MS, EXPIRY_CHECK_MS};
use crate::marks::sometimes;
use crate::planted::{ExtraBug, planted};
use crate::shard::{Context, Demand, Quorum, Table};

/// The longest pause before a purge that has to wait is attempted again, in milliseconds.
const RETRY_MS_MAX: u64 = 600_000;
/// The same for one that waits for a slower clock, which may be corrected at any time.
const CLOCK_RETRY_MS_MAX: u64 = 30_000;

#[derive(Debug, Default)]
pub(in crate::shard) struct Horizon {
    /// Values that have expired by this time may go.
    pub(super) until_ms: u64,
    /// The dots of the metadata that may go, sorted.
    pub(super) metadata: Vec<Dot>,
    /// If more must wait: the pause before the next attempt, in milliseconds.
    pub(super) retry_ms: Option<u64>,
}

impl Horizon {
    pub(super) fn at(until_ms: u64) -> Self {
        Self { until_ms, ..Self::default() }
    }

    /// Also starts the checks that the rest waits for.
    pub(super) fn of<T: Table>(
        cx: &mut Context<'_, T>,
        partition: PartitionId,
        (key, object): (&Key, &Object),
    ) -> Self {
        let (view, now) = (cx.view, cx.now);
        let purge_ms = cx.clocks.purge_ms(now);
        let due_ms = purge_ms.saturating_sub(EXPIRED_KEPT_MS);
        let mut horizon = Self::at(due_ms);
        if purge_ms < now.unix_ms {
            let is_early =
                |at_ms: u64| due_ms < at_ms && at_ms.saturating_add(EXPIRED_KEPT_MS) <= now.unix_ms;
            let idle = idle_metadata(object).into_iter().map(idle_since_ms);
            if let Some(at_ms) = object.expiries().chain(idle).filter(|&it| is_early(it)).min() {
                sometimes!("a purge waited for the clocks of other members");
                horizon.retry_ms =
                    Some((at_ms - due_ms).clamp(EXPIRY_CHECK_MS, CLOCK_RETRY_MS_MAX));
            }
        }
        let may_be_extended =
            view.is_convergent(key.bucket) || view.has_renewals() && !key.bucket.is_internal();
        if !may_be_extended && !object.has_parts() {
            return horizon;
        }
        let holders = view.holders(partition);
        let has = |answered: ReplicaMask, node: NodeId| {
            let index = holders.iter().position(|&it| it == node);
            view.is_me(node) || index.is_some_and(|index| answered & bit(index) != 0)
        };
        let level = if view.has_sites() { Consistency::Each } else { Consistency::Quorum };
        let quorum = Quorum::new(view, Demand::at(level), view.replicas(partition));
        let owned = cx.partitions.owned_mut(partition).expect("only a replica purges");
        let (Stability { of_majorities, of_all }, clock) = (&mut owned.stability, &owned.clock);
        of_majorities.advance(clock, now, |answered| quorum.is_met(|node| has(answered, node)));
        of_all.advance(clock, now, |answered| holders.iter().all(|&node| has(answered, node)));

        if !planted(ExtraBug::PurgeIgnoresSites) {
            // The margin is for a leader with a slower clock.
            horizon.until_ms =
                due_ms.min(of_majorities.stable_ms.saturating_sub(EXPIRED_KEPT_MS / 2));
        }
        let idle = idle_metadata(object).into_iter().filter(|it| idle_since_ms(it) <= due_ms);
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
}

/// The events that every holder has, and up to which this replica has all of theirs.
pub(in crate::shard) fn stable_events<T: Table>(
    cx: &mut Context<'_, T>,
    partition: PartitionId,
) -> PartitionClock {
    let Some(owned) = cx.partitions.owned_mut(partition) else { return PartitionClock::new() };
    let (checks, others) = (&mut owned.stability.of_all, owned.dot_log.others);
    checks.advance(&owned.clock, cx.now, |answered| answered & others == others);
    checks.stable.clone()
}

/// Starts a check that adds the current events to those.
pub(in crate::shard) fn request_stability<T: Table>(
    cx: &mut Context<'_, T>,
    partition: PartitionId,
) {
    if let Some(owned) = cx.partitions.owned_mut(partition) {
        owned.stability.of_all.request(&owned.clock, cx.now);
        cx.repairs.wake(cx.now.mono);
    }
}

/// The metadata that says nothing about the key's value.
pub(super) fn idle_metadata(object: &Object) -> Vec<&Entry> {
    if object.has_value() { idle_resets(&object.entries) } else { object.entries.iter().collect() }
}

/// A reset is kept as long as an expired value, so that one check serves many.
pub(super) fn idle_since_ms(entry: &Entry) -> u64 {
    if entry.is_reset() { entry.expiry_ms } else { 0 }
}
