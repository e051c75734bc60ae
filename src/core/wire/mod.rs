//! The codecs: bytes to requests, replies to bytes. Slices in, buffers out; nothing waits here.
//!
//! [`Connection`] is one client connection, whatever it speaks. The shell reads bytes into a
//! buffer, takes [`Call`]s out of it, hands their requests to its shard and the replies back to
//! the call, and writes the answers in the order of the calls:
//!
//! ```text
//! bytes -> Connection::decode -> Call -> next_request ... on_reply -> is_ready
//!                                     -> Connection::encode -> bytes
//! ```
//!
//! A shell keeps the calls of a connection in a `Pipeline`, which orders those that share keys.
//! The `Throttle` of its shard decides when they start.
//!
//! Invariants: nothing is allocated from a length that was merely declared; no input makes a codec
//! panic or loop; bytes fed one by one decode as bytes fed at once; what a client did wrong is an
//! answer to it, and closes the connection only where the stream cannot be followed any more.

#![warn(clippy::indexing_slicing, clippy::as_conversions)]

mod allowance;
mod call;
mod check;
mod diagnostics;
mod discovery;
mod facts;
mod hold;
mod json;
mod status;

pub mod peer;
mod pipeline;
mod resp;
mod scope;
mod search;
mod shown;
mod sniff;
pub mod stats;
#[cfg(test)]
mod testing;
mod throttle;
mod write;

use core::net::SocketAddr;
use std::sync::Arc;

pub use crate::shard::FeedBarrier;
use bytes::BytesMut;
pub use status::conditions::{Condition, Conditions};
pub use status::credentials::Fingerprints;
pub use status::gauges::{Gauges, Process};
pub use status::health::Readiness;
pub use status::protocols::ProtocolMismatch;
pub use status::sites::{SiteReport, SiteTraffic};

use crate::api::{Access, AccessChange, Fault, Port, Session, Tokens};
use crate::cluster::View;
use crate::limits::{INLINE_BYTES_MAX, UNAUTHENTICATED_BYTES_MAX};
pub use crate::redis::commands;
use crate::redis::pubsub::{Change, Delivery};
use crate::shard::Meter;
use crate::time::Mono;
use allowance::Allowance;
pub use allowance::too_large;
use call::Answer;
pub use call::{Call, detach, reply_bytes};
pub use diagnostics::{AuditEvent, SlowLogSettings};
pub use discovery::{Advertisement, Discovery, SentinelNews, SentinelWatch};
pub use facts::Facts;
pub use json::{ControlAnswer, ControlCall, ControlRequest};
pub use pipeline::{Admitted, Pipeline, RequestSlot};
pub use resp::{ClientAction, ClientInfo, ClientQuery, ClientsCall, ClientsFound, Part, Served};
pub use resp::{ClientAddress, ModeEvent, Stale, encode_resp2};
pub use search::IndexStatus;
pub use shown::plain_context;
use sniff::Sniffed;
use stats::{Answered, CommandId, RequestCounters};
pub use throttle::{Demand, Overdrafts, Permit, Throttle, ThrottleCounts, Verdict};

/// The protocol side of one client connection.
#[derive(Debug)]
pub struct Connection {
    codec: Codec,
    session: Session,
    value_bytes_max: usize,
    allowance: Allowance,
    /// Where its answers are counted, if anywhere.
    counters: Option<Arc<RequestCounters>>,
    /// The commands that monitors will see when a transaction or script has been answered.
    held_back: Option<Box<diagnostics::monitor::HeldBack>>,
    /// The last command, and when it was decoded.
    last: Option<(CommandId, Mono)>,
    /// The layout by which it places keys; 0 = none.
    epoch: u64,
    /// The address of the client, if the shell knows it.
    remote: Option<SocketAddr>,
    /// When its last blocking command ended. The commands behind that have waited until then.
    unblocked_at: Mono,
    /// The commands that it has split among the shards. Nothing is decoded meanwhile.
    split: Option<Box<resp::Split>>,
    /// The chances to split that it will pass up.
    split_backoff: u8,
    hold: hold::Hold,
    audit_events: Vec<AuditEvent>,
}

