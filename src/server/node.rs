//! A node's lifecycle and public handle: startup, status and shutdown.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, RwLock};
use std::thread::JoinHandle;
use std::time::Duration;

use peerage_core::api::{Mode, Replication, Tokens};
use peerage_core::causality::{NodeId, PartitionClock};
use peerage_core::cluster::{
    Cluster, GOSSIP_MS_DEFAULT, Phase, RollbackStatus, SITE_DEFAULT, Secret, Settings, View,
    check_site_name, qualified_zone, split_zone,
};
use peerage_core::config::Config;
use peerage_core::limits;
use peerage_core::shard::{self, HintBytes, Shard, ShardConfig, ShardId, SyncConfig};
use peerage_core::store::{Recovered, RecoveredShard, WalConfig, WalError};
use peerage_core::turn::Worker;
use peerage_core::wire::{Discovery, Facts, Readiness};
use rand::TryRng;
use rand::rngs::SysRng;
use thiserror::Error;
use tokio::net::TcpSocket;
use tokio::sync::watch;

use super::client::admission::{Admission, Bounds};
use super::client::per_address::Failures;
use super::client::rdb::RdbTransfers;
use super::data_dir::files::Files;
use super::data_dir::token_history::TokenHistory;
use super::data_dir::{Directory, DirectoryError, restored};
use super::exposure::{Exposure, advertised_host, is_host_name};
use super::fault_injection::Injection;
use super::health::Health;
use super::memory::{Budget, Memory};
use super::options::NodeOptions;
use super::os::clock::Clock;
use super::os::fd_limit;
use super::peer::links::Peers;
use super::peer::seeds;
use super::search::{self, IndexQueue};
use super::shared::{Security, Shared, Stage, Stats};
use super::threads::control::Sockets;
use super::threads::mailbox::Mailbox;
use super::threads::readers::{READERS, Readers};
use super::threads::wal::{OpenWal, WalQueue};
use super::threads::{self, control, readers, wal};
use super::tls::{Tls, renewal};
use super::{http, panic};

/// A running node. Dropping it is [`Node::kill`].
#[derive(Debug)]
pub struct Node {
    pub(super) shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    /// Signals once the peers have been told of the shutdown.
    announced: Option<Receiver<()>>,
    http: Option<http::Server>,
    /// Held until every thread has ended.
    _directory: Directory,
}

/// The reason why a node stopped unexpectedly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// A human-readable description, with advice.
    pub text: String,
    /// The process exit code.
    pub exit_code: u8,
}

/// Why a node did not start. Nothing was written, except perhaps a new identity.
#[derive(Debug, Error)]
pub enum StartError {
    /// The node would be reachable from other machines without authentication.
    #[error(
        "{host} can be reached from other machines, but this node has {missing}. `peerage init` \
         makes all that a node needs. Or set --cluster-secret-file (see `peerage secret`) and \
         --tokens-file (see `peerage token create`), or use a loopback address such as 127.0.0.1, \
         or, on an isolated test network, add --insecure-i-know"
    )]
    Exposed {
        /// The requested listen address.
        host: IpAddr,
        /// The missing credentials.
        missing: &'static str,
    },
    /// A setting is out of its range.
    #[error("{text}")]
    BadConfig {
        /// The setting and its valid range.
        text: String,
    },
    /// The certificate is not valid yet. A supervisor should try again, as it does after a failure.
    #[error("{text}; check the clock of this machine")]
    TooEarly {
        /// The file and its first day.
        text: String,
    },
    /// A port cannot be bound or listened on.
    #[error("cannot listen on {addr} for {whom}: {source}")]
    Listen {
        /// The port's purpose: clients or other nodes.
        whom: &'static str,
        /// The socket address.
        addr: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// The data directory cannot be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The log cannot be used.
    #[error("{path}: {source}")]
    Log {
        /// The log directory.
        path: PathBuf,
        /// The log's error.
        source: WalError,
    },
    /// The control plane's durable state, such as its Paxos promises, is lost or corrupt.
    #[error("{text}")]
    Refused {
        /// The reason, with advice.
        text: String,
    },
    /// The operating system could not provide a thread, a runtime or randomness.
    #[error("operating system error ({what}): {source}")]
    System {
        /// The requested resource.
        what: &'static str,
        /// The system's error.
        source: io::Error,
    },
}

