//! The routes for machines that watch a node: health checks and metrics.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use peerage_core::api::{Fault, Role};
use peerage_core::cluster::ring::Status;
use peerage_core::cluster::{Phase, RollbackStatus, View};
use peerage_core::wire::{Condition, Readiness};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::parameters::Parameters;
use crate::http::App;
use crate::http::caller::Caller;
use crate::http::problem::Problem;
use crate::metrics::scrape;

#[derive(Serialize, ToSchema)]
pub(super) struct Probe {
    /// `live`, `ready` or `complete`.
    status: &'static str,
}

/// Other parameters are ignored, because some load balancers add their own.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct ReadyOptions {
    /// Also fail while this node joins, leaves, rebuilds or catches up, except in an outage.
    stable: Option<bool>,
    /// Also fail while any requests do, as on full disks. `peerage status --check` does the same.
    strict: Option<bool>,
}

/// Check that the process runs in the right cluster and no shard is stuck; 503 if not
#[utoipa::path(get, path = "/health/live", tag = "node",
    responses((status = 200, description = "It runs, if only to replay its log", body = Probe)))]
pub(super) async fn live(State(app): State<Arc<App>>) -> Result<Json<Probe>, Problem> {
    let conditions =
        app.backend.get().map(|it| it.shared.health.conditions(it.shared.clock.mono()));
    if conditions.is_some_and(|conditions| conditions.has(Condition::ShardStuck)) {
        return Err(Problem::refusal("unavailable", "a shard of this node is stuck"));
    }
    if app.backend.get().is_some_and(|node| node.shared.view.borrow().stray_remedy().is_some()) {
        return Err(Problem::refusal("unavailable", "this node belongs to another cluster"));
    }
    Ok(Json(Probe { status: "live" }))
}

/// Check that the node is worth sending requests to; 503 if not
#[utoipa::path(get, path = "/health/ready", tag = "node", params(ReadyOptions),
    responses((status = 200, description = "It is", body = Probe)))]
pub(super) async fn ready(
    State(app): State<Arc<App>>,
    Parameters(options): Parameters<ReadyOptions>,
) -> Result<Json<Probe>, Problem> {
    let ring = app.ring_status().await?;
    let shared = &app.backend()?.shared;
    let view = shared.view.borrow().clone();
    let has_cluster = view.layout.is_some() || matches!(view.phase, Phase::Upgrading(_));
    let code = if has_cluster { "unavailable" } else { "no_cluster" };
    let readiness = Readiness::of(&view, &shared.stats.gauges, ring.as_ref());
    // In an outage, all nodes that are left could be waiting for the absent ones.
    let ring = ring.filter(|_| options.stable == Some(true) && readiness.failure.is_none());
    let obstacle =
        if options.strict == Some(true) { readiness.failure } else { readiness.obstacle };
    let is_stalled = ring.is_some() && shared.stats.gauges.conditions().has(Condition::DiskStalled);
    let stall = is_stalled.then(|| String::from("the disk of this node is stalled"));
    match obstacle.or(stall).or_else(|| transition(&view, &ring?)) {
        None => Ok(Json(Probe { status: "ready" })),
        Some(obstacle) => Err(Problem::refusal(code, obstacle)),
    }
}

/// Check that every member is up and every copy is complete, so that one node may stop; 503 if not
#[utoipa::path(get, path = "/health/rollout", tag = "node",
    responses((status = 200, description = "One may", body = Probe)))]
pub(super) async fn rollout(State(app): State<Arc<App>>) -> Result<Json<Probe>, Problem> {
    let ring = app.ring_status().await?;
    let shared = &app.backend()?.shared;
    let view = shared.view.borrow().clone();
    let readiness = Readiness::of(&view, &shared.stats.gauges, ring.as_ref());
    match readiness.rollout_obstacle(&view, &shared.stats.gauges, ring.as_ref()) {
        None => Ok(Json(Probe { status: "complete" })),
        Some(obstacle) => Err(Problem::refusal("unavailable", obstacle)),
    }
}

/// Why the other members cannot count on this node's copies, although it serves requests.
fn transition(view: &View, ring: &Status) -> Option<String> {
    let own = ring.members.iter().find(|member| member.name == view.name)?;
    let state = match own.state.as_str() {
        "queued" | "joining" => "receiving its share of the data",
        "leaving" => "leaving the cluster",
        _ if matches!(view.recall, RollbackStatus::Lost { .. }) => "rebuilding its data",
        _ if own.rebuilding > 0 && ring.change.is_none() => "rebuilding its data",
        _ if own.is_catching_up => "catching up with the writes that it missed",
        _ => return None,
    };
    Some(format!("this node is {state}"))
}

/// Read the node's metrics
#[utoipa::path(get, path = "/metrics", tag = "node", security(("token" = ["read"])),
    responses((status = 200, description = "The Prometheus text format", body = String,
        content_type = "text/plain")))]
pub(super) async fn metrics(caller: Caller) -> Result<impl IntoResponse, Problem> {
    caller.require(Role::Read)?;
    let ring = caller.app.ring_status().await?;
    let connections = caller.app.admission.count();
    let text =
        tokio::task::spawn_blocking(move || scrape(&caller.shared, ring.as_ref(), connections));
    let text = text.await.map_err(|_ended| Fault::ShuttingDown)?;
    Ok(([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text))
}
