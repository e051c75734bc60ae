//! The keys that the commands of one entry read and write, in memory.
//!
//! Commands run one after the other and see each other's writes. Each write takes the next dot of
//! the log and replaces every version that was read. Nothing here touches the store: the writes
//! become the items of an entry, and count only once that entry is decided.
//!
//! Where plain writes share a key with the log, a write of the log is ordered directly after the
//! version that it read, and so takes that version's timestamp. A plain write that the log missed
//! then wins or loses against it exactly as it would have against that version. Source: the
//! carstamps of Burke et al., "Gryff: Unifying Consensus and Shared Registers", NSDI 2020.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Deletions;
use crate::api::collection::Kind;
use crate::api::{Fault, Rejection};
use crate::causality::{Dot, Entry, Object, VersionVector, backdated};
use crate::hash::{Key, PartitionId};
use crate::planted::{ExtraBug, planted};
use crate::shard::message::ReplicaItem;
use crate::time::Hlc;

/// What a write needs more of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Growth {
    None,
    /// It stores a value again, under a key that is in memory already.
    Disk,
    DiskAndMemory,
}

#[derive(Debug)]
pub(in crate::shard::consensus) struct Workspace {
    pub(super) partition: PartitionId,
    /// Whether the cluster is at feature level 3.
    pub(in crate::shard::consensus) has_level_3: bool,
    /// The leader's wall clock, by which values expire.
    pub(super) unix_ms: u64,
    pub(super) hlc: Hlc,
    /// The time from which values are backdated.
    pub(in crate::shard::consensus) common_time: Hlc,
    /// The last dot that was given out.
    last: Dot,
    /// What was read of each key, with its full context, and the writes since.
    objects: BTreeMap<Key, Object>,
    /// The dots of the writes of each key.
    written: BTreeMap<Key, Vec<Dot>>,
    /// Bytes of the values that commands wrote, and of the results of transactions.
    pub(super) bytes: usize,
    /// The work of transactions.
    pub(in crate::shard::consensus) steps: u64,
    adds: bool,
    /// Why new values are refused now, if they are.
    pub(in crate::shard::consensus) no_room: Option<Fault>,
    /// Whether the keys of the current command are ordered with plain writes.
    pub(in crate::shard::consensus) meets_plain_writes: bool,
    pub(in crate::shard::consensus) deletions: Deletions,
}

impl Workspace {
    /// A workspace whose first write comes after the dot `last`.
    pub(in crate::shard::consensus) fn new(
        partition: PartitionId,
        (unix_ms, hlc): (u64, Hlc),
        last: Dot,
        objects: BTreeMap<Key, Object>,
    ) -> Self {
        Self {
            partition,
            has_level_3: false,
            unix_ms,
            hlc,
            common_time: hlc,
            last,
            objects,
            written: BTreeMap::new(),
            bytes: 0,
            steps: 0,
            adds: false,
            no_room: None,
            meets_plain_writes: false,
            deletions: Deletions::default(),
        }
    }

    /// The refusal of a write that needs room which is not there.
    pub(super) fn refusal(&self, growth: Growth) -> Option<Fault> {
        let fault = self.no_room.as_ref()?;
        let lacking = if *fault == Fault::DiskFull { Growth::Disk } else { Growth::DiskAndMemory };
        (growth >= lacking).then(|| fault.clone())
    }

    pub(in crate::shard::consensus) fn last(&self) -> Dot {
        self.last
    }

    pub(in crate::shard::consensus) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether a command stored a value.
    pub(in crate::shard::consensus) fn adds(&self) -> bool {
        self.adds
    }

    pub(in crate::shard::consensus) fn insert(&mut self, key: Key, object: Object) {
        self.objects.insert(key, object);
    }

    pub(super) fn object(&self, key: &Key) -> &Object {
        self.objects.get(key).expect("the keys of a command are read before it runs")
    }

    /// The value of a key: the winner among the versions that have not expired.
    pub(super) fn value(&self, key: &Key) -> Option<&Entry> {
        self.object(key).live_winner(self.unix_ms)
    }

