//! The snapshots of the logs that a shard leads.
//!
//! A snapshot keeps what each key and page held before the log first replaced it. A reader scans
//! the partition as usual, and then corrects the keys that have changed. Keys are kept as a
//! majority read has shown them, and pages when the leader replaces them in its store.
//!
//! Invariant: a snapshot has seen every entry since it was opened, or it is dropped. A snapshot
//! never makes a write fail: a snapshot that outgrows its memory fails instead.
//!
//! A backup keeps only pages in them (`cut.rs`), and takes the keys from the change feed.

mod cut;

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::api::Fault;
use crate::api::collection::paged::{Generation, PageId};
use crate::bounds::Bound;
use crate::causality::{Dot, Entry, Object};
use crate::hash::{BucketId, Key, PartitionId};
use crate::limits::SNAPSHOTS_MAX;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::redis::aborted;
use crate::shard::protocol::PAGE_BUCKET;
use crate::shard::protocol::consensus::{EntryId, payload_bytes};
use crate::time::Mono;
pub(super) use cut::Member;

/// The memory that a kept key or page takes besides its name and contents, in bytes.
const KEY_OVERHEAD_BYTES: usize = 400;
const PAGE_OVERHEAD_BYTES: usize = 100;

#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    open: BTreeMap<PartitionId, Vec<Snapshot>>,
    bytes: usize,
    /// No snapshot expires before this time.
    pub(super) deadline: Option<Mono>,
}

/// The keys of its partition that a snapshot covers.
#[derive(Debug)]
pub(super) enum Extent {
    All,
    /// The pages of all keys, but not the keys themselves.
    Cut(Member),
    Bucket(BucketId),
    /// One key, with its large collection, if it had one. The snapshot keeps no other pages.
    Key(Key, Option<Generation>),
}

#[derive(Debug)]
pub(super) struct Snapshot {
    id: u64,
    extent: Extent,
    /// The last write that the snapshot includes, and the newest entry that it has seen. A snapshot
    /// begins at the end of the round that opens it.
    position: Option<(Dot, EntryId)>,
    expiry: Mono,
    /// `None` once the snapshot has outgrown its memory.
    former: Option<Former>,
}

/// What the log has replaced since a snapshot was opened.
#[derive(Debug, Default)]
pub(super) struct Former {
    pub(super) objects: BTreeMap<Key, Object>,
    /// The changed keys, in the order of their first change.
    pub(super) order: Vec<Key>,
    pub(super) pages: BTreeMap<PageId, Bytes>,
    bytes: usize,
}

impl Snapshots {
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub(super) fn has(&self, partition: PartitionId) -> bool {
        !self.open.is_empty() && self.open.contains_key(&partition)
    }

    /// Opens a snapshot. At the limit it replaces the one that has been idle longest.
    pub(super) fn open(&mut self, partition: PartitionId, id: u64, extent: Extent, now: Mono) {
        let others = self.open.get(&partition).filter(|open| open.len() == SNAPSHOTS_MAX);
        if let Some(idle) = others.into_iter().flatten().min_by_key(|snapshot| snapshot.expiry) {
            self.close(partition, idle.id);
        }
        let expiry = now.plus_ms(Bound::SnapshotIdleMs.get());
        let snapshot =
            Snapshot { id, extent, position: None, expiry, former: Some(Former::default()) };
        self.open.entry(partition).or_default().push(snapshot);
        self.deadline.get_or_insert(expiry);
    }

    pub(super) fn close(&mut self, partition: PartitionId, id: u64) {
        self.drop_if(partition, |snapshot| snapshot.id == id);
    }

