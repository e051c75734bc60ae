//! The levels `local` and `each` in clusters with sites.

use std::sync::Arc;

use super::harness::world::{Faults, World, delete, expire, get, node_id, put};
use crate::api::convergent::Edit;
use crate::api::{
    Attempt, BatchKind, Command, Consistency, ConvergentWrite, Expiry, Fault, Item, OnlyIf, Op,
    Reply, Request, RequestId, WriteContext,
};
use crate::causality::{PartitionClock, SessionToken};
use crate::cluster::{Layout, qualified_zone};
use crate::hash::{BucketId, Key, PartitionId};
use crate::limits::REQUEST_MEMORY_MS;
use crate::shard::view::ShardView;
use crate::time::Hlc;

const FAULTS: Faults = Faults { lost: 0, doubled: 0, delay_us: 300, sync_us: 300, cold: 0 };

/// Sites of `size` consecutive nodes each, with three replicas in every site.
fn world(sites: usize, size: usize, partitions: u16) -> World {
    let mut world = World::new(1, sites * size, 1, 3, partitions, FAULTS);
    let mut roles = world.layout.roles.clone();
    for (index, role) in roles.values_mut().enumerate() {
        role.zone = qualified_zone(&format!("s{}", index / size), "z");
    }
    world.layout = Arc::new(Layout::bootstrap(world.layout.cluster, partitions, 3, roles));
    for node in 0..world.nodes.len() {
        world.crash(node);
    }
    world.heal();
    world
}

/// Drops the messages between `nodes` and all others. Nobody notices before `World::publish`.
fn isolate(world: &mut World, nodes: &[usize]) {
    for other in (0..world.nodes.len()).filter(|other| !nodes.contains(other)) {
        world.cut.extend(nodes.iter().map(|&node| (node.min(other), node.max(other))));
    }
}

fn at(level: Consistency, mut request: Request) -> Request {
    request.set_consistency(level);
    request
}

fn local(request: Request) -> Request {
    at(Consistency::Local, request)
}

fn set(key: &Key, value: impl Into<String>) -> Request {
    put(key, value.into(), WriteContext::Known)
}

fn increment(key: &Key) -> Request {
    Request::new(Op::Conditional(Box::new(Command::Increment { key: key.clone(), by: 1 })))
}

/// The nodes whose copy of a key has this winner.
fn holders(world: &mut World, key: &Key, value: &str) -> Vec<usize> {
    let has = |&node: &usize| {
        let object = world.table(node, key).holds(key);
        object.winner().is_some_and(|winner| winner.payload == value.as_bytes())
    };
    (0..6).filter(has).collect()
}

#[test]
fn a_site_that_is_cut_off_serves_every_plain_request_without_delay() {
    for is_noticed in [false, true] {
        let mut world = world(2, 5, 8);
        isolate(&mut world, &[0, 1, 2, 3, 4]);
        if is_noticed {
            world.publish();
        }
        for node in 0..10 {
            let key = |name: usize| Key::plain(format!("{node}-{name}"));
            let (context, expiry) = (WriteContext::Known, Expiry::After(60_000));
            let with_ttl =
                Op::Put { key: key(0), value: format!("{node}t").into(), context, expiry };
            let tagged = |name| Key::plain(format!("{{{node}}}{name}"));
            let items =
                (1..9).map(|name| Item::new(tagged(name), format!("{node}-{name}"))).collect();
            let requests = [
                set(&key(0), format!("{node}v")),
                get(&key(0)),
                expire(&key(0), expiry, OnlyIf { ends: None, later: None }),
                Request::new(with_ttl),
                delete(&key(0)),
                Request::new(Op::Batch { items, kind: BatchKind::Any }),
                Request::new(Op::Count { bucket: BucketId::default() }),
            ];
            for request in requests {
                let (began, what) = (world.now.mono, format!("{request:?} through {node}"));
                let reply = world.call(node, local(request));
                assert!(!matches!(reply, Reply::Fault(_)), "{what}: {reply:?}");
                assert!(world.now.mono.ms_since(began) < 50, "{what} waited");
            }
        }
    }
}

