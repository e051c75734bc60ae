//! The JSON replies to INFO, STATUS, BUCKETS and RING.

use std::collections::BTreeMap;

use bytes::BytesMut;
use serde_json::{Map, Value, json};

use super::control;
use crate::api::Bucket;
use crate::api::access::scope::AccessScope;
use crate::api::conversion::Conversion;
use crate::causality::NodeId;
use crate::cluster::ring::Status;
use crate::cluster::{ClockReport, Health, Layout, Phase, late_rollback_warning};
use crate::hash::BucketId;
use crate::limits::MEMORY_WARNING_PERCENT;
use crate::ordering::CollectMap;
use crate::wire::status::health::{ailments, slow_links};
use crate::wire::status::outages::{fragile_sites, outages};
use crate::wire::status::{credentials, protocols, replication};
use crate::wire::{Condition, Facts, Readiness, SiteReport};

/// INFO: this node in one flat object.
pub(super) fn put_info(out: &mut BytesMut, facts: &Facts<'_>) {
    let view = facts.view;
    let layout = view.layout.as_deref();
    let uptime_ms = facts.now.unix_ms.saturating_sub(facts.started_unix_ms);
    let reply = json!({
        "ok": true,
        "node_id": view.name,
        "role": "peer",
        "term": layout.map_or(0, |layout| layout.epoch),
        "primary": null,
        "host": facts.host,
        "port": facts.port,
        "cluster_port": facts.cluster_port,
        "version": env!("CARGO_PKG_VERSION"),
        "id": view.me.to_string(),
        "cluster": layout.map(|layout| layout.cluster.to_string()),
        "members": layout.map_or(0, |layout| layout.roles.len()),
        "partitions_owned": layout.map_or(0, |layout| layout.owned_by(view.me)),
        "shards": facts.shards,
        "connections": facts.connections,
        "value_bytes_max": facts.config.value_bytes_max,
        "durability": facts.config.durability,
        "uptime_seconds": uptime_ms / 1_000,
        "disk_free_bytes": facts.gauges.process().disk_free_bytes,
        "memory": memory(facts),
        "storage": gauges(facts, "storage_"),
    });
    put(out, &replication::describe(reply, facts));
}

/// INFO for a limited token: what a client must know in order to write.
pub(super) fn put_brief_info(out: &mut BytesMut, facts: &Facts<'_>) {
    let reply = json!({
        "ok": true,
        "node_id": facts.view.name,
        "version": env!("CARGO_PKG_VERSION"),
        "value_bytes_max": facts.config.value_bytes_max,
    });
    put(out, &reply);
}

/// The gauges with the prefix `of`, which is stripped. INFO over RESP shows the same gauges.
fn gauges(facts: &Facts<'_>, of: &str) -> Value {
    let named = facts.gauges.figures().filter_map(|(name, figure)| {
        Some((name.strip_prefix(of)?.to_owned(), Value::from(figure)))
    });
    Value::Object(named.collect())
}

/// The memory gauges, the parts that are charged to the budget, and what is in none of them.
fn memory(facts: &Facts<'_>) -> Value {
    let mut memory = gauges(facts, "memory_");
    let parts = facts.gauges.memory_parts().into_iter();
    let parts = parts.map(|(name, bytes)| (format!("{name}_bytes"), Value::from(bytes)));
    if let Some(memory) = memory.as_object_mut() {
        memory.insert("parts".into(), Value::Object(parts.collect()));
        memory.insert("unaccounted_bytes".into(), facts.gauges.unaccounted_bytes().into());
    }
    memory
}

/// An index that is still starting does not know its partitions, so the layout gives their number.
fn index_figures(facts: &Facts<'_>, layout: Option<&Layout>, owned: usize) -> Map<String, Value> {
    let expected = owned * layout.map_or(0, |layout| layout.extension.indexes.enabled().count());
    let figures = facts.gauges.index.figures().map(|(name, figure)| {
        (name.into(), if name == "partitions" { figure.max(expected) } else { figure }.into())
    });
    figures.collect()
}

