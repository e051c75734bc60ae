//! Background maintenance of the WAL: segment preallocation, MANIFEST updates, file removal, free
//! space checks and compaction. It runs one operation at a time, most urgent first.

use std::collections::VecDeque;

use bytes::Bytes;
use rand::Rng as _;

use super::capacity::Capacity;
use super::compaction::Compaction;
use super::scrub::{Scrub, SegmentScan};
use super::space::LiveSamples;
use super::throttle::SLICE_BYTES;
use super::{SegmentInfo, Wal};
use crate::limits::RESERVE_SEGMENTS;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::store::disk::{DiskDone, DiskError, DiskOp, FileName};
use crate::store::format::codec::to_u64;
use crate::store::format::location::{SEGMENT_BYTES_MAX, SEGMENT_MAX};
use crate::store::format::segment::{Segment, encode_manifest};
use crate::store::messages::{WalError, WalNotification};
use crate::time::{Mono, Now};

/// File sizes are rounded up to whole pages.
const PAGE_BYTES: u64 = 4096;
/// The interval between free space checks, and the retry delay on a full disk, in milliseconds.
const SPACE_MS: u64 = 1_000;
/// New values are refused when less than 1/`FREE_SHARE` of the file system is free.
const FREE_SHARE: u64 = 20;
/// Caps that free space requirement on large disks, in bytes.
const FREE_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// If a full disk has no space for a whole segment, prepare one of 1/`SHORT_SHARE` the size.
/// Deletes and the final step of a compaction need little space.
const SHORT_SHARE: u64 = 16;
/// Retained tombstones are re-examined once compactions have freed this multiple of their size.
const FREED_TIMES: u64 = 2;

/// The state of background maintenance.
#[expect(clippy::struct_excessive_bools, reason = "each is a thing to do, and any may be due")]
#[derive(Debug, Default)]
pub(in crate::store) struct Maintenance {
    task: Task,
    /// MANIFEST is out of date.
    pub(in crate::store) dirty: bool,
    /// The segment size that a blocked group needs; 0 = any size will do.
    wanted: u64,
    /// Whether the next LSN does not follow the last surviving record. MANIFEST must then record
    /// the next segment's first LSN before anything is written there, or recovery would look for
    /// every LSN in the gap.
    pub(in crate::store) is_behind_a_gap: bool,
    /// Segments to drop from MANIFEST and then remove.
    discarded: Vec<u32>,
    removable: VecDeque<FileName>,
    /// A removal is awaiting its directory fsync.
    names_unsynced: bool,
    /// A file was removed since the last directory fsync.
    freed: bool,
    /// The MANIFEST write failed for lack of space.
    manifest_waits: bool,
    /// A prepared file that could not be finished.
    unfinished: Option<u32>,
    /// When to retry work that failed for lack of space.
    retry_at: Option<Mono>,
    /// When to retry preparing a segment. It is a separate timer because a compaction needs less
    /// space and must not wait for it.
    prepare_at: Option<Mono>,
    /// Free bytes at the last check.
    free: u64,
    /// The free bytes that a compaction may use.
    room: u64,
    /// The total of appended bytes at which the headroom is used up, once it has been measured.
    pub(in crate::store) appendable_until: Option<u64>,
    pub(in crate::store) capacity: Capacity,
    pub(in crate::store) live_samples: LiveSamples,
    /// Bytes freed by compactions since retained tombstones were last re-examined.
    freed_bytes: u64,
    space_due: Mono,
    groups_at_check: u64,
    pub(in crate::store) compaction: Option<Compaction>,
    /// When a compaction that waits for an idle WAL may start, if nothing is written before then.
    pub(in crate::store) idle_due: Option<Mono>,
    pub(in crate::store) segment_scan: Option<SegmentScan>,
    /// When to start a deferred sidecar.
    pub(in crate::store) sidecar_due: Option<Mono>,
    pub(in crate::store) scrub: Scrub,
}

