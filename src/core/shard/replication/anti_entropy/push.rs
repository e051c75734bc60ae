//! Anti-entropy push: sends a peer the keys changed by the events that it lacks, through a window.
//!
//! Keys are batched, because a small value costs less than its message overhead. If the peer
//! refuses a batch because of one of its own records, or times out on it, the keys are resent one
//! by one. A peer in another site passes what it is sent on to the other holders there.

use std::collections::{BTreeMap, VecDeque};
use std::mem;

use super::{AntiEntropy, Pair};
use crate::api::Cause;
use crate::api::convergent::chunks::CHUNK_BUCKET;
use crate::causality::Dot;
use crate::limits::WRITE_TIMEOUT_MS;
use crate::ordering::OrderBy;
use crate::planted::{Bug, planted};
use crate::seq::Seq;
use crate::shard::calls::loader::fetch_batch;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId, Waiting};
use crate::shard::protocol::{Message, Nack, Payload, ReadAnswer, Relay, ReplicaItem, bytes_of};
use crate::shard::replica::partition::dot_log::Change;
use crate::shard::replication::serve::Local;
use crate::shard::replication::{relay, serve};
use crate::time::Mono;

/// Maximum messages in flight.
const WINDOW: usize = 8;
/// The window of a push to another site: up to 4 MiB for each round trip.
const REMOTE_WINDOW: usize = 64;
/// Maximum keys per message.
pub(super) const KEYS_MAX: usize = 32;
/// A message is full once it reaches this many bytes.
const BYTES_MAX: usize = 64 * 1024;
/// Wire overhead of a message, an item, a sibling and a dot, excluding keys and values.
pub(crate) const MESSAGE_BYTES: usize = 33;
/// A push to one replica of one partition.
#[derive(Debug, Default)]
pub(crate) struct PushOp {
    id: OperationId,
    pair: Pair,
    left: VecDeque<Change>,
    /// Changes that must be sent in a message of their own.
    alone: VecDeque<Change>,
    /// Local reads in flight, by request index.
    reading: BTreeMap<usize, Change>,
    /// How many of the first changes of `left` were in the last batch of disk reads.
    loaded: usize,
    /// The local read that waits for that batch.
    loading: Option<usize>,
    ready: Draft,
    /// Unacknowledged messages, by request index.
    sent: BTreeMap<usize, Vec<Change>>,
    last_index: u16,
    /// Whether the peer has accepted everything so far.
    has_all: bool,
    /// The inactivity deadline.
    deadline: Mono,
    /// When the rate limit allows the next message.
    next: Option<Mono>,
}

/// The message being assembled.
#[derive(Debug, Default)]
struct Draft {
    /// Maximum number of keys.
    keys_max: usize,
    items: Vec<ReplicaItem>,
    /// The changes that `items` deliver.
    changes: Vec<Change>,
    bytes: usize,
    depends_on: Seq,
}

impl Draft {
    fn is_full(&self) -> bool {
        self.items.len() >= self.keys_max || self.bytes >= BYTES_MAX
    }
}

impl Operation for PushOp {
    type Owner = AntiEntropy;

    fn wake(&self) -> Mono {
        self.next.map_or(self.deadline, |next| next.min(self.deadline))
    }

    fn step(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        anti_entropy: &mut AntiEntropy,
        event: Event,
    ) -> Next<Self> {
        match event {
            // A local read that had to wait for the disk or for a lock.
            Event::Answer(by, Message::ReadReply { answer, .. }) if cx.view.is_me(by.from) => {
                let Some(change) = self.reading.remove(&by.request_index) else {
                    return Some(self);
                };
                self.pack(change, answer, Seq(0));
                self.extend_deadline(cx.now.mono);
            }
            Event::Answer(by, Message::ReplicateAck { refusal, .. }) if by.from == self.pair.1 => {
                let Some(changes) = self.sent.remove(&by.request_index) else { return Some(self) };
                self.on_ack(cx, changes, refusal);
            }
            Event::Timer if cx.now.mono >= self.deadline => self.give_up(),
            Event::ViewChange if !cx.view.reaches(self.pair.1) => self.give_up(),
            Event::Timer | Event::ViewChange => {}
            Event::Answer(..) | Event::RingChange => return Some(self),
        }
        self.advance(cx, anti_entropy)
    }
}

