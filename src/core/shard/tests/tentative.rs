//! A SET at `strict` wins over every earlier one, whatever the clocks say, and so does a run.

use std::fmt::Display;
use std::sync::Arc;

use super::harness::world::{Faults, World, get, node_id, put};
use super::redis::say;
use crate::api::{
    Attempt, BatchKind, Cause, Expiry, Item, Op, Outcome, Reply, Request, RequestId, WriteContext,
};
use crate::hash::Key;
use crate::redis::Value;
use crate::shard::protocol::{Input, Message, Standing};

const HOUR_MS: u64 = 3_600_000;

fn key() -> Key {
    Key::plain("k")
}

fn set(value: impl Display) -> Request {
    put(&key(), value.to_string(), WriteContext::Known)
}

/// A world in which only a write's own messages spread it.
fn world(seed: u64, nodes: usize, replicas: usize) -> World {
    let faults = Faults { delay_us: 300, sync_us: 300, ..Faults::default() };
    let mut world = World::new(seed, nodes, 1, replicas, 1, faults);
    world.loses_syncs = true;
    world
}

fn pass(world: &mut World, ms: u64) {
    world.run_until(world.now.mono.plus_ms(ms));
}

fn shown(reply: &Reply) -> String {
    let Reply::Read(read) = reply else { panic!("{reply:?}") };
    read.siblings.first().map_or(String::new(), |it| it.payload.escape_ascii().to_string())
}

/// Acknowledges "first" through a node whose clock is an hour ahead, without the replica `late`.
fn set_first_without(world: &mut World, fast: usize, late: usize) {
    world.nodes[fast].skew_ms = HOUR_MS;
    world.cut.insert((fast.min(late), fast.max(late)));
    assert!(world.call(fast, set("first")).has_written());
    pass(world, 5);
    world.cut.clear();
}

/// Delivers the withheld messages for which `passes` holds, until there are none.
fn deliver(world: &mut World, passes: impl Fn(usize, usize, &Message) -> bool) {
    loop {
        pass(world, 1);
        let withheld = world.withheld.as_mut().unwrap();
        let due: Vec<_> = withheld.extract_if(.., |it| passes(it.0, it.1, &it.2)).collect();
        if due.is_empty() {
            return;
        }
        for (from, to, message) in due {
            world.step(to, 0, Input::Peer { from: node_id(from), message });
        }
    }
}

#[test]
fn a_set_wins_over_an_earlier_one_that_its_leader_has_missed() {
    for (nodes, replicas) in [(3, 3), (5, 3), (4, 4), (5, 5)] {
        for (via, has_id) in (0..nodes).flat_map(|via| [(via, false), (via, true)]) {
            let mut world = world(1, nodes, replicas);
            let (_, holders) = world.place(&key());
            let late = if holders[1..].contains(&via) { via } else { holders[1] };
            set_first_without(&mut world, holders[0], late);
            let request_id = has_id.then_some(RequestId(7));
            let reply = world.call(via, Request { request_id, ..set("second") });
            assert!(reply.has_written(), "{reply:?}");
            for reader in 0..nodes {
                let value = shown(&world.call(reader, get(&key())));
                assert_eq!(value, "second", "{nodes} nodes, {replicas} replicas, via {via}");
            }
        }
    }
}

#[test]
fn an_uncontended_set_sends_one_message_to_each_peer_and_reads_nothing() {
    let mut world = world(1, 3, 3);
    world.withheld = Some(Vec::new());
    let ticket = world.ask(0, 0, set("a"));
    pass(&mut world, 1);
    let count = |is: fn(&Message) -> bool| {
        world.withheld.iter().flatten().filter(|it| is(it.2.unfenced().1)).count()
    };
    assert_eq!(
        count(|it| matches!(it, Message::Replicate { standing: Standing::Tentative, .. })),
        2
    );
    assert_eq!(count(|it| matches!(it, Message::Read { .. })), 0);
    deliver(&mut world, |from, to, _| from + to == 1);
    assert!(world.replies[&ticket].has_written());
}

