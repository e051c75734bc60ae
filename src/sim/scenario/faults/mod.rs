//! The faults that a scenario can name, as plain data. `world/faults/` draws and injects them.

mod aim;
mod catalogue;
mod disk;
mod ring;

pub use self::ring::RingStep;
use super::Place;
pub(crate) use aim::{Aim, Blow};
pub use catalogue::{Area, CATALOGUE, Kind, Part, Shape};
pub use disk::{BadWrite, CrashKind, Death, DirectoryOps, DiskFault, RotTarget, Unsynced};

/// A fault, or the recovery from one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Starts the node's process if it is not running.
    Start(Place),
    /// Process crash; the OS page cache survives.
    Crash(Place),
    /// Power loss; some or all unsynced data is lost.
    PowerLoss(Vec<Place>, Unsynced),
    /// Network partition: only nodes in the same group can communicate. A node in several groups is
    /// a bridge.
    Partition(Vec<Vec<Place>>),
    /// One-way partition: drops all traffic from the first node to the second.
    OneWay(Place, Place),
    /// Heals all network partitions.
    Heal,
    /// Pauses a node for this many microseconds.
    Pause(Place, u64),
    /// Sets a node's wall-clock offset, in milliseconds.
    Clock(Place, i64),
    /// A disk fault.
    Disk(Place, DiskFault),
    /// A fault on the link from the first node to the second.
    Link(Place, Place, LinkFault),
    /// A node fault or operator action.
    Node(Place, NodeFault),
    /// A fault in the next request of the client with this index.
    Client(usize, ClientFault),
}

/// A fault of one node, or an operator action on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeFault {
    /// Slows down every event-loop iteration for a while.
    Slow {
        /// Slowdown factor.
        factor: u64,
        /// Duration in microseconds.
        span_us: u64,
    },
    /// Clock drift from now on, in parts per million; negative values lose time.
    Drift(i64),
    /// Freezes the wall clock for this many microseconds; it then jumps forward to catch up.
    Freeze(u64),
    /// Restarts the process with this many shards.
    Reshard(u64),
    /// Asks the node to create the bucket with this number.
    Bucket(u64),
    /// The data directory is emptied.
    Wipe,
    /// Takes a backup of the data directory.
    Backup,
    /// Restores the data directory from the backup, if there is one.
    Restore,
    /// Runs the faulted node, at its own address, from a copy of this node's data directory. It
    /// lasts until the next fault or recovery, or until a node no longer reaches the original.
    Clone(Place),
    /// The node stops gracefully, and stays a member.
    Stop,
    /// The node's memory is full for this many microseconds.
    FullMemory(u64),
    /// The node's disk has only its reserve left, until the joins of the run have completed.
    DiskStaysFull,
    /// The node's memory is full until then, or until it restarts during the workload.
    MemoryStaysFull,
    /// The running node gets this memory budget in MiB, and this repair rate in KiB a second.
    Reload(u64, u64),
    /// A fault waits for the node to reach a coverage point.
    Aim(Aim),
    /// The node's data directory is restored from its backup, and it starts with `--restored`.
    RestoreWithFlag,
    /// A ring change.
    Ring(RingStep),
}

/// A fault on the link from one node to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkFault {
    /// Holds back all messages for this many microseconds, then delivers them in order.
    Clog(u64),
    /// Truncates the next message and breaks its connection.
    CutShort,
}

/// A fault in a client's next request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientFault {
    /// The client sends the first half, then disconnects.
    HalfRequest,
    /// The client sends the first half, then stalls until it times out.
    Silence,
}

impl Fault {
    /// Power loss at one node, which keeps a random part of its unsynced data.
    pub(crate) fn power_loss(place: Place) -> Self {
        Self::PowerLoss(vec![place], Unsynced::Random)
    }

    /// The nodes that the fault involves.
    pub fn places(&self) -> Vec<Place> {
        match self {
            Self::Node(place, NodeFault::Clone(of)) => vec![*place, *of],
            Self::Start(place)
            | Self::Crash(place)
            | Self::Pause(place, _)
            | Self::Clock(place, _)
            | Self::Disk(place, _)
            | Self::Node(place, _) => vec![*place],
            Self::PowerLoss(places, _) => places.clone(),
            Self::Partition(groups) => groups.concat(),
            Self::OneWay(from, to) | Self::Link(from, to, _) => vec![*from, *to],
            Self::Heal | Self::Client(..) => Vec::new(),
        }
    }
}
