//! Backpressure for large writes: under memory pressure they arrive one at a time.
//!
//! Pressure pauses every connection that holds part of a large request. If all stayed paused, none
//! could finish and free its memory. So one connection of each thread has the right of way until
//! its request is complete, and the others wait in line. They are not taken for stalled clients
//! while large writes keep completing.
//!
//! The waiting requests hold memory too, so one request of the node at a time may overdraw the
//! budget. No request is larger than the budget, which bounds the overdraft.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use peerage_core::api::Request;
use peerage_core::limits::{PRESSURE_READ_BYTES, PRESSURE_STALL_MS, SWEEP_MS, WRITE_TIMEOUT_MS};
use peerage_core::time::Mono;

use super::socket::ClientSocket;
use crate::threads::shard::Shell;

/// A write in flight counts as this many times its size: the request, and its copies for the log
/// and the replicas, which live shorter.
pub(super) const COPIES: usize = 2;
/// The line counts as moving for this long after a large write completed, in milliseconds.
const MOVING_MS: u64 = WRITE_TIMEOUT_MS as u64 + PRESSURE_STALL_MS;
/// The bytes of a large write that a busy node stores in a millisecond.
const WRITTEN_BYTES_PER_MS: usize = 4 * 1024;
/// A request with the right of way counts as moving each time so many of its bytes have arrived.
const MOVING_BYTES: usize = 1024 * 1024;
/// Only a request that holds over 1/`OVERDRAFT_SHARE` of the budget may overdraw it. Smaller ones
/// fit into the part that backpressure keeps free.
const OVERDRAFT_SHARE: usize = 8;

/// The large requests of one connection that await their replies: number and size.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    requests: VecDeque<(u32, usize)>,
    bytes: usize,
    /// One has arrived that the line has not yet counted as progress.
    is_new: Cell<bool>,
}

/// The connections of one thread that wait to send the rest of a large request.
#[derive(Debug, Default)]
pub(crate) struct WaitQueue {
    /// The slot of the connection that has the right of way.
    first: Cell<Option<u32>>,
    waiting: RefCell<Vec<u32>>,
    /// When the right of way was last given.
    granted: Cell<Option<Mono>>,
    /// When a large write last completed, or should complete.
    moved: Cell<Option<Mono>>,
    /// The bytes received with the right of way, and when they last reached `MOVING_BYTES`.
    received: Cell<(usize, Option<Mono>)>,
    /// Whether the connection with the right of way has the node's overdraft.
    overdraws: Cell<bool>,
}

/// One connection's place in the line.
#[derive(Debug, Default)]
pub(super) struct QueueEntry {
    is_queued_large: Cell<bool>,
    /// When it was last told to wait.
    refused: Cell<Option<Mono>>,
}

impl InFlight {
    pub(super) fn add(&mut self, number: u32, request: &Request) {
        let bytes = request.op.bytes();
        if bytes > PRESSURE_READ_BYTES {
            self.requests.push_back((number, bytes));
            self.bytes += bytes;
            self.is_new.set(true);
        }
    }

    pub(super) fn remove(&mut self, number: u32) {
        let index = self.requests.iter().position(|(other, _)| *other == number);
        self.bytes -= index.and_then(|index| self.requests.remove(index)).map_or(0, |it| it.1);
    }

    /// The memory that the requests take, in bytes.
    pub(super) fn kept_bytes(&self) -> usize {
        COPIES * self.bytes
    }
}

impl Shell {
    /// Whether a connection that holds much may read on under pressure. If not, it joins the line.
    pub(super) fn may_take_priority(&self, slot: u32, socket: &ClientSocket) -> bool {
        let now = self.shared.clock.mono();
        let is_allowed = match self.line.first.get() {
            Some(first) => first == slot && !self.is_full(0),
            // Neither other threads nor the paused requests themselves may starve this line.
            None if !is_within(self.line.granted.get(), now, SWEEP_MS) => !self.is_full(0),
            // The last quarter of the budget is for this request, and for replies.
            None => !self.is_full(self.shared.memory.budget().clients / 4),
        };
        let may_go = socket.client.borrow().only_awaits_input()
            && (is_allowed || self.may_overdraw(slot, socket));
        if !may_go {
            socket.place.refused.set(Some(now));
            if !socket.place.is_queued_large.replace(true) {
                self.line.waiting.borrow_mut().push(slot);
            }
        }
        may_go
    }

