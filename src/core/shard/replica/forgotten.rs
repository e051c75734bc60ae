//! How old a request id must be for a replica to have applied and forgotten it.
//!
//! A replica keeps the newest date among the ids that it has dropped. An unknown id with a later
//! date was never applied here. Any other may have been, so the replica does not lead its write,
//! and does not confirm to another leader that the write is new.
//!
//! An id that is still dated in the future when it is dropped does not count, or one wrong clock
//! would stop every other client. Such an id is as unprotected as one without a date.
//!
//! A replica that has copied a partition lacks the ids that its sources had dropped. It stores the
//! date of the copy in a node-local key: the partition (u16) and the date (u64), both big-endian.

use std::collections::BTreeMap;

use crate::api::RequestId;
use crate::hash::{Key, PartitionId, Token};
use crate::limits::CLOCK_SKEW_MS_MAX;
use crate::shard::protocol::REFUSED_BUCKET;
use crate::time::{Mono, Now};

/// How far a date may lead the clock and still count, in milliseconds.
const LEAD_MS_MAX: u64 = 1_000;

/// The dates up to which request ids may be missing from a shard's table.
#[derive(Debug, Default)]
pub(crate) struct ForgottenIds {
    pub(super) of_clients: NewestDate,
    /// Kept apart, because the ids that nodes make are dropped much sooner.
    pub(super) of_nodes: NewestDate,
    /// When partitions began to be copied from other replicas. What those had dropped is unknown.
    copied: BTreeMap<PartitionId, CopyDate>,
    /// The keys that store those dates.
    stored: BTreeMap<PartitionId, Key>,
}

/// A copy was `age_ms` old `at` this time. Its date thus follows a correction of the wall clock.
#[derive(Clone, Copy, Debug)]
struct CopyDate {
    at: Mono,
    age_ms: u64,
    is_stored: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NewestDate {
    /// In milliseconds since the Unix epoch.
    date_ms: Option<u64>,
    /// The newest date that was far behind `date_ms`, in case that turns out to be in the future.
    fallback_ms: Option<u64>,
    raised: Mono,
}

impl ForgottenIds {
    /// Records that an id was dropped.
    pub(super) fn add(&mut self, id: RequestId, now: Now) {
        if let Some(created_ms) = id.unix_ms_of_node() {
            self.of_nodes.raise(created_ms, now);
        } else if let Some(created_ms) = id.unix_ms() {
            self.of_clients.raise(created_ms, now);
        }
    }

    /// Records that a partition is being copied from other replicas.
    pub(crate) fn on_copy(&mut self, partition: PartitionId, now: Mono) {
        self.copied.insert(partition, CopyDate { at: now, age_ms: 0, is_stored: false });
    }

    /// The key to store for a copy that has ended, and the key that it replaces.
    pub(crate) fn key_of_copy(
        &mut self,
        partition: PartitionId,
        token: Token,
        now: Now,
    ) -> Option<(Key, Option<Key>)> {
        let date = self.copied.get_mut(&partition).filter(|date| !date.is_stored)?;
        date.is_stored = true;
        let name = [&partition.0.to_be_bytes()[..], &date.unix_ms(now).to_be_bytes()].concat();
        let key = Key::at(token, REFUSED_BUCKET, name.into());
        let former = self.stored.insert(partition, key.clone()).filter(|former| *former != key);
        Some((key, former))
    }

    /// Takes in a key from the WAL, if it has the date of a copy.
    pub(super) fn recover_copy(&mut self, key: &Key, now: Now) {
        let Ok([high, low, date @ ..]) = <[u8; 10]>::try_from(&key.bytes[..]) else { return };
        let partition = PartitionId(u16::from_be_bytes([high, low]));
        let age_ms = now.unix_ms.saturating_sub(u64::from_be_bytes(date));
        let found = CopyDate { at: now.mono, age_ms, is_stored: true };
        let newest = self.copied.entry(partition).or_insert(found);
        newest.age_ms = newest.age_ms.min(age_ms);
        self.stored.insert(partition, key.clone());
    }

    /// Whether an id is no newer than one that was dropped.
    pub(crate) fn covers(&self, id: RequestId, now: Now) -> bool {
        let newest = if id.is_given() { self.of_clients } else { self.of_nodes };
        id.created_ms().is_some_and(|created_ms| Some(created_ms) <= newest.get(now))
    }

