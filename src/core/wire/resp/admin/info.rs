//! The reply to INFO. A field has the name and the meaning that it has in Redis; one that a node
//! cannot measure is left out.
//!
//! These fields mean something else here:
//!
//! * `used_memory`, `used_memory_peak`: the store and the client buffers, sampled a few times a
//!   second.
//! * `maxmemory`, `maxmemory_policy`: the memory budget; `allkeys-lfu` if the selected database
//!   evicts, otherwise `noeviction`. `CONFIG GET` says the same.
//! * `aof_current_size`, `aof_rewrite_in_progress`, `aof_last_write_status`: the bytes of the log;
//!   a compaction; `err` while the disk is full.
//! * `keyspace_hits`, `keyspace_misses`: keys read outside scripts and writing transactions.
//! * `expires` of a database: its keys with a TTL. After a restart, a key whose TTL was removed may
//!   count until it is written again.
//! * `cmdstat_*`: `usec` runs from the request to its reply; `rejected_calls` applied nothing, and
//!   `failed_calls` have an unknown outcome.

use std::fmt::Write;

use bytes::Bytes;

use super::node::{REDIS_VERSION, eviction_policy};
use crate::api::audience::Audience;
use crate::cluster::Phase;
use crate::hash::BucketId;
use crate::wire::Facts;
use crate::wire::resp::writer::Writer;
use crate::wire::status::replication::Roles;

