//! Crash recovery: reads the WAL from disk and cleans up after an interrupted write.
//!
//! It runs one operation at a time: list the files, read MANIFEST, read each segment, zero any torn
//! tail, and remove stray files. Nothing is written until everything has been read and interpreted,
//! and corrupt bytes are never overwritten. A segment with missing records is re-read until two
//! reads agree, in case of a transient read error. A segment that cannot be read whole is read in
//! chunks, and an unreadable chunk counts as a gap.
//!
//! Sealed segments are loaded from their sidecars where those verify. In every other segment each
//! record is verified; after bad bytes, reading resumes at the next multiple of eight that
//! verifies. "Flag 1" below is the flag by which a record proves that all earlier groups were
//! durable.
//!
//! The last group (with `interval` or `os`, possibly several) is not proven durable, so it is
//! rewritten and fsynced. The directory is then fsynced before any stray file is removed, because a
//! crashed process may have left renames in the page cache only.
//!
//! **Torn tail.** A gap, or a group without its Commit, is a torn tail if no later group has a
//! record with flag 1. That group and everything after it are discarded, and zeroed before anything
//! is appended. If the fsync of those zeros fails, the old bytes may return, so a record that
//! follows a Commit is accepted only if it is the first of its group.
//!
//! Before it discards a tail, recovery tests whether one flipped bit explains the first bad record.
//! If the group is then complete, the bit is repaired and logged. A record over 4 KiB with a blank
//! sector is not repaired, because a torn one could pass by chance. The same test applies to a gap
//! that reaches from the last synced group into the next, which would otherwise make a torn group
//! count as corrupt.
//!
//! Worse damage in the very last group looks like a torn tail, so nothing on disk may depend on it.
//! Compaction's output enters MANIFEST, and its inputs are deleted, only when a later synced record
//! proves every record that it depends on. That record must be 4 KiB further on (or an eighth of a
//! segment, if less) or in another segment, so that one bad sector cannot take both. In an idle log
//! a Noop of zeros fills the gap.
//!
//! **Corruption.** Any other bad bytes are logged with file, offset and length. They are never
//! overwritten, and their segment is never compacted.
//!
//! * If a Commit lists the lost record, its key reads as unknown until a record with a higher LSN
//!   exists. The clock keeps the lost record's dots, because other keys' stored contexts omit what
//!   the clock covers.
//! * A lost Commit alone loses no data.
//! * If nothing lists what was lost, that is logged, and every partition is rebuilt from other
//!   nodes.

pub(super) mod replay;
mod sorter;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use bytes::{Bytes, BytesMut};

use super::disk::{DiskDone, DiskError, DiskOp, FileName, may_read_again};
use super::format::bit_repair;
use super::format::codec::{to_u64, to_usize};
use super::format::record::{HEADER_BYTES, verify};
use super::format::segment::{
    FORMAT, FORMAT_MAX, SEGMENT_HEADER_BYTES, Segment, decode_manifest, has_all_copies,
    manifest_format,
};
use super::format::segment_reader;
use super::format::segment_reader::{Contents, Expected, Found};
use super::format::sidecar::Summary;
use super::messages::{CorruptRegion, WalConfig, WalError};
use crate::marks::sometimes;
use crate::ordering::OrderBy;
use crate::planted::{Bug, planted};
use replay::Replay;

/// The chunk size for a segment that cannot be read whole.
const PIECE_BYTES: u64 = 64 * 1024;
/// Bytes of zeros in one part of a write.
const ZEROS: &[u8] = &[0; 64 * 1024];

/// A placeholder segment number, used by no file, for any segments that a lost MANIFEST listed but
/// recovery did not find.
const UNLISTED: u32 = 0;

