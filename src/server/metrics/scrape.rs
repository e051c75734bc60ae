//! Collects every metric of a node for `/metrics`. docs/metrics.md is generated from them.
//!
//! Invariant: labels hold command names, error codes and the names of nodes and sites, and never
//! keys or values.
//!
//! # Reading the metrics
//!
//! Every metric describes the node that is scraped, and counters restart when it starts. The
//! metrics of TLS exist only on a node with a certificate, and those with `peer_site` have samples
//! only in a cluster with sites.
//!
//! | label | values |
//! | --- | --- |
//! | `command` | the lower-case name, from its first use on; `other` for an unknown command |
//! | `outcome` | `ok`, `refused` or `unknown`, as the client was told; a missing key is `ok` |
//! | `code` | an error code; a command such as MGET counts once for each key |
//! | `port` | `client` or `http` |
//! | `reason` | `limit`, `timeout` or `memory` |
//! | `use` | `store`, `clients`, `search`, or `reserved` for what clients may still take |
//!
//! An HTTP request counts as the newline-JSON command that it runs, such as `set` or `bulk_set`,
//! unless it is refused before that.
//!
//! A shard reads the clock once for each batch of requests. A duration therefore leaves out the
//! work of the last batch, and a read that needs no other node and no disk shows only its wait in
//! the queue.

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use peerage_core::cluster::ring::Status;
use peerage_core::cluster::{SITE_DEFAULT, View};
use peerage_core::ordering::CollectMap;
use peerage_core::shard::Divergence;
use peerage_core::wire::stats::{Answered, Distribution};
use peerage_core::wire::{Condition, Readiness, SiteReport};
use prometheus_client::metrics::MetricType::{Counter, Gauge, Histogram};

use super::ShardMetrics;
use super::exposition::{Exposition, Labels, Sample};
use crate::data_dir::volume::Size;
use crate::logging;
use crate::memory_parts;
use crate::os::process::resident_bytes;
use crate::shared::{Shared, Stage};

/// The error codes that alert rules watch. They start at 0, so that their first increase shows.
const WATCHED_CODES: [&str; 7] = [
    "damaged",
    "disk_full",
    "out_of_memory",
    "outcome_unknown",
    "overloaded",
    "timed_out",
    "unavailable",
];

/// The node's metrics as text. It reads the file system, so it may block.
pub(crate) fn scrape(shared: &Shared, ring: Option<&Status>, http: u64) -> String {
    let view = shared.view.borrow().clone();
    let mut out = Exposition::default();
    process(&mut out, shared);
    requests(&mut out, shared);
    admission(&mut out, shared);
    connections(&mut out, shared, http);
    tls(&mut out, shared);
    memory(&mut out, shared);
    storage(&mut out, shared);
    replication(&mut out, shared);
    membership(&mut out, shared, &view, ring);
    sites(&mut out, shared, &view);
    ring_changes(&mut out, shared, ring);
    search(&mut out, shared);
    out.into_text()
}

fn process(out: &mut Exposition, shared: &Shared) {
    let labels = vec![("node", shared.name.clone()), ("version", env!("CARGO_PKG_VERSION").into())];
    out.family(Gauge, "peerage_node_info", "The node's name and version.", [(labels, true.into())]);
    let started = shared.started_unix_ms / 1_000;
    out.gauge("process_start_time_seconds", "When the node started, in Unix time.", started);
    if let Some(bytes) = resident_bytes() {
        out.gauge("process_resident_memory_bytes", "Resident memory of the process.", bytes);
    }
    let dropped = logging::dropped_lines();
    out.counter("peerage_log_lines_dropped_total", "Log lines that were not written.", dropped);
}

fn requests(out: &mut Exposition, shared: &Shared) {
    let commands = shared.stats.gauges.requests();
    let outcomes = commands.iter().flat_map(|(command, stats)| {
        Answered::ALL.into_iter().zip(stats.outcomes).map(|(outcome, count)| {
            let labels = [label("command", command), label("outcome", outcome.name())].concat();
            (labels, count.into())
        })
    });
    out.family(Counter, "peerage_requests_total", "Commands answered.", outcomes);
    let latencies = commands
        .into_iter()
        .map(|(command, stats)| (label("command", command), Sample::Histogram(stats.latency)));
    let help = "Time from decoding a command to encoding its answer.";
    out.family(Histogram, "peerage_request_duration_seconds", help, latencies);

    let mut faults = BTreeMap::from(WATCHED_CODES.map(|code| (code, 0)));
    shared.stats.shards.iter().for_each(|shard| shard.add_faults_to(&mut faults));
    let faults = faults.into_iter().map(|(code, count)| (label("code", code), count.into()));
    out.family(Counter, "peerage_faults_total", "Well-formed requests that failed.", faults);
    let detours = shared.stats.metrics.detours.count();
    out.counter("peerage_forwarded_requests_total", "Requests for keys held elsewhere.", detours);
}

