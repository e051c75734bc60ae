//! Buckets: one name in two buckets is two keys, and each bucket applies its own policy.

use std::sync::Arc;

use bytes::Bytes;

use super::harness::world::{Faults, World, get, put};
use crate::api::conversion::{Conversion, Stage};
use crate::api::{
    BucketChange, Concurrent, Consistency, Fault, Merge, Op, Read, Reply, Request, RequestId, Scan,
    WriteContext,
};
use crate::cluster::View;
use crate::hash::{BucketId, Key, Token};
use crate::limits::{SIBLING_BYTES_MAX, SIBLINGS_MAX};
use crate::shard::protocol::{Input, Ticket};

const CALM: Faults = Faults { lost: 0, doubled: 0, delay_us: 200, sync_us: 200, cold: 0 };

fn define(world: &mut World, change: BucketChange) -> Reply {
    world.call(0, Request::new(Op::Define(Box::new(change))))
}

fn create(name: &str) -> BucketChange {
    BucketChange { name: name.to_owned(), creates: true, ..BucketChange::default() }
}

fn key(bucket: &str, name: &str) -> Key {
    Key::new(BucketId::named(bucket), Bytes::copy_from_slice(name.as_bytes()))
}

#[test]
fn a_bucket_change_is_acknowledged_once_it_is_in_the_layout() {
    let mut world = World::new(1, 3, 2, 3, 8, CALM);
    let carts = key("carts", "k");
    assert_eq!(world.call(1, get(&carts)), Reply::Fault(Fault::NoBucket));
    assert_eq!(define(&mut world, create("carts")), Reply::Defined { epoch: 2 });
    assert_eq!(define(&mut world, create("carts")), Reply::Defined { epoch: 2 });
    let other = BucketChange { level: Some(Consistency::All), ..create("carts") };
    assert!(matches!(define(&mut world, other), Reply::Fault(Fault::BadBucket { .. })));
    assert!(matches!(world.call(1, get(&carts)), Reply::Read(_)));
}

#[test]
fn a_request_that_changes_nothing_is_judged_again_once_the_ballots_are_settled() {
    let mut world = World::new(1, 3, 2, 3, 8, CALM);
    define(&mut world, create("carts"));
    let unsettled = View { settled_at: None, ..world.view(0) };
    world.step(0, 0, Input::View(Arc::new(unsettled)));
    let request =
        Request { left_ms: 10_000, ..Request::new(Op::Define(Box::new(create("carts")))) };
    let ticket = world.ask(0, 0, request);
    assert_eq!(reply_after(&mut world, ticket, 5_000), None);

    // The open ballot turns out to remove the bucket, so the request creates it again.
    let layout = Arc::make_mut(&mut world.layout);
    layout.buckets.remove(BucketId::named("carts"));
    layout.epoch += 1;
    world.publish();
    assert_eq!(reply_after(&mut world, ticket, 5_000), Some(Reply::Defined { epoch: 4 }));
}

#[test]
fn a_bucket_change_without_a_majority_is_refused_and_never_proposed() {
    let mut world = World::new(1, 3, 2, 3, 8, CALM);
    // The first node is the only voter.
    world.crash(0);
    world.publish();
    let reply = world.call(1, Request::new(Op::Define(Box::new(create("carts")))));
    assert!(matches!(reply, Reply::Fault(Fault::Unavailable { .. })), "{reply:?}");
    assert!(!world.layout.buckets.has(BucketId::named("carts")));
}

/// Commits a new bucket. The last shard of the last node does not learn of it.
fn create_with_a_lagging_shard() -> (World, Ticket) {
    let mut world = World::new(1, 3, 2, 3, 8, CALM);
    let request =
        Request { left_ms: 10_000, ..Request::new(Op::Define(Box::new(create("carts")))) };
    // A node that is down gets no view.
    world.nodes[2].is_up = false;
    world.call(0, request.clone());
    world.nodes[2].is_up = true;
    for (node, shard) in [(0, 0), (0, 1), (1, 0), (1, 1), (2, 0)] {
        world.step(node, shard, Input::View(Arc::new(world.view(node))));
    }
    let ticket = world.ask(0, 0, request);
    assert_eq!(reply_after(&mut world, ticket, 1_000), None);
    (world, ticket)
}

fn reply_after(world: &mut World, ticket: Ticket, ms: u64) -> Option<Reply> {
    world.run_until(world.now.mono.plus_ms(ms));
    world.replies.get(&ticket).cloned()
}

