//! The results of requests with an id, so that a retry returns the first result.
//!
//! An entry stores the results of its requests as one more key, in an internal bucket. So results
//! are decided together with their writes, and they reach a rebuilt or new replica as all data
//! does. Records are numbered, and the head of each entry says which numbers exist. The leader
//! deletes the oldest ones through the log, and records how new the ids in them were: a retry of an
//! id that may have been dropped is answered as unknown. So is a late first attempt, whose retry
//! may have overtaken it.
//!
//! The id of a coordinator whose clock is far ahead does not count as the newest one, or every
//! retry would be unknown until that time has come. Its result is a record. A corrupt record may
//! have held any such id, so all retries of coordinators are unknown until the request in it must
//! have timed out.
//!
//! A leader with a fast clock may record that ids of the far future were dropped. A later leader
//! whose clock a majority confirms moves that time back to the present.
//!
//! No clock is confirmed in a cluster of one or two nodes, so there writes with a time-ordered id
//! are unknown until that time has passed.
//!
//! Old results are deleted only when the partition is next written. Until then the result of a
//! `GETDEL` or `GETSET` still contains the old value.
//!
//! To save memory, a replica may drop a record before the log does (`result_limit.rs`). It keeps
//! how new the ids in it were, just as the log would, and its next entry deletes the record. Of a
//! large reply it may also keep only the id. In both cases a retry is answered as unknown.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::commands::{self, Workspace};
use super::env::Env;
use super::recent::{self, RecentResults};
use crate::api::{Command, Fault, Known, Reply, RequestId, Settled, Subcode};
use crate::bounds::Bound;
use crate::causality::{Actor, Dot, Object};
use crate::hash::{Fingerprint, Key, Token, fold};
use crate::limits::{LOG_RESULT_MS_MIN, TIMEOUT_MS_MAX};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{COLD_READS_MAX, Fetch};
use crate::shard::protocol::consensus::{Head, Job, Task, Window};
use crate::shard::protocol::steps::RequestName;
use crate::shard::protocol::{RESULT_BUCKET, ReplicaItem, encode};
use crate::shard::replica::clocks::Lateness;
use crate::shard::replica::{Category, ChargedMap, ChargedQueue, HeapBytes, Meter};
use crate::time::{Mono, Now};

/// What a result counts besides its reply towards the size of the records, in bytes.
const RESULT_OVERHEAD_BYTES: usize = 200;
/// A reply of more bytes may be dropped from memory before its id.
const SMALL_REPLY_BYTES_MAX: usize = 512;
/// Records that one entry deletes at most.
const EVICTIONS_MAX: u64 = 16;
/// An id that leads the clock by more than this many milliseconds says nothing about time.
const ID_LEAD_MS_MAX: u64 = 60_000;
/// How long a coordinator may retry a write, in milliseconds.
const RETRY_MS_MAX: u64 = TIMEOUT_MS_MAX as u64;

/// A request id, and the token of the first key of its request.
type ResultKey = (RequestId, Token);

