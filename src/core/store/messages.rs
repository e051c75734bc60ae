//! Messages between a shard's table, the WAL and the shell (server or simulator), sent by value.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use bytes::{Bytes, BytesMut};

use super::disk::{DiskError, FileName};
use super::format::commit::Tally;
use super::format::location::Location;
use super::format::record::Seed;
use super::table::Store;
use super::table::tail_cache::Piece;
use crate::causality::{NodeId, PartitionClock};
use crate::config::Durability;
use crate::hash::{Fingerprint, Key, PartitionId, Token};
use crate::shard::{Group, Seq, ShardId, Stamp};
use crate::time::Hlc;

/// The configuration of a node's WAL.
#[derive(Clone, Debug)]
pub struct WalConfig {
    /// Written into every file; files of another node are refused.
    pub node: NodeId,
    /// Number of shards; a partition belongs to shard `partition % shards`.
    pub shards: u16,
    /// The size in bytes up to which segments grow with the store. A commit group that does not fit
    /// the next segment gets a segment of its own length.
    pub segment_bytes: u64,
    /// When a put counts as durable.
    pub durability: Durability,
    /// The total size of all shards' value caches, in bytes.
    pub cache_bytes: usize,
    /// The memory budget of all shards' tables in bytes, caches included. Above it, new values are
    /// refused.
    pub memory_bytes: usize,
    /// The time between scrub rounds in milliseconds; `None` disables scrubbing.
    pub scrub_ms: Option<u64>,
    /// The write-idle time before a non-urgent compaction starts, in milliseconds; 0 = never wait.
    pub calm_ms: u64,
    /// The seed for segment salts; different at every start.
    pub seed: u64,
}

/// The output of a shard's table for the WAL after one turn. Opaque; the shell delivers it.
#[derive(Debug, Default)]
pub struct WalBatch {
    /// The encoded records of all puts, concatenated.
    pub(super) bytes: BytesMut,
    /// The puts, in sequence order.
    pub(super) puts: Vec<WalPut>,
    /// Record locations that the index no longer points to.
    pub(super) freed: Vec<Location>,
    /// Responses to a compaction's queries.
    pub(super) answers: Vec<Answer>,
    /// Whether some bucket evicts.
    pub(super) evicts: bool,
}

/// One put of a [`WalBatch`], or several consecutive puts merged.
#[derive(Clone, Copy, Debug)]
pub(super) struct WalPut {
    /// The sequence number of the last put.
    pub(super) seq: Seq,
    /// Set if the put is part of a cross-shard batch.
    pub(super) group: Option<Group>,
    /// The size and count of its records.
    pub(super) tally: Tally,
}

/// A table's response to a compaction.
#[derive(Debug)]
pub(super) enum Answer {
    /// The response to [`WalNotification::Ask`]: for each record, whether the index still points to
    /// it and whether its key exists (the tombstone of a key that exists again can be dropped).
    Live {
        /// One entry per queried record, in query order.
        records: Vec<Liveness>,
        /// The durable clocks of the queried partitions.
        clocks: BTreeMap<PartitionId, PartitionClock>,
    },
    /// The response to [`WalNotification::Release`]: no read is in flight in that segment any more.
    Released {
        /// The segment number.
        segment: u32,
    },
}

/// The status of an old segment's record according to the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Liveness {
    /// The index points to it.
    Live,
    /// The key has a newer record.
    Replaced,
    /// The key is not in the index, or its fingerprint was not given.
    Unknown,
}

/// A notification from the WAL to a shard's table. Opaque; the shell passes it to
/// [`Store::on_notification`].
#[derive(Clone, Debug)]
pub enum WalNotification {
    /// The oldest pending puts are now durable.
    Placed(Placed),
    /// The disk became full (apart from its reserve), or has space again.
    Space {
        /// True = new values are refused.
        full: bool,
    },
    /// A segment came into use.
    Segment(NewSegment),
    /// A compaction asks which records are live.
    Ask(Ask),
    /// A compaction copied records.
    Moved(Vec<Move>),
    /// A compaction wants to remove a segment.
    Release {
        /// The segment number.
        segment: u32,
    },
    /// The scrub found corruption in a segment.
    Rotten(CorruptRegions),
}

/// Corrupt byte ranges of a segment.
#[derive(Clone, Debug)]
pub struct CorruptRegions {
    /// The segment number.
    pub(super) segment: u32,
    /// The byte ranges in the file, in order.
    pub(super) regions: Vec<Range<u64>>,
}

/// A segment that may hold records from now on.
#[derive(Clone, Copy, Debug)]
pub struct NewSegment {
    /// The segment number.
    pub(super) number: u32,
    /// The checksum seed.
    pub(super) seed: Seed,
}

