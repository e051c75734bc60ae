//! The routes of one key: GET, PUT and DELETE of its value, and what each replica holds.
//!
//! A key's causal context is its entity tag. `If-Match` makes a write conditional on it; the
//! parameter `context` makes the write replace those versions and keep any others as siblings.
//! The tag of a plain GET changes with any sibling, but covers only the value in the response.

use std::collections::BTreeMap;

use axum::Json;
use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::header::{CONTENT_RANGE, CONTENT_TYPE, ETAG, IF_MATCH, IF_NONE_MATCH};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use peerage_core::api::collection::Kind;
use peerage_core::api::{Fault, Role, TTL_WORDS};
use peerage_core::causality::is_same_version;
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use serde_json::{Number, Value, json};
use utoipa::{IntoParams, ToSchema};

use super::parameters::{Encoding, Level, Parameters};
use crate::http::caller::Caller;
use crate::http::problem::Problem;

/// The bucket and the key in a path.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct KeyPath {
    /// The bucket; every cluster has `default`.
    pub(super) bucket: String,
    /// The key, percent-encoded. It may be any bytes.
    #[param(value_type = String)]
    pub(super) key: Vec<u8>,
}

#[derive(Debug, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ReadOptions {
    /// Return every concurrent value and the context as JSON. An absent key has no values.
    siblings: Option<bool>,
    /// With `siblings`: give a large collection as `null`, with its `length` and `bytes`.
    summarize: Option<bool>,
    level: Option<Level>,
    /// The replicas that must answer, overriding the level.
    r: Option<u8>,
    /// The request's timeout, 1 to 60000.
    timeout_ms: Option<u32>,
    /// With `base64`, the key in the path is base64.
    encoding: Option<Encoding>,
}

#[derive(Debug, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct WriteOptions {
    /// Seconds until the value expires, with up to three decimals. Only for PUT.
    #[param(value_type = Option<f64>)]
    ttl: Option<String>,
    /// Instead of `ttl`: when the value expires, in Unix milliseconds. Only for PUT.
    expires_at_ms: Option<u64>,
    /// Instead of `ttl`: keep the expiry that the key has. Only for PUT.
    keep_ttl: Option<bool>,
    /// Store the body as a collection, in the JSON form that GET gives it. Only for PUT.
    #[serde(rename = "type")]
    #[param(inline)]
    kind: Option<ValueType>,
    /// The context of an earlier read. The write replaces what that read saw, and values written
    /// since then stay as siblings. Without it, the write replaces everything, except that a PUT
    /// to a bucket with `allow_mult` replaces nothing.
    context: Option<String>,
    level: Option<Level>,
    /// The replicas that must store the write, overriding the level.
    w: Option<u8>,
    /// A UUID that makes the write safe to retry.
    request_id: Option<String>,
    /// The request's timeout, 1 to 60000.
    timeout_ms: Option<u32>,
    /// With `base64`, the key in the path is base64.
    encoding: Option<Encoding>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum ValueType {
    String,
    Hash,
    Set,
    List,
    Zset,
    Stream,
    #[serde(rename = "ReJSON-RL")]
    Json,
}

#[derive(Debug, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ExplainOptions {
    /// With `base64`, the key in the path is base64.
    encoding: Option<Encoding>,
}

#[derive(Debug, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct PartOptions {
    /// The cursor of the previous part.
    cursor: Option<String>,
    /// With `base64`, the key in the path is base64.
    encoding: Option<Encoding>,
}

/// Some elements of a collection.
#[derive(Serialize, Deserialize, ToSchema)]
pub(super) struct Part {
    /// Their JSON text, always in base64.
    value: String,
    /// The type of the collection.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    kind: Option<String>,
    /// Where the next part begins, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
}

/// A value: any bytes.
#[derive(ToSchema)]
#[schema(value_type = String, format = Binary)]
struct Octets(Vec<u8>);

