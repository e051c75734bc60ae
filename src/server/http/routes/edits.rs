//! PATCH of a key: changes one element of a collection, or the key's expiry, with a Redis command.
//!
//! A command with a condition runs in a script, so that the check and the change are one step.
//!
//! The commands are `HSET`, `HSETNX`, `HDEL`, `SADD`, `SREM`, `LPUSH`, `RPUSH`, `LSET`, `ZADD`,
//! `ZREM`, `XADD`, `XDEL`, `PEXPIRE`, `PERSIST`, and two that Redis lacks: `LDEL` removes the list
//! element at an index, and `SRENAME` replaces a member of a set.
//!
//! With `"if_value":V`, a change of one field, list element or score, or of the expiry, applies
//! only if that is V now, and otherwise gets 412. `LDEL` requires it. `If-Match: *` demands that
//! the key exists, and `If-None-Match: *` that it does not. A convergent bucket refuses conditions.

use axum::Json;
use axum::body::Body;
use axum::http::HeaderMap;
use axum::http::header::{IF_MATCH, IF_NONE_MATCH};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use peerage_core::api::Role;
use peerage_core::limits::HTTP_BUFFER_BYTES_MAX;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

use super::keys::{KeyPath, tags};
use super::parameters::{Encoding, Parameters};
use crate::http::buffers::BATCH_VALUES;
use crate::http::caller::Caller;
use crate::http::problem::Problem;

/// Runs a command if another one reads `ARGV[1]`. That one is in `ARGV[3]` to `ARGV[ARGV[2]]`, and
/// the first follows it, both without the key. A score or a time may be written in any way.
const CHECKED: &str = "\
local old, last, read = ARGV[1], tonumber(ARGV[2]), ARGV[3]
local found = redis.call(read, KEYS[1], unpack(ARGV, 4, last))
local number = read ~= 'HGET' and read ~= 'LINDEX' and tonumber(old)
if found ~= old and not (found and number and tonumber(found) == number) then return false end
return redis.call(ARGV[last + 1], KEYS[1], unpack(ARGV, last + 2))";

/// Replaces the member `ARGV[1]` by `ARGV[2]`. Returns 0 if the set has that one already.
const RENAME_MEMBER: &str = "\
if redis.call('SISMEMBER', KEYS[1], ARGV[1]) == 0 then return false end
if redis.call('SADD', KEYS[1], ARGV[2]) == 0 then return 0 end
return redis.call('SREM', KEYS[1], ARGV[1])";

/// Removes the element at the index `ARGV[2]` if it is `ARGV[1]`. Redis removes only by value, so
/// the element first becomes a unique marker, and is put back if the removal fails.
const REMOVE_AT: &str = "\
local key, old, index = KEYS[1], ARGV[1], ARGV[2]
if redis.call('LINDEX', key, index) ~= old then return false end
local length = redis.call('LLEN', key)
local place = tonumber(index) % length
if place == 0 or place == length - 1 then
  redis.call(place == 0 and 'LPOP' or 'RPOP', key)
  return 1
end
local marker = redis.sha1hex(table.concat(redis.call('TIME'), ' ') .. index .. old)
redis.call('LSET', key, index, marker)
local removed = redis.pcall('LREM', key, place < length / 2 and 1 or -1, marker)
if removed ~= 1 then redis.call('LSET', key, index, old) end
return removed";

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct EditOptions {
    /// With `base64`, the key in the path, the arguments and `if_value` are base64.
    encoding: Option<Encoding>,
}

/// A change to a key.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Edit {
    command: EditCommand,
    /// The arguments that follow the key in Redis.
    #[serde(default)]
    arguments: Vec<String>,
    /// Apply it only if its one element has this value; else 412. For `HSET`, `HDEL` and `LSET`,
    /// and required for `LDEL`. For `ZADD` and `ZREM` it is the member's score, and for `PEXPIRE`
    /// and `PERSIST` the key's expiry in Unix milliseconds, or -1 for none.
    if_value: Option<String>,
}

/// A Redis command, or one of two more. `LDEL` removes the element at an index of a list. `SRENAME`
/// replaces the member of a set in its first argument by the second, and gets 412 if that is gone.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "UPPERCASE")]
enum EditCommand {
    Hset,
    Hsetnx,
    Hdel,
    Sadd,
    Srem,
    Srename,
    Lpush,
    Rpush,
    Lset,
    Ldel,
    Zadd,
    Zrem,
    Xadd,
    Xdel,
    Pexpire,
    Persist,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Edited {
    /// The reply of the command: a number, a string or null.
    result: Value,
}

/// Change an element of a collection, or the expiry of a key
#[utoipa::path(patch, path = "/v1/kv/{bucket}/{key}", operation_id = "editKey", tag = "keys",
    security(("token" = ["write"])), request_body = Edit,
    params(KeyPath, EditOptions,
        ("If-Match" = Option<String>, Header,
            description = "With `*`, apply it only if the key has a value; else 412"),
        ("If-None-Match" = Option<String>, Header,
            description = "With `*`, apply it only if the key has no value; else 412")),
    responses((status = 200, description = "The command has run", body = Edited)))]
