//! Node settings. In order of precedence: flags, environment variables, the TOML file, and the
//! defaults of [`Config`].
//!
//! # Giving a setting
//!
//! `peerage serve` takes each setting from the first of these that sets it:
//!
//! 1. a flag, such as `--data-dir`;
//! 2. an environment variable, such as `PEERAGE_DATA_DIR`;
//! 3. the TOML file given by `--config`, with names such as `data_dir`;
//! 4. the default.
//!
//! ```toml
//! data_dir = "/var/lib/peerage"
//! port = 6379
//! seeds = ["127.0.0.1:7380"]
//! memory_bytes = "2GiB"
//! ```
//!
//! A size is in bytes or has a unit: `kB`, `MB` and `GB` are powers of 1,000, and `KiB`, `MiB` and
//! `GiB` of 1,024. A duration is in milliseconds or like `500ms`, `30s`, `2min` and `1h`. A leading
//! `~/` is the home directory, unless the path exists as written.
//!
//! The settings, secret and token files may be UTF-8, with or without a byte order mark, or UTF-16
//! with one. They need no final newline, and `#` begins a comment. A file with a secret or a
//! client's token may have 4 KiB, and the others 1 MiB. Words such as `info` may be in upper case.
//!
//! `peerage config show` takes the same flags, variables and file as `serve`, and prints the
//! effective settings as a settings file. `peerage config check` also validates them and the files
//! that they name, and exits with 2 if `serve` would refuse them. Neither touches the data
//! directory.
//!
//! `PEERAGE_CLUSTER_SECRET` can hold the secret itself, in place of a file. Without `log_level`,
//! `PEERAGE_LOG` filters the log, as in `debug` or `info,peerage::server::peer=debug`.
//!
//! SIGHUP reloads `log_level`, `memory_bytes` and `sync_bytes_per_s` from the file, unless a flag
//! or a variable sets them. The other settings need a restart.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use peerage_core::cluster::split_zone;
use peerage_core::config::{Config, Durability};
use peerage_core::limits;
use peerage_server::NodeOptions;

use super::choices;
use super::client_limits::ClientSettings;
use super::cluster_settings::{ClusterSettings, Requested};
use super::http_settings::HttpSettings;
use super::log_settings::{self, LogSettings};
use super::mode_settings::ModeSettings;
use super::notification_settings::NotificationSettings;
use super::slow_log_settings::SlowLogFlags;
use super::tls_settings::TlsSettings;
use crate::cli::failure::Failure;
use crate::cli::search::model::SearchSettings;
use crate::cli::settings::{home, text_file, units};

