//! Scans, counts, conflict listings and EXPLAIN, checked against a `BTreeMap` of the writes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rand::RngExt;

use super::LEVELS;
use super::harness::world::{Faults, World, delete, get, put};
use crate::api::{
    Consistency, Expiry, Fault, Holding, Op, Page, Read, Replica, Reply, Request, Scan, Variation,
    WriteContext,
};
use crate::cluster::{RollbackStatus, View};
use crate::fuzz::scaled;
use crate::hash::{BucketId, CURSOR_MARKS, Key, Token};
use crate::limits::{EXPIRED_KEPT_MS, PAGE_BYTES_MAX, REPLICA_TIMEOUT_MS};
use crate::shard::protocol::Input;
use crate::time::{ClockCheck, Mono};

fn scan(cursor: Token, limit: u32) -> Scan {
    let (prefix, pattern) = (Bytes::new(), Bytes::new());
    Scan { bucket: BucketId::default(), cursor, limit, prefix, pattern, values: true }
}

fn page(world: &mut World, node: usize, level: Consistency, scan: Scan) -> Page {
    let request = Request { level, left_ms: 5_000, ..Request::new(Op::Scan(scan)) };
    match world.call(node, request) {
        Reply::Page(page) => page,
        other => panic!("{other:?} does not answer a scan"),
    }
}

fn winners(items: Vec<(Key, Option<Read>)>) -> impl Iterator<Item = (Key, Option<Bytes>)> {
    let winner = |read: Read| Some(read.siblings.first()?.payload.clone());
    items.into_iter().map(move |(key, read)| (key, read.and_then(winner)))
}

/// Every page of the ring, each through another node.
fn walk(world: &mut World, level: Consistency, first: &Scan) -> (Vec<(Key, Option<Bytes>)>, usize) {
    let nodes = world.nodes.len();
    let (mut items, mut pages, mut cursor) = (Vec::new(), 0, Token(0));
    loop {
        let found = page(world, pages % nodes, level, Scan { cursor, ..first.clone() });
        items.extend(winners(found.items));
        pages += 1;
        assert!(pages < 5_000, "the scan does not end");
        if found.next == Token(0) {
            return (items, pages);
        }
        assert!(found.next > cursor, "the cursor grows");
        cursor = found.next;
    }
}

/// Writes `count` keys and returns what they hold.
fn fill(world: &mut World, count: usize) -> BTreeMap<Key, Bytes> {
    let mut held = BTreeMap::new();
    for index in 0..count {
        let (key, value) =
            (Key::plain(format!("key{index}")), Bytes::from(format!("value{index}")));
        let request = put(&key, value.clone(), WriteContext::Known);
        let node = index % world.nodes.len();
        assert!(matches!(world.call(node, request), Reply::Written(_)));
        held.insert(key, value);
    }
    world.run();
    held
}

fn faults(cold: u32) -> Faults {
    Faults { delay_us: 200, sync_us: 300, cold, ..Faults::default() }
}

#[test]
fn a_walk_through_all_nodes_finds_every_key_once_in_token_order() {
    for (nodes, shards, partitions, cold) in
        [(1, 1, 1, 0), (1, 3, 8, 60), (3, 2, 16, 60), (5, 1, 64, 20)]
    {
        let mut world = World::new(1, nodes, shards, 3, partitions, faults(cold));
        let held = fill(&mut world, 150);
        for (level, limit) in
            [(Consistency::One, 7), (Consistency::Quorum, 7), (Consistency::All, 1_000)]
        {
            let (items, pages) = walk(&mut world, level, &scan(Token(0), limit));
            let expected: Vec<(Key, Option<Bytes>)> =
                held.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect();
            assert_eq!(items, expected, "{nodes} nodes, {level:?}, {limit}");
            assert!(limit > 100 || pages >= 150 / 7, "a page has at most its limit");
        }
        let (names, _) =
            walk(&mut world, Consistency::One, &Scan { values: false, ..scan(Token(0), 50) });
        assert!(names.iter().all(|(_, value)| value.is_none()));
        assert_eq!(names.len(), 150);
        assert_eq!(
            world.call(0, Request::new(Op::Count { bucket: BucketId(0) })),
            Reply::Count(150)
        );
        let nobody = world.call(0, Request::new(Op::Count { bucket: BucketId(7) }));
        assert_eq!(nobody, Reply::Fault(Fault::NoBucket));
        world.heal();
    }
}

