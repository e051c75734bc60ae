//! What every request and response passes through: the checks that keep other web sites out, and
//! the headers that keep a browser from running stored data.
//!
//! A page of another site can make a browser send requests to a node that only the browser's
//! machine can reach. Such a request has a foreign `Origin` or `Sec-Fetch-Site`. If the site points
//! its own name at the node instead (DNS rebinding), the request has a foreign `Host`.

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::{HOST, ORIGIN};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use peerage_core::limits::PRESSURE_READ_BYTES;

use super::App;
use super::caller::Degraded;
use super::connection::Remote;
use super::problem::Problem;
use crate::tls::TlsMode;

/// Set on every response that does not set them itself.
const HEADERS: [(&str, &str); 5] = [
    ("content-security-policy", "default-src 'none'; frame-ancestors 'none'; sandbox"),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(super) async fn guard(
    State(app): State<Arc<App>>,
    mut request: Request,
    next: Next,
) -> Response {
    let is_read = request.method().is_safe();
    let degraded = Degraded::default();
    request.extensions_mut().insert(degraded.clone());
    let mut response = match check(&app, &request) {
        Ok(()) => next.run(request).await,
        Err(problem) => problem.into_response(),
    };
    // The answer to a write is small, and must not be replaced by a refusal.
    if is_read && response.body().size_hint().lower() > PRESSURE_READ_BYTES as u64 {
        let (head, body) = response.into_parts();
        let bytes = to_bytes(body, usize::MAX).await.expect("every body is in memory");
        response = match app.buffers.hold(bytes) {
            Ok(bytes) => Response::from_parts(head, Body::from(bytes)),
            Err(problem) => problem.into_response(),
        };
    }
    if degraded.is_set() {
        response.headers_mut().insert("peerage-degraded", HeaderValue::from_static("true"));
    }
    for (name, value) in HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

fn check(app: &App, request: &Request) -> Result<(), Problem> {
    let (path, headers) = (request.uri().path(), request.headers());
    let is_link_to_console = request.method() == Method::GET && path == "/";
    if is_cross_origin(headers, is_link_to_console) {
        return Err(Problem::refusal("cross_origin", "pages of other sites may not use this API"));
    }
    // Probes reveal no data, and load balancers send them in plaintext and under any name.
    if matches!(path, "/health/live" | "/health/ready" | "/health/rollout") {
        return Ok(());
    }
    let is_required =
        app.settings.tls.as_ref().is_some_and(|it| it.client_mode == TlsMode::Required);
    let is_encrypted = request.extensions().get::<Remote>().is_some_and(|it| it.is_encrypted);
    if is_required && !is_encrypted {
        return Err(Problem::refusal("tls_required", "this node requires TLS; use https"));
    }
    if !text(headers, HOST.as_str()).is_some_and(|host| is_allowed(host, &app.settings.hosts)) {
        let detail = "the Host header does not name this node; add the name to --http-hosts";
        return Err(Problem::refusal("unknown_host", detail));
    }
    Ok(())
}

/// The scheme is not compared, because a proxy may have ended TLS.
fn is_cross_origin(headers: &HeaderMap, is_link_to_console: bool) -> bool {
    let is_own = |origin: &HeaderValue| {
        let authority = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
        let both = authority.zip(text(headers, HOST.as_str()));
        both.is_some_and(|((_, authority), host)| authority.eq_ignore_ascii_case(host))
    };
    let is_foreign_site =
        !matches!(text(headers, "sec-fetch-site"), None | Some("same-origin" | "none"));
    !headers.get_all(ORIGIN).iter().all(is_own) || is_foreign_site && !is_link_to_console
}

/// Whether a `Host` header names this node. An address always does: no site can rebind one.
fn is_allowed(header: &str, names: &[String]) -> bool {
    let Ok(authority) = header.parse::<Authority>() else { return false };
    let host = authority.host().trim_matches(['[', ']']).trim_end_matches('.');
    let mut names = names.iter().map(|name| name.trim_end_matches('.')).chain(["localhost"]);
    host.parse::<IpAddr>().is_ok() || names.any(|name| name.eq_ignore_ascii_case(host))
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}
