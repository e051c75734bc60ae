//! One client connection as its shard thread sees it: bytes in, calls in order, bytes out.
//!
//! Invariants: answers leave in the order of the calls; at most
//! [`CONNECTION_REQUESTS_MAX`] requests of a connection are at the shard; once
//! [`CONNECTION_REPLY_BYTES_MAX`] bytes wait to be read by the client, nothing more is taken from
//! it. A client that is silent, or has sent half a request, holds no buffer but those bytes.

pub(super) mod admission;
mod buffer;
pub(super) mod per_address;
pub(super) mod reaper;
pub(super) mod reject;
pub(super) mod slab;
pub(super) mod socket;
#[cfg(test)]
mod tests;
pub(super) mod timeouts;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::Buf as _;

use crate::api::{Fault, Reply, Request, Tokens};
use crate::limits::{
    CONNECTION_REPLY_BYTES_MAX, CONNECTION_REQUESTS_MAX, PRESSED_READ_BYTES,
    STRANGER_REPLY_BYTES_MAX,
};
use crate::time::Mono;
use crate::wire::{self, Call, Facts};
use buffer::Buffer;
use timeouts::Activity;

/// Requests of a connection that may be in flight however large the replies were.
const REQUESTS_MIN: usize = 8;
/// Requests of a new connection that may be in flight: how large its replies are is not known.
const REQUESTS_FIRST: usize = 32;
/// Bytes of answers that wait for the socket before another one is encoded. Until then a large
/// value is not copied: whoever asks for many and reads none costs others no time.
const ENCODED_BYTES: usize = 64 * 1024;
/// When a read may be asked again that found no memory for its answer, in milliseconds.
const PRESSED_RETRY_MS: u32 = 1_000;
/// Bytes that answers begin with where several are due: those of a usual pipeline need not move.
const PIPELINE_BYTES: usize = 4 * 1024;

/// The state of one connection, without its socket.
#[derive(Debug)]
pub(crate) struct Client {
    codec: wire::Connection,
    incoming: Buffer,
    outgoing: Buffer,
    calls: VecDeque<Waiting>,
    /// Number of the oldest call that waits.
    first_call: u64,
    /// Calls at the front that have nothing to ask now.
    asked: usize,
    /// Requests at the shard: call and slot of each; `None` = answered already.
    requests: VecDeque<Option<(u64, u32)>>,
    /// Number of the first of `requests`. It goes on from one user of a seat to the next, so that
    /// a late reply to the last one matches nothing.
    first_request: u32,
    /// Bytes that waiting calls hold for their answers.
    held_bytes: usize,
    /// Bytes of the largest replies of late, which says how many requests may be in flight: the
    /// replies to all of them may come at once.
    reply_bytes: usize,
    /// The same, without the guess that a connection begins with.
    known_reply_bytes: usize,
    /// What stopped the last [`Client::advance`] before everything was asked.
    stall: Option<Stall>,
    /// Memory for its answers.
    memory: Memory,
    /// Bytes that came and that went, ever.
    heard_bytes: u64,
    told_bytes: u64,
    /// The client will send nothing more.
    ended: bool,
    /// Nothing more is taken from the client, whatever it sent.
    closing: bool,
}

/// Which bound stops a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stall {
    /// Requests or calls that wait for replies; the next reply moves it on.
    Requests,
    /// Bytes that the client has not read.
    Unread,
    /// The inbox of the shard.
    Inbox,
    /// Memory for the answers of all connections.
    Memory,
}

/// How much memory there is for the answers of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Memory {
    /// As much as its own bounds allow.
    Plenty,
    /// It does one request after the other, and none while an answer is unread.
    Short,
    /// An answer to it found none, or would find none: it asks for nothing until memory is not
    /// short any more.
    Gone,
}

#[derive(Debug)]
struct Waiting {
    call: Call,
    held_bytes: usize,
}

/// What a connection waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Interest {
    /// Bytes from the client are welcome.
    pub(crate) read: bool,
    /// There are bytes for the client.
    pub(crate) write: bool,
    /// It is over.
    pub(crate) done: bool,
}

