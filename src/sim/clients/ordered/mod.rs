//! How a simulated client sends an operation on ordered keys, and what it makes of the answers.
//!
//! With retries enabled, a write through the log has an id and is sent through one node after the
//! other, whatever was answered. Afterwards the client may ask for its outcome.

mod workload;

use std::collections::BTreeMap;

use bytes::Bytes;
use peerage_core::api::{Consistency, RequestId};
use peerage_core::hash::Key;
use serde_json::{Value, json};

use super::io::Io;
use super::{Expected, Kind, Prepared, application, pace};
use crate::oracle::linearizability::{Action, Call, Guard, Observed};
use crate::oracle::ordered::{L1, Ordered};
use crate::oracle::{Fate, History};
use crate::scenario::keyspace::{LINEARIZABLE, bucket_of};
use crate::scenario::ordered::{Conditional, Verb};
use crate::scenario::{Answered, Request};

/// Error codes that are results: the request was evaluated, and it wrote nothing.
const RESULTS: [&str; 3] = ["not_found", "condition_failed", "not_a_number"];

/// What one client knows about ordered keys.
#[derive(Debug, Default)]
pub(crate) struct OrderedClient {
    running: Option<Running>,
    /// The context token of the last read of each key, with the value read.
    tokens: BTreeMap<Key, (String, Option<Bytes>)>,
}

/// An operation that is under way.
#[derive(Debug)]
struct Running {
    request: Request,
    line: Value,
    call: Call,
    order: Order,
    id: Option<RequestId>,
    attempts_left: u8,
    /// The node of the last attempt.
    place: usize,
    /// Whether an attempt may have been applied without a result.
    is_open: bool,
    purpose: Purpose,
}

/// What is promised about the result of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    Atomic,
    /// Each key by itself is linearizable.
    PerKey,
    /// It takes effect atomically, but what it returns is not ordered: a plain write.
    EffectOnly,
    /// It returns a value that was written at some time.
    Nothing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    Work,
    /// The last read of a key.
    FinalRead,
    /// The attempts are over, and the client asks what became of them.
    Outcome,
}

impl Running {
    fn prepared(&self) -> Prepared {
        let key = self.call.steps.first().map_or_else(|| Key::plain(""), |step| step.0.clone());
        (Kind::Ordered(key), format!("{}\n", self.line))
    }

    fn on_outcome(&mut self, history: &mut History, key: &Key, outcome: &Value) {
        let wrote = self.call.ended.as_ref().map(|(_, results)| results[0].wrote == Some(true));
        let is_wrong = *outcome == "not_applied" && wrote == Some(true)
            || *outcome == "applied" && !wrote.unwrap_or(self.is_open);
        if is_wrong {
            let text = format!("the outcome is {outcome}, but the attempts ended as {wrote:?}");
            history.violate("O2 OUTCOME is correct", key, text);
        }
        self.is_open &= *outcome != "not_applied";
    }

    /// Its contribution to the history.
    fn into_calls(self) -> Vec<Call> {
        let Self { call, order, is_open, .. } = self;
        let writes = call.steps.iter().any(|(_, action)| *action != Action::Read);
        match (&call.ended, order) {
            (None, _) if writes && is_open => vec![call],
            (None, _) | (_, Order::Nothing) => Vec::new(),
            (Some(_), Order::Atomic | Order::EffectOnly) => vec![call],
            (Some((at_us, results)), Order::PerKey) => {
                let single = |(step, result): (&(Key, Action), &Observed)| Call {
                    began_us: call.began_us,
                    ended: Some((*at_us, vec![result.clone()])),
                    steps: vec![step.clone()],
                };
                call.steps.iter().zip(results).map(single).collect()
            }
        }
    }

