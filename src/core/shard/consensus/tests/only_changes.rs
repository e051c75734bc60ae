//! What a log neither sends nor stores: deletes of absent keys, and unchanged values.

use std::collections::BTreeSet;

use super::*;
use crate::api::{Attempt, Condition};
use crate::shard::protocol::Input;
use crate::shard::protocol::consensus::Body;
use crate::shard::tests::harness::world::{delete, node_id};

fn large() -> String {
    "v".repeat(10_000)
}

fn through_log(command: Command) -> Request {
    Request::new(Op::Conditional(Box::new(command)))
}

fn set_large() -> Request {
    let (value, expiry, condition) = (large().into(), Expiry::Never, Condition::Always);
    through_log(Command::Set { key: counter(), value, expiry, condition })
}

fn getex() -> Request {
    let (expiry, only_if) = (Expiry::After(1 << 30), OnlyIf::default());
    Request { previous: true, ..through_log(Command::Expire { key: counter(), expiry, only_if }) }
}

/// Deletes an absent key, and returns whether that took a dot.
fn is_written(world: &mut World, request: Request) -> bool {
    let reply = world.call(0, request);
    reply.written().filter(|it| !it.existed).expect("the key is absent").dot.seq > 0
}

#[track_caller]
fn assert_renewed_everywhere(world: &mut World) {
    pass(world, 100);
    for node in 0..3 {
        assert_eq!(value(world, node), Some(large()), "node {node}");
        assert!(world.table(node, &counter()).holds(&counter()).has_expiry(), "node {node}");
    }
}

#[test]
fn a_delete_of_an_absent_key_is_written_only_if_it_has_more_to_do() {
    let (mut world, plain) = (settled_world(1), || delete(&Key::plain("absent")));
    assert!(!is_written(&mut world, plain()));
    for request in [
        Request { level: Consistency::All, ..plain() },
        Request { session: Some(Box::default()), ..plain() },
        Request { request_id: Some(RequestId(1 << 64)), ..plain() },
    ] {
        assert!(is_written(&mut world, request.clone()), "{request:?}");
    }
}

#[test]
fn concurrent_edits_of_a_large_string_share_an_entry() {
    let mut world = settled_world(1);
    let (value, expiry, condition) = (vec![0; 2 << 20].into(), Expiry::Never, Condition::Always);
    world.call(0, through_log(Command::Set { key: counter(), value, expiry, condition }));
    pass(&mut world, 100);
    world.withheld = Some(Vec::new());
    let append = || Command::Append { key: counter(), suffix: "x".into(), bytes_max: u64::MAX };
    let tickets: Vec<_> = (0..8).map(|_| world.ask(0, 0, through_log(append()))).collect();
    let mut entries = BTreeSet::new();
    while !tickets.iter().all(|ticket| world.replies.contains_key(ticket)) {
        pass(&mut world, 1);
        for (from, to, message) in world.withheld.replace(Vec::new()).unwrap() {
            if let Some(Body::Decided(id)) = message.as_consensus().map(|it| &it.body) {
                entries.insert(id.index);
            }
            world.step(to, 0, Input::Peer { from: node_id(from), message });
        }
    }
    assert!(tickets.iter().all(|ticket| world.replies[ticket].has_written()));
    assert!(entries.len() <= 2, "{entries:?}");
}

#[test]
fn the_only_replica_does_not_write_a_delete_of_an_absent_key() {
    let mut world = World::new(1, 1, 1, 1, 1, Faults::default());
    let plain = || Request { context: false, ..delete(&counter()) };
    assert!(!is_written(&mut world, plain()));
    world.call(0, put(&counter(), "1", WriteContext::Known));
    assert!(world.call(0, plain()).written().is_some_and(|it| it.existed));
}

#[test]
fn a_retried_delete_of_an_absent_key_leaves_a_later_value_alone() {
    let mut world = settled_world(1);
    world.call(0, delete(&counter()));
    let first = Request { request_id: Some(RequestId(1 << 64)), ..delete(&counter()) };
    world.call(0, first.clone());
    assert_eq!(count(&world.call(0, increment())), 1);
    world.call(1, Request { attempt: Attempt::Again, ..first });
    assert_eq!(count(&world.call(0, increment())), 2);
}

#[test]
fn a_delete_that_only_the_leader_knows_is_written_again() {
    let mut world = settled_world(1);
    world.loses_syncs = true;
    world.cut.extend([(0, 1), (0, 2)]);
    world.call(0, Request { level: Consistency::One, ..delete(&counter()) });
    pass(&mut world, 5);
    world.cut.clear();
    assert!(is_written(&mut world, delete(&counter())));
    pass(&mut world, 20);
    assert!((0..3).all(|node| value(&mut world, node).is_none()));
}

#[test]
fn replicas_take_an_unchanged_value_from_their_own_copies() {
    for cold in [0, 50] {
        let faults = Faults { delay_us: 200, sync_us: 200, cold, ..Faults::default() };
        let mut world = World::new(1, 3, 1, 3, 1, faults);
        world.call(0, set_large());
        for _ in 0..5 {
            pass(&mut world, 40);
            assert!(world.call(0, getex()).has_written());
        }
        assert_renewed_everywhere(&mut world);
        assert_eq!(world.sent.get("log abridged entry"), Some(&10), "{cold}");
        assert_eq!(world.sent.get("log value request"), None);
    }
}

#[test]
fn a_replica_that_lacks_an_unchanged_value_gets_it_from_the_leader() {
    let mut world = settled_world(1);
    world.cut.insert((0, 2));
    world.call(0, set_large());
    pass(&mut world, 10);
    world.cut.clear();
    assert!(world.call(0, getex()).has_written());
    assert_renewed_everywhere(&mut world);
    assert_eq!(world.sent["log value request"], 1);
}

#[test]
fn the_next_leader_answers_a_retried_getex_with_the_value_that_it_first_read() {
    let mut world = settled_world(1);
    world.call(0, set_large());
    let first = Request { request_id: Some(RequestId::of_node(world.now.unix_ms, 7)), ..getex() };
    world.call(0, first.clone());
    world.call(0, delete(&counter()));
    pass(&mut world, 20);
    world.crash(0);
    world.publish();
    let reply = world.call(1, Request { attempt: Attempt::Again, ..first });
    assert_eq!(reply.written().and_then(|it| it.previous.clone()), Some(large().into()));
}
