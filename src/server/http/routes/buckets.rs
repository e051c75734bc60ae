//! The routes over many keys of a bucket: batches, scans, searches and conflicts; its policy.

use std::collections::BTreeMap;

use axum::Json;
use axum::body::Body;
use axum::extract::Path;
use axum::extract::rejection::PathRejection;
use axum::http::StatusCode;
use peerage_core::api::Role;
use peerage_core::hash::BucketId;
use peerage_core::limits::{DATABASES, HTTP_BUFFER_BYTES_MAX};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Number, json};
use utoipa::{IntoParams, ToSchema};

use super::parameters::{Encoding, Level, NoFields, Parameters};
use crate::http::buffers::BATCH_VALUES;
use crate::http::caller::Caller;
use crate::http::problem::Problem;

/// The longest body of a policy change, in bytes.
const POLICY_BYTES_MAX: usize = 4_096;

/// Keys to write together.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Batch {
    /// The default is `default`.
    bucket: Option<String>,
    /// If a key appears twice, its last value is written.
    items: Vec<Item>,
    /// Seconds until the values expire, unless an item has its own.
    #[schema(value_type = Option<f64>)]
    ttl: Option<Number>,
    level: Option<Level>,
    /// The replicas that must store the batch, overriding the level.
    w: Option<u8>,
    /// `isolated`: refuse the batch unless no reader can see a part of it.
    require: Option<String>,
    /// A UUID that makes the batch safe to retry.
    request_id: Option<String>,
    /// The request's timeout, 1 to 60000.
    timeout_ms: Option<u32>,
    encoding: Option<Encoding>,
}

#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Item {
    key: String,
    /// A string is stored as its characters, and any other value as its JSON text.
    #[schema(value_type = Value)]
    value: Box<RawValue>,
    /// Seconds until the value expires.
    #[schema(value_type = Option<f64>)]
    ttl: Option<Number>,
}

#[derive(Serialize, Deserialize, ToSchema)]
pub(super) struct BatchWritten {
    count: u64,
    /// False if it was written in parts, as in a convergent bucket whose keys share no replica.
    #[serde(default = "yes")]
    isolated: bool,
}

#[derive(Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ScanOptions {
    /// The default is `default`.
    bucket: Option<String>,
    /// Only keys that begin with this.
    prefix: Option<String>,
    /// Only keys that match this Redis glob.
    pattern: Option<String>,
    /// The cursor of the previous page.
    cursor: Option<String>,
    /// Keys per page, up to 1000.
    limit: Option<u32>,
    /// Return `items` with values instead of `keys`.
    values: Option<bool>,
    /// Give only the `length` and `bytes` of a large collection; its value is `null`.
    summarize: Option<bool>,
    level: Option<Level>,
    /// The request's timeout, 1 to 60000.
    timeout_ms: Option<u32>,
    encoding: Option<Encoding>,
}

/// A page of keys, in the order of the ring.
#[derive(Serialize, Deserialize, ToSchema)]
pub(super) struct Page {
    #[serde(skip_serializing_if = "Option::is_none")]
    keys: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    items: Option<Vec<Record>>,
    /// Where the next page begins; `0` after the last. A page before the last may be empty.
    cursor: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<Encoding>,
}

#[derive(Serialize, Deserialize, ToSchema)]
struct Record {
    key: String,
    value: String,
    /// `hash`, `set`, `list`, `zset`, `stream` or `ReJSON-RL` if the value is the JSON text of one.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    kind: Option<String>,
    /// The elements of a collection that `summarize` has left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    length: Option<u64>,
    /// Its size.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<u64>,
}