/// The results of one record, or of all.
type Results = BTreeMap<ResultKey, StoredResult>;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct StoredResult {
    kind: Kind,
    /// Tells the request from another one under the same id.
    fingerprint: u64,
    /// The encoded reply.
    reply: Bytes,
    /// Set if the reply was dropped from memory: whether its request has written.
    #[serde(skip)]
    dropped: Option<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Kind {
    Single,
    /// One command deletes several keys under one id.
    Delete,
    Batch,
    /// OUTCOME reported the id as not applied, so it never may be.
    Fenced,
    /// A transaction across partitions has committed.
    Spanning,
}

/// The result records of one partition, in memory.
#[derive(Debug, Default)]
pub(super) struct ResultCache {
    actor: Actor,
    /// The number of the first of `records`. Earlier ones are deleted, or were dropped from memory.
    first: u64,
    records: ChargedQueue<Cached>,
    results: ChargedMap<ResultKey, StoredResult>,
    /// The stored size of `records`.
    bytes: usize,
    /// The large replies that are still in memory, the oldest first, and their bytes.
    large_replies: ChargedQueue<LargeReply>,
    large_reply_bytes: usize,
    /// The records that were dropped from memory held ids up to this time.
    dropped_ms: u64,
    /// Ids up to this time may have been in a corrupt record.
    gap_ms: u64,
    /// When a corrupt record was found or `forgotten_ms` was corrected. It is kept for as long as a
    /// coordinator may retry an earlier write.
    recent_gap: Option<Mono>,
    /// A window and its corrected `forgotten_ms`, until an entry stores that or deletes a record.
    correction: Option<(Window, u64)>,
    /// The clocks when the cache was last brought up to date.
    lateness: Lateness,
}

#[derive(Debug)]
struct Cached {
    result_keys: Box<[ResultKey]>,
    bytes: usize,
    /// When the record was loaded. Its age is measured from there, so that no wall clock can
    /// shorten it.
    since: Mono,
}

#[derive(Debug)]
struct LargeReply {
    result_key: ResultKey,
    /// The number of its record.
    record: u64,
    bytes: usize,
}

/// The results that one round looks up and adds.
#[derive(Debug)]
pub(super) struct RoundResults<'a> {
    cache: &'a ResultCache,
    recent: &'a RecentResults,
    head: &'a Head,
    /// The leader's clock.
    unix_ms: u64,
    /// The results for the entry's record.
    fresh: Results,
    /// The results that travel with the entry and get no record.
    carried: recent::Replies,
}

impl Cached {
    /// Whether the record is old enough to be deleted.
    fn has_expired(&self, now: Now, is_crowded: bool) -> bool {
        let age_ms = now.mono.ms_since(self.since);
        (age_ms >= Bound::LogResultMs.get() || is_crowded && age_ms >= LOG_RESULT_MS_MIN)
            && !self.awaits_retry_from_future(now)
    }

    fn may_be_retried(&self, now: Now) -> bool {
        now.mono.ms_since(self.since) <= RETRY_MS_MAX
    }

    /// An id from the future stays while it may be retried, because forgetting it would make the
    /// outcome of every other retry unknown.
    fn awaits_retry_from_future(&self, now: Now) -> bool {
        let is_of_future = |&(id, _): &ResultKey| is_ahead(id, now.unix_ms, 0);
        self.may_be_retried(now) && self.result_keys.iter().any(is_of_future)
    }

    /// Whether the record is corrupt, and the next leader must find that too.
    fn is_recent_gap(&self, now: Now) -> bool {
        self.may_be_retried(now) && self.result_keys.is_empty()
    }

    /// Whether the record may be dropped from memory. Nothing would stop the retry of an id without
    /// a time, so such an id stays for as long as a crowded log keeps it.
    fn may_be_dropped(&self, now: Now) -> bool {
        let is_dated = |(id, _): &ResultKey| id.created_ms().is_some();
        !self.is_recent_gap(now)
            && !self.awaits_retry_from_future(now)
            && (self.has_expired(now, true) || self.result_keys.iter().all(is_dated))
    }

    /// The time up to which ids count as forgotten when the record is gone.
    fn newest_ms(&self, now: Now) -> u64 {
        let latest_ms = now.unix_ms.saturating_add(ID_LEAD_MS_MAX);
        let may_be_retried = self.may_be_retried(now);
        let times = self.result_keys.iter().filter_map(|&(id, _)| {
            id.created_ms().filter(|&ms| ms <= latest_ms || may_be_retried && !id.is_given())
        });
        times.max().unwrap_or(0)
    }
}

impl StoredResult {
    fn new(kind: Kind, fingerprint: u64, reply: Bytes) -> Self {
        Self { kind, fingerprint, reply, dropped: None }
    }