/// Notes for the operator about the members' conditions, and this node's storage.
fn storage_notes(facts: &Facts<'_>) -> Vec<String> {
    let figures: BTreeMap<&str, u64> = facts.gauges.figures().collect_map();
    let figure = |name: &str| figures.get(name).copied().unwrap_or(0);
    let mut notes = Vec::new();
    for (condition, clause) in ailments(facts.view, facts.gauges) {
        notes.push(format!("{clause}; {}", condition.advice(facts.view)));
    }
    notes.extend(slow_links(facts.view, facts.gauges));
    let fill = figure("memory_fill_percent");
    if fill >= MEMORY_WARNING_PERCENT && figure("memory_full") == 0 {
        notes.push(format!("{fill} % of the memory for keys is in use on this node"));
    }
    let damaged = figure("storage_damaged_places");
    if damaged > 0 {
        notes.push(format!(
            "corrupt regions found in this node's log: {damaged}; keys that could not be \
             repaired are served by other replicas, if there are any"
        ));
    }
    if figure("storage_compacting") > 0 {
        let (files, live) = (figure("storage_file_bytes"), figure("storage_live_bytes"));
        notes.push(format!("a compaction is in progress: {files} bytes in files, {live} live"));
    }
    notes
}

/// Hinted handoff statistics: stored hints and the delivery rate.
fn hints(facts: &Facts<'_>) -> Value {
    let held = facts.gauges.hints();
    json!({
        "held": held.hints,
        "bytes": held.bytes,
        "delivered": held.delivered,
        "per_second": held.per_s,
    })
}

/// A note for the operator, if any hints are stored.
fn hint_note(facts: &Facts<'_>) -> Option<String> {
    let held = facts.gauges.hints();
    let pace = match held.per_s {
        0 => String::from("waiting until they are reachable"),
        per_s => format!("handing off {per_s} per second"),
    };
    let (count, bytes) = (held.hints, held.bytes);
    (count > 0).then(|| format!("hints stored for other members: {count} ({bytes} bytes), {pace}"))
}

/// STATUS: the cluster as this node sees it.
pub(super) fn put_status(
    out: &mut BytesMut,
    facts: &Facts<'_>,
    ring: Option<&Status>,
    shows_usage: bool,
) {
    let view = facts.view;
    let (phase, detail) = match &view.phase {
        Phase::Unborn(detail) => ("unborn", Some(detail.as_str())),
        Phase::Upgrading(detail) => ("upgrading", Some(detail.as_str())),
        Phase::Member => ("member", None),
        Phase::Refused(detail) => ("refused", Some(detail.as_str())),
    };
    let layout = view.layout.as_deref();
    let owned = layout.map(|layout| layout.owned_by(view.me));
    let mut notes = [rollback_notes(ring), storage_notes(facts)].concat();
    notes.extend(hint_note(facts).into_iter().chain(credentials::notes(facts)));
    notes.extend(layout.into_iter().flat_map(conversion_notes));
    notes.extend(facts.gauges.flush_notes().into_iter().chain(facts.gauges.index.notes()));
    notes.extend(layout.into_iter().flat_map(fragile_sites));
    let (clocks, lost_lines) = (facts.gauges.clocks(), facts.gauges.log_lines_dropped());
    notes.extend(clocks.notes.iter().cloned());
    if lost_lines > 0 {
        notes.push(format!(
            "log lines dropped because the output was blocked or closed: {lost_lines}"
        ));
    }
    if owned == Some(0) {
        notes.insert(0, control::owns_nothing(&view.name, ring));
    }
    let mismatches = protocols::notes(view, facts.gauges);
    notes.splice(0..0, mismatches.iter().cloned());
    let readiness = Readiness::of(view, facts.gauges, ring);
    let mut status = json!({
        "ok": true,
        "node": view.name,
        "id": view.me.to_string(),
        "phase": phase,
        "detail": detail,
        "ready": readiness.is_ready(),
        "failure": readiness.failure,
        "health": readiness.state(),
        "summary": readiness.summary,
        "site_outages": outages(view, facts.gauges).into_iter().reduce(|all, it| all + "; " + &it),
        "cluster": layout.map(|layout| layout.cluster.to_string()),
        "epoch": layout.map_or(0, |layout| layout.epoch),
        "partitions": layout.map(|layout| layout.partitions),
        "replicas": layout.map(|layout| layout.replicas),
        "torn_partitions": layout.and_then(Layout::torn_partitions),
        "redis_mode": if facts.is_standalone() { "standalone" } else { "cluster" },
        "mints": view.actor.map(|actor| actor.to_string()),
        "memory": memory(facts),
        "storage": gauges(facts, "storage_"),
        "divergence": gauges(facts, "sync_"),
        "hints": hints(facts),
        "search": index_figures(facts, layout, owned.unwrap_or_default()),
        "log_lines_dropped": lost_lines,
        "clock": {
            "now_ms": facts.now.unix_ms,
            "skew_ms": clocks.skew_ms,
            "suspect": clocks.is_suspect,
        },
        "members": members(facts, &clocks, shows_usage),
        "notes": notes,
        "protocol_mismatch": mismatches.first(),
    });
    if let Some(ring) = ring {
        control::add_ring(&mut status, ring);
        add_site_reports(&mut status, facts);
    }
    put(out, &replication::describe(status, facts));
}

