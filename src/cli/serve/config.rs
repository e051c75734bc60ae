//! `config`: checks and prints the settings that `serve` would use, without starting a node.

use std::fmt::Write as _;

use clap::{Args, Subcommand};
use peerage_core::api::Mode;
use peerage_server as server;
use peerage_server::default_model_dir;
use serde_json::{Map, Value, json};

use super::read_credentials;
use super::settings::{Loaded, Settings};
use crate::cli::credentials::secret::print;
use crate::cli::failure::Failure;

/// Arguments of `config`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Both commands take the flags, variables and settings file of `peerage serve`, and print the
effective settings as a settings file. They open no port and do not touch the data directory.

Examples:
  peerage config check --config node.toml
  peerage config show --config node.toml --memory-bytes 2GiB

Exit codes: 2 the settings are invalid.")]
pub(crate) struct ConfigCommand {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Check the settings and the files that they name, as `serve` does, and print them
    Check(Box<Settings>),
    /// Print the effective settings
    Show(Box<Settings>),
}

impl ConfigCommand {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let (Action::Check(settings) | Action::Show(settings)) = &self.action;
        let mut loaded = settings.load()?;
        if matches!(self.action, Action::Check(_)) {
            read_credentials(&mut loaded)?;
            server::check_settings(&loaded.config, &loaded.options)
                .map_err(|error| Failure::Usage(error.to_string()))?;
            print("# the settings are valid\n")?;
        }
        print(&as_file(&effective(&loaded)?))
    }
}

/// Every setting by its name in the file. `null` means that it is not set.
pub(in crate::cli) fn effective(loaded: &Loaded) -> Result<Map<String, Value>, Failure> {
    let Loaded { config, options, requested, modes, .. } = loaded;
    let not_text = |error| Failure::Usage(format!("a setting cannot be shown: {error}"));
    let text = |path: &std::path::Path| serde_json::to_value(path).map_err(not_text);
    let cluster = &options.cluster;
    let has_primary = cluster.mode == Some(Mode::PrimarySecondary);
    let more = json!({
        // The peers were appended to the seeds.
        "seeds": config.seeds[..config.seeds.len() - cluster.peer_names.len()],
        "shards": server::shard_count(config),
        "memory_bytes": server::memory_budget(config),
        "replicas": if has_primary { requested.replicas } else { Some(config.replicas) },
        "partitions": if has_primary { requested.partitions } else { Some(config.partitions) },
        "advertise_port": options.advertise_port,
        "advertise_cluster_port": options.advertise_cluster_port,
        "bootstrap_expect": cluster.bootstrap_expect,
        "allow_bootstrap": cluster.allow_bootstrap,
        "auto_join": cluster.auto_join,
        "site": options.site,
        "replace": cluster.replace,
        "auto_replace": cluster.auto_replace,
        "restored": options.is_restored,
        "mode": cluster.mode,
        "redis_mode": loaded.requested.redis_mode.map(crate::cli::serve::RedisMode::name),
        "peers": modes.peers,
        "primary": cluster.prefers_primary,
        "redirect": options.redirect,
        "model_dir": text(&options.model_dir.clone().unwrap_or_else(default_model_dir))?,
        "notify_keyspace_events": options.keyspace_events.to_string(),
        "slowlog_log_slower_than": options.slow_log.threshold_us,
        "slowlog_max_len": options.slow_log.entries_max,
        "sentinel_port": options.sentinel_port,
        "redis_cluster_port": options.redis_cluster_port,
        "http_port": options.http_port,
        "http_hosts": options.http_hosts,
        "tls_cert_file": options.tls.cert_file.as_deref().map(text).transpose()?,
        "tls_key_file": options.tls.key_file.as_deref().map(text).transpose()?,
        "tls_ca_file": options.tls.ca_file.as_deref().map(text).transpose()?,
        "tls_mode": options.tls.mode,
        "tls_client_mode": options.tls.client_mode,
        "log_format": loaded.logs.format(),
        "log_level": loaded.logs.level(),
    });
    let parts = [serde_json::to_value(config).map_err(not_text)?, more];
    Ok(parts.iter().filter_map(Value::as_object).flat_map(Map::clone).collect())
}

/// The settings as TOML, whose strings, numbers and lists can be written as in JSON.
fn as_file(settings: &Map<String, Value>) -> String {
    let mut text = String::new();
    for (name, value) in settings {
        let written = if value.is_null() {
            writeln!(text, "# {name} is not set")
        } else {
            writeln!(text, "{name} = {value}")
        };
        written.expect("a string takes any text");
    }
    text
}
