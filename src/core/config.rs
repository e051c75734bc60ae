//! The node's configuration: each setting with its unit, default and range.
//!
//! Flags override `PEERAGE_*` variables, which override the TOML file, which overrides these
//! defaults.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::limits;

/// The durability level (fsync policy): when a write is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Durability {
    /// After the write is fsynced (fdatasync). Survives a power loss.
    #[default]
    Always,
    /// After the write reaches the page cache, with an fsync every 50 ms. Survives a process crash;
    /// a power loss may lose the last 50 ms.
    Interval,
    /// After the write reaches the page cache; the operating system decides when to flush it.
    Os,
}

/// The settings of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The human-readable node name, unique in the cluster. Default: HOST:PORT.
    pub node_id: Option<String>,
    /// The directory for all of the node's persistent state.
    pub data_dir: PathBuf,
    /// Address to listen on; beyond loopback it needs a secret, tokens and TLS.
    pub host: IpAddr,
    /// The address or host name advertised to other nodes and cluster-aware clients. Default:
    /// `host`; required if `host` is a wildcard address.
    pub advertise_host: Option<String>,
    /// Port for clients (newline-JSON and RESP). 0 = any free one.
    pub port: u16,
    /// Port for other nodes. Default: `port` + 1000. 0 = any free one.
    pub cluster_port: Option<u16>,
    /// Seed nodes, as `HOST:CLUSTER_PORT`. If empty, a new node bootstraps a single-node cluster.
    pub seeds: Vec<String>,
    /// The file with the cluster secret, which authenticates the nodes to each other.
    pub cluster_secret_file: Option<PathBuf>,
    /// The file with the digests of the client tokens.
    pub tokens_file: Option<PathBuf>,
    /// Whether other machines may reach the node without a secret, tokens or TLS.
    pub insecure_i_know: bool,
    /// Failure domain.
    pub zone: String,
    /// Shard threads, 1 to 64. Default: cores - 1, at most one for each 128 MiB of the budget.
    pub shards: Option<u16>,
    /// The durability level (fsync policy).
    pub durability: Durability,
    /// The replication factor, 1 to 7; currently fixed at cluster bootstrap.
    pub replicas: u8,
    /// The number of ring partitions, a power of two up to 16,384; fixed at cluster bootstrap.
    pub partitions: u16,
    /// Longest value in bytes, up to 16 MiB.
    pub value_bytes_max: usize,
    /// The size in bytes up to which log segments grow with the store.
    pub segment_bytes: u64,
    /// The anti-entropy rate limit in bytes per second, 64 KiB or more.
    pub sync_bytes_per_s: u64,
    /// The maximum number of client connections.
    pub connections_max: usize,
    /// The maximum number of client connections per address (per /64 for IPv6). Default: 1,000, and
    /// unlimited for loopback.
    pub connections_per_address_max: Option<usize>,
    /// The timeout for a connection's first request to begin, in milliseconds; 0 = none.
    pub first_request_ms: u64,
    /// The authentication timeout in milliseconds, if a token is required.
    pub auth_ms: u64,
    /// The timeout from a request's first byte to its last, in milliseconds; extended for large
    /// ones.
    pub request_ms: u64,
    /// The timeout for a client to read its replies, in milliseconds; progress extends it.
    pub unread_ms: u64,
    /// The memory limit for all client buffers (partial requests, unread replies), in bytes.
    pub client_bytes_max: usize,
    /// The node's memory budget in bytes. Default: 60 % of the machine's memory or the cgroup
    /// limit.
    pub memory_bytes: Option<u64>,
    /// The limit on stored hints (hinted handoff), in bytes.
    pub hint_bytes_max: u64,
    /// Whether the `debug` flag of requests injects faults.
    pub allow_fault_injection: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            node_id: None,
            data_dir: PathBuf::from("peerage-data"),
            host: IpAddr::V4(Ipv4Addr::LOCALHOST),
            advertise_host: None,
            port: 6379,
            cluster_port: None,
            seeds: Vec::new(),
            cluster_secret_file: None,
            tokens_file: None,
            insecure_i_know: false,
            zone: String::from("default"),
            shards: None,
            durability: Durability::default(),
            replicas: limits::REPLICAS_DEFAULT,
            partitions: limits::PARTITIONS_DEFAULT,
            value_bytes_max: limits::VALUE_BYTES_MAX_DEFAULT,
            segment_bytes: limits::SEGMENT_BYTES,
            sync_bytes_per_s: limits::SYNC_BYTES_PER_S_DEFAULT,
            connections_max: limits::CONNECTIONS_MAX_DEFAULT,
            connections_per_address_max: None,
            first_request_ms: 0,
            auth_ms: limits::AUTH_MS_DEFAULT,
            request_ms: limits::REQUEST_MS_DEFAULT,
            unread_ms: limits::UNREAD_MS_DEFAULT,
            client_bytes_max: limits::CLIENT_BYTES_MAX_DEFAULT,
            memory_bytes: None,
            hint_bytes_max: limits::HINT_BYTES_DEFAULT,
            allow_fault_injection: false,
        }
    }
}
