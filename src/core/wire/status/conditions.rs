//! The conditions that a node reports to operators and to its peers, and the words for them.

use crate::cluster::View;
use crate::shard::{ReplicaCondition, ShardStatus};

/// One reason why a node that is up fails or delays requests, or needs its operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    DiskFull,
    OutOfMemory,
    DiskStalled,
    ShardStuck,
    DiskSlow,
    ClockWrong,
    LogStalled,
    DataOutdated,
    LockOverdue,
    ReloadFailed,
    Slow,
    DiskFilling,
    WritesDeferred,
}

/// A set of conditions, one bit each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Conditions(pub u16);

impl Condition {
    /// The worst comes first.
    pub(crate) const ALL: [Self; 13] = [
        Self::ShardStuck,
        Self::DiskStalled,
        Self::DiskFull,
        Self::OutOfMemory,
        Self::DataOutdated,
        Self::ClockWrong,
        Self::DiskSlow,
        Self::LogStalled,
        Self::LockOverdue,
        Self::WritesDeferred,
        Self::Slow,
        Self::DiskFilling,
        Self::ReloadFailed,
    ];

    /// Its name in STATUS and in the log.
    pub fn name(self) -> &'static str {
        match self {
            Self::DiskFull => "disk_full",
            Self::OutOfMemory => "out_of_memory",
            Self::DiskStalled => "disk_stalled",
            Self::ShardStuck => "shard_stuck",
            Self::DiskSlow => "disk_slow",
            Self::ClockWrong => "clock_wrong",
            Self::LogStalled => "log_stalled",
            Self::DataOutdated => "data_outdated",
            Self::LockOverdue => "lock_overdue",
            Self::ReloadFailed => "reload_failed",
            Self::Slow => "slow",
            Self::DiskFilling => "disk_filling",
            Self::WritesDeferred => "writes_deferred",
        }
    }

    /// What is wrong on `place`, such as "node n1", and what follows.
    pub fn describe(self, place: &str) -> String {
        let (cause, effect) = match self {
            Self::DiskFull => ("the disk is full", "new values are refused"),
            Self::OutOfMemory => ("the memory budget is used up", "new values are refused"),
            Self::DiskStalled => ("the disk does not respond", "writes may time out"),
            Self::ShardStuck => ("a shard is stuck", "requests get no answer"),
            Self::DiskSlow => ("the disk is slow", "writes are delayed"),
            Self::ClockWrong => ("the clock is wrong", "expired keys are not purged"),
            Self::LogStalled => ("a consensus log is stalled", "its commands fail"),
            Self::DataOutdated => ("the data directory is an old copy", "no write is led"),
            Self::LockOverdue => ("a transaction's lock is overdue", "requests for its keys wait"),
            Self::ReloadFailed => ("a reload has failed", "changed files do not fully apply"),
            Self::Slow => ("answers are slow", "requests are delayed"),
            Self::DiskFilling => ("the disk is nearly full", "new values may soon be refused"),
            Self::WritesDeferred => ("writes await a replica", "their only copy is"),
        };
        format!("{cause} on {place}, so {effect} there")
    }

    /// What an operator can do.
    pub fn advice(self, view: &View) -> &'static str {
        match self {
            Self::DiskFull | Self::DiskFilling => "free some disk space or delete keys",
            Self::OutOfMemory => "delete keys, give them a TTL, or raise memory_bytes",
            Self::DiskStalled | Self::DiskSlow => "check the disk",
            Self::ShardStuck | Self::DataOutdated => "restart the node",
            Self::ClockWrong => "correct the clock",
            Self::Slow => "check that node's CPU and network",
            // A replica that was restored, or is behind, may need an absent one before it can vote.
            Self::LogStalled if view.members.values().any(|member| !member.reachable) => {
                "start or remove the nodes that cannot be reached"
            }
            Self::LogStalled => "check the disks of the replicas, and the links between them",
            Self::WritesDeferred => "keep that node's data directory until it has handed them over",
            Self::LockOverdue => {
                "bring back a majority of every partition, or wait for a rebuild to end"
            }
            Self::ReloadFailed => {
                "see that node's status or log, correct the file, and send SIGHUP"
            }
        }
    }

    /// The log line for its end.
    pub fn recovery(self) -> &'static str {
        match self {
            Self::DiskFull => "the disk has space again",
            Self::OutOfMemory => "the memory budget has room again",
            Self::DiskStalled => "the disk responds again",
            Self::ShardStuck => "every shard runs again",
            Self::DiskSlow => "the disk is no longer slow",
            Self::ClockWrong => "expired keys are purged again",
            Self::LogStalled => "no consensus log is stalled any more",
            Self::DataOutdated => "no replica is outdated any more",
            Self::LockOverdue => "no lock is overdue any more",
            Self::ReloadFailed => "every file is loaded again",
            Self::Slow => "answers are no longer slow",
            Self::DiskFilling => "the disk is no longer nearly full",
            Self::WritesDeferred => "every deferred write has reached a replica",
        }
    }

    /// What it means for the status of the node's replicas.
    fn of_replicas(self) -> Option<ReplicaCondition> {
        match self {
            Self::DiskFull => Some(ReplicaCondition::DiskFull),
            Self::OutOfMemory => Some(ReplicaCondition::MemoryFull),
            Self::DiskStalled | Self::ShardStuck => Some(ReplicaCondition::Stalled),
            Self::ClockWrong => Some(ReplicaCondition::SuspectClock),
            Self::DataOutdated => Some(ReplicaCondition::Outdated),
            Self::DiskSlow
            | Self::LogStalled
            | Self::LockOverdue
            | Self::ReloadFailed
            | Self::Slow
            | Self::DiskFilling
            | Self::WritesDeferred => None,
        }
    }

    /// Its bit in the peer protocol.
    fn bit(self) -> u16 {
        match self {
            Self::DiskFull => 1,
            Self::OutOfMemory => 2,
            Self::DiskStalled => 4,
            Self::ShardStuck => 8,
            Self::DiskSlow => 16,
            Self::ClockWrong => 32,
            Self::LogStalled => 64,
            Self::DataOutdated => 128,
            Self::LockOverdue => 256,
            Self::ReloadFailed => 512,
            Self::Slow => 1_024,
            Self::DiskFilling => 2_048,
            Self::WritesDeferred => 4_096,
        }
    }
}

