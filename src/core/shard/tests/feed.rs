//! The positions that a replica gives to the change feed, the work that a change causes, and the
//! repair that a backup asks for.

use bytes::Bytes;

use super::harness::world::{Faults, World, node_id, put};
use super::writes::requests::with_id;
use crate::api::changes::KeyFilter;
use crate::api::transaction::{Broadcast, Notice, Scope};
use crate::api::{
    Attempt, Changes, Command, Consistency, CutQuestion, CutStep, Expiry, Op, Reply, Request,
    WriteContext,
};
use crate::bounds::{self, Bound};
use crate::hash::{BucketId, Key, PartitionId};
use crate::shard::features::freshness::VISITS;
use crate::shard::protocol::changes::{Envelope, Poll, Position, Start};
use crate::shard::protocol::{CallId, Input, Message, Output, Ticket};
use crate::time::Now;

const FAULTS: Faults = Faults { lost: 0, doubled: 0, delay_us: 300, sync_us: 300, cold: 0 };

/// Runs the timers of the first node and polls it, while none of its disk reads ends.
fn poll(world: &mut World, now: Now, start: Start) -> Position {
    let filter = KeyFilter { bucket: BucketId(0), prefix: Bytes::new(), allowed: Vec::new() };
    let partitions = vec![(PartitionId(0), start, crate::causality::PartitionClock::new())];
    let poll = Poll { call: CallId(1), filter, limit: 9, left_ms: 100, partitions };
    let (unit, mut out) = (&mut world.nodes[0].units[0], Output::default());
    for input in
        [Input::Tick, Input::Peer { from: node_id(1), message: Envelope::Poll(poll).into() }]
    {
        unit.shard.step(now, input, &mut unit.table, &mut out);
    }
    let Some((.., Message::Changes(answer))) = out.messages.pop() else { panic!("no answer") };
    let Envelope::Answer { mut outcomes, .. } = answer.0 else { panic!("{answer:?}") };
    outcomes.remove(0).1.expect("the replica serves the partition").position
}

/// Takes a step of a backup. Returns how many replicas could pass its barrier 20 ms later.
fn replicas_at_barrier(world: &mut World, step: CutStep) -> usize {
    let clocks = |world: &World| {
        let shards = world.nodes.iter().map(|node| &node.units[0].shard);
        shards.map(|it| it.ready_clock(PartitionId(0)).unwrap().clone()).collect::<Vec<_>>()
    };
    let barrier = clocks(world);
    let notices = vec![Notice::Cut(CutQuestion { cut: 1, step })];
    let command = Command::Broadcast(Broadcast { scope: Scope::Cluster, notices });
    world.call(0, Request::new(Op::Conditional(Box::new(command))));
    world.run_until(world.now.mono.plus_ms(20));
    clocks(world).iter().filter(|clock| barrier.iter().all(|it| clock.includes(it))).count()
}

/// Asks for the changes after the reply to a ticket, or begins a feed.
fn follow(world: &mut World, node: usize, after: Option<Ticket>) -> Ticket {
    let cursor = after.map(|ticket| {
        let Reply::Changes(batch) = &world.replies[&ticket] else { panic!("the feed failed") };
        assert!(batch.is_caught_up);
        Bytes::from(batch.cursor.clone())
    });
    let filter = KeyFilter { bucket: BucketId(0), prefix: Bytes::from("k"), allowed: Vec::new() };
    let wait_ms = if after.is_some() { 1_000 } else { 0 };
    let changes = Changes { filter, cursor, snapshot: false, limit: 9, wait_ms };
    let request = Request::new(Op::Conditional(Box::new(Command::Changes(Box::new(changes)))));
    world.ask(node, 0, request)
}

/// How often three nodes look at a partition to tell their consumers of one change. It is the
/// median, because anti-entropy touches every partition now and then.
fn visits_for_a_change(partitions: u16, consumers: usize) -> usize {
    let mut world = World::new(1, 3, 1, 3, partitions, FAULTS);
    let mut tickets: Vec<_> = (0..consumers).map(|it| follow(&mut world, it % 3, None)).collect();
    world.run_until(world.now.mono.plus_ms(100));
    let mut visits = [0; 9].map(|_| {
        VISITS.set(0);
        for (index, ticket) in tickets.iter_mut().enumerate() {
            *ticket = follow(&mut world, index % 3, Some(*ticket));
        }
        world.run_until(world.now.mono.plus_ms(100));
        let key = Key::plain("k");
        world.call(0, put(&key, world.now.unix_ms.to_string(), WriteContext::Known));
        world.run_until(world.now.mono.plus_ms(60));
        for ticket in &tickets {
            let reply = &world.replies[ticket];
            assert!(matches!(reply, Reply::Changes(it) if it.items.len() == 1), "{reply:?}");
        }
        VISITS.get()
    });
    visits.sort_unstable();
    visits[4]
}

