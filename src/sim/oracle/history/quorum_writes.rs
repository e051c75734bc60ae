//! The writes that every quorum read must see: those that a quorum of home replicas acknowledged.

use super::{History, Minted, WriteId};
use crate::causality::Dot;
use crate::hash::{Key, PartitionId};

impl History {
    pub(in crate::sim) fn quorum_writes(&self) -> impl Iterator<Item = WriteId> + '_ {
        self.writes.iter().filter(|(_, write)| write.firm_since_us.is_some()).map(|(&id, _)| id)
    }

    /// The key of a write, if every quorum read must see it.
    pub(in crate::sim) fn key_if_at_quorum(&self, id: WriteId) -> Option<&Key> {
        self.writes.get(&id).filter(|write| write.firm_since_us.is_some()).map(|write| &write.key)
    }

    /// The deletes that other attempts of this event's request became, because their leaders'
    /// clocks were past its expiry. The quorum may have acknowledged one of them instead.
    pub(in crate::sim) fn expired_attempts(&self, partition: PartitionId, dot: Dot) -> Vec<Dot> {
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
    pub(in crate::sim) fn is_at_quorum(&self, partition: PartitionId, dot: Dot) -> bool {
        let write = self.events.get(&(partition, dot)).and_then(|event| event.write);
        write.is_some_and(|id| self.key_if_at_quorum(id).is_some())
    }
}
