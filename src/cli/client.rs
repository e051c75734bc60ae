//! The flags for connections and consistency levels, and the clients that they describe.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use peerage_client as client;
use peerage_client::Call;
use peerage_core::api;

use super::credentials::token;
use super::failure::Failure;
use super::host::{self, CredentialFile, SessionFile, Sockets};
use super::output::Format;
use super::settings::{home, units};
pub(crate) use crate::tools::client::Client;
use crate::tools::client::{ReadLevel, WriteLevel, parse_addr};

/// Connection and output flags.
#[derive(Args, Clone, Debug)]
pub(crate) struct ClientFlags {
    /// Node to connect to; several (repeated or comma-separated) are tried in order
    #[arg(long, value_name = "HOST:PORT", env = "PEERAGE_ADDR", value_delimiter = ',')]
    #[arg(default_value = "127.0.0.1:6379", hide_env_values = true, value_parser = parse_addr)]
    pub(crate) addr: Vec<String>,
    /// Request timeout, 1ms to 60s [default: 1s for reads, 2s for writes]
    #[arg(long, value_name = "MS", env = "PEERAGE_TIMEOUT_MS", hide_env_values = true)]
    #[arg(value_parser = units::timeout_ms)]
    pub(crate) timeout_ms: Option<u32>,
    /// File with the authentication token; if omitted, `PEERAGE_TOKEN` is used
    #[arg(long, value_name = "FILE", env = "PEERAGE_TOKEN_FILE", hide_env_values = true)]
    #[arg(value_parser = home::parser())]
    pub(crate) token_file: Option<PathBuf>,
    /// Connect with TLS, and trust the CAs in this PEM file
    #[arg(long, value_name = "FILE", env = "PEERAGE_TLS_CA_FILE", hide_env_values = true)]
    #[arg(value_parser = home::parser())]
    pub(crate) tls_ca_file: Option<PathBuf>,
    /// File that carries a session across commands, so that no read returns older data than before,
    /// on any node; created if missing
    #[arg(long, value_name = "FILE", env = "PEERAGE_SESSION_FILE", hide_env_values = true)]
    #[arg(value_parser = home::parser())]
    pub(crate) session_file: Option<PathBuf>,
    /// Bucket to use [default: default]
    #[arg(long, value_name = "NAME", env = "PEERAGE_BUCKET", hide_env_values = true)]
    pub(crate) bucket: Option<String>,
    /// Output format [default: table on a terminal, jsonl elsewhere]
    #[arg(long, short, value_name = "FORMAT", env = "PEERAGE_OUTPUT", hide_env_values = true)]
    pub(crate) output: Option<Format>,
}

/// Consistency flags of a read.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReadFlags {
    /// Read consistency level [default: the bucket's level]
    #[arg(long, value_name = "LEVEL", env = "PEERAGE_LEVEL", hide_env_values = true)]
    level: Option<Level>,
    /// Number of replicas that must answer (R), overriding the level
    #[arg(short, value_name = "N")]
    r: Option<u8>,
}

/// Consistency flags of a write.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct WriteFlags {
    /// Write consistency level [default: the bucket's level]
    #[arg(long, value_name = "LEVEL", env = "PEERAGE_LEVEL", hide_env_values = true)]
    level: Option<Level>,
    /// Number of replicas that must store the write durably (W), overriding the level
    #[arg(short, value_name = "N")]
    w: Option<u8>,
}

/// Values of `--level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Level {
    /// One replica
    One,
    /// Sloppy quorum: a majority, where other nodes may stand in for unreachable replicas
    Sloppy,
    /// A majority of the replicas
    Quorum,
    /// A majority, and the answers of one Redis server; buckets start with this level
    Strict,
    /// Every replica
    All,
    /// A majority of the replicas in the node's own site
    Local,
    /// A majority of the replicas in every site
    Each,
    /// Like sloppy, but without a majority it uses the replicas that can be reached
    Available,
}

