//! A simulated disk with realistic crash behaviour.
//!
//! It keeps two images of everything: the page cache, which the process sees, and stable storage. A
//! process crash leaves both intact. A power loss keeps a random subset of the unsynced sectors, in
//! any order. Of the unsynced directory operations it keeps a random prefix or a random subset,
//! depending on the simulated file system.
//!
//! Other injected faults: failing reads, writes, fsyncs and directory operations; a full disk; bit
//! flips at rest or in one read; lost and misdirected writes; and lost files. After a failed fsync
//! the pages count as clean, as on ext4 and XFS, so a second fsync would falsely succeed. Latency
//! is modelled by the world, not here.
//!
//! Source of the model: Alagappan et al., "Protocol-Aware Recovery", FAST 2018, and Pillai et al.,
//! "All File Systems Are Not Created Equal", OSDI 2014.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use peerage_core::cluster::Restored;
use peerage_core::store::{DiskDone, DiskError, DiskOp, FileName};
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use super::network::strikes;
use crate::scenario::faults::Unsynced;
use crate::scenario::hardware::DiskFaults;

/// The sector size: the unit that a disk writes atomically.
pub(crate) const SECTOR_BYTES: usize = 512;

/// The disk of one node. It outlives the processes that use it.
#[derive(Clone, Debug, Default)]
pub(crate) struct SimDisk {
    /// The current fault rates.
    pub(crate) faults: DiskFaults,
    inodes: BTreeMap<u64, Inode>,
    next_inode: u64,
    names: BTreeMap<FileName, u64>,
    stable_names: BTreeMap<FileName, u64>,
    /// Changes to `names` since the last directory fsync, in order.
    unsynced_names: Vec<NameChange>,
    /// Number of operations until the injected failure.
    fails_in: Option<u64>,
    /// Loses or misdirects the next write, which is still acknowledged.
    astray: Option<WriteTarget>,
    /// Reads that failed or returned a flipped bit, since the counter was last reset.
    pub(crate) misreads: u64,
    /// The mark of a restored data directory, which a real node keeps in a file beside the log.
    pub(crate) restored: Option<Restored>,
}

/// The destination of a lost or misdirected write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteTarget {
    /// The write never reaches the disk.
    Nowhere,
    /// The write lands at this offset of the same file.
    At(u64),
}

#[derive(Clone, Debug, Default)]
struct Inode {
    cache: Vec<u8>,
    stable: Vec<u8>,
    /// Runs of sectors of `cache` that may differ from `stable`.
    dirty: Vec<Range<usize>>,
}

#[derive(Clone, Copy, Debug)]
enum NameChange {
    Bind(FileName, u64),
    Unbind(FileName),
}

/// A corrupted byte range, for the trace and the fault budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Damage {
    /// The affected file.
    pub(crate) file: FileName,
    /// Offset of the first affected byte.
    pub(crate) offset: u64,
    /// How many bytes may be wrong.
    pub(crate) bytes: u64,
}

