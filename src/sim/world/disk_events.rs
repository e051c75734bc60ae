//! Performs disk operations and reports their effects to the ledger and the history.

use std::ops::Range;

use bytes::Bytes;
use peerage_core::store::{DiskDone, DiskError, DiskOp, FileName};
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use super::faults::growth::RESERVE_ONLY;
use crate::machines::disk::{SECTOR_BYTES, WriteTarget};
use crate::machines::{Env, Family, Hosts};
use crate::oracle::GroundTruth;
use crate::scenario::Place;
use crate::scenario::faults::{BadWrite, DiskFault, Fault};

/// The effect of an operation on a disk's files, as the ledger sees it.
enum Change {
    Gone(FileName),
    Written(FileName, Range<u64>),
    Synced(FileName),
    Renamed(FileName, FileName),
    Nothing,
}

impl Change {
    fn of(op: &DiskOp) -> Self {
        match op {
            DiskOp::Create { file, .. }
            | DiskOp::Reserve { file, .. }
            | DiskOp::Remove { file } => Self::Gone(*file),
            DiskOp::Write { file, offset, parts } => {
                let length: usize = parts.iter().map(Bytes::len).sum();
                Self::Written(*file, *offset..*offset + length as u64)
            }
            DiskOp::Sync { file } => Self::Synced(*file),
            DiskOp::Rename { from, to } => Self::Renamed(*from, *to),
            DiskOp::List | DiskOp::Read { .. } | DiskOp::SyncDir | DiskOp::Space => Self::Nothing,
        }
    }
}

/// The disks of all hosts, borrowed for one operation or fault.
pub(crate) struct Disks<'a> {
    pub(crate) env: &'a mut Env,
    pub(crate) hosts: &'a mut Hosts,
    pub(crate) truth: &'a mut GroundTruth,
}

impl Disks<'_> {
    /// The latency of an operation; `what` tells apart those of one instant.
    pub(crate) fn delay_us(&self, place: Place, what: u64) -> u64 {
        let usual = self.env.options.disk_us;
        let longest =
            self.hosts[place].disk_faults.slow_us(self.env.now_us).unwrap_or(usual).max(50);
        self.env.rng_now(Family::Disk, place, what << 8).random_range(50..=longest)
    }

    /// Performs a disk operation and updates the ledger.
    pub(crate) fn perform(
        &mut self,
        place: Place,
        op: DiskOp,
        rng: &mut Xoshiro256PlusPlus,
    ) -> Result<DiskDone, DiskError> {
        let host = &mut self.hosts[place];
        if host.disk_faults.full_until_us <= self.env.now_us {
            host.disk.faults.capacity = u64::MAX;
        }
        if host.disk_faults.has_only_reserve && matches!(op, DiskOp::Space) {
            return Ok(RESERVE_ONLY);
        }
        let node = host.node;
        if let DiskOp::Write { file, offset, parts } = &op {
            self.misdirect(place, *file, *offset, parts);
        }
        let is_copy = self.hosts[place].original.is_some();
        let change = if is_copy { Change::Nothing } else { Change::of(&op) };
        let result = self.hosts[place].disk.perform(op, rng);
        if matches!(result, Err(DiskError::Failed(_)))
            && std::mem::take(&mut self.hosts[place].disk_faults.is_error_armed)
        {
            self.env.books.inject("disk_error", true);
        }
        let disk = &self.hosts[place].disk;
        match change {
            Change::Gone(file) => {
                self.truth.ledger.on_remove(place, file);
                self.on_directory_change(place, file);
            }
            Change::Written(file, bytes) => self.truth.ledger.on_write(place, file, &bytes),
            Change::Synced(file) if result.is_ok() => {
                for ((partition, dot), has_value) in
                    self.truth.ledger.on_sync(place, node, disk, file)
                {
                    self.truth.history.stored(place, partition, dot);
                    if has_value {
                        self.truth.history.copied(place, partition, dot);
                    }
                }
            }
            Change::Renamed(from, to) if result.is_ok() => {
                self.truth.ledger.on_rename(place, from, to);
                self.on_directory_change(place, to);
            }
            Change::Synced(_) | Change::Renamed(..) | Change::Nothing => {}
        }
        result
    }

    /// Loses or misdirects this write, if such a fault is pending and the budget allows it.
    fn misdirect(&mut self, place: Place, file: FileName, offset: u64, parts: &[Bytes]) {
        let Some(astray) = self.hosts[place].disk_faults.astray else { return };
        let bytes = parts.concat();
        let events = self.truth.ledger.events_of(place, self.hosts.len(), (file, offset), &bytes);
        let Some(events) = events.filter(|events| !events.is_empty()) else { return };
        let length = bytes.len() as u64;
        let mut rng = self.env.rng_now(Family::Damage, place, offset);
        let (instead, damaged) = match astray {
            BadWrite::Lost => (WriteTarget::Nowhere, offset..offset + length),
            BadWrite::Misdirected => {
                let disk = &self.hosts[place].disk;
                let room = disk.stable(file).map_or(0, <[u8]>::len).saturating_sub(bytes.len());
                let sector = rng.random_range(0..=room / SECTOR_BYTES);
                let start = (sector * SECTOR_BYTES) as u64;
                (WriteTarget::At(start), start..start + length)
            }
        };
        if damaged.start != offset && damaged.contains(&offset)
            || !self.may_damage(place, file, &damaged)
        {
            return;
        }
        self.hosts[place].disk_faults.astray = None;
        self.hosts[place].disk.misdirect(instead);
        self.truth.ledger.note_corruption(place, file, &damaged);
        self.truth.ledger.note_false_ack(place, &events);
        let fault = Fault::Disk(place, DiskFault::BadWrite(astray)).word();
        self.truth.history.note_lost(fault, place, events);
        self.truth.damages.note_corruption(fault, place, self.env.now_us);
        self.env.tally.writes_astray += 1;
        self.env.books.inject(fault, true);
        self.env.trace.note(self.env.now_us, Some(place), "astray", &offset.to_le_bytes(), || {
            format!("a write of {length} bytes to {file} at {offset}: {instead:?}")
        });
    }
}
