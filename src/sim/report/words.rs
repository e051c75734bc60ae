//! Human-readable descriptions of a run's options, faults and counters.

use std::collections::BTreeSet;

use crate::run::Outcome;
use crate::scenario::faults::{
    BadWrite, ClientFault, CrashKind, Death, DirectoryOps, DiskFault, Fault, LinkFault, NodeFault,
    RotTarget,
};
use crate::scenario::options::Options;
use crate::text::span;

/// Maximum number of node pairs to list individually.
const PAIRS_MAX: usize = 4;

/// Describes the cut links: as `n1 n2 | n3` for a clean partition, else pair by pair.
pub(super) fn cut_in_words(
    pairs: &[(usize, usize)],
    nodes: &BTreeSet<usize>,
    name: impl Fn(usize) -> String,
) -> String {
    let is_cut = |one, other| pairs.contains(&(one, other)) && pairs.contains(&(other, one));
    let mut parts: Vec<Vec<usize>> = Vec::new();
    for node in nodes {
        match parts.iter_mut().find(|part| part.iter().all(|other| !is_cut(*node, *other))) {
            Some(part) => part.push(*node),
            None => parts.push(vec![*node]),
        }
    }
    let crossing: usize = parts.iter().map(|part| part.len() * (nodes.len() - part.len())).sum();
    if parts.len() > 1 && crossing == pairs.len() {
        let parts: Vec<String> = parts
            .into_iter()
            .map(|part| part.into_iter().map(&name).collect::<Vec<_>>().join(" "))
            .collect();
        return parts.join(" | ");
    }
    if pairs.len() > 2 * PAIRS_MAX {
        return format!("{} directions cut", pairs.len());
    }
    let named = pairs.iter().filter_map(|&(from, to)| match (is_cut(from, to), from < to) {
        (true, true) => Some(format!("{} x {}", name(from), name(to))),
        (true, false) => None,
        (false, _) => Some(format!("{} -x-> {}", name(from), name(to))),
    });
    named.collect::<Vec<_>>().join(", ")
}

/// Describes the options, omitting disabled faults.
pub(super) fn options_in_words(options: &Options) -> Vec<(&'static str, String)> {
    let (network, disk) = (&options.network, &options.disk);
    let mut words = vec![
        ("nodes", options.nodes.to_string()),
        ("copies", options.replicas.to_string()),
        ("shards", options.shards.to_string()),
        ("partitions", options.partitions.to_string()),
        ("time", span(options.duration_us)),
        ("delay", format!("{} to {}", span(network.delay_min_us), span(network.delay_max_us))),
    ];
    let sites = options.sites();
    for site in 0..sites.len() {
        let nodes: Vec<_> = sites.places(site).iter().map(|it| format!("n{}", it + 1)).collect();
        let (name, latency) = (sites.name(site), span(sites.latency_us(site)));
        words.push(("site", format!("{name}: {}, {latency} away", nodes.join(" "))));
    }
    let chances = [
        ("loss", network.loss),
        ("doubled", network.dup),
        ("stragglers", network.straggler),
        ("corrupted", network.corrupt),
        ("failed writes", disk.write_error),
        ("failed syncs", disk.sync_error),
    ];
    for (name, chance) in chances.into_iter().filter(|(_, chance)| *chance > 0) {
        words.push((name, format!("{}.{:02} %", chance / 10_000, chance % 10_000 / 100)));
    }
    let rates = [
        ("crash every", options.crash_every_us),
        ("power loss every", options.power_every_us),
        ("partition every", options.partition_every_us),
        ("pause every", options.pause_every_us),
        ("clock jump every", options.clock_every_us),
        ("bit rot every", options.rot_every_us),
        ("disk error every", options.disk_error_every_us),
        ("misplaced write every", options.bad_write_every_us),
        ("full disk every", options.disk_full_every_us),
        ("slow disk every", options.slow_disk_every_us),
        ("half request every", options.client_every_us),
    ];
    for (name, every_us) in rates.into_iter().filter(|(_, every_us)| *every_us > 0) {
        words.push((name, span(every_us)));
    }
    if let Some(bug) = options.planted {
        words.push(("planted bug", bug.name().to_owned()));
    }
    words
}

