//! The on-disk formats: records, commits, segments and sidecars.
//!
//! The WAL lives in the folder `log` of the data directory:
//!
//! | name | contents |
//! | --- | --- |
//! | `NNNNNNNN.seg` | a log segment; numbers are never reused |
//! | `NNNNNNNN.idx` | the sidecar (index file) of a sealed segment |
//! | `NNNNNNNN.new` | a segment being prepared or written by compaction; removed at startup |
//! | `MANIFEST` | the list of live segments |
//! | `MANIFEST.new` | the next list; removed at startup |
//!
//! *Hot* segments are appended to, in the order of their numbers. *Cold* segments are written by
//! compaction, sorted by partition and token, and never modified.
//!
//! # Conventions
//!
//! All numbers are little-endian, offsets and lengths are in bytes, and checksums are CRC32C. A
//! *varint* is a minimal LEB128: seven bits per byte, lowest first, with the top bit set on all but
//! the last byte. A *dot* is an actor (u64) and a counter (varint). *LSN* is the log sequence
//! number.
//!
//! # Versions
//!
//! Segments and sidecars have format 2, and MANIFEST has the log format: 2 to 5 are read, and 5 is
//! written (`wal/format_gate.rs`).
//!
//! The magic, format number, node id and checksum are at the same offsets in every format, so any
//! version can identify a file that it cannot read. It then refuses to start and changes nothing. A
//! file written by another node is also refused, and so is a record with a valid checksum but an
//! unknown kind or flag.

pub(super) mod bit_repair;
pub(super) mod codec;
pub(super) mod commit;
pub(super) mod location;
pub(super) mod record;
pub(super) mod segment;
pub(super) mod segment_reader;
pub(super) mod sidecar;
pub(super) mod value;
pub(super) mod votes;