    /// The reply to a retry.
    fn reply(&self, id: RequestId) -> Reply {
        if self.dropped.is_some() { results_dropped(id) } else { decode(&self.reply, id) }
    }

    fn has_written(&self, id: RequestId) -> bool {
        self.kind == Kind::Spanning
            || self.dropped.unwrap_or_else(|| decode(&self.reply, id).has_written())
    }
}

impl HeapBytes for StoredResult {
    fn heap_bytes(&self) -> usize {
        self.reply.len()
    }
}

impl HeapBytes for Cached {
    fn heap_bytes(&self) -> usize {
        size_of_val(&*self.result_keys)
    }
}

impl HeapBytes for LargeReply {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl ResultCache {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Brings the cache up to an entry that is applied here. Returns whether that is finished.
    pub(super) fn load(&mut self, env: &mut Env<'_, '_>, head: &Head) -> bool {
        let window = head.window;
        if self.actor != head.last.actor || self.next_number() < window.oldest {
            *self = Self { actor: head.last.actor, first: window.oldest, ..Self::default() };
        }
        self.lateness = env.cx.clocks.lateness(env.cx.own_now);
        self.recent_gap.take_if(|since| env.now().ms_since(*since) > RETRY_MS_MAX);
        while self.first < window.oldest {
            self.pop();
        }
        while self.next_number() < window.next {
            let found: Option<Results> = match env.fetch(&self.key(env, self.next_number()), true) {
                Fetch::Found(object) => {
                    object.winner().and_then(|entry| postcard::from_bytes(&entry.payload).ok())
                }
                Fetch::Corrupt => None,
                Fetch::Waiting => {
                    for number in (self.next_number() + 1..window.next).take(COLD_READS_MAX) {
                        env.fetch(&self.key(env, number), true);
                    }
                    return false;
                }
            };
            if found.is_none() {
                self.gap_ms = window.newest_ms.max(env.cx.own_now.unix_ms);
                self.recent_gap = Some(env.now());
            }
            self.push(env.cx.meter(Category::Results), found.unwrap_or_default(), env.now());
        }
        self.correction.take_if(|(wrong, _)| {
            (wrong.forgotten_ms, wrong.oldest) != (window.forgotten_ms, window.oldest)
        });
        if env.cx.clocks.check.confirms(env.cx.own_now) {
            self.correct(&window, env.cx.own_now);
        }
        true
    }

    /// Moves the times of dropped ids back from the far future. `now` must be right.
    fn correct(&mut self, window: &Window, now: Now) {
        let latest_ms = now.unix_ms.saturating_add(ID_LEAD_MS_MAX);
        if self.forgotten_ms(window).max(self.gap_ms) > latest_ms {
            let newest_ms = Some(window.newest_ms).filter(|&ms| ms <= latest_ms);
            let present_ms = now.unix_ms.max(newest_ms.unwrap_or(0));
            self.correction = Some((*window, present_ms));
            self.gap_ms = self.gap_ms.min(present_ms);
            self.dropped_ms = self.dropped_ms.min(present_ms);
            self.recent_gap = Some(now.mono);
        }
    }

    /// Records that were deleted or dropped held ids up to this time.
    fn forgotten_ms(&self, window: &Window) -> u64 {
        self.correction.map_or(window.forgotten_ms, |(_, right_ms)| right_ms).max(self.dropped_ms)
    }

