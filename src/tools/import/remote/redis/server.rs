//! One Redis server: logging in, commands and replies in RESP2, and reconnecting.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use peerage_core::limits::VALUE_BYTES_CEILING;
use rustls::ClientConfig;

use super::health::Health;
use crate::tools::host::Host;
use crate::tools::import::remote::connection::Connection;
use crate::tools::import::remote::unexpected;

/// Longest line of a reply, in bytes.
const LINE_BYTES_MAX: usize = 64 * 1024;
/// Most memory for one whole reply, in bytes, and its deepest nesting.
const REPLY_BYTES_MAX: usize = 128 * 1024 * 1024;
const DEPTH_MAX: usize = 16;
/// Attempts to replace a broken connection, and the pause between them.
const RECONNECTS_MAX: u32 = 10;
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);
/// The errors that pass by themselves, and the attempts while a server gives them.
const PASSING_ERRORS: [&str; 6] =
    ["BUSY ", "LOADING ", "TRYAGAIN ", "CLUSTERDOWN ", "MASTERDOWN ", "ERR max number of clients"];
const BUSY_ATTEMPTS_MAX: u32 = 120;

/// What it takes to reach a server and be let in.
#[derive(Clone)]
pub(crate) struct Login {
    pub(crate) host: Host,
    pub(crate) user: Option<Vec<u8>>,
    pub(crate) password: Option<Vec<u8>>,
    pub(crate) tls: Option<Arc<ClientConfig>>,
}

pub(crate) struct Server {
    pub(super) addr: String,
    pub(super) login: Login,
    pub(crate) connection: Connection,
    /// Bytes of replies that were read.
    pub(super) position: u64,
    database: u64,
    /// Names the process, if the user may run INFO.
    run_id: Option<String>,
    pub(super) health: Health,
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
pub(crate) enum Reply {
    Text(Vec<u8>),
    Error(Vec<u8>),
    Integer(i64),
    Array(Vec<Self>),
    Null,
}

/// A reply to INFO.
pub(super) struct Info(pub(super) String);

impl Server {
    fn new(addr: &str, login: &Login, connection: Connection) -> Self {
        Self {
            addr: addr.to_owned(),
            login: login.clone(),
            connection,
            position: 0,
            database: 0,
            run_id: None,
            health: Health::default(),
        }
    }

    /// Connects, and waits for a server that is busy.
    pub(crate) fn open(addr: &str, login: &Login) -> io::Result<Self> {
        repeat(&login.host, addr, 0, |_| Self::connect(addr, login))
    }

    fn connect(addr: &str, login: &Login) -> io::Result<Self> {
        let mut server =
            Self::new(addr, login, Connection::open(&login.host, addr, login.tls.as_ref())?);
        if let Some(password) = &login.password {
            let words = [Some(&b"AUTH"[..]), login.user.as_deref(), Some(password)];
            let mut reply = server.call(&words.into_iter().flatten().collect::<Vec<_>>())?;
            // A server that lacks AUTH quotes the arguments after the first comma.
            if let Reply::Error(error) = &mut reply
                && error.starts_with(b"ERR unknown")
            {
                error.truncate(error.iter().position(|&byte| byte == b',').unwrap_or(error.len()));
            }
            reply.text()?;
        }
        server.run_id = server.info()?.and_then(|info| info.get("run_id").map(String::from));
        Ok(server)
    }

    /// Runs `work`, and again on a new connection if this one breaks or the server is busy.
    pub(super) fn retrying<T>(
        &mut self,
        mut work: impl FnMut(&mut Self) -> io::Result<T>,
    ) -> io::Result<T> {
        let (host, addr) = (self.login.host.clone(), self.addr.clone());
        let result = repeat(&host, &addr, RECONNECTS_MAX, |is_retry| {
            if is_retry {
                self.reconnect()?;
            }
            work(self)
        });
        result.map_err(|error| io::Error::other(format!("{}: {error}", self.addr)))
    }

