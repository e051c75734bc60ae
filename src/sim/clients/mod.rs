//! Simulated clients. Each speaks newline-JSON, has one request in flight, and remembers its reads.
//!
//! Every request is an [`Operation`], either scripted by the scenario or generated at random. Each
//! write of a key has a unique value, so the simulator can tell which write a node assigned a dot
//! to and which write a read returned.

pub(super) mod contexts;
pub(super) mod expiry;
pub(super) mod retries;
pub(super) mod scans;
pub(super) mod sessions;
pub(super) mod workload;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use rand::RngExt as _;
use serde::Deserialize;

use super::application;
use super::faults::ClientFault;
use super::oracle::{Acks, Claim, Fate, Reader, Seen, WriteId};
use super::scenario::{Action, Answered, Operation, Request, Step};
use super::trace::Lane;
use super::trace::payload;
use super::world::network::Place;
use super::world::{Happening, World};
use crate::api::Level;
use crate::hash::{Key, PartitionId};
use contexts::Claimed;
use expiry::ttl;
use retries::{Late, Tries, asks_for_previous};
use scans::{Look, Replica};
use sessions::Carried;

/// Client timeout, after which the outcome counts as unknown.
pub(super) const PATIENCE_US: u64 = 6_000_000;

/// The invariant that is reported when a reply differs from a step's `expect`.
pub(super) const SCENARIO: &str = "the scenario expects";

/// One client.
#[derive(Debug)]
pub(super) struct Client {
    /// The connected node and the incarnation of its process.
    pub(super) connected: Option<(Place, u64)>,
    /// Connection number; data in flight on an earlier connection is dropped.
    pub(super) session: u64,
    pending: Option<Pending>,
    /// Operations queued behind the pending one.
    waiting: VecDeque<Operation>,
    /// The node's wall clock when it sent the last reply, in milliseconds since the Unix epoch.
    pub(super) told_ms: u64,
    operations: u64,
    pub(super) memory: BTreeMap<Key, Memory>,
    /// The key whose context token the client just received; cleared by its next operation.
    pub(super) learned: Option<Key>,
    /// The value of the last plain read of each key on this connection.
    pub(super) shown: BTreeMap<Key, Bytes>,
    /// A fault to inject into the next request.
    pub(super) next_is_half: Option<ClientFault>,
    /// Whether the client is still generating random operations.
    pub(super) draws: bool,
    /// The write that is being retried.
    pub(super) tries: Option<Tries>,
    pub(super) carried: Carried,
}

/// A client's context token for a key, and the events that it stands for.
#[derive(Clone, Debug)]
pub(super) struct Memory {
    pub(super) token: String,
    pub(super) seen: Seen,
}

#[derive(Clone, Debug)]
struct Pending {
    number: u64,
    began_us: u64,
    /// The lowest ring epoch that any member had then.
    ring_epoch: u32,
    kind: Kind,
    /// Whether only half of the request was sent, in which case it must not be executed.
    is_half: bool,
    /// The expected reply, and the invariant to report if it differs.
    expect: Option<(Answered, &'static str)>,
}

#[derive(Clone, Debug)]
pub(super) enum Kind {
    Read {
        key: Key,
        siblings: bool,
        majority: bool,
    },
    Write {
        key: Key,
        id: WriteId,
        firm: bool,
        /// Whether the token is invalid for this key, so that the write must be refused.
        is_foreign: bool,
    },
    Bulk {
        first: Key,
        ids: Vec<WriteId>,
        firm: bool,
    },
    /// A SCAN, COUNT or EXPLAIN.
    Look(Look),
    /// An OUTCOME query for a write; `fate` is the combined outcome of its attempts.
    Outcome {
        late: Late,
        fate: Fate,
    },
    /// A resend of a write after OUTCOME reported that it would never be applied.
    Late(Late),
    /// The final read of a key, which the history is checked against.
    Verdict {
        key: Key,
    },
    /// An operation on keys that a log orders, with its first key.
    Ordered(Key),
}

/// The union of the fields of all replies.
#[derive(Debug, Deserialize)]
pub(super) struct Answer {
    pub(super) ok: bool,
    #[serde(default)]
    changed: Option<bool>,
    #[serde(default)]
    pub(super) value: Option<String>,
    #[serde(default)]
    pub(super) values: Vec<String>,
    #[serde(default)]
    previous: Option<String>,
    #[serde(default)]
    context: Option<String>,
    #[serde(default)]
    pub(super) session: Option<String>,
    #[serde(default)]
    outcome: Option<String>,
    #[serde(default)]
    pub(super) code: Option<String>,
    #[serde(default)]
    acks: Option<Acks>,
    #[serde(default)]
    pub(super) keys: Vec<String>,
    #[serde(default)]
    pub(super) cursor: Option<String>,
    #[serde(default)]
    pub(super) count: Option<u64>,
    #[serde(default)]
    pub(super) replicas: Vec<Replica>,
}

impl Client {
    pub(super) fn new(draws: bool) -> Self {
        Self {
            connected: None,
            session: 0,
            pending: None,
            waiting: VecDeque::new(),
            told_ms: 0,
            operations: 0,
            memory: BTreeMap::new(),
            learned: None,
            shown: BTreeMap::new(),
            next_is_half: None,
            draws,
            tries: None,
            carried: Carried::default(),
        }
    }

