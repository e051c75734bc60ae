//! Background scans of sealed segments, which build sidecars and scrub for corruption.
//!
//! The first scan of a segment builds its sidecar (see `format::sidecar`). Later scans are the
//! *scrub*: all sealed segments are read in turn, slowly, and a record that keeps failing
//! verification is corrupt. Corruption is reported, its segment is excluded from compaction, and
//! the affected keys return `Unknown`, so that other replicas repair them without waiting for a
//! client read. The code is pure, and reads one slice at a time between other maintenance work.

use std::ops::Range;

use bytes::Bytes;

use super::throttle::SLICE_BYTES;
use super::{SegmentInfo, Wal};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::store::disk::{DiskDone, DiskError, DiskOp, FileName, may_read_again};
use crate::store::format::codec::to_u64;
use crate::store::format::record::{HEADER_BYTES, Header, verify};
use crate::store::format::segment::SEGMENT_HEADER_BYTES;
use crate::store::format::sidecar::SidecarBuilder;
use crate::store::messages::{CorruptRegion, CorruptRegions, Event, WalError, WalNotification};
use crate::time::{Mono, Now};

/// A segment being read.
#[derive(Debug)]
pub(in crate::store) struct SegmentScan {
    segment: u32,
    /// `None` if this scan is a scrub, which builds no sidecar.
    sidecar: Option<SidecarBuilder>,
    step: Step,
    /// The start offset of the corrupt region being scanned.
    hole: Option<u64>,
    damaged: Vec<Range<u64>>,
}

#[derive(Debug)]
enum Step {
    /// Read at least `bytes` bytes at `at`. `failed` counts the read or checksum failures there.
    Read {
        at: u64,
        bytes: usize,
        failed: u8,
    },
    /// Write the sidecar: create the file, write its contents from `at`, then fsync it.
    Create(Bytes),
    Write {
        contents: Bytes,
        at: usize,
    },
    Sync {
        bytes: u64,
    },
}

/// The scrub's schedule and progress.
#[derive(Debug, Default)]
pub(in crate::store) struct Scrub {
    /// When the next round begins; `None` = not known yet.
    due: Option<Mono>,
    /// The last segment of this round that was read.
    last: u32,
}

impl Wal {
    /// Starts a scan if a segment is due for its sidecar. Returns whether such a scan is running.
    pub(in crate::store) fn sidecar_is_due(&mut self, now: Now) -> bool {
        if self.full {
            return false;
        }
        if self
            .maintenance
            .segment_scan
            .as_ref()
            .is_some_and(|segment_scan| !segment_scan.is_scrub())
        {
            return true;
        }
        // Skip a segment that is about to be compacted.
        let lacks = |held: &SegmentInfo| {
            held.sidecar.is_none() && !held.damaged && !self.is_mostly_dead(held)
        };
        let wants = |held: &&SegmentInfo| self.is_sealed(held) && lacks(held);
        let newest = self
            .segments
            .active
            .filter(|_| planted(Bug::CheckpointNewerThanLog) && self.append.is_writing());
        let next = self.segments.files.values().filter(wants).min_by_key(|held| held.filled);
        let waits = next.map(|held| self.sidecar_at(held)).filter(|at| *at > now.mono);
        let number = next.filter(|_| waits.is_none()).map(SegmentInfo::number).or(newest);
        self.maintenance.sidecar_due = waits;
        if let Some(held) = number.and_then(|number| self.segments.files.get(&number)) {
            let builder = SidecarBuilder::new(self.config.node, held.segment);
            self.maintenance.segment_scan = Some(SegmentScan::new(held.number(), Some(builder)));
        }
        number.is_some()
    }

    /// Whether an fsync waits for the active segment's sidecar. True only with a planted bug.
    pub(in crate::store) fn checkpoint_goes_first(&self) -> bool {
        let segment_scan =
            self.maintenance.segment_scan.as_ref().filter(|_| planted(Bug::CheckpointNewerThanLog));
        segment_scan.is_some_and(|segment_scan| {
            !segment_scan.is_scrub() && Some(segment_scan.segment) == self.segments.active
        })
    }

    /// Chooses the next segment to scrub if one is due. Returns whether a scan is running.
    pub(in crate::store) fn scrub_is_due(&mut self, now: Now) -> bool {
        if self.maintenance.segment_scan.is_some() {
            return true;
        }
        let Some(cycle_ms) = self.config.scrub_ms else { return false };
        let due = *self.maintenance.scrub.due.get_or_insert(now.mono.plus_ms(cycle_ms));
        if now.mono < due {
            return false;
        }
        let rest = self.segments.files.range(self.maintenance.scrub.last + 1..);
        let next = rest.map(|(_, held)| held).find(|held| self.is_sealed(held) && !held.damaged);
        let next = next.map(SegmentInfo::number);
        if let Some(number) = next {
            self.maintenance.segment_scan = Some(SegmentScan::new(number, None));
        } else {
            self.status.scrubs += 1;
            let due = Some(now.mono.plus_ms(cycle_ms));
            self.maintenance.scrub = Scrub { due, last: 0 };
        }
        next.is_some()
    }

