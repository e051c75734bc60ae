//! The servers that `import --from` copies, and their URLs.

mod connection;
mod kvdb;
mod redis;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use percent_encoding::percent_decode_str;
use rustls::ClientConfig;

use super::check::{Counts, Target};
use super::databases::Databases;
use super::sink::Sink;
use crate::tools::failure::Failure;
use crate::tools::host::Host;
use crate::tools::json_lines::Values;
use crate::tools::text::printable_cut;
use connection::Connection;
use redis::Redis;
pub(crate) use redis::{CutOver, Login, Reply, Server};

/// The usual port of both kinds of server.
const PORT: u16 = 6379;

/// A server to copy from.
pub(super) trait Remote {
    /// Copies every key, and counts those that the server has at the end. `target` reads the copy.
    fn copy(&mut self, target: &mut Target, sink: &mut Sink<'_, '_>) -> io::Result<Counts>;

    /// The buckets that its keys may go into.
    fn buckets(&self, sink: &Sink<'_, '_>) -> BTreeSet<String>;

    /// Reads every key once.
    fn read_all(&mut self, sink: &mut Sink<'_, '_>) -> io::Result<()>;
}

/// The address of such a server.
#[derive(PartialEq, Eq)]
pub(crate) struct Url {
    pub(crate) is_redis: bool,
    pub(crate) has_tls: bool,
    /// HOST:PORT.
    addr: String,
    user: Option<Vec<u8>>,
    pub(crate) password: Option<Vec<u8>>,
    pub(crate) database: Option<u64>,
}

/// Leaves out the password.
impl std::fmt::Debug for Url {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Url").field("addr", &self.addr).finish_non_exhaustive()
    }
}

impl Url {
    /// Parses `redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]` or `kvdb://HOST[:PORT]`. An
    /// error does not repeat the text, which may hold a password.
    pub(crate) fn parse(text: &str) -> Result<Self, Failure> {
        let wrong = || {
            Failure::Usage(String::from(
                "--from takes redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], the same with \
                 rediss:// for TLS, or kvdb://HOST[:PORT]. In a password, write /, ? and # as \
                 %2F, %3F and %23",
            ))
        };
        let url = url::Url::parse(text).ok().ok_or_else(wrong)?;
        let decoded = |part: &str| (!part.is_empty()).then(|| percent_decode_str(part).collect());
        // As in redis-cli, a login without a colon is a password.
        let (user, password) =
            url.password().map_or(("", url.username()), |it| (url.username(), it));
        let database = url.path().strip_prefix('/').filter(|number| !number.is_empty());
        let is_redis = matches!(url.scheme(), "redis" | "rediss");
        let is_kvdb = url.scheme() == "kvdb" && password.is_empty() && database.is_none();
        if !is_redis && !is_kvdb || url.query().or(url.fragment()).is_some() {
            return Err(wrong());
        }
        let port = url.port().unwrap_or(PORT);
        Ok(Self {
            is_redis,
            has_tls: url.scheme() == "rediss",
            addr: format!("{}:{port}", url.host_str().ok_or_else(wrong)?),
            user: decoded(user),
            password: decoded(password),
            database: database.map(str::parse).transpose().ok().ok_or_else(wrong)?,
        })
    }

    pub(super) fn open_redis(
        &self,
        host: &Host,
        tls: Option<Arc<ClientConfig>>,
        databases: Databases,
        may_evict: bool,
    ) -> Result<Redis, Failure> {
        let login = Login {
            host: host.clone(),
            user: self.user.clone(),
            password: self.password.clone(),
            tls,
        };
        Redis::open(&self.addr, &login, databases, may_evict)
            .map_err(|error| self.cannot_read(&error))
    }

    pub(super) fn open_kvdb(
        &self,
        host: &Host,
        values: Values,
    ) -> Result<Box<dyn Remote>, Failure> {
        let kvdb =
            Connection::open(host, &self.addr, None).and_then(|it| kvdb::Kvdb::new(it, values));
        Ok(Box::new(kvdb.map_err(|error| self.cannot_read(&error))?))
    }

    fn cannot_read(&self, error: &io::Error) -> Failure {
        // A server that refuses a client closes the connection just after the handshake.
        let kinds =
            [io::ErrorKind::InvalidData, io::ErrorKind::ConnectionReset, io::ErrorKind::BrokenPipe];
        let hint = if self.has_tls && kinds.contains(&error.kind()) {
            "; if it wants a client certificate, use --from-cert-file and --from-key-file"
        } else if error.kind() == io::ErrorKind::ConnectionReset && self.is_redis && !self.has_tls {
            "; if it expects TLS, use rediss://"
        } else {
            ""
        };
        Failure::Failed(format!(
            "cannot read from {}: {error}{hint}. Nothing was stored.",
            self.addr
        ))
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
        assert_eq!((url.addr.as_str(), url.database), ("[::1]:7000", Some(3)));
        assert_eq!((url.user.unwrap(), url.password.unwrap()), (b"ada".into(), b"p@ss".into()));
        let url = Url::parse("kvdb://localhost/").unwrap();
        assert_eq!((url.is_redis, url.addr.as_str()), (false, "localhost:6379"));
        let url = Url::parse("REDISS://p@ss@[::1]").unwrap();
        assert_eq!((url.has_tls, url.addr.as_str()), (true, "[::1]:6379"));
        assert_eq!((url.user, url.password.unwrap()), (None, b"p@ss".into()));
        let wrong = "localhost:1 https://h redis:// redis://:secret@h/x kvdb://h/1 \
                     redis://:a/secret@h redis://ada:1#secret@h redis://secret/1@h";
        for wrong in wrong.split(' ') {
            let failure = Url::parse(wrong).unwrap_err();
            assert!(
                matches!(failure, Failure::Usage(_)) && !failure.to_string().contains("secret"),
                "{wrong}"
            );
        }
    }
}