#[test]
fn a_delete_at_local_that_two_replicas_send_to_the_log_is_applied_once() {
    let (mut world, key) = (world(2, 3, 1), Key::plain("k"));
    assert!(world.call(0, increment(&key)).has_written());
    let request_id = Some(RequestId::of_node(world.now.unix_ms, 7));
    let attempt = local(Request { request_id, ..delete(&key) });
    for ticket in [1, 2].map(|node| world.ask(node, 0, attempt.clone())) {
        world.run_until(world.now.mono.plus_ms(100));
        let reply = &world.replies[&ticket];
        assert!(matches!(reply, Reply::Written(it) if it.existed), "{reply:?}");
    }
    assert_eq!(holders(&mut world, &key, "1").len(), 0);
}

/// On the plain path it could miss a write of the log that is under way (seed 1283527820).
#[test]
fn a_delete_at_local_uses_the_log_although_the_leaders_timestamps_are_ahead() {
    let (mut world, key) = (world(2, 3, 1), Key::plain("k"));
    assert!(world.call(0, increment(&key)).has_written());
    world.run_until(world.now.mono.plus_ms(100));
    let ahead = Hlc::from_unix_ms(world.now.unix_ms + 10_000);
    for node in &mut world.nodes[..3] {
        node.units[0].shard.shared.clocks.write.observe(ahead, world.now);
    }
    let reply = world.call(4, local(delete(&key)));
    assert!(matches!(&reply, Reply::Written(it) if it.dot.actor.is_log()), "{reply:?}");
}

/// Only a repair would have to wait, and that needs the other site (seed 3182691144).
#[test]
fn a_read_at_local_beside_a_corrupt_record_does_not_wait_for_a_lost_vote() {
    let (mut world, key) = (world(2, 3, 1), Key::plain("k"));
    assert!(world.call(0, increment(&key)).has_written());
    world.run_until(world.now.mono.plus_ms(100));
    world.restart_rebuilding(1);
    while world.nodes[1].units[0].shard.ready_clock(PartitionId(0)).is_none() {
        assert!(world.step_once());
    }
    isolate(&mut world, &[0, 1, 2]);
    world.table(0, &key).damage(&key);
    let reply = world.call(0, local(get(&key)));
    assert!(matches!(reply, Reply::Read(_)), "{reply:?}");
}

#[test]
fn local_needs_a_majority_of_its_own_site_and_each_of_every_site() {
    let key = Key::plain("k");
    for down in 0..64_usize {
        let mut world = world(2, 3, 1);
        (0..6).filter(|node| down >> node & 1 == 1).for_each(|node| world.crash(node));
        world.publish();
        let has_majority = |site: usize| (down >> (3 * site) & 7).count_ones() <= 1;
        for node in (0..6).filter(|node| down >> node & 1 == 0) {
            for (level, works) in [
                (Consistency::Local, has_majority(node / 3)),
                (Consistency::Each, has_majority(0) && has_majority(1)),
            ] {
                for request in [set(&key, format!("{node}{level:?}")), get(&key)] {
                    let reply = world.call(node, at(level, request));
                    let is_refused = matches!(reply, Reply::Fault(Fault::Unavailable { .. }));
                    assert_eq!(!is_refused, works, "{down:06b} {node} {level:?}: {reply:?}");
                }
            }
        }
    }
}

