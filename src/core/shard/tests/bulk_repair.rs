//! Catching up and rebuilding move keys in bulk, and only a bounded number at a time.

use super::harness::world::{Faults, World, put};
use crate::api::{Cause, Command, Consistency, Op, Request, WriteContext};
use crate::hash::Key;
use crate::shard::protocol::{Input, Message};

const CALM: Faults = Faults { lost: 0, doubled: 0, delay_us: 200, sync_us: 200, cold: 0 };

fn keys(count: usize) -> Vec<Key> {
    (0..count).map(|number| Key::plain(format!("k{number}"))).collect()
}

fn write(world: &mut World, keys: &[Key], value: &'static str) {
    for key in keys {
        let request = Request { level: Consistency::One, ..put(key, value, WriteContext::Known) };
        assert!(world.call(0, request).has_written());
    }
    world.run();
}

fn cut(world: &mut World, links: &[(usize, usize)]) {
    world.cut = links.iter().copied().collect();
    world.publish();
}

/// Runs 20 seconds in which messages are delivered every 50 ms, and returns those of each delivery.
fn deliveries(world: &mut World) -> Vec<Vec<Message>> {
    world.withheld = Some(Vec::new());
    let mut all = Vec::new();
    for _ in 0..400 {
        world.run_until(world.now.mono.plus_ms(50));
        let sent = world.withheld.replace(Vec::new()).unwrap();
        all.push(sent.iter().map(|(.., message)| message.clone()).collect());
        for (from, to, message) in sent {
            let from = world.nodes[from].id;
            world.step(to, 0, Input::Peer { from, message });
        }
    }
    all
}

/// The keys that a message of a repair names.
fn named_keys(message: &Message) -> usize {
    match message {
        Message::Replicate { items, cause: Cause::Sync, .. } => items.len(),
        Message::PageReply { items, .. } => items.len(),
        Message::Listing(listing) => listing.items().len(),
        Message::Read { .. } => 1,
        _ => 0,
    }
}

fn assert_holds(world: &mut World, node: usize, keys: &[Key], value: &str) {
    for key in keys {
        let held = world.table(node, key).holds(key);
        let values: Vec<_> = held.entries.iter().map(|entry| &entry.payload[..]).collect();
        assert_eq!(values, [value.as_bytes()], "{key:?}");
    }
}

#[test]
fn a_key_comparison_sends_only_the_missed_keys_and_each_once() {
    let (mut world, keys) = (World::new(7, 2, 1, 2, 1, CALM), keys(400));
    write(&mut world, &keys, "old");
    cut(&mut world, &[(0, 1)]);
    write(&mut world, &keys[..100], "new");
    world.crash(0);
    world.restart(0);
    cut(&mut world, &[]);
    assert_eq!(deliveries(&mut world).iter().flatten().map(named_keys).sum::<usize>(), 100);
    assert_holds(&mut world, 1, &keys[..100], "new");
    assert_holds(&mut world, 1, &keys[100..], "old");
}

#[test]
fn only_one_source_of_a_rebuild_names_the_keys() {
    let (mut world, keys) = (World::new(7, 3, 1, 3, 1, CALM), keys(300));
    cut(&mut world, &[(0, 2), (1, 2)]);
    write(&mut world, &keys, "old");
    world.restart_rebuilding(2);
    cut(&mut world, &[]);
    assert_eq!(deliveries(&mut world).iter().flatten().map(named_keys).sum::<usize>(), 300);
    assert_holds(&mut world, 2, &keys, "old");
}

/// The records of a rebuild keep their contexts, so deleting them needs the disk.
#[test]
fn deleting_many_cold_keys_takes_one_record_for_each() {
    let (mut world, keys) = (World::new(7, 3, 1, 3, 1, CALM), keys(60));
    cut(&mut world, &[(0, 2), (1, 2)]);
    write(&mut world, &keys, "old");
    world.restart_rebuilding(2);
    cut(&mut world, &[]);
    world.run_until(world.now.mono.plus_ms(10_000));
    let table = world.table(2, &keys[0]);
    let before = table.log_len();
    table.cold_percent = 50;
    let op = Op::Conditional(Box::new(Command::DeleteMany { keys: keys.clone() }));
    let request = Request { op, ..put(&keys[0], "", WriteContext::Known) };
    assert!(world.call(0, request).has_written());
    world.run_until(world.now.mono.plus_ms(10_000));
    let records = world.table(2, &keys[0]).log_from(before).iter();
    assert_eq!(records.filter(|(_, record)| keys.contains(&record.key)).count(), keys.len());
}

/// The two sources cannot reach each other, and each sends the values of some partitions.
#[test]
fn a_rebuild_gets_the_keys_that_only_an_abridged_listing_has() {
    let (mut world, keys) = (World::new(7, 3, 1, 3, 16, CALM), keys(160));
    write(&mut world, &keys[..80], "old");
    cut(&mut world, &[(0, 1), (0, 2)]);
    write(&mut world, &keys[40..], "new");
    world.loses_syncs = true;
    world.restart_rebuilding(2);
    cut(&mut world, &[(0, 1)]);
    world.run_until(world.now.mono.plus_ms(10_000));
    assert_holds(&mut world, 2, &keys[..40], "old");
    assert_holds(&mut world, 2, &keys[40..], "new");
}

#[test]
fn a_returning_replica_is_sent_only_a_few_partitions_at_a_time() {
    let (mut world, keys) = (World::new(7, 2, 1, 2, 16, CALM), keys(1_200));
    cut(&mut world, &[(0, 1)]);
    write(&mut world, &keys, "new");
    cut(&mut world, &[]);
    let sent: Vec<usize> =
        deliveries(&mut world).iter().map(|batch| batch.iter().map(named_keys).sum()).collect();
    assert!(sent.iter().all(|&count| count <= keys.len() / 4), "{sent:?}");
    assert_eq!(sent.iter().sum::<usize>(), keys.len());
    assert_holds(&mut world, 1, &keys, "new");
}
