//! Anti-entropy: replicas converge without any reads, and then send nothing.

use std::sync::Arc;

use bytes::Bytes;

use super::harness::world::{Faults, World, delete, get, node_id, put};
use crate::api::convergent::chunks::chunk_key;
use crate::api::{Cause, Compared, Consistency, Fate, Holding, Op, Reply, Request, WriteContext};
use crate::causality::{Actor, Dot, Entry, NodeTag, Object};
use crate::cluster::{RollbackStatus, View};
use crate::hash::{Key, PartitionId, Token};
use crate::shard::protocol::{CallId, Input, Message, Output, PageOf, ReplicaItem, Standing};
use crate::shard::replication::anti_entropy::SyncConfig;
use crate::shard::replication::full_page;
use crate::time::{Hlc, SKEW_MS_MAX};

const CALM: Faults = Faults { lost: 0, doubled: 0, delay_us: 200, sync_us: 200, cold: 0 };

fn keys(count: usize) -> Vec<Key> {
    (0..count).map(|number| Key::plain(format!("k{number}"))).collect()
}

/// Partitions the third node away, lets the others write, and heals the network.
fn world_in_which_a_node_missed(keys: &[Key], write: impl Fn(&mut World, &Key)) -> World {
    let mut world = World::new(7, 3, 2, 3, 4, CALM);
    for key in keys {
        world.call(0, put(key, "old", WriteContext::Known));
    }
    world.run();
    world.cut.extend([(0, 2), (1, 2)]);
    world.publish();
    for key in keys {
        write(&mut world, key);
    }
    world.run();
    world.cut.clear();
    world.publish();
    world
}

fn restart_all(world: &mut World) {
    for node in 0..3 {
        world.crash(node);
        world.restart(node);
    }
    world.run();
}

fn check_equal(world: &mut World, keys: &[Key]) {
    for key in keys {
        let first = world.table(0, key).holds(key).entries;
        for node in 1..3 {
            let held = world.table(node, key).holds(key).entries;
            assert_eq!(held, first, "{key:?} at n{}", node + 1);
        }
    }
}

#[test]
fn missed_writes_are_pushed_without_any_read() {
    let keys = keys(100);
    let mut world = world_in_which_a_node_missed(&keys, |world, key| {
        world.call(0, put(key, "new", WriteContext::Known));
    });
    assert_eq!(world.table(2, &keys[0]).holds(&keys[0]).entries[0].payload, "old");
    world.run();
    check_equal(&mut world, &keys);
    assert_eq!(world.table(2, &keys[0]).holds(&keys[0]).entries[0].payload, "new");
}

#[test]
fn missed_deletes_are_pushed_and_leave_no_tombstones() {
    let keys = keys(100);
    let mut world = world_in_which_a_node_missed(&keys, |world, key| {
        world.call(0, delete(key));
    });
    world.run();
    for node in 0..3 {
        for key in &keys {
            assert!(world.table(node, key).holds(key).is_void(), "{key:?} at n{}", node + 1);
        }
    }
}

#[test]
fn both_sides_of_a_network_partition_receive_each_others_writes() {
    let key = Key::plain("k");
    let mut world = world_in_which_a_node_missed(std::slice::from_ref(&key), |world, key| {
        let nothing = || WriteContext::Token(Bytes::new());
        world.call(0, put(key, "here", nothing()));
        let mut there = put(key, "there", nothing());
        there.level = Consistency::One;
        world.call(2, there);
    });
    world.run();
    check_equal(&mut world, std::slice::from_ref(&key));
    assert_eq!(world.table(1, &key).holds(&key).entries.len(), 3, "old, here and there");
}