/// The maintenance task in progress.
#[derive(Debug, Default)]
enum Task {
    #[default]
    None,
    Prepare(Segment, FileStep),
    Manifest(Vec<u32>, Bytes, FileStep),
    Remove(FileName),
    SyncDir,
    Space,
    Compact,
    SegmentScan,
}

/// The steps of atomic file creation: write under a temporary name, fsync, then rename.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) enum FileStep {
    /// Allocate the file.
    Create,
    /// Write the contents, or the header.
    Write,
    /// Fsync the file.
    Sync,
    /// Rename it to its final name.
    Rename,
    /// Fsync the directory.
    SyncDir,
}

impl FileStep {
    pub(in crate::store) fn next(self) -> Option<Self> {
        match self {
            Self::Create => Some(Self::Write),
            Self::Write => Some(Self::Sync),
            Self::Sync => Some(Self::Rename),
            Self::Rename if planted(Bug::DirectoryNotSynced) => None,
            Self::Rename => Some(Self::SyncDir),
            Self::SyncDir => None,
        }
    }

    /// The disk operation of this step, for a file created as `from` and renamed to `to`.
    pub(in crate::store) fn operation(
        self,
        from: FileName,
        to: FileName,
        bytes: u64,
        contents: impl FnOnce() -> Bytes,
    ) -> DiskOp {
        match self {
            Self::Create => DiskOp::Create { file: from, bytes },
            Self::Write => DiskOp::Write { file: from, offset: 0, parts: vec![contents()] },
            Self::Sync => DiskOp::Sync { file: from },
            Self::Rename => DiskOp::Rename { from, to },
            Self::SyncDir => DiskOp::SyncDir,
        }
    }

    fn doing(self) -> &'static str {
        match self {
            Self::Create => "creating",
            Self::Write => "writing",
            Self::Sync => "syncing",
            Self::Rename => "renaming",
            Self::SyncDir => "syncing the directory of",
        }
    }
}

impl Maintenance {
    /// Whether no operation is under way.
    pub(in crate::store) fn is_idle(&self) -> bool {
        matches!(self.task, Task::None)
    }

    /// Whether a write is blocked waiting for a segment.
    pub(in crate::store) fn is_urgent(&self) -> bool {
        self.wanted > 0
    }

    /// Requests a segment of at least `bytes` bytes for a blocked group.
    pub(in crate::store) fn want(&mut self, bytes: u64) {
        self.wanted = self.wanted.max(bytes);
    }

    /// Whether every discarded file has been durably removed.
    pub(in crate::store) fn has_no_removals(&self) -> bool {
        self.discarded.is_empty() && self.removable.is_empty() && !self.names_unsynced
    }

    /// Whether the last check found fewer free bytes.
    pub(in crate::store) fn has_less_free_than(&self, bytes: u64) -> bool {
        self.appendable_until.is_some() && self.free < bytes
    }

    /// Queues an unlisted file for removal.
    pub(in crate::store) fn remove(&mut self, file: FileName) {
        self.removable.push_back(file);
    }

    fn may_try(&self, now: Now) -> bool {
        self.retry_at.is_none_or(|at| at <= now.mono)
    }
}

impl Wal {
    /// The next maintenance operation.
    pub(in crate::store) fn begin_upkeep(&mut self, now: Now) -> Option<DiskOp> {
        if matches!(self.maintenance.task, Task::None) {
            self.maintenance.task = self.choose_task(now);
        }
        match &self.maintenance.task {
            Task::None => None,
            Task::Prepare(segment, step) => {
                let from = FileName::Prepared(segment.number);
                let to = FileName::Segment(segment.number);
                let header = || segment.encode_header(self.config.node, now.unix_ms).into();
                Some(step.operation(from, to, segment.bytes, header))
            }
            Task::Manifest(_, bytes, step) => {
                let (from, to) = (FileName::ManifestNew, FileName::Manifest);
                Some(step.operation(from, to, to_u64(bytes.len()), || bytes.clone()))
            }
            Task::Remove(file) => Some(DiskOp::Remove { file: *file }),
            Task::SyncDir => Some(DiskOp::SyncDir),
            Task::Space => Some(DiskOp::Space),
            Task::Compact => self.compaction_operation(now),
            Task::SegmentScan => self.scan_operation(),
        }
    }

