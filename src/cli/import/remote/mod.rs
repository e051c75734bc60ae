//! The servers that `import --from` copies: their URLs, and a connection to one.

mod kvdb;
mod redis;

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use percent_encoding::percent_decode_str;

use super::source::Source;
use crate::cli::client::parse_addr;
use crate::cli::data::json_lines::Values;
use crate::cli::failure::Failure;
use crate::cli::output::progress::Progress;
use crate::cli::output::text::printable_cut;

/// The timeout for connecting, and for each read and write.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The variable from which `redis-cli` takes a password too.
const PASSWORD_VARIABLE: &str = "REDISCLI_AUTH";

/// A server to copy from.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Url {
    is_redis: bool,
    /// HOST:PORT.
    addr: String,
    user: Option<Vec<u8>>,
    password: Option<Vec<u8>>,
    database: u32,
}

/// A blocking connection.
struct Connection(BufReader<TcpStream>);

impl Url {
    /// Parses `redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]` or `kvdb://HOST[:PORT]`. An error
    /// does not repeat the text, which may hold a password.
    pub(super) fn parse(text: &str) -> Result<Self, Failure> {
        let wrong = || {
            Failure::Usage(String::from(
                "--from takes redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE] or \
                 kvdb://HOST[:PORT]; for TLS, use a tunnel",
            ))
        };
        let (scheme, rest) = text.split_once("://").ok_or_else(wrong)?;
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (host, database) = rest.split_once('/').unwrap_or((rest, ""));
        let is_redis = scheme.eq_ignore_ascii_case("redis");
        let is_kvdb =
            scheme.eq_ignore_ascii_case("kvdb") && login.is_empty() && database.is_empty();
        if !is_redis && !is_kvdb {
            return Err(wrong());
        }
        let (user, password) = login.split_once(':').unwrap_or(("", login));
        let decoded = |part: &str| (!part.is_empty()).then(|| percent_decode_str(part).collect());
        let database = if database.is_empty() { Some(0) } else { database.parse().ok() };
        Ok(Self {
            is_redis,
            addr: parse_addr(host).ok().ok_or_else(wrong)?,
            user: decoded(user),
            password: decoded(password),
            database: database.ok_or_else(wrong)?,
        })
    }

    /// Connects. `progress` is the clock by which TTLs run down.
    pub(super) fn open<'a>(
        mut self,
        values: Values,
        progress: &'a Progress,
    ) -> Result<Box<dyn Source + 'a>, Failure> {
        if self.is_redis && values == Values::Json {
            let text = "--json-values does not apply to Redis, whose values are bytes";
            return Err(Failure::Usage(String::from(text)));
        }
        let from_variable = std::env::var(PASSWORD_VARIABLE).ok().filter(|it| !it.is_empty());
        self.password = self.password.or(from_variable.map(String::into_bytes));
        let open = || -> io::Result<Box<dyn Source + 'a>> {
            let connection = Connection::open(&self.addr)?;
            Ok(if self.is_redis {
                Box::new(redis::Redis::new(connection, &self, progress)?)
            } else {
                Box::new(kvdb::Kvdb::new(connection, values)?)
            })
        };
        open().map_err(|error| {
            Failure::Failed(format!("cannot read from {}: {error}. Nothing was stored.", self.addr))
        })
    }
}

impl Connection {
    fn open(addr: &str) -> io::Result<Self> {
        let mut last = io::Error::other("the name has no address");
        for addr in addr.to_socket_addrs()? {
            match TcpStream::connect_timeout(&addr, TIMEOUT) {
                Ok(stream) => {
                    stream.set_read_timeout(Some(TIMEOUT))?;
                    stream.set_write_timeout(Some(TIMEOUT))?;
                    stream.set_nodelay(true)?;
                    return Ok(Self(BufReader::new(stream)));
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.get_mut().write_all(bytes)
    }

    /// The next line, without its ending.
    fn line(&mut self, bytes_max: usize) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        let read = self.0.by_ref().take(bytes_max as u64).read_until(b'\n', &mut line);
        read.map_err(|error| {
            let is_timeout = error.kind() == io::ErrorKind::WouldBlock;
            if is_timeout { io::Error::other("the server does not answer") } else { error }
        })?;
        if line.len() == bytes_max {
            return Err(io::Error::other(format!("a reply is longer than {bytes_max} bytes")));
        } else if line.pop() != Some(b'\n') {
            return Err(io::Error::other("the server closed the connection"));
        }
        line.pop_if(|last| *last == b'\r');
        Ok(line)
    }
}

fn unexpected(reply: &[u8]) -> io::Error {
    io::Error::other(format!("the server answered: {}", printable_cut(reply, 200)))
}

/// The reason why a key cannot be copied, with its name.
fn about(key: &[u8], why: &str) -> String {
    format!("{}: {why}", printable_cut(key, 60))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_the_server_the_login_and_the_database() {
        let url = Url::parse("redis://ada:p%40ss@[::1]:7000/3").unwrap();
        assert_eq!((url.addr.as_str(), url.database), ("[::1]:7000", 3));
        assert_eq!((url.user.unwrap(), url.password.unwrap()), (b"ada".into(), b"p@ss".into()));
        let url = Url::parse("kvdb://localhost/").unwrap();
        assert_eq!((url.is_redis, url.addr.as_str()), (false, "localhost:6379"));
        for wrong in ["localhost:1", "rediss://h", "redis://", "redis://:secret@h/x", "kvdb://h/1"]
        {
            let failure = Url::parse(wrong).unwrap_err();
            assert!(failure.code() == 2 && !failure.to_string().contains("secret"), "{wrong}");
        }
    }
}
