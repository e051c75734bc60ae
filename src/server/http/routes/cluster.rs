//! The routes that describe the cluster, and the caller's access to it.

use axum::Json;
use peerage_core::api::Role;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::parameters::{NoFields, Parameters};
use crate::http::caller::Caller;
use crate::http::problem::Problem;

#[derive(Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct ClusterOptions {
    /// Ask each member for its `usage`, which takes up to a second.
    usage: Option<bool>,
}

/// The cluster as one node sees it. Before the node has joined, most fields are null.
#[derive(Serialize, Deserialize, ToSchema)]
pub(super) struct Cluster {
    /// The node that answers.
    node: String,
    /// Whether it is worth sending requests to, as `/health/ready` says.
    ready: bool,
    /// Why some requests fail, if any do. The node may be ready nevertheless.
    failure: Option<String>,
    /// `healthy`, `degraded` or `unavailable`.
    health: String,
    /// The same in one sentence.
    summary: String,
    /// What has stopped because a site has no majority or cannot be reached, if anything has.
    site_outages: Option<String>,
    /// What a node that has not joined is waiting for.
    detail: Option<String>,
    /// The cluster's id.
    #[serde(rename = "cluster")]
    id: Option<String>,
    /// `masterless` or `primary-secondary`.
    mode: String,
    primary: Option<String>,
    /// The number of the layout.
    epoch: u64,
    partitions: Option<u16>,
    /// The replication factor; with sites, the sum of theirs.
    replicas: Option<u8>,
    /// The fewest complete copies that any key has on reachable nodes.
    copies: Option<u8>,
    members: Vec<Member>,
    /// Empty in a cluster without sites.
    #[serde(default)]
    sites: Vec<Site>,
    change: Option<Change>,
    /// Ring changes that have not begun.
    #[serde(default)]
    queued: Vec<String>,
    /// What holds up a ring change.
    #[serde(default)]
    waits_for: Vec<String>,
    /// The members that probably lack room for the rest of a ring change.
    #[serde(default)]
    shortages: Vec<String>,
    /// What an operator should know about this node.
    notes: Vec<String>,
}

#[derive(Serialize, Deserialize, ToSchema)]
struct Member {
    name: String,
    id: String,
    client_addr: String,
    cluster_addr: String,
    /// Whether it is the node that answers.
    me: bool,
    reachable: bool,
    /// When that last changed, in Unix milliseconds.
    since_ms: u64,
    /// `alive`, `suspect`, `down` or `left`.
    health: String,
    /// What is wrong with it: `disk_full`, `disk_filling`, `out_of_memory`, `disk_stalled`,
    /// `disk_slow`, `slow`, `shard_stuck`, `clock_wrong`, `log_stalled`, `lock_overdue`,
    /// `writes_deferred`, `data_outdated` or `reload_failed`.
    conditions: Vec<String>,
    /// The usual round trip from the node that answers.
    latency_ms: Option<u64>,
    site: Option<String>,
    zone: Option<String>,
    /// `owner`, `standby`, `queued`, `joining` or `leaving`.
    ring: Option<String>,
    /// `primary` or `secondary`, in that mode.
    role: Option<String>,
    /// The partitions that it serves.
    partitions: u16,
    /// The partitions that it is rebuilding or receiving.
    rebuilding: Option<u16>,
    /// Whether it lacks writes that it missed, or cannot vote in some log yet.
    catching_up: Option<bool>,
    /// If it was asked for, and the member answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    usage: Option<Usage>,
}

/// What a node stores, and the work that it has done since it started.
#[derive(Serialize, Deserialize, ToSchema)]
struct Usage {
    uptime_ms: u64,
    /// The keys of all buckets of which it is a replica.
    keys: Option<u64>,
    /// The memory of its stores, client buffers and search index.
    memory_bytes: u64,
    memory_budget_bytes: u64,
    /// The size of its log.
    disk_bytes: u64,
    /// The commands that it has answered, without STATUS, RING and BUCKETS.
    requests: u64,
    /// Those that failed.
    errors: u64,
    /// The sum of their latencies.
    request_us: u64,
    /// The bytes that it has appended to its log.
    appended_bytes: u64,
    version: String,
    /// Over the last five to ten seconds.
    requests_per_second: u64,
    /// The median of its last fsyncs.
    fsync_us: Option<u64>,
    disk_free_bytes: Option<u64>,
}