    /// Handles the completion of a maintenance operation.
    pub(in crate::store) fn on_upkeep(
        &mut self,
        now: Now,
        result: Result<DiskDone, DiskError>,
    ) -> Result<(), WalError> {
        match (std::mem::take(&mut self.maintenance.task), result) {
            (Task::Compact, result) => {
                self.rest(now, 0);
                self.on_compacted(now, result)?;
            }
            (Task::SegmentScan, result) => {
                let is_scrub =
                    self.maintenance.segment_scan.as_ref().is_some_and(SegmentScan::is_scrub);
                self.rest(now, if is_scrub { SLICE_BYTES } else { 0 });
                self.on_scan_read(now, result)?;
            }
            (Task::Prepare(segment, _), Err(DiskError::Full)) => {
                if self.segments.files.is_empty() {
                    return Err(WalError::NoRoom { bytes: segment.bytes });
                }
                self.set_full(true);
                self.maintenance.unfinished = Some(segment.number);
                self.maintenance.free = self.maintenance.free.min(segment.bytes - 1);
                // If a write is blocked and a shorter segment would fit, retry at once.
                let is_next = self.maintenance.wanted > 0 && self.prepared_bytes() < segment.bytes;
                self.maintenance.prepare_at = (!is_next).then(|| now.mono.plus_ms(SPACE_MS));
            }
            (Task::Manifest(..), Err(DiskError::Full)) => {
                self.maintenance.dirty = true;
                self.maintenance.manifest_waits = true;
                self.on_no_space(now, None);
            }
            (Task::Prepare(segment, step), Ok(_)) => match step.next() {
                Some(next) => self.maintenance.task = Task::Prepare(segment, next),
                None => self.on_prepared(segment, now),
            },
            (Task::Manifest(listed, bytes, step), Ok(_)) => match step.next() {
                Some(next) => self.maintenance.task = Task::Manifest(listed, bytes, next),
                None => self.on_listed(&listed),
            },
            (Task::SyncDir, Ok(_)) => {
                self.maintenance.names_unsynced = false;
                self.maintenance.space_due = now.mono;
                if self.maintenance.freed {
                    // Space was freed, so retry the work that failed for lack of it.
                    self.maintenance.freed = false;
                    (self.maintenance.retry_at, self.maintenance.prepare_at) = (None, None);
                }
            }
            (Task::Space, Ok(DiskDone::Space { free, total })) => self.on_space(now, free, total),
            (Task::Remove(_), Err(DiskError::NotFound))
            | (Task::None | Task::Remove(_) | Task::Space, Ok(_)) => {}
            (task, Err(error)) => return Err(task.failure(error)),
        }
        Ok(())
    }

    /// The next maintenance timer.
    pub(in crate::store) fn upkeep_deadline(&self) -> Option<Mono> {
        let space = self.needs_space_check().then_some(self.maintenance.space_due);
        let next = [self.maintenance.idle_due, self.maintenance.sidecar_due, self.scrub_deadline()];
        let job = self.throttle.paused_until.or(next.into_iter().flatten().min());
        // A background job also waits for the disk-full retry time.
        let job = job.map(|at| self.maintenance.retry_at.map_or(at, |retry_at| at.max(retry_at)));
        [space, self.maintenance.retry_at, self.maintenance.prepare_at, job]
            .into_iter()
            .flatten()
            .min()
    }

    /// Whether free space needs checking, because it may have changed.
    fn needs_space_check(&self) -> bool {
        self.needs_space()
            || self.status.groups != self.maintenance.groups_at_check
            || self.headroom().is_some()
    }

