//! Plain requests beside a transaction across partitions that has committed, and whose intent a cut
//! keeps from being resolved; and beside an undecided transaction within one partition.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use crate::api::transaction::Statement;
use crate::api::{
    Command, Consistency, Expiry, Item, Op, Outcome, Reply, Request, SnapshotAction,
    SnapshotRequest, WriteContext,
};
use crate::cluster::{Layout, qualified_zone};
use crate::hash::{BucketId, Key, PartitionId};
use crate::limits::EXPIRED_KEPT_MS;
use crate::redis::transaction::Builder;
use crate::redis::{Arguments, commands};
use crate::shard::tests::harness::world::{Faults, World, delete, get, plain_batch, put};
use crate::shard::{Ledger, Ticket};

const PARTITIONS: u16 = 8;
const COORDINATOR: usize = 3;
/// The nodes with the locked key. The home is on those from 0 on.
const REPLICAS: Range<usize> = 4..7;

fn key_in(partition: u16, prefix: &str) -> Key {
    let mut keys = (0..1_000).map(|number| Key::plain(format!("{prefix}{number}")));
    keys.find(|key| key.token.partition(PARTITIONS).0 == partition).unwrap()
}

fn locked() -> Key {
    key_in(4, "locked")
}

/// Increments a key at the home, and runs commands on the locked key.
fn transaction(lines: &[&str]) -> Request {
    let others = lines.iter().map(|line| (*line, locked()));
    block([("INCR", key_in(0, "home"))].into_iter().chain(others))
}

fn block<'a>(lines: impl IntoIterator<Item = (&'a str, Key)>) -> Request {
    let mut builder = Builder::new(BucketId::default());
    for (line, key) in lines {
        let mut words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        words.insert(1, &key.bytes);
        let statement = Statement::new(words.iter());
        let arguments = Arguments::of(&statement, BucketId::default());
        builder.push(commands::find(words[0]).unwrap(), arguments).unwrap();
    }
    let transaction = builder.into_block(BTreeMap::new(), 1_024);
    Request::new(Op::Conditional(Box::new(Command::Transaction(transaction))))
}

fn pass(world: &mut World, ms: u64) {
    world.run_until(world.now.mono.plus_ms(ms));
}

fn value(world: &mut World, node: usize, key: &Key) -> Option<String> {
    let object = world.table(node, key).holds(key);
    object.live_winner(world.now.unix_ms).map(|it| it.payload.escape_ascii().to_string())
}

fn at(level: Consistency, mut request: Request) -> Request {
    request.set_consistency(level);
    request
}

fn set(value: &'static str) -> Request {
    put(&locked(), value, WriteContext::Known)
}

/// A cluster in which both keys are 1.
fn cluster(replicas: usize, shards: u16) -> World {
    let faults = Faults { delay_us: 300, sync_us: 100, ..Faults::default() };
    let mut world = World::new(1, REPLICAS.end, shards, replicas, PARTITIONS, faults);
    assert!(world.call(COORDINATOR, transaction(&["INCR"])).has_written());
    pass(&mut world, 5_000);
    world
}

/// Commits a transaction, and cuts the locked key off before its replicas hear of that.
fn commit(mut world: World, lines: &[&str]) -> World {
    let (ticket, home) = (world.ask(COORDINATOR, 0, transaction(lines)), key_in(0, "home"));
    while !(0..3).any(|node| value(&mut world, node, &home).as_deref() == Some("2")) {
        assert!(world.step_once());
    }
    world.cut.extend((0..REPLICAS.start).flat_map(|low| REPLICAS.map(move |high| (low, high))));
    pass(&mut world, 10);
    assert!(world.replies[&ticket].has_written());
    assert_eq!(open_intents(&world), 1);
    world
}

/// The same with a last replica that hears nothing of the transaction, and a first one that then
/// becomes unreachable. Only node 5 is left to know the lock.
fn with_one_witness() -> World {
    let mut world = cluster(3, 1);
    world.cut.extend([(4, 6), (5, 6)]);
    (world.gossips, world.loses_syncs) = (false, true);
    let mut world = commit(world, &["INCR"]);
    world.cut.remove(&(5, 6));
    world.cut.insert((4, 5));
    world
}

fn open_intents(world: &World) -> usize {
    world.nodes[4].units.iter().map(|unit| unit.shard.open_intents()).sum()
}

fn ask_patiently(world: &mut World, node: usize, request: Request) -> Ticket {
    world.ask(node, 0, Request { left_ms: 20_000, ..request })
}