#[derive(Debug)]
enum Codec {
    /// The protocol is not detected yet; `searched` bytes of the first line have been scanned.
    Undecided {
        searched: usize,
    },
    Json(json::Decoder),
    Resp(Box<resp::Decoder>),
}

impl Connection {
    /// A new connection to a node that accepts values up to `value_bytes_max`.
    pub fn new(value_bytes_max: usize) -> Self {
        Self {
            codec: Codec::Undecided { searched: 0 },
            session: Session::default(),
            value_bytes_max,
            allowance: Allowance::default(),
            counters: None,
            held_back: None,
            last: None,
            epoch: 0,
            remote: None,
            unblocked_at: Mono(0),
            split: None,
            split_backoff: 0,
            hold: hold::Hold::default(),
            audit_events: Vec::new(),
        }
    }

    /// Counts its answers in `counters`, which belong to the thread that serves it.
    pub fn set_counters(&mut self, counters: Arc<RequestCounters>) {
        self.counters = Some(counters);
    }

    /// Charges its state (`allowance.rs`) to `meter`, which all connections share.
    pub fn set_state_meter(&mut self, meter: Meter) {
        self.allowance.state = meter;
    }

    /// The memory of the codec between commands, besides its state, in bytes.
    pub fn idle_bytes(&self) -> usize {
        if let Codec::Resp(decoder) = &self.codec { decoder.idle_bytes() } else { 0 }
    }

    /// Sets the memory for all clients, in bytes.
    #[inline]
    pub fn set_bytes_max(&mut self, bytes_max: usize) {
        self.allowance.bytes_max = bytes_max;
    }

    #[inline]
    pub fn bytes_max(&self) -> usize {
        self.allowance.bytes_max
    }

    /// Requires authentication with one of these tokens; `None` disables authentication.
    #[must_use]
    pub fn with_tokens(mut self, tokens: Option<Arc<Tokens>>) -> Self {
        self.session = Session::new(Access::new(tokens));
        self
    }

    /// Checks the connection against the tokens that are valid now.
    #[inline]
    pub fn use_tokens(&mut self, tokens: &Arc<Tokens>) -> AccessChange {
        self.session.access.use_tokens(tokens)
    }

    /// Whether its client waits for published messages, invalidations or monitored commands.
    pub fn is_listening(&self) -> bool {
        matches!(&self.codec, Codec::Resp(decoder) if decoder.is_listening())
    }

    /// Places the keys of the next calls by the layout of this view.
    #[inline]
    pub fn use_view(&mut self, view: &View) {
        if let Some(layout) = view.layout.as_ref().filter(|layout| layout.epoch != self.epoch) {
            self.epoch = layout.epoch;
            self.hold.is_ruled_out = false;
            self.session.is_standalone = layout.is_standalone();
            self.session.single_partition.clone_from(&layout.extension.partitioning.single);
            self.session.linearizable.clone_from(&layout.extension.linearizable);
        }
    }

    /// Takes over an authentication that another protocol has done.
    pub fn set_access(&mut self, access: Access) {
        self.session.access = access;
    }

    /// Whether the client is authenticated, or need not be. Until then, tight size limits apply.
    pub fn is_authenticated(&self) -> bool {
        self.session.access.is_authenticated()
    }

    /// The number of failed authentication attempts since the last call.
    pub fn take_failures(&mut self) -> u32 {
        self.session.access.take_failures()
    }

    /// The same as the digests of their tokens, if there are any.
    #[inline]
    pub fn take_wrong_tokens(&mut self) -> Option<Vec<[u8; 32]>> {
        self.session.access.take_wrong_tokens()
    }

    /// Sets the remaining authentication lockout in milliseconds, if any.
    pub fn deny_for(&mut self, denied_ms: Option<u64>) {
        self.session.access.deny_for(denied_ms);
    }

