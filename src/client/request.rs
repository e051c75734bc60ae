//! The typed API: keys, values, siblings and batches.
//!
//! Each [`Client`] method here returns a [`Request`] builder, which is sent when it is awaited.

use std::fmt;
use std::pin::Pin;
use std::time::Duration;

use serde_json::value::RawValue;

use super::{
    Answer, Call, Client, Error, Item, Kind, Known, Level, Reason, Refused, RequestId, Scan,
    Unknown,
};

/// A request that is sent when it is awaited.
#[must_use = "a request is sent when it is awaited"]
pub struct Request<'a, T> {
    client: &'a mut Client,
    call: Call,
    read: fn(&Answer) -> Result<T, String>,
}

/// The causal context of a read. A write that carries it supersedes exactly the values read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Context(String);

/// All siblings (concurrent values) of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Siblings {
    /// The values, starting with the winner that a plain read returns; empty if the key is absent.
    pub values: Vec<Vec<u8>>,
    /// The causal context that supersedes all of the values.
    pub context: Context,
    /// When the last of the values expires, in Unix milliseconds; `None` if one never does.
    pub expires_ms: Option<u64>,
}

/// An acknowledged write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// Number of nodes on which the write was durable when it was acknowledged.
    pub acks: u64,
    /// The causal context that supersedes just this write.
    pub context: Context,
}

/// An acknowledged delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deleted {
    /// Whether there was anything to delete.
    pub existed: bool,
    /// Number of nodes on which the delete was durable when it was acknowledged.
    pub acks: u64,
}

impl Client {
    /// Checks that a node answers.
    pub fn ping(&mut self) -> Request<'_, ()> {
        Request::new(self, Call::read("PING"), |_| Ok(()))
    }

    /// Reads the winning value; `None` if the key is absent. To change it without losing a
    /// concurrent write, use [`Client::siblings`] and its context.
    pub fn get(&mut self, key: impl AsRef<[u8]>) -> Request<'_, Option<Vec<u8>>> {
        Request::new(self, Call::get(key.as_ref()), Answer::value)
    }

    /// Reads many keys and returns their values in order. At the default level, they are read
    /// at one instant.
    pub fn mget<K: AsRef<[u8]>>(&mut self, keys: &[K]) -> Request<'_, Vec<Option<Vec<u8>>>> {
        Request::new(self, Call::mget(keys), Answer::optional_values)
    }

    /// Reads all siblings of a key, and the causal context for the write that merges them.
    pub fn siblings(&mut self, key: impl AsRef<[u8]>) -> Request<'_, Siblings> {
        Request::new(self, Call::siblings(key.as_ref()), |answer| {
            let expires_ms = last_expiry_ms(answer)?;
            Ok(Siblings { values: answer.values()?, context: Context::of(answer)?, expires_ms })
        })
    }

    /// Writes a string. Without a context, it replaces every value of the key. As in Redis, it
    /// removes a TTL; see [`Request::keep_ttl`] and [`Request::expires_at_ms`]. To write back a
    /// value that may be a collection, use [`Client::set_typed`].
    pub fn set(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Request<'_, Written> {
        Request::new(self, Call::set(key.as_ref(), value.as_ref()), |answer| {
            Ok(Written { acks: acks(answer)?, context: Context::of(answer)? })
        })
    }

    /// Deletes a key. Without a context, it removes every value of the key.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) -> Request<'_, Deleted> {
        Request::new(self, Call::delete(key.as_ref()), Deleted::of)
    }

    /// Writes an atomic batch and returns its number of keys. An item is `(key, value)`, or `(key,
    /// value, ttl)` if some values expire. A batch with a duplicate key is refused.
    pub fn bulk_set(&mut self, items: &[impl Item]) -> Request<'_, u64> {
        Request::new(self, Call::bulk_set(items), count)
    }

    /// Asks whether the write with this [id](Request::id) was applied; `key` is any one of its
    /// keys. All replicas are asked, and after [`Known::NotApplied`] none will accept the write.
    pub fn outcome(&mut self, id: RequestId, key: impl AsRef<[u8]>) -> Request<'_, Known> {
        Request::new(self, Call::outcome(id, key.as_ref()), |answer| {
            let is_reported =
                |known: &Known| answer.text("outcome").as_deref() == Some(known.name());
            let said =
                [Known::Applied, Known::NotApplied, Known::Unknown].into_iter().find(is_reported);
            said.ok_or_else(|| String::from("missing `outcome`"))
        })
    }

    /// The number of keys in the whole cluster.
    pub fn count(&mut self) -> Request<'_, u64> {
        Request::new(self, Call::read("COUNT"), count)
    }

    /// Starts a paginated scan over the keys of the whole cluster.
    pub fn scan(&mut self) -> Scan<'_> {
        Scan::new(self)
    }
}

