//! Directed compaction scenarios that random runs rarely reach.

use super::disk::MemoryDisk;
use super::node::{Node, config, partition_of};
use crate::causality::{Actor, Dot, PartitionClock};
use crate::config::Durability;
use crate::hash::Key;
use crate::shard::{Lookup, ShardId, Table as _};
use crate::store::format::segment::decode_manifest;
use crate::store::{DiskDone, DiskOp, FileName, WalConfig};

const SEGMENT_BYTES: u64 = 4096;

fn filler(number: usize) -> Key {
    Key::plain(format!("filler {}", number % 3))
}

fn key_of_shard(shard: u16) -> Key {
    let mut keys = (0..).map(|number| Key::plain(format!("key {number}")));
    keys.find(|key| partition_of(key).0 % 2 == shard).unwrap()
}

/// Writes until `compactions` segments have been compacted.
fn churn(node: &mut Node, compactions: u64) {
    for number in 0..1_000 {
        if node.wal.status().compactions >= compactions {
            return;
        }
        node.put(&filler(number), Some(&[7; 150]));
        node.settle();
    }
    panic!("nothing is compacted: {:?}", node.wal.status());
}

/// Under overwrites, old segments keep losing live records, so a later compaction copies less.
#[test]
fn compaction_waits_for_an_idle_wal_or_for_low_space() {
    let mut settings = config(1, SEGMENT_BYTES);
    settings.calm_ms = 10_000;
    let mut node = Node::start(settings, MemoryDisk::default(), 0);
    while node.wal.status().segments < 3 {
        node.put(&filler(0), Some(&[7; 150]));
        node.settle();
    }
    node.pass(9_000);
    assert_eq!(node.wal.status().compactions, 0);
    node.pass(1_000);
    assert_eq!(node.wal.status().compactions, 1);
    churn(&mut node, 2);
    assert!(node.wal.status().file_bytes <= 5 * SEGMENT_BYTES);
}

#[test]
fn under_writes_compaction_does_only_what_space_requires() {
    let mut settings = config(1, SEGMENT_BYTES);
    settings.calm_ms = 10_000;
    let mut node = Node::start(settings, MemoryDisk::default(), 0);
    churn(&mut node, 1);
    let status = node.wal.status();
    assert_eq!(status.compactions, 1, "the other full segment goes on dying: {status:?}");
    node.pass(10_000);
    assert_eq!(node.wal.status().compactions, 2, "but not when nothing is written");
}

/// A record may be dropped only once its replacement is durable. Here the replacement is queued
/// behind a batch whose other part never arrives, a compaction runs, and then the process crashes.
#[test]
fn a_record_stays_until_its_replacement_is_durable() {
    let mut node = Node::start(config(2, SEGMENT_BYTES), MemoryDisk::default(), 0);
    let (kept, other) = (key_of_shard(0), key_of_shard(1));
    node.put(&kept, Some(b"acknowledged"));
    // Overwrite the rest of the first segment, so that it is worth compacting.
    for number in 0..40 {
        node.put(&other, Some(&[number; 150]));
        node.settle();
        if node.wal.status().segments > 2 {
            break;
        }
    }
    let waiting = node.record(&filler(0), Some(b"half a batch"));
    node.put_part(0, vec![waiting], Some((1, 2)));
    let replacement = node.record(&kept, Some(b"never acknowledged"));
    node.put_part(0, vec![replacement], None);
    for number in 0..200 {
        node.put(&other, Some(&[number; 150]));
        node.settle();
    }
    assert_eq!(node.value(&kept), Ok(Some(b"never acknowledged".to_vec())));
    let mut node = node.crash(true);
    assert!(node.damage.is_none());
    assert_eq!(node.value(&kept), Ok(Some(b"acknowledged".to_vec())));
}

/// A value deleted before it is durable is freed only when its shard learns its location. A
/// compaction that did not wait for that would copy the value and drop the tombstone.
#[test]
fn a_deleted_value_is_not_copied_even_if_its_shard_reports_late() {
    let mut node = Node::start(config(2, SEGMENT_BYTES), MemoryDisk::default(), 0);
    let (deleted, other) = (key_of_shard(0), key_of_shard(1));
    node.put(&deleted, Some(b"must not return"));
    node.put(&deleted, None);
    node.wal.submit(ShardId(0), node.stores[0].take_batch().unwrap());
    node.late_shard = Some(0);
    while !node.wal.status().is_compacting {
        node.put(&other, Some(&[7; 150]));
        node.settle();
    }
    node.late_shard = None;
    churn(&mut node, 1);
    let mut node = node.restart();
    assert!(!node.disk.file_names().contains(&FileName::Segment(1)), "it is compacted");
    assert_eq!(node.value(&deleted), Ok(None));
}