pub(super) async fn edit(
    caller: Caller,
    path: KeyPath,
    Parameters(EditOptions { encoding }): Parameters<EditOptions>,
    request: HeaderMap,
    body: Body,
) -> Result<Json<Edited>, Problem> {
    caller.require(Role::Write)?;
    let max = (BATCH_VALUES * caller.shared.config.value_bytes_max).min(HTTP_BUFFER_BYTES_MAX / 2);
    let too_large =
        |_| Problem::refusal("value_too_large", format!("the body is longer than {max} bytes"));
    let body = caller.app.read_body(body, max, too_large).await?;
    let edit: Edit = serde_json::from_slice(&body)
        .map_err(|error| Problem::bad_request(format!("the body is not an edit: {error}")))?;
    let words = edit.words(&path.key, encoding, demanded_existence(&request)?)?;
    let result = caller.run_redis(&path.bucket, &words).await?;
    if result.is_null() && words[0] == b"EVAL" {
        return Err(Problem::refusal("condition_failed", "the key does not meet the condition"));
    }
    Ok(Json(Edited { result }))
}

/// Whether the headers demand that the key exists, or that it does not.
fn demanded_existence(request: &HeaderMap) -> Result<Option<bool>, Problem> {
    match (tags(request, &IF_MATCH).as_deref(), tags(request, &IF_NONE_MATCH).as_deref()) {
        (None, None) => Ok(None),
        (Some([only]), None) if only == "*" => Ok(Some(true)),
        (None, Some([only])) if only == "*" => Ok(Some(false)),
        _ => {
            let detail = "PATCH takes only `If-Match: *` or `If-None-Match: *`; use if_value";
            Err(Problem::refusal("not_supported", detail))
        }
    }
}

impl Edit {
    /// The Redis command that makes this change to `key`. A script returns null if its condition
    /// does not hold.
    fn words(
        &self,
        key: &[u8],
        encoding: Option<Encoding>,
        must_exist: Option<bool>,
    ) -> Result<Vec<Vec<u8>>, Problem> {
        use EditCommand::{Hdel, Hset, Ldel, Lset, Persist, Pexpire, Srename, Zadd, Zrem};
        let decode = |text: &[u8]| match encoding {
            Some(Encoding::Base64) => STANDARD.decode(text).map_err(|error| {
                Problem::bad_request(format!("the key or an argument is not base64: {error}"))
            }),
            Some(Encoding::Utf8) | None => Ok(text.to_vec()),
        };
        let (key, name) = (decode(key)?, format!("{:?}", self.command).to_ascii_uppercase());
        let old = self.if_value.as_ref().map(|it| decode(it.as_bytes())).transpose()?;
        let arguments = self.arguments.iter().map(|it| decode(it.as_bytes()));
        let arguments = arguments.collect::<Result<Vec<_>, _>>()?;
        if must_exist.is_some() && (old.is_some() || matches!(self.command, Srename)) {
            let detail = "if_value and SRENAME take no If-Match or If-None-Match";
            return Err(Problem::bad_request(detail));
        }
        let script = |text: &str| vec!["EVAL".into(), text.into(), "1".into(), key.clone()];
        let checked = |old: Vec<u8>, read: &str, element: Option<&Vec<u8>>| {
            let last = if element.is_some() { "4" } else { "3" };
            let mut words = script(CHECKED);
            words.extend([old, last.into(), read.into()]);
            words.extend(element.cloned());
            words.push(name.clone().into());
            words
        };
        let mut words = match (self.command, old, arguments.as_slice()) {
            (Hset, Some(old), [field, _]) | (Hdel, Some(old), [field]) => {
                checked(old, "HGET", Some(field))
            }
            (Lset, Some(old), [index, _]) => checked(old, "LINDEX", Some(index)),
            (Zadd, Some(old), [_, member]) | (Zrem, Some(old), [member]) => {
                checked(old, "ZSCORE", Some(member))
            }
            (Pexpire | Persist, Some(old), _) => checked(old, "PEXPIRETIME", None),
            (Ldel, Some(old), [_]) => [script(REMOVE_AT), vec![old]].concat(),
            (Ldel, _, _) => return Err(Problem::bad_request("LDEL takes one index, and if_value")),
            (_, Some(_), _) => {
                let detail = "if_value applies to HSET, HDEL, LSET, LDEL, ZADD and ZREM of one \
                              element, and to PEXPIRE and PERSIST";
                return Err(Problem::bad_request(detail));
            }
            (Srename, None, [_, _]) => script(RENAME_MEMBER),
            (Srename, None, _) => return Err(Problem::bad_request("SRENAME takes two members")),
            (_, None, _) => match must_exist {
                Some(exists) => checked(if exists { "1" } else { "0" }.into(), "EXISTS", None),
                None => vec![name.clone().into(), key.clone()],
            },
        };
        words.extend(arguments);
        Ok(words)
    }
}
