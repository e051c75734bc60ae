//! The client of one request: its authentication, and the commands that it runs on the node.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use axum::extract::{FromRequestParts, MatchedPath};
use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use bytes::{Bytes, BytesMut};
use peerage_core::api::access::scope::{AccessScope, forbidden};
use peerage_core::api::{
    Access, AccessChange, Denial, Fault, Reply, Request, Role, Tokens, Variation,
};
use peerage_core::cluster::ring::Status;
use peerage_core::limits::{INBOX_BYTES_MAX, INBOX_INPUTS_MAX};
use peerage_core::wire::stats::RequestCounters;
use peerage_core::wire::{self, ControlAnswer, ControlCall, ControlRequest};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::oneshot;

use super::App;
use super::connection::Remote;
use super::problem::{Details, Problem};
use crate::client::per_address::Origin;
use crate::shared::{Shared, Stage};
use crate::threads::control::ControlMail;
use crate::threads::shard::Mail;

/// The least weight of a request in a shard's mailbox, so that its byte limit bounds their number.
const REQUEST_WEIGHT_MIN: usize = INBOX_BYTES_MAX / INBOX_INPUTS_MAX;

/// The routes that a limited token may use, by the word after `/v1/`. They learn about keys only
/// through a codec, which holds them to the scope.
const ROUTES_IN_SCOPE: [&str; 12] = [
    "access",
    "batch",
    "buckets",
    "changes",
    "conflicts",
    "databases",
    "explain",
    "kv",
    "part",
    "ring",
    "scan",
    "search",
];

/// The node behind the HTTP port.
#[derive(Debug)]
pub(super) struct Backend {
    pub(super) shared: Arc<Shared>,
    counters: Arc<RequestCounters>,
    /// Counts requests, which go to the shards in turn.
    submitted: AtomicUsize,
}

/// A client that has sent a valid token or none. Its role is checked for each command.
#[derive(Debug)]
pub(super) struct Caller {
    pub(super) app: Arc<App>,
    pub(super) shared: Arc<Shared>,
    access: Access,
    remote: Option<SocketAddr>,
    degraded: Degraded,
}

/// Whether a command of one HTTP request was served without a majority.
#[derive(Clone, Debug, Default)]
pub(super) struct Degraded(Arc<AtomicBool>);

impl Degraded {
    pub(super) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The encoded answer to a command, and what its replies said besides.
#[derive(Default)]
struct Exchanged {
    answer: BytesMut,
    /// The causal context of the value that a plain read shows.
    context: Bytes,
    /// The code of a fault, which RESP leaves out.
    code: Option<&'static str>,
}

/// A line of newline-JSON. A field that is null counts as missing.
#[derive(Serialize)]
struct Line<'a, T> {
    cmd: &'a str,
    #[serde(flatten)]
    fields: T,
}

impl FromRequestParts<Arc<App>> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, Problem> {
        let shared = Arc::clone(&app.backend()?.shared);
        let (security, now) = (&shared.security, shared.clock.mono());
        let mut access = Access::new(security.tokens());
        if let Some(header) =
            parts.headers.get(AUTHORIZATION).filter(|_| !access.is_authenticated())
        {
            let (scheme, token) = header.to_str().unwrap_or_default().split_once(' ').unzip();
            let token =
                token.filter(|_| scheme.is_some_and(|it| it.eq_ignore_ascii_case("bearer")));
            let token = token.ok_or(Denial::NotAuthenticated)?.trim();
            let origin = parts.extensions.get::<Remote>().expect("a request has its remote").origin;
            access.deny_for(security.failures.denied_ms(origin, now));
            let granted = access.authenticate(None, token.as_bytes());
            if let Some(digests) = access.take_wrong_tokens() {
                security.failures.add_tokens(origin, &digests, now);
            }
            granted?;
        }
        if access.scope().is_some() {
            let route = parts.extensions.get::<MatchedPath>().map_or("", MatchedPath::as_str);
            let word = route.strip_prefix("/v1/").and_then(|rest| rest.split('/').next());
            if !word.is_some_and(|word| ROUTES_IN_SCOPE.contains(&word)) {
                return Err(forbidden(&format!("use {route}")).into());
            }
        }
        let remote = parts.extensions.get::<Remote>().map(|it| it.addr);
        let degraded = parts.extensions.get().cloned().unwrap_or_default();
        Ok(Self { app: Arc::clone(app), shared, access, remote, degraded })
    }
}

impl Caller {
    /// Fails unless the client has at least this role. Handlers call it before they read a body.
    pub(super) fn require(&self, role: Role) -> Result<(), Problem> {
        Ok(self.access.require(role)?)
    }