/// The WAL locations of the oldest pending records, which are now durable.
#[derive(Clone, Debug)]
pub struct Placed {
    /// The newest put among them.
    pub(super) upto: Seq,
    /// The location of each record, in put order. Empty if no put became durable.
    pub(super) places: Vec<Location>,
    /// The bytes written, including other shards' records, for the tail cache.
    pub(super) pieces: Vec<Piece>,
    /// The WAL's headroom after these records; `None` if it is ample.
    pub(super) headroom: Option<usize>,
    pub(super) excess: DiskExcess,
}

/// The live bytes that a shard should evict, because the disk cannot hold them for long.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct DiskExcess {
    pub(super) bytes: u64,
    /// Whether writes should wait for that.
    pub(super) is_urgent: bool,
    /// Whether expired values should go. Unlike the rest, this is reported without a cache too.
    pub(super) is_short: bool,
}

/// A compaction's liveness query about records of an old segment.
#[derive(Clone, Debug)]
pub struct Ask {
    /// Per record: the key's token, the record's location, and the key's fingerprint if it matters
    /// whether the key was written again.
    pub(super) records: Vec<(Token, Location, Option<u64>)>,
    /// Partitions whose clocks are wanted.
    pub(super) partitions: Vec<PartitionId>,
}

/// A record that a compaction copied.
#[derive(Clone, Copy, Debug)]
pub struct Move {
    /// The key's token.
    pub(super) token: Token,
    /// The old location.
    pub(super) from: Location,
    /// The new location.
    pub(super) to: Location,
}

/// An event that the WAL reports to the shell.
#[derive(Debug)]
pub enum Event {
    /// Recovery finished. Sent exactly once; only `Notice` and `Fatal` can precede it.
    Recovered(Box<Recovered>),
    /// A notification for a shard's table.
    Note {
        /// The destination shard.
        shard: ShardId,
        /// The notification to pass to the shard's [`Store::on_notification`].
        note: WalNotification,
    },
    /// Every control record at or below this is on stable storage.
    ControlDurable {
        /// The newest such record.
        upto: Seq,
    },
    /// Every record up to this LSN is fsynced. Sent once a second, and when the WAL goes idle.
    Stored {
        /// The newest such log sequence number.
        lsn: u64,
    },
    /// A log line for the operator.
    Notice(String),
    /// A fatal error: the process must exit without acknowledging any write that is not yet
    /// durable. The WAL does nothing after this.
    Fatal(WalError),
}

/// The state recovered from the WAL at startup.
#[derive(Debug, Default)]
pub struct Recovered {
    /// The recovered state of each shard.
    pub shards: Vec<RecoveredShard>,
    /// The newest control record of each slot.
    pub control: BTreeMap<u8, Bytes>,
    /// The highest timestamp of any value.
    pub hlc: Hlc,
    /// The highest log sequence number; 0 = the WAL is new.
    pub lsn: u64,
    /// Number of records read.
    pub records: u64,
    /// Bytes of a torn tail (an incomplete last group) that were discarded.
    pub torn_bytes: u64,
    /// The corruption that recovery found.
    pub damage: Corruption,
}

/// The state recovered for one shard.
#[derive(Debug)]
pub struct RecoveredShard {
    /// The shard's table, ready for use. Keys listed in `Corruption::keys` return `Unknown`.
    pub store: Store,
    /// The clock of each partition that has records in the WAL.
    pub clocks: BTreeMap<PartitionId, PartitionClock>,
    /// The idempotency records of the most recent requests, oldest first.
    pub stamps: Vec<(Token, Stamp)>,
    /// The earliest expiry time in any record of each stored token, in Unix milliseconds.
    /// It is 0 for the leftover context of a deleted key and for retry markers.
    pub expiring: Vec<(Token, u64)>,
    /// Refusal records (requests that this node must not coordinate), as keys of their bucket.
    pub refused: Vec<Key>,
    /// Whether the WAL still holds the id of every request that was ever written to it.
    pub is_complete: bool,
}

/// Corruption: bytes that were once on stable storage and now fail verification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Corruption {
    /// The corrupt regions, for the operator.
    pub regions: Vec<CorruptRegion>,
    /// Keys whose newest record is corrupt; they return `Unknown` until they are written again.
    pub keys: Vec<(PartitionId, Token)>,
    /// Partitions whose clock record is corrupt.
    pub partitions: Vec<PartitionId>,
    /// Slots whose newest control record is corrupt; an older record, or none, was recovered.
    pub slots: Vec<u8>,
    /// Unidentified records were lost, so any key of any partition may be stale.
    pub unnamed: bool,
}

/// A contiguous range of corrupt bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorruptRegion {
    /// The affected file.
    pub file: FileName,
    /// The byte offset in the file.
    pub offset: u64,
    /// The length in bytes.
    pub length: u64,
    /// A description of the corruption.
    pub reason: &'static str,
}