impl ClientFlags {
    /// The client that these flags describe.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        self.sockets().map(Sockets::into_client)
    }

    /// The connection below that client.
    pub(crate) fn sockets(&self) -> Result<Sockets, Failure> {
        let mut client = Sockets::new(&self.addr, self.timeout_ms)?;
        if let Some(file) = &self.token_file {
            let apply = |file: &Path, library| with_token(Some(file), library);
            client.credentials.push(CredentialFile::new(file, apply));
        }
        client.library = with_token(self.token_file.as_deref(), client.library)?;
        if let Some(file) = &self.tls_ca_file {
            client.credentials.push(CredentialFile::new(file, with_ca_file));
            client.library = with_ca_file(file, client.library)?;
        }
        if let Some(bucket) = &self.bucket {
            client.library = client.library.with_bucket(bucket);
        }
        if let Some(file) = &self.session_file {
            let file = SessionFile::open(host::system(), file)?;
            client.library = client.library.with_session(file.session());
            client.session_file = Some(file);
        }
        Ok(client)
    }

    /// Like `client`, but with `timeout_ms` as the default timeout.
    pub(crate) fn client_with_timeout(&self, timeout_ms: u32) -> Result<Client, Failure> {
        let timeout_ms = self.timeout_ms.or(Some(timeout_ms));
        Self { timeout_ms, ..self.clone() }.client()
    }

    /// These flags without the bucket, for commands that do not access keys.
    pub(crate) fn outside_buckets(&self) -> Self {
        Self { bucket: None, ..self.clone() }
    }

    /// These flags with another bucket.
    pub(crate) fn in_bucket(&self, name: &str) -> Self {
        Self { bucket: Some(name.to_owned()), ..self.clone() }
    }

    /// The requested output format, or the default for stdout.
    pub(crate) fn format(&self) -> Format {
        self.output.unwrap_or_else(Format::default_for_stdout)
    }
}

impl Level {
    pub(crate) fn on_the_wire(self) -> api::Consistency {
        match self {
            Self::One => api::Consistency::One,
            Self::Sloppy => api::Consistency::Sloppy,
            Self::Quorum => api::Consistency::Quorum,
            Self::Strict => api::Consistency::Strict,
            Self::All => api::Consistency::All,
            Self::Local => api::Consistency::Local,
            Self::Each => api::Consistency::Each,
            Self::Available => api::Consistency::Available,
        }
    }
}

impl ReadFlags {
    pub(crate) fn level(&self) -> ReadLevel {
        ReadLevel { level: self.level.map(Level::on_the_wire), r: self.r }
    }

    /// `call` with the level, if one was given.
    pub(crate) fn apply(&self, call: Call) -> Call {
        self.level().apply(call)
    }
}

impl WriteFlags {
    pub(crate) fn level(&self) -> WriteLevel {
        WriteLevel { level: self.level.map(Level::on_the_wire), w: self.w }
    }

    /// `call` with the level, if one was given.
    pub(crate) fn apply(&self, call: Call) -> Call {
        self.level().apply(call)
    }
}

fn with_token(file: Option<&Path>, library: client::Client) -> Result<client::Client, Failure> {
    Ok(token::to_show(file)?.into_iter().fold(library, client::Client::with_token))
}