fn admission(out: &mut Exposition, shared: &Shared) {
    let sum = |of: fn(&ShardMetrics) -> &AtomicU64| {
        shared.stats.shards.iter().map(|shard| of(shard).load(Ordering::Relaxed)).sum::<u64>()
    };
    let help = "Requests that were admitted and are not answered yet.";
    out.gauge("peerage_admission_in_flight", help, sum(|shard| &shard.throttle_in_flight));
    let help = "Clients that wait to start a request.";
    out.gauge("peerage_admission_waiting", help, sum(|shard| &shard.throttle_waiting));
    let help = "Times that a client has waited to start a request.";
    out.counter("peerage_admission_waits_total", help, sum(|shard| &shard.throttle_waits));
    let waited = Duration::from_micros(sum(|shard| &shard.throttle_waited_us));
    let waited = [(Labels::new(), Sample::Seconds(waited.as_secs_f64()))];
    out.family(Counter, "peerage_admission_wait_seconds_total", "Duration of those waits.", waited);
    let help = "Requests that were refused instead of being started.";
    out.counter("peerage_admission_refusals_total", help, sum(|shard| &shard.throttle_refusals));
}

fn connections(out: &mut Exposition, shared: &Shared, http: u64) {
    let metrics = &shared.stats.metrics;
    let open = [("client", shared.admission.count()), ("http", http)];
    out.family(Gauge, "peerage_connections", "Open connections.", by("port", open));
    let most = shared.admission.limit();
    out.gauge("peerage_connections_limit", "The most client connections.", most);
    let accepted = metrics.connections.count();
    out.counter("peerage_connections_accepted_total", "Client connections accepted.", accepted);
    let dropped = [
        ("limit", metrics.connections_refused.count()),
        ("timeout", metrics.connections_overdue.count()),
        ("memory", metrics.connections_pressed_out.count()),
    ];
    let help = "Client connections that the node refused or closed.";
    out.family(Counter, "peerage_connections_dropped_total", help, by("reason", dropped));
    out.counter("peerage_peer_links_total", "Peer links established.", metrics.links.count());
    let help = "Connections to the cluster port that lacked the secret.";
    out.counter("peerage_peer_auth_failures_total", help, metrics.strangers.count());
    let help = "Messages of the data plane to other nodes. A bundle is one message.";
    out.counter("peerage_peer_messages_total", help, shared.peers.messages.count());
    let help = "Consensus messages that followed the first one of their bundle.";
    out.counter("peerage_peer_bundled_messages_total", help, shared.peers.bundled.count());
    let help = "Messages to other nodes that were dropped.";
    out.counter("peerage_peer_messages_dropped_total", help, metrics.messages_dropped.count());
}

fn tls(out: &mut Exposition, shared: &Shared) {
    let Some(tls) = &shared.security.tls else { return };
    let help = "TLS handshakes that failed.";
    out.counter("peerage_tls_handshake_failures_total", help, tls.failures.count());
    let help = "Connections accepted without TLS, where it is optional.";
    out.counter("peerage_tls_plaintext_connections_total", help, tls.plaintext.count());
    if let Some(expiry) = tls.expiry_unix_seconds() {
        let help = "When the node's certificate or one of its issuers expires, in Unix time.";
        out.gauge("peerage_tls_certificate_expiry_timestamp_seconds", help, expiry);
    }
}

fn memory(out: &mut Exposition, shared: &Shared) {
    let memory = &shared.memory;
    out.gauge("peerage_memory_budget_bytes", "The memory budget.", memory.budget().total);
    let used = [
        ("store", memory.stores()),
        ("clients", memory.clients()),
        ("search", shared.index.memory_bytes()),
        // Keys cannot use what the clients leave, so the sum reaches the budget at the limit.
        ("reserved", memory.budget().clients.saturating_sub(memory.clients())),
    ];
    out.family(Gauge, "peerage_memory_used_bytes", "Use of the memory budget.", by("use", used));
    let parts = memory_parts::charged(shared);
    let (help, unaccounted) =
        ("Memory that is charged to the budget.", shared.stats.gauges.unaccounted_bytes());
    out.family(Gauge, "peerage_memory_part_bytes", help, by("part", parts));
    if let Some(bytes) = unaccounted {
        let help = "Anonymous memory beyond those parts: stacks, work in progress and free heap.";
        out.gauge("peerage_memory_unaccounted_bytes", help, bytes);
    }
    let fill = Sample::thousandths(shared.health.fill_per_mille().cast_signed());
    out.gauge("peerage_memory_fill_ratio", "How full the memory for keys is.", fill);
    let is_full = shared.stats.gauges.conditions().has(Condition::OutOfMemory);
    out.gauge("peerage_memory_full", "1 while new values are refused for lack of memory.", is_full);
    let help = "Partial requests that were refused to free their memory.";
    out.counter(
        "peerage_memory_requests_dropped_total",
        help,
        shared.stats.requests_dropped.count(),
    );
}

