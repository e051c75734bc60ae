//! Commands about the connection and the node: HELLO, CLIENT, CONFIG, INFO. Clients call them when
//! they connect, so none may fail where Redis does not.

use std::fmt::Write;

use bytes::Bytes;

use super::Version;
use super::answer::Body;
use super::plan::{Client, not_supported};
use super::writer::Writer;
use super::{cluster, describe};
use crate::api::{Access, Fault, Role};
use crate::cluster::Phase;
use crate::limits::{DATABASES, RESP_BULK_BYTES_MAX};
use crate::redis::commands::Command;
use crate::redis::{Arguments, Refusal, syntax_error};
use crate::wire::Facts;
use crate::wire::replication::Roles;

/// The version of Redis whose commands and replies are the model: clients choose features by it.
const REDIS_VERSION: &str = "7.4.0";
/// Longest name that a client may give itself, in bytes.
const NAME_BYTES_MAX: usize = 256;

/// HELLO [2|3 [AUTH USER TOKEN] [SETNAME NAME]].
pub(super) fn hello(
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
pub(super) fn auth(access: &mut Access, arguments: Arguments<'_>) -> Result<Body, Refusal> {
    let (user, token) = match arguments.len() {
        2 => (None, arguments.at(1)),
        3 => (Some(arguments.at(1)), arguments.at(2)),
        _ => return Err(syntax_error()),
    };
    access.authenticate(user, token).map_err(Fault::from)?;
    Ok(Body::Done)
}

/// CLIENT and its subcommands. Unknown ones are an error that clients expect from older servers.
pub(super) fn client(
    client: &mut Client,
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
        // CLIENT LIST shows only the calling connection.
        "info" | "list" => Body::ClientLine(Box::new(client.clone())),
        "no-evict" | "no-touch" if arguments.is(2, "on") || arguments.is(2, "off") => Body::Done,
        "no-evict" | "no-touch" => return Err(syntax_error()),
        "reply" if arguments.is(2, "on") => Body::Done,
        "tracking" if arguments.is(2, "off") => Body::Done,
        "getredir" => Body::Number(-1),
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

/// CONFIG GET; everything else of CONFIG is refused.
pub(super) fn config(command: &'static Command, arguments: Arguments<'_>) -> Result<Body, Refusal> {
    if command.subcommand(arguments.at(1)).is_some() {
        return Ok(match describe::subcommand(command, arguments)? {
            "help" => Body::Help(command),
            _ => Body::Settings(arguments.bytes_from(2).collect()),
        });
    }
    let what = format!("CONFIG {}", arguments.shown(1, NAME_BYTES_MAX).to_ascii_uppercase());
    Err(not_supported(
        &what,
        "settings come from flags, environment variables and a file, and are read at startup",
    )
    .into())
}

/// The reply to HELLO.
pub(super) fn put_hello(writer: &mut Writer<'_>, facts: &Facts<'_>) {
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
    put_pair(writer, "mode", "standalone");
    let is_secondary = Roles::of(facts).is_some_and(|roles| !roles.is_primary());
    put_pair(writer, "role", if is_secondary { "replica" } else { "master" });
    writer.bulk(b"modules");
    writer.array(0);
    put_pair(writer, "peerage_version", env!("CARGO_PKG_VERSION"));
}

pub(super) fn put_pair(writer: &mut Writer<'_>, name: &str, value: &str) {
    writer.bulk(name.as_bytes());
    writer.bulk(value.as_bytes());
}

/// One line about this connection, as CLIENT INFO and CLIENT LIST show it.
pub(super) fn put_client(writer: &mut Writer<'_>, client: &Client, facts: &Facts<'_>) {
    let version = match client.version {
        Version::Two => 2,
        Version::Three => 3,
    };
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let line = format!(
        "id={} laddr={}:{} name={} db={} resp={version} lib-name={} lib-ver={}\n",
        facts.connection,
        facts.host,
        facts.port,
        text(&client.name),
        client.database,
        text(&client.library),
        text(&client.library_version),
    );
    writer.verbatim(&line);
}

/// The reply to CONFIG GET: the Redis settings that clients query, with this node's equivalents.
pub(super) fn put_settings(writer: &mut Writer<'_>, patterns: &[Bytes], facts: &Facts<'_>) {
    let appendfsync = match facts.config.durability {
        crate::config::Durability::Always => "always",
        crate::config::Durability::Interval => "everysec",
        crate::config::Durability::Os => "no",
    };
    let settings = [
        ("appendfsync", appendfsync.to_string()),
        ("appendonly", "yes".to_string()),
        ("bind", facts.host.to_string()),
        ("databases", DATABASES.to_string()),
        ("maxclients", facts.config.connections_max.to_string()),
        ("maxmemory", facts.gauges.figure("memory_budget_bytes").to_string()),
        ("maxmemory-policy", "noeviction".to_string()),
        ("port", facts.port.to_string()),
        ("proto-max-bulk-len", RESP_BULK_BYTES_MAX.to_string()),
        ("replica-read-only", "no".to_string()),
        ("save", String::new()),
        ("slave-read-only", "no".to_string()),
        ("timeout", "0".to_string()),
    ];
    let asked: Vec<_> = settings
        .iter()
        .filter(|(name, _)| patterns.iter().any(|pattern| matches(pattern, name)))
        .collect();
    writer.map(asked.len());
    for (name, value) in asked {
        put_pair(writer, name, value);
    }
}

/// Whether a CONFIG GET pattern matches a setting: its name in any case, or a prefix and `*`.
fn matches(pattern: &[u8], name: &str) -> bool {
    match pattern.strip_suffix(b"*") {
        Some(head) => {
            name.as_bytes().get(..head.len()).is_some_and(|begin| begin.eq_ignore_ascii_case(head))
        }
        None => pattern.eq_ignore_ascii_case(name.as_bytes()),
    }
}

/// The reply to INFO: the requested sections, or all if none is named. `keys` counts the keys of
/// each database on this node.
pub(super) fn put_info(
    writer: &mut Writer<'_>,
    sections: &[Bytes],
    keys: &[i64],
    facts: &Facts<'_>,
) {
    let keyspace_section = |text: &mut String, _: &Facts<'_>| {
        for (database, count) in keys.iter().enumerate().filter(|(_, count)| **count > 0) {
            put_line(text, format_args!("db{database}:keys={count}"));
        }
    };
    let all: [(&str, Section<'_>); 10] = [
        ("Server", &server_section),
        ("Clients", &clients_section),
        ("Persistence", &persistence_section),
        ("Memory", &memory_section),
        ("Stats", &stats_section),
        ("Storage", &storage_section),
        ("Replication", &replication_section),
        ("Cluster", &cluster_section),
        ("Peerage", &peerage_section),
        ("Keyspace", &keyspace_section),
    ];
    let mut text = String::new();
    for (title, section) in all.into_iter().filter(|(title, _)| wants_section(sections, title)) {
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        put_line(&mut text, format_args!("# {title}"));
        section(&mut text, facts);
    }
    writer.verbatim(&text);
}

/// Whether an INFO with these arguments asks for the section.
pub(super) fn wants_section(sections: &[Bytes], title: &str) -> bool {
    let names = [title, "all", "default", "everything"];
    let fits = |asked: &Bytes| names.iter().any(|name| asked.eq_ignore_ascii_case(name.as_bytes()));
    sections.is_empty() || sections.iter().any(fits)
}

type Section<'a> = &'a dyn Fn(&mut String, &Facts<'_>);

fn put_line(text: &mut String, line: std::fmt::Arguments<'_>) {
    write!(text, "{line}\r\n").expect("a string takes any text");
}

fn server_section(text: &mut String, facts: &Facts<'_>) {
    let uptime_seconds = facts.now.unix_ms.saturating_sub(facts.started_unix_ms) / 1_000;
    put_line(text, format_args!("redis_version:{REDIS_VERSION}"));
    put_line(text, format_args!("peerage_version:{}", env!("CARGO_PKG_VERSION")));
    put_line(text, format_args!("redis_mode:standalone"));
    put_line(text, format_args!("run_id:{}", cluster::name(facts.view.me)));
    put_line(text, format_args!("tcp_port:{}", facts.port));
    put_line(text, format_args!("uptime_in_seconds:{uptime_seconds}"));
}

fn clients_section(text: &mut String, facts: &Facts<'_>) {
    put_line(text, format_args!("connected_clients:{}", facts.connections));
    put_line(text, format_args!("maxclients:{}", facts.config.connections_max));
    put_line(text, format_args!("blocked_clients:0"));
}

/// Clients wait while `loading` is 1, which it is until the node has joined a cluster.
fn persistence_section(text: &mut String, facts: &Facts<'_>) {
    let loading = u8::from(facts.view.phase != Phase::Member);
    put_line(text, format_args!("loading:{loading}"));
    put_line(text, format_args!("aof_enabled:1"));
}

fn memory_section(text: &mut String, facts: &Facts<'_>) {
    let gauge = |name| facts.gauges.figure(name);
    let used = gauge("memory_store_bytes").saturating_add(gauge("memory_client_bytes"));
    for (name, bytes) in [("used_memory", used), ("maxmemory", gauge("memory_budget_bytes"))] {
        let hundredths = bytes.saturating_mul(100) >> 20;
        put_line(text, format_args!("{name}:{bytes}"));
        put_line(text, format_args!("{name}_human:{}.{:02}M", hundredths / 100, hundredths % 100));
    }
    put_line(text, format_args!("maxmemory_policy:noeviction"));
    put_gauges(text, facts, "memory_");
}

fn stats_section(text: &mut String, facts: &Facts<'_>) {
    let requests = facts.gauges.requests();
    let commands: u64 = requests.values().flat_map(|command| command.outcomes).sum();
    let errors: u64 = requests.values().flat_map(|it| it.outcomes.into_iter().skip(1)).sum();
    put_line(text, format_args!("total_connections_received:{}", facts.gauges.connections()));
    put_line(text, format_args!("total_commands_processed:{commands}"));
    put_line(text, format_args!("total_error_replies:{errors}"));
    put_line(text, format_args!("evicted_keys:0"));
}

fn storage_section(text: &mut String, facts: &Facts<'_>) {
    put_gauges(text, facts, "storage_");
}

fn put_gauges(text: &mut String, facts: &Facts<'_>, of: &str) {
    for (name, figure) in facts.gauges.figures().filter(|(name, _)| name.starts_with(of)) {
        put_line(text, format_args!("{name}:{figure}"));
    }
}

/// The roles have the names that Redis clients look for. Every masterless node is a master.
fn replication_section(text: &mut String, facts: &Facts<'_>) {
    let Some(roles) = Roles::of(facts) else {
        put_line(text, format_args!("role:master"));
        return put_line(text, format_args!("connected_slaves:0"));
    };
    if roles.is_primary() {
        put_line(text, format_args!("role:master"));
        let linked = roles.state.secondaries.iter().filter(|lag| facts.view.reaches(lag.node));
        put_line(text, format_args!("connected_slaves:{}", linked.clone().count()));
        for (index, lag) in linked.enumerate() {
            let (host, port) = roles.address_of(lag.node).unwrap_or_default();
            let state = format!("state=online,offset=0,lag={}", lag.silent_ms / 1_000);
            put_line(text, format_args!("slave{index}:ip={host},port={port},{state}"));
        }
    } else {
        put_line(text, format_args!("role:slave"));
        let address = roles.state.primary.and_then(|primary| roles.address_of(primary));
        if let Some((host, port)) = address {
            put_line(text, format_args!("master_host:{host}"));
            put_line(text, format_args!("master_port:{port}"));
        }
        let link = if address.is_some() { "up" } else { "down" };
        put_line(text, format_args!("master_link_status:{link}"));
        put_line(text, format_args!("connected_slaves:0"));
    }
    put_line(text, format_args!("term:{}", roles.state.term));
    put_line(text, format_args!("primary:{}", roles.primary().unwrap_or_default()));
}

/// Lets cluster-aware clients discover the cluster; other clients treat each node as standalone.
fn cluster_section(text: &mut String, _facts: &Facts<'_>) {
    put_line(text, format_args!("cluster_enabled:1"));
}

fn peerage_section(text: &mut String, facts: &Facts<'_>) {
    let layout = facts.view.layout.as_deref();
    put_line(text, format_args!("node:{}", facts.view.name));
    put_line(text, format_args!("epoch:{}", layout.map_or(0, |layout| layout.epoch)));
    put_line(text, format_args!("members:{}", layout.map_or(0, |layout| layout.roles.len())));
    let owned = layout.map_or(0, |layout| layout.owned_by(facts.view.me));
    put_line(text, format_args!("partitions_owned:{owned}"));
    put_line(text, format_args!("cluster_port:{}", facts.cluster_port));
    put_line(text, format_args!("shards:{}", facts.shards));
    put_line(text, format_args!("detours:{}", facts.detours));
}
