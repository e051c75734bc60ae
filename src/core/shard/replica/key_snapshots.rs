//! Which keys a replica had at a cut (`replication/cut/`).
//!
//! A snapshot copies nothing when it is opened. It notes whether a key existed just before the
//! key's first put, and a page of the current keys is corrected with those notes.
//!
//! Invariant: a snapshot has seen every put since it was opened, or it serves no page. It never
//! makes a write wait or fail.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Lookup, Table};
use crate::bounds::Bound;
use crate::causality::Object;
use crate::hash::{BucketId, Key, Token};
use crate::shard::protocol::CallId;
use crate::time::Mono;

/// The most snapshots of one shard. A further one replaces the one that has been idle longest.
const SNAPSHOTS_MAX: usize = 1_024;
/// The memory that a changed key takes besides its name, in bytes.
const KEY_OVERHEAD_BYTES: usize = 120;

#[derive(Debug, Default)]
pub(crate) struct KeySnapshots {
    /// By cut.
    open: BTreeMap<CallId, KeySnapshot>,
    bytes: usize,
    pub(crate) bytes_max: usize,
}

#[derive(Debug)]
pub(crate) struct KeySnapshot {
    /// Names the collect that has opened it. A later collect of the same cut has a greater id.
    id: CallId,
    buckets: Vec<BucketId>,
    /// The time by which expiry is judged.
    unix_ms: u64,
    pub(crate) ring_epoch: u32,
    used: Mono,
    /// Whether each changed key existed; `None` if its record could not be read.
    changed: BTreeMap<Key, Option<bool>>,
    bytes: usize,
    has_outgrown_memory: bool,
}

impl KeySnapshots {
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Replaces the snapshot of a cut. Returns `false` for a duplicate or a delayed earlier one.
    pub(crate) fn open(&mut self, cut: CallId, snapshot: KeySnapshot) -> bool {
        if self.open.get(&cut).is_some_and(|open| open.id >= snapshot.id) {
            return false;
        }
        self.close(cut);
        if self.open.len() == SNAPSHOTS_MAX
            && let Some((&idle, _)) = self.open.iter().min_by_key(|(_, open)| open.used)
        {
            self.close(idle);
        }
        self.open.insert(cut, snapshot);
        true
    }

    pub(crate) fn close(&mut self, cut: CallId) {
        self.bytes -= self.open.remove(&cut).map_or(0, |snapshot| snapshot.bytes);
    }

    pub(crate) fn close_idle(&mut self, now: Mono) {
        self.open.retain(|_, open| now.ms_since(open.used) < Bound::SnapshotIdleMs.get());
        self.bytes = self.open.values().map(|snapshot| snapshot.bytes).sum();
    }

    /// A snapshot that can serve pages. Asking keeps it open.
    pub(crate) fn get(&mut self, id: CallId, now: Mono) -> Option<&KeySnapshot> {
        let snapshot = self.open.values_mut().find(|snapshot| snapshot.id == id)?;
        snapshot.used = now;
        (!snapshot.has_outgrown_memory).then_some(snapshot)
    }

    /// Call it before the table gets a new record of `key`.
    #[cold]
    pub(super) fn before_put(&mut self, table: &mut dyn Table, key: &Key) {
        let mut stored = None;
        for snapshot in self.open.values_mut().filter(|snapshot| snapshot.lacks(key)) {
            let stored = stored.get_or_insert_with(|| outline(table, key));
            let existed = stored.as_ref().map(|object| snapshot.shows(object));
            let copy = key.detached();
            snapshot.changed.insert(copy, existed);
            snapshot.bytes += KEY_OVERHEAD_BYTES + key.bytes.len();
            self.bytes += KEY_OVERHEAD_BYTES + key.bytes.len();
            if self.bytes > self.bytes_max {
                self.bytes -= std::mem::take(&mut snapshot.bytes);
                snapshot.changed.clear();
                snapshot.has_outgrown_memory = true;
            }
        }
    }
}

impl KeySnapshot {
    pub(crate) fn new(
        id: CallId,
        buckets: Vec<BucketId>,
        unix_ms: u64,
        ring_epoch: u32,
        now: Mono,
    ) -> Self {
        Self {
            id,
            buckets,
            unix_ms,
            ring_epoch,
            used: now,
            changed: BTreeMap::new(),
            bytes: 0,
            has_outgrown_memory: false,
        }
    }

    /// Whether a key has been in the snapshot with this object, and has not changed since.
    pub(crate) fn has_unchanged(&self, key: &Key, object: &Object) -> bool {
        !self.changed.contains_key(key) && self.shows(object)
    }

    /// The changed keys from a token on, each with whether it existed, if that is known.
    pub(crate) fn changed_from(&self, first: Token) -> impl Iterator<Item = (&Key, Option<bool>)> {
        let first = Key::at(first, BucketId(0), Bytes::new());
        self.changed.range(first..).map(|(key, &existed)| (key, existed))
    }

    fn lacks(&self, key: &Key) -> bool {
        !self.has_outgrown_memory
            && self.buckets.contains(&key.bucket)
            && !self.changed.contains_key(key)
    }

    fn shows(&self, object: &Object) -> bool {
        if object.has_expiry() {
            object.unexpired(self.unix_ms).has_value()
        } else {
            object.has_value()
        }
    }
}

/// As much of a key's object as says whether the key exists. Its writer has just read that.
fn outline(table: &mut dyn Table, key: &Key) -> Option<Object> {
    if let Some(dot) = table.sole_event(key) {
        return Some(Object::of_event(dot));
    }
    let lookup = match table.get_outline(key).0 {
        Lookup::Found(object) if object.expiry_needs_values() => table.get(key).0,
        lookup @ (Lookup::Found(_) | Lookup::Absent | Lookup::Unknown | Lookup::Cold) => lookup,
    };
    match lookup {
        Lookup::Found(object) => Some(object),
        Lookup::Absent => Some(Object::default()),
        Lookup::Unknown | Lookup::Cold => None,
    }
}
