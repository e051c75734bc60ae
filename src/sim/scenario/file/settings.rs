//! The table of scenario settings: section, name, bounds and the field of `Options`. Parsing,
//! serialising and suggestions all use it.

use std::collections::BTreeMap;

use peerage_core::api::Mode;
use peerage_core::limits;

use super::fields::{Fields, Parser, Value};
use super::literals::{self, TIME_US_MAX};
use crate::scenario::options::Options;
use crate::scenario::strict::CommandKinds;

/// One setting.
pub(super) struct Setting {
    /// The TOML table that contains it; empty for the top level.
    section: &'static str,
    name: &'static str,
    /// Minimum and maximum; durations are in microseconds.
    bounds: (u64, u64),
    slot: for<'a> fn(&'a mut Options) -> Slot<'a>,
}

/// A typed reference to a setting's field.
enum Slot<'a> {
    Byte(&'a mut u8),
    Short(&'a mut u16),
    Size(&'a mut usize),
    Long(&'a mut u64),
    Time(&'a mut u64),
    Times(&'a mut u64, &'a mut u64),
    Jump(&'a mut i64),
    Probability(&'a mut u32),
    Flag(&'a mut bool),
    Mode(&'a mut Mode),
    Kinds(&'a mut CommandKinds),
}

/// The tables of settings, in the order in which they are written.
pub(super) const SECTIONS: [&str; 4] = ["cluster", "network", "disk", "random"];
/// The largest TOML integer.
const NUMBER_MAX: u64 = i64::MAX.unsigned_abs();
/// Bounds of settings that have none of their own: numbers, probabilities and durations.
const ANY: (u64, u64) = (0, NUMBER_MAX);
const ANY_TIME: (u64, u64) = (0, TIME_US_MAX);
/// Bounds of fault intervals; with a shorter one, faults would crowd out everything else.
const EVERY: (u64, u64) = (10_000, TIME_US_MAX);
/// Bounds of the costs of work.
const COST: (u64, u64) = (0, 10_000);

/// Default mean interval of a fault that is listed in `faults`.
const USUAL_EVERY_US: u64 = 5_000_000;
/// Default probability of a message fault that is listed in `faults`, in parts per million.
const USUAL_PROBABILITY: u32 = 10_000;

/// Every setting that a file can contain. A round-trip test of random scenarios ensures that no
/// randomised option is missing. docs/scenario-fields.md shows the comment above each row.
pub(super) const SETTINGS: &[Setting] = &[
    // The number of nodes.
    setting("", "nodes", (1, 16), |o| Slot::Size(&mut o.nodes)),
    // The random seed.
    setting("", "seed", (0, u64::MAX), |o| Slot::Long(&mut o.seed)),
    // How many nodes, the last ones, join during the workload; one with a `join` step waits for it.
    setting("", "newcomers", (0, 15), |o| Slot::Size(&mut o.newcomers)),
    // How long steps and random clients run after bootstrap.
    setting("", "duration", (1_000, TIME_US_MAX), |o| Slot::Time(&mut o.duration_us)),
    // The replication factor, of each site if there are any.
    setting("cluster", "n", (1, 7), |o| Slot::Byte(&mut o.replicas)),
    // Ring partitions, a power of two.
    setting("cluster", "partitions", (1, limits::PARTITIONS_MAX as u64), |o| {
        Slot::Short(&mut o.partitions)
    }),
    // `masterless`, or `primary-secondary`, which ignores `n` and `partitions` and prefers `n1` as
    // primary.
    setting("cluster", "mode", ANY, |o| Slot::Mode(&mut o.mode)),
    // Shards per node.
    setting("cluster", "shards", (1, 3), |o| Slot::Short(&mut o.shards)),
    // The gossip interval, in whole milliseconds.
    setting("cluster", "gossip", (10_000, 2_000_000), |o| Slot::Time(&mut o.gossip_us)),
    // The log segment size.
    setting("cluster", "segment_bytes", (16 * 1024, 1 << 30), |o| Slot::Long(&mut o.segment_bytes)),
    // The record cache of each node.
    setting("cluster", "cache_bytes", ANY, |o| Slot::Size(&mut o.cache_bytes)),
    // The size of the pages of collections; 0 is that of a real node.
    setting("cluster", "page_bytes", (0, 65_536), |o| Slot::Size(&mut o.page_bytes)),
    // The size of each shard's journal for the change feed; 0 is that of a real node.
    setting("cluster", "journal_bytes", (0, 65_536), |o| Slot::Size(&mut o.journal_bytes)),
    // The pause between the ranges of the content check; 0 disables it. With the check, the run
    // ends with a silent change of one copy of a value.
    setting("cluster", "content_check_pause", (0, 1_000_000), |o| {
        Slot::Time(&mut o.content_check_us)
    }),
    // Entries in a node's dot log, which names the keys of recent writes for anti-entropy.
    setting("cluster", "dot_log_entries", ANY, |o| Slot::Size(&mut o.dot_log_entries)),
    // Keys per step of a key-by-key comparison.
    setting("cluster", "range_keys", (1, limits::PAGE_KEYS_MAX as u64), |o| {
        Slot::Short(&mut o.range_keys)
    }),
    // Each node's rate limit for anti-entropy and transfers; 0 is that of a real node.
    setting("cluster", "sync_bytes_per_s", ANY, |o| Slot::Long(&mut o.sync_bytes_per_s)),
    // Each node's space for hints.
    setting("cluster", "hint_bytes", ANY, |o| Slot::Long(&mut o.hint_bytes)),
    // The processor time that a shard spends on each request or message that it receives.
    setting("cluster", "input_cost", COST, |o| Slot::Time(&mut o.costs.input_us)),
    // The processor time that a shard spends on each message to another node.
    setting("cluster", "message_cost", COST, |o| Slot::Time(&mut o.costs.message_us)),
    // The processor time that a shard spends on each KiB that it sends or stores.
    setting("cluster", "kib_cost", COST, |o| Slot::Time(&mut o.costs.kib_us)),
    // Message latency, such as `"1ms..20ms"`.
    setting("network", "delay", ANY_TIME, |o| {
        Slot::Times(&mut o.network.delay_min_us, &mut o.network.delay_max_us)
    }),
    // Probability that a message is lost.
    setting("network", "loss", ANY, |o| Slot::Probability(&mut o.network.loss)),
    // Probability that a message is duplicated.
    setting("network", "dup", ANY, |o| Slot::Probability(&mut o.network.dup)),
    // Probability that a bit of a message is flipped.
    setting("network", "corrupt", ANY, |o| Slot::Probability(&mut o.network.corrupt)),
    // Probability that a copy arrives up to 15 s later, even if the original was lost.
    setting("network", "stale", ANY, |o| Slot::Probability(&mut o.network.stale)),
    // Messages in flight between two nodes, beyond which they are dropped; 0 is unlimited.
    setting("network", "queue", ANY, |o| Slot::Long(&mut o.network.queue)),
    // Probability that a message is very late.
    setting("network", "straggler", ANY, |o| Slot::Probability(&mut o.network.straggler)),
    // The largest multiple of the latency that a straggler takes.
    setting("network", "straggler_factor", (1, 10_000), |o| {
        Slot::Long(&mut o.network.straggler_factor)
    }),
    // The longest latency of an operation.
    setting("disk", "delay", (1, TIME_US_MAX), |o| Slot::Time(&mut o.disk_us)),
    // Probability that a read fails.
    setting("disk", "read_error", ANY, |o| Slot::Probability(&mut o.disk.read_error)),
    // Probability that a write fails.
    setting("disk", "write_error", ANY, |o| Slot::Probability(&mut o.disk.write_error)),
    // Probability that an fsync fails.
    setting("disk", "sync_error", ANY, |o| Slot::Probability(&mut o.disk.sync_error)),
    // Probability of a transient bit flip in a read.
    setting("disk", "read_flip", ANY, |o| Slot::Probability(&mut o.disk.read_flip)),
    // Probability that creating a file fails with "too many open files".
    setting("disk", "open_error", ANY, |o| Slot::Probability(&mut o.disk.open_error)),
    // Whether any subset of unsynced directory changes may survive a power loss.
    setting("disk", "reorder_directory_ops", ANY, |o| {
        Slot::Flag(&mut o.disk.reorder_directory_ops)
    }),
    // The disk size in bytes.
    setting("disk", "capacity", ANY, |o| Slot::Long(&mut o.disk.capacity)),
    // Random clients.
    setting("random", "clients", (0, 1_000), |o| Slot::Size(&mut o.clients)),
    // How many of the random clients mostly use `local`, and sometimes `each`.
    setting("random", "local_clients", (0, 64), |o| Slot::Byte(&mut o.random_local_clients)),
    // How many of the random clients mostly use `available`.
    setting("random", "available_clients", (0, 64), |o| {
        Slot::Byte(&mut o.random_available_clients)
    }),
    // Whether the final checks split the cluster, and ask both sides at `available` (V6).
    setting("random", "final_split", ANY, |o| Slot::Flag(&mut o.final_split)),
    // Further clients that send RESP pipelines on keys of their own, and compare each reply with a
    // sequential model.
    setting("random", "pipelines", (0, 100), |o| Slot::Byte(&mut o.pipelines)),
    // The total request rate while replies are immediate.
    setting("random", "ops_per_s", (1, 1_000_000), |o| Slot::Long(&mut o.ops_per_s)),
    // Unless it is 0, random clients back off while their operations fail, and send faster while
    // fewer than so many per second have succeeded.
    setting("random", "catch_up_per_s", (0, 1_000_000), |o| Slot::Long(&mut o.catch_up_per_s)),
    // Whether clients repeat only a quarter of the writes that were acknowledged at once, and send
    // only a quarter of their pipelines and transactions between faults.
    setting("random", "frugal", ANY, |o| Slot::Flag(&mut o.frugal)),
    // Operations in ten that switch to another node.
    setting("random", "switch_node", (0, 10), |o| Slot::Byte(&mut o.switch_node)),
    // Keys that the random clients compete for.
    setting("random", "keys", (1, 1_000_000), |o| Slot::Size(&mut o.keys)),
    // Reads in ten that are followed at once by a delete of the key.
    setting("random", "delete_after_read", (0, 10), |o| Slot::Byte(&mut o.delete_after_read)),
    // Whether some keys are hot.
    setting("random", "skewed", ANY, |o| Slot::Flag(&mut o.skewed)),
    // Whether clients move on to new keys, leaving the old ones to anti-entropy.
    setting("random", "sliding_keys", ANY, |o| Slot::Flag(&mut o.sliding_keys)),
    // Percentage of operations that are batches.
    setting("random", "batch_percent", (0, 100), |o| Slot::Byte(&mut o.batch_percent)),
    // In masterless mode, the percentage of operations that are on keys of the log.
    setting("random", "conditional", (0, 100), |o| Slot::Byte(&mut o.conditional)),
    // Further clients that run transactions and scripts on hashes, sets and strings, joined by one
    // that uploads collections in parts and one that copies snapshots.
    setting("random", "transactions", (0, 100), |o| Slot::Byte(&mut o.transactions)),
    // Further clients that race plain and log writes on the same keys (K1).
    setting("random", "racers", (0, 8), |o| Slot::Byte(&mut o.racers)),
    // Further clients that run transactions across partitions beside plain requests on the same
    // keys, joined by others that write at `one` and take backups.
    setting("random", "spanning", (0, 8), |o| Slot::Byte(&mut o.spanning)),
    // Further clients that draw from all Redis commands (CT1). With `cachers` or `converters`, some
    // of their keys are also evicted or converted.
    setting("random", "commands", (0, 4), |o| Slot::Byte(&mut o.commands)),
    // Further clients that expect the answers of one Redis server (SS1). With them, random faults
    // stay within the assumptions of the default level.
    setting("random", "strict_clients", (0, 8), |o| Slot::Byte(&mut o.strict.clients)),
    // The [kinds of command](simulations.md#check-strict-serializability) that they send, such as
    // `["get", "set", "pipeline"]`.
    setting("random", "strict_commands", ANY, |o| Slot::Kinds(&mut o.strict.commands)),
    // The keys that they share in each database.
    setting("random", "strict_keys", (2, 6), |o| Slot::Byte(&mut o.strict.keys)),
    // Whether they use linearizable buckets instead of databases.
    setting("random", "strict_linearizable", ANY, |o| Slot::Flag(&mut o.strict.is_linearizable)),
    // Further clients that write the counters, sets and hashes of a convergent bucket at mixed
    // levels, mostly `local` with sites.
    setting("random", "mergers", (0, 8), |o| Slot::Byte(&mut o.mergers)),
    // Further clients that write and read an evicting bucket of which each shard keeps three keys.
    setting("random", "cachers", (0, 8), |o| Slot::Byte(&mut o.cachers)),
    // Further clients of an `allow_mult` bucket, which write with the context of their last write.
    setting("random", "chain_writers", (0, 8), |o| Slot::Byte(&mut o.chain_writers)),
    // Further clients of a bucket that an operator converts back and forth.
    setting("random", "converters", (0, 8), |o| Slot::Byte(&mut o.converters)),
    // Further clients that keep a copy of a bucket by following the change feed.
    setting("random", "consumers", (0, 8), |o| Slot::Byte(&mut o.consumers)),
    // Further clients that expect search and the feed to reflect every acknowledged write (FR1).
    setting("random", "followers", (0, 8), |o| Slot::Byte(&mut o.followers)),
    // Whether an operator makes the racers' databases single partitions while they run.
    setting("random", "single_partition", ANY, |o| Slot::Flag(&mut o.single_partition)),
    // Whether, after all other checks, most replicas of two large collections are lost during a
    // catch-up and removed by force.
    setting("random", "disaster", ANY, |o| Slot::Flag(&mut o.disaster)),
    // Whether a run without a `disaster` ends with corruption of any record, even of a control
    // record or of every copy of a key (W7).
    setting("random", "corruption", ANY, |o| Slot::Flag(&mut o.corruption)),
    // Whether such a run ends with crashes and power losses at durability `interval` or `os` (W8).
    setting("random", "lax_durability", ANY, |o| Slot::Flag(&mut o.lax_durability)),
    // Whether links of a minority are cut or clogged for 13.5 s at a time, also in ring changes.
    setting("random", "broken_minority", ANY, |o| Slot::Flag(&mut o.broken_minority)),
    // Whether a further client compares the health of nodes with what its requests get (HC1, HC2).
    setting("random", "health_checks", ANY, |o| Slot::Flag(&mut o.health_checks)),
    // Whether the founders' disks or memory fill up late in the run, and the newcomers then join.
    setting("random", "full_join", ANY, |o| Slot::Flag(&mut o.full_join)),
    // Further clients that require a healthy majority to serve writes through the log (V2).
    setting("random", "probers", (0, 100), |o| Slot::Byte(&mut o.probers)),
    // Further clients whose requests must survive one failure during a ring change (R4).
    setting("random", "ring_probers", (0, 100), |o| Slot::Byte(&mut o.ring_probers)),
    // Whether the ring changes once, and one node crashes or pauses meanwhile.
    setting("random", "ring_failure", ANY, |o| Slot::Flag(&mut o.ring_failure)),
    // Whether one disk is restored or cloned while the nodes that could reveal that are cut off.
    setting("random", "absent_witness", ANY, |o| Slot::Flag(&mut o.absent_witness)),
    // Further clients that subscribe to the messages of one publisher.
    setting("random", "subscribers", (0, 100), |o| Slot::Byte(&mut o.subscribers)),
    // Further clients that cache keys with `CLIENT TRACKING`, while one more writes them.
    setting("random", "trackers", (0, 8), |o| Slot::Byte(&mut o.trackers)),
    // Further clients that all send a pipeline at once: in turn SETs, large SETs, DELs, HSETs,
    // scripts and PUBLISH. A healthy cluster must then report no unknown outcome (OL1).
    setting("random", "flooders", (0, 64), |o| Slot::Byte(&mut o.flooders)),
    // The commands in the pipeline of each flooder; an eighth as many if they are large.
    setting("random", "flood_commands", (0, 10_000), |o| Slot::Size(&mut o.flood_commands)),
    // The time before each flood. A flooder that still waits for replies leaves that flood out.
    setting("random", "flood_interval", ANY_TIME, |o| Slot::Time(&mut o.flood_interval_us)),
    // Whether the flooders choose `quorum`, at which their commands on different keys run apart.
    setting("random", "floods_at_quorum", ANY, |o| Slot::Flag(&mut o.floods_at_quorum)),
    // Batches in ten that wait for one replica only.
    setting("random", "batches_at_one", (0, 10), |o| Slot::Byte(&mut o.batches_at_one)),
    // Percentage of writes with a TTL.
    setting("random", "ttl_percent", (0, 100), |o| Slot::Byte(&mut o.ttl_percent)),
    // The longest such TTL.
    setting("random", "ttl", (1_000, TIME_US_MAX), |o| Slot::Time(&mut o.ttl_us)),
    // How many times each write is sent, under one id and through successive nodes.
    setting("random", "attempts", (1, 10), |o| Slot::Byte(&mut o.attempts)),
    // Whether clients use sessions, and mostly use level `one`.
    setting("random", "sessions", ANY, |o| Slot::Flag(&mut o.sessions)),
    // Whether one more client turns search on and searches throughout the run.
    setting("random", "search", ANY, |o| Slot::Flag(&mut o.search)),
    // How long an outage interrupts the workload. Clients rest, and the faults in force go on. The
    // times of steps and `duration` do not count it.
    setting("random", "outage", ANY_TIME, |o| Slot::Time(&mut o.outage.running_us)),
    // How much longer the outage lasts with all nodes paused, which takes no real time.
    setting("random", "outage_pause", ANY_TIME, |o| Slot::Time(&mut o.outage.paused_us)),
    // When the outage begins.
    setting("random", "outage_at", ANY_TIME, |o| Slot::Time(&mut o.outage.at_us)),
    // Whether some nodes lose power or are cut off just before the outage, until just after it.
    setting("random", "outage_fault", ANY, |o| Slot::Flag(&mut o.outage.has_fault)),
    // Node crashes during bootstrap.
    setting("random", "bootstrap_crashes", (0, 1_000), |o| Slot::Size(&mut o.bootstrap_crashes)),
    // Whether some nodes stay down at the end until a healed majority has answered.
    setting("random", "majority_first", ANY, |o| Slot::Flag(&mut o.majority_first)),
    // Mean time between faults: a process crashes and restarts.
    setting("random", "crash_every", EVERY, |o| Slot::Time(&mut o.crash_every_us)),
    // Mean time between faults: one, some or all nodes lose power.
    setting("random", "power_loss_every", EVERY, |o| Slot::Time(&mut o.power_every_us)),
    // Mean time between faults: a temporary network partition.
    setting("random", "partition_every", EVERY, |o| Slot::Time(&mut o.partition_every_us)),
    // Mean time between faults: for up to 14 s a site is cut off, in one or both directions, or has
    // no power.
    setting("random", "site_cut_every", EVERY, |o| Slot::Time(&mut o.site_cut_every_us)),
    // Mean time between faults: a site gets another replication factor, or is removed, alive or
    // after its loss, and may be added again.
    setting("random", "site_change_every", EVERY, |o| Slot::Time(&mut o.site_change_every_us)),
    // Mean time between faults: a running node gets another memory budget and repair rate.
    setting("random", "reload_every", EVERY, |o| Slot::Time(&mut o.reload_every_us)),
    // Mean time between faults: a node fails at the instant when it reaches a rare coverage point.
    setting("random", "aim_every", EVERY, |o| Slot::Time(&mut o.aim_every_us)),
    // Mean time between faults: a node stops gracefully and restarts.
    setting("random", "stop_every", EVERY, |o| Slot::Time(&mut o.stop_every_us)),
    // Mean time between faults: for 10 to 14 s one node has a full disk, a stuck disk or full
    // memory, or is paused, stopped or dead.
    setting("random", "sickness_every", EVERY, |o| Slot::Time(&mut o.sickness_every_us)),
    // Mean time between faults: a node pauses.
    setting("random", "pause_every", EVERY, |o| Slot::Time(&mut o.pause_every_us)),
    // Mean time between faults: a wall clock jumps, drifts or stops.
    setting("random", "clock_every", EVERY, |o| Slot::Time(&mut o.clock_every_us)),
    // Mean time between faults: a link is clogged, or a message is truncated.
    setting("random", "link_every", EVERY, |o| Slot::Time(&mut o.link_every_us)),
    // Mean time between faults: a node slows down.
    setting("random", "slow_node_every", EVERY, |o| Slot::Time(&mut o.slow_node_every_us)),
    // Mean time between faults: a node restarts with another number of shards.
    setting("random", "settings_every", EVERY, |o| Slot::Time(&mut o.settings_every_us)),
    // Mean time between faults: a disk is wiped or restored from a backup, a node is cloned, or a
    // segment is deleted.
    setting("random", "operator_every", EVERY, |o| Slot::Time(&mut o.operator_every_us)),
    // Mean time between faults: a bucket is created, which changes the layout.
    setting("random", "layout_every", EVERY, |o| Slot::Time(&mut o.layout_every_us)),
    // Mean time between faults: a node joins, is removed or is replaced, or the replication factor
    // changes; half of the time with a crash, a pause or a network partition.
    setting("random", "ring_every", EVERY, |o| Slot::Time(&mut o.ring_every_us)),
    // How long faults last before bootstrap.
    setting("random", "bootstrap_faults", EVERY, |o| Slot::Time(&mut o.bootstrap_faults_us)),
    // Mean time between faults: a bit flips on disk.
    setting("random", "rot_every", EVERY, |o| Slot::Time(&mut o.rot_every_us)),
    // Mean time between faults: a disk operation fails.
    setting("random", "disk_error_every", EVERY, |o| Slot::Time(&mut o.disk_error_every_us)),
    // Mean time between faults: a disk write reports success but is lost or misdirected.
    setting("random", "bad_write_every", EVERY, |o| Slot::Time(&mut o.bad_write_every_us)),
    // Mean time between faults: a disk is temporarily full.
    setting("random", "disk_full_every", EVERY, |o| Slot::Time(&mut o.disk_full_every_us)),
    // Mean time between faults: a disk is temporarily slow or stuck.
    setting("random", "slow_disk_every", EVERY, |o| Slot::Time(&mut o.slow_disk_every_us)),
    // Mean time between faults: a client sends half a request.
    setting("random", "client_every", EVERY, |o| Slot::Time(&mut o.client_every_us)),
    // Writes in a thousand that carry a forged context.
    setting("random", "forged_contexts", (0, 1_000), |o| Slot::Short(&mut o.forged_contexts)),
    // Operations in a thousand that are scans, counts or EXPLAINs.
    setting("random", "scans", (0, 1_000), |o| Slot::Short(&mut o.scans)),
    // Values in a thousand that are large, up to 9 KiB.
    setting("random", "large", (0, 1_000), |o| Slot::Short(&mut o.large)),
    // The largest clock jump, in either direction.
    setting("random", "clock_jump", ANY, |o| Slot::Jump(&mut o.clock_jump_ms)),
    // The largest offset that each clock has from the start, in either direction.
    setting("random", "clock_skew", ANY, |o| Slot::Jump(&mut o.clock_skew_ms)),
];

const fn setting(
    section: &'static str,
    name: &'static str,
    bounds: (u64, u64),
    slot: for<'a> fn(&'a mut Options) -> Slot<'a>,
) -> Setting {
    Setting { section, name, bounds, slot }
}

/// The default options of a file: no random clients and no random faults.
pub(super) fn silent() -> Options {
    Options { clients: 0, ..Options::calm(1) }
}

/// Reads the settings of one section.
pub(super) fn read<'t>(
    parser: &Parser<'t>,
    section: &str,
    fields: &mut Fields<'t>,
    options: &mut Options,
) {
    for setting in SETTINGS.iter().filter(|setting| setting.section == section) {
        if let Some(value) = fields.take(setting.name) {
            setting.read(parser, value, options);
        }
    }
}

/// Enables the faults listed in `faults` at [`USUAL_EVERY_US`] or [`USUAL_PROBABILITY`], unless
/// their own setting gives a rate.
pub(super) fn named_faults<'t>(parser: &Parser<'t>, value: &'t Value<'t>, options: &mut Options) {
    let names: Vec<&str> = SETTINGS.iter().filter_map(|setting| setting.fault(options)).collect();
    for word in parser.list(value).unwrap_or_default() {
        let Some(word) = parser.word(word, "random fault", &names) else {
            continue;
        };
        let setting = SETTINGS.iter().find(|setting| setting.fault(options) == Some(word));
        match setting.map(|setting| (setting.slot)(options)) {
            Some(Slot::Time(every_us)) if *every_us == 0 => *every_us = USUAL_EVERY_US,
            Some(Slot::Probability(probability)) if *probability == 0 => {
                *probability = USUAL_PROBABILITY;
            }
            Some(_) | None => {}
        }
    }
}

/// The lines of every setting that differs from [`silent`], by section.
pub(super) fn written(options: &Options) -> BTreeMap<&'static str, Vec<String>> {
    let (mut options, mut usual) = (options.clone(), silent());
    let mut lines: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for setting in SETTINGS {
        let text = (setting.slot)(&mut options).text();
        if text != (setting.slot)(&mut usual).text() || setting.section.is_empty() {
            lines.entry(setting.section).or_default().push(format!("{} = {text}", setting.name));
        }
    }
    lines
}

impl Setting {
    /// The name in `faults` of the fault that this setting enables.
    fn fault(&self, options: &mut Options) -> Option<&'static str> {
        let is_of_links =
            self.section == "network" && matches!((self.slot)(options), Slot::Probability(_));
        if is_of_links { Some(self.name) } else { self.name.strip_suffix("_every") }
    }

    fn read<'t>(&self, parser: &Parser<'t>, value: &'t Value<'t>, options: &mut Options) {
        let (min, max) = self.bounds;
        let at = value.span().start;
        match (self.slot)(options) {
            Slot::Byte(slot) => store(slot, parser.number(value, min, max)),
            Slot::Short(slot) => store(slot, parser.number(value, min, max)),
            Slot::Size(slot) => store(slot, parser.number(value, min, max)),
            Slot::Long(slot) => store(slot, parser.number(value, min, max)),
            Slot::Time(slot) => {
                let time = parser.time(value, max).filter(|us| {
                    if *us < min {
                        parser.error(at, format!("the minimum is {}", literals::time_text(min)));
                    }
                    *us >= min
                });
                store(slot, time);
            }
            Slot::Times(shortest, longest) => {
                let text = parser.text(value).unwrap_or("0s");
                let (from, to) = text.split_once("..").unwrap_or((text, text));
                let from = parser.read(at, literals::time_us(from, max));
                let to = parser.read(at, literals::time_us(to, max));
                if from > to && to.is_some() {
                    parser.error(at, format!("{text} must start with the shorter duration"));
                }
                store(shortest, from);
                store(longest, to);
            }
            Slot::Jump(slot) => {
                let text = parser.text(value).unwrap_or("0s");
                match parser.read(at, literals::jump_ms(text)) {
                    Some(ms) if ms < 0 => {
                        parser.error(at, "the jump is drawn from -T to T, so omit the sign");
                    }
                    Some(ms) => *slot = ms,
                    None => {}
                }
            }
            Slot::Probability(slot) => *slot = parser.probability(value).unwrap_or_default(),
            Slot::Mode(slot) => {
                let names = [Mode::Masterless, Mode::PrimarySecondary].map(Mode::name);
                *slot = parser
                    .word(value, "mode", &names)
                    .and_then(Mode::from_name)
                    .unwrap_or_default();
            }
            Slot::Kinds(slot) => {
                let name = |value| parser.word(value, "kind of command", &CommandKinds::NAMES);
                let names = parser.list(value).unwrap_or_default().iter().filter_map(name);
                *slot = CommandKinds::named(&names.collect::<Vec<_>>());
            }
            Slot::Flag(slot) => *slot = parser.flag(value).unwrap_or_default(),
        }
    }
}

fn store<T: TryFrom<u64>>(slot: &mut T, number: Option<u64>) {
    if let Some(number) = number.and_then(|number| T::try_from(number).ok()) {
        *slot = number;
    }
}

impl Slot<'_> {
    /// The value in file syntax.
    fn text(&self) -> String {
        match self {
            Self::Byte(number) => number.to_string(),
            Self::Short(number) => number.to_string(),
            Self::Size(number) => number.to_string(),
            Self::Long(number) => number.to_string(),
            Self::Time(us) => literals::quoted(&literals::time_text(**us)),
            Self::Times(shortest, longest) => {
                let (from, to) = (literals::time_text(**shortest), literals::time_text(**longest));
                literals::quoted(&format!("{from}..{to}"))
            }
            Self::Jump(ms) => literals::quoted(&literals::jump_text(**ms)),
            Self::Probability(per_million) => literals::probability_text(**per_million),
            Self::Mode(mode) => literals::quoted(mode.name()),
            Self::Kinds(kinds) => {
                format!("[{}]", kinds.names().map(literals::quoted).collect::<Vec<_>>().join(", "))
            }
            Self::Flag(flag) => flag.to_string(),
        }
    }
}