    pub(super) fn reconnect(&mut self) -> io::Result<()> {
        let new = Self::connect(&self.addr, &self.login)?;
        if new.run_id != self.run_id {
            return Err(io::Error::other("the server has restarted, or another took its place"));
        }
        *self = Self { health: std::mem::take(&mut self.health), ..new };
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

    /// The time by the importing host's clock, in milliseconds since the Unix epoch.
    pub(super) fn unix_ms(&self) -> u64 {
        self.login.host.clock.unix_ms()
    }

    /// The present replication offset.
    pub(super) fn offset(&mut self) -> io::Result<u64> {
        let text = self.call(&[b"INFO", b"replication"])?.text()?;
        let info = Info(String::from_utf8_lossy(&text).into_owned());
        info.get("master_repl_offset").and_then(|it| it.parse().ok()).ok_or_else(not_redis)
    }

    /// Whether the reply to HELLO, which needs no permission, has this field with this value.
    pub(super) fn greets_with(&mut self, name: &str, value: &[u8]) -> io::Result<bool> {
        let fields = self.call(&[b"HELLO", b"2"])?.array().unwrap_or_default();
        Ok(matches!(Reply::field(&fields, name), Some(Reply::Text(text)) if text == value))
    }

    pub(super) fn select(&mut self, database: u64) -> io::Result<()> {
        self.try_select(database)?.text().map(drop)
    }

    /// Returns the reply to SELECT.
    pub(super) fn try_select(&mut self, database: u64) -> io::Result<Reply> {
        if database == self.database {
            return Ok(Reply::Text(Vec::new()));
        }
        let reply = self.call(&[b"SELECT", database.to_string().as_bytes()])?;
        if matches!(reply, Reply::Text(_)) {
            self.database = database;
        }
        Ok(reply)
    }

    pub(crate) fn call(&mut self, words: &[&[u8]]) -> io::Result<Reply> {
        self.send(words)?;
        self.reply()
    }

    pub(crate) fn send(&mut self, words: &[&[u8]]) -> io::Result<()> {
        let mut command = Vec::new();
        put_command(&mut command, words);
        self.connection.send(&command)
    }

    pub(crate) fn reply(&mut self) -> io::Result<Reply> {
        let mut room = REPLY_BYTES_MAX;
        self.nested_reply(0, &mut room)
    }

    fn nested_reply(&mut self, depth: usize, room: &mut usize) -> io::Result<Reply> {
        let reply = match self.head()? {
            Head::Whole(reply) => reply,
            // One more byte shows that a string is too long.
            Head::Bulk(length) => Reply::Text(self.bulk_start(length, VALUE_BYTES_CEILING + 1)?),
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

    /// The next line. An error that passes is returned as one, so that the request is retried.
    pub(super) fn line(&mut self) -> io::Result<Vec<u8>> {
        let line = self.connection.line(LINE_BYTES_MAX)?;
        self.position += line.len() as u64 + 2;
        if let [b'-', error @ ..] = &line[..]
            && PASSING_ERRORS.iter().any(|it| error.starts_with(it.as_bytes()))
        {
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, unexpected(error)));
        }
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
    pub(crate) fn text(self) -> io::Result<Vec<u8>> {
        if let Self::Text(text) = self { Ok(text) } else { Err(self.into_error()) }
    }

    pub(crate) fn array(self) -> io::Result<Vec<Self>> {
        if let Self::Array(items) = self { Ok(items) } else { Err(self.into_error()) }
    }

    /// An array of a fixed length.
    pub(super) fn items<const N: usize>(self) -> io::Result<[Self; N]> {
        self.array()?.try_into().map_err(|_other| not_redis())
    }

    /// An integer that is not negative.
    pub(crate) fn size(&self) -> io::Result<usize> {
        let Self::Integer(number) = self else { return Err(not_redis()) };
        usize::try_from(*number).map_err(|_negative| not_redis())
    }

    /// A value in an array of names and values.
    pub(crate) fn field<'a>(pairs: &'a [Self], name: &str) -> Option<&'a Self> {
        let is_named = |pair: &&[Self]| matches!(&pair[0], Self::Text(it) if it == name.as_bytes());
        pairs.chunks(2).find(is_named)?.get(1)
    }

    fn into_error(self) -> io::Error {
        if let Self::Error(text) = self { unexpected(&text) } else { not_redis() }
    }
}

impl Info {
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }

    /// A number; 0 if the server does not give it.
    pub(super) fn size(&self, name: &str) -> usize {
        self.get(name).and_then(|it| it.parse().ok()).unwrap_or(0)
    }

    pub(super) fn is_replica(&self) -> bool {
        matches!(self.get("role"), Some("slave" | "replica"))
    }

    /// The databases that hold keys, each with their number and the number of those with a TTL.
    pub(super) fn databases(&self) -> impl Iterator<Item = (u64, u64, u64)> {
        self.0.lines().filter_map(|line| {
            let (number, rest) = line.strip_prefix("db")?.split_once(":keys=")?;
            let mut fields = rest.split(',');
            let keys = fields.next()?.parse().ok()?;
            let expiring = fields.find_map(|it| it.strip_prefix("expires=")?.parse().ok());
            Some((number.parse().ok()?, keys, expiring.unwrap_or(0)))
        })
    }
}

/// Repeats an attempt while the server is busy, and so often if the network fails. The attempt is
/// told whether it is a retry.
fn repeat<T>(
    host: &Host,
    addr: &str,
    reconnects_max: u32,
    mut attempt: impl FnMut(bool) -> io::Result<T>,
) -> io::Result<T> {
    let (mut busy, mut broken) = (0, 0);
    loop {
        let error = match attempt(busy + broken > 0) {
            Err(error) if error.kind() != io::ErrorKind::Other => error,
            result => return result,
        };
        let is_busy = error.kind() == io::ErrorKind::ResourceBusy;
        (busy, broken) = (busy + u32::from(is_busy), broken + u32::from(!is_busy));
        if busy > BUSY_ATTEMPTS_MAX || broken > reconnects_max {
            return Err(error);
        } else if is_busy && busy == 1 {
            host.note(&format!("warning: retrying for up to two minutes: {addr}: {error}"));
        }
        host.clock.pause(RECONNECT_PAUSE * u32::from(busy + broken > 1));
    }
}

pub(super) fn parse<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

pub(super) fn not_redis() -> io::Error {
    io::Error::other("the server does not answer as Redis does")
}

pub(super) fn put_command(out: &mut Vec<u8>, words: &[&[u8]]) {
    put_length(out, b'*', words.len());
    for word in words {
        put_length(out, b'$', word.len());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

/// Avoids the cost of `write!`, because every key takes eight of these.
fn put_length(out: &mut Vec<u8>, kind: u8, length: usize) {
    out.push(kind);
    for place in (0..=length.max(1).ilog10()).rev() {
        out.push(b"0123456789"[length / 10_usize.pow(place) % 10]);
    }
    out.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::tests::test_host;

    impl Server {
        /// A server that answers with these bytes, whatever it is sent.
        pub(in crate::tools::import::remote::redis) fn replaying(bytes: Vec<u8>) -> Self {
            Self::new(
                "",
                &Login { host: test_host(), user: None, password: None, tls: None },
                Connection::replaying(bytes),
            )
        }
    }
}
