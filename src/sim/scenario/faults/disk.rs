//! The kinds of disk faults, and what a power loss keeps.

/// A disk fault. Times are in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// Bit rot: a stored bit flips.
    Rot(RotTarget),
    /// The nth disk operation from now fails; 1 is the next.
    Error(u64),
    /// The node goes down after a given number of directory operations.
    Death(Death),
    /// The next write is acknowledged, but lost or misdirected.
    BadWrite(BadWrite),
    /// A log segment is deleted.
    LoseFile,
    /// The disk is temporarily almost full.
    Full {
        /// Free bytes remaining.
        room: u64,
        /// Duration of the fault.
        span_us: u64,
    },
    /// Disk operations are temporarily slow.
    Slow {
        /// Maximum latency of an operation.
        longest_us: u64,
        /// Duration of the fault.
        span_us: u64,
    },
    /// No operation completes for this long.
    Stuck(u64),
}

/// A write that the disk acknowledges but does not perform correctly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadWrite {
    /// A lost write: it never reaches the disk.
    Lost,
    /// A misdirected write: it lands in another sector of its file.
    Misdirected,
}

/// A crash triggered by a directory operation, a window that random crash times would not hit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Death {
    /// Number of directory operations until the crash, at least 1. If another such crash is already
    /// pending, counting starts after it.
    pub after: u64,
    /// The directory operations that count.
    pub of: DirectoryOps,
    /// The kind of crash.
    pub how: CrashKind,
    /// Downtime in microseconds.
    pub back_us: u64,
}

/// The directory operations that count towards a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryOps {
    /// Any file creation, rename or removal.
    Any,
    /// Replacement of MANIFEST, which changes the log's set of segments.
    Manifest,
}

/// How a node goes down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashKind {
    /// Process crash.
    Crash,
    /// Power loss.
    PowerLoss,
    /// Process crash, followed by bit rot in the log's tail before the restart.
    Rot,
}

/// The location of bit rot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RotTarget {
    /// Anywhere in any file of the log.
    Anywhere,
    /// In any record.
    Record,
    /// In the newest record of a key; most other records are already superseded.
    Newest,
    /// In the header of such a record: its length, sequence number or subject.
    Header,
    /// The whole sector in which such a record begins is zeroed.
    Sector,
    /// In a record of a sealed segment.
    Sealed,
    /// In the log's last commit group, where no later record may prove that it was synced.
    Last,
}

/// The unsynced data that survives a power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsynced {
    /// A random subset of sectors, and directory operations as
    /// `DiskFaults::reorder_directory_ops` says.
    Random,
    /// Nothing.
    None,
    /// All of it.
    All,
}