/// The dot log does not survive a restart, so it cannot name the keys of earlier events.
#[test]
fn writes_missing_from_the_dot_log_are_found_by_comparing_keys() {
    let keys = keys(300);
    let mut world = World::new(7, 3, 2, 3, 4, CALM);
    for key in &keys {
        world.call(0, put(key, "old", WriteContext::Known));
    }
    world.run();
    world.cut.extend([(0, 2), (1, 2)]);
    world.publish();
    for (number, key) in keys.iter().enumerate() {
        match number % 3 {
            0 => drop(world.call(0, put(key, "new", WriteContext::Known))),
            1 => drop(world.call(0, delete(key))),
            _ => {}
        }
    }
    world.run();
    for node in 0..3 {
        world.crash(node);
        world.restart(node);
    }
    world.cut.clear();
    world.publish();
    world.run();
    check_equal(&mut world, &keys);
    for (number, key) in keys.iter().enumerate() {
        let held = world.table(2, key).holds(key);
        let value = held.winner().map(|entry| entry.payload.clone());
        let expected = [Some("new"), None, Some("old")][number % 3];
        assert_eq!(value.as_deref(), expected.map(str::as_bytes));
        assert!(value.is_some() || held.is_void(), "a deleted key leaves nothing");
    }
}

#[test]
fn a_key_comparison_reads_each_deleted_key_once() {
    let keys = keys(40);
    let mut world = world_in_which_a_node_missed(&keys, |world, key| {
        world.call(0, delete(key));
    });
    world.sent.clear();
    restart_all(&mut world);
    // The log may bring the last delete first, by proposing its entry again, or read its key too.
    assert!((39..=41).contains(&world.sent["read"]), "{:?}", world.sent);
    check_equal(&mut world, &keys);
}

/// A client read a value on one side of a network partition and deleted it on the other, where it
/// was unknown. After all dot logs were lost, the clocks showed the delete as seen here, and the
/// value survived (random seed 9100).
#[test]
fn a_key_comparison_spreads_a_delete_of_a_value_that_its_leader_lacked() {
    let keys = keys(50);
    let mut world = World::new(7, 3, 2, 3, 4, CALM);
    world.cut.extend([(0, 2), (1, 2)]);
    world.publish();
    for key in &keys {
        let mut there = put(key, "there", WriteContext::Known);
        there.level = Consistency::One;
        let Reply::Written(written) = world.call(2, there) else { panic!("it is written") };
        let context = WriteContext::Token(written.context);
        world.call(0, Request::new(Op::Delete { key: key.clone(), context }));
    }
    world.run();
    for node in 0..3 {
        world.crash(node);
        world.restart(node);
    }
    world.cut.clear();
    world.publish();
    world.run();
    for key in &keys {
        for node in 0..3 {
            let held = world.table(node, key).holds(key);
            assert!(held.is_void(), "{key:?} at n{}: {held:?}", node + 1);
        }
    }
}

/// A node replaced a value, lost its clock before the write was replicated, and got the old value
/// back from its peers. Then the delayed write reached one of them, removing the old value there
/// alone, with equal clocks everywhere (seed 1253).
#[test]
fn a_write_from_before_a_data_loss_removes_a_value_on_all_replicas() {
    let key = Key::plain("k");
    let mut world = World::new(7, 3, 2, 3, 4, CALM);
    world.call(1, put(&key, "old", WriteContext::Known));
    world.run();
    let dots: Vec<Dot> = world.table(0, &key).holds(&key).dots().collect();
    world.cut.extend([(0, 1), (0, 2)]);
    world.publish();
    let new = put(&key, "new", WriteContext::Known);
    world.call(0, Request { level: Consistency::One, ..new });
    world.run();
    let mut object = world.table(0, &key).holds(&key);
    object.ctx = dots.iter().copied().chain(object.dots()).collect();
    let dots = dots.into_iter().chain(object.dots()).collect();
    let partition = world.place(&key).0;
    let message = Message::Replicate {
        call: CallId(0),
        partition,
        left_ms: 1_000,
        items: vec![ReplicaItem { key: key.clone(), object, dots, stamp: None }],
        repair: false,
        standing: Standing::Durable,
        cause: Cause::Write,
    };
    world.restart_rebuilding(0);
    world.cut.clear();
    world.publish();
    world.run();
    let held =
        |world: &mut World| [0, 1, 2].map(|node| world.table(node, &key).holds(&key).entries.len());
    assert_eq!(held(&mut world), [2; 3]);
    let from = world.nodes[0].id;
    world.replicates.insert((from, CallId(0)), Vec::new());
    world.step(2, usize::from(partition.0) % 2, Input::Peer { from, message });
    world.run();
    assert_eq!(held(&mut world), [1; 3]);
}

