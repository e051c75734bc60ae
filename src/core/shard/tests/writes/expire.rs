//! Changing the expiry of a value: EXPIRE, PERSIST and GETEX.

use bytes::Bytes;

use crate::api::{
    BucketChange, Consistency, ENDS, Expiry, Fault, Merge, OnlyIf, Op, Reply, Request, RequestId,
    WriteContext, Written,
};
use crate::causality::Entry;
use crate::hash::Key;
use crate::shard::tests::harness::world::{Faults, World, delete, expire, get, put};

const CALM: Faults = Faults { lost: 0, doubled: 0, delay_us: 200, sync_us: 200, cold: 0 };
const ALWAYS: OnlyIf = OnlyIf { ends: None, later: None };
const NO_EXPIRY: OnlyIf = OnlyIf { ends: Some(false), later: None };
const LATER: OnlyIf = OnlyIf { ends: None, later: Some(true) };
const HOUR: Expiry = Expiry::After(3_600_000);
const DAY: Expiry = Expiry::After(86_400_000);

fn with_id(id: u128, request: Request) -> Request {
    Request { request_id: Some(RequestId(id << 64)), ..request }
}

fn showing(request: Request) -> Request {
    Request { previous: true, ..request }
}

#[track_caller]
fn changed(reply: Reply) -> Written {
    let Reply::Written(written) = reply else { panic!("not changed: {reply:?}") };
    written
}

/// Unwraps a reply that left the expiry unchanged: whether a value exists, and the value if
/// returned.
#[track_caller]
fn unchanged(reply: Reply) -> (bool, Option<Bytes>) {
    let Reply::Unchanged { existed, shown } = reply else { panic!("changed: {reply:?}") };
    (existed, shown)
}

#[track_caller]
fn siblings(reply: Reply) -> Vec<Entry> {
    let Reply::Read(read) = reply else { panic!("not read: {reply:?}") };
    read.siblings
}

/// Delivers all messages. Running until idle instead would expire every value.
fn settle(world: &mut World) {
    world.run_until(world.now.mono.plus_ms(100));
}

/// One node; three that hold every key; and four, of which the last does not hold this one.
fn worlds() -> [(World, usize); 3] {
    [
        (World::new(1, 1, 1, 1, 4, CALM), 0),
        (World::new(1, 3, 1, 3, 1, CALM), 2),
        (World::new(1, 4, 1, 3, 1, CALM), 3),
    ]
}

#[test]
fn expire_keeps_the_value_and_its_timestamp() {
    for (mut world, node) in worlds() {
        let key = Key::plain("k");
        assert_eq!(unchanged(world.call(node, expire(&key, HOUR, ALWAYS))), (false, None));
        world.call(node, put(&key, "v", WriteContext::Known));
        let before = siblings(world.call(node, get(&key)));
        let now_ms = world.now.unix_ms;
        changed(world.call(node, expire(&key, HOUR, ALWAYS)));
        let after = siblings(world.call(node, get(&key)));
        assert!((now_ms + 3_600_000..now_ms + 3_600_100).contains(&after[0].expiry_ms));
        assert_eq!((after.len(), &after[0].payload, after[0].hlc), (1, &"v".into(), before[0].hlc));
        let shown = changed(world.call(node, showing(expire(&key, Expiry::Never, ENDS))));
        assert_eq!(shown.previous, Some(Bytes::from("v")));
        assert_eq!(siblings(world.call(node, get(&key)))[0].expiry_ms, 0);
        let kept = unchanged(world.call(node, showing(expire(&key, Expiry::Never, ENDS))));
        assert_eq!(kept, (true, Some(Bytes::from("v"))));
        assert!(changed(world.call(node, expire(&key, Expiry::At(0), ALWAYS))).existed);
        assert!(siblings(world.call(node, get(&key))).is_empty(), "its time was over");
    }
}

#[test]
fn expire_conditions_compare_with_the_current_expiry() {
    for (mut world, node) in worlds() {
        let key = Key::plain("k");
        world.call(node, put(&key, "v", WriteContext::Known));
        unchanged(world.call(node, expire(&key, HOUR, LATER)));
        changed(world.call(node, expire(&key, HOUR, NO_EXPIRY)));
        unchanged(world.call(node, expire(&key, DAY, NO_EXPIRY)));
        changed(world.call(node, expire(&key, DAY, LATER)));
        unchanged(world.call(node, expire(&key, HOUR, LATER)));
    }
}

