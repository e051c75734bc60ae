//! Tests of undetectable loss at the end of the WAL: the recovered clock must not cover the lost
//! writes, and the values that they replaced must still exist.
//!
//! Two faults remove the end of a WAL without a trace: corruption in the last group, which looks
//! like a torn tail, and a power loss when acknowledgements precede the fsync. Both are tried after
//! each operation of a run that fills, compacts and removes segments.

use super::disk::MemoryDisk;
use super::node::{Node, config, partition_of};
use crate::causality::Dot;
use crate::config::Durability;
use crate::hash::Key;
use crate::shard::Seq;
use crate::store::WalConfig;

const PUTS: usize = 120;
const KEYS: usize = 5;

/// The puts in order: key, dot, value, and whether it was acknowledged.
type History = Vec<(Key, Dot, Vec<u8>, bool)>;

/// Runs a workload with `turns` turns after each put. Calls `look` after each turn, until it
/// returns something.
fn live(
    durability: Durability,
    turns: usize,
    mut look: impl FnMut(&Node, &History) -> Option<String>,
) -> Option<String> {
    let mut settings = config(2, 4096);
    settings.durability = durability;
    settings.cache_bytes = 0;
    let mut node = Node::start(settings, MemoryDisk::default(), 0);
    let mut history = History::new();
    let mut open = Vec::new();
    for number in 0..PUTS {
        let key = key(number * number);
        // An in-flight read delays a compaction while the WAL continues.
        node.get_without_waiting(&key);
        let value = format!("value {number} ").repeat(20).into_bytes();
        let record = node.record(&key, Some(&value));
        let (shard, dot) = (node.shard_of(&key), record.dots[0]);
        open.push((shard, node.put_records(vec![record]), history.len()));
        history.push((key, dot, value, false));
        for _ in 0..turns {
            if !node.turn() {
                break;
            }
            open.retain(|&(shard, seq, index)| {
                history[index].3 = node.durable[shard] >= seq;
                !history[index].3
            });
            if let Some(wrong) = look(&node, &history) {
                return Some(format!("{durability:?}, put {number}: {wrong}"));
            }
        }
        node.now.mono = node.now.mono.plus_ms(2);
    }
    assert!(node.wal.status().compactions > 5, "{:?}", node.wal.status());
    None
}

/// Recovers from this disk and describes any error. The puts from `kept` on may be missing.
fn wrong(node: &Node, disk: MemoryDisk, history: &History, kept: usize) -> Option<String> {
    let mut node = Node::start(node.config.clone(), disk, 9);
    if !node.damage.is_none() {
        return None;
    }
    (0..KEYS).find_map(|number| {
        let key = key(number);
        let found = node.value(&key).expect("nothing is damaged");
        let clock = node.clocks.get(&partition_of(&key)).cloned().unwrap_or_default();
        let of_key = history.iter().enumerate().rev().filter(|(_, put)| put.0 == key);
        let mut missing = of_key.take_while(|(_, put)| found.as_ref() != Some(&put.2));
        let bad = missing.find(|&(index, put)| clock.contains(put.1) || (put.3 && index < kept))?;
        Some(format!("{key:?} is {found:?}, and {:?} is known or gone", bad.1.1))
    })
}

fn key(number: usize) -> Key {
    Key::plain(format!("key {}", number % KEYS))
}

#[test]
fn dots_lost_with_a_corrupt_last_group_are_not_in_the_clock() {
    let found = live(Durability::Always, usize::MAX, |node, history| {
        let newest = node.wal.appends_to()?;
        let last = node.disk.bytes(newest).iter().rposition(|&byte| byte != 0)?;
        let mut disk = node.disk.clone();
        disk.damage(newest, |bytes| bytes[last] ^= 0x10);
        wrong(node, disk, history, history.len() - 1)
    });
    assert_eq!(found, None);
}