#[derive(Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct SearchOptions {
    /// Words, "phrases", prefix*, OR, NOT, brackets, and conditions like `size:>9`. The parameter
    /// may be called `q`. It is required unless there is a `filter`, `sort` or `count_by`.
    #[serde(alias = "q")]
    query: Option<String>,
    /// A query that every hit must match too.
    filter: Option<String>,
    /// A field or `_key`; a leading `-` makes the order descending. The default is by score.
    sort: Option<String>,
    /// From the previous page of the same search.
    cursor: Option<String>,
    /// The fields whose values are counted, separated by commas.
    count_by: Option<String>,
    /// The default is `default`. It must have a search index.
    bucket: Option<String>,
    /// `text` (the default), `any`, `phrase`, `prefix`, `semantic` or `hybrid`.
    mode: Option<String>,
    /// Hits to return, 1 to 1000; the default is 10.
    limit: Option<u32>,
    /// Whether the search reflects every acknowledged write; the default is true.
    fresh: Option<bool>,
    /// Answer even if some partitions or values cannot be searched.
    allow_partial: Option<bool>,
    level: Option<Level>,
    /// The request's timeout, 1 to 60000.
    timeout_ms: Option<u32>,
    /// Applies to the keys and values of the hits, not to the query.
    encoding: Option<Encoding>,
}

#[derive(Serialize, Deserialize, ToSchema)]
pub(super) struct SearchResults {
    /// The best first.
    hits: Vec<Hit>,
    /// The number of values that match.
    total: u64,
    /// Gets the next page. The last page has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
    /// For each field of `count_by`, its values with the most frequent first.
    #[serde(skip_serializing_if = "Option::is_none")]
    counts: Option<BTreeMap<String, Vec<ValueCount>>>,
    /// In a search by meaning: the values that have no vector yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    unembedded: Option<u64>,
    /// Whether some partitions were not searched.
    #[serde(default)]
    partial: bool,
    /// Problems in the query that were tolerated.
    #[serde(default)]
    warnings: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<Encoding>,
}

#[derive(Serialize, Deserialize, ToSchema)]
struct ValueCount {
    value: String,
    /// The number of matches with this value.
    count: u64,
}

#[derive(Serialize, Deserialize, ToSchema)]
struct Hit {
    key: String,
    score: f64,
    /// A part of the value, always as text.
    snippet: String,
    /// The start and end of each match in the snippet, in Unicode code points.
    highlights: Vec<Vec<u32>>,
    value: String,
}

#[derive(Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ConflictOptions {
    /// The default is `default`.
    bucket: Option<String>,
    /// The cursor of the previous page.
    cursor: Option<String>,
    /// Give only the `length` and `bytes` of a large collection; its value is `null`.
    summarize: Option<bool>,
    /// Keys per page, up to 1000.
    limit: Option<u32>,
    /// The request's timeout, 1 to 60000.
    timeout_ms: Option<u32>,
    encoding: Option<Encoding>,
}

#[derive(Serialize, Deserialize, ToSchema)]
pub(super) struct ConflictPage {
    conflicts: Vec<Conflict>,
    /// Where the next page begins; `0` after the last.
    cursor: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<Encoding>,
}

#[derive(Serialize, Deserialize, ToSchema)]
struct Conflict {
    key: String,
    /// The winner first.
    siblings: Vec<Sibling>,
}

#[derive(Serialize, Deserialize, ToSchema)]
struct Sibling {
    value: String,
    /// The type of a collection.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    kind: Option<String>,
    /// The elements of a collection that `summarize` has left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    length: Option<u64>,
    /// Its size.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<u64>,
    /// The id of the write.
    dot: String,
    written_ms: u64,
}

#[derive(Serialize, Deserialize, ToSchema)]
pub(super) struct Buckets {
    buckets: Vec<Bucket>,
}