/// A compaction drops the versions that the last record replaced. If a bad sector then destroys
/// that record and its neighbours, recovery must not conclude that the key never existed (random
/// seed 430).
#[test]
fn a_bad_sector_loses_no_key() {
    let mut node = Node::start(config(1, 4 * SEGMENT_BYTES), MemoryDisk::default(), 0);
    let key = Key::plain("key");
    for number in 0..250 {
        node.put(&key, Some(&[number; 150]));
        node.settle();
        if node.wal.status().compactions < 3 {
            continue;
        }
        let holds = |file: FileName| {
            let bytes = node.disk.bytes(file);
            bytes.windows(150).position(|bytes| bytes == [number; 150]).map(|at| (file, at))
        };
        let (file, at) = node.disk.file_names().into_iter().find_map(holds).unwrap();
        node.disk.damage(file, |bytes| bytes[at..at + 1_024].fill(0));
        assert!(node.restart().damage.unnamed, "the replica must be rebuilt");
        return;
    }
    panic!("nothing is compacted: {:?}", node.wal.status());
}

#[test]
fn a_segment_stays_while_a_read_is_under_way_in_it() {
    let mut settings = config(1, SEGMENT_BYTES);
    settings.cache_bytes = 0;
    let mut node = Node::start(settings, MemoryDisk::default(), 0);
    let key = Key::plain("read slowly");
    node.put(&key, Some(b"a value"));
    node.settle();
    for _ in 0..2 {
        // Recently written records are not pinned for long.
        node.stores[0].take_batch();
    }
    assert_eq!(node.stores[0].get(&key).0, Lookup::Cold);
    let read = node.stores[0].take_reads()[0];
    let compacted = |node: &Node| node.wal.status().compactions;
    for number in 0..100 {
        node.put(&filler(number), Some(&[7; 150]));
        node.settle();
    }
    assert_eq!(compacted(&node), 0, "the first segment is waited for");
    assert!(node.disk.file_names().contains(&read.file));
    let op = DiskOp::Read { file: read.file, offset: read.offset, length: read.length };
    let result = node.disk.perform(op);
    assert_eq!(node.stores[0].on_read(read.id, result), Some(key.token));
    node.settle();
    assert!(compacted(&node) > 0);
    assert!(!node.disk.file_names().contains(&read.file), "it is gone now");
    assert_eq!(node.value(&key), Ok(Some(b"a value".to_vec())));
}

#[test]
fn the_next_segment_is_more_urgent_as_the_active_one_fills_or_if_writes_never_wait() {
    let need = |durability| {
        let settings = WalConfig { durability, ..config(1, SEGMENT_BYTES) };
        let mut node = Node::start(settings, MemoryDisk::default(), 0);
        node.put(&filler(0), Some(&[7; 150]));
        node.settle();
        node.wal.need_percent()
    };
    assert!((1..20).contains(&need(Durability::Always)));
    assert!((1..20).contains(&need(Durability::Interval)));
    assert_eq!(need(Durability::Os), 100);
}

/// A WAL fsync waits for the writes queued before it in the device, so writing a whole segment
/// before its first fsync would stall every writer.
#[test]
fn a_new_segment_is_synced_while_it_is_written() {
    const LONG_SEGMENT_BYTES: u64 = 2 * 1024 * 1024;
    let mut node = Node::start(config(1, LONG_SEGMENT_BYTES), MemoryDisk::default(), 0);
    let mut most = 0;
    for number in 0..5_000 {
        let key = Key::plain(format!("key {}", if number % 2 == 0 { number } else { 1 }));
        node.put(&key, Some(&[7; 1_000]));
        if number % 100 == 0 {
            while node.turn() {
                let is_new = |file| matches!(file, FileName::Prepared(_));
                most = most.max(node.disk.unsynced_bytes(is_new));
            }
        }
    }
    let status = node.wal.status();
    assert!(status.moved_bytes > 1024 * 1024, "{status:?}");
    assert!((128 * 1024..320 * 1024).contains(&most), "{most}");
}

#[test]
fn small_cold_segments_are_merged() {
    [0, 10_000].into_iter().for_each(merge_small_segments);
}

