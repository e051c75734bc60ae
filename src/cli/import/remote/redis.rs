//! Copies the string keys of one Redis database, with SCAN and pipelined GET and PTTL.
//!
//! The server is only read. A key that exists throughout is copied; one that changes meanwhile is
//! copied with one of its values.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::time::Duration;

use super::{Connection, Url, about, unexpected};
use crate::cli::data::json_lines::{Line, Record};
use crate::cli::import::source::{Entry, Source};
use crate::cli::output::progress::Progress;
use crate::cli::output::text::counted;
use crate::limits::VALUE_BYTES_CEILING;

/// Keys that one SCAN asks for. The server buffers their values until they are read.
const SCAN_COUNT: &[u8] = b"256";
/// Most bytes of keys that one page of SCAN may hold.
const PAGE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Longest line of a reply, in bytes.
const LINE_BYTES_MAX: usize = 64 * 1024;

/// A scan in progress.
pub(super) struct Redis<'a> {
    connection: Connection,
    progress: &'a Progress,
    /// `None` once the scan has come round.
    cursor: Option<Vec<u8>>,
    /// The keys whose replies are on their way, and when they were asked for.
    asked: VecDeque<Vec<u8>>,
    asked_at: Duration,
    number: u64,
    other_types: u64,
    notes: Vec<String>,
}

/// One RESP2 item. The elements of an array follow it.
enum Reply {
    Text(Vec<u8>),
    Error(Vec<u8>),
    Integer(i64),
    Array(usize),
    Null,
    /// A string that no node would accept; it was skipped.
    TooLong,
}

impl<'a> Redis<'a> {
    pub(super) fn new(
        connection: Connection,
        url: &Url,
        progress: &'a Progress,
    ) -> io::Result<Self> {
        let mut redis = Self {
            connection,
            progress,
            cursor: Some(b"0".to_vec()),
            asked: VecDeque::new(),
            asked_at: Duration::ZERO,
            number: 0,
            other_types: 0,
            notes: Vec::new(),
        };
        if let Some(password) = &url.password {
            let words = [Some(&b"AUTH"[..]), url.user.as_deref(), Some(password)];
            redis.call(&words.into_iter().flatten().collect::<Vec<_>>())?.text()?;
        }
        if url.database != 0 {
            redis.call(&[b"SELECT", url.database.to_string().as_bytes()])?.text()?;
        }
        // A user may lack the permission for INFO.
        if let Reply::Text(info) = redis.call(&[b"INFO"])? {
            redis.notes = left_out(&String::from_utf8_lossy(&info), url.database);
        }
        redis.scan()?;
        Ok(redis)
    }

    /// Fetches the next page of keys, and asks for their values and TTLs.
    fn scan(&mut self) -> io::Result<()> {
        let Some(cursor) = self.cursor.take() else { return Ok(()) };
        self.call(&[b"SCAN", &cursor, b"COUNT", SCAN_COUNT])?.array()?;
        self.cursor = Some(self.reply()?.text()?).filter(|cursor| cursor != b"0");
        let mut commands = Vec::new();
        for _ in 0..self.reply()?.array()? {
            let key = self.reply()?.text()?;
            put_command(&mut commands, &[b"GET", &key]);
            put_command(&mut commands, &[b"PTTL", &key]);
            self.asked.push_back(key);
            if commands.len() > 2 * PAGE_BYTES_MAX {
                return Err(io::Error::other("a page of SCAN is too long"));
            }
        }
        self.asked_at = self.progress.elapsed();
        self.connection.send(&commands)
    }

    /// The next key that is a string and still exists.
    fn next_line(&mut self) -> io::Result<Option<Result<Line, String>>> {
        loop {
            let Some(key) = self.asked.pop_front() else {
                if self.cursor.is_none() {
                    return Ok(None);
                }
                self.scan()?;
                continue;
            };
            let (value, ttl_ms) = match (self.reply()?, self.reply()?) {
                (Reply::Error(error), _) if error.starts_with(b"WRONGTYPE") => {
                    self.other_types += 1;
                    continue;
                }
                (Reply::Error(error), _) | (_, Reply::Error(error)) => {
                    return Ok(Some(Err(about(&key, &unexpected(&error).to_string()))));
                }
                (Reply::Null, _) | (_, Reply::Integer(-2)) => continue,
                (Reply::TooLong, _) => {
                    let why = format!("the value is longer than {VALUE_BYTES_CEILING} bytes");
                    return Ok(Some(Err(about(&key, &why))));
                }
                (Reply::Text(value), Reply::Integer(ttl_ms)) => (value, ttl_ms),
                _ => return Err(not_redis()),
            };
            let ttl = u64::try_from(ttl_ms).ok().map(Duration::from_millis);
            let line = Line::checked(Record { key: key.clone(), value }, None, None);
            let line = line.map(|line| Line { ttl, ttl_since: Some(self.asked_at), ..line });
            return Ok(Some(line.map_err(|why| about(&key, &why))));
        }
    }