    /// Gives the client the role and the scope that its token has now. Returns whether it may
    /// have lost any access.
    pub(super) fn reload_tokens(&mut self) -> bool {
        let tokens = self.shared.security.tokens();
        tokens.is_some_and(|tokens| self.access.use_tokens(&tokens) != AccessChange::None)
    }

    /// Waits until the client's token is revoked.
    async fn revoked(&self) {
        let Some(tokens) = &self.shared.security.tokens else { return pending().await };
        let mut access = self.access.clone();
        let is_revoked = |tokens: &Arc<Tokens>| access.use_tokens(tokens) == AccessChange::Revoked;
        // The sender lives as long as the node's state, so the wait cannot fail.
        let _ = tokens.subscribe().wait_for(is_revoked).await;
    }

    /// The highest role that the client has.
    pub(super) fn role(&self) -> Option<Role> {
        Role::ALL.into_iter().rev().find(|role| self.access.require(*role).is_ok())
    }

    /// The scope of the client's token, if it is limited.
    pub(super) fn scope(&self) -> Option<&AccessScope> {
        self.access.scope().map(Arc::as_ref)
    }

    /// Runs a newline-JSON command, and returns the fields of its reply.
    pub(super) async fn run<T: DeserializeOwned>(
        &self,
        cmd: &str,
        fields: impl Serialize,
    ) -> Result<T, Problem> {
        Ok(self.read(cmd, fields).await?.0)
    }

    /// The same, and the causal context of the value if the command is a plain read.
    pub(super) async fn read<T: DeserializeOwned>(
        &self,
        cmd: &str,
        fields: impl Serialize,
    ) -> Result<(T, Bytes), Problem> {
        self.require(Role::Read)?;
        let mut line = serde_json::to_vec(&Line { cmd, fields }).expect("the fields are an object");
        // JSON that was passed through may have line breaks between its tokens.
        line.iter_mut().filter(|byte| **byte == b'\n').for_each(|byte| *byte = b' ');
        line.push(b'\n');
        let Exchanged { answer: reply, context, .. } =
            self.exchange(&mut self.codec()?, Bytes::from(line).into()).await?;
        let unreadable = |error| Problem::unknown(format!("unexpected reply to {cmd}: {error}"));
        if !reply.starts_with(br#"{"ok":true"#) {
            return Err(serde_json::from_slice::<Details>(&reply).map_err(unreadable)?.into());
        }
        Ok((serde_json::from_slice(&reply).map_err(unreadable)?, context))
    }

    /// Runs a Redis command that neither blocks nor returns an array, and returns its reply.
    pub(super) async fn run_redis(
        &self,
        bucket: &str,
        words: &[Vec<u8>],
    ) -> Result<Value, Problem> {
        let (mut codec, mut result) = (self.codec()?, Value::Null);
        for command in [["KV.BUCKET", bucket].map(Vec::from).as_slice(), words] {
            let mut request = BytesMut::from(format!("*{}\r\n", command.len()).as_bytes());
            for word in command {
                request.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
                request.extend_from_slice(word);
                request.extend_from_slice(b"\r\n");
            }
            result = self.exchange(&mut codec, request).await?.redis_reply()?;
        }
        Ok(result)
    }

    /// A connection with the access that the client's token has now. The headers of its request may
    /// be much older than the body.
    fn codec(&self) -> Result<wire::Connection, Problem> {
        let (backend, shared) = (self.app.backend()?, &self.shared);
        let mut codec = wire::Connection::new(shared.config.value_bytes_max);
        codec.set_bytes_max(shared.memory.budget().clients);
        codec.set_access(self.access.clone());
        let tokens = shared.security.tokens();
        if tokens.is_some_and(|tokens| codec.use_tokens(&tokens) == AccessChange::Revoked) {
            return Err(Denial::WrongToken.into());
        }
        codec.set_counters(Arc::clone(&backend.counters));
        // The samples count all connections of a host as one client.
        codec.set_remote(self.remote.map(|it| SocketAddr::new(Origin::of(it.ip()).0, 0)));
        codec.use_view(&shared.view.borrow());
        Ok(codec)
    }