#[test]
fn a_retried_expire_gets_the_first_reply_after_an_overwrite() {
    let mut world = World::new(1, 3, 1, 3, 1, CALM).keeping_siblings();
    let key = Key::plain("k");
    world.call(0, put(&key, "1", WriteContext::Known));
    let request = with_id(9, expire(&key, HOUR, NO_EXPIRY));
    let first = changed(world.call(0, request.clone()));
    settle(&mut world);
    let again = changed(world.call(1, showing(request.clone())));
    assert_eq!((again.dot, again.previous), (first.dot, Some(Bytes::from("1"))));
    world.call(2, put(&key, "2", WriteContext::Known));
    settle(&mut world);
    for node in 0..3 {
        assert_eq!(changed(world.call(node, request.clone())).dot, first.dot);
        let Reply::Fault(fault) = world.call(node, with_id(9, expire(&key, DAY, ALWAYS))) else {
            panic!("the id belongs to another request")
        };
        assert_eq!(fault.code(), "request_id_reused");
    }
    settle(&mut world);
    let left = siblings(world.call(1, get(&key)));
    assert_eq!((left.len(), &left[0].payload, left[0].expiry_ms), (1, &"2".into(), 0));
}

/// A leader that missed a write would resurrect the old value with the new expiry.
#[test]
fn expire_reads_missed_writes_before_it_decides() {
    let mut world = World::new(1, 3, 1, 3, 1, CALM);
    let (replaced, deleted) = (Key::plain("{t}r"), Key::plain("{t}d"));
    for key in [&replaced, &deleted] {
        world.call(0, put(key, format!("old {key:?}"), WriteContext::Known));
    }
    settle(&mut world);
    world.cut.extend([(0, 1), (0, 2)]);
    world.publish();
    world.call(1, put(&replaced, "new", WriteContext::Known));
    world.call(1, delete(&deleted));
    settle(&mut world);
    world.cut.clear();
    world.publish();
    changed(world.call(0, expire(&replaced, HOUR, ALWAYS)));
    assert_eq!(unchanged(world.call(0, expire(&deleted, HOUR, ALWAYS))), (false, None));
    settle(&mut world);
    for node in 0..3 {
        let left = siblings(world.call(node, get(&replaced)));
        assert_eq!((left.len(), &left[0].payload), (1, &"new".into()));
        assert!(left[0].expiry_ms > 0);
        assert!(siblings(world.call(node, get(&deleted))).is_empty());
    }
}

/// A partitioned replica missed a value. It deleted only what it held, which was nothing, so the
/// value survived an acknowledged delete.
#[test]
fn a_delete_removes_the_versions_that_a_majority_holds() {
    for members in [3, 5] {
        let mut world = World::new(1, members, 1, members, 1, CALM);
        let key = Key::plain("k");
        let others: Vec<usize> = (1..members).collect();
        world.cut.extend(others.iter().map(|&other| (0, other)));
        world.publish();
        world.call(1, put(&key, "v", WriteContext::Known));
        settle(&mut world);
        world.cut.clear();
        world.publish();
        assert!(changed(world.call(0, delete(&key))).existed);
        settle(&mut world);
        for node in 0..members {
            assert!(siblings(world.call(node, get(&key))).is_empty());
        }
        assert!(!changed(world.call(0, delete(&key))).existed);
    }
}

/// One replica knows that a value was deleted, and another missed the delete. The next delete was
/// coordinated by a replica that had seen neither the value nor its delete, so it did not cover the
/// value.
#[test]
fn a_delete_merges_the_contexts_of_the_replicas_that_it_read() {
    for previous in [false, true] {
        let mut world = World::new(1, 3, 1, 3, 1, CALM);
        (world.gossips, world.loses_syncs) = (false, true);
        let key = Key::plain("k");
        world.cut = [(0, 1), (0, 2)].into();
        world.publish();
        world.call(1, put(&key, "v", WriteContext::Known));
        settle(&mut world);
        world.cut = [(0, 1), (1, 2)].into();
        world.call(1, Request { level: Consistency::One, ..delete(&key) });
        settle(&mut world);
        world.cut = [(0, 2), (1, 2)].into();
        world.publish();
        changed(world.call(0, Request { previous, ..delete(&key) }));
        settle(&mut world);
        world.cut = [(0, 1), (1, 2)].into();
        world.publish();
        assert!(siblings(world.call(0, get(&key))).is_empty(), "{previous}");
    }
}

#[test]
fn a_delete_reads_no_value() {
    let mut world = World::new(1, 3, 1, 3, 1, CALM);
    let key = Key::plain("k");
    world.call(0, put(&key, vec![b'v'; 3_000], WriteContext::Known));
    settle(&mut world);
    for node in 0..3 {
        world.table(node, &key).cold_percent = 100;
    }
    world.faults.sync_us = 1 << 40;
    world.ask(1, 0, delete(&key));
    world.run_until(world.now.mono.plus_ms(5));
    for node in 0..3 {
        assert_eq!(world.nodes[node].units[0].shard.waiting().1, 0, "nobody reads the record");
    }
}

