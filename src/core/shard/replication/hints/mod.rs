//! Hinted handoff: this node stores writes for replica sets that it is not part of, until their
//! replicas have them.
//!
//! When a replica does not acknowledge a write, the leader asks a fallback node to store a hint
//! (`write/sloppy_quorum.rs`). A hint is a record in the normal WAL and index, in a bucket that
//! clients cannot name. Its key holds the target replica and the written key; its value holds the
//! object as the leader sent it. Hints for the same key and target are merged.
//!
//! Invariants: a hint is deleted only when every replica has acknowledged all of it as durable,
//! never because of age or to free space. Delivery to the target alone is not enough: if the others
//! have lost track of what the write replaced, only the target would know, and no clock would
//! reveal the difference. A fallback node mints no dots and makes no causal claims; the context
//! travels as the leader filled it. So a hint can be lost, duplicated or delayed without harming
//! causality.
//!
//! A hint names only the latest writes that it has replaced. Its context covers the earlier ones,
//! and anti-entropy brings their dots and request ids from the leader.
//!
//! At `available`, a hint may also hold writes that no replica has led yet (`deferred.rs`).
//!
//! Source: `DeCandia` et al., "Dynamo", SOSP 2007, 4.6.

mod deferred;
mod handoff;
mod recovery;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use bytes::{BufMut, Bytes, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::serve::REPLICATED_BYTES_MAX;
use crate::bounds::Bound;
use crate::causality::{Actor, Dot, Entry, NodeId, Object, reconcile};
use crate::hash::{BucketId, Key, PartitionId};
use crate::limits::{HINT_BYTES_DEFAULT, HINT_BYTES_MIN};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Fetch, OperationId, Waiting, fetch};
use crate::shard::protocol::{HINT_BUCKET, Message, Nack, ReplicaItem, Seq, Stamp};
use crate::shard::replica::charged::tree_bytes;
use crate::shard::replica::{Condition, Partitions, Record, WriteIdentity};
use crate::time::{Hlc, Mono};
pub use deferred::{DeferredWrite, deferred};
use recovery::Recovery;

/// The limit on the total size of a node's hints, in bytes; [`HINT_BYTES_DEFAULT`] by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HintBytes(pub u64);

impl Default for HintBytes {
    fn default() -> Self {
        Self(HINT_BYTES_DEFAULT)
    }
}

/// The format version of a stored hint.
const VERSION: u8 = 1;
/// Maximum coordinator-generated request ids per hint; each is delivered in its own message. The
/// earliest ones matter most, because a replica that is known to be down gets no more forwards.
const FORWARDED_IDS_MAX: usize = 16;
/// Length of a hint key's prefix: the target node id and the bucket.
const NAME_BYTES: usize = 20;
/// What a name allocates besides its bytes, once it has been cloned.
const SHARED_BYTES: usize = 32;
/// Delay before a new hint is delivered, in milliseconds. A replica that was merely slow probably
/// has the write by then, and treats the hint as a duplicate.
const FIRST_DELIVERY_MS: u64 = 1_000;
/// Retry delay after an incomplete delivery, in milliseconds.
const RETRY_MS: u64 = 2_000;

/// The undelivered writes of one key for one replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Hint {
    version: u8,
    /// The object, as filled by the leaders of the writes.
    object: Object,
    /// The dots that a replica has seen once it merges this hint, in the order of their arrival.
    dots: Vec<Dot>,
    /// The idempotency records of the writes that had request ids.
    stamps: Vec<Stamp>,
}

/// The hints of one shard.
#[derive(Debug, Default)]
pub(crate) struct Hints {
    targets: BTreeMap<NodeId, Target>,
    /// Total accounted size in bytes.
    bytes: u64,
    bytes_max: u64,
    /// The bytes of the storage keys of all hints.
    name_bytes: usize,
    /// When to next check for deliverable hints; `None` waits for a change in reachability.
    next_check: Option<Mono>,
    /// The progress of the startup scan for stored hints.
    recovery: Option<Recovery>,
    /// Whether the statistics changed since they were last taken.
    has_changed: bool,
}

/// The hints stored for one replica.
#[derive(Debug, Default)]
struct Target {
    /// The hints, by their storage keys.
    hints: BTreeMap<Key, StoredHint>,
    bytes: u64,
    /// Hints delivered since this process started.
    delivered: u64,
    /// The running handoff, if any.
    handoff: Option<OperationId>,
    /// When the next handoff may start.
    retry_at: Mono,
    rate: DeliveryRate,
}

