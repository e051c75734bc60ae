//! A peer's side of a tentative write (`write/tentative.rs`).

use crate::causality::Object;
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::Context;
use crate::shard::protocol::{Nack, ReplicaItem};
use crate::shard::replica::{Condition, Duty};
use crate::shard::view::Quorum;

/// Why this replica does not accept a tentative write over its `stored` object.
pub(crate) fn objection(
    cx: &Context<'_>,
    partition: PartitionId,
    item: &ReplicaItem,
    stored: &Object,
) -> Option<Nack> {
    let (owned, token) = (cx.partitions.owned(partition)?, item.key.token);
    // Only an acceptance, here or at the other peer, lets the dot leave its leader.
    let clock = owned.clock();
    if item.dots.iter().all(|&dot| clock.contains(dot) && !clock.is_retired(dot.actor)) {
        return None;
    }
    if !owned.may(Duty::ServeReads) || owned.doubt.is_total && owned.doubt.concerns(owned, None) {
        return Some(Nack::Rebuilding);
    }
    if planted(Bug::OutrankedWriteAccepted) {
        return None;
    }
    // If the other peer refuses, the silence of a stalled disk would leave the outcome unknown.
    let stands_aside = cx.is(Condition::Stalled)
        && !cx.is_needed_for(Quorum::majority(cx.view.replicas(partition)));
    if !stands_aside && !owned.outranks(token, stored, &item.object) {
        return None;
    }
    sometimes!("a tentative write was outranked");
    Some(Nack::Outranked(owned.floor(token, stored)))
}

/// Makes the refusal of a tentative write final.
pub(crate) fn remember_refusal(
    cx: &mut Context<'_>,
    partition: PartitionId,
    items: &[ReplicaItem],
) {
    if let Some(owned) = cx.partitions.owned_mut(partition) {
        items.iter().flat_map(|item| &item.dots).for_each(|&dot| owned.tentative.refuse(dot));
    }
}
