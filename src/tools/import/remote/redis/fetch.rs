//! Copies the present values of keys, through the steps and redirects that each of them needs.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use peerage_core::api::EXPIRY_MS_MAX;
use peerage_core::api::collection::Kind;
use peerage_core::limits::NODES_MAX;

use super::Redis;
use super::request::{Found, Request, Step, Wanted};
use super::server::Server;
use crate::tools::host::Clock;
use crate::tools::import::databases::Key;
use crate::tools::import::rdb::Value;
use crate::tools::import::sink::Sink;
use crate::tools::json_lines::Line;

/// How often a key is asked for, while it is measured or changes its type or its server.
const ROUNDS_MAX: usize = 24;
/// The rounds after which each further one waits, so that servers can agree on a slot's owner.
const QUICK_ROUNDS: usize = 8;
const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// A longer TTL is sent as a date, because nodes limit relative ones: a century.
const RELATIVE_TTL_MS_MAX: u64 = 100 * 365 * 86_400_000;
const UNMEASURED: &str = "Redis refuses STRLEN or MEMORY USAGE, so values are read slowly, and a \
    large one may exceed its free memory";

/// The state of copying some keys.
#[derive(Default)]
struct Page {
    wanted: BTreeMap<Request, Vec<Wanted>>,
    absent: Vec<Key>,
    collections: usize,
}

impl Redis {
    /// Copies these keys, and returns those that do not exist.
    pub(super) fn fetch(
        &mut self,
        primary: usize,
        database: u64,
        names: Vec<Vec<u8>>,
        sink: &mut Sink<'_, '_>,
    ) -> io::Result<Vec<Key>> {
        self.known.insert(database);
        let (addr, count) = (self.servers[primary].addr.clone(), names.len());
        let keys =
            names.into_iter().map(|name| Wanted { key: Key { database, name }, bytes: None });
        let mut page = Page::default();
        page.wanted
            .insert(Request { addr, step: self.first_step, is_redirected: false }, keys.collect());
        for round in 0..ROUNDS_MAX {
            if round >= QUICK_ROUNDS && !page.wanted.is_empty() {
                sink.progress.clock.pause(ROUND_PAUSE);
            }
            for (request, keys) in std::mem::take(&mut page.wanted) {
                self.ask(&request, keys, &mut page, sink)?;
            }
        }
        for Wanted { key, .. } in page.wanted.values().flatten() {
            let why = String::from("the servers of the cluster keep redirecting it");
            self.put(key, Err(why), sink, |line| line);
        }
        self.first_step = if page.collections > count / 2 { Step::Size } else { Step::Start };
        Ok(page.absent)
    }

    /// Takes each of these keys one step further.
    fn ask(
        &mut self,
        request: &Request,
        keys: Vec<Wanted>,
        page: &mut Page,
        sink: &mut Sink<'_, '_>,
    ) -> io::Result<()> {
        let (index, mut keys) = (self.server_at(&request.addr)?, keys.into_iter());
        let is_followed = self.is_followed();
        while let left @ [first, ..] = keys.as_slice()
            && !sink.is_stopped()
        {
            let (asked_at, answers) = self.servers[index].retrying(|server| {
                server.select(first.key.database)?;
                Ok((sink.progress.elapsed(), request.exchange(server, left, is_followed)?))
            })?;
            for (found, Wanted { key, bytes }) in answers.into_iter().zip(&mut keys) {
                match found {
                    Found::Absent => page.absent.push(key),
                    Found::Next(step, bytes) => {
                        let next = Request { step, ..request.clone() };
                        page.wanted.entry(next).or_default().push(Wanted { key, bytes });
                    }
                    Found::Elsewhere(addr) => {
                        let next = Request { addr, step: request.step, is_redirected: true };
                        page.wanted.entry(next).or_default().push(Wanted { key, bytes });
                    }
                    Found::Present(value, ttl_ms) => {
                        if value.is_ok() && bytes.is_none() && request.step.reads_whole() {
                            sink.warn(UNMEASURED);
                        }
                        page.collections +=
                            usize::from(value.as_ref().is_ok_and(|it| it.kind != Kind::String));
                        let clock = &*sink.progress.clock;
                        self.put(&key, value, sink, |line| with_ttl(line, clock, ttl_ms, asked_at));
                    }
                }
            }
        }
        Ok(())
    }

    fn put(
        &self,
        key: &Key,
        value: Result<Value, String>,
        sink: &mut Sink<'_, '_>,
        finish: impl Fn(Line) -> Line,
    ) {
        if value.is_err() {
            sink.ledger.add_left_out(&self.databases.bucket(key.database), &key.name);
        }
        self.databases.lines(key, value).for_each(|line| sink.put(line.map(&finish)));
    }

    /// The index of the server with this address, which is connected if it is new.
    fn server_at(&mut self, addr: &str) -> io::Result<usize> {
        if let Some(index) = self.servers.iter().position(|server| server.addr == addr) {
            return Ok(index);
        } else if self.slots.is_none() || self.servers.len() >= self.primaries + NODES_MAX {
            return Err(io::Error::other(format!("unexpected redirect to {addr}")));
        }
        let mut server = Server::open(addr, &self.servers[0].login)?;
        server.retrying(|it| it.watch(self.servers[0].health.may_evict))?;
        self.servers.push(server);
        Ok(self.servers.len() - 1)
    }
}

/// Adds the TTL that was left at the time `asked_at` of the import.
fn with_ttl(line: Line, clock: &dyn Clock, ttl_ms: Option<u64>, asked_at: Duration) -> Line {
    match ttl_ms {
        Some(ms) if ms > RELATIVE_TTL_MS_MAX => Line {
            expires_at_ms: Some(clock.unix_ms().saturating_add(ms).min(EXPIRY_MS_MAX)),
            ..line
        },
        _ => Line { ttl: ttl_ms.map(Duration::from_millis), ttl_since: Some(asked_at), ..line },
    }
}
