//! The results of requests with an id, so that a retry returns the first result.
//!
//! A slot stores the results of its requests as one more key, in an internal bucket. So results are
//! decided together with their writes, and they reach a rebuilt or new replica as all data does.
//! Records are numbered, and the head of each slot says which numbers exist. The leader deletes the
//! oldest ones through the log, and notes how new the ids in them were: a retry of an id that may
//! have been dropped is answered as unknown.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::commands::{self, Workspace};
use super::env::{COLD_READS_MAX, Env, Fetch};
use super::message::{Head, Job, Task, Window};
use crate::api::{Command, Fault, Known, Reply, RequestId, Settled};
use crate::causality::{Actor, Object};
use crate::hash::{BucketId, Fingerprint, Key, Token, fold};
use crate::limits::{LOG_RESULT_BYTES_MAX, LOG_RESULT_MS_MIN, REQUEST_MEMORY_MS};
use crate::marks::sometimes;
use crate::shard::Table;
use crate::time::Mono;

/// The bucket of result records. It is replicated, and no client can name it.
pub(crate) const RESULT_BUCKET: BucketId = BucketId(u32::MAX - 17);

/// The memory that a result takes besides its reply, in bytes.
const RESULT_OVERHEAD_BYTES: usize = 200;
/// Records that one slot deletes at most.
const EVICTIONS_MAX: usize = 16;
/// An id that leads the clock by more than this many milliseconds says nothing about time.
const ID_LEAD_MS_MAX: u64 = 60_000;

/// A request id, and the token of the first key of its request.
type Name = (RequestId, Token);

/// The results of one record, or of all.
pub(super) type Results = BTreeMap<Name, Remembered>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Remembered {
    kind: Kind,
    /// Tells the request from another one under the same id.
    print: u64,
    /// The encoded reply.
    reply: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Kind {
    Single,
    /// One command deletes several keys under one id.
    Delete,
    Batch,
    /// OUTCOME reported the id as not applied, so it never may be.
    Barred,
}

/// The result records of one partition, in memory.
#[derive(Debug, Default)]
pub(super) struct ResultCache {
    actor: Actor,
    /// The number of the first of `records`.
    first: u64,
    records: VecDeque<Cached>,
    results: Results,
    bytes: usize,
    /// Ids up to this time may have been in a corrupt record.
    gap_ms: u64,
}

#[derive(Debug)]
struct Cached {
    names: Vec<Name>,
    bytes: usize,
    /// When it was loaded. Its age is measured from there, so that no wall clock can shorten it.
    since: Mono,
}

impl ResultCache {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Brings the cache up to a slot that is applied here. Returns whether that is finished.
    pub(super) fn load<T: Table>(&mut self, env: &mut Env<'_, '_, T>, head: &Head) -> bool {
        let window = head.window;
        if self.actor != head.last.actor || self.end() < window.oldest {
            *self = Self { actor: head.last.actor, first: window.oldest, ..Self::default() };
        }
        while self.first < window.oldest {
            let cached = self.records.pop_front().expect("the cache reaches the oldest record");
            for name in &cached.names {
                self.results.remove(name);
            }
            self.bytes -= cached.bytes;
            self.first += 1;
        }
        while self.end() < window.next {
            let found: Option<Results> = match env.fetch(&self.key(env, self.end()), true) {
                Fetch::Found(object) => {
                    object.winner().and_then(|entry| postcard::from_bytes(&entry.payload).ok())
                }
                Fetch::Corrupt => None,
                Fetch::Waiting => {
                    for number in (self.end() + 1..window.next).take(COLD_READS_MAX) {
                        env.fetch(&self.key(env, number), true);
                    }
                    return false;
                }
            };
            if found.is_none() {
                self.gap_ms = window.newest_ms;
            }
            self.push(found.unwrap_or_default(), env.now());
        }
        true
    }

    /// The reply that a write gets without being evaluated, because of its id. `fresh` holds the
    /// results of the slot that is being built.
    pub(super) fn replay(&self, fresh: &Results, window: &Window, job: &Job) -> Option<Reply> {
        let (id, command) = (job.id?, job.task.command()?);
        let own = name(id, command).1;
        for (token, other) in self.of_id(fresh, id) {
            let is_same = match other.kind {
                Kind::Barred if command.keys().any(|key| key.token == token) => true,
                Kind::Barred => continue,
                Kind::Delete if token != own && kind(command) == Kind::Delete => continue,
                Kind::Single | Kind::Delete | Kind::Batch => other.print == print(command),
            };
            sometimes!("a retry through the log returned the first result", is_same);
            let reused = || Reply::Fault(Fault::RequestIdReused { request_id: id });
            return Some(if is_same { other.decode(id) } else { reused() });
        }
        (job.is_retry && self.may_have_dropped(window, id) == Some(true)).then(|| {
            let detail = String::from("the results of requests as old as this one were dropped");
            Reply::Fault(Fault::OutcomeUnknown { request_id: id, detail })
        })
    }

    /// Answers OUTCOME. An id that was certainly never applied is barred from now on.
    pub(super) fn outcome(&self, fresh: &mut Results, window: &Window, name: Name) -> Settled {
        let (id, token) = name;
        let is_meant = |(of, it): &(Token, &Remembered)| *of == token || it.kind == Kind::Batch;
        let found = self.of_id(fresh, id).find(is_meant).map(|(_, it)| it.decode(id));
        let (known, detail) = match found {
            Some(Reply::Written(_) | Reply::BatchWritten { .. }) => {
                (Known::Applied, "the log holds its result")
            }
            Some(_) => (Known::NotApplied, "it changed nothing, and no retry of it will"),
            None if self.may_have_dropped(window, id) == Some(false) => {
                let reply = encode(&Reply::Fault(Fault::RequestIdRefused { request_id: id }));
                fresh.insert(name, Remembered { kind: Kind::Barred, print: 0, reply });
                (Known::NotApplied, "no replica knows of it, and none will take it any more")
            }
            None => (Known::Unknown, "no replica knows of it, but some may have forgotten it"),
        };
        Settled { known, detail: String::from(detail) }
    }

    /// Adds the results of a slot to it, deletes old records, and returns the new window.
    pub(super) fn write<T: Table>(
        &self,
        env: &Env<'_, '_, T>,
        workspace: &mut Workspace,
        fresh: &Results,
        mut window: Window,
    ) -> Window {
        let mut bytes = self.bytes;
        let others = env.shard.consensus.result_bytes;
        let fair = LOG_RESULT_BYTES_MAX / usize::from(env.quorums.partitions);
        let share = LOG_RESULT_BYTES_MAX.saturating_sub(others).max(fair);
        for cached in self.records.iter().take(EVICTIONS_MAX) {
            let age_ms = env.now().ms_since(cached.since);
            let is_crowded = bytes > share && age_ms >= LOG_RESULT_MS_MIN;
            if age_ms < REQUEST_MEMORY_MS && !is_crowded && bytes <= LOG_RESULT_BYTES_MAX {
                break;
            }
            let latest_ms = env.step.now.unix_ms.saturating_add(ID_LEAD_MS_MAX);
            let times = cached.names.iter().filter_map(|(id, _)| made_ms(*id));
            let times = times.filter(|&ms| ms <= latest_ms).chain([self.gap_ms]);
            window.forgotten_ms = times.fold(window.forgotten_ms, u64::max);
            write_record(workspace, &self.key(env, window.oldest), None);
            window.oldest += 1;
            bytes -= cached.bytes;
        }
        if !fresh.is_empty() {
            let times = fresh.keys().filter_map(|(id, _)| made_ms(*id));
            window.newest_ms = times.fold(window.newest_ms, u64::max);
            write_record(workspace, &self.key(env, window.next), Some(encode(fresh)));
            window.next += 1;
        }
        window
    }

    /// The number after the last record in the cache.
    fn end(&self) -> u64 {
        self.first + self.records.len() as u64
    }

    fn push(&mut self, results: Results, since: Mono) {
        let sizes = results.values().map(|result| RESULT_OVERHEAD_BYTES + result.reply.len());
        let bytes = RESULT_OVERHEAD_BYTES + sizes.sum::<usize>();
        self.bytes += bytes;
        self.records.push_back(Cached { names: results.keys().copied().collect(), bytes, since });
        self.results.extend(results);
    }

    fn of_id<'a>(
        &'a self,
        fresh: &'a Results,
        id: RequestId,
    ) -> impl Iterator<Item = (Token, &'a Remembered)> {
        let names = (id, Token(0))..=(id, Token::MAX);
        let all = self.results.range(names.clone()).chain(fresh.range(names));
        all.map(|((_, token), result)| (*token, result))
    }

    /// Whether the result of an id may have been dropped. `None` if the id carries no time.
    fn may_have_dropped(&self, window: &Window, id: RequestId) -> Option<bool> {
        Some(made_ms(id)? <= window.forgotten_ms.max(self.gap_ms))
    }

    /// Records are spread over the tokens of their partition, but for the first one.
    fn key<T: Table>(&self, env: &Env<'_, '_, T>, number: u64) -> Key {
        let (first, last) = env.tokens();
        let token = Token(first.0 + 1 + fold(self.actor.0, number) % (last.0 - first.0));
        let bytes = [self.actor.0.to_be_bytes(), number.to_be_bytes()].concat();
        Key::at(token, RESULT_BUCKET, bytes.into())
    }
}