#[test]
fn a_scan_gets_on_although_the_disk_cannot_read_a_whole_page_in_time() {
    let mut world = World::new(1, 1, 1, 1, 1, faults(100));
    let held = fill(&mut world, 600);
    world.faults.sync_us = 500_000;
    let (items, pages) = walk(&mut world, Consistency::One, &scan(Token(0), 1_000));
    assert!(items.iter().map(|(key, _)| key).eq(held.keys()));
    assert!(pages > 1, "the disk is too fast for this test");
}

#[test]
fn a_key_stays_uncounted_while_its_expired_siblings_are_purged_one_by_one() {
    let (mut world, key) = (World::new(1, 1, 1, 1, 1, faults(100)), Key::plain("key"));
    for ttl_ms in [1_000, 3_000] {
        let (value, context) = (ttl_ms.to_string().into(), WriteContext::Token(Bytes::new()));
        let write = Op::Put { key: key.clone(), value, context, expiry: Expiry::After(ttl_ms) };
        assert!(world.call(0, Request::new(write)).has_written());
    }
    world.run_until(world.now.mono.plus_ms(EXPIRED_KEPT_MS));
    assert_eq!(world.table(0, &key).holds(&key).entries.len(), 2);
    for _ in 0..40 {
        world.run_until(world.now.mono.plus_ms(100));
        assert_eq!(world.call(0, Request::new(Op::Count { bucket: BucketId(0) })), Reply::Count(0));
    }
}

#[test]
fn an_expired_key_leaves_the_count_as_soon_as_the_node_has_started() {
    for awaits_clocks in [false, true] {
        let (mut world, key) = (World::new(1, 1, 1, 1, 1, faults(100)), Key::plain("key"));
        let (value, context) = (Bytes::from_static(b"value"), WriteContext::Known);
        let write = Op::Put { key, value, context, expiry: Expiry::After(1_000) };
        assert!(world.call(0, Request::new(write)).has_written());
        if awaits_clocks {
            world.nodes[0].units[0].shard.set_clock_check(ClockCheck::Pending);
        } else {
            let starting = View { recall: RollbackStatus::Asking, ..world.view(0) };
            world.step(0, 0, Input::View(starting.into()));
        }
        world.run_until(world.now.mono.plus_ms(1_200));
        if awaits_clocks {
            world.nodes[0].units[0].shard.set_clock_check(ClockCheck::Unjudged);
        } else {
            world.publish();
        }
        world.run_until(world.now.mono.plus_ms(50));
        assert_eq!(world.call(0, Request::new(Op::Count { bucket: BucketId(0) })), Reply::Count(0));
    }
}

#[test]
fn prefixes_and_patterns_filter_what_was_read() {
    let mut world = World::new(2, 3, 2, 3, 16, faults(30));
    let held = fill(&mut world, 120);
    let wanted = |keep: &dyn Fn(&str) -> bool| -> Vec<Key> {
        let text = |key: &Key| String::from_utf8(key.bytes.to_vec()).expect("keys are text");
        held.keys().filter(|key| keep(&text(key))).cloned().collect()
    };
    let cases: [(&'static str, &'static str, Vec<Key>); 3] = [
        ("key1", "", wanted(&|text| text.starts_with("key1"))),
        ("", "key?", wanted(&|text| text.len() == 4)),
        ("key", "*[05]", wanted(&|text| text.ends_with(['0', '5']))),
    ];
    for (prefix, pattern, expected) in cases {
        let prefix = Bytes::from_static(prefix.as_bytes());
        let pattern = Bytes::from_static(pattern.as_bytes());
        let (items, _) =
            walk(&mut world, Consistency::Quorum, &Scan { prefix, pattern, ..scan(Token(0), 10) });
        let found: Vec<Key> = items.into_iter().map(|(key, _)| key).collect();
        assert_eq!(found, expected);
    }
    world.heal();
}