    /// Whether the client has no pending or queued operation.
    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_none() && self.waiting.is_empty()
    }
}

impl World {
    /// Begins an operation, or queues it behind the pending one, and records it as a step for
    /// replay.
    pub(super) fn on_operation(&mut self, operation: Operation) {
        let at_us = self.since_birth_us();
        self.recorded.push(Step { at_us, action: Action::Ask(operation.clone()) });
        if self.clients[operation.client].pending.is_some() {
            self.clients[operation.client].waiting.push_back(operation);
        } else {
            self.begin(operation, SCENARIO);
        }
    }

    /// Begins an operation on an idle client. An unexpected reply violates the invariant `promise`.
    pub(super) fn begin(&mut self, operation: Operation, promise: &'static str) {
        let client = operation.client;
        if !self.connect(client, operation.via) {
            if let Some(expected) = operation.expect.filter(|e| *e != Answered::Unknown) {
                let via = operation.via.unwrap_or_default() + 1;
                let text = format!(
                    "n{via} is not accepting requests, but the expected reply is {expected}"
                );
                let keys = operation.request.keys();
                let key = keys.first().map_or_else(|| Key::plain(""), |key| (*key).clone());
                self.history.violate(promise, &key, text);
            }
            self.tell_driver(client, || application::Answer::Refused(String::from("no_node")));
            // Skip its write numbers, so that no later write reuses its values.
            self.writes += operation.request.writes();
            return self.rest(client);
        }
        let Operation { request, level, expect, .. } = operation;
        if self.is_ordered_request(&request) {
            let expect = expect.map(|expect| (expect, promise));
            return self.begin_ordered(client, (request, level), expect);
        }
        let named = self.id_of_write(client).map(|id| (id, request.mark()));
        let (kind, line) = self.question(client, request, level);
        let line = self.in_session(client, &kind, line);
        if let Some(named) = named.filter(|_| !kind.writes().is_empty()) {
            self.begin_tries(client, named, &line, &kind);
        }
        self.ask(client, kind, expect.map(|expect| (expect, promise)), line);
    }