/// A recovery under way.
#[derive(Debug)]
pub(super) struct Recovery {
    config: WalConfig,
    step: Step,
    files: BTreeMap<FileName, u64>,
    /// Whether MANIFEST was present and intact. Without it, segment headers are trusted instead.
    manifest: bool,
    /// The format of MANIFEST.
    pub(super) format: u16,
    /// Segments to be read, in the order of their numbers.
    waiting: VecDeque<Segment>,
    /// The newest non-empty hot segment read so far, and the empty ones after it. Only later
    /// segments show which of them is the WAL's last.
    held: Vec<Scanned>,
    /// The LSN after the last record of the hot segments.
    next_lsn: Option<u64>,
    segments: Vec<RecoveredSegment>,
    replay: Replay,
    /// Data that may not be on stable storage, to be rewritten. After a failed fsync the kernel
    /// marks the pages clean although the disk never got them. They read back intact, and another
    /// fsync alone would store nothing.
    tails: VecDeque<(FileName, u64, Bytes)>,
    /// The byte ranges of torn tails.
    torn: VecDeque<(FileName, Range<u64>)>,
    torn_bytes: u64,
    /// The bytes in which a flipped bit was repaired.
    pub(super) repaired: Vec<(FileName, u64)>,
    /// Files to fsync: a killed process may have left its last group only in the page cache.
    unsynced: BTreeSet<FileName>,
    strays: VecDeque<FileName>,
}

/// The next recovery step.
#[derive(Debug)]
enum Step {
    List,
    /// Read MANIFEST; holds the number of failed attempts.
    Manifest(u8),
    Sidecar(Segment),
    Segment(Reading),
    Rewrite,
    Zero,
    Sync,
    SyncNames,
    Remove,
    SyncDir,
    /// Read the first of these segments for a later pass of the replay; holds the number
    /// of failed attempts.
    Revisit(VecDeque<RecoveredSegment>, u8),
    Done,
}

/// A segment being read.
#[derive(Debug)]
struct Reading {
    segment: Segment,
    length: u64,
    /// The best earlier read, when the segment is being re-read.
    before: Option<Scanned>,
    /// The number of reads with missing records.
    failed: u8,
    /// The chunks read so far, if the segment cannot be read whole.
    pieces: Option<BytesMut>,
}

/// A segment that was read but not yet interpreted.
#[derive(Debug)]
struct Scanned {
    segment: Segment,
    bytes: Bytes,
    found: Vec<Found>,
    damaged: bool,
}

/// A recovered segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecoveredSegment {
    pub(super) segment: Segment,
    /// The end offset of the last record.
    pub(super) end: u64,
    /// Whether the segment has corruption.
    pub(super) damaged: bool,
    /// Whether it can be appended to.
    pub(super) appendable: bool,
    /// An unknown number of records is missing from the end.
    pub(super) open_ended: bool,
    /// The size of the segment's sidecar, if it has a valid one.
    pub(super) sidecar: Option<u64>,
}

/// The result of recovery.
#[derive(Debug)]
pub(super) struct Outcome {
    /// Segments, in the order of their numbers.
    pub(super) segments: Vec<RecoveredSegment>,
    /// The state replayed from their records.
    pub(super) replay: Replay,
    /// The LSN of the next record.
    pub(super) next_lsn: u64,
    /// Whether LSNs are missing before `next_lsn`, so that no existing segment can be appended to.
    pub(super) has_lost_tail: bool,
    /// The highest number that a file had.
    pub(super) last_number: u32,
    /// Bytes of torn tails that were discarded.
    pub(super) torn_bytes: u64,
}

impl Recovery {
    pub(super) fn new(config: WalConfig) -> Self {
        let replay = Replay::new(&config);
        Self {
            config,
            step: Step::List,
            files: BTreeMap::new(),
            manifest: false,
            format: FORMAT,
            waiting: VecDeque::new(),
            held: Vec::new(),
            next_lsn: None,
            segments: Vec::new(),
            replay,
            tails: VecDeque::new(),
            torn: VecDeque::new(),
            torn_bytes: 0,
            repaired: Vec::new(),
            unsynced: BTreeSet::new(),
            strays: VecDeque::new(),
        }
    }