#[test]
fn a_sparse_ring_takes_few_rounds() {
    let lag = 1_000;
    let faults = Faults { delay_us: lag, sync_us: 100, ..Faults::default() };
    let mut world = World::new(3, 3, 2, 3, 1_024, faults);
    let held = fill(&mut world, 5);
    let before = world.now.mono;
    let found = page(&mut world, 0, Consistency::Quorum, scan(Token(0), 1_000));
    assert_eq!(found.items.len(), held.len());
    assert_eq!(found.next, Token(0));
    // Querying 1,024 partitions one by one would take 1,024 round trips.
    let took = world.now.mono.0 - before.0;
    assert!(took < 24 * lag, "a page took {took} us at a delay of up to {lag} us");
}

#[test]
fn a_dense_ring_is_not_asked_for_more_than_a_page_needs() {
    let mut world = World::new(4, 2, 1, 2, 64, faults(0));
    fill(&mut world, 300);
    let before = world.sent.get("other").copied().unwrap_or_default();
    let found = page(&mut world, 0, Consistency::One, scan(Token(0), 10));
    assert_eq!(found.items.len(), 10);
    let asked = world.sent.get("other").copied().unwrap_or_default() - before;
    assert!(asked <= 12, "{asked} messages for ten keys");
}

#[test]
fn a_page_ends_at_its_bytes() {
    let mut world = World::new(5, 1, 2, 1, 4, faults(40));
    for index in 0..12 {
        let value = Bytes::from(vec![b'a' + index; PAGE_BYTES_MAX / 3]);
        let request = put(&Key::plain(vec![index]), value, WriteContext::Known);
        assert!(matches!(world.call(0, request), Reply::Written(_)));
    }
    world.run();
    let (items, pages) = walk(&mut world, Consistency::One, &scan(Token(0), 1_000));
    assert_eq!(items.len(), 12);
    assert!(pages >= 3, "four mebibytes came in {pages} pages");
}

#[test]
fn the_copy_of_a_replica_that_missed_a_delete_is_not_shown_by_a_majority() {
    let mut world = World::new(6, 3, 2, 3, 8, faults(0));
    let held = fill(&mut world, 40);
    // Node 2 misses the deletes of half of the keys; the others forget them.
    world.cut.extend([(0, 2), (1, 2)]);
    world.publish();
    let (gone, kept): (Vec<_>, Vec<_>) =
        held.keys().enumerate().partition(|(index, _)| index % 2 == 0);
    for (_, key) in &gone {
        assert!(matches!(world.call(0, delete(key)), Reply::Written(_)));
    }
    world.run();
    world.cut.clear();
    world.publish();
    let kept: Vec<Key> = kept.into_iter().map(|(_, key)| key.clone()).collect();
    for node in 0..3 {
        for level in [Consistency::Quorum, Consistency::All] {
            let found = page(&mut world, node, level, scan(Token(0), 1_000));
            let keys: Vec<Key> = found.items.into_iter().map(|(key, _)| key).collect();
            assert_eq!(keys, kept, "through node {node} at {level:?}");
        }
        let count = world.call(node, Request::new(Op::Count { bucket: BucketId(0) }));
        assert_eq!(count, Reply::Count(u64::try_from(kept.len()).unwrap()));
    }
    let stale = page(&mut world, 2, Consistency::One, scan(Token(0), 1_000));
    assert_eq!(stale.items.len(), held.len(), "one member alone shows what it holds");
    let count = Request::new(Op::Count { bucket: BucketId(0) });
    let variation = Some(Variation::UpperBound);
    let bound = world.call(0, Request { level: Consistency::All, variation, ..count });
    assert_eq!(bound, Reply::Count(u64::try_from(held.len()).unwrap()), "any replica's key counts");
}

