//! Leaders that are full, stop or crash, and what they leave behind.

use super::{count, counter, increment, leaders, pass, settled_world, settled_world_of, value};
use crate::api::{
    Attempt, Command, Condition, Expiry, Fault, OnlyIf, Op, Reply, Request, RequestId, WriteContext,
};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::REQUEST_MEMORY_MS;
use crate::shard::protocol::consensus::{Body, Envelope, Job, Task};
use crate::shard::protocol::{ACCEPTOR_BUCKET, CallId, Input, Message};
use crate::shard::tests::harness::world::{Faults, World, delete, expire, node_id, put};
use crate::time::ClockCheck;

#[test]
fn a_leader_without_room_hands_over_and_no_request_fails() {
    for is_memory in [false, true] {
        let mut world = settled_world(1);
        let table = world.table(0, &counter());
        (table.full, table.out_of_memory) = (!is_memory, is_memory);
        for (via, expected) in [0, 1, 2, 0].into_iter().zip(2..) {
            assert_eq!(count(&world.call(via, increment())), expected);
        }
        assert_eq!(leaders(&world), [1]);
    }
}

/// A coordinator has given up on both other replicas, so the full one does not decline to lead.
#[test]
fn a_full_candidate_that_is_behind_yields_to_a_replica_that_is_not() {
    let mut world = settled_world(1);
    world.table(0, &counter()).full = true;
    for expected in 2..5 {
        assert_eq!(count(&world.call(1, increment())), expected);
    }
    pass(&mut world, 2_000);
    let job = Job::internal(Task::Barrier, 0);
    let avoid = vec![node_id(1), node_id(2)];
    let body = Body::Submit { call: CallId(0), left_ms: 1_000, avoid, job };
    let message = Message::Consensus(Box::new(Envelope { partition: PartitionId(0), body }));
    world.step(0, 0, Input::Peer { from: node_id(2), message });
    pass(&mut world, 100);
    assert!(world.sent.contains_key("log catch-up"), "{:?}", world.sent);
    assert!(!leaders(&world).contains(&0));
    assert_eq!(count(&world.call(2, increment())), 5);
}

/// The coordinator is not the shard of the log, so it hears nothing from the new leader. Its time
/// suffices to reach the second replica, but not for the answer.
#[test]
fn a_request_that_timed_out_keeps_the_next_one_from_the_silent_replica() {
    let faults = Faults { delay_us: 40_000, sync_us: 200, ..Faults::default() };
    let mut world = World::new(1, 3, 2, 3, 1, faults);
    for node in [0, 2] {
        let ticket = world.ask(node, 1, Request { left_ms: 1_525, ..increment() });
        while !world.replies.contains_key(&ticket) {
            assert!(world.step_once());
        }
    }
    world.cut.extend([(0, 1), (0, 2)]);
    let replies = [(); 2].map(|()| {
        let ticket = world.ask(2, 1, Request { left_ms: 1_525, ..increment() });
        while !world.replies.contains_key(&ticket) {
            assert!(world.step_once());
        }
        world.replies[&ticket].clone()
    });
    assert!(matches!(replies, [Reply::Fault(_), Reply::Written(_)]), "{replies:?}");
}

/// The put that hangs belongs to another partition, so the leader still answers itself in time.
#[test]
fn a_full_leader_hands_over_also_if_its_disk_has_stalled() {
    let mut world = settled_world_of(1, 2);
    let mut keys = (0..).map(|number| Key::plain(format!("k{number}")));
    let other = keys.find(|key| world.place(key).0 != world.place(&counter()).0).unwrap();
    let sync_us = std::mem::replace(&mut world.faults.sync_us, 1 << 40);
    world.ask(0, 0, put(&other, "hangs", WriteContext::Known));
    world.faults.sync_us = sync_us;
    world.table(0, &counter()).full = true;
    pass(&mut world, 1_000);
    assert_eq!(count(&world.call(1, increment())), 2);
    assert_ne!(leaders(&world), [0]);
}