    /// The operation to do now; `None` = recovery is done.
    pub(super) fn operation(&self) -> Option<DiskOp> {
        Some(match &self.step {
            Step::List => DiskOp::List,
            Step::Manifest(_) => self.read_whole(FileName::Manifest),
            Step::Sidecar(segment) => self.read_whole(FileName::Sidecar(segment.number)),
            Step::Revisit(segments, _) => self.read_whole(segments[0].summarized_by()),
            Step::Segment(reading) => reading.operation(),
            Step::Rewrite => {
                let (file, offset, bytes) = self.tails.front().expect("there is a tail");
                DiskOp::Write { file: *file, offset: *offset, parts: vec![bytes.clone()] }
            }
            Step::Zero => {
                let (file, torn) = self.torn.front().expect("there is a torn segment");
                let parts = zeros(torn.end - torn.start);
                DiskOp::Write { file: *file, offset: torn.start, parts }
            }
            Step::Sync => {
                DiskOp::Sync { file: *self.unsynced.first().expect("there is a file to sync") }
            }
            Step::Remove => {
                DiskOp::Remove { file: *self.strays.front().expect("there is a stray file") }
            }
            Step::SyncNames | Step::SyncDir => DiskOp::SyncDir,
            Step::Done => return None,
        })
    }

    fn read_whole(&self, file: FileName) -> DiskOp {
        let length = self.files.get(&file).copied().unwrap_or(0);
        DiskOp::Read { file, offset: 0, length: u32::try_from(length).unwrap_or(u32::MAX) }
    }

    /// Handles the completion of the current operation.
    pub(super) fn on_done(&mut self, result: Result<DiskDone, DiskError>) -> Result<(), WalError> {
        let step = std::mem::replace(&mut self.step, Step::Done);
        match (step, result) {
            (Step::Segment(reading), result) => self.on_segment(reading, result)?,
            (Step::Sidecar(segment), result) => self.on_sidecar(segment, result),
            (Step::Revisit(segments, failed), result) => {
                self.on_revisited(segments, failed, result)?;
            }
            (Step::List, Ok(DiskDone::Files(files))) => {
                self.files = files.into_iter().collect();
                if self.files.contains_key(&FileName::Manifest) {
                    self.step = Step::Manifest(0);
                } else {
                    self.without_manifest();
                }
            }
            (Step::Manifest(failed), Ok(DiskDone::Bytes(read))) => {
                self.on_manifest(&read, failed)?;
            }
            (Step::Rewrite, Ok(_)) => {
                sometimes!("recovery rewrote the last group");
                self.tails.pop_front();
                self.plan_repairs();
            }
            (Step::Zero, Ok(_)) => {
                self.torn.pop_front();
                self.plan_repairs();
            }
            (Step::Sync, Ok(_)) => {
                self.unsynced.pop_first();
                self.plan_repairs();
            }
            (Step::Remove, Ok(_) | Err(DiskError::NotFound)) => {
                sometimes!("a stray file was removed");
                self.strays.pop_front();
                self.step = if self.strays.is_empty() { Step::SyncDir } else { Step::Remove };
            }
            (Step::SyncNames, Ok(_)) if !self.strays.is_empty() => self.step = Step::Remove,
            (Step::SyncNames | Step::SyncDir, Ok(_)) => self.end_pass(),
            (Step::Done, Ok(_)) => {}
            (step, Err(error)) => {
                let (doing, file) = self.describe(&step);
                return Err(WalError::Io { doing, file, error });
            }
            (step, Ok(_)) => unreachable!("the disk answers what it was asked in {step:?}"),
        }
        Ok(())
    }

    /// The result, once no operation remains.
    pub(super) fn into_outcome(self) -> Outcome {
        let numbers = self.files.keys().filter_map(|file| match file {
            FileName::Segment(number) | FileName::Prepared(number) | FileName::Sidecar(number) => {
                Some(*number)
            }
            FileName::Manifest | FileName::ManifestNew => None,
        });
        let listed = self.segments.iter().map(|recalled| recalled.segment.number);
        let last_number = numbers.chain(listed).max().unwrap_or(0);
        let mut segments = self.segments;
        segments.order_by_key(|recalled| recalled.segment.number);
        let follows = self.next_lsn.unwrap_or(1);
        let next_lsn = follows.max(self.replay.last_lsn + 1);
        let has_lost_tail = next_lsn > follows;
        if has_lost_tail {
            sometimes!("a lost WAL tail had been partly compacted");
            for recalled in &mut segments {
                recalled.seal_before(follows);
            }
        }
        Outcome {
            segments,
            replay: self.replay,
            next_lsn,
            has_lost_tail,
            last_number,
            torn_bytes: self.torn_bytes,
        }
    }