#[test]
fn keys_that_are_there_throughout_appear_once_while_others_come_and_go() {
    for seed in 0..10 {
        let mut world = World::new(seed, 3, 2, 3, 16, faults(30));
        let held = fill(&mut world, 60);
        let (mut found, mut cursor, mut pages) = (Vec::new(), Token(0), 0);
        loop {
            // Some keys are rewritten, others come and go, while the page is read.
            for _ in 0..world.random.random_range(0..6) {
                let node = world.random.random_range(0..3);
                let number = world.random.random_range(0..60);
                let key = Key::plain(format!("key{number}"));
                let passing = Key::plain(format!("passing{number}"));
                let value = format!("value{number}");
                let request = match world.random.random_range(0..3) {
                    0 => put(&key, value, WriteContext::Known),
                    1 => put(&passing, value, WriteContext::Known),
                    _ => delete(&passing),
                };
                world.ask(node, 0, request);
            }
            let node = world.random.random_range(0..3);
            let page = page(&mut world, node, Consistency::Quorum, scan(cursor, 9));
            found.extend(winners(page.items));
            cursor = page.next;
            pages += 1;
            assert!(pages < 200, "seed {seed}: the scan does not end");
            if cursor == Token(0) {
                break;
            }
        }
        let is_held = |item: &&(Key, Option<Bytes>)| held.contains_key(&item.0);
        let seen: Vec<&(Key, Option<Bytes>)> = found.iter().filter(is_held).collect();
        let expected: Vec<(Key, Option<Bytes>)> =
            held.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect();
        assert!(seen.into_iter().eq(expected.iter()), "seed {seed}");
        let keys: BTreeSet<&Key> = found.iter().map(|(key, _)| key).collect();
        assert_eq!(keys.len(), found.len(), "seed {seed}: a key appeared twice");
        world.heal();
    }
}

#[test]
fn a_count_or_scan_without_a_quorum_names_only_the_failed_nodes() {
    let mut world = World::new(8, 3, 2, 3, 16, faults(0));
    world.crash(1);
    world.crash(2);
    world.publish();
    for op in [Op::Count { bucket: BucketId(0) }, Op::Scan(scan(Token(0), 10))] {
        let reply = world.call(0, Request::new(op));
        let Reply::Fault(Fault::Unavailable { detail, .. }) = &reply else { panic!("{reply:?}") };
        assert_eq!(["n1", "n2", "n3"].map(|it| detail.contains(it)), [false, true, true]);
    }
}

#[test]
fn a_scan_goes_on_without_a_replica_and_says_when_too_few_are_left() {
    let mut world = World::new(8, 3, 2, 3, 16, faults(0));
    let held = fill(&mut world, 60);
    world.crash(1);
    // Before its failure is detected, a silent replica costs only a timeout.
    let found = page(&mut world, 0, Consistency::Quorum, scan(Token(0), 1_000));
    assert_eq!(found.items.len(), held.len());
    world.crash(2);
    world.publish();
    let request = Request::new(Op::Scan(scan(Token(0), 10)));
    let reply = world.call(0, request);
    assert!(matches!(reply, Reply::Fault(Fault::Unavailable { needed: 2, .. })), "{reply:?}");
    let found = page(&mut world, 0, Consistency::One, scan(Token(0), 1_000));
    assert_eq!(found.items.len(), held.len());
    world.heal();
}

