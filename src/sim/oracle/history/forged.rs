//! Forged context tokens: the values that they cover cannot be protected.

use peerage_core::causality::Dot;
use peerage_core::hash::PartitionId;

use super::{Facts, History};

impl History {
    /// Whether a forged token for the key covers this event or one that superseded it. Both are
    /// then dropped wherever the token arrives.
    pub(super) fn is_forfeit(&self, partition: PartitionId, facts: &Facts, dot: Dot) -> bool {
        let knows = |other: &Dot| {
            self.events.get(&(partition, *other)).is_some_and(|event| event.may_know(dot))
        };
        let covered = |other: &&Dot| facts.forged.covers(**other);
        !facts.forged.is_empty()
            && (facts.forged.covers(dot) || facts.dots.iter().filter(covered).any(knows))
    }
}
