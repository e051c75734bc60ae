//! Settings of `serve` for the mode of the cluster: `--mode`, `--peers`, `--primary`, `--redirect`.
//!
//! Only mistakes that one node can see are refused here. The nodes compare their modes and peer
//! lists with one another before they bootstrap.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use peerage_core::api::Mode;
use peerage_core::config::Config;
use peerage_core::limits::REPLICAS_MAX;
use peerage_server::{NodeOptions, may_belong_to};
use serde::Deserialize;

use super::cluster_settings::Requested;
use crate::cli::failure::Failure;

/// Given as flags, as variables or in the file.
#[derive(Args, Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ModeSettings {
    /// How the cluster orders writes; fixed when it is created [default: primary-secondary with
    /// --peers, else that of the existing cluster, else masterless]
    #[arg(long, env = "PEERAGE_MODE", hide_env_values = true)]
    mode: Option<ModeWord>,
    /// The other members, comma-separated: ID:PORT:CLUSTER_PORT on this host, or
    /// ID@HOST:PORT:CLUSTER_PORT
    #[arg(long, value_name = "PEER", value_delimiter = ',', num_args = 1..)]
    #[arg(env = "PEERAGE_PEERS", hide_env_values = true)]
    #[expect(clippy::doc_markdown, reason = "this is help text")]
    pub(crate) peers: Option<Vec<String>>,
    /// Prefer this node in the first election of a new primary-secondary cluster
    #[arg(long, env = "PEERAGE_PRIMARY", hide_env_values = true)]
    #[arg(value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    primary: Option<bool>,
    /// As a secondary, answer writes with "Not primary" instead of forwarding them
    #[arg(long, env = "PEERAGE_REDIRECT", hide_env_values = true)]
    #[arg(value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    redirect: Option<bool>,
}

/// Values of `--mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ModeWord {
    /// Keys are spread over the nodes, and every replica accepts writes
    Masterless,
    /// Every node holds all keys, and an elected primary orders all reads and writes
    PrimarySecondary,
}

/// One entry of `--peers`.
#[derive(Debug)]
struct Peer<'a> {
    name: &'a str,
    /// `None` means this node's host.
    host: Option<&'a str>,
    port: u16,
    cluster_port: u16,
}

impl ModeWord {
    pub(crate) fn mode(self) -> Mode {
        match self {
            Self::Masterless => Mode::Masterless,
            Self::PrimarySecondary => Mode::PrimarySecondary,
        }
    }
}

impl ModeSettings {
    /// The names of these settings in the file.
    pub(super) const KEYS: [&str; 4] = ["mode", "peers", "primary", "redirect"];

    /// Overrides `base` with the settings that were given. Peers imply the mode.
    pub(super) fn over(&self, base: Self) -> Self {
        let peers = self.peers.clone().or(base.peers);
        let implied = peers.as_ref().map(|_| ModeWord::PrimarySecondary);
        Self {
            mode: self.mode.or(base.mode).or(implied),
            peers,
            primary: self.primary.or(base.primary),
            redirect: self.redirect.or(base.redirect),
        }
    }

    /// Checks the settings and passes them on. The peers become seeds.
    pub(super) fn apply(
        &self,
        config: &mut Config,
        options: &mut NodeOptions,
        requested: &Requested,
    ) -> Result<(), Failure> {
        let mut peers = self.members(config).map_err(Failure::Usage)?;
        if let Some(index) = peers.iter().position(|it| config.node_id.as_deref() == Some(it.name))
        {
            peers.remove(index).apply_own_port(config, options).map_err(Failure::Usage)?;
        }
        if self.mode == Some(ModeWord::PrimarySecondary) && peers.len() >= REPLICAS_MAX.into() {
            return Err(Failure::Usage(too_many_members()));
        }
        self.check(requested).map_err(Failure::Usage)?;
        config.seeds.extend(peers.iter().map(|peer| peer.seed(config.host)));
        if let (Some(name), None) = (&config.node_id, &requested.data_dir) {
            config.data_dir = self.default_directory(config, name);
        }
        options.cluster.peer_names = peers.iter().map(|peer| peer.name.to_owned()).collect();
        options.cluster.mode = self.mode.map(ModeWord::mode);
        options.cluster.prefers_primary = self.primary.unwrap_or_default();
        options.redirect = self.redirect.unwrap_or_default();
        Ok(())
    }