/// Measures the delivery rate in hints per second.
#[derive(Clone, Copy, Debug, Default)]
struct DeliveryRate {
    /// The second of the latest delivery, on the monotonic clock.
    second: u64,
    /// Deliveries in that second; `before` counts the previous one.
    count: u64,
    before: u64,
}

/// The in-memory metadata of one hint.
#[derive(Clone, Copy, Debug)]
struct StoredHint {
    /// The accounted size.
    bytes: u64,
    /// The put that stored the hint. It changes when another write is merged in.
    seq: Seq,
    /// Bitmap of the replicas that have acknowledged the hint; bit 0 is the first replica.
    acked: u16,
}

/// Statistics on the hints stored for another node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HintsHeld {
    /// Number of keys.
    pub hints: u64,
    /// The size of the hints as counted towards the limit, in bytes.
    pub bytes: u64,
    /// Hints delivered since this process started.
    pub delivered: u64,
    /// The current delivery rate in hints per second.
    pub per_s: u64,
}

impl HintsHeld {
    /// Adds the statistics of two shards.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            hints: self.hints + other.hints,
            bytes: self.bytes + other.bytes,
            delivered: self.delivered + other.delivered,
            per_s: self.per_s + other.per_s,
        }
    }
}

impl Hint {
    fn of(item: ReplicaItem) -> Self {
        let ReplicaItem { key: _, object, mut dots, stamp } = item;
        // Include the object's dots: a later write may replace them here before the target sees
        // them.
        dots.extend(object.dots());
        dots.sort_unstable();
        dots.dedup();
        Self { version: VERSION, object, dots, stamps: stamp.into_iter().collect() }
    }

    /// Decodes a stored hint; `None` if it is malformed or has a newer version.
    fn decode(stored: &Object) -> Option<Self> {
        decode_record(stored).filter(|hint: &Self| hint.version == VERSION)
    }

    /// Merges in the hint of a later write to the same key.
    fn and(mut self, later: Self) -> Self {
        self.object = reconcile(&self.object, &later.object);
        let newest: BTreeSet<Dot> = later.dots.into_iter().chain(self.object.dots()).collect();
        for stamp in later.stamps {
            if !self.stamps.contains(&stamp) {
                self.stamps.push(stamp);
            }
        }
        // Anti-entropy sends a request id only to a replica that lacks its dot, so both go.
        let forgotten = self.limit_stamps();
        self.dots.retain(|dot| !newest.contains(dot) && !forgotten.contains(dot));
        // Each write rewrites the whole hint, so it must stay short.
        let excess = self.dots.len().saturating_sub(Bound::HintWrites.count());
        sometimes!("a hint dropped its oldest writes", excess > 0 || !forgotten.is_empty());
        self.dots.drain(..excess);
        self.dots.extend(newest);
        self
    }

    /// Keeps the earliest request ids of coordinators and the latest of clients. Returns the dots
    /// of the clients' requests that were dropped.
    fn limit_stamps(&mut self) -> BTreeSet<Dot> {
        let is_given = |stamp: &mut Stamp| !WriteIdentity::of_stamp(stamp).is_forwarded();
        let given: Vec<Stamp> = self.stamps.extract_if(.., is_given).collect();
        let (dropped, kept) = given.split_at(given.len().saturating_sub(Bound::HintWrites.count()));
        self.stamps.truncate(FORWARDED_IDS_MAX);
        self.stamps.extend_from_slice(kept);
        dropped.iter().map(|stamp| stamp.dot).collect()
    }

    /// The items to send. Each item carries at most one idempotency record, so there is one item
    /// per request, and at least one.
    fn items(self, key: &Key) -> Vec<ReplicaItem> {
        let Self { version: _, object, dots, stamps } = self;
        let item = |stamp| {
            let (key, object, dots) = (key.clone(), object.clone(), dots.clone());
            ReplicaItem { key, object, dots, stamp }
        };
        if stamps.is_empty() {
            vec![item(None)]
        } else {
            stamps.into_iter().map(Some).map(item).collect()
        }
    }
}

/// Encodes a hint as an object with one value. Its actor belongs to no node, so no clock changes.
fn encode_record(hint: &impl Serialize) -> Object {
    let payload = postcard::to_stdvec(hint).expect("a hint in memory can be encoded").into();
    let dot = Dot { actor: Actor(0), seq: 1 };
    let entries = vec![Entry::register(dot, Hlc(0), payload)];
    Object { entries, ..Object::default() }
}

fn decode_record<T: DeserializeOwned>(stored: &Object) -> Option<T> {
    let [entry] = stored.entries.as_slice() else { return None };
    postcard::from_bytes(&entry.payload).ok()
}