/// Settings given as flags or environment variables.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Settings {
    /// Seed node, with its cluster port; may be repeated or comma-separated
    #[arg(long, value_name = "HOST:CLUSTER_PORT", value_delimiter = ',')]
    #[arg(env = "PEERAGE_SEED", hide_env_values = true)]
    #[arg(aliases = ["seeds", "join"], num_args = 1..)]
    seed: Option<Vec<String>>,
    /// Data directory [default: peerage-data, or peerage-data-NAME with --peers]
    #[arg(long, value_name = "DIR", env = "PEERAGE_DATA_DIR", hide_env_values = true)]
    data_dir: Option<PathBuf>,
    /// Address to listen on; any but loopback requires a cluster secret, tokens and TLS [default:
    /// 127.0.0.1]
    #[arg(long, value_name = "ADDRESS", env = "PEERAGE_HOST", hide_env_values = true)]
    #[arg(value_parser = parse_host)]
    host: Option<IpAddr>,
    /// Address or hostname advertised to other nodes and cluster-aware clients; required when
    /// listening on 0.0.0.0 or :: [default: HOST]
    #[arg(long, value_name = "HOST", env = "PEERAGE_ADVERTISE_HOST", hide_env_values = true)]
    advertise_host: Option<String>,
    /// Client port, for newline-JSON and RESP; 0 picks a free port [default: 6379]
    #[arg(long, env = "PEERAGE_PORT", hide_env_values = true)]
    port: Option<u16>,
    /// Port for traffic between nodes; 0 picks a free port [default: PORT + 1000]
    #[arg(long, value_name = "PORT", env = "PEERAGE_CLUSTER_PORT", hide_env_values = true)]
    cluster_port: Option<u16>,
    /// File with the shared secret that authenticates nodes to each other; `peerage secret`
    /// generates one. Alternatively, put the secret itself in `PEERAGE_CLUSTER_SECRET`
    #[arg(long, value_name = "FILE", env = "PEERAGE_CLUSTER_SECRET_FILE", hide_env_values = true)]
    cluster_secret_file: Option<PathBuf>,
    /// File with the digests of client tokens; `peerage token create` adds one. A node with tokens
    /// admits other nodes only with a cluster secret
    #[arg(long, value_name = "FILE", env = "PEERAGE_TOKENS_FILE", hide_env_values = true)]
    tokens_file: Option<PathBuf>,
    /// Allow remote access without a secret, tokens or TLS; for labs only, logs a warning every
    /// minute
    #[arg(long, env = "PEERAGE_INSECURE_I_KNOW", hide_env_values = true)]
    #[arg(value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    insecure_i_know: Option<bool>,
    /// Name of the node, unique in the cluster [default: HOST:PORT]
    #[arg(long, value_name = "NAME", env = "PEERAGE_NODE_ID", hide_env_values = true)]
    node_id: Option<String>,
    /// Failure domain within the site, such as a rack or data centre [default: default]
    #[arg(long, env = "PEERAGE_ZONE", hide_env_values = true)]
    zone: Option<String>,
    /// Shard threads, 1 to 64 [default: cores - 1, at most one for each 128 MiB of the budget]
    #[arg(long, value_name = "N", env = "PEERAGE_SHARDS", hide_env_values = true)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(limits::SHARDS_MAX)))]
    shards: Option<u16>,
    /// Durability mode: when a write is acknowledged [default: always]
    #[arg(long, env = "PEERAGE_DURABILITY", hide_env_values = true)]
    durability: Option<DurabilityWord>,
    /// Replication factor of each site, 1 to 7; must match on all nodes of a new cluster [default:
    /// 3]
    #[arg(long, value_name = "N", env = "PEERAGE_REPLICAS", hide_env_values = true)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=i64::from(limits::REPLICAS_MAX)))]
    replicas: Option<u8>,
    /// Number of ring partitions, a power of two up to 16384; must match on all nodes of a new
    /// cluster [default: 1024]
    #[arg(long, value_name = "Q", env = "PEERAGE_PARTITIONS", hide_env_values = true)]
    partitions: Option<u16>,
    /// Maximum value size, up to 16MiB [default: 16MiB]
    #[arg(long, value_name = "BYTES", env = "PEERAGE_VALUE_BYTES_MAX", hide_env_values = true)]
    #[arg(value_parser = units::bytes::<usize>)]
    value_bytes_max: Option<usize>,
    /// Maximum log segment size, 1MiB to 1GiB [default: 64MiB]
    #[arg(long, value_name = "BYTES", env = "PEERAGE_SEGMENT_BYTES", hide_env_values = true)]
    #[arg(value_parser = units::bytes::<u64>)]
    segment_bytes: Option<u64>,
    /// Memory budget of the node, at least 64MiB [default: 60 % of the machine's memory or
    /// cgroup limit]
    #[arg(long, value_name = "BYTES", env = "PEERAGE_MEMORY_BYTES", hide_env_values = true)]
    #[arg(value_parser = units::bytes::<u64>)]
    memory_bytes: Option<u64>,
    /// Anti-entropy rate limit per second, at least 64KiB [default: 16MiB]
    #[arg(long, value_name = "BYTES", env = "PEERAGE_SYNC_BYTES_PER_S", hide_env_values = true)]
    #[arg(value_parser = units::bytes_per_s)]
    sync_bytes_per_s: Option<u64>,
    /// Maximum size of the hints stored for hinted handoff [default: 256MiB]
    #[arg(long, value_name = "BYTES", env = "PEERAGE_HINT_BYTES_MAX", hide_env_values = true)]
    #[arg(value_parser = units::bytes::<u64>)]
    hint_bytes_max: Option<u64>,
    /// TOML settings file; keys are these flag names with _ for -, and seeds is a list
    #[arg(long, value_name = "FILE", env = "PEERAGE_CONFIG", hide_env_values = true)]
    #[arg(value_parser = home::parser())]
    pub(super) config: Option<PathBuf>,
    /// Let requests with "debug":true inject faults; for tests only
    #[arg(long, env = "PEERAGE_ALLOW_FAULT_INJECTION", hide_env_values = true)]
    #[arg(value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    allow_fault_injection: Option<bool>,
    #[command(flatten)]
    logs: LogSettings,
    #[command(flatten)]
    slow_log: SlowLogFlags,
    #[command(flatten)]
    notifications: NotificationSettings,
    #[command(flatten)]
    cluster: ClusterSettings,
    #[command(flatten)]
    modes: ModeSettings,
    #[command(flatten)]
    search: SearchSettings,
    #[command(flatten)]
    http: HttpSettings,
    #[command(flatten)]
    tls: TlsSettings,
    #[command(flatten)]
    clients: ClientSettings,
}