fn merge_small_segments(calm_ms: u64) {
    let settings = WalConfig { calm_ms, ..config(1, SEGMENT_BYTES) };
    let mut node = Node::start(settings, MemoryDisk::default(), 0);
    let mut rare = Vec::new();
    for number in 0..60 {
        let key = Key::plain(format!("rare {number}"));
        node.put(&key, Some(&[1; 20]));
        rare.push(key);
        let compactions = node.wal.status().compactions;
        churn(&mut node, compactions + 1);
    }
    node.pass(20);
    let status = node.wal.status();
    assert!(status.segments < 14, "{status:?}");
    let mut node = node.restart();
    for key in rare {
        assert_eq!(node.value(&key), Ok(Some(vec![1; 20])));
    }
}

/// Covers records longer than a compaction slice, and records that span slice boundaries.
#[test]
fn long_records_are_moved_too() {
    let mut settings = config(2, 4 * 1024 * 1024);
    settings.cache_bytes = 0;
    let mut node = Node::start(settings, MemoryDisk::default(), 0);
    let mut kept = Vec::new();
    for number in 0..24_u8 {
        let length = if number % 7 == 0 { 2_500_000 } else { 300_001 };
        let key = Key::plain(format!("kept {number}"));
        node.put(&key, Some(&vec![number; length]));
        kept.push((key, vec![number; length]));
        node.put(&filler(0), Some(&vec![0; 700_000]));
        node.settle();
    }
    for number in 0..20 {
        node.put(&filler(number), Some(&vec![0; 700_000]));
        node.settle();
    }
    assert!(node.wal.status().compactions > 0, "{:?}", node.wal.status());
    let mut node = node.restart();
    assert!(node.damage.is_none());
    for (key, value) in kept {
        assert!(node.value(&key) == Ok(Some(value)), "{key:?}");
    }
}

#[test]
fn any_corruption_of_a_live_record_keeps_its_segment() {
    for (offset, is_live) in (0..88).flat_map(|offset| [(offset, true), (offset, false)]) {
        let mut node = Node::start(config(1, SEGMENT_BYTES), MemoryDisk::default(), 0);
        let key = Key::plain("damaged");
        node.put(&key, Some(b"some value"));
        node.settle();
        node.disk.damage(FileName::Segment(1), |bytes| bytes[64 + offset] ^= 0x41);
        if !is_live {
            node.put(&key, Some(b"another value"));
            node.settle();
        }
        churn(&mut node, 2);
        let stays = node.disk.file_names().contains(&FileName::Segment(1));
        assert_eq!(stays, is_live, "byte {offset}");
        assert_eq!(node.fatal, None);
    }
}

#[test]
fn a_corrupt_segment_is_skipped_and_others_are_compacted() {
    let mut settings = config(1, SEGMENT_BYTES);
    settings.cache_bytes = 0;
    let mut node = Node::start(settings, MemoryDisk::default(), 0);
    node.put(&Key::plain("lost"), Some(b"this will be damaged"));
    node.put(&Key::plain("fine"), Some(b"this will not"));
    node.settle();
    let first = FileName::Segment(1);
    let at = node.disk.bytes(first).windows(4).position(|bytes| bytes == b"this").unwrap();
    node.disk.damage(first, |bytes| bytes[at] = b'T');
    churn(&mut node, 3);
    assert!(node.disk.file_names().contains(&first));
    assert_eq!(node.notices.len(), 1, "{:?}", node.notices);
    assert!(node.notices[0].contains("00000001.seg"));
    assert_eq!(node.value(&Key::plain("lost")), Err(()));
    assert_eq!(node.value(&Key::plain("fine")), Ok(Some(b"this will not".to_vec())));
    let mut node = node.restart();
    assert_eq!(node.value(&Key::plain("lost")), Err(()));
    assert_eq!(node.value(&Key::plain("fine")), Ok(Some(b"this will not".to_vec())));
}

#[test]
fn a_table_reports_exhausting_and_regaining_its_memory_budget() {
    let mut settings = config(1, SEGMENT_BYTES);
    settings.cache_bytes = 0;
    settings.memory_bytes = 37 * 100;
    let mut node = Node::start(settings, MemoryDisk::default(), 0);
    let key = |number: usize| Key::plain(format!("key {number}"));
    for number in 0..101 {
        assert!(!node.stores[0].is_out_of_memory(), "{number} keys");
        node.put(&key(number), Some(b"value"));
        node.settle();
    }
    assert!(node.stores[0].is_out_of_memory());
    assert_eq!(node.value(&key(0)), Ok(Some(b"value".to_vec())));
    node.put(&key(0), None);
    node.settle();
    assert!(!node.stores[0].is_out_of_memory());
}

