//! Reads the present values of keys: strings with GET, the other types with DUMP.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::time::Duration;

use peerage_core::api::EXPIRY_MS_MAX;
use peerage_core::api::collection::Kind;
use peerage_core::limits::{KEY_BYTES_MAX, NODES_MAX, VALUE_BYTES_CEILING};

use super::server::{Head, Reply, Server, not_redis, put_command};
use super::{PAGE_KEYS, Redis, announced};
use crate::cli::data::json_lines::Line;
use crate::cli::import::databases::{Key, unix_ms};
use crate::cli::import::rdb::Value;
use crate::cli::import::remote::unexpected;
use crate::cli::import::sink::Sink;

/// Collections that are read at a time. They may be far larger than strings.
const DUMPS_MAX: usize = 128;
/// How often a key is asked for, while it changes its type or its server.
const ROUNDS_MAX: usize = 8;
/// A longer TTL is sent as a date, because nodes limit relative ones: a century.
const RELATIVE_TTL_MS_MAX: u64 = 100 * 365 * 86_400_000;

/// How keys are asked for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Request {
    addr: String,
    is_dump: bool,
    /// Whether another server of the cluster has redirected it.
    is_redirected: bool,
}

/// What a server has answered for a key.
enum Found {
    /// Its value or why that cannot be copied, and its TTL in milliseconds.
    Present(Result<Value, String>, Option<u64>),
    Absent,
    Again(Request),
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
        let addr = self.servers[primary].addr.clone();
        let keys = names.into_iter().map(|name| Key { database, name }).collect::<Vec<_>>();
        let mut wanted =
            BTreeMap::from([(Request { addr, is_dump: false, is_redirected: false }, keys)]);
        let (mut absent, progress) = (Vec::new(), sink.progress);
        for _ in 0..ROUNDS_MAX {
            for (request, keys) in std::mem::take(&mut wanted) {
                let index = self.server_at(&request.addr)?;
                let mut take = |key: &Key, found, asked_at| match found {
                    Found::Absent => absent.push(key.clone()),
                    Found::Again(next) => wanted.entry(next).or_default().push(key.clone()),
                    Found::Present(value, ttl_ms) => {
                        if let Some(copied) = &mut self.copied {
                            copied.entry(database).or_default().insert(fingerprint(&key.name));
                        }
                        for line in self.databases.lines(key, value) {
                            sink.put(line.map(|line| with_ttl(line, ttl_ms, asked_at)));
                        }
                    }
                };
                for keys in keys.chunks(if request.is_dump { DUMPS_MAX } else { PAGE_KEYS }) {
                    self.servers[index].retrying(|server| {
                        server.select(database)?;
                        let asked_at = progress.elapsed();
                        request.send(server, keys)?;
                        for key in keys {
                            take(key, request.receive(server, key)?, asked_at);
                        }
                        Ok(())
                    })?;
                }
            }
        }
        for key in wanted.values().flatten() {
            let why = String::from("the servers of the cluster keep redirecting it");
            self.databases.lines(key, Err(why)).for_each(|line| sink.put(line));
        }
        Ok(absent)
    }

    /// The index of the server with this address, which is connected if it is new.
    fn server_at(&mut self, addr: &str) -> io::Result<usize> {
        if let Some(index) = self.servers.iter().position(|server| server.addr == addr) {
            return Ok(index);
        } else if self.slots.is_none() || self.servers.len() >= self.primaries + NODES_MAX {
            return Err(io::Error::other(format!("unexpected redirect to {addr}")));
        }
        self.servers.push(Server::open(addr, &self.servers[0].login)?);
        Ok(self.servers.len() - 1)
    }
}

impl Request {
    fn send(&self, server: &mut Server, keys: &[Key]) -> io::Result<()> {
        let mut commands = Vec::new();
        for key in keys {
            for name in [if self.is_dump { "DUMP" } else { "GET" }, "PTTL"] {
                if self.is_redirected {
                    put_command(&mut commands, &[b"ASKING"]);
                }
                put_command(&mut commands, &[name.as_bytes(), &key.name]);
            }
        }
        server.connection.send(&commands)
    }

    fn receive(&self, server: &mut Server, key: &Key) -> io::Result<Found> {
        let head = |server: &mut Server| {
            if self.is_redirected {
                server.reply()?;
            }
            server.head()
        };
        let value = match head(server)? {
            Head::Bulk(length) if self.is_dump => {
                Ok(server.bulk(length, |payload| Value::of_dump(payload))?)
            }
            Head::Bulk(length) if length > VALUE_BYTES_CEILING as u64 => {
                server.bulk_start(length, 0)?;
                Ok(Err(format!("the value is longer than {VALUE_BYTES_CEILING} bytes")))
            }
            Head::Bulk(length) => {
                let bytes = server.bulk_start(length, VALUE_BYTES_CEILING)?;
                Ok(Ok(Value { kind: Kind::String, bytes, loss: None }))
            }
            Head::Whole(reply) => Err(reply),
            Head::Array(_) => return Err(not_redis()),
        };
        let Head::Whole(ttl) = head(server)? else { return Err(not_redis()) };
        Ok(match (value, ttl) {
            // The name may have been cut short, so its absence would prove nothing.
            _ if key.name.len() > KEY_BYTES_MAX => {
                Found::Present(Err(format!("the key is longer than {KEY_BYTES_MAX} bytes")), None)
            }
            (Err(Reply::Error(error)), _) | (_, Reply::Error(error)) => {
                self.on_error(server, &error)
            }
            (Err(Reply::Null), _) | (_, Reply::Integer(-2)) => Found::Absent,
            (Ok(value), Reply::Integer(ttl_ms)) => Found::Present(value, ttl_ms.try_into().ok()),
            _ => return Err(not_redis()),
        })
    }

    fn on_error(&self, server: &Server, error: &[u8]) -> Found {
        match String::from_utf8_lossy(error).split(' ').collect::<Vec<_>>()[..] {
            ["WRONGTYPE", ..] => Found::Again(Self { is_dump: true, ..self.clone() }),
            ["MOVED" | "ASK", _, addr] => Found::Again(Self {
                addr: announced(addr, server),
                is_dump: self.is_dump,
                is_redirected: true,
            }),
            _ => Found::Present(Err(unexpected(error).to_string()), None),
        }
    }
}

/// Stands for a key's name in a set of very many.
pub(super) fn fingerprint(name: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    hasher.finish()
}

/// Adds the TTL that was left at the time `asked_at` of the import.
fn with_ttl(line: Line, ttl_ms: Option<u64>, asked_at: Duration) -> Line {
    match ttl_ms {
        Some(ms) if ms > RELATIVE_TTL_MS_MAX => {
            Line { expires_at_ms: Some(unix_ms().saturating_add(ms).min(EXPIRY_MS_MAX)), ..line }
        }
        _ => Line { ttl: ttl_ms.map(Duration::from_millis), ttl_since: Some(asked_at), ..line },
    }
}
