//! Directed tests of the log in states that random runs rarely reach.

mod deadlines;
mod exhaustive;
mod intents;
mod isolation;
mod leaders;
mod locked_reads;
mod one_order;
mod one_round;
mod only_changes;
mod repeated_commits;

use super::leader::POLL_MS;
use crate::api::{
    Command, Consistency, Expiry, OnlyIf, Op, Reply, Request, RequestId, WriteContext,
};
use crate::hash::{Key, PartitionId};
use crate::shard::protocol::consensus::{Ballot, Body, Envelope};
use crate::shard::protocol::{Input, Message};
use crate::shard::tests::harness::world::{Faults, World, expire, get, node_id, put};

/// Three nodes with one partition.
fn world(sync_us: u64) -> World {
    let faults = Faults { delay_us: 200, sync_us, ..Faults::default() };
    World::new(1, 3, 1, 3, 1, faults)
}

/// The same with a counter of 1 whose log node 0 leads.
fn settled_world(seed: u64) -> World {
    settled_world_of(seed, 1)
}

fn settled_world_of(seed: u64, partitions: u16) -> World {
    let faults = Faults { delay_us: 200, sync_us: 200, ..Faults::default() };
    let mut world = World::new(seed, 3, 1, 3, partitions, faults);
    assert_eq!(count(&world.call(0, increment())), 1);
    pass(&mut world, 4_000);
    assert_eq!(leaders(&world), [0]);
    world
}

fn pass(world: &mut World, ms: u64) {
    world.run_until(world.now.mono.plus_ms(ms));
}

/// The nodes that take themselves for the leader.
fn leaders(world: &World) -> Vec<usize> {
    let logs = |node: usize| world.nodes[node].units[0].shard.features.consensus.logs.values();
    (0..3).filter(|&node| logs(node).any(|log| log.has_leader())).collect()
}

/// The result of an increment.
fn count(reply: &Reply) -> u64 {
    let Reply::Written(written) = reply else { panic!("{reply:?}") };
    str::from_utf8(written.previous.as_ref().unwrap()).unwrap().parse().unwrap()
}

fn counter() -> Key {
    Key::plain("counter")
}

/// The value of the counter on a node. The harness judges reads without knowing the log's writes.
fn value(world: &mut World, node: usize) -> Option<String> {
    let object = world.table(node, &counter()).holds(&counter());
    let live = object.live_winner(world.now.unix_ms);
    live.map(|entry| String::from_utf8(entry.payload.to_vec()).unwrap())
}

fn increment() -> Request {
    let command = Command::Increment { key: counter(), by: 1 };
    Request::new(Op::Conditional(Box::new(command)))
}

/// Each candidate crashed before its own promise was durable, so only another replica remembers its
/// ballot. Requests used to be referred from one to the next until they timed out.
#[test]
fn replicas_that_each_take_another_for_the_leader_elect_one() {
    let mut world = world(200);
    for node in 0..3 {
        let from = node_id((node + 1) % 3);
        let ballot = Ballot { epoch: 0, round: node as u64 + 1, node: from, incarnation: 0 };
        let envelope = Envelope { partition: PartitionId(0), body: Body::Prepare { ballot } };
        world.step(node, 0, Input::Peer { from, message: Message::Consensus(Box::new(envelope)) });
    }
    world.run_until(world.now.mono.plus_ms(10_000));
    let reply = world.call(0, increment());
    assert!(matches!(reply, Reply::Written(_)), "{reply:?}");
}

#[test]
fn a_leader_stops_polling_once_every_replica_has_applied_its_entry() {
    let mut world = settled_world(1);
    assert_eq!(count(&world.call(0, increment())), 2);
    pass(&mut world, 10);
    let wake = world.nodes[0].units[0].shard.features.consensus.deadline();
    assert!(wake.is_none_or(|at| at > world.now.mono.plus_ms(POLL_MS)), "{wake:?}");
}

#[test]
fn a_read_asks_a_bare_majority_and_the_others_when_one_of_them_is_silent() {
    let read = || Request::new(Op::Conditional(Box::new(Command::Get { key: counter() })));
    for silent in [1, 2] {
        let mut world = settled_world(1);
        let before = world.sent["log append"];
        assert!(matches!(world.call(0, read()), Reply::Read(_)));
        pass(&mut world, 4 * POLL_MS);
        assert_eq!(world.sent["log append"] - before, 1);

        world.cut.insert((0, silent));
        let ticket = world.ask(0, 0, increment());
        pass(&mut world, 2 * POLL_MS);
        assert_eq!(count(&world.replies[&ticket]), 2, "node {silent} is silent");
    }
}

/// A campaign outlasts the patience of coordinators, which then ask other replicas to lead.
#[test]
fn leaders_on_slow_disks_do_not_outbid_each_other_for_ever() {
    let mut world = world(300_000);
    let mut tickets = Vec::new();
    for turn in 0..100_u8 {
        // Only a request with an id is sent to another replica.
        let request_id = Some(RequestId(u128::from(turn + 1) << 64));
        tickets.push(world.ask(usize::from(turn % 3), 0, Request { request_id, ..increment() }));
        world.run_until(world.now.mono.plus_ms(100));
    }
    world.run_until(world.now.mono.plus_ms(10_000));
    for ticket in &tickets {
        assert!(matches!(world.replies[ticket], Reply::Written(_)), "{:?}", world.replies[ticket]);
    }
}

/// An earlier attempt may have gone through the log, and was then acknowledged before the SET.
#[test]
fn a_stalled_expire_leaves_a_later_value_alone() {
    let (mut world, key) = (world(200), Key::plain("counter"));
    assert!(matches!(world.call(0, increment()), Reply::Written(_)));
    let request_id = Some(RequestId::of_node(world.now.unix_ms, 7));
    world.run_until(world.now.mono.plus_ms(1_000));
    world.call(0, put(&key, "later", WriteContext::Known));
    world.run_until(world.now.mono.plus_ms(2_000));
    let stalled = expire(&key, Expiry::After(60_000), OnlyIf { ends: None, later: None });
    // At a majority, EXPIRE goes straight to the log.
    let reply = world.call(1, Request { request_id, level: Consistency::One, ..stalled });
    assert!(matches!(reply, Reply::Fault(_)), "{reply:?}");
    let Reply::Read(read) = world.call(2, get(&key)) else { panic!("the key is readable") };
    assert_eq!((&*read.siblings[0].payload, read.siblings[0].expiry_ms), (&b"later"[..], 0));
}
