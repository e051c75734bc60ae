//! Reads a value in pieces, because the server has no room for it in one reply.
//!
//! Redis does not tell the size of an element beforehand. The number in a piece starts at one and
//! doubles, within what the average and the largest element so far allow. While the unread rest
//! exceeds the room, any element is taken to be a large one.

mod stream;

use std::collections::BTreeSet;
use std::io;

use peerage_core::api::collection::Kind;
use peerage_core::limits::{IMPORTED_COLLECTION_BYTES_MAX, VALUE_BYTES_CEILING};

use super::request::{Found, too_long};
use super::server::{Reply, Server};
use crate::tools::import::check::Contents;
use crate::tools::import::rdb::{Text, Value};
use crate::tools::text::printable_cut;

/// Most elements in a piece.
const ELEMENTS_MAX: usize = 256;
/// The size of the elements that a piece must have room for, however small the others are.
const LARGE_ELEMENT_BYTES: usize = 1024 * 1024;
/// The reads of one value, of which two in a row must be equal.
const READS_MAX: usize = 5;
const REMEDY: &str = "raise the server's maxmemory or its limits on client buffers";

/// One value that is being read.
pub(super) struct Pieces<'a> {
    pub(super) server: &'a mut Server,
    pub(super) key: &'a [u8],
    /// Its size in the server's memory.
    pub(super) bytes: usize,
    pub(super) is_redirected: bool,
}

/// Why a value was not read.
pub(super) enum Halt {
    Broken(io::Error),
    /// An error reply.
    Refused(Vec<u8>),
    LeftOut(String),
}

/// Decides the number of elements in the next piece.
struct Pace {
    count: usize,
    element_bytes: usize,
    /// At most so much of the value is left.
    unread_bytes: usize,
}

impl From<io::Error> for Halt {
    fn from(error: io::Error) -> Self {
        Self::Broken(error)
    }
}

