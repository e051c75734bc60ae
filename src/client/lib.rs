//! An async client with failover across several nodes. Every request has one of three outcomes:
//! success, refused (not applied) or unknown.
//!
//! ```no_run
//! use peerage_client::{Client, Error, Level};
//!
//! # async fn example() -> Result<(), Error> {
//! let mut client = Client::new(["127.0.0.1:6379", "127.0.0.1:6380"]);
//! client.set("user:1", "Ada").await?;
//! assert_eq!(client.get("user:1").level(Level::All).await?.as_deref(), Some(&b"Ada"[..]));
//!
//! // Two people fill one cart. What both of them wrote stays, and the next one sees it all.
//! let seen = client.siblings("cart").await?;
//! client.set("cart", "milk").after(&seen.context).expires_at_ms(seen.expires_ms).await?;
//!
//! match client.delete("user:1").await {
//!     Ok(deleted) => println!("it was there: {}", deleted.existed),
//!     Err(Error::Refused(refused)) => println!("nothing was applied: {refused}"),
//!     Err(Error::Unknown(unknown)) => println!("read the key to see: {unknown}"),
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Invariant: a write is sent to a second node only if the first certainly did not apply it,
//! because it was unreachable or refused. Otherwise the outcome is [`Error::Unknown`], and only the
//! caller knows whether writing twice is safe. A read fails over whenever a node does not answer.
//! So does a write with a request id ([`Request::id`]), because nodes deduplicate those. The client
//! sends nothing in the background and never sleeps: if all nodes refuse temporarily,
//! [`Error::retry_after_ms`] says how long to wait.
//!
//! A secondary that answers a write with "Not primary" names the primary. The client sends the
//! write there, and keeps that address among its nodes.
//!
//! [`Client::get_typed`] and [`Client::set_typed`] keep a hash a hash, and so for every Redis type.
//!
//! [`Client::changes`] follows the changes of a bucket.
//!
//! [`Client::with_session`] adds read-your-writes and monotonic reads across nodes.
//!
//! A client has one connection at a time, with one request or one [`Client::pipeline`] in flight.
//! Clone it for each concurrent task; clones copy the settings and share no state. Dropping a
//! request's future drops the connection too, and the next request opens a new one.
//!
//! The crate `peerage` exports this one as `peerage::client`. Hidden items serve the other crates
//! of Peerage, and have no stable interface.

mod answer;
mod call;
mod changes;
mod conditional;
mod connection;
mod error;
mod id;
#[doc(hidden)]
pub mod json;
mod request;
mod scan;
mod search;
#[cfg(test)]
mod tests;
#[doc(hidden)]
pub mod tls;
mod typed;

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

pub use peerage_core::api::collection::Kind as ValueType;
pub use peerage_core::api::{Consistency as Level, Known, RequestId};
use peerage_core::causality::SessionToken;
use peerage_core::limits;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;

pub use answer::Answer;
pub use call::{Call, Item, Kind};
pub use changes::{Change, ChangeBatch, Changes, is_temporary};
use connection::Connection;
pub use error::{Error, Reason, Refused, Unknown};
pub use id::new_request_id;
pub use request::{Context, Deleted, Request, Siblings, Written};
pub use scan::{Page, Record, Scan};
pub use search::{Hit, Hits, ValueCount};
pub use tls::Tls;
pub use typed::{TypedSiblings, TypedValue};

/// How long to wait for a reply beyond the request's own timeout.
const REPLY_GRACE: Duration = Duration::from_secs(2);
/// How many redirects one request follows. More would mean that an election is in progress.
const REDIRECTS_MAX: usize = 3;

/// A client that fails over across nodes, starting with the one that answered last.
#[derive(Debug)]
pub struct Client {
    nodes: Vec<String>,
    /// Index of the node to try first.
    first: usize,
    timeout: Option<Duration>,
    /// The authentication token, sent first on every connection.
    token: Option<Token>,
    tls: Option<Tls>,
    /// Takes the place of the network, for a client inside a node.
    streams: Option<mpsc::Sender<DuplexStream>>,
    /// The bucket, if it is not `default`.
    bucket: Option<String>,
    /// The session token, if sessions are enabled.
    session: Option<String>,
    /// The open connection, kept only if all of its requests were answered.
    connection: Option<Connection>,
}

/// An access token, which `Debug` does not show.
#[derive(Clone)]
struct Token(String);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(redacted)")
    }
}