impl Client {
    /// A new connection whose requests are numbered from `first_request`.
    pub(crate) fn new(
        value_bytes_max: usize,
        tokens: Option<Arc<Tokens>>,
        first_request: u32,
    ) -> Self {
        Self {
            codec: wire::Connection::new(value_bytes_max).with_tokens(tokens),
            incoming: Buffer::default(),
            outgoing: Buffer::default(),
            calls: VecDeque::new(),
            first_call: 0,
            asked: 0,
            requests: VecDeque::new(),
            first_request,
            held_bytes: 0,
            reply_bytes: CONNECTION_REPLY_BYTES_MAX / REQUESTS_FIRST,
            known_reply_bytes: 0,
            stall: None,
            memory: Memory::Plenty,
            heard_bytes: 0,
            told_bytes: 0,
            ended: false,
            closing: false,
        }
    }

    /// The number that the next request would have.
    pub(crate) fn next_request(&self) -> u32 {
        let waiting = u32::try_from(self.requests.len()).expect("requests in flight are bounded");
        self.first_request.wrapping_add(waiting)
    }

    /// Wrong tokens that it has shown since the last call.
    pub(crate) fn take_failures(&mut self) -> u32 {
        self.codec.take_failures()
    }

    /// For how long no token of it is looked at, if at all.
    pub(crate) fn deny_for(&mut self, denied_ms: Option<u64>) {
        self.codec.deny_for(denied_ms);
    }

    /// Bytes that arrived.
    pub(crate) fn on_bytes(&mut self, bytes: &[u8]) {
        self.heard_bytes += bytes.len() as u64;
        self.incoming.edit().extend_from_slice(bytes);
    }

    /// The client will send nothing more: what it asked is still answered.
    pub(crate) fn on_end(&mut self) {
        self.ended = true;
    }

    /// Takes nothing more from the client, and ends once what it asked is answered.
    pub(crate) fn close(&mut self) {
        self.closing = true;
    }

    /// How much memory there is for answers: whether it is short, and whether all of it is taken.
    pub(crate) fn press(&mut self, is_pressed: bool, is_full: bool) {
        let is_large = self.known_reply_bytes > PRESSED_READ_BYTES;
        self.memory = match (is_pressed, self.memory) {
            (false, _) => Memory::Plenty,
            (true, Memory::Gone) => Memory::Gone,
            (true, Memory::Plenty | Memory::Short) if is_full && is_large => Memory::Gone,
            (true, Memory::Plenty | Memory::Short) => Memory::Short,
        };
    }

    /// Whether it asks for nothing until memory is not short any more.
    pub(crate) fn waits_for_memory(&self) -> bool {
        self.memory == Memory::Gone
    }

    /// The answer to a request, of so many bytes, found no memory.
    pub(crate) fn on_out_of_memory(&mut self, number: u32, bytes: usize) {
        self.on_reply(number, out_of_memory());
        self.memory = Memory::Gone;
        self.known_reply_bytes = self.known_reply_bytes.max(bytes);
    }

    /// Bytes that one more reply is expected to have; 0 = nothing is known yet.
    pub(crate) fn expected_bytes(&self) -> usize {
        self.known_reply_bytes
    }

    /// Takes nothing more from the client, and tells it why, where no answer is before that.
    /// Returns whether it could be told.
    pub(crate) fn dismiss(&mut self, text: &str) -> bool {
        self.closing = true;
        let is_free = self.calls.is_empty() && self.outgoing.is_empty();
        if is_free {
            self.codec.put_farewell(text, self.outgoing.edit());
        }
        is_free
    }

    /// How far it is, for who decides whether it takes too long.
    pub(crate) fn activity(&self) -> Activity {
        let waits = u64::try_from(self.calls.len()).expect("calls that wait are bounded");
        Activity {
            is_let_in: self.codec.is_let_in(),
            calls: self.first_call + waits,
            is_partial: self.stall.is_none()
                && !self.closing
                && (!self.incoming.is_empty() || self.codec.is_inside()),
            heard_bytes: self.heard_bytes,
            is_unread: !self.outgoing.is_empty(),
            told_bytes: self.told_bytes,
        }
    }

    /// How many more bytes must come from it before there is anything to do for it.
    pub(crate) fn awaited_bytes(&self) -> usize {
        match self.stall {
            // Until it reads, none.
            Some(Stall::Unread) => usize::MAX,
            Some(Stall::Requests | Stall::Inbox | Stall::Memory) | None => {
                self.codec.awaited_bytes(&self.incoming)
            }
        }
    }

