//! Session guarantees: a client never reads older data than it has seen, whichever node and replica
//! answers.

use super::harness::world::{Faults, World, delete, get, put};
use crate::api::{Consistency, Fault, Item, Op, Reply, Request, WriteContext};
use crate::causality::{Dot, PartitionClock, SessionToken};
use crate::hash::Key;

const FAULTS: Faults = Faults { lost: 0, doubled: 0, delay_us: 300, sync_us: 300, cold: 0 };

fn one(request: Request) -> Request {
    Request { level: Consistency::One, ..request }
}

fn only(dot: Dot) -> PartitionClock {
    let mut clock = PartitionClock::new();
    clock.add(dot);
    clock
}

fn dot_of(reply: &Reply) -> Dot {
    let Reply::Written(written) = reply else { panic!("not written: {reply:?}") };
    written.dot
}

/// Attaches a session that has seen `seen` in the partition of the request's key.
fn after(world: &World, seen: &PartitionClock, request: Request) -> Request {
    let key = request.op.key().expect("the request has a key").clone();
    let mut session = SessionToken::default();
    session.record(world.layout.ring(), world.place(&key).0, seen);
    Request { session: Some(Box::new(session.part(Some(key.token)))), ..request }
}

fn value(reply: &Reply) -> Option<&[u8]> {
    let Reply::Read(read) = reply else { panic!("not read: {reply:?}") };
    read.siblings.first().map(|winner| &winner.payload[..])
}

/// Three replicas, of which the third misses everything that happens from now on.
fn cut_off() -> World {
    let mut world = World::new(1, 3, 1, 3, 1, FAULTS);
    world.call(0, put(&Key::plain("k"), "old", WriteContext::Known));
    world.run();
    world.cut.extend([(0, 2), (1, 2)]);
    world.publish();
    world
}

/// Heals the network partition, before anti-entropy has run.
fn heal_network(world: &mut World) {
    world.cut.clear();
    world.publish();
}

#[test]
fn a_session_reads_its_write_through_a_replica_that_missed_it() {
    let (mut world, key) = (cut_off(), Key::plain("k"));
    let written = world.call(0, one(put(&key, "new", WriteContext::Known)));
    world.run();
    heal_network(&mut world);
    let seen = only(dot_of(&written));
    assert_eq!(value(&world.call(2, one(get(&key)))), Some(&b"old"[..]), "without the session");
    let read = one(after(&world, &seen, get(&key)));
    assert_eq!(value(&world.call(2, read)), Some(&b"new"[..]));
}

#[test]
fn a_session_that_saw_a_delete_never_sees_the_value_again() {
    let (mut world, key) = (cut_off(), Key::plain("k"));
    world.call(0, delete(&key));
    world.run();
    let first = one(after(&world, &PartitionClock::new(), get(&key)));
    let Reply::Read(read) = world.call(1, first) else { panic!("it is read") };
    assert!(read.siblings.is_empty());
    heal_network(&mut world);
    assert_eq!(value(&world.call(2, one(get(&key)))), Some(&b"old"[..]), "without the session");
    let again = one(after(&world, &read.unsettled, get(&key)));
    assert_eq!(value(&world.call(2, again)), None);
}

#[test]
fn a_read_waits_for_the_events_of_its_session_and_fails_as_stale_without_them() {
    let (mut world, key) = (cut_off(), Key::plain("k"));
    let written = world.call(0, one(put(&key, "new", WriteContext::Known)));
    world.run();
    let seen = only(dot_of(&written));
    let read = one(after(&world, &seen, get(&key)));
    let refused = world.call(2, read.clone());
    let Reply::Fault(Fault::Stale { detail }) = refused else { panic!("{refused:?}") };
    assert!(detail.contains("n1 cannot be reached"), "{detail}");
    // The read has been waiting for a while when the other replicas become reachable.
    let ticket = world.ask(2, 0, read);
    world.run_until(world.now.mono.plus_ms(300));
    assert!(!world.replies.contains_key(&ticket));
    heal_network(&mut world);
    world.run();
    assert_eq!(value(&world.replies[&ticket]), Some(&b"new"[..]));
}

#[test]
fn a_node_behind_the_ring_epoch_of_a_session_refuses_its_reads_and_takes_its_writes() {
    let (mut world, key) = (cut_off(), Key::plain("k"));
    let mut seen = PartitionClock::new();
    seen.add_ring_epoch(1);
    let refused = world.call(0, after(&world, &seen, get(&key)));
    let Reply::Fault(Fault::Stale { detail }) = refused else { panic!("{refused:?}") };
    assert!(detail.contains("missed a change of the ring"), "{detail}");
    let write = after(&world, &seen, put(&key, "new", WriteContext::Known));
    assert!(world.call(0, write).has_written());
}

/// After a network partition, each side has events that the other lacks and no replica has them
/// all. Reads used to fail until anti-entropy had run, although the answers together held
/// everything.
#[test]
fn a_session_read_combines_replicas_that_each_lack_an_event() {
    let (mut world, key) = (cut_off(), Key::plain("k"));
    world.cut.insert((0, 1));
    world.publish();
    let mut seen = PartitionClock::new();
    for node in [0, 1] {
        seen.add(dot_of(&world.call(node, one(put(&key, "new", WriteContext::Known)))));
    }
    heal_network(&mut world);
    let read = one(after(&world, &seen, get(&key)));
    let Reply::Read(read) = world.call(2, read) else { panic!("it is read") };
    assert_eq!(read.siblings.len(), 2);
}

