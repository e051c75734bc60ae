//! The CLI's client: connection and consistency-level flags, and a blocking wrapper around the
//! library client that maps its errors to messages and exit codes.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use clap::{Args, ValueEnum};
use peerage_client as client;
use peerage_client::{Answer, Call, ChangesExt, ClientExt, Error, Kind, Reason, Refused};
use peerage_core::api;
use peerage_core::config::Config;
use tokio::io::DuplexStream;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use super::failure::Failure;
use super::output::Format;
use super::serve;
use super::settings::{home, text_file, units};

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
pub(crate) struct ReadLevel {
    /// Read consistency level [default: the bucket's level]
    #[arg(long, value_name = "LEVEL", env = "PEERAGE_LEVEL", hide_env_values = true)]
    level: Option<Level>,
    /// Number of replicas that must answer (R), overriding the level
    #[arg(short, value_name = "N")]
    r: Option<u8>,
}

/// Consistency flags of a write.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct WriteLevel {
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
    /// A majority; a read replies only once its result is durable on a majority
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

/// A blocking client.
#[derive(Debug)]
pub(crate) struct Client {
    runtime: Runtime,
    library: client::Client,
    /// File that persists the session token.
    session_file: Option<PathBuf>,
    /// Whether a reply that comes from no majority is a failure, and not just worth a warning.
    pub(crate) needs_majority: bool,
    has_warned: bool,
}

/// Parses HOST:PORT, HOST with the default port, or PORT on this host.
pub(crate) fn parse_addr(text: &str) -> Result<String, String> {
    let port = Config::default().port;
    // The resolver would read such a number as an address in 0.0.0.0/8, where no host is.
    if let Ok(number @ 1..0x0100_0000) = text.parse::<u32>() {
        return parse_addr(&format!("127.0.0.1:{number}"));
    }
    match text.rsplit_once(':') {
        None if !text.is_empty() => Ok(format!("{text}:{port}")),
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(text.into()),
        None | Some(_) => {
            Err(format!("expected HOST:PORT, such as 127.0.0.1:{port} or [::1]:{port}"))
        }
    }
}

impl ClientFlags {
    /// The client that these flags describe.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        let token = super::admin::token::to_show(self.token_file.as_deref())?;
        let mut client = Client::new(&self.addr, self.timeout_ms)?;
        if let Some(file) = &self.tls_ca_file {
            let tls = client::Tls::from_ca_file(file).map_err(|error| {
                Failure::Usage(format!("cannot use {}: {error}", file.display()))
            })?;
            client.library = client.library.with_tls(tls);
        }
        if let Some(bucket) = &self.bucket {
            client.library = client.library.with_bucket(bucket);
        }
        if let Some(file) = &self.session_file {
            let session = match text_file::read(file, text_file::STATE_BYTES_MAX) {
                Ok(session) => session,
                Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
                Err(error) => return Err(Failure::Usage(format!("{}: {error}", file.display()))),
            };
            client.library = client.library.with_session(session.trim());
            client.session_file = Some(file.clone());
        }
        Ok(match token {
            Some(token) => Client { library: client.library.with_token(token), ..client },
            None => client,
        })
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

impl ReadLevel {
    /// These flags, with `default` as the level unless one was given.
    pub(crate) fn or(&self, default: Level) -> Self {
        Self { level: self.level.or(Some(default)), r: self.r }
    }

    /// Whether a read is sure to ask a majority of all replicas.
    pub(crate) fn reads_majority(&self) -> bool {
        self.r.is_none()
            && matches!(self.level, Some(Level::Quorum | Level::Strict | Level::Each | Level::All))
    }

    /// Whether a read is sure to find every write that a site has acknowledged at `local`.
    pub(crate) fn meets_every_site(&self) -> bool {
        self.r.is_none() && matches!(self.level, Some(Level::Each | Level::All))
    }

    /// `call` with the level, if one was given.
    pub(crate) fn apply(&self, call: Call) -> Call {
        with_level(call, self.level, self.r)
    }
}

impl WriteLevel {
    /// These flags, with `default` as the level unless one was given.
    pub(crate) fn or(&self, default: Level) -> Self {
        Self { level: self.level.or(Some(default)), w: self.w }
    }