#[test]
fn a_silent_replica_costs_a_scan_only_one_timeout() {
    let mut world = World::new(13, 3, 2, 3, 1_024, faults(0));
    let held = fill(&mut world, 20);
    // The failure has not been detected yet.
    world.crash(1);
    let before = world.now.mono;
    let found = page(&mut world, 0, Consistency::Quorum, scan(Token(0), 1_000));
    assert_eq!((found.items.len(), found.next), (held.len(), Token(0)));
    let took = world.now.mono.ms_since(before);
    assert!(took < 2 * REPLICA_TIMEOUT_MS, "the scan took {took} ms");
    let before = world.now.mono;
    let count = world.call(0, Request::new(Op::Count { bucket: BucketId(0) }));
    assert_eq!(count, Reply::Count(20));
    let took = world.now.mono.ms_since(before);
    assert!(took < 2 * REPLICA_TIMEOUT_MS, "the count took {took} ms");
}

#[test]
fn a_scan_gets_a_corrupt_record_from_another_replica() {
    let mut world = World::new(9, 3, 2, 3, 4, faults(0));
    let held = fill(&mut world, 30);
    let key = held.keys().next().unwrap();
    world.table(0, key).damage(key);
    for level in [Consistency::One, Consistency::Quorum] {
        let found = page(&mut world, 0, level, scan(Token(0), 1_000));
        assert_eq!(found.items.len(), held.len(), "{level:?}");
    }
    let all = Request { level: Consistency::All, ..Request::new(Op::Scan(scan(Token(0), 1_000))) };
    let reply = world.call(0, all);
    let next = match &reply {
        Reply::Page(page) => page.next,
        Reply::Fault(_) => Token(0),
        other => panic!("{other:?}"),
    };
    assert!(next == Token(0) || next <= key.token, "the page ends in front of the damage");
}

/// The record was repaired once, so other replicas do hold the key. Found by random seed 9218.
#[test]
fn a_scan_also_bypasses_a_record_that_is_corrupted_again() {
    let mut world = World::new(9, 3, 2, 3, 4, faults(0));
    let held = fill(&mut world, 30);
    let key = held.keys().next().unwrap();
    for _ in 0..2 {
        world.table(0, key).damage(key);
        let found = page(&mut world, 0, Consistency::Quorum, scan(Token(0), 1_000));
        assert_eq!(found.items.len(), held.len());
        // Corruption is repaired in an anti-entropy round, and new writes start one.
        for other in held.keys().skip(1) {
            world.call(0, put(other, "v", WriteContext::Known));
        }
        world.run();
        assert!(!world.table(0, key).is_corrupt(key), "it is made good");
    }
}

#[test]
fn a_scan_that_runs_out_of_time_shows_how_far_it_came() {
    let slow = Faults { delay_us: 40_000, sync_us: 100, ..Faults::default() };
    let mut world = World::new(10, 3, 1, 3, 64, slow);
    fill(&mut world, 20);
    let (mut none, mut some) = (0, 0);
    for left_ms in (10..200).step_by(10) {
        let request = Request { left_ms, ..Request::new(Op::Scan(scan(Token(0), 1_000))) };
        match world.call(0, request) {
            Reply::Page(page) => some += usize::from(page.next > Token(0)),
            Reply::Fault(fault) => {
                assert_eq!(fault, Fault::TimedOut);
                none += 1;
            }
            other => panic!("{other:?}"),
        }
        world.run();
    }
    assert!(none > 0 && some > 0, "{none} came to nothing, {some} to something");
    world.heal();
}

#[test]
fn conflicts_lists_keys_with_siblings_winner_first() {
    let mut world = World::new(11, 3, 2, 3, 16, faults(20));
    fill(&mut world, 30);
    let torn = [Key::plain("key3"), Key::plain("key17")];
    for key in &torn {
        let request = put(key, format!("other {key:?}"), WriteContext::Token(Bytes::new()));
        assert!(matches!(world.call(1, request), Reply::Written(_)));
    }
    world.run();
    let request = Op::Conflicts { bucket: BucketId(0), cursor: Token(0), limit: 10 };
    let Reply::Conflicts(found) = world.call(2, Request::new(request)) else {
        panic!("conflicts are answered")
    };
    let mut expected = torn.to_vec();
    expected.sort_unstable();
    assert_eq!(found.next, Token(0));
    assert_eq!(found.items.iter().map(|(key, _)| key.clone()).collect::<Vec<_>>(), expected);
    for (key, siblings) in &found.items {
        let Reply::Read(read) = world.call(0, get(key)) else { panic!("a read is answered") };
        assert_eq!(*siblings, read.siblings);
        assert_eq!(siblings.len(), 2);
    }
}