/// The result of sending a request to one node.
enum Attempt {
    Done(Answer),
    /// Not applied; another node may succeed.
    Elsewhere(Reason),
    /// Not applied; the node with this index is the primary.
    Redirect(usize, Reason),
    Over(Error),
}

impl Client {
    /// A client for the nodes at these addresses (HOST:PORT). It connects on the first request.
    ///
    /// # Panics
    ///
    /// If `nodes` is empty.
    pub fn new<N: Into<String>>(nodes: impl IntoIterator<Item = N>) -> Self {
        // If a URL is given by mistake, errors must not repeat its password.
        let redacted = |node: String| match node.rsplit_once('@') {
            Some((_, host)) => format!("(redacted)@{host}"),
            None => node,
        };
        let nodes: Vec<String> = nodes.into_iter().map(Into::into).map(redacted).collect();
        assert!(!nodes.is_empty(), "a client has at least one address");
        let (timeout, token, bucket, session) = (None, None, None, None);
        let (tls, streams, connection) = (None, None, None);
        Self { nodes, first: 0, timeout, token, tls, streams, bucket, session, connection }
    }

    /// Uses this bucket, which must exist.
    #[must_use]
    pub fn with_bucket(self, bucket: impl Into<String>) -> Self {
        Self { bucket: Some(bucket.into()), ..self }
    }

    /// Enables a session: read-your-writes and monotonic reads, on any node and at any consistency
    /// level. Pass the token of another client ([`Client::session`]) to continue its session, or an
    /// empty string to start a new one.
    #[must_use]
    pub fn with_session(self, session: impl Into<String>) -> Self {
        Self { session: Some(session.into()), ..self }
    }

    /// The session token, to store or to pass to another client; `None` without a session.
    pub fn session(&self) -> Option<&str> {
        self.session.as_deref()
    }