    /// A node with `--peers` has a directory of its own, so that several can start in one folder.
    /// It keeps the ordinary one if its data is only there, and finds its own without the flag.
    fn default_directory(&self, config: &Config, name: &str) -> PathBuf {
        let (shared, own) = (&config.data_dir, own_directory(&config.data_dir, name));
        let (has_shared, has_own) = (may_belong_to(shared, name), may_belong_to(&own, name));
        let takes_own = if self.peers.is_some() {
            has_own || !has_shared
        } else {
            let wants_other = !config.seeds.is_empty() || self.mode == Some(ModeWord::Masterless);
            has_own && !has_shared && !wants_other
        };
        if takes_own { own } else { shared.clone() }
    }

    fn check(&self, requested: &Requested) -> Result<(), String> {
        if self.mode == Some(ModeWord::PrimarySecondary) {
            let layout = [
                ("--replicas", requested.replicas.is_some()),
                ("--partitions", requested.partitions.is_some()),
            ];
            return first_given(layout).map_or(Ok(()), |flag| {
                Err(format!(
                    "{flag} does not apply in primary-secondary mode, where every member holds \
                     all keys; leave it out"
                ))
            });
        }
        let flags = [
            ("--primary", self.primary == Some(true)),
            ("--redirect", self.redirect == Some(true)),
        ];
        first_given(flags)
            .map_or(Ok(()), |flag| Err(format!("{flag} needs --mode primary-secondary")))
    }

    /// The peers. The list may include this node, so that all members can share one list.
    fn members(&self, config: &Config) -> Result<Vec<Peer<'_>>, String> {
        let Some(entries) = &self.peers else { return Ok(Vec::new()) };
        let parsed = entries
            .iter()
            .map(|entry| Peer::parse(entry.trim()).ok_or_else(|| invalid_peer(entry, entries)));
        let parsed: Vec<Peer<'_>> = parsed.collect::<Result<_, _>>()?;
        let Some(me) = config.node_id.as_deref() else {
            return Err(String::from(
                "--peers needs --node-id, the id that the peers know it by. For a cluster without \
                 a primary, use --seed HOST:CLUSTER_PORT instead",
            ));
        };
        let (mut names, mut seeds, mut peers) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
        for (entry, peer) in entries.iter().zip(parsed) {
            let name = peer.name;
            let is_here = peer.port == config.port && peer.is_on_host_of(config);
            if !names.insert(name) {
                return Err(format!("duplicate id: --peers names {name} twice"));
            } else if !seeds.insert(peer.seed(config.host)) {
                return Err(format!("--peers gives {name} the address of another peer"));
            } else if name == me && !is_here {
                return Err(format!(
                    "duplicate id: this node is {me}, and --peers names another {me} ({entry}); \
                     give every node its own --node-id"
                ));
            } else if name != me && is_here {
                return Err(format!("--peers gives {name} the address of this node, {me}"));
            }
            peers.push(peer);
        }
        Ok(peers)
    }
}

impl<'a> Peer<'a> {
    fn parse(entry: &'a str) -> Option<Self> {
        let port = |text: &str| text.parse().ok().map(NonZeroU16::get);
        let (rest, cluster_port) = entry.rsplit_once(':')?;
        let (rest, client_port) = rest.rsplit_once(':')?;
        let (name, host) = rest.split_once('@').map_or((rest, None), |(id, at)| (id, Some(at)));
        // Without this check, ID:HOST:PORT:CLUSTER_PORT would pass for a peer on this host.
        let is_valid = !name.is_empty() && host.map_or(!name.contains(':'), |it| !it.is_empty());
        let (port, cluster_port) = (port(client_port)?, port(cluster_port)?);
        (is_valid && port != cluster_port).then_some(Self { name, host, port, cluster_port })
    }

