//! SIGHUP: reads again the files that may change while a node runs.
//!
//! A file that cannot be used changes nothing: the node logs why and keeps what it has.

use std::path::Path;

use peerage_core::config::Config;
use peerage_server::{Node, NodeExt, logging};
use serde_json::{Map, Value};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::config::effective;
use super::settings::{Loaded, Settings};
use crate::cli::credentials::{secret, token};
use crate::cli::failure::Failure;

/// The SIGHUP handler.
pub(super) struct Reloader {
    hangup: Signal,
    /// The flags and variables, which still override the file.
    settings: Settings,
    config: Config,
    /// Every setting at startup, by name; empty if a path is not text.
    at_start: Map<String, Value>,
}

impl Reloader {
    /// Installs the handler, so that the signal no longer terminates the process.
    pub(super) fn new(settings: Settings, loaded: &Loaded) -> Result<Self, Failure> {
        let hangup = signal(SignalKind::hangup())
            .map_err(|error| Failure::Failed(format!("cannot install signal handlers: {error}")))?;
        let at_start = effective(loaded).unwrap_or_default();
        Ok(Self { hangup, settings, config: loaded.config.clone(), at_start })
    }

    /// Waits for the next signal, and reloads.
    pub(super) async fn next(&mut self, node: &Node) {
        self.hangup.recv().await;
        tracing::info!(node = %node.name(), "reloading on SIGHUP");
        if let Err(why) = self.reload_settings(node) {
            tracing::error!(node = %node.name(), "the old settings stay: {why}");
        }
        if let Err(why) = self.reload_secrets(node) {
            tracing::error!(node = %node.name(), "the old cluster secrets stay valid: {why}");
        }
        self.reload_tokens(node);
        match node.reload_certificates() {
            None => {}
            Some(Ok(())) => tracing::info!(node = %node.name(), "certificates reloaded"),
            Some(Err(why)) => {
                tracing::warn!(node = %node.name(), "the old certificates stay: {why}");
            }
        }
    }

    fn reload_settings(&self, node: &Node) -> Result<(), Failure> {
        if !can_read_again(self.settings.config.as_deref()) {
            return Ok(());
        }
        let loaded = self.settings.load()?;
        node.set_limits(&loaded.config).map_err(|error| Failure::Usage(error.to_string()))?;
        logging::set_level(loaded.logs.level());
        let (reloadable, mut applied) = (self.settings.reloadable(), Vec::new());
        for (name, value) in effective(&loaded).unwrap_or_default() {
            match reloadable.iter().find(|(known, _)| *known == name) {
                Some((_, true)) => applied.push(format!("{name} = {value} (flag or variable)")),
                Some(_) if !value.is_null() => applied.push(format!("{name} = {value}")),
                None if self.at_start.get(&name) != Some(&value) => {
                    tracing::warn!(node = %node.name(), "the change of {name} needs a restart");
                }
                Some(_) | None => {}
            }
        }
        tracing::info!(node = %node.name(), "settings reloaded: {}", applied.join(", "));
        Ok(())
    }

    fn reload_secrets(&self, node: &Node) -> Result<(), Failure> {
        if can_read_again(self.config.cluster_secret_file.as_deref()) {
            let secrets = secret::load(&self.config)?;
            let count = secrets.len();
            node.replace_secrets(secrets);
            tracing::info!(node = %node.name(), "cluster secrets reloaded: {count}");
        }
        Ok(())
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

/// Whether a file was given, and is no pipe, which would now be empty or block its reader.
fn can_read_again(file: Option<&Path>) -> bool {
    file.is_some_and(|path| path.is_file() || !path.exists())
}
