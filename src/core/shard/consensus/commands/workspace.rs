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
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

use super::deletions::Deletions;
use super::round_ids::RoundIds;
use crate::api::collection::Kind;
use crate::api::collection::paged::Head;
use crate::api::{Fault, collection};
use crate::causality::{Cutoff, Dot, Entry, Object, Overwrite, VersionVector, backdated};
use crate::cluster::Layout;
use crate::hash::{Key, PartitionId, Token, fold};
use crate::limits::{BATCH_KEYS_MAX, COLLECTION_PAGE_BYTES, LINK_FRAME_BYTES_MAX};
use crate::ordering::SmallMap;
use crate::planted::{Bug, planted};
use crate::redis::aborted;
use crate::redis::eval::{BulkBudget, Effect, Environment, Keyspace, Stored};
use crate::redis::notifications::KeyEvent;
use crate::shard::consensus::page_cache::WrittenPages;
use crate::shard::protocol::{ReplicaItem, Stamp};
use crate::shard::view::announces_expiry_by_log;
use crate::time::Hlc;

/// The approximate overhead of a key or a value in an entry, and the size of a dot, in bytes.
const ITEM_BYTES: usize = 48;
const DOT_BYTES: usize = 13;
/// This many bytes always fit into the part of the reserve that is kept for deletes.
const DELETES_BYTES: usize = 2 * 1024 * 1024;
/// Copying this many bytes counts as one step.
const COPY_STEP_BYTES: usize = 32;

/// What one command does to its keys.
pub(super) type Effects = SmallVec<[(Key, Effect); 1]>;

#[inline(always)]
pub(super) fn effects_of(keyspace: Keyspace<'_>) -> Effects {
    let mut effects = Effects::new();
    for effect in keyspace.into_effects() {
        effects.push(effect);
    }
    effects
}

/// What a write needs more of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Growth {
    None,
    /// The write stores a value again, under a key that is in memory already.
    Disk,
    DiskAndMemory,
}

/// What an entry may store.
#[derive(Debug, Default)]
pub(crate) struct Room {
    /// Why new values are refused now, if they are.
    pub(crate) refusal: Option<Fault>,
    /// The most bytes of values and pages, if a disk is nearly full.
    pub(crate) bytes_max: Option<usize>,
    /// Whether any replica is full or nearly so.
    pub(crate) is_short: bool,
}

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(crate) struct Workspace {
    pub(super) partition: PartitionId,
    /// For the policies and the merge rules of buckets.
    pub(crate) layout: Option<Arc<Layout>>,
    /// Cluster time at the leader, by which values expire.
    pub(super) unix_ms: u64,
    /// What TIME returns to the current script.
    pub(crate) time_us: u64,
    pub(super) hlc: Hlc,
    /// The time from which values are backdated.
    pub(crate) common_time: Hlc,
    /// The last dot that was given out.
    last: Dot,
    /// What was read of each key, with its full context, and the writes since.
    objects: SmallMap<Key, Object>,
    /// The dots of the writes of each key.
    written: SmallMap<Key, Vec<Dot>>,
    /// The requests that replicas are to record with the written keys (`retried_set.rs`).
    stamps: Vec<(Key, Stamp)>,
    /// What the written keys held before; `None` unless a snapshot needs that.
    pub(crate) replaced: Option<BTreeMap<Key, Object>>,
    /// The pages of collections that commands wrote.
    pub(crate) pages: WrittenPages,
    /// The records of those pages, once all commands have run.
    page_items: Vec<ReplicaItem>,
    pub(crate) page_bytes: usize,
    /// Bytes of the values that commands wrote, and of the results of transactions.
    pub(super) bytes: usize,
    /// The work of transactions.
    pub(crate) steps: u64,
    /// What the current command may read of large collections.
    pub(crate) budget: BulkBudget,
    pub(super) adds: bool,
    pub(crate) room: Room,
    /// The keys that the current command writes without reading them, sorted. Such writes rank like
    /// plain writes.
    pub(crate) blind: Vec<Bytes>,
    /// Whether all writes of the current command are plain SETs, which a running flush spares.
    pub(crate) only_sets: bool,
    /// Whether the level of the current command asks for renewals (`causality/renewal.rs`).
    pub(crate) names_origins: bool,
    /// The round that values name (`causality/rounds.rs`).
    pub(crate) round: Option<RoundIds>,
    pub(crate) deletions: Deletions,
    /// The keys that this round has locked, or for which it has woken a blocked client.
    pub(crate) locked: Vec<Token>,
    /// Whether plain writes may have passed what the round has read.
    pub(crate) is_unguarded: bool,
    /// The keyspace events of the current command; `None` if they are not wanted.
    pub(crate) key_events: Option<Vec<KeyEvent>>,
}

