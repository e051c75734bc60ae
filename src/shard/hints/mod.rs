//! Hinted handoff: what this node keeps for members of rows that it does not belong to, until they
//! have it.
//!
//! The leader of a write asks a node outside the row to keep it when a member does not acknowledge
//! it (`coordinator/fallback.rs`). A hint is a record of the same log and index, in a bucket that
//! no client can name: its key names the member and the key of the write, its value holds the
//! object as its leader sent it. Hints of one key for one member are merged into one.
//!
//! Invariants: a hint goes only when every member of the row has acknowledged all of it, which says
//! that it is durable there; never for its age, and never to make room. That is more than the
//! member that it is for: where others have lost what the write had replaced, it alone still knows,
//! and no clock would show that they differ. A node that keeps
//! hints mints nothing for them and claims nothing: a context travels as its leader filled it. So
//! a hint may be forgotten, doubled or delivered late without harm to causality.
//! Source: `DeCandia` et al., "Dynamo", SOSP 2007, 4.6.

mod handoff;
mod recovery;

use std::collections::BTreeMap;
use std::mem;

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};

use super::dedup::requests::Named;
use super::dispatch::operations::OperationId;
use super::dispatch::parked::Waiting;
use super::message::{CallId, Message, Nack, ReplicaItem};
use super::partition::owned::Partitions;
use super::replica::REPLICATED_BYTES_MAX;
use super::table::{Record, Stamp};
use super::{Lookup, Seq, Shard, StepContext, Table};
use crate::api::Cause;
use crate::causality::{Actor, Dot, Dots, Entry, NodeId, Object, merge};
use crate::hash::{BucketId, Key, PartitionId};
use crate::limits::{HINT_BYTES_DEFAULT, HINT_BYTES_LEAST};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::time::{Hlc, Mono};
pub(super) use handoff::Handoff;
use recovery::Recall;

/// The bucket of hints. No client can name it, and nothing of it leaves its node as it is.
pub const HINT_BUCKET: BucketId = BucketId(u32::MAX - 2);

/// What hints may count on a node, in bytes; [`HINT_BYTES_DEFAULT`] by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HintBytes(pub u64);

impl Default for HintBytes {
    fn default() -> Self {
        Self(HINT_BYTES_DEFAULT)
    }
}

/// The version of the value of a hint.
const VERSION: u8 = 1;
/// Ids that a hint tells at most of writes that were passed on, each in a message of its own. The
/// first ones matter: once a member is known to be away, it is not asked to lead any more.
const PASSED_ON_MAX: usize = 16;
/// Bytes of the name of a hint before the key: the member and the bucket.
const NAME_BYTES: usize = 20;
/// How long a hint is kept at least, in milliseconds: a member that was only slow is likely to have
/// it by then, and takes it for a repetition.
const YOUNG_MS: u64 = 1_000;
/// Time until a member is tried again that did not take all, in milliseconds.
const AGAIN_MS: u64 = 2_000;

/// What a member of a row is still to be given of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Hint {
    version: u8,
    /// The object, as filled by the leaders of the writes.
    object: Object,
    /// Events that whoever merges this has heard of.
    dots: Vec<Dot>,
    /// The requests that these carry out, where their clients gave them ids.
    stamps: Vec<Stamp>,
}

/// The hints of one shard.
#[derive(Debug)]
pub(super) struct Hints {
    targets: BTreeMap<NodeId, Target>,
    /// What all of them count, in bytes.
    bytes: u64,
    bytes_max: u64,
    /// When it is looked next whether a member can be given its hints; `None` = when somebody can
    /// be reached who could not.
    next_look: Option<Mono>,
    /// What the log held at the start and was not looked at yet.
    recall: Option<Recall>,
    /// Whether anything came or went since somebody looked.
    has_news: bool,
}

/// What is kept for one member.
#[derive(Debug, Default)]
struct Target {
    /// By their keys in the table.
    hints: BTreeMap<Key, Kept>,
    bytes: u64,
    /// Hints that it has taken, since the start.
    delivered: u64,
    /// Who gives them to it now.
    handoff: Option<OperationId>,
    /// When it may be tried again.
    again: Mono,
    pace: RateLimit,
}

/// How many hints a member takes in a second.
#[derive(Clone, Copy, Debug, Default)]
struct RateLimit {
    /// The second of the last one, since the start.
    second: u64,
    /// Hints taken in it, and in the one before.
    count: u64,
    before: u64,
}

