//! The strict profile: seeds in which a cluster with default settings must answer as one Redis
//! server. They are separate from the other random seeds.
//!
//! A seed has three or five nodes, wrong clocks, and a random part of the faults that stay within
//! the assumptions of docs/consistency.md. Its clients are those of `workloads/strict/`, and in
//! every other seed those of `workloads/freshness.rs`.

use std::fmt;

use rand::RngExt as _;

use super::bounds::stream;
use super::faults::{Fault, NodeFault, RingStep};
use super::options::Options;
use super::{Action, Scenario, Step};

/// The settings of the strict clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Strict {
    pub(crate) clients: u8,
    /// The keys of each database.
    pub(crate) keys: u8,
    pub commands: CommandKinds,
    /// Whether linearizable buckets take the place of the databases.
    pub is_linearizable: bool,
}

/// A kind of command, or a way to send commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CommandKind {
    Get,
    Set,
    Del,
    Incr,
    Conditional,
    Mget,
    Mset,
    Mdel,
    Rename,
    Ttl,
    Keys,
    Dbsize,
    Flush,
    Pipeline,
    Multi,
    Watch,
    Abort,
    Retry,
    Json,
    Fields,
}

/// A set of those kinds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct CommandKinds(u32);

impl Default for Strict {
    fn default() -> Self {
        Self { clients: 0, keys: 3, commands: CommandKinds::ALL, is_linearizable: false }
    }
}

impl CommandKind {
    pub(crate) fn name(self) -> &'static str {
        CommandKinds::NAMES[self as usize]
    }
}

impl CommandKinds {
    /// The names in scenario files and on the command line, in the order of the kinds.
    pub const NAMES: [&str; 20] = [
        "get",
        "set",
        "del",
        "incr",
        "conditional",
        "mget",
        "mset",
        "mdel",
        "rename",
        "ttl",
        "keys",
        "dbsize",
        "flush",
        "pipeline",
        "multi",
        "watch",
        "abort",
        "retry",
        "json",
        "fields",
    ];
    const ALL: Self = Self((1 << Self::NAMES.len()) - 1);

    /// The kinds that have these names.
    pub(crate) fn named(names: &[impl AsRef<str>]) -> Self {
        Self::ALL.filter(|name| names.iter().any(|it| it.as_ref() == name))
    }

    /// The kinds whose names pass a test.
    #[must_use]
    pub fn filter(self, mut keeps: impl FnMut(&str) -> bool) -> Self {
        let kept = (0..).zip(Self::NAMES).filter(|(_, name)| keeps(name));
        Self(self.0 & kept.map(|(index, _)| 1_u32 << index).sum::<u32>())
    }

    pub(crate) fn has(self, kind: CommandKind) -> bool {
        self.0 & (1 << kind as u32) != 0
    }

    pub(crate) fn names(self) -> impl Iterator<Item = &'static str> {
        (0..)
            .zip(Self::NAMES)
            .filter(move |(index, _)| self.0 & (1_u32 << *index) != 0)
            .map(|it| it.1)
    }
}

impl fmt::Debug for CommandKinds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::ALL {
            f.write_str("all")
        } else {
            f.debug_list().entries(self.names()).finish()
        }
    }
}

impl Scenario {
    /// The scenario of a seed in the strict profile.
    pub fn strict(seed: u64) -> Self {
        let (mut rng, swarm) = (stream(seed, "strict"), Options::swarm(seed));
        let (nodes, replicas) =
            [(3, 3), (3, 3), (3, 3), (5, 3), (5, 3), (5, 5)][rng.random_range(0..6)];
        let (clients, keys) = (rng.random_range(3..=6), rng.random_range(2..=4));
        let mut options = Options {
            nodes,
            replicas,
            shards: rng.random_range(1..=3),
            duration_us: 15_000_000,
            clients: 0,
            strict: Strict { clients, keys, ..Strict::default() },
            frugal: true,
            majority_first: true,
            disk_us: [200, 1_000, 10_000][rng.random_range(0..3)],
            segment_bytes: swarm.segment_bytes,
            cache_bytes: swarm.cache_bytes,
            clock_skew_ms: [0, 50, 3_000, 3_000, 7_200_000][rng.random_range(0..5)],
            clock_jump_ms: [5_000, 7_200_000][rng.random_range(0..2)],
            clock_every_us: [0, 1_000_000, 4_000_000][rng.random_range(0..3)],
            ..Options::calm(seed)
        };
        // With few faults more commands succeed and meet, and with many the faults meet.
        let eighths = [0, 1, 2, 2, 3, 4][rng.random_range(0..6)];
        options.network.delay_max_us = swarm.network.delay_max_us;
        if rng.random_ratio(eighths, 5) {
            options.network = swarm.network;
        }
        if rng.random_ratio(eighths, 5) {
            options.disk = swarm.disk;
        }
        for (every_us, mean_s) in options.strict_faults() {
            if rng.random_ratio(eighths, 8) {
                *every_us = rng.random_range(mean_s * 500_000..=mean_s * 1_500_000);
            }
        }
        if eighths > 0 {
            options.draw_outage();
            options.newcomers =
                usize::from(nodes > usize::from(replicas) && rng.random_ratio(1, 4));
        }
        options.followers = if rng.random() { 2 } else { 0 };
        Self::of(format!("strict seed {seed}"), options)
    }
}

