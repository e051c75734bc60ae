//! The state machine of one client connection: decoding, pipelining, encoding and backpressure.
//!
//! Invariants: replies are sent in call order. At most [`CONNECTION_REQUESTS_MAX`] requests of a
//! connection are in flight at the shard. Once [`CONNECTION_REPLY_BYTES_MAX`] reply bytes are
//! unread by the client, the node stops reading from it, unless the client has stopped reading
//! altogether (see [`Reader`]). An idle client, or one that has sent part of a request, holds no
//! buffer beyond those bytes. A connection whose next request waits for the throttle is not read.

pub(super) mod admission;
mod buffer;
mod direct;
mod discovery;
pub(super) mod large_writes;
mod output;
pub(super) mod per_address;
pub(super) mod pushes;
pub(super) mod rdb;
pub(super) mod reaper;
pub(super) mod reject;
mod revocation;
pub(super) mod slab;
pub(super) mod socket;
pub(super) mod subscribers;
pub(super) mod survey;
#[cfg(test)]
mod tests;
mod throttling;
pub(super) mod timeouts;
mod transport;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use peerage_core::api::{Fault, Reply, Request, Tokens};
use peerage_core::cluster::View;
use peerage_core::limits::{
    BLOCKED_INPUT_BYTES_MAX, CONNECTION_REPLY_BYTES_MAX, CONNECTION_REQUESTS_MAX,
    PRESSURE_READ_BYTES, UNAUTHENTICATED_REPLY_BYTES_MAX,
};
use peerage_core::time::Mono;
use peerage_core::wire::stats::RequestCounters;
use peerage_core::wire::{
    self, Admitted, ClientInfo, ClientsCall, ControlCall, Facts, Permit, Pipeline, RequestSlot,
    Throttle,
};

use buffer::Buffer;
use large_writes::{COPIES, InFlight};
use output::Output;
use timeouts::Activity;

/// The in-flight requests that a connection is always allowed, however large its replies.
const REQUESTS_MIN: usize = 8;
/// The in-flight limit for a new connection, whose reply size is not known yet.
const REQUESTS_FIRST: usize = 32;
/// The memory of a pending call besides its keys and values, in bytes.
const CALL_BYTES: usize = 512;
/// Encoding pauses while this many reply bytes wait for the socket. Large values are not copied
/// until then, so a client that requests many and reads none does not slow down others.
const ENCODED_BYTES: usize = 64 * 1024;
/// The retry-after hint for a read refused for lack of reply memory, in milliseconds.
const PRESSURE_RETRY_MS: u32 = 1_000;
/// The expected bytes of the replies that one call may have in flight under memory pressure.
const PRESSURE_REPLY_BYTES: usize = CONNECTION_REPLY_BYTES_MAX / REQUESTS_FIRST;
/// The initial output buffer size for pipelined calls, enough for a typical pipeline's replies.
const PIPELINE_BYTES: usize = 4 * 1024;

/// The state of one connection, without its socket.
#[derive(Debug)]
pub(crate) struct Client {
    codec: wire::Connection,
    incoming: Buffer,
    outgoing: Output,
    pipeline: Pipeline,
    /// In-flight requests: the call, slot and permit of each; `None` = already answered.
    requests: VecDeque<Option<(RequestSlot, Permit)>>,
    /// The number of the first of `requests`. Numbering continues across connections that reuse a
    /// slab slot, so a late reply for the previous connection matches nothing.
    first_request: u32,
    /// The commands that were answered without becoming calls.
    direct_reads: u64,
    large: InFlight,
    /// The number of its last subscription among its thread's, until the other nodes know of that.
    unannounced: Option<u64>,
    /// A decaying maximum of recent reply sizes. It limits the requests in flight, because all
    /// their replies may arrive at once.
    reply_bytes: usize,
    /// Like `reply_bytes`, but without a new connection's initial guess.
    known_reply_bytes: usize,
    /// The memory set aside for each reply: `known_reply_bytes` when the last request started. The
    /// in-flight limit held for that size, so one large reply cannot inflate a long pipeline.
    reserved_bytes: usize,
    /// The limit that stopped the last [`Client::advance`] early.
    stall: Option<Stall>,
    /// The memory pressure state for replies.
    memory: Memory,
    /// The memory for clients is used up.
    is_memory_full: bool,
    reader: Reader,
    /// The total bytes received while the client was [stuck](Reader::Stuck).
    read_ahead_bytes: u64,
    /// The total bytes received; `sent_bytes` is the total sent.
    received_bytes: u64,
    sent_bytes: u64,
    /// `received_bytes` at the last sweep.
    swept_bytes: u64,
    /// The client has shut down its sending side.
    ended: bool,
    /// No more input is decoded, even if some is buffered.
    closing: bool,
}