impl Workspace {
    /// A workspace whose first write comes after the dot `last`.
    #[inline(always)]
    pub(crate) fn new(
        partition: PartitionId,
        (unix_ms, hlc): (u64, Hlc),
        last: Dot,
        objects: SmallMap<Key, Object>,
    ) -> Self {
        Self {
            partition,
            unix_ms,
            hlc,
            common_time: hlc,
            last,
            objects,
            page_bytes: COLLECTION_PAGE_BYTES,
            ..Self::default()
        }
    }

    pub(crate) fn last(&self) -> Dot {
        self.last
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether a command stored a value.
    pub(crate) fn adds(&self) -> bool {
        self.adds
    }

    pub(crate) fn insert(&mut self, key: Key, object: Object) {
        self.objects.insert(key, object);
    }

    pub(crate) fn has(&self, key: &Key) -> bool {
        self.objects.contains_key(key)
    }

    /// An empty workspace with the same time and layout.
    pub(crate) fn without_keys(&self) -> Self {
        self.without_keys_after(self.last)
    }

    /// The same, whose first write comes after the dot `last`.
    pub(super) fn without_keys_after(&self, last: Dot) -> Self {
        let empty = Self::new(self.partition, (self.unix_ms, self.hlc), last, SmallMap::default());
        Self { layout: self.layout.clone(), common_time: self.common_time, ..empty }
    }

    pub(crate) fn object(&self, key: &Key) -> &Object {
        self.objects.get(key).expect("the keys of a command are read before it runs")
    }

    /// What a key held before the entry, while a snapshot is open.
    pub(crate) fn original(&self, key: &Key) -> &Object {
        self.replaced
            .as_ref()
            .and_then(|replaced| replaced.get(key))
            .unwrap_or_else(|| self.object(key))
    }

    /// The value of a key: the winner among the versions that have not expired.
    pub(crate) fn value(&self, key: &Key) -> Option<&Entry> {
        self.object(key).live_winner(self.unix_ms)
    }

    pub(crate) fn is_written(&self, key: &Key) -> bool {
        self.written.contains_key(key)
    }

    /// Whether a key is ordered with plain writes. The keys of one command may differ in that.
    pub(super) fn meets_plain_writes(&self, key: &Key) -> bool {
        self.layout.as_deref().is_some_and(|layout| layout.orders_writes(key))
    }

    /// The type of a key from which blocked clients can take elements, and how many it has.
    pub(crate) fn poppable(&self, key: &Key) -> Option<(Kind, usize)> {
        let value =
            self.value(key).filter(|entry| matches!(Kind::of(entry), Kind::List | Kind::SortedSet));
        value.and_then(|entry| Some((Kind::of(entry), collection::length(entry)?)))
    }

    /// The environment of the next command.
    pub(super) fn environment(&self) -> Environment {
        Environment {
            unix_ms: self.unix_ms,
            time_us: self.time_us,
            seed: fold(self.hlc.0, self.steps),
            value_bytes_max: u64::MAX,
            page_bytes: Some(self.page_bytes),
            spent_steps: 0,
        }
    }

    /// Copies keys for one command. With `merges`, the command sees siblings as their merge rule
    /// shows them.
    pub(super) fn load<'a, 'k>(
        &self,
        environment: Environment,
        keys: impl Iterator<Item = &'a Key>,
        merges: bool,
    ) -> Keyspace<'k> {
        Keyspace::new(
            environment,
            keys.map(|key| (key, self.stored(key, self.object(key), merges))),
        )
        .with_events(self.key_events.is_some())
    }

    /// What a command sees of the object of a key.
    pub(super) fn stored(&self, key: &Key, object: &Object, merges: bool) -> Option<Stored> {
        let layout = self.layout.as_ref().filter(|_| merges && object.entries.len() > 1);
        let Some(rule) = layout.and_then(|layout| layout.buckets.rule(key)) else {
            return Stored::of(object.live_winner(self.unix_ms).as_slice(), None);
        };
        Stored::of(&object.unexpired(self.unix_ms).visible(), Some(rule))
    }

    /// Keeps the keyspace events of a command that has been committed.
    pub(super) fn add_key_events(&mut self, events: Vec<KeyEvent>) {
        if let Some(all) = &mut self.key_events {
            all.extend(events);
        }
    }

    /// Writes what a command has changed, unless there is no room. Returns the dots of the writes.
    pub(super) fn commit(&mut self, effects: Effects) -> Result<Vec<(PartitionId, Dot)>, Fault> {
        self.check_room(&effects)?;
        Ok(self.apply_all(effects))
    }