    fn describe(&self, step: &Step) -> (&'static str, String) {
        let torn = || self.torn.front().map_or(String::new(), |torn| torn.0.to_string());
        match step {
            Step::List => ("listing", "the data directory".to_owned()),
            Step::Manifest(_) => ("reading", FileName::Manifest.to_string()),
            Step::Sidecar(segment) => ("reading", FileName::Sidecar(segment.number).to_string()),
            Step::Revisit(segments, _) => ("reading", segments[0].summarized_by().to_string()),
            Step::Segment(reading) => ("reading", reading.file().to_string()),
            Step::Rewrite => ("writing", "the last group of the log".to_owned()),
            Step::Zero => ("writing", torn()),
            Step::Sync => ("syncing", "a log segment".to_owned()),
            Step::Remove => {
                ("removing", self.strays.front().map_or(String::new(), ToString::to_string))
            }
            Step::SyncNames | Step::SyncDir | Step::Done => {
                ("syncing", "the data directory".to_owned())
            }
        }
    }

    fn on_manifest(&mut self, bytes: &Bytes, failed: u8) -> Result<(), WalError> {
        let listed = decode_manifest(bytes, self.config.node)?;
        let is_whole = listed.is_some() && has_all_copies(bytes);
        if !is_whole && may_read_again(failed + 1) {
            self.step = Step::Manifest(failed + 1);
        } else if let Some(segments) = listed {
            if !is_whole {
                self.report_manifest(
                    "one copy of the segment list is corrupt; the other copy was used",
                );
            }
            let records = segments.iter().map(|it| {
                let first = if it.cold { 0 } else { it.first };
                it.next.saturating_sub(first).min(it.bytes / to_u64(HEADER_BYTES))
            });
            self.replay.expect_records(records.fold(0, u64::saturating_add));
            self.format = manifest_format(bytes);
            (self.manifest, self.waiting) = (true, segments.into());
            self.next_segment();
        } else {
            self.without_manifest();
        }
        Ok(())
    }

    /// Without MANIFEST, reads every segment file and relies on its header instead.
    fn without_manifest(&mut self) {
        for (file, &bytes) in &self.files {
            if let FileName::Segment(number) = *file {
                let nothing = Segment { bytes, ..Segment::unknown(number) };
                self.waiting.push_back(nothing);
            }
        }
        self.next_segment();
    }

    fn next_segment(&mut self) {
        let Some(segment) = self.waiting.pop_front() else {
            self.on_all_read();
            return;
        };
        let Some(&length) = self.files.get(&FileName::Segment(segment.number)) else {
            self.on_missing(segment);
            return self.next_segment();
        };
        let is_full = segment.next != 0 && length == segment.bytes;
        let has_sidecar = self.files.contains_key(&FileName::Sidecar(segment.number));
        let may_trust = is_full || segment.next == 0 && planted(Bug::CheckpointNewerThanLog);
        self.step = if self.manifest && has_sidecar && may_trust {
            Step::Sidecar(segment)
        } else {
            Step::Segment(Reading { segment, length, before: None, failed: 0, pieces: None })
        };
    }

    /// Handles a missing segment. It stays in MANIFEST, so that the next startup also knows that
    /// this node's replicas may be incomplete.
    fn on_missing(&mut self, mut segment: Segment) {
        let reason = match segment.number {
            UNLISTED => "data may have been lost unnoticed together with MANIFEST",
            _ => "the file is missing",
        };
        self.replay.report(&segment, 0..segment.bytes, reason);
        self.replay.damage.unnamed = true;
        if !segment.cold && segment.first == 0 {
            // It may have been used since MANIFEST was written.
            segment.first = segment.least_lsn.max(1);
        }
        self.segments.push(RecoveredSegment {
            segment,
            end: to_u64(SEGMENT_HEADER_BYTES),
            damaged: true,
            appendable: false,
            open_ended: true,
            sidecar: None,
        });
    }