/// An interrupted key comparison gave one replica a delete without its event, and the leader of the
/// delete then lost its clock. The third replica kept the value, with equal clocks everywhere.
#[test]
fn a_delete_that_is_in_no_clock_reaches_every_replica_after_a_rebuild() {
    let key = Key::plain("k");
    let mut world = World::new(7, 3, 2, 3, 4, CALM);
    world.call(1, put(&key, "old", WriteContext::Known));
    world.run();
    let old = world.table(0, &key).holds(&key);
    world.cut.extend([(0, 1), (0, 2)]);
    world.publish();
    let reply = world.call(0, Request { level: Consistency::One, ..delete(&key) });
    let Reply::Written(written) = reply else { panic!("{reply:?}") };
    world.run();
    let object = Object { entries: Vec::new(), ctx: old.dots().chain([written.dot]).collect() };
    let (partition, from) = (world.place(&key).0, world.nodes[0].id);
    let items = vec![ReplicaItem::of_state(key.clone(), object)];
    let message = Message::merge(CallId(0), partition, 1_000, items, Cause::Comparison);
    world.replicates.insert((from, CallId(0)), Vec::new());
    world.step(1, usize::from(partition.0) % 2, Input::Peer { from, message });
    world.run();
    let held =
        |world: &mut World| [0, 1, 2].map(|node| world.table(node, &key).holds(&key).entries.len());
    assert_eq!(held(&mut world), [0, 0, 1]);
    world.restart_rebuilding(0);
    world.cut.clear();
    world.publish();
    world.run();
    assert_eq!(held(&mut world), [0; 3]);
}

/// The third node missed all keys, and the delete of one of them. Returns that key and a message
/// that has been in flight since before the delete.
fn world_with_a_late_message(mut world: World) -> (World, Key, Message) {
    let keys = keys(40);
    restart_all(&mut world);
    world.cut.extend([(0, 2), (1, 2)]);
    world.publish();
    for key in &keys {
        world.call(0, put(key, "old", WriteContext::Known));
    }
    world.run();
    let late = keys.iter().min_by_key(|key| key.token).expect("there are keys");
    let object = world.table(0, late).holds(late);
    let (dots, stamp) = (object.dots().collect(), None);
    let message = Message::Replicate {
        call: CallId(0),
        partition: world.place(late).0,
        left_ms: 1_000,
        items: vec![ReplicaItem { key: late.clone(), object, dots, stamp }],
        repair: false,
        standing: Standing::Durable,
        cause: Cause::Write,
    };
    world.call(0, delete(late));
    world.run();
    world.cut.clear();
    world.publish();
    (world, late.clone(), message)
}

fn check_void(world: &mut World, key: &Key) {
    for node in 0..3 {
        let held = world.table(node, key).holds(key);
        assert!(held.is_void(), "n{}: {held:?}", node + 1);
    }
}

/// A message is delayed until after its value is deleted. It arrives when its key has been compared
/// but other keys have not, so the replica's clock does not cover the delete yet.
#[test]
fn a_late_message_during_a_key_comparison_resurrects_no_value() {
    let mut world = World::new(7, 3, 2, 3, 4, CALM);
    world.sync = SyncConfig { dots_named: 0, range_keys: 1, ..world.sync };
    let (mut world, late, message) = world_with_a_late_message(world);
    let partition = world.place(&late).0;
    let is_compared = |world: &World| {
        let mut owned = world.nodes[2]
            .units
            .iter()
            .filter_map(|it| it.shard.shared.partitions.owned(partition));
        owned.any(|it| it.comparison.as_ref().is_some_and(|it| it.known_of(late.token).is_some()))
    };
    while !is_compared(&world) {
        assert!(world.step_once(), "the keys are compared");
    }
    world.transmit(0, world.nodes[2].id, message);
    world.run();
    check_void(&mut world, &late);
}

/// The late message arrives after the replica has listed its own keys but before the others have,
/// so the key is in no listing.
#[test]
fn a_late_message_between_two_key_listings_resurrects_no_value() {
    let mut world = World::new(7, 3, 1, 3, 1, CALM);
    world.sync.dots_named = 0;
    let (mut world, late, message) = world_with_a_late_message(world);
    world.sent.clear();
    while !world.sent.contains_key("page") {
        assert!(world.step_once(), "the keys are compared");
    }
    let from = world.nodes[0].id;
    world.replicates.insert((from, CallId(0)), Vec::new());
    world.step(2, 0, Input::Peer { from, message });
    assert_eq!(world.table(2, &late).holds(&late).entries.len(), 1);
    world.run();
    check_void(&mut world, &late);
}