    /// Bytes of memory that it keeps: parts of requests, answers that nobody has read, and those
    /// that are expected.
    pub(crate) fn kept_bytes(&self) -> usize {
        let expected = self.requests.len() * self.known_reply_bytes;
        self.incoming.kept_bytes() + self.outgoing.kept_bytes() + self.held_bytes + expected
    }

    /// The reply to a request, at the time of `unix_ms`. Replies to unknown requests are those to
    /// the seat's last user.
    pub(crate) fn on_reply(&mut self, number: u32, reply: impl Into<Box<Reply>>) {
        let index = usize::try_from(number.wrapping_sub(self.first_request)).unwrap_or(usize::MAX);
        let Some((call, slot)) = self.requests.get_mut(index).and_then(Option::take) else {
            return;
        };
        while self.requests.front() == Some(&None) {
            self.requests.pop_front();
            self.first_request = self.first_request.wrapping_add(1);
        }
        let index = usize::try_from(call - self.first_call).expect("calls that wait are bounded");
        let waiting = self.calls.get_mut(index).expect("a call waits for all of its replies");
        let mut reply = reply.into();
        if self.outgoing.len() >= ENCODED_BYTES {
            wire::detach(&mut reply);
        }
        let bytes = wire::reply_bytes(&reply);
        let held_bytes = bytes - waiting.call.on_reply(slot, reply);
        waiting.held_bytes += held_bytes;
        self.held_bytes += held_bytes;
        self.reply_bytes = bytes.max(self.reply_bytes - self.reply_bytes / 8);
        self.known_reply_bytes = bytes.max(self.known_reply_bytes - self.known_reply_bytes / 8);
        // A walk asks on when a page is there.
        if !waiting.call.is_ready() {
            self.asked = self.asked.min(index);
        }
    }

    /// Moves everything on as far as it goes: complete calls become bytes, bytes become calls,
    /// calls become requests for `submit`, which says whether it takes more after this one.
    pub(crate) fn advance(
        &mut self,
        now: Mono,
        facts: &Facts<'_>,
        mut submit: impl FnMut(u32, Box<Request>) -> bool,
    ) {
        loop {
            self.encode(facts);
            self.stall = self.ask(&mut submit).or_else(|| self.bound());
            // A call that was refused there for want of memory is answered at once.
            if self.memory == Memory::Gone && self.can_encode() {
                continue;
            }
            if self.stall.is_some() || self.closing {
                break;
            }
            let came_bytes = self.incoming.len();
            let Some(call) = self.codec.decode(now, self.incoming.edit()) else { break };
            self.closing = call.closes();
            // What needs no shard is answered with what was sent, which waits here until then.
            let held_bytes = if call.is_ready() { came_bytes - self.incoming.len() } else { 0 };
            self.held_bytes += held_bytes;
            self.calls.push_back(Waiting { call, held_bytes });
        }
        self.incoming.trim();
    }

    /// Whether [`Client::advance`] can go on where a bound stopped it, without another reply.
    pub(crate) fn can_resume(&self) -> bool {
        if self.can_encode() {
            return true;
        }
        match self.stall {
            None | Some(Stall::Requests) => false,
            // Whoever has a request in flight, or something to read, is moved on by that.
            Some(Stall::Memory) => {
                self.memory != Memory::Gone && self.requests.is_empty() && self.outgoing.is_empty()
            }
            // A call that could not ask, or the client, whose next call is not taken.
            Some(Stall::Unread) if self.asked < self.calls.len() => !self.is_unread(),
            Some(Stall::Unread) => self.bound().is_none(),
            Some(Stall::Inbox) => true,
        }
    }

    /// What it waits for now.
    pub(crate) fn interest(&self) -> Interest {
        let open = !self.ended && !self.closing;
        let idle = self.calls.is_empty() && self.outgoing.is_empty();
        Interest {
            read: open && self.stall.is_none(),
            write: !self.outgoing.is_empty(),
            done: !open && idle && (self.closing || self.stall.is_none()),
        }
    }