/// Every value of a key.
#[derive(Serialize, Deserialize, ToSchema)]
struct Siblings {
    /// The winner first.
    values: Vec<String>,
    /// `hash`, `set`, `list`, `zset`, `stream` or `ReJSON-RL` if the winner is such JSON text.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    kind: Option<String>,
    /// The type of each value, if any besides the winner is not a `string`.
    #[serde(skip_serializing_if = "Option::is_none")]
    types: Option<Vec<String>>,
    /// The elements of a collection that `summarize` has left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    length: Option<u64>,
    /// Its size.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<u64>,
    /// What a plain read returns, if a merge rule combines the values.
    #[serde(skip_serializing_if = "Option::is_none")]
    merged: Option<String>,
    /// Whether the bucket keeps no siblings, so that only `If-Match` protects a concurrent write.
    #[serde(skip_serializing_if = "Option::is_none")]
    linearizable: Option<bool>,
    /// A write with this context replaces all of these values.
    context: String,
    /// When each value expires, in Unix milliseconds, if any does.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_ms: Option<Vec<Option<u64>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<Encoding>,
}

/// Where a key is stored, and what each replica holds.
#[derive(Serialize, Deserialize, ToSchema)]
pub(super) struct Explanation {
    /// The Redis hash slot.
    slot: u16,
    partition: u16,
    /// In preference order.
    replicas: Vec<Replica>,
    /// Every version that any replica holds.
    versions: Vec<Version>,
    #[serde(skip_serializing_if = "Option::is_none")]
    intent: Option<Intent>,
}

/// The unfinished transaction across partitions that has locked a key.
#[derive(Serialize, Deserialize, ToSchema)]
struct Intent {
    /// The partition that decides it.
    home: u16,
    /// Counts from 1.
    attempt: u64,
    /// When its first attempt began, in milliseconds since the Unix epoch.
    started_ms: u64,
}

#[derive(Serialize, Deserialize, ToSchema)]
struct Replica {
    name: String,
    /// `present`, `absent`, `unknown` (corrupt) or `no_answer`.
    state: String,
    #[serde(default)]
    versions: Vec<HeldVersion>,
    /// Its vector clock of the key.
    vclock: Option<BTreeMap<String, u64>>,
    /// How its newest record arrived, such as `write` or `read repair`.
    came: Option<String>,
}

#[derive(Serialize, Deserialize, ToSchema)]
struct HeldVersion {
    /// The id of the write.
    dot: String,
    written_ms: u64,
    bytes: u64,
}

#[derive(Serialize, Deserialize, ToSchema)]
struct Version {
    dot: String,
    written_ms: u64,
    /// The node that led the write.
    leader: Option<String>,
    held_by: Vec<String>,
    /// `shown` (the winner), `sibling` or `replaced`.
    fate: String,
    why: String,
}

/// The reply to GET.
#[derive(Deserialize)]
struct Found {
    value: String,
    siblings: Option<u64>,
    expires_ms: Option<u64>,
    #[serde(rename = "type")]
    kind: Option<String>,
}

/// The reply to SET or DELETE.
#[derive(Deserialize)]
struct Written {
    context: String,
    siblings: Option<u64>,
    deleted: Option<bool>,
}

/// Read a key
#[utoipa::path(get, path = "/v1/kv/{bucket}/{key}", operation_id = "getKey", tag = "keys",
    security(("token" = ["read"])),
    params(KeyPath, ReadOptions,
        ("If-None-Match" = Option<String>, Header, description = "Answer 304 if it has the ETag"),
        ("If-Match" = Option<String>, Header, description = "Answer 412 unless it has the ETag")),
    responses(
        (status = 200, description = "The value, or with `siblings` all values",
            content((Octets = "application/octet-stream"), (Siblings = "application/json")),
            headers(("ETag" = String, description = "The causal context of the returned values"),
                ("Peerage-Siblings" = u64, description = "The number of values, if above 1"),
                ("Peerage-Expires-Ms" = u64, description = "The expiry in Unix milliseconds"),
                ("Peerage-Type" = String,
                    description = "The type of a collection or a document: the value is JSON"))),
        (status = 304, description = "The key has not changed")))]