/// The second node has the delete of the last key without the write that it deleted, and the third
/// has only that write. They are about to compare keys. Returns that key and that write.
fn world_with_half_a_delete(keys: &[Key]) -> (World, Key, Input) {
    let mut world = World::new(7, 3, 1, 3, 1, CALM);
    world.sync = SyncConfig { dots_named: 0, range_keys: 1, ..world.sync };
    restart_all(&mut world);
    let last = keys.iter().max_by_key(|key| key.token).unwrap();
    for key in keys.iter().filter(|key| *key != last) {
        world.call(0, put(key, "stays", WriteContext::Known));
    }
    world.run();
    let mut write_without = |absent: [(usize, usize); 2], request| {
        (world.cut, world.loses_syncs) = (absent.into(), true);
        world.publish();
        world.call(0, request);
        world.table(0, last).holds(last)
    };
    let object = write_without([(0, 1), (1, 2)], put(last, "old", WriteContext::Known));
    write_without([(0, 2), (1, 2)], delete(last));
    world.crash(0);
    world.cut.clear();
    world.loses_syncs = false;
    world.publish();
    let (dots, from) = (object.dots().collect(), world.nodes[2].id);
    let items = vec![ReplicaItem { key: last.clone(), object, dots, stamp: None }];
    let message = Message::merge(CallId(0), PartitionId(0), 1_000, items, Cause::Write);
    world.replicates.insert((from, CallId(0)), Vec::new());
    (world, last.clone(), Input::Peer { from, message })
}

/// The write arrives after the first range, so the clock of that range does not explain why the
/// last one lacks the key.
#[test]
fn a_key_comparison_sees_a_delete_whose_context_its_source_strips_meanwhile() {
    let keys = keys(40);
    let (mut world, last, write) = world_with_half_a_delete(&keys);
    let first = keys.iter().map(|key| key.token).min().unwrap();
    let has_begun = |world: &World| {
        let owned = world.nodes[2].units[0].shard.shared.partitions.owned(PartitionId(0));
        owned.unwrap().comparison.as_ref().is_some_and(|it| it.known_of(first).is_some())
    };
    while !has_begun(&world) {
        assert!(world.step_once(), "the keys are compared");
    }
    world.step(1, 0, write);
    world.run();
    assert!(world.table(2, &last).holds(&last).entries.is_empty());
}

/// The write arrives while a page waits for its second batch, or for the disk before its first.
#[test]
fn a_page_does_not_hide_a_delete_whose_tombstone_goes_meanwhile() {
    for (count, cold_percent) in [(150, 0), (1, 100)] {
        let (mut world, last, write) = world_with_half_a_delete(&keys(count));
        let deleted = world.table(2, &last).holds(&last).entries[0].dot;
        let (scan, of) = (full_page(last.bucket, Token(0), false), PageOf::Replica);
        let message =
            Message::Page { call: CallId(1), partition: PartitionId(0), scan, of, left_ms: 1_000 };
        let (unit, mut out) = (&mut world.nodes[1].units[0], Output::default());
        unit.table.cold_percent = cold_percent;
        let ask = Input::Peer { from: node_id(2), message };
        unit.shard.step(world.now, ask, &mut unit.table, &mut out);
        unit.table.cold_percent = 0;
        let asked = std::mem::take(&mut unit.table.asked);
        for &token in &asked {
            unit.table.fetched(token);
        }
        unit.shard.step(world.now, write, &mut unit.table, &mut out);
        assert!(!unit.table.holds(&last).ctx.covers(deleted), "only the clock covers it now");
        for token in asked {
            unit.shard.step(world.now, Input::Fetched { token }, &mut unit.table, &mut out);
        }
        unit.shard.work(world.now, &mut unit.table, &mut out, 1_000);
        let page = out.messages.into_iter().find_map(|(.., message)| {
            let Message::PageReply { known, next, .. } = message else { return None };
            Some((known.contains(deleted), next))
        });
        let next = (count > 1).then_some(last.token);
        assert_eq!(page, Some((next.is_none(), next)));
    }
}