    /// When the next scrub round starts. A running compaction finishes first, or it would be held
    /// to the scrub's slow rate.
    pub(in crate::store) fn scrub_deadline(&self) -> Option<Mono> {
        let is_next =
            self.maintenance.segment_scan.is_none() && self.maintenance.compaction.is_none();
        self.maintenance.scrub.due.filter(|_| is_next)
    }

    /// The next disk operation of the scan.
    pub(in crate::store) fn scan_operation(&mut self) -> Option<DiskOp> {
        let segment_scan = self.maintenance.segment_scan.as_mut()?;
        let file = FileName::Sidecar(segment_scan.segment);
        Some(match &mut segment_scan.step {
            Step::Read { at, bytes, failed } => {
                if segment_scan.sidecar.is_some() && *failed == 0 {
                    *bytes = self.throttle.slice_bytes().max(*bytes);
                }
                let length = u32::try_from(*bytes).expect("a slice is shorter than 4 GiB");
                DiskOp::Read { file: FileName::Segment(segment_scan.segment), offset: *at, length }
            }
            Step::Create(_) => DiskOp::Create { file, bytes: 0 },
            Step::Write { contents, at } => {
                let end = contents.len().min(*at + self.throttle.slice_bytes());
                DiskOp::Write { file, offset: to_u64(*at), parts: vec![contents.slice(*at..end)] }
            }
            Step::Sync { .. } => DiskOp::Sync { file },
        })
    }

    /// Handles the completion of a scan's disk operation.
    pub(in crate::store) fn on_scan_read(
        &mut self,
        now: Now,
        result: Result<DiskDone, DiskError>,
    ) -> Result<(), WalError> {
        let Some(mut segment_scan) = self.maintenance.segment_scan.take() else { return Ok(()) };
        let Some(held) = self.segments.files.get(&segment_scan.segment).copied() else {
            // A compaction removed the segment meanwhile, so remove any partial sidecar.
            if matches!(segment_scan.step, Step::Read { .. }) {
                return Ok(());
            }
            let file = FileName::Sidecar(segment_scan.segment);
            self.maintenance.remove(file);
            return match result {
                Ok(_) | Err(DiskError::Full) => Ok(()),
                // The sidecar is not needed any more, but the disk has failed all the same.
                Err(error) => Err(WalError::Io {
                    doing: segment_scan.step.doing(),
                    file: file.to_string(),
                    error,
                }),
            };
        };
        let step = std::mem::replace(&mut segment_scan.step, Step::Sync { bytes: 0 });
        match (step, result) {
            (Step::Read { at, bytes: wanted, failed }, result) => {
                let bytes = match result {
                    Ok(DiskDone::Bytes(bytes)) => bytes,
                    // Treat unreadable bytes as a gap: zeros never pass verification.
                    Ok(_) | Err(_) if !may_read_again(failed + 1) => vec![0; wanted].into(),
                    Ok(DiskDone::Done | DiskDone::Files(_) | DiskDone::Space { .. }) | Err(_) => {
                        // Retry with a short slice, because all of it counts as corrupt if it keeps
                        // failing.
                        segment_scan.step =
                            Step::Read { at, bytes: SLICE_BYTES, failed: failed + 1 };
                        self.maintenance.segment_scan = Some(segment_scan);
                        return Ok(());
                    }
                };
                self.status.surveyed_bytes += to_u64(bytes.len());
                let next = segment_scan.walk(&held, at, wanted, failed, &bytes);
                if let Some(builder) = &mut segment_scan.sidecar {
                    builder.sum();
                }
                let Some(step) = next else {
                    self.finish_scan(segment_scan, &held);
                    return Ok(());
                };
                segment_scan.step = step;
            }
            (_, Err(DiskError::Full)) => {
                self.maintenance.remove(FileName::Sidecar(segment_scan.segment));
                self.on_no_space(now, None);
                return Ok(());
            }
            (step, Err(error)) => {
                let file = FileName::Sidecar(segment_scan.segment).to_string();
                return Err(WalError::Io { doing: step.doing(), file, error });
            }
            (Step::Create(contents), Ok(_)) => segment_scan.step = Step::Write { contents, at: 0 },
            (Step::Write { contents, at }, Ok(_)) => {
                let at = at + self.throttle.slice_bytes();
                segment_scan.step = if at < contents.len() {
                    Step::Write { contents, at }
                } else {
                    Step::Sync { bytes: to_u64(contents.len()) }
                };
            }
            (Step::Sync { bytes }, Ok(_)) => {
                let held =
                    self.segments.files.get_mut(&segment_scan.segment).expect("it was found above");
                held.sidecar = Some(bytes);
                self.status.sidecars += 1;
                return Ok(());
            }
        }
        self.maintenance.segment_scan = Some(segment_scan);
        Ok(())
    }