    pub(super) fn check_room(&self, effects: &Effects) -> Result<(), Fault> {
        if effects.len() > BATCH_KEYS_MAX {
            self.check_many_keys(effects)?;
        }
        if let Some(bytes_max) = self.room.bytes_max {
            let bytes: usize =
                effects.iter().map(|(key, effect)| self.disk_bytes(key, effect)).sum();
            if bytes > bytes_max.saturating_sub(self.bytes) {
                return Err(Fault::DiskFull);
            }
        }
        let Some(fault) = &self.room.refusal else { return Ok(()) };
        let lacking = if *fault == Fault::DiskFull { Growth::Disk } else { Growth::DiskAndMemory };
        let fits = effects.iter().all(|(key, effect)| self.growth(key, effect) < lacking);
        if fits { Ok(()) } else { Err(fault.clone()) }
    }

    /// Fails unless an entry fits a frame and the disk. With many keys, their names and versions
    /// can take far more than their values.
    #[cold]
    fn check_many_keys(&self, effects: &Effects) -> Result<(), Fault> {
        let (mut names, mut values) = (0, self.bytes);
        for (key, effect) in effects {
            names += ITEM_BYTES + key.bytes.len() + DOT_BYTES * self.object(key).ctx.len();
            values += match effect {
                Effect::Delete { .. } => 0,
                Effect::Store { payload, .. } => ITEM_BYTES + payload.len(),
                Effect::StoreInPages { collection, .. } => ITEM_BYTES + collection.written_bytes(),
            };
        }
        // An offer names each key again, with the version that was read.
        let bytes = values + names * (1 + usize::from(self.round.is_some()));
        if bytes > LINK_FRAME_BYTES_MAX / 8 * 7 {
            return Err(aborted(format!(
                "its keys would take {bytes} bytes with their versions, which is too much for one \
                 partition; work in parts"
            )));
        }
        let fits = self.room.bytes_max.is_none_or(|max| names + values <= max + DELETES_BYTES);
        if fits { Ok(()) } else { Err(Fault::DiskFull) }
    }

    /// The bytes that an effect takes from the headroom. Deletes have their own part of the
    /// reserve, and a removal from an inline collection counts as one.
    fn disk_bytes(&self, key: &Key, effect: &Effect) -> usize {
        match effect {
            Effect::StoreInPages { collection, .. } => collection.written_bytes(),
            Effect::Store { payload, .. } if self.growth(key, effect) > Growth::None => {
                payload.len()
            }
            Effect::Store { .. } | Effect::Delete { .. } => 0,
        }
    }

    /// The room that an effect needs. Removing members from a collection counts as a delete.
    fn growth(&self, key: &Key, effect: &Effect) -> Growth {
        let (kind, bytes) = match effect {
            Effect::Delete { .. } => return Growth::None,
            Effect::Store { keeps_value: true, .. } => return Growth::Disk,
            Effect::Store { kind, payload, .. } => (*kind, collection::bytes(*kind, payload)),
            Effect::StoreInPages { collection, .. }
                if self
                    .value(key)
                    .and_then(Head::of)
                    .is_some_and(|head| collection.is_smaller_than(&head)) =>
            {
                return Growth::None;
            }
            Effect::StoreInPages { collection, .. } => (collection.kind(), collection.bytes()),
        };
        let is_shrunk =
            |old: &Entry| Kind::of(old) == kind && bytes < collection::bytes(kind, &old.payload);
        if kind != Kind::String && self.value(key).is_some_and(is_shrunk) {
            Growth::None
        } else {
            Growth::DiskAndMemory
        }
    }

    /// Gives each effect the next dot.
    pub(super) fn apply_all(&mut self, effects: Effects) -> Vec<(PartitionId, Dot)> {
        effects
            .into_iter()
            .map(|(key, effect)| (self.partition, self.apply(&key, effect)))
            .collect()
    }

    #[inline]
    fn keep_original(&mut self, key: &Key) {
        if let Some(replaced) = self.replaced.as_mut().filter(|_| !key.bucket.is_internal()) {
            replaced.entry(key.clone()).or_insert_with(|| self.objects[key].clone());
        }
    }

    /// Removes the other siblings of a key, under the next dot.
    pub(super) fn retain_siblings(&mut self, key: &Key, stays: impl Fn(&Entry) -> bool) {
        self.keep_original(key);
        let (_, object) = self.next_dot(key);
        object.delete_attempts(|entry| !stays(entry), &VersionVector::new());
        object.entries.retain(stays);
    }