fn rollback_notes(ring: Option<&Status>) -> Vec<String> {
    let members = ring.into_iter().flat_map(|ring| &ring.members);
    let late = members.filter(|member| !member.at_risk.is_empty());
    late.map(|member| late_rollback_warning(&member.name, &member.at_risk)).collect()
}

/// Adds to each of the `sites` how far it lags behind this node, and the traffic to it.
fn add_site_reports(status: &mut Value, facts: &Facts<'_>) {
    let reports = SiteReport::all(facts.view, facts.gauges, facts.now.mono);
    for site in status["sites"].as_array_mut().into_iter().flatten() {
        let report = reports.iter().find(|report| site["name"] == report.name);
        site["me"] = json!(report.is_none());
        site["lag_writes"] = json!(report.map(|it| it.lag_writes));
        site["lag_ms"] = json!(report.map(|it| it.lag_ms));
        site["round_trip_ms"] = json!(report.and_then(|it| it.round_trip_ms));
        site["sent_bytes"] = json!(report.map(|it| it.sent_bytes));
    }
}

/// BUCKETS: every bucket of the scope, with its policy.
pub(super) fn put_buckets(out: &mut BytesMut, facts: &Facts<'_>, scope: Option<&AccessScope>) {
    let layout = facts.view.layout.as_deref();
    let buckets = layout.map(|layout| layout.buckets.by_name()).unwrap_or_default();
    let is_shown = |it: &Bucket| scope.is_none_or(|own| own.has_bucket(BucketId::named(&it.name)));
    let buckets = buckets.into_values().filter(is_shown).map(|Bucket { name, policy, rules }| {
        let index = layout.map(|it| it.extension.indexes.of(BucketId::named(&name)));
        let index = index.unwrap_or_default();
        let rules = rules
            .into_iter()
            .filter(|(prefix, _)| scope.is_none_or(|own| own.overlaps(prefix.as_bytes())))
            .map(|(prefix, merge)| json!({ "prefix": prefix, "merge": merge.name() }));
        let id = BucketId::named(&name);
        let fields = layout.map(|it| it.field_choice(id)).unwrap_or_default();
        let is_linearizable = layout.is_some_and(|it| it.extension.linearizable.contains(&id));
        let mut listed = json!({
            "name": name,
            "linearizable": is_linearizable,
            "level": policy.level.name(),
            "r": policy.r,
            "w": policy.w,
            "view": policy.view.name(),
            "value_bytes_max": policy.value_bytes_max,
            "rules": rules.collect::<Vec<_>>(),
            "search": index.kind.name(),
            "language": index.language.name(),
            "embedder": index.embedder.name(),
            "search_fields": fields.searched,
            "embed_fields": fields.embedded,
            "search_prefixes": fields.prefixes,
            "single_partition": layout.is_some_and(|it| it.is_single_partition(id)),
            "convergent": layout.is_some_and(|it| it.is_convergent(id)),
            "evict": layout.is_some_and(|it| it.evicts(id)),
            "allow_mult": layout.is_some_and(|it| it.allows_mult(id)),
            "conversion": layout.and_then(|it| it.extension.conversions.get(&id)).map(conversion),
        });
        let documents = layout.map(|it| it.extension.documents.listed(id));
        if let Some(documents) = documents.filter(|all| !all.is_empty()) {
            let fields = listed.as_object_mut().expect("it was made as an object");
            fields.insert("ft_indexes".to_owned(), json!(documents));
        }
        listed
    });
    let buckets: Vec<Value> = buckets.collect();
    let epoch = layout.map_or(0, |layout| layout.epoch);
    put(out, &json!({ "ok": true, "epoch": epoch, "buckets": buckets }));
}

fn conversion(conversion: &Conversion) -> Value {
    json!({
        "stage": conversion.stage.name(),
        "single_partition": conversion.to_single_partition,
        "keys": conversion.progress.keys,
        "obstacle": conversion.progress.obstacle,
        "failure": conversion.failure,
    })
}