/// A SET with a TTL, which reads a majority first.
fn expiring(value: &'static str) -> Request {
    let (context, expiry) = (WriteContext::Known, Expiry::After(HOUR_MS));
    Request::new(Op::Put { key: key(), value: value.into(), context, expiry })
}

/// Starts a write at node 0, whose disk is very slow. The messages with its values stay withheld.
fn begin_on_slow_disk(world: &mut World, write: Request) {
    let is_write = |message: &Message| {
        matches!(message.unfenced().1, Message::Replicate { .. } | Message::ReplicateBatch { .. })
    };
    pass(world, 5);
    (world.faults.sync_us, world.withheld) = (60_000_000, Some(Vec::new()));
    world.ask(0, 0, write);
    deliver(world, |_, _, message| !is_write(message));
    world.faults.sync_us = 300;
}

#[test]
fn peers_sync_during_the_fsync_of_the_leader_and_the_reply_waits_for_both() {
    for (write, key) in [(set("a"), key()), (expiring("a"), key()), (run("a"), Key::plain("a"))] {
        let world = &mut world(1, 3, 3);
        begin_on_slow_disk(world, write);
        deliver(world, |_, _, _| true);
        let mut is_on_disk = |node| !world.table(node, &key).holds_durably(&key).entries.is_empty();
        assert_eq!([0, 1, 2].map(&mut is_on_disk), [false, true, true]);
        assert!(world.replies.is_empty());
    }
}

#[test]
fn a_peer_refuses_a_lost_write_once_it_knows_a_later_actor_of_its_leader() {
    for write in [set("lost"), expiring("lost")] {
        let world = &mut world(1, 3, 3);
        begin_on_slow_disk(world, write);
        let delayed = world.withheld.take().unwrap();
        assert_eq!(delayed.len(), 2);
        world.crash(0);
        world.restart(0);
        assert!(world.call(0, put(&Key::plain("other"), "v", WriteContext::Known)).has_written());
        pass(world, 5);
        for (from, to, message) in delayed {
            world.step(to, 0, Input::Peer { from: node_id(from), message });
            assert!(world.table(to, &key()).holds(&key()).entries.is_empty());
        }
    }
}

#[test]
fn a_refusal_and_a_silence_leave_the_outcome_unknown() {
    let mut world = world(1, 3, 3);
    set_first_without(&mut world, 0, 2);
    world.withheld = Some(Vec::new());
    let ticket = world.ask(2, 0, set("second"));
    deliver(&mut world, |from, to, _| from != 0 && to != 0);
    pass(&mut world, 3_000);
    assert!(
        matches!(&world.replies[&ticket], Reply::Fault(it) if it.outcome() == Outcome::Unknown)
    );
    world.withheld = None;
    assert!(world.call(2, set("third")).has_written());
    assert_eq!(shown(&world.call(0, get(&key()))), "third");
}

/// The reader at node 1 has its own answer from before the first SET, and that of node 2 from after
/// the second one was stored there.
#[test]
fn a_slow_read_does_not_show_a_set_that_has_never_won() {
    for restarts in [false, true] {
        let mut world = world(1, 3, 3);
        world.withheld = Some(Vec::new());
        let read = world.ask(1, 0, Request { left_ms: 30_000, ..get(&key()) });
        pass(&mut world, 1_500);
        let withheld = world.withheld.take().unwrap();
        let is_question = |it: &(_, _, Message)| (it.0, it.1) == (1, 2) && it.2.is_settled();
        let (.., question) = withheld.into_iter().find(is_question).unwrap();
        set_first_without(&mut world, 0, 2);
        world.withheld = Some(Vec::new());
        world.ask(2, 0, set("second"));
        pass(&mut world, 5);
        if restarts {
            world.crash(2);
            world.restart(2);
        }
        world.step(2, 0, Input::Peer { from: node_id(1), message: question });
        let is_of_read = |message: &Message| {
            !matches!(message, Message::Replicate { cause: Cause::Write | Cause::Sync, .. })
        };
        for _ in 0..60 {
            deliver(&mut world, |from, to, message| from + to == 3 && is_of_read(message));
            pass(&mut world, 100);
        }
        deliver(&mut world, |_, _, _| true);
        assert_eq!(shown(&world.replies[&read]), "first", "restarts: {restarts}");
    }
}

