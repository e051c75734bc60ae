//! The conditions that keep a running node from storing writes, and the words for them.

/// One reason why a node that is up fails requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    DiskFull,
    OutOfMemory,
    DiskStalled,
    ShardStuck,
}

/// A set of conditions, one bit each. Bits that this version does not know are ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Conditions(pub u8);

impl Condition {
    /// The worst comes first.
    pub(crate) const ALL: [Self; 4] =
        [Self::ShardStuck, Self::DiskStalled, Self::DiskFull, Self::OutOfMemory];

    /// Its name in STATUS and in the log.
    pub fn name(self) -> &'static str {
        match self {
            Self::DiskFull => "disk_full",
            Self::OutOfMemory => "out_of_memory",
            Self::DiskStalled => "disk_stalled",
            Self::ShardStuck => "shard_stuck",
        }
    }

    /// What is wrong on `place`, such as "node n1", and what follows.
    pub fn describe(self, place: &str) -> String {
        let (cause, effect) = match self {
            Self::DiskFull => ("the disk is full", "new values are refused"),
            Self::OutOfMemory => ("the memory budget is used up", "new values are refused"),
            Self::DiskStalled => ("the disk does not respond", "writes time out"),
            Self::ShardStuck => ("a shard is stuck", "requests get no answer"),
        };
        format!("{cause} on {place}, so {effect} there")
    }

    /// What an operator can do.
    pub fn advice(self) -> &'static str {
        match self {
            Self::DiskFull => "free some disk space or delete keys",
            Self::OutOfMemory => "delete keys, give them a TTL, or raise memory_bytes",
            Self::DiskStalled => "check the disk",
            Self::ShardStuck => "restart the node",
        }
    }

    /// The log line for its end.
    pub fn recovery(self) -> &'static str {
        match self {
            Self::DiskFull => "the disk has space again",
            Self::OutOfMemory => "the memory budget has room again",
            Self::DiskStalled => "the disk responds again",
            Self::ShardStuck => "every shard runs again",
        }
    }

    /// Its bit in the peer protocol.
    fn bit(self) -> u8 {
        match self {
            Self::DiskFull => 1,
            Self::OutOfMemory => 2,
            Self::DiskStalled => 4,
            Self::ShardStuck => 8,
        }
    }
}

impl Conditions {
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