    /// Uses the sidecar if it is valid, and otherwise reads the segment.
    fn on_sidecar(&mut self, segment: Segment, result: Result<DiskDone, DiskError>) {
        let summary = self.decode_sidecar(&segment, result);
        let is_full = segment.next != 0;
        let Some((summary, end)) = summary else {
            sometimes!("a sidecar was rejected");
            return self.read_segment(segment);
        };
        self.replay.absorb(&segment, summary, is_full);
        if !is_full {
            return self.read_segment(segment);
        }
        sometimes!("recovery used a sidecar");
        if !segment.cold {
            self.release_held(segment.in_use());
            self.next_lsn = Some(segment.next);
        }
        self.segments.push(RecoveredSegment {
            segment,
            end,
            damaged: false,
            appendable: false,
            open_ended: false,
            sidecar: self.files.get(&FileName::Sidecar(segment.number)).copied(),
        });
        self.next_segment();
    }

    fn decode_sidecar(
        &self,
        segment: &Segment,
        result: Result<DiskDone, DiskError>,
    ) -> Option<(Summary, u64)> {
        let Ok(DiskDone::Bytes(bytes)) = result else { return None };
        Summary::decode(&bytes, self.config.node, segment)
    }

    /// Ends a pass of the replay, and begins the next one if there is one.
    fn end_pass(&mut self) {
        let mut segments: VecDeque<_> = self.segments.iter().copied().collect();
        segments.retain(|it| self.replay.revisited.contains(&it.segment.number));
        while self.replay.end_pass() {
            if !segments.is_empty() {
                self.step = Step::Revisit(segments, 0);
                return;
            }
        }
    }

    /// A file that has gone bad since the first pass fails this start, and the next deals with it.
    fn on_revisited(
        &mut self,
        mut segments: VecDeque<RecoveredSegment>,
        failed: u8,
        result: Result<DiskDone, DiskError>,
    ) -> Result<(), WalError> {
        let summary = match result {
            Ok(DiskDone::Bytes(bytes)) if segments[0].sidecar.is_none() => {
                segments[0].summarize(&bytes)
            }
            result => self.decode_sidecar(&segments[0].segment, result).map(|(summary, _)| summary),
        };
        let Some(summary) = summary else {
            self.step = Step::Revisit(segments, failed + 1);
            if may_read_again(failed + 1) {
                return Ok(());
            }
            let (doing, file) = self.describe(&self.step);
            let error = DiskError::Failed("it was intact a moment ago; start again".to_owned());
            return Err(WalError::Io { doing, file, error });
        };
        self.replay.revisit(summary);
        segments.pop_front();
        if segments.is_empty() {
            self.end_pass();
        } else {
            self.step = Step::Revisit(segments, 0);
        }
        Ok(())
    }

    fn read_segment(&mut self, segment: Segment) {
        let length = self.files.get(&FileName::Segment(segment.number)).copied().unwrap_or(0);
        self.step =
            Step::Segment(Reading { segment, length, before: None, failed: 0, pieces: None });
    }

    fn on_segment(
        &mut self,
        mut reading: Reading,
        result: Result<DiskDone, DiskError>,
    ) -> Result<(), WalError> {
        let whole = match (result, reading.pieces.take()) {
            (Ok(DiskDone::Bytes(bytes)), None) => Some(bytes),
            (_, None) => {
                reading.pieces = Some(BytesMut::new());
                None
            }
            (result, Some(mut pieces)) => {
                let end = pieces.len() + to_usize(reading.piece_bytes(to_u64(pieces.len())));
                if let Ok(DiskDone::Bytes(bytes)) = result {
                    pieces.extend_from_slice(&bytes);
                }
                // Treat unreadable bytes as a gap: zeros never pass verification.
                pieces.resize(end, 0);
                if to_u64(end) < reading.length {
                    reading.pieces = Some(pieces);
                    None
                } else {
                    Some(pieces.freeze())
                }
            }
        };
        let Some(bytes) = whole else {
            self.step = Step::Segment(reading);
            return Ok(());
        };
        self.on_bytes(reading, bytes)
    }