fn attempt(attempt: Attempt, id: u128, value: &str) -> Request {
    Request { request_id: Some(RequestId(id)), attempt, ..set(value) }
}

/// Stores the first attempt of "first" at node 2, whose clock is an hour ahead. Returns the
/// messages with its value.
fn hide_first_attempt(world: &mut World) -> Vec<(usize, usize, Message)> {
    world.nodes[2].skew_ms = HOUR_MS;
    world.withheld = Some(Vec::new());
    world.ask(2, 0, attempt(Attempt::First, 7, "first"));
    deliver(world, |_, _, message| !matches!(message.unfenced().1, Message::Replicate { .. }));
    pass(world, 1);
    assert!(world.table(2, &key()).holds(&key()).winner().is_some());
    world.withheld.take().unwrap()
}

/// The harness judges no read of the log's values.
fn assert_all_hold(world: &mut World, value: &str) {
    (world.loses_syncs, world.withheld) = (false, None);
    pass(world, 10_000);
    for node in 0..3 {
        let object = world.table(node, &key()).holds(&key());
        assert_eq!(object.winner().unwrap().payload, value, "at node {node}");
    }
}

#[test]
fn a_hidden_first_attempt_outranks_no_write_that_follows_its_retry() {
    let world = &mut world(1, 3, 3);
    hide_first_attempt(world);
    world.cut.extend([(0, 2), (1, 2)]);
    assert!(world.call(0, attempt(Attempt::Again, 7, "first")).has_written());
    assert!(world.call(1, attempt(Attempt::Again, 8, "second")).has_written());
    world.cut.clear();
    assert_all_hold(world, "second");
}

/// The first attempt reaches node 1 after the retry has asked for it, and is replaced there before
/// the log reads the key.
#[test]
fn the_log_does_not_repeat_a_first_attempt_that_has_come_and_gone() {
    let world = &mut world(1, 3, 3);
    let first = hide_first_attempt(world);
    world.cut.insert((0, 2));
    world.withheld = Some(Vec::new());
    let retry = world.ask(0, 0, attempt(Attempt::Again, 7, "first"));
    let is_plain = |message: &Message| !matches!(message.unfenced().1, Message::Consensus(_));
    deliver(world, |_, _, message| is_plain(message));
    for (from, to, message) in first.into_iter().filter(|it| it.1 == 1) {
        world.step(to, 0, Input::Peer { from: node_id(from), message });
    }
    let second = world.ask(1, 0, set("second"));
    deliver(world, |from, to, message| from + to == 3 && is_plain(message));
    pass(world, 1);
    deliver(world, |from, to, message| from + to == 3 && is_plain(message));
    assert!(world.replies[&second].has_written() && !world.replies.contains_key(&retry));
    for _ in 0..20 {
        deliver(world, |_, _, message| !is_plain(message));
    }
    assert!(world.replies[&retry].has_written());
    world.cut.clear();
    assert_all_hold(world, "second");
}

#[test]
fn a_first_attempt_that_begins_long_after_its_retry_writes_nothing() {
    let world = &mut world(1, 3, 3);
    world.loses_syncs = false;
    assert!(world.call(0, attempt(Attempt::Again, 7, "first")).has_written());
    assert!(world.call(1, set("second")).has_written());
    pass(world, 200_000);
    assert!(!world.table(2, &key()).holds(&key()).ctx.has_retry_markers());
    assert!(world.call(2, attempt(Attempt::First, 7, "first")).has_written());
    assert_all_hold(world, "second");
}

