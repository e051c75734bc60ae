//! Nodes that are only busy are sent nothing twice, and those that stop are still replaced in time.

use super::harness::world::{Faults, World, get, node_id, put};
use crate::api::{Command, Consistency, Fault, Op, Reply, Request, RequestId, Scan, WriteContext};
use crate::causality::PartitionClock;
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::shard::protocol::{Input, Message};

const FAULTS: Faults = Faults { lost: 0, doubled: 0, delay_us: 200, sync_us: 200, cold: 0 };
const KEYS: usize = 200;

fn key(number: usize) -> Key {
    Key::plain(format!("k{number}"))
}

fn increment(number: usize) -> Request {
    Request::new(Op::Conditional(Box::new(Command::Increment { key: key(number), by: 1 })))
}

fn set(number: usize) -> Request {
    put(&key(number), format!("v{number}"), WriteContext::Known)
}

fn pass(world: &mut World, ms: u64) {
    world.run_until(world.now.mono.plus_ms(ms));
}

/// A cluster that has finished starting, whose nodes need `cost_us` for each message.
fn busy_world(nodes: usize, cost_us: u64) -> World {
    let mut world = World::new(1, nodes, 1, 3, 256, FAULTS);
    world.run();
    world.sent.clear();
    world.nodes.iter_mut().for_each(|node| node.message_cost_us = cost_us);
    world
}

/// Sends a burst of requests through node 0, all of which must succeed.
fn burst(world: &mut World, request: impl Fn(usize) -> Request) {
    let tickets: Vec<_> = (0..KEYS).map(|number| world.ask(0, 0, request(number))).collect();
    while !world.open.is_empty() {
        pass(world, 10);
    }
    for reply in tickets.iter().map(|ticket| &world.replies[ticket]) {
        assert!(!matches!(reply, Reply::Fault(_)), "{reply:?}");
    }
}

fn sent(world: &World, kind: &str) -> u64 {
    world.sent.iter().filter(|(name, _)| name.starts_with(kind)).map(|(_, count)| count).sum()
}

/// Compares the messages of one kind that a burst takes on idle nodes, and on nodes that need
/// `cost_us` for each message.
fn assert_no_storm(nodes: usize, cost_us: u64, kind: &str, request: impl Fn(usize) -> Request) {
    let [idle, busy] = [0, cost_us].map(|cost_us| {
        let mut world = busy_world(nodes, cost_us);
        burst(&mut world, &request);
        pass(&mut world, 1_000);
        sent(&world, kind)
    });
    assert!(10 * busy <= 12 * idle, "{busy} messages when busy, and {idle} when idle");
}

#[test]
fn busy_logs_repeat_neither_requests_nor_ballots_nor_entries() {
    assert_no_storm(3, 400, "log ", increment);
}

#[test]
fn a_write_is_forwarded_once_to_a_busy_replica() {
    assert_no_storm(5, 500, "forward", set);
}

#[test]
fn a_shard_with_late_timers_lets_few_writes_fail_over_at_once() {
    let mut world = busy_world(5, 0);
    let due = world.now.mono;
    pass(&mut world, 15);
    world.nodes[0].units[0].shard.time_tick(due, world.now.mono);
    world.cut.extend((1..5).map(|other| (0, other)));
    for number in 0..KEYS {
        world.ask(0, 0, set(number));
    }
    let [first, soon, late] = [10, 400, 800].map(|ms| {
        pass(&mut world, ms);
        sent(&world, "forward")
    });
    assert!(first < soon && 2 * soon < 3 * first && late >= 2 * first, "{first} {soon} {late}");
}

#[test]
fn reads_do_not_fail_over_from_one_busy_replica_to_another() {
    assert_no_storm(5, 1_000, "other", |number| get(&key(number)));
}

#[test]
fn scans_and_counts_do_not_fail_over_from_one_busy_replica_to_another() {
    let (bucket, prefix, pattern) = (BucketId::default(), "".into(), "".into());
    let scan = Scan { bucket, cursor: Token(0), limit: 10, prefix, pattern, values: false };
    for op in [Op::Scan(scan), Op::Count { bucket }] {
        let [idle, busy] = [0, 2_000].map(|cost_us| {
            let mut world = World::new(1, 3, 1, 3, 1, FAULTS);
            world.run();
            world.sent.clear();
            world.nodes[1..].iter_mut().for_each(|node| node.message_cost_us = cost_us);
            burst(&mut world, |_| Request {
                level: Consistency::Quorum,
                ..Request::new(op.clone())
            });
            sent(&world, "other")
        });
        assert!(idle > 0 && 10 * busy <= 11 * idle, "{busy} when busy, and {idle} when idle");
    }
}