    /// Sets the request timeout, from 1 ms to one minute. The default is one second for reads and
    /// two for writes.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sets the authentication token, which every node must have in its tokens file.
    #[must_use]
    pub fn with_token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(Token(token.into()));
        self.connection = None;
        self
    }

    /// Connects with TLS, and never without it.
    #[must_use]
    pub fn with_tls(self, tls: Tls) -> Self {
        Self { tls: Some(tls), connection: None, ..self }
    }

    /// Starts with the node at this index, modulo the number of nodes.
    #[must_use]
    pub fn starting_at(mut self, place: usize) -> Self {
        self.first = place % self.nodes.len();
        self.connection = None;
        self
    }

    /// Sends `call`, failing over to the next node where that is safe. A missing key is a
    /// successful reply; see [`Answer::is_not_found`].
    pub async fn call(&mut self, call: &Call) -> Result<Answer, Error> {
        let mut reasons = Vec::new();
        let mut unknown = None;
        let mut untried: VecDeque<usize> =
            (self.first..self.nodes.len()).chain(0..self.first).collect();
        let mut redirects = 0;
        while let Some(index) = untried.pop_front() {
            let line = self.line(call, unknown.is_some());
            match self.attempt(index, &line, call).await {
                Attempt::Done(answer) => {
                    self.first = index;
                    if let Some(session) = answer.text("session") {
                        self.session = Some(session);
                    }
                    return Ok(answer);
                }
                Attempt::Elsewhere(reason) => reasons.push(reason),
                Attempt::Redirect(primary, reason) => {
                    reasons.push(reason);
                    redirects += 1;
                    if redirects <= REDIRECTS_MAX {
                        untried.retain(|&other| other != primary);
                        untried.push_front(primary);
                    }
                }
                // A refused retry does not resolve the unknown outcome of an earlier attempt,
                // unless the refusal is the result that the nodes remember for its id.
                Attempt::Over(Error::Refused(refused))
                    if unknown.is_none() || refused.is_result() =>
                {
                    return Err(Error::Refused(refused));
                }
                Attempt::Over(Error::Refused(_)) => break,
                Attempt::Over(Error::Unknown(lost)) if call.id().is_some() => unknown = Some(lost),
                Attempt::Over(Error::Unknown(lost)) => return Err(Error::Unknown(lost)),
            }
        }
        if let Some(unknown) = unknown {
            return Err(Error::Unknown(unknown));
        }
        Err(Error::Refused(Refused { reasons, is_final: false }))
    }

    /// Pipelines the calls over one connection and returns their outcomes in order. It uses the
    /// first reachable node and never fails over. If the connection breaks, the remaining writes
    /// are unknown and the remaining reads are refused. After that, or if the node could serve none
    /// of the calls, later calls go to the next node. If a secondary redirects all of the calls,
    /// they are sent to the primary; if it redirects some, later calls are.
    pub async fn pipeline(&mut self, calls: &[Call]) -> Vec<Result<Answer, Error>> {
        for _ in 0..REDIRECTS_MAX {
            let outcomes = self.pipeline_once(calls).await;
            let is_redirect = |it: &Result<Answer, Error>| {
                it.as_ref().is_err_and(|error| error.code() == Some("not_primary"))
            };
            if calls.is_empty() || !outcomes.iter().all(is_redirect) {
                return outcomes;
            }
        }
        self.pipeline_once(calls).await
    }

    async fn pipeline_once(&mut self, calls: &[Call]) -> Vec<Result<Answer, Error>> {
        let mut connection = match self.connect().await {
            Ok(connection) => connection,
            Err(refused) => {
                return calls.iter().map(|_| Err(Error::Refused(refused.clone()))).collect();
            }
        };
        let lines: String = calls.iter().map(|call| self.line(call, false)).collect();
        let mut answers = Vec::with_capacity(calls.len());
        let reply_timeout = self.reply_timeout(&lines);
        let done =
            connection.exchange(lines.as_bytes(), calls.len(), reply_timeout, &mut answers).await;
        let node = connection.node().to_owned();
        let primary = answers.iter().rev().find_map(|answer| self.named_primary(answer));
        let mut outcomes: Vec<_> = answers.into_iter().map(|answer| judge(answer, &node)).collect();
        self.join_sessions(outcomes.iter().flatten().filter_map(|answer| answer.text("session")));
        if let Err(error) = &done {
            let lost = calls.iter().skip(outcomes.len());
            outcomes.extend(lost.map(|call| Err(unanswered(call.kind(), &node, error))));
        }
        if let Some(primary) = primary {
            self.first = primary;
        } else if done.is_err() || outcomes.iter().all(may_succeed_elsewhere) {
            // Send the next request to another node, if there is one.
            self.first = (self.first + 1) % self.nodes.len();
        } else {
            self.connection = Some(connection);
        }
        outcomes
    }

    /// The index of the primary, if `answer` is a redirect. An unknown address joins the nodes.
    fn named_primary(&mut self, answer: &Answer) -> Option<usize> {
        let address = answer.text("primary_addr").filter(|it| !it.is_empty() && !answer.is_ok())?;
        let known = self.nodes.iter().position(|node| *node == address);
        known.or_else(|| {
            (self.nodes.len() < limits::NODES_MAX).then(|| {
                self.nodes.push(address);
                self.nodes.len() - 1
            })
        })
    }

    /// The wire form of `call`, with the client's timeout, bucket and session token.
    fn line(&self, call: &Call, is_retry: bool) -> String {
        let mut call = call.clone();
        if call.is_first_attempt && !is_retry {
            call = call.json("first_try", "true");
        }
        if let Some(timeout) = self.timeout {
            let ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
            call = call.number("timeout_ms", ms);
        }
        if let Some(bucket) = &self.bucket {
            call = call.text("bucket", bucket);
        }
        match &self.session {
            Some(session) if call.is_in_session() => call.text("session", session).line(),
            Some(_) | None => call.line(),
        }
    }

    /// The timeout for a reply. By default a node allows a large request a second for each MiB.
    fn reply_timeout(&self, sent: &str) -> Duration {
        let default = Duration::from_millis(u64::from(limits::WRITE_TIMEOUT_MS));
        let extra = Duration::from_secs((sent.len() >> 20) as u64);
        self.timeout.unwrap_or(default + extra) + REPLY_GRACE
    }

    async fn attempt(&mut self, index: usize, line: &str, call: &Call) -> Attempt {
        let node = self.nodes[index].clone();
        let open = self.connection.take().filter(|connection| connection.node() == node);
        let mut connection = match open {
            Some(connection) => connection,
            None => match self.open(&node).await {
                Ok(connection) => connection,
                Err(reason) if reason.is_of_this_node() => return Attempt::Elsewhere(reason),
                Err(reason) => return Attempt::Over(Error::Refused(Refused::from(reason))),
            },
        };
        let mut answers = Vec::with_capacity(1);
        let reply_timeout = self.reply_timeout(line).saturating_add(call.wait);
        let done = connection.exchange(line.as_bytes(), 1, reply_timeout, &mut answers).await;
        match (done, answers.pop()) {
            (Ok(()), Some(answer)) => {
                self.connection = Some(connection);
                if let Some(primary) = self.named_primary(&answer) {
                    return Attempt::Redirect(primary, Reason::of(&node, &answer));
                }
                match judge(answer, &node) {
                    Ok(answer) => Attempt::Done(answer),
                    Err(Error::Refused(refused)) if !refused.is_final => {
                        Attempt::Elsewhere(last_reason(refused))
                    }
                    Err(error) => Attempt::Over(error),
                }
            }
            (Err(error), _) => match unanswered(call.kind(), &node, &error) {
                Error::Refused(refused) => Attempt::Elsewhere(last_reason(refused)),
                error @ Error::Unknown(_) => Attempt::Over(error),
            },
            (Ok(()), None) => unreachable!("an exchange that succeeds has its answer"),
        }
    }

    async fn open(&self, node: &str) -> Result<Connection, Reason> {
        if let Some(streams) = &self.streams {
            return Connection::in_process(node, streams).await;
        }
        let token = self.token.as_ref().map(|token| token.0.as_str());
        Connection::open(node, self.tls.as_ref(), token).await
    }

    /// The open connection, or a new one to the next reachable node.
    async fn connect(&mut self) -> Result<Connection, Refused> {
        if let Some(connection) = self.connection.take() {
            return Ok(connection);
        }
        let mut reasons = Vec::new();
        for _ in 0..self.nodes.len() {
            let node = &self.nodes[self.first];
            match self.open(node).await {
                Ok(connection) => return Ok(connection),
                // The other nodes would refuse for the same reason.
                Err(reason) if !reason.is_of_this_node() => return Err(Refused::from(reason)),
                Err(reason) => reasons.push(reason),
            }
            self.first = (self.first + 1) % self.nodes.len();
        }
        Err(Refused { reasons, is_final: false })
    }
}

