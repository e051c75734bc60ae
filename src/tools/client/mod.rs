//! A blocking client of the cluster, which turns errors into messages with advice.

mod choice;
mod level;
pub(crate) mod retry;

use std::fmt::Debug;
use std::time::Duration;

use peerage_client::{Answer, Call, Error, Kind, Reason, Refused};
use peerage_core::api::Subcode;
use peerage_core::config::Config;

use super::failure::Failure;
use super::host::Host;
pub(crate) use level::{ReadLevel, WriteLevel};

/// The nodes of a cluster, and the host from which they are reached.
#[derive(Debug)]
pub(crate) struct Client {
    nodes: Box<dyn Nodes>,
    pub(crate) host: Host,
    /// Whether a reply that comes from no majority is a failure, and not just worth a warning.
    pub(crate) needs_majority: bool,
    has_warned: bool,
    /// Whether the user is told of the next long wait. That happens once.
    pub(crate) explains_wait: bool,
}

/// Carries newline-JSON requests to the nodes of a cluster.
pub(crate) trait Nodes: Debug + Send {
    /// Sends one request, with failover to the next node where that is safe.
    fn call(&mut self, call: &Call) -> Result<Answer, Error>;

    /// Sends requests over one connection, and returns an outcome for each.
    fn pipeline(&mut self, calls: &[Call]) -> Vec<Result<Answer, Error>>;

    /// The number of addresses.
    fn count(&self) -> usize;

    /// Goes on with the node after the one at this address, or else after the present one.
    fn leave(&mut self, node: Option<&str>);

    /// Another connection, which starts at the node with index `place` (modulo the node count) and
    /// does not save its session. `timeout_ms` applies unless this connection has a timeout.
    fn fork(&self, place: usize, timeout_ms: Option<u32>) -> Result<Box<dyn Nodes>, Failure>;

    /// The session token, if a session is used.
    fn session(&self) -> Option<&str>;

    /// Merges other tokens into the session, and saves it for the next command.
    fn keep_session(&mut self, others: Vec<String>) -> Result<(), Failure>;
}

impl Client {
    pub(crate) fn new(nodes: Box<dyn Nodes>, host: Host) -> Self {
        Self { nodes, host, needs_majority: false, has_warned: false, explains_wait: true }
    }

    /// Another client with the same settings, starting at the node with index `place` (modulo the
    /// node count). Its session is saved only through [`Client::join`].
    pub(crate) fn fork(&self, place: usize) -> Result<Self, Failure> {
        Ok(Self { nodes: self.nodes.fork(place, None)?, host: self.host.clone(), ..*self })
    }

    /// Another client, with `timeout_ms` as the default timeout.
    pub(crate) fn fork_with_timeout(&self, timeout_ms: u32) -> Result<Self, Failure> {
        Ok(Self::new(self.nodes.fork(0, Some(timeout_ms))?, self.host.clone()))
    }

    /// The session token, if the client uses a session.
    pub(crate) fn session(&self) -> Option<&str> {
        self.nodes.session()
    }

    /// Merges and saves the sessions of clients created by [`Client::fork`].
    pub(crate) fn join(&mut self, seen: Vec<String>) -> Result<(), Failure> {
        self.nodes.keep_session(seen)
    }

    /// Sends `call`, with failover to the next node. A missing key is a successful reply; see
    /// [`Answer::is_not_found`].
    pub(crate) fn call(&mut self, call: &Call) -> Result<Answer, Failure> {
        let answer = self.nodes.call(call);
        self.conclude(call, answer)
    }

    fn conclude(&mut self, call: &Call, answer: Result<Answer, Error>) -> Result<Answer, Failure> {
        if let Ok(answer) = &answer {
            self.nodes.keep_session(Vec::new())?;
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
            self.host.note("warning: served without a majority of the replicas");
        }
        Ok(())
    }

    /// Sends a read. The inner error says that no node answered, which may change; the outer one
    /// that a node refused it for good.
    pub(crate) fn try_read(&mut self, call: &Call) -> Result<Result<Answer, Failure>, Failure> {
        match self.nodes.call(call) {
            Err(error) if matches!(&error, Error::Refused(refused) if refused.is_final) => {
                Err(failure(&error, call.kind()))
            }
            answer => Ok(answer.map_err(|error| failure(&error, call.kind()))),
        }
    }

    /// Waits before a retry.
    pub(crate) fn pause(&self, time: Duration) {
        self.host.clock.pause(time);
    }

    /// Pipelines the calls over one connection and returns their outcomes.
    pub(crate) fn pipeline(&mut self, calls: &[Call]) -> Vec<Result<Answer, Error>> {
        // No tool relies on the order between keys, which would take a commit for each call.
        let calls: Vec<_> = calls.iter().map(|it| it.clone().json("unordered", "true")).collect();
        let outcomes = self.nodes.pipeline(&calls);
        self.leave_if_useless(&outcomes);
        outcomes
    }
}

/// The message for the error of a read or a write.
pub(crate) fn failure(error: &Error, kind: Kind) -> Failure {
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

/// Advice for an error code whose message gives none.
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
    match kind {
        Kind::Write if !Subcode::NothingApplied.is_in(said) => " Nothing was applied.",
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

/// Parses HOST:PORT, HOST with the default port, or PORT on this host.
pub(crate) fn parse_addr(text: &str) -> Result<String, String> {
    let port = Config::default().port;
    if text.contains("://") {
        return Err(format!("expected HOST:PORT instead of a URL, such as 127.0.0.1:{port}"));
    }
    if text.contains('@') {
        return Err(String::from("expected HOST:PORT without a login; use --token-file"));
    }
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