#[test]
fn the_log_sees_a_write_that_only_the_site_of_its_coordinator_has() {
    let (mut world, key) = (world(2, 3, 1), Key::plain("k"));
    for node in [3, 2] {
        world.call(node, local(increment(&key)));
    }
    world.run_until(world.now.mono.plus_ms(10));
    isolate(&mut world, &[0, 1]);
    assert!(matches!(world.call(0, local(set(&key, "10"))), Reply::Written(_)));
    world.run_until(world.now.mono.plus_ms(10));
    // The nodes 2 to 5 are a majority of all replicas, and none of them has the write.
    let ticket = world.ask(2, 0, local(increment(&key)));
    world.run_until(world.now.mono.plus_ms(100));
    assert!(!world.replies.contains_key(&ticket), "{:?}", world.replies[&ticket]);
    world.cut.clear();
    while !world.replies.contains_key(&ticket) {
        world.step_once();
    }
    let holders = holders(&mut world, &key, "11");
    assert!(holders.iter().filter(|&&node| node < 3).count() >= 2, "{holders:?}");
}

#[test]
fn the_log_goes_on_without_one_site_of_three() {
    let (mut world, key) = (world(3, 3, 1), Key::plain("k"));
    world.call(6, local(increment(&key)));
    (6..9).for_each(|node| world.crash(node));
    world.publish();
    for node in [0, 3] {
        let reply = world.call(node, local(increment(&key)));
        assert!(matches!(reply, Reply::Written(_)), "{reply:?}");
    }
    assert!(holders(&mut world, &key, "3").len() >= 5);
}

#[test]
fn a_session_waits_for_its_write_in_another_site() {
    let (mut world, key) = (world(2, 3, 1), Key::plain("k"));
    isolate(&mut world, &[0, 1, 2]);
    let Reply::Written(written) = world.call(0, local(set(&key, "v"))) else { panic!("it works") };
    let (mut session, mut seen) = (SessionToken::default(), PartitionClock::new());
    seen.add(written.dot);
    session.record(world.layout.ring(), world.place(&key).0, &seen);
    let session = Some(Box::new(session.part(Some(key.token))));
    let read = local(Request { session, ..get(&key) });
    assert!(matches!(world.call(3, read.clone()), Reply::Fault(Fault::Stale { .. })));
    world.cut.clear();
    world.publish();
    let Reply::Read(read) = world.call(3, Request { left_ms: 20_000, ..read }) else {
        panic!("anti-entropy brings the write");
    };
    assert_eq!(read.siblings[0].payload, "v");
}

#[test]
fn no_hint_stands_in_for_a_replica_of_another_site() {
    let (mut world, key) = (world(2, 5, 1), Key::plain("k"));
    isolate(&mut world, &[0, 1, 2, 3, 4]);
    let reply = world.call(0, at(Consistency::Sloppy, set(&key, "unnoticed")));
    assert!(matches!(reply, Reply::Fault(Fault::OutcomeUnknown { .. })), "{reply:?}");
    world.publish();
    let reply = world.call(0, at(Consistency::Sloppy, set(&key, "noticed")));
    assert!(matches!(reply, Reply::Fault(Fault::Unavailable { .. })), "{reply:?}");
}

#[test]
fn local_is_refused_in_a_site_without_replicas() {
    let (mut world, key) = (world(2, 3, 1), Key::plain("k"));
    Arc::make_mut(&mut world.layout).table[0].retain(|node| *node < node_id(3));
    world.publish();
    for request in [set(&key, "v"), get(&key), delete(&key), increment(&key)] {
        let reply = world.call(3, local(request));
        let Reply::Fault(fault) = reply else { panic!("{reply:?}") };
        assert!(fault.to_string().contains("set-replicas N --site s1"), "{fault}");
    }
    assert!(matches!(world.call(3, at(Consistency::Each, set(&key, "w"))), Reply::Written(_)));
}

/// An evicting bucket drops a `w` below a majority, and must not get `local` back by that.
#[test]
fn two_numbers_replace_a_level_that_counts_by_site() {
    let mut view = ShardView::default();
    view.replace(&Arc::new(world(2, 3, 8).view(0)));
    for (r, level) in [(None, Consistency::Local), (Some(1), Consistency::Quorum)] {
        let mut request = Request { r, w: Some(1), ..local(set(&Key::plain("key"), "value")) };
        view.resolve_level(&mut request);
        assert_eq!(request.level, level);
    }
}