impl StartError {
    /// The process exit code: 2 for bad usage, otherwise 1.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Exposed { .. } | Self::BadConfig { .. } => 2,
            Self::TooEarly { .. }
            | Self::Listen { .. }
            | Self::Directory(_)
            | Self::Log { .. }
            | Self::Refused { .. }
            | Self::System { .. } => 1,
        }
    }
}

impl Node {
    /// Starts all of a node's threads and returns once it is listening. Blocks during log recovery.
    #[expect(clippy::needless_pass_by_value, reason = "callers build the options for one start")]
    pub fn start(config: Config, options: NodeOptions) -> Result<Self, StartError> {
        check_settings(&config, &options)?;
        super::memory::warn_if_over_limit(&config);
        let clock = Clock::start();
        let addresses = Addresses::bind(&config, &options, clock)?;
        let directory = Directory::open(
            &config.data_dir,
            config.node_id.as_deref(),
            &addresses.advertised(addresses.client_port),
        )?;
        let restored = restored::open(&config.data_dir, options.is_restored)?;
        let name = directory.identity.name.clone();
        let shards = shard_count(&config);
        let mut wal = open_wal(&config, &options, &directory, shards, clock)?;
        let recovered = wal.take_recovered();
        let zone = qualified_zone(options.site.as_deref().unwrap_or(SITE_DEFAULT), &config.zone);
        let config = Config { zone, ..config };
        let cluster =
            control_plane(&config, &name, &directory, &addresses, shards, &recovered, clock)?;
        exposure(&config, &options).check_peers(cluster.has_peers())?;
        let mut cluster = cluster.with_options(options.cluster.clone());
        let mut clocks = recovered.shards.iter().flat_map(|shard| shard.clocks.values());
        let is_empty = clocks.all(PartitionClock::is_empty);
        cluster.set_empty(is_empty);
        check_unnamed_loss(&mut cluster, &name, &recovered)?;
        cluster.set_restored(restored);
        let has_fixed_port = config.cluster_port.unwrap_or(config.port) != 0;
        let may_be_stray = is_empty && config.seeds.is_empty() && has_fixed_port;
        for name in config.seeds.iter().filter(|seed| seeds::is_name(seed)) {
            cluster.set_seed_addresses(name, Vec::new());
        }
        let shared = share(config, &options, name, &directory, &addresses, shards, clock);
        shared.rdb.writer.get_or_init(|| options.rdb_writer);
        shared.publish_fingerprints();
        shared.stats.gauges.configure(options.slow_log, options.keyspace_events);
        if options.cluster.mode == Some(Mode::PrimarySecondary) {
            shared.stats.gauges.set_replication(Some(Replication::default()));
        }
        Discovery::of(&shared.stats.gauges).own.sentinel_port = options.sentinel_port;
        Discovery::of(&shared.stats.gauges).own.redis_cluster_port = options.redis_cluster_port;
        let mut node = Self {
            shared: Arc::new(shared),
            threads: Vec::new(),
            announced: None,
            http: addresses.http,
            _directory: directory,
        };
        node.start_wal(wal)?;
        node.start_shards(recovered, &options, restored.is_some())?;
        node.start_index(&options)?;
        node.start_control(cluster, addresses.sockets, may_be_stray)?;
        if let Some(http) = &node.http {
            http.attach(Arc::clone(&node.shared));
        }
        super::memory::release_to_os();
        Ok(node)
    }

    /// The address for clients (newline-JSON and RESP).
    pub fn client_addr(&self) -> SocketAddr {
        self.shared.client_addr
    }

    /// The address for other nodes.
    pub fn cluster_addr(&self) -> SocketAddr {
        self.shared.cluster_addr
    }

    /// The node's name, unique in the cluster.
    pub fn name(&self) -> &str {
        &self.shared.name
    }