/// All settings of a node.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    pub(crate) config: Config,
    pub(crate) options: NodeOptions,
    pub(crate) requested: Requested,
    pub(crate) modes: ModeSettings,
    pub(crate) logs: LogSettings,
}

/// Values of `--durability`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum DurabilityWord {
    /// After fsync; survives power loss
    Always,
    /// After the write reaches the OS, with fsync every 50 ms; survives a process crash
    Interval,
    /// After the write reaches the OS, which decides when to flush it
    Os,
}

impl Settings {
    /// Builds the node's configuration, reading the settings file if there is one.
    pub(crate) fn load(&self) -> Result<Loaded, Failure> {
        let Loaded { config: base, mut options, requested, modes, logs } = match &self.config {
            None => Loaded::default(),
            Some(path) => parse_file(path, &read_file(path)?)?,
        };
        let mut config = self.over(base);
        if split_zone(&config.zone).1 != config.zone {
            return Err(Failure::Usage(String::from("a zone cannot contain the character U+001F")));
        }
        self.cluster.apply(&mut options)?;
        self.search.apply(&mut options);
        self.http.apply(&mut options);
        self.slow_log.apply(&mut options);
        self.notifications.apply(&mut options);
        options.tls = self.tls.over(options.tls);
        complete(&mut config, &mut options)?;
        let logs = self.logs.over(&logs);
        let requested = Requested {
            replicas: self.replicas.or(requested.replicas),
            partitions: self.partitions.or(requested.partitions),
            zone: self.zone.clone().or(requested.zone),
            data_dir: self.data_dir.clone().or(requested.data_dir),
            redis_mode: self.cluster.redis_mode.or(requested.redis_mode),
        };
        let modes = self.modes.over(modes);
        config.seeds = super::seeds::parse(&config.seeds).map_err(Failure::Usage)?;
        modes.apply(&mut config, &mut options, &requested)?;
        Ok(Loaded { config, options, requested, modes, logs })
    }