/// All replicas were asked again every 25 ms and their earlier answers discarded, so slower answers
/// never formed a quorum (seed 1864).
#[test]
fn a_session_read_combines_slow_answers_too() {
    let (mut world, key) = (cut_off(), Key::plain("k"));
    world.cut.insert((0, 1));
    world.publish();
    let mut seen = PartitionClock::new();
    for node in [0, 1] {
        seen.add(dot_of(&world.call(node, one(put(&key, "new", WriteContext::Known)))));
    }
    let ticket = world.ask(2, 0, one(after(&world, &seen, get(&key))));
    world.run_until(world.now.mono.plus_ms(100));
    world.faults.delay_us = 100_000;
    heal_network(&mut world);
    world.run_until(world.now.mono.plus_ms(400));
    let Reply::Read(read) = &world.replies[&ticket] else { panic!("it is read") };
    assert_eq!(read.siblings.len(), 2);
}

/// A session keeps neither events that all replicas have nor events that it cannot need, even if a
/// replica has restarted and does not know what the others lack.
#[test]
fn a_session_keeps_only_the_events_that_some_replica_may_lack() {
    let (mut world, key, other) = (cut_off(), Key::plain("k"), Key::plain("other"));
    let nothing = PartitionClock::new();
    world.call(0, put(&other, "by somebody else", WriteContext::Known));
    let dot = dot_of(&world.call(0, put(&key, "new", WriteContext::Known)));
    world.run();
    let read = after(&world, &nothing, get(&key));
    let unsettled = |reply: Reply| {
        let Reply::Read(read) = reply else { panic!("not read: {reply:?}") };
        read.unsettled
    };
    assert_eq!(unsettled(world.call(0, read.clone())), only(dot));
    world.crash(0);
    world.restart(0);
    world.run();
    let seen = unsettled(world.call(0, one(read.clone())));
    assert!(seen.contains(dot) && seen.events() > 1, "it cannot tell the events of this key");
    heal_network(&mut world);
    world.run();
    for node in 0..3 {
        let again = after(&world, &seen, get(&key));
        assert_eq!(unsettled(world.call(node, one(again))), nothing, "{node}");
    }
}

/// Only a rebuilding replica still had a value, and no clock covered it. A reader saw the value,
/// but its session did not record it (seeds 914 and 1843).
#[test]
fn a_session_records_the_surviving_values_of_a_rebuilding_replica() {
    let (mut world, key) = (cut_off(), Key::plain("k"));
    let unseen = WriteContext::Token(bytes::Bytes::new());
    let written = world.call(2, one(put(&key, "left", unseen)));
    world.run();
    world.restart_rebuilding(2);
    heal_network(&mut world);
    let read = after(&world, &PartitionClock::new(), get(&key));
    let reply = world.call(0, Request { level: Consistency::All, ..read });
    let Reply::Read(read) = reply else { panic!("not read: {reply:?}") };
    assert_eq!(read.siblings.len(), 2);
    assert!(read.unsettled.contains(dot_of(&written)));
}

/// A rebuilding replica still had a value but not the record of what it replaced. It vouched for
/// the value, and a session saw a superseded version again.
#[test]
fn a_rebuilding_replica_does_not_satisfy_a_session() {
    let mut world = World::new(1, 3, 1, 3, 1, FAULTS);
    let key = Key::plain("k");
    world.call(0, put(&key, "old", WriteContext::Known));
    world.run();
    world.cut.extend([(0, 1), (0, 2)]);
    world.publish();
    let written = world.call(2, put(&key, "new", WriteContext::Known));
    world.run();
    world.cut.extend([(1, 2)]);
    world.cut.remove(&(0, 2));
    world.restart_rebuilding(2);
    let read = one(after(&world, &only(dot_of(&written)), get(&key)));
    let refused = world.call(2, read);
    assert!(matches!(refused, Reply::Fault(Fault::Stale { .. })), "{refused:?}");
}

#[test]
fn the_session_of_another_cluster_is_refused() {
    let (mut world, key) = (cut_off(), Key::plain("k"));
    let mut read = after(&world, &PartitionClock::new(), get(&key));
    assert!(matches!(world.call(0, read.clone()), Reply::Read(_)));
    read.session.as_mut().unwrap().ring.cluster = [9; 4];
    let refused = world.call(0, read);
    assert!(matches!(refused, Reply::Fault(Fault::BadSession { .. })), "{refused:?}");
}

/// A multi-partition batch, sent to a node that owns all its partitions, to one that owns none, and
/// as a transaction because no node owns all.
#[test]
fn a_batch_names_each_of_its_events_where_a_session_asks() {
    for (nodes, replicas, coordinator) in [(3, 3, 0), (4, 3, 3), (6, 1, 0)] {
        let mut world = World::new(1, nodes, 2, replicas, 4, FAULTS);
        let keys: Vec<Key> = (0..12).map(|index| Key::plain(format!("k{index}"))).collect();
        let items = keys.iter().map(|key| Item::new(key.clone(), key.bytes.clone())).collect();
        let op = Op::Batch { items, kind: crate::api::BatchKind::Any };
        let at_quorum = Request { level: Consistency::Quorum, ..Request::new(op.clone()) };
        let plain = world.call(coordinator, at_quorum);
        let Reply::BatchWritten { events, .. } = plain else { panic!("{plain:?}") };
        assert!(events.is_empty() || nodes > 3, "a plain batch names none unless it is asked");
        let asked = Request {
            session: Some(Box::default()),
            level: Consistency::Quorum,
            ..Request::new(op)
        };
        let reply = world.call(coordinator, asked);
        let Reply::BatchWritten { events, .. } = reply else { panic!("{reply:?}") };
        for key in keys {
            let (partition, _) = world.place(&key);
            let Reply::Read(read) = world.call(0, get(&key)) else { panic!("it is read") };
            let dot = read.siblings[0].dot;
            let is_named = events.iter().filter(|event| **event == (partition, dot)).count();
            assert_eq!(is_named, 1, "{key:?}");
        }
    }
}
