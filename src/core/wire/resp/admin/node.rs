//! Commands about the connection and the node: HELLO, AUTH, CLIENT, CONFIG GET. Clients call them
//! when they connect, so none may fail where Redis does not.

use bytes::Bytes;

use super::config::{KEYSPACE_EVENTS, SENTINEL_NAME, keyspace_events};
use super::{clients, describe, slow_log};
use crate::api::{Access, Fault, Role};
use crate::hash::BucketId;
use crate::limits::{DATABASES, RESP_BULK_BYTES_MAX};
use crate::redis::commands::Command;
use crate::redis::{Arguments, Glob, Refusal, syntax_error};
use crate::wire::Facts;
use crate::wire::discovery::master;
use crate::wire::resp::Version;
use crate::wire::resp::answer::Body;
use crate::wire::resp::plan::{Client, not_supported};
use crate::wire::resp::writer::Writer;
use crate::wire::status::replication::Roles;

/// The version of Redis whose commands and replies are the model: clients choose features by it.
pub(in crate::wire::resp) const REDIS_VERSION: &str = "7.4.0";

/// Longest name that a client may give itself, in bytes.
const NAME_BYTES_MAX: usize = 256;

/// HELLO [2|3 [AUTH USER TOKEN] [SETNAME NAME]].
pub(in crate::wire::resp) fn hello(
    client: &mut Client,
    access: &mut Access,
    arguments: Arguments<'_>,
) -> Result<Body, Refusal> {
    let mut agreed = client.clone();
    match arguments.number::<u8>(1) {
        Some(2) => agreed.version = Version::Two,
        Some(3) => agreed.version = Version::Three,
        None if arguments.len() == 1 => {}
        None if arguments.number::<i64>(1).is_none() => {
            let text = "ERR Protocol version is not an integer or out of range";
            return Err(Refusal::Text(text.to_string()));
        }
        Some(_) | None => {
            return Err(Refusal::Text(
                "NOPROTO only protocol versions 2 and 3 are supported".to_string(),
            ));
        }
    }
    let (mut index, mut shown) = (2, None);
    while index < arguments.len() {
        if arguments.is(index, "setname") && index + 1 < arguments.len() {
            agreed.name = client_name(arguments, index + 1)?;
            index += 2;
        } else if arguments.is(index, "auth") && index + 2 < arguments.len() {
            shown = Some((arguments.at(index + 1), arguments.at(index + 2)));
            index += 3;
        } else {
            let option = arguments.shown(index, NAME_BYTES_MAX);
            return Err(Refusal::Text(format!("ERR Syntax error in HELLO option '{option}'")));
        }
    }
    if let Some((user, token)) = shown {
        access.authenticate(Some(user), token).map_err(Fault::from)?;
    }
    access.require(Role::Read).map_err(Fault::from)?;
    *client = agreed;
    Ok(Body::Hello)
}

/// `AUTH [USER] TOKEN`.
pub(in crate::wire::resp) fn auth(
    access: &mut Access,
    arguments: Arguments<'_>,
) -> Result<Body, Refusal> {
    let (user, token) = match arguments.len() {
        2 => (None, arguments.at(1)),
        3 => (Some(arguments.at(1)), arguments.at(2)),
        _ => return Err(syntax_error()),
    };
    access.authenticate(user, token).map_err(Fault::from)?;
    Ok(Body::Done)
}

/// CLIENT and its subcommands. Unknown ones are an error that clients expect from older servers.
pub(in crate::wire::resp) fn client(
    client: &mut Client,
    access: &Access,
    command: &'static Command,
    arguments: Arguments<'_>,
) -> Result<Body, Refusal> {
    let body = match describe::subcommand(command, arguments)? {
        "id" => Body::ClientId,
        "getname" if client.name.is_empty() => Body::Null,
        "getname" => Body::Bulk(client.name.clone()),
        "setname" => {
            client.name = client_name(arguments, 2)?;
            Body::Done
        }
        "setinfo" => {
            let value = client_name(arguments, 3)?;
            if arguments.is(2, "lib-name") {
                client.library = value;
            } else if arguments.is(2, "lib-ver") {
                client.library_version = value;
            } else {
                return Err(syntax_error());
            }
            Body::Done
        }
        name @ ("info" | "kill" | "list" | "unblock") => clients::plan(name, arguments, access)?,
        "no-evict" | "no-touch" if arguments.is(2, "on") || arguments.is(2, "off") => Body::Done,
        "no-evict" | "no-touch" => return Err(syntax_error()),
        "help" => Body::Help(command),
        _ => return Err(describe::unknown_subcommand(command, arguments)),
    };
    Ok(body)
}