    /// The settings that SIGHUP reloads, each with whether a flag or a variable overrides the file.
    pub(super) fn reloadable(&self) -> [(&'static str, bool); 3] {
        [
            ("log_level", self.logs.level().is_some()),
            ("memory_bytes", self.memory_bytes.is_some()),
            ("sync_bytes_per_s", self.sync_bytes_per_s.is_some()),
        ]
    }

    /// Overrides `base` with the settings that were given.
    fn over(&self, base: Config) -> Config {
        let given = self.clone();
        let base = given.clients.over(base);
        Config {
            node_id: given.node_id.or(base.node_id),
            data_dir: given.data_dir.unwrap_or(base.data_dir),
            host: given.host.unwrap_or(base.host),
            advertise_host: given.advertise_host.or(base.advertise_host),
            port: given.port.unwrap_or(base.port),
            cluster_port: given.cluster_port.or(base.cluster_port),
            seeds: given.seed.unwrap_or(base.seeds),
            cluster_secret_file: given.cluster_secret_file.or(base.cluster_secret_file),
            tokens_file: given.tokens_file.or(base.tokens_file),
            insecure_i_know: given.insecure_i_know.unwrap_or(base.insecure_i_know),
            zone: given.zone.unwrap_or(base.zone),
            shards: given.shards.or(base.shards),
            durability: given.durability.map_or(base.durability, DurabilityWord::level),
            replicas: given.replicas.unwrap_or(base.replicas),
            partitions: given.partitions.unwrap_or(base.partitions),
            value_bytes_max: given.value_bytes_max.unwrap_or(base.value_bytes_max),
            segment_bytes: given.segment_bytes.unwrap_or(base.segment_bytes),
            memory_bytes: given.memory_bytes.or(base.memory_bytes),
            sync_bytes_per_s: given.sync_bytes_per_s.unwrap_or(base.sync_bytes_per_s),
            hint_bytes_max: given.hint_bytes_max.unwrap_or(base.hint_bytes_max),
            allow_fault_injection: given
                .allow_fault_injection
                .unwrap_or(base.allow_fault_injection),
            ..base
        }
    }
}

impl DurabilityWord {
    pub(crate) fn level(self) -> Durability {
        match self {
            Self::Always => Durability::Always,
            Self::Interval => Durability::Interval,
            Self::Os => Durability::Os,
        }
    }
}

/// Adds what every node needs, also one of `dev`: the writer of RDB files, and paths without `~`.
pub(crate) fn complete(config: &mut Config, options: &mut NodeOptions) -> Result<(), Failure> {
    options.rdb_writer = Some(super::rdb::write);
    let optional = [
        &mut config.cluster_secret_file,
        &mut config.tokens_file,
        &mut options.model_dir,
        &mut options.tls.cert_file,
        &mut options.tls.key_file,
        &mut options.tls.ca_file,
    ];
    for path in optional.into_iter().flatten().chain([&mut config.data_dir]) {
        *path = home::expand(path).map_err(Failure::Usage)?;
    }
    Ok(())
}

pub(crate) fn read_file(path: &Path) -> Result<String, Failure> {
    text_file::read(path, text_file::BYTES_MAX)
        .map_err(|error| Failure::Usage(format!("cannot read {}: {error}", path.display())))
}

pub(crate) fn parse_file(path: &Path, text: &str) -> Result<Loaded, Failure> {
    let text = &choices::resolve(text);
    let invalid =
        |why| Failure::Usage(format!("{} is not a valid settings file: {why}", path.display()));
    let bad = |error| invalid(describe(error, text));
    let mut options = NodeOptions::default();
    toml::from_str::<ClusterSettings>(text).map_err(bad)?.apply(&mut options)?;
    toml::from_str::<SearchSettings>(text).map_err(bad)?.apply(&mut options);
    toml::from_str::<HttpSettings>(text).map_err(bad)?.apply(&mut options);
    toml::from_str::<SlowLogFlags>(text).map_err(bad)?.apply(&mut options);
    toml::from_str::<NotificationSettings>(text).map_err(bad)?.apply(&mut options);
    options.tls = toml::from_str::<TlsSettings>(text).map_err(bad)?.over(options.tls);
    // `Config` refuses keys that it does not know. Only errors from the text have line numbers.
    let mut table: toml::Table = toml::from_str(text).map_err(bad)?;
    let written = table.clone();
    units::resolve(&mut table).map_err(invalid)?;
    table.retain(|key, _| !other_keys().any(|other| other == key));
    let config = if table == written { toml::from_str(text) } else { table.try_into() };
    Ok(Loaded {
        config: config.map_err(bad)?,
        options,
        requested: toml::from_str(text).map_err(bad)?,
        modes: toml::from_str(text).map_err(bad)?,
        logs: toml::from_str(text).map_err(bad)?,
    })
}

/// The keys of a settings file that are not fields of [`Config`].
fn other_keys() -> impl Iterator<Item = &'static str> {
    const KEYS: [&[&str]; 7] = [
        &ClusterSettings::KEYS,
        &ModeSettings::KEYS,
        &HttpSettings::KEYS,
        &TlsSettings::KEYS,
        &log_settings::KEYS,
        &SlowLogFlags::KEYS,
        &[SearchSettings::KEY, NotificationSettings::KEY],
    ];
    KEYS.into_iter().flatten().copied()
}