/// One hint.
#[derive(Clone, Copy, Debug)]
struct Kept {
    /// What it counts.
    bytes: u64,
    /// The put that stored it: tells it from what it was before another write was merged into it.
    seq: Seq,
    /// Members of the row that have it, one bit each: the first has the lowest.
    told: u8,
}

/// What a node keeps for another one, for people.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HintsHeld {
    /// Number of keys.
    pub hints: u64,
    /// What they count towards the bound, in bytes.
    pub bytes: u64,
    /// Hints that the node has taken since this process started.
    pub delivered: u64,
    /// Hints that it takes in a second now.
    pub per_s: u64,
}

impl HintsHeld {
    /// What two shards keep together.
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
        // Also those that another write replaces here, before the member has heard of them.
        dots.extend(object.dots());
        Self { version: VERSION, object, dots, stamps: stamp.into_iter().collect() }
    }

    /// The hint in the record of a table; `None` = it is none, or of a later version.
    fn decode(stored: &Object) -> Option<Self> {
        let [entry] = stored.entries.as_slice() else { return None };
        postcard::from_bytes(&entry.payload).ok().filter(|hint: &Self| hint.version == VERSION)
    }

    /// What the table stores. It is one value of an actor that nobody has, so no clock gains by it.
    fn encode(&self) -> Object {
        let payload = postcard::to_stdvec(self).expect("a hint in memory can be encoded").into();
        let dot = Dot { actor: Actor(0), seq: 1 };
        let entries = vec![Entry::register(dot, Hlc(0), payload)];
        Object { entries, ..Object::default() }
    }

    /// The same with what another write of the key has brought.
    fn and(mut self, later: Self) -> Self {
        self.object = merge(&self.object, &later.object);
        self.dots.extend(later.dots);
        self.dots.sort_unstable();
        self.dots.dedup();
        for stamp in later.stamps {
            let is_passed_on = |stamp: &&Stamp| Named::of_stamp(stamp).is_passed_on();
            let is_too_much = is_passed_on(&&stamp)
                && self.stamps.iter().filter(is_passed_on).count() >= PASSED_ON_MAX;
            if !is_too_much && !self.stamps.contains(&stamp) {
                self.stamps.push(stamp);
            }
        }
        self
    }

    /// What the member is sent. An item tells of one request, so there are as many as requests, and
    /// at least one.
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

/// The key under which the hint of a write is stored: at the token of the key itself.
fn name(target: NodeId, key: &Key) -> Key {
    let mut bytes = BytesMut::with_capacity(NAME_BYTES + key.bytes.len());
    bytes.put_slice(&target.0);
    bytes.put_u32_le(key.bucket.0);
    bytes.put_slice(&key.bytes);
    Key::at(key.token, HINT_BUCKET, bytes.freeze())
}

/// The member that a hint is for, and the key of the write.
fn parse(name: &Key) -> Option<(NodeId, Key)> {
    let (target, rest) = name.bytes.split_first_chunk::<16>()?;
    let (bucket, _) = rest.split_first_chunk::<4>()?;
    let bucket = BucketId(u32::from_le_bytes(*bucket));
    let key = Key::at(name.token, bucket, name.bytes.slice(NAME_BYTES..));
    (name.bucket == HINT_BUCKET).then_some((NodeId(*target), key))
}

/// What a record keeps for another node; `None` = it is no hint. For those who look at a log from
/// outside.
pub fn hinted(record: &Record) -> Option<ReplicaItem> {
    let (_, key) = parse(&record.key)?;
    let Hint { object, dots, .. } = Hint::decode(&record.object)?;
    Some(ReplicaItem { key, object, dots, stamp: None })
}

/// What a hint counts towards the bound: at least what its name takes in memory.
fn cost(name: &Key, object: &Object) -> u64 {
    let payloads: usize = object.entries.iter().map(|entry| entry.payload.len()).sum();
    u64::try_from(name.bytes.len() + payloads).unwrap_or(u64::MAX).max(HINT_BYTES_LEAST)
}

impl Hints {
    /// None yet; they may count so many bytes.
    pub(super) fn new(bytes_max: u64) -> Self {
        let targets = BTreeMap::new();
        Self { targets, bytes: 0, bytes_max, next_look: None, recall: None, has_news: false }
    }

    /// When a `Tick` is due for them.
    pub(super) fn deadline(&self) -> Option<Mono> {
        self.next_look
    }

