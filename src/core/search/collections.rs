//! The paged collections whose text the index lacks.
//!
//! A change or a walk brings only the head of such a collection. The index then asks the shard for
//! the text, after a pause in which further writes cost nothing. The text joins the feed behind
//! all changes that it reflects, so whenever it arrives, its key is up to date.

use std::collections::{BTreeMap, BTreeSet};

use super::Slot;
use crate::hash::{Key, PartitionId};
use crate::limits::{INDEX_COLLECTION_ATTEMPTS_MAX, INDEX_COLLECTION_DELAY_MS};
use crate::time::Mono;

/// The most texts that are being read at once.
const READS_MAX: usize = 4;
/// The pause between the attempts to read a collection that is skipped, in milliseconds.
const SKIPPED_RETRY_MS: u64 = 30_000;

/// The collections that must be read.
#[derive(Debug, Default)]
pub(super) struct Outdated {
    keys: BTreeMap<Slot, BTreeMap<Key, Collection>>,
    /// Those that are not being read, by the time at which they may be.
    due: BTreeSet<(Mono, PartitionId, Key)>,
    reading: usize,
    /// The number of keys that were ever added.
    serial: u64,
}

#[derive(Debug)]
struct Collection {
    serial: u64,
    /// Its time in `due`, if it is listed there.
    due: Mono,
    failures: u32,
}

/// Why a fresh search of a slot cannot be answered yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    Unread,
    /// This replica lacks a page, or has one of another version than the head.
    Unreadable,
}

impl Collection {
    fn is_skipped(&self) -> bool {
        self.failures >= INDEX_COLLECTION_ATTEMPTS_MAX
    }
}

impl Outdated {
    /// Notes that a key has changed, and that it may be read at `due`.
    pub(super) fn add(&mut self, partition: PartitionId, key: &Key, due: Mono) {
        let keys = self.keys.entry((partition, key.bucket)).or_default();
        if !keys.contains_key(key) {
            // The original may be a slice that pins a whole request.
            let key = Key { bytes: key.bytes.to_vec().into(), ..*key };
            self.serial += 1;
            keys.insert(key.clone(), Collection { serial: self.serial, due, failures: 0 });
            self.due.insert((due, partition, key));
        }
    }

    /// Returns whether the key was outdated.
    pub(super) fn remove(&mut self, partition: PartitionId, key: &Key) -> bool {
        let slot = (partition, key.bucket);
        let Some(keys) = self.keys.get_mut(&slot) else { return false };
        let Some(collection) = keys.remove(key) else { return false };
        if keys.is_empty() {
            self.keys.remove(&slot);
        }
        self.due.remove(&(collection.due, partition, key.clone()));
        true
    }

    pub(super) fn forget(&mut self, slot: Slot) {
        for (key, collection) in self.keys.remove(&slot).unwrap_or_default() {
            self.due.remove(&(collection.due, slot.0, key));
        }
    }

    /// Forgets the reads too, because a failed index may have lost their answers.
    pub(super) fn clear(&mut self) {
        *self = Self { serial: self.serial, ..Self::default() };
    }

    /// Takes the next key to read. [`Outdated::end_read`] must follow.
    pub(super) fn begin_read(&mut self, now: Mono) -> Option<(PartitionId, Key)> {
        self.deadline().filter(|&due| due <= now)?;
        self.reading += 1;
        self.due.pop_first().map(|(_, partition, key)| (partition, key))
    }

    pub(super) fn end_read(&mut self) {
        // A read may be older than a rebuild of the index.
        self.reading = self.reading.saturating_sub(1);
    }

    /// Schedules another attempt, and returns whether the key is skipped from now on.
    pub(super) fn on_failure(&mut self, now: Mono, partition: PartitionId, key: Key) -> bool {
        let keys = self.keys.get_mut(&(partition, key.bucket));
        let Some(collection) = keys.and_then(|keys| keys.get_mut(&key)) else { return false };
        self.due.remove(&(collection.due, partition, key.clone()));
        collection.failures = collection.failures.saturating_add(1);
        let pause_ms =
            if collection.is_skipped() { SKIPPED_RETRY_MS } else { INDEX_COLLECTION_DELAY_MS };
        collection.due = now.plus_ms(pause_ms);
        self.due.insert((collection.due, partition, key));
        collection.failures == INDEX_COLLECTION_ATTEMPTS_MAX
    }

    /// Ends the pause of the keys of a slot, except after a failure.
    pub(super) fn hurry(&mut self, slot: Slot) {
        for (key, collection) in self.keys.get_mut(&slot).into_iter().flatten() {
            if collection.failures == 0 && self.due.remove(&(collection.due, slot.0, key.clone())) {
                collection.due = Mono(0);
                self.due.insert((collection.due, slot.0, key.clone()));
            }
        }
    }

    /// Marks the keys that are outdated now, for [`Outdated::obstacle`].
    pub(super) fn serial(&self) -> u64 {
        self.serial
    }

    /// Whether a slot still has a key that was outdated at `serial`, and that is not skipped.
    pub(super) fn obstacle(&self, slot: Slot, serial: u64) -> Option<Obstacle> {
        let mut collections = self.keys.get(&slot)?.values();
        let found = collections.find(|it| it.serial <= serial && !it.is_skipped())?;
        Some(if found.failures == 0 { Obstacle::Unread } else { Obstacle::Unreadable })
    }

    pub(super) fn has_slot(&self, slot: Slot) -> bool {
        self.keys.contains_key(&slot)
    }

    /// Whether some key is outdated and not skipped.
    pub(super) fn is_pending(&self) -> bool {
        self.keys.values().flat_map(BTreeMap::values).any(|it| !it.is_skipped())
    }

    /// The number of keys that wait to be read.
    pub(super) fn waiting(&self) -> usize {
        self.due.len()
    }

    /// When the next read may begin.
    pub(super) fn deadline(&self) -> Option<Mono> {
        self.due.first().filter(|_| self.reading < READS_MAX).map(|&(due, ..)| due)
    }
}
