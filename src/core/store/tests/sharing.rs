//! Votes that share a record, and records that share a value.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::disk::MemoryDisk;
use super::node::{Node, PARTITIONS, config, partition_of};
use crate::causality::{Dot, Entry, Object};
use crate::hash::{Key, PartitionId};
use crate::shard::{Lookup, Record, Records, StoredVote, Table as _};
use crate::store::{FileName, WalConfig};

const VALUE_BYTES_MIN: usize = 100;

fn start(config: WalConfig) -> Node {
    sharing(Node::start(config, MemoryDisk::default(), 0))
}

fn sharing(mut node: Node) -> Node {
    for store in &mut node.stores {
        store.share_values_from(VALUE_BYTES_MIN);
    }
    node
}

fn vote(partition: PartitionId, state: &[u8]) -> StoredVote<'_> {
    StoredVote { partition, token: partition.tokens(PARTITIONS).0, state }
}

fn put_vote(node: &mut Node, partition: PartitionId, state: &[u8]) -> Record {
    let record = vote(partition, state).record();
    let shard = node.shard_of(&record.key);
    node.stores[shard].put_vote(vote(partition, state), Records::new());
    record
}

fn put(node: &mut Node, record: Record) -> Record {
    node.put_records(vec![record.clone()]);
    record
}

/// A vote for a write with a large payload.
fn vote_for(write: &Record) -> Record {
    let mut record = vote(write.partition, b"state").record();
    let (dot, rid) = (Dot { seq: 3, ..StoredVote::DOT }, write.key.token.0);
    record.object.entries.push(Entry { dot, rid, ..write.object.entries[0].clone() });
    record
}

fn assert_holds(node: &mut Node, record: &Record) {
    let stored = Some(record.object.clone()).filter(|object| !object.is_void());
    assert_eq!(node.get(&record.key), stored.map_or(Lookup::Absent, Lookup::Found));
}

/// Overwrites the first occurrence of some bytes in the first segment.
fn destroy(node: &mut Node, text: &[u8]) {
    node.disk.damage(FileName::Segment(1), |bytes| {
        let at = bytes.windows(text.len()).position(|it| it == text).unwrap();
        bytes[at..at + text.len()].fill(0xff);
    });
}

#[test]
fn the_votes_of_a_turn_are_one_record_whose_loss_names_each_of_them() {
    let mut node = start(config(1, 1 << 16));
    let mut votes = [0, 1, 2].map(|id| put_vote(&mut node, PartitionId(id), b"first"));
    node.settle();
    assert_eq!(node.wal.status().records, 1);
    votes[2] = put_vote(&mut node, PartitionId(2), b"second");
    let mut node = node.restart();
    for record in &votes {
        assert_holds(&mut node, record);
    }
    destroy(&mut node, b"first");
    let mut node = node.restart();
    assert!(!node.damage.unnamed);
    assert!(votes[..2].iter().all(|record| node.get(&record.key) == Lookup::Unknown));
    assert_holds(&mut node, &votes[2]);
}

#[test]
fn a_vote_its_write_and_a_change_of_expiry_store_their_value_once() {
    let (mut node, key) = (start(config(1, 1 << 16)), Key::plain("key"));
    let mut write = node.record(&key, Some(&[7; 10_000]));
    for expiry_ms in 0..3 {
        write.object.entries[0].expiry_ms = expiry_ms;
        put(&mut node, vote_for(&write));
        put(&mut node, write.clone());
        put_vote(&mut node, write.partition, b"later");
        node.settle();
    }
    assert!(node.wal.status().appended_bytes < 12_000);
    let mut node = node.restart();
    assert_eq!(node.stores[0].get(&key).0, Lookup::Cold);
    node.fetch(0);
    assert_eq!(node.stores[0].get(&key).0, Lookup::Found(write.object));
    assert!(node.wal.status().live_bytes > 10_000);
    node.put(&key, None);
    node.settle();
    assert!(node.wal.status().live_bytes < 1_000);
}