    /// Builds the bookkeeping and the JSON line of a request.
    fn question(&mut self, client: usize, request: Request, level: Level) -> (Kind, String) {
        let word = level.name();
        let id = self.id_of_write(client);
        let named = id.map_or_else(String::new, |id| format!(",\"request_id\":\"{id}\""));
        let firm = level != Level::One;
        // Otherwise it would go through the log, which the linearizability oracle covers.
        let previous =
            |id, context: &str| if firm && context.is_empty() { "" } else { asks_for_previous(id) };
        match request {
            Request::Get { key, siblings } => {
                let fields = format!("\"siblings\":{siblings},\"level\":\"{word}\"");
                let line = format!("{{\"cmd\":\"GET\",\"key\":{},{fields}}}\n", quoted(&key.bytes));
                (Kind::Read { key, siblings, majority: firm }, line)
            }
            Request::Set { key, value, context, ttl_us } => {
                // A plain write with a TTL supersedes more than its connection was shown.
                let Claimed { field, claim, is_foreign } =
                    self.claim(client, &key, context, ttl_us == 0);
                let id = self.begin_write(&key, Some(&value), claim);
                let (name, value) = (quoted(&key.bytes), quoted(&value));
                let (ttl, shows) = (ttl(ttl_us), previous(id, &field));
                let fields =
                    format!("\"value\":{value},\"level\":\"{word}\"{field}{ttl}{shows}{named}");
                let line = format!("{{\"cmd\":\"SET\",\"key\":{name},{fields}}}\n");
                (Kind::Write { key, id, firm, is_foreign }, line)
            }
            Request::Delete { key, context } => {
                let Claimed { field, claim, is_foreign } = self.claim(client, &key, context, false);
                let id = self.begin_write(&key, None, claim);
                let name = quoted(&key.bytes);
                let shows = previous(id, &field);
                let fields = format!("\"level\":\"{word}\"{field}{shows}{named}");
                let line = format!("{{\"cmd\":\"DELETE\",\"key\":{name},{fields}}}\n");
                (Kind::Write { key, id, firm, is_foreign }, line)
            }
            Request::Expire { key, ttl_us, only_if } => {
                let (write, fields) = self.expire(client, &key, ttl_us, only_if);
                let name = quoted(&key.bytes);
                let line = format!("{{\"key\":{name},\"level\":\"{word}\"{fields}}}\n");
                (Kind::Write { key, id: write, firm, is_foreign: false }, line)
            }
            Request::Bulk { items, isolated, ttl_us } => {
                let require = if isolated { ",\"require\":\"isolated\"" } else { "" };
                let fields = format!("\"level\":\"{word}\"{require}{}{named}", ttl(ttl_us));
                let (kind, line) = self.bulk(client, &items, ttl_us, &fields, firm);
                // With a TTL, an item becomes a delete if its coordinator's clock is past the
                // expiry. It then leaves no value, so only batches without a TTL are checked for
                // atomicity.
                if let Kind::Bulk { ids, .. } = &kind
                    && ttl_us == 0
                {
                    self.batches.push(ids.clone());
                }
                // Unless isolation is required, a batch is isolated only within one partition.
                let homes: BTreeSet<PartitionId> =
                    items.iter().map(|(key, _)| self.partition(key)).collect();
                if let Kind::Bulk { ids, .. } = &kind
                    && (isolated || homes.len() == 1)
                {
                    self.history.batch(ids);
                }
                (kind, line)
            }
            Request::Scan { limit } => Kind::look(Look::walk(limit, level, self.now_us)),
            Request::Conditional(_) => unreachable!("its keys are ordered"),
            Request::Count => Kind::look(Look::Count { level, exactly: None }),
            Request::Explain { key } => Kind::look(Look::Explain { key, at_rest: false }),
        }
    }

    pub(super) fn bulk(
        &mut self,
        client: usize,
        items: &[(Key, Bytes)],
        ttl_us: u64,
        rest: &str,
        firm: bool,
    ) -> (Kind, String) {
        let mut ids = Vec::new();
        let mut fields = Vec::new();
        for (index, (key, value)) in (0..).zip(items) {
            self.clients[client].shown.remove(key);
            ids.push(self.begin_write(key, Some(value), Claim::Known));
            let (name, value) = (quoted(&key.bytes), quoted(value));
            // Every third item gets a longer TTL than the others.
            let own = ttl(if index % 3 == 2 { 2 * ttl_us } else { 0 });
            fields.push(format!("{{\"key\":{name},\"value\":{value}{own}}}"));
        }
        let fields = fields.join(",");
        let line = format!("{{\"cmd\":\"BULK_SET\",\"items\":[{fields}],{rest}}}\n");
        let first = items.first().map_or_else(|| Key::plain(""), |(key, _)| key.clone());
        (Kind::Bulk { first, ids, firm }, line)
    }