/// A node restarted after the segments following a compacted one were deleted manually, and the key
/// that the compaction copied.
fn after_a_lost_tail() -> (Node, Key) {
    let mut node = Node::start(config(1, SEGMENT_BYTES), MemoryDisk::default(), 0);
    let kept = Key::plain("kept");
    node.put(&filler(0), Some(&[7; 150]));
    node.put(&kept, Some(b"copied"));
    churn(&mut node, 1);
    let is_hot = |file: &FileName| {
        let bytes = node.disk.bytes(*file);
        let is_used = bytes[64..].iter().any(|byte| *byte != 0);
        let holds_it = bytes.windows(6).any(|bytes| bytes == b"copied");
        matches!(file, FileName::Segment(_)) && is_used && !holds_it
    };
    let hot: Vec<FileName> = node.disk.file_names().into_iter().filter(is_hot).collect();
    assert!(!hot.is_empty());
    for file in hot {
        node.disk.perform(DiskOp::Remove { file }).unwrap();
    }
    node.disk.perform(DiskOp::SyncDir).unwrap();
    let node = node.restart();
    assert!(node.damage.unnamed);
    (node, kept)
}

/// Regression: LSNs restarted from one, so new writes were older than the compaction's copy and
/// were lost at the next start (random worlds with operators, seed 41).
#[test]
fn writes_after_a_loss_are_newer_than_compacted_copies() {
    let (node, kept) = after_a_lost_tail();
    let mut survived = 0;
    for steps in 0.. {
        let mut node = Node::start(node.config.clone(), node.disk.clone(), 5);
        let seq = node.put(&kept, Some(b"written since"));
        let is_busy = (0..steps).all(|_| node.turn());
        let is_durable = node.durable[0] >= seq;
        let mut node = node.crash(true);
        assert!(node.damage.unnamed, "the replicas may not have been rebuilt before this start");
        if is_durable {
            let value = node.value(&kept);
            assert_eq!(value, Ok(Some(b"written since".to_vec())), "after {steps} steps");
            survived += 1;
        }
        if !is_busy {
            break;
        }
    }
    assert!(survived > 1);
}

#[test]
fn the_manifest_records_the_first_lsn_after_a_lost_tail() {
    let (node, _) = after_a_lost_tail();
    let listed = decode_manifest(node.disk.bytes(FileName::Manifest), node.config.node).unwrap();
    let hot = listed.unwrap().into_iter().filter(|segment| !segment.cold);
    let next = hot.max_by_key(|segment| segment.number).unwrap();
    assert_eq!((next.first, next.next), (next.least_lsn, 0));
}

/// Only sealed segments are compacted, so on an idle node an active segment full of tombstones
/// would otherwise stay forever.
#[test]
fn an_idle_wal_reclaims_dead_records_of_its_last_segment() {
    for durability in [Durability::Always, Durability::Interval, Durability::Os] {
        check_idle_reclaim(WalConfig { durability, ..config(1, 256 * 1024) });
    }
}

fn check_idle_reclaim(settings: WalConfig) {
    let mut node = Node::start(settings, MemoryDisk::default(), 0);
    let of = |number: usize| Key::plain(format!("key {number}"));
    for value in [Some(&[7; 150][..]), None] {
        for number in 0..300 {
            node.put(&of(number), value);
            node.settle();
        }
    }
    node.put(&of(0), Some(b"stays"));
    node.pass(1_000);
    node.pass(20_000);
    assert_eq!(node.wal.status().compactions, 0);
    for _ in 0..40 {
        node.pass(1_000);
    }
    let status = node.wal.status();
    assert_eq!(status.compactions, 1, "{status:?}");
    // There is nothing more to reclaim, so compaction stops.
    for _ in 0..200 {
        node.pass(1_000);
    }
    let later = node.wal.status();
    assert_eq!((later.compactions, later.segments), (1, status.segments), "{later:?}");
    let mut node = node.restart();
    assert_eq!((node.stores[0].keys(), node.value(&of(0))), (1, Ok(Some(b"stays".to_vec()))));
}