/// Checks that a request waits until the cut is healed, and returns its reply.
#[track_caller]
fn reply_after_cut(world: &mut World, node: usize, request: Request) -> Reply {
    let ticket = ask_patiently(world, node, request);
    pass(world, 500);
    assert_eq!(world.replies.get(&ticket), None);
    heal(world);
    world.replies[&ticket].clone()
}

fn heal(world: &mut World) {
    (world.gossips, world.loses_syncs) = (true, false);
    world.heal();
    assert_eq!(open_intents(world), 0);
}

#[track_caller]
fn shown(reply: &Reply) -> &[u8] {
    let Reply::Read(read) = reply else { panic!("{reply:?}") };
    &read.siblings[0].payload
}

#[test]
fn a_quorum_read_waits_for_an_intent_and_other_reads_do_not() {
    for replicas in 1..=3 {
        let mut world = commit(cluster(replicas, 1), &["INCR"]);
        assert_eq!(shown(&world.call(4, at(Consistency::One, get(&locked())))), b"1");
        assert!(matches!(world.call(4, get(&key_in(4, "free"))), Reply::Read(_)));
        // Two reads of one turn would share a confirmation.
        let other = ask_patiently(&mut world, 4, get(&locked()));
        assert_eq!(shown(&reply_after_cut(&mut world, 4, get(&locked()))), b"2");
        assert_eq!(shown(&world.replies[&other]), b"2");
    }
}

#[test]
fn requests_at_local_do_not_wait_in_a_site_that_is_cut_off() {
    let faults = Faults { delay_us: 300, sync_us: 100, ..Faults::default() };
    let mut world = World::new(1, 6, 1, 3, PARTITIONS, faults);
    let mut roles = world.layout.roles.clone();
    for (index, role) in roles.values_mut().enumerate() {
        role.zone = qualified_zone(&format!("s{}", index / 3), "z");
    }
    world.layout = Arc::new(Layout::bootstrap(world.layout.cluster, PARTITIONS, 3, roles));
    (0..6).for_each(|node| world.crash(node));
    world.heal();
    assert!(world.call(0, transaction(&["INCR"])).has_written());
    pass(&mut world, 5_000);
    world.ask(0, 0, transaction(&["INCR"]));
    while open_intents(&world) == 0 {
        assert!(world.step_once());
    }
    world.cut.extend((0..3).flat_map(|low| (3..6).map(move |high| (low, high))));
    assert_eq!(shown(&world.call(4, at(Consistency::Local, get(&locked())))), b"1");
    assert!(world.call(4, at(Consistency::Local, set("7"))).has_written());
    assert_eq!(open_intents(&world), 1);
    heal(&mut world);
    // The transaction had not committed, so it may also run again after the write.
    assert!(matches!(shown(&world.call(0, get(&locked()))), b"7" | b"8"));
}

#[test]
fn a_count_waits_for_an_intent() {
    for replicas in [1, 3] {
        let mut world = commit(cluster(replicas, 1), &["DEL"]);
        world.crash(COORDINATOR);
        world.cut.retain(|&(low, _)| low != COORDINATOR);
        world.restart(COORDINATOR);
        let count = Request::new(Op::Count { bucket: BucketId::default() });
        assert_eq!(reply_after_cut(&mut world, COORDINATOR, count), Reply::Count(1));
    }
}

#[test]
fn a_snapshot_of_a_partition_does_not_wait_for_the_key_that_names_it() {
    let mut world = commit(cluster(3, 1), &["INCR"]);
    let join = SnapshotRequest { key: locked(), action: SnapshotAction::Join { cut: 1 } };
    let join = Request::new(Op::Conditional(Box::new(Command::Snapshot(Box::new(join)))));
    let reply = world.call(4, join);
    assert!(matches!(reply, Reply::Snapshot(_)), "{reply:?}");
    assert_eq!(open_intents(&world), 1);
}

#[test]
fn a_count_outlasts_a_transaction_that_takes_all_its_time() {
    let mut world = commit(cluster(3, 1), &["DEL"]);
    world.crash(COORDINATOR);
    world.cut.retain(|&(low, _)| low != COORDINATOR);
    world.restart(COORDINATOR);
    let ticket = world.ask(COORDINATOR, 0, Request::new(Op::Count { bucket: BucketId::default() }));
    pass(&mut world, crate::limits::WRITE_TIMEOUT_MS.into());
    assert_eq!(world.replies.get(&ticket), None);
    heal(&mut world);
    assert_eq!(world.replies[&ticket], Reply::Count(1));
}

