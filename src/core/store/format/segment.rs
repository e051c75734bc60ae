//! Segment files, and the MANIFEST that lists the live ones.
//!
//! A segment is prepared under a temporary name: zero-filled, given a header, fsynced and renamed.
//! Records are written to it only after MANIFEST durably lists it, and it is removed only after
//! MANIFEST stops listing it. So after any crash the listed segments are complete files, and
//! unlisted files can be discarded. MANIFEST is replaced atomically by a rename.
//!
//! The next segment is zero-filled in small steps while the current one fills, so that log fsyncs
//! do not wait for it; at full speed if no write is waiting for an fsync. A cold segment is only
//! preallocated, because it is written once.
//!
//! # A segment
//!
//! | offset | length | meaning |
//! | --- | --- | --- |
//! | 0 | 8 | magic `PEERSEG1` |
//! | 8 | 2 | format, 2 |
//! | 10 | 2 | flags: 1 = cold |
//! | 12 | 4 | segment number |
//! | 16 | 8 | creation time, in milliseconds since the Unix epoch |
//! | 24 | 8 | lower bound on the LSNs of its key records |
//! | 32 | 16 | node id |
//! | 48 | 4 | random salt |
//! | 52 | 8 | zero |
//! | 60 | 4 | checksum of bytes 0 to 59 |
//! | 64 | | records, each a multiple of eight bytes long; then zeros |
//!
//! A segment's size depends on the store, and may be less if the disk is full. A larger commit
//! group gets a segment of its own size; a prepared segment that is too short for it is skipped
//! permanently. No segment exceeds 2 GiB. MANIFEST repeats the salt, so records can be verified
//! even if the header is corrupt.
//!
//! # MANIFEST
//!
//! The file holds two copies of the list, one after the other. If one fails its checksum, that is
//! logged, the other is used, and the file is rewritten.
//!
//! | offset | length | meaning |
//! | --- | --- | --- |
//! | 0 | 8 | magic `PEERMAN1` |
//! | 8 | 2 | format, 2 to 4 |
//! | 10 | 2 | 1; 0 in older files, which hold one copy |
//! | 12 | 4 | number of entries |
//! | 16 | 16 | node id |
//! | 32 | 48 each | entries |
//! | at the end | 4 | checksum of everything before |
//!
//! An entry:
//!
//! | offset | length | meaning |
//! | --- | --- | --- |
//! | 0 | 4 | segment number |
//! | 4 | 4 | salt of the segment |
//! | 8 | 8 | 1 = cold, 0 = hot |
//! | 16 | 8 | length of the file |
//! | 24 | 8 | hot: LSN of its first record, or 0 if it is not yet in use. Cold: 0 |
//! | 32 | 8 | the count after its last record, or 0 if it is not yet sealed |
//! | 40 | 8 | lower bound on the LSNs of its key records |
//!
//! A listed segment that is missing stays listed, as proof of the loss. If it was the end of the
//! log, LSNs continue in a new segment, above the highest that a cold segment kept. MANIFEST
//! records where that segment begins before anything is written to it.
//!
//! If MANIFEST is missing, or neither copy verifies in four reads, recovery reads every segment
//! file and trusts its header. Without MANIFEST, a gap left by compaction looks like a lost or
//! truncated file. So unless files and records are numbered from 1 without a gap, the node assumes
//! that data is lost. The new MANIFEST records that by listing a nonexistent segment 0.

use bytes::BufMut;

use super::codec::{array_at, to_usize};
use super::location::SEGMENT_BYTES_MAX;
use super::record::{LSN_MAX, Seed};
use crate::causality::NodeId;
use crate::store::disk::FileName;
use crate::store::messages::WalError;

/// The size of the segment header, which precedes the first record.
pub(in crate::store) const SEGMENT_HEADER_BYTES: usize = 64;
/// The format of segments and sidecars, and the oldest one of MANIFEST that is read.
pub(in crate::store) const FORMAT: u16 = 2;
/// The log format, in which MANIFEST is written.
pub(in crate::store) const FORMAT_MAX: u16 = 5;

const SEGMENT_MAGIC: [u8; 8] = *b"PEERSEG1";
const MANIFEST_MAGIC: [u8; 8] = *b"PEERMAN1";
const MANIFEST_HEAD_BYTES: usize = 32;
const MANIFEST_ENTRY_BYTES: usize = 48;
/// Flag of segments that a compaction wrote.
const COLD: u16 = 1;
/// Flag of a MANIFEST that holds two copies of the list.
const TWO_COPIES: u16 = 1;