#[test]
fn a_bucket_change_waits_until_every_shard_has_its_layout_or_a_later_one() {
    for epoch in [2, 3] {
        let (mut world, ticket) = create_with_a_lagging_shard();
        Arc::make_mut(&mut world.layout).epoch = epoch;
        world.publish();
        assert_eq!(reply_after(&mut world, ticket, 100), Some(Reply::Defined { epoch: 2 }));
    }
}

#[test]
fn a_bucket_change_succeeds_without_a_member_that_dies_or_stays_behind() {
    let (mut world, ticket) = create_with_a_lagging_shard();
    world.crash(2);
    world.publish();
    assert_eq!(reply_after(&mut world, ticket, 100), Some(Reply::Defined { epoch: 2 }));

    let (mut world, ticket) = create_with_a_lagging_shard();
    assert_eq!(reply_after(&mut world, ticket, 2_000), Some(Reply::Defined { epoch: 2 }));
}

#[test]
fn one_name_in_two_buckets_is_two_keys() {
    let mut world = World::new(2, 3, 2, 3, 8, CALM);
    define(&mut world, create("carts"));
    let (here, there) = (Key::plain("k"), key("carts", "k"));
    world.call(0, put(&here, "here", WriteContext::Known));
    world.call(1, put(&there, "there", WriteContext::Known));
    for (key, value) in [(&here, "here"), (&there, "there")] {
        let Reply::Read(read) = world.call(2, get(key)) else { panic!("it is read") };
        assert_eq!(
            read.siblings.iter().map(|it| &it.payload[..]).collect::<Vec<_>>(),
            [value.as_bytes()]
        );
        let bucket = key.bucket;
        assert_eq!(world.call(0, Request::new(Op::Count { bucket })), Reply::Count(1));
        let (prefix, pattern) = (Bytes::new(), Bytes::new());
        let scan = Scan { bucket, cursor: Token(0), limit: 10, prefix, pattern, values: false };
        let Reply::Page(page) = world.call(0, Request::new(Op::Scan(scan))) else {
            panic!("it is a page")
        };
        assert_eq!(page.items, [(key.clone(), None)]);
    }
}

#[test]
fn a_bucket_of_siblings_keeps_every_loser_and_refuses_one_too_many() {
    let mut world = World::new(3, 1, 1, 1, 4, CALM);
    let view = Some(Concurrent::Siblings);
    define(&mut world, BucketChange { view, ..create("carts") });
    define(&mut world, create("plain"));
    let blind = |name, index: usize| {
        put(&key(name, "k"), format!("v{index}"), WriteContext::Token(Bytes::new()))
    };
    for index in 0..SIBLINGS_MAX {
        assert!(matches!(world.call(0, blind("carts", index)), Reply::Written(_)), "{index}");
        world.call(0, blind("plain", index));
    }
    let refused = world.call(0, blind("carts", SIBLINGS_MAX));
    let siblings = u32::try_from(SIBLINGS_MAX).unwrap();
    assert_eq!(refused, Reply::Fault(Fault::TooManySiblings { siblings }));
    assert_eq!(world.call(0, blind("plain", SIBLINGS_MAX)), refused, "a context drops nothing");
    for name in ["carts", "plain"] {
        let Reply::Read(read) = world.call(0, get(&key(name, "k"))) else { panic!("it is read") };
        assert_eq!(read.siblings.len(), SIBLINGS_MAX, "{name}");
        // A writer that has seen all siblings may write.
        let merged = put(&key(name, "k"), "merged", WriteContext::Token(read.context));
        assert!(matches!(world.call(0, merged), Reply::Written(_)));
    }
    let bucket = BucketId::named("carts");
    let conflicts = Op::Conflicts { bucket, cursor: Token(0), limit: 10 };
    let Reply::Conflicts(found) = world.call(0, Request::new(conflicts)) else {
        panic!("these are conflicts")
    };
    assert_eq!(found.items, []);
}