    fn call(&mut self, words: &[&[u8]]) -> io::Result<Reply> {
        let mut command = Vec::new();
        put_command(&mut command, words);
        self.connection.send(&command)?;
        self.reply()
    }

    fn reply(&mut self) -> io::Result<Reply> {
        let line = self.connection.line(LINE_BYTES_MAX)?;
        let (&kind, rest) = line.split_first().ok_or_else(not_redis)?;
        let number = str::from_utf8(rest).ok().and_then(|text| text.parse::<i64>().ok());
        let length = number.and_then(|number| usize::try_from(number).ok());
        Ok(match (kind, number, length) {
            (b'+', ..) => Reply::Text(rest.to_vec()),
            (b'-', ..) => Reply::Error(rest.to_vec()),
            (b':', Some(number), _) => Reply::Integer(number),
            (b'$' | b'*', Some(-1), _) => Reply::Null,
            (b'*', _, Some(length)) => Reply::Array(length),
            (b'$', _, Some(length)) => {
                let mut body = self.connection.0.by_ref().take(length as u64);
                let (mut text, fits) = (Vec::new(), length <= VALUE_BYTES_CEILING);
                if fits {
                    body.read_to_end(&mut text)?;
                } else {
                    io::copy(&mut body, &mut io::sink())?;
                }
                // This also fails if the connection ended inside the string.
                self.connection.line(LINE_BYTES_MAX)?;
                if fits { Reply::Text(text) } else { Reply::TooLong }
            }
            _ => return Err(unexpected(&line)),
        })
    }
}

impl Source for Redis<'_> {
    fn next(&mut self) -> Result<Option<Entry>, String> {
        let line = self.next_line().map_err(|error| format!("cannot read from Redis: {error}"))?;
        self.number += 1;
        Ok(line.map(|line| Entry { number: self.number, line }))
    }

    fn unit(&self) -> &'static str {
        "key"
    }

    fn notes(&self) -> Vec<String> {
        let count = self.other_types;
        let types =
            format!("warning: left out {} of other types than string", counted(count, "key"));
        (count > 0).then_some(types).into_iter().chain(self.notes.iter().cloned()).collect()
    }
}

impl Reply {
    fn text(self) -> io::Result<Vec<u8>> {
        if let Self::Text(text) = self { Ok(text) } else { Err(self.into_error()) }
    }

    fn array(self) -> io::Result<usize> {
        if let Self::Array(length) = self { Ok(length) } else { Err(self.into_error()) }
    }

    fn into_error(self) -> io::Error {
        if let Self::Error(text) = self { unexpected(&text) } else { not_redis() }
    }
}

fn not_redis() -> io::Error {
    io::Error::other("the server does not answer as Redis does")
}

fn put_command(out: &mut Vec<u8>, words: &[&[u8]]) {
    write!(out, "*{}\r\n", words.len()).expect("a vector takes any bytes");
    for word in words {
        write!(out, "${}\r\n", word.len()).expect("a vector takes any bytes");
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

/// Warnings about keys that INFO shows to be out of this scan's reach.
fn left_out(info: &str, database: u32) -> Vec<String> {
    let warning = |line: &str| {
        if line == "cluster_enabled:1" {
            return Some(String::from(
                "warning: this is one node of a Redis cluster; import from each of its primaries",
            ));
        }
        let (number, keys) = line.strip_prefix("db")?.split_once(":keys=")?;
        let keys = counted(keys.split(',').next()?, "key");
        (number != database.to_string()).then(|| {
            format!("warning: left out database {number} with {keys}; add /{number} to the URL")
        })
    };
    info.lines().filter_map(warning).collect()
}