    /// Makes this node reachable at the cluster port of its own entry, where its peers will look.
    fn apply_own_port(&self, config: &mut Config, options: &NodeOptions) -> Result<(), String> {
        let (flag, port) = match options.advertise_cluster_port {
            Some(port) => ("--advertise-cluster-port", port),
            None => ("--cluster-port", *config.cluster_port.get_or_insert(self.cluster_port)),
        };
        if port == self.cluster_port {
            return Ok(());
        }
        Err(format!(
            "--peers gives this node, {}, the cluster port {}, but {flag} is {port}; make them \
             equal",
            self.name, self.cluster_port
        ))
    }

    /// Its `HOST:CLUSTER_PORT`, as seen from a node that listens on `own`.
    fn seed(&self, own: IpAddr) -> String {
        let local = if own.is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { own };
        match self.host.map(|host| (host, host.parse::<IpAddr>())) {
            None => SocketAddr::new(local, self.cluster_port).to_string(),
            Some((_, Ok(ip))) => SocketAddr::new(ip, self.cluster_port).to_string(),
            Some((host, Err(_))) => format!("{host}:{}", self.cluster_port),
        }
    }

    fn is_on_host_of(&self, config: &Config) -> bool {
        self.host.map(|host| host.trim_matches(['[', ']'])).is_none_or(|host| {
            host.parse() == Ok(config.host)
                || config.advertise_host.as_deref() == Some(host)
                || host == "localhost" && config.host.is_loopback()
        })
    }
}

/// The refusal of an entry of `--peers`. Plain addresses were probably meant as seeds.
fn invalid_peer(entry: &str, entries: &[String]) -> String {
    let seeds = super::seeds::parse(entries).map(|seeds| seeds.join(","));
    format!(
        "invalid peer {entry:?}. To join other nodes, give their cluster ports (by default the \
         client port + 1000) as seeds: --seed {}. --peers is for a cluster with a primary, and \
         takes ID:PORT:CLUSTER_PORT or ID@HOST:PORT:CLUSTER_PORT, such as node2:6380:7380",
        seeds.as_deref().unwrap_or("HOST:CLUSTER_PORT")
    )
}

fn own_directory(shared: &Path, name: &str) -> PathBuf {
    let mut own = shared.as_os_str().to_owned();
    own.push(format!("-{}", name.replace('/', "_")));
    own.into()
}

/// The refusal of a primary-secondary cluster with more members than a key can have replicas.
pub(crate) fn too_many_members() -> String {
    format!("a primary-secondary cluster has at most {REPLICAS_MAX} members")
}