    /// What a snapshot that covers `key` has kept. Asking keeps it open.
    pub(super) fn former(
        &mut self,
        partition: PartitionId,
        id: u64,
        key: &Key,
        now: Mono,
    ) -> Result<&Former, Fault> {
        let mut open = self.open.get_mut(&partition).into_iter().flatten();
        let snapshot =
            open.find(|snapshot| snapshot.id == id && snapshot.covers(key)).ok_or_else(lost)?;
        snapshot.expiry = now.plus_ms(Bound::SnapshotIdleMs.get());
        snapshot.former.as_ref().ok_or_else(|| {
            aborted(String::from(
                "the writes since the snapshot was opened have outgrown its memory",
            ))
        })
    }

    /// Drops the snapshots that have not seen the entry which a new round follows.
    pub(super) fn begin_round(&mut self, partition: PartitionId, after: EntryId) {
        self.drop_if(partition, |snapshot| snapshot.position.is_none_or(|(_, seen)| seen != after));
    }

    /// Keeps what the keys that a round has written held before it.
    pub(super) fn end_round(
        &mut self,
        partition: PartitionId,
        (last, entry): (Dot, EntryId),
        replaced: &BTreeMap<Key, Object>,
        bytes_max: usize,
    ) {
        for snapshot in self.open.get_mut(&partition).into_iter().flatten() {
            let since = snapshot.position.map(|(since, _)| since);
            snapshot.position = Some((since.unwrap_or(last), entry));
            if let Extent::Cut(member) = &mut snapshot.extent {
                member.newest = last;
                continue;
            }
            for (key, object) in replaced {
                if since.is_some()
                    && snapshot.covers(key)
                    && let Some(former) = &mut snapshot.former
                {
                    self.bytes += former.keep_object(key, object);
                }
            }
        }
        self.shrink(bytes_max);
    }

    /// Whether a snapshot needs the record that a write of this key replaces.
    #[inline]
    pub(super) fn needs_page(&self, partition: PartitionId, key: &Key) -> bool {
        key.bucket == PAGE_BUCKET
            && self.open.get(&partition).is_some_and(|open| {
                PageId::decode(&key.bytes)
                    .is_some_and(|id| open.iter().any(|snapshot| snapshot.lacks(id)))
            })
    }

    /// Keeps the version of a page that the write `by` replaces. An absent patch is kept as empty.
    pub(super) fn keep_page(
        &mut self,
        partition: PartitionId,
        key: &Key,
        page: Option<&Entry>,
        by: Dot,
    ) {
        let id = PageId::decode(&key.bytes).filter(|id| page.is_some() || id.patch().is_none());
        let Some(id) = id else { return };
        let (dot, payload) = page.map(|entry| (entry.dot, &entry.payload[..])).unwrap_or_default();
        for snapshot in self.open.get_mut(&partition).into_iter().flatten() {
            if snapshot.lacks(id)
                && snapshot.position.is_some_and(|(since, _)| dot <= since && since < by)
                && let Some(former) = &mut snapshot.former
            {
                sometimes!("a snapshot kept a page");
                former.pages.insert(id, Bytes::copy_from_slice(payload));
                former.bytes += PAGE_OVERHEAD_BYTES + payload.len();
                self.bytes += PAGE_OVERHEAD_BYTES + payload.len();
            }
        }
    }

    pub(super) fn expire(&mut self, now: Mono) {
        if self.deadline.is_some_and(|deadline| deadline <= now) {
            for partition in self.open.keys().copied().collect::<Vec<_>>() {
                self.drop_if(partition, |snapshot| {
                    sometimes!("an unused snapshot was closed", snapshot.expiry <= now);
                    snapshot.expiry <= now
                });
            }
            self.deadline = self.open.values().flatten().map(|snapshot| snapshot.expiry).min();
        }
    }

    /// Fails the largest snapshots until the rest fit.
    pub(super) fn shrink(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max {
            let largest = self.open.values_mut().flatten().max_by_key(|snapshot| snapshot.bytes());
            self.bytes -=
                largest.and_then(|snapshot| snapshot.former.take()).expect("one holds them").bytes;
        }
    }