    /// What an answer with a result says about each key.
    fn observe(&self, answer: &Value) -> Vec<Observed> {
        let is_ok = answer["ok"] == true;
        let held = |value: &Value| Observed {
            existed: Some(!value.is_null()),
            value: bytes(value),
            ..Observed::default()
        };
        let observe = |(index, (key, action)): (usize, &(Key, Action))| match action {
            Action::Read if self.line["cmd"] == "SCAN" => {
                let keys = answer["keys"].as_array().into_iter().flatten();
                let is_listed = keys.filter_map(bytes).any(|listed| listed == key.bytes);
                let existed = (is_listed || answer["cursor"] == "0").then_some(is_listed);
                Observed { existed, ..Observed::default() }
            }
            Action::Read if self.line["cmd"] == "MGET" => held(&answer["values"][index]),
            Action::Read => {
                let value = if self.line["siblings"] == true {
                    &answer["values"][0]
                } else {
                    &answer["value"]
                };
                Observed { had_expiry: Some(!answer["expires_ms"].is_null()), ..held(value) }
            }
            Action::Increment => Observed {
                wrote: Some(is_ok),
                value: bytes(&answer["value"]),
                ..Observed::default()
            },
            Action::Write { .. } | Action::Expire { .. } => {
                let wrote = Some(is_ok && answer["changed"] != false);
                let existed = answer["deleted"].as_bool().filter(|_| self.order == Order::Atomic);
                let before = Observed { existed, ..Observed::default() };
                let before =
                    if self.line["previous"] == true { held(&answer["previous"]) } else { before };
                Observed { wrote, ..before }
            }
        };
        self.call.steps.iter().enumerate().map(observe).collect()
    }
}

impl OrderedClient {
    /// A connected client begins an operation on ordered keys.
    pub(crate) fn begin(
        &mut self,
        io: &mut Io<'_>,
        client: usize,
        request: Request,
        level: Consistency,
    ) -> Prepared {
        io.truth.writes += request.writes().max(1);
        io.truth.ordered.keys.extend(request.keys().into_iter().cloned());
        let (mut line, steps) = self.translate(io, &request);
        line["level"] = level.name().into();
        let bucket = request.keys().first().and_then(|key| bucket_of(key));
        if let Some(bucket) = bucket.filter(|_| !io.env.has_primary()) {
            line["bucket"] = bucket.into();
        }
        let orders_all = io.env.has_primary() || bucket == Some(LINEARIZABLE);
        let order = order(io.env.has_primary(), &request, level, orders_all);
        let writes = steps.iter().any(|(_, action)| *action != Action::Read);
        let uses_log = orders_all || matches!(request, Request::Conditional(_));
        let id = io.id_of_write(client).filter(|_| writes && uses_log);
        if let Some(id) = id {
            line["request_id"] = id.to_string().into();
        }
        let running = Running {
            request,
            line,
            call: Call { began_us: io.env.now_us, ended: None, steps },
            order,
            id,
            attempts_left: id.map_or(0, |_| io.env.options.attempts - 1),
            place: io.node(client).unwrap_or(0),
            is_open: false,
            purpose: Purpose::Work,
        };
        self.running.insert(running).prepared()
    }

    /// A connected client reads an ordered key for the last time.
    pub(crate) fn begin_final_read(
        &mut self,
        io: &mut Io<'_>,
        client: usize,
        key: Key,
    ) -> Prepared {
        let prepared =
            self.begin(io, client, Request::Get { key, siblings: true }, Consistency::Strict);
        self.running.as_mut().expect("it has just begun").purpose = Purpose::FinalRead;
        prepared
    }

