//! Reaches nodes with the Rust client, on an event loop of its own.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use peerage_client as client;
use peerage_client::{Answer, Call, ChangesExt, ClientExt, Error, Kind};
use tokio::runtime::Runtime;

use crate::cli::failure::Failure;
use crate::cli::process;
use crate::tools::client::{Client, Nodes, failure};

#[derive(Debug)]
pub(crate) struct Sockets {
    runtime: Runtime,
    pub(crate) library: client::Client,
    has_timeout: bool,
    /// File that persists the session token.
    pub(crate) session_file: Option<PathBuf>,
}

impl Sockets {
    /// A connection to these nodes (HOST:PORT), of which there is at least one.
    pub(crate) fn new(addrs: &[String], timeout_ms: Option<u32>) -> Result<Self, Failure> {
        Ok(Self::wrap(client::Client::new(addrs))?.or_timeout(timeout_ms))
    }

    pub(crate) fn wrap(library: client::Client) -> Result<Self, Failure> {
        Ok(Self { runtime: process::runtime()?, library, has_timeout: false, session_file: None })
    }

    pub(crate) fn into_client(self) -> Client {
        Client::new(Box::new(self), super::system())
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

    /// Waits before a retry.
    pub(crate) fn pause(&self, time: Duration) {
        process::pause(&self.runtime, time);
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
        self.runtime.block_on(self.library.call(call))
    }

    fn pipeline(&mut self, calls: &[Call]) -> Vec<Result<Answer, Error>> {
        self.runtime.block_on(self.library.pipeline(calls))
    }

    fn fork(&self, place: usize, timeout_ms: Option<u32>) -> Result<Box<dyn Nodes>, Failure> {
        let fork = Self::wrap(self.library.clone().starting_at(place))?;
        Ok(Box::new(Self { has_timeout: self.has_timeout, ..fork }.or_timeout(timeout_ms)))
    }

    fn session(&self) -> Option<&str> {
        self.library.session()
    }

    fn keep_session(&mut self, others: Vec<String>) -> Result<(), Failure> {
        if !others.is_empty() {
            self.library.join_sessions(others.into_iter());
        }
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
}