    fn drop_if(&mut self, partition: PartitionId, is_over: impl Fn(&Snapshot) -> bool) {
        let Some(open) = self.open.get_mut(&partition) else { return };
        self.bytes -= open
            .extract_if(.., |snapshot| is_over(snapshot))
            .map(|snapshot| snapshot.bytes())
            .sum::<usize>();
        if open.is_empty() {
            self.open.remove(&partition);
        }
    }
}

impl Snapshot {
    fn covers(&self, key: &Key) -> bool {
        match &self.extent {
            Extent::All => true,
            Extent::Cut(_) => !key.bucket.is_internal(),
            Extent::Bucket(bucket) => key.bucket == *bucket,
            Extent::Key(own, _) => key == own,
        }
    }

    fn lacks(&self, id: PageId) -> bool {
        let is_foreign = matches!(self.extent, Extent::Key(_, Some(own)) if own != id.generation);
        !is_foreign && self.former.as_ref().is_some_and(|former| !former.pages.contains_key(&id))
    }

    fn bytes(&self) -> usize {
        self.former.as_ref().map_or(0, |former| former.bytes)
    }
}

impl Former {
    /// Keeps the object that a key held before its first change. Returns the bytes that this adds.
    fn keep_object(&mut self, key: &Key, object: &Object) -> usize {
        let mut is_kept = self.objects.contains_key(key);
        if planted(Bug::SnapshotKeepsLaterValue) {
            is_kept = false;
        }
        if is_kept {
            return 0;
        }
        // Names and values are slices of buffers that may be much longer.
        let (key, mut object) = (key.detached(), object.clone());
        for entry in &mut object.entries {
            entry.payload = Bytes::copy_from_slice(&entry.payload);
        }
        let bytes = KEY_OVERHEAD_BYTES + key.bytes.len() + payload_bytes(&object);
        self.order.push(key.clone());
        self.objects.insert(key, object);
        self.bytes += bytes;
        bytes
    }
}

pub(super) fn lost() -> Fault {
    let text = "the snapshot has expired or its leader has changed; open another";
    Fault::BadCursor { text: String::from(text) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::protocol::consensus::Ballot;

    const PARTITION: PartitionId = PartitionId(0);

    fn entry(index: u64) -> EntryId {
        EntryId { ballot: Ballot::default(), index }
    }

    /// Snapshot 7 after one round for each of these keys, with room for two.
    fn after_writes(keys: &[&'static str]) -> Snapshots {
        let mut snapshots = Snapshots::default();
        snapshots.open(PARTITION, 7, Extent::All, Mono(0));
        for (index, key) in (0..).zip(["included"].iter().chain(keys)) {
            let replaced = [(Key::plain(*key), Object::default())].into();
            snapshots.end_round(PARTITION, (Dot::default(), entry(index)), &replaced, 1_000);
            snapshots.begin_round(PARTITION, entry(index));
        }
        snapshots
    }

    fn kept(snapshots: &mut Snapshots) -> Result<usize, &'static str> {
        let former = snapshots.former(PARTITION, 7, &Key::plain("any"), Mono(0));
        former.map(|it| it.order.len()).map_err(|fault| fault.code())
    }

    #[test]
    fn a_snapshot_that_grows_too_large_misses_an_entry_or_idles_fails_and_frees_its_memory() {
        let [mut behind, mut idle] = [(); 2].map(|()| after_writes(&["a", "b", "a"]));
        assert_eq!(kept(&mut idle), Ok(2));
        behind.begin_round(PARTITION, entry(4));
        idle.expire(idle.deadline.unwrap());
        let large = after_writes(&["a", "b", "c"]);
        for (mut snapshots, code) in
            [(behind, "bad_cursor"), (idle, "bad_cursor"), (large, "aborted")]
        {
            assert_eq!((kept(&mut snapshots), snapshots.bytes), (Err(code), 0));
        }
    }
}