fn storage(out: &mut Exposition, shared: &Shared) {
    let wal = *shared.stats.log_status.lock().unwrap_or_else(PoisonError::into_inner);
    if let Ok(Some(disk)) = Size::of(&shared.config.data_dir) {
        out.gauge("peerage_disk_size_bytes", "Size of the file system.", disk.total);
        out.gauge("peerage_disk_free_bytes", "Free space on it.", disk.free);
    }
    let is_filling = shared.stats.gauges.conditions().has(Condition::DiskFilling);
    out.gauge("peerage_disk_filling", "1 while the disk is nearly full.", is_filling);
    out.gauge("peerage_disk_full", "1 while new values are refused for lack of space.", wal.full);
    out.gauge("peerage_storage_file_bytes", "Size of all segments.", wal.file_bytes);
    out.gauge("peerage_storage_live_bytes", "Size of the records in use.", wal.live_bytes);
    out.gauge("peerage_storage_segments", "Segment files.", wal.segments);
    out.counter("peerage_storage_appended_bytes_total", "Bytes appended.", wal.appended_bytes);
    let is_stalled = shared.stats.gauges.conditions().has(Condition::DiskStalled);
    out.gauge(
        "peerage_disk_stalled",
        "1 while a disk read, write or fsync does not return.",
        is_stalled,
    );
    let is_slow = shared.stats.gauges.conditions().has(Condition::DiskSlow);
    out.gauge("peerage_disk_slow", "1 while every fsync is slow.", is_slow);
    let records = shared.stats.shards.iter().map(|it| it.corrupt_records.load(Ordering::Relaxed));
    let help = "Corrupt records that reads and the scrub have found.";
    out.counter("peerage_storage_corrupt_records_total", help, records.sum::<u64>());
    let help = "Corrupt regions found at startup and by the scrub.";
    out.counter("peerage_storage_corrupt_regions_total", help, wal.damaged_regions);
    let cold_reads = shared.stats.metrics.cold_reads.count();
    out.counter("peerage_storage_disk_reads_total", "Records read from disk.", cold_reads);
    let mut fsyncs = Distribution::default();
    fsyncs.add(&shared.stats.fsyncs);
    let fsyncs = [(Labels::new(), Sample::Histogram(fsyncs))];
    out.family(Histogram, "peerage_fsync_duration_seconds", "Duration of log fsyncs.", fsyncs);
    out.gauge("peerage_compaction_running", "1 during a compaction.", wal.is_compacting);
    out.counter("peerage_compaction_segments_total", "Segments compacted.", wal.compactions);
    let help = "Bytes that compactions rewrote.";
    out.counter("peerage_compaction_moved_bytes_total", help, wal.moved_bytes);
}