impl SimDisk {
    /// Performs one operation, at its simulated completion time.
    pub(crate) fn perform(
        &mut self,
        op: DiskOp,
        rng: &mut Xoshiro256PlusPlus,
    ) -> Result<DiskDone, DiskError> {
        self.fails_in = self.fails_in.map(|left| left - 1);
        let fails = self.fails_in == Some(0);
        if fails {
            self.fails_in = None;
        }
        match op {
            DiskOp::Write { file, offset, parts } => {
                let fails = fails || strikes(rng, self.faults.write_error);
                self.write(file, offset, &parts, fails, rng)
            }
            DiskOp::Sync { file } => {
                let fails = fails || strikes(rng, self.faults.sync_error);
                self.sync(file, fails)
            }
            DiskOp::Read { file, offset, length } => {
                if fails || strikes(rng, self.faults.read_error) {
                    self.misreads += 1;
                    return Err(failed());
                }
                self.read(file, offset, length, rng)
            }
            DiskOp::SyncDir => {
                if fails || strikes(rng, self.faults.sync_error) {
                    return Err(failed());
                }
                self.stable_names.clone_from(&self.names);
                self.unsynced_names.clear();
                self.collect();
                Ok(DiskDone::Done)
            }
            DiskOp::Create { .. }
            | DiskOp::Reserve { .. }
            | DiskOp::List
            | DiskOp::Rename { .. }
            | DiskOp::Remove { .. }
            | DiskOp::Space
                if fails =>
            {
                Err(failed())
            }
            DiskOp::Create { file, bytes } | DiskOp::Reserve { file, bytes } => {
                if strikes(rng, self.faults.open_error) {
                    return Err(DiskError::Failed(String::from("too many open files")));
                }
                self.create(file, bytes)
            }
            DiskOp::List => Ok(DiskDone::Files(self.list())),
            DiskOp::Rename { from, to } => self.rename(from, to),
            DiskOp::Remove { file } => self.remove(file),
            DiskOp::Space => {
                let total = self.faults.capacity;
                Ok(DiskDone::Space { free: total.saturating_sub(self.used()), total })
            }
        }
    }

    /// Simulates a power loss; `unsynced` selects the sectors and directory operations that
    /// survive.
    pub(crate) fn lose_power(&mut self, unsynced: Unsynced, rng: &mut Xoshiro256PlusPlus) {
        for inode in self.inodes.values_mut() {
            inode.lose_power(unsynced, rng);
        }
        let changes = std::mem::take(&mut self.unsynced_names);
        let kept = rng.random_range(0..=changes.len());
        for (index, change) in changes.into_iter().enumerate() {
            let survives = match unsynced {
                Unsynced::Random if self.faults.reorder_directory_ops => rng.random(),
                Unsynced::Random => index < kept,
                Unsynced::None => false,
                Unsynced::All => true,
            };
            if survives {
                apply(&mut self.stable_names, change);
            }
        }
        self.names.clone_from(&self.stable_names);
        self.collect();
    }

    /// Picks a uniformly random `eligible` file, and a uniformly random byte in it.
    pub(crate) fn draw_byte(
        &self,
        rng: &mut Xoshiro256PlusPlus,
        eligible: impl Fn(FileName) -> bool,
    ) -> Option<Damage> {
        let files: Vec<(FileName, u64)> =
            self.list().into_iter().filter(|&(file, bytes)| eligible(file) && bytes > 0).collect();
        if files.is_empty() {
            return None;
        }
        let (file, bytes) = files[rng.random_range(0..files.len())];
        Some(Damage { file, offset: rng.random_range(0..bytes), bytes: 1 })
    }

    /// Flips one bit at rest, in both images.
    pub(crate) fn rot(&mut self, file: FileName, offset: u64, bit: u8) {
        let Ok(inode) = self.inode(file) else { return };
        let offset = usize::try_from(offset).expect("a simulated offset fits memory");
        for image in [&mut inode.cache, &mut inode.stable] {
            if let Some(byte) = image.get_mut(offset) {
                *byte ^= 1 << (bit % 8);
            }
        }
    }

    /// The part of a byte range that zeroing would change: from its first other byte to its last.
    pub(crate) fn nonzero(&mut self, file: FileName, bytes: &Range<u64>) -> Range<u64> {
        let Ok(inode) = self.inode(file) else { return 0..0 };
        let byte = |offset: u64| inode.cache.get(usize::try_from(offset).ok()?);
        let mut found = bytes.clone().filter(|&offset| byte(offset).is_some_and(|&it| it != 0));
        let Some(first) = found.next() else { return 0..0 };
        first..found.next_back().unwrap_or(first) + 1
    }

    /// Zeroes a byte range, in both images.
    pub(crate) fn blank(&mut self, file: FileName, bytes: &Range<u64>) {
        let Ok(inode) = self.inode(file) else { return };
        let place = |offset| usize::try_from(offset).expect("a simulated offset fits memory");
        for image in [&mut inode.cache, &mut inode.stable] {
            let end = place(bytes.end).min(image.len());
            image[place(bytes.start).min(end)..end].fill(0);
        }
    }