    pub(super) fn apply(&mut self, key: &Key, effect: Effect) -> Dot {
        self.keep_original(key);
        let keeps_value = matches!(effect, Effect::Store { keeps_value: true, .. });
        match (effect, keeps_value.then(|| self.value(key)).flatten()) {
            (Effect::Delete { was_set }, _) => self.remove(key, was_set),
            (Effect::StoreInPages { .. }, _) => unreachable!("its pages are written first"),
            // The value keeps its timestamp, so that a concurrent plain write wins over it.
            (Effect::Store { payload, expiry_ms, .. }, Some(old)) => {
                let (rid, path) = (old.fingerprint(), Bytes::new());
                let mut entry = Entry { expiry_ms, rid, path, payload, ..old.clone() };
                let is_ordered = self.meets_plain_writes(key);
                let names_origin = |layout: &Layout| {
                    is_ordered && layout.has_renewals()
                        || self.names_origins && layout.has_plain_writes(key.bucket)
                };
                if self.layout.as_deref().is_some_and(names_origin)
                    && let Some(origin) = self.object(key).origin_for(old)
                {
                    entry.set_origin(origin);
                }
                self.set_entry(key, entry, is_ordered)
            }
            (Effect::Store { kind, payload, expiry_ms, .. }, _) => {
                self.set(key, kind, payload, expiry_ms)
            }
        }
    }

    /// Stores a value. An `expiry_ms` of 0 means none; one in the past deletes the key.
    fn set(&mut self, key: &Key, kind: Kind, payload: Bytes, expiry_ms: u64) -> Dot {
        let (mut hlc, is_ordered) = (self.hlc, self.meets_plain_writes(key));
        let mut inherits_timestamp = is_ordered;
        if planted(Bug::LogWriteTakesOwnTimestamp) {
            inherits_timestamp = false;
        }
        let is_blind = self.blind.binary_search(&key.bytes).is_ok();
        if !is_ordered {
            hlc = Cutoff::marked(hlc, is_blind || self.only_sets);
        }
        if inherits_timestamp {
            let oldest = if is_blind { self.hlc } else { backdated(self.common_time) };
            let object = self.objects.get_mut(key).expect("a key is read before it is written");
            hlc = object.winner().map_or(oldest, |read| read.hlc.max(oldest));
            // Another attempt of what was read must not come back on top of this write.
            object.delete_attempts(|_| true, &VersionVector::new());
        }
        let entry = Entry::register(Dot::default(), hlc, payload);
        self.set_entry(
            key,
            Entry { expiry_ms, tag: kind.tag_of(&entry.payload), ..entry },
            is_ordered,
        )
    }

    /// Stores an entry under the next dot.
    fn set_entry(&mut self, key: &Key, mut entry: Entry, is_ordered: bool) -> Dot {
        if is_ordered {
            entry.mark_as(Overwrite::AllValues);
        }
        self.bytes += key.bytes.len();
        if entry.is_expired(self.unix_ms) {
            return self.remove(key, true);
        }
        // An entry has only the last value of a key, so the earlier ones cost only their copying.
        let earlier = self.own_value_bytes(key);
        self.steps += (earlier / COPY_STEP_BYTES) as u64;
        (self.adds, self.bytes) = (true, self.bytes.saturating_sub(earlier) + entry.payload.len());
        let expiry_ms = entry.expiry_ms;
        let dot = self.replace(key, Some(entry));
        self.deletions.on_value(dot, expiry_ms);
        dot
    }

    /// The length of the value that an earlier command of this round has given a key.
    fn own_value_bytes(&self, key: &Key) -> usize {
        let Some(last) = self.written.get(key).and_then(|dots| dots.last()) else { return 0 };
        let own = self.object(key).entries.iter().find(|entry| entry.dot == *last);
        own.map_or(0, |entry| entry.payload.len())
    }

    /// Deletes a key. WATCH notices that if the key had a value, or `was_set` by the same command.
    fn remove(&mut self, key: &Key, was_set: bool) -> Dot {
        let is_change = was_set || !self.object(key).entries.is_empty();
        let dot = self.replace(key, None);
        if is_change && !key.bucket.is_internal() {
            self.deletions.record(dot, key.token);
        }
        dot
    }

    /// Writes or deletes one of the log's internal keys. This is allowed even on a full disk.
    pub(crate) fn write_internal(&mut self, key: &Key, value: Option<Bytes>) {
        let entry = value.map(|payload| Entry::register(Dot::default(), self.hlc, payload));
        self.replace(key, entry);
    }