fn client_name(arguments: Arguments<'_>, index: usize) -> Result<Bytes, Refusal> {
    let name = arguments.at(index);
    if name.len() > NAME_BYTES_MAX || !name.iter().all(u8::is_ascii_graphic) {
        return Err(Refusal::Text(format!(
            "ERR a client name must be at most {NAME_BYTES_MAX} visible ASCII characters, without \
             spaces"
        )));
    }
    // A copy: a slice would keep the buffer of the whole read alive as long as the connection.
    Ok(Bytes::copy_from_slice(name))
}

/// The refusal of a command that would change a setting.
pub(in crate::wire::resp) fn fixed_at_startup(what: &str) -> Refusal {
    let why = "settings come from flags, environment variables and a file; SIGHUP reloads \
               log_level, memory_bytes and sync_bytes_per_s from the file";
    not_supported(what, why).into()
}

/// The reply to HELLO.
pub(in crate::wire::resp) fn put_hello(writer: &mut Writer<'_>, mode: &str, facts: &Facts<'_>) {
    let version = match writer.version {
        Version::Two => 2,
        Version::Three => 3,
    };
    writer.map(8);
    put_pair(writer, "server", "redis");
    put_pair(writer, "version", REDIS_VERSION);
    writer.bulk(b"proto");
    writer.number(version);
    writer.bulk(b"id");
    writer.number(facts.connection);
    put_pair(writer, "mode", mode);
    let is_secondary = Roles::of(facts).is_some_and(|roles| !roles.is_primary());
    put_pair(writer, "role", if is_secondary { "replica" } else { "master" });
    writer.bulk(b"modules");
    put_modules(writer);
    put_pair(writer, "peerage_version", env!("CARGO_PKG_VERSION"));
}

/// The modules of Redis whose commands are built in. Libraries look for them by name and version.
pub(in crate::wire::resp) fn put_modules(writer: &mut Writer<'_>) {
    /// The versions are 2.8.0 and 2.10.0, which accompany Redis 7.4.
    const MODULES: [(&str, u64); 2] = [("ReJSON", 20_800), ("search", 21_000)];
    writer.array(MODULES.len());
    for (name, version) in MODULES {
        writer.map(4);
        put_pair(writer, "name", name);
        writer.bulk(b"ver");
        writer.number(version);
        put_pair(writer, "path", "");
        writer.bulk(b"args");
        writer.array(0);
    }
}

pub(in crate::wire::resp) fn put_pair(writer: &mut Writer<'_>, name: &str, value: &str) {
    writer.bulk(name.as_bytes());
    writer.bulk(value.as_bytes());
}

/// The reply to CONFIG GET: the Redis settings that clients query, with this node's equivalents.
pub(in crate::wire::resp) fn put_settings(
    writer: &mut Writer<'_>,
    patterns: &[Bytes],
    bucket: BucketId,
    facts: &Facts<'_>,
) {
    let appendfsync = match facts.config.durability {
        crate::config::Durability::Always => "always",
        crate::config::Durability::Interval => "everysec",
        crate::config::Durability::Os => "no",
    };
    let slow = facts.gauges.slow_log.settings();
    let settings = [
        ("appendfsync", appendfsync.to_string()),
        ("appendonly", "yes".to_string()),
        ("bind", facts.host.to_string()),
        ("cluster-enabled", if facts.is_standalone() { "no" } else { "yes" }.to_string()),
        ("databases", DATABASES.to_string()),
        ("maxclients", facts.config.connections_max.to_string()),
        ("maxmemory", facts.gauges.figure("memory_budget_bytes").to_string()),
        ("maxmemory-policy", eviction_policy(bucket, facts).to_string()),
        (KEYSPACE_EVENTS, keyspace_events(facts).to_string()),
        ("port", facts.port.to_string()),
        ("proto-max-bulk-len", RESP_BULK_BYTES_MAX.to_string()),
        ("replica-read-only", "no".to_string()),
        ("save", String::new()),
        (SENTINEL_NAME, master::name(facts)),
        ("slave-read-only", "no".to_string()),
        (slow_log::THRESHOLD, slow.threshold_us.to_string()),
        (slow_log::LENGTH, slow.entries_max.to_string()),
        ("timeout", "0".to_string()),
    ];
    let mut asked = std::collections::BTreeSet::new();
    for pattern in patterns {
        let glob = Glob::new(&pattern.to_ascii_lowercase());
        asked.extend(settings.iter().filter(|(name, _)| glob.matches(name.as_bytes())));
    }
    writer.map(asked.len());
    for (name, value) in asked {
        put_pair(writer, name, value);
    }
}

/// The nearest `maxmemory-policy` of Redis for a bucket: eviction counts uses, and ignores TTLs.
pub(in crate::wire::resp) fn eviction_policy(bucket: BucketId, facts: &Facts<'_>) -> &'static str {
    let evicts = facts.view.layout.as_ref().is_some_and(|layout| layout.evicts(bucket));
    if evicts { "allkeys-lfu" } else { "noeviction" }
}
