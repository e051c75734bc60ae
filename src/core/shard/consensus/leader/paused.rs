//! Keeps the majority read of a round whose requests all wait for pages.
//!
//! Each level of a cold tree costs a request one round. A majority read for each of them could
//! take far longer than the disk. So the same requests run again on the same read, as if
//! the round had only been slow. That is sound while the log has not moved, and only for requests
//! that had arrived before the read began.

use std::collections::BTreeSet;

use super::Leader;
use super::majority_read::{MajorityRead, Snapshot};
use super::replies::Waiter;
use crate::hash::Key;
use crate::shard::protocol::consensus::EntryId;
use crate::time::Hlc;

/// A round that was read, and has written nothing.
#[derive(Debug)]
pub(super) struct PausedRound {
    /// The entry that it follows.
    pub(super) head: EntryId,
    pub(super) hlc: Hlc,
    pub(super) read: MajorityRead,
    pub(super) snapshot: Snapshot,
    /// The keys that were read with their values.
    pub(super) wanted: BTreeSet<Key>,
    pub(super) corrupt: BTreeSet<Key>,
}

impl Leader {
    /// Ends the pause. Returns the paused round if it has read all that these requests need.
    pub(super) fn resume(
        &mut self,
        head: EntryId,
        waiters: &[Waiter],
        wanted: &BTreeSet<Key>,
    ) -> Option<PausedRound> {
        let paused = self.paused.take()?;
        let was_read = |waiter: &Waiter| {
            waiter.read_serial == Some(paused.read.serial)
                && waiter.job.task.keys().all(|key| paused.snapshot.objects.contains_key(key))
        };
        let is_current =
            paused.head == head && waiters.iter().all(was_read) && wanted.is_subset(&paused.wanted);
        is_current.then_some(*paused)
    }
}