    /// Takes in the answer to an attempt.
    pub(crate) fn on_answer(
        &mut self,
        io: &mut Io<'_>,
        client: usize,
        bytes: &[u8],
        expect: Option<Expected>,
    ) -> Fate {
        let mut running = self.running.take().expect("an operation is under way");
        let answer: Value = serde_json::from_slice(bytes).unwrap_or_default();
        let code = answer["code"].as_str().unwrap_or_default();
        let key = running.request.keys().first().map_or_else(|| Key::plain(""), |&key| key.clone());
        if answer.is_null() || ["bad_request", "not_supported"].contains(&code) {
            let text = format!("{} was answered with {}", running.line, bytes.escape_ascii());
            io.truth.history.violate("V1 replies are well-formed", &key, text);
        }
        let has_result = answer["ok"] == true || RESULTS.contains(&code);
        let fate = match (has_result, answer["outcome"] == "unknown") {
            (true, _) => Fate::Acknowledged,
            (false, true) => Fate::Open,
            (false, false) => Fate::Refused,
        };
        io.count_reply(fate);
        if running.purpose == Purpose::Outcome {
            running.on_outcome(&mut io.truth.history, &key, &answer["outcome"]);
        } else if has_result {
            self.on_result(io, &mut running, &key, &answer);
        }
        let told = told(&running, &answer, fate);
        if let Some((expected, invariant)) = expect
            && !is_expected(&expected, &told, &answer)
            && !io.truth.retries.takes(io.env.now_us, invariant, &running.request, code)
        {
            let text = io.env.trace.journal.wrong_reply(client, &expected, Some(bytes));
            io.truth.history.violate(invariant, &key, text);
        }
        if running.purpose == Purpose::Work {
            io.tell_driver(client, || told);
        }
        self.running = Some(running);
        fate
    }

    /// Handles the end of an attempt, if there is one. Returns what the client sends next.
    pub(crate) fn retry(&mut self, io: &mut Io<'_>, client: usize, fate: Fate) -> Option<Prepared> {
        let running = self.running.as_mut()?;
        let is_work = running.purpose == Purpose::Work;
        running.is_open |= fate == Fate::Open && is_work;
        let is_first = running.attempts_left + 1 == io.env.options.attempts;
        if is_first && fate == Fate::Acknowledged && pace::skips_repeats(io.env, client) {
            (running.attempts_left, running.id) = (0, None);
        }
        if io.connect_for_retry(client, &mut running.attempts_left, &mut running.place) {
            return Some(running.prepared());
        }
        if let Some(id) = running.id.filter(|_| is_work && running.request.mark().is_multiple_of(3))
            && io.connect_after(client, running.place)
        {
            let (key, bucket) = (text(&running.call.steps[0].0.bytes), &running.line["bucket"]);
            let mut line = json!({"cmd": "OUTCOME", "key": key, "request_id": id.to_string()});
            if !bucket.is_null() {
                line["bucket"] = bucket.clone();
            }
            (running.line, running.purpose) = (line, Purpose::Outcome);
            return Some(running.prepared());
        }
        self.finish(&mut io.truth.ordered);
        None
    }

    /// Adds the operation that is under way, if any, to the history.
    pub(crate) fn finish(&mut self, ordered: &mut Ordered) {
        ordered.calls.extend(self.running.take().into_iter().flat_map(Running::into_calls));
    }

    fn on_result(&mut self, io: &mut Io<'_>, running: &mut Running, key: &Key, answer: &Value) {
        let results = running.observe(answer);
        let value = results.first().and_then(|result| result.value.clone());
        if let (Request::Get { .. }, Some(token)) = (&running.request, answer["context"].as_str()) {
            self.tokens.insert(key.clone(), (token.to_owned(), value.clone()));
        }
        if running.purpose == Purpose::FinalRead {
            let values = answer["values"].as_array().into_iter().flatten().filter_map(bytes);
            io.truth.final_values.insert(key.clone(), values.collect());
        }
        if running.order == Order::Nothing {
            let seen = running.call.steps.iter().zip(&results);
            let seen = seen.filter_map(|((key, _), it)| Some((key.clone(), it.value.clone()?)));
            io.truth
                .ordered
                .unordered_reads
                .extend(seen.map(|(key, value)| (key, value, io.env.now_us)));
        }
        let wrote = results.iter().any(|result| result.wrote == Some(true));
        io.truth.ordered.acknowledged += usize::from(wrote && running.call.ended.is_none());
        let (_, first) = running.call.ended.get_or_insert_with(|| (io.env.now_us, results.clone()));
        if *first != results {
            let text = format!("a retry of {} returned {results:?}, not {first:?}", running.line);
            io.truth.history.violate(L1, key, text);
        }
    }