    /// The node's permanent id.
    pub fn id(&self) -> NodeId {
        self.shared.identity.node
    }

    /// The node's current view of the cluster.
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.shared.view.borrow())
    }

    /// Subscribes to changes of the cluster view.
    pub fn views(&self) -> watch::Receiver<Arc<View>> {
        self.shared.view.subscribe()
    }

    /// The failure that stopped the node; `None` while it runs.
    pub fn failed(&self) -> Option<Failure> {
        self.shared.failure.borrow().clone()
    }

    /// Subscribes to the node's failure.
    pub fn failures(&self) -> watch::Receiver<Option<Failure>> {
        self.shared.failure.subscribe()
    }

    /// The node's counters since startup.
    #[cfg(test)]
    pub(crate) fn metrics(&self) -> &super::metrics::Metrics {
        &self.shared.stats.metrics
    }

    /// The URL of the console, if the node serves HTTP.
    pub fn http_url(&self) -> Option<String> {
        let scheme = if self.shared.security.tls.is_some() { "https" } else { "http" };
        Some(format!("{scheme}://{}/", self.http.as_ref()?.addr))
    }

    /// Whether the node is the primary of a primary-secondary cluster.
    pub fn is_primary(&self) -> bool {
        self.shared.stats.gauges.replication().is_some_and(|it| it.primary == Some(self.id()))
    }

    /// Why the node is not ready, leaving aside replicas that are rebuilding.
    pub fn obstacle(&self) -> Option<String> {
        Readiness::of(&self.view(), &self.shared.stats.gauges, None).obstacle
    }

    /// The name and the bytes of each part of the memory that is charged to the budget.
    pub fn memory_parts(&self) -> Vec<(&'static str, usize)> {
        crate::memory_parts::charged(&self.shared)
    }

    /// Replaces the accepted client tokens, if the node requires any. Connections whose token is
    /// gone must authenticate again.
    pub fn replace_tokens(&self, tokens: Tokens) {
        self.shared.replace_tokens(tokens);
    }

    /// Replaces the cluster secrets, if the node has any. Peers that have one of them stay linked.
    pub fn replace_secrets(&self, secrets: Vec<Secret>) {
        self.shared.replace_secrets(secrets);
    }

    /// Applies `memory_bytes` and `sync_bytes_per_s`, or neither if one is out of range.
    pub fn set_limits(&self, config: &Config) -> Result<(), StartError> {
        self.shared.set_limits(config)
    }

    /// Reads the TLS files again, if the node has any, and reports the outcome.
    pub fn reload_certificates(&self) {
        renewal::reload(&self.shared);
    }

    /// Shows in STATUS why the last reload of one kind of file has failed, or that it has not.
    pub fn report_reload(&self, kind: &'static str, failure: Option<String>) {
        self.shared.report_reload(kind, failure);
    }

    /// Shuts down gracefully: stops accepting connections, drains in-flight requests (10 s at
    /// most), hands the lead of its partitions to other nodes, tells them and fsyncs the log.
    /// Blocks until every thread has exited.
    pub fn shutdown(mut self) {
        self.shared.advance(Stage::Draining);
        if !self.shared.has_ended() {
            if let Some(http) = &self.http {
                http.drain(DRAIN_TIMEOUT);
            }
            self.shared.admission.wait_until_none(DRAIN_TIMEOUT);
            if let Some(announced) = self.announced.take() {
                // After a timeout, the peers' failure detectors notice instead.
                let _ = announced.recv_timeout(ANNOUNCE_TIMEOUT);
            }
            // Fails only if the node failed meanwhile, which has been reported.
            let _ = self.shared.wal.finish().recv_timeout(SYNC_TIMEOUT);
            self.shared.index.keep_at_stop();
        }
        drop(self);
    }

    /// Stops immediately, like a process crash: no draining, no notice to peers and no fsync.
    /// Blocks until every thread has exited.
    pub fn kill(self) {
        drop(self);
    }

    fn start_wal(&mut self, wal: OpenWal) -> Result<(), StartError> {
        self.shared.readers.open(wal.files());
        for index in 0..READERS {
            let files = wal.files();
            self.spawn(&format!("reader-{index}"), move |shared| readers::run(shared, &files))?;
        }
        let (elsewhere, work) = mpsc::channel();
        let files = wal.files();
        let injection = Injection::new(random()?);
        self.spawn("log-files", move |shared| {
            wal::run_maintenance(shared, &files, &work, injection);
        })?;
        self.spawn("log", move |shared| wal::run(shared, wal, elsewhere))
    }

    fn start_shards(
        &mut self,
        found: Recovered,
        options: &NodeOptions,
        is_restored: bool,
    ) -> Result<(), StartError> {
        let shards = self.shared.shard_count();
        let rebuilding = found.damage.unnamed || !found.damage.partitions.is_empty();
        for (index, shard) in (0..).zip(found.shards) {
            let RecoveredShard { store, clocks, stamps, expiring, refused, is_complete } = shard;
            let hlc = found.hlc;
            let recovered = shard::Recovered {
                clocks,
                rebuilding,
                hlc,
                stamps,
                expiring,
                refused,
                is_complete,
            };
            let shard = ShardId(index);
            let bytes_per_s = self.shared.config.sync_bytes_per_s;
            let dots_named = self.shared.memory.budget().dots_named();
            let sync = SyncConfig { dots_named, bytes_per_s, ..SyncConfig::default() };
            let hint_bytes = HintBytes(self.shared.config.hint_bytes_max);
            let seed = random()?;
            let config = ShardConfig { shard, shards, seed, sync, recovered, hint_bytes };
            let mut core = Shard::new(config);
            core.set_loss_fingerprint(found.damage.fingerprint());
            core.set_restored(is_restored);
            core.set_segment_bytes(self.shared.config.segment_bytes);
            core.set_content_check_pause_ms(Some(limits::CONTENT_CHECK_PAUSE_MS));
            core.set_redirect(options.redirect);
            core.set_page_bytes(options.page_bytes);
            core.set_keyspace_events(options.keyspace_events);
            core.set_awaits_bootstrap(!options.cluster.peer_names.is_empty());
            self.shared.memory.parts.add_account(shard, core.account());
            let worker = Worker::new(core, store);
            self.spawn(&format!("shard-{index}"), move |shared| {
                if let Err(error) = threads::shard::run(shared, shard, worker) {
                    shared.fail(Failure::no_runtime(&error));
                }
            })?;
        }
        Ok(())
    }

    fn start_index(&mut self, options: &NodeOptions) -> Result<(), StartError> {
        let folder = self.shared.config.data_dir.join("index");
        let model_dir = options.model_dir.clone().unwrap_or_else(search::default_model_dir);
        self.spawn("index", move |shared| search::run(shared, &folder, model_dir))
    }

    fn start_control(
        &mut self,
        cluster: Cluster,
        sockets: Sockets,
        may_be_stray: bool,
    ) -> Result<(), StartError> {
        let (started, starting) = mpsc::channel();
        let (tell, announced) = mpsc::channel();
        let plane = control::ControlArguments {
            cluster,
            sockets,
            may_be_stray,
            seed: random()?,
            started,
            announced: tell,
        };
        self.spawn("control", move |shared| {
            if let Err(error) = control::run(shared, plane) {
                shared.fail(Failure::no_runtime(&error));
            }
        })?;
        self.announced = Some(announced);
        // The thread always reports, unless it could not create its runtime.
        starting.recv().unwrap_or_else(|mpsc::RecvError| {
            let source = io::Error::other("the control thread exited");
            Err(StartError::System { what: "runtime", source })
        })
    }

    fn spawn(
        &mut self,
        what: &str,
        body: impl FnOnce(&Arc<Shared>) + Send + 'static,
    ) -> Result<(), StartError> {
        let shared = Arc::clone(&self.shared);
        let name = format!("the {what} thread");
        let thread = std::thread::Builder::new()
            .name(what.to_owned())
            .spawn(move || panic::guard(&shared, &name, body))
            .map_err(|source| StartError::System { what: "thread", source })?;
        self.threads.push(thread);
        Ok(())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.shared.advance(Stage::Ended);
        for thread in self.threads.drain(..) {
            // A panic has already been reported by the thread's guard.
            let _ = thread.join();
        }
    }
}