    fn on_bytes(&mut self, reading: Reading, bytes: Bytes) -> Result<(), WalError> {
        let Reading { mut segment, length, before, failed, .. } = reading;
        let header = Segment::decode_header(&bytes, segment.number, length, self.config.node)?;
        if !self.manifest {
            segment = header.unwrap_or(segment);
        }
        let whole = header.is_some_and(|header| header.salt == segment.salt);
        let found = segment_reader::find(&bytes, segment.seed());
        let suspicious = !whole || segment_reader::is_suspicious(&bytes, &found);
        if suspicious && segment_reader::has_newer_record(&bytes, segment.seed(), &found) {
            let file = FileName::Segment(segment.number);
            return Err(WalError::NewerFormat { file, found: FORMAT_MAX + 1, known: FORMAT_MAX });
        }
        let scanned = Scanned { segment, bytes, found, damaged: !whole };
        let failed = failed + u8::from(suspicious);
        let is_alike = before.as_ref().is_some_and(|before| before.bytes == scanned.bytes);
        // Keep the read with more valid records, since a checksum does not pass by accident.
        let better = match before {
            Some(before) if before.found.len() > scanned.found.len() => before,
            Some(_) | None => scanned,
        };
        if suspicious && !is_alike && may_read_again(failed) {
            sometimes!("a suspicious segment was read again");
            let before = Some(better);
            self.step = Step::Segment(Reading { segment, length, before, failed, pieces: None });
        } else {
            self.on_scanned(better);
        }
        Ok(())
    }

    fn on_scanned(&mut self, mut scanned: Scanned) {
        let segment = scanned.segment;
        if scanned.damaged {
            let header = 0..to_u64(SEGMENT_HEADER_BYTES);
            self.replay.report(&segment, header, "the header fails verification");
            // Without the salt, no record in the file can be verified.
            self.replay.damage.unnamed |= !self.manifest;
        }
        let length = to_u64(scanned.bytes.len());
        if length < segment.bytes {
            self.replay.report(&segment, length..segment.bytes, "the file is truncated");
            self.replay.damage.unnamed |= segment.next == 0;
            scanned.damaged = true;
        }
        if segment.cold {
            let expected = Expected {
                first: Some(0),
                next: self.manifest.then_some(segment.next),
                newest: false,
            };
            self.interpret(scanned, expected);
        } else {
            if !scanned.found.is_empty() {
                self.release_held(scanned.first());
            }
            self.held.push(scanned);
        }
        self.next_segment();
    }

    /// Interprets the held segments, now that a later hot segment starting at LSN `next` was found.
    fn release_held(&mut self, next: Option<u64>) {
        let mut held = std::mem::take(&mut self.held).into_iter().peekable();
        while let Some(scanned) = held.next() {
            let sealed = (scanned.segment.next != 0).then_some(scanned.segment.next);
            let follows = if held.peek().is_none() && self.manifest { next } else { None };
            let expected = Expected {
                first: self.first_of(&scanned),
                next: sealed.or(follows),
                newest: false,
            };
            self.interpret(scanned, expected);
        }
    }

    /// The LSN of the first record that a segment must hold.
    fn first_of(&self, scanned: &Scanned) -> Option<u64> {
        let follows = if self.manifest { Some(self.next_lsn.unwrap_or(1)) } else { None };
        let found = scanned.found.first().map(|first| first.header.group());
        scanned.segment.in_use().or(follows).or(found)
    }

    fn on_all_read(&mut self) {
        let newest = self
            .held
            .iter()
            .rposition(|held| !held.found.is_empty() || held.segment.in_use().is_some());
        let mut empty = std::mem::take(&mut self.held);
        if let Some(newest) = newest {
            self.held = empty.drain(..newest).collect();
            let scanned = empty.remove(0);
            self.release_held(scanned.first());
            let first = self.first_of(&scanned);
            self.interpret(scanned, Expected { first, next: None, newest: true });
        }
        for scanned in empty {
            self.interpret(scanned, Expected { first: None, next: None, newest: true });
        }
        if !self.manifest {
            self.on_manifest_lost();
        }
        self.find_strays();
        self.plan_repairs();
    }