    /// The line that asks for a request, and what the request does by the specification.
    fn translate(&self, io: &Io<'_>, request: &Request) -> (Value, Vec<(Key, Action)>) {
        let expiry =
            |ttl_us: u64| (ttl_us > 0).then(|| (io.env.now_us + ttl_us).saturating_sub(1_000));
        let write = |value: Option<&Bytes>, ttl_us| Action::Write {
            value: value.cloned(),
            expiry: expiry(ttl_us),
            guard: Guard::Always,
        };
        let (line, actions, ttl_us) = match request {
            Request::Get { siblings, .. } => {
                (json!({"cmd": "GET", "siblings": siblings}), vec![Action::Read], 0)
            }
            Request::Set { value, ttl_us, .. } => {
                let line = json!({"cmd": "SET", "value": text(value)});
                (line, vec![write(Some(value), *ttl_us)], *ttl_us)
            }
            Request::Delete { .. } => (json!({"cmd": "DELETE"}), vec![write(None, 0)], 0),
            Request::Expire { ttl_us, .. } => {
                let (cmd, only_if) =
                    if *ttl_us == 0 { ("PERSIST", Some(true)) } else { ("EXPIRE", None) };
                (
                    json!({"cmd": cmd}),
                    vec![Action::Expire { expiry: expiry(*ttl_us), only_if }],
                    *ttl_us,
                )
            }
            Request::Bulk { items, ttl_us, .. } => {
                let item = |(key, value): &(Key, Bytes)| {
                    let (key, value) = (text(&key.bytes), text(value));
                    json!({"key": key, "value": value})
                };
                let line =
                    json!({"cmd": "BULK_SET", "items": items.iter().map(item).collect::<Value>()});
                (
                    line,
                    items.iter().map(|(_, value)| write(Some(value), *ttl_us)).collect(),
                    *ttl_us,
                )
            }
            Request::Scan { limit } => {
                let steps = io.truth.ordered.keys.iter().map(|key| (key.clone(), Action::Read));
                return (json!({"cmd": "SCAN", "cursor": "0", "limit": limit}), steps.collect());
            }
            Request::Count => (json!({"cmd": "COUNT"}), Vec::new(), 0),
            Request::Explain { .. } => (json!({"cmd": "EXPLAIN"}), Vec::new(), 0),
            Request::Conditional(it) => {
                let value = Some(&it.value).filter(|_| it.verb.has_value());
                let (line, action) = self.conditional(it, write(value, it.ttl_us));
                (line, vec![action; it.keys.len()], it.ttl_us)
            }
        };
        let (mut line, keys) = (line, request.keys());
        if line["cmd"] == "MGET" {
            line["keys"] = keys.iter().map(|key| text(&key.bytes)).collect();
        } else if let Some(key) = keys.first().filter(|_| line["cmd"] != "BULK_SET") {
            line["key"] = text(&key.bytes);
        }
        if ttl_us > 0 {
            let seconds = format!("{}.{:03}", ttl_us / 1_000_000, ttl_us / 1_000 % 1_000);
            line["ttl"] = seconds.parse().expect("a decimal number is JSON");
        }
        (line, keys.into_iter().cloned().zip(actions).collect())
    }