impl Failure {
    fn no_runtime(error: &io::Error) -> Self {
        Self { text: format!("cannot create the async runtime: {error}"), exit_code: 1 }
    }
}

/// The timeout for draining client requests at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for handing logs over and notifying peers at shutdown.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for the final fsync at shutdown.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum length of a node name, which appears in tables and in every handshake.
const NAME_BYTES_MAX: usize = 64;
/// The default cluster port is the client port plus this offset.
const CLUSTER_PORT_OFFSET: u16 = 1_000;

/// Everything that a start checks before it opens a port or its data directory.
pub fn check_settings(config: &Config, options: &NodeOptions) -> Result<(), StartError> {
    check(config)?;
    check_optional_ports(config, options)?;
    if options.is_restored && config.data_dir.join("identity").try_exists().is_ok_and(|it| !it) {
        let text = format!(
            "--restored needs the data directory of a node, and {} is none; nothing was changed. \
             Restore it first, or start an empty node with --replace",
            config.data_dir.display()
        );
        return Err(StartError::BadConfig { text });
    }
    check_site(config, options).map_err(|text| StartError::BadConfig { text })?;
    let exposure = exposure(config, options);
    exposure.check(config)?;
    exposure.check_peers(!config.seeds.is_empty())?;
    load_tls(options, &advertised_host(config)?)?;
    exposure.check_encryption(config, &options.tls)?;
    if let Some(name) = options.http_hosts.iter().find(|name| !is_host_name(name)) {
        let text = format!("http-hosts takes host names without a scheme or port, not {name:?}");
        return Err(StartError::BadConfig { text });
    }
    let shares = fd_limit::shares();
    if shares.clients(shard_count(config)).is_none() {
        let text = format!(
            "the limit of {} open files leaves too few for clients; raise it with `ulimit -n` or \
             systemd's LimitNOFILE",
            shares.limit
        );
        return Err(StartError::BadConfig { text });
    }
    Ok(())
}

