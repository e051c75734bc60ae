//! Plain writes beside an entry that a cut has left undecided.

use std::sync::Arc;

use crate::api::{
    Command, Consistency, Expiry, Item, OnlyIf, Op, Outcome, Reply, Request, WriteContext,
};
use crate::cluster::{Layout, qualified_zone};
use crate::hash::{Key, PartitionId};
use crate::limits::EXPIRED_KEPT_MS;
use crate::shard::protocol::{CallId, Input, Message, Output, ReadAnswer};
use crate::shard::tests::harness::world::{
    Faults, World, delete, expire, get, node_id, plain_batch, put,
};

/// Sites of three nodes, with a counter of 1.
fn world(sites: usize, seed: u64) -> World {
    let faults = Faults { delay_us: 300, sync_us: 100, ..Faults::default() };
    let mut world = World::new(seed, 3 * sites, 1, 3, 1, faults);
    if sites > 1 {
        let mut roles = world.layout.roles.clone();
        for (index, role) in roles.values_mut().enumerate() {
            role.zone = qualified_zone(&format!("s{}", index / 3), "z");
        }
        world.layout = Arc::new(Layout::bootstrap(world.layout.cluster, 1, 3, roles));
        (0..3 * sites).for_each(|node| world.crash(node));
    }
    world.heal();
    assert!(world.call(0, increment()).has_written());
    pass(&mut world, 4_000);
    world
}

fn counter() -> Key {
    Key::plain("counter")
}

fn increment() -> Request {
    Request::new(Op::Conditional(Box::new(Command::Increment { key: counter(), by: 1 })))
}

fn pass(world: &mut World, ms: u64) {
    world.run_until(world.now.mono.plus_ms(ms));
}

fn value(world: &mut World, node: usize) -> Option<String> {
    let object = world.table(node, &counter()).holds(&counter());
    object.live_winner(world.now.unix_ms).map(|it| it.payload.escape_ascii().to_string())
}

fn at(level: Consistency, mut request: Request) -> Request {
    request.set_consistency(level);
    request
}

fn cut(world: &mut World, side: impl Fn(usize) -> usize) {
    for high in 0..world.nodes.len() {
        world.cut.extend((0..high).filter(|&low| side(low) != side(high)).map(|low| (low, high)));
    }
}

fn has_vote(world: &World, node: usize) -> bool {
    world.nodes[node].units[0].shard.is_in_doubt(PartitionId(0), counter().token)
}