impl PushOp {
    pub(super) fn begin(
        cx: &mut Context<'_>,
        anti_entropy: &mut AntiEntropy,
        pair: Pair,
        mut changes: Vec<Change>,
    ) {
        // A member that is shown before its head has arrived would outlast a DEL.
        changes.order_by_key(|change| change.key.bucket == CHUNK_BUCKET);
        let id = cx.operations.open();
        let mut push = Self { id, pair, left: changes.into(), has_all: true, ..Self::default() };
        push.extend_deadline(cx.now.mono);
        cx.start(id, Box::new(push), |push, cx| push.advance(cx, anti_entropy));
    }

    /// Handles the peer's acknowledgement or refusal.
    fn on_ack(&mut self, cx: &mut Context<'_>, changes: Vec<Change>, refusal: Option<Nack>) {
        match refusal {
            None => {}
            // The peer's record of one of these keys is corrupt, or it cannot hold all their
            // records in memory at once.
            Some(Nack::CorruptRecord | Nack::Expired) if changes.len() > 1 => {
                self.alone.extend(changes);
            }
            Some(Nack::CorruptRecord | Nack::Expired) => self.has_all = false,
            // The peer cannot accept writes now, so abandon the rest too.
            Some(_) => {
                cx.latency.avoid(self.pair.1, cx.now.mono);
                cx.latency.last_full = (refusal == Some(Nack::DiskFull)).then_some(self.pair.1);
                self.has_all = false;
                self.left.clear();
                self.alone.clear();
            }
        }
        self.extend_deadline(cx.now.mono);
    }

    fn give_up(&mut self) {
        self.has_all = false;
        self.left.clear();
        self.alone.clear();
        self.reading.clear();
        self.ready = Draft::default();
        self.sent.clear();
    }

    fn extend_deadline(&mut self, now: Mono) {
        self.deadline = now.plus_ms(2 * u64::from(WRITE_TIMEOUT_MS));
    }

    fn advance(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        anti_entropy: &mut AntiEntropy,
    ) -> Next<Self> {
        self.next = None;
        let window = if cx.view.is_near(self.pair.1) { WINDOW } else { REMOTE_WINDOW };
        while self.sent.len() < window {
            self.read_more(cx);
            if self.ready.items.is_empty() || !self.ready.is_full() && !self.reading.is_empty() {
                break;
            }
            self.next = cx.repairs.rate_limit.wait_to_push(cx.now.mono);
            if self.next.is_some() {
                if self.sent.is_empty() && self.reading.is_empty() {
                    // Only the rate limit is holding this push back, so do not time out.
                    self.extend_deadline(cx.now.mono);
                }
                return Some(self);
            }
            self.send(cx);
        }
        let is_done = self.left.is_empty() && self.alone.is_empty() && self.ready.items.is_empty();
        if is_done && self.reading.is_empty() && self.sent.is_empty() {
            anti_entropy.on_push_finished(cx, self.pair, self.has_all);
            return None;
        }
        Some(self)
    }

    /// Reads the keys for the next message.
    fn read_more(&mut self, cx: &mut Context<'_>) {
        if self.ready.items.is_empty() && self.reading.is_empty() {
            self.ready.keys_max = if self.alone.is_empty() { KEYS_MAX } else { 1 };
        }
        while !self.ready.is_full()
            && self.ready.items.len() + self.reading.len() < self.ready.keys_max
        {
            if self.ready.keys_max > 1 && !self.load_next(cx) {
                return;
            }
            let from = if self.ready.keys_max == 1 { &mut self.alone } else { &mut self.left };
            let Some(change) = from.pop_front() else { return };
            self.read(cx, change);
        }
    }