impl Pieces<'_> {
    /// A write between two pieces could mix two values. Unless the source `is_followed`, so that
    /// the write causes another read anyway, the value is read until it stays the same.
    pub(super) fn read(mut self, is_followed: bool) -> Result<Found, Halt> {
        let mut previous = None;
        for _ in 0..READS_MAX {
            // The caller counts the TTL from before the read.
            let ttl = self.ask("PTTL", &[])?;
            if ttl == Reply::Integer(-2) {
                return Ok(Found::Absent);
            }
            let ttl_ms = ttl.size().ok().map(|ms| ms as u64);
            let value = match self.read_once() {
                Err(Halt::Refused(error)) if stream::is_removed(&error) => continue,
                value => value?.filter(|value| !value.is_gone()),
            };
            let Some(value) = value else { return Ok(Found::Absent) };
            if is_followed {
                return Ok(Found::Present(Ok(value), ttl_ms));
            }
            let contents = Contents::of(value.kind, &value.bytes).map_err(io::Error::other)?;
            match previous.take() {
                Some((before, ttl_ms)) if before == contents => {
                    return Ok(Found::Present(Ok(value), ttl_ms));
                }
                Some(_) | None => previous = Some((contents, ttl_ms)),
            }
        }
        Err(Halt::LeftOut(format!(
            "it keeps changing, and is too large for one reply; use --follow, or {REMEDY}"
        )))
    }

    fn read_once(&mut self) -> Result<Option<Value>, Halt> {
        let mut text = Text::new(IMPORTED_COLLECTION_BYTES_MAX);
        let (kind, loss) = match &self.ask("TYPE", &[])?.text()?[..] {
            b"none" => return Ok(None),
            b"string" => return self.string().map(Some),
            b"list" => (Kind::List, self.list(&mut text).map(|()| None)?),
            b"set" => {
                (Kind::Set, self.members(Kind::Set, ["SCARD", "SSCAN"], &mut text).map(|()| None)?)
            }
            b"hash" => {
                (Kind::Hash, self.members(Kind::Hash, ["HLEN", "HSCAN"], &mut text).map(|()| None)?)
            }
            b"zset" => (
                Kind::SortedSet,
                self.members(Kind::SortedSet, ["ZCARD", "ZSCAN"], &mut text).map(|()| None)?,
            ),
            b"stream" => (Kind::Stream, self.stream(&mut text)?),
            name if name == Kind::Json.name().as_bytes() => {
                let why = "the server has no room for a reply with the whole JSON document";
                return Err(Halt::LeftOut(format!("{why}; {REMEDY}")));
            }
            other => {
                return Err(Halt::LeftOut(format!(
                    "Peerage has no type {}",
                    printable_cut(other, 60)
                )));
            }
        };
        Ok(Some(Value { kind, bytes: text.finish().ok_or_else(too_large)?, loss }))
    }

    fn string(&mut self) -> Result<Value, Halt> {
        let mut bytes = Vec::new();
        while bytes.len() <= VALUE_BYTES_CEILING {
            let length = self.server.room()?.batch_bytes;
            let [first, last] = [bytes.len(), bytes.len() + length - 1].map(|it| it.to_string());
            let piece =
                self.ask_for(length, "GETRANGE", &[first.as_bytes(), last.as_bytes()])?.text()?;
            bytes.extend_from_slice(&piece);
            if piece.len() < length {
                return Ok(Value { kind: Kind::String, bytes, loss: None });
            }
        }
        Err(Halt::LeftOut(too_long()))
    }

    fn list(&mut self, text: &mut Text) -> Result<(), Halt> {
        let ((mut pace, length), mut start) = (self.measure("LLEN")?, 0);
        text.raw("[");
        while start < length {
            let count = pace.advance(self.server, text)?;
            let [first, last] = [start, start + count - 1].map(|it| it.to_string());
            let piece =
                self.ask_for(pace.bytes(), "LRANGE", &[first.as_bytes(), last.as_bytes()])?;
            for element in pace.strings(piece, 1)? {
                text.string(&element);
            }
            start += count;
        }
        text.raw("]");
        Ok(())
    }

    /// Reads a set, a hash or a sorted set with these commands.
    fn members(
        &mut self,
        kind: Kind,
        [length, scan]: [&str; 2],
        text: &mut Text,
    ) -> Result<(), Halt> {
        let (width, open, close) = if kind == Kind::Set { (1, "[", "]") } else { (2, "{", "}") };
        let (mut pace, mut next) = (self.measure(length)?.0, Some(b"0".to_vec()));
        // A scan may return a member twice.
        let mut seen = BTreeSet::new();
        let mut may_have_ttls = kind == Kind::Hash;
        text.raw(open);
        while let Some(cursor) = next {
            let count = pace.advance(self.server, text)?.to_string();
            let [cursor, piece] = self
                .ask_for(pace.bytes(), scan, &[&cursor, b"COUNT", count.as_bytes()])?
                .items()?;
            let strings = pace.strings(piece, width)?;
            let members: Vec<_> =
                strings.chunks_exact(width).filter(|it| seen.insert(it[0].clone())).collect();
            let mut expiries = None;
            if may_have_ttls && !members.is_empty() {
                expiries = self.field_expiries(&members)?;
                may_have_ttls = expiries.is_some();
            }
            for (index, member) in members.into_iter().enumerate() {
                match (member.get(1), expiries.as_ref().and_then(|it| it.get(index))) {
                    // The field has expired since the scan.
                    (_, Some(Reply::Integer(-2))) => {}
                    (Some(value), Some(&Reply::Integer(at_ms @ 1..))) => {
                        text.field(&member[0], value, at_ms.unsigned_abs());
                    }
                    (Some(value), _) => text.member(&member[0], value),
                    (None, _) => text.string(&member[0]),
                }
            }
            next = Some(cursor.text()?).filter(|cursor| cursor != b"0");
        }
        text.raw(close);
        Ok(())
    }

    /// What `HPEXPIRETIME` says of these fields; `None` if the server is too old for that.
    fn field_expiries(&mut self, fields: &[&[Vec<u8>]]) -> Result<Option<Vec<Reply>>, Halt> {
        let count = fields.len().to_string();
        let mut arguments = vec![&b"FIELDS"[..], count.as_bytes()];
        arguments.extend(fields.iter().map(|field| &field[0][..]));
        match self.ask("HPEXPIRETIME", &arguments) {
            Err(Halt::Refused(error)) if error.starts_with(b"ERR unknown") => Ok(None),
            reply => Ok(Some(reply?.array()?)),
        }
    }

    /// The pace for the elements that this command counts, and their number.
    fn measure(&mut self, command: &str) -> Result<(Pace, usize), Halt> {
        let length = self.ask(command, &[])?.size()?;
        let pace = Pace::new(self.bytes.checked_div(length).unwrap_or(0));
        Ok((Pace { unread_bytes: self.bytes, ..pace }, length))
    }

    fn ask(&mut self, command: &str, arguments: &[&[u8]]) -> Result<Reply, Halt> {
        self.ask_for(0, command, arguments)
    }

    /// Sends a command about the key, whose reply takes about so many bytes.
    fn ask_for(&mut self, bytes: usize, command: &str, arguments: &[&[u8]]) -> Result<Reply, Halt> {
        if self.is_redirected {
            self.server.call(&[b"ASKING"])?;
        }
        let mut words: Vec<_> = command.split(' ').map(str::as_bytes).chain([self.key]).collect();
        words.extend(arguments);
        let reply = self.server.using_room(bytes, |server| server.call(&words))?;
        if let Reply::Error(error) = reply { Err(Halt::Refused(error)) } else { Ok(reply) }
    }
}

