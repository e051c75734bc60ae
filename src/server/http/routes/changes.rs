//! The change feed over HTTP: one long poll, or with `Accept: text/event-stream` a stream of them.
//!
//! In a stream:
//!
//! * Each batch ends with a `cursor` event. A client that reconnects with the last id as
//!   `Last-Event-ID`, as `EventSource` does, resumes there. It may apply each event as it arrives.
//! * A client that is cut off within the first batch of a snapshot, or within a batch that has a
//!   `reset`, gets a `reset` of all slots.
//! * An idle stream gets a cursor every 10 s.
//! * If any key or value of a batch is not UTF-8, all its events have `"encoding":"base64"`.
//! * A failure, a shutdown or a revoked token ends the stream with
//!   `{"event":"error","problem":{...}}`.
//! * `EventSource` gives up at any status but 200. So a GET that would get a 5xx or 429 gets 200
//!   and that `error` event, and the browser retries. A proxy that reaches no node must close the
//!   connection instead of answering 502, or the page must open a new `EventSource`.
//! * The node asks for a batch only when the client has read the previous one, and closes the
//!   connection of a client that reads nothing for `unread_ms`.
//!
//! An id is limited to fit a proxy's usual 8 KiB of headers. It is the cursor if that fits, and
//! otherwise a summary of it, which is also accepted as `cursor`. A summary differs in these ways:
//!
//! * To resume, it needs a replica of every partition.
//! * If the replica that served a partition has restarted or is down, the partition is reset if it
//!   or one of a few neighbours has been written since. With more than 4,096 partitions or about
//!   150 shards in the cluster, that holds at every reconnection.
//! * With another cluster, bucket or prefix it gets a `reset` of all slots, not `bad_cursor`.

use std::convert::Infallible;
use std::fmt::Write as _;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::Extension;
use axum::body::{Body, HttpBody};
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use hyper::body::Frame;
use peerage_core::api::{Fault, Role};
use peerage_core::limits::EVENT_ID_BYTES_MAX;
use peerage_core::shard::{resetting_cursor, summarize_cursor};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::parameters::{Encoding, Level, NoFields, Parameters};
use crate::http::buffers::transfer_time;
use crate::http::caller::Caller;
use crate::http::connection::Allowance;
use crate::http::problem::Problem;
use crate::shared::Stage;

pub(in crate::http) const EVENT_STREAM: &str = "text/event-stream";
const TAKES_TEXT: &str = "a string takes any text";
/// How long each poll of a stream waits, and so how often an idle one is sent a cursor.
const STREAM_WAIT_MS: u32 = 10_000;
/// The longest body of a POST, in bytes. Nearly all of it is the cursor.
const BODY_BYTES_MAX: usize = 4 * 1024 * 1024;

#[derive(Clone, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ChangeOptions {
    /// The default is `default`.
    bucket: Option<String>,
    /// Only keys that begin with this.
    prefix: Option<String>,
    /// The cursor of the previous batch. Without one the feed starts now.
    cursor: Option<String>,
    /// Without a cursor, begin with every key that exists.
    snapshot: Option<bool>,
    /// The most events of a batch; the default is 1000.
    limit: Option<u32>,
    /// How long to wait for an event, 0 (the default) to 30000. A stream ignores it.
    wait_ms: Option<u32>,
    level: Option<Level>,
    encoding: Option<Encoding>,
}

/// Apply the events in order, and store the cursor with them.
#[derive(Serialize, Deserialize, ToSchema)]
struct ChangeBatch {
    events: Vec<ChangeEvent>,
    /// Resumes after these events, on any node.
    cursor: String,
    /// Whether every write has been reported that a read at the same level would have seen.
    caught_up: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<Encoding>,
}

#[derive(Serialize, Deserialize, ToSchema)]
struct ChangeEvent {
    /// `set`, `delete` or `reset`.
    event: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The Redis slot of the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    slot: Option<u16>,
    #[serde(flatten)]
    state: KeyState,
    /// Every concurrent value, if there are several.
    #[serde(skip_serializing_if = "Option::is_none")]
    siblings: Option<Vec<KeyState>>,
    /// Of a `reset`: the first and last slot of each range whose keys are sent again.
    #[serde(skip_serializing_if = "Option::is_none")]
    slots: Option<Vec<Vec<u16>>>,
    /// Only in a stream, where each event has its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<Encoding>,
}

