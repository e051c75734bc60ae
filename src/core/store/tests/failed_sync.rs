//! Tests of recovery after a failed fsync.
//!
//! The kernel keeps the pages and marks them clean. The next process once read a whole group that
//! was never on disk, served it, and lost it at the next power loss. Found by seed 169 of the
//! random simulations.

use super::disk::MemoryDisk;
use super::node::{Node, config};
use crate::config::Durability;
use crate::hash::Key;
use crate::store::format::codec::to_u64;
use crate::store::inspect::InspectedSegment;
use crate::store::{DiskError, FileName, WalConfig};

#[test]
fn data_recovered_after_a_failed_sync_survives_power_loss() {
    [Durability::Always, Durability::Interval].into_iter().for_each(fail_syncs);
}

fn fail_syncs(durability: Durability) {
    let (mut failures, mut found_undurable) = (0, 0);
    for nth in 0..200 {
        let disk = MemoryDisk::failing(nth, DiskError::Failed("input/output error".to_owned()));
        let settings = WalConfig { durability, ..config(1, 64 * 1024) };
        let mut node = Node::start(settings, disk, 0);
        let mut durable = 0;
        for number in 0_u8..60 {
            if node.fatal.is_some() {
                break;
            }
            let seq = node.put(&Key::plain(vec![number]), Some(&[number; 1_500]));
            node.settle();
            if durability == Durability::Interval {
                // Lets one fsync cover several groups.
                node.pass(20);
            }
            durable += usize::from(node.durable[0] >= seq);
        }
        failures += usize::from(node.fatal.is_some());
        node.disk.clear_fault();
        let mut node = node.crash(false);
        assert_eq!(node.fatal, None, "operation {nth}");
        node.settle();
        let keys = (0_u8..60).map(|number| Key::plain(vec![number]));
        let found: Vec<Key> = keys.filter(|key| node.value(key) != Ok(None)).collect();
        found_undurable += usize::from(found.len() > durable);
        let mut node = node.crash(true);
        for key in found {
            let value = vec![key.bytes[0]; 1_500];
            assert_eq!(node.value(&key), Ok(Some(value)), "operation {nth}");
        }
    }
    assert!(failures > 50, "{failures} operations failed");
    let is_always = durability == Durability::Always;
    assert!(
        found_undurable > 30 || !is_always,
        "{found_undurable} restarts found more than was acknowledged"
    );
}

/// Recovery zeroes a torn group. If the fsync of those zeros fails, the next recovery reads zeros
/// while the disk still has the torn group's remains, right after the group written next. Their
/// LSNs and offsets can line up as if the newer group continued. Found when seed 1438 misled the
/// oracles.
#[test]
fn the_remains_of_a_torn_group_do_not_join_the_next_one() {
    const SEGMENT: FileName = FileName::Segment(1);
    let start = || Node::start(config(1, 64 * 1024), MemoryDisk::default(), 0);
    let key = |name: &'static str| Key::plain(name);
    let end_of = |bytes: &[u8]| {
        let last = bytes.iter().rposition(|&byte| byte != 0).unwrap();
        (last + 1).next_multiple_of(8)
    };
    let mut went_on = 0;
    for length in 0..200 {
        let mut torn = start();
        let items = [("a", 9), ("b", length), ("c", 9), ("d", 9)];
        torn.put_all(1, &items.map(|(name, length)| (key(name), Some(vec![1; length]))));
        torn.settle();
        let mut node = start();
        node.put(&key("a"), Some(&[2; 9]));
        node.settle();
        let end = end_of(node.disk.bytes(SEGMENT));
        let left = torn.disk.bytes(SEGMENT)[end..].to_vec();
        let segment = InspectedSegment::of(node.disk.bytes(SEGMENT), 1, node.config.node).unwrap();
        let next = to_u64(end);
        went_on += segment.records(&left, next).iter().filter(|it| it.offset == next).count();
        node.disk.damage(SEGMENT, |bytes| bytes[end..].copy_from_slice(&left));
        let mut node = node.crash(true);
        assert!(node.damage.is_none(), "{length}: {:?}", node.damage);
        assert_eq!(node.value(&key("a")), Ok(Some(vec![2; 9])), "{length}");
        assert_eq!(node.value(&key("c")), Ok(None), "{length}");
    }
    assert!(went_on > 0, "of some length a record stands where the newer group ends");
}