impl Options {
    /// The interval of each fault of the profile, with its mean in seconds.
    fn strict_faults(&mut self) -> [(&mut u64, u64); 18] {
        [
            (&mut self.crash_every_us, 4),
            (&mut self.aim_every_us, 2),
            (&mut self.power_every_us, 8),
            (&mut self.partition_every_us, 4),
            (&mut self.pause_every_us, 4),
            (&mut self.link_every_us, 2),
            (&mut self.slow_node_every_us, 5),
            (&mut self.stop_every_us, 6),
            (&mut self.sickness_every_us, 10),
            (&mut self.settings_every_us, 8),
            (&mut self.reload_every_us, 4),
            (&mut self.layout_every_us, 4),
            (&mut self.ring_every_us, 4),
            (&mut self.operator_every_us, 4),
            (&mut self.rot_every_us, 4),
            (&mut self.disk_error_every_us, 6),
            (&mut self.disk_full_every_us, 8),
            (&mut self.slow_disk_every_us, 6),
        ]
    }

    /// Whether random faults must stay within the assumptions of the default level.
    pub(crate) fn keeps_assumptions(&self) -> bool {
        self.strict.clients > 0 || self.followers > 0
    }
}

impl Step {
    /// What is left of a random fault within those assumptions. Members keep their directories, a
    /// restored disk is announced, no disk loses a write silently, and neither a copy of a node nor
    /// one that was forced out is started. At least three copies remain, as by default.
    pub(crate) fn within_assumptions(mut self) -> Option<Self> {
        let Action::Fault(fault) = &mut self.action else { return Some(self) };
        if let Fault::Node(_, restore @ NodeFault::Restore) = fault {
            *restore = NodeFault::RestoreWithFlag;
        }
        let breaks_one = matches!(
            fault.word(),
            "wipe" | "clone" | "lost_write" | "misdirected_write" | "force_remove"
        );
        let is_weak = matches!(fault, Fault::Node(_, NodeFault::Ring(RingStep::SetReplicas(..3))));
        (!breaks_one && !is_weak).then_some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hundred_seeds_draw_every_size_clock_and_fault_and_each_is_a_file() {
        let mut seeds: Vec<Options> =
            (1..=100).map(|seed| Scenario::strict(seed).options).collect();
        let features: [fn(&Options) -> bool; 5] = [
            |it| (it.nodes, it.shards) == (3, 1),
            |it| it.nodes == 5 && it.shards > 1,
            |it| it.clock_skew_ms == 3_000,
            |it| it.clock_skew_ms > 3_600_000,
            |it| it.clock_every_us > 0,
        ];
        for (index, has) in features.iter().enumerate() {
            assert!(seeds.iter().filter(|it| has(it)).count() >= 5, "{index}");
        }
        for index in 0..seeds[0].strict_faults().len() {
            assert!(seeds.iter_mut().any(|it| *it.strict_faults()[index].0 > 0), "{index}");
        }
        for mut options in seeds {
            options.strict.commands = CommandKinds::named(&["get", "retry"]);
            let scenario = Scenario::of("strict", options);
            assert_eq!(Scenario::from_toml(&scenario.to_toml()).unwrap(), scenario);
        }
    }

    #[test]
    fn each_kind_has_its_own_name() {
        let kinds = CommandKinds::named(&["get", "flush", "retry"]);
        for kind in [CommandKind::Get, CommandKind::Flush, CommandKind::Retry] {
            assert!(kinds.has(kind) && kinds.names().any(|name| name == kind.name()));
        }
        assert!(!kinds.has(CommandKind::Set));
    }
}