    /// Records that a compaction freed `bytes`. The values hidden by retained tombstones may be
    /// gone now, so re-examine those tombstones once the freed bytes far exceed their size.
    pub(in crate::store) fn note_freed(&mut self, bytes: u64) {
        self.maintenance.freed_bytes += bytes;
        let kept: u64 = self.segments.files.values().map(|held| held.kept_tombstones).sum();
        if kept > 0 && self.maintenance.freed_bytes >= FREED_TIMES * kept {
            sometimes!("kept tombstones were examined again");
            self.maintenance.freed_bytes = 0;
            for held in self.segments.files.values_mut() {
                let tombstones = std::mem::take(&mut held.kept_tombstones);
                held.live = held.live.saturating_sub(tombstones);
                held.tombstones += tombstones;
            }
        }
    }

    /// Discards a segment. It is removed as soon as MANIFEST no longer lists it.
    pub(in crate::store) fn discard(&mut self, number: u32) {
        if self.segments.files.remove(&number).is_some_and(|held| held.sidecar.is_some()) {
            self.maintenance.remove(FileName::Sidecar(number));
        }
        self.segments.filters.remove(&number);
        self.segments.live.forget(number);
        self.maintenance.discarded.push(number);
        self.maintenance.dirty = true;
    }

    /// The number of a new segment file.
    pub(in crate::store) fn new_number(&mut self) -> Result<u32, WalError> {
        if self.segments.last_number >= SEGMENT_MAX {
            return Err(WalError::Worn);
        }
        self.segments.last_number += 1;
        Ok(self.segments.last_number)
    }

    /// A random checksum salt for a new segment.
    pub(in crate::store) fn new_salt(&mut self) -> u32 {
        self.rng.next_u32()
    }

    /// Handles a file creation that failed for lack of space; the partial file will be removed.
    pub(in crate::store) fn on_no_space(&mut self, now: Now, unfinished: Option<u32>) {
        self.maintenance.retry_at = Some(now.mono.plus_ms(SPACE_MS));
        self.maintenance.unfinished = unfinished;
        self.set_full(true);
    }

    fn choose_task(&mut self, now: Now) -> Task {
        if let Some(number) = self.maintenance.unfinished.take() {
            self.maintenance.names_unsynced = true;
            return Task::Remove(FileName::Prepared(number));
        }
        if self.maintenance.may_try(now) {
            self.maintenance.retry_at = None;
            self.maintenance.manifest_waits = false;
        }
        // Check space first, or writes stay refused while short segments keep a slow disk busy.
        if self.full && self.maintenance.space_due <= now.mono {
            return self.check_space(now);
        }
        // MANIFEST is small, and writing it lets old segments be removed, so it does not wait for
        // space.
        if self.maintenance.dirty && !self.maintenance.manifest_waits {
            return self.begin_manifest();
        }
        // Remove before preparing: under heavy load there is always a segment to prepare.
        if let Some(file) = self.maintenance.removable.pop_front() {
            self.maintenance.names_unsynced = true;
            self.maintenance.freed = true;
            return Task::Remove(file);
        }
        if self.maintenance.names_unsynced {
            return Task::SyncDir;
        }
        self.maintenance.prepare_at.take_if(|at| *at <= now.mono);
        if self.maintenance.prepare_at.is_none()
            && let Some(task) = self.begin_prepare()
        {
            return task;
        }
        let looks = self.needs_space_check() || self.maintenance.retry_at.is_some();
        if looks && self.maintenance.space_due <= now.mono {
            return self.check_space(now);
        }
        self.choose_job(now)
    }

    fn check_space(&mut self, now: Now) -> Task {
        self.maintenance.space_due = now.mono.plus_ms(SPACE_MS);
        self.maintenance.groups_at_check = self.status.groups;
        Task::Space
    }

