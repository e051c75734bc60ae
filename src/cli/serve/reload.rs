//! SIGHUP: reads again the files that may change while a node runs.
//!
//! A file that cannot be used changes nothing, except that the valid lines of a tokens file always
//! apply. The node logs each failure, and STATUS shows it until a reload succeeds.

use std::path::Path;

use peerage_core::api::Tokens;
use peerage_core::config::Config;
use peerage_server::{Node, logging};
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
        let failure = match self.reload_settings(node) {
            Ok(names) if names.is_empty() => None,
            Ok(names) => Some(format!("{} will apply only after a restart", names.join(", "))),
            Err(why) => Some(format!("the old settings stay: {why}")),
        };
        report(node, "settings", failure);
        let failure = self.reload_secrets(node).err();
        report(
            node,
            "secrets",
            failure.map(|it| format!("the old cluster secrets stay valid: {it}")),
        );
        if let Some(file) = self.config.tokens_file.as_deref().filter(|it| can_read_again(Some(it)))
        {
            apply_tokens(node, &token::read_valid_lines(file, None));
        }
        node.reload_certificates();
    }

    /// Returns the settings of credentials that have changed, which only a restart applies.
    fn reload_settings(&self, node: &Node) -> Result<Vec<String>, Failure> {
        if !can_read_again(self.settings.config.as_deref()) {
            return Ok(Vec::new());
        }
        let loaded = self.settings.load()?;
        node.set_limits(&loaded.config).map_err(|error| Failure::Usage(error.to_string()))?;
        logging::set_level(loaded.logs.level());
        let (reloadable, mut applied) = (self.settings.reloadable(), Vec::new());
        let mut credentials = Vec::new();
        for (name, value) in effective(&loaded).unwrap_or_default() {
            match reloadable.iter().find(|(known, _)| *known == name) {
                Some((_, true)) => applied.push(format!("{name} = {value} (flag or variable)")),
                Some(_) if !value.is_null() => applied.push(format!("{name} = {value}")),
                None if self.at_start.get(&name) != Some(&value) => {
                    tracing::warn!(node = %node.name(), "the change of {name} needs a restart");
                    credentials.extend(is_about_credentials(&name).then_some(name));
                }
                Some(_) | None => {}
            }
        }
        tracing::info!(node = %node.name(), "settings reloaded: {}", applied.join(", "));
        Ok(credentials)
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
}

/// Gives a node what [`token::read_valid_lines`] has returned.
pub(in crate::cli) fn apply_tokens(node: &Node, read: &Result<(Tokens, Option<String>), Failure>) {
    match read {
        Ok((tokens, problem)) => {
            node.replace_tokens(tokens.clone());
            report(node, "tokens", problem.clone());
            tracing::info!(node = %node.name(), "tokens reloaded: {}", tokens.grants().count());
        }
        Err(why) => report(node, "tokens", Some(format!("the old tokens stay valid: {why}"))),
    }
}

fn report(node: &Node, kind: &'static str, failure: Option<String>) {
    node.report_reload(kind, failure.clone());
    if let Some(failure) = failure {
        tracing::error!(node = %node.name(), "{failure}");
    }
}

fn is_about_credentials(setting: &str) -> bool {
    setting.starts_with("tls_") || matches!(setting, "tokens_file" | "cluster_secret_file")
}

/// Whether a file was given, and is no pipe, which would now be empty or block its reader.
fn can_read_again(file: Option<&Path>) -> bool {
    file.is_some_and(|path| path.is_file() || !path.exists())
}