#[test]
fn the_head_of_a_collection_is_repaired_before_its_chunks() {
    for is_compared in [false, true] {
        let (mut world, head) = (World::new(7, 3, 1, 3, 1, CALM), Key::plain("set"));
        world.faults.delay_us = 0;
        if is_compared {
            world.sync = SyncConfig { dots_named: 0, range_keys: 1, ..world.sync };
        }
        restart_all(&mut world);
        world.cut.extend([(0, 2), (1, 2)]);
        world.publish();
        let keys = [chunk_key(&head, 0), head.clone(), chunk_key(&head, 16_000)];
        assert!(keys[0].token < head.token);
        for key in &keys {
            assert!(world.call(0, put(key, "new", WriteContext::Known)).has_written());
        }
        world.run();
        let before = world.table(2, &head).log_len();
        world.cut.clear();
        world.publish();
        world.run();
        assert_eq!(world.table(2, &head).log_from(before)[0].1.key, head, "{is_compared}");
        check_equal(&mut world, &keys);
    }
}

/// The third node cannot accept one key until all other replicas are up. That key was resent
/// forever, and the key comparison for events missing from the dot log never started.
#[test]
fn a_refused_key_does_not_block_the_push_of_others() {
    let (keys, damaged) = (keys(100), Key::plain("damaged"));
    let mut world = World::new(7, 3, 1, 3, 1, CALM);
    world.call(0, put(&damaged, "old", WriteContext::Known));
    world.run();
    world.cut.extend([(0, 2), (1, 2)]);
    world.publish();
    for key in &keys {
        world.call(0, put(key, "new", WriteContext::Known));
    }
    world.run();
    world.crash(0);
    world.restart(0);
    world.run();
    world.crash(1);
    world.table(2, &damaged).damage(&damaged);
    let new = put(&damaged, "new", WriteContext::Known);
    world.call(0, Request { level: Consistency::One, ..new });
    world.run_until(world.now.mono.plus_ms(5_000));
    world.cut.clear();
    world.publish();
    world.run_until(world.now.mono.plus_ms(30_000));
    let has_come = |key: &&Key| world.table(2, key).holds(key).entries.len() == 1;
    assert_eq!(keys.iter().filter(has_come).count(), keys.len());
    world.restart(1);
    world.run();
    check_equal(&mut world, &[damaged]);
}

/// A partitioned node minted two events, and its disk died when the others had only the second.
/// Their clocks have a permanent gap.
#[test]
fn a_permanently_lost_event_does_not_keep_tombstones_of_other_keys() {
    let keys = keys(50);
    let mut world = World::new(7, 3, 1, 3, 1, Faults { delay_us: 20_000, ..CALM });
    let (key, dot) = (Key::plain("lost"), Dot { actor: Actor::new(NodeTag(9), 1), seq: 2 });
    let mut object = Object::default();
    object.entries.push(Entry::register(dot, Hlc(1), Bytes::from_static(b"v")));
    object.ctx = [dot].into_iter().collect();
    let from = world.nodes[0].id;
    for node in 0..3 {
        let items = vec![ReplicaItem {
            key: key.clone(),
            object: object.clone(),
            dots: Vec::new(),
            stamp: None,
        }];
        let message = Message::Replicate {
            call: CallId(0),
            partition: PartitionId(0),
            left_ms: 1_000,
            items,
            repair: false,
            standing: Standing::Durable,
            cause: Cause::Write,
        };
        world.replicates.insert((from, CallId(0)), Vec::new());
        world.step(node, 0, Input::Peer { from, message });
    }
    for key in &keys {
        world.call(0, put(key, "v", WriteContext::Known));
    }
    world.run();
    for key in &keys {
        world.ask(0, 0, delete(key));
        world.ask(1, 0, delete(key));
    }
    world.run();
    for key in &keys {
        check_void(&mut world, key);
    }
}