fn check_optional_ports(config: &Config, options: &NodeOptions) -> Result<(), StartError> {
    let cluster_port = config.cluster_port.or(config.port.checked_add(CLUSTER_PORT_OFFSET));
    let mut taken = vec![Some(config.port), cluster_port, options.http_port];
    for (name, port) in [
        ("sentinel-port", options.sentinel_port),
        ("redis-cluster-port", options.redis_cluster_port),
    ] {
        if port.is_some() && taken.contains(&port) {
            let text = format!("{name} must differ from the other ports of the node");
            return Err(StartError::BadConfig { text });
        }
        taken.push(port);
    }
    Ok(())
}

fn check_site(config: &Config, options: &NodeOptions) -> Result<(), String> {
    let site = options.site.as_deref().unwrap_or(split_zone(&config.zone).0);
    if site != SITE_DEFAULT && options.cluster.mode == Some(Mode::PrimarySecondary) {
        return Err(String::from("sites exist only in masterless mode; omit --site or --mode"));
    }
    check_site_name(site)
}

/// The number of shard threads that a node with these settings runs.
pub fn shard_count(config: &Config) -> u16 {
    let cores = || std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    config.shards.unwrap_or_else(|| Budget::of(config).shards(cores()))
}

/// The memory budget of a node with these settings, in bytes.
pub fn memory_budget(config: &Config) -> usize {
    Budget::of(config).total
}

