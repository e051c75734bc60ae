//! Writes that return the value that they replaced.

use bytes::Bytes;

use crate::api::{Consistency, Reply, Request, RequestId, WriteContext};
use crate::hash::Key;
use crate::shard::protocol::{CallId, Input, Message};
use crate::shard::tests::harness::world::{Faults, World, delete, get, node_id, put};
use crate::time::Mono;

const CALM: Faults = Faults { lost: 0, doubled: 0, delay_us: 200, sync_us: 200, cold: 0 };

fn showing(request: Request) -> Request {
    Request { previous: true, ..request }
}

/// Like `showing`, at a level that keeps the write out of the log.
fn plainly_showing(request: Request) -> Request {
    Request { level: Consistency::One, ..showing(request) }
}

/// The replaced value in a write's reply.
fn replaced(reply: &Reply) -> Option<Bytes> {
    let Reply::Written(written) = reply else { panic!("not written: {reply:?}") };
    written.previous.clone()
}

fn values(reply: &Reply) -> Vec<Bytes> {
    let Reply::Read(read) = reply else { panic!("not read: {reply:?}") };
    read.siblings.iter().map(|entry| entry.payload.clone()).collect()
}

#[test]
fn a_write_returns_the_value_that_it_replaced_if_any() {
    // At the last of four nodes every write of a key of the first three is forwarded.
    for (mut world, node) in [
        (World::new(1, 1, 1, 1, 4, CALM), 0),
        (World::new(1, 3, 1, 3, 1, CALM), 2),
        (World::new(1, 4, 1, 3, 1, CALM), 3),
    ] {
        let key = Key::plain("k");
        let first = world.call(node, showing(put(&key, "1", WriteContext::Known)));
        assert_eq!(replaced(&first), None);
        let second = world.call(node, showing(put(&key, "2", WriteContext::Known)));
        assert_eq!(replaced(&second), Some(Bytes::from("1")));
        assert_eq!(replaced(&world.call(node, put(&key, "3", WriteContext::Known))), None);
        let third = world.call(node, showing(delete(&key)));
        assert_eq!(replaced(&third), Some(Bytes::from("3")));
        assert_eq!(replaced(&world.call(node, showing(delete(&key)))), None);
        assert!(values(&world.call(node, get(&key))).is_empty());
    }
}

#[test]
fn a_write_returns_the_winner_of_the_siblings_that_it_replaced() {
    let mut world = World::new(1, 1, 1, 1, 4, CALM);
    let key = Key::plain("k");
    let blind = |value| put(&key, value, WriteContext::Token(Bytes::new()));
    let Reply::Written(first) = world.call(0, blind("a")) else { panic!("it is written") };
    world.call(0, blind("b"));
    let loser = WriteContext::Token(first.context);
    let reply = world.call(0, plainly_showing(put(&key, "c", loser)));
    assert_eq!(replaced(&reply), Some(Bytes::from("a")), "the winner stays, the loser goes");
    let reply = world.call(0, plainly_showing(put(&key, "d", WriteContext::Token(Bytes::new()))));
    assert_eq!(replaced(&reply), None, "who has seen nothing replaces nothing");
    assert_eq!(replaced(&world.call(0, plainly_showing(delete(&key)))), Some(Bytes::from("d")));
    assert!(values(&world.call(0, get(&key))).is_empty());
}

#[test]
fn a_write_that_returns_the_old_value_does_not_fail_over() {
    let mut world = World::new(1, 4, 1, 3, 1, CALM);
    let key = Key::plain("k");
    world.call(3, put(&key, "v", WriteContext::Known));
    world.run();
    world.nodes[0].is_up = false;
    let ticket = world.ask(3, 0, plainly_showing(delete(&key)));
    world.publish();
    let soon = Mono(world.now.mono.0 + 10_000);
    world.run_until(soon);
    let Some(Reply::Fault(fault)) = world.replies.get(&ticket) else { panic!("it is over") };
    assert_eq!(fault.code(), "outcome_unknown");
    world.run();
    assert_eq!(values(&world.call(3, get(&key))), ["v"], "nobody else led the delete");
}

#[test]
fn a_repeated_write_does_not_say_that_it_replaced_nothing() {
    let mut world = World::new(1, 3, 1, 3, 1, CALM);
    let key = Key::plain("k");
    world.call(0, put(&key, "1", WriteContext::Known));
    world.run();
    let again =
        Request { request_id: Some(RequestId(9 << 64)), ..put(&key, "2", WriteContext::Known) };
    assert_eq!(replaced(&world.call(0, plainly_showing(again.clone()))), Some(Bytes::from("1")));
    world.run();
    let Reply::Fault(fault) = world.call(1, plainly_showing(again.clone())) else {
        panic!("it is known")
    };
    assert_eq!(fault.code(), "outcome_unknown");
    // The same holds when the network duplicates a coordinator's message.
    let (partition, _) = world.place(&key);
    let request = Box::new(plainly_showing(again));
    let forward = Message::Forward { call: CallId(5), partition, request };
    world.step(0, 0, Input::Peer { from: node_id(2), message: forward });
    world.run();
    assert_eq!(values(&world.call(2, get(&key))), ["2"]);
}