    /// Sends the final read of a key, at level `all`; its history is checked against the reply.
    pub(super) fn ask_verdict(&mut self, client: usize, key: Key) {
        let place = self.chance.judge.random_range(0..self.machines.len());
        if self.connect(client, Some(place)) {
            if self.is_ordered(&key) {
                return self.ask_ordered_verdict(client, key);
            }
            let name = quoted(&key.bytes);
            let line =
                format!("{{\"cmd\":\"GET\",\"key\":{name},\"siblings\":true,\"level\":\"all\"}}\n");
            self.ask(client, Kind::Verdict { key }, None, line);
        }
    }

    pub(super) fn ask(
        &mut self,
        client: usize,
        kind: Kind,
        expect: Option<(Answered, &'static str)>,
        question: String,
    ) {
        let (place, life) = self.clients[client].connected.expect("a client connects first");
        self.tally.operations += 1;
        self.clients[client].operations += 1;
        let number = self.clients[client].operations;
        let is_verdict = matches!(kind, Kind::Verdict { .. });
        let half = self.clients[client].next_is_half.take();
        let is_half = half.is_some();
        let ring_epoch = self.ring.oldest_epochs.values().copied().min().unwrap_or(0);
        let pending = Pending { number, began_us: self.now_us, ring_epoch, kind, is_half, expect };
        self.clients[client].pending = Some(pending);
        let delay = self.wire_us(client);
        let mut bytes = Bytes::from(question);
        let mut patience_us = PATIENCE_US;
        if let Some(fault) = half {
            self.tally.half_requests += 1;
            bytes.truncate(bytes.len() / 2);
            if fault == ClientFault::HalfRequest {
                patience_us = 2 * delay;
            }
        }
        let session = self.clients[client].session;
        let cause = self.trace.cause();
        self.keep(Lane::Client(client), "ask", || payload::asked(&bytes, place, is_verdict));
        self.schedule(delay, Happening::ToNode { place, life, client, session, bytes });
        self.schedule(patience_us, Happening::GiveUp { client, operation: number });
        self.trace.resume(cause);
    }

    /// Whether the client's connection is still open.
    pub(super) fn is_connected(&self, client: usize) -> bool {
        self.clients[client].connected.is_some_and(|(place, life)| self.is_alive(place, life))
    }

    /// Connects a client to `via` unless it already is. Returns `false` if the node is not serving.
    pub(super) fn connect(&mut self, client: usize, via: Option<Place>) -> bool {
        let connected = self.clients[client].connected.map(|(place, _)| place);
        if self.is_connected(client) && (via.is_none() || via == connected) {
            return true;
        }
        let place = via.or(connected).unwrap_or_default();
        if let Some((old, _)) = self.clients[client].connected.take() {
            self.with(old, |process, _, _| process.on_hangup(client));
        }
        self.clients[client].shown.clear();
        self.clients[client].session += 1;
        let machine = &self.machines[place];
        let accepts = machine.process.as_ref().is_some_and(|process| process.view().is_some());
        self.clients[client].connected = accepts.then_some((place, machine.life));
        accepts
    }

    /// Starts the next operation of a client that has become idle.
    pub(super) fn rest(&mut self, client: usize) {
        if let Some(tries) = self.clients[client].tries.take()
            && self.end_tries(client, tries)
        {
            return;
        }
        if let Some(operation) = self.clients[client].waiting.pop_front() {
            self.begin(operation, SCENARIO);
        } else if self.clients[client].draws {
            self.think(client);
        }
    }

    pub(super) fn begin_write(
        &mut self,
        key: &Key,
        value: Option<&Bytes>,
        claim: Claim,
    ) -> WriteId {
        self.writes += 1;
        let id = WriteId(self.writes);
        if let Some(value) = value {
            self.values.insert((key.clone(), value.clone()), id);
        }
        self.history.begin(id, key.clone(), claim, value.is_none());
        id
    }

    pub(super) fn partition(&self, key: &Key) -> PartitionId {
        key.token.partition(self.scenario.options.partitions)
    }

    /// Handles a node's reply to a client.
    pub(super) fn on_answer(&mut self, client: usize, place: Place, life: u64, bytes: &[u8]) {
        if self.clients[client].connected != Some((place, life)) {
            return;
        }
        let Some(pending) = self.clients[client].pending.take() else {
            let text = format!("client {client} got a reply without a request");
            return self.complain("V1 one answer to each question", text);
        };
        if matches!(pending.kind, Kind::Ordered(_)) {
            return self.on_ordered_answer(client, bytes, pending.expect);
        }
        let answer: Answer = match serde_json::from_slice(bytes) {
            Ok(answer) => answer,
            Err(error) => {
                let text = format!("{error}: {}", bytes.escape_ascii());
                return self.complain("V1 answers can be read", text);
            }
        };
        if pending.is_half {
            let text = format!("client {client} got a reply to an incomplete request");
            self.complain("V1 half a request is no request", text);
        }
        let fate = answer.fate();
        self.count(fate);
        if let Some((expected, promise)) = &pending.expect
            && !answer.is(expected)
            && !self.is_asked_again(promise, &pending.kind, &answer)
        {
            let text = format!("expected the reply {expected}, got {}", bytes.escape_ascii());
            self.history.violate(promise, &pending.kind.key(), text);
        }
        if pending.kind.is_asked_for() {
            let is_read = matches!(pending.kind, Kind::Read { .. });
            self.tell_driver(client, || answer.told(is_read));
        }
        self.on_session(client, &pending.kind, &answer);
        match pending.kind {
            Kind::Read { key, siblings, majority } => {
                let reader = Reader { began_us: pending.began_us, majority };
                self.on_read_answer(client, &key, siblings, reader, answer);
            }
            Kind::Write { key, id, firm, is_foreign } => {
                self.on_written(client, &[id], firm && answer.is_at_home(), fate);
                if fate == Fate::Acknowledged {
                    self.check_previous(&key, id, answer.previous);
                    self.check_acknowledged(&key, id, (firm, pending.ring_epoch), answer.acks);
                }
                self.check_foreign(&key, id, is_foreign, fate);
                self.clients[client].shown.remove(&key);
            }
            Kind::Bulk { ids, firm, .. } => self.on_written(client, &ids, firm, fate),
            Kind::Look(Look::Search(probe)) => self.on_searched(*probe, bytes),
            Kind::Look(look) => {
                if let Some(next) = self.on_look(look, &answer) {
                    return self.go_on(client, next, pending.expect);
                }
            }
            Kind::Outcome { late, fate } => {
                let known = answer.outcome.as_deref().unwrap_or_default();
                if self.on_outcome(client, late, fate, known) {
                    return;
                }
            }
            Kind::Late(late) => self.on_late(&late, fate),
            Kind::Verdict { key } => self.on_verdict(&key, &answer),
            Kind::Ordered(_) => unreachable!("it was handled above"),
        }
        if !self.on_try(client, fate) {
            self.rest(client);
        }
    }

    /// A write that carried the context token of another key or cluster must be refused.
    fn check_foreign(&mut self, key: &Key, id: WriteId, is_foreign: bool, fate: Fate) {
        if is_foreign && fate != Fate::Refused {
            let text = format!("write {} carried a foreign context token", id.0);
            self.history.violate("V1 a foreign token is refused", key, text);
        }
    }

    /// Checks the previous value that an acknowledged write returned.
    fn check_previous(&mut self, key: &Key, id: WriteId, previous: Option<String>) {
        if let Some(value) = previous {
            self.history.replaced(self.partition(key), key, id, &Bytes::from(value));
        }
    }

    /// Records a write's outcome in the history, unless further attempts may still change it.
    fn on_written(&mut self, client: usize, ids: &[WriteId], firm: bool, fate: Fate) {
        if fate == Fate::Acknowledged || self.clients[client].tries.is_none() {
            for &id in ids {
                self.history.told(id, fate, self.now_us, firm);
                self.audit_reads_of(id);
            }
        }
    }

    pub(super) fn count(&mut self, fate: Fate) {
        match fate {
            Fate::Acknowledged => self.tally.ok += 1,
            Fate::Open => self.tally.unknown += 1,
            Fate::Refused => self.tally.refused += 1,
        }
    }

    fn on_read_answer(
        &mut self,
        client: usize,
        key: &Key,
        siblings: bool,
        reader: Reader,
        answer: Answer,
    ) {
        let partition = self.partition(key);
        let told_ms = self.clients[client].told_ms;
        self.note_time();
        if siblings && answer.ok {
            let values: Vec<Bytes> = answer.values.into_iter().map(Bytes::from).collect();
            self.check_doubles(key, &values);
            self.history.check_living(partition, key, &values, told_ms, Some(reader));
            self.history.shown(partition, key, &values, Some(reader));
            if let Some(token) = answer.context {
                let seen = self.history.seen_by(partition, key, &values);
                self.clients[client].memory.insert(key.clone(), Memory { token, seen });
                self.clients[client].learned = Some(key.clone());
            }
        } else if let Some(value) = answer.value.map(Bytes::from) {
            let shown = std::slice::from_ref(&value);
            self.history.shown(partition, key, shown, None);
            self.history.check_living(partition, key, shown, told_ms, Some(reader));
            self.clients[client].shown.insert(key.clone(), value);
        }
    }

    fn on_verdict(&mut self, key: &Key, answer: &Answer) {
        if answer.ok {
            let values: Vec<Bytes> = answer.values.iter().cloned().map(Bytes::from).collect();
            self.note_time();
            self.check_doubles(key, &values);
            self.history.settled(self.partition(key), key, &values);
            self.verdicts.insert(key.clone(), values);
        }
    }

    /// Handles a client timeout, which is a violation unless the node died or was paused meanwhile.
    pub(super) fn on_give_up(&mut self, client: usize, operation: u64) {
        let waits = self.clients[client].pending.as_ref().filter(|p| p.number == operation);
        let Some(pending) = waits.cloned() else { return };
        self.clients[client].pending = None;
        self.clients[client].session += 1;
        self.on_silence(client, &pending);
        if let Some((place, life)) = self.clients[client].connected.take() {
            let stood_still = self.machines[place].paused_until_us > pending.began_us;
            if self.is_alive(place, life) && !stood_still && !pending.is_half {
                let text = format!(
                    "client {client} got no reply from n{} within {} s: {:?}",
                    place + 1,
                    PATIENCE_US / 1_000_000,
                    pending.kind
                );
                self.complain("V1 every question is answered", text);
            }
            self.with(place, |process, _, _| process.on_hangup(client));
        }
        if !self.on_try(client, pending.fate_of_silence()) {
            self.rest(client);
        }
    }

    /// Disconnects the clients of a process that has died.
    pub(super) fn hang_up(&mut self, place: Place, life: u64) {
        for client in 0..self.clients.len() {
            if self.clients[client].connected == Some((place, life)) {
                self.clients[client].connected = None;
                self.clients[client].shown.clear();
                let Some(pending) = self.clients[client].pending.take() else { continue };
                let cause = self.trace.cause();
                self.on_silence(client, &pending);
                if !self.on_try(client, pending.fate_of_silence()) {
                    self.rest(client);
                }
                self.trace.resume(cause);
            }
        }
    }

    /// Handles a request that will never get a reply.
    fn on_silence(&mut self, client: usize, pending: &Pending) {
        self.tally.unknown += 1;
        if pending.fate_of_silence() == Fate::Refused && self.clients[client].tries.is_none() {
            for &id in pending.kind.writes() {
                self.history.told(id, Fate::Refused, self.now_us, false);
            }
        }
        self.keep(Lane::Client(client), "silence", || payload::silence(client));
        if pending.kind.is_asked_for() {
            self.tell_driver(client, || application::Answer::Unknown);
        }
        if let Some((expected, promise)) = &pending.expect
            && *expected != Answered::Unknown
        {
            let text = format!("expected the reply {expected}, got none");
            self.history.violate(promise, &pending.kind.key(), text);
        }
    }
}

impl Pending {
    /// The outcome if no reply comes: unknown, except that a partial request or an invalid token
    /// must never be applied.
    fn fate_of_silence(&self) -> Fate {
        let is_foreign = matches!(self.kind, Kind::Write { is_foreign: true, .. });
        if self.is_half || is_foreign { Fate::Refused } else { Fate::Open }
    }
}

impl Answer {
    /// Whether only home replicas acknowledged the write. A quorum read does not see hints on
    /// fallback nodes.
    fn is_at_home(&self) -> bool {
        self.acks.is_none_or(|acks| acks.fallback == 0)
    }