    /// Loads the records of `left` in batches. Returns whether the next one may be read now.
    fn load_next(&mut self, cx: &mut Context<'_>) -> bool {
        if self.loading.is_some_and(|index| self.reading.contains_key(&index)) {
            return false;
        }
        if self.loaded > 0 {
            self.loaded -= 1;
            return true;
        }
        let room = KEYS_MAX - self.ready.items.len() - self.reading.len();
        let tokens: Vec<_> = self.left.iter().take(room).map(|change| change.key.token).collect();
        self.loaded = tokens.len().saturating_sub(1);
        let Some(token) = fetch_batch(cx.table, cx.queues, &tokens) else { return true };
        let first = self.left.pop_front().expect("the batch has a key");
        let from = cx.view.me().expect("a shard that has work to do knows its node");
        let message = self.read_request(cx, first);
        self.loading = Some(self.last_index.into());
        cx.park(token, Waiting::Peer { from, message });
        false
    }

    /// Reads a key's current object, which reflects at least the events that the peer lacks.
    fn read(&mut self, cx: &mut Context<'_>, change: Change) {
        let (partition, _) = self.pair;
        let local = if serve::must_await_acceptance(cx, partition, change.key.token) {
            Local::Blocked
        } else {
            serve::read_local(cx, partition, &change.key, u32::MAX, true)
        };
        match local {
            Local::Answer(answer, depends_on) => self.pack(change, answer, depends_on),
            Local::Blocked => {
                let message = self.read_request(cx, change);
                cx.send_local(Seq(0), message);
            }
        }
    }

    /// A read that this shard answers itself once the key is available.
    fn read_request(&mut self, cx: &Context<'_>, change: Change) -> Message {
        let (request_index, key) = (self.next_index(), change.key.clone());
        self.reading.insert(request_index, change);
        let call = cx.operations.call(self.id, request_index);
        Message::read_object(call, self.pair.0, key, WRITE_TIMEOUT_MS)
    }

    fn next_index(&mut self) -> usize {
        self.last_index = self.last_index.wrapping_add(1);
        usize::from(self.last_index)
    }

    /// Adds a key to the next message.
    fn pack(&mut self, change: Change, answer: ReadAnswer, depends_on: Seq) {
        let ReadAnswer::Object(object) = answer else {
            // This replica cannot read the key; another replica will send it.
            self.has_all = false;
            return;
        };
        if planted(Bug::DeletesNotSent) && object.entries.is_empty() {
            return;
        }
        if self.ready.items.iter().any(|item| item.key == change.key) {
            // A message must not contain a key twice.
            return self.alone.push_back(change);
        }
        // Dots that the object itself carries need not be listed separately.
        let is_shown = |dot: &Dot| object.dots().any(|shown| shown == *dot);
        let dots = change.dots.iter().copied().filter(|dot| !is_shown(dot)).collect();
        let item = ReplicaItem { key: change.key.clone(), object, dots, stamp: change.stamp };
        self.ready.bytes += bytes_of(&item);
        self.ready.items.push(item);
        self.ready.changes.push(change);
        self.ready.depends_on = self.ready.depends_on.max(depends_on);
    }

    fn send(&mut self, cx: &mut Context<'_>) {
        let Draft { items, changes, bytes, depends_on, .. } = mem::take(&mut self.ready);
        cx.counters.synced += u64::try_from(items.len()).expect("a message holds few keys");
        cx.repairs.rate_limit.spend_on_push(cx.now.mono, MESSAGE_BYTES + bytes);
        let request_index = self.next_index();
        self.sent.insert(request_index, changes);
        let (partition, to) = self.pair;
        let call = cx.operations.call(self.id, request_index);
        if !cx.view.is_near(to) {
            let payload = Payload::Items(items, Cause::Sync);
            let mut relay = Relay::new(partition, WRITE_TIMEOUT_MS, payload);
            relay.await_ack(to, call);
            return relay::send(relay, cx, depends_on, to);
        }
        let message = Message::merge(call, partition, WRITE_TIMEOUT_MS, items, Cause::Sync);
        cx.send(depends_on, to, message);
    }
}