    /// Handles a missing or corrupt MANIFEST: either the WAL is new, or this is corruption.
    fn on_manifest_lost(&mut self) {
        let blank = self.replay.records == 0 && self.replay.damage.is_none();
        if blank && !self.files.contains_key(&FileName::Manifest) {
            return self.segments.clear();
        }
        self.report_manifest("is missing or corrupt; all segments found were read instead");
        if self.replay.damage.unnamed || !self.is_gapless() {
            let least_lsn = u64::MAX;
            self.on_missing(Segment { cold: true, least_lsn, ..Segment::unknown(UNLISTED) });
        }
    }

    fn report_manifest(&mut self, reason: &'static str) {
        let file = FileName::Manifest;
        let length = self.files.get(&file).copied().unwrap_or(0);
        self.replay.damage.regions.push(CorruptRegion { file, offset: 0, length, reason });
    }

    /// Whether files and records are numbered from 1 without a gap. Only MANIFEST can tell a gap
    /// left by compaction from a lost or truncated file.
    fn is_gapless(&self) -> bool {
        let mut follows = 1;
        (1..).zip(&self.segments).all(|(number, RecoveredSegment { segment, .. })| {
            let first = std::mem::replace(&mut follows, segment.next);
            !segment.cold && (segment.number, segment.first) == (number, first)
        })
    }

    /// Works out what a segment holds. If a flipped bit is all that makes its tail look torn, or
    /// a torn one look corrupt, the bytes come back repaired and are written again.
    fn resolve(&mut self, scanned: Scanned, expected: Expected) -> (Bytes, Contents) {
        let Scanned { segment, bytes, found, .. } = scanned;
        let tail = if expected.newest { found.clone() } else { Vec::new() };
        let contents = segment_reader::resolve(&segment, &bytes, found, expected);
        let hiding = segment_reader::hides_torn_start(&contents).filter(|_| expected.newest);
        let bad = hiding.or(segment_reader::first_torn(&tail, &contents));
        let bad = bad.filter(|_| !planted(Bug::RotTakenForTornTail));
        let Some((repaired, offset)) =
            bad.and_then(|offset| bit_repair::repair(&bytes, segment.seed(), offset))
        else {
            return (bytes, contents);
        };
        let found = segment_reader::find(&repaired, segment.seed());
        let whole = segment_reader::resolve(&segment, &repaired, found, expected);
        if whole.end <= offset {
            return (bytes, contents);
        }
        sometimes!("a flipped bit in the last commit group was repaired");
        let file = FileName::Segment(segment.number);
        self.repaired.push((file, offset));
        self.tails.push_back((file, offset, repaired.slice(to_usize(offset)..=to_usize(offset))));
        (repaired, whole)
    }

    fn interpret(&mut self, scanned: Scanned, expected: Expected) {
        let (mut segment, damaged) = (scanned.segment, scanned.damaged);
        let (bytes, contents) = self.resolve(scanned, expected);
        self.replay.take(&segment, &bytes, &contents);
        let spare = expected.first.is_none() && expected.newest;
        let cut_short = to_u64(bytes.len()) < segment.bytes;
        let open_ended = cut_short && segment.next == 0;
        if !segment.cold && !spare {
            let first = expected.first.or_else(|| first_lsn(&contents));
            self.next_lsn = contents.next.or(self.next_lsn);
            segment.first = first.or(self.next_lsn).unwrap_or(1);
            if !expected.newest && !open_ended {
                segment.next = self.next_lsn.unwrap_or(1);
            }
        } else if segment.cold {
            segment.next = contents.next.unwrap_or(segment.next);
        }
        if expected.newest {
            let file = FileName::Segment(segment.number);
            self.unsynced.insert(file);
            for Range { start, end } in contents.unsynced() {
                self.tails.push_back((file, start, bytes.slice(to_usize(start)..to_usize(end))));
            }
        }
        if let Some(torn) = contents.torn {
            sometimes!("a torn tail was cut off");
            self.torn_bytes += torn.end - torn.start;
            self.torn.push_back((FileName::Segment(segment.number), torn));
        }
        self.segments.push(RecoveredSegment {
            segment,
            end: contents.end,
            damaged: damaged || !contents.regions.is_empty(),
            appendable: contents.appendable && !damaged && !cut_short,
            open_ended,
            sidecar: None,
        });
    }