/// Describes a fault without naming its nodes.
pub(super) fn fault_in_words(fault: &Fault) -> String {
    match fault {
        Fault::Pause(_, span_us) => format!("paused for {}", span(*span_us)),
        Fault::Clock(_, jump_ms) if jump_ms.abs() < 1_000 => format!("wall clock {jump_ms:+} ms"),
        Fault::Clock(_, jump_ms) => format!("wall clock {:+} s", jump_ms / 1_000),
        Fault::Disk(_, fault) => disk_fault_in_words(fault),
        Fault::Link(_, _, LinkFault::Clog(span_us)) => format!("clogged for {}", span(*span_us)),
        Fault::Link(_, _, LinkFault::CutShort) => String::from("the next message is truncated"),
        Fault::Node(_, fault) => node_fault_in_words(*fault),
        Fault::Client(client, ClientFault::HalfRequest) => {
            format!("client {client} disconnects during its next request")
        }
        Fault::Client(client, ClientFault::Silence) => {
            format!("client {client} stalls during its next request")
        }
        Fault::Start(_)
        | Fault::Crash(_)
        | Fault::PowerLoss(..)
        | Fault::Partition(_)
        | Fault::OneWay(..)
        | Fault::Heal => format!("{fault:?}"),
    }
}

fn node_fault_in_words(fault: NodeFault) -> String {
    match fault {
        NodeFault::Slow { factor, span_us } => {
            format!("{factor} times as slow for {}", span(span_us))
        }
        NodeFault::Drift(ppm) => format!("wall clock gains {ppm:+} ms in 1,000 s"),
        NodeFault::Freeze(span_us) => format!("wall clock frozen for {}", span(span_us)),
        NodeFault::Reshard(shards) => format!("restarts with a shard count of {shards}"),
        NodeFault::Bucket(number) => format!("is asked to create bucket b{number}"),
        NodeFault::Wipe => String::from("its directory is wiped"),
        NodeFault::Backup => String::from("its directory is backed up"),
        NodeFault::Restore => String::from("its directory is restored from the backup"),
        NodeFault::Aim(aim) => format!("is to fail once {}", aim.point),
        NodeFault::Stop => String::from("stops gracefully"),
        NodeFault::FullMemory(0) => String::from("has free memory again"),
        NodeFault::FullMemory(_) | NodeFault::MemoryStaysFull => String::from("runs out of memory"),
        NodeFault::DiskStaysFull => String::from("runs out of disk space"),
        NodeFault::Reload(memory, rate) => {
            format!("gets {memory} MiB of memory, and repairs at {rate} KiB/s")
        }
        NodeFault::RestoreWithFlag => String::from("is restored, and starts with --restored"),
        NodeFault::Ring(step) => step.describe(),
        NodeFault::Clone(of) => format!("runs from a copy of the directory of n{}", of + 1),
    }
}

fn disk_fault_in_words(fault: &DiskFault) -> String {
    match fault {
        DiskFault::Rot(RotTarget::Sector) => String::from("a sector is zeroed"),
        DiskFault::Rot(
            RotTarget::Anywhere
            | RotTarget::Record
            | RotTarget::Newest
            | RotTarget::Header
            | RotTarget::Sealed
            | RotTarget::Last,
        ) => String::from("a bit flips"),
        DiskFault::Death(Death { after, of, how, .. }) => {
            let how = match how {
                CrashKind::Crash => "dies",
                CrashKind::PowerLoss => "loses power",
                CrashKind::Rot => "dies with log corruption",
            };
            match of {
                DirectoryOps::Any => format!("{how} at file name change {after} from now"),
                DirectoryOps::Manifest => format!("{how} at MANIFEST change {after} from now"),
            }
        }
        DiskFault::Error(number) => format!("disk operation {number} from now fails"),
        DiskFault::BadWrite(BadWrite::Lost) => String::from("the next write is lost"),
        DiskFault::BadWrite(BadWrite::Misdirected) => String::from("the next write is misdirected"),
        DiskFault::LoseFile => String::from("a segment is deleted"),
        DiskFault::Full { span_us, .. } => format!("disk full for {}", span(*span_us)),
        DiskFault::Slow { span_us, .. } => format!("disk slow for {}", span(*span_us)),
        DiskFault::Stuck(span_us) => format!("disk stuck for {}", span(*span_us)),
    }
}

/// The run's main counters.
pub(super) fn tally_in_words(outcome: &Outcome) -> Vec<(&'static str, u64)> {
    let tally = &outcome.tally;
    vec![
        ("events", tally.events),
        ("operations", tally.operations),
        ("ok", tally.ok),
        ("refused", tally.refused),
        ("unknown", tally.unknown),
        ("messages", tally.messages),
        ("violations", outcome.violations.len() as u64),
    ]
}