#[test]
fn a_quorum_write_is_acknowledged_after_the_transaction_even_if_that_only_read_its_key() {
    let items = vec![Item::new(locked(), "7"), Item::new(key_in(4, "free"), "8")];
    let batch = plain_batch(items);
    for (replicas, shards, line) in [(1, 1, "INCR"), (2, 1, "GET"), (3, 1, "GET"), (3, 3, "INCR")] {
        for write in [set("7"), batch.clone()] {
            let mut world = commit(cluster(replicas, shards), &[line]);
            let reply = reply_after_cut(&mut world, 4, write);
            assert!(reply.has_written(), "{reply:?}");
            assert_eq!(value(&mut world, 4, &locked()).as_deref(), Some("7"));
        }
    }
}

#[test]
fn a_read_that_an_intent_outlasts_says_why() {
    let reply = commit(cluster(3, 1), &["INCR"]).call(4, get(&locked()));
    assert!(matches!(&reply, Reply::Fault(it) if it.to_string().contains("locked")), "{reply:?}");
}

#[test]
fn a_write_that_an_intent_outlasts_fails_and_says_why() {
    for (level, outcome, why) in [
        (Consistency::Quorum, Outcome::Unknown, "did not finish in time"),
        (Consistency::Strict, Outcome::Refused, "unfinished transaction"),
    ] {
        let reply = commit(cluster(3, 1), &["INCR"]).call(4, at(level, set("7")));
        let Reply::Fault(fault) = reply else { panic!("{reply:?}") };
        assert_eq!(fault.outcome(), outcome);
        assert!(fault.to_string().contains(why), "{fault}");
    }
}

#[test]
fn a_write_that_does_not_wait_is_not_undone() {
    let writes = [
        (at(Consistency::One, set("7")), Some("7")),
        (at(Consistency::One, delete(&locked())), None),
    ];
    for (write, expected) in writes {
        for (replicas, line) in [(1, "INCR"), (3, "INCR"), (1, "SET 5"), (3, "SET 5")] {
            let mut world = commit(cluster(replicas, 1), &[line]);
            assert!(world.call(3 + replicas, write.clone()).has_written());
            pass(&mut world, 10_000);
            heal(&mut world);
            for node in REPLICAS.take(replicas) {
                let found = value(&mut world, node, &locked());
                assert_eq!(found.as_deref(), expected, "{replicas} {line} {write:?}");
            }
        }
    }
}

#[test]
fn a_delete_at_one_spares_the_next_transaction() {
    for replicas in [1, 3] {
        let mut world = commit(cluster(replicas, 1), &["INCR"]);
        assert!(world.call(4, at(Consistency::One, delete(&locked()))).has_written());
        world.cut.clear();
        let next = Request { left_ms: 20_000, ..transaction(&["INCR"]) };
        assert!(world.call(COORDINATOR, next).has_written());
        heal(&mut world);
        assert_eq!(value(&mut world, 4, &locked()).as_deref(), Some("1"), "{replicas}");
    }
}

#[test]
fn a_delete_at_one_removes_a_key_that_the_transaction_creates() {
    for replicas in [1, 3] {
        let mut world = cluster(replicas, 1);
        world.call(4, delete(&locked()));
        let mut world = commit(world, &["INCR"]);
        assert!(world.call(4, at(Consistency::One, delete(&locked()))).has_written());
        pass(&mut world, 10_000);
        heal(&mut world);
        assert_eq!(value(&mut world, 4, &locked()), None, "{replicas}");
    }
}

#[test]
fn a_lock_survives_a_restart_with_a_cold_or_corrupt_ledger() {
    for is_corrupt in [false, true] {
        let mut world = with_one_witness();
        world.crash(5);
        let ledger = Ledger::key(PartitionId(4).tokens(PARTITIONS));
        if is_corrupt {
            world.table(5, &ledger).damage(&ledger);
        }
        world.table(5, &ledger).cold_percent = 100;
        world.restart(5);
        let ticket = ask_patiently(&mut world, 5, get(&locked()));
        pass(&mut world, 500);
        assert_eq!(world.replies.get(&ticket), None);
        world.table(5, &ledger).cold_percent = 0;
        heal(&mut world);
        assert_eq!(shown(&world.replies[&ticket]), b"2");
    }
}