    pub(super) fn fate(&self) -> Fate {
        // An EXPIRE that changed nothing did not write.
        let is_done = self.ok && self.changed != Some(false);
        match (is_done, self.outcome.as_deref() == Some("unknown")) {
            (true, _) => Fate::Acknowledged,
            (false, true) => Fate::Open,
            (false, false) => Fate::Refused,
        }
    }

    /// Converts the reply for the application.
    fn told(&self, is_read: bool) -> application::Answer {
        let is_shown = is_read && (self.ok || self.is_absent());
        match self.fate() {
            Fate::Acknowledged | Fate::Refused if is_shown => {
                let values = self.value.iter().chain(&self.values).map(application::unmarked);
                application::Answer::Values(values.collect())
            }
            Fate::Acknowledged => application::Answer::Done,
            Fate::Refused => application::Answer::Refused(self.code.clone().unwrap_or_default()),
            Fate::Open => application::Answer::Unknown,
        }
    }

    fn is(&self, expected: &Answered) -> bool {
        match expected {
            Answered::Ok => self.ok,
            Answered::Refused => self.fate() == Fate::Refused && !self.is_absent(),
            Answered::Unknown => self.fate() == Fate::Open,
            Answered::Values(values) => {
                let shown: BTreeSet<&[u8]> =
                    self.values.iter().chain(&self.value).map(String::as_bytes).collect();
                (self.ok || self.is_absent()) && shown == values.iter().map(Bytes::as_ref).collect()
            }
        }
    }

