//! The parameters that several routes share, and their extraction from a request.

use axum::extract::{FromRequestParts, Query};
use axum::http::request::Parts;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::http::problem::Problem;

/// The query string. Its types refuse unknown parameters, so that a misspelt one is not ignored.
pub(super) struct Parameters<T>(pub(super) T);

/// The consistency level. The default is that of the bucket. `local` is a majority of the replicas
/// in the node's site, and `each` a majority in every site; without sites both mean `quorum`.
/// `available` is `sloppy`, but goes on without a majority; the response then has the header
/// `Peerage-Degraded: true`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    One,
    Sloppy,
    Quorum,
    Strict,
    All,
    Local,
    Each,
    Available,
}

/// How keys and values are written in JSON and in URLs. A response is in base64 if the request was,
/// or if one of its keys or values is not UTF-8.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum Encoding {
    Utf8,
    Base64,
}

/// A command without fields, or a query without parameters.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NoFields {}

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Parameters<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        // The parser would replace such bytes silently.
        let query = percent_encoding::percent_decode_str(parts.uri.query().unwrap_or_default());
        if query.decode_utf8().is_err() {
            return Err(Problem::bad_request("the query is not UTF-8; use encoding=base64"));
        }
        match Query::try_from_uri(&parts.uri) {
            Ok(Query(parameters)) => Ok(Self(parameters)),
            Err(rejection) => Err(Problem::bad_request(rejection.body_text())),
        }
    }
}