/// A segment as MANIFEST lists it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) struct Segment {
    /// The segment number, which is never reused.
    pub(in crate::store) number: u32,
    /// Makes the segment's checksums differ from those of every other segment.
    pub(in crate::store) salt: u32,
    /// Whether a compaction wrote the segment. Its records then keep their original LSNs and are
    /// counted by their position in the file.
    pub(in crate::store) cold: bool,
    /// Length of the file.
    pub(in crate::store) bytes: u64,
    /// The LSN of the first record; 0 = not yet in use when MANIFEST was written.
    pub(in crate::store) first: u64,
    /// The count after the last record; 0 = not yet sealed when MANIFEST was written.
    pub(in crate::store) next: u64,
    /// No record in it has a lower log sequence number.
    pub(in crate::store) least_lsn: u64,
}

impl Segment {
    /// A segment of which only the number is known.
    pub(in crate::store) fn unknown(number: u32) -> Self {
        Self { number, salt: 0, cold: false, bytes: 0, first: 0, next: 0, least_lsn: 0 }
    }

    /// The LSN of the first record, if the segment was in use when MANIFEST was written.
    pub(in crate::store) fn in_use(&self) -> Option<u64> {
        (self.first != 0).then_some(self.first)
    }

    /// A lower bound on the LSNs of the segment's writes and tombstones.
    pub(in crate::store) fn lowest(&self) -> u64 {
        if self.cold { self.least_lsn } else { self.least_lsn.max(self.first) }
    }

    /// The checksum seed.
    pub(in crate::store) fn seed(&self) -> Seed {
        Seed::new(self.salt, self.number)
    }

    /// The header of its file.
    pub(in crate::store) fn encode_header(&self, node: NodeId, unix_ms: u64) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(SEGMENT_HEADER_BYTES);
        bytes.put_slice(&SEGMENT_MAGIC);
        bytes.put_u16_le(FORMAT);
        bytes.put_u16_le(if self.cold { COLD } else { 0 });
        bytes.put_u32_le(self.number);
        bytes.put_u64_le(unix_ms);
        bytes.put_u64_le(self.least_lsn);
        bytes.put_slice(&node.0);
        bytes.put_u32_le(self.salt);
        bytes.put_bytes(0, 8);
        bytes.put_u32_le(crc32c::crc32c(&bytes));
        bytes
    }

    /// Parses the header of a segment file of `length` bytes; `None` if the header is corrupt.
    ///
    /// # Errors
    ///
    /// The header is intact but belongs to another node or has another format version.
    pub(in crate::store) fn decode_header(
        bytes: &[u8],
        number: u32,
        length: u64,
        node: NodeId,
    ) -> Result<Option<Self>, WalError> {
        let Some(head) = bytes.first_chunk::<SEGMENT_HEADER_BYTES>() else { return Ok(None) };
        let Some((body, crc)) = head.split_last_chunk::<4>() else { return Ok(None) };
        if !body.starts_with(&SEGMENT_MAGIC) || crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
            return Ok(None);
        }
        let file = FileName::Segment(number);
        check_origin(file, body, node)?;
        let segment = (|| {
            let flags = u16::from_le_bytes(array_at(body, 10)?);
            let stated = u32::from_le_bytes(array_at(body, 12)?);
            let least_lsn = u64::from_le_bytes(array_at(body, 24)?);
            let salt = u32::from_le_bytes(array_at(body, 48)?);
            let cold = flags & COLD != 0;
            let segment = Self { number, salt, cold, bytes: length, first: 0, next: 0, least_lsn };
            // A file under another segment's name counts as corrupt.
            (stated == number).then_some(segment)
        })();
        Ok(segment)
    }
}

