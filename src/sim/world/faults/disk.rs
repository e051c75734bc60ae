//! Disk faults: bit rot, I/O errors, lost and misdirected writes, and full or slow disks.

use peerage_core::store::FileName;
use peerage_core::store::inspect::{Inspected, InspectedSegment};
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom as _;

use super::Planner;
use super::planner::Plan;
use crate::machines::disk::SECTOR_BYTES;
use crate::machines::{Family, SimEvent};
use crate::scenario::Place;
use crate::scenario::faults::{
    BadWrite, CrashKind, Death, DirectoryOps, DiskFault, Fault, RotTarget,
};
use crate::world::disk_events::Disks;

/// Maximum attempts to find a bit that the fault budget allows to flip.
const DRAWS_MAX: u32 = 20;

impl Disks<'_> {
    /// Returns whether the fault has taken effect already.
    pub(super) fn inject(&mut self, place: Place, fault: DiskFault) -> bool {
        let now_us = self.env.now_us;
        let host = &mut self.hosts[place];
        match fault {
            DiskFault::Rot(target) => return self.rot(place, target),
            DiskFault::Error(nth) => {
                self.env.tally.disk_errors += 1;
                host.disk.fail_call(nth);
                host.disk_faults.is_error_armed = true;
            }
            DiskFault::Death(death) => host.disk_faults.deaths.push_back(death),
            DiskFault::BadWrite(astray) => host.disk_faults.astray = Some(astray),
            DiskFault::LoseFile => return self.lose_file(place),
            DiskFault::Full { room, span_us } => {
                self.env.tally.disks_full += 1;
                // A short disk-full fault must not end a longer one that is still active.
                let until_us = &mut host.disk_faults.full_until_us;
                let is_full = *until_us > now_us;
                *until_us = (*until_us).max(now_us + span_us);
                let capacity = host.disk.used() + room;
                let earlier = if is_full { host.disk.faults.capacity } else { u64::MAX };
                host.disk.faults.capacity = capacity.min(earlier);
            }
            DiskFault::Slow { longest_us, span_us } => {
                self.env.tally.disks_slow += 1;
                host.disk_faults.was_slow_until_us = host.disk_faults.settled_us(now_us);
                host.disk_faults.slow_us = longest_us;
                host.disk_faults.slow_until_us = now_us + span_us;
            }
            DiskFault::Stuck(span_us) => {
                self.env.tally.disks_slow += 1;
                // What is already stuck stays so until its own time.
                let until_us = &mut host.disk_faults.stuck_until_us;
                *until_us = (now_us + span_us).max(*until_us);
            }
        }
        !matches!(fault, DiskFault::Error(_) | DiskFault::Death(_) | DiskFault::BadWrite(_))
    }

    /// Counts a directory operation on `file`, which may trigger a pending crash.
    pub(crate) fn on_directory_change(&mut self, place: Place, file: FileName) {
        let deaths = &mut self.hosts[place].disk_faults.deaths;
        let counts = |death: &&mut Death| match death.of {
            DirectoryOps::Any => true,
            DirectoryOps::Manifest => file == FileName::Manifest,
        };
        let Some(death) = deaths.front_mut().filter(counts) else { return };
        death.after = death.after.saturating_sub(1);
        if death.after > 0 {
            return;
        }
        let Death { how, back_us, .. } = *death;
        deaths.pop_front();
        self.env.books.inject("die_at_name", true);
        let dies = match how {
            CrashKind::Crash | CrashKind::Rot => Fault::Crash(place),
            CrashKind::PowerLoss => Fault::power_loss(place),
        };
        self.env.schedule(0, SimEvent::Fault(dies));
        if how == CrashKind::Rot {
            let rots = Fault::Disk(place, DiskFault::Rot(RotTarget::Last));
            self.env.schedule(back_us / 2, SimEvent::Fault(rots));
        }
        self.env.schedule(back_us, SimEvent::Fault(Fault::Start(place)));
    }

    fn rot(&mut self, place: Place, target: RotTarget) -> bool {
        let mut rng = self.env.rng_now(Family::Damage, place, 0);
        for _ in 0..DRAWS_MAX {
            let Some((file, offset)) = self.draw_byte(place, target, &mut rng) else { break };
            let bytes = match target {
                RotTarget::Sector => {
                    let start = offset / SECTOR_BYTES as u64 * SECTOR_BYTES as u64;
                    start..start + SECTOR_BYTES as u64
                }
                RotTarget::Anywhere
                | RotTarget::Record
                | RotTarget::Newest
                | RotTarget::Header
                | RotTarget::Sealed
                | RotTarget::Last => offset..offset + 1,
            };
            let last = bytes.end - 1;
            let Some(torn) = self.truth.ledger.torn_by(place, file, &bytes) else { continue };
            // No node can tell such corruption from a torn write, so it would be a silent loss.
            let is_spared = self.env.options.keeps_assumptions() && !torn.is_empty();
            if !is_spared
                && self.truth.ledger.is_settled(place, file, last)
                && self.may_damage(place, file, &bytes)
            {
                let mut changed = bytes.clone();
                if target == RotTarget::Sector {
                    // A record that has only zeros in the sector stays intact.
                    changed = self.hosts[place].disk.nonzero(file, &bytes);
                    self.hosts[place].disk.blank(file, &bytes);
                } else {
                    self.hosts[place].disk.rot(file, offset, rng.random());
                }
                // Recovery discards what looks like a torn tail, and no node can detect that loss.
                self.truth.ledger.note_false_ack(place, &torn);
                self.truth.history.note_lost("rot", place, torn);
                self.truth.ledger.note_corruption(place, file, &changed);
                self.env.tally.rotten_bits += 1;
                self.env.trace.note(
                    self.env.now_us,
                    Some(place),
                    "rot",
                    &offset.to_le_bytes(),
                    || format!("{target:?}, {file} at {bytes:?}"),
                );
                return true;
            }
        }
        false
    }

    fn draw_byte(
        &self,
        place: Place,
        target: RotTarget,
        rng: &mut Xoshiro256PlusPlus,
    ) -> Option<(FileName, u64)> {
        if target == RotTarget::Anywhere {
            let drawn = self.hosts[place].disk.draw_byte(rng, |_| true)?;
            return Some((drawn.file, drawn.offset));
        }
        let records = match target {
            RotTarget::Anywhere | RotTarget::Record => self.truth.ledger.all(place),
            RotTarget::Newest | RotTarget::Header | RotTarget::Sector => {
                self.truth.ledger.all_newest(place)
            }
            RotTarget::Sealed => {
                let mut records = self.truth.ledger.all(place);
                let newest = records.iter().map(|record| record.0).max();
                records.retain(|record| Some(record.0) != newest);
                records
            }
            RotTarget::Last => self.truth.ledger.all_last(place),
        };
        if records.is_empty() {
            return None;
        }
        let (file, offset, length) = records[rng.random_range(0..records.len())];
        let length = match target {
            RotTarget::Header => Inspected::header_bytes(),
            RotTarget::Sector => 1,
            RotTarget::Anywhere
            | RotTarget::Record
            | RotTarget::Newest
            | RotTarget::Sealed
            | RotTarget::Last => length,
        };
        Some((file, rng.random_range(offset..offset + length)))
    }

    /// Deletes a segment other than the newest; losing the newest would amount to a rollback.
    fn lose_file(&mut self, place: Place) -> bool {
        let files = self.hosts[place].disk.list().into_iter().map(|(file, _)| file);
        let mut files: Vec<FileName> =
            files.filter(|file| matches!(file, FileName::Segment(_))).collect();
        files.sort_unstable();
        files.pop();
        files.shuffle(&mut self.env.rng_now(Family::Damage, place, 1));
        let records = InspectedSegment::header_bytes()..u64::MAX;
        if let Some(file) = files.into_iter().find(|file| self.may_damage(place, *file, &records)) {
            self.truth.ledger.note_lost_file(place);
            let host = &mut self.hosts[place];
            host.disk.lose_files(|other| other == file);
            self.truth.ledger.after_loss(place, host.node, &host.disk);
            return true;
        }
        false
    }

    /// Whether these bytes may be corrupted; if so, charges them to the fault budget.
    pub(crate) fn may_damage(
        &mut self,
        place: Place,
        file: FileName,
        bytes: &std::ops::Range<u64>,
    ) -> bool {
        let replicas = self.truth.fewest_copies(self.hosts, place, None);
        let places = self.hosts.len();
        self.truth.budget.takes(&self.truth.ledger, place, places, replicas, (file, bytes))
    }
}