/// The log has not heard of the clock of node 2, so it backdates its value too little.
#[test]
fn a_set_from_a_slow_clock_is_not_acknowledged_below_a_write_of_the_log_that_missed_it() {
    let world = &mut world(1, 3, 3);
    let slow = world.place(&key()).1[2];
    let [one, other] = [(slow + 1) % 3, (slow + 2) % 3];
    (world.nodes[one].skew_ms, world.nodes[other].skew_ms) = (HOUR_MS, HOUR_MS);
    world.withheld = Some(Vec::new());
    let ticket = world.ask(slow, 0, expiring("plain"));
    deliver(world, |_, _, message| !matches!(message.unfenced().1, Message::Replicate { .. }));
    let delayed = world.withheld.take().unwrap();
    world.cut.extend([one, other].map(|node| (node.min(slow), node.max(slow))));
    assert_eq!(say(world, one, "SETNX k logged"), Value::Integer(1));
    world.cut.clear();
    for (from, to, message) in delayed {
        world.step(to, 0, Input::Peer { from: node_id(from), message });
    }
    pass(world, 3_000);
    let reply = &world.replies[&ticket];
    assert!(matches!(reply, Reply::Fault(it) if it.outcome() == Outcome::Unknown), "{reply:?}");
}

#[test]
fn a_set_from_a_slow_clock_is_not_acknowledged_if_only_its_leader_knows_of_the_round() {
    let world = &mut world(1, 3, 3);
    let [leader, other, slow] = world.place(&key()).1[..] else { panic!("there are three") };
    (world.nodes[leader].skew_ms, world.nodes[other].skew_ms) = (HOUR_MS, HOUR_MS);
    world.cut.insert((leader.min(slow), leader.max(slow)));
    let reply = world.call(slow, expiring("plain"));
    assert!(matches!(&reply, Reply::Fault(it) if it.outcome() == Outcome::Unknown), "{reply:?}");
}

#[test]
fn a_hot_key_starves_no_reader_and_no_writer() {
    for seed in 0..2 {
        let mut world = world(seed, 3, 3);
        world.nodes[0].skew_ms = 30_000 * (seed % 2);
        let mut tickets = Vec::new();
        for number in 0..160 {
            let request = if number % 4 == 0 { get(&key()) } else { set(number) };
            tickets.push(world.ask(number % 3, 0, Request { left_ms: 8, ..request }));
            world.run_until(crate::time::Mono(world.now.mono.0 + 80));
        }
        pass(&mut world, 30);
        for ticket in tickets {
            let reply = &world.replies[&ticket];
            assert!(!matches!(reply, Reply::Fault(_)), "seed {seed}: {reply:?}");
        }
    }
}

fn keys() -> [Key; 4] {
    ["a", "b", "c", "d"].map(Key::plain)
}

/// Pipelined SETs of four keys, whose values begin with `name`.
fn run(name: impl Display) -> Request {
    let item = |(index, key)| Item::new(key, format!("{name}-{index}"));
    let items = keys().into_iter().enumerate().map(item).collect();
    Request::new(Op::Batch { items, kind: BatchKind::Run })
}

/// The name of the run whose values a node shows. The harness judges no read of the log's values.
fn shown_run(world: &mut World, node: usize) -> String {
    let names = keys().map(|key| {
        let object = world.table(node, &key).holds(&key);
        let value = object.winner().unwrap().payload.escape_ascii().to_string();
        value.split('-').next().unwrap().to_owned()
    });
    assert!(names.iter().all(|name| *name == names[0]), "{names:?}");
    names[0].clone()
}

fn world_of_runs(seed: u64, shards: u16) -> World {
    let faults = Faults { delay_us: 300, sync_us: 300, doubled: 20, ..Faults::default() };
    World::new(seed, 3, shards, 3, 4, faults)
}