    /// Takes the next call out of `buffer`, or `None` when more bytes are needed.
    ///
    /// Between two calls of this function the shell may only append to `buffer`. Calls are
    /// answered in the order in which they were taken. After one that [closes](Call::closes)
    /// nothing more is read. After a WATCH, the first EVAL of a script, or a CLIENT command on
    /// connections, nothing is read until that call is answered.
    pub fn decode(&mut self, now: Mono, buffer: &mut BytesMut) -> Option<Call> {
        let is_monitored = self.is_monitored();
        let mut call = self.next_call(now, buffer, is_monitored);
        if let Some(call) = &mut call {
            call.decoded_at = now;
            call.timeline.work = diagnostics::Work::of(call);
            self.last = Some((call.command, now));
            self.session.note_call();
            self.sample(call, now);
            if call.audit.is_some() {
                self.begin_audit(call);
            }
            if is_monitored {
                self.show_to_monitors(call, now);
            }
        }
        call
    }

    fn next_call(&mut self, now: Mono, buffer: &mut BytesMut, is_monitored: bool) -> Option<Call> {
        if let Codec::Undecided { searched } = &mut self.codec {
            let line_bytes_max = if self.session.access.is_authenticated() {
                INLINE_BYTES_MAX
            } else {
                UNAUTHENTICATED_BYTES_MAX
            };
            match sniff::sniff(buffer, searched, line_bytes_max) {
                Sniffed::NeedMore => return None,
                Sniffed::Json => self.codec = Codec::Json(json::Decoder::new(self.value_bytes_max)),
                Sniffed::Resp => {
                    self.codec = Codec::Resp(Box::new(resp::Decoder::new(self.value_bytes_max)));
                }
                Sniffed::Neither { line_bytes } => return Some(json::not_json(buffer, line_bytes)),
                Sniffed::Http => return Some(Call::close_silently()),
                Sniffed::Tls => return Some(resp::refuse_tls()),
            }
        }
        match &mut self.codec {
            Codec::Undecided { .. } => None,
            Codec::Json(decoder) => decoder.next(buffer, &mut self.session, &self.allowance),
            Codec::Resp(_) if self.split.is_some() => None,
            Codec::Resp(decoder) => {
                decoder.set_monitored(is_monitored);
                decoder.next(now, buffer, &mut self.session, &self.allowance)
            }
        }
    }

    /// Whether [`Connection::decode`] waits for the answer to an earlier call.
    pub fn is_paused(&self) -> bool {
        matches!(&self.codec, Codec::Resp(decoder) if decoder.is_paused())
    }

    /// What the codec knows for CLIENT LIST about the connection `id`, which began at `opened`.
    pub fn describe(&self, id: u64, opened: Mono, now: Mono) -> ClientInfo {
        let seconds = |since: Mono| now.0.saturating_sub(since.0) / 1_000_000;
        let mut info = ClientInfo::default();
        (info.id, info.age_s) = (id, seconds(opened));
        info.idle_s = seconds(self.last.map_or(opened, |(_, at)| at));
        info.command = self.last.map(|(command, _)| (command.name(), None));
        info.token = self.session.access.grant().map(|grant| (grant.name.clone(), grant.digest));
        if let Codec::Resp(decoder) = &self.codec {
            decoder.describe(&mut info);
        }
        info
    }

    /// The memory of an open transaction, and of the arguments of an incomplete command, in bytes.
    pub fn queued_bytes(&self) -> usize {
        if let Codec::Resp(decoder) = &self.codec { decoder.queued_bytes() } else { 0 }
    }

    /// The subscriptions that answers have confirmed or ended since the last call.
    pub fn take_subscription_changes(&mut self) -> Vec<Change> {
        let Codec::Resp(decoder) = &mut self.codec else { return Vec::new() };
        let changes = decoder.take_subscription_changes();
        // The shards have only the channels of applications.
        if self.session.audience.port == Some(Port::Sentinel) { Vec::new() } else { changes }
    }

    /// Whether one of those changes would be a subscription.
    #[inline]
    pub fn has_new_subscription(&self) -> bool {
        matches!(&self.codec, Codec::Resp(decoder) if decoder.has_new_subscription())
            && self.session.audience.port != Some(Port::Sentinel)
    }