impl Conditions {
    /// Those that a shard can tell without a timer.
    pub fn of(status: &ShardStatus) -> Self {
        let holds =
            |it: Condition| it.of_replicas().is_some_and(|it| status.conditions.contains(&it));
        let own = Self::default()
            .with(Condition::LogStalled, status.has_stalled_log)
            .with(Condition::LockOverdue, status.has_overdue_lock)
            .with(Condition::WritesDeferred, status.has_deferred_writes);
        Condition::ALL.into_iter().fold(own, |all, it| all.with(it, holds(it)))
    }

    /// Whether clients and conversions should avoid the node. Memory fills and frees too often for
    /// that, and on all nodes alike.
    pub fn is_sick(self) -> bool {
        self.has(Condition::DiskFull) || self.imply(ReplicaCondition::Stalled)
    }

    pub(super) fn imply(self, condition: ReplicaCondition) -> bool {
        self.0 != 0 && self.iter().any(|it| it.of_replicas() == Some(condition))
    }

    #[must_use]
    pub fn without(self, condition: Condition) -> Self {
        Self(self.0 & !condition.bit())
    }

    /// The same set, with `condition` added if it `holds`.
    #[must_use]
    pub fn with(self, condition: Condition, holds: bool) -> Self {
        if holds { Self(self.0 | condition.bit()) } else { self }
    }

    pub fn has(self, condition: Condition) -> bool {
        self.0 & condition.bit() != 0
    }

    /// The worst comes first.
    pub fn iter(self) -> impl Iterator<Item = Condition> {
        Condition::ALL.into_iter().filter(move |&condition| self.has(condition))
    }
}