#[test]
fn a_corrupt_record_is_repaired_without_any_read() {
    let keys = keys(20);
    let mut world = world_in_which_a_node_missed(&keys, |_, _| {});
    for key in &keys {
        world.table(1, key).damage(key);
    }
    world.call(0, put(&Key::plain("other"), "v", WriteContext::Known));
    world.run();
    assert!(keys.iter().all(|key| !world.table(1, key).is_corrupt(key)));
    check_equal(&mut world, &keys);
}

#[test]
fn the_repair_of_a_corrupt_record_is_repeated_after_its_messages_were_lost() {
    let keys = keys(1);
    let mut world = world_in_which_a_node_missed(&keys, |_, _| {});
    world.run();
    world.faults.lost = 100;
    world.table(1, &keys[0]).damage(&keys[0]);
    world.call(1, Request { level: Consistency::One, ..get(&keys[0]) });
    world.run_until(world.now.mono.plus_ms(2_000));
    assert!(world.table(1, &keys[0]).is_corrupt(&keys[0]));
    world.faults.lost = 0;
    world.run();
    assert!(!world.table(1, &keys[0]).is_corrupt(&keys[0]));
}

#[test]
fn a_corrupt_record_whose_key_no_other_replica_has_is_not_counted() {
    let key = Key::plain("k");
    let mut world = World::new(7, 3, 1, 3, 1, CALM);
    world.call(0, put(&key, "v", WriteContext::Known));
    world.run();
    world.table(0, &key).damage(&key);
    world.table(1, &key).lose(&key);
    world.table(2, &key).lose(&key);
    world.restart(0);
    world.run();
    assert!(world.table(0, &key).is_corrupt(&key));
    let count = Request::new(Op::Count { bucket: key.bucket });
    assert_eq!(world.call(0, Request { level: Consistency::All, ..count }), Reply::Count(0));
}

/// Two of three replicas lost data; neither may wait for the other to finish rebuilding.
#[test]
fn two_replicas_that_lost_data_rebuild_from_the_third() {
    let keys = keys(100);
    let mut world = world_in_which_a_node_missed(&keys, |_, _| {});
    world.run();
    for node in 0..2 {
        world.restart_rebuilding(node);
    }
    world.run();
    for node in &world.nodes {
        let owned = || node.units.iter().flat_map(|unit| unit.shard.shared.partitions.iter());
        assert!(owned().count() > 0 && owned().all(|owned| !owned.is_rebuilding()));
    }
    check_equal(&mut world, &keys);
}

/// A node has just started and does not serve its replicas yet. Peers that sent their clocks wait
/// for it to restart the exchange, but it had never examined those clocks (random seed 1918).
#[test]
fn a_replica_compares_clocks_again_after_its_rollback_check() {
    let keys = ["{k}1", "{k}2"].map(Key::plain);
    let mut world = World::new(7, 3, 2, 3, 16, CALM);
    world.gossips = false;
    world.run();
    world.cut.extend([(0, 1), (0, 2)]);
    world.publish();
    for (node, key) in keys.iter().enumerate() {
        world.call(node, Request { level: Consistency::One, ..put(key, "v", WriteContext::Known) });
    }
    world.crash(0);
    world.cut.clear();
    world.restart(0);
    let view = Arc::new(View { recall: RollbackStatus::Asking, ..world.view(0) });
    for shard in 0..2 {
        world.step(0, shard, Input::View(Arc::clone(&view)));
    }
    world.run();
    world.publish();
    world.run();
    check_equal(&mut world, &keys);
}

/// Repairing one record every two seconds took minutes (random seed 1041).
#[test]
fn many_corrupt_records_are_repaired_within_seconds() {
    let keys = keys(400);
    let mut world = world_in_which_a_node_missed(&keys, |_, _| {});
    world.run();
    for key in &keys {
        world.table(1, key).damage(key);
    }
    world.call(0, put(&Key::plain("other"), "v", WriteContext::Known));
    world.run_until(world.now.mono.plus_ms(10_000));
    let left = keys.iter().filter(|key| world.table(1, key).is_corrupt(key)).count();
    assert_eq!(left, 0);
    check_equal(&mut world, &keys);
}