/// No segment can be prepared on this disk until a compaction frees space.
#[test]
fn a_disk_without_room_for_a_segment_is_compacted_all_the_same() {
    const BYTES: u64 = 256 * 1024;
    let mut node = Node::start(config(1, BYTES), MemoryDisk::of_bytes(40 * BYTES), 0);
    let key = |number: usize| Key::plain(format!("key {}", number - usize::from(number % 4 == 3)));
    let mut number = 0;
    while node.wal.status().segments < 8 {
        let items: Vec<_> = (number..number + 40).map(|it| (key(it), Some(vec![7; 200]))).collect();
        node.put_all(1, &items);
        node.settle();
        number += 40;
    }
    assert_eq!(node.wal.status().compactions, 0);
    let Ok(DiskDone::Space { free, .. }) = node.disk.perform(DiskOp::Space) else { panic!() };
    let others = DiskOp::Create { file: FileName::Prepared(999_999), bytes: free - BYTES * 9 / 10 };
    node.disk.perform(others).unwrap();
    let active = node.wal.appends_to();
    while node.wal.appends_to() == active {
        node.put(&key(number), Some(&[7; 200]));
        node.settle();
        number += 1;
    }
    for _ in 0..50 {
        node.pass(1_001);
    }
    let status = node.wal.status();
    assert!(status.compactions > 1 && !status.full, "{status:?}");
    node.put(&key(0), None);
    node.settle();
    assert!(node.wal.is_idle());
}

/// A node that joins twenty others takes this share of each segment.
#[test]
fn a_full_disk_gets_room_when_a_twentieth_of_its_keys_are_deleted() {
    const BYTES: u64 = 512 * 1024;
    let key = |number: usize| Key::plain(format!("key {number}"));
    let mut node = Node::start(config(1, BYTES), MemoryDisk::of_bytes(40 * BYTES), 0);
    let mut count = 0;
    while !node.wal.status().full {
        node.put(&key(count), Some(&[7; 8_000]));
        node.settle();
        count += 1;
    }
    for number in (0..count).step_by(20) {
        node.put(&key(number), None);
        node.settle();
    }
    for _ in 0..50 {
        node.pass(1_001);
    }
    assert!(!node.wal.status().full, "{:?}", node.wal.status());
    assert_eq!(node.value(&key(1)), Ok(Some(vec![7; 8_000])));
}

/// Other files have used up the next segment's space, and there is nothing to compact.
#[test]
fn the_wal_uses_short_segments_when_a_full_one_does_not_fit() {
    const BYTES: u64 = 256 * 1024;
    let mut node = Node::start(config(1, BYTES), MemoryDisk::of_bytes(40 * BYTES), 0);
    node.put(&Key::plain("first"), Some(b"value"));
    node.settle();
    let Ok(DiskDone::Space { free, .. }) = node.disk.perform(DiskOp::Space) else { panic!() };
    let others = DiskOp::Create { file: FileName::Prepared(999_999), bytes: free - BYTES / 2 };
    node.disk.perform(others).unwrap();
    let mut written = 0;
    // The active segment, the spare one, and a quarter of the remaining space.
    while written < 2 * BYTES + BYTES / 8 {
        node.put(&Key::plain(format!("key {written}")), Some(&[7; 2_000]));
        node.settle();
        node.pass(1_001);
        written += 2_000;
    }
    assert!(node.wal.is_idle(), "nothing waits for room");
    assert!(node.wal.status().full);
    assert_eq!(node.restart().stores[0].keys(), written / 2_000 + 1);
}

/// A compaction buffers its surviving records in memory, including tombstones that may still
/// matter.
#[test]
fn a_compaction_takes_no_more_deletes_at_once_than_fit_a_segment() {
    const BYTES: u64 = 4 * SEGMENT_BYTES;
    let settings = WalConfig { calm_ms: 10_000, ..config(1, BYTES) };
    let mut node = Node::start(settings, MemoryDisk::default(), 0);
    let key = |number: usize| Key::plain(format!("key {number}"));
    for first in (0..3_000).step_by(20) {
        let items: Vec<_> = (first..first + 20).map(|it| (key(it), Some(vec![7; 10]))).collect();
        node.put_all(1, &items);
        node.settle();
    }
    for first in (0..3_000).step_by(100) {
        let items: Vec<_> = (first..first + 100).step_by(5).map(|it| (key(it), None)).collect();
        node.put_all(1, &items);
        node.settle();
    }
    let mut longest = 0;
    for _ in 0..60 {
        node.pass(1_000);
        let files = node.disk.file_names().into_iter();
        let lengths = files.filter(|file| matches!(file, FileName::Segment(_)));
        longest = lengths.map(|file| node.disk.bytes(file).len()).fold(longest, usize::max);
    }
    assert!(node.wal.status().compactions > 0);
    assert!(longest as u64 <= 2 * BYTES, "{longest}");
    let mut node = node.restart();
    assert_eq!(node.stores[0].keys(), 2_400);
    assert_eq!([0, 1].map(|it| node.value(&key(it)).unwrap().is_some()), [false, true]);
}

