//! What counts, scans, VERIFY and reads without values send between nodes.

use bytes::Bytes;

use super::harness::world::{Faults, World, get, put};
use crate::api::{Consistency, Op, Reply, Request, Scan, Variation, WriteContext};
use crate::causality::{Entry, Overwrite};
use crate::hash::{BucketId, Key, PartitionId, Token};

const COUNT: Op = Op::Count { bucket: BucketId(0) };
const VERIFY: Op = Op::Verify { from: PartitionId(0), limit: 256, keys: false };

/// Three nodes of two shards, with 256 partitions and one key.
fn sparse_world() -> (World, Key) {
    let faults = Faults { delay_us: 200, sync_us: 300, ..Faults::default() };
    let (mut world, key) = (World::new(1, 3, 2, 3, 256, faults), Key::plain("key"));
    assert!(world.call(0, put(&key, "value", WriteContext::Known)).has_written());
    world.run();
    (world, key)
}

/// Writes a key while node 2 is cut off.
fn write_without_last_node(world: &mut World, key: &Key, value: &'static str) {
    world.cut.extend([(0, 2), (1, 2)]);
    world.publish();
    assert!(world.call(0, put(key, value, WriteContext::Known)).has_written());
    world.run();
    world.cut.clear();
    world.publish();
}

fn listing() -> Op {
    let (bucket, prefix, pattern) = (BucketId(0), Bytes::new(), Bytes::new());
    Op::Scan(Scan { bucket, cursor: Token(0), limit: 1_000, prefix, pattern, values: false })
}

fn occupied(world: &mut World, node: usize, op: Op) -> Vec<u32> {
    let request = Request { variation: Some(Variation::Occupied), ..Request::new(op) };
    let Reply::Occupied(partitions) = world.call(node, request) else { panic!("it is a list") };
    partitions
}

fn outline(world: &mut World, node: usize, key: &Key, level: Consistency) -> Vec<Entry> {
    let request = Request { level, variation: Some(Variation::WithoutValues), ..get(key) };
    let Reply::Read(read) = world.call(node, request) else { panic!("the read failed") };
    read.siblings
}

#[test]
fn requests_about_the_whole_ring_ask_shards_instead_of_partitions() {
    let (mut world, _) = sparse_world();
    for op in [COUNT, listing(), VERIFY] {
        world.sent.clear();
        match world.call(0, Request::new(op.clone())) {
            Reply::Page(page) => assert_eq!((page.items.len(), page.next), (1, Token(0))),
            Reply::Verified(found) => {
                assert_eq!(found.partitions.iter().filter(|it| it.is_equal()).count(), 256);
            }
            reply => assert_eq!(reply, Reply::Count(1)),
        }
        let sent: u64 = world.sent.values().sum();
        assert!((1..12).contains(&sent), "{sent} messages for {op:?}");
    }
}

#[test]
fn a_partition_is_not_empty_because_one_replica_is() {
    let ((mut world, old), new) = (sparse_world(), Key::plain("new"));
    write_without_last_node(&mut world, &new, "value");
    assert_eq!(world.call(2, Request::new(COUNT)), Reply::Count(2));
    let reply = world.call(2, Request::new(listing()));
    assert!(matches!(&reply, Reply::Page(page) if page.items.len() == 2), "{reply:?}");
    let mut expected = [&old, &new].map(|key| u32::from(world.place(key).0.0));
    expected.sort_unstable();
    assert_eq!(occupied(&mut world, 2, COUNT), expected);
    assert_eq!(occupied(&mut world, 2, VERIFY), expected);
    assert!(world.table(2, &new).holds(&new).entries.is_empty(), "it was stale throughout");
}

#[test]
fn a_partition_without_a_quorum_of_reports_counts_as_occupied() {
    let (mut world, _) = sparse_world();
    world.crash(1);
    assert_eq!(occupied(&mut world, 0, VERIFY).len(), 256);
    assert_eq!(occupied(&mut world, 0, COUNT).len(), 1, "the silent node is avoided");
}

#[test]
fn a_read_without_values_fetches_them_only_to_repair() {
    for level in [Consistency::Quorum, Consistency::Strict, Consistency::All] {
        let (mut world, key) = sparse_world();
        assert_eq!(outline(&mut world, 2, &key, level)[0].payload, "");
        write_without_last_node(&mut world, &key, "new");
        assert_eq!(outline(&mut world, 2, &key, level)[0].payload, "new");
        world.run();
        assert_eq!(world.table(2, &key).holds(&key).entries[0].payload, "new");
    }
}

#[test]
fn a_read_without_values_repairs_a_corrupt_record_with_its_value() {
    let (mut world, key) = sparse_world();
    world.table(0, &key).damage(&key);
    assert_eq!(outline(&mut world, 0, &key, Consistency::All).len(), 1);
    assert!(!world.table(0, &key).is_corrupt(&key));
    assert_eq!(world.table(0, &key).holds(&key).entries[0].payload, "value");
}

#[test]
fn a_listing_has_a_key_whose_value_outlives_a_copy_of_itself() {
    for (payload, listed) in [("value", 1), ("other", 0)] {
        let (mut world, key) = sparse_world();
        let mut object = world.table(0, &key).holds(&key);
        object.entries[0].rid = 0;
        let mut expired = object.entries[0].clone();
        expired.rid = expired.fingerprint();
        expired.dot.seq += 1;
        (expired.expiry_ms, expired.payload) = (1, payload.into());
        expired.mark_as(Overwrite::AllValues);
        object.entries.push(expired);
        for node in 0..3 {
            world.table(node, &key).replace(&key, object.clone());
        }
        let reply = world.call(0, Request::new(listing()));
        assert!(matches!(&reply, Reply::Page(page) if page.items.len() == listed), "{reply:?}");
    }
}
