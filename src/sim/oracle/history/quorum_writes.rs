//! The writes that every quorum read must see: those that a quorum of home replicas acknowledged.

use peerage_core::causality::Dot;
use peerage_core::hash::{Key, PartitionId};

use super::{History, Minted, Reach, WriteId};

impl History {
    pub(crate) fn quorum_writes(&self) -> impl Iterator<Item = WriteId> + '_ {
        self.writes.iter().filter(|(_, it)| it.reach() != Reach::default()).map(|(&id, _)| id)
    }

    /// The key of a write, and the majorities that must see it, if there are any.
    pub(crate) fn quorums_of(&self, id: WriteId) -> Option<(&Key, Reach)> {
        let write = self.writes.get(&id)?;
        Some((&write.key, write.reach())).filter(|(_, reach)| *reach != Reach::default())
    }

    /// The deletes that other attempts of this event's request became, because their leaders'
    /// clocks were past its expiry. The quorum may have acknowledged one of them instead.
    pub(crate) fn expired_attempts(&self, partition: PartitionId, dot: Dot) -> Vec<Dot> {
        let expiring = |it: &&Minted| it.expiry_ms != 0 && it.request.is_some();
        let Some(event) = self.events.get(&(partition, dot)).filter(expiring) else {
            return Vec::new();
        };
        let is_attempt = |other: &Dot| {
            let other = self.events.get(&(partition, *other));
            other.is_some_and(|other| other.request == event.request && other.value.is_none())
        };
        self.events_of(&event.key).into_iter().filter(is_attempt).collect()
    }

    /// Whether an event belongs to such a write.
    pub(crate) fn is_at_quorum(&self, partition: PartitionId, dot: Dot) -> bool {
        let write = self.events.get(&(partition, dot)).and_then(|event| event.write);
        write.is_some_and(|id| self.quorums_of(id).is_some())
    }
}
