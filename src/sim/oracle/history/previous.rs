//! Checks the previous value that an acknowledged write returns.

use bytes::Bytes;
use peerage_core::hash::{Key, PartitionId};

use super::{History, WriteId};

impl History {
    /// Checks that `value`, which a write returned as its previous value, is in its causal past. A
    /// record does not say which delete it executes, so for a delete any delete's past will do.
    /// Returning no previous value is not checked, because that value may have expired.
    pub(crate) fn replaced(
        &mut self,
        partition: PartitionId,
        key: &Key,
        id: WriteId,
        value: &Bytes,
    ) {
        let (Some(facts), Some(write)) = (self.keys.get(key), self.writes.get(&id)) else { return };
        let events = write.dots.iter().filter_map(|dot| self.events.get(&(partition, *dot)));
        let is_delete = facts.deletes.contains(&id);
        let mut copies = facts.by_value.get(value).into_iter().flatten();
        let is_known = copies.any(|dot| {
            is_delete && facts.deleted.contains(dot)
                || events.clone().any(|event| event.past.contains(dot))
        });
        if !is_known {
            let was_minted =
                self.keys.get(key).is_some_and(|facts| facts.by_value.contains_key(value));
            let written_us = if was_minted { self.began_us(id) } else { 0 };
            let value = value.escape_ascii();
            let text = format!(
                "write {} returned {value} as the previous value, but did not replace it",
                id.0
            );
            self.violate_write(
                "D5 a write returns the value that it replaced",
                key,
                written_us,
                text,
            );
        }
    }
}