/// Each plain write, with the value that it leaves.
fn writes() -> [(Request, Option<&'static str>); 5] {
    let (context, expiry) = (WriteContext::Known, Expiry::After(1_000));
    let batch = |expiry| {
        let items = vec![Item { expiry, ..Item::new(counter(), "7") }];
        plain_batch(items)
    };
    [
        (delete(&counter()), None),
        (put(&counter(), "7", WriteContext::Known), Some("7")),
        (Request::new(Op::Put { key: counter(), value: "7".into(), context, expiry }), None),
        (batch(Expiry::Never), Some("7")),
        (batch(expiry), None),
    ]
}

/// Heals the cut once expired values are due for their purge. No marker may be left in the end.
#[track_caller]
fn check_after_cut(world: &mut World, expected: Option<&str>, case: &str) {
    let has_expiry = (0..world.nodes.len())
        .any(|node| world.table(node, &counter()).holds(&counter()).has_expiry());
    pass(world, if has_expiry { EXPIRED_KEPT_MS + 10_000 } else { 3_000 });
    world.heal();
    for node in 0..world.nodes.len() {
        assert_eq!(value(world, node).as_deref(), expected, "node {node}, {case}");
        let held = world.table(node, &counter()).holds(&counter());
        assert!(!held.ctx.has_retry_markers(), "node {node}, {case}: {held:?}");
    }
}

/// Three nodes that are cut off from each other, after node 1 has voted for an offer of node 0.
fn with_open_offer(request: Request) -> World {
    let mut world = world(1, 1);
    world.cut.insert((0, 2));
    world.ask(0, 0, request);
    while !has_vote(&world, 1) {
        assert!(world.step_once());
    }
    cut(&mut world, |node| node);
    pass(&mut world, 10_000);
    world.publish();
    world
}

#[test]
fn a_write_at_one_outlasts_an_offer_at_its_voter_and_at_its_leader() {
    let renewal = expire(&counter(), Expiry::After(1 << 30), OnlyIf { ends: None, later: None });
    for (via, restarts) in [(0, false), (1, false), (1, true)] {
        for (write, expected) in writes() {
            let (case, mut world) = (format!("{via} {write:?}"), with_open_offer(increment()));
            if restarts {
                world.crash(via);
                world.restart(via);
                pass(&mut world, 100);
            }
            assert!(world.call(via, at(Consistency::One, write)).has_written());
            check_after_cut(&mut world, expected, &case);
        }
        let mut world = with_open_offer(renewal.clone());
        assert!(world.call(via, at(Consistency::One, delete(&counter()))).has_written());
        world.cut.clear();
        world.publish();
        pass(&mut world, 10_000);
        assert!((0..3).all(|node| value(&mut world, node).is_none()), "a renewal, {via}");
    }
}

/// At `all`, the leader reads before it proposes. The answers leave before the write is durable.
#[test]
fn a_write_at_one_outlasts_a_round_whose_leader_is_still_reading() {
    for (write, expected) in writes().into_iter().take(2) {
        let (case, mut world) = (format!("{write:?}"), world(1, 1));
        (world.faults.delay_us, world.faults.sync_us) = (1, 50_000);
        let before = world.sent["log append"];
        let ticket = world.ask(0, 0, at(Consistency::All, increment()));
        while world.sent["log append"] == before {
            assert!(world.step_once());
        }
        assert!(!has_vote(&world, 0));
        assert!(world.call(0, at(Consistency::One, write)).has_written());
        check_after_cut(&mut world, expected, &case);
        assert!(world.replies[&ticket].has_written());
    }
}

#[test]
fn a_write_to_a_majority_outlasts_the_vote_of_the_third_replica() {
    for level in [Consistency::Sloppy, Consistency::Quorum] {
        for (write, expected) in writes() {
            let (case, mut world) = (format!("{level:?} {write:?}"), with_open_offer(increment()));
            world.cut.remove(&(0, 2));
            world.publish();
            assert!(world.call(2, at(level, write)).has_written());
            check_after_cut(&mut world, expected, &case);
        }
    }
}

/// Node 0 leads the log, and node 5 hears nothing from it.
#[test]
fn a_write_at_local_outlasts_a_vote_in_either_site() {
    let mut sides = std::collections::BTreeSet::new();
    for events in 0..40 {
        for (index, (write, expected)) in writes().into_iter().enumerate() {
            let (case, mut world) = (format!("{events} {write:?}"), world(2, 1));
            world.cut.insert((0, 5));
            world.ask(3, 0, at(Consistency::Local, increment()));
            (0..events).for_each(|_| _ = world.step_once());
            cut(&mut world, |node| node / 3);
            pass(&mut world, 10);
            let votes = (has_vote(&world, 1), has_vote(&world, 4));
            if votes == (false, false) || !sides.insert((votes, index)) {
                break;
            }
            world.publish();
            pass(&mut world, 10_000);
            assert!(world.call(5, at(Consistency::Local, write)).has_written());
            check_after_cut(&mut world, expected, &case);
        }
    }
    assert!(sides.contains(&((true, false), 0)) && sides.contains(&((true, true), 0)), "{sides:?}");
}

/// The later increment has the same dot and the same value as the vote.
#[test]
fn a_delete_spares_what_a_majority_writes_afterwards() {
    let mut world = with_open_offer(increment());
    assert!(world.call(1, at(Consistency::One, delete(&counter()))).has_written());
    world.cut.remove(&(0, 2));
    world.publish();
    assert!(world.call(0, increment()).has_written());
    check_after_cut(&mut world, Some("2"), "a later increment");
}

/// The voter cannot tell this from an increment that is still undecided.
#[test]
fn a_delete_with_a_context_spares_an_acknowledged_write_that_it_has_not_seen() {
    let mut world = world(1, 1);
    let Reply::Read(read) = world.call(1, get(&counter())) else { panic!("not read") };
    world.cut.insert((0, 2));
    let ticket = world.ask(0, 0, increment());
    while !has_vote(&world, 1) {
        assert!(world.step_once());
    }
    world.cut = [(0, 1), (1, 2)].into();
    world.publish();
    pass(&mut world, 3_000);
    assert!(world.replies[&ticket].has_written() && has_vote(&world, 1));
    let op = Op::Delete { key: counter(), context: WriteContext::Token(read.context) };
    assert!(world.call(1, at(Consistency::One, Request::new(op))).has_written());
    check_after_cut(&mut world, Some("2"), "a delete with a context");
}

#[test]
fn the_answer_to_the_pre_read_of_a_delete_names_the_round_of_its_value() {
    let mut world = world(1, 1);
    let round = world.table(1, &counter()).holds(&counter()).entries[0].round().unwrap();
    let (call, partition, key) = (CallId(1), PartitionId(0), counter());
    let (full_up_to, left_ms, session, write) = (0, 100, None, None);
    let message = Message::Read { call, partition, key, full_up_to, left_ms, session, write };
    let (unit, mut out) = (&mut world.nodes[1].units[0], Output::default());
    let input = Input::Peer { from: node_id(2), message };
    unit.shard.step(world.now, input, &mut unit.table, &mut out);
    let Message::ReadReply { answer: ReadAnswer::Object(object), .. } = &out.messages[0].2 else {
        panic!("{:?}", out.messages);
    };
    assert_eq!((object.entries[0].round(), object.entries[0].payload.len()), (Some(round), 0));
}

#[test]
fn a_write_that_needs_the_vote_of_a_lagging_replica_is_refused_instead_of_left_open() {
    let mut world = world(1, 1);
    let [leader, current, lagging] = world.place(&counter()).1[..] else { unreachable!() };
    cut(&mut world, |node| usize::from(node == lagging));
    for _ in 0..3 {
        assert!(world.call(leader, increment()).has_written());
    }
    world.loses_syncs = true;
    world.cut.clear();
    cut(&mut world, |node| usize::from(node == current));
    world.publish();
    let ticket = world.ask(leader, 0, increment());
    pass(&mut world, 3_000);
    let Reply::Fault(fault) = &world.replies[&ticket] else { panic!("it has no majority") };
    assert_eq!(fault.outcome(), Outcome::Refused);
    world.loses_syncs = false;
    pass(&mut world, 3_000);
    assert!(world.call(leader, increment()).has_written());
}
