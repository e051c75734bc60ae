//! Fault injection for requests with the `debug` flag, on nodes that allow it.
//!
//! Each such write has a 1 % probability of leaving the next sidecar file empty, so that recovery
//! must read the segment instead. The log itself is never touched.

use std::sync::atomic::{AtomicU64, Ordering};

use peerage_core::store::{DiskDone, DiskOp, FileName};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

/// One write in this many triggers a fault.
const ONE_IN: u32 = 100;
/// The maximum number of random draws; by then a fault is practically certain.
const DRAWS_MAX: u64 = 10_000;

/// Decides which sidecars are left empty.
#[derive(Debug)]
pub(super) struct Injection {
    random: Xoshiro256PlusPlus,
    /// The sidecar whose writes are being dropped.
    skipped: Option<FileName>,
}

impl Injection {
    pub(super) fn new(seed: u64) -> Self {
        Self { random: Xoshiro256PlusPlus::seed_from_u64(seed), skipped: None }
    }

    /// A fake result if `op` is to be skipped. `asked` counts the `debug` writes since the last
    /// sidecar was created.
    pub(super) fn instead(&mut self, op: &DiskOp, asked: &AtomicU64) -> Option<DiskDone> {
        match op {
            DiskOp::Create { file: file @ FileName::Sidecar(_), .. } => {
                let draws = asked.swap(0, Ordering::Relaxed).min(DRAWS_MAX);
                let fails = (0..draws).any(|_| self.random.random_range(0..ONE_IN) == 0);
                self.skipped = fails.then_some(*file);
                None
            }
            DiskOp::Write { file, .. } if self.skipped == Some(*file) => Some(DiskDone::Done),
            DiskOp::List
            | DiskOp::Create { .. }
            | DiskOp::Reserve { .. }
            | DiskOp::Write { .. }
            | DiskOp::Read { .. }
            | DiskOp::Sync { .. }
            | DiskOp::Rename { .. }
            | DiskOp::Remove { .. }
            | DiskOp::SyncDir
            | DiskOp::Space => None,
        }
    }

    /// The sidecar whose writes are being dropped.
    pub(super) fn skipped(&self) -> Option<FileName> {
        self.skipped
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    /// How many of `files` sidecars are skipped, with `writes` debug writes before each.
    fn skipped_of(files: u32, writes: u64) -> usize {
        let mut injection = Injection::new(1);
        let asked = AtomicU64::new(0);
        (0..files).filter(|&number| is_skipped(&mut injection, &asked, number, writes)).count()
    }

    fn is_skipped(injection: &mut Injection, asked: &AtomicU64, number: u32, writes: u64) -> bool {
        asked.fetch_add(writes, Ordering::Relaxed);
        let file = FileName::Sidecar(number);
        assert!(injection.instead(&DiskOp::Create { file, bytes: 0 }, asked).is_none());
        let write = |file| DiskOp::Write { file, offset: 0, parts: vec![Bytes::new()] };
        // The log is never touched.
        assert!(injection.instead(&write(FileName::Segment(number)), asked).is_none());
        assert!(injection.instead(&DiskOp::Sync { file }, asked).is_none());
        injection.instead(&write(file), asked).is_some()
    }

    #[test]
    fn one_write_in_a_hundred_skips_a_derived_file_and_nothing_else() {
        assert_eq!(skipped_of(1_000, 0), 0);
        let single = skipped_of(10_000, 1);
        assert!((50..200).contains(&single), "{single}");
        assert_eq!(skipped_of(100, 5_000), 100);
    }
}
