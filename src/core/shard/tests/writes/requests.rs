//! Idempotency: a request with an id is applied once, however often and through whichever node it
//! arrives.

use crate::api::Consistency;
use crate::api::{
    Attempt, BatchKind, Fault, Item, Known, Op, Read, Reply, Request, RequestId, WriteContext,
    Written,
};
use crate::hash::Key;
use crate::shard::protocol::{CallId, Input, Message};
use crate::shard::tests::harness::world::{Faults, World, delete, get, node_id, plain_batch, put};

pub(crate) const CALM: Faults =
    Faults { lost: 0, doubled: 0, delay_us: 200, sync_us: 200, cold: 0 };

/// Three nodes that hold every key.
pub(crate) fn three_nodes() -> World {
    World::new(1, 3, 1, 3, 1, CALM)
}

pub(crate) fn with_id(id: u128, request: Request) -> Request {
    Request { request_id: Some(RequestId(id)), ..request }
}

pub(crate) fn written(reply: Reply) -> Written {
    let Reply::Written(written) = reply else { panic!("{reply:?}") };
    written
}

pub(crate) fn values(reply: Reply) -> Vec<Vec<u8>> {
    let Reply::Read(Read { siblings, .. }) = reply else { panic!("{reply:?}") };
    siblings.into_iter().map(|entry| entry.payload.to_vec()).collect()
}

pub(crate) fn code(reply: Reply) -> &'static str {
    let Reply::Fault(fault) = reply else { panic!("{reply:?}") };
    assert_ne!(fault, Fault::TimedOut);
    fault.code()
}

/// A put of "1" with a request id, then another client's put of "2".
fn overwritten() -> (World, Key, Request, Written) {
    let mut world = three_nodes();
    let key = Key::plain("k");
    let request = with_id(9, put(&key, "1", WriteContext::Known));
    let first = written(world.call(0, request.clone()));
    world.run();
    world.call(1, put(&key, "2", WriteContext::Known));
    world.run();
    (world, key, request, first)
}

#[test]
fn a_retry_gets_the_first_answer_though_its_value_was_overwritten() {
    let (mut world, key, request, first) = overwritten();
    for node in 0..3 {
        let again = written(world.call(node, request.clone()));
        assert_eq!((again.dot, again.existed), (first.dot, first.existed));
    }
    world.run();
    assert_eq!(values(world.call(2, get(&key))), [b"2"]);
}

#[test]
fn a_request_is_remembered_through_the_restart_of_its_leader() {
    let (mut world, key, request, first) = overwritten();
    world.crash(0);
    world.restart(0);
    world.run();
    assert_eq!(written(world.call(0, request)).dot, first.dot);
    assert_eq!(values(world.call(0, get(&key))), [b"2"]);
}

#[test]
fn a_delete_that_is_sent_again_deletes_nothing_new() {
    let mut world = three_nodes();
    let key = Key::plain("k");
    world.call(0, put(&key, "1", WriteContext::Known));
    let request = with_id(9, delete(&key));
    assert!(written(world.call(0, request.clone())).existed);
    world.run();
    world.call(1, put(&key, "2", WriteContext::Known));
    world.run();
    for node in 0..3 {
        assert!(written(world.call(node, request.clone())).existed, "node {node}");
    }
    world.run();
    assert_eq!(values(world.call(2, get(&key))), [b"2"]);
}

#[test]
fn an_id_of_another_request_is_refused_and_nothing_is_applied() {
    let (mut world, key, _, _) = overwritten();
    let other = Key::plain("{k}other");
    let batch = Op::Batch { items: vec![Item::new(key.clone(), "3")], kind: BatchKind::Any };
    for request in [
        put(&key, "3", WriteContext::Known),
        put(&other, "1", WriteContext::Known),
        delete(&key),
        Request::new(batch),
    ] {
        for node in 0..3 {
            let refusal = code(world.call(node, with_id(9, request.clone())));
            assert_eq!(refusal, "request_id_reused", "{request:?}");
        }
    }
    world.run();
    assert_eq!(values(world.call(2, get(&key))), [b"2"]);
    assert!(values(world.call(2, get(&other))).is_empty());
}