/// Encodes MANIFEST. The list is stored twice, because nothing else records which segments make up
/// the WAL.
pub(in crate::store) fn encode_manifest(node: NodeId, segments: &[&Segment]) -> Vec<u8> {
    let mut bytes = Vec::new();
    bytes.put_slice(&MANIFEST_MAGIC);
    bytes.put_u16_le(FORMAT_MAX);
    bytes.put_u16_le(TWO_COPIES);
    let count = u32::try_from(segments.len()).expect("segment numbers are 24 bits long");
    bytes.put_u32_le(count);
    bytes.put_slice(&node.0);
    for segment in segments {
        bytes.put_u32_le(segment.number);
        bytes.put_u32_le(segment.salt);
        bytes.put_u64_le(u64::from(segment.cold));
        bytes.put_u64_le(segment.bytes);
        bytes.put_u64_le(segment.first);
        bytes.put_u64_le(segment.next);
        bytes.put_u64_le(segment.least_lsn);
    }
    bytes.put_u32_le(crc32c::crc32c(&bytes));
    bytes.repeat(2)
}

/// Whether a MANIFEST that [can be decoded](decode_manifest) has all copies of its list.
pub(in crate::store) fn has_all_copies(bytes: &[u8]) -> bool {
    let (first, second) = bytes.split_at(bytes.len() / 2);
    let flags = checked(bytes).and_then(|list| array_at(list, 10)).map(u16::from_le_bytes);
    first == second || flags.is_some_and(|flags| flags & TWO_COPIES == 0)
}

/// The format of a MANIFEST that [can be decoded](decode_manifest).
pub(in crate::store) fn manifest_format(bytes: &[u8]) -> u16 {
    whole_list(bytes).and_then(|list| array_at(list, 8)).map_or(FORMAT, u16::from_le_bytes)
}

/// The first copy of the list in a MANIFEST whose checksum holds.
fn whole_list(bytes: &[u8]) -> Option<&[u8]> {
    let (first, second) = bytes.split_at(bytes.len() / 2);
    [bytes, first, second].into_iter().find_map(checked)
}

/// Returns the list without its checksum, if the checksum is valid.
fn checked(list: &[u8]) -> Option<&[u8]> {
    let (body, crc) = list.split_last_chunk::<4>()?;
    let holds = crc32c::crc32c(body) == u32::from_le_bytes(*crc);
    (holds && body.starts_with(&MANIFEST_MAGIC)).then_some(body)
}

/// Decodes the segments that a MANIFEST lists; `None` if no copy of the list is intact.
///
/// # Errors
///
/// The list is intact but belongs to another node or has another format version.
pub(in crate::store) fn decode_manifest(
    bytes: &[u8],
    node: NodeId,
) -> Result<Option<Vec<Segment>>, WalError> {
    let Some(body) = whole_list(bytes) else { return Ok(None) };
    check_origin(FileName::Manifest, body, node)?;
    let Some((head, entries)) = body.split_at_checked(MANIFEST_HEAD_BYTES) else { return Ok(None) };
    let (entries, rest) = entries.as_chunks::<MANIFEST_ENTRY_BYTES>();
    let count = array_at(head, 12).map(u32::from_le_bytes);
    if !rest.is_empty() || count.map(|count| to_usize(u64::from(count))) != Some(entries.len()) {
        return Ok(None);
    }
    Ok(entries.iter().map(decode_entry).collect())
}

fn decode_entry(bytes: &[u8; MANIFEST_ENTRY_BYTES]) -> Option<Segment> {
    let u64_at = |at| array_at(bytes, at).map(u64::from_le_bytes);
    let lsn_at = |at| u64_at(at).filter(|&lsn| lsn <= LSN_MAX);
    Some(Segment {
        number: u32::from_le_bytes(array_at(bytes, 0)?),
        salt: u32::from_le_bytes(array_at(bytes, 4)?),
        cold: u64_at(8)? != 0,
        bytes: u64_at(16).filter(|&length| length <= SEGMENT_BYTES_MAX)?,
        first: lsn_at(24)?,
        next: lsn_at(32)?,
        least_lsn: u64_at(40)?,
    })
}

/// Checks the format version and node id, which have fixed offsets in every version of both files.
fn check_origin(file: FileName, head: &[u8], node: NodeId) -> Result<(), WalError> {
    let found = array_at(head, 8).map_or(0, u16::from_le_bytes);
    if found > FORMAT_MAX {
        return Err(WalError::NewerFormat { file, found, known: FORMAT_MAX });
    }
    if found < FORMAT {
        return Err(WalError::OlderFormat { file, found, known: FORMAT });
    }
    let at = if file == FileName::Manifest { 16 } else { 32 };
    if array_at(head, at) != Some(node.0) {
        return Err(WalError::OtherNode { file });
    }
    Ok(())
}
