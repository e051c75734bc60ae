//! What a node is started with besides its [`Config`](peerage_core::config::Config): its
//! credentials, and the settings that only this shell reads.

use std::path::PathBuf;
use std::sync::Arc;

use peerage_core::api::Tokens;
use peerage_core::cluster;
use peerage_core::redis::notifications::EventFlags;
use peerage_core::wire::SlowLogSettings;

use super::{LinkControl, RdbWriter, TlsOptions};

/// How long an empty node with seeds listens for members of an existing cluster before it
/// bootstraps a new one, in milliseconds. Members redial a lost address well within this time.
const BOOTSTRAP_DELAY_MS: u64 = 2_000;

/// The options of [`Node::start`](crate::Node::start).
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// Simulated network partitions between the nodes of this process.
    pub links: LinkControl,
    /// The cluster secrets, any of which authenticates a peer; there are two during a rotation.
    /// Without any, a node with tokens admits no peer, and any other node admits all.
    pub secrets: Vec<cluster::Secret>,
    /// The accepted client tokens; `None` disables client authentication.
    pub tokens: Option<Arc<Tokens>>,
    /// How the node bootstraps or joins a cluster.
    pub cluster: cluster::Options,
    /// Whether the operator says that the data directory was restored from an older copy.
    pub is_restored: bool,
    /// The node's site; `None` = `default`.
    pub site: Option<String>,
    /// The port at which clients reach the node, if it is not the one that it listens on.
    pub advertise_port: Option<u16>,
    /// The same for other nodes.
    pub advertise_cluster_port: Option<u16>,
    /// The optional port that serves only Sentinel clients.
    pub sentinel_port: Option<u16>,
    /// The optional port for Redis libraries in cluster mode.
    pub redis_cluster_port: Option<u16>,
    /// Whether a secondary refuses writes and names the primary, instead of forwarding them.
    pub redirect: bool,
    /// The folder of the embedding model; `None` = where `peerage model fetch` puts it.
    pub model_dir: Option<PathBuf>,
    /// The port for HTTP, where 0 picks a free one; `None` = no HTTP.
    pub http_port: Option<u16>,
    /// The host names that HTTP requests may use besides the advertised one.
    pub http_hosts: Vec<String>,
    /// What answers `redis-cli --rdb`; `None` = it is refused.
    pub rdb_writer: Option<RdbWriter>,
    pub tls: TlsOptions,
    pub slow_log: SlowLogSettings,
    pub keyspace_events: EventFlags,
    /// The size of the pages of collections, if it is not the usual one.
    pub page_bytes: Option<usize>,
    /// For tests: the bytes of the memory budget that the stores may not use.
    pub withheld_bytes: usize,
}

impl Default for NodeOptions {
    fn default() -> Self {
        let cluster = cluster::Options {
            bootstrap_delay_ms: BOOTSTRAP_DELAY_MS,
            ..cluster::Options::default()
        };
        Self {
            links: LinkControl::default(),
            secrets: Vec::new(),
            tokens: None,
            cluster,
            is_restored: false,
            site: None,
            advertise_port: None,
            advertise_cluster_port: None,
            sentinel_port: None,
            redis_cluster_port: None,
            redirect: false,
            model_dir: None,
            http_port: None,
            http_hosts: Vec::new(),
            rdb_writer: None,
            tls: TlsOptions::default(),
            slow_log: SlowLogSettings::default(),
            keyspace_events: EventFlags::default(),
            page_bytes: None,
            withheld_bytes: 0,
        }
    }
}