#[test]
fn a_batch_that_is_sent_again_writes_nothing_new() {
    let mut world = World::new(1, 3, 2, 3, 8, CALM);
    let keys: Vec<Key> = (0..8).map(|number| Key::plain(format!("k{number}"))).collect();
    let items = keys.iter().map(|key| Item::new(key.clone(), "1")).collect();
    let request = with_id(9, plain_batch(items));
    assert!(matches!(world.call(0, request.clone()), Reply::BatchWritten { count: 8, .. }));
    world.run();
    world.call(1, put(&keys[3], "2", WriteContext::Known));
    world.run();
    for node in 0..3 {
        let again = world.call(node, request.clone());
        assert!(matches!(again, Reply::BatchWritten { count: 8, .. }), "{again:?}");
    }
    world.run();
    assert_eq!(values(world.call(2, get(&keys[3]))), [b"2"]);
    assert_eq!(values(world.call(2, get(&keys[4]))), [b"1"]);
}

/// A partitioned replica missed both the first attempt and the write that replaced it.
#[test]
fn a_retry_that_another_leader_cannot_know_shows_once() {
    let mut world = three_nodes();
    let key = Key::plain("k");
    world.cut.extend([(0, 2), (1, 2)]);
    world.publish();
    let nothing_seen = WriteContext::Token(bytes::Bytes::new());
    let request = with_id(9, put(&key, "1", nothing_seen));
    let first = written(world.call(0, request.clone()));
    world.run();
    world.cut.clear();
    world.publish();
    let again = written(world.call(2, request.clone()));
    assert_ne!(first.dot, again.dot, "node 2 cannot know of the first try");
    world.run();
    assert_eq!(values(world.call(1, get(&key))), [b"1"]);
    assert_eq!(written(world.call(1, request)).siblings, 1);
}

/// Forwards a write with a coordinator-generated id to node `to`, as attempt `call`.
fn forward(world: &mut World, to: usize, call: u64, request: &Request) {
    let Op::Put { key, .. } = &request.op else { panic!("{request:?}") };
    let (partition, _) = world.place(key);
    let (call, request) = (CallId(call), Box::new(request.clone()));
    let message = Message::Forward { call, partition, request };
    world.step(to, 0, Input::Peer { from: node_id(9), message });
}

/// A put of "1" that comes from a coordinator at this moment.
fn of_coordinator(world: &World, key: &Key) -> Request {
    let id = RequestId::of_node(world.now.unix_ms, 9);
    Request { request_id: Some(id), ..put(key, "1", WriteContext::Known) }
}

/// Meanwhile the coordinator failed over to another replica, which applied the write.
#[test]
fn a_slow_leader_does_not_reapply_a_write_that_another_applied() {
    let mut world = World::new(1, 10, 1, 3, 1, CALM);
    let key = Key::plain("k");
    let (_, replica_set) = world.place(&key);
    let request = of_coordinator(&world, &key);
    forward(&mut world, replica_set[1], 6, &request);
    world.run();
    world.call(replica_set[1], put(&key, "2", WriteContext::Known));
    world.run();
    forward(&mut world, replica_set[0], 5, &request);
    world.run();
    assert_eq!(values(world.call(replica_set[2], get(&key))), [b"2"]);
}

/// The leader's record was being read from disk, and the other replicas' writes queued behind its
/// own.
#[test]
fn a_leader_whose_record_was_cold_brings_no_deleted_value_back() {
    let mut world = World::new(1, 10, 1, 3, 1, CALM).keeping_siblings();
    let key = Key::plain("k");
    let (_, replica_set) = world.place(&key);
    world.call(replica_set[1], put(&key, "0", WriteContext::Known));
    world.run();
    let request = Request { previous: true, ..of_coordinator(&world, &key) };
    world.table(replica_set[0], &key).cold_percent = 100;
    world.faults.sync_us = 1_000_000;
    forward(&mut world, replica_set[0], 5, &request);
    world.faults.sync_us = CALM.sync_us;
    forward(&mut world, replica_set[1], 6, &request);
    world.run_until(world.now.mono.plus_ms(50));
    world.call(replica_set[1], delete(&key));
    // The forwarded write; and the pre-read and the replication of each of the other two.
    assert_eq!(
        world.nodes[replica_set[0]].units[0].shard.waiting().1,
        5,
        "all wait for the record"
    );
    world.run();
    for node in replica_set {
        assert!(world.table(node, &key).holds(&key).entries.is_empty());
    }
}

/// The values after a coordinator has failed over with `first` from a paused replica, the client
/// has written "2", and that replica has resumed.
fn after_a_pause(mut world: World, first: &Request) -> Vec<Vec<u8>> {
    let key = first.op.key().unwrap();
    let [paused, second, third] = world.place(key).1[..] else { panic!("three replicas") };
    let again = |request| Request { attempt: Attempt::Again, ..request };
    world.cut.extend([second, third].map(|it| (it.min(paused), it.max(paused))));
    forward(&mut world, second, 6, &again(first.clone()));
    world.run_until(world.now.mono.plus_ms(400));
    let next = again(with_id(8, put(key, "2", WriteContext::Known)));
    assert!(written(world.call(second, next)).existed);
    world.run_until(world.now.mono.plus_ms(10));
    world.cut.clear();
    forward(&mut world, paused, 5, first);
    world.heal();
    values(world.call(third, get(key)))
}