impl Pace {
    fn new(element_bytes: usize) -> Self {
        Self { count: 0, element_bytes: element_bytes.max(1), unread_bytes: 0 }
    }

    /// The number of elements to ask for next, if both the server and the text have room.
    fn advance(&mut self, server: &mut Server, text: &mut Text) -> Result<usize, Halt> {
        let room = server.room()?;
        if !text.reserve(0) {
            return Err(too_large());
        } else if self.count == 0 && self.element_bytes > room.single_bytes {
            return Err(no_room());
        }
        self.count =
            (2 * self.count).min(room.batch_bytes / self.element_bytes).clamp(1, ELEMENTS_MAX);
        if room.is_limited && self.unread_bytes > room.single_bytes {
            self.count = self.count.min(room.single_bytes / LARGE_ELEMENT_BYTES).max(1);
        }
        Ok(self.count)
    }

    fn bytes(&self) -> usize {
        self.count * self.element_bytes
    }

    /// The strings of a reply, of which each `width` are one element.
    fn strings(&mut self, piece: Reply, width: usize) -> Result<Vec<Vec<u8>>, Halt> {
        let strings: Vec<_> =
            piece.array()?.into_iter().map(Reply::text).collect::<Result<_, _>>()?;
        if strings.iter().any(|it| it.len() > VALUE_BYTES_CEILING) {
            return Err(Halt::LeftOut(too_long()));
        }
        let sizes = strings.chunks(width).map(|it| it.iter().map(Vec::len).sum());
        self.unread_bytes = self.unread_bytes.saturating_sub(strings.iter().map(Vec::len).sum());
        self.element_bytes = sizes.fold(self.element_bytes, usize::max);
        Ok(strings)
    }
}

fn no_room() -> Halt {
    Halt::LeftOut(format!("the server has no room for a reply with one of its elements; {REMEDY}"))
}

fn too_large() -> Halt {
    Halt::LeftOut(format!("the collection takes more than {IMPORTED_COLLECTION_BYTES_MAX} bytes"))
}