#[test]
fn no_queued_comparison_waits_for_a_node_that_has_died() {
    let mut world = World::new(7, 3, 1, 3, 4, CALM);
    world.run();
    for partition in (0..4).map(PartitionId) {
        let message = Message::CompareKeys { partition };
        world.step(0, 0, Input::Peer { from: node_id(2), message });
    }
    assert_ne!(world.nodes[0].units[0].shard.waiting(), (0, 0));
    world.crash(2);
    world.publish();
    world.run_until(world.now.mono.plus_ms(4_000));
    assert_eq!(world.nodes[0].units[0].shard.waiting(), (0, 0));
}

#[test]
fn equal_replicas_are_silent() {
    let keys = keys(10);
    let mut world = world_in_which_a_node_missed(&keys, |_, _| {});
    world.run();
    world.sent.clear();
    let later = world.now.mono.plus_ms(3_600_000);
    world.run_until(later);
    assert!(world.sent.is_empty(), "{:?}", world.sent);
}

/// Gossip tells replicas that they are equal, whatever they had missed before.
#[test]
fn after_a_burst_of_writes_no_replica_asks_another_whether_they_are_equal() {
    let keys = keys(100);
    for gossips in [true, false] {
        let mut world = World::new(7, 3, 2, 3, 16, CALM);
        world.gossips = gossips;
        world.run();
        world.sent.clear();
        for key in &keys {
            world.call(0, put(key, "new", WriteContext::Known));
        }
        world.run();
        assert_eq!(world.sent.contains_key("clock"), !gossips, "{:?}", world.sent);
    }
}

/// Two replicas, one of which receives everything that it missed from the other.
#[test]
fn anti_entropy_stays_within_its_configured_rate() {
    const BYTES_PER_S: u64 = 256 * 1024;
    let keys = keys(4_000);
    let mut world = World::new(7, 2, 2, 2, 16, CALM);
    world.sync.bytes_per_s = BYTES_PER_S;
    for node in 0..2 {
        world.crash(node);
        world.restart(node);
    }
    world.run();
    world.cut.insert((0, 1));
    world.publish();
    for key in &keys {
        let mut request = put(key, vec![7; 1_000], WriteContext::Known);
        request.level = Consistency::One;
        world.call(0, request);
    }
    world.run();
    world.cut.clear();
    world.publish();
    // Measure only the steady state, after detection and before the final remainder.
    let begin = world.now.mono.plus_ms(5_000);
    world.run_until(begin);
    let before = world.replicated_bytes;
    world.run_until(begin.plus_ms(8_000));
    let sent = (world.replicated_bytes - before) / 8;
    println!("{sent} bytes a second of {BYTES_PER_S}");
    assert!(sent.abs_diff(BYTES_PER_S) <= BYTES_PER_S / 10, "{sent} bytes a second");
    world.run();
    assert_eq!(world.table(1, &keys[0]).holds(&keys[0]).entries.len(), 1);
}

#[test]
fn explain_reports_the_origin_and_state_of_each_replicas_version() {
    let key = Key::plain("k");
    let mut world = world_in_which_a_node_missed(std::slice::from_ref(&key), |world, key| {
        world.call(0, put(key, "new", WriteContext::Known));
    });
    let explain_all = |world: &mut World| {
        let explain = Request::new(Op::Explain { key: key.clone() });
        let Reply::Explained(report) = world.call(0, explain) else { panic!("it is answered") };
        let mut causes: Vec<(String, Cause)> = Vec::new();
        for replica in &report.replicas {
            let Some(Holding::Versions { cause, .. }) = &replica.holds else {
                panic!("{report:?}")
            };
            causes.push((replica.name.clone(), *cause));
        }
        causes.sort_by_key(|(name, _)| name.clone());
        let fates: Vec<Fate> = report.versions().iter().map(|version| version.fate).collect();
        (causes.into_iter().map(|(_, cause)| cause).collect::<Vec<_>>(), fates)
    };
    // The third replica holds a superseded version.
    let (causes, fates) = explain_all(&mut world);
    assert!(causes[..2].contains(&Cause::Led) && causes[..2].contains(&Cause::Write), "{causes:?}");
    assert_eq!(fates, [Fate::Shown, Fate::Replaced]);
    world.run();
    let (causes, fates) = explain_all(&mut world);
    assert_eq!((causes[2], fates), (Cause::Sync, vec![Fate::Shown]));
}

