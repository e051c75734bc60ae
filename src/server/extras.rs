//! Settings of a node beyond [`Config`](crate::config::Config), whose fields are frozen.

use std::path::PathBuf;

use super::TlsOptions;
use crate::cluster;
use crate::redis::notifications::EventFlags;
use crate::wire::SlowLogSettings;

/// How long an empty node with seeds listens for members of an existing cluster before it
/// bootstraps a new one, in milliseconds. Members redial a lost address well within this time.
const BOOTSTRAP_DELAY_MS: u64 = 2_000;

/// Further settings for [`Node::start_with`](super::Node::start_with).
#[derive(Clone, Debug)]
pub(crate) struct Extras {
    /// How the node bootstraps or joins a cluster.
    pub(crate) cluster: cluster::Options,
    /// The node's site; `None` = `default`.
    pub(crate) site: Option<String>,
    /// The port at which clients reach the node, if it is not the one that it listens on.
    pub(crate) advertise_port: Option<u16>,
    /// The same for other nodes.
    pub(crate) advertise_cluster_port: Option<u16>,
    /// Whether a secondary refuses writes and names the primary, instead of forwarding them.
    pub(crate) redirect: bool,
    /// The folder of the embedding model; `None` = where `peerage model fetch` puts it.
    pub(crate) model_dir: Option<PathBuf>,
    /// The port for HTTP, where 0 picks a free one; `None` = no HTTP.
    pub(crate) http_port: Option<u16>,
    /// The host names that HTTP requests may use besides the advertised one.
    pub(crate) http_hosts: Vec<String>,
    pub(crate) tls: TlsOptions,
    pub(crate) slow_log: SlowLogSettings,
    pub(crate) keyspace_events: EventFlags,
    /// The size of the pages of collections, if it is not the usual one.
    pub(crate) page_bytes: Option<usize>,
}

impl Default for Extras {
    fn default() -> Self {
        Self {
            cluster: cluster::Options {
                bootstrap_delay_ms: BOOTSTRAP_DELAY_MS,
                ..cluster::Options::default()
            },
            site: None,
            advertise_port: None,
            advertise_cluster_port: None,
            redirect: false,
            model_dir: None,
            http_port: None,
            http_hosts: Vec::new(),
            tls: TlsOptions::default(),
            slow_log: SlowLogSettings::default(),
            keyspace_events: EventFlags::default(),
            page_bytes: None,
        }
    }
}
