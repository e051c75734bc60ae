//! The routes of the HTTP port, and the `OpenAPI` document that is generated from their handlers.
#![allow(clippy::doc_markdown, reason = "the comments of handlers are the text of the document")]
#![allow(unused_qualifications, reason = "utoipa generates them for parameters")]

mod buckets;
mod changes;
mod cluster;
mod console;
mod edits;
mod keys;
mod monitoring;
mod parameters;

use std::sync::{Arc, LazyLock};

use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::{get, patch, post};
use axum::{Router, middleware};
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityScheme};
use utoipa::openapi::{self, Content, Ref, ResponseBuilder};
use utoipa::{Modify, OpenApi};

use super::problem::{self, Details, Problem};
use super::{App, guard};
pub(super) use changes::EVENT_STREAM;

#[derive(OpenApi)]
#[openapi(
    info(title = "Peerage", description = "The HTTP API. Any node serves any key."),
    paths(
        keys::get,
        keys::put,
        keys::delete,
        edits::edit,
        keys::explain,
        keys::part,
        buckets::batch,
        buckets::scan,
        changes::changes,
        changes::post_changes,
        buckets::search,
        buckets::conflicts,
        buckets::list,
        buckets::databases,
        buckets::change,
        cluster::cluster,
        cluster::ring,
        cluster::access,
        monitoring::live,
        monitoring::ready,
        monitoring::rollout,
        monitoring::metrics,
        document,
    ),
    components(schemas(Details, parameters::Level, parameters::Encoding)),
    modifiers(&Common),
)]
struct Document;

/// Adds what all operations have in common: the token, and the errors.
struct Common;

pub(super) fn router(app: Arc<App>) -> Router {
    let key = get(keys::get).put(keys::put).delete(keys::delete).patch(edits::edit);
    let no_route = async || Problem::refusal("no_route", "no such path; see /openapi.json");
    let bad_method = async || Problem::refusal("bad_method", "this path has no such method");
    Router::new()
        // A key may be empty, and may contain slashes.
        .route("/v1/kv/{bucket}/", key.clone())
        .route("/v1/kv/{bucket}/{*key}", key)
        .route("/v1/explain/{bucket}/", get(keys::explain))
        .route("/v1/explain/{bucket}/{*key}", get(keys::explain))
        .route("/v1/part/{bucket}/", get(keys::part))
        .route("/v1/part/{bucket}/{*key}", get(keys::part))
        .route("/v1/batch", post(buckets::batch))
        .route("/v1/scan", get(buckets::scan))
        .route("/v1/changes", get(changes::changes).post(changes::post_changes))
        .route("/v1/search", get(buckets::search))
        .route("/v1/conflicts", get(buckets::conflicts))
        .route("/v1/buckets", get(buckets::list))
        .route("/v1/buckets/{bucket}", patch(buckets::change))
        .route("/v1/databases", get(buckets::databases))
        .route("/v1/cluster", get(cluster::cluster))
        .route("/v1/ring", get(cluster::ring))
        .route("/v1/access", get(cluster::access))
        .route("/health/live", get(monitoring::live))
        .route("/health/ready", get(monitoring::ready))
        .route("/health/rollout", get(monitoring::rollout))
        .route("/metrics", get(monitoring::metrics))
        .route("/openapi.json", get(document))
        .merge(console::router())
        .fallback(no_route)
        .method_not_allowed_fallback(bad_method)
        .layer(middleware::from_fn_with_state(Arc::clone(&app), guard::guard))
        .with_state(app)
}

/// This document
#[utoipa::path(get, path = "/openapi.json", operation_id = "openapi", tag = "node",
    responses((status = 200, description = "The OpenAPI document", body = Object)))]
async fn document() -> impl IntoResponse {
    static TEXT: LazyLock<String> =
        LazyLock::new(|| Document::openapi().to_json().expect("the document is JSON"));
    ([(CONTENT_TYPE, "application/json")], TEXT.as_str())
}

impl Modify for Common {
    fn modify(&self, document: &mut openapi::OpenApi) {
        let token = SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer));
        document.components.get_or_insert_default().add_security_scheme("token", token);
        let errors = [
            ("4XX", "The request was refused as it is; `code` says why"),
            ("5XX", "The node could not serve it now; `outcome` says whether it may have applied"),
        ];
        for path in document.paths.paths.values_mut() {
            let operations =
                [&mut path.get, &mut path.put, &mut path.post, &mut path.patch, &mut path.delete];
            for operation in operations.into_iter().flatten() {
                for (status, description) in errors {
                    let body = Content::new(Some(Ref::from_schema_name("Problem")));
                    let response = ResponseBuilder::new().description(description);
                    let response = response.content(problem::MEDIA_TYPE, body).build();
                    operation.responses.responses.insert(status.to_owned(), response.into());
                }
            }
        }
    }
}