/// A key is always replicated whole, so one that outgrew a message could no longer reach other
/// nodes.
#[test]
fn siblings_of_a_key_are_refused_when_they_are_too_long_together() {
    let mut world = World::new(5, 1, 1, 1, 4, CALM);
    define(&mut world, BucketChange { view: Some(Concurrent::Siblings), ..create("carts") });
    let (key, value) = (key("carts", "k"), Bytes::from(vec![7; SIBLING_BYTES_MAX / 4]));
    let blind = |id| {
        let request = put(&key, value.clone(), WriteContext::Token(Bytes::new()));
        Request { request_id: Some(RequestId(id)), ..request }
    };
    for id in [1, 2, 3, 4, 4] {
        assert!(matches!(world.call(0, blind(id)), Reply::Written(_)), "a retry adds nothing");
    }
    let refused = Reply::Fault(Fault::TooManySiblings { siblings: 4 });
    assert_eq!(world.call(0, blind(5)), refused);
    let Reply::Read(read) = world.call(0, get(&key)) else { panic!("it is read") };
    assert_eq!(read.siblings.len(), 4);
    let merged = put(&key, value.clone(), WriteContext::Token(read.context));
    assert!(matches!(world.call(0, merged), Reply::Written(_)));
}

#[test]
fn a_key_with_a_rule_keeps_every_sibling_until_a_write_that_was_shown_all() {
    let mut world = World::new(4, 3, 2, 3, 8, CALM);
    let cart = Key::plain("cart/ann");
    let set = |merge| BucketChange {
        name: String::from("default"),
        rule: Some((String::from("cart/"), merge)),
        ..BucketChange::default()
    };
    assert_eq!(define(&mut world, set(Some(Merge::Union))), Reply::Defined { epoch: 2 });
    let count = 13;
    for index in 0..count {
        let blind = put(&cart, format!("[{index}]"), WriteContext::Token(Bytes::new()));
        world.call(index % 3, blind);
    }
    let Reply::Read(shown) = world.call(0, get(&cart)) else { panic!("it can be read") };
    assert_eq!((shown.merge, shown.siblings.len()), (Some(Merge::Union), count));
    let (cursor, prefix, pattern) = (Token(0), Bytes::new(), Bytes::new());
    let scan = Scan { bucket: cart.bucket, cursor, limit: 9, prefix, pattern, values: true };
    let Reply::Page(page) = world.call(1, Request::new(Op::Scan(scan))) else { panic!("a page") };
    assert_eq!(page.items, [(cart.clone(), Some(Read::of(shown.siblings, shown.merge)))]);
    // Without the rule all of them are still there.
    define(&mut world, set(None));
    let Reply::Read(read) = world.call(0, get(&cart)) else { panic!("it can be read") };
    assert_eq!((read.merge, read.siblings.len()), (None, count));
    world.call(2, put(&cart, "[9]", WriteContext::Token(shown.context)));
    let Reply::Read(read) = world.call(1, get(&cart)) else { panic!("it can be read") };
    assert_eq!(read.siblings.len(), 1);
}

/// Such a read could outlast the conversion, and then find its key deleted from the old place.
#[test]
fn a_conversion_waits_for_the_reads_in_its_bucket() {
    let bucket = BucketId::default();
    let scan = Scan {
        bucket,
        cursor: Token(0),
        limit: 10,
        prefix: Bytes::new(),
        pattern: Bytes::new(),
        values: false,
    };
    for op in [get(&Key::plain("k")).op, Op::Scan(scan), Op::Count { bucket }] {
        let mut world = World::new(1, 3, 1, 3, 8, CALM);
        world.run_until(world.now.mono.plus_ms(2_000));
        world.ask(1, 0, Request { level: Consistency::All, ..Request::new(op) });
        let draining = Conversion { stage: Stage::Draining, ..Conversion::default() };
        Arc::make_mut(&mut world.layout).extension.conversions.insert(bucket, draining);
        world.publish();
        assert!(world.census(1, bucket).has_writes);
        world.run_until(world.now.mono.plus_ms(5));
        assert!(!world.census(1, bucket).has_writes);
    }
}

#[test]
fn only_one_write_waits_for_evictions_that_do_not_relieve_a_full_disk() {
    let (mut world, key) = (World::new(1, 3, 1, 3, 8, CALM), Key::plain("k"));
    Arc::make_mut(&mut world.layout).extension.partitioning.evicting.insert(BucketId::named("db1"));
    world.publish();
    let mut values = 0..;
    let mut waits = |world: &mut World, is_full| {
        world.table(0, &key).full = is_full;
        let (began, value) = (world.now.mono, values.next().unwrap().to_string());
        assert!(world.call(0, put(&key, value, WriteContext::Known)).has_written());
        world.now.mono.ms_since(began) >= 1_000
    };
    let waited = [true, true, true, false, true].map(|is_full| waits(&mut world, is_full));
    assert_eq!(waited, [true, false, false, false, true]);
}
