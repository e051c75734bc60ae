//! Plain writes that wait while too many puts are not durable yet.
//!
//! They wait before the shard has looked at them, so the wait is like a delay in the network.
//! Reads, acknowledgements, consensus messages and the steps of a started batch pass them. The disk
//! depends on nothing that waits here, which rules out a deadlock.
//!
//! Waiting clients keep their place in the admission window, and a long queue pauses the peer
//! links. A disk that is slow or hung pauses no link. The queue then reaches its bound, and further
//! writes go on to their handlers, which refuse them.
//!
//! On a single node the oldest write goes on instead. A pipeline there has several SETs of one key
//! in flight, and none may overtake another.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::deadline::Deadline;
use crate::api::{ConvergentWrite, Op, Request};
use crate::causality::NodeId;
use crate::limits::{BACKPRESSURE_MS_MAX, DISK_QUEUE_BYTES_MAX, UNDURABLE_BYTES_MAX};
use crate::shard::calls::Context;
use crate::shard::protocol::{Message, Payload, Ticket, bytes_of};
use crate::shard::replica::Condition;
use crate::time::Mono;

/// Writes wait above this many undurable bytes. The rest is left for the consensus logs.
const UNDURABLE_BYTES: usize = UNDURABLE_BYTES_MAX / 4 * 3;
/// This queue takes at most 1/`MEMORY_SHARE` of the shard's budget.
const MEMORY_SHARE: usize = 4;
/// The queue may take this many bytes, however small that budget is.
const BYTES_MIN: usize = 1024 * 1024;
/// Links pause once 1/`PAUSE_SHARE` of the queue is used.
const PAUSE_SHARE: usize = 4;
/// The memory of a waiting write without its keys and values.
const ENTRY_BYTES: usize = 512;
/// A write stops waiting with 1/`RUN_SHARE` of its time left, since it would start too late.
const RUN_SHARE: u32 = 8;
/// How often waiting writes look whether the disk has stalled, in milliseconds.
const CHECK_MS: u64 = 25;

#[derive(Debug)]
pub(super) enum Write {
    Client(Ticket, Box<Request>),
    Peer(NodeId, Message),
}

#[derive(Debug)]
struct Entry {
    write: Write,
    cost: Cost,
    since: Mono,
    gives_up: Mono,
}

/// What a write needs in order to wait.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cost {
    bytes: usize,
    left_ms: u32,
    /// Whether another node can do the work instead.
    is_movable: bool,
}

#[derive(Debug, Default)]
pub(crate) struct DiskQueue {
    /// By the order of arrival.
    entries: BTreeMap<u64, Entry>,
    timeouts: BTreeSet<(Mono, u64)>,
    movable: BTreeSet<u64>,
    arrivals: u64,
    bytes: usize,
    timer: Option<Mono>,
}

/// Whether the disk can take another write now.
#[inline]
pub(super) fn has_room(cx: &Context<'_>) -> bool {
    let bytes = cx.table.undurable_bytes();
    bytes <= BYTES_MIN || bytes <= UNDURABLE_BYTES.min(cx.memory.undurable_bytes())
}

fn capacity(memory_bytes: usize) -> usize {
    (memory_bytes / MEMORY_SHARE).clamp(BYTES_MIN, DISK_QUEUE_BYTES_MAX)
}

/// Whether the disk hangs, and there are other nodes to lead writes.
fn leaves_to_others(cx: &Context<'_>) -> bool {
    cx.is(Condition::Stalled) && cx.view.layout().is_some_and(|layout| layout.roles.len() > 1)
}

fn is_alone(cx: &Context<'_>) -> bool {
    cx.view.layout().is_some_and(|layout| layout.roles.len() == 1)
}