    /// Stops injecting faults; existing corruption remains.
    pub(crate) fn heal(&mut self) {
        self.faults = DiskFaults {
            reorder_directory_ops: self.faults.reorder_directory_ops,
            ..Default::default()
        };
        self.fails_in = None;
        self.astray = None;
    }

    /// Makes the `nth` operation from now fail; 1 is the next.
    pub(crate) fn fail_call(&mut self, nth: u64) {
        self.fails_in = Some(nth.max(1));
    }

    /// Loses or misdirects the next write, which is still acknowledged.
    pub(crate) fn misdirect(&mut self, instead: WriteTarget) {
        self.astray = Some(instead);
    }

    /// The contents on stable storage of a file that the process can see.
    pub(crate) fn stable(&self, file: FileName) -> Option<&[u8]> {
        let inode = self.names.get(&file)?;
        Some(&self.inodes.get(inode)?.stable)
    }

    /// Deletes these files and their directory entries from both images.
    pub(crate) fn lose_files(&mut self, is_lost: impl Fn(FileName) -> bool) {
        self.names.retain(|&file, _| !is_lost(file));
        self.stable_names.retain(|&file, _| !is_lost(file));
        self.collect();
    }

    /// Bytes in use.
    pub(crate) fn used(&self) -> u64 {
        self.names.values().map(|inode| self.inodes[inode].cache.len() as u64).sum()
    }

    /// Every file that the process can see, with its length.
    pub(crate) fn list(&self) -> Vec<(FileName, u64)> {
        self.names
            .iter()
            .map(|(&file, inode)| (file, self.inodes[inode].cache.len() as u64))
            .collect()
    }

    fn create(&mut self, file: FileName, bytes: u64) -> Result<DiskDone, DiskError> {
        if self.used().saturating_add(bytes) > self.faults.capacity {
            return Err(DiskError::Full);
        }
        let length = usize::try_from(bytes).expect("a simulated file fits memory");
        let inode = self.next_inode;
        self.next_inode += 1;
        let made = Inode { cache: vec![0; length], stable: vec![0; length], dirty: Vec::new() };
        self.inodes.insert(inode, made);
        self.change_name(NameChange::Bind(file, inode));
        Ok(DiskDone::Done)
    }

    fn write(
        &mut self,
        file: FileName,
        offset: u64,
        parts: &[Bytes],
        fails: bool,
        rng: &mut Xoshiro256PlusPlus,
    ) -> Result<DiskDone, DiskError> {
        let mut start = usize::try_from(offset).expect("a simulated offset fits memory");
        let bytes: usize = parts.iter().map(Bytes::len).sum();
        let grows = (start + bytes) as u64;
        let length = self.inode(file)?.cache.len() as u64;
        if grows > length && self.used() + (grows - length) > self.faults.capacity {
            return Err(DiskError::Full);
        }
        if fails {
            let reached = rng.random_range(0..=bytes);
            self.inode(file)?.write(start, &parts.concat()[..reached]);
            return Err(failed());
        }
        match self.astray.take() {
            Some(WriteTarget::Nowhere) => return Ok(DiskDone::Done),
            Some(WriteTarget::At(offset)) => {
                start = usize::try_from(offset).expect("a simulated offset fits memory");
            }
            None => {}
        }
        let inode = self.inode(file)?;
        for part in parts {
            inode.write(start, part);
            start += part.len();
        }
        Ok(DiskDone::Done)
    }

    fn read(
        &mut self,
        file: FileName,
        offset: u64,
        length: u32,
        rng: &mut Xoshiro256PlusPlus,
    ) -> Result<DiskDone, DiskError> {
        let flips = strikes(rng, self.faults.read_flip);
        let cache = &self.inode(file)?.cache;
        let start = usize::try_from(offset).unwrap_or(usize::MAX).min(cache.len());
        let end = start.saturating_add(length as usize).min(cache.len());
        let mut bytes = cache[start..end].to_vec();
        if flips && !bytes.is_empty() {
            self.misreads += 1;
            let index = rng.random_range(0..bytes.len());
            bytes[index] ^= 1 << rng.random_range(0..8_u8);
        }
        Ok(DiskDone::Bytes(Bytes::from(bytes)))
    }

