//! The level `available` on the small side of a split: writes that no replica can take, and changes
//! of expiry that meet a delete. Nodes 0 to 2 are the replicas.

use bytes::Bytes;

use super::harness::world::{Faults, World, delete, expire, get, put};
use crate::api::{Consistency, Expiry, Fault, OnlyIf, Op, Reply, Request, WriteContext};
use crate::hash::Key;

const FAULTS: Faults = Faults { lost: 0, doubled: 0, delay_us: 300, sync_us: 300, cold: 0 };
const OUTSIDER: usize = 4;

fn key() -> Key {
    Key::plain("k")
}

/// A world in which the key has the value `old`, and one node is then cut off.
fn split(alone: usize, expiry: Expiry) -> World {
    let mut world = World::new(7, 5, 1, 3, 1, FAULTS);
    assert!(world.call(0, expiring(put(&key(), "old", WriteContext::Known), expiry)).has_written());
    world.run_until(world.now.mono.plus_ms(100));
    let others = (0..5).filter(|&node| node != alone);
    world.cut.extend(others.map(|node| (node.min(alone), node.max(alone))));
    world.publish();
    world
}

fn expiring(mut request: Request, new: Expiry) -> Request {
    if let Op::Put { expiry, .. } = &mut request.op {
        *expiry = new;
    }
    request
}

fn ask(world: &mut World, node: usize, request: Request) -> Reply {
    world.call(node, Request { level: Consistency::Available, ..request }).unmarked().clone()
}

/// Returns the context of the write.
fn set(world: &mut World, node: usize, value: &'static str, seen: Option<&Bytes>) -> Bytes {
    let context = seen.cloned().map_or(WriteContext::Known, WriteContext::Token);
    let reply = ask(world, node, put(&key(), value, context));
    reply.written().unwrap_or_else(|| panic!("{reply:?}")).context.clone()
}

/// The siblings, the winner first, and their context.
fn read(world: &mut World, node: usize) -> (Vec<Bytes>, Bytes) {
    let reply = ask(world, node, get(&key()));
    let read = reply.read().unwrap_or_else(|| panic!("{reply:?}"));
    (read.siblings.iter().map(|entry| entry.payload.clone()).collect(), read.context.clone())
}

/// What a majority holds some time after the split has ended.
fn healed(world: &mut World) -> Vec<Bytes> {
    world.cut.clear();
    world.publish();
    world.run_until(world.now.mono.plus_ms(5_000));
    let held = world.nodes.iter().flat_map(|node| node.units[0].shard.hints());
    assert_eq!(held.map(|(_, held)| held.hints).sum::<u64>(), 0);
    read(world, 0).0
}

#[test]
fn a_write_without_a_replica_is_served_outlasts_a_crash_and_becomes_a_sibling() {
    let mut world = split(OUTSIDER, Expiry::Never);
    let unknown = ask(&mut world, OUTSIDER, get(&key()));
    assert!(matches!(&unknown, Reply::Fault(Fault::Unavailable { detail, .. })
        if detail.contains("n1")));
    set(&mut world, OUTSIDER, "first", None);
    set(&mut world, OUTSIDER, "second", None);
    world.crash(OUTSIDER);
    world.restart(OUTSIDER);
    assert_eq!(read(&mut world, OUTSIDER).0, ["second"]);
    assert_eq!(healed(&mut world), ["second", "old"]);
}

#[test]
fn a_deferred_write_keeps_its_time_and_loses_to_a_later_one() {
    let mut world = split(OUTSIDER, Expiry::Never);
    set(&mut world, OUTSIDER, "earlier", None);
    world.run_until(world.now.mono.plus_ms(1_000));
    set(&mut world, 0, "later", None);
    assert_eq!(healed(&mut world), ["later", "earlier"]);
}

#[test]
fn deferred_writes_replace_what_their_contexts_have_seen_and_nothing_else() {
    let mut world = split(OUTSIDER, Expiry::Never);
    let (_, old) = read(&mut world, 0);
    let first = set(&mut world, OUTSIDER, "a1", Some(&old));
    set(&mut world, OUTSIDER, "b", Some(&Bytes::new()));
    set(&mut world, OUTSIDER, "a2", Some(&first));
    assert_eq!(read(&mut world, OUTSIDER).0, ["a2", "b"]);
    assert_eq!(healed(&mut world), ["a2", "b"]);
}

#[test]
fn a_context_from_deferred_writes_replaces_them_before_and_after_their_handover() {
    for is_before in [true, false] {
        let mut world = split(OUTSIDER, Expiry::Never);
        let (_, old) = read(&mut world, 0);
        set(&mut world, OUTSIDER, "a", Some(&old));
        set(&mut world, OUTSIDER, "b", Some(&Bytes::new()));
        let (_, both) = read(&mut world, OUTSIDER);
        if !is_before {
            assert_eq!(healed(&mut world), ["b", "a"]);
        }
        set(&mut world, 1, "merged", Some(&both));
        assert_eq!(healed(&mut world), ["merged"], "{is_before}");
    }
}

#[test]
fn a_deferred_write_expires_at_the_time_that_it_was_given_and_takes_the_old_value_along() {
    for (is_handed_over_first, is_blind) in
        [(true, true), (true, false), (false, true), (false, false)]
    {
        let mut world = split(OUTSIDER, Expiry::Never);
        let token = WriteContext::Token(read(&mut world, 0).1);
        let write = put(&key(), "brief", if is_blind { WriteContext::Known } else { token });
        assert!(ask(&mut world, OUTSIDER, expiring(write, Expiry::After(12_000))).has_written());
        world.oracle.forget_acknowledged();
        world.run_until(world.now.mono.plus_ms(5_000));
        if is_handed_over_first {
            assert_eq!(healed(&mut world)[0], "brief");
        } else {
            world.run_until(world.now.mono.plus_ms(8_000));
            assert!(matches!(ask(&mut world, OUTSIDER, get(&key())), Reply::Fault(_)));
        }
        assert_eq!(healed(&mut world), [""; 0]);
    }
}

#[test]
fn what_depends_on_the_old_value_is_not_deferred() {
    let mut world = split(OUTSIDER, Expiry::Never);
    let write = || put(&key(), "new", WriteContext::Known);
    for request in [
        delete(&key()),
        expire(&key(), Expiry::After(9), OnlyIf::default()),
        expiring(write(), Expiry::Kept),
        expiring(write(), Expiry::At(1)),
        Request { previous: true, ..write() },
    ] {
        let reply = ask(&mut world, OUTSIDER, request);
        assert!(matches!(reply, Reply::Fault(Fault::Unavailable { .. })), "{reply:?}");
    }
    assert_eq!(healed(&mut world), ["old"]);
}

#[test]
fn an_extension_on_either_side_gives_way_to_a_delete_and_to_nothing_else() {
    for (renewer, deleter) in [(0, Some(1)), (1, Some(0)), (0, None), (1, None)] {
        let mut world = split(0, Expiry::After(20_000));
        let extend = expire(&key(), Expiry::After(10_000_000), OnlyIf::default());
        assert!(ask(&mut world, renewer, extend).has_written());
        if let Some(node) = deleter {
            assert!(ask(&mut world, node, delete(&key())).has_written());
        }
        // The lone replica must not purge the old value, which the majority has renewed.
        if renewer == 1 {
            world.run_until(world.now.mono.plus_ms(200_000));
        }
        healed(&mut world);
        world.run_until(world.now.mono.plus_ms(200_000));
        assert_eq!(read(&mut world, 0).0.len(), usize::from(deleter.is_none()), "{renewer}");
    }
}