#[derive(Serialize, Deserialize, ToSchema)]
struct KeyState {
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// `hash`, `set`, `list`, `zset`, `stream` or `ReJSON-RL` if the value is the JSON text of one.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    kind: Option<String>,
    /// The elements of a large collection. Its value is `null`; read it from `/v1/part`.
    #[serde(skip_serializing_if = "Option::is_none")]
    length: Option<u64>,
    /// The size of such a collection.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<u64>,
    /// When the value expires, in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_ms: Option<u64>,
}

/// Follow the changes of a bucket
#[utoipa::path(get, path = "/v1/changes", tag = "buckets", security(("token" = ["read"])),
    params(ChangeOptions, ("Last-Event-ID" = Option<String>, Header, nullable = false,
        description = "A cursor, which takes the place of the parameter")),
    responses((status = 200, description = "One batch, or server-sent events if they are accepted",
        content((ChangeBatch = "application/json"), (String = "text/event-stream")))))]
pub(super) async fn changes(
    caller: Result<Caller, Problem>,
    Extension(allowance): Extension<Allowance>,
    headers: HeaderMap,
    Parameters(options): Parameters<ChangeOptions>,
) -> Result<Response, Problem> {
    let response = match caller {
        Ok(caller) => respond(Feed { caller, options, allowance }, &headers).await,
        Err(problem) => Err(problem),
    };
    match response {
        // An EventSource reconnects when a stream ends, but never after a status other than 200.
        Err(problem) if problem.is_temporary() && accepts_stream(&headers) => {
            Ok(([(CONTENT_TYPE, EVENT_STREAM)], error_event(problem)).into_response())
        }
        response => response,
    }
}

/// Follow the changes of a bucket, from a cursor of any length
#[utoipa::path(post, path = "/v1/changes", operation_id = "postChanges", tag = "buckets",
    security(("token" = ["read"])), request_body = ChangeOptions,
    responses((status = 200, description = "One batch, or server-sent events if they are accepted",
        content((ChangeBatch = "application/json"), (String = "text/event-stream")))))]
pub(super) async fn post_changes(
    caller: Caller,
    Extension(allowance): Extension<Allowance>,
    headers: HeaderMap,
    Parameters(NoFields {}): Parameters<NoFields>,
    body: Body,
) -> Result<Response, Problem> {
    caller.require(Role::Read)?;
    let too_large = |_| Problem::bad_request(format!("the body is above {BODY_BYTES_MAX} bytes"));
    let body = caller.app.read_body(body, BODY_BYTES_MAX, too_large).await?;
    let options = serde_json::from_slice(&body)
        .map_err(|error| Problem::bad_request(format!("the body has no valid options: {error}")))?;
    respond(Feed { caller, options, allowance }, &headers).await
}

async fn respond(mut feed: Feed, headers: &HeaderMap) -> Result<Response, Problem> {
    if let Some(id) = headers.get("last-event-id").filter(|id| !id.is_empty()) {
        feed.options.cursor = Some(String::from_utf8_lossy(id.as_bytes()).into_owned());
    }
    if !accepts_stream(headers) {
        let json = serde_json::to_vec(&feed.poll().await?).expect("a batch is JSON");
        let json = feed.caller.app.buffers.hold(json.into())?;
        return Ok(([(CONTENT_TYPE, "application/json")], json).into_response());
    }
    // The first batch does not wait, so that a refusal becomes the status of the response.
    feed.options.wait_ms = None;
    let first = feed.next_events().await?;
    let stream = EventStream(Some(Box::pin(async { (first, Some(feed)) })));
    // The second header keeps nginx from holding events back.
    let buffering = HeaderName::from_static("x-accel-buffering");
    Ok(([(CONTENT_TYPE, EVENT_STREAM), (buffering, "no")], Body::new(stream)).into_response())
}

