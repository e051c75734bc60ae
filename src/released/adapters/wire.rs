//! The released [`Connection`] and its calls.

use std::sync::Arc;

use bytes::BytesMut;
use peerage_core::{legacy, wire as inner};

use crate::api::{Op, Reply, Request, Tokens};
use crate::time::Mono;
use crate::wire::Facts;

/// The protocol side of one client connection.
#[derive(Debug)]
pub struct Connection(inner::Connection);

/// One client command, from decoding until its answer is encoded.
#[derive(Debug)]
pub struct Call {
    inner: inner::Call,
    /// The slots whose replies will hold an encoded result.
    result_slots: Vec<u32>,
}

impl Connection {
    /// A new connection to a node that accepts values up to `value_bytes_max`.
    pub fn new(value_bytes_max: usize) -> Self {
        Self(inner::Connection::new(value_bytes_max))
    }

    /// Requires authentication with one of these tokens; `None` disables authentication.
    #[must_use]
    pub fn with_tokens(self, tokens: Option<Arc<Tokens>>) -> Self {
        Self(self.0.with_tokens(tokens))
    }

    /// Whether the client is authenticated, or need not be. Until then, tight size limits apply.
    pub fn is_authenticated(&self) -> bool {
        self.0.is_authenticated()
    }

    #[doc(hidden)]
    pub fn is_let_in(&self) -> bool {
        self.is_authenticated()
    }

    /// The number of failed authentication attempts since the last call.
    pub fn take_failures(&mut self) -> u32 {
        self.0.take_failures()
    }

    /// Sets the remaining authentication lockout in milliseconds, if any.
    pub fn deny_for(&mut self, denied_ms: Option<u64>) {
        self.0.deny_for(denied_ms);
    }

    /// Takes the next call out of `buffer`, or `None` when more bytes are needed.
    ///
    /// Between two calls of this function the shell may only append to `buffer`. Calls are
    /// answered in the order in which they were taken. After one that [closes](Call::closes)
    /// nothing more is read. After a WATCH, the first EVAL of a script, or a CLIENT command on
    /// connections, nothing is read until that call is answered.
    pub fn decode(&mut self, now: Mono, buffer: &mut BytesMut) -> Option<Call> {
        self.0.decode(now, buffer).map(|inner| Call { inner, result_slots: Vec::new() })
    }

    /// Whether the decoder is in the middle of a request and awaits the rest.
    pub fn is_inside(&self) -> bool {
        self.0.is_inside()
    }

    /// A lower bound on the further bytes needed for progress; 1 if it is unknown.
    pub fn awaited_bytes(&self, buffer: &[u8]) -> usize {
        self.0.awaited_bytes(buffer)
    }

    /// Appends a final error in the client's protocol. No call may be pending.
    pub fn put_farewell(&self, text: &str, out: &mut BytesMut) {
        self.0.put_farewell(text, out);
    }

    /// Appends the answer to the oldest call that waits, which [is ready](Call::is_ready).
    ///
    /// # Panics
    /// When replies are missing.
    pub fn encode(&mut self, call: Call, facts: &Facts<'_>, out: &mut BytesMut) {
        self.0.encode(call.inner, facts, out);
    }
}

impl Call {
    /// The next request for a shard, and the slot under which to return its reply. `None` if there
    /// is none now; call again after each reply.
    pub fn next_request(&mut self) -> Option<(u32, Box<Request>)> {
        let (slot, request) = self.inner.next_request()?;
        if matches!(&request.op, Op::Conditional(command) if legacy::has_result(command)) {
            self.result_slots.push(slot);
        }
        Some((slot, Box::new((*request).into())))
    }

    /// Takes the reply to the request with this `slot`. Returns how many of its
    /// [bytes](reply_bytes) are not retained for the answer.
    ///
    /// # Panics
    ///
    /// When that request was not handed out or is answered already.
    pub fn on_reply(&mut self, slot: u32, given: impl Into<Box<Reply>>) -> usize {
        let mut reply: Box<peerage_core::api::Reply> = Box::new((*given.into()).into());
        let Some(index) = self.result_slots.iter().position(|&it| it == slot) else {
            return self.inner.on_reply(slot, reply);
        };
        self.result_slots.swap_remove(index);
        // The caller has counted the encoded result, which is kept or dropped as a whole.
        let bytes = inner::reply_bytes(&reply);
        legacy::decode_result(&mut reply);
        if self.inner.on_reply(slot, reply) == 0 { 0 } else { bytes }
    }

    /// Whether the answer can be written.
    pub fn is_ready(&self) -> bool {
        self.inner.is_ready()
    }

    /// Whether the connection is closed after the answer.
    pub fn closes(&self) -> bool {
        self.inner.closes()
    }
}

/// Copies small values out of a reply that must wait for its client. Such a value is a slice of its
/// whole turn's write buffer, which it would otherwise keep in memory.
pub fn detach(reply: &mut Reply) {
    let mut own = reply.clone().into();
    inner::detach(&mut own);
    *reply = own.into();
}

/// The approximate memory held by a reply's keys and values, in bytes.
pub fn reply_bytes(reply: &Reply) -> usize {
    inner::reply_bytes(&reply.clone().into())
}
