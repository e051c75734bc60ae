//! The prefixes whose changes a shard pushes to the shards on which consumers wait.
//!
//! They are soft state, which each watcher renews every [`RENEWAL_MS`]. Every replica pushes, so
//! one lost message delays nobody. Writes do not look at the prefixes; a timer matches them against
//! the new entries of the journal.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::journal::Entries;
use crate::causality::NodeId;
use crate::hash::BucketId;
use crate::ordering::prefixes_of;
use crate::shard::protocol::ShardId;
use crate::shard::protocol::changes::Prefix;
use crate::time::Mono;

/// How often a shard repeats its prefixes, in milliseconds.
pub(super) const RENEWAL_MS: u64 = 1_000;
/// How long after a change the prefixes are matched, in milliseconds.
const DELAY_MS: u64 = 1;
/// The least time between two pushes, in milliseconds.
const PACE_MS: u64 = 25;
/// The memory of the prefixes of one shard. A further one is woken at each renewal instead.
const BYTES_MAX: usize = 4 * 1024 * 1024;
/// What a watched prefix takes besides its bytes.
const OVERHEAD_BYTES: usize = 128;

/// A shard on which consumers wait.
pub(super) type Watcher = (NodeId, ShardId);

/// For each prefix of a bucket, its watchers with the ends of their leases.
type Prefixes = BTreeMap<Bytes, Vec<(Watcher, Mono)>>;

#[derive(Debug, Default)]
pub(super) struct Watchers {
    buckets: BTreeMap<BucketId, Prefixes>,
    bytes: usize,
    /// The first entry that has not been matched.
    offset: u64,
    /// Whether all consumers must look for themselves, whatever has changed.
    pub(super) wakes_all: bool,
    due: Option<Mono>,
    next_push: Mono,
    next_sweep: Mono,
}

impl Watchers {
    /// Adds or renews prefixes while the journal ends at `end`, and returns the new ones.
    pub(super) fn add(
        &mut self,
        watcher: Watcher,
        mut prefixes: Vec<Prefix>,
        (end, now): (u64, Mono),
    ) -> Vec<Prefix> {
        self.sweep(now);
        if self.buckets.is_empty() {
            (self.offset, self.wakes_all) = (end, false);
        }
        let until = now.plus_ms(3 * RENEWAL_MS);
        prefixes.retain(|(bucket, prefix)| {
            let known = self.buckets.get_mut(bucket).and_then(|all| all.get_mut(prefix));
            if let Some(lease) = known.into_iter().flatten().find(|(own, _)| *own == watcher) {
                lease.1 = until;
                return false;
            }
            if self.bytes < BYTES_MAX {
                self.bytes += OVERHEAD_BYTES + prefix.len();
                let all = self.buckets.entry(*bucket).or_default();
                all.entry(Bytes::copy_from_slice(prefix)).or_default().push((watcher, until));
            }
            true
        });
        prefixes
    }

    pub(super) fn on_change(&mut self, now: Mono) {
        if self.due.is_none() && !self.buckets.is_empty() {
            self.due = Some(now.plus_ms(DELAY_MS).max(self.next_push));
        }
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.due
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// The prefixes whose keys may have changed since the last call, by watcher.
    pub(super) fn take_woken(
        &mut self,
        entries: &Entries,
        now: Mono,
    ) -> BTreeMap<Watcher, Vec<Prefix>> {
        let mut woken: BTreeMap<Watcher, Vec<Prefix>> = BTreeMap::new();
        if self.due.take_if(|due| *due <= now).is_none() {
            return woken;
        }
        self.sweep(now);
        let offset = std::mem::replace(&mut self.offset, entries.end());
        let mut changed: BTreeSet<(BucketId, &Bytes)> = BTreeSet::new();
        if std::mem::take(&mut self.wakes_all) || offset < entries.first() {
            for (&bucket, all) in &self.buckets {
                changed.extend(all.keys().map(|prefix| (bucket, prefix)));
            }
        }
        for (bucket, name) in entries.since(offset).map(|(_, change)| change.name()) {
            let all = self.buckets.get(&bucket).into_iter();
            changed.extend(all.flat_map(|all| prefixes_of(all, name)).map(|it| (bucket, it.0)));
        }
        for (bucket, prefix) in changed {
            self.next_push = now.plus_ms(PACE_MS);
            for (watcher, _) in &self.buckets[&bucket][prefix] {
                woken.entry(*watcher).or_default().push((bucket, prefix.clone()));
            }
        }
        woken
    }

    /// Drops the leases that have ended, at most once for each renewal.
    fn sweep(&mut self, now: Mono) {
        if now < self.next_sweep {
            return;
        }
        (self.next_sweep, self.bytes) = (now.plus_ms(RENEWAL_MS), 0);
        self.buckets.retain(|_, all| {
            all.retain(|prefix, leases| {
                leases.retain(|(_, until)| *until > now);
                self.bytes += leases.len() * (OVERHEAD_BYTES + prefix.len());
                !leases.is_empty()
            });
            !all.is_empty()
        });
    }
}
