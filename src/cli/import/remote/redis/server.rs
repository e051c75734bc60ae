//! One Redis server: logging in, commands and replies in RESP2, and reconnecting.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use peerage_core::limits::VALUE_BYTES_CEILING;
use rustls::ClientConfig;

use crate::cli::import::remote::connection::Connection;
use crate::cli::import::remote::unexpected;

/// Longest line of a reply, in bytes.
const LINE_BYTES_MAX: usize = 64 * 1024;
/// Most memory for one whole reply, in bytes, and its deepest nesting.
const REPLY_BYTES_MAX: usize = 128 * 1024 * 1024;
const DEPTH_MAX: usize = 16;
/// Attempts to replace a broken connection, and the pause between them.
const RECONNECTS_MAX: u32 = 10;
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);

/// What it takes to be let in.
#[derive(Clone, Debug)]
pub(in crate::cli::import) struct Login {
    pub(in crate::cli::import) user: Option<Vec<u8>>,
    pub(in crate::cli::import) password: Option<Vec<u8>>,
    pub(in crate::cli::import) tls: Option<Arc<ClientConfig>>,
}

pub(super) struct Server {
    pub(super) addr: String,
    pub(super) login: Login,
    pub(super) connection: Connection,
    /// Bytes of replies that were read.
    pub(super) position: u64,
    database: u64,
    /// Names the process, if the user may run INFO.
    run_id: Option<String>,
}

/// The first line of a reply.
pub(super) enum Head {
    Whole(Reply),
    /// A string of this length follows.
    Bulk(u64),
    /// So many replies follow.
    Array(u64),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Text(Vec<u8>),
    Error(Vec<u8>),
    Integer(i64),
    Array(Vec<Self>),
    Null,
}

/// A reply to INFO.
pub(super) struct Info(pub(super) String);

impl Server {
    pub(super) fn open(addr: &str, login: &Login) -> io::Result<Self> {
        let mut server = Self {
            addr: addr.to_owned(),
            login: login.clone(),
            connection: Connection::open(addr, login.tls.as_ref())?,
            position: 0,
            database: 0,
            run_id: None,
        };
        if let Some(password) = &login.password {
            let words = [Some(&b"AUTH"[..]), login.user.as_deref(), Some(password)];
            server.call(&words.into_iter().flatten().collect::<Vec<_>>())?.text()?;
        }
        server.run_id = server.info()?.and_then(|info| info.get("run_id").map(String::from));
        Ok(server)
    }

    /// Runs `work`, and again on a new connection if this one breaks.
    pub(super) fn retrying<T>(
        &mut self,
        mut work: impl FnMut(&mut Self) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut result = work(self);
        for attempt in 0..RECONNECTS_MAX {
            if !result.as_ref().is_err_and(is_broken) {
                break;
            }
            thread::park_timeout(RECONNECT_PAUSE * attempt.min(1));
            result = self.reconnect().and_then(|()| work(self));
        }
        result.map_err(|error| io::Error::other(format!("{}: {error}", self.addr)))
    }

    pub(super) fn reconnect(&mut self) -> io::Result<()> {
        let new = Self::open(&self.addr, &self.login)?;
        if new.run_id != self.run_id {
            return Err(io::Error::other("the server has restarted, or another took its place"));
        }
        *self = new;
        Ok(())
    }

    /// `None` if the user lacks the permission.
    pub(super) fn info(&mut self) -> io::Result<Option<Info>> {
        let reply = self.call(&[b"INFO"])?;
        if matches!(&reply, Reply::Error(error) if !error.starts_with(b"NOAUTH")) {
            return Ok(None);
        }
        Ok(Some(Info(String::from_utf8_lossy(&reply.text()?).into_owned())))
    }

    pub(super) fn select(&mut self, database: u64) -> io::Result<()> {
        if database != self.database {
            self.call(&[b"SELECT", database.to_string().as_bytes()])?.text()?;
            self.database = database;
        }
        Ok(())
    }

    pub(super) fn call(&mut self, words: &[&[u8]]) -> io::Result<Reply> {
        self.send(words)?;
        self.reply()
    }

    pub(super) fn send(&mut self, words: &[&[u8]]) -> io::Result<()> {
        let mut command = Vec::new();
        put_command(&mut command, words);
        self.connection.send(&command)
    }

