//! EXEC returns null only if a watched key has changed.

use std::collections::BTreeMap;

use super::harness::world::{World, put};
use super::redis::{block, cluster, pass, request, run_of, say, value};
use crate::api::transaction::watched_versions;
use crate::api::{
    Attempt, Command, Consistency, Expiry, Op, Reply, Request, RequestId, WriteContext,
};
use crate::causality::Dot;
use crate::hash::Key;
use crate::limits::EXPIRED_KEPT_MS;
use crate::redis::{Value, watch_forgotten};

/// A transaction in the partition of the watched key, and one across partitions.
const BLOCKS: [&str; 2] = ["INCR {k}n", "INCR a | INCR b"];

fn watch(world: &mut World, node: usize, name: &str) -> BTreeMap<Key, Vec<Dot>> {
    let key = Key::plain(name.to_owned());
    let get = Request::new(Op::Conditional(Box::new(Command::Get { key: key.clone() })));
    let reply = world.call(node, Request { previous: true, ..get });
    let Reply::Read(read) = reply else { panic!("{reply:?}") };
    [(key, watched_versions(&read))].into()
}

#[test]
fn many_other_watches_and_deletes_neither_fail_a_watch_nor_hide_a_change() {
    let mut world = cluster(1, 1, 1_024);
    let (kept, changed) = (watch(&mut world, 0, "k"), watch(&mut world, 0, "{k}changed"));
    say(&mut world, 0, "INCR {k}changed | DEL {k}other");
    say(&mut world, 0, "DEL {k}changed");
    for number in 0..200 {
        watch(&mut world, 0, &format!("{{k}}{number}"));
        say(&mut world, 0, "INCR {k}other");
        say(&mut world, 0, "DEL {k}other");
    }
    for lines in BLOCKS {
        let [kept, changed] =
            [&kept, &changed].map(|it| value(&world.call(0, request(block(it.clone(), lines)))));
        assert!(matches!(kept, Value::Array(_)), "{kept:?}");
        assert_eq!(changed, Value::NullArray);
    }
}

#[test]
fn a_new_leader_that_cannot_tell_returns_an_error_and_applies_nothing() {
    let mut world = cluster(3, 1, 16);
    let leader = world.place(&Key::plain("k")).1[0];
    let watched = watch(&mut world, leader, "k");
    say(&mut world, leader, "INCR {k}other");
    world.crash(leader);
    world.publish();
    pass(&mut world, 2_000);
    let node = (leader + 1) % 3;
    for lines in BLOCKS {
        let reply = world.call(node, request(block(watched.clone(), lines)));
        assert_eq!(reply, Reply::Fault(watch_forgotten()), "{lines}");
    }
    assert_eq!(say(&mut world, node, "EXISTS {k}n a b"), Value::Integer(0));
}

#[test]
fn a_key_that_comes_and_goes_within_one_transaction_has_changed() {
    let world = &mut cluster(3, 1, 16);
    for (lines, is_change) in [
        ("SET k 1 | DEL k", true),
        ("SET k 1 | DEL k | INCR a", true),
        ("INCR a | RPUSH k 1 | LPOP k", true),
        ("DEL k | INCR a", false),
    ] {
        let watched = watch(world, 0, "k");
        world.call(1, request(block(BTreeMap::new(), lines)));
        for own in BLOCKS {
            let result = value(&world.call(0, request(block(watched.clone(), own))));
            assert_eq!(result == Value::NullArray, is_change, "{lines}; {own}");
        }
    }
}

#[test]
fn a_key_that_expires_has_changed_whichever_request_deletes_it() {
    for nodes in [1, 3] {
        let world = &mut cluster(nodes, 1, 16);
        for finder in ["SET k v XX", "GET k | INCR {k}n", "GET k | INCR a"] {
            let watched = watch(world, 0, "k");
            say(world, 0, "SET k v NX PX 10");
            pass(world, 20);
            world.call(0, request(block(BTreeMap::new(), finder)));
            for own in BLOCKS {
                let result = value(&world.call(0, request(block(watched.clone(), own))));
                assert_eq!(result, Value::NullArray, "{finder}; {own}");
            }
        }
    }
}

#[test]
fn a_watch_that_outlasts_a_purge_holds_only_if_no_value_can_have_expired() {
    let (key, value) = (Key::plain("k"), "v".into());
    let plain = Op::Put { key, value, context: WriteContext::Known, expiry: Expiry::After(10) };
    for (write, holds) in [
        (Request::new(plain), false),
        (request(run_of("SET k v NX PX 10")), false),
        (request(run_of("INCR {k}other")), true),
    ] {
        let world = &mut cluster(3, 1, 16);
        let watched = watch(world, 0, "k");
        assert!(world.call(1, write).has_written());
        pass(world, 2 * EXPIRED_KEPT_MS);
        for own in BLOCKS {
            let reply = world.call(0, request(block(watched.clone(), own)));
            assert_eq!(reply.has_written(), holds, "{own}: {reply:?}");
        }
    }
}

/// Node 2 keeps a write to itself until the key is watched. It outranks the watched value if the
/// clock of that node is ahead.
#[test]
fn a_late_sibling_is_a_change_only_if_it_wins_with_another_request() {
    let set = |text: &'static str, id| Request {
        request_id: Some(RequestId(id)),
        ..put(&Key::plain("k"), text, WriteContext::Known)
    };
    for (late, skew_ms, is_change) in [
        (set("loser", 8), 0, false),
        (set("watched", 7), 1_000, false),
        (set("winner", 8), 1_000, true),
    ] {
        let world = &mut cluster(3, 1, 16);
        world.nodes[2].skew_ms = skew_ms;
        world.cut.extend([(0, 2), (1, 2)]);
        world.publish();
        assert!(world.call(2, Request { level: Consistency::One, ..late }).has_written());
        pass(world, 10);
        let retry =
            Request { level: Consistency::Quorum, attempt: Attempt::Again, ..set("watched", 7) };
        assert!(world.call(0, retry).has_written());
        let watched = watch(world, 0, "k");
        world.cut.clear();
        world.publish();
        pass(world, 5_000);
        for own in BLOCKS {
            let result = value(&world.call(0, request(block(watched.clone(), own))));
            assert_eq!(result == Value::NullArray, is_change, "{skew_ms} ms ahead; {own}");
        }
    }
}
