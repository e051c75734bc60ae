//! Forged context tokens: the values that they cover cannot be protected.

use peerage_core::causality::Dot;
use peerage_core::hash::{Key, PartitionId};

use super::{Facts, History};

impl History {
    /// Whether a forged token for the key covers this event. The event is dropped on replicas that
    /// got the token first and stays on those that got the event first, until a read merges both.
    pub(crate) fn is_forged_away(&self, partition: PartitionId, key: &Key, dot: Dot) -> bool {
        self.keys.get(key).is_some_and(|facts| self.is_forfeit(partition, facts, dot))
    }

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