    /// What is kept for each node, and what was given to it.
    fn held(&self) -> impl Iterator<Item = (NodeId, HintsHeld)> + '_ {
        self.targets.iter().map(|(&node, target)| {
            let hints = u64::try_from(target.hints.len()).unwrap_or(u64::MAX);
            (
                node,
                HintsHeld {
                    hints,
                    bytes: target.bytes,
                    delivered: target.delivered,
                    per_s: target.pace.per_s(),
                },
            )
        })
    }

    /// The sum, if anything has changed since the last call.
    fn take_news(&mut self) -> Option<HintsHeld> {
        let sum = |sum: HintsHeld, (_, held)| sum.and(held);
        mem::take(&mut self.has_news).then(|| self.held().fold(HintsHeld::default(), sum))
    }

    /// A hint is stored, or is there since before the start.
    fn note(&mut self, target: NodeId, name: Key, kept: Kept) {
        let held = self.targets.entry(target).or_default();
        let before = held.hints.insert(name, kept).map_or(0, |before| before.bytes);
        self.has_news = true;
        held.bytes = held.bytes + kept.bytes - before;
        self.bytes = self.bytes + kept.bytes - before;
    }

    /// A hint is not there any more.
    fn forget(&mut self, target: NodeId, name: &Key) {
        let Some(held) = self.targets.get_mut(&target) else { return };
        if let Some(kept) = held.hints.remove(name) {
            self.has_news = true;
            held.bytes -= kept.bytes;
            self.bytes -= kept.bytes;
        }
    }

    /// What was stored of a hint last.
    fn kept(&self, target: NodeId, name: &Key) -> Option<Kept> {
        self.targets.get(&target)?.hints.get(name).copied()
    }

    /// Looks at the members at this time, or earlier.
    fn look_at(&mut self, at: Mono) {
        self.next_look = Some(self.next_look.map_or(at, |next| next.min(at)));
    }

    /// There is something new for a member at this time, or earlier.
    fn try_again(&mut self, target: NodeId, at: Mono) {
        if let Some(target) = self.targets.get_mut(&target) {
            target.again = target.again.min(at);
        }
        self.look_at(at);
    }

    /// Other nodes can be reached now than before.
    pub(super) fn on_reach(&mut self, now: Mono) {
        for target in self.targets.values_mut() {
            target.again = target.again.min(now);
        }
        self.look_at(now);
    }
}

impl RateLimit {
    /// The member has taken one more.
    fn note(&mut self, now: Mono) {
        let second = now.0 / 1_000_000;
        if second != self.second {
            let before = if second == self.second + 1 { self.count } else { 0 };
            *self = Self { second, count: 0, before };
        }
        self.count += 1;
    }

    /// That of the last whole second, or of this one where it is higher already.
    fn per_s(self) -> u64 {
        self.count.max(self.before)
    }
}

/// A write that another node is asked to keep for a member of its row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Offer {
    pub(super) call: CallId,
    pub(super) partition: PartitionId,
    pub(super) left_ms: u32,
    pub(super) target: NodeId,
    pub(super) item: Box<ReplicaItem>,
}