#[test]
fn a_paused_leader_does_not_repeat_a_write_with_a_clients_id_whatever_its_clock() {
    let world = || World::new(1, 10, 1, 3, 1, CALM);
    let now_ms = world().now.unix_ms;
    let timed = [now_ms, now_ms - 200, now_ms + 5_000].map(|ms| RequestId::of_time(ms, 7).0);
    for id in timed.into_iter().chain([7]) {
        let first = with_id(id, put(&Key::plain("k"), "1", WriteContext::Known));
        assert_eq!(after_a_pause(world(), &first), [b"2"], "{id:x}");
    }
}

#[test]
fn a_forwarded_write_at_quorum_with_a_current_id_reads_no_other_replica() {
    let (mut world, key) = (World::new(1, 10, 1, 3, 1, CALM), Key::plain("k"));
    let (id, leader) = (RequestId::of_time(world.now.unix_ms, 7), world.place(&key).1[0]);
    let write = Request { level: Consistency::Quorum, ..put(&key, "1", WriteContext::Known) };
    forward(&mut world, leader, 5, &with_id(id.0, write));
    assert!(world.table(leader, &key).holds(&key).has_value());
}

#[test]
fn a_slow_leader_backdates_its_write_below_writes_that_it_missed() {
    // A write is applied without a read if it is to less than a majority, or keeps siblings.
    for (keeps_siblings, w) in [(true, 2), (false, 1), (false, 2)] {
        let world = World::new(1, 10, 1, 3, 1, CALM);
        let world = if keeps_siblings { world.keeping_siblings() } else { world };
        let first = Request { w: Some(w), ..of_coordinator(&world, &Key::plain("k")) };
        assert_eq!(after_a_pause(world, &first)[0], b"2", "siblings {keeps_siblings}, w {w}");
    }
}

/// When a batch was retried, the value that had replaced it was replicated without its payload,
/// because a batch drops the payloads that it is about to replace.
#[test]
fn a_retried_batch_leaves_later_writes_intact() {
    let mut world = three_nodes();
    let key = Key::plain("k");
    let items = vec![Item::new(key.clone(), "1")];
    let request = with_id(9, plain_batch(items));
    world.call(0, request.clone());
    world.run();
    world.call(1, put(&key, "2", WriteContext::Known));
    world.run();
    for node in 0..3 {
        world.call(node, request.clone());
        world.run();
        assert_eq!(values(world.call(node, get(&key))), [b"2"], "node {node}");
    }
}

/// The second attempt checked for duplicates before waiting for its locks, and wrote the keys again
/// once it had them.
#[test]
fn concurrent_attempts_of_a_batch_apply_once() {
    let mut world = three_nodes();
    let key = Key::plain("k");
    let items = vec![Item::new(key.clone(), "1")];
    let request = with_id(9, plain_batch(items));
    let attempts = [world.ask(0, 0, request.clone()), world.ask(0, 0, request)];
    world.run();
    for ticket in attempts {
        let done = Reply::BatchWritten { count: 1, isolated: true, events: Vec::new() };
        assert_eq!(world.replies.get(&ticket), Some(&done));
    }
    for node in 0..3 {
        assert_eq!(world.table(node, &key).events_of(&key), 1, "node {node}");
    }
}

/// A replica was paused with a pending request. The client retried at another replica, which
/// applied it, and the value was then deleted. The first replica resumed and resurrected the value.
#[test]
fn a_request_queued_in_a_paused_node_is_not_applied_again() {
    for (is_passed_on, others_answer) in [(false, true), (true, true), (false, false)] {
        let mut world = World::new(1, 10, 1, 3, 1, CALM);
        let key = Key::plain("k");
        let (_, replica_set) = world.place(&key);
        let mut request = of_coordinator(&world, &key);
        if !is_passed_on {
            request.request_id = Some(RequestId::of_time(world.now.unix_ms, 9));
        }
        let cut = [(replica_set[0], replica_set[1]), (replica_set[0], replica_set[2])]
            .map(|(a, b)| (a.min(b), a.max(b)));
        world.cut.extend(cut);
        world.publish();
        forward(&mut world, replica_set[1], 6, &request);
        world.run_until(world.now.mono.plus_ms(100));
        world.call(replica_set[1], delete(&key));
        world.run_until(world.now.mono.plus_ms(1_500));
        world.cut.clear();
        world.publish();
        if !others_answer {
            world.cut.extend(cut);
        }
        if is_passed_on {
            forward(&mut world, replica_set[0], 5, &request);
        } else if others_answer {
            written(world.call(replica_set[0], request));
        } else {
            assert_eq!(code(world.call(replica_set[0], request)), "unavailable");
        }
        world.run_until(world.now.mono.plus_ms(300));
        world.heal();
        assert!(
            values(world.call(replica_set[2], get(&key))).is_empty(),
            "{is_passed_on} {others_answer}"
        );
    }
}

