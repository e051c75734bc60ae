//! The record of each request of a scenario's own clients, and of the values that remained.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use peerage_core::hash::Key;
use peerage_core::ordering::OrderBy;
use serde::Serialize;
use serde_json::Value;

use crate::scenario::file::typed;
use crate::scenario::redis::reply::{self, Verdict};
use crate::scenario::redis::words::{self, TEXT_CHARS_MAX};
use crate::scenario::rehearsal::Lines;
use crate::scenario::{Action, Answered, Place, Request, Scenario};
use crate::text::{at_line, span};

pub(crate) const NO_NODE: &str = "no node accepts the connection";
pub(crate) const NO_REPLY: &str = "the connection broke or timed out";

/// One request and its reply. Times count from bootstrap.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Exchange {
    pub client: String,
    /// The index of its node.
    #[serde(skip)]
    pub place: Place,
    /// The node that its client prefers. It counts for that node's site, also after a failover.
    #[serde(skip)]
    pub(crate) home: Place,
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
    pub(crate) writes: bool,
    #[serde(skip)]
    pub(crate) blocks: bool,
    /// The line of its step.
    #[serde(skip)]
    pub(crate) line: Option<usize>,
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
    pub(crate) unsupported: BTreeMap<String, u64>,
    pub(crate) notes: Vec<String>,
    /// Some of the keys that exist in the end, those with siblings first.
    pub(crate) values: Vec<FinalValue>,
    pub(crate) keys: usize,
    pub(crate) keys_with_siblings: usize,
    /// The acknowledged writes that no disk has in the end, if they were counted.
    pub(crate) lost: Option<usize>,
    pub(crate) audit: Option<Audit>,
    pub(crate) lines: Lines,
    pub(crate) uninjected: Vec<Uninjected>,
    typed: Vec<TypedClient>,
}

/// A client with typed steps.
#[derive(Clone, Debug, Default)]
struct TypedClient {
    name: String,
    /// The request under way.
    open: Option<Exchange>,
    /// The lines of the steps that it has not begun, in order.
    lines: VecDeque<Option<usize>>,
}

/// A fault of the file that had no effect at its time. One that is only armed may have it later.
#[derive(Clone, Debug)]
pub(crate) struct Uninjected {
    pub(crate) line: usize,
    pub(crate) at_us: u64,
    pub(crate) word: &'static str,
    /// Those of its nodes that were not running.
    pub(crate) down: Vec<Place>,
}

/// A question to a run: what would be lost if some nodes were destroyed at some moment?
#[derive(Clone, Debug)]
pub(crate) struct Audit {
    pub(crate) at_us: u64,
    /// The name and the nodes of each group that might be destroyed, and the answer for it.
    pub(crate) groups: Vec<(String, Vec<Place>, usize)>,
}

impl Exchange {
    pub(crate) fn ended_us(&self) -> u64 {
        self.sent_us + self.latency_us
    }

    /// Says that this request got `came` in place of the expected reply.
    pub(crate) fn mismatch(&self, expected: &str, came: &str) -> String {
        let (request, node, time) = (&self.text, self.place + 1, span(self.sent_us));
        at_line(
            self.line,
            &format!("expected {expected} from {request} via n{node} at {time}, but {came}"),
        )
    }
}

impl FinalValue {
    pub(crate) fn new(bucket: &str, key: &Key, values: &[Bytes]) -> Self {
        let shown = |bytes: &Bytes| words::printable(bytes, TEXT_CHARS_MAX);
        Self {
            bucket: bucket.to_owned(),
            key: shown(&key.bytes),
            values: values.iter().map(shown).collect(),
        }
    }
}

impl Journal {
    pub(crate) fn of_typed_clients(scenario: &Scenario) -> Self {
        let client = |name: &String| TypedClient { name: name.clone(), ..TypedClient::default() };
        let mut typed: Vec<_> = scenario.clients.iter().map(client).collect();
        for (step, &line) in scenario.steps.iter().zip(&scenario.lines.steps) {
            if let Action::Ask(operation) = &step.action {
                typed[operation.client].lines.push_back(line);
            }
        }
        Self { typed, ..Self::default() }
    }

