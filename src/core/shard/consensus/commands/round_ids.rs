//! Which round the values of an entry name (`causality/rounds.rs`).
//!
//! A value names the round's first read. But a key is *late* if the answers show a write that may
//! follow a delete which knows that read. What is computed from such a key must outlast that
//! delete, so it names a later broadcast, and its key becomes late too.

use std::collections::BTreeMap;

use crate::causality::RoundId;
use crate::hash::Key;
use crate::shard::protocol::consensus::Ballot;

/// The numbers are the serials of broadcasts.
#[derive(Debug)]
pub(crate) struct RoundIds {
    ballot: Ballot,
    first: u64,
    late: BTreeMap<Key, u64>,
    of_command: u64,
}

impl RoundIds {
    pub(crate) fn new(ballot: Ballot, first: u64, late: BTreeMap<Key, u64>) -> Self {
        Self { ballot, first, late, of_command: first }
    }

    pub(crate) fn begin_command<'a>(&mut self, keys: impl Iterator<Item = &'a Key>) {
        if !self.late.is_empty() {
            let late = keys.filter_map(|key| self.late.get(key).copied());
            self.of_command = late.max().unwrap_or(self.first);
        }
    }

    /// Notes that the current command writes or deletes a key. Returns the id for its value.
    pub(super) fn on_write(&mut self, key: &Key) -> RoundId {
        let serial = self.late.get(key).map_or(self.of_command, |late| self.of_command.max(*late));
        if serial != self.first {
            self.late.insert(key.clone(), serial);
        }
        self.ballot.round_id(serial)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_depends_on_a_late_key_gets_the_later_id() {
        let ballot = Ballot::default();
        let mut ids = RoundIds::new(ballot, 1, [(Key::plain("b"), 2)].into());
        for (read, written, serial) in [("b", "b", 2), ("a", "a", 1), ("b", "c", 2), ("c", "d", 2)]
        {
            let keys = [Key::plain(read), Key::plain(written)];
            ids.begin_command(keys.iter());
            assert_eq!(ids.on_write(&keys[1]), ballot.round_id(serial), "{written}");
        }
    }
}
