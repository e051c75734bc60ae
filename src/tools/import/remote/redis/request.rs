//! One pipeline of reads, whose replies fit the room that the server has.
//!
//! No value is asked for whole before its size is known. GETRANGE has a bound of its own, so a
//! short string takes one step. Other values are measured first.

use std::io;

use peerage_core::api::collection::Kind;
use peerage_core::limits::{KEY_BYTES_MAX, VALUE_BYTES_CEILING};

use super::PAGE_KEYS;
use super::cluster::announced;
use super::health::Room;
use super::pieces::{Halt, Pieces};
use super::server::{Head, Reply, Server, not_redis, put_command};
use crate::tools::import::databases::Key;
use crate::tools::import::rdb::Value;
use crate::tools::import::remote::unexpected;

/// What the commands and replies of a key take besides its name and its value, in bytes.
const OVERHEAD_BYTES: usize = 192;
/// The least that is read of a string of unknown length, in bytes.
const START_BYTES_MIN: usize = 256;
/// The size that is assumed for a value that cannot be measured, on a server without limits.
const ASSUMED_BYTES: usize = 64 * 1024;

/// How keys are asked for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Request {
    pub(super) addr: String,
    pub(super) step: Step,
    /// Whether another server of the cluster has redirected it.
    pub(super) is_redirected: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// The start of a string, which may be all of it.
    Start,
    /// The length of a string, and then the string.
    Length,
    Get,
    /// The size of a value of any type, and then the value.
    Size,
    Dump,
}

/// A key to read, with the size of its value if that was measured.
pub(super) struct Wanted {
    pub(super) key: Key,
    pub(super) bytes: Option<usize>,
}

/// What a server has answered for a key.
pub(super) enum Found {
    /// Its value or why that cannot be copied, and its TTL in milliseconds.
    Present(Result<Value, String>, Option<u64>),
    Absent,
    /// The next step, and the size of the value if that is known.
    Next(Step, Option<usize>),
    /// The address of the server that has it.
    Elsewhere(String),
}

impl Step {
    pub(super) fn reads_whole(self) -> bool {
        matches!(self, Self::Get | Self::Dump)
    }

    fn measures(self) -> bool {
        matches!(self, Self::Length | Self::Size)
    }
}

impl Request {
    /// Asks for as many of the first keys as fit, and at least one. If the source `is_followed`, a
    /// key that changes meanwhile will be read again.
    pub(super) fn exchange(
        &self,
        server: &mut Server,
        keys: &[Wanted],
        is_followed: bool,
    ) -> io::Result<Vec<Found>> {
        let room = server.room()?;
        if let Some(bytes) = keys[0].bytes.filter(|&bytes| bytes > room.single_bytes) {
            let (key, is_redirected) = (&keys[0].key.name, self.is_redirected);
            let read = Pieces { server, key, bytes, is_redirected }.read(is_followed);
            return Ok(vec![match read {
                Ok(found) => found,
                Err(Halt::Broken(error)) => return Err(error),
                Err(Halt::Refused(error)) => self.on_error(server, &error),
                Err(Halt::LeftOut(why)) => Found::Present(Err(why), None),
            }]);
        }
        let (mut commands, mut count, mut bytes) = (Vec::new(), 0, 0);
        let last = (start_bytes(room) - 1).to_string();
        for wanted in keys.iter().take(PAGE_KEYS) {
            let more = self.cost(wanted, room);
            if count > 0 && more.saturating_add(bytes) > room.batch_bytes {
                break;
            }
            (count, bytes) = (count + 1, bytes + more);
            self.put_commands(&mut commands, &wanted.key.name, &last);
        }
        // All replies are taken at once, so that the server holds none while the cluster is slow.
        server.using_room(bytes, |server| {
            server.connection.send(&commands)?;
            keys[..count].iter().map(|it| self.receive(server, &it.key, room)).collect()
        })
    }

    fn cost(&self, wanted: &Wanted, room: Room) -> usize {
        let unknown = if room.is_limited { room.batch_bytes } else { ASSUMED_BYTES };
        let value = match self.step {
            Step::Start => start_bytes(room),
            Step::Length | Step::Size => 0,
            Step::Get | Step::Dump => wanted.bytes.unwrap_or(unknown),
        };
        value.saturating_add(OVERHEAD_BYTES + 2 * wanted.key.name.len())
    }

