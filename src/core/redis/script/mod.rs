//! EVAL and its variants: Lua 5.1 scripts.
//!
//! Each call starts from a saved Lua state, so nothing passes to the next one. A script has no
//! files, network, clock or randomness of the host. Its work is counted in instructions, not in
//! time, and its memory is limited. Passing a limit aborts the transaction, and the script cannot
//! catch that. An ordinary error keeps the writes before it, as in Redis.
//!
//! | where | what |
//! | --- | --- |
//! | `sandbox`, `prelude.lua`, `shebang` | one run, and what the script can see |
//! | `function` | the same for a library of functions |
//! | `portable` | a library in a form that Redis loads |
//! | `compiler` | compiling, and the cache of compiled scripts |
//! | `confinement/` | whether its source shows that it uses only declared keys |
//! | `guard`, `cost/` | its limits; the price of each instruction and library call |
//! | `vm/` | the interpreter, and the view into it that the prices are computed from |
//! | `library/` | `redis`, `cjson`, `cmsgpack`, `struct`, `bit` and `math.random` |
//! | `convert`, `numbers` | arguments and replies |
//!
//! # What a script can rely on
//!
//! A key that is not declared is read when the script uses it. If it is on disk, or the leader must
//! read a majority first, the script runs again with the same time and random numbers, and the
//! partition's other requests wait. All runs count towards its work limit. In an ordinary bucket of
//! a masterless cluster, a script whose first key depends on `TIME` or `math.random` must declare a
//! key or give that one a fixed `{tag}`.
//!
//! Scripts have `string`, `table`, `math`, `cjson` without its settings, `cmsgpack`, `struct` and
//! `bit`; `redis.call`, `pcall`, `error_reply`, `status_reply`, `sha1hex` and `setresp`; and the
//! commands that `MULTI` accepts. They lack files, the network, the OS, loading code, coroutines,
//! `collectgarbage`, `redis.acl_check_cmd`, and `redis.set_repl` other than `REPL_ALL`. `redis.log`
//! does nothing.
//!
//! * `#!lua flags=no-writes` refuses write commands; `EVAL_RO` needs that flag in any script with
//!   such a line. Other flags of Redis 7 are ignored.
//! * Results may be `{double=}`, `{big_number=}`, `{verbatim_string=}`, `{map=}`, `{set=}` and,
//!   after `redis.setresp(3)`, booleans.
//! * An ordinary error ends the script and keeps its earlier writes, as in Redis.
//! * An unsupported command or a limit aborts the script and its transaction, even in `pcall`.
//!   Nothing is applied.
//! * `KEYS`, `SCAN`, `DBSIZE` and `RANDOMKEY` need a primary or a single-partition database.
//! * `PUBLISH` is sent after the commit. A script that uses its result runs again once all nodes
//!   have counted their subscribers. The result is 0 for a channel whose name differs in every run.
//! * `TIME` stands still within a script, and the next script on its keys sees another microsecond.
//!
//! Where Redis passes a number that does not fit to C, as in `string.rep('x', 2^32)` or
//! `string.find(s, p, 0/0)`, Peerage raises `number out of range`. `math.random` has another
//! sequence in every run unless the script seeds it.
//!
//! Memory is not reclaimed during a run, so build long strings with `table.concat`. A script with
//! more than about 15,000 different names and constants is too slow to compile; pass such data in
//! `ARGV`. Lua 5.1 hashes at most 32 bytes of a string, so tens of thousands of long strings that
//! differ in only a few bytes are slow to make, and can pass the limit.

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss,
    clippy::float_cmp,
    reason = "Lua's only numbers are floats, and it converts and compares them as C does"
)]

mod compiler;
pub(crate) mod confinement;
mod convert;
mod cost;
pub(crate) mod function;
mod guard;
mod library;
mod numbers;
pub(super) mod portable;
mod sandbox;
mod shebang;
#[cfg(test)]
mod tests;
mod vm;

use bytes::Bytes;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::commands::{Command, read, write};
use super::eval::Keyspace;
use super::{Arguments, Refusal, Value, error};
use sandbox::Script;

/// The error for an EVALSHA of a script that is not cached. Clients then send the source.
pub(crate) const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";
pub(crate) const NOT_BUSY: &str = "NOTBUSY No scripts in execution right now.";
const NOT_READ_ONLY: &str = "Can not execute a script with write flag using *_ro command.";

pub(super) const COMMANDS: &[Command] = &[
    write("eval", -3, call)
        .script()
        .says("script numkeys [key ...] [argument ...]", "runs a Lua script atomically"),
    read("eval_ro", -3, call)
        .script()
        .says("script numkeys [key ...] [argument ...]", "like EVAL, for a script that only reads"),
    write("evalsha", -3, call)
        .script()
        .says("sha1 numkeys [key ...] [argument ...]", "runs a cached script"),
    read("evalsha_ro", -3, call).script().says(
        "sha1 numkeys [key ...] [argument ...]",
        "like EVALSHA, for a script that only reads",
    ),
    write("fcall", -3, function::call)
        .script()
        .says("function numkeys [key ...] [argument ...]", "runs a function of a stored library"),
    read("fcall_ro", -3, function::call).script().says(
        "function numkeys [key ...] [argument ...]",
        "like FCALL, for a function with the flag no-writes",
    ),
];

/// Whether a command carries the source of a script.
pub(crate) fn has_source(arguments: Arguments<'_>) -> bool {
    arguments.is(0, "eval") || arguments.is(0, "eval_ro")
}

/// Whether a command names a script by its digest.
pub(crate) fn has_digest(arguments: Arguments<'_>) -> bool {
    arguments.is(0, "evalsha") || arguments.is(0, "evalsha_ro")
}

/// The digest by which clients name a script.
pub fn sha1_hex(source: &[u8]) -> String {
    hex::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, source))
}

/// Fails unless the source compiles.
pub(crate) fn check(source: &[u8]) -> Result<(), Refusal> {
    shebang::may_write(source)?;
    sandbox::check(source)
}

fn call(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Result<Value, Refusal> {
    let cached = keyspace.cached_script.take();
    let keys = key_count(arguments, arguments.integer(2)?)?;
    let source = if has_source(arguments) {
        arguments.at(1)
    } else {
        cached.as_ref().ok_or_else(|| Refusal::Text(NO_SCRIPT.to_owned()))?
    };
    let words: Vec<Bytes> = arguments.bytes_from(3).collect();
    let (keys, values) = words.split_at(keys);
    let declared = shebang::may_write(source)?;
    let is_read_only = arguments.is(0, "eval_ro") || arguments.is(0, "evalsha_ro");
    if is_read_only && declared == Some(true) {
        return Err(error(NOT_READ_ONLY));
    }
    let (bucket, may_write) = (arguments.bucket, declared.unwrap_or(!is_read_only));
    Script { source, keys, arguments: values, bucket, may_write }.run(keyspace)
}

/// Checks the number of keys that a call declares.
fn key_count(arguments: Arguments<'_>, declared: i64) -> Result<usize, Refusal> {
    let keys = usize::try_from(declared).ok();
    let keys = keys.ok_or_else(|| error("Number of keys can't be negative"))?;
    if keys > arguments.len() - 3 {
        return Err(error("Number of keys can't be greater than number of args"));
    }
    Ok(keys)
}