pub(crate) fn check(config: &Config) -> Result<(), StartError> {
    let bad = |text: String| Err(StartError::BadConfig { text });
    if config.shards.is_some_and(|shards| shards == 0 || shards > limits::SHARDS_MAX) {
        return bad(format!("shards must be 1 to {}", limits::SHARDS_MAX));
    }
    if config.node_id.as_ref().is_some_and(|name| !is_name(name)) {
        return bad(format!("node-id must be 1 to {NAME_BYTES_MAX} bytes of printable text"));
    }
    if config.replicas == 0 || config.replicas > limits::REPLICAS_MAX {
        return bad(format!("replicas must be 1 to {}", limits::REPLICAS_MAX));
    }
    if !config.partitions.is_power_of_two() || config.partitions > limits::PARTITIONS_MAX {
        let max = limits::PARTITIONS_MAX;
        return bad(format!("partitions must be a power of two, at most {max}"));
    }
    if config.value_bytes_max == 0 || config.value_bytes_max > limits::VALUE_BYTES_CEILING {
        let max = limits::VALUE_BYTES_CEILING;
        return bad(format!("value-bytes-max must be 1 to {max}"));
    }
    let segments = limits::SEGMENT_BYTES_MIN..=limits::SEGMENT_BYTES_CEILING;
    if !segments.contains(&config.segment_bytes) {
        let (min, max) = segments.into_inner();
        return bad(format!("segment-bytes must be {min} to {max}"));
    }
    check_clients(config)?;
    if config.memory_bytes.is_some_and(|bytes| bytes < limits::MEMORY_BYTES_MIN) {
        return bad(format!("memory-bytes must be at least {}", limits::MEMORY_BYTES_MIN));
    }
    if config.sync_bytes_per_s < limits::SYNC_BYTES_PER_S_MIN {
        return bad(format!("sync-bytes-per-s must be at least {}", limits::SYNC_BYTES_PER_S_MIN));
    }
    if config.cluster_port.is_none() && config.port.checked_add(CLUSTER_PORT_OFFSET).is_none() {
        let max = u16::MAX - CLUSTER_PORT_OFFSET;
        return bad(format!("--cluster-port is required when the port is above {max}"));
    }
    Ok(())
}

/// Validates the client limits and timeouts.
fn check_clients(config: &Config) -> Result<(), StartError> {
    let connections = 1..=limits::CONNECTIONS_CEILING;
    let times = 1..=limits::CLIENT_TIMEOUT_MS_CEILING;
    let per_address = config.connections_per_address_max;
    let wrong = if !connections.contains(&config.connections_max) {
        format!("connections-max must be 1 to {}", limits::CONNECTIONS_CEILING)
    } else if per_address.is_some_and(|number| !connections.contains(&number)) {
        format!("connections-per-address-max must be 1 to {}", limits::CONNECTIONS_CEILING)
    } else if config.client_bytes_max < limits::CLIENT_BYTES_MIN {
        format!("client-bytes-max must be at least {}", limits::CLIENT_BYTES_MIN)
    } else {
        let max_wait = [
            ("first-request-ms", config.first_request_ms.max(1)),
            ("auth-ms", config.auth_ms),
            ("request-ms", config.request_ms),
            ("unread-ms", config.unread_ms),
        ];
        match max_wait.into_iter().find(|(_, ms)| !times.contains(ms)) {
            Some((name, _)) => format!("{name} must be 1 to {}", limits::CLIENT_TIMEOUT_MS_CEILING),
            None => return Ok(()),
        }
    };
    Err(StartError::BadConfig { text: wrong })
}

fn load_tls(options: &NodeOptions, host: &str) -> Result<Option<Arc<Tls>>, StartError> {
    let tls = Tls::load(&options.tls, host).map_err(|why| {
        let text = why.text;
        if why.is_early { StartError::TooEarly { text } } else { StartError::BadConfig { text } }
    })?;
    Ok(tls.map(Arc::new))
}

fn exposure(config: &Config, options: &NodeOptions) -> Exposure {
    Exposure::of(config, !options.secrets.is_empty(), options.tokens.is_some())
}

/// Whether `name` is a valid node name: printable and short.
fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.chars().any(char::is_control)
}

fn random() -> Result<u64, StartError> {
    SysRng
        .try_next_u64()
        .map_err(|error| StartError::System { what: "randomness", source: io::Error::other(error) })
}