#[test]
fn without_any_room_the_log_still_deletes_and_memory_is_not_needed_for_a_ttl() {
    for (is_memory, fault) in [(false, Fault::DiskFull), (true, Fault::OutOfMemory)] {
        let mut world = settled_world(1);
        for node in 0..3 {
            let table = world.table(node, &counter());
            (table.full, table.out_of_memory) = (!is_memory, is_memory);
        }
        assert_eq!(world.call(1, increment()), Reply::Fault(fault));
        let always = OnlyIf { ends: None, later: None };
        let renewed = world.call(2, expire(&counter(), Expiry::After(60_000), always));
        assert_eq!(matches!(renewed, Reply::Written(_)), is_memory, "{renewed:?}");
        assert!(matches!(world.call(0, delete(&counter())), Reply::Written(it) if it.existed));
        pass(&mut world, 10);
        assert_eq!(value(&mut world, 1), None);
    }
}

#[test]
fn a_leader_names_memory_if_that_is_what_its_peers_lack() {
    let mut world = settled_world(1);
    for node in [0, 2] {
        world.table(node, &counter()).out_of_memory = true;
    }
    world.call(1, increment());
    pass(&mut world, 1);
    assert_eq!(world.call(1, increment()), Reply::Fault(Fault::OutOfMemory));
}

#[test]
fn an_idle_leader_believes_gossip_that_its_peers_are_full() {
    let mut world = settled_world(1);
    pass(&mut world, 3_000);
    let full = [1, 2].map(|node| (node_id(node), crate::shard::Resource::Memory));
    world.nodes[0].units.iter_mut().for_each(|it| it.shard.set_full_members(full.into()));
    assert_eq!(world.call(0, increment()), Reply::Fault(Fault::OutOfMemory));
}

#[test]
fn a_full_leader_learns_that_a_second_replica_has_room_again() {
    for seed in 0..8 {
        let mut world = settled_world(seed);
        for node in [0, 2] {
            world.table(node, &counter()).full = true;
        }
        // The leader offers this write before it has heard that the others are full.
        world.call(1, increment());
        pass(&mut world, 1);
        for _ in 0..3 {
            assert_eq!(world.call(1, increment()), Reply::Fault(Fault::DiskFull));
        }
        world.table(2, &counter()).full = false;
        let is_served = (0..3).any(|_| !matches!(world.call(1, increment()), Reply::Fault(_)));
        assert!(is_served, "seed {seed}");
    }
}

/// The leader stops or crashes after every number of events, so also in each phase of an entry.
#[test]
fn an_increment_without_an_id_is_applied_once_whenever_its_leader_goes() {
    for (events, is_graceful) in (0..45).flat_map(|events| [(events, false), (events, true)]) {
        let mut world = settled_world(events);
        let ticket = world.ask(2, 0, increment());
        (0..events).for_each(|_| _ = world.step_once());
        if is_graceful {
            world.nodes[0].units[0].shard.begin_stop();
            world.step(0, 0, Input::Tick);
            while !world.nodes[0].units[0].shard.is_ready_to_stop() {
                assert!(world.step_once());
            }
            assert!(!leaders(&world).contains(&0));
        }
        world.crash(0);
        pass(&mut world, 2_000);
        assert_eq!(count(&world.replies[&ticket]), 2, "after {events} events");
        assert_eq!(count(&world.call(1, increment())), 3, "after {events} events");
    }
}

/// Leader and coordinator crash together, so nobody retries.
#[test]
fn a_pending_entry_is_decided_without_a_further_write() {
    let mut applied = 0;
    for events in 0..30 {
        let mut world = settled_world(events);
        world.ask(0, 0, increment());
        (0..events).for_each(|_| _ = world.step_once());
        world.crash(0);
        pass(&mut world, 1_000);
        world.restart(0);
        pass(&mut world, 2_000);
        let settled: u64 = value(&mut world, 1).unwrap().parse().unwrap();
        assert_eq!(count(&world.call(2, increment())), settled + 1, "after {events} events");
        applied += settled - 1;
    }
    assert!((1..30).contains(&applied), "both outcomes occur");
}

#[test]
fn an_applied_entry_drops_its_values_and_the_next_leader_continues_from_it() {
    for bytes in [1_000, 100_000] {
        let mut world = settled_world(1);
        let (key, value) = (Key::plain("large"), vec![b'v'; bytes].into());
        let set = Command::Set { key, value, expiry: Expiry::Never, condition: Condition::Absent };
        world.crash(2);
        let reply = world.call(0, Request::new(Op::Conditional(Box::new(set))));
        assert!(matches!(reply, Reply::Written(_)), "{reply:?}");
        pass(&mut world, 1_000);
        let record = Key::at(Token(0), ACCEPTOR_BUCKET, "".into());
        for node in 0..2 {
            let stored = world.table(node, &record).holds_durably(&record);
            assert!(stored.entries[0].payload.len() < 300, "{stored:?}");
        }
        world.crash(0);
        world.restart(2);
        assert_eq!(count(&world.call(2, increment())), 2);
        let large = Key::plain("large");
        assert_eq!(world.table(2, &large).holds(&large).entries[0].payload.len(), bytes);
    }
}