    /// Whether a connection has the node's overdraft, or has now got it with the right of way.
    fn may_overdraw(&self, slot: u32, socket: &ClientSocket) -> bool {
        let (memory, own) = (&self.shared.memory, socket.kept.get());
        if self.line.first.get().is_some_and(|first| first != slot) {
            return false;
        }
        if !self.line.overdraws.get()
            && own > memory.budget().clients / OVERDRAFT_SHARE
            && self.publish_client_memory() - own <= memory.budget().clients
            && !memory.is_overdrawn.swap(true, Ordering::Relaxed)
        {
            self.line.overdraws.set(true);
            self.grant_priority(slot, 0);
        }
        self.line.overdraws.get()
    }

    /// Gives the right of way to a connection that has used it to send `bytes` bytes.
    pub(super) fn grant_priority(&self, slot: u32, bytes: usize) {
        let now = Some(self.shared.clock.mono());
        if self.line.first.replace(Some(slot)).is_none() {
            self.line.granted.set(now);
            self.line.received.take();
        }
        let (before, at) = self.line.received.get();
        if before + bytes >= MOVING_BYTES {
            self.line.received.set((0, now));
            self.line.moved.set(self.line.moved.get().max(now));
        } else {
            self.line.received.set((before + bytes, at));
        }
    }

    /// Ends a connection's right of way, if it has it.
    pub(super) fn end_priority(&self, slot: u32) {
        if self.line.first.get() == Some(slot) {
            self.line.first.set(None);
            if self.line.overdraws.take() {
                self.shared.memory.is_overdrawn.store(false, Ordering::Relaxed);
            }
            self.wake_waiting();
        }
    }

    /// Ends the right of way of a connection that no longer needs it.
    pub(super) fn review_priority(&self, slot: u32, socket: &ClientSocket, now: Mono) {
        let client = socket.client.borrow();
        if client.large.is_new.take() {
            let done = now.plus_ms((client.large.bytes / WRITTEN_BYTES_PER_MS) as u64);
            self.line.moved.set(self.line.moved.get().max(Some(done)));
        }
        if self.line.first.get() == Some(slot) && !client.only_awaits_input() {
            self.end_priority(slot);
        }
    }

    /// A large write has its reply, so its memory is free.
    pub(super) fn on_large_write_done(&self) {
        self.line.moved.set(self.line.moved.get().max(Some(self.shared.clock.mono())));
        self.wake_waiting();
    }

    /// Lets the waiting connections try again, in the order in which they came.
    pub(super) fn wake_waiting(&self) {
        for socket in self.line.waiting.take().into_iter().filter_map(|slot| self.socket(slot)) {
            socket.place.is_queued_large.set(false);
            socket.wakeup.notify_one();
        }
    }

    /// Whether it is this connection's turn, and it is sending fast enough to keep it.
    pub(super) fn uses_its_turn(&self, slot: u32, now: Mono) -> bool {
        self.line.first.get() == Some(slot) && is_within(self.line.received.get().1, now, MOVING_MS)
    }

    /// Whether a connection is silent only because the node makes it wait its turn.
    pub(super) fn waits_its_turn(&self, socket: &ClientSocket, now: Mono) -> bool {
        let QueueEntry { is_queued_large, refused } = &socket.place;
        // One whose turn has just come gets the usual time to use it.
        (is_queued_large.get() || is_within(refused.get(), now, PRESSURE_STALL_MS))
            && is_within(self.line.moved.get(), now, MOVING_MS)
    }
}

fn is_within(event: Option<Mono>, now: Mono, ms: u64) -> bool {
    event.is_some_and(|at| now.ms_since(at) < ms)
}