    /// Adds the results of an entry to it, deletes old records, and returns the new window.
    fn write(
        &self,
        env: &Env<'_, '_>,
        workspace: &mut Workspace,
        fresh: &Results,
        mut window: Window,
    ) -> Window {
        window.forgotten_ms = self.forgotten_ms(&window);
        let mut bytes = self.bytes;
        let others = env.other_result_bytes;
        let bytes_max = env.cx.memory.result_bytes();
        let fair = bytes_max / usize::from(env.quorums.partitions);
        let share = bytes_max.saturating_sub(others).max(fair);
        let (now, evictions_end) = (env.cx.own_now, window.oldest + EVICTIONS_MAX);
        while window.oldest < self.first.min(evictions_end) {
            write_record(workspace, &self.key(env, window.oldest), None);
            window.oldest += 1;
        }
        for (cached, _) in self.records.iter().zip(window.oldest..evictions_end) {
            if bytes <= bytes_max && !cached.has_expired(now, bytes > share)
                || cached.is_recent_gap(now)
            {
                break;
            }
            window.forgotten_ms = window.forgotten_ms.max(cached.newest_ms(now)).max(self.gap_ms);
            write_record(workspace, &self.key(env, window.oldest), None);
            sometimes!("a log dropped a stored result");
            window.oldest += 1;
            bytes -= cached.bytes;
        }
        if !fresh.is_empty() {
            let ids = fresh.keys().map(|(id, _)| *id);
            let ids = ids.filter(|&id| !is_ahead(id, env.cx.own_now.unix_ms, ID_LEAD_MS_MAX));
            let times = ids.filter_map(RequestId::created_ms);
            window.newest_ms = times.fold(window.newest_ms, u64::max);
            write_record(workspace, &self.key(env, window.next), Some(encode(fresh)));
            window.next += 1;
        }
        window
    }

    /// The number after the last record in the cache.
    fn next_number(&self) -> u64 {
        self.first + self.records.len() as u64
    }

    fn push(&mut self, meter: &Meter, results: Results, since: Mono) {
        let sizes = results.values().map(|result| RESULT_OVERHEAD_BYTES + result.reply.len());
        let bytes = RESULT_OVERHEAD_BYTES + sizes.sum::<usize>();
        let (record, result_keys) = (self.next_number(), results.keys().copied().collect());
        self.bytes += bytes;
        self.records.push_back(meter, Cached { result_keys, bytes, since });
        for (result_key, result) in results {
            let bytes = result.reply.len();
            if bytes > SMALL_REPLY_BYTES_MAX {
                self.large_replies.push_back(meter, LargeReply { result_key, record, bytes });
                self.large_reply_bytes += bytes;
            }
            self.results.insert(meter, result_key, result);
        }
    }

    /// Removes the oldest record.
    fn pop(&mut self) -> Cached {
        let cached = self.records.pop_front().expect("the cache reaches the oldest record");
        for result_key in &cached.result_keys {
            self.results.remove(result_key);
        }
        while let Some(large) = self.large_replies.pop_front_if(|it| it.record == self.first) {
            self.large_reply_bytes -= large.bytes;
        }
        self.bytes -= cached.bytes;
        self.first += 1;
        cached
    }

    /// When the oldest record was loaded, if it may be dropped from memory.
    pub(super) fn oldest_droppable_record(&self, now: Now) -> Option<Mono> {
        self.records.front().filter(|cached| cached.may_be_dropped(now)).map(|cached| cached.since)
    }

    pub(super) fn drop_record(&mut self, now: Now) {
        let newest_ms = self.pop().newest_ms(now);
        self.dropped_ms = self.dropped_ms.max(newest_ms).max(self.gap_ms);
    }

    pub(super) fn large_reply_bytes(&self) -> usize {
        self.large_reply_bytes
    }

    /// When the oldest large reply was loaded.
    pub(super) fn oldest_large_reply(&self) -> Option<Mono> {
        let index = usize::try_from(self.large_replies.front()?.record - self.first).ok()?;
        Some(self.records[index].since)
    }

    /// Drops that reply, and keeps its id.
    pub(super) fn drop_large_reply(&mut self, meter: &Meter) {
        let Some(large) = self.large_replies.pop_front() else { return };
        self.large_reply_bytes -= large.bytes;
        if let Some(result) = self.results.remove(&large.result_key) {
            let dropped = Some(result.has_written(large.result_key.0));
            let result = StoredResult { reply: Bytes::new(), dropped, ..result };
            self.results.insert(meter, large.result_key, result);
        }
    }