pub(super) async fn get(
    caller: Caller,
    path: KeyPath,
    Parameters(options): Parameters<ReadOptions>,
    request: HeaderMap,
) -> Result<Response, Problem> {
    if options.summarize == Some(true) && options.siblings != Some(true) {
        return Err(Problem::bad_request("summarize needs siblings=true"));
    }
    let fields = path.fields(&options, options.encoding);
    let (context, mut response) = if options.siblings == Some(true) {
        let siblings = caller.run::<Siblings>("GET", fields).await?.encoded(options.encoding);
        let context = (!siblings.values.is_empty()).then(|| siblings.context.clone());
        (context, Json(siblings).into_response())
    } else {
        let (found, context) = caller.read::<Found>("GET", fields).await?;
        (Some(URL_SAFE_NO_PAD.encode(context)), found.into_response())
    };
    let is_listed = |name, is_same| lists(&request, &name, context.as_deref(), is_same);
    let has_version: fn(&str, &str) -> bool = |tag, context| {
        let decode = |text| URL_SAFE_NO_PAD.decode(text).unwrap_or_default();
        tag == context || is_same_version(&decode(tag), &decode(context))
    };
    if is_listed(IF_MATCH, has_version) == Some(false) {
        return Err(condition_failed());
    }
    // A client that has only the winner must not get the tag of all siblings without their values.
    let is_cached = if options.siblings == Some(true) { str::eq } else { has_version };
    if is_listed(IF_NONE_MATCH, is_cached) == Some(true) {
        response = StatusCode::NOT_MODIFIED.into_response();
    }
    set(&mut response, ETAG.as_str(), context.as_deref().map(entity_tag));
    Ok(response)
}

/// Write a key
#[utoipa::path(put, path = "/v1/kv/{bucket}/{key}", operation_id = "putKey", tag = "keys",
    security(("token" = ["write"])),
    params(KeyPath, WriteOptions,
        ("If-Match" = Option<String>, Header,
            description = "Write only if the key has this ETag, or with `*` any value; else 412"),
        ("If-None-Match" = Option<String>, Header,
            description = "With `*`, write only if the key has no value; else 412")),
    request_body(content = Octets, content_type = "application/octet-stream"),
    responses((status = 204, description = "The value is stored",
        headers(("ETag" = String, description = "The causal context of this write"),
            ("Peerage-Siblings" = u64, description = "The number of values, if above 1")))))]
pub(super) async fn put(
    caller: Caller,
    path: KeyPath,
    Parameters(options): Parameters<WriteOptions>,
    request: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    caller.require(Role::Write)?;
    // RFC 9110, 14.5: the fragment must not be taken for the whole value.
    if request.contains_key(CONTENT_RANGE) {
        let text = "Content-Range is not supported; send the whole value. Nothing was applied";
        return Err(Problem::bad_request(text));
    }
    let mut fields = path.fields(&options, options.encoding);
    if let Some(ttl) = &options.ttl {
        let not_a_number = |_| Problem::bad_request(format!("ttl must be {TTL_WORDS}"));
        fields["ttl"] = ttl.parse::<Number>().map_err(not_a_number)?.into();
    }
    if let Value::String(name) = json!(options.kind) {
        fields[Kind::field_for(&name)] = name.as_str().into();
    }
    let max = caller.shared.config.value_bytes_max;
    let too_large = |bytes| Fault::ValueTooLarge { bytes, max: max as u64 }.into();
    let value = caller.app.read_body(body, max, too_large).await?;
    fields["value"] = STANDARD.encode(&value).into();
    let written = write(&caller, "SET", fields, &request).await?;
    let mut response = StatusCode::NO_CONTENT.into_response();
    set(&mut response, ETAG.as_str(), Some(entity_tag(&written.context)));
    set(&mut response, "peerage-siblings", written.siblings);
    Ok(response)
}