#[test]
fn the_work_for_a_change_grows_neither_with_the_ring_nor_with_the_consumers() {
    let (small, large) = (visits_for_a_change(64, 3), visits_for_a_change(1_024, 3));
    // A round applies the rule of the quorum once for each 64 partitions.
    assert!(large - small < (1_024 - 64) / 2, "{small} visits, and {large} on a large ring");
    let crowded = visits_for_a_change(1_024, 63);
    assert!(crowded < large + 60, "{large} visits, and {crowded} with 60 more consumers");
}

#[test]
fn snapshots_take_turns_on_a_small_node_and_each_gets_all_keys() {
    let mut world = World::new(1, 3, 1, 3, 64, FAULTS);
    for number in 0..40 {
        world.call(0, put(&Key::plain(format!("k{number}")), "v", WriteContext::Known));
    }
    let budget = crate::shard::MemoryBudget(32 << 20);
    world.nodes[0].units[0].shard.fit_memory(budget);
    let meter =
        world.nodes[0].units[0].shard.account()[crate::shard::Category::FeedAnswers].clone();
    let filter = KeyFilter { bucket: BucketId(0), prefix: Bytes::new(), allowed: Vec::new() };
    let changes = Changes { filter, cursor: None, snapshot: true, limit: 999, wait_ms: 0 };
    let request = Request::new(Op::Conditional(Box::new(Command::Changes(Box::new(changes)))));
    let tickets = [0; 8].map(|_| world.ask(0, 0, request.clone()));
    let peak = (0..200).map(|_| {
        world.run_until(world.now.mono.plus_ms(1));
        meter.bytes()
    });
    assert_eq!((peak.max(), meter.bytes()), (Some(budget.feed_answer_bytes()), 0));
    for ticket in tickets {
        let reply = &world.replies[&ticket];
        assert!(matches!(reply, Reply::Changes(it) if it.items.len() == 40), "{reply:?}");
    }
}

#[test]
fn a_backup_need_not_wait_for_anti_entropy_after_a_retry_or_a_lost_message() {
    for is_retry in [true, false] {
        let mut world = World::new(1, 3, 1, 3, 1, FAULTS);
        world.cut.extend((!is_retry).then_some((0, 2)));
        for id in 1..=3 {
            let request = put(&Key::plain("k"), format!("v{id}"), WriteContext::Known);
            let attempt = if is_retry { Attempt::Again } else { Attempt::First };
            world.call(0, Request { attempt, level: Consistency::Quorum, ..with_id(id, request) });
            world.run_until(world.now.mono.plus_ms(5));
        }
        world.cut.clear();
        let passed =
            [CutStep::Barrier, CutStep::Repair].map(|it| replicas_at_barrier(&mut world, it));
        assert_eq!(passed, [if is_retry { 0 } else { 2 }, 3]);
        world.run();
    }
}

#[test]
fn a_position_does_not_pass_an_expiry_whose_record_is_being_read() {
    let mut world = World::new(1, 2, 1, 2, 1, FAULTS);
    let (key, expiry_ms) = (Key::new(BucketId(0), Bytes::from("k")), world.now.unix_ms + 5_000);
    let (value, context, expiry) = (Bytes::from("v"), WriteContext::Known, Expiry::At(expiry_ms));
    world.ask(0, 0, Request::new(Op::Put { key: key.clone(), value, context, expiry }));
    world.run_until(world.now.mono.plus_ms(2_000));
    let now = world.now;
    let before = poll(&mut world, now, Start::Now);

    world.table(0, &key).cold_percent = 100;
    let later = Now { mono: now.mono.plus_ms(9_000), unix_ms: now.unix_ms + 9_000 };
    let after = poll(&mut world, later, Start::After(before));
    assert!(!world.table(0, &key).asked.is_empty(), "the expired record is being read");
    assert!(after.bookmark.settled_ms < expiry_ms, "another replica would skip the expiry");
}

#[test]
fn a_position_catches_up_in_a_long_journal_of_a_replica_that_has_taken_over_its_partition() {
    bounds::with(&[(Bound::PollEntries, 4)], || {
        let (id, mut world) = (PartitionId(0), World::new(1, 2, 1, 2, 1, FAULTS));
        let write = |world: &mut World| {
            for number in 0..10 {
                world.call(0, put(&Key::plain(format!("k{number}")), "v", WriteContext::Known));
            }
            world.run_until(world.now.mono.plus_ms(100));
            world.now
        };
        let now = write(&mut world);
        poll(&mut world, now, Start::Now);
        let now = write(&mut world);
        let mut position = poll(&mut world, now, Start::Now);
        let journal = &mut world.nodes[0].units[0].shard.features.observers.journal;
        journal.on_owned(id, &position.reported);

        let now = write(&mut world);
        for _ in 0..3 {
            position = poll(&mut world, now, Start::After(position));
        }
        assert_eq!(Some(&position.reported), world.nodes[0].units[0].shard.ready_clock(id));
    });
}