    /// The same for a conditional request. `write` is its action without the condition.
    fn conditional(&self, request: &Conditional, mut write: Action) -> (Value, Action) {
        let mut line = if request.verb.has_value() {
            json!({"cmd": "SET", "value": text(&request.value)})
        } else {
            json!({"cmd": "DELETE"})
        };
        let read = self.tokens.get(&request.keys[0]);
        let wanted = match (request.verb, read) {
            (Verb::Increment, _) => return (json!({"cmd": "INCR"}), Action::Increment),
            (Verb::GetMany, _) => return (json!({"cmd": "MGET"}), Action::Read),
            (Verb::GetSet | Verb::GetDelete, _) | (Verb::DeleteIfMatch, None | Some((_, None))) => {
                line["previous"] = true.into();
                return (line, write);
            }
            (Verb::SetIfMatch | Verb::DeleteIfMatch, Some((token, Some(value)))) => {
                line["if_match"] = token.as_str().into();
                Some(value.clone())
            }
            (Verb::SetIfAbsent | Verb::SetIfMatch, _) => {
                line["if_absent"] = true.into();
                None
            }
        };
        if let Action::Write { guard, .. } = &mut write {
            *guard = Guard::Holds(wanted);
        }
        (line, write)
    }
}

fn order(has_primary: bool, request: &Request, level: Consistency, orders_all: bool) -> Order {
    let is_local = has_primary && matches!(level, Consistency::One | Consistency::Available);
    let is_ordered_read = if orders_all { !is_local } else { level == Consistency::Strict };
    match request {
        Request::Get { .. } if is_ordered_read => Order::Atomic,
        Request::Conditional(Conditional { verb: Verb::GetMany, .. }) if is_ordered_read => {
            if has_primary {
                Order::Atomic
            } else {
                Order::PerKey
            }
        }
        Request::Scan { .. } if is_ordered_read => Order::PerKey,
        Request::Get { .. }
        | Request::Conditional(Conditional { verb: Verb::GetMany, .. })
        | Request::Scan { .. }
        | Request::Count
        | Request::Explain { .. } => Order::Nothing,
        Request::Delete { .. } if !orders_all => Order::EffectOnly,
        Request::Set { .. }
        | Request::Delete { .. }
        | Request::Expire { .. }
        | Request::Bulk { .. }
        | Request::Conditional(_) => Order::Atomic,
    }
}

/// An answer in the terms of an application. A failed condition is a refusal.
fn told(running: &Running, answer: &Value, fate: Fate) -> application::Answer {
    let code = || answer["code"].as_str().unwrap_or("condition_failed").to_owned();
    match fate {
        Fate::Open => application::Answer::Unknown,
        Fate::Acknowledged if running.call.steps.iter().any(|step| step.1 == Action::Read) => {
            let values = returned(answer).map(|it| String::from_utf8_lossy(&it).into_owned());
            application::Answer::Values(values.map(|it| application::unmarked(&it)).collect())
        }
        Fate::Acknowledged if answer["ok"] == true && answer["changed"] != false => {
            application::Answer::Done
        }
        Fate::Refused | Fate::Acknowledged => application::Answer::Refused(code()),
    }
}

fn is_expected(expected: &Answered, told: &application::Answer, answer: &Value) -> bool {
    let is_done = matches!(told, application::Answer::Done | application::Answer::Values(_));
    match expected {
        Answered::Ok => is_done,
        Answered::Refused => matches!(told, application::Answer::Refused(_)),
        Answered::Unknown => matches!(told, application::Answer::Unknown),
        Answered::Values(values) => {
            is_done
                && returned(answer).count() == values.len()
                && returned(answer).all(|value| values.contains(&value))
        }
    }
}

/// The values in an answer.
fn returned(answer: &Value) -> impl Iterator<Item = Bytes> {
    let listed = answer["values"].as_array().into_iter().flatten();
    listed.chain([&answer["value"], &answer["previous"]]).filter_map(bytes)
}

fn bytes(value: &Value) -> Option<Bytes> {
    value.as_str().map(str::to_owned).or_else(|| Some(value.as_i64()?.to_string())).map(Bytes::from)
}

fn text(bytes: &Bytes) -> Value {
    String::from_utf8_lossy(bytes).into()
}