    /// Whether an id is older than this replica's copy of a partition.
    pub(crate) fn predates_copy(&self, id: RequestId, partition: PartitionId, now: Now) -> bool {
        id.created_ms()
            .zip(self.copied.get(&partition))
            .is_some_and(|(created_ms, date)| created_ms < date.unix_ms(now))
    }
}

impl CopyDate {
    fn unix_ms(self, now: Now) -> u64 {
        now.unix_ms.saturating_sub(self.age_ms + now.mono.ms_since(self.at))
    }
}

impl NewestDate {
    pub(super) fn raise(&mut self, date_ms: u64, now: Now) {
        if is_ahead(date_ms, now.unix_ms) {
            return;
        }
        let newest_ms = self.get(now).max(Some(date_ms));
        if newest_ms > Some(date_ms.saturating_add(CLOCK_SKEW_MS_MAX)) {
            self.fallback_ms = self.fallback_ms.max(Some(date_ms));
        }
        (self.date_ms, self.raised) = (newest_ms, now.mono);
    }

    /// After the clock was set back, the date covers the ids that existed when the last one was
    /// dropped, but never the current ones.
    fn get(self, now: Now) -> Option<u64> {
        let date_ms = self.date_ms?;
        if !is_ahead(date_ms, now.unix_ms) {
            return Some(date_ms);
        }
        let age_ms = now.mono.ms_since(self.raised).saturating_sub(LEAD_MS_MAX);
        let fallback_ms = self.fallback_ms.filter(|&ms| !is_ahead(ms, now.unix_ms));
        fallback_ms.max(Some(now.unix_ms.saturating_sub(age_ms.max(LEAD_MS_MAX))))
    }
}

fn is_ahead(date_ms: u64, unix_ms: u64) -> bool {
    date_ms > unix_ms.saturating_add(LEAD_MS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(unix_ms: u64) -> Now {
        Now { unix_ms, ..Now::default() }
    }

    #[test]
    fn a_corrected_clock_covers_no_id_that_was_made_after_the_last_drop() {
        let mut forgotten = ForgottenIds::default();
        forgotten.add(RequestId::of_time(800_000, 1), at(900_000));
        let now = Now { mono: Mono(0).plus_ms(6_000), unix_ms: 16_000 };
        let is_covered = |created_ms| forgotten.covers(RequestId::of_time(created_ms, 1), now);
        assert_eq!([10_000, 14_000].map(is_covered), [true, false]);
    }

    #[test]
    fn a_date_from_a_fast_clock_does_not_hide_an_id_that_was_just_dropped() {
        let mut forgotten = ForgottenIds::default();
        forgotten.add(RequestId::of_time(800_000, 1), at(900_000));
        forgotten.add(RequestId::of_time(9_500, 1), at(900_000));
        let is_covered = |ms| forgotten.covers(RequestId::of_time(ms, 1), at(10_000));
        assert_eq!([9_500, 9_501].map(is_covered), [true, false]);
    }

    #[test]
    fn only_the_ids_of_the_same_kind_and_no_later_date_are_covered() {
        let mut forgotten = ForgottenIds::default();
        forgotten.add(RequestId::of_time(5_000, 1), at(9_000));
        assert!(forgotten.covers(RequestId::of_time(5_000, 2), at(9_000)));
        for id in [RequestId::of_time(5_001, 1), RequestId::of_node(5_000, 1), RequestId(7)] {
            assert!(!forgotten.covers(id, at(9_000)), "{id}");
        }
    }

    #[test]
    fn a_wrong_clock_does_not_make_current_ids_look_forgotten() {
        for own_clock_ms in [9_000, 900_000] {
            let mut forgotten = ForgottenIds::default();
            forgotten.add(RequestId::of_time(5_000, 1), at(9_000));
            forgotten.add(RequestId::of_time(800_000, 1), at(own_clock_ms));
            assert!(forgotten.covers(RequestId::of_time(5_000, 1), at(9_000)));
            assert!(!forgotten.covers(RequestId::of_time(9_000, 1), at(9_000)));
        }
    }
}