    /// Hands what is there to `write`, which returns how many bytes it took.
    pub(crate) fn flush(
        &mut self,
        mut write: impl FnMut(&[u8]) -> io::Result<usize>,
    ) -> io::Result<()> {
        while !self.outgoing.is_empty() {
            match write(&self.outgoing) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    self.told_bytes += written as u64;
                    self.outgoing.edit().advance(written);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.outgoing.trim();
        Ok(())
    }

    /// Why no further call is taken, if none is.
    fn bound(&self) -> Option<Stall> {
        if self.calls.len() >= CONNECTION_REQUESTS_MAX {
            Some(Stall::Requests)
        } else if self.outgoing.len() + self.held_bytes >= self.unread_bytes_max() {
            Some(Stall::Unread)
        } else {
            None
        }
    }

    /// Whether there is an answer, and room for it.
    fn can_encode(&self) -> bool {
        let has_room = self.outgoing.len() < self.unread_bytes_max().min(ENCODED_BYTES);
        has_room && self.calls.front().is_some_and(|front| front.call.is_ready())
    }

    /// Unread bytes at which nothing more is taken from the client.
    fn unread_bytes_max(&self) -> usize {
        if self.codec.is_let_in() { CONNECTION_REPLY_BYTES_MAX } else { STRANGER_REPLY_BYTES_MAX }
    }

    fn encode(&mut self, facts: &Facts<'_>) {
        while self.can_encode() {
            if self.outgoing.is_empty() && self.calls.len() > 1 {
                self.outgoing.edit().reserve(PIPELINE_BYTES);
            }
            let waiting = self.calls.pop_front().expect("the front is there");
            self.first_call += 1;
            self.asked = self.asked.saturating_sub(1);
            self.held_bytes -= waiting.held_bytes;
            self.codec.encode(waiting.call, facts, self.outgoing.edit());
        }
    }

    /// Whether so many requests are in flight that no other may join them: the replies to all,
    /// should they be as large as the last ones, are to stay near the bound.
    fn asks_enough(&self) -> bool {
        let requests = self.requests.len() + 1;
        let bytes = requests * self.reply_bytes;
        let is_too_much = requests > REQUESTS_MIN && bytes > CONNECTION_REPLY_BYTES_MAX;
        is_too_much || requests > CONNECTION_REQUESTS_MAX
    }

    /// Whether so much waits to be read that the next call asks for nothing.
    fn is_unread(&self) -> bool {
        // What the oldest call holds must not stop it: nothing else would ever free it.
        let held = if self.asked == 0 { 0 } else { self.held_bytes };
        self.outgoing.len() + held >= CONNECTION_REPLY_BYTES_MAX
    }

    /// Whether it must not wait for memory, because it keeps some until its oldest call ends, for
    /// that one or for those behind it: what that one still needs is refused instead.
    fn is_in_its_own_way(&self) -> bool {
        self.asked == 0 && (self.held_bytes > 0 || self.incoming.kept_bytes() > PRESSED_READ_BYTES)
    }

    /// Pulls requests out of the calls in their order, so that a pipelined read comes after the
    /// write before it. Returns what stopped it before all was pulled that can be now.
    fn ask(&mut self, submit: &mut impl FnMut(u32, Box<Request>) -> bool) -> Option<Stall> {
        while self.asked < self.calls.len() {
            if self.asks_enough() {
                return Some(Stall::Requests);
            }
            if self.is_unread() {
                return Some(Stall::Unread);
            }
            let is_busy = !(self.requests.is_empty() && self.outgoing.is_empty());
            let gives_up = self.memory == Memory::Gone && self.is_in_its_own_way();
            let is_held_back = match self.memory {
                Memory::Plenty => false,
                Memory::Short => is_busy,
                Memory::Gone => !gives_up,
            };
            if is_held_back {
                return Some(Stall::Memory);
            }
            let call = &mut self.calls[self.asked].call;
            let Some((slot, request)) = call.next_request() else {
                self.asked += 1;
                continue;
            };
            if gives_up {
                call.on_reply(slot, out_of_memory());
                continue;
            }
            let number = self.next_request();
            let index = u64::try_from(self.asked).expect("calls that wait are bounded");
            self.requests.push_back(Some((self.first_call + index, slot)));
            if !submit(number, request) {
                return Some(Stall::Inbox);
            }
        }
        None
    }
}

/// What is answered where there is no memory for the answer.
fn out_of_memory() -> Reply {
    let what = String::from("memory for answers that clients have not read");
    Reply::Fault(Fault::Overloaded { what, retry_after_ms: PRESSED_RETRY_MS })
}