#[test]
fn one_replica_with_the_lock_delays_a_write() {
    for via in [5, 6] {
        assert!(reply_after_cut(&mut with_one_witness(), via, set("7")).has_written());
    }
}

#[test]
fn a_replica_that_lost_its_data_delays_writes_until_it_has_its_locks_again() {
    let mut world = cluster(3, 1);
    world.restart_rebuilding(5);
    world.cut.extend([(4, 5), (4, 6)]);
    let ticket = ask_patiently(&mut world, 6, at(Consistency::Quorum, set("7")));
    pass(&mut world, 3_500);
    assert_eq!(world.replies.get(&ticket), None);
    heal(&mut world);
    assert!(world.replies[&ticket].has_written());
}

#[test]
fn a_locked_value_is_not_purged_while_its_new_expiry_is_on_the_way() {
    let mut world = cluster(3, 1);
    let (context, expiry) = (WriteContext::Known, Expiry::After(1_000));
    world.call(4, Request::new(Op::Put { key: locked(), value: "7".into(), context, expiry }));
    let mut world = commit(world, &["PERSIST"]);
    pass(&mut world, EXPIRED_KEPT_MS + 20_000);
    heal(&mut world);
    assert_eq!(shown(&world.call(4, get(&locked()))), b"7");
}

#[test]
fn eviction_takes_a_locked_key_only_after_its_transaction() {
    let (mut world, free) = (commit(cluster(3, 1), &["INCR"]), key_in(4, "free"));
    assert!(world.call(4, block([("INCR", free.clone())])).has_written());
    let layout = Arc::make_mut(&mut world.layout);
    layout.extension.partitioning.evicting.insert(BucketId::default());
    layout.epoch += 1;
    world.nodes[4].units[0].shard.set_evictable_keys_max(Some(0));
    world.publish();
    pass(&mut world, 1_000);
    assert_eq!(value(&mut world, 4, &free), None);
    assert_eq!(value(&mut world, 4, &locked()).as_deref(), Some("1"));
    world.cut.clear();
    world.publish();
    pass(&mut world, 10_000);
    assert_eq!(open_intents(&world), 0);
    for node in REPLICAS {
        assert_eq!(value(&mut world, node, &locked()), None);
    }
}

/// Each stage of a conversion begins only after a census without writes.
#[test]
fn a_conversion_waits_for_the_intents_in_its_bucket() {
    let has_writes = |world: &mut World, bucket| world.census(4, bucket).has_writes;
    let mut world = commit(cluster(3, 1), &["INCR"]);
    world.publish();
    assert!(has_writes(&mut world, BucketId::default()));
    assert!(!has_writes(&mut world, BucketId::named("db1")));
    heal(&mut world);
    assert!(!has_writes(&mut world, BucketId::default()));
}

/// Only node 5 has voted for a transaction. The other two serve a client that sets one of its keys
/// and reads another, and then the leader dies, so that the vote could be recovered.
#[test]
fn a_lone_vote_is_not_recovered_behind_a_plain_write_and_read() {
    for restarts in [false, true] {
        let (mut world, counter) = (cluster(3, 1), key_in(4, "counter"));
        assert!(world.call(4, block([("INCR", counter.clone())])).has_written());
        pass(&mut world, 100);
        world.cut.extend([(4, 6), (5, 6)]);
        let copy = format!("COPY {} REPLACE", counter.bytes.escape_ascii());
        world.ask(4, 0, block([(copy.as_str(), locked()), ("APPEND 0", counter.clone())]));
        while !world.nodes[5].units[0].shard.is_in_doubt(PartitionId(4), counter.token) {
            assert!(world.step_once());
        }
        world.cut.insert((4, 5));
        pass(&mut world, 5);
        world.cut.remove(&(4, 6));
        if restarts {
            world.crash(4);
            world.restart(4);
        }
        let answer = |world: &mut World, request| {
            let ticket = ask_patiently(world, 6, request);
            while !world.replies.contains_key(&ticket) {
                assert!(world.step_once());
            }
            world.replies[&ticket].clone()
        };
        assert!(answer(&mut world, set("7")).has_written());
        let before = answer(&mut world, get(&counter));
        world.crash(4);
        world.cut.clear();
        world.publish();
        let after = answer(&mut world, get(&counter));
        // 10 shows that the transaction came before the write, and 1 that it came after the read.
        assert_ne!((shown(&before), shown(&after)), (&b"1"[..], &b"10"[..]), "{restarts}");
    }
}