    /// Appends a published message, between two answers. The scope is checked for each, because a
    /// subscription outlives an AUTH and a reload of the tokens.
    pub fn put_message(&self, delivery: &Delivery, out: &mut BytesMut) {
        if let Some(end) = self.put_message_head(delivery, out) {
            out.extend_from_slice(&delivery.message);
            out.extend_from_slice(end);
        }
    }

    /// Writes what precedes the body of a published message, and returns what must follow it.
    /// `None` = the connection may not receive the message.
    pub fn put_message_head(&self, delivery: &Delivery, out: &mut BytesMut) -> Option<&[u8]> {
        let Codec::Resp(decoder) = &self.codec else { return None };
        if self.session.access.scope().is_some_and(|it| !delivery.is_in(it)) {
            return None;
        }
        decoder.put_message_head(delivery, out);
        Some(b"\r\n")
    }

    /// Whether the decoder is in the middle of a request and awaits the rest.
    pub fn is_inside(&self) -> bool {
        match &self.codec {
            Codec::Undecided { .. } => false,
            Codec::Json(decoder) => decoder.is_inside(),
            Codec::Resp(decoder) => decoder.is_inside(),
        }
    }

    /// A lower bound on the further bytes needed for progress; 1 if it is unknown.
    pub fn awaited_bytes(&self, buffer: &[u8]) -> usize {
        match &self.codec {
            Codec::Undecided { .. } | Codec::Json(_) => 1,
            Codec::Resp(decoder) => decoder.awaited_bytes(buffer.len()),
        }
    }

    /// Appends a final error in the client's protocol. No call may be pending.
    pub fn put_farewell(&self, text: &str, out: &mut BytesMut) {
        match &self.codec {
            Codec::Json(_) => {
                json::put_refusal(&Fault::BadRequest { text: text.to_owned() }, out);
            }
            Codec::Undecided { .. } | Codec::Resp(_) => {
                out.extend_from_slice(b"-ERR ");
                out.extend_from_slice(text.as_bytes());
                out.extend_from_slice(b"\r\n");
            }
        }
    }

    /// Frees the incomplete request in `buffer`, after [`Connection::decode`] has asked for more.
    /// It is answered with `fault` once it has arrived. Returns whether that was possible.
    pub fn discard_request(&mut self, buffer: &mut BytesMut, fault: Fault) -> bool {
        match &mut self.codec {
            Codec::Undecided { .. } => false,
            Codec::Json(decoder) => decoder.discard(buffer, fault),
            Codec::Resp(decoder) => decoder.discard(buffer, fault),
        }
    }

    /// A last call, which is answered with `fault` after all earlier ones.
    pub fn refuse_rest(&mut self, fault: Fault) -> Call {
        self.session.note_call();
        match &self.codec {
            Codec::Undecided { .. } | Codec::Json(_) => json::refuse(fault).closing(),
            Codec::Resp(decoder) => decoder.refuse(fault).closing(),
        }
    }