/// Suggests the valid key that is nearest to an unknown one.
fn suggestion(unknown: &str) -> String {
    // Unlike TOML, JSON keeps the fields that are `None`.
    let config = serde_json::to_value(Config::default()).unwrap_or_default();
    let mut keys: Vec<&str> = other_keys().collect();
    keys.extend(config.as_object().into_iter().flatten().map(|(key, _)| key.as_str()));
    let unknown = unknown.to_ascii_lowercase();
    let scored = keys.into_iter().map(|key| (strsim::jaro_winkler(&unknown, key), key));
    match scored.max_by(|a, b| a.0.total_cmp(&b.0)) {
        Some((similarity, key)) if similarity > 0.8 => format!("did you mean `{key}`?"),
        Some(_) | None => String::from("`peerage serve --help` lists the settings"),
    }
}

/// The error with its line number, its setting and advice. It quotes no line and no value, because
/// a secret may have been put into the file, or the file may be that of a secret.
fn describe(mut error: toml::de::Error, text: &str) -> String {
    let mut description = String::new();
    if let Some(before) = error.span().and_then(|span| text.get(..span.start)) {
        let index = before.matches('\n').count();
        let is_name = |name: &&str| name.bytes().all(|it| it.is_ascii_lowercase() || it == b'_');
        let setting = text.lines().nth(index).and_then(|line| line.split_once('='));
        let setting = setting.map(|(name, _)| name.trim()).filter(is_name);
        let setting = setting.map(|name| format!(" ({name})")).unwrap_or_default();
        description = format!("line {}{setting}: ", index + 1);
    }
    error.set_input(None);
    let message = error.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
    // Serde quotes the value that it has found, before what it expected.
    match message.rsplit_once(", expected ") {
        // Serde would list only the fields of `Config`.
        Some((found, _)) if found.starts_with("unknown field `") => {
            let unknown = found.split('`').nth(1).unwrap_or_default();
            description.extend([found, "; ", &suggestion(unknown)]);
        }
        Some((found, expected)) if found.contains(['"', '`']) => {
            description.extend(["invalid value, expected ", expected]);
        }
        Some(_) | None => description.push_str(&message),
    }
    if error.message().starts_with("duplicate key") {
        description.push_str("; an earlier line has this setting too, so keep only one of them");
    }
    description.chars().filter(|character| !character.is_control()).take(1_000).collect()
}