    pub(super) fn reply(&mut self) -> io::Result<Reply> {
        let mut room = REPLY_BYTES_MAX;
        self.nested_reply(0, &mut room)
    }

    fn nested_reply(&mut self, depth: usize, room: &mut usize) -> io::Result<Reply> {
        let reply = match self.head()? {
            Head::Whole(reply) => reply,
            Head::Bulk(length) => Reply::Text(self.bulk_start(length, VALUE_BYTES_CEILING)?),
            Head::Array(_) if depth == DEPTH_MAX => return Err(not_redis()),
            Head::Array(count) => {
                let items = (0..count).map(|_| self.nested_reply(depth + 1, room));
                Reply::Array(items.collect::<io::Result<_>>()?)
            }
        };
        let bytes =
            if let Reply::Text(text) | Reply::Error(text) = &reply { text.len() } else { 0 };
        let left = room.checked_sub(size_of::<Reply>() + bytes);
        *room = left.ok_or_else(|| io::Error::other("a reply is too long"))?;
        Ok(reply)
    }

    pub(super) fn line(&mut self) -> io::Result<Vec<u8>> {
        let line = self.connection.line(LINE_BYTES_MAX)?;
        self.position += line.len() as u64 + 2;
        Ok(line)
    }

    pub(super) fn head(&mut self) -> io::Result<Head> {
        let line = self.line()?;
        let (&kind, rest) = line.split_first().ok_or_else(not_redis)?;
        let number = parse::<i64>(rest);
        Ok(match (kind, number, number.and_then(|number| u64::try_from(number).ok())) {
            (b'+', ..) => Head::Whole(Reply::Text(rest.to_vec())),
            (b'-', ..) => Head::Whole(Reply::Error(rest.to_vec())),
            (b':', Some(number), _) => Head::Whole(Reply::Integer(number)),
            (b'$' | b'*', Some(-1), _) => Head::Whole(Reply::Null),
            (b'*', _, Some(count)) => Head::Array(count),
            (b'$', _, Some(length)) => Head::Bulk(length),
            _ => return Err(unexpected(&line)),
        })
    }

    /// Passes a string to `read`, and skips what that leaves of it.
    pub(super) fn bulk<T>(
        &mut self,
        length: u64,
        read: impl FnOnce(&mut dyn Read) -> T,
    ) -> io::Result<T> {
        let mut body = self.connection.input().take(length);
        let result = read(&mut body);
        if body.limit() > 0 {
            io::copy(&mut body, &mut io::sink())?;
        }
        // This also fails if the connection ended inside the string.
        self.line()?;
        self.position += length;
        Ok(result)
    }

    /// The first `bytes_max` bytes of a string.
    pub(super) fn bulk_start(&mut self, length: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(length).unwrap_or(usize::MAX).min(bytes_max)];
        self.bulk(length, |body| body.read_exact(&mut bytes))??;
        Ok(bytes)
    }
}

impl Reply {
    pub(super) fn text(self) -> io::Result<Vec<u8>> {
        if let Self::Text(text) = self { Ok(text) } else { Err(self.into_error()) }
    }

    pub(super) fn array(self) -> io::Result<Vec<Self>> {
        if let Self::Array(items) = self { Ok(items) } else { Err(self.into_error()) }
    }

    fn into_error(self) -> io::Error {
        if let Self::Error(text) = self { unexpected(&text) } else { not_redis() }
    }
}

impl Info {
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }

    /// The databases that hold keys, and how many.
    pub(super) fn databases(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.lines().filter_map(|line| {
            let (number, rest) = line.strip_prefix("db")?.split_once(":keys=")?;
            Some((number.parse().ok()?, rest.split(',').next()?.parse().ok()?))
        })
    }
}

/// Whether an error comes from the network, and not from what the server said.
fn is_broken(error: &io::Error) -> bool {
    error.kind() != io::ErrorKind::Other
}

pub(super) fn parse<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

pub(super) fn not_redis() -> io::Error {
    io::Error::other("the server does not answer as Redis does")
}

pub(super) fn put_command(out: &mut Vec<u8>, words: &[&[u8]]) {
    write!(out, "*{}\r\n", words.len()).expect("a vector takes any bytes");
    for word in words {
        write!(out, "${}\r\n", word.len()).expect("a vector takes any bytes");
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}
