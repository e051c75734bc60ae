//! The newline-JSON client. It has one request in flight, and remembers its reads.
//!
//! Every request is an [`Operation`], either scripted by the scenario or generated at random. Each
//! write of a key has a unique value, so the simulator can tell which write a node assigned a dot
//! to and which write a read returned.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use peerage_core::api::Consistency;
use peerage_core::hash::{Key, PartitionId};
use peerage_core::limits::SPANNING_QUEUE_MS_MAX;
use rand::RngExt as _;
use serde::Deserialize;

use super::application;
use super::contexts::Claimed;
use super::expiry::{expire, ttl};
use super::io::Io;
use super::ordered::OrderedClient;
use super::pace::{self, Pace};
use super::retries::{
    Attempts, LateRetry, SentWrite, asks_for_previous, check_doubles, is_behind_fast_clocks,
    retry_if_delayed,
};
use super::scans::{Query, Replica};
use super::search::{Found, Searcher};
use super::sessions::Session;
use crate::machines::{Env, Process, SimEvent};
use crate::oracle::late_replies::{LATE, SITE_IS_LIVE};
use crate::oracle::{Acks, Claim, Fate, Reach, Read, Seen, WriteId, durable_output, quorums};
use crate::scenario::faults::{ClientFault, Fault};
use crate::scenario::{Answered, Operation, Request};
use crate::trace::{Lane, payload};

/// Client timeout, after which the outcome counts as unknown.
pub(crate) const CLIENT_TIMEOUT_US: u64 = 6_000_000;
/// The same for a batch, which may be a transaction across partitions. That can wait ten seconds
/// for its keys, and each of its later rounds has a timeout of its own.
const BATCH_TIMEOUT_US: u64 = 20_000_000;

/// The invariant that is reported when a reply differs from a step's `expect`.
pub(crate) const SCENARIO: &str = "the scenario expects";

/// The warning about a step that was refused for lack of replicas, and did not expect that.
pub(crate) const LEVEL_ADVICE: &str = "a request was refused because too few replicas answered; \
    `cluster.level` or a step's `level` sets how many must, and at \"available\" a plain read or \
    write needs only one";

const DEFAULT_NODE_IS_DOWN: &str = "n1 was not running; a step that names no node goes to n1, so \
    choose another with `@N` or `via`";