    /// Finishes a scan that has reached the end of its segment.
    fn finish_scan(&mut self, mut segment_scan: SegmentScan, held: &SegmentInfo) {
        let number = segment_scan.segment;
        if segment_scan.sidecar.is_none() {
            self.maintenance.scrub.last = number;
        }
        if segment_scan.damaged.is_empty() {
            if let Some(builder) = segment_scan.sidecar.take() {
                segment_scan.step = Step::Create(builder.finish(held.end));
                self.maintenance.segment_scan = Some(segment_scan);
            }
            return;
        }
        sometimes!("a scrub found corruption before any read");
        let reason = "does not verify; the records there are taken from other nodes";
        for region in &segment_scan.damaged {
            let (offset, length) = (region.start, region.end - region.start);
            let region = CorruptRegion { file: FileName::Segment(number), offset, length, reason };
            self.events.push(Event::Notice(format!("corruption: {region}")));
        }
        self.status.damaged_regions += to_u64(segment_scan.damaged.len());
        if let Some(held) = self.segments.files.get_mut(&number) {
            held.damaged = true;
        }
        self.notify_all(&WalNotification::Rotten(CorruptRegions {
            segment: number,
            regions: segment_scan.damaged,
        }));
    }
}

impl SegmentScan {
    fn new(segment: u32, sidecar: Option<SidecarBuilder>) -> Self {
        let at = to_u64(SEGMENT_HEADER_BYTES);
        let step = Step::Read { at, bytes: SLICE_BYTES, failed: 0 };
        Self { segment, sidecar, step, hole: None, damaged: Vec::new() }
    }

    /// Whether this scan only verifies, without building a sidecar.
    pub(in crate::store) fn is_scrub(&self) -> bool {
        self.sidecar.is_none() && matches!(self.step, Step::Read { .. })
    }

    /// Verifies the records in the slice at `from`. Returns the next read, or `None` at the end of
    /// the segment.
    fn walk(
        &mut self,
        held: &SegmentInfo,
        from: u64,
        wanted: usize,
        mut failed: u8,
        bytes: &Bytes,
    ) -> Option<Step> {
        let mut at = 0;
        while from + to_u64(at) < held.end {
            let offset = from + to_u64(at);
            let is_short = bytes.len() < wanted;
            if at >= bytes.len() && (!is_short || may_read_again(failed + 1)) {
                let failed = if is_short { failed + 1 } else { 0 };
                return Some(Step::Read { at: offset, bytes: SLICE_BYTES, failed });
            }
            let rest = bytes.get(at..).unwrap_or_default();
            if let Some(header) = verify(rest, held.segment.seed(), offset) {
                self.end_hole(offset);
                let record = bytes.slice(at..at + header.bytes());
                if let Some(builder) = &mut self.sidecar
                    && builder.add(&header, &record, offset).is_none()
                {
                    self.damaged.push(offset..offset + u64::from(header.length));
                }
                at += header.bytes();
                failed = 0;
                continue;
            }
            let whole = Header::decode(rest).map_or(HEADER_BYTES, |header| header.bytes());
            let continues = rest.len() < whole && offset + to_u64(whole) <= held.end;
            if continues && !is_short {
                let bytes = whole.max(SLICE_BYTES);
                return Some(Step::Read { at: offset, bytes, failed });
            }
            if may_read_again(failed + 1) {
                return Some(Step::Read { at: offset, bytes: wanted, failed: failed + 1 });
            }
            // Records are 8-byte aligned; the next valid one ends the corrupt region.
            self.hole.get_or_insert(offset);
            at += 8;
        }
        self.end_hole(held.end);
        None
    }

    fn end_hole(&mut self, end: u64) {
        if let Some(start) = self.hole.take() {
            self.damaged.push(start..end);
        }
    }
}

impl Step {
    fn doing(&self) -> &'static str {
        match self {
            Self::Read { .. } => "reading",
            Self::Create(_) => "creating",
            Self::Write { .. } => "writing",
            Self::Sync { .. } => "syncing",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::NodeId;
    use crate::config::Durability;
    use crate::store::WalConfig;

    /// Completes the sync of a sidecar whose segment a compaction has removed.
    fn sync_obsolete_sidecar(result: Result<DiskDone, DiskError>) -> Result<(), WalError> {
        let mut wal = Wal::new(WalConfig {
            node: NodeId([7; 16]),
            shards: 1,
            segment_bytes: 16_384,
            durability: Durability::Always,
            cache_bytes: 0,
            memory_bytes: usize::MAX,
            scrub_ms: None,
            calm_ms: 0,
            seed: 1,
        });
        let step = Step::Sync { bytes: 0 };
        wal.maintenance.segment_scan = Some(SegmentScan { step, ..SegmentScan::new(3, None) });
        wal.on_scan_read(Now { mono: Mono(1), unix_ms: 1 }, result)
    }

    #[test]
    fn a_failed_sync_stops_the_wal_even_if_the_sidecar_is_obsolete() {
        assert!(sync_obsolete_sidecar(Ok(DiskDone::Done)).is_ok());
        assert!(sync_obsolete_sidecar(Err(DiskError::Full)).is_ok());
        let failed = sync_obsolete_sidecar(Err(DiskError::Failed("input/output error".into())));
        assert!(matches!(failed, Err(WalError::Io { .. })), "{failed:?}");
    }
}