    /// Whether the reply is "not found".
    fn is_absent(&self) -> bool {
        self.code.as_deref() == Some("not_found")
    }
}

impl Kind {
    /// The bookkeeping and JSON line of a SCAN, COUNT or EXPLAIN.
    pub(super) fn look(look: Look) -> (Self, String) {
        let line = look.line();
        (Self::Look(look), line)
    }

    /// Whether the request is a client's own, whose reply goes to the application.
    fn is_asked_for(&self) -> bool {
        !matches!(self, Self::Verdict { .. } | Self::Outcome { .. } | Self::Late(_))
    }

    /// The request's key; for a batch, the first.
    pub(super) fn key(&self) -> Key {
        match self {
            Self::Read { key, .. }
            | Self::Write { key, .. }
            | Self::Outcome { late: Late { key, .. }, .. }
            | Self::Late(Late { key, .. })
            | Self::Verdict { key }
            | Self::Ordered(key)
            | Self::Look(Look::Explain { key, .. })
            | Self::Bulk { first: key, .. } => key.clone(),
            Self::Look(Look::Walk { .. } | Look::Count { .. } | Look::Search(_)) => Key::plain(""),
        }
    }

    /// The writes that the request contains.
    pub(super) fn writes(&self) -> &[WriteId] {
        match self {
            Self::Write { id, .. } => std::slice::from_ref(id),
            Self::Bulk { ids, .. } => ids,
            Self::Read { .. }
            | Self::Look(_)
            | Self::Outcome { .. }
            | Self::Late(_)
            | Self::Ordered(_)
            | Self::Verdict { .. } => &[],
        }
    }
}

/// Encodes bytes as a JSON string. Scenario keys and values are text.
pub(super) fn quoted(bytes: &Bytes) -> String {
    serde_json::to_string(&String::from_utf8_lossy(bytes)).expect("text has a form in JSON")
}