impl Shard {
    /// What it keeps for each other node.
    pub fn hints(&self) -> impl Iterator<Item = (NodeId, HintsHeld)> + '_ {
        self.hints.held()
    }

    /// What it keeps for all of them, if that has changed since the last call.
    pub fn take_hint_news(&mut self) -> Option<HintsHeld> {
        self.hints.take_news()
    }

    /// Keeps a write for a member of its row, and acknowledges it when that is durable here.
    pub(super) fn on_hint<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        from: NodeId,
        offer: Offer,
    ) {
        let call = offer.call;
        if let Err(why) = self.may_keep(step, &offer) {
            let refusal = Some(why);
            return self.send(step, Seq(0), from, Message::ReplicateAck { call, refusal });
        }
        let (token, name) = (offer.item.key.token, name(offer.target, &offer.item.key));
        let lookup =
            if self.queues.parked.blocks(token) { Lookup::Cold } else { step.table.get(&name).0 };
        let earlier = match lookup {
            Lookup::Found(stored) => Hint::decode(&stored),
            Lookup::Absent | Lookup::Unknown => None,
            Lookup::Cold => {
                if !self.queues.parked.blocks(token) {
                    self.queues.parked.await_record(token);
                }
                let Offer { call, partition, left_ms, target, item } = offer;
                let message = Message::Hint { call, partition, left_ms, target, item };
                return self.park(step, token, Waiting::Peer { from, message });
            }
        };
        let later = Hint::of(*offer.item);
        sometimes!("a hint was merged with an earlier one of its key", earlier.is_some());
        let hint = match earlier {
            Some(earlier) => earlier.and(later),
            None => later,
        };
        let object = hint.encode();
        let bytes = cost(&name, &object);
        let before = self.hints.kept(offer.target, &name).map_or(0, |kept| kept.bytes);
        if self.hints.bytes - before + bytes > self.hints.bytes_max {
            sometimes!("a hint was refused because there were too many");
            let refusal = Some(Nack::HintsFull);
            return self.send(step, Seq(0), from, Message::ReplicateAck { call, refusal });
        }
        let seq = Partitions::store_hint(step.table, record(&name, offer.partition, object));
        self.hints.note(offer.target, name, Kept { bytes, seq, told: 0 });
        self.hints.try_again(offer.target, step.now.mono.plus_ms(YOUNG_MS));
        let depends_on = if planted(Bug::HintNotDurable) { Seq(0) } else { seq };
        self.send(step, depends_on, from, Message::ReplicateAck { call, refusal: None });
    }

    /// Whether a hint may be kept here.
    fn may_keep<T: Table>(&self, step: &StepContext<'_, T>, offer: &Offer) -> Result<(), Nack> {
        let layout = self.layout().ok_or(Nack::NotOwner)?;
        let partition = offer.item.key.token.partition(layout.partitions);
        let replica_set = self.replica_set(partition).ok_or(Nack::NotOwner)?;
        let is_in_row = |node: Option<NodeId>| node.is_some_and(|node| replica_set.contains(&node));
        // A member of the row keeps what it is sent as its own.
        if partition != offer.partition || !is_in_row(Some(offer.target)) || is_in_row(self.me()) {
            return Err(Nack::NotOwner);
        }
        if step.table.is_full() {
            return Err(Nack::DiskFull);
        }
        let is_busy = step.table.undurable_bytes() > REPLICATED_BYTES_MAX;
        if is_busy || step.table.is_out_of_memory() {
            return Err(Nack::Overloaded);
        }
        Ok(())
    }
}

/// The record that stores a hint, or with a void object takes it away. No clock gains by it.
fn record(name: &Key, partition: PartitionId, object: Object) -> Record {
    let (dots, removed) = (Dots::new(), Dots::new());
    Record {
        key: name.clone(),
        partition,
        object,
        dots,
        removed,
        stamp: None,
        cause: Cause::Unsaid,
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
        let stamp = Stamp { id, at_ms: 1, dot, print: 2, existed: false, owed: false };
        let stamp = (request != 0).then_some(stamp);
        ReplicaItem { key: Key::plain("k"), object, dots: vec![dot], stamp }
    }

    #[test]
    fn the_name_of_a_hint_leads_back_to_member_and_key() {
        let key = Key::new(BucketId(3), Bytes::from_static(b"some key"));
        let hint = name(NodeId([5; 16]), &key);
        assert_eq!(hint.token, key.token);
        assert_eq!(parse(&hint), Some((NodeId([5; 16]), key.clone())));
        assert_eq!(parse(&key), None);
    }

    /// Stamps got a second flag in a byte of its own, and hints on a disk passed for damaged ones.
    #[test]
    fn a_hint_whose_stamps_had_one_flag_is_still_read() {
        let hint = Hint::of(item("v", 1, 8));
        let Stamp { id, at_ms, dot, print, existed, .. } = hint.stamps[0];
        let old = (1_u8, &hint.object, &hint.dots, vec![(id, at_ms, dot, print, existed)]);
        let mut stored = hint.encode();
        stored.entries[0].payload = postcard::to_stdvec(&old).unwrap().into();
        assert_eq!(Hint::decode(&stored), Some(hint));
    }

    #[test]
    fn hints_of_one_key_become_one_and_every_request_is_told_of() {
        let (older, newer) = (Hint::of(item("old", 1, 8)), Hint::of(item("new", 2, 9)));
        let both = older.and(newer.clone()).and(newer);
        assert_eq!(Hint::decode(&both.encode()), Some(both.clone()));
        let items = both.items(&Key::plain("k"));
        let requests: Vec<u128> =
            items.iter().filter_map(|item| item.stamp).map(|stamp| stamp.id.0).collect();
        assert_eq!(requests, [8, 9]);
        for item in items {
            assert_eq!(item.object.dots().map(|dot| dot.seq).collect::<Vec<_>>(), [2]);
            assert_eq!(item.dots.len(), 2);
        }
    }
}