/// The limit that applies backpressure to a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stall {
    /// Too many requests or calls are in flight; the next reply resumes the connection.
    Requests,
    /// Too many reply bytes are unread by the client.
    Unread,
    /// The shard's inbox is full.
    Inbox,
    /// The shard has enough work in flight; the connection waits for its turn.
    Throttle,
    /// The next command waits for a passing state of the node or of its bucket.
    Held,
    /// The node-wide memory for replies is short.
    Memory,
}

/// The memory pressure state of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Memory {
    /// No pressure: only the per-connection limits apply.
    Ample,
    /// Under pressure: one call at a time, and none while a reply is unread.
    Short,
    /// A reply did not fit, or would not: no requests are submitted until the pressure ends.
    Gone,
}

/// Whether the client reads its replies.
///
/// Many libraries write a whole pipeline before they read anything. Backpressure would deadlock
/// such a client, so the node reads ahead for it while `client_bytes_max` allows. It keeps as many
/// bytes of replies as of unparsed requests, which is at most twice the smaller of the two totals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reader {
    /// It reads, if only slowly, so backpressure applies.
    Reading,
    /// It has read nothing since the last sweep.
    Paused,
    /// It has read nothing for a whole sweep interval: the node reads ahead.
    Stuck,
    /// Memory ran out meanwhile. Its input is discarded, so that it gets to read the error.
    Overflowed,
}

