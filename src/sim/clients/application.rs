//! The interface through which a user's application drives the clients.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use peerage_core::api::Consistency;
use peerage_core::hash::Key;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use crate::scenario::{Context, Request};

/// Separates an application's value from the suffix that makes it unique.
const MARK: char = '~';

/// The system under test: the clients of a program that uses Peerage.
pub trait Application {
    /// The number of clients, 1 to 64. They are numbered from 0.
    fn clients(&self) -> usize {
        4
    }

    /// The next action of a client that has no request in flight.
    fn next(&mut self, client: usize, draws: &mut Draws<'_>) -> Next;

    /// Delivers the reply to a client's last request.
    fn answered(&mut self, client: usize, answer: Answer);

    /// Checks the final state.
    ///
    /// # Errors
    ///
    /// A description of what is wrong with it.
    fn judge(&self, end: &End) -> Result<(), String>;
}

/// A client's next action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Send a request; the client is called again after the reply.
    Ask(Question),
    /// Sleep for this many virtual microseconds.
    Wait(u64),
    /// Stop this client.
    Stop,
}

/// A request to the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    pub(crate) request: Request,
    pub(crate) level: Consistency,
}

/// The store's reply to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The key's values: the winner that a plain read returns, then its siblings. Empty if the key
    /// does not exist.
    Values(Vec<String>),
    /// The write is durable on as many replicas as its consistency level requires.
    Done,
    /// The request was not applied; the string is the error code (see docs/errors.md).
    Refused(String),
    /// The outcome is unknown: a write may or may not have been applied. For a read it is harmless.
    Unknown,
}

/// The final value of every key, as read from all replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct End {
    pub(crate) values: BTreeMap<Key, Vec<String>>,
}

/// The seeded random source; an application must use no other.
#[derive(Debug)]
pub struct Draws<'a>(&'a mut Xoshiro256PlusPlus);

/// The application that drives a simulation's clients.
pub(crate) struct Driver(pub(crate) Box<dyn Application>);

impl Question {
    /// Reads a key with all its siblings. The reply's causal context is kept for the client's next
    /// write of the key.
    pub fn get(key: impl Into<String>) -> Self {
        Self::of(Request::Get { key: named(key), siblings: true })
    }

    /// Reads only the winning value, like a client that is unaware of siblings.
    pub fn plain_get(key: impl Into<String>) -> Self {
        Self::of(Request::Get { key: named(key), siblings: false })
    }

    /// Writes a key, superseding the values that the client's last [`Question::get`] of it
    /// returned. Without such a read it is a plain write, which supersedes the value last read on
    /// the connection, or else everything that the coordinating replica holds.
    pub fn set(key: impl Into<String>, value: impl Into<String>) -> Self {
        let value = Bytes::from(value.into());
        let context = Context::LastRead;
        Self::of(Request::Set { key: named(key), value, context, ttl_us: 0 })
    }

    /// Deletes the values that the client's last [`Question::get`] of the key returned.
    pub fn delete(key: impl Into<String>) -> Self {
        Self::of(Request::Delete { key: named(key), context: Context::LastRead })
    }

    /// Sets the causal context of a write.
    #[must_use]
    pub fn with_context(mut self, seen: Context) -> Self {
        if let Request::Set { context, .. } | Request::Delete { context, .. } = &mut self.request {
            *context = seen;
        }
        self
    }

    /// Sets the TTL of a write, in virtual microseconds (at least 1,000).
    #[must_use]
    pub fn with_ttl(mut self, us: u64) -> Self {
        if let Request::Set { ttl_us, .. } = &mut self.request {
            *ttl_us = us.max(1_000) / 1_000 * 1_000;
        }
        self
    }

    /// Sets the consistency level; the default is `strict`.
    #[must_use]
    pub fn at(mut self, level: impl Into<Consistency>) -> Self {
        self.level = level.into();
        self
    }

    fn of(request: Request) -> Self {
        Self { request, level: Consistency::default() }
    }
}

impl End {
    /// The values of a key, winner first; empty if the key does not exist.
    pub fn values(&self, key: &str) -> &[String] {
        self.values.get(&named(key)).map(Vec::as_slice).unwrap_or_default()
    }

    /// Every key that was written or read, whether or not it still has a value.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.values.keys().map(|key| key.bytes.as_ref())
    }
}

impl Draws<'_> {
    /// A uniformly random number in `0..end`.
    ///
    /// # Panics
    ///
    /// When `end` is 0.
    pub fn below(&mut self, end: u64) -> u64 {
        self.0.random_range(0..end)
    }
}

impl fmt::Debug for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an application")
    }
}

impl Driver {
    /// A client's next action. A value gets the number of its `write` as a suffix.
    pub(crate) fn next(&mut self, client: usize, rng: &mut Xoshiro256PlusPlus, write: u64) -> Next {
        let mut next = self.0.next(client, &mut Draws(rng));
        if let Next::Ask(Question { request: Request::Set { value, .. }, .. }) = &mut next {
            *value = Bytes::from(format!("{}{MARK}{write}", String::from_utf8_lossy(value)));
        }
        next
    }
}

/// Strips the unique suffix from a value.
pub(crate) fn unmarked(value: impl AsRef<[u8]>) -> String {
    let text = String::from_utf8_lossy(value.as_ref());
    text.rsplit_once(MARK).map_or_else(|| text.to_string(), |(plain, _)| String::from(plain))
}

fn named(key: impl Into<String>) -> Key {
    Key::plain(key.into())
}