impl<'a, T> Request<'a, T> {
    pub(super) fn new(
        client: &'a mut Client,
        call: Call,
        read: fn(&Answer) -> Result<T, String>,
    ) -> Self {
        Self { client, call, read }
    }

    pub(super) fn with(self, option: impl FnOnce(Call) -> Call) -> Self {
        Self { call: option(self.call), ..self }
    }

    pub(super) fn map_call(self, change: impl FnOnce(Call) -> Call) -> Self {
        Self { call: change(self.call), ..self }
    }

    /// Sets the consistency level. The default is the bucket's level, initially [`Level::Strict`].
    pub fn level(mut self, level: Level) -> Self {
        self.call = self.call.level(level);
        self
    }

    /// Sets the number of replicas required (R or W), overriding the level.
    pub fn replicas(mut self, number: u8) -> Self {
        self.call = self.call.replicas(number);
        self
    }

    /// Sets the request id (idempotency key) of a write, which lets it fail over if a node does not
    /// answer. While nodes remember the id, usually for ten minutes, the write can be retried
    /// (without `first_try`), and [`Client::outcome`] can report whether it was applied.
    ///
    /// ```no_run
    /// # use peerage_client::{Client, Error, new_request_id};
    /// # async fn example(mut client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let id = new_request_id()?;
    /// match client.set("order:7", "paid").id(id).first_try().await {
    ///     Err(Error::Unknown(_)) => println!("{:?}", client.outcome(id, "order:7").await?),
    ///     written => println!("on {} nodes", written?.acks),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn id(mut self, id: RequestId) -> Self {
        self.call = self.call.request_id(id);
        self
    }

    /// Marks this as the first attempt with its id; see [`Call::first_try`].
    pub fn first_try(mut self) -> Self {
        self.call = self.call.first_try();
        self
    }
}

impl Request<'_, Written> {
    /// Supersedes exactly the values that this context covers. Concurrent writes remain as
    /// siblings, and a concurrent delete is undone. To change a value atomically, use
    /// [`Request::if_match`]. A linearizable bucket and primary-secondary mode keep no siblings.
    pub fn after(mut self, context: &Context) -> Self {
        self.call = self.call.text("context", context.token());
        self
    }

    /// Sets the TTL, with millisecond precision.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.call = self.call.ttl(Some(ttl));
        self
    }

    /// Keeps the TTL that the key has, like `KEEPTTL` in Redis. An absent key gets none.
    pub fn keep_ttl(self) -> Self {
        self.with(|call| call.json("keep_ttl", "true"))
    }

    /// Sets when the value expires, in Unix milliseconds; `None` means never. With the expiry that
    /// was read, a key that has expired since then stays away.
    ///
    /// ```no_run
    /// # use peerage_client::{Client, Error};
    /// # async fn example(mut client: Client) -> Result<(), Error> {
    /// let seen = client.siblings("cart").await?;
    /// let merged = seen.values.join(&b","[..]);
    /// client.set("cart", merged).after(&seen.context).expires_at_ms(seen.expires_ms).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn expires_at_ms(self, unix_ms: Option<u64>) -> Self {
        match unix_ms {
            Some(unix_ms) => self.with(|call| call.number("expires_at_ms", unix_ms)),
            None => self,
        }
    }
}