fn conversion_notes(layout: &Layout) -> impl Iterator<Item = String> {
    layout.buckets.by_name().into_keys().filter_map(|name| {
        let Conversion { stage, progress, .. } = layout.conversion(BucketId::named(&name))?;
        let detail =
            progress.obstacle.clone().unwrap_or_else(|| format!("{} keys so far", progress.keys));
        Some(format!("bucket {name} is paused for a conversion ({}): {detail}", stage.name()))
    })
}

fn members(facts: &Facts<'_>, clocks: &ClockReport, shows_usage: bool) -> Vec<Value> {
    let usage =
        |node: &NodeId| facts.gauges.member_usage().get(node).filter(|_| shows_usage).cloned();
    let view = facts.view;
    let owned = |node: NodeId| view.layout.as_deref().map_or(0, |layout| layout.owned_by(node));
    let reported = facts.gauges.member_conditions(view.me);
    let conditions = |node: &NodeId| -> Vec<&str> {
        reported.get(node).copied().unwrap_or_default().iter().map(Condition::name).collect()
    };
    let myself = json!({
        "name": view.name,
        "id": view.me.to_string(),
        "client_addr": format!("{}:{}", facts.host, facts.port),
        "cluster_addr": format!("{}:{}", facts.host, facts.cluster_port),
        "reachable": true,
        "health": Health::Alive.name(),
        "conditions": conditions(&view.me),
        "tokens_differ": false,
        "secrets_differ": false,
        "other_protocol": null,
        "since_ms": facts.started_unix_ms,
        "clock_offset_ms": 0,
        "latency_ms": null,
        "usage": usage(&view.me),
        "partitions": owned(view.me),
        "me": true,
    });
    let others = view.members.iter().map(|(id, member)| {
        let (tokens_differ, secrets_differ) = credentials::differences(facts, *id).unzip();
        json!({
            "name": member.name,
            "id": id.to_string(),
            "client_addr": member.client_addr,
            "cluster_addr": member.cluster_addr,
            "reachable": member.reachable,
            "health": member.health.name(),
            "conditions": conditions(id),
            "tokens_differ": tokens_differ,
            "secrets_differ": secrets_differ,
            "other_protocol": protocols::of_member(view, facts.gauges, *id),
            "since_ms": member.since_unix_ms,
            "clock_offset_ms": clocks.offsets.get(id),
            "latency_ms": clocks.latency_ms(*id),
            "usage": usage(id),
            "partitions": owned(*id),
            "me": false,
        })
    });
    std::iter::once(myself).chain(others).collect()
}

/// RING: partition ownership, merging adjacent partitions that have the same replica set.
pub(super) fn put_ring(out: &mut BytesMut, facts: &Facts<'_>) {
    let Some(layout) = facts.view.layout.as_deref() else {
        return put(out, &json!({ "ok": true, "epoch": 0, "partitions": 0, "arcs": [] }));
    };
    let owners: Map<String, Value> = layout
        .roles
        .iter()
        .map(|(id, role)| {
            let share = json!({ "id": id.to_string(), "partitions": layout.owned_by(*id) });
            (role.name.clone(), share)
        })
        .collect();
    let reply = json!({
        "ok": true,
        "epoch": layout.epoch,
        "partitions": layout.partitions,
        "replicas": layout.replicas,
        "owners": owners,
        "arcs": arcs(layout),
    });
    put(out, &reply);
}

fn arcs(layout: &Layout) -> Vec<Value> {
    let slots_each = usize::from(crate::hash::SLOTS) / layout.table.len().max(1);
    let mut arcs = Vec::new();
    let mut first = 0;
    for row in layout.table.chunk_by(|left, right| left == right) {
        let last = first + row.len() - 1;
        let names: Vec<&str> = row.first().map_or_else(Vec::new, |owners| {
            owners.iter().map(|owner| name_of(layout, *owner)).collect()
        });
        arcs.push(json!({
            "partitions": [first, last],
            "slots": [first * slots_each, (last + 1) * slots_each - 1],
            "owners": names,
        }));
        first = last + 1;
    }
    arcs
}

fn name_of(layout: &Layout, node: NodeId) -> &str {
    layout.roles.get(&node).map_or("?", |role| role.name.as_str())
}

pub(super) fn put(out: &mut BytesMut, object: &Value) {
    out.extend_from_slice(object.to_string().as_bytes());
}
