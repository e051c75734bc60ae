//! Settings of `serve` for joining a cluster, and warnings about flags that the cluster overrides.

use std::num::NonZeroU16;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use peerage_core::cluster::{View, check_site_name};
use peerage_core::limits::NODES_MAX;
use peerage_server::NodeOptions;
use serde::Deserialize;

use crate::cli::failure::Failure;

/// How a node finds its place in a cluster. Given as flags, as variables or in the file.
#[derive(Args, Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ClusterSettings {
    /// Site, such as a region; each has its own replicas, and zones lie within it [default:
    /// default]
    #[arg(long, value_name = "NAME", env = "PEERAGE_SITE", hide_env_values = true)]
    site: Option<String>,
    /// Port at which clients reach this node, such as a published container port [default: PORT]
    #[arg(long, value_name = "PORT", env = "PEERAGE_ADVERTISE_PORT", hide_env_values = true)]
    advertise_port: Option<NonZeroU16>,
    /// Port at which other nodes reach this node [default: the cluster port]
    #[arg(long, value_name = "PORT", env = "PEERAGE_ADVERTISE_CLUSTER_PORT")]
    #[arg(hide_env_values = true)]
    advertise_cluster_port: Option<NonZeroU16>,
    /// Bootstrap a new cluster only when this many nodes are there; has no effect on a node that
    /// finds an existing cluster
    #[arg(long, value_name = "N", env = "PEERAGE_BOOTSTRAP_EXPECT", hide_env_values = true)]
    bootstrap_expect: Option<NonZeroU16>,
    /// Let an empty node found a new cluster; set it to false once the cluster exists, so that
    /// nodes that have lost their data wait for it [default: true]
    #[arg(long, value_name = "BOOL", env = "PEERAGE_ALLOW_BOOTSTRAP", hide_env_values = true)]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    allow_bootstrap: Option<bool>,
    /// Take a share of the data after joining; with false the node owns nothing until `peerage
    /// cluster add` [default: true]
    #[arg(long, value_name = "BOOL", env = "PEERAGE_AUTO_JOIN", hide_env_values = true)]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    auto_join: Option<bool>,
    /// With an empty data directory, take the place of the dead member that has this node's name
    #[arg(long, env = "PEERAGE_REPLACE", hide_env_values = true)]
    #[arg(value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    replace: Option<bool>,
    /// Act as with --replace if the data directory is empty and a member has this node's name;
    /// otherwise bootstrap or join as usual
    #[arg(long, env = "PEERAGE_AUTO_REPLACE", hide_env_values = true)]
    #[arg(value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    auto_replace: Option<bool>,
    /// The data directory was restored from a snapshot: serve and vote for a partition only after
    /// rebuilding it from all its other replicas. Give it for one start
    #[arg(long, env = "PEERAGE_RESTORED", hide_env_values = true)]
    #[arg(value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    restored: Option<bool>,
    /// What a new cluster is to Redis clients; give every node the same [default: cluster]
    #[arg(long, value_name = "MODE", env = "PEERAGE_REDIS_MODE", hide_env_values = true)]
    pub(super) redis_mode: Option<RedisMode>,
    /// Further port that is only a Sentinel, and carries no messages of applications [default:
    /// none]
    #[arg(long, value_name = "PORT", env = "PEERAGE_SENTINEL_PORT", hide_env_values = true)]
    sentinel_port: Option<NonZeroU16>,
    /// Further port for Redis libraries in cluster mode, on which scans, counts and keyspace events
    /// cover only this node's slots; give every node one [default: none]
    #[arg(long, value_name = "PORT", env = "PEERAGE_REDIS_CLUSTER_PORT", hide_env_values = true)]
    redis_cluster_port: Option<NonZeroU16>,
}

/// Values of `--redis-mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RedisMode {
    /// Keys spread over all nodes, and a transaction across partitions takes a two-phase commit
    Cluster,
    /// Each database is one partition, which makes its transactions cheaper
    Standalone,
}

