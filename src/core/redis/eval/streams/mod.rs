//! The commands on streams and their consumer groups.
//!
//! No handler waits: with `BLOCK`, a read that finds nothing replies null, as it does in MULTI.
//!
//! Streams follow Redis 7.0, with these differences:
//!
//! * Generated ids and delivery times come from the leader's clock. Ids ascend even if it goes
//!   back.
//! * Trimming with `~` removes a multiple of 100 entries, or all.
//! * An `XREADGROUP` that returns nothing writes nothing, except that a read of pending entries
//!   creates its consumer, or renews a `seen-time` that is 10 seconds old.
//! * A consumer's `inactive` and `active-time` equal its `idle` and `seen-time`.
//! * `BLOCK` in a script or `MULTI` does not wait.
//! * `XREADGROUP` with `CLAIM` looks at all pending entries of its group. While it blocks, it looks
//!   again every three seconds.
//! * A message of `IDMP` or `IDMPAUTO` expires by the time of its arrival, not by the id of its
//!   entry. `idempotence.rs` says which copies of a stream lack the messages.
//! * `XINFO STREAM` has the fields of `IDMP` only once the stream has used it, and never
//!   `iids-duplicates`. It counts an expired message until an `XADD` has removed it.
//! * `radix-tree-keys` and `radix-tree-nodes` are derived from the length; there is no such tree.

mod claims;
mod entries;
mod groups;
mod idempotence;
mod ids;
mod info;
mod pending;
mod progress;
pub(crate) mod reads;
mod references;
mod stream;
#[cfg(test)]
mod tests;

use crate::redis::blocking::Blocks;
use crate::redis::commands::{Command, read, removal, subcommands, write};
use crate::redis::{Arguments, Refusal, Value, error};

/// Longest part of an argument that an error quotes, in bytes.
const SHOWN_BYTES_MAX: usize = 128;

pub(in crate::redis) const COMMANDS: &[Command] = &[
    removal("xack", -4, pending::acknowledge)
        .says("key group id [id ...]", "acknowledges entries; returns how many were pending"),
    removal("xackdel", -6, references::delete).says(
        "key group [KEEPREF|DELREF|ACKED] IDS numids id [id ...]",
        "acknowledges entries and deletes them",
    ),
    write("xadd", -5, entries::add).says(
        "key [NOMKSTREAM] [KEEPREF|DELREF|ACKED] [IDMPAUTO producer|IDMP producer message-id] \
         [MAXLEN|MINID [=|~] threshold [LIMIT count]] *|id field value [field value ...]",
        "appends an entry; returns its id",
    ),
    write("xautoclaim", -6, claims::claim_idle).says(
        "key group consumer min-idle-time start [COUNT count] [JUSTID]",
        "finds idle pending entries and gives them to a consumer",
    ),
    write("xcfgset", -2, idempotence::configure).says(
        "key [IDMP-DURATION seconds] [IDMP-MAXSIZE count]",
        "sets how long a stream remembers message ids, and how many of each producer",
    ),
    write("xclaim", -6, claims::claim).says(
        "key group consumer min-idle-time id [id ...] [IDLE ms] [TIME unix-ms] [RETRYCOUNT count] \
         [FORCE] [JUSTID] [LASTID id]",
        "gives pending entries to a consumer",
    ),
    removal("xdel", -3, entries::delete)
        .says("key id [id ...]", "deletes entries; returns how many existed"),
    removal("xdelex", -5, references::delete).says(
        "key [KEEPREF|DELREF|ACKED] IDS numids id [id ...]",
        "like XDEL, with regard to the groups that have the entries pending",
    ),
    XGROUP,
    XINFO,
    read("xlen", 2, entries::length).says("key", "returns the number of entries"),
    read("xpending", -3, pending::list).says(
        "key group [[IDLE min-idle-time] start end count [consumer]]",
        "returns the entries that a group has not acknowledged",
    ),
    read("xrange", -4, |keyspace, it| entries::range(keyspace, it, stream::Order::Ascending))
        .says("key start end [COUNT count]", "returns the entries between two ids"),
    blocking(read("xread", -4, reads::read)).says(
        "[COUNT count] [BLOCK ms] STREAMS key [key ...] id [id ...]",
        "returns the entries after an id, from each stream",
    ),
    blocking(write("xreadgroup", -7, reads::read)).says(
        "GROUP group consumer [COUNT count] [BLOCK ms] [CLAIM min-idle-time] [NOACK] \
         STREAMS key [key ...] id [id ...]",
        "delivers new entries to a consumer, or its pending entries again",
    ),
    read("xrevrange", -4, |keyspace, it| entries::range(keyspace, it, stream::Order::Descending))
        .says("key end start [COUNT count]", "like XRANGE, from the highest id down"),
    write("xsetid", -3, entries::set_id).says(
        "key last-id [ENTRIESADDED count] [MAXDELETEDID id]",
        "sets the last id and the counters of a stream",
    ),
    removal("xtrim", -4, entries::trim).says(
        "key MAXLEN|MINID [=|~] threshold [LIMIT count] [KEEPREF|DELREF|ACKED]",
        "deletes the oldest entries; returns how many",
    ),
];

const XGROUP: Command = write("xgroup", -2, groups::manage)
    .keys(2, 2, 1)
    .with(subcommands::XGROUP)
    .says("subcommand [argument ...]", "manages consumer groups and their consumers");

const XINFO: Command = read("xinfo", -2, info::describe)
    .keys(2, 2, 1)
    .with(subcommands::XINFO)
    .says("subcommand [argument ...]", "describes a stream, its groups or their consumers");

/// A stored count or time as a reply.
fn number(number: u64) -> Value {
    Value::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

/// A count in which a negative number means 0.
fn count_at(arguments: Arguments<'_>, index: usize) -> Result<usize, Refusal> {
    Ok(usize::try_from(arguments.integer(index)?).unwrap_or(0))
}

/// A number that must not be negative, with the error if it is.
fn unsigned_at(arguments: Arguments<'_>, index: usize, text: &str) -> Result<u64, Refusal> {
    u64::try_from(arguments.integer(index)?).ok().ok_or_else(|| error(text))
}

/// An argument as an error quotes it.
fn quoted(arguments: Arguments<'_>, index: usize) -> String {
    let bytes = arguments.at(index);
    format!("'{}'", String::from_utf8_lossy(bytes.get(..SHOWN_BYTES_MAX).unwrap_or(bytes)))
}

/// The error of XGROUP and XINFO for a bad option.
fn bad_option(arguments: Arguments<'_>) -> Refusal {
    let (name, subcommand) = (arguments.shown(0, SHOWN_BYTES_MAX), quoted(arguments, 1));
    error(&format!(
        "unknown subcommand or wrong number of arguments for {subcommand}. Try {} HELP.",
        name.to_ascii_uppercase()
    ))
}

/// The error of XGROUP and XINFO for a group that does not exist.
fn no_group(arguments: Arguments<'_>) -> Refusal {
    let (key, group) = (quoted(arguments, 2), quoted(arguments, 3));
    Refusal::Text(format!("NOGROUP No such consumer group {group} for key name {key}"))
}

/// The same for the commands that start with a key and a group.
fn no_key_or_group(arguments: Arguments<'_>) -> Refusal {
    let (key, group) = (quoted(arguments, 1), quoted(arguments, 2));
    Refusal::Text(format!("NOGROUP No such key {key} or consumer group {group}"))
}

/// The row of a command that names its keys after STREAMS, and may wait for them.
const fn blocking(command: Command) -> Command {
    command.found_keys(reads::key_indexes).blocks(Blocks::Stream)
}
