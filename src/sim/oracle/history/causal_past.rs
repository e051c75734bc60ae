//! The causal past of a new event: what its writer knew, copies of that, and what it may have
//! known.

use std::collections::BTreeSet;

use peerage_core::causality::{Dot, VersionVector};
use peerage_core::hash::{Key, PartitionId};

use super::dots::Dots;
use super::{Claim, Facts, Fate, History, Mint, Minted, Seen};

impl History {
    /// The superseded events together with their causal pasts.
    pub(super) fn past_of(
        &mut self,
        partition: PartitionId,
        key: &Key,
        replaced: &[Dot],
        dot: Dot,
    ) -> Dots {
        let mut past = Dots::default();
        for &other in replaced {
            if let Some(event) = self.events.get(&(partition, other)) {
                if !event.past_is_forgotten {
                    past.join(&event.past);
                }
            } else {
                let text = format!("{dot} replaced {other}, which was never issued");
                self.violate_write("D4 contexts are sound", key, 0, text);
            }
            past.insert(other);
        }
        past
    }

    /// The part of a new event's past that its coordinator does not know to be superseded, either
    /// from the events that it replaced or from the writer's token.
    pub(super) fn hearsay_of(&self, mint: &Mint<'_>, past: &Dots) -> Dots {
        let events =
            mint.replaced.iter().filter_map(|dot| self.events.get(&(mint.partition, *dot)));
        let known = events.flat_map(|event| event.past.difference(&event.hearsay));
        let at_leader: BTreeSet<&Dot> = known.chain(mint.replaced).collect();
        let write = mint.write.and_then(|id| self.writes.get(&id));
        let told: VersionVector = match write.map(|write| &write.claim) {
            Some(Claim::Seen(seen)) => seen.surely.iter().copied().collect(),
            Some(Claim::Known | Claim::Forged(_)) | None => VersionVector::new(),
        };
        let is_known = |dot: &&Dot| at_leader.contains(dot) || told.covers(**dot);
        past.iter().filter(|dot| !is_known(dot)).copied().collect()
    }

    /// The pasts of these events and the retry copies of those pasts, even if nodes have since
    /// forgotten them, excluding anything in `past`.
    pub(super) fn copies_of(&self, partition: PartitionId, dots: &[Dot], past: &Dots) -> Dots {
        let events = dots.iter().filter_map(|dot| self.events.get(&(partition, *dot)));
        let known = events.flat_map(|event| {
            event.past.difference(past).chain(event.copies.difference(past)).copied()
        });
        known.collect()
    }

    /// Whether `dot` was superseded by an event whose past all nodes have forgotten.
    pub(super) fn is_past_of_forgotten(
        &self,
        partition: PartitionId,
        facts: &Facts,
        dot: Dot,
    ) -> bool {
        let mut events = facts.dots.iter().filter_map(|it| self.events.get(&(partition, *it)));
        events.any(|event| event.past_is_forgotten && event.past.contains(&dot))
    }

    /// The events that the key's unanswered deletes claim to have seen.
    pub(super) fn claimed_by_deletes(&self, key: &Key) -> Dots {
        let ids = self.keys.get(key).into_iter().flat_map(|facts| &facts.deletes);
        ids.filter_map(|id| self.writes.get(id))
            .filter(|write| write.fate == Fate::Open)
            .filter_map(|write| match &write.claim {
                Claim::Seen(Seen { at_most, .. }) => Some(at_most),
                Claim::Known | Claim::Forged(_) => None,
            })
            .flatten()
            .copied()
            .collect()
    }
}

/// Adds the events that a writer certainly read. A token names those but not their pasts, so a past
/// is added only if some node still knows it.
pub(super) fn join_shown<'a>(
    past: &mut Dots,
    shown: &Dots,
    event: impl Fn(Dot) -> Option<&'a Minted>,
) {
    for &dot in shown {
        if let Some(event) = event(dot).filter(|event| !event.past_is_forgotten) {
            past.join(&event.past);
        }
        past.insert(dot);
    }
}