impl Planner<'_> {
    /// Picks one of the run's few faulty disks; the budget would spare all others anyway.
    pub(super) fn draw_bad_disk(&mut self) -> Place {
        let sites = self.options.sites();
        let places: Vec<Place> = if sites.is_empty() {
            (0..self.options.nodes).collect()
        } else {
            sites.places(self.rng.random_range(0..sites.len()))
        };
        let minority = usize::from(self.options.replicas).saturating_sub(1) / 2;
        let first = self.streams.at(Family::Damage, 0, 0, 0).random_range(0..places.len());
        places[(first + self.rng.random_range(0..minority.max(1))) % places.len()]
    }

    /// Picks the location of bit rot. Most runs stick to one kind, so that a loss whose extent the
    /// node cannot determine does not mask the handling of smaller losses.
    fn draw_rot_target(&mut self) -> RotTarget {
        let sort = self.streams.at(Family::Damage, 1, 0, 0).random_range(0..4_u8);
        let drawn = match sort {
            0 => self.rng.random_range(0..6_u8),
            sort => sort,
        };
        match drawn {
            1 => RotTarget::Newest,
            2 => RotTarget::Header,
            3 => RotTarget::Sector,
            4 => RotTarget::Sealed,
            5 => RotTarget::Anywhere,
            _ => RotTarget::Record,
        }
    }

    /// Corruption is detected only on reading, so some nodes restart soon after it. Rot while the
    /// node is down may hit the log's tail, which then looks torn.
    pub(super) fn draw_rot(&mut self) -> Plan {
        let place = self.draw_bad_disk();
        let target = self.draw_rot_target();
        let rot = Fault::Disk(place, DiskFault::Rot(target));
        let dies_us = self.rng.random_range(1_000..500_000);
        let back_us = dies_us + self.rng.random_range(1_000..1_000_000);
        let (dies, starts) = ((dies_us, Fault::Crash(place)), (back_us, Fault::Start(place)));
        match self.rng.random_range(0..6_u8) {
            0 | 1 => vec![(0, rot)],
            2 => vec![(0, rot), dies, starts],
            3 => vec![dies, (dies_us, rot), starts],
            _ => self.draw_torn_ends(place),
        }
    }

    /// Corrupts the log's tail just after a manifest change. Superseded records are then gone from
    /// the files, and the records that superseded them may be the last ones written.
    fn draw_torn_ends(&mut self, place: Place) -> Plan {
        let times = self.rng.random_range(1..=3);
        (0..times)
            .map(|_| self.draw_death(place, DirectoryOps::Manifest, 2, CrashKind::Rot))
            .collect()
    }

    /// Generates pairs of crashes: the first leaves unsynced directory entries, which the second
    /// may lose while recovery cleans up the directory. The entry of MANIFEST matters most.
    pub(super) fn draw_deaths(&mut self) -> Plan {
        let place = self.draw_place();
        let mut deaths = Vec::new();
        for _ in 0..self.rng.random_range(1..=3) {
            let (of, most) =
                [(DirectoryOps::Any, 8), (DirectoryOps::Manifest, 2), (DirectoryOps::Manifest, 2)]
                    [self.rng.random_range(0..3)];
            let first = self.draw_death(place, of, most, CrashKind::Crash);
            let next = [
                CrashKind::Crash,
                CrashKind::PowerLoss,
                CrashKind::PowerLoss,
                CrashKind::PowerLoss,
            ][self.rng.random_range(0..4)];
            deaths.extend([first, self.draw_death(place, DirectoryOps::Any, 2, next)]);
        }
        deaths
    }

    /// A crash at one of the next `most` directory operations.
    fn draw_death(
        &mut self,
        place: Place,
        of: DirectoryOps,
        most: u64,
        how: CrashKind,
    ) -> (u64, Fault) {
        let after = self.rng.random_range(1..=most);
        let back_us = self.rng.random_range(1_000..500_000);
        (0, Fault::Disk(place, DiskFault::Death(Death { after, of, how, back_us })))
    }

    pub(super) fn draw_disk_error(&mut self) -> Plan {
        let place = self.draw_place();
        let nth = self.rng.random_range(1..100);
        vec![(0, Fault::Disk(place, DiskFault::Error(nth)))]
    }

    pub(super) fn draw_bad_write(&mut self) -> Plan {
        let place = self.draw_bad_disk();
        let lost = self.rng.random();
        let astray = if lost { BadWrite::Lost } else { BadWrite::Misdirected };
        vec![(0, Fault::Disk(place, DiskFault::BadWrite(astray)))]
    }

    /// Identical nodes fill up together, so sometimes most disks are full until space is freed.
    pub(super) fn draw_disk_full(&mut self) -> Plan {
        let nodes = self.options.nodes;
        let first = self.draw_place();
        let (counts, spans_us) = match self.rng.random_range(0..8_u8) {
            0 | 1 => (nodes / 2 + 1..=nodes, 10_000_000..60_000_000),
            _ => (1..=1, 500_000..8_000_000),
        };
        let count = self.rng.random_range(counts);
        let span_us = self.rng.random_range(spans_us);
        let full = |ahead| {
            let room = self.rng.random_range(0..4 * self.options.segment_bytes);
            let place = (first + ahead) % nodes;
            (0, Fault::Disk(place, DiskFault::Full { room, span_us }))
        };
        (0..count).map(full).collect()
    }

    pub(super) fn draw_slow_disk(&mut self) -> Plan {
        let place = self.draw_place();
        let span_us = self.rng.random_range(500_000..8_000_000);
        let fault = match self.rng.random_range(0..4_u8) {
            0 => DiskFault::Stuck(span_us),
            drawn => {
                let longest = [1_000_000, 10_000_000, 100_000][usize::from(drawn) - 1];
                let longest_us = self.rng.random_range(1_000..=longest);
                DiskFault::Slow { longest_us, span_us }
            }
        };
        vec![(0, Fault::Disk(place, fault))]
    }
}