/// The socket events that a connection waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Interest {
    /// The connection is ready for more input.
    pub(crate) read: bool,
    /// Output is waiting to be written.
    pub(crate) write: bool,
    /// The connection is finished and can be closed.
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
            outgoing: Output::default(),
            pipeline: Pipeline::new(0),
            requests: VecDeque::new(),
            first_request,
            direct_reads: 0,
            large: InFlight::default(),
            unannounced: None,
            reply_bytes: CONNECTION_REPLY_BYTES_MAX / REQUESTS_FIRST,
            known_reply_bytes: 0,
            reserved_bytes: 0,
            stall: None,
            memory: Memory::Ample,
            is_memory_full: false,
            reader: Reader::Reading,
            read_ahead_bytes: 0,
            received_bytes: 0,
            sent_bytes: 0,
            swept_bytes: 0,
            ended: false,
            closing: false,
        }
    }

    /// Counts its answers in `counters`.
    pub(crate) fn set_counters(&mut self, counters: Arc<RequestCounters>) {
        self.codec.set_counters(counters);
    }

    /// Sets the address under which the slow log and `peerage top` show it.
    pub(crate) fn set_remote(&mut self, remote: Option<std::net::SocketAddr>) {
        self.codec.set_remote(remote);
    }

    /// The number that the next request would have.
    pub(crate) fn next_request(&self) -> u32 {
        let waiting = u32::try_from(self.requests.len()).expect("requests in flight are bounded");
        self.first_request.wrapping_add(waiting)
    }

    /// Sets the remaining authentication lockout in milliseconds, if any.
    pub(crate) fn deny_for(&mut self, denied_ms: Option<u64>) {
        self.codec.deny_for(denied_ms);
    }

    /// Buffers bytes read from the socket.
    pub(crate) fn on_bytes(&mut self, bytes: &[u8]) {
        self.received_bytes += bytes.len() as u64;
        match self.reader {
            Reader::Reading | Reader::Paused => self.incoming.edit().extend_from_slice(bytes),
            Reader::Stuck => {
                self.read_ahead_bytes += bytes.len() as u64;
                let incoming = self.incoming.edit();
                // While requests share the buffer, each read would otherwise copy it.
                if incoming.capacity() - incoming.len() < bytes.len() {
                    incoming.reserve(bytes.len().max(incoming.len() / 2));
                }
                incoming.extend_from_slice(bytes);
            }
            Reader::Overflowed => self.read_ahead_bytes += bytes.len() as u64,
        }
    }

    /// Records a sweep. Returns whether the client has just been found stuck, or is held.
    pub(crate) fn on_sweep(&mut self) -> bool {
        let before = self.reader;
        if self.has_output() && self.codec.is_authenticated() {
            self.reader = match before {
                Reader::Reading => Reader::Paused,
                Reader::Paused => Reader::Stuck,
                Reader::Stuck | Reader::Overflowed => before,
            };
        }
        before == Reader::Paused && self.reader == Reader::Stuck || self.stall == Some(Stall::Held)
    }

    /// Frees the room for calls if the client has sent nothing since the last sweep. Returns the
    /// memory that the connection keeps between commands, in bytes.
    pub(crate) fn sweep_room(&mut self) -> usize {
        if std::mem::replace(&mut self.swept_bytes, self.received_bytes) == self.received_bytes {
            self.pipeline.shrink_to_fit();
            self.requests.shrink_to_fit();
        }
        let requests = self.requests.capacity() * size_of::<Option<(RequestSlot, Permit)>>();
        self.codec.idle_bytes() + self.pipeline.spare_bytes() + requests
    }

    /// Frees the requests that were read ahead, and queues a last error in their place. Returns
    /// whether there were any.
    pub(crate) fn drop_backlog(&mut self, view: &View) -> bool {
        // A socket buffer that grows takes a few more replies from a client that reads none, so the
        // client can hold a backlog without counting as stuck just now.
        let is_behind = self.stall.is_some() && !self.outgoing.is_empty();
        let has_backlog =
            self.reader == Reader::Stuck || is_behind && self.codec.is_authenticated();
        if !has_backlog || self.closing || self.codec.is_split() || self.incoming.is_empty() {
            return false;
        }
        (self.reader, self.closing, self.incoming) = (Reader::Overflowed, true, Buffer::default());
        let what = String::from(
            "the pipeline outgrew client_bytes_max while its replies were not read; this command \
             and all later ones were not run, and the connection is closed",
        );
        let fault = Fault::Overloaded { what, retry_after_ms: PRESSURE_RETRY_MS };
        self.pipeline.push(self.codec.refuse_rest(fault), 0, view);
        true
    }

    /// The bytes of the request that is arriving, with those of its open transaction.
    pub(crate) fn partial_bytes(&self) -> usize {
        let is_arriving = self.stall.is_none() && !self.closing;
        if is_arriving { self.incoming.len() + self.codec.queued_bytes() } else { 0 }
    }

    /// Frees a request that is arriving, because others need its memory. The client gets an error
    /// for it and stays connected. Returns whether there was such a request.
    pub(crate) fn drop_request(&mut self) -> bool {
        let what = String::from("too much memory is held by requests that are still arriving");
        self.discard(Fault::Overloaded { what, retry_after_ms: PRESSURE_RETRY_MS })
    }

    /// The same for a request that has outgrown the memory of all clients.
    pub(crate) fn refuse_if_oversized(&mut self) {
        if self.partial_bytes() > self.codec.bytes_max() {
            self.discard(wire::too_large("request", self.codec.bytes_max()));
        }
    }

    fn discard(&mut self, fault: Fault) -> bool {
        let is_discarded =
            self.partial_bytes() > 0 && self.codec.discard_request(self.incoming.edit(), fault);
        self.incoming.trim();
        is_discarded
    }

    /// Handles the end of input. Requests already received are still answered.
    pub(crate) fn on_end(&mut self) {
        self.ended = true;
    }

    /// Stops taking input, and closes once the pending calls are answered.
    pub(crate) fn close(&mut self) {
        self.closing = true;
    }

    /// Updates the memory pressure state: `is_under_pressure` if reply memory is short, `is_full`
    /// if it is exhausted.
    pub(crate) fn set_pressure(&mut self, is_under_pressure: bool, is_full: bool) {
        self.is_memory_full = is_full;
        // A request that is larger than its reply frees memory by running.
        let is_large = is_full
            && self.known_reply_bytes > PRESSURE_READ_BYTES
            && self.known_reply_bytes > self.partial_bytes() + self.pipeline.throttled_bytes();
        self.memory = match (is_under_pressure, self.memory) {
            (false, _) => Memory::Ample,
            (true, Memory::Gone) => Memory::Gone,
            (true, Memory::Ample | Memory::Short) if is_large => Memory::Gone,
            (true, Memory::Ample | Memory::Short) => Memory::Short,
        };
    }

    /// Whether the connection is paused until the memory pressure ends.
    pub(crate) fn waits_for_memory(&self) -> bool {
        self.memory == Memory::Gone
    }

    /// Whether the value in this reply needs no memory, because only its length is kept.
    fn keeps_only_length(&self, number: u32, reply: &Reply) -> bool {
        let index = usize::try_from(number.wrapping_sub(self.first_request)).unwrap_or(usize::MAX);
        let request = self.requests.get(index).copied().flatten();
        request.is_some_and(|(slot, _)| self.pipeline.keeps_only_length(slot, reply))
    }

    /// Fails a request whose reply of `bytes` bytes did not fit in memory.
    pub(crate) fn on_out_of_memory(&mut self, number: u32, bytes: usize) {
        let index = usize::try_from(number.wrapping_sub(self.first_request)).unwrap_or(usize::MAX);
        let Some((request, _)) = self.requests.get(index).copied().flatten() else { return };
        // The other requests of its call are expected to be as large as recent ones.
        let in_flight = self.requests.iter().flatten().filter(|(it, _)| it.call == request.call);
        let expected = (in_flight.count() - 1) * self.reserved_bytes;
        self.on_reply(number, self.out_of_memory(request, bytes + expected));
        self.memory = Memory::Gone;
        self.known_reply_bytes = self.known_reply_bytes.max(bytes);
        self.reply_bytes = self.reply_bytes.max(bytes);
    }

    /// The error for a request whose call needs `more` bytes, which are not free. It advises a
    /// retry only if the replies of the call could fit.
    fn out_of_memory(&self, request: RequestSlot, more: usize) -> Reply {
        let bytes_max = self.codec.bytes_max();
        let held = self.pipeline.held_bytes_of(request.call);
        // A call with many keys has more in flight than it holds.
        let in_flight = if held > 0 { 2 * PRESSURE_REPLY_BYTES } else { 0 };
        if held + in_flight + more > bytes_max {
            return Reply::Fault(wire::too_large("reply", bytes_max));
        }
        let what = String::from("too much memory is held by replies that clients have not read");
        Reply::Fault(Fault::Overloaded { what, retry_after_ms: PRESSURE_RETRY_MS })
    }

    /// The bytes of the next reply that [`Client::kept_bytes`] counts already.
    pub(crate) fn expected_bytes(&self) -> usize {
        self.reserved_bytes
    }

    /// Stops taking input, and queues `text` as a final error unless other replies are pending.
    /// Returns whether it was queued.
    pub(crate) fn dismiss(&mut self, text: &str) -> bool {
        self.closing = true;
        let is_free = self.is_idle();
        if is_free {
            self.codec.put_farewell(text, self.outgoing.edit());
        }
        is_free
    }

    /// A snapshot of the connection's progress, for timeout checks.
    pub(crate) fn activity(&self) -> Activity {
        // A large transaction must not hold its memory forever.
        let has_large_transaction = self.codec.queued_bytes() > PRESSURE_READ_BYTES;
        Activity {
            is_authenticated: self.codec.is_authenticated(),
            calls: self.pipeline.next_number() + self.direct_reads,
            is_partial: self.stall.is_none()
                && !self.closing
                && (!self.incoming.is_empty() || self.codec.is_inside() || has_large_transaction),
            received_bytes: self.received_bytes,
            is_unread: !self.outgoing.is_empty(),
            // A client that is still writing its pipeline makes progress too.
            sent_bytes: self.sent_bytes + self.read_ahead_bytes,
        }
    }

    /// How many more bytes must arrive before the connection has any work to do.
    pub(crate) fn awaited_bytes(&self) -> usize {
        match self.stall {
            _ if matches!(self.reader, Reader::Stuck | Reader::Overflowed) => 1,
            // No amount of input helps until the client reads its replies.
            Some(Stall::Unread) => usize::MAX,
            Some(
                Stall::Requests | Stall::Inbox | Stall::Throttle | Stall::Held | Stall::Memory,
            )
            | None => self.codec.awaited_bytes(&self.incoming),
        }
    }

    /// The memory held in bytes: partial, waiting and large requests, unread and expected replies.
    pub(crate) fn kept_bytes(&self) -> usize {
        let expected = self.requests.len() * self.reserved_bytes + self.large.kept_bytes();
        let buffered = self.incoming.kept_bytes() + self.outgoing.kept_bytes();
        buffered
            + self.pending_bytes()
            + self.pipeline.held_bytes()
            + self.codec.queued_bytes()
            + self.codec.split_bytes()
            + expected
    }

    /// The memory of a long queue of calls, and of a request that waits for its turn, in bytes.
    fn pending_bytes(&self) -> usize {
        let calls = self.pipeline.len().saturating_sub(REQUESTS_MIN);
        calls * CALL_BYTES + COPIES * self.pipeline.throttled_bytes()
    }

    /// Whether it waits for its turn to start a request.
    pub(crate) fn is_throttled(&self) -> bool {
        self.stall == Some(Stall::Throttle)
    }

    /// The permit of a request in flight.
    pub(crate) fn permit(&self, number: u32) -> Option<Permit> {
        let index = usize::try_from(number.wrapping_sub(self.first_request)).ok()?;
        self.requests.get(index)?.map(|(_, permit)| permit)
    }

    /// The numbers and permits of all requests in flight.
    pub(crate) fn permits(&self) -> impl Iterator<Item = (u32, Permit)> {
        let numbers = (0..).map(|index| self.first_request.wrapping_add(index));
        numbers.zip(&self.requests).filter_map(|(number, request)| Some((number, (*request)?.1)))
    }

    /// Whether only more input can free its memory: a request is partial, and nothing else is held.
    pub(crate) fn only_awaits_input(&self) -> bool {
        self.activity().is_partial && self.is_idle()
    }

    /// Handles the reply to a request. A reply to an unknown request belongs to the slab slot's
    /// previous connection, and is dropped.
    pub(crate) fn on_reply(&mut self, number: u32, reply: impl Into<Box<Reply>>) {
        let index = usize::try_from(number.wrapping_sub(self.first_request)).unwrap_or(usize::MAX);
        let Some((request, _)) = self.requests.get_mut(index).and_then(Option::take) else {
            return;
        };
        self.large.remove(number);
        while self.requests.front() == Some(&None) {
            self.requests.pop_front();
            self.first_request = self.first_request.wrapping_add(1);
        }
        let mut reply = reply.into();
        if self.outgoing.len() >= ENCODED_BYTES {
            wire::detach(&mut reply);
        }
        let bytes = wire::reply_bytes(&reply);
        if !self.may_block() {
            self.pipeline.stop_waiting(request, false);
        }
        self.pipeline.on_reply(request, reply);
        self.reply_bytes = bytes.max(self.reply_bytes - self.reply_bytes / 8);
        self.known_reply_bytes = bytes.max(self.known_reply_bytes - self.known_reply_bytes / 8);
    }

    /// The request for the control plane that the next reply waits for, if any.
    pub(crate) fn control_call(&mut self) -> Option<&mut ControlCall> {
        self.pipeline.oldest_control()
    }

    /// The query on the node's connections that the next reply waits for, if any.
    pub(crate) fn clients_call(&mut self) -> Option<&mut ClientsCall> {
        self.pipeline.oldest_clients_call()
    }

    /// Its line of CLIENT LIST, without what only its socket knows.
    pub(crate) fn describe(&self, id: u64, opened: Mono, now: Mono) -> ClientInfo {
        let mut info = self.codec.describe(id, opened, now);
        info.is_blocked = self.is_blocked();
        if info.is_blocked {
            // Later commands may be decoded already, but have not run.
            info.command = self.pipeline.oldest_command().map(|name| (name, None));
        }
        info.input_bytes = self.incoming.len();
        info.input_free_bytes = self.incoming.kept_bytes().saturating_sub(self.incoming.len());
        (info.output_bytes, info.total_bytes) = (self.outgoing.len(), self.kept_bytes());
        info.reads = self.interest().read;
        info
    }

    /// Whether it waits in a blocking command.
    pub(crate) fn is_blocked(&self) -> bool {
        self.pipeline.is_blocked() && self.may_block()
    }

    /// Makes a blocking command end with its current attempt. Returns the number of that request,
    /// which its shard should not hold back any longer.
    pub(crate) fn stop_waiting(&mut self, with_error: bool) -> Option<u32> {
        // A blocking command runs alone, so its request is the first.
        let (request, _) = (*self.requests.front()?)?;
        self.pipeline.stop_waiting(request, with_error).then_some(self.first_request)
    }

    /// Stops a long search of the keyspace if the client has gone.
    pub(crate) fn abandon_search(&mut self, now: Mono) {
        if self.ended {
            self.pipeline.abandon_search(now);
        }
    }

    /// Whether all that it has decoded is answered and sent.
    fn is_idle(&self) -> bool {
        self.pipeline.is_empty() && self.outgoing.is_empty() && !self.codec.is_split()
    }

    /// Makes as much progress as possible: encodes finished calls, decodes new ones, and passes
    /// their requests to `submit`, which returns whether it has room for more. The throttle knows
    /// the connection as `sender`.
    pub(crate) fn advance(
        &mut self,
        facts: &Facts<'_>,
        (throttle, sender): (&mut Throttle, u64),
        mut submit: impl FnMut(u32, Box<Request>) -> bool,
    ) {
        self.codec.use_view(facts.view);
        let now = facts.now.mono;
        self.pipeline.set_now(now);
        self.pipeline.use_facts(facts);
        self.join(facts);
        let mut has_input = true;
        loop {
            self.encode(facts);
            let decodes_first = has_input
                && !self.incoming.is_empty()
                && self.pipeline.may_extend_run()
                && !self.closing
                && self.bound().is_none();
            let stall = if decodes_first {
                None
            } else {
                self.submit_requests(facts, (throttle, sender), &mut submit)
            };
            self.stall = stall.or_else(|| self.bound());
            // A call just refused for lack of memory is answered at once.
            if self.memory == Memory::Gone && self.can_encode() {
                continue;
            }
            if self.stall.is_some() || self.closing {
                break;
            }
            let came_bytes = self.incoming.len();
            let is_held = self.codec.holds(facts, &self.incoming);
            let call = if is_held { None } else { self.codec.decode(now, self.incoming.edit()) };
            let Some(mut call) = call else {
                if !decodes_first {
                    self.stall = is_held.then_some(Stall::Held);
                    break;
                }
                has_input = false;
                continue;
            };
            if self.is_memory_full {
                Pipeline::refuse_if_many_keys(&mut call, PRESSURE_RETRY_MS);
            }
            self.closing = call.closes();
            self.pipeline.push(call, came_bytes - self.incoming.len(), facts.view);
        }
        self.incoming.trim();
    }

    /// Whether [`Client::advance`] can continue after a stall without waiting for another reply.
    pub(crate) fn can_resume(&self) -> bool {
        if self.can_encode() {
            return true;
        }
        match self.stall {
            None | Some(Stall::Requests | Stall::Throttle | Stall::Held) => false,
            // A connection with a request in flight or unsent output is resumed by that instead.
            Some(Stall::Memory) => {
                self.memory != Memory::Gone && self.requests.is_empty() && self.outgoing.is_empty()
            }
            // The stall hit either a call's next request (this arm) or the decoding of the next
            // call.
            Some(Stall::Unread) if self.pipeline.has_request() => !self.is_unread(),
            Some(Stall::Unread) => self.bound().is_none(),
            Some(Stall::Inbox) => true,
        }
    }

    /// The socket events to wait for now.
    pub(crate) fn interest(&self) -> Interest {
        let open = !self.ended && !self.closing;
        let idle = self.is_idle();
        let reads_ahead = match self.reader {
            Reader::Reading | Reader::Paused => false,
            Reader::Stuck => open && !self.has_output_room(),
            Reader::Overflowed => !self.ended,
        };
        let watches_for_end = self.is_blocked();
        Interest {
            read: open && self.stall.is_none() || reads_ahead || watches_for_end,
            write: self.has_output(),
            done: !open && idle && (self.closing || self.stall.is_none()),
        }
    }

    /// Passes buffered output to `write`, which returns how many bytes it accepted.
    pub(crate) fn flush(
        &mut self,
        mut write: impl FnMut(&[u8]) -> io::Result<usize>,
    ) -> io::Result<()> {
        while self.has_output() {
            match self.outgoing.write_to(&mut write) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    self.sent_bytes += written as u64;
                    if self.reader != Reader::Overflowed {
                        self.reader = Reader::Reading;
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.outgoing.trim();
        Ok(())
    }

    /// Whether a blocking command may go on waiting: its client is still there and authenticated.
    /// The end of a connection is seen only by reading, so its later commands are read ahead, up to
    /// a bound.
    pub(crate) fn may_block(&self) -> bool {
        let is_backed_up = self.stall.is_some() && self.incoming.len() >= BLOCKED_INPUT_BYTES_MAX;
        !self.ended && !self.closing && !is_backed_up && self.codec.is_authenticated()
    }

    /// The limit that prevents decoding another call, if any.
    fn bound(&self) -> Option<Stall> {
        let is_ample = self.memory == Memory::Ample;
        let calls_max = if is_ample { CONNECTION_REQUESTS_MAX } else { REQUESTS_MIN };
        // Until more input comes, the socket stays watched, which saves waking its task twice.
        let awaits_parts = self.codec.is_split() && !self.incoming.is_empty();
        if self.pipeline.len() >= calls_max
            || self.codec.is_paused()
            || awaits_parts
            || self.unannounced.is_some()
        {
            Some(Stall::Requests)
        } else if self.output_bytes() + self.pipeline.held_bytes() >= self.unread_bytes_max() {
            Some(Stall::Unread)
        } else {
            None
        }
    }

    /// Whether the oldest call is finished and the output buffer has room.
    fn can_encode(&self) -> bool {
        self.has_output_room() && self.pipeline.has_answer() && !self.pipeline.awaits_control()
    }

    /// Whether there is output that may be sent now.
    fn has_output(&self) -> bool {
        !self.outgoing.is_empty() && !self.is_subscribing()
    }

    fn has_output_room(&self) -> bool {
        self.output_bytes() < self.unread_bytes_max().min(ENCODED_BYTES)
    }

    /// The unsent reply bytes that count against the limits of the connection.
    fn output_bytes(&self) -> usize {
        let allowance = if self.reader == Reader::Stuck { self.incoming.len() } else { 0 };
        self.outgoing.len().saturating_sub(allowance)
    }

    /// The unread reply bytes at which the node stops reading from the client.
    fn unread_bytes_max(&self) -> usize {
        if self.codec.is_authenticated() {
            CONNECTION_REPLY_BYTES_MAX
        } else {
            UNAUTHENTICATED_REPLY_BYTES_MAX
        }
    }

    fn encode(&mut self, facts: &Facts<'_>) {
        while self.can_encode() {
            if self.outgoing.is_empty() && self.pipeline.len() > 1 {
                self.outgoing.edit().reserve(PIPELINE_BYTES);
            }
            let call = self.pipeline.pop_ready().expect("the oldest call is ready");
            self.codec.encode(call, facts, self.outgoing.edit());
            self.closing |= self.codec.is_dismissed();
        }
    }

    /// Whether the in-flight limit is reached. If all replies are as large as recent ones, they
    /// must still stay near the reply byte limit.
    fn is_at_request_limit(&self) -> bool {
        let requests = self.requests.len() + 1;
        let bytes = requests * self.reply_bytes;
        let is_too_much = requests > REQUESTS_MIN && bytes > CONNECTION_REPLY_BYTES_MAX;
        is_too_much || requests > CONNECTION_REQUESTS_MAX
    }

    /// Whether so much output is unread that no more requests are submitted.
    fn is_unread(&self) -> bool {
        // The bytes held by the oldest call must not block it, since only its completion frees
        // them.
        let held = if self.pipeline.oldest_has_request() { 0 } else { self.pipeline.held_bytes() };
        self.output_bytes() + held >= CONNECTION_REPLY_BYTES_MAX
    }

    /// Whether waiting for memory could deadlock, because the connection itself holds memory until
    /// its oldest call finishes. That call's remaining requests are refused instead.
    fn would_deadlock(&self) -> bool {
        let input_bytes = self.incoming.kept_bytes() + self.pending_bytes();
        self.pipeline.oldest_has_request()
            && (self.pipeline.held_bytes() > 0 || input_bytes > PRESSURE_READ_BYTES)
    }

    /// Whether the oldest call may send another request under memory pressure. A call with many
    /// keys may be the cause of that pressure, which then lasts until the call ends.
    fn may_continue_call(&self) -> bool {
        self.pipeline.oldest_has_request()
            && self.outgoing.is_empty()
            && (self.requests.len() + 1) * self.reply_bytes <= PRESSURE_REPLY_BYTES
    }

    /// Submits the requests that the pipeline allows. Returns the limit that stopped it, if any.
    fn submit_requests(
        &mut self,
        facts: &Facts<'_>,
        (throttle, sender): (&mut Throttle, u64),
        submit: &mut impl FnMut(u32, Box<Request>) -> bool,
    ) -> Option<Stall> {
        while self.pipeline.has_request() {
            if self.is_at_request_limit() || self.is_subscribing() {
                return Some(Stall::Requests);
            }
            if self.is_unread() {
                return Some(Stall::Unread);
            }
            let is_busy = !(self.requests.is_empty() && self.outgoing.is_empty());
            let gives_up = self.memory == Memory::Gone && self.would_deadlock();
            let is_held_back = match self.memory {
                Memory::Ample => false,
                Memory::Short => is_busy && !self.may_continue_call(),
                Memory::Gone => !gives_up,
            };
            if is_held_back {
                return Some(Stall::Memory);
            }
            if gives_up {
                let (slot, _) = self.pipeline.next_request()?;
                let refusal = self.out_of_memory(slot, self.known_reply_bytes);
                self.pipeline.on_reply(slot, Box::new(refusal));
                continue;
            }
            let next = self.pipeline.next_admitted(throttle, sender, facts.now.mono, facts.view)?;
            let (slot, request, permit) = match next {
                Admitted::Start(slot, request, permit) => (slot, request, permit),
                Admitted::Wait => return Some(Stall::Throttle),
                Admitted::Refused => continue,
            };
            let number = self.next_request();
            self.requests.push_back(Some((slot, permit)));
            self.reserved_bytes = self.known_reply_bytes;
            self.large.add(number, &request);
            if !submit(number, request) {
                return Some(Stall::Inbox);
            }
        }
        None
    }
}