impl RedisMode {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Standalone => "standalone",
        }
    }

    /// The warning for this flag in a cluster that has the other mode.
    pub(crate) fn warning(self, view: &View) -> Option<String> {
        let actual =
            if view.layout.as_ref()?.is_standalone() { Self::Standalone } else { Self::Cluster };
        (actual != self).then(|| {
            format!(
                "--redis-mode {} has no effect: the Redis mode of this cluster is {}; change it \
                 with `peerage cluster set-redis-mode {0}`",
                self.name(),
                actual.name()
            )
        })
    }
}

/// The settings for which it matters whether they were given explicitly.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Requested {
    pub(crate) replicas: Option<u8>,
    pub(crate) partitions: Option<u16>,
    pub(super) zone: Option<String>,
    pub(super) data_dir: Option<PathBuf>,
    pub(crate) redis_mode: Option<RedisMode>,
}

impl ClusterSettings {
    /// The names of these settings in the file.
    pub(super) const KEYS: [&str; 12] = [
        "redis_mode",
        "sentinel_port",
        "redis_cluster_port",
        "site",
        "advertise_port",
        "advertise_cluster_port",
        "bootstrap_expect",
        "allow_bootstrap",
        "auto_join",
        "replace",
        "auto_replace",
        "restored",
    ];

    /// Sets in `options` whatever was given.
    pub(super) fn apply(&self, options: &mut NodeOptions) -> Result<(), Failure> {
        if self.bootstrap_expect.is_some_and(|count| usize::from(count.get()) > NODES_MAX) {
            return Err(Failure::Usage(format!("bootstrap-expect must be 1 to {NODES_MAX}")));
        }
        if let Some(site) = &self.site {
            check_site_name(site).map_err(Failure::Usage)?;
            options.site = Some(site.clone());
        }
        let set = |setting: &mut Option<u16>, given: Option<NonZeroU16>| {
            *setting = given.map(NonZeroU16::get).or(*setting);
        };
        set(&mut options.advertise_port, self.advertise_port);
        set(&mut options.advertise_cluster_port, self.advertise_cluster_port);
        set(&mut options.sentinel_port, self.sentinel_port);
        set(&mut options.redis_cluster_port, self.redis_cluster_port);
        options.is_restored = self.restored.unwrap_or(options.is_restored);
        let options = &mut options.cluster;
        set(&mut options.bootstrap_expect, self.bootstrap_expect);
        options.allow_bootstrap = self.allow_bootstrap.unwrap_or(options.allow_bootstrap);
        options.auto_join = self.auto_join.unwrap_or(options.auto_join);
        options.replace = self.replace.unwrap_or(options.replace);
        options.auto_replace = self.auto_replace.unwrap_or(options.auto_replace);
        if let Some(mode) = self.redis_mode {
            options.redis_standalone = mode == RedisMode::Standalone;
        }
        Ok(())
    }
}

impl Requested {
    /// A warning for each setting that has no effect in this cluster.
    pub(super) fn warnings(&self, view: &View) -> Vec<String> {
        let Some(layout) = &view.layout else { return Vec::new() };
        let mut warnings = Vec::from_iter(self.redis_mode.and_then(|mode| mode.warning(view)));
        let site = layout.site_of(view.me);
        let (name, factor) = (layout.site_name(site), layout.site_replicas(site));
        if let Some(replicas) = self.replicas.filter(|&replicas| replicas != factor) {
            let (whose, flag) = if layout.has_sites() {
                (format!("site {name}"), format!(" --site {name}"))
            } else {
                (String::from("this cluster"), String::new())
            };
            warnings.push(format!(
                "--replicas {replicas} has no effect: the replication factor of {whose} is \
                 {factor}; change it with `peerage cluster set-replicas {replicas}{flag}`"
            ));
        }
        if let Some(count) = self.partitions.filter(|&count| count != layout.partitions) {
            warnings.push(format!(
                "--partitions {count} has no effect: this cluster has {} partitions, fixed when \
                 it was bootstrapped",
                layout.partitions
            ));
        }
        if let (Some(zone), Some(role)) = (&self.zone, layout.roles.get(&view.me))
            && zone != role.zone_in_site()
        {
            warnings.push(format!(
                "--zone {zone} has no effect: {} joined in zone {}; to move it, run `peerage \
                 cluster remove {0}` and let it join again with an empty data directory",
                role.name,
                role.zone_in_site()
            ));
        }
        warnings
    }
}
