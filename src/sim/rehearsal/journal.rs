//! The record of each request of a scenario's own clients, and of the values that remained.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use peerage_core::hash::Key;
use peerage_core::ordering::OrderBy;
use serde::Serialize;
use serde_json::Value;

use super::reply;
use super::words::{self, TEXT_CHARS_MAX};
use crate::scenario::file::typed;
use crate::{Place, Request};

pub(super) const NO_NODE: &str = "no node accepts the connection";
pub(super) const NO_REPLY: &str = "the connection broke or timed out";

/// How a request ended for its client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    Ok,
    /// An EXEC that applied nothing, because a watched key had changed.
    Aborted,
    /// An error that a healthy cluster gives too, such as WRONGTYPE.
    Error,
    /// It may have been applied.
    Unknown,
    /// The cluster could not serve it, and applied nothing.
    #[default]
    Refused,
}

/// One request and its reply. Times count from bootstrap.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Exchange {
    pub client: String,
    /// The index of its node.
    #[serde(skip)]
    pub place: Place,
    /// The node that its client prefers. It counts for that node's site, also after a failover.
    #[serde(skip)]
    pub(super) home: Place,
    pub command: String,
    #[serde(rename = "request")]
    pub text: String,
    pub sent_us: u64,
    pub latency_us: u64,
    #[serde(rename = "outcome")]
    pub verdict: Verdict,
    pub reply: String,
    #[serde(skip)]
    pub(crate) connection: usize,
    #[serde(skip)]
    pub(crate) keys: Vec<Key>,
    #[serde(skip)]
    pub(super) writes: bool,
    #[serde(skip)]
    pub(super) blocks: bool,
}

#[derive(Clone, Debug, Serialize)]
pub struct FinalValue {
    pub bucket: String,
    pub key: String,
    /// The winner, and then its siblings.
    pub values: Vec<String>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Journal {
    /// In the order in which they ended.
    pub(crate) exchanges: Vec<Exchange>,
    /// The numbers of requests that the user wants diagrams of, counted from 1.
    pub(crate) wanted: Vec<usize>,
    /// The same for the first request of each step whose reply was not the expected one.
    pub(crate) unexpected: Vec<usize>,
    pub(super) unsupported: BTreeMap<String, u64>,
    pub(super) notes: Vec<String>,
    /// Some of the keys that exist in the end, those with siblings first.
    pub(super) values: Vec<FinalValue>,
    pub(super) keys: usize,
    pub(super) keys_with_siblings: usize,
    /// The acknowledged writes that no disk has in the end, if they were counted.
    pub(super) lost: Option<usize>,
    pub(super) audit: Option<super::losses::Audit>,
    /// The clients with typed steps, and the request that each has under way.
    typed: Vec<(String, Option<Exchange>)>,
}

impl Verdict {
    pub(crate) const ALL: [Self; 5] =
        [Self::Ok, Self::Refused, Self::Unknown, Self::Error, Self::Aborted];

    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Aborted => "aborted",
            Self::Error => "error",
            Self::Unknown => "unknown",
            Self::Refused => "refused",
        }
    }

    /// Whether the cluster was unavailable for the request.
    pub(super) fn is_outage(self) -> bool {
        matches!(self, Self::Refused | Self::Unknown)
    }
}

impl Exchange {
    pub(crate) fn ended_us(&self) -> u64 {
        self.sent_us + self.latency_us
    }
}

impl FinalValue {
    pub(super) fn new(bucket: &str, key: &Key, values: &[Bytes]) -> Self {
        let shown = |bytes: &Bytes| words::printable(bytes, TEXT_CHARS_MAX);
        Self {
            bucket: bucket.to_owned(),
            key: shown(&key.bytes),
            values: values.iter().map(shown).collect(),
        }
    }
}

impl Journal {
    pub(super) fn of_typed_clients(names: &[String]) -> Self {
        Self { typed: names.iter().map(|name| (name.clone(), None)).collect(), ..Self::default() }
    }

    /// A newline-JSON client begins a request. Only those of the scenario's steps are recorded.
    pub(crate) fn begin(&mut self, client: usize, place: Place, request: &Request, sent_us: u64) {
        let Some((name, open)) = self.typed.get_mut(client) else { return };
        let commands = [typed::words(request)];
        *open = Some(Exchange {
            client: name.clone(),
            place,
            home: place,
            command: words::label(&commands),
            text: words::shown(&commands),
            sent_us,
            reply: NO_NODE.into(),
            connection: client,
            keys: request.keys().into_iter().cloned().collect(),
            ..Exchange::default()
        });
    }

    /// An attempt ends with this line, or with none. The best attempt counts.
    pub(crate) fn note_attempt(&mut self, client: usize, line: Option<&[u8]>, now_us: u64) {
        let Some((_, Some(open))) = self.typed.get_mut(client) else { return };
        let answer: Value = line.and_then(|it| serde_json::from_slice(it).ok()).unwrap_or_default();
        let code = answer["code"].as_str().unwrap_or_default();
        let error =
            || reply::failure(&format!("{code}: {}", answer["error"].as_str().unwrap_or("")));
        let (verdict, value) = match (answer["ok"].as_bool(), code) {
            // The reply to a question about the outcome.
            (Some(true), _) if answer["outcome"].is_string() => return,
            (Some(true), _) => {
                let fields = ["value", "values", "previous", "count", "keys", "deleted", "changed"];
                let result = fields.into_iter().find_map(|name| answer.get(name));
                (Verdict::Ok, result.cloned().unwrap_or_else(|| "OK".into()))
            }
            (None, _) => (Verdict::Unknown, reply::failure(NO_REPLY)),
            (_, "not_found" | "condition_failed") => (Verdict::Ok, Value::Null),
            (_, "outcome_unknown") => (Verdict::Unknown, error()),
            (_, "not_a_number" | "bad_context" | "not_one_group") => (Verdict::Error, error()),
            (_, _) => (Verdict::Refused, error()),
        };
        // The replies to a scan are its pages, of which all must come.
        if open.command == "SCAN" || verdict <= open.verdict && open.verdict != Verdict::Ok {
            (open.verdict, open.reply) = (verdict, reply::shown(&value));
            open.latency_us = now_us - open.sent_us;
        }
    }

    pub(crate) fn end(&mut self, client: usize) {
        self.exchanges.extend(self.typed.get_mut(client).and_then(|(_, open)| open.take()));
    }

    /// Takes the results of the final reads of the keys that typed steps have named.
    pub(super) fn note_typed_values(&mut self, found: &BTreeMap<Key, Vec<Bytes>>) {
        let keys: BTreeSet<&Key> = self.exchanges.iter().flat_map(|it| &it.keys).collect();
        for key in keys {
            let bucket =
                crate::ordered::bucket_of(key).unwrap_or(peerage_core::hash::DEFAULT_BUCKET);
            let values = found.get(key).filter(|values| !values.is_empty());
            self.values.extend(values.map(|values| FinalValue::new(bucket, key, values)));
        }
        self.values.order_by_key(|it| (it.values.len() == 1, it.key.clone()));
        self.keys = self.values.len();
        self.keys_with_siblings = self.values.iter().filter(|it| it.values.len() > 1).count();
    }
}