impl Remembered {
    fn decode(&self, request_id: RequestId) -> Reply {
        postcard::from_bytes(&self.reply).unwrap_or_else(|error| {
            let detail = format!("its first result cannot be read: {error}");
            Reply::Fault(Fault::OutcomeUnknown { request_id, detail })
        })
    }
}

/// Notes the result of a write that was just evaluated, if it has an id.
pub(super) fn remember(fresh: &mut Results, job: &Job, reply: &Reply) {
    if let (Some(id), Task::Run(command)) = (job.id, &job.task) {
        let reply = encode(commands::reply_for_retries(command, reply).as_ref().unwrap_or(reply));
        let result = Remembered { kind: kind(command), print: print(command), reply };
        fresh.insert(name(id, command), result);
    }
}

/// Only the log writes these keys, so the new dot alone supersedes the old record.
fn write_record(workspace: &mut Workspace, key: &Key, value: Option<Bytes>) {
    workspace.insert(key.clone(), Object::default());
    workspace.write_internal(key, value);
}

fn name(id: RequestId, command: &Command) -> Name {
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
fn print(command: &Command) -> u64 {
    let mut print = Fingerprint::default();
    if let Command::Append { key, suffix, .. } = command {
        print.add(&encode(key));
        print.add(suffix);
    } else if let Command::Transaction(transaction) = command {
        print.add(&encode(&(transaction.bucket, transaction.is_block)));
        for statement in &transaction.statements {
            print.add(&encode(&(&statement.frame, &statement.marks)));
        }
    } else {
        print.add(&encode(command));
    }
    print.finish()
}

fn made_ms(id: RequestId) -> Option<u64> {
    id.unix_ms().or_else(|| id.unix_ms_of_node())
}

fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_stdvec(value).expect("a result can be encoded into memory").into()
}