/// Delete a key
#[utoipa::path(delete, path = "/v1/kv/{bucket}/{key}", operation_id = "deleteKey", tag = "keys",
    security(("token" = ["write"])),
    params(KeyPath, WriteOptions,
        ("If-Match" = Option<String>, Header,
            description = "Delete only if the key has this ETag, or with `*` any value; else 412")),
    responses((status = 204, description = "The delete is stored",
        headers(("Peerage-Deleted" = bool, description = "Whether the key had a value")))))]
pub(super) async fn delete(
    caller: Caller,
    path: KeyPath,
    Parameters(options): Parameters<WriteOptions>,
    request: HeaderMap,
) -> Result<Response, Problem> {
    caller.require(Role::Write)?;
    let has_expiry =
        options.ttl.is_some() || options.expires_at_ms.is_some() || options.keep_ttl.is_some();
    if has_expiry || options.kind.is_some() {
        return Err(Problem::bad_request("a delete takes no ttl, expires_at_ms, keep_ttl or type"));
    }
    let written =
        write(&caller, "DELETE", path.fields(&options, options.encoding), &request).await?;
    let mut response = StatusCode::NO_CONTENT.into_response();
    set(&mut response, "peerage-deleted", written.deleted);
    Ok(response)
}

/// Show what each replica holds of a key
#[utoipa::path(get, path = "/v1/explain/{bucket}/{key}", operation_id = "explainKey", tag = "keys",
    security(("token" = ["read"])), params(KeyPath, ExplainOptions),
    responses((status = 200, description = "The key's replicas", body = Explanation)))]
pub(super) async fn explain(
    caller: Caller,
    path: KeyPath,
    Parameters(options): Parameters<ExplainOptions>,
) -> Result<Json<Explanation>, Problem> {
    caller.run("EXPLAIN", path.fields(&options, options.encoding)).await.map(Json)
}

/// Read one part of a large collection
#[utoipa::path(get, path = "/v1/part/{bucket}/{key}", operation_id = "getPart", tag = "keys",
    security(("token" = ["read"])), params(KeyPath, PartOptions),
    responses((status = 200, description = "One part", body = Part)))]
pub(super) async fn part(
    caller: Caller,
    path: KeyPath,
    Parameters(options): Parameters<PartOptions>,
) -> Result<Json<Part>, Problem> {
    caller.run("GET_PART", path.fields(&options, options.encoding)).await.map(Json)
}

/// Runs a write under the conditions in the request's headers.
async fn write(
    caller: &Caller,
    command: &str,
    mut fields: Value,
    request: &HeaderMap,
) -> Result<Written, Problem> {
    let unsupported = |detail: &str| Err(Problem::refusal("not_supported", detail));
    match tags(request, &IF_NONE_MATCH).as_deref() {
        None => {}
        Some([only]) if only == "*" => fields["if_absent"] = true.into(),
        Some(_) => return unsupported("If-None-Match on a write must be *"),
    }
    match tags(request, &IF_MATCH).as_deref() {
        None => return caller.run(command, fields).await,
        // The empty context would match an absent key, which has no entity tag.
        Some([only]) if opaque(only).is_empty() => return Err(condition_failed()),
        Some([only]) => fields["if_match"] = opaque(only).into(),
        Some(_) => return unsupported("If-Match on a write must be one entity tag, or *"),
    }
    // A tag that is no context of this key is one that does not match.
    let is_foreign = |problem: &Problem| problem.code() == "bad_context";
    let written = caller.run(command, fields).await;
    written.map_err(|problem| if is_foreign(&problem) { condition_failed() } else { problem })
}

fn condition_failed() -> Problem {
    Problem::refusal("condition_failed", "the key does not have the entity tag in If-Match")
}