#[test]
fn a_few_runs_of_the_same_keys_through_one_node_need_no_log() {
    for count in [1, 4] {
        let mut world = world_of_runs(1, 2);
        let tickets: Vec<_> = (1..=count).map(|number| world.ask(0, 0, run(number))).collect();
        pass(&mut world, 50);
        assert!(tickets.iter().all(|ticket| world.replies[ticket].has_written()));
        for node in 0..3 {
            assert_eq!(shown_run(&mut world, node), count.to_string());
            for key in keys() {
                assert!(world.table(node, &key).holds(&key).dots().all(|dot| !dot.actor.is_log()));
            }
        }
    }
}

#[test]
fn a_run_that_is_open_when_the_ring_changes_releases_its_keys() {
    let world = &mut world_of_runs(1, 2);
    world.withheld = Some(Vec::new());
    let ticket = world.ask(0, 0, run("first"));
    pass(world, 5);
    world.withheld = None;
    let layout = Arc::make_mut(&mut world.layout);
    let mut ring = serde_json::to_value(&layout.extension.ring).unwrap();
    ring["epoch"] = 1.into();
    (layout.epoch, layout.extension.ring) =
        (layout.epoch + 1, serde_json::from_value(ring).unwrap());
    world.publish();
    pass(world, 20);
    assert!(world.replies[&ticket].has_written());
    assert!(world.call(0, run("second")).has_written());
}

#[test]
fn a_run_that_loses_on_one_key_is_withdrawn_and_becomes_a_transaction() {
    for (seed, shards) in (0..6).zip([1, 2, 3].into_iter().cycle()) {
        let mut world = world_of_runs(seed, shards);
        assert!(world.call(2, run("old")).has_written());
        pass(&mut world, 5);
        (world.nodes[0].skew_ms, world.loses_syncs) = (30_000, true);
        world.cut.insert((0, 2));
        assert!(world.call(0, put(&keys()[2], "fast", WriteContext::Known)).has_written());
        pass(&mut world, 5);
        world.cut.clear();
        let reply = world.call(2, run("new"));
        assert!(reply.has_written(), "{reply:?}");
        world.loses_syncs = false;
        pass(&mut world, 5_000);
        for node in 0..3 {
            assert_eq!(shown_run(&mut world, node), "new");
        }
    }
}

#[test]
fn a_run_with_ttls_needs_no_log_unless_its_leader_has_missed_a_value() {
    for has_missed in [false, true] {
        let mut world = world_of_runs(1, 2);
        world.loses_syncs = true;
        world.cut.extend(has_missed.then_some((0, 2)));
        assert!(world.call(0, put(&keys()[2], "old", WriteContext::Known)).has_written());
        pass(&mut world, 5);
        world.cut.clear();
        let mut request = run("new");
        let Op::Batch { items, .. } = &mut request.op else { unreachable!() };
        for item in items {
            item.expiry = Expiry::After(HOUR_MS);
        }
        assert!(world.call(2, request).has_written());
        pass(&mut world, 500);
        for node in 0..3 {
            let object = world.table(node, &keys()[2]).holds(&keys()[2]);
            let [entry] = &object.entries[..] else { panic!("{object:?}") };
            assert_eq!((entry.expiry_ms > 0, entry.dot.actor.is_log()), (true, has_missed));
        }
    }
}

#[test]
fn concurrent_runs_through_all_nodes_succeed_and_leave_the_values_of_one() {
    for (seed, shards) in (0..8).zip([1, 2].into_iter().cycle()) {
        let mut world = world_of_runs(seed, shards);
        let tickets: Vec<_> = (0..9).map(|number| world.ask(number % 3, 0, run(number))).collect();
        pass(&mut world, 5_000);
        for ticket in tickets {
            assert!(world.replies[&ticket].has_written(), "{:?}", world.replies[&ticket]);
        }
        let name = shown_run(&mut world, 0);
        assert_eq!([shown_run(&mut world, 1), shown_run(&mut world, 2)], [name.clone(), name]);
    }
}