#[test]
fn verify_tells_which_replica_lacks_how_much_and_when_all_are_equal_again() {
    let keys = keys(40);
    let mut world = world_in_which_a_node_missed(&keys, |world, key| {
        world.call(0, put(key, "new", WriteContext::Known));
    });
    for by_keys in [false, true] {
        world.cut.extend([(0, 2), (1, 2)]);
        world.publish();
        for key in &keys {
            world.call(0, put(key, "newer", WriteContext::Known));
        }
        world.loses_syncs = true;
        world.cut.clear();
        world.publish();
        let unit = |report: &[Compared]| -> u64 {
            let replicas = report.iter().flat_map(|it| &it.replicas);
            replicas.map(|(_, standing)| standing.lacks()).sum()
        };
        let report = verify(&mut world, by_keys, 10_000);
        assert!(unit(&report) >= 40, "{report:?}");
        world.loses_syncs = false;
        world.run();
        let report = verify(&mut world, by_keys, 10_000);
        assert_eq!(report.len(), 4);
        let now = world.now.unix_ms;
        assert!(report.iter().all(|it| it.is_equal() && now - it.equal_ms < 10_000), "{report:?}");
    }
    world.crash(2);
    world.publish();
    let report = verify(&mut world, false, 10_000);
    assert!(report.iter().all(|it| !it.is_equal() && it.equal_ms > 0), "{report:?}");
}

/// The clocks are equal, but one replica's data differs.
#[test]
fn keys_are_found_to_differ_where_clocks_are_equal() {
    let keys = keys(40);
    let mut world = world_in_which_a_node_missed(&keys, |_, _| {});
    world.run();
    world.table(1, &keys[3]).lose(&keys[3]);
    assert!(verify(&mut world, false, 10_000).iter().all(Compared::is_equal));
    let report = verify(&mut world, true, 10_000);
    let different: Vec<&Compared> = report.iter().filter(|it| !it.is_equal()).collect();
    assert_eq!(different.len(), 1, "{report:?}");
    assert_eq!(different[0].partition, world.place(&keys[3]).0);
}

/// The VERIFY results for all four partitions, through the first node.
fn verify(world: &mut World, keys: bool, left_ms: u32) -> Vec<Compared> {
    let (mut next, mut report) = (Some(PartitionId(0)), Vec::new());
    while let Some(from) = next {
        let mut request = Request::new(Op::Verify { from, limit: 3, keys });
        request.left_ms = left_ms;
        let Reply::Verified(found) = world.call(0, request) else { panic!("it is answered") };
        report.extend(found.partitions);
        next = found.next;
    }
    report
}

/// Another node's clock was an hour ahead when it wrote. Adopting its timestamp would make this
/// node's writes hide everyone else's for that long.
#[test]
fn a_start_adopts_no_timestamp_that_was_far_ahead() {
    let mut world = World::new(7, 1, 1, 1, 1, CALM);
    let (key, dot) = (Key::plain("k"), Dot { actor: Actor::new(NodeTag(9), 1), seq: 1 });
    let ahead = Hlc::from_unix_ms(world.now.unix_ms + 3_600_000);
    let entries = vec![Entry::register(dot, ahead, Bytes::from_static(b"v"))];
    let object = Object { entries, ctx: [dot].into_iter().collect() };
    let from = world.nodes[0].id;
    let item = ReplicaItem { key: key.clone(), object, dots: vec![dot], stamp: None };
    let message = Message::Replicate {
        call: CallId(0),
        partition: PartitionId(0),
        left_ms: 1_000,
        items: vec![item],
        repair: false,
        standing: Standing::Durable,
        cause: Cause::Write,
    };
    world.replicates.insert((from, CallId(0)), Vec::new());
    world.step(0, 0, Input::Peer { from, message });
    world.run();
    assert_eq!(world.table(0, &key).holds(&key).entries[0].hlc, ahead);
    world.crash(0);
    world.restart(0);
    world.run();
    let other = Key::plain("other");
    world.call(0, put(&other, "v", WriteContext::Known));
    let hlc = world.table(0, &other).holds(&other).entries[0].hlc;
    assert!(hlc.unix_ms() <= world.now.unix_ms + SKEW_MS_MAX);
}
