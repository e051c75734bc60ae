//! Runs several transactions on one keyspace, and tells what each of them has used.
//!
//! Nothing is undone. If one of them must be left out, the others run again on a new keyspace.

use std::collections::BTreeMap;

use super::{Change, KeyState, Keyspace, Listed};
use crate::hash::Key;
use crate::limits::{TRANSACTION_STEPS_MAX, TURN_STEPS};

/// The keys that the current transaction has used, each with what the earlier ones did to it.
#[derive(Debug, Default)]
pub(super) struct Footprint(BTreeMap<Key, Earlier>);

#[derive(Clone, Copy, Debug)]
struct Earlier {
    change: Change,
    was_read: bool,
}

/// What one transaction has done to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
    /// Without looking, it has replaced a stored value that an earlier transaction read.
    OverwriteAfterRead,
}

impl Footprint {
    #[cold]
    pub(super) fn add(&mut self, key: &Key, state: &mut KeyState) {
        if !self.0.contains_key(key) {
            let KeyState { change, was_read, .. } = *state;
            self.0.insert(key.clone(), Earlier { change, was_read });
            (state.change, state.was_read) = (Change::None, false);
        }
    }
}

impl Keyspace<'_> {
    /// Runs one of several transactions, and returns the keys that it has used. Returns `None` if
    /// the transaction needs more than a turn.
    pub(crate) fn run_one(
        &mut self,
        value_bytes_max: u64,
        work: &mut dyn FnMut(&mut Self),
    ) -> Option<Vec<(Key, Access)>> {
        self.environment.value_bytes_max = value_bytes_max;
        self.footprint = Some(Box::default());
        let is_quick = self.meter().within(TURN_STEPS, || work(self)).is_some();
        // So little was left that a reconnaissance has skipped no steps.
        const { assert!(2 * TURN_STEPS < TRANSACTION_STEPS_MAX) };
        // The fixed time of one script is not that of the next.
        self.audience = None;
        self.environment.time_us = self.time_us().saturating_add(1);
        (self.statement, self.published_bytes) = (0, 0);
        (self.scope, self.listed) = (None, Listed::default());
        let footprint = self.footprint.take().expect("it was set above");
        let accesses = footprint.0.into_iter().map(|(key, earlier)| {
            let state = self.keys.get_mut(&key).expect("a used key is loaded");
            let access = earlier.access(state);
            state.was_read = earlier.was_read || state.was_read && earlier.change != Change::Value;
            state.change = state.change.max(earlier.change);
            (key, access)
        });
        Some(accesses.collect()).filter(|_| is_quick)
    }

    /// Whether one of the transactions that have ended has changed a key. Deleting an absent key
    /// changes nothing.
    pub(crate) fn has_changed(&self, key: &Key) -> bool {
        let state = self.keys.get(key);
        state.is_some_and(|state| state.was_set || state.existed && state.change != Change::None)
    }
}

impl Earlier {
    fn access(self, now: &KeyState) -> Access {
        if now.change == Change::None {
            Access::Read
        } else if self.was_read && !now.was_read {
            Access::OverwriteAfterRead
        } else {
            Access::Write
        }
    }
}