    fn find_strays(&mut self) {
        let listed: BTreeSet<u32> =
            self.segments.iter().map(|recalled| recalled.segment.number).collect();
        let trusted: BTreeSet<u32> = self
            .segments
            .iter()
            .filter(|recalled| recalled.sidecar.is_some())
            .map(|recalled| recalled.segment.number)
            .collect();
        let is_stray = |file: &FileName| match file {
            FileName::Segment(number) => !listed.contains(number),
            FileName::Prepared(_) | FileName::ManifestNew => true,
            FileName::Sidecar(number) => !trusted.contains(number),
            FileName::Manifest => false,
        };
        self.strays = self.files.keys().copied().filter(is_stray).collect();
    }

    fn plan_repairs(&mut self) {
        self.step = if !self.tails.is_empty() {
            Step::Rewrite
        } else if !self.torn.is_empty() {
            Step::Zero
        } else if !self.unsynced.is_empty() {
            Step::Sync
        } else if planted(Bug::StraysRemovedFirst) && !self.strays.is_empty() {
            Step::Remove
        } else {
            // The previous process may have left directory entries unsynced, including MANIFEST's.
            // Fsync the directory first, so that no stray is removed while a crash could list it
            // again, and nothing is written to a segment that the next startup might not see.
            Step::SyncNames
        };
    }
}

impl RecoveredSegment {
    fn summarized_by(&self) -> FileName {
        let number = self.segment.number;
        self.sidecar.map_or(FileName::Segment(number), |_| FileName::Sidecar(number))
    }

    /// The summary of an intact segment; `None` if it is not intact.
    fn summarize(&self, bytes: &Bytes) -> Option<Summary> {
        let (mut summary, mut at) = (Summary::default(), SEGMENT_HEADER_BYTES);
        while to_u64(at) < self.end {
            let header = verify(bytes.get(at..)?, self.segment.seed(), to_u64(at))?;
            let record = bytes.slice(at..at + header.bytes());
            summary.add(&self.segment, &header, &record, to_u64(at))?;
            at += header.bytes();
        }
        Some(summary)
    }

    /// Seals the segment, because the WAL continues with LSNs above `next`.
    fn seal_before(&mut self, next: u64) {
        let is_used = !self.segment.cold && self.segment.first != 0;
        if is_used && self.segment.next == 0 && !self.open_ended {
            self.segment.next = next;
        }
        self.appendable = false;
    }
}

impl Scanned {
    /// The LSN of the first record, if it is known for certain.
    fn first(&self) -> Option<u64> {
        let start = to_u64(SEGMENT_HEADER_BYTES);
        let found = self.found.first().filter(|first| first.offset == start);
        self.segment.in_use().or(found.map(|first| first.header.lsn))
    }
}

impl Reading {
    fn file(&self) -> FileName {
        FileName::Segment(self.segment.number)
    }

    /// The length of the chunk at `offset`.
    fn piece_bytes(&self, offset: u64) -> u64 {
        PIECE_BYTES.min(self.length - offset)
    }

    fn operation(&self) -> DiskOp {
        let (offset, length) = match &self.pieces {
            None => (0, self.length),
            Some(pieces) => {
                let offset = to_u64(pieces.len());
                (offset, self.piece_bytes(offset))
            }
        };
        let length = u32::try_from(length).unwrap_or(u32::MAX);
        DiskOp::Read { file: self.file(), offset, length }
    }
}

fn first_lsn(contents: &Contents) -> Option<u64> {
    contents.records.first().map(|record| record.header.lsn)
}

fn zeros(bytes: u64) -> Vec<Bytes> {
    let whole = Bytes::from_static(ZEROS);
    let mut left = to_usize(bytes);
    let mut parts = Vec::new();
    while left > 0 {
        let part = whole.slice(..left.min(whole.len()));
        left -= part.len();
        parts.push(part);
    }
    parts
}