fn with_ca_file(file: &Path, library: client::Client) -> Result<client::Client, Failure> {
    let tls = client::Tls::from_ca_file(file)
        .map_err(|error| Failure::Usage(format!("cannot use {}: {error}", file.display())))?;
    Ok(library.with_tls(tls))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::thread::{self, JoinHandle};

    use super::*;

    /// A mock node that reads one line from each of `replies.len()` connections and sends the
    /// reply, or closes the connection on `None`. The thread returns the requests.
    fn node(replies: &'static [Option<&'static str>]) -> (String, JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let asked = thread::spawn(move || {
            let mut asked = Vec::new();
            for reply in replies {
                let (mut stream, _) = listener.accept().unwrap();
                let mut line = String::new();
                BufReader::new(stream.try_clone().unwrap()).read_line(&mut line).unwrap();
                asked.push(line);
                if let Some(reply) = reply {
                    writeln!(stream, "{reply}").unwrap();
                }
            }
            asked
        });
        (addr, asked)
    }

    fn client(addrs: &[String], timeout_ms: Option<u32>) -> Client {
        Sockets::new(addrs, timeout_ms).unwrap().into_client()
    }

    /// An address on which nothing can listen.
    fn unreachable_addr() -> String {
        String::from("127.0.0.1:0")
    }

    #[test]
    fn the_next_node_is_asked_when_one_cannot_be_reached() {
        let (addr, asked) = node(&[Some(r#"{"ok":true,"pong":true}"#)]);
        let mut client = client(&[unreachable_addr(), addr], Some(500));
        let answer = client.call(&Call::write("PING")).unwrap();
        assert!(answer.claim("pong"));
        assert_eq!(asked.join().unwrap(), ["{\"cmd\":\"PING\",\"timeout_ms\":500}\n"]);
    }

    #[test]
    fn a_write_whose_reply_was_lost_is_not_resent() {
        let (addr, asked) = node(&[None]);
        let mut client = client(&[addr, unreachable_addr()], None);
        let failure = client.call(&Call::write("SET")).unwrap_err();
        assert_eq!(failure.code(), 3, "{failure}");
        assert_eq!(asked.join().unwrap().len(), 1);
    }

    #[test]
    fn a_read_whose_reply_was_lost_is_retried_on_another_node() {
        let (first, _) = node(&[None]);
        let (second, _) = node(&[Some(r#"{"ok":true,"value":"v"}"#)]);
        let mut client = client(&[first, second], None);
        let answer = client.call(&Call::read("GET")).unwrap();
        assert_eq!(answer.bytes("value").unwrap().unwrap(), b"v");
    }

    #[test]
    fn a_refused_write_is_retried_elsewhere_and_an_invalid_one_is_not() {
        let (first, _) = node(&[Some(
            r#"{"ok":false,"error":"stopping","code":"shutting_down","outcome":"refused"}"#,
        )]);
        let (second, _) = node(&[Some(
            r#"{"ok":false,"error":"the key is long","code":"key_too_large","outcome":"refused"}"#,
        )]);
        let mut client = client(&[first, second.clone(), unreachable_addr()], None);
        let failure = client.call(&Call::write("SET")).unwrap_err();
        assert_eq!(failure.code(), 1);
        let expected = format!("{second}: the key is long. Nothing was applied.");
        assert_eq!(failure.to_string(), expected);
    }

    #[test]
    fn an_address_has_a_host_and_may_have_a_port() {
        assert!(parse_addr("redis://localhost:7000").unwrap_err().contains("instead of a URL"));
        assert_eq!(parse_addr("localhost").unwrap(), "localhost:6379");
        assert_eq!(parse_addr("[::1]:7000").unwrap(), "[::1]:7000");
        for wrong in ["", ":7000", "localhost:", "localhost:70000"] {
            assert!(parse_addr(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn an_unknown_outcome_has_its_own_exit_code() {
        let (addr, _) = node(&[Some(
            r#"{"ok":false,"error":"not known","code":"outcome_unknown","outcome":"unknown"}"#,
        )]);
        let failure = client(&[addr], None).call(&Call::write("SET")).unwrap_err();
        assert_eq!(failure.code(), 3);
    }

    #[test]
    fn without_any_node_the_user_is_told_how_to_start_one() {
        let mut client = client(&[unreachable_addr()], None);
        let failure = client.call(&Call::write("SET")).unwrap_err();
        assert_eq!(failure.code(), 1);
        let text = failure.to_string();
        assert!(text.contains("Nothing was applied.\n  Start a node"), "{text}");
    }
}
