//! The Redis commands of a rehearsal: who sends what, when and where, and what they expect.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;

use super::keys::KeyShape;
use super::reply::{self, Verdict};
use super::words::{self, Words};
use crate::scenario::{Answered, Place};

/// The most requests of a run, and the most arguments and bytes in all of them.
pub(crate) const REQUESTS_MAX: usize = 250_000;
pub(super) const WORDS_MAX: usize = 8_000_000;
const BYTES_MAX: usize = 64 << 20;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Workload {
    pub(crate) senders: Vec<Sender>,
    by_name: BTreeMap<String, usize>,
    pub(crate) requests: Vec<Request>,
    words: usize,
    bytes: usize,
    /// What is known about keys at the start.
    pub(crate) keys: Vec<KeyShape>,
    /// The commands that load the libraries of functions which exist at the start.
    pub(crate) libraries: Vec<Words>,
    /// What a reader of the results should know about how the workload came about.
    pub(crate) notes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Sender {
    pub(crate) name: String,
    /// Whether it opens another connection instead of waiting for a reply.
    pub(crate) is_pool: bool,
}

/// One command, or a transaction from MULTI to EXEC.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Request {
    pub(crate) at_us: u64,
    pub(crate) commands: Vec<Words>,
    /// The name under which it is counted.
    pub(crate) label: String,
    pub(crate) origin: Arc<Origin>,
}

/// What the requests of one step, or of one recorded connection, have in common.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Origin {
    pub(crate) sender: usize,
    /// The nodes that it may use.
    pub(crate) via: Vec<Place>,
    /// The commands that choose its database and its level.
    pub(crate) setup: Vec<Words>,
    /// The replies that are right; empty if any is.
    pub(crate) expected: Vec<Expected>,
    pub(crate) line: usize,
    /// When its recording began, in milliseconds since the Unix epoch.
    pub(crate) recorded_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Expected {
    Verdict(Verdict),
    Reply(Value),
    /// An error that begins like this.
    Error(String),
    /// These values in any order, as a typed read expects them.
    Values(Vec<Bytes>),
}

impl Workload {
    /// The index of a sender, which is added if it is new.
    pub(crate) fn sender(&mut self, name: &str, is_pool: bool) -> usize {
        *self.by_name.entry(name.to_owned()).or_insert_with(|| {
            self.senders.push(Sender { name: name.to_owned(), is_pool });
            self.senders.len() - 1
        })
    }

    pub(crate) fn push(&mut self, request: Request) -> Result<(), String> {
        self.bytes += request.commands.iter().flatten().map(Bytes::len).sum::<usize>();
        self.words += request.commands.iter().map(Vec::len).sum::<usize>();
        if self.requests.len() == REQUESTS_MAX || self.words > WORDS_MAX || self.bytes > BYTES_MAX {
            let mib = BYTES_MAX >> 20;
            return Err(format!(
                "a run takes at most {REQUESTS_MAX} requests, with {WORDS_MAX} arguments of \
                 {mib} MiB in all"
            ));
        }
        self.requests.push(request);
        Ok(())
    }
}

impl Request {
    pub(crate) fn new(at_us: u64, commands: Vec<Words>, origin: &Arc<Origin>) -> Self {
        Self { at_us, label: words::label(&commands), commands, origin: Arc::clone(origin) }
    }
}

impl Expected {
    pub(crate) fn is_met(&self, verdict: Verdict, reply: &Value) -> bool {
        match self {
            Self::Verdict(expected) => *expected == verdict,
            Self::Reply(expected) => expected == reply,
            Self::Error(start) => reply::error(reply).is_some_and(|text| text.starts_with(start)),
            Self::Values(expected) => {
                // KV.GET returns a context, and then the values.
                let list = reply[1].as_array().or(reply.as_array());
                let found = list.map_or(std::slice::from_ref(reply), Vec::as_slice).iter();
                let text = |it: &Value| it.as_str().map_or_else(|| it.to_string(), String::from);
                let found: Vec<Bytes> =
                    found.filter(|it| !it.is_null()).map(|it| text(it).into()).collect();
                verdict == Verdict::Ok
                    && found.len() == expected.len()
                    && expected.iter().all(|value| found.contains(value))
            }
        }
    }
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Verdict(verdict) => f.write_str(verdict.name()),
            Self::Reply(value) => f.write_str(&reply::shown(value)),
            Self::Error(start) => write!(f, "the error {start}"),
            Self::Values(values) => Answered::Values(values.clone()).fmt(f),
        }
    }
}
