//! The memory account of a shard: how many bytes each kind of table holds.
//!
//! A table holds a [`Charge`], usually inside a collection of `charged.rs`. A charge can grow only
//! against a [`Meter`], and returns its bytes when it is dropped. So the account stays right on
//! every path that removes, replaces or drops a table. `memory.rs` has the limits of the tables.
//!
//! The meters are atomic so that the shell can report them. Only the shard changes them, so they
//! are as deterministic as its other state.

use std::ops::Index;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// A kind of table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Category {
    /// When each key with a TTL, and each tombstone, is to be purged.
    Purges,
    /// The keys that have expired, and wait to be deleted.
    ExpiredKeys,
    /// The ids of recent plain writes, and fenced ids.
    RequestIds,
    /// The results of writes through a log, for retries by clients.
    Results,
    /// The same for retries by coordinators.
    RecentResults,
    Scripts,
    /// Decoded pages and counts of large collections.
    Collections,
    /// The keys that clients track.
    Tracking,
    /// Keyspace notifications that are due later.
    Notifications,
    ChangeFeed,
    /// The positions of the consumers that have not caught up with the others.
    Consumers,
    /// What is set aside for the answers to their polls.
    FeedAnswers,
    Hints,
    /// The writes that another replica may lack.
    DotLogs,
    /// What replicas note about keys until they are rebuilt, or all have seen a delete or a retry.
    Repair,
    /// What has changed since a backup or a listing began.
    Snapshots,
    /// The writes that wait for the disk.
    DiskQueue,
}

/// One meter for each [`Category`]. Its clones share the meters.
#[derive(Clone, Debug, Default)]
pub struct Account([Meter; Category::ALL.len()]);

/// The sum of some charges, in bytes. Its clones share the sum.
#[derive(Clone, Debug, Default)]
pub struct Meter(Arc<AtomicUsize>);

/// Bytes that count on a meter until they are released or dropped.
#[derive(Debug, Default)]
pub struct Charge {
    /// The meter against which it first grew.
    meter: Option<Meter>,
    bytes: usize,
}

impl Category {
    /// Every category, with its name in the status and the metrics.
    pub const ALL: [(Self, &str); 17] = [
        (Self::Purges, "purges"),
        (Self::ExpiredKeys, "expired_keys"),
        (Self::RequestIds, "request_ids"),
        (Self::Results, "results"),
        (Self::RecentResults, "recent_results"),
        (Self::Scripts, "scripts"),
        (Self::Collections, "collections"),
        (Self::Tracking, "tracking"),
        (Self::Notifications, "notifications"),
        (Self::ChangeFeed, "change_feed"),
        (Self::Consumers, "consumers"),
        (Self::FeedAnswers, "feed_answers"),
        (Self::Hints, "hints"),
        (Self::DotLogs, "dot_logs"),
        (Self::Repair, "repair"),
        (Self::Snapshots, "snapshots"),
        (Self::DiskQueue, "disk_queue"),
    ];
}

impl Index<Category> for Account {
    type Output = Meter;

    #[inline]
    fn index(&self, category: Category) -> &Meter {
        &self.0[category as usize]
    }
}

impl PartialEq for Meter {
    /// Whether both are the same meter.
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Meter {
    #[inline]
    pub fn bytes(&self) -> usize {
        self.0.load(Relaxed)
    }
}

impl Charge {
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub fn add(&mut self, meter: &Meter, bytes: usize) {
        if bytes > 0 {
            self.meter.get_or_insert_with(|| meter.clone()).0.fetch_add(bytes, Relaxed);
            self.bytes += bytes;
        }
    }

    /// Adds `bytes` unless the meter would then exceed `bytes_max`, and returns whether it did.
    /// Threads that share the meter cannot exceed the limit together.
    pub fn try_add(&mut self, meter: &Meter, bytes: usize, bytes_max: usize) -> bool {
        let sum = &self.meter.get_or_insert_with(|| meter.clone()).0;
        let add = |sum: usize| sum.checked_add(bytes).filter(|&sum| sum <= bytes_max);
        let fits = bytes == 0 || sum.try_update(Relaxed, Relaxed, add).is_ok();
        if fits {
            self.bytes += bytes;
        }
        fits
    }

    /// # Panics
    /// When it has fewer bytes.
    #[inline]
    pub fn release(&mut self, bytes: usize) {
        if let Some(meter) = self.meter.as_ref().filter(|_| bytes > 0) {
            meter.0.fetch_sub(bytes, Relaxed);
        }
        self.bytes = self.bytes.checked_sub(bytes).expect("only charged bytes are released");
    }

    /// Adds or releases the difference to `bytes`.
    #[inline]
    pub fn set(&mut self, meter: &Meter, bytes: usize) {
        if bytes > self.bytes {
            self.add(meter, bytes - self.bytes);
        } else if bytes < self.bytes {
            self.release(self.bytes - bytes);
        }
    }
}

impl Drop for Charge {
    #[inline]
    fn drop(&mut self) {
        self.release(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_meter_is_the_sum_of_the_charges_that_exist() {
        let account = Account::default();
        let (meter, mut one, mut other) =
            (&account[Category::Scripts], Charge::default(), Charge::default());
        one.add(meter, 70);
        assert!(!other.try_add(meter, 31, 100) && other.try_add(meter, 30, 100));
        one.set(meter, 20);
        assert_eq!((meter.bytes(), account[Category::Results].bytes()), (50, 0));
        drop(other);
        assert_eq!(meter.bytes(), 20);
    }

    #[test]
    fn every_category_has_its_own_meter() {
        assert!(
            Category::ALL
                .iter()
                .enumerate()
                .all(|(index, &(category, _))| category as usize == index)
        );
    }
}