    /// Chooses a background job. Sidecars come first because they speed up startup, unless space is
    /// scarce. The scrub comes last because it never finishes.
    fn choose_job(&mut self, now: Now) -> Task {
        if self.throttle.paused_until.is_some_and(|at| at > now.mono)
            || !self.maintenance.may_try(now)
        {
            return Task::None;
        }
        (self.throttle.paused_until, self.maintenance.sidecar_due) = (None, None);
        self.sample_live_bytes(now);
        let task = if self.is_under_pressure() && self.compaction_has_work(now) {
            Task::Compact
        } else if self.sidecar_is_due(now) {
            Task::SegmentScan
        } else if self.compaction_has_work(now) {
            Task::Compact
        } else if self.maintenance.compaction.is_none() && self.scrub_is_due(now) {
            Task::SegmentScan
        } else {
            return Task::None;
        };
        self.throttle.begin_step(now, self.status.appended_bytes);
        task
    }

    /// Whether a full disk's remaining space goes to compactions rather than the next segment,
    /// since they free more than they use. Not if the segment is needed soon, because a
    /// compaction's final step waits for writes.
    fn room_is_for_compaction(&self) -> bool {
        let active = self.segments.active.and_then(|number| self.segments.files.get(&number));
        let has_time = active.is_some_and(|held| held.end < held.segment.bytes / 2);
        self.full && self.maintenance.wanted == 0 && has_time && self.can_free_space()
    }

    /// Whether a compaction is under way, or is worth starting.
    pub(in crate::store) fn can_free_space(&self) -> bool {
        self.maintenance.compaction.is_some()
            || !self.maintenance.has_no_removals()
            || !self.victims(u64::MAX).is_empty()
    }

    /// Whether writes are refused or delayed for lack of space.
    pub(in crate::store) fn needs_space(&self) -> bool {
        self.full || self.maintenance.capacity.is_tight
    }

    /// Bytes that a compaction may write.
    pub(in crate::store) fn compaction_bytes_max(&self) -> u64 {
        if self.full { self.maintenance.room } else { u64::MAX }
    }

    /// Lowers the size limit for the next compaction after one unexpectedly ran out of space.
    pub(in crate::store) fn on_no_room_to_compact(&mut self) {
        let less = self.config.segment_bytes / SHORT_SHARE;
        self.maintenance.room = self.maintenance.room.saturating_sub(less);
    }

    /// The size of the next segment: full size if it fits, otherwise a short one, otherwise just
    /// enough for the blocked group and its proof.
    fn prepared_bytes(&self) -> u64 {
        let Maintenance { wanted, free, .. } = self.maintenance;
        let whole = self.space().segment_bytes();
        let sizes = [whole.max(wanted), wanted + whole / SHORT_SHARE, wanted + 2 * PAGE_BYTES];
        let [whole, short, least] = sizes.map(|bytes| bytes.next_multiple_of(PAGE_BYTES));
        // A whole segment must not take the space that the output of a compaction needs.
        if !self.full || 2 * whole <= free {
            whole
        } else if short <= free {
            short
        } else {
            least.min(whole)
        }
    }

    /// Prepares a segment, unless a spare exists or compaction must go first.
    fn begin_prepare(&mut self) -> Option<Task> {
        let wanted = self.maintenance.wanted;
        let fits = |held: &SegmentInfo| held.spare && !held.damaged && held.segment.bytes >= wanted;
        if self.segments.files.values().any(fits) {
            self.maintenance.wanted = 0;
            return None;
        }
        if self.room_is_for_compaction() || self.must_stall_writes() {
            return None;
        }
        let bytes = self.prepared_bytes();
        assert!(bytes <= SEGMENT_BYTES_MAX, "what is not durable fits a segment");
        let number = match self.new_number() {
            Ok(number) => number,
            Err(error) => {
                self.fail(error);
                return None;
            }
        };
        let salt = self.new_salt();
        let least_lsn = self.lsns.next;
        let first = if self.maintenance.is_behind_a_gap { self.lsns.next } else { 0 };
        let segment = Segment { number, salt, cold: false, bytes, first, next: 0, least_lsn };
        Some(Task::Prepare(segment, FileStep::Create))
    }

