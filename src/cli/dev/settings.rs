//! The node settings of `dev`: a settings file of `serve`, and single settings on top of it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use peerage_core::api::Mode;
use peerage_core::config::Config;
use peerage_server::{NodeOptions, logging};
use toml::de::{DeTable, DeValue};

use crate::cli::failure::Failure;
use crate::cli::serve::RedisMode;
use crate::cli::serve::settings::{Loaded, complete, parse_file, read_file};
use crate::cli::settings::home;

/// Log segment size: small, because several nodes share a laptop's disk.
const SEGMENT_BYTES: u64 = 8 * 1024 * 1024;
/// The settings that give a node its identity and its place in a cluster. `dev` chooses those.
const OWN: &str = "node_id data_dir host port cluster_port http_port seeds peers primary site zone \
                   replace auto_join redirect cluster_secret_file log_format";
const OWN_PREFIXES: [&str; 2] = ["advertise_", "bootstrap_"];

#[derive(Args, Debug)]
pub(super) struct SettingsFlags {
    /// Settings file for every node, as for `serve`; names, addresses and credentials are ignored
    #[arg(long, value_name = "FILE", value_parser = home::parser())]
    config: Option<PathBuf>,
    /// A setting for every node, such as `replicas=2` or `tokens_file=tokens`; may be repeated.
    /// Ports count up from the first node
    #[arg(long, value_name = "NAME=VALUE", value_parser = assignment)]
    set: Vec<(String, String)>,
}

/// What all nodes have in common.
pub(super) struct Common {
    pub(super) config: Config,
    pub(super) options: NodeOptions,
    pub(super) mode: Option<Mode>,
    pub(super) redis_mode: Option<RedisMode>,
}

impl SettingsFlags {
    pub(super) fn load(&self) -> Result<Common, Failure> {
        let mut values = self.config.as_deref().map(read).transpose()?.unwrap_or_default();
        values.extend(self.set.iter().cloned());
        values.entry("segment_bytes".into()).or_insert_with(|| SEGMENT_BYTES.to_string());
        let lines: Vec<_> = values.iter().map(|(name, it)| format!("{name} = {it}")).collect();
        let Loaded { mut config, mut options, requested, logs, .. } =
            parse_file(Path::new("what --set gives"), &lines.join("\n"))?;
        complete(&mut config, &mut options)?;
        if logs.level().is_some() {
            logging::set_level(logs.level());
        }
        let mode = values.get("mode").map(|word| word.to_ascii_lowercase());
        let mode = mode.and_then(|it| Mode::from_name(it.trim_matches(['"', '\''])));
        Ok(Common { config, options, mode, redis_mode: requested.redis_mode })
    }
}

fn is_own(name: &str) -> bool {
    OWN.split(' ').any(|own| own == name) || OWN_PREFIXES.iter().any(|it| name.starts_with(it))
}

/// A real node's file names credentials that only its machine has, so those need `--set`.
fn is_ignored_in_file(name: &str) -> bool {
    is_own(name) || name.starts_with("tls_") || matches!(name, "tokens_file" | "log_level")
}

/// The settings of a file that apply, each with its value in TOML.
fn read(path: &Path) -> Result<BTreeMap<String, String>, Failure> {
    let text = read_file(path)?;
    parse_file(path, &text)?;
    let (table, _) = DeTable::parse_recoverable(&text);
    let all = table.get_ref().iter();
    let all = all.map(|(name, value)| (name.get_ref().to_string(), text[value.span()].to_owned()));
    let (own, values): (BTreeMap<_, _>, _) = all.partition(|(name, _)| is_ignored_in_file(name));
    if !own.is_empty() {
        let names = own.into_keys().collect::<Vec<_>>().join(", ");
        eprintln!("peerage: dev ignores these settings of {}: {names}", path.display());
    }
    Ok(values)
}

/// Parses `NAME=VALUE`. A value that is not TOML is a string.
fn assignment(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, such as replicas=2")?;
    let (name, value) = (name.trim().replace('-', "_"), value.trim());
    if is_own(&name) {
        return Err(format!("dev chooses {name} itself"));
    }
    let is_toml = DeValue::parse(value).is_ok();
    Ok((name, if is_toml { value.to_owned() } else { serde_json::Value::from(value).to_string() }))
}
