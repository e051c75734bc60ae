//! Errors as `application/problem+json` (RFC 9457), with the codes of the other protocols.
//!
//! # Other codes
//!
//! | code | meaning |
//! | --- | --- |
//! | `not_found` | The key does not exist. The Redis protocol returns null instead. |
//! | `condition_failed` | A write's condition is not met. The Redis protocol returns null or 0. |
//! | `tls_required` | The node requires TLS, and closes the connection. |
//! | `cross_origin` | HTTP only: a page of another website has sent the request. |
//! | `unknown_host` | HTTP only: the node does not know the `Host`; add it to `http_hosts`. |
//! | `no_route` | HTTP only: there is no such path. |
//! | `bad_method` | HTTP only: the path has no such method. |

use axum::Json;
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use peerage_core::api::{Denial, Fault, Subcode};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub(super) const MEDIA_TYPE: &str = "application/problem+json";

/// The error of a request.
#[derive(Debug)]
pub(super) struct Problem(Box<Details>);

/// Why a request failed, and whether anything was applied.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = Problem)]
pub(super) struct Details {
    /// The name of the HTTP status.
    #[serde(default)]
    #[schema(required = true)]
    title: String,
    /// The HTTP status.
    #[serde(default)]
    #[schema(required = true)]
    status: u16,
    /// What happened and what to do, for people.
    #[serde(alias = "error")]
    detail: String,
    /// The stable error code.
    #[schema(example = "unavailable")]
    code: String,
    /// `refused`: nothing was applied. `unknown`: the write may have been applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<String>,
    /// The id of a write whose outcome is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    request_id: Option<String>,
    /// When a retry may succeed.
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after_ms: Option<u64>,
    /// The name of the primary, from a secondary that redirects writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    primary: Option<String>,
}

impl Problem {
    /// A request that was not applied.
    pub(super) fn refusal(code: &str, detail: impl Into<String>) -> Self {
        Self::new(code, detail.into(), Some("refused"))
    }

    pub(super) fn bad_request(detail: impl Into<String>) -> Self {
        Self::refusal("bad_request", detail)
    }

    /// A request that the node may or may not have carried out.
    pub(super) fn unknown(detail: impl Into<String>) -> Self {
        Self::new("outcome_unknown", detail.into(), Some("unknown"))
    }

    /// A Redis error. Its prefix gives the code, unless that is known.
    pub(super) fn of_redis(error: &str, code: Option<&str>) -> Self {
        let (prefix, detail) = error.split_once(' ').unwrap_or(("", error));
        let usual = match prefix {
            "UNKNOWN" => return Self::unknown(detail),
            "NOAUTH" => "not_authenticated",
            "NOPERM" => "not_permitted",
            "WRONGTYPE" => "wrong_type",
            "OOM" => "out_of_memory",
            "OVERLOADED" => "overloaded",
            "UNAVAILABLE" => "unavailable",
            "READONLY" | "MOVED" => "not_primary",
            _ if Subcode::NoBucket.is_in(detail) => "no_bucket",
            _ => "bad_request",
        };
        Self::refusal(code.unwrap_or(usual), detail)
    }

    pub(super) fn with_status(mut self, status: StatusCode) -> Self {
        self.0.status = status.as_u16();
        status.canonical_reason().unwrap_or_default().clone_into(&mut self.0.title);
        self
    }

    pub(super) fn code(&self) -> &str {
        &self.0.code
    }

    /// Whether the same request may succeed later.
    pub(super) fn is_temporary(&self) -> bool {
        self.0.status >= 500 || self.0.status == StatusCode::TOO_MANY_REQUESTS
    }

    /// The document that a response would have.
    pub(super) fn into_json(self) -> serde_json::Value {
        serde_json::to_value(self.0).expect("a problem is JSON")
    }

    fn new(code: &str, detail: String, outcome: Option<&str>) -> Self {
        let (code, outcome) = (code.to_owned(), outcome.map(str::to_owned));
        Details { detail, code, outcome, ..Details::default() }.into()
    }
}

fn status_of(code: &str) -> StatusCode {
    match code {
        "not_authenticated" | "wrong_token" => StatusCode::UNAUTHORIZED,
        "not_permitted" | "cross_origin" | "unknown_host" | "tls_required" => StatusCode::FORBIDDEN,
        "not_found" | "no_bucket" | "no_route" => StatusCode::NOT_FOUND,
        "bad_method" => StatusCode::METHOD_NOT_ALLOWED,
        "too_many_siblings" | "request_id_reused" | "request_id_refused" | "wrong_type" => {
            StatusCode::CONFLICT
        }
        "condition_failed" => StatusCode::PRECONDITION_FAILED,
        "value_too_large" | "batch_too_large" => StatusCode::PAYLOAD_TOO_LARGE,
        "not_primary" => StatusCode::MISDIRECTED_REQUEST,
        "too_many_failures" => StatusCode::TOO_MANY_REQUESTS,
        "damaged" => StatusCode::INTERNAL_SERVER_ERROR,
        "unavailable" | "stale" | "no_cluster" | "overloaded" | "shutting_down" | "timed_out" => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        "outcome_unknown" => StatusCode::GATEWAY_TIMEOUT,
        "disk_full" | "out_of_memory" => StatusCode::INSUFFICIENT_STORAGE,
        _ => StatusCode::BAD_REQUEST,
    }
}

impl From<Details> for Problem {
    fn from(details: Details) -> Self {
        let status = status_of(&details.code);
        Self(Box::new(details)).with_status(status)
    }
}

/// For the faults that the HTTP layer raises itself, all of which are refusals.
impl From<Fault> for Problem {
    fn from(fault: Fault) -> Self {
        let mut problem = Self::refusal(fault.code(), fault.to_string());
        if let Fault::Overloaded { retry_after_ms, .. } = fault {
            problem.0.retry_after_ms = Some(retry_after_ms.into());
        }
        problem
    }
}

impl From<Denial> for Problem {
    fn from(denial: Denial) -> Self {
        let mut problem = Self::refusal(denial.code(), denial.to_string());
        if denial == Denial::NotAuthenticated {
            problem.0.detail = String::from("send a token as `Authorization: Bearer TOKEN`");
        }
        if let Denial::TooManyFailures { retry_after_ms } = denial {
            problem.0.retry_after_ms = Some(retry_after_ms);
        }
        problem
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.0.status).expect("it was made from a status");
        let retry_after_ms = self.0.retry_after_ms;
        let mut response = (status, [(CONTENT_TYPE, MEDIA_TYPE)], Json(self.0)).into_response();
        let headers = response.headers_mut();
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if let Some(ms) = retry_after_ms {
            headers.insert(RETRY_AFTER, ms.div_ceil(1_000).into());
        }
        response
    }
}