/// Changing the winner's expiry removed a concurrent sibling that no client had seen.
#[test]
fn expire_drops_no_sibling_of_a_key_with_a_merge_rule() {
    let mut world = World::new(4, 3, 1, 3, 1, CALM);
    let rule = Some((String::from("cart/"), Some(Merge::Union)));
    let change = BucketChange { name: String::from("default"), rule, ..BucketChange::default() };
    world.call(0, Request::new(Op::Define(Box::new(change))));
    let cart = Key::plain("cart/ann");
    for (node, value) in [(0, "[1]"), (1, "[2]")] {
        world.call(node, put(&cart, value, WriteContext::Token(Bytes::new())));
        settle(&mut world);
    }
    for end in [HOUR, DAY] {
        changed(world.call(2, expire(&cart, end, ALWAYS)));
        settle(&mut world);
        assert_eq!(siblings(world.call(0, get(&cart))).len(), 2);
    }
    changed(world.call(2, expire(&cart, Expiry::At(1), ALWAYS)));
    assert!(siblings(world.call(0, get(&cart))).is_empty(), "it was deleted");
}

/// Random seed 64: a batch was retried through a leader that had not seen it, after its value's
/// expiry had changed. A reader saw the value twice.
#[test]
fn a_value_keeps_its_request_id_when_its_expiry_changes() {
    let mut world = World::new(1, 3, 1, 3, 1, CALM);
    let key = Key::plain("k");
    let one = |request: Request| Request { level: Consistency::One, ..request };
    let write = one(with_id(9, put(&key, "v", WriteContext::Known)));
    world.cut.extend([(0, 1), (0, 2)]);
    world.publish();
    world.call(0, write.clone());
    changed(world.call(0, one(expire(&key, HOUR, ALWAYS))));
    world.call(1, write);
    settle(&mut world);
    world.cut.clear();
    world.publish();
    let all = Request { level: Consistency::All, ..get(&key) };
    assert_eq!(siblings(world.call(2, all)).len(), 1);
}

#[test]
fn concurrent_expires_leave_one_value() {
    let mut world = World::new(1, 3, 1, 3, 1, CALM);
    let key = Key::plain("k");
    let one = |request: Request| Request { level: Consistency::One, ..request };
    world.call(0, one(put(&key, "v", WriteContext::Known)));
    settle(&mut world);
    world.cut.extend([(0, 1), (0, 2)]);
    world.publish();
    for (node, expiry) in [(0, HOUR), (1, DAY)] {
        changed(world.call(node, one(expire(&key, expiry, ALWAYS))));
    }
    world.cut.clear();
    world.publish();
    let all = Request { level: Consistency::All, ..get(&key) };
    assert_eq!(siblings(world.call(2, all)).len(), 1);
}

/// Random seed 50204: one leader removed an expiry while another set one, and the expired copy hid
/// the persistent one.
#[test]
fn a_persisted_value_is_not_hidden_by_its_earlier_expiry() {
    for expiries in [[HOUR, Expiry::Never], [Expiry::Never, HOUR]] {
        let mut world = World::new(1, 3, 1, 3, 1, CALM);
        let key = Key::plain("k");
        let one = |request: Request| Request { level: Consistency::One, ..request };
        world.call(0, one(put(&key, "v", WriteContext::Known)));
        changed(world.call(0, one(expire(&key, Expiry::After(60_000), ALWAYS))));
        settle(&mut world);
        world.cut.extend([(0, 1), (0, 2)]);
        world.publish();
        for (node, expiry) in (0..).zip(expiries) {
            changed(world.call(node, one(expire(&key, expiry, ALWAYS))));
        }
        world.cut.clear();
        world.publish();
        // Expired values are not purged immediately.
        world.run_until(world.now.mono.plus_ms(3_601_000));
        assert_eq!(world.table(2, &key).holds(&key).entries.len(), 2);
        let left = siblings(world.call(2, Request { level: Consistency::All, ..get(&key) }));
        assert_eq!((left.len(), left[0].expiry_ms), (1, 0));
    }
}

/// Node 0 changes the TTL of a key from `old` to `new` while it is cut off for three minutes.
/// Returns how many nodes have the key afterwards.
fn holders_after_expire_at_one(old: Expiry, new: Expiry, is_deleted: bool) -> usize {
    let (mut world, key) = (World::new(1, 3, 1, 3, 1, CALM), Key::plain("k"));
    let (value, context) = (Bytes::from("v"), WriteContext::Known);
    changed(world.call(0, Request::new(Op::Put { key: key.clone(), value, context, expiry: old })));
    settle(&mut world);
    world.cut.extend([(0, 1), (0, 2)]);
    world.publish();
    if is_deleted {
        assert!(changed(world.call(1, delete(&key))).existed);
    }
    changed(world.call(0, Request { level: Consistency::One, ..expire(&key, new, ALWAYS) }));
    world.run_until(world.now.mono.plus_ms(180_000));
    world.cut.clear();
    world.publish();
    world.run_until(world.now.mono.plus_ms(30_000));
    (0..3).filter(|&node| world.table(node, &key).holds(&key).winner().is_some()).count()
}