#[derive(Serialize, Deserialize, ToSchema)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent settings")]
struct Bucket {
    name: String,
    level: Level,
    /// `winner` or `siblings`.
    view: String,
    linearizable: bool,
    /// Whether all its keys lie in one partition.
    single_partition: bool,
    /// Whether its counters, sets and hashes merge.
    convergent: bool,
    /// Whether it drops its coldest keys when memory or disk space runs short.
    evict: bool,
    /// Whether a write without a context becomes a sibling. It implies the view `siblings`.
    allow_mult: bool,
    /// `off`, `text` or `semantic`.
    search: String,
    /// The fields whose words are searched; empty = all.
    search_fields: Vec<String>,
    /// The fields that are embedded; empty = those that are searched.
    embed_fields: Vec<String>,
    /// The prefixes of the keys that are indexed; empty = all keys.
    search_prefixes: Vec<String>,
    /// The indexes of `FT.CREATE`, if it has any, each with its name, definition and aliases.
    #[serde(skip_serializing_if = "Option::is_none")]
    ft_indexes: Option<Vec<serde_json::Value>>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Databases {
    /// Those of Redis by their numbers, then the other buckets by their names.
    databases: Vec<Database>,
}

#[derive(Serialize, ToSchema)]
struct Database {
    /// The name of its bucket.
    name: String,
    /// The number that Redis clients select it by, if it has one.
    number: Option<usize>,
    /// Its keys; null if a majority of some partition did not answer.
    keys: Option<u64>,
}

/// The reply to COUNT.
#[derive(Deserialize)]
struct Counted {
    count: u64,
}

/// The settings to change. The others keep their values.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct PolicyChange {
    level: Option<Level>,
    /// `winner` or `siblings`.
    view: Option<String>,
    linearizable: Option<bool>,
    /// Whether all keys lie in one partition. It changes only while the bucket is empty.
    single_partition: Option<bool>,
    /// Whether counters, sets and hashes merge. It changes only while the bucket is empty.
    convergent: Option<bool>,
    /// Whether it drops its coldest keys when memory or disk space runs short.
    evict: Option<bool>,
    /// Whether a write without a context becomes a sibling. It implies the view `siblings`.
    allow_mult: Option<bool>,
    /// `off`, `text` or `semantic`.
    search: Option<String>,
    /// The fields whose words are searched; empty = all.
    search_fields: Option<Vec<String>>,
    /// The fields that are embedded; empty = those that are searched.
    embed_fields: Option<Vec<String>>,
    /// The prefixes of the keys that are indexed; empty = all keys.
    search_prefixes: Option<Vec<String>>,
}

/// Write several keys: all of them, or none
#[utoipa::path(post, path = "/v1/batch", tag = "buckets", security(("token" = ["write"])),
    request_body = Batch,
    responses((status = 200, description = "Every key is stored", body = BatchWritten)))]
pub(super) async fn batch(
    caller: Caller,
    Parameters(NoFields {}): Parameters<NoFields>,
    body: Body,
) -> Result<Json<BatchWritten>, Problem> {
    caller.require(Role::Write)?;
    let max = (BATCH_VALUES * caller.shared.config.value_bytes_max).min(HTTP_BUFFER_BYTES_MAX / 2);
    let too_large = |_| {
        let detail = format!("the body is longer than {max} bytes; split the batch");
        Problem::refusal("batch_too_large", detail)
    };
    let body = caller.app.read_body(body, max, too_large).await?;
    let batch: Batch = serde_json::from_slice(&body)
        .map_err(|error| Problem::bad_request(format!("the body is not a batch: {error}")))?;
    caller.run("BULK_SET", batch).await.map(Json)
}

/// List a page of keys
#[utoipa::path(get, path = "/v1/scan", tag = "buckets", security(("token" = ["read"])),
    params(ScanOptions), responses((status = 200, description = "One page", body = Page)))]
pub(super) async fn scan(
    caller: Caller,
    Parameters(options): Parameters<ScanOptions>,
) -> Result<Json<Page>, Problem> {
    caller.run("SCAN", options).await.map(Json)
}

/// Find values by their words, their fields or their meaning
#[utoipa::path(get, path = "/v1/search", tag = "buckets", security(("token" = ["read"])),
    params(SearchOptions),
    responses((status = 200, description = "The best hits", body = SearchResults)))]
