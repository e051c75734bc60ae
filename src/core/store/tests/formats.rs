//! Log formats: when MANIFEST gets a newer format, records that only a newer version can read, and
//! impossible fields behind a valid checksum.

use super::disk::MemoryDisk;
use super::node::{Node, config};
use crate::hash::Key;
use crate::shard::Seq;
use crate::store::format::record::{Kind, Seed, checksum};
use crate::store::format::segment::{FORMAT, FORMAT_MAX, decode_manifest};
use crate::store::format::segment_reader::{Found, find};
use crate::store::{FileName, WalError};

const SEGMENT_BYTES: u64 = 4096;

fn manifest_format(disk: &MemoryDisk) -> u16 {
    disk.bytes(FileName::Manifest)[8].into()
}

/// A copy of the disk, whose MANIFEST has `value` at the offset `field`, and a valid checksum.
fn with_manifest_field(node: &Node, field: usize, value: &[u8]) -> MemoryDisk {
    let mut disk = node.disk.clone();
    disk.damage(FileName::Manifest, |bytes| {
        let mut list = bytes[..bytes.len() / 2 - 4].to_vec();
        list[field..field + value.len()].copy_from_slice(value);
        list.extend(crc32c::crc32c(&list).to_le_bytes());
        *bytes = list.repeat(2);
    });
    disk
}

fn node_with_a_key() -> Node {
    let mut node = Node::start(config(1, SEGMENT_BYTES), MemoryDisk::default(), 0);
    node.put(&Key::plain("key"), Some(b"value"));
    node.put_control(Seq(1), 3, b"old");
    node.restart()
}

fn seed(node: &Node) -> Seed {
    let listed = decode_manifest(node.disk.bytes(FileName::Manifest), node.config.node);
    listed.unwrap().unwrap()[0].seed()
}

/// The records of the first segment.
fn records(node: &Node) -> Vec<Found> {
    find(node.disk.bytes(FileName::Segment(1)), seed(node))
}

/// A copy of the disk, on which a record has `value` at the offset `field`, and a valid checksum.
fn with_field(node: &Node, record: &Found, field: usize, value: &[u8]) -> MemoryDisk {
    let mut disk = node.disk.clone();
    disk.damage(FileName::Segment(1), |bytes| {
        let start = usize::try_from(record.offset).unwrap();
        let bytes = &mut bytes[start..start + record.header.bytes()];
        bytes[field..field + value.len()].copy_from_slice(value);
        let crc = checksum(bytes, seed(node), record.offset);
        bytes[..4].copy_from_slice(&crc.to_le_bytes());
    });
    disk
}

#[test]
fn an_older_manifest_is_replaced_before_the_first_new_record_wherever_the_power_fails() {
    let old = node_with_a_key();
    for format in FORMAT..FORMAT_MAX {
        let mut outcomes = [0, 0];
        for turns in 0..40 {
            let disk = with_manifest_field(&old, 8, &format.to_le_bytes());
            let mut node = Node::begin(config(1, SEGMENT_BYTES), disk, 2);
            while node.stores.is_empty() {
                node.turn();
            }
            node.put_control(Seq(1), 3, b"new");
            for _ in 0..turns {
                node.turn();
            }
            for disk in node.disk.after_every_loss_of_power() {
                let found = manifest_format(&disk);
                let mut node = Node::start(config(1, SEGMENT_BYTES), disk, 3);
                let has_new = node.control[&3] != b"old"[..];
                assert!(found == FORMAT_MAX || !has_new, "format {format} after {turns} turns");
                assert_eq!(node.value(&Key::plain("key")), Ok(Some(b"value".to_vec())));
                outcomes[usize::from(has_new)] += 1;
            }
        }
        assert!(outcomes.iter().all(|&count| count > 0), "{outcomes:?}");
    }
}

#[test]
fn a_new_wal_has_the_newest_format_and_keeps_it_through_the_loss_of_manifest() {
    let mut node = node_with_a_key();
    assert_eq!(manifest_format(&node.disk), FORMAT_MAX);
    node.disk.lose_file(FileName::Manifest);
    let mut node = Node::start(config(1, SEGMENT_BYTES), node.disk, 3);
    node.settle();
    assert_eq!(manifest_format(&node.disk), FORMAT_MAX);
}

#[test]
fn a_record_of_an_unknown_kind_with_a_valid_checksum_is_a_newer_format_and_stays() {
    let node = node_with_a_key();
    let file = FileName::Segment(1);
    let records = records(&node);
    assert!(records.iter().any(|record| record.header.kind == Kind::Write));
    // An unknown kind, and an unknown flag, in every record up to the very last one.
    for (record, (field, value)) in records.iter().flat_map(|it| [(it, (36, 99)), (it, (37, 4))]) {
        let disk = with_field(&node, record, field, &[value]);
        let before = disk.bytes(file).to_vec();
        let refused = Node::start(config(1, SEGMENT_BYTES), disk, 2);
        assert_eq!(refused.fatal, Some(WalError::NewerFormat { file, found: 6, known: 5 }));
        assert_eq!(refused.disk.bytes(file), before);
    }
}

#[test]
fn a_record_with_the_highest_possible_lsn_is_corrupt() {
    let mut node = node_with_a_key();
    node.put(&Key::plain("later"), Some(b"value"));
    let node = node.restart();
    let write = records(&node).into_iter().find(|it| it.header.kind == Kind::Write).unwrap();
    let disk = with_field(&node, &write, 8, &u64::MAX.to_le_bytes());
    let mut node = Node::start(config(1, SEGMENT_BYTES), disk, 3);
    assert_eq!(node.value(&Key::plain("key")), Err(()));
    assert_eq!(node.value(&Key::plain("later")), Ok(Some(b"value".to_vec())));
}

#[test]
fn a_group_that_claims_to_begin_before_the_log_does_not_exhaust_the_lsns() {
    let node = node_with_a_key();
    let mut disk = with_field(&node, &records(&node)[0], 28, &2_u32.to_le_bytes());
    disk.lose_file(FileName::Manifest);
    let mut node = Node::start(config(1, SEGMENT_BYTES), disk, 3);
    node.put(&Key::plain("later"), Some(b"value"));
    assert_eq!(node.restart().value(&Key::plain("later")), Ok(Some(b"value".to_vec())));
}

#[test]
fn a_control_record_with_more_padding_than_body_is_corrupt() {
    let mut node = node_with_a_key();
    node.put_control(Seq(1), 3, b"");
    let node = node.restart();
    let empty = records(&node).into_iter().rfind(|it| it.header.kind == Kind::Control).unwrap();
    let node = Node::start(config(1, SEGMENT_BYTES), with_field(&node, &empty, 39, &[7]), 3);
    assert_eq!(node.damage.slots, [3]);
}

#[test]
fn a_manifest_with_an_impossible_length_or_lsn_is_corrupt() {
    let node = node_with_a_key();
    // The length, the first LSN and the next LSN of the first segment.
    for field in [48, 56, 64] {
        let disk = with_manifest_field(&node, field, &[0xff; 8]);
        let mut node = Node::start(config(1, SEGMENT_BYTES), disk, 2);
        assert!(node.damage.regions.iter().any(|it| it.file == FileName::Manifest), "{field}");
        assert_eq!(node.value(&Key::plain("key")), Ok(Some(b"value".to_vec())));
    }
}