fn replication(out: &mut Exposition, shared: &Shared) {
    let stats = &shared.stats;
    let sum = |of: fn(&ShardMetrics) -> u64| stats.shards.iter().map(of).sum::<u64>();
    let hints = stats.gauges.hints();
    out.gauge("peerage_hints_pending", "Hints stored for other nodes.", hints.hints);
    out.gauge("peerage_hints_pending_bytes", "Size of those hints.", hints.bytes);
    out.counter("peerage_hints_delivered_total", "Hints handed off.", hints.delivered);
    let repairs = sum(|shard| shard.read_repairs.load(Ordering::Relaxed));
    out.counter("peerage_read_repairs_total", "Stale replicas that reads repaired.", repairs);
    let hedges = sum(|shard| shard.hedges.load(Ordering::Relaxed));
    out.counter("peerage_hedged_reads_total", "Extra reads sent after a late reply.", hedges);
    let expired = sum(|shard| shard.expired.load(Ordering::Relaxed));
    out.counter("peerage_expired_values_total", "Expired values that were purged.", expired);
    let evicted = stats.gauges.evicted_keys();
    out.counter("peerage_evicted_keys_total", "Keys that this node evicted.", evicted);

    let divergence = stats.divergence.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let lag = |of: fn(&Divergence) -> u64| divergence.iter().map(of).sum::<u64>();
    let help = "Writes of this node that other replicas lack.";
    out.gauge("peerage_anti_entropy_lag_writes", help, lag(|shard| shard.events));
    let help = "Partitions in which another replica is behind this node.";
    out.gauge("peerage_anti_entropy_lag_partitions", help, lag(|shard| shard.partitions));
    let synced = sum(|shard| shard.synced.load(Ordering::Relaxed));
    out.counter("peerage_anti_entropy_keys_total", "Keys that anti-entropy sent.", synced);
    let help = "Keys that this node repaired because their data differed despite equal clocks.";
    let repairs = sum(|shard| shard.content_repairs.load(Ordering::Relaxed));
    out.counter("peerage_anti_entropy_content_repairs_total", help, repairs);

    let help = "Transactions across partitions that this node coordinated to their end.";
    let commits = sum(|shard| shard.spanning_commits.load(Ordering::Relaxed));
    out.counter("peerage_spanning_commits_total", help, commits);
    let help = "Attempts at those transactions that met a conflict and were repeated.";
    let conflicts = sum(|shard| shard.spanning_conflicts.load(Ordering::Relaxed));
    out.counter("peerage_spanning_conflicts_total", help, conflicts);
    let help = "Transactions across partitions that were refused, with nothing applied.";
    let aborts = sum(|shard| shard.spanning_aborts.load(Ordering::Relaxed));
    out.counter("peerage_spanning_aborts_total", help, aborts);
    let help = "Intents of unfinished transactions across partitions that this node stores.";
    out.gauge("peerage_open_intents", help, sum(|it| it.open_intents.load(Ordering::Relaxed)));

    let help = "Requests at the level available that were served without a majority.";
    out.counter("peerage_degraded_requests_total", help, sum(|shard| shard.degraded.get()));
    let help = "Reads that found siblings.";
    out.counter("peerage_sibling_reads_total", help, sum(|shard| shard.sibling_reads.get()));
    let help = "Writes that left siblings.";
    out.counter("peerage_sibling_writes_total", help, sum(|shard| shard.sibling_writes.get()));
}

fn membership(out: &mut Exposition, shared: &Shared, view: &View, ring: Option<&Status>) {
    let gauges = &shared.stats.gauges;
    let is_running = *shared.stage.borrow() == Stage::Running;
    let readiness = Readiness::of(view, gauges, ring);
    let is_ready = is_running && readiness.is_ready();
    out.gauge("peerage_ready", "1 while the node is worth sending requests to.", is_ready);
    let help = "1 while some requests would fail, even if the node is ready.";
    out.gauge("peerage_failing", help, readiness.failure.is_some());
    let is_stalled = gauges.conditions().has(Condition::LogStalled);
    out.gauge("peerage_log_stalled", "1 while a consensus log does not answer.", is_stalled);
    let is_overdue = gauges.conditions().has(Condition::LockOverdue);
    out.gauge(
        "peerage_lock_overdue",
        "1 while a transaction has locked a key for too long.",
        is_overdue,
    );
    let is_stuck = gauges.conditions().has(Condition::ShardStuck);
    out.gauge("peerage_shard_stuck", "1 while a shard thread does not run.", is_stuck);
    let peers = view.members.values().map(|member| (member.name.as_str(), member.reachable));
    out.family(Gauge, "peerage_peer_reachable", "1 if the peer answers.", by("peer", peers));
    let clocks = gauges.clocks();
    let peers = || view.members.iter().map(|(&node, member)| (member.name.as_str(), node));
    let slow = peers().map(|(name, node)| (name, clocks.is_slow(node)));
    let help = "1 while the peer answers much more slowly than another.";
    out.family(Gauge, "peerage_peer_slow", help, by("peer", slow));
    let seconds = |node| Some(Sample::thousandths(clocks.latency_ms(node)?.cast_signed()));
    let latencies = peers().filter_map(|(name, node)| Some((name, seconds(node)?)));
    let help = "The usual round trip to the peer.";
    out.family(Gauge, "peerage_peer_latency_seconds", help, by("peer", latencies));
    let help = "How far this node's clock is ahead of the cluster's median.";
    out.gauge("peerage_clock_skew_seconds", help, Sample::thousandths(clocks.skew_ms));
    let help = "1 while a majority contradicts this node's clock.";
    out.gauge("peerage_clock_suspect", help, clocks.is_suspect);
    let primary = gauges.replication().unwrap_or_default();
    let help = "Elections of a primary that this node has seen end.";
    out.counter("peerage_elections_total", help, shared.stats.elections.count());
    out.gauge("peerage_term", "The term of the newest election.", primary.term);
    out.gauge(
        "peerage_primary",
        "1 if this node is the primary.",
        primary.primary == Some(view.me),
    );
}