    fn on_prepared(&mut self, segment: Segment, now: Now) {
        self.segments
            .files
            .insert(segment.number, SegmentInfo { spare: true, ..SegmentInfo::new(segment) });
        self.throttle.set_debt(segment.bytes);
        self.maintenance.dirty = true;
        self.maintenance.space_due = now.mono;
    }

    fn begin_manifest(&mut self) -> Task {
        self.maintenance.dirty = false;
        let bytes = encode_manifest(self.config.node, &self.listable());
        let listed = self.listable().iter().map(|segment| segment.number).collect();
        Task::Manifest(listed, bytes.into(), FileStep::Create)
    }

    /// The segments for MANIFEST. A compaction's output is excluded until every record it relies on
    /// is provably durable.
    fn listable(&self) -> Vec<&Segment> {
        let written = self.maintenance.compaction.as_ref().and_then(Compaction::written);
        let segments = self.segments.files.values().map(|held| &held.segment);
        segments.filter(|segment| Some(segment.number) != written).collect()
    }

    fn on_listed(&mut self, listed: &[u32]) {
        self.on_format_durable();
        for number in listed {
            if let Some(held) = self.segments.files.get_mut(number) {
                held.listed = true;
            }
        }
        let (still, gone): (Vec<u32>, Vec<u32>) =
            self.maintenance.discarded.drain(..).partition(|number| listed.contains(number));
        self.maintenance.discarded = still;
        self.maintenance.removable.extend(gone.into_iter().map(FileName::Segment));
    }

    fn on_space(&mut self, now: Now, free: u64, total: u64) {
        // Reserve one segment for deletes, one for compaction output, and space for MANIFEST.
        // Without a new MANIFEST no old segment can be removed, and the disk would stay full.
        let manifest = encode_manifest(self.config.node, &self.listable());
        let manifest = to_u64(manifest.len());
        let reserve = reserve_bytes(self.config.segment_bytes, total, manifest);
        self.maintenance.space_due = now.mono.plus_ms(SPACE_MS);
        // A compaction's allowance grows only when the free space has grown.
        let has_spare = self.segments.files.values().any(|held| held.spare && !held.damaged);
        let spare = if has_spare { 0 } else { self.config.segment_bytes / SHORT_SHARE };
        let kept = 2 * manifest + spare;
        let room_max = if free > self.maintenance.free { u64::MAX } else { self.maintenance.room };
        self.maintenance.room = free.saturating_sub(kept).min(room_max);
        self.maintenance.free = free;
        let has_new_excess = self.measure_capacity(free, reserve);
        self.measure_headroom(free, has_new_excess);
        self.set_full(free < reserve);
    }

    fn set_full(&mut self, full: bool) {
        if full != self.full {
            sometimes!("the disk was full", full);
            sometimes!("a full disk had room again", !full);
            self.full = full;
            self.notify_all(&WalNotification::Space { full });
        }
    }
}

/// The free bytes below which a file system of `total` bytes counts as full.
pub fn reserve_bytes(segment_bytes: u64, total: u64, manifest_bytes: u64) -> u64 {
    let needed = RESERVE_SEGMENTS * segment_bytes + 2 * manifest_bytes + PAGE_BYTES;
    needed.max((total / FREE_SHARE).min(FREE_BYTES_MAX))
}

impl Task {
    fn failure(&self, error: DiskError) -> WalError {
        let (doing, file) = match self {
            Self::Prepare(segment, step) => {
                (step.doing(), FileName::Prepared(segment.number).to_string())
            }
            Self::Manifest(_, _, step) => (step.doing(), FileName::ManifestNew.to_string()),
            Self::Remove(file) => ("removing", file.to_string()),
            Self::None | Self::SyncDir | Self::Space | Self::Compact | Self::SegmentScan => {
                ("syncing or measuring", "the data directory".to_owned())
            }
        };
        WalError::Io { doing, file, error }
    }
}