#[test]
fn a_corrupt_value_makes_its_holders_unknown_until_they_are_written_again() {
    for is_found_at_startup in [false, true] {
        let mut node = start(config(1, 1 << 16));
        let write = node.record(&Key::plain("key"), Some(&[7; 500]));
        let holders = [put(&mut node, vote_for(&write)), put(&mut node, write.clone())];
        let mut node = node.restart();
        destroy(&mut node, &[7; 500]);
        let mut node = sharing(if is_found_at_startup { node.restart() } else { node });
        assert!(holders.iter().all(|record| node.get(&record.key) == Lookup::Unknown));
        let damaged = node.stores[0].take_damaged();
        assert!(holders.iter().all(|record| damaged.contains(&record.key.token)));
        let corrupt = |node: &Node| node.stores[0].count_corrupt(write.key.token, write.key.bucket);
        assert_eq!(corrupt(&node), 1);
        put(&mut node, write.clone());
        assert_eq!(corrupt(&node), 0);
        assert_holds(&mut node.restart(), &write);
    }
}

#[test]
fn shared_votes_and_values_survive_compactions_and_restarts_with_any_number_of_shards() {
    let mut node = start(WalConfig { cache_bytes: 8_000, ..config(2, 8_192) });
    let (mut newest, mut compactions) = (BTreeMap::new(), 0);
    for step in 0..2_000_u16 {
        // The high numbers are rare, so that their records grow old.
        let bound = 1 + node.draw(12);
        let key = Key::plain(format!("key{}", node.draw(bound)));
        let payload = Bytes::from(step.to_le_bytes().repeat(1 + node.draw(600)));
        let (write, partition) = (node.record(&key, Some(&payload)), partition_of(&key));
        let deleted = |record| Record { object: Object::default(), ..record };
        let is_idle = (step / 200) % PARTITIONS == partition.0;
        let records = match node.draw(8) {
            _ if is_idle => Vec::new(),
            0..3 => vec![put_vote(&mut node, partition, &step.to_le_bytes())],
            3 => vec![put(&mut node, vote_for(&write))],
            4 => vec![put(&mut node, vote_for(&write)), put(&mut node, write)],
            5 => vec![put(&mut node, write)],
            6 => vec![put(&mut node, deleted(write))],
            _ => vec![put(&mut node, deleted(vote_for(&write)))],
        };
        newest.extend(records.into_iter().map(|record| (record.key.clone(), record)));
        for _ in 0..node.draw(2) * node.draw(12) {
            node.turn();
        }
        if step % 190 == 189 {
            node.pass(100);
            compactions += node.wal.status().compactions;
            node = sharing(node.crash_into(true, 1 + step % 3));
            assert!(node.damage.is_none(), "{:?}", node.damage);
        }
        if step % 10 == 9 {
            for record in newest.values() {
                assert_holds(&mut node, record);
            }
        }
    }
    assert!(compactions > 10, "{compactions}");
    node.pass(100);
    assert!(node.wal.status().live_bytes < 30_000);
}

#[test]
fn an_outline_equals_the_shortened_object_and_reads_no_value() {
    let (mut node, key) = (start(config(1, 1 << 16)), Key::plain("key"));
    for (rid, tag) in [(0, 0), (77, 1)] {
        let mut write = node.record(&key, Some(&[7; 10_000]));
        let entry = &mut write.object.entries[0];
        (entry.rid, entry.tag, entry.expiry_ms) = (rid, tag, 5);
        let mut expected = put(&mut node, write.clone()).object;
        expected.entries[0].shorten();
        node = sharing(node.restart());
        assert_eq!(node.stores[0].get_outline(&key).0, Lookup::Cold);
        node.fetch(0);
        let (store, mut page) = (&mut node.stores[0], Vec::new());
        assert_eq!(store.get_outline(&key).0, Lookup::Found(expected.clone()));
        store.page(key.token, key.token, 1, &mut page);
        assert_eq!(store.read_outline(&page[0]).0, Some((key.clone(), Lookup::Found(expected))));
        assert_eq!(store.get(&key).0, Lookup::Cold, "the value is still on disk");
        assert_holds(&mut node, &write);
    }
}

#[test]
fn a_lost_record_is_reported_until_its_key_is_written_again() {
    let (mut node, key) = (start(config(1, 1 << 16)), Key::plain("key"));
    node.put(&key, Some(b"first"));
    node.settle();
    node.put(&Key::plain("other"), Some(b"second"));
    let (mut node, tokens) = (node.restart(), partition_of(&key).tokens(PARTITIONS));
    assert!(!node.stores[0].has_lost_records(tokens));
    destroy(&mut node, b"first");
    let mut node = node.restart();
    assert!(node.stores[0].has_lost_records(tokens));
    node.put(&key, Some(b"third"));
    assert!(!node.stores[0].has_lost_records(tokens));
}