    fn put_commands(&self, out: &mut Vec<u8>, key: &[u8], last: &str) {
        let mut put = |words: &[&[u8]]| {
            if self.is_redirected {
                put_command(out, &[b"ASKING"]);
            }
            put_command(out, words);
        };
        match self.step {
            Step::Start => put(&[b"GETRANGE", key, b"0", last.as_bytes()]),
            Step::Length => put(&[b"STRLEN", key]),
            Step::Get => put(&[b"GET", key]),
            Step::Size => put(&[b"MEMORY", b"USAGE", key, b"SAMPLES", b"0"]),
            Step::Dump => put(&[b"DUMP", key]),
        }
        if !self.step.measures() {
            put(&[b"PTTL", key]);
        }
    }

    fn receive(&self, server: &mut Server, key: &Key, room: Room) -> io::Result<Found> {
        let value = match self.head(server)? {
            Head::Whole(reply) if self.step.measures() => return self.on_size(server, &reply),
            Head::Bulk(length) if self.step == Step::Dump => {
                let now_ms = server.unix_ms();
                Ok(server.bulk(length, |payload| Value::of_dump(payload, now_ms))?)
            }
            Head::Bulk(length) if length > VALUE_BYTES_CEILING as u64 => {
                server.bulk_start(length, 0)?;
                Ok(Err(too_long()))
            }
            Head::Bulk(length) => {
                let bytes = server.bulk_start(length, VALUE_BYTES_CEILING)?;
                Ok(Ok(Value { kind: Kind::String, bytes, loss: None }))
            }
            Head::Whole(reply) => Err(reply),
            Head::Array(_) => return Err(not_redis()),
        };
        let Head::Whole(ttl) = self.head(server)? else { return Err(not_redis()) };
        // GETRANGE also gives an empty string for a key that was created just after it.
        let is_partial =
            |length| self.step == Step::Start && [0, start_bytes(room)].contains(&length);
        Ok(match (value, ttl) {
            // The name may have been cut short, so its absence would prove nothing.
            _ if key.name.len() > KEY_BYTES_MAX => {
                Found::Present(Err(format!("the key is longer than {KEY_BYTES_MAX} bytes")), None)
            }
            (Err(Reply::Error(error)), _) | (_, Reply::Error(error)) => {
                self.on_error(server, &error)
            }
            (Err(Reply::Null), _) | (_, Reply::Integer(-2)) => Found::Absent,
            (Ok(Ok(value)), _) if value.is_gone() => Found::Absent,
            (Ok(Ok(value)), _) if is_partial(value.bytes.len()) => Found::Next(Step::Length, None),
            (Ok(value), Reply::Integer(ttl_ms)) => Found::Present(value, ttl_ms.try_into().ok()),
            _ => return Err(not_redis()),
        })
    }

    fn head(&self, server: &mut Server) -> io::Result<Head> {
        if self.is_redirected {
            server.reply()?;
        }
        server.head()
    }

    fn on_size(&self, server: &Server, reply: &Reply) -> io::Result<Found> {
        let bytes = match reply {
            Reply::Error(error) => return Ok(self.on_error(server, error)),
            Reply::Null => 0,
            Reply::Integer(_) | Reply::Text(_) | Reply::Array(_) => reply.size()?,
        };
        Ok(if self.step == Step::Size {
            Found::Next(Step::Dump, Some(bytes))
        } else if bytes > VALUE_BYTES_CEILING {
            Found::Present(Err(too_long()), None)
        } else {
            Found::Next(Step::Get, Some(bytes))
        })
    }

    fn on_error(&self, server: &Server, error: &[u8]) -> Found {
        let text = String::from_utf8_lossy(error);
        let mut words = text.split(' ');
        match (words.next(), words.nth(1), self.step) {
            (Some("WRONGTYPE"), ..) => Found::Next(Step::Size, None),
            (Some("MOVED" | "ASK"), Some(addr), _) => Found::Elsewhere(announced(addr, server)),
            // The user may be allowed to read a value, but not to measure it.
            (.., Step::Start) => Found::Next(Step::Length, None),
            (.., Step::Length) => Found::Next(Step::Get, None),
            (.., Step::Size) => Found::Next(Step::Dump, None),
            (.., Step::Get | Step::Dump) => {
                Found::Present(Err(unexpected(error).to_string()), None)
            }
        }
    }
}

/// How much is read of a string of unknown length.
fn start_bytes(room: Room) -> usize {
    (room.batch_bytes / PAGE_KEYS / 2).max(START_BYTES_MIN)
}

pub(super) fn too_long() -> String {
    format!("the value is longer than {VALUE_BYTES_CEILING} bytes")
}
