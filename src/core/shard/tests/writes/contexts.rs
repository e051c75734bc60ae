//! A context covers exactly what its client has seen, and `allow_mult` keeps what it has not.

use std::sync::Arc;

use bytes::Bytes;

use crate::api::search::Definition;
use crate::api::{
    Attempt, BatchKind, BucketChange, Concurrent, Consistency, Fault, Item, Op, Read, Reply,
    Request, RequestId, WriteContext,
};
use crate::hash::Key;
use crate::limits::SIBLINGS_MAX;
use crate::shard::tests::harness::world::{Faults, World, delete, get, put};
use crate::wire::plain_context;

const CALM: Faults = Faults { lost: 0, doubled: 0, delay_us: 200, sync_us: 200, cold: 0 };

fn key() -> Key {
    Key::plain("cart")
}

/// A write that one replica acknowledges.
fn after(context: &[u8], value: &str) -> Request {
    let context = WriteContext::Token(Bytes::copy_from_slice(context));
    Request { level: Consistency::One, ..put(&key(), value.to_owned(), context) }
}

#[track_caller]
fn write(world: &mut World, node: usize, request: Request) -> Bytes {
    let reply = world.call(node, request);
    let Reply::Written(written) = reply else { panic!("not written: {reply:?}") };
    written.context
}

fn read(world: &mut World) -> Read {
    let reply = world.call(0, Request { level: Consistency::All, ..get(&key()) });
    let Reply::Read(read) = reply else { panic!("not read: {reply:?}") };
    read
}

fn values(world: &mut World) -> Vec<Bytes> {
    let mut values: Vec<_> = read(world).siblings.into_iter().map(|it| it.payload).collect();
    values.sort();
    values
}

/// Three replicas that hold a value which node 0 has led.
fn with_a_sibling() -> World {
    let mut world = World::new(1, 3, 1, 3, 1, CALM);
    write(&mut world, 0, Request { level: Consistency::All, ..after(b"", "ann") });
    world
}

fn with_node_0_cut_off(world: &mut World, action: impl FnOnce(&mut World) -> Bytes) -> Bytes {
    world.cut.extend([(0, 1), (0, 2)]);
    world.publish();
    let context = action(world);
    world.run_until(world.now.mono.plus_ms(10));
    world.cut.clear();
    world.publish();
    context
}

#[test]
fn a_chain_of_writes_through_any_nodes_leaves_one_value_and_its_context_does_not_grow() {
    for nodes in [1, 3] {
        let mut world = with_a_sibling();
        let mut context = write(&mut world, 0, after(b"", "bob"));
        let length = context.len();
        for number in 0..70 {
            context = write(&mut world, number % nodes, after(&context, &format!("bob{number}")));
            assert_eq!(context.len(), length);
        }
        assert_eq!(values(&mut world), ["ann", "bob69"]);
    }
}

#[test]
fn a_leader_fetches_the_write_that_it_must_replace_or_delete() {
    let mut world = with_a_sibling();
    let context = with_node_0_cut_off(&mut world, |it| write(it, 0, after(b"", "bob1")));
    let context = write(&mut world, 1, after(&context, "bob2"));
    assert_eq!(values(&mut world), ["ann", "bob2"]);
    let context = with_node_0_cut_off(&mut world, |it| write(it, 0, after(&context, "bob3")));
    let context = WriteContext::Token(context);
    write(&mut world, 2, Request::new(Op::Delete { key: key(), context }));
    assert_eq!(values(&mut world), ["ann"]);
}

#[test]
fn a_write_that_was_out_of_reach_is_replaced_later_in_the_chain() {
    let mut world = with_a_sibling();
    let context = with_node_0_cut_off(&mut world, |world| {
        let context = write(world, 0, after(b"", "bob1"));
        write(world, 1, after(&context, "bob2"))
    });
    assert_eq!(values(&mut world), ["ann", "bob1", "bob2"]);
    write(&mut world, 0, after(&context, "bob3"));
    assert_eq!(values(&mut world), ["ann", "bob3"]);
}

#[test]
fn the_context_of_a_retry_replaces_every_attempt() {
    for (retried_at, next_at) in [(0, 0), (0, 1), (1, 0), (1, 1), (1, 2)] {
        let mut world = with_a_sibling();
        let request_id = Some(RequestId::of_time(world.now.unix_ms, 7));
        let first = Request { request_id, ..after(b"", "bob1") };
        let context = with_node_0_cut_off(&mut world, |world| {
            write(world, 0, first.clone());
            write(world, retried_at, Request { attempt: Attempt::Again, ..first })
        });
        write(&mut world, next_at, after(&context, "bob2"));
        assert_eq!(values(&mut world), ["ann", "bob2"], "{retried_at}, {next_at}");
    }
}

#[test]
fn the_context_of_a_plain_read_replaces_only_the_winner() {
    let mut world = with_a_sibling();
    write(&mut world, 0, after(b"", "bob1"));
    let context = plain_context(&read(&mut world));
    write(&mut world, 1, after(&context, "bob2"));
    assert_eq!(values(&mut world), ["ann", "bob2"]);
}

#[test]
fn a_delete_after_a_plain_read_takes_the_losers_unless_the_bucket_keeps_them() {
    for (view, left) in
        [(Concurrent::Winner, &["eve"][..]), (Concurrent::Siblings, &["ann", "eve"])]
    {
        let mut world = with_a_sibling();
        let bucket =
            BucketChange { name: "default".into(), view: Some(view), ..BucketChange::default() };
        Arc::make_mut(&mut world.layout).define(&bucket.into()).unwrap();
        world.publish();
        write(&mut world, 0, after(b"", "bob"));
        let context = WriteContext::Token(plain_context(&read(&mut world)));
        write(&mut world, 0, after(b"", "eve"));
        write(&mut world, 1, Request::new(Op::Delete { key: key(), context }));
        assert_eq!(values(&mut world), left);
    }
}

#[test]
fn with_allow_mult_writes_and_batches_add_siblings_up_to_the_limit() {
    let mut world = with_a_sibling();
    let view = Some(Concurrent::Siblings);
    let bucket = BucketChange { name: "default".into(), view, ..BucketChange::default() };
    let definition = Definition { allow_mult: Some(true), ..bucket.clone().into() };
    let layout = Arc::make_mut(&mut world.layout);
    assert_eq!([layout.define(&definition), layout.define(&definition)], [Ok(true), Ok(false)]);
    let winner = BucketChange { view: Some(Concurrent::Winner), ..bucket.clone() };
    for clash in [winner, BucketChange { linearizable: Some(true), ..bucket }] {
        assert!(layout.define(&clash.into()).is_err());
    }
    world.publish();
    for number in 1..SIBLINGS_MAX + 2 {
        let request = if number % 2 == 0 {
            put(&key(), number.to_string(), WriteContext::Known)
        } else {
            let items = vec![Item::new(key(), number.to_string())];
            Request::new(Op::Batch { items, kind: BatchKind::Any })
        };
        let is_refused =
            matches!(world.call(0, request), Reply::Fault(Fault::TooManySiblings { .. }));
        assert_eq!(is_refused, number >= SIBLINGS_MAX, "{number}");
    }
    assert_eq!(values(&mut world).len(), SIBLINGS_MAX);
    write(&mut world, 0, delete(&key()));
    assert!(values(&mut world).is_empty());
}
