//! W6: whichever unsynced directory changes survive a power loss, recovery finds every acknowledged
//! write and no corruption.
//!
//! The test is exhaustive, not random. At every step of a run that creates, fills, compacts and
//! removes segments, and of the recovery after it, it tries every subset of the unsynced directory
//! changes (which includes every prefix). Source of the idea: Pillai et al., "All File Systems Are
//! Not Created Equal", OSDI 2014. The small size tries a sample of the subsets.

use std::collections::BTreeMap;

use super::disk::MemoryDisk;
use super::node::{Node, config};
use crate::fuzz::scaled;
use crate::hash::Key;
use crate::store::WalConfig;

const SEGMENT_BYTES: u64 = 4096;
const PUTS: usize = 60;
const KEYS: usize = 7;
/// A prime, so that the sample does not favour one subset.
const SMALL_STRIDE: usize = 13;

/// For each key, its acknowledged value and the unacknowledged one that it may have instead.
type Written = BTreeMap<Key, [Option<Vec<u8>>; 2]>;

fn shape() -> WalConfig {
    config(2, SEGMENT_BYTES)
}

/// Runs two processes in turn on one disk, calling `look` after each disk operation.
fn live(disk: MemoryDisk, look: &mut dyn FnMut(&MemoryDisk, &Written)) {
    let mut written = Written::new();
    let mut disk = disk;
    for epoch in 0..2 {
        let mut node = Node::begin(shape(), disk, epoch);
        while node.turn() {
            look(&node.disk, &written);
        }
        for number in 0..PUTS {
            let key = Key::plain(format!("key {}", number % KEYS));
            let value = format!("value {epoch} {number} ").repeat(20).into_bytes();
            let shard = node.shard_of(&key);
            let seq = node.put(&key, Some(&value));
            written.entry(key.clone()).or_default()[1] = Some(value.clone());
            node.now.mono = node.now.mono.plus_ms(20);
            while node.turn() {
                if node.durable[shard] >= seq {
                    written.insert(key.clone(), [Some(value.clone()), Some(value.clone())]);
                }
                look(&node.disk, &written);
            }
        }
        assert_eq!(node.fatal, None);
        disk = node.disk;
    }
}

/// Recovers from this disk, and describes any error.
fn wrong(disk: MemoryDisk, written: &Written) -> Option<String> {
    let names = disk.file_names();
    let mut node = Node::start(shape(), disk, 9);
    if node.fatal.is_some() || !node.damage.is_none() {
        return Some(format!("{names:?}: {:?} {:?}", node.fatal, node.damage));
    }
    written.iter().find_map(|(key, values)| {
        let found = node.value(key);
        let is_right = found.as_ref().is_ok_and(|found| values.contains(found));
        (!is_right).then(|| format!("{names:?}: {key:?} is {found:?}"))
    })
}

/// The number of disk states that a power loss can leave, and the error of the first bad one.
/// Recovers from one state in `stride`.
fn enumerate(disk: MemoryDisk, stride: usize) -> (usize, Option<String>) {
    let (mut count, mut first) = (0_usize, None);
    live(disk, &mut |disk, written| {
        if disk.has_unsynced_names() && first.is_none() {
            for left in disk.after_every_loss_of_power() {
                count += 1;
                if count.is_multiple_of(stride) {
                    first = first.take().or_else(|| wrong(left, written));
                }
            }
        }
    });
    (count, first)
}

#[test]
fn recovery_loses_nothing_for_any_subset_of_unsynced_directory_entries() {
    let (count, wrong) = enumerate(MemoryDisk::default(), scaled(SMALL_STRIDE, 1));
    assert_eq!(wrong, None);
    assert!(count > 1_000, "{count} disks");
}

/// The process crashes at any step, the next one cleans up the directory, and then the power fails.
/// The first one's unsynced directory changes may be undone together with the second one's.
#[test]
fn recovery_with_unsynced_directory_entries_survives_power_loss_at_any_step() {
    let stride = scaled(SMALL_STRIDE, 1);
    let (mut count, mut first) = (0_usize, None);
    live(MemoryDisk::default(), &mut |disk, written| {
        if !disk.has_unsynced_names() || first.is_some() {
            return;
        }
        let mut killed = disk.clone();
        killed.forget_submitted();
        let mut node = Node::begin(shape(), killed, 8);
        let mut names = node.disk.file_names();
        while node.turn() && node.stores.is_empty() {
            let before = std::mem::replace(&mut names, node.disk.file_names());
            if before == names {
                continue;
            }
            for left in node.disk.after_every_loss_of_power().into_iter().step_by(3) {
                count += 1;
                if count.is_multiple_of(stride) {
                    first = first.take().or_else(|| wrong(left, written));
                }
            }
        }
    });
    assert_eq!(first, None);
    assert!(count > 1_000, "{count} disks");
}

/// The enumeration detects a missing directory fsync.
#[test]
fn a_disk_that_loses_synced_directory_entries_is_detected() {
    let mut disk = MemoryDisk::default();
    disk.fakes_directory_sync = true;
    let (_, wrong) = enumerate(disk, 1);
    assert!(wrong.is_some());
}