fn first_given<const N: usize>(flags: [(&'static str, bool); N]) -> Option<&'static str> {
    flags.into_iter().find_map(|(flag, is_given)| is_given.then_some(flag))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::serve::settings::{Loaded, Settings};

    const NODE_1: &str = "--mode primary-secondary --node-id node1";

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        settings: Settings,
    }

    fn load(line: &str) -> Result<Loaded, Failure> {
        let words = std::iter::once("test").chain(line.split_whitespace());
        Line::try_parse_from(words).unwrap().settings.load()
    }

    #[test]
    fn peers_become_seeds_and_the_list_may_include_the_node_itself() {
        let peers = "node1:6379:7379,b:6380:7380,c@db.example:6379:7379,d@::1:1:2,e@[::1]:3:4";
        let Loaded { config, options, .. } =
            load(&format!("{NODE_1} --peers {peers} --primary --redirect")).unwrap();
        assert_eq!(config.seeds, ["127.0.0.1:7380", "db.example:7379", "[::1]:2", "[::1]:4"]);
        assert_eq!(options.cluster.peer_names, ["b", "c", "d", "e"]);
        assert_eq!(options.cluster.mode, Some(Mode::PrimarySecondary));
        assert!(options.cluster.prefers_primary && options.redirect);
    }

    #[test]
    fn a_node_takes_its_cluster_port_from_its_own_entry() {
        let port = |flags: &str| {
            let loaded = load(&format!("{NODE_1} --peers node1:6379:9,b:1:2 {flags}"));
            loaded.map(|it| it.config.cluster_port).map_err(|failure| failure.code())
        };
        assert_eq!(port(""), Ok(Some(9)));
        assert_eq!(port("--cluster-port 8 --advertise-cluster-port 9"), Ok(Some(8)));
        assert_eq!(port("--cluster-port 8"), Err(2));
        assert_eq!(port("--advertise-cluster-port 8"), Err(2));
    }

    #[test]
    fn peers_imply_the_mode_and_a_data_directory_of_the_nodes_own() {
        let loaded = load("--node-id a --peers b:1:2 --primary").unwrap();
        assert_eq!(loaded.options.cluster.mode, Some(Mode::PrimarySecondary));
        assert_eq!(loaded.config.data_dir, Path::new("peerage-data-a"));
        let line = "--node-id a --peers b:1:2 --mode masterless --data-dir peerage-data";
        let loaded = load(line).unwrap();
        assert_eq!(loaded.options.cluster.mode, Some(Mode::Masterless));
        assert_eq!(loaded.config.data_dir, Path::new("peerage-data"));
        assert_eq!(load("--node-id a").unwrap().config.data_dir, Path::new("peerage-data"));
    }

    #[test]
    fn a_node_with_peers_keeps_the_directory_that_an_earlier_release_gave_it() {
        let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/e919b45/single");
        let used = fixtures.join("n1");
        let config = Config { data_dir: used.clone(), ..Config::default() };
        let modes = ModeSettings { peers: Some(Vec::new()), ..ModeSettings::default() };
        assert_eq!(modes.default_directory(&config, "n1"), used);
        assert_eq!(modes.default_directory(&config, "a/b"), fixtures.join("n1-a_b"));
    }

    #[test]
    fn the_file_holds_these_settings_and_flags_override_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "mode = \"primary-secondary\"\nnode_id = \"a\"\npeers = [\"b:1:2\"]\n\
                    primary = true\nredirect = true\n";
        std::fs::write(&file, text).unwrap();
        let loaded = load(&format!("--config {} --primary=false", file.path().display())).unwrap();
        assert_eq!(loaded.config.seeds, ["127.0.0.1:2"]);
        assert!(loaded.options.redirect && !loaded.options.cluster.prefers_primary);
    }

    #[test]
    fn mistakes_are_bad_usage_and_are_named() {
        let seven = (1..=7).map(|it| format!("p{it}:{it}:1{it}")).collect::<Vec<_>>().join(",");
        for (flags, expected) in [
            ("--peers b:6380", "invalid peer"),
            ("--peers :6380:7380", "invalid peer"),
            ("--peers b@:6380:7380", "invalid peer"),
            ("--peers b:0:7380", "invalid peer"),
            ("--peers b:6380:6380", "invalid peer"),
            ("--peers b:host:6380:7380", "invalid peer"),
            ("--peers b:1:2,", "invalid peer"),
            ("--peers b:1:2,b:3:4", "duplicate id"),
            ("--peers node1:6380:7380", "duplicate id"),
            ("--peers node1@elsewhere:6379:7379", "duplicate id"),
            ("--peers b:1:2,c:1:2", "address of another peer"),
            ("--peers b:6379:7379", "address of this node"),
            (&format!("--peers {seven}"), "at most 7 members"),
            ("--replicas 3", "--replicas does not apply"),
            ("--partitions 16", "--partitions does not apply"),
        ] {
            let failure = load(&format!("{NODE_1} {flags}")).unwrap_err();
            assert!(failure.code() == 2 && failure.to_string().contains(expected), "{failure}");
        }
        for (line, expected) in [
            ("--primary", "--primary needs --mode"),
            ("--mode masterless --redirect", "--redirect needs --mode"),
            ("--node-id a --peers b:1:2 --replicas 2", "--replicas does not apply"),
            ("--mode primary-secondary --peers b:1:2", "needs --node-id"),
        ] {
            assert!(load(line).unwrap_err().to_string().contains(expected), "{line}");
        }
    }
}