    /// The same, for a command that needs a string.
    pub(super) fn string(&self, key: &Key) -> Result<Option<&Entry>, Rejection> {
        match self.value(key) {
            Some(entry) if Kind::of(entry) != Kind::String => Err(Rejection::WrongType),
            value => Ok(value),
        }
    }

    /// Stores a value. An `expiry_ms` of 0 means none; one in the past deletes the key.
    pub(super) fn set(&mut self, key: &Key, (kind, payload): (Kind, Bytes), expiry_ms: u64) -> Dot {
        let mut hlc = self.hlc;
        if self.meets_plain_writes && !planted(ExtraBug::LogWriteTakesOwnTimestamp) {
            let oldest = backdated(self.common_time);
            let object = self.objects.get_mut(key).expect("a key is read before it is written");
            hlc = object.winner().map_or(oldest, |read| read.hlc.max(oldest));
            // Another attempt of what was read must not come back on top of this write.
            object.delete_tries(|_| true, &VersionVector::new());
        }
        let entry = Entry::register(Dot::default(), hlc, payload);
        self.set_entry(key, Entry { expiry_ms, tag: kind.tag(), ..entry })
    }

    /// Stores a value again with another expiry. It keeps its timestamp, so that a concurrent plain
    /// write wins over it.
    pub(super) fn renew(&mut self, key: &Key, old: Entry, expiry_ms: u64) -> Dot {
        self.set_entry(key, Entry { expiry_ms, rid: old.mark(), path: Bytes::new(), ..old })
    }

    /// Stores an entry under the next dot.
    fn set_entry(&mut self, key: &Key, entry: Entry) -> Dot {
        let entry = Some(entry).filter(|entry| !entry.is_over(self.unix_ms));
        self.adds |= entry.is_some();
        self.bytes += key.bytes.len() + entry.as_ref().map_or(0, |entry| entry.payload.len());
        self.replace(key, entry)
    }

    pub(super) fn delete(&mut self, key: &Key) -> Dot {
        self.replace(key, None)
    }

    /// Writes or deletes a key of the log's own, which a full disk takes too.
    pub(in crate::shard::consensus) fn write_internal(&mut self, key: &Key, value: Option<Bytes>) {
        let entry = value.map(|payload| Entry::register(Dot::default(), self.hlc, payload));
        self.replace(key, entry);
    }

    /// Makes permanent what commands saw of a key that none of them wrote: versions that are not
    /// on a majority yet are written back, and expired ones are deleted, so that a later leader
    /// with another majority or a slower clock cannot see an older state.
    pub(in crate::shard::consensus) fn settle(&mut self, key: &Key, is_on_majority: bool) {
        let unix_ms = self.unix_ms;
        let has_expired = self.object(key).entries.iter().any(|entry| entry.is_over(unix_ms));
        if (has_expired || !is_on_majority) && !self.written.contains_key(key) {
            self.next_dot(key).1.hide_expired(unix_ms);
        }
    }

    /// One item for each key that was written.
    pub(in crate::shard::consensus) fn into_items(mut self) -> Vec<ReplicaItem> {
        let item = |(key, dots)| {
            let object = self.objects.remove(&key).expect("what was written is in the workspace");
            ReplicaItem { key, object, dots, stamp: None }
        };
        self.written.into_iter().map(item).collect()
    }

    fn replace(&mut self, key: &Key, entry: Option<Entry>) -> Dot {
        if entry.is_none() && !key.bucket.is_own() && self.value(key).is_some() {
            self.deletions.note(Dot { seq: self.last.seq + 1, ..self.last }, key.token);
        }
        let (dot, object) = self.next_dot(key);
        if entry.is_none() {
            object.delete_tries(|_| true, &VersionVector::new());
        }
        object.entries = entry.map(|entry| Entry { dot, ..entry }).into_iter().collect();
        dot
    }

    /// Gives the next dot to a key.
    fn next_dot(&mut self, key: &Key) -> (Dot, &mut Object) {
        self.last.seq += 1;
        self.written.entry(key.clone()).or_default().push(self.last);
        let object = self.objects.get_mut(key).expect("a key is read before it is written");
        object.ctx.raise_to(self.last);
        (self.last, object)
    }
}
