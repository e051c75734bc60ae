//! SIGHUP: reads again the files that may change while a node runs.
//!
//! A file that cannot be used changes nothing: the node logs why and keeps what it has.

use peerage_core::config::Config;
use peerage_server::{Node, NodeExt};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::cli::admin::token;
use crate::cli::failure::Failure;

/// The SIGHUP handler.
pub(super) struct Reloader {
    hangup: Signal,
    config: Config,
}

impl Reloader {
    /// Installs the handler, so that the signal no longer terminates the process.
    pub(super) fn new(config: Config) -> Result<Self, Failure> {
        let hangup = signal(SignalKind::hangup())
            .map_err(|error| Failure::Failed(format!("cannot install signal handlers: {error}")))?;
        Ok(Self { hangup, config })
    }

    /// Waits for the next signal, and reloads.
    pub(super) async fn next(&mut self, node: &Node) {
        self.hangup.recv().await;
        tracing::info!(node = %node.name(), "reloading on SIGHUP");
        self.reload_tokens(node);
        match node.reload_certificates() {
            None => {}
            Some(Ok(())) => tracing::info!(node = %node.name(), "certificates reloaded"),
            Some(Err(why)) => {
                tracing::warn!(node = %node.name(), "the old certificates stay: {why}");
            }
        }
    }

    fn reload_tokens(&self, node: &Node) {
        match token::load(&self.config) {
            Ok(None) => {}
            Ok(Some(tokens)) => {
                let count = tokens.grants().count();
                node.replace_tokens(tokens);
                tracing::info!(node = %node.name(), "tokens reloaded: {count}");
            }
            Err(why) => tracing::warn!(node = %node.name(), "the old tokens stay valid: {why}"),
        }
    }
}