/// Tombstones are dropped once the values they hide are gone, even without further deletes.
#[test]
fn tombstones_are_dropped_once_they_hide_nothing() {
    const BYTES: u64 = 4 * SEGMENT_BYTES;
    let mut node = Node::start(config(1, BYTES), MemoryDisk::default(), 0);
    let key = |number: usize| Key::plain(format!("key {number}"));
    let put = |node: &mut Node, numbers: Vec<usize>, value: Option<Vec<u8>>| {
        for numbers in numbers.chunks(20) {
            let items: Vec<_> = numbers.iter().map(|it| (key(*it), value.clone())).collect();
            node.put_all(1, &items);
            node.settle();
        }
    };
    put(&mut node, (0..3_000).collect(), Some(vec![7; 10]));
    put(&mut node, (0..3_000).step_by(5).collect(), None);
    let mut node = node.restart();
    assert_eq!(node.stores[0].keys(), 2_400);
    // Overwrite the other keys, so that the old segments become dead.
    put(&mut node, (0..3_000).filter(|it| it % 5 > 0).collect(), Some(vec![8; 10]));
    (0..60).for_each(|_| node.pass(1_000));
    let tombstones =
        node.wal.segments.files.values().map(|held| held.tombstones + held.kept_tombstones);
    let tombstones: u64 = tombstones.sum();
    assert!(tombstones < BYTES / 4, "{tombstones} bytes of deletes stay");
    assert_eq!(node.restart().stores[0].keys(), 2_400);
}

/// A partition that a node has given up and copied again may adopt a clock without its old events.
#[test]
fn a_compaction_keeps_the_events_that_a_later_adopted_clock_lacks() {
    let partition = partition_of(&filler(0));
    let dots = [1, 2].map(|actor| Dot { actor: Actor(0x1234_5678_9abc_def0 + actor), seq: 1 });
    let mut node = Node::start(config(1, SEGMENT_BYTES), MemoryDisk::default(), 0);
    for dot in dots {
        let mut clock = PartitionClock::new();
        clock.add(dot);
        node.stores[0].adopt(partition, &clock);
        node.settle();
        churn(&mut node, 1);
    }
    let mut node = node.restart();
    churn(&mut node, 3);
    let node = node.restart();
    assert_eq!(dots.map(|dot| node.clocks[&partition].contains(dot)), [true, true]);
}

/// A snapshot of what is left of a clock would pass for the whole, and the partition would serve
/// without a rebuild and take back values that it had replaced (seed 280874066).
#[test]
fn a_lost_clock_stays_lost_until_its_partition_adopts_another() {
    let partition = partition_of(&filler(0));
    let mut clock = PartitionClock::new();
    clock.add(Dot { actor: Actor(0x1234_5678_9abc_def0), seq: 1 });
    let mut node = Node::start(config(1, SEGMENT_BYTES), MemoryDisk::default(), 0);
    node.stores[0].adopt(partition, &clock);
    for number in 0..2 {
        node.put(&filler(number), Some(b"proves that the clock was synced"));
        node.settle();
    }
    let (mut disk, body) = (node.disk, postcard::to_stdvec(&clock).unwrap());
    disk.damage(FileName::Segment(1), |bytes| {
        let at = bytes.windows(body.len()).position(|found| found == body).unwrap();
        bytes[at + 2] ^= 0xff;
    });
    let mut node = Node::start(config(1, SEGMENT_BYTES), disk, 1);
    assert_eq!(node.damage.partitions, [partition]);
    churn(&mut node, 3);
    let mut node = node.restart();
    assert_eq!(node.damage.partitions, [partition]);

    node.stores[0].adopt(partition, &clock);
    churn(&mut node, 3);
    let node = node.restart();
    assert_eq!(node.damage.partitions, []);
    assert_eq!(node.clocks[&partition].lacks(&clock), 0);
}
