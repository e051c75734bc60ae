//! PATCH of a key: changes one element of a collection, or the key's expiry, with a Redis command.
//!
//! A command with a condition runs in a script, so that the check and the change are one step.
//!
//! The commands are `HSET`, `HSETNX`, `HDEL`, `SADD`, `SREM`, `LPUSH`, `RPUSH`, `LSET`, `ZADD`,
//! `ZREM`, `XADD`, `XDEL`, `PEXPIRE`, `PERSIST`, and `LDEL`, which removes the list element at an
//! index.
//!
//! With `"if_value":V`, an `HSET`, `HDEL`, `LSET` or `LDEL` of one element applies only if that
//! element is V, and otherwise gets 412. `LDEL` requires it. A convergent bucket refuses it.

use axum::Json;
use axum::body::Body;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use peerage_core::api::Role;
use peerage_core::limits::HTTP_BUFFER_BYTES_MAX;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

use super::keys::KeyPath;
use super::parameters::{Encoding, Parameters};
use crate::http::buffers::BATCH_VALUES;
use crate::http::caller::Caller;
use crate::http::problem::Problem;

/// Runs the command in `ARGV[3]` if the one in `ARGV[1]` reads `ARGV[2]` from its element.
const CHECKED: &str = "\
if redis.call(ARGV[1], KEYS[1], ARGV[4]) ~= ARGV[2] then return false end
return redis.call(ARGV[3], KEYS[1], unpack(ARGV, 4))";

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
    /// Apply it only if the field or index in the first argument has this value; else 412. For
    /// `HSET`, `HDEL` and `LSET`, and required for `LDEL`.
    if_value: Option<String>,
}

/// A Redis command. `LDEL`, which Redis lacks, removes the element at an index of a list.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "UPPERCASE")]
enum EditCommand {
    Hset,
    Hsetnx,
    Hdel,
    Sadd,
    Srem,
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
    security(("token" = ["write"])), params(KeyPath, EditOptions), request_body = Edit,
    responses((status = 200, description = "The command has run", body = Edited)))]
pub(super) async fn edit(
    caller: Caller,
    path: KeyPath,
    Parameters(EditOptions { encoding }): Parameters<EditOptions>,
    body: Body,
) -> Result<Json<Edited>, Problem> {
    caller.require(Role::Write)?;
    let max = (BATCH_VALUES * caller.shared.config.value_bytes_max).min(HTTP_BUFFER_BYTES_MAX / 2);
    let too_large =
        |_| Problem::refusal("value_too_large", format!("the body is longer than {max} bytes"));
    let body = caller.app.read_body(body, max, too_large).await?;
    let edit: Edit = serde_json::from_slice(&body)
        .map_err(|error| Problem::bad_request(format!("the body is not an edit: {error}")))?;
    let result = caller.run_redis(&path.bucket, &edit.words(&path.key, encoding)?).await?;
    if result.is_null() && edit.if_value.is_some() {
        return Err(Problem::refusal("condition_failed", "the element does not have that value"));
    }
    Ok(Json(Edited { result }))
}

impl Edit {
    /// The Redis command that makes this change to `key`.
    fn words(&self, key: &[u8], encoding: Option<Encoding>) -> Result<Vec<Vec<u8>>, Problem> {
        let decode = |text: &[u8]| match encoding {
            Some(Encoding::Base64) => STANDARD.decode(text).map_err(|error| {
                Problem::bad_request(format!("the key or an argument is not base64: {error}"))
            }),
            Some(Encoding::Utf8) | None => Ok(text.to_vec()),
        };
        let (key, name) = (decode(key)?, format!("{:?}", self.command).to_ascii_uppercase());
        let old = self.if_value.as_ref().map(|it| decode(it.as_bytes())).transpose()?;
        let checked = |read: &str, old| {
            let words = ["EVAL", CHECKED, "1"].map(Vec::from);
            [words.as_slice(), &[key.clone(), read.into(), old, name.clone().into()]].concat()
        };
        let mut words = match (self.command, old, self.arguments.len()) {
            (EditCommand::Hset, Some(old), 2) | (EditCommand::Hdel, Some(old), 1) => {
                checked("HGET", old)
            }
            (EditCommand::Lset, Some(old), 2) => checked("LINDEX", old),
            (EditCommand::Ldel, Some(old), 1) => {
                vec!["EVAL".into(), REMOVE_AT.into(), "1".into(), key, old]
            }
            (EditCommand::Ldel, _, _) => {
                return Err(Problem::bad_request("LDEL takes one index, and if_value"));
            }
            (_, Some(_), _) => {
                let detail = "if_value applies to HSET, HDEL, LSET and LDEL of one element";
                return Err(Problem::bad_request(detail));
            }
            (_, None, _) => vec![name.into(), key],
        };
        for argument in &self.arguments {
            words.push(decode(argument.as_bytes())?);
        }
        Ok(words)
    }
}