/// The storage key of a hint. It has the same token as the written key.
fn name(target: NodeId, key: &Key) -> Key {
    let mut bytes = BytesMut::with_capacity(NAME_BYTES + key.bytes.len());
    bytes.put_slice(&target.0);
    bytes.put_u32_le(key.bucket.0);
    bytes.put_slice(&key.bytes);
    Key::at(key.token, HINT_BUCKET, bytes.freeze())
}

/// Splits a hint's storage key into the target and the written key.
fn parse(name: &Key) -> Option<(NodeId, Key)> {
    let (target, rest) = name.bytes.split_first_chunk::<16>()?;
    let (bucket, _) = rest.split_first_chunk::<4>()?;
    let bucket = BucketId(u32::from_le_bytes(*bucket));
    let key = Key::at(name.token, bucket, name.bytes.slice(NAME_BYTES..));
    (name.bucket == HINT_BUCKET).then_some((NodeId(*target), key))
}

/// The hinted write in a record, or `None` if the record is not a hint. For code that inspects a
/// log.
pub fn hinted(record: &Record) -> Option<ReplicaItem> {
    let (_, key) = parse(&record.key)?;
    let Hint { object, dots, .. } = Hint::decode(&record.object)?;
    Some(ReplicaItem { key, object, dots, stamp: None })
}

/// A hint's accounted size: at least the memory that its key uses.
fn cost(name: &Key, object: &Object) -> u64 {
    let payloads: usize = object.entries.iter().map(Entry::bytes).sum();
    u64::try_from(name.bytes.len() + payloads).unwrap_or(u64::MAX).max(HINT_BYTES_MIN)
}