#[doc(hidden)]
impl Client {
    /// Sends each new connection to a node in this process.
    pub fn connect_in_process(&mut self, streams: mpsc::Sender<DuplexStream>) {
        self.streams = Some(streams);
    }

    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Goes on with the node after the one at this address, or else after the present one.
    pub fn leave_node(&mut self, node: Option<&str>) {
        if self.nodes.len() > 1 {
            let named = self.nodes.iter().rposition(|known| Some(known.as_str()) == node);
            self.first = (named.unwrap_or(self.first) + 1) % self.nodes.len();
            self.connection = None;
        }
    }

    /// Merges the session tokens of concurrent requests or clients into this client's session.
    pub fn join_sessions(&mut self, seen: impl Iterator<Item = String>) {
        let Some(own) = &self.session else { return };
        let mut joined = SessionToken::default();
        for token in std::iter::once(own.clone()).chain(seen) {
            let token = json::from_base64_url(&token).ok();
            if let Some(seen) = token.and_then(|token| SessionToken::decode(&token)) {
                joined.join(&seen);
            }
        }
        self.session = Some(json::base64_url(&joined.encode()));
    }
}

/// A client with the same nodes and settings, and its own connection.
impl Clone for Client {
    fn clone(&self) -> Self {
        Self {
            nodes: self.nodes.clone(),
            first: self.first,
            timeout: self.timeout,
            token: self.token.clone(),
            tls: self.tls.clone(),
            streams: self.streams.clone(),
            bucket: self.bucket.clone(),
            session: self.session.clone(),
            connection: None,
        }
    }
}

fn judge(answer: Answer, node: &str) -> Result<Answer, Error> {
    if answer.is_ok() || answer.is_not_found() {
        return Ok(answer);
    }
    let reason = Reason::of(node, &answer);
    if answer.text("outcome").as_deref() == Some("unknown") {
        return Err(Error::Unknown(Unknown { node: reason.node, text: reason.text }));
    }
    Err(Error::Refused(Refused::from(reason)))
}

/// Whether the request was refused for a reason that another node may not have.
fn may_succeed_elsewhere(outcome: &Result<Answer, Error>) -> bool {
    matches!(outcome, Err(Error::Refused(refused)) if !refused.is_final)
}

/// The outcome of a request that was sent but not answered.
fn unanswered(kind: Kind, node: &str, error: &std::io::Error) -> Error {
    match kind {
        Kind::Read => Error::Refused(Refused::from(Reason::silent(node, error))),
        Kind::Write => Error::Unknown(Unknown::silent(node, error)),
    }
}

fn last_reason(mut refused: Refused) -> Reason {
    refused.reasons.pop().expect("a refusal has a reason")
}