#[test]
fn an_expire_at_one_that_sets_or_shortens_a_ttl_undoes_no_delete() {
    for old in [Expiry::Never, DAY] {
        assert_eq!(holders_after_expire_at_one(old, HOUR, true), 0, "{old:?}");
        assert_eq!(holders_after_expire_at_one(old, HOUR, false), 3, "{old:?}");
    }
}

#[test]
fn an_extension_at_one_gives_way_to_a_delete_and_to_an_expiry_on_the_majority() {
    for new in [Expiry::Never, DAY] {
        assert_eq!(holders_after_expire_at_one(HOUR, new, false), 3, "{new:?}");
        assert_eq!(holders_after_expire_at_one(HOUR, new, true), 0, "{new:?}");
        assert_eq!(holders_after_expire_at_one(Expiry::After(5_000), new, false), 0, "{new:?}");
    }
}

/// EXPIRE reads from other replicas first, and later requests used to overtake it.
#[test]
fn a_request_sent_after_an_expire_runs_after_it() {
    let mut world = World::new(1, 3, 1, 3, 1, CALM).keeping_siblings();
    let key = Key::plain("k");
    world.call(0, put(&key, "v", WriteContext::Known));
    let one = |request: Request| Request { level: Consistency::One, ..request };
    let first = world.ask(0, 0, expire(&key, HOUR, ALWAYS));
    let seen = siblings(world.call(0, one(get(&key))));
    assert!(seen[0].expiry_ms > 0);
    let second = world.ask(0, 0, expire(&key, DAY, ALWAYS));
    world.call(0, one(put(&key, "w", WriteContext::Known)));
    settle(&mut world);
    let left = siblings(world.call(1, get(&key)));
    assert_eq!((left.len(), &left[0].payload, left[0].expiry_ms), (1, &"w".into(), 0));
    for ticket in [first, second] {
        changed(world.replies[&ticket].clone());
    }
    assert_eq!(world.nodes[0].units[0].shard.waiting(), (0, 0));
}

/// The pre-read fails, and the queued requests proceed.
#[test]
fn a_request_sent_after_a_failed_expire_still_runs() {
    let mut world = World::new(1, 3, 1, 3, 1, CALM).keeping_siblings();
    let key = Key::plain("k");
    world.call(0, put(&key, "v", WriteContext::Known));
    settle(&mut world);
    world.cut.extend([(0, 1), (0, 2)]);
    let expiring = world.ask(0, 0, Request { left_ms: 50, ..expire(&key, HOUR, ALWAYS) });
    let seen = siblings(world.call(0, Request { level: Consistency::One, ..get(&key) }));
    assert_eq!((&seen[0].payload, seen[0].expiry_ms), (&"v".into(), 0));
    assert!(matches!(world.replies[&expiring], Reply::Fault(_)));
}

#[test]
fn nodes_that_are_out_of_memory_change_expiries_and_delete() {
    for (mut world, asked) in worlds() {
        let key = Key::plain("k");
        world.call(asked, put(&key, "v", WriteContext::Known));
        settle(&mut world);
        for node in 0..world.nodes.len() {
            world.table(node, &key).out_of_memory = true;
        }
        let refused = world.call(asked, put(&key, "w", WriteContext::Known));
        assert_eq!(refused, Reply::Fault(Fault::OutOfMemory));
        changed(
            world.call(asked, Request { level: Consistency::All, ..expire(&key, HOUR, ALWAYS) }),
        );
        assert_ne!(siblings(world.call(asked, get(&key)))[0].expiry_ms, 0);
        assert!(changed(world.call(asked, delete(&key))).existed);
        assert!(siblings(world.call(asked, get(&key))).is_empty());
    }
}

#[test]
fn full_nodes_delete_one_sibling_and_keep_the_other() {
    for (mut world, asked) in worlds() {
        let key = Key::plain("k");
        let blind = |value| put(&key, value, WriteContext::Token(Bytes::new()));
        let first = changed(world.call(asked, blind("first"))).context;
        world.call(asked, blind("second"));
        settle(&mut world);
        for node in 0..world.nodes.len() {
            world.table(node, &key).full = true;
        }
        assert_eq!(world.call(asked, blind("third")), Reply::Fault(Fault::DiskFull));
        let op = Op::Delete { key: key.clone(), context: WriteContext::Token(first) };
        changed(world.call(asked, Request { op, ..delete(&key) }));
        let left = siblings(world.call(asked, get(&key)));
        assert_eq!(left.iter().map(|entry| &entry.payload[..]).collect::<Vec<_>>(), [b"second"]);
    }
}