#[test]
fn a_replica_that_is_behind_neither_hides_a_conflict_nor_shows_a_resolved_one() {
    let mut world = World::new(11, 3, 1, 3, 1, faults(0));
    (world.gossips, world.loses_syncs) = (false, true);
    let [missed, resolved] = ["missed", "resolved"].map(Key::plain);
    let mut write = |cut: &[(usize, usize)], key, value: &'static str, context| {
        world.cut = cut.iter().copied().collect();
        world.publish();
        assert!(matches!(world.call(0, put(key, value, context)), Reply::Written(_)));
        world.run_until(world.now.mono.plus_ms(20));
    };
    let (blind, cut_off) = (|| WriteContext::Token(Bytes::new()), [(0, 2), (1, 2)]);
    write(&[], &missed, "a", blind());
    write(&[], &resolved, "b", blind());
    write(&[], &resolved, "c", blind());
    write(&cut_off, &missed, "d", blind());
    write(&cut_off, &resolved, "e", WriteContext::Known);
    let request = Request::new(Op::Conflicts { bucket: BucketId(0), cursor: Token(0), limit: 10 });
    assert!(matches!(world.call(2, request.clone()), Reply::Fault(Fault::Unavailable { .. })));
    world.cut.clear();
    world.publish();
    let Reply::Conflicts(found) = world.call(2, request) else { panic!("it has a majority") };
    assert_eq!(found.items.into_iter().map(|(key, _)| key).collect::<Vec<_>>(), [missed]);
}

#[test]
fn explain_says_what_each_replica_holds_and_who_is_silent() {
    let mut world = World::new(12, 5, 2, 3, 16, faults(50));
    fill(&mut world, 10);
    let key = Key::plain("key4");
    let (partition, replica_set) = world.place(&key);
    world.crash(replica_set[1]);
    world.publish();
    world.table(replica_set[2], &key).damage(&key);
    let asker = (0..5).find(|node| !replica_set.contains(node)).unwrap();
    let explain = |key: &Key| Request::new(Op::Explain { key: key.clone() });
    let Reply::Explained(report) = world.call(asker, explain(&key)) else {
        panic!("it is answered")
    };
    assert_eq!((report.partition, report.slot, report.epoch), (partition, key.token.slot(), 1));
    let nodes: Vec<usize> =
        report.replicas.iter().map(|replica| usize::from(replica.node.0[0]) - 1).collect();
    assert_eq!(nodes, replica_set);
    let Some(Holding::Versions { siblings, .. }) = &report.replicas[0].holds else {
        panic!("{:?}", report.replicas[0])
    };
    assert_eq!((siblings.len(), siblings[0].2), (1, 6));
    assert_eq!(report.replicas[1].holds, None);
    assert_eq!(report.replicas[2].holds, Some(Holding::Unknown));
    let Reply::Explained(report) = world.call(asker, explain(&Key::plain("nobody"))) else {
        panic!("it is answered")
    };
    let is_absent = |replica: &Replica| match &replica.holds {
        Some(Holding::Versions { siblings, .. }) => siblings.is_empty(),
        _ => false,
    };
    assert!(report.replicas.iter().any(is_absent));
    world.heal();
}