    /// Writes or deletes the records of pages, each of which replaces the object `unread`.
    pub(crate) fn write_pages(
        &mut self,
        records: impl Iterator<Item = (Key, Option<Bytes>)>,
        unread: &Object,
    ) {
        self.page_items.extend(records.map(|(key, value)| {
            self.last.seq += 1;
            let entry = value.map(|payload| Entry::register(self.last, self.hlc, payload));
            let mut object = Object { entries: Vec::from_iter(entry), ctx: unread.ctx.clone() };
            object.ctx.raise_to(self.last);
            ReplicaItem { key, object, dots: vec![self.last], stamp: None }
        }));
    }

    /// Gives a key back a version that it once had, under a new dot.
    pub(crate) fn restore(&mut self, key: &Key, entry: Option<Entry>) {
        match entry {
            Some(entry) => {
                self.set_entry(key, Entry { rid: 0, path: Bytes::new(), ..entry }, false)
            }
            None => self.remove(key, false),
        };
    }

    /// Makes permanent what commands saw of a key that none of them wrote: versions that are not
    /// on a majority yet are written back, and expired ones are deleted, so that a later leader
    /// with another majority or a slower clock cannot see an older state.
    pub(crate) fn settle(&mut self, key: &Key, is_on_majority: bool) {
        let unix_ms = self.unix_ms;
        let has_expired = self.object(key).entries.iter().any(|entry| entry.is_expired(unix_ms));
        if (has_expired || !is_on_majority) && !self.written.contains_key(key) {
            let (dot, object) = self.next_dot(key);
            object.hide_expired(unix_ms);
            if has_expired && object.entries.is_empty() {
                self.deletions.record(dot, key.token);
            }
        }
    }

    /// Whether the item of a key has its one stamp already.
    pub(crate) fn has_stamp(&self, key: &Key) -> bool {
        self.stamps.iter().any(|(other, _)| other == key)
    }

    /// Gives the item of a written key a stamp, and returns the key's context.
    pub(super) fn record_request(&mut self, key: Key, stamp: Stamp) -> &mut VersionVector {
        let object = self.objects.get_mut(&key).expect("what was written is in the workspace");
        self.stamps.push((key, stamp));
        &mut object.ctx
    }

    /// Takes out one item for each key that was written. No command may follow.
    pub(crate) fn take_items(&mut self) -> Vec<ReplicaItem> {
        // The results of the round usually follow as one more item.
        let mut items = Vec::with_capacity(self.written.len() + self.page_items.len() + 1);
        for (key, dots) in std::mem::take(&mut self.written).into_entries() {
            let object = self.objects.get_mut(&key).expect("what was written is in the workspace");
            let stamp = self.stamps.iter().find(|(other, _)| *other == key).map(|it| it.1);
            items.push(ReplicaItem { key, object: std::mem::take(object), dots, stamp });
        }
        items.append(&mut self.page_items);
        items
    }

    fn replace(&mut self, key: &Key, mut entry: Option<Entry>) -> Dot {
        if let Some(ids) = self.round.as_mut().filter(|_| !key.bucket.is_internal()) {
            let round = ids.on_write(key);
            if let Some(entry) = &mut entry {
                entry.set_round(round);
            }
        }
        let (dot, object) = self.next_dot(key);
        if entry.is_none() {
            object.delete_attempts(|_| true, &VersionVector::new());
        }
        object.entries.clear();
        if let Some(entry) = entry {
            object.entries.reserve_exact(1);
            object.entries.push(Entry { dot, ..entry });
        }
        dot
    }

    /// Adds the event `expired` if a key has only expired values, which this entry will remove.
    #[inline]
    pub(crate) fn note_expiry(&mut self, key: &Key) {
        if let Some(events) = &mut self.key_events
            && !self.written.contains_key(key)
            && let Some(at_ms) = self.objects.get(key).and_then(Object::absent_at_ms)
            && at_ms <= self.unix_ms
            && self.layout.as_ref().is_some_and(|it| announces_expiry_by_log(it, key.bucket))
        {
            if self.objects[key].winner().is_some_and(Entry::ends_with_fields) {
                events.extend(KeyEvent::last_field_expired(key, at_ms));
            } else {
                events.push(KeyEvent::expired(key.clone(), at_ms));
            }
        }
    }

    /// Gives the next dot to a key.
    pub(super) fn next_dot(&mut self, key: &Key) -> (Dot, &mut Object) {
        self.note_expiry(key);
        self.last.seq += 1;
        self.written.get_or_insert_with(key.clone(), || Vec::with_capacity(1)).push(self.last);
        let object = self.objects.get_mut(key).expect("a key is read before it is written");
        object.ctx.raise_to(self.last);
        (self.last, object)
    }
}
