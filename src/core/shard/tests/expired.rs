//! Reads and scans of expired keys, while the nodes disagree about the time or it goes back.

use bytes::Bytes;

use crate::api::{Consistency, ENDS, Expiry, Op, Reply, Request, Scan, WriteContext};
use crate::hash::{BucketId, Key, Token};
use crate::limits::PAGE_KEYS_MAX;
use crate::shard::tests::harness::world::{Faults, World, expire, get, put};

const CALM: Faults = Faults { lost: 0, doubled: 0, delay_us: 200, sync_us: 200, cold: 0 };
const TTL_MS: u64 = 20_000;

/// A cluster with one partition, whose log node 0 leads, and with keys that have a TTL.
fn world(nodes: usize, replicas: usize, count: usize) -> (World, Vec<Key>) {
    let mut world = World::new(1, nodes, 1, replicas, 1, CALM);
    let keys: Vec<Key> = (0..count).map(|number| Key::plain(format!("k{number}"))).collect();
    for key in &keys {
        let (value, context) = (key.bytes.clone(), WriteContext::Known);
        let op = Op::Put { key: key.clone(), value, context, expiry: Expiry::After(TTL_MS) };
        assert!(world.call(0, Request::new(op)).has_written());
    }
    world.call(0, expire(&Key::plain("absent"), Expiry::Never, ENDS));
    world.run_until(world.now.mono.plus_ms(100));
    world.oracle.forget_acknowledged();
    (world, keys)
}

/// Puts the cluster time of some nodes ahead of the true time.
fn set_ahead(world: &mut World, nodes: impl IntoIterator<Item = usize>, ms: u64) {
    let origin_ms = world.now.origin_ms() + ms.cast_signed();
    for node in nodes {
        world.nodes[node].units[0].shard.set_cluster_origin(origin_ms);
    }
}

fn exists(world: &mut World, node: usize, key: &Key, level: Consistency) -> bool {
    let reply = world.call(node, Request { level, ..get(key) });
    !reply.read().unwrap_or_else(|| panic!("{reply:?}")).siblings.is_empty()
}

/// The pages of a strict scan.
fn pages(world: &mut World, node: usize, limit: u32) -> Vec<Vec<Key>> {
    let (mut pages, mut cursor) = (Vec::new(), Token(0));
    loop {
        let (bucket, prefix, pattern) = (BucketId::default(), Bytes::new(), Bytes::new());
        let scan = Scan { bucket, cursor, limit, prefix, pattern, values: false };
        let reply = world.call(node, Request::new(Op::Scan(scan)));
        let Reply::Page(page) = reply else { panic!("{reply:?}") };
        pages.push(page.items.into_iter().map(|(key, _)| key).collect());
        cursor = page.next;
        if cursor == Token(0) {
            return pages;
        }
    }
}

#[test]
fn only_a_strict_read_keeps_an_expired_key_away_when_the_time_goes_back() {
    for (nodes, replicas) in [(3, 3), (4, 3), (5, 5), (2, 1), (1, 1)] {
        let (mut world, keys) = world(nodes, replicas, 2);
        set_ahead(&mut world, 0..nodes, TTL_MS);
        assert!(!exists(&mut world, nodes - 1, &keys[0], Consistency::Strict));
        assert!(!exists(&mut world, nodes - 1, &keys[1], Consistency::Quorum));
        set_ahead(&mut world, 0..nodes, 0);
        for node in 0..nodes {
            assert!(!exists(&mut world, node, &keys[0], Consistency::Strict));
            assert!(exists(&mut world, node, &keys[1], Consistency::Strict));
        }
    }
}

#[test]
fn reads_that_share_a_message_keep_expired_keys_away_too() {
    let (mut world, keys) = world(3, 3, 8);
    set_ahead(&mut world, 0..3, TTL_MS);
    for key in &keys {
        world.ask(1, 0, get(key));
    }
    world.run_until(world.now.mono.plus_ms(100));
    set_ahead(&mut world, 0..3, 0);
    assert!(!keys.iter().any(|key| exists(&mut world, 2, key, Consistency::Strict)));
}

#[test]
fn persist_saves_a_key_unless_a_read_has_seen_it_expire() {
    let (mut world, keys) = world(3, 3, 2);
    let persist = |world: &mut World, key| world.call(1, expire(key, Expiry::Never, ENDS));
    set_ahead(&mut world, [2], TTL_MS);
    assert!(exists(&mut world, 2, &keys[0], Consistency::Strict), "the leader decides");
    assert!(persist(&mut world, &keys[0]).has_written());
    set_ahead(&mut world, 0..3, TTL_MS);
    assert!(exists(&mut world, 2, &keys[0], Consistency::Strict));
    assert!(!exists(&mut world, 2, &keys[1], Consistency::Strict));
    set_ahead(&mut world, 0..3, 0);
    assert_eq!(persist(&mut world, &keys[1]), Reply::Unchanged { existed: false, shown: None });
}

#[test]
fn a_scan_deletes_a_long_run_of_expired_keys_page_by_page() {
    let (mut world, _) = world(3, 3, PAGE_KEYS_MAX + 10);
    let lasting = Key::plain("lasting");
    world.call(0, put(&lasting, "v", WriteContext::Known));
    set_ahead(&mut world, 0..3, TTL_MS);
    let first = pages(&mut world, 1, 10);
    assert_eq!((first.len(), first.concat()), (2, vec![lasting.clone()]));
    set_ahead(&mut world, 0..3, 0);
    assert_eq!(pages(&mut world, 2, 10), [[lasting]]);
}

#[test]
fn a_scan_lists_the_keys_that_their_leader_finds_alive() {
    let (mut world, mut keys) = world(3, 3, 25);
    set_ahead(&mut world, [2], TTL_MS);
    let pages = pages(&mut world, 2, 10);
    assert_eq!(pages.iter().map(Vec::len).collect::<Vec<_>>(), [10, 10, 5]);
    keys.sort_unstable();
    assert_eq!(pages.concat(), keys);
}

#[test]
fn a_replica_without_room_has_the_log_delete_the_keys_that_its_leader_finds_expired() {
    for (is_short, ahead, is_deleted) in
        [(true, 0..3, true), (false, 0..3, false), (true, 2..3, false)]
    {
        let (mut world, keys) = world(3, 3, 40);
        world.table(2, &keys[0]).out_of_memory = is_short;
        set_ahead(&mut world, ahead, TTL_MS / 2);
        world.run_until(world.now.mono.plus_ms(TTL_MS / 10 * 9));
        for (node, key) in (0..3).flat_map(|node| keys.iter().map(move |key| (node, key))) {
            assert_eq!(world.table(node, key).holds(key).entries.is_empty(), is_deleted);
        }
    }
}
