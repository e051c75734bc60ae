//! The asynchronous disk interface: the store submits file operations and receives completions.
//!
//! There are two implementations: real files (server) and the simulator's disk. No call blocks.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::planted::{Bug, planted};

/// Read attempts before data that fails its checksum counts as corrupt. The error may be a
/// transient read error, and data declared corrupt is replaced from other replicas.
const READ_ATTEMPTS_MAX: u8 = 4;

/// Whether to retry a read that has failed `failed` times.
pub(super) fn may_read_again(failed: u8) -> bool {
    failed < READ_ATTEMPTS_MAX && !planted(Bug::DamageReadOnce)
}

/// Matches a completion to its operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IoId(pub u64);

/// A file of the data directory that belongs to the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum FileName {
    /// A WAL segment by its number: `NNNNNNNN.seg`.
    Segment(u32),
    /// A segment being prepared, not yet part of the WAL: `NNNNNNNN.new`.
    Prepared(u32),
    /// The index (hint) file of a sealed segment: `NNNNNNNN.idx`.
    Sidecar(u32),
    /// The list of live segments: `MANIFEST`.
    Manifest,
    /// The next list of live segments: `MANIFEST.new`.
    ManifestNew,
}

/// A file operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskOp {
    /// Lists every file of the store with its length.
    List,
    /// Creates a file of `bytes` zeros and fsyncs it. The directory entry is not yet fsynced.
    Create {
        /// The file to create; an existing one is replaced.
        file: FileName,
        /// The file length in bytes.
        bytes: u64,
    },
    /// Like `Create`, for a file that is written once, sequentially. The space is preallocated
    /// where the system supports it, and reads as zeros without being written.
    Reserve {
        /// The file to create; an existing one is replaced.
        file: FileName,
        /// The file length in bytes.
        bytes: u64,
    },
    /// Writes `parts` consecutively from `offset`, growing the file if needed.
    Write {
        /// The file to write.
        file: FileName,
        /// The byte offset of the first part.
        offset: u64,
        /// The buffers of the vectored write.
        parts: Vec<Bytes>,
    },
    /// Reads up to `length` bytes; fewer only at the end of the file.
    Read {
        /// The file to read.
        file: FileName,
        /// The byte offset to read from.
        offset: u64,
        /// The number of bytes to read.
        length: u32,
    },
    /// Fsyncs the contents of a file (fdatasync).
    Sync {
        /// The file to fsync.
        file: FileName,
    },
    /// Renames a file, replacing any file with the new name; not durable until `SyncDir`.
    Rename {
        /// The old name.
        from: FileName,
        /// The new name.
        to: FileName,
    },
    /// Removes a file; not durable until `SyncDir`.
    Remove {
        /// The file to remove.
        file: FileName,
    },
    /// Fsyncs the directory, which makes file names durable.
    SyncDir,
    /// Queries the free disk space.
    Space,
}

/// The result of a successful disk operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskDone {
    /// The result of `List`: file names and lengths.
    Files(Vec<(FileName, u64)>),
    /// The result of `Read`.
    Bytes(Bytes),
    /// The result of `Space`.
    Space {
        /// Bytes available to this process.
        free: u64,
        /// The size of the file system in bytes.
        total: u64,
    },
    /// The result of any other operation.
    Done,
}

/// Why an operation failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskError {
    /// The disk is full.
    Full,
    /// There is no such file.
    NotFound,
    /// Any other error, with the system's message.
    Failed(String),
}

/// A disk that accepts asynchronous operations. Completions may reach the store in any order.
pub trait Disk {
    /// Starts an operation; its completion will carry `id`.
    fn submit(&mut self, id: IoId, op: DiskOp);
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Segment(number) => write!(f, "{number:08}.seg"),
            Self::Prepared(number) => write!(f, "{number:08}.new"),
            Self::Sidecar(number) => write!(f, "{number:08}.idx"),
            Self::Manifest => f.write_str("MANIFEST"),
            Self::ManifestNew => f.write_str("MANIFEST.new"),
        }
    }
}

impl fmt::Display for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Full => f.write_str("no space left on the device"),
            Self::NotFound => f.write_str("no such file"),
            Self::Failed(reason) => f.write_str(reason),
        }
    }
}

impl std::error::Error for DiskError {}