    fn of_id<'a>(
        &'a self,
        fresh: &'a Results,
        id: RequestId,
    ) -> impl Iterator<Item = (Token, &'a StoredResult)> {
        let result_keys = (id, Token(0))..=(id, Token::MAX);
        let all = self.results.range(result_keys.clone()).chain(fresh.range(result_keys));
        all.map(|((_, token), result)| (*token, result))
    }

    /// Records are spread over the tokens of their partition, except its first token.
    fn key(&self, env: &Env<'_, '_>, number: u64) -> Key {
        let (first, last) = env.tokens();
        let token = Token(first.0 + 1 + fold(self.actor.0, number) % (last.0 - first.0));
        let bytes = [self.actor.0.to_be_bytes(), number.to_be_bytes()].concat();
        Key::at(token, RESULT_BUCKET, bytes.into())
    }
}

impl<'a> RoundResults<'a> {
    /// The results of a round that follows the entry `head`.
    #[inline(always)]
    pub(super) fn new(
        cache: &'a ResultCache,
        recent: &'a RecentResults,
        (head, unix_ms): (&'a Head, u64),
    ) -> Self {
        let (fresh, carried) = Default::default();
        Self { cache, recent, head, unix_ms, fresh, carried }
    }

    /// Whether these results need no entry of their own.
    pub(super) fn is_empty(&self) -> bool {
        self.fresh.is_empty()
    }

    /// The reply that a write gets without being evaluated, because of its id.
    pub(super) fn replay(&self, job: &Job) -> Option<Reply> {
        let mut reply = self.stored_reply(job)?;
        reply.restore_result(job.task.command()?);
        Some(reply)
    }

    fn stored_reply(&self, job: &Job) -> Option<Reply> {
        let (id, command) = (job.id?, job.task.command()?);
        for (token, other) in self.cache.of_id(&self.fresh, id) {
            let is_same = match other.kind {
                Kind::Fenced if command.keys().any(|key| key.token == token) => true,
                Kind::Fenced => continue,
                Kind::Delete
                    if kind(command) == Kind::Delete && token != result_key(id, command).1 =>
                {
                    continue;
                }
                Kind::Single | Kind::Delete | Kind::Batch | Kind::Spanning => {
                    other.fingerprint == fingerprint(command)
                }
            };
            sometimes!("a retry through the log returned the first result", is_same);
            let reused = || Reply::Fault(Fault::RequestIdReused { request_id: id });
            return Some(if is_same { other.reply(id) } else { reused() });
        }
        if job.is_retry || self.may_be_overtaken(id) { self.unrecorded_reply(id) } else { None }
    }

    /// Whether a first attempt is so late that the record of its retry may have been deleted.
    pub(super) fn may_be_overtaken(&self, id: RequestId) -> bool {
        id.created_ms() <= Some(self.cache.forgotten_ms(&self.head.window))
            && self.cache.lateness.is_late(id)
    }

    /// The same as [`Self::replay`], for a transaction across partitions with these `keys` here.
    pub(super) fn replay_step(&self, request: RequestName, keys: &[Key]) -> Option<Reply> {
        let RequestName { id, fingerprint, is_retry, .. } = request;
        let found = self.cache.of_id(&self.fresh, id).find(|(token, result)| {
            result.kind != Kind::Fenced || keys.iter().any(|key| key.token == *token)
        });
        match found {
            Some((_, result))
                if result.kind == Kind::Fenced || result.fingerprint == fingerprint =>
            {
                Some(result.reply(id))
            }
            Some(_) => Some(Reply::Fault(Fault::RequestIdReused { request_id: id })),
            None if is_retry => self.unrecorded_reply(id),
            None => None,
        }
    }

    /// Records the encoded result of a transaction across partitions that has written keys.
    pub(super) fn remember_step(&mut self, request: RequestName, reply: Bytes) {
        let RequestName { id, token, fingerprint, is_retry } = request;
        if id.is_given() || is_retry || is_ahead(id, self.unix_ms, ID_LEAD_MS_MAX) {
            self.fresh.insert((id, token), StoredResult::new(Kind::Spanning, fingerprint, reply));
        } else {
            self.carried.push((id, reply));
        }
    }

    /// The reply to a retry whose id is in no record.
    fn unrecorded_reply(&self, id: RequestId) -> Option<Reply> {
        if let Some(reply) = self.in_memory(id) {
            sometimes!("a coordinator's retry through the log returned the first result");
            return Some(reply);
        }
        (self.may_have_dropped(id) == Some(true)).then(|| {
            sometimes!("a request was older than the results of its log");
            results_dropped(id)
        })
    }

    /// Answers OUTCOME. An id that was certainly never applied is fenced from now on.
    pub(super) fn outcome(&mut self, result_key: ResultKey) -> Settled {
        let (id, token) = result_key;
        let is_meant = |(of, result): &(Token, &StoredResult)| {
            *of == token || matches!(result.kind, Kind::Batch | Kind::Spanning)
        };
        let recorded = self.cache.of_id(&self.fresh, id).find(is_meant);
        let has_written = recorded.map(|(_, result)| result.has_written(id));
        let (known, detail) = match has_written.or_else(|| Some(self.in_memory(id)?.has_written()))
        {
            Some(true) => (Known::Applied, "the log holds its result"),
            Some(false) => (Known::NotApplied, "it changed nothing, and no retry of it will"),
            None if self.may_have_dropped(id) == Some(false) => {
                let reply = Reply::Fault(Fault::RequestIdRefused { request_id: id }).to_stored();
                self.fresh.insert(result_key, StoredResult::new(Kind::Fenced, 0, reply));
                (Known::NotApplied, "no replica knows of it, and none will take it any more")
            }
            None => (Known::Unknown, "no replica knows of it, but some may have forgotten it"),
        };
        Settled { known, detail: String::from(detail) }
    }

    /// Records the result of a write that was just evaluated, if it has an id.
    pub(super) fn remember(&mut self, job: &Job, reply: &Reply) {
        let (Some(id), Some(command)) = (job.id, job.task.command()) else { return };
        // Two replicas may each submit a forwarded delete at `local` as a first attempt.
        let may_have_rival = job.is_retry || matches!(job.task, Task::RunBefore(..));
        let only_publishes = !reply.has_written() && job.has_messages(reply);
        if job.has_node_id() && !may_have_rival && !only_publishes {
            if !reply.has_written() {
                return;
            }
            if !is_ahead(id, self.unix_ms, ID_LEAD_MS_MAX) {
                return self.carried.push((id, reply.to_stored()));
            }
        }
        // A coordinator acts on one reply only, so its retry gets the complete reply.
        let for_retries = commands::reply_for_retries(command, reply).filter(|_| id.is_given());
        let reply = for_retries.as_ref().unwrap_or(reply).to_stored();
        let result = StoredResult::new(kind(command), fingerprint(command), reply);
        self.fresh.insert(result_key(id, command), result);
    }

    /// Writes the records of the entry. Returns its window, and the item for the other results.
    pub(super) fn write(
        &self,
        env: &Env<'_, '_>,
        workspace: &mut Workspace,
    ) -> (Window, Option<ReplicaItem>) {
        let earlier = self.head.window;
        let mut window = self.cache.write(env, workspace, &self.fresh, earlier);
        let times = self.carried.iter().filter_map(|(id, _)| id.created_ms());
        window.newest_ms = times.fold(window.newest_ms, u64::max);
        (window, (!self.carried.is_empty()).then(|| recent::item(earlier.newest_ms, &self.carried)))
    }

    /// The result of a coordinator's first attempt.
    fn in_memory(&self, id: RequestId) -> Option<Reply> {
        if planted(Bug::LogRetryAppliedTwice) {
            return None;
        }
        if id.is_given() {
            return None;
        }
        let carried = self.carried.iter().find(|(other, _)| *other == id);
        let reply = carried.map(|(_, reply)| reply.clone()).or_else(|| self.recent.find(id))?;
        Some(decode(&reply, id))
    }

    /// Whether the result of an id may have been dropped. `None` if the id carries no time.
    fn may_have_dropped(&self, id: RequestId) -> Option<bool> {
        let in_memory = if id.is_given() { 0 } else { self.recent.forgotten_ms(self.head) };
        let recorded = self.cache.forgotten_ms(&self.head.window).max(self.cache.gap_ms);
        // Half the limit, because the id has aged since its first attempt.
        let is_uncounted = is_ahead(id, self.unix_ms, ID_LEAD_MS_MAX / 2);
        let may_be_in_gap = !id.is_given() && self.cache.recent_gap.is_some();
        let is_old = id.created_ms()? <= recorded.max(in_memory);
        Some(is_old || may_be_in_gap || is_uncounted && recorded > 0)
    }
}

/// Whether a coordinator made this id, by a clock that is more than `lead_ms` ahead of `unix_ms`.
fn is_ahead(id: RequestId, unix_ms: u64, lead_ms: u64) -> bool {
    id.unix_ms_of_node().is_some_and(|ms| ms > unix_ms.saturating_add(lead_ms))
}

/// The single writes that an item records, if it is a result record.
pub(super) fn requests_in(item: &ReplicaItem) -> Vec<(Dot, RequestId)> {
    let is_record = item.key.bucket == RESULT_BUCKET && !item.dots.is_empty();
    let entry = item.object.entries.first().filter(|_| is_record);
    let results: Option<Results> =
        entry.and_then(|entry| postcard::from_bytes(&entry.payload).ok());
    let written = results.into_iter().flatten().filter_map(|((id, _), result)| {
        let Reply::Written(written) = decode(&result.reply, id) else { return None };
        Some((written.dot, id))
    });
    written.collect()
}

fn results_dropped(request_id: RequestId) -> Reply {
    Reply::Fault(Fault::OutcomeUnknown { request_id, detail: Subcode::ResultsDropped.to_string() })
}

fn decode(reply: &[u8], request_id: RequestId) -> Reply {
    Reply::from_stored(reply).unwrap_or_else(|error| {
        let detail = format!("its first result cannot be read: {error}");
        Reply::Fault(Fault::OutcomeUnknown { request_id, detail })
    })
}

/// Only the log writes these keys, so the new dot alone supersedes the old record.
fn write_record(workspace: &mut Workspace, key: &Key, value: Option<Bytes>) {
    workspace.insert(key.clone(), Object::default());
    workspace.write_internal(key, value);
}

/// Names a command that runs across partitions, so that any retry finds its result at the home.
pub(crate) fn request_name(id: RequestId, command: &Command, is_retry: bool) -> RequestName {
    RequestName {
        id,
        token: result_key(id, command).1,
        fingerprint: fingerprint(command),
        is_retry,
    }
}

fn result_key(id: RequestId, command: &Command) -> ResultKey {
    (id, command.keys().next().map_or(Token(0), |key| key.token))
}

fn kind(command: &Command) -> Kind {
    if matches!(command, Command::Delete { .. }) {
        Kind::Delete
    } else if command.key().is_some() {
        Kind::Single
    } else {
        Kind::Batch
    }
}

/// What depends on the node or the connection that the attempt came through is left out: limits,
/// cached scripts and watched versions.
fn fingerprint(command: &Command) -> u64 {
    let mut fingerprint = Fingerprint::default();
    if let Command::Append { key, suffix, .. } = command {
        fingerprint.add(&encode(key));
        fingerprint.add(suffix);
    } else if let Command::Transaction(transaction) = command {
        fingerprint.add(&encode(&(transaction.bucket, transaction.is_block)));
        for statement in &*transaction.fingerprinted_statements() {
            fingerprint.add(&encode(&(&statement.frame, &statement.marks)));
        }
    } else {
        fingerprint.add(&encode(command));
    }
    fingerprint.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::{Evaluated, Value};
    use crate::shard::protocol::consensus::Ballot;
    use crate::shard::protocol::consensus::EntryId;
    use crate::shard::protocol::consensus::Task;
    use crate::shard::protocol::copies::Copies;

    /// The leader looks at it, to wake a client that is still blocked.
    #[test]
    fn a_replayed_result_is_decoded() {
        let (now_ms, cache, recent) =
            (1_800_000_000_000, ResultCache::default(), RecentResults::default());
        let (id, dot) = (EntryId { ballot: Ballot::default(), index: 1 }, Dot::default());
        let head = Head { id, parent: None, before: dot, last: dot, window: Window::default() };
        let mut results = RoundResults::new(&cache, &recent, (&head, now_ms));
        let (id, reply) = (RequestId::of_node(now_ms, 7), Evaluated::of(Value::ok()).into_reply());
        results.carried.push((id, reply.to_stored()));
        // A transaction without statements.
        let command = Command::Transaction(postcard::from_bytes(&[0; 32]).unwrap());
        let job = Job {
            task: Task::Run(command),
            id: Some(id),
            is_retry: true,
            previous: false,
            has_session: false,
            names_origins: false,
            copies: Copies::Any(0),
        };
        assert_eq!(results.replay(&job), Some(reply));
    }

    /// Regression: a fast clock on one coordinator made a new write of another client unknown.
    #[test]
    fn a_record_with_an_id_from_the_future_stays_while_it_may_be_retried() {
        let unix_ms = 1_800_000_000_000;
        let has_expired = |lead_ms, age_ms| {
            let result_keys = [(RequestId::of_node(unix_ms + lead_ms, 7), Token(0))].into();
            let cached = Cached { result_keys, bytes: 0, since: Mono::default() };
            cached.has_expired(Now { mono: cached.since.plus_ms(age_ms), unix_ms }, true)
        };
        assert!(has_expired(0, LOG_RESULT_MS_MIN) && !has_expired(0, LOG_RESULT_MS_MIN - 1));
        assert!(!has_expired(ID_LEAD_MS_MAX / 2, LOG_RESULT_MS_MIN));
        assert!(!has_expired(3_600_000, RETRY_MS_MAX) && has_expired(3_600_000, RETRY_MS_MAX + 1));
    }

    #[test]
    fn a_corrupt_record_may_have_held_the_id_of_any_coordinator_whatever_its_clock() {
        let (now_ms, recent) = (1_800_000_000_000, RecentResults::default());
        let (id, dot) = (EntryId { ballot: Ballot::default(), index: 1 }, Dot::default());
        let head = Head { id, parent: None, before: dot, last: dot, window: Window::default() };
        let is_unknown = |recent_gap: Option<Mono>, id: RequestId| {
            let cache = ResultCache { gap_ms: now_ms, recent_gap, ..ResultCache::default() };
            RoundResults::new(&cache, &recent, (&head, now_ms)).may_have_dropped(id)
        };
        for lead_ms in [1, 10_000, 29_000, 3_600_000] {
            let id = RequestId::of_node(now_ms + lead_ms, 7);
            assert_eq!(is_unknown(Some(Mono::default()), id), Some(true), "{lead_ms} ms ahead");
        }
        let (of_node, of_client) = (RequestId::of_node, RequestId::of_time);
        assert_eq!(is_unknown(None, of_node(now_ms + 1, 7)), Some(false));
        assert_eq!(is_unknown(Some(Mono::default()), of_client(now_ms + 1, 7)), Some(false));
    }
}