impl Request<'_, Deleted> {
    /// Deletes exactly the values that this context covers.
    pub fn after(mut self, context: &Context) -> Self {
        self.call = self.call.text("context", context.token());
        self
    }
}

impl<'a, T: 'a> IntoFuture for Request<'a, T> {
    type Output = Result<T, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let answer = self.client.call(&self.call).await?;
            let node = &self.client.nodes[self.client.first];
            (self.read)(&answer).map_err(|why| unreadable(self.call.kind(), node, &why))
        })
    }
}

impl<T> fmt::Debug for Request<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request").field("call", &self.call).finish_non_exhaustive()
    }
}

impl Deleted {
    pub(super) fn of(answer: &Answer) -> Result<Self, String> {
        Ok(Self { existed: answer.claim("deleted"), acks: acks(answer)? })
    }
}

impl Context {
    /// The empty context: a write with it supersedes nothing.
    pub fn nothing_seen() -> Self {
        Self(String::new())
    }

    /// A context from its token.
    pub fn from_token(token: impl Into<String>) -> Self {
        Self(token.into())
    }

    /// The context as a token that can be stored or passed on. It is valid only for its key.
    pub fn token(&self) -> &str {
        &self.0
    }

    pub(super) fn of(answer: &Answer) -> Result<Self, String> {
        answer.text("context").map(Self).ok_or_else(|| String::from("missing `context`"))
    }
}

impl Answer {
    /// The value in a GET reply; `None` if the key is absent.
    pub fn value(&self) -> Result<Option<Vec<u8>>, String> {
        if self.is_not_found() {
            return Ok(None);
        }
        self.bytes("value")?.map(Some).ok_or_else(|| String::from("missing `value`"))
    }

    /// The values of a reply that lists siblings, the winner first.
    pub fn values(&self) -> Result<Vec<Vec<u8>>, String> {
        let list = self.list("values").ok_or_else(|| String::from("missing `values`"))?;
        list.iter().map(|raw| self.decoded(raw)).collect()
    }

    /// The values of a reply to MGET, in the order of the keys.
    pub fn optional_values(&self) -> Result<Vec<Option<Vec<u8>>>, String> {
        let list = self.list("values").ok_or_else(|| String::from("missing `values`"))?;
        let is_null = |raw: &RawValue| raw.get() == "null";
        list.iter()
            .map(|raw| if is_null(raw) { Ok(None) } else { self.decoded(raw).map(Some) })
            .collect()
    }

    /// Whether a request at [`Level::Available`] was served without a majority.
    pub fn is_degraded(&self) -> bool {
        self.claim("degraded")
    }

    /// Number of nodes on which a write was durable when it was acknowledged.
    pub fn acks(&self) -> Option<u64> {
        let acks: Self = serde_json::from_str(self.raw("acks")?.get()).ok()?;
        Some(acks.number("home")? + acks.number("fallback").unwrap_or(0))
    }
}

/// When the last of the siblings in a reply expires; `None` if one never does.
pub(super) fn last_expiry_ms(answer: &Answer) -> Result<Option<u64>, String> {
    let Some(raw) = answer.raw("expires_ms") else { return Ok(None) };
    let times: Vec<Option<u64>> =
        serde_json::from_str(raw.get()).map_err(|error| error.to_string())?;
    Ok(times.into_iter().try_fold(0, |last, time| Some(time?.max(last))))
}

fn acks(answer: &Answer) -> Result<u64, String> {
    answer.acks().ok_or_else(|| String::from("missing `acks`"))
}

fn count(answer: &Answer) -> Result<u64, String> {
    answer.number("count").ok_or_else(|| String::from("missing `count`"))
}

/// The error for a successful reply that lacks required fields: unknown for a write, refused for a
/// read.
pub(super) fn unreadable(kind: Kind, node: &str, why: &str) -> Error {
    let text = format!("the node sent a malformed reply: {why}");
    match kind {
        Kind::Read => Error::Refused(Refused::from(Reason::silent(node, &text))),
        Kind::Write => Error::Unknown(Unknown { node: node.to_owned(), text }),
    }
}