/// The reply of the first leader is lost, and the second cannot ask the log.
#[test]
fn a_delete_that_the_log_has_applied_does_not_report_an_absent_key_after_a_failover() {
    let (mut world, key) = (world(2, 4, 1), Key::plain("k"));
    let replicas = world.place(&key).1;
    let via = (0..4).find(|node| !replicas.contains(node)).unwrap();
    assert!(world.call(via, increment(&key)).has_written());
    world.run_until(world.now.mono.plus_ms(4_000));
    let ticket = world.ask(via, 0, local(delete(&key)));
    isolate(&mut world, &[via]);
    world.run_until(world.now.mono.plus_ms(20));
    assert!(holders(&mut world, &key, "1").is_empty());
    world.cut.clear();
    isolate(&mut world, &[0, 1, 2, 3]);
    world.publish();
    world.run_until(world.now.mono.plus_ms(10_000));
    let reply = &world.replies[&ticket];
    assert!(matches!(reply, Reply::Fault(Fault::OutcomeUnknown { .. })), "{reply:?}");
    let reply = world.call(via, local(delete(&key)));
    assert!(matches!(&reply, Reply::Written(it) if !it.existed), "{reply:?}");
}

#[test]
fn a_delete_at_local_whose_result_the_log_may_have_dropped_removes_only_older_values() {
    let (mut world, old, new) = (world(2, 3, 1), Key::plain("old"), Key::plain("new"));
    assert!(world.call(0, increment(&old)).has_written());
    world.run_until(world.now.mono.plus_ms(100));
    let begun_ms = world.now.unix_ms;
    let retry = |number, request: Request| {
        let request_id = Some(RequestId::of_time(begun_ms, number));
        Request { request_id, attempt: Attempt::Again, ..request }
    };
    assert!(world.call(0, retry(1, increment(&new))).has_written());
    assert!(world.call(0, increment(&new)).has_written());
    world.run_until(world.now.mono.plus_ms(REQUEST_MEMORY_MS));
    assert!(world.call(0, increment(&new)).has_written());

    let reply = world.call(0, local(retry(2, delete(&new))));
    assert!(matches!(reply, Reply::Fault(Fault::OutcomeUnknown { .. })), "{reply:?}");
    let reply = world.call(0, local(retry(3, delete(&old))));
    assert!(matches!(&reply, Reply::Written(it) if it.existed), "{reply:?}");
    world.run_until(world.now.mono.plus_ms(100));
    assert_eq!(holders(&mut world, &old, "1").len(), 0);
    assert_eq!(holders(&mut world, &new, "3").len(), 6);
}

#[test]
fn a_convergent_write_keeps_its_timeout_when_it_reads_the_disk() {
    let (mut world, key) = (world(2, 3, 1), Key::plain("k"));
    Arc::make_mut(&mut world.layout).extension.partitioning.convergent.insert(key.bucket);
    world.publish();
    let write = ConvergentWrite { key: key.clone(), edit: Edit::Increment(1), bytes_max: u64::MAX };
    let request = Request::new(Op::Conditional(Box::new(Command::Convergent(Box::new(write)))));
    assert!(world.call(0, request.clone()).has_written());
    world.run_until(world.now.mono.plus_ms(100));
    let before = world.table(0, &key).holds(&key);
    let ticket = world.ask(0, 0, Request { left_ms: 2_000, ..request });
    world.table(0, &key).cold_percent = 100;
    while world.table(0, &key).holds(&key) == before {
        assert!(world.step_once());
    }
    isolate(&mut world, &[0]);
    world.run_until(world.now.mono.plus_ms(1_500));
    assert_eq!(world.replies.get(&ticket), None);
}