#[test]
fn results_that_a_fast_clock_dropped_do_not_block_new_ids_once_a_majority_confirms_the_time() {
    let with_new_id = |world: &mut World| {
        pass(world, 10);
        let request_id = Some(RequestId::of_time(world.now.unix_ms, 7));
        Request { request_id, attempt: Attempt::Again, ..increment() }
    };
    let call_with_new_id = |world: &mut World| {
        let request = with_new_id(world);
        world.call(1, request)
    };
    let is_unknown = |reply: Reply| matches!(reply, Reply::Fault(Fault::OutcomeUnknown { .. }));
    let mut world = settled_world(1);
    let early = with_new_id(&mut world);
    assert_eq!(count(&world.call(1, early.clone())), 2);
    world.clock_lead_ms = 3_600_000;
    assert_eq!(count(&call_with_new_id(&mut world)), 3);
    assert_eq!(count(&call_with_new_id(&mut world)), 4);
    pass(&mut world, REQUEST_MEMORY_MS);
    assert_eq!(count(&call_with_new_id(&mut world)), 5);

    world.clock_lead_ms = 0;
    assert!(is_unknown(call_with_new_id(&mut world)), "this clock may be the wrong one");
    let origin = world.now.origin_ms();
    let confirmed = ClockCheck::Between(origin - 1_000, origin + 1_000);
    world.nodes[0].units[0].shard.set_clock_check(confirmed);
    assert!(is_unknown(world.call(1, early.clone())));
    assert_eq!(count(&call_with_new_id(&mut world)), 6);

    world.crash(0);
    pass(&mut world, 2_000);
    assert_eq!(count(&call_with_new_id(&mut world)), 7, "the correction is in the log");
    assert!(is_unknown(world.call(1, early)));
}

/// Node 1 is full, so anti-entropy cannot bring it the value that its own vote holds.
#[test]
fn a_full_replica_applies_its_vote_when_the_entry_is_proposed_without_values() {
    let mut world = settled_world(1);
    let read = || Request::new(Op::Conditional(Box::new(Command::Get { key: counter() })));
    world.cut.insert((0, 2));
    world.ask(0, 0, increment());
    while !world.nodes[1].units[0].shard.is_in_doubt(PartitionId(0), counter().token) {
        assert!(world.step_once());
    }
    world.cut = [(0, 1), (1, 2)].into();
    world.publish();
    pass(&mut world, 60_000);
    world.crash(0);
    world.restart(0);
    assert!(matches!(world.call(0, read()), Reply::Read(_)));
    assert_eq!([0, 1].map(|node| value(&mut world, node).unwrap()), ["2", "1"]);

    world.table(1, &counter()).full = true;
    world.loses_syncs = true;
    world.crash(2);
    world.crash(0);
    world.cut.clear();
    world.restart(0);
    let reply = world.call(0, read());
    assert!(matches!(reply, Reply::Read(_)), "{reply:?}");
    assert_eq!(value(&mut world, 1).as_deref(), Some("2"));
}

/// An impatient coordinator asks node 2 to lead, whose catch-up takes long.
#[test]
fn a_candidate_that_is_far_behind_yields_to_the_majority() {
    let mut world = settled_world(1);
    world.loses_syncs = true;
    world.cut = [(0, 2), (1, 2)].into();
    for expected in 2..5 {
        assert_eq!(count(&world.call(0, increment())), expected);
    }
    world.cut.clear();
    let job = Job::internal(Task::Barrier, 0);
    let body = Body::Submit { call: CallId(0), left_ms: 2_000, avoid: vec![node_id(0)], job };
    let message = Message::Consensus(Box::new(Envelope { partition: PartitionId(0), body }));
    world.step(2, 0, Input::Peer { from: node_id(1), message });
    pass(&mut world, 20);
    assert!(leaders(&world).contains(&2));
    assert_eq!(count(&world.call(1, Request { left_ms: 1_000, ..increment() })), 5);
}
