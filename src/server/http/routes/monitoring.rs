//! The routes for machines that watch a node: health checks and metrics.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use serde::Serialize;
use utoipa::ToSchema;

use crate::api::{Fault, Role};
use crate::server::http::App;
use crate::server::http::caller::Caller;
use crate::server::http::problem::Problem;
use crate::server::metrics::scrape;
use crate::wire::{Condition, Readiness};

#[derive(Serialize, ToSchema)]
pub(super) struct Probe {
    /// `live` or `ready`.
    status: &'static str,
}

/// Check that the process runs and none of its shards is stuck; 503 if one is
#[utoipa::path(get, path = "/health/live", tag = "node",
    responses((status = 200, description = "It runs, if only to replay its log", body = Probe)))]
pub(super) async fn live(State(app): State<Arc<App>>) -> Result<Json<Probe>, Problem> {
    let conditions =
        app.backend.get().map(|it| it.shared.health.conditions(it.shared.clock.mono()));
    if conditions.is_some_and(|conditions| conditions.has(Condition::ShardStuck)) {
        return Err(Problem::refusal("unavailable", "a shard of this node is stuck"));
    }
    Ok(Json(Probe { status: "live" }))
}

/// Check that the node can serve quorum requests for every key; 503 if not
#[utoipa::path(get, path = "/health/ready", tag = "node",
    responses((status = 200, description = "It can", body = Probe)))]
pub(super) async fn ready(State(app): State<Arc<App>>) -> Result<Json<Probe>, Problem> {
    let ring = app.ring_status().await?;
    let shared = &app.backend()?.shared;
    let view = shared.view.borrow().clone();
    let code = if view.layout.is_some() { "unavailable" } else { "no_cluster" };
    match Readiness::of(&view, &shared.stats.gauges, ring.as_ref()).obstacle {
        None => Ok(Json(Probe { status: "ready" })),
        Some(obstacle) => Err(Problem::refusal(code, obstacle)),
    }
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