/// A request that is ready to be sent: its bookkeeping and its JSON line.
pub(crate) type Prepared = (Kind, String);
/// The expected reply, and the invariant to report if it differs.
pub(crate) type Expected = (Answered, &'static str);

/// One client.
#[derive(Debug, Default)]
pub(crate) struct Client {
    /// The number of its connection.
    pub(crate) index: usize,
    pending: Option<Pending>,
    /// Operations queued behind the pending one.
    waiting: VecDeque<Operation>,
    operations: u64,
    pub(crate) contexts: BTreeMap<Key, CachedContext>,
    /// The key whose context token the client just received; cleared by its next operation.
    pub(crate) just_read: Option<Key>,
    /// A fault to inject into the next request.
    pub(crate) next_fault: Option<ClientFault>,
    /// Whether the client is still generating random operations.
    pub(crate) draws: bool,
    pace: Pace,
    /// The write that is being retried.
    attempts: Option<Attempts>,
    late_retry: Option<LateRetry>,
    pub(crate) session: Session,
    pub(crate) ordered: OrderedClient,
    /// Set if this is the client that searches.
    pub(crate) searcher: Option<Searcher>,
    /// The reply to its last search, if that succeeded.
    pub(crate) last_search: Option<Found>,
}

/// A client's context token for a key, and the events that it stands for.
#[derive(Clone, Debug)]
pub(crate) struct CachedContext {
    pub(crate) token: String,
    pub(crate) seen: Seen,
}

#[derive(Clone, Debug)]
struct Pending {
    number: u64,
    began_us: u64,
    /// The lowest ring epoch that any member had then.
    ring_epoch: u32,
    reach: Reach,
    /// Whether the request must succeed if its site is healthy.
    needs_only_its_site: bool,
    kind: Kind,
    /// Whether only half of the request was sent, in which case it must not be executed.
    is_truncated: bool,
    expect: Option<Expected>,
}

#[derive(Clone, Debug)]
pub(crate) enum Kind {
    Read {
        key: Key,
        siblings: bool,
        level: Consistency,
    },
    Write {
        key: Key,
        id: WriteId,
        level: Consistency,
        /// Whether the token is invalid for this key, so that the write must be refused.
        is_foreign: bool,
    },
    Bulk {
        first: Key,
        ids: Vec<WriteId>,
        level: Consistency,
    },
    /// A SCAN, COUNT or EXPLAIN.
    Query(Query),
    /// An OUTCOME query for a write; `fate` is the combined outcome of its attempts.
    Outcome {
        late: SentWrite,
        fate: Fate,
    },
    /// A resend of a write after OUTCOME reported that it would never be applied, or long after
    /// its acknowledgement.
    Resend(SentWrite),
    /// The final read of a key, which the history is checked against.
    FinalRead {
        key: Key,
    },
    /// An operation on keys that a log orders, with its first key.
    Ordered(Key),
}

/// The union of the fields of all replies.
#[derive(Debug, Deserialize)]
pub(crate) struct Answer {
    pub(crate) ok: bool,
    #[serde(default)]
    changed: Option<bool>,
    #[serde(default)]
    pub(crate) value: Option<String>,
    #[serde(default)]
    pub(crate) values: Vec<String>,
    #[serde(default)]
    previous: Option<String>,
    #[serde(default)]
    context: Option<String>,
    #[serde(default)]
    pub(crate) session: Option<String>,
    #[serde(default)]
    outcome: Option<String>,
    #[serde(default)]
    pub(crate) code: Option<String>,
    #[serde(default)]
    degraded: bool,
    #[serde(default)]
    acks: Option<Acks>,
    #[serde(default)]
    pub(crate) keys: Vec<String>,
    #[serde(default)]
    pub(crate) cursor: Option<String>,
    #[serde(default)]
    pub(crate) count: Option<u64>,
    #[serde(default)]
    pub(crate) replicas: Vec<Replica>,
}

impl Client {
    pub(crate) fn new(index: usize, draws: bool, has_session: bool) -> Self {
        Self { index, draws, session: Session::new(has_session), ..Self::default() }
    }

    /// Whether the client has no pending or queued operation.
    pub(crate) fn is_idle(&self) -> bool {
        self.pending.is_none() && self.waiting.is_empty()
    }

    /// Begins an operation, or queues it behind the pending one.
    pub(crate) fn submit(&mut self, io: &mut Io<'_>, operation: Operation) {
        if self.pending.is_some() {
            self.waiting.push_back(operation);
        } else {
            self.begin(io, operation, SCENARIO);
        }
    }

    /// Schedules the next operation after a random think time.
    pub(crate) fn think(&self, env: &mut Env) {
        let longest_us = self.pace.pause_us(&env.options, env.elapsed_us());
        let delay = match self.searcher {
            Some(searcher) => searcher.pause_us(env),
            None => env.rng.client.random_range(1..=longest_us),
        };
        env.schedule(delay, SimEvent::Client { client: self.index });
    }

    /// Begins an operation on an idle client. An unexpected reply violates `invariant`.
    pub(crate) fn begin(&mut self, io: &mut Io<'_>, operation: Operation, invariant: &'static str) {
        let place = operation.via.or(io.node(self.index)).unwrap_or_default();
        let now_us = io.env.elapsed_us();
        io.env.trace.journal.begin(self.index, place, &operation.request, now_us);
        self.begin_unlisted(io, operation, invariant);
    }

    /// The same without an entry in the journal.
    pub(crate) fn begin_unlisted(
        &mut self,
        io: &mut Io<'_>,
        operation: Operation,
        invariant: &'static str,
    ) {
        self.pace.begin_operation();
        if !io.connect(self.index, operation.via) {
            let why = match operation.via {
                Some(place) => format!("n{} was not running", place + 1),
                None => String::from(DEFAULT_NODE_IS_DOWN),
            };
            if operation.expect.is_none() {
                self.warn(io.env, &format!("the request was skipped: {why}"));
            }
            if let Some(expected) = operation.expect.filter(|e| *e != Answered::Unknown) {
                let text = io.env.trace.journal.mismatch(self.index, &expected, &why);
                let keys = operation.request.keys();
                let key = keys.first().map_or_else(|| Key::plain(""), |key| (*key).clone());
                io.truth.history.violate(invariant, &key, text);
            }
            io.tell_driver(self.index, || application::Answer::Refused(String::from("no_node")));
            // Skip its write numbers, so that no later write reuses its values.
            io.truth.writes += operation.request.writes();
            return self.rest(io);
        }
        let Operation { request, expect, level, .. } = operation;
        let expect = expect.map(|expect| (expect, invariant));
        if io.truth.ordered.is_ordered_request(&request) {
            let prepared = self.ordered.begin(io, self.index, request, level);
            return self.ask(io, prepared, expect);
        }
        let named = io.id_of_write(self.index).map(|id| (id, request.mark()));
        // A session may have to wait for what it saw in another site.
        let needs_only_its_site = level == Consistency::Local
            && matches!(
                request,
                Request::Get { .. } | Request::Set { .. } | Request::Delete { .. }
            )
            && !self.session.is_enabled;
        let (kind, line) = self.prepare(io, request, level);
        let prepared = self.session.attach(kind, line);
        if let Some(named) = named.filter(|_| !prepared.0.writes().is_empty()) {
            self.attempts = Some(Attempts::new(io, self.index, named, prepared.clone()));
        }
        self.ask(io, prepared, expect);
        self.pending.as_mut().expect("it was just sent").needs_only_its_site = needs_only_its_site;
    }

    /// Warns of the request under way, if it is a step of a file.
    pub(super) fn warn(&self, env: &mut Env, text: &str) {
        if let Some(line) = env.trace.journal.line(self.index) {
            env.books.warn(Some(line), text.to_owned());
        }
    }

    /// Builds the bookkeeping and the JSON line of a request.
    fn prepare(&mut self, io: &mut Io<'_>, request: Request, level: Consistency) -> Prepared {
        let word = level.name();
        let id = io.id_of_write(self.index);
        let named = id.map_or_else(String::new, |id| format!(",\"request_id\":\"{id}\""));
        let at_quorum = level != Consistency::One;
        // Otherwise it would go through the log, which the linearizability oracle covers.
        // And a write that must succeed at `available` must not need a replica for its reply.
        let must_be_plain = level == Consistency::Available && !self.draws;
        let previous = |id, context: &str| {
            if at_quorum && context.is_empty() || must_be_plain {
                ""
            } else {
                asks_for_previous(id)
            }
        };
        match request {
            Request::Get { key, siblings } => {
                let fields = format!("\"siblings\":{siblings},\"level\":\"{word}\"");
                let line = format!("{{\"cmd\":\"GET\",\"key\":{},{fields}}}\n", quoted(&key.bytes));
                (Kind::Read { key, siblings, level }, line)
            }
            Request::Set { key, value, context, ttl_us } => {
                let Claimed { field, claim, is_foreign } = self.claim(io, &key, context);
                let id = io.truth.begin_write(&key, Some(&value), claim);
                let (name, value) = (quoted(&key.bytes), quoted(&value));
                let (ttl, shows) = (ttl(ttl_us), previous(id, &field));
                let fields =
                    format!("\"value\":{value},\"level\":\"{word}\"{field}{ttl}{shows}{named}");
                let line = format!("{{\"cmd\":\"SET\",\"key\":{name},{fields}}}\n");
                (Kind::Write { key, id, level, is_foreign }, line)
            }
            Request::Delete { key, context } => {
                let Claimed { field, claim, is_foreign } = self.claim(io, &key, context);
                let id = io.truth.begin_write(&key, None, claim);
                let name = quoted(&key.bytes);
                let shows = previous(id, &field);
                let fields = format!("\"level\":\"{word}\"{field}{shows}{named}");
                let line = format!("{{\"cmd\":\"DELETE\",\"key\":{name},{fields}}}\n");
                (Kind::Write { key, id, level, is_foreign }, line)
            }
            Request::Expire { key, ttl_us, only_if } => {
                let (write, fields) = expire(io, self.index, &key, ttl_us, only_if);
                let name = quoted(&key.bytes);
                let line = format!("{{\"key\":{name},\"level\":\"{word}\"{fields}}}\n");
                (Kind::Write { key, id: write, level, is_foreign: false }, line)
            }
            Request::Bulk { items, isolated, ttl_us } => {
                let require = if isolated { ",\"require\":\"isolated\"" } else { "" };
                let fields = format!("\"level\":\"{word}\"{require}{}{named}", ttl(ttl_us));
                let (kind, line) = bulk(io, &items, ttl_us, &fields, level);
                // With a TTL, an item becomes a delete if its coordinator's clock is past the
                // expiry. It then leaves no value, so only batches without a TTL are checked for
                // atomicity.
                if let Kind::Bulk { ids, .. } = &kind
                    && ttl_us == 0
                {
                    io.truth.batches.push(ids.clone());
                }
                // Unless isolation is required, a batch is isolated only within one partition.
                let homes: BTreeSet<PartitionId> =
                    items.iter().map(|(key, _)| io.truth.partition(key)).collect();
                if let Kind::Bulk { ids, .. } = &kind
                    && (isolated || homes.len() == 1)
                {
                    io.truth.history.batch(ids);
                }
                (kind, line)
            }
            Request::Scan { limit } => Kind::query(Query::scan(limit, level, io.env.now_us)),
            Request::Conditional(_) => unreachable!("its keys are ordered"),
            Request::Count => Kind::query(Query::Count { level, exactly: None }),
            Request::Explain { key } => Kind::query(Query::Explain { key, at_rest: false }),
        }
    }

    /// Sends the final read of a key, at level `all`; its history is checked against the reply.
    pub(crate) fn send_final_read(&mut self, io: &mut Io<'_>, key: Key) {
        let place = io.env.rng.checker.random_range(0..io.hosts.len());
        if io.connect(self.index, Some(place)) {
            if io.truth.ordered.is_ordered(&key) {
                let prepared = self.ordered.begin_final_read(io, self.index, key);
                return self.ask(io, prepared, None);
            }
            let name = quoted(&key.bytes);
            let line =
                format!("{{\"cmd\":\"GET\",\"key\":{name},\"siblings\":true,\"level\":\"all\"}}\n");
            self.ask(io, (Kind::FinalRead { key }, line), None);
        }
    }

    pub(crate) fn ask(
        &mut self,
        io: &mut Io<'_>,
        (kind, line): Prepared,
        expect: Option<Expected>,
    ) {
        let client = self.index;
        let place = io.node(client).expect("a client connects first");
        io.env.tally.operations += 1;
        self.operations += 1;
        let number = self.operations;
        let is_final = matches!(kind, Kind::FinalRead { .. });
        let half = self.next_fault.take();
        let is_truncated = half.is_some();
        let ring_epoch = io.truth.ring.oldest_epochs.values().copied().min().unwrap_or(0);
        let reach = Reach::of(kind.level(), &io.truth.sites, place);
        let mut timeout_us = kind.timeout_us();
        for &id in kind.writes() {
            io.truth.history.attempted(id, reach);
            io.truth.history.note_level(id, kind.level());
        }
        self.pending = Some(Pending {
            number,
            began_us: io.env.now_us,
            ring_epoch,
            reach,
            needs_only_its_site: false,
            kind,
            is_truncated,
            expect,
        });

        let mut bytes = Bytes::from(line);
        if let Some(fault) = half {
            io.env.tally.half_requests += 1;
            io.env.books.inject(Fault::Client(self.index, fault).word(), true);
            bytes.truncate(bytes.len() / 2);
            if fault == ClientFault::HalfRequest {
                timeout_us = 2 * io.env.wire_us(client);
            }
        }

        let cause = io.env.trace.cause();
        io.env.keep(Lane::Client(self.index), "ask", || payload::asked(&bytes, place, is_final));
        io.send(client, bytes);
        io.env.schedule(timeout_us, SimEvent::Timeout { client, operation: number });
        io.env.trace.resume(cause);
    }

    /// Starts the next operation of a client that has become idle.
    pub(crate) fn rest(&mut self, io: &mut Io<'_>) {
        io.env.trace.journal.end(self.index);
        if let Some(operation) = self.waiting.pop_front() {
            self.begin(io, operation, SCENARIO);
        } else if self.draws {
            self.think(io.env);
        }
    }

    /// Handles a node's reply to a client.
    pub(crate) fn on_answer(&mut self, io: &mut Io<'_>, bytes: &[u8]) {
        let client = self.index;
        let Some(pending) = self.pending.take() else {
            let text = format!("client {client} got a reply without a request");
            return io.truth.violate("V1 a request gets only one reply", text);
        };
        pending.note_in_journal(io.env, client, Some(bytes));
        if matches!(pending.kind, Kind::Ordered(_)) {
            let fate = self.ordered.on_answer(io, client, bytes, pending.expect);
            return self.end_attempt(io, fate);
        }
        let answer: Answer = match serde_json::from_slice(bytes) {
            Ok(answer) => answer,
            Err(error) => {
                let text = format!("{error}: {}", bytes.escape_ascii());
                return io.truth.violate("V1 replies are well-formed", text);
            }
        };
        let fate = answer.fate();
        self.pace.end_attempt(answer.ok || answer.is_absent());
        pending.check_reply(io, client, &answer, bytes);
        self.session.on_answer(io, &pending.kind, &answer);
        let Pending { began_us, ring_epoch, .. } = pending;
        let reach = pending.reach_of(&answer);
        if fate == Fate::Acknowledged {
            durable_output::on_acknowledged(io.truth, pending.kind.writes(), (reach, ring_epoch));
        }
        match pending.kind {
            Kind::Read { key, siblings, level } => {
                self.on_read_answer(io, &key, siblings, level, Read { began_us, reach }, answer);
            }
            Kind::Write { key, id, is_foreign, .. } => {
                self.on_written(io, &[id], reach.cluster && answer.is_at_home(), fate);
                if fate == Fate::Acknowledged {
                    if let Some(value) = answer.previous.map(Bytes::from) {
                        io.truth.history.replaced(io.truth.partition(&key), &key, id, &value);
                    }
                    let (level, acks) = ((reach.cluster, ring_epoch), answer.acks);
                    durable_output::check_acknowledged(io.truth, io.hosts, &key, id, level, acks);
                }
                if is_foreign && fate != Fate::Refused {
                    let text = format!("write {} carried a foreign context token", id.0);
                    io.truth.history.violate("V1 a foreign token is refused", &key, text);
                }
            }
            Kind::Bulk { ids, .. } => self.on_written(io, &ids, reach.cluster, fate),
            Kind::Query(Query::Search(probe)) => self.last_search = probe.check(io, bytes),
            Kind::Query(query) => {
                if let Some(next) = query.reaching(reach).check(io, &answer)
                    && next.connect(io, client)
                {
                    return self.ask(io, Kind::query(next), pending.expect);
                }
            }
            Kind::Outcome { late, fate } => {
                let known = answer.outcome.as_deref().unwrap_or_default();
                if let Some(resend) = late.on_outcome(io, client, fate, known) {
                    return self.ask(io, resend, None);
                }
            }
            Kind::Resend(late) => late.on_resent(io.truth, fate),
            Kind::FinalRead { key } => on_final_read(io, &key, &answer),
            Kind::Ordered(_) => unreachable!("it was handled above"),
        }
        self.end_attempt(io, fate);
    }

    /// Sends whatever follows an attempt: a retry, a question about it, or the next operation.
    fn end_attempt(&mut self, io: &mut Io<'_>, fate: Fate) {
        self.pace.end_attempt(fate == Fate::Acknowledged);
        if fate == Fate::Acknowledged && self.late_retry.is_none() {
            self.late_retry = self.attempts.as_ref().and_then(|it| it.late_retry(io.env.now_us));
        }
        if fate == Fate::Acknowledged && pace::skips_repeats(io.env, self.index) {
            self.attempts.take_if(|attempts| attempts.is_first());
        }
        let next = match &mut self.attempts {
            Some(attempts) => attempts.retry(io, self.index, fate),
            None => self.ordered.retry(io, self.index, fate),
        };
        let next = next.or_else(|| self.attempts.take()?.finish(io, self.index));
        let late = || self.late_retry.take_if(|it| it.is_due(io.env))?.begin(io, self.index);
        match next.or_else(late) {
            Some(prepared) => self.ask(io, prepared, None),
            None => self.rest(io),
        }
    }

    /// Records a write's outcome in the history, unless further attempts may still change it.
    fn on_written(&mut self, io: &mut Io<'_>, ids: &[WriteId], at_quorum: bool, fate: Fate) {
        if fate == Fate::Acknowledged || self.attempts.is_none() {
            for &id in ids {
                io.truth.history.told(id, fate, io.env.now_us, at_quorum);
                quorums::audit_reads_of(io.truth, io.hosts, id);
            }
        }
    }

    fn on_read_answer(
        &mut self,
        io: &mut Io<'_>,
        key: &Key,
        siblings: bool,
        level: Consistency,
        reader: Read,
        answer: Answer,
    ) {
        let partition = io.truth.partition(key);
        let is_strict = level == Consistency::Strict
            && io.env.options.nodes > 1
            && !io.truth.ring.has_changed();
        let mut reply_ms = io.connections[self.index].reply_ms;
        if level == Consistency::Strict && io.hosts.len() > 1 {
            reply_ms = io.truth.clocks.lowest_median_ms(reader.began_us..=io.env.now_us);
        }
        io.note_time();
        if siblings && answer.ok {
            let values: Vec<Bytes> = answer.values.into_iter().map(Bytes::from).collect();
            check_doubles(io.truth, key, &values);
            io.truth.history.check_expiry(partition, key, &values, reply_ms, Some(reader));
            if is_strict {
                io.truth.history.check_stays_expired(partition, key, &values, true, reader);
            }
            io.truth.history.check_read(partition, key, &values, Some(reader));
            if let Some(token) = answer.context {
                let seen = io.truth.history.seen_by(partition, key, &values);
                self.contexts.insert(key.clone(), CachedContext { token, seen });
                self.just_read = Some(key.clone());
            }
        } else if let Some(value) = answer.value.map(Bytes::from) {
            let shown = std::slice::from_ref(&value);
            io.truth.history.shown(partition, key, shown, None);
            io.truth.history.check_expiry(partition, key, shown, reply_ms, Some(reader));
            if is_strict {
                io.truth.history.check_stays_expired(partition, key, shown, false, reader);
            }
        }
    }

    /// Handles a client timeout, which is a violation unless the node died or was paused meanwhile.
    pub(crate) fn on_timeout(&mut self, io: &mut Io<'_>, operation: u64) {
        if self.waits_in_line(io, operation) {
            let timeout = SimEvent::Timeout { client: self.index, operation };
            return io.env.schedule(CLIENT_TIMEOUT_US, timeout);
        }
        let Some(pending) = self.pending.take_if(|it| it.number == operation) else { return };
        self.on_no_reply(io, &pending);
        if let Some(place) = io.node(self.index)
            && io.hosts[place].paused_until_us <= pending.began_us
            && !pending.is_truncated
        {
            let kind = &pending.kind;
            let (client, node, seconds) = (self.index, place + 1, kind.timeout_us() / 1_000_000);
            let text =
                format!("client {client} got no reply from n{node} within {seconds} s: {kind:?}");
            io.truth.violate("V1 every request gets a reply", text);
        }
        io.hang_up(self.index);
        self.end_attempt(io, pending.fate_without_reply());
    }

    /// Whether a batch is still running as a transaction, and within the time that a line for its
    /// keys may take.
    fn waits_in_line(&self, io: &Io<'_>, operation: u64) -> bool {
        let Some(pending) = self.pending.as_ref().filter(|it| it.number == operation) else {
            return false;
        };
        let process = io.node(self.index).and_then(|place| io.hosts[place].process.as_ref());
        let mut shards = process.into_iter().flat_map(Process::running_shards);
        matches!(pending.kind, Kind::Bulk { .. } | Kind::Resend(_))
            && !pending.is_truncated
            && io.env.now_us - pending.began_us < SPANNING_QUEUE_MS_MAX * 1_000 + BATCH_TIMEOUT_US
            && shards.any(|shard| shard.runs_transaction_on(&pending.kind.key()))
    }

    /// Handles the death of the connected process.
    pub(crate) fn on_disconnect(&mut self, io: &mut Io<'_>) {
        let Some(pending) = self.pending.take() else { return };
        let cause = io.env.trace.cause();
        self.on_no_reply(io, &pending);
        self.end_attempt(io, pending.fate_without_reply());
        io.env.trace.resume(cause);
    }

    /// Handles a request that will never get a reply.
    fn on_no_reply(&mut self, io: &mut Io<'_>, pending: &Pending) {
        io.env.tally.unknown += 1;
        pending.note_in_journal(io.env, self.index, None);
        if pending.fate_without_reply() == Fate::Refused && self.attempts.is_none() {
            for &id in pending.kind.writes() {
                io.truth.history.told(id, Fate::Refused, io.env.now_us, false);
            }
        }
        io.env.keep(Lane::Client(self.index), "silence", || payload::silence(self.index));
        if pending.kind.is_asked_for() {
            io.tell_driver(self.index, || application::Answer::Unknown);
        }
        if let Some((expected, invariant)) = &pending.expect
            && *expected != Answered::Unknown
        {
            let text = io.env.trace.journal.wrong_reply(self.index, expected, None);
            io.truth.history.violate(invariant, &pending.kind.key(), text);
        }
    }
}

pub(crate) fn bulk(
    io: &mut Io<'_>,
    items: &[(Key, Bytes)],
    ttl_us: u64,
    rest: &str,
    level: Consistency,
) -> Prepared {
    let mut ids = Vec::new();
    let mut fields = Vec::new();
    for (index, (key, value)) in (0..).zip(items) {
        ids.push(io.truth.begin_write(key, Some(value), Claim::Known));
        let (name, value) = (quoted(&key.bytes), quoted(value));
        // Every third item gets a longer TTL than the others.
        let own = ttl(if index % 3 == 2 { 2 * ttl_us } else { 0 });
        fields.push(format!("{{\"key\":{name},\"value\":{value}{own}}}"));
    }
    let fields = fields.join(",");
    let line = format!("{{\"cmd\":\"BULK_SET\",\"items\":[{fields}],{rest}}}\n");
    let first = items.first().map_or_else(|| Key::plain(""), |(key, _)| key.clone());
    (Kind::Bulk { first, ids, level }, line)
}

fn on_final_read(io: &mut Io<'_>, key: &Key, answer: &Answer) {
    if answer.ok {
        let values: Vec<Bytes> = answer.values.iter().cloned().map(Bytes::from).collect();
        io.note_time();
        check_doubles(io.truth, key, &values);
        io.truth.history.settled(io.truth.partition(key), key, &values);
        io.truth.check_handed_over(io.hosts, key);
        io.truth.final_values.insert(key.clone(), values);
    }
}

impl Pending {
    /// At `available`, a reply that is not marked as degraded promises what `sloppy` does. The
    /// pages of a scan may differ in that.
    fn reach_of(&self, answer: &Answer) -> Reach {
        if self.kind.level() == Consistency::Available && !matches!(self.kind, Kind::Query(_)) {
            return Reach::cluster_if(!answer.degraded);
        }
        self.reach
    }

    fn note_in_journal(&self, env: &mut Env, client: usize, reply: Option<&[u8]>) {
        if self.kind.is_asked_for() {
            let now_us = env.elapsed_us();
            env.trace.journal.note_attempt(client, reply, now_us);
        }
    }

    /// Counts a reply, compares it with the expected one, and passes it to the application.
    fn check_reply(&self, io: &mut Io<'_>, client: usize, answer: &Answer, bytes: &[u8]) {
        if self.is_truncated {
            let text = format!("client {client} got a reply to an incomplete request");
            io.truth.violate("V1 a truncated request is not executed", text);
        }
        io.count_reply(answer.fate());
        if let Some((expected, invariant)) = &self.expect
            && !answer.is(expected)
            && !retry_if_delayed(io.env, (io.hosts, io.truth), invariant, &self.kind, answer)
            && !is_behind_fast_clocks(io, invariant, &self.kind, bytes)
        {
            let text = io.env.trace.journal.wrong_reply(client, expected, Some(bytes));
            io.truth.history.violate(invariant, &self.kind.key(), text);
        }
        if answer.code.as_deref() == Some("unavailable")
            && io.env.trace.journal.line(client).is_some()
            && !matches!(self.kind.level(), Consistency::One | Consistency::Available)
            && !matches!(self.expect, Some((Answered::Refused, _)))
        {
            io.env.books.warn(None, LEVEL_ADVICE.into());
        }
        let is_late = answer.code.as_deref().is_some_and(|code| LATE.contains(&code));
        if let Some(place) = io.node(client).filter(|_| self.needs_only_its_site) {
            io.truth.sample_sites(io.env, io.hosts);
            let site = io.truth.sites.of(place);
            if is_late && io.truth.health.is_site_healthy_since(site, self.began_us) {
                let text = format!("n{} answered {}", place + 1, bytes.escape_ascii());
                io.truth.history.violate(SITE_IS_LIVE, &self.kind.key(), text);
            }
        }
        if self.kind.is_asked_for() {
            let is_read = matches!(self.kind, Kind::Read { .. });
            io.tell_driver(client, || answer.told(is_read));
        }
    }

    /// The outcome if no reply comes: unknown, except that a partial request or an invalid token
    /// must never be applied.
    fn fate_without_reply(&self) -> Fate {
        let is_foreign = matches!(self.kind, Kind::Write { is_foreign: true, .. });
        if self.is_truncated || is_foreign { Fate::Refused } else { Fate::Open }
    }
}

impl Answer {
    /// Whether only home replicas acknowledged the write. A quorum read does not see hints on
    /// fallback nodes.
    fn is_at_home(&self) -> bool {
        self.acks.is_none_or(|acks| acks.fallback == 0)
    }

    pub(crate) fn fate(&self) -> Fate {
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
    pub(crate) fn query(query: Query) -> Prepared {
        let line = query.line();
        (Self::Query(query), line)
    }

    fn timeout_us(&self) -> u64 {
        if matches!(self, Self::Bulk { .. }) { BATCH_TIMEOUT_US } else { CLIENT_TIMEOUT_US }
    }

    /// The level of a request that the causal history judges by its level.
    fn level(&self) -> Consistency {
        match self {
            Self::Read { level, .. }
            | Self::Write { level, .. }
            | Self::Bulk { level, .. }
            | Self::Query(Query::Scan { level, .. }) => *level,
            Self::Query(_)
            | Self::Outcome { .. }
            | Self::Resend(_)
            | Self::Ordered(_)
            | Self::FinalRead { .. } => Consistency::One,
        }
    }

    /// Whether the request is a client's own, whose reply goes to the application.
    fn is_asked_for(&self) -> bool {
        !matches!(self, Self::FinalRead { .. } | Self::Outcome { .. } | Self::Resend(_))
    }

    /// The request's key; for a batch, the first.
    pub(crate) fn key(&self) -> Key {
        match self {
            Self::Read { key, .. }
            | Self::Write { key, .. }
            | Self::Outcome { late: SentWrite { key, .. }, .. }
            | Self::Resend(SentWrite { key, .. })
            | Self::FinalRead { key }
            | Self::Ordered(key)
            | Self::Query(Query::Explain { key, .. })
            | Self::Bulk { first: key, .. } => key.clone(),
            Self::Query(Query::Scan { .. } | Query::Count { .. } | Query::Search(_)) => {
                Key::plain("")
            }
        }
    }

    /// The writes that the request contains.
    pub(crate) fn writes(&self) -> &[WriteId] {
        match self {
            Self::Write { id, .. } => std::slice::from_ref(id),
            Self::Bulk { ids, .. } => ids,
            Self::Read { .. }
            | Self::Query(_)
            | Self::Outcome { .. }
            | Self::Resend(_)
            | Self::Ordered(_)
            | Self::FinalRead { .. } => &[],
        }
    }
}

/// Encodes bytes as a JSON string. Scenario keys and values are text.
pub(crate) fn quoted(bytes: &Bytes) -> String {
    serde_json::to_string(&String::from_utf8_lossy(bytes)).expect("a string serialises to JSON")
}
