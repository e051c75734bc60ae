//! Leaders that are full, stop or crash, and what they leave behind.

use super::{count, counter, increment, leaders, pass, upgraded_world, upgraded_world_of, value};
use crate::api::{Command, Condition, Expiry, Fault, OnlyIf, Op, Reply, Request, WriteContext};
use crate::hash::{Key, Token};
use crate::shard::tests::harness::world::{delete, expire, put};
use crate::shard::{ACCEPTOR_BUCKET, Input};

#[test]
fn a_leader_without_room_hands_over_and_no_request_fails() {
    for is_memory in [false, true] {
        let mut world = upgraded_world(1);
        let table = world.table(0, &counter());
        (table.full, table.out_of_memory) = (!is_memory, is_memory);
        for (via, expected) in [0, 1, 2, 0].into_iter().zip(2..) {
            assert_eq!(count(&world.call(via, increment())), expected);
        }
        assert_eq!(leaders(&world), [1]);
    }
}

/// The put that hangs belongs to another partition, so the leader still answers itself in time.
#[test]
fn a_full_leader_hands_over_also_if_its_disk_has_stalled() {
    let mut world = upgraded_world_of(1, 2);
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
        let mut world = upgraded_world(1);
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
fn a_full_leader_learns_that_a_second_replica_has_room_again() {
    for seed in 0..8 {
        let mut world = upgraded_world(seed);
        for node in [0, 2] {
            world.table(node, &counter()).full = true;
        }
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
        let mut world = upgraded_world(events);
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
        let mut world = upgraded_world(events);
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
        let mut world = upgraded_world(1);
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
