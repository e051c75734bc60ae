//! Tests of compaction throttling while clients write as fast as the WAL allows.

use super::disk::MemoryDisk;
use super::node::{Node, config};
use crate::hash::Key;
use crate::limits::SEGMENT_BYTES_FIRST;
use crate::shard::Table as _;
use crate::store::{FileName, WalConfig};

const SEGMENT_BYTES: u64 = 128 * 1024;
const COMPACTION_IDLE_MS: u64 = 10_000;

fn start() -> Node {
    let settings = WalConfig { calm_ms: COMPACTION_IDLE_MS, ..config(1, SEGMENT_BYTES) };
    Node::start(settings, MemoryDisk::default(), 0)
}

fn put(node: &mut Node, number: usize) {
    node.put(&Key::plain(format!("key {number}")), Some(&[7; 4_000]));
}

/// Runs one turn with `bytes` bytes pending for the WAL. Returns whether anything happened.
fn flood(node: &mut Node, keys: usize, bytes: usize) -> bool {
    while node.stores[0].undurable_bytes() < bytes {
        let number = node.draw(keys);
        put(node, number);
    }
    node.turn()
}

/// Regression: segment preparation and sidecars always came first and starved compaction. A million
/// keys took five times their live bytes, and kept growing.
#[test]
fn the_wal_does_not_outgrow_its_compaction() {
    const KEYS: usize = 300;
    let mut node = start();
    while node.wal.status().appended_bytes < 200 * SEGMENT_BYTES {
        assert!(flood(&mut node, KEYS, 60_000), "writes wait for nothing");
        let bytes: usize =
            node.disk.file_names().into_iter().map(|file| node.disk.bytes(file).len()).sum();
        let most = 2 * 4_100 * KEYS as u64 + 12 * SEGMENT_BYTES;
        assert!(bytes as u64 <= most, "{bytes} of {most}: {:?}", node.wal.status());
    }
    assert_eq!(node.restart().scan().len(), KEYS);
}

#[test]
fn segments_begin_short_and_get_long_where_few_keys_are_written_again() {
    let settings = WalConfig { calm_ms: COMPACTION_IDLE_MS, ..config(1, 2 * SEGMENT_BYTES_FIRST) };
    let mut node = Node::start(settings, MemoryDisk::default(), 0);
    let lengths = |node: &Node| -> Vec<u64> {
        node.wal
            .segments
            .files
            .values()
            .map(|held| held.segment.bytes / SEGMENT_BYTES_FIRST)
            .collect()
    };
    let (key, value) = (Key::plain("again"), vec![7; 1_000_000]);
    while node.wal.status().appended_bytes < 3 * SEGMENT_BYTES_FIRST {
        node.put(&key, Some(&value));
        node.settle();
    }
    assert_eq!(lengths(&node), [1, 1, 1, 1, 2]);
    assert_eq!(node.restart().scan().len(), 1);
}

#[test]
fn writes_continue_while_many_deletes_are_compacted() {
    let mut node = start();
    for number in 0..3_000 {
        put(&mut node, number);
        node.settle();
    }
    let segments = node.wal.status().segments;
    for number in (0..3_000).filter(|number| number % 4 > 0) {
        node.put(&Key::plain(format!("key {number}")), None);
    }
    let before = node.wal.status().appended_bytes;
    while node.wal.status().appended_bytes < before + 6 * SEGMENT_BYTES {
        assert!(flood(&mut node, 10, 60_000), "writes wait for nothing");
    }
    let status = node.wal.status();
    assert!((1..segments / 2).contains(&status.compactions), "{segments}: {status:?}");
}

/// Returns a node whose 3,000 keys were deleted at this rate until 1,000 were left, and the bytes
/// of its files before.
fn delete_most(keys_per_second: usize, calm_ms: u64) -> (Node, u64) {
    let settings = WalConfig { calm_ms, ..config(1, SEGMENT_BYTES) };
    let mut node = Node::start(settings, MemoryDisk::default(), 0);
    for number in 0..3_000 {
        put(&mut node, number);
        node.settle();
    }
    node.pass(calm_ms);
    let before = node.wal.status().file_bytes;
    for step in 0..2_000 {
        node.put(&Key::plain(format!("key {}", step * 7 % 3_000)), None);
        node.pass(1_000 / keys_per_second as u64);
    }
    (node, before)
}

/// Regression: a flush copied every record twice before it deleted it.
#[test]
fn a_mass_delete_is_compacted_after_its_end_even_if_writes_go_on() {
    let (mut node, before) = delete_most(20, COMPACTION_IDLE_MS);
    assert_eq!(node.wal.status().moved_bytes, 0);
    for _ in 0..21 {
        node.put(&Key::plain("busy"), Some(b"short"));
        node.pass(1_000);
    }
    let after = node.wal.status().file_bytes;
    assert!(after < before * 3 / 4, "{after} of {before}");
    assert_eq!(node.restart().scan().len(), 1_001);
}

#[test]
fn slow_deletes_are_compacted_as_they_go() {
    let (node, before) = delete_most(2, 1_000);
    let after = node.wal.status().file_bytes;
    assert!(after < before * 3 / 4, "{after} of {before}");
}

#[test]
fn steps_grow_with_what_is_appended_between_them() {
    let longest = |waiting_bytes| {
        let mut node = Node::start(config(1, 16 * SEGMENT_BYTES), MemoryDisk::default(), 0);
        let mut longest = 0;
        while node.wal.status().sidecars == 0 {
            let before = node.wal.status().surveyed_bytes;
            flood(&mut node, 1_000_000, waiting_bytes);
            longest = longest.max(node.wal.status().surveyed_bytes - before);
        }
        longest
    };
    assert!(longest(1) < 256 * 1024);
    assert!(longest(100_000) > 256 * 1024);
}

#[test]
fn a_sidecar_waits_a_bounded_time_for_an_idle_wal() {
    for (is_calm, seconds) in [(true, 10), (false, 60)] {
        let mut node = start();
        for number in 0..35 {
            put(&mut node, number);
            node.settle();
        }
        for second in 0..seconds {
            assert_eq!(node.wal.status().sidecars_due, 1, "after {second} s");
            let due = node.now.mono.plus_ms((seconds - second) * 1_000);
            assert!(node.wal.deadline().is_some_and(|at| at <= due));
            if !is_calm {
                node.put(&Key::plain("busy"), Some(b"short"));
            }
            node.pass(1_000);
        }
        assert_eq!(node.wal.status().sidecars_due, 0);
    }
}

#[test]
fn a_byte_that_cannot_be_read_does_not_cost_all_records_of_a_long_step() {
    let mut node = Node::start(config(1, 32 * SEGMENT_BYTES), MemoryDisk::default(), 0);
    node.disk.unreadable = Some((FileName::Segment(1), 24 * SEGMENT_BYTES));
    while node.stores[0].corrupt_reads() == 0 {
        assert_eq!(node.wal.status().sidecars, 0);
        flood(&mut node, 1_000_000, 200_000);
    }
    let damaged = node.stores[0].corrupt_reads();
    assert!(damaged <= 17, "{damaged} records are more than 64 KiB");
}