pub(super) async fn search(
    caller: Caller,
    Parameters(options): Parameters<SearchOptions>,
) -> Result<Json<SearchResults>, Problem> {
    caller.run("SEARCH", options).await.map(Json)
}

/// List the keys that have siblings
#[utoipa::path(get, path = "/v1/conflicts", tag = "buckets", security(("token" = ["read"])),
    params(ConflictOptions),
    responses((status = 200, description = "One page", body = ConflictPage)))]
pub(super) async fn conflicts(
    caller: Caller,
    Parameters(options): Parameters<ConflictOptions>,
) -> Result<Json<ConflictPage>, Problem> {
    caller.run("CONFLICTS", options).await.map(Json)
}

/// List the buckets
#[utoipa::path(get, path = "/v1/buckets", operation_id = "buckets", tag = "buckets",
    security(("token" = ["read"])),
    responses((status = 200, description = "Every bucket", body = Buckets)))]
pub(super) async fn list(caller: Caller) -> Result<Json<Buckets>, Problem> {
    caller.run("BUCKETS", NoFields {}).await.map(Json)
}

/// List the Redis databases and the other buckets, with their numbers of keys
#[utoipa::path(get, path = "/v1/databases", tag = "buckets", security(("token" = ["read"])),
    responses((status = 200, description = "Those that the caller may read", body = Databases)))]
pub(super) async fn databases(
    caller: Caller,
    Parameters(NoFields {}): Parameters<NoFields>,
) -> Result<Json<Databases>, Problem> {
    let Buckets { buckets } = caller.run("BUCKETS", NoFields {}).await?;
    let numbered = (1..DATABASES).map(|number| format!("db{number}"));
    let numbered: Vec<String> = std::iter::once("default".to_owned()).chain(numbered).collect();
    let others = buckets.into_iter().map(|it| it.name).filter(|name| !numbered.contains(name));
    let names: Vec<String> = numbered.iter().cloned().chain(others).collect();
    let (mut databases, mut is_available) = (Vec::new(), true);
    for (index, name) in names.into_iter().enumerate() {
        if caller.scope().is_some_and(|scope| !scope.has_bucket(BucketId::named(&name))) {
            continue;
        }
        let mut keys = None;
        if is_available {
            // At a weaker level, a replica that is cut off could report a full bucket as empty.
            match caller.run("COUNT", json!({ "bucket": name, "level": Level::Strict })).await {
                Ok(Counted { count }) => keys = Some(count),
                // Every further count would wait for its timeout too.
                Err(_) => is_available = false,
            }
        }
        databases.push(Database { name, number: (index < DATABASES).then_some(index), keys });
    }
    Ok(Json(Databases { databases }))
}

/// Change the policy of a bucket
#[utoipa::path(patch, path = "/v1/buckets/{bucket}", operation_id = "changeBucket", tag = "buckets",
    security(("token" = ["admin"])), request_body = PolicyChange,
    params(("bucket" = String, Path, description = "The bucket's name")),
    responses((status = 204, description = "The layout has the change")))]
pub(super) async fn change(
    caller: Caller,
    bucket: Result<Path<String>, PathRejection>,
    Parameters(NoFields {}): Parameters<NoFields>,
    body: Body,
) -> Result<StatusCode, Problem> {
    caller.require(Role::Admin)?;
    let Path(bucket) = bucket.map_err(|rejection| Problem::bad_request(rejection.body_text()))?;
    let too_large = |_| Problem::bad_request("the body is too long for a policy");
    let body = caller.app.read_body(body, POLICY_BYTES_MAX, too_large).await?;
    let change: PolicyChange = serde_json::from_slice(&body)
        .map_err(|error| Problem::bad_request(format!("the body is not a policy: {error}")))?;
    let mut fields = json!(change);
    fields["bucket"] = bucket.into();
    caller.run::<IgnoredAny>("BUCKET_SET", fields).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn yes() -> bool {
    true
}
