//! The changes that the primaries have made and that are still to be copied.
//!
//! Only the names of changed keys are kept, so repeated writes of one key cost nothing more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use peerage_core::limits::FOLLOWED_KEYS_BYTES_MAX;

use super::lag::Samples;
use crate::tools::import::databases::Key;

/// The memory that a name takes besides its bytes.
const KEY_OVERHEAD_BYTES: usize = 64;

/// What one command has changed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    Key(Key),
    /// Any key of this database.
    Database(u64),
    Everything,
    /// Something that cannot be copied.
    LeftOut(String),
}

/// Changes that are copied together.
#[derive(Debug, Default)]
pub(super) struct Batch {
    /// The names for each primary and database.
    pub(super) keys: BTreeMap<(usize, u64), BTreeSet<Vec<u8>>>,
    pub(super) databases: BTreeSet<u64>,
    pub(super) has_everything: bool,
    pub(super) left_out: BTreeSet<String>,
    /// The time of the import at which the first of them arrived.
    pub(super) since: Option<Duration>,
    bytes: usize,
}

/// Shared by the threads that receive changes and the one that copies them.
#[derive(Debug, Default)]
pub(super) struct Changes(Mutex<State>);

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) waiting: Batch,
    /// The time of the first change of the batch that is being stored, and the number of its keys.
    pub(super) storing: (Option<Duration>, usize),
    /// For each primary, the replication offsets up to which changes have arrived and are stored.
    pub(super) received: BTreeMap<usize, u64>,
    pub(super) stored: BTreeMap<usize, u64>,
    /// The offset at which each primary was first followed, and those that it has reported since.
    pub(super) started: BTreeMap<usize, u64>,
    pub(super) samples: BTreeMap<usize, Samples>,
    /// Why changes can no longer be received.
    pub(super) error: Option<String>,
    pub(super) is_over: bool,
}

impl Changes {
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no thread panics with the changes")
    }
}

impl Batch {
    pub(super) fn add(&mut self, primary: usize, change: Change, now: Duration) {
        self.since.get_or_insert(now);
        match change {
            Change::Key(_) if self.has_everything => {}
            Change::Key(Key { database, name }) => {
                let bytes = KEY_OVERHEAD_BYTES + name.len();
                if self.keys.entry((primary, database)).or_default().insert(name) {
                    self.bytes += bytes;
                }
            }
            Change::Database(database) => self.databases.extend([database]),
            Change::Everything => self.has_everything = true,
            Change::LeftOut(what) => self.left_out.extend([what]),
        }
        if self.bytes > FOLLOWED_KEYS_BYTES_MAX {
            (self.keys, self.bytes, self.has_everything) = (BTreeMap::new(), 0, true);
        }
    }

    pub(super) fn key_count(&self) -> usize {
        self.keys.values().map(BTreeSet::len).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_changed_keys_become_a_copy_of_everything() {
        let mut batch = Batch::default();
        let mut add = |byte| {
            let key = Key { database: 0, name: vec![byte; FOLLOWED_KEYS_BYTES_MAX / 2] };
            batch.add(0, Change::Key(key), Duration::ZERO);
            (batch.key_count(), batch.has_everything)
        };
        assert_eq!([0, 0, 1].map(&mut add), [(1, false), (1, false), (0, true)]);
    }
}