/// A time-ordered request id.
fn timed(random: u128) -> RequestId {
    RequestId::of_time(1_700_000_000_000, random)
}

fn outcome(world: &mut World, node: usize, id: RequestId, key: &Key) -> Known {
    let reply = world.call(node, Request::new(Op::Outcome { id, key: key.clone() }));
    let Reply::Outcome(settled) = reply else { panic!("{reply:?}") };
    settled.known
}

#[test]
fn an_outcome_is_applied_where_a_replica_knows_of_the_write() {
    let mut world = three_nodes();
    let key = Key::plain("k");
    let request = Request { request_id: Some(timed(1)), ..put(&key, "1", WriteContext::Known) };
    world.cut.extend([(0, 1), (0, 2)]);
    world.call(0, Request { left_ms: 50, level: Consistency::Quorum, ..request.clone() });
    world.cut.clear();
    world.publish();
    for node in 0..3 {
        assert_eq!(outcome(&mut world, node, timed(1), &key), Known::Applied);
    }
    world.call(0, delete(&key));
    world.run();
    assert_eq!(outcome(&mut world, 1, timed(1), &key), Known::Applied);
}

#[test]
fn a_write_reported_as_not_applied_is_never_applied() {
    let mut world = three_nodes();
    let key = Key::plain("k");
    assert_eq!(outcome(&mut world, 1, timed(1), &key), Known::NotApplied);
    assert_eq!(outcome(&mut world, 2, timed(1), &key), Known::NotApplied);
    let request = Request { request_id: Some(timed(1)), ..put(&key, "1", WriteContext::Known) };
    for node in 0..3 {
        assert_eq!(code(world.call(node, request.clone())), "request_id_refused");
    }
    for node in 0..3 {
        world.crash(node);
        world.restart(node);
    }
    world.run();
    for node in 0..3 {
        assert_eq!(code(world.call(node, request.clone())), "request_id_refused");
    }
    let items = vec![Item::new(key.clone(), "1")];
    let batch = Op::Batch { items, kind: BatchKind::Any };
    let batch = Request { request_id: Some(timed(1)), ..Request::new(batch) };
    assert_eq!(code(world.call(0, batch)), "request_id_refused");
    assert!(values(world.call(0, get(&key))).is_empty());
    assert_eq!(outcome(&mut world, 0, timed(1), &key), Known::NotApplied);
}

#[test]
fn an_outcome_is_unknown_where_a_replica_is_silent_or_may_have_forgotten() {
    let mut world = three_nodes();
    let key = Key::plain("k");
    world.cut.extend([(0, 1), (0, 2)]);
    world.publish();
    assert_eq!(outcome(&mut world, 0, timed(1), &key), Known::Unknown);
    world.cut.clear();
    world.publish();
    assert_eq!(outcome(&mut world, 0, RequestId(7), &key), Known::Unknown, "it has no time");
    let mut world = World::new(1, 4, 1, 3, 1, CALM);
    assert_eq!(outcome(&mut world, 0, timed(1), &key), Known::Unknown, "others may know");
}

/// The first attempt's value was overwritten before the replica received it.
#[test]
fn a_replica_learns_the_id_of_a_missed_write_that_was_replaced() {
    let mut world = three_nodes();
    let key = Key::plain("k");
    let request = with_id(9, put(&key, "1", WriteContext::Known));
    world.cut.extend([(0, 2), (1, 2)]);
    let first = written(world.call(0, request.clone()));
    world.run_until(world.now.mono.plus_ms(5));
    world.cut.clear();
    world.call(1, put(&key, "2", WriteContext::Known));
    world.run();
    assert_eq!(written(world.call(2, request)).dot, first.dot);
    world.run();
    assert_eq!(values(world.call(2, get(&key))), [b"2"]);
}