impl Hints {
    /// An empty set of hints with the given size limit.
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// When the next `Tick` is needed for hints.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.next_check
    }

    /// The hint statistics for each target.
    pub(crate) fn held(&self) -> impl Iterator<Item = (NodeId, HintsHeld)> + '_ {
        self.targets.iter().map(|(&node, target)| {
            let hints = u64::try_from(target.hints.len()).unwrap_or(u64::MAX);
            let Target { bytes, delivered, rate, .. } = *target;
            (node, HintsHeld { hints, bytes, delivered, per_s: rate.per_s() })
        })
    }

    /// The memory of the list of hints, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let count: u64 = self.held().map(|(_, held)| held.hints).sum();
        let entry_bytes = tree_bytes::<(Key, StoredHint)>() + SHARED_BYTES;
        usize::try_from(count).unwrap_or(usize::MAX).saturating_mul(entry_bytes) + self.name_bytes
    }

    /// The hint statistics summed over all targets, if anything has changed since the last call.
    pub(crate) fn take_changed(&mut self) -> Option<HintsHeld> {
        let sum = |sum: HintsHeld, (_, held)| sum.and(held);
        mem::take(&mut self.has_changed).then(|| self.held().fold(HintsHeld::default(), sum))
    }

    /// Registers a hint that was just stored or found at startup.
    fn record_hint(&mut self, target: NodeId, mut name: Key, stored_hint: StoredHint) {
        let held = self.targets.entry(target).or_default();
        // A name that was read from the disk would keep its whole record in memory.
        name.bytes = Bytes::copy_from_slice(&name.bytes);
        let name_bytes = name.bytes.len();
        let before = held.hints.insert(name, stored_hint).map(|it| it.bytes);
        if before.is_none() {
            self.name_bytes += name_bytes;
        }
        let before = before.unwrap_or(0);
        self.has_changed = true;
        held.bytes = held.bytes + stored_hint.bytes - before;
        self.bytes = self.bytes + stored_hint.bytes - before;
    }

    /// Unregisters a hint.
    fn forget(&mut self, target: NodeId, name: &Key) {
        let Some(held) = self.targets.get_mut(&target) else { return };
        if let Some(stored_hint) = held.hints.remove(name) {
            self.has_changed = true;
            self.name_bytes -= name.bytes.len();
            held.bytes -= stored_hint.bytes;
            self.bytes -= stored_hint.bytes;
        }
    }

    /// The metadata of a hint's latest version.
    fn stored_hint(&self, target: NodeId, name: &Key) -> Option<StoredHint> {
        self.targets.get(&target)?.hints.get(name).copied()
    }

    /// Schedules a delivery check for no later than `at`.
    fn schedule(&mut self, at: Mono) {
        self.next_check = Some(self.next_check.map_or(at, |next| next.min(at)));
    }

    /// Schedules a handoff to `target` for no later than `at`.
    fn retry_by(&mut self, target: NodeId, at: Mono) {
        if let Some(target) = self.targets.get_mut(&target) {
            target.retry_at = target.retry_at.min(at);
        }
        self.schedule(at);
    }

    /// Whether no hint is held, and none can still be found in the WAL.
    pub(crate) fn is_empty(&self, cx: &Context<'_>) -> bool {
        self.bytes == 0 && self.recovery.as_ref().is_some_and(|recovery| recovery.is_done(cx))
    }

    /// The ring has changed, so every hint goes to the current holders of its partition.
    pub(crate) fn restart_handoffs(&mut self) {
        let hints = self.targets.values_mut().flat_map(|target| target.hints.values_mut());
        hints.for_each(|stored_hint| stored_hint.acked = 0);
    }

    /// Retries all targets now, because reachability may have changed.
    pub(crate) fn on_view_change(&mut self, now: Mono) {
        for target in self.targets.values_mut() {
            target.retry_at = target.retry_at.min(now);
        }
        self.schedule(now);
    }

    /// Stores a hint, and acknowledges it once it is durable.
    pub(crate) fn on_hint(&mut self, cx: &mut Context<'_>, from: NodeId, message: Message) {
        let Message::Hint { call, partition, left_ms, target, item } = message else {
            unreachable!("the caller matched a Hint")
        };
        let offer = Self::check_offer(cx, partition, target, &item.key);
        if let Err(why) = offer.and_then(|()| self.check_room(cx)) {
            return cx.ack(Seq(0), from, call, Some(why));
        }
        let name = name(target, &item.key);
        let Some((stored, _)) = Self::load(cx, &name) else {
            let message = Message::Hint { call, partition, left_ms, target, item };
            return cx.park(name.token, Waiting::Peer { from, message });
        };
        let (earlier, later) = (Hint::decode(&stored), Hint::of(*item));
        sometimes!("a hint was merged with an earlier one of its key", earlier.is_some());
        let hint = match earlier {
            Some(earlier) => earlier.and(later),
            None => later,
        };
        match self.store(cx, (target, name), partition, encode_record(&hint)) {
            Ok(_) if planted(Bug::HintNotDurable) => cx.ack(Seq(0), from, call, None),
            Ok(seq) => cx.ack(seq, from, call, None),
            Err(why) => cx.ack(Seq(0), from, call, Some(why)),
        }
    }

    /// The record of a hint, and the put that it depends on. A corrupt one counts as empty. `None`
    /// if the caller must park its input.
    fn load(cx: &mut Context<'_>, name: &Key) -> Option<(Object, Seq)> {
        if cx.queues.parked.blocks(name.token) {
            return None;
        }
        match fetch(cx.table, cx.queues, name) {
            (Fetch::Found(stored), stored_at) => Some((stored, stored_at)),
            (Fetch::Corrupt, _) => Some((Object::default(), Seq(0))),
            (Fetch::Waiting, _) => None,
        }
    }

    /// Puts the record of a hint, unless that exceeds the size limit, and schedules its delivery.
    fn store(
        &mut self,
        cx: &mut Context<'_>,
        (target, name): (NodeId, Key),
        partition: PartitionId,
        object: Object,
    ) -> Result<Seq, Nack> {
        let bytes = cost(&name, &object);
        let before = self.stored_hint(target, &name).map_or(0, |stored_hint| stored_hint.bytes);
        if self.bytes - before + bytes > self.bytes_max {
            sometimes!("a hint was refused because there were too many");
            return Err(Nack::HintsFull);
        }
        let record = Record::without_event(name.clone(), partition, object);
        let seq = Partitions::store_hint(cx.table, record);
        self.record_hint(target, name, StoredHint { bytes, seq, acked: 0 });
        self.retry_by(target, cx.now.mono.plus_ms(FIRST_DELIVERY_MS));
        Ok(seq)
    }

    /// Whether a leader's hint may be kept here.
    fn check_offer(
        cx: &Context<'_>,
        id: PartitionId,
        target: NodeId,
        key: &Key,
    ) -> Result<(), Nack> {
        let layout = cx.view.layout().ok_or(Nack::NotOwner)?;
        let partition = key.token.partition(layout.partitions);
        let replica_set = layout.holders(partition);
        let is_holder = |node: Option<NodeId>| node.is_some_and(|node| replica_set.contains(&node));
        // A replica of the key stores a leader's writes as its own data.
        if partition != id || !is_holder(Some(target)) || is_holder(cx.view.me()) {
            return Err(Nack::NotOwner);
        }
        Ok(())
    }

    /// Whether this node accepts hints at the moment.
    fn check_room(&self, cx: &Context<'_>) -> Result<(), Nack> {
        let layout = cx.view.layout().ok_or(Nack::NotOwner)?;
        if cx.view.me().is_some_and(|me| layout.is_leaving(me)) {
            return Err(Nack::Stopping);
        }
        if cx.is(Condition::DiskFull) {
            return Err(Nack::DiskFull);
        }
        if self.memory_bytes() >= cx.memory.hint_bytes() {
            return Err(Nack::HintsFull);
        }
        let is_busy = cx.has_backlog_above(REPLICATED_BYTES_MAX);
        if is_busy || cx.is(Condition::MemoryFull) {
            return Err(Nack::Overloaded);
        }
        Ok(())
    }
}