    /// The level of a read that precedes these writes: `local` if they stay in the site, and
    /// `quorum` if they need not reach every site.
    pub(crate) fn to_read_first(&self, otherwise: Level) -> ReadLevel {
        let level = match self.level {
            Some(Level::Local) => Level::Local,
            Some(Level::One | Level::Available | Level::Sloppy | Level::Quorum | Level::Strict) => {
                Level::Quorum
            }
            Some(Level::Each | Level::All) | None => otherwise,
        };
        ReadLevel { level: Some(level), r: None }
    }

    /// `call` with the level, if one was given.
    pub(crate) fn apply(&self, call: Call) -> Call {
        with_level(call, self.level, self.w)
    }
}

fn with_level(call: Call, level: Option<Level>, replicas: Option<u8>) -> Call {
    let call = match level {
        Some(level) => call.consistency(level.on_the_wire()),
        None => call,
    };
    match replicas {
        Some(number) => call.replicas(number),
        None => call,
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

impl Client {
    /// A client of these nodes (HOST:PORT), of which there is at least one.
    pub(crate) fn new(addrs: &[String], timeout_ms: Option<u32>) -> Result<Self, Failure> {
        let client = client::Client::new(addrs);
        let client = match timeout_ms {
            Some(ms) => client.with_timeout(Duration::from_millis(u64::from(ms))),
            None => client,
        };
        Self::wrap(client)
    }

    /// Makes a client of the library a blocking one.
    pub(crate) fn wrap(library: client::Client) -> Result<Self, Failure> {
        Ok(Self {
            runtime: serve::runtime()?,
            library,
            session_file: None,
            needs_majority: false,
            has_warned: false,
        })
    }

    /// A client of the node in which it runs.
    pub(crate) fn in_process(
        node: mpsc::Sender<DuplexStream>,
        timeout_ms: u32,
    ) -> Result<Self, Failure> {
        let mut client = Self::new(&[String::from("this node")], Some(timeout_ms))?;
        client.library.connect_in_process(node);
        Ok(client)
    }

    /// Another client with the same settings, starting at the node with index `place` (modulo the
    /// node count). Its session is saved only through [`Client::join`].
    pub(crate) fn fork(&self, place: usize) -> Result<Self, Failure> {
        let library = self.library.clone().starting_at(place);
        Ok(Self { runtime: serve::runtime()?, library, session_file: None, ..*self })
    }

    /// The session token, if the client uses a session.
    pub(crate) fn session(&self) -> Option<&str> {
        self.library.session()
    }

    /// Merges and saves the sessions of clients created by [`Client::apart`].
    pub(crate) fn join(&mut self, seen: Vec<String>) -> Result<(), Failure> {
        self.library.join_sessions(seen.into_iter());
        self.keep_session()
    }

    /// Sends `call`, with failover to the next node. A missing key is a successful reply; see
    /// [`Answer::is_not_found`].
    pub(crate) fn call(&mut self, call: &Call) -> Result<Answer, Failure> {
        let answer = self.runtime.block_on(self.library.call(call));
        if let Ok(answer) = &answer {
            self.keep_session()?;
            if answer.is_degraded() {
                self.on_degraded()?;
            }
        }
        answer.map_err(|error| match (&error, call.id()) {
            (Error::Unknown(unknown), Some(id)) => Failure::Unknown(format!(
                "{unknown}.\n  The same command with --request-id {id} is safe to run for ten \
                 minutes."
            )),
            (Error::Unknown(_) | Error::Refused(_), _) => failure(&error, call.kind()),
        })
    }

    fn on_degraded(&mut self) -> Result<(), Failure> {
        if self.needs_majority {
            return Err(Failure::Failed(String::from(
                "no majority of the replicas answered, so acknowledged writes may be missing. \
                 Wait for them, or take what can be reached with --level available.",
            )));
        }
        if !std::mem::replace(&mut self.has_warned, true) {
            eprintln!("warning: served without a majority of the replicas");
        }
        Ok(())
    }

    /// Sends a read. The inner error says that no node answered, which may change; the outer one
    /// that a node refused it for good.
    pub(crate) fn try_read(&mut self, call: &Call) -> Result<Result<Answer, Failure>, Failure> {
        match self.runtime.block_on(self.library.call(call)) {
            Err(error) if matches!(&error, Error::Refused(refused) if refused.is_final) => {
                Err(failure(&error, call.kind()))
            }
            answer => Ok(answer.map_err(|error| failure(&error, call.kind()))),
        }
    }

    /// A consumer of the change feed, with the settings of this client.
    pub(crate) fn changes(&self) -> client::Changes {
        self.library.changes()
    }

    /// The next batch of a feed, and its reply. The errors are those of [`Client::try_read`].
    pub(crate) fn next_changes(
        &self,
        feed: &mut client::Changes,
    ) -> Result<Result<(client::ChangeBatch, Answer), Failure>, Failure> {
        match self.runtime.block_on(feed.next_with_answer()) {
            Err(error) if !client::is_temporary(&error) => Err(failure(&error, Kind::Read)),
            result => Ok(result.map_err(|error| failure(&error, Kind::Read))),
        }
    }

    /// Saves the session token for the next command.
    fn keep_session(&self) -> Result<(), Failure> {
        let (Some(file), Some(session)) = (&self.session_file, self.library.session()) else {
            return Ok(());
        };
        fs::write(file, session).map_err(|error| {
            let file = file.display();
            Failure::Failed(format!(
                "the request succeeded, but the session could not be saved to {file}: {error}"
            ))
        })
    }

    /// Waits before a retry.
    pub(crate) fn pause(&self, time: Duration) {
        serve::pause(&self.runtime, time);
    }

    /// Pipelines the calls over one connection and returns their outcomes.
    pub(crate) fn pipeline(&mut self, calls: &[Call]) -> Vec<Result<Answer, Error>> {
        // No tool relies on the order between keys, which would take a commit for each call.
        let calls: Vec<_> = calls.iter().map(|it| it.clone().json("unordered", "true")).collect();
        self.runtime.block_on(self.library.pipeline(&calls))
    }
}

fn failure(error: &Error, kind: Kind) -> Failure {
    match error {
        Error::Unknown(unknown) => Failure::Unknown(format!("{unknown}.")),
        Error::Refused(refused) if refused.is_final => {
            let reasons = &refused.reasons;
            let text = reasons.last().map(with_next_step).unwrap_or_default();
            Failure::Failed(format!("{text}.{}", applied(kind, &text)))
        }
        Error::Refused(refused) => Failure::Failed(all_nodes_refused(refused, kind)),
    }
}

fn with_next_step(reason: &Reason) -> String {
    let next_step = reason.code.as_deref().map_or("", next_step);
    format!("{reason}{next_step}")
}

/// CLI-specific advice for an error code whose message gives none.
fn next_step(code: &str) -> &'static str {
    match code {
        "bad_session" => " (delete the file given by --session-file)",
        "timed_out" => "; retry, or raise --timeout-ms",
        "no_cluster" => "; `peerage status` shows what it is waiting for",
        "bad_level" => "; use a number from 1 to the replication factor, or --level all",
        "not_authenticated" => " (set PEERAGE_TOKEN or use --token-file)",
        "tls_required" => " (set PEERAGE_TLS_CA_FILE or use --tls-ca-file)",
        "wrong_token" => "; check PEERAGE_TOKEN or --token-file",
        "damaged" => "; `peerage explain KEY` shows what each replica holds",
        _ => "",
    }
}

/// The "nothing was applied" suffix, unless the call is a read or the message already says so.
fn applied(kind: Kind, said: &str) -> &'static str {
    let is_said = ["nothing was applied", "nothing was changed"].iter().any(|it| said.contains(it));
    match kind {
        Kind::Write if !is_said => " Nothing was applied.",
        Kind::Write | Kind::Read => "",
    }
}

fn all_nodes_refused(refused: &Refused, kind: Kind) -> String {
    let reasons: Vec<String> = refused.reasons.iter().map(with_next_step).collect();
    let text = reasons.join("\n  ");
    let applied = applied(kind, &text);
    let refused_to_connect = reasons.iter().all(|reason| reason.contains("efused (os error"));
    let next = if refused_to_connect {
        "Start a node with `peerage serve` or `peerage dev`, or select another with --addr."
    } else {
        "Use --addr to try other nodes."
    };
    let head = if reasons.len() > 1 { "the request failed on every node:\n  " } else { "" };
    format!("{head}{text}.{applied}\n  {next}")
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::thread::{self, JoinHandle};

    use super::*;

    #[test]
    fn the_read_before_a_write_needs_no_site_that_the_write_does_without() {
        for (level, read) in [
            (None, Level::Each),
            (Some(Level::Quorum), Level::Quorum),
            (Some(Level::Local), Level::Local),
        ] {
            assert_eq!(WriteLevel { level, w: None }.to_read_first(Level::Each).level, Some(read));
        }
    }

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
        Client::new(addrs, timeout_ms).unwrap()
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