/// A group of members with its own replication factor.
#[derive(Serialize, Deserialize, ToSchema)]
struct Site {
    name: String,
    /// Its replication factor; 0 until an operator sets one.
    replicas: u8,
    members: u16,
    /// How many of its members can be reached.
    reachable: u16,
    /// How many of its members vote on layouts.
    voters: u16,
    /// The fewest complete copies that any key has on its reachable members.
    copies: u8,
    /// Whether the answering node is in it. The next four fields are null then.
    me: bool,
    /// The writes on the answering node that none of its replicas has.
    lag_writes: Option<u64>,
    /// For how long it has lacked the oldest of them.
    lag_ms: Option<u64>,
    /// The round-trip time to it; null if it is unreachable.
    round_trip_ms: Option<u64>,
    /// The bytes that the answering node has sent to it since it started.
    sent_bytes: Option<u64>,
    /// What stops if it is lost.
    if_lost: Option<String>,
    /// What an operator must do before it stores data.
    advice: Option<String>,
}

/// The running ring change.
#[derive(Serialize, Deserialize, ToSchema)]
struct Change {
    /// Such as `n4 joins`.
    what: String,
    /// `copying`, then `handing over`.
    phase: String,
    /// Partition replicas that are done in this phase.
    done: u32,
    total: u32,
}

#[derive(Serialize, Deserialize, ToSchema)]
pub(super) struct Ring {
    /// The number of the layout.
    epoch: u64,
    partitions: u16,
    arcs: Vec<RingArc>,
}

/// Adjacent partitions with the same replica set.
#[derive(Serialize, Deserialize, ToSchema)]
struct RingArc {
    /// The first and the last.
    partitions: Vec<u16>,
    /// The first and the last Redis hash slot.
    slots: Vec<u16>,
    /// In preference order.
    owners: Vec<String>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Access {
    /// Whether the node requires a token.
    tokens: bool,
    /// `read`, `write` or `admin`; null if a token is required and none was sent.
    role: Option<String>,
    /// Present if the token is limited.
    #[serde(skip_serializing_if = "Option::is_none")]
    scope: Option<Scope>,
}

#[derive(Serialize, ToSchema)]
struct Scope {
    /// The buckets that the token may use.
    buckets: Vec<String>,
    /// Its buckets, prefixes and channels as `peerage token list` prints them.
    text: String,
}

/// Show the members, their health and any ring change
#[utoipa::path(get, path = "/v1/cluster", tag = "cluster", security(("token" = ["read"])),
    params(ClusterOptions),
    responses((status = 200, description = "This node's view", body = Cluster)))]
pub(super) async fn cluster(
    caller: Caller,
    Parameters(options): Parameters<ClusterOptions>,
) -> Result<Json<Cluster>, Problem> {
    caller.run("STATUS", options).await.map(Json)
}

/// Show the replica set of each partition
#[utoipa::path(get, path = "/v1/ring", tag = "cluster", security(("token" = ["read"])),
    responses((status = 200, description = "The ring", body = Ring)))]
pub(super) async fn ring(caller: Caller) -> Result<Json<Ring>, Problem> {
    caller.run("RING", NoFields {}).await.map(Json)
}

/// Show the caller's role and scope
#[utoipa::path(get, path = "/v1/access", tag = "node", security((), ("token" = [])),
    responses((status = 200, description = "What the caller may do", body = Access)))]
pub(super) async fn access(caller: Caller) -> Json<Access> {
    let role = caller.role().map(Role::name).map(str::to_owned);
    let scope = caller.scope().map(|scope| Scope {
        buckets: scope.bucket_names().map(str::to_owned).collect(),
        text: scope.to_string(),
    });
    Json(Access { tokens: caller.shared.security.tokens.is_some(), role, scope })
}