impl Cost {
    fn of_request(request: &Request) -> Option<Self> {
        let Request { op, left_ms, .. } = request;
        let is_plain =
            matches!(op, Op::Put { .. } | Op::Delete { .. } | Op::Expire { .. } | Op::Batch { .. })
                || ConvergentWrite::of(op).is_some();
        is_plain.then(|| Self { bytes: op.bytes(), left_ms: *left_ms, is_movable: true })
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the other messages are no plain writes")]
    fn of_message(message: &Message) -> Option<Self> {
        let message = message.unfenced().1;
        let (bytes, left_ms) = match message {
            Message::Forward { request, .. } => return Self::of_request(request),
            Message::Replicate { items, left_ms, .. } => {
                (items.iter().map(bytes_of).sum(), *left_ms)
            }
            Message::ReplicateBatch { items, left_ms, .. } => {
                (items.iter().map(|(_, item)| bytes_of(item)).sum(), *left_ms)
            }
            Message::Hint { item, left_ms, .. } => (bytes_of(item), *left_ms),
            Message::Relay(relay) => {
                let bytes = match &relay.payload {
                    Payload::Items(items, _) => items.iter().map(bytes_of).sum(),
                    Payload::Batch(items) => items.iter().map(|(_, item)| bytes_of(item)).sum(),
                };
                (bytes, relay.left_ms)
            }
            _ => return None,
        };
        let is_movable = matches!(message, Message::Hint { .. } | Message::Relay(_));
        Some(Self { bytes, left_ms, is_movable })
    }
}

impl DiskQueue {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Whether further writes go on to their handlers. On a single node, the oldest one does.
    pub(super) fn is_full(&self, cx: &Context<'_>) -> bool {
        self.bytes >= capacity(cx.memory.0) && !is_alone(cx)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// The cost of a request, if it has to wait.
    #[inline]
    pub(super) fn delays_request(&self, cx: &Context<'_>, request: &Request) -> Option<Cost> {
        if matches!(request.op, Op::Get { .. }) || self.is_empty() && has_room(cx) {
            return None;
        }
        Cost::of_request(request).filter(|_| !self.is_full(cx))
    }

    /// The cost of a message, if it has to wait.
    #[inline]
    pub(super) fn delays_message(&self, cx: &Context<'_>, message: &Message) -> Option<Cost> {
        if self.is_empty() && has_room(cx) {
            return None;
        }
        Cost::of_message(message).filter(|_| !self.is_full(cx))
    }

    #[cold]
    pub(super) fn push(&mut self, now: Mono, write: Write, cost: Cost) {
        let gives_up = now.plus_ms(u64::from(cost.left_ms - cost.left_ms / RUN_SHARE));
        self.arrivals += 1;
        self.bytes += ENTRY_BYTES + cost.bytes;
        self.timeouts.insert((gives_up, self.arrivals));
        self.movable.extend(cost.is_movable.then_some(self.arrivals));
        self.entries.insert(self.arrivals, Entry { write, cost, since: now, gives_up });
    }

    /// Returns the next write that may run, with its remaining timeout. Call it after every step
    /// in which a write waits, until it returns `None`.
    pub(super) fn pop(&mut self, cx: &Context<'_>) -> Option<Write> {
        let now = cx.now.mono;
        self.timer = self.timeouts.first().map(|&(at, _)| at.min(now.plus_ms(CHECK_MS)));
        let &(gives_up, most_urgent) = self.timeouts.first()?;
        let number = if gives_up <= now {
            most_urgent
        } else if has_room(cx) || is_alone(cx) && self.overflows(cx.memory.0) {
            *self.entries.first_key_value()?.0
        } else {
            *self.movable.first().filter(|_| leaves_to_others(cx))?
        };
        let Entry { mut write, cost, since, gives_up } = self.entries.remove(&number)?;
        self.timeouts.remove(&(gives_up, number));
        self.movable.remove(&number);
        self.bytes -= ENTRY_BYTES + cost.bytes;
        // A late copy of a write is still worth merging. Any other is refused as timed out.
        let is_refused = cost.is_movable && gives_up <= now;
        let left_ms =
            if is_refused { 0 } else { Deadline::after(since, cost.left_ms).left_ms(now) };
        match &mut write {
            Write::Client(_, request) => request.left_ms = left_ms,
            Write::Peer(_, Message::Fenced { message, .. }) => message.set_left_ms(left_ms),
            Write::Peer(_, message) => message.set_left_ms(left_ms),
        }
        Some(write)
    }

    /// Whether the queue would be full even without its oldest write.
    fn overflows(&self, memory_bytes: usize) -> bool {
        self.entries.first_key_value().is_some_and(|(_, oldest)| {
            self.bytes - ENTRY_BYTES - oldest.cost.bytes >= capacity(memory_bytes)
        })
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.timer
    }

    /// Until when the peer links should not be read, unless the queue shrinks before.
    pub(super) fn pauses_links_until(&self, memory_bytes: usize) -> Option<Mono> {
        let (_, oldest) = self.entries.first_key_value()?;
        let is_long = self.bytes > capacity(memory_bytes) / PAUSE_SHARE;
        is_long.then(|| oldest.since.plus_ms(BACKPRESSURE_MS_MAX))
    }
}