/// A fatal WAL error. The WAL changes nothing on disk in response to it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WalError {
    /// The data directory belongs to another node. Start with this node's own directory.
    #[error("{file} was written by another node; this is the wrong data directory")]
    OtherNode {
        /// The file that names another node.
        file: FileName,
    },
    /// A newer version wrote the file. Start that version.
    #[error(
        "{file} has format {found}, but this version reads format {known}; run a newer version"
    )]
    NewerFormat {
        /// The file with the newer format.
        file: FileName,
        /// The file's format version.
        found: u16,
        /// The format version that this build reads.
        known: u16,
    },
    /// An older version wrote the file in a format that is no longer read. Export with that
    /// version.
    #[error(
        "{file} has format {found}, but this version reads format {known}; export the data with \
         the version that wrote it, and import it into an empty directory"
    )]
    OlderFormat {
        /// The file with the older format.
        file: FileName,
        /// The file's format version.
        found: u16,
        /// The format version that this build reads.
        known: u16,
    },
    /// An I/O operation failed. It is not retried, because the file's contents are unknown until
    /// recovery reads them at the next start.
    #[error("{doing} {file}: {error}; not retried, restart to recover from what is on the disk")]
    Io {
        /// The operation that failed.
        doing: &'static str,
        /// The affected file.
        file: String,
        /// The system's error.
        error: DiskError,
    },
    /// There is no disk space for the first segment.
    #[error("no space for a log segment of {bytes} bytes; free some disk space and restart")]
    NoRoom {
        /// The requested segment size in bytes.
        bytes: u64,
    },
    /// All 16 million segment numbers were used. Export the data and import it elsewhere.
    #[error("the log has used all of its segment numbers")]
    Worn,
}

/// A request to read a record from disk; the result goes to [`Store::on_read`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadRequest {
    /// Matches the result to the request.
    pub id: ReadId,
    /// The file to read.
    pub file: FileName,
    /// The byte offset to read from.
    pub offset: u64,
    /// The number of bytes to read; fewer are returned only at the end of the file.
    pub length: u32,
}

/// Identifies a [`ReadRequest`] within one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadId(pub u64);

/// Counters and gauges of the WAL, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalStatus {
    /// Segments in use.
    pub segments: u64,
    /// Bytes of all segment files.
    pub file_bytes: u64,
    /// Bytes of records that are the newest of their keys.
    pub live_bytes: u64,
    /// Group commits since startup.
    pub groups: u64,
    /// Records written since the start.
    pub records: u64,
    /// Fsyncs of the active segment since startup.
    pub syncs: u64,
    /// Segments compacted since the start.
    pub compactions: u64,
    /// Bytes of groups written since the start, Commits included.
    pub appended_bytes: u64,
    /// Bytes written by compactions since the start.
    pub moved_bytes: u64,
    /// Whether a compaction is under way.
    pub is_compacting: bool,
    /// Sidecar index files written since startup.
    pub sidecars: u64,
    /// Sealed segments without a sidecar, which recovery would have to read in full.
    pub sidecars_due: u64,
    /// Bytes read to build sidecars and to scrub, since startup.
    pub surveyed_bytes: u64,
    /// Scrub rounds completed since startup.
    pub scrubs: u64,
    /// Corrupt regions that recovery has found, and the scrub since then.
    pub damaged_regions: u64,
    /// Whether new values are refused because the disk is full.
    pub full: bool,
}

impl WalBatch {
    /// The total size of the batch's records in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The number of puts in the batch.
    pub fn puts(&self) -> usize {
        self.puts.len()
    }
}

impl fmt::Display for CorruptRegion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} bytes at offset {}: ", self.file, self.length, self.offset)?;
        f.write_str(self.reason)
    }
}

impl Corruption {
    /// Whether no corruption was found.
    pub fn is_none(&self) -> bool {
        self.regions.is_empty() && !self.unnamed
    }

    /// A number that is the same at the next start unless more is lost. `None` if that cannot be
    /// told, because the list of segments is lost too.
    pub fn fingerprint(&self) -> Option<u64> {
        // Recovery finds the regions in an order that changes as segments are compacted.
        let mut regions = BTreeSet::new();
        for region in &self.regions {
            let FileName::Segment(number) = region.file else { return None };
            regions.insert([number.into(), region.offset, region.length]);
        }
        let mut fingerprint = Fingerprint::default();
        regions.iter().flatten().for_each(|part| fingerprint.add(&part.to_le_bytes()));
        (!self.regions.is_empty()).then(|| fingerprint.finish())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Another fingerprint would cost the node a rebuild and its vote (seed 787425321).
    #[test]
    fn the_fingerprint_of_a_loss_does_not_depend_on_the_order_of_its_regions() {
        let region =
            |it| CorruptRegion { file: FileName::Segment(it), offset: 8, length: 40, reason: "" };
        let of = |segments: [_; 3]| {
            Corruption { regions: segments.map(region).into(), ..Corruption::default() }
                .fingerprint()
        };
        assert_eq!(of([2, 7, 16]), of([2, 16, 7]));
        assert_ne!(of([2, 7, 16]), of([2, 7, 17]));
    }
}