#[test]
fn a_starting_node_asks_a_busy_one_only_once_how_far_its_logs_are() {
    let [idle, busy] = [0, 1_000].map(|cost_us| {
        let mut world = busy_world(3, cost_us);
        world.crash(0);
        world.restart(0);
        pass(&mut world, 1_000);
        sent(&world, "other")
    });
    assert!(idle > 0 && busy == idle, "{busy} questions when busy, and {idle} when idle");
}

#[test]
fn no_hint_is_written_for_a_busy_replica() {
    assert_no_storm(5, 1_400, "hint", |it| Request { level: Consistency::Sloppy, ..set(it) });
}

#[test]
fn anti_entropy_does_not_push_what_a_slow_replica_is_still_receiving() {
    let mut world = World::new(1, 3, 1, 3, 1, FAULTS);
    world.nodes[2].message_cost_us = 40_000;
    for number in 0..600 {
        world.ask(0, 0, set(number));
        pass(&mut world, 20);
    }
    world.run();
    let [writer, third] = [0, 1].map(|node| world.nodes[node].units[0].shard.counters().synced);
    // The third replica notices the backlog only when it has asked for a clock.
    assert!(writer == 0 && third < 200, "they pushed {writer} and {third} keys");
    assert_eq!(world.table(2, &key(599)).holds(&key(599)).entries.len(), 1);
}

#[test]
fn anti_entropy_repeats_a_lost_question_although_the_peer_keeps_asking() {
    let mut world = World::new(1, 2, 1, 2, 1, FAULTS);
    world.run();
    world.cut.extend([(0, 1)]);
    assert!(world.call(0, Request { level: Consistency::One, ..set(0) }).has_written());
    pass(&mut world, 5_000);
    world.sent.clear();
    // The peer is ahead, because a replica asks nothing while it pushes.
    let dot = world.table(0, &key(0)).holds(&key(0)).entries[0].dot;
    let mut ahead = PartitionClock::new();
    ahead.add_run(dot.actor, 1..=dot.seq + 1);
    for _ in 0..15 {
        let (partition, clock) = (PartitionId(0), Some(ahead.clone()));
        let message = Message::ClockSummary { partition, clock, wants_answer: true };
        world.step(0, 0, Input::Peer { from: node_id(1), message });
        pass(&mut world, 1_000);
    }
    assert!(sent(&world, "clock") > 15, "it has only answered: {:?}", world.sent);
}

#[test]
fn silent_replicas_are_probed_by_a_few_logs_and_all_go_on_when_they_answer() {
    let mut world = World::new(1, 3, 1, 3, 1_024, FAULTS);
    let own = (0..).filter(|&number| world.place(&key(number)).1[0] == 0);
    let own: Vec<usize> = own.take(KEYS).collect();
    burst(&mut world, |index| increment(own[index]));
    world.cut.extend([(0, 1), (0, 2)]);
    let tickets: Vec<_> = own.iter().map(|&number| world.ask(0, 0, increment(number))).collect();
    pass(&mut world, 10);
    world.sent.clear();
    pass(&mut world, 200);
    assert!((1..KEYS as u64).contains(&sent(&world, "log ")), "{:?}", world.sent);
    world.cut.clear();
    pass(&mut world, 200);
    assert!(tickets.iter().all(|ticket| world.replies[ticket].has_written()));
}

#[test]
fn a_busy_leader_that_freezes_is_replaced_within_the_timeout() {
    let mut world = busy_world(3, 500);
    burst(&mut world, increment);
    pass(&mut world, 200);
    world.cut.extend([(0, 1), (1, 2)]);
    let number = (0..KEYS).find(|&number| world.place(&key(number)).1[0] == 1).unwrap();
    let request_id = Some(RequestId::of_time(world.now.unix_ms, 7));
    let reply = world.call(0, Request { request_id, ..increment(number) });
    assert!(reply.has_written(), "{reply:?}");
}

#[test]
fn a_timeout_names_the_disk_of_the_leader_only_if_that_is_the_cause() {
    for (is_disk, cause) in [(true, "for its own disk"), (false, "did not hear from a majority")] {
        let mut world = World::new(1, 3, 1, 3, 1, FAULTS);
        world.call(0, increment(0));
        pass(&mut world, 4_000);
        if is_disk {
            world.faults.sync_us = 1 << 40;
            world.ask(0, 0, set(1));
            world.faults = FAULTS;
        } else {
            world.cut.extend([(0, 1), (0, 2)]);
        }
        let read = Request::new(Op::Conditional(Box::new(Command::Get { key: key(0) })));
        let reply = world.call(0, Request { left_ms: 240, ..read });
        let Reply::Fault(Fault::Unavailable { detail, .. }) = reply else { panic!("{reply:?}") };
        assert!(detail.contains(cause), "{detail}");
    }
}
