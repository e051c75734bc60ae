//! The change feed: the keys that change in a bucket, each with its current state.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde::Deserialize;

use super::request::unreadable;
use super::{Answer, Call, Client, Error, Kind, TypedValue, ValueType, json};

/// How long a node waits for a change before it answers. A node that has stopped answering is
/// noticed after this time and the client's timeout.
const WAIT: Duration = Duration::from_secs(5);

/// A consumer of the change feed, with a connection of its own. Apply the changes of each batch in
/// order, and store its cursor with them.
///
/// ```no_run
/// use peerage_client::Change;
///
/// # async fn example() -> Result<(), peerage_client::Error> {
/// let client = peerage_client::Client::new(["127.0.0.1:6379", "127.0.0.1:6380"]);
/// let mut feed = client.changes().prefix("user:").with_snapshot();
/// loop {
///     for change in feed.next().await?.changes {
///         match change {
///             Change::Set { key, value, .. } => println!("{key:?} is {value:?}"),
///             Change::Delete { key, .. } => println!("{key:?} is gone"),
///             Change::Reset { slots, .. } => println!("drop the keys in {slots:?}"),
///             _ => {}
///         }
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
#[must_use = "a feed does nothing until its next batch is requested"]
pub struct Changes {
    client: Client,
    prefix: Vec<u8>,
    cursor: Option<String>,
    has_snapshot: bool,
    limit: Option<u64>,
    level: Option<crate::Level>,
    wait: Duration,
    /// Whether the last batch left nothing pending. Until then no request waits.
    is_caught_up: bool,
}

/// The changes of one reply.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangeBatch {
    /// In the order in which to apply them; empty if nothing has changed.
    pub changes: Vec<Change>,
    /// Resumes after these changes, on any node.
    pub cursor: String,
    /// Whether nothing is known to be pending, snapshots and resets included.
    pub is_caught_up: bool,
}

/// One event of the feed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// The current state of a key.
    #[non_exhaustive]
    Set {
        /// The key.
        key: Vec<u8>,
        /// Its Redis slot.
        slot: u16,
        /// What a plain read returns. `None` for a large collection: read that with
        /// [`Client::get_typed`].
        value: Option<TypedValue>,
        /// When it expires, in milliseconds since the Unix epoch.
        expires_ms: Option<u64>,
    },
    /// A key is absent.
    #[non_exhaustive]
    Delete {
        /// The key.
        key: Vec<u8>,
        /// Its Redis slot.
        slot: u16,
    },
    /// The node cannot tell what has changed in some slots. Drop the keys that you hold there; a
    /// `Set` follows for each one that exists.
    #[non_exhaustive]
    Reset {
        /// The ranges of Redis slots.
        slots: Vec<RangeInclusive<u16>>,
    },
}

/// An event as it is sent.
#[derive(Deserialize)]
struct RawEvent {
    event: String,
    #[serde(default)]
    key: String,
    #[serde(default)]
    slot: u16,
    #[serde(default)]
    value: String,
    #[serde(rename = "type")]
    kind: Option<String>,
    /// Only in place of a large collection.
    bytes: Option<u64>,
    expires_ms: Option<u64>,
    #[serde(default)]
    slots: Vec<(u16, u16)>,
}

impl Client {
    /// Follows the changes of the client's bucket, from the first request on.
    pub fn changes(&self) -> Changes {
        Changes {
            client: self.clone(),
            prefix: Vec::new(),
            cursor: None,
            has_snapshot: false,
            limit: None,
            level: None,
            wait: WAIT,
            is_caught_up: false,
        }
    }
}

impl Changes {
    /// Reports only keys with this prefix.
    pub fn prefix(self, prefix: impl AsRef<[u8]>) -> Self {
        Self { prefix: prefix.as_ref().to_vec(), ..self }
    }

    /// Begins with every key that exists, unless it resumes from a cursor.
    pub fn with_snapshot(self) -> Self {
        Self { has_snapshot: true, ..self }
    }