/// The entity tags in a conditional header; `None` if the request does not have it.
pub(super) fn tags(request: &HeaderMap, name: &HeaderName) -> Option<Vec<String>> {
    let lines = request.get_all(name).iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
    let lines: Vec<_> = lines.collect();
    let tags = lines.iter().flat_map(|line| line.split(',')).map(|tag| tag.trim().to_owned());
    (!lines.is_empty()).then(|| tags.collect())
}

/// Whether a conditional header lists `context`, which an absent key does not have.
fn lists(
    request: &HeaderMap,
    name: &HeaderName,
    context: Option<&str>,
    is_same: fn(&str, &str) -> bool,
) -> Option<bool> {
    let matches = |tag: &String| {
        let strong = tag.strip_prefix("W/").filter(|_| name == IF_NONE_MATCH).unwrap_or(tag);
        context.is_some_and(|context| tag == "*" || is_same(opaque(strong), context))
    };
    Some(tags(request, name)?.iter().any(matches))
}

fn entity_tag(context: &str) -> String {
    format!("\"{context}\"")
}

/// An entity tag without its quotation marks, which a shell often eats.
fn opaque(tag: &str) -> &str {
    tag.trim_matches('"')
}

/// Sets a header, if it has a value. No value is ever part of a key or of a stored value.
fn set(response: &mut Response, name: &'static str, value: Option<impl ToString>) {
    if let Some(value) = value.and_then(|value| HeaderValue::try_from(value.to_string()).ok()) {
        response.headers_mut().insert(name, value);
    }
}

fn decode(base64: &str) -> Vec<u8> {
    STANDARD.decode(base64).expect("the codec writes valid base64")
}

impl KeyPath {
    /// The fields of a command for this key, in base64, with `options`.
    fn fields(&self, options: &impl Serialize, encoding: Option<Encoding>) -> Value {
        let mut fields = json!(options);
        fields["bucket"] = self.bucket.as_str().into();
        fields["key"] = match encoding {
            Some(Encoding::Base64) => String::from_utf8_lossy(&self.key).into(),
            Some(Encoding::Utf8) | None => STANDARD.encode(&self.key).into(),
        };
        fields["encoding"] = json!(Encoding::Base64);
        fields
    }
}

/// Axum's own extractor would refuse a key that is not UTF-8.
impl<S: Sync> FromRequestParts<S> for KeyPath {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let path = parts.uri.path();
        let is_escape = |rest: &str| {
            rest.as_bytes().get(..2).is_some_and(|it| it.iter().all(u8::is_ascii_hexdigit))
        };
        if !path.split('%').skip(1).all(is_escape) {
            return Err(Problem::bad_request("the path has a stray %; write it as %25"));
        }
        let mut segments = path.splitn(5, '/').skip(3).map(percent_decode_str);
        let (bucket, key) = segments.next().zip(segments.next()).expect("the route has both");
        Ok(Self { bucket: bucket.decode_utf8_lossy().into_owned(), key: key.collect() })
    }
}

impl Siblings {
    /// Turns the values from base64 into text, if all are text and base64 was not asked for.
    fn encoded(self, asked: Option<Encoding>) -> Self {
        let text = |value: &String| String::from_utf8(decode(value)).ok();
        match self.values.iter().map(text).collect::<Option<Vec<String>>>() {
            Some(values) if asked != Some(Encoding::Base64) => {
                Self { values, merged: self.merged.as_ref().and_then(text), encoding: None, ..self }
            }
            Some(_) | None => self,
        }
    }
}

impl IntoResponse for Found {
    fn into_response(self) -> Response {
        let mut response = Octets(decode(&self.value)).into_response();
        set(&mut response, "peerage-siblings", self.siblings);
        set(&mut response, "peerage-expires-ms", self.expires_ms);
        set(&mut response, "peerage-type", self.kind);
        response
    }
}

/// Whatever a value holds, and whatever type it was sent with, a browser does not render it.
impl IntoResponse for Octets {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, "application/octet-stream")], self.0).into_response()
    }
}
