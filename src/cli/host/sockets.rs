//! Reaches nodes with the Rust client, on an event loop of its own.

use std::time::Duration;

use peerage_client as client;
use peerage_client::{Answer, Call, Error};
use tokio::runtime::Runtime;

use super::{CredentialFile, SessionFile};
use crate::cli::failure::Failure;
use crate::cli::process;
use crate::tools::client::{Client, Nodes};

#[derive(Debug)]
pub(crate) struct Sockets {
    runtime: Runtime,
    pub(crate) library: client::Client,
    has_timeout: bool,
    pub(crate) session_file: Option<SessionFile>,
    pub(crate) credentials: Vec<CredentialFile>,
}

impl Sockets {
    /// A connection to these nodes (HOST:PORT), of which there is at least one.
    pub(crate) fn new(addrs: &[String], timeout_ms: Option<u32>) -> Result<Self, Failure> {
        Ok(Self::wrap(client::Client::new(addrs))?.or_timeout(timeout_ms))
    }

    pub(crate) fn wrap(library: client::Client) -> Result<Self, Failure> {
        Ok(Self {
            runtime: process::runtime()?,
            library,
            has_timeout: false,
            session_file: None,
            credentials: Vec::new(),
        })
    }

    pub(crate) fn into_client(self) -> Client {
        Client::new(Box::new(self), super::system())
    }

    /// A consumer of the change feed, with the settings of this client.
    pub(crate) fn changes(&self) -> client::Changes {
        self.library.changes()
    }

    /// Whether an outcome may be due to a credential that has been replaced since.
    fn renews_after(&mut self, outcome: &Result<Answer, Error>) -> bool {
        let mut is_renewed = false;
        if may_lack_credentials(outcome) {
            for file in &mut self.credentials {
                is_renewed |= file.renew(&mut self.library);
            }
        }
        is_renewed
    }

    fn or_timeout(mut self, timeout_ms: Option<u32>) -> Self {
        if let Some(ms) = timeout_ms.filter(|_| !self.has_timeout) {
            self.library = self.library.with_timeout(Duration::from_millis(u64::from(ms)));
            self.has_timeout = true;
        }
        self
    }
}

impl Nodes for Sockets {
    fn call(&mut self, call: &Call) -> Result<Answer, Error> {
        let outcome = self.runtime.block_on(self.library.call(call));
        if self.renews_after(&outcome) {
            return self.runtime.block_on(self.library.call(call));
        }
        outcome
    }

    fn pipeline(&mut self, calls: &[Call]) -> Vec<Result<Answer, Error>> {
        let mut outcomes = self.runtime.block_on(self.library.pipeline(calls));
        if outcomes.last().is_some_and(|last| self.renews_after(last)) {
            while outcomes.pop_if(|outcome| may_lack_credentials(outcome)).is_some() {}
            let refused = &calls[outcomes.len()..];
            outcomes.extend(self.runtime.block_on(self.library.pipeline(refused)));
        }
        outcomes
    }

    fn count(&self) -> usize {
        self.library.node_count()
    }

    fn leave(&mut self, node: Option<&str>) {
        self.library.leave_node(node);
    }

    fn fork(&self, place: usize, timeout_ms: Option<u32>) -> Result<Box<dyn Nodes>, Failure> {
        let fork = Self::wrap(self.library.clone().starting_at(place))?;
        Ok(Box::new(
            Self { has_timeout: self.has_timeout, credentials: self.credentials.clone(), ..fork }
                .or_timeout(timeout_ms),
        ))
    }

    fn session(&self) -> Option<&str> {
        self.library.session()
    }

    fn keep_session(&mut self, others: Vec<String>) -> Result<(), Failure> {
        if !others.is_empty() {
            self.library.join_sessions(others.into_iter());
        }
        let Some(file) = &mut self.session_file else { return Ok(()) };
        file.save(&mut self.library).map_err(|why| {
            Failure::Failed(format!("the request succeeded, but the session was not saved: {why}"))
        })
    }
}

/// Such a request was not applied. A failed TLS handshake has no code.
fn may_lack_credentials(outcome: &Result<Answer, Error>) -> bool {
    outcome.as_ref().is_err_and(|error| error.is_unauthenticated() || error.code().is_none())
}
