//! EVAL and its variants: Lua 5.1 scripts on declared keys.
//!
//! Each call gets a fresh Lua state, so nothing passes from one script to the next. A script has no
//! files, network, clock or randomness of the host. Its work is counted in instructions, not in
//! time, and its memory is limited. Passing a limit or naming an undeclared key aborts the
//! transaction, and the script cannot catch that. An ordinary error keeps the writes before it, as
//! in Redis.

mod convert;
mod json;
mod patterns;
mod sandbox;

use bytes::Bytes;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::eval::Keyspace;
use super::{Arguments, Refusal, Value, error};
use crate::encoding::Hex;
use sandbox::Script;

/// The error for an EVALSHA of a script that is not cached. Clients then send the source.
pub(crate) const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";

/// Whether the command of this name runs a script.
pub(crate) fn is_call(name: &str) -> bool {
    matches!(name, "eval" | "eval_ro" | "evalsha" | "evalsha_ro")
}

/// Whether a command carries the source of a script.
pub(crate) fn has_source(arguments: Arguments<'_>) -> bool {
    arguments.is(0, "eval") || arguments.is(0, "eval_ro")
}

/// Whether a command names a script by its digest.
pub(crate) fn has_digest(arguments: Arguments<'_>) -> bool {
    arguments.is(0, "evalsha") || arguments.is(0, "evalsha_ro")
}

/// The digest by which clients name a script.
pub(crate) fn sha1_hex(source: &[u8]) -> String {
    Hex(digest(&SHA1_FOR_LEGACY_USE_ONLY, source).as_ref()).to_string()
}

/// Fails unless the source compiles.
pub(crate) fn check(source: &[u8]) -> Result<(), Refusal> {
    sandbox::check(source)
}

/// Runs the script of a command. `cached` is the source that an EVALSHA names.
pub(super) fn call(
    keyspace: &mut Keyspace,
    name: &str,
    arguments: Arguments<'_>,
    cached: Option<&Bytes>,
) -> Result<Value, Refusal> {
    let keys = usize::try_from(arguments.integer(2)?).ok();
    let keys = keys.ok_or_else(|| error("Number of keys can't be negative"))?;
    if keys > arguments.len() - 3 {
        return Err(error("Number of keys can't be greater than number of args"));
    }
    let source = if has_source(arguments) {
        arguments.at(1)
    } else {
        cached.ok_or_else(|| Refusal::Text(NO_SCRIPT.to_owned()))?
    };
    let words: Vec<Bytes> = arguments.bytes_from(3).collect();
    let (keys, values) = words.split_at(keys);
    let (bucket, may_write) = (arguments.bucket, !name.ends_with("_ro"));
    Script { source, keys, arguments: values, bucket, may_write }.run(keyspace)
}
