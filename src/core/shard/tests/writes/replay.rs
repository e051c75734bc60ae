//! The batch logs of earlier releases are finished. `tests/compatibility` has real ones.

use bytes::Bytes;

use super::spread::{KEYS, keys, values, wait_s, world};
use crate::api::{
    BatchKind, Consistency, Expiry, Item, Op, Reply, Request, RequestId, WriteContext,
};
use crate::hash::{Key, PartitionId};
use crate::shard::protocol::BATCH_LOG_BUCKET;
use crate::shard::replica::Table;
use crate::shard::tests::harness::world::{World, delete, get, put};
use crate::time::Hlc;

const ID: RequestId = RequestId(77 << 64);

fn value(key: &Key) -> Bytes {
    Bytes::from(format!("logged:{}", key.bytes.escape_ascii()))
}

/// Stores a log of version 3. No replica looks for it before its next view.
fn store_log(world: &mut World, deletes: &[(Key, Bytes)]) {
    let writes: Vec<(Key, Bytes)> = keys().iter().map(|key| (key.clone(), value(key))).collect();
    for (_, value) in &writes {
        world.oracle.begin(value, None);
    }
    let log = (3_u8, ID, writes, Expiry::Never, vec![Expiry::Never; KEYS], deletes);
    let key = Key::new(BATCH_LOG_BUCKET, Bytes::copy_from_slice(&ID.0.to_be_bytes()));
    let request = put(&key, postcard::to_stdvec(&log).unwrap(), WriteContext::Known);
    assert!(world.call(0, Request { level: Consistency::All, ..request }).has_written());
}

fn logs(world: &World) -> u64 {
    let tables = world.nodes.iter().flat_map(|node| &node.units).map(|unit| &unit.table);
    let partitions = || world.layout.partition_ids();
    let count = |table: &dyn Table, id: PartitionId| table.count(id, BATCH_LOG_BUCKET);
    tables.flat_map(|table| partitions().map(move |id| count(table, id))).sum()
}

#[test]
fn a_stored_log_is_finished_once_every_replica_set_has_a_majority() {
    let (mut world, doomed) = (world(1, 2), Key::plain("doomed"));
    assert!(world.call(0, put(&doomed, "old", WriteContext::Known)).has_written());
    let Reply::Read(read) = world.call(0, get(&doomed)) else { panic!("it is read") };
    store_log(&mut world, &[(doomed.clone(), read.context)]);
    world.crash(2);
    world.crash(3);
    world.publish();
    wait_s(&mut world, 30);
    assert!(logs(&world) > 0);
    world.heal();
    wait_s(&mut world, 30);
    assert_eq!(values(&mut world, 0, &keys()), ["logged"; KEYS]);
    assert_eq!(values(&mut world, 0, &[doomed]), [""]);
    assert_eq!(logs(&world), 0);
}

/// The replay comes later than other request ids are remembered.
#[test]
fn a_replay_revives_no_deleted_key_and_replaces_no_later_value() {
    let (mut world, keys) = (world(2, 1), keys());
    store_log(&mut world, &[]);
    let items = vec![Item::new(keys[0].clone(), value(&keys[0]))];
    let kind = BatchKind::Replay(Hlc::from_unix_ms(world.now.unix_ms));
    let (part, level) = (Request::new(Op::Batch { items, kind }), Consistency::Quorum);
    assert!(world.call(0, Request { request_id: Some(ID), level, ..part }).has_written());
    assert!(world.call(1, delete(&keys[0])).has_written());
    wait_s(&mut world, 601);
    assert!(world.call(1, put(&keys[1], "later", WriteContext::Known)).has_written());
    world.publish();
    wait_s(&mut world, 30);
    assert_eq!(values(&mut world, 0, &keys[..3]), ["", "later", "logged"]);
    assert_eq!(logs(&world), 0);
}