/// A node's addresses and its sockets, which are bound but not listening yet. Only the HTTP port
/// answers already.
struct Addresses {
    clients: SocketAddr,
    peers: SocketAddr,
    /// The advertised host, without a port.
    host: String,
    /// The ports at which others reach it.
    client_port: u16,
    cluster_port: u16,
    sockets: Sockets,
    tls: Option<Arc<Tls>>,
    http: Option<http::Server>,
}

impl Addresses {
    fn bind(config: &Config, options: &NodeOptions, clock: Clock) -> Result<Self, StartError> {
        let host = advertised_host(config)?;
        let cluster_port = match (config.cluster_port, config.port) {
            (Some(port), _) => port,
            (None, 0) => 0,
            (None, port) => port + CLUSTER_PORT_OFFSET,
        };
        let (client_socket, clients) = bind("clients", config.host, config.port)?;
        let (peer_socket, peers) = bind("other nodes", config.host, cluster_port)?;
        let mut sockets = Sockets { clients: vec![(client_socket, clients)], peers: peer_socket };
        for port in options.sentinel_port.into_iter().chain(options.redis_cluster_port) {
            sockets.clients.push(bind("clients", config.host, port)?);
        }
        let client_port = options.advertise_port.unwrap_or(clients.port());
        let cluster_port = options.advertise_cluster_port.unwrap_or(peers.port());
        let tls = load_tls(options, &host)?;
        let http = options.http_port.map(|port| {
            let hosts = [&options.http_hosts[..], std::slice::from_ref(&host)].concat();
            let connections_max = http_connections(config);
            let settings = http::Settings { hosts, tls: tls.clone(), connections_max, clock };
            http::Server::start(bind("HTTP", config.host, port)?, config, settings)
        });
        let http = http.transpose()?;
        Ok(Self { clients, peers, host, client_port, cluster_port, sockets, tls, http })
    }

    /// The advertised HOST:PORT of a bound socket.
    fn advertised(&self, port: u16) -> String {
        if self.host.contains(':') {
            format!("[{}]:{port}", self.host)
        } else {
            format!("{}:{port}", self.host)
        }
    }
}

/// The connections of an HTTP port: at most a quarter of the descriptors that clients may have.
fn http_connections(config: &Config) -> usize {
    let clients = fd_limit::shares().clients(shard_count(config)).unwrap_or(0);
    limits::HTTP_CONNECTIONS_MAX.min(clients / 4)
}

fn open_wal(
    config: &Config,
    options: &NodeOptions,
    directory: &Directory,
    shards: u16,
    clock: Clock,
) -> Result<OpenWal, StartError> {
    let budget = Budget::of(config).without(options.withheld_bytes);
    let settings = WalConfig {
        node: directory.identity.node,
        shards,
        segment_bytes: budget.segment_bytes(config.segment_bytes),
        durability: config.durability,
        cache_bytes: budget.stores / limits::CACHE_SHARE,
        memory_bytes: budget.stores,
        scrub_ms: Some(limits::SCRUB_MS),
        calm_ms: limits::COMPACTION_IDLE_MS,
        seed: random()?,
    };
    let files = Files::new(directory.wal.clone());
    OpenWal::open(settings, files, clock)
        .map_err(|source| StartError::Log { path: directory.wal.clone(), source })
}

/// Tells the operator and the control plane if recovery could not identify what it has lost.
fn check_unnamed_loss(
    cluster: &mut Cluster,
    name: &str,
    recovered: &Recovered,
) -> Result<(), StartError> {
    if !recovered.damage.unnamed {
        return Ok(());
    }
    tracing::warn!(
        node = name,
        "the log has lost unknown records, so this node bootstraps no cluster and is rebuilt from \
         the other replicas. A key without an intact copy there may be stale or missing"
    );
    cluster
        .on_unnamed_loss(recovered.damage.fingerprint())
        .map_err(|refusal| StartError::Refused { text: refusal.to_string() })
}