    /// A newline-JSON client begins a request. Only those of the scenario's steps are recorded.
    pub(crate) fn begin(&mut self, client: usize, place: Place, request: &Request, sent_us: u64) {
        let Some(TypedClient { name, open, lines }) = self.typed.get_mut(client) else { return };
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
            line: lines.pop_front().flatten(),
            keys: request.keys().into_iter().cloned().collect(),
            ..Exchange::default()
        });
    }

    /// An attempt ends with this line, or with none. The best attempt counts.
    pub(crate) fn note_attempt(&mut self, client: usize, line: Option<&[u8]>, now_us: u64) {
        let Some(TypedClient { open: Some(open), .. }) = self.typed.get_mut(client) else { return };
        let answer = parse(line);
        // The reply to a question about the outcome.
        if answer["ok"] == true && answer["outcome"].is_string() {
            return;
        }
        let (verdict, shown) = result(&answer);
        // The replies to a scan are its pages, of which all must come.
        if open.command == "SCAN" || verdict <= open.verdict && open.verdict != Verdict::Ok {
            (open.verdict, open.reply) = (verdict, shown);
            open.latency_us = now_us - open.sent_us;
        }
    }

    /// The line of the step that a client has under way.
    pub(crate) fn line(&self, client: usize) -> Option<usize> {
        self.typed.get(client)?.open.as_ref()?.line
    }

    /// Says in words that a client got this reply, or none, in place of the expected one.
    pub(crate) fn wrong_reply(
        &self,
        client: usize,
        expected: &Answered,
        reply: Option<&[u8]>,
    ) -> String {
        let answer = parse(reply);
        if answer["code"] == "condition_failed" {
            return self.mismatch(client, expected, "its condition was not met");
        }
        let (verdict, shown) = result(&answer);
        self.mismatch(client, expected, &verdict.describe(&shown))
    }

    /// The same for anything else that `came`.
    pub(crate) fn mismatch(&self, client: usize, expected: &Answered, came: &str) -> String {
        match self.typed.get(client).and_then(|client| client.open.as_ref()) {
            Some(open) => open.mismatch(&expected.to_string(), came),
            None => format!("expected {expected}, but {came}"),
        }
    }

    pub(crate) fn end(&mut self, client: usize) {
        self.exchanges.extend(self.typed.get_mut(client).and_then(|client| client.open.take()));
    }

    /// Takes the results of the final reads of the keys that typed steps have named.
    pub(crate) fn note_typed_values(&mut self, found: &BTreeMap<Key, Vec<Bytes>>) {
        let keys: BTreeSet<&Key> = self.exchanges.iter().flat_map(|it| &it.keys).collect();
        for key in keys {
            let bucket = crate::scenario::keyspace::bucket_of(key)
                .unwrap_or(peerage_core::hash::DEFAULT_BUCKET);
            let values = found.get(key).filter(|values| !values.is_empty());
            self.values.extend(values.map(|values| FinalValue::new(bucket, key, values)));
        }
        self.values.order_by_key(|it| (it.values.len() == 1, it.key.clone()));
        self.keys = self.values.len();
        self.keys_with_siblings = self.values.iter().filter(|it| it.values.len() > 1).count();
    }
}

fn parse(reply: Option<&[u8]>) -> Value {
    reply.and_then(|line| serde_json::from_slice(line).ok()).unwrap_or_default()
}

/// The verdict and the text of a newline-JSON reply.
fn result(answer: &Value) -> (Verdict, String) {
    let code = answer["code"].as_str().unwrap_or_default();
    let error = || reply::failure(&format!("{code}: {}", answer["error"].as_str().unwrap_or("")));
    let (verdict, value) = match (answer["ok"].as_bool(), code) {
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
    (verdict, reply::explained(answer).unwrap_or_else(|| reply::shown(&value)))
}