    fn sync(&mut self, file: FileName, fails: bool) -> Result<DiskDone, DiskError> {
        let inode = self.inode(file)?;
        if fails {
            // The kernel marks the pages clean all the same: no later sync will store them.
            inode.dirty.clear();
            return Err(failed());
        }
        inode.sync();
        Ok(DiskDone::Done)
    }

    fn rename(&mut self, from: FileName, to: FileName) -> Result<DiskDone, DiskError> {
        let inode = *self.names.get(&from).ok_or(DiskError::NotFound)?;
        self.change_name(NameChange::Unbind(from));
        self.change_name(NameChange::Bind(to, inode));
        Ok(DiskDone::Done)
    }

    fn remove(&mut self, file: FileName) -> Result<DiskDone, DiskError> {
        if !self.names.contains_key(&file) {
            return Err(DiskError::NotFound);
        }
        self.change_name(NameChange::Unbind(file));
        Ok(DiskDone::Done)
    }

    fn inode(&mut self, file: FileName) -> Result<&mut Inode, DiskError> {
        let inode = self.names.get(&file).ok_or(DiskError::NotFound)?;
        Ok(self.inodes.get_mut(inode).expect("a directory entry has an inode"))
    }

    fn change_name(&mut self, change: NameChange) {
        apply(&mut self.names, change);
        self.unsynced_names.push(change);
    }

    /// Frees inodes that no directory entry can reach, now or after a power loss.
    fn collect(&mut self) {
        let mut reachable: Vec<u64> =
            self.names.values().chain(self.stable_names.values()).copied().collect();
        reachable.extend(self.unsynced_names.iter().filter_map(|change| match change {
            NameChange::Bind(_, inode) => Some(*inode),
            NameChange::Unbind(_) => None,
        }));
        self.inodes.retain(|inode, _| reachable.contains(inode));
    }
}

impl Inode {
    fn write(&mut self, start: usize, bytes: &[u8]) {
        let end = start + bytes.len();
        if end > self.cache.len() {
            self.cache.resize(end, 0);
        }
        self.cache[start..end].copy_from_slice(bytes);
        if !bytes.is_empty() {
            self.dirty.push(start / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES));
        }
    }

    fn sync(&mut self) {
        self.stable.resize(self.cache.len(), 0);
        for sectors in std::mem::take(&mut self.dirty) {
            self.store(sectors);
        }
    }

    fn lose_power(&mut self, unsynced: Unsynced, rng: &mut Xoshiro256PlusPlus) {
        let dirty: BTreeSet<usize> =
            std::mem::take(&mut self.dirty).into_iter().flatten().collect();
        for sector in dirty {
            let survives = match unsynced {
                Unsynced::Random => rng.random(),
                Unsynced::None => false,
                Unsynced::All => true,
            };
            if survives {
                let end = ((sector + 1) * SECTOR_BYTES).min(self.cache.len());
                if self.stable.len() < end {
                    self.stable.resize(end, 0);
                }
                self.store(sector..sector + 1);
            }
        }
        self.cache.clone_from(&self.stable);
    }

    fn store(&mut self, sectors: Range<usize>) {
        let start = sectors.start * SECTOR_BYTES;
        let end = (sectors.end * SECTOR_BYTES).min(self.cache.len());
        self.stable[start..end].copy_from_slice(&self.cache[start..end]);
    }
}

fn failed() -> DiskError {
    DiskError::Failed(String::from("input/output error"))
}