    /// Resumes from the cursor of a batch with the same bucket and prefix.
    pub fn from_cursor(self, cursor: impl Into<String>) -> Self {
        Self { cursor: Some(cursor.into()), ..self }
    }

    /// Sets the most changes of a batch; the default is 1,000.
    pub fn limit(self, changes: u64) -> Self {
        Self { limit: Some(changes), ..self }
    }

    /// Sets the consistency level; the default is the bucket's.
    pub fn level(self, level: crate::Level) -> Self {
        Self { level: Some(level), ..self }
    }

    /// Sets how long a node waits before it returns an empty batch, up to 30 s; the default is 5 s.
    pub fn wait(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    /// The next batch, from the first node that answers. After an error, or if the future is
    /// dropped, the next call continues without a gap.
    pub async fn next(&mut self) -> Result<ChangeBatch, Error> {
        let call = self.next_call();
        let answer = self.client.call(&call).await.inspect_err(|error| {
            // Other requests do not fail over after a timeout.
            self.client.first += usize::from(error.code() == Some("timed_out"));
            self.client.first %= self.client.nodes.len();
        })?;
        let batch = self.accept(&answer);
        batch.map_err(|why| unreadable(Kind::Read, &self.client.nodes[self.client.first], &why))
    }
}

#[doc(hidden)]
impl Changes {
    /// The request for the next batch.
    pub fn next_call(&self) -> Call {
        let mut call = Call::read("CHANGES").bytes(&[("prefix", &self.prefix)]);
        call = match &self.cursor {
            Some(cursor) => call.text("cursor", cursor),
            None => call.json("snapshot", &self.has_snapshot.to_string()),
        };
        call = self.level.into_iter().fold(call, Call::level);
        if let Some(limit) = self.limit {
            call = call.number("limit", limit);
        }
        if self.is_caught_up {
            call = call.waiting(self.wait);
        }
        call
    }

    /// Moves past the reply to that request.
    pub fn accept(&mut self, answer: &Answer) -> Result<ChangeBatch, String> {
        let batch = ChangeBatch::of(answer)?;
        (self.cursor, self.is_caught_up) = (Some(batch.cursor.clone()), batch.is_caught_up);
        Ok(batch)
    }
}

/// Whether the same request may succeed later.
#[doc(hidden)]
pub fn is_temporary(error: &Error) -> bool {
    matches!(error, Error::Refused(refused) if !refused.is_final)
        || error.code() == Some("timed_out")
}

impl ChangeBatch {
    fn of(answer: &Answer) -> Result<Self, String> {
        let events = answer.raw("events").ok_or("missing `events`")?.get();
        let events: Vec<RawEvent> = serde_json::from_str(events).map_err(|it| it.to_string())?;
        let is_base64 = answer.text("encoding").as_deref() == Some("base64");
        Ok(Self {
            changes: events.into_iter().map(|it| it.decode(is_base64)).collect::<Result<_, _>>()?,
            cursor: answer.text("cursor").ok_or("missing `cursor`")?,
            is_caught_up: answer.claim("caught_up"),
        })
    }
}

impl RawEvent {
    fn decode(self, is_base64: bool) -> Result<Change, String> {
        let bytes = |it: String| if is_base64 { json::from_base64(&it) } else { Ok(it.into()) };
        let Self { slot, expires_ms, .. } = self;
        match self.event.as_str() {
            "set" => {
                let name = self.kind.as_deref().unwrap_or(ValueType::String.name());
                let kind = ValueType::from_name(name).ok_or(format!("unknown type `{name}`"))?;
                let value = TypedValue::new(kind, bytes(self.value)?);
                let value = self.bytes.is_none().then_some(value);
                Ok(Change::Set { key: bytes(self.key)?, slot, value, expires_ms })
            }
            "delete" => Ok(Change::Delete { key: bytes(self.key)?, slot }),
            "reset" => {
                let slots = self.slots.into_iter().map(|(first, last)| first..=last).collect();
                Ok(Change::Reset { slots })
            }
            other => Err(format!("unknown event `{other}`")),
        }
    }
}