    async fn exchange(
        &self,
        codec: &mut wire::Connection,
        mut command: BytesMut,
    ) -> Result<Exchanged, Problem> {
        let (backend, shared) = (self.app.backend()?, &self.shared);
        let mut call = codec.decode(shared.clock.mono(), &mut command).expect("it is complete");
        self.audit(codec);
        wire::Pipeline::fit_alone(&mut call, &shared.view.borrow());
        let (mut exchanged, mut has_written) = (Exchanged::default(), false);
        while let Some((slot, request)) = call.next_request() {
            // A write that is under way gets its true outcome.
            has_written |= request.op.is_write();
            let reply = tokio::select! {
                biased;
                () = self.revoked(), if !has_written => return Err(Denial::WrongToken.into()),
                reply = backend.submit(request) => reply?,
            };
            self.degraded.0.fetch_or(matches!(*reply, Reply::Degraded(_)), Ordering::Relaxed);
            if let Reply::Read(read) = reply.unmarked() {
                exchanged.context = wire::plain_context(read);
            } else if let Reply::Fault(fault) = &*reply {
                exchanged.code = Some(fault.code());
            }
            call.on_reply(slot, reply);
        }
        if let Some(request) = call.control_mut().and_then(ControlCall::take_request) {
            let answer = self.app.ask_control(request).await?;
            call.control_mut().expect("the call has asked").on_answer(answer);
        }
        let view = shared.view.borrow().clone();
        codec.encode(call, &shared.facts(shared.clock.now(), &view, 0), &mut exchanged.answer);
        self.audit(codec);
        Ok(exchanged)
    }

    fn audit(&self, codec: &mut wire::Connection) {
        let Some(mut events) = codec.take_audit_events() else { return };
        for event in &mut events {
            (event.protocol, event.addr) = ("http", self.remote);
        }
        let view = self.shared.view.borrow().clone();
        crate::audit::write(&events, &self.shared.facts(self.shared.clock.now(), &view, 0));
    }
}

impl Exchanged {
    /// The answer as a RESP2 error, number, string or null.
    fn redis_reply(&self) -> Result<Value, Problem> {
        let answer = String::from_utf8_lossy(&self.answer);
        let (line, rest) = answer.split_once("\r\n").unwrap_or_default();
        match line.split_at_checked(1).unwrap_or_default() {
            ("-", error) => Err(Problem::of_redis(error, self.code)),
            ("+", text) => Ok(text.into()),
            (":", digits) => Ok(digits.parse::<i64>().ok().into()),
            ("$", "-1") => Ok(Value::Null),
            ("$", _) => Ok(rest.trim_end().into()),
            _ => Err(Problem::unknown("unexpected reply to a Redis command")),
        }
    }
}

impl App {
    /// The state of the ring; `None` before the node is a member.
    pub(super) async fn ring_status(&self) -> Result<Option<Status>, Problem> {
        match self.ask_control(ControlRequest::Status).await? {
            ControlAnswer::Status(ring) => Ok(ring),
            ControlAnswer::Plan(_) => unreachable!("a status request gets a status"),
        }
    }

    async fn ask_control(&self, request: ControlRequest) -> Result<ControlAnswer, Problem> {
        let _turn = self.control_turn.lock().await;
        let backend = self.backend()?;
        let (sender, receiver) = oneshot::channel();
        backend.shared.control.post(ControlMail::Operator(request, sender), 0);
        backend.answer(receiver).await.ok_or_else(|| Fault::ShuttingDown.into())
    }
}

impl Backend {
    /// Call it once for a node. The counters are then written only by the HTTP thread.
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let counters = shared.stats.gauges.add_request_counters();
        Self { shared, counters, submitted: AtomicUsize::new(0) }
    }

    pub(super) fn check_running(&self) -> Result<(), Fault> {
        if *self.shared.stage.borrow() == Stage::Running {
            Ok(())
        } else {
            Err(Fault::ShuttingDown)
        }
    }

    async fn submit(&self, request: Box<Request>) -> Result<Box<Reply>, Problem> {
        let shards = &self.shared.shards;
        let turn = self.submitted.fetch_add(1, Ordering::Relaxed);
        let needs_one_shard = request.variation == Some(Variation::AtOneInstant);
        let mailbox = &shards[if needs_one_shard { 0 } else { turn % shards.len() }];
        mailbox.room(INBOX_BYTES_MAX).await;
        let (is_write, weight) = (request.op.is_write(), request.op.bytes());
        let (sender, receiver) = oneshot::channel();
        mailbox.post(Mail::Local(request, sender), weight.max(REQUEST_WEIGHT_MIN));
        self.answer(receiver).await.ok_or_else(|| {
            if is_write {
                Problem::unknown("the node stopped; the write may or may not have been applied")
            } else {
                Fault::ShuttingDown.into()
            }
        })
    }

    /// Waits for another thread's answer; `None` if the node ends first.
    async fn answer<T>(&self, receiver: oneshot::Receiver<T>) -> Option<T> {
        tokio::select! {
            biased;
            answer = receiver => answer.ok(),
            () = self.shared.stage_reached(Stage::Ended) => None,
        }
    }
}