fn sites(out: &mut Exposition, shared: &Shared, view: &View) {
    let own = view.layout.as_deref().map_or(SITE_DEFAULT, |it| it.site_name(it.site_of(view.me)));
    out.family(Gauge, "peerage_site_info", "The node's site.", by("site", [(own, true)]));
    let sites = SiteReport::all(view, &shared.stats.gauges, shared.clock.mono());
    let mut add = |kind, name, help, of: fn(&SiteReport) -> Option<Sample>| {
        let sample = |site: &SiteReport| Some((label("peer_site", &site.name), of(site)?));
        out.family(kind, name, help, sites.iter().filter_map(sample));
    };
    let help = "1 if a member of the other site answers.";
    add(Gauge, "peerage_site_reachable", help, |it| Some(it.is_reachable.into()));
    let help = "Writes on this node that no replica in the other site has.";
    add(Gauge, "peerage_site_lag_writes", help, |it| Some(it.lag_writes.into()));
    let help = "For how long the other site has lacked the oldest of them.";
    add(Gauge, "peerage_site_lag_seconds", help, |it| Some(seconds(it.lag_ms)));
    let help = "Round-trip time to the other site.";
    add(Gauge, "peerage_site_round_trip_seconds", help, |it| it.round_trip_ms.map(seconds));
    let help = "Bytes sent to the other site.";
    add(Counter, "peerage_site_sent_bytes_total", help, |it| Some(it.sent_bytes.into()));
    let (name, help) = ("peerage_site_uncompressed_bytes_total", "The same before compression.");
    add(Counter, name, help, |it| Some(it.uncompressed_bytes.into()));
}

fn seconds(ms: u64) -> Sample {
    Sample::thousandths(ms.cast_signed())
}

fn ring_changes(out: &mut Exposition, shared: &Shared, ring: Option<&Status>) {
    let help = "Ring changes that this node has seen end.";
    out.counter("peerage_ring_changes_total", help, shared.stats.ring_changes.count());
    let Some(ring) = ring else { return };
    out.gauge("peerage_ring_members", "Members of the cluster.", ring.members.len());
    let wanted = u64::from(ring.owners.min(ring.replicas.into()));
    out.gauge("peerage_ring_replicas", "The copies that each key should have.", wanted);
    let help = "The fewest complete copies of any key on reachable nodes.";
    out.gauge("peerage_ring_copies", help, u64::from(ring.copies));
    let at_risk = ring.members.iter().map(|member| member.at_risk.len()).sum::<usize>();
    let help = "Partitions that members served from a restored or copied disk before they knew.";
    out.gauge("peerage_rollback_partitions_at_risk", help, at_risk);
    out.gauge("peerage_ring_change_running", "1 during a ring change.", ring.change.is_some());
    let help = "1 while a ring change waits for an operator.";
    out.gauge("peerage_ring_change_blocked", help, !ring.waits_for.is_empty());
    let left = ring.change.as_ref().map_or(0, |change| change.total.saturating_sub(change.done));
    let help = "Partition replicas left in the current phase of a ring change.";
    out.gauge("peerage_ring_change_pending_replicas", help, u64::from(left));
}

fn search(out: &mut Exposition, shared: &Shared) {
    let figures: BTreeMap<&str, usize> = shared.stats.gauges.search_index().figures().collect_map();
    let figure = |name: &str| figures.get(name).copied().unwrap_or(0);
    let backlog = shared.index.backlog();
    out.gauge("peerage_index_lag_changes", "Changes that wait for the search index.", backlog);
    let building = figure("partitions").saturating_sub(figure("partitions_current"));
    out.gauge("peerage_index_lag_partitions", "Partitions that are being indexed.", building);
    let help = "Values that wait to be embedded.";
    out.gauge("peerage_index_unembedded_values", help, figure("unembedded"));
    out.gauge("peerage_index_values", "Values in the search index.", figure("values"));
    out.gauge("peerage_index_failed", "1 while a failed index is rebuilt.", figure("failed"));
}

fn label(name: &'static str, value: &str) -> Labels {
    vec![(name, value.to_owned())]
}

/// Samples that differ in one label.
fn by<'a, T: Into<Sample>>(
    name: &'static str,
    samples: impl IntoIterator<Item = (&'a str, T)>,
) -> impl Iterator<Item = (Labels, Sample)> {
    samples.into_iter().map(move |(value, sample)| (label(name, value), sample.into()))
}