fn accepts_stream(headers: &HeaderMap) -> bool {
    let mut accepted = headers.get_all(ACCEPT).iter().filter_map(|it| it.to_str().ok());
    accepted.any(|types| types.contains(EVENT_STREAM))
}

/// The last event of a stream that has failed.
fn error_event(problem: Problem) -> Bytes {
    let error = serde_json::json!({ "event": "error", "problem": problem.into_json() });
    format!("data: {error}\n\n").into()
}

/// A cursor, or its summary if it is too long for a header.
fn event_id(cursor: &str) -> String {
    if cursor.len() <= EVENT_ID_BYTES_MAX {
        return cursor.to_owned();
    }
    let summary = URL_SAFE_NO_PAD.decode(cursor).ok().and_then(|it| summarize_cursor(&it));
    URL_SAFE_NO_PAD.encode(summary.expect("this node has issued the cursor"))
}

/// One consumer's position in the feed.
struct Feed {
    caller: Caller,
    options: ChangeOptions,
    allowance: Allowance,
}

/// The text to send next, and the feed unless the stream ends with it.
type Step = Pin<Box<dyn Future<Output = (Bytes, Option<Feed>)> + Send>>;

/// The body of a stream. It asks for a batch only when the connection has room for it, so a client
/// that does not read holds one batch, until its connection times out.
struct EventStream(Option<Step>);

impl Feed {
    async fn poll(&mut self) -> Result<ChangeBatch, Problem> {
        self.options.snapshot.take_if(|_| self.options.cursor.is_some());
        loop {
            let batch = tokio::select! {
                batch = self.caller.run("CHANGES", &self.options) => batch?,
                () = self.caller.app.stage_reached(Stage::Draining) => {
                    return Err(Fault::ShuttingDown.into());
                }
            };
            // A poll may outlast its scope. It is then repeated with what the token allows now.
            if !self.caller.reload_tokens() {
                return Ok(batch);
            }
        }
    }

    /// The next batch as server-sent events. The last one carries the cursor as its id.
    async fn next_events(&mut self) -> Result<Bytes, Problem> {
        let ChangeBatch { events, cursor, caught_up, encoding } = self.poll().await?;
        let mut text = String::new();
        // A client that is cut off within the first batch, or after a reset, has a copy that no
        // earlier id describes. It must start again.
        if events.first().is_some_and(|it| it.event == "reset" || self.options.cursor.is_none()) {
            writeln!(text, "id: {}", URL_SAFE_NO_PAD.encode(resetting_cursor())).expect(TAKES_TEXT);
        }
        for event in events {
            let json = serde_json::to_string(&ChangeEvent { encoding, ..event });
            writeln!(text, "data: {}\n", json.expect("an event is JSON")).expect(TAKES_TEXT);
        }
        let data = format!(r#"{{"event":"cursor","caught_up":{caught_up}}}"#);
        writeln!(text, "id: {}\ndata: {data}\n", event_id(&cursor)).expect(TAKES_TEXT);
        self.options.cursor = Some(cursor);
        self.options.wait_ms = caught_up.then_some(STREAM_WAIT_MS);
        self.caller.app.buffers.hold(text.into())
    }

    async fn step(mut self) -> (Bytes, Option<Self>) {
        self.allowance.set(None);
        match self.next_events().await {
            Ok(text) => (text, Some(self)),
            Err(problem) => {
                self.allowance.set(Some(self.caller.app.unread_time));
                (error_event(problem), None)
            }
        }
    }
}

impl HttpBody for EventStream {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Some(step) = &mut self.0 else { return Poll::Ready(None) };
        let (text, feed) = ready!(step.as_mut().poll(context));
        self.0 = feed.map(|feed| {
            let time = feed.caller.app.unread_time + transfer_time(text.len() as u64);
            feed.allowance.set(Some(time));
            Box::pin(feed.step()) as Step
        });
        Poll::Ready(Some(Ok(Frame::data(text))))
    }
}
