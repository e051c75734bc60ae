//! Tells results from failures, and leaves out of a result what depends on clocks, chance or pages.

use peerage_core::redis::serial::LONG_TTL_S;

use crate::clients::resp::replies::Reply;
use crate::machines::clock::UNIX_MS_START;

/// The refusals and unknown outcomes that are allowed contain one of these. Any other error must
/// also occur in the serial run.
const FAILURES: &[&str] = &[
    "UNKNOWN",
    "UNAVAILABLE",
    "OVERLOADED",
    "LOADING",
    "OOM",
    "NOSCRIPT",
    "Function not found",
    "the disk is full",
    "is corrupt",
    "sibling limit",
    "a request id on a blocking command",
    "this attempt was not applied",
    "the request timed out",
    "no such bucket",
];
/// The first bytes of the dumps of streams, which hold the times of deliveries.
const STREAM_TYPES: [char; 3] = ['\x0f', '\x13', '\x15'];
/// The same for a hash with the expiry times of its fields.
const HASH_WITH_TTLS: char = '\x18';

pub(super) fn is_result(reply: &Reply) -> bool {
    !matches!(reply, Reply::Error(line) if FAILURES.iter().any(|phrase| line.contains(phrase)))
}

pub(super) fn is_unknown(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(line) if line.starts_with("UNKNOWN"))
}

/// The part of the reply to a command that is compared.
pub(super) fn describe(command: &[String], reply: &Reply) -> String {
    let name = command[0].as_str();
    match (name, reply) {
        ("TTL" | "PTTL" | "EXPIRETIME" | "PEXPIRETIME", Reply::Text(_)) => expiry(name, reply),
        ("HTTL" | "HPTTL" | "HEXPIRETIME" | "HPEXPIRETIME", Reply::Array(items)) => {
            items.iter().map(|item| expiry(&name[1..], item)).collect::<Vec<_>>().join(", ")
        }
        ("MEMORY", Reply::Text(_)) => String::from("a size"),
        ("DUMP", Reply::Text(dump)) if dump.starts_with(STREAM_TYPES) => String::from("a stream"),
        ("DUMP", Reply::Text(dump)) if dump.starts_with(HASH_WITH_TTLS) => String::from("a hash"),
        ("SPOP" | "SRANDMEMBER" | "HRANDFIELD" | "ZRANDMEMBER", Reply::Array(members)) => {
            sorted(members, 1)
        }
        ("ZSCAN", Reply::Array(page)) if page.len() == 2 => {
            format!("{} {}", whole(&page[0]), sorted(page[1].items(), 2))
        }
        _ => whole(reply),
    }
}

/// The reply to `TTL` or one of its relatives, in multiples of the long TTL.
fn expiry(name: &str, reply: &Reply) -> String {
    let Some(number) = reply.number() else { return whole(reply) };
    let seconds = if name.starts_with('P') { number / 1_000 } else { number };
    let start_s = if name.ends_with("TIME") { UNIX_MS_START / 1_000 } else { 0 };
    let long_ttls = (seconds.saturating_sub(start_s) + LONG_TTL_S / 2) / LONG_TTL_S;
    format!("about {} s", long_ttls * LONG_TTL_S)
}

fn whole(reply: &Reply) -> String {
    match reply {
        Reply::Null => String::from("nil"),
        Reply::Text(text) => text.escape_default().to_string(),
        Reply::Error(line) if line.starts_with("WRONGTYPE") => String::from("-WRONGTYPE"),
        Reply::Error(line) => format!("-{line}"),
        Reply::Array(items) => list(items),
    }
}

fn list(items: &[Reply]) -> String {
    format!("[{}]", items.iter().map(whole).collect::<Vec<_>>().join(" "))
}

fn sorted(items: &[Reply], group: usize) -> String {
    let mut groups: Vec<String> = items.chunks(group).map(list).collect();
    groups.sort();
    groups.concat()
}