impl DeliveryRate {
    /// Counts one delivery.
    fn count_one(&mut self, now: Mono) {
        let second = now.0 / 1_000_000;
        if second != self.second {
            let before = if second == self.second + 1 { self.count } else { 0 };
            *self = Self { second, count: 0, before };
        }
        self.count += 1;
    }

    /// The count for the last full second, or for the current one if that is already higher.
    fn per_s(self) -> u64 {
        self.count.max(self.before)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::api::RequestId;

    fn item(payload: &'static str, seq: u64, request: u128) -> ReplicaItem {
        let dot = Dot { actor: Actor(7), seq };
        let entry = Entry::register(dot, Hlc(seq), Bytes::from_static(payload.as_bytes()));
        let object = Object { entries: vec![entry], ctx: [dot].into_iter().collect() };
        let id = RequestId(request);
        let stamp =
            Stamp { id, at_ms: 1, dot, fingerprint: 2, existed: false, in_logged_batch: false };
        let stamp = (request != 0).then_some(stamp);
        ReplicaItem { key: Key::plain("k"), object, dots: vec![dot], stamp }
    }

    #[test]
    fn a_hint_key_decodes_to_its_target_and_key() {
        let key = Key::new(BucketId(3), Bytes::from_static(b"some key"));
        let hint = name(NodeId([5; 16]), &key);
        assert_eq!(hint.token, key.token);
        assert_eq!(parse(&hint), Some((NodeId([5; 16]), key.clone())));
        assert_eq!(parse(&key), None);
    }

    /// Regression test: a second stamp flag once took its own byte, so stored hints looked corrupt.
    #[test]
    fn a_hint_whose_stamps_had_one_flag_is_still_read() {
        let hint = Hint::of(item("v", 1, 8));
        let Stamp { id, at_ms, dot, fingerprint, existed, .. } = hint.stamps[0];
        let old = (1_u8, &hint.object, &hint.dots, vec![(id, at_ms, dot, fingerprint, existed)]);
        let mut stored = encode_record(&hint);
        stored.entries[0].payload = postcard::to_stdvec(&old).unwrap().into();
        assert_eq!(Hint::decode(&stored), Some(hint));
    }

    #[test]
    fn hints_of_one_key_merge_and_keep_their_request_ids() {
        let (older, newer) = (Hint::of(item("old", 1, 8)), Hint::of(item("new", 2, 9)));
        let both = older.and(newer.clone()).and(newer);
        assert_eq!(Hint::decode(&encode_record(&both)), Some(both.clone()));
        let items = both.items(&Key::plain("k"));
        let requests: Vec<u128> =
            items.iter().filter_map(|item| item.stamp).map(|stamp| stamp.id.0).collect();
        assert_eq!(requests, [8, 9]);
        for item in items {
            assert_eq!(item.object.dots().map(|dot| dot.seq).collect::<Vec<_>>(), [2]);
            assert_eq!(item.dots.len(), 2);
        }
    }

    #[test]
    fn a_long_hint_of_an_earlier_release_is_read_whole_and_shrinks_at_the_next_write() {
        let mut old = Hint::of(item("v", 500, 500));
        old.stamps = (1..=500).filter_map(|seq| item("v", seq, seq.into()).stamp).collect();
        old.dots = old.stamps.iter().map(|stamp| stamp.dot).collect();
        assert_eq!(Hint::decode(&encode_record(&old)).as_ref(), Some(&old));
        let new = old.and(Hint::of(item("v", 501, 501)));
        assert!(new.stamps.iter().map(|stamp| stamp.id.0).eq(470..=501));
        assert!(new.dots.iter().map(|dot| dot.seq).eq(470..=501));
    }
}