/// The reply to INFO: the requested sections, or the default ones. `keys` has two numbers for
/// each database: its keys on this node, and those of them with a TTL.
pub(in crate::wire::resp) fn put_info(
    writer: &mut Writer<'_>,
    (sections, bucket): (&[Bytes], BucketId),
    keys: &[i64],
    audience: Audience,
    facts: &Facts<'_>,
) {
    let keyspace_section = |text: &mut String, _: &Facts<'_>| {
        for (database, [count, expires]) in keys.as_chunks::<2>().0.iter().enumerate() {
            if *count > 0 {
                // Parsers need all three fields. Redis too reports 0 while it has no estimate.
                let line = format!("keys={count},expires={expires},avg_ttl=0");
                put_line(text, format_args!("db{database}:{line}"));
            }
        }
    };
    let server =
        |text: &mut String, facts: &Facts<'_>| server_section(text, audience.mode(), facts);
    let memory = |text: &mut String, facts: &Facts<'_>| memory_section(text, bucket, facts);
    let all: [(&str, Section<'_>); 12] = [
        ("Server", &server),
        ("Clients", &clients_section),
        ("Persistence", &persistence_section),
        ("Memory", &memory),
        ("Stats", &stats_section),
        ("Storage", &storage_section),
        ("Replication", &replication_section),
        ("CPU", &cpu_section),
        ("Commandstats", &commands_section),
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
pub(in crate::wire::resp) fn wants_section(sections: &[Bytes], title: &str) -> bool {
    let is_default = title != "Commandstats";
    let names = [title, "all", "everything", if is_default { "default" } else { title }];
    let fits = |asked: &Bytes| names.iter().any(|name| asked.eq_ignore_ascii_case(name.as_bytes()));
    sections.is_empty() && is_default || sections.iter().any(fits)
}

type Section<'a> = &'a dyn Fn(&mut String, &Facts<'_>);

fn put_line(text: &mut String, line: std::fmt::Arguments<'_>) {
    write!(text, "{line}\r\n").expect("a string takes any text");
}

fn server_section(text: &mut String, mode: &str, facts: &Facts<'_>) {
    let uptime_seconds = facts.now.unix_ms.saturating_sub(facts.started_unix_ms) / 1_000;
    put_line(text, format_args!("redis_version:{REDIS_VERSION}"));
    put_line(text, format_args!("peerage_version:{}", env!("CARGO_PKG_VERSION")));
    put_line(text, format_args!("redis_mode:{mode}"));
    put_line(text, format_args!("arch_bits:{}", usize::BITS));
    if let Some(id) = facts.gauges.process().id {
        put_line(text, format_args!("process_id:{id}"));
    }
    put_line(
        text,
        format_args!("run_id:{}{:08x}", facts.view.me, facts.started_unix_ms & 0xffff_ffff),
    );
    put_line(text, format_args!("tcp_port:{}", facts.port));
    put_line(text, format_args!("server_time_usec:{}", facts.now.unix_ms.saturating_mul(1_000)));
    put_line(text, format_args!("uptime_in_seconds:{uptime_seconds}"));
    put_line(text, format_args!("uptime_in_days:{}", uptime_seconds / 86_400));
}

fn clients_section(text: &mut String, facts: &Facts<'_>) {
    put_line(text, format_args!("connected_clients:{}", facts.connections));
    put_line(text, format_args!("maxclients:{}", facts.config.connections_max));
    put_line(text, format_args!("blocked_clients:{}", facts.gauges.traffic().blocked));
    put_line(text, format_args!("tracking_clients:{}", facts.gauges.traffic().tracking));
}

/// Clients wait while `loading` is 1, which it is until the node has joined a cluster.
fn persistence_section(text: &mut String, facts: &Facts<'_>) {
    let loading = u8::from(facts.view.phase != Phase::Member);
    put_line(text, format_args!("loading:{loading}"));
    put_line(text, format_args!("rdb_bgsave_in_progress:0"));
    put_line(text, format_args!("aof_enabled:1"));
    let gauge = |name| facts.gauges.figure(name);
    put_line(text, format_args!("aof_rewrite_in_progress:{}", gauge("storage_compacting")));
    let status = if gauge("storage_full") == 0 { "ok" } else { "err" };
    put_line(text, format_args!("aof_last_write_status:{status}"));
    put_line(text, format_args!("aof_current_size:{}", gauge("storage_file_bytes")));
}

fn memory_section(text: &mut String, bucket: BucketId, facts: &Facts<'_>) {
    let gauge = |name| facts.gauges.figure(name);
    let used = gauge("memory_store_bytes").saturating_add(gauge("memory_client_bytes"));
    for (name, bytes) in [
        ("used_memory", Some(used)),
        ("used_memory_rss", facts.gauges.process().resident_bytes),
        ("used_memory_peak", Some(facts.gauges.raise_memory_peak(used))),
        ("maxmemory", Some(gauge("memory_budget_bytes"))),
    ] {
        let Some(bytes) = bytes else { continue };
        let hundredths = bytes.saturating_mul(100) >> 20;
        put_line(text, format_args!("{name}:{bytes}"));
        put_line(text, format_args!("{name}_human:{}.{:02}M", hundredths / 100, hundredths % 100));
    }
    put_line(text, format_args!("maxmemory_policy:{}", eviction_policy(bucket, facts)));
    put_gauges(text, facts, "memory_");
}

fn stats_section(text: &mut String, facts: &Facts<'_>) {
    let requests = facts.gauges.requests();
    let commands: u64 = requests.values().flat_map(|command| command.outcomes).sum();
    let errors: u64 = requests.values().flat_map(|it| it.outcomes.into_iter().skip(1)).sum();
    put_line(text, format_args!("total_connections_received:{}", facts.gauges.connections()));
    put_line(text, format_args!("total_commands_processed:{commands}"));
    put_line(text, format_args!("total_error_replies:{errors}"));
    let traffic = facts.gauges.traffic();
    put_line(text, format_args!("total_net_input_bytes:{}", traffic.received_bytes));
    put_line(text, format_args!("total_net_output_bytes:{}", traffic.sent_bytes));
    put_line(text, format_args!("rejected_connections:{}", facts.gauges.connections_refused()));
    put_line(text, format_args!("evicted_keys:{}", facts.gauges.evicted_keys()));
    put_line(text, format_args!("keyspace_hits:{}", traffic.hits));
    put_line(text, format_args!("keyspace_misses:{}", traffic.misses));
}

fn cpu_section(text: &mut String, facts: &Facts<'_>) {
    let Some((user_ms, system_ms)) = facts.gauges.process().cpu_ms else { return };
    for (name, ms) in [("used_cpu_sys", system_ms), ("used_cpu_user", user_ms)] {
        put_line(text, format_args!("{name}:{}.{:03}000", ms / 1_000, ms % 1_000));
    }
}

/// The time of a command runs from its decoding to its answer. An error that applied nothing counts
/// as rejected, and one with an unknown outcome as failed.
fn commands_section(text: &mut String, facts: &Facts<'_>) {
    for (name, stats) in facts.gauges.requests() {
        let ([ok, rejected, failed], us) = (stats.outcomes, stats.latency.sum_us);
        let hundredths = us.saturating_mul(100) / (ok + rejected + failed).max(1);
        let (calls, mean) = (ok + failed, format!("{}.{:02}", hundredths / 100, hundredths % 100));
        let errors = format!("rejected_calls={rejected},failed_calls={failed}");
        let line = format!("calls={calls},usec={us},usec_per_call={mean},{errors}");
        put_line(text, format_args!("cmdstat_{name}:{line}"));
    }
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
fn cluster_section(text: &mut String, facts: &Facts<'_>) {
    put_line(text, format_args!("cluster_enabled:{}", u8::from(!facts.is_standalone())));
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