fn control_plane(
    config: &Config,
    name: &str,
    directory: &Directory,
    addresses: &Addresses,
    shards: u16,
    recovered: &Recovered,
    clock: Clock,
) -> Result<Cluster, StartError> {
    for region in &recovered.damage.regions {
        tracing::warn!(node = name, "corruption in the log: {region}");
    }
    if !recovered.damage.slots.is_empty() {
        let text = format!(
            "this node's cluster metadata in {} is corrupt; restore the directory from a backup, \
             or empty the data directory and start with --replace",
            directory.wal.display()
        );
        return Err(StartError::Refused { text });
    }
    let settings = Settings {
        public_key: directory.identity.public_key,
        name: name.to_owned(),
        zone: config.zone.clone(),
        cluster_addr: addresses.advertised(addresses.cluster_port),
        client_addr: addresses.advertised(addresses.client_port),
        seeds: config.seeds.clone(),
        partitions: config.partitions,
        replicas: config.replicas,
        shards,
        gossip_ms: GOSSIP_MS_DEFAULT,
        seed: random()?,
    };
    Cluster::new(settings, &recovered.control, recovered.lsn, clock.now())
        .map_err(|refusal| StartError::Refused { text: refusal.to_string() })
}

fn share(
    config: Config,
    options: &NodeOptions,
    name: String,
    directory: &Directory,
    addresses: &Addresses,
    shards: u16,
    clock: Clock,
) -> Shared {
    let started_unix_ms = clock.now().unix_ms;
    let view = View {
        me: directory.identity.node,
        name: name.clone(),
        actor: None,
        phase: Phase::Unborn(String::from("the node is starting")),
        recall: RollbackStatus::Asking,
        layout: None,
        settled_at: None,
        members: BTreeMap::new(),
    };
    let history = TokenHistory::open(directory, options.tokens.as_deref());
    let exposure = exposure(&config, options);
    let for_http = addresses.http.as_ref().map_or(0, |_| http_connections(&config));
    let admission = Admission::new(Bounds::of(&config, shards, for_http));
    let memory = Memory::new(Budget::of(&config).without(options.withheld_bytes), shards);
    Shared {
        host: addresses.host.clone(),
        advertised_port: addresses.client_port,
        overdrafts: std::sync::Mutex::default(),
        advertised_cluster_port: addresses.cluster_port,
        config,
        name,
        identity: directory.identity.clone(),
        client_addr: addresses.clients,
        cluster_addr: addresses.peers,
        clock,
        started_unix_ms,
        links: options.links.clone(),
        security: Security {
            secrets: RwLock::new(options.secrets.clone()),
            tokens: options.tokens.clone().map(watch::Sender::new),
            tls: addresses.tls.clone(),
            exposure,
            failures: Failures::new(history),
        },
        stats: Stats::new(shards),
        health: Health::new(shards),
        stage: watch::Sender::new(Stage::Running),
        failure: watch::Sender::new(None),
        view: watch::Sender::new(Arc::new(view)),
        admission,
        debug_writes: AtomicU64::new(0),
        write_seq: Facts::first_write_seq(started_unix_ms),
        shards: (0..shards).map(|_| Mailbox::default()).collect(),
        parts: (0..shards).map(|_| Mailbox::default()).collect(),
        loads: (0..shards).map(|_| AtomicUsize::new(0)).collect(),
        wal: WalQueue::default(),
        index: IndexQueue::new(memory.budget()),
        memory,
        control: Mailbox::default(),
        rdb: RdbTransfers::default(),
        readers: Readers::default(),
        peers: Peers::default(),
    }
}

/// Binds a socket without listening, so that no connection arrives before recovery has finished.
fn bind(
    whom: &'static str,
    host: IpAddr,
    port: u16,
) -> Result<(TcpSocket, SocketAddr), StartError> {
    let addr = SocketAddr::new(host, port);
    let attempt = || -> io::Result<(TcpSocket, SocketAddr)> {
        let socket = if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(addr)?;
        let bound = socket.local_addr()?;
        Ok((socket, bound))
    };
    attempt().map_err(|source| StartError::Listen { whom, addr, source })
}