fn apply(names: &mut BTreeMap<FileName, u64>, change: NameChange) {
    match change {
        NameChange::Bind(file, inode) => names.insert(file, inode),
        NameChange::Unbind(file) => names.remove(&file),
    };
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    const FILE: FileName = FileName::Segment(1);

    fn write(offset: u64, bytes: &'static [u8]) -> DiskOp {
        DiskOp::Write { file: FILE, offset, parts: vec![Bytes::from_static(bytes)] }
    }

    fn contents(disk: &mut SimDisk, rng: &mut Xoshiro256PlusPlus) -> Option<Bytes> {
        match disk.perform(DiskOp::Read { file: FILE, offset: 0, length: 4096 }, rng) {
            Ok(DiskDone::Bytes(bytes)) => Some(bytes),
            Ok(other) => panic!("a read returns bytes, not {other:?}"),
            Err(_) => None,
        }
    }

    #[test]
    fn power_loss_keeps_synced_data_and_may_drop_the_rest() {
        let (mut kept, mut gone) = (0, 0);
        for seed in 0..100 {
            let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
            let mut disk = SimDisk::default();
            for op in [
                DiskOp::Create { file: FILE, bytes: 2048 },
                DiskOp::SyncDir,
                write(0, b"synced"),
                DiskOp::Sync { file: FILE },
                write(1024, b"unsynced"),
            ] {
                assert!(disk.perform(op, &mut rng).is_ok());
            }
            disk.lose_power(Unsynced::Random, &mut rng);
            let after = contents(&mut disk, &mut rng).expect("its name was synced");
            assert_eq!(&after[..6], b"synced");
            match &after[1024..1032] {
                b"unsynced" => kept += 1,
                rest => {
                    assert_eq!(rest, [0; 8]);
                    gone += 1;
                }
            }
        }
        assert!(kept > 20 && gone > 20, "{kept} kept, {gone} gone");
    }

    #[test]
    fn a_file_may_vanish_without_a_directory_fsync() {
        let vanished = (0..100)
            .filter(|&seed| {
                let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
                let mut disk = SimDisk::default();
                assert!(disk.perform(DiskOp::Create { file: FILE, bytes: 512 }, &mut rng).is_ok());
                disk.lose_power(Unsynced::Random, &mut rng);
                contents(&mut disk, &mut rng).is_none()
            })
            .count();
        assert!((20..80).contains(&vanished), "{vanished} of 100");
    }

    #[test]
    fn an_fsync_after_a_failed_one_falsely_succeeds() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut disk = SimDisk::default();
        for op in [DiskOp::Create { file: FILE, bytes: 512 }, DiskOp::SyncDir, write(0, b"x")] {
            assert!(disk.perform(op, &mut rng).is_ok());
        }
        disk.faults.sync_error = 1_000_000;
        assert!(disk.perform(DiskOp::Sync { file: FILE }, &mut rng).is_err());
        disk.faults.sync_error = 0;
        assert!(disk.perform(DiskOp::Sync { file: FILE }, &mut rng).is_ok());
        disk.lose_power(Unsynced::Random, &mut rng);
        assert_eq!(contents(&mut disk, &mut rng).expect("its name was synced")[0], 0);
    }

    #[test]
    fn a_full_disk_refuses_writes_until_a_file_is_removed() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut disk = SimDisk::default();
        disk.faults.capacity = 1024;
        assert!(disk.perform(DiskOp::Create { file: FILE, bytes: 1024 }, &mut rng).is_ok());
        let second = DiskOp::Create { file: FileName::Segment(2), bytes: 1 };
        assert_eq!(disk.perform(second.clone(), &mut rng), Err(DiskError::Full));
        assert!(disk.perform(DiskOp::Remove { file: FILE }, &mut rng).is_ok());
        assert!(disk.perform(second, &mut rng).is_ok());
    }

    fn filled(rng: &mut Xoshiro256PlusPlus) -> SimDisk {
        let mut disk = SimDisk::default();
        for op in [
            DiskOp::Create { file: FILE, bytes: 2048 },
            DiskOp::SyncDir,
            write(0, b"first"),
            DiskOp::Sync { file: FILE },
        ] {
            assert!(disk.perform(op, rng).is_ok());
        }
        disk
    }

    #[test]
    fn the_nth_call_fails_and_no_other() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut disk = filled(&mut rng);
        disk.fail_call(3);
        let results: Vec<bool> =
            (0..5).map(|_| disk.perform(DiskOp::Sync { file: FILE }, &mut rng).is_ok()).collect();
        assert_eq!(results, [true, true, false, true, true]);
    }

    #[test]
    fn bit_rot_is_permanent_and_a_misread_is_transient() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut disk = filled(&mut rng);
        disk.faults.read_flip = 1_000_000;
        let before = disk.stable(FILE).expect("it is there").to_vec();
        assert_ne!(contents(&mut disk, &mut rng).expect("its name was synced"), before);
        disk.faults.read_flip = 0;
        assert_eq!(contents(&mut disk, &mut rng).expect("its name was synced"), before);
        let damage = disk.draw_byte(&mut rng, |file| file == FILE).expect("there is a file");
        disk.rot(FILE, damage.offset, 3);
        disk.lose_power(Unsynced::Random, &mut rng);
        let after = contents(&mut disk, &mut rng).expect("its name was synced");
        let wrong: Vec<usize> = (0..before.len()).filter(|&at| before[at] != after[at]).collect();
        assert_eq!(wrong, [usize::try_from(damage.offset).expect("it fits")]);
    }

    #[test]
    fn zeroing_a_sector_leaves_its_neighbours_intact() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut disk = filled(&mut rng);
        for op in [write(512, &[7; 1_024]), DiskOp::Sync { file: FILE }] {
            assert!(disk.perform(op, &mut rng).is_ok());
        }
        assert_eq!(disk.nonzero(FILE, &(256..2_048)), 512..1_536);
        disk.blank(FILE, &(512..1_024));
        disk.lose_power(Unsynced::Random, &mut rng);
        let after = contents(&mut disk, &mut rng).expect("its name was synced");
        assert_eq!(&after[..5], b"first");
        assert_eq!((&after[512..1_024], &after[1_024..1_536]), (&[0; 512][..], &[7; 512][..]));
    }

    #[test]
    fn a_lost_or_misdirected_write_reports_success() {
        for instead in [WriteTarget::Nowhere, WriteTarget::At(1024)] {
            let mut rng = Xoshiro256PlusPlus::seed_from_u64(3);
            let mut disk = filled(&mut rng);
            disk.misdirect(instead);
            for op in [write(0, b"later"), DiskOp::Sync { file: FILE }] {
                assert!(disk.perform(op, &mut rng).is_ok());
            }
            let stored = disk.stable(FILE).expect("it is there");
            assert_eq!(&stored[..5], b"first", "{instead:?}");
            assert_eq!(&stored[1024..1029] == b"later", instead == WriteTarget::At(1024));
        }
    }

    #[test]
    fn power_loss_can_keep_all_or_none_of_the_unsynced_data() {
        for (unsynced, is_left) in [(Unsynced::None, false), (Unsynced::All, true)] {
            let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
            let mut disk = filled(&mut rng);
            assert!(disk.perform(write(0, &[7; 4 * SECTOR_BYTES]), &mut rng).is_ok());
            disk.lose_power(unsynced, &mut rng);
            let after = contents(&mut disk, &mut rng).expect("its name was synced");
            let sectors = after.chunks(SECTOR_BYTES).take(4);
            let is_new = |sector: &[u8]| sector == [7; SECTOR_BYTES];
            assert!(sectors.map(is_new).all(|new| new == is_left), "{unsynced:?}");
        }
    }

    #[test]
    fn a_lost_file_stays_lost_after_power_loss() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut disk = filled(&mut rng);
        disk.lose_files(|file| file == FILE);
        assert!(contents(&mut disk, &mut rng).is_none());
        disk.lose_power(Unsynced::Random, &mut rng);
        assert!(contents(&mut disk, &mut rng).is_none());
    }
}