#[test]
fn random_scans_among_writes_and_crashes_are_answered_in_time() {
    for seed in 0..scaled(4, 48) {
        let faults = Faults {
            lost: [0, 15][usize::try_from(seed % 2).unwrap()],
            doubled: [0, 30][usize::try_from(seed / 2 % 2).unwrap()],
            delay_us: [200, 20_000][usize::try_from(seed / 4 % 2).unwrap()],
            sync_us: [0, 5_000][usize::try_from(seed / 8 % 2).unwrap()],
            cold: [0, 60][usize::try_from(seed / 16 % 2).unwrap()],
        };
        let nodes = usize::try_from(seed % 3).unwrap() + 1;
        let shards = u16::try_from(seed / 3 % 3).unwrap() + 1;
        let mut world = World::new(seed, nodes, shards, 3, 16, faults);
        for operation in 0..60 {
            let up: Vec<usize> = (0..nodes).filter(|&node| world.nodes[node].is_up).collect();
            if up.is_empty() {
                world.restart(0);
                continue;
            }
            let node = up[world.random.random_range(0..up.len())];
            let key = Key::plain(format!("key{}", world.random.random_range(0..12)));
            let cursor = Token(world.random.random());
            let limit = world.random.random_range(1..10);
            let mut request = match world.random.random_range(0..8) {
                0 => Request::new(Op::Scan(scan(cursor, limit))),
                1 => Request::new(Op::Conflicts { bucket: BucketId(0), cursor, limit }),
                2 => Request::new(Op::Count { bucket: BucketId(0) }),
                3 => Request::new(Op::Explain { key }),
                4 => delete(&key),
                _ => put(&key, format!("{operation}"), WriteContext::Known),
            };
            request.left_ms = [5, 100, 1_000][world.random.random_range(0..3)];
            request.level = LEVELS[world.random.random_range(0..LEVELS.len())];
            let shard = world.random.random_range(0..usize::from(shards));
            world.ask(node, shard, request);
            if world.random.random_range(0..3) > 0 {
                let until = Mono(world.now.mono.0 + world.random.random_range(0..20_000));
                world.run_until(until);
            }
            match world.random.random_range(0..30) {
                0 => world.crash(node),
                1 => world.publish(),
                2..5 => {
                    let down = (0..nodes).find(|&node| !world.nodes[node].is_up);
                    if let Some(node) = down {
                        world.restart(node);
                    }
                }
                _ => {}
            }
        }
        world.heal();
    }
}

#[test]
fn a_cursor_of_another_cluster_is_refused_and_a_place_on_the_ring_is_not() {
    let mut world = World::new(8, 1, 1, 1, 4, faults(0));
    fill(&mut world, 30);
    let first = page(&mut world, 0, Consistency::One, scan(Token(0), 10));
    let rest =
        |world: &mut World, cursor| page(world, 0, Consistency::One, scan(cursor, 100)).items;
    let known = rest(&mut world, first.next);
    assert_eq!(first.items.len() + known.len(), 30);
    assert_eq!(rest(&mut world, first.next.block()), known);
    let other = first.next.with_cluster_tag(first.next.cluster_tag() % (CURSOR_MARKS - 1) + 1);
    let conflicts = Op::Conflicts { bucket: BucketId(0), cursor: other, limit: 10 };
    for op in [Op::Scan(scan(other, 10)), conflicts] {
        let Reply::Fault(fault) = world.call(0, Request::new(op)) else { panic!("it is foreign") };
        assert_eq!(fault.code(), "bad_cursor");
    }
}

#[test]
fn keys_whose_tokens_differ_in_their_last_bits_come_once_and_on_one_page() {
    let mut world = World::new(9, 3, 1, 3, 4, faults(0));
    let key = |number: u64| {
        let name = Key::plain(format!("key{number}"));
        Key::at(Token(5 << 50 | number), name.bucket, name.bytes)
    };
    for number in [1, 2, 3, 65_535, 65_536, 65_537] {
        world.call(0, put(&key(number), format!("value{number}"), WriteContext::Known));
    }
    world.run();
    let first = page(&mut world, 1, Consistency::Quorum, scan(Token(0), 1));
    let second = page(&mut world, 2, Consistency::Quorum, scan(first.next, 1));
    assert_eq!((first.items.len(), second.items.len()), (4, 2));
    assert!(first.next > key(65_535).token);
}