fn parse_host(text: &str) -> Result<IpAddr, String> {
    if text == "localhost" {
        return Ok(IpAddr::V4(Ipv4Addr::LOCALHOST));
    }
    text.parse().map_err(|error| format!("{error}; expected an address such as 127.0.0.1 or ::1"))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        settings: Settings,
    }

    fn settings(line: &str) -> Settings {
        let words = std::iter::once("test").chain(line.split_whitespace());
        Line::try_parse_from(words).unwrap().settings
    }

    fn file(text: &str) -> Result<Config, Failure> {
        parse_file(Path::new("node.toml"), text).map(|loaded| loaded.config)
    }

    #[test]
    fn flags_win_over_the_file_which_wins_over_the_defaults() {
        let base = file("port = 7000\nzone = \"b\"\nseeds = [\"127.0.0.1:1\"]\n").unwrap();
        let config = settings("--port 7001 --durability os").over(base);
        assert_eq!(config.port, 7001);
        assert_eq!(config.zone, "b");
        assert_eq!(config.seeds, ["127.0.0.1:1"]);
        assert_eq!(config.durability, Durability::Os);
        assert_eq!(config.replicas, Config::default().replicas);
        let config = settings("--seed 127.0.0.1:2").over(config);
        assert_eq!(config.seeds, ["127.0.0.1:2"]);
    }

    #[test]
    fn client_limits_are_ordinary_settings() {
        let base = file("unread_ms = 5\nconnections_max = 7\n").unwrap();
        let config = settings("--connections-max 8 --connections-per-address-max 2").over(base);
        assert_eq!(config.connections_max, 8);
        assert_eq!(config.connections_per_address_max, Some(2));
        assert_eq!(config.unread_ms, 5);
        assert_eq!(config.request_ms, Config::default().request_ms);
    }

    #[test]
    fn the_file_holds_the_cluster_settings_too() {
        let text = "auto_join = false\nadvertise_port = 81\nbootstrap_expect = 3\nreplicas = 3\n";
        let Loaded { mut options, requested, .. } = parse_file(Path::new("f"), text).unwrap();
        settings("--advertise-port 82 --replace").cluster.apply(&mut options).unwrap();
        assert_eq!((options.advertise_port, options.cluster.bootstrap_expect), (Some(82), Some(3)));
        assert!(options.cluster.replace && !options.cluster.auto_join);
        assert_eq!((requested.replicas, requested.partitions), (Some(3), None));
        assert!(file("replace = true\nprot = 1\n").unwrap_err().to_string().contains("prot"));
        assert!(file("bootstrap_expect = 0\n").is_err());
    }

    #[test]
    fn a_site_comes_from_the_file_or_a_flag_and_has_a_plain_name() {
        let Loaded { mut options, .. } = parse_file(Path::new("f"), "site = \"eu\"\n").unwrap();
        assert_eq!(options.site.as_deref(), Some("eu"));
        settings("--site us-1").cluster.apply(&mut options).unwrap();
        assert_eq!(options.site.as_deref(), Some("us-1"));
        for wrong in ["", "eu,us", "eu:3", ".eu", &"e".repeat(33)] {
            let failure = settings(&format!("--site={wrong}")).load().unwrap_err();
            assert_eq!(failure.code(), 2);
            assert!(failure.to_string().contains("invalid site name"), "{failure}");
        }
        assert!(settings("--zone eu\u{1f}a").load().is_err());
    }

    #[test]
    fn the_defaults_apply_without_flags_or_a_file() {
        assert_eq!(settings("").over(Config::default()), Config::default());
    }

    #[test]
    fn seeds_are_repeated_or_listed() {
        let config =
            settings("--seed 127.0.0.1:1,127.0.0.1:2 --seed 127.0.0.1:3").over(Config::default());
        assert_eq!(config.seeds, ["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"]);
    }

    #[test]
    fn a_seed_has_a_host_and_a_port() {
        let load = |line: &str| settings(line).load().map(|loaded| loaded.config.seeds);
        assert_eq!(load("--seed [::1]:7379").unwrap(), ["[::1]:7379"]);
        for wrong in ["7379", ":7379", "here:0", "here:70000"] {
            let failure = load(&format!("--seed {wrong}")).unwrap_err();
            assert_eq!(failure.code(), 2);
            assert!(failure.to_string().contains("invalid seed"), "{failure}");
        }
    }

    #[test]
    fn a_flag_without_a_value_switches_fault_injection_on() {
        let allowed = |line| settings(line).over(Config::default()).allow_fault_injection;
        assert!(allowed("--allow-fault-injection"));
        assert!(!allowed("--allow-fault-injection=false"));
    }

    #[test]
    fn an_unknown_setting_in_the_file_is_refused_by_name() {
        let failure = file("prot = 7000\n").unwrap_err();
        assert_eq!(failure.code(), 2);
        assert!(failure.to_string().contains("prot"), "{failure}");
        assert!(file("port = 70000\n").unwrap_err().to_string().contains("port"));
    }

    #[test]
    fn a_misspelt_setting_suggests_the_nearest_of_all_names() {
        for (line, end) in [
            ("memroy_bytes = '2GiB'", "`memory_bytes`?"),
            ("data-dir = 'd'", "`data_dir`?"),
            ("seed = ['a:1']", "`seeds`?"),
            ("http_prot = 1", "`http_port`?"),
            ("tls_cert = 'c'", "`tls_cert_file`?"),
            ("xyzzy = 1", "lists the settings"),
        ] {
            let why = file(line).unwrap_err().to_string();
            assert!(why.ends_with(end) && !why.contains("expected"), "{why}");
        }
    }

    #[test]
    fn values_out_of_range_are_bad_usage() {
        for line in ["--shards 0", "--shards 65", "--replicas 8", "--port 65536", "--host here"] {
            let words = std::iter::once("test").chain(line.split_whitespace());
            assert!(Line::try_parse_from(words).is_err(), "{line}");
        }
        assert_eq!(settings("--host localhost").host, Some(IpAddr::V4(Ipv4Addr::LOCALHOST)));
    }
}