    /// Appends the answer to the oldest call that waits, which [is ready](Call::is_ready).
    ///
    /// # Panics
    /// When replies are missing.
    pub fn encode(&mut self, mut call: Call, facts: &Facts<'_>, out: &mut BytesMut) {
        if let Some(sets) = call.sets.take() {
            return self.encode_sets(call, &sets, facts, out);
        }
        let (command, decoded_at, start) = (call.command, call.decoded_at, out.len());
        if let Some(clients) = call.clients_mut().filter(|it| !it.is_answered()) {
            clients.run_alone(&self.describe(facts.connection, facts.now.mono, facts.now.mono));
        }
        let (consistency, excerpt) = (call.consistency, std::mem::take(&mut call.excerpt));
        let (asked, evaluation, slot) = (call.take_asked(), call.take_evaluation(), call.slot);
        let (timeline, mut audit) = (call.timeline, call.audit.take());
        let (is_degraded, is_hit, level) = (call.is_degraded, call.is_hit, call.level);
        let (mut replies, mut answer) = call.into_parts();
        if is_degraded {
            answer.mark_degraded();
        }
        if let (Some(asked), Some(layout)) = (asked, &facts.view.layout) {
            let session = match &mut answer {
                Answer::Json(answer) => answer.session.as_deref_mut(),
                Answer::Resp(_) => self.session.witnessed.as_deref_mut(),
                Answer::Silence => None,
            };
            if let Some(session) = session {
                call::witness::record(session, &asked, &replies, layout.ring());
            }
        }
        // Before expired values are hidden: WATCH must keep the versions as the leader saw them.
        if let (Codec::Resp(decoder), Answer::Resp(resp)) = (&mut self.codec, &mut answer) {
            decoder.on_answer((resp, consistency), &replies, facts.view.layout.as_deref());
            if decoder.redirect((resp, slot), &replies, (facts, self.session.audience.port), out) {
                answer = Answer::Silence;
            }
        }
        if let (Some(event), call::Replies::Walked(walked)) = (&mut audit, &replies) {
            event.keys = Some(walked.count);
        }
        let now = replies.shown_at(facts.cluster_now(), level, facts.view);
        replies.hide_expired(now.unix_ms);
        let is_muted =
            self.codec.modes().is_some().then(|| self.before_answer(&answer, &replies, facts));
        if let Some(counters) = &self.counters {
            let in_run = is_hit.map(|is_hit| (u64::from(is_hit), u64::from(!is_hit)));
            counters.count_reads(in_run.unwrap_or_else(|| replies.hits_and_misses()));
        }
        if let Some(evaluation) = evaluation {
            replies = replies.evaluate(evaluation, now);
        }
        if self.held_back.is_some() {
            self.show_answered(&replies);
        }
        match answer {
            Answer::Silence => {}
            Answer::Json(answer) => json::encode(*answer, replies, facts, out),
            Answer::Resp(answer) => resp::encode(answer, replies, &mut self.session, facts, out),
        }
        self.session.note_answer();
        if let Some(counters) = &self.counters {
            let answered = Answered::of(out.get(start..).unwrap_or_default());
            counters.count(command, answered, facts.now.mono.0.saturating_sub(decoded_at.0));
            self.log_if_slow(excerpt, (decoded_at, &timeline), facts);
        }
        if let Some(event) = audit {
            self.end_audit(&event, out.get(start..).unwrap_or_default());
        }
        if let Some(is_muted) = is_muted {
            self.after_answer(is_muted, start, out);
        }
    }
}

/// The error for a client over the connection limit, in the protocol of its `first` bytes.
pub fn too_many_clients(first: &[u8]) -> BytesMut {
    let mut out = BytesMut::new();
    if first.trim_ascii_start().starts_with(b"{") {
        let what = String::from("too many client connections");
        json::put_refusal(&Fault::Overloaded { what, retry_after_ms: 1_000 }, &mut out);
    } else {
        // The exact message of Redis, which client libraries recognise.
        out.extend_from_slice(b"-ERR max number of clients reached\r\n");
    }
    out
}

/// The error for a client without TLS where it is required, in the protocol of its `first` bytes.
pub fn tls_required(first: &[u8]) -> &'static str {
    if first.trim_ascii_start().starts_with(b"{") {
        "{\"ok\":false,\"error\":\"this node requires TLS\",\"code\":\"tls_required\",\
         \"outcome\":\"refused\"}\n"
    } else {
        "-ERR this node requires TLS\r\n"
    }
}

/// The error for a client over the per-address limit, in the protocol of its `first` bytes.
pub fn too_many_of_address(first: &[u8]) -> BytesMut {
    let mut out = BytesMut::new();
    if first.trim_ascii_start().starts_with(b"{") {
        let what = String::from("too many connections from this address");
        json::put_refusal(&Fault::Overloaded { what, retry_after_ms: 1_000 }, &mut out);
    } else {
        out.extend_from_slice(b"-ERR max number of clients reached for this address\r\n");
    }
    out
}

#[cfg(test)]
mod tests;