/// Regression: at the level `interval`, a Noop came before the fsync that it was meant to prove,
/// and so proved nothing.
#[test]
fn corruption_of_the_last_write_is_detected_once_the_wal_was_idle() {
    for durability in [Durability::Always, Durability::Interval] {
        let settings = WalConfig { durability, ..config(1, 4096) };
        let mut node = Node::start(settings, MemoryDisk::default(), 0);
        node.put(&key(0), Some(b"value"));
        (0..10).for_each(|_| node.pass(20));
        let newest = node.wal.appends_to().unwrap();
        let bytes = node.disk.bytes(newest);
        let place = bytes.windows(5).position(|bytes| bytes == b"value").unwrap();
        let mut disk = node.disk.clone();
        disk.damage(newest, |bytes| bytes[place] ^= 0x10);
        let node = Node::start(node.config.clone(), disk, 9);
        assert!(!node.damage.is_none(), "{durability:?}");
    }
}

#[test]
fn a_flipped_bit_before_a_torn_group_does_not_make_that_group_corrupt() {
    let mut node = Node::start(config(1, 4096), MemoryDisk::default(), 0);
    node.put(&key(0), Some(b"synced"));
    node.settle();
    let newest = node.wal.appends_to().unwrap();
    let commit = node.disk.bytes(newest).iter().rposition(|&byte| byte != 0).unwrap();
    node.put_control(Seq(1), 3, b"promise");
    node.settle();
    let torn = node.disk.bytes(newest).windows(7).position(|it| it == b"promise").unwrap();
    node.disk.damage(newest, |bytes| {
        bytes[commit] ^= 0x10;
        bytes[torn..torn + 7].fill(0);
    });
    let mut node = Node::start(node.config, node.disk, 1);
    assert!(node.damage.is_none(), "{:?}", node.damage);
    assert_eq!((node.value(&key(0)), node.control.get(&3)), (Ok(Some(b"synced".to_vec())), None));
}

#[test]
fn unsynced_dots_are_not_in_the_clock_after_power_loss() {
    for durability in [Durability::Interval, Durability::Os] {
        let found = live(durability, 12, |node, history| {
            let mut disk = node.disk.clone();
            disk.lose_everything_unsynced();
            wrong(node, disk, history, 0)
        });
        assert_eq!(found, None);
    }
}

/// A vote that was sent must never be lost, or two layouts could be decided for one epoch.
#[test]
fn control_records_are_synced_before_they_are_reported_durable() {
    for durability in [Durability::Always, Durability::Interval, Durability::Os] {
        let settings = WalConfig { durability, ..config(1, 4096) };
        let mut node = Node::start(settings, MemoryDisk::default(), 0);
        node.put(&key(0), Some(b"value"));
        node.put_control(Seq(1), 3, b"promise");
        while node.durable.last() != Some(&Seq(1)) {
            assert!(node.turn(), "{durability:?}: it is durable without a wait");
        }
        node.disk.lose_everything_unsynced();
        let node = Node::start(node.config, node.disk, 1);
        let promise = node.control.get(&3).map(|body| &body[..]);
        assert_eq!(promise, Some(&b"promise"[..]), "{durability:?}");
    }
}

/// A graceful shutdown fsyncs the WAL, even if no write was waiting for that.
#[test]
fn flushed_data_survives_power_loss_at_every_level() {
    for durability in [Durability::Always, Durability::Interval, Durability::Os] {
        let settings = WalConfig { durability, ..config(1, 4096) };
        let mut node = Node::start(settings, MemoryDisk::default(), 0);
        node.put(&key(0), Some(b"value"));
        node.settle();
        assert_eq!(node.wal.is_synced(), durability == Durability::Always);
        node.wal.flush();
        node.settle();
        assert!(node.wal.is_synced(), "{durability:?}");
        node.disk.lose_everything_unsynced();
        let mut node = Node::start(node.config, node.disk, 1);
        assert_eq!(node.value(&key(0)), Ok(Some(b"value".to_vec())), "{durability:?}");
    }
}
